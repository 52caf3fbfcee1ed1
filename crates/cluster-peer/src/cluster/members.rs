//! Information about this peer and the other members: IDs, addresses, names and daemons.

use super::{MainCluster, VERSION};
use cluster_component::PageStream;
use cluster_component::errors::{ClusterError, ConnectorError};
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, PROTOCOL, RpcErrorKind, Target};
use cluster_types::{IpfsId, Multiaddr, PeerId, PeerInfo, PeerIpfs};
use futures::StreamExt;
use multiaddr::Protocol;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for each member when the members are listed.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for the daemon when it is asked for its ID. It is short because the pings of this peer wait for the
/// answer: if a daemon that hangs held them back for more than half a minute, the other peers would take this peer for
/// dead.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of members that are asked at the same time.
const ASKED_AT_ONCE: usize = 64;

impl MainCluster {
    pub(super) async fn peer_info(&self) -> PeerInfo {
        let me = self.parts.rpc.me();
        let peers = self.parts.consensus.peers().await.unwrap_or_default();
        let ipfs = match self.ask_daemon().await {
            Ok(id) => PeerIpfs { id: id.id, addresses: Some(id.addresses), error: String::new() },
            Err(error) => PeerIpfs { error: error.to_string(), ..PeerIpfs::default() },
        };
        let others = peers.iter().filter(|peer| **peer != me).flat_map(|peer| self.known_addresses(peer));
        PeerInfo {
            id: Some(me),
            addresses: Some(self.own_addresses()),
            cluster_peers_addresses: Some(others.collect()),
            cluster_peers: Some(peers.into_iter().collect()),
            version: VERSION.to_owned(),
            commit: String::new(),
            rpc_protocol_version: PROTOCOL.to_owned(),
            error: String::new(),
            ipfs,
            peername: self.config.peername.clone(),
        }
    }

    /// Asks the daemon for its ID and addresses.
    pub(super) async fn ask_daemon(&self) -> Result<IpfsId, ConnectorError> {
        let late = || {
            let text = format!("the IPFS daemon did not answer within {} s", DAEMON_TIMEOUT.as_secs());
            Err(ConnectorError::Unavailable(text))
        };
        in_time(&*self.parts.clock, DAEMON_TIMEOUT, self.parts.connector.id()).await.unwrap_or_else(late)
    }

    fn own_addresses(&self) -> Vec<Multiaddr> {
        let addresses = self.parts.network.addresses();
        addresses.into_iter().map(|address| address.with(Protocol::P2p(self.parts.rpc.me()))).collect()
    }

    /// Logs the addresses of this peer, so that the operator can use them to bootstrap the next peer.
    pub(super) fn report_addresses(&self) {
        let lines: String = self.own_addresses().iter().map(|address| format!("        {address}\n")).collect();
        tracing::info!("IPFS Cluster v{VERSION} listening on:\n{lines}");
    }

    /// The addresses of a peer: only those with a domain name if there are any, otherwise all that are known.
    pub(super) fn known_addresses(&self, peer: &PeerId) -> Vec<Multiaddr> {
        let known = self.parts.network.addresses_of(peer);
        let named: Vec<Multiaddr> = known.iter().filter(|address| is_name(address)).cloned().collect();
        let mut told = if named.is_empty() { known } else { named };
        told.sort_by_cached_key(ToString::to_string);
        told.into_iter().map(|address| address.with(Protocol::P2p(*peer))).collect()
    }

    /// Asks every member for its information. A member that cannot be asked is in the list with an error; one that
    /// refuses to answer is left out.
    pub(super) fn list_peers(self: Arc<Self>) -> PageStream<PeerInfo, ClusterError> {
        let list = async move {
            let members = self.parts.consensus.peers().await?;
            let ask = |peer: PeerId| {
                let this = Arc::clone(&self);
                async move { this.ask_peer(peer).await }
            };
            let found = futures::stream::iter(members.into_iter().map(ask)).buffer_unordered(ASKED_AT_ONCE);
            Ok(found.filter_map(std::future::ready).collect::<Vec<_>>().await)
        };
        let pages = futures::stream::once(list);
        pages.filter(|page| std::future::ready(!matches!(page, Ok(peers) if peers.is_empty()))).boxed()
    }

    async fn ask_peer(&self, peer: PeerId) -> Option<PeerInfo> {
        let asked = self.parts.rpc.call::<ClusterRpc::ID>(Target::Peer(peer), ());
        let failed = |error: String| Some(PeerInfo { id: Some(peer), error, ..PeerInfo::default() });
        match in_time(&*self.parts.clock, LIST_TIMEOUT, asked).await {
            Some(Ok(info)) => Some(info),
            Some(Err(error)) if error.kind == RpcErrorKind::Unauthorized => None,
            Some(Err(error)) => failed(error.message),
            None => failed(super::late().message),
        }
    }

    /// The ID and the addresses of a peer's daemon, from the latest ping of that peer.
    pub(super) fn daemon_of(&self, peer: &PeerId) -> IpfsId {
        let ping = self.parts.monitor.latest_ping(peer);
        IpfsId { id: ping.ipfs_id, addresses: ping.ipfs_addresses }
    }
}

/// Whether other peers can use this address of a daemon. True for domain names, and for the IP addresses that Go calls
/// global unicast (private addresses are among them).
pub(super) fn is_reachable_by_others(address: &Multiaddr) -> bool {
    match address.iter().next() {
        _ if is_name(address) => true,
        Some(Protocol::Ip4(ip)) => {
            !(ip.is_loopback() || ip.is_link_local() || ip.is_multicast() || ip.is_unspecified() || ip.is_broadcast())
        }
        Some(Protocol::Ip6(ip)) => {
            let link_local = ip.segments()[0] & 0xffc0 == 0xfe80;
            !(ip.is_loopback() || link_local || ip.is_multicast() || ip.is_unspecified())
        }
        _ => false,
    }
}

fn is_name(address: &Multiaddr) -> bool {
    let first = address.iter().next();
    matches!(first, Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_usable_addresses_are_announced_to_other_peers() {
        let told = |text: &str| is_reachable_by_others(&text.parse().expect("an address"));
        assert!(told("/ip4/10.9.9.9/tcp/4001") && told("/dns4/host/tcp/1") && told("/ip6/fc00::1/tcp/1"));
        assert!(!told("/ip4/127.0.0.1/tcp/4001") && !told("/ip6/fe80::1/tcp/1") && !told("/ip4/0.0.0.0/tcp/1"));
    }
}
