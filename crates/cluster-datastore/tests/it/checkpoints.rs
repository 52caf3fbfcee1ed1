//! Tests a store while it moves its changes from the journal to files, and merges these.

use super::fjall::{journals, noise, open, put};
use super::journal::{CHANGED, change, contents, key, range};
use cluster_datastore::{FjallOptions, FjallStore, MemoryStore};
use cluster_testkit::Chance;
use cluster_testkit::disk::{Disk, DiskFault};
use cluster_types::store::{Batch, Datastore, DatastoreRead, DatastoreReadExt, Table};
use std::io::{BufRead, BufReader};
use std::ops::Bound;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

fn open_with_journals_of(journal_bytes: u64, path: &Path) -> FjallStore {
    FjallStore::open(path, FjallOptions { journal_bytes, ..FjallOptions::default() }).expect("open")
}

#[test]
fn a_store_agrees_with_a_map_through_checkpoints_loads_and_merges() {
    let (folder, model, chance) = (tempfile::tempdir().expect("folder"), MemoryStore::new(), Chance::new(1));
    let mut store = open_with_journals_of(40_000, folder.path());
    for step in 0..400 {
        change(&store, &chance, 10).into_iter().for_each(|batch| model.write(batch).expect("written"));
        let (table, keys) = (CHANGED[chance.place(3)], [key(&chance), key(&chance)]);
        let loaded = || (0..=255).map(|last| (vec![keys[0][0], last].into(), noise(step, 5).into()));
        match chance.below(60) {
            0 => store.reclaim(table).expect("reclaimed"),
            1 => store.load(table, &mut loaded()).and(model.load(table, &mut loaded())).expect("loaded"),
            2 => store = store.close().map(|()| open_with_journals_of(40_000, folder.path())).expect("closed"),
            _ => {}
        }
        let bound = |key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][chance.place(3)];
        let (from, to) = (bound(&keys[0][..]), bound(&keys[1][..]));
        assert!(range(&store, table, from, to) == range(&model, table, from, to), "step {step}");
        assert_eq!(store.get(table, &keys[0]), model.get(table, &keys[0]), "step {step}");
        assert_eq!(store.last(table), model.last(table), "step {step}");
    }
    assert!(contents(&store) == contents(&model));
}

/// Each table has the rows of the last so many batches.
const WINDOW: u32 = 50;

/// Adds the row with this number to three tables, deletes the one that leaves the window, and syncs.
fn slide(store: &FjallStore, number: u32) {
    let mut batch = Batch::new();
    for table in CHANGED {
        batch.put(table, number.to_be_bytes().to_vec(), noise(number, 100));
        batch.delete(table, number.wrapping_sub(WINDOW).to_be_bytes().to_vec());
    }
    store.write(batch).and_then(|()| store.sync()).expect("written");
}

/// Returns the number of batches that each table has, and checks that it has exactly their rows.
fn batches(store: &FjallStore) -> [u32; 3] {
    contents(store).map(|rows| {
        let numbers: Vec<_> = rows.iter().map(|(key, _)| u32::from_be_bytes(key[..].try_into().expect("4"))).collect();
        let end = numbers.last().map_or(0, |last| last + 1);
        assert_eq!(numbers, Vec::from_iter(end.saturating_sub(WINDOW)..end));
        end
    })
}

#[test]
fn readers_see_only_whole_batches_during_checkpoints() {
    let folder = tempfile::tempdir().expect("folder");
    let (store, mut seen) = (open_with_journals_of(10_000, folder.path()), 0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (0..1_500).for_each(|number| slide(&store, number)));
        while !writer.is_finished() {
            for batches in batches(&store) {
                assert!(std::mem::replace(&mut seen, batches) <= batches);
            }
        }
    });
    assert_eq!(batches(&store), [1_500; 3]);
}

