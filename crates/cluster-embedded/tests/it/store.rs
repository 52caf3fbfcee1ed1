//! Tests the block store after crashes: incomplete writes, lost indexes, and changed bits.

use crate::support::{bytes, file};
use bytes::Bytes;
use cid::Cid;
use cluster_datastore::{Access, MemoryStore, WatchedStore};
use cluster_embedded::store::{BlockError, Blockstore, Limits, Root};
use cluster_testkit::disk::{Disk, DiskFault, LostPages};
use cluster_types::store::{Datastore, StoreError};
use futures::FutureExt;
use parking_lot::Mutex;
use std::fs::OpenOptions;
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

type Blocks = Vec<(Cid, Bytes)>;

fn blocks(seed: u64, length: usize) -> (Cid, Blocks) {
    let (root, blocks) = file(&bytes(seed, length));
    (*root, blocks.into_iter().map(|block| (*block.cid, block.data)).collect())
}

fn open(folder: &Path, store: &Arc<MemoryStore>) -> Blockstore {
    Blockstore::open(folder, Arc::clone(store) as _, Limits::NONE).expect("opened")
}

fn put(store: &Blockstore, blocks: &Blocks) {
    let lease = store.lease();
    store.put(blocks).expect("put");
    store.commit(&lease).expect("durable");
}

fn has_all(store: &Blockstore, blocks: &Blocks) -> bool {
    blocks.iter().all(|(cid, data)| store.get(cid).expect("read").as_ref() == Some(data))
}

fn first_segment(folder: &Path) -> std::path::PathBuf {
    folder.join("00000000.seg")
}

/// Storing a block must not wake the callers that wait for other blocks.
#[test]
fn a_waiter_is_notified_only_of_its_own_block() {
    let folder = tempfile::tempdir().expect("temp folder");
    let store = open(folder.path(), &Arc::new(MemoryStore::new()));
    let ((_, others), (root, awaited)) = (blocks(1, 3_000), blocks(2, 3_000));
    let (mut one, mut two) = (store.coming(&root).boxed(), store.coming(&root).boxed());

    put(&store, &others);
    assert!((&mut one).now_or_never().is_none());
    put(&store, &awaited);
    assert!((&mut one).now_or_never().is_some() && (&mut two).now_or_never().is_some());
    assert!(store.coming(&root).now_or_never().is_none(), "it is here already");
}

#[test]
fn after_a_collection_the_segments_follow_what_is_pinned_however_often_it_was_replaced() {
    let on_disk = |folder: &Path| -> u64 {
        let files = std::fs::read_dir(folder).expect("listed");
        files.map(|file| file.and_then(|file| file.metadata()).expect("a file").len()).sum()
    };
    let [folder, fresh] = [(); 2].map(|()| tempfile::tempdir().expect("temp folder"));
    let store = open(folder.path(), &Arc::new(MemoryStore::new()));
    let mut pinned: Vec<_> = (0..100).map(|seed| blocks(seed, 3_000)).collect();
    let all = |pinned: &[(Cid, Blocks)]| pinned.iter().flat_map(|(_, blocks)| blocks.clone()).collect::<Blocks>();
    put(&open(fresh.path(), &Arc::new(MemoryStore::new())), &all(&pinned));
    put(&store, &all(&pinned));

    // Small changes leave their garbage, until it adds up.
    for (round, replaced) in [1, 3, 1, 30, 4, 100, 2, 2, 2, 60].into_iter().cycle().take(50).enumerate() {
        for number in 0..replaced {
            pinned[(round * 37 + number) % 100] = blocks((100 + round * 100 + number) as u64, 3_000);
        }
        put(&store, &all(&pinned));
        store.collect(|add| pinned.iter().try_for_each(|(root, _)| add(Root::Pinned(*root, None)))).expect("collected");

        assert!(100 * on_disk(folder.path()) <= 106 * on_disk(fresh.path()), "round {round}");
        assert!(has_all(&store, &all(&pinned)), "round {round}");
    }
}

