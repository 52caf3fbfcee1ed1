//! The change feed of this peer. This file writes the log, and moves the events of pins there. `members` and `copies`
//! add the events that come from checks, and `reader` streams the log. The same move fills the `trash`, and
//! keeps the usage of users current.

mod copies;
mod members;
mod reader;
mod trash;

use crate::census::Census;
use crate::cluster::{ClusterConfig, Parts};
use crate::former;
use crate::known_damage::UNTRACED;
use crate::placement::{BATCHED_WITHIN, Roster};
use crate::usage::Ledger;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::{Consensus, PinsetChange, StateRead};
use cluster_component::config::Live;
use cluster_component::errors::ClusterError;
use cluster_component::errors::StateError;
use cluster_component::ports::{Clock, Entropy, in_time, sleep};
use cluster_component::rpc::Rpc;
use cluster_component::tasks::{TaskScope, blocking, lock_blocking};
use cluster_component::worker::{Step, Worker};
use cluster_core::feed::trash::{Trash, note_gap};
use cluster_core::feed::{Entry, Log, outbox};
use cluster_core::pinset::derived;
use cluster_types::account::Size;
use cluster_types::event::EventKind;
use cluster_types::store::{Batch, Datastore, StoreError};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// While pins change, their events are moved in groups, this often.
const MOVED_EVERY: Duration = Duration::from_millis(50);

/// The pause while more events wait.
const AT_ONCE: Duration = Duration::from_millis(1);

/// The outbox is read this often without a notification, and work is retried this long after an error.
const RETRIED_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct Feed {
    config: Live<ClusterConfig>,
    /// Whether this peer has asked the members for the settings that it has missed.
    has_settings: AtomicBool,
    ledger: Arc<Ledger>,
    is_follower: bool,
    ping_interval: Duration,
    rpc: Rpc,
    census: Census,
    roster: Arc<Roster>,
    consensus: Arc<dyn Consensus>,
    state: Arc<dyn StateRead>,
    store: Arc<dyn Datastore>,
    clock: Arc<dyn Clock>,
    /// The bounds of what is written. `None`: the feed is not open.
    log: watch::Sender<Option<Log>>,
    appending: Mutex<()>,
    /// The next row of the outbox. Held while events are moved, or the trash is changed.
    next_row: Mutex<u64>,
    /// The number of events that are durable. `None`: not even the ID of the log is known to be.
    synced: Mutex<Option<u64>>,
    demand: watch::Sender<copies::Demand>,
}

