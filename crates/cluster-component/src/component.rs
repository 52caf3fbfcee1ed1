//! The interfaces of the components that a peer is made of.
//!
//! Methods are async only where they wait for the network, the disk or the daemon. All traits can be used as `dyn`,
//! since the configuration chooses which implementation runs.

mod state;
mod verify;

pub use self::state::{State, StateRead, VisitPin, WantedPlacement, count_placements};
pub use self::verify::{Damage, Pace, Verified};

use crate::PageStream;
use crate::errors::{
    AllocationError, ClusterError, ConnectorError, ConsensusError, NetError, StartError, TAKES_NO_MESSAGES,
    TrackerError,
};
use crate::ports::Block;
use crate::tasks::TaskScope;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::event::{Event, FeedRequest};
use cluster_types::health::BelowMinimum;
use cluster_types::integrity::{ConfirmRequest, Confirmation, CopyCheck, LastCheck, ScrubProgress};
use cluster_types::rebalance::{Rebalance, RebalanceOrder};
use cluster_types::search::{IndexProgress, PinQuery};
use cluster_types::{
    AddParams, Added, Alert, BandwidthByProtocol, Cid, ClusterHealth, ConnectGraph, DrainOrder, DrainProgress,
    GlobalPinInfo, GlobalRepoGc, Holding, IpfsId, IpfsPin, IpfsPinStatus, Metric, MetricName, Multiaddr, PeerId,
    PeerInfo, Pin, PinInfo, PinOptions, PingValue, RepoGc, RepoGcKey, RepoStat, Surplus, Timestamp, TrackerStatus,
};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;

/// A part of a peer that can be started and stopped.
///
/// Constructors take everything they need and spawn nothing; `start` spawns into `tasks`.
#[async_trait]
pub trait Component: Send + Sync + 'static {
    /// Starts its work.
    ///
    /// # Errors
    /// When it cannot start; then the peer does not start either.
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError>;

    /// Stops its work in order: what was acknowledged is kept, and callers that wait get an error.
    async fn shutdown(&self);
}

/// A change of the pinset, as the consensus publishes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PinsetChange {
    /// This pin was added or changed.
    Pinned(Arc<Pin>),
    /// The pin of this CID was removed.
    Unpinned(Cid),
    /// Some changes were missed: compare everything with the pinset.
    Resync,
}

impl PinsetChange {
    /// A stream of the changes that are published from now on. A reader that is too slow gets a
    /// [`Resync`](Self::Resync) for those that it missed.
    #[must_use]
    pub fn follow(told: &broadcast::Sender<Self>) -> BoxStream<'static, Self> {
        futures::stream::unfold(told.subscribe(), |mut changes| async move {
            match changes.recv().await {
                Ok(change) => Some((change, changes)),
                Err(broadcast::error::RecvError::Lagged(_)) => Some((Self::Resync, changes)),
                Err(broadcast::error::RecvError::Closed) => None,
            }
        })
        .boxed()
    }
}

/// Which peers decide about changes of the pinset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// Every peer does, for itself.
    EveryPeer,
    /// This one does; the others forward changes to it.
    Peer(PeerId),
    /// None at the moment: a leader is being elected.
    Electing,
}

/// Keeps the pinset the same at all peers.
#[async_trait]
pub trait Consensus: Component {
    /// Its key in the configuration, such as `crdt`.
    fn key(&self) -> &'static str;

    /// Returns once the pinset can be changed.
    ///
    /// # Errors
    /// When that will not happen.
    async fn ready(&self) -> Result<(), ConsensusError>;

    /// Adds a pin to the pinset, or replaces the one with the same CID. When this returns, the change is durable.
    ///
    /// *Cancel safety:* if it is dropped before it returns, the change may or may not have been made.
    ///
    /// # Errors
    /// When the change could not be made durable.
    async fn log_pin(&self, pin: Pin) -> Result<(), ConsensusError>;

