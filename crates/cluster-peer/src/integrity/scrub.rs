//! The scrub: reads and hashes all copies of this peer once per interval, slowly, in the listing order. Its position is
//! stored, so a pass continues after a restart, with the pin that it was reading.

use super::Integrity;
use super::damage::{RETRY_AFTER, Reading, is_refusal};
use crate::first_pinset;
use crate::known_damage::UNTRACED;
use async_trait::async_trait;
use cluster_component::PAGE_MAX;
use cluster_component::backoff::Backoff;
use cluster_component::component::Pace;
use cluster_component::errors::{ClusterError, TrackerError};
use cluster_component::ports::{Clock, sleep};
use cluster_component::tasks::TaskScope;
use cluster_component::tasks::{blocking, lock_blocking};
use cluster_component::worker::{Step, Worker};
use cluster_core::tracker::scrub::{COPY_BYTES, Schedule};
use cluster_types::copies::CopyState;
use cluster_types::store::{StoredValue, Table};
use cluster_types::{Cid, Pin, ScrubProgress, Timestamp, TrackerStatus};
use futures::FutureExt;
use futures::future::select;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

const ROW: StoredValue<Stored> = StoredValue::new(Table::Peer, b"scrub");

/// How often the position is stored.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// The wall clock is read again after this time, because it can be set.
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);

/// Shorter pauses are added to the next one.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// A pass that was slower than its rate makes up for at most this time.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// The search for the pins of damaged blocks reads as fast as a scrub with this interval.
const TRACING_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// The pauses between two questions whether the pinset is back. One can read all of it.
const PINSET_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The state of the scrub.
#[derive(Debug, Default)]
pub(super) struct Scrub {
    /// `None` until it was read.
    stored: Mutex<Option<Stored>>,
    /// Notified when the connector has found damaged blocks, but not all of their pins.
    untraced: Notify,
    /// How often it has, since the last finished search began.
    findings: Mutex<u64>,
    /// Whether the daemon has denied a block of a copy. Its connector remembers that only until this peer stops.
    was_denied: AtomicBool,
    /// Whether the datastore has refused the last note of these two.
    is_unstored: AtomicBool,
}

/// What survives a restart, as JSON.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Stored {
    /// When this peer first ran with a scrub.
    since: Timestamp,
    /// The last full pass, and when it ended.
    last: Option<(Pass, Timestamp)>,
    current: Option<Pass>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Pass {
    began_at: Timestamp,
    /// The last pin that is done.
    after: Option<Cid>,
    /// The last imported root that is done. These follow the pins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    after_import: Option<Cid>,
    pins: u64,
    bytes: u64,
}

impl Stored {
    fn schedule(&self, interval: Duration) -> Schedule {
        Schedule { interval, since: self.since, last_pass: self.last.map(|(pass, ended)| (pass.began_at, ended)) }
    }
}

/// Returns a pace of this many bytes per second.
fn paced(clock: Arc<dyn Clock>, bytes_per_second: u64) -> Pace {
    let due = Mutex::new(clock.now().mono);
    Arc::new(move |bytes| {
        let (now, mut due) = (clock.now().mono, due.lock());
        let span = Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64);
        *due = (*due).max(now.saturating_sub(CATCH_UP_MAX)) + span;
        let (pause, clock) = (due.saturating_sub(now), Arc::clone(&clock));
        async move { if pause >= PAUSE_MIN { sleep(&*clock, pause).await } else { tokio::task::consume_budget().await } }
            .boxed()
    })
}

impl Integrity {
    pub(crate) fn scrub_progress(&self) -> ScrubProgress {
        let mut progress = ScrubProgress::default();
        progress.is_enabled = !self.scrub_interval.get().is_zero();
        progress.has_untraced_damage = *lock_blocking(&self.scrub.findings) > 0
            || self.is_checking_unsynced()
            || !self.unrecorded.lock().is_empty();
        let Some(stored) = *self.scrub.stored.lock() else { return progress };
        progress.last_pass_at = stored.last.map(|(_, ended)| ended);
        progress.running_since = stored.current.map(|pass| pass.began_at);
        let pass = stored.current.or(stored.last.map(|(pass, _)| pass));
        (progress.pins, progress.bytes) = pass.map_or((0, 0), |pass| (pass.pins, pass.bytes));
        progress.is_overdue =
            progress.is_enabled && stored.schedule(*self.scrub_interval.get()).is_overdue(self.clock.now().wall);
        progress
    }

