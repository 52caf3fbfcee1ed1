//! The [`Content`] of an IPFS connector that has none of its own, such as a Kubo. It reads block by block, for one request.

use super::blocks::{Blocks, ReadAhead};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::content::{Content, ContentBytes, ContentEntry, ContentKind, ContentStat, Resolved};
use cluster_component::errors::ConnectorError;
use cluster_component::rpc::Rpc;
use cluster_types::{Cid, GoDuration, Timestamp};
use dag::read::{self, FileReader, List, ListedEntry, ReadError, Resolve};
use futures::{StreamExt, stream};
use std::ops::Range;
use std::sync::Arc;

/// The modification times that are kept, in seconds: the years 1970 to 9999.
const MTIMES: Range<i64> = 0..253_402_300_800;

pub(super) struct BlockReader {
    blocks: Arc<Blocks>,
}

impl BlockReader {
    /// It waits this long for each block.
    pub(super) fn new(rpc: Rpc, wait: GoDuration) -> Self {
        Self { blocks: Arc::new(Blocks::new(rpc, wait.get())) }
    }
}

#[async_trait]
impl Content for BlockReader {
    async fn resolve(&self, root: &Cid, names: &str) -> Result<Resolved, ConnectorError> {
        let mut resolve = Resolve::new(**root, names);
        while let Some(cid) = resolve.need() {
            resolve.supply(&self.blocks.get(Cid(cid)).await?).map_err(unreadable)?;
        }
        Ok(Resolved { cid: Cid(resolve.here()), passed: resolve.passed().iter().copied().map(Cid).collect() })
    }

    async fn kind(&self, cid: &Cid) -> Result<ContentKind, ConnectorError> {
        Ok(self.stat(cid).await?.kind)
    }

    async fn stat(&self, cid: &Cid) -> Result<ContentStat, ConnectorError> {
        let (content, attributes) = read::describe(cid, &self.blocks.get(*cid).await?).map_err(unreadable)?;
        let kind = match content {
            read::Content::File { size } => ContentKind::File(size),
            read::Content::Directory => ContentKind::Directory,
            read::Content::Symlink(target) => ContentKind::Symlink(target),
            read::Content::Data => ContentKind::Data,
        };
        let mtime = attributes.mtime.filter(|(seconds, _)| MTIMES.contains(seconds));
        let mtime = mtime.map(|(seconds, _)| Timestamp::from_unix(seconds, 0));
        Ok(ContentStat { kind, mode: Some(attributes.mode).filter(|mode| *mode != 0), mtime })
    }

    async fn block(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.blocks.get(*cid).await
    }

    fn within(self: Arc<Self>, wait: GoDuration) -> Arc<dyn Content> {
        Arc::new(Self { blocks: Arc::new(self.blocks.within(wait.get())) })
    }

    fn list(self: Arc<Self>, directory: Cid) -> PageStream<ContentEntry, ConnectorError> {
        let entry = |entry: ListedEntry| ContentEntry {
            name: entry.name,
            raw_name: entry.raw_name,
            cid: Cid(entry.cid),
            size: entry.tsize,
        };
        let pages = stream::try_unfold((self, List::new(*directory)), move |(this, mut list)| async move {
            while let Some(cid) = list.need() {
                let entries = list.supply(&this.blocks.get(Cid(cid)).await?).map_err(unreadable)?;
                if !entries.is_empty() {
                    return Ok(Some((entries.into_iter().map(entry).collect(), (this, list))));
                }
            }
            Ok(None)
        });
        pages.boxed()
    }

    fn read(self: Arc<Self>, file: Cid, range: Range<u64>) -> ContentBytes {
        let start = (FileReader::new(*file, range), ReadAhead::new(Arc::clone(&self.blocks)));
        let pieces = stream::try_unfold(start, |(mut reader, mut blocks)| async move {
            while let Some(cid) = reader.need() {
                let bytes = reader.supply(&blocks.get(Cid(cid)).await?).map_err(unreadable)?;
                if !bytes.is_empty() {
                    return Ok(Some((bytes, (reader, blocks))));
                }
            }
            Ok(None)
        });
        pieces.boxed()
    }
}

fn unreadable(error: ReadError) -> ConnectorError {
    let text = error.to_string();
    match error {
        ReadError::NoLink { name, parent } => ConnectorError::MissingLink { name, parent: Box::new(Cid(parent)) },
        _ => ConnectorError::Invalid(text),
    }
}
