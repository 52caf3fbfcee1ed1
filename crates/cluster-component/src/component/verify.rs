//! What a connector reports when it checks the bytes of a copy.

use crate::errors::ConnectorError;
use async_trait::async_trait;
use cluster_types::{Cid, Pin};
use futures::future::BoxFuture;
use std::sync::Arc;

/// Called with the bytes that a check has read since the last call. The check continues when the future ends.
pub type Pace = Arc<dyn Fn(u64) -> BoxFuture<'static, ()> + Send + Sync>;

/// Checks many copies, and reads the blocks that they share about once.
#[async_trait]
pub trait CheckPass: Send + Sync {
    /// As [`IpfsConnector::verify`](super::IpfsConnector::verify). Blocks that this pass has found good before need not
    /// be read, and are then not counted.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn verify(&self, pin: &Pin, pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError>;

    /// The roots that the daemon keeps without a pin, in their order, for [`verify`](Self::verify).
    fn imported(&self) -> Vec<Pin> {
        Vec::new()
    }

    /// Call this after these. Reads and hashes what else the daemon keeps for its users, and returns what is wrong with any of
    /// that, one sentence each. Damage is also one of its [warnings](super::IpfsConnector::warnings).
    async fn verify_unpinned(&self, _pace: Option<Pace>) -> Vec<String> {
        Vec::new()
    }
}

/// The result of reading and hashing one copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Verified {
    /// The blocks that match their CIDs.
    pub blocks: u64,
    /// The bytes of those blocks.
    pub bytes: u64,
    /// The blocks that are missing, unreadable, or do not match their CIDs. Blocks below them are not counted.
    pub damaged: u64,
}

impl Verified {
    /// Whether every block is there and matches its CID.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.damaged == 0
    }
}

/// Damage that a connector has noticed outside a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// The copy of this pinned root is not whole.
    Pin(Cid),
    /// Any pin can be affected, for example because the daemon was replaced or a disk is back: compare all of them with the
    /// daemon, and retry the repairs.
    Unknown,
    /// Blocks are damaged, and the connector cannot name all pins that need them: check all copies.
    Untraced,
}
