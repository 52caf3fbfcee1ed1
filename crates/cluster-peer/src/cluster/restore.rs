//! Restores requests from the trash, at the peers that still have their blocks.
//!
//! A garbage collection removes all blocks that nothing needs. So a peer that has the root has what it had before,
//! unless a direct pin has kept only that. A collection or a drain can be running, so a peer confirms it when the pin is back.

use super::MainCluster;
use super::follow::{Restoring, Source};
use cluster_component::component::ShardedOrder;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{IPFSConnector, Target};
use cluster_component::tasks::blocking;
use cluster_core::feed::trash;
use cluster_core::pinset::sharded::Whole;
use cluster_types::account::Fact;
use cluster_types::trash::{Remains, Removed, Restored, TrashQuery};
use cluster_types::{Cid, Owner, PeerId, Pin, PinType, Purpose, Timestamp};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Holders answer when their garbage collection has ended, which can take hours. After this time, the content is unknown.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(600);

const OTHER_FORM: &str = "this content is pinned or restored in another form, as a whole or in shards: check the expiry and the \
                          copies of that pin, and change them with `pin set`";

const REMOVED_AGAIN: &str = "this content was pinned and removed again during the restore: repeat it";

/// The pins that keep the blocks of a request, each with the peers that had its root block.
type Holders = Vec<(Cid, Vec<PeerId>)>;

impl MainCluster {
    pub(super) async fn log_restored(
        &self,
        chosen: TrashQuery,
        removed: Removed,
        is_dry_run: bool,
    ) -> Result<Restored, ClusterError> {
        let checked = self.check_restorable(chosen, &removed).await;
        let source = Source::Trash(removed.number);
        let (pin, shards, mut restored) = self.plan_restore(removed).await?;
        let holders = holders_of_parts(&pin, &shards);
        let logged = match pin.kind {
            _ if checked.is_err() => checked,
            PinType::Meta if is_dry_run => Ok(()),
            PinType::Meta => {
                let order = ShardedOrder {
                    root: pin,
                    parts: Arc::new(shards),
                    hold: None,
                    uploader: None,
                    purpose: Purpose::Missing,
                };
                self.log_sharded(order, source).await.map(drop)
            }
            _ => self.restore_request(&mut restored.owner, pin, source, is_dry_run).await,
        };
        self.finish_restore(restored, logged, if is_dry_run { Vec::new() } else { holders }).await
    }

    /// Adds the outcome. Content stays `Stored` only if one of the `holders` of each part keeps that.
    pub(super) async fn finish_restore(
        &self,
        mut restored: Restored,
        logged: Result<(), ClusterError>,
        holders: Holders,
    ) -> Result<Restored, ClusterError> {
        if let Err(error) = logged {
            return Ok(Restored { error: error.to_string(), ..restored });
        }
        if restored.content != Remains::Stored {
            return Ok(restored);
        }
        if !holders.is_empty() {
            // The pin is back, whatever fails from here on.
            let confirmed = in_time(&*self.parts.clock, CONFIRMED_WITHIN, self.keep_parts(holders)).await;
            restored.content = confirmed.and_then(Result::ok).unwrap_or(Remains::Unknown);
        } else if restored.peers.iter().all(|peer| self.census.is_volunteer(peer)) {
            restored.content = Remains::Unknown;
        }
        if restored.content != Remains::Stored {
            restored.peers.clear();
        }
        Ok(restored)
    }

    async fn keep_parts(&self, holders: Holders) -> Result<Remains, ClusterError> {
        // With raft, this peer may not have applied the requests yet.
        self.parts.consensus.wait_for_sync().await?;
        let mut worst = Remains::Stored;
        for (cid, first) in holders {
            // Without a pin, somebody has removed it again.
            let Some(pin) = self.stored_pin(cid).await? else { continue };
            let mut remains = self.keep_at_one(&pin, &first).await;
            if remains != Remains::Stored {
                // The search has ended at the former holders.
                let (found, all) = self.prefer_holders(cid, &mut Pin::new(cid, Default::default())).await?;
                let others = Vec::from_iter(all.into_iter().filter(|peer| !first.contains(peer)));
                remains =
                    remains.min(if found == Remains::Stored { self.keep_at_one(&pin, &others).await } else { found });
            }
            if remains == Remains::Gone && self.has_all_blocks(pin).await? {
                remains = Remains::Unknown;
            }
            worst = worst.max(remains);
        }
        Ok(worst)
    }

