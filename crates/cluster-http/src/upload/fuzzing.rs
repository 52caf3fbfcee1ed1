//! Invariants of the form parser for any input. Tests check them, and so do the programs
//! in `fuzz/`.

use super::multipart::parts;
use bytes::Bytes;
use cluster_component::component::PartKind;
use futures::{StreamExt, TryStreamExt};

/// Valid forms.
#[must_use]
pub fn samples() -> Vec<&'static [u8]> {
    vec![
        b"--b\r\nContent-Disposition: form-data; name=\"file?mode=0644&mtime=5\"; filename=\"d\"\r\n\
        Content-Type: application/x-directory\r\n\r\n\r\n--b\r\n\
        Content-Disposition: form-data; name=\"file\"; filename=\"d%2F..%2Fa\"\r\n\r\nhello\r\n--b\r\n\
        Content-Disposition: form-data; name=\"file\"; filename=\"d/link\"\r\n\
        Content-Type: application/symlink\r\n\r\n../a\r\n--b--\r\n",
    ]
}

/// Parses a form whose boundary is `b`, and checks the result.
///
/// # Panics
/// When the result is wrong.
pub fn check(form: &[u8]) {
    let (read, error) = futures::executor::block_on(read(form, 7));
    for (path, _) in &read {
        assert!(path.split('/').all(|name| !matches!(name, "." | "..")), "{path:?} leaves the tree");
    }
    assert!(read.iter().map(|(_, content)| content.len()).sum::<usize>() <= form.len());
    assert!(!read.is_empty() || error.is_some(), "neither a part nor an error was returned");
}

/// Returns the path and the content of each part, and the error that ended the form, if there was one. The form arrives
/// in pieces of this size.
async fn read(form: &[u8], piece: usize) -> (Vec<(String, Vec<u8>)>, Option<String>) {
    let pieces: Vec<_> = form.chunks(piece).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
    let mut parts = parts(futures::stream::iter(pieces).boxed(), "b".into());
    let mut read = Vec::new();
    while let Some(part) = parts.next().await {
        let part = match part {
            Ok(part) => part,
            Err(error) => return (read, Some(error.to_string())),
        };
        let content = match part.kind {
            PartKind::File(bytes) => bytes.try_collect::<Vec<_>>().await.map(|pieces| pieces.concat()),
            PartKind::Symlink(target) => Ok(target.into_bytes()),
            PartKind::Directory => Ok(Vec::new()),
        };
        match content {
            Ok(content) => read.push((part.path, content)),
            Err(error) => return (read, Some(error.to_string())),
        }
    }
    (read, None)
}
