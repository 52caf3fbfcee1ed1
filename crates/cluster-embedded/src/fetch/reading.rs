//! Fetches the block that a reader lacks, together with those that it needs next. Nothing is stored while the reader
//! pauses.

use super::singles::Singles;
use crate::node::Node;
use crate::store::{BlockError, check_names};
use crate::swarm::Purpose;
use crate::transfer::{SILENCE_MAX, Transfer};
use bytes::Bytes;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::{in_time, sleep};
use cluster_types::{Cid, PeerId};
use dag::links::Walk;
use dag::transfer::{Scope, WANTS_MAX, Want};
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// How often the walk of an archive continues for one block of its reader, and over how many stored blocks each time.
/// Their orders differ in large directories.
const ARCHIVE_STEPS: usize = 16;
const ARCHIVE_STEP_BLOCKS: usize = 2_048;

/// A reader that has its block waits at most this long for each of the next ones.
const PATIENCE_MAX: Duration = Duration::from_secs(1);

/// What one reader has learned about the sources of its blocks.
pub(crate) struct Reading {
    /// The root of the file, directory or path that it reads.
    top: Cid,
    /// The member that sent the last block.
    holder: Option<PeerId>,
    transfer: Option<Box<(Transfer, OwnedSemaphorePermit)>>,
    /// Set after the first missing block.
    singles: Option<Box<Singles>>,
    /// Whether the node was full, or its disk has failed.
    cannot_store: bool,
}

/// Fetches for a reader of all files below a root, who asks for one after the other, by a walk of its own.
pub(crate) struct Archive {
    node: Arc<Node>,
    /// `None` after a failure.
    state: Mutex<Option<(Walk, Reading)>>,
}

impl Node {
    /// Returns a block for a reader, and fetches it if necessary. The timeout is that of requests.
    pub(crate) async fn read_block(self: &Arc<Self>, cid: Cid) -> Result<Bytes, ConnectorError> {
        Reading::of(cid).read(self, cid, std::iter::empty()).await
    }
}

impl Reading {
    pub(crate) fn of(top: Cid) -> Self {
        Self { top, holder: None, transfer: None, singles: None, cannot_store: false }
    }

    /// Returns a block, and fetches it if necessary. `wants` is what the reader needs, beginning with this block.
    pub(crate) async fn read(
        &mut self,
        node: &Arc<Node>,
        cid: Cid,
        wants: impl Iterator<Item = Want> + Send,
    ) -> Result<Bytes, ConnectorError> {
        match node.blocking(move |node| node.read_stored(&cid)).await? {
            Some(data) => Ok(data),
            None => self.fetch(node, cid, wants).await,
        }
    }

    /// As [`read`](Self::read), for a block that is missing.
    pub(crate) async fn fetch(
        &mut self,
        node: &Arc<Node>,
        cid: Cid,
        wants: impl Iterator<Item = Want> + Send,
    ) -> Result<Bytes, ConnectorError> {
        if node.sources.is_empty() {
            // The same text as Kubo's for a node that is offline.
            let text = format!("block was not found locally (offline): ipld: could not find {cid}");
            return Err(ConnectorError::NotFound(text));
        }
        let fetching = Box::pin(async {
            if !self.cannot_store {
                match self.store_and_read(node, cid, wants).await {
                    Ok(Some(data)) => return Ok(data),
                    // Its disk has just failed.
                    Ok(None) => {}
                    Err(ConnectorError::Full(_) | ConnectorError::Unavailable(_)) => self.cannot_store = true,
                    Err(error) => return Err(error),
                }
            }
            pass_through(node, cid, self.top).await
        });
        let span = node.config.ipfs_request_timeout.get();
        let late = || Err(ConnectorError::Stalled(format!("block {cid} did not come within {} s", span.as_secs())));
        in_time(&*node.clock, span, fetching).await.unwrap_or_else(late)
    }

    async fn store_and_read(
        &mut self,
        node: &Arc<Node>,
        cid: Cid,
        wants: impl Iterator<Item = Want> + Send,
    ) -> Result<Option<Bytes>, ConnectorError> {
        // A collection must not remove the block before it is read.
        let _lease = node.store.lease_below(*cid);
        match &node.archive {
            Some(archive) if archive.bring(cid).await => {}
            _ => self.bring(node, cid, wants).await?,
        }
        node.blocking(move |node| node.read_stored(&cid)).await
    }

    /// Returns when the block is stored.
    async fn bring(
        &mut self,
        node: &Arc<Node>,
        cid: Cid,
        wants: impl Iterator<Item = Want> + Send,
    ) -> Result<(), ConnectorError> {
        if let Some(mut running) = self.transfer.take()
            && running.0.receiver.skip_to(&cid)
            && self.by_transfer(node, cid, running).await?
        {
            return Ok(());
        }
        // The first block only finds a holder.
        let mut wants: Vec<Want> = wants.take(if self.singles.is_some() { WANTS_MAX } else { 0 }).collect();
        if wants.len() > 1 {
            let missing =
                |node: &Node| Ok::<_, BlockError>(wants.into_iter().filter(|want| !node.has(&want.cid)).collect());
            wants = node.blocking(missing).await?;
        }
        let next = wants.iter().map(|want| want.cid).filter(|next| *next != *cid);
        let missing = std::iter::once(*cid).chain(next).collect();
        if let Some(holder) = self.holder.take().filter(|_| is_worth_a_stream(&wants))
            && let Ok(turn) = Arc::clone(&node.own.traffic.reads).try_acquire_owned()
            && let Some(transfer) = Transfer::open(Arc::clone(node), holder, Purpose::Read, wants).await
            && self.by_transfer(node, cid, Box::new((transfer, turn))).await?
        {
            return Ok(());
        }
        self.by_bitswap(node, cid, missing).await
    }

