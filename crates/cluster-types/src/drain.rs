//! Draining: a peer moves its content to other members, so that it can be removed or switched off.

use crate::{Cid, PeerId, PinProgress, Timestamp, TrackerStatus};
use serde::{Deserialize, Serialize};

/// A drain command for a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainOrder {
    /// Move the content to other peers, and stay a member.
    Drain,
    /// Move the content to other peers, and then leave the cluster permanently.
    Remove,
    /// Stop draining: accept new pins again. Pins that were moved stay where they are.
    Cancel,
}

/// A drain command, as sent to another peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainRequest {
    /// What to do.
    pub order: DrainOrder,
    /// The requesting peer. It must be a member of the same cluster.
    pub by: PeerId,
}

/// The drain state of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// The peer is not draining.
    #[default]
    None,
    /// Other peers do not have all of its content yet.
    Draining,
    /// Enough other peers have everything that it holds: it can be switched off.
    Drained,
}

/// The progress of a draining peer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DrainProgress {
    /// The peer's ID.
    pub peer: Option<PeerId>,
    /// The peer's name.
    pub peername: String,
    /// Whether the peer answers. If not, only `only_copies` is known.
    pub answers: bool,
    /// For a peer that does not answer: how many of its pins have no copy at a peer that does. At the end of a drain: how
    /// many pins its IPFS daemon has that the pinset lacks, and that were therefore not copied.
    pub only_copies: u64,
    /// Whether the peer that was asked has no ping and no address of it, and has not removed it either.
    pub unknown: bool,
    /// The drain state.
    pub state: DrainState,
    /// Whether it leaves the cluster once it is drained. For one that is no member: false if an import has only left it out.
    pub removes: bool,
    /// When it began.
    pub started_at: Timestamp,
    /// Pins that too few other peers hold completely. For a peer that has left: not 0 if its drain has not reported its end.
    pub pins_left: u64,
    /// Pins that have stopped depending on it since the beginning. That includes those whose copy it had lost.
    pub pins_done: u64,
    /// Size of the pins that are left, as far as it is known.
    pub bytes_left: u64,
    /// Size of the pins that were handed over, as far as it is known.
    pub bytes_done: u64,
    /// How fast content is handed over, on average.
    pub bytes_per_second: u64,
    /// The estimated time until the peer is drained. `None`: not known.
    pub seconds_left: Option<u64>,
    /// The remaining pins, grouped by why they are waiting.
    pub waiting: Vec<Waiting>,
}

/// Pins that are waiting for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// The reason.
    pub reason: String,
    /// The number of pins; 0 if the reason is not about single pins.
    pub pins: u64,
    /// One of them.
    pub example: Cid,
}

impl Waiting {
    /// A reason for which the whole work waits. Its example is the CID of no content.
    #[must_use]
    pub fn without_pins(reason: String) -> Self {
        Self { reason, pins: 0, example: Cid(Default::default()) }
    }
}

/// Pins that a peer keeps although they are allocated to others, because too few of those hold them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Surplus {
    /// The number of pins.
    pub pins: u64,
    /// Their size, as far as it is known.
    pub bytes: u64,
    /// Why they are waiting.
    pub waiting: Vec<Waiting>,
}

/// The maximum number of distinct reasons listed. The others are counted with the last one.
pub const REASONS_MAX: usize = 10;

/// Counts a pin that waits for this reason.
pub fn count_waiting(waiting: &mut Vec<Waiting>, reason: &str, cid: Cid) {
    let is_full = waiting.len() == REASONS_MAX;
    match waiting.iter_mut().find(|known| known.reason == reason) {
        Some(known) => known.pins += 1,
        None if is_full => waiting.iter_mut().last().into_iter().for_each(|last| last.pins += 1),
        None => waiting.push(Waiting { reason: reason.to_owned(), pins: 1, example: cid }),
    }
}

/// A peer's report on a pin that is allocated to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// The pin's CID.
    pub cid: Cid,
    /// Its status at that peer. Only `pinned` means that the peer has all of it.
    pub status: TrackerStatus,
    /// The error, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// How much of it the peer has fetched, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<PinProgress>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_pins_are_grouped_by_reason_and_reasons_are_bounded() {
        let (cid, mut waiting) = (Cid(Default::default()), Vec::new());
        for number in 0..REASONS_MAX + 5 {
            count_waiting(&mut waiting, &format!("reason {number}"), cid);
        }
        count_waiting(&mut waiting, "reason 0", cid);

        assert_eq!((waiting.len(), waiting[0].pins, waiting[REASONS_MAX - 1].pins), (REASONS_MAX, 2, 6));
    }
}
