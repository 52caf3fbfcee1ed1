//! Lets one task at a time pin a CID. If Kubo is asked twice, the second request removes the pin of the first for a
//! while.

use cluster_types::Cid;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};

/// The CIDs that are being pinned.
#[derive(Default)]
pub(super) struct Turns(Mutex<HashMap<Cid, Weak<Turn<()>>>>);

impl Turns {
    /// Waits until no other task has the turn for this CID.
    pub(super) async fn take(&self, cid: Cid) -> OwnedMutexGuard<()> {
        self.of(cid).lock_owned().await
    }

    fn of(&self, cid: Cid) -> Arc<Turn<()>> {
        let mut turns = self.0.lock();
        // So the map is never larger than the number of pins at a time.
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(&cid).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(cid, Arc::downgrade(&turn));
        turn
    }
}