    /// Returns whether the block is stored.
    async fn by_transfer(
        &mut self,
        node: &Arc<Node>,
        cid: Cid,
        mut running: Box<(Transfer, OwnedSemaphorePermit)>,
    ) -> Result<bool, ConnectorError> {
        let holder = running.0.holder;
        self.holder = None;
        let elsewhere = async {
            sleep(&*node.clock, SILENCE_MAX).await;
            self.by_bitswap(node, cid, [*cid].into()).await
        };
        let receiving = async {
            let next = running.0.receiver.next_number();
            while next.is_some_and(|next| running.0.receiver.expects(next)) {
                running.0.advance().await?;
            }
            Ok::<_, ConnectorError>(())
        };
        // A slow holder is left only for one that is faster.
        tokio::select! {
            biased;
            received = receiving => received?,
            came = elsewhere => {
                node.own.traffic.avoid(holder);
                return came.map(|()| true);
            }
        }
        let is_stored = node.blocking(move |node| node.store.present(&cid)).await?.is_some();
        if is_stored {
            (self.holder, self.transfer) = (Some(holder), Some(running).filter(|running| !running.0.is_over()));
        }
        Ok(is_stored)
    }

    /// Requests a window of the `missing` blocks, of which `cid` is the first. The others are awaited only while they keep
    /// arriving, so that no request stays open for a reader that pauses.
    async fn by_bitswap(
        &mut self,
        node: &Arc<Node>,
        cid: Cid,
        mut missing: VecDeque<cid::Cid>,
    ) -> Result<(), ConnectorError> {
        let mut singles = self.singles.take().unwrap_or_else(|| Box::new(Singles::new(node, self.top, Purpose::Read)));
        singles.ask(&mut missing).await?;
        let mut patience = None;
        while !singles.is_empty() {
            // The request comes first, because the answers of the members refer to it.
            let arrivals = tokio::select! {
                biased;
                arrivals = in_time(&*node.clock, patience, singles.next()).map(|next| next?.ok()) => arrivals,
                () = node.sources.nobody_has(&cid), if node.gives_up && patience.is_none() => return Err(at_no_member(cid)),
            };
            let Some(arrivals) = arrivals else { break };
            singles.store(&arrivals).await?;
            if let Some(needed) = arrivals.iter().find(|arrival| arrival.cid == *cid) {
                (self.holder, patience) = (needed.sender, Some((2 * singles.round_trip()).min(PATIENCE_MAX)));
            }
        }
        singles.cancel();
        self.singles = Some(singles);
        Ok(())
    }
}

/// Fetches one block for a reader, without storing it.
async fn pass_through(node: &Arc<Node>, cid: Cid, top: Cid) -> Result<Bytes, ConnectorError> {
    // The request comes first, because the answers of the members refer to it.
    let block = tokio::select! {
        biased;
        (block, _) = node.sources.get(&cid, top, Purpose::Read, &*node.clock) => [(*cid, block.data)],
        () = node.sources.nobody_has(&cid), if node.gives_up => return Err(at_no_member(cid)),
    };
    node.blocking(move |_| check_names(&block).map(|()| block[0].1.clone())).await
}

/// Clients recognize a missing block by "not found", or by the last words.
fn at_no_member(cid: Cid) -> ConnectorError {
    ConnectorError::NotFound(format!(
        "block was not found at any connected member of the cluster: ipld: could not find {cid}"
    ))
}

/// Bitswap needs one round trip less for a single block.
fn is_worth_a_stream(wants: &[Want]) -> bool {
    wants.len() > 1 || wants.iter().any(|want| want.cid.codec() != dag::RAW && want.scope != Scope::Levels(0))
}

impl Archive {
    pub(crate) fn new(node: Arc<Node>, root: Cid) -> Self {
        Self { node, state: Mutex::new(Some((Walk::new(*root), Reading::of(root)))) }
    }

    /// Continues the walk, and returns whether that has stored the block. If not, the reader fetches it itself, and
    /// reports what fails.
    async fn bring(&self, cid: Cid) -> bool {
        for _ in 0..ARCHIVE_STEPS {
            let Some((walk, mut reading)) = self.state.lock().take() else { return false };
            let step = move |node: &Node| Ok::<_, BlockError>((pass_stored(node, walk)?, node.store.present(&cid)?));
            let Ok(((walk, missing), present)) = self.node.blocking(step).await else { return false };
            if let Some(missing) = missing.filter(|_| present.is_none())
                && reading.bring(&self.node, missing, walk.wants()).await.is_err()
            {
                return false;
            }
            *self.state.lock() = Some((walk, reading));
            if present.is_some() {
                return true;
            }
        }
        false
    }
}

/// Walks over stored blocks. Returns the next block too, if it is missing.
fn pass_stored(node: &Node, mut walk: Walk) -> Result<(Walk, Option<Cid>), BlockError> {
    for _ in 0..ARCHIVE_STEP_BLOCKS {
        let Some(cid) = walk.next() else { break };
        let Some(present) = node.store.look_up(&cid)? else {
            walk.again(std::iter::once(cid));
            return Ok((walk, Some(Cid(cid))));
        };
        if !present.leaf
            && cid.codec() == dag::DAG_PB
            && let Some(data) = node.store.get(&cid)?
        {
            walk.supply(&cid, &data).map_err(|error| BlockError::Invalid(error.to_string()))?;
        }
    }
    Ok((walk, None))
}
