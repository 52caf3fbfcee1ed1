//! Protects blocks that another peer has sent to this node, until the pin that they were sent for is done. Peers that
//! add content here send all blocks first, and then pin the root. A garbage collection in between must not remove the
//! blocks.

use crate::store::Lease;
use cid::Cid;
use cluster_component::ports::{Clock, sleep};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long blocks are protected if no pin arrives. It takes seconds, or longer if the cluster is busy.
const KEPT: Duration = Duration::from_secs(5 * 60);

/// How often old leases are dropped.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// How many uploads are protected at the same time. A lease takes some 200 bytes, and 8 for each block.
const UPLOADS_MAX: usize = 65_536;

/// The leases of finished uploads.
#[derive(Debug, Default)]
pub(crate) struct Delivered(Mutex<Leases>);

#[derive(Debug, Default)]
struct Leases {
    /// By the last block of each upload, which is the root, and its number. Each has the time when it ends.
    open: BTreeMap<(Cid, u64), (Duration, Lease)>,
    uploads: u64,
}

impl Delivered {
    /// Keeps the lease of an upload that has just ended.
    pub(crate) fn keep(&self, root: Cid, lease: Lease, now: Duration) {
        let Leases { open, uploads } = &mut *self.0.lock();
        *uploads += 1;
        if open.len() < UPLOADS_MAX {
            open.insert((root, *uploads), (now + KEPT, lease));
        }
    }

    /// Drops the oldest lease of a root that is pinned now, or unpinned. The tracker can be late, so a later upload of
    /// the same content can still be waiting for its own pin.
    pub(crate) fn release(&self, root: &Cid) {
        self.0.lock().open.extract_if((*root, 0)..=(*root, u64::MAX), |_, _| true).next();
    }

    fn drop_old(&self, now: Duration) {
        self.0.lock().open.retain(|_, (until, _)| *until > now);
    }

    /// Drops leases when their time is over, for as long as it is polled.
    pub(crate) async fn watch(&self, clock: &dyn Clock) {
        loop {
            sleep(clock, LOOK_EVERY).await;
            self.drop_old(clock.now().mono);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Blockstore, Limits};
    use cluster_datastore::MemoryStore;
    use std::sync::Arc;

    #[test]
    fn uploaded_blocks_are_protected_until_pinned_or_expired() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = Blockstore::open(folder.path(), Arc::new(MemoryStore::new()), Limits::NONE).expect("opened");
        let (delivered, at) = (Delivered::default(), Duration::from_secs);
        let send = |byte: u8, now| {
            let (data, lease) = (vec![byte; 1_000], store.lease());
            let cid = dag::hash::Naming::default().cid(dag::RAW, &data);
            store.put(&[(cid, data.into())]).expect("put");
            delivered.keep(cid, lease, now);
            cid
        };
        let removed = || store.collect(|_| Ok(())).expect("collected").removed;

        let (first, second) = (send(1, at(100)), send(2, at(200)));
        delivered.drop_old(at(399));
        assert_eq!(removed(), []);
        delivered.drop_old(at(400));
        assert_eq!(removed(), [first]);
        send(2, at(410));
        delivered.release(&second);
        assert_eq!(removed(), [], "that was the pin of the first upload");
        delivered.release(&second);
        assert_eq!(removed(), [second]);
    }
}
