//! Garbage collection over all peers, and the release of content from before a cleanup or an import.

use super::MainCluster;
use crate::census::stores::describe_unsure;
use crate::first_pinset;
use crate::former::{self, List};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, RpcError, RpcErrorKind, Target};
use cluster_component::tasks::blocking;
use cluster_core::pinset::{complete, replaced};
use cluster_types::health::PinsetState;
use cluster_types::{Cid, GlobalRepoGc, PeerId, PinType, RepoGc, Timestamp, TrackerStatus, Waiting};
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// How long a collection waits for unpins. One takes milliseconds; a long queue is left to the next collection.
const UNPINNED_WITHIN: Duration = Duration::from_secs(2);
const LOOKED_FOR_EVERY: Duration = Duration::from_millis(10);

impl MainCluster {
    pub(super) async fn gc_everywhere(&self) -> Result<GlobalRepoGc, ClusterError> {
        let mut global = GlobalRepoGc::default();
        // The reference and earlier builds do not check that themselves.
        let checked = self.check_collectable().await.map_err(RpcError::from);
        // One peer after the other, as in the reference: if all peers collected garbage at once, none could serve
        // requests well.
        for peer in self.parts.consensus.peers().await? {
            let collected = match checked.clone() {
                Ok(()) => self.gc_at(peer).await,
                Err(error) => Err(error),
            };
            match collected {
                Ok(gc) => drop(global.peer_map.insert(peer, gc)),
                Err(error) if error.kind == RpcErrorKind::Unauthorized => {}
                Err(error) => {
                    let gc =
                        RepoGc { peer, peername: self.roster.name_of(&peer), keys: Vec::new(), error: error.message };
                    global.peer_map.insert(peer, gc);
                }
            }
        }
        Ok(global)
    }

    async fn gc_at(&self, peer: PeerId) -> Result<RepoGc, RpcError> {
        let is_reference = self.health.is_reference(peer).await?;
        if is_reference || self.roster.is_voter(&peer) && self.census.withholds_links(peer).await {
            self.check_collectable_for(peer, is_reference).await?;
        }
        let gc = self.parts.rpc.call::<ClusterRpc::RepoGCLocal>(Target::Peer(peer), ()).await?;
        // A peer that was migrated since must lose its record, too.
        if is_reference || self.census.has_reported_damage(&peer) {
            self.pin_log.log_records(Vec::from_iter(self.census.damage_record(&peer, &gc))).await?;
        }
        Ok(gc)
    }

    /// Fails if a peer of the reference, or of an earlier build, would collect what this one keeps.
    async fn check_collectable_for(&self, peer: PeerId, is_reference: bool) -> Result<(), ClusterError> {
        let begun = self.parts.clock.now().mono;
        let kind = if is_reference { "a Go peer" } else { "an earlier build" };
        if let Some(Waiting { reason, .. }) = self.trash_needed_at(peer).await? {
            return Err(ClusterError::Invalid(format!("nothing was collected at {kind}, because {reason}")));
        }
        if let Some(other) = self.unproven_except(peer).await?.first() {
            let reason = describe_unsure(&self.roster.title(other));
            return Err(ClusterError::Invalid(format!("nothing was collected at {kind}, because {reason}")));
        }
        let needing = match is_reference {
            true => self.depending_on_reference(peer).await?.pop_first(),
            false => self.scattered_at(peer).await?,
        };
        let Some(pin) = needing else { return self.await_written_except(&[peer].into(), begun).await };
        Err(ClusterError::Invalid(format!(
            "nothing was collected, because {kind} would remove what it has of {pin}, or of a version that this \
             replaces: wait until that pin has a copy, or unpin it"
        )))
    }

    pub(super) async fn gc_here(&self) -> Result<RepoGc, ClusterError> {
        self.check_collectable().await?;
        self.release_former().await?;
        self.let_unpins_finish().await;
        let keys = self.parts.connector.repo_gc().await?;
        let (peer, peername) = (self.parts.rpc.me(), self.config.peername.clone());
        Ok(RepoGc { peer, peername, keys, error: String::new() })
    }

