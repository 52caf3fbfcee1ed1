//! Decides which peers hold a pin: members that have all the metrics that the allocator needs, in the order that the
//! allocator gives them.

use super::MainCluster;
use cluster_component::component::AllocationRequest;
use cluster_component::errors::{AllocationError, ClusterError};
use cluster_component::ports::sleep;
use cluster_core::allocate::request::Metrics;
use cluster_core::allocate::{Peers, Shortage, Wanted, classify, conclude, wanted};
use cluster_types::{Cid, PeerId, Pin};
use std::collections::BTreeSet;
use std::time::Duration;

/// For this time after a start, and after a peer has arrived, metrics can be on their way: a client that is refused
/// because of them would have to retry.
const HEARD_WITHIN: Duration = Duration::from_secs(10);

/// How often a request that waits for metrics looks for them.
const LOOKED_FOR_EVERY: Duration = Duration::from_millis(200);

/// The members and their metrics at one moment. It can be used for many pins.
pub(super) struct Choice {
    pub(super) members: BTreeSet<PeerId>,
    metrics: Metrics,
}

impl MainCluster {
    /// Reads the members that can take pins, and the metrics that the allocator needs.
    pub(super) async fn choice(&self) -> Result<Choice, ClusterError> {
        let (mut members, draining) = (self.parts.consensus.peers().await?, self.draining());
        members.retain(|member| !draining.contains(member));
        let needs = self.parts.allocator.needs();
        let metrics = needs.iter().map(|name| (name.clone(), self.parts.monitor.latest(name))).collect();
        Ok(Choice { members, metrics })
    }

    /// Records that this peer or another one has just arrived.
    pub(super) fn expect_metrics(&self) {
        let until = self.parts.clock.now().mono.saturating_add(HEARD_WITHIN);
        *self.unheard_until.lock() = until;
    }

    /// Returns when no metrics are on their way, so that a peer that has just started knows who is present.
    pub(super) async fn wait_for_metrics(&self) -> Result<(), ClusterError> {
        while self.are_metrics_coming(&self.choice().await?, &[])? {
            sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
        }
        Ok(())
    }

    /// Whether metrics of a peer that could take pins are on their way. `dialed` are peers that may be connected soon.
    fn are_metrics_coming(&self, choice: &Choice, dialed: &[PeerId]) -> Result<bool, ClusterError> {
        if self.parts.clock.now().mono >= *self.unheard_until.lock() {
            return Ok(false);
        }
        let mut others = self.missing(&choice.members)?;
        others.extend(self.parts.network.connected());
        others.extend(choice.members.iter().chain(dialed));
        let gone = self.draining();
        let is_unheard = |peer: &PeerId| !gone.contains(peer) && !self.lacking(choice, peer).is_empty();
        Ok(others.iter().any(is_unheard))
    }

    /// Returns the peers that should hold a pin. The list is empty for a pin that every peer holds. If there are too few
    /// because metrics are on their way, this waits for them. `existing` is the pin that the CID has now.
    pub(super) async fn allocate(&self, pin: &Pin, mut existing: Option<Pin>) -> Result<Vec<PeerId>, ClusterError> {
        loop {
            let choice = self.choice().await?;
            let chosen = self.allocate_among(&choice, pin, existing.as_ref());
            if let Err(ClusterError::Allocation(AllocationError::TooFewPeers { .. })) = &chosen {
                if self.are_metrics_coming(&choice, &self.parts.network.remembered())? {
                    sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
                    existing = self.stored_pin(pin.cid).await?;
                    continue;
                }
                self.log_excluded_peers(&choice);
            }
            return chosen;
        }
    }

    fn allocate_among(&self, choice: &Choice, pin: &Pin, existing: Option<&Pin>) -> Result<Vec<PeerId>, ClusterError> {
        let (min, max) = (pin.options.replication_factor_min, pin.options.replication_factor_max);
        if min < 0 && max < 0 {
            return Ok(Vec::new());
        }
        let stored = existing.map(|pin| pin.allocations.as_slice()).unwrap_or_default();
        let peers = self.sorted(choice, pin, stored);
        let wanted = wanted(&peers, stored.len(), min, max).map_err(too_few)?;
        let order = match wanted {
            Wanted::More { .. } => self.order(&pin.cid, &peers)?,
            Wanted::Keep | Wanted::Trim(_) => Vec::new(),
        };
        if let Wanted::More { needed, wanted } = wanted
            && order.len() < needed
        {
            let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
            let short = Shortage { needed: number(needed), wanted: number(wanted), available: order.len() };
            return Err(too_few(short).into());
        }
        Ok(conclude(&peers, stored, wanted, &order))
    }

    /// Logs which members cannot get a pin, and why. The error for the client refers to the log.
    fn log_excluded_peers(&self, choice: &Choice) {
        let why = |member: &PeerId| {
            if !self.is_allowed(member) {
                return Some("excluded by pin_only_on_trusted_peers or pin_only_on_untrusted_peers".to_owned());
            }
            let lacking = self.lacking(choice, member);
            (!lacking.is_empty()).then(|| format!("its metrics {lacking:?} are missing"))
        };
        let out = choice.members.iter().filter_map(|member| Some(format!("{member}: {}", why(member)?)));
        tracing::warn!(left_out = ?out.collect::<Vec<_>>(), "there are not enough peers for a pin");
    }

    /// The metrics of a peer that the allocator needs, but that are not known.
    fn lacking(&self, choice: &Choice, peer: &PeerId) -> Vec<&String> {
        let lacks = |name: &&String| !choice.metrics.get(*name).is_some_and(|known| known.contains_key(peer));
        self.parts.allocator.needs().iter().filter(lacks).collect()
    }

    /// Returns the peers that do not hold the pin and could take it, the best first.
    pub(super) fn free_peers(&self, choice: &Choice, pin: &Pin) -> Result<Vec<PeerId>, ClusterError> {
        self.order(&pin.cid, &self.sorted(choice, pin, &pin.allocations))
    }

    fn sorted(&self, choice: &Choice, pin: &Pin, stored: &[PeerId]) -> Peers {
        let user = pin.options.user_allocations.as_deref().unwrap_or_default();
        let may_hold = |peer: &PeerId| choice.members.contains(peer) && self.is_allowed(peer);
        classify(self.parts.allocator.needs(), &choice.metrics, stored, user, &may_hold)
    }

    fn order(&self, cid: &Cid, peers: &Peers) -> Result<Vec<PeerId>, ClusterError> {
        Ok(self.parts.allocator.allocate(&AllocationRequest {
            cid,
            current: &peers.current,
            priority: &peers.priority,
            candidates: &peers.candidates,
        })?)
    }

    /// Whether the configuration allows pins at this peer.
    pub(super) fn is_allowed(&self, peer: &PeerId) -> bool {
        let trusted = self.parts.consensus.trusts(peer);
        !(self.config.pin_only_on_trusted_peers && !trusted || self.config.pin_only_on_untrusted_peers && trusted)
    }
}

fn too_few(short: Shortage) -> AllocationError {
    AllocationError::TooFewPeers { needed: short.needed, wanted: short.wanted, available: short.available }
}
