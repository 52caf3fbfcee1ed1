//! Runs the contract suite on both trackers, and tests what each of them remembers after a restart.

mod faults;
mod forgotten;
mod integrity;
mod searches;

use crate::answers::answering;
use bytes::Bytes;
use cluster_component::component::{Component, Consensus, IpfsConnector, PinTracker, PinsetChange, State};
use cluster_component::errors::{ConnectorError, TrackerError};
use cluster_component::ports::{Clock, Entropy};
use cluster_component::tasks::TaskScope;
use cluster_component::trace::Tracer;
use cluster_core::pinset::share::Reach;
use cluster_core::tracker::machine::read;
use cluster_datastore::MemoryStore;
use cluster_peer::census::AskPeer;
use cluster_peer::pintracker::{MapTrackerConfig, Parts, StatelessConfig, TrackerComponent, maptracker, stateless};
use cluster_peer::state::dsstate::DsState;
use cluster_testkit::contract::tracker::Subject;
use cluster_testkit::contract::{self, cid, pin};
use cluster_testkit::{FakeConnector, FakeConsensus, ManualClock, TokioSpawn, eventually, until_idle};
use cluster_types::copies::CopyState;
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use cluster_types::{Cid, IpfsId, IpfsPinStatus, PeerId, Pin, TrackerStatus};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use std::sync::Arc;
use std::time::Duration;

struct NoChance;

impl Entropy for NoChance {
    fn next_u64(&self) -> u64 {
        0
    }
}

/// What a peer has around its tracker. The tracker itself is created again at each start.
struct World {
    me: PeerId,
    store: Arc<MemoryStore>,
    daemon: Arc<FakeConnector>,
    consensus: Arc<FakeConsensus<DsState>>,
    clock: Arc<ManualClock>,
    /// What other peers report about pins.
    others: AskPeer,
}

impl World {
    fn new() -> Self {
        let me = PeerId::random();
        Self {
            me,
            store: Arc::new(MemoryStore::new()),
            daemon: Arc::new(FakeConnector::default()),
            consensus: Arc::new(FakeConsensus::new(me, Arc::new(DsState::empty(MemoryStore::volatile())))),
            clock: Arc::new(ManualClock::default()),
            others: answering(CopyState::Confirmed),
        }
    }

    fn parts(&self) -> Parts {
        Parts {
            me: self.me,
            whoami: Arc::new(|| ("peer".into(), IpfsId { id: None, addresses: Vec::new() })),
            store: Arc::clone(&self.store) as Arc<dyn Datastore>,
            consensus: Arc::clone(&self.consensus) as Arc<dyn Consensus>,
            connector: Arc::clone(&self.daemon) as Arc<dyn IpfsConnector>,
            others: Arc::clone(&self.others),
            statuses: Arc::clone(&self.others),
            quota: None,
            scrub_interval: Duration::ZERO.into(),
            metrics: Arc::default(),
            clock: Arc::clone(&self.clock) as Arc<dyn Clock>,
            entropy: Box::new(NoChance),
            tracer: Tracer::default(),
            limited: None,
        }
    }

    /// Creates and starts a tracker. Returns it with its tasks.
    async fn start(&self, make: fn(Parts) -> TrackerComponent) -> (Arc<dyn PinTracker>, TaskScope) {
        let tracker = Arc::new(make(self.parts()));
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        Arc::clone(&tracker).start(&tasks).await.expect("started");
        (tracker, tasks)
    }
}

fn on_disk(parts: Parts) -> TrackerComponent {
    stateless(&StatelessConfig::default(), parts)
}

fn in_memory(parts: Parts) -> TrackerComponent {
    maptracker(&MapTrackerConfig::default(), parts)
}

fn subject(make: fn(Parts) -> TrackerComponent) -> BoxFuture<'static, Subject> {
    async move {
        let world = World::new();
        let (tracker, _tasks) = world.start(make).await;
        // The time goes on while the test waits, so that work which was postponed is done.
        let clock = Arc::clone(&world.clock);
        drop(tokio::spawn(async move {
            loop {
                clock.advance(Duration::from_millis(100));
                tokio::task::yield_now().await;
            }
        }));
        let change = {
            let consensus = Arc::clone(&world.consensus);
            Arc::new(move |change| consensus.change(change).expect("changed"))
        };
        let other = Arc::clone(&change);
        Subject {
            tracker,
            daemon: world.daemon,
            log_pin: Box::new(move |pin| change(PinsetChange::Pinned(Arc::new(pin)))),
            log_unpin: Box::new(move |cid| other(PinsetChange::Unpinned(cid))),
            state: world.consensus.state(),
        }
    }
    .boxed()
}

