//! Tests pins, and waiting for blocks.

use crate::support::{Made, bytes, file, node, node_with, put, read, recursive, reopen, reopen_with, stream_of};
use async_trait::async_trait;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::{ConnectorError, NetError};
use cluster_component::ports::{Block, BlockExchange};
use cluster_embedded::EmbeddedConfig;
use cluster_testkit::contract;
use cluster_types::msgpack::{Pack, Unpack};
use cluster_types::store::{DatastoreReadExt, Table};
use cluster_types::{Cid, GoDuration, IpfsPinStatus, Pin, PinProgress};
use futures::{FutureExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Bound;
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
