//! The state machine of the tracker. It receives pinset changes, the daemon's results and the time, and
//! returns what to write, to start and to stop.
//!
//! A pin that has work to do has a row in the attention index (the queue) until that work is done, so that work which a
//! crash interrupted is started again. What is in flight at the moment is known only here.

mod burst;
mod damage;
mod searches;

pub use self::searches::Idle;

use self::searches::{Lane, Skipping};
use super::row::{Class, Row, attention_key, place_of_attention, read_attention_key, replace, sort_key_of_attention};
use super::time::Rising;
use cluster_types::integrity::DAMAGED;
use cluster_types::store::{Batch, Change, DatastoreRead, StoreError, Table};
use cluster_types::{Cid, PinProgress, Timestamp, TrackerStatus};
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};
use std::time::Duration;

/// Rows that are read from the attention index at once.
const WINDOW: usize = 1_000;

/// The longest wait between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(10 * 60);

/// The wait after the first failure.
const BACKOFF_MIN: Duration = Duration::from_secs(1);

/// The longest wait in microseconds, jitter included.
const WAIT_MAX: u64 = BACKOFF_MAX.as_micros() as u64 / 4 * 5;

/// The limits of the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Pins in flight at a time.
    pub concurrent_pins: usize,
    /// Further pins in flight, as long as pins end quickly.
    pub burst_pins: usize,
    /// Unpins in flight at a time.
    pub concurrent_unpins: usize,
    /// A pin that is younger than this is pinned before older ones.
    pub priority_max_age: Duration,
    /// A pin that has failed more often than this no longer goes before others.
    pub priority_max_retries: u32,
}

/// The number of one piece of work, by which a late answer is recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u64);

/// The kind of work that the daemon is asked to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Pin.
    Pin,
    /// Unpin.
    Unpin,
}

/// What the pinset wants this peer to do with a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    /// Pin it. The time is when the cluster took the pin.
    Pinned(Timestamp),
    /// Nothing: it is allocated to other peers.
    Remote,
    /// Nothing: its shards are pinned instead, each by itself.
    Sharded,
    /// Unpin it: it is not in the pinset.
    Gone,
}

/// How work failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The daemon's error message.
    pub message: String,
    /// Whether the content is not here: neither complete, nor can it be fetched. False if the daemon could not be
    /// asked.
    pub lacks_content: bool,
}

/// An input of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The pinset has changed, and wants this now.
    Track(Cid, Aim),
    /// The pinset wants this, as a comparison found. Nothing happens if the pin is in that state already, or on its way
    /// there.
    Compare(Cid, Aim),
    /// As `Track`, for a CID that the daemon can hold although its row does not say so.
    Release(Cid, Aim),
    /// A piece of work has ended. Of a pin: how much the daemon had fetched, if it said so.
    Done(OpId, Result<Option<PinProgress>, Failure>),
    /// A user asks to retry this pin now.
    Recover(Cid),
    /// As `Recover`, for all failed pins at regular times: a pin stays `pin_error` until the retry makes progress.
    Retry(Cid),
    /// The copy of a pin that this peer should hold is not whole. The text describes the damage.
    Damaged(Cid, String),
    /// A damaged copy can be whole again, or its blocks can be had: its repair is due now. A copy that is kept for other
    /// peers gets one attempt.
    Repairable(Cid),
    /// The copy was read and found whole.
    Checked(Cid),
    /// The daemon was asked whether it has pinned this CID as it should.
    Observed(Cid, bool),
    /// The daemon has pinned this CID as it should, and there is no row for it yet.
    Held(Cid),
    /// This CID is allocated to others, and stays pinned here for this reason.
    Kept(Cid, String),
}

