//! An open store: its journal, its tables, and the threads that move the rows of the one into the files of the others.

use super::background::{Background, Checkpoint};
use super::batches::{Flushed, INVENTORIED, MARK, NewItem, Reader};
use super::buffer::{Buffer, Rows, row_of};
use super::damage::Damage;
use super::folder::sync_folder;
use super::internals::{continue_after, last_flushed, next_batch, number_of};
use super::inventory::{Inventory, table_folder};
use super::journal::{self, Active};
use super::options::{self, FjallOptions};
use super::tables::Tables;
use super::writeback::Writeback;
use cluster_types::store::{Batch, Change, Table};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, SeqNo};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// If the buffer of an idle store is smaller than this, it stays in memory.
const REST_BYTES_MIN: u64 = 1024 * 1024;

/// If at most this many batches were written since the last check, the store counts as idle.
const REST_BATCHES_MAX: u64 = 100;

/// The table of the journal's marks. Nobody reads it.
pub(super) const MARKS_TABLE: &str = "marks";

/// The open engine. Only one thread can write, mark or seal at a time.
pub(super) struct Engine {
    /// It is dropped first, while the folder is still locked.
    pub(super) background: Background,
    pub(super) tables: Arc<Tables>,
    pub(super) db: Database,
    marks: OnceLock<u64>,
    journal: Mutex<Active>,
    journal_bytes: u64,
    writeback: Writeback,
    /// How many batches there had been at the last check whether the store is idle.
    looked_at: AtomicU64,
}

impl Engine {
    /// Opens the engine for reads. It changes no table before [`start`](Self::start).
    pub(super) fn open(path: &Path, options: &FjallOptions, damage: &Arc<Damage>) -> fjall::Result<Self> {
        let journal = Mutex::new(Active::open(path)?);
        let db = options.builder(path).open()?;
        let mut keyspaces: Vec<_> = Table::ALL.iter().map(|_| OnceLock::new()).collect();
        for name in db.list_keyspace_names() {
            let keyspace = db.keyspace(&name, KeyspaceCreateOptions::default)?.into();
            match Table::ALL.iter().find(|table| table.name() == &*name) {
                Some(table) => keyspaces[*table as usize] = keyspace,
                None => keyspaces.push(keyspace),
            }
        }
        if !db.keyspace_exists(MARKS_TABLE) {
            keyspaces.push(OnceLock::new());
        }
        let tables = Arc::new(Tables::new(keyspaces, Arc::clone(damage)));
        Ok(Self {
            background: Background::new(path.to_owned(), Arc::clone(&tables)),
            tables,
            marks: OnceLock::new(),
            journal,
            journal_bytes: options.journal_bytes,
            writeback: Writeback::default(),
            looked_at: AtomicU64::new(db.seqno()),
            db,
        })
    }

    /// Returns the last batch that is in the files of each table.
    pub(super) fn flushed(&self) -> Flushed {
        self.tables.existing().filter_map(|table| Some((number_of(table), last_flushed(table)?))).collect()
    }

    /// Makes the rows of the journals that were left visible. Like fjall, this ignores those of a table that was
    /// removed.
    pub(super) fn replay(&self, reader: Reader<'_>) {
        let (number, mut logs) = (reader.last.unwrap_or(0), reader.into_unflushed());
        continue_after(&self.db, number);
        let logs = self.tables.keyspaces.iter().map(|table| logs.remove(&number_of(table.get()?)));
        let buffer = Arc::new(Buffer(logs.map(|log| Rows::from(log.unwrap_or_default())).collect()));
        self.background.begin(Checkpoint { buffer, number, next_journal: self.journal.lock().number, is_replay: true });
    }

    /// Starts the threads, and creates the tables that are missing. That takes several syncs, for which no request
    /// should wait.
    pub(super) fn start(&self, store: &Path) -> fjall::Result<()> {
        for &table in Table::ALL {
            let keyspace = self.db.keyspace(table.name(), || options::of_table(table))?;
            self.tables.keyspaces[table as usize].get_or_init(|| keyspace);
        }
        let marks = self.db.keyspace(MARKS_TABLE, KeyspaceCreateOptions::default)?;
        self.marks.get_or_init(|| number_of(&marks));
        // If it is new, the last place is free for it.
        if let Some(place) = self.tables.keyspaces.last() {
            place.get_or_init(|| marks);
        }
        self.take_inventory(store)?;
        Ok(self.background.start()?)
    }

    fn take_inventory(&self, store: &Path) -> io::Result<()> {
        let now = Inventory::of(store, &self.tables, journal::first_of_the_latest(store)?)?;
        if Inventory::read(store)?.is_some_and(|recorded| recorded.covers(&now)) {
            return Ok(());
        }
        write_durable(&now, store)
    }

