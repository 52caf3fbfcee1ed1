//! Stores a stream of blocks. While one batch is written, the next one is collected, and the disk syncs the earlier
//! ones.

use crate::deny::Denied;
use crate::node::Node;
use crate::store::NamedBlocks;
use bytes::Bytes;
use cluster_component::component::Blocks;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use std::sync::Arc;

/// The most bytes that are written with one call. While they are written, up to as many are collected.
const WRITE_BYTES: usize = 4 << 20;

/// The memory that a block takes besides its data. It counts towards the limit above, because there may be millions of
/// small blocks.
const BLOCK_BYTES: usize = 256;

/// After this many bytes a sync is started, unless one is running. So the disk works from the beginning, and little is
/// left to sync at the end. A slower disk gets fewer and larger syncs.
const SYNC_BYTES: usize = 2 << 20;

/// The batch that is being written, and the sync that is under way.
pub(crate) struct Writing {
    node: Arc<Node>,
    batch: Option<Work>,
    sync: Option<Work>,
    /// The bytes that were written since the last sync was started.
    unsynced: usize,
}

/// What a stream has brought.
pub(crate) struct Written {
    pub(crate) last: cid::Cid,
    /// The blocks from another peer. `None` if this process has made or hashed all of them itself.
    pub(crate) from_peer: Option<NamedBlocks>,
}

type Work = BoxFuture<'static, Result<(), ConnectorError>>;

impl Writing {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node, batch: None, sync: None, unsynced: 0 }
    }

    /// Writes blocks while they arrive. All blocks that arrive during one write are written together by the next one.
    /// `None` if there were none.
    pub(crate) async fn all(&mut self, mut blocks: Blocks) -> Result<Option<Written>, ConnectorError> {
        let (mut batch, mut last, mut ended) = (Batch::default(), None, false);
        let mut from_peer: Option<NamedBlocks> = None;
        while !ended || !batch.is_empty() {
            // Order: all blocks that have arrived are collected before the next write begins.
            tokio::select! {
                biased;
                block = blocks.next(), if !ended && batch.bytes < WRITE_BYTES => match block {
                    Some(Ok(block)) => {
                        last = Some(*block.cid);
                        if !block.is_verified() {
                            from_peer.get_or_insert_default().push(&block.cid);
                        }
                        batch.push(block);
                    }
                    Some(Err(error)) => {
                        self.finish_batch().await?;
                        return Err(ConnectorError::Invalid(error.to_string()));
                    }
                    None => ended = true,
                },
                written = self.finish_batch(), if !batch.is_empty() => {
                    written?;
                    self.begin_batch(std::mem::take(&mut batch));
                }
            }
        }
        self.finish_batch().await?;
        Ok(last.map(|last| Written { last, from_peer }))
    }

    fn begin_batch(&mut self, batch: Batch) {
        self.unsynced += batch.bytes;
        let put = move |node: &Node| {
            let mut cids = batch.claimed.iter().chain(&batch.verified).map(|(cid, _)| cid);
            cids.try_for_each(|cid| node.own.denied.check(cid)).map_err(Denied::with_rule)?;
            node.store.put(&batch.claimed)?;
            Ok::<_, ConnectorError>(node.store.put_verified(&batch.verified)?)
        };
        self.batch = Some(self.node.blocking(put).boxed());
    }

    /// *Cancel safety:* if it is dropped, it can be called again.
    async fn finish_batch(&mut self) -> Result<(), ConnectorError> {
        if let Some(batch) = &mut self.batch {
            let written = batch.await;
            self.batch = None;
            written?;
        }
        if let Some(synced) = self.sync.as_mut().and_then(|sync| sync.now_or_never()) {
            self.sync = None;
            synced?;
        }
        if self.unsynced >= SYNC_BYTES && self.sync.is_none() {
            self.unsynced = 0;
            self.sync = Some(self.node.blocking(|node| node.store.sync()).boxed());
        }
        Ok(())
    }
}

/// Blocks that are written together.
#[derive(Default)]
struct Batch {
    /// Blocks from elsewhere. They are hashed before they are written.
    claimed: Vec<(cid::Cid, Bytes)>,
    /// Blocks that this process has made or hashed itself.
    verified: Vec<(cid::Cid, Bytes)>,
    bytes: usize,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.claimed.is_empty() && self.verified.is_empty()
    }

    fn push(&mut self, block: Block) {
        self.bytes += block.data.len() + BLOCK_BYTES;
        let blocks = if block.is_verified() { &mut self.verified } else { &mut self.claimed };
        blocks.push((*block.cid, block.data));
    }
}
