//! The state for the CRDT consensus: it reads the pins from the rows that the replica has written to the
//! datastore. It keeps nothing in memory.

use super::listing;
use cluster_component::PageStream;
use cluster_component::component::{StateRead, count_placements};
use cluster_component::errors::StateError;
use cluster_core::crdt::keys::cid_of_row_key;
use cluster_core::crdt::{element_value, replica};
use cluster_types::store::{Datastore, Table};
use cluster_types::{Cid, Pin, PinsetDigest, Placement};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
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
}

fn pin(cid: Cid, row: &[u8]) -> Result<Pin, StateError> {
    let damaged = |reason: String| StateError::Damaged { cid: cid.to_string(), reason };
    let value = element_value(row).ok_or_else(|| damaged("its row is truncated".into()))?;
    Pin::from_proto(value, Some(cid)).map_err(|e| damaged(e.to_string()))
}

impl StateRead for ReplicaState {
    fn get(&self, cid: &Cid) -> Result<Option<Pin>, StateError> {
        let row = self.store.get(Table::CrdtElements, &cid.sort_key())?;
        row.map(|row| pin(*cid, &row)).transpose()
    }

    fn contains(&self, cid: &Cid) -> Result<bool, StateError> {
        Ok(self.store.get(Table::CrdtElements, &cid.sort_key())?.is_some())
    }

    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError> {
        let from = after.map_or(Bound::Unbounded, |cid| Bound::Excluded(cid.sort_key()));
        listing::page(&*self.store, Table::CrdtElements, from, limit, |key, row| {
            // Skip rows in the table that are not pins: they belong to other users of the replica.
            cid_of_row_key(key).map(|cid| pin(cid, row))
        })
    }

    fn list(self: Arc<Self>) -> PageStream<Pin, StateError> {
        listing::list(self)
    }

    fn len(&self) -> Result<u64, StateError> {
        Ok(replica::pin_count(&*self.store)?)
    }

    fn digest(&self) -> Result<PinsetDigest, StateError> {
        Ok(replica::pin_digest(&*self.store)?)
    }

    fn placements(&self) -> Result<BTreeMap<Placement, u64>, StateError> {
        match replica::placements(&*self.store)? {
            Some(placements) => Ok(placements),
            None => count_placements(self),
        }
    }

    fn store(&self) -> Option<Arc<dyn Datastore>> {
        Some(Arc::clone(&self.store))
    }
}
