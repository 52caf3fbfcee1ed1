//! The configuration of the main component: section `cluster`.

use cluster_component::config::{ComponentConfig, ConfigError, Section, Strings};
use cluster_core::pinset::{DefaultFactors, check_factors};
use cluster_types::GoDuration;
use serde::{Deserialize, Deserializer, Serialize};

/// The main component: the identity of this peer in the cluster, its network, and its intervals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterConfig {
    /// The human-readable name of this peer.
    pub peername: String,
    /// The secret that all peers of a cluster share: 64 hexadecimal digits. Empty: any peer can connect.
    pub secret: Secret,
    /// Whether the peer leaves the cluster when it stops. Default `false`.
    #[serde(default)]
    pub leave_on_shutdown: bool,
    /// How long a peer that leaves when it stops waits until other peers have its content. Default `1m`.
    #[serde(skip_serializing_if = "is_default_timeout")]
    pub leave_timeout: GoDuration,
    /// The TCP or WebSocket addresses to listen on for other peers.
    #[serde(default)]
    pub listen_multiaddress: Strings,
    /// Addresses that are announced to other peers instead of those it listens on.
    #[serde(default)]
    pub announce_multiaddress: Strings,
    /// Addresses that are never announced. `/ip4/10.0.0.0/ipcidr/8` matches a whole network.
    #[serde(default)]
    pub no_announce_multiaddress: Strings,
    /// Whether the peer relays connections for others, once it is publicly reachable. Default `true`.
    #[serde(default)]
    pub enable_relay_hop: bool,
    /// Limits on the number of connections.
    pub connection_manager: ConnectionManager,
    /// Resource limits for all connections together.
    pub resource_manager: ResourceManager,
    /// Settings for broadcasting messages to all peers.
    pub pubsub: Pubsub,
    /// The timeout for opening a connection. Default `3s`.
    pub dial_peer_timeout: GoDuration,
    /// How often the pinset is searched for expired pins, and for pins of lost peers. Default `5m`.
    pub state_sync_interval: GoDuration,
    /// How often followed names are looked up. Default `1m`.
    #[serde(skip_serializing_if = "is_default_following")]
    pub follow_interval: GoDuration,
    /// How often failed pins are retried, and the IPFS daemon is checked for lost pins. Default `12m`.
    pub pin_recover_interval: GoDuration,
    /// How often this peer reads and hashes all content that it holds, and repairs what is damaged. `0s`: never.
    /// Default `720h`.
    #[serde(skip_serializing_if = "is_default_scrub")]
    pub scrub_interval: GoDuration,
    /// The minimum number of peers that must hold a pin, unless the pin sets its own. -1: every peer. Default -1.
    #[serde(deserialize_with = "factor")]
    pub replication_factor_min: i32,
    /// The maximum number of peers that should hold a pin, unless the pin sets its own. -1: every peer. Default -1.
    #[serde(deserialize_with = "factor")]
    pub replication_factor_max: i32,
    /// How often this peer sends a ping to show that it is alive. Default `15s`.
    pub monitor_ping_interval: GoDuration,
    /// How often this peer checks whether it is still a member of the cluster. Default `5s`.
    pub peer_watch_interval: GoDuration,
    /// Enables peer discovery on the local network (mDNS); 0 disables it. Default `10s`.
    pub mdns_interval: GoDuration,
    /// Whether pins are allocated only to trusted peers. Default `false`.
    #[serde(default)]
    pub pin_only_on_trusted_peers: bool,
    /// Whether pins are allocated only to peers that are not trusted. Default `false`.
    #[serde(default)]
    pub pin_only_on_untrusted_peers: bool,
    /// Whether the pins of a peer that is down stay allocated to it, instead of being moved to other peers. Default
    /// `false`.
    #[serde(default)]
    pub disable_repinning: bool,
    /// How long a peer must be down before its pins are moved to other peers, so that a reboot copies nothing. Default
    /// in new files `5m`; if the key is missing, `0s`.
    #[serde(default)]
    pub repinning_delay: GoDuration,
    /// Whether to keep no search indexes. That saves disk space and time per pin, and searches read all pins.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disable_search_indexes: bool,
    /// How many events the change feed keeps for readers and webhooks that are behind. Default 250000.
    #[serde(skip_serializing_if = "is_default_feed")]
    pub feed_events: u64,
    /// How long removed and expired pins stay in the trash; 0: there is no trash. Default `168h`.
    #[serde(skip_serializing_if = "is_default_retention")]
    pub trash_retention: GoDuration,
    /// The most bytes of the pins in the trash, without their content. The oldest leave first. Default 268435456.
    #[serde(skip_serializing_if = "is_default_trash")]
    pub trash_bytes: u64,
    /// Whether this peer only follows the pinset and never changes it. Default `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follower_mode: bool,
    /// The file of known peer addresses, in the peer's folder. Default `peerstore`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peerstore_file: String,
    /// Peers to connect to. Each address ends in `/p2p/` and the ID of the peer.
    #[serde(default)]
    pub peer_addresses: Vec<String>,
}

