//! The pin: a CID that the cluster keeps, with the options that a client chose for it.

use crate::text_map::or_default;
use crate::{Cid, Multiaddr, PeerId, Timestamp};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// How much of a DAG is pinned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PinMode {
    /// The whole DAG.
    #[default]
    Recursive,
    /// The root block only.
    Direct,
}

impl PinMode {
    /// The `max_depth` that is stored for a pin of this mode: −1 for the whole DAG, 0 for the root block.
    #[must_use]
    pub fn max_depth(self) -> i32 {
        match self {
            PinMode::Recursive => -1,
            PinMode::Direct => 0,
        }
    }

    /// The mode of a stored `max_depth`. As in the reference, everything but 0 is recursive.
    #[must_use]
    pub fn from_max_depth(depth: i32) -> Self {
        if depth == 0 { PinMode::Direct } else { PinMode::Recursive }
    }
}

/// The kind of a pin. The numbers are bits, which peers exchange and filters combine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum PinType {
    /// Not a valid type.
    Bad = 1,
    /// Content that a user pinned: `pin`.
    #[default]
    Data = 2,
    /// Sharded content as a whole: `meta-pin`.
    Meta = 4,
    /// The root of the shards of sharded content: `clusterdag-pin`.
    ClusterDag = 8,
    /// One shard of sharded content: `shard-pin`.
    Shard = 16,
}

impl PinType {
    /// The bit of this type.
    #[must_use]
    pub fn bit(self) -> u64 {
        self as u64
    }

    /// Whether it is that of a shard, or of a list of shards.
    #[must_use]
    pub fn is_part(self) -> bool {
        matches!(self, PinType::Shard | PinType::ClusterDag)
    }

    /// The name of this type in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            PinType::Bad => "bad-type",
            PinType::Data => "pin",
            PinType::Meta => "meta-pin",
            PinType::ClusterDag => "clusterdag-pin",
            PinType::Shard => "shard-pin",
        }
    }
}

impl PinType {
    /// All types, in the order of their bits.
    pub const ALL: [PinType; 5] = [PinType::Bad, PinType::Data, PinType::Meta, PinType::ClusterDag, PinType::Shard];

    /// The type with this name. An unknown name is [`PinType::Bad`].
    #[must_use]
    pub fn from_word(word: &str) -> Self {
        Self::ALL.into_iter().find(|kind| kind.as_str() == word).unwrap_or(PinType::Bad)
    }
}

fn bad() -> PinType {
    PinType::Bad
}

impl Serialize for PinType {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_str().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PinType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // An edited export must not turn a pin into one of no type.
        Ok(Self::from_word(&std::borrow::Cow::<str>::deserialize(deserializer)?.trim().to_ascii_lowercase()))
    }
}

/// A set of pin types, by which lists are filtered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PinTypeFilter(u64);

/// The filter contains no known type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid filter value")]
pub struct PinTypeFilterError;

impl PinTypeFilter {
    /// Every type.
    pub const ALL: Self = Self(30);

    /// Only [`PinType::Data`].
    pub const DATA: Self = Self(2);

    /// Reads type names separated by commas. As in the reference, an empty name means all types, and unknown names are
    /// ignored.
    ///
    /// # Errors
    /// When none of the names is known.
    pub fn parse(text: &str) -> Result<Self, PinTypeFilterError> {
        let bits = |word: &str| match word {
            "" | "all" => Self::ALL.0,
            word => match PinType::from_word(word) {
                PinType::Bad => 0,
                kind => kind.bit(),
            },
        };
        match text.split(',').map(bits).fold(0, |all, bits| all | bits) {
            0 => Err(PinTypeFilterError),
            bits => Ok(Self(bits)),
        }
    }

    /// Whether all pins pass, even those without a valid type.
    #[must_use]
    pub fn is_all(self) -> bool {
        self == Self::ALL
    }

    /// The same filter, except that pins of this type do not pass.
    #[must_use]
    pub fn without(self, kind: PinType) -> Self {
        Self(self.0 & !kind.bit())
    }

