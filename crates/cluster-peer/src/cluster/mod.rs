//! The main component: it carries out what users ask for, with the help of the other components.
//!
//! `interface` shows which method does what, and `lifecycle` which tasks run.
//! The other files have one concern each: `pin` (pin and unpin), `allocation`
//! (which peers get a pin), `status` with `source` and `merge` (one list from the answers of all members), `members`
//! (who they are), `membership` (adding and removing peers, joining, leaving), `presence` and `alerts`
//! (peers that come and go), `drain` (orders to move the content of a peer to others),
//! `replacing` (removing peers that cannot do that), `search`, `sharded`, `follow`, `expiry`, `explain`, `gc`, `verify`, `graph`,
//! `requests` (those of single owners), `change` (single options), `settings`, `accounts` (users), `tenant` (their
//! views), `restore` (from the trash), `missed` (changes that this peer lacks), `partial` (copies that cannot fit),
//! and `upkeep` (periodic work).

mod accounts;
mod alerts;
mod allocation;
mod barrier;
mod change;
pub mod config;
mod denylist;
mod drain;
mod early_uploads;
mod expiry;
mod explain;
mod export;
mod follow;
mod gc;
mod gc_roots;
mod graph;
mod heartbeat;
mod interface;
mod invitations;
mod jobs;
mod lifecycle;
mod members;
mod membership;
mod merge;
mod met_members;
mod missed;
mod only_copies;
mod open_batches;
mod orphans;
mod partial;
mod pin;
mod presence;
mod purged_parts;
mod readiness;
mod removed_peers;
mod replacing;
mod requests;
mod restore;
mod scattered;
mod search;
mod sent;
mod settings;
mod sharded;
mod sizes;
mod source;
mod sparing;
mod standing;
mod status;
mod successor;
mod takedown;
mod tenant;
mod unfinished;
mod unsent;
mod upkeep;
mod verify;

pub use config::ClusterConfig;
pub(crate) use early_uploads::UPLOAD_KEYS;
pub use early_uploads::{is_upload, keep_root, release_roots};
pub use follow::names_for_export;
pub(crate) use open_batches::SENT_KEYS;
pub use open_batches::note_no_uploads;
pub(crate) use standing::UNTRUSTED;

use crate::census::Census;
use crate::drain::OwnDrain;
use crate::feed::Feed;
use crate::follow::FollowedNames;
use crate::health::Health;
use crate::pinlog::PinLog;
use crate::placement::{Planner, Roster};
use crate::sharding::Sharding;
use crate::usage::{Ledger, Sizes};
use cluster_component::component::{
    Backups, Consensus, Informer, IpfsConnector, PeerMonitor, PinAllocator, PinTracker, StateRead,
};
use cluster_component::config::{Live, Settings};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, Entropy, Network};
use cluster_component::rpc::{Components, Rpc, RpcError, RpcErrorKind};
use cluster_component::tasks::{SharedBlocking, TaskScope};
use cluster_component::trace::Tracer;
use cluster_core::pinset::arrival::Arrival;
use cluster_core::pinset::overlaps::Overlaps;
use cluster_types::store::Datastore;
use cluster_types::{Alert, PeerId};
use parking_lot::Mutex;
use replacing::Replaced;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, SetOnce, watch};

/// The version that clients and other peers see: the version of the reference whose API and protocols this peer
/// implements.
pub const VERSION: &str = "1.1.6";

/// What a peer says that runs although it was removed.
pub const REMOVED: &str =
    "this peer was removed from its cluster and will stop: to join again, start it with `up --join ADDRESS`";

/// The number of alerts that are kept. The oldest is dropped first.
const ALERTS_MAX: usize = 1_000;

/// What [`MainCluster::new`] needs.
#[allow(missing_debug_implementations)] // Its fields are trait objects that need not implement `Debug`.
pub struct Parts {
    /// Calls to this peer and to others. It also knows the ID of this peer.
    pub rpc: Rpc,
    /// Keeps the pinset, and changes it.
    pub consensus: Arc<dyn Consensus>,
    /// The IPFS daemon.
    pub connector: Arc<dyn IpfsConnector>,
    /// Makes the daemon follow the pinset.
    pub tracker: Arc<dyn PinTracker>,
    /// Counts what users have pinned. The tracker has the same one, for their quotas.
    pub sizes: Arc<Sizes>,
    /// The metrics of all peers.
    pub monitor: Arc<dyn PeerMonitor>,
    /// Chooses the peers for a pin.
    pub allocator: Arc<dyn PinAllocator>,
    /// Measure this peer. Their metrics are published.
    pub informers: Vec<Arc<dyn Informer>>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The connections to other peers.
    pub network: Arc<dyn Network>,
    /// Where this peer remembers that it is draining.
    pub store: Arc<dyn Datastore>,
    /// Receives traces.
    pub tracer: Tracer,
    /// The names of the users in the configuration. They have no records, and are no tenants.
    pub configured_users: BTreeSet<String>,
    /// Gets the settings of the cluster, for all components.
    pub settings: Settings,
}

