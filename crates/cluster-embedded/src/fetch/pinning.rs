//! Pins a DAG: walks over the stored blocks and hashes them, has the missing ones fetched, and walks on. Only this walk
//! decides whether the DAG is complete.

use super::singles::{Late, Singles};
use super::unwalkable;
use crate::deny::Denied;
use crate::node::Node;
use crate::pins::depth_of;
use crate::store::{BlockError, Position};
use crate::swarm::Purpose;
use crate::transfer::Copying;
use cluster_component::component::{PinProgress, ProgressSink};
use cluster_component::errors::ConnectorError;
use cluster_component::rpc::{Cluster, Target};
use cluster_types::copies::ON_UNUSABLE_DISK;
use cluster_types::{Cid, PeerId, Pin};
use dag::links::Walk;
use dag::transfer::WANTS_MAX;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The most blocks, and bytes, that are read between two progress reports. This runs on a thread that can block on the
/// disk.
const STEP_BLOCKS: usize = 2_048;
const STEP_BYTES: u64 = 32 << 20;

/// Until a pin has fetched this many bytes, it uses bitswap instead of waiting behind the streams of large pins.
const SMALL_BYTES: u64 = 1 << 20;

/// After this many bytes a sync is started, unless one is running, so that little is left to sync at the end.
const SYNC_BYTES: u64 = 8 << 20;

/// After a transfer that brought nothing, there is none for this long.
const TRANSFER_AGAIN: Duration = Duration::from_secs(1);

/// One attempt to get all blocks of a pin.
struct Pinning<'a> {
    node: &'a Arc<Node>,
    pin: &'a Pin,
    /// The end of the log when the attempt began. The blocks behind it were hashed when they arrived.
    since: Position,
    walk: Walk,
    /// What the walk lacks, and was not requested yet.
    missing: VecDeque<cid::Cid>,
    singles: Singles,
    /// The member that sent the last block.
    holder: Option<PeerId>,
    /// The streams for all that is `missing`.
    copying: Option<Copying>,
    transfer_at: Duration,
    progress: Progress,
    fetched_bytes: u64,
    /// The sync that was started last, and the bytes that were fetched before it.
    sync: (Option<BoxFuture<'static, Result<(), ConnectorError>>>, u64),
}

/// What is reported never falls, and never exceeds the size of the DAG, because a quota stops a pin by it.
#[derive(Default)]
struct Progress {
    sink: Option<ProgressSink>,
    walked: PinProgress,
    /// What was stored since the walk paused.
    fetched: PinProgress,
    reported: PinProgress,
}

/// The result of one step of a walk.
struct Step {
    walk: Walk,
    done: PinProgress,
    missing: Vec<cid::Cid>,
    /// The block at which it has stopped.
    denied: Option<(cid::Cid, Denied)>,
}

impl Node {
    /// Fetches the missing blocks of a pin, and pins it.
    pub(crate) async fn hold(
        self: &Arc<Self>,
        pin: &Pin,
        progress: Option<ProgressSink>,
    ) -> Result<(), ConnectorError> {
        let (cid, max_depth) = (pin.cid, pin.max_depth);
        let (lease, coming) = (self.store.lease_below(*cid), self.pins.begin(&cid));
        let damages = self.store.damages();
        Pinning::new(self, pin, progress).run().await?;
        self.blocking(move |node| {
            node.store.commit(&lease)?;
            if node.pins.get(&cid).map_err(BlockError::from)?.is_some_and(|held| held.is_deeper_than(max_depth)) {
                node.begin_grace(&cid)?;
            }
            if !coming.finish(max_depth).map_err(BlockError::from)? {
                return Err(ConnectorError::Unavailable(format!("{cid} was unpinned while it was being pinned")));
            }
            // Damage that was noticed meanwhile may have been traced before this pin had its row.
            if node.store.damages() != damages
                && let Some(block) = node.first_missing(cid, depth_of(max_depth), None)?
            {
                node.note_damaged([cid])?;
                return Err(BlockError::Damaged(block).into());
            }
            Ok(())
        })
        .await?;
        if let Some(host) = &self.sources.outside {
            host.announce_new();
        }
        Ok(())
    }

