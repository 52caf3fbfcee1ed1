//! What peers report about themselves: identity, version, connections, garbage collections.

use crate::text_map::{or_default, or_empty};
use crate::{Multiaddr, PeerId, RepoGcKey};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;

/// What a peer reports about itself: the response of `/id`. The reference calls this type `ID`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerInfo {
    /// Its peer ID. `None` only if it could not be determined.
    #[serde(with = "or_empty")]
    pub id: Option<PeerId>,
    /// The addresses that it listens on. Each ends in `/p2p/<id>`.
    pub addresses: Option<Vec<Multiaddr>>,
    /// The peers that it knows, including itself.
    pub cluster_peers: Option<Vec<PeerId>>,
    /// Addresses of the other peers.
    pub cluster_peers_addresses: Option<Vec<Multiaddr>>,
    /// Its version.
    pub version: String,
    /// Its commit. Always empty, as in the reference.
    pub commit: String,
    /// The protocol that peers use to call each other.
    pub rpc_protocol_version: String,
    /// Why the peer could not be asked, or empty.
    pub error: String,
    /// Its IPFS daemon.
    pub ipfs: PeerIpfs,
    /// Its name.
    pub peername: String,
}

/// What a peer reports about its IPFS daemon.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerIpfs {
    /// The daemon's peer ID. `None` if the daemon could not be asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<PeerId>,
    /// The daemon's addresses. `None` if it could not be asked.
    pub addresses: Option<Vec<Multiaddr>>,
    /// Why the daemon could not be asked, or empty.
    pub error: String,
}

/// The response of `/version`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Version {
    /// The version that clients see.
    pub version: String,
}

/// Which peers, and which daemons, are connected to each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectGraph {
    /// The peer that made the graph.
    pub cluster_id: PeerId,
    /// Names of the peers.
    #[serde(with = "crate::text_map")]
    pub id_to_peername: BTreeMap<PeerId, String>,
    /// Which daemons each daemon is connected to.
    #[serde(with = "crate::text_map")]
    pub ipfs_links: BTreeMap<PeerId, Vec<PeerId>>,
    /// Which peers each peer sees.
    #[serde(with = "crate::text_map")]
    pub cluster_links: BTreeMap<PeerId, Vec<PeerId>>,
    /// Which peers are trusted.
    #[serde(with = "crate::text_map")]
    pub cluster_trust_links: BTreeMap<PeerId, bool>,
    /// The daemon of each peer.
    #[serde(with = "crate::text_map")]
    pub cluster_to_ipfs: BTreeMap<PeerId, PeerId>,
}

/// The result of a garbage collection at one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepoGc {
    /// The peer's ID.
    pub peer: PeerId,
    /// The peer's name.
    pub peername: String,
    /// The CIDs that were removed, and errors.
    #[serde(default, deserialize_with = "or_default")]
    pub keys: Vec<RepoGcKey>,
    /// Why the collection failed as a whole, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// The results of a garbage collection at all peers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GlobalRepoGc {
    /// The result of each peer.
    #[serde(with = "crate::text_map")]
    pub peer_map: BTreeMap<PeerId, RepoGc>,
}

/// Traffic of one protocol, in bytes and bytes per second.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct ProtocolBandwidth {
    /// Bytes received.
    pub total_in: i64,
    /// Bytes sent.
    pub total_out: i64,
    /// Bytes received per second.
    #[serde(serialize_with = "as_go")]
    pub rate_in: f64,
    /// Bytes sent per second.
    #[serde(serialize_with = "as_go")]
    pub rate_out: f64,
}

/// Go writes whole numbers without a fraction: `0`, not `0.0`.
fn as_go<S: Serializer>(rate: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    // The rates that occur are far below the largest integer, and those below 0.01 count as zero. So there are no
    // exponents, which the two would write differently.
    if rate.fract() == 0.0 { serializer.serialize_i64(*rate as i64) } else { serializer.serialize_f64(*rate) }
}

/// Traffic by protocol.
pub type BandwidthByProtocol = BTreeMap<String, ProtocolBandwidth>;

#[cfg(test)]
mod tests {
    use super::*;

    /// A rate of zero must be written as `0`, not `0.0`.
    #[test]
    fn rates_are_written_as_in_the_reference() {
        let traffic = ProtocolBandwidth { total_in: 7, total_out: 0, rate_in: 0.0, rate_out: 12.25 };
        let text = r#"{"total_in":7,"total_out":0,"rate_in":0,"rate_out":12.25}"#;

        assert_eq!(serde_json::to_string(&traffic).expect("written"), text);
        assert_eq!(serde_json::from_str::<ProtocolBandwidth>(text).expect("read"), traffic);
    }
}
