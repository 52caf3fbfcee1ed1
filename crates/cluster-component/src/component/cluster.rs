//! What the main component does for the cluster as a whole. No tenant can call it. Errors are as [`ClusterError`] says.

use super::{BlockLease, Blocks};
use crate::PageStream;
use crate::errors::ClusterError;
use async_trait::async_trait;
use cluster_types::health::BelowMinimum;
use cluster_types::integrity::CopyCheck;
use cluster_types::problem::{Diagnosis, Problem};
use cluster_types::rebalance::{Rebalance, RebalanceOrder};
use cluster_types::search::IndexProgress;
use cluster_types::{
    Alert, BandwidthByProtocol, Cid, ClusterHealth, ConnectGraph, DrainOrder, DrainProgress, GlobalPinInfo,
    GlobalRepoGc, Multiaddr, Owner, PeerId, PeerInfo, Pin, PinInfo, Purpose, RepoGc, Timestamp,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Who the members are, and how they join and leave.
#[async_trait]
pub trait Members: Send + Sync + 'static {
    /// Information about this peer: its ID, addresses, members, daemon.
    async fn id(&self) -> PeerInfo;

    /// The version that is reported to clients.
    fn version(&self) -> String;

    /// The same information about every member. A member that cannot be asked is listed with an error.
    fn peers(self: Arc<Self>) -> PageStream<PeerInfo, ClusterError>;

    /// Joins the cluster of the member at this address.
    async fn join(&self, address: &Multiaddr) -> Result<(), ClusterError>;

    /// Adds a peer to the cluster, and returns information about it.
    async fn peer_add(&self, peer: PeerId) -> Result<PeerInfo, ClusterError>;

    /// Removes a peer from the cluster. If the peer answers, it is drained first and then leaves: this returns at once,
    /// and [`peer_drain`](Self::peer_drain) returns the progress. Otherwise its pins are moved to others at once. If
    /// they cannot be moved, nothing is changed.
    async fn peer_remove(&self, peer: PeerId) -> Result<(), ClusterError>;

    /// Changes whether this peer is draining, and returns its progress. `None` changes nothing.
    async fn drain(&self, order: Option<DrainOrder>) -> Result<DrainProgress, ClusterError>;

    /// As [`drain`](Self::drain), for any member.
    async fn peer_drain(&self, peer: PeerId, order: Option<DrainOrder>) -> Result<DrainProgress, ClusterError>;

    /// Called when somebody begins to store blocks at this peer. Until the lease is dropped, the peer does not count as
    /// drained.
    fn receiving(&self) -> BlockLease;

    /// The peers that this one is removing, and that cannot drain themselves. By default there are none.
    fn replacing(&self) -> Vec<PeerId> {
        Vec::new()
    }

    /// Measures and publishes this peer's metrics now.
    async fn send_metrics(&self);
}

/// Keeps the parts of sharded content pinned until their root is: request them for its owner. When it is dropped, or
/// the peer has stopped, the requests that are left end by themselves.
#[allow(missing_debug_implementations)] // A lease has nothing to show.
pub struct PartsHold {
    /// The owner of the requests.
    pub owner: Owner,
    /// Says that the work goes on.
    pub lease: BlockLease,
}

/// Sharded content to pin.
#[derive(Debug, Clone)]
pub struct ShardedOrder {
    /// Its meta pin.
    pub root: Pin,
    /// What is known of its parts: their sizes, and the peers that have them or are preferred.
    pub parts: Arc<BTreeMap<Cid, Pin>>,
    /// The owner of the [hold](PartsHold) whose place the root takes.
    pub hold: Option<Owner>,
    /// Who has uploaded it. An upload extends the pin that the root has, and can cut it into other shards.
    pub uploader: Option<Owner>,
    /// What becomes of the options of a root that is pinned.
    pub purpose: Purpose,
}

