//! What a purge spares of the trash.
//!
//! Each member has a trash of its own, and any of them can restore from the blocks of all. One that has joined later lacks the
//! earlier removals, but can have got their blocks with other content. So a purge needs the entries of every member.

use super::MainCluster;
use crate::census::CALL_TIMEOUT;
use crate::census::links::Stores;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, Target};
use cluster_types::integrity::StoredLinks;
use cluster_types::{Cid, Pin, PinType};
use futures::StreamExt;
use std::collections::BTreeSet;

/// The lists of shards in one question. The links of an answer are limited.
const LISTS_AT_ONCE: usize = 16;

/// The entries of all members.
#[derive(Default)]
pub(super) struct Entries {
    /// Of other content, without its parts.
    roots: BTreeSet<Cid>,
    /// Of other content.
    lists: BTreeSet<Cid>,
    /// Of any content: the entry of a shard does not name its root.
    shards: BTreeSet<Cid>,
    /// Of the purged content, which can have been sharded in several ways.
    pub(super) purged_lists: BTreeSet<Cid>,
}

/// The default spares this peer's trash.
#[derive(Default)]
pub(super) struct Sparing {
    purged: Option<Cid>,
    /// Its known blocks and shards, without the shards that other content in the trash needs.
    parts: BTreeSet<Cid>,
    entries: Entries,
}

impl Sparing {
    /// Whether an entry stays. It can be a new one.
    pub(super) fn spares(&self, pin: &Pin) -> bool {
        match pin.kind {
            PinType::Shard => !self.parts.contains(&pin.cid),
            _ => !self.purged.is_some_and(|purged| is_of(pin, purged)),
        }
    }

    /// What stays for the entries that the members have listed.
    pub(super) fn roots(&self) -> Vec<Cid> {
        let Entries { roots, lists, shards, .. } = &self.entries;
        roots.iter().chain(lists).chain(shards.difference(&self.parts)).copied().collect()
    }
}

fn is_of(pin: &Pin, content: Cid) -> bool {
    let root = pin.reference.filter(|_| pin.kind == PinType::ClusterDag).unwrap_or(pin.cid);
    root.hash() == content.hash()
}

impl MainCluster {
    /// Fails if a member that can have a trash does not list it. A follower decides for itself what it stores.
    pub(super) async fn trash_of_members(&self, purged: Cid) -> Result<Entries, ClusterError> {
        let mut entries = Entries::default();
        if self.config.follower_mode {
            return Ok(entries);
        }
        let mut members = self.roster.voters().await?;
        members.insert(self.parts.rpc.me());
        for member in members {
            let mut pages = self.parts.rpc.stream::<ClusterRpc::WholeTrash>(Target::Peer(member), ());
            loop {
                let page = match in_time(&*self.parts.clock, CALL_TIMEOUT, pages.next()).await {
                    Some(Some(Ok(page))) => page,
                    Some(None) => break,
                    Some(Some(Err(error)))
                        if error.is_unknown_call() && self.health.is_reference(member).await == Ok(true) =>
                    {
                        break;
                    }
                    _ => {
                        return Err(ClusterError::Invalid(format!(
                            "nothing was deleted, because {} does not list its trash, which can need these blocks: start \
                             or upgrade it, or if its data is lost, remove it with `ipfs-cluster-ctl peers rm`",
                            self.roster.title(&member)
                        )));
                    }
                };
                for pin in page {
                    let cids = match (pin.kind, is_of(&pin, purged)) {
                        (PinType::Shard, _) => &mut entries.shards,
                        (PinType::ClusterDag, true) => &mut entries.purged_lists,
                        (PinType::ClusterDag, false) => &mut entries.lists,
                        (_, true) => continue,
                        (_, false) => &mut entries.roots,
                    };
                    cids.insert(pin.cid);
                }
            }
        }
        Ok(entries)
    }

    /// `parts` are those of the purged content. A list of other content can be at another member only. If one does not say, it
    /// can have any shard.
    pub(super) async fn sparing_of(
        &self,
        mut entries: Entries,
        purged: Cid,
        mut parts: BTreeSet<Cid>,
    ) -> Result<Sparing, ClusterError> {
        let me = self.parts.rpc.me();
        let others = self.roster.voters().await?.into_iter().filter(|peer| *peer != me);
        let mut stores = Stores::new(&self.census, [me].into_iter().chain(others));
        for lists in Vec::from_iter(entries.lists.iter().copied()).chunks(LISTS_AT_ONCE) {
            for answer in stores.ask(lists).await {
                match answer {
                    StoredLinks::Stored(shards) => {
                        shards.iter().for_each(|shard| _ = parts.remove(shard));
                        entries.shards.extend(shards);
                    }
                    StoredLinks::Unknown => parts.clear(),
                    _ => {}
                }
            }
        }
        Ok(Sparing { purged: Some(purged), parts, entries })
    }
}
