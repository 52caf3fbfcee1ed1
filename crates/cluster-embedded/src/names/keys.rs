//! The keys of IPNS names. Each is a file in the form of Kubo's keystore, so that keys can be copied between the two.

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa;
use bytes::Bytes;
use cluster_component::errors::ConnectorError;
use cluster_component::file::{self, PRIVATE};
use cluster_component::ipfs_node::{NewKey, OWN_KEY};
use cluster_types::protobuf::Writer;
use cluster_types::{PeerId, peer_id};
use data_encoding::BASE32_NOPAD;
use libp2p_identity::{Keypair, PublicKey};
use parking_lot::Mutex;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

/// The longest name of a key in bytes. Its file name then has 244.
const NAME_BYTES_MAX: usize = 150;

/// What is signed before a message, so that the signature is valid for nothing else. As in Kubo.
const MESSAGE_PREFIX: &[u8] = b"libp2p-key signed message:";

/// The keys. All methods block on the disk.
pub(crate) struct Keystore {
    folder: PathBuf,
    pub(crate) own: Keypair,
    /// Held while files are changed.
    changing: Mutex<()>,
}

fn invalid(text: impl Into<String>) -> ConnectorError {
    ConnectorError::Invalid(text.into())
}

fn not_found(name: &str) -> ConnectorError {
    ConnectorError::NotFound(format!("no key named {name} was found"))
}

fn can_sign(key: &Keypair) -> bool {
    key.sign(MESSAGE_PREFIX).is_ok_and(|signature| key.public().verify(MESSAGE_PREFIX, &signature))
}

fn id(key: &Keypair) -> PeerId {
    key.public().to_peer_id()
}

impl Keystore {
    pub(crate) fn new(folder: PathBuf, own: Keypair) -> Self {
        Self { folder, own, changing: Mutex::default() }
    }

    /// All keys by their names, the node's own first.
    pub(crate) fn all(&self) -> Result<Vec<(String, Keypair)>, ConnectorError> {
        let mut keys = Vec::new();
        for name in self.names()? {
            keys.extend(self.named(&name)?.map(|key| (name, key)));
        }
        Ok(keys)
    }

