//! Finds the blocks of pins that have no copy. They can be scattered over the members, so that none sees from its own store what
//! is needed: a shard has leaves without their parents, and a new folder can have its root at another peer than its files.

use super::MainCluster;
use super::gc_roots::BEHIND;
use crate::census::links::{Doubt, SharedWalk, Stores, is_stored};
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::account::Fact;
use cluster_types::integrity::StoredLinks;
use cluster_types::{Cid, PeerId, Pin, Waiting};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why a peer cannot leave yet.
pub(super) const SCATTERED: &str = "they have no copy, and can need blocks that only this peer has: wait for them, start \
                                    or remove the members that are down, or unpin them";

/// Why a peer cannot give up the content of the trash.
pub(super) fn trash_needed() -> String {
    format!("it can have content of the trash, and {BEHIND}")
}

/// The store of a member that gives up its content, and those of the members that stay.
struct Parting {
    leaving: Stores,
    staying: Stores,
}

impl Parting {
    /// Takes blocks, each with its pin. Returns the pin of one that the member can have, and that no staying one has.
    async fn first_of(&mut self, mut blocks: Vec<(Cid, Cid)>) -> Option<Cid> {
        let cids = |blocks: &[(Cid, Cid)]| Vec::from_iter(blocks.iter().map(|(block, _)| *block));
        let mut there = self.leaving.ask(&cids(&blocks)).await.into_iter();
        blocks.retain(|_| there.next() != Some(StoredLinks::Absent));
        let elsewhere = self.staying.ask(&cids(&blocks)).await;
        elsewhere.iter().position(|links| !is_stored(links)).map(|at| blocks[at].1)
    }

    /// The same for the blocks below the roots of a walk.
    async fn first_below(&mut self, walk: &mut SharedWalk) -> Result<Option<Cid>, ClusterError> {
        while let Some(blocks) = walk.next().await? {
            if let Some(pin) = self.first_of(blocks.iter().map(|block| (block.cid, block.pin)).collect()).await {
                return Ok(Some(pin));
            }
        }
        Ok(None)
    }
}

impl MainCluster {
    /// Begins a walk over the pins that have no copy.
    pub(super) async fn walk_scattered(&self) -> Result<SharedWalk, ClusterError> {
        let others = self.other_storing_members().await?;
        let withhold = || join_all(others.iter().map(|peer| self.census.withholds_links(*peer)));
        // Alone, this peer has all parents of the blocks that a pin can reach. Among Go peers, a walk ends with a doubt about the
        // trash, which a follower does not have.
        let is_futile = others.is_empty() || self.config.follower_mode && !withhold().await.contains(&false);
        let pins = if is_futile { stream::empty().boxed() } else { self.pins_without_copy().await? };
        Ok(SharedWalk::new(&self.census, others, pins))
    }

    /// A pin without a copy that can need a block which only this member has.
    pub(super) async fn scattered_at(&self, peer: PeerId) -> Result<Option<Cid>, ClusterError> {
        let mut walk = self.walk_scattered().await?;
        Ok(match (self.parting(peer).await?.first_below(&mut walk).await?, walk.doubt()) {
            (Some(pin), _) | (None, Some(Doubt::Anything(pin))) => Some(pin),
            (None, Some(Doubt::Trash(pin))) => self.can_have_removed_content(peer).await?.then_some(pin),
            (None, None) => None,
        })
    }

    /// Why a member cannot give up the content of the trash: a pin can be back at one that does not answer, or in an open batch.
    pub(super) async fn trash_needed_at(&self, peer: PeerId) -> Result<Option<Waiting>, ClusterError> {
        if self.can_lack_changes().await && self.can_have_removed_content(peer).await? {
            return Ok(Some(Waiting::without_pins(trash_needed())));
        }
        self.just_ended_at(peer).await
    }

