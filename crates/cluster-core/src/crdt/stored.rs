//! What is stored about the whole pinset: the number of pins, their digest, and their placements; and the records of
//! the cluster. Reading these needs no replica.

use super::draft::{all, number, page};
use super::keys::{KEY_COUNT, KEY_DIGEST, PREFIX_PLACEMENT};
use super::set::{Row, Space};
use crate::pinset::totals::{self, Totals};
use bytes::Bytes;
use cluster_types::store::{Batch, DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::{PinsetDigest, Placement};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Returns the number of pins, without counting them.
///
/// # Errors
/// When the store cannot be read.
pub fn pin_count(store: &dyn DatastoreRead) -> Result<u64, StoreError> {
    Ok(number(&store.get(Table::CrdtMeta, KEY_COUNT)?.unwrap_or_default()))
}

/// Returns the digest of all pins.
///
/// # Errors
/// When the store cannot be read.
pub fn pin_digest(store: &dyn DatastoreRead) -> Result<PinsetDigest, StoreError> {
    let stored = store.get(Table::CrdtMeta, KEY_DIGEST)?.unwrap_or_default();
    Ok(stored.first_chunk().map(PinsetDigest::from_bytes).unwrap_or_default())
}

/// Returns how many pins have each placement, without counting them.
///
/// # Errors
/// When the store cannot be read.
pub fn placements(store: &dyn DatastoreRead) -> Result<BTreeMap<Placement, u64>, StoreError> {
    let mut placements = BTreeMap::new();
    store.scan_prefix(Table::CrdtMeta, PREFIX_PLACEMENT, &mut |key, pins| {
        placements.extend(totals::decode(&key[PREFIX_PLACEMENT.len()..]).map(|placement| (placement, number(pins))));
        ControlFlow::Continue(())
    })?;
    Ok(placements)
}

/// Returns the records whose keys begin with `prefix`.
///
/// # Errors
/// When the store cannot be read, or a row is damaged.
pub fn records(store: &dyn DatastoreRead, prefix: &str) -> Result<BTreeMap<String, Vec<u8>>, StoreError> {
    read_records(prefix, all(store, &[Space::Records.rows().1, prefix.as_bytes()].concat())?)
}

/// Returns the value of one record.
///
/// # Errors
/// When the store cannot be read, or the row is damaged.
pub fn record(store: &dyn DatastoreRead, key: &str) -> Result<Option<Vec<u8>>, StoreError> {
    let (table, prefix) = Space::Records.rows();
    let row = store.get(table, &[prefix, key.as_bytes(), &[0]].concat())?;
    Ok(row.as_ref().map(value_in).transpose()?.flatten())
}

/// Returns up to `limit` records whose keys follow this one.
///
/// # Errors
/// When the store cannot be read, or a row is damaged.
pub fn records_after(
    store: &dyn DatastoreRead,
    key: &str,
    limit: usize,
) -> Result<BTreeMap<String, Vec<u8>>, StoreError> {
    read_records("", page(store, Space::Records.rows(), &[key.as_bytes(), &[0]].concat(), limit)?.rows)
}

/// The keys of these rows lack `prefix`.
fn read_records(prefix: &str, rows: Vec<(Bytes, Bytes)>) -> Result<BTreeMap<String, Vec<u8>>, StoreError> {
    let mut records = BTreeMap::new();
    for (key, row) in rows {
        // The last byte ends the key.
        let key = format!("{prefix}{}", String::from_utf8_lossy(&key[..key.len() - 1]));
        records.extend(value_in(&row)?.map(|value| (key, value)));
    }
    Ok(records)
}

fn value_in(row: &Bytes) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(Row::read(row)?.winners().first().map(|winner| winner.value.to_vec()))
}

pub(super) fn totals(store: &dyn DatastoreRead) -> Result<Totals, StoreError> {
    Ok(Totals { pins: pin_count(store)?, digest: pin_digest(store)?, placements: placements(store)? })
}

/// Writes the totals, but only these placements.
pub(super) fn put_totals<'a>(totals: &Totals, placements: impl Iterator<Item = &'a Placement>, batch: &mut Batch) {
    batch.put(Table::CrdtMeta, KEY_COUNT, totals.pins.to_be_bytes().to_vec());
    batch.put(Table::CrdtMeta, KEY_DIGEST, totals.digest.to_bytes().to_vec());
    for placement in placements {
        let key = [PREFIX_PLACEMENT, &totals::encode(placement)].concat();
        match totals.placements.get(placement) {
            Some(pins) => batch.put(Table::CrdtMeta, key, pins.to_be_bytes().to_vec()),
            None => batch.delete(Table::CrdtMeta, key),
        }
    }
}
