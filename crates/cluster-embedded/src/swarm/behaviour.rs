//! The protocols of the swarm (identify, ping, bitswap streams, the DHT, and those for getting through routers), and
//! its limits on connections.

#![expect(unreachable_code, reason = "the derived behaviour passes on events of parts that have none")]

use super::Shared;
use super::config::{Dht, SwarmConfig};
use super::dht::{self, Table};
use super::pings::Pings;
use super::probes::Probes;
use super::watched::Watched;
use bitswap::PROTOCOLS;
use cluster_transport::streams;
use libp2p::autonat::v1 as autonat;
use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::swarm::{NetworkBehaviour, StreamProtocol};
use libp2p::{dcutr, identify, ping, relay};
use libp2p_identity::Keypair;
use std::sync::Arc;
use std::time::Duration;

/// The most connections to one peer. One is enough, but both peers can dial at the same time, with each transport and
/// through a relay.
const PER_PEER_MAX: u32 = 8;

/// When the node first asks a peer to dial it, and how often it repeats that until the answers agree.
const PROBE_AFTER: Duration = Duration::from_secs(3);
const PROBE_AGAIN: Duration = Duration::from_secs(20);

/// The most incoming connections that are being made at a time.
const PENDING_MAX: u32 = 192;

/// The most connections that this node makes for the moment, in addition to `connections_max`, and the most dials. The
/// 32 lookups that announce and find roots need about 50 each, and the DHT takes a refused dial for a dead server.
const IN_USE_MAX: u32 = 4_096;
const DIALS_MAX: u32 = 1_024;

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
    ping: Pings,
    pub(super) streams: streams::Behaviour,
    pub(super) dht: Toggle<Watched>,
    pub(super) lan_dht: Toggle<Watched>,
    pub(super) autonat: autonat::Behaviour,
    pub(super) probes: Probes,
    relay_client: relay::client::Behaviour,
    pub(super) relay: Toggle<relay::Behaviour>,
    dcutr: dcutr::Behaviour,
}

impl Behaviour {
    pub(super) fn new(
        key: &Keypair,
        config: &SwarmConfig,
        relay_client: relay::client::Behaviour,
        shared: &Arc<Shared>,
    ) -> Self {
        let me = key.public().to_peer_id();
        let protocols = PROTOCOLS.into_iter().map(StreamProtocol::new).collect();
        let identify = identify::Config::new_with_signed_peer_record(PROTOCOL_VERSION.into(), key)
            .with_push_listen_addr_updates(true)
            .with_agent_version(concat!("ipfs-cluster-embedded/", env!("CARGO_PKG_VERSION")).into());
        let dht = |table| {
            let watched = || Watched::new(dht::behaviour(me, table), table, Arc::clone(shared));
            (config.dht != Dht::Off).then(watched)
        };
        let probes = autonat::Config {
            boot_delay: PROBE_AFTER,
            retry_interval: PROBE_AGAIN,
            throttle_server_period: PROBE_AGAIN,
            ..autonat::Config::default()
        };
        Self {
            limits: connection_limits::Behaviour::new(limits(config)),
            identify: identify::Behaviour::new(identify),
            ping: Pings::new(ping::Config::new().with_interval(PING_EVERY).with_timeout(PING_EVERY)),
            streams: streams::Behaviour::new(protocols),
            dht: dht(Table::Wan).into(),
            lan_dht: dht(Table::Lan).into(),
            autonat: autonat::Behaviour::new(me, probes),
            probes: Probes::new(),
            relay_client,
            // The library limits each relayed connection to 2 minutes and 128 KiB, as Kubo does.
            relay: config.relay_service.then(|| relay::Behaviour::new(me, relay::Config::default())).into(),
            dcutr: dcutr::Behaviour::new(me),
        }
    }
}

fn limits(config: &SwarmConfig) -> ConnectionLimits {
    // The driver closes unused connections when there are too many. This limit is for peers that connect faster
    // than it can do that.
    let most = config.connections_max.saturating_add(config.connections_max / 4).saturating_add(1);
    ConnectionLimits::default()
        .with_max_established_per_peer(Some(PER_PEER_MAX))
        .with_max_pending_incoming(Some(PENDING_MAX))
        .with_max_pending_outgoing(Some(DIALS_MAX))
        .with_max_established_incoming(Some(most))
        .with_max_established_outgoing(Some(most.saturating_add(IN_USE_MAX)))
}
