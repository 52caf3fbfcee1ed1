//! The identity of the embedded node: a key in a file of its own, which is created at the first start. It differs from
//! the key of the cluster peer, because the two take part in different networks.

use cluster_component::file::{self, PRIVATE};
use libp2p_identity::Keypair;
use std::io;
use std::path::Path;

/// Reads the node's key from this file, or creates the file with a new key if it does not exist.
///
/// # Errors
/// When the file cannot be read or written, or does not contain a key.
pub fn load_or_make(path: &Path) -> io::Result<Keypair> {
    match std::fs::read(path) {
        Ok(bytes) => Keypair::from_protobuf_encoding(&bytes).map_err(|e| {
            let text = format!(
                "{} does not contain a valid key ({e}): restore it, or remove it to create a new identity",
                path.display()
            );
            io::Error::new(io::ErrorKind::InvalidData, text)
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => make(path),
        Err(error) => Err(error),
    }
}

fn make(path: &Path) -> io::Result<Keypair> {
    let key = Keypair::generate_ed25519();
    file::replace(path, &key.to_protobuf_encoding().map_err(io::Error::other)?, PRIVATE)?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_kept() {
        let folder = tempfile::tempdir().expect("temp folder");
        let path = folder.path().join("key");
        let first = load_or_make(&path).expect("made").public();
        assert_eq!(load_or_make(&path).expect("read").public(), first);

        std::fs::write(&path, b"nonsense").expect("written");
        assert!(load_or_make(&path).expect_err("no key").to_string().contains("does not contain a valid key"));
    }
}