#[test]
fn a_torn_write_is_truncated_at_any_offset() {
    let (_, kept) = blocks(1, 3_000);
    let (_, torn) = blocks(2, 900);
    for cut in [1, 5, 11, 40, 100, 900] {
        let folder = tempfile::tempdir().expect("temp folder");
        let memory = Arc::new(MemoryStore::new());
        let store = open(folder.path(), &memory);
        put(&store, &kept);
        let whole = std::fs::metadata(first_segment(folder.path())).expect("a segment").len();
        store.put(&torn).expect("put, not synced");
        let file = OpenOptions::new().write(true).open(first_segment(folder.path())).expect("opened");
        file.set_len(file.metadata().expect("metadata").len() - cut).expect("torn");
        drop(store);

        let store = open(folder.path(), &Arc::new(memory.crash()));

        assert_eq!(store.bytes(), whole, "cut {cut}");
        assert!(has_all(&store, &kept));
        assert_eq!(store.get(&torn[0].0), Ok(None));
        put(&store, &torn);
        assert!(has_all(&store, &torn));
    }
}

#[test]
fn a_lost_index_is_rebuilt_from_the_segments() {
    let folder = tempfile::tempdir().expect("temp folder");
    let (_, all) = blocks(3, 100_000);
    let store = open(folder.path(), &Arc::new(MemoryStore::new()));
    put(&store, &all);
    store.close().expect("closed");
    drop(store);

    let store = open(folder.path(), &Arc::new(MemoryStore::new()));

    assert!(has_all(&store, &all));
}

#[test]
fn only_synced_blocks_are_indexed() {
    let folder = tempfile::tempdir().expect("temp folder");
    let memory = Arc::new(MemoryStore::new());
    let (_, all) = blocks(4, 5_000);
    let store = open(folder.path(), &memory);

    store.put(&all).expect("put");
    assert!(has_all(&store, &all));
    drop(store);
    // The content of the segment was lost, but the index is complete.
    std::fs::write(first_segment(folder.path()), b"").expect("emptied");

    let store = open(folder.path(), &memory);
    assert!(all.iter().all(|(cid, _)| store.get(cid) == Ok(None)));
    put(&store, &all);
    assert!(has_all(&store, &all));
}

/// Changes one bit of the first segment.
fn turn_bit(folder: &Path, at: u64) {
    let mut file = OpenOptions::new().read(true).write(true).open(first_segment(folder)).expect("opened");
    let mut byte = [0];
    file.seek(SeekFrom::Start(at)).expect("sought");
    file.read_exact(&mut byte).expect("read");
    file.seek(SeekFrom::Start(at)).expect("sought");
    file.write_all(&[byte[0] ^ 1]).expect("written");
}

#[test]
fn a_damaged_block_counts_as_missing_and_can_be_stored_again() {
    let folder = tempfile::tempdir().expect("temp folder");
    let memory = Arc::new(MemoryStore::new());
    let (_, all) = blocks(5, 900);
    let store = open(folder.path(), &memory);
    put(&store, &all);
    turn_bit(folder.path(), 500);

    assert_eq!(store.get(&all[0].0), Ok(None));
    put(&store, &all);
    assert!(has_all(&store, &all));
}

/// Otherwise adding a block that is in a bad sector would seem to succeed without storing it.
#[test]
fn a_block_that_the_device_cannot_read_counts_as_missing_and_can_be_stored_again() {
    let folder = tempfile::tempdir().expect("temp folder");
    let memory = Arc::new(MemoryStore::new());
    let (_, all) = blocks(5, 900);
    let store = open(folder.path(), &memory);
    put(&store, &all);
    let (segment, aside) = (first_segment(folder.path()), folder.path().join("aside"));
    std::fs::rename(&segment, &aside).expect("renamed");
    // The beginning of a process's memory belongs to nothing, and reading it is an input/output error.
    std::os::unix::fs::symlink("/proc/self/mem", &segment).expect("linked");

    assert_eq!(store.get(&all[0].0), Ok(None));
    assert_eq!(store.present(&all[0].0), Ok(None));
    put(&store, &all);
    assert!(store.present(&all[0].0).expect("looked up").is_some());

    drop(store);
    std::fs::rename(&aside, &segment).expect("renamed");
    assert!(has_all(&open(folder.path(), &memory), &all));
}

