//! The state of one copy of a pin, and the count of copies. Nothing else decides what counts as a copy.
//!
//! Peers of every version, and those of the reference, send the state as a status and a text. That text can come from the
//! embedded node, a daemon or the operating system, and is classified only here.

use crate::explain::BLOCKED;
use crate::integrity::{DAMAGED, KEPT, KEPT_DAMAGED};
use crate::{GlobalPinInfo, PeerId, PinInfoShort, TrackerStatus};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What one peer has of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyState {
    /// All of it, which it has read and hashed for this question. A peer that cannot do that is taken at its word.
    Confirmed,
    /// All of it, by its records.
    Whole,
    /// All of it by its records, and the check has not ended.
    Checking,
    /// All of it, but the peer has another version of the pin than the one that asks. So a removal can be on its way.
    Outdated,
    /// All of it, but only until the peers to which it is allocated now have it.
    Kept,
    /// As [`Kept`](Self::Kept), but some blocks are damaged.
    KeptDamaged,
    /// All of it, at a follower or an untrusted peer that the pin does not name. It can go at any time, so nothing relies on it.
    Volunteered,
    /// A copy with damaged blocks. The reason is that of the last failed repair.
    Damaged(Reason),
    /// Not all of it yet.
    Fetching,
    /// Not all of it yet, and the attempt before this one has failed.
    Retrying(Reason),
    /// Not all of it, and the last attempt has failed.
    Failed(Reason),
    /// Somebody has unpinned it at the daemon.
    Dropped,
    /// It is not this peer's to hold.
    Elsewhere,
    /// The peer does not have the pin in its pinset.
    Unpinned,
    /// The same, but its daemon has failed to unpin it.
    NotUnpinned(Reason),
    /// The peer cannot find that out.
    Unknown(Reason),
    /// The peer did not answer.
    Silent,
    /// The peer does not tell the one that asks.
    Refuses,
}

/// Why a pin has failed, or its state is not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// No space is left.
    Full,
    /// The quota of its owner is used up.
    Quota,
    /// A denylist names a part of the content.
    Blocked,
    /// No member has the content, and the peer has not joined the IPFS network.
    NotConnected,
    /// No peer has sent the content.
    NoProvider,
    /// The daemon did not answer, or the response was not its own.
    DaemonSilent,
    /// The peer did not answer.
    PeerSilent,
    /// The daemon cannot read the file of a block, or a disk that can have it. Its bytes can be good.
    Unreadable,
    /// Only the text says it.
    Other,
}

/// What the embedded node says about a block that it lacks while a disk is absent.
pub const ON_UNUSABLE_DISK: &str = "it can be on a disk that cannot be used";

/// The parts of an error that show each reason, in lower case. Errors quote each other, so the first that fits counts.
const PHRASES: [(Reason, &[&str]); 8] = [
    (
        Reason::Full,
        &["node is full", "no room is left", "no space left", "disk quota exceeded", "storage limit exceeded"],
    ),
    (Reason::Quota, &["quota exceeded"]),
    (Reason::Blocked, &[BLOCKED]),
    (Reason::Unreadable, &["cannot read its block", ON_UNUSABLE_DISK]),
    (Reason::NotConnected, &["not connected to the ipfs network"]),
    (Reason::NoProvider, &["made no progress", "did not come within", "could not find", "merkledag: not found"]),
    (Reason::DaemonSilent, &["post \"http", "is it running?", "the daemon sent nothing"]),
    (Reason::PeerSilent, &["failed to dial", "deadline exceeded", "does not answer", "broke off"]),
];

impl Reason {
    fn of(error: &str) -> Self {
        let error = error.to_ascii_lowercase();
        let named = PHRASES.iter().find(|(_, phrases)| phrases.iter().any(|phrase| error.contains(phrase)));
        named.map_or(Self::Other, |(reason, _)| *reason)
    }
}