    /// Removes a pin from the pinset. When this returns, the change is durable. Removing a pin that does not exist is
    /// not an error.
    ///
    /// # Errors
    /// As [`log_pin`](Self::log_pin).
    async fn log_unpin(&self, cid: &Cid) -> Result<(), ConsensusError>;

    /// The pinset, for reading.
    fn state(&self) -> Arc<dyn StateRead>;

    /// The changes from now on. The stream is bounded: a reader that is too slow gets a [`PinsetChange::Resync`].
    fn changes(&self) -> BoxStream<'static, PinsetChange>;

    /// The members of the cluster, this peer included.
    ///
    /// # Errors
    /// When the members are not known.
    async fn peers(&self) -> Result<BTreeSet<PeerId>, ConsensusError>;

    /// Called when new peers have connected: sends them at once what they would otherwise hear with the next
    /// announcement.
    fn greet(&self) {}

    /// Whether a peer that is not a member was removed, or has left by itself. False if it may only be switched off.
    fn has_left(&self, _peer: &PeerId) -> bool {
        false
    }

    /// Adds a member.
    ///
    /// # Errors
    /// When it was not added.
    async fn add_peer(&self, peer: PeerId) -> Result<(), ConsensusError>;

    /// Removes a member.
    ///
    /// # Errors
    /// When it was not removed.
    async fn remove_peer(&self, peer: &PeerId) -> Result<(), ConsensusError>;

    /// Removes this peer, because it stops and is configured to leave.
    ///
    /// # Errors
    /// When it is still a member.
    async fn leave(&self, me: &PeerId) -> Result<(), ConsensusError> {
        self.remove_peer(me).await
    }

    /// Makes this peer a member again if it left when it stopped, and nobody has removed it. By default it does nothing:
    /// the peer must join again.
    ///
    /// # Errors
    /// When it is not a member although it should be.
    async fn come_back(&self, _me: &PeerId) -> Result<(), ConsensusError> {
        Ok(())
    }

    /// Which peers decide about changes at the moment.
    fn leadership(&self) -> Leadership;

    /// Whether this peer trusts another: whether it takes its changes, and answers its calls. Called forevery remote
    /// call.
    fn trusts(&self, peer: &PeerId) -> bool;

    /// Trusts a peer from now on, until this peer stops. By default it does nothing: all members are trusted.
    fn trust(&self, _peer: PeerId) {}

    /// Stops trusting a peer, until this peer stops. It has no effect if all peers are trusted.
    fn distrust(&self, _peer: &PeerId) {}

    /// Returns once everything that was acknowledged before, here or elsewhere, is in the pinset of this peer, as far
    /// as it can know.
    ///
    /// # Errors
    /// When that will not happen.
    async fn wait_for_sync(&self) -> Result<(), ConsensusError>;

    /// For how long this peer has been behind the others; zero: it has everything that it has heard of.
    fn behind(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether this peer's initial sync with the others is still running. Until it ends, its pins may be out of date.
    fn is_catching_up(&self) -> bool {
        false
    }

    /// The bytes that its datastore takes on disk. It may wait for the disk.
    fn disk_bytes(&self) -> u64 {
        0
    }

    /// The size of the history, if this kind of consensus keeps one that grows.
    fn history(&self) -> Option<cluster_types::HistoryInfo> {
        None
    }

    /// Removes everything that it has stored. Call it only before `start` or after `shutdown`.
    ///
    /// # Errors
    /// When something could not be removed.
    async fn clean(&self) -> Result<(), ConsensusError>;

    /// Answers a message from another member, in the format of this kind of consensus (such as Raft's own messages).
    ///
    /// # Errors
    /// When the message cannot be read, or this kind of consensus has no messages.
    async fn message(&self, _message: Bytes) -> Result<Bytes, ConsensusError> {
        Err(ConsensusError::Unsupported(format!("the consensus here is {}, which {TAKES_NO_MESSAGES}", self.key())))
    }

    /// Returns, with the reason, if the consensus has failed permanently; the peer should stop then. By default it
    /// never returns.
    async fn broken(&self) -> String {
        std::future::pending().await
    }
}

/// Makes the IPFS daemon pin what the pinset allocates to this peer, and knows the status of each CID.
#[async_trait]
pub trait PinTracker: Component {
    /// Records that a pin was added or changed.
    ///
    /// # Errors
    /// When that failed; the next comparison with the pinset makes up for it.
    async fn track(&self, pin: Pin) -> Result<(), TrackerError>;

