//! A peer of a simulated cluster. All its components are real, except for the network, the disk and the daemon.

use super::embedded::{Served, SimNode, has_pinned, indexed_end};
use super::raft::SimCourier;
use crate::answers::{answering, at_their_word};
use cluster_backup::{BackupComponent, BackupConfig, Locations};
use cluster_component::component::{
    Adder, Component, Consensus, GcRootsPort, Informer, IpfsConnector, PeerMonitor, PinTracker, StateRead,
};
use cluster_component::config::Settings;
use cluster_component::ports::{BlockExchange, Clock, LocalBlocks, Network, PubSub};
use cluster_component::rpc::{MethodInfo, Others, Rpc, RpcError, RpcErrorKind};
use cluster_component::tasks::TaskScope;
use cluster_component::trace::Tracer;
use cluster_component::worker::Workers;
use cluster_core::tracker::row::{Class, Row, read_attention_key};
use cluster_crdt::{CrdtConfig, CrdtConsensus, ReplicaBlocks, offline};
use cluster_datastore::MemoryStore;
use cluster_embedded::connector::Wanted;
use cluster_peer::add::BlockAdder;
use cluster_peer::allocator::balanced::{BalancedAllocator, BalancedConfig};
use cluster_peer::census::{Census, Question};
use cluster_peer::cluster::{ClusterConfig, MainCluster};
use cluster_peer::former;
use cluster_peer::informer::disk::{DiskConfig, DiskInformer};
use cluster_peer::informer::tags::{TagsConfig, TagsInformer};
use cluster_peer::monitor::pubsubmon::{self, PubsubMonitor, PubsubmonConfig};
use cluster_peer::pintracker::{self, StatelessConfig, TrackerComponent, stateless};
use cluster_peer::state::dsstate::DsState;
use cluster_peer::state::replicastate::ReplicaState;
use cluster_peer::usage::{self, Sizes};
use cluster_raft::{RaftConfig, RaftConsensus, RpcCourier};
use cluster_testkit::disk::DiskFault;
use cluster_testkit::invariant::PeerView;
use cluster_testkit::net::Port;
use cluster_testkit::scheduler::{Group, SimClock};
use cluster_testkit::{Chance, FakeConnector, Net, Scheduler};
use cluster_types::copies::CopyState;
use cluster_types::store::{Datastore, DatastoreExt, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, GoDuration, IpfsId, PeerId, Requests};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::time::Duration;

/// A user of every peer's configuration.
pub(super) const CONFIGURED_USER: &str = "dee";

/// More than a start or a stop can take, in simulated time.
const START_MAX: Duration = Duration::from_secs(120);

/// The configuration of the peers of a world.
#[derive(Debug, Clone)]
pub(super) struct Setup {
    /// `None`: the consensus is crdt.
    pub(super) raft: Option<RaftConfig>,
    /// The members that a raft peer asks to add it.
    pub(super) join: Vec<PeerId>,
    /// Whether crdt collects changes for a while.
    pub(super) batches: bool,
    /// Whether crdt trims its log after a few changes.
    pub(super) trims: bool,
    /// Whether the peer has an embedded node instead of a daemon.
    pub(super) embeds: bool,
    /// Whether that node has a further disk.
    pub(super) has_disk: bool,
    /// The bucket for backups, and the time between the scheduled ones. It needs an embedded node.
    pub(super) backups: Option<(Locations, GoDuration)>,
    pub(super) factor_min: i32,
    pub(super) factor_max: i32,
    pub(super) repins: bool,
    pub(super) leaves: bool,
    /// Whether the peer is in follower mode.
    pub(super) follows: bool,
    /// Whether it pins only what fits into its daemon.
    pub(super) is_limited: bool,
    /// A planted fault: the peer unpins and collects CIDs that belong to others now, without asking whether they have them.
    pub(super) heedless: bool,
    /// A planted fault: the peer takes the status at other peers for a check of their copies.
    pub(super) trusts_books: bool,
    pub(super) scrub_interval: GoDuration,
    pub(super) trash_retention: GoDuration,
    pub(super) trusted: Vec<String>,
    /// `Some(true)`: pins are allocated only to trusted peers; `Some(false)`: only to others.
    pub(super) pins_at_trusted: Option<bool>,
    /// The tag by which the allocator divides peers first.
    pub(super) region: &'static str,
    pub(super) ping_interval: GoDuration,
    pub(super) follow_interval: GoDuration,
    pub(super) rebroadcast_interval: GoDuration,
}

