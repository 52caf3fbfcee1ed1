//! Sends the blocks of a sharded add to their peers, which are chosen for each shard.
//!
//! Each shard is pinned as soon as it is stored, under the hold of this add: it can take hours until all shards are, and
//! in that time garbage collection would remove an unpinned one. So is the cluster DAG, which links to all shards. At the
//! end the root is pinned, and its requests take the place of the hold.

use super::destinations::{Destinations, Grace, Outcome};
use super::ingest::{Origin, allocate, protect, volunteers};
use cluster_component::allowance::Allowance;
use cluster_component::component::ChooseOwners;
use cluster_component::component::{PartsHold, ShardedOrder};
use cluster_component::errors::ClusterError;
use cluster_component::patience;
use cluster_component::ports::{Block, Clock};
use cluster_component::rpc::{Cluster as ClusterRpc, IPFSConnector, Rpc, Target};
use cluster_component::tasks::TaskScope;
use cluster_core::pinset::sharded;
use cluster_types::{AddParams, Added, Cid, Owner, PeerId, Pin, PinMode, PinOptions, PinType, Purpose};
use dag::shard::LINKS_MAX;
use futures::channel::oneshot;
use futures::future::{Either, join_all, select};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::pin::pin;
use std::sync::Arc;

/// The size of a shard in bytes if the client sets none. As in the reference: `DefaultShardSize`.
const SHARD_SIZE: u64 = 100 << 20;

/// The number of blocks that are remembered, so that no block is put into two shards. They take 48 MiB at most. Blocks
/// after that may be in two shards.
const SEEN_MAX: usize = 1 << 20;

/// The memory for one of them. If the peer has none left, fewer are remembered.
const SEEN_BYTES: usize = 48;

/// The shards of one add. If this is dropped before [`keep`](Self::keep) has asked for the root, its requests are
/// withdrawn.
pub(super) struct Shards {
    rpc: Rpc,
    /// Runs the streams, and the withdrawal after the add has ended.
    tasks: TaskScope,
    clock: Arc<dyn Clock>,
    grace: Grace,
    owner: Owner,
    options: PinOptions,
    limit: u64,
    /// The first half of the hash of each block, which is enough to distinguish them.
    seen: HashSet<u128>,
    allowance: Allowance,
    open: Option<Shard>,
    done: Vec<Pin>,
    /// The peers that have stored the cluster DAG.
    list_holders: Vec<PeerId>,
    /// `None` if the client wants nothing to be pinned.
    hold: Option<PartsHold>,
    /// The parts that can have a request of the hold.
    held: Vec<Cid>,
}

type Stored = oneshot::Receiver<Outcome>;

/// The shard that takes the next blocks.
struct Shard {
    allocations: Vec<PeerId>,
    blocks: Destinations,
    /// The outcome of the task that sends the blocks. That ends if the shard is dropped.
    stored: Option<Stored>,
    links: Vec<Cid>,
    size: u64,
}

impl Shard {
    async fn send(&mut self, block: Block) -> Result<(), ClusterError> {
        match self.blocks.send(block).await {
            Ok(()) => Ok(()),
            // If the daemons have ended the upload early, their error gives the reason.
            Err(error) => ended(&mut self.stored).await.and(Err(error)),
        }
    }

    /// Ends the shard with the node that links to its blocks. Returns the CID of that node, the shard's peers, and those that have stored it.
    async fn finish(mut self) -> Result<(Cid, Vec<PeerId>, Vec<PeerId>), ClusterError> {
        let links: Vec<_> = self.links.iter().map(|cid| **cid).collect();
        let node = dag::shard::node(&links);
        let top = Cid(node.cid);
        self.send(Block::verified(top, node.data)).await?;
        let Self { allocations, blocks, mut stored, .. } = self;
        drop(blocks);
        Ok((top, allocations, ended(&mut stored).await?))
    }
}

/// Waits for the outcome of the streams to a shard's peers. It can be asked for only once: after that, this returns an
/// error.
async fn ended(stored: &mut Option<Stored>) -> Outcome {
    stored.take().ok_or(ClusterError::Shutdown)?.await.unwrap_or(Err(ClusterError::Shutdown))
}

