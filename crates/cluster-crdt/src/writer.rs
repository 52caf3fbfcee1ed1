//! The thread that owns the replica. It combines all local changes that wait, a group, into one delta, writes and syncs
//! it once, and only then acknowledges the changes. While one sync is under way, the next group collects changes: so a
//! busy peer writes large deltas, and an idle one answers at once. With the section `batching` a group stays open for
//! longer, and its changes are acknowledged before it closes (`promised`).

mod compacting;

pub(crate) use self::compacting::Compacting;

use crate::announcing::Announcements;
use crate::fetching::Want;
use crate::following::Following;
use crate::graph;
use crate::promised::Promised;
use cluster_component::burst::Rarely;
use cluster_component::component::PinsetChange;
use cluster_component::errors::ConsensusError;
use cluster_component::metrics::Metrics;
use cluster_component::ports::{Clock, in_time};
use cluster_core::crdt::agreement::{Peers, Report};
use cluster_core::crdt::{Change, Effect, Event, LocalChange, Replica, ReplicaError};
use cluster_types::store::{Batch, Datastore, StoreError};
use cluster_types::{PeerId, Pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{broadcast, mpsc, oneshot};

/// The most changes in one group.
const GROUP_MAX: usize = 10_000;

/// While blocks of other peers are being fetched, their changes are synced after this time, all at once. They can wait,
/// because they are not acknowledged to anybody.
const SETTLE_AFTER: Duration = Duration::from_millis(50);

/// If this many changes of other peers wait for a sync, they are synced at once.
const PENDING_MAX: usize = 20_000;

/// The wait before a failed store is retried, unless a local change tries it earlier. It doubles with each failure,
/// up to the maximum.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Sends the result of an order to its caller.
pub(crate) type Answer = oneshot::Sender<Result<(), ConsensusError>>;

/// A request to the writer.
pub(crate) enum Order {
    /// Make this change, and answer once it is durable.
    Change(LocalChange, Answer),
    /// Pass this event, which comes from another peer or from the clock, to the replica.
    Event(Event),
    /// Take note of another peer's report on its history.
    Report(PeerId, Box<Report>),
    /// These are the other peers now: decide about compaction, and publish a report.
    Round(Box<Peers>),
    /// Close the group now, and answer once everything that was acknowledged is in the pinset.
    Close(Answer),
    /// Close the open group, and end.
    Stop,
}

/// Sends orders to the writer. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Orders {
    pub(crate) queue: mpsc::Sender<Order>,
    /// Counts how many orders wait.
    pub(crate) metrics: Arc<Metrics>,
}

impl Orders {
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
    /// Heads to announce.
    pub(crate) announce: Arc<Announcements>,
    /// The blocks to fetch. The channel has no limit of its own, but the replica wants only so many at a time.
    pub(crate) fetch: mpsc::UnboundedSender<Want>,
}

/// When a group closes: once it has this many changes, or once its first change is this old. Section `batching`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Grouping {
    pub(crate) size: usize,
    pub(crate) age: Duration,
}

/// Owns the replica. Everything else uses it by [`Orders`].
pub(crate) struct Writer {
    store: Arc<dyn Datastore>,
    replica: Replica,
    /// All times here are its monotonic ones.
    clock: Arc<dyn Clock>,
    orders: mpsc::Receiver<Order>,
    /// Publishes the changes of the pinset.
    changes: broadcast::Sender<PinsetChange>,
    outbound: Outbound,
    grouping: Option<Grouping>,
    /// Local changes that become one delta when the group closes. Those that are acknowledged already come first.
    group: Vec<Waiting>,
    /// The rows of the changes that are acknowledged already.
    promised: Promised,
    /// Callers who want the group to be closed now.
    closers: Vec<Answer>,
    /// Since when the store has something that is written but not synced.
    unsynced_since: Option<Duration>,
    /// The changes of the pinset that are not synced yet. They are published after the sync: daemons act on them, and a
    /// crash of this peer does not undo what a daemon has done.
    unsynced_changes: Vec<Change>,
    /// The heads of a compaction that are announced after the next sync.
    unsynced_heads: Vec<Effect>,
    /// When a failed store is retried, unless a local change tries it earlier; `None` if it works. Until it works
    /// again, events of other peers are ignored, and the replica in memory may be ahead of the store.
    retry_at: Option<Duration>,
    /// The wait after the next failure.
    retry_wait: Duration,
    /// Measures how far this peer is behind the others.
    following: Following,
    /// Limits the log lines about heads that nobody has.
    missing_log: Rarely,
    /// Limits the log lines about invalid blocks.
    refused_log: Rarely,
    /// Whether the store is marked dirty: blocks may be missing below the heads. The mark is removed once none is
    /// missing.
    dirty: bool,
    compacting: Compacting,
}

