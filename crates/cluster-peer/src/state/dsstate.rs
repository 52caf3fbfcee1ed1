//! The state `dsstate` for a consensus that does not store pins itself.
//!
//! The table `Pins` has one row for each CID. The mark of the consensus and the records are in rows that sort before
//! these, so that a single scan reads all at the same moment. Only what is derived from all pins is kept in memory.

use super::listing;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::component::{PinsetChange, State, StateRead, VisitEntry, VisitPin};
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_component::errors::StateError;
use cluster_component::tasks::lock_blocking;
use cluster_core::pinset::derived::Hook;
use cluster_core::pinset::totals::Totals;
use cluster_types::request::pin_part;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, Edit, Owner, Pin, PinsetDigest, Placement, Requests, StateEntry};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

/// Section `state.dsstate`: it has no keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DsStateConfig {}

impl ComponentConfig for DsStateConfig {
    const SECTION: Section = Section::State;
    const KEY: &'static str = "dsstate";

    fn validate(&self) -> Result<(), ConfigError> {
        Ok(())
    }
}

/// The key of the mark's row. No sort key of a CID begins with a zero byte.
const MARK: &[u8] = b"\0mark";

/// What comes before the key of a record. It sorts between the mark and the pins.
const RECORDS: &[u8] = b"\0record/";

/// The smallest key that a pin can have.
const PINS: &[u8] = b"\x01";

/// The number of rows that are written or removed with one batch.
const STEP: usize = 5_000;

/// Changed rows by their keys.
type Rows = BTreeMap<Bytes, Row>;

/// The stored forms before and after a batch. `None`: there is no such row.
struct Row {
    before: Option<Bytes>,
    after: Option<Bytes>,
    /// The stored form of the user who made the last change.
    by: String,
    /// The states in between that other users have made, each with its user.
    steps: Vec<(Option<Bytes>, String)>,
}

/// The pinset in the table `Pins`.
pub struct DsState {
    store: Arc<dyn Datastore>,
    /// The totals of all pins. This lock is held only to read or change it, since replacing a large pinset takes long.
    totals: Mutex<Totals>,
    /// Writers hold this lock, so that only one writes at a time.
    writing: Mutex<()>,
}

impl fmt::Debug for DsState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DsState")
    }
}

