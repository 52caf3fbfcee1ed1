//! Reads the files and directories of one request, with any IPFS connector. Users choose the DAG, so its shape must not
//! decide how much memory this takes.

use super::blocks::{Blocks, ReadAhead};

use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::content::{
    CarScope, Content, ContentBytes, ContentEntry, ContentKind, ContentStat, Duplicates, Resolved,
};
use cluster_component::errors::ConnectorError;
use cluster_component::rpc::Rpc;
use cluster_types::{Cid, GoDuration, Timestamp};
use dag::read::{self, FileReader, List, ListedEntry, ReadError, Resolve};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The total size of the blocks whose entries wait while a subdirectory is read. A block usually has at most 256 KiB.
const OPEN_BYTES_MAX: usize = 4 << 20;

/// The longest path in a tar file. Linux does not accept longer paths.
const PATH_BYTES_MAX: usize = 4_096;

/// The most children that a node of a sharded directory can have, and more nodes without entries than follow each other
/// in a valid one.
const SHARDS_MAX: usize = 1_024;

/// The modification times that are kept, in seconds: the years 1970 to 9999.
const MTIMES: Range<i64> = 0..253_402_300_800;

pub(super) struct Reader {
    blocks: Arc<Blocks>,
    open_bytes: Arc<Semaphore>,
    path_bytes: Arc<Semaphore>,
}

impl Reader {
    pub(super) fn new(rpc: Rpc) -> Self {
        let [open_bytes, path_bytes] = [OPEN_BYTES_MAX, PATH_BYTES_MAX].map(|bytes| Arc::new(Semaphore::new(bytes)));
        Self { blocks: Arc::new(Blocks::new(rpc)), open_bytes, path_bytes }
    }

    /// The entries of a directory, in its order.
    pub(super) fn entries(self: Arc<Self>, directory: Cid) -> BoxStream<'static, Result<ContentEntry, ConnectorError>> {
        let pages = stream::try_unfold((self, List::new(*directory), None), |(this, mut list, room)| async move {
            drop(room);
            let page = this.next_page(&mut list).await;
            page.map(|page| page.map(|(entries, room)| (stream::iter(entries).map(Ok), (this, list, Some(room)))))
        });
        let entry = |entry: ListedEntry| ContentEntry { name: entry.name, cid: Cid(entry.cid), size: entry.tsize };
        pages.try_flatten().map_ok(entry).boxed()
    }

    async fn next_page(
        &self,
        list: &mut List,
    ) -> Result<Option<(Vec<ListedEntry>, OwnedSemaphorePermit)>, ConnectorError> {
        for _ in 0..SHARDS_MAX {
            let Some(cid) = list.need() else { return Ok(None) };
            let block = self.blocks.get(Cid(cid)).await?;
            let room = reserve(&self.open_bytes, block.len(), "too many large directories are nested")?;
            let entries = list.supply(&block).map_err(unreadable)?;
            if dag::links::links_of(&cid, &block).is_ok_and(|links| links.len() > entries.len() + SHARDS_MAX) {
                break;
            }
            if !entries.is_empty() {
                return Ok(Some((entries, room)));
            }
        }
        Err(ConnectorError::Invalid("the sharded directory is invalid: it has too many nodes without entries".into()))
    }
}

#[async_trait]
impl Content for Reader {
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
        let Ok((content, attributes)) = read::describe(cid, &self.blocks.get(*cid).await?) else {
            return Ok(ContentStat { kind: ContentKind::Data, mode: None, mtime: None });
        };
        let kind = match content {
            read::Content::File { size } if i64::try_from(size).is_ok() => ContentKind::File(size),
            read::Content::Directory => ContentKind::Directory,
            read::Content::Symlink(target) => ContentKind::Symlink(target),
            read::Content::File { .. } | read::Content::Data => ContentKind::Data,
        };
        let mtime = attributes.mtime.filter(|(seconds, _)| MTIMES.contains(seconds));
        let mtime = mtime.map(|(seconds, _)| Timestamp::from_unix(seconds, 0));
        Ok(ContentStat { kind, mode: Some(attributes.mode).filter(|mode| *mode != 0), mtime })
    }

    async fn block(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.blocks.get(*cid).await
    }

    async fn has(&self, _: &Cid) -> Result<bool, ConnectorError> {
        Err(ConnectorError::Forbidden("the REST API does not report which blocks are local".into()))
    }

    fn within(self: Arc<Self>, _: GoDuration) -> Arc<dyn Content> {
        self
    }

    /// A page has one entry, so the latest entries of the open lists are the path that is being packed.
    fn list(self: Arc<Self>, directory: Cid) -> PageStream<ContentEntry, ConnectorError> {
        let (path_bytes, mut room) = (Arc::clone(&self.path_bytes), None);
        let pages = self.entries(directory).map(move |entry| {
            let entry = entry?;
            drop(room.take());
            room = Some(reserve(&path_bytes, entry.name.len() + 1, "a path is too long")?);
            Ok(vec![entry])
        });
        pages.boxed()
    }

    /// The range must be within the declared size of the file: it is an error if the bytes end earlier.
    fn read(self: Arc<Self>, file: Cid, range: Range<u64>) -> ContentBytes {
        let (left, blocks) = (range.end - range.start, ReadAhead::new(Arc::clone(&self.blocks)));

        let start = (FileReader::new(*file, range), blocks, left);
        let pieces = stream::try_unfold(start, move |(mut reader, mut blocks, left)| async move {
            while let Some(cid) = reader.need() {
                let bytes = reader.supply(&blocks.get(Cid(cid)).await?).map_err(unreadable)?;
                if !bytes.is_empty() {
                    let left = left.saturating_sub(bytes.len() as u64);
                    return Ok(Some((bytes, (reader, blocks, left))));
                }
            }
            match left {
                0 => Ok(None),
                _ => Err(ConnectorError::Invalid(format!("the file {file} is shorter than it declares"))),
            }
        });
        pieces.boxed()
    }

    fn car(self: Arc<Self>, _: Cid, _: String, _: CarScope, _: Duplicates) -> ContentBytes {
        stream::iter([Err(ConnectorError::Forbidden("the REST API does not serve CAR files".into()))]).boxed()
    }
}

fn reserve(budget: &Arc<Semaphore>, bytes: usize, problem: &str) -> Result<OwnedSemaphorePermit, ConnectorError> {
    let room = u32::try_from(bytes).ok().and_then(|bytes| Arc::clone(budget).try_acquire_many_owned(bytes).ok());
    room.ok_or_else(|| ConnectorError::Invalid(format!("{problem}: download the subdirectories separately")))
}

fn unreadable(error: ReadError) -> ConnectorError {
    let text = error.to_string();
    match error {
        ReadError::NoLink { name, parent } => ConnectorError::MissingLink { name, parent: Box::new(Cid(parent)) },
        _ => ConnectorError::Invalid(text),
    }
}
