//! The change feed of this peer. This file writes the log, and moves the events of pins there. `members` and `copies`
//! add the events that come from checks, and `reader` streams the log.

mod copies;
mod members;
mod reader;

use crate::cluster::{ClusterConfig, Parts};
use crate::placement::Roster;
use cluster_component::component::{Consensus, StateRead};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, Entropy, in_time, sleep};
use cluster_component::rpc::Rpc;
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

pub(crate) struct Feed {
    /// How many events are kept.
    events_max: u64,
    is_follower: bool,
    ping_interval: Duration,
    rpc: Rpc,
    roster: Arc<Roster>,
    consensus: Arc<dyn Consensus>,
    state: Arc<dyn StateRead>,
    store: Arc<dyn Datastore>,
    clock: Arc<dyn Clock>,
    /// The bounds of what is written. `None`: the feed is not open.
    log: watch::Sender<Option<Log>>,
    appending: Mutex<()>,
    /// The number of events that are durable. `None`: not even the ID of the log is known to be.
    synced: Mutex<Option<u64>>,
    demand: watch::Sender<copies::Demand>,
}

impl Feed {
    pub(crate) fn new(config: &ClusterConfig, parts: &Parts, roster: Arc<Roster>) -> Self {
        Self {
            events_max: config.feed_events,
            is_follower: config.follower_mode,
            ping_interval: config.monitor_ping_interval.get(),
            rpc: parts.rpc.clone(),
            roster,
            consensus: Arc::clone(&parts.consensus),
            state: parts.consensus.state(),
            store: Arc::clone(&parts.store),
            clock: Arc::clone(&parts.clock),
            log: watch::Sender::default(),
            appending: Mutex::default(),
            synced: Mutex::default(),
            demand: watch::Sender::default(),
        }
    }

    /// Switches on the rows that are derived from pins.
    pub(crate) fn open(&self, entropy: &dyn Entropy, with_indexes: bool) -> Result<(), ClusterError> {
        let Some(store) = self.state.store() else { return Ok(()) };
        let log = Log::load(&*self.store)?;
        let end = log.map(|log| log.cursor(log.next).to_string().into_bytes());
        let batch = derived::open(&*store, self.state.digest()?, with_indexes, end.as_deref())?;
        if !batch.is_empty() {
            store.write(batch)?;
        }
        if log.is_none() {
            return Ok(self.append_to(Log { id: entropy.next_u64(), ..Log::default() }, &[], Batch::new())?);
        }
        self.log.send_replace(log);
        Ok(())
    }

    pub(crate) fn start(self: &Arc<Self>, tasks: &TaskScope) {
        if let Some(store) = self.state.store().filter(|_| self.is_open()) {
            tasks.spawn_until_stopped("feed-pins", Arc::clone(self).keep_moving_events(store));
            tasks.spawn_until_stopped("feed-members", Arc::clone(self).keep_reporting_members());
            tasks.spawn_until_stopped("feed-copies", Arc::clone(self).keep_reporting_copies());
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.log.borrow().is_some()
    }

    fn log(&self) -> Log {
        self.log.borrow().unwrap_or_default()
    }

    /// Adds events to the log, in one batch with these other rows.
    fn append(&self, entries: &[Entry], batch: Batch) -> Result<(), StoreError> {
        if entries.is_empty() {
            return if batch.is_empty() { Ok(()) } else { self.store.write(batch) };
        }
        let _one_at_a_time = lock_blocking(&self.appending);
        self.append_to(self.log(), entries, batch)
    }

    fn append_to(&self, log: Log, entries: &[Entry], mut batch: Batch) -> Result<(), StoreError> {
        let log = log.append(&*self.store, entries, self.clock.now().wall, self.events_max, &mut batch)?;
        self.store.write(batch)?;
        self.log.send_replace(Some(log));
        Ok(())
    }

    async fn keep_moving_events(self: Arc<Self>, store: Arc<dyn Datastore>) {
        let (clock, mut next_row) = (&*self.clock, 0);
        loop {
            let mut changes = self.consensus.changes().chain(futures::stream::pending());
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
        if std::ptr::addr_eq(store, &*self.store) {
            self.append(&taken.entries, taken.removal)?;
        } else {
            self.append(&taken.entries, Batch::new())?;
            store.write(taken.removal)?;
        }
        *next_row = taken.next_row;
        Ok(Some(if taken.has_more { Duration::from_millis(1) } else { MOVED_EVERY }))
    }
}