/// What the caller must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Write this batch. It need not be durable at once: what is lost is found again by comparing.
    Record(Batch),
    /// Sync what was written, before the starts that follow: otherwise, after a power cut, the daemon could have pinned
    /// a CID that nobody remembers. If the sync fails, those starts count as failed, and [`Tracker::not_durable`] must
    /// be called.
    Sync,
    /// Start this work.
    Start(OpId, Kind, Cid),
    /// Cancel this work. Its answer will be ignored.
    Abort(OpId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Flight {
    cid: Cid,
    kind: Kind,
    since: Timestamp,
    /// Whether the pin has changed since this work began, for example from direct to recursive.
    is_outdated: bool,
    /// Whether the daemon has answered. Its result is recorded soon, and no longer keeps other work from starting.
    is_answered: bool,
    /// The queue that it came from.
    class: Class,
    lane: Lane,
    /// Whether the daemon has been waiting for blocks for a while.
    is_searching: bool,
}

/// The state machine.
#[derive(Debug)]
pub struct Tracker {
    config: Config,
    next_op: u64,
    flights: BTreeMap<OpId, Flight>,
    by_cid: BTreeMap<Cid, OpId>,
    /// The part of the attention index that was read ahead, by class.
    windows: BTreeMap<Class, Window>,
    /// The last due time that was given out. They only rise, and no two are equal, so that a new row never sorts before
    /// the rows that were read already.
    last_due: u64,
    time: Rising,
    /// Whether `time` has been set beyond the due times that an earlier run has written.
    is_resumed: bool,
    /// The rows of CIDs to be pinned are synced up to this due time.
    durable_to: u64,
    /// Whether the daemon may have pinned CIDs that have no row, because the index was lost.
    lacks_rows: bool,
    skipping: Skipping,
    /// How many of `burst_pins` can be used now.
    burst: usize,
}

#[derive(Debug)]
struct Window {
    ahead: VecDeque<(u64, Cid)>,
    behind: Vec<u8>,
    /// Nothing after that key is due before this time, so the index is not read earlier. A store steps over deleted
    /// rows one by one, so that it would be expensive to look repeatedly.
    next_due: u64,
}

impl Window {
    /// A window that has read nothing yet.
    fn new() -> Self {
        Self { ahead: VecDeque::new(), behind: Vec::new(), next_due: 0 }
    }

    /// Drops a row that was read ahead, since it no longer waits.
    fn drop_row(&mut self, due: u64, sort_key: &[u8]) {
        let from = self.ahead.partition_point(|(other, _)| *other < due);
        let same = self.ahead.range(from..).take_while(|(other, _)| *other == due);
        if let Some(at) = same.into_iter().position(|(_, cid)| cid.sort_key() == sort_key) {
            self.ahead.remove(from + at);
        }
    }
}

impl Tracker {
    /// A machine with nothing in flight. Work that is waiting in the store starts with the first call of
    /// [`begin`](Self::begin).
    #[must_use]
    pub fn new(config: Config) -> Self {
        let windows = Class::ALL.into_iter().map(|class| (class, Window::new())).collect();
        Self {
            config,
            next_op: 0,
            flights: BTreeMap::new(),
            by_cid: BTreeMap::new(),
            windows,
            last_due: 0,
            time: Rising::default(),
            is_resumed: false,
            durable_to: 0,
            lacks_rows: false,
            skipping: Skipping::default(),
            burst: 0,
        }
    }

    /// Sets whether the index was lost and has not been rebuilt yet. Until then, the daemon is asked to unpin every CID
    /// that is allocated to others or was removed. It does no harm to unpin what is not pinned.
    pub fn set_lacks_rows(&mut self, lacks_rows: bool) {
        self.lacks_rows = lacks_rows;
    }

    /// Reads the attention index from its beginning again. This should never be necessary, but it finds rows that were
    /// missed.
    pub fn rescan(&mut self) {
        for window in self.windows.values_mut().filter(|window| window.ahead.is_empty()) {
            *window = Window::new();
        }
    }

    /// Call this when a sync failed.
    pub fn not_durable(&mut self) {
        self.durable_to = 0;
    }

    /// Call this when a batch could not be written, or an event could not be handled. The attention index is then read
    /// again, because the windows do not match it any more.
    pub fn not_written(&mut self) {
        self.windows.values_mut().for_each(|window| *window = Window::new());
    }

    /// Whether no work is in flight. Failed pins may still be waiting for their next attempt.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.flights.is_empty()
    }

    /// The work that is in flight for a pin, and when it was started.
    #[must_use]
    pub fn in_flight(&self, cid: &Cid) -> Option<(Kind, Timestamp)> {
        let flight = self.flights.get(self.by_cid.get(cid)?)?;
        Some((flight.kind, flight.since))
    }

    /// The pins for which work is in flight.
    pub fn all_in_flight(&self) -> impl Iterator<Item = &Cid> {
        self.by_cid.keys()
    }

    /// Whether the daemon is doing any work.
    #[must_use]
    pub fn awaits_answers(&self) -> bool {
        self.flights.values().any(|flight| !flight.is_answered)
    }

    /// The pins whose work begins next, as far as the index was read.
    pub fn next_pins(&self) -> impl Iterator<Item = Cid> {
        let pins = Class::ALL.iter().filter(|class| **class != Class::Unpin);
        pins.filter_map(|class| self.windows.get(class)).flat_map(|window| window.ahead.iter().map(|(_, cid)| *cid))
    }

    /// Returns how many pins are in flight, and the latest due time of CIDs that wait only for their turn. CIDs that
    /// are due later have failed.
    pub fn queue(&mut self, now: Timestamp) -> (usize, u64) {
        let in_flight = self.flights.values().filter(|flight| flight.kind == Kind::Pin).count();
        (in_flight, self.time.at(now).max(self.last_due))
    }

    /// When a waiting row becomes due, by the present setting of the wall clock.
    #[must_use]
    pub fn due_at(&self, due: u64) -> Timestamp {
        self.time.on_the_wall(due)
    }

    /// Handles an event. `jitter` is a random number, by which waits differ.
    ///
    /// # Errors
    /// When the store cannot be read; the event can be given again.
    pub fn step(
        &mut self,
        now: Timestamp,
        jitter: u64,
        event: Event,
        store: &dyn DatastoreRead,
        effects: &mut Vec<Effect>,
    ) -> Result<(), StoreError> {
        let mut step = Step { tracker: self, now, jitter, store, batch: Batch::new(), effects };
        match event {
            Event::Track(cid, aim) => step.track(cid, aim, true, false)?,
            Event::Compare(cid, aim) => step.track(cid, aim, false, false)?,
            Event::Release(cid, aim) => step.track(cid, aim, true, true)?,
            Event::Done(op, result) => step.done(op, result)?,
            Event::Recover(cid) => step.recover(cid)?,
            Event::Retry(cid) => step.retry(cid)?,
            Event::Damaged(cid, damage) => step.damaged(cid, &damage)?,
            Event::Repairable(cid) => step.repairable(cid)?,
            Event::Checked(cid) => step.checked(cid)?,
            Event::Observed(cid, held) => step.observed(cid, held)?,
            Event::Held(cid) => step.held(cid)?,
            Event::Kept(cid, reason) => step.kept(cid, reason)?,
        }
        let batch = step.batch;
        if !batch.is_empty() {
            self.note(&batch);
            effects.push(Effect::Record(batch));
        }
        Ok(())
    }

    /// Notes that the daemon has answered. The next [`begin`](Self::begin) can then start other work before the result
    /// is recorded by [`Event::Done`], so that the daemon need not wait for the store.
    pub fn answered(&mut self, op: OpId) {
        if let Some(flight) = self.flights.get_mut(&op) {
            flight.is_answered = true;
        }
    }

    /// Starts waiting work as long as there is room for it. To be called after the batches of a step were written, and
    /// every second or so, because failed pins become due again.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn begin(
        &mut self,
        now: Timestamp,
        store: &dyn DatastoreRead,
        effects: &mut Vec<Effect>,
    ) -> Result<(), StoreError> {
        if !self.is_resumed {
            self.resume(now, store)?;
        }
        self.end_burst_if_slow(now);
        let time = self.time.at(now);
        for class in Class::ALL {
            let lane = Lane::of(class);
            while self.has_room(lane) {
                let Some(next) = self.next_of(class, time, store)? else { break };
                self.start(now, (class, lane), next, effects);
            }
        }
        self.drop_unused_burst();
        self.begin_out_of_turn(now, store, effects)
    }

    fn start(
        &mut self,
        now: Timestamp,
        (class, lane): (Class, Lane),
        (due, cid): (u64, Cid),
        effects: &mut Vec<Effect>,
    ) {
        let kind = if lane == Lane::Unpins { Kind::Unpin } else { Kind::Pin };
        if kind == Kind::Pin && due > self.durable_to {
            // One sync for all waiting rows, not one for each.
            self.durable_to = self.last_due.max(due);
            effects.push(Effect::Sync);
        }
        let op = OpId(self.next_op);
        self.next_op += 1;
        let flight =
            Flight { cid, kind, since: now, is_outdated: false, is_answered: false, class, lane, is_searching: false };
        self.flights.insert(op, flight);
        self.by_cid.insert(cid, op);
        effects.push(Effect::Start(op, kind, cid));
    }

    fn flight_mut(&mut self, cid: &Cid) -> Option<&mut Flight> {
        self.flights.get_mut(self.by_cid.get(cid)?)
    }

    /// Rows that are due later than the longest wait were written while the clock was ahead of the present one. Due
    /// times continue from there.
    fn resume(&mut self, now: Timestamp, store: &dyn DatastoreRead) -> Result<(), StoreError> {
        let latest = self.time.at(now) + WAIT_MAX;
        for class in Class::ALL {
            let (from, time) = (attention_key(class, latest, &[]), &mut self.time);
            store.scan(
                Table::Attention,
                Bound::Excluded(&from),
                Bound::Excluded(&[class as u8 + 1]),
                &mut |key, _| {
                    if let Some((_, due)) = place_of_attention(key) {
                        time.skip_to(due);
                    }
                    ControlFlow::Continue(())
                },
            )?;
        }
        self.is_resumed = true;
        Ok(())
    }

    /// Updates the windows by what a batch changes in the attention index.
    fn note(&mut self, batch: &Batch) {
        for change in &batch.changes {
            let (Change::Put { table, key, .. } | Change::Delete { table, key }) = change;
            let place = place_of_attention(key).filter(|_| *table == Table::Attention);
            let Some((class, due)) = place else { continue };
            let Some(window) = self.windows.get_mut(&class) else { continue };
            match change {
                Change::Put { .. } => window.next_due = window.next_due.min(due),
                Change::Delete { .. } => window.drop_row(due, sort_key_of_attention(key).unwrap_or_default()),
            }
        }
    }

    /// The next pin of a class that is due and not in flight. `None` also if a short attempt has taken the free slot.
    fn next_of(&mut self, class: Class, now: u64, store: &dyn DatastoreRead) -> Result<Option<(u64, Cid)>, StoreError> {
        loop {
            let Some(window) = self.windows.get_mut(&class) else { return Ok(None) };
            let Some((due, cid)) = window.ahead.front().copied() else {
                if window.next_due > now || refill(window, class, now, store)? == 0 {
                    return Ok(None);
                }
                // Pins that were postponed, or were waiting before a crash, may be due at exactly this time.
                self.last_due = window.ahead.back().map_or(0, |(due, _)| *due).max(self.last_due);
                continue;
            };
            window.ahead.pop_front();
            match self.flight_mut(&cid) {
                None => return Ok(Some((due, cid))),
                // Its turn has come, so the attempt must not be cut short any more: the queue does not return to it.
                Some(flight) if flight.lane == Lane::OutOfTurn && class != Class::Unpin => {
                    flight.lane = Lane::of(class);
                    return Ok(None);
                }
                Some(_) => {}
            }
        }
    }
}

