//! Creates nodes in temporary folders, and DAGs to store in them.

use bytes::Bytes;
use cluster_component::component::{Blocks, IpfsConnector};
use cluster_component::metrics::Metrics;
use cluster_component::ports::{Block, BlockExchange};
use cluster_datastore::MemoryStore;
use cluster_embedded::connector::Wanted;
use cluster_embedded::{Embedded, EmbeddedConfig, Parts};
use cluster_testkit::ManualClock;
use cluster_testkit::chance::xorshift;
use cluster_types::{Cid, Pin, PinOptions};
use dag::file::{FileBuilder, Options};
use dag::options::Chunker;
use futures::{StreamExt, stream};
use std::sync::Arc;
use tempfile::TempDir;

/// A node, and the parts that it uses.
pub(crate) struct Made {
    pub(crate) node: Arc<Embedded>,
    pub(crate) folder: TempDir,
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) metrics: Arc<Metrics>,
}

pub(crate) fn node() -> Made {
    node_with(EmbeddedConfig::default(), None, None)
}

pub(crate) fn node_with(
    config: EmbeddedConfig,
    exchange: Option<Arc<dyn BlockExchange>>,
    wanted: Option<Wanted>,
) -> Made {
    open(config, tempfile::tempdir().expect("temp folder"), Arc::new(MemoryStore::new()), exchange, wanted)
}

/// Opens the node of a folder again, as after the process has ended.
pub(crate) fn reopen(folder: TempDir, store: MemoryStore) -> Made {
    reopen_with(EmbeddedConfig::default(), folder, Arc::new(store))
}

pub(crate) fn reopen_with(config: EmbeddedConfig, folder: TempDir, store: Arc<MemoryStore>) -> Made {
    open(config, folder, store, None, None)
}

fn open(
    config: EmbeddedConfig,
    folder: TempDir,
    store: Arc<MemoryStore>,
    exchange: Option<Arc<dyn BlockExchange>>,
    wanted: Option<Wanted>,
) -> Made {
    let (clock, metrics) = (Arc::new(ManualClock::default()), Arc::<Metrics>::default());
    let parts = Parts {
        folder: folder.path().to_path_buf(),
        settings: Default::default(),
        denylists: vec![folder.path().join("denylists")],
        store: Arc::clone(&store) as _,
        clock: Arc::clone(&clock) as _,
        spawn: Arc::new(cluster_testkit::TokioSpawn),
        exchange,
        wanted,
        metrics: Arc::clone(&metrics),
    };
    let node = Arc::new(Embedded::open(config, parts).expect("opened"));
    Made { node, folder, store, clock, metrics }
}

/// Returns pseudorandom bytes, always the same for one seed.
pub(crate) fn bytes(seed: u64, length: usize) -> Vec<u8> {
    xorshift(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1, length)
}

/// Makes a file, and returns its root and its blocks. It is cut into pieces of 1,000 bytes, and its leaves are dag-pb
/// nodes.
pub(crate) fn file(content: &[u8]) -> (Cid, Vec<Block>) {
    let options = Options { chunker: Chunker::Size(1_000), ..Options::default() };
    let mut blocks = Vec::new();
    let mut builder = FileBuilder::new(options);
    let mut out = |block: dag::Block| blocks.push(Block::claimed(Cid(block.cid), block.data));
    builder.push(content, &mut out);
    let root = builder.finish(&mut out);
    (Cid(root.cid), blocks)
}

pub(crate) fn stream_of(blocks: &[Block]) -> Blocks {
    let blocks: Vec<Block> = blocks.to_vec();
    stream::iter(blocks).map(Ok).boxed()
}

pub(crate) async fn put(node: &Embedded, blocks: &[Block]) {
    let own: Vec<Block> = blocks.iter().map(|block| Block::verified(block.cid, block.data.clone())).collect();
    node.block_put(stream_of(&own)).await.expect("stored");
}

pub(crate) fn recursive(cid: Cid) -> Pin {
    let mut pin = Pin::new(cid, PinOptions::default());
    pin.max_depth = -1;
    pin
}

/// Reads a whole file from the node.
pub(crate) async fn read(node: &Embedded, root: Cid) -> Vec<u8> {
    let pieces: Vec<_> = node.content().read(root, 0..u64::MAX).collect().await;
    let pieces: Result<Vec<Bytes>, _> = pieces.into_iter().collect();
    pieces.expect("read").concat()
}

/// Returns the size of the segments on the disk, in bytes.
pub(crate) fn disk_bytes(made: &Made) -> u64 {
    let entries = std::fs::read_dir(made.folder.path().join("segments")).expect("a folder");
    entries.map(|entry| entry.expect("an entry").metadata().expect("metadata").len()).sum()
}
