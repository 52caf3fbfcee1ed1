//! Runs the contract suite on every informer, and tests their weights.

use crate::answers::answering;
use cluster_component::component::{Consensus, Informer, IpfsConnector, PeerMonitor, PinTracker};
use cluster_component::ports::{Clock, Entropy, PubSub};
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_component::trace::Tracer;
use cluster_datastore::MemoryStore;
use cluster_peer::allocator::balanced::{BalancedAllocator, BalancedConfig};
use cluster_peer::cluster::{self, ClusterConfig, MainCluster};
use cluster_peer::informer::disk::{DiskConfig, DiskInformer};
use cluster_peer::informer::numpin::{NumPinConfig, NumPinInformer};
use cluster_peer::informer::pinqueue::{PinQueueConfig, PinQueueInformer};
use cluster_peer::informer::tags::{TagsConfig, TagsInformer};
use cluster_peer::monitor::pubsubmon::{self, PubsubMonitor, PubsubmonConfig};
use cluster_peer::pintracker::{self, StatelessConfig, stateless};
use cluster_peer::state::dsstate::DsState;
use cluster_peer::usage::{self, Sizes};
use cluster_testkit::{Chance, FakeConnector, FakeConsensus, ManualClock, Net, TokioSpawn, contract};
use cluster_types::copies::CopyState;
use cluster_types::{IpfsId, IpfsPinStatus, PeerId, Pin, PinOptions, RepoStat};
use futures::poll;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// A peer for the informers to ask, with a fake daemon.
pub(crate) struct World {
    pub(crate) rpc: Rpc,
    pub(crate) daemon: Arc<FakeConnector>,
    pub(crate) consensus: Arc<FakeConsensus<DsState>>,
    pub(crate) tracker: Arc<dyn PinTracker>,
    pub(crate) clock: Arc<ManualClock>,
}

impl World {
    pub(crate) fn new() -> Self {
        let (me, clock) = (PeerId::random(), Arc::new(ManualClock::default()));
        let (rpc, daemon) = (Rpc::new(me), Arc::new(FakeConnector::default()));
        let fake = Arc::new(FakeConsensus::new(me, Arc::new(DsState::empty(MemoryStore::volatile()))));
        let consensus = Arc::clone(&fake) as Arc<dyn Consensus>;
        let connector = Arc::clone(&daemon) as Arc<dyn IpfsConnector>;
        let port = Net::new(0, Arc::clone(&clock) as Arc<dyn Clock>, Arc::new(TokioSpawn)).join(me);
        let pubsub = Arc::clone(&port) as Arc<dyn PubSub>;
        let parts = pubsubmon::Parts { me, clock: Arc::clone(&clock) as Arc<dyn Clock>, pubsub };
        let monitor: Arc<dyn PeerMonitor> = Arc::new(PubsubMonitor::new(PubsubmonConfig::default(), parts));
        let entropy: Box<dyn Entropy> = Box::new(Chance::new(1));
        let parts = pintracker::Parts {
            me,
            whoami: Arc::new(|| (String::new(), IpfsId::default())),
            store: Arc::new(MemoryStore::new()),
            consensus: Arc::clone(&consensus),
            connector: Arc::clone(&connector),
            others: answering(CopyState::Confirmed),
            statuses: answering(CopyState::Confirmed),
            quota: None,
            scrub_interval: std::time::Duration::ZERO.into(),
            metrics: Arc::default(),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            entropy,
            tracer: Tracer::default(),
            limited: None,
        };
        let tracker = Arc::new(stateless(&StatelessConfig::default(), parts));
        let sizes = Arc::new(Sizes::new(usage::Parts {
            statuses: answering(CopyState::Whole),
            rpc: rpc.clone(),
            consensus: Arc::clone(&consensus),
            connector: Arc::clone(&connector),
            store: Arc::new(MemoryStore::new()),
            clock: Arc::clone(&clock) as _,
        }));
        let parts = cluster::Parts {
            tracker: Arc::clone(&tracker) as _,
            sizes,
            rpc: rpc.clone(),
            consensus: Arc::clone(&consensus),
            connector: Arc::clone(&connector),
            monitor: Arc::clone(&monitor),
            allocator: Arc::new(BalancedAllocator::new(BalancedConfig::default())),
            informers: Vec::new(),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            network: port,
            store: Arc::new(MemoryStore::new()),
            tracer: Tracer::default(),
            settings: Default::default(),
            configured_users: Default::default(),
        };
        let cluster = Arc::new(MainCluster::new(ClusterConfig::default(), parts));
        rpc.bind(cluster.components(None));
        Self { rpc, daemon, consensus: fake, tracker, clock }
    }