/// One step: the tracker, and what the step changes.
struct Step<'a> {
    tracker: &'a mut Tracker,
    now: Timestamp,
    jitter: u64,
    store: &'a dyn DatastoreRead,
    batch: Batch,
    effects: &'a mut Vec<Effect>,
}

impl Step<'_> {
    /// The due time of a pin that is queued now.
    fn due(&mut self) -> u64 {
        let tracker = &mut *self.tracker;
        tracker.last_due = (tracker.last_due + 1).max(tracker.time.at(self.now));
        tracker.last_due
    }

    fn is_in_flight(&self, cid: &Cid) -> bool {
        self.tracker.by_cid.contains_key(cid)
    }

    fn abort(&mut self, cid: &Cid) {
        if let Some(op) = self.tracker.by_cid.remove(cid) {
            self.tracker.flights.remove(&op);
            self.effects.push(Effect::Abort(op));
        }
    }

    fn track(&mut self, cid: Cid, aim: Aim, changed: bool, was_held: bool) -> Result<(), StoreError> {
        let before = read(self.store, &cid)?;
        let flying = self.tracker.in_flight(&cid).map(|(kind, _)| kind);
        let is_unknown = before.is_none() && changed && self.tracker.lacks_rows;
        let held = before.as_ref().is_some_and(may_be_held) || flying.is_some() || is_unknown || was_held;
        let wanted = match aim {
            Aim::Pinned(_) => Kind::Pin,
            _ => Kind::Unpin,
        };
        // Content that was to be pinned here may have been uploaded to this peer and exist nowhere else. So it is
        // pinned before it is handed over.
        let may_be_only_here = aim == Aim::Remote && before.as_ref().is_some_and(is_unfinished);
        // An unpin in flight must end first: once the daemon has received it, it is carried out even if nobody waits
        // for it, and could remove a newer pin. A pin is aborted, because it may never end.
        if flying == Some(Kind::Pin) && wanted == Kind::Unpin && !may_be_only_here {
            self.abort(&cid);
        }
        let stands = stands_as(before.as_ref(), aim);
        let after = match (aim, &before) {
            _ if !changed && stands && flying.is_none_or(|kind| kind == wanted) => return Ok(()),
            (Aim::Pinned(_), Some(_)) if flying == Some(Kind::Pin) => {
                if let Some(flight) = self.tracker.flight_mut(&cid) {
                    flight.is_outdated = true;
                }
                if before.as_ref().is_some_and(|row| is_pin(row.status)) {
                    return Ok(());
                }
                self.queued(TrackerStatus::PIN_QUEUED, Class::Normal, 0, &before)
            }
            (Aim::Remote, _) if may_be_only_here => self.queued(settled(aim), Class::Kept, 0, &before),
            (Aim::Pinned(_), Some(row)) if row.is_damaged() => Some(self.due_now(cid, row)),
            (Aim::Pinned(made), _) => {
                let attempts = before.as_ref().filter(|row| is_pin(row.status)).map_or(0, |row| row.attempts);
                let is_moved_here =
                    |row: &Row| row.status == TrackerStatus::REMOTE || matches!(row.waiting, Some((Class::Repair, _)));
                let class =
                    if before.as_ref().is_some_and(is_moved_here) { Class::Repair } else { self.class(made, attempts) };
                self.tracker.skipping.note_queued(cid);
                self.queued(TrackerStatus::PIN_QUEUED, class, attempts, &before)
            }
            (Aim::Remote | Aim::Sharded, _) if held => self.queued(settled(aim), Class::Unpin, 0, &before),
            (Aim::Remote | Aim::Sharded, _) => Some(at_rest(settled(aim), self.now)),
            (Aim::Gone, None) if !held => return Ok(()),
            (Aim::Gone, _) if held => self.queued(TrackerStatus::UNPIN_QUEUED, Class::Unpin, 0, &before),
            (Aim::Gone, _) => None,
        };
        replace(&mut self.batch, &cid, before.as_ref(), after.as_ref());
        Ok(())
    }

    fn class(&self, made: Timestamp, attempts: u32) -> Class {
        let young = self.now < made.saturating_add(self.tracker.config.priority_max_age);
        if young && attempts <= self.tracker.config.priority_max_retries { Class::Priority } else { Class::Normal }
    }

    /// A row that is queued. If the pin waits for the same thing already, it keeps its place.
    fn queued(&mut self, status: TrackerStatus, class: Class, attempts: u32, before: &Option<Row>) -> Option<Row> {
        let place = before.as_ref().filter(|row| row.status == status).and_then(|row| row.waiting);
        let waiting = place.filter(|(old, _)| *old == class).or_else(|| Some((class, self.due())));
        let (size, checked) = before.as_ref().map_or((None, None), |row| (row.size, row.checked));
        // A copy that was on its way out counts again like a new one.
        let checked = checked.filter(|_| !is_pin(status) || before.as_ref().is_some_and(|row| is_pin(row.status)));
        Some(Row { status, since: self.now, attempts, waiting, size, checked, error: String::new() })
    }

    fn done(&mut self, op: OpId, result: Result<Option<PinProgress>, Failure>) -> Result<(), StoreError> {
        // The answer to aborted work is ignored.
        let Some(flight) = self.tracker.flights.remove(&op) else { return Ok(()) };
        self.tracker.by_cid.remove(&flight.cid);
        if flight.kind == Kind::Pin && result.is_ok() {
            self.tracker.grow_burst(&flight, self.now);
        }
        let Some(before) = read(self.store, &flight.cid)? else { return Ok(()) };
        let after = match (flight.kind, result) {
            // Other peers should hold it. They are asked before it is unpinned here.
            (Kind::Pin, Ok(told)) if settled_elsewhere(before.status) => {
                let kept = self.queued(before.status, Class::Unpin, 0, &Some(before.clone()));
                kept.map(|row| Row { size: told.or(before.size).filter(|size| size.bytes > 0), ..row })
            }
            // The daemon can still have a damaged copy, whose good blocks the others may need. The unpin finds that
            // out.
            (Kind::Pin, Err(Failure { lacks_content: true, .. })) if settled_elsewhere(before.status) => {
                self.queued(before.status, Class::Unpin, 0, &Some(before.clone()))
            }
            // The damage was found after this attempt began.
            (Kind::Pin, Ok(_)) if before.is_damaged() && flight.is_outdated => Some(self.due_now(flight.cid, &before)),
            (Kind::Pin, Ok(told)) => {
                // A Kubo before 0.40 reports only blocks, which do not give the size.
                let size = told.or(before.size).filter(|size| size.bytes > 0);
                // A repair ends with a check.
                let checked = if before.is_damaged() { Some(self.now.trunc_secs()) } else { before.checked };
                let pinned = Row { size, checked, ..at_rest(TrackerStatus::PINNED, self.now) };
                // The daemon has pinned the CID as it was wanted before, so it is asked again.
                let class = before.waiting.map_or(Class::Normal, |(class, _)| class);
                Some(match flight.is_outdated {
                    true => Row { status: TrackerStatus::PIN_QUEUED, waiting: Some((class, self.due())), ..pinned },
                    false => pinned,
                })
            }
            // The CID was wanted again during the unpin, and has been skipped in its queue.
            (Kind::Unpin, _) if is_pin(before.status) => {
                let waiting = before.waiting.map(|(class, _)| (class, self.due()));
                Some(Row { waiting, ..before.clone() })
            }
            (Kind::Unpin, Ok(_)) => settled_elsewhere(before.status).then(|| at_rest(before.status, self.now)),
            (kind, Err(failure)) => Some(self.failed(kind, &before, failure)),
        };
        replace(&mut self.batch, &flight.cid, Some(&before), after.as_ref());
        Ok(())
    }

    fn failed(&mut self, kind: Kind, before: &Row, failure: Failure) -> Row {
        let attempts = before.attempts.saturating_add(1);
        let status = match (kind, before.status) {
            // As in the reference: a pin that belongs to others stays `remote`, with its error.
            (_, status) if settled_elsewhere(status) => status,
            (Kind::Pin, _) => TrackerStatus::PIN_ERROR,
            (Kind::Unpin, _) => TrackerStatus::UNPIN_ERROR,
        };
        let due = self.due() + backoff(attempts, self.jitter);
        let class = match before.waiting {
            _ if before.is_damaged() => Class::Repair,
            Some((Class::Priority | Class::Repair, _)) if attempts > self.tracker.config.priority_max_retries => {
                Class::Normal
            }
            Some((class, _)) => class,
            None => Class::Normal,
        };
        Row {
            status,
            since: self.now,
            attempts,
            waiting: Some((class, due)),
            size: before.size,
            checked: before.checked,
            error: match before.is_damaged() {
                true => format!("{DAMAGED}, and the repair failed: {}", failure.message),
                false => failure.message,
            },
        }
    }

    fn recover(&mut self, cid: Cid) -> Result<(), StoreError> {
        let Some(before) = read(self.store, &cid)? else { return Ok(()) };
        let status = match before.status {
            _ if before.is_damaged() => return self.retry(cid),
            TrackerStatus::PIN_ERROR | TrackerStatus::UNEXPECTEDLY_UNPINNED => TrackerStatus::PIN_QUEUED,
            TrackerStatus::UNPIN_ERROR => TrackerStatus::UNPIN_QUEUED,
            // It is allocated to others, and is still to be unpinned here.
            status if settled_elsewhere(status) && before.waiting.is_some() && !self.is_in_flight(&cid) => status,
            _ => return Ok(()),
        };
        let class = before.waiting.map_or(Class::Normal, |(class, _)| class);
        let after =
            Row { status, since: self.now, waiting: Some((class, self.due())), error: String::new(), ..before.clone() };
        replace(&mut self.batch, &cid, Some(&before), Some(&after));
        if status == TrackerStatus::PIN_QUEUED {
            self.tracker.skipping.note_queued(cid);
        }
        Ok(())
    }

    fn retry(&mut self, cid: Cid) -> Result<(), StoreError> {
        let Some(before) = read(self.store, &cid)? else { return Ok(()) };
        if before.status != TrackerStatus::PIN_ERROR {
            return self.recover(cid);
        }
        let (_, latest) = self.tracker.queue(self.now);
        if before.is_damaged() && !self.is_in_flight(&cid) {
            self.tracker.skipping.note_queued(cid);
        }
        // A pin that is due already keeps its place.
        if before.waiting.is_none_or(|(_, due)| due > latest) {
            let class = before.waiting.map_or(Class::Normal, |(class, _)| class);
            let after = Row { waiting: Some((class, self.due())), ..before.clone() };
            replace(&mut self.batch, &cid, Some(&before), Some(&after));
        }
        Ok(())
    }

    fn observed(&mut self, cid: Cid, held: bool) -> Result<(), StoreError> {
        let Some(before) = read(self.store, &cid)? else { return Ok(()) };
        if self.is_in_flight(&cid) {
            return Ok(());
        }
        if !is_news(&before, held) {
            return Ok(());
        }
        let after = match held {
            true => Row { size: before.size, checked: before.checked, ..at_rest(TrackerStatus::PINNED, self.now) },
            false => Row {
                status: TrackerStatus::UNEXPECTEDLY_UNPINNED,
                since: self.now,
                attempts: 0,
                waiting: Some((Class::Repair, self.due())),
                size: before.size,
                checked: None,
                error: "the item should be pinned but it is not".into(),
            },
        };
        replace(&mut self.batch, &cid, Some(&before), Some(&after));
        Ok(())
    }

    /// Notes why a pin stays here. Its next attempt is not affected.
    fn kept(&mut self, cid: Cid, reason: String) -> Result<(), StoreError> {
        let Some(before) = read(self.store, &cid)? else { return Ok(()) };
        let is_surplus = settled_elsewhere(before.status) && before.waiting.is_some();
        if is_surplus && before.error != reason {
            replace(&mut self.batch, &cid, Some(&before), Some(&Row { error: reason, ..before.clone() }));
        }
        Ok(())
    }

    fn held(&mut self, cid: Cid) -> Result<(), StoreError> {
        if read(self.store, &cid)?.is_none() && !self.is_in_flight(&cid) {
            replace(&mut self.batch, &cid, None, Some(&at_rest(TrackerStatus::PINNED, self.now)));
        }
        Ok(())
    }
}

