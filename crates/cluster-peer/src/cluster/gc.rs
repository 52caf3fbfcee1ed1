//! Garbage collection over all peers.

use super::MainCluster;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, RpcErrorKind, Target};
use cluster_types::{GlobalRepoGc, RepoGc, TrackerStatus};
use futures::TryStreamExt;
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
                    let gc = RepoGc { peer, peername: self.name_of(&peer), keys: Vec::new(), error: error.message };
                    global.peer_map.insert(peer, gc);
                }
            }
        }
        Ok(global)
    }

    pub(super) async fn gc_here(&self) -> Result<RepoGc, ClusterError> {
        let _errors_only_leave_garbage = in_time(&*self.parts.clock, UNPINNED_WITHIN, self.wait_for_unpins()).await;
        if self.parts.consensus.is_catching_up() {
            return Err(ClusterError::NotReady(
                "nothing was collected, because the pinset is still being received: retry when the peer is ready",
            ));
        }
        let keys = self.parts.connector.repo_gc().await?;
        let (peer, peername) = (self.parts.rpc.me(), self.config.peername.clone());
        Ok(RepoGc { peer, peername, keys, error: String::new() })
    }

    /// Returns when the daemon has unpinned what has left the pinset. An unpin is acknowledged before that.
    async fn wait_for_unpins(&self) -> Result<(), ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        let tracker = Arc::clone(&self.parts.rpc.local()?.tracker);
        tracker.wait_for_changes().await;
        loop {
            let pages = Arc::clone(&tracker).status_all(TrackerStatus::UNPIN_QUEUED | TrackerStatus::UNPINNING);
            if pages.try_all(|page| ready(page.is_empty())).await? {
                return Ok(());
            }
            sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
        }
    }
}
