//! The trash of a peer: the removals that it has seen, each with the whole request. They are numbered without gaps, and
//! leave in their order. Only the latest removal of a request is listed.

use super::keys::{REMOVALS, REMOVALS_BY_CID, REMOVALS_BY_USER, TRASH, TRASH_GAP, number_in, numbered};
use super::{Entry, changes};
use crate::pinset::digest::short_hash;
use cluster_types::access::Actor;
use cluster_types::store::{Batch, DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::trash::{Removed, TrashQuery};
use cluster_types::{Cid, Owner, Pin, Timestamp};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, Range};
use std::time::Duration;

/// The most entries and bytes of one step: a few milliseconds of work.
const STEP: usize = 1_000;
const STEP_BYTES: u64 = 1 << 20;

/// The bounds of the trash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Trash {
    first: u64,
    next: u64,
    bytes: u64,
}

impl Trash {
    /// Reads the bounds.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load(store: &dyn DatastoreRead) -> Result<Self, StoreError> {
        let row = store.get(Table::Feed, TRASH)?.unwrap_or_default();
        let [first, next, bytes] =
            <[[u8; 8]; 3]>::try_from(row.as_chunks().0).unwrap_or_default().map(u64::from_be_bytes);
        Ok(Self { first, next, bytes })
    }

    /// Adds the entries that have a removed request. Those that restore a request, or remove it again, get IDs that
    /// follow from its last removal: receivers drop an ID that they know.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn add(
        mut self,
        store: &dyn DatastoreRead,
        entries: &mut [Entry],
        now: Timestamp,
        batch: &mut Batch,
    ) -> Result<(), StoreError> {
        let (before, mut added) = (self, BTreeMap::new());
        for entry in entries {
            let Some(cid) = entry.cid.filter(|_| self.first < self.next || !entry.removed.is_empty()) else { continue };
            let key = of_request(&cid, &entry.owner);
            let last = added.get(&key).cloned().map_or_else(|| last_entry(store, &key), |last| Ok(Some(last)))?;
            if let Some(last) = last.filter(|last| changes::repeats(entry, last)) {
                entry.id = short_hash(&[&entry.id, &last.id]);
            }
            if entry.removed.is_empty() {
                continue;
            }
            added.insert(key.clone(), entry.clone());
            let mut row = now.unix_nanos().to_be_bytes().to_vec();
            entry.write(&mut row);
            self.bytes += row.len() as u64;
            batch.put(Table::Feed, numbered(REMOVALS, !self.next), row);
            batch.put(Table::Feed, key, self.next.to_be_bytes().to_vec());
            if entry.owner.is_user() {
                batch.put(Table::Feed, numbered(&of_user(&entry.owner), !self.next), Vec::new());
            }
            self.next += 1;
        }
        self.put(before, batch);
        Ok(())
    }

    /// Returns the batch that removes the next entries beyond these limits. It is empty if there are none. `bytes_max` counts
    /// only for entries whose age is within `retention`.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn trim(
        mut self,
        store: &dyn DatastoreRead,
        now: Timestamp,
        retention: Range<Duration>,
        bytes_max: u64,
    ) -> Result<Batch, StoreError> {
        let (before, mut batch) = (self, Batch::new());
        let mut last_gone = None;
        for number in (self.first..self.next).take(STEP) {
            if let Some((removed, bytes)) = read(store, number)? {
                let kept_for = if self.bytes <= bytes_max { retention.end } else { retention.start };
                if now.saturating_since(removed.removed_at) < kept_for {
                    break;
                }
                if is_latest(store, &removed)? {
                    batch.delete(Table::Feed, of_request(&removed.pin.cid, &removed.owner));
                }
                if removed.owner.is_user() {
                    batch.delete(Table::Feed, numbered(&of_user(&removed.owner), !number));
                }
                self.bytes = self.bytes.saturating_sub(bytes);
                last_gone = Some(removed.removed_at);
            }
            batch.delete(Table::Feed, numbered(REMOVALS, !number));
            self.first = number + 1;
        }
        if let Some(at) = last_gone {
            note_gap(store, at, &mut batch)?;
        }
        self.put(before, &mut batch);
        Ok(batch)
    }

    /// Does one step of a search, and moves the query's `before`. The results can be none. `None`: the search has ended.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn find(self, store: &dyn DatastoreRead, query: &mut TrashQuery) -> Result<Option<Vec<Removed>>, StoreError> {
        let (numbers, mut found, mut bytes) = (self.candidates(store, query)?, Vec::new(), 0);
        for &number in &numbers {
            if let Some((removed, size)) = read(store, number)? {
                bytes += size;
                found.extend((query.matches(&removed) && is_latest(store, &removed)?).then_some(removed));
            }
            query.before = Some(number);
            if bytes >= STEP_BYTES {
                break;
            }
        }
        Ok((!numbers.is_empty()).then_some(found))
    }

    /// The next numbers that can match, in descending order.
    fn candidates(self, store: &dyn DatastoreRead, query: &TrashQuery) -> Result<Vec<u64>, StoreError> {
        let (range, mut numbers) = (self.first..self.next.min(query.before.unwrap_or(u64::MAX)), Vec::new());
        match (query.cid, query.owner.as_ref().filter(|owner| owner.is_user())) {
            _ if range.is_empty() => {}
            (Some(cid), _) => store.scan_prefix(Table::Feed, &of_cid(&cid), &mut |_, number| {
                numbers.extend(Some(number_in(number)).filter(|number| range.contains(number)));
                ControlFlow::Continue(())
            })?,
            (None, Some(user)) => {
                let [from, to] = [range.end, range.start].map(|number| numbered(&of_user(user), !number));
                store.scan(Table::Feed, Bound::Excluded(&from), Bound::Included(&to), &mut |key, _| {
                    numbers.push(!number_in(key));
                    if numbers.len() < STEP { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })?;
            }
            (None, None) => numbers.extend(range.rev().take(STEP)),
        }
        numbers.sort_unstable_by(|a, b| b.cmp(a));
        Ok(numbers)
    }

    fn put(self, before: Self, batch: &mut Batch) {
        if self != before {
            batch.put(Table::Feed, TRASH, [self.first, self.next, self.bytes].map(u64::to_be_bytes).concat());
        }
    }
}

