//! Everything that the store uses of the items that fjall and lsm-tree hide from their documentation. These can change
//! in any release: before an upgrade, compare this module with the new source. Use no further hidden item.

pub(super) mod files;
pub(super) mod lookup;
pub(super) mod runs;

use self::runs::Entry;
use super::buffer::{Bounds, Cursor, Order};
use super::tables::Reads;
use fjall::{AbstractTree, Database, DatabaseBuilder, Keyspace, SeqNo};
use lsm_tree::{Guard, InternalValue, Memtable, SequenceNumberCounter, UserValue, ValueType};
use std::path::Path;
use std::sync::Arc;

/// Reads ask the engine for its latest files, and keep these until they end (lsm-tree, `SuperVersion`). So the engine
/// need keep no earlier version of a row.
const LATEST: SeqNo = SeqNo::MAX;

/// Without threads and writes, the engine leaves the journals and the files alone (`worker_pool.rs`).
pub(super) fn without_threads(builder: DatabaseBuilder<Database>) -> DatabaseBuilder<Database> {
    builder.worker_threads_unchecked(0)
}

/// Takes the number for the next batch.
pub(super) fn next_batch(db: &Database) -> SeqNo {
    db.supervisor.seqno.next()
}

/// Makes sure that later batches get higher numbers than this one.
pub(super) fn continue_after(db: &Database, batch: SeqNo) {
    db.supervisor.seqno.fetch_max(batch + 1);
}

/// The number of a table, which is the name of its folder.
pub(super) fn number_of(table: &Keyspace) -> u64 {
    table.id()
}

/// The last batch that is in the files of a table.
pub(super) fn last_flushed(table: &Keyspace) -> Option<SeqNo> {
    table.tree.get_highest_persisted_seqno()
}

/// The number of the current list of a table's files.
pub(super) fn version_of(table: &Keyspace) -> u64 {
    table.tree.current_version().id()
}

/// Creates the files of an empty table in this folder.
pub(super) fn create_table(folder: &Path) -> lsm_tree::Result<()> {
    lsm_tree::Config::new(folder, SequenceNumberCounter::default(), SequenceNumberCounter::default()).open().map(drop)
}

/// Has the engine scan the files of a table. The `cursors` are those of the buffers.
pub(super) fn scan(
    table: &Keyspace,
    bounds: Bounds<'_>,
    order: Order,
    reads: Reads,
    cursors: &[Cursor<'_>],
) -> impl Iterator<Item = lsm_tree::Result<Entry>> + use<> {
    let mut files = table.tree.range::<&[u8], _>(bounds, LATEST, stops(cursors));
    std::iter::from_fn(move || order.take(&mut files, 0)).map(move |row| match reads {
        Reads::Rows => row.into_inner().map(|(key, value)| (key, Some(value))),
        Reads::Keys => row.key().map(|key| (key, Some(UserValue::empty()))),
    })
}

/// To find its next row, the engine steps over any number of deleted ones, although the scan may end among buffered
/// rows before them. So it gets some of the buffered keys as rows, at which it stops. The buffers hide these.
fn stops(cursors: &[Cursor<'_>]) -> Option<(Arc<Memtable>, SeqNo)> {
    let stops = (!cursors.is_empty()).then(|| Memtable::new(0))?;
    for cursor in cursors {
        cursor.sample(|key| _ = stops.insert(InternalValue::from_components(key, [], LATEST - 1, ValueType::Value)));
    }
    Some((Arc::new(stops), LATEST))
}
