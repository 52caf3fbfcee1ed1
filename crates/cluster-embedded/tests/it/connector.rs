//! Tests pins, garbage collection, and waiting for blocks.

use crate::support::{
    Made, bytes, disk_bytes, file, node, node_with, put, read, recursive, reopen, reopen_with, stream_of,
};
use async_trait::async_trait;
use cluster_component::component::{Component, GcRoots, GcRootsPort, IpfsConnector, StateRead};
use cluster_component::errors::{ClusterError, ConnectorError, NetError, StateError};
use cluster_component::ports::{Block, BlockExchange};
use cluster_component::rpc::Rpc;
use cluster_component::tasks::TaskScope;
use cluster_embedded::EmbeddedConfig;
use cluster_embedded::connector::Wanted;
use cluster_testkit::{TokioSpawn, contract};
use cluster_types::msgpack::{Pack, Unpack};
use cluster_types::store::{DatastoreReadExt, Table};
use cluster_types::{Cid, GoDuration, IpfsPinStatus, PeerId, Pin, PinProgress, PinsetDigest};
use futures::{FutureExt, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn the_node_passes_the_connector_contract() {
    contract::connector::run(|| async {
        let folder = tempfile::tempdir().expect("a folder");
        let store = Arc::new(cluster_datastore::MemoryStore::new());
        // A collection waits for the leases of uploads, so time must pass.
        let clock = Arc::new(cluster_testkit::TokioClock::default());
        let parts = cluster_embedded::Parts::alone(
            folder.path().to_owned(),
            store,
            clock,
            Arc::new(cluster_testkit::TokioSpawn),
        );
        let node = cluster_embedded::Embedded::open(EmbeddedConfig::default(), parts).expect("opened");
        (Arc::new(node) as Arc<dyn IpfsConnector>, folder)
    })
    .await;
}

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

#[tokio::test]
async fn a_pin_with_missing_blocks_times_out_and_can_be_retried() {
    let Made { node, clock, folder: _folder, .. } = node();
    let (root, blocks) = file(&bytes(1, 10_000));
    put(&node, &blocks[1..]).await;
    let pin = recursive(root);

    let mut work = node.pin(&pin, None);
    assert_eq!((&mut work).now_or_never(), None);
    let error = async {
        loop {
            clock.advance(Duration::from_secs(60));
            tokio::task::yield_now().await;
        }
    };
    let error =
        tokio::select! { done = work => done, () = error => unreachable!("it never ends") }.expect_err("too late");

    let missing = blocks[0].cid;
    assert!(matches!(error, ConnectorError::Stalled(_)) && error.is_retryable(), "{error:?}");
    let text = format!("cannot pin {root}: block {missing} did not come within 120 s");
    assert!(error.to_string().starts_with(&text), "{error}");
    assert_eq!(node.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Unpinned));

    put(&node, &blocks[..1]).await;
    node.pin(&pin, None).await.expect("all blocks are stored");
    assert_eq!(node.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Recursive));
}

#[tokio::test]
async fn a_waiting_pin_continues_when_its_blocks_are_stored() {
    let Made { node, folder: _folder, .. } = node();
    let (root, blocks) = file(&bytes(2, 20_000));
    let pin = recursive(root);
    let mut work = node.pin(&pin, None);
    assert_eq!((&mut work).now_or_never(), None);

    let (pinned, ()) = futures::join!(work, put(&node, &blocks));

    pinned.expect("pinned");
    assert_eq!(read(&node, root).await, bytes(2, 20_000));
}

#[tokio::test]
async fn a_node_has_a_block_once_it_is_stored() {
    let Made { node, folder: _folder, .. } = node();
    let (root, blocks) = file(&bytes(2, 20_000));
    assert_eq!(node.has_block(&root).await, Ok(false));

    put(&node, &blocks).await;

    assert_eq!(node.has_block(&root).await, Ok(true));
}

/// A network with one peer, which has these blocks.
struct Peer(BTreeMap<Cid, Block>);

#[async_trait]
impl BlockExchange for Peer {
    async fn get(&self, cid: &Cid) -> Result<Block, NetError> {
        self.0.get(cid).cloned().ok_or_else(|| NetError::NotFound(cid.to_string()))
    }
}

