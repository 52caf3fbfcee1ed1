//! Tests how the machine applies entries, and builds and installs snapshots.

mod files;
mod room;

use super::*;
use crate::types::{Change, Group, Proposal, encode};
use bytes::BytesMut;
use cluster_component::component::StateRead;
use cluster_datastore::{Access, MemoryStore, WatchedStore};
use cluster_peer::state::dsstate::DsState;
use cluster_testkit::contract::{cid, pin};
use cluster_types::store::{DatastoreReadExt, Table};
use futures::FutureExt;
use openraft::CommittedLeaderId;
use openraft::storage::RaftLogStorage;
use std::sync::atomic::{AtomicU64, Ordering};

fn group(from: u64, number: u64, change: &Change) -> Group {
    let mut changes = BytesMut::new();
    Group::write(&mut changes, change);
    Group { from: Member::from(from), number, changes: changes.freeze() }
}

fn entry(index: u64, group: Group) -> Entry<TypeConfig> {
    let log_id = LogId::new(CommittedLeaderId::new(1, Member::from(1)), index);
    Entry { log_id, payload: EntryPayload::Normal(Proposal { groups: vec![group] }) }
}

fn open(store: &Arc<dyn Datastore>, state: Arc<dyn State>) -> Machine {
    Machine::open(store, state, broadcast::channel(8).0).expect("a machine")
}

/// The answer to a group was lost, so the group was proposed again, after a change by another peer. It must not
/// undo that change, even if the peer that applies it was restarted in between.
#[test]
fn a_group_that_is_in_the_log_twice_takes_effect_once() {
    let pinned = || group(2, 1, &Change::Put(pin(1, "p").to_proto()));
    for (restarts, on_disk) in [(false, true), (true, true), (true, false)] {
        let store: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
        let state = || -> Arc<dyn State> {
            match on_disk {
                true => Arc::new(DsState::open(Arc::clone(&store)).expect("opened")),
                false => Arc::new(DsState::empty(MemoryStore::volatile())),
            }
        };
        let mut machine = open(&store, state());
        machine.apply([entry(1, pinned()), entry(2, group(3, 1, &Change::Remove(cid(1))))]).expect("applied");
        if restarts {
            machine.snapshot().expect("a snapshot");
            machine = open(&store, state());
            assert_eq!(machine.last_group(Member::from(2)), 1, "on disk: {on_disk}");
        }

        machine.apply([entry(3, pinned())]).expect("applied");
        assert_eq!(machine.state.contains(&cid(1)), Ok(false), "restarts: {restarts}, on disk: {on_disk}");
        machine.apply([entry(4, group(2, 2, &Change::Put(pin(1, "new").to_proto())))]).expect("applied");
        assert_eq!(machine.state.contains(&cid(1)), Ok(true));
    }
}

/// A new leader may not know the identity that its predecessor wrote. If the second identity counted, members that
/// have applied only the first would refuse the messages of all others.
#[test]
fn the_first_identity_in_the_log_stays() {
    let store: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
    let machine = open(&store, Arc::new(DsState::empty(MemoryStore::volatile())));
    assert_eq!(machine.cluster(), None);
    let naming = |index, number| entry(index, Group { from: Member::default(), number, changes: Bytes::new() });
    machine.apply([naming(1, 5)]).expect("applied");
    let first = machine.cluster();

    machine.apply([naming(2, 9), naming(3, 2)]).expect("applied");

    assert!(first.is_some() && machine.cluster() == first);
}

/// If a newer snapshot removed it, a member on a slow link would never receive a complete one.
#[test]
fn a_snapshot_stays_as_long_as_it_is_being_sent() {
    let store: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
    let machine = open(&store, Arc::new(DsState::empty(MemoryStore::volatile())));
    let snapshot = |number| {
        let change = Change::Put(pin(number, "p").to_proto());
        machine.apply([entry(number, group(2, number, &change))]).expect("applied");
        machine.snapshot().expect("a snapshot").snapshot
    };
    let sent = snapshot(1);
    drop(snapshot(2));
    sent.piece(0).expect("still there");

    let copy = (*sent).clone();
    drop(sent);
    drop(snapshot(3));
    copy.piece(0).expect("still there");
    drop(copy);
    drop(snapshot(4));

    let mut rows = 0;
    store
        .scan_prefix(Table::RaftMeta, b"s", &mut |key, _| {
            rows += usize::from(key.len() == 13);
            std::ops::ControlFlow::Continue(())
        })
        .expect("read");
    assert_eq!(rows, 1, "only the last one is left");
}

