//! Section `consensus.crdt`.

use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_core::crdt::Settings;
use cluster_types::{GoDuration, PeerId, peer_id};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const DEFAULT_QUEUE: i64 = 50_000;
const DEFAULT_COMPACT_AFTER: u64 = 100_000;

/// How this peer shares the pinset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrdtConfig {
    /// The name of the cluster. Peers with different names do not receive each other's changes. Default `ipfs-cluster`.
    pub cluster_name: String,
    /// The peers whose changes are accepted; `*`: all peers. Default in new files `["*"]`; if the key is missing, only
    /// this peer.
    #[serde(default)]
    pub trusted_peers: Vec<String>,
    /// How changes are batched.
    pub batching: Batching,
    /// How often missing blocks of the bridge's DAG are searched for; 0: never. Default `1h`.
    pub repair_interval: GoDuration,
    /// How often the latest changes are announced again, for peers that missed them. Default `1m`.
    #[serde(skip_serializing_if = "is_default_rebroadcast")]
    pub rebroadcast_interval: GoDuration,
    /// The log of changes keeps this many entries, or a quarter of the number of pins if that is more; 0: this peer never
    /// trims it. Default 100000.
    #[serde(skip_serializing_if = "is_default_compact_after")]
    pub compact_after: u64,
    /// The greatest age of the log, and how long the bridge waits for an absent peer that needs it. Default `720h`, 30 days.
    #[serde(skip_serializing_if = "is_default_retention")]
    pub history_retention: GoDuration,
    /// The metric by which a peer counts as a member of the cluster. Default `ping`.
    #[serde(skip_serializing_if = "is_ping")]
    pub peerset_metric: String,
    /// Ignored. In the Go implementation, the prefix of the datastore keys.
    #[serde(skip_serializing_if = "is_default_namespace")]
    pub datastore_namespace: String,
}

/// How changes are batched. All that wait for the same sync are one batch, whatever its size and age.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Batching {
    /// Has no effect here: all changes that wait for the same sync are one batch. Default 0.
    pub max_batch_size: i64,
    /// Has no effect here: a change is in the pinset before it is acknowledged. Default `0s`.
    pub max_batch_age: GoDuration,
    /// The most changes that can wait to be written. Default 50000.
    #[serde(skip_serializing_if = "is_default_queue")]
    pub max_queue_size: i64,
}

impl Default for Batching {
    fn default() -> Self {
        Self { max_batch_size: 0, max_batch_age: GoDuration(0), max_queue_size: DEFAULT_QUEUE }
    }
}

impl Default for CrdtConfig {
    fn default() -> Self {
        Self {
            cluster_name: "ipfs-cluster".into(),
            trusted_peers: vec!["*".into()],
            batching: Batching::default(),
            repair_interval: GoDuration::from_secs(3600),
            rebroadcast_interval: default_rebroadcast(),
            compact_after: DEFAULT_COMPACT_AFTER,
            history_retention: default_retention(),
            peerset_metric: "ping".into(),
            datastore_namespace: "/c".into(),
        }
    }
}

fn default_rebroadcast() -> GoDuration {
    GoDuration::from_secs(60)
}

fn is_default_rebroadcast(value: &GoDuration) -> bool {
    *value == default_rebroadcast()
}

fn default_retention() -> GoDuration {
    GoDuration::from_secs(30 * 24 * 3_600)
}

fn is_default_retention(value: &GoDuration) -> bool {
    *value == default_retention()
}

fn is_default_compact_after(value: &u64) -> bool {
    *value == DEFAULT_COMPACT_AFTER
}

fn is_ping(value: &str) -> bool {
    value == "ping"
}

fn is_default_namespace(value: &str) -> bool {
    value == "/c"
}

fn is_default_queue(value: &i64) -> bool {
    *value == DEFAULT_QUEUE
}

/// Which peers' changes of the pinset are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trust {
    /// Those of all peers.
    All,
    /// Those of these peers, and of this one.
    These(BTreeSet<PeerId>),
}

impl Trust {
    pub(crate) fn includes(&self, peer: &PeerId) -> bool {
        match self {
            Self::All => true,
            Self::These(peers) => peers.contains(peer),
        }
    }
}

impl CrdtConfig {
    /// A new peer becomes known by its pings, of which one may be lost.
    pub(crate) fn settings(&self, me: PeerId, is_follower: bool, ping_interval: Duration) -> Settings {
        let (retention, patience) =
            (self.history_retention.get(), self.rebroadcast_interval.get().max(2 * ping_interval));
        Settings { me, is_follower, log_entries: self.compact_after, retention, patience, ..Settings::default() }
    }

    /// Returns which peers' changes are accepted.
    ///
    /// # Errors
    /// When `trusted_peers` lists something that is not a peer ID.
    pub fn trust(&self) -> Result<Trust, ConfigError> {
        if self.trusted_peers.iter().any(|name| name == "*") {
            return Ok(Trust::All);
        }
        let parse = |name: &String| {
            let text = |e| ConfigError::new("crdt.trusted_peers", format!("error parsing trusted peers: {e}"));
            peer_id::parse(name).map_err(text)
        };
        self.trusted_peers.iter().map(parse).collect::<Result<_, _>>().map(Trust::These)
    }
}

impl ComponentConfig for CrdtConfig {
    const SECTION: Section = Section::Consensus;
    const KEY: &'static str = "crdt";
    const HIDDEN: &'static [(&'static str, &'static str)] = &[
        ("batching.max_queue_size", "50000"),
        ("rebroadcast_interval", "\"1m0s\""),
        ("compact_after", "100000"),
        ("history_retention", "\"720h0m0s\""),
        ("peerset_metric", "\"ping\""),
        ("datastore_namespace", "\"/c\""),
    ];

    fn validate(&self) -> Result<(), ConfigError> {
        let wrong = |key: &str, text: &str| Err(ConfigError::new(key, text));
        self.trust()?;
        if self.batching.max_queue_size < 0 {
            return wrong("crdt.batching.max_queue_size", "crdt.batching.max_queue_size is invalid");
        }
        if self.repair_interval.0 < 0 {
            return wrong("crdt.repair_interval", "crdt.repair_interval is invalid");
        }
        if self.rebroadcast_interval.0 <= 0 {
            return wrong("crdt.rebroadcast_interval", "crdt.rebroadcast_interval is invalid");
        }
        if self.history_retention.0 <= 0 {
            return wrong("crdt.history_retention", "crdt.history_retention must be positive, such as \"720h\"");
        }
        Ok(())
    }
}
