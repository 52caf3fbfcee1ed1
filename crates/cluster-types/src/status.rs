//! The status of a pin: at one peer ([`PinInfo`]) and at all of them ([`GlobalPinInfo`]).

use crate::text_map::or_default;
use crate::{Cid, Multiaddr, PeerId, Timestamp};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The status of a pin at a peer, or a filter for such statuses. These are bits, which can be combined with `|`.
///
/// As a filter, [`TrackerStatus::UNDEFINED`] means everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TrackerStatus(pub u16);

impl TrackerStatus {
    /// Unknown. As a filter: everything.
    pub const UNDEFINED: Self = Self(0);
    /// The peer could not be asked, or its daemon or its state failed.
    pub const CLUSTER_ERROR: Self = Self(2);
    /// Pinning failed.
    pub const PIN_ERROR: Self = Self(4);
    /// Unpinning failed.
    pub const UNPIN_ERROR: Self = Self(8);
    /// The daemon has pinned it.
    pub const PINNED: Self = Self(16);
    /// The daemon is fetching it.
    pub const PINNING: Self = Self(32);
    /// The daemon is removing it.
    pub const UNPINNING: Self = Self(64);
    /// Not in the pinset.
    pub const UNPINNED: Self = Self(128);
    /// In the pinset, but allocated to other peers.
    pub const REMOTE: Self = Self(256);
    /// Waiting to be pinned.
    pub const PIN_QUEUED: Self = Self(512);
    /// Waiting to be unpinned.
    pub const UNPIN_QUEUED: Self = Self(1024);
    /// A sharded pin. Its shards are pinned instead.
    pub const SHARDED: Self = Self(2048);
    /// The daemon should have pinned it, but has not.
    pub const UNEXPECTEDLY_UNPINNED: Self = Self(4096);
    /// Any of the three errors. Only for filters.
    pub const ERROR: Self = Self(14);
    /// Either of the two queues. Only for filters.
    pub const QUEUED: Self = Self(1536);

    /// Whether a pin with this status passes the filter.
    #[must_use]
    pub fn matches(self, filter: Self) -> bool {
        filter.0 == 0 || self.0 == 0 || self.0 & filter.0 != 0
    }

    /// Whether the two have a bit in common.
    #[must_use]
    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// The names of single statuses and of the two combined ones, which can be used in filters.
const WORDS: [(TrackerStatus, &str); 15] = [
    (TrackerStatus::UNDEFINED, "undefined"),
    (TrackerStatus::CLUSTER_ERROR, "cluster_error"),
    (TrackerStatus::PIN_ERROR, "pin_error"),
    (TrackerStatus::UNPIN_ERROR, "unpin_error"),
    (TrackerStatus::ERROR, "error"),
    (TrackerStatus::PINNED, "pinned"),
    (TrackerStatus::PINNING, "pinning"),
    (TrackerStatus::UNPINNING, "unpinning"),
    (TrackerStatus::UNPINNED, "unpinned"),
    (TrackerStatus::REMOTE, "remote"),
    (TrackerStatus::PIN_QUEUED, "pin_queued"),
    (TrackerStatus::UNPIN_QUEUED, "unpin_queued"),
    (TrackerStatus::QUEUED, "queued"),
    (TrackerStatus::SHARDED, "sharded"),
    (TrackerStatus::UNEXPECTEDLY_UNPINNED, "unexpectedly_unpinned"),
];

impl TrackerStatus {
    /// The name, if this is a single status or one of the two combined ones.
    #[must_use]
    pub fn word(self) -> Option<&'static str> {
        WORDS.iter().find(|(status, _)| *status == self).map(|(_, word)| *word)
    }

    /// Reads a filter: names separated by commas. Spaces and unknown names are ignored. Without any known name, the
    /// result is [`UNDEFINED`](Self::UNDEFINED).
    #[must_use]
    pub fn parse_filter(text: &str) -> Self {
        let text = text.replace(' ', "");
        let known = |word: &str| WORDS.iter().find(|(_, known)| *known == word).map(|(status, _)| *status);
        text.split(',').filter_map(known).fold(Self::UNDEFINED, |all, status| all | status)
    }
}

/// The name. For several statuses, their names separated by commas.
impl fmt::Display for TrackerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(word) = self.word() {
            return f.pad(word);
        }
        let single = WORDS.iter().filter(|(status, _)| status.0.count_ones() == 1 && status.intersects(*self));
        f.pad(&single.map(|(_, word)| *word).collect::<Vec<_>>().join(","))
    }
}

