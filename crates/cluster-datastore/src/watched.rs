//! A datastore for tests that calls a function before each access, to count it, fail it or do something in between.

use crate::MemoryStore;
use bytes::Bytes;
use cluster_types::store::{Batch, Datastore, DatastoreRead, Row, StoreError, Table, VisitRow};
use std::ops::Bound;
use std::sync::Arc;

/// What a caller of the store is about to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access<'a> {
    /// Read the row with this key.
    Get(&'a [u8]),
    /// Scan a table.
    Scan,
    /// Write a batch.
    Write,
}

/// A store in memory, and the function. If that returns an error, the access fails with it.
#[derive(Debug)]
pub struct WatchedStore<F> {
    inner: Arc<MemoryStore>,
    before: F,
}

impl<F: Fn(Access<'_>) -> Result<(), StoreError>> WatchedStore<F> {
    /// Wraps a store.
    pub fn new(inner: Arc<MemoryStore>, before: F) -> Self {
        Self { inner, before }
    }
}

impl<F: Fn(Access<'_>) -> Result<(), StoreError> + Send + Sync> DatastoreRead for WatchedStore<F> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        (self.before)(Access::Get(key)).and_then(|()| self.inner.get(table, key))
    }

    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>, visit: VisitRow<'_>) -> Result<(), StoreError> {
        (self.before)(Access::Scan).and_then(|()| self.inner.scan(table, from, to, visit))
    }

    fn last(&self, table: Table) -> Result<Option<Row>, StoreError> {
        self.inner.last(table)
    }
}

impl<F: Fn(Access<'_>) -> Result<(), StoreError> + Send + Sync> Datastore for WatchedStore<F> {
    fn write(&self, batch: Batch) -> Result<(), StoreError> {
        (self.before)(Access::Write).and_then(|()| self.inner.write(batch))
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.inner.sync()
    }

    fn disk_bytes(&self) -> u64 {
        self.inner.disk_bytes()
    }
}
