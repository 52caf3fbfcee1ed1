//! The common part of all trackers. It feeds events to the state machine of `cluster-core` (`tracker/machine.rs`),
//! carries out what the machine decides, and writes its rows into an index. The trackers differ only in that index:
//! whether it survives a restart.
//!
//! Notifications about changes of the pinset are only hints. At the start, after missed changes, and every few minutes,
//! the pinset is compared with the index. The index is compared with the daemon at the start, and whenever all pins are
//! recovered. Both go page by page, so that other work goes first.

use super::answering::Answering;
use super::backlog::Backlog;
use super::confirmations::Confirmations;
use super::following::Waiters;
use super::pin_cache::PinCache;
use super::progress::Progresses;
use super::rows::Rows;
use super::share::OwnShare;
use crate::census::AskPeer;
use crate::former;
use crate::integrity::{Integrity, NOTICED};
use async_trait::async_trait;
use cluster_component::PageStream;
use cluster_component::component::ProgressSink;
use cluster_component::component::{Component, Consensus, IpfsConnector, PinTracker, Quota, StateRead};
use cluster_component::config::Live;
use cluster_component::errors::{ConnectorError, StartError, StateError, TrackerError};
use cluster_component::metrics::Metrics;
use cluster_component::ports::{Clock, Entropy, sleep};
use cluster_component::tasks::{SharedBlocking, TaskScope, blocking, lock_blocking, panic_message};
use cluster_component::trace::{self, Begun, SpanKind, TraceId, Tracer, Value};
use cluster_core::pinset::leaving::Release;
use cluster_core::pinset::sharded::Whole;
use cluster_core::pinset::share::Reach;
use cluster_core::tracker::ended;
use cluster_core::tracker::machine::{Aim, Config, Effect, Event, Failure, Kind, OpId, Tracker, read};
use cluster_core::tracker::row::{Class, attention_key};
use cluster_types::integrity::KEPT;
use cluster_types::integrity::{ConfirmRequest, Confirmation, CopyCheck, LastCheck, ScrubProgress};
use cluster_types::store::{Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{
    Cid, IpfsId, IpfsPinStatus, PeerId, Pin, PinInfo, PinProgress, PinType, Surplus, Timestamp, TrackerStatus,
};
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, ControlFlow};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::sync::CancellationToken;

/// How often the machine is asked whether work is due, besides at every change.
const TICK: Duration = Duration::from_secs(1);

/// After missed changes, the pinset is compared with the index as soon as no new changes come, or after this time.
/// Changes are often missed while many pins come in at once, and each comparison reads the whole pinset.
pub(super) const MISSED_MAX: Duration = Duration::from_secs(5);

/// Why work was given up whose pin has changed, before the machine has received that change.
const UNPINNED_MEANWHILE: &str = "the CID is not in the pinset (any more)";
const PINNED_MEANWHILE: &str = "the pin belongs to this peer again";

/// Returns this peer's name, and the ID and addresses of its daemon as far as they are known.
pub type Whoami = Arc<dyn Fn() -> (String, IpfsId) + Send + Sync>;

/// What a tracker needs.
#[allow(missing_debug_implementations)] // Its fields are trait objects that need not implement `Debug`.
pub struct Parts {
    /// The ID of this peer.
    pub me: PeerId,
    /// Returns the name and the daemon of this peer.
    pub whoami: Whoami,
    /// The datastore in which the index is.
    pub store: Arc<dyn Datastore>,
    /// The pinset.
    pub consensus: Arc<dyn Consensus>,
    /// The IPFS daemon.
    pub connector: Arc<dyn IpfsConnector>,
    /// Stops pins at the quotas of tenants. `None`: there are no quotas.
    pub quota: Option<Arc<dyn Quota>>,
    /// Asks other peers to check their copies of a CID. This is needed before a CID that now belongs to them is
    /// unpinned here.
    pub others: AskPeer,
    /// Asks other peers only whether they have pinned a CID. They are asked to check it when enough of them have.
    pub statuses: AskPeer,
    /// How often all copies of this peer are checked. Zero: never.
    pub scrub_interval: Live<Duration>,
    /// Counts checks and damage.
    pub metrics: Arc<Metrics>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Random numbers, which make the waits between attempts differ.
    pub entropy: Box<dyn Entropy>,
    /// Receives traces.
    pub tracer: Tracer,
    /// Set if this peer has limited disk space: of these CIDs, it pins only as many as fit. `None`: it pins all that is
    /// allocated to it.
    pub limited: Option<Reach>,
}

