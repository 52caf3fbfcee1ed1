//! The worker that records the copies which have become complete at this peer.

use crate::cluster::MainCluster;
use crate::usage::{Completion, QUEUED_MAX, Queue};
use async_trait::async_trait;
use cluster_component::errors::{ClusterError, ConsensusError, StateError};
use cluster_component::ports::sleep;
use cluster_component::tasks::blocking;
use cluster_component::worker::{Step, Worker};
use cluster_core::pinset::complete::{self, Complete};
use cluster_types::{Cid, Pin, Timestamp};
use std::sync::Arc;
use std::time::Duration;

/// Completions are collected for this time, so that they share a write.
const COLLECTED_FOR: Duration = Duration::from_millis(100);

/// Changes of clients wait for a write. So the next one follows after this many times its duration, or after a turn
/// of each holder.
const PAUSE_PER_WRITE: u32 = 10;

/// Each holder waits this much longer than the one before it, so that usually only one writes the record.
const TURN: Duration = Duration::from_secs(1);

/// No holder waits for more turns: until there is a record, a loss of the content is not seen as one.
const TURNS_MAX: u32 = 5;

pub(super) struct Recording {
    cluster: Arc<MainCluster>,
    /// Gets the CIDs whose daemon has not reported a size.
    unmeasured: Arc<Queue<Cid>>,
    /// Those whose turn has not come, or that could not be written.
    waiting: Vec<Completion>,
    /// Since when this peer has lost no completion.
    since: Timestamp,
    has_begun: bool,
    pause: Duration,
}

impl Recording {
    pub(super) fn new(cluster: Arc<MainCluster>, unmeasured: Arc<Queue<Cid>>) -> Self {
        let since = cluster.parts.clock.now().wall;
        Self { cluster, unmeasured, waiting: Vec::new(), since, has_begun: false, pause: COLLECTED_FOR }
    }

    /// Notes in the cluster that completions are recorded, with its first pin. Returns whether that is so.
    async fn begin(&mut self) -> Result<bool, ClusterError> {
        let cluster = &*self.cluster;
        if blocking(|| cluster.state.record(complete::SINCE))?.is_some() {
            return Ok(true);
        }
        if blocking(|| cluster.state.is_empty())? {
            return Ok(false);
        }
        match cluster.parts.consensus.log_edits(vec![complete::begin(self.since)]).await {
            // The consensus has no records, as raft while a member runs an early version.
            Err(ConsensusError::Unsupported(_)) => {
                self.since = cluster.parts.clock.now().wall;
                self.waiting.clear();
                Ok(false)
            }
            logged => Ok(logged.map(|()| true)?),
        }
    }

    /// The pin of a completion, unless it has been removed, or wants other content now.
    fn pin_of(&self, completion: &Completion) -> Result<Option<Pin>, StateError> {
        match self.cluster.state.get(&completion.cid) {
            Err(StateError::Damaged { .. }) => Ok(None),
            pin => Ok(pin?.filter(|pin| pin.max_depth == completion.max_depth)),
        }
    }
}

#[async_trait]
impl Worker for Recording {
    async fn wait(&mut self) {
        let clock = &*self.cluster.parts.clock;
        let has_work = !self.has_begun || !self.waiting.is_empty();
        self.cluster.parts.sizes.completions.wait(clock, has_work.then_some(TURN / 2)).await;
        sleep(clock, std::mem::replace(&mut self.pause, COLLECTED_FOR)).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.waiting.extend(self.cluster.parts.sizes.completions.take());
        self.waiting.truncate(QUEUED_MAX);
        if !self.cluster.can_record() {
            return Ok(Step::Skipped);
        }
        self.has_begun = self.has_begun || self.begin().await?;
        if !self.has_begun {
            return Ok(Step::Skipped);
        }
        let cluster = &*self.cluster;
        let recorders = cluster.roster.quorum().await?.present;
        let now = cluster.parts.clock.now().mono;
        let (mut due, mut later) = (Vec::new(), Vec::new());
        blocking(|| {
            for completion in &self.waiting {
                if completion.due_at > now {
                    later.push(*completion);
                } else if let Some(pin) = self.pin_of(completion)? {
                    match completion.at + TURN * cluster.turn(&pin, &recorders).min(TURNS_MAX) {
                        due_at if due_at > now => later.push(Completion { due_at, ..*completion }),
                        _ => due.push((pin, Complete { bytes: completion.bytes })),
                    }
                }
            }
            Ok::<_, StateError>(())
        })?;
        let unmeasured = Vec::from_iter(due.iter().filter(|(_, it)| it.bytes.is_none()).map(|(pin, _)| pin.cid));
        cluster.record(due).await?;
        let took = cluster.parts.clock.now().mono.saturating_sub(now);
        self.pause = (took * PAUSE_PER_WRITE).clamp(COLLECTED_FOR, TURN * TURNS_MAX);
        unmeasured.into_iter().for_each(|cid| self.unmeasured.push(cid));
        self.waiting = later;
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot record which content is complete, retrying");
    }
}