/// Limits on the number of connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionManager {
    /// If more peers than this are connected, connections are closed. Default 400.
    #[serde(default)]
    pub high_water: i64,
    /// How many connections remain after closing. With fewer, known peers are dialed. Default 100.
    #[serde(default)]
    pub low_water: i64,
    /// Connections younger than this are not closed. Default `2m`.
    #[serde(default)]
    pub grace_period: GoDuration,
}

/// Resource limits for all connections together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceManager {
    /// Whether the limits apply. Default `true`; if only this key is missing, `false`, as in the reference.
    #[serde(default)]
    pub enabled: bool,
    /// Memory in bytes: one inbound connection for each MiB. 0: a quarter of the machine's. Default 0.
    #[serde(default)]
    pub memory_limit_bytes: u64,
    /// File descriptors: one for each connection. 0: half of the process's limit. Default 0.
    #[serde(default)]
    pub file_descriptors_limit: u64,
}

/// Settings for broadcasting messages to all peers (gossipsub).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pubsub {
    /// How long a message is remembered, so that it is not delivered twice. Default `30m`.
    #[serde(default = "seen_ttl")]
    pub seen_messages_ttl: GoDuration,
    /// The time between two heartbeats, which maintain the meshes. Default `10s`.
    #[serde(default = "heartbeat")]
    pub heartbeat_interval: GoDuration,
    /// Multiplies the sizes of the meshes. Default 4.
    #[serde(default)]
    pub d_factor: i64,
    /// The number of recent heartbeats whose messages are announced to other peers. Default 2.
    #[serde(default)]
    pub history_gossip: i64,
    /// The number of heartbeats for which messages are kept. Default 6.
    #[serde(default)]
    pub history_length: i64,
    /// Whether this peer's own messages are sent to every peer, and not only to those in the mesh. Such peers forward
    /// far fewer messages. New files have `true`; if the key is missing, `false`.
    #[serde(default)]
    pub flood_publish: bool,
}

const LEAVE_TIMEOUT: GoDuration = GoDuration::from_secs(60);

/// About 20 MB.
const FEED_EVENTS: u64 = 250_000;

fn is_default_feed(events: &u64) -> bool {
    *events == FEED_EVENTS
}

const TRASH_RETENTION: GoDuration = GoDuration::from_secs(7 * 24 * 3600);

fn is_default_retention(retention: &GoDuration) -> bool {
    *retention == TRASH_RETENTION
}

/// About a million pins.
const TRASH_BYTES: u64 = 256 << 20;

fn is_default_trash(bytes: &u64) -> bool {
    *bytes == TRASH_BYTES
}

const FOLLOW_INTERVAL: GoDuration = GoDuration::from_secs(60);

fn is_default_following(interval: &GoDuration) -> bool {
    *interval == FOLLOW_INTERVAL
}

const SCRUB_INTERVAL: GoDuration = GoDuration::from_secs(30 * 24 * 3600);

fn is_default_scrub(interval: &GoDuration) -> bool {
    *interval == SCRUB_INTERVAL
}

