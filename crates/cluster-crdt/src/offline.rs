//! Works on the replica of a peer that is not running: completes, replaces or removes it.

use crate::promised::Promised;
use cluster_core::crdt::keys::{KEY_VERSION, VERSION_REMOVING};
use cluster_core::crdt::{Builder, Effect, Event, Replica, ReplicaError};
use cluster_types::Cid;
use cluster_types::store::{Batch, Change, Datastore, DatastoreExt, Row, StoreError, Table};
use std::ops::Bound;
use std::panic::resume_unwind;
use std::sync::mpsc;
use std::thread;

/// All tables of the replica but `CrdtMeta`, which has the version.
const TABLES: [Table; 5] =
    [Table::CrdtNodes, Table::CrdtIndex, Table::CrdtBlocks, Table::CrdtElements, Table::CrdtTombs];

/// The maximum number of nodes whose rows are queued for each writer thread.
const WRITES_AHEAD: usize = 1;

/// Replaces the whole replica by these pins, given in their stored form. They are written as large deltas. Returns the
/// number of pins. No CID may come twice. If the pins are not `sorted` by their sort keys, their rows are kept in
/// memory until the end. Durable when this returns.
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
) -> Result<u64, E> {
    remove_all_but_mark(store)?;
    let (made, loaded) = thread::scope(|scope| {
        let (to_blocks, blocks) = mpsc::sync_channel(WRITES_AHEAD);
        let (to_elements, elements) = mpsc::sync_channel(WRITES_AHEAD);
        let writers = [
            scope.spawn(move || store.load(Table::CrdtBlocks, &mut blocks.into_iter().flatten())),
            scope.spawn(move || load_elements(store, elements, sorted)),
        ];
        let made = make_nodes(pins, [to_blocks, to_elements]);
        let join = |writer: thread::ScopedJoinHandle<'_, _>| writer.join().unwrap_or_else(|panic| resume_unwind(panic));
        (made, writers.map(join))
    });
    // If a writer has failed, `make_nodes` has only stopped, so its error goes first.
    loaded.into_iter().collect::<Result<(), _>>()?;
    let (end, count) = made?;
    // Sync the pins before the version is written: it says that nothing is missing.
    store.sync()?;
    store.write(end)?;
    store.sync()?;
    Ok(count)
}

type Rows = Vec<Row>;

fn load_elements(store: &dyn Datastore, rows: mpsc::Receiver<Rows>, sorted: bool) -> Result<(), StoreError> {
    let mut rows = rows.into_iter().flatten();
    if sorted {
        return store.load(Table::CrdtElements, &mut rows);
    }
    let mut rows: Rows = rows.collect();
    rows.sort_unstable();
    store.load(Table::CrdtElements, &mut rows.into_iter())
}

/// Sends the rows of the blocks and of the elements to their writers. Returns all other rows, and the number of pins.
fn make_nodes<E>(
    mut pins: impl Iterator<Item = Result<(Cid, Vec<u8>), E>>,
    [to_blocks, to_elements]: [mpsc::SyncSender<Rows>; 2],
) -> Result<(Batch, u64), E> {
    let (mut builder, mut others) = (Builder::default(), Batch::new());
    let mut send = |batch: Batch| {
        let (mut blocks, mut elements) = (Rows::new(), Rows::with_capacity(batch.len()));
        for change in batch.changes {
            match change {
                Change::Put { table: Table::CrdtBlocks, key, value } => blocks.push((key, value)),
                Change::Put { table: Table::CrdtElements, key, value } => elements.push((key, value)),
                other => others.changes.push(other),
            }
        }
        to_blocks.send(blocks).is_ok() && to_elements.send(elements).is_ok()
    };
    while let Some(pin) = pins.next().transpose()? {
        if !builder.put(pin.0, pin.1).is_none_or(&mut send) {
            break; // A writer has failed, and says why.
        }
    }
    let (end, count) = builder.finish();
    send(end);
    Ok((others, count))
}