    /// Continues a walk until enough blocks were visited, or `missing_max` are missing.
    fn step(
        &self,
        (root, max_depth): (Cid, i32),
        mut walk: Walk,
        since: Position,
        missing_max: usize,
    ) -> Result<Step, ConnectorError> {
        let (mut checker, mut done, mut missing) = (self.store.checker(), PinProgress::default(), Vec::new());
        for _ in 0..STEP_BLOCKS {
            let Some(cid) = walk.next() else { break };
            if let Err(denied) = self.own.denied.check(&cid)
                && !(self.is_repair(&root, max_depth)? && checker.get(&cid)?.is_some())
            {
                return Ok(Step { walk, done, missing, denied: Some((cid, denied)) });
            }
            // This also protects the block from a collection that has already begun.
            let new = self.store.stored_since(&cid, since)?;
            if let Some(leaf) = new.filter(|new| new.leaf || cid.codec() == dag::RAW) {
                add(&mut done, PinProgress { blocks: 1, bytes: leaf.length });
            } else if let Some(data) = checker.get(&cid)? {
                walk.supply(&cid, &data).map_err(|e| unwalkable(&e))?;
                add(&mut done, PinProgress { blocks: 1, bytes: data.len() as u64 });
            } else if new.is_some() {
                // Fetching it again and again would fill a disk that damages all that it gets.
                return Err(BlockError::Damaged(cid).into());
            } else {
                missing.push(cid);
            }
            if missing.len() == missing_max || done.bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(Step { walk, done, missing, denied: None })
    }

    /// An existing pin stays when a rule denies one of its blocks, so the others must be repaired.
    fn is_repair(&self, root: &Cid, max_depth: i32) -> Result<bool, BlockError> {
        Ok(self.pins.get(root)?.is_some_and(|held| held.satisfies(max_depth)))
    }

    fn stalled(&self, root: Cid, cid: Cid, span: Duration) -> ConnectorError {
        let why = if self.sources.is_empty() {
            "this node is not connected to other nodes: add the content to this node"
        } else if self.sources.outside.as_ref().is_none_or(|host| host.connected().is_empty())
            && self.config.swarm.routers.is_empty()
        {
            "no member has sent it, and this peer is not connected to the IPFS network"
        } else {
            "no peer that was asked has it"
        };
        let secs = span.as_secs();
        let disk = self.store.lost_disk().map(|disk| format!("; {ON_UNUSABLE_DISK}: {disk}")).unwrap_or_default();
        ConnectorError::Stalled(format!("cannot pin {root}: block {cid} did not come within {secs} s ({why}){disk}"))
    }
}

impl<'a> Pinning<'a> {
    fn new(node: &'a Arc<Node>, pin: &'a Pin, sink: Option<ProgressSink>) -> Self {
        Self {
            node,
            pin,
            since: node.store.end(),
            walk: Walk::to_depth(*pin.cid, depth_of(pin.max_depth)),
            missing: VecDeque::new(),
            singles: Singles::new(node, pin.cid, Purpose::Pin),
            holder: None,
            copying: None,
            transfer_at: Duration::ZERO,
            progress: Progress { sink, ..Progress::default() },
            fetched_bytes: 0,
            sync: (None, 0),
        }
    }

    async fn run(mut self) -> Result<(), ConnectorError> {
        loop {
            if self.copying.is_none() {
                self.walk_on().await?;
                if self.missing.is_empty() && self.singles.is_empty() {
                    return Ok(());
                }
                self.copying = self.begin_copying();
            }
            if self.copying.is_none() {
                self.singles.ask(&mut self.missing).await?;
            }
            let stored = self.receive().await?;
            self.fetched_bytes += stored.bytes;
            add(&mut self.progress.fetched, stored);
            self.progress.report();
            self.sync_meanwhile()?;
        }
    }

    /// Walks until its end, or until a request is full. The blocks that it lacks go before those that it lacked earlier,
    /// so that the DAG is fetched depth first, and few links wait.
    async fn walk_on(&mut self) -> Result<(), ConnectorError> {
        self.progress.fetched = PinProgress::default();
        let mut found = Vec::new();
        while self.walk.wants().next().is_some() && self.missing.len() + found.len() < WANTS_MAX {
            let walk = std::mem::replace(&mut self.walk, Walk::with_duplicates(*self.pin.cid));
            let (since, room) = (self.since, WANTS_MAX - self.missing.len() - found.len());
            let root = (self.pin.cid, self.pin.max_depth);
            let step = self.node.blocking(move |node| node.step(root, walk, since, room)).await?;
            self.walk = step.walk;
            if let Some((cid, denied)) = step.denied {
                self.take_over(cid, denied).await?;
            }
            found.extend(step.missing);
            add(&mut self.progress.walked, step.done);
            self.progress.report();
        }
        found.into_iter().rev().for_each(|cid| self.missing.push_front(cid));
        Ok(())
    }

