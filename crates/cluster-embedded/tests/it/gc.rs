//! Tests what a garbage collection keeps, and when one runs.

use crate::support::{Made, bytes, disk_bytes, file, node, node_with, put, read, recursive, reopen_with, stream_of};
use async_trait::async_trait;
use cluster_component::component::{Component, GcRoots, GcRootsPort, IpfsConnector, StateRead};
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::rpc::Rpc;
use cluster_component::tasks::TaskScope;
use cluster_embedded::EmbeddedConfig;
use cluster_embedded::connector::Wanted;
use cluster_testkit::TokioSpawn;
use cluster_types::{Cid, IpfsPinStatus, PeerId, Pin, PinsetDigest};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

/// An operator's collection can meet the automatic one at any time.
#[tokio::test(flavor = "multi_thread")]
async fn collections_at_the_same_time_all_succeed_and_remove_each_block_once() {
    let made = node();
    let (root, kept) = file(&bytes(1, 100_000));
    let (_, garbage) = file(&bytes(2, 1_000_000));
    put(&made.node, &kept).await;
    made.node.pin(&recursive(root), None).await.expect("pinned");
    put(&made.node, &garbage).await;

    let collected = futures::future::try_join_all((0..16).map(|_| made.node.repo_gc())).await;

    assert_eq!(collected.expect("collected").concat().len(), garbage.len());
    for block in kept {
        assert_eq!(made.node.has_block(&block.cid).await, Ok(true));
    }
}

/// Another peer sends all blocks of an add before it pins the root.
#[tokio::test]
async fn blocks_sent_by_another_peer_are_not_collected_before_they_are_pinned() {
    let (root, blocks) = file(&bytes(16, 300_000));
    let Made { node, clock, folder: _folder, .. } = node_with(EmbeddedConfig::default(), None, None);
    node.block_put(stream_of(&blocks)).await.expect("stored");

    assert_eq!(node.repo_gc().await, Ok(Vec::new()));
    node.pin(&recursive(root), None).await.expect("pinned");
    node.unpin(&root).await.expect("unpinned");

    clock.advance(Duration::from_secs(4));
    assert_eq!(node.repo_gc().await.expect("collected").len(), blocks.len());
}

#[tokio::test]
async fn a_collection_reclaims_space_and_keeps_pinned_content() {
    let made = node();
    let node = &made.node;
    let (kept, kept_blocks) = file(&bytes(5, 200_000));
    let (gone, gone_blocks) = file(&bytes(6, 2_000_000));
    put(node, &kept_blocks).await;
    put(node, &gone_blocks).await;
    node.pin(&recursive(kept), None).await.expect("pinned");
    node.pin(&recursive(gone), None).await.expect("pinned");
    assert_eq!(node.repo_gc().await, Ok(Vec::new()));
    let full = disk_bytes(&made);

    node.unpin(&gone).await.expect("unpinned");
    let rows = node.repo_gc().await.expect("collected");

    assert_eq!(rows.len(), gone_blocks.len());
    assert!(rows.iter().all(|row| row.error.is_empty()));
    let (freed, gone_bytes) = (full - disk_bytes(&made), gone_blocks.iter().map(|b| b.data.len() as u64).sum::<u64>());
    assert!(freed >= gone_bytes, "{freed} of {gone_bytes}");
    assert_eq!(read(node, kept).await, bytes(5, 200_000));
    node.block_get(&gone).await.expect_err("collected");
}

#[tokio::test]
async fn leased_blocks_are_not_collected_even_if_they_predate_the_lease() {
    let made = node();
    let (root, blocks) = file(&bytes(7, 5_000));
    put(&made.node, &blocks).await;

    let lease = made.node.lease();
    put(&made.node, &blocks).await;
    assert_eq!(made.node.repo_gc().await, Ok(Vec::new()));
    assert_eq!(read(&made.node, root).await, bytes(7, 5_000));

    drop(lease);
    assert_eq!(made.node.repo_gc().await.expect("collected").len(), blocks.len());
}

/// A pinset whose pages come from this function.
struct Pinset<F>(F);

