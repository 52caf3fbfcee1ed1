//! Protects blocks that another peer has sent to a connector, until the pin that they were sent for is done. Peers that
//! add content here send all blocks first, and then pin the root. A garbage collection in between must not remove the
//! blocks: the reference would not notice that.

use crate::ports::{Clock, sleep};
use cluster_types::Cid;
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

/// The leases of finished uploads. A lease is whatever makes the collection of a connector keep their blocks.
#[derive(Debug)]
pub struct Delivered<L>(Mutex<Leases<L>>);

#[derive(Debug)]
struct Leases<L> {
    /// By the last block of each upload, which is the root, and its number.
    open: BTreeMap<(Cid, u64), Upload<L>>,
    uploads: u64,
}

#[derive(Debug)]
struct Upload<L> {
    ended: Duration,
    is_released: bool,
    lease: L,
}

impl<L> Upload<L> {
    fn kept_until(&self) -> Duration {
        self.ended + if self.is_released { KEPT_MIN } else { KEPT }
    }
}

impl<L> Default for Delivered<L> {
    fn default() -> Self {
        Self(Mutex::new(Leases { open: BTreeMap::new(), uploads: 0 }))
    }
}

impl<L> Delivered<L> {
    /// Keeps the lease of an upload that has just ended.
    pub fn keep(&self, root: Cid, lease: L, now: Duration) {
        let Leases { open, uploads } = &mut *self.0.lock();
        *uploads += 1;
        if open.len() < UPLOADS_MAX {
            open.insert((root, *uploads), Upload { ended: now, is_released: false, lease });
        }
    }

    /// Ends the oldest lease of a root that is pinned now, or unpinned.
    pub fn release(&self, root: &Cid) {
        let open = &mut self.0.lock().open;
        let mut uploads = open.range_mut((*root, 0)..=(*root, u64::MAX)).map(|(_, upload)| upload);
        if let Some(oldest) = uploads.find(|upload| !upload.is_released) {
            oldest.is_released = true;
        }
    }

    /// The leases that have not been dropped.
    pub fn leases(&self) -> Vec<L>
    where
        L: Clone,
    {
        self.0.lock().open.values().map(|upload| upload.lease.clone()).collect()
    }

    /// Returns when the leases that have been released protect nothing any more.
    pub async fn settle(&self, clock: &dyn Clock) {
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
    pub async fn watch(&self, clock: &dyn Clock) {
        loop {
            sleep(clock, LOOK_EVERY).await;
            self.drop_old(clock.now().mono);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_are_protected_until_pinned_or_expired() {
        let (delivered, at) = (Delivered::default(), Duration::from_secs);
        let [first, second] = ["bafkqaaa", "bafkqabtnn53gs3th"].map(|text| text.parse::<Cid>().expect("a CID"));
        let kept_at = |now| {
            delivered.drop_old(at(now));
            delivered.leases()
        };

        delivered.keep(first, 1, at(100));
        delivered.keep(second, 2, at(200));
        assert_eq!([kept_at(399), kept_at(400)], [vec![1, 2], vec![2]]);
        delivered.keep(second, 3, at(410));
        delivered.release(&second);
        assert_eq!(kept_at(411), [3], "that was the pin of the first upload");
        delivered.release(&second);
        assert_eq!(kept_at(412), [3], "that can have been the same pin again");
        assert_eq!(kept_at(413), [0; 0]);
    }
}
