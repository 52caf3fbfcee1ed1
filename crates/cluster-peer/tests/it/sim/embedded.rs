//! The embedded node of a simulated peer. Its segments are real files; its index and pins are in the peer's simulated
//! datastore, and its work runs on the scheduler.

use super::disk::SimDisk;
use bytes::Bytes;
use cluster_component::ports::{Below, Block, LocalBlocks};
use cluster_datastore::MemoryStore;
use cluster_embedded::{DiskConfig, Embedded, EmbeddedConfig, Parts};
use cluster_testkit::Chance;
use cluster_testkit::chance::xorshift;
use cluster_types::Cid;
use cluster_types::store::{DatastoreRead, DatastoreReadExt, Table};
use dag::file::{FileBuilder, Options};
use dag::options::Chunker;
use std::fs;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;

/// The bytes of a segment before its first record, and those of a record before its multihash.
const MAGIC_BYTES: usize = 8;
const RECORD_HEAD_BYTES: usize = 10;

/// The folder of a node, and the node while its peer runs.
pub(super) struct SimNode {
    folder: TempDir,
    /// A further disk. It has more room than the folder, and so gets the blocks.
    pub(super) disk: Option<SimDisk>,
    pub(super) running: Option<Arc<Embedded>>,
}

/// A file of a few blocks, with its root last. Files have their first block in common.
pub(super) fn file(number: u8) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut out = |block: dag::Block| blocks.push(Block::verified(Cid(block.cid), block.data));
    let mut builder = FileBuilder::new(Options { chunker: Chunker::Size(100), ..Options::default() });
    builder.push(&[vec![0; 100], xorshift(u64::from(number) + 1, 250)].concat(), &mut out);
    builder.finish(&mut out);
    blocks
}

impl SimNode {
    pub(super) fn new(has_disk: bool) -> Self {
        // In memory if possible, because syncs would take most of the time.
        let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a folder");
        let disk = has_disk.then(|| SimDisk::new(folder.path()));
        Self { folder, disk, running: None }
    }

    pub(super) fn folder(&self) -> PathBuf {
        self.folder.path().into()
    }

    pub(super) fn open(&mut self, parts: Parts) -> Arc<Embedded> {
        self.disk.iter_mut().for_each(|disk| disk.hang = None);
        // The free space must not depend on the real disk.
        let listed =
            |disk: &SimDisk| DiskConfig { path: disk.mount_point().display().to_string(), capacity: "2MB".into() };
        let config = EmbeddedConfig {
            storage_max: "1MB".into(),
            storage_reserved: "0".into(),
            disks: self.disk.iter().map(listed).collect(),
            ..EmbeddedConfig::default()
        };
        Arc::clone(
            self.running.insert(Arc::new(Embedded::open(config, parts).expect("the node opens after any fault"))),
        )
    }

    /// Whether the node has all of these blocks. `None` if it is not running.
    pub(super) fn has(&self, blocks: &[Block]) -> Option<bool> {
        let stored = self.running.as_ref()?.blocks();
        Some(blocks.iter().all(|block| stored.get(&block.cid).as_ref() == Some(&block.data)))
    }

    /// The files of the segments, the oldest first. Those of a disk that is away are among them.
    pub(super) fn segments(&self) -> Vec<PathBuf> {
        let folders = self.disk.iter().map(SimDisk::place).chain([self.folder()]);
        let entries = folders.flat_map(|folder| fs::read_dir(folder.join("segments")).expect("a folder"));
        let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
        paths.sort_by(|one, other| one.file_name().cmp(&other.file_name()));
        paths
    }

    /// A power failure: the end of the last segment that was not synced is cut anywhere, and one of its bits is
    /// flipped. A block is synced before it gets a row in the index, so `synced_end` follows from the rows.
    pub(super) fn tear(&mut self, synced_end: (u32, usize), chance: &Chance) {
        self.running = None;
        let Some(last) = self.segments().pop() else { return };
        let synced = if last.ends_with(format!("{:08x}.seg", synced_end.0)) { synced_end.1 } else { MAGIC_BYTES };
        let mut bytes = fs::read(&last).expect("read");
        if bytes.len() > synced {
            bytes.truncate(synced + 1 + chance.place(bytes.len() - synced));
            let at = synced + chance.place(bytes.len() - synced);
            bytes[at] ^= 1 << chance.below(8);
            fs::write(&last, bytes).expect("written");
        }
    }
}

/// The segment and the offset at which the last block in the index ends.
pub(super) fn indexed_end(store: &MemoryStore) -> (u32, usize) {
    let rows = store.page(Table::BlockIndex, Bound::Unbounded, usize::MAX).expect("read");
    let end = |(hash, row): &(Bytes, Bytes)| {
        let [segment, offset, length] =
            [0, 4, 8].map(|at| u32::from_be_bytes(*row[at..].first_chunk().expect("a row")));
        (segment, offset as usize + RECORD_HEAD_BYTES + hash.len() + length as usize)
    };
    rows.iter().map(end).max().unwrap_or((0, MAGIC_BYTES))
}

/// Whether the node with this datastore has pinned a root.
pub(super) fn has_pinned(store: &MemoryStore, root: &Cid) -> bool {
    store.get(Table::BlockPins, &root.sort_key()).expect("read").is_some()
}

/// The blocks of the pinset, and those of the node.
pub(super) struct Served(pub(super) Vec<Arc<dyn LocalBlocks>>);

impl LocalBlocks for Served {
    fn transfers(&self) -> Option<cluster_component::ports::Serve> {
        self.0.iter().find_map(|source| source.transfers())
    }

    fn get(&self, cid: &Cid) -> Option<Bytes> {
        self.0.iter().find_map(|source| source.get(cid))
    }

    fn get_below(&self, cid: &Cid, below: &Below, bytes_max: usize) -> Vec<Block> {
        self.0
            .iter()
            .map(|source| source.get_below(cid, below, bytes_max))
            .find(|found| !found.is_empty())
            .unwrap_or_default()
    }
}
