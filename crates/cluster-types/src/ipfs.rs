//! What an IPFS daemon reports about itself and its pins.

use crate::{Cid, Multiaddr, PeerId};
use serde::{Deserialize, Serialize};

/// The identity and the addresses of a daemon.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IpfsId {
    /// Its peer ID. `None` if the daemon could not be asked.
    pub id: Option<PeerId>,
    /// Its addresses.
    pub addresses: Vec<Multiaddr>,
}

/// How a daemon has pinned a CID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum IpfsPinStatus {
    /// The daemon's response was not understood.
    #[default]
    Unknown,
    /// The root block only.
    Direct,
    /// The whole DAG.
    Recursive,
    /// As a part of another pin.
    Indirect,
    /// Not pinned.
    Unpinned,
}

impl IpfsPinStatus {
    /// Reads the daemon's word for it. Only the beginning counts, because Kubo answers "indirect through …" and the
    /// like.
    #[must_use]
    pub fn from_daemon(word: &str) -> Self {
        if word.starts_with("indirect") {
            Self::Indirect
        } else if word.starts_with("recursive") {
            Self::Recursive
        } else if word == "direct" {
            Self::Direct
        } else {
            Self::Unknown
        }
    }

    /// Whether something that is pinned in this way has all that a pin with this `max_depth` needs. A recursive pin
    /// includes the root block, which is all that a direct pin needs.
    #[must_use]
    pub fn satisfies(self, max_depth: i32) -> bool {
        self == Self::Recursive || max_depth == 0 && self == Self::Direct
    }
}

/// One row of a daemon's list of pins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpfsPin {
    /// The pinned CID.
    pub cid: Cid,
    /// How it is pinned.
    pub status: IpfsPinStatus,
}

/// The size of a daemon's repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RepoStat {
    /// Bytes in use.
    pub repo_size: u64,
    /// Bytes it can use.
    pub storage_max: u64,
}

/// One row of a garbage collection's result: a removed CID, or an error.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RepoGcKey {
    /// The CID that was removed.
    pub key: Option<Cid>,
    /// The error, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

impl RepoGcKey {
    /// Whether this is the error with which Kubo aborts a collection because it cannot read a block of a pin.
    #[must_use]
    pub fn reports_damage(&self) -> bool {
        self.error.starts_with("could not retrieve links")
    }
}
