//! Reports copies with a block that the daemon's own denylist has. It neither serves that block, nor lets this peer check it.

use super::IpfsHttp;
use super::verify::Stored;
use cluster_component::errors::ConnectorError;
use cluster_component::rpc::{PinTracker, Target};
use cluster_types::Cid;
use cluster_types::copies::{CopyState, Counting};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// How many such copies are remembered. Others are found again by their next check.
const COPIES_MAX: usize = 1_000;

/// A denied block, by the root of its copy.
pub(super) type Denied = Mutex<BTreeMap<Cid, Cid>>;

impl IpfsHttp {
    /// Reads a block of the copy with this root, and remembers if it is denied.
    pub(super) async fn stored_of(&self, root: Cid, block: Cid) -> Result<Stored, ConnectorError> {
        let stored = self.stored(block).await;
        if stored.as_ref().is_err_and(ConnectorError::is_blocked) {
            let mut denied = self.denied.lock();
            if denied.len() < COPIES_MAX {
                denied.insert(root, block);
            }
        }
        stored
    }

    /// Names a copy that is still denied, and counts.
    pub(super) async fn denial_warning(&self) -> Option<String> {
        let denied = self.denied.lock().clone();
        for (root, block) in denied {
            if self.stored(block).await.is_err() && self.can_count(root).await {
                return Some(format!(
                    "the copy of {root} cannot be read, because the IPFS daemon denies its block {block}: remove that rule. If \
                     it is wanted, unpin the content, and then add the rule again"
                ));
            }
            self.denied.lock().remove(&root);
        }
        None
    }

    /// The daemon does not say whether it has pinned a denied root. Its status is unknown then, but lists call it pinned.
    async fn can_count(&self, root: Cid) -> bool {
        let Ok(info) = self.rpc.call::<PinTracker::Status>(Target::Local, root).await else { return true };
        let state = CopyState::of(info.status.status, &info.status.error);
        state.counts(Counting::Readable) || matches!(state, CopyState::Unknown(_))
    }
}
