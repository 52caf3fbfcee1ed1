//! Lets many small pins share their round trips and syncs. Each pin that succeeds quickly adds a slot, so the slots double
//! with each round trip. They are gone as soon as slow pins fill the regular ones.

use super::{Flight, Kind, Tracker};
use cluster_types::Timestamp;
use std::time::Duration;

/// A pin is quick if it takes less than this: a few round trips between continents.
const QUICK: Duration = Duration::from_secs(1);

impl Tracker {
    /// Notes that a pin has succeeded.
    pub(super) fn grow_burst(&mut self, flight: &Flight, now: Timestamp) {
        if now.saturating_since(flight.since) < QUICK {
            self.burst = self.config.burst_pins.min(self.burst + 1);
        }
    }

    pub(super) fn end_burst_if_slow(&mut self, now: Timestamp) {
        let is_slow = |flight: &Flight| flight.kind == Kind::Pin && now.saturating_since(flight.since) >= QUICK;
        if self.burst > 0 && self.count(is_slow) >= self.config.concurrent_pins {
            self.burst = 0;
        }
    }

    /// Slots that no pin waits for are not saved up: the next pins can be large.
    pub(super) fn drop_unused_burst(&mut self) {
        if self.burst > 0 {
            self.burst = self.burst.min(self.count(|flight| flight.kind == Kind::Pin));
        }
    }
}
