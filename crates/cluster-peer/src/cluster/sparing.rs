//! What a purge spares of the trash.
//!
//! Each member has a trash of its own, and any of them can restore from the blocks of all. One that has joined later lacks the
//! earlier removals, but can have got their blocks with other content. So a purge needs the entries of every member, and follows
//! their links through the blocks of all.

use super::MainCluster;
use crate::census::CALL_TIMEOUT;
use crate::census::links::{Doubt, SharedWalk};
use cluster_component::component::Takedown;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, Target};
use cluster_component::tasks::blocking;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::{Cid, Pin, PinOptions, PinType};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;

/// The trash of all members, next to the content of a purge.
#[derive(Clone, Default)]
pub(super) struct Sparing {
    /// The forms of its CID.
    purged: Vec<Cid>,
    /// Its known blocks and shards: the entry of a shard does not name its root.
    pub(super) parts: BTreeSet<Cid>,
    /// The entries of shards.
    shards: BTreeSet<Cid>,
    /// Those of the roots and lists of other content.
    roots: BTreeSet<Cid>,
}

impl Sparing {
    fn add(&mut self, pin: &Pin) {
        let root = pin.reference.filter(|_| pin.kind == PinType::ClusterDag).unwrap_or(pin.cid);
        let cids = match (pin.kind, self.purged.contains(&root)) {
            (PinType::Shard, _) => &mut self.shards,
            (_, true) => return,
            (_, false) => &mut self.roots,
        };
        cids.insert(pin.cid);
    }

    /// A shard that other content shares stays by the list of that.
    fn spared(&self) -> Vec<Cid> {
        self.roots.iter().chain(self.shards.difference(&self.parts)).copied().collect()
    }
}

impl MainCluster {
    /// Fails if a member does not list it. A Go peer cannot, and can also have a pin of these blocks in an open batch.
    pub(super) async fn trash_of_members(&self, purged: Vec<Cid>) -> Result<Sparing, ClusterError> {
        let mut sparing = Sparing { purged, ..Sparing::default() };
        let silent = self.learn_members().await?;
        let mut members = self.roster.voters().await?;
        members.insert(self.parts.rpc.me());
        for member in members {
            let mut pages = self.parts.rpc.stream::<ClusterRpc::WholeTrash>(Target::Peer(member), ());
            loop {
                let page = match in_time(&*self.parts.clock, CALL_TIMEOUT, pages.next()).await {
                    Some(Some(Ok(page))) => page,
                    Some(None) if !silent.contains(&member) => break,
                    _ => {
                        return Err(ClusterError::Invalid(format!(
                            "nothing was deleted, because {} does not list its trash and its latest pins, which can need these blocks: start \
                             or upgrade it, or if its data is lost, remove it with `ipfs-cluster-ctl peers rm`",
                            self.roster.title(&member)
                        )));
                    }
                };
                page.iter().for_each(|pin| sparing.add(pin));
            }
        }
        Ok(sparing)
    }

    /// The spared entries, and the blocks to which they lead only through those of other members.
    pub(super) async fn spared(&self, mut sparing: Sparing) -> Result<PageStream<Cid, ClusterError>, ClusterError> {
        // A pin that was removed since can be missing in the lists of the pinset too.
        let mut own = self.whole_trash();
        while let Some(page) = own.try_next().await? {
            page.iter().for_each(|pin| sparing.add(pin));
        }
        let roots = sparing.spared();
        let walk = stream::try_unfold(self.walk_trash(&roots).await?, |mut walk| async move {
            match (walk.next().await?, walk.doubt()) {
                (_, Some(Doubt::Anything(pin) | Doubt::Trash(pin))) => Err(ClusterError::Invalid(format!(
                    "nothing was deleted, because {pin} in the trash can need these blocks, and a peer cannot show what it has of \
                     it: see `ipfs-cluster-ctl health`. A Kubo that has no pins or denies it never can: then run \
                     `ipfs-cluster-ctl ipfs gc`, which also deletes the content of the trash"
                ))),
                (Some(blocks), _) => {
                    Ok(Some((blocks.iter().filter(|it| it.lacks_parent).map(|it| it.cid).collect(), walk)))
                }
                (None, _) => Ok(None),
            }
        });
        Ok(stream::iter([Ok(roots)]).chain(walk).boxed())
    }

    /// Replaces each block that stays for a pin whose root is at another member by that pin.
    pub(super) async fn pins_above(
        &self,
        kept: BTreeSet<Cid>,
        sparing: &Sparing,
    ) -> Result<BTreeSet<Cid>, ClusterError> {
        let spared = sparing.spared();
        let mut blocks = kept.clone();
        blocking(|| blocks.retain(|cid| !spared.contains(cid) && self.state.contains(cid) == Ok(false)));
        let mut pins = &kept - &blocks;
        if blocks.is_empty() {
            return Ok(pins);
        }
        for mut walk in [self.walk_scattered().await?, self.walk_trash(&spared).await?] {
            while !blocks.is_empty()
                && let Some(needed) = walk.next().await?
            {
                pins.extend(needed.iter().filter(|it| it.lacks_parent && blocks.remove(&it.cid)).map(|it| it.pin));
            }
        }
        Ok(&pins | &blocks)
    }

    async fn walk_trash(&self, roots: &[Cid]) -> Result<SharedWalk, ClusterError> {
        let with_links = roots.iter().filter(|cid| cid.codec() != dag::RAW).copied();
        let pins = stream::iter(Vec::from_iter(with_links)).map(|cid| Pin::new(cid, PinOptions::default()));
        let mut others = self.roster.present().await?;
        others.remove(&self.parts.rpc.me());
        Ok(SharedWalk::new(&self.census, others, pins.chunks(PAGE_MAX).map(Ok).boxed()))
    }
}
