//! The index as the state machine sees it: each step also sees the rows that earlier steps have recorded but that are
//! not written yet.

use bytes::Bytes;
use cluster_types::store::{
    Batch, Change, Datastore, DatastoreRead, DatastoreReadExt, Row, StoreError, Table, VisitRow,
};
use std::collections::HashMap;
use std::ops::Bound;
use std::sync::Arc;

/// A datastore with the changes that are about to be written.
pub(super) struct Rows {
    store: Arc<dyn Datastore>,
    /// Changes that were recorded but are not in the store yet.
    unwritten: Batch,
    /// The statuses among them; `None` if a row was deleted.
    statuses: HashMap<Bytes, Option<Bytes>>,
    /// How many pins came into the queue since the start and are still in it. There may be more, from before.
    queued: usize,
    /// Whether there are no more than those.
    is_counted: bool,
}

impl Rows {
    pub(super) fn new(store: Arc<dyn Datastore>) -> Self {
        Self { store, unwritten: Batch::new(), statuses: HashMap::new(), queued: 0, is_counted: false }
    }

    /// Records the changes of one step. `get` sees changed statuses at once. Scans, and other readers of the store, see
    /// the changes after [`write`](Self::write).
    pub(super) fn record(&mut self, batch: Batch) {
        for change in &batch.changes {
            match change {
                Change::Put { table: Table::Status, key, value } => {
                    self.statuses.insert(key.clone(), Some(value.clone()));
                }
                Change::Delete { table: Table::Status, key } => drop(self.statuses.insert(key.clone(), None)),
                Change::Put { table: Table::Attention, .. } => self.queued += 1,
                Change::Delete { table: Table::Attention, .. } => self.queued = self.queued.saturating_sub(1),
                _ => {}
            }
        }
        self.unwritten.changes.extend(batch.changes);
    }

    /// Whether the queue is empty. A scan steps over every row that was recently deleted, so it is done only until it
    /// has found no row once.
    pub(super) fn is_queue_empty(&mut self) -> Result<bool, StoreError> {
        if self.queued == 0 && !self.is_counted {
            self.is_counted = self.store.page(Table::Attention, Bound::Unbounded, 1)?.is_empty();
        }
        Ok(self.queued == 0 && self.is_counted)
    }

    /// Writes what was recorded. If that fails, all of it is forgotten.
    pub(super) fn write(&mut self) -> Result<(), StoreError> {
        let batch = std::mem::take(&mut self.unwritten);
        if batch.is_empty() {
            return Ok(());
        }
        self.statuses.clear();
        let written = self.store.write(batch);
        if written.is_err() {
            (self.queued, self.is_counted) = (0, false);
        }
        written
    }
}

impl DatastoreRead for Rows {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match self.statuses.get(key).filter(|_| table == Table::Status) {
            Some(row) => Ok(row.clone()),
            None => self.store.get(table, key),
        }
    }

    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>, visit: VisitRow<'_>) -> Result<(), StoreError> {
        self.store.scan(table, from, to, visit)
    }

    fn last(&self, table: Table) -> Result<Option<Row>, StoreError> {
        self.store.last(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_datastore::MemoryStore;

    fn batch(key: u64, value: Option<&'static [u8]>) -> Batch {
        let mut batch = Batch::new();
        match value {
            Some(value) => batch.put(Table::Status, key.to_be_bytes().to_vec(), value),
            None => batch.delete(Table::Status, key.to_be_bytes().to_vec()),
        }
        batch
    }

    fn read(rows: &Rows, key: u64) -> Option<Bytes> {
        rows.get(Table::Status, &key.to_be_bytes()).expect("read")
    }

    #[test]
    fn recorded_rows_are_visible_before_and_after_the_write() {
        let store = Arc::new(MemoryStore::new());
        let mut rows = Rows::new(Arc::clone(&store) as Arc<dyn Datastore>);

        rows.record(batch(0, Some(b"first")));
        assert_eq!(read(&rows, 0).as_deref(), Some(&b"first"[..]));
        assert_eq!(store.get(Table::Status, &0_u64.to_be_bytes()).expect("read"), None, "others see what is written");
        rows.record(batch(0, Some(b"second")));
        rows.record(batch(1, Some(b"gone")));
        rows.record(batch(1, None));
        rows.write().expect("written");

        assert_eq!(read(&rows, 0).as_deref(), Some(&b"second"[..]));
        assert_eq!(read(&rows, 1), None);
        rows.record(batch(0, None));
        assert_eq!(read(&rows, 0), None, "a row that was removed is not read from the store");
    }

    #[test]
    fn rows_that_could_not_be_written_are_discarded() {
        let store = Arc::new(MemoryStore::new());
        let mut rows = Rows::new(Arc::clone(&store) as Arc<dyn Datastore>);
        rows.record(batch(0, Some(b"old")));
        rows.write().expect("written");
        store.break_writes(Some(StoreError::Full("no space left".into())));

        rows.record(batch(0, Some(b"new")));

        rows.write().expect_err("the store is full");
        assert_eq!(read(&rows, 0).as_deref(), Some(&b"old"[..]));
    }
}