    /// In the same order. No key is read.
    pub(crate) fn names(&self) -> Result<Vec<String>, ConnectorError> {
        let mut names = Vec::new();
        match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            entries => {
                for entry in entries.map_err(|error| self.failed(&error))? {
                    let file = entry.map_err(|error| self.failed(&error))?.file_name().to_string_lossy().to_uppercase();
                    let name = file.strip_prefix("KEY_").and_then(|name| BASE32_NOPAD.decode(name.as_bytes()).ok());
                    names.extend(name.and_then(|name| String::from_utf8(name).ok()));
                }
            }
        }
        names.sort();
        names.insert(0, OWN_KEY.to_owned());
        Ok(names)
    }

    /// The key with this name or IPNS name.
    pub(crate) fn find(&self, key: &str) -> Result<Keypair, ConnectorError> {
        let found = match peer_id::parse(key.trim_start_matches("/ipns/")) {
            Ok(name) => self.all()?.into_iter().map(|(_, key)| key).find(|key| id(key) == name),
            Err(_) => self.named(key)?,
        };
        // Programs for Kubo compare this text.
        found.ok_or_else(|| ConnectorError::NotFound("no key by the given name was found".into()))
    }

    pub(crate) fn add(&self, name: &str, key: NewKey) -> Result<PeerId, ConnectorError> {
        let _one_at_a_time = self.changing.lock();
        let path = self.path_to("create", name)?;
        let bytes = match key {
            NewKey::Imported(bytes) => bytes,
            NewKey::Generated { kind, bits } => generated(&kind, bits)?,
        };
        let not_a_key = |error| {
            invalid(format!("this is not a key ({error}): use a file of `ipfs key export`, in its default format"))
        };
        let key = Keypair::from_protobuf_encoding(&bytes).map_err(not_a_key)?;
        if self.named(name)?.is_some() {
            return Err(invalid(format!("key with name '{name}' already exists")));
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.folder);
        created.and_then(|()| file::replace(&path, &bytes, PRIVATE)).map_err(|error| self.failed(&error))?;
        self.sync().map(|()| id(&key))
    }

    /// The file of a key, and its IPNS name. It is not encoded again, because libp2p writes no RSA keys.
    pub(crate) fn export(&self, name: &str) -> Result<(Bytes, PeerId), ConnectorError> {
        let _one_at_a_time = self.changing.lock();
        let key = self.working(name)?.ok_or_else(|| not_found(name))?;
        let bytes = match name {
            OWN_KEY => key.to_protobuf_encoding().map_err(|error| invalid(error.to_string()))?,
            _ => fs::read(self.path_to("read", name)?).map_err(|error| self.failed(&error))?,
        };
        Ok((bytes.into(), id(&key)))
    }

    /// Adds a key unless it is here. Returns it with its name, which is `restored-ID` if another key has the wanted one. A file
    /// of that name that is no key gets the ending `.damaged`.
    pub(crate) fn restore(&self, wanted: &str, bytes: Bytes) -> Result<(String, Keypair), ConnectorError> {
        let key =
            Keypair::from_protobuf_encoding(&bytes).map_err(|error| invalid(format!("it is not a key: {error}")))?;
        if !can_sign(&key) {
            return Err(invalid("it cannot sign (restore it from an earlier backup)"));
        }
        let is_same = |name: &String| self.working(name).is_ok_and(|known| known.as_ref().map(id) == Some(id(&key)));
        if let Some(name) = self.names()?.into_iter().find(is_same) {
            return Ok((name, key));
        }
        let name = match self.working(wanted) {
            Err(ConnectorError::Invalid(_)) => {
                let path = self.path_to("restore", wanted)?;
                fs::rename(&path, path.with_extension("damaged")).map_err(|error| self.failed(&error))?;
                wanted.to_owned()
            }
            found => found?.map_or_else(|| wanted.to_owned(), |_| format!("restored-{}", id(&key))),
        };
        self.add(&name, NewKey::Imported(bytes))?;
        Ok((name, key))
    }

    pub(crate) fn remove(&self, name: &str) -> Result<PeerId, ConnectorError> {
        let _one_at_a_time = self.changing.lock();
        let path = self.path_to("remove", name)?;
        let key = self.existing(name)?;
        fs::remove_file(path).map_err(|error| self.failed(&error))?;
        self.sync().map(|()| id(&key))
    }

    pub(crate) fn rename(&self, from: &str, to: &str, force: bool) -> Result<(PeerId, bool), ConnectorError> {
        let _one_at_a_time = self.changing.lock();
        let old = self.path_to("rename", from)?;
        let new = self.path_to("overwrite", to)?;
        let key = self.existing(from)?;
        let replaces = from != to && self.named(to)?.is_some();
        if replaces && !force {
            return Err(invalid("key by that name already exists, refusing to overwrite"));
        }
        fs::rename(old, new).map_err(|error| self.failed(&error))?;
        self.sync().map(|()| (id(&key), replaces))
    }

    pub(crate) fn sign(&self, key: &str, message: &[u8]) -> Result<(PeerId, Vec<u8>), ConnectorError> {
        let key = self.find(key)?;
        Ok((id(&key), key.sign(&[MESSAGE_PREFIX, message].concat()).map_err(|error| invalid(error.to_string()))?))
    }

    pub(crate) fn verify(&self, key: &str, message: &[u8], signature: &[u8]) -> Result<(PeerId, bool), ConnectorError> {
        let name = peer_id::parse(key.trim_start_matches("/ipns/")).ok();
        let key = match name.and_then(|name| PublicKey::try_decode_protobuf(name.as_ref().digest()).ok()) {
            Some(key) => key,
            None => self.find(key)?.public(),
        };
        Ok((key.to_peer_id(), key.verify(&[MESSAGE_PREFIX, message].concat(), signature)))
    }

    fn existing(&self, name: &str) -> Result<Keypair, ConnectorError> {
        self.named(name)?.ok_or_else(|| not_found(name))
    }

    /// Fails for a damaged key that can still be read, as one of RSA can.
    fn working(&self, name: &str) -> Result<Option<Keypair>, ConnectorError> {
        match self.named(name)? {
            Some(key) if !can_sign(&key) => Err(invalid(format!("the key {name:?} cannot sign: restore or remove it"))),
            key => Ok(key),
        }
    }

    fn named(&self, name: &str) -> Result<Option<Keypair>, ConnectorError> {
        if name == OWN_KEY {
            return Ok(Some(self.own.clone()));
        }
        let path = self.path_to("read", name)?;
        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => {
                let key = Keypair::from_protobuf_encoding(&read.map_err(|error| self.failed(&error))?);
                key.map(Some).map_err(|error| {
                    invalid(format!("{} is not a key ({error}): restore or remove it", path.display()))
                })
            }
        }
    }

    /// The file of a key, for an action that the node's own key does not allow.
    fn path_to(&self, action: &str, name: &str) -> Result<PathBuf, ConnectorError> {
        match name {
            OWN_KEY => Err(invalid(format!("cannot {action} key with name '{OWN_KEY}'"))),
            _ if (1..=NAME_BYTES_MAX).contains(&name.len()) => {
                Ok(self.folder.join(format!("key_{}", BASE32_NOPAD.encode(name.as_bytes()).to_lowercase())))
            }
            _ => Err(invalid(format!("the name of a key must have 1 to {NAME_BYTES_MAX} bytes"))),
        }
    }

    fn sync(&self) -> Result<(), ConnectorError> {
        self.folder
            .ancestors()
            .take(2)
            .try_for_each(|folder| File::open(folder)?.sync_all())
            .map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> ConnectorError {
        ConnectorError::Unavailable(format!("cannot use the keys in {}: {error}", self.folder.display()))
    }
}

