//! When a peer sends its pings and renews its metrics. It does both together if it can, so that they share a message.

use std::time::Duration;

/// The times of the pings, by the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Heartbeat {
    pub(super) start: Duration,
    pub(super) interval: Duration,
}

impl Heartbeat {
    pub(super) fn next_ping(self, now: Duration) -> Duration {
        self.last_ping(now).saturating_add(self.interval)
    }

    /// When to renew a metric that is valid for `ttl` from now: after half of that, or with the last ping until then. A
    /// ping that is slightly later counts too, because measuring has used up a part of the lifetime.
    pub(super) fn renewal(self, now: Duration, ttl: Duration) -> Duration {
        let due = now + ttl / 2;
        Some(self.last_ping(due + ttl / 50)).filter(|ping| *ping > now).unwrap_or(due)
    }

    fn last_ping(self, until: Duration) -> Duration {
        let since = until.saturating_sub(self.start).as_nanos() % self.interval.as_nanos().max(1);
        until - Duration::from_nanos(u64::try_from(since).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_renewed_with_a_ping_unless_that_is_too_late() {
        let beat = Heartbeat { start: Duration::from_secs(1), interval: Duration::from_secs(15) };
        let renewal = |now, ttl| beat.renewal(Duration::from_millis(now), Duration::from_millis(ttl)).as_millis();

        assert_eq!(beat.next_ping(Duration::from_millis(16_002)), Duration::from_secs(31));
        assert_eq!([renewal(1_000, 29_990), renewal(1_300, 30_000), renewal(9_000, 30_000)], [16_000; 3]);
        assert_eq!([renewal(1_000, 10_000), renewal(1_000, 100_000)], [6_000, 46_000]);
    }
}