impl<F> StateRead for Pinset<F>
where
    F: Fn(Option<&Cid>) -> Result<Vec<Pin>, StateError> + Send + Sync + 'static,
{
    fn get(&self, _cid: &Cid) -> Result<Option<Pin>, StateError> {
        Ok(None)
    }

    fn contains(&self, _cid: &Cid) -> Result<bool, StateError> {
        Ok(false)
    }

    fn page(&self, after: Option<&Cid>, _limit: usize) -> Result<Vec<Pin>, StateError> {
        (self.0)(after)
    }

    fn list(self: Arc<Self>) -> cluster_component::PageStream<Pin, StateError> {
        futures::stream::empty().boxed()
    }

    fn len(&self) -> Result<u64, StateError> {
        Ok(1)
    }

    fn digest(&self) -> Result<PinsetDigest, StateError> {
        Ok(PinsetDigest::default())
    }
}

#[tokio::test]
async fn content_allocated_to_this_peer_is_not_collected_before_it_is_pinned() {
    let (root, blocks) = file(&bytes(8, 5_000));
    let me = PeerId::random();
    let collected = |allocations: Vec<PeerId>| {
        let (blocks, mut pin) = (blocks.clone(), recursive(root));
        async move {
            pin.allocations = allocations;
            let one = Pinset(move |after: Option<&Cid>| Ok(after.is_none().then(|| pin.clone()).into_iter().collect()));
            let wanted = Wanted { pinset: Arc::new(one), rpc: Rpc::new(me), gc_roots: None, is_limited: false };
            let made = node_with(EmbeddedConfig::default(), None, Some(wanted));
            put(&made.node, &blocks).await;
            made.node.repo_gc().await.expect("collected").len()
        }
    };

    assert_eq!(collected(vec![me]).await, 0);
    assert_eq!(collected(vec![]).await, 0);
    assert_eq!(collected(vec![PeerId::random()]).await, blocks.len());
}

#[tokio::test]
async fn adds_and_collections_at_the_same_time_lose_nothing() {
    let made = node();
    let node = &made.node;
    let files: Vec<_> = (0..20).map(|seed| (seed, file(&bytes(100 + seed, 30_000)))).collect();

    let adds = futures::stream::iter(&files).for_each_concurrent(4, |(_, (root, blocks))| async move {
        let _lease = node.lease();
        put(node, blocks).await;
        node.pin(&recursive(*root), None).await.expect("pinned");
    });
    let collect = async {
        for _ in 0..30 {
            node.repo_gc().await.expect("collected");
        }
    };
    futures::join!(adds, collect);

    for (seed, (root, _)) in &files {
        assert_eq!(read(node, *root).await, bytes(100 + seed, 30_000));
    }
}

#[tokio::test]
async fn garbage_is_collected_automatically_when_the_node_is_nearly_full() {
    let config = EmbeddedConfig { storage_max: "1MB".into(), ..EmbeddedConfig::default() };
    let Made { node, clock, folder: _folder, .. } = node_with(config, None, None);
    let (root, kept) = file(&bytes(20, 500_000));
    put(&node, &kept).await;
    node.pin(&recursive(root), None).await.expect("pinned");
    put(&node, &file(&bytes(21, 300_000)).1).await;
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&node), &tasks).await.expect("started");
    let held = async || node.repo_stat().await.expect("a size").repo_size;

    clock.advance(Duration::from_secs(60));
    cluster_testkit::until_idle().await;
    assert!(held().await > 800_000, "there is room");
    put(&node, &file(&bytes(22, 80_000)).1).await;

    let collected = async {
        while held().await > 600_000 {
            clock.advance(Duration::from_secs(10));
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), collected).await.expect("collected");
    assert_eq!(read(&node, root).await, bytes(20, 500_000));
    tasks.stop().await;
}

/// If a root with a damaged block still counted as pinned, it would never be repaired, and every collection would fail.
#[tokio::test]
async fn a_collection_succeeds_after_an_incomplete_pin_is_repaired() {
    let Made { node, folder, .. } = node();
    let (root, blocks) = file(&bytes(24, 20_000));
    put(&node, &blocks).await;
    node.pin(&recursive(root), None).await.expect("pinned");
    let segment = OpenOptions::new().read(true).write(true).open(folder.path().join("segments/00000000.seg"));
    let segment = segment.expect("opened");
    // The root is the last block.
    let last = segment.metadata().expect("metadata").len() - 1;
    segment.write_all_at(&[0xff], last).expect("damaged");

    let refused = node.repo_gc().await.expect_err("a block is missing");
    assert!(refused.to_string().contains(&format!("of {root} is missing")), "{refused}");
    // It is not unpinned either: before this is given to other peers, they must have it.
    assert_eq!(node.pin_ls_cid(&recursive(root)).await, Ok(IpfsPinStatus::Unknown));

    put(&node, &blocks).await;
    node.pin(&recursive(root), None).await.expect("pinned again");
    assert_eq!(node.pin_ls_cid(&recursive(root)).await, Ok(IpfsPinStatus::Recursive));
    assert_eq!(node.repo_gc().await, Ok(Vec::new()));
}

