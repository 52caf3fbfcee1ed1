//! Finds the pins for every peer of which a request needs a number of copies. Their factors cannot say that.
//!
//! The rows are hints: a reader checks the requests. The [hook](super::derived) writes them, and [`fill`] adds those of the pins
//! that have not passed it.

use crate::feed::keys::{MINIMUMS, MINIMUMS_FILLED};
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table, end_of_prefix};
use cluster_types::{Cid, Placement, Requests};
use std::ops::{Bound, ControlFlow};

/// The copies that these requests need, if they are for every peer, and that is more than one.
#[must_use]
pub fn raised(requests: &Requests) -> Option<usize> {
    let needed = Some(requests.copies_needed()).filter(|needed| *needed > 1)?;
    Placement::of(&requests.pin()?)?.is_everywhere().then_some(needed)
}

/// Some of the CIDs that can need more than these copies.
///
/// # Errors
/// When the store cannot be read.
pub fn above(store: &dyn DatastoreRead, copies: usize, most: usize) -> Result<Vec<Cid>, StoreError> {
    let from = prefix(copies + 1);
    let to = end_of_prefix(MINIMUMS).unwrap_or_default();
    let mut cids = Vec::new();
    store.scan(Table::Feed, Bound::Included(&from), Bound::Excluded(&to), &mut |key, _| {
        cids.extend(key.get(from.len()..).and_then(|cid| Cid::from_bytes(cid).ok()));
        if cids.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    cids.sort_unstable();
    cids.dedup();
    Ok(cids)
}

/// Whether all pins have their rows.
///
/// # Errors
/// When the store cannot be read.
pub fn is_filled(store: &dyn DatastoreRead) -> Result<bool, StoreError> {
    Ok(store.get(Table::Feed, MINIMUMS_FILLED)?.is_some())
}

/// The rows of the next page of the pinset. An empty page is its end.
#[must_use]
pub fn fill(page: &[Requests]) -> Batch {
    let mut batch = Batch::new();
    page.iter().for_each(|requests| update(&Requests::default(), requests, &mut batch));
    if page.is_empty() {
        batch.put(Table::Feed, MINIMUMS_FILLED, Vec::new());
    }
    batch
}

pub(super) fn update(before: &Requests, after: &Requests, batch: &mut Batch) {
    let key = |requests: &Requests| Some([prefix(raised(requests)?), requests.cid()?.to_bytes()].concat());
    let [old, new] = [before, after].map(key);
    if old != new {
        old.into_iter().for_each(|key| batch.delete(Table::Feed, key));
        new.into_iter().for_each(|key| batch.put(Table::Feed, key, Vec::new()));
    }
}

fn prefix(copies: usize) -> Vec<u8> {
    [MINIMUMS, &(copies as u64).to_be_bytes()].concat()
}
