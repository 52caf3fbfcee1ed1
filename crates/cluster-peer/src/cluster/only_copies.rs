//! Counts the pins that have no copy without a certain peer, so that an operator knows what its removal costs.

use super::MainCluster;
use super::readiness::LACKS_PINSET;
use super::scattered::{SCATTERED, trash_needed};
use super::unsent::UNSENT;
use crate::usage::known;
use cluster_component::PAGE_MAX;
use cluster_component::component::Leadership;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::copies::Counting;
use cluster_types::drain::count_waiting;
use cluster_types::{Cid, PeerId, Pin, Placement, Waiting};
use futures::TryStreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;

const UNCOUNTED: &str = "it can have the only copies of pins that the peer which was asked has not received";

const HOLDERS_AWAY: &str = "pins whose holders do not answer can have moved to those before their content did";

/// No member can know what a crdt peer has done since its last answer.
const CAN_HAVE_CHANGES: &str = "it can have acknowledged changes, such as new or renewed pins, that no other member has received \
                                (unless its data is lost, start and connect it first)";

/// What the removal of a peer that does not answer can cost.
pub(super) struct Loss {
    /// How many of its pins no other peer holds.
    pub(super) only_copies: u64,
    /// Why it can be needed for more than these.
    pub(super) doubts: Vec<String>,
}

impl MainCluster {
    /// `is_member`: the pins of the peer include those for every peer, and those that can have moved away from it before their new
    /// holders had them. The same holds for one that has left without saying that it was drained.
    pub(super) async fn loss_without(&self, peer: PeerId, is_member: bool) -> Result<Loss, ClusterError> {
        let is_voter = is_member && self.roster.voters().await?.contains(&peer);
        let is_undrained = self.roster.has_left(&peer).await? && !self.roster.has_said_drained(&peer);
        let can_keep = is_voter || is_undrained;
        let is_member = is_member || is_undrained;
        let is_its = |at: &Placement| at.peers.contains(&peer) || is_member && at.is_everywhere();
        let placements = self.state.placements()?;
        let mut doubts = Vec::from_iter((is_member && self.lacks_pinset()).then(|| UNCOUNTED.to_owned()));
        if !can_keep && !placements.keys().any(is_its) {
            return Ok(Loss { only_copies: 0, doubts });
        }
        let mut facts = self.roster.facts_of_present().await?;
        let mut others = self.census.answering(facts.up().copied().filter(|other| *other != peer).collect()).await;
        facts.members.retain(|member, _| others.contains(member));
        let relied_on = others.iter().copied().filter(|other| self.roster.relies_on(other)).collect();
        let unsure = Box::pin(self.census.unsure(relied_on)).await;
        let mut count = 0;
        let replacements = self.replacements()?;
        let is_any_away = placements.keys().any(|at| !is_its(at) && facts.copies(at) == 0);
        let mut is_any_lacking = is_any_away;
        let mut pages = Arc::clone(&self.state).list();
        while let Some(mut page) = pages.try_next().await? {
            page.retain(|pin| Placement::of(pin).is_some_and(|at| is_its(&at) || can_keep && facts.copies(&at) > 0));
            let mut page = self.census.lacking_at_first_holder(&facts, page).await;
            is_any_lacking |= !page.is_empty();
            let survey = self.census.survey(&mut others, &Vec::from_iter(page.iter().map(|pin| pin.cid))).await;
            page.retain(|pin| survey.count(&pin.cid, Counting::Readable) == 0);
            let can_be_there = |pin: &&Pin| {
                !pin.is_remote_to(&peer)
                    || !self.complete_versions(pin, &replacements).is_empty()
                    || known::has_never_arrived(&*self.state, pin, survey.of(&pin.cid)) != Ok(true)
            };
            count += blocking(|| page.iter().filter(can_be_there).count()) as u64;
        }
        doubts.extend((count == 0 && can_keep && is_any_away).then(|| HOLDERS_AWAY.to_owned()));
        if count == 0 && can_keep && is_any_lacking {
            let text = |pin| format!("pins without a copy, such as {pin}, can need blocks that only it has");
            doubts.extend(self.scattered_at(peer).await?.map(text));
        }
        if count == 0 && is_member && !self.state.is_empty()? {
            let text = |other| format!("the other copies are not proven: see `ipfs-cluster-ctl health` about {other}");
            doubts.extend(unsure.unproven.union(&unsure.warning).next().map(text));
        }
        if is_voter && self.parts.consensus.leadership() == Leadership::EveryPeer {
            let is_other_missing =
                self.roster.missing().await?.iter().any(|other| *other != peer && self.roster.is_voter(other));
            if count == 0 && is_other_missing && self.has_trash() && self.has_removals().await? {
                doubts.push(trash_needed());
            }
            doubts.push(CAN_HAVE_CHANGES.to_owned());
        }
        Ok(Loss { only_copies: count, doubts })
    }

    async fn has_removals(&self) -> Result<bool, ClusterError> {
        Arc::clone(&self.feed).removed_cids().try_any(|page| std::future::ready(!page.is_empty())).await
    }