/// The configuration of peers with these replication factors, which trust everybody.
pub(super) fn setup(factor_min: i32, factor_max: i32) -> Setup {
    Setup {
        raft: None,
        join: Vec::new(),
        batches: false,
        trims: false,
        embeds: false,
        has_disk: false,
        backups: None,
        factor_min,
        factor_max,
        repins: false,
        leaves: false,
        follows: false,
        is_limited: false,
        heedless: false,
        trusts_books: false,
        scrub_interval: ClusterConfig::default().scrub_interval,
        trash_retention: ClusterConfig::default().trash_retention,
        trusted: vec!["*".into()],
        pins_at_trusted: None,
        region: "default",
        ping_interval: GoDuration::from_secs(15),
        follow_interval: ClusterConfig::default().follow_interval,
        rebroadcast_interval: GoDuration::from_secs(10),
    }
}

/// A random fault, or `None` for a disk that works.
pub(super) fn random_disk_fault(chance: &Chance) -> Option<DiskFault> {
    let slow = DiskFault::Slow(Duration::from_millis(chance.below(2_000)));
    [Some(DiskFault::FailingSyncs), Some(DiskFault::Full), Some(slow), None][chance.place(4)]
}

pub(super) struct Peer {
    pub(super) id: PeerId,
    pub(super) daemon: Arc<FakeConnector>,
    pub(super) node: Option<SimNode>,
    pub(super) clock: Arc<SimClock>,
    pub(super) setup: Setup,
    pub(super) store: Arc<MemoryStore>,
    disk_broken: bool,
    /// Whether it has ended while its disk failed. It can then have lost changes that were already visible.
    pub(super) has_ended_broken: bool,
    running: Option<Running>,
}

/// A peer that is running.
struct Running {
    settings: Settings,
    group: Group,
    tasks: TaskScope,
    rpc: Rpc,
    cluster: Arc<MainCluster>,
    consensus: Arc<dyn Consensus>,
    monitor: Arc<PubsubMonitor>,
    tracker: Arc<TrackerComponent>,
    connector: Arc<dyn IpfsConnector>,
    /// The components, in the order in which they were started.
    components: Vec<Arc<dyn Component>>,
}

/// What the peers of a world share.
pub(super) struct Ground<'a> {
    pub(super) scheduler: &'a Scheduler,
    pub(super) net: &'a Net,
    pub(super) chance: &'a Chance,
    pub(super) directory: &'a Directory,
}

/// The running peers, and which calls each has answered. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Directory(Arc<Mutex<Listed>>);

#[derive(Default)]
struct Listed {
    net: Option<Net>,
    rpcs: BTreeMap<PeerId, Rpc>,
    answered: BTreeMap<PeerId, Vec<(PeerId, String)>>,
}

impl Directory {
    pub(super) fn new(net: &Net) -> Self {
        Self(Arc::new(Mutex::new(Listed { net: Some(net.clone()), ..Listed::default() })))
    }

    fn listed(&self) -> MutexGuard<'_, Listed> {
        self.0.lock()
    }

    /// Returns the calls that a peer has answered since the last time.
    fn take_answered(&self, peer: &PeerId) -> Vec<(PeerId, String)> {
        self.listed().answered.remove(peer).unwrap_or_default()
    }
}

impl Others for Directory {
    fn find(&self, from: PeerId, to: PeerId) -> BoxFuture<'static, Result<Rpc, RpcError>> {
        let this = self.clone();
        Box::pin(async move {
            let net = this.listed().net.clone().expect("a network");
            net.travel(from, to).await.map_err(|e| RpcError::new(RpcErrorKind::Unreachable, e.to_string()))?;
            let rpc = this.listed().rpcs.get(&to).cloned();
            rpc.ok_or_else(|| RpcError::new(RpcErrorKind::Unreachable, "gone"))
        })
    }

    fn admitted(&self, from: PeerId, to: PeerId, method: &MethodInfo) {
        self.listed().answered.entry(to).or_default().push((from, method.name.to_owned()));
    }
}