    /// Starts the scrub, and the passes out of turn.
    pub(super) fn start_scrubs(self: &Arc<Self>, tasks: &TaskScope) {
        if UNTRACED.get(&*self.durable) == Ok(Some(true)) {
            self.note_untraced();
        }
        let retries = Backoff::fixed(RETRY_AFTER);
        tasks.spawn_worker("tracker-trace", &self.clock, retries, Box::new(DamageSearch(Arc::clone(self))));
        let worker = RegularScrub { integrity: Arc::clone(self), pause: Duration::ZERO, interval: Duration::ZERO };
        tasks.spawn_worker("tracker-scrub", &self.clock, retries, Box::new(worker));
    }

    /// Has all copies checked, also after a restart.
    pub(super) fn note_untraced(&self) {
        self.count_findings(|findings| findings + 1);
        self.scrub.untraced.notify_one();
    }

    /// Has all copies checked after the next start.
    pub(super) fn note_denial(&self) {
        if !self.scrub.was_denied.swap(true, Ordering::SeqCst) {
            self.count_findings(|findings| findings);
        }
    }

    fn count_findings(&self, count: impl FnOnce(u64) -> u64) {
        blocking(|| {
            let mut findings = self.scrub.findings.lock();
            *findings = count(*findings);
            let is_due = *findings > 0 || self.scrub.was_denied.load(Ordering::SeqCst);
            let stored = UNTRACED.set(&*self.durable, Some(&is_due)).and_then(|()| self.durable.sync());
            if let (false, Err(error)) = (self.scrub.is_unstored.swap(stored.is_err(), Ordering::SeqCst), stored) {
                tracing::warn!(%error, "cannot store whether all copies must be checked: will retry");
            }
        });
    }

    pub(super) fn store_findings_again(&self) {
        if self.scrub.is_unstored.load(Ordering::SeqCst) {
            self.count_findings(|findings| findings);
        }
    }

    /// Whether the pinset names all copies that count.
    async fn has_all_pins(&self) -> bool {
        let awaited = blocking(|| first_pinset::awaited(&*self.durable));
        awaited.is_ok_and(|members| members.is_none_or(|members| members.is_empty()))
            && !self.consensus.is_catching_up()
            && self.connector.check_has_pins().await.is_ok()
    }

    async fn trace_damage(&self) -> Result<(), ClusterError> {
        let pace = self.pace_of_pass(&self.load_scrub()?, TRACING_INTERVAL).await?;
        let reading = self.begin_pass(Arc::clone(&pace));
        let mut after = None;
        loop {
            let pins = blocking(|| self.state.page(after.as_ref(), PAGE_MAX))?;
            let Some(last) = pins.last() else { return Ok(()) };
            after = Some(last.cid);
            for pin in &pins {
                self.scrub_pin(pin, &pace, &reading).await?;
            }
            pace(COPY_BYTES).await;
        }
    }

    /// Also returns how long to wait before the next call.
    async fn scrub_if_due(&self, interval: Duration) -> Result<(Step, Duration), ClusterError> {
        if interval.is_zero() {
            return Ok((Step::Skipped, WAIT_MAX));
        }
        let stored = self.load_scrub()?;
        let wait = stored.schedule(interval).wait(self.clock.now().wall);
        if stored.current.is_none() && !wait.is_zero() {
            return Ok((Step::Skipped, wait));
        }
        // Until then, the index does not say which pins this peer holds.
        if !self.index()?.is_complete() {
            return Ok((Step::Skipped, Duration::from_secs(1)));
        }
        self.scrub_pass(stored, interval).await?;
        Ok((Step::Done, PAUSE_MIN))
    }

