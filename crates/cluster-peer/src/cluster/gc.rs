//! Garbage collection over all peers, and what it must keep in addition to the pins of the daemon.

use super::MainCluster;
use crate::former;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, RpcErrorKind, Target};
use cluster_component::tasks::blocking;
use cluster_types::health::PinsetState;
use cluster_types::{Cid, GlobalRepoGc, PeerId, Pin, Placement, RepoGc, Timestamp, TrackerStatus};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// How long a collection waits for unpins. One takes milliseconds; a long queue is left to the next collection.
const UNPINNED_WITHIN: Duration = Duration::from_secs(2);
const LOOKED_FOR_EVERY: Duration = Duration::from_millis(10);

impl MainCluster {
    pub(super) async fn gc_everywhere(&self) -> Result<GlobalRepoGc, ClusterError> {
        let mut global = GlobalRepoGc::default();
        // One peer after the other, as in the reference: if all peers collected garbage at once, none could serve
        // requests well.
        for peer in self.parts.consensus.peers().await? {
            match self.parts.rpc.call::<ClusterRpc::RepoGCLocal>(Target::Peer(peer), ()).await {
                Ok(gc) => drop(global.peer_map.insert(peer, gc)),
                Err(error) if error.kind == RpcErrorKind::Unauthorized => {}
                Err(error) => {
                    let gc =
                        RepoGc { peer, peername: self.roster.name_of(&peer), keys: Vec::new(), error: error.message };
                    global.peer_map.insert(peer, gc);
                }
            }
        }
        Ok(global)
    }

    pub(super) async fn gc_here(&self) -> Result<RepoGc, ClusterError> {
        self.release_former().await?;
        let _errors_only_leave_garbage = in_time(&*self.parts.clock, UNPINNED_WITHIN, self.wait_for_unpins()).await;
        self.refuse_if_catching_up()?;
        let keys = self.parts.connector.repo_gc().await?;
        let (peer, peername) = (self.parts.rpc.me(), self.config.peername.clone());
        Ok(RepoGc { peer, peername, keys, error: String::new() })
    }

    /// Unpins what the daemon has kept from before a cleanup or an import, once the pinset is back and lacks it.
    async fn release_former(&self) -> Result<(), ClusterError> {
        let store = &*self.parts.store;
        let Some(since) = blocking(|| former::since(store))? else { return Ok(()) };
        if !self.is_pinset_back(since).await? {
            tracing::warn!("the content from before `state cleanup` or `state import` stays until the pinset is back");
            return Ok(());
        }
        let mut cids = blocking(|| former::page(store, None))?;
        while let Some(last) = cids.last().copied() {
            self.parts.tracker.release(cids).await?;
            cids = blocking(|| former::page(store, Some(&last)))?;
        }
        Ok(blocking(|| former::forget(store))?)
    }

    fn refuse_if_catching_up(&self) -> Result<(), ClusterError> {
        if self.parts.consensus.is_catching_up() {
            return Err(ClusterError::NotReady(
                "the pinset is still being received: collect garbage when the peer is ready",
            ));
        }
        Ok(())
    }

    /// The pins that have too few peers or one that is down, and those that a peer reports as lacking. A CID can come
    /// twice.
    pub(super) fn gc_roots(self: Arc<Self>) -> PageStream<Cid, ClusterError> {
        let lists = async move {
            self.refuse_if_catching_up()?;
            let facts = self.roster.facts_of_present().await?;
            let peers: BTreeSet<PeerId> = facts.up().copied().chain([self.parts.rpc.me()]).collect();
            let is_short = move |at: &Placement| facts.is_short(at) || facts.holders(at).len() < at.peers.len();
            let short = self.planner.placed(Arc::new(is_short)).err_into();
            let lacking = stream::iter(peers).flat_map(move |peer| Arc::clone(&self.planner).lacking_at(peer));
            Ok::<_, ClusterError>(short.chain(lacking))
        };
        let with_replaced =
            |pins: Vec<Pin>| pins.iter().flat_map(|pin| [Some(pin.cid), pin.options.pin_update]).flatten().collect();
        stream::once(lists).try_flatten().map_ok(with_replaced).boxed()
    }

    /// Whether the pinset is the one from before a loss, and complete. A pin from before that time shows the former: a
    /// peer can also have begun a new pinset. If there are other members, one of them must have the same pinset.
    pub(super) async fn is_pinset_back(&self, lost_at: Timestamp) -> Result<bool, ClusterError> {
        let pages = Arc::clone(&self.state).list();
        if self.health.report_pinset()?.is_behind
            || !pages.try_any(|page| ready(page.iter().any(|pin| pin.timestamp < lost_at))).await?
        {
            return Ok(false);
        }
        // All are asked: the pings of a member arrive only some time after a join.
        let mut others = self.roster.voters().await?;
        let is_voter = others.remove(&self.parts.rpc.me());
        let states: FuturesUnordered<_> = others.iter().map(|peer| self.health.compare_pinset(*peer)).collect();
        Ok((is_voter && others.is_empty()) || states.any(|state| ready(state == PinsetState::Same)).await)
    }

    /// Returns when the daemon has unpinned what has left the pinset. An unpin is acknowledged before that.
    async fn wait_for_unpins(&self) -> Result<(), ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        let tracker = &self.parts.tracker;
        tracker.wait_for_changes().await;
        loop {
            let pages = Arc::clone(tracker).status_all(TrackerStatus::UNPIN_QUEUED | TrackerStatus::UNPINNING);
            if pages.try_all(|page| ready(page.is_empty())).await? {
                return Ok(());
            }
            sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
        }
    }
}
