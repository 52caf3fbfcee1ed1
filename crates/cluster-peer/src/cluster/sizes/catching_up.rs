//! The worker that completes the records: for pins from before they existed, for those that only Go peers or followers
//! hold, and for copies whose daemon has reported no size. It also removes those of CIDs that have left the pinset
//! and the trash.

use super::WRITTEN_AT_ONCE;
use crate::cluster::MainCluster;
use crate::usage::{Queue, known};
use async_trait::async_trait;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::blocking;
use cluster_component::worker::{Step, Worker};
use cluster_core::feed::trash;
use cluster_core::pinset::complete::{self, Complete};
use cluster_types::copies::{self, CopyState, Counting};
use cluster_types::{Cid, Edit, IpfsPinStatus, Pin, PinType};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long after the start the first pass begins, and how often it is tried until records can be written.
const TRIED_EVERY: Duration = Duration::from_secs(5);

/// The pause after a pass is at least this many times as long as its reading of the pinset.
const PAUSE_PER_PASS: u32 = 50;

pub(super) struct CatchingUp {
    cluster: Arc<MainCluster>,
    unmeasured: Arc<Queue<Cid>>,
    /// How many passes have ended. This peer leaves a pin to the members before it for one pass each.
    passes: u32,
    next_pass: Duration,
}

impl CatchingUp {
    pub(super) fn new(cluster: Arc<MainCluster>, unmeasured: Arc<Queue<Cid>>) -> Self {
        let next_pass = cluster.parts.clock.now().mono + TRIED_EVERY;
        Self { cluster, unmeasured, passes: 0, next_pass }
    }

    fn now(&self) -> Duration {
        self.cluster.parts.clock.now().mono
    }

    /// Returns the time that it has spent on measuring.
    async fn pass(&self, since: &[u8]) -> Result<Duration, ClusterError> {
        let cluster = &*self.cluster;
        let mut measuring = Duration::ZERO;
        let mut pages = Arc::clone(&cluster.state).list();
        let imported =
            BTreeMap::from_iter(cluster.parts.connector.imported().into_iter().map(|root| (root.cid, root.status)));
        while let Some(mut pins) = pages.try_next().await? {
            // Only this peer knows that it has had all of them.
            let is_imported = |pin: &&Pin| {
                let covers = |status: &IpfsPinStatus| *status == IpfsPinStatus::Recursive || pin.max_depth == 0;
                pin.kind == PinType::Data && imported.get(&pin.cid).is_some_and(covers)
            };
            let own = Vec::from_iter(pins.iter().filter(is_imported).cloned());
            let records = cluster.records_of(&own)?.into_iter().zip(own);
            let unrecorded = Vec::from_iter(records.filter(|(record, _)| record.is_none()).map(|(_, pin)| pin));
            // The tracker reports such a copy as kept, until the holders have theirs.
            let me = cluster.parts.rpc.me();
            let of_others = Vec::from_iter(unrecorded.iter().filter(|pin| pin.is_remote_to(&me)).map(|pin| pin.cid));
            if !of_others.is_empty() {
                cluster.parts.tracker.release(of_others).await?;
            }
            cluster.record(unrecorded.into_iter().map(|pin| (pin, Complete { bytes: None })).collect()).await?;
            let recorders = cluster.roster.quorum().await?.present;
            pins.retain(|pin| cluster.turn(pin, &recorders) <= self.passes);
            let unmeasured = self.ask_about(pins, since).await?;
            let begun = self.now();
            self.measure(unmeasured.into_iter().chain(self.unmeasured.take())).await?;
            measuring += self.now() - begun;
            tokio::task::yield_now().await;
        }
        if cluster.ledger.check_counted().is_ok() {
            cluster.ledger.count_charged().await?;
        }
        self.remove_left_over().await?;
        Ok(measuring)
    }

    /// Records what the holders say about those of these pins that have no record. Returns the pins without a size.
    async fn ask_about(&self, pins: Vec<Pin>, since: &[u8]) -> Result<Vec<Cid>, ClusterError> {
        let cluster = &*self.cluster;
        let me = cluster.parts.rpc.me();
        let records = cluster.records_of(&pins)?;
        let lacking =
            Vec::from_iter(pins.into_iter().zip(records).filter(|(_, it)| it.is_none_or(|it| it.bytes.is_none())));
        let is_asked = |(pin, record): &&(Pin, Option<Complete>)| record.is_none() || !pin.is_remote_to(&me);
        let tally = cluster.ask_holders(lacking.iter().filter(is_asked).map(|(pin, _)| pin)).await?;
        let (mut found, mut unmeasured) = (Vec::new(), Vec::new());
        for (pin, _) in lacking {
            let copies = tally.of(&pin.cid);
            let bytes = tally.size(&pin.cid);
            let is_here = copies.iter().any(|copy| copy.peer == me && copy.state.counts(Counting::Staying));
            unmeasured.extend((bytes.is_none() && (is_here || pin.kind == PinType::Meta)).then_some(pin.cid));
            if copies::count(copies, Counting::Available) > 0 || known::is_assumed(&*cluster.state, &pin, Some(since))?
            {
                found.push((pin, Complete { bytes }));
            }
        }
        cluster.record(found).await?;
        Ok(unmeasured)
    }