/// The copies of content: where they go, and their checks and repairs.
#[async_trait]
pub trait Copies: Send + Sync + 'static {
    /// Chooses the peers that are to store the blocks of an add with these options.
    async fn block_allocate(&self, pin: Pin) -> Result<Vec<PeerId>, ClusterError>;

    /// The pins of which no peer that answers has a copy. This reads the whole pinset. By default it fails.
    fn pins_without_copy(self: Arc<Self>) -> PageStream<Pin, ClusterError> {
        Box::pin(futures::stream::iter([Err(ClusterError::Invalid("this peer cannot list lost pins".into()))]))
    }

    /// Removes the peers from a status whose copies are [volunteered](cluster_types::copies::CopyState::Volunteered). By default there are none.
    fn remove_volunteers(&self, _status: &mut GlobalPinInfo) {}

    /// As [`block_allocate`](Self::block_allocate), for content of a known size. Peers that have room for it come first. By default the size is ignored.
    async fn allocate_bytes(&self, pin: Pin, _bytes: u64) -> Result<Vec<PeerId>, ClusterError> {
        self.block_allocate(pin).await
    }

    /// The peers that get the blocks of an add next to the allocated ones, and on which it does not rely. By default there are none.
    async fn volunteers(&self, _pin: Pin) -> Result<Vec<PeerId>, ClusterError> {
        Ok(Vec::new())
    }

    /// Whether enough peers have room for a new pin with content of this size. By default they have.
    async fn has_room(&self, _pin: Pin, _bytes: u64) -> Result<bool, ClusterError> {
        Ok(true)
    }

    /// The size of the content of each pin, if the cluster has recorded it. With `asks_holders`, these say it for the pins
    /// that have no record yet. By default none is known.
    async fn sizes(&self, pins: Vec<Pin>, _asks_holders: bool) -> Result<Vec<Option<u64>>, ClusterError> {
        Ok(vec![None; pins.len()])
    }

    /// Records that a peer has all content of a pin. By default it does nothing.
    async fn record_complete(&self, _pin: Pin) -> Result<(), ClusterError> {
        Ok(())
    }

    /// Records that the content of a pin, which is about to be restored, had never arrived. By default it does nothing.
    async fn record_awaited(&self, _pin: Pin) -> Result<(), ClusterError> {
        Ok(())
    }

    /// Whether it is certain that no peer has ever had all content of a pin. By default it is not.
    async fn has_never_arrived(&self, _pin: Pin) -> Result<bool, ClusterError> {
        Ok(false)
    }

    /// Whether it is recorded that a peer has had all content of a pin. By default nothing is recorded.
    async fn was_complete(&self, _pin: Pin) -> Result<bool, ClusterError> {
        Ok(false)
    }

    /// Has the holders of a pin and of its shards check their copies in the background, because a download has failed. By default it does nothing.
    async fn doubt_copies(&self, _root: Cid) -> Result<(), ClusterError> {
        Ok(())
    }

    /// Begins an upload or a restore of sharded content.
    fn hold_parts(&self) -> PartsHold;

    /// Pins the root of sharded content, and then gives its parts their requests. Returns the pins of the parts.
    async fn pin_sharded(&self, order: ShardedOrder) -> Result<Vec<Pin>, ClusterError>;

    /// Retries one failed pin, at this peer.
    async fn recover_local(&self, cid: &Cid) -> Result<PinInfo, ClusterError>;

    /// Retries all failed pins, at all peers. The stream has those that were queued.
    fn recover_all(self: Arc<Self>) -> PageStream<GlobalPinInfo, ClusterError>;

    /// Checks the copies of one pin, or of all pins, at all peers that should have them.
    fn verify(self: Arc<Self>, cid: Option<Cid>) -> PageStream<CopyCheck, ClusterError>;

    /// Moves copies to peers with more free space, or only reports the plan.
    async fn rebalance(self: Arc<Self>, order: RebalanceOrder) -> Result<Rebalance, ClusterError>;

    /// The same, without the rebalances of other members.
    async fn own_rebalance(self: Arc<Self>, order: RebalanceOrder) -> Result<Rebalance, ClusterError> {
        self.rebalance(order).await
    }

    /// Collects garbage at all peers.
    async fn repo_gc(&self) -> Result<GlobalRepoGc, ClusterError>;

    /// Collects garbage at this peer.
    async fn repo_gc_local(&self) -> Result<RepoGc, ClusterError>;

    /// Unpins a root that only the daemon has pinned, once all members agree that this peer need not hold it. By default
    /// there is none.
    async fn unpin_local(&self, _cid: Cid) -> Result<Pin, ClusterError> {
        Err(ClusterError::NotPinned)
    }

    /// Learns that the daemon protects an upload, whose pin may never arrive here. `is_remote`: another peer has made
    /// that pin. By default it does nothing.
    ///
    /// # Errors
    /// When the store fails.
    fn note_upload(&self, _cid: &Cid, _is_remote: bool) -> Result<(), ClusterError> {
        Ok(())
    }

    /// Passes on the blocks that another peer sends to the daemon. By default it does nothing else.
    fn watch_sent(self: Arc<Self>, blocks: Blocks) -> Blocks {
        blocks
    }

    /// Whether this peer has had its pinset since before this time. By default that is not known.
    async fn has_kept_pinset(&self, _before: Timestamp) -> Result<bool, ClusterError> {
        Ok(false)
    }
}

