//! The thread that owns the replica. It combines all local changes that wait, a group, into one update, writes and syncs
//! it once, and only then acknowledges the changes. While one sync is under way, the next group collects changes: so a
//! busy peer writes large updates, and an idle one answers at once. It is the only writer of the
//! pinset, so it can judge [decisions](Decision) and write them in one step.

mod stepping;

pub use self::stepping::new_author;
use crate::announcing::Announcements;
use crate::calling::Call;
use crate::fetching::Want;
use crate::following::Following;
use crate::graph;
use crate::open_batch::OpenBatch;
use crate::shared::Shared;
use cluster_component::backoff::Backoff;
use cluster_component::burst::Rarely;
use cluster_component::component::{Decision, Draft, PinsetChange, StateRead, Verdict};
use cluster_component::errors::{ConsensusError, StateError};
use cluster_component::metrics::Metrics;
use cluster_component::ports::{Clock, Entropy, in_time};
use cluster_core::crdt::set::message::{Reply, Request};
use cluster_core::crdt::set::{Goal, Space};
use cluster_core::crdt::{Event, Halt, Replica, ReplicaError, Settings};
use cluster_types::store::{Datastore, StoreError};
use cluster_types::{Cid, Time};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{broadcast, mpsc, oneshot};

/// The most changes in one group.
const GROUP_MAX: usize = 10_000;

/// While this peer is behind others, their changes are synced after this time, all at once. They can wait,
/// because they are not acknowledged to anybody.
const SETTLE_AFTER: Duration = Duration::from_millis(50);

/// If this many changes of other peers wait for a sync, they are synced at once.
const PENDING_MAX: usize = 20_000;

/// The wait before a failed store is retried, unless a local change tries it earlier. It doubles with each failure,
/// up to the maximum.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Sends the result of an order to its caller.
pub(crate) type Answer = oneshot::Sender<Result<Vec<Verdict>, ConsensusError>>;

/// Sends the reply to the request of another peer.
type ReplyTo = oneshot::Sender<Result<Reply, StoreError>>;

/// A request to the writer.
pub(crate) enum Order {
    /// Apply these decisions, and answer once they are durable.
    Decide(Vec<Decision>, Answer),
    /// Pass this event, which comes from another peer or from the clock, to the replica.
    Event(Box<Event>),
    /// Answer the request of another peer.
    Serve(Space, Box<Request>, ReplyTo),
    /// Answer whether the replica has reached this goal.
    Compare(Arc<Goal>, oneshot::Sender<bool>),
    /// Announce what this peer has: to new peers, or at the regular time.
    Announce { is_greeting: bool },
    /// Write the changes that came before, and end.
    Stop,
}

impl Order {
    pub(crate) fn event(event: Event) -> Self {
        Self::Event(Box::new(event))
    }
}

/// Sends orders to the writer. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Orders {
    pub(crate) queue: mpsc::Sender<Order>,
    /// Counts how many orders wait.
    pub(crate) metrics: Arc<Metrics>,
}

impl Orders {
    /// Sends an order when the queue has room. It is dropped if the writer has ended.
    pub(crate) async fn send(&self, order: Order) {
        if let Ok(room) = self.queue.reserve().await {
            self.metrics.writer_queue.add(1);
            room.send(order);
        }
    }

    /// Sends an order. If the queue is full, the order is returned in the error.
    pub(crate) fn try_send(&self, order: Order) -> Result<(), TrySendError<Order>> {
        // Count the order before the writer can take it, so that the count is never negative.
        self.metrics.writer_queue.add(1);
        self.queue.try_send(order).inspect_err(|_| self.metrics.writer_queue.add(-1))
    }
}

/// The writer's outputs to the network.
#[derive(Clone)]
pub(crate) struct Outbound {
    /// The announcements of the progress, and of the bridge's heads.
    pub(crate) progress: Arc<Announcements>,
    pub(crate) heads: Arc<Announcements>,
    /// The requests for other peers: at most two for each at a time.
    pub(crate) calls: mpsc::UnboundedSender<Call>,
    /// The blocks to fetch. The channel has no limit of its own, but the replica wants only so many at a time.
    pub(crate) fetch: mpsc::UnboundedSender<Want>,
}

