//! Finds new pins that can need the blocks of removed ones. A peer cannot see that from its own store: a shard has leaves
//! without their parents, and a new folder can have its root at another peer than its files.

use super::MainCluster;
use crate::usage::known;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_core::feed::trash;
use cluster_types::account::Fact;
use cluster_types::copies::{CopyState, Counting, Reason};
use cluster_types::trash::TrashQuery;
use cluster_types::{Cid, PeerId, Pin, PinType, Timestamp};
use futures::TryStreamExt;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;

/// For so long a pin is new although its attempts fail. It can also need what was removed so long before its time, which is that of
/// its last change. The same as the usual `unpin_grace`, so that automatic collections free no less.
const NEW_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// Why a peer cannot leave yet.
pub(super) const ARRIVING: &str =
    "they have no copy yet, and can need blocks of removed pins at this peer: wait for them, or unpin them";

/// For how many roots the members are asked. Further ones count as stored.
const ASKED_MAX: usize = 256;

impl MainCluster {
    /// Since when the removed pins must stay, if a pin is arriving. Fails if the trash can lack some of them.
    pub(super) async fn removals_needed_since(&self) -> Result<Option<Timestamp>, ClusterError> {
        let Some(Pin { cid, timestamp, .. }) = self.oldest_arriving_pin().await? else { return Ok(None) };
        let since = needed_since(timestamp);
        if !self.feed.has_removals_since(since).await? {
            return Err(ClusterError::Invalid(format!(
                "{cid} has no copy yet at a peer that answers, and can need blocks of removed pins that the trash does not name: wait until it is \
                 pinned, and start its holders if they are down. Unpin it only if it will never arrive"
            )));
        }
        tracing::info!(%cid, "the content of recently removed pins stays, because a pin that has no copy yet can need it");
        Ok(Some(since))
    }

    /// An arriving pin, if a peer can have the content of a pin in the trash that it can need.
    pub(super) async fn arriving_from(&self, peer: PeerId) -> Result<Option<Cid>, ClusterError> {
        if self.config.follower_mode || !self.feed.is_open() {
            return Ok(None);
        }
        let Some(pin) = self.oldest_arriving_pin().await? else { return Ok(None) };
        let since = needed_since(pin.timestamp);
        let mut pages =
            Arc::clone(&self.feed).removed_cids(move |it| it.pin.kind == PinType::Shard || it.removed_at >= since);
        while let Some(mut removed) = pages.try_next().await? {
            blocking(|| removed.retain(|cid| self.state.contains(cid) != Ok(true)));
            for cid in removed {
                if self.ask_for(peer, Fact::Block(cid)).await != Some(false) {
                    return Ok(Some(pin.cid));
                }
            }
        }
        Ok(None)
    }

    /// The oldest pin that has no copy, that a holder can still get, and whose root a member can have. So neither a mistyped CID nor
    /// a pin that lacks room holds up a collection.
    pub(super) async fn oldest_arriving_pin(&self) -> Result<Option<Pin>, ClusterError> {
        // Alone, this peer has all parents of the blocks that a pin can reach.
        if self.all_members().await?.len() <= 1 {
            return Ok(None);
        }
        let is_new = |pin: &Pin| self.has_new_request(pin.cid).unwrap_or(true);
        // An imported pin keeps its time, but has no size before a peer has it.
        let can_lack_copies = |pin: &Pin| is_new(pin) || !matches!(known::size(&*self.state, pin), Ok(Some(_)));
        let mut oldest = None::<Pin>;
        let mut asked = 0;
        let mut pages = Arc::clone(&self.state).list();
        while let Some(mut pins) = pages.try_next().await? {
            let is_older = |pin: &Pin| oldest.as_ref().is_none_or(|oldest| pin.timestamp < oldest.timestamp);
            blocking(|| pins.retain(|pin| pin.kind == PinType::Data && is_older(pin) && can_lack_copies(pin)));
            let tally = self.details_from_holders(&pins).await?;
            let is_arriving = |pin: &Pin| {
                let copies = tally.of(&pin.cid);
                let is_any_silent = copies.len() < pin.allocations.len().max(1);
                tally.count(&pin.cid, Counting::Readable) == 0
                    && (is_any_silent || copies.iter().any(|copy| can_arrive(copy.state, is_new(pin))))
            };
            blocking(|| pins.retain(is_arriving));
            pins.sort_by_key(|pin| pin.timestamp);
            for pin in pins {
                asked += 1;
                if asked > ASKED_MAX || self.can_any_have_root(&pin).await? {
                    oldest = Some(pin);
                    break;
                }
            }
        }
        Ok(oldest)
    }

    /// A restored request keeps its time, and its entry in the trash.
    fn has_new_request(&self, cid: Cid) -> Result<bool, ClusterError> {
        let now = self.parts.clock.now().wall;
        let requests = self.state.requests(&cid)?.by_owner;
        let mut query = TrashQuery::default();
        query.cid = Some(cid);
        Ok(requests.values().any(|request| now.saturating_since(request.timestamp) < NEW_FOR)
            || trash::all(&*self.parts.store, query)?.iter().any(|removed| requests.contains_key(&removed.owner)))
    }

    /// Only a clear answer shows that a peer lacks it.
    async fn can_any_have_root(&self, pin: &Pin) -> Result<bool, ClusterError> {
        let mut peers = self.roster.voters().await?;
        peers.extend(pin.allocations.iter().copied().chain([self.parts.rpc.me()]));
        let answers = join_all(peers.into_iter().map(|peer| self.ask_for(peer, Fact::Block(pin.cid)))).await;
        Ok(answers.iter().any(|has| *has != Some(false)))
    }
}

fn needed_since(pinned_at: Timestamp) -> Timestamp {
    Timestamp::from_unix(pinned_at.unix_secs() - NEW_FOR.as_secs().cast_signed(), 0)
}

fn can_arrive(state: CopyState, is_new: bool) -> bool {
    match state {
        CopyState::Retrying(reason) | CopyState::Failed(reason) | CopyState::Damaged(reason) => {
            is_new && !matches!(reason, Reason::Full | Reason::Blocked)
        }
        _ => true,
    }
}
