//! Watches the other members: who drains, who has become silent, and who has left after it was asked to.

use super::MainCluster;
use cluster_component::component::Leadership;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_types::{PeerId, PingNotes};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// If a peer does not report that it is draining after this time, its removal was cancelled.
const DRAINING_AFTER: Duration = Duration::from_secs(60);

/// How often this peer looks at the pings of the others.
const WATCHED_EVERY: Duration = Duration::from_secs(2);

/// While pins are allocated to draining peers, the task that moves them is woken at least this often.
const REMINDED_EVERY: Duration = Duration::from_secs(30);

impl MainCluster {
    /// Wakes the task that moves pins when a member starts or stops draining, and finishes removals. A draining peer can also
    /// get pins later: from a member that has not heard of the drain, or during a pause of the drain that this peer missed.
    pub(super) async fn watch_members(self: Arc<Self>) {
        let (mut known, mut known_pins, mut woken_at) = (BTreeSet::new(), 0, Duration::ZERO);
        loop {
            sleep(&*self.parts.clock, WATCHED_EVERY).await;
            let (draining, now) = (self.draining(), self.parts.clock.now().mono);
            let pins = self.allocated_to(&draining).unwrap_or(known_pins);
            if draining != known || pins > known_pins || pins > 0 && now >= woken_at + REMINDED_EVERY {
                self.drains.notify_one();
                woken_at = now;
            }
            (known, known_pins) = (draining, pins);
            let Ok(present) = self.members_present().await else { continue };
            self.seen.lock().extend(present.iter().filter(|peer| self.parts.consensus.trusts(peer)));
            self.absences.lock().retain(|peer, _| !present.contains(peer));
            if let Err(error) = self.finish_removals(&known).await {
                tracing::warn!(%error, "a removal could not be finished yet");
            }
        }
    }

    /// How long a silent member has been absent, as far as this peer knows.
    pub(super) fn absent_for(&self, peer: &PeerId) -> Duration {
        let now = self.parts.clock.now().mono;
        let mut absences = self.absences.lock();
        now.saturating_sub(*absences.entry(*peer).or_insert(now))
    }

    /// Whether a peer was removed, or has left. Where every peer can change the pinset, one that is silent for a while
    /// is not a member either, but it may rejoin with the only copies.
    pub(super) async fn has_left(&self, peer: &PeerId) -> Result<bool, ClusterError> {
        if self.parts.consensus.leadership() != Leadership::EveryPeer {
            return Ok(!self.parts.consensus.peers().await?.contains(peer));
        }
        let last_ping = self.parts.monitor.latest_for("ping", peer);
        Ok(self.parts.consensus.has_left(peer) || last_ping.is_some_and(|ping| PingNotes::of(&ping.value).left))
    }

    /// After a peer that was asked to leave has left: removes it here, too, since some members may trust only this
    /// peer, and moves the pins that it was given in its last moments.
    async fn finish_removals(&self, draining: &BTreeSet<PeerId>) -> Result<(), ClusterError> {
        let removals = self.removals.lock().clone();
        if removals.is_empty() {
            return Ok(());
        }
        let members = self.parts.consensus.peers().await?;
        for (peer, since) in removals {
            if !self.has_left(&peer).await? {
                let is_late = self.parts.clock.now().mono >= since + DRAINING_AFTER && members.contains(&peer);
                if is_late && !draining.contains(&peer) && self.parts.monitor.latest("ping").contains_key(&peer) {
                    tracing::info!(%peer, "the removal of a peer was cancelled");
                    self.forget_removal(&peer);
                }
                continue;
            }
            let _one_at_a_time = self.membership.lock().await;
            if self.parts.consensus.leadership() == Leadership::EveryPeer {
                self.parts.consensus.remove_peer(&peer).await?;
            }
            let moved = self.reallocate_from(peer, true).await?;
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
