//! The options of a host.

use cluster_component::ports::Duplex;
use cluster_types::{Multiaddr, PeerId};
use futures::future::BoxFuture;
use libp2p_identity::Keypair;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use cluster_transport::Security;

/// Serves one stream that a peer opened, until it ends. The future is dropped when the host stops.
pub type Serve = Arc<dyn Fn(PeerId, Duplex) -> BoxFuture<'static, ()> + Send + Sync>;

/// The protocols whose incoming streams are accepted, and the function that serves each.
pub type Protocols = BTreeMap<&'static str, Serve>;

/// The protocol of RPC calls between peers.
pub const RPC_PROTOCOL: &str = "/ipfscluster/1.0/rpc";

/// The options of a host.
#[derive(Clone)]
pub struct Options {
    /// The private key of this peer, which also determines its peer ID.
    pub key: Keypair,
    /// The agent version that other peers see.
    pub agent: String,
    /// The secret that the peers of the cluster share. `None`: anybody can connect.
    pub secret: Option<[u8; 32]>,
    /// Answers invited machines, which lack the secret.
    pub reception: Option<Arc<dyn cluster_transport::Reception>>,
    /// How connections are secured. Default: noise and TLS are both offered.
    pub security: Security,
    /// The addresses to listen on. Those that do not work are logged and skipped, as long as one works.
    pub listen: Vec<Multiaddr>,
    /// If there are any, these addresses are announced to other peers instead of the real ones.
    pub announce: Vec<Multiaddr>,
    /// Addresses that are never announced to other peers. `/ip4/10.0.0.0/ipcidr/8` stands for a whole network.
    pub no_announce: Vec<Multiaddr>,
    /// The peers in the configuration. Each address ends with a peer ID, or is a `/dnsaddr` that stands for peers.
    pub peers: Vec<Multiaddr>,
    /// The file of known peer addresses. It is read at the start, and written when they change.
    pub peerstore: Option<PathBuf>,
    /// Whether to search for peers on the local network.
    pub mdns: bool,
    /// How many connections to keep.
    pub connections: Connections,
    /// What all connections together can use. `None`: no limit.
    pub resources: Option<Resources>,
    /// Whether it relays connections for other peers, once it can be reached from everywhere. Default: yes.
    pub relay_hop: bool,
    /// From where it can be reached. Default (`None`): it asks other peers.
    pub reachability: Option<Reachability>,
    /// How long a dial can take. Default 3 s.
    pub dial_timeout: Duration,
    /// How often it looks for another running peer with the same identity. Default 5 s.
    pub duplicates_every: Duration,
    /// The options of pubsub.
    pub pubsub: PubSubOptions,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let private = self.secret.is_some();
        f.debug_struct("Options").field("listen", &self.listen).field("private", &private).finish_non_exhaustive()
    }
}

impl Options {
    /// Returns the defaults of the reference, without addresses to listen on.
    #[must_use]
    pub fn new(key: Keypair) -> Self {
        Self {
            key,
            agent: "ipfs-cluster".into(),
            secret: None,
            reception: None,
            security: Security::default(),
            listen: Vec::new(),
            announce: Vec::new(),
            no_announce: Vec::new(),
            peers: Vec::new(),
            peerstore: None,
            mdns: false,
            connections: Connections::default(),
            resources: None,
            relay_hop: true,
            reachability: None,
            dial_timeout: Duration::from_secs(3),
            duplicates_every: Duration::from_secs(5),
            pubsub: PubSubOptions::default(),
        }
    }
}

/// How many connections are kept. The defaults are those of the reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connections {
    /// When more peers than this are connected, connections are closed until `low_water` is reached.
    pub high_water: usize,
    /// When fewer peers than this are connected, known peers are dialed.
    pub low_water: usize,
    /// Connections younger than this are not closed.
    pub grace: Duration,
}

impl Default for Connections {
    fn default() -> Self {
        Self { high_water: 400, low_water: 100, grace: Duration::from_secs(120) }
    }
}

/// What all connections together can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resources {
    /// Memory in bytes. As in the reference, each MiB allows one inbound connection.
    pub memory_bytes: u64,
    /// File descriptors. Each connection uses one.
    pub descriptors: u64,
}

/// From where a host can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reachability {
    /// From everywhere.
    Public,
    /// Only from inside its own network.
    Private,
}

/// The options of pubsub (gossipsub). The defaults are those of the reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PubSubOptions {
    /// The time between two heartbeats, which maintain the meshes.
    pub heartbeat: Duration,
    /// How long a message is remembered, so that it is not delivered twice.
    pub seen_ttl: Duration,
    /// Multiplies the default mesh sizes.
    pub d_factor: usize,
    /// For how many heartbeats messages are kept.
    pub history_length: usize,
    /// From how many of the last heartbeats messages are announced to other peers.
    pub history_gossip: usize,
    /// Whether our own messages are sent to every peer, and not only to those in the mesh. Only then can this peer and
    /// its neighbors leave out copies.
    pub flood_publish: bool,
}

impl Default for PubSubOptions {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_secs(10),
            seen_ttl: Duration::from_secs(30 * 60),
            d_factor: 4,
            history_length: 6,
            history_gossip: 2,
            flood_publish: false,
        }
    }
}
