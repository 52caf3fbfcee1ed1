//! Pins of shards. A shard is a node that links to its blocks, and the daemon must keep the node and these blocks, but
//! nothing below them. Kubo can only pin a single block or a whole DAG, so it pins a [`Cover`] instead of the node.

use super::IpfsHttp;
use bytes::Bytes;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_types::Cid;
use dag::cover::Cover;
use dag::links::DAG_CBOR;
use futures::{StreamExt, stream};
use std::time::Duration;

/// Whether a CID that should be pinned to this depth is a shard.
pub(super) fn is_shard(cid: &Cid, max_depth: i32) -> bool {
    max_depth == 1 && may_be_shard(cid)
}

/// Whether this can be the node of a shard: others have other codecs.
pub(super) fn may_be_shard(cid: &Cid) -> bool {
    cid.codec() == DAG_CBOR
}

impl IpfsHttp {
    /// The cover of a shard whose node the daemon has; `None` if it lacks the node, and so cannot keep the shard, or if
    /// this is not the node of a shard.
    pub(super) async fn cover_here(&self, cid: &Cid) -> Result<Option<Cover>, ConnectorError> {
        match self.daemon.call(&format!("block/get?arg={cid}&offline=true"), self.timeout()).await {
            Ok(data) => cover_of(cid, data),
            Err(ConnectorError::Daemon(refusal)) if refusal.cause.is_absent() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stores the cover of a shard, and returns the CID that the daemon must pin recursively. The daemon fetches the
    /// node of the shard if it lacks it.
    pub(super) async fn store_cover(&self, cid: &Cid) -> Result<String, ConnectorError> {
        let node = self.daemon.call(&format!("block/get?arg={cid}"), Duration::ZERO).await?;
        let Some(Cover { root, list }) = cover_of(cid, node)? else { return Ok(cid.to_string()) };
        // If the daemon collects garbage before it pins the cover, it lacks the list then. The pin stalls, and the next
        // attempt stores the list again.
        let list = Block::claimed(Cid(list.cid), list.data);
        self.put_blocks(stream::iter([Ok(list)]).boxed()).await?;
        Ok(root)
    }
}

/// The cover of the shard with this node; `None` if this is not the node of a shard.
fn cover_of(cid: &Cid, data: Bytes) -> Result<Option<Cover>, ConnectorError> {
    // Kubo does not check the blocks that it reads from its disk. With wrong links, it would pin something else.
    if !dag::hash::verify(cid, &data) {
        let text = format!("the IPFS daemon has a damaged block: {cid} (`ipfs repo verify` lists all of them)");
        return Err(ConnectorError::Refused(text));
    }
    Ok(Cover::of(&dag::Block { cid: **cid, data }).ok())
}