#[tokio::test]
async fn the_tracker_with_its_index_on_disk_keeps_the_contract() {
    contract::tracker::run(&mut || subject(on_disk)).await;
}

#[tokio::test]
async fn the_tracker_with_its_index_in_memory_keeps_the_contract() {
    contract::tracker::run(&mut || subject(in_memory)).await;
}

async fn status(tracker: &Arc<dyn PinTracker>, number: u64) -> TrackerStatus {
    tracker.status(&cid(number)).await.status.status
}

fn is_pinned(tracker: &Arc<dyn PinTracker>, number: u64) -> bool {
    status(tracker, number).now_or_never() == Some(TrackerStatus::PINNED)
}

/// A pin that is allocated to another peer.
fn elsewhere(number: u64) -> Pin {
    let mut pin = pin(number, "p");
    pin.allocations = vec![PeerId::random()];
    (pin.options.replication_factor_min, pin.options.replication_factor_max) = (1, 1);
    pin
}

/// At a start, the daemon must not be asked about each of a million CIDs that it has pinned already.
#[tokio::test]
async fn the_index_in_memory_is_rebuilt_from_the_pins_of_the_daemon() {
    let world = World::new();
    for number in 0..30 {
        world.consensus.log_pin(pin(number, "p")).await.expect("pinned");
        world.daemon.world().pins.insert(cid(number), IpfsPinStatus::Recursive);
    }
    world.daemon.world().pins.remove(&cid(7));

    let (tracker, tasks) = world.start(in_memory).await;
    eventually("all are held", || world.daemon.holds(&cid(7)).is_some()).await;
    eventually("all are at rest", || (0..30).all(|number| is_pinned(&tracker, number))).await;

    let asked: Vec<_> = world.daemon.world().calls.iter().filter(|call| call.starts_with("pin b")).cloned().collect();
    assert_eq!(asked, [format!("pin {}", cid(7))]);
    assert_eq!(status(&tracker, 3).await, TrackerStatus::PINNED);
    tasks.stop().await;
}

/// Until the daemon answers, pins have no rows. A pin that is removed or moved to another peer in that time must still
/// be unpinned at the daemon.
#[tokio::test]
async fn a_pin_removed_before_the_daemon_answers_is_unpinned() {
    let world = World::new();
    for number in 1..4 {
        world.consensus.log_pin(pin(number, "p")).await.expect("pinned");
        world.daemon.world().pins.insert(cid(number), IpfsPinStatus::Recursive);
    }
    world.daemon.set_down(true);
    let (tracker, tasks) = world.start(in_memory).await;
    until_idle().await;

    world.consensus.log_unpin(&cid(1)).await.expect("unpinned");
    world.consensus.log_pin(elsewhere(2)).await.expect("changed");
    let failed = || status(&tracker, 1).now_or_never() == Some(TrackerStatus::UNPIN_ERROR);
    eventually("the daemon does not answer", failed).await;
    world.daemon.set_down(false);
    world.clock.advance(Duration::from_secs(5));

    let both_gone = || {
        world.clock.advance(Duration::from_millis(1));
        [1, 2].iter().all(|number| world.daemon.holds(&cid(*number)).is_none())
    };
    eventually("both are unpinned", both_gone).await;
    assert!(world.daemon.holds(&cid(3)).is_some());
    tasks.stop().await;
}