#[tokio::test]
async fn the_blocks_below_an_unreadable_root_stay_during_its_grace() {
    let pinset = Arc::new(Pinset(|_: Option<&Cid>| Ok(Vec::new())));
    let wanted = Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: None, is_limited: false };
    let Made { node, folder, .. } = node_with(EmbeddedConfig::default(), None, Some(wanted));
    let (root, blocks) = file(&bytes(24, 20_000));
    put(&node, &blocks).await;
    node.pin_stored(&recursive(root)).await.expect("kept");
    let segment = folder.path().join("segments/00000000.seg");
    let good = std::fs::read(&segment).expect("read");
    // The root is the last block.
    std::fs::write(&segment, [&good[..good.len() - 1], &[0xff]].concat()).expect("damaged");

    node.repo_gc().await.expect_err("its links are unknown");

    std::fs::write(&segment, good).expect("mended");
    assert_eq!(read(&node, root).await, bytes(24, 20_000));
}

/// One damaged block must not cause all pinned blocks to be read every ten seconds.
#[tokio::test]
async fn a_failing_collection_is_retried_with_backoff() {
    let (tell, mut tries) = tokio::sync::mpsc::unbounded_channel();
    let broken = Pinset(move |_: Option<&Cid>| {
        tell.send(()).expect("counted");
        Err(StateError::Damaged { cid: String::new(), reason: "it was cut".into() })
    });
    let wanted =
        Wanted { pinset: Arc::new(broken), rpc: Rpc::new(PeerId::random()), gc_roots: None, is_limited: false };
    let config = EmbeddedConfig { storage_max: "1MB".into(), ..EmbeddedConfig::default() };
    let Made { node, clock, folder: _folder, .. } = node_with(config, None, Some(wanted));
    put(&node, &file(&bytes(23, 900_000)).1).await;
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&node), &tasks).await.expect("started");

    let mut pass = async || {
        clock.advance(Duration::from_secs(10));
        cluster_testkit::until_idle().await;
        std::iter::from_fn(|| tries.try_recv().ok()).count()
    };

    while pass().await == 0 {}
    let mut count = 0;
    for _ in 0..360 {
        count += pass().await;
    }

    assert!(count < 10, "{count} times in an hour");
    tasks.stop().await;
}

#[tokio::test]
async fn collections_and_pins_do_not_block_each_other() {
    let Made { node, folder: _folder, .. } = node();
    let (root, blocks) = file(&bytes(12, 10_000));
    put(&node, &blocks[..3]).await;
    let pin = recursive(root);
    let mut work = node.pin(&pin, None);
    assert_eq!((&mut work).now_or_never(), None);

    node.repo_gc().await.expect("collected");

    put(&node, &blocks).await;
    work.await.expect("pinned");
    assert_eq!(read(&node, root).await, bytes(12, 10_000));
}

#[tokio::test]
async fn automatic_collection_waits_a_day_after_an_unpin_also_if_it_was_off_then() {
    let config = EmbeddedConfig { storage_max: "1MB".into(), ..EmbeddedConfig::default() };
    let made = node_with(EmbeddedConfig { gc_watermark: 0, ..config.clone() }, None, None);
    let (root, blocks) = file(&bytes(30, 880_000));
    put(&made.node, &blocks).await;
    made.node.pin(&recursive(root), None).await.expect("pinned");
    made.node.unpin(&root).await.expect("unpinned");
    let store = made.store.crash();
    let made = reopen_with(config, made.folder, Arc::new(store));
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&made.node), &tasks).await.expect("started");

    let hours = hours_until_empty(&made.node, &made.clock, 10_000).await.expect("collected");

    assert!(hours >= 24, "after {hours} hours");
    tasks.stop().await;
}