    /// Whether pins of this type pass.
    #[must_use]
    pub fn matches(self, kind: PinType) -> bool {
        self.0 & kind.bit() != 0
    }
}

/// The options that a client can choose for a pin. The fields are in the order of the reference's JSON.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PinOptions {
    /// The minimum number of peers that must pin it. −1: every peer. 0: the peer's default.
    #[serde(deserialize_with = "or_default")]
    pub replication_factor_min: i32,
    /// The maximum number of peers that should pin it. −1: every peer. 0: the peer's default.
    #[serde(deserialize_with = "or_default")]
    pub replication_factor_max: i32,
    /// A human-readable name. It need not be unique.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    /// How much of the DAG is pinned.
    #[serde(deserialize_with = "or_default")]
    pub mode: PinMode,
    /// Size of a shard in bytes, for sharded adds. 0: not set.
    #[serde(deserialize_with = "or_default")]
    pub shard_size: u64,
    /// Peers that the client prefers for this pin. Never stored.
    pub user_allocations: Option<Vec<PeerId>>,
    /// When the pin expires and can be removed. [`Timestamp::ZERO`]: never.
    #[serde(deserialize_with = "or_default")]
    pub expire_at: Timestamp,
    /// Any keys and values that the client wants to keep with the pin.
    pub metadata: Option<BTreeMap<String, String>>,
    /// The existing pin that this one is a copy of (`pin update`). It stays pinned.
    pub pin_update: Option<Cid>,
    /// Addresses from which the content can be fetched. Each ends in `/p2p/<id>`.
    pub origins: Option<Vec<Multiaddr>>,
}

/// A pin as the cluster stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The options that the client chose.
    #[serde(flatten)]
    pub options: PinOptions,
    /// The CID that is pinned.
    pub cid: Cid,
    /// The kind of pin.
    #[serde(rename = "type", default = "bad")]
    pub kind: PinType,
    /// Peers that must pin it. Empty: every peer.
    #[serde(default, deserialize_with = "or_default")]
    pub allocations: Vec<PeerId>,
    /// How deep the daemon must pin the DAG. −1: everything; 0: the root block; 1: for shards.
    #[serde(default)]
    pub max_depth: i32,
    /// Another pin that this one belongs to.
    #[serde(default)]
    pub reference: Option<Cid>,
    /// When the cluster accepted the pin.
    #[serde(default, deserialize_with = "or_default")]
    pub timestamp: Timestamp,
}

impl Pin {
    /// A data pin of `cid` with these options, not yet allocated.
    #[must_use]
    pub fn new(cid: Cid, options: PinOptions) -> Self {
        let max_depth = options.mode.max_depth();
        Self {
            cid,
            options,
            kind: PinType::Data,
            allocations: Vec::new(),
            max_depth,
            reference: None,
            timestamp: Timestamp::ZERO,
        }
    }

    /// About how much memory its name, metadata and origins take.
    #[must_use]
    pub fn label_bytes(&self) -> usize {
        const ENTRY_BYTES: usize = 100;
        let metadata = self.options.metadata.iter().flatten().map(|(key, value)| key.len() + value.len());
        let entries = metadata.chain(self.options.origins.iter().flatten().map(Multiaddr::len));
        self.options.name.len() + entries.map(|bytes| bytes + ENTRY_BYTES).sum::<usize>()
    }

    /// Whether every peer should pin it. The minimum decides, because an import can have left another maximum.
    #[must_use]
    pub fn is_everywhere(&self) -> bool {
        self.options.replication_factor_min == -1
    }

    /// Whether this peer need not pin it.
    #[must_use]
    pub fn is_remote_to(&self, peer: &PeerId) -> bool {
        !self.is_everywhere() && !self.allocations.contains(peer)
    }

    /// Whether the pin has expired at `now`.
    #[must_use]
    pub fn is_expired(&self, now: Timestamp) -> bool {
        !self.options.expire_at.is_zero() && self.options.expire_at < now
    }
}