    /// Some of the pins without a copy that can depend on blocks which no peer has pinned: their content was in the cluster
    /// before, or they replace a version that is unpinned. A peer of the reference neither reports nor keeps such blocks.
    pub(super) async fn depending_on_unpinned(&self) -> Result<BTreeSet<Cid>, ClusterError> {
        let replacements = self.replacements()?;
        let replaced = BTreeSet::from_iter(replacements.pairs().map(|(_, old)| old));
        let can_depend = |pin: &&Pin| {
            replaced.contains(&pin.cid)
                || known::was_complete(&*self.state, pin) != Ok(false)
                || replacements.before(pin).iter().any(|old| self.state.contains(old) != Ok(true))
        };
        let mut pages = self.pins_without_copy().await?;
        let mut found = BTreeSet::new();
        while found.len() < PAGE_MAX
            && let Some(page) = pages.try_next().await?
        {
            blocking(|| found.extend(page.iter().filter(can_depend).map(|pin| pin.cid)));
        }
        Ok(found)
    }

    /// The same, or else a pin that can need other blocks of this peer of the reference.
    pub(super) async fn depending_on_reference(&self, peer: PeerId) -> Result<BTreeSet<Cid>, ClusterError> {
        let found = self.depending_on_unpinned().await?;
        Ok(if found.is_empty() { self.scattered_at(peer).await?.into_iter().collect() } else { found })
    }

    /// The pins that no peer has completely, and for which this one keeps blocks without a pin: their own, or those of
    /// the versions that they replace. Also the uploads that their holders have not confirmed, the shards that have lost
    /// their pins, the copies of a pinset that is not back, the trash while it can be needed, and changes that
    /// no other member has. This reads the whole pinset.
    pub(super) async fn kept_only_here(&self) -> Result<Vec<Waiting>, ClusterError> {
        const REASON: &str = "no peer reports all of their content yet, and this one has blocks of them or of the versions \
                              that they replace: if a restore has left out denied blocks, remove that rule and repeat it; \
                              if the rest is lost, pin those versions again, and unpin them";
        const UPLOADED: &str =
            "they were uploaded to this peer, and too few of their holders have checked a copy of their own";
        const FORMER: &str = "this peer held them before `state cleanup` or `state import`, and the pinset is not back, or sharded \
                              content has no copy: start all earlier members or remove them, and see `ipfs-cluster-ctl health`";
        const UNPINNED: &str =
            "they belong to sharded content, and have lost their pins: see `ipfs-cluster-ctl health`";
        if self.lacks_pinset() {
            return Err(ClusterError::NotReady(LACKS_PINSET));
        }
        self.parts.connector.check_has_pins().await?;
        // First, because the other checks must have the changes that these bring.
        let mut waiting = Vec::from_iter(self.trash_needed_at(self.parts.rpc.me()).await?);
        waiting.extend(Box::pin(self.sent_only_here()).await?);
        let replacements = self.replacements()?;
        self.former_copies().await?.into_iter().for_each(|cid| count_waiting(&mut waiting, FORMER, cid));
        // Before the pinset is read: a shard that is pinned again meanwhile is found there.
        for part in self.sharding.audit().await?.unpinned() {
            if self.parts.connector.has_block(&part).await.unwrap_or(true) {
                count_waiting(&mut waiting, UNPINNED, part);
            }
        }
        let mut pages = Arc::clone(&self.state).list();
        while let Some(page) = pages.try_next().await? {
            let stored = self.stored_without_pin(&page, &replacements).await;
            let cids: BTreeSet<Cid> = stored.into_iter().map(|(_, cid)| cid).collect();
            for cid in self.without_copy(cids.into_iter().collect()).await? {
                count_waiting(&mut waiting, REASON, cid);
            }
            tokio::task::yield_now().await;
        }
        if waiting.is_empty() {
            self.find_orphans().await?.into_iter().for_each(|it| count_waiting(&mut waiting, REASON, it.needed_by));
            self.unconfirmed_uploads().await?.into_iter().for_each(|cid| count_waiting(&mut waiting, UPLOADED, cid));
            // The daemon need not list them as pins.
            let mut imported = Vec::from_iter(self.parts.connector.imported().into_iter().map(|root| root.cid));
            blocking(|| imported.retain(|cid| self.is_allocated_here(cid) != Ok(true)));
            for page in imported.chunks(cluster_component::PAGE_MAX) {
                self.without_confirmation(page)
                    .await?
                    .into_iter()
                    .for_each(|cid| count_waiting(&mut waiting, UPLOADED, cid));
            }
        }
        if waiting.is_empty()
            && let Some(cid) = self.scattered_at(self.parts.rpc.me()).await?
        {
            count_waiting(&mut waiting, SCATTERED, cid);
        }
        // Last, because clients can still make changes here.
        if waiting.is_empty() && !self.are_changes_handed_over().await? {
            waiting.push(Waiting::without_pins(UNSENT.into()));
        }
        Ok(waiting)
    }
}
