//! Turns the section `cluster` of the configuration into the options of the libp2p host.

use crate::config::Configuration;
use crate::folder::Folder;
use crate::identity::Identity;
use cluster_net::{Connections, Options, PubSubOptions, Resources};
use cluster_peer::cluster::ClusterConfig;
use cluster_peer::cluster::config::{ConnectionManager, Pubsub, ResourceManager};
use cluster_types::Multiaddr;
use multiaddr::Protocol;
use rustix::process::{Resource, getrlimit};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The agent version that other peers see. The reference sends its module name here. No peer makes a decision based on
/// it.
const AGENT: &str = concat!("ipfs-cluster-rust/", env!("CARGO_PKG_VERSION"));

/// The smallest default for the memory that connections can use, as in the reference.
const MEMORY_MIN_BYTES: u64 = 1 << 30;

/// The limit of file descriptors that is assumed if the system does not report one.
const DESCRIPTORS_USUAL: u64 = 1_024;

/// Returns the options of the host.
pub(crate) fn options(config: &ClusterConfig, identity: &Identity, folder: &Folder) -> Options {
    Options {
        agent: AGENT.to_owned(),
        secret: config.secret.bytes().copied(),
        listen: addresses(&config.listen_multiaddress.0),
        announce: addresses(&config.announce_multiaddress.0),
        no_announce: addresses(&config.no_announce_multiaddress.0),
        peers: addresses(&config.peer_addresses),
        peerstore: Some(folder.peerstore(&config.peerstore_file)),
        mdns: config.mdns_interval.0 > 0,
        connections: connections(&config.connection_manager),
        resources: resources(&config.resource_manager),
        relay_hop: config.enable_relay_hop,
        dial_timeout: config.dial_peer_timeout.get(),
        pubsub: pubsub(&config.pubsub),
        ..Options::new(identity.key().clone())
    }
}

impl Configuration {
    /// Whether the cluster's host listens on the TCP port of this address.
    pub(crate) fn is_cluster_port(&self, address: &Multiaddr) -> bool {
        let Some(other) = tcp_socket(address).filter(|other| other.port() != 0) else { return false };
        addresses(&self.cluster.listen_multiaddress.0).iter().filter_map(tcp_socket).any(|own| {
            let overlaps = own.ip() == other.ip() || own.ip().is_unspecified() || other.ip().is_unspecified();
            own.port() == other.port() && own.is_ipv4() == other.is_ipv4() && overlaps
        })
    }
}

fn tcp_socket(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    match (parts.next()?, parts.next()?) {
        (Protocol::Ip4(ip), Protocol::Tcp(port)) => Some(SocketAddr::new(IpAddr::V4(ip), port)),
        (Protocol::Ip6(ip), Protocol::Tcp(port)) => Some(SocketAddr::new(IpAddr::V6(ip), port)),
        _ => None,
    }
}

/// Parses addresses. The check of the section has already refused invalid ones.
pub(crate) fn addresses(texts: &[String]) -> Vec<Multiaddr> {
    texts.iter().filter_map(|text| cluster_types::address::parse(text).ok()).collect()
}

fn connections(config: &ConnectionManager) -> Connections {
    let count = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
    Connections {
        high_water: count(config.high_water),
        low_water: count(config.low_water),
        grace: config.grace_period.get(),
    }
}

/// As in the reference: the default is a quarter of the memory, and half of the file descriptors.
fn resources(config: &ResourceManager) -> Option<Resources> {
    let or = |number: u64, default: fn() -> u64| if number == 0 { default() } else { number };
    config.enabled.then(|| Resources {
        memory_bytes: or(config.memory_limit_bytes, || (memory_bytes().unwrap_or(0) / 4).max(MEMORY_MIN_BYTES)),
        descriptors: or(config.file_descriptors_limit, || descriptors().unwrap_or(DESCRIPTORS_USUAL) / 2),
    })
}

/// Returns the memory of this machine in bytes, as Linux reports it.
fn memory_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns how many file descriptors this process can have, if there is a limit.
fn descriptors() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// The shortest time between two heartbeats of pubsub, and the longest history. Other values would only cost time and
/// memory: the history has a place for each heartbeat.
const HEARTBEAT_MIN: Duration = Duration::from_millis(100);
const HISTORY_MAX: usize = 10_000;

fn pubsub(config: &Pubsub) -> PubSubOptions {
    let count = |number: i64| usize::try_from(number).unwrap_or(1).min(HISTORY_MAX);
    PubSubOptions {
        heartbeat: config.heartbeat_interval.get().max(HEARTBEAT_MIN),
        seen_ttl: config.seen_messages_ttl.get(),
        d_factor: count(config.d_factor),
        history_length: count(config.history_length),
        history_gossip: count(config.history_gossip),
        flood_publish: config.flood_publish,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_cannot_be_bound_next_to_the_cluster_is_its_port() {
        let mut configuration = Configuration::new();
        configuration.cluster.listen_multiaddress.0 =
            ["/ip4/10.0.0.1/tcp/9096", "/ip4/0.0.0.0/tcp/0", "/ip4/0.0.0.0/udp/9100/quic"].map(String::from).into();
        for (address, is_taken) in [
            ("/ip4/0.0.0.0/tcp/9096", true),
            ("/ip4/10.0.0.1/tcp/9096/ws", true),
            ("/ip4/10.0.0.2/tcp/9096", false),
            ("/ip6/::/tcp/9096", false),
            ("/ip4/0.0.0.0/tcp/0", false),
            ("/ip4/0.0.0.0/tcp/9100", false),
        ] {
            assert_eq!(configuration.is_cluster_port(&address.parse().unwrap()), is_taken, "{address}");
        }
    }

    #[test]
    fn unset_limits_are_derived_from_the_machine() {
        let config = ResourceManager { enabled: true, memory_limit_bytes: 0, file_descriptors_limit: 0 };
        let limits = resources(&config).expect("enabled");
        assert!(limits.memory_bytes >= MEMORY_MIN_BYTES && limits.descriptors >= 16, "{limits:?}");

        let given = ResourceManager { enabled: true, memory_limit_bytes: 5, file_descriptors_limit: 6 };
        assert_eq!(resources(&given), Some(Resources { memory_bytes: 5, descriptors: 6 }));
        assert_eq!(resources(&ResourceManager { enabled: false, ..given }), None);
    }
}
