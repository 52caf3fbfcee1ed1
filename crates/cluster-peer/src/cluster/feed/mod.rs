//! The change feed of this peer. This file writes the log, and moves the events of pins there. `members` and `copies` add the
//! events that come from checks, and `reader` streams the log.

mod copies;
mod members;
mod reader;

use super::MainCluster;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Entropy, in_time, sleep};
use cluster_component::tasks::{TaskScope, blocking, lock_blocking};
use cluster_core::feed::{Entry, Log, outbox};
use cluster_core::pinset::derived;
use cluster_types::store::{Batch, Datastore, StoreError};
use futures::StreamExt;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// While pins change, their events are moved in groups, this often.
const MOVED_EVERY: Duration = Duration::from_millis(50);

/// The outbox is read this often without a notification, and work is retried this long after an error.
const RETRIED_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Feed {
    /// The bounds of what is written. `None`: the feed is not open.
    log: watch::Sender<Option<Log>>,
    appending: Mutex<()>,
    /// The number of events that are durable. `None`: not even the ID of the log is known to be.
    synced: Mutex<Option<u64>>,
    demand: watch::Sender<copies::Demand>,
}

impl MainCluster {
    /// Switches on the rows that are derived from pins: the search indexes and the change feed. Call it before the
    /// consensus starts.
    ///
    /// # Errors
    /// When the datastore fails. The peer works without a feed then.
    pub fn open_feed(&self, entropy: &dyn Entropy) -> Result<(), ClusterError> {
        let Some(store) = self.state.store() else { return Ok(()) };
        let log = Log::load(&*self.parts.store)?;
        let end = log.map(|log| log.cursor(log.next).to_string().into_bytes());
        let batch = derived::open(&*store, self.state.digest()?, !self.config.disable_search_indexes, end.as_deref())?;
        if !batch.is_empty() {
            store.write(batch)?;
        }
        if log.is_none() {
            return Ok(self.append_to(Log { id: entropy.next_u64(), ..Log::default() }, &[], Batch::new())?);
        }
        self.feed.log.send_replace(log);
        Ok(())
    }

    pub(super) fn start_feed(self: &Arc<Self>, tasks: &TaskScope) {
        if let Some(store) = self.state.store().filter(|_| self.is_feed_open()) {
            tasks.spawn_until_stopped("feed-pins", Arc::clone(self).keep_moving_events(store));
            tasks.spawn_until_stopped("feed-members", Arc::clone(self).keep_reporting_members());
            tasks.spawn_until_stopped("feed-copies", Arc::clone(self).keep_reporting_copies());
        }
    }

    pub(super) fn is_feed_open(&self) -> bool {
        self.feed.log.borrow().is_some()
    }

    fn log(&self) -> Log {
        self.feed.log.borrow().unwrap_or_default()
    }

    /// Adds events to the log, in one batch with these other rows.
    fn append(&self, entries: &[Entry], batch: Batch) -> Result<(), StoreError> {
        if entries.is_empty() {
            return if batch.is_empty() { Ok(()) } else { self.parts.store.write(batch) };
        }
        let _one_at_a_time = lock_blocking(&self.feed.appending);
        self.append_to(self.log(), entries, batch)
    }

    fn append_to(&self, log: Log, entries: &[Entry], mut batch: Batch) -> Result<(), StoreError> {
        let log =
            log.append(&*self.parts.store, entries, self.parts.clock.now().wall, self.config.feed_events, &mut batch)?;
        self.parts.store.write(batch)?;
        self.feed.log.send_replace(Some(log));
        Ok(())
    }

    async fn keep_moving_events(self: Arc<Self>, store: Arc<dyn Datastore>) {
        let (clock, mut next_row) = (&*self.parts.clock, 0);
        loop {
            let mut changes = self.parts.consensus.changes().chain(futures::stream::pending());
            let pause = blocking(|| self.move_events(&*store, &mut next_row)).unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot write the change feed, retrying");
                Some(RETRIED_AFTER)
            });
            match pause {
                Some(pause) => sleep(clock, pause).await,
                None => drop(in_time(clock, RETRIED_AFTER, changes.next()).await),
            }
        }
    }

    /// Returns the pause before the next move; `None` if there were no events.
    fn move_events(&self, store: &dyn Datastore, next_row: &mut u64) -> Result<Option<Duration>, StoreError> {
        let taken = outbox::take(store, *next_row)?;
        if taken.removal.is_empty() {
            return Ok(None);
        }
        // The outbox of `mapstate` is in another datastore, which a crash empties.
        if std::ptr::addr_eq(store, &*self.parts.store) {
            self.append(&taken.entries, taken.removal)?;
        } else {
            self.append(&taken.entries, Batch::new())?;
            store.write(taken.removal)?;
        }
        *next_row = taken.next_row;
        Ok(Some(if taken.has_more { Duration::from_millis(1) } else { MOVED_EVERY }))
    }
}