/// Whether the index survives a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Memory {
    /// It does: pins that were waiting go on waiting after the next start.
    Kept,
    /// It does not: each start rebuilds it from the pinset and from what the daemon has pinned.
    Lost,
}

/// The tracker around the state machine.
pub(super) struct TrackerShell {
    pub(super) parts: Parts,
    pub(super) state: Arc<dyn StateRead>,
    pub(super) pin_cache: PinCache,
    pub(super) integrity: Arc<Integrity>,
    /// Notified when the daemon may have lost any pin.
    pub(super) doubts_daemon: Notify,
    pub(super) backlog: Backlog,
    reads: SharedBlocking,
    driven: parking_lot::Mutex<Driven>,
    /// The two tasks that lock `driven` most of the time wait for this first, which needs no thread.
    pub(super) turn: tokio::sync::Mutex<()>,
    pub(super) memory: Memory,
    /// Whether the daemon can have copies from before a cleanup or an import.
    pub(super) has_former: bool,
    pub(super) confirmations: Confirmations,
    /// Decides which pins this peer takes if its disk space is limited. `None` means all of them.
    pub(super) share: Option<OwnShare>,
    pub(super) progress: Arc<Progresses>,
    pub(super) answering: Answering,
    /// Whether every pin has its row in the index. This is not certain before the first comparison, and after missed
    /// changes.
    pub(super) compared: AtomicBool,
    /// Cancels work that is in flight or about to start.
    aborts: Mutex<BTreeMap<OpId, CancellationToken>>,
    /// Receives an event when a piece of work ends. The channel has no limit of its own, but it never holds more events
    /// than there is work in flight.
    ends: UnboundedSender<Event>,
    ended: Mutex<Option<UnboundedReceiver<Event>>>,
    pub(super) waiters: Waiters,
    tasks: Mutex<Option<TaskScope>>,
}

/// The state machine, and the index that it reads.
pub(super) struct Driven {
    pub(super) machine: Tracker,
    pub(super) rows: Rows,
    /// Whether the index has failed since the last tick. No work starts then: its result could not be recorded, so it
    /// would start again at once.
    has_failed: bool,
}

impl fmt::Debug for TrackerShell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrackerShell").finish_non_exhaustive()
    }
}

impl TrackerShell {
    fn new(rules: Config, memory: Memory, parts: Parts, integrity: Arc<Integrity>) -> Self {
        let state = parts.consensus.state();
        let rows = Rows::new(Arc::clone(&parts.store));
        let (ends, ended) = unbounded_channel();
        let share = parts.limited.map(|reach| OwnShare::new(parts.me, reach));
        Self {
            progress: Arc::new(Progresses::new(Arc::clone(&parts.clock))),
            has_former: former::since(&*integrity.durable) != Ok(None),
            parts,
            integrity,
            doubts_daemon: Notify::new(),
            pin_cache: PinCache::new(Arc::clone(&state)),
            state,
            backlog: Backlog::default(),
            reads: SharedBlocking::default(),
            driven: parking_lot::Mutex::new(Driven { machine: Tracker::new(rules), rows, has_failed: false }),
            turn: tokio::sync::Mutex::default(),
            memory,
            confirmations: Confirmations::default(),
            share,
            answering: Answering::default(),
            compared: AtomicBool::new(false),
            aborts: Mutex::default(),
            ends,
            waiters: Waiters::default(),
            ended: Mutex::new(Some(ended)),
            tasks: Mutex::default(),
        }
    }

