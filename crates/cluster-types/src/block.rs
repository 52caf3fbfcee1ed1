//! Blocks, of which all content consists.

use crate::Cid;
use bytes::Bytes;

/// A block and its CID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// Its CID.
    pub cid: Cid,
    /// Its bytes.
    pub data: Bytes,
    verified: bool,
}

impl Block {
    /// A block from another source, whose bytes have not been verified against the CID yet.
    #[must_use]
    pub fn claimed(cid: Cid, data: Bytes) -> Self {
        Self { cid, data, verified: false }
    }

    /// A block whose bytes this process has hashed, so that they need not be checked again. This is not sent to other
    /// peers.
    #[must_use]
    pub fn verified(cid: Cid, data: Bytes) -> Self {
        Self { cid, data, verified: true }
    }

    /// Whether the bytes are known to match the CID.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.verified
    }
}
