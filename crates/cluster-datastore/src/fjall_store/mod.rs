//! The store on disk: a fjall database in a folder, with one keyspace for each [`Table`].
//!
//! The engine has the sorted files. The journal and the changes in memory are ours, in its format. Its own journal
//! cannot be smaller than 64 MB (`worker_pool.rs`), all of which a start after a kill must check, and it blocks all
//! writes while it registers a file.

mod background;
mod batches;
mod buffer;
mod damage;
mod engine;
mod error;
mod folder;
mod inspection;
mod internals;
mod inventory;
mod journal;
mod listing;
mod lock;
mod options;
mod recovery;
mod tables;
mod unsynced;
mod writeback;

pub use self::batches::read_any_journal;
pub(crate) use self::error::check_keys;
pub use self::listing::read_any_listing;
pub use self::options::FjallOptions;

use self::buffer::{Bounds, Order};
use self::damage::Damage;
use self::engine::{Engine, MARKS_TABLE};
use self::error::{check_key, from_engine};
use self::internals::files;
use self::tables::Reads;
use self::unsynced::Unsynced;
use bytes::Bytes;
use cluster_types::store::{Batch, Datastore, DatastoreRead, Row, StoreError, Table, Visit, VisitRow, is_empty_range};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::fmt;
use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long `close` waits for a checkpoint. The rest stays in the journal, so nothing is lost.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(15);

/// A datastore on disk. Dropping it closes it, as [`close`](Self::close) does.
///
/// If the device fails or is full, the write or sync that notices it returns the error. Each later write, sync or
/// [`rest`](FjallStore::rest) first tries to open the store again. So the store works again without a restart as soon
/// as there is space. Reads go on meanwhile, and no batch that was visible is lost.
///
/// A damaged file fails the reads that need it, and [`check_intact`](Datastore::check_intact) reports it from then on.
/// Writes go on, until its table has too many files that cannot be merged.
pub struct FjallStore {
    path: PathBuf,
    options: FjallOptions,
    engine: RwLock<Slot>,
    damage: Arc<Damage>,
    emptied: Vec<Table>,
    /// Held during a sync, so that the next one knows whether it has failed. It is locked before `writing`.
    syncing: Mutex<()>,
    /// Held during a write. It is locked before `engine`.
    writing: Mutex<Writing>,
}

#[derive(Default)]
struct Writing {
    unsynced: Unsynced,
    /// Why the engine accepts no more writes.
    failure: Option<StoreError>,
    /// Before this time, the engine is not opened again.
    retry_at: Option<Instant>,
    is_closed: bool,
}

impl Writing {
    fn seal(&mut self, engine: &Engine) -> std::io::Result<()> {
        // After a failure, the journals are cut before this batch, and only the last one can be cut.
        self.unsynced.next = engine.db.seqno();
        engine.seal()
    }
}

/// The state of the engine.
enum Slot {
    Open(Arc<Engine>),
    /// The engine could not be opened again after a failure of the device. The next write, sync or rest retries.
    Broken(StoreError),
    Closed,
}

impl FjallStore {
    /// Checks that the device has room for this many bytes of new rows.
    ///
    /// # Errors
    /// [`StoreError::Full`], which says how much space is needed.
    pub fn check_room(&self, bytes: u64) -> Result<(), StoreError> {
        folder::probe(&self.path, bytes)
    }

    /// Opens the store in the folder `path`. Creates it if nothing is there.
    ///
    /// # Errors
    /// [`StoreError::Closed`] if another process uses the folder, if it contains something else, or if another version
    /// has written it; [`StoreError::Corrupt`] if a file is missing, damaged or from another time; otherwise the error
    /// of the device. A store on a full device opens, and can be read.
    pub fn open(path: impl AsRef<Path>, options: FjallOptions) -> Result<Self, StoreError> {
        let path = path.as_ref().to_path_buf();
        folder::prepare(&path, &options)?;
        let mut store = Self {
            damage: Arc::new(Damage::new(&path, options.derived_tables)),
            emptied: Vec::new(),
            path,
            options,
            engine: RwLock::new(Slot::Closed),
            syncing: Mutex::default(),
            writing: Mutex::default(),
        };
        let engine = store.start_engine(&mut store.writing());
        let engine = engine.inspect_err(|_| store.writing().is_closed = true)?;
        *store.engine.write() = Slot::Open(engine);
        let derived = store.options.derived_tables.iter().copied();
        store.emptied = derived.filter(|table| store.damage.is_marked(table.name())).collect();
        if store.writing().failure.is_none() {
            let _usually_there_is_no_mark = store.damage.unmark(MARKS_TABLE);
        }
        Ok(store)
    }

    /// The [derived tables](FjallOptions::derived_tables) that were emptied when the store was opened. They still have
    /// the rows that were in the journal. Each start empties them again, until
    /// [`confirm_emptied`](Self::confirm_emptied).
    #[must_use]
    pub fn emptied(&self) -> &[Table] {
        &self.emptied
    }

