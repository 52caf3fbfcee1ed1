//! Section `consensus.raft`. Its keys are those of the reference.

use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_types::{GoDuration, Multiaddr, PeerId, address, peer_id};
use serde::{Deserialize, Deserializer, Serialize};
use std::time::Duration;

/// The Raft settings of this peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RaftConfig {
    /// Ignored: the log and snapshots are in the datastore. In the Go implementation, their folder.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub data_folder: String,
    /// The initial members of a new cluster, in addition to this peer: their peer IDs, or addresses that end in
    /// `/p2p/<id>`. Has no
    /// effect once there is a log.
    pub init_peerset: Vec<String>,
    /// How long to wait for a leader. Default `15s`.
    #[serde(deserialize_with = "or_leader")]
    pub wait_for_leader_timeout: GoDuration,
    /// How long another peer can take to answer. Default `10s`.
    #[serde(deserialize_with = "or_network")]
    pub network_timeout: GoDuration,
    /// A failed change is retried until `wait_for_leader_timeout` is over, and at least this many times. Default 1; if
    /// the key is missing, 0, as in the Go implementation.
    #[serde(default)]
    pub commit_retries: i64,
    /// The wait before a failed change is retried. Default `200ms`.
    #[serde(deserialize_with = "or_retry")]
    pub commit_retry_delay: GoDuration,
    /// How many backups of earlier pinsets are kept. Default 6.
    #[serde(deserialize_with = "or_backups")]
    pub backups_rotate: i64,
    /// A leader that is silent for this long is replaced. Default `1s`.
    #[serde(deserialize_with = "or_second")]
    pub heartbeat_timeout: GoDuration,
    /// An election that takes longer than this is repeated. Default `1s`.
    #[serde(deserialize_with = "or_second")]
    pub election_timeout: GoDuration,
    /// Ignored: followers learn of commits with the next message.
    #[serde(deserialize_with = "or_commit")]
    pub commit_timeout: GoDuration,
    /// The most log entries in one message. Default 64.
    #[serde(deserialize_with = "or_entries")]
    pub max_append_entries: i64,
    /// The most log entries that are kept after a snapshot, for peers that are a little behind. Default 10240.
    #[serde(deserialize_with = "or_trailing")]
    pub trailing_logs: u64,
    /// Ignored: see `snapshot_threshold`.
    #[serde(deserialize_with = "or_snapshot_interval")]
    pub snapshot_interval: GoDuration,
    /// The most log entries between snapshots. Default 8192.
    #[serde(deserialize_with = "or_threshold")]
    pub snapshot_threshold: u64,
    /// Ignored: a leader that cannot reach a majority never acknowledges changes.
    #[serde(deserialize_with = "or_lease")]
    pub leader_lease_timeout: GoDuration,
}

const fn millis(millis: u64) -> GoDuration {
    GoDuration(millis as i64 * 1_000_000)
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            data_folder: String::new(),
            init_peerset: Vec::new(),
            wait_for_leader_timeout: GoDuration::from_secs(15),
            network_timeout: GoDuration::from_secs(10),
            commit_retries: 1,
            commit_retry_delay: millis(200),
            backups_rotate: 6,
            heartbeat_timeout: GoDuration::from_secs(1),
            election_timeout: GoDuration::from_secs(1),
            commit_timeout: millis(50),
            max_append_entries: 64,
            trailing_logs: 10_240,
            snapshot_interval: GoDuration::from_secs(120),
            snapshot_threshold: 8_192,
            leader_lease_timeout: millis(500),
        }
    }
}

macro_rules! zero_means_default {
    ($($name:ident: $type:ty = $field:ident),* $(,)?) => { $(
        /// As in the reference: 0 means the default.
        fn $name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<$type, D::Error> {
            let value = <$type>::deserialize(deserializer)?;
            Ok(if value == <$type>::default() { RaftConfig::default().$field } else { value })
        }
    )* };
}
zero_means_default! {
    or_leader: GoDuration = wait_for_leader_timeout,
    or_network: GoDuration = network_timeout,
    or_retry: GoDuration = commit_retry_delay,
    or_backups: i64 = backups_rotate,
    or_second: GoDuration = heartbeat_timeout,
    or_commit: GoDuration = commit_timeout,
    or_entries: i64 = max_append_entries,
    or_trailing: u64 = trailing_logs,
    or_snapshot_interval: GoDuration = snapshot_interval,
    or_threshold: u64 = snapshot_threshold,
    or_lease: GoDuration = leader_lease_timeout,
}

impl RaftConfig {
    /// The peers in `init_peerset`.
    #[must_use]
    pub fn init_peers(&self) -> Vec<PeerId> {
        self.init_peerset.iter().filter_map(|text| peer_in(text)).collect()
    }