    async fn keep_at_one(&self, pin: &Pin, peers: &[PeerId]) -> Remains {
        let mut remains = Remains::Gone;
        for &peer in peers {
            let rpc = &self.parts.rpc;
            let is_kept = match peer == rpc.me() {
                true => rpc.call::<IPFSConnector::KeepFoundLocal>(Target::Local, pin.clone()).await,
                false => rpc.call::<IPFSConnector::KeepFound>(Target::Peer(peer), pin.clone()).await,
            };
            match is_kept {
                Ok(true) if pin.allocations.contains(&peer) || !self.census.is_volunteer(&peer) => {
                    return Remains::Stored;
                }
                Ok(false) => {}
                Ok(true) | Err(_) => remains = Remains::Unknown,
            }
        }
        remains
    }

    /// The failure for a chosen entry that only another member has in its trash.
    pub(super) async fn find_unseen(&self, chosen: TrashQuery) -> Result<Option<Restored>, ClusterError> {
        let has_trash = |peer| async move { self.health.is_reference(peer).await != Ok(true) };
        self.feed.find_unseen(chosen, self.roster.voters().await?, has_trash).await
    }

    /// Fails if this peer takes no changes, or if the content gets another form.
    pub(super) async fn check_restorable(&self, chosen: TrashQuery, removed: &Removed) -> Result<(), ClusterError> {
        self.pin_log.check_writable()?;
        let form = self.restored_form(chosen, &removed.pin).await?;
        if form == Whole::of(&removed.pin) { Ok(()) } else { Err(ClusterError::Invalid(OTHER_FORM.into())) }
    }

    /// Call this in the decision of a restore. An earlier removal would bring back options that a client has replaced
    /// since, and hide the last one.
    pub(super) async fn check_source(&self, source: Source, cid: Cid, owner: &Owner) -> Result<(), ClusterError> {
        let Source::Trash(number) = source else { return Ok(()) };
        self.feed.catch_up().await?;
        match blocking(|| trash::latest(&*self.parts.store, &cid, owner))? {
            Some(last) if last.number > number => Err(ClusterError::Invalid(REMOVED_AGAIN.into())),
            _ => Ok(()),
        }
    }

    /// Content is pinned either in shards, or as a whole (`None`). Its pin decides that, or else the last `chosen` removal,
    /// so that the order of the restores does not. At the same time a root wins, unless its shards are gone.
    async fn restored_form(&self, mut chosen: TrashQuery, asked: &Pin) -> Result<Option<Whole>, ClusterError> {
        if let Some(existing) = self.stored_pin(asked.cid).await? {
            return Ok(Whole::of(&existing));
        }
        chosen.cid = Some(asked.cid);
        let all = blocking(|| trash::all(&*self.parts.store, chosen))?;
        let last = all.into_iter().max_by_key(|other| (other.removed_at, other.pin.kind == PinType::Meta));
        let own = Whole::of(asked);
        let Some(last) = last.filter(|last| Whole::of(&last.pin) != own) else { return Ok(own) };
        let form = Whole::of(&last.pin);
        let is_gone = form.is_some() && self.plan_restore(last).await?.2.content == Remains::Gone;
        Ok(if is_gone { own } else { form })
    }

    /// Sets `owner` to the one that gets the request.
    async fn restore_request(
        &self,
        owner: &mut Owner,
        pin: Pin,
        source: Source,
        is_dry_run: bool,
    ) -> Result<(), ClusterError> {
        let request = Restoring { owner: owner.clone(), pin, purpose: Purpose::Missing };
        *owner = match is_dry_run {
            true => self.check_restoring(&request, source).await?,
            false => self.log_restoring(request.pin.cid, &[request], source).await?.0.remove(0),
        };
        Ok(())
    }