impl Parts {
    pub(crate) fn census(&self) -> Census {
        Census {
            rpc: self.rpc.clone(),
            clock: Arc::clone(&self.clock),
            consensus: Arc::clone(&self.consensus),
            state: self.consensus.state(),
            monitor: Arc::clone(&self.monitor),
            connector: Arc::clone(&self.connector),
        }
    }
}

/// The main component.
pub struct MainCluster {
    /// That of this peer. The keys that can be settings must be read from `policy`.
    config: ClusterConfig,
    policy: Live<ClusterConfig>,
    loading_settings: Mutex<()>,
    guests: Mutex<BTreeMap<PeerId, invitations::Expected>>,
    barrier: barrier::Barrier,
    inquiry: tokio::sync::Mutex<standing::Inquiry>,
    /// Its last result, unless clients must wait for the next one.
    settled_standing: Mutex<Option<cluster_types::admission::Standing>>,
    parts: Parts,
    state: Arc<dyn StateRead>,
    alerts: Mutex<VecDeque<Alert>>,
    ready: watch::Sender<bool>,
    arrival: watch::Sender<Arrival>,
    /// The members that can have the first pinset, until it is here.
    awaited: Mutex<Option<BTreeSet<PeerId>>>,
    /// The addresses of members, from the configuration.
    contacts: Mutex<Vec<cluster_types::Multiaddr>>,
    /// The peers that this one has joined without a pinset, until they have said whether they lack users.
    unasked: Mutex<BTreeSet<PeerId>>,
    /// The peers whose trust has ended by the word of other members at the start.
    said_removed: SetOnce<Result<BTreeSet<PeerId>, Box<cluster_core::removals::Conflict>>>,
    /// Whether the daemon answered when the last ping was sent.
    daemon_answers: AtomicBool,
    /// Held during a purge.
    purging: tokio::sync::Mutex<()>,
    /// Set during its collection, which must not take the content of the trash with it.
    sparing: Mutex<Option<sparing::Sparing>>,
    /// Whether it did not answer before that either. Other peers then do not count its copies.
    daemon_is_down: AtomicBool,
    /// Whether this peer is no longer a member: it was removed, or it left.
    removed: watch::Sender<bool>,
    /// Why the pinset cannot be used, if it cannot.
    failed: watch::Sender<Option<String>>,
    roster: Arc<Roster>,
    planner: Arc<Planner>,
    census: Census,
    pin_log: PinLog,
    health: Health,
    followed: Arc<FollowedNames>,
    sharding: Arc<Sharding>,
    feed: Arc<Feed>,
    ledger: Arc<Ledger>,
    /// Held while a member is added or removed, since only one such change can happen at a time.
    membership: tokio::sync::Mutex<()>,
    /// Notified when this peer has joined a cluster.
    joined: Notify,
    own_drain: Arc<OwnDrain>,
    /// How far the build of the search indexes is.
    pins_indexed: Mutex<u64>,
    reads: SharedBlocking,
    overlaps: Mutex<Overlaps>,
    /// A replaced version that lacked a block at the last check.
    damaged_version: Mutex<Option<orphans::Orphans>>,
    /// Held while the rows of uploads are changed.
    noting_uploads: Mutex<()>,
    /// Removals of peers that cannot drain themselves.
    replaced_peers: Mutex<Replaced>,
    /// Notified when there is a new one.
    replaces: Notify,
    /// The members whose removal after a drain was requested at this peer, and when.
    removals: Mutex<BTreeMap<PeerId, Duration>>,
    /// The scope of this component's tasks, for work that somebody orders.
    tasks: OnceLock<TaskScope>,
    /// Until when metrics of other peers can be on their way, by the steady clock.
    unheard_until: Mutex<Duration>,
    /// By the steady clock.
    created_at: Duration,
}

impl fmt::Debug for MainCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MainCluster").field("me", &self.parts.rpc.me()).finish_non_exhaustive()
    }
}

