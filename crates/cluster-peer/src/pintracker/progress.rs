//! The progress of the pins in flight. It is only in memory, because it changes with every block, which would be too
//! many writes. Only the last value of each pin is written to the index, when the work ends.

use cluster_component::component::ProgressSink;
use cluster_types::{Cid, PinProgress};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The progress of each pin in flight.
#[derive(Debug, Default)]
pub(super) struct Progresses(Mutex<BTreeMap<Cid, PinProgress>>);

/// A pin in flight. Dropping this removes its progress.
#[derive(Debug)]
pub(super) struct Followed(Arc<Progresses>, Cid);

impl Progresses {
    fn entries(&self) -> MutexGuard<'_, BTreeMap<Cid, PinProgress>> {
        self.0.lock()
    }

    /// The progress of a pin. `None` if it is not in flight, or if the daemon has not reported any.
    pub(super) fn of(&self, cid: &Cid) -> Option<PinProgress> {
        self.entries().get(cid).copied()
    }

    /// Records the progress that the sink receives, until the [`Followed`] is dropped.
    pub(super) fn follow(this: &Arc<Self>, cid: Cid) -> (Followed, ProgressSink) {
        let told = Arc::downgrade(this);
        let sink = move |progress| {
            if let Some(progresses) = told.upgrade() {
                progresses.entries().insert(cid, progress);
            }
        };
        (Followed(Arc::clone(this), cid), Arc::new(sink))
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.0.entries().remove(&self.1);
    }
}