/// Which copies count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counting {
    /// To find a source, or to know that content is not lost: all that can be read completely.
    Available,
    /// For a report of what the cluster has: those of them that are not [volunteered](CopyState::Volunteered).
    Readable,
    /// For a plan that relies on them: those that also stay where they are.
    Staying,
    /// Before a copy is given up: those that were also read and hashed for that.
    Confirmed,
}

impl CopyState {
    /// Reads a status and its text.
    #[must_use]
    pub fn of(status: TrackerStatus, text: &str) -> Self {
        match status {
            TrackerStatus::PINNED => Self::Whole,
            // One of the two sentences begins with the other.
            TrackerStatus::REMOTE if text.starts_with(KEPT_DAMAGED) => Self::KeptDamaged,
            TrackerStatus::REMOTE if text.starts_with(KEPT) => Self::Kept,
            TrackerStatus::REMOTE | TrackerStatus::SHARDED => Self::Elsewhere,
            _ if text.starts_with(DAMAGED) => Self::Damaged(Reason::of(text)),
            TrackerStatus::PINNING if !text.is_empty() => Self::Retrying(Reason::of(text)),
            TrackerStatus::PINNING | TrackerStatus::PIN_QUEUED => Self::Fetching,
            TrackerStatus::PIN_ERROR => Self::Failed(Reason::of(text)),
            TrackerStatus::UNEXPECTEDLY_UNPINNED => Self::Dropped,
            TrackerStatus::UNPINNED | TrackerStatus::UNPIN_QUEUED | TrackerStatus::UNPINNING => Self::Unpinned,
            TrackerStatus::UNPIN_ERROR => Self::NotUnpinned(Reason::of(text)),
            _ => Self::Unknown(Reason::of(text)),
        }
    }

    /// Whether a copy in this state counts.
    #[must_use]
    pub fn counts(self, counting: Counting) -> bool {
        match self {
            Self::Confirmed => true,
            Self::Whole | Self::Checking => counting != Counting::Confirmed,
            Self::Outdated | Self::Kept => matches!(counting, Counting::Available | Counting::Readable),
            Self::Volunteered => counting == Counting::Available,
            _ => false,
        }
    }

    /// Whether the peer need not hold a pin for every peer, because it is a follower.
    #[must_use]
    pub fn is_optional(self) -> bool {
        matches!(self, Self::Elsewhere | Self::Volunteered)
    }

    /// Whether the peer has answered the question.
    #[must_use]
    pub fn is_answer(self) -> bool {
        !matches!(self, Self::Silent | Self::Refuses)
    }

    /// Whether the peer has the content, whole or damaged, only until others have it.
    #[must_use]
    pub fn is_kept(self) -> bool {
        matches!(self, Self::Kept | Self::KeptDamaged)
    }
}

/// The version of a pin that a peer has. What the peer says about its copy is true only for that version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PinVersion {
    /// The beginning of the digest of its requests; 0 without a pin.
    pub digest: u64,
    /// Whether it covers only the root block.
    pub is_direct: bool,
}

impl PinVersion {
    /// What a state that a peer has reported for this version means for the `wanted` one.
    #[must_use]
    pub fn translate(self, state: CopyState, wanted: Self) -> CopyState {
        if self.is_direct && !wanted.is_direct && state.counts(Counting::Readable) {
            CopyState::Fetching
        } else if self != wanted && state.counts(Counting::Staying) {
            CopyState::Outdated
        } else {
            state
        }
    }
}

/// The copy of a pin at one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCopy {
    /// The peer.
    pub peer: PeerId,
    /// What it has.
    pub state: CopyState,
    /// Whether it uses the daemon of another peer, which has asked. Then that peer has the same copy.
    pub is_shared: bool,
    /// What the peer has said, with the ID of its daemon. The text is for people only.
    pub said: PinInfoShort,
}

impl PeerCopy {
    /// The copy of a peer that has said nothing else.
    #[must_use]
    pub fn new(peer: PeerId, state: CopyState) -> Self {
        Self { peer, state, is_shared: false, said: PinInfoShort::default() }
    }

    /// Reads what a peer has said.
    #[must_use]
    pub fn of(peer: PeerId, said: PinInfoShort) -> Self {
        Self { peer, state: CopyState::of(said.status, &said.error), is_shared: false, said }
    }

