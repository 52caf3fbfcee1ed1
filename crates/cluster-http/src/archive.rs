//! Packs files and directories into a tar file, for `ipfs get` and for the gateway.

use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::content::{Content, ContentEntry, ContentKind, ContentStat};
use cluster_component::errors::ConnectorError;
use cluster_types::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::SystemTime;
use tar::EntryType;

/// The maximum depth of directories. It is the same as for adds.
const DEPTH_MAX: usize = 256;

/// The content of a file is padded to a multiple of this size.
const BLOCK: u64 = 512;

/// Two blocks of zeros end a tar file.
const END: [u8; 1_024] = [0; 1_024];

/// The bytes of a tar file. If packing fails, the last item is the text of the error.
pub type Packed = BoxStream<'static, Result<Bytes, String>>;

/// How much of a tar file is made before the response begins, so that early errors get a status.
const FIRST_BYTES: usize = 64 << 10;

/// How many symbolic links are remembered. After more of them, names with slashes are refused.
const LINKS_MAX: usize = 10_000;

/// Packs everything below `root`, which gets this name at the top of the tar file. If something cannot be packed after
/// the first bytes, the tar file ends in an error.
pub async fn pack(content: &Arc<dyn Content>, name: String, root: Cid) -> Result<Packed, String> {
    let content = content.for_all_of(root).unwrap_or_else(|| Arc::clone(content));
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let packing = Packing { content, waiting: vec![Waiting::Entry(name, root)], links: HashSet::new(), now };
    let entries = stream::try_unfold(packing, |mut packing| async move {
        let entry = packing.next().await?;
        Ok::<_, String>(entry.map(|entry| (entry, packing)))
    });
    let mut rest = entries.try_flatten().chain(stream::iter([Ok(Bytes::from_static(&END))])).boxed().fuse();
    let mut first = Vec::new();
    while first.len() < FIRST_BYTES
        && let Some(piece) = rest.try_next().await?
    {
        first.extend_from_slice(&piece);
    }
    Ok(stream::iter([Ok(first.into())]).chain(rest).boxed())
}

/// The entries that remain to be packed, as a stack.
struct Packing {
    content: Arc<dyn Content>,
    waiting: Vec<Waiting>,
    /// The paths of the symbolic links so far.
    links: HashSet<String>,
    /// The time of entries that have none, in seconds since 1970. As in Kubo, this is the time of the request.
    now: u64,
}

/// Returns the path of an entry. A name can contain slashes and dots, but `None` if it leaves the top directory.
fn joined(directory: &str, name: &str) -> Option<String> {
    let mut segments: Vec<&str> = directory.split('/').collect();
    for segment in name.split('/') {
        match segment {
            "" | "." => {}
            ".." if segments.len() == 1 => return None,
            ".." => drop(segments.pop()),
            segment => segments.push(segment),
        }
    }
    Some(segments.join("/")).filter(|path| segments.len() > 1 && path != directory && !path.contains('\0'))
}

enum Waiting {
    Entry(String, Cid),
    Directory(String, PageStream<ContentEntry, ConnectorError>),
}

impl Packing {
    /// Returns the bytes of the next entry, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Packed>, String> {
        while let Some(waiting) = self.waiting.pop() {
            match waiting {
                Waiting::Entry(path, cid) => return self.entry(path, cid).await.map(Some),
                Waiting::Directory(path, mut pages) => {
                    let Some(page) = pages.next().await.transpose().map_err(|e| e.to_string())? else { continue };
                    self.waiting.push(Waiting::Directory(path.clone(), pages));
                    for entry in page.into_iter().rev() {
                        let below = joined(&path, &entry.name).filter(|_| self.may_pack(&entry.name));
                        let invalid = || format!("{path}: entry {:?} is not a valid file name", entry.name);
                        self.waiting.push(Waiting::Entry(below.ok_or_else(invalid)?, entry.cid));
                    }
                }
            }
        }
        Ok(None)
    }

    /// A name with slashes can lead through a symbolic link, so it is packed only while all links are known.
    fn may_pack(&self, name: &str) -> bool {
        self.links.len() < LINKS_MAX || !name.contains('/')
    }

    async fn entry(&mut self, path: String, cid: Cid) -> Result<Packed, String> {
        let failed = |error: ConnectorError| format!("{path}: {error}");
        // Such an entry would be unpacked wherever the link points to.
        if path.match_indices('/').any(|(at, _)| self.links.contains(&path[..at])) {
            return Err(format!("{path}: the entry is below a symbolic link"));
        }
        let ContentStat { kind, mode, mtime } = self.content.stat(&cid).await.map_err(failed)?;
        let mtime = mtime.map_or(self.now, |time| u64::try_from(time.unix_secs()).unwrap_or(0));
        let head = |kind, size, target| head(kind, &path, size, target, (mode, mtime));
        match kind {
            ContentKind::File(size) => {
                let head = head(EntryType::Regular, size, None)?;
                let bytes = Arc::clone(&self.content).read(cid, 0..size).map_err(|error| error.to_string());
                let fill = Bytes::from_static(&END).slice(..(size.next_multiple_of(BLOCK) - size) as usize);
                let all = stream::iter([Ok(head)]).chain(bytes).chain(stream::iter([Ok(fill)]));
                Ok(all.boxed())
            }
            ContentKind::Directory => {
                if path.split('/').count() > DEPTH_MAX {
                    return Err(format!("{path}: directories are nested more than {DEPTH_MAX} levels deep"));
                }
                let head = head(EntryType::Directory, 0, None)?;
                let pages = Arc::clone(&self.content).list(cid);
                self.waiting.push(Waiting::Directory(path, pages));
                Ok(stream::iter([Ok(head)]).boxed())
            }
            ContentKind::Symlink(target) => {
                let head = head(EntryType::Symlink, 0, Some(&target))?;
                if self.links.len() < LINKS_MAX {
                    self.links.insert(path);
                }
                Ok(stream::iter([Ok(head)]).boxed())
            }
            ContentKind::Data => Err(format!("{path}: {cid} is not a file")),
        }
    }
}

/// Returns the header of an entry, which comes before its content. If the name is long, the header has more than one
/// block.
fn head(
    kind: EntryType,
    path: &str,
    size: u64,
    target: Option<&str>,
    (mode, mtime): (Option<u32>, u64),
) -> Result<Bytes, String> {
    let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_entry_type(kind);
    // Without setuid and setgid: the content can come from anybody, and root can unpack it.
    header.set_mode(mode.map_or(if kind == EntryType::Directory { 0o755 } else { 0o644 }, |mode| mode & 0o1777));
    header.set_mtime(mtime);
    header.set_size(size);
    let written = match target {
        Some(target) => builder.append_link(&mut header, path, target),
        None => builder.append_data(&mut header, path, std::io::empty()),
    };
    written.map_err(|error| format!("{path}: {error}"))?;
    Ok(std::mem::take(builder.get_mut()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_stay_below_the_top_directory() {
        assert_eq!(joined("top/a", "b/c").as_deref(), Some("top/a/b/c"));
        assert_eq!(joined("top/a", "../b").as_deref(), Some("top/b"));
        assert_eq!(joined("top", "/etc/x").as_deref(), Some("top/etc/x"));
        for name in ["", ".", "..", "../..", "../../top/x", "b/..", "b\0"] {
            assert_eq!(joined("top/a", name), None, "{name:?}");
        }
    }
}