#[tokio::test]
async fn automatic_collection_waits_a_day_after_a_pin_has_become_direct() {
    let config = EmbeddedConfig { storage_max: "1MB".into(), ..EmbeddedConfig::default() };
    let made = node_with(config, None, None);
    let (root, blocks) = file(&bytes(30, 880_000));
    put(&made.node, &blocks).await;
    made.node.pin(&recursive(root), None).await.expect("pinned");
    made.node.pin(&cluster_types::Pin { max_depth: 0, ..recursive(root) }, None).await.expect("pinned");
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&made.node), &tasks).await.expect("started");

    let mut hours = 0;
    while made.node.has_block(&blocks[0].cid).await == Ok(true) {
        made.clock.advance(Duration::from_secs(3_600));
        cluster_testkit::until_idle().await;
        hours += 1;
        assert!(hours < 10_000, "it is never collected");
    }

    assert!(hours >= 24, "after {hours} hours");
    tasks.stop().await;
}

#[tokio::test]
async fn automatic_collection_waits_a_day_after_the_loss_of_the_graces() {
    let config = EmbeddedConfig { storage_max: "1MB".into(), ..EmbeddedConfig::default() };
    let made = node_with(config.clone(), None, None);
    put(&made.node, &file(&bytes(30, 880_000)).1).await;
    let made = reopen_with(config, made.folder, Arc::new(cluster_datastore::MemoryStore::new()));
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&made.node), &tasks).await.expect("started");

    let hours = hours_until_empty(&made.node, &made.clock, 10_000).await.expect("collected");

    assert!(hours >= 24, "after {hours} hours");
    tasks.stop().await;
}

#[tokio::test]
async fn nothing_is_collected_after_the_loss_of_the_pins_until_the_operator_allows_it() {
    let config = EmbeddedConfig { storage_max: "1MB".into(), ..EmbeddedConfig::default() };
    let made = node_with(config.clone(), None, None);
    let (root, blocks) = file(&bytes(30, 880_000));
    put(&made.node, &blocks).await;
    let (folder, clock) = (made.folder.path().to_owned(), Arc::clone(&made.clock));
    drop(made.node);
    let (store, spawn) = (Arc::new(cluster_datastore::MemoryStore::new()), Arc::new(TokioSpawn));
    let parts = cluster_embedded::Parts::alone(folder.clone(), store, Arc::clone(&clock) as _, spawn);
    let pinset = Arc::new(Pinset(|_: Option<&Cid>| Ok(Vec::new())));
    let wanted = Some(Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: None, is_limited: false });
    let node = cluster_embedded::Embedded::open(config, cluster_embedded::Parts { wanted, ..parts });
    let (node, tasks) = (Arc::new(node.expect("opened")), TaskScope::new(Arc::new(TokioSpawn)));
    Component::start(Arc::clone(&node), &tasks).await.expect("started");

    assert_eq!(hours_until_empty(&node, &clock, 100).await, None);
    assert!(node.repo_gc().await.expect_err("refused").to_string().contains("pins-lost"));
    let removed = node.content().node().expect("a node").remove_blocks(vec![root]).await;
    assert!(removed.expect_err("refused").to_string().contains("pins-lost"));
    std::fs::remove_file(folder.join("pins-lost")).expect("removed");
    assert!(hours_until_empty(&node, &clock, 10_000).await.is_some());
    tasks.stop().await;
}

#[tokio::test]
async fn an_upload_whose_pin_has_not_arrived_outlives_a_crash_and_a_collection_until_it_is_unpinned() {
    let pinset = Arc::new(Pinset(|_: Option<&Cid>| Ok(Vec::new())));
    let made = node_with(
        EmbeddedConfig::default(),
        None,
        Some(Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: None, is_limited: false }),
    );
    let (root, blocks) = file(&bytes(31, 10_000));
    put(&made.node, &blocks).await;
    made.node.pin_stored(&recursive(root)).await.expect("protected");
    let made = reopen_with(EmbeddedConfig::default(), made.folder, Arc::new(made.store.crash()));

    assert_eq!(made.node.repo_gc().await, Ok(Vec::new()));
    let removed = made.node.content().node().expect("a node").remove_blocks(vec![blocks[0].cid]).await;
    assert_eq!(removed, Ok(vec![cluster_component::ipfs_node::Removal::Needed]));
    made.node.unpin(&root).await.expect("unpinned");
    assert_eq!(made.node.repo_gc().await.expect("collected").len(), blocks.len());
    assert!(made.node.pin_stored(&recursive(root)).await.is_err(), "an upload whose blocks were collected fails");

    made.node.unpin(&root).await.expect("unpinned");
    made.node.repo_gc().await.expect("collected");
    put(&made.node, &blocks).await;
    made.node.pin(&Pin { max_depth: 0, ..recursive(root) }, None).await.expect("pinned");
    assert_eq!(made.node.repo_gc().await.expect("collected").len(), blocks.len() - 1);
    assert!(made.node.pin_stored(&recursive(root)).await.is_err(), "also if a direct pin has kept its root");
}