impl Peer {
    pub(super) fn new(number: usize, setup: Setup, ground: &Ground<'_>) -> Self {
        let daemon = Arc::new(FakeConnector::default());
        daemon.world().id = name_of(100 + number);
        let clock = ground.scheduler.clock(0);
        daemon.set_pace(Arc::clone(&clock) as Arc<dyn Clock>, Duration::from_millis(20 + ground.chance.below(400)));
        let store = Arc::new(MemoryStore::new());
        cluster_peer::cluster::note_no_uploads(&*store).and_then(|()| store.sync()).expect("the disk works");
        Self {
            id: name_of(number),
            daemon,
            node: setup.embeds.then(|| SimNode::new(setup.has_disk)),
            clock,
            setup,
            store,
            disk_broken: false,
            has_ended_broken: false,
            running: None,
        }
    }

    pub(super) fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// Whether its embedded node has pinned this root.
    pub(super) fn node_has_pinned(&self, root: &Cid) -> bool {
        has_pinned(&self.store, root)
    }

    pub(super) fn is_disk_broken(&self) -> bool {
        self.disk_broken
    }

    /// The main component; `None` if the peer is not running.
    pub(super) fn cluster(&self) -> Option<Arc<MainCluster>> {
        self.running.as_ref().map(|running| Arc::clone(&running.cluster))
    }

    pub(super) fn consensus(&self) -> Arc<dyn Consensus> {
        Arc::clone(&self.running.as_ref().expect("it runs").consensus)
    }

    pub(super) fn monitor(&self) -> &dyn PeerMonitor {
        &*self.running.as_ref().expect("it runs").monitor
    }

    pub(super) fn adder(&self) -> Arc<dyn Adder> {
        let Running { rpc, connector, tasks, .. } = self.running.as_ref().expect("it runs");
        Arc::new(BlockAdder::new(rpc.clone(), Arc::clone(connector), tasks.clone(), Arc::clone(&self.clock) as _))
    }

    /// The pins with their requests.
    pub(super) fn export(&self) -> Vec<Requests> {
        self.consensus().state().requests_page(None, 10_000).expect("the disk works")
    }

    /// The pins that `state export` lists.
    pub(super) fn exported_pins(&self) -> impl Iterator<Item = cluster_types::Pin> {
        let names = cluster_peer::cluster::names_for_export(|prefix| self.consensus().state().records(prefix));
        self.export().into_iter().filter_map(move |all| names.as_exported(all.into()).into_pin())
    }

    /// Replaces the pinset of a crdt peer that is stopped, as `state import` does.
    pub(super) fn import(&self, export: &[Requests], earlier: &[Requests], ground: &Ground<'_>) {
        let mut earlier = earlier.iter().filter_map(Requests::pin);
        let now = || self.clock.now().wall;
        former::remember(&*self.store, &mut earlier, &Default::default(), None, now).expect("the disk works");
        former::note_import(&*self.store).expect("the disk works");
        for table in [Table::Status, Table::Failed, Table::Attention] {
            self.store.remove_range(table, Bound::Unbounded, Bound::Unbounded).expect("the disk works");
        }
        self.store.write(cluster_core::pinset::derived::close()).expect("the disk works");
        let pins =
            export.iter().filter_map(|requests| requests.cid().zip(requests.to_proto())).map(Ok::<_, StoreError>);
        let author = offline::new_author(&Chance::new(ground.chance.next()), &*self.clock);
        offline::import(&*self.store, pins, true, author).expect("the disk works");
    }

    /// Why the process of this peer would end with an error.
    pub(super) fn failure(&self) -> Option<String> {
        let running = self.running.as_ref()?;
        running.tasks.panicked().now_or_never().or_else(|| running.cluster.failure().borrow().clone())
    }

    /// How many steps of a worker have failed since its last success.
    pub(super) fn failures_of(&self, worker: &str) -> u64 {
        self.workers().statuses()[worker].failures
    }

    pub(super) fn workers(&self) -> &Workers {
        self.running.as_ref().expect("it runs").tasks.workers()
    }

    /// Runs the request of a client, which ends with this peer.
    pub(super) fn serve(&self, scheduler: &Scheduler, request: impl Future<Output = ()> + Send + 'static) {
        scheduler.spawner(self.running.as_ref().expect("it runs").group).spawn("request", Box::pin(request));
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.running.as_ref().expect("it runs").settings
    }

