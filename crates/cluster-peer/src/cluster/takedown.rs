//! Implements [`Takedown`].
//!
//! A purge deletes the blocks whose links lead to the rest of the content, and a member can have blocks without those that lead there.
//! So it has two steps. First it finds the [parts](Parts) through the blocks of all members, and each member stores them. Then each
//! deletes those whose links it has stored. A repetition continues with the stored parts.

use super::MainCluster;
use super::purged_parts;
use super::sparing::Sparing;
use crate::census::CALL_TIMEOUT;
use crate::census::links::{BLOCKS_AT_ONCE, Stores};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::component::Takedown;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, Rpc, RpcError, Target};
use cluster_component::tasks::blocking;
use cluster_core::feed::trash;
use cluster_core::pinset::sharded::Whole;
use cluster_core::purge::Parts;
use cluster_types::purge::{Links, Part, PurgeOrder, Purged};
use cluster_types::store::Batch;
use cluster_types::{Cid, Owner, PeerId, Pin, PinType};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::sync::Arc;

const PINNED_AGAIN: &str = "this peer has a pin of it, which a client or a followed name can have made again";
const OUTSIDE: &str = "it is a follower or not trusted, so it cannot see what the trash needs, and only its operator can \
                       delete its blocks";
const UNABLE: &str = "it is a Go peer or an earlier build, or does not trust this peer: run `ipfs-cluster-ctl ipfs gc`, \
                      which also deletes the content of the trash";

const RETURNING: &str = "its blocks keep returning, by uploads or from outside of the cluster (repeat the purge later)";

/// The second round deletes what readers have copied during the first, and the third shows that nothing is left.
const ROUNDS_MAX: usize = 3;

/// The blocks in one call, which a member syncs.
const SENT_AT_ONCE: usize = 4_096;

#[async_trait]
impl Takedown for MainCluster {
    async fn purge(&self, cid: Cid) -> Result<Vec<Purged>, ClusterError> {
        self.pin_log.check_writable()?;
        // Both before the unpin, after which the lists of shards can be gone, and nothing can be allocated to an absent follower.
        let mut parts = Parts::from_iter(self.purged_parts(cid).await?);
        self.learn_members().await?;
        let peers = &self.all_members().await? | &self.roster.missing().await?;
        for cid in both_versions(cid) {
            match self.log_unpin(&cid).await {
                Ok(_) | Err(ClusterError::NotPinned) => {}
                Err(error) => return Err(error),
            }
        }
        let rpc = &self.parts.rpc;
        let mut members = Vec::from_iter(peers.into_iter().map(|peer| Purging { peer, result: Purged::default() }));
        let (mut voters, outside): (Vec<_>, Vec<_>) =
            members.iter_mut().partition(|member| self.roster.is_voter(&member.peer));
        outside.into_iter().for_each(|member| member.result.error = OUTSIDE.into());
        for member in &mut voters {
            member.list_parts(rpc, cid, &mut parts).await;
        }
        parts.add_root(cid);
        explore(&mut parts, Stores::new(&self.census, voters.iter().map(|member| member.peer))).await;
        let order = PurgeOrder { cid, by: rpc.me() };
        join_all(voters.iter_mut().map(|member| member.store_parts(rpc, cid, &parts))).await;
        voters.retain(|member| member.result.error.is_empty());
        delete_until_gone(rpc, &order, &mut voters).await;
        let named = |Purging { peer, mut result }| {
            result.peer = Some(peer);
            result.peername = self.roster.name_of(&peer);
            result
        };
        Ok(members.into_iter().map(named).collect())
    }

    async fn purged_parts(&self, content: Cid) -> Result<Vec<Part>, ClusterError> {
        let mut parts = blocking(|| purged_parts::get(&*self.parts.store, &content))?;
        parts.extend(self.lists_of_shards(content).await?);
        Ok(parts.iter().collect())
    }

    async fn add_purged_parts(&self, content: Cid, parts: Vec<Part>) -> Result<(), ClusterError> {
        Ok(blocking(|| purged_parts::add(&*self.parts.store, &content, &parts))?)
    }

