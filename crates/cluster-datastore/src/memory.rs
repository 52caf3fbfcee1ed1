//! A store in memory, for `mapstate`, tests and simulations. It can lose what was not synced, fail on request, and
//! count its syncs.

use bytes::Bytes;
use cluster_types::store::{Batch, Change, Datastore, DatastoreRead, Row, StoreError, Table, VisitRow, is_empty_range};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;

use std::sync::atomic::{AtomicU64, Ordering};

/// Copies of this map share their rows, so a write during a scan copies only a small part of the table.
type Rows = immutable_chunkmap::map::Map<Bytes, Bytes, 32>;
type Tables = BTreeMap<Table, Rows>;

/// A datastore in memory. A [`crash`](Self::crash) loses everything that was not synced.
pub struct MemoryStore {
    inner: RwLock<Inner>,
    /// Runs during the next sync.
    meanwhile: Mutex<Option<Meanwhile>>,
    scans: AtomicU64,
}

type Meanwhile = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Inner {
    /// The rows that readers see.
    visible: Tables,
    /// What survives a crash.
    durable: Tables,
    /// The batches that are visible but not durable yet, the oldest first.
    unsynced: Vec<Batch>,
    faults: Faults,
    writes: u64,
    syncs: u64,
    crashed: bool,
    is_volatile: bool,
}

#[derive(Default)]
struct Faults {
    read: Option<StoreError>,
    write: Option<StoreError>,
    sync: Option<StoreError>,
}

impl MemoryStore {
    /// An empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::holding(Tables::new())
    }

    /// An empty store that keeps nothing for a [`crash`](Self::crash), and so needs no syncs to free memory.
    #[must_use]
    pub fn volatile() -> Self {
        let store = Self::new();
        store.write_lock().is_volatile = true;
        store
    }

    fn holding(tables: Tables) -> Self {
        let inner = RwLock::new(Inner { visible: tables.clone(), durable: tables, ..Inner::default() });
        Self { inner, meanwhile: Mutex::default(), scans: AtomicU64::new(0) }
    }

    /// Simulates a power cut. The new store has only what was synced; this one is closed from now on.
    #[must_use]
    pub fn crash(&self) -> Self {
        self.crash_keeping(0)
    }

    /// Simulates a power cut after the device has stored this many of the unsynced batches, the oldest first.
    ///
    /// A real store may keep any number of the oldest batches, but never a later batch without the earlier ones.
    #[must_use]
    pub fn crash_keeping(&self, batches: usize) -> Self {
        let mut inner = self.write_lock();
        inner.crashed = true;
        let mut kept = inner.durable.clone();
        for batch in inner.unsynced.iter().take(batches) {
            apply(&mut kept, batch);
        }
        Self::holding(kept)
    }

    /// Simulates a power cut after which a batch is damaged: the one with this number, counted from the last batch that
    /// was written. That is where the journal of a real store would end.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if that batch was synced. This store stays open then.
    pub fn crash_damaging(&self, from_last: usize) -> Result<Self, StoreError> {
        let whole = self.unsynced().checked_sub(from_last + 1);
        whole
            .map(|whole| self.crash_keeping(whole))
            .ok_or_else(|| StoreError::Corrupt("a synced batch is damaged".into()))
    }

    /// Closes this store in the regular way, as at the end of a process. The new store has everything.
    #[must_use]
    pub fn reopen(&self) -> Self {
        self.crash_keeping(usize::MAX)
    }

    /// Returns a store with the same rows, all durable, like a copy of the folder. This one stays in use.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self::holding(self.write_lock().visible.clone())
    }

    /// Makes all further reads fail with this error; `None` makes them work again.
    pub fn break_reads(&self, error: Option<StoreError>) {
        self.write_lock().faults.read = error;
    }

    /// Makes all further writes fail with this error; `None` makes them work again.
    pub fn break_writes(&self, error: Option<StoreError>) {
        self.write_lock().faults.write = error;
    }

    /// Makes all further syncs fail with this error; `None` makes them work again. What a failed sync should have made
    /// durable becomes durable with the next sync that succeeds.
    pub fn break_syncs(&self, error: Option<StoreError>) {
        self.write_lock().faults.sync = error;
    }

    /// The number of scans so far.
    pub fn scans(&self) -> u64 {
        self.scans.load(Ordering::Relaxed)
    }

    /// Runs this function during the next sync, as other threads run while a real store waits for the disk.
    pub fn during_next_sync(&self, meanwhile: impl FnOnce() + Send + 'static) {
        *self.meanwhile.lock() = Some(Box::new(meanwhile));
    }

    /// The number of batches that were written so far.
    #[must_use]
    pub fn writes(&self) -> u64 {
        self.read_lock().writes
    }

    /// The number of syncs that succeeded so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.read_lock().syncs
    }

    /// The number of batches that a crash would lose now.
    #[must_use]
    pub fn unsynced(&self) -> usize {
        self.read_lock().unsynced.len()
    }

    fn read_lock(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read()
    }

    fn write_lock(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write()
    }

    /// The rows of a table at this moment.
    fn rows(&self, table: Table) -> Result<Option<Rows>, StoreError> {
        let inner = self.read_lock();
        inner.usable(inner.faults.read.as_ref())?;
        Ok(inner.visible.get(&table).cloned())
    }
}

