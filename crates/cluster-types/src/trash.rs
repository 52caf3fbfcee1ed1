//! The trash: requests that were removed or have expired, and can be restored.

use crate::access::Actor;
use crate::{Cid, Owner, PeerId, Pin, Timestamp};
use serde::{Deserialize, Serialize};

/// A request in the trash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removed {
    /// Its position in the trash of this peer. Later ones are greater.
    pub number: u64,
    /// When this peer learned of the removal.
    pub removed_at: Timestamp,
    /// Who removed it.
    #[serde(flatten)]
    pub by: Actor,
    /// Whose request it was.
    pub owner: Owner,
    /// The request, with the peers that held the content.
    pub pin: Pin,
}

/// Chooses entries of the trash, which must meet all conditions. The latest comes first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TrashQuery {
    /// The requests for this CID.
    pub cid: Option<Cid>,
    /// Those of this owner.
    pub owner: Option<Owner>,
    /// Those that this user has removed.
    pub user: Option<String>,
    /// Those that were removed at this time or later.
    pub since: Option<Timestamp>,
    /// Those that were removed at this time or earlier.
    pub until: Option<Timestamp>,
    /// Those with a smaller number.
    pub before: Option<u64>,
}

/// Whether the content of a restored pin is still in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Remains {
    /// A peer has it.
    Stored,
    /// No peer has said that it has it, but some could not be asked, or each has only a part.
    Unknown,
    /// No peer has it. The pin completes only if it is added again, or found in the IPFS network.
    Gone,
}

/// The result of restoring one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// Its CID.
    pub cid: Cid,
    /// Its name.
    pub name: String,
    /// Whose request it is.
    pub owner: Owner,
    /// Whether its content is still there.
    pub content: Remains,
    /// The peers that have the content, or shards of it.
    pub peers: Vec<PeerId>,
    /// Whether its expiry had passed, and was removed.
    pub was_expired: bool,
    /// Why it was not restored. Empty after a success.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

impl TrashQuery {
    /// Whether an entry meets the conditions.
    #[must_use]
    pub fn matches(&self, removed: &Removed) -> bool {
        self.cid.is_none_or(|cid| cid == removed.pin.cid)
            && self.owner.as_ref().is_none_or(|owner| *owner == removed.owner)
            && self.user.as_ref().is_none_or(|user| *user == removed.by.user)
            && self.since.is_none_or(|since| since <= removed.removed_at)
            && self.until.is_none_or(|until| removed.removed_at <= until)
            && self.before.is_none_or(|before| removed.number < before)
    }
}