/// CIDs that still had to be unpinned when the process ended are known only to the index on disk.
#[tokio::test]
async fn only_the_index_on_disk_remembers_pending_unpins() {
    for (make, remembers) in [(on_disk as fn(Parts) -> TrackerComponent, true), (in_memory, false)] {
        let world = World::new();
        world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
        let (tracker, tasks) = world.start(make).await;
        eventually("it is held", || world.daemon.holds(&cid(1)).is_some()).await;
        eventually("that is known", || is_pinned(&tracker, 1)).await;
        world.daemon.world().stuck.insert(cid(1), ConnectorError::Refused("busy".into()));
        world.consensus.log_unpin(&cid(1)).await.expect("unpinned");
        world.clock.advance(Duration::from_secs(2));
        let failed = || status(&tracker, 1).now_or_never() == Some(TrackerStatus::UNPIN_ERROR);
        eventually("unpinning failed", failed).await;
        tracker.shutdown().await;
        tasks.stop().await;

        world.daemon.world().stuck.clear();
        let (tracker, tasks) = world.start(make).await;
        if remembers {
            world.clock.advance(Duration::from_secs(600));
            eventually("it is unpinned", || world.daemon.holds(&cid(1)).is_none()).await;
        } else {
            assert_eq!(status(&tracker, 1).await, TrackerStatus::UNPINNED);
        }
        tasks.stop().await;
    }
}

/// A retry would unpin content that should stay as soon as the configuration allowed it.
#[tokio::test]
async fn a_forbidden_unpin_is_not_retried() {
    let world = World::new();
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    let (tracker, tasks) = world.start(on_disk).await;
    eventually("that is known", || is_pinned(&tracker, 1)).await;
    world.daemon.world().stuck.insert(cid(1), ConnectorError::Forbidden("no".into()));

    world.consensus.log_unpin(&cid(1)).await.expect("unpinned");
    world.clock.advance(Duration::from_secs(2));

    let is_forgotten = || read(&*world.store, &cid(1)).is_ok_and(|row| row.is_none());
    eventually("it has no row any more", is_forgotten).await;
    assert_eq!(status(&tracker, 1).await, TrackerStatus::UNPINNED);
    assert!(world.daemon.holds(&cid(1)).is_some());
    tasks.stop().await;
}

/// This can happen if a pin is missing from the pinset for a moment.
#[tokio::test]
async fn a_pin_that_never_reached_the_daemon_is_not_reported_as_pinned() {
    let world = World::new();
    let (tracker, tasks) = world.start(on_disk).await;
    // Wait until no comparison runs any more, since it would correct the status.
    until_idle().await;

    tracker.track(pin(1, "p")).await.expect("tracked");
    let row = || read(&*world.store, &cid(1)).expect("read").expect("a row");
    eventually("it was looked for", || row().status != TrackerStatus::PIN_QUEUED).await;
    assert_eq!(row().status, TrackerStatus::PIN_ERROR);

    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    world.clock.advance(Duration::from_secs(2));
    eventually("it is held", || world.daemon.holds(&cid(1)).is_some()).await;
    tasks.stop().await;
}

/// In these tests, the clock moves only when the test advances it.
#[tokio::test]
async fn nothing_is_retried_before_it_is_due() {
    let world = World::new();
    world.daemon.world().unpinnable.insert(cid(1), "no".into());
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    let (tracker, tasks) = world.start(in_memory).await;
    let failed = || status(&tracker, 1).now_or_never() == Some(TrackerStatus::PIN_ERROR);
    eventually("pinning failed", failed).await;

    world.daemon.world().unpinnable.clear();
    world.clock.advance(Duration::from_millis(900));
    until_idle().await;
    assert_eq!(status(&tracker, 1).await, TrackerStatus::PIN_ERROR);

    world.clock.advance(Duration::from_secs(2));
    eventually("it is held", || world.daemon.holds(&cid(1)).is_some()).await;
    tasks.stop().await;
}

/// If somebody unpins a CID at the daemon, recovering must notice that at once.
#[tokio::test]
async fn recovering_finds_pins_that_the_daemon_lost() {
    let world = World::new();
    for number in 1..4 {
        world.consensus.log_pin(pin(number, "p")).await.expect("pinned");
    }
    let (tracker, tasks) = world.start(on_disk).await;
    let all_held = || {
        world.clock.advance(Duration::from_millis(100));
        (1..4).all(|number| is_pinned(&tracker, number))
    };
    eventually("all are held", &all_held).await;
    world.daemon.world().pins.remove(&cid(2));

    let pages: Vec<_> = Arc::clone(&tracker).recover_all().collect().await;

    let again: Vec<Cid> = pages.into_iter().flat_map(|page| page.expect("a page")).map(|info| info.cid).collect();
    assert_eq!(again, [cid(2)]);
    eventually("it is held again", all_held).await;
    tasks.stop().await;
}