    /// Records that a pin was removed.
    ///
    /// # Errors
    /// When that failed; the next comparison with the pinset makes up for it.
    async fn untrack(&self, cid: &Cid) -> Result<(), TrackerError>;

    /// The status of one pin. The daemon is asked; if that fails, the answer says so.
    async fn status(&self, cid: &Cid) -> PinInfo;

    /// The status of every pin that passes the filter, in the listing order.
    fn status_all(self: Arc<Self>, filter: TrackerStatus) -> PageStream<PinInfo, TrackerError>;

    /// Retries a failed pin. Returns its status afterwards.
    ///
    /// # Errors
    /// When the CID is not pinned, and there is nothing left to unpin either.
    async fn recover(&self, cid: &Cid) -> Result<PinInfo, TrackerError>;

    /// Retries all failed pins, and those that the daemon has lost. Returns them in the listing order.
    fn recover_all(self: Arc<Self>) -> PageStream<PinInfo, TrackerError>;

    /// How many pins wait for their turn. Those that are being pinned are not counted, and neither are those that have
    /// failed and are retried later.
    fn pin_queue_len(&self) -> u64;

    /// Whether the daemon has pinned these CIDs, as another peer needs to know before it drops its own copies. A CID
    /// counts as pinned only if it is also allocated to this peer. The answers are in the order of the CIDs.
    async fn holds(&self, cids: Vec<Cid>) -> Vec<Holding> {
        let ask = |cid: Cid| async move {
            let short = self.status(&cid).await.status;
            Holding { cid, status: short.status, error: short.error, progress: short.progress }
        };
        futures::stream::iter(cids.into_iter().map(ask)).buffered(HOLDS_AT_ONCE).collect().await
    }

    /// As [`holds`](Self::holds), but a copy counts only when its bytes were read and hashed for this question. Checks that take
    /// longer than a second continue in the background: ask again. By default no bytes are read.
    async fn confirm(&self, request: ConfirmRequest) -> Confirmation {
        Confirmation { copies: self.holds(request.cids).await, ..Confirmation::default() }
    }

    /// Checks this peer's copies of these pins now, or all its copies if there are no CIDs, and waits for the repair of damaged
    /// ones. `None` if this tracker cannot do that, which is the default.
    fn verify(&self, _cids: Vec<Cid>) -> Option<PageStream<CopyCheck, TrackerError>> {
        None
    }

    /// When this peer last found its copy of a pin whole. By default it is not known.
    ///
    /// # Errors
    /// When the store cannot be read.
    async fn last_check(&self, _cid: &Cid) -> Result<LastCheck, TrackerError> {
        Ok(LastCheck::default())
    }

    /// The state of the scrub. By default there is none.
    fn scrub(&self) -> ScrubProgress {
        ScrubProgress::default()
    }

    /// Handles all changes of the pinset so far, also those whose notification has not arrived. This can read the whole pinset.
    /// By default it does nothing.
    async fn catch_up(&self) {}

    /// Returns when the changes of the pinset that were published before the call are handled. This reads the pinset only if
    /// notifications were lost. By default it does nothing.
    async fn wait_for_changes(&self) {}

