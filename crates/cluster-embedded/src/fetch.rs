//! Fetches a DAG for a pin: walks over its blocks, hashes those that are stored, and waits for each one that is missing
//! or damaged.

use crate::node::Node;
use crate::pins::depth_of;
use crate::store::BlockError;
use crate::swarm::Purpose;
use bytes::Bytes;
use cluster_component::component::{PinProgress, ProgressSink};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::{in_time, sleep};
use cluster_types::{Cid, Pin};
use dag::links::{LinksError, Walk};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// The most blocks, and bytes, that are read between two progress reports. This runs on a thread that can block on the
/// disk.
const STEP_BLOCKS: usize = 2_048;
const STEP_BYTES: u64 = 32 << 20;

/// How many blocks are requested at a time. With the largest blocks, at most 64 MiB are in transit.
const FETCHES_AT_ONCE: usize = 16;

pub(crate) fn unwalkable(error: &LinksError) -> ConnectorError {
    ConnectorError::Invalid(error.to_string())
}

/// The blocks in the long CIDs of a node. They are stored whenever the node is read, since its reader asks for them
/// next. No pin needs them, so they are garbage afterwards.
pub(crate) fn inlined_blocks(cid: &Cid, data: &Bytes) -> Vec<(cid::Cid, Bytes)> {
    let blocks = if cid.codec() == dag::DAG_PB { dag::pb::inlined_blocks(data) } else { Vec::new() };
    blocks.into_iter().map(|block| (block.cid, block.data)).collect()
}

/// The result of one step of a walk.
struct Step {
    walk: Walk,
    done: PinProgress,
    missing: Vec<Cid>,
    ended: bool,
}