#[tokio::test]
async fn recovering_without_the_list_of_the_daemon_retries_failed_pins_and_then_fails() {
    let world = World::new();
    world.daemon.world().unpinnable.insert(cid(1), "no".into());
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    let (tracker, tasks) = world.start(on_disk).await;
    eventually("it has failed", || status(&tracker, 1).now_or_never() == Some(TrackerStatus::PIN_ERROR)).await;
    world.daemon.set_down(true);

    let mut pages: Vec<_> = Arc::clone(&tracker).recover_all().collect().await;

    let last = pages.pop();
    assert!(matches!(last, Some(Err(TrackerError::Daemon(_)))), "{last:?}");
    let again: Vec<Cid> = pages.into_iter().flat_map(|page| page.expect("a page")).map(|info| info.cid).collect();
    assert_eq!(again, [cid(1)]);
    tasks.stop().await;
}

/// The comparison must not wait for the first regular recovery, which can be a day later.
#[tokio::test]
async fn a_daemon_that_starts_after_its_peer_is_still_compared() {
    let world = World::new();
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    let (tracker, tasks) = world.start(on_disk).await;
    let is_held = || {
        world.clock.advance(Duration::from_millis(100));
        is_pinned(&tracker, 1)
    };
    eventually("it is held", is_held).await;
    tasks.stop().await;
    world.daemon.world().pins.remove(&cid(1));
    world.daemon.set_down(true);

    let (_tracker, tasks) = world.start(on_disk).await;
    until_idle().await;
    world.daemon.set_down(false);

    let is_found = || {
        world.clock.advance(Duration::from_secs(60));
        world.daemon.holds(&cid(1)).is_some()
    };
    eventually("it is held again", is_found).await;
    tasks.stop().await;
}

/// Another peer can write anything into the pinset, including a value that is not a pin.
#[tokio::test]
async fn a_pin_that_cannot_be_read_does_not_keep_others_from_being_compared() {
    let world = World::new();
    let state = Arc::new(DsState::open(Arc::clone(&world.store) as Arc<dyn Datastore>).expect("opened"));
    let consensus = Arc::new(FakeConsensus::new(world.me, Arc::clone(&state)));
    consensus.log_pin(pin(1, "p")).await.expect("pinned");
    let parts = Parts { consensus: Arc::clone(&consensus) as Arc<dyn Consensus>, ..world.parts() };
    let (tracker, tasks) = (Arc::new(on_disk(parts)), TaskScope::new(Arc::new(TokioSpawn)));
    Arc::clone(&tracker).start(&tasks).await.expect("started");
    eventually("it is held", || world.daemon.holds(&cid(1)).is_some()).await;

    let mut garbage = Batch::new();
    garbage.put(Table::Pins, cid(1).sort_key(), vec![0xff]);
    world.store.write(garbage).expect("written");
    state.apply(&[PinsetChange::Pinned(Arc::new(pin(2, "p")))], Bytes::new()).expect("pinned");
    consensus.request_resync();

    let is_found = || {
        world.clock.advance(Duration::from_millis(100));
        world.daemon.holds(&cid(2)).is_some()
    };
    eventually("the other one is found", is_found).await;
    assert!(world.daemon.holds(&cid(1)).is_some(), "it stays as it was");
    tasks.stop().await;
}

async fn listed(tracker: &Arc<dyn PinTracker>, filter: TrackerStatus) -> Vec<(Cid, TrackerStatus)> {
    let pages: Vec<_> = Arc::clone(tracker).status_all(filter).collect().await;
    let infos = pages.into_iter().flat_map(|page| page.expect("a page"));
    infos.map(|info| (info.cid, info.status.status)).collect()
}

