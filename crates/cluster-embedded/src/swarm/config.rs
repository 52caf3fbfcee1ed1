//! The configuration below `swarm`: whether and how the node takes part in the IPFS network.

use crate::store::Size;
use cluster_component::config::ConfigError;
use cluster_types::{GoDuration, Multiaddr, Networks, PeerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The node's role in the DHT, which records which peers provide which content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dht {
    /// A server if other peers can reach it from the public network, otherwise a client.
    #[default]
    Auto,
    /// Sends queries, but does not answer them.
    Client,
    /// Sends and answers queries.
    Server,
    /// No DHT: blocks are requested only from connected peers, and no content is announced.
    Off,
}

/// How the node takes part in the IPFS network. Disabled by default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SwarmConfig {
    /// Whether the node joins the IPFS network. It then serves every stored block to everybody who asks. Default
    /// `false`.
    pub enabled: bool,
    /// The addresses on which it listens for other IPFS nodes: TCP, WebSocket or QUIC.
    pub listen_multiaddresses: Vec<String>,
    /// More addresses where others can reach it, such as that of a router that forwards a port.
    pub announce_multiaddresses: Vec<String>,
    /// Whether it asks the router to forward its ports (UPnP), if it is in the public network with a private address.
    /// Default `true`.
    pub upnp: bool,
    /// Whether it relays for peers behind routers until they are connected directly, if it can be reached itself.
    /// Default `true`.
    pub relay_service: bool,
    /// IPFS nodes that it stays connected to. Each address ends in `/p2p/<id>`.
    pub peers: Vec<String>,
    /// IPFS nodes through which it joins the DHT. Each address ends in `/p2p/<id>`. Without any, only connected nodes
    /// are found.
    pub bootstrap: Vec<String>,
    /// URLs of routers (`/routing/v1`), which are asked for the providers of missing content, such as `https://cid.contact`.
    pub routers: Vec<String>,
    /// Its role in the DHT: `client`, `server`, `auto` or `off`. Default `auto`.
    pub dht: Dht,
    /// How often the pinned roots are announced in the DHT, where others forget them after 48 hours; 0: never. Default
    /// `22h`.
    pub reprovide_interval: GoDuration,
    /// Above this number of connections, the oldest are closed, except those that are in use or lead to `peers` or members.
    /// Default 200.
    pub connections_max: u32,
    /// Private networks such as `10.0.0.0/8` in which the origins of pins, and the gateways that routers name, can be.
    /// Public addresses are always allowed.
    pub origin_networks: Vec<String>,
    /// The most bytes of blocks that are fetched from the IPFS network per second, such as `10MB`. Empty: no limit.
    pub download_max: String,
    /// The most bytes of blocks that are sent to the IPFS network per second. Empty: no limit.
    pub upload_max: String,
}

impl Default for SwarmConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            listen_multiaddresses: vec!["/ip4/0.0.0.0/tcp/4001".into(), "/ip4/0.0.0.0/udp/4001/quic-v1".into()],
            upnp: true,
            relay_service: true,
            announce_multiaddresses: Vec::new(),
            peers: Vec::new(),
            bootstrap: Vec::new(),
            routers: Vec::new(),
            dht: Dht::Auto,
            reprovide_interval: GoDuration::from_secs(22 * 3_600),
            connections_max: 200,
            origin_networks: Vec::new(),
            download_max: String::new(),
            upload_max: String::new(),
        }
    }
}