    pub(super) fn driven(&self) -> parking_lot::MutexGuard<'_, Driven> {
        lock_blocking(&self.driven)
    }

    /// Reads rows of one CID, together with other such reads.
    pub(super) async fn read_about<T: Send + 'static>(
        self: &Arc<Self>,
        cid: Cid,
        read: fn(&Self, &Cid) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let this = Arc::clone(self);
        let interrupted = || Err(StoreError::Closed("a read was interrupted".into()).into());
        self.reads.run(move || read(&this, &cid)).await.unwrap_or_else(interrupted)
    }

    pub(super) fn now(&self) -> Timestamp {
        self.parts.clock.now().wall
    }

    /// Gives events to the machine, writes the rows that it changes, and starts the work that it allows.
    pub(super) fn apply(self: &Arc<Self>, events: impl IntoIterator<Item = Event>) -> Result<(), StoreError> {
        blocking(|| self.step(events))
    }

    pub(super) fn step(self: &Arc<Self>, events: impl IntoIterator<Item = Event>) -> Result<(), StoreError> {
        let mut effects = Vec::new();
        let stepped = {
            let mut driven = self.driven();
            let recorded = self.record(&mut driven, events, &mut effects);
            recorded.and_then(|()| self.begin(&mut driven, &mut effects))
        };
        // Also after an error: the machine relies on the effects that it has already returned.
        self.carry_out_all(effects).and(stepped)
    }

    /// Lets the machine start as much work as its limits allow, if the tracker is running.
    pub(super) fn begin(
        &self,
        Driven { machine, rows, has_failed }: &mut Driven,
        effects: &mut Vec<Effect>,
    ) -> Result<(), StoreError> {
        let begun = if self.is_running() && !*has_failed { machine.begin(self.now(), rows, effects) } else { Ok(()) };
        self.expect_work(effects);
        begun
    }

    /// Gives events to the machine, and writes the rows that it changes. All other effects are added to `effects`, for
    /// the caller to carry out.
    fn record(
        &self,
        Driven { machine, rows, has_failed }: &mut Driven,
        events: impl IntoIterator<Item = Event>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), StoreError> {
        let now = self.now();
        let mut stepped = Ok(());
        for event in events {
            let mut recorded = Vec::new();
            // The other events still count: work that has ended must not stay in flight because of an earlier error.
            let jitter = self.parts.entropy.next_u64();
            let step = self.recall(event, rows).and_then(|event| machine.step(now, jitter, event, rows, &mut recorded));
            stepped = stepped.and(step);
            for effect in recorded {
                match effect {
                    Effect::Record(batch) => rows.record(batch),
                    other => effects.push(other),
                }
            }
        }
        let recorded = rows.write().and(stepped);
        *has_failed |= recorded.is_err();
        recorded.inspect_err(|_| machine.not_written())
    }

    /// Carries out effects in order. If a sync fails, the work that follows it is not started, and counts as failed.
    pub(super) fn carry_out_all(self: &Arc<Self>, effects: Vec<Effect>) -> Result<(), StoreError> {
        let (mut durable, mut failed) = (Ok(()), Vec::new());
        for effect in effects {
            match (effect, &durable) {
                (Effect::Sync, _) => durable = self.parts.store.sync(),
                (Effect::Start(op, ..), Err(error)) => {
                    self.aborts.lock().remove(&op);
                    let message = format!("not started: cannot sync the status index: {error}");
                    failed.push(Event::Done(op, Err(failure(message))));
                }
                (effect, _) => self.carry_out(effect),
            }
        }
        if durable.is_err() {
            let mut driven = self.driven();
            driven.machine.not_durable();
            self.record(&mut driven, failed, &mut Vec::new())?;
        }
        durable
    }

    /// Creates the cancellation tokens of work before it starts, because another task may already cancel that work
    /// while these effects are carried out.
    fn expect_work(&self, effects: &[Effect]) {
        let mut aborts = self.aborts.lock();
        for effect in effects {
            if let Effect::Start(op, ..) = effect {
                aborts.insert(*op, CancellationToken::new());
            }
        }
    }

    fn is_running(&self) -> bool {
        self.tasks.lock().is_some()
    }

    /// The scope in which the tracker's tasks run. `None` if it is not running.
    pub(super) fn tasks(&self) -> Option<TaskScope> {
        self.tasks.lock().clone()
    }

    fn carry_out(self: &Arc<Self>, effect: Effect) {
        match effect {
            Effect::Record(_) | Effect::Sync => {}
            Effect::Abort(op) => {
                if let Some(token) = self.aborts.lock().remove(&op) {
                    token.cancel();
                }
            }
            Effect::Start(op, kind, cid) => self.begin_work(op, kind, cid),
        }
    }

    fn begin_work(self: &Arc<Self>, op: OpId, kind: Kind, cid: Cid) {
        let token = self.aborts.lock().get(&op).cloned();
        let Some(token) = token else { return }; // It was cancelled in the meantime.
        let this = Arc::clone(self);
        let work = async move {
            // A panic fails this pin only. Its row would stop the peer again after each start, and at every holder.
            let work = AssertUnwindSafe(this.work(kind, &cid)).catch_unwind();
            // Order: a pin that took one more step after its abort could end after the unpin that has followed.
            let ended = tokio::select! {
                biased;
                () = token.cancelled() => return,
                ended = work => ended,
            };
            let result = ended
                .unwrap_or_else(|payload| Err(failure(format!("internal error: {}", panic_message(&*payload))).into()));
            this.aborts.lock().remove(&op);
            let result = result.map_err(|error| match error {
                WorkError::Postponed(reason) => failure(reason),
                WorkError::Failed(failure) => {
                    tracing::warn!(%cid, ?kind, error = failure.message, "pin or unpin failed: will retry later");
                    failure
                }
            });
            let _tracker_has_ended = this.ends.send(Event::Done(op, result)); // After a restart the work begins again.
        };
        if let Some(tasks) = self.tasks() {
            tasks.spawn_until_stopped("track", work);
        }
    }

    /// Does a piece of work. For a pin it returns how much the daemon had fetched at the end, if the daemon reported
    /// it.
    async fn work(self: &Arc<Self>, kind: Kind, cid: &Cid) -> Result<Option<PinProgress>, WorkError> {
        match kind {
            Kind::Pin => self.pin(cid).await,
            Kind::Unpin => {
                self.unpin(cid).await?;
                self.integrity.unmark(cid).map_err(failure)?;
                self.integrity.forget_due_check(*cid).await.map_err(failure)?;
                Ok(None)
            }
        }
    }

    async fn pin(&self, cid: &Cid) -> Result<Option<PinProgress>, WorkError> {
        // If the pin is missing, the CID was unpinned in the meantime, and the machine will soon receive that change.
        // It counts as a failure, because the daemon was not asked to pin it.
        let pin = self.pin_cache.take(cid).map_err(failure)?;
        let pin = pin.ok_or_else(|| WorkError::Postponed(UNPINNED_MEANWHILE.into()))?;
        let may_be_repair = self.driven().machine.may_be_repair(cid);
        let is_damaged = || Ok::<_, StoreError>(read(&self.driven().rows, cid)?.is_some_and(|row| row.is_damaged()));
        let is_shown = may_be_repair && blocking(is_damaged).map_err(failure)?;
        let is_repair = is_shown || self.integrity.is_marked(cid).map_err(failure)?;
        if is_repair && !is_shown {
            self.integrity.note_damage(&[*cid], NOTICED);
        }
        // If other peers hold it by now, nothing need be pinned for them. What the daemon may have is unpinned next.
        if self.aim(&pin) == Aim::Remote && self.is_held_by_others(&pin).await {
            return Ok(None);
        }
        let mut due_check = None;
        if !is_repair && self.parts.connector.pins_unhashed() {
            due_check = self.integrity.plan_check(&pin).await.map_err(failure)?;
        }
        let trace = || TraceId::of_pin(&pin);
        let span = self.begin_span(trace, "tracker/Pin", cid);
        let below = span.as_ref().map(Begun::id);
        let asking = self.parts.tracer.begin(trace, "ipfs/Pin", SpanKind::Client);
        let asking = asking.zip(below).map(|(asking, below)| asking.below(below));
        let (followed, sink) = Progresses::follow(&self.progress, *cid);
        // Order: a pin that has ended needs no sources.
        let pinned = tokio::select! {
            biased;
            pinned = self.fetch(&pin, sink) => pinned,
            never = self.doubt_sources(*cid), if may_be_repair => match never {},
        };
        let reached = pinned.is_ok().then(|| followed.complete()).flatten();
        self.share.iter().for_each(|share| share.note(&pin, &pinned));
        trace::end(asking, &pinned);
        trace::end(span, &pinned);
        let lacks_content = |error: &ConnectorError| !matches!(error, ConnectorError::Unavailable(_));
        pinned.map_err(|error| Failure { lacks_content: lacks_content(&error), ..failure(error) })?;
        if is_repair {
            let checked = self.integrity.finish_repair(&pin).await;
            checked.map_err(|reason| Failure { lacks_content: true, ..failure(reason) })?;
        }
        let Some(due) = due_check else { return Ok(reached) };
        let (followed, sink) = Progresses::follow(&self.progress, *cid);
        self.integrity.check_new(&pin, due, sink).await.map_err(failure)?;
        followed.complete();
        Ok(reached)
    }

    async fn fetch(&self, pin: &Pin, sink: ProgressSink) -> Result<(), ConnectorError> {
        match &self.parts.quota {
            Some(quota) => quota.fetch(pin, sink).await,
            None => self.parts.connector.pin(pin, Some(sink)).await,
        }
    }

    async fn unpin(self: &Arc<Self>, cid: &Cid) -> Result<(), WorkError> {
        if !self.backlog.wait(&*self.parts.consensus, &*self.parts.clock).await {
            return Err(self.postponed(cid, "waiting for the changes that this peer has missed").await);
        }
        let pin = self.synced_pin(*cid).await?;
        // The machine is about to receive that change. Until then, this may be the only copy.
        if pin.as_ref().is_some_and(|pin| matches!(self.aim(pin), Aim::Pinned(_))) {
            return Err(WorkError::Postponed(PINNED_MEANWHILE.into()));
        }
        // In a box, because it is rare and large.
        if let Some(root) = pin.as_ref().filter(|pin| Whole::of(pin).is_some())
            && !Box::pin(self.may_leave_to_shards(root)).await.map_err(failure)?
        {
            return Err(WorkError::Postponed(format!("{KEPT}: waiting for all of its shards to have their copies")));
        }
        if let Some(pin) = pin.filter(|pin| self.aim(pin) == Aim::Remote) {
            // If the daemon does not have the content, the others need not be asked. After the index was lost, this is
            // true for most of their pins.
            let is_held = !matches!(self.parts.connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Unpinned));
            let is_held = is_held || self.has_lost_shard(&pin).await?;
            match if is_held { self.may_let_go(&pin) } else { Some(Release::Unpin) } {
                Some(Release::Unpin) => {}
                Some(Release::HandOver) => return Ok(()),
                None => return Err(WorkError::Postponed(self.reason_to_keep(cid))),
            }
        }
        let span = self.begin_span(|| TraceId::of_unpin(cid), "tracker/Unpin", cid);
        let unpinned = self.parts.connector.unpin(cid).await;
        trace::end(span, &unpinned);
        match unpinned {
            // A later retry would remove it as soon as the configuration allows it.
            Err(ConnectorError::Forbidden(reason)) => {
                tracing::info!(%cid, reason, "content that is no longer needed stays pinned at the IPFS daemon");
                Ok(())
            }
            unpinned => Ok(unpinned.map_err(failure)?),
        }
    }

    /// A Kubo finds the pin of a shard only through its node. So one that was whole here, and has lost that, only seems unpinned.
    async fn has_lost_shard(&self, pin: &Pin) -> Result<bool, WorkError> {
        let is_lost = pin.kind == PinType::Shard
            && blocking(|| ended::has_mark(&*self.parts.store, &pin.cid)).map_err(failure)?
            && self.parts.connector.has_block(&pin.cid).await != Ok(true);
        if is_lost {
            self.integrity.note_damage(&[pin.cid], NOTICED);
        }
        Ok(is_lost)
    }

    /// A kept copy counts, so content is not called that if the daemon lacks its pin.
    async fn postponed(self: &Arc<Self>, cid: &Cid, reason: &str) -> WorkError {
        let is_lacking = match self.read_about(*cid, |this, cid| this.state.get(cid)).await {
            Ok(Some(pin)) => self.parts.connector.pin_ls_cid(&pin).await == Ok(IpfsPinStatus::Unpinned),
            _ => false,
        };
        WorkError::Postponed(if is_lacking { reason.into() } else { format!("{KEPT}: {reason}") })
    }

    /// The pinset shows a change before its sync. After a power failure, a removed pin would be back without its content.
    async fn synced_pin(self: &Arc<Self>, cid: Cid) -> Result<Option<Pin>, WorkError> {
        let read = async || self.read_about(cid, |this, cid| this.state.get(cid)).await.map_err(failure);
        let pin = read().await?;
        match blocking(|| self.integrity.durable.sync()) {
            // Unpins make room.
            Ok(()) | Err(StoreError::Full(_)) => {}
            Err(error) => return Err(self.postponed(&cid, &error.to_string()).await),
        }
        if read().await? == pin { Ok(pin) } else { Err(WorkError::Postponed(PINNED_MEANWHILE.into())) }
    }

    /// Begins a span for the work on a pin. Its start is the time when the pin was queued.
    fn begin_span(&self, trace: impl FnOnce() -> TraceId, name: &'static str, cid: &Cid) -> Option<Begun> {
        let span = self.parts.tracer.begin(trace, name, SpanKind::Internal)?;
        let Ok(Some(row)) = blocking(|| read(&*self.parts.store, cid)) else { return Some(span) };
        let attempt = Value::Number(i64::from(row.attempts) + 1);
        Some(span.since(row.since).with("cid", Value::Text(cid.to_string())).with("attempt", attempt))
    }

    pub(super) fn log_store_error(&self, result: Result<(), StoreError>) {
        if let Err(error) = result {
            tracing::error!(%error, "the status index cannot be used; the next comparison will repair it");
        }
    }

    pub(super) fn aim(&self, pin: &Pin) -> Aim {
        let is_mine = || match &self.share {
            Some(share) => share.has(pin),
            None => !pin.is_remote_to(&self.parts.me),
        };
        match pin.kind {
            PinType::Meta => Aim::Sharded,
            _ if is_mine() => Aim::Pinned(pin.timestamp),
            _ => Aim::Remote,
        }
    }

    async fn tick(self: Arc<Self>) {
        loop {
            sleep(&*self.parts.clock, TICK).await;
            self.driven().has_failed = false;
            self.integrity.record_refused();
            let mut cancelled = Vec::new();
            self.driven().machine.note_searches(|cid| self.progress.idle(cid), &mut cancelled);
            self.log_store_error(self.carry_out_all(cancelled));
            self.log_store_error(self.step([])); // It rarely needs the datastore.
            if self.driven().machine.is_at_rest() {
                self.pin_cache.forget_all(); // This frees its memory.
            }
        }
    }

    /// Whether there are pins but no rows at all. This happens after the pinset was imported, or if another
    /// implementation ran here until now. In the second case the daemon already has all the CIDs.
    pub(super) fn starts_over(&self) -> bool {
        self.has_no_rows() && self.state.page(None, 1).is_ok_and(|pins| !pins.is_empty())
    }

    fn has_no_rows(&self) -> bool {
        self.parts.store.page(Table::Status, Bound::Unbounded, 1).is_ok_and(|rows| rows.is_empty())
    }

    async fn compare_until_done(self: &Arc<Self>) {
        while !self.compare_with_pinset().await {
            sleep(&*self.parts.clock, MISSED_MAX).await;
        }
    }

    async fn start(self: Arc<Self>, tasks: &TaskScope) {
        let _resuming_the_repairs_reports_it = blocking(|| self.integrity.count_marks());
        *self.tasks.lock() = Some(tasks.clone());
        if let Some(ended) = self.ended.lock().take() {
            tasks.spawn_until_stopped("tracker-work", Arc::clone(&self).follow_work(ended));
        }
        if let Some(share) = &self.share {
            share.resume(&self.parts.connector, &self.state).await;
            tasks.spawn_until_stopped("tracker-share", Arc::clone(&self).adapt_share());
        }
        if self.has_no_rows() {
            self.note_failed_complete(false);
        }
        // Until the daemon has listed its pins, it may have CIDs without a row, even CIDs that leave the pinset in the
        // meantime.
        let lacks_rows = self.starts_over();
        self.driven().machine.set_lacks_rows(lacks_rows);
        tasks.spawn_until_stopped("tracker-changes", Arc::clone(&self).follow_changes());
        tasks.spawn_until_stopped("tracker-tick", Arc::clone(&self).tick());
        self.start_confirmations(tasks);
        self.integrity.start(tasks);
        tasks.spawn_until_stopped("tracker-doubt", Arc::clone(&self).compare_on_doubt());
        self.start_comparisons(tasks);
    }

    fn shutdown(&self) {
        // Work in flight ends with the task scope. Its rows stay, so that it begins again after the next start.
        self.tasks.lock().take();
        let aborts = std::mem::take(&mut *self.aborts.lock());
        aborts.values().for_each(CancellationToken::cancel);
        self.integrity.record_refused();
    }
}

