//! The health report of a whole cluster, and its one-word summary.

use crate::{Cid, DrainProgress, PeerId, PinsetDigest, Timestamp, Waiting};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The state of a cluster in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// Every pin has its minimum of copies, and all members are present.
    #[default]
    Ok,
    /// Something needs attention, and nothing is lost: see the problems.
    Degraded,
    /// Some content has no copy at any member that is present, or pins cannot be changed.
    Critical,
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ok => "ok",
            Self::Degraded => "degraded",
            Self::Critical => "critical",
        })
    }
}

/// The state of a cluster, as one of its peers sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterHealth {
    /// The state in one word.
    pub status: Condition,
    /// What is wrong, and what to do about it: one sentence each. Empty if the status is `ok`.
    pub problems: Vec<String>,
    /// The members, and peers that are missing.
    pub peers: Vec<MemberHealth>,
    /// Number of pins.
    pub pins: u64,
    /// Pins that fewer peers hold than they should.
    pub below_minimum: BelowMinimum,
    /// Failed pins, by cause.
    pub errors: Vec<Waiting>,
    /// Pins that peers are fetching, or that are queued.
    pub copying: Copying,
    /// Peers that are draining.
    pub drains: Vec<DrainProgress>,
}

/// A peer's current presence in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// It is a member, and answers.
    #[default]
    Present,
    /// It is a member, or holds pins, and does not answer.
    Missing,
    /// It is a member that is being drained.
    Draining,
}

/// Whether a peer has the same pinset as the peer that was asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PinsetState {
    /// The pinsets are equal.
    Same,
    /// One of the two is still receiving changes.
    Behind,
    /// The pinsets differ, although neither peer is receiving changes.
    Differs,
    /// The peer did not report its pinset.
    #[default]
    Unknown,
}

/// One peer in [`ClusterHealth`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberHealth {
    /// The peer's ID.
    pub peer: Option<PeerId>,
    /// Its name, if it is known.
    pub peername: String,
    /// Whether it is present.
    pub state: Presence,
    /// Free space at its IPFS daemon in bytes, if it reports that.
    pub free_bytes: Option<u64>,
    /// Whether it has the same pinset.
    pub pinset: PinsetState,
    /// When it was last seen, if it is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Timestamp>,
}

/// Pins that fewer peers hold than they should.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BelowMinimum {
    /// The number of pins.
    pub pins: u64,
    /// How many of them no present peer holds.
    pub without_copy: u64,
    /// Their size, as far as it is known.
    pub bytes: u64,
    /// When the oldest of them was pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Timestamp>,
    /// One of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub example: Option<Cid>,
}

/// Pins that are being copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Copying {
    /// Copies that are missing and will be made: a pin counts once for each peer.
    pub copies: u64,
    /// How much of them has arrived, in bytes.
    pub bytes_fetched: u64,
    /// The estimated time until all are complete. `None`: not known.
    pub seconds_left: Option<u64>,
}

/// What a peer reports about its pinset, for comparison with others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PinsetReport {
    /// The digest of all pins.
    pub digest: PinsetDigest,
    /// Whether it is still receiving changes.
    #[serde(default)]
    pub is_behind: bool,
}
