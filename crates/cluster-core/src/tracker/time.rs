//! The clock for due times. They are stored on disk, so they are based on the wall clock. But the wall clock may be set
//! back, and pins must not wait until it has caught up again.

use cluster_types::Timestamp;

/// Microseconds since 1970 by the wall clock, plus the amount by which that was set back.
#[derive(Debug, Default)]
pub(super) struct Rising {
    latest: u64,
    /// By how much this clock is ahead of the wall clock.
    ahead: u64,
}

impl Rising {
    /// The time of this clock when the wall clock shows `wall`. It never goes back.
    pub(super) fn at(&mut self, wall: Timestamp) -> u64 {
        let wall = u64::try_from(wall.unix_nanos() / 1_000).unwrap_or(0);
        self.ahead = self.ahead.max(self.latest.saturating_sub(wall));
        self.latest = wall + self.ahead;
        self.latest
    }

    /// Continues from this time, unless it is in the past.
    pub(super) fn skip_to(&mut self, moment: u64) {
        self.latest = self.latest.max(moment);
    }

    /// What the wall clock will show at this time, as it is set now.
    pub(super) fn on_the_wall(&self, moment: u64) -> Timestamp {
        let micros = moment.saturating_sub(self.ahead);
        let secs = i64::try_from(micros / 1_000_000).unwrap_or(i64::MAX);
        Timestamp::from_unix(secs, u32::try_from(micros % 1_000_000).unwrap_or(0) * 1_000)
    }
}
