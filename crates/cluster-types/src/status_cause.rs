//! Classifies the error in the status of a pin. Peers of every version, and those of the reference, store and send it as
//! a text, which can come from the embedded node, a daemon or the operating system.

use crate::explain::BLOCKED;
use crate::integrity::DAMAGED;

/// Why a pin has failed, or its status is not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatusCause {
    /// No space is left.
    Full,
    /// A denylist names a part of the content.
    Blocked,
    /// The copy is damaged.
    Damaged,
    /// No member has the content, and the peer has not joined the IPFS network.
    NotConnected,
    /// No peer has sent the content.
    NoProvider,
    /// The daemon did not answer, or the response was not its own.
    DaemonSilent,
    /// The peer did not answer.
    PeerSilent,
}

/// The parts of an error that show each cause, in lower case.
const PHRASES: [(StatusCause, &[&str]); 7] = [
    (
        StatusCause::Full,
        &["node is full", "no room is left", "no space left", "quota exceeded", "storage limit exceeded"],
    ),
    (StatusCause::Blocked, &[BLOCKED]),
    (StatusCause::Damaged, &[DAMAGED]),
    (StatusCause::NotConnected, &["not connected to the ipfs network"]),
    (StatusCause::NoProvider, &["made no progress", "did not come within", "could not find", "merkledag: not found"]),
    (StatusCause::DaemonSilent, &["post \"http", "is it running?", "the daemon sent nothing"]),
    (StatusCause::PeerSilent, &["failed to dial", "deadline exceeded", "does not answer", "broke off"]),
];

impl StatusCause {
    /// The causes that an error names. There can be several, because errors quote each other.
    pub(crate) fn all_in(error: &str) -> Vec<Self> {
        let error = error.to_ascii_lowercase();
        let named = PHRASES.iter().filter(|(_, phrases)| phrases.iter().any(|phrase| error.contains(phrase)));
        named.map(|(cause, _)| *cause).collect()
    }
}
