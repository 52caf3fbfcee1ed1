//! Tests what only the store on disk has: folders, locks, formats, damaged journals.

use cluster_datastore::{FjallOptions, FjallStore};
use cluster_types::store::{Batch, Datastore, DatastoreRead, StoreError, Table};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Copies a folder as it is at one moment. An open store can merge files at any time, so this retries until none has
/// changed.
pub(crate) fn copy(from: &Path, to: &Path) {
    let attempt = || -> io::Result<bool> {
        fs::create_dir_all(to).and_then(|()| fs::remove_dir_all(to))?;
        let before = entries(from)?;
        for (path, ..) in &before {
            let target = to.join(path.strip_prefix(from).expect("it is within"));
            if path.is_dir() { fs::create_dir(target) } else { fs::copy(path, target).map(drop) }?;
        }
        Ok(before == entries(from)?)
    };
    assert!((0..1_000).any(|_| attempt().is_ok_and(|is_whole| is_whole)), "cannot copy {from:?}: {:?}", attempt());
}

/// This file or folder and all within it, with their inodes and lengths.
fn entries(path: &Path) -> io::Result<Vec<(PathBuf, u64, u64)>> {
    let about = path.metadata()?;
    let mut found = vec![(path.to_owned(), about.ino(), about.len())];
    if about.is_dir() {
        for entry in fs::read_dir(path)? {
            found.extend(entries(&entry?.path())?);
        }
    }
    Ok(found)
}

pub(crate) fn open(path: &Path) -> Result<FjallStore, StoreError> {
    FjallStore::open(path, FjallOptions::default())
}

pub(crate) fn put(store: &FjallStore, key: u32, value: &[u8]) {
    let mut batch = Batch::new();
    batch.put(Table::Pins, key.to_be_bytes().to_vec(), value.to_vec());
    batch.put(Table::Status, key.to_be_bytes().to_vec(), value.to_vec());
    store.write(batch).expect("write");
}

fn closed(outcome: Result<FjallStore, StoreError>) -> String {
    match outcome {
        Err(StoreError::Closed(message)) => message,
        other => panic!("expected a closed store, got {other:?}"),
    }
}

#[test]
fn opening_a_folder_twice_reports_that_it_is_in_use() {
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("store");
    let first = open(&path).expect("open");

    let message = closed(open(&path));
    assert!(message.contains(&path.display().to_string()) && message.contains("in use"), "{message}");

    drop(first);
    open(&path).expect("free again");
}

/// Other users could read the pinset if the peer's folder was open to everybody, as in a container.
#[cfg(unix)]
#[test]
fn folder_is_for_the_owner_only() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("store");

    drop(open(&path).expect("open"));

    let mode = fs::metadata(&path).expect("metadata").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}

#[test]
fn folder_of_another_format_is_refused() {
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("store");
    drop(open(&path).expect("open"));
    fs::write(path.join("FORMAT"), "ipfs-cluster datastore 9\n").expect("write");

    let message = closed(open(&path));
    assert!(message.contains("datastore 9") && message.contains("use the version that wrote it"), "{message}");
}

#[test]
fn foreign_folder_is_refused_and_left_unchanged() {
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("pebble");
    fs::create_dir(&path).expect("create");
    fs::write(path.join("MANIFEST-000001"), "theirs").expect("write");

    let message = closed(open(&path));
    assert!(message.contains("move it away"), "{message}");
    assert_eq!(fs::read_dir(&path).expect("read").count(), 1);
}

#[test]
fn interrupted_creation_is_restarted() {
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("store");
    fs::create_dir_all(folder.path().join("store.new/keyspaces")).expect("create");
    fs::write(folder.path().join("store.new/0.jnl"), "half").expect("write");

    put(&open(&path).expect("open"), 1, b"x");
    assert!(!folder.path().join("store.new").exists());
}

