//! Implements [`Takedown`].

use super::MainCluster;
use crate::census::CALL_TIMEOUT;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::Takedown;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, Target};
use cluster_types::Cid;

#[async_trait]
impl Takedown for MainCluster {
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
