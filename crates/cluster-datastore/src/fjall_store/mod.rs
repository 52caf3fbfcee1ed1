//! The store on disk: a fjall database in a folder, with one keyspace for each [`Table`].

mod batches;
mod engine;
mod error;
mod folder;
mod journal;
mod options;
mod replay;
mod reviving;
mod unsynced;
mod writeback;

pub use self::batches::read_any_journal;
pub(crate) use self::error::check_keys;
pub use self::options::FjallOptions;

use self::engine::Engine;
use self::error::{check_key, from_engine};
use self::unsynced::Unsynced;
use bytes::Bytes;
use cluster_types::store::{Batch, Datastore, DatastoreRead, Row, StoreError, Table, VisitRow, is_empty_range};
use fjall::Readable;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::fmt;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

/// A datastore on disk. Dropping it closes it, as [`close`](Self::close) does.
///
/// If the device fails or is full, the write or sync that notices it returns the error. Each later write, sync or
/// [`rest`](FjallStore::rest) first tries to open the store again. So the store works again without a restart as soon as
/// there is space. Reads go on meanwhile, and no batch that was visible is lost.
pub struct FjallStore {
    path: PathBuf,
    options: FjallOptions,
    engine: RwLock<Slot>,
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

/// The state of the engine.
enum Slot {
    Open(Arc<Engine>),
    /// The engine could not be opened again after a failure of the device. The next write, sync or rest retries.
    Broken(StoreError),
    Closed,
}

impl FjallStore {
    /// Opens the store in the folder `path`. Creates it if nothing is there.
    ///
    /// # Errors
    /// [`StoreError::Closed`] if another process uses the folder, if it contains something else, or if another version
    /// has written it; [`StoreError::Corrupt`] if its journal is damaged; otherwise the error of the device. A store on a
    /// full device opens, and can be read.
    pub fn open(path: impl AsRef<Path>, options: FjallOptions) -> Result<Self, StoreError> {
        let path = path.as_ref().to_path_buf();
        folder::prepare(&path, &options)?;
        let store = Self {
            path,
            options,
            engine: RwLock::new(Slot::Closed),
            syncing: Mutex::default(),
            writing: Mutex::default(),
        };
        let engine = store.open_engine(&mut store.writing(), None)?;
        *store.engine.write() = Slot::Open(engine);
        Ok(store)
    }

    /// Syncs the store, writes the memtables to files so that the next open is quick, and releases the folder. Running
    /// scans end first. After this, all methods return an error.
    ///
    /// # Errors
    /// If the device fails. Everything that was synced before is kept, but the next open takes longer.
    pub fn close(&self) -> Result<(), StoreError> {
        let synced = self.sync();
        self.engine().iter().for_each(|engine| engine.replay.wait());
        let mut writing = self.writing();
        writing.is_closed = true;
        let mut slot = self.engine.write();
        match std::mem::replace(&mut *slot, Slot::Closed) {
            Slot::Open(_) if synced.is_err() => synced,
            Slot::Open(engine) => match Arc::try_unwrap(engine) {
                Ok(engine) => {
                    let flushed = engine.flush().map_err(|e| self.explain(&e))?;
                    drop(engine);
                    if flushed { journal::empty(&self.path).map_err(|e| self.io(&e)) } else { Ok(()) }
                }
                // Somebody may still be writing, so the journal is needed.
                Err(engine) => engine.flush().map(drop).map_err(|e| self.explain(&e)),
            },
            Slot::Broken(error) => Err(error),
            Slot::Closed => Ok(()),
        }
    }

