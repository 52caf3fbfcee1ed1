//! What a cluster does with content that it must not serve.

use crate::PageStream;
use crate::errors::ClusterError;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::purge::{Part, PurgeOrder, Purged};
use cluster_types::{Cid, Pin};

/// The handling of such content at all members.
#[async_trait]
pub trait Takedown: Send + Sync + 'static {
    /// Unpins a CID for all owners, and has each member delete it from its trash and its disk.
    async fn purge(&self, cid: Cid) -> Result<Vec<Purged>, ClusterError>;

    /// Deletes the parts that this peer has stored, once it has the unpin of the sender.
    async fn purge_here(&self, order: PurgeOrder) -> Result<Purged, ClusterError>;

    /// The blocks that this peer knows to belong to purged content.
    async fn purged_parts(&self, content: Cid) -> Result<Vec<Part>, ClusterError>;

    /// Adds to those, durably.
    async fn add_purged_parts(&self, content: Cid, parts: Vec<Part>) -> Result<(), ClusterError>;

    /// The pins in this peer's trash, with the parts of sharded content.
    fn whole_trash(&self) -> PageStream<Pin, ClusterError>;

    /// A denied block, from a member that drains. Its pins move with all their blocks, because a rule can be a mistake.
    async fn take_over_block(&self, cid: Cid) -> Option<Bytes>;

    /// A stored block that this peer denies, while it drains. Otherwise no bytes.
    async fn hand_over_block(&self, cid: Cid) -> Result<Bytes, ClusterError>;
}