impl Shards {
    pub(super) async fn begin(
        rpc: Rpc,
        tasks: TaskScope,
        clock: Arc<dyn Clock>,
        owner: Owner,
        params: &AddParams,
    ) -> Result<Self, ClusterError> {
        // This peer reads the cluster DAG at the end, which can be hours away.
        rpc.call::<IPFSConnector::RepoStat>(Target::Local, ()).await?;
        let hold = match params.no_pin {
            true => None,
            false => Some(rpc.call::<ClusterRpc::HoldParts>(Target::Local, ()).await?),
        };
        let options = PinOptions { mode: PinMode::Recursive, ..params.pin.clone() };
        let limit = if options.shard_size == 0 { SHARD_SIZE } else { options.shard_size };
        Ok(Self {
            rpc,
            tasks,
            grace: Grace::new(&clock),
            clock,
            owner,
            options,
            limit,
            seen: HashSet::new(),
            allowance: Allowance::default(),
            open: None,
            done: Vec::new(),
            list_holders: Vec::new(),
            hold,
            held: Vec::new(),
        })
    }

    async fn open_shard(&self) -> Result<Shard, ClusterError> {
        let pin = Pin::new(Cid(Default::default()), self.options.clone());
        let allocations = allocate(&self.rpc, pin.clone()).await?;
        Ok(self.open_to(allocations, &volunteers(&self.rpc, pin).await?, self.grace.clone()))
    }

    /// The cluster DAG is for every peer, and not all can fetch it. The add relies only on this one and on those of its last shard.
    async fn open_list(&self, last: &[PeerId]) -> Result<Shard, ClusterError> {
        let pin = sharded::list(Cid(Default::default()), Cid(Default::default()), &self.options);
        let pin = Pin::new(pin.cid, pin.options);
        let others = [allocate(&self.rpc, pin.clone()).await?, volunteers(&self.rpc, pin).await?].concat();
        let peers = BTreeSet::from_iter(last.iter().copied().chain([self.rpc.me()]));
        Ok(self.open_to(Vec::from_iter(peers), &others, Grace::new(&self.clock)))
    }

    fn open_to(&self, allocations: Vec<PeerId>, volunteers: &[PeerId], grace: Grace) -> Shard {
        let (blocks, stored) = Destinations::open(&self.rpc, grace, &allocations, volunteers);
        let (mut outcome, received) = oneshot::channel();
        let task = async move {
            let ended = match select(pin!(stored), outcome.cancellation()).await {
                Either::Left((ended, _)) => ended,
                Either::Right(_) => return,
            };
            let _nobody_waits = outcome.send(ended);
        };
        self.tasks.spawn_isolated("add-shard", self.tasks.until_stopped(Box::pin(patience::carry(task))));
        Shard { allocations, blocks, stored: Some(received), links: Vec::new(), size: 0 }
    }

    /// Pins a part under the hold, and has a peer that has stored its blocks protect them.
    async fn hold(&mut self, pin: &Pin) -> Result<(), ClusterError> {
        let Some(hold) = &self.hold else { return Ok(()) };
        self.held.push(pin.cid);
        let request = (hold.owner.clone(), pin.clone(), Purpose::Upload);
        let logged = self.rpc.call::<ClusterRpc::Request>(Target::Local, request).await?;
        self.protect(&logged, pin).await
    }

    async fn protect(&self, logged: &Pin, sent: &Pin) -> Result<(), ClusterError> {
        let stored = if sent.kind == PinType::Shard { &sent.allocations } else { &self.list_holders };
        protect(&self.rpc, &*self.clock, logged, stored, Origin::Files).await.map(drop)
    }

    /// Pins the root of [`finish`](Self::finish).
    ///
    /// # Errors
    /// If it or one of its parts could not be pinned.
    pub(super) async fn keep(mut self, root: Pin) -> Result<(), ClusterError> {
        let Some(hold) = &self.hold else { return Ok(()) };
        // From here on, the root can exist also after an error. Only the main component finds that out.
        self.held.clear();
        let parts: Arc<BTreeMap<Cid, Pin>> = Arc::new(self.done.drain(..).map(|part| (part.cid, part)).collect());
        let uploader = Some(self.owner.clone());
        let order = ShardedOrder {
            root,
            parts: Arc::clone(&parts),
            hold: Some(hold.owner.clone()),
            uploader,
            purpose: cluster_types::Purpose::Upload,
        };
        // The reference and earlier versions unpin a shard with all its requests, so a hold can have been lost.
        for logged in self.rpc.call::<ClusterRpc::PinSharded>(Target::Local, order).await? {
            if let Some(sent) = parts.get(&logged.cid) {
                self.protect(&logged, sent).await?;
            }
        }
        Ok(())
    }

    /// The peers of the current shard.
    pub(super) fn allocations(&self) -> &[PeerId] {
        self.open.as_ref().map_or(&[], |shard| &shard.allocations)
    }

