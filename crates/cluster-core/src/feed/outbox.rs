//! The events of pins that are written, and not in the log yet.

use super::entry::{Entry, ROW_ENTRIES_MAX};
use super::keys::{OUTBOX, number_in, numbered};
use cluster_types::store::{Batch, DatastoreRead, DatastoreReadExt, StoreError, Table};
use std::ops::{Bound, ControlFlow};

/// About this many bytes are taken at a time: a few milliseconds of work.
const TAKEN_BYTES: usize = 256 << 10;

/// The oldest entries of the outbox.
#[derive(Debug, Default)]
pub struct Taken {
    /// The entries, in order.
    pub entries: Vec<Entry>,
    /// Removes them from the outbox.
    pub removal: Batch,
    /// The number of the row after them.
    pub next_row: u64,
    /// Whether there can be more.
    pub has_more: bool,
}

/// Reads entries, from this row on. Starting there avoids stepping over removed rows.
///
/// # Errors
/// When the store cannot be read.
pub fn take(store: &dyn DatastoreRead, first_row: u64) -> Result<Taken, StoreError> {
    let (mut taken, mut rows) = (Taken { next_row: first_row, ..Taken::default() }, Vec::new());
    let (from, to) = (numbered(OUTBOX, first_row), numbered(OUTBOX, u64::MAX));
    store.scan(Table::Feed, Bound::Included(&from), Bound::Excluded(&to), &mut |key, row| {
        rows.extend_from_slice(row);
        taken.removal.delete(Table::Feed, key.to_vec());
        (taken.next_row, taken.has_more) = (number_in(key) + 1, rows.len() >= TAKEN_BYTES);
        if taken.has_more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(Taken { entries: Entry::read_all(&rows)?, ..taken })
}

pub(crate) fn put(next_row: &mut u64, entries: &[Entry], batch: &mut Batch) {
    for entries in entries.chunks(ROW_ENTRIES_MAX) {
        let mut row = Vec::with_capacity(entries.len() * 80);
        entries.iter().for_each(|entry| entry.write(&mut row));
        batch.put(Table::Feed, numbered(OUTBOX, *next_row), row);
        *next_row += 1;
    }
}

/// The number after that of the last row.
pub(crate) fn end(store: &dyn DatastoreRead) -> Result<u64, StoreError> {
    let mut end = 0;
    store.scan_prefix(Table::Feed, OUTBOX, &mut |key, _| {
        end = number_in(key) + 1;
        ControlFlow::Continue(())
    })?;
    Ok(end)
}