/// Reads the next rows of a class that are due, and notes when the next one after them will be.
fn refill(window: &mut Window, class: Class, now: u64, store: &dyn DatastoreRead) -> Result<usize, StoreError> {
    let from = if window.behind.is_empty() { vec![class as u8] } else { window.behind.clone() };
    let (mut behind, mut ahead, mut next_due) = (from.clone(), VecDeque::new(), u64::MAX);
    store.scan(Table::Attention, Bound::Excluded(&from), Bound::Excluded(&[class as u8 + 1]), &mut |key, _| {
        let Some((_, due, cid)) = read_attention_key(key) else { return ControlFlow::Continue(()) };
        if due > now || ahead.len() == WINDOW {
            next_due = due;
            return ControlFlow::Break(());
        }
        behind = key.to_vec();
        ahead.push_back((due, cid));
        ControlFlow::Continue(())
    })?;
    *window = Window { ahead, behind, next_due };
    Ok(window.ahead.len())
}

/// Returns the row of a pin.
///
/// # Errors
/// When the store cannot be read. A damaged row counts as missing, and is written again by the next comparison.
pub fn read(store: &dyn DatastoreRead, cid: &Cid) -> Result<Option<Row>, StoreError> {
    Ok(store.get(Table::Status, &cid.sort_key())?.and_then(|row| Row::decode(&row)))
}