/// When a segment is read from its beginning, a damaged block looks like the end of the segment. The blocks behind it
/// must not be lost when the segment is removed.
#[test]
fn a_collection_keeps_the_blocks_after_a_damaged_one() {
    for damaged_is_needed in [false, true] {
        let folder = tempfile::tempdir().expect("temp folder");
        let memory = Arc::new(MemoryStore::new());
        let store = open(folder.path(), &memory);
        let (before, first) = blocks(20, 900);
        let (rotten, second) = blocks(21, 900);
        let (behind, third) = blocks(22, 900);
        [&first, &second, &third].into_iter().for_each(|all| put(&store, all));
        put(&store, &blocks(23, 900).1);
        turn_bit(folder.path(), 1_400);

        let collected = store.collect(|tell| {
            tell(Root::Single(before))?;
            tell(Root::Single(behind))?;
            if damaged_is_needed { tell(Root::Single(rotten)) } else { Ok(()) }
        });

        let collected = collected.expect("collected");
        assert_eq!(collected.failures.len(), usize::from(damaged_is_needed), "{collected:?}");
        assert!(!first_segment(folder.path()).exists());
        let check = |store: &Blockstore| {
            assert!(has_all(store, &first) && has_all(store, &third));
            assert_eq!(store.get(&rotten), Ok(None));
        };
        check(&store);
        drop(store);
        check(&open(folder.path(), &Arc::new(memory.crash())));
    }
}

#[test]
fn a_collection_keeps_a_second_record_of_a_block_whose_first_is_damaged() {
    let folder = tempfile::tempdir().expect("temp folder");
    let (store, (root, all)) = (open(folder.path(), &Arc::new(MemoryStore::new())), blocks(5, 900));
    put(&store, &all);
    turn_bit(folder.path(), 500);
    assert_eq!(store.get(&root), Ok(None));
    put(&store, &all);
    // Now the record that the index names is damaged, and the other one is whole.
    turn_bit(folder.path(), 500);
    turn_bit(folder.path(), 1_400);

    store.collect(|tell| tell(Root::Single(root))).expect("collected");

    assert!(!first_segment(folder.path()).exists() && has_all(&store, &all));
}

#[test]
fn blocks_whose_rows_were_refused_get_them_before_a_collection() {
    let (folder, index) = (tempfile::tempdir().expect("temp folder"), Arc::new(MemoryStore::new()));
    let (store, (root, all)) = (open(folder.path(), &index), blocks(5, 3_000));
    let lease = store.lease();
    index.break_writes(Some(cluster_types::store::StoreError::Full("no space left".into())));
    store.put(&all).and_then(|_| store.commit(&lease)).expect_err("refused");
    index.break_writes(None);
    drop(lease);

    store.collect(|tell| tell(Root::Wanted(root, None))).expect("collected");

    assert!(has_all(&store, &all));
}

#[test]
fn the_copies_of_a_collection_that_could_not_index_them_count_later() {
    let (folder, index) = (tempfile::tempdir().expect("temp folder"), Arc::new(MemoryStore::new()));
    let (store, (root, all)) = (open(folder.path(), &index), blocks(5, 3_000));
    put(&store, &all);
    put(&store, &blocks(6, 3_000).1);
    // The second call for the roots comes after the sweep, and before the copying.
    let mut errors = [None, Some(StoreError::Full("no space left".into()))].into_iter();
    let collected = store.collect(|tell| {
        index.break_writes(errors.next().flatten());
        tell(Root::Pinned(root, None))
    });
    assert_eq!(collected.expect("collected").failures.len(), 1);
    index.break_writes(None);
    store.close().expect("indexed");

    std::fs::remove_file(first_segment(folder.path())).expect("removed");
    store.check_segments().expect("checked");

    assert!(has_all(&store, &all));
}

