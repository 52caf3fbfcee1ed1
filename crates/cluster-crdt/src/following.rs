//! Reports how far this peer is behind the others: the time from hearing of changes until they are here, durably.

use cluster_component::metrics::Metrics;
use std::sync::Arc;
use std::time::Duration;

/// How often the progress is logged while this peer is behind.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// In a busy cluster, something is always on its way. So the initial sync also ends when all that was heard in this
/// time after its beginning is here.
const INITIAL: Duration = Duration::from_secs(1);

/// All times are monotonic.
pub(crate) struct Following {
    metrics: Arc<Metrics>,
    /// When the sync began that the operator is waiting for.
    begun: Option<Duration>,
    /// When the progress was last logged, and how many pins this peer had then.
    logged: (Duration, u64),
    /// Whether any peer has announced something.
    has_heard: bool,
}

impl Following {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, begun: None, logged: (Duration::ZERO, 0), has_heard: false }
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Call this after an announcement.
    pub(crate) fn heard(&mut self, behind_since: Option<Duration>, now: Duration) {
        if !std::mem::replace(&mut self.has_heard, true) {
            self.begun = Some(now);
            behind_since.into_iter().for_each(|_| self.received(now));
        }
        behind_since.into_iter().for_each(|since| self.metrics.follows_since(Some(since)));
    }

    /// Call this when something arrived that other peers have.
    pub(crate) fn received(&self, now: Duration) {
        if self.begun.is_some() {
            self.metrics.note_catching_up(Some(now));
        }
    }

    /// Call this when everything that was received is durable. It logs the progress for the operator: always the first
    /// time that this peer has caught up, and later if it takes long.
    pub(crate) fn report(&mut self, behind_since: Option<Duration>, pins: u64, now: Duration) {
        self.metrics.follows_since(behind_since);
        let is_done =
            |begun: &mut Duration| behind_since.is_none_or(|since| since > *begun + INITIAL && now < since + INITIAL);
        if self.begun.take_if(is_done).is_some() {
            self.metrics.note_catching_up(None);
            tracing::info!(pins, "the pinset is in sync with the other peers");
        }
        if let Some(since) =
            behind_since.filter(|since| now >= self.logged.0.max(*since) + LOG_EVERY && self.logged.1 != pins)
        {
            self.begun.get_or_insert(since);
            self.logged = (now, pins);
            tracing::info!(pins, "syncing the pinset from the other peers");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_initial_sync_ends_when_only_new_changes_are_missing() {
        let (metrics, at) = (Arc::<Metrics>::default(), Duration::from_secs);
        let mut following = Following::new(Arc::clone(&metrics));
        following.report(None, 0, at(1));
        assert!(!metrics.is_catching_up(at(1)), "no peer has announced anything");

        following.heard(Some(at(1)), at(1));
        following.report(Some(at(1)), 5, at(4));
        assert_eq!((metrics.lag(at(4)), metrics.is_catching_up(at(4))), (at(3), true));
        following.report(Some(at(5)), 9, at(5));
        assert!(!metrics.is_catching_up(at(5)));
        following.report(None, 9, at(6));
        assert_eq!(metrics.lag(at(6)), Duration::ZERO);
    }
}