    pub(crate) fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock) as Arc<dyn Clock>
    }
}

#[tokio::test]
async fn every_informer_keeps_the_contract() {
    let world = World::new();
    let (rpc, clock) = (|| world.rpc.clone(), || world.clock());
    let disk = DiskInformer::new(DiskConfig::default(), rpc(), clock());
    let numpin = NumPinInformer::new(NumPinConfig::default(), rpc(), clock());
    let queue = PinQueueInformer::new(PinQueueConfig::default(), rpc(), clock());
    let tags = TagsInformer::new(TagsConfig::default(), world.rpc.me(), clock());
    let run = async |informer: &dyn Informer, fail: Option<&dyn Fn()>| {
        contract::informer::run(informer, world.rpc.me(), &*world.clock, fail).await;
    };

    for informer in [&disk as &dyn Informer, &numpin] {
        world.daemon.set_down(false);
        run(informer, Some(&|| world.daemon.set_down(true))).await;
    }
    // These do not need the daemon, which is down now.
    run(&tags, None).await;
    run(&queue, Some(&|| world.rpc.unbind())).await;
}

/// Allocators choose the peers with the largest weight first. With the wrong sign, the fullest peer would get the most
/// pins.
#[tokio::test]
async fn more_space_and_less_work_give_a_higher_weight() {
    let world = World::new();
    let (rpc, clock, me) = (|| world.rpc.clone(), || world.clock(), world.rpc.me());
    world.daemon.world().repo = RepoStat { repo_size: 3_000, storage_max: 10_000 };
    world.daemon.world().pins.insert(contract::cid(0), IpfsPinStatus::Recursive);
    for number in 1..=5 {
        let pin = Pin { allocations: vec![me], ..Pin::new(contract::cid(number), PinOptions::default()) };
        world.tracker.track(pin).await.expect("it waits");
    }

    let by_size = DiskConfig { metric_type: "reposize".into(), ..DiskConfig::default() };
    let by_twos = PinQueueConfig { weight_bucket_size: 2, ..PinQueueConfig::default() };
    let informers: [(&dyn Informer, &str, &str, i64); 4] = [
        (&DiskInformer::new(DiskConfig::default(), rpc(), clock()), "freespace", "7000", 7_000),
        (&DiskInformer::new(by_size, rpc(), clock()), "reposize", "3000", -3_000),
        (&PinQueueInformer::new(by_twos, rpc(), clock()), "pinqueue", "5", -2),
        (&NumPinInformer::new(NumPinConfig::default(), rpc(), clock()), "numpin", "1", -1),
    ];

    for (informer, name, value, weight) in informers {
        let metric = &informer.metrics().await[0];
        assert_eq!((metric.name.as_str(), metric.value.as_str(), metric.weight), (name, value, weight));
    }
}

/// A large repository needs time to report its size. If the metric expired before it was published, the peer would get
/// no pins.
#[tokio::test]
async fn the_lifetime_of_a_metric_starts_after_the_measurement() {
    let world = World::new();
    let disk = DiskInformer::new(DiskConfig::default(), world.rpc.clone(), world.clock());
    world.daemon.set_halted(true);
    let mut asked = pin!(disk.metrics());
    assert!(poll!(&mut asked).is_pending());

    world.clock.advance(Duration::from_secs(40));
    world.daemon.set_halted(false);

    let now = world.clock.now().wall;
    assert_eq!(asked.await[0].expire, now.saturating_add(Duration::from_secs(30)));
}

/// If a hanging daemon blocked the pings, the other peers would consider this one dead after half a minute.
#[tokio::test]
async fn a_peer_whose_daemon_hangs_still_answers() {
    let world = World::new();
    world.daemon.set_halted(true);
    let mut asked = pin!(world.rpc.call::<Cluster::ID>(Target::Local, ()));
    assert!(poll!(&mut asked).is_pending());

    world.clock.advance(Duration::from_secs(5));

    let info = asked.await.expect("this peer answers");
    assert_eq!(info.ipfs.error, "the IPFS daemon did not answer within 5 s");
}
