//! Moving copies to peers with more free space.

use crate::{PeerId, Timestamp};
use serde::{Deserialize, Serialize};

/// A rebalancing command for a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RebalanceOrder {
    /// Only report what would be moved.
    DryRun,
    /// Move copies in the background.
    Start,
    /// Stop once the moves in progress have finished.
    Stop,
    /// Only report the progress.
    Report,
}

/// A plan to move copies, and its progress.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rebalance {
    /// Whether copies are being moved at the moment.
    pub running: bool,
    /// When that began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// Copies that the plan moves.
    pub pins: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Copies that were moved.
    pub pins_done: u64,
    /// Their size in bytes.
    pub bytes_done: u64,
    /// Copies that could not be moved in time. They stay where they were until their new peer has them.
    pub pins_late: u64,
    /// The peers that take part.
    pub peers: Vec<Rebalanced>,
}

impl Rebalance {
    /// Whether it has ended, and all copies have moved. A peer that has restarted meanwhile does not know that.
    #[must_use]
    pub fn has_succeeded(&self) -> bool {
        self.started_at.is_some() && !self.running && self.pins_done >= self.pins
    }
}

/// One peer in a [`Rebalance`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rebalanced {
    /// The peer's ID.
    pub peer: Option<PeerId>,
    /// Its name.
    pub peername: String,
    /// Its free space in bytes before the moves.
    pub free_before: u64,
    /// Its free space in bytes after all moves.
    pub free_after: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebalance_succeeds_only_if_it_is_known_to_have_moved_all_copies() {
        let ended =
            |pins_done| Rebalance { started_at: Some(Timestamp::ZERO), pins: 2, pins_done, ..Rebalance::default() };

        assert!(ended(2).has_succeeded());
        assert!(!ended(1).has_succeeded());
        assert!(!Rebalance::default().has_succeeded(), "the report after a restart");
    }
}
