//! The main component: it carries out what users ask for.

use super::Accounts;
use super::{BlockLease, Component};
use crate::PageStream;
use crate::errors::ClusterError;
use async_trait::async_trait;
use cluster_types::event::{FeedRequest, UserEvent};
use cluster_types::health::BelowMinimum;
use cluster_types::integrity::CopyCheck;
use cluster_types::pin_change::PinChange;
use cluster_types::rebalance::{Rebalance, RebalanceOrder};
use cluster_types::search::{IndexProgress, PinQuery};
use cluster_types::{
    Alert, BandwidthByProtocol, Cid, ClusterHealth, ConnectGraph, DrainOrder, DrainProgress, GlobalPinInfo,
    GlobalRepoGc, IpfsId, Multiaddr, Owner, PeerId, PeerInfo, Pin, PinInfo, PinOptions, Purpose, RepoGc, Requests,
    StateEntry, Timestamp, TrackerStatus,
};
use futures::StreamExt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The main component: carries out what users ask for, by means of the other components.
#[async_trait]
pub trait Cluster: Component {
    /// Information about this peer: its ID, addresses, members, daemon.
    async fn id(&self) -> PeerInfo;

    /// The version that is reported to clients.
    fn version(&self) -> String;

    /// Whether this peer can do its work: the pinset can be changed, and the IPFS daemon has answered since the start.
    ///
    /// # Errors
    /// The text says what the peer is waiting for.
    fn check_ready(&self) -> Result<(), ClusterError>;

    /// The same information about every member. A member that cannot be asked is listed with an error.
    fn peers(self: Arc<Self>) -> PageStream<PeerInfo, ClusterError>;

    /// Pins a CID with these options.
    ///
    /// # Errors
    /// As [`ClusterError`] says; nothing was changed.
    async fn pin(&self, cid: Cid, options: PinOptions) -> Result<Pin, ClusterError>;

    /// Pins with all fields of the pin given, as adders do for shards.
    ///
    /// # Errors
    /// As [`pin`](Self::pin).
    async fn pin_object(&self, pin: Pin) -> Result<Pin, ClusterError>;

    /// Resolves a path, and pins the CID that it resolves to.
    ///
    /// # Errors
    /// As [`pin`](Self::pin), and when the path does not exist.
    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin, ClusterError>;

    /// Changes some options of a pin, and returns it.
    ///
    /// # Errors
    /// As [`pin`](Self::pin), and when there is no such pin.
    async fn pin_set(&self, _cid: Cid, _change: PinChange) -> Result<Pin, ClusterError> {
        Err(ClusterError::Invalid("this peer cannot change single options".into()))
    }

    /// Users, usage and trash.
    ///
    /// # Errors
    /// When this implementation has none.
    fn accounts(self: Arc<Self>) -> Result<Arc<dyn Accounts>, ClusterError> {
        Err(ClusterError::Invalid("this peer has no users and no trash".into()))
    }

    /// Removes a pin, and returns it.
    ///
    /// # Errors
    /// When there is no such pin, or it is part of a sharded pin and cannot be removed alone.
    async fn unpin(&self, cid: &Cid) -> Result<Pin, ClusterError>;

    /// Resolves a path, and removes the pin of the CID that it resolves to.
    ///
    /// # Errors
    /// As [`unpin`](Self::unpin), and when the path does not exist.
    async fn unpin_path(&self, path: &str) -> Result<Pin, ClusterError>;

    /// A pin as it is stored.
    ///
    /// # Errors
    /// When there is none.
    async fn pin_get(&self, cid: &Cid) -> Result<Pin, ClusterError>;

    /// All pins in the listing order.
    fn pins(self: Arc<Self>) -> PageStream<Pin, ClusterError>;

    /// Sets the request of one owner, and returns it with the allocations of its CID. By default, it replaces the pin.
    ///
    /// # Errors
    /// As [`pin`](Self::pin).
    async fn request(&self, _owner: Owner, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError> {
        match purpose {
            Purpose::Successor(old) => self.pin_successor(old, pin).await,
            _ => self.pin_object(pin).await,
        }
    }

    /// Removes the requests of these owners. By default, it removes the pin.
    ///
    /// # Errors
    /// As [`unpin`](Self::unpin).
    async fn withdraw(&self, cid: Cid, _owners: Vec<Owner>) -> Result<(), ClusterError> {
        self.unpin(&cid).await.map(drop)
    }

    /// The requests for a CID; none if it is not pinned.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    async fn requests(&self, cid: Cid) -> Result<Requests, ClusterError> {
        match self.pin_get(&cid).await {
            Err(ClusterError::NotPinned) => Ok(Requests::default()),
            pin => pin.map(Requests::shared),
        }
    }