/// The latest time of a removal that the trash can lack.
///
/// # Errors
/// When the store cannot be read.
pub fn last_gap(store: &dyn DatastoreRead) -> Result<Option<Timestamp>, StoreError> {
    Ok(store.get(Table::Feed, TRASH_GAP)?.map(|row| Timestamp::from_unix(number_in(&row).cast_signed(), 0)))
}

/// Notes that the trash can lack removals up to this time.
///
/// # Errors
/// When the store cannot be read.
pub fn note_gap(store: &dyn DatastoreRead, until: Timestamp, batch: &mut Batch) -> Result<(), StoreError> {
    if last_gap(store)? < Some(until) {
        batch.put(Table::Feed, TRASH_GAP, until.unix_secs().to_be_bytes().to_vec());
    }
    Ok(())
}

/// Whether no request for a CID can be restored any more. That is not known while the trash has all its entries: it can
/// have begun after the removal, as at a new member.
///
/// # Errors
/// When the store cannot be read.
pub fn has_forgotten(store: &dyn DatastoreRead, cid: &Cid) -> Result<bool, StoreError> {
    let mut has_entry = false;
    store.scan_prefix(Table::Feed, &of_cid(cid), &mut |_, _| {
        has_entry = true;
        ControlFlow::Break(())
    })?;
    Ok(!has_entry && Trash::load(store)?.first > 0)
}

/// The latest removal of a request, if the trash has one.
///
/// # Errors
/// When the store cannot be read.
pub fn latest(store: &dyn DatastoreRead, cid: &Cid, owner: &Owner) -> Result<Option<Removed>, StoreError> {
    let Some(number) = store.get(Table::Feed, &of_request(cid, owner))? else { return Ok(None) };
    Ok(read(store, number_in(&number))?.map(|(removed, _)| removed))
}

/// All entries that a query chooses. It should name a CID, so that they are few.
///
/// # Errors
/// When the store cannot be read.
pub fn all(store: &dyn DatastoreRead, mut query: TrashQuery) -> Result<Vec<Removed>, StoreError> {
    let mut all = Vec::new();
    while let Some(page) = Trash::load(store)?.find(store, &mut query)? {
        all.extend(page);
    }
    Ok(all)
}

/// Takes an entry out of all lists. Its row leaves in its turn.
pub fn hide(batch: &mut Batch, removed: &Removed) {
    batch.delete(Table::Feed, of_request(&removed.pin.cid, &removed.owner));
}

fn last_entry(store: &dyn DatastoreRead, request: &[u8]) -> Result<Option<Entry>, StoreError> {
    let Some(number) = store.get(Table::Feed, request)? else { return Ok(None) };
    Ok(store
        .get(Table::Feed, &numbered(REMOVALS, !number_in(&number)))?
        .and_then(|row| Entry::read_all(row.get(8..)?).ok()?.pop()))
}

/// An entry, and its stored bytes.
fn read(store: &dyn DatastoreRead, number: u64) -> Result<Option<(Removed, u64)>, StoreError> {
    Ok(store.get(Table::Feed, &numbered(REMOVALS, !number))?.and_then(|row| {
        let (time, entry) = row.split_first_chunk()?;
        let Entry { cid, by, owner, removed, .. } = Entry::read_all(entry).ok()?.pop()?;
        let (removed_at, pin) =
            (Timestamp::from_unix_nanos(i64::from_be_bytes(*time)), Pin::from_proto(&removed, cid).ok()?);
        Some((Removed { number, removed_at, by: Actor::from_text(&by), owner, pin }, row.len() as u64))
    }))
}

fn is_latest(store: &dyn DatastoreRead, removed: &Removed) -> Result<bool, StoreError> {
    Ok(store
        .get(Table::Feed, &of_request(&removed.pin.cid, &removed.owner))?
        .is_some_and(|row| number_in(&row) == removed.number))
}

fn of_cid(cid: &Cid) -> Vec<u8> {
    [REMOVALS_BY_CID, &short_hash(&[&cid.to_bytes()])].concat()
}

fn of_request(cid: &Cid, owner: &Owner) -> Vec<u8> {
    [&of_cid(cid)[..], &short_hash(&[owner.as_str().as_bytes()])].concat()
}

fn of_user(user: &Owner) -> Vec<u8> {
    [REMOVALS_BY_USER, &short_hash(&[user.as_str().as_bytes()])].concat()
}
