//! How much space the pinset and its history take at a peer.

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

/// The history of the pinset at one peer: its log, and the DAG of its bridge to earlier versions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryInfo {
    /// What is kept: each addition, each removal, and each group of them counts as one entry.
    pub entries: u64,
    /// With this many entries, the log is trimmed.
    pub compacts_at: u64,
    /// How often the log was trimmed.
    pub generation: u32,
    /// What this peer does.
    pub stage: CompactionStage,
    /// How many pins this peer has worked through in this stage; 0 if it does not count them.
    pub pins_done: u64,
    /// The peers that need the bridge. The peer that was seen the longest ago comes first.
    pub waits_for: Vec<CompactionWait>,
}

/// The work of a peer on its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CompactionStage {
    /// None is under way.
    #[default]
    Idle,
    /// It merges another peer's pinset.
    Comparing,
    /// Its bridge checks all pins, and copies those that the DAG lacks.
    Copying,
    /// It trims its log, or removes the DAG.
    Removing,
}

/// A peer for which the DAG is kept.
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

/// Why the DAG is kept. All reasons but `EarlierVersion` and `Upgraded` come only from earlier versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WaitReason {
    /// It runs the reference, or an earlier version.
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
