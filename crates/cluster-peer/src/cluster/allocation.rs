//! Asks the planner for the peers of a pin, and waits for the metrics of peers that have just arrived.

use super::MainCluster;
use crate::placement::Choice;
use cluster_component::errors::{AllocationError, ClusterError};
use cluster_component::ports::sleep;
use cluster_core::allocate::facts::Reach;
use cluster_types::{PeerId, Pin, PinType};
use std::time::Duration;

/// For this time after a start, and after a peer has arrived, metrics can be on their way: a client that is refused
/// because of them would have to retry. No caller waits longer, because peers can arrive all the time.
const HEARD_WITHIN: Duration = Duration::from_secs(10);

/// How often a request that waits for metrics looks for them.
const LOOKED_FOR_EVERY: Duration = Duration::from_millis(200);

impl MainCluster {
    pub(super) async fn choice(&self) -> Result<Choice, ClusterError> {
        Ok(self.planner.choice(self.roster.facts_of_present().await?))
    }

    /// Records that this peer or another one has just arrived.
    pub(super) fn expect_metrics(&self) {
        let until = self.parts.clock.now().mono.saturating_add(HEARD_WITHIN);
        *self.unheard_until.lock() = until;
    }

    /// Returns when no metrics are on their way, so that a peer that has just started knows who is present.
    pub(super) async fn wait_for_metrics(&self) -> Result<(), ClusterError> {
        let since = self.parts.clock.now().mono;
        while self.are_metrics_coming(since, &self.choice().await?, &[]).await? {
            sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
        }
        Ok(())
    }

    /// Whether the metrics of one of these peers are on their way, for a caller that waits `since` a time of the steady clock.
    pub(super) async fn are_metrics_of_any_coming(&self, since: Duration, peers: &[PeerId]) -> bool {
        !peers.is_empty()
            && self.are_metrics_expected(since)
            && self.choice().await.is_ok_and(|choice| self.is_any_unheard(&choice, peers))
    }

    fn is_any_unheard<'a>(&self, choice: &Choice, peers: impl IntoIterator<Item = &'a PeerId>) -> bool {
        let gone = self.roster.draining();
        let is_heard = |peer: &PeerId| choice.facts.of(peer).reach == Reach::Up && choice.lacking(peer).is_empty();
        peers.into_iter().any(|peer| !gone.contains(peer) && !is_heard(peer))
    }

    fn are_metrics_expected(&self, since: Duration) -> bool {
        self.parts.clock.now().mono < since.saturating_add(HEARD_WITHIN).min(*self.unheard_until.lock())
    }

    /// Whether metrics of a peer that could take pins are on their way. `dialed` are peers that may be connected soon.
    async fn are_metrics_coming(
        &self,
        since: Duration,
        choice: &Choice,
        dialed: &[PeerId],
    ) -> Result<bool, ClusterError> {
        if !self.are_metrics_expected(since) {
            return Ok(false);
        }
        let mut others = self.roster.missing().await?;
        others.extend(self.parts.network.connected());
        others.extend(choice.facts.members.keys().chain(dialed));
        Ok(self.is_any_unheard(choice, &others))
    }

    /// Returns the peers that should hold a pin. The list is empty for a pin that every peer holds. If there are too
    /// few because metrics are on their way, this waits for them. `existing` is the pin that the CID has now.
    pub(super) async fn allocate(&self, pin: &Pin, mut existing: Option<Pin>) -> Result<Vec<PeerId>, ClusterError> {
        if pin.is_everywhere() {
            return Ok(Vec::new());
        }
        let since = self.parts.clock.now().mono;
        loop {
            let choice = self.choice().await?;
            if existing.is_none()
                && let Some(chosen) = self.allocate_to_stored(&choice, pin).await
            {
                return chosen;
            }
            let stored = existing.as_ref().map(|pin| pin.allocations.as_slice()).unwrap_or_default();
            let chosen = self.planner.allocate(&choice, pin, stored);
            if let Err(ClusterError::Allocation(AllocationError::TooFewPeers { .. })) = &chosen {
                if self.are_metrics_coming(since, &choice, &self.parts.network.remembered()).await? {
                    sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
                    existing = self.stored_pin(pin.cid).await?;
                    continue;
                }
                self.log_excluded_peers(&choice);
            }
            // A holder needs no room for its copy.
            return match chosen {
                Err(error) if !stored.is_empty() => {
                    self.planner.allocate(&choice.with_full(stored), pin, stored).or(Err(error))
                }
                chosen => chosen,
            };
        }
    }

    /// For content that peers can have without a pin: an import of this one, or what was pinned before. Unless peers are named, the
    /// latter goes to peers with room for it, or else to its former holders. Those can take it although they are full.
    async fn allocate_to_stored(&self, choice: &Choice, pin: &Pin) -> Option<Result<Vec<PeerId>, ClusterError>> {
        let named = pin.options.user_allocations.as_deref().unwrap_or_default();
        let preferring = |peers: &[PeerId], having: &[PeerId], bytes| {
            let mut pin = pin.clone();
            pin.options.user_allocations = Some(peers.to_vec());
            self.planner.allocate_bytes(&choice.with_full(having), &pin, &[], bytes)
        };
        if named.is_empty() && pin.kind != PinType::Data {
            return None;
        }
        let bytes = self.planner.size_of(pin).ok()?;
        if named.is_empty() && self.parts.connector.is_imported(&pin.cid) {
            let me = [self.parts.rpc.me()];
            return preferring(&me, &me, bytes).ok().map(Ok);
        }
        if bytes == 0 && named.iter().all(|peer| choice.lacking(peer).is_empty()) {
            return None;
        }
        if named.is_empty()
            && let Ok(peers) = preferring(&[], &[], bytes)
        {
            return Some(Ok(peers));
        }
        let former =
            Vec::from_iter(self.feed.removals_of(&[pin.cid]).await.ok()?.into_iter().flat_map(|it| it.pin.allocations));
        let preferred = if named.is_empty() { &former } else { named };
        // Metrics can be on their way.
        let is_early =
            |chosen: &_| matches!(chosen, Err(ClusterError::Allocation(AllocationError::TooFewPeers { .. })));
        (!former.is_empty()).then(|| preferring(preferred, &former, bytes)).filter(|chosen| !is_early(chosen))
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
