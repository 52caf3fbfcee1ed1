//! Simulates the tracker: the daemon is slow, fails, and loses pins; the pinset changes repeatedly; crashes lose what
//! was not synced. In the end the daemon must have pinned what the pinset wants.

use crate::seeds;
use cluster_core::tracker::machine::{Aim, Config, Effect, Event, Failure, Kind, OpId, Tracker, read};
use cluster_core::tracker::row::Class;
use cluster_datastore::{Access, MemoryStore, WatchedStore};
use cluster_testkit::Chance;
use cluster_types::store::{Change, Datastore, DatastoreReadExt, Table};
use cluster_types::{Cid, PinProgress, Timestamp, TrackerStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A deliberate fault of the simulation, to check that it is noticed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    None,
    /// Failed work is not put back into the queue.
    NoRetries,
    /// Pinset and daemon are never compared with the index.
    NoComparing,
}

const ITEMS: u64 = 40;

struct World {
    chance: Chance,
    fault: Fault,
    now: Timestamp,
    store: MemoryStore,
    machine: Tracker,
    wanted: BTreeMap<Cid, Aim>,
    held: BTreeSet<Cid>,
    /// (due, order) → work.
    work: BTreeMap<(u64, u64), (OpId, Kind, Cid)>,
    aborted: BTreeSet<OpId>,
    faults: bool,
    steps: u64,
    trace: u64,
}

fn cid(number: u64) -> Cid {
    let digest: Vec<u8> = (0..32).map(|i| (number.wrapping_mul(0x9e37_79b9) >> (i % 24)) as u8).collect();
    format!("f01551220{}", hex::encode(digest)).parse().expect("a CID")
}

fn config() -> Config {
    Config {
        concurrent_pins: 3,
        burst_pins: 0,
        concurrent_unpins: 1,
        priority_max_age: Duration::from_secs(60),
        priority_max_retries: 2,
    }
}

impl World {
    fn new(seed: u64, fault: Fault) -> Self {
        Self {
            chance: Chance::new(seed),
            fault,
            now: Timestamp::from_unix(1_000_000, 0),
            store: MemoryStore::new(),
            machine: Tracker::new(config()),
            wanted: BTreeMap::new(),
            held: BTreeSet::new(),
            work: BTreeMap::new(),
            aborted: BTreeSet::new(),
            faults: true,
            steps: 0,
            trace: 0,
        }
    }

    fn step(&mut self, event: Event) {
        self.steps += 1;
        let jitter = self.chance.next();
        let forgets = self.fault == Fault::NoRetries && matches!(event, Event::Done(_, Err(_)));
        let mut effects = Vec::new();
        self.machine.step(self.now, jitter, event, &self.store, &mut effects).expect("stepped");
        for effect in &mut effects {
            if let Effect::Record(batch) = effect {
                batch
                    .changes
                    .retain(|change| !forgets || !matches!(change, Change::Put { table: Table::Attention, .. }));
                self.trace = self.trace.rotate_left(5) ^ batch.len() as u64 ^ self.steps;
                self.store.write(batch.clone()).expect("written");
            }
        }
        self.begin(effects);
    }

    fn begin(&mut self, mut effects: Vec<Effect>) {
        self.machine.begin(self.now, &self.store, &mut effects).expect("begun");
        for effect in effects {
            match effect {
                Effect::Record(_) => {}
                Effect::Sync => self.store.sync().expect("synced"),
                Effect::Abort(op) => drop(self.aborted.insert(op)),
                Effect::Start(op, kind, cid) => {
                    let due = self.now.unix_nanos() as u64 + self.chance.below(3_000_000_000);
                    self.work.insert((due, op.0), (op, kind, cid));
                }
            }
        }
    }

    /// Ends the work that is due.
    fn finish_due(&mut self) {
        while let Some(entry) = self.work.first_entry() {
            if entry.key().0 > self.now.unix_nanos() as u64 {
                return;
            }
            let (op, kind, cid) = entry.remove();
            if self.aborted.remove(&op) {
                // It was aborted before it had an effect. Its answer arrives nevertheless and must be ignored.
                self.step(Event::Done(op, Ok(None)));
                continue;
            }
            let failed = self.faults && self.chance.one_in(3);
            if !failed {
                self.take_effect(kind, cid);
            }
            let result = if failed { Err(Failure { message: "no".into(), lacks_content: false }) } else { Ok(None) };
            if self.chance.one_in(2) {
                self.machine.answered(op);
                self.begin(Vec::new());
            }
            self.step(Event::Done(op, result));
        }
    }