    /// For calls to other peers; `None` if the peer is not running.
    pub(super) fn rpc(&self) -> Option<Rpc> {
        self.running.as_ref().map(|running| running.rpc.clone())
    }

    pub(super) fn start(&mut self, ground: &Ground<'_>) {
        self.daemon.world().panics_at = None;
        let group = ground.scheduler.new_group();
        let tasks = TaskScope::new(super::log::named(ground.scheduler.spawner(group), self.id, ground.scheduler));
        let port = ground.net.join(self.id);
        let clock = Arc::clone(&self.clock) as Arc<dyn Clock>;
        let rpc = Rpc::among(self.id, Arc::new(ground.directory.clone()));
        ground.directory.listed().rpcs.insert(self.id, rpc.clone());
        let pubsub = Arc::clone(&port) as Arc<dyn PubSub>;
        let parts = pubsubmon::Parts { me: self.id, clock: Arc::clone(&clock), pubsub };
        let monitor = Arc::new(PubsubMonitor::new(PubsubmonConfig::default(), parts));
        let consensus = match &self.setup.raft {
            Some(config) => self.raft(config, &rpc, ground),
            None => self.crdt(&port, Arc::clone(&monitor), &rpc, ground),
        };
        let settings = Settings::default();
        let gc_roots = GcRootsPort::default();
        let node = self.node.as_mut().map(|node| {
            let (store, spawn) = (Arc::clone(&self.store), ground.scheduler.spawner(group));
            let alone = cluster_embedded::Parts::alone(node.folder(), store, Arc::clone(&clock), spawn);
            let wanted = Some(Wanted {
                is_limited: self.setup.is_limited,
                pinset: consensus.state(),
                rpc: rpc.clone(),
                gc_roots: (!self.setup.heedless).then(|| gc_roots.clone()),
            });
            node.open(cluster_embedded::Parts {
                exchange: Some(Arc::clone(&port) as _),
                wanted,
                settings: settings.clone(),
                ..alone
            })
        });
        let connector: Arc<dyn IpfsConnector> = match &node {
            Some(node) => Arc::clone(node) as _,
            None => Arc::clone(&self.daemon) as _,
        };
        let replica: Arc<dyn LocalBlocks> = Arc::new(ReplicaBlocks(Arc::clone(&self.store) as Arc<dyn Datastore>));
        port.serve(Arc::new(Served([replica].into_iter().chain(node.as_ref().map(|node| node.blocks())).collect())));
        let whoami = {
            let (monitor, me) = (Arc::clone(&monitor), self.id);
            Arc::new(move || {
                let ping = monitor.latest_ping(&me);
                (ping.peer_name, IpfsId { id: ping.ipfs_id, addresses: ping.ipfs_addresses })
            })
        };
        let census = Census {
            rpc: rpc.clone(),
            clock: Arc::clone(&clock),
            consensus: Arc::clone(&consensus),
            state: consensus.state(),
            monitor: Arc::clone(&monitor) as _,
            connector: Arc::clone(&connector),
        };
        let sizes = Arc::new(Sizes::new(usage::Parts {
            statuses: census.asker(Question::Status),
            rpc: rpc.clone(),
            consensus: Arc::clone(&consensus),
            connector: Arc::clone(&connector),
            store: Arc::clone(&self.store) as _,
            clock: Arc::clone(&clock),
        }));
        let parts = pintracker::Parts {
            me: self.id,
            whoami,
            store: Arc::clone(&self.store) as Arc<dyn Datastore>,
            consensus: Arc::clone(&consensus),
            connector: Arc::clone(&connector),
            others: match self.setup.heedless {
                true => answering(CopyState::Confirmed),
                false if self.setup.trusts_books => at_their_word(census.asker(Question::Status)),
                false => census.asker(Question::Confirm(0)),
            },
            statuses: match self.setup.heedless {
                true => answering(CopyState::Confirmed),
                false => census.asker(Question::Status),
            },
            quota: Some(Arc::clone(&sizes) as _),
            scrub_interval: settings.follow(&self.cluster_config()).map(|config| config.scrub_interval.get()),
            metrics: Arc::default(),
            clock: Arc::clone(&clock),
            entropy: Box::new(Chance::new(ground.chance.next())),
            tracer: Tracer::default(),
            limited: self.setup.is_limited.then_some(cluster_core::pinset::share::Reach::ForAll),
        };
        let tracker = Arc::new(stateless(&StatelessConfig::default(), parts));
        let tags = BTreeMap::from([("group".to_owned(), self.setup.region.to_owned())]);
        let tags = TagsConfig { tags, ..TagsConfig::default() };
        let informers: Vec<Arc<dyn Informer>> = vec![
            Arc::new(DiskInformer::new(DiskConfig::default(), rpc.clone(), Arc::clone(&clock))),
            Arc::new(TagsInformer::new(tags, self.id, Arc::clone(&clock))),
        ];
        let parts = cluster_peer::cluster::Parts {
            rpc: rpc.clone(),
            consensus: Arc::clone(&consensus),
            connector: Arc::clone(&connector),
            monitor: Arc::clone(&monitor) as Arc<dyn PeerMonitor>,
            allocator: Arc::new(BalancedAllocator::new(BalancedConfig::default())),
            informers,
            tracker: Arc::clone(&tracker) as _,
            sizes,
            clock,
            network: port as Arc<dyn Network>,
            store: Arc::clone(&self.store) as Arc<dyn Datastore>,
            tracer: Tracer::default(),
            settings: settings.clone(),
            configured_users: [CONFIGURED_USER.to_owned()].into(),
        };
        let cluster = Arc::new(MainCluster::new(self.cluster_config(), parts));
        let _off_if_the_disk_fails = cluster.open_feed(&Chance::new(0));
        gc_roots.bind(&(Arc::clone(&cluster) as _));
        let backups = self.backups(&rpc, &tasks, &settings, ground);
        rpc.bind(cluster.components(backups.clone().map(|backups| backups as _)));
        let mut components: Vec<Arc<dyn Component>> = vec![Arc::clone(&consensus) as _, Arc::clone(&monitor) as _];
        components.extend(node.map(|node| node as _));
        components.extend([Arc::clone(&tracker) as Arc<dyn Component>, Arc::clone(&cluster) as _]);
        components.extend(backups.map(|backups| backups as _));
        for component in &components {
            let (component, tasks) = (Arc::clone(component), tasks.clone());
            let started = ground.scheduler.complete(START_MAX, async move { component.start(&tasks).await });
            started.expect("a component starts").expect("it can");
        }
        if !self.setup.join.is_empty() {
            let (consensus, me) = (Arc::clone(&consensus), self.id);
            tasks.spawn_until_stopped("join", async move { drop(consensus.add_peer(me).await) });
        }
        self.running =
            Some(Running { monitor, group, tasks, rpc, cluster, consensus, tracker, connector, settings, components });
    }

