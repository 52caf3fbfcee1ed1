//! Watches the streams of blocks that other peers send.

use super::RpcError;
use crate::component::{Blocks, Copies};
use crate::errors::ClusterError;
use crate::ports::Block;
use cluster_types::Cid;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use std::sync::Arc;

struct Watched {
    blocks: BoxStream<'static, Result<Block, RpcError>>,
    copies: Arc<dyn Copies>,
    /// The first and the latest block that this process has not made itself.
    ends: Option<[Cid; 2]>,
}

/// Passes blocks on, and [notes](Copies::note_sent) the first and the last before the stream ends.
pub(super) fn noting_ends(copies: Arc<dyn Copies>, blocks: BoxStream<'static, Result<Block, RpcError>>) -> Blocks {
    stream::try_unfold(Watched { blocks, copies, ends: None }, Watched::next).fuse().boxed()
}

impl Watched {
    async fn next(mut self) -> Result<Option<(Block, Self)>, ClusterError> {
        let Some(block) = self.blocks.try_next().await? else {
            return self.ends.map_or(Ok(()), |ends| self.copies.note_sent(&ends)).map(|()| None);
        };
        if !block.is_verified() {
            self.ends.get_or_insert([block.cid; 2])[1] = block.cid;
        }
        Ok(Some((block, self)))
    }
}
