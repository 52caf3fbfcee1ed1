//! The holds of this run of the peer. A request of another hold of this peer is left from an upload that has failed.

use cluster_component::component::PartsHold;
use cluster_core::pinset::sharded;
use cluster_types::{Owner, PeerId, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

pub(super) struct Holds {
    /// Whether each is still running. One that has ended stays until the next audit begins, which its end causes.
    known: Arc<Mutex<BTreeMap<Owner, bool>>>,
    begun: AtomicU64,
    ended: Arc<Notify>,
}

struct Lease {
    owner: Owner,
    known: Arc<Mutex<BTreeMap<Owner, bool>>>,
    ended: Arc<Notify>,
}

impl Holds {
    pub(super) fn new(ended: Arc<Notify>) -> Self {
        Self { known: Arc::default(), begun: AtomicU64::new(0), ended }
    }

    pub(super) fn begin(&self, me: PeerId, now: Timestamp) -> PartsHold {
        let owner = sharded::hold(me, now, self.begun.fetch_add(1, Ordering::Relaxed));
        self.known.lock().insert(owner.clone(), true);
        let lease = Lease { owner: owner.clone(), known: Arc::clone(&self.known), ended: Arc::clone(&self.ended) };
        PartsHold { owner, lease: Box::new(lease) }
    }

    /// Call this when an audit begins. A hold that ends during the audit can have pinned a root which that misses.
    pub(super) fn forget_ended(&self) {
        self.known.lock().retain(|_, is_running| *is_running);
    }

    pub(super) fn contains(&self, owner: &Owner) -> bool {
        self.known.lock().contains_key(owner)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.known.lock().insert(self.owner.clone(), false);
        self.ended.notify_one();
    }
}
