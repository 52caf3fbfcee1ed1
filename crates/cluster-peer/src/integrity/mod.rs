//! Reads and hashes the copies of this peer, and has damaged ones repaired. The tracker does the repairs, and is reached
//! only through [`Index`].
//!
//! `damage` has the check of one copy, and what follows from it. There are six reasons for a check: `new_copy`, `new_daemon`, `unsynced`, `confirming`
//! (another peer is about to give up a copy), `scrub`, and `verifying` (a user asks).

mod confirming;
mod damage;
mod new_copy;
mod new_daemon;
mod scrub;
mod unsynced;
mod verifying;

pub(crate) use damage::NOTICED;

use crate::pintracker;
use cluster_component::component::{Consensus, IpfsConnector, StateRead};
use cluster_component::config::Live;
use cluster_component::errors::StateError;
use cluster_component::metrics::Metrics;
use cluster_component::ports::Clock;
use cluster_component::tasks::{SharedBlocking, TaskScope};
use cluster_core::tracker::machine::Event;
use cluster_core::tracker::row::Row;
use cluster_types::store::{Datastore, StoreError};
use cluster_types::{Cid, PeerId, Pin};
use confirming::{CHECKS_AT_ONCE, Checks};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use scrub::Scrub;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use unsynced::Unsynced;
use verifying::VERIFIED_AT_ONCE;

/// What the checks need from the tracker. Its methods can block.
pub(crate) trait Index: Send + Sync {
    /// The pin of a CID, if this peer should hold it.
    fn own_pin(&self, cid: &Cid) -> Result<Option<Pin>, StateError>;

    /// Whether this peer should hold a pin.
    fn is_own(&self, pin: &Pin) -> bool;

    fn row(&self, cid: &Cid) -> Result<Option<Row>, StoreError>;

    /// Whether this peer should hold a pin, or can still keep a copy for its holders.
    fn can_have(&self, pin: &Pin) -> bool {
        self.is_own(pin) || self.row(&pin.cid).map_or(true, |row| row.is_some_and(|row| row.is_surplus()))
    }

    /// Waits a moment for the changes of the pinset that this peer has missed, and returns whether it has them.
    fn catch_up(&self) -> BoxFuture<'_, bool>;

    /// Whether every pin has its row.
    fn is_complete(&self) -> bool;

    /// Takes the results of checks, and queues repairs.
    fn take(self: Arc<Self>, events: Vec<Event>) -> Result<(), StoreError>;

    /// Says that the daemon may have lost any pin.
    fn doubt_daemon(&self);
}

/// The checks of this peer's copies.
pub(crate) struct Integrity {
    me: PeerId,
    /// The tracker owns this.
    index: Weak<dyn Index>,
    connector: Arc<dyn IpfsConnector>,
    consensus: Arc<dyn Consensus>,
    state: Arc<dyn StateRead>,
    /// The peer's datastore, also if the index is in memory.
    pub(crate) durable: Arc<dyn Datastore>,
    is_index_durable: bool,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    scrub_interval: Live<Duration>,
    pub(crate) checks: Checks,
    /// Held while marks of damage are written, so that their count is exact.
    marking: Mutex<()>,
    /// The damaged copies whose marks or rows could not be written.
    unrecorded: Mutex<BTreeSet<Cid>>,
    scrub: Scrub,
    daemon_restarted: Notify,
    unsynced: Unsynced,
    /// The turns of the checks that users ask for.
    verifying: Semaphore,
    reads: SharedBlocking,
}

impl Integrity {
    pub(crate) fn new(parts: &pintracker::Parts, durable: Arc<dyn Datastore>, index: Weak<dyn Index>) -> Self {
        Self {
            me: parts.me,
            index,
            connector: Arc::clone(&parts.connector),
            consensus: Arc::clone(&parts.consensus),
            state: parts.consensus.state(),
            is_index_durable: Arc::ptr_eq(&durable, &parts.store),
            durable,
            metrics: Arc::clone(&parts.metrics),
            clock: Arc::clone(&parts.clock),
            scrub_interval: parts.scrub_interval.clone(),
            checks: Checks::default(),
            marking: Mutex::default(),
            unrecorded: Mutex::default(),
            scrub: Scrub::default(),
            daemon_restarted: Notify::new(),
            unsynced: Unsynced::default(),
            verifying: Semaphore::new(VERIFIED_AT_ONCE),
            reads: SharedBlocking::default(),
        }
    }

    pub(crate) fn start(self: &Arc<Self>, tasks: &TaskScope) {
        self.start_scrubs(tasks);
        tasks.spawn_until_stopped("tracker-daemon-id", Arc::clone(self).watch_daemon_id());
        self.doubt_unsynced();
        tasks.spawn_until_stopped("tracker-unsynced", Arc::clone(self).watch_unsynced());
        for _ in 0..CHECKS_AT_ONCE {
            tasks.spawn_until_stopped("tracker-check", Arc::clone(self).keep_checking());
        }
    }

    fn index(&self) -> Result<Arc<dyn Index>, StoreError> {
        self.index.upgrade().ok_or_else(stopped)
    }

    /// The pin of a CID if this peer should hold it, and its row.
    async fn own_pin_and_row(&self, cid: Cid) -> Result<(Option<Pin>, Option<Row>), StateError> {
        let index = self.index()?;
        let read = move || Ok((index.own_pin(&cid)?, index.row(&cid)?));
        self.reads.run(read).await.unwrap_or_else(|| Err(stopped().into()))
    }
}

fn stopped() -> StoreError {
    StoreError::Closed("the peer is starting or stopping".into())
}
