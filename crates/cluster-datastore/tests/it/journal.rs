//! Tests what a store does with the journal that a killed process has left.

use super::fjall::{copy, journal, noise, open, put};
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_testkit::Chance;
use cluster_testkit::disk::{Disk, DiskFault, LostPages};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, Row, StoreError, Table};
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

/// Replaces and deletes rows of three tables. Some values are so large that the journal compresses them.
fn change_much(store: &FjallStore, chance: &Chance) {
    for _ in 0..400 {
        let mut batch = Batch::new();
        for table in CHANGED {
            let (key, length) = (vec![chance.below(200) as u8], [10, 3_000, 20_000][chance.place(3)]);
            match chance.one_in(4) {
                true => batch.delete(table, key),
                false => batch.put(table, key, [noise(chance.next() as u32, length / 2), vec![0; length / 2]].concat()),
            }
        }
        store.write(batch).expect("written");
    }
    store.sync().expect("synced");
}

const CHANGED: [Table; 3] = [Table::Pins, Table::Status, Table::CrdtBlocks];

fn contents(store: &FjallStore) -> [Vec<Row>; 3] {
    CHANGED.map(|table| store.page(table, Bound::Unbounded, usize::MAX).expect("read"))
}

/// What a kill leaves of this closed store after many changes, and the rows that it had.
fn killed_after_changes(folder: &Path, seed: u64) -> (TempDir, [Vec<Row>; 3]) {
    // An open store rewrites its tables in the background, so they are copied first.
    let (killed, store) = (copy_of(folder), open(folder).expect("open"));
    change_much(&store, &Chance::new(seed));
    fs::copy(journal(folder), journal(killed.path())).expect("copy");
    (killed, contents(&store))
}

fn empty_store() -> TempDir {
    let folder = tempfile::tempdir().expect("folder");
    drop(open(folder.path()).expect("open"));
    folder
}

#[test]
fn a_large_journal_is_written_to_files_and_every_row_keeps_its_last_value() {
    let mut folder = empty_store();
    for seed in 0..3 {
        let (killed, expected) = killed_after_changes(folder.path(), seed);

        let store = open(killed.path()).expect("open");

        assert!(contents(&store) == expected, "seed {seed}");
        assert!(journal(killed.path()).metadata().expect("length").len() < 1_000, "seed {seed}");
        drop(store);
        folder = killed;
    }
}

#[test]
fn a_large_journal_loses_nothing_if_it_cannot_be_written_to_files() {
    Disk::of_this_test(|disk| {
        let (killed, expected) = killed_after_changes(empty_store().path(), 3);

        disk.set(Some(DiskFault::Full));
        assert!(contents(&open(killed.path()).expect("open")) == expected);
        disk.set(Some(DiskFault::FailingSyncs));
        drop(open(killed.path()));
        disk.set(None);

        assert!(contents(&open(killed.path()).expect("open")) == expected);
    });
}

/// The process can end before it has emptied the journal.
#[test]
fn a_journal_whose_rows_are_in_files_changes_nothing() {
    let (killed, expected) = killed_after_changes(empty_store().path(), 4);
    let whole = fs::read(journal(killed.path())).expect("read");
    drop(open(killed.path()).expect("open"));

    fs::write(journal(killed.path()), whole).expect("write");

    assert!(contents(&open(killed.path()).expect("open")) == expected);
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