fn is_default_timeout(timeout: &GoDuration) -> bool {
    *timeout == LEAVE_TIMEOUT
}

fn seen_ttl() -> GoDuration {
    GoDuration::from_secs(30 * 60)
}

fn heartbeat() -> GoDuration {
    GoDuration::from_secs(10)
}

impl Default for ConnectionManager {
    fn default() -> Self {
        Self { high_water: 400, low_water: 100, grace_period: GoDuration::from_secs(120) }
    }
}

impl Default for ResourceManager {
    fn default() -> Self {
        Self { enabled: true, memory_limit_bytes: 0, file_descriptors_limit: 0 }
    }
}

impl Default for Pubsub {
    fn default() -> Self {
        Self {
            seen_messages_ttl: seen_ttl(),
            heartbeat_interval: heartbeat(),
            d_factor: 4,
            history_gossip: 2,
            history_length: 6,
            flood_publish: false,
        }
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            peername: hostname(),
            secret: Secret::default(),
            leave_on_shutdown: false,
            leave_timeout: LEAVE_TIMEOUT,
            listen_multiaddress: Strings(vec!["/ip4/0.0.0.0/tcp/9096".into(), "/ip4/0.0.0.0/udp/9096/quic".into()]),
            announce_multiaddress: Strings::default(),
            no_announce_multiaddress: Strings::default(),
            enable_relay_hop: true,
            connection_manager: ConnectionManager::default(),
            resource_manager: ResourceManager::default(),
            pubsub: Pubsub::default(),
            dial_peer_timeout: GoDuration::from_secs(3),
            state_sync_interval: GoDuration::from_secs(300),
            follow_interval: FOLLOW_INTERVAL,
            pin_recover_interval: GoDuration::from_secs(12 * 60),
            scrub_interval: SCRUB_INTERVAL,
            replication_factor_min: -1,
            replication_factor_max: -1,
            monitor_ping_interval: GoDuration::from_secs(15),
            peer_watch_interval: GoDuration::from_secs(5),
            mdns_interval: GoDuration::from_secs(10),
            pin_only_on_trusted_peers: false,
            pin_only_on_untrusted_peers: false,
            disable_repinning: false,
            repinning_delay: GoDuration::from_secs(300),
            disable_search_indexes: false,
            feed_events: FEED_EVENTS,
            trash_retention: TRASH_RETENTION,
            trash_bytes: TRASH_BYTES,
            follower_mode: false,
            peerstore_file: String::new(),
            peer_addresses: Vec::new(),
        }
    }
}

/// The name of the machine, as the kernel reports it; `peer` if it has none.
fn hostname() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let name = name.trim();
    if name.is_empty() { "peer".to_owned() } else { name.to_owned() }
}

/// As in the reference: 0 means the default.
fn factor<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    Ok(match i32::deserialize(deserializer)? {
        0 => -1,
        value => value,
    })
}

impl ClusterConfig {
    /// The replication factors of pins that set none themselves.
    #[must_use]
    pub fn default_factors(&self) -> DefaultFactors {
        DefaultFactors { min: self.replication_factor_min, max: self.replication_factor_max }
    }

    fn check_addresses(&self) -> Result<(), ConfigError> {
        let lists = [
            ("listen_multiaddress", &self.listen_multiaddress.0),
            ("announce", &self.announce_multiaddress.0),
            ("no_announce", &self.no_announce_multiaddress.0),
            ("peer_addresses", &self.peer_addresses),
        ];
        for (name, list) in lists {
            for text in list {
                cluster_types::address::parse(text)
                    .map_err(|e| ConfigError::new(format!("cluster.{name}"), format!("error parsing {name}: {e}")))?;
            }
        }
        Ok(())
    }
}

