//! Tests that the node notices damaged and lost blocks, says which pins they belong to, and repairs them.

use crate::support::{Made, bytes, file, node, node_with, put, read, recursive, reopen, reopen_with, stream_of};
use async_trait::async_trait;
use cluster_component::component::{Component, Damage, IpfsConnector, Pace, Verified};
use cluster_component::errors::{ConnectorError, NetError};
use cluster_component::ports::{Block, BlockExchange, LocalBlocks};
use cluster_component::tasks::TaskScope;
use cluster_datastore::MemoryStore;
use cluster_embedded::{Embedded, EmbeddedConfig, Parts, Repository};
use cluster_testkit::disk::{Disk, DiskFault};
use cluster_testkit::{ManualClock, TokioSpawn};
use cluster_types::integrity::NOT_KNOWN;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, Table};
use cluster_types::{Cid, IpfsPinStatus, Pin};
use futures::{FutureExt, StreamExt, TryStreamExt};
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

fn segment(made: &Made) -> PathBuf {
    made.folder.path().join("segments/00000000.seg")
}

/// Inverts a byte in the middle of a block in the first segment.
pub(crate) fn flip(made: &Made, block: &Block) {
    let stored = fs::read(segment(made)).expect("read");
    let at =
        stored.windows(block.data.len()).position(|data| data == block.data).expect("stored") + block.data.len() / 2;
    let file = OpenOptions::new().write(true).open(segment(made)).expect("opened");
    file.write_all_at(&[!stored[at]], at as u64).expect("written");
}

async fn pinned(made: &Made, content: &[u8]) -> (Pin, Vec<Block>) {
    let (root, blocks) = file(content);
    put(&made.node, &blocks).await;
    made.node.pin(&recursive(root), None).await.expect("pinned");
    (recursive(root), blocks)
}

async fn listed(made: &Made) -> BTreeSet<Cid> {
    let pages = Arc::clone(&made.node).pin_ls(&[IpfsPinStatus::Recursive]);
    pages.try_concat().await.expect("listed").into_iter().map(|pin| pin.cid).collect()
}

async fn verified(made: &Made, pin: &Pin) -> Verified {
    made.node.verify(pin, None).await.expect("checked").expect("it can check")
}

/// Runs the node until it has reported this many damaged pins.
async fn reported(made: &Made, count: usize) -> BTreeSet<Cid> {
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&made.node), &tasks).await.expect("started");
    let root = |damage| if let Damage::Pin(root) = damage { root } else { panic!("{damage:?}") };
    let roots = made.node.damage().take(count).map(root).collect();
    let time_passes = async {
        for _ in 0..6_000 {
            made.clock.advance(Duration::from_secs(10));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let roots = tokio::select! { biased; roots = roots => roots, () = time_passes => panic!("no report") };
    tasks.stop().await;
    roots
}

/// A restore reads what peers have, and has a good copy for what they lack.
#[tokio::test]
async fn a_read_of_a_stored_block_that_is_damaged_does_not_wait_for_a_fetch() {
    let made = node();
    let (_, blocks) = pinned(&made, &bytes(1, 20_000)).await;
    flip(&made, &blocks[1]);

    let read = tokio::time::timeout(Duration::from_secs(30), made.node.block_get_stored(&blocks[1].cid)).await;

    assert!(matches!(&read, Ok(Err(ConnectorError::NotFound(text))) if text.contains("is damaged")), "{read:?}");
    assert_eq!(made.node.block_get_stored(&blocks[0].cid).await, Ok(blocks[0].data.clone()));
}

/// Another node, once it exists.
#[derive(Default)]
struct Other(OnceLock<Arc<dyn LocalBlocks>>);

#[async_trait]
impl BlockExchange for Other {
    async fn get(&self, cid: &Cid) -> Result<Block, NetError> {
        let data = self.0.get().and_then(|blocks| blocks.get(cid));
        data.map(|data| Block::claimed(*cid, data)).ok_or_else(|| NetError::NotFound(cid.to_string()))
    }
}

/// Two nodes that fetch blocks from each other.
fn pair() -> [Made; 2] {
    let others = [(); 2].map(|()| Arc::<Other>::default());
    let nodes = others.clone().map(|other| node_with(EmbeddedConfig::default(), Some(other), None));
    others.iter().zip(nodes.iter().rev()).for_each(|(other, made)| drop(other.0.set(made.node.blocks())));
    nodes
}

#[tokio::test]
async fn a_check_counts_and_paces_all_blocks_and_goes_on_behind_damaged_ones() {
    let made = node();
    let (pin, blocks) = pinned(&made, &bytes(1, 1_500_000)).await;
    let (count, size) = (blocks.len() as u64, blocks.iter().map(|block| block.data.len() as u64).sum());
    let paced = Arc::new(AtomicU64::new(0));
    let sum = Arc::clone(&paced);
    let pace: Pace = Arc::new(move |bytes| {
        sum.fetch_add(bytes, Ordering::Relaxed);
        async {}.boxed()
    });

    assert_eq!(made.node.verify(&pin, Some(pace)).await, Ok(Some(Verified { blocks: count, bytes: size, damaged: 0 })));
    assert_eq!(paced.load(Ordering::Relaxed), size);

    flip(&made, &blocks[0]);
    flip(&made, &blocks[7]);
    let bytes = size - 2 * blocks[0].data.len() as u64;
    assert_eq!(verified(&made, &pin).await, Verified { blocks: count - 2, bytes, damaged: 2 });
    let again = reopen(made.folder, made.store.crash());
    assert_eq!(again.node.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Unknown));
    assert_eq!(listed(&again).await, BTreeSet::new());
}