/// The leader gives up on a new member that makes no progress, and a large pinset takes longer to install than the
/// leader waits. So there must be progress meanwhile.
#[test]
fn each_checked_or_installed_piece_counts_as_progress() {
    let store: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
    let ahead = open(&store, Arc::new(DsState::empty(MemoryStore::volatile())));
    let name = "n".repeat(2_000);
    ahead.apply((1..=400).map(|n| entry(n, group(2, n, &Change::Put(pin(n, &name).to_proto()))))).expect("applied");
    let snapshot = ahead.snapshot().expect("a snapshot");
    let pieces = u64::from(snapshot.snapshot.pieces);
    let store: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
    let behind = open(&store, Arc::new(DsState::empty(MemoryStore::volatile())));
    let file = behind.snapshots().adopt(*snapshot.snapshot).expect("it came in");
    let handled = || behind.snapshots().handled();
    assert!(pieces > 2 && handled() == pieces, "{pieces} pieces");

    file.check().expect("whole");
    assert_eq!(handled(), 2 * pieces);
    let mut pins = file.entries();
    pins.next().expect("a pin").expect("whole");
    assert_eq!(handled(), 2 * pieces + 1, "progress is reported per piece, not at the end");
    assert_eq!(pins.count(), 399);
    assert_eq!(handled(), 3 * pieces);
}

/// Wherever a crash interrupts the installation of a snapshot, the pinset is the old one or the new one, never a
/// part.
#[test]
fn installing_a_snapshot_is_atomic_across_a_crash() {
    let other: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
    let ahead = open(&other, Arc::new(DsState::empty(MemoryStore::volatile())));
    let entries = (1..=50).map(|n| entry(n, group(2, n, &Change::Put(pin(n, "p").to_proto()))));
    ahead.apply(entries).expect("applied");
    let snapshot = ahead.snapshot().expect("a snapshot");
    let (mut cut, mut seen) = (0, std::collections::BTreeSet::new());
    loop {
        let memory = Arc::new(MemoryStore::new());
        let writes_left = Arc::new(AtomicU64::new(u64::MAX));
        let left = Arc::clone(&writes_left);
        let failing = Arc::new(WatchedStore::new(Arc::clone(&memory), move |access| {
            let counted = left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
                left.checked_sub((access == Access::Write).into())
            });
            counted.map(drop).map_err(|_| StoreError::Io("the power failed".into()))
        }));
        let store: Arc<dyn Datastore> = failing.clone();
        let behind = open(&store, Arc::new(DsState::open(Arc::clone(&store)).expect("opened")));
        behind.apply([entry(1, group(2, 1, &Change::Put(pin(99, "old").to_proto())))]).expect("applied");
        memory.sync().expect("synced");
        writes_left.store(cut, Ordering::SeqCst);
        let installed = behind.install(&snapshot.meta, (*snapshot.snapshot).clone());

        for kept in [0, usize::MAX] {
            let store: Arc<dyn Datastore> = Arc::new(memory.crash_keeping(kept));
            let state = Arc::new(DsState::open(Arc::clone(&store)).expect("opened"));
            let machine = open(&store, Arc::clone(&state) as Arc<dyn State>);
            let index = machine.mark().applied.map(|id| id.index);
            let expected = if index == Some(50) { (50, false) } else { (1, true) };
            let found = (state.len().expect("read"), state.contains(&cid(99)).expect("read"));
            assert_eq!(found, expected, "cut after {cut} writes, index {index:?}");
            seen.insert(index);
        }
        if installed.is_ok() {
            break;
        }
        cut += 1;
    }
    assert_eq!(seen, [Some(1), Some(50)].into(), "both outcomes must occur");
}

/// Otherwise a crash would leave a log that claims entries which the member has nowhere.
#[tokio::test]
async fn the_log_is_purged_only_once_the_snapshot_is_durable() {
    let new_machine = |store| Arc::new(open(&store, Arc::new(DsState::empty(MemoryStore::volatile()))));
    let ahead = new_machine(Arc::new(MemoryStore::new()) as Arc<dyn Datastore>);
    ahead.apply((1..=5).map(|n| entry(n, group(2, n, &Change::Put(pin(n, "p").to_proto()))))).expect("applied");
    let snapshot = ahead.snapshot().expect("a snapshot");
    for is_installed in [true, false] {
        let store: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
        let behind = SharedMachine::new(new_machine(Arc::clone(&store)), Arc::default());
        let (log, last) = (LogStore::new(store), snapshot.meta.last_log_id);
        let mut of_engine = log.backed_by(behind.backing());
        let mut purging = std::pin::pin!(of_engine.purge(last.expect("entries")));
        assert!((&mut purging).now_or_never().is_none());
        assert_eq!(log.state().expect("read").last_purged_log_id, None);

        if is_installed {
            behind.machine.install(&snapshot.meta, (*snapshot.snapshot).clone()).expect("installed");
        }
        drop(behind);

        assert_eq!(purging.await.is_ok(), is_installed);
        assert_eq!(log.state().expect("read").last_purged_log_id, last.filter(|_| is_installed));
    }
}
