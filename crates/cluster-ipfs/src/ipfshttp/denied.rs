//! Reports copies with a block that the daemon's own denylist has. It does not let this peer check that block, or those below it.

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

    /// Names a copy that counts, and is denied or was until now. Checks have skipped it, so they are repeated then.
    pub(super) async fn denial_warning(&self) -> Option<String> {
        let denied = self.denied.lock().clone();
        let mut allowed = None;
        for (root, block) in denied {
            if self.can_count(root).await {
                if self.stored(block).await.is_err() {
                    return Some(format!(
                        "the copy of {root} cannot be checked, because the IPFS daemon denies its block {block}: remove that \
                         rule. If it is wanted, unpin the content, and then add the rule again"
                    ));
                }
                self.report_damaged_blocks();
                allowed = Some(root);
            }
            self.denied.lock().remove(&root);
        }
        allowed.map(|root| format!("the copy of {root} is not denied any more, and is being checked"))
    }

    /// The daemon does not say whether it has pinned a denied root. Its status is unknown then, but lists call it pinned.
    async fn can_count(&self, root: Cid) -> bool {
        let Ok(info) = self.rpc.call::<PinTracker::Status>(Target::Local, root).await else { return true };
        let state = CopyState::of(info.status.status, &info.status.error);
        state.counts(Counting::Readable) || matches!(state, CopyState::Unknown(_))
    }
}
