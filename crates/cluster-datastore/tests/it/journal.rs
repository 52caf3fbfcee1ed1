//! Tests what a store does with the journal that a killed process has left.

use super::fjall::{copy, journal, journals, noise, open, put};
use cluster_datastore::{FjallOptions, FjallStore, MemoryStore};
use cluster_testkit::Chance;
use cluster_testkit::disk::{Disk, DiskFault};
use cluster_types::store::{Batch, Datastore, DatastoreRead, DatastoreReadExt, Row, StoreError, Table};
use std::fs;
use std::ops::{Bound, ControlFlow};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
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
        let (path, mut flipped) = (folder.path().join("0.jnl"), whole.clone());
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
fn a_store_that_another_process_releases_during_the_start_is_not_opened_unchecked() {
    let folder = killed_with(3);
    let path = journal(folder.path());
    let mut damaged = fs::read(&path).expect("read");
    damaged[0] ^= 0x40;
    fs::write(&path, &damaged).expect("write");
    let other = fs::File::open(folder.path().join("lock")).expect("open");
    other.lock().expect("lock");

    let opened = std::thread::scope(|scope| {
        let opening = scope.spawn(|| open(folder.path()).map(|store| rows(&store)));
        // This aims the release between two attempts to lock, which cannot be observed. The assertions hold for a
        // release at any time.
        std::thread::sleep(Duration::from_millis(50));
        other.unlock().expect("unlock");
        opening.join().expect("no panic")
    });

    assert!(opened.is_err(), "{opened:?}");
    assert_eq!(fs::read(&path).expect("read"), damaged);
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

/// The process before may have ended after a failed sync. Only a new write makes Linux store those pages.
#[test]
fn the_end_of_a_journal_is_written_again_and_nothing_is_appended_to_it() {
    let (folder, elsewhere) = (killed_with(3), tempfile::tempdir().expect("folder"));
    let link = elsewhere.path().join("journal");
    fs::hard_link(journal(folder.path()), &link).expect("link");
    fs::File::open(&link).and_then(|file| file.set_modified(UNIX_EPOCH)).expect("set");
    let before = fs::read(&link).expect("read");

    put(&open(folder.path()).expect("open"), 3, b"row");

    assert_ne!(link.metadata().and_then(|file| file.modified()).expect("its time"), UNIX_EPOCH);
    assert_eq!(fs::read(&link).expect("read"), before);
}

#[test]
fn a_process_can_end_while_the_journal_is_hidden_from_the_engine() {
    for has_next in [false, true] {
        let folder = killed_with(3);
        fs::rename(folder.path().join("0.jnl"), folder.path().join("0.hidden")).expect("rename");
        has_next.then(|| fs::write(folder.path().join("1.jnl"), b"").expect("write"));

        assert_eq!(rows(&open(folder.path()).expect("open")), 3);
    }
}

#[test]
fn a_store_on_a_disk_without_room_for_a_name_opens_and_can_be_read() {
    Disk::of_this_test(|disk| {
        let folder = killed_with(3);
        disk.set(Some(DiskFault::FullFolders));

        let store = open(folder.path()).expect("open");

        assert_eq!(rows(&store), 3);
        assert!(matches!(store.write(Batch::new()), Err(StoreError::Full(_))));
        disk.set(None);
        put(&store, 3, b"row");
        assert_eq!(rows(&store), 4);
    });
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

/// Replaces and deletes rows of three tables. Some values are so large that they get files of their own.
pub(crate) fn change(store: &FjallStore, chance: &Chance, batches: usize) -> Vec<Batch> {
    let mut written = Vec::new();
    for _ in 0..batches {
        let mut batch = Batch::new();
        for table in CHANGED {
            let length = if chance.one_in(50) { 20_000 } else { 10 };
            let value = [noise(chance.next() as u32, length / 2), vec![0; length / 2]].concat();
            match chance.one_in(4) {
                true => batch.delete(table, key(chance)),
                false => batch.put(table, key(chance), value),
            }
        }
        store.write(batch.clone()).expect("written");
        written.push(batch);
    }
    store.sync().expect("synced");
    written
}

pub(crate) fn key(chance: &Chance) -> Vec<u8> {
    (chance.below(3_000) as u16).to_be_bytes().to_vec()
}

pub(crate) const CHANGED: [Table; 3] = [Table::Pins, Table::Status, Table::CrdtBlocks];

pub(crate) fn contents(store: &dyn Datastore) -> [Vec<Row>; 3] {
    CHANGED.map(|table| store.page(table, Bound::Unbounded, usize::MAX).expect("read"))
}

/// What a kill leaves of this closed store after many changes, and the rows that it had.
fn killed_after_changes(folder: &Path, seed: u64) -> (TempDir, [Vec<Row>; 3]) {
    // An open store rewrites its tables in the background, so they are copied first.
    let (killed, store) = (copy_of(folder), open(folder).expect("open"));
    change(&store, &Chance::new(seed), 2_000);
    fs::copy(journal(folder), journal(killed.path())).expect("copy");
    (killed, contents(&store))
}

fn empty_store() -> TempDir {
    let folder = tempfile::tempdir().expect("folder");
    drop(open(folder.path()).expect("open"));
    folder
}

#[test]
fn a_journal_is_written_to_files_and_every_row_keeps_its_last_value() {
    let mut folder = empty_store();
    for seed in 0..3 {
        let (killed, expected) = killed_after_changes(folder.path(), seed);
        let store = open(killed.path()).expect("open");

        store.rest().expect("replayed");

        assert!(contents(&store) == expected, "seed {seed}");
        assert!(journal(killed.path()).metadata().expect("length").len() < 1_000, "seed {seed}");
        drop(store);
        folder = killed;
    }
}

/// A store with these rows, to compare with.
fn model_of(contents: [Vec<Row>; 3]) -> MemoryStore {
    let model = MemoryStore::new();
    for (table, rows) in CHANGED.into_iter().zip(contents) {
        model.load(table, &mut rows.into_iter()).expect("loaded");
    }
    model
}

pub(crate) fn range(
    store: &dyn Datastore,
    table: Table,
    from: Bound<&[u8]>,
    to: Bound<&[u8]>,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    store.scan(table, from, to, &mut visit).expect("read");
    rows
}

#[test]
fn a_store_is_read_and_written_before_its_journal_is_replayed() {
    Disk::of_this_test(|disk| {
        let (earlier, _) = killed_after_changes(empty_store().path(), 5);
        drop(open(earlier.path()).expect("open"));
        for seed in 0..4 {
            let (killed, rows) = killed_after_changes(copy_of(earlier.path()).path(), seed);
            let (model, chance, old) = (model_of(rows), Chance::new(seed + 10), journal(killed.path()));
            disk.set(Some(DiskFault::Slow(Duration::from_millis(100))));

            let store = open(killed.path()).expect("open");

            assert!(old.exists(), "the start has waited for the replay");
            change(&store, &chance, 100).into_iter().for_each(|batch| model.write(batch).expect("written"));
            for _ in 0..12 {
                let (table, keys) = (CHANGED[chance.place(3)], [key(&chance), key(&chance)]);
                let bound = |key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][chance.place(3)];
                let (from, to) = (bound(&keys[0][..]), bound(&keys[1][..]));
                match chance.below(8) {
                    0 => assert_eq!(store.last(table), model.last(table), "seed {seed}"),
                    1..4 => assert_eq!(store.get(table, &keys[0]), model.get(table, &keys[0]), "seed {seed}"),
                    _ => assert!(range(&store, table, from, to) == range(&model, table, from, to), "seed {seed}"),
                }
            }
            disk.set(None);
            store.rest().expect("replayed");
            assert!(!old.exists() && contents(&store) == contents(&model), "seed {seed}");
        }
    });
}

#[test]
fn a_second_kill_during_the_replay_loses_nothing() {
    let (killed, rows) = killed_after_changes(empty_store().path(), 6);
    let (model, twice) = (model_of(rows), copy_of(killed.path()));
    let store = open(killed.path()).expect("open");
    change(&store, &Chance::new(7), 100).into_iter().for_each(|batch| model.write(batch).expect("written"));
    let new = journals(killed.path()).pop().expect("a journal");

    fs::copy(&new, twice.path().join(new.file_name().expect("a name"))).expect("copy");

    assert!(contents(&open(twice.path()).expect("open")) == contents(&model));
}

#[test]
fn a_journal_loses_nothing_if_it_cannot_be_written_to_files() {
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

/// The process can end before it has removed the journal.
#[test]
fn a_journal_whose_rows_are_in_files_changes_nothing() {
    let (killed, expected) = killed_after_changes(empty_store().path(), 4);
    let old = journal(killed.path());
    let whole = fs::read(&old).expect("read");
    drop(open(killed.path()).expect("open"));

    fs::write(old, whole).expect("write");

    assert!(contents(&open(killed.path()).expect("open")) == expected);
}

/// Faults also hit the threads that write and compact files. The journal grows beyond the size at which a new one
/// begins.
#[test]
fn a_store_agrees_with_a_map_through_random_faults_of_its_disk() {
    Disk::of_this_test(|disk| {
        let (folder, chance) = (tempfile::tempdir().expect("folder"), Chance::new(1));
        let options = FjallOptions { journal_bytes: 1 << 20, ..FjallOptions::default() };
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