#[test]
fn a_kill_at_any_step_of_a_checkpoint_keeps_whole_batches_and_all_synced_ones() {
    const FOLDER: &str = "CLUSTER_TEST_KILLED_STORE";
    if let Some(folder) = std::env::var_os(FOLDER) {
        let store = open_with_journals_of(5_000, folder.as_ref());
        for number in (batches(&store)[0]..).take(10_000) {
            slide(&store, number);
            println!("{number}");
        }
        return;
    }
    let (folder, chance) = (tempfile::tempdir().expect("folder"), Chance::new(2));
    for round in 0..std::env::var("CLUSTER_CRASH_ROUNDS").map_or(30, |rounds| rounds.parse().expect("a number")) {
        let mut again = Command::new(std::env::current_exe().expect("this program"));
        again.args(["--nocapture", "--exact", std::thread::current().name().expect("the name of the test")]);
        let mut writer = again.env(FOLDER, folder.path()).stdout(Stdio::piped()).spawn().expect("it runs");
        let lines = BufReader::new(writer.stdout.take().expect("piped")).lines();
        let mut synced = lines.filter_map(|line| line.expect("read").parse::<u32>().ok());
        let awaited = synced.nth(chance.place(80)).expect("the writer has failed");
        // This only varies the moment: the writer mostly waits for checkpoints.
        std::thread::sleep(Duration::from_micros(chance.below(10_000)));

        writer.kill().and_then(|()| writer.wait()).expect("killed");

        // Otherwise the next writer replays the journals, and can be killed in that.
        if chance.one_in(2) {
            let (last, kept) = (synced.last().unwrap_or(awaited), batches(&open(folder.path()).expect("open")));
            assert!(kept == [last + 1; 3] || kept == [last + 2; 3], "round {round}: {kept:?} after {last}");
        }
    }
}

/// They limit the memory of a store, and the time of its start after a kill.
#[test]
fn journals_stay_small_even_if_files_are_written_slowly() {
    Disk::of_this_test(|disk| {
        let folder = tempfile::tempdir().expect("folder");
        let store = open_with_journals_of(100_000, folder.path());
        disk.set(Some(DiskFault::Slow(Duration::from_millis(2))));
        for key in 0..100 {
            put(&store, key, &noise(key, 20_000));
            store.sync().expect("synced");

            let sizes = journals(folder.path()).into_iter().map(|path| path.metadata().map_or(0, |file| file.len()));
            assert!(sizes.sum::<u64>() < 500_000, "row {key}");
        }
    });
}

/// The mark of the last sync follows the last batch that counts, in a journal that is not the last one any more.
#[test]
fn a_write_can_fail_right_after_a_new_journal_has_begun() {
    Disk::of_this_test(|disk| {
        let folder = tempfile::tempdir().expect("folder");
        let store = open(folder.path()).expect("open");
        slide(&store, 0);
        let first = std::fs::read(folder.path().join("0.jnl")).expect("read");
        store.reclaim(Table::Pins).expect("reclaimed");
        std::fs::write(folder.path().join("0.jnl"), first).expect("as if it could not be removed");
        let mut batch = Batch::new();
        batch.put(Table::Pins, "refused", "");

        disk.set(Some(DiskFault::Full));
        store.write(batch).expect_err("the disk is full");
        disk.set(None);

        slide(&store, 1);
        assert_eq!(batches(&store), [2; 3]);
    });
}

fn wait_until_smaller_than(bytes: u64, store: &FjallStore) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while store.disk_bytes() >= bytes {
        assert!(Instant::now() < deadline, "{} bytes instead of {bytes}", store.disk_bytes());
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_queue_does_not_keep_the_space_of_its_deleted_rows() {
    let folder = tempfile::tempdir().expect("folder");
    let store = open_with_journals_of(1 << 20, folder.path());

    for number in 0..10_000_u32 {
        let (key, mut batch) = ([&number.to_be_bytes(), &noise(number, 1_000)[..]].concat(), Batch::new());
        batch.put(Table::Attention, key.clone(), "");
        batch.delete(Table::Attention, key);
        store.write(batch).expect("written");
    }

    wait_until_smaller_than(6 << 20, &store);
}

/// A compaction of the history does that twice.
#[test]
fn a_table_whose_rows_are_all_replaced_keeps_its_size() {
    let folder = tempfile::tempdir().expect("folder");
    let (store, filling) = (open_with_journals_of(1 << 20, folder.path()), noise(1, 10_000));
    let rows = || (0..10_000_u32).map(|key| (key.to_be_bytes().to_vec().into(), filling.clone().into()));
    store.load(Table::Pins, &mut rows()).expect("loaded");
    let fresh = store.disk_bytes();

    for (key, value) in rows() {
        let mut batch = Batch::new();
        batch.put(Table::Pins, key, value);
        store.write(batch).expect("written");
    }

    wait_until_smaller_than(fresh * 5 / 4, &store);
    assert!(store.page(Table::Pins, Bound::Unbounded, usize::MAX).expect("read").into_iter().eq(rows()));
}