    /// The CIDs that are allocated to others now, but stay pinned here until enough of those hold them. By default
    /// there are none.
    ///
    /// # Errors
    /// When the store cannot be read.
    async fn surplus(&self) -> Result<Surplus, TrackerError> {
        Ok(Surplus::default())
    }
}

/// How many pins the daemon is asked about at the same time.
const HOLDS_AT_ONCE: usize = 16;

pub use cluster_types::PinProgress;

/// Receives the progress of a pin: blocks and bytes, as far as the daemon reports them.
pub type ProgressSink = Arc<dyn Fn(PinProgress) + Send + Sync>;

/// Until it is dropped, garbage collection spares the blocks that were stored meanwhile.
pub type BlockLease = Box<dyn Send + Sync>;

/// Blocks to be stored. They count as complete only if the stream ends without an error.
pub type Blocks = BoxStream<'static, Result<Block, ClusterError>>;

/// The connection to an IPFS daemon, or the IPFS node in this process.
#[async_trait]
pub trait IpfsConnector: Component {
    /// Returns once the daemon has answered for the first time.
    ///
    /// # Errors
    /// When the connector is being stopped.
    async fn ready(&self) -> Result<(), ConnectorError>;

    /// The peer ID and the addresses of the daemon.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn id(&self) -> Result<IpfsId, ConnectorError>;

    /// Asks the daemon to pin a CID, fetching the blocks that are missing. Returns at once if it is pinned already as
    /// it should be. *Cancel safety:* if it is dropped, the daemon stops; what it has fetched is garbage.
    ///
    /// # Errors
    /// When the CID is not pinned afterwards.
    async fn pin(&self, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError>;

    /// Asks the daemon to unpin a CID. If it is not pinned, that is not an error.
    ///
    /// # Errors
    /// When the CID may still be pinned.
    async fn unpin(&self, cid: &Cid) -> Result<(), ConnectorError>;

    /// Whether, and how, the daemon has pinned what this pin asks for.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn pin_ls_cid(&self, pin: &Pin) -> Result<IpfsPinStatus, ConnectorError>;

    /// Everything that the daemon has pinned in these ways (direct, recursive, indirect).
    fn pin_ls(self: Arc<Self>, kinds: &[IpfsPinStatus]) -> PageStream<IpfsPin, ConnectorError>;

    /// The CID that a path such as `/ipfs/<cid>/a/b` or `/ipns/<name>` resolves to.
    ///
    /// # Errors
    /// When the path does not exist or cannot be resolved.
    async fn resolve(&self, path: &str) -> Result<Cid, ConnectorError>;

    /// The size of the daemon's repository, and its limit.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn repo_stat(&self) -> Result<RepoStat, ConnectorError>;

    /// Collects garbage, and returns what was removed. It keeps what [`Cluster::spared`] lists.
    ///
    /// # Errors
    /// When nothing could be collected at all. Blocks that could not be removed are rows of the answer.
    async fn repo_gc(&self) -> Result<Vec<RepoGcKey>, ConnectorError>;

    /// Asks the daemon to connect to these addresses.
    ///
    /// # Errors
    /// When the daemon cannot be asked. Connections that fail are logged.
    async fn connect_swarms(&self, addresses: &[Multiaddr]) -> Result<(), ConnectorError>;

    /// The peers that the daemon is connected to.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn swarm_peers(&self) -> Result<Vec<PeerId>, ConnectorError>;

    /// Stores blocks. When this returns, all of them are as durable as the daemon promises.
    ///
    /// # Errors
    /// When some of them may be missing.
    async fn block_put(&self, blocks: Blocks) -> Result<(), ConnectorError>;

    /// Checks that the blocks of a pin that an add has just stored are all here and readable. Damaged ones are removed, so
    /// that the next add can store them. The default is for connectors whose [`lease`](Self::lease) ensures that.
    ///
    /// # Errors
    /// When one is missing or damaged, or the daemon cannot be asked.
    async fn check_stored(&self, _pin: &Pin) -> Result<(), ConnectorError> {
        Ok(())
    }

    /// Protects what an add has just stored from garbage collection, until the tracker pins it. The pin is in the
    /// pinset, and allocated to this peer. The default does nothing, for connectors whose collection knows the pinset.
    ///
    /// # Errors
    /// When blocks may be lost.
    async fn pin_stored(&self, _pin: &Pin) -> Result<(), ConnectorError> {
        Ok(())
    }

    /// A block that the daemon has, or can get from others.
    ///
    /// # Errors
    /// When it can do neither.
    async fn block_get(&self, cid: &Cid) -> Result<Bytes, ConnectorError>;

    /// Until the lease is dropped, garbage collection spares blocks that are stored from now on. Daemons that collect
    /// garbage only on request need no lease.
    fn lease(&self) -> BlockLease {
        Box::new(())
    }

    /// Reads and hashes every block of a pin that is stored here, down to the depth of the pin. Nothing is fetched.
    /// If the copy is not whole, [`pin_ls_cid`](Self::pin_ls_cid) returns `Unknown` from then on, and the next
    /// [`pin`](Self::pin) fetches what is missing or damaged. The good blocks stay, and are served to other peers.
    ///
    /// `None`: this connector cannot read its blocks, which is the default.
    ///
    /// # Errors
    /// When the daemon cannot be asked. That says nothing about the copy.
    async fn verify(&self, _pin: &Pin, _pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError> {
        Ok(None)
    }

    /// The damage that the connector notices by itself: at its start, in a read, or in a collection. The stream has one
    /// reader, and includes what was noticed before the call. By default there is none.
    fn damage(&self) -> BoxStream<'static, Damage> {
        futures::stream::pending().boxed()
    }
}

/// One entry that is being added: a file, a directory or a link. The entries of a directory follow one another.
pub struct Part {
    /// Its path, `/`-separated, without a leading slash.
    pub path: String,
    /// What it is, with its content.
    pub kind: PartKind,
    /// Unix mode, when the client sent one.
    pub mode: Option<u32>,
    /// Modification time, when the client sent one.
    pub mtime: Option<Timestamp>,
}

/// What an entry is.
pub enum PartKind {
    /// A file and its bytes. It is complete only if the stream ends without an error.
    File(BoxStream<'static, Result<Bytes, ClusterError>>),
    /// A directory; its entries are separate parts.
    Directory,
    /// A symbolic link to this target.
    Symlink(String),
}

impl std::fmt::Debug for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Part").field("path", &self.path).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for PartKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            PartKind::File(_) => "File",
            PartKind::Directory => "Directory",
            PartKind::Symlink(_) => "Symlink",
        })
    }
}

