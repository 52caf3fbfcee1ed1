//! Removes a peer that cannot drain itself: one of an earlier version, or of the reference. Such a peer unpins a CID as
//! soon as it is allocated to others. So its pins get further peers first, and it stays allocated until those have the
//! content. This peer does that work; if it stops meanwhile, the command can be repeated.

use super::MainCluster;
use crate::backoff::backoff_after;
use crate::census::CALL_TIMEOUT;
use crate::census::{Question, all_of, holders_of};
use crate::drain::{CommonPins, pins_left};
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_core::drain::pace::{Left, Pace};
use cluster_core::pinset::leaving::may_leave;
use cluster_types::copies::CopyState;
use cluster_types::drain::count_waiting;
use cluster_types::{DrainProgress, DrainState, PeerId, Pin, Waiting};
use futures::StreamExt;
use futures::future::join_all;
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The wait between two rounds.
const ASKED_EVERY: Duration = Duration::from_secs(2);

/// The longest wait after rounds that failed.
const RETRIED_WITHIN: Duration = Duration::from_secs(10);

/// The rest after a round, as a multiple of its duration.
const REST: u32 = 4;

/// How many pins are asked about at once.
const PINS_AT_ONCE: usize = 1_000;

/// Why a peer stays although it has no pins left.
const LACKING: &str = "they are shards without a copy, and this peer can have their blocks: follow the advice of \
                       `ipfs-cluster-ctl health`, or unpin their root";
const UNPINNED: &str = "they have no copy, and this peer can have their blocks or the versions that they replace: provide their \
                        content, or unpin them and pin those versions again";

/// The peers that are being replaced, and how far that is.
pub(super) type Replaced = BTreeMap<PeerId, (DrainProgress, Pace)>;

impl MainCluster {
    /// Begins the removal of such a peer. [`replacing`](Self::replacing) returns the progress.
    pub(super) fn begin_to_replace(&self, peer: PeerId) {
        let progress = DrainProgress {
            peer: Some(peer),
            peername: self.roster.name_of(&peer),
            answers: true,
            state: DrainState::Draining,
            removes: true,
            started_at: self.parts.clock.now().wall,
            ..DrainProgress::default()
        };
        self.replaced_peers().entry(peer).or_insert_with(|| (progress, Pace::default()));
        self.replaces.notify_one();
    }