    /// Call this after the writes that make the other tables agree with the [`emptied`](Self::emptied) ones. It syncs
    /// them.
    ///
    /// # Errors
    /// If the device fails.
    pub fn confirm_emptied(&self) -> Result<(), StoreError> {
        self.sync()?;
        self.emptied.iter().try_for_each(|table| self.damage.unmark(table.name())).map_err(|e| self.io(&e))
    }

    /// Syncs the store, writes its changes to files so that the next open is quick, and releases the folder. Running
    /// scans end first. After this, all methods return an error.
    ///
    /// # Errors
    /// If the device fails. Everything that was synced before is kept, but the next open takes longer.
    pub fn close(&self) -> Result<(), StoreError> {
        let (_no_syncs, mut writing) = (self.syncing.lock(), self.writing());
        if writing.is_closed {
            return Ok(());
        }
        let written = self.write_files(&mut writing, CLOSE_WAIT_MAX).and_then(|is_whole| {
            if is_whole {
                self.engine()?.finish(&self.path).map_err(|e| self.io(&e))?;
            }
            Ok(is_whole)
        });
        writing.is_closed = true;
        *self.engine.write() = Slot::Closed;
        // Only marks are left in it.
        if written? { journal::empty(&self.path).map_err(|e| self.io(&e)) } else { Ok(()) }
    }

    /// Writes the changes to files if little was written since the last call. This way, an idle store uses less
    /// memory, and a start after a kill has less to replay. After a failure of the device, the store is opened again
    /// first. Call it at regular intervals, on a thread that may wait for the device.
    ///
    /// # Errors
    /// If the device fails. Nothing is lost by that.
    pub fn rest(&self) -> Result<(), StoreError> {
        if self.writing().is_closed {
            return Ok(());
        }
        self.writing().retry_at = None;
        self.sync()?;
        self.wait_for_checkpoint()?;
        if self.engine()?.should_rest() { self.checkpoint() } else { Ok(()) }
    }

    /// Writes all changes so far to files. Writes go on meanwhile.
    fn checkpoint(&self) -> Result<(), StoreError> {
        self.wait_for_checkpoint()?;
        // If another one has begun by now, it has these changes.
        self.sync_and_seal(|engine| !engine.background.has_checkpoint() && engine.buffered_bytes() > 0)?;
        self.wait_for_checkpoint()
    }

    fn wait_for_checkpoint(&self) -> Result<(), StoreError> {
        // This lock is held until the end, so that the folder is released when `close` returns.
        let waited = match &*self.engine.read() {
            Slot::Open(engine) => engine.background.wait_for_checkpoint(Duration::MAX).map(drop),
            Slot::Broken(_) | Slot::Closed => Ok(()),
        };
        waited.map_err(|e| self.failed(&mut self.writing(), e))
    }

    /// Syncs, and writes all changes to files, for a caller that holds both locks. Returns whether no wait was longer
    /// than `most`.
    fn write_files(&self, writing: &mut Writing, most: Duration) -> Result<bool, StoreError> {
        let engine = self.working_engine(writing)?;
        engine.sync().map_err(|e| self.failed(writing, e))?;
        writing.unsynced.synced(writing.unsynced.len());
        while engine.background.wait_for_checkpoint(most).map_err(|e| self.failed(writing, e))? {
            if engine.buffered_bytes() == 0 {
                return Ok(true);
            }
            writing.seal(&engine).map_err(|e| self.failed(writing, e))?;
        }
        Ok(false)
    }

    /// Syncs, and then begins a checkpoint if `seals` says so.
    fn sync_and_seal(&self, seals: fn(&Engine) -> bool) -> Result<(), StoreError> {
        let wanted = self.writing().unsynced.written();
        let _one_at_a_time = self.syncing.lock();
        let mut writing = self.writing();
        // While this function holds the engine, it is not replaced, and nobody else removes batches.
        let engine = self.working_engine(&mut writing)?;
        let (count, last, seals) = (writing.unsynced.len(), writing.unsynced.last, seals(&engine));
        // The sync that this one has waited for may have covered its batches.
        if writing.unsynced.durable >= wanted && !seals {
            return Ok(());
        }
        // Writes wait only for the last sync of a journal, which must cover all of it.
        let synced = if seals { engine.sync() } else { MutexGuard::unlocked(&mut writing, || engine.sync()) };
        synced.map_err(|e| self.failed(&mut writing, e))?;
        writing.unsynced.synced(count);
        let sealed = if seals { writing.seal(&engine) } else { Ok(()) };
        if let Err(error) = sealed.and_then(|()| engine.mark(last)) {
            self.failed(&mut writing, error); // The batches are durable all the same.
        }
        Ok(())
    }

