//! Finds out who serves content of the cluster, for clients that use the gateway as their router.

use crate::node::Node;
use cluster_component::content::Providers;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster, Target};
use cluster_transport::split;
use cluster_types::{Cid, Multiaddr, PeerId, PinInfoShort, TrackerStatus};
use std::sync::Arc;
use std::time::Duration;

/// For how many clients the holders of a pin are asked at a time. Further clients get only this gateway.
pub(crate) const STATUSES_AT_ONCE: usize = 8;

/// How long the holders can take to answer.
const STATUS_MAX: Duration = Duration::from_secs(2);

impl Node {
    pub(crate) async fn providers(self: &Arc<Self>, cid: Cid) -> Result<Providers, ConnectorError> {
        if !self.own.denied.allows(&cid) {
            return Ok(Providers::default());
        }
        let of_cluster = Arc::new(self.of_cluster());
        let (block, nodes) = futures::join!(of_cluster.read_block(cid), self.holders(cid));
        let nodes = nodes?;
        // The content of a Kubo comes through the IPFS network.
        let is_served = block.is_ok() || !nodes.is_empty() && self.sources.fetched_outside().is_some();
        Ok(Providers { gateway: is_served.then(|| self.own.keys.own.public().to_peer_id()), nodes })
    }

    /// The CID under which the cluster pins a block. Routers identify a block by its hash alone.
    pub(crate) async fn pinned_form(self: &Arc<Self>, cid: Cid) -> Result<Option<Cid>, ConnectorError> {
        let others = [dag::DAG_PB, dag::RAW, dag::links::DAG_CBOR].map(|codec| cid::Cid::new_v1(codec, *cid.hash()));
        let forms = [*cid].into_iter().chain(others).chain(cid::Cid::new_v0(*cid.hash()).ok()).map(Cid);
        let find = move |node: &Self| {
            let Some(wanted) = &node.own.wanted else { return Ok(None) };
            let found = forms.clone().find_map(|form| wanted.pinset.get(&form).transpose()).transpose();
            found.map_err(|error| ConnectorError::Unavailable(error.to_string()))
        };
        Ok(self.blocking(find).await?.map(|pin| pin.cid))
    }

    /// The IPFS nodes that have all of a pin.
    async fn holders(self: &Arc<Self>, cid: Cid) -> Result<Vec<(PeerId, Vec<Multiaddr>)>, ConnectorError> {
        let (Some(cid), Some(wanted), Ok(_turn)) =
            (self.pinned_form(cid).await?, &self.own.wanted, self.own.statuses.try_acquire())
        else {
            return Ok(Vec::new());
        };
        let status = in_time(&*self.clock, STATUS_MAX, wanted.rpc.call::<Cluster::Status>(Target::Local, cid)).await;
        let peers = status.and_then(Result::ok).into_iter().flat_map(|status| status.peer_map.into_values());
        Ok(peers.filter(|at| at.status == TrackerStatus::PINNED).filter_map(|at| reachable(&at)).collect())
    }
}

/// The node of a peer, if strangers can reach it. A status has only public addresses.
fn reachable(peer: &PinInfoShort) -> Option<(PeerId, Vec<Multiaddr>)> {
    let addresses: Vec<Multiaddr> = peer.ipfs_peer_addresses.iter().map(|address| split(address).0).collect();
    peer.ipfs_peer_id.filter(|_| !addresses.is_empty()).map(|id| (id, addresses))
}
