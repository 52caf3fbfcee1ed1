//! The result of removing one CID from all peers at once.

use crate::{Cid, PeerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What a member should delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeOrder {
    /// The content.
    pub cid: Cid,
    /// Its lists of shards, as far as the sender knows them.
    pub lists: BTreeSet<Cid>,
    /// The sender, which has unpinned it.
    pub by: PeerId,
}

/// What a purge has done at one peer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Purged {
    /// The peer.
    pub peer: Option<PeerId>,
    /// Its name.
    pub peername: String,
    /// How many blocks of the content it has deleted.
    pub removed_blocks: u64,
    /// How many it still has.
    pub kept_blocks: u64,
    /// The blocks of both kinds, and those that they link to. Only the peer itself knows them.
    #[serde(skip)]
    pub found: Vec<Cid>,
    /// Up to [`KEEPERS_MAX`](Self::KEEPERS_MAX) of the roots that need those.
    pub kept_by: BTreeSet<Cid>,
    /// Why the peer can still have any of it; or empty.
    pub error: String,
}

impl Purged {
    /// The most roots that are named.
    pub const KEEPERS_MAX: usize = 100;
}