/// A block that is in the index was synced, so a crash cannot have left it incomplete.
#[test]
fn the_last_segment_is_not_truncated_at_a_damaged_block_followed_by_others() {
    let folder = tempfile::tempdir().expect("temp folder");
    let memory = Arc::new(MemoryStore::new());
    let store = open(folder.path(), &memory);
    let (rotten, first) = blocks(24, 900);
    let (_, second) = blocks(25, 900);
    put(&store, &first);
    put(&store, &second);
    drop(store);
    turn_bit(folder.path(), 500);

    let store = open(folder.path(), &memory);
    assert!(has_all(&store, &second));
    assert_eq!(store.get(&rotten), Ok(None));
    // New blocks are found after a crash that loses their index rows.
    let (_, third) = blocks(26, 3_000);
    let memory = Arc::new(memory.reopen());
    drop(store);
    let store = open(folder.path(), &memory);
    memory.sync().expect("synced");
    put(&store, &third);
    drop(store);
    let store = open(folder.path(), &Arc::new(memory.crash()));
    assert!(has_all(&store, &second) && has_all(&store, &third));
}

#[test]
fn the_blocks_behind_a_bad_sector_are_found_without_an_index() {
    for (at, byte) in [(0, 0), (8, 0xff), (13, 1)] {
        let folder = tempfile::tempdir().expect("temp folder");
        let store = open(folder.path(), &Arc::new(MemoryStore::new()));
        let [first, second] = [24, 25].map(|seed| blocks(seed, 9_000).1);
        put(&store, &first);
        put(&store, &second);
        drop(store);
        let mut bytes = std::fs::read(first_segment(folder.path())).expect("read");
        bytes[at..4_096].fill(byte);
        std::fs::write(first_segment(folder.path()), bytes).expect("written");

        assert!(has_all(&open(folder.path(), &Arc::new(MemoryStore::new())), &second), "{at}");
    }
}

#[test]
fn a_block_is_stored_once_and_checked() {
    let folder = tempfile::tempdir().expect("temp folder");
    let store = open(folder.path(), &Arc::new(MemoryStore::new()));
    let (_, all) = blocks(6, 5_000);
    put(&store, &all);
    let size = store.bytes();
    put(&store, &all);
    assert_eq!(store.bytes(), size);

    let error = store.put(&[(all[0].0, Bytes::from_static(b"something else"))]).expect_err("a wrong block");
    assert!(error.to_string().contains(&all[0].0.to_string()), "{error}");
}

#[test]
fn a_block_with_an_identity_cid_is_always_present() {
    let folder = tempfile::tempdir().expect("temp folder");
    let store = open(folder.path(), &Arc::new(MemoryStore::new()));
    let cid: Cid = "bafkqabdbmjrwi".parse().expect("an identity CID");
    assert_eq!(store.get(&cid), Ok(Some(Bytes::from_static(b"abcd"))));
    assert!(store.present(&cid).expect("looked up").is_some());
}