impl Serialize for TrackerStatus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for TrackerStatus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::parse_filter(&std::borrow::Cow::<str>::deserialize(deserializer)?))
    }
}

impl std::ops::BitOr for TrackerStatus {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The status of one pin at one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinInfo {
    /// The pin's CID.
    pub cid: Cid,
    /// The pin's name.
    pub name: String,
    /// The peer that reports this status.
    pub peer: PeerId,
    /// The pin's allocations. `None` if the pin is not known.
    pub allocations: Option<Vec<PeerId>>,
    /// The pin's origins.
    pub origins: Option<Vec<Multiaddr>>,
    /// When the cluster accepted the pin.
    pub created: Timestamp,
    /// The pin's metadata.
    pub metadata: Option<BTreeMap<String, String>>,
    /// The status at this peer.
    pub status: PinInfoShort,
}

/// The part of [`PinInfo`] that differs from peer to peer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PinInfoShort {
    /// The peer's name. It is shared in memory, because lists of millions of pins repeat it.
    pub peername: Arc<str>,
    /// The peer ID of the peer's IPFS daemon.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipfs_peer_id: Option<PeerId>,
    /// The addresses of that daemon.
    #[serde(skip_serializing_if = "is_empty", deserialize_with = "or_default")]
    pub ipfs_peer_addresses: Arc<[Multiaddr]>,
    /// The status.
    pub status: TrackerStatus,
    /// Since when the pin has this status.
    pub timestamp: Timestamp,
    /// The error, or empty.
    pub error: String,
    /// The number of attempts.
    pub attempt_count: u32,
    /// Whether the pin is in the priority queue.
    pub priority_pin: bool,
    /// Progress of the daemon while it pins the content, if it reports any. For pinned content this is its size, if the
    /// daemon reported bytes. The reference has no such field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<PinProgress>,
    /// When a failed pin is retried. Only our peers send this to each other; clients see it only in explanations.
    #[serde(skip)]
    pub retry_at: Option<Timestamp>,
}

impl PinInfoShort {
    /// Whether the peer is pinning again after an attempt that failed with [`error`](Self::error).
    #[must_use]
    pub fn is_retrying(&self) -> bool {
        self.status == TrackerStatus::PINNING && !self.error.is_empty()
    }

    /// Whether the pin passes the filter. The filter `error` includes retries: a pin of unavailable content spends
    /// minutes in each attempt, and only seconds in `pin_error`.
    #[must_use]
    pub fn matches(&self, filter: TrackerStatus) -> bool {
        self.status.matches(filter) || self.is_retrying() && filter | TrackerStatus::ERROR == filter
    }
}

fn is_empty(addresses: &[Multiaddr]) -> bool {
    addresses.is_empty()
}

/// Progress of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PinProgress {
    /// Blocks fetched so far.
    pub blocks: u64,
    /// Bytes fetched so far. 0 if the daemon does not report them (Kubo does since 0.40).
    pub bytes: u64,
}

/// The status of one pin at all peers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GlobalPinInfo {
    /// The pin's CID. `None` until a peer has reported something.
    pub cid: Option<Cid>,
    /// The pin's name.
    pub name: String,
    /// The pin's allocations.
    pub allocations: Option<Vec<PeerId>>,
    /// The pin's origins.
    pub origins: Option<Vec<Multiaddr>>,
    /// When the cluster accepted the pin.
    pub created: Timestamp,
    /// The pin's metadata.
    pub metadata: Option<BTreeMap<String, String>>,
    /// The status at each peer.
    #[serde(with = "crate::text_map")]
    pub peer_map: BTreeMap<PeerId, PinInfoShort>,
}

impl GlobalPinInfo {
    /// Adds the report of one peer. The fields that all peers share are taken from the latest report whose status is
    /// neither `CLUSTER_ERROR` nor `UNDEFINED`; the first report sets them in any case.
    pub fn add(&mut self, info: PinInfo) {
        let status = info.status.status;
        let tells = status != TrackerStatus::CLUSTER_ERROR && status != TrackerStatus::UNDEFINED;
        if self.cid.is_none() || tells {
            self.cid = Some(info.cid);
            self.name = info.name;
            self.allocations = info.allocations;
            self.origins = info.origins;
            self.created = info.created;
            self.metadata = info.metadata;
        }
        self.peer_map.insert(info.peer, info.status);
    }
}