impl MainCluster {
    /// Creates the component. It does nothing until it is started.
    #[must_use]
    pub fn new(config: ClusterConfig, parts: Parts) -> Self {
        // The consensus starts first. See `removed_peers`.
        parts.consensus.hold_changes(true);
        let state = parts.consensus.state();
        let (ready, _) = watch::channel(false);
        let (removed, _) = watch::channel(false);
        let (failed, _) = watch::channel(None);
        let own_drain = Arc::new(OwnDrain::default());
        let drain = Arc::clone(&own_drain);
        let roster = Arc::new(Roster::new(&config, &parts, Box::new(move || drain.is_on())));
        let planner = Arc::new(Planner::new(&config, &parts, Arc::clone(&roster)));
        let followed = Arc::new(FollowedNames::new(Arc::clone(&state)));
        let sharding = Arc::new(Sharding::new(&parts, Arc::clone(&roster)));
        let ledger = parts.sizes.ledger();
        Self {
            created_at: parts.clock.now().mono,
            census: parts.census(),
            pin_log: PinLog::new(&config, &parts),
            health: Health::new(
                &config,
                &parts,
                Arc::clone(&roster),
                Arc::clone(&planner),
                Arc::clone(&followed),
                Arc::clone(&sharding),
            ),
            feed: Arc::new(Feed::new(&config, &parts, Arc::clone(&roster), Arc::clone(&ledger))),
            ledger,
            followed,
            sharding,
            policy: parts.settings.follow(&config),
            loading_settings: Mutex::default(),
            guests: Mutex::default(),
            barrier: Default::default(),
            inquiry: Default::default(),
            settled_standing: Mutex::default(),
            config,
            parts,
            state,
            alerts: Mutex::default(),
            ready,
            awaited: Mutex::default(),
            arrival: watch::Sender::new(Arrival::Complete),
            contacts: Mutex::default(),
            unasked: Mutex::default(),
            said_removed: SetOnce::new(),
            purging: tokio::sync::Mutex::default(),
            sparing: Mutex::default(),
            daemon_answers: AtomicBool::new(false),
            daemon_is_down: AtomicBool::new(false),
            removed,
            failed,
            roster,
            planner,
            membership: tokio::sync::Mutex::default(),
            joined: Notify::new(),
            own_drain,
            reads: SharedBlocking::default(),
            overlaps: Mutex::default(),
            damaged_version: Mutex::default(),
            noting_uploads: Mutex::default(),
            pins_indexed: Mutex::default(),
            replaced_peers: Mutex::default(),
            replaces: Notify::new(),
            removals: Mutex::default(),
            tasks: OnceLock::new(),
            unheard_until: Mutex::default(),
        }
    }

    /// The components with which this peer answers calls.
    #[must_use]
    pub fn components(self: &Arc<Self>, backups: Option<Arc<dyn Backups>>) -> Components {
        Components {
            pins: Arc::clone(self) as _,
            members: Arc::clone(self) as _,
            copies: Arc::clone(self) as _,
            reports: Arc::clone(self) as _,
            settings: Arc::clone(self) as _,
            invitations: Arc::clone(self) as _,
            jobs: Arc::clone(self) as _,
            takedown: Arc::clone(self) as _,
            accounts: Arc::clone(self) as _,
            consensus: Arc::clone(&self.parts.consensus),
            tracker: Arc::clone(&self.parts.tracker),
            connector: Arc::clone(&self.parts.connector),
            monitor: Arc::clone(&self.parts.monitor),
            backups,
        }
    }

    /// Switches on the rows that are derived from pins: the search indexes and the change feed. It also loads the settings. Call it before the
    /// consensus starts.
    ///
    /// # Errors
    /// When the datastore fails. The peer works without a feed then.
    pub fn open_feed(&self, entropy: &dyn Entropy) -> Result<(), ClusterError> {
        // The components that start before this one need them too.
        let _read_again_at_the_start = self.load_settings();
        self.feed.open(entropy, !self.config.disable_search_indexes)
    }

    /// Becomes true when this peer was removed from its cluster (it should stop then), or when it has left the cluster
    /// because it is stopping.
    #[must_use]
    pub fn removal(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Becomes `Some` with the reason when the pinset cannot be used any more. This peer should stop then.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failed.subscribe()
    }

    /// Becomes true once the pinset can be changed and the daemon has answered for the first time.
    #[must_use]
    pub fn readiness(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }
}

/// The error for a peer that did not answer in time. As in the reference: the same text.
pub(crate) fn late() -> RpcError {
    RpcError::new(RpcErrorKind::Unreachable, "context deadline exceeded")
}
