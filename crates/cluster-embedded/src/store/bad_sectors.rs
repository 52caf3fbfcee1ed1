//! Makes reads of a byte fail as at a bad sector, and tests the store with that.

use super::calls::Calls;
use super::{Blockstore, Folder, Limits, Root, Size, segment};
use bytes::Bytes;
use cid::Cid;
use cluster_datastore::MemoryStore;
use cluster_types::store::StoreError;
use parking_lot::Mutex;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

/// The device and the inode.
type FileId = (u64, u64);

static BAD: Mutex<Vec<(FileId, Range<u64>)>> = Mutex::new(Vec::new());

pub(super) fn check(file: &File, part: Range<u64>) -> std::io::Result<()> {
    let id = id_of(file);
    let is_bad = BAD.lock().iter().any(|(bad, bytes)| *bad == id && part.start < bytes.end && bytes.start < part.end);
    if is_bad { Err(rustix::io::Errno::IO.into()) } else { Ok(()) }
}

fn id_of(file: &File) -> FileId {
    file.metadata().map(|found| (found.dev(), found.ino())).expect("it is open")
}

/// Lasts until it is dropped. The open file keeps its inode from being used again.
struct BadSector(File);

impl BadSector {
    fn at(folder: &Path, offset: u64) -> Self {
        Self::over(folder, offset..offset + 1)
    }

    fn over(folder: &Path, bytes: Range<u64>) -> Self {
        let file = File::open(segment::path(folder, 0)).expect("a segment");
        BAD.lock().push((id_of(&file), bytes));
        Self(file)
    }
}

impl Drop for BadSector {
    fn drop(&mut self) {
        BAD.lock().retain(|(bad, _)| *bad != id_of(&self.0));
    }
}

/// Offsets in the first, the second and the last of the [`blocks`].
const IN_FIRST: u64 = 10;
const IN_SECOND: u64 = 30_000;
const IN_LAST: u64 = 80_100;

fn blocks() -> [(Cid, Bytes); 4] {
    [1, 2, 3, 4].map(|byte| {
        let data = Bytes::from(vec![byte; 20_000]);
        (dag::hash::Naming::default().cid(dag::RAW, &data), data)
    })
}

fn filled(folder: &Path, index: &Arc<MemoryStore>) -> Blockstore {
    let store = Blockstore::open(folder, index.clone(), Limits::NONE).expect("opened");
    store.put(&blocks()).and_then(|()| store.sync()).expect("stored");
    store
}

fn readable(store: &Blockstore) -> [bool; 4] {
    blocks().map(|(cid, data)| store.get(&cid).expect("an answer") == Some(data))
}

#[test]
fn a_start_finds_the_blocks_around_a_bad_sector_and_destroys_none() {
    let cases = [(IN_FIRST, 0), (IN_SECOND, 1), (IN_LAST, 3)];
    for ((offset, lost), keeps_index) in cases.into_iter().flat_map(|case| [(case, true), (case, false)]) {
        let (folder, index) = (tempfile::tempdir().expect("a folder"), Arc::new(MemoryStore::new()));
        drop(filled(folder.path(), &index));
        let open = |index| Blockstore::open(folder.path(), index, Limits::NONE).expect("opened");

        let bad = BadSector::at(folder.path(), offset);
        let store = open(if keeps_index { index } else { Arc::new(MemoryStore::new()) });
        assert_eq!(readable(&store), [0, 1, 2, 3].map(|block| block != lost), "{offset} {keeps_index}");

        drop((bad, store));
        assert_eq!(readable(&open(Arc::new(MemoryStore::new()))), [true; 4], "{offset} {keeps_index}");
    }
}

#[test]
fn a_segment_with_a_bad_sector_stays_while_a_needed_block_can_be_there() {
    for keeps_index in [true, false] {
        let (folder, index) = (tempfile::tempdir().expect("a folder"), Arc::new(MemoryStore::new()));
        drop(filled(folder.path(), &index));
        let _bad = BadSector::at(folder.path(), IN_SECOND);
        let index = if keeps_index { index } else { Arc::new(MemoryStore::new()) };
        let store = Blockstore::open(folder.path(), index, Limits::NONE).expect("opened");
        let collect = || {
            let pinned = |keep: &mut dyn FnMut(Root) -> _| {
                blocks()[1..].iter().try_for_each(|(cid, _)| keep(Root::Pinned(*cid, None)))
            };
            (store.collect(pinned).expect("collected").failures.len(), segment::path(folder.path(), 0).exists())
        };

        assert_eq!((collect(), readable(&store)), ((1, true), [false, false, true, true]));

        store.put(&blocks()[1..2]).expect("repaired");
        assert_eq!((collect(), readable(&store)), ((0, false), [false, true, true, true]));
    }
}