/// A tracker as the other components see it. It wraps an `Arc` because some methods of [`PinTracker`] take `&self` and
/// start work, and that work needs an `Arc`.
#[derive(Debug)]
pub struct TrackerComponent(Arc<TrackerShell>);

impl TrackerComponent {
    /// Creates the tracker. It does nothing until it is started.
    pub(super) fn new(rules: Config, memory: Memory, parts: Parts, durable: Arc<dyn Datastore>) -> Self {
        Self(Arc::new_cyclic(|tracker: &Weak<TrackerShell>| {
            let integrity = Arc::new(Integrity::new(&parts, durable, Weak::clone(tracker) as _));
            TrackerShell::new(rules, memory, parts, integrity)
        }))
    }
}

#[async_trait]
impl Component for TrackerComponent {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        Arc::clone(&self.0).start(tasks).await;
        Ok(())
    }

    async fn shutdown(&self) {
        self.0.shutdown();
    }
}

#[async_trait]
impl PinTracker for TrackerComponent {
    async fn track(&self, pin: Pin) -> Result<(), TrackerError> {
        self.0.pin_cache.forget(&pin.cid);
        Ok(self.0.apply([Event::Track(pin.cid, self.0.aim(&pin))])?)
    }

    async fn untrack(&self, cid: &Cid) -> Result<(), TrackerError> {
        self.0.pin_cache.forget(cid);
        Ok(self.0.apply([Event::Track(*cid, Aim::Gone)])?)
    }

