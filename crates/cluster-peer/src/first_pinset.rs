//! Remembers that a crdt peer has begun without pins, and has no proof yet that it has the pinset of its cluster. So neither a
//! pin, an import nor a restart with other addresses ends its wait.

use cluster_types::PeerId;
use cluster_types::store::{Datastore, StoreError, StoredValue, Table};
use std::collections::BTreeSet;

/// The IDs of the members that can have the pinset.
const AWAITED: StoredValue<Vec<String>> = StoredValue::new(Table::Peer, b"pinset-awaited");

/// The members that can have the pinset. `None` if the peer does not wait for it.
///
/// # Errors
/// When the store fails.
pub fn awaited(store: &dyn Datastore) -> Result<Option<BTreeSet<PeerId>>, StoreError> {
    Ok(AWAITED.get(store)?.map(|ids| ids.iter().filter_map(|id| id.parse().ok()).collect()))
}

pub(crate) fn set_awaited(store: &dyn Datastore, peers: Option<&BTreeSet<PeerId>>) -> Result<(), StoreError> {
    AWAITED.set(store, peers.map(|peers| peers.iter().map(PeerId::to_string).collect()).as_ref())
}

/// Call this before an import into a peer without pins. The export can be older than the pinset of the members.
///
/// # Errors
/// When the store fails.
pub fn begin(store: &dyn Datastore) -> Result<(), StoreError> {
    set_awaited(store, Some(&awaited(store)?.unwrap_or_default()))
}