    /// The copies in the status of a pin.
    #[must_use]
    pub fn all(status: &GlobalPinInfo) -> Vec<Self> {
        status.peer_map.iter().map(|(peer, said)| Self::of(*peer, said.clone())).collect()
    }
}

/// The number of copies. Peers with one daemon have one.
pub fn count<'a>(copies: impl IntoIterator<Item = &'a PeerCopy>, counting: Counting) -> usize {
    let counted = copies.into_iter().filter(|copy| copy.state.counts(counting));
    counted.map(|copy| copy.said.ipfs_peer_id.unwrap_or(copy.peer)).collect::<BTreeSet<_>>().len()
}

/// The copies that a pin with this minimum replication factor needs. If every member should hold it, one is enough.
#[must_use]
pub fn needed(minimum: i32) -> usize {
    usize::try_from(minimum).unwrap_or(1).max(1)
}

/// The size of the content in bytes; 0 if no peer that has all of it knows that.
#[must_use]
pub fn bytes(copies: &[PeerCopy]) -> u64 {
    let whole = copies.iter().filter(|copy| copy.state.counts(Counting::Available));
    whole.filter_map(|copy| copy.said.progress).map(|size| size.bytes).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentences_of_earlier_versions_keep_their_meaning() {
        let (remote, failed) = (TrackerStatus::REMOTE, TrackerStatus::PIN_ERROR);
        for (status, text, state) in [
            (remote, "kept for now: 0 of the 1 peers that must hold it first have confirmed a copy", CopyState::Kept),
            (remote, "kept for now, although it is damaged: waiting", CopyState::KeptDamaged),
            (remote, "", CopyState::Elsewhere),
            (failed, "the copy is damaged: 1 block is corrupt", CopyState::Damaged(Reason::Other)),
            (failed, "the copy is damaged, and the repair failed: no space left", CopyState::Damaged(Reason::Full)),
            (failed, "the copy is damaged: it cannot read its block", CopyState::Damaged(Reason::Unreadable)),
            (failed, "quota exceeded: this content does not fit", CopyState::Failed(Reason::Quota)),
            (failed, "write: Disk quota exceeded (os error 122)", CopyState::Failed(Reason::Full)),
            (failed, "kept for now", CopyState::Failed(Reason::Other)),
            (TrackerStatus::UNDEFINED, "", CopyState::Unknown(Reason::Other)),
        ] {
            assert_eq!(CopyState::of(status, text), state, "{text}");
        }
    }

    #[test]
    fn a_copy_for_another_version_is_at_most_readable() {
        use CopyState::{Confirmed, Fetching, Kept, Outdated, Silent};
        let wanted = PinVersion { digest: 1, is_direct: false };
        let translated = |digest, is_direct| {
            [Confirmed, Kept, Silent].map(|state| PinVersion { digest, is_direct }.translate(state, wanted))
        };

        assert_eq!(translated(1, false), [Confirmed, Kept, Silent]);
        assert_eq!(translated(2, false), [Outdated, Kept, Silent]);
        assert_eq!(translated(2, true), [Fetching, Fetching, Silent]);
    }

    #[test]
    fn each_purpose_counts_its_copies_and_a_daemon_once() {
        use CopyState::{Checking, Confirmed, Kept, KeptDamaged, Silent, Volunteered, Whole};
        let states = [Confirmed, Confirmed, Whole, Checking, Kept, Volunteered, KeptDamaged, Silent];
        let mut copies = states.map(|state| PeerCopy::new(PeerId::random(), state));
        let purposes = [Counting::Available, Counting::Readable, Counting::Staying, Counting::Confirmed];
        assert_eq!(purposes.map(|counting| count(&copies, counting)), [6, 5, 4, 2]);

        let daemon = Some(PeerId::random());
        copies[..3].iter_mut().for_each(|copy| copy.said.ipfs_peer_id = daemon);

        assert_eq!(purposes.map(|counting| count(&copies, counting)), [4, 3, 2, 1]);
    }
}
