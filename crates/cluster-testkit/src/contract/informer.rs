//! What every [`Informer`] must do.

use cluster_component::component::Informer;
use cluster_component::ports::Clock;
use cluster_types::{Metric, PeerId};

/// Runs the suite with an informer of the peer `me`, which must be able to measure. In the middle of the suite, `fail`
/// takes away what the informer measures with, such as the daemon. `None`: it needs nothing that can fail.
///
/// # Panics
/// When the informer violates the contract.
pub async fn run(informer: &dyn Informer, me: PeerId, clock: &dyn Clock, fail: Option<&dyn Fn()>) {
    assert!(!informer.key().is_empty());
    let metrics = informer.metrics().await;
    assert!(!metrics.is_empty(), "no metric at all");
    for metric in &metrics {
        assert!(metric.valid, "{} is not valid", metric.name);
        assert_eq!(metric.peer, me);
        assert!(!metric.name.is_empty() && metric.expire > clock.now().wall, "{metric:?} is unnamed or expired");
    }
    let Some(fail) = fail else { return };

    // A metric that can no longer be measured is still returned, but marked as invalid, so that nobody uses it.
    fail();
    let failed = informer.metrics().await;
    let names = |metrics: &[Metric]| metrics.iter().map(|metric| metric.name.clone()).collect::<Vec<_>>();
    assert_eq!(names(&failed), names(&metrics));
    assert!(failed.iter().all(|metric| !metric.valid), "{failed:?} must be invalid");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ManualClock;
    use async_trait::async_trait;
    use cluster_types::Timestamp;
    use std::time::Duration;

    /// An informer that repeats what it once measured.
    struct Stale(Metric);

    #[async_trait]
    impl Informer for Stale {
        fn key(&self) -> &'static str {
            "stale"
        }

        async fn metrics(&self) -> Vec<Metric> {
            vec![self.0.clone()]
        }
    }

    #[tokio::test]
    #[should_panic(expected = "must be invalid")]
    async fn an_informer_that_ignores_a_failure_fails_the_suite() {
        let (me, clock) = (PeerId::random(), ManualClock::default());
        let metric = Metric {
            name: "stale".into(),
            peer: me,
            value: "1".into(),
            expire: clock.now().wall.saturating_add(Duration::from_secs(30)),
            valid: true,
            weight: 1,
            partitionable: false,
            received_at: Timestamp::ZERO,
        };

        run(&Stale(metric), me, &clock, Some(&|| {})).await;
    }
}