    pub(super) async fn let_unpins_finish(&self) {
        let _errors_only_leave_garbage =
            in_time(&*self.parts.clock, UNPINNED_WITHIN, self.settle_early_uploads()).await;
        let _errors_only_leave_garbage = in_time(&*self.parts.clock, UNPINNED_WITHIN, self.wait_for_unpins()).await;
    }

    /// Unpins what the daemon has kept from before a cleanup or an import, once the pinset is back and lacks it.
    async fn release_former(&self) -> Result<(), ClusterError> {
        let store = &*self.parts.store;
        let Some(since) = blocking(|| former::since(store))? else { return Ok(()) };
        if !self.is_former_pinset_back(since).await? {
            let earlier_members = self.unremoved_witnesses().await?;
            tracing::warn!(
                ?earlier_members,
                "the content from before `state cleanup` or `state import` stays until the pinset is back, from a member \
                 that has kept it or by `state import`, and all earlier members have the same one or are removed"
            );
            return Ok(());
        }
        if let Err(error) = self.check_roots_have_copies().await {
            tracing::warn!(%error, "the content from before `state cleanup` or `state import` stays");
            return Ok(());
        }
        // An import brings no records.
        if !self.config.follower_mode {
            let now = self.parts.clock.now().wall;
            let pairs = blocking(|| former::replacements(store))?.into_iter();
            self.pin_log.log_records(pairs.map(|(new, old)| replaced::record(new, old, now)).collect()).await?;
        }
        let mut cids = blocking(|| former::page(store, List::Held, None))?;
        while let Some(last) = cids.last().copied() {
            self.parts.tracker.release(cids).await?;
            cids = blocking(|| former::page(store, List::Held, Some(&last)))?;
        }
        Ok(blocking(|| former::forget(store))?)
    }

    /// Some of the copies from before a cleanup or an import, if the pinset lacks their pins and may not be back yet. They can
    /// also be the only copies of sharded content, in another form.
    pub(super) async fn former_copies(&self) -> Result<Vec<Cid>, ClusterError> {
        let store = &*self.parts.store;
        let Some(since) = blocking(|| former::since(store))? else { return Ok(Vec::new()) };
        let mut after = None;
        loop {
            let mut cids = blocking(|| former::page(store, List::Held, after.as_ref()))?;
            after = cids.last().copied();
            blocking(|| cids.retain(|cid| !matches!(self.state.get(cid), Ok(Some(pin)) if pin.kind != PinType::Meta)));
            if after.is_none() || !cids.is_empty() {
                let can_go = cids.is_empty()
                    || self.is_former_pinset_back(since).await? && self.parts_without_copy().await?.is_empty();
                return Ok(if can_go { Vec::new() } else { cids });
            }
        }
    }

    /// Fails while the pins of the daemon lack content that the pinset wants.
    pub(super) async fn check_collectable(&self) -> Result<(), ClusterError> {
        self.wait_for_only_pinset().await?;
        if self.sharding.audit().await?.unpinned().next().is_some() {
            return Err(ClusterError::NotReady(
                "sharded content lacks the pins of some shards: follow the advice of `ipfs-cluster-ctl health`, and collect \
                 garbage when it does not name that content any more",
            ));
        }
        Ok(())
    }

    /// Waits for the pinset, and fails while a member runs in another cluster, or this peer is a member of one. That pinset can
    /// need any block. After a start, the pings that show this are still on their way.
    pub(super) async fn wait_for_only_pinset(&self) -> Result<(), ClusterError> {
        self.wait_while(Self::lacks_pinset).await?;
        if self.parts.consensus.cluster_id().is_some() {
            self.wait_for_metrics().await?;
        }
        let mut peers = self.roster.missing().await?.into_iter().chain(self.parts.consensus.claimed_by());
        peers.try_for_each(|peer| self.health.check_not_foreign(&peer))
    }

