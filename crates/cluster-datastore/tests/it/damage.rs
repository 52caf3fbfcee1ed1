//! Tests stores whose files are missing, damaged or from different times.

use super::fjall::{copy, journal, journals, noise, put};
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_types::store::{Batch, Datastore, DatastoreRead, DatastoreReadExt, StoreError, Table};
use std::collections::BTreeMap;
use std::fs;
use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const ROWS: u32 = 200;

/// [`put`] writes each row to both.
const KEPT: Table = Table::Pins;
const DERIVED: Table = Table::Status;

fn open(path: &Path) -> Result<FjallStore, StoreError> {
    FjallStore::open(path, FjallOptions { derived_tables: &[DERIVED], ..FjallOptions::default() })
}

fn fill(store: &FjallStore, seed: u32) {
    (0..ROWS).for_each(|key| put(store, key, &noise(key + seed, 200)));
    store.sync().expect("sync");
}

/// A closed store with rows in both tables, and a large value in a third one.
fn filled() -> TempDir {
    let (folder, mut batch) = (tempfile::tempdir().expect("folder"), Batch::new());
    let store = open(folder.path()).expect("open");
    batch.put(Table::CrdtBlocks, "large", noise(0, 50_000));
    store.write(batch).expect("write");
    fill(&store, 0);
    folder
}

fn copy_of(store: &Path) -> TempDir {
    let folder = tempfile::tempdir().expect("folder");
    copy(store, folder.path());
    folder
}

/// The engine numbers the tables in the order of their creation, from 2 on.
fn folder_of(store: &Path, table: Table) -> PathBuf {
    store.join(format!("keyspaces/{}", table as usize + 2))
}

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.expect("entry").path())).collect(),
        Err(_) => [(path.to_owned(), fs::read(path).expect("read"))].into(),
    }
}

/// The files of a table that a start needs, relative to the store.
fn needed_files(store: &Path, table: &Path) -> Vec<PathBuf> {
    let current = fs::read(table.join("current")).expect("read");
    let list = table.join(format!("v{}", u64::from_le_bytes(*current.first_chunk().expect("a number"))));
    let needed = files(table).into_keys().filter(|file| file.parent() != Some(table));
    let needed = needed.chain([table.join("current"), list]);
    needed.map(|file| file.strip_prefix(store).expect("within").to_owned()).collect()
}

fn first_file(store: &Path, table: Table, kind: &str) -> PathBuf {
    files(&folder_of(store, table).join(kind)).into_keys().next().expect("a file")
}

fn flip(file: &Path, at: impl Fn(usize) -> usize) {
    let mut bytes = fs::read(file).expect("read");
    let at = at(bytes.len());
    bytes[at] ^= 1;
    fs::write(file, bytes).expect("write");
}

fn rows(store: &FjallStore, table: Table) -> Result<u32, StoreError> {
    store.page(table, Bound::Unbounded, usize::MAX).map(|rows| rows.len() as u32)
}

#[track_caller]
fn assert_names<T: std::fmt::Debug>(outcome: Result<T, StoreError>, file: &Path) -> String {
    match outcome {
        Err(StoreError::Corrupt(text)) if text.contains(&*file.to_string_lossy()) => text,
        other => panic!("expected an error that names {file:?}, got {other:?}"),
    }
}

/// Also the second time, and without any change.
#[track_caller]
fn assert_refused(store: &Path, file: &Path) {
    let before = files(store);
    for _ in 0..2 {
        assert!(assert_names(open(store), file).contains("up --join"));
    }
    assert!(files(store) == before, "the files have changed");
}

#[test]
fn a_start_refuses_a_missing_cut_or_changed_file_and_changes_nothing() {
    let whole = filled();
    let tables =
        [whole.path().join("keyspaces/0"), folder_of(whole.path(), KEPT), folder_of(whole.path(), Table::CrdtBlocks)];
    let needed: Vec<_> = tables.iter().flat_map(|table| needed_files(whole.path(), table)).collect();
    // Also as an earlier version has left it.
    for has_inventory in [true, false] {
        let folder = copy_of(whole.path());
        if !has_inventory {
            fs::remove_file(folder.path().join("TABLES")).expect("remove");
        }
        for file in needed.iter().map(|file| folder.path().join(file)) {
            let bytes = fs::read(&file).expect("read");
            flip(&file, |length| length.saturating_sub(40).max(10));
            assert_refused(folder.path(), &file.with_file_name(""));
            fs::write(&file, &bytes[..bytes.len() / 2]).expect("write");
            assert_refused(folder.path(), &file);
            fs::remove_file(&file).expect("remove");
            assert_refused(folder.path(), &file);
            fs::write(&file, bytes).expect("write");
        }
        assert_eq!(rows(&open(folder.path()).expect("open"), KEPT), Ok(ROWS));
    }
}