impl Feed {
    pub(crate) fn new(config: &ClusterConfig, parts: &Parts, roster: Arc<Roster>, ledger: Arc<Ledger>) -> Self {
        Self {
            config: parts.settings.follow(config),
            has_settings: AtomicBool::new(false),
            ledger,
            is_follower: config.follower_mode,
            ping_interval: config.monitor_ping_interval.get(),
            rpc: parts.rpc.clone(),
            census: parts.census(),
            roster,
            consensus: Arc::clone(&parts.consensus),
            state: parts.consensus.state(),
            store: Arc::clone(&parts.store),
            clock: Arc::clone(&parts.clock),
            log: watch::Sender::default(),
            appending: Mutex::default(),
            next_row: Mutex::default(),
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
        self.ledger.open(batch.is_empty())?;
        if !batch.is_empty() {
            store.write(batch)?;
        }
        if log.is_none() {
            let mut batch = Batch::new();
            // After the loss of the datastore or a cleanup, the daemon has content of pins that this trash has never seen.
            if UNTRACED.get(&*self.store)? == Some(true) || former::since(&*self.store)?.is_some() {
                note_gap(&*self.store, self.clock.now().wall, &mut batch)?;
            }
            return Ok(self.append_to(Log { id: entropy.next_u64(), ..Log::default() }, &[], batch)?);
        }
        self.log.send_replace(log);
        Ok(())
    }

    pub(crate) fn start(self: &Arc<Self>, tasks: &TaskScope) {
        if let Some(store) = self.state.store().filter(|_| self.is_open()) {
            let retries = Backoff::fixed(RETRIED_AFTER);
            let events = PinEvents { feed: Arc::clone(self), store, next: NextMove::After(Duration::ZERO) };
            tasks.spawn_worker("feed-pins", &self.clock, retries, Box::new(events));
            tasks.spawn_worker("feed-members", &self.clock, retries, Box::new(members::MemberEvents::new(self)));
            let record = tasks.workers().add("feed-copies", &self.clock);
            tasks.spawn_until_stopped("feed-copies", Arc::clone(self).keep_reporting_copies(record));
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.log.borrow().is_some()
    }

    /// Until this is called, nothing leaves the trash: a setting that this peer has missed can keep it for longer.
    pub(crate) fn note_settings(&self) {
        self.has_settings.store(true, Ordering::Relaxed);
    }

    /// A follower cannot restore anything.
    pub(crate) fn trash_retention(&self) -> Duration {
        if self.is_follower { Duration::ZERO } else { self.config.get().trash_retention.get() }
    }

    /// For how long a removal stays in any case, and at most. Next to an open batch, collections need the latest ones.
    fn removals_kept(&self) -> Range<Duration> {
        let least = if self.roster.can_have_open_batches() { BATCHED_WITHIN } else { Duration::ZERO };
        least..self.trash_retention().max(least)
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
        let log =
            log.append(&*self.store, entries, self.clock.now().wall, self.config.get().feed_events, &mut batch)?;
        self.store.write(batch)?;
        self.log.send_replace(Some(log));
        Ok(())
    }

    /// Returns when the trash and the usage include all changes that were acknowledged.
    pub(crate) async fn catch_up(&self) -> Result<(), ClusterError> {
        let Some(store) = self.state.store().filter(|_| self.is_open()) else { return Ok(()) };
        // Without a leader, what this peer has is still worth showing.
        let _perhaps_behind = in_time(&*self.clock, Duration::from_secs(2), self.consensus.wait_for_sync()).await;
        while blocking(|| self.move_events(&*store))? == Some(AT_ONCE) {
            sleep(&*self.clock, AT_ONCE).await;
        }
        Ok(())
    }

    /// Returns the pause before the next move; `None` if there were no events.
    fn move_events(&self, store: &dyn Datastore) -> Result<Option<Duration>, StateError> {
        let mut next_row = lock_blocking(&self.next_row);
        if self.has_settings.load(Ordering::Relaxed) {
            self.trim_trash()?;
        }
        let mut taken = outbox::take(store, *next_row)?;
        if taken.removal.is_empty() {
            return Ok(None);
        }
        let of_users = taken.entries.iter().filter(|entry| entry.owner.user_name().is_some());
        self.ledger.count(of_users.filter_map(|entry| Some((entry.cid?, Size::default()))))?;
        let mut batch = Batch::new();
        let has_trash = !self.removals_kept().end.is_zero();
        let is_unrecorded =
            |entry: &Entry| entry.kind == EventKind::PinsetReplaced || !has_trash && !entry.removed.is_empty();
        if taken.entries.iter().any(is_unrecorded) {
            note_gap(&*self.store, self.clock.now().wall, &mut batch)?;
        }
        if has_trash {
            Trash::load(&*self.store)?.add(&*self.store, &mut taken.entries, self.clock.now().wall, &mut batch)?;
        }
        taken.entries.iter_mut().for_each(|entry| entry.removed.clear());
        // The outbox of `mapstate` is in another datastore, which a crash empties.
        if std::ptr::addr_eq(store, &*self.store) {
            batch.changes.extend(taken.removal.changes);
            self.append(&taken.entries, batch)?;
        } else {
            self.append(&taken.entries, batch)?;
            store.write(taken.removal)?;
        }
        *next_row = taken.next_row;
        Ok(Some(if taken.has_more { AT_ONCE } else { MOVED_EVERY }))
    }
}

/// Moves the events of pins from the outbox to the log.
struct PinEvents {
    feed: Arc<Feed>,
    /// The datastore of the outbox.
    store: Arc<dyn Datastore>,
    next: NextMove,
}

enum NextMove {
    After(Duration),
    AtChange(BoxStream<'static, PinsetChange>),
}

#[async_trait]
impl Worker for PinEvents {
    async fn wait(&mut self) {
        let clock = &*self.feed.clock;
        // The subscription ends with the wait, so that changes do not queue up for it.
        match std::mem::replace(&mut self.next, NextMove::After(Duration::ZERO)) {
            NextMove::After(pause) => sleep(clock, pause).await,
            NextMove::AtChange(changes) => {
                drop(in_time(clock, RETRIED_AFTER, changes.chain(stream::pending()).next()).await)
            }
        }
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        // It subscribes first, so that no change falls between the move and the wait.
        let changes = self.feed.consensus.changes();
        let pause = blocking(|| self.feed.move_events(&*self.store))?;
        self.next = pause.map_or(NextMove::AtChange(changes), NextMove::After);
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot write the change feed, retrying");
    }
}