#[test]
fn closed_store_returns_an_error_to_late_callers() {
    let folder = tempfile::tempdir().expect("folder");
    let store = open(&folder.path().join("store")).expect("open");
    put(&store, 1, b"x");
    assert!(store.disk_bytes() > 0);

    store.close().expect("close");
    store.close().expect("closing twice is allowed");

    assert!(matches!(store.get(Table::Pins, b""), Err(StoreError::Closed(_))));
    assert!(matches!(store.write(Batch::new()), Err(StoreError::Closed(_))));
    assert!(matches!(store.sync(), Err(StoreError::Closed(_))));
}

/// Returns the journals of a small store, the oldest first.
pub(crate) fn journals(store: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(store).expect("read").map(|entry| entry.expect("entry").path());
    let mut found: Vec<PathBuf> = paths.filter(|path| path.extension().is_some_and(|e| e == "jnl")).collect();
    found.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    found
}

/// Returns the only journal of a small store.
pub(crate) fn journal(store: &Path) -> PathBuf {
    let mut found = journals(store);
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

/// The length of the journal up to its last byte that is not zero. The rest is space that the engine has reserved.
fn written(journal: &[u8]) -> usize {
    journal.iter().rposition(|b| *b != 0).map_or(0, |at| at + 1)
}

/// Bytes that cannot be compressed.
pub(crate) fn noise(seed: u32, length: usize) -> Vec<u8> {
    let mut state = u64::from(seed) + 1;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(length).collect()
}

/// After a power cut, the unsynced end of the journal may be cut anywhere, or a page may be missing between pages that
/// were written.
#[test]
fn torn_journal_keeps_the_synced_and_a_prefix() {
    const SYNCED: u32 = 30;
    const WRITTEN: u32 = 60;
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("store");
    let store = open(&path).expect("open");
    // Values of several sizes: smaller and larger than the size from which the engine compresses, and over many pages.
    let value = |n: u32| noise(n, [10, 300, 5_000, 60_000][n as usize % 4]);
    let mut synced_bytes = 0;
    for number in 0..WRITTEN {
        put(&store, number, &value(number));
        if number == SYNCED - 1 {
            store.sync().expect("sync");
            synced_bytes = written(&fs::read(journal(&path)).expect("read"));
        }
    }
    let whole = fs::read(journal(&path)).expect("read");
    let end = written(&whole);
    assert!(end > synced_bytes + 500_000, "{end} bytes in the journal, {synced_bytes} synced");

    for case in 0..60usize {
        let torn_path = folder.path().join(format!("torn {case}"));
        copy(&path, &torn_path);
        let mut torn = whole.clone();
        let at = synced_bytes + (end - synced_bytes) * case / 60;
        match case % 3 {
            0 => torn[at..].fill(0),
            1 => torn.truncate(at),
            _ => {
                let page = at.next_multiple_of(4096).min(end);
                torn[page..(page + 4096).min(end)].fill(0);
            }
        }
        fs::write(journal(&torn_path), torn).expect("write");

        let opened = open(&torn_path).unwrap_or_else(|e| panic!("case {case}: {e}"));
        let kept = opened
            .last(Table::Pins)
            .expect("last")
            .map_or(0, |(key, _)| u32::from_be_bytes(key[..].try_into().expect("4")) + 1);
        assert!((SYNCED..=WRITTEN).contains(&kept), "case {case}: {kept} batches kept");
        for number in 0..WRITTEN {
            for table in [Table::Pins, Table::Status] {
                let found = opened.get(table, &number.to_be_bytes()).expect("get");
                let expected = (number < kept).then(|| value(number));
                assert_eq!(found.as_deref(), expected.as_deref(), "case {case}, row {number}");
            }
        }
        put(&opened, WRITTEN, b"goes on");
        opened.sync().expect("sync");
        drop(opened);
        let again = open(&torn_path).expect("open again");
        assert_eq!(again.get(Table::Pins, &WRITTEN.to_be_bytes()).expect("get").as_deref(), Some(&b"goes on"[..]));
        drop(again);
        fs::remove_dir_all(&torn_path).expect("remove");
    }
}

/// The folder with the files of [`Table::Pins`]. The engine numbers the tables in the order of their creation, and uses
/// folder 0 for itself.
fn table_files(store: &Path) -> PathBuf {
    let folders = fs::read_dir(store.join("keyspaces")).expect("read");
    let numbers = folders.filter_map(|e| e.expect("entry").file_name().to_str()?.parse::<u32>().ok());
    let first = numbers.filter(|n| *n > 0).min().expect("a table");
    store.join(format!("keyspaces/{}/tables", first + Table::Pins as u32))
}

/// Otherwise the next start would replay all of it.
#[test]
fn an_orderly_stop_leaves_nothing_in_the_journal() {
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("store");
    for round in 0..3_u32 {
        let store = open(&path).expect("open");
        let last = round.checked_sub(1).map(u32::to_be_bytes);
        assert_eq!(
            store.get(Table::Pins, &1_u32.to_be_bytes()).expect("get").as_deref(),
            last.as_ref().map(|l| &l[..])
        );
        for key in 0..100 {
            put(&store, key, &round.to_be_bytes());
        }
        store.close().expect("close");
        assert_eq!(fs::metadata(journal(&path)).expect("there").len(), 0);
    }
}

/// Writes so much that the store must write files. Returns the next unused key, or the error if a write
/// fails.
fn write_much(store: &FjallStore, from: u32) -> Result<u32, StoreError> {
    for key in from..from + 400 {
        let mut batch = Batch::new();
        batch.put(Table::Pins, key.to_be_bytes().to_vec(), noise(key, 50_000));
        store.write(batch)?;
    }
    Ok(from + 400)
}

/// Changes are written to files when only few writes come, and nothing is lost by that.
#[test]
fn idle_store_releases_memory() {
    let folder = tempfile::tempdir().expect("folder");
    let store = open(folder.path()).expect("open");
    let files = || fs::read_dir(table_files(folder.path())).expect("read").count();
    (0..40).for_each(|key| put(&store, key, &noise(key, 50_000)));
    (40..200).for_each(|key| put(&store, key, b"small"));

    store.rest().expect("looked");
    assert_eq!(files(), 0, "much was written a moment ago");
    store.rest().expect("written out");
    assert_eq!(files(), 1);

    put(&store, 1, b"later");
    assert_eq!(store.get(Table::Pins, &1_u32.to_be_bytes()).expect("read").as_deref(), Some(&b"later"[..]));
    assert_eq!(store.get(Table::Status, &39_u32.to_be_bytes()).expect("read"), Some(noise(39, 50_000).into()));
}

/// The device fails in the background while writes go on. The writers must get an error. When the device works again,
/// the store must work again too, with everything that was written before.
#[test]
fn store_outlives_a_failure_of_the_device() {
    let folder = tempfile::tempdir().expect("folder");
    let path = folder.path().join("store");
    let options = FjallOptions { journal_bytes: 1024 * 1024, ..FjallOptions::default() };
    let store = FjallStore::open(&path, options.clone()).expect("open");
    put(&store, 1, b"before");
    store.sync().expect("sync");

    fs::rename(table_files(&path), folder.path().join("away")).expect("rename");
    fs::write(table_files(&path), "no folder").expect("write");
    let refused = write_much(&store, 1000).expect_err("the engine cannot write files");
    assert!(matches!(refused, StoreError::Closed(_) | StoreError::Io(_)), "{refused}");
    assert!(store.sync().is_err(), "syncs fail as long as the device does");
    assert!(store.sync().is_err());

    fs::remove_file(table_files(&path)).expect("remove");
    fs::rename(folder.path().join("away"), table_files(&path)).expect("rename");
    // If nobody writes, this makes the store readable again.
    store.rest().expect("opened again");
    assert_eq!(store.get(Table::Pins, &1_u32.to_be_bytes()).expect("read").as_deref(), Some(&b"before"[..]));
    put(&store, 2, b"after");
    store.sync().expect("sync");
    write_much(&store, 2000).expect("writes work again");
    drop(store);

    let store = FjallStore::open(&path, options).expect("open");
    for (key, value) in [(1u32, &b"before"[..]), (2, b"after"), (1000, &noise(1000, 50_000))] {
        let found = store.get(Table::Pins, &key.to_be_bytes()).expect("get");
        assert_eq!(found.as_deref(), Some(value), "row {key}");
    }
}