#[tokio::test]
async fn blocks_from_another_peer_wait_for_their_pin_and_protect_no_others() {
    let made = node_with(EmbeddedConfig::default(), None, None);
    let [(root, sent), (_, later)] = [32, 33].map(|seed| file(&bytes(seed, 600_000)));
    put(&made.node, &sent[..1]).await;
    made.node.block_put(stream_of(&sent)).await.expect("stored");
    put(&made.node, &later).await;

    assert_eq!(made.node.repo_gc().await.expect("collected").len(), later.len());
    assert_eq!(read(&made.node, root).await, bytes(32, 600_000));
    made.node.unpin(&root).await.expect("unpinned");
    made.clock.advance(Duration::from_secs(4));
    assert_eq!(made.node.repo_gc().await.expect("collected").len(), sent.len());
}

#[tokio::test]
async fn the_unpin_of_an_earlier_pin_leaves_the_blocks_that_were_sent_again() {
    let made = node_with(EmbeddedConfig::default(), None, None);
    let (root, blocks) = file(&bytes(34, 600_000));
    made.node.block_put(stream_of(&blocks)).await.expect("stored");
    made.node.pin(&recursive(root), None).await.expect("pinned");

    made.node.block_put(stream_of(&blocks)).await.expect("stored");
    made.node.unpin(&root).await.expect("unpinned");

    made.clock.advance(Duration::from_secs(4));
    assert_eq!(made.node.repo_gc().await, Ok(Vec::new()));
}

async fn hours_until_empty(
    node: &cluster_embedded::Embedded,
    clock: &cluster_testkit::ManualClock,
    most: u32,
) -> Option<u32> {
    for hours in 0..most {
        if node.repo_stat().await.expect("a size").repo_size == 0 {
            return Some(hours);
        }
        clock.advance(Duration::from_secs(3_600));
        cluster_testkit::until_idle().await;
    }
    None
}

#[tokio::test]
async fn a_replaced_version_stays_until_the_new_one_is_pinned() {
    let ((old, before), (new, after)) = (file(&bytes(31, 5_000)), file(&bytes(32, 5_000)));
    let mut pin = recursive(new);
    pin.options.pin_update = Some(old);
    let one = Pinset(move |after: Option<&Cid>| Ok(after.is_none().then(|| pin.clone()).into_iter().collect()));
    let made = node_with(
        EmbeddedConfig::default(),
        None,
        Some(Wanted { pinset: Arc::new(one), rpc: Rpc::new(PeerId::random()), gc_roots: None, is_limited: false }),
    );
    put(&made.node, &before).await;
    assert_eq!(made.node.repo_gc().await, Ok(Vec::new()));

    put(&made.node, &after).await;
    made.node.pin(&recursive(new), None).await.expect("pinned");

    assert_eq!(made.node.repo_gc().await.expect("collected").len(), before.len());
}

/// A peer without pins, and whether it has the latest settings.
struct Settled(Mutex<bool>);

#[async_trait]
impl GcRoots for Settled {
    fn roots(self: Arc<Self>) -> cluster_component::PageStream<Cid, ClusterError> {
        futures::stream::empty().boxed()
    }

    async fn update_settings(&self) -> bool {
        *self.0.lock()
    }

    async fn has_pinset_from(&self, _: cluster_types::Timestamp) -> Result<bool, ClusterError> {
        Ok(true)
    }
}

#[tokio::test]
async fn a_grace_stays_until_the_peer_has_the_latest_settings() {
    let peer = Arc::new(Settled(Mutex::new(false)));
    let port = GcRootsPort::default();
    port.bind(&(Arc::clone(&peer) as _));
    let pinset = Arc::new(Pinset(|_: Option<&Cid>| Ok(Vec::new())));
    let wanted = Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: Some(port), is_limited: false };
    let config = EmbeddedConfig { storage_max: "1MB".into(), ..EmbeddedConfig::default() };
    let Made { node, clock, folder: _folder, .. } = node_with(config, None, Some(wanted));
    let (root, blocks) = file(&bytes(23, 900_000));
    put(&node, &blocks).await;
    node.pin(&recursive(root), None).await.expect("pinned");
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&node), &tasks).await.expect("started");

    node.unpin(&root).await.expect("unpinned");

    assert_eq!(hours_until_empty(&node, &clock, 100).await, None);
    *peer.0.lock() = true;
    assert!(hours_until_empty(&node, &clock, 10_000).await.is_some());
    tasks.stop().await;
}

