//! How a peer becomes a trusted member.

use serde::{Deserialize, Serialize};

/// Where a peer stands with the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Standing {
    /// Whether they ignore its changes, and give it no records.
    pub is_untrusted: bool,
    /// Whether they say that the cluster has users.
    pub has_users: bool,
    /// Whether it is still receiving the records that it has missed before its start.
    pub lacks_records: bool,
}