    async fn release(&self, cids: Vec<Cid>) -> Result<(), TrackerError> {
        self.0.release(cids)
    }

    async fn release_remote(&self) -> Result<bool, TrackerError> {
        self.0.release_remote().await
    }

    async fn status(&self, cid: &Cid) -> PinInfo {
        self.0.status_now(cid).await
    }

    fn status_all(self: Arc<Self>, filter: TrackerStatus) -> PageStream<PinInfo, TrackerError> {
        let at_rest = TrackerStatus::PINNED | TrackerStatus::REMOTE | TrackerStatus::SHARDED;
        let everything = filter == TrackerStatus::UNDEFINED || filter.intersects(at_rest);
        let tracker = Arc::clone(&self.0);
        if everything { tracker.list_pinset(filter) } else { tracker.list_attention(filter) }
    }

    async fn recover(&self, cid: &Cid) -> Result<PinInfo, TrackerError> {
        let is_known =
            |this: &TrackerShell, cid: &Cid| Ok(this.state.contains(cid)? || read(&*this.parts.store, cid)?.is_some());
        if !self.0.read_about(*cid, is_known).await? {
            return Err(TrackerError::NotPinned);
        }
        self.0.status_now(cid).await;
        self.0.apply([Event::Recover(*cid)])?;
        Ok(self.0.status_now(cid).await)
    }