impl Node {
    /// Continues a walk until enough blocks were visited or are missing.
    fn step(&self, mut walk: Walk) -> Result<Step, ConnectorError> {
        let (mut checker, mut done, mut missing) = (self.store.checker(), PinProgress::default(), Vec::new());
        for _ in 0..STEP_BLOCKS {
            let Some(cid) = walk.next() else { return Ok(Step { walk, done, missing, ended: true }) };
            // This protects the block from a collection that has already begun.
            self.store.present(&cid)?;
            if let Some(data) = checker.get(&cid)? {
                walk.supply(&cid, &data).map_err(|e| unwalkable(&e))?;
                done.blocks += 1;
                done.bytes += data.len() as u64;
            } else {
                missing.push(Cid(cid));
            }
            if missing.len() == FETCHES_AT_ONCE || done.bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(Step { walk, done, missing, ended: false })
    }

    /// Fetches the missing blocks of a pin, and pins it.
    pub(crate) async fn hold(
        self: &Arc<Self>,
        pin: &Pin,
        progress: Option<ProgressSink>,
    ) -> Result<(), ConnectorError> {
        let (cid, max_depth) = (pin.cid, pin.max_depth);
        let (lease, coming) = (self.store.lease_below(*cid), self.pins.begin(&cid));
        let damages = self.store.damages();
        self.bring(cid, max_depth, progress).await?;
        self.blocking(move |node| {
            node.store.commit(&lease)?;
            if !coming.finish(max_depth).map_err(BlockError::from)? {
                return Err(ConnectorError::Unavailable(format!("{cid} was unpinned while it was being pinned")));
            }
            // Damage that was noticed meanwhile may have been traced before this pin had its row.
            if node.store.damages() != damages
                && let Some(block) = node.first_missing(cid, depth_of(max_depth))?
            {
                node.note_damaged([cid])?;
                return Err(BlockError::Damaged(block).into());
            }
            Ok(())
        })
        .await?;
        if let Some(host) = &self.sources.outside {
            host.holds(cid);
        }
        Ok(())
    }

    async fn bring(
        self: &Arc<Self>,
        root: Cid,
        max_depth: i32,
        progress: Option<ProgressSink>,
    ) -> Result<(), ConnectorError> {
        let (mut walk, mut total) = (Walk::to_depth(*root, depth_of(max_depth)), PinProgress::default());
        loop {
            let (step, mut reported) = (self.blocking(move |node| node.step(walk)).await?, total);
            walk = step.walk;
            total.blocks += step.done.blocks;
            total.bytes += step.done.bytes;
            let ended = step.ended && step.missing.is_empty();
            let wait = |cid| async move { self.wait_for(root, cid).await.map(|data| (cid, data)) };
            let waits = step.missing.into_iter().map(wait);
            let mut came = stream::iter(waits).buffer_unordered(FETCHES_AT_ONCE);
            while let Some((cid, data)) = came.try_next().await? {
                total.blocks += 1;
                total.bytes += data.len() as u64;
                // A step can lack gigabytes, and a quota stops a pin by its progress.
                progress.iter().for_each(|progress| progress(total));
                reported = total;
                walk.supply(&cid, &data).map_err(|e| unwalkable(&e))?;
            }
            if let Some(progress) = progress.as_ref().filter(|_| total != reported) {
                progress(total);
            }
            if ended {
                return Ok(());
            }
        }
    }

    /// Waits for a block for a pin. It may be stored already, come from the network, or be stored by another caller in
    /// the meantime.
    async fn wait_for(self: &Arc<Self>, root: Cid, cid: Cid) -> Result<Bytes, ConnectorError> {
        let span = self.config.pin_timeout.get();
        let here = async {
            loop {
                let coming = self.store.coming(&cid);
                if let Some(data) = self.local(cid).await? {
                    return Ok(data);
                }
                coming.await;
            }
        };
        // Order: first a stored block, then one from the network, and the timeout last.
        tokio::select! {
            biased;
            data = here => data,
            data = self.from_network(cid, Purpose::Pin) => data,
            () = sleep(&*self.clock, span) => Err(self.stalled(root, cid, span)),
        }
    }

    /// Fetches a block from the network and stores it. This never returns if no peer has the block.
    async fn from_network(self: &Arc<Self>, cid: Cid, purpose: Purpose) -> Result<Bytes, ConnectorError> {
        let block = self.sources.get(&cid, purpose, &*self.clock).await;
        self.keep(cid, block.data).await
    }

    async fn keep(self: &Arc<Self>, cid: Cid, data: Bytes) -> Result<Bytes, ConnectorError> {
        self.blocking(move |node| node.store.put(&[(*cid, data.clone())]).map(|()| data)).await
    }

    fn stalled(&self, root: Cid, cid: Cid, span: Duration) -> ConnectorError {
        let why = if self.sources.is_empty() {
            "this node is not connected to other nodes: add the content to this node"
        } else if self.sources.outside.as_ref().is_none_or(|host| host.connected().is_empty()) {
            "no member has it, and this peer is not connected to the IPFS network"
        } else {
            "no peer that was asked has it"
        };
        let secs = span.as_secs();
        ConnectorError::Stalled(format!("cannot pin {root}: block {cid} did not come within {secs} s ({why})"))
    }

    /// Returns a block if it is stored here.
    pub(crate) async fn local(self: &Arc<Self>, cid: Cid) -> Result<Option<Bytes>, ConnectorError> {
        self.blocking(move |node| node.store.get(&cid)).await
    }

    /// Returns a block for a reader, and fetches it if necessary. The timeout is that of requests.
    pub(crate) async fn read_block(self: &Arc<Self>, cid: Cid) -> Result<Bytes, ConnectorError> {
        let data = match self.local(cid).await? {
            Some(data) => data,
            None => self.fetch_block(cid).await?,
        };
        let inlined = inlined_blocks(&cid, &data);
        if !inlined.is_empty() {
            self.blocking(move |node| node.store.put_verified(&inlined)).await?;
        }
        Ok(data)
    }

    async fn fetch_block(self: &Arc<Self>, cid: Cid) -> Result<Bytes, ConnectorError> {
        if self.sources.is_empty() {
            // The same text as Kubo's for a node that is offline.
            let text = format!("block was not found locally (offline): ipld: could not find {cid}");
            return Err(ConnectorError::NotFound(text));
        }
        let span = self.config.ipfs_request_timeout.get();
        let late = || Err(ConnectorError::Stalled(format!("block {cid} did not come within {} s", span.as_secs())));
        // The request comes first, because the answers of the members refer to it.
        tokio::select! {
            biased;
            data = in_time(&*self.clock, span, self.from_network(cid, Purpose::Read)) => data.unwrap_or_else(late),
            () = self.sources.nobody_has(&cid), if self.gives_up => {
                // Clients recognize a missing block by "not found", or by the last words.
                let text = format!("block was not found at any connected member of the cluster: ipld: could not find {cid}");
                Err(ConnectorError::NotFound(text))
            }
        }
    }
}