    /// Writes the memtables to files if little was written since the last call. This way, an idle store uses less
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
        // This lock is held until the end, so that the folder is released when `close` returns.
        let rested = match &*self.engine.read() {
            Slot::Open(engine) => engine.rest(),
            Slot::Broken(_) | Slot::Closed => Ok(()),
        };
        rested.map_err(|e| self.failed(&mut self.writing(), &e))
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
            self.revive(writing)?;
        }
        self.engine()
    }

    fn explain(&self, error: &fjall::Error) -> StoreError {
        from_engine(error, &self.path)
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
        let Some(keyspace) = engine.table(table) else { return Ok(None) };
        if let Some(rows) = engine.replay.of(keyspace) {
            rows.fill_from(Bound::Included(key)).map_err(|e| self.io(&e))?;
        }
        // A snapshot, because a plain read of the engine can see a part of a batch that is just being written.
        let value = engine.db.snapshot().get(keyspace, key).map_err(|e| self.explain(&e))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>, visit: VisitRow<'_>) -> Result<(), StoreError> {
        let engine = self.engine()?;
        let Some(keyspace) = engine.table(table) else { return Ok(()) };
        let replayed = engine.replay.of(keyspace);
        // A snapshot, because the engine's plain ranges also see later writes.
        let (snapshot, mut from) = (engine.db.snapshot(), from);
        loop {
            let hidden = replayed.as_ref().map_or(Ok(None), |rows| rows.fill_from(from)).map_err(|e| self.io(&e))?;
            let hidden = hidden.filter(|hidden| !is_empty_range(Bound::Included(hidden), to));
            for row in snapshot.range::<&[u8], _>(keyspace, (from, hidden.map_or(to, Bound::Excluded))) {
                let (key, value) = row.into_inner().map_err(|e| self.explain(&e))?;
                if visit(&key, &value).is_break() {
                    return Ok(());
                }
            }
            let Some(hidden) = hidden else { return Ok(()) };
            from = Bound::Included(hidden);
        }
    }

    fn last(&self, table: Table) -> Result<Option<Row>, StoreError> {
        let engine = self.engine()?;
        let Some(keyspace) = engine.table(table) else { return Ok(None) };
        engine.replay.of(keyspace).map_or(Ok(()), |rows| rows.fill_all()).map_err(|e| self.io(&e))?;
        let Some(row) = engine.db.snapshot().last_key_value(keyspace) else { return Ok(None) };
        let (key, value) = row.into_inner().map_err(|e| self.explain(&e))?;
        Ok(Some((Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value))))
    }
}

impl Datastore for FjallStore {
    fn write(&self, batch: Batch) -> Result<(), StoreError> {
        check_keys(&batch)?;
        // Without the lock, so that writes to other tables go on.
        let _the_write_reports_errors = self.engine().map(|engine| engine.wait_for_room(&batch));
        let mut writing = self.writing();
        let engine = self.working_engine(&mut writing)?;
        if batch.is_empty() {
            return Ok(());
        }
        let before = engine.db.seqno();
        engine.write(&batch).map_err(|e| self.failed(&mut writing, &e))?;
        writing.unsynced.push(batch, before, engine.db.seqno());
        if writing.unsynced.is_full() {
            drop((writing, engine));
            let _the_next_call_reports_errors = self.sync();
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        let wanted = self.writing().unsynced.written();
        let _one_at_a_time = self.syncing.lock();
        let mut writing = self.writing();
        // While this function holds the engine, it is not replaced, and nobody else removes batches.
        let engine = self.working_engine(&mut writing)?;
        let (count, last) = (writing.unsynced.len(), writing.unsynced.last);
        // The sync that this one has waited for may have covered its batches.
        if writing.unsynced.durable >= wanted {
            return Ok(());
        }
        drop(writing);
        let synced = engine.sync();
        let mut writing = self.writing();
        synced.map_err(|e| self.failed(&mut writing, &e))?;
        writing.unsynced.synced(count);
        if let Err(error) = engine.mark(last) {
            self.failed(&mut writing, &error); // The batches are durable all the same.
        }
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        folder::allocated_bytes(&self.path)
    }

    fn reclaim(&self, table: Table) -> Result<(), StoreError> {
        let reclaimed = self.engine()?.reclaim(table);
        reclaimed.map_err(|e| self.explain(&e))
    }

    fn load(&self, table: Table, rows: &mut dyn Iterator<Item = Row>) -> Result<(), StoreError> {
        let mut checked = Ok(());
        let mut valid = rows.map_while(|row| {
            checked = check_key(table, &row.0);
            checked.is_ok().then_some(row)
        });
        let (engine, mut synced) = (self.working_engine(&mut self.writing())?, Ok(()));
        // The rows are durable at once, so what was written before must be, too.
        let loaded = engine.load(table, &mut valid, || self.sync().map_err(|error| synced = Err(error)).is_ok());
        loaded.map_err(|e| self.failed(&mut self.writing(), &e))?;
        synced.and(checked)
    }
}

impl fmt::Debug for FjallStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FjallStore").field("path", &self.path).finish_non_exhaustive()
    }
}
