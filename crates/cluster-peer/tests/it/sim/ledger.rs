//! Records which changes were requested and which were acknowledged.

use cluster_testkit::invariant::Expected;
use cluster_types::{Cid, PeerId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The record of one CID. Only one peer changes it.
struct Entry {
    peer: PeerId,
    expected: Expected,
    pending: u32,
    /// Whether several requests were in flight at the same time. Then it is not known which of them came last.
    overlapped: bool,
    /// Whether the pin expires, so that other peers can unpin it.
    expires: bool,
}

/// The records of all CIDs. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<BTreeMap<Cid, Entry>>>);

impl Ledger {
    fn entries(&self) -> MutexGuard<'_, BTreeMap<Cid, Entry>> {
        self.0.lock()
    }

    /// Records that a request is sent.
    pub(super) fn ask(&self, cid: Cid, peer: PeerId, expires: bool) {
        let mut entries = self.entries();
        let fresh = Entry { peer, expected: Expected::Unknown, pending: 0, overlapped: false, expires: false };
        let entry = entries.entry(cid).or_insert(fresh);
        entry.overlapped |= entry.pending > 0;
        entry.pending += 1;
        entry.expires |= expires;
        entry.expected = Expected::Unknown;
    }

    /// Records the answer to a request; `None` if it was an error.
    pub(super) fn answer(&self, cid: &Cid, acknowledged: Option<Expected>) {
        let mut entries = self.entries();
        let Some(entry) = entries.get_mut(cid) else { return };
        entry.pending -= 1;
        if let (Some(expected), false, false) = (acknowledged, entry.overlapped, entry.expires) {
            entry.expected = expected;
        }
        if entry.pending == 0 {
            entry.overlapped = false;
        }
    }

    /// Call this if a peer never restarts. Changes that only this peer has acknowledged may be lost.
    pub(super) fn forget(&self, peer: &PeerId) {
        let mut entries = self.entries();
        entries.values_mut().filter(|entry| entry.peer == *peer).for_each(|entry| entry.expected = Expected::Unknown);
    }

    /// Returns what must be true now. If peers move pins away from lost peers, such a move can bring back a pin that is
    /// unpinned at the same moment.
    pub(super) fn expected(&self, others_change_pins: bool) -> BTreeMap<Cid, (PeerId, Expected)> {
        let known = |entry: &Entry| match entry.expected {
            Expected::Gone if others_change_pins => Expected::Unknown,
            expected => expected,
        };
        self.entries().iter().map(|(cid, entry)| (*cid, (entry.peer, known(entry)))).collect()
    }
}