    /// The addresses in `init_peerset`.
    pub fn init_addresses(&self) -> impl Iterator<Item = Multiaddr> + '_ {
        self.init_peerset.iter().filter_map(|text| address::parse(text.trim()).ok())
    }

    /// Returns the settings of openraft. A leader that dies is replaced within about twice the election timeout: first
    /// its lease runs out, then another peer waits for between half of the timeout and all of it, and stands for
    /// election.
    pub(crate) fn engine(&self) -> openraft::Config {
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX).max(1);
        let (heartbeat, election) = (millis(self.heartbeat_timeout.get()), millis(self.election_timeout.get()));
        openraft::Config {
            heartbeat_interval: (heartbeat / 4).max(1),
            election_timeout_min: (heartbeat / 2).max(2),
            election_timeout_max: election.max(heartbeat / 2 + 2),
            max_payload_entries: u64::try_from(self.max_append_entries).unwrap_or(1).max(1),
            replication_lag_threshold: self.trailing_logs.max(1),
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(self.snapshot_threshold.max(1)),
            max_in_snapshot_log_to_keep: self.trailing_logs,
            purge_batch_size: self.snapshot_threshold.clamp(1, 64),
            ..openraft::Config::default()
        }
    }
}

/// Returns the peer that an entry of `init_peerset` stands for.
fn peer_in(text: &str) -> Option<PeerId> {
    let text = text.trim();
    let id = address::parse(text).ok().and_then(|address| Some(address.to_string().rsplit_once("/p2p/")?.1.to_owned()));
    peer_id::parse(id.as_deref().unwrap_or(text)).ok()
}

impl ComponentConfig for RaftConfig {
    const SECTION: Section = Section::Consensus;
    const KEY: &'static str = "raft";
    const HIDDEN: &'static [(&'static str, &'static str)] = &[("data_folder", "\"\"")];

    fn validate(&self) -> Result<(), ConfigError> {
        const MILLI: i64 = 1_000_000;
        // Skipping an invalid entry would make this peer found a cluster without that member.
        let is_odd = |text: &&String| !text.trim().is_empty() && peer_in(text).is_none();
        if let Some(text) = self.init_peerset.iter().find(is_odd) {
            let text = format!("\"{text}\" is neither a peer ID nor an address that ends in /p2p/<peer ID>");
            return Err(ConfigError::new("raft.init_peerset", text));
        }
        let (heartbeat, election) = (self.heartbeat_timeout, self.election_timeout);
        let lease = self.leader_lease_timeout;
        let checks = [
            (self.wait_for_leader_timeout.0 <= 0, "wait_for_leader_timeout", "wait_for_leader_timeout <= 0".to_owned()),
            (self.network_timeout.0 <= 0, "network_timeout", "network_timeout <= 0".into()),
            (self.commit_retries < 0, "commit_retries", "commit_retries is invalid".into()),
            (self.commit_retry_delay.0 <= 0, "commit_retry_delay", "commit_retry_delay is invalid".into()),
            (self.backups_rotate <= 0, "backups_rotate", "backups_rotate should be larger than 0".into()),
            (heartbeat.0 < 5 * MILLI, "heartbeat_timeout", "HeartbeatTimeout is too low".into()),
            (election.0 < 5 * MILLI, "election_timeout", "ElectionTimeout is too low".into()),
            (self.commit_timeout.0 < MILLI, "commit_timeout", "CommitTimeout is too low".into()),
            (self.max_append_entries <= 0, "max_append_entries", "MaxAppendEntries must be positive".into()),
            (self.max_append_entries > 1_024, "max_append_entries", "MaxAppendEntries is too large".into()),
            (self.snapshot_interval.0 < 5 * MILLI, "snapshot_interval", "SnapshotInterval is too low".into()),
            (lease.0 < 5 * MILLI, "leader_lease_timeout", "LeaderLeaseTimeout is too low".into()),
            (
                lease > heartbeat,
                "leader_lease_timeout",
                format!("LeaderLeaseTimeout ({lease}) cannot be larger than heartbeat timeout ({heartbeat})"),
            ),
            (
                election < heartbeat,
                "election_timeout",
                format!("ElectionTimeout ({election}) must be equal or greater than Heartbeat Timeout ({heartbeat})"),
            ),
        ];
        match checks.into_iter().find(|(wrong, ..)| *wrong) {
            Some((_, key, text)) => Err(ConfigError::new(format!("raft.{key}"), text)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If addresses were ignored, two peers that list each other by address would each found a cluster.
    #[test]
    fn init_peerset_accepts_only_peer_ids_and_addresses() {
        let peer = PeerId::random();
        let with = |text: &str| RaftConfig { init_peerset: vec![text.to_owned()], ..RaftConfig::default() };
        for (text, addresses) in [(format!("{peer}"), 0), (format!("/dns4/a.example/tcp/9096/p2p/{peer}"), 1)] {
            let config = with(&text);
            assert_eq!((config.validate(), config.init_peers()), (Ok(()), vec![peer]));
            assert_eq!(config.init_addresses().count(), addresses);
        }

        for text in ["/ip4/10.0.0.1/tcp/9096", "10.0.0.1"] {
            let error = with(text).validate().expect_err("no peer");
            assert!(error.key == "raft.init_peerset" && error.message.contains(text), "{error}");
        }
    }
}