    /// Reads the copies of those CIDs that still have no size. That takes at most half of the time.
    async fn measure(&self, cids: impl IntoIterator<Item = Cid>) -> Result<(), ClusterError> {
        let cluster = &*self.cluster;
        let (mut found, mut written_at) = (Vec::new(), self.now());
        for cid in cids {
            let Some(pin) = cluster.stored_pin(cid).await? else { continue };
            if blocking(|| known::size(&*cluster.state, &pin))?.is_some() {
                continue;
            }
            let begun = self.now();
            found.extend(self.size_of(&pin).await.map(|bytes| (pin, Complete { bytes: Some(bytes) })));
            let took = self.now() - begun;
            if found.len() >= WRITTEN_AT_ONCE || self.now() >= written_at + Duration::from_secs(1) {
                cluster.record(std::mem::take(&mut found)).await?;
                written_at = self.now();
            }
            sleep(&*cluster.parts.clock, took).await;
        }
        cluster.record(found).await
    }

    /// If that fails, the next pass tries again. The status of the pin shows what is wrong.
    async fn size_of(&self, pin: &Pin) -> Option<u64> {
        let Some(list) = pin.reference.filter(|_| pin.kind == PinType::Meta) else {
            // A check of a copy that is not complete would mark it as damaged.
            let own = self.cluster.parts.tracker.status(&pin.cid).await.status;
            CopyState::of(own.status, &own.error).counts(Counting::Staying).then_some(())?;
            let size = self.cluster.parts.sizes.measure(pin, None).await.ok()?;
            return size.is_complete.then_some(size.bytes);
        };
        let (shards, _) = self.cluster.shard_pins(&list).await.ok().filter(|(_, missing)| missing.is_empty())?;
        shards
            .iter()
            .try_fold(0_u64, |sum, shard| sum.checked_add(Some(shard.options.shard_size).filter(|it| *it > 0)?))
    }

    async fn remove_left_over(&self) -> Result<(), ClusterError> {
        let mut after = complete::PREFIX.to_owned();
        loop {
            let page = blocking(|| self.cluster.state.records_after(&after, WRITTEN_AT_ONCE))?;
            let keys = Vec::from_iter(page.into_keys().take_while(|key| key.starts_with(complete::PREFIX)));
            let Some(last) = keys.last() else { return Ok(()) };
            after.clone_from(last);
            let left = self.left_over(keys.into_iter().filter_map(|key| Some((complete::cid_in(&key)?, key))))?;
            if !left.is_empty() {
                // A record can arrive before its pin. So it goes only if most members have no such pin either.
                let cids = Vec::from_iter(left.iter().map(|(cid, _)| *cid));
                let Ok(confirmed) = self.cluster.planner.confirmed(&cids).await else { return Ok(()) };
                self.remove(left.into_iter().filter(|(cid, _)| confirmed.contains(cid)).collect()).await?;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Removes those of these records that are still left over once the trash has the latest removals.
    async fn remove(&self, records: Vec<(Cid, String)>) -> Result<(), ClusterError> {
        let cluster = &*self.cluster;
        if cluster.feed.is_open() {
            cluster.feed.catch_up().await?;
        }
        let edits = Vec::from_iter(self.left_over(records)?.into_iter().map(|(_, key)| Edit::Record(key, None)));
        if !edits.is_empty() {
            cluster.parts.consensus.log_edits(edits).await?;
        }
        Ok(())
    }

    /// The records whose CID is neither pinned, being replaced, nor in the trash. A restore from there must not make lost
    /// content one that has never arrived.
    fn left_over(&self, records: impl IntoIterator<Item = (Cid, String)>) -> Result<Vec<(Cid, String)>, ClusterError> {
        let cluster = &*self.cluster;
        let has_trash = cluster.feed.is_open() && !cluster.policy.get().trash_retention.get().is_zero();
        let replaced = BTreeSet::from_iter(cluster.replacements()?.pairs().map(|(_, old)| old));
        blocking(|| {
            let mut left = Vec::new();
            for (cid, key) in records.into_iter().filter(|(cid, _)| !replaced.contains(cid)) {
                if !cluster.state.contains(&cid)? && (!has_trash || trash::has_forgotten(&*cluster.parts.store, &cid)?)
                {
                    left.push((cid, key));
                }
            }
            Ok(left)
        })
    }

    async fn record_sizes(&mut self) -> Result<Step, ClusterError> {
        let since = blocking(|| self.cluster.state.record(complete::SINCE))?;
        let Some(since) = since.filter(|_| self.cluster.can_record()) else {
            self.next_pass = self.next_pass.max(self.now() + TRIED_EVERY);
            return Ok(Step::Skipped);
        };
        self.measure(self.unmeasured.take()).await?;
        let begun = self.now();
        if begun >= self.next_pass {
            let measuring = self.pass(&since).await?;
            let reading = (self.now() - begun).saturating_sub(measuring);
            self.passes = self.passes.saturating_add(1);
            self.next_pass = self.now() + self.cluster.config.state_sync_interval.get().max(reading * PAUSE_PER_PASS);
        }
        Ok(Step::Done)
    }
}

#[async_trait]
impl Worker for CatchingUp {
    async fn wait(&mut self) {
        self.unmeasured.wait(&*self.cluster.parts.clock, Some(self.next_pass.saturating_sub(self.now()))).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let filled = self.cluster.planner.fill_minimums().await;
        let step = self.record_sizes().await?;
        filled.map(|()| step)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot find out the sizes of pins, retrying");
    }
}
