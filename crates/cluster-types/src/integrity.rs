//! Checks of copies: a peer reads the blocks of a pin and hashes them. It does so before another peer gives up a copy,
//! in its regular scrub, and when a user asks for it.

use crate::explain::Announcement;
use crate::{Cid, Explanation, Holding, PeerId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The beginning of the error of a copy that is damaged. Its status is `pin_error` until it is whole again.
pub const DAMAGED: &str = "the copy is damaged";

/// How the status message begins of a copy that a peer keeps, although the pin is allocated to others.
pub const KEPT: &str = "kept for now";

/// How the status message begins of a damaged copy that a peer keeps for its good blocks, although the pin is allocated
/// to others.
pub const KEPT_DAMAGED: &str = "kept for now, although it is damaged";

/// How a warning of a connector begins if the statuses of its pins can be wrong for as long as it lasts.
pub const NOT_KNOWN: &str = "it is not known";

/// Asks a peer for the links of those of some blocks that it stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinksRequest {
    /// The blocks. Each gets an answer, in this order.
    pub cids: Vec<Cid>,
    /// Whether a block must be read although it is known to have no links.
    pub reads_leaves: bool,
}

/// What a peer has of a block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredLinks {
    /// The block, which has these links. One whose links cannot be parsed has none.
    Stored(Vec<Cid>),
    /// Nothing.
    Absent,
    /// It finds no such block or does not say, and waiting would bring no proof that it has none.
    Unproven,
    /// It can have the block, and cannot read it.
    Unknown,
}

/// Asks a peer to check its copies, because another copy is about to be given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmRequest {
    /// The peer that asks.
    pub by: PeerId,
    /// Requests of one peer with the same number repeat one question: they share a check as long as the pin does not
    /// change.
    pub occasion: u64,
    /// The pins.
    pub cids: Vec<Cid>,
    /// For each CID, a fingerprint of its pin at the peer that asks. A check that was made for another one does not
    /// count, even if the peer that answers has not received the change yet.
    #[serde(default)]
    pub versions: Vec<u32>,
}

/// The answer to a [`ConfirmRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Confirmation {
    /// The ID of the IPFS daemon that has the copies, if it is known.
    pub daemon: Option<PeerId>,
    /// The copies, in the order of the request. `pinned` means that the copy was checked for this question.
    pub copies: Vec<Holding>,
    /// The copies that are still being checked. Their status is `pinning`.
    pub checking: Vec<Cid>,
}

/// The state of a peer's scrub, which checks all its copies once per interval.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ScrubProgress {
    /// Whether the peer is configured to scrub.
    pub is_enabled: bool,
    /// When the last full pass ended. `None` before the first one.
    pub last_pass_at: Option<Timestamp>,
    /// When the current pass began. `None` between two passes.
    pub running_since: Option<Timestamp>,
    /// The copies that the current pass has checked; between two passes, those of the last one.
    pub pins: u64,
    /// The bytes of those copies.
    pub bytes: u64,
    /// Whether no pass has ended for one and a half intervals.
    pub is_overdue: bool,
    /// Whether the peer has damaged blocks, and is still searching for their pins.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_untraced_damage: bool,
}

/// What a check has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CheckResult {
    /// No result: the report only has the bytes that the peer has read so far.
    Progress,
    /// Every block is there and matches its CID.
    Whole,
    /// The copy is damaged, and is being repaired. `repaired` or `damaged` follows.
    Repairing,
    /// The copy was damaged, and is whole now.
    Repaired,
    /// The copy is still damaged. The peer retries the repair.
    Damaged,
    /// The peer is still fetching the content.
    Pending,
    /// The peer should have a copy, but could not pin it.
    Missing,
    /// The check could not be made. Results that this version does not know are read as this one.
    #[serde(other)]
    Failed,
}

/// A report of a check that a user has asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CopyCheck {
    /// The peer that has the copy.
    pub peer: PeerId,
    /// The peer's name.
    #[serde(default)]
    pub peername: String,
    /// The pin. `None` if the report is about the peer as a whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cid: Option<Cid>,
    /// What was found.
    pub result: CheckResult,
    /// The bytes that were read: of this copy, or with `progress`, of all copies at this peer so far.
    #[serde(default)]
    pub bytes: u64,
    /// The error, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

impl CopyCheck {
    /// A report without a name, bytes or an error.
    #[must_use]
    pub fn new(peer: PeerId, cid: Option<Cid>, result: CheckResult) -> Self {
        Self { peer, peername: String::new(), cid, result, bytes: 0, error: String::new() }
    }
}

/// When a peer last found its copy of a pin whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LastCheck {
    /// `None` if it has not checked the copy yet.
    pub at: Option<Timestamp>,
}

/// An explanation with the times of the last checks and announcements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedExplanation {
    /// The explanation. In JSON, its fields are next to `checked_at`.
    #[serde(flatten)]
    pub explanation: Explanation,
    /// When each peer last found its copy whole. Peers that have not checked theirs are left out.
    #[serde(default)]
    pub checked_at: BTreeMap<PeerId, Timestamp>,
    /// What the holders have announced in the DHT. Only embedded nodes that announce their roots are listed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub announced: BTreeMap<PeerId, Announcement>,
}
