//! Packs files and directories into a tar file, for `ipfs get` and for the gateway.

use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::content::{Content, ContentEntry, ContentKind};
use cluster_component::errors::ConnectorError;
use cluster_types::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;
use tar::EntryType;

/// The maximum depth of directories. It is the same as for adds.
const DEPTH_MAX: usize = 256;

/// The content of a file is padded to a multiple of this size.
const BLOCK: u64 = 512;

/// Two blocks of zeros end a tar file.
const END: [u8; 1_024] = [0; 1_024];

/// The bytes of a tar file. If packing fails, the last item is the text of the error.
pub(super) type Packed = BoxStream<'static, Result<Bytes, String>>;

/// Packs everything below `root`, which gets this name at the top of the tar file. If something cannot be packed, the
/// tar file ends in an error.
pub(super) fn pack(content: &Arc<dyn Content>, name: String, root: Cid) -> Packed {
    let packing = Packing { content: Arc::clone(content), waiting: vec![Waiting::Entry(name, root)] };
    let entries = stream::try_unfold(packing, |mut packing| async move {
        let entry = packing.next().await?;
        Ok::<_, String>(entry.map(|entry| (entry, packing)))
    });
    entries.try_flatten().chain(stream::iter([Ok(Bytes::from_static(&END))])).boxed()
}

/// The entries that remain to be packed, as a stack.
struct Packing {
    content: Arc<dyn Content>,
    waiting: Vec<Waiting>,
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
                        // A file with such a name would be unpacked somewhere else.
                        if matches!(entry.name.as_str(), "" | "." | "..") || entry.name.contains(['/', '\0']) {
                            return Err(format!("{path}: entry {:?} is not a valid file name", entry.name));
                        }
                        self.waiting.push(Waiting::Entry(format!("{path}/{}", entry.name), entry.cid));
                    }
                }
            }
        }
        Ok(None)
    }

    async fn entry(&mut self, path: String, cid: Cid) -> Result<Packed, String> {
        let failed = |error: ConnectorError| format!("{path}: {error}");
        match self.content.kind(&cid).await.map_err(failed)? {
            ContentKind::File(size) => {
                let head = head(EntryType::Regular, &path, size, None)?;
                let bytes = Arc::clone(&self.content).read(cid, 0..size).map_err(|error| error.to_string());
                let fill = Bytes::from_static(&END).slice(..(size.next_multiple_of(BLOCK) - size) as usize);
                let all = stream::iter([Ok(head)]).chain(bytes).chain(stream::iter([Ok(fill)]));
                Ok(all.boxed())
            }
            ContentKind::Directory => {
                if path.split('/').count() > DEPTH_MAX {
                    return Err(format!("{path}: directories are nested more than {DEPTH_MAX} levels deep"));
                }
                let head = head(EntryType::Directory, &path, 0, None)?;
                let pages = Arc::clone(&self.content).list(cid);
                self.waiting.push(Waiting::Directory(path, pages));
                Ok(stream::iter([Ok(head)]).boxed())
            }
            ContentKind::Symlink(target) => {
                let head = head(EntryType::Symlink, &path, 0, Some(&target))?;
                Ok(stream::iter([Ok(head)]).boxed())
            }
            ContentKind::Data => Err(format!("{path}: {cid} is not a file")),
        }
    }
}

/// Returns the header of an entry, which comes before its content. If the name is long, the header has more than one
/// block.
fn head(kind: EntryType, path: &str, size: u64, target: Option<&str>) -> Result<Bytes, String> {
    let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_entry_type(kind);
    header.set_mode(if kind == EntryType::Directory { 0o755 } else { 0o644 });
    header.set_size(size);
    let written = match target {
        Some(target) => builder.append_link(&mut header, path, target),
        None => builder.append_data(&mut header, path, std::io::empty()),
    };
    written.map_err(|error| format!("{path}: {error}"))?;
    Ok(std::mem::take(builder.get_mut()).into())
}
