//! The monitor `pubsubmon`, which exchanges metrics by pubsub, and its configuration (section `monitor.pubsubmon`).
//!
//! The metrics of a peer whose clock differs from ours are as valid as any others. The difference is available as a
//! metric of its own, `clock_skew`, which is computed here and never published.

use super::bundles::Bundles;
use super::wire;
use crate::placement::Notes;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::{Component, PeerMonitor};
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_component::errors::{NetError, StartError};
use cluster_component::ports::{Clock, Message, PubSub, Topic, sleep};
use cluster_component::tasks::TaskScope;
use cluster_core::monitor::{ClockOf, Metrics, Skew};
use cluster_types::{Alert, GoDuration, Metric, MetricName, PeerId, Time};
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;

/// The number of alerts that wait for a slow listener. It misses the oldest if there are more.
const ALERTS_BEHIND_MAX: usize = 256;

/// The metric that reports by how much the clock of a peer is ahead of ours.
const CLOCK_SKEW: &str = "clock_skew";

/// How often the monitor checks for expired metrics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PubsubmonConfig {
    /// How often the monitor checks whether metrics of other peers have expired. Required, as in the reference. Default
    /// `15s`.
    #[serde(default)]
    pub check_interval: GoDuration,
}

impl Default for PubsubmonConfig {
    fn default() -> Self {
        Self { check_interval: GoDuration::from_secs(15) }
    }
}

impl ComponentConfig for PubsubmonConfig {
    const SECTION: Section = Section::Monitor;
    const KEY: &'static str = "pubsubmon";

    fn validate(&self) -> Result<(), ConfigError> {
        if self.check_interval.0 <= 0 {
            return Err(ConfigError::new("pubsubmon.check_interval", "pubsubmon.check_interval too low"));
        }
        Ok(())
    }
}

/// If a check is this late, the process was suspended in the meantime and has received no metrics.
const ASLEEP_FROM: Duration = Duration::from_secs(10);

/// How long others then have to be heard again, before they count as silent.
const AWAKE_AFTER: Duration = Duration::from_secs(45);

/// What [`PubsubMonitor::new`] needs.
#[allow(missing_debug_implementations)] // Its fields are trait objects that need not implement `Debug`.
pub struct Parts {
    /// The ID of this peer.
    pub me: PeerId,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Sends and receives the metrics.
    pub pubsub: Arc<dyn PubSub>,
}

/// The monitor `pubsubmon`.
pub struct PubsubMonitor {
    config: PubsubmonConfig,
    me: PeerId,
    clock: Arc<dyn Clock>,
    pubsub: Arc<dyn PubSub>,
    metrics: Mutex<Metrics>,
    bundles: Bundles,
    alerts: broadcast::Sender<Alert>,
    ignores_raft_peers: bool,
}

impl fmt::Debug for PubsubMonitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PubsubMonitor").field("config", &self.config).finish_non_exhaustive()
    }
}

impl PubsubMonitor {
    /// A monitor that has no metrics yet.
    #[must_use]
    pub fn new(config: PubsubmonConfig, parts: Parts) -> Self {
        let (alerts, _) = broadcast::channel(ALERTS_BEHIND_MAX);
        let Parts { me, clock, pubsub } = parts;
        let (metrics, bundles) = Default::default();
        Self { config, me, clock, pubsub, metrics, bundles, alerts, ignores_raft_peers: false }
    }

    /// Ignores the pings of raft peers. A crdt peer would take one with the same secret for a member, and allocate pins
    /// to it.
    #[must_use]
    pub fn without_raft_peers(self) -> Self {
        Self { ignores_raft_peers: true, ..self }
    }