/// Whether a pin is in the wanted state already, or on its way there. A comparison then changes nothing.
#[must_use]
pub fn stands_as(row: Option<&Row>, aim: Aim) -> bool {
    match (aim, row) {
        (Aim::Gone, None) => true,
        (_, None) => false,
        (Aim::Pinned(_), Some(row)) => is_pin(row.status),
        (Aim::Remote | Aim::Sharded, Some(row)) => row.status == settled(aim),
        (Aim::Gone, Some(row)) => is_unpin(row.status),
    }
}

/// Whether the daemon's state (`held`: it has pinned the CID) differs from the row.
#[must_use]
pub fn is_news(row: &Row, held: bool) -> bool {
    row.status == if held { TrackerStatus::UNEXPECTEDLY_UNPINNED } else { TrackerStatus::PINNED }
}

fn at_rest(status: TrackerStatus, now: Timestamp) -> Row {
    Row { status, since: now, attempts: 0, waiting: None, size: None, checked: None, error: String::new() }
}

fn settled(aim: Aim) -> TrackerStatus {
    if aim == Aim::Sharded { TrackerStatus::SHARDED } else { TrackerStatus::REMOTE }
}

/// Whether other peers hold the content, or its shards.
fn settled_elsewhere(status: TrackerStatus) -> bool {
    matches!(status, TrackerStatus::REMOTE | TrackerStatus::SHARDED)
}