/// A slot for one of the concurrent adds. Dropping it frees the slot.
pub type AddTurn = Box<dyn Send + Sync>;

/// When an add splits a directory into several blocks (a HAMT).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DirectorySharding {
    /// The size above which it does. `None`: 256 KiB. More than 2 MiB counts as 2 MiB, the size of the largest block.
    pub above_bytes: Option<usize>,
    /// Whether the size is that of the directory's block, and not only that of its names and CIDs.
    pub counts_whole_block: bool,
}

/// Adds content: makes a DAG of it, stores the blocks at the peers that it is allocated to, and pins it.
#[async_trait]
pub trait Adder: Send + Sync + 'static {
    /// Waits until one more add can begin. Call it before reading any of the content.
    ///
    /// # Errors
    /// When no slot became free in time: retry later.
    async fn turn(&self) -> Result<AddTurn, ClusterError>;

    /// The stream has an item for each entry that is done, and ends when everything is pinned. A file must be read to
    /// its end before the next part is taken. If the stream is dropped, the add is cancelled, and nothing is pinned.
    fn add(
        self: Arc<Self>,
        turn: AddTurn,
        params: AddParams,
        parts: BoxStream<'static, Result<Part, ClusterError>>,
    ) -> BoxStream<'static, Result<Added, ClusterError>>;

    /// Returns the same items as [`add`](Self::add), but stores and pins nothing.
    fn hash(
        self: Arc<Self>,
        _turn: AddTurn,
        _params: AddParams,
        _parts: BoxStream<'static, Result<Part, ClusterError>>,
    ) -> BoxStream<'static, Result<Added, ClusterError>> {
        let unsupported = ClusterError::Invalid("only-hash is not supported when adding to cluster".into());
        Box::pin(futures::stream::iter([Err(unsupported)]))
    }

    /// The same adder with another rule for large directories. `None` if it has only one.
    fn with_sharding(&self, _sharding: DirectorySharding) -> Option<Arc<dyn Adder>> {
        None
    }
}