/// The pins must not be listed as pinned.
#[tokio::test]
async fn listing_returns_the_error_of_a_daemon_that_is_down() {
    let world = World::new();
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    let (tracker, tasks) = world.start(on_disk).await;
    eventually("it is held", || world.daemon.holds(&cid(1)).is_some()).await;
    let questions = || world.daemon.world().calls.iter().filter(|call| *call == "id").count();
    assert_eq!(listed(&tracker, TrackerStatus::UNDEFINED).await.len(), 1);
    assert_eq!(listed(&tracker, TrackerStatus::PINNED).await.len(), 1);
    assert_eq!(questions(), 1, "concurrent lists share one request");

    world.daemon.set_down(true);
    world.clock.advance(Duration::from_secs(1));
    let pages: Vec<_> = Arc::clone(&tracker).status_all(TrackerStatus::UNDEFINED).collect().await;
    let [Err(error)] = &pages[..] else { panic!("{pages:?}") };
    assert_eq!(error.to_string(), "could not get pinset from IPFS: pin_ls: connection refused");
    // The peer knows by itself which pins it is working on.
    assert_eq!(listed(&tracker, TrackerStatus::QUEUED).await, []);

    world.daemon.set_down(false);
    world.clock.advance(Duration::from_secs(1));
    assert_eq!(listed(&tracker, TrackerStatus::UNDEFINED).await, [(cid(1), TrackerStatus::PINNED)]);
    tasks.stop().await;
}

fn in_listing_order(numbers: impl IntoIterator<Item = u64>) -> Vec<Cid> {
    let mut cids: Vec<Cid> = numbers.into_iter().map(cid).collect();
    cids.sort_by_key(Cid::sort_key);
    cids
}

/// Before the first comparison with the pinset, the index has no rows for the pins.
#[tokio::test]
async fn pins_without_rows_are_listed_as_queued_before_the_first_comparison() {
    for make in [on_disk as fn(Parts) -> TrackerComponent, in_memory] {
        let world = World::new();
        for number in 0..2_500 {
            world.consensus.log_pin(pin(number, "p")).await.expect("pinned");
        }

        // No task of the tracker has run yet, because this test has only one thread.
        let (tracker, tasks) = world.start(make).await;
        let queued = listed(&tracker, TrackerStatus::QUEUED).await;

        let expected = in_listing_order(0..2_500).into_iter().map(|cid| (cid, TrackerStatus::PIN_QUEUED));
        assert_eq!(queued, expected.collect::<Vec<_>>());
        tasks.stop().await;
    }
}

/// Work starts when its row is durable. If it is cancelled before that, it must not start: it would end after the work
/// that has replaced it.
#[tokio::test]
async fn work_that_is_cancelled_before_it_starts_does_not_start() {
    let world = World::new();
    let (tracker, tasks) = world.start(on_disk).await;
    world.consensus.log_pin(pin(2, "p")).await.expect("pinned");
    eventually("it works", || world.daemon.holds(&cid(2)).is_some()).await;

    let (state, order, clock) = (Arc::clone(&world.consensus), Arc::clone(&tracker), Arc::clone(&world.clock));
    let unpinned = move || {
        clock.advance(Duration::from_millis(1));
        state.change(PinsetChange::Unpinned(cid(1))).expect("changed");
        order.untrack(&cid(1)).now_or_never().expect("at once").expect("untracked");
    };
    world.store.during_next_sync(unpinned);
    // No two pins are due at the same moment.
    world.clock.advance(Duration::from_millis(1));
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    let asked = |call: String| world.daemon.world().calls.contains(&call);
    eventually("it is unpinned", || asked(format!("unpin {}", cid(1)))).await;
    until_idle().await;

    assert!(!asked(format!("pin {}", cid(1))), "{:?}", world.daemon.world().calls);
    assert_eq!(tracker.status(&cid(1)).await.status.status, TrackerStatus::UNPINNED);
    tasks.stop().await;
}

/// An upload stores the blocks before the pin comes, and nobody else may have them.
#[tokio::test]
async fn a_pin_reallocated_before_it_is_pinned_is_pinned_here_until_others_hold_it() {
    for others_hold_it in [false, true] {
        let mut world = World::new();
        world.others = answering(if others_hold_it { CopyState::Confirmed } else { CopyState::Silent });
        world.daemon.hold(cid(1));
        let (tracker, tasks) = world.start(on_disk).await;
        world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
        let asked = |call: &str| world.daemon.world().calls.contains(&format!("{call} {}", cid(1)));
        eventually("it is being pinned", || asked("pin")).await;

        world.consensus.log_pin(elsewhere(1)).await.expect("changed");
        eventually("it is remote", || status(&tracker, 1).now_or_never() == Some(TrackerStatus::REMOTE)).await;
        world.daemon.let_go(&cid(1));
        let settled = || {
            world.clock.advance(Duration::from_millis(100));
            asked("pinned") && world.daemon.holds(&cid(1)).is_none() == others_hold_it
        };
        eventually("it is kept as long as it is needed", settled).await;
        tasks.stop().await;
    }
}

