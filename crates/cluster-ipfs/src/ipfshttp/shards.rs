//! Pins of shards. A shard is a node that links to its blocks, and the daemon must keep the node and these blocks, but
//! nothing below them. Kubo can only pin a single block or a whole DAG, so it pins a [`Cover`] instead of the node.

use super::IpfsHttp;
use bytes::Bytes;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_types::Cid;
use dag::cover::Cover;
use dag::links::{DAG_CBOR, links_of};
use dag::shard;
use futures::future::OptionFuture;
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
    /// this needs no cover.
    pub(super) async fn cover_here(&self, cid: &Cid) -> Result<Option<Cover>, ConnectorError> {
        let read =
            async |cid| match self.daemon.call(&format!("block/get?arg={cid}&offline=true"), self.timeout()).await {
                Ok(data) => Ok(Some(data)),
                Err(ConnectorError::Daemon(refusal)) if refusal.cause.is_absent() => Ok(None),
                Err(error) => Err(error),
            };
        let Some(node) = read(*cid).await?.map(|data| checked(cid, data)).transpose()? else { return Ok(None) };
        let first = match first_of_indirect(&node) {
            // If that block is damaged, a cover can still be pinned.
            Some(first) => read(first).await.ok().flatten().and_then(|data| checked(&first, data).ok()),
            None => None,
        };
        Ok(cover_of(&node, first))
    }

    /// Stores the cover of a shard, and returns the CID that the daemon must pin recursively. The daemon fetches the
    /// node of the shard if it lacks it.
    pub(super) async fn store_cover(&self, cid: &Cid) -> Result<String, ConnectorError> {
        let fetch = async |cid| checked(&cid, self.daemon.call(&format!("block/get?arg={cid}"), Duration::ZERO).await?);
        let node = fetch(*cid).await?;
        let first = OptionFuture::from(first_of_indirect(&node).map(fetch)).await.transpose()?;
        let Some(Cover { root, list }) = cover_of(&node, first) else { return Ok(cid.to_string()) };
        // If the daemon collects garbage before it pins the cover, it lacks the list then. The pin stalls, and the next
        // attempt stores the list again.
        let list = Block::claimed(Cid(list.cid), list.data);
        self.put_blocks(stream::iter([Ok(list)]).boxed()).await?;
        Ok(root)
    }
}

/// Kubo does not check the blocks that it reads from its disk. With wrong links, it would pin something else.
fn checked(cid: &Cid, data: Bytes) -> Result<dag::Block, ConnectorError> {
    if !dag::hash::verify(cid, &data) {
        let text = format!("the IPFS daemon has a damaged block: {cid} (`ipfs repo verify` lists all of them)");
        return Err(ConnectorError::Refused(text));
    }
    Ok(dag::Block { cid: **cid, data })
}

/// The block that shows whether a node is indirect, if it can be.
fn first_of_indirect(node: &dag::Block) -> Option<Cid> {
    shard::links(node).ok().filter(|links| shard::can_be_indirect(&node.cid, links)).map(|links| Cid(links[0]))
}

/// `None` if this is not the node of a shard, or is indirect. The list for such a shard can exceed the size of a block, so the
/// daemon pins it recursively, as for the reference.
fn cover_of(node: &dag::Block, first: Option<dag::Block>) -> Option<Cover> {
    let links = first.and_then(|first| links_of(&first.cid, &first.data).ok());
    Cover::of(node).ok().filter(|_| !links.is_some_and(|links| shard::is_full(&links)))
}
