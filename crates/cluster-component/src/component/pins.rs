//! What users do with pins. The same calls serve the whole pinset and the part of it that a tenant sees.

use crate::PageStream;
use crate::errors::ClusterError;
use async_trait::async_trait;
use cluster_types::account::Size;
use cluster_types::event::{FeedRequest, UserEvent};
use cluster_types::pin_change::{PinChange, Traits};
use cluster_types::search::PinQuery;
use cluster_types::trash::{Removed, Restored, TrashQuery};
use cluster_types::user::Usage;
use cluster_types::{
    Cid, Explanation, GlobalPinInfo, Owner, Pin, PinInfo, PinOptions, Purpose, Requests, StateEntry, TrackerStatus,
};
use std::sync::Arc;

/// The pins in a scope: all of them, or the requests of [one tenant](super::Accounts::tenant). For a tenant, a CID that
/// only others have requested is not pinned, and every change is checked against the quota.
///
/// Errors are as [`ClusterError`] says; after one, nothing was changed.
#[async_trait]
pub trait Pins: Send + Sync + 'static {
    /// Adds or replaces a pin. Returns it with its defaults and its allocations.
    async fn pin(&self, pin: Pin) -> Result<Pin, ClusterError>;

    /// Sets a request and removes those that it replaces, as one change. Returns it. The blocks of the old CID are kept
    /// until the new pin is complete.
    async fn replace(&self, replacement: Replacement) -> Result<Pin, ClusterError>;

    /// Resolves a path, and pins the CID that it resolves to.
    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin, ClusterError>;

    /// Call this after pinning the CID of a path. The unpin of the path then means that pin, also if the path was a followed
    /// name.
    async fn note_pinned_path(&self, path: &str, cid: Cid) -> Result<(), ClusterError>;

    /// Changes some options of a pin, and returns it.
    async fn pin_set(&self, cid: Cid, change: PinChange) -> Result<Pin, ClusterError>;

    /// Sets the request of one owner, and returns it with the allocations of its CID. A tenant always sets their own.
    async fn request(&self, owner: Owner, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError>;

    /// Sets the requests of an exported pin, for a [verbatim](Purpose::is_verbatim) purpose. The main component does that in
    /// one change; the default, which is enough for the one request of a tenant, sets them one by one.
    async fn import(&self, requests: Requests, purpose: Purpose) -> Result<(), ClusterError> {
        for (owner, request) in requests.by_owner {
            self.request(owner, request, purpose).await?;
        }
        Ok(())
    }

    /// Removes a pin, and returns it. A part of sharded content can be removed only if nothing uses it.
    async fn unpin(&self, cid: &Cid) -> Result<Pin, ClusterError>;

    /// Resolves a path, and removes the pin of the CID that it resolves to.
    async fn unpin_path(&self, path: &str) -> Result<Pin, ClusterError>;

    /// As [`unpin`](Self::unpin), and fails if the pin is recursive.
    async fn unpin_direct(&self, cid: Cid) -> Result<Pin, ClusterError>;

    /// As [`unpin`](Self::unpin), and fails unless the pin still has the expected name, metadata or times.
    async fn unpin_found(&self, cid: Cid, expected: Traits) -> Result<Pin, ClusterError>;

    /// Removes the requests of the owners that are chosen.
    async fn withdraw(&self, cid: Cid, choose: ChooseOwners) -> Result<(), ClusterError>;

    /// A pin as it is stored.
    async fn pin_get(&self, cid: &Cid) -> Result<Pin, ClusterError>;

    /// The requests for a CID; none if it is not pinned.
    async fn requests(&self, cid: Cid) -> Result<Requests, ClusterError>;

    /// The pins of the shards of a root. Content that is not sharded has none.
    async fn shards(&self, root: Cid) -> Result<Vec<Pin>, ClusterError>;

    /// The CIDs that both this user and another owner have requested, or recently had. A search of all pins finds them
    /// only by their combined pin.
    async fn overlaps(self: Arc<Self>, user: Owner) -> Result<Vec<Cid>, ClusterError>;

    /// The CIDs that a peer has not pinned as it should. `None`, the default, if they are many or not known for sure: the
    /// caller must then read the status of each pin.
    async fn unfinished(self: Arc<Self>) -> Result<Option<Vec<Cid>>, ClusterError> {
        Ok(None)
    }

    /// All pins in the listing order.
    fn pins(self: Arc<Self>) -> PageStream<Pin, ClusterError>;

    /// All pins with their requests, in the listing order.
    fn export(self: Arc<Self>) -> PageStream<StateEntry, ClusterError>;

    /// The pins that match a query, in its order.
    fn search(self: Arc<Self>, query: PinQuery) -> PageStream<Pin, ClusterError>;

    /// The number of pins that match a query.
    async fn count(&self, query: PinQuery) -> Result<u64, ClusterError>;

    /// The change feed. It begins with a heartbeat, and ends only with an error, such as [`ClusterError::Gone`].
    fn changes(&self, request: FeedRequest) -> PageStream<UserEvent, ClusterError>;

    /// The status of one pin at all peers.
    async fn status(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError>;

    /// The status of one pin at this peer.
    async fn status_local(&self, cid: &Cid) -> Result<PinInfo, ClusterError>;

    /// The status of all pins at all peers.
    fn status_all(self: Arc<Self>, filter: TrackerStatus) -> PageStream<GlobalPinInfo, ClusterError>;

    /// The status of all pins at this peer.
    fn status_all_local(&self, filter: TrackerStatus) -> PageStream<PinInfo, ClusterError>;

    /// The status of one pin at all peers, the reasons, and what to do.
    async fn explain(&self, cid: Cid) -> Result<Explanation, ClusterError>;

    /// Retries one failed pin, at all peers.
    async fn recover(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError>;

    /// What each user has pinned.
    async fn usage(&self) -> Result<Vec<Usage>, ClusterError>;

    /// The entries of the trash that can be restored.
    fn trash(&self, query: TrashQuery) -> PageStream<Removed, ClusterError>;

    /// The failure of a restore for one such entry that another member lists, and this peer does not. By default none is asked.
    async fn check_trash(&self, _query: TrashQuery) -> Result<Option<Restored>, ClusterError> {
        Ok(None)
    }

    /// Fails if [`unpin`](Self::unpin) would, and changes nothing.
    async fn check_unpin(&self, cid: Cid) -> Result<(), ClusterError>;

    /// Fails if [`pin_set`](Self::pin_set) would, and changes nothing.
    async fn check_pin_set(&self, cid: Cid, change: PinChange) -> Result<(), ClusterError>;

    /// Restores an entry of the trash. A dry run only looks for the content.
    async fn restore(&self, removed: Removed, is_dry_run: bool) -> Result<Restored, ClusterError> {
        self.restore_among(TrashQuery::default(), removed, is_dry_run).await
    }

    /// The same for one of the `chosen` entries. If they have the same content in several forms, only one is restored.
    async fn restore_among(
        &self,
        chosen: TrashQuery,
        removed: Removed,
        is_dry_run: bool,
    ) -> Result<Restored, ClusterError>;

    /// Begins an upload, unless the quota is used up. `None`: uploads in this scope are not counted.
    fn upload(&self) -> Result<Option<Arc<dyn Upload>>, ClusterError>;
}

/// Chooses owners from the requests for a CID. The peer calls it while it decides, and again if the requests have changed
/// before it could write. A caller that read them itself would overwrite such a change.
pub type ChooseOwners = Arc<dyn Fn(&Requests) -> Result<Vec<Owner>, ClusterError> + Send + Sync>;

/// As [`ChooseOwners`], from the requests for the old and for the new CID of a [`Replacement`].
pub type ChooseSuccessor = Arc<dyn Fn(&Requests, &Requests) -> Result<Successor, ClusterError> + Send + Sync>;

/// A request that takes the place of others.
#[allow(missing_debug_implementations)] // A function has nothing to show.
pub struct Replacement {
    /// The CID whose requests end.
    pub old: Cid,
    /// The CID that is requested. It can be the old one.
    pub new: Cid,
    /// Decides the rest.
    pub choose: ChooseSuccessor,
}

/// What a [`Replacement`] sets and removes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Successor {
    /// A tenant always sets their own request.
    pub owner: Owner,
    /// The request, for the new CID. With `pin_update`, which must be the old CID, most options are copied from there.
    pub pin: Pin,
    /// The owners whose requests for the old CID end.
    pub ends: Vec<Owner>,
}

/// An upload of a tenant. Its bytes count as used from when they arrive.
#[async_trait]
pub trait Upload: Send + Sync + 'static {
    /// Call this before a block is stored.
    ///
    /// # Errors
    /// When the block exceeds the quota.
    fn count(&self, bytes: u64) -> Result<(), ClusterError>;

    /// Counts the sizes of the roots in place of the blocks. Call this after the last block.
    ///
    /// # Errors
    /// When they exceed the quota.
    fn count_roots(&self, _bytes: u64) -> Result<(), ClusterError> {
        Ok(())
    }

    /// Sets the request for a root, whose share of the counted bytes is `size`.
    async fn pin(&self, pin: Pin, size: Size) -> Result<Pin, ClusterError>;
}

/// For the decision about a pin that a client has found by a search.
///
/// # Errors
/// When it no longer has these traits.
pub fn check_traits(pin: &Pin, expected: &Traits) -> Result<(), ClusterError> {
    match expected.hold_for(pin) {
        true => Ok(()),
        false => Err(ClusterError::Invalid("the pin has changed since it was found: search again".into())),
    }
}
