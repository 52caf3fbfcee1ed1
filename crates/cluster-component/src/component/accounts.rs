//! What the main component does for users: it keeps their records, their usage and the trash, and shows each tenant a
//! pinset of their own.

use super::ProgressSink;
use crate::PageStream;
use crate::errors::{ClusterError, ConnectorError};
use async_trait::async_trait;
use cluster_types::account::{Fact, RecordEdits, Records, Size};
use cluster_types::event::{FeedRequest, UserEvent};
use cluster_types::pin_change::PinChange;
use cluster_types::search::PinQuery;
use cluster_types::trash::{Removed, Restored, TrashQuery};
use cluster_types::user::Usage;
use cluster_types::{
    Cid, Explanation, GlobalPinInfo, Multiaddr, Owner, Pin, PinInfo, Purpose, Requests, TrackerStatus,
};
use std::sync::Arc;

/// Users, usage and trash. Errors are as [`ClusterError`] says.
#[async_trait]
pub trait Accounts: Send + Sync + 'static {
    /// The records whose keys begin with `prefix`.
    async fn records(&self, prefix: String) -> Result<Records, ClusterError>;

    /// Changes records durably, and waits a moment until the members that answer have the change too.
    async fn edit_records(&self, edits: RecordEdits) -> Result<(), ClusterError>;

    /// Whether this peer has something.
    async fn has(&self, fact: Fact) -> Result<bool, ClusterError>;

    /// Whether a trusted peer has it: one that this peer knows, or one at these addresses.
    async fn others_have(&self, fact: Fact, addresses: Vec<Multiaddr>) -> Result<bool, ClusterError>;

    /// Waits a moment while others have something and this peer does not.
    async fn wait_for(&self, fact: Fact) -> Result<(), ClusterError>;

    /// What this peer knows of the sizes of CIDs that count for users.
    async fn sizes(&self, cids: Vec<Cid>) -> Result<Vec<Size>, ClusterError>;

    /// Has the daemon pin, and stops at the quotas of the pin's tenants. The tracker calls it.
    async fn fetch(&self, pin: &Pin, progress: ProgressSink) -> Result<(), ConnectorError>;

    /// The usage of all users.
    async fn usage(&self) -> Result<Vec<Usage>, ClusterError>;

    /// The entries of the trash that can be restored.
    fn trash(self: Arc<Self>, query: TrashQuery) -> PageStream<Removed, ClusterError>;

    /// Restores an entry of the trash. A dry run only looks for the content.
    async fn restore(&self, removed: Removed, is_dry_run: bool) -> Result<Restored, ClusterError>;

    /// The pinset as this owner sees it.
    fn tenant(self: Arc<Self>, owner: Owner) -> Arc<dyn Tenant>;
}

/// A pinset that consists of the requests of one owner. A CID that only others have is not pinned. The methods are
/// those of [`Cluster`](super::Cluster) and [`Accounts`], within the owner's quota.
#[async_trait]
#[allow(missing_docs)] // See there.
pub trait Tenant: Send + Sync + 'static {
    async fn pin(&self, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError>;
    async fn pin_set(&self, cid: Cid, change: PinChange) -> Result<Pin, ClusterError>;
    async fn unpin(&self, cid: Cid) -> Result<Pin, ClusterError>;
    async fn pin_get(&self, cid: Cid) -> Result<Pin, ClusterError>;
    async fn requests(&self, cid: Cid) -> Result<Requests, ClusterError>;
    fn search(&self, query: PinQuery) -> PageStream<Pin, ClusterError>;
    async fn count(&self, query: PinQuery) -> Result<u64, ClusterError>;
    async fn status(&self, cid: Cid) -> Result<GlobalPinInfo, ClusterError>;
    async fn status_local(&self, cid: Cid) -> Result<PinInfo, ClusterError>;
    fn status_all(&self, filter: TrackerStatus) -> PageStream<GlobalPinInfo, ClusterError>;
    fn status_all_local(&self, filter: TrackerStatus) -> PageStream<PinInfo, ClusterError>;
    async fn explain(&self, cid: Cid) -> Result<Explanation, ClusterError>;
    async fn recover(&self, cid: Cid) -> Result<GlobalPinInfo, ClusterError>;
    fn changes(&self, request: FeedRequest) -> PageStream<UserEvent, ClusterError>;
    async fn usage(&self) -> Result<Vec<Usage>, ClusterError>;
    fn trash(&self, query: TrashQuery) -> PageStream<Removed, ClusterError>;
    async fn restore(&self, removed: Removed, is_dry_run: bool) -> Result<Restored, ClusterError>;

    /// Begins an upload, unless the quota is used up.
    async fn upload(&self) -> Result<Arc<dyn Upload>, ClusterError>;
}

/// An upload of a tenant. Its bytes count as used from when they arrive.
#[async_trait]
pub trait Upload: Send + Sync + 'static {
    /// Call this before a block is stored.
    ///
    /// # Errors
    /// When the block exceeds the quota.
    fn count(&self, bytes: u64) -> Result<(), ClusterError>;

    /// Sets the request for a root, whose share of the counted bytes is `size`.
    async fn pin(&self, pin: Pin, size: Size) -> Result<Pin, ClusterError>;
}
