//! The state `dsstate` for a consensus that does not store pins itself.
//!
//! The table `Pins` has one row for each pin. The mark of the consensus is in a row that sorts before all pins, so that
//! a single scan reads both at the same moment. Only what is derived from all pins is kept in memory.

use super::listing;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::component::{PinsetChange, State, StateRead, VisitPin};
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_component::errors::StateError;
use cluster_component::tasks::lock_blocking;
use cluster_core::pinset::derived::Hook;
use cluster_core::pinset::totals::Totals;
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use cluster_types::{Cid, Pin, PinsetDigest, Placement};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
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

/// The smallest key that a pin can have.
const PINS: &[u8] = b"\x01";

/// The number of rows that are written or removed with one batch.
const STEP: usize = 5_000;

/// New stored forms by sort key; `None` removes the pin.
type Rows = BTreeMap<Bytes, Option<Vec<u8>>>;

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
        for (key, row) in rows {
            let before = self.store.get(Table::Pins, &key)?;
            hook.changed(&key, before.as_deref(), row.as_deref(), &mut batch);
            match row {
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

    fn totals(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock()
    }

    fn write_alone(&self) -> MutexGuard<'_, ()> {
        lock_blocking(&self.writing)
    }

    /// Writes these pins, and removes all others. As long as the pins come in the order of their keys, a pin that is in
    /// both the old and the new pinset can be read all the time.
    fn replace_pins(&self, pins: &mut dyn Iterator<Item = Result<Pin, StateError>>) -> Result<(), StateError> {
        let (mut batch, mut last) = (Rows::new(), Bytes::from_static(MARK));
        let mut before = Some(Before { store: &*self.store, ahead: VecDeque::new(), from: last.clone(), ended: false });
        for pin in pins {
            let pin = pin?;
            let key = Bytes::from(pin.cid.sort_key());
            if key <= last {
                self.remove_rest(before.take(), &mut batch)?;
            }
            if let Some(before) = &mut before {
                while let Some(gone) = before.next_up_to(&key)?.filter(|gone| *gone != key) {
                    batch.insert(gone, None);
                    self.write_if_large(&mut batch)?;
                }
            }
            batch.insert(key.clone(), Some(pin.to_proto()));
            self.write_if_large(&mut batch)?;
            last = key;
        }
        self.remove_rest(before, &mut batch)?;
        if batch.is_empty() { Ok(()) } else { Ok(self.write(batch, None)?) }
    }

    fn remove_rest(&self, before: Option<Before<'_>>, batch: &mut Rows) -> Result<(), StoreError> {
        let Some(mut before) = before else { return Ok(()) };
        while let Some(gone) = before.next()? {
            batch.insert(gone, None);
            self.write_if_large(batch)?;
        }
        Ok(())
    }

    fn write_if_large(&self, batch: &mut Rows) -> Result<(), StoreError> {
        if batch.len() < STEP { Ok(()) } else { self.write(std::mem::take(batch), None) }
    }
}

fn totals_of(store: &dyn Datastore) -> Result<Totals, StoreError> {
    let mut totals = Totals::default();
    store.scan(Table::Pins, Bound::Included(PINS), Bound::Unbounded, &mut |key, stored| {
        totals.add(key, stored);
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

impl StateRead for DsState {
    fn get(&self, cid: &Cid) -> Result<Option<Pin>, StateError> {
        let row = self.store.get(Table::Pins, &cid.sort_key())?;
        row.map(|row| pin(*cid, &row)).transpose()
    }

    fn contains(&self, cid: &Cid) -> Result<bool, StateError> {
        Ok(self.store.get(Table::Pins, &cid.sort_key())?.is_some())
    }

    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError> {
        let from = after.map_or_else(|| Bound::Included(PINS.to_vec()), |cid| Bound::Excluded(cid.sort_key()));
        listing::page(&*self.store, Table::Pins, from, limit, |key, row| {
            Some(Cid::from_sort_key(key).map_err(|e| damaged(hex::encode(key), e)).and_then(|cid| pin(cid, row)))
        })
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
    fn apply(&self, changes: &[PinsetChange], mark: Bytes) -> Result<(), StateError> {
        let _alone = self.write_alone();
        // If a pin changes twice, only the last change counts. So each row is read only once.
        let mut last = Rows::new();
        for change in changes {
            match change {
                PinsetChange::Pinned(pin) => drop(last.insert(pin.cid.sort_key().into(), Some(pin.to_proto()))),
                PinsetChange::Unpinned(cid) => drop(last.insert(cid.sort_key().into(), None)),
                PinsetChange::Resync => {}
            }
        }
        Ok(self.write(last, Some(mark))?)
    }

    fn mark(&self) -> Result<Option<Bytes>, StateError> {
        Ok(self.store.get(Table::Pins, MARK)?)
    }

    fn replace(
        &self,
        pins: &mut dyn Iterator<Item = Result<Pin, StateError>>,
        mark: Option<Bytes>,
    ) -> Result<(), StateError> {
        let _alone = self.write_alone();
        let mut unmarked = Batch::new();
        unmarked.delete(Table::Pins, MARK);
        self.store.write(unmarked)?;
        // While the mark is missing, it is known that the pinset is incomplete.
        self.store.sync()?;
        self.replace_pins(pins)?;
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
        let (mut mark, mut failed) = (None, None);
        self.store.scan(Table::Pins, Bound::Unbounded, Bound::Unbounded, &mut |key, row| {
            if key == MARK {
                mark = Some(Bytes::copy_from_slice(row));
                return ControlFlow::Continue(());
            }
            let visited = Cid::from_sort_key(key).map_err(|e| damaged(hex::encode(key), e));
            match visited.and_then(|cid| visit(&cid, row)) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => {
                    failed = Some(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        failed.map_or(Ok(mark), Err)
    }
}
