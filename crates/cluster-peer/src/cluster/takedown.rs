//! Implements [`Takedown`].

use super::MainCluster;
use crate::census::CALL_TIMEOUT;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::Takedown;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, Target};
use cluster_component::tasks::blocking;
use cluster_types::purge::Purged;
use cluster_types::{Cid, PeerId};
use futures::future::join_all;

const UNABLE: &str = "it is a Go peer or an earlier build, or does not trust this peer: run `ipfs-cluster-ctl ipfs gc`";

#[async_trait]
impl Takedown for MainCluster {
    async fn purge(&self, cid: Cid) -> Result<Vec<Purged>, ClusterError> {
        self.pin_log.check_writable()?;
        for cid in both_versions(cid) {
            match self.log_unpin(&cid).await {
                Ok(_) | Err(ClusterError::NotPinned) => {}
                Err(error) => return Err(error),
            }
        }
        let purge_at = async |peer| {
            let answer =
                self.parts.rpc.call::<ClusterRpc::PurgeLocal>(Target::Peer(peer), (cid, self.parts.rpc.me())).await;
            let mut purged = answer.unwrap_or_else(|error| {
                let mut failed = Purged::default();
                failed.error =
                    if error.is_unknown_call() { UNABLE.into() } else { format!("{error} (repeat the purge later)") };
                failed
            });
            purged.peer = Some(peer);
            purged.peername = self.roster.name_of(&peer);
            purged
        };
        Ok(join_all(self.all_members().await?.into_iter().map(purge_at)).await)
    }

    async fn purge_here(&self, cid: Cid, asker: PeerId) -> Result<Purged, ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        if asker != self.parts.rpc.me() {
            self.parts.consensus.catch_up_with(asker).await?;
        }
        let mut roots = both_versions(cid);
        if blocking(|| roots.iter().any(|cid| self.state.contains(cid) != Ok(false))) {
            return Err(ClusterError::NotReady(
                "this peer has a pin of it, which a client or a followed name can have made again",
            ));
        }
        if self.feed.is_open() {
            roots.extend(self.feed.purge(&roots).await?);
        }
        let _spares_the_trash = self.purging.lock().await;
        self.check_collectable().await?;
        self.let_unpins_finish().await;
        Ok(self.parts.connector.purge(roots).await?)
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

fn both_versions(cid: Cid) -> Vec<Cid> {
    [cid].into_iter().chain(cid.other_version()).collect()
}