#[tokio::test]
async fn a_check_does_not_read_a_deleted_file_that_is_still_open() {
    let made = node();
    let (pin, _) = pinned(&made, &bytes(2, 5_000)).await;
    assert_eq!(read(&made.node, pin.cid).await, bytes(2, 5_000));

    fs::remove_file(segment(&made)).expect("removed");

    assert_eq!(verified(&made, &pin).await, Verified { blocks: 0, bytes: 0, damaged: 1 });
}

/// The checksum of a record does not notice what was damaged in memory before it was written.
#[tokio::test]
async fn a_check_compares_blocks_with_their_hashes() {
    let made = node();
    let (root, _) = file(&bytes(3, 500));
    put(&made.node, &[Block::verified(root, file(&bytes(4, 500)).1[0].data.clone())]).await;

    assert_eq!(verified(&made, &recursive(root)).await.damaged, 1);
    assert_eq!(made.node.blocks().get(&root), None);
}

#[tokio::test]
async fn damage_that_a_read_meets_is_traced_to_all_its_pins_and_no_others_also_after_a_restart() {
    let made = node();
    let (one, blocks) = pinned(&made, &bytes(5, 5_000)).await;
    let (two, _) = pinned(&made, &bytes(5, 9_000)).await;
    let (unharmed, _) = pinned(&made, &bytes(6, 5_000)).await;
    flip(&made, &blocks[1]);

    assert_eq!(made.node.blocks().get(&blocks[1].cid), None);

    let again = reopen(made.folder, made.store.reopen());
    assert_eq!(reported(&again, 2).await, BTreeSet::from([one.cid, two.cid]));
    assert_eq!(listed(&again).await, BTreeSet::from([unharmed.cid]));
}

#[tokio::test]
async fn two_copies_that_are_damaged_in_different_blocks_both_heal() {
    let (nodes, content) = (pair(), bytes(7, 50_000));
    let ((pin, blocks), _) = (pinned(&nodes[0], &content).await, pinned(&nodes[1], &content).await);
    flip(&nodes[0], &blocks[3]);
    flip(&nodes[1], blocks.last().expect("the root"));
    flip(&nodes[1], &blocks[4]);

    for made in &nodes {
        assert!(!verified(made, &pin).await.is_whole());
    }
    for made in &nodes {
        made.node.pin(&pin, None).await.expect("repaired");
        assert!(verified(made, &pin).await.is_whole());
        assert_eq!(listed(made).await, BTreeSet::from([pin.cid]));
    }
}

#[tokio::test]
async fn a_pin_replaces_a_damaged_block_that_it_finds_in_the_store() {
    let [made, other] = pair();
    let (pin, blocks) = pinned(&other, &bytes(8, 5_000)).await;
    put(&made.node, &blocks).await;
    flip(&made, &blocks[2]);

    made.node.pin(&pin, None).await.expect("pinned");

    assert!(verified(&made, &pin).await.is_whole());
}

#[tokio::test]
async fn an_add_replaces_damage_that_nobody_has_noticed_also_at_a_full_node() {
    let made = node();
    let (pin, blocks) = pinned(&made, &bytes(9, 5_000)).await;
    let config = EmbeddedConfig { storage_max: "5kB".into(), ..EmbeddedConfig::default() };
    let made = reopen_with(config, made.folder, made.store);
    flip(&made, &blocks[2]);

    put(&made.node, &blocks).await;

    assert!(verified(&made, &pin).await.is_whole());
    let refused = made.node.block_put(stream_of(&file(&bytes(10, 10)).1)).await;
    assert!(matches!(refused, Err(ConnectorError::Full(_))), "{refused:?}");
}