/// Owns the replica. Everything else uses it by [`Orders`].
pub(crate) struct Writer {
    store: Arc<dyn Datastore>,
    /// Reads the pinset in that store.
    state: Arc<dyn StateRead>,
    replica: Replica,
    /// All times here are its monotonic ones.
    clock: Arc<dyn Clock>,
    orders: mpsc::Receiver<Order>,
    /// Publishes the changes of the pinset.
    changes: broadcast::Sender<PinsetChange>,
    outbound: Outbound,
    /// It is merged before any other change.
    open_batch: OpenBatch,
    /// The requests of other peers in this turn.
    requests: Vec<(Space, Request, ReplyTo)>,
    /// Since when the store has something that is written but not synced.
    unsynced_since: Option<Duration>,
    /// The changes of the pinset that are not synced yet. They are published after the sync: daemons act on them, and a
    /// crash of this peer does not undo what a daemon has done.
    unsynced_changes: Vec<(Cid, Option<Vec<u8>>)>,
    /// When a failed store is retried, unless a local change tries it earlier; `None` if it works. Until it works
    /// again, events of other peers are ignored.
    retry_at: Option<Duration>,
    /// The wait after the next failure.
    retries: Backoff,
    /// Measures how far this peer is behind the others.
    following: Following,
    /// Limits the log lines about what other peers have sent.
    complaint: Rarely,
    /// Whether the replica must be loaded again before it is used, and when it was last used.
    is_stale: bool,
    last_used: Time,
    /// Whether the store is marked dirty: blocks may be missing below the heads. The mark is removed once none is
    /// missing.
    dirty: bool,
    entropy: Arc<dyn Entropy>,
    shared: Arc<Shared>,
}

/// What a [`Writer`] needs to run.
pub(crate) struct WriterParts {
    pub(crate) store: Arc<dyn Datastore>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) orders: mpsc::Receiver<Order>,
    pub(crate) changes: broadcast::Sender<PinsetChange>,
    pub(crate) outbound: Outbound,
    pub(crate) state: Arc<dyn StateRead>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) settings: Settings,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) shared: Arc<Shared>,
}

impl Writer {
    /// Loads the replica from the store. Requests the blocks again that it still wanted when the peer stopped.
    pub(crate) fn open(parts: WriterParts) -> Result<Self, ReplicaError> {
        let WriterParts { store, clock, orders, changes, outbound, state, metrics, settings, entropy, shared } = parts;
        Halt::check(&*store)?;
        let replica = Replica::load(&*store, settings, new_author(&*entropy, &*clock), clock.now())?;
        for wanted in replica.walks().wanted() {
            let _peer_is_alone = outbound.fetch.send(Want::new(wanted, Vec::new()));
        }
        let mut this = Self {
            open_batch: OpenBatch::load(&*store)?,
            entropy,
            shared,
            dirty: graph::is_dirty(&*store)?,
            store,
            replica,
            orders,
            changes,
            outbound,
            state,
            requests: Vec::new(),
            unsynced_since: None,
            unsynced_changes: Vec::new(),
            retry_at: None,
            retries: Backoff::new(RETRY_MIN, RETRY_MAX),
            following: Following::new(metrics),
            complaint: Rarely::default(),
            is_stale: false,
            last_used: clock.now(),
            clock,
        };
        // Reads must work on a full disk, so a failure is retried later.
        this.commit(Vec::new());
        Ok(this)
    }

    /// Runs until it gets [`Order::Stop`], or until all [`Orders`] are dropped.
    ///
    /// It waits for the disk, so it needs a thread of its own.
    pub(crate) async fn run(mut self) {
        self.repair_if_dirty();
        loop {
            let first = self.next_order().await;
            if self.turn(first) {
                return;
            }
            if self.is_due(self.settles_at()) {
                self.settle();
            }
        }
    }

    /// Waits for the next order. Returns `None` if something else is due first.
    async fn next_order(&mut self) -> Option<Order> {
        let due = self.settles_at().into_iter().chain(self.works_at()).min();
        // A timer takes up to a millisecond, even if its time has come.
        if self.is_due(due) {
            return self.orders.try_recv().ok();
        }
        let wait = due.map(|due| due.saturating_sub(self.now()));
        Some(in_time(&*self.clock, wait, self.orders.recv()).await?.unwrap_or(Order::Stop))
    }

    fn now(&self) -> Duration {
        self.clock.now().mono
    }

    fn is_due(&self, at: Option<Duration>) -> bool {
        at.is_some_and(|at| at <= self.now())
    }

    fn note_unsynced(&mut self) {
        self.unsynced_since.get_or_insert_with(|| self.clock.now().mono);
    }

    /// When to call [`settle`](Self::settle), unless an order leads to it earlier.
    fn settles_at(&self) -> Option<Duration> {
        self.retry_at.or_else(|| self.unsynced_since.map(|since| since + SETTLE_AFTER))
    }

    /// When the replica has something to do. It does that page by page, between orders.
    fn works_at(&self) -> Option<Duration> {
        self.replica.due_at().filter(|_| self.retry_at.is_none())
    }

    /// Looks for missing blocks if the store is marked dirty.
    fn repair_if_dirty(&mut self) {
        if !self.dirty {
            return;
        }
        tracing::info!("the pinset is marked dirty: checking for missing blocks");
        match self.step(Event::Repair) {
            Ok(()) => self.mark_clean_if_whole(),
            Err(error) => tracing::error!(%error, "cannot check the pinset for missing blocks"),
        }
    }

