//! Collects the metrics that are published together, so that they take one message. Each message costs every other
//! peer a signature check.

use super::wire;
use cluster_component::ports::{Clock, PubSub, Topic, sleep};
use cluster_types::Metric;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// In smaller clusters, bundles would save less than their delay is worth.
const MEMBERS_MIN: usize = 8;

/// How long a metric waits for others. Some informers must ask the IPFS daemon first.
const COLLECTED_FOR: Duration = Duration::from_millis(100);

/// For this time after a message of a peer that cannot read bundles, none are sent. It covers a restart of that peer.
const SUSPENDED_FOR: Duration = Duration::from_secs(3_600);

/// The most metrics in a bundle, and the most bytes in the name and value of one. So a bundle stays below the size
/// limit of messages.
const METRICS_MAX: usize = 16;
const TEXT_MAX: usize = 3_072;

/// The metrics that wait for their message.
#[derive(Default)]
pub(super) struct Bundles {
    waiting: Mutex<Vec<Metric>>,
    added: Notify,
    /// By the monotonic clock.
    suspended_until: Mutex<Duration>,
}

impl Bundles {
    /// Notes a peer that would read only the first metric of a bundle.
    pub(super) fn suspend(&self, now: Duration) {
        *self.suspended_until.lock() = now + SUSPENDED_FOR;
    }

    /// Adds a metric to the next bundle, or returns it if it must be sent on its own.
    pub(super) fn add(&self, metric: Metric, members: usize, now: Duration) -> Option<Metric> {
        let mut waiting = self.waiting.lock();
        waiting.retain(|earlier| earlier.name != metric.name);
        let fits = waiting.len() < METRICS_MAX && metric.name.len() + metric.value.len() <= TEXT_MAX;
        if !fits || members < MEMBERS_MIN || now < *self.suspended_until.lock() {
            return Some(metric);
        }
        waiting.push(metric);
        self.added.notify_one();
        None
    }

    /// Publishes bundles until it is dropped.
    pub(super) async fn keep_publishing(&self, pubsub: &dyn PubSub, topic: Topic, clock: &dyn Clock) {
        loop {
            self.added.notified().await;
            sleep(clock, COLLECTED_FOR).await;
            let mut metrics = std::mem::take(&mut *self.waiting.lock());
            // A peer of the reference that nobody has heard yet gets at least the ping.
            metrics.sort_by_key(|metric| metric.name != "ping");
            if let [first, more @ ..] = &metrics[..]
                && let Err(error) = pubsub.publish(&topic, wire::encode(first, more).into()).await
            {
                tracing::warn!(%error, "cannot publish the metrics of this peer");
            }
        }
    }
}