#[test]
fn a_segment_with_a_bad_sector_moves_and_leaves_its_file() {
    let ([node, further], index) =
        ([(); 2].map(|()| tempfile::tempdir().expect("a folder")), Arc::new(MemoryStore::new()));
    let own = node.path().join("blocks");
    drop(filled(&own, &index));
    let open = |index| {
        let folder = |segments: &Path, limits| Folder {
            segments: segments.into(),
            limits,
            calls: Calls::default(),
            marker: None,
        };
        let emptied = Limits { most: Size::Bytes(0), ..Limits::NONE };
        let folders = vec![folder(&own, emptied), folder(&further.path().join("blocks"), Limits::NONE)];
        Blockstore::open_on(folders, Some(node.path()), index).expect("opened")
    };
    std::fs::create_dir(further.path().join("blocks")).expect("made");
    let store = open(index.clone());
    store.close().expect("closed");
    let store = open(index);
    let bad = BadSector::at(&own, IN_SECOND);

    store.move_segment(0).expect("moved");

    assert_eq!(store.present(&blocks()[1].0), Ok(None), "it is known to be missing before anybody reads it");
    assert_eq!((store.segments_to_move(), readable(&store)), (Vec::new(), [true, false, true, true]));
    assert_eq!(store.disks_with_left_files().map(|disks| disks.len()), Ok(1));
    drop((bad, store));
    assert_eq!(readable(&open(Arc::new(MemoryStore::new()))), [true; 4]);
}

#[test]
fn a_collection_notices_megabytes_of_bad_sectors_and_rescues_the_blocks_behind_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = Blockstore::open(folder.path(), Arc::new(MemoryStore::new()), Limits::NONE).expect("opened");
    let large = [5, 6, 7, 8].map(|byte| {
        let data = Bytes::from(vec![byte; 1_000_000]);
        (dag::hash::Naming::default().cid(dag::RAW, &data), data)
    });
    store.put(&large).and_then(|()| store.sync()).expect("stored");
    let _bad = BadSector::over(folder.path(), 100..1_900_000);

    let collected = store.collect(|keep| large[..3].iter().try_for_each(|(cid, _)| keep(Root::Pinned(*cid, None))));

    assert_eq!(collected.expect("collected").failures.len(), 1);
    let is_present = large.map(|(cid, _)| store.present(&cid).expect("an answer").is_some());
    assert_eq!((is_present, store.has_untraced_damage()), ([false, false, true, false], Ok(true)));
}

#[test]
fn damage_that_a_read_cannot_record_fails_each_look_for_losses_until_it_is_recorded() {
    let folder = tempfile::tempdir().expect("a folder");
    let index = Arc::new(MemoryStore::new());
    let store = filled(folder.path(), &index);
    let _bad = BadSector::at(folder.path(), IN_SECOND);
    index.break_writes(Some(StoreError::Full("no space".into())));

    store.get(&blocks()[1].0).expect_err("the damage cannot be recorded");
    store.look_for_losses().expect_err("nor now");
    store.suspect_all().expect_err("nor this");
    assert_eq!(store.has_untraced_damage(), Ok(true));
    index.break_writes(None);
    store.look_for_losses().expect("recorded");

    assert_eq!((store.present(&blocks()[1].0), store.has_untraced_damage()), (Ok(None), Ok(true)));
}

#[test]
fn damage_that_a_read_could_not_record_is_recorded_when_the_store_is_closed() {
    let folder = tempfile::tempdir().expect("a folder");
    let index = Arc::new(MemoryStore::new());
    let store = filled(folder.path(), &index);
    let bad = BadSector::at(folder.path(), IN_SECOND);
    index.break_writes(Some(StoreError::Full("no space".into())));
    store.get(&blocks()[1].0).expect_err("the damage cannot be recorded");
    index.break_writes(None);

    store.close().expect("closed");

    drop(bad);
    assert_eq!((store.present(&blocks()[1].0), store.has_untraced_damage()), (Ok(None), Ok(true)));
}