fn generated(kind: &str, bits: Option<u64>) -> Result<Bytes, ConnectorError> {
    let key = match kind.to_lowercase().as_str() {
        "" | "ed25519" => Keypair::generate_ed25519(),
        "secp256k1" => Keypair::generate_secp256k1(),
        "ecdsa" => Keypair::generate_ecdsa(),
        "rsa" => return generated_rsa(bits.unwrap_or(2_048)),
        _ => return Err(invalid(format!("unrecognized key type {kind}: use ed25519, rsa, secp256k1 or ecdsa"))),
    };
    key.to_protobuf_encoding().map(Bytes::from).map_err(|error| invalid(error.to_string()))
}

/// libp2p reads RSA keys, but neither generates nor writes them.
fn generated_rsa(bits: u64) -> Result<Bytes, ConnectorError> {
    /// The bytes of PKCS #8 before the key in the form of PKCS #1, for all of these sizes.
    const HEAD_BYTES: usize = 26;
    let size = match bits {
        2_048 => rsa::KeySize::Rsa2048,
        3_072 => rsa::KeySize::Rsa3072,
        4_096 => rsa::KeySize::Rsa4096,
        _ => return Err(invalid(format!("an RSA key can have 2048, 3072 or 4096 bits, not {bits}"))),
    };
    let pkcs8 = rsa::KeyPair::generate(size).and_then(|key| key.as_der());
    let pkcs8 = pkcs8.map_err(|_| ConnectorError::Unavailable("cannot generate an RSA key".into()))?;
    let mut key = Writer::default();
    key.required_number(1, 0); // The type: RSA.
    key.bytes(2, &pkcs8.as_ref()[HEAD_BYTES..]);
    Ok(key.0.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_cannot_sign_is_not_exported_and_a_restore_replaces_it() {
        let folder = tempfile::tempdir().unwrap();
        let keys = Keystore::new(folder.path().into(), Keypair::generate_ed25519());
        keys.add("site", NewKey::Generated { kind: "rsa".into(), bits: None }).unwrap();
        let good = keys.export("site").unwrap();
        let mut bytes = good.0.to_vec();
        let in_exponent = bytes.len() - 330;
        bytes[in_exponent] ^= 1;
        fs::write(keys.path_to("write", "site").unwrap(), bytes).unwrap();

        assert!(keys.export("site").is_err());
        keys.restore("site", good.0.clone()).unwrap();

        assert_eq!(keys.export("site").unwrap(), good);
    }
}
