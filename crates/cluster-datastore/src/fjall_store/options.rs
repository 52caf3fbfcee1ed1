//! Limits for the memory and the disk space of a store, and the settings of each table.

use cluster_types::store::Table;
use fjall::config::{BlockSizePolicy, CompressionPolicy, PartitioningPolicy, RestartIntervalPolicy};
use fjall::config::{BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry};
use fjall::{CompressionType, KeyspaceCreateOptions, KvSeparationOptions};

const MIB: u64 = 1024 * 1024;

/// The limits of a [`FjallStore`](super::FjallStore). The defaults are small, because the operating system also caches
/// what is read often.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FjallOptions {
    /// The size in bytes of the cache for blocks, for all tables together. Default 8 MiB.
    pub cache_bytes: u64,
    /// The size in bytes at which the changes of a journal are written to files. Until then they are in memory too, and
    /// a start after a kill reads them. If that takes until the next journal has twice this size, writers wait. Default
    /// 8 MiB.
    pub journal_bytes: u64,
    /// The number of files that are kept open. Default 128, at least 10.
    pub open_files_max: usize,
    /// The tables that the user of the store can rebuild. If one is damaged, it is emptied when the store is opened:
    /// see [`emptied`](super::FjallStore::emptied). None of them can have separated values. Default: none.
    pub derived_tables: &'static [Table],
}

impl Default for FjallOptions {
    fn default() -> Self {
        Self { cache_bytes: 8 * MIB, journal_bytes: 8 * MIB, open_files_max: 128, derived_tables: &[] }
    }
}

impl FjallOptions {
    /// The engine's options for a store in this folder.
    pub(super) fn builder(&self, path: &std::path::Path) -> fjall::DatabaseBuilder<fjall::Database> {
        super::internals::without_threads(fjall::Database::builder(path))
            .cache_size(self.cache_bytes)
            .max_cached_files(Some(self.open_files_max.max(10)))
    }
}

/// The layout of a table. It is fixed when the table is created.
pub(super) fn of_table(table: Table) -> KeyspaceCreateOptions {
    // The index and the filter of a file are read in parts, except for the small files to which buffers are
    // written. As a whole, they have megabytes if there are a million rows, and at every read they would push each
    // other out of the cache.
    let in_pieces = PartitioningPolicy::new([false, true]);
    let base = KeyspaceCreateOptions::default()
        .index_block_partitioning_policy(in_pieces.clone())
        .filter_block_partitioning_policy(in_pieces);
    // By default, the engine compresses from the third level on, when it rewrites a file. But it never rewrites rows
    // that come in order, as after an import or in a log: it only moves their files down.
    let compressed = base.clone().data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4));
    match table {
        // Keys of CIDs have only their first bytes in common, and larger blocks compress better. Both save a few bytes
        // of each row.
        Table::CrdtPins | Table::CrdtShown | Table::Status | Table::Pins => compressed
            .data_block_size_policy(BlockSizePolicy::all(8 << 10))
            .data_block_restart_interval_policy(RestartIntervalPolicy::all(32))
            // Rows that come in order stay in their first files. Each lookup would read 180 kB of index and filter.
            .index_block_partitioning_policy(PartitioningPolicy::all(true))
            .filter_block_partitioning_policy(PartitioningPolicy::all(true))
            // New files would get twice as many bits, and keep them when they are moved.
            .filter_policy(FilterPolicy::all(FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(10.0)))),
        // Blocks, updates and pieces of snapshots have up to 1 MiB and are written only once. Their bytes are stored
        // separately, so that compaction moves only the references to them.
        Table::CrdtBlocks | Table::CrdtLog | Table::RaftLog | Table::RaftMeta => {
            compressed.with_kv_separation(Some(KvSeparationOptions::default().separation_threshold(4096)))
        }
        Table::Feed => compressed,
        _ => base,
    }
}
