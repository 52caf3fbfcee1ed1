//! Replays the journals that a killed process has left, while the store is in use already.
//!
//! Each table with such rows gets a sealed memtable for them, so that the engine takes them for newer than its files, and for
//! older than any write. A read first fills in the rows that it needs. Meanwhile a thread writes all rows to files, which replace
//! that memtable, and then removes the journals. Until then it keeps the engine from writing memtables, because a file with some of
//! the rows would stand for all of them at the next start.

use super::batches::{Flushed, Items, Place, Reader};
use super::engine::Engine;
use super::folder::sync_folder;
use super::journal::Left;
use fjall::{AbstractTree, Keyspace};
use lsm_tree::{InternalValue, Memtable, ValueType};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::JoinHandle;
use std::{io, thread};

/// How many rows a read fills in at a time. They take about a tenth of a millisecond.
const PART_ROWS: usize = 256;

/// The replay of one engine.
#[derive(Default)]
pub(super) struct Replay {
    /// The rows that are not in files yet, by the engine's number of their table.
    tables: RwLock<BTreeMap<u64, Arc<Rows>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
    failure: OnceLock<fjall::Error>,
}

/// The rows of one table.
pub(super) struct Rows {
    items: Arc<Items>,
    /// The oldest first.
    places: Vec<Place>,
    memtable: Arc<Memtable>,
    sorted: OnceLock<Sorted>,
}

struct Sorted {
    /// The last item of each row, by key.
    places: Vec<Place>,
    /// For each [`PART_ROWS`] of them, whether they are in the memtable.
    is_filled: Vec<Mutex<bool>>,
}

/// Returns the last batch that is in the files of each table.
pub(super) fn flushed(engine: &Engine) -> Flushed {
    let last_of = |table: &Keyspace| Some((table.id(), table.tree.get_highest_persisted_seqno()?));
    engine.keyspaces().iter().filter_map(last_of).collect()
}

/// Makes the rows of the reader visible. Call it before the engine is used.
pub(super) fn start(engine: &Arc<Engine>, reader: Reader<'_>, left: Left) -> io::Result<()> {
    if let Some(last) = reader.last {
        engine.db.supervisor.seqno.fetch_max(last + 1);
        engine.db.supervisor.snapshot_tracker.publish(last);
    }
    let (items, mut places) = reader.into_unflushed();
    let items = Arc::new(items);
    // Like the engine, this ignores the items of a table that was removed.
    for table in engine.keyspaces() {
        if let Some(rows) = Rows::seal(&table, &items, places.remove(&table.id()).unwrap_or_default())? {
            engine.replay.tables.write().insert(table.id(), Arc::new(rows));
        }
    }
    let (shared, (has_locks, locked)) = (Arc::clone(engine), mpsc::channel::<()>());
    let thread = thread::Builder::new().name("replay".into()).spawn(move || {
        let tables = shared.keyspaces();
        let locks: Vec<_> = tables.iter().map(|table| table.tree.get_flush_lock()).collect();
        drop(has_locks);
        let replayed = shared.replay.write_files(&tables).and_then(|()| Ok(left.remove()?));
        if let Err(error) = replayed {
            shared.replay.give_up(error);
            return;
        }
        drop(locks);
        let _the_next_write_reports_errors = shared.release();
    })?;
    *engine.replay.thread.lock() = Some(thread);
    let _sender_was_dropped = locked.recv();
    Ok(())
}

impl Replay {
    /// The rows of a table that a read must fill in. Call it before the snapshot is taken.
    pub(super) fn of(&self, table: &Keyspace) -> Option<Arc<Rows>> {
        self.tables.read().get(&table.id()).cloned()
    }

    /// The size of all rows, until they are in files.
    pub(super) fn bytes(&self) -> u64 {
        self.tables.read().values().next().map_or(0, |rows| rows.items.bytes() as u64)
    }

    /// Waits for the end of the thread.
    pub(super) fn wait(&self) {
        let mut thread = self.thread.lock();
        if thread.take().is_some_and(|thread| thread.join().is_err()) {
            let _has_failed_before = self.failure.set(fjall::Error::Poisoned);
        }
    }

    /// Fails if the rows could not be written to files.
    pub(super) fn check(&self) -> fjall::Result<()> {
        let again = |error: &io::Error| Err(io::Error::new(error.kind(), error.to_string()).into());
        match self.failure.get() {
            None => Ok(()),
            Some(fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error))) => again(error),
            Some(_) => Err(fjall::Error::Poisoned),
        }
    }

    /// Does what a flush of the engine does (lsm-tree, `AbstractTree::flush`), but only for our memtables: later ones must not
    /// be written before their journal is synced.
    fn write_files(&self, tables: &[Keyspace]) -> fjall::Result<()> {
        // This comes first, because reads wait for it.
        tables.iter().filter_map(|table| self.of(table)).for_each(|rows| _ = rows.sorted());
        for table in tables {
            let Some(rows) = self.of(table) else {
                sync_folder(table.path())?; // The process may have ended in a flush, before it did this.
                continue;
            };
            let values = rows.sorted().places.iter().map(|place| Ok(value(&rows.items, place)?));
            if let Some((files, blobs)) = table.tree.flush_to_tables(values)? {
                table.tree.register_tables(&files, blobs.as_deref(), None, &[rows.memtable.id()], 0)?;
            }
            self.tables.write().remove(&table.id());
        }
        Ok(())
    }

    /// Completes the memtables, because the engine can write them from now on.
    fn give_up(&self, error: fjall::Error) {
        let _only_here = self.failure.set(error);
        for rows in self.tables.read().values() {
            let _reads_report_errors = rows.fill_all();
        }
    }
}