    fn backups(
        &self,
        rpc: &Rpc,
        tasks: &TaskScope,
        settings: &Settings,
        ground: &Ground<'_>,
    ) -> Option<Arc<BackupComponent>> {
        let (locations, interval) = self.setup.backups.clone()?;
        let node = self.node.as_ref()?;
        let running = node.running.clone()?;
        let clock = Arc::clone(&self.clock) as Arc<dyn Clock>;
        let parts = cluster_backup::Parts {
            rpc: rpc.clone(),
            node: running.content().node(),
            adder: Arc::new(BlockAdder::new(rpc.clone(), running, tasks.clone(), Arc::clone(&clock))),
            locations,
            metrics: Arc::default(),
            store: Arc::clone(&self.store) as _,
            clock,
            entropy: Arc::new(Chance::new(ground.chance.next())),
            settings: settings.clone(),
            is_follower: self.setup.follows,
            scratch: node.folder(),
        };
        let config = BackupConfig {
            location: "s3://simulated".into(),
            interval,
            check_interval: GoDuration(interval.0 * 3),
            keep: 3,
            ..BackupConfig::default()
        };
        Some(Arc::new(BackupComponent::new(config, parts)))
    }

    fn cluster_config(&self) -> ClusterConfig {
        ClusterConfig {
            peername: format!("peer {}", self.id),
            replication_factor_min: self.setup.factor_min,
            replication_factor_max: self.setup.factor_max,
            disable_repinning: !self.setup.repins,
            repinning_delay: GoDuration(0),
            leave_timeout: GoDuration::from_secs(10),
            leave_on_shutdown: self.setup.leaves,
            follower_mode: self.setup.follows,
            pin_only_on_trusted_peers: self.setup.pins_at_trusted == Some(true),
            pin_only_on_untrusted_peers: self.setup.pins_at_trusted == Some(false),
            state_sync_interval: GoDuration::from_secs(60),
            pin_recover_interval: GoDuration::from_secs(120),
            follow_interval: self.setup.follow_interval,
            scrub_interval: self.setup.scrub_interval,
            trash_retention: self.setup.trash_retention,
            monitor_ping_interval: self.setup.ping_interval,
            ..ClusterConfig::default()
        }
    }

