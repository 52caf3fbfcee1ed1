//! The schedule of the scrub, which reads and hashes all copies of a peer once per interval: when a pass begins, how
//! fast it reads, and when it is overdue.

use cluster_types::Timestamp;
use std::time::Duration;

/// The first pass begins this long after the first start, so that it does not compete with the work of a start.
const FIRST_AFTER: Duration = Duration::from_secs(60 * 60);

/// A pass is overdue no earlier than this after its time, however short the interval is.
const GRACE_MIN: Duration = Duration::from_secs(60);

/// The lowest rate of a pass. It is a few percent of what a hard disk can read.
const BYTES_PER_SECOND_MIN: u64 = 4 << 20;

/// Each copy counts as this many bytes in addition to its own, for the lookups and seeks that it needs.
pub const COPY_BYTES: u64 = 64 << 10;

/// The times that decide about the next pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// The time between the beginnings of two passes.
    pub interval: Duration,
    /// When the peer first ran with a scrub.
    pub since: Timestamp,
    /// When the last full pass began and ended.
    pub last_pass: Option<(Timestamp, Timestamp)>,
}

impl Schedule {
    /// The time until the next pass. If the clock was set back, the times are unknown, and a pass is due.
    #[must_use]
    pub fn wait(&self, now: Timestamp) -> Duration {
        let (from, span) = match self.last_pass {
            Some((began, _)) => (began, self.interval),
            None => (self.since, self.interval.min(FIRST_AFTER)),
        };
        if from > now { Duration::ZERO } else { from.saturating_add(span).saturating_since(now) }
    }

    /// Whether no pass has ended for one and a half intervals.
    #[must_use]
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        let last = self.last_pass.map_or(self.since, |(_, ended)| ended);
        now.saturating_since(last) > self.interval.saturating_add((self.interval / 2).max(GRACE_MIN))
    }

    /// The rate at which a pass over this many bytes and pins takes at most half of the interval.
    #[must_use]
    pub fn bytes_per_second(&self, bytes: u64, pins: u64) -> u64 {
        let total = u128::from(bytes) + u128::from(pins) * u128::from(COPY_BYTES);
        let needed = total * 2_000 / self.interval.as_millis().max(1);
        u64::try_from(needed).unwrap_or(u64::MAX).max(BYTES_PER_SECOND_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3_600;

    fn day(number: i64) -> Timestamp {
        Timestamp::from_unix(number * 24 * 3_600, 0)
    }

    fn monthly(last_pass: Option<(i64, i64)>) -> Schedule {
        let last_pass = last_pass.map(|(began, ended)| (day(began), day(ended)));
        Schedule { interval: Duration::from_secs(30 * DAY), since: day(100), last_pass }
    }

    #[test]
    fn a_pass_begins_one_interval_after_the_beginning_of_the_last_one() {
        assert_eq!(monthly(None).wait(day(100)), FIRST_AFTER);
        let waits = [120, 140, 500, 3].map(|now| monthly(Some((110, 115))).wait(day(now)).as_secs() / DAY);
        assert_eq!(waits, [20, 0, 0, 0]);
    }

    #[test]
    fn a_scrub_is_overdue_after_one_and_a_half_intervals() {
        assert_eq!([145, 146].map(|now| monthly(None).is_overdue(day(now))), [false, true]);
        assert_eq!([160, 161].map(|now| monthly(Some((110, 115))).is_overdue(day(now))), [false, true]);
    }

    #[test]
    fn a_large_store_is_read_in_half_of_the_interval() {
        assert_eq!(monthly(None).bytes_per_second(1 << 30, 1_000), BYTES_PER_SECOND_MIN);
        assert_eq!(monthly(None).bytes_per_second(15 * DAY * 100_000_000, 0), 100_000_000);
    }
}