#[test]
fn every_bit_of_a_list_of_files_is_checked() {
    let folder = filled();
    let table = folder_of(folder.path(), KEPT);
    let list = folder.path().join(needed_files(folder.path(), &table).pop().expect("the list"));
    for at in 0..fs::read(&list).expect("read").len() {
        flip(&list, |_| at);
        assert_names(open(folder.path()), &list);
        flip(&list, |_| at);
    }
}

#[test]
fn a_start_refuses_a_store_without_one_of_its_parts() {
    let whole = filled();
    for part in [folder_of(Path::new(""), KEPT), "version".into(), "1.jnl".into()] {
        let folder = copy_of(whole.path());
        let part = folder.path().join(part);
        fs::remove_file(&part).or_else(|_| fs::remove_dir_all(&part)).expect("remove");

        assert_refused(folder.path(), &part);
    }
}

#[test]
fn files_without_data_are_replaced() {
    let folder = filled();
    let inventory = fs::read(folder.path().join("TABLES")).expect("read");
    fs::remove_file(folder.path().join("lock")).expect("remove");
    flip(&folder.path().join("TABLES"), |_| 8);

    assert_eq!(rows(&open(folder.path()).expect("open"), KEPT), Ok(ROWS));
    assert!(fs::read(folder.path().join("TABLES")).expect("read").starts_with(&inventory[..10]));
}

#[test]
fn a_table_from_an_earlier_backup_is_refused() {
    let folder = filled();
    let backup = copy_of(folder.path());
    (1..4).for_each(|seed| fill(&open(folder.path()).expect("open"), seed));

    copy(&folder_of(backup.path(), KEPT), &folder_of(folder.path(), KEPT));

    assert_refused(folder.path(), &folder_of(folder.path(), KEPT).join("current"));
}

/// Copies of a store with rows in its journal: before a checkpoint, and after it.
fn around_a_checkpoint() -> [TempDir; 2] {
    let folder = filled();
    let store = open(folder.path()).expect("open");
    store.reclaim(KEPT).expect("merged");
    fill(&store, 1);
    let before = copy_of(folder.path());
    fill(&store, 2);
    store.reclaim(KEPT).expect("a checkpoint");
    fill(&store, 3);
    [before, copy_of(folder.path())]
}

#[test]
fn a_copy_with_the_journal_from_the_other_side_of_a_checkpoint_is_refused() {
    let [before, after] = around_a_checkpoint();
    let [early, late] = [&before, &after].map(|copy| PathBuf::from(journal(copy.path()).file_name().expect("a name")));
    // Where the tables, the inventory and the journal come from, and the file that is named.
    for (tables, inventory, of_journal, named) in [
        (&before, &before, &after, early.as_path()),
        (&after, &before, &after, &early),
        (&before, &after, &after, &folder_of(Path::new(""), KEPT)),
        (&after, &after, &before, &late),
        (&after, &before, &before, &early),
    ] {
        let (mixed, source) = (copy_of(tables.path()), journal(of_journal.path()));
        fs::remove_file(journal(mixed.path())).expect("remove");
        fs::copy(&source, mixed.path().join(source.file_name().expect("a name"))).expect("copy");
        fs::copy(inventory.path().join("TABLES"), mixed.path().join("TABLES")).expect("copy");

        for _ in 0..2 {
            assert_names(open(mixed.path()), &mixed.path().join(named));
        }
    }
}

#[test]
fn a_journal_is_missed_also_if_an_empty_one_follows() {
    let folder = filled();
    fs::rename(folder.path().join("1.jnl"), folder.path().join("2.jnl")).expect("rename");

    assert_refused(folder.path(), &folder.path().join("1.jnl"));
}

#[test]
fn a_store_opens_after_a_version_that_keeps_no_inventory_has_used_it() {
    let folder = filled();
    let inventory = fs::read(folder.path().join("TABLES")).expect("read");
    fill(&open(folder.path()).expect("open"), 1);
    fs::write(folder.path().join("TABLES"), inventory).expect("write");

    let store = open(folder.path()).expect("open");
    put(&store, ROWS, b"more");

    assert_eq!(rows(&open(copy_of(folder.path()).path()).expect("open after a kill"), KEPT), Ok(ROWS + 1));
}