/// Merges changes into the pinset that were acknowledged, and that a crash kept out of it. A start does the same.
///
/// # Errors
/// When the store fails, or the replica is incomplete.
pub fn catch_up(store: &dyn Datastore) -> Result<(), ReplicaError> {
    let mut replica = Replica::load(store)?;
    let (mut promised, changes) = Promised::load(store)?;
    if changes.is_empty() {
        return Ok(());
    }
    replica.start_stamping(format!("{changes:?}").as_bytes());
    let mut effects = Vec::new();
    replica.step(Event::Local(changes), store, &mut effects)?;
    for effect in effects {
        if let Effect::Write(batch) = effect {
            store.write(batch)?;
        }
    }
    promised.kept(store)?;
    Ok(store.sync()?)
}

/// Removes the whole replica, durably. If this is interrupted, the peer refuses what is left until this or [`import`]
/// is done again. Otherwise the index, for example, could list nodes as known whose pins are gone.
///
/// # Errors
/// When the store fails.
pub fn clean(store: &dyn Datastore) -> Result<(), StoreError> {
    remove_all_but_mark(store)?;
    let mut end = Batch::new();
    end.delete(Table::CrdtMeta, KEY_VERSION);
    store.write(end)?;
    store.sync()
}

/// Removes everything, and leaves a mark which says that the replica is incomplete.
fn remove_all_but_mark(store: &dyn Datastore) -> Result<(), StoreError> {
    let mut begin = Batch::new();
    begin.put(Table::CrdtMeta, KEY_VERSION, vec![VERSION_REMOVING]);
    store.write(begin)?;
    store.remove_range(Table::CrdtMeta, Bound::Unbounded, Bound::Excluded(KEY_VERSION))?;
    store.remove_range(Table::CrdtMeta, Bound::Excluded(KEY_VERSION), Bound::Unbounded)?;
    TABLES.into_iter().try_for_each(|table| store.remove_range(table, Bound::Unbounded, Bound::Unbounded))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_core::crdt::delta::cid_of;
    use cluster_datastore::MemoryStore;

    /// A partial pinset must not be accepted as complete, since nothing would repair it.
    #[test]
    fn the_replica_is_rejected_until_an_interrupted_cleanup_is_repeated() {
        let memory = MemoryStore::new();
        let pins = [b"one", b"two"].map(|item| Ok::<_, ReplicaError>((cid_of(item), Vec::new())));
        import(&memory, pins.into_iter(), false).expect("imported");
        let before = Replica::load(&memory);
        memory.break_syncs(Some(StoreError::Io("interrupted".into())));
        assert!(clean(&memory).is_err());

        let batches = memory.unsynced();
        for kept in 0..=batches {
            let store = memory.crash_keeping(kept);
            let expected = match kept {
                0 => before.clone(),
                _ if kept == batches => Ok(Replica::default()),
                _ => Err(ReplicaError::Removing),
            };
            assert_eq!(Replica::load(&store), expected, "{kept} of {batches} batches");

            clean(&store).expect("removed");
            assert_eq!(Replica::load(&store), Ok(Replica::default()));
        }
    }

    /// Otherwise the peer would treat a partial pinset as complete, and unpin the rest.
    #[test]
    fn the_replica_is_rejected_until_an_interrupted_import_is_repeated() {
        let memory = MemoryStore::new();
        let pins = |items: [&[u8]; 2]| items.map(|item| Ok::<_, ReplicaError>((cid_of(item), Vec::new()))).into_iter();
        import(&memory, pins([b"one", b"two"]), false).expect("imported");
        let before = Replica::load(&memory);
        memory.break_syncs(Some(StoreError::Io("interrupted".into())));
        assert!(import(&memory, pins([b"three", b"four"]), false).is_err());

        for kept in 0..=memory.unsynced() {
            let store = memory.crash_keeping(kept);
            let expected = if kept == 0 { before.clone() } else { Err(ReplicaError::Removing) };
            assert_eq!(Replica::load(&store), expected, "{kept} batches");

            import(&store, pins([b"three", b"four"]), false).expect("imported");
            assert_eq!(Replica::load(&store).map(|replica| replica.pin_count()), Ok(2));
        }
    }
}
