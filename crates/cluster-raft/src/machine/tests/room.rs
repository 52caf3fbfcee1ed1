//! Tests when a large snapshot makes room for the next one.

use super::*;
use cluster_types::store::Batch;
use std::ops::Bound;
use std::sync::atomic::AtomicI64;

/// Each fills a piece.
const PINS: usize = 16;

/// A machine with a large snapshot, and a store that can lose its power.
struct Peer {
    machine: Machine,
    memory: Arc<MemoryStore>,
    writes_left: Arc<AtomicI64>,
}

impl Peer {
    fn new(on_disk: bool) -> Self {
        let (memory, writes_left) = (Arc::new(MemoryStore::new()), Arc::new(AtomicI64::new(i64::MAX)));
        let left = Arc::clone(&writes_left);
        let store: Arc<dyn Datastore> = Arc::new(WatchedStore::new(Arc::clone(&memory), move |access| {
            let has_failed = access == Access::Write && left.fetch_sub(1, Ordering::SeqCst) <= 0;
            if has_failed { Err(StoreError::Io("the power failed".into())) } else { Ok(()) }
        }));
        let pins = if on_disk { Arc::clone(&store) } else { Arc::new(MemoryStore::volatile()) };
        let (machine, name) = (open(&store, Arc::new(DsState::open(pins).expect("opened"))), "n".repeat(256 << 10));
        let entries = (1..=PINS as u64).map(|n| entry(n, group(2, n, &Change::Put(pin(n, &name).to_proto()))));
        machine.apply(entries).expect("applied");
        machine.snapshot().expect("a snapshot");
        Self { machine, memory, writes_left }
    }

    /// Interrupts the next snapshot.
    fn fail_after(&self, writes: i64) {
        self.writes_left.store(writes, Ordering::SeqCst);
        self.machine.snapshot().expect_err("it is interrupted");
    }

    fn keeps_its_snapshot(&self) -> bool {
        self.fail_after(2);
        self.machine.snapshots.current().expect("a pointer").1.check().is_ok()
    }
}

fn pieces(store: &dyn Datastore) -> usize {
    let rows = store.page(Table::RaftMeta, Bound::Unbounded, 1_000).expect("rows");
    rows.iter().filter(|(key, _)| key.len() == 13).count()
}

#[test]
fn only_one_snapshot_is_on_the_disk_and_an_interrupted_one_is_rebuilt() {
    // Before and after the removal, among the new pieces, and before the pointer.
    for (writes, kept) in [(0, 0), (1, 0), (1, usize::MAX), (9, usize::MAX), (17, 0)] {
        let peer = Peer::new(true);
        peer.fail_after(writes);
        assert!(pieces(&*peer.memory) <= PINS, "after {writes} writes");

        let store: Arc<dyn Datastore> = Arc::new(peer.memory.crash_keeping(kept));
        let machine = open(&store, Arc::new(DsState::open(Arc::clone(&store)).expect("opened")));
        let file = machine.current_snapshot().expect("rebuilt").expect("a snapshot").snapshot;

        assert_eq!((file.entries().flatten().count(), pieces(&*store)), (PINS, PINS), "after {writes} writes");
    }
}

#[test]
fn a_pinset_in_memory_does_not_start_empty_after_an_interruption() {
    let peer = Peer::new(true);
    peer.fail_after(2);
    let store: Arc<dyn Datastore> = Arc::new(peer.memory.reopen());

    let opened = Machine::open(&store, Arc::new(DsState::empty(MemoryStore::volatile())), broadcast::channel(1).0);

    assert!(opened.expect_err("refused").to_string().contains("start the peer once with state.dsstate"));
}

#[test]
fn a_snapshot_stays_if_the_pinset_is_in_memory() {
    assert_eq!([false, true].map(|on_disk| Peer::new(on_disk).keeps_its_snapshot()), [true, false]);
}

#[test]
fn a_snapshot_stays_if_the_pinset_is_damaged() {
    let (peer, mut batch) = (Peer::new(true), Batch::new());
    batch.put(Table::Pins, &b"\xfeno CID"[..], "");
    peer.memory.write(batch).expect("written");

    assert!(peer.keeps_its_snapshot());
}

#[test]
fn a_snapshot_stays_if_the_pinset_is_behind_it() {
    let peer = Peer::new(true);
    peer.machine.state.apply(&[], encode(&Mark::default()).expect("a mark")).expect("written");

    assert!(peer.keeps_its_snapshot());
}

#[test]
fn a_snapshot_stays_while_it_is_used() {
    let peer = Peer::new(true);
    let _used = peer.machine.current_snapshot().expect("a snapshot");

    assert!(peer.keeps_its_snapshot());
}

#[test]
fn a_snapshot_stays_if_a_member_has_needed_it() {
    let peer = Peer::new(true);
    peer.machine.snapshots.note_sending();

    assert!(peer.keeps_its_snapshot());
}
