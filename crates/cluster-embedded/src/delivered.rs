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

/// How long they are protected in any case. By then their sender has reported its pin. A pin or unpin that the tracker
/// brings in that time can be that of an earlier upload of the same content.
const KEPT_MIN: Duration = Duration::from_secs(3);

/// How often old leases are dropped.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// How many uploads are protected at the same time. A lease takes some 200 bytes, and 8 for each block.
const UPLOADS_MAX: usize = 65_536;

/// The leases of finished uploads.
#[derive(Debug, Default)]
pub(crate) struct Delivered(Mutex<Leases>);

#[derive(Debug, Default)]
struct Leases {
    /// By the last block of each upload, which is the root, and its number.
    open: BTreeMap<(Cid, u64), Upload>,
    uploads: u64,
}

#[derive(Debug)]
struct Upload {
    ended: Duration,
    is_released: bool,
    _lease: Lease,
}

impl Upload {
    fn kept_until(&self) -> Duration {
        self.ended + if self.is_released { KEPT_MIN } else { KEPT }
    }
}

impl Delivered {
    /// Keeps the lease of an upload that has just ended.
    pub(crate) fn keep(&self, root: Cid, lease: Lease, now: Duration) {
        let Leases { open, uploads } = &mut *self.0.lock();
        *uploads += 1;
        if open.len() < UPLOADS_MAX {
            open.insert((root, *uploads), Upload { ended: now, is_released: false, _lease: lease });
        }
    }

    /// Ends the oldest lease of a root that is pinned now, or unpinned.
    pub(crate) fn release(&self, root: &Cid) {
        let open = &mut self.0.lock().open;
        let mut uploads = open.range_mut((*root, 0)..=(*root, u64::MAX)).map(|(_, upload)| upload);
        if let Some(oldest) = uploads.find(|upload| !upload.is_released) {
            oldest.is_released = true;
        }
    }

    /// Returns when the leases that have been released protect nothing any more.
    pub(crate) async fn settle(&self, clock: &dyn Clock) {
        let last = self.0.lock().open.values().filter(|upload| upload.is_released).map(Upload::kept_until).max();
        if let Some(rest) = last.and_then(|last| last.checked_sub(clock.now().mono)) {
            sleep(clock, rest).await;
        }
        self.drop_old(clock.now().mono);
    }

    fn drop_old(&self, now: Duration) {
        self.0.lock().open.retain(|_, upload| upload.kept_until() > now);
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
        delivered.drop_old(at(411));
        assert_eq!(removed(), [], "that was the pin of the first upload");
        delivered.release(&second);
        delivered.drop_old(at(412));
        assert_eq!(removed(), [], "that can have been the same pin again");
        delivered.drop_old(at(413));
        assert_eq!(removed(), [second]);
    }
}