    fn recover_all(self: Arc<Self>) -> PageStream<PinInfo, TrackerError> {
        Arc::clone(&self.0).recover_everything()
    }

    async fn confirm(&self, request: ConfirmRequest) -> Confirmation {
        let copies = self.holds(request.cids.clone()).await;
        self.0.integrity.confirm(request, copies).await
    }

    async fn await_written(&self, within: Duration) -> Result<bool, TrackerError> {
        self.0.integrity.wait_until_all_written(within).await
    }

    fn verify(&self, cids: Vec<Cid>) -> Option<PageStream<CopyCheck, TrackerError>> {
        Some(Arc::clone(&self.0.integrity).verify(self.0.tasks(), cids))
    }

    async fn last_check(&self, cid: &Cid) -> Result<LastCheck, TrackerError> {
        let row = self.0.read_about(*cid, |this, cid| Ok(read(&*this.parts.store, cid)?)).await?;
        Ok(LastCheck { at: row.and_then(|row| row.checked) })
    }

    fn scrub(&self) -> ScrubProgress {
        self.0.integrity.scrub_progress()
    }

    async fn catch_up(&self) {
        self.0.compare_until_done().await;
    }

    async fn wait_for_changes(&self) {
        // Before its start, the tracker receives no changes.
        if self.0.is_running() {
            self.0.waiters.wait().await;
        }
    }