impl ComponentConfig for ClusterConfig {
    const SECTION: Section = Section::Cluster;
    const KEY: &'static str = "cluster";
    const SECRETS: &'static [&'static str] = &["secret"];
    const SHARED: &'static [&'static [&'static str]] = &[
        &["replication_factor_min", "replication_factor_max"],
        &["pin_only_on_trusted_peers", "pin_only_on_untrusted_peers"],
        &["disable_repinning"],
        &["repinning_delay"],
        &["scrub_interval"],
        &["follow_interval"],
        &["feed_events"],
        &["trash_retention"],
        &["trash_bytes"],
    ];
    const HIDDEN: &'static [(&'static str, &'static str)] = &[
        ("leave_timeout", "\"1m0s\""),
        ("follow_interval", "\"1m0s\""),
        ("scrub_interval", "\"720h0m0s\""),
        ("disable_search_indexes", "false"),
        ("feed_events", "250000"),
        ("trash_retention", "\"168h0m0s\""),
        ("trash_bytes", "268435456"),
        ("follower_mode", "false"),
        ("peerstore_file", "\"\""),
    ];

    fn validate(&self) -> Result<(), ConfigError> {
        if self.listen_multiaddress.0.is_empty() {
            return Err(ConfigError::new("cluster.listen_multiaddress", "cluster.listen_multiaddress is undefined"));
        }
        self.check_addresses()?;
        let (manager, pubsub) = (&self.connection_manager, &self.pubsub);
        let wrong = [
            (manager.low_water <= 0, "connection_manager.low_water", "is invalid"),
            (manager.high_water <= 0, "connection_manager.high_water", "is invalid"),
            (manager.low_water > manager.high_water, "connection_manager.low_water", "is greater than high_water"),
            (manager.grace_period.0 == 0, "connection_manager.grace_period", "is invalid"),
            (pubsub.seen_messages_ttl.0 <= 0, "pubsub.seen_message_ttl", "is invalid"),
            (pubsub.heartbeat_interval.0 <= 0, "pubsub.heartbeat_interval", "is invalid"),
            (pubsub.d_factor < 1, "pubsub.d_factor", "is invalid"),
            (pubsub.history_gossip <= 0, "pubsub.history_gossip", "is invalid"),
            (pubsub.history_length <= 0, "pubsub.history_length", "is invalid"),
            (self.dial_peer_timeout.0 <= 0, "dial_peer_timeout", "is invalid"),
            (self.state_sync_interval.0 <= 0, "state_sync_interval", "is invalid"),
            (self.pin_recover_interval.0 <= 0, "pin_recover_interval", "is invalid"),
            (self.monitor_ping_interval.0 <= 0, "monitoring_interval", "is invalid"),
            (self.peer_watch_interval.0 <= 0, "peer_watch_interval", "is invalid"),
            (self.leave_timeout.0 < 0, "leave_timeout", "is negative"),
            (self.repinning_delay.0 < 0, "repinning_delay", "is negative"),
            (self.follow_interval.0 <= 0, "follow_interval", "must be greater than 0"),
            (self.scrub_interval.0 < 0, "scrub_interval", "is negative"),
            (self.trash_retention.0 < 0, "trash_retention", "is negative"),
            (self.feed_events == 0, "feed_events", "must be at least 1"),
        ];
        if let Some((_, key, what)) = wrong.into_iter().find(|(wrong, ..)| *wrong) {
            return Err(ConfigError::new(format!("cluster.{key}"), format!("cluster.{key} {what}")));
        }
        if self.pin_only_on_trusted_peers && self.pin_only_on_untrusted_peers {
            let text = "cluster.pin_only_on_trusted_peers and pin_only_on_untrusted_peers cannot both be true";
            return Err(ConfigError::new("cluster.pin_only_on_trusted_peers", text));
        }
        check_factors(self.replication_factor_min, self.replication_factor_max)
            .map_err(|e| ConfigError::new("cluster.replication_factor_min", e.to_string()))
    }
}

/// The secret that the peers of a cluster share: empty, or 32 bytes, written as hexadecimal digits. Never shown by
/// `Debug`.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret(Option<[u8; 32]>);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() { "Secret(hidden)" } else { "Secret(none)" })
    }
}