    fn load_scrub(&self) -> Result<Stored, TrackerError> {
        if let Some(stored) = *self.scrub.stored.lock() {
            return Ok(stored);
        }
        // With an invalid row, the scrub starts over.
        let row = ROW.get(&*self.durable)?;
        let stored = row.unwrap_or(Stored { since: self.clock.now().wall, last: None, current: None });
        self.save_scrub(stored);
        Ok(stored)
    }

    /// Stores the state. If that fails, the scrub continues, and repeats some work after a restart.
    fn save_scrub(&self, stored: Stored) {
        *self.scrub.stored.lock() = Some(stored);
        self.metrics.last_scrub.set(stored.last.map_or(0, |(_, ended)| ended.unix_secs()));
        if let Err(error) = ROW.set(&*self.durable, Some(&stored)) {
            tracing::warn!(%error, "cannot store the position of the scrub");
        }
    }

    async fn scrub_pass(&self, stored: Stored, interval: Duration) -> Result<(), ClusterError> {
        let mut pass = stored.current.unwrap_or(Pass {
            began_at: self.clock.now().wall,
            after: None,
            after_import: None,
            pins: 0,
            bytes: 0,
        });
        self.save_scrub(Stored { current: Some(pass), ..stored });
        let pace = self.pace_of_pass(&stored, interval).await?;
        let reading = self.begin_pass(Arc::clone(&pace));
        let mut saved_at = self.clock.now().mono;
        let mut advance = |pass: Pass| {
            *self.scrub.stored.lock() = Some(Stored { current: Some(pass), ..stored });
            if self.clock.now().mono >= saved_at + SAVE_EVERY {
                self.save_scrub(Stored { current: Some(pass), ..stored });
                saved_at = self.clock.now().mono;
            }
        };
        loop {
            let pins = blocking(|| self.state.page(pass.after.as_ref(), PAGE_MAX))?;
            if pins.is_empty() {
                break;
            }
            for pin in pins {
                if let Some(bytes) = self.scrub_pin(&pin, &pace, &reading).await? {
                    (pass.pins, pass.bytes) = (pass.pins + 1, pass.bytes + bytes);
                }
                pass.after = Some(pin.cid);
                advance(pass);
            }
            pace(COPY_BYTES).await;
        }
        let done = |root| advance(Pass { after_import: Some(root), ..pass });
        for problem in reading.verify_unpinned(pass.after_import, done).await {
            tracing::warn!(problem, "the scrub has found a problem outside of the pinset");
        }
        tracing::info!(pins = pass.pins, bytes = pass.bytes, "the scrub has checked all copies of this peer");
        self.save_scrub(Stored { last: Some((pass, self.clock.now().wall)), current: None, ..stored });
        Ok(())
    }

    async fn pace_of_pass(&self, stored: &Stored, interval: Duration) -> Result<Pace, TrackerError> {
        let size = self.connector.repo_stat().await.map_or(0, |stat| stat.repo_size);
        // A pass can forget blocks that several pins share, and then reads more than is stored.
        let bytes = stored.last.map_or(0, |(pass, _)| pass.bytes).max(size);
        let rate = stored.schedule(interval).bytes_per_second(bytes, self.state.len()?);
        Ok(paced(Arc::clone(&self.clock), rate))
    }

    /// Checks a pin if this peer has a copy of it, and returns the bytes that were read. It waits while the daemon is
    /// down.
    async fn scrub_pin(&self, listed: &Pin, pace: &Pace, reading: &Reading) -> Result<Option<u64>, ClusterError> {
        let index = self.index()?;
        if !blocking(|| index.can_have(listed)) {
            return Ok(None);
        }
        pace(COPY_BYTES).await;
        // A page can take days, so the pin is read again.
        while let Some(pin) = self.pin_with_copy(&listed.cid).await? {
            match self.check_held(&pin, reading).await {
                Ok(verified) => return Ok(verified.map(|verified| verified.bytes)),
                // Its bytes can be good, and no repair would change the answer.
                Err(error) if error.is_blocked() => break,
                // That is no damage either. The pass continues here when the daemon allows it.
                Err(error) if is_refusal(&error) => return Err(error.into()),
                Err(_) => sleep(&*self.clock, RETRY_AFTER).await,
            }
        }
        Ok(None)
    }