    async fn surplus(&self) -> Result<Surplus, TrackerError> {
        self.0.count_surplus()
    }

    fn is_limited(&self) -> bool {
        self.0.share.is_some()
    }

    async fn unconfirmed(&self, pins: Vec<Pin>) -> Vec<Cid> {
        self.0.unconfirmed(pins).await
    }

    fn marks_ended_copies(&self) -> bool {
        self.0.memory == Memory::Kept
    }

    fn pin_queue_len(&self) -> u64 {
        if self.0.driven().rows.is_queue_empty() == Ok(true) {
            return 0;
        }
        let (in_flight, latest) = self.0.driven().machine.queue(self.0.now());
        let mut count = 0;
        for class in [Class::Priority, Class::Repair, Class::Normal] {
            let (from, to) = (attention_key(class, 0, &[]), attention_key(class, latest + 1, &[]));
            let range = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
            let counted = self.0.parts.store.scan(Table::Attention, range.0, range.1, &mut |_, _| {
                count += 1;
                if count < QUEUE_COUNT_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            self.0.log_store_error(counted);
        }
        // CIDs that are being pinned stay in the index until that is done.
        count.saturating_sub(in_flight as u64)
    }
}

/// The queue is not counted beyond this length: a more exact number would be of no use.
const QUEUE_COUNT_MAX: u64 = 1_000_000;

/// The error of a piece of work, in the form that the machine expects.
fn failure(reason: impl fmt::Display) -> Failure {
    Failure { message: reason.to_string(), lacks_content: false }
}

/// Why a piece of work was not done. The machine retries it in both cases.
enum WorkError {
    /// Its pin has changed, or other peers lack their copies. That is part of every move, and needs no warning.
    Postponed(String),
    Failed(Failure),
}

impl From<Failure> for WorkError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}