/// `ipfs --offline cat` and `cat?timeout=2s` must not wait for the default of five minutes.
#[tokio::test]
async fn a_reader_waits_for_a_missing_block_only_until_its_own_timeout() {
    let peer = Arc::new(Peer(BTreeMap::new()));
    let Made { node, clock, folder: _folder, .. } = node_with(EmbeddedConfig::default(), Some(peer), None);
    let (root, _) = file(&bytes(4, 10));

    let offline = node.content().within(GoDuration::default()).block(&root).await;
    let in_a_hurry = node.content().within(GoDuration::from_secs(2));
    let mut work = in_a_hurry.block(&root);
    let late = loop {
        clock.advance(Duration::from_secs(2));
        tokio::task::yield_now().await;
        if let Some(late) = (&mut work).now_or_never() {
            break late;
        }
    };

    assert!(matches!(&offline, Err(ConnectorError::NotFound(text)) if text.contains("(offline)")), "{offline:?}");
    assert!(matches!(&late, Err(ConnectorError::Stalled(text)) if text.ends_with("within 2 s")), "{late:?}");
}

#[tokio::test]
async fn missing_blocks_are_fetched_and_progress_is_reported() {
    let (root, blocks) = file(&bytes(3, 300_000));
    let peer = Peer(blocks.iter().map(|block| (block.cid, block.clone())).collect());
    let Made { node, store, folder: _folder, .. } = node_with(EmbeddedConfig::default(), Some(Arc::new(peer)), None);
    let told = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&told);

    let progress: cluster_component::component::ProgressSink = Arc::new(move |p| sink.lock().push(p));
    node.pin(&recursive(root), Some(progress)).await.expect("fetched");

    assert_eq!(read(&node, root).await, bytes(3, 300_000));
    let told = told.lock();
    assert!(told.windows(2).all(|pair| pair[0].blocks <= pair[1].blocks));
    assert_eq!(told.last().expect("progress").blocks, blocks.len() as u64);
    // A block gets a row in the index once it is synced.
    let rows = store.page(Table::BlockIndex, Bound::Unbounded, usize::MAX).expect("rows").len();
    assert_eq!(rows, blocks.len());
}

/// The progress that was reported when the root was pinned recursively must not remain.
#[tokio::test]
async fn a_direct_pin_is_reported_as_one_block() {
    let (root, blocks) = file(&bytes(3, 300_000));
    let peer = Peer(blocks.iter().map(|block| (block.cid, block.clone())).collect());
    let root_bytes = peer.0[&root].data.len() as u64;
    let Made { node, folder: _folder, .. } = node_with(EmbeddedConfig::default(), Some(Arc::new(peer)), None);
    let told = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&told);

    let progress: cluster_component::component::ProgressSink = Arc::new(move |p| sink.lock().push(p));
    node.pin(&Pin { max_depth: 0, ..recursive(root) }, Some(progress)).await.expect("fetched");

    assert_eq!(*told.lock(), [PinProgress { blocks: 1, bytes: root_bytes }]);
}

/// The shard with the inner nodes of a file links to all of the file's leaves, but these are in other shards, at other
/// peers. They must not be fetched.
#[tokio::test]
async fn a_shard_is_pinned_without_the_descendants_of_its_blocks() {
    let (_, blocks) = file(&bytes(14, 300_000));
    let is_inner = |block: &&Block| !dag::links::links_of(&block.cid, &block.data).expect("a node").is_empty();
    let (inner, leaves): (Vec<Block>, Vec<Block>) = blocks.iter().cloned().partition(|block| is_inner(&block));
    let shard = dag::shard::node(&inner.iter().map(|block| *block.cid).collect::<Vec<_>>());
    let shard = Block::claimed(Cid(shard.cid), shard.data);
    let peer = Peer(inner.iter().chain([&shard]).map(|block| (block.cid, block.clone())).collect());
    let made = node_with(EmbeddedConfig::default(), Some(Arc::new(peer)), None);
    let mut pin = recursive(shard.cid);
    pin.max_depth = 1;

    tokio::time::timeout(Duration::from_secs(60), made.node.pin(&pin, None)).await.expect("in time").expect("pinned");

    assert_eq!(made.node.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Recursive));
    assert_eq!(made.node.pin_ls_cid(&recursive(shard.cid)).await, Ok(IpfsPinStatus::Unpinned), "not all of it");
    // Blocks that were stored for other reasons do not belong to the pin.
    put(&made.node, &leaves).await;
    assert_eq!(made.node.repo_gc().await.expect("collected").len(), leaves.len());
    assert_eq!(made.node.repo_gc().await, Ok(Vec::new()));
    assert_eq!(made.node.block_get(&inner[0].cid).await, Ok(inner[0].data.clone()));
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