    fn writing(&self) -> MutexGuard<'_, Writing> {
        self.writing.lock()
    }

    fn engine(&self) -> Result<Arc<Engine>, StoreError> {
        match &*self.engine.read() {
            Slot::Open(engine) => Ok(Arc::clone(engine)),
            Slot::Broken(error) => Err(error.clone()),
            Slot::Closed => Err(self.closed()),
        }
    }

    /// Returns the engine. If the device has failed, the engine is opened again first.
    fn working_engine(&self, writing: &mut Writing) -> Result<Arc<Engine>, StoreError> {
        if !writing.is_closed {
            self.reopen(writing)?;
        }
        self.engine()
    }

    fn explain(&self, error: &fjall::Error) -> StoreError {
        from_engine(error, &self.path)
    }

    /// Translates an error of reading the files of a table.
    fn unreadable(&self, engine: &Engine, table: Table, error: lsm_tree::Error) -> StoreError {
        engine.tables.damage_behind(table as usize, &error).unwrap_or_else(|| self.explain(&error.into()))
    }

    fn read(
        &self,
        table: Table,
        bounds: Bounds<'_>,
        order: Order,
        reads: Reads,
        visit: VisitRow<'_>,
    ) -> Result<(), StoreError> {
        let engine = self.engine()?;
        if is_empty_range(bounds.0, bounds.1) {
            return Ok(());
        }
        engine.tables.scan(table, bounds, order, reads, visit).map_err(|e| self.unreadable(&engine, table, e))
    }

    fn io(&self, error: &std::io::Error) -> StoreError {
        error::from_io(error, &self.path.display().to_string())
    }

    fn closed(&self) -> StoreError {
        StoreError::Closed(format!("{} was closed", self.path.display()))
    }
}

impl Drop for FjallStore {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            tracing::warn!(%error, "the datastore did not close cleanly; the next start will take longer");
        }
    }
}

impl DatastoreRead for FjallStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let engine = self.engine()?;
        engine.tables.get(table, key).map_err(|e| self.unreadable(&engine, table, e))
    }

    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>, visit: VisitRow<'_>) -> Result<(), StoreError> {
        self.read(table, (from, to), Order::Ascending, Reads::Rows, visit)
    }

    fn scan_keys(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        visit: &mut dyn FnMut(&[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        self.read(table, (from, to), Order::Ascending, Reads::Keys, &mut |key, _| visit(key))
    }

    fn last(&self, table: Table) -> Result<Option<Row>, StoreError> {
        let (all, mut last) = ((Bound::Unbounded, Bound::Unbounded), None);
        self.read(table, all, Order::Descending, Reads::Rows, &mut |key, value| {
            last = Some((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            ControlFlow::Break(())
        })?;
        Ok(last)
    }
}

impl Datastore for FjallStore {
    fn write(&self, batch: Batch) -> Result<(), StoreError> {
        check_keys(&batch)?;
        // Without the lock, so that syncs go on.
        let _the_write_reports_errors = self.engine().map(|engine| engine.wait_for_room());
        let mut writing = self.writing();
        let engine = self.working_engine(&mut writing)?;
        if batch.is_empty() {
            return Ok(());
        }
        let before = engine.db.seqno();
        engine.write(&batch).map_err(|e| self.failed(&mut writing, e))?;
        writing.unsynced.push(batch, before, engine.db.seqno());
        if writing.unsynced.is_full() {
            drop((writing, engine));
            let _the_next_call_reports_errors = self.sync();
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.sync_and_seal(Engine::is_full)
    }

    fn disk_bytes(&self) -> u64 {
        folder::allocated_bytes(&self.path)
    }

    fn check_intact(&self) -> Result<(), StoreError> {
        self.damage.check()
    }

    fn reclaim(&self, table: Table) -> Result<(), StoreError> {
        self.checkpoint()?;
        let engine = self.working_engine(&mut self.writing())?;
        engine.tables.change_files(table as usize, files::merge_all).map_err(|e| self.unreadable(&engine, table, e))
    }

    fn load(&self, table: Table, rows: &mut dyn Iterator<Item = Row>) -> Result<(), StoreError> {
        // While this function holds the engine, it is not replaced.
        let engine = self.working_engine(&mut self.writing())?;
        let mut files = engine.table(table).start_ingestion().map_err(|e| self.failed(&mut self.writing(), e))?;
        for (key, value) in rows {
            check_key(table, &key)?;
            files.write(key.as_ref(), value.as_ref()).map_err(|e| self.failed(&mut self.writing(), e))?;
        }
        // The rows are durable at once, so what was written before must be, too. In a buffer, it would also hide them.
        let (_no_syncs, mut writing) = (self.syncing.lock(), self.writing());
        self.write_files(&mut writing, Duration::MAX)?;
        engine.tables.change_files(table as usize, |_| files.finish()).map_err(|e| self.failed(&mut writing, e))?;
        engine.background.merge(table as usize);
        Ok(())
    }
}

impl fmt::Debug for FjallStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FjallStore").field("path", &self.path).finish_non_exhaustive()
    }
}