    async fn purge_here(&self, order: PurgeOrder) -> Result<Purged, ClusterError> {
        if self.config.follower_mode {
            return Err(ClusterError::Invalid(OUTSIDE.into()));
        }
        self.parts.consensus.wait_for_sync().await?;
        self.catch_up_with(order.by).await?;
        let roots = both_versions(order.cid);
        if blocking(|| roots.iter().any(|cid| self.state.contains(cid) != Ok(false))) {
            return Err(ClusterError::NotReady(PINNED_AGAIN));
        }
        let _one_at_a_time = self.purging.lock().await;
        let store = &*self.parts.store;
        let lists = self.lists_of_shards(order.cid).await?;
        let mut removals = self.feed.removals_of(&roots).await?;
        // The entry of a part belongs to other content.
        removals.retain(|removed| !removed.pin.kind.is_part());
        removals.extend(self.feed.removals_of(&Vec::from_iter(lists.iter().map(|(list, _)| *list))).await?);
        self.add_purged_parts(order.cid, lists).await?;
        let mut batch = Batch::new();
        removals.iter().for_each(|removed| trash::hide(&mut batch, removed));
        blocking(|| store.write(batch).and_then(|()| store.sync()))?;
        let mut sparing = self.trash_of_members(both_versions(order.cid)).await?;
        let parts = blocking(|| purged_parts::get(store, &order.cid))?;
        sparing.parts = parts.iter().map(|(cid, _)| cid).collect();
        self.check_collectable().await?;
        self.let_unpins_finish().await;
        let mut purged = {
            *self.sparing.lock() = Some(sparing.clone());
            let _until_it_ends = Unset(&self.sparing);
            self.parts.connector.purge(parts.deletable().filter(|cid| !dag::hash::is_common(cid)).collect()).await?
        };
        if let Some(block) = parts.unexplored().filter(|_| purged.error.is_empty()) {
            purged.error = unexplored(block);
        }
        for root in self.pins_above(std::mem::take(&mut purged.kept_by), &sparing).await? {
            purged.kept_by.extend(self.pins_with(root).await?);
        }
        purged.kept_by = purged.kept_by.into_iter().take(Purged::KEEPERS_MAX).collect();
        Ok(purged)
    }

    fn whole_trash(&self) -> PageStream<Pin, ClusterError> {
        if self.has_trash() { Arc::clone(&self.feed).removed_pins() } else { stream::empty().boxed() }
    }

    async fn take_over_block(&self, cid: Cid) -> Option<Bytes> {
        // A follower decides for itself what it stores.
        for peer in
            self.roster.draining().into_iter().filter(|peer| !self.config.follower_mode && self.roster.is_voter(peer))
        {
            let asking = self.parts.rpc.call::<ClusterRpc::HandOverBlock>(Target::Peer(peer), cid);
            if let Some(Ok(data)) = in_time(&*self.parts.clock, CALL_TIMEOUT, asking).await
                && !data.is_empty()
            {
                return Some(data);
            }
        }
        None
    }

    async fn hand_over_block(&self, cid: Cid) -> Result<Bytes, ClusterError> {
        if !self.own_drain.is_on() {
            return Ok(Bytes::new());
        }
        Ok(self.parts.connector.block_to_hand_over(&cid).await?.unwrap_or_default())
    }
}

impl MainCluster {
    /// What a user knows a root as. A part stands for its sharded content, as far as its request names that.
    async fn pins_with(&self, root: Cid) -> Result<Vec<Cid>, ClusterError> {
        let mut requests = Vec::from_iter(self.stored_requests(root).await?.by_owner);
        requests.extend(self.feed.removals_of(&[root]).await?.into_iter().map(|removed| (removed.owner, removed.pin)));
        let known_as = |(owner, pin): &(Owner, Pin)| match pin.kind {
            PinType::Shard => Whole::of_owner(owner).map(|whole| whole.root),
            PinType::ClusterDag => pin.reference,
            _ => Some(root),
        };
        Ok(if requests.is_empty() { vec![root] } else { requests.iter().filter_map(known_as).collect() })
    }