#[test]
fn a_derived_table_that_is_not_whole_is_emptied_until_that_is_confirmed() {
    let whole = filled();
    for file in needed_files(whole.path(), &folder_of(whole.path(), DERIVED)) {
        let folder = copy_of(whole.path());
        fs::remove_file(folder.path().join(file)).expect("remove");

        assert_eq!(open(folder.path()).expect("open").emptied(), [DERIVED]);
        let store = open(folder.path()).expect("open");
        assert_eq!((store.emptied(), rows(&store, DERIVED), rows(&store, KEPT)), (&[DERIVED][..], Ok(0), Ok(ROWS)));
        store.confirm_emptied().expect("confirmed");
        put(&store, 1, b"again");
        drop(store);

        let store = open(folder.path()).expect("open");
        assert_eq!((store.emptied(), rows(&store, DERIVED)), (&[][..], Ok(1)));
    }
}

/// The engine reads the metadata and parts of the index when it opens a file, and the rest when it is needed.
#[test]
fn a_flipped_bit_anywhere_in_a_file_is_named_or_harmless() {
    let whole = filled();
    for back in [10, 300, 600, 1_000, 1_400, 20_000] {
        let folder = copy_of(whole.path());
        let [kept, derived] = [KEPT, DERIVED].map(|table| first_file(folder.path(), table, "tables"));
        flip(&derived, |length| length - back);
        drop(rows(&open(folder.path()).expect("open"), DERIVED));
        rows(&open(folder.path()).expect("open"), DERIVED).expect("intact or emptied");

        flip(&kept, |length| length - back);
        let read = open(folder.path()).and_then(|store| rows(&store, KEPT));
        if read != Ok(ROWS) {
            assert!(assert_names(read, &kept).contains("(table pins)"));
        }
    }
}

#[test]
fn damage_is_reported_until_it_is_repaired_also_after_a_restart() {
    let folder = filled();
    let file = first_file(folder.path(), KEPT, "tables");
    flip(&file, |length| length / 3);
    let store = open(folder.path()).expect("open");
    assert_eq!(store.check_intact(), Ok(()));

    assert_names(rows(&store, KEPT), &file);

    assert_names(store.check_intact(), &file);
    drop(store);
    assert_names(open(folder.path()).expect("open").check_intact(), &file);
    flip(&file, |length| length / 3);
    assert_eq!(open(folder.path()).expect("open").check_intact(), Ok(()));
}

#[test]
fn damage_that_a_merge_meets_fails_no_write_until_the_table_has_too_many_files() {
    let folder = filled();
    let file = first_file(folder.path(), DERIVED, "tables");
    flip(&file, |length| length / 3);
    let store = open(folder.path()).expect("open");
    let checkpoint = |_: &u32| {
        let mut batch = Batch::new();
        [0, ROWS].iter().for_each(|key| batch.put(DERIVED, key.to_be_bytes().to_vec(), "new"));
        store.write(batch).and_then(|()| store.reclaim(Table::Peer))
    };

    let accepted = (0..250).take_while(|round| checkpoint(round).is_ok()).count();

    assert!((90..110).contains(&accepted), "{accepted}");
    assert!(assert_names(store.check_intact(), &file).contains("restart the peer"));
    let before = journals(folder.path());
    assert_names(store.rest(), &file);
    assert_eq!((journals(folder.path()), rows(&store, KEPT)), (before, Ok(ROWS)), "it is not opened again");
    drop(store);
    let store = open(folder.path()).expect("open");
    assert_eq!((store.emptied(), store.check_intact()), (&[DERIVED][..], Ok(())));
    fill(&store, 1);
}

#[test]
fn a_damaged_large_value_can_be_listed_and_removed() {
    let folder = filled();
    let file = first_file(folder.path(), Table::CrdtBlocks, "blobs");
    flip(&file, |length| length / 2);
    let (store, mut batch) = (open(folder.path()).expect("open"), Batch::new());
    assert_names(store.get(Table::CrdtBlocks, b"large"), &file);

    let listed = store.scan_keys(Table::CrdtBlocks, Bound::Unbounded, Bound::Unbounded, &mut |key| {
        batch.delete(Table::CrdtBlocks, key.to_vec());
        ControlFlow::Continue(())
    });
    listed.and_then(|()| store.write(batch)).and_then(|()| store.reclaim(Table::CrdtBlocks)).expect("removed");

    assert_eq!((store.check_intact(), rows(&store, Table::CrdtBlocks)), (Ok(()), Ok(0)));
}