impl SwarmConfig {
    /// Whether the node announces its pinned roots.
    pub(crate) fn announces(&self) -> bool {
        self.enabled && self.dht != Dht::Off && self.reprovide_interval.0 > 0
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let wrong = |key: &str, text: String| {
            let key = format!("embedded.swarm.{key}");
            Err(ConfigError::new(key.clone(), format!("{key} {text}")))
        };
        let lists = [
            ("listen_multiaddresses", &self.listen_multiaddresses),
            ("announce_multiaddresses", &self.announce_multiaddresses),
        ];
        for (key, list) in lists {
            if let Some(text) = list.iter().find(|text| text.parse::<Multiaddr>().is_err()) {
                return wrong(
                    key,
                    format!("contains an invalid address: {text:?} (expected one such as /ip4/0.0.0.0/tcp/4001)"),
                );
            }
        }
        for (key, list) in [("peers", &self.peers), ("bootstrap", &self.bootstrap)] {
            if let Some(text) = list.iter().find(|text| named(text).is_none()) {
                let form = "/ip4/192.0.2.1/tcp/4001/p2p/<id>, over TCP, WebSocket or QUIC";
                return wrong(key, format!("contains an invalid peer address: {text:?} (expected one such as {form})"));
            }
        }
        if let Some(at) = self.routers.iter().position(|text| super::web::router_url(text).is_none()) {
            let form = "http:// or https://, without a login or a query, such as https://cid.contact";
            return wrong("routers", format!("has an invalid URL at place {} (expected {form})", at + 1));
        }
        if self.reprovide_interval.0 < 0 {
            return wrong("reprovide_interval", "must not be negative".into());
        }
        if self.connections_max == 0 {
            return wrong("connections_max", "must be greater than 0".into());
        }
        if let Err(error) = Networks::parse(&self.origin_networks) {
            return wrong("origin_networks", error.to_string());
        }
        for (key, text) in [("download_max", &self.download_max), ("upload_max", &self.upload_max)] {
            check_rate(text).or_else(|problem| wrong(key, problem))?;
        }
        Ok(())
    }
}

/// The lowest limit in bytes per second. With it, blocks still arrive in time if a hundred peers share it.
const RATE_MIN: u64 = 100_000;

/// Returns what is wrong with a limit of bytes per second.
pub(crate) fn check_rate(text: &str) -> Result<(), String> {
    if !text.is_empty() && rate(text).is_none_or(|rate| rate < RATE_MIN) {
        return Err(format!(
            "is not a rate of at least 100kB: {text:?} (use bytes per second, such as 10MB, or leave it empty)"
        ));
    }
    Ok(())
}

/// Parses a limit in bytes per second. The text was validated before.
pub(crate) fn rate(text: &str) -> Option<u64> {
    match Size::parse(text) {
        Some(Size::Bytes(bytes)) => Some(bytes),
        _ => None,
    }
}

/// Parses a list of peers with their addresses. The list was validated before.
pub(crate) fn named_peers(list: &[String]) -> BTreeMap<PeerId, Vec<Multiaddr>> {
    let mut peers = BTreeMap::<PeerId, Vec<Multiaddr>>::new();
    for (peer, address) in list.iter().filter_map(|text| named(text)) {
        peers.entry(peer).or_default().push(address);
    }
    peers
}

/// Parses an address that ends with a peer ID.
fn named(text: &str) -> Option<(PeerId, Multiaddr)> {
    let (rest, peer) = cluster_transport::split(&text.parse().ok()?);
    Some((peer?, rest)).filter(|(_, rest)| super::gate::is_supported(rest))
}

/// Parses a list of addresses. The list was validated before.
pub(crate) fn addresses(list: &[String]) -> Vec<Multiaddr> {
    list.iter().filter_map(|text| text.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validation_errors_name_the_key() {
        assert_eq!(SwarmConfig::default().validate(), Ok(()));
        let wrong = |change: fn(&mut SwarmConfig)| {
            let mut config = SwarmConfig::default();
            change(&mut config);
            config.validate().expect_err("a mistake").to_string()
        };
        assert!(wrong(|c| c.listen_multiaddresses = vec!["4001".into()]).contains("swarm.listen_multiaddresses"));
        assert!(wrong(|c| c.peers = vec!["/ip4/192.0.2.1/tcp/4001".into()]).contains("swarm.peers"));
        assert!(wrong(|c| c.bootstrap = vec!["/dnsaddr/example.org".into()]).contains("swarm.bootstrap"));
        assert!(wrong(|c| c.reprovide_interval = GoDuration(-1)).contains("swarm.reprovide_interval"));
        assert!(wrong(|c| c.routers = vec!["cid.contact".into()]).contains("swarm.routers"));
        assert!(wrong(|c| c.connections_max = 0).contains("swarm.connections_max"));
        assert!(wrong(|c| c.origin_networks = vec!["lan".into()]).contains("swarm.origin_networks"));
        assert!(wrong(|c| c.download_max = "10%".into()).contains("swarm.download_max"));
        assert!(wrong(|c| c.upload_max = "1kB".into()).contains("swarm.upload_max"));
    }
}