    /// Those that the pinset or the trash has for a CID.
    async fn lists_of_shards(&self, cid: Cid) -> Result<Vec<Part>, ClusterError> {
        let cids = both_versions(cid);
        let mut pins = Vec::new();
        // The pinset first, because a pin can move from there to the trash.
        for cid in &cids {
            pins.extend(self.stored_requests(*cid).await?.by_owner.into_values());
        }
        pins.extend(self.feed.removals_of(&cids).await?.into_iter().map(|removed| removed.pin));
        let mut lists = Vec::from_iter(pins.iter().filter_map(Whole::of).map(|whole| whole.list));
        // It can have been sharded in several ways, and its own entry names only the last.
        let is_list =
            |pin: &&Pin| pin.kind == PinType::ClusterDag && pin.reference.is_some_and(|it| cids.contains(&it));
        let mut trash = self.whole_trash();
        while let Some(page) = trash.try_next().await? {
            lists.extend(page.iter().filter(is_list).map(|pin| pin.cid));
        }
        Ok(lists.into_iter().map(|list| (list, Links::Optional)).collect())
    }
}

/// Follows the links of the parts, as far as one of the stores can read them.
async fn explore(parts: &mut Parts, mut stores: Stores) {
    let mut waiting = Vec::from_iter(parts.unread());
    while !waiting.is_empty() {
        let step = waiting.split_off(waiting.len().saturating_sub(BLOCKS_AT_ONCE));
        for (cid, answer) in step.iter().zip(stores.ask(&step).await) {
            waiting.extend(parts.supply(*cid, answer));
        }
    }
}

/// A reader can bring blocks back from a member that has not deleted them yet. So they are gone only after a round that finds none.
async fn delete_until_gone(rpc: &Rpc, order: &PurgeOrder, members: &mut [&mut Purging]) {
    for round in 1..=ROUNDS_MAX {
        let have_deleted = join_all(members.iter_mut().map(|member| member.delete(rpc, order))).await;
        let can_remain = |member: &&mut Purging| member.result.kept_blocks > 0 || !member.result.error.is_empty();
        if members.len() == 1 || !have_deleted.contains(&true) || members.iter().any(can_remain) {
            return;
        }
        if round == ROUNDS_MAX {
            members.iter_mut().for_each(|member| member.result.error = RETURNING.into());
        }
    }
}

fn unexplored(block: Cid) -> String {
    format!(
        "no member can read the block {block}, so those below it are not known. Check the CID and `ipfs-cluster-ctl health`, and \
         repeat the purge. If the block is lost, first run `ipfs-cluster-ctl ipfs gc`, which deletes all that no pin needs, also \
         the content of the trash, but spares a failed upload for 5 minutes"
    )
}

/// Ends the sparing, also if the purge is cancelled.
struct Unset<'a>(&'a Mutex<Option<Sparing>>);

impl Drop for Unset<'_> {
    fn drop(&mut self) {
        self.0.lock().take();
    }
}

/// A purge at one member.
struct Purging {
    peer: PeerId,
    result: Purged,
}

impl Purging {
    async fn list_parts(&mut self, rpc: &Rpc, content: Cid, parts: &mut Parts) {
        match rpc.stream::<ClusterRpc::PurgedParts>(Target::Peer(self.peer), content).try_concat().await {
            Ok(stored) => parts.extend(stored),
            Err(error) => self.fail(&error),
        }
    }

    async fn store_parts(&mut self, rpc: &Rpc, content: Cid, parts: &Parts) {
        let mut pages = stream::iter(parts.in_order_of_writing()).chunks(SENT_AT_ONCE).boxed();
        while self.result.error.is_empty()
            && let Some(page) = pages.next().await
        {
            if let Err(error) = rpc.call::<ClusterRpc::AddPurgedParts>(Target::Peer(self.peer), (content, page)).await {
                self.fail(&error);
            }
        }
    }

    /// Returns whether it has deleted any block.
    async fn delete(&mut self, rpc: &Rpc, order: &PurgeOrder) -> bool {
        let before = self.result.removed_blocks;
        match rpc.call::<ClusterRpc::PurgeParts>(Target::Peer(self.peer), order.clone()).await {
            Ok(purged) => {
                self.result = purged;
                self.result.removed_blocks += before;
            }
            Err(error) => self.fail(&error),
        }
        self.result.removed_blocks > before
    }

    fn fail(&mut self, error: &RpcError) {
        self.result.error =
            if error.is_unknown_call() { UNABLE.into() } else { format!("{error} (repeat the purge later)") };
    }
}

fn both_versions(cid: Cid) -> Vec<Cid> {
    [cid].into_iter().chain(cid.other_version()).collect()
}
