//! Measures how far this peer is behind the others: the time from hearing of a head until the head and everything below
//! it are here, durably.

use cluster_component::metrics::Metrics;
use cluster_component::ports::Clock;
use cluster_types::Cid;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most heads that are measured at a time. Further heads are fetched anyway, but not measured.
const HEADS_MAX: usize = 1_024;

/// How often the progress is logged while this peer is behind.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// The announced heads that are not completely here yet.
pub(crate) struct Following {
    heads: BTreeMap<Cid, Duration>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    /// When the progress was last logged, and how many pins this peer had then.
    told: Option<(Duration, u64)>,
    /// Whether any peer has announced its heads.
    heard: bool,
}

impl Following {
    pub(crate) fn new(metrics: Arc<Metrics>, clock: Arc<dyn Clock>) -> Self {
        Self { heads: BTreeMap::new(), metrics, clock, told: None, heard: false }
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Call this when heads were announced. Those that the replica wants are new.
    pub(crate) fn heard(&mut self, heads: &[Cid], is_wanted: impl Fn(&Cid) -> bool) {
        if heads.is_empty() {
            return;
        }
        let now = self.clock.now().mono;
        let is_first = !std::mem::replace(&mut self.heard, true);
        if is_first {
            self.told = Some((now, 0));
        }
        for head in heads.iter().filter(|head| is_wanted(head)) {
            if self.heads.len() < HEADS_MAX {
                self.heads.entry(*head).or_insert(now);
            }
        }
        self.update_metric();
        if is_first && !self.heads.is_empty() {
            self.received();
        }
    }

    /// Call this when something arrived that other peers have.
    pub(crate) fn received(&self) {
        if self.told.is_some() {
            self.metrics.note_catching_up(Some(self.clock.now().mono));
        }
    }

    /// Call this when everything that was received is durable. `under_way` returns the heads below which something is
    /// still missing.
    pub(crate) fn look(&mut self, under_way: impl Fn() -> BTreeSet<Cid>) {
        if self.heads.is_empty() {
            return;
        }
        let under_way = under_way();
        let (metrics, now) = (&self.metrics, self.clock.now().mono);
        self.heads.retain(|head, since| {
            let missing = under_way.contains(head);
            if !missing {
                metrics.convergence.observe(now.saturating_sub(*since).as_secs_f64());
            }
            missing
        });
        self.update_metric();
    }

    /// Logs the progress for the operator: always the first time that this peer has caught up, and later if it takes
    /// long.
    pub(crate) fn report(&mut self, pins: u64) {
        let Some(since) = self.heads.values().min() else {
            if self.told.take().is_some() {
                self.metrics.note_catching_up(None);
                tracing::info!(pins, "the pinset is in sync with the other peers");
            }
            return;
        };
        let (last, had) = self.told.unwrap_or((*since, 0));
        let now = self.clock.now().mono;
        if now >= last + LOG_EVERY && had != pins {
            self.told = Some((now, pins));
            tracing::info!(pins, "syncing the pinset from the other peers");
        }
    }

    /// Call this when no peer has this head: it is no longer measured.
    pub(crate) fn forget(&mut self, head: &Cid) {
        self.heads.remove(head);
        self.update_metric();
    }

    fn update_metric(&self) {
        self.metrics.follows_since(self.heads.values().min().copied());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_followed_until_nothing_below_it_is_missing() {
        let metrics = Arc::<Metrics>::default();
        let mut following = Following::new(Arc::clone(&metrics), Arc::new(cluster_testkit::ManualClock::default()));
        let now = Duration::from_secs(1);
        let head: Cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("a CID");

        following.heard(&[], |_| true);
        following.report(0);
        assert!(!metrics.is_catching_up(now) && !following.heard, "no peer has announced heads");
        following.heard(&[head], |_| true);
        following.look(|| BTreeSet::from([head]));
        following.report(0);
        assert!(metrics.lag(now) == now && metrics.is_catching_up(now));
        assert_eq!(metrics.convergence.get_sample_count(), 0);
        following.look(BTreeSet::new);
        following.report(1);
        assert!(!metrics.is_catching_up(now));

        assert_eq!((metrics.lag(now), metrics.convergence.get_sample_count()), (Duration::ZERO, 1));
        following.heard(&[head], |_| true);
        following.received();
        assert!(!metrics.is_catching_up(now), "later announcements do not count");
    }
}