    fn metrics(&self) -> MutexGuard<'_, Metrics> {
        self.metrics.lock()
    }

    async fn check(self: Arc<Self>) {
        let interval = self.config.check_interval.get();
        let mut deaf_until = Duration::ZERO;
        loop {
            let due = self.clock.now().mono + interval;
            sleep(&*self.clock, interval).await;
            let now = self.clock.now();
            if now.mono > due + ASLEEP_FROM {
                deaf_until = now.mono + AWAKE_AFTER;
            }
            if now.mono < deaf_until {
                continue;
            }
            for metric in self.metrics().expired(now) {
                let _nobody_listens = self.alerts.send(Alert { metric, triggered_at: now.wall });
            }
        }
    }

    /// Receives the metrics of other peers. A peer can only report metrics of its own: others are dropped. (The
    /// reference accepts them.)
    async fn listen(self: Arc<Self>, mut messages: BoxStream<'static, Message>) {
        while let Some(message) = messages.next().await {
            match wire::decode(&message.data) {
                Ok((first, more)) => {
                    if more.is_none() {
                        self.bundles.suspend(self.clock.now().mono);
                    }
                    std::iter::once(first)
                        .chain(more.unwrap_or_default())
                        .for_each(|metric| self.hear(message.from, metric));
                }
                Err(error) => tracing::debug!(peer = %message.from, %error, "invalid metric message"),
            }
        }
    }

    fn hear(&self, from: PeerId, metric: Metric) {
        if self.ignores_raft_peers && metric.name == "ping" && Notes::of(&metric.value).raft {
            tracing::debug!(peer = %from, "ignored the ping of a raft peer");
        } else if metric.peer == from {
            self.take(metric, ClockOf::Sender);
        } else {
            tracing::debug!(%from, about = %metric.peer, "dropped a metric that a peer sent for another peer");
        }
    }

    async fn publish_bundles(self: Arc<Self>) {
        self.bundles.keep_publishing(&*self.pubsub, topic(), &*self.clock).await;
    }

    fn take(&self, metric: Metric, clock: ClockOf) {
        let peer = metric.peer;
        if let Some(skew) = self.metrics().add(metric, clock, self.clock.now()) {
            let ahead = GoDuration(skew.ahead_nanos);
            tracing::warn!(%peer, %ahead, "the clock of a peer differs from ours: synchronize the clocks");
        }
    }

    fn skews(&self, now: Time) -> BTreeMap<PeerId, Metric> {
        let metric = |(peer, skew): (PeerId, Skew)| {
            let metric = Metric {
                name: CLOCK_SKEW.into(),
                peer,
                value: GoDuration(skew.ahead_nanos).to_string(),
                expire: now.wall.saturating_add(skew.counts_for(now)),
                valid: true,
                weight: skew.ahead_nanos,
                partitionable: false,
                received_at: now.wall,
            };
            (peer, metric)
        };
        self.metrics().skews(now).into_iter().map(metric).collect()
    }
}

/// The pubsub topic for metrics. As in the reference: the same name.
fn topic() -> Topic {
    Topic("monitor.metrics".into())
}

#[async_trait]
impl Component for PubsubMonitor {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        // This peer's own metrics were stored when they were published.
        let me = self.me;
        let messages = self.pubsub.subscribe(&topic(), Arc::new(|_| true)).filter(move |m| ready(m.from != me)).boxed();
        tasks.spawn_until_stopped("monitor-listen", Arc::clone(&self).listen(messages));
        tasks.spawn_until_stopped("monitor-bundles", Arc::clone(&self).publish_bundles());
        tasks.spawn_until_stopped("monitor-check", self.check());
        Ok(())
    }

    async fn shutdown(&self) {}
}

#[async_trait]
impl PeerMonitor for PubsubMonitor {
    async fn publish(&self, metric: Metric) -> Result<(), NetError> {
        let now = self.clock.now();
        let sent = Metric { received_at: now.wall, ..metric.clone() };
        self.log_metric(metric);
        let Some(single) = self.bundles.add(sent, self.senders("ping").len(), now.mono) else { return Ok(()) };
        self.pubsub.publish(&topic(), Bytes::from(wire::encode(&single, &[]))).await
    }

    fn log_metric(&self, metric: Metric) {
        self.take(metric, ClockOf::Ours);
    }

    fn latest(&self, name: &str) -> BTreeMap<PeerId, Metric> {
        let now = self.clock.now();
        if name == CLOCK_SKEW { self.skews(now) } else { self.metrics().latest(name, now) }
    }

    fn senders(&self, name: &str) -> BTreeSet<PeerId> {
        let now = self.clock.now();
        if name == CLOCK_SKEW { self.skews(now).into_keys().collect() } else { self.metrics().senders(name, now) }
    }

    fn latest_for(&self, name: &str, peer: &PeerId) -> Option<Metric> {
        self.metrics().latest_for(name, peer).cloned()
    }

    fn names(&self) -> BTreeSet<MetricName> {
        let mut names = self.metrics().names();
        if !self.metrics().skews(self.clock.now()).is_empty() {
            names.insert(CLOCK_SKEW.into());
        }
        names
    }