#[test]
fn an_incomplete_pinned_dag_aborts_a_collection_before_anything_is_removed() {
    let folder = tempfile::tempdir().expect("temp folder");
    let store = open(folder.path(), &Arc::new(MemoryStore::new()));
    let (root, all) = blocks(7, 5_000);
    let without_first: Blocks = all[1..].to_vec();
    put(&store, &without_first);

    let error = store.collect(|tell| tell(Root::Pinned(root, None))).expect_err("a hole");

    assert!(error.to_string().contains(&all[0].0.to_string()), "{error}");
    assert!(has_all(&store, &without_first));
    // While it is pinned again, its root is also one that is being fetched, and those may be incomplete.
    let (other, rest) = blocks(8, 5_000);
    put(&store, &rest[1..].to_vec());
    let lease = store.lease_below(root);
    let both = store.collect(|tell| [root, other].into_iter().try_for_each(|root| tell(Root::Pinned(root, None))));
    let Err(BlockError::Incomplete(mut roots, _)) = both else { panic!("{both:?}") };
    roots.sort_unstable();
    let mut wanted = vec![root, other];
    wanted.sort_unstable();
    assert_eq!(roots, wanted, "all are reported at once, so that all can be pinned again");
    assert!(has_all(&store, &without_first));
    drop(lease);
    // A DAG that is only wanted may be incomplete.
    let wanted = |tell: &mut dyn FnMut(Root) -> Result<(), BlockError>| {
        [root, other].into_iter().try_for_each(|root| tell(Root::Wanted(root, None)))
    };
    assert_eq!(store.collect(wanted).expect("collected").removed, Vec::<Cid>::new());
}

#[test]
fn moved_blocks_survive_a_crash_at_any_step_of_the_move() {
    let folder = tempfile::tempdir().expect("temp folder");
    let memory = Arc::new(MemoryStore::new());
    let (root, kept) = blocks(8, 100_000);
    let (_, gone) = blocks(9, 100_000);
    let store = open(folder.path(), &memory);
    put(&store, &gone);
    put(&store, &kept);
    let old = std::fs::read(first_segment(folder.path())).expect("a segment");

    let collected = store.collect(|tell| tell(Root::Pinned(root, None))).expect("collected");
    assert!(collected.freed_bytes > 90_000 && collected.failures.is_empty(), "{collected:?}");
    assert!(has_all(&store, &kept));
    drop(store);
    // As if the crash had happened before the old segment was removed.
    std::fs::write(first_segment(folder.path()), old).expect("written");

    for index in [memory.crash(), MemoryStore::new()] {
        let index = Arc::new(index);
        let store = open(folder.path(), &index);
        assert!(has_all(&store, &kept));
        store.collect(|tell| tell(Root::Pinned(root, None))).expect("collected");
        assert!(has_all(&store, &kept));
        assert_eq!(store.get(&gone[0].0), Ok(None));
    }
}

type Interruption = Box<dyn FnOnce() + Send>;

/// An add syncs everything, including the copies that a collection has made. If that sync fails, the collection must
/// notice, although its own sync succeeds.
#[test]
fn a_segment_is_kept_if_another_caller_fails_to_sync_its_copies() {
    let folder = tempfile::tempdir().expect("temp folder");
    let memory = Arc::new(MemoryStore::new());
    // What happens just before the row with this key is read.
    let planned = Arc::new(Mutex::new(None::<(Vec<u8>, Interruption)>));
    let plan = Arc::clone(&planned);
    let index = Arc::new(WatchedStore::new(Arc::clone(&memory), move |access| {
        let due = plan.lock().take_if(|(key, _)| access == Access::Get(key));
        due.into_iter().for_each(|(_, interrupt)| interrupt());
        Ok(())
    }));
    let store = Blockstore::open(folder.path(), Arc::clone(&index) as _, Limits::NONE).expect("opened");
    let store = Arc::new(store);
    // The blocks are so large that each is copied separately.
    let large = |seed| {
        let data = Bytes::from(bytes(seed, 4 << 20));
        (dag::hash::Naming::default().cid(dag::RAW, &data), data)
    };
    let kept: Blocks = vec![large(40), large(41)];
    let (first, second) = (kept[0].0, kept[1].0);
    put(&store, &[kept.clone(), vec![large(42)]].concat());
    let adder = Arc::clone(&store);
    let failing_sync = move || {
        let lease = adder.lease();
        memory.break_writes(Some(StoreError::Io("test".into())));
        adder.commit(&lease).expect_err("refused");
        memory.break_writes(None);
    };
    *planned.lock() = Some((second.hash().to_bytes(), Box::new(failing_sync)));

    let collected = store.collect(|tell| {
        tell(Root::Single(first))?;
        tell(Root::Single(second))
    });

    assert_eq!(collected.expect("collected").failures.len(), 1);
    assert!(has_all(&store, &kept));
}