/// The pin can be allocated here again before the tracker receives that change. It must not be unpinned then.
#[tokio::test]
async fn a_pin_allocated_here_again_is_not_unpinned_before_the_tracker_is_notified() {
    let (mut world, state) = (World::new(), Arc::new(DsState::empty(MemoryStore::volatile())));
    world.consensus = Arc::new(FakeConsensus::new(world.me, Arc::clone(&state)));
    world.others = answering(CopyState::Silent);
    let (tracker, tasks) = world.start(on_disk).await;
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    eventually("it is held", || world.daemon.holds(&cid(1)).is_some()).await;
    world.consensus.log_pin(elsewhere(1)).await.expect("changed");
    let says = |text: &str| {
        world.clock.advance(Duration::from_secs(1));
        tracker.status(&cid(1)).now_or_never().is_some_and(|item| item.status.error.contains(text))
    };
    eventually("it is kept", || says("kept for now")).await;

    state.apply(&[PinsetChange::Pinned(Arc::new(pin(1, "p")))], Bytes::new()).expect("changed");

    eventually("unpinning was refused", || says("belongs to this peer again")).await;
    assert!(world.daemon.holds(&cid(1)).is_some());
    tasks.stop().await;
}

/// Pins are queued in the order in which they are due, but must be listed in the listing order, because other peers
/// merge such lists.
#[tokio::test]
async fn failed_pins_and_pending_unpins_are_listed_in_the_listing_order() {
    let world = World::new();
    let (tracker, tasks) = world.start(on_disk).await;
    world.consensus.log_pin(pin(99, "p")).await.expect("pinned");
    eventually("it is held", || world.daemon.holds(&cid(99)).is_some()).await;
    world.daemon.world().stuck.insert(cid(99), ConnectorError::Refused("busy".into()));
    for number in (0..20).rev() {
        world.daemon.world().unpinnable.insert(cid(number), "no".into());
        world.consensus.log_pin(pin(number, "p")).await.expect("pinned");
        world.clock.advance(Duration::from_millis(10));
    }
    world.consensus.log_unpin(&cid(99)).await.expect("unpinned");
    let working = TrackerStatus::QUEUED | TrackerStatus::PINNING | TrackerStatus::UNPINNING | TrackerStatus::ERROR;
    let all_known = || listed(&tracker, working).now_or_never().is_some_and(|list| list.len() == 21);
    eventually("all have rows", all_known).await;

    let cids: Vec<Cid> = listed(&tracker, working).await.into_iter().map(|(cid, _)| cid).collect();
    assert_eq!(cids, in_listing_order((0..20).chain([99])));
    tasks.stop().await;
}

/// As in the reference. Allocators give fewer pins to a peer with a long queue, and a pin that fails repeatedly does
/// not keep others waiting.
#[tokio::test]
async fn the_queue_length_excludes_running_and_failed_pins() {
    let world = World::new();
    let one_by_one = |parts| stateless(&StatelessConfig { concurrent_pins: 1, ..StatelessConfig::default() }, parts);
    let (tracker, tasks) = world.start(one_by_one).await;
    let reaches = async |number: u64, wanted: TrackerStatus| {
        eventually("it has the status", || status(&tracker, number).now_or_never() == Some(wanted)).await;
        world.clock.advance(Duration::from_millis(1));
    };
    world.daemon.world().unpinnable.insert(cid(1), "no".into());
    world.consensus.log_pin(pin(1, "fails")).await.expect("pinned");
    reaches(1, TrackerStatus::PIN_ERROR).await;
    world.daemon.hold(cid(2));
    world.consensus.log_pin(pin(2, "slow")).await.expect("pinned");
    reaches(2, TrackerStatus::PINNING).await;

    for number in [3, 4, 5] {
        world.consensus.log_pin(pin(number, "waits")).await.expect("pinned");
    }

    let is_counted = || read(&*world.store, &cid(5)).expect("read").is_some();
    eventually("all have a row", is_counted).await;
    assert_eq!(tracker.pin_queue_len(), 3);
    tasks.stop().await;
}