impl Secret {
    /// A secret with these bytes.
    #[must_use]
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(Some(bytes))
    }

    /// Reads a secret from hexadecimal digits. An empty text means no secret.
    ///
    /// # Errors
    /// If the text is neither empty nor 32 bytes in hexadecimal digits. As in the reference: the same error texts.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let wrong = |text: String| ConfigError::new("cluster.secret", text);
        // A pasted secret often has a blank or a line end around it. Blanks alone must not count as no secret.
        let digits = Some(text.trim()).filter(|digits| !digits.is_empty()).unwrap_or(text);
        let bytes = hex::decode(digits).map_err(|error| match error {
            hex::FromHexError::InvalidHexCharacter { c, .. } => {
                wrong(format!("encoding/hex: invalid byte: U+{:04X} {c:?}", u32::from(c)))
            }
            other => wrong(format!("encoding/hex: {other}")),
        })?;
        match <[u8; 32]>::try_from(bytes.as_slice()) {
            Ok(bytes) => Ok(Self(Some(bytes))),
            Err(_) if bytes.is_empty() => Ok(Self(None)),
            Err(_) => Err(wrong(format!("input secret is {} bytes, cluster secret should be 32", bytes.len()))),
        }
    }

    /// The secret as 64 hexadecimal digits. Empty if there is none.
    #[must_use]
    pub fn to_text(&self) -> String {
        self.0.map(hex::encode).unwrap_or_default()
    }

    /// The bytes of the secret, if there is one.
    #[must_use]
    pub fn bytes(&self) -> Option<&[u8; 32]> {
        self.0.as_ref()
    }
}

impl Serialize for Secret {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_text().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let failed =
            |e: ConfigError| serde::de::Error::custom(format!("error loading cluster secret from config: {e}"));
        Self::parse(&text).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_component::config::{Document, Environment};

    #[test]
    fn a_secret_is_empty_or_thirty_two_bytes() {
        let text = |given: &str| Secret::parse(given).expect_err(given).message;
        assert_eq!(text("zz"), "encoding/hex: invalid byte: U+007A 'z'");
        assert_eq!(text("0011"), "input secret is 2 bytes, cluster secret should be 32");
        assert_eq!(Secret::parse(""), Ok(Secret::default()));
        assert!(!format!("{:?}", Secret::new([7; 32])).contains("07"));
    }

    #[test]
    fn the_peer_name_defaults_to_the_hostname() {
        let file = r#"{"cluster": {"peername": "", "listen_multiaddress": "/ip4/0.0.0.0/tcp/9096"}}"#;
        let loaded = Document::parse(file).expect("JSON").load::<ClusterConfig>(&Environment::default());
        assert_eq!(loaded.expect("right").config.peername, ClusterConfig::default().peername);
        assert!(!ClusterConfig::default().peername.is_empty());
    }

    /// As in the reference: the default counts only if the whole section is missing.
    #[test]
    fn a_resource_manager_that_is_not_enabled_is_off() {
        let is_enabled = |section: &str| {
            let file = format!(r#"{{"cluster": {{"listen_multiaddress": "/ip4/0.0.0.0/tcp/9096"{section}}}}}"#);
            let loaded = Document::parse(&file).expect("JSON").load::<ClusterConfig>(&Environment::default());
            loaded.expect("right").config.resource_manager.enabled
        };
        assert!(is_enabled(""));
        assert!(!is_enabled(r#", "resource_manager": {"memory_limit_bytes": 1000000000}"#));
    }

    #[test]
    fn the_first_invalid_value_is_reported_with_the_text_of_the_reference() {
        let with = |change: fn(&mut ClusterConfig)| {
            let mut config = ClusterConfig::default();
            change(&mut config);
            config.validate().expect_err("refused").message
        };
        assert_eq!(with(|c| c.listen_multiaddress.0.clear()), "cluster.listen_multiaddress is undefined");
        assert_eq!(with(|c| c.monitor_ping_interval = GoDuration(0)), "cluster.monitoring_interval is invalid");
        assert_eq!(with(|c| c.replication_factor_min = 3), "cluster.replication_factor_min is larger than max");
        assert!(ClusterConfig::default().validate().is_ok());
    }
}