    fn crdt(
        &self,
        port: &Arc<Port>,
        monitor: Arc<PubsubMonitor>,
        rpc: &Rpc,
        ground: &Ground<'_>,
    ) -> Arc<dyn Consensus> {
        let mut config = CrdtConfig {
            trusted_peers: self.setup.trusted.clone(),
            rebroadcast_interval: self.setup.rebroadcast_interval,
            repair_interval: GoDuration::from_secs(60),
            ..CrdtConfig::default()
        };
        if self.setup.trims {
            config.compact_after = 4;
        }
        if self.setup.batches {
            (config.batching.max_batch_size, config.batching.max_batch_age) = (3, GoDuration::from_secs(4));
        }
        let store = Arc::clone(&self.store) as Arc<dyn Datastore>;
        let parts = cluster_crdt::Parts {
            me: self.id,
            state: Arc::new(ReplicaState::new(Arc::clone(&store))) as Arc<dyn StateRead>,
            store,
            clock: Arc::clone(&self.clock) as Arc<dyn Clock>,
            pubsub: Arc::clone(port) as Arc<dyn PubSub>,
            exchange: Arc::clone(port) as Arc<dyn BlockExchange>,
            entropy: Arc::new(Chance::new(ground.chance.next())),
            rpc: rpc.clone(),
            is_follower: self.setup.follows,
            members: Arc::new(move || monitor.senders("ping")),
            ping_interval: self.setup.ping_interval.get(),
            metrics: Arc::default(),
        };
        Arc::new(CrdtConsensus::new(config, parts).expect("names of peers"))
    }

    fn raft(&self, config: &RaftConfig, rpc: &Rpc, ground: &Ground<'_>) -> Arc<dyn Consensus> {
        let store = Arc::clone(&self.store) as Arc<dyn Datastore>;
        let parts = cluster_raft::Parts {
            me: self.id,
            state: Arc::new(DsState::open(Arc::clone(&store)).expect("a pinset")),
            store,
            courier: Arc::new(SimCourier { calls: RpcCourier(rpc.clone()), net: ground.net.clone() }),
            clock: Arc::clone(&self.clock) as Arc<dyn Clock>,
            entropy: Arc::new(Chance::new(ground.chance.next())),
            join: self.setup.join.clone(),
            backups: None,
        };
        Arc::new(RaftConsensus::new(config.clone(), parts))
    }

    /// Crashes the peer. What was not synced is lost, except for as much as the device happened to have stored. With
    /// `forgets`, the disk loses everything, even what was synced.
    pub(super) fn crash(&mut self, ground: &Ground<'_>, forgets: bool) {
        let Some(running) = self.running.take() else { return };
        let kept = ground.chance.below(self.store.unsynced() as u64 + 1) as usize;
        // The disk comes first, since nothing can be written while the tasks end.
        let indexed = self.node.is_some().then(|| indexed_end(&self.store));
        // A batch that is torn or has a flipped bit ends the journal.
        let left = self.store.crash_keeping(kept);
        if let Some((node, indexed)) = self.node.as_mut().zip(indexed) {
            node.tear(indexed.max(indexed_end(&left)), ground.chance);
        }
        self.store = Arc::new(if forgets { MemoryStore::new() } else { left });
        self.has_ended_broken |= std::mem::take(&mut self.disk_broken);
        ground.net.leave(&self.id);
        ground.directory.listed().rpcs.remove(&self.id);
        ground.scheduler.crash(running.group);
        running.rpc.unbind();
    }