#[tokio::test]
async fn a_lost_segment_is_noticed_without_a_read_and_is_not_written_to_again() {
    let delete = |path: &Path| fs::remove_file(path);
    let truncate = |path: &Path| OpenOptions::new().write(true).open(path)?.set_len(2_000);
    for (lose, restarts) in [delete, truncate].into_iter().flat_map(|lose| [(lose, false), (lose, true)]) {
        let made = node();
        let (pin, blocks) = pinned(&made, &bytes(11, 5_000)).await;
        lose(&segment(&made)).expect("lost");
        let made = if restarts { reopen(made.folder, made.store.reopen()) } else { made };
        let (later, _) = pinned(&made, &bytes(12, 9_000)).await;

        assert_eq!(reported(&made, 1).await, BTreeSet::from([pin.cid]));

        assert_eq!(listed(&made).await, BTreeSet::from([later.cid]));
        put(&made.node, &blocks).await;
        made.node.pin(&pin, None).await.expect("repaired");
        assert_eq!(made.node.repo_gc().await, Ok(Vec::new()));
        assert!(verified(&made, &pin).await.is_whole() && verified(&made, &later).await.is_whole());
    }
}

#[tokio::test]
async fn a_node_that_has_just_lost_a_segment_warns_that_its_copies_are_in_doubt() {
    let made = node();
    let (pin, _) = pinned(&made, &bytes(11, 5_000)).await;
    assert_eq!(made.node.warnings().await, Ok(Vec::new()));
    fs::remove_file(segment(&made)).expect("lost");

    let is_in_doubt = made.node.warnings().await.expect("asked").concat().starts_with(NOT_KNOWN);

    assert!(is_in_doubt || !listed(&made).await.contains(&pin.cid));
}

#[tokio::test]
async fn damage_that_a_start_meets_is_reported() {
    let made = node();
    let (pin, blocks) = pinned(&made, &bytes(13, 5_000)).await;
    flip(&made, &blocks[1]);

    let again = reopen(made.folder, made.store.reopen());

    assert_eq!(reported(&again, 1).await, BTreeSet::from([pin.cid]));
}

#[tokio::test]
async fn a_missing_file_deletes_no_rows_so_its_blocks_are_back_when_it_is() {
    let made = node();
    let (pin, blocks) = pinned(&made, &bytes(14, 5_000)).await;
    let aside = made.folder.path().join("aside");
    fs::rename(segment(&made), &aside).expect("moved");
    assert_eq!(reported(&made, 1).await, BTreeSet::from([pin.cid]));
    made.node.repo_gc().await.expect_err("the blocks below the root are unknown");
    assert_eq!(made.store.page(Table::BlockIndex, Bound::Unbounded, usize::MAX).expect("rows").len(), blocks.len());

    fs::rename(&aside, segment(&made)).expect("moved back");

    made.node.pin(&pin, None).await.expect("all is there");
    assert_eq!(read(&made.node, pin.cid).await, bytes(14, 5_000));
}

#[tokio::test]
async fn a_lost_leaf_does_not_stop_collections() {
    let made = node();
    let (pin, blocks) = pinned(&made, &bytes(15, 5_000)).await;
    flip(&made, &blocks[1]);
    assert_eq!(made.node.blocks().get(&blocks[1].cid), None);

    // The first one removes the segment of the leaf.
    for seed in [16, 17] {
        let (_, garbage) = file(&bytes(seed, 5_000));
        put(&made.node, &garbage).await;
        let rows = made.node.repo_gc().await.expect("collected");
        assert_eq!(rows.iter().filter(|row| row.key.is_some()).count(), garbage.len());
    }

    assert_eq!(made.node.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Unknown));
    assert_eq!(verified(&made, &pin).await.blocks, blocks.len() as u64 - 1);
}

fn open(folder: &Path, store: &Arc<MemoryStore>) -> Result<Embedded, String> {
    let parts =
        Parts::alone(folder.into(), Arc::clone(store) as _, Arc::new(ManualClock::default()), Arc::new(TokioSpawn));
    Embedded::open(EmbeddedConfig::default(), parts).map_err(|error| error.reason)
}