    /// The CIDs that both this user and another owner have requested, or recently had. A search finds them only by
    /// their combined pin.
    fn overlaps(&self, _user: &Owner) -> Vec<Cid> {
        Vec::new()
    }

    /// All pins with their requests, in the listing order.
    fn export(self: Arc<Self>) -> PageStream<StateEntry, ClusterError> {
        self.pins().map(|page| Ok(page?.into_iter().map(StateEntry::Pin).collect())).boxed()
    }

    /// The pins that match a query, in its order.
    fn search(self: Arc<Self>, _query: PinQuery) -> PageStream<Pin, ClusterError> {
        futures::stream::iter([Err(ClusterError::Invalid("this peer cannot search".into()))]).boxed()
    }

    /// The number of pins that match a query.
    ///
    /// # Errors
    /// When the pinset cannot be read, or this implementation cannot search.
    async fn count(&self, _query: PinQuery) -> Result<u64, ClusterError> {
        Err(ClusterError::Invalid("this peer cannot search".into()))
    }

    /// The state of the search indexes.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    fn indexes(&self) -> Result<IndexProgress, ClusterError> {
        Ok(IndexProgress::Off)
    }

    /// The change feed. It begins with a heartbeat, and ends only with an error, such as [`ClusterError::Gone`].
    fn changes(self: Arc<Self>, _request: FeedRequest) -> PageStream<UserEvent, ClusterError> {
        futures::stream::iter([Err(ClusterError::Invalid("this peer has no change feed".into()))]).boxed()
    }

    /// Chooses the peers that are to store the blocks of an add with these options.
    ///
    /// # Errors
    /// When there are too few.
    async fn block_allocate(&self, pin: Pin) -> Result<Vec<PeerId>, ClusterError>;

    /// The status of one pin at all peers.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    async fn status(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError>;

    /// The status of one pin at all peers, the reasons, and what to do.
    ///
    /// # Errors
    /// As [`status`](Self::status).
    async fn explain(&self, cid: Cid) -> Result<cluster_types::Explanation, ClusterError> {
        let status = self.status(&cid).await?;
        let pin = match self.pin_get(&cid).await {
            Err(ClusterError::NotPinned) => None,
            pin => Some(pin?),
        };
        Ok(cluster_types::explain::explain(cid, pin.as_ref(), &status))
    }

    /// The status of all pins at all peers.
    fn status_all(self: Arc<Self>, filter: TrackerStatus) -> PageStream<GlobalPinInfo, ClusterError>;

    /// Retries one failed pin, at all peers.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    async fn recover(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError>;

    /// Retries one failed pin, at this peer.
    ///
    /// # Errors
    /// When there is no such pin.
    async fn recover_local(&self, cid: &Cid) -> Result<PinInfo, ClusterError>;

    /// Retries all failed pins, at all peers. The stream has those that were queued.
    fn recover_all(self: Arc<Self>) -> PageStream<GlobalPinInfo, ClusterError>;

    /// Checks the copies of one pin, or of all pins, at all peers that should have them.
    fn verify(self: Arc<Self>, _cid: Option<Cid>) -> PageStream<CopyCheck, ClusterError> {
        futures::stream::iter([Err(ClusterError::Invalid("this peer cannot verify copies".into()))]).boxed()
    }

    /// The roots whose stored blocks a garbage collection must keep, even if the daemon has not pinned them: pins that
    /// lack a copy at any peer, and the versions that they replace. It fails while the pinset is incomplete.
    fn spared(self: Arc<Self>) -> PageStream<Cid, ClusterError> {
        futures::stream::empty().boxed()
    }

    /// Whether the pinset is complete again at a peer that lost its datastore at this time.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    async fn has_pinset_from(&self, _time: Timestamp) -> Result<bool, ClusterError> {
        Ok(false)
    }

    /// Logs a pin whose caller is about to unpin `old`. The blocks of `old` are spared until the new pin is complete.
    ///
    /// # Errors
    /// As [`pin_object`](Self::pin_object).
    async fn pin_successor(&self, _old: Cid, pin: Pin) -> Result<Pin, ClusterError> {
        self.pin_object(pin).await
    }

    /// Pins sharded content again, from the meta pin of an export. `exported` has the sizes and the preferred peers of
    /// shards. Returns the CIDs of all parts.
    ///
    /// # Errors
    /// As [`pin_object`](Self::pin_object), and when no peer has the list of the shards.
    async fn pin_sharded(&self, _root: Pin, _exported: &BTreeMap<Cid, Pin>) -> Result<Vec<Cid>, ClusterError> {
        Err(ClusterError::Invalid("this peer cannot pin sharded content again".into()))
    }

    /// The pins of the shards of a root. Content that is not sharded has none.
    ///
    /// # Errors
    /// When the root is not pinned, or no peer has the list of its shards.
    async fn shards(&self, _root: Cid) -> Result<Vec<Pin>, ClusterError> {
        Err(ClusterError::Invalid("this peer cannot list shards".into()))
    }

    /// Collects garbage at all peers.
    ///
    /// # Errors
    /// When the members are not known.
    async fn repo_gc(&self) -> Result<GlobalRepoGc, ClusterError>;

    /// Collects garbage at this peer.
    ///
    /// # Errors
    /// When the daemon refuses.
    async fn repo_gc_local(&self) -> Result<RepoGc, ClusterError>;

    /// Adds a peer to the cluster, and returns information about it.
    ///
    /// # Errors
    /// When the peer was not added, or does not answer.
    async fn peer_add(&self, peer: PeerId) -> Result<PeerInfo, ClusterError>;

    /// Removes a peer from the cluster. If the peer answers, it is drained first and then leaves: this
    /// returns at once, and [`peer_drain`](Self::peer_drain) returns the progress. Otherwise its pins are moved to
    /// others at once.
    ///
    /// # Errors
    /// When its pins cannot be moved; then nothing was changed.
    async fn peer_remove(&self, peer: PeerId) -> Result<(), ClusterError>;

    /// Changes whether this peer is draining, and returns its progress. `None` changes nothing.
    ///
    /// # Errors
    /// When the change could not be stored, or this implementation does not drain.
    async fn drain(&self, _order: Option<DrainOrder>) -> Result<DrainProgress, ClusterError> {
        Err(ClusterError::Invalid("this peer cannot be drained".into()))
    }

    /// The state of the whole cluster.
    ///
    /// # Errors
    /// When the pinset or the members are not known, or this implementation does not report it.
    async fn health(self: Arc<Self>) -> Result<ClusterHealth, ClusterError> {
        Err(ClusterError::Invalid("this peer does not support cluster health reports".into()))
    }

    /// Moves copies to peers with more free space, or only reports the plan.
    ///
    /// # Errors
    /// When the pinset or the members are not known, or this implementation does not move copies.
    async fn rebalance(self: Arc<Self>, _order: RebalanceOrder) -> Result<Rebalance, ClusterError> {
        Err(ClusterError::Invalid("this peer does not support rebalancing".into()))
    }

    /// How many pins are allocated to fewer present peers than their minimum. Cheaper than [`health`](Self::health).
    ///
    /// # Errors
    /// As there.
    async fn copies(&self) -> Result<BelowMinimum, ClusterError> {
        Ok(BelowMinimum::default())
    }

    /// Called when somebody begins to store blocks at this peer. Until the lease is dropped, the peer does not count as
    /// drained.
    fn receiving(&self) -> BlockLease {
        Box::new(())
    }

    /// As [`drain`](Self::drain), for any member.
    ///
    /// # Errors
    /// As there, and when that peer cannot be reached, or refuses.
    async fn peer_drain(&self, _peer: PeerId, _order: Option<DrainOrder>) -> Result<DrainProgress, ClusterError> {
        Err(ClusterError::Invalid("peers cannot be drained".into()))
    }

    /// Joins the cluster of the member at this address.
    ///
    /// # Errors
    /// When that member cannot be reached, or refuses.
    async fn join(&self, address: &Multiaddr) -> Result<(), ClusterError>;

    /// Which members and daemons are connected to each other.
    ///
    /// # Errors
    /// When the members are not known.
    async fn connect_graph(&self) -> Result<ConnectGraph, ClusterError>;

    /// The traffic of this peer, by protocol.
    fn bandwidth(&self) -> BandwidthByProtocol;

    /// Alerts about peers whose metrics have expired, newest first.
    fn alerts(&self) -> Vec<Alert>;

    /// The ID and addresses of a peer's daemon, from the peer's latest `ping`.
    fn ipfs_id_of(&self, peer: &PeerId) -> IpfsId;

    /// Measures and publishes this peer's metrics now.
    ///
    /// # Errors
    /// When the metrics could not be published.
    async fn send_metrics(&self) -> Result<(), ClusterError>;
}