impl Rows {
    /// Gives the table a sealed memtable for these items. `None` if there are none.
    fn seal(table: &Keyspace, items: &Arc<Items>, places: Vec<Place>) -> io::Result<Option<Self>> {
        let Some(last) = places.last() else { return Ok(None) };
        // An empty memtable cannot be sealed. The last item is the last of its row, too.
        table.tree.active_memtable().insert(value(items, last)?);
        let (items, sorted) = (Arc::clone(items), OnceLock::new());
        Ok(table.tree.rotate_memtable().map(|memtable| Self { items, places, memtable, sorted }))
    }

    fn key(&self, place: &Place) -> &[u8] {
        self.items.get(place).key
    }

    /// Fills in the rows from this bound on. Returns the key from which they can still be missing.
    pub(super) fn fill_from(&self, from: Bound<&[u8]>) -> io::Result<Option<&[u8]>> {
        let places = &self.sorted().places;
        let first = match from {
            Bound::Included(from) => places.partition_point(|place| self.key(place) < from),
            Bound::Excluded(from) => places.partition_point(|place| self.key(place) <= from),
            Bound::Unbounded => 0,
        };
        self.fill(first / PART_ROWS)?;
        Ok(places.get((first / PART_ROWS + 1) * PART_ROWS).map(|place| self.key(place)))
    }

    pub(super) fn fill_all(&self) -> io::Result<()> {
        (0..self.sorted().is_filled.len()).try_for_each(|part| self.fill(part))
    }

    fn fill(&self, part: usize) -> io::Result<()> {
        let Sorted { places, is_filled } = self.sorted();
        let Some(mut is_filled) = is_filled.get(part).map(Mutex::lock).filter(|is_filled| !**is_filled) else {
            return Ok(());
        };
        for place in places.iter().skip(part * PART_ROWS).take(PART_ROWS) {
            self.memtable.insert(value(&self.items, place)?);
        }
        *is_filled = true;
        Ok(())
    }

    fn sorted(&self) -> &Sorted {
        self.sorted.get_or_init(|| {
            let row = |place| (beginning(self.key(place)), self.key(place), place);
            let mut rows: Vec<_> = self.places.iter().rev().map(row).collect();
            // It is stable, so the latest item of a row comes first.
            rows.sort_by_key(|(beginning, key, _)| (*beginning, *key));
            rows.dedup_by_key(|(beginning, key, _)| (*beginning, *key));
            let places: Vec<Place> = rows.into_iter().map(|(.., place)| *place).collect();
            Sorted { is_filled: places.chunks(PART_ROWS).map(|_| Mutex::new(false)).collect(), places }
        })
    }
}

/// The first bytes of a key as a number. It decides most comparisons without reading the key.
fn beginning(key: &[u8]) -> u128 {
    let mut bytes = [0; 16];
    bytes.iter_mut().zip(key).for_each(|(byte, of_key)| *byte = *of_key);
    u128::from_be_bytes(bytes)
}

fn value(items: &Items, place: &Place) -> io::Result<InternalValue> {
    let item = items.get(place);
    Ok(match item.value()? {
        Some(value) => InternalValue::from_components(item.key, &*value, place.number, ValueType::Value),
        None => InternalValue::new_tombstone(item.key, place.number),
    })
}

#[cfg(test)]
mod tests {
    use super::super::{FjallOptions, journal};
    use super::*;
    use cluster_types::store::{Batch, Table};
    use std::fs;
    use std::path::Path;

    fn open(path: &Path) -> Arc<Engine> {
        Arc::new(Engine::open(path, &FjallOptions::default()).unwrap())
    }

    /// Puts a row and deletes it, and writes both to files. Returns the journal, and where the delete begins in it.
    fn put_and_delete(path: &Path) -> (Vec<u8>, usize) {
        let (engine, mut put, mut delete) = (open(path), Batch::new(), Batch::new());
        put.put(Table::Pins, &b"key"[..], &b"value"[..]);
        delete.delete(Table::Pins, &b"key"[..]);
        let [(_, middle), (journal, _)] = [put, delete].map(|batch| {
            engine.write(&batch).unwrap();
            assert!(engine.flush().unwrap());
            let journal = fs::read(path.join("0.jnl")).unwrap();
            let whole =
                Reader::new(journal.len(), &OnceLock::new(), None).unwrap().read(&mut &journal[..]).unwrap().whole;
            (journal, whole as usize)
        });
        (journal, middle)
    }

    #[test]
    fn a_deleted_row_stays_deleted_if_its_files_are_compacted_during_the_start() {
        let folder = tempfile::tempdir().unwrap();
        let (bytes, middle) = put_and_delete(folder.path());
        let (left, known) = (Left::find(folder.path()).unwrap().unwrap(), OnceLock::new());
        let mut reader = Reader::new(bytes.len(), &known, None).unwrap();
        left.hide().unwrap();
        reader.read(&mut &bytes[..middle]).unwrap();
        let engine = open(folder.path());
        known.set(flushed(&engine)).unwrap();
        reader.read(&mut &bytes[middle..]).unwrap();
        journal::show(folder.path()).unwrap();
        let table = engine.table(Table::Pins).unwrap();
        table.tree.major_compact(u64::MAX, u64::MAX).unwrap();
        assert_eq!(table.tree.get_highest_persisted_seqno(), None);

        start(&engine, reader, left).unwrap();
        engine.finish_replay().unwrap();

        assert_eq!(table.get(b"key").unwrap(), None);
    }
}
