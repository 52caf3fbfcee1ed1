//! Asks the planner for the peers of a pin, and waits for the metrics of peers that have just arrived.

use super::MainCluster;
use crate::placement::Choice;
use cluster_component::errors::{AllocationError, ClusterError};
use cluster_component::ports::sleep;
use cluster_core::allocate::facts::Reach;
use cluster_types::copies::{CopyState, Counting};
use cluster_types::state::WaitReason;
use cluster_types::{PeerId, Pin};
use std::time::Duration;

/// For this time after a start, and after a peer has arrived, metrics can be on their way: a client that is refused
/// because of them would have to retry.
const HEARD_WITHIN: Duration = Duration::from_secs(10);

/// How often a request that waits for metrics looks for them.
const LOOKED_FOR_EVERY: Duration = Duration::from_millis(200);

impl MainCluster {
    async fn choice(&self) -> Result<Choice, ClusterError> {
        Ok(self.planner.choice(self.roster.facts_of_present().await?))
    }

    /// Records that this peer or another one has just arrived.
    pub(super) fn expect_metrics(&self) {
        let until = self.parts.clock.now().mono.saturating_add(HEARD_WITHIN);
        *self.unheard_until.lock() = until;
    }

    /// Returns when no metrics are on their way, so that a peer that has just started knows who is present.
    pub(super) async fn wait_for_metrics(&self) -> Result<(), ClusterError> {
        while self.are_metrics_coming(&self.choice().await?, &[]).await? {
            sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
        }
        Ok(())
    }

    /// Whether metrics of a peer that could take pins are on their way. `dialed` are peers that may be connected soon.
    async fn are_metrics_coming(&self, choice: &Choice, dialed: &[PeerId]) -> Result<bool, ClusterError> {
        if self.parts.clock.now().mono >= *self.unheard_until.lock() {
            return Ok(false);
        }
        let mut others = self.roster.missing().await?;
        others.extend(self.parts.network.connected());
        others.extend(choice.facts.members.keys().chain(dialed));
        let gone = self.roster.draining();
        let is_heard = |peer: &PeerId| choice.facts.of(peer).reach == Reach::Up && choice.lacking(peer).is_empty();
        Ok(others.iter().any(|peer| !gone.contains(peer) && !is_heard(peer)))
    }

    /// Returns the peers that should hold a pin. The list is empty for a pin that every peer holds. If there are too
    /// few because metrics are on their way, this waits for them. `existing` is the pin that the CID has now.
    pub(super) async fn allocate(&self, pin: &Pin, mut existing: Option<Pin>) -> Result<Vec<PeerId>, ClusterError> {
        if pin.options.replication_factor_min < 0 && pin.options.replication_factor_max < 0 {
            return Ok(Vec::new());
        }
        loop {
            let choice = self.choice().await?;
            let stored = existing.as_ref().map(|pin| pin.allocations.as_slice()).unwrap_or_default();
            let most = usize::try_from(pin.options.replication_factor_max).unwrap_or(usize::MAX);
            let chosen = match existing.as_ref().filter(|existing| existing.is_everywhere() || stored.len() > most) {
                // In a box, because it is rare and large.
                Some(existing) => Box::pin(self.allocate_fewer(&choice, pin, existing, most)).await,
                None => self.planner.allocate(&choice, pin, stored),
            };
            if let Err(ClusterError::Allocation(AllocationError::TooFewPeers { .. })) = &chosen {
                if self.are_metrics_coming(&choice, &self.parts.network.remembered()).await? {
                    sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
                    existing = self.stored_pin(pin.cid).await?;
                    continue;
                }
                self.log_excluded_peers(&choice);
            }
            return chosen;
        }
    }

    /// Of the peers of a pin that gets fewer, those stay that have a copy. A peer of the reference would unpin even the only
    /// one at once.
    async fn allocate_fewer(
        &self,
        choice: &Choice,
        pin: &Pin,
        existing: &Pin,
        most: usize,
    ) -> Result<Vec<PeerId>, ClusterError> {
        let mut peers = choice.facts.up().copied().filter(|peer| !existing.is_remote_to(peer)).collect();
        let tally = self.census.quick_survey(&mut peers, &[pin.cid]).await;
        let whole = tally.of(&pin.cid).iter().filter(|copy| copy.state.counts(Counting::Staying));
        let holders = Vec::from_iter(whole.map(|copy| copy.peer));
        let is_unknown = |peer: &PeerId| {
            let state = tally.of(&pin.cid).iter().find(|copy| copy.peer == *peer).map(|copy| copy.state);
            !existing.is_remote_to(peer)
                && state.is_none_or(|state| !state.is_answer() || matches!(state, CopyState::Unknown(_)))
        };
        let bridged = self.parts.consensus.history().into_iter().flat_map(|history| history.waits_for);
        let mut theirs = bridged.filter(|wait| wait.reason == WaitReason::EarlierVersion).map(|wait| wait.peer);
        if holders.is_empty()
            && let Some(peer) = theirs.find(is_unknown)
        {
            return Err(ClusterError::Invalid(format!(
                "{} cannot get fewer copies now: the only one can be at {peer}, which does not report it, and would unpin it \
                 at once. Start that peer and its IPFS daemon, or wait until another peer has a copy",
                pin.cid
            )));
        }
        if existing.is_everywhere() {
            let mut pin = pin.clone();
            let preferred = pin.options.user_allocations.get_or_insert_default();
            if preferred.is_empty() {
                *preferred = holders;
            }
            return self.planner.allocate(choice, &pin, &[]);
        }
        let mut stored = existing.allocations.clone();
        if !holders.is_empty() {
            stored.sort_by_key(|peer| !holders.contains(peer));
            stored.truncate(most.max(holders.len()));
        }
        self.planner.allocate(choice, pin, &stored)
    }

    /// Logs which members cannot get a pin, and why. The error for the client refers to the log.
    fn log_excluded_peers(&self, choice: &Choice) {
        let sharing = choice.facts.sharing().concat();
        let why = |member: &PeerId| match choice.lacking(member) {
            _ if !self.planner.is_allowed(member) => {
                Some("excluded by pin_only_on_trusted_peers or pin_only_on_untrusted_peers".to_owned())
            }
            _ if !choice.facts.of(member).is_usable() => Some("it drains, or its IPFS daemon is down".to_owned()),
            _ if sharing.contains(member) => Some("it shares its IPFS daemon with another peer".to_owned()),
            lacking => (!lacking.is_empty()).then(|| format!("its metrics {lacking:?} are missing")),
        };
        let out = choice.facts.members.keys().filter_map(|member| Some(format!("{member}: {}", why(member)?)));
        tracing::warn!(left_out = ?out.collect::<Vec<_>>(), "there are not enough peers for a pin");
    }
}