    /// Stores a denied block if a member that drains has it. It stays denied here.
    async fn take_over(&mut self, cid: cid::Cid, denied: Denied) -> Result<(), ConnectorError> {
        let asking =
            self.node.own.wanted.as_ref().map(|it| it.rpc.call::<Cluster::TakeOverBlock>(Target::Local, Cid(cid)));
        let Some(Ok(Some(data))) = OptionFuture::from(asking).await else { return Err(denied.with_rule()) };
        let block = [(cid, data.clone())];
        self.node.blocking(move |node| node.store.put(&block)).await?;
        add(&mut self.progress.walked, PinProgress { blocks: 1, bytes: data.len() as u64 });
        self.walk.supply(&cid, &data).map_err(|e| unwalkable(&e))
    }

    fn begin_copying(&self) -> Option<Copying> {
        let traffic = &self.node.own.traffic;
        let is_due = !self.missing.is_empty() && self.node.clock.now().mono >= self.transfer_at;
        let holder = self.holder.filter(|holder| is_due && !traffic.is_avoided(holder))?;
        let turn = Arc::clone(&traffic.copies).try_acquire_owned().ok();
        (turn.is_some() || self.fetched_bytes >= SMALL_BYTES).then(|| {
            let wants = self.missing.iter().map(|cid| self.walk.want(*cid)).collect();
            Copying::begin(self.node, (holder, turn), &self.pin.allocations, wants)
        })
    }

    /// Waits for blocks, and returns how much was stored.
    async fn receive(&mut self) -> Result<PinProgress, ConnectorError> {
        // While there are streams, few single blocks are left, which must not wait for them.
        let arrivals = tokio::select! {
            biased;
            arrivals = self.singles.next(), if !self.singles.is_empty() => arrivals,
            Some(stored) = OptionFuture::from(self.copying.as_mut().map(Copying::next)) => {
                return Ok(stored?.unwrap_or_else(|| self.end_copying()));
            }
        };
        let stalled = |Late(cid)| self.node.stalled(self.pin.cid, Cid(cid), self.node.config.pin_timeout.get());
        let arrivals = arrivals.map_err(stalled)?;
        let stored = self.singles.store(&arrivals).await?;
        self.holder = arrivals.iter().find_map(|arrival| arrival.sender);
        self.walk.again(arrivals.into_iter().map(|arrival| arrival.cid));
        self.node.own.traffic.pace_copy(stored.bytes as usize).await;
        Ok(stored)
    }

    fn end_copying(&mut self) -> PinProgress {
        self.copying = None;
        self.walk.again(self.missing.drain(..));
        if self.progress.fetched.blocks == 0 {
            (self.holder, self.transfer_at) = (None, self.node.clock.now().mono + TRANSFER_AGAIN);
        }
        PinProgress::default()
    }

    fn sync_meanwhile(&mut self) -> Result<(), ConnectorError> {
        let (running, synced_bytes) = &mut self.sync;
        if self.fetched_bytes - *synced_bytes >= SYNC_BYTES
            && let Some(synced) = running.as_mut().map_or(Some(Ok(())), FutureExt::now_or_never)
        {
            synced?;
            self.sync = (Some(self.node.blocking(|node| node.store.sync()).boxed()), self.fetched_bytes);
        }
        Ok(())
    }
}

impl Progress {
    fn report(&mut self) {
        let mut now = self.walked;
        add(&mut now, self.fetched);
        let now =
            PinProgress { blocks: now.blocks.max(self.reported.blocks), bytes: now.bytes.max(self.reported.bytes) };
        if std::mem::replace(&mut self.reported, now) != now {
            self.sink.iter().for_each(|sink| sink(now));
        }
    }
}

fn add(total: &mut PinProgress, more: PinProgress) {
    total.blocks += more.blocks;
    total.bytes += more.bytes;
}
