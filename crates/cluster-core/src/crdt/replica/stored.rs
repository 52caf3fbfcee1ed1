//! What is stored about the whole pinset: the number of pins, their digest, and their placements. Reading these needs
//! no replica.

use super::super::keys::{KEY_COUNT, KEY_DIGEST, KEY_PLACED, PREFIX_PLACEMENT, Row, cid_of_row_key};
use crate::pinset::totals::{self, Totals};
use cluster_types::store::{DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::{PinsetDigest, Placement};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

/// How often the placements are read again if the pinset has changed meanwhile.
const READ_AGAIN_MAX: usize = 20;

pub(super) fn number(store: &dyn DatastoreRead, key: &[u8]) -> Result<u64, StoreError> {
    Ok(store.get(Table::CrdtMeta, key)?.as_deref().and_then(u64_of).unwrap_or(0))
}

/// Returns the number of pins in a store, without counting them. The state uses this.
///
/// # Errors
/// When the store cannot be read.
pub fn pin_count(store: &dyn DatastoreRead) -> Result<u64, StoreError> {
    number(store, KEY_COUNT)
}

/// Returns the digest of all pins in a store. If the store was written before digests were introduced, its pins are
/// read to compute it, until the next change stores it.
///
/// # Errors
/// When the store cannot be read.
pub fn pin_digest(store: &dyn DatastoreRead) -> Result<PinsetDigest, StoreError> {
    let stored = store.get(Table::CrdtMeta, KEY_DIGEST)?;
    match stored.as_deref().and_then(|bytes| bytes.try_into().ok()) {
        Some(bytes) => Ok(PinsetDigest::from_bytes(bytes)),
        None => read_digest(store),
    }
}

/// Computes the digest from the rows themselves. It must be equal to [`pin_digest`].
///
/// # Errors
/// When the store cannot be read.
pub fn read_digest(store: &dyn DatastoreRead) -> Result<PinsetDigest, StoreError> {
    Ok(read_totals(store)?.digest)
}

/// Counts the pins themselves.
pub(super) fn read_totals(store: &dyn DatastoreRead) -> Result<Totals, StoreError> {
    let mut found = Totals::default();
    store.scan(Table::CrdtElements, Bound::Unbounded, Bound::Unbounded, &mut |key, row| {
        if let (Some(_), Some(row)) = (cid_of_row_key(key), Row::decode(key, row)) {
            found.add(key, &row.value);
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Returns how many pins have each placement, without counting them. `None`: an earlier version has changed the pinset
/// last, or the pinset changes all the time. The state uses this.
///
/// # Errors
/// When the store cannot be read.
pub fn placements(store: &dyn DatastoreRead) -> Result<Option<BTreeMap<Placement, u64>>, StoreError> {
    let mark = || store.get(Table::CrdtMeta, KEY_PLACED);
    for _ in 0..READ_AGAIN_MAX {
        // The rows are right if the pinset has not changed while they were read.
        let (before, placements) = (mark()?, counted_placements(store)?);
        let digest = store.get(Table::CrdtMeta, KEY_DIGEST)?;
        if before.is_some() && before == digest && mark()? == before {
            return Ok(Some(placements));
        }
        if before.is_none() {
            break;
        }
    }
    Ok(None)
}

pub(super) fn counted_placements(store: &dyn DatastoreRead) -> Result<BTreeMap<Placement, u64>, StoreError> {
    let mut placements = BTreeMap::new();
    store.scan_prefix(Table::CrdtMeta, PREFIX_PLACEMENT, &mut |key, pins| {
        placements.extend(totals::decode(&key[PREFIX_PLACEMENT.len()..]).zip(u64_of(pins)));
        ControlFlow::Continue(())
    })?;
    Ok(placements)
}

pub(super) fn u64_of(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}
