//! Keeps the datastore off the async threads, and measures its writes and syncs.
//!
//! The interface of the datastore is synchronous, and many components call it from their tasks. Any call can wait for
//! the disk, so this wrapper hands the other tasks of the calling thread to another one first. That takes longer than a
//! read from the page cache: code that makes many calls in a row does it once for all of them, with [`blocking`].

use crate::datastore::Store;
use bytes::Bytes;
use cluster_component::metrics::Metrics;
use cluster_component::tasks::blocking;
use cluster_types::store::{Batch, Datastore, DatastoreRead, Row, StoreError, Table, Visit, VisitRow};
use std::ops::Bound;
use std::sync::Arc;

pub(crate) struct UnblockingStore {
    pub(crate) inner: Arc<Store>,
    pub(crate) metrics: Arc<Metrics>,
}

impl DatastoreRead for UnblockingStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        blocking(|| self.inner.get(table, key))
    }

    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>, visit: VisitRow<'_>) -> Result<(), StoreError> {
        blocking(|| self.inner.scan(table, from, to, visit))
    }

    fn scan_keys(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        visit: &mut dyn FnMut(&[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        blocking(|| self.inner.scan_keys(table, from, to, visit))
    }

    fn last(&self, table: Table) -> Result<Option<Row>, StoreError> {
        blocking(|| self.inner.last(table))
    }
}

impl Datastore for UnblockingStore {
    fn write(&self, batch: Batch) -> Result<(), StoreError> {
        let _timer = self.metrics.store_writes.start_timer();
        blocking(|| self.inner.write(batch))
    }

    fn sync(&self) -> Result<(), StoreError> {
        let _timer = self.metrics.store_syncs.start_timer();
        blocking(|| self.inner.sync())
    }

    fn check_intact(&self) -> Result<(), StoreError> {
        self.inner.check_intact()
    }

    fn reclaim(&self, table: Table) -> Result<(), StoreError> {
        blocking(|| self.inner.reclaim(table))
    }

    fn disk_bytes(&self) -> u64 {
        blocking(|| self.inner.disk_bytes())
    }
}