    /// One of these pins of which this member can have a block, also the root, that no staying one has.
    pub(super) async fn only_at(
        &self,
        peer: PeerId,
        pins: impl Fn() -> PageStream<Pin, ClusterError>,
    ) -> Result<Option<Cid>, ClusterError> {
        let (mut parting, mut pages) = (self.parting(peer).await?, pins());
        while let Some(page) = pages.try_next().await? {
            if let Some(pin) = parting.first_of(page.iter().map(|pin| (pin.cid, pin.cid)).collect()).await {
                return Ok(Some(pin));
            }
        }
        parting.first_below(&mut SharedWalk::new(&self.census, self.other_storing_members().await?, pins())).await
    }

    /// Whether each block of a pin is at some member that stays.
    pub(super) async fn has_all_blocks(&self, pin: Pin) -> Result<bool, ClusterError> {
        let mut stores = Stores::new(&self.census, &self.storing_members().await? - &self.roster.draining());
        let mut cids = vec![pin.cid];
        let pins = stream::iter([Ok(vec![pin])]).boxed();
        let mut walk = SharedWalk::new(&self.census, self.other_storing_members().await?, pins);
        while stores.ask(&cids).await.iter().all(is_stored) {
            let Some(blocks) = walk.next().await? else { return Ok(true) };
            cids = blocks.iter().map(|block| block.cid).collect();
        }
        Ok(false)
    }

    async fn parting(&self, peer: PeerId) -> Result<Parting, ClusterError> {
        let daemon_of = |peer: &PeerId| self.parts.monitor.latest_ping(peer).ipfs_id.unwrap_or(*peer);
        let mut staying = &self.storing_members().await? - &self.roster.draining();
        // A follower can give up blocks whenever it needs their space.
        staying.retain(|other| self.roster.is_voter(other) && daemon_of(other) != daemon_of(&peer));
        let staying = Stores::new(&self.census, staying).reading_leaves();
        Ok(Parting { leaving: Stores::new(&self.census, [peer]), staying })
    }

    /// Whether a peer can have what a collection would keep if it were in doubt.
    async fn can_have_removed_content(&self, peer: PeerId) -> Result<bool, ClusterError> {
        if !self.has_trash() {
            return Ok(false);
        }
        let mut pages = Arc::clone(&self.feed).removed_cids();
        while let Some(mut removed) = pages.try_next().await? {
            blocking(|| removed.retain(|cid| !matches!(self.state.get(cid), Ok(Some(pin)) if pin.max_depth != 0)));
            for cid in removed {
                if self.ask_for(peer, Fact::Block(cid)).await != Some(false) {
                    return Ok(true);
                }
            }
        }
        Ok(!self.feed.has_recent_removals().await?)
    }

    /// The pins of which no peer that answers has a copy. This reads the whole pinset.
    pub(super) async fn pins_without_copy(&self) -> Result<PageStream<Pin, ClusterError>, ClusterError> {
        let mut facts = self.roster.facts_of_present().await?;
        facts.members.retain(|peer, _| self.roster.relies_on(peer));
        let census = self.census.clone();
        let present = self.roster.present().await?;
        let without_copy = move |pins: Vec<Pin>| {
            let census = census.clone();
            let present = present.clone();
            let facts = facts.clone();
            async move {
                let mut pins = census.lacking_at_first_holder(&facts, pins).await;
                let cids = census.without_copy(present, pins.iter().map(|pin| pin.cid).collect()).await;
                let cids = BTreeSet::from_iter(cids);
                pins.retain(|pin| cids.contains(&pin.cid));
                Ok(pins)
            }
        };
        Ok(Arc::clone(&self.state).list().err_into().and_then(without_copy).boxed())
    }

    /// The members on which the cluster relies, also those that are down.
    async fn storing_members(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let mut members = &self.all_members().await? | &self.roster.missing().await?;
        members.retain(|peer| self.roster.relies_on(peer));
        Ok(members)
    }

    async fn other_storing_members(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        Ok(&self.storing_members().await? - &[self.parts.rpc.me()].into())
    }
}
