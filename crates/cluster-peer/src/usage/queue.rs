//! Passes pins whose content has become complete to a worker.

use cluster_component::ports::{Clock, in_time};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// The most entries, of about 300 bytes each. The next pass over the pinset finds the pins that did not fit.
pub(crate) const QUEUED_MAX: usize = 50_000;

pub(crate) struct Queue<T> {
    entries: Mutex<Vec<T>>,
    has_entries: Notify,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { entries: Mutex::default(), has_entries: Notify::new() }
    }
}

impl<T> Queue<T> {
    pub(crate) fn push(&self, entry: T) {
        let mut entries = self.entries.lock();
        if entries.len() < QUEUED_MAX {
            entries.push(entry);
            self.has_entries.notify_one();
        }
    }

    pub(crate) fn take(&self) -> Vec<T> {
        std::mem::take(&mut self.entries.lock())
    }

    /// Returns when there can be entries, or after this time.
    pub(crate) async fn wait(&self, clock: &dyn Clock, most: Option<Duration>) {
        in_time(clock, most, self.has_entries.notified()).await;
    }
}
