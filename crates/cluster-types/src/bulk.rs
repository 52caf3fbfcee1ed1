//! The answer to a list of CIDs that are pinned or unpinned with one request.

use crate::Cid;
use serde::{Deserialize, Serialize};

/// The result for one line of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineResult {
    /// The number of the line, from 1.
    pub line: u64,
    /// Its CID, if it has a valid one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cid: Option<Cid>,
    /// Why the line failed. Empty if its change is durable.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}
