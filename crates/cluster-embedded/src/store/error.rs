//! The errors of the block store.

use cid::Cid;
use cluster_component::errors::ConnectorError;
use cluster_types::store::StoreError;
use std::io;
use std::path::Path;

/// Why blocks could not be stored, read or collected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BlockError {
    /// There is no space. Nothing was stored.
    #[error("{0}")]
    Full(String),
    /// The device or the operating system failed.
    #[error("the block store of the embedded IPFS node failed: {0}")]
    Io(String),
    /// The stored data of a block is damaged.
    #[error("the stored block {0} is damaged and now counts as missing: it must be fetched or added again")]
    Damaged(Cid),
    /// A new block does not match its CID, or is too large.
    #[error("{0}")]
    Invalid(String),
    /// Blocks of the DAGs below these pinned roots are missing, so that it is not known what belongs to them.
    #[error("{1}")]
    Incomplete(Vec<Cid>, String),
    /// Another operation must finish first. Retry later.
    #[error("{0}")]
    Busy(String),
    /// The index failed.
    #[error(transparent)]
    Index(#[from] StoreError),
}

impl BlockError {
    pub(super) fn io(what: &Path, error: &io::Error) -> Self {
        let text = format!("{}: {error}", what.display());
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::Full(format!("no room is left on the device: {text} (free some space, or unpin and run gc)"))
            }
            _ => Self::Io(text),
        }
    }
}

impl From<BlockError> for ConnectorError {
    fn from(error: BlockError) -> Self {
        let text = error.to_string();
        match error {
            BlockError::Full(_) | BlockError::Index(StoreError::Full(_)) => Self::Full(text),
            BlockError::Invalid(_) | BlockError::Incomplete(..) => Self::Invalid(text),
            BlockError::Damaged(_) => Self::Refused(text),
            BlockError::Io(_) | BlockError::Busy(_) | BlockError::Index(_) => Self::Unavailable(text),
        }
    }
}