impl DsState {
    /// Opens the state. This reads all pins, to count them and to compute their digest.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn open(store: Arc<dyn Datastore>) -> Result<Self, StateError> {
        let totals = Mutex::new(totals_of(&*store)?);
        Ok(Self { store, totals, writing: Mutex::default() })
    }

    /// The state in a store that is empty.
    #[must_use]
    pub fn empty(store: impl Datastore + 'static) -> Self {
        Self { store: Arc::new(store), totals: Mutex::default(), writing: Mutex::default() }
    }

    /// Writes pins with their derived rows and, if there is one, the mark. The caller holds the lock of writers.
    fn write(&self, rows: Rows, mark: Option<Bytes>) -> Result<(), StoreError> {
        let (mut batch, mut hook) = (Batch::new(), Hook::begin(&*self.store)?);
        for (key, Row { mut before, after, by, steps }) in rows {
            if !key.starts_with(RECORDS) {
                for (next, by) in steps.into_iter().chain([(after.clone(), by)]) {
                    hook.changed(&key, before.as_deref(), next.as_deref(), &by, &mut batch);
                    before = next;
                }
            }
            match after {
                Some(row) => batch.put(Table::Pins, key, row),
                None => batch.delete(Table::Pins, key),
            }
        }
        let changed = hook.finish(&mut batch);
        mark.into_iter().for_each(|mark| batch.put(Table::Pins, MARK, mark));
        self.store.write(batch)?;
        self.totals().apply(&changed);
        Ok(())
    }

    /// The value that a row will have, for changing it. Each row of a batch is read only once.
    fn row<'a>(&self, rows: &'a mut Rows, key: Bytes) -> Result<&'a mut Option<Bytes>, StoreError> {
        Ok(&mut self.changed_row(rows, key)?.after)
    }

    fn changed_row<'a>(&self, rows: &'a mut Rows, key: Bytes) -> Result<&'a mut Row, StoreError> {
        Ok(match rows.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let before = self.store.get(Table::Pins, new.key())?;
                new.insert(Row { after: before.clone(), before, by: String::new(), steps: Vec::new() })
            }
        })
    }

    /// Adds an edit to a batch, and its effect on the pin to `changes`.
    fn edit_row(&self, rows: &mut Rows, edit: Edit, changes: &mut Vec<PinsetChange>) -> Result<(), StoreError> {
        if let Edit::Record(key, value) = edit {
            let row = self.row(rows, record_key(&key))?;
            *row = value.map(|value| StateEntry::Record(key, value).to_proto().into());
        } else if let Some(cid) = edit.cid() {
            let ((actor, edit), row) = (edit.split(), self.changed_row(rows, cid.sort_key().into())?);
            let earlier = std::mem::replace(&mut row.by, actor.to_text());
            row.steps.extend((earlier != row.by).then(|| (row.after.clone(), earlier)));
            let change = edit_pin(cid, &mut row.after, edit);
            // Edits of one CID take effect together, so nobody must act on the pin between them.
            changes.pop_if(|last| change.is_some() && matches!(last, PinsetChange::Pinned(pin) if pin.cid == cid));
            changes.extend(change);
        }
        Ok(())
    }

    fn page_of<T>(
        &self,
        after: Option<&Cid>,
        limit: (usize, usize),
        read: impl Fn(Cid, &[u8]) -> Result<T, StateError>,
    ) -> Result<Vec<T>, StateError> {
        let from = after.map_or_else(|| Bound::Included(PINS.to_vec()), |cid| Bound::Excluded(cid.sort_key()));
        listing::page(&*self.store, Table::Pins, from, limit, |key, row| {
            Some(cid_of(key).and_then(|cid| read(cid, row)))
        })
    }

    /// Visits the rows of one moment, and returns their mark. Records have no CID.
    fn freeze_rows(
        &self,
        mut visit: impl FnMut(Option<Cid>, &[u8]) -> Result<(), StateError>,
    ) -> Result<Option<Bytes>, StateError> {
        let (mut mark, mut visited) = (None, Ok(()));
        self.store.scan(Table::Pins, Bound::Unbounded, Bound::Unbounded, &mut |key, row| {
            match key {
                MARK => mark = Some(Bytes::copy_from_slice(row)),
                _ if key.starts_with(RECORDS) => visited = visit(None, row),
                _ => visited = cid_of(key).and_then(|cid| visit(Some(cid), row)),
            }
            if visited.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        visited.map(|()| mark)
    }

    fn totals(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock()
    }

    fn write_alone(&self) -> MutexGuard<'_, ()> {
        lock_blocking(&self.writing)
    }

    /// Writes these entries, and removes all others. As long as they come in the order of their keys, a pin that is in
    /// both the old and the new pinset can be read all the time.
    fn replace_rows(
        &self,
        entries: &mut dyn Iterator<Item = Result<StateEntry, StateError>>,
    ) -> Result<(), StateError> {
        let (mut batch, mut last) = (Rows::new(), Bytes::from_static(MARK));
        let mut before = Some(Before { store: &*self.store, ahead: VecDeque::new(), from: last.clone(), ended: false });
        for entry in entries {
            let entry = entry?;
            let key = match (&entry, entry.cid()) {
                (StateEntry::Record(key, _), _) => record_key(key),
                (_, Some(cid)) => cid.sort_key().into(),
                (_, None) => continue,
            };
            if key <= last {
                self.remove_rest(before.take(), &mut batch)?;
            }
            if let Some(before) = &mut before {
                while let Some(gone) = before.next_up_to(&key)?.filter(|gone| *gone != key) {
                    *self.row(&mut batch, gone)? = None;
                    self.write_if_large(&mut batch)?;
                }
            }
            *self.row(&mut batch, key.clone())? = Some(entry.to_proto().into());
            self.write_if_large(&mut batch)?;
            last = key;
        }
        self.remove_rest(before, &mut batch)?;
        if batch.is_empty() { Ok(()) } else { Ok(self.write(batch, None)?) }
    }

    fn remove_rest(&self, before: Option<Before<'_>>, batch: &mut Rows) -> Result<(), StoreError> {
        let Some(mut before) = before else { return Ok(()) };
        while let Some(gone) = before.next()? {
            *self.row(batch, gone)? = None;
            self.write_if_large(batch)?;
        }
        Ok(())
    }

    fn write_if_large(&self, batch: &mut Rows) -> Result<(), StoreError> {
        if batch.len() < STEP { Ok(()) } else { self.write(std::mem::take(batch), None) }
    }
}

