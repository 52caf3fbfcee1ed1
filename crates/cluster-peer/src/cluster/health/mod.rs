//! The state of the whole cluster, as this peer sees it: which members are present, which pins have too few copies
//! (`copies`), whether all have the same pinset, and what is wrong (`problems`). It reads the same facts as the planner.

mod copies;
mod problems;

use super::MainCluster;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, Target};
use cluster_core::pinset::handover::{Left, Pace};
use cluster_types::health::{Copying, MemberHealth, PinsetState, Presence};
use cluster_types::{ClusterHealth, PeerId, PinsetReport};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The timeout for a member's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// How often two pinsets are compared before they count as different. A change takes a moment to reach all peers.
const COMPARED_MAX: usize = 5;

/// The wait between two comparisons.
const COMPARED_EVERY: Duration = Duration::from_millis(500);

/// The pace at which missing copies are made.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    pace: Pace,
    since: Duration,
}

impl MainCluster {
    pub(super) async fn report_health(self: Arc<Self>) -> Result<ClusterHealth, ClusterError> {
        self.wait_for_metrics().await?;
        let (present, facts) = (self.members_present().await?, self.roster.facts().await?);
        let (peers, warnings) = futures::join!(self.member_healths(&present), self.warnings(&facts));
        let copies = Arc::clone(&self).examine_copies(&facts).await?;
        let mut health = ClusterHealth {
            pins: self.state.len()?,
            peers: peers?,
            below_minimum: copies.below.clone(),
            errors: copies.errors.clone(),
            copying: Copying { seconds_left: self.measure_repairs(copies.copying), ..copies.copying },
            ..ClusterHealth::default()
        };
        for peer in &self.draining() & &present {
            health.drains.extend(self.drain_member(peer, None).await.ok());
        }
        let problems =
            [self.member_problems(&health.peers, &facts).await?, self.pin_problems(&copies, &facts)?, warnings];
        let problems = problems.concat();
        health.status = problems.iter().map(|(condition, _)| *condition).max().unwrap_or_default();
        health.problems = problems.into_iter().map(|(_, text)| text).collect();
        Ok(health)
    }

    /// The time that the missing copies will take, from the pace since there were none.
    fn measure_repairs(&self, copying: Copying) -> Option<u64> {
        let now = self.parts.clock.now().mono;
        let mut repairs = self.repairs.lock();
        if copying.copies == 0 || repairs.since.is_zero() {
            *repairs = Repairs { pace: Pace::default(), since: now };
        }
        repairs.pace.measure(Left { pins: copying.copies, bytes: 0 });
        repairs.pace.seconds_left(now.saturating_sub(repairs.since))
    }

    async fn member_healths(&self, present: &BTreeSet<PeerId>) -> Result<Vec<MemberHealth>, ClusterError> {
        let draining = self.draining();
        let mut peers: BTreeSet<PeerId> = self.parts.consensus.peers().await?;
        peers.extend(self.roster.missing().await?);
        let pinsets = join_all(present.iter().map(|peer| self.compare_pinset(*peer))).await;
        let pinsets: BTreeMap<PeerId, PinsetState> = present.iter().copied().zip(pinsets).collect();
        let health = |peer: PeerId| {
            let is_present = present.contains(&peer);
            let space = self.parts.monitor.latest_for("freespace", &peer);
            let heard = self.parts.monitor.latest_for("ping", &peer).map(|ping| ping.received_at);
            MemberHealth {
                peer: Some(peer),
                peername: self.name_of(&peer),
                state: match is_present {
                    true if draining.contains(&peer) => Presence::Draining,
                    true => Presence::Present,
                    false => Presence::Missing,
                },
                free_bytes: space.filter(|_| is_present).and_then(|space| space.value.parse().ok()),
                pinset: pinsets.get(&peer).copied().unwrap_or_default(),
                last_seen: heard.filter(|heard| !is_present && !heard.is_zero()),
            }
        };
        Ok(peers.into_iter().map(health).collect())
    }

    pub(super) async fn compare_pinset(&self, peer: PeerId) -> PinsetState {
        if peer == self.parts.rpc.me() {
            return PinsetState::Same;
        }
        for number in 0..COMPARED_MAX {
            if number > 0 {
                sleep(&*self.parts.clock, COMPARED_EVERY).await;
            }
            let before = self.report_pinset();
            let asked = self.parts.rpc.call::<ClusterRpc::PinsetReport>(Target::Peer(peer), ());
            let (Ok(before), Some(Ok(theirs))) = (before, in_time(&*self.parts.clock, REPORT_TIMEOUT, asked).await)
            else {
                return PinsetState::Unknown;
            };
            let Ok(after) = self.report_pinset() else { return PinsetState::Unknown };
            if theirs.digest == before.digest || theirs.digest == after.digest {
                return PinsetState::Same;
            }
            if theirs.is_behind || after.is_behind || before.digest != after.digest {
                return PinsetState::Behind;
            }
        }
        PinsetState::Differs
    }

    pub(super) fn report_pinset(&self) -> Result<PinsetReport, ClusterError> {
        let consensus = &self.parts.consensus;
        let is_behind = consensus.is_catching_up() || !consensus.behind().is_zero();
        Ok(PinsetReport { digest: self.state.digest()?, is_behind })
    }
}
