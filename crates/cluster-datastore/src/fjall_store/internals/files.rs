//! Has the engine write the files of a table, and merge them.

use super::LATEST;
use crate::fjall_store::buffer::{Order, Rows};
use fjall::compaction::Leveled;
use fjall::{AbstractTree, Keyspace, SeqNo};
use lsm_tree::{InternalValue, ValueType};
use std::ops::{Bound, Range};
use std::sync::Arc;

/// A table has about this many files, within these sizes. Four of them make the level into which new files are merged.
/// So a merge rewrites a part of the table, and needs only that much additional space.
const FILES: u64 = 64;
const FILE_BYTES: (u64, u64) = (1 << 20, 16 << 20);

/// When a level would be more than this many times as large as the one above it, there is one more.
const RATIO_MAX: f32 = 20.0;

/// Usually, the new files of a table are merged before there are this many.
const UNMERGED_USUAL: usize = 8;

/// With this many, the table gets no more until a merge has ended. Each read has to look into all of them.
const UNMERGED_MAX: usize = 20;

/// A table that cannot be merged gets no more than this many. The engine stores their number in one byte (lsm-tree,
/// `encode_into`).
const UNMERGEABLE_MAX: usize = 100;

/// A table of this size is rewritten when a quarter of its entries are deletions. That takes a few seconds at most. A
/// larger one is rewritten when at most a tenth of its entries would remain.
const REWRITTEN_BYTES: Range<u64> = 1 << 20..256 << 20;

/// Writes changes durably, as rows of the batch with this number. Returns whether there were any.
pub(in crate::fjall_store) fn write(table: &Keyspace, rows: &Rows, number: SeqNo) -> lsm_tree::Result<bool> {
    let mut cursor = rows.scan((Bound::Unbounded, Bound::Unbounded), Order::Ascending);
    if cursor.row().is_none() {
        return Ok(false);
    }
    let values = std::iter::from_fn(|| {
        let value = match cursor.row()? {
            (key, Some(value)) => InternalValue::from_components(key, value, number, ValueType::Value),
            (key, None) => InternalValue::new_tombstone(key, number),
        };
        cursor.advance();
        Some(Ok(value))
    });
    // These are the steps with which the engine writes a memtable (lsm-tree, `AbstractTree::flush`). Both sync.
    if let Some((files, blobs)) = table.tree.flush_to_tables(values)? {
        table.tree.register_tables(&files, blobs.as_deref(), None, &[], LATEST)?;
    }
    Ok(true)
}

/// Merges some files if that is due. Returns whether more may be.
pub(in crate::fjall_store) fn merge(table: &Keyspace) -> lsm_tree::Result<bool> {
    if is_worth_rewriting(table.disk_space(), table.tree.tombstone_count(), table.approximate_len() as u64) {
        return merge_all(table).map(|()| false);
    }
    let before = table.tree.current_version().id();
    let has_changed = || table.tree.current_version().id() != before;
    table.tree.compact(Arc::new(levels(table)), LATEST)?;
    // If a level is full and no merge of at most 50 files relieves it, the engine does nothing at all
    // (`pick_minimal_compaction`). Its default size leaves more room.
    if !has_changed() && table.tree.l0_run_count() >= UNMERGED_USUAL {
        table.tree.compact(Arc::new(Leveled::default()), LATEST)?;
    }
    Ok(has_changed())
}

/// Merges all files, which drops the removed rows.
pub(in crate::fjall_store) fn merge_all(table: &Keyspace) -> lsm_tree::Result<()> {
    // The first pass finds the files of large values that nothing refers to, and the second drops them
    // (`compaction/worker.rs`).
    let passes = if table.is_kv_separated() { 2 } else { 1 };
    (0..passes).try_for_each(|_| table.tree.major_compact(file_bytes(table), LATEST))
}

/// Whether no merge of the table takes more than a few seconds.
pub(in crate::fjall_store) fn is_small(table: &Keyspace) -> bool {
    table.disk_space() < REWRITTEN_BYTES.end
}

/// Whether new files should wait for a merge.
pub(in crate::fjall_store) fn are_too_many(table: &Keyspace) -> bool {
    table.tree.l0_run_count() >= UNMERGED_MAX
}

/// Whether a table that cannot be merged must get no further file.
pub(in crate::fjall_store) fn are_at_the_limit(table: &Keyspace) -> bool {
    table.tree.l0_run_count() >= UNMERGEABLE_MAX
}

/// The engine drops deletions only in a merge into the last level. The files of a queue overlap no others, so it merely
/// moves them there.
fn is_worth_rewriting(bytes: u64, deletions: u64, entries: u64) -> bool {
    let percent = if bytes < REWRITTEN_BYTES.end { 25 } else { 45 };
    bytes >= REWRITTEN_BYTES.start && 100 * deletions > percent * entries
}

/// Sizes the levels by the last one. With the engine's fixed sizes, the one above it can be as large, and have every
/// row once more.
fn levels(table: &Keyspace) -> Leveled {
    let (version, file_bytes) = (table.tree.current_version(), file_bytes(table));
    let sizes: Vec<u64> =
        version.iter_levels().skip(1).map(|level| level.size()).skip_while(|size| *size == 0).collect();
    let growth = (sizes.last().copied().unwrap_or(0) as f32 / (4 * file_bytes) as f32).max(1.0);
    let mut ratios: Vec<f32> = (2..sizes.len()).map(|_| growth.powf(1.0 / (sizes.len() - 1) as f32)).collect();
    ratios.push(RATIO_MAX);
    Leveled::default().with_table_target_size(file_bytes).with_level_ratio_policy(ratios)
}

fn file_bytes(table: &Keyspace) -> u64 {
    let bytes: u64 = table.tree.current_version().iter_levels().map(|level| level.size()).sum();
    (bytes / FILES).clamp(FILE_BYTES.0, FILE_BYTES.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_table_is_rewritten_only_if_little_would_remain() {
        let rewritten = |bytes| [20, 33, 49].map(|deletions| is_worth_rewriting(bytes, deletions, 100));

        assert_eq!([1 << 10, 1 << 25, 1 << 35].map(rewritten), [[false; 3], [false, true, true], [false, false, true]]);
    }
}