    fn take_effect(&mut self, kind: Kind, cid: Cid) {
        match kind {
            Kind::Pin => drop(self.held.insert(cid)),
            Kind::Unpin => drop(self.held.remove(&cid)),
        }
    }

    fn change(&mut self) {
        let cid = cid(self.chance.below(ITEMS));
        let aim = match self.chance.below(6) {
            0..4 => Aim::Pinned(self.now),
            4 => Aim::Remote,
            _ => Aim::Gone,
        };
        match aim {
            Aim::Gone => drop(self.wanted.remove(&cid)),
            aim => drop(self.wanted.insert(cid, aim)),
        }
        // Notifications of changes can be lost.
        if !self.chance.one_in(8) {
            self.step(Event::Track(cid, aim));
        }
    }

    fn compare(&mut self) {
        for (cid, aim) in self.wanted.clone() {
            self.step(Event::Compare(cid, aim));
        }
        for (key, _) in self.store.page(Table::Status, Bound::Unbounded, 10_000).expect("read") {
            let cid = Cid::from_sort_key(&key).expect("a CID");
            if !self.wanted.contains_key(&cid) {
                self.step(Event::Compare(cid, Aim::Gone));
            }
        }
        for (cid, aim) in self.wanted.clone() {
            if matches!(aim, Aim::Pinned(_)) {
                self.step(Event::Observed(cid, self.held.contains(&cid)));
            }
        }
    }

    fn crash(&mut self) {
        self.store = self.store.crash_keeping(self.chance.below(20) as usize);
        self.machine = Tracker::new(config());
        // Work in flight may or may not have taken effect.
        for (_, kind, cid) in std::mem::take(&mut self.work).into_values() {
            if self.chance.one_in(2) {
                self.take_effect(kind, cid);
            }
        }
        self.aborted.clear();
    }

    fn run(mut self) -> Result<u64, String> {
        for _ in 0..150 {
            // Many events at the same time are normal, so time often does not advance.
            self.now = self.now.saturating_add(Duration::from_millis(self.chance.below(4) * 200));
            match self.chance.below(20) {
                0 => self.crash(),
                1 => drop(self.held.pop_first()),
                2 => self.store.sync().expect("synced"),
                3..6 => self.begin(Vec::new()),
                _ => self.change(),
            }
            self.finish_due();
        }
        self.faults = false;
        for _ in 0..6 {
            if self.fault != Fault::NoComparing {
                self.compare();
            }
            for _ in 0..60 {
                self.now = self.now.saturating_add(Duration::from_secs(20));
                self.begin(Vec::new());
                self.finish_due();
            }
        }
        self.check()
    }

    fn check(&self) -> Result<u64, String> {
        for (cid, aim) in &self.wanted {
            let row = read(&self.store, cid).expect("read").ok_or(format!("{cid} has no row"))?;
            let (held, pinned) = (self.held.contains(cid), matches!(aim, Aim::Pinned(_)));
            if pinned != (row.status == TrackerStatus::PINNED) {
                return Err(format!("{cid} should be {aim:?} and is {}", row.status));
            }
            if pinned && !held {
                return Err(format!("{cid} is reported as pinned, but the daemon lacks it"));
            }
        }
        let rows = self.store.page(Table::Status, Bound::Unbounded, 10_000).expect("read");
        if rows.len() != self.wanted.len() {
            return Err(format!("{} rows for {} pins", rows.len(), self.wanted.len()));
        }
        let waiting = self.store.page(Table::Attention, Bound::Unbounded, 10_000).expect("read").len();
        if waiting > 0 {
            return Err(format!("{waiting} pins are still queued"));
        }
        Ok(self.trace ^ self.steps)
    }
}

