//! The state for the CRDT consensus: it reads the pins from the rows that the replica has written to the
//! datastore. It keeps nothing in memory.

use super::listing;
use cluster_component::PageStream;
use cluster_component::component::StateRead;
use cluster_component::errors::StateError;
use cluster_core::crdt::set::Row;
use cluster_core::crdt::stored;
use cluster_types::pin_proto::PinProtoError;
use cluster_types::store::{Datastore, Table};
use cluster_types::{Cid, Pin, PinsetDigest, Placement, Requests};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

/// The pinset in the datastore.
pub struct ReplicaState {
    store: Arc<dyn Datastore>,
}

impl fmt::Debug for ReplicaState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReplicaState")
    }
}

impl ReplicaState {
    /// A state that reads from this store.
    #[must_use]
    pub fn new(store: Arc<dyn Datastore>) -> Self {
        Self { store }
    }

    fn read<T>(&self, cid: Cid, read: Read<T>) -> Result<Option<T>, StateError> {
        let row = self.store.get(Table::CrdtPins, &cid.sort_key())?;
        row.map_or(Ok(None), |row| read(&row, cid).map_err(|error| damaged(cid, &error)))
    }

    fn read_page<T>(&self, after: Option<&Cid>, limit: (usize, usize), read: Read<T>) -> Result<Vec<T>, StateError> {
        let from = after.map_or(Bound::Unbounded, |cid| Bound::Excluded(cid.sort_key()));
        listing::page(&*self.store, Table::CrdtPins, from, limit, |key, row| read_row(key, row, read))
    }
}

/// Reads a row. `None` if it has no request.
type Read<T> = fn(&[u8], Cid) -> Result<Option<T>, PinProtoError>;

fn read_row<T>(key: &[u8], row: &[u8], read: Read<T>) -> Option<Result<T, StateError>> {
    let cid = Cid::from_sort_key(key).ok()?;
    read(row, cid).map_err(|error| damaged(cid, &error)).transpose()
}

fn requests_in(row: &[u8], cid: Cid) -> Result<Option<Requests>, PinProtoError> {
    Ok(Some(Row::requests_in(row, cid)?).filter(|requests| !requests.by_owner.is_empty()))
}

fn damaged(cid: Cid, error: &PinProtoError) -> StateError {
    StateError::Damaged { cid: cid.to_string(), reason: error.to_string() }
}

impl StateRead for ReplicaState {
    fn get(&self, cid: &Cid) -> Result<Option<Pin>, StateError> {
        self.read(*cid, Row::pin_in)
    }

    fn requests(&self, cid: &Cid) -> Result<Requests, StateError> {
        Ok(self.read(*cid, requests_in)?.unwrap_or_default())
    }

    /// A damaged pin counts, so that its content stays.
    fn contains(&self, cid: &Cid) -> Result<bool, StateError> {
        let row = self.store.get(Table::CrdtPins, &cid.sort_key())?;
        Ok(row.is_some_and(|row| Row::decode(&row).is_none_or(|row| row.has_request())))
    }

    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError> {
        self.read_page(after, (limit, usize::MAX), Row::pin_in)
    }

    fn short_page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError> {
        self.read_page(after, (limit, listing::SHORT), Row::pin_in)
    }

    fn requests_page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Requests>, StateError> {
        self.read_page(after, (limit, listing::SHORT), requests_in)
    }

    fn visit_snapshot(&self, visit: &mut dyn FnMut(Requests) -> ControlFlow<()>) -> Result<bool, StateError> {
        let read = |key: &[u8], row: &[u8]| read_row(key, row, requests_in);
        listing::snapshot(&*self.store, Table::CrdtPins, Bound::Unbounded, read, visit).map(|()| true)
    }

    fn records(&self, prefix: &str) -> Result<BTreeMap<String, Vec<u8>>, StateError> {
        Ok(stored::records(&*self.store, prefix)?)
    }

    fn record(&self, key: &str) -> Result<Option<Vec<u8>>, StateError> {
        Ok(stored::record(&*self.store, key)?)
    }

    fn records_after(&self, key: &str, limit: usize) -> Result<BTreeMap<String, Vec<u8>>, StateError> {
        Ok(stored::records_after(&*self.store, key, limit)?)
    }

    fn list(self: Arc<Self>) -> PageStream<Pin, StateError> {
        listing::list(self)
    }

    fn len(&self) -> Result<u64, StateError> {
        Ok(stored::pin_count(&*self.store)?)
    }

    fn digest(&self) -> Result<PinsetDigest, StateError> {
        Ok(stored::pin_digest(&*self.store)?)
    }

    fn placements(&self) -> Result<BTreeMap<Placement, u64>, StateError> {
        Ok(stored::placements(&*self.store)?)
    }

    fn store(&self) -> Option<Arc<dyn Datastore>> {
        Some(Arc::clone(&self.store))
    }
}
