//! Works on the replica of a peer that is not running: converts, completes, replaces or removes it.

use crate::open_batch::OpenBatch;
pub use crate::writer::new_author;
use cluster_component::ports::{Clock, Entropy};
use cluster_core::crdt::Halt;
use cluster_core::crdt::import::{Import, PINS_AT_ONCE};
use cluster_core::crdt::keys::{BRIDGE_TABLES, KEY_VERSION, VERSION_REMOVING};
use cluster_core::crdt::migration::Migration;
use cluster_core::crdt::set::{Author, Space};
use cluster_core::crdt::{Event, Replica, ReplicaError, Settings};
use cluster_types::Cid;
use cluster_types::store::DatastoreReadExt;
use cluster_types::store::{Batch, Change, Datastore, DatastoreExt, Row, StoreError, Table};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::ops::ControlFlow;
use std::panic::resume_unwind;
use std::sync::mpsc;
use std::thread;

/// The tables that have only pins.
const TABLES: [Table; 2] = [Table::CrdtPins, Table::CrdtElements];
/// A conversion logs its progress in steps of this many percent.
const LOGGED_PERCENT: u64 = 5;

/// The maximum number of batches that are queued for the writer thread.
const WRITES_AHEAD: usize = 1;

/// Replaces all of the replica but the records of the cluster by these pins, given in the stored form of their requests. Returns the
/// number of pins. No CID may come twice. If the pins are not `sorted` by their sort keys, their rows are kept in
/// memory until the end. Durable when this returns. `author` must be a [new one](new_author).
///
/// If this is interrupted, the peer refuses what is left until this or [`clean`] is done again. Otherwise it would take
/// a part of the pinset for all of it, and unpin the rest.
///
/// # Errors
/// When the store fails, or at the first error of `pins`. What is left is then as after an interruption.
pub fn import<E: From<StoreError>>(
    store: &dyn Datastore,
    pins: impl Iterator<Item = Result<(Cid, Vec<u8>), E>>,
    sorted: bool,
    author: Author,
) -> Result<u64, E> {
    // A replica that has stopped itself can be wrong in either set.
    remove_all_but_mark(store, Halt::check(store).is_ok())?;
    let (made, loaded) = thread::scope(|scope| {
        let (to_writer, rows) = mpsc::sync_channel(WRITES_AHEAD);
        let writer = scope.spawn(move || load_pins(store, rows, sorted));
        (make_rows(store, pins, author, to_writer), writer.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    // If the writer has failed, `make_rows` has only stopped, so its error goes first.
    loaded?;
    let (end, count) = made?;
    // Sync the pins before the version is written: it says that nothing is missing.
    store.sync()?;
    store.write(end)?;
    store.sync()?;
    Ok(count)
}

type Rows = Vec<Row>;

fn load_pins(store: &dyn Datastore, rows: mpsc::Receiver<Rows>, sorted: bool) -> Result<(), StoreError> {
    let mut rows = rows.into_iter().flatten();
    if sorted {
        return store.load(Table::CrdtPins, &mut rows);
    }
    let mut rows: Rows = rows.collect();
    rows.sort_unstable();
    store.load(Table::CrdtPins, &mut rows.into_iter())
}

/// Sends the rows of the pins to their writer. Returns all other rows, and the number of pins.
fn make_rows<E: From<StoreError>>(
    store: &dyn Datastore,
    mut pins: impl Iterator<Item = Result<(Cid, Vec<u8>), E>>,
    author: Author,
    to_writer: mpsc::SyncSender<Rows>,
) -> Result<(Batch, u64), E> {
    // Most of the other rows are written again and again.
    let (mut import, mut others) = (Import::begin(store, author)?, BTreeMap::new());
    loop {
        let (next, mut rows) = (pins.by_ref().take(PINS_AT_ONCE).collect::<Result<Vec<_>, E>>()?, Rows::new());
        if next.is_empty() {
            break;
        }
        for change in import.add(store, &next)?.changes {
            match change {
                Change::Put { table: Table::CrdtPins, key, value } => rows.push((key, value)),
                Change::Put { ref key, .. } | Change::Delete { ref key, .. } => {
                    drop(others.insert(key.clone(), change))
                }
            }
        }
        if to_writer.send(rows).is_err() {
            break; // The writer has failed, and says why.
        }
    }
    let (end, count) = import.finish(store);
    Ok((Batch { changes: others.into_values().chain(end.changes).collect() }, count))
}

/// Converts a replica of an earlier layout, or continues with that. `check_room` fails unless the disk has this many
/// free bytes. Durable when this returns.
///
/// # Errors
/// When the store fails, has too little room, or the replica is incomplete.
pub fn convert(store: &dyn Datastore, check_room: impl Fn(u64) -> Result<(), StoreError>) -> Result<(), ReplicaError> {
    let Some(mut migration) = Migration::open(store, Settings::default())? else { return Ok(()) };
    tracing::info!("the pinset has an earlier storage layout: checking it before its conversion");
    check_room(migration.check(store)?).map_err(|error| match error {
        StoreError::Full(text) => {
            StoreError::Full(format!("{text} in total, to convert the pinset (nothing was changed)"))
        }
        other => other,
    })?;
    tracing::info!("from now on, earlier versions cannot open this datastore");
    let mut logged = None;
    while let Some(batch) = migration.next(store)? {
        store.write(batch)?;
        let percent = migration.percent();
        if logged.replace(percent / LOGGED_PERCENT) != Some(percent / LOGGED_PERCENT) {
            store.sync()?;
            tracing::info!(percent, "converting the pinset");
        }
    }
    store.sync()?;
    if let Err(error) = store.reclaim(Table::CrdtElements) {
        tracing::warn!(%error, "cannot free the space of the earlier layout now");
    }
    tracing::info!("converted the pinset");
    Ok(())
}

/// Merges changes into the pinset that were acknowledged, and that a crash kept out of it. A start does the same.
///
/// # Errors
/// When the store fails, or the replica is incomplete.
pub fn catch_up(store: &dyn Datastore, entropy: &dyn Entropy, clock: &dyn Clock) -> Result<(), ReplicaError> {
    let mut replica = Replica::load(store, Settings::default(), new_author(entropy, clock), clock.now())?;
    let open = OpenBatch::load(store)?;
    if open.edits.is_empty() {
        return Ok(());
    }
    let (mut batch, _) = replica.step(Event::Local(open.edits.clone()), clock.now(), store)?;
    open.remove(&mut batch);
    store.write(batch)?;
    Ok(store.sync()?)
}

/// Removes the whole replica, durably. If this is interrupted, the peer refuses what is left until this or [`import`]
/// is done again. Otherwise pins that are gone could still be in the context, and count as removed.
///
/// # Errors
/// When the store fails.
pub fn clean(store: &dyn Datastore) -> Result<(), StoreError> {
    remove_all_but_mark(store, false)?;
    let mut end = Batch::new();
    end.delete(Table::CrdtMeta, KEY_VERSION);
    store.write(end)?;
    store.sync()
}

/// Whether a cleanup or an import has begun, and has not ended.
///
/// # Errors
/// When the store cannot be read.
pub fn is_incomplete(store: &dyn Datastore) -> Result<bool, StoreError> {
    Ok(store.get(Table::CrdtMeta, KEY_VERSION)?.is_some_and(|version| version[..] == [VERSION_REMOVING]))
}

/// Removes everything, perhaps except the set of records, and leaves a mark which says that the replica is incomplete.
fn remove_all_but_mark(store: &dyn Datastore, keeps_records: bool) -> Result<(), StoreError> {
    let mut begin = Batch::new();
    begin.put(Table::CrdtMeta, KEY_VERSION, vec![VERSION_REMOVING]);
    if !keeps_records {
        // In one batch: an import after an interruption must not keep a part of them.
        for table in [Table::CrdtMeta, Table::CrdtLog] {
            store.scan_prefix(table, &[Space::Records as u8], &mut |key, _| {
                begin.delete(table, key.to_vec());
                ControlFlow::Continue(())
            })?;
        }
    }
    store.write(begin)?;
    let (kept, after) = ([Space::Records as u8], [Space::Records as u8 + 1]);
    for (table, end) in [(Table::CrdtMeta, Bound::Excluded(KEY_VERSION)), (Table::CrdtLog, Bound::Unbounded)] {
        store.remove_range(table, Bound::Unbounded, Bound::Excluded(&kept))?;
        store.remove_range(table, Bound::Included(&after), end)?;
    }
    store.remove_range(Table::CrdtMeta, Bound::Excluded(KEY_VERSION), Bound::Unbounded)?;
    TABLES
        .into_iter()
        .chain(BRIDGE_TABLES)
        .try_for_each(|table| store.remove_range(table, Bound::Unbounded, Bound::Unbounded))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_core::crdt::bridge::delta::cid_of;
    use cluster_datastore::MemoryStore;

    /// The number of pins, and whether there are any rows or any context.
    fn load(store: &MemoryStore) -> Result<(u64, bool), ReplicaError> {
        let replica = Replica::load(store, Settings::default(), Default::default(), Default::default())?;
        Ok((replica.pin_count(), replica.announcement().is_some()))
    }

    /// A partial pinset must not be accepted as complete, since nothing would repair it.
    #[test]
    fn the_replica_is_rejected_until_an_interrupted_cleanup_is_repeated() {
        let memory = MemoryStore::new();
        let pins = [b"one", b"two"].map(|item| Ok::<_, ReplicaError>((cid_of(item), Vec::new())));
        import(&memory, pins.into_iter(), false, Author::default()).expect("imported");
        let before = load(&memory);
        memory.break_syncs(Some(StoreError::Io("interrupted".into())));
        assert!(clean(&memory).is_err());

        let batches = memory.unsynced();
        for kept in 0..=batches {
            let store = memory.crash_keeping(kept);
            let expected = match kept {
                0 => before.clone(),
                _ if kept == batches => Ok((0, false)),
                _ => Err(ReplicaError::Removing),
            };
            assert_eq!(load(&store), expected, "{kept} of {batches} batches");

            clean(&store).expect("removed");
            assert_eq!(load(&store), Ok((0, false)));
        }
    }

    /// Otherwise the peer would treat a partial pinset as complete, and unpin the rest.
    #[test]
    fn the_replica_is_rejected_until_an_interrupted_import_is_repeated() {
        let memory = MemoryStore::new();
        let pins = |items: [&[u8]; 2]| items.map(|item| Ok::<_, ReplicaError>((cid_of(item), Vec::new()))).into_iter();
        import(&memory, pins([b"one", b"two"]), false, Author::default()).expect("imported");
        let before = load(&memory);
        memory.break_syncs(Some(StoreError::Io("interrupted".into())));
        assert!(import(&memory, pins([b"three", b"four"]), false, Author::default()).is_err());

        for kept in 0..=memory.unsynced() {
            let store = memory.crash_keeping(kept);
            let expected = if kept == 0 { before.clone() } else { Err(ReplicaError::Removing) };
            assert_eq!(load(&store), expected, "{kept} batches");

            import(&store, pins([b"three", b"four"]), false, Author::default()).expect("imported");
            assert_eq!(load(&store), Ok((2, true)));
        }
    }
}
