//! Tests snapshots in the files of a datastore on disk, whose checksums find damage before ours do.

use super::*;
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_testkit::Chance;
use std::fs;
use std::path::Path;

/// Each fills a piece.
const PINS: u64 = 5;

fn open_in(folder: &Path) -> (Machine, Arc<dyn Datastore>) {
    let store: Arc<dyn Datastore> = Arc::new(FjallStore::open(folder, FjallOptions::default()).expect("a store"));
    (open(&store, Arc::new(DsState::open(Arc::clone(&store)).expect("opened"))), store)
}

/// A closed store with a snapshot.
fn with_snapshot() -> tempfile::TempDir {
    let (folder, chance) = (tempfile::tempdir().expect("a folder"), Chance::new(1));
    let machine = open_in(folder.path()).0;
    let name = || (0..16 << 10).map(|_| format!("{:016x}", chance.next())).collect::<Vec<_>>().concat();
    let entries = (1..=PINS).map(|n| entry(n, group(2, n, &Change::Put(pin(n, &name()).to_proto()))));
    machine.apply(entries).expect("applied");
    machine.snapshot().expect("a snapshot");
    folder
}

#[test]
fn a_flipped_bit_in_a_snapshot_stops_no_start_and_is_repaired_when_it_is_sent() {
    let folder = with_snapshot();
    let blobs = folder.path().join(format!("keyspaces/{}/blobs", Table::RaftMeta as usize + 2));
    let path = fs::read_dir(blobs).expect("listed").next().expect("a file").expect("listed").path();
    let mut bytes = fs::read(&path).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&path, bytes).expect("written");

    let (machine, store) = open_in(folder.path());
    let sent = machine.current_snapshot().expect("not read yet").expect("a snapshot").snapshot;
    let error = (0..sent.pieces).find_map(|piece| sent.piece(piece).err()).expect("it is damaged");
    assert!(matches!(error, SnapshotError::Damaged { .. }) && store.check_intact().is_err(), "{error}");
    assert!(error.to_string().contains(&*path.to_string_lossy()), "{error}");
    drop(sent);
    let rebuilt = machine.current_snapshot().expect("rebuilt").expect("a snapshot").snapshot;

    assert_eq!(rebuilt.entries().flatten().count() as u64, PINS);
    assert_eq!(store.check_intact(), Ok(()));
}

/// The engine asks for it again and again while a member is absent, and applies nothing meanwhile.
#[test]
fn asking_for_the_current_snapshot_reads_one_piece() {
    let folder = with_snapshot();
    let machine = open_in(folder.path()).0;

    let snapshot = machine.current_snapshot().expect("read").expect("a snapshot").snapshot;

    assert_eq!((u64::from(snapshot.pieces), machine.snapshots.handled()), (PINS, 1));
}