/// What a [`Writer`] needs to run.
pub(crate) struct WriterParts {
    pub(crate) store: Arc<dyn Datastore>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) orders: mpsc::Receiver<Order>,
    pub(crate) changes: broadcast::Sender<PinsetChange>,
    pub(crate) outbound: Outbound,
    pub(crate) grouping: Option<Grouping>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) compacting: Compacting,
}

impl Writer {
    /// Loads the replica from the store. Requests the blocks again that it still wanted when the peer stopped.
    pub(crate) fn open(parts: WriterParts) -> Result<Self, ReplicaError> {
        let WriterParts { store, clock, orders, changes, outbound, grouping, metrics, compacting } = parts;
        let since = clock.now().mono;
        let replica = Replica::load(&*store)?;
        for wanted in replica.wanted() {
            let _peer_is_alone = outbound.fetch.send(Want::new(wanted, Vec::new()));
        }
        let (promised, acknowledged) = Promised::load(&*store)?;
        let mut writer = Self {
            compacting,
            dirty: graph::is_dirty(&*store)?,
            store,
            replica,
            orders,
            changes,
            outbound,
            grouping,
            group: acknowledged.into_iter().map(|change| Waiting { since, change, answer: None }).collect(),
            promised,
            closers: Vec::new(),
            unsynced_since: None,
            unsynced_changes: Vec::new(),
            unsynced_heads: Vec::new(),
            retry_at: None,
            retry_wait: RETRY_MIN,
            following: Following::new(metrics, Arc::clone(&clock)),
            clock,
            missing_log: Rarely::default(),
            refused_log: Rarely::default(),
        };
        writer.start_stamping();
        Ok(writer)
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
        let due = self.group_closes_at().into_iter().chain(self.settles_at()).chain(self.compacts_at()).min();
        // A timer takes up to a millisecond, even if its time has come.
        if self.is_repairing() || self.is_due(due) {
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

    /// When the open group closes; `None` if it is empty.
    fn group_closes_at(&self) -> Option<Duration> {
        let first = self.group.first()?;
        let closes = match self.grouping {
            Some(grouping) if !self.is_full() => first.since + grouping.age,
            _ => first.since,
        };
        // When the store has failed, a caller who waits for an answer is to get the error at once. Changes that are
        // acknowledged already wait until the store is retried.
        Some(self.retry_at.filter(|_| first.answer.is_none()).map_or(closes, |retry_at| closes.max(retry_at)))
    }

    fn is_full(&self) -> bool {
        self.group.len() >= self.grouping.map_or(GROUP_MAX, |grouping| grouping.size.min(GROUP_MAX))
    }

    /// When to call [`settle`](Self::settle), unless an order leads to it earlier.
    fn settles_at(&self) -> Option<Duration> {
        self.retry_at.or_else(|| self.unsynced_since.map(|since| since + SETTLE_AFTER))
    }

    /// Whether a repair is under way. Its steps are made between orders.
    fn is_repairing(&self) -> bool {
        self.retry_at.is_none() && self.replica.is_repairing()
    }

    /// Looks for missing blocks if the store is marked dirty.
    fn repair_if_dirty(&mut self) {
        if !self.dirty {
            return;
        }
        tracing::info!("the pinset is marked dirty: checking for missing blocks");
        match self.step(Event::Repair) {
            Ok(effects) => {
                self.carry_out(effects);
                self.mark_clean_if_whole();
            }
            Err(error) => tracing::error!(%error, "cannot check the pinset for missing blocks"),
        }
    }

    /// Removes the mark once no block is missing. If a crash comes first, the next start looks for missing blocks
    /// again.
    fn mark_clean_if_whole(&mut self) {
        if !self.dirty || self.retry_at.is_some() || self.replica.is_repairing() || self.replica.is_walking() {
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
        let (events, stop) = self.gather(first);
        if stop || !self.closers.is_empty() || self.is_due(self.group_closes_at()) {
            self.commit();
        } else {
            self.promise();
        }
        for event in events {
            self.apply(event);
        }
        if self.is_repairing() {
            self.apply(Event::Repair);
        }
        let much = !self.replica.is_walking() || self.unsynced_changes.len() >= PENDING_MAX;
        if stop || (much && self.retry_at.is_none()) {
            self.settle();
        }
        // This comes after the sync: its rows share the next one, so that a change need not wait for two.
        if !stop {
            self.compact();
        }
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
        let replica = &self.replica;
        self.following.look(|| replica.roots());
        self.following.report(replica.pin_count());
    }

    /// Takes all orders that wait, up to a limit. Adds the changes to the group. Returns the events, and whether to
    /// stop.
    fn gather(&mut self, first: Option<Order>) -> (Vec<Event>, bool) {
        let (mut events, mut next, since) = (Vec::new(), first, self.now());
        while let Some(order) = next {
            if !matches!(order, Order::Stop) {
                self.following.metrics().writer_queue.add(-1); // `Stop` is not counted.
            }
            match order {
                Order::Change(change, answer) => self.group.push(Waiting { since, change, answer: Some(answer) }),
                Order::Event(event) => events.push(event),
                Order::Report(from, report) => self.hear(from, *report),
                Order::Round(peers) => self.compacting.note_round(*peers),
                Order::Close(closer) => self.closers.push(closer),
                Order::Stop => return (events, true),
            }
            if self.is_full() || events.len() >= GROUP_MAX {
                break;
            }
            next = self.orders.try_recv().ok();
        }
        (events, false)
    }

    /// Closes the group: one step, one batch, one sync, and then the answers.
    fn commit(&mut self) {
        let cause = self.cause();
        let waiting = std::mem::take(&mut self.group);
        let promised: Vec<_> = waiting.iter().filter(|w| w.answer.is_none()).map(|w| w.change.clone()).collect();
        let (changes, answers): (Vec<_>, Vec<_>) = waiting.into_iter().map(|w| (w.change, w.answer)).unzip();
        let count = changes.len();
        let done = if changes.is_empty() { Ok(Vec::new()) } else { self.step(Event::Local(changes)) };
        if let Err(error) = &done {
            tracing::error!(%error, pins = answers.len(), "cannot persist pinset changes");
            let since = self.now();
            self.group = promised.into_iter().map(|change| Waiting { since, change, answer: None }).collect();
        } else if self.grouping.is_some() && count > 0 {
            tracing::info!("batch commit ({cause}): {count} items");
        }
        let result = done.as_ref().map(|_| ()).map_err(|error| ConsensusError::from(error.clone()));
        answer_all(answers.into_iter().flatten().chain(self.closers.drain(..)), &result);
        self.carry_out(done.unwrap_or_default());
    }

    /// Why the group closes, as the reference calls it.
    fn cause(&self) -> &'static str {
        match self.group_closes_at() {
            _ if self.is_full() => "size",
            closes if self.is_due(closes) => "max age",
            _ if self.closers.is_empty() => "shutdown",
            _ => "sync",
        }
    }

    /// Acknowledges the new changes of the open group. Until the group closes, each of them is durable in a row of its
    /// own.
    fn promise(&mut self) {
        let new = self.group.partition_point(|waiting| waiting.answer.is_none());
        if new == self.group.len() {
            return;
        }
        let mut batch = Batch::new();
        self.group[new..].iter().for_each(|waiting| self.promised.add(&waiting.change, &mut batch));
        let written = self.reload_after_failure().and_then(|()| {
            self.note_unsynced();
            self.store.write(batch)?;
            self.sync()
        });
        let answers: Vec<_> = self.group[new..].iter_mut().filter_map(|waiting| waiting.answer.take()).collect();
        if let Err(error) = &written {
            tracing::error!(%error, pins = answers.len(), "cannot persist pinset changes");
            self.group.truncate(new);
            self.note_failure();
        }
        answer_all(answers, &written.map_err(ConsensusError::from));
    }

    /// Passes an event from another peer or from the clock to the replica.
    fn apply(&mut self, event: Event) {
        // The other peers will still have their blocks later, so a failed store is not retried for each of them.
        if self.retry_at.is_some_and(|retry_at| retry_at > self.now()) {
            return;
        }
        let (heard, missing) = match &event {
            Event::Heads(heads) => (heads.clone(), None),
            Event::Missing(cid) => (Vec::new(), Some(*cid)),
            _ => (Vec::new(), None),
        };
        let has_blocks = matches!(event, Event::Blocks(_));
        match self.step(event) {
            Ok(effects) => {
                self.following.heard(&heard, |head| self.replica.wants(head));
                if has_blocks {
                    self.following.received();
                }
                if let Some(head) = missing.filter(|cid| !self.replica.wants(cid)) {
                    if self.missing_log.may_log() {
                        tracing::warn!(%head, "giving up on an announced head that no peer provides");
                    }
                    self.following.forget(&head);
                }
                self.carry_out(effects);
            }
            Err(error) => tracing::error!(%error, "cannot merge a change from another peer"),
        }
    }

    /// Passes an event to the replica, and writes what follows from it. Returns the effects that concern other peers.
    /// The heads that they announce are durable by then.
    fn step(&mut self, event: Event) -> Result<Vec<Effect>, StoreError> {
        let mut effects = Vec::new();
        let done = self.reload_after_failure().and_then(|()| self.try_step(event, &mut effects));
        if done.is_err() {
            self.note_failure();
        }
        done.map(|()| effects)
    }

    /// Notes that the store failed, and when to retry it.
    fn note_failure(&mut self) {
        self.retry_at = Some(self.now() + self.retry_wait);
        self.retry_wait = (self.retry_wait * 2).min(RETRY_MAX);
    }

    /// After a failure of the store: loads the replica again, and requests all blocks again that it wants, since some
    /// may have arrived and been lost.
    fn reload_after_failure(&mut self) -> Result<(), StoreError> {
        if self.retry_at.is_none() {
            return Ok(());
        }
        self.note_unsynced(); // Forces a sync, which reopens a closed store.
        self.sync()?;
        self.replica = Replica::load(&*self.store).map_err(store_error)?;
        self.start_stamping();
        self.reload_agreement()?;
        self.retry_at = None;
        self.dirty = false; // The repair was interrupted: the mark stays for the next start.
        for wanted in self.replica.wanted() {
            let _peer_is_alone = self.outbound.fetch.send(Want::again(wanted));
        }
        Ok(())
    }

    fn try_step(&mut self, event: Event, effects: &mut Vec<Effect>) -> Result<(), StoreError> {
        let (is_ours, has_blocks) = (matches!(event, Event::Local(_)), matches!(event, Event::Blocks(_)));
        let is_compaction = matches!(event, Event::Compact);
        self.replica.step(event, &*self.store, effects).map_err(store_error)?;
        for effect in effects.iter_mut() {
            match effect {
                Effect::Write(batch) => {
                    self.note_unsynced();
                    self.store.write(std::mem::take(batch))?;
                }
                Effect::Changed(changes) => self.unsynced_changes.append(changes),
                _ => {}
            }
        }
        if is_ours || has_blocks {
            self.compacting.note_change(self.now());
        }
        if is_ours {
            self.promised.kept(&*self.store)?;
        }
        // A disk that is nearly full may take small writes and refuse large ones. So while blocks are wanted, the wait
        // is reset only when blocks could be stored; otherwise they would be requested again too soon.
        if has_blocks || !self.replica.is_walking() {
            self.retry_wait = RETRY_MIN;
        }
        // The nodes of a compaction share the next sync, so that a change need not wait for two.
        self.unsynced_heads
            .extend(effects.extract_if(.., |effect| is_compaction && matches!(effect, Effect::Announce(_))));
        // Heads must be durable before they are announced: if a power cut removed one, no peer could ever fetch it. The
        // sync also covers what an earlier, failed sync left behind.
        if is_ours || effects.iter().any(|effect| matches!(effect, Effect::Announce(_))) { self.sync() } else { Ok(()) }
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        if self.unsynced_since.is_some() {
            self.store.sync()?;
            self.unsynced_since = None;
        }
        for change in self.unsynced_changes.drain(..).filter_map(pinset_change) {
            let _nobody_listens = self.changes.send(change); // Changes are hints; the state is the truth.
        }
        let heads = std::mem::take(&mut self.unsynced_heads);
        self.carry_out(heads);
        Ok(())
    }

    /// Passes on the effects that concern other peers.
    fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Announce(heads) => {
                    self.outbound.announce.add(heads, |head| self.replica.heads().contains_key(head));
                }
                Effect::Fetch(wanted) => {
                    let known = self.replica.heads().keys().copied().collect();
                    let _peer_is_alone = self.outbound.fetch.send(Want::new(wanted, known));
                }
                Effect::Refused(cid, reason) if self.refused_log.may_log() => {
                    tracing::warn!(%cid, reason, "ignoring an invalid pinset block");
                }
                Effect::Compacted => self.compacting.note_end(self.replica.progress().entries),
                Effect::Write(_) | Effect::Changed(_) | Effect::Refused(..) => {}
            }
        }
    }
}

/// A change in the open group.
struct Waiting {
    since: Duration,
    change: LocalChange,
    /// Where to send the result; `None`: the change is acknowledged already.
    answer: Option<Answer>,
}

fn answer_all(answers: impl IntoIterator<Item = Answer>, result: &Result<(), ConsensusError>) {
    for answer in answers {
        let _gave_up = answer.send(result.clone()); // The caller may be gone.
    }
}

fn store_error(error: ReplicaError) -> StoreError {
    match error {
        ReplicaError::Store(error) => error,
        other => StoreError::Corrupt(other.to_string()),
    }
}

fn pinset_change(change: Change) -> Option<PinsetChange> {
    match change {
        Change::Removed(cid) => Some(PinsetChange::Unpinned(cid)),
        Change::Put(cid, value) => match Pin::from_proto(&value, Some(cid)) {
            Ok(pin) => Some(PinsetChange::Pinned(Arc::new(pin))),
            Err(error) => {
                tracing::warn!(%cid, %error, "skipping an invalid pin");
                None
            }
        },
    }
}

#[cfg(test)]
mod tests;