#[test]
fn a_lease_that_is_dropped_during_a_collection_counts_to_its_end() {
    let folder = tempfile::tempdir().expect("temp folder");
    let store = open(folder.path(), &Arc::new(MemoryStore::new()));
    let (_, all) = blocks(10, 5_000);
    let mut lease = Some(store.lease());
    put(&store, &all);

    // The owner of the lease pins the blocks before dropping it, but this collection has already read the pins.
    let collected = store.collect(|_| {
        drop(lease.take());
        Ok(())
    });

    assert_eq!(collected.expect("collected").removed, Vec::<Cid>::new());
    assert!(has_all(&store, &all));
}

/// Content that is pinned while a collection reads the roots must not be lost.
#[test]
fn a_root_added_during_a_collection_is_restored() {
    let folder = tempfile::tempdir().expect("temp folder");
    let memory = Arc::new(MemoryStore::new());
    let store = open(folder.path(), &memory);
    let ((root, late), (single, other), (_, gone)) = (blocks(11, 600_000), blocks(12, 900), blocks(13, 5_000));
    [&late, &other, &gone].into_iter().for_each(|all| put(&store, all));
    let mut calls = 0;

    let collected = store.collect(|tell| {
        calls += 1;
        if calls == 1 {
            return Ok(());
        }
        assert_eq!(store.get(&root), Ok(None));
        let coming = store.coming(&root);
        tell(Root::Pinned(root, None))?;
        assert!(coming.now_or_never().is_some(), "the waiter is notified");
        tell(Root::Single(single))
    });

    assert_eq!(collected.expect("collected").removed.len(), gone.len());
    let check = |store: &Blockstore| {
        assert!(has_all(store, &late) && has_all(store, &other));
        assert_eq!(store.get(&gone[0].0), Ok(None));
    };
    check(&store);
    drop(store);
    check(&open(folder.path(), &Arc::new(memory.crash())));
}

/// After a power failure a new segment can begin with zeros.
#[test]
fn a_segment_that_begins_with_zeros_prevents_neither_startup_nor_collection() {
    let folder = tempfile::tempdir().expect("temp folder");
    let memory = Arc::new(MemoryStore::new());
    let (_, all) = blocks(14, 5_000);
    let store = open(folder.path(), &memory);
    put(&store, &all);
    drop(store);
    let spoil = || {
        let file = OpenOptions::new().write(true).open(first_segment(folder.path())).expect("opened");
        file.write_all_at(&[0; 8], 0).expect("written");
    };
    spoil();
    std::fs::write(folder.path().join("00000001.seg"), [0; 5_000]).expect("written");

    let store = open(folder.path(), &memory);
    assert!(has_all(&store, &all));
    spoil();
    assert_eq!(store.collect(|_| Ok(())).expect("collected").failures, Vec::<String>::new());
    assert!(!first_segment(folder.path()).exists());
}

/// After a crash, only segments from the checkpoint on are checked. A new segment must not get the number of a removed
/// one, which may be below that.
#[test]
fn blocks_behind_removed_segments_survive_a_crash() {
    let folder = tempfile::tempdir().expect("temp folder");
    let mut index = Arc::new(MemoryStore::new());
    for seed in 20..24 {
        let store = open(folder.path(), &index);
        put(&store, &blocks(seed, 5_000).1);
        store.collect(|_| Ok(())).expect("collected");
        let (_, kept) = blocks(seed + 10, 5_000);
        put(&store, &kept);
        drop(store);
        index = Arc::new(index.crash());

        let store = open(folder.path(), &index);

        assert!(has_all(&store, &kept), "seed {seed}");
        store.collect(|_| Ok(())).expect("collected");
        assert_eq!(store.bytes(), 0);
    }
}

