//! Lets one task at a time pin a CID. If Kubo is asked twice, the second request removes the pin of the first for a
//! while.

use cluster_types::Cid;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

/// The CIDs that are being pinned.
#[derive(Default)]
pub(super) struct Turns(Mutex<HashMap<Cid, Weak<Turn>>>);

/// What the tasks share that pin one CID.
#[derive(Default)]
pub(super) struct Turn {
    pub(super) lock: tokio::sync::Mutex<()>,
    /// An upload with its root has ended. `dag/import` does not give its blocks to the requests that wait for them.
    pub(super) uploaded: Notify,
}

impl Turns {
    /// `None` unless a task pins this CID.
    pub(super) fn current(&self, cid: &Cid) -> Option<Arc<Turn>> {
        self.0.lock().get(cid)?.upgrade()
    }

    pub(super) fn of(&self, cid: Cid) -> Arc<Turn> {
        let mut turns = self.0.lock();
        // So the map is never larger than the number of pins at a time.
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(&cid).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(cid, Arc::downgrade(&turn));
        turn
    }
}
