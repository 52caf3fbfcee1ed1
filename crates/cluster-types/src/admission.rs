//! How a peer becomes a trusted member.
//!
//! ```text
//! trust/given/PEER   the peer was invited, or has invited another. The value is a secret of the members
//! trust/ending/PEER  its removal has begun. Any member completes that, if the peer was given trust
//! trust/ended/PEER   it was removed since. No peer removes this record, so no merge brings the trust back
//! ```

use crate::account::Records;
use crate::{Edit, PeerId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const GIVEN: &str = "trust/given/";
const ENDING: &str = "trust/ending/";
const ENDED: &str = "trust/ended/";

/// What a new machine needs to join.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Invitation {
    /// The command to run there.
    pub command: String,
    /// Its `--join`: the address of the peer that invites.
    pub address: String,
    /// Its `--invitation`: a private Ed25519 key in hexadecimal digits.
    pub code: String,
    /// Until when it is valid.
    pub expires_at: Timestamp,
}

/// The trust that the records of a cluster add to each peer's own, and take from it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecordedTrust {
    /// The peers that were given trust.
    pub given: BTreeSet<PeerId>,
    /// Those that have lost it for good.
    pub ended: BTreeSet<PeerId>,
}

impl RecordedTrust {
    /// What the keys of its records begin with.
    pub const PREFIX: &str = "trust/";

    /// Reads those records.
    #[must_use]
    pub fn of(records: &Records) -> Self {
        let below = |prefix| records.keys().filter_map(|key| key.strip_prefix(prefix)?.parse().ok()).collect();
        Self { given: below(GIVEN), ended: below(ENDED) }
    }

    /// The key of the record that makes all members trust a peer.
    #[must_use]
    pub fn key_of(peer: PeerId) -> String {
        format!("{GIVEN}{peer}")
    }

    /// The edit that writes it.
    #[must_use]
    pub fn give(peer: PeerId, secret: Vec<u8>) -> Edit {
        Edit::Record(Self::key_of(peer), Some(secret))
    }

    /// The edit that makes the members end that, also if this peer stops before it has.
    #[must_use]
    pub fn begin_to_end(peer: PeerId) -> Edit {
        Edit::Record(format!("{ENDING}{peer}"), Some(vec![1]))
    }

    /// The edit that undoes that, for a peer that had no trust to end.
    #[must_use]
    pub fn forget_ending(peer: PeerId) -> Edit {
        Edit::Record(format!("{ENDING}{peer}"), None)
    }

    /// The peers whose trust has begun to end, and has not ended.
    #[must_use]
    pub fn ending(records: &Records) -> Vec<PeerId> {
        let peers = records.keys().filter_map(|key| key.strip_prefix(ENDING));
        peers
            .filter(|peer| records.contains_key(&format!("{GIVEN}{peer}")))
            .filter(|peer| !records.contains_key(&format!("{ENDED}{peer}")))
            .filter_map(|peer| peer.parse().ok())
            .collect()
    }

    /// The key of the record that says that the trust of a peer has ended.
    #[must_use]
    pub fn key_of_end(peer: PeerId) -> String {
        format!("{ENDED}{peer}")
    }

    /// The edit that writes it.
    #[must_use]
    pub fn end(peer: PeerId) -> Edit {
        Edit::Record(Self::key_of_end(peer), Some(vec![1]))
    }

    /// Why such a peer cannot join, and what helps.
    #[must_use]
    pub fn refusal(peer: PeerId) -> String {
        format!(
            "{peer} was removed for good: to keep its content, remove its identity.json, run `ipfs-cluster-service init`, answer n, \
             and invite it again"
        )
    }
}

/// Where a peer stands with the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Standing {
    /// Whether they ignore its changes, and give it no records.
    pub is_untrusted: bool,
    /// Whether they have removed it: with crdt, for good.
    pub is_expelled: bool,
    /// Whether they say that the cluster has users.
    pub has_users: bool,
    /// Whether it is still receiving the records that it has missed before its start. In an answer: whether the peer that answers can
    /// have lost them.
    pub lacks_records: bool,
    /// Whether the peer that answers has joined by an invitation, or has invited another.
    pub is_invited: bool,
    /// Shows that the peer that answers has the record of this one's trust, as only members do. 0: it has none.
    pub proof: u64,
}

impl Standing {
    /// Whether a peer with this standing must serve nobody, because it misses revocations and rules of the denylist. One that has
    /// its trust only from files keeps serving.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.is_expelled || self.is_invited && (self.is_untrusted || self.lacks_records)
    }
}
