//! Counts the uploads to this peer. The pin of an upload comes only after its end.

use cluster_component::ports::Clock;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The time within which the pin of an upload comes.
const PINNED_AFTER: Duration = Duration::from_secs(10);

/// How many are under way, and until when the pin of the last one can come.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uploads(Arc<Mutex<(usize, Duration)>>);

/// An upload that has not ended.
pub(crate) struct Upload {
    uploads: Uploads,
    clock: Arc<dyn Clock>,
}

impl Uploads {
    pub(crate) fn begin(&self, clock: Arc<dyn Clock>) -> Upload {
        self.0.lock().0 += 1;
        Upload { uploads: self.clone(), clock }
    }

    /// Whether an upload has not ended, or had only just ended at this time, or has ended since.
    pub(super) fn went_on_since(&self, time: Duration) -> bool {
        let (count, ended) = *self.0.lock();
        count > 0 || time < ended
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let mut uploads = self.uploads.0.lock();
        *uploads = (uploads.0 - 1, self.clock.now().mono + PINNED_AFTER);
    }
}
