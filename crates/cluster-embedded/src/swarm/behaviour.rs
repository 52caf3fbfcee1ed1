//! The protocols of the swarm (identify, ping, bitswap streams and the DHT), and its limits on connections.

use super::config::{Dht, SwarmConfig};
use super::dht::{self, Table};
use bitswap::PROTOCOLS;
use cluster_transport::streams;
use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::swarm::{NetworkBehaviour, StreamProtocol};
use libp2p::{identify, ping};
use libp2p_identity::Keypair;
use std::time::Duration;

/// The most connections to one peer. One is enough, but there are two when both peers dial at the same time.
const PER_PEER_MAX: u32 = 4;

/// The most connections that are being made at a time, for each direction.
const PENDING_MAX: u32 = 64;

/// How often a peer is pinged, and the timeout for its answer.
const PING_EVERY: Duration = Duration::from_secs(15);

/// The protocol version that other peers see. As in Kubo.
const PROTOCOL_VERSION: &str = "ipfs/0.1.0";

/// The protocols that the swarm runs. To add one, add a field here, a line in [`new`](Self::new), and a line in the
/// driver for its events.
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    limits: connection_limits::Behaviour,
    identify: identify::Behaviour,
    ping: ping::Behaviour,
    pub(super) streams: streams::Behaviour,
    pub(super) dht: Toggle<dht::Behaviour>,
    pub(super) lan_dht: Toggle<dht::Behaviour>,
}

impl Behaviour {
    pub(super) fn new(key: &Keypair, config: &SwarmConfig) -> Self {
        let protocols = PROTOCOLS.into_iter().map(StreamProtocol::new).collect();
        let identify = identify::Config::new_with_signed_peer_record(PROTOCOL_VERSION.into(), key)
            .with_agent_version(concat!("ipfs-cluster-embedded/", env!("CARGO_PKG_VERSION")).into());
        let dht = |table| (config.dht != Dht::Off).then(|| dht::behaviour(key.public().to_peer_id(), table)).into();
        Self {
            limits: connection_limits::Behaviour::new(limits(config)),
            identify: identify::Behaviour::new(identify),
            ping: ping::Behaviour::new(ping::Config::new().with_interval(PING_EVERY).with_timeout(PING_EVERY)),
            streams: streams::Behaviour::new(protocols),
            dht: dht(Table::Wan),
            lan_dht: dht(Table::Lan),
        }
    }
}

fn limits(config: &SwarmConfig) -> ConnectionLimits {
    // The driver closes the oldest connections when there are too many. This limit is for peers that connect faster
    // than it can do that.
    let most = config.connections_max.saturating_add(config.connections_max / 4).saturating_add(1);
    ConnectionLimits::default()
        .with_max_established_per_peer(Some(PER_PEER_MAX))
        .with_max_pending_incoming(Some(PENDING_MAX))
        .with_max_pending_outgoing(Some(PENDING_MAX))
        .with_max_established(Some(most))
}
