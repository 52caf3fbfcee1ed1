//! Keeps searches for content that nobody has from delaying other pins. An attempt that waits for blocks is a *search*,
//! and can hold its slot for minutes.
//!
//! Repairs have slots of their own, which the searches of other pins do not occupy. And while searches hold half of the
//! slots, every waiting pin gets a short attempt out of turn, the latest first. Content that is here or at another
//! member arrives at once, so that attempt succeeds. Otherwise it is cancelled, and the pin keeps its place in the
//! queue.

use super::{Effect, Flight, Kind, Tracker, Window, read, refill};
use crate::tracker::row::Class;
use cluster_types::store::{DatastoreRead, StoreError};
use cluster_types::{Cid, Timestamp};
use std::collections::VecDeque;
use std::time::Duration;

/// An attempt that has received nothing for this long is a search. A short attempt is cancelled then.
const SEARCH_AFTER: Duration = Duration::from_secs(2);

/// A short attempt that has received blocks is cancelled only after this time without further ones.
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// Short attempts at a time. Each is one request that waits at the daemon.
const SHORT_ATTEMPTS_MAX: usize = 32;

/// How many of the latest pins are remembered. The others get their attempt in the order of the queue.
const LATEST_MAX: usize = 1_024;

/// The rest after a round through the queue, in microseconds: at least this, and this multiple of the length of the
/// round.
const REST_MIN: u64 = 30_000_000;
const REST: u64 = 4;

/// The queues, in the order of a round.
const ROUND: [Class; 4] = [Class::Repair, Class::Kept, Class::Priority, Class::Normal];

/// For how long an attempt has received no blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Idle {
    /// The time since the last block, or since the attempt began.
    pub span: Duration,
    /// Whether the attempt has come further than the one before it.
    pub has_advanced: bool,
}

/// The slots that a piece of work uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    Unpins,
    Pins,
    Repairs,
    OutOfTurn,
}

impl Lane {
    pub(super) fn of(class: Class) -> Self {
        match class {
            Class::Unpin => Self::Unpins,
            Class::Repair => Self::Repairs,
            Class::Priority | Class::Normal | Class::Kept => Self::Pins,
        }
    }
}

/// Which pins get a short attempt next.
#[derive(Debug, Default)]
pub(super) struct Skipping {
    /// The pins that were queued last. Many of them are pinned by now.
    latest: VecDeque<Cid>,
    round: Option<Round>,
    /// No round begins before this time.
    rests_until: u64,
}

/// One pass through the pins that were due when it began.
#[derive(Debug)]
struct Round {
    begun: u64,
    /// The index of the current queue in [`ROUND`].
    queue: usize,
    window: Window,
}

impl Skipping {
    pub(super) fn note_queued(&mut self, cid: Cid) {
        if self.latest.len() == LATEST_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back(cid);
    }

    fn next(&mut self, now: u64, store: &dyn DatastoreRead) -> Result<Option<Cid>, StoreError> {
        if let Some(cid) = self.latest.pop_back() {
            return Ok(Some(cid));
        }
        if now < self.rests_until {
            return Ok(None);
        }
        let round = self.round.get_or_insert_with(|| Round { begun: now, queue: 0, window: Window::new() });
        while let Some(class) = ROUND.get(round.queue) {
            if let Some((_, cid)) = round.window.ahead.pop_front() {
                return Ok(Some(cid));
            }
            if refill(&mut round.window, *class, round.begun, store)? == 0 {
                (round.queue, round.window) = (round.queue + 1, Window::new());
            }
        }
        self.rests_until = now + (REST * (now - round.begun)).max(REST_MIN);
        self.round = None;
        Ok(None)
    }
}

impl Tracker {
    /// Notes which attempts are searches, and cancels the short ones among them. Call it about once a second. `idle`
    /// returns `None` for an attempt that is not waiting for the daemon to pin.
    pub fn note_searches(&mut self, idle: impl Fn(&Cid) -> Option<Idle>, effects: &mut Vec<Effect>) {
        self.flights.retain(|op, flight| {
            let idle =
                idle(&flight.cid).filter(|_| flight.kind == Kind::Pin && !flight.is_answered).unwrap_or_default();
            let is_short = flight.lane == Lane::OutOfTurn;
            flight.is_searching = idle.span >= if idle.has_advanced { PAUSE_MAX } else { SEARCH_AFTER };
            let is_cancelled = is_short && flight.is_searching;
            if is_cancelled {
                self.by_cid.remove(&flight.cid);
                effects.push(Effect::Abort(*op));
            }
            !is_cancelled
        });
        if self.flights.is_empty() {
            // The queue has nothing that is due.
            self.skipping = Skipping::default();
        }
    }

    /// Whether a pin has a short attempt out of turn.
    #[must_use]
    pub fn is_out_of_turn(&self, cid: &Cid) -> bool {
        self.by_cid.get(cid).and_then(|op| self.flights.get(op)).is_some_and(|flight| flight.lane == Lane::OutOfTurn)
    }

    pub(super) fn has_room(&self, lane: Lane) -> bool {
        let is_transfer = |flight: &Flight| matches!(flight.lane, Lane::Pins | Lane::Repairs) && !flight.is_searching;
        match lane {
            Lane::Unpins => self.count(|flight| flight.lane == lane) < self.config.concurrent_unpins,
            Lane::OutOfTurn => self.count(|flight| flight.lane == lane) < SHORT_ATTEMPTS_MAX,
            Lane::Pins | Lane::Repairs => {
                self.count(|flight| flight.lane == lane || is_transfer(flight))
                    < self.config.concurrent_pins + self.burst
            }
        }
    }

    /// Starts short attempts, if searches keep pins waiting.
    pub(super) fn begin_out_of_turn(
        &mut self,
        now: Timestamp,
        store: &dyn DatastoreRead,
        effects: &mut Vec<Effect>,
    ) -> Result<(), StoreError> {
        let is_full = !self.has_room(Lane::Pins) || !self.has_room(Lane::Repairs);
        if !is_full || 2 * self.count(|flight| flight.is_searching) < self.config.concurrent_pins {
            return Ok(());
        }
        let (_, latest) = self.queue(now);
        while self.has_room(Lane::OutOfTurn) {
            let Some(cid) = self.skipping.next(latest, store)? else { break };
            if !self.by_cid.contains_key(&cid)
                && let Some((class, due)) = read(store, &cid)?.and_then(|row| row.waiting)
                && class != Class::Unpin
                && due <= latest
            {
                self.start(now, (class, Lane::OutOfTurn), (due, cid), effects);
            }
        }
        Ok(())
    }

    /// How many such pieces of work the daemon is doing.
    pub(super) fn count(&self, is_wanted: impl Fn(&Flight) -> bool) -> usize {
        self.flights.values().filter(|flight| !flight.is_answered && is_wanted(flight)).count()
    }
}
