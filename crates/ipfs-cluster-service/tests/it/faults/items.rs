//! CIDs that many clients write and read at the same time. The events of each CID are checked: could they have come
//! from a single copy?

use cluster_testkit::Chance;
use cluster_testkit::history::{Event, Op, is_linearizable};
use std::collections::BTreeMap;

/// Number of CIDs in use at a time. There are few, so that clients share them.
const AT_ONCE: usize = 4;

/// A CID with this many events is no longer used, because the check only works for short histories.
const EVENTS_MAX: usize = 60;

/// The number of the first shared CID.
pub(super) const FIRST: u64 = 1 << 40;

/// The events of each CID.
pub(super) struct Items {
    /// CIDs in use.
    open: Vec<u64>,
    next: u64,
    events: BTreeMap<u64, Vec<Event>>,
}

impl Items {
    pub(super) fn new() -> Self {
        let open: Vec<u64> = (FIRST..).take(AT_ONCE).collect();
        Self { next: FIRST + AT_ONCE as u64, open, events: BTreeMap::new() }
    }

    /// Chooses a CID to work on.
    pub(super) fn any(&mut self, chance: &Chance) -> u64 {
        let place = chance.place(self.open.len());
        if self.events.get(&self.open[place]).is_some_and(|events| events.len() >= EVENTS_MAX) {
            self.open[place] = self.next;
            self.next += 1;
        }
        self.open[place]
    }

    pub(super) fn note(&mut self, item: u64, event: Event) {
        self.events.entry(item).or_default().push(event);
    }

    /// All CIDs with events.
    pub(super) fn known(&self) -> Vec<u64> {
        self.events.keys().copied().collect()
    }

    /// Returns the CIDs that are no longer used, and forgets them.
    pub(super) fn take_left(&mut self) -> Vec<u64> {
        let left = self.known().into_iter().filter(|item| !self.open.contains(item)).collect::<Vec<_>>();
        left.iter().for_each(|item| drop(self.events.remove(item)));
        left
    }

    /// Checks that all events could have come from a single copy. Also checks that an impossible event would be
    /// noticed.
    pub(super) fn check(&self) -> Result<(), String> {
        for (item, events) in &self.events {
            let events = that_matter(events);
            if !is_linearizable(&events) {
                return Err(format!("CID {}: the history is not linearizable: {events:#?}", item - FIRST));
            }
            let mut wrong = events.clone();
            if let Some(read) = wrong.iter_mut().rev().find(|event| matches!(event.op, Op::Read(_))) {
                read.op = Op::Read(Some(u64::MAX));
                assert!(!is_linearizable(&wrong), "a value that was never written is detected");
            }
        }
        Ok(())
    }
}

/// Leaves out writes whose result is unknown and whose value nobody has read. They may never have happened, and the
/// check is faster without them.
fn that_matter(events: &[Event]) -> Vec<Event> {
    let read = |value| events.iter().any(|event| event.op == Op::Read(value));
    let matters = |event: &&Event| match event.op {
        Op::Write(value) => event.answered.is_some() || read(value),
        Op::Read(_) => true,
    };
    events.iter().filter(matters).copied().collect()
}