/// After a full disk, pins must not stay `pinning` forever, and pins made in the meantime must not wait for the next
/// regular comparison.
#[tokio::test]
async fn results_and_changes_are_not_lost_while_the_index_is_unusable() {
    let world = World::new();
    let (tracker, tasks) = world.start(on_disk).await;
    for number in 1..=5 {
        world.daemon.hold(cid(number));
        world.consensus.log_pin(pin(number, "p")).await.expect("pinned");
    }
    let all_begun = || {
        world.clock.advance(Duration::from_millis(1));
        (1..=5).all(|number| status(&tracker, number).now_or_never() == Some(TrackerStatus::PINNING))
    };
    eventually("all are being pinned", all_begun).await;
    let full = || Some(StoreError::Full("no space left".into()));
    world.store.break_writes(full());
    world.consensus.log_pin(pin(6, "p")).await.expect("pinned");
    until_idle().await;

    world.store.break_reads(full());
    (1..=5).for_each(|number| world.daemon.let_go(&cid(number)));
    until_idle().await;
    world.store.break_reads(None);
    world.store.break_writes(None);

    let all_pinned = || {
        world.clock.advance(Duration::from_millis(100));
        (1..=6).all(|number| is_pinned(&tracker, number))
    };
    eventually("all are pinned", all_pinned).await;
    tasks.stop().await;
}

fn for_all(parts: Parts) -> TrackerComponent {
    on_disk(Parts { limited: Some(Reach::ForAll), ..parts })
}

fn for_others(parts: Parts) -> TrackerComponent {
    on_disk(Parts { limited: Some(Reach::ForOthers), ..parts })
}

/// This peer is not among the allocations of the second pin, and they do not change.
#[tokio::test]
async fn a_peer_that_fills_its_space_takes_pins_of_others_and_keeps_them() {
    let world = World::new();
    for pin in [pin(1, "for all"), elsewhere(2)] {
        world.consensus.log_pin(pin).await.expect("pinned");
    }
    let are = |tracker: &Arc<dyn PinTracker>, wanted: [TrackerStatus; 2]| {
        world.clock.advance(Duration::from_millis(100));
        [1, 2].map(|number| status(tracker, number).now_or_never()) == wanted.map(Some)
    };
    let pinned = [TrackerStatus::PINNED; 2];

    let (tracker, tasks) = world.start(for_all).await;
    eventually("one is left to others", || are(&tracker, [TrackerStatus::PINNED, TrackerStatus::REMOTE])).await;
    tasks.stop().await;
    let (tracker, tasks) = world.start(for_others).await;
    eventually("both are taken", || are(&tracker, pinned)).await;
    tasks.stop().await;

    world.daemon.world().calls.clear();
    let (tracker, tasks) = world.start(for_others).await;
    let has_looked =
        || are(&tracker, pinned) && world.daemon.world().calls.iter().filter(|call| *call == "repo_stat").count() > 3;
    eventually("it has looked for more", has_looked).await;
    assert!(!world.daemon.world().calls.iter().any(|call| call.starts_with("pin ") || call.starts_with("unpin")));

    world.consensus.log_unpin(&cid(2)).await.expect("unpinned");
    eventually("it is unpinned here too", || world.daemon.holds(&cid(2)).is_none()).await;
    tasks.stop().await;
}

#[tokio::test]
async fn a_peer_with_limited_space_that_starts_with_an_empty_pinset_does_not_take_all_pins_at_once() {
    let world = World::new();
    let (_tracker, _tasks) = world.start(for_others).await;
    until_idle().await;
    world.clock.advance(Duration::from_secs(1));
    until_idle().await;

    for number in 0..200 {
        world.consensus.log_pin(elsewhere(number)).await.expect("pinned");
    }
    for _ in 0..2 {
        until_idle().await;
        world.clock.advance(Duration::from_secs(1));
    }

    let taken = world.daemon.world().pins.len();
    assert!((1..100).contains(&taken), "{taken}");
}
