//! Implements [`Takedown`].
//!
//! A purge deletes the pin and the root that lead to the rest of the content. For its repetition, each peer has these empty rows:
//!
//! ```text
//! peer   "purged-list/" multihash CID   a list of shards of that content
//!        "purged-part/" multihash CID   a block of it, which can have stayed, or return with a refused upload
//! ```
//!
//! A member can have blocks of the content without those that lead there. So it purges again with the blocks that the others have found.

use super::MainCluster;
use super::sparing::Sparing;
use crate::census::CALL_TIMEOUT;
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
use cluster_types::purge::{PurgeOrder, Purged};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, Owner, PeerId, Pin, PinType};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

const PINNED_AGAIN: &str = "this peer has a pin of it, which a client or a followed name can have made again";
const OUTSIDE: &str = "it is a follower or not trusted, so it cannot see what the trash needs, and only its operator can \
                       delete its blocks";
const UNABLE: &str = "it is a Go peer or an earlier build, or does not trust this peer: run `ipfs-cluster-ctl ipfs gc`, \
                      which also deletes the content of the trash";

/// The blocks in one call, which a member syncs.
const SENT_AT_ONCE: usize = 4_096;

#[async_trait]
impl Takedown for MainCluster {
    async fn purge(&self, cid: Cid) -> Result<Vec<Purged>, ClusterError> {
        self.pin_log.check_writable()?;
        let order =
            PurgeOrder { cid, lists: self.remember_lists(cid, BTreeSet::new()).await?, by: self.parts.rpc.me() };
        // Before the unpin, after which nothing can be allocated to an absent follower.
        let peers = &self.all_members().await? | &self.roster.missing().await?;
        for cid in both_versions(cid) {
            match self.log_unpin(&cid).await {
                Ok(_) | Err(ClusterError::NotPinned) => {}
                Err(error) => return Err(error),
            }
        }
        let mut members = Vec::from_iter(peers.into_iter().map(Purging::at));
        let mut found = BTreeSet::new();
        let (mut due, outside): (Vec<_>, Vec<_>) =
            members.iter_mut().partition(|member| self.roster.is_voter(&member.peer));
        outside.into_iter().for_each(|member| member.result.error = OUTSIDE.into());
        // It ends, because each round adds to the blocks that are found.
        while !due.is_empty() {
            join_all(due.iter_mut().map(|member| member.purge(&self.parts.rpc, &order, &found))).await;
            for member in due {
                member.list_blocks(&self.parts.rpc, cid, &mut found).await;
            }
            due = members.iter_mut().filter(|member| member.lacks_some_of(&found)).collect();
        }
        let named = |Purging { peer, mut result, .. }| {
            result.peer = Some(peer);
            result.peername = self.roster.name_of(&peer);
            result
        };
        Ok(members.into_iter().map(named).collect())
    }

    async fn purged_blocks(&self, content: Cid) -> Result<Vec<Cid>, ClusterError> {
        Ok(Vec::from_iter(blocking(|| Remembered::Blocks.get(&*self.parts.store, &content))?))
    }

    async fn add_purged_blocks(&self, content: Cid, blocks: Vec<Cid>) -> Result<(), ClusterError> {
        Ok(blocking(|| Remembered::Blocks.add(&*self.parts.store, &content, &blocks))?)
    }