    /// Returns the request to log, the pins of its shards, and what is left of its content.
    pub(super) async fn plan_restore(
        &self,
        removed: Removed,
    ) -> Result<(Pin, BTreeMap<Cid, Pin>, Restored), ClusterError> {
        let (Removed { owner, mut pin, .. }, mut shards) = (removed, BTreeMap::new());
        let was_expired = pin.is_expired(self.parts.clock.now().wall);
        if was_expired {
            pin.options.expire_at = Timestamp::ZERO;
        }
        let (mut content, mut peers) = self.prefer_holders(pin.reference.unwrap_or(pin.cid), &mut pin).await?;
        if content == Remains::Stored && pin.max_depth < 0 && self.has_direct_pin(pin.cid).await? {
            content = Remains::Unknown;
        }
        if let Some(list) = pin.reference.filter(|_| content == Remains::Stored) {
            peers.clear();
            for cid in self.sharding.shards_in(&list).await? {
                let removed = trash::latest(&*self.parts.store, &cid, &Owner::SHARED)?;
                let mut shard = removed.map_or_else(|| Pin::new(cid, Default::default()), |removed| removed.pin);
                let (remains, holders) = self.prefer_holders(cid, &mut shard).await?;
                content = content.max(remains);
                peers.extend(holders);
                shards.insert(cid, shard);
            }
        }
        let (cid, name, peers) = (pin.cid, pin.options.name.clone(), peers.into_iter().collect());
        Ok((pin, shards, Restored { cid, name, owner, content, peers, was_expired, error: String::new() }))
    }

    /// Both versions of a CID name the same block.
    async fn has_direct_pin(&self, cid: Cid) -> Result<bool, ClusterError> {
        for cid in [cid].into_iter().chain(cid.other_version()) {
            if self.stored_pin(cid).await?.is_some_and(|pin| pin.kind == PinType::Data && pin.max_depth == 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finds the peers that have a block, and makes a pin prefer them. Former holders come first: another peer can have
    /// read only a part of the content.
    pub(super) async fn prefer_holders(
        &self,
        block: Cid,
        pin: &mut Pin,
    ) -> Result<(Remains, BTreeSet<PeerId>), ClusterError> {
        let former = BTreeSet::from_iter(std::mem::take(&mut pin.allocations));
        let (members, mut remains) = (self.roster.present().await?, Remains::Gone);
        let mut missing = self.roster.missing().await?.into_iter();
        // A repair can have taken the pin from a missing member before it was removed.
        if missing.any(|peer| former.is_empty() || former.contains(&peer) || self.roster.is_voter(&peer)) {
            remains = Remains::Unknown;
        }
        for peers in [&members & &former, &members - &former] {
            let answers = join_all(peers.iter().map(|peer| self.ask_for(*peer, Fact::Block(block)))).await;
            let holders: BTreeSet<PeerId> =
                peers.iter().zip(&answers).filter(|(_, has)| **has == Some(true)).map(|(peer, _)| *peer).collect();
            if !holders.is_empty() {
                pin.options.user_allocations = Some(holders.iter().copied().collect());
                return Ok((Remains::Stored, holders));
            }
            remains = if answers.contains(&None) { Remains::Unknown } else { remains };
        }
        // A peer that is named needs no room.
        pin.options.user_allocations = Some(former.into_iter().filter(|_| remains != Remains::Gone).collect());
        Ok((remains, BTreeSet::new()))
    }
}

/// Takes the result of [`MainCluster::plan_restore`].
pub(super) fn holders_of_parts(pin: &Pin, shards: &BTreeMap<Cid, Pin>) -> Holders {
    let parts =
        [(pin.reference.unwrap_or(pin.cid), pin)].into_iter().chain(shards.iter().map(|(cid, shard)| (*cid, shard)));
    parts.map(|(cid, part)| (cid, part.options.user_allocations.clone().unwrap_or_default())).collect()
}
