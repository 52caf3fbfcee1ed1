//! Watches the other members: who is new, and who has left after it was asked to.

use super::MainCluster;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::Leadership;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_types::PeerId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// If a peer does not report that it is draining after this time, its removal was cancelled.
const DRAINING_AFTER: Duration = Duration::from_secs(60);

/// How often this peer looks at the pings of the others.
const WATCHED_EVERY: Duration = Duration::from_secs(2);

impl MainCluster {
    pub(super) fn start_watching_members(self: &Arc<Self>, tasks: &TaskScope) {
        let worker = Box::new(MemberWatch { cluster: Arc::clone(self), asked: BTreeSet::new() });
        tasks.spawn_worker("cluster-members", &self.parts.clock, Backoff::fixed(WATCHED_EVERY), worker);
    }

    /// After a peer that was asked to leave has left: removes it here, too, since some members may trust only this
    /// peer, and moves the pins that it was given in its last moments. Also completes a removal that was interrupted at any member.
    pub(super) async fn finish_removals(&self) -> Result<(), ClusterError> {
        let mut removals = self.removals.lock().clone();
        let begun = Vec::from_iter(self.unfinished_removals()?.into_iter().filter(|peer| *peer != self.parts.rpc.me()));
        removals.extend(begun.iter().map(|peer| (*peer, Duration::ZERO)));
        if removals.is_empty() {
            return Ok(());
        }
        let (members, draining) = (self.parts.consensus.peers().await?, self.roster.draining());
        for (peer, since) in removals {
            if !begun.contains(&peer) && !self.roster.has_left(&peer).await? {
                let is_late = self.parts.clock.now().mono >= since + DRAINING_AFTER && members.contains(&peer);
                if is_late && !draining.contains(&peer) && self.parts.monitor.latest("ping").contains_key(&peer) {
                    tracing::info!(%peer, "the removal of a peer was cancelled");
                    self.forget_removal(&peer);
                }
                continue;
            }
            let _one_at_a_time = self.membership.lock().await;
            if self.parts.consensus.leadership() == Leadership::EveryPeer {
                self.expel(peer).await?;
            }
            let moved = self.planner.remove(peer).await?;
            self.parts.network.protect(&peer, false);
            self.forget_removal(&peer);
            tracing::info!(%peer, late_pins = moved, "a peer was removed after draining");
        }
        Ok(())
    }

    fn forget_removal(&self, peer: &PeerId) {
        self.removals.lock().remove(peer);
    }
}

/// Stores new members, and finishes removals.
struct MemberWatch {
    cluster: Arc<MainCluster>,
    /// The members that have said whom they have met, since they were last out of reach. A verdict or a deletion asks all again.
    asked: BTreeSet<PeerId>,
}

impl MemberWatch {
    async fn ask_returned(&mut self) -> Result<(), ClusterError> {
        let reached = self.cluster.reached_members().await?;
        let silent = self.cluster.learn_members_of_each(&reached - &self.asked).await;
        self.asked = &reached - &silent;
        Ok(())
    }
}

#[async_trait]
impl Worker for MemberWatch {
    async fn wait(&mut self) {
        sleep(&*self.cluster.parts.clock, WATCHED_EVERY).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let stored = self.ask_returned().await.and(self.cluster.roster.remember().await);
        let recorded = self.cluster.record_noted_removals().await;
        self.cluster.finish_removals().await.and(recorded).and(stored).map(|()| Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        if self.cluster.removals.lock().is_empty() {
            tracing::debug!(%error, "cannot store the members, retrying");
        } else {
            tracing::warn!(%error, "a removal could not be finished yet");
        }
    }
}
