//! The bounded log of a peer's events. Events are numbered from 0, without gaps.

use super::entry::{Entry, ROW_ENTRIES_MAX};
use super::keys::{EVENTS, LOG, number_in, numbered};
use cluster_types::Timestamp;
use cluster_types::event::{Cursor, UserEvent};
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table, VisitRow};
use std::ops::{Bound, ControlFlow};

/// About this many bytes are read at a time: some thousand events.
const PAGE_BYTES: usize = 64 << 10;

/// The most rows that one append removes, if the limit was lowered.
const REMOVED_MAX: usize = 10_000;

/// The bounds of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Log {
    /// Distinguishes its cursors from those of other logs.
    pub id: u64,
    /// The number of the oldest event that is kept.
    pub first: u64,
    /// The number of the next event.
    pub next: u64,
}

impl Log {
    /// Reads the bounds. `None`: the store has no log.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load(store: &dyn DatastoreRead) -> Result<Option<Self>, StoreError> {
        Ok(store.get(Table::Feed, LOG)?.and_then(|row| {
            let [id, first, next] = <[[u8; 8]; 3]>::try_from(row.as_chunks().0).ok()?.map(u64::from_be_bytes);
            Some(Self { id, first, next })
        }))
    }

    /// The position before the event with this number.
    #[must_use]
    pub fn cursor(self, events: u64) -> Cursor {
        Cursor { feed: self.id, events }
    }

    /// Adds entries, and removes the oldest rows while at least `kept` events remain. Returns the bounds after the
    /// batch.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn append(
        mut self,
        store: &dyn DatastoreRead,
        entries: &[Entry],
        now: Timestamp,
        kept: u64,
        batch: &mut Batch,
    ) -> Result<Self, StoreError> {
        for entries in entries.chunks(ROW_ENTRIES_MAX) {
            let mut row = now.unix_nanos().to_be_bytes().to_vec();
            entries.iter().for_each(|entry| entry.write(&mut row));
            self.next += entries.len() as u64;
            batch.put(Table::Feed, numbered(EVENTS, self.next - 1), row);
        }
        scan(store, self.first, self.next.saturating_sub(kept), &mut |key, _| {
            batch.delete(Table::Feed, key.to_vec());
            self.first = number_in(key) + 1;
            if batch.len() < REMOVED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        batch.put(Table::Feed, LOG, [self.id, self.first, self.next].map(u64::to_be_bytes).concat());
        Ok(self)
    }

    /// Returns the next events from the one with this number on, within these bounds. `None`: that event was removed.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn read(self, store: &dyn DatastoreRead, from: u64) -> Result<Option<Vec<UserEvent>>, StoreError> {
        let (mut rows, mut bytes, mut events) = (Vec::new(), 0, Vec::new());
        scan(store, from, self.next, &mut |key, row| {
            rows.push((number_in(key) + 1, row.to_vec()));
            bytes += row.len();
            if bytes < PAGE_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        for (end, row) in rows {
            let (time, entries) = row.split_at(row.len().min(8));
            let (time, entries) =
                (Timestamp::from_unix_nanos(number_in(time).cast_signed()), Entry::read_all(entries)?);
            let numbered =
                (end.saturating_sub(entries.len() as u64)..).zip(entries).filter(|(number, _)| *number >= from);
            events.extend(numbered.map(|(number, entry)| entry.into_event(time, self.cursor(number + 1))));
        }
        let first = events.first().map_or(self.next, |event| event.cursor.events - 1);
        Ok((first == from).then_some(events))
    }
}

/// Visits the rows whose last event has a number in this range.
fn scan(store: &dyn DatastoreRead, from: u64, to: u64, visit: VisitRow<'_>) -> Result<(), StoreError> {
    if from >= to {
        return Ok(());
    }
    store.scan(Table::Feed, Bound::Included(&numbered(EVENTS, from)), Bound::Excluded(&numbered(EVENTS, to)), visit)
}
