//! Writes into a file. The whole file is cut into blocks again; those that have not changed are not stored a second
//! time.

use super::directory::{naming, naming_of, with_attributes};
use super::{Way, invalid, text};
use crate::content::EmbeddedContent;
use crate::node::Node;
use bytes::Bytes;
use cluster_component::content::{Content, ContentBytes, ContentKind};
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{FileAttributes, FileWrite, no_such_file};
use cluster_types::Cid;
use dag::file::{FileBuilder, Options};
use dag::options::Layout;
use dag::pb::Attributes;
use dag::tree::Entry;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;

/// How far an offset can be beyond the end of a file. The gap is hashed like any other data.
const GAP_BYTES_MAX: u64 = 16 << 30;

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// A file that is stored, but not in the file system yet.
pub(super) struct Written {
    write: FileWrite,
    before: Option<Entry>,
    after: Entry,
}

impl Written {
    /// Returns a root in which the path leads to this file.
    pub(super) async fn link(self, node: &Arc<Node>, root: Cid, path: &[String]) -> Result<Cid, ConnectorError> {
        let way = way(node, root, path, &self.write).await?;
        if way.found != self.before && (!self.write.truncate || way.is_directory().await?) {
            return Err(invalid(format!("{} was changed by another request during this write: repeat it", text(path))));
        }
        way.set(Some(self.after)).await
    }
}

async fn way<'a>(
    node: &'a Arc<Node>,
    root: Cid,
    path: &'a [String],
    write: &FileWrite,
) -> Result<Way<'a>, ConnectorError> {
    Way::to(node, root, path, write.parents.then_some(&naming(&write.form)?)).await
}

/// Stores the file that results from a write.
pub(super) async fn store(
    node: &Arc<Node>,
    path: &[String],
    write: FileWrite,
    data: ContentBytes,
) -> Result<Written, ConnectorError> {
    let way = way(node, node.files_root().await?, path, &write).await?;
    let (before, mut inherited, mut size, mut attributes) = (way.found, way.naming(), 0, Attributes::NONE);
    drop(way);
    let _kept_if_removed_meanwhile = before.map(|before| node.store.lease_below(before.cid));
    if let Some(before) = before {
        let stat = node.stat(Cid(before.cid)).await?;
        let ContentKind::File(bytes) = stat.kind else { return Err(invalid(format!("{} was not a file", text(path)))) };
        // As in Kubo: a file that has a modification time gets a new one.
        let kept = FileAttributes { mode: stat.mode, mtime: stat.mtime.map(|_| node.clock.now().wall) };
        (inherited, size, attributes) =
            (naming_of(&before.cid), if write.truncate { 0 } else { bytes }, with_attributes(attributes, kept));
    } else if !write.create {
        return Err(no_such_file());
    }
    let gap = write.offset.saturating_sub(size);
    if gap > GAP_BYTES_MAX {
        return Err(invalid(format!("the offset is more than {GAP_BYTES_MAX} bytes beyond the end of the file")));
    }
    let naming = naming(&write.form)?(inherited);
    let (raw_leaves, attributes) =
        (write.raw_leaves.unwrap_or(naming.version_1), with_attributes(attributes, write.attributes));
    let mut file = File::new(Options { naming, raw_leaves, attributes, layout: Layout::Trickle, ..Options::default() });
    let old = |from: u64, to: u64| match before.filter(|_| from < to) {
        Some(before) => Arc::new(EmbeddedContent::new(Arc::clone(node))).read(Cid(before.cid), from..to),
        None => stream::empty().boxed(),
    };
    for part in [old(0, write.offset.min(size)), zeros(gap), data] {
        file = file.append(node, part).await?;
    }
    let rest = old(file.size, size);
    let after = file.append(node, rest).await?.finish(node).await?;
    Ok(Written { write, before, after })
}

fn zeros(count: u64) -> ContentBytes {
    let piece = move |at: u64| Ok(Bytes::from_static(&ZEROS[..(count - at).min(ZEROS.len() as u64) as usize]));
    stream::iter((0..count).step_by(ZEROS.len())).map(piece).boxed()
}

/// A file that is being built.
struct File {
    builder: FileBuilder,
    size: u64,
    has_attributes: bool,
}

impl File {
    fn new(options: Options) -> Self {
        Self { builder: FileBuilder::new(options), size: 0, has_attributes: options.attributes != Attributes::NONE }
    }

    async fn append(mut self, node: &Arc<Node>, mut data: ContentBytes) -> Result<Self, ConnectorError> {
        while let Some(piece) = data.try_next().await? {
            let push = node.blocking(move |node| {
                let mut blocks = Vec::new();
                self.builder.push(&piece, &mut |block| blocks.push((block.cid, block.data)));
                self.size += piece.len() as u64;
                if blocks.is_empty() { Ok(self) } else { node.store.put_verified(&blocks).map(|()| self) }
            });
            self = push.await?;
        }
        Ok(self)
    }

    async fn finish(self, node: &Arc<Node>) -> Result<Entry, ConnectorError> {
        let mut blocks = Vec::new();
        let root = self.builder.finish(&mut |block| blocks.push(block));
        // As in Kubo: a single raw leaf needs no parent, unless that has attributes.
        let leaf = blocks.first().filter(|leaf| leaf.cid.codec() == dag::RAW && leaf.data.len() as u64 == self.size);
        let entry = match leaf.filter(|_| !self.has_attributes) {
            Some(leaf) => Entry { cid: leaf.cid, tsize: self.size },
            None => Entry { cid: root.cid, tsize: root.tsize },
        };
        node.store_blocks(blocks).await.map(|()| entry)
    }
}
