//! The result of removing one CID from all peers at once.

use crate::{Cid, PeerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What a member should delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeOrder {
    /// The content.
    pub cid: Cid,
    /// The sender, which has unpinned it.
    pub by: PeerId,
}

/// A block of purged content, or of its shards.
pub type Part = (Cid, Links);

/// What is known of the links of a [`Part`]. The greater value counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Links {
    /// It was not read, and need not exist: a list of shards, or the root with another codec.
    Optional,
    /// It was not read.
    Unknown,
    /// They are parts too.
    Known,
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
    /// Up to [`KEEPERS_MAX`](Self::KEEPERS_MAX) of the roots that need those.
    pub kept_by: BTreeSet<Cid>,
    /// Why the peer can still have any of it; or empty.
    pub error: String,
}

impl Purged {
    /// The most roots that are named.
    pub const KEEPERS_MAX: usize = 100;
}
