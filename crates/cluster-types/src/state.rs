//! How much space the pinset takes at a peer, and how far the compaction of its history is.

use crate::{PeerId, Timestamp};
use serde::{Deserialize, Serialize};

/// The size of the pinset at one peer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StateInfo {
    /// Number of pins.
    pub pins: u64,
    /// The size of the whole datastore.
    pub disk_bytes: u64,
    /// `None` if the consensus keeps no history that grows.
    pub history: Option<HistoryInfo>,
}

/// The history of the pinset at one peer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryInfo {
    /// What is kept: each addition, each removal, and each group of them counts as one entry.
    pub entries: u64,
    /// With this many entries, a compaction is due.
    pub compacts_at: u64,
    /// The oldest generation that is kept. It is 0 until the first compaction, and rises with each.
    pub generation: u32,
    /// What this peer does.
    pub stage: CompactionStage,
    /// How many pins this peer has worked through in this stage.
    pub pins_done: u64,
    /// What holds compaction back. The peer that was seen the longest ago comes first.
    pub waits_for: Vec<CompactionWait>,
}

/// A stage of a compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CompactionStage {
    /// None is under way.
    #[default]
    Idle,
    /// The members make sure that they have the same history.
    Comparing,
    /// One member copies the pins to a new generation.
    Copying,
    /// This peer removes the earlier generations.
    Removing,
}

/// A peer that holds compaction back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactionWait {
    /// Its ID.
    pub peer: PeerId,
    /// Why.
    pub reason: WaitReason,
    /// When it was last seen.
    pub last_seen: Timestamp,
    /// When the wait ends by itself, if it does.
    pub until: Option<Timestamp>,
}

/// Why a peer holds compaction back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WaitReason {
    /// It runs the reference, or a version without compaction.
    EarlierVersion,
    /// It is absent, for less than `history_retention` so far.
    Absent,
    /// It is absent for longer, and the other members are no majority.
    NoMajority,
    /// It is present, and has not reported yet.
    NoReport,
    /// It waits for a peer itself.
    Waits,
    /// Its history is from an earlier version or an import, so there may be members that it has not seen yet.
    Upgraded,
    /// Its configuration switches compaction off.
    SwitchedOff,
}