#[test]
fn collected_blocks_do_not_return_at_a_start_if_their_segment_was_not_worth_a_rewrite() {
    let folder = tempfile::tempdir().expect("temp folder");
    let index = Arc::new(MemoryStore::new());
    let [(root, kept), (garbage, small), (_, later)] =
        [(1, 200_000), (2, 10), (3, 10)].map(|(seed, size)| blocks(seed, size));
    let store = open(folder.path(), &index);
    put(&store, &[kept.clone(), small].concat());
    store.collect(|add| add(Root::Pinned(root, None))).expect("collected");
    assert!(first_segment(folder.path()).exists());
    store.close().expect("closed");
    drop(store);

    put(&open(folder.path(), &index), &later);
    let store = open(folder.path(), &Arc::new(index.crash()));

    assert_eq!(store.get(&garbage).expect("read"), None);
    assert!(has_all(&store, &kept) && has_all(&store, &later));
}

#[test]
fn a_removed_block_does_not_return_at_a_start() {
    let folder = tempfile::tempdir().expect("temp folder");
    let index = Arc::new(MemoryStore::new());
    let [(_, kept), (removed, small), (_, later)] = [1, 2, 3].map(|seed| blocks(seed, 10));
    let store = open(folder.path(), &index);
    put(&store, &[kept.clone(), small].concat());
    assert_eq!(store.remove(&[removed], |_| Ok(())).expect("removed").len(), 1);
    put(&store, &later);
    store.close().expect("closed");
    drop(store);

    let store = open(folder.path(), &Arc::new(index.crash()));

    assert_eq!(store.get(&removed).expect("read"), None);
    assert!(has_all(&store, &kept) && has_all(&store, &later));
}

#[test]
fn blocks_below_a_root_that_is_being_fetched_are_kept() {
    let folder = tempfile::tempdir().expect("temp folder");
    let store = open(folder.path(), &Arc::new(MemoryStore::new()));
    let ((root, all), (_, other)) = (blocks(30, 600_000), blocks(31, 5_000));
    put(&store, &all);
    put(&store, &other);

    let lease = store.lease_below(root);
    let removed = store.collect(|_| Ok(())).expect("collected").removed.len();

    assert!(has_all(&store, &all));
    assert_eq!(removed, other.len());
    drop(lease);
    assert_eq!(store.collect(|_| Ok(())).expect("collected").removed.len(), all.len());
}

#[test]
fn blocks_of_a_failed_sync_are_written_again_before_they_count_after_a_restart() {
    Disk::of_this_test(|disk| {
        let (folder, index) = (tempfile::tempdir().expect("temp folder"), Arc::new(MemoryStore::new()));
        let (store, (_, earlier), (_, added)) = (open(folder.path(), &index), blocks(1, 3_000), blocks(2, 30_000));
        put(&store, &earlier);
        let synced = store.bytes();
        disk.set(Some(DiskFault::FailingSyncs));
        store.put(&added).expect("put");
        store.commit(&store.lease()).expect_err("the sync fails");
        let lost = LostPages::of(&first_segment(folder.path()), synced);
        disk.set(None);
        drop(store);

        put(&open(folder.path(), &index), &added);
        lost.drop_from_memory();

        let store = open(folder.path(), &index);
        assert!(has_all(&store, &earlier) && has_all(&store, &added));
    });
}

#[test]
fn a_failed_sync_does_not_fail_later_callers_that_store_nothing_new() {
    Disk::of_this_test(|disk| {
        let (folder, index) = (tempfile::tempdir().expect("temp folder"), Arc::new(MemoryStore::new()));
        let (store, (_, earlier), (_, added)) = (open(folder.path(), &index), blocks(1, 3_000), blocks(2, 3_000));
        put(&store, &earlier);
        let lease = store.lease();
        disk.set(Some(DiskFault::FailingSyncs));
        store.put(&added).expect("put");
        store.commit(&lease).expect_err("the sync fails");
        disk.set(None);

        put(&store, &earlier);

        store.commit(&lease).expect_err("the blocks of this caller are still lost");
        assert!(has_all(&store, &earlier));
    });
}