    /// Returns a pin if this peer should hold it or keeps it, and has pinned it. A damaged copy is left to its repair, which ends
    /// with a check.
    pub(super) async fn pin_with_copy(&self, cid: &Cid) -> Result<Option<Pin>, TrackerError> {
        let (own, row) = self.own_pin_and_row(*cid).await?;
        let is_kept = own.is_none() && row.as_ref().is_some_and(|row| row.is_surplus()) && !self.is_marked(cid)?;
        let Some(pin) = (if is_kept { blocking(|| self.state.get(cid))? } else { own }) else { return Ok(None) };
        let has_counted = row.as_ref().is_some_and(|row| row.has_counted() && !row.is_damaged());
        let is_held = async || self.connector.pin_ls_cid(&pin).await.map(|held| held.satisfies(pin.max_depth));
        // It counts as readable, so a check must also find that the daemon has lost it.
        let counts_as_kept = row.as_ref().is_some_and(|row| CopyState::of(row.status, &row.error).is_kept());
        let has_copy = match row.map(|row| row.status) {
            _ if is_kept => counts_as_kept || is_held().await.unwrap_or(true),
            Some(TrackerStatus::PINNED) => true,
            // A pin is also queued after each of its changes, and that attempt can fail. It counts again without a check.
            _ if has_counted => is_held().await.unwrap_or(true),
            Some(TrackerStatus::PIN_QUEUED) | None => is_held().await.unwrap_or(false),
            Some(_) => false,
        };
        Ok(has_copy.then_some(pin))
    }
}

/// Runs a pass whenever one is due.
struct RegularScrub {
    integrity: Arc<Integrity>,
    pause: Duration,
    /// That of the last step.
    interval: Duration,
}

#[async_trait]
impl Worker for RegularScrub {
    async fn wait(&mut self) {
        let changed = self.integrity.scrub_interval.differs_from(&self.interval);
        select(pin!(sleep(&*self.integrity.clock, self.pause.min(WAIT_MAX))), pin!(changed)).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.interval = *self.integrity.scrub_interval.get();
        // Order: with another interval, a pass ends, or continues at another pace.
        let (step, pause) = tokio::select! {
            biased;
            () = self.integrity.scrub_interval.differs_from(&self.interval) => (Step::Skipped, Duration::ZERO),
            done = self.integrity.scrub_if_due(self.interval) => done?,
        };
        self.pause = pause;
        Ok(step)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "the scrub has stopped: will retry");
    }
}

/// Checks all copies out of turn, whenever the connector cannot name the pins of damaged blocks, or marks were lost.
struct DamageSearch(Arc<Integrity>);

#[async_trait]
impl Worker for DamageSearch {
    async fn wait(&mut self) {
        let pinset_is_back = async {
            let mut pauses = PINSET_PAUSES;
            while !self.0.has_all_pins().await {
                sleep(&*self.0.clock, pauses.next_pause()).await;
            }
        };
        let is_unfinished = *lock_blocking(&self.0.scrub.findings) > 0;
        // Order: a new finding does not wait for the pinset.
        tokio::select! {
            biased;
            () = self.0.scrub.untraced.notified() => {}
            () = pinset_is_back, if is_unfinished => {}
        }
        // What is found together needs only one pass.
        sleep(&*self.0.clock, RETRY_AFTER).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.0.scrub.untraced.notified().now_or_never();
        tracing::info!("the IPFS daemon can have damaged blocks: checking all copies of this peer");
        let traced = *lock_blocking(&self.0.scrub.findings);
        let has_all_pins = self.0.has_all_pins().await;
        self.0.trace_damage().await?;
        if has_all_pins {
            self.0.count_findings(|findings| findings - traced);
        }
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "the check of all copies has stopped: will retry");
    }
}