#[tokio::test]
async fn an_empty_or_foreign_folder_is_refused_and_nothing_changes() {
    let (made, foreign, empty) = (node(), node(), tempfile::tempdir().expect("a folder"));
    pinned(&made, &bytes(18, 5_000)).await;
    let rows =
        || Table::ALL.iter().map(|table| made.store.page(*table, Bound::Unbounded, usize::MAX)).collect::<Vec<_>>();
    let before = rows();

    for folder in [empty.path(), foreign.folder.path()] {
        let error = open(folder, &made.store).expect_err("refused");
        assert!(error.starts_with(&folder.join("marker").display().to_string()), "{error}");
        assert!(error.contains("embedded rebuild"), "{error}");
    }

    assert_eq!(fs::read_dir(empty.path()).expect("listed").count(), 0);
    assert_eq!(rows(), before);
}

#[tokio::test]
async fn an_earlier_folder_gets_its_marker_unless_its_disk_is_missing() {
    let (made, empty) = (node(), tempfile::tempdir().expect("a folder"));
    pinned(&made, &bytes(19, 5_000)).await;
    let mut batch = Batch::new();
    batch.delete(Table::BlockMeta, "marker");
    made.store.write(batch).expect("written");
    fs::remove_file(made.folder.path().join("marker")).expect("removed");

    assert!(open(empty.path(), &made.store).expect_err("refused").contains("*.seg is missing"));
    open(made.folder.path(), &made.store).expect("opened");
    assert!(open(empty.path(), &made.store).expect_err("refused").contains("marker is missing"));
}

/// Also if the disk was only not mounted when it was taken for lost.
#[tokio::test]
async fn a_rebuild_accepts_any_folder_and_keeps_all_its_good_blocks() {
    let (made, empty) = (node(), tempfile::tempdir().expect("a folder"));
    let (_, rotten) = pinned(&made, &bytes(20, 500)).await;
    let (pin, _) = pinned(&made, &bytes(21, 5_000)).await;
    flip(&made, &rotten[0]);
    let rebuilt = |folder: &Path| {
        let repository = Repository::rebuild(&EmbeddedConfig::default(), folder, Arc::clone(&made.store) as _);
        repository.expect("rebuilt").close().expect("closed");
        open(folder, &made.store).expect("opened")
    };

    assert_eq!(rebuilt(empty.path()).pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Unknown));

    let node = rebuilt(made.folder.path());
    node.pin(&pin, None).await.expect("all is there");
    assert_eq!(read(&node, pin.cid).await, bytes(21, 5_000));
}

#[tokio::test]
async fn a_pass_reads_shared_blocks_once_and_finds_their_damage_in_each_pin() {
    let made = node();
    let content = bytes(1, 21_000);
    let (first, blocks) = pinned(&made, &content[..20_000]).await;
    let (second, _) = pinned(&made, &content).await;
    let check_both = async || {
        let pass = Arc::clone(&made.node).check_pass().expect("it has passes");
        let check = async |pin| pass.verify(pin, None).await.expect("checked").expect("it can check");
        [check(&first).await, check(&second).await]
    };

    let [_, found] = check_both().await;
    assert_eq!((found.blocks, found.damaged), (2, 0), "its root and its last block");

    flip(&made, &blocks[0]);
    assert_eq!(check_both().await.map(|found| found.damaged), [1, 1]);
}

#[test]
fn a_block_that_a_running_upload_has_repaired_counts_only_if_it_can_be_synced() {
    Disk::of_this_test(|disk| {
        tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
            let made = node();
            let (pin, blocks) = pinned(&made, &bytes(7, 50_000)).await;
            flip(&made, &blocks[3]);
            let again = [Block::verified(blocks[3].cid, blocks[3].data.clone())];
            let uploading = made.node.block_put(stream_of(&again).chain(futures::stream::pending()).boxed());
            let length = fs::metadata(segment(&made)).expect("a segment").len();
            let repaired = async {
                while fs::metadata(segment(&made)).expect("a segment").len() == length
                    || made.node.has_block(&blocks[3].cid).await != Ok(true)
                {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                disk.set(Some(DiskFault::FailingSyncs));
                made.node.verify(&pin, None).await
            };

            let checked = tokio::select! {
                biased;
                checked = tokio::time::timeout(Duration::from_secs(60), repaired) => checked.expect("in time"),
                ended = uploading => panic!("{ended:?}"),
            };

            assert!(checked.is_err(), "{checked:?}");
            disk.set(None);
            assert_eq!(reported(&made, 1).await, BTreeSet::from([pin.cid]));
        });
    });
}
