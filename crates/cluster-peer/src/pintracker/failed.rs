//! Lists failed pins, and those in flight, without reading the pinset or the queue. The table `Failed` has them in the
//! listing order. Earlier versions do not write it, so each comparison with the pinset adds what it lacks.

use super::shell::TrackerShell;
use cluster_component::errors::TrackerError;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_core::tracker::machine::read;
use cluster_types::store::{Batch, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, PinInfo, TrackerStatus};
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeSet;
use std::future::ready;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// This row says that the table is complete. It sorts before all others.
const COMPLETE: &[u8] = &[0];

/// The value of that row while no changes of the pinset were missed.
const ALL_ROWS: &[u8] = &[1];

impl TrackerShell {
    /// Whether [`list_failed`](Self::list_failed) finds all failed pins.
    pub(super) fn knows_failed(&self) -> Result<bool, StoreError> {
        Ok(self.parts.store.get(Table::Failed, COMPLETE)?.is_some())
    }

    /// Whether every pin had its row when the tracker last ran.
    pub(super) fn had_all_rows(&self) -> Result<bool, StoreError> {
        Ok(self.parts.store.get(Table::Failed, COMPLETE)?.is_some_and(|value| value == ALL_ROWS))
    }

    /// Notes that the table is complete, and whether every pin has its row.
    pub(super) fn note_failed_complete(&self, has_all_rows: bool) {
        let value = if has_all_rows { ALL_ROWS } else { &[] };
        if self.parts.store.get(Table::Failed, COMPLETE).is_ok_and(|stored| stored.as_deref() != Some(value)) {
            let mut batch = Batch::new();
            batch.put(Table::Failed, COMPLETE, value);
            self.log_store_error(self.parts.store.write(batch));
        }
    }

    /// Notes that changes of the pinset were missed.
    pub(super) fn note_missed_changes(&self) {
        self.compared.store(false, Ordering::Release);
        if self.had_all_rows() == Ok(true) {
            self.note_failed_complete(false);
        }
    }

    /// Adds those of these pins that have failed and are missing in the table.
    pub(super) fn note_failed(&self, cids: &[Cid]) -> Result<(), StoreError> {
        let (mut driven, mut batch) = (self.driven(), Batch::new());
        for cid in cids {
            let is_missing = self.parts.store.get(Table::Failed, &cid.sort_key())?.is_none();
            if is_missing && read(&driven.rows, cid)?.is_some_and(|row| row.has_failed()) {
                batch.put(Table::Failed, cid.sort_key(), Vec::new());
            }
        }
        driven.rows.record(batch);
        driven.rows.write()
    }

    /// The status of the failed pins and of those in flight that match the filter.
    pub(super) fn list_failed(self: Arc<Self>, filter: TrackerStatus) -> PageStream<PinInfo, TrackerError> {
        let in_flight: BTreeSet<Vec<u8>> = self.driven().machine.all_in_flight().map(Cid::sort_key).collect();
        let limit =
            if filter.intersects(TrackerStatus::ERROR | TrackerStatus::UNEXPECTEDLY_UNPINNED) { PAGE_MAX } else { 0 };
        let pages = futures::stream::try_unfold(
            (self, Some(COMPLETE.to_vec()), in_flight),
            move |(this, after, mut keys)| async move {
                let Some(after) = after else { return Ok(None) };
                tokio::task::consume_budget().await;
                let failed = this.parts.store.page(Table::Failed, Bound::Excluded(&after), limit)?;
                let last = failed.get(PAGE_MAX - 1).map(|(key, _)| key.to_vec());
                let later = keys.extract_if(.., |key| last.as_ref().is_some_and(|last| key > last)).collect();
                keys.extend(failed.iter().map(|(key, _)| key.to_vec()));
                let page = this.listed(keys.iter().filter_map(|key| Cid::from_sort_key(key).ok()), filter)?;
                Ok(Some((page, (this, last, later))))
            },
        );
        pages.try_filter(|page| ready(!page.is_empty())).boxed()
    }
}