/// The last step of a pin continues even if the pin is cancelled. It must not write the pin after an unpin that found
/// nothing to remove.
#[test]
fn an_unpin_during_the_last_step_of_a_pin_wins() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (at_last_step, last_step) = tokio::sync::oneshot::channel();
    let (go_on, held) = std::sync::mpsc::channel::<()>();

    let (store, _folder) = runtime.block_on(async {
        let (root, blocks) = file(&bytes(13, 10_000));
        let peer = Peer(blocks.iter().map(|block| (block.cid, block.clone())).collect());
        let Made { node, store, folder, .. } = node_with(EmbeddedConfig::default(), Some(Arc::new(peer)), None);
        // The first sync is for the blocks, before the pin is written.
        store.during_next_sync(move || {
            let _given_up = at_last_step.send(());
            let _closed = held.recv();
        });
        let pin = recursive(root);
        tokio::select! {
            biased;
            pinned = node.pin(&pin, None) => panic!("it did not wait: {pinned:?}"),
            reached = last_step => reached.expect("its last step"),
        }
        node.unpin(&root).await.expect("unpinned");
        drop(go_on);
        (store, folder)
    });
    // This waits for all threads that are still working.
    drop(runtime);

    assert!(store.page(Table::BlockPins, Bound::Unbounded, usize::MAX).expect("rows").is_empty());
}

#[tokio::test]
async fn a_block_that_does_not_match_its_cid_is_rejected() {
    let (root, blocks) = file(&bytes(4, 500));
    let mut lie = blocks[0].clone();
    lie.data = bytes::Bytes::from_static(b"lie");
    let peer = Peer(BTreeMap::from([(root, lie)]));
    let Made { node, folder: _folder, .. } = node_with(EmbeddedConfig::default(), Some(Arc::new(peer)), None);

    let error = node.pin(&recursive(root), None).await.expect_err("a wrong block");
    assert!(matches!(error, ConnectorError::Invalid(_)), "{error:?}");
}

