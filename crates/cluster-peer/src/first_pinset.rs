//! Remembers that a peer has begun without pins, and has no proof yet that it has the pinset of its cluster. So neither a
//! pin, an import nor a restart with other addresses ends its wait.

use cluster_core::crdt::set::stored_updates;
use cluster_types::PeerId;
use cluster_types::store::{Datastore, StoreError, StoredValue, Table};
use std::collections::{BTreeMap, BTreeSet};

/// The IDs of the members that can have the pinset.
const AWAITED: StoredValue<Vec<String>> = StoredValue::new(Table::Peer, b"pinset-awaited");

/// The [updates](stored_updates) that a lost datastore had. No other member need have received them. An import takes their place.
pub const LOST_UPDATES: StoredValue<BTreeMap<String, u64>> = StoredValue::new(Table::Peer, b"lost-updates");

/// Set if the peer has begun next to a pinset of the reference, which it cannot read, until it has pins.
pub const UNIMPORTED: StoredValue<bool> = StoredValue::new(Table::Peer, b"pinset-unimported");

/// What such a peer says while it has no other members.
pub(crate) const NOT_IMPORTED: &str = "this peer cannot read the pinset of Go IPFS Cluster in its folder: export it with the old program \
                                       and import that file, start a member that has it, or begin a new one with a pin";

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

pub(crate) fn has_lost_updates_again(store: &dyn Datastore) -> Result<bool, StoreError> {
    let here = stored_updates(store)?;
    Ok(LOST_UPDATES.get(store)?.iter().flatten().all(|(author, count)| here.get(author).unwrap_or(&0) >= count))
}
