//! Replaces requests with one for another CID. A record keeps the old content until the new one is complete; its rules
//! are in `cluster_core::pinset::replaced`.

use super::MainCluster;
use super::requests::setting;
use crate::pinlog::Change;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::{Replacement, Successor};
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::{TaskScope, blocking};
use cluster_component::worker::{Step, Worker};
use cluster_core::pinset::follow;
use cluster_core::pinset::replaced::{self, Replacements};
use cluster_types::{Cid, Owner, Pin, PinType, Purpose, Requests};
use std::sync::Arc;
use std::time::Duration;

/// The pause after a check of the replaced versions is at least this many times as long as that.
const PAUSE_PER_CHECK: u32 = 50;

impl MainCluster {
    /// Returns the new request.
    pub(super) async fn log_replacement(&self, replacement: Replacement) -> Result<Pin, ClusterError> {
        let Replacement { old, new, choose } = replacement;
        if old != new {
            self.log_replaced(new, old).await?;
        }
        let choose = &choose;
        let decide = |[of_old, of_new]: [Requests; 2]| async move {
            let successor = choose(&self.raising(of_old.clone())?.result, &of_new)?;
            self.decide_replacement(old, successor, of_old, of_new).await
        };
        let (owner, logged) = self.pin_log.change_all([old, new], &[], decide).await?;
        self.as_logged(&owner, self.noted(logged)).await
    }

    /// Returns the owner of the new request, and all requests for its CID.
    async fn decide_replacement(
        &self,
        old: Cid,
        Successor { owner, pin, ends }: Successor,
        of_old: Requests,
        of_new: Requests,
    ) -> Result<Change<(Owner, Requests)>, ClusterError> {
        let is_in_place = old == pin.cid;
        let pin = if is_in_place { pin } else { follow::unfollowed(pin) };
        let mut rest = of_old.clone();
        rest.by_owner.retain(|other, request| {
            !ends.contains(other) || request.kind != PinType::Data || is_in_place && *other == owner
        });
        let purpose = Purpose::Successor(old);
        if is_in_place {
            let after = self.with_request(&owner, pin, purpose, false, &rest).await?;
            return Ok(setting(&owner, &of_old, after)?.map(|(_, logged)| (owner, logged)));
        }
        let removal = self.decide_withdrawal(&of_old, rest).await?;
        let mut request = self.decide_request(&owner, pin, purpose, false, of_new).await?;
        request.add(removal);
        Ok(request.map(|logged| (owner, logged)))
    }

    /// Call this before a request is set.
    pub(super) async fn note_replacement(&self, pin: &Pin, purpose: Purpose) -> Result<(), ClusterError> {
        let old = match purpose {
            Purpose::Successor(old) => Some(old),
            _ if purpose.is_verbatim() => None,
            _ => pin.options.pin_update,
        };
        let Some(old) = old.filter(|old| *old != pin.cid) else { return Ok(()) };
        // In a box, because it is rare and large.
        Box::pin(self.log_replaced(pin.cid, old)).await
    }

    async fn log_replaced(&self, new: Cid, old: Cid) -> Result<(), ClusterError> {
        // The new pin takes over the options of the old one, and no later merge brings it a renewal of that.
        self.wait_while(Self::awaits_pinset).await?;
        let old = match self.pinned(&old).await {
            // Whether that is an error is decided with the request.
            Err(ClusterError::NotPinned) => return Ok(()),
            old => old?,
        };
        let earlier = Replacements::read(&blocking(|| self.state.records(&replaced::prefix_of(old.cid)))?);
        let is_stored = earlier.before(&old).is_empty() || self.without_copy(vec![old.cid]).await?.is_empty();
        let now = self.parts.clock.now().wall;
        let mut edits = earlier.replace(&old, is_stored, new, now);
        // The request is about to lose the version that it names, which can have no record yet.
        if let Some(other) = self.still_replaced(self.stored_pin(new).await?.as_ref()).await? {
            edits.push(replaced::record(new, other, now));
        }
        self.pin_log.log_records(edits).await
    }

    /// The version that a request names, while no peer has its new content. A repeated request keeps it, because exports
    /// and followers have no records.
    pub(super) async fn still_replaced(&self, request: Option<&Pin>) -> Result<Option<Cid>, ClusterError> {
        let Some((cid, old)) = request.and_then(|pin| Some((pin.cid, pin.options.pin_update?))) else {
            return Ok(None);
        };
        Ok(Box::pin(self.without_copy(vec![cid])).await?.first().map(|_| old))
    }

    /// Those of these CIDs of which no peer that answers has a complete copy.
    pub(super) async fn without_copy(&self, cids: Vec<Cid>) -> Result<Vec<Cid>, ClusterError> {
        Ok(self.census.without_copy(self.roster.present().await?, cids).await)
    }

    pub(super) fn replacements(&self) -> Result<Replacements, ClusterError> {
        Ok(Replacements::read(&blocking(|| self.state.records(replaced::PREFIX))?))
    }

    pub(super) fn start_ending_replacements(self: &Arc<Self>, tasks: &TaskScope) {
        let retries = Backoff::fixed(self.config.state_sync_interval.get());
        tasks.spawn_worker(
            "cluster-replaced",
            &self.parts.clock,
            retries,
            Box::new(Ending { cluster: Arc::clone(self), next_check: Duration::ZERO }),
        );
    }
}

struct Ending {
    cluster: Arc<MainCluster>,
    /// When the replaced versions are read again, by the steady clock.
    next_check: Duration,
}

#[async_trait]
impl Worker for Ending {
    async fn wait(&mut self) {
        sleep(&*self.cluster.parts.clock, self.cluster.config.state_sync_interval.get()).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let cluster = &*self.cluster;
        let now = || cluster.parts.clock.now().mono;
        let begun = now();
        if begun >= self.next_check {
            cluster.check_replaced().await?;
            self.next_check = now() + (now() - begun) * PAUSE_PER_CHECK;
        }
        let replacements = cluster.replacements()?;
        if replacements.successors().next().is_none() {
            return Ok(Step::Done);
        }
        // One member does it for all. Without the others, it may lack the pin of a record.
        let quorum = cluster.roster.quorum().await?;
        let is_first = quorum.present.first() == Some(&cluster.parts.rpc.me());
        if !is_first || !quorum.is_reached_by(quorum.present.len()) || cluster.health.report_pinset()?.is_behind {
            return Ok(Step::Skipped);
        }
        let pins = replacements.successors().filter_map(|cid| cluster.state.get(&cid).transpose());
        let mut pins: Vec<Pin> = blocking(|| pins.collect::<Result<_, _>>())?;
        let unproven = cluster.unproven_except(cluster.parts.rpc.me()).await?;
        let unconfirmed = cluster.unconfirmed(&pins, &unproven).await?;
        pins.retain(|pin| unconfirmed.contains(&pin.cid));
        // They are read again, because a pin can have been replaced meanwhile.
        cluster.pin_log.log_records(cluster.replacements()?.ended(&pins, cluster.parts.clock.now().wall)).await?;
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot remove the records of finished replacements, retrying");
    }
}
