//! What a cluster does with content that it must not serve.

use crate::PageStream;
use crate::errors::ClusterError;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::purge::{PurgeOrder, Purged};
use cluster_types::{Cid, Pin};

/// The handling of such content at all members.
#[async_trait]
pub trait Takedown: Send + Sync + 'static {
    /// Unpins a CID for all owners, and has each member delete it from its trash and its disk.
    async fn purge(&self, cid: Cid) -> Result<Vec<Purged>, ClusterError>;

    /// Does that at this peer, once it has the unpin of the sender.
    async fn purge_here(&self, order: PurgeOrder) -> Result<Purged, ClusterError>;

    /// The blocks that this peer knows to belong to purged content.
    async fn purged_blocks(&self, content: Cid) -> Result<Vec<Cid>, ClusterError>;

    /// Adds to those, for the next purge.
    async fn add_purged_blocks(&self, content: Cid, blocks: Vec<Cid>) -> Result<(), ClusterError>;

    /// The pins in this peer's trash, with the parts of sharded content.
    fn whole_trash(&self) -> PageStream<Pin, ClusterError>;

    /// A denied block, from a member that drains. Its pins move with all their blocks, because a rule can be a mistake.
    async fn take_over_block(&self, cid: Cid) -> Option<Bytes>;

    /// A stored block that this peer denies, while it drains. Otherwise no bytes.
    async fn hand_over_block(&self, cid: Cid) -> Result<Bytes, ClusterError>;
}