    /// Sends a block. If this begins a new shard, it returns the line about the previous one for the client.
    ///
    /// # Errors
    /// If the block does not fit into any shard, or if no peer accepts it.
    pub(super) async fn send(&mut self, block: Block) -> Result<Option<Added>, ClusterError> {
        if !self.is_new(&block.cid) {
            return Ok(None);
        }
        let size = block.data.len() as u64;
        if size >= self.limit {
            let text = "block doesn't fit in empty shard: shard size too small?";
            return Err(ClusterError::Invalid(text.into()));
        }
        // With more links, the node would need a second level, which the pin of a shard does not cover. So the shard
        // ends before that.
        let full = self.open.take_if(|shard| shard.size + size >= self.limit || shard.links.len() == LINKS_MAX);
        let line = match full {
            Some(shard) => Some(self.close(shard).await?),
            None => None,
        };
        let shard = match self.open.take() {
            Some(shard) => shard,
            None => self.open_shard().await?,
        };
        let shard = self.open.insert(shard);
        shard.size += size;
        shard.links.push(block.cid);
        shard.send(block).await?;
        Ok(line)
    }

    fn is_new(&mut self, cid: &Cid) -> bool {
        let digest = cid.hash().digest();
        let Some(half) = digest.get(..16).and_then(|half| <[u8; 16]>::try_from(half).ok()) else { return true };
        let half = u128::from_le_bytes(half);
        let is_new = !self.seen.contains(&half);
        if is_new && self.seen.len() < SEEN_MAX && self.allowance.try_take(SEEN_BYTES) {
            self.seen.insert(half);
        }
        is_new
    }

    async fn close(&mut self, shard: Shard) -> Result<Added, ClusterError> {
        let number = self.done.len();
        let size = shard.size;
        if number == LINKS_MAX {
            let text = format!("more than {LINKS_MAX} shards: add with a shard-size of more than {} bytes", self.limit);
            return Err(ClusterError::Invalid(text));
        }
        let (cid, allocations, _) = shard.finish().await?;
        let previous = self.done.last().map(|before| before.cid);
        let pin =
            Pin { allocations: allocations.clone(), ..sharded::shard(cid, number, previous, size, &self.options) };
        self.hold(&pin).await?;
        self.done.push(pin);
        Ok(Added { name: format!("shard-{number}"), cid: Some(cid), bytes: 0, size, allocations })
    }

    /// Ends the streams of the current shard with an error, so that no peer takes a part of the blocks for all of them.
    pub(super) async fn fail(&self, error: &ClusterError) {
        if let Some(shard) = &self.open {
            shard.blocks.fail(error).await;
        }
    }

    /// Ends the last shard, and stores the cluster DAG. Returns the lines about both for the client, and
    /// the pin of the root.
    ///
    /// # Errors
    /// If there is nothing to store, or if storing fails.
    pub(super) async fn finish(&mut self, root: Cid) -> Result<(Vec<Added>, Pin), ClusterError> {
        let Some(last) = self.open.take() else {
            return Err(ClusterError::Body("there is nothing to shard: all content is inlined in CIDs".into()));
        };
        let shard = self.close(last).await?;
        let mut top = self.open_list(&shard.allocations).await?;
        top.links = self.done.iter().map(|pin| pin.cid).collect();
        let (cid, _, stored) = top.finish().await?;
        self.list_holders = stored;
        let list = sharded::list(cid, root, &self.options);
        let size = self.done.iter().map(|pin| pin.options.shard_size).sum();
        let line = Added { name: list.options.name.clone(), cid: Some(cid), size, ..Added::default() };
        self.hold(&list).await?;
        self.done.push(list);
        Ok((vec![shard, line], sharded::root(root, cid, &self.options)))
    }
}

impl Drop for Shards {
    fn drop(&mut self) {
        let held = std::mem::take(&mut self.held);
        let Some(hold) = self.hold.take().filter(|_| !held.is_empty()) else { return };
        let rpc = self.rpc.clone();
        self.tasks.spawn("add-undo", async move {
            let owner = hold.owner.clone();
            let own: ChooseOwners = Arc::new(move |_| Ok(vec![owner.clone()]));
            let withdraw = |cid| rpc.call::<ClusterRpc::Withdraw>(Target::Local, (cid, Arc::clone(&own)));
            let _the_sweep_ends_the_rest = join_all(held.into_iter().map(withdraw)).await;
            drop(hold);
        });
    }
}