/// Applies an edit to the row of its CID. Returns `None` if there is nothing to edit.
fn edit_pin(cid: Cid, row: &mut Option<Bytes>, edit: Edit) -> Option<PinsetChange> {
    let is_plain = row.as_ref().is_none_or(|row| pin_part(row).len() == row.len());
    let requests = match edit {
        Edit::Request(owner, pin) if is_plain && owner == Owner::SHARED => {
            *row = Some(pin.to_proto().into());
            return Some(PinsetChange::Pinned(Arc::new(pin)));
        }
        Edit::Unpin(_) => Requests::default(),
        edit => {
            // Only a request creates a row, or replaces a damaged one.
            let stored = row.as_ref().and_then(|row| requests(cid, row).ok());
            let mut requests = stored.or_else(|| matches!(edit, Edit::Request(..)).then(Requests::default))?;
            requests.apply(edit);
            requests
        }
    };
    *row = requests.to_proto().map(Bytes::from);
    Some(PinsetChange::to(cid, &requests))
}

fn read_record(key: &[u8], row: &[u8]) -> Result<(String, Vec<u8>), StateError> {
    match StateEntry::from_proto(row) {
        Ok(StateEntry::Record(key, value)) => Ok((key, value)),
        _ => Err(damaged(key.escape_ascii(), "invalid record")),
    }
}

fn record_key(key: &str) -> Bytes {
    [RECORDS, key.as_bytes()].concat().into()
}

fn totals_of(store: &dyn Datastore) -> Result<Totals, StoreError> {
    let mut totals = Totals::default();
    store.scan(Table::Pins, Bound::Included(PINS), Bound::Unbounded, &mut |key, stored| {
        totals.add(key, pin_part(stored));
        ControlFlow::Continue(())
    })?;
    Ok(totals)
}

/// The keys of the old pins, read page by page.
struct Before<'a> {
    store: &'a dyn Datastore,
    ahead: VecDeque<Bytes>,
    /// Keys up to this one were read already, or were just written.
    from: Bytes,
    /// Whether the last key was read. Another scan would find nothing, but it would step through all rows that were
    /// removed since, which the datastore keeps for a while.
    ended: bool,
}

