//! The work that the main component does by itself: it becomes ready, sends pings, publishes metrics, and retries
//! failed pins.

use super::MainCluster;
use super::heartbeat::Heartbeat;
use super::members::is_reachable_by_others;
use crate::placement::Notes;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::Informer;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{PinTracker as TrackerRpc, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_types::{IpfsId, Metric, PeerId, PingNotes, PingValue, Timestamp};
use futures::TryStreamExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The wait before an informer is asked again, if it had no valid metric or publishing failed.
const METRICS_AGAIN: Duration = Duration::from_secs(8);

impl MainCluster {
    /// Waits until the consensus fails permanently, and reports that in the same way as a consensus that never became
    /// ready.
    pub(super) async fn watch_consensus(self: Arc<Self>) {
        let reason = self.parts.consensus.broken().await;
        tracing::error!(reason, "the pinset cannot be used any more");
        self.failed.send_replace(Some(reason));
    }

    /// Waits until the pinset can be changed, the daemon answers, and the members are heard. The API already works in the meantime.
    pub(super) async fn become_ready(self: Arc<Self>) {
        if let Err(error) = self.parts.consensus.ready().await {
            tracing::error!(%error, "the pinset is not ready");
            self.failed.send_replace(Some(error.to_string()));
            return;
        }
        self.come_back().await;
        // A first ping, so that others see this peer even if its daemon takes long to start.
        self.publish_ping(&self.ping_value(self.daemon_of(&self.parts.rpc.me()))).await;
        tracing::info!("Waiting for IPFS to be ready...");
        match self.parts.connector.ready().await {
            Ok(()) => {}
            Err(error) => return tracing::error!(%error, "the IPFS daemon is not ready"),
        }
        if let Ok(IpfsId { id: Some(id), .. }) = self.parts.connector.id().await {
            tracing::info!("IPFS is ready. Peer ID: {id}");
        }
        self.ping_now().await;
        self.meet_members().await;
        let _its_worker_reports_it = self.load_settings();
        self.feed.note_settings();
        self.ready.send_replace(true);
        tracing::info!("** IPFS Cluster is READY **");
    }

    /// Sends pings at equal intervals, however long the daemon needs to answer. From these intervals, other peers find
    /// out whether this peer's clock is wrong.
    pub(super) async fn keep_pinging(self: Arc<Self>, beat: Heartbeat) {
        loop {
            let next = beat.next_ping(self.parts.clock.now().mono);
            self.ping_now().await;
            self.parts.clock.sleep_until(next).await;
        }
    }

    /// Publishes a ping, which shows others that this peer is running. If the daemon does not answer, the ping has its
    /// last known ID and addresses.
    pub(super) async fn ping_now(&self) {
        // The last ping is valid for two intervals, so the daemon must not hold this one back for a whole one.
        let wait = self.config.monitor_ping_interval.get() / 2;
        let answered = in_time(&*self.parts.clock, wait, self.ask_daemon()).await.and_then(Result::ok);
        let has_answered = self.daemon_answers.swap(answered.is_some(), Ordering::Relaxed);
        // One late answer can be a busy moment.
        self.daemon_is_down.store(answered.is_none() && !has_answered, Ordering::Relaxed);
        let daemon = answered.unwrap_or_else(|| self.daemon_of(&self.parts.rpc.me()));
        self.publish_ping(&self.ping_value(daemon)).await;
    }

    fn ping_value(&self, daemon: IpfsId) -> PingValue {
        PingValue {
            peer_name: self.config.peername.clone(),
            ipfs_id: daemon.id,
            ipfs_addresses: daemon.addresses.into_iter().filter(is_reachable_by_others).collect(),
        }
    }

    async fn publish_ping(&self, value: &PingValue) {
        let drain =
            PingNotes { draining: self.own_drain.is_on(), left: self.own_drain.has_left.load(Ordering::Relaxed) };
        let ipfs_down = self.daemon_is_down.load(Ordering::Relaxed);
        let consensus = &self.parts.consensus;
        let follower = self.config.follower_mode;
        let [raft, unbatched] = ["raft", "crdt"].map(|key| consensus.key() == key);
        let notes = Notes { drain, follower, ipfs_down, raft, unbatched, cluster: consensus.cluster_id() };
        let ping = self.ping_of(self.parts.rpc.me(), notes.with(value));
        if let Err(error) = self.parts.monitor.publish(ping).await {
            tracing::warn!(%error, "the ping could not be published");
        }
    }

    /// A ping that is valid from now on, for two ping intervals.
    pub(super) fn ping_of(&self, peer: PeerId, value: String) -> Metric {
        let ttl = self.config.monitor_ping_interval.get() * 2;
        Metric {
            name: "ping".into(),
            peer,
            value,
            expire: self.parts.clock.now().wall.saturating_add(ttl),
            valid: true,
            weight: 0,
            partitionable: false,
            received_at: Timestamp::ZERO,
        }
    }

    /// Publishes the metrics of an informer repeatedly, each time after about half their lifetime.
    pub(super) async fn keep_informing(self: Arc<Self>, informer: Arc<dyn Informer>, beat: Heartbeat) {
        loop {
            let ttl = self.inform(&*informer).await;
            let now = self.parts.clock.now().mono;
            self.parts.clock.sleep_until(ttl.map_or(now + METRICS_AGAIN, |ttl| beat.renewal(now, ttl))).await;
        }
    }

    /// Publishes the valid metrics of an informer. Returns the shortest of their lifetimes; `None` if there were none,
    /// or if publishing failed. While this peer is draining, it marks them as invalid: then no peer allocates pins to
    /// it, including peers of the reference.
    pub(super) async fn inform(&self, informer: &dyn Informer) -> Option<Duration> {
        let metrics = informer.metrics().await;
        let (now, mut shortest) = (self.parts.clock.now().wall, None::<Duration>);
        for metric in metrics {
            if metric.is_discardable(now) {
                continue;
            }
            let ttl = metric.expire.saturating_since(now);
            shortest = Some(shortest.map_or(ttl, |shortest| shortest.min(ttl)));
            let metric = Metric { valid: !self.own_drain.is_on(), ..metric };
            if let Err(error) = self.parts.monitor.publish(metric).await {
                tracing::warn!(%error, informer = informer.key(), "a metric could not be published");
                return None;
            }
        }
        shortest
    }

    pub(super) fn start_recovery(self: &Arc<Self>, tasks: &TaskScope) {
        let retries = Backoff::fixed(self.config.pin_recover_interval.get());
        tasks.spawn_worker("cluster-recover", &self.parts.clock, retries, Box::new(Recovery(Arc::clone(self))));
    }
}

/// Retries the failed pins of this peer at regular intervals.
struct Recovery(Arc<MainCluster>);

#[async_trait]
impl Worker for Recovery {
    async fn wait(&mut self) {
        sleep(&*self.0.parts.clock, self.0.config.pin_recover_interval.get()).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let mut pages = self.0.parts.rpc.stream::<TrackerRpc::RecoverAll>(Target::Local, ());
        while pages.try_next().await?.is_some() {}
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot recover all pins");
    }
}