#[test]
fn sim_the_daemon_converges_on_the_pinset() {
    let count = seeds(300);
    for seed in 0..count {
        if let Err(wrong) = World::new(seed, Fault::None).run() {
            panic!("seed {seed}: {wrong}");
        }
    }
    println!("{count} seeds of trackers converged");
}

#[test]
fn sim_the_same_seed_has_the_same_tracker() {
    let run = || (0..20).map(|seed| World::new(seed, Fault::None).run()).collect::<Vec<_>>();
    assert_eq!(run(), run());
}

#[test]
fn sim_planted_faults_of_trackers_are_noticed() {
    for fault in [Fault::NoRetries, Fault::NoComparing] {
        let noticed = (0..100).any(|seed| World::new(seed, fault).run().is_err());
        assert!(noticed, "{fault:?} goes unnoticed");
    }
}

/// If a pin overtook an unpin in flight, the unpin would remove it while it is reported as pinned.
#[test]
fn a_pin_waits_for_the_unpin_before_it() {
    for unpinned in [Ok(None), Err(Failure { message: "no".into(), lacks_content: false })] {
        let (store, now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
        let mut machine = Tracker::new(config());
        let mut begun_by = |event: Event| {
            let mut effects = Vec::new();
            machine.step(now, 0, event, &store, &mut effects).expect("stepped");
            for effect in effects.extract_if(.., |effect| matches!(effect, Effect::Record(_))) {
                if let Effect::Record(batch) = effect {
                    store.write(batch).expect("written");
                }
            }
            machine.begin(now.saturating_add(Duration::from_millis(1)), &store, &mut effects).expect("begun");
            effects.retain(|effect| *effect != Effect::Sync);
            effects
        };
        let pinned = Event::Track(cid(1), Aim::Pinned(now));

        assert_eq!(begun_by(pinned.clone()), [Effect::Start(OpId(0), Kind::Pin, cid(1))]);
        assert_eq!(begun_by(Event::Done(OpId(0), Ok(None))), []);
        assert_eq!(begun_by(Event::Track(cid(1), Aim::Gone)), [Effect::Start(OpId(1), Kind::Unpin, cid(1))]);
        assert_eq!(begun_by(pinned), [], "the daemon is still busy");
        assert_eq!(begun_by(Event::Done(OpId(1), unpinned)), [Effect::Start(OpId(2), Kind::Pin, cid(1))]);
        assert_eq!(begun_by(Event::Track(cid(1), Aim::Gone)).len(), 2, "a pin is cancelled");
    }
}

/// Reading ahead in the queue must not skip pins that were added at the same time as others.
#[test]
fn pins_queued_at_the_same_time_are_all_started() {
    let (store, now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
    let mut machine = Tracker::new(config());
    let (mut begun, mut effects) = (BTreeSet::new(), Vec::new());
    for number in 0..200 {
        machine.step(now, 0, Event::Track(cid(number), Aim::Pinned(now)), &store, &mut effects).expect("stepped");
        loop {
            let mut done = Vec::new();
            for effect in std::mem::take(&mut effects) {
                match effect {
                    Effect::Record(batch) => store.write(batch).expect("written"),
                    Effect::Start(op, _, cid) => {
                        begun.insert(cid);
                        done.push(op);
                    }
                    Effect::Abort(_) | Effect::Sync => {}
                }
            }
            for op in done {
                machine.step(now, 0, Event::Done(op, Ok(None)), &store, &mut effects).expect("stepped");
            }
            let later = now.saturating_add(Duration::from_millis(1));
            machine.begin(later, &store, &mut effects).expect("begun");
            if effects.is_empty() {
                break;
            }
        }
    }
    assert_eq!(begun.len(), 200);
}

/// A pin is allocated to other peers, and the daemon has not been able to unpin it yet. If a user then removes the pin,
/// the daemon must still unpin it.
#[test]
fn a_pending_unpin_survives_the_removal_of_the_pin() {
    for aim in [Aim::Gone, Aim::Remote] {
        let (store, now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
        let mut machine = Tracker::new(config());
        let give = |machine: &mut Tracker, event| {
            let mut effects = Vec::new();
            machine.step(now, 0, event, &store, &mut effects).expect("stepped");
            for effect in effects.extract_if(.., |effect| matches!(effect, Effect::Record(_))) {
                if let Effect::Record(batch) = effect {
                    store.write(batch).expect("written");
                }
            }
            machine.begin(now.saturating_add(Duration::from_secs(1)), &store, &mut effects).expect("begun");
            effects.into_iter().find_map(|effect| match effect {
                Effect::Start(op, kind, _) => Some((op, kind)),
                _ => None,
            })
        };
        let (op, _) = give(&mut machine, Event::Track(cid(1), Aim::Pinned(now))).expect("it is pinned");
        give(&mut machine, Event::Done(op, Ok(None)));
        let (op, _) = give(&mut machine, Event::Track(cid(1), Aim::Remote)).expect("it is unpinned");
        let failed = Err(Failure { message: "the daemon is down".into(), lacks_content: false });
        give(&mut machine, Event::Done(op, failed));

        let begun = give(&mut machine, Event::Track(cid(1), aim));

        let row = read(&store, &cid(1)).expect("read").expect("not forgotten");
        assert!(row.waiting.is_some() || begun.is_some(), "{aim:?}: {row:?}");
    }
}

/// Otherwise, after a power failure, the daemon could have pins that are neither in the pinset nor in the index, and
/// that are never unpinned.
#[test]
fn one_sync_makes_all_queued_rows_durable_before_pinning_starts() {
    let (store, now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
    let later = now.saturating_add(Duration::from_secs(1));
    let mut machine = Tracker::new(config());
    let mut effects = Vec::new();
    for number in 0..7 {
        machine.step(now, 0, Event::Track(cid(number), Aim::Pinned(now)), &store, &mut effects).expect("stepped");
    }
    for effect in effects.drain(..) {
        let Effect::Record(batch) = effect else { panic!("{effect:?}") };
        store.write(batch).expect("written");
    }
    let begin = |machine: &mut Tracker, done: &[OpId]| {
        let mut effects = Vec::new();
        for op in done {
            machine.step(later, 0, Event::Done(*op, Ok(None)), &store, &mut Vec::new()).expect("stepped");
        }
        machine.begin(later, &store, &mut effects).expect("begun");
        effects
    };

    let first = begin(&mut machine, &[]);
    let ops: Vec<OpId> =
        first.iter().filter_map(|effect| if let Effect::Start(op, ..) = effect { Some(*op) } else { None }).collect();
    assert!(matches!(first[..], [Effect::Sync, Effect::Start(..), Effect::Start(..), Effect::Start(..)]), "{first:?}");

    // The sync was for the next starts too, until it is known to have failed.
    let second = begin(&mut machine, &ops[..1]);
    assert!(matches!(second[..], [Effect::Start(..)]), "{second:?}");
    machine.not_durable();
    let third = begin(&mut machine, &ops[1..2]);
    assert!(matches!(third[..], [Effect::Sync, Effect::Start(..)]), "{third:?}");
}

/// Sends an event to the machine, if there is one, and lets it start what is due a little later. Returns what it
/// started.
fn give(machine: &mut Tracker, store: &MemoryStore, now: Timestamp, event: Option<Event>) -> Vec<(OpId, Cid)> {
    let mut effects = Vec::new();
    if let Some(event) = event {
        machine.step(now, 0, event, store, &mut effects).expect("stepped");
    }
    for effect in effects.extract_if(.., |effect| matches!(effect, Effect::Record(_))) {
        let Effect::Record(batch) = effect else { continue };
        store.write(batch).expect("written");
    }
    machine.begin(now.saturating_add(Duration::from_millis(1)), store, &mut effects).expect("begun");
    let begun = |effect: Effect| if let Effect::Start(op, _, cid) = effect { Some((op, cid)) } else { None };
    effects.into_iter().filter_map(begun).collect()
}

fn refused() -> Result<Option<PinProgress>, Failure> {
    Err(Failure { message: "the daemon is down".into(), lacks_content: false })
}

/// Setting the clock back by two hours must not stop pins and retries for two hours.
#[test]
fn setting_the_clock_back_delays_no_work() {
    for restarts in [false, true] {
        let (store, now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
        let mut machine = Tracker::new(config());
        let begun = give(&mut machine, &store, now, Some(Event::Track(cid(1), Aim::Pinned(now))));
        give(&mut machine, &store, now, Some(Event::Done(begun[0].0, refused())));

        let earlier = Timestamp::from_unix(1_000_000 - 7_200, 0);
        if restarts {
            machine = Tracker::new(config());
        }
        let mut begun = give(&mut machine, &store, earlier, Some(Event::Track(cid(2), Aim::Pinned(earlier))));
        begun.extend(give(&mut machine, &store, earlier.saturating_add(Duration::from_secs(2)), None));

        let items: BTreeSet<Cid> = begun.into_iter().map(|(_, cid)| cid).collect();
        assert_eq!(items, BTreeSet::from([cid(1), cid(2)]), "restarts: {restarts}");
    }
}

#[test]
fn quick_pins_double_their_slots_until_pins_are_slow_or_none_wait() {
    let (store, at) = (MemoryStore::new(), |secs: i64| Timestamp::from_unix(1_000_000 + secs, 0));
    let mut machine = Tracker::new(Config { burst_pins: 17, ..config() });
    let mut give_all = |now, events: Vec<Event>| -> Vec<Event> {
        let begun = events.into_iter().flat_map(|event| give(&mut machine, &store, now, Some(event)));
        begun.map(|(op, _)| Event::Done(op, Ok(None))).collect()
    };
    let track = |numbers: std::ops::Range<u64>| numbers.map(|n| Event::Track(cid(n), Aim::Pinned(at(0)))).collect();

    let (mut flying, mut rounds) = (give_all(at(0), track(1..90)), Vec::new());
    for secs in [0, 0, 0, 0, 5, 10, 10, 10, 10, 10] {
        rounds.push(flying.len());
        flying = give_all(at(secs), flying);
    }

    assert_eq!(rounds, [3, 6, 12, 20, 20, 3, 3, 6, 12, 4]);
    assert_eq!(give_all(at(10), track(90..120)).len(), 3);
}

/// The daemon must not be idle while results are written.
#[test]
fn the_next_work_begins_before_a_result_is_recorded() {
    let (store, now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
    let mut machine = Tracker::new(Config { concurrent_pins: 1, ..config() });
    let first = give(&mut machine, &store, now, Some(Event::Track(cid(1), Aim::Pinned(now))))[0].0;
    assert_eq!(give(&mut machine, &store, now, Some(Event::Track(cid(2), Aim::Pinned(now)))), [], "there is no room");

    machine.answered(first);

    let next = give(&mut machine, &store, now, None);
    assert_eq!(next.iter().map(|(_, cid)| *cid).collect::<Vec<_>>(), [cid(2)]);
    assert!(machine.in_flight(&cid(1)).is_some(), "its result is not recorded yet");
    assert_eq!(give(&mut machine, &store, now, Some(Event::Done(first, Ok(None)))), []);
    assert_eq!(read(&store, &cid(1)).expect("read").map(|row| row.status), Some(TrackerStatus::PINNED));
}

/// The time of the next attempt is shown by the wall clock as it is set now.
#[test]
fn the_retry_time_is_reported_by_the_current_wall_clock() {
    let (store, now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
    let mut machine = Tracker::new(config());
    give(&mut machine, &store, now, None);
    let earlier = Timestamp::from_unix(1_000_000 - 7_200, 0);

    let begun = give(&mut machine, &store, earlier, Some(Event::Track(cid(1), Aim::Pinned(earlier))));
    give(&mut machine, &store, earlier, Some(Event::Done(begun[0].0, refused())));

    let (_, due) = read(&store, &cid(1)).expect("read").and_then(|row| row.waiting).expect("it waits");
    let wait = machine.due_at(due).saturating_since(earlier);
    assert!(wait >= Duration::from_secs(1) && wait < Duration::from_secs(2), "{wait:?}");
}

/// Otherwise a CID that is repinned every hour would be queued after all others, and wait ten minutes after its first
/// failure.
#[test]
fn successful_pins_do_not_count_as_failures() {
    let (store, mut now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
    let mut machine = Tracker::new(config());
    let mut pin = |now, result| {
        let begun = give(&mut machine, &store, now, Some(Event::Track(cid(1), Aim::Pinned(now))));
        give(&mut machine, &store, now, Some(Event::Done(begun[0].0, result)));
        read(&store, &cid(1)).expect("read").expect("a row")
    };
    for _ in 0..10 {
        pin(now, Ok(None));
        now = now.saturating_add(Duration::from_secs(3_600));
    }

    let row = pin(now, refused());

    assert_eq!(row.attempts, 1);
    assert!(matches!(row.waiting, Some((Class::Priority, _))), "{row:?}");
}

/// A pin changes from direct to recursive while the daemon is pinning it. It must not stay direct until the next
/// comparison, up to twelve minutes later.
#[test]
fn a_pin_that_changes_while_it_is_pinned_is_pinned_again() {
    let (store, now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
    let mut machine = Tracker::new(config());
    let mut give = |event| give(&mut machine, &store, now, Some(event));
    let changed = Event::Track(cid(1), Aim::Pinned(now));
    let first = give(changed.clone())[0].0;
    assert_eq!(give(changed), [], "the daemon is still busy");

    let second = give(Event::Done(first, Ok(None)));

    assert_eq!(second.len(), 1);
    assert_eq!(give(Event::Done(second[0].0, Ok(None))), []);
    assert_eq!(read(&store, &cid(1)).expect("read").map(|row| row.status), Some(TrackerStatus::PINNED));
}

/// A daemon that already has a CID reports nothing when the CID is pinned again, for example with another name.
#[test]
fn repinning_keeps_the_known_size() {
    let (store, now) = (MemoryStore::new(), Timestamp::from_unix(1_000_000, 0));
    let mut machine = Tracker::new(config());
    let mut size_after = |result| {
        let begun = give(&mut machine, &store, now, Some(Event::Track(cid(1), Aim::Pinned(now))));
        give(&mut machine, &store, now, Some(Event::Done(begun[0].0, result)));
        read(&store, &cid(1)).expect("read").expect("a row").size
    };
    let size = PinProgress { blocks: 3, bytes: 600_000 };

    assert_eq!(size_after(Ok(Some(size))), Some(size));
    assert_eq!(size_after(Ok(None)), Some(size));
    assert_eq!(size_after(Ok(Some(PinProgress { blocks: 1, bytes: 0 }))), None, "a block count is not a size");
}

/// A store steps over deleted rows one by one. After 200,000 pins, that is too expensive forevery tick.
#[test]
fn the_index_is_read_only_when_something_in_it_is_due() {
    let (scans, mut now) = (AtomicUsize::new(0), Timestamp::from_unix(1_000_000, 0));
    let store = WatchedStore::new(Arc::default(), |access| {
        scans.fetch_add((access == Access::Scan).into(), Ordering::Relaxed);
        Ok(())
    });
    let mut machine = Tracker::new(config());
    let mut give = |now, event: Option<Event>| {
        let mut effects = Vec::new();
        if let Some(event) = event {
            machine.step(now, 0, event, &store, &mut effects).expect("stepped");
        }
        for effect in effects.extract_if(.., |effect| matches!(effect, Effect::Record(_))) {
            let Effect::Record(batch) = effect else { continue };
            store.write(batch).expect("written");
        }
        machine.begin(now, &store, &mut effects).expect("begun");
        let op =
            effects.into_iter().find_map(|effect| if let Effect::Start(op, ..) = effect { Some(op) } else { None });
        (op, scans.swap(0, Ordering::Relaxed))
    };
    for number in 0..10 {
        let (op, _) = give(now, Some(Event::Track(cid(number), Aim::Pinned(now))));
        give(now, Some(Event::Done(op.expect("begun"), Ok(None))));
        now = now.saturating_add(Duration::from_millis(1));
    }
    let (op, _) = give(now, Some(Event::Track(cid(10), Aim::Pinned(now))));
    give(
        now,
        Some(Event::Done(
            op.expect("begun"),
            Err(Failure { message: "the daemon is down".into(), lacks_content: false }),
        )),
    );

    let soon = now.saturating_add(Duration::from_millis(900));
    assert_eq!(give(soon, None), (None, 0), "nothing is due");
    let (again, _) = give(now.saturating_add(Duration::from_secs(2)), None);
    assert!(again.is_some(), "the failed pin is retried");
}
