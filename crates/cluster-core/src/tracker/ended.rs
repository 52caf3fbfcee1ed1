//! Marks of the copies that were whole, and have stopped being `pinned`. They tell content that has lost a block at this peer
//! from content that it has never had, or that it has collected.
//!
//! ```text
//! peer   "was-whole/" sort key   → since when it is not pinned, in seconds since 1970, as 8 bytes big-endian
//! ```

use cluster_types::store::{Batch, DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, Timestamp};
use std::ops::Bound;

const PREFIX: &[u8] = b"was-whole/";

/// The next marks after this CID, each with its time. There are none at the end.
///
/// # Errors
/// When the store cannot be read.
pub fn page(store: &dyn DatastoreRead, after: Option<&Cid>, most: usize) -> Result<Vec<(Cid, Timestamp)>, StoreError> {
    let rows = store.page(Table::Peer, Bound::Excluded(&after.map_or(PREFIX.to_vec(), key)), most)?;
    let marks = rows.iter().filter_map(|(key, secs)| {
        let cid = Cid::from_sort_key(key.strip_prefix(PREFIX)?).ok()?;
        Some((cid, Timestamp::from_unix(secs.first_chunk().map_or(0, |secs| i64::from_be_bytes(*secs)), 0)))
    });
    Ok(marks.collect())
}

/// Removes a mark.
pub fn unmark(batch: &mut Batch, cid: &Cid) {
    batch.delete(Table::Peer, key(cid));
}

pub(super) fn mark(batch: &mut Batch, cid: &Cid, at: Timestamp) {
    batch.put(Table::Peer, key(cid), at.unix_secs().to_be_bytes().to_vec());
}

fn key(cid: &Cid) -> Vec<u8> {
    [PREFIX, &cid.sort_key()].concat()
}
