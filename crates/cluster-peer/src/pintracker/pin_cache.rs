//! A cache of the pins on which work begins next: those that changed a moment ago, and those that follow in the pinset
//! after the one that was read last. Without it, a long queue takes about half as long again.

use super::recent::Recent;
use cluster_component::component::StateRead;
use cluster_component::errors::StateError;
use cluster_component::tasks::lock_blocking;
use cluster_types::{Cid, Pin};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

/// The size of one generation of the cache, in pins of a few hundred bytes each. There are two generations.
const GENERATION_MAX: usize = 4_096;

/// The number of pins that are read together.
const AHEAD: usize = 64;

/// After this many pins in a row that did not follow the one before, no pins are read ahead, since the next ones will
/// probably not follow either.
const STRAYS_MAX: u32 = 4;

/// After that, reading ahead is retried once in this many pins.
const STRAYS_BETWEEN: u32 = 256;

/// Returns the pins for work that is about to begin. A pin may be out of date if its change has not been published yet.
pub(super) struct PinCache {
    state: Arc<dyn StateRead>,
    known: Mutex<Known>,
}

struct Known {
    pins: Recent<Cid, Arc<Pin>>,
    /// The last pin that was read.
    last: Option<Cid>,
    /// How many pins in a row did not follow the one before.
    strays: u32,
}

impl Known {
    fn new() -> Self {
        Self { pins: Recent::new(GENERATION_MAX), last: None, strays: 0 }
    }

    fn may_follow(&self) -> bool {
        self.strays < STRAYS_MAX || self.strays.is_multiple_of(STRAYS_BETWEEN)
    }
}

impl PinCache {
    pub(super) fn new(state: Arc<dyn StateRead>) -> Self {
        Self { state, known: Mutex::new(Known::new()) }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        lock_blocking(&self.known)
    }

    /// Adds a pin that has just changed, since work on it may begin soon.
    pub(super) fn note(&self, pin: Arc<Pin>) {
        self.known().pins.insert(pin.cid, pin);
    }

    /// Removes a pin that has changed.
    pub(super) fn forget(&self, cid: &Cid) {
        self.known().pins.remove(cid);
    }

    /// Empties the cache, because it is not known which pins have changed.
    pub(super) fn forget_all(&self) {
        *self.known() = Known::new();
    }

    /// Removes a pin from the cache and returns it. If it is not in the cache, it is read from the pinset.
    pub(super) fn take(&self, cid: &Cid) -> Result<Option<Arc<Pin>>, StateError> {
        let mut known = self.known();
        self.read(&mut known, cid)?;
        Ok(known.pins.remove(cid))
    }

    /// Reads those of these pins that are not in the cache.
    pub(super) fn read_ahead(&self, cids: &[Cid]) {
        for cid in cids {
            let _take_reports_errors = self.read(&mut self.known(), cid);
        }
    }

    /// The lock is held while pins are read, so that a change which is reported meanwhile is applied to the cache after
    /// them.
    fn read(&self, known: &mut Known, cid: &Cid) -> Result<(), StateError> {
        if known.pins.get(cid).is_some() {
            return Ok(());
        }
        if known.may_follow() {
            let page = self.state.page(known.last.as_ref(), AHEAD)?;
            if page.iter().any(|pin| pin.cid == *cid) {
                known.last = page.last().map(|pin| pin.cid);
                known.strays = 0;
                page.into_iter().for_each(|pin| known.pins.insert(pin.cid, Arc::new(pin)));
                return Ok(());
            }
        }
        known.last = Some(*cid);
        known.strays = known.strays.saturating_add(1);
        self.state.get(cid)?.into_iter().for_each(|pin| known.pins.insert(pin.cid, Arc::new(pin)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::dsstate::DsState;
    use bytes::Bytes;
    use cluster_component::component::{PinsetChange, State};
    use cluster_datastore::MemoryStore;
    use cluster_testkit::contract::{cid, pin};

    /// A pinset, its CIDs in the listing order, and a cache for it.
    fn pinset(count: u64) -> (Arc<DsState>, Vec<Cid>, PinCache) {
        let state = Arc::new(DsState::empty(MemoryStore::volatile()));
        let changes: Vec<PinsetChange> =
            (0..count).map(|number| PinsetChange::Pinned(Arc::new(pin(number, "")))).collect();
        state.apply(&changes, Bytes::new()).expect("applied");
        let cids = state.page(None, 1_000).expect("read").iter().map(|pin| pin.cid).collect();
        let pin_cache = PinCache::new(Arc::clone(&state) as Arc<dyn StateRead>);
        (state, cids, pin_cache)
    }

    fn unpin(state: &DsState, cid: Cid) {
        state.apply(&[PinsetChange::Unpinned(cid)], Bytes::new()).expect("applied");
    }

    #[test]
    fn each_pin_is_found_in_order_or_not() {
        let (_, cids, pin_cache) = pinset(1_000);
        let found = |cid: &Cid| pin_cache.take(cid).expect("read").is_some_and(|pin| pin.cid == *cid);
        assert!(cids.iter().all(found));
        assert!(cids.iter().rev().all(found));
        assert!(cids.iter().step_by(10).all(found));
        assert_eq!(pin_cache.take(&cid(5_000)).expect("read"), None);
    }

    #[test]
    fn following_pins_are_read_ahead_and_evicted_when_they_change() {
        let (state, cids, pin_cache) = pinset(100);
        pin_cache.take(&cids[0]).expect("read").expect("there");
        cids[1..4].iter().for_each(|cid| unpin(&state, *cid));

        assert!(pin_cache.take(&cids[1]).expect("read").is_some(), "it was read with the first");
        pin_cache.forget(&cids[2]);
        assert_eq!(pin_cache.take(&cids[2]).expect("read"), None);
        pin_cache.forget_all();
        assert_eq!(pin_cache.take(&cids[3]).expect("read"), None);
    }

    #[test]
    fn a_notified_pin_is_served_from_the_cache() {
        let (_, cids, pin_cache) = pinset(100);
        pin_cache.take(&cids[0]).expect("read").expect("there");
        let changed = Arc::new(Pin { max_depth: 0, ..pin(7, "") });
        pin_cache.note(Arc::clone(&changed));
        assert_eq!(pin_cache.take(&changed.cid).expect("read"), Some(changed));
    }
}
