//! Starts the tasks of the main component, and stops it.

use super::MainCluster;
use super::heartbeat::Heartbeat;
use crate::former;
use async_trait::async_trait;
use cluster_component::component::Component;
use cluster_component::errors::StartError;
use cluster_component::tasks::TaskScope;
use std::sync::Arc;

#[async_trait]
impl Component for MainCluster {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        if self.parts.informers.is_empty() {
            return Err(StartError { component: "cluster", reason: "no informers are passed".into() });
        }
        let loaded = self.drainer().resume().and_then(|()| self.roster.load());
        loaded.map_err(|error| StartError { component: "cluster", reason: error.to_string() })?;
        let _first_start = self.tasks.set(tasks.clone());
        self.start_loading_settings(tasks);
        if let Err(error) = former::note_start(&*self.parts.store, self.parts.clock.now().wall) {
            tracing::warn!(%error, "cannot note since when this peer has its pinset");
        }
        if let Err(error) = self.begin_to_await_pinset() {
            tracing::warn!(%error, "cannot note that this peer waits for its first pinset");
        }
        self.start_taking_changes(tasks);
        tasks.spawn_until_stopped("cluster-standing", Arc::clone(&self).watch_standing());
        tasks.spawn_until_stopped("cluster-pinset", Arc::clone(&self).await_pinset());
        self.expect_metrics();
        self.report_addresses();
        tasks.spawn_until_stopped("cluster-ready", Arc::clone(&self).become_ready());
        tasks.spawn_until_stopped("cluster-consensus", Arc::clone(&self).watch_consensus());
        let beat = Heartbeat { start: self.parts.clock.now().mono, interval: self.config.monitor_ping_interval.get() };
        tasks.spawn_until_stopped("cluster-ping", Arc::clone(&self).keep_pinging(beat));
        for informer in &self.parts.informers {
            tasks.spawn_until_stopped("cluster-inform", Arc::clone(&self).keep_informing(Arc::clone(informer), beat));
        }
        if !self.config.follower_mode {
            let record = tasks.workers().add("cluster-expire", &self.parts.clock);
            tasks.spawn_until_stopped("cluster-expire", Arc::clone(&self).keep_expiring(record));
            self.start_sweep(tasks);
            self.start_recording_sizes(tasks);
            self.planner.start_releases(tasks);
            self.start_following(tasks);
            self.start_ending_replacements(tasks);
        }
        self.start_recovery(tasks);
        self.start_settling_uploads(tasks);
        self.planner.start_repairs(tasks);
        self.start_watching_members(tasks);
        let record = tasks.workers().add("cluster-drain", &self.parts.clock);
        let this = Arc::clone(&self);
        tasks.spawn_until_stopped("cluster-drain", async move { this.drainer().run(record).await });
        self.start_replacements(tasks);
        tasks.spawn_until_stopped("cluster-newcomers", Arc::clone(&self).greet_newcomers());
        tasks.spawn_until_stopped("cluster-joined", Arc::clone(&self).settle_in());
        tasks.spawn_until_stopped("cluster-membership", Arc::clone(&self).watch_membership());
        self.start_index_build(tasks);
        self.feed.start(tasks);
        if self.feed.is_open() {
            self.parts.sizes.start(tasks);
        }
        tasks.spawn_until_stopped("cluster-alerts", self.collect_alerts());
        Ok(())
    }

    async fn shutdown(&self) {
        // Members that joined since the last periodic write must count as missing after a restart too.
        if let Err(error) = self.roster.remember().await {
            tracing::warn!(%error, "cannot store the members");
        }
        self.leave().await;
    }
}