    /// Ends the threads, and records the merges since the last checkpoint. A start would take those for the work of a
    /// version that keeps no inventory, and so accept a missing journal.
    pub(super) fn finish(&self, store: &Path) -> io::Result<()> {
        self.background.end();
        let Some(recorded) = Inventory::read(store)? else { return Ok(()) };
        let now = Inventory::of(store, &self.tables, recorded.first_journal)?;
        if now == recorded { Ok(()) } else { self.guarded(|| write_durable(&now, store)) }
    }

    pub(super) fn table(&self, table: Table) -> &Keyspace {
        self.tables.keyspaces[table as usize].get().expect("only an engine that has started is written to")
    }

    /// Applies a batch. When this returns, the batch is visible and survives the end of the process (but not yet a
    /// power cut).
    pub(super) fn write(&self, batch: &Batch) -> io::Result<()> {
        let counted = batch.changes.iter().zip(last_of_each_row(batch)).filter(|(_, counts)| *counts);
        let items = counted.map(|(change, _)| (number_of(self.table(change.table())), row_of(change)));
        self.append(items)?;
        self.tables.buffers()[0].write(batch);
        Ok(())
    }

    /// Notes in the journal that it is synced up to the first batch with at least this number.
    pub(super) fn mark(&self, synced: SeqNo) -> io::Result<()> {
        let synced = synced.to_be_bytes();
        let item = self.marks.get().map(|table| (*table, (MARK, Some(&synced[..]))));
        self.append(item)
    }

    fn append<'a>(&self, items: impl IntoIterator<Item = NewItem<'a>>) -> io::Result<()> {
        self.guarded(|| {
            let mut journal = self.journal.lock();
            let sign = self.marks.get().filter(|_| journal.bytes == 0).map(|table| (*table, (INVENTORIED, None)));
            journal.append(next_batch(&self.db), items.into_iter().chain(sign))
        })
    }

    /// Makes everything that was written before durable. Writes go on meanwhile.
    pub(super) fn sync(&self) -> io::Result<()> {
        if self.background.is_busy() {
            self.writeback.start(|| self.tables.existing().map(|table| table.path().to_owned()).collect());
        }
        let file = Arc::clone(&self.journal.lock().file);
        self.guarded(|| file.sync_data())
    }

    /// Whether it is time to [`seal`](Self::seal).
    pub(super) fn is_full(&self) -> bool {
        self.journal.lock().bytes >= self.journal_bytes && !self.background.has_checkpoint()
    }

    /// Begins the next journal, and a checkpoint for this one. All of it must be synced, and no other checkpoint under
    /// way.
    pub(super) fn seal(&self) -> io::Result<()> {
        let mut journal = self.journal.lock();
        *journal = self.guarded(|| journal.next())?;
        let (buffer, number) = (Arc::clone(&self.tables.buffers()[0]), next_batch(&self.db));
        self.background.begin(Checkpoint { buffer, number, next_journal: journal.number, is_replay: false });
        Ok(())
    }

    /// If checkpoints take longer than writes, waits for the one that is under way.
    pub(super) fn wait_for_room(&self) -> io::Result<()> {
        let has_room = self.journal.lock().bytes < 2 * self.journal_bytes;
        if has_room { Ok(()) } else { self.background.wait_for_checkpoint(Duration::MAX).map(drop) }
    }

    /// The size of the rows that are not in files.
    pub(super) fn buffered_bytes(&self) -> u64 {
        self.tables.buffers().iter().map(|buffer| buffer.bytes()).sum::<u64>() + self.db.write_buffer_size()
    }

    /// Whether little was written since the last call, and a checkpoint would free much memory.
    pub(super) fn should_rest(&self) -> bool {
        let batches = self.db.seqno();
        let since = batches.saturating_sub(self.looked_at.swap(batches, Ordering::Relaxed));
        since <= REST_BATCHES_MAX && self.buffered_bytes() >= REST_BYTES_MIN
    }

    /// Works on the journal, unless anything has failed before: it may then have a hole, behind which no batch would be
    /// found.
    fn guarded<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.background.check()?;
        work().inspect_err(|error| self.background.fail(error))
    }
}

/// Syncs the tables first: a process may have ended before its last list of files was durable.
fn write_durable(inventory: &Inventory, store: &Path) -> io::Result<()> {
    inventory.tables.keys().try_for_each(|id| sync_folder(&table_folder(store, *id)))?;
    inventory.write(store)
}

/// Returns for each change whether it is the last one of its row; only these are written. If fjall replays a journal
/// itself, it gives all rows of a batch the same sequence number, and if two of them have the same key, it may find
/// either.
fn last_of_each_row(batch: &Batch) -> Vec<bool> {
    if batch.len() < 2 {
        return vec![true; batch.len()];
    }
    let mut seen = HashSet::with_capacity(batch.len());
    let mut counts: Vec<bool> = batch
        .changes
        .iter()
        .rev()
        .map(|change| {
            let (Change::Put { table, key, .. } | Change::Delete { table, key }) = change;
            seen.insert((*table, key.as_ref()))
        })
        .collect();
    counts.reverse();
    counts
}
