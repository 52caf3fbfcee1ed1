//! Fetches the blocks that pins (`pinning`) and readers (`reading`) lack. Both ask for their first missing block by bitswap
//! (`singles`), which finds a holder. If that is a member, they ask it for all the rest in one [transfer](crate::transfer).

mod pinning;
mod reading;
mod singles;

pub(crate) use reading::{Archive, Reading};

use crate::node::Node;
use bytes::Bytes;
use cluster_component::errors::ConnectorError;
use cluster_types::Cid;
use dag::links::LinksError;

pub(crate) fn unwalkable(error: &LinksError) -> ConnectorError {
    ConnectorError::Invalid(error.to_string())
}

/// The blocks in the long CIDs of a node. They are stored whenever the node is read, since its reader asks for them
/// next. No pin needs them, so they are garbage afterwards.
fn inlined_blocks(cid: &Cid, data: &Bytes) -> Vec<(cid::Cid, Bytes)> {
    let blocks = if cid.codec() == dag::DAG_PB { dag::pb::inlined_blocks(data) } else { Vec::new() };
    blocks.into_iter().map(|block| (block.cid, block.data)).collect()
}

impl Node {
    /// Whether a block need not be fetched. A denied one is never needed. If the index fails, storing the block reports
    /// that.
    pub(crate) fn has(&self, cid: &cid::Cid) -> bool {
        matches!(self.store.look_up(cid), Ok(Some(_))) || !self.own.denied.allows(cid)
    }

    /// Returns a block for another member. One that cannot be read is omitted: the store has logged its damage.
    pub(crate) fn offered(&self, cid: &cid::Cid) -> Option<Bytes> {
        self.store.get(cid).ok().flatten().filter(|_| self.own.denied.allows(cid))
    }

    /// Returns a block for a reader, if it is stored.
    pub(crate) fn read_stored(&self, cid: &Cid) -> Result<Option<Bytes>, ConnectorError> {
        self.own.denied.check(cid)?;
        let Some(data) = self.store.get(cid)? else { return Ok(None) };
        let inlined = inlined_blocks(cid, &data);
        if !inlined.is_empty() {
            self.store.put_verified(&inlined)?;
        }
        Ok(Some(data))
    }
}
