//! With crdt, a peer can be the only one that has a change which it has acknowledged. So before it leaves, or is shown as
//! drained, another member must have its changes.

use super::MainCluster;
use crate::census::CALL_TIMEOUT;
use crate::pinlog::Closed;
use cluster_component::component::{CatchUp, Leadership};
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, PinTracker as TrackerRpc, Target};
use cluster_component::tasks::blocking;
use cluster_types::health::PinsetState;
use cluster_types::{PeerId, TrackerStatus};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;

/// Why a peer cannot leave yet.
pub(super) const UNSENT: &str =
    "no member that stays has confirmed that it has the changes of this peer: connect one that trusts it";

impl MainCluster {
    /// Refuses changes for as long as the result exists. Fails unless another member has the earlier ones.
    pub(super) async fn close_for_leaving(&self) -> Result<Closed<'_>, ClusterError> {
        self.check_majority_without(self.parts.rpc.me()).await?;
        let closed = self.pin_log.close().await;
        if self.are_changes_handed_over().await? { Ok(closed) } else { Err(ClusterError::NotReady(UNSENT)) }
    }

    /// Whether a member that stays has the changes of this peer. If all others drain, any of them can be the last, so all
    /// must have them.
    pub(super) async fn are_changes_handed_over(&self) -> Result<bool, ClusterError> {
        if self.parts.consensus.leadership() != Leadership::EveryPeer || self.config.follower_mode {
            return Ok(true);
        }
        let mut others = self.roster.voters().await?;
        others.remove(&self.parts.rpc.me());
        let staying = match others.is_empty() {
            true => self.untrusted_members().await?,
            false => &others - &self.roster.draining(),
        };
        let bridged = self.parts.consensus.history().into_iter().flat_map(|history| history.waits_for);
        let are_all_bridged = staying.is_subset(&bridged.map(|wait| wait.peer).collect());
        let ask = |peers: &BTreeSet<PeerId>| {
            FuturesUnordered::from_iter(peers.iter().map(|peer| self.has_own_changes(*peer, are_all_bridged)))
        };
        Ok(if staying.is_empty() { ask(&others).all(ready).await } else { ask(&staying).any(ready).await })
    }

    /// Trust need not be mutual. So followers and other peers can have the pinset of one that trusts nobody.
    async fn untrusted_members(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let mut members = &self.roster.present().await? | &self.roster.missing().await?;
        members.extend(self.parts.network.remembered());
        members.retain(|peer| *peer != self.parts.rpc.me() && !self.parts.consensus.has_left(peer));
        Ok(members)
    }

    /// Whether the changes that a member has now are on the disk of this peer, which then passes them on before it leaves.
    pub(super) async fn store_changes_of(&self, member: PeerId) -> Result<bool, ClusterError> {
        let is_done = self.catch_up_with(member).await? == CatchUp::Done;
        blocking(|| self.parts.store.sync())?;
        Ok(is_done && self.pin_log.check_writable().is_ok())
    }

    /// An earlier build, and a peer that gets no records from this one, show that by their digest. The reference shows only which
    /// CIDs it has, so it counts only if `is_last_resort`.
    async fn has_own_changes(&self, peer: PeerId, is_last_resort: bool) -> bool {
        if self.roster.is_voter(&peer) {
            let asking = self.parts.rpc.call::<ClusterRpc::TakeChanges>(Target::Peer(peer), self.parts.rpc.me());
            match in_time(&*self.parts.clock, CALL_TIMEOUT, asking).await {
                Some(Err(error)) if error.is_unknown_call() => {}
                answer => return answer == Some(Ok(true)),
            }
        }
        match self.health.compare_digests(peer).await {
            Some(state) => state == PinsetState::Same,
            None => is_last_resort && self.lists_all_pins(peer).await == Ok(true),
        }
    }

    /// A member that does not trust this peer refuses the call.
    async fn lists_all_pins(&self, peer: PeerId) -> Result<bool, ClusterError> {
        let mut listed = BTreeSet::new();
        let mut pages = self.parts.rpc.stream::<TrackerRpc::StatusAll>(Target::Peer(peer), TrackerStatus::UNDEFINED);
        while let Some(page) =
            in_time(&*self.parts.clock, CALL_TIMEOUT, pages.try_next()).await.unwrap_or_else(|| Err(super::late()))?
        {
            listed.extend(page.into_iter().map(|info| info.cid));
        }
        let pins = Arc::clone(&self.state).list();
        Ok(pins.try_all(|page| ready(page.iter().all(|pin| listed.contains(&pin.cid)))).await?)
    }
}
