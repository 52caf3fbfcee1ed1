//! The one hook for everything that is derived from pins: totals, search indexes and events.
//!
//! Every writer of pins passes each change to [`Hook::changed`], and writes the resulting rows in the same batch as the
//! pins. The row `Head` records the digest of the pinset that the derived rows belong to. If the pinset has another one
//! at a start, it was changed without the hook (by an import, or by an earlier version), and [`open`] starts over.

use super::minimums;
use super::totals::Changed;
use crate::feed::{Entry, changes, keys, outbox};
use crate::search::{Build, index};
use cluster_types::event::EventKind;
use cluster_types::request::pin_part;
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table};
use cluster_types::{Cid, Pin, PinsetDigest, Requests};

/// Collects what the changes of one batch cause. The default only counts totals.
#[derive(Debug, Default)]
pub struct Hook {
    totals: Changed,
    head: Option<Head>,
    events: Vec<Entry>,
}

/// Which rows are derived, and from which pinset. A store without it has no derived rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Head {
    digest: PinsetDigest,
    /// The number of the outbox's next row.
    next_row: u64,
    /// Whether the search indexes are maintained.
    has_indexes: bool,
}

impl Hook {
    /// Begins a batch for this store. Its previous batch must be written already.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn begin(store: &dyn DatastoreRead) -> Result<Self, StoreError> {
        Ok(Self { head: Head::load(store)?, ..Self::default() })
    }

    /// Records that a CID, given by its sort key and the stored forms of its requests, was added (`before` is `None`),
    /// changed, or removed (`after` is `None`). `by` is the stored form of the user who did it.
    pub fn changed(
        &mut self,
        sort_key: &[u8],
        before: Option<&[u8]>,
        after: Option<&[u8]>,
        by: &str,
        batch: &mut Batch,
    ) {
        if before == after {
            return;
        }
        let pins = [before, after].map(|stored| stored.map(pin_part));
        self.totals.pin(sort_key, pins[0], pins[1]);
        let Some(head) = self.head else { return };
        // Damaged pins are in no list, so they are not in the indexes and the feed either.
        let Ok(cid) = Cid::from_sort_key(sort_key) else { return };
        let [old, new] = pins.map(|stored| Pin::from_proto(stored?, Some(cid)).ok());
        if head.has_indexes {
            index::update(old.as_ref(), new.as_ref(), batch);
        }
        let first = self.events.len();
        let has_minimum = old.iter().chain(&new).any(|pin| pin.is_everywhere() && pin.options.copies_needed() > 1);
        let of_pin = changes::of_pin(sort_key, pins, [old, new]);
        let requests = || {
            [before, after].map(|stored| {
                stored.and_then(|stored| Requests::from_proto(stored, Some(cid)).ok()).unwrap_or_default()
            })
        };
        if pins == [before, after] {
            if has_minimum {
                let [old, new] = requests();
                minimums::update(&old, &new, batch);
            }
            self.events.extend(of_pin);
        } else {
            let [old, new] = requests();
            if head.has_indexes {
                index::update_users(&old, &new, batch);
            }
            minimums::update(&old, &new, batch);
            self.events.extend(changes::with_requests(of_pin, &old, &new));
        }
        self.events[first..].iter_mut().for_each(|event| by.clone_into(&mut event.by));
    }

    /// Adds the remaining rows to the batch, and returns the changes of the totals.
    pub fn finish(self, batch: &mut Batch) -> Changed {
        let is_changed = !self.events.is_empty() || self.totals.digest() != PinsetDigest::default();
        if let Some(mut head) = self.head.filter(|_| is_changed) {
            head.digest = head.digest.and(self.totals.digest());
            outbox::put(&mut head.next_row, &self.events, batch);
            head.put(batch);
        }
        self.totals
    }
}

impl Head {
    fn load(store: &dyn DatastoreRead) -> Result<Option<Self>, StoreError> {
        Ok(store.get(Table::Feed, keys::HEAD)?.and_then(|row| {
            let (digest, rest) = row.split_first_chunk()?;
            let (next_row, flag) = rest.split_first_chunk()?;
            Some(Self {
                digest: PinsetDigest::from_bytes(digest),
                next_row: u64::from_be_bytes(*next_row),
                has_indexes: flag == [index::VERSION],
            })
        }))
    }

    fn put(self, batch: &mut Batch) {
        let row = [
            &self.digest.to_bytes()[..],
            &self.next_row.to_be_bytes(),
            &[if self.has_indexes { index::VERSION } else { 0 }],
        ]
        .concat();
        batch.put(Table::Feed, keys::HEAD, row);
    }
}

/// Returns the batch that switches the hook on, for the pinset with this digest. Nobody must write pins meanwhile.
/// `feed_end` identifies the position of the feed, if there is one whose readers can have missed changes.
///
/// # Errors
/// When the store cannot be read.
pub fn open(
    store: &dyn DatastoreRead,
    digest: PinsetDigest,
    has_indexes: bool,
    feed_end: Option<&[u8]>,
) -> Result<Batch, StoreError> {
    let (before, mut batch) = (Head::load(store)?, Batch::new());
    let next_row = before.map_or_else(|| outbox::end(store), |head| Ok(head.next_row))?;
    let mut head = Head { digest, next_row, has_indexes };
    if before == Some(head) {
        return Ok(batch);
    }
    if let Some(feed_end) = feed_end.filter(|_| before.is_none_or(|before| before.digest != digest)) {
        outbox::put(&mut head.next_row, &[Entry::new(EventKind::PinsetReplaced, &[feed_end])], &mut batch);
    }
    Build::START.put(&mut batch);
    batch.delete(Table::Feed, keys::MINIMUMS_FILLED);
    head.put(&mut batch);
    Ok(batch)
}

/// Returns the batch that has the search indexes built again, after rows of them were lost.
#[must_use]
pub fn reindex() -> Batch {
    let mut batch = Batch::new();
    Build::START.put(&mut batch);
    batch
}

/// Returns the batch that switches the hook off until the next [`open`], before a whole pinset is replaced.
#[must_use]
pub fn close() -> Batch {
    let mut batch = Batch::new();
    batch.delete(Table::Feed, keys::HEAD);
    batch
}