impl Inner {
    fn usable(&self, fault: Option<&StoreError>) -> Result<(), StoreError> {
        if self.crashed {
            return Err(StoreError::Closed("this store has crashed; use the one that took its place".into()));
        }
        fault.map_or(Ok(()), |error| Err(error.clone()))
    }
}

fn apply(tables: &mut Tables, batch: &Batch) {
    for change in &batch.changes {
        match change {
            Change::Put { table, key, value } => {
                tables.entry(*table).or_default().insert_cow(key.clone(), value.clone());
            }
            Change::Delete { table, key } => {
                if let Some(rows) = tables.get_mut(table) {
                    rows.remove_cow(key);
                }
            }
        }
    }
}

impl DatastoreRead for MemoryStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.rows(table)?.and_then(|rows| rows.get(key).cloned()))
    }

    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>, visit: VisitRow<'_>) -> Result<(), StoreError> {
        self.scans.fetch_add(1, Ordering::Relaxed);
        let Some(rows) = self.rows(table)? else { return Ok(()) };
        if is_empty_range(from, to) {
            return Ok(());
        }
        for (key, value) in rows.range::<[u8], _>((from, to)) {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn last(&self, table: Table) -> Result<Option<Row>, StoreError> {
        let rows = self.rows(table)?;
        Ok(rows.and_then(|rows| (&rows).into_iter().next_back().map(|(key, value)| (key.clone(), value.clone()))))
    }
}

impl Datastore for MemoryStore {
    fn write(&self, batch: Batch) -> Result<(), StoreError> {
        crate::fjall_store::check_keys(&batch)?;
        let mut inner = self.write_lock();
        inner.usable(inner.faults.write.as_ref())?;
        apply(&mut inner.visible, &batch);
        if !inner.is_volatile {
            inner.unsynced.push(batch);
        }
        inner.writes += 1;
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        let meanwhile = self.meanwhile.lock().take();
        if let Some(meanwhile) = meanwhile {
            meanwhile();
        }
        let mut inner = self.write_lock();
        inner.usable(inner.faults.sync.as_ref())?;
        for batch in std::mem::take(&mut inner.unsynced) {
            apply(&mut inner.durable, &batch);
        }
        inner.syncs += 1;
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = self.read_lock();
        f.debug_struct("MemoryStore")
            .field("rows", &inner.visible.values().map(|rows| rows.len()).sum::<usize>())
            .field("unsynced", &inner.unsynced.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, value: &'static str) -> Batch {
        let mut batch = Batch::new();
        batch.put(Table::Pins, key, value);
        batch
    }

    #[test]
    fn crash_keeps_synced_batches_and_the_requested_number_of_unsynced_ones() {
        let store = MemoryStore::new();
        store.write(put("a", "1")).expect("write");
        store.sync().expect("sync");
        store.write(put("b", "2")).expect("write");
        store.write(put("c", "3")).expect("write");

        let kept = |store: &MemoryStore| {
            ["a", "b", "c"].map(|key| store.get(Table::Pins, key.as_bytes()).expect("get").is_some())
        };
        assert_eq!(kept(&store.crash()), [true, false, false]);
        assert_eq!(kept(&store.crash_keeping(1)), [true, true, false]);
        assert_eq!(kept(&store.reopen()), [true, true, true]);
    }

    #[test]
    fn crashed_store_refuses_further_calls() {
        let store = MemoryStore::new();
        let _next = store.crash();

        assert!(matches!(store.write(put("a", "1")), Err(StoreError::Closed(_))));
        assert!(matches!(store.get(Table::Pins, b"a"), Err(StoreError::Closed(_))));
    }

    #[test]
    fn planted_faults_refuse_and_leave_nothing_behind() {
        let store = MemoryStore::new();
        store.break_writes(Some(StoreError::Full("test".into())));
        assert_eq!(store.write(put("a", "1")), Err(StoreError::Full("test".into())));
        assert_eq!(store.get(Table::Pins, b"a"), Ok(None));

        store.break_writes(None);
        store.break_syncs(Some(StoreError::Io("test".into())));
        store.write(put("a", "1")).expect("write");
        assert!(store.sync().is_err());
        assert_eq!((store.writes(), store.syncs(), store.unsynced()), (1, 0, 1));
        assert_eq!(store.crash().get(Table::Pins, b"a"), Ok(None));
    }
}
