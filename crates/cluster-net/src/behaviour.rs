//! The behaviours that the swarm consists of.

#![expect(unreachable_code, reason = "the derived behaviour passes on events of parts that have none")]

use crate::addresses::{self, SharedBook};
use crate::dht;
use crate::options::Options;
use crate::pubsub;
use cluster_transport::streams;
use libp2p::autonat::v1 as autonat;
use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::swarm::{NetworkBehaviour, StreamProtocol};
use libp2p::{dcutr, gossipsub, identify, ping, relay};
use std::time::Duration;

/// How many connections one peer can have. One is enough, but there are two when both sides dial, and a third during
/// hole punching.
const PER_PEER_MAX: u32 = 8;

/// How many connections can be in setup at the same time, in each direction.
const PENDING_MAX: u32 = 256;

/// How often each peer is pinged, and how long it can take to answer. After three failures in a row the connection is
/// closed. Without this, it would take a quarter of an hour until a dead connection is noticed.
const PING_EVERY: Duration = Duration::from_secs(10);

/// How many bytes of memory allow one inbound connection, as in the reference.
const BYTES_PER_INBOUND: u64 = 1 << 20;

/// So many inbound connections are allowed with any limit of the memory, and twice `high_water`. As in the reference.
const INBOUND_MIN: u64 = 800;

/// The behaviours that the swarm consists of. To add one, add a field here, a line in [`new`](Self::new), and a line in
/// the driver for its events.
#[derive(NetworkBehaviour)]
pub(crate) struct Behaviour {
    pub(crate) limits: connection_limits::Behaviour,
    pub(crate) addresses: addresses::Behaviour,
    pub(crate) identify: identify::Behaviour,
    pub(crate) ping: ping::Behaviour,
    pub(crate) gossipsub: pubsub::Single<gossipsub::Behaviour>,
    pub(crate) streams: streams::Behaviour,
    pub(crate) lan: dht::Behaviour,
    pub(crate) wan: dht::Behaviour,
    pub(crate) autonat: autonat::Behaviour,
    pub(crate) relay_client: relay::client::Behaviour,
    pub(crate) relay: Toggle<relay::Behaviour>,
    pub(crate) dcutr: dcutr::Behaviour,
}

impl Behaviour {
    pub(crate) fn new(
        options: &Options,
        book: SharedBook,
        protocols: Vec<StreamProtocol>,
        relay_client: relay::client::Behaviour,
    ) -> Result<Self, String> {
        let me = options.key.public().to_peer_id();
        let hop = || {
            let mut relay = relay::Behaviour::new(me, relay::Config::default());
            // A relay is only useful if it can be reached from everywhere. The driver enables it when that is known.
            relay.set_status(Some(relay::Status::Disable));
            relay
        };
        Ok(Self {
            limits: connection_limits::Behaviour::new(limits(options)),
            addresses: addresses::Behaviour::new(book),
            identify: identify(options),
            ping: ping::Behaviour::new(ping::Config::new().with_interval(PING_EVERY).with_timeout(PING_EVERY)),
            gossipsub: pubsub::behaviour(&options.key, &options.pubsub)?,
            streams: streams::Behaviour::new(protocols),
            lan: dht::behaviour(me, dht::Table::Lan),
            wan: dht::behaviour(me, dht::Table::Wan),
            autonat: autonat::Behaviour::new(me, autonat::Config::default()),
            relay_client,
            relay: options.relay_hop.then(hop).into(),
            dcutr: dcutr::Behaviour::new(me),
        })
    }
}

fn limits(options: &Options) -> ConnectionLimits {
    let limits = ConnectionLimits::default()
        .with_max_established_per_peer(Some(PER_PEER_MAX))
        .with_max_pending_incoming(Some(PENDING_MAX))
        .with_max_pending_outgoing(Some(PENDING_MAX));
    let Some(resources) = options.resources else { return limits };
    let count = |number: u64| Some(u32::try_from(number).unwrap_or(u32::MAX).max(1));
    let inbound_min = INBOUND_MIN.max(2 * options.connections.high_water as u64);
    limits
        .with_max_established_incoming(count((resources.memory_bytes / BYTES_PER_INBOUND).max(inbound_min)))
        .with_max_established(count(resources.descriptors))
}

fn identify(options: &Options) -> identify::Behaviour {
    // The protocol version is empty, as in the reference; nobody checks it. The listen addresses are hidden, because
    // our addresses are sent as external addresses: those respect `announce` and `no_announce`. They are not signed,
    // because the library signs them in an older form, which the reference does not accept.
    let config = identify::Config::new(String::new(), options.key.public())
        .with_agent_version(options.agent.clone())
        .with_hide_listen_addrs(true)
        .with_cache_size(0);
    identify::Behaviour::new(config)
}
