//! The worker that makes the parts of sharded content follow their roots after an interruption, a conflict, a new cut,
//! or a change by the reference.

use super::parts::each;
use crate::cluster::MainCluster;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_core::pinset::sharded::{self, Whole};
use cluster_types::{Cid, Owner, Pin};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// For this time, the parts of a root are left to the peer that has changed it.
const GRACE: Duration = Duration::from_secs(30);

/// While work is left, the audit is repeated this often. A hold ends only after that time, because the last change of
/// its upload can still be on its way to the leader.
const LOOKED_EVERY: Duration = Duration::from_secs(5);

/// The pause after an audit is at least this long, and this many times as long as its work.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_PER_AUDIT: u32 = 20;

/// So many CIDs are confirmed with one call to each member.
const CONFIRMED_AT_ONCE: usize = 512;

struct Sweep {
    cluster: Arc<MainCluster>,
    pause: Duration,
    has_work: bool,
    /// Since when the parts of each root are unsettled.
    since: BTreeMap<Whole, Duration>,
    /// Since when each hold is abandoned.
    abandoned_since: BTreeMap<Owner, Duration>,
}

impl MainCluster {
    pub(in crate::cluster) fn start_sweep(self: &Arc<Self>, tasks: &TaskScope) {
        let sweep = Sweep {
            cluster: Arc::clone(self),
            pause: Duration::ZERO,
            has_work: false,
            since: BTreeMap::new(),
            abandoned_since: BTreeMap::new(),
        };
        let retries = Backoff::new(PAUSE_MIN, self.config.state_sync_interval.get());
        tasks.spawn_worker("cluster-shards", &self.parts.clock, retries, Box::new(sweep));
    }

    async fn settle(&self, whole: Whole, unsettled: &BTreeSet<Cid>) -> Result<(), ClusterError> {
        if self.planner.confirmed(&[whole.root]).await?.is_empty() {
            return Ok(());
        }
        let Some(root) = self.sharding.root_of(whole)? else {
            let take = |question, asked| self.census.take(question, asked);
            if let Some(other_form) = self.stored_pin(whole.root).await?
                && !self.sharding.forms().has_copies(other_form, take).await?
            {
                return Ok(());
            }
            tracing::info!(root = %whole.root, parts = unsettled.len(), "releasing the shards of content that is unpinned");
            return self.release_parts(whole, &Vec::from_iter(unsettled.iter().copied())).await;
        };
        tracing::warn!(root = %whole.root, parts = unsettled.len(), "pinning shards again, as their root asks");
        // Without its pin, the list can be at another peer only.
        let shards = self.sharding.shards_in(&whole.list).await.unwrap_or_default();
        let mut parts: Vec<Pin> = sharded::parts(whole, &shards, &root.options).collect();
        parts.retain(|part| unsettled.contains(&part.cid));
        let listed: BTreeSet<Cid> = parts.iter().map(|part| part.cid).collect();
        for part in unsettled.difference(&listed) {
            parts.extend(self.stored_requests(*part).await?.by_owner.remove(&whole.owner()));
        }
        for part in &mut parts {
            if !self.state.contains(&part.cid)? {
                self.prefer_holders(part.cid, part).await?;
            }
        }
        self.request_parts(whole, parts, None).await.map(drop)
    }

    async fn release_abandoned(&self, abandoned: &[(Cid, Owner)]) -> Result<(), ClusterError> {
        for group in abandoned.chunks(CONFIRMED_AT_ONCE) {
            let parts = BTreeSet::from_iter(group.iter().map(|(part, _)| *part));
            let confirmed = self.planner.confirmed(&Vec::from_iter(parts)).await?;
            tracing::info!(parts = confirmed.len(), "releasing the shards of uploads that have not finished");
            let release =
                |part: Cid| self.withdraw_if_pinned(part, move |owner, _| group.contains(&(part, owner.clone())));
            each(confirmed, release).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Worker for Sweep {
    async fn wait(&mut self) {
        let clock = &*self.cluster.parts.clock;
        sleep(clock, self.pause).await;
        in_time(clock, self.has_work.then_some(LOOKED_EVERY), self.cluster.sharding.changed()).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let cluster = &*self.cluster;
        cluster.parts.connector.ready().await?;
        if cluster.parts.consensus.is_catching_up() {
            self.has_work = true;
            return Ok(Step::Skipped);
        }
        cluster.parts.consensus.wait_for_sync().await?;
        let begun = cluster.parts.clock.now().mono;
        let findings = cluster.sharding.audit().await?;
        let now = cluster.parts.clock.now().mono;
        let worked = (now - begun).saturating_sub(findings.waited);
        self.pause = (worked * PAUSE_PER_AUDIT).min(cluster.config.state_sync_interval.get()).max(PAUSE_MIN);
        self.has_work = !findings.unread.is_empty() || !findings.unsettled.is_empty() || !findings.abandoned.is_empty();
        self.since.retain(|whole, _| findings.unsettled.contains_key(whole));
        let since = |(_, hold): &(Cid, Owner)| (hold.clone(), self.abandoned_since.get(hold).copied().unwrap_or(now));
        self.abandoned_since = findings.abandoned.iter().map(since).collect();
        let is_due = |(_, hold): &&(Cid, Owner)| begun >= self.abandoned_since[hold] + LOOKED_EVERY;
        let abandoned: Vec<_> = findings.abandoned.iter().filter(is_due).cloned().collect();
        // One root must not hold up the others.
        let mut outcome = cluster.release_abandoned(&abandoned).await;
        for (whole, parts) in &findings.unsettled {
            if now >= *self.since.entry(*whole).or_insert(now) + GRACE {
                outcome = outcome.and(cluster.settle(*whole, parts).await);
            }
        }
        outcome.map(|()| Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot bring the shards in line with their roots, retrying");
    }
}
