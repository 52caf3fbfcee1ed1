//! Remembers what the daemon held when the pinset was removed or replaced. The tracker must forget that, or it would
//! unpin everything before the pinset is back. A garbage collection that an operator asks for releases it later.
//!
//! ```text
//! peer   "former"            → when the pinset was removed, as JSON
//!        "former-witnesses"  → who can confirm that it is back, as JSON
//!        "kept"              → since when the peer has its pinset, as JSON. A cleanup removes it
//!        "former/" sort key  → empty
//! ```

use crate::placement::stored_members;
use cluster_component::PAGE_MAX;
use cluster_core::tracker::machine::may_be_held;
use cluster_core::tracker::row::Row;
use cluster_types::store::{Batch, Datastore, DatastoreExt, DatastoreReadExt, StoreError, StoredValue, Table};
use cluster_types::{Cid, Timestamp};
use serde::{Deserialize, Serialize};
use std::ops::Bound;

/// The rows from the first key to before the second outlive a cleanup.
pub const KEYS: [&[u8]; 2] = [b"former", b"formes"];

const SINCE: StoredValue<Timestamp> = StoredValue::new(Table::Peer, KEYS[0]);
const WITNESSES: StoredValue<Witnesses> = StoredValue::new(Table::Peer, b"former-witnesses");
const KEPT: StoredValue<Timestamp> = StoredValue::new(Table::Peer, b"kept");
const PREFIX: &[u8] = b"former/";

/// The peers that can have the pinset which was removed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Witnesses {
    /// The IDs of the other members at that time.
    pub(crate) members: Vec<String>,
    /// When the daemon last got a pin of it. A member that has begun again since then can lack that pin.
    pub(crate) kept_since: Timestamp,
}

/// Call this before the index of the tracker and the members are removed. `now` is called if the daemon holds anything, and must return
/// a time after that of every earlier pin. An earlier time stays.
///
/// # Errors
/// When the store fails.
pub fn remember(store: &dyn Datastore, now: impl FnOnce() -> Timestamp) -> Result<(), StoreError> {
    let mut latest = None;
    let mut rows = store.page(Table::Status, Bound::Unbounded, PAGE_MAX)?;
    while let Some((last, _)) = rows.last() {
        let mut batch = Batch::new();
        for (key, row) in rows.iter().filter_map(|(key, row)| Some((key, Row::decode(row).filter(may_be_held)?))) {
            latest = latest.max(Some(row.since));
            batch.put(Table::Peer, [PREFIX, key].concat(), Vec::new());
        }
        store.write(batch)?;
        rows = store.page(Table::Status, Bound::Excluded(last), PAGE_MAX)?;
    }
    if let Some(kept_since) = latest
        && since(store)?.is_none()
    {
        let members = stored_members(store)?.iter().map(ToString::to_string).collect();
        WITNESSES.set(store, Some(&Witnesses { members, kept_since }))?;
        SINCE.set(store, Some(&now()))?;
    }
    Ok(())
}

pub(crate) fn witnesses(store: &dyn Datastore) -> Result<Witnesses, StoreError> {
    Ok(WITNESSES.get(store)?.unwrap_or_default())
}

/// When the pinset was removed, if the daemon can still hold content of it.
///
/// # Errors
/// When the store fails.
pub fn since(store: &dyn Datastore) -> Result<Option<Timestamp>, StoreError> {
    SINCE.get(store)
}

/// Call this for an import. Its pinset takes the place of all earlier ones.
///
/// # Errors
/// When the store fails.
pub fn note_import(store: &dyn Datastore) -> Result<(), StoreError> {
    KEPT.set(store, Some(&Timestamp::ZERO))
}

pub(crate) fn note_start(store: &dyn Datastore, now: Timestamp) -> Result<(), StoreError> {
    if KEPT.get(store)?.is_none() { KEPT.set(store, Some(&now)) } else { Ok(()) }
}

/// Whether the peer has had its pinset since before this time, or has imported it.
pub(crate) fn has_kept(store: &dyn Datastore, before: Timestamp) -> Result<bool, StoreError> {
    Ok(KEPT.get(store)?.is_some_and(|since| since.is_zero() || since < before))
}

/// The next CIDs after this one. There are none at the end.
pub(crate) fn page(store: &dyn Datastore, after: Option<&Cid>) -> Result<Vec<Cid>, StoreError> {
    let after = [PREFIX, &after.map(Cid::sort_key).unwrap_or_default()].concat();
    let rows = store.page(Table::Peer, Bound::Excluded(&after), PAGE_MAX)?;
    Ok(rows.iter().filter_map(|(key, _)| Cid::from_sort_key(key.strip_prefix(PREFIX)?).ok()).collect())
}

pub(crate) fn forget(store: &dyn Datastore) -> Result<(), StoreError> {
    store.remove_range(Table::Peer, Bound::Included(KEYS[0]), Bound::Excluded(KEYS[1]))
}