/// Collects the metrics of all peers.
#[async_trait]
pub trait PeerMonitor: Component {
    /// Publishes a metric of this peer to all peers.
    ///
    /// # Errors
    /// When the network is not running.
    async fn publish(&self, metric: Metric) -> Result<(), NetError>;

    /// Stores a metric that was received.
    fn log_metric(&self, metric: Metric);

    /// The latest metric of this name of each peer, if it is valid and has not expired.
    fn latest(&self, name: &str) -> BTreeMap<PeerId, Metric>;

    /// The peers of [`latest`](Self::latest), without their metrics.
    fn senders(&self, name: &str) -> BTreeSet<PeerId> {
        self.latest(name).into_keys().collect()
    }

    /// The latest metric of this name of one peer, valid or not.
    fn latest_for(&self, name: &str, peer: &PeerId) -> Option<Metric>;

    /// The information in the latest ping of a peer. The fields are empty if there was none.
    fn latest_ping(&self, peer: &PeerId) -> PingValue {
        self.latest_for("ping", peer).and_then(|ping| serde_json::from_str(&ping.value).ok()).unwrap_or_default()
    }

    /// The names of all metrics that were received.
    fn names(&self) -> BTreeSet<MetricName>;

    /// Alerts from now on. Bounded: when the reader is too slow, the oldest are dropped.
    fn alerts(&self) -> BoxStream<'static, Alert>;
}

/// Measures something at this peer, such as free space. Allocators choose peers by these metrics.
#[async_trait]
pub trait Informer: Send + Sync + 'static {
    /// Its key in the configuration, such as `disk`.
    fn key(&self) -> &'static str;

    /// The current metrics. One that could not be measured is in the list, and marked as invalid.
    async fn metrics(&self) -> Vec<Metric>;
}

/// What an allocator chooses from.
#[derive(Debug, Clone, Copy)]
pub struct AllocationRequest<'a> {
    /// The CID that is to be pinned.
    pub cid: &'a Cid,
    /// Metrics of the peers that it is allocated to already, by the name of the metric, then by peer.
    pub current: &'a BTreeMap<MetricName, BTreeMap<PeerId, Metric>>,
    /// Metrics of the peers that the user asked for.
    pub priority: &'a BTreeMap<MetricName, BTreeMap<PeerId, Metric>>,
    /// Metrics of all other peers.
    pub candidates: &'a BTreeMap<MetricName, BTreeMap<PeerId, Metric>>,
}

/// Decides in which order peers are chosen for a pin. It is a pure function: the same request has the same answer.
pub trait PinAllocator: Send + Sync + 'static {
    /// Its key in the configuration, such as `balanced`.
    fn key(&self) -> &'static str;

    /// The names of the metrics that it needs. A peer that lacks one of them is not chosen.
    fn needs(&self) -> &[MetricName];

    /// All priority peers and candidates, the best first.
    ///
    /// # Errors
    /// When the request is invalid.
    fn allocate(&self, request: &AllocationRequest<'_>) -> Result<Vec<PeerId>, AllocationError>;
}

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
    fn changes(self: Arc<Self>, _request: FeedRequest) -> PageStream<Event, ClusterError> {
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

    /// The roots whose stored blocks a garbage collection must keep, even if the daemon has not pinned them: pins that lack a
    /// copy at any peer, and the versions that they replace. It fails while the pinset is incomplete.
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
    /// returns at once, and [`peer_drain`](Self::peer_drain) returns the progress. Otherwise its pins are moved to others
    /// at once.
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

/// An API for clients. It uses the components of the peer only through an [`Rpc`](crate::rpc::Rpc) and the [`Adder`], or
/// the [`Content`](crate::content::Content) of the embedded node.
pub trait Api: Component {
    /// The addresses that it listens on, with their actual ports.
    fn listen_addrs(&self) -> Vec<Multiaddr>;
}