    /// Sets how the disk misbehaves, until the peer is restarted.
    pub(super) fn set_disk(&mut self, fault: Option<DiskFault>, ground: &Ground<'_>) {
        let Some(running) = &self.running else { return };
        let (mut writes, mut syncs, mut delay) = (None, None, Duration::ZERO);
        match fault {
            Some(DiskFault::Full | DiskFault::FullFolders) => writes = Some(StoreError::Full("no space left".into())),
            Some(DiskFault::FailingSyncs) => syncs = Some(StoreError::Io("input/output error".into())),
            Some(DiskFault::Slow(longest)) => delay = longest,
            Some(DiskFault::Hanging) => delay = Duration::from_secs(3_600),
            None => {}
        }
        self.disk_broken = writes.is_some() || syncs.is_some();
        self.store.break_writes(writes);
        self.store.break_syncs(syncs);
        ground.scheduler.set_disk_delay(running.group, delay);
    }

    /// Makes all reads of the datastore fail with this error; `None` makes them work again.
    pub(super) fn break_reads(&self, error: Option<StoreError>) {
        self.store.break_reads(error);
    }

    /// Stops the peer in the regular way.
    pub(super) fn stop(&mut self, ground: &Ground<'_>) {
        let Some(running) = self.running.take() else { return };
        self.daemon.world().panics_at = None;
        let Running { group, tasks, rpc, components, .. } = running;
        let stopped = async move {
            for component in components.iter().rev() {
                component.shutdown().await;
            }
            tasks.stop().await;
            rpc.unbind();
        };
        ground.scheduler.complete(START_MAX, stopped).expect("a peer stops");
        ground.directory.listed().rpcs.remove(&self.id);
        ground.net.leave(&self.id);
        ground.scheduler.crash(group);
        self.node.iter_mut().for_each(|node| node.running = None);
        self.has_ended_broken |= self.disk_broken;
        self.store =
            Arc::new(if std::mem::take(&mut self.disk_broken) { self.store.crash() } else { self.store.reopen() });
    }

    /// The peers that this one trusts; `None` if it trusts all.
    fn trusted(&self) -> Option<BTreeSet<PeerId>> {
        let names = &self.setup.trusted;
        (!names.iter().any(|name| name == "*")).then(|| names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Checks the search indexes and the change feed against the pinset.
    pub(super) fn check_derived(&self) -> Result<(), String> {
        let Some(running) = &self.running else { return Ok(()) };
        super::derived::check(
            &*self.store,
            &running.consensus.state().requests_page(None, 10_000).expect("the disk works"),
        )
    }

    /// What the invariants check.
    pub(super) fn view(&self, directory: &Directory) -> Option<PeerView> {
        let running = self.running.as_ref()?;
        let pins = running.consensus.state().page(None, 10_000).ok()?;
        let (mut rows, mut index) = (BTreeSet::new(), Vec::new());
        let mut pins_in_index = 0;
        let read = self.store.scan_prefix(Table::Status, &[], &mut |key, row| {
            if Row::decode(row).is_some_and(|row| row.waiting.is_some()) {
                rows.extend(Cid::from_sort_key(key).ok());
            }
            ControlFlow::Continue(())
        });
        let listed = self.store.scan_prefix(Table::Attention, &[], &mut |key, _| {
            if let Some((class, _, cid)) = read_attention_key(key) {
                index.push(cid);
                pins_in_index += u64::from(matches!(class, Class::Priority | Class::Repair | Class::Normal));
            }
            ControlFlow::Continue(())
        });
        read.and(listed).ok()?;
        Some(PeerView {
            is_behind: self.setup.raft.is_none() && !running.consensus.behind().is_zero(),
            pins: pins.into_iter().map(|pin| (pin.cid, pin)).collect(),
            digest: running.consensus.state().digest().ok()?,
            held: self.daemon.world().pins.clone(),
            waiting_rows: rows,
            waiting_index: index,
            queue_len: running.tracker.pin_queue_len(),
            pins_in_index,
            answered: directory.take_answered(&self.id),
            trusts: self.trusted(),
        })
    }
}

/// A peer ID that is the same in every run. It is short, because long ones take a quarter of a simulation's time for
/// base58.
pub(super) fn name_of(number: usize) -> PeerId {
    PeerId::from_bytes(&[0, 1, u8::try_from(number).unwrap_or(255)]).expect("a name")
}