/// A peer that meets the test at a barrier when it begins to list its roots, and again before it ends.
struct Slow(tokio::sync::Barrier);

#[async_trait]
impl GcRoots for Slow {
    fn roots(self: Arc<Self>) -> cluster_component::PageStream<Cid, ClusterError> {
        let none = async move {
            self.0.wait().await;
            self.0.wait().await;
            Ok(Vec::new())
        };
        futures::stream::once(none).boxed()
    }

    async fn has_pinset_from(&self, _: cluster_types::Timestamp) -> Result<bool, ClusterError> {
        Ok(true)
    }
}

#[tokio::test]
async fn a_collection_keeps_what_is_unpinned_while_its_roots_are_listed() {
    let peer = Arc::new(Slow(tokio::sync::Barrier::new(2)));
    let port = GcRootsPort::default();
    port.bind(&(Arc::clone(&peer) as _));
    let pinset = Arc::new(Pinset(|_: Option<&Cid>| Ok(Vec::new())));
    let wanted = Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: Some(port), is_limited: false };
    let made = node_with(EmbeddedConfig { gc_watermark: 0, ..EmbeddedConfig::default() }, None, Some(wanted));
    let (root, blocks) = file(&bytes(24, 1_000));
    put(&made.node, &blocks).await;
    made.node.pin(&recursive(root), None).await.expect("pinned");

    let unpin = async {
        peer.0.wait().await;
        tokio::join!(made.node.unpin(&root), peer.0.wait()).0
    };

    assert_eq!(tokio::join!(made.node.repo_gc(), unpin), (Ok(Vec::new()), Ok(())));
}

#[tokio::test]
async fn content_that_a_running_collection_takes_does_not_outlive_it() {
    let peer = Arc::new(Slow(tokio::sync::Barrier::new(2)));
    let port = GcRootsPort::default();
    port.bind(&(Arc::clone(&peer) as _));
    let pinset = Arc::new(Pinset(|_: Option<&Cid>| Ok(Vec::new())));
    let wanted = Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: Some(port), is_limited: false };
    let made = node_with(EmbeddedConfig { gc_watermark: 0, ..EmbeddedConfig::default() }, None, Some(wanted));
    let (root, blocks) = file(&bytes(25, 1_000));
    let pin = recursive(root);
    put(&made.node, &blocks).await;
    made.node.pin(&pin, None).await.expect("pinned");
    made.node.unpin(&root).await.expect("unpinned");
    assert_eq!(made.node.outlives_collection(&pin).await, Ok(true));

    let ask = async {
        peer.0.wait().await;
        tokio::join!(made.node.outlives_collection(&pin), peer.0.wait()).0
    };

    assert_eq!(tokio::join!(made.node.repo_gc(), ask).1, Ok(false));
}

#[tokio::test]
async fn a_shard_of_the_reference_keeps_the_blocks_below_its_indirect_nodes() {
    let made = node();
    let naming = dag::hash::Naming { version_1: true, ..Default::default() };
    let leaf = |number: usize| {
        let data = number.to_le_bytes().to_vec();
        dag::Block { cid: naming.cid(dag::RAW, &data), data: data.into() }
    };
    let mut blocks = Vec::from_iter((0..dag::shard::LINKS_MAX + 2).map(leaf));
    let node_of = |blocks: &[dag::Block]| dag::shard::node(&Vec::from_iter(blocks.iter().map(|block| block.cid)));
    let nodes = Vec::from_iter(blocks.chunks(dag::shard::LINKS_MAX).map(node_of));
    let shard = node_of(&nodes);
    let pin = cluster_types::Pin { max_depth: 1, ..recursive(Cid(shard.cid)) };
    blocks.extend(nodes.into_iter().chain([shard]));
    put(
        &made.node,
        &Vec::from_iter(
            blocks.iter().map(|it| cluster_component::ports::Block::verified(Cid(it.cid), it.data.clone())),
        ),
    )
    .await;
    made.node.pin(&pin, None).await.expect("pinned");

    assert_eq!(made.node.repo_gc().await, Ok(Vec::new()));

    let verified = made.node.verify(&pin, None).await.expect("read").expect("checked");
    assert_eq!((verified.blocks, verified.damaged), (blocks.len() as u64, 0));
}
