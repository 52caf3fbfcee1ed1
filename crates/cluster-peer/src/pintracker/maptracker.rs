//! The tracker `maptracker`: it keeps the status of every pin in memory, for the fastest answers.
//!
//! At each start it rebuilds its index from the pinset and from what the daemon has pinned. As in the reference: CIDs
//! that still had to be unpinned when the process ended are forgotten.

use super::config::MapTrackerConfig;
use super::shell::{Memory, Parts, TrackerComponent};
use bytes::Bytes;
use cluster_types::store::{Batch, Change, Datastore, DatastoreRead, Row, StoreError, Table, VisitRow, is_empty_range};
use parking_lot::{RwLock, RwLockReadGuard};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Creates the tracker. It does nothing until it is started. Only the position of the scrub, and the marks of damaged and
/// of ended copies, are in `parts.store`.
#[must_use]
pub fn maptracker(config: &MapTrackerConfig, parts: Parts) -> TrackerComponent {
    let store: Arc<dyn Datastore> =
        Arc::new(StatusMap { tables: RwLock::default(), durable: Arc::clone(&parts.store) });
    let durable = Arc::clone(&parts.store);
    TrackerComponent::new(config.0.rules(), Memory::Lost, Parts { store, ..parts }, durable)
}

type Rows = BTreeMap<Bytes, Bytes>;

/// The index in memory. It takes about 150 bytes for each pin of the pinset.
///
/// A visitor of [`scan`](DatastoreRead::scan) must not write, because the index is locked during the scan.
struct StatusMap {
    tables: RwLock<BTreeMap<Table, Rows>>,
    /// Gets the rows of the table `peer`, which are no part of the index.
    durable: Arc<dyn Datastore>,
}

impl StatusMap {
    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<Table, Rows>> {
        self.tables.read()
    }
}

impl DatastoreRead for StatusMap {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.read().get(&table).and_then(|rows| rows.get(key).cloned()))
    }

    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>, visit: VisitRow<'_>) -> Result<(), StoreError> {
        let tables = self.read();
        let Some(rows) = tables.get(&table).filter(|_| !is_empty_range(from, to)) else { return Ok(()) };
        for (key, value) in rows.range::<[u8], _>((from, to)) {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn last(&self, table: Table) -> Result<Option<Row>, StoreError> {
        let tables = self.read();
        Ok(tables.get(&table).and_then(|rows| rows.last_key_value()).map(|(key, value)| (key.clone(), value.clone())))
    }
}

impl Datastore for StatusMap {
    fn write(&self, mut batch: Batch) -> Result<(), StoreError> {
        let mut marks = Batch::new();
        marks.changes.extend(batch.changes.extract_if(.., |change| change.table() == Table::Peer));
        // This tracker also unpins while the disk is full.
        if !marks.is_empty()
            && let Err(error) = self.durable.write(marks)
        {
            tracing::warn!(%error, "cannot record which copies were whole");
        }
        let mut tables = self.tables.write();
        for change in batch.changes {
            let rows = tables.entry(change.table()).or_default();
            match change {
                Change::Put { key, value, .. } => drop(rows.insert(key, value)),
                Change::Delete { key, .. } => drop(rows.remove(&key)),
            }
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}