/// The state of this peer and of its cluster. These calls change nothing.
#[async_trait]
pub trait Reports: Send + Sync + 'static {
    /// Succeeds if this peer can do its work: the pinset can be changed, and the IPFS daemon answers.
    ///
    /// # Errors
    /// The text says what the peer is waiting for.
    fn check_ready(&self) -> Result<(), ClusterError>;

    /// As [`check_ready`](Self::check_ready), and no other member is known to have pins that this peer has yet to receive.
    ///
    /// # Errors
    /// The text says what the peer is waiting for.
    fn check_pinset(&self) -> Result<(), ClusterError> {
        self.check_ready()
    }

    /// As [`check_ready`](Self::check_ready), changes can be stored, and clients would not take a lack of the pinset for an empty one.
    ///
    /// # Errors
    /// The text says what the peer is waiting for.
    async fn check_serving(&self) -> Result<(), ClusterError> {
        self.check_ready()
    }

    /// Returns when this peer has the changes that it has missed, as far as it can know. By default it does not wait.
    ///
    /// # Errors
    /// When they do not come in time.
    async fn catch_up(&self) -> Result<(), ClusterError> {
        self.check_pinset()
    }

    /// Returns when this peer has all changes that any member has acknowledged, and uses their settings. By default as
    /// [`catch_up`](Self::catch_up).
    ///
    /// # Errors
    /// When a member that can have some does not answer.
    async fn catch_up_with_all(&self) -> Result<(), ClusterError> {
        self.catch_up().await
    }

    /// By how many seconds the clock of this peer is ahead of those of most members that are present. By default 0.
    ///
    /// # Errors
    /// When the members are not known.
    async fn clock_ahead_secs(&self) -> Result<u64, ClusterError> {
        Ok(0)
    }

    /// Gets the changes that a member has now, and returns whether this peer has them. The default is for a consensus in which
    /// no member has changes of its own.
    ///
    /// # Errors
    /// When they do not come in time.
    async fn take_changes(&self, _member: PeerId) -> Result<bool, ClusterError> {
        Ok(true)
    }

    /// While this peer waits for its first pinset: itself, and the members that can have it. Otherwise none.
    fn awaited_members(&self) -> Vec<PeerId> {
        Vec::new()
    }

    /// The other members that this peer has met, present or not, with their names.
    fn met_members(&self) -> Vec<(PeerId, String)> {
        Vec::new()
    }

    /// Their addresses, each with the ID at its end.
    fn met_addresses(&self) -> Vec<Multiaddr> {
        Vec::new()
    }

    /// The state of the whole cluster.
    async fn health(self: Arc<Self>) -> Result<ClusterHealth, ClusterError> {
        Ok(self.diagnosis().await?.health)
    }

    /// The same, with the kinds of its problems.
    async fn diagnosis(self: Arc<Self>) -> Result<Diagnosis, ClusterError>;

    /// The problems that only this peer can know of.
    async fn own_problems(&self) -> Result<Vec<Problem>, ClusterError>;

    /// How many pins are allocated to fewer present peers than their minimum. Cheaper than [`health`](Self::health).
    async fn copies(&self) -> Result<BelowMinimum, ClusterError>;

    /// The state of the search indexes.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    fn indexes(&self) -> Result<IndexProgress, ClusterError>;

    /// Which members and daemons are connected to each other.
    async fn connect_graph(&self) -> Result<ConnectGraph, ClusterError>;

    /// The traffic of this peer, by protocol.
    fn bandwidth(&self) -> BandwidthByProtocol;

    /// Alerts about peers whose metrics have expired, newest first.
    fn alerts(&self) -> Vec<Alert>;
}
