//! Limits for the memory, the disk space and the threads of a store, and the settings of each table.

use cluster_types::store::Table;
use fjall::config::{CompressionPolicy, PartitioningPolicy, RestartIntervalPolicy};
use fjall::{CompressionType, KeyspaceCreateOptions, KvSeparationOptions};

const MIB: u64 = 1024 * 1024;

/// The limits of a [`FjallStore`](super::FjallStore). The defaults are small, because the operating system also caches
/// what is read often.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FjallOptions {
    /// The size in bytes of the cache for blocks, for all tables together. Default 8 MiB.
    pub cache_bytes: u64,
    /// The size in bytes that a large table may reach in memory before it is written to a file; for small tables it is
    /// a quarter. If writing is too slow, up to five such buffers can exist for a moment; then writers wait. The size
    /// is fixed when a table is created. Default 8 MiB, at least 1 MiB.
    pub memtable_bytes: u64,
    /// The size in bytes of the journals that are kept. It limits how much must be read when the store is opened after
    /// a kill. For a moment there can be one more file of 64 MiB. Default 64 MiB, which is also the minimum.
    pub journal_bytes: u64,
    /// The number of files that are kept open. Default 128, at least 10.
    pub open_files_max: usize,
    /// The number of threads that write files and compact them. Default 4. With one, a long compaction would delay the writing of
    /// memtables. With more, the first one never compacts: it puts such work back into the queue, in a busy loop until another
    /// thread is free (fjall, `worker_pool.rs`). So there must be enough of them that one usually is.
    pub threads: usize,
}

impl Default for FjallOptions {
    fn default() -> Self {
        Self { cache_bytes: 8 * MIB, memtable_bytes: 8 * MIB, journal_bytes: 64 * MIB, open_files_max: 128, threads: 4 }
    }
}

impl FjallOptions {
    /// The engine's options for a store in this folder.
    pub(super) fn builder(&self, path: &std::path::Path) -> fjall::DatabaseBuilder<fjall::Database> {
        fjall::Database::builder(path)
            .cache_size(self.cache_bytes)
            .max_journaling_size(self.journal_bytes.max(64 * MIB))
            .max_cached_files(Some(self.open_files_max.max(10)))
            .worker_threads(self.threads.max(1))
    }

    /// The layout of a table. It is fixed when the table is created.
    pub(super) fn table(&self, table: Table) -> KeyspaceCreateOptions {
        let large = self.memtable_bytes.max(MIB);
        // The index and the filter of a file are read in parts, except for the small files to which memtables are
        // written. As a whole, they have megabytes if there are a million rows, and at every read they would push each
        // other out of the cache.
        let in_pieces = PartitioningPolicy::new([false, true]);
        let base = KeyspaceCreateOptions::default()
            .index_block_partitioning_policy(in_pieces.clone())
            .filter_block_partitioning_policy(in_pieces);
        match shape(table) {
            // The keys are of CIDs, which have hardly a byte in common. Stored whole, they need not be put together again
            // by each scan.
            // By default, the engine compresses from the third level on, when it rewrites a file. But it never rewrites rows that
            // come in order, as after an import: it only moves their files down.
            Shape::Large => base
                .max_memtable_size(large)
                .data_block_restart_interval_policy(RestartIntervalPolicy::all(1))
                .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4)),
            Shape::Small => base.max_memtable_size((large / 4).max(MIB)),
            // Blocks have up to 1 MiB and are written only once. Their bytes are stored separately, so that compaction
            // moves only the references to them.
            Shape::Blocks => base
                .max_memtable_size(large)
                .with_kv_separation(Some(KvSeparationOptions::default().separation_threshold(4096))),
        }
    }
}

/// The kinds of tables.
enum Shape {
    /// Many small rows.
    Large,
    /// Few rows, or rows that are soon deleted again.
    Small,
    /// Rows of up to a mebibyte.
    Blocks,
}

fn shape(table: Table) -> Shape {
    match table {
        Table::CrdtBlocks | Table::RaftLog => Shape::Blocks,
        Table::CrdtElements | Table::Status | Table::Pins => Shape::Large,
        // `BlockIndex` has many rows, but is among them so that adding a million small files takes little memory.
        _ => Shape::Small,
    }
}