    fn replaced_peers(&self) -> MutexGuard<'_, Replaced> {
        self.replaced_peers.lock()
    }

    /// The progress of such a removal, if there is one.
    pub(super) fn replacing(&self, peer: &PeerId) -> Option<DrainProgress> {
        self.replaced_peers().get(peer).map(|(progress, _)| progress.clone())
    }

    pub(super) fn replaced_here(&self) -> Vec<PeerId> {
        self.replaced_peers().keys().copied().collect()
    }

    /// The peers that this one or another member is replacing. Each begins before it asks, so of two removals at the same
    /// time, at least one knows of the other.
    async fn replaced_anywhere(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let ask = async |peer| {
            let asking = self.parts.rpc.call::<ClusterRpc::Replacing>(Target::Peer(peer), ());
            match in_time(&*self.parts.clock, CALL_TIMEOUT, asking).await.unwrap_or_else(|| Err(super::late())) {
                Err(error) if error.is_unknown_call() => Ok(Vec::new()),
                answer => answer,
            }
        };
        let mut replaced = BTreeSet::from_iter(self.replaced_here());
        for answer in join_all(self.roster.quorum().await?.present.into_iter().map(ask)).await {
            replaced.extend(answer?);
        }
        Ok(replaced)
    }

    pub(super) fn start_replacements(self: &Arc<Self>, tasks: &TaskScope) {
        let worker =
            Box::new(Replacements { cluster: Arc::clone(self), took: Duration::ZERO, common: BTreeMap::new() });
        tasks.spawn_worker("cluster-replace", &self.parts.clock, Backoff::new(ASKED_EVERY, RETRIED_WITHIN), worker);
    }

    async fn replace_or_remove(&self, peer: PeerId, common: &mut CommonPins) -> Result<(), ClusterError> {
        let replaced = self.replaced_anywhere().await?;
        let mut waiting = self.replace(peer, &replaced).await?;
        let shared = common.check(self.drainer(), &replaced, pins_left(&waiting) == 0).await?;
        let pins = pins_left(&waiting) + shared.pins;
        waiting.extend(shared.waiting);
        if pins == 0 {
            let _one_at_a_time = self.membership.lock().await;
            self.remove_at_once(peer, false).await?;
            self.replaced_peers().remove(&peer);
            return Ok(());
        }
        let now = self.parts.clock.now().wall;
        if let Some((progress, pace)) = self.replaced_peers().get_mut(&peer) {
            let left = Left { pins, bytes: 0 };
            pace.measure(left);
            progress.pins_left = left.pins;
            progress.pins_done = pace.done().pins;
            progress.seconds_left = pace.seconds_left(now.saturating_since(progress.started_at));
            progress.waiting = waiting;
        }
        Ok(())
    }

    /// Allocates the pins of a peer to others, too, and asks whether those have them. Returns what is left.
    async fn replace(&self, peer: PeerId, replaced: &BTreeSet<PeerId>) -> Result<Vec<Waiting>, ClusterError> {
        let mut waiting = Vec::from_iter(self.trash_needed_at(peer).await?);
        // It unpins the shards that a removed root shares with others, and does not say that it still has their blocks. This
        // comes first, since they can be pinned at it again.
        self.parts_without_copy().await?.into_iter().for_each(|part| count_waiting(&mut waiting, LACKING, part));
        self.depending_on_reference(peer).await?.into_iter().for_each(|cid| count_waiting(&mut waiting, UNPINNED, cid));
        let mut pages = self.planner.pins_of(peer);
        while let Some(page) = pages.next().await {
            let extended = self.planner.duplicate(replaced, page?, &mut waiting).await?;
            for pins in extended.chunks(PINS_AT_ONCE) {
                self.count_unconfirmed(pins, &mut waiting).await;
            }
        }
        // It can also have the only copy of a pin that has moved to other peers.
        let mut pages = Arc::clone(&self.planner).held();
        while let Some(page) = pages.next().await {
            let mut pins = page?;
            pins.retain(|pin| pin.is_remote_to(&peer));
            let cids = Vec::from_iter(pins.iter().map(|pin| pin.cid));
            let tally = self.census.take(Question::Status, all_of([&peer], &cids)).await;
            pins.retain(|pin| tally.of(&pin.cid).iter().any(|copy| copy.state != CopyState::Elsewhere));
            pins.iter_mut().for_each(|pin| pin.allocations.retain(|holder| !replaced.contains(holder)));
            self.count_unconfirmed(&pins, &mut waiting).await;
        }
        Ok(waiting)
    }

    async fn count_unconfirmed(&self, pins: &[Pin], waiting: &mut Vec<Waiting>) {
        let tally = self.census.take(Question::Confirm(0), holders_of(pins)).await;
        for pin in pins {
            if let Err(needed) = may_leave(pin, tally.of(&pin.cid)) {
                count_waiting(waiting, &needed.to_string(), pin.cid);
            }
        }
    }
}

/// Carries out such removals.
struct Replacements {
    cluster: Arc<MainCluster>,
    /// The duration of the last round.
    took: Duration,
    /// For each peer, what is left of the pins for all members.
    common: BTreeMap<PeerId, CommonPins>,
}

#[async_trait]
impl Worker for Replacements {
    async fn wait(&mut self) {
        if self.cluster.replaced_peers().is_empty() {
            return self.cluster.replaces.notified().await;
        }
        sleep(&*self.cluster.parts.clock, ASKED_EVERY.max(backoff_after(self.took, REST))).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let clock = &self.cluster.parts.clock;
        let begun = clock.now().mono;
        let peers: Vec<PeerId> = self.cluster.replaced_here();
        let mut outcome = Ok(());
        for peer in peers {
            let common = self.common.entry(peer).or_insert_with(|| CommonPins::new(self.cluster.drainer(), peer));
            outcome = outcome.and(self.cluster.replace_or_remove(peer, common).await);
        }
        self.common.retain(|peer, _| self.cluster.replaced_peers().contains_key(peer));
        self.took = clock.now().mono.saturating_sub(begun);
        outcome.map(|()| Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "a peer could not be removed yet");
    }
}
