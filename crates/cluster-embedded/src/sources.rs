//! Fetches missing blocks: from the members of the cluster first, then from the IPFS network.

use crate::swarm::{Host, Purpose};
use cluster_component::errors::NetError;
use cluster_component::ports::{Block, BlockExchange, Clock, sleep};
use cluster_types::{Cid, PeerId};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How much earlier the members of the cluster are asked than other peers, as long as the members supply the blocks.
/// The content of a cluster should come from the cluster.
const HEAD_START: Duration = Duration::from_millis(500);

/// The wait before a block is requested again that no peer had.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The sources of missing blocks.
pub(crate) struct Sources {
    pub(crate) members: Option<Arc<dyn BlockExchange>>,
    /// The IPFS network, if the operator has enabled it.
    pub(crate) outside: Option<Arc<Host>>,
    /// Whether no blocks are fetched from the IPFS network. Names are still looked up there.
    pub(crate) is_cluster_only: bool,
    /// Whether the last block came from the IPFS network. If so, the members are not asked earlier for the next one.
    from_outside: AtomicBool,
}

impl Sources {
    pub(crate) fn new(members: Option<Arc<dyn BlockExchange>>, outside: Option<Arc<Host>>) -> Self {
        Self { members, outside, is_cluster_only: false, from_outside: AtomicBool::new(false) }
    }

    /// The same sources for another reader.
    pub(crate) fn again(&self) -> Self {
        Self { is_cluster_only: self.is_cluster_only, ..Self::new(self.members.clone(), self.outside.clone()) }
    }

    /// No sources, for the same kind of reader.
    pub(crate) fn none(&self) -> Self {
        Self { members: None, outside: None, ..self.again() }
    }

    /// The same sources without the IPFS network.
    pub(crate) fn of_cluster(&self) -> Self {
        Self { is_cluster_only: true, ..self.again() }
    }

    /// The IPFS network, if blocks are fetched from it.
    pub(crate) fn fetched_outside(&self) -> Option<&Arc<Host>> {
        self.outside.as_ref().filter(|_| !self.is_cluster_only)
    }

    /// Whether there are no sources.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_none() && self.fetched_outside().is_none()
    }

    /// Returns when it is known that a running [`get`](Self::get) finds no peer with the block. In the IPFS network,
    /// this is never known.
    pub(crate) async fn nobody_has(&self, cid: &Cid) {
        match (&self.members, self.fetched_outside()) {
            (Some(members), None) => members.nobody_has(cid).await,
            _ => pending().await,
        }
    }

    /// Fetches a block and verifies it against its CID. This never returns if no peer has the block. *Cancel safety:*
    /// if it is dropped, the block is no longer requested. Also returns the member that sent the block, if one did.
    /// `top` is the root of what needs the block.
    pub(crate) async fn get(
        &self,
        cid: &Cid,
        top: Cid,
        purpose: Purpose,
        clock: &dyn Clock,
    ) -> (Block, Option<PeerId>) {
        let members = async {
            let Some(members) = &self.members else { return pending().await };
            ask(|| members.get_with_sender(cid), cid, clock).await
        };
        let outside = async {
            let Some(outside) = self.fetched_outside() else { return pending().await };
            if self.members.is_some() && !self.from_outside.load(Ordering::Relaxed) {
                sleep(clock, HEAD_START).await;
            }
            ask(|| outside.get(cid, top, purpose), cid, clock).await
        };
        // If both have the block at the same time, the member's is taken.
        tokio::select! {
            biased;
            block = members => {
                self.from_outside.store(false, Ordering::Relaxed);
                block
            }
            block = outside => {
                self.from_outside.store(true, Ordering::Relaxed);
                (block, None)
            }
        }
    }
}

/// Requests a block again and again until it arrives.
async fn ask<T, F>(get: impl Fn() -> F, cid: &Cid, clock: &dyn Clock) -> T
where
    F: Future<Output = Result<T, NetError>>,
{
    loop {
        let error = match get().await {
            Ok(block) => return block,
            Err(error) => error,
        };
        tracing::debug!(%cid, %error, "cannot fetch a block; retrying");
        sleep(clock, ASK_AGAIN).await;
    }
}
