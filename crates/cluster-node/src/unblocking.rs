//! Keeps the async threads free while the datastore waits for the disk, and measures its writes and syncs.
//!
//! The interface of the datastore is synchronous, and many components call it from their tasks. This wrapper hands the other
//! tasks of the calling thread to a new one first. That takes longer than a read from the page cache, or a write that only
//! copies memory. So these do it only while the disk is slow, or if the calling thread is the last free one (`inline`).

mod inline;

use self::inline::Inline;
use crate::datastore::Store;
use bytes::Bytes;
use cluster_component::metrics::Metrics;
use cluster_component::tasks::blocking;
use cluster_types::store::{Batch, Datastore, DatastoreRead, Row, StoreError, Table, VisitRow};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// A disk whose last sync took this long is slow.
const SLOW_FROM: Duration = Duration::from_millis(50);

/// A sync that took less than this had nothing to do, and says nothing about the disk.
const IDLE_BELOW: Duration = Duration::from_micros(10);

pub(crate) struct UnblockingStore {
    inner: Arc<Store>,
    is_slow: AtomicBool,
    inline: Inline,
    metrics: Arc<Metrics>,
}

impl UnblockingStore {
    pub(crate) fn new(inner: Arc<Store>, metrics: Arc<Metrics>) -> std::io::Result<Self> {
        let inline = Inline::new(tokio::runtime::Handle::current())?;
        Ok(Self { inner, metrics, inline, is_slow: AtomicBool::new(false) })
    }

    /// Does short work on this thread, unless the disk is slow.
    fn unless_slow<T>(&self, work: impl FnOnce() -> T) -> T {
        if self.is_slow.load(Ordering::Relaxed) { blocking(work) } else { self.inline.run(work) }
    }
}

impl DatastoreRead for UnblockingStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.unless_slow(|| self.inner.get(table, key))
    }

    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>, visit: VisitRow<'_>) -> Result<(), StoreError> {
        self.unless_slow(|| self.inner.scan(table, from, to, visit))
    }

    fn last(&self, table: Table) -> Result<Option<Row>, StoreError> {
        self.unless_slow(|| self.inner.last(table))
    }
}

impl Datastore for UnblockingStore {
    fn write(&self, batch: Batch) -> Result<(), StoreError> {
        let _timer = self.metrics.store_writes.start_timer();
        if self.inner.writes_at_once(&batch) {
            self.unless_slow(|| self.inner.write(batch))
        } else {
            blocking(|| self.inner.write(batch))
        }
    }

    fn sync(&self) -> Result<(), StoreError> {
        blocking(|| {
            let begun = Instant::now();
            let synced = self.inner.sync();
            let took = begun.elapsed();
            self.metrics.store_syncs.observe(took.as_secs_f64());
            if took >= IDLE_BELOW {
                self.is_slow.store(took >= SLOW_FROM || synced.is_err(), Ordering::Relaxed);
            }
            synced
        })
    }

    fn reclaim(&self, table: Table) -> Result<(), StoreError> {
        blocking(|| self.inner.reclaim(table))
    }

    fn disk_bytes(&self) -> u64 {
        blocking(|| self.inner.disk_bytes())
    }
}