fn is_pin(status: TrackerStatus) -> bool {
    let pin = TrackerStatus::PINNED
        | TrackerStatus::PIN_QUEUED
        | TrackerStatus::PIN_ERROR
        | TrackerStatus::UNEXPECTEDLY_UNPINNED;
    status.intersects(pin)
}

/// Whether the CID was to be pinned here, and was not yet, or is to be pinned for others.
fn is_unfinished(row: &Row) -> bool {
    is_pin(row.status) && row.status != TrackerStatus::PINNED || matches!(row.waiting, Some((Class::Kept, _)))
}

fn is_unpin(status: TrackerStatus) -> bool {
    status.intersects(TrackerStatus::UNPIN_QUEUED | TrackerStatus::UNPIN_ERROR)
}

/// Whether the daemon may have pinned a CID with this row. This includes a remote CID that is still waiting to be
/// unpinned here.
#[must_use]
pub fn may_be_held(row: &Row) -> bool {
    is_pin(row.status) || is_unpin(row.status) || row.waiting.is_some()
}

/// The wait after this many failures, in microseconds. It doubles each time up to a limit, and is randomly extended by
/// up to a quarter.
fn backoff(attempts: u32, jitter: u64) -> u64 {
    let doubled = (BACKOFF_MIN.as_micros() as u64) << attempts.saturating_sub(1).min(16);
    let wait = doubled.min(BACKOFF_MAX.as_micros() as u64);
    wait + jitter % (wait / 4).max(1)
}