    /// Removes the mark once no block is missing. If a crash comes first, the next start looks for missing blocks
    /// again.
    fn mark_clean_if_whole(&mut self) {
        let walks = self.replica.walks();
        if !self.dirty || self.retry_at.is_some() || walks.is_repairing() || walks.is_walking() {
            return;
        }
        match self.sync().and_then(|()| graph::mark(&*self.store, false)) {
            Ok(()) => {
                self.dirty = false;
                tracing::info!("no blocks are missing: marking the pinset clean");
            }
            Err(error) => {
                tracing::error!(%error, "cannot mark the pinset clean");
                self.note_failure();
            }
        }
    }

    /// Handles an order and those that wait behind it, and does what is due. Returns whether to stop.
    fn turn(&mut self, first: Option<Order>) -> bool {
        let Turn { group, events, stop } = self.gather(first);
        if !group.is_empty() || self.retry_at.is_none() {
            self.commit(group);
        }
        for (space, request, reply) in std::mem::take(&mut self.requests) {
            let _gave_up = reply.send(self.answer(space, request));
        }
        for event in events {
            self.apply(event);
        }
        if !stop && self.is_due(self.works_at()) {
            self.apply(Event::Work);
        }
        // Rows that change no pin share the next sync, so that an edit need not wait for two.
        let pending = self.unsynced_changes.len();
        let is_enough = pending >= PENDING_MAX || pending > 0 && self.replica.behind_since().is_none();
        if stop || self.retry_at.is_none() && (is_enough || self.unsynced_since.is_none()) {
            self.settle();
        }
        self.shared.set_history(self.replica.history(self.clock.now().wall));
        self.mark_clean_if_whole();
        stop
    }

    /// Syncs the store, so that the changes of other peers are durable, and publishes them.
    fn settle(&mut self) {
        if let Err(error) = self.reload_after_failure().and_then(|()| self.sync()) {
            tracing::error!(%error, "cannot persist changes from other peers");
            self.note_failure();
            return;
        }
        self.following.report(self.replica.behind_since(), self.replica.pin_count(), self.now());
    }

    /// Takes all orders that wait, up to a limit.
    fn gather(&mut self, first: Option<Order>) -> Turn {
        let mut turn = Turn::default();
        let mut next = first;
        while let Some(order) = next {
            self.following.metrics().writer_queue.add(-1);
            match order {
                Order::Decide(decisions, answer) => turn.group.push((decisions, answer)),
                Order::Event(event) => turn.events.push(*event),
                Order::Serve(space, request, reply) => self.requests.push((space, *request, reply)),
                Order::Announce { is_greeting } => self.announce(is_greeting),
                Order::Compare(goal, answer) => drop(answer.send(!self.is_stale && self.replica.has_reached(&goal))),
                Order::Stop => turn.stop = true,
            }
            if turn.stop || turn.group.len().max(turn.events.len()) >= GROUP_MAX {
                break;
            }
            next = self.orders.try_recv().ok();
        }
        turn
    }

    /// Writes a group: one step, one batch, one sync, and then the answers.
    fn commit(&mut self, group: Vec<(Vec<Decision>, Answer)>) {
        if group.is_empty() && self.open_batch.edits.is_empty() {
            return;
        }
        let (orders, answers): (Vec<_>, Vec<_>) = group.into_iter().unzip();
        let results = match self.judge_and_write(orders) {
            Ok(verdicts) => verdicts.into_iter().map(Ok).collect(),
            Err(error) => {
                tracing::error!(%error, pins = answers.len(), "cannot persist pinset changes");
                vec![Err(error); answers.len()]
            }
        };
        for (answer, result) in answers.into_iter().zip(results) {
            let _gave_up = answer.send(result); // The caller may be gone.
        }
    }

    fn judge_and_write(&mut self, orders: Vec<Vec<Decision>>) -> Result<Vec<Vec<Verdict>>, ConsensusError> {
        // A store that has failed can lose what was not synced when it is opened again.
        self.reload_after_failure().inspect_err(|_| self.note_failure())?;
        let mut draft = Draft::new(&*self.state);
        draft.add(Decision::unconditional(self.open_batch.edits.clone()))?;
        let judge = |decisions: Vec<Decision>| decisions.into_iter().map(|decision| draft.add(decision)).collect();
        let verdicts: Result<_, StateError> = orders.into_iter().map(judge).collect();
        let edits = draft.into_edits();
        let verdicts = verdicts.inspect_err(|_| self.note_failure())?;
        self.step(Event::Local(edits))?;
        Ok(verdicts)
    }
}

/// The orders that are handled together.
#[derive(Default)]
struct Turn {
    /// Local changes, which become one update.
    group: Vec<(Vec<Decision>, Answer)>,
    events: Vec<Event>,
    stop: bool,
}

#[cfg(test)]
mod tests;
