//! What a peer knows about damage at its daemon. That does not follow from the pinset, so it outlives a cleanup and an import.
//!
//! ```text
//! peer   "damaged/" sort key  → empty: this copy is not whole
//!        "damaged-maybe/" sort key  → empty: the daemon can have pinned this copy, and its first check has not ended
//!        "untraced-damage"    → true while copies without such a mark can be damaged too
//!        "untraced-damage/daemon"  → the ID of the daemon at which the copies were checked
//!        "untraced-damage/unsynced/" sort key  → when the daemon has stored this copy without a sync, in Unix nanoseconds
//! ```

use bytes::Bytes;
use cluster_component::PAGE_MAX;
use cluster_types::Cid;
use cluster_types::store::{Datastore, DatastoreReadExt, StoreError, StoredValue, Table};
use std::ops::Bound;

const MARK: &[u8] = b"damaged/";
const UNCHECKED: &[u8] = b"damaged-maybe/";
const UNSYNCED: &[u8] = b"untraced-damage/unsynced/";

/// The rows of each kind are from the first key to before the second.
pub(crate) const MARK_KEYS: [&[u8]; 2] = [UNCHECKED, b"damaged0"];
pub(crate) const UNTRACED_KEYS: [&[u8]; 2] = [b"untraced-damage", b"untraced-damagf"];

pub(crate) const UNTRACED: StoredValue<bool> = StoredValue::new(Table::Peer, UNTRACED_KEYS[0]);
pub(crate) const DAEMON: StoredValue<String> = StoredValue::new(Table::Peer, b"untraced-damage/daemon");

/// Call this for a datastore that is new or older, and so can lack marks. The peer then checks all its copies.
///
/// # Errors
/// When the store fails.
pub fn note_forgotten(store: &dyn Datastore) -> Result<(), StoreError> {
    UNTRACED.set(store, Some(&true)).and_then(|()| store.sync())
}

/// The next damaged copies after this one. There are none at the end.
///
/// # Errors
/// When the store fails.
pub fn marked(store: &dyn Datastore, after: Option<&Cid>) -> Result<Vec<Cid>, StoreError> {
    Ok(page(store, MARK, after)?.into_iter().map(|(cid, _)| cid).collect())
}

pub(crate) fn mark(cid: &Cid) -> Vec<u8> {
    [MARK, &cid.sort_key()].concat()
}

pub(crate) fn unchecked(cid: &Cid) -> Vec<u8> {
    [UNCHECKED, &cid.sort_key()].concat()
}

pub(crate) fn unsynced(cid: &Cid) -> Vec<u8> {
    [UNSYNCED, &cid.sort_key()].concat()
}

/// The next copies after this one that the daemon has not synced, with their values. There are none at the end.
pub(crate) fn unsynced_page(store: &dyn Datastore, after: Option<&Cid>) -> Result<Vec<(Cid, Bytes)>, StoreError> {
    page(store, UNSYNCED, after)
}

fn page(store: &dyn Datastore, prefix: &[u8], after: Option<&Cid>) -> Result<Vec<(Cid, Bytes)>, StoreError> {
    let after = after.map_or(prefix.to_vec(), |cid| [prefix, &cid.sort_key()].concat());
    let rows = store.page(Table::Peer, Bound::Excluded(&after), PAGE_MAX)?;
    let cid_in = |key: &[u8]| Cid::from_sort_key(key.strip_prefix(prefix)?).ok();
    Ok(rows.into_iter().filter_map(|(key, value)| Some((cid_in(&key)?, value))).collect())
}