    fn alerts(&self) -> BoxStream<'static, Alert> {
        futures::stream::unfold(self.alerts.subscribe(), |mut alerts| async move {
            loop {
                match alerts.recv().await {
                    Ok(alert) => return Some((alert, alerts)),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        })
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::{ManualClock, Net, TokioSpawn};
    use cluster_types::msgpack::{Pack, Unpack};
    use futures::FutureExt;

    fn metric(name: &str, peer: PeerId, clock: &dyn Clock) -> Metric {
        Metric {
            name: name.into(),
            peer,
            value: String::new(),
            expire: clock.now().wall.saturating_add(Duration::from_secs(30)),
            valid: true,
            weight: 0,
            partitionable: false,
            received_at: clock.now().wall,
        }
    }

    #[tokio::test]
    async fn the_monitor_meets_the_contract() {
        let manual = Arc::new(ManualClock::default());
        let clock = Arc::clone(&manual) as Arc<dyn Clock>;
        let net = Net::new(0, Arc::clone(&clock), Arc::new(TokioSpawn));
        let peers = [PeerId::random(), PeerId::random()];
        let monitors = peers.map(|me| {
            let parts = Parts { me, clock: Arc::clone(&clock), pubsub: net.join(me) };
            Arc::new(PubsubMonitor::new(PubsubmonConfig::default(), parts)) as Arc<dyn PeerMonitor>
        });
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        cluster_testkit::contract::monitor::run(monitors, peers[0], &manual, &tasks).await;
    }

    #[tokio::test]
    async fn metrics_share_a_message_until_a_peer_of_the_reference_is_heard() {
        let manual = Arc::new(ManualClock::default());
        let clock = Arc::clone(&manual) as Arc<dyn Clock>;
        let net = Net::new(0, Arc::clone(&clock), Arc::new(TokioSpawn));
        let (tasks, [me, other, reference]) =
            (TaskScope::new(Arc::new(TokioSpawn)), [(); 3].map(|()| PeerId::random()));
        let [sender, receiver] = [me, other].map(|me| {
            let parts = Parts { me, clock: Arc::clone(&clock), pubsub: net.join(me) };
            Arc::new(PubsubMonitor::new(PubsubmonConfig::default(), parts))
        });
        for monitor in [&sender, &receiver] {
            Arc::clone(monitor).start(&tasks).await.expect("started");
        }
        let port = net.join(reference);
        let mut messages = port.subscribe(&topic(), Arc::new(|_| true)).filter(|message| ready(message.from == me));
        let mut read_by_reference = async || {
            for _ in 0..3 {
                cluster_testkit::until_idle().await;
                manual.advance(Duration::from_secs(1));
            }
            let arrived = std::iter::from_fn(|| messages.next().now_or_never().flatten());
            arrived.map(|message| Metric::from_msgpack(&message.data).expect("valid").name).collect::<BTreeSet<_>>()
        };
        let both = BTreeSet::from(["freespace".to_owned(), "ping".to_owned()]);
        let publish = async || {
            for name in &both {
                sender.publish(metric(name, me, &*clock)).await.expect("published");
            }
        };
        (0..10).for_each(|_| sender.log_metric(metric("ping", PeerId::random(), &*clock)));

        publish().await;
        assert_eq!(read_by_reference().await, ["ping".to_owned()].into());
        assert_eq!(receiver.names(), both);

        port.publish(&topic(), metric("ping", reference, &*clock).to_msgpack().into()).await.expect("published");
        read_by_reference().await;
        publish().await;
        assert_eq!(read_by_reference().await, both);
    }

    /// Otherwise it would report all peers as lost, including itself.
    #[tokio::test]
    async fn a_suspended_peer_waits_for_new_metrics_before_it_raises_alerts() {
        let (me, manual) = (PeerId::random(), Arc::new(ManualClock::default()));
        let clock = Arc::clone(&manual) as Arc<dyn Clock>;
        let pubsub = Net::new(0, Arc::clone(&clock), Arc::new(TokioSpawn)).join(me);
        let parts = Parts { me, clock: Arc::clone(&clock), pubsub };
        let monitor = Arc::new(PubsubMonitor::new(PubsubmonConfig::default(), parts));
        let mut alerts = monitor.alerts();
        monitor.log_metric(metric("ping", PeerId::random(), &*clock));
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        Arc::clone(&monitor).start(&tasks).await.expect("started");
        let mut alerted_after = async |secs| {
            cluster_testkit::until_idle().await; // The monitor begins to wait.
            manual.advance(Duration::from_secs(secs));
            cluster_testkit::until_idle().await;
            alerts.next().now_or_never().is_some()
        };

        assert!(!alerted_after(75).await, "nobody could be heard");
        assert!(!alerted_after(15).await && !alerted_after(15).await);
        assert!(alerted_after(15).await, "it is still silent");
    }
}