    async fn purge_here(&self, order: PurgeOrder) -> Result<Purged, ClusterError> {
        if self.config.follower_mode {
            return Err(ClusterError::Invalid(OUTSIDE.into()));
        }
        self.parts.consensus.wait_for_sync().await?;
        self.catch_up_with(order.by).await?;
        let mut roots = both_versions(order.cid);
        if blocking(|| roots.iter().any(|cid| self.state.contains(cid) != Ok(false))) {
            return Err(ClusterError::NotReady(PINNED_AGAIN));
        }
        let _one_at_a_time = self.purging.lock().await;
        let store = &*self.parts.store;
        let lists = self.remember_lists(order.cid, order.lists).await?;
        roots.extend(&lists);
        let mut batch = Batch::new();
        self.feed.removals_of(&roots).await?.iter().for_each(|removed| trash::hide(&mut batch, removed));
        blocking(|| store.write(batch).and_then(|()| store.sync()))?;
        let mut sparing = self.trash_of_members(both_versions(order.cid)).await?;
        let lists = self.remember_lists(order.cid, &lists | &sparing.lists).await?;
        let known = blocking(|| Remembered::Blocks.get(store, &order.cid))?;
        roots.extend(lists.iter().chain(&known));
        sparing.parts = &known | &self.stored_shards(&lists).await;
        self.check_collectable().await?;
        self.let_unpins_finish().await;
        let purged = {
            *self.sparing.lock() = Some(sparing);
            let _until_it_ends = Unset(&self.sparing);
            self.parts.connector.purge(roots).await
        };
        let mut purged = purged?;
        let found = std::mem::take(&mut purged.found);
        blocking(|| Remembered::Blocks.add(store, &order.cid, found.iter().filter(|cid| !known.contains(cid))))?;
        for root in std::mem::take(&mut purged.kept_by) {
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

    /// The shards in those of these lists that this peer has.
    async fn stored_shards(&self, lists: &BTreeSet<Cid>) -> BTreeSet<Cid> {
        let mut shards = BTreeSet::new();
        for list in lists {
            if self.parts.connector.has_block(list).await == Ok(true) {
                shards.extend(self.sharding.shards_in(list).await.unwrap_or_default());
            }
        }
        shards
    }

    /// Stores and returns these lists of shards, and those that the pinset, the trash or an earlier purge has for a CID.
    async fn remember_lists(&self, cid: Cid, mut lists: BTreeSet<Cid>) -> Result<BTreeSet<Cid>, ClusterError> {
        let cids = both_versions(cid);
        let mut pins = Vec::from_iter(self.feed.removals_of(&cids).await?.into_iter().map(|removed| removed.pin));
        blocking(|| {
            for cid in &cids {
                pins.extend(self.state.requests(cid)?.by_owner.into_values());
            }
            lists.extend(pins.iter().filter_map(Whole::of).map(|whole| whole.list));
            lists.extend(Remembered::Lists.get(&*self.parts.store, &cid)?);
            Remembered::Lists.add(&*self.parts.store, &cid, &lists)?;
            Ok(lists)
        })
    }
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
    /// How many of the blocks that were found it knows.
    known: usize,
}

impl Purging {
    fn at(peer: PeerId) -> Self {
        Self { peer, result: Purged::default(), known: 0 }
    }

    fn lacks_some_of(&self, found: &BTreeSet<Cid>) -> bool {
        self.result.error.is_empty() && self.known < found.len()
    }

    async fn purge(&mut self, rpc: &Rpc, order: &PurgeOrder, found: &BTreeSet<Cid>) {
        let at = Target::Peer(self.peer);
        let purging = async {
            for page in Vec::from_iter(found.iter().copied()).chunks(SENT_AT_ONCE) {
                rpc.call::<ClusterRpc::AddPurgedBlocks>(at, (order.cid, page.to_vec())).await?;
            }
            rpc.call::<ClusterRpc::PurgeLocal>(at, order.clone()).await
        };
        match purging.await {
            Ok(mut purged) => {
                purged.removed_blocks += self.result.removed_blocks;
                self.result = purged;
                self.known = found.len();
            }
            Err(error) => self.fail(&error),
        }
    }

    async fn list_blocks(&mut self, rpc: &Rpc, content: Cid, found: &mut BTreeSet<Cid>) {
        if !self.result.error.is_empty() {
            return;
        }
        match rpc.stream::<ClusterRpc::PurgedBlocks>(Target::Peer(self.peer), content).try_concat().await {
            Ok(blocks) => {
                self.known = self.known.max(blocks.len());
                found.extend(blocks);
            }
            Err(error) => self.fail(&error),
        }
    }

    fn fail(&mut self, error: &RpcError) {
        self.result.error =
            if error.is_unknown_call() { UNABLE.into() } else { format!("{error} (repeat the purge later)") };
    }
}

#[derive(Clone, Copy)]
enum Remembered {
    Lists,
    Blocks,
}

impl Remembered {
    fn prefix(self, content: &Cid) -> Vec<u8> {
        let kind = match self {
            Self::Lists => b"purged-list/",
            Self::Blocks => b"purged-part/",
        };
        [&kind[..], &content.hash().to_bytes()].concat()
    }

    fn get(self, store: &dyn Datastore, content: &Cid) -> Result<BTreeSet<Cid>, StoreError> {
        let prefix = self.prefix(content);
        let mut cids = BTreeSet::new();
        store.scan_prefix(Table::Peer, &prefix, &mut |key, _| {
            cids.extend(Cid::from_bytes(&key[prefix.len()..]).ok());
            ControlFlow::Continue(())
        })?;
        Ok(cids)
    }

    fn add<'a>(
        self,
        store: &dyn Datastore,
        content: &Cid,
        cids: impl IntoIterator<Item = &'a Cid>,
    ) -> Result<(), StoreError> {
        let key = |cid: &Cid| [self.prefix(content), cid.to_bytes()].concat();
        let mut batch = Batch::new();
        cids.into_iter().for_each(|cid| batch.put(Table::Peer, key(cid), Vec::new()));
        store.write(batch).and_then(|()| store.sync())
    }
}

fn both_versions(cid: Cid) -> Vec<Cid> {
    [cid].into_iter().chain(cid.other_version()).collect()
}
