//! Tests what a store does with the journal that a killed process has left.

use super::fjall::{copy, journal, noise, open, put};
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_testkit::Chance;
use cluster_testkit::disk::{Disk, DiskFault, LostPages};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use std::fs;
use std::ops::Bound;
use std::path::Path;
use tempfile::TempDir;

/// What a kill leaves of a store in which each of these rows was synced.
fn killed_with(rows: u32) -> TempDir {
    let folder = tempfile::tempdir().expect("folder");
    let store = open(folder.path()).expect("open");
    for key in 0..rows {
        put(&store, key, b"row");
        store.sync().expect("sync");
    }
    copy_of(folder.path())
}

fn copy_of(store: &Path) -> TempDir {
    let left = tempfile::tempdir().expect("folder");
    copy(store, left.path());
    left
}

fn rows(store: &FjallStore) -> usize {
    store.page(Table::Pins, Bound::Unbounded, usize::MAX).expect("read").len()
}

#[test]
fn a_flipped_bit_loses_no_synced_row_without_an_error_that_names_the_file() {
    let killed = killed_with(3);
    let whole = fs::read(journal(killed.path())).expect("read");
    let (mut folder, mut refused) = (copy_of(killed.path()), 0);
    for at in 0..whole.len() {
        let (path, mut flipped) = (journal(folder.path()), whole.clone());
        flipped[at] ^= 1 << (at % 8);
        fs::write(&path, &flipped).expect("write");

        match open(folder.path()).map(|store| rows(&store)) {
            Ok(rows) => {
                assert_eq!(rows, 3, "byte {at}");
                folder = copy_of(killed.path());
            }
            Err(error) => {
                assert!(
                    matches!(&error, StoreError::Corrupt(text) if text.contains(&*path.to_string_lossy())),
                    "{error}"
                );
                assert_eq!(fs::read(&path).expect("read"), flipped, "nothing is changed");
                refused += 1;
            }
        }
    }
    assert!(refused > whole.len() / 2, "{refused}");
}

#[test]
fn an_end_that_was_never_synced_is_cut_and_kept_as_a_copy() {
    let folder = killed_with(3);
    let path = journal(folder.path());
    fs::write(&path, [&fs::read(&path).expect("read")[..], b"\x01torn"].concat()).expect("write");

    assert_eq!(rows(&open(folder.path()).expect("open")), 3);
    assert_eq!(fs::read(folder.path().join("journal.cut")).expect("read"), b"\x01torn");
}

#[test]
fn a_journal_that_is_followed_by_another_is_never_cut() {
    let folder = killed_with(3);
    let path = journal(folder.path());
    fs::copy(&path, folder.path().join("1.jnl")).expect("copy");
    fs::write(&path, b"\x01torn").expect("write");

    assert!(matches!(open(folder.path()), Err(StoreError::Corrupt(text)) if text.contains("0.jnl")));
}

/// The process before may have ended after a failed sync.
#[test]
fn the_journal_is_rewritten_at_startup() {
    let folder = killed_with(3);
    let lost = LostPages::of(&journal(folder.path()), 0);
    let store = open(folder.path()).expect("open");
    put(&store, 3, b"row");
    store.sync().expect("sync");

    lost.drop_from_memory();

    assert_eq!(rows(&open(copy_of(folder.path()).path()).expect("open")), 4);
}

#[test]
fn a_store_on_a_full_disk_opens_and_can_be_read() {
    Disk::of_this_test(|disk| {
        let folder = killed_with(3);
        disk.set(Some(DiskFault::Full));

        let store = open(folder.path()).expect("open");

        assert_eq!(rows(&store), 3);
        assert!(matches!(store.write(Batch::new()), Err(StoreError::Full(_))));
        disk.set(None);
        put(&store, 3, b"row");
    });
}

#[test]
fn a_start_after_a_kill_replays_only_what_is_not_in_files() {
    let folder = tempfile::tempdir().expect("folder");
    let store = open(folder.path()).expect("open");
    (0..40).for_each(|key| put(&store, key, &noise(key, 50_000)));
    (0..2).for_each(|_| store.rest().expect("written to files"));
    put(&store, 40, b"later");
    let killed = fs::read(journal(folder.path())).expect("read");
    drop(store);
    fs::write(journal(folder.path()), &killed).expect("write");

    let store = open(folder.path()).expect("open");

    assert_eq!(rows(&store), 41);
    assert!(killed.len() > 4_000_000 && journal(folder.path()).metadata().expect("length").len() < 1_000);
}

/// Faults also hit the threads that write and compact files. The journal grows beyond the size at which a new one begins.
#[test]
fn a_store_agrees_with_a_map_through_random_faults_of_its_disk() {
    Disk::of_this_test(|disk| {
        let (folder, chance) = (tempfile::tempdir().expect("folder"), Chance::new(1));
        let options = FjallOptions { memtable_bytes: 1 << 20, ..FjallOptions::default() };
        let store = FjallStore::open(folder.path(), options).expect("open");
        let (mut expected, filling) = (std::collections::BTreeMap::new(), noise(1, 60_000));
        for step in 0..2_000_u32 {
            if step > 1_200 && chance.one_in(20) {
                disk.set([Some(DiskFault::Full), Some(DiskFault::FailingSyncs), None, None][chance.place(4)]);
                let _fails_with_the_disk = store.rest();
            }
            let key = bytes::Bytes::from(vec![chance.below(50) as u8]);
            let value = bytes::Bytes::from([&step.to_be_bytes(), &filling[..]].concat());
            let mut batch = Batch::new();
            batch.put(Table::Pins, key.clone(), value.clone());
            if store.write(batch).is_ok() {
                expected.insert(key, value);
            }
            if step > 1_200 && chance.one_in(10) {
                let _fails_with_the_disk = store.sync();
                let found = store.page(Table::Pins, Bound::Unbounded, 99).expect("read");
                assert!(found.into_iter().eq(expected.clone()), "step {step}");
            }
        }
        disk.set(None);
        store.rest().or_else(|_failed_in_the_background| store.rest()).expect("it works again");
        drop(store);
        let found = open(folder.path()).expect("open").page(Table::Pins, Bound::Unbounded, 99).expect("read");
        assert!(found.into_iter().eq(expected));
    });
}
