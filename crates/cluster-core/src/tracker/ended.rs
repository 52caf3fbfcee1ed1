//! Marks of the copies that were whole, and have stopped being `pinned`. They tell content that has lost a block at this peer
//! from content that it has never had, or that it has collected.
//!
//! ```text
//! peer   "was-whole/" sort key   → since when it is not pinned, in seconds since 1970, as 8 bytes big-endian │ 1 if it is
//!                                  known to have had several blocks
//! ```

use super::row::Row;
use cluster_types::store::{Batch, DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, Timestamp, TrackerStatus};
use std::ops::Bound;

/// The marks are from the first key to before the second. They outlive a cleanup.
pub const KEYS: [&[u8]; 2] = [PREFIX, b"was-whole0"];

const PREFIX: &[u8] = b"was-whole/";

/// The mark of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// Its root.
    pub cid: Cid,
    /// Since when it is not pinned.
    pub since: Timestamp,
    /// Whether it is known to have had more than its root. Otherwise it can have been whole only as a direct pin.
    pub had_links: bool,
}

impl Mark {
    /// Writes it, unless its content can have only one block.
    pub fn put(self, batch: &mut Batch) {
        if !self.cid.is_raw() {
            batch.put(
                Table::Peer,
                key(&self.cid),
                [&self.since.unix_secs().to_be_bytes()[..], &[self.had_links.into()]].concat(),
            );
        }
    }
}

/// The next marks after this CID. There are none at the end.
///
/// # Errors
/// When the store cannot be read.
pub fn page(store: &dyn DatastoreRead, after: Option<&Cid>, most: usize) -> Result<Vec<Mark>, StoreError> {
    let rows = store.page(Table::Peer, Bound::Excluded(&after.map_or(PREFIX.to_vec(), key)), most)?;
    let marks = rows.iter().filter_map(|(key, value)| {
        let cid = Cid::from_sort_key(key.strip_prefix(PREFIX)?).ok()?;
        let since = Timestamp::from_unix(value.first_chunk().map_or(0, |secs| i64::from_be_bytes(*secs)), 0);
        Some(Mark { cid, since, had_links: has_flag(value) })
    });
    Ok(marks.collect())
}

/// Whether a copy has a mark.
///
/// # Errors
/// When the store cannot be read.
pub fn has_mark(store: &dyn DatastoreRead, cid: &Cid) -> Result<bool, StoreError> {
    Ok(store.get(Table::Peer, &key(cid))?.is_some())
}

/// Whether a copy has a mark which says that it had more than its root.
///
/// # Errors
/// When the store cannot be read.
pub fn had_links(store: &dyn DatastoreRead, cid: &Cid) -> Result<bool, StoreError> {
    Ok(store.get(Table::Peer, &key(cid))?.is_some_and(|value| has_flag(&value)))
}

/// Removes a mark.
pub fn unmark(batch: &mut Batch, cid: &Cid) {
    batch.delete(Table::Peer, key(cid));
}

/// Marks a copy whose `last` row ends, if that says that it was whole.
pub fn mark(batch: &mut Batch, cid: &Cid, last: &Row, at: Timestamp) {
    if last.status == TrackerStatus::PINNED {
        Mark { cid: *cid, since: at, had_links: last.size.is_some_and(|size| size.blocks > 1) }.put(batch);
    }
}

fn has_flag(value: &[u8]) -> bool {
    value.get(8) == Some(&1)
}

fn key(cid: &Cid) -> Vec<u8> {
    [PREFIX, &cid.sort_key()].concat()
}