impl Before<'_> {
    fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        if self.ahead.is_empty() && !self.ended {
            let ahead = &mut self.ahead;
            self.store.scan(Table::Pins, Bound::Excluded(&self.from), Bound::Unbounded, &mut |key, _| {
                ahead.push_back(Bytes::copy_from_slice(key));
                if ahead.len() < STEP { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            self.ended = self.ahead.len() < STEP;
        }
        let next = self.ahead.pop_front();
        self.from = next.clone().unwrap_or_else(|| self.from.clone());
        Ok(next)
    }

    /// Returns the next old key, unless it is greater than `key`, which is the key that is written next.
    fn next_up_to(&mut self, key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        match self.next()? {
            Some(next) if next > *key => {
                self.ahead.push_front(next);
                self.from = key.clone();
                Ok(None)
            }
            next => {
                self.from = next.as_ref().unwrap_or(key).clone();
                Ok(next)
            }
        }
    }
}

fn damaged(cid: impl fmt::Display, reason: impl fmt::Display) -> StateError {
    StateError::Damaged { cid: cid.to_string(), reason: reason.to_string() }
}

fn pin(cid: Cid, row: &[u8]) -> Result<Pin, StateError> {
    Pin::from_proto(row, Some(cid)).map_err(|e| damaged(cid, e))
}

fn requests(cid: Cid, row: &[u8]) -> Result<Requests, StateError> {
    Requests::from_proto(row, Some(cid)).map_err(|e| damaged(cid, e))
}

fn cid_of(key: &[u8]) -> Result<Cid, StateError> {
    Cid::from_sort_key(key).map_err(|e| damaged(hex::encode(key), e))
}

impl StateRead for DsState {
    fn get(&self, cid: &Cid) -> Result<Option<Pin>, StateError> {
        let row = self.store.get(Table::Pins, &cid.sort_key())?;
        row.map(|row| pin(*cid, &row)).transpose()
    }

    fn contains(&self, cid: &Cid) -> Result<bool, StateError> {
        Ok(self.store.get(Table::Pins, &cid.sort_key())?.is_some())
    }

    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError> {
        self.page_of(after, (limit, usize::MAX), pin)
    }

    fn short_page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError> {
        self.page_of(after, (limit, listing::SHORT), pin)
    }

    fn requests(&self, cid: &Cid) -> Result<Requests, StateError> {
        self.store
            .get(Table::Pins, &cid.sort_key())?
            .map_or_else(|| Ok(Requests::default()), |row| requests(*cid, &row))
    }

    fn requests_page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Requests>, StateError> {
        self.page_of(after, (limit, listing::SHORT), requests)
    }

    fn visit_snapshot(&self, visit: &mut dyn FnMut(Requests) -> ControlFlow<()>) -> Result<bool, StateError> {
        let read = |key: &[u8], row: &[u8]| Some(cid_of(key).and_then(|cid| requests(cid, row)));
        listing::snapshot(&*self.store, Table::Pins, Bound::Included(PINS), read, visit).map(|()| true)
    }

    fn records(&self, prefix: &str) -> Result<BTreeMap<String, Vec<u8>>, StateError> {
        let mut records = Vec::new();
        self.store.scan_prefix(Table::Pins, &record_key(prefix), &mut |key, row| {
            records.push(read_record(key, row));
            ControlFlow::Continue(())
        })?;
        records.into_iter().collect()
    }

    fn record(&self, key: &str) -> Result<Option<Vec<u8>>, StateError> {
        let key = record_key(key);
        self.store.get(Table::Pins, &key)?.map(|row| Ok(read_record(&key, &row)?.1)).transpose()
    }

    fn records_after(&self, key: &str, limit: usize) -> Result<BTreeMap<String, Vec<u8>>, StateError> {
        let rows = self.store.page(Table::Pins, Bound::Excluded(&record_key(key)), limit)?;
        rows.iter().take_while(|(key, _)| key.starts_with(RECORDS)).map(|(key, row)| read_record(key, row)).collect()
    }

    fn list(self: Arc<Self>) -> PageStream<Pin, StateError> {
        listing::list(self)
    }

    fn len(&self) -> Result<u64, StateError> {
        Ok(self.totals().pins)
    }

    fn digest(&self) -> Result<PinsetDigest, StateError> {
        Ok(self.totals().digest)
    }

    fn placements(&self) -> Result<BTreeMap<Placement, u64>, StateError> {
        Ok(self.totals().placements.clone())
    }

    fn store(&self) -> Option<Arc<dyn Datastore>> {
        Some(Arc::clone(&self.store))
    }
}

impl State for DsState {
    fn has_requests(&self) -> bool {
        true
    }

    fn apply(&self, changes: &[PinsetChange], mark: Bytes) -> Result<(), StateError> {
        let edits = changes.iter().filter_map(|change| match change {
            PinsetChange::Pinned(pin) => Some(Edit::Request(Owner::SHARED, Pin::clone(pin))),
            PinsetChange::Unpinned(cid) => Some(Edit::Unpin(*cid)),
            PinsetChange::Resync => None,
        });
        self.edit(edits.collect(), mark).map(drop)
    }

    fn edit(&self, edits: Vec<Edit>, mark: Bytes) -> Result<Vec<PinsetChange>, StateError> {
        let _alone = self.write_alone();
        let (mut rows, mut changes) = (Rows::new(), Vec::with_capacity(edits.len()));
        edits.into_iter().try_for_each(|edit| self.edit_row(&mut rows, edit, &mut changes))?;
        self.write(rows, Some(mark))?;
        Ok(changes)
    }

    fn mark(&self) -> Result<Option<Bytes>, StateError> {
        Ok(self.store.get(Table::Pins, MARK)?)
    }

    fn replace(
        &self,
        pins: &mut dyn Iterator<Item = Result<Pin, StateError>>,
        mark: Option<Bytes>,
    ) -> Result<(), StateError> {
        self.replace_entries(&mut pins.map(|pin| pin.map(StateEntry::Pin)), mark)
    }

    fn replace_entries(
        &self,
        entries: &mut dyn Iterator<Item = Result<StateEntry, StateError>>,
        mark: Option<Bytes>,
    ) -> Result<(), StateError> {
        let _alone = self.write_alone();
        let mut unmarked = Batch::new();
        unmarked.delete(Table::Pins, MARK);
        self.store.write(unmarked)?;
        // While the mark is missing, it is known that the pinset is incomplete.
        self.store.sync()?;
        self.replace_rows(entries)?;
        // Raft's import and cleanup empty the table directly, before they call this.
        let totals = totals_of(&*self.store)?;
        *self.totals() = totals;
        if let Some(mark) = mark {
            // The mark comes after the pins, in a batch of its own: a crash never keeps a later batch without the
            // earlier ones.
            let mut batch = Batch::new();
            batch.put(Table::Pins, MARK, mark);
            self.store.write(batch)?;
        }
        Ok(self.store.sync()?)
    }

    fn freeze(&self, visit: &mut VisitPin<'_>) -> Result<Option<Bytes>, StateError> {
        self.freeze_rows(|cid, row| cid.map_or(Ok(()), |cid| visit(&cid, pin_part(row))))
    }

    fn freeze_entries(&self, visit: &mut VisitEntry<'_>) -> Result<Option<Bytes>, StateError> {
        self.freeze_rows(|_, row| visit(row))
    }
}