/// Blocks from the network must be hashed here, even if another peer has hashed them.
#[tokio::test]
async fn blocks_of_others_are_hashed_before_they_are_stored() {
    let Made { node, folder: _folder, .. } = node();
    let (root, blocks) = file(&bytes(5, 500));
    let sent = Block::verified(root, bytes::Bytes::from_static(b"lie")).to_msgpack();
    let came = Block::from_msgpack(&sent).expect("a block");

    let error = node.block_put(stream_of(&[blocks[0].clone(), came])).await.expect_err("a wrong block");
    assert!(matches!(error, ConnectorError::Invalid(_)), "{error:?}");

    // Blocks that were already hashed here are not hashed again: that is the purpose of the flag.
    put(&node, &[Block::verified(root, blocks[0].data.clone())]).await;
    assert_eq!(node.block_get(&root).await, Ok(blocks[0].data.clone()));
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
            let wanted = Wanted { pinset: Arc::new(one), rpc: Rpc::new(me), gc_roots: None };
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
async fn a_full_node_returns_an_error_and_stores_nothing() {
    let config = EmbeddedConfig { storage_max: "100kB".into(), ..EmbeddedConfig::default() };
    let Made { node, folder: _folder, .. } = node_with(config, None, None);
    let (root, blocks) = file(&bytes(9, 200_000));

    let error = node.block_put(stream_of(&blocks)).await.expect_err("full");

    assert!(matches!(error, ConnectorError::Full(_)), "{error:?}");
    assert!(error.to_string().contains("storage_max"), "{error}");
    node.block_get(&root).await.expect_err("missing");
    assert!(node.repo_stat().await.expect("a size").repo_size <= 100_000);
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
    assert!(refused.to_string().contains(&format!("pinned {root}")), "{refused}");
    // It is not unpinned either: before this is given to other peers, they must have it.
    assert_eq!(node.pin_ls_cid(&recursive(root)).await, Ok(IpfsPinStatus::Unknown));

    put(&node, &blocks).await;
    node.pin(&recursive(root), None).await.expect("pinned again");
    assert_eq!(node.pin_ls_cid(&recursive(root)).await, Ok(IpfsPinStatus::Recursive));
    assert_eq!(node.repo_gc().await, Ok(Vec::new()));
}

/// One damaged block must not cause all pinned blocks to be read every ten seconds.
#[tokio::test]
async fn a_failing_collection_is_retried_with_backoff() {
    let (tell, mut tries) = tokio::sync::mpsc::unbounded_channel();
    let broken = Pinset(move |_: Option<&Cid>| {
        tell.send(()).expect("counted");
        Err(StateError::Damaged { cid: String::new(), reason: "it was cut".into() })
    });
    let wanted = Wanted { pinset: Arc::new(broken), rpc: Rpc::new(PeerId::random()), gc_roots: None };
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
async fn a_root_counts_as_one_pin_however_often_it_is_pinned() {
    let Made { node, metrics, folder: _folder, .. } = node();
    let (root, blocks) = file(&bytes(10, 10_000));
    put(&node, &blocks).await;

    for max_depth in [0, -1, -1] {
        node.pin(&Pin { max_depth, ..recursive(root) }, None).await.expect("pinned");
        assert_eq!(metrics.ipfs_pins.get(), 1);
    }
    for _ in 0..2 {
        node.unpin(&root).await.expect("unpinned");
        assert_eq!(metrics.ipfs_pins.get(), 0);
    }
}

#[tokio::test]
async fn blocks_below_a_pin_are_listed_as_indirect() {
    let Made { node, folder: _folder, .. } = node();
    let (root, blocks) = file(&bytes(10, 10_000));
    put(&node, &blocks).await;
    node.pin(&recursive(root), None).await.expect("pinned");

    let kinds = [IpfsPinStatus::Recursive, IpfsPinStatus::Indirect];
    let pages: Vec<_> = Arc::clone(&node).pin_ls(&kinds).try_collect().await.expect("listed");
    let rows: Vec<_> = pages.into_iter().flatten().collect();

    assert_eq!(rows.len(), blocks.len());
    assert_eq!(
        rows.iter().filter(|row| row.status == IpfsPinStatus::Recursive).map(|row| row.cid).collect::<Vec<_>>(),
        [root]
    );
}

#[tokio::test]
async fn pins_and_blocks_survive_power_loss() {
    let Made { node, folder, store, .. } = node();
    let (root, blocks) = file(&bytes(11, 50_000));
    put(&node, &blocks).await;
    node.pin(&recursive(root), None).await.expect("pinned");
    let id = node.id().await.expect("an id");
    let lost = store.crash();
    drop(node);

    let again = reopen(folder, lost);

    assert_eq!(again.node.pin_ls_cid(&recursive(root)).await, Ok(IpfsPinStatus::Recursive));
    assert_eq!(read(&again.node, root).await, bytes(11, 50_000));
    assert_eq!(again.node.id().await.expect("an id"), id);
}

/// A follower that is started with less space than before drops pins only if it learns that it has too many.
#[tokio::test]
async fn space_above_the_limit_counts_as_used() {
    let Made { node, folder, store, .. } = node();
    put(&node, &file(&bytes(24, 500_000)).1).await;
    drop(node);

    let config = EmbeddedConfig { storage_max: "100kB".into(), ..EmbeddedConfig::default() };
    let again = reopen_with(config, folder, store);

    let stat = again.node.repo_stat().await.expect("told");
    assert!(stat.repo_size > 500_000 && stat.storage_max == 100_000, "{stat:?}");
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
async fn automatic_collection_waits_a_day_after_an_unpin() {
    let config = EmbeddedConfig { storage_max: "1MB".into(), ..EmbeddedConfig::default() };
    let made = node_with(config.clone(), None, None);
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
    let wanted = Some(Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: None });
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
        Some(Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: None }),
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
        Some(Wanted { pinset: Arc::new(one), rpc: Rpc::new(PeerId::random()), gc_roots: None }),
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
    let wanted = Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: Some(port) };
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
    let wanted = Wanted { pinset, rpc: Rpc::new(PeerId::random()), gc_roots: Some(port) };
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
