//! What uses the space of a cluster.

use crate::{PeerId, Pin};
use serde::{Deserialize, Serialize};

/// Begins the keys of the records about sizes, which so sort after all others. Backups leave them out, because the
/// peers find them out again.
pub const SIZE_RECORDS: &str = "~";

/// A pin, and the size of its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SizedPin {
    /// The pin.
    #[serde(flatten)]
    pub pin: Pin,
    /// The bytes of its distinct blocks. `None` until a peer has had all of them, and has measured them.
    #[serde(default)]
    pub size_bytes: Option<u64>,
}

/// The answer of `GET /du`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SpaceReport {
    /// One copy of each pin.
    pub pinned: Pinned,
    /// The members.
    pub peers: Vec<PeerSpace>,
    /// The largest pins, the largest first. Sharded content is listed by its root.
    pub largest: Vec<SizedPin>,
}

/// The sum of some pins. A block counts for each pin that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Pinned {
    /// Their number.
    pub pins: u64,
    /// The bytes of those whose size is known.
    pub bytes: u64,
    /// The number of the others.
    pub pins_without_size: u64,
}

/// The space of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerSpace {
    /// Its ID.
    pub peer: PeerId,
    /// Its name.
    pub peername: String,
    /// How much it can store. `None` if it does not answer.
    pub total_bytes: Option<u64>,
    /// How much it stores. `None` if it does not answer.
    pub used_bytes: Option<u64>,
    /// The pins that it should hold.
    pub pinned: Pinned,
    /// What it stores beyond the sizes of these pins. That includes what it has of pins without a size.
    pub garbage_bytes: Option<u64>,
}

impl SizedPin {
    /// Joins the two.
    #[must_use]
    pub fn new(pin: Pin, size_bytes: Option<u64>) -> Self {
        Self { pin, size_bytes }
    }
}

impl Pinned {
    /// Counts a pin.
    pub fn add(&mut self, size_bytes: Option<u64>) {
        self.pins += 1;
        self.bytes = self.bytes.saturating_add(size_bytes.unwrap_or(0));
        self.pins_without_size += u64::from(size_bytes.is_none());
    }

    /// Counts further pins.
    pub fn add_all(&mut self, other: Self) {
        self.pins += other.pins;
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.pins_without_size += other.pins_without_size;
    }
}

impl PeerSpace {
    /// `stat` is what the member's daemon reports.
    #[must_use]
    pub fn new(peer: PeerId, peername: String, stat: Option<crate::RepoStat>, pinned: Pinned) -> Self {
        let used_bytes = stat.as_ref().map(|stat| stat.repo_size);
        let garbage_bytes = used_bytes.map(|used| used.saturating_sub(pinned.bytes));
        Self { peer, peername, total_bytes: stat.map(|stat| stat.storage_max), used_bytes, pinned, garbage_bytes }
    }
}