    /// Whether the pinset is the one from before a loss, and complete. A pin from before that time shows the former: a
    /// peer can also have begun a new pinset. If there are other members, one of them must have the same pinset.
    pub(super) async fn is_pinset_back(&self, lost_at: Timestamp) -> Result<bool, ClusterError> {
        let pages = Arc::clone(&self.state).list();
        if self.health.report_pinset()?.is_behind
            || !pages.try_any(|page| ready(page.iter().any(|pin| pin.timestamp < lost_at))).await?
        {
            return Ok(false);
        }
        // All are asked: the pings of a member arrive only some time after a join.
        let mut others = self.roster.voters().await?;
        let is_voter = others.remove(&self.parts.rpc.me());
        let states: FuturesUnordered<_> = others.iter().map(|peer| self.health.compare_pinset(*peer)).collect();
        Ok((is_voter && others.is_empty()) || states.any(|state| ready(state == PinsetState::Same)).await)
    }

    /// The same after a cleanup or an import. Any earlier member can be the only one that has a pin, so all must agree.
    /// A restore brings old pins back too, but not all. So unless the pinset was imported, one of them must have had it
    /// all the time.
    async fn is_former_pinset_back(&self, lost_at: Timestamp) -> Result<bool, ClusterError> {
        let witnesses = blocking(|| former::witnesses(&*self.parts.store))?;
        let members = self.unremoved_witnesses().await?;
        if !self.have_same_pinset(members.clone()).await || !self.is_pinset_back(lost_at).await? {
            return Ok(false);
        }
        // A member can also have begun another pinset. Then only an import at that member counts.
        let origin = blocking(|| self.state.record(complete::SINCE))?.unwrap_or_default();
        let before = if witnesses.know(&origin) { witnesses.kept_since } else { Timestamp::ZERO };
        let ask = |peer| self.parts.rpc.call::<ClusterRpc::HasKeptPinset>(Target::Peer(peer), before);
        // This peer has kept nothing, unless by an import.
        Ok(self.has_kept(Timestamp::ZERO)? || join_all(members.into_iter().map(ask)).await.contains(&Ok(true)))
    }

    /// The earlier members that were not removed.
    async fn unremoved_witnesses(&self) -> Result<Vec<PeerId>, ClusterError> {
        let witnesses = blocking(|| former::witnesses(&*self.parts.store))?;
        let mut members = Vec::new();
        for peer in witnesses.members.iter().filter_map(|id| id.parse::<PeerId>().ok()) {
            members.extend((!self.was_removed(peer).await?).then_some(peer));
        }
        Ok(members)
    }

    /// Without other members they cannot return, and the operator chooses what takes their place.
    pub(super) fn has_lost_updates_again(&self) -> Result<bool, ClusterError> {
        Ok(self.known_members().is_empty() || blocking(|| first_pinset::has_lost_updates_again(&*self.parts.store))?)
    }

    /// Whether each of these peers answers, and has the same pinset as this one.
    pub(super) async fn have_same_pinset(&self, peers: impl IntoIterator<Item = PeerId>) -> bool {
        let states = join_all(peers.into_iter().map(|peer| self.health.compare_pinset(peer))).await;
        states.into_iter().all(|state| state == PinsetState::Same)
    }

    pub(super) fn has_kept(&self, before: Timestamp) -> Result<bool, ClusterError> {
        Ok(blocking(|| former::has_kept(&*self.parts.store, before))?)
    }

    /// Returns when the daemon has unpinned what has left the pinset. An unpin is acknowledged before that.
    async fn wait_for_unpins(&self) -> Result<(), ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        let tracker = &self.parts.tracker;
        tracker.wait_for_changes().await;
        loop {
            let pages = Arc::clone(tracker).status_all(TrackerStatus::UNPIN_QUEUED | TrackerStatus::UNPINNING);
            if pages.try_all(|page| ready(page.is_empty())).await? {
                return Ok(());
            }
            sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
        }
    }
}
