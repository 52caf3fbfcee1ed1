//! Answers a peer that is about to give up a copy: this peer's copy counts only after it was read and hashed for that
//! question.
//!
//! The checks run in the background, a few at a time. A result answers the repetitions of its question, until the pin
//! changes.

use super::Integrity;
use super::damage::Reading;
use cluster_component::ports::in_time;
use cluster_component::tasks::blocking;
use cluster_types::copies::CopyState;
use cluster_types::integrity::{ConfirmRequest, Confirmation};
use cluster_types::{Cid, Holding, PeerId, TrackerStatus};
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Checks at a time: enough that small pins pass a large one, few enough to leave the disk to readers.
pub(super) const CHECKS_AT_ONCE: usize = 4;

/// How long an answer waits for the checks that it has started.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// How long an answer waits for the ID of the daemon.
const ID_MAX: Duration = Duration::from_secs(5);

/// The checks that can wait. Further questions are answered with "still checking", and start a check when they are
/// repeated.
const WAITING_MAX: usize = 10_000;

/// The results that are kept, of about 500 bytes each. The oldest are forgotten.
const RESULTS_MAX: usize = 30_000;

/// A result counts for this long, and at least for [`VALID_TIMES`] as long as its check took. So a peer that waits for
/// days causes little reading. An error counts only for a moment.
const VALID_MIN: Duration = Duration::from_secs(60 * 60);
const ERROR_VALID_MIN: Duration = Duration::from_secs(5);
const VALID_TIMES: u32 = 10;

/// Who asks, on which occasion, and about which version of the pin.
type Asker = (PeerId, u64, Option<u32>);

#[derive(Debug, Clone)]
enum Check {
    Pending,
    /// The copy is whole, or the error says why that is not known.
    Done {
        error: Option<String>,
        valid_until: Duration,
    },
}

/// The checks that other peers have asked for.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    known: Mutex<Known>,
    queued: Notify,
    ended: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Known {
    checks: BTreeMap<Cid, Vec<(Asker, Check)>>,
    waiting: VecDeque<(Cid, Asker)>,
    /// The results, the oldest first. Some are forgotten already.
    done: VecDeque<(Cid, Asker)>,
}

impl Known {
    fn get(&self, cid: &Cid, asker: &Asker) -> Option<&Check> {
        self.checks.get(cid)?.iter().find(|(other, _)| other == asker).map(|(_, check)| check)
    }

    fn set(&mut self, cid: Cid, asker: Asker, check: Check) {
        self.remove(&cid, |other, _| *other == asker);
        self.checks.entry(cid).or_insert_with(|| Vec::with_capacity(1)).push((asker, check));
    }

    fn remove(&mut self, cid: &Cid, is_removed: impl Fn(&Asker, &Check) -> bool) {
        let Some(checks) = self.checks.get_mut(cid) else { return };
        checks.retain(|(asker, check)| !is_removed(asker, check));
        if checks.is_empty() {
            self.checks.remove(cid);
        }
    }
}

impl Checks {
    /// Forgets the results for a pin, because it has changed or is damaged.
    pub(crate) fn forget(&self, cid: &Cid) {
        self.known.lock().remove(cid, |_, check| matches!(check, Check::Done { .. }));
    }

    /// Forgets all results.
    pub(crate) fn forget_all(&self) {
        let mut known = self.known.lock();
        for (cid, _) in std::mem::take(&mut known.done) {
            known.remove(&cid, |_, check| matches!(check, Check::Done { .. }));
        }
    }

    /// Queues a check, unless this question has one. Returns whether it did.
    fn request(&self, cid: Cid, asker: Asker, now: Duration) -> bool {
        let mut known = self.known.lock();
        if matches!(known.get(&cid, &asker), Some(Check::Done { valid_until, .. }) if *valid_until <= now) {
            known.remove(&cid, |other, _| *other == asker);
        }
        let is_new = known.get(&cid, &asker).is_none() && known.waiting.len() < WAITING_MAX;
        if is_new {
            known.set(cid, asker, Check::Pending);
            known.waiting.push_back((cid, asker));
            self.queued.notify_one();
        }
        is_new
    }

    fn get(&self, cid: &Cid, asker: &Asker) -> Option<Check> {
        self.known.lock().get(cid, asker).cloned()
    }

    async fn next(&self) -> (Cid, Asker) {
        loop {
            let next = self.known.lock().waiting.pop_front();
            match next {
                Some(next) => {
                    self.queued.notify_one(); // More can be waiting.
                    return next;
                }
                None => self.queued.notified().await,
            }
        }
    }

    /// Ends a check. Without a result, the next question starts another one.
    fn end(&self, cid: Cid, asker: Asker, result: Option<Check>) {
        let mut known = self.known.lock();
        known.remove(&cid, |other, _| *other == asker);
        if let Some(result) = result {
            if known.done.len() >= RESULTS_MAX
                && let Some((cid, asker)) = known.done.pop_front()
            {
                known.remove(&cid, |other, check| *other == asker && matches!(check, Check::Done { .. }));
            }
            known.set(cid, asker, result);
            known.done.push_back((cid, asker));
        }
        drop(known);
        self.ended.send_replace(());
    }
}

impl Integrity {
    /// Answers a request, given the statuses of its pins.
    pub(crate) async fn confirm(&self, request: ConfirmRequest, copies: Vec<Holding>) -> Confirmation {
        let versions: BTreeMap<Cid, u32> = request.cids.into_iter().zip(request.versions).collect();
        let (asker, clock) = (|cid: &Cid| (request.by, request.occasion, versions.get(cid).copied()), &*self.clock);
        // A copy that is only kept confirms nothing, but the peer that asks may be fetching from it.
        let is_stored =
            |copy: &&Holding| copy.status == TrackerStatus::PINNED || CopyState::of(copy.status, &copy.error).is_kept();
        let pinned = copies.iter().filter(is_stored).map(|copy| copy.cid);
        let begun: Vec<Cid> = pinned.filter(|cid| self.checks.request(*cid, asker(cid), clock.now().mono)).collect();
        let mut ended = self.checks.ended.subscribe();
        let is_pending = |cid: &Cid| matches!(self.checks.get(cid, &asker(cid)), Some(Check::Pending));
        let _late = in_time(clock, WAIT_MAX, ended.wait_for(|()| !begun.iter().any(is_pending)).map(drop)).await;
        let daemon = in_time(clock, ID_MAX, self.connector.id()).await.and_then(|id| id.ok()?.id);
        let mut confirmation = Confirmation { daemon, copies, checking: Vec::new() };
        for copy in confirmation.copies.iter_mut().filter(|copy| copy.status == TrackerStatus::PINNED) {
            match self.checks.get(&copy.cid, &asker(&copy.cid)) {
                Some(Check::Done { error: None, .. }) => {}
                Some(Check::Done { error: Some(error), .. }) => {
                    (copy.status, copy.error) = (TrackerStatus::CLUSTER_ERROR, error);
                }
                Some(Check::Pending) | None => {
                    copy.status = TrackerStatus::PINNING;
                    confirmation.checking.push(copy.cid);
                }
            }
        }
        confirmation
    }

    /// Runs the checks that other peers have asked for, one after the other.
    pub(super) async fn keep_checking(self: Arc<Self>) {
        loop {
            let (cid, asker) = self.checks.next().await;
            let result = self.check_for_peer(cid).await;
            self.checks.end(cid, asker, result);
        }
    }

    /// Returns `None` if the copy is damaged or no longer needed: its status says so.
    async fn check_for_peer(&self, cid: Cid) -> Option<Check> {
        self.wait_until_written(cid).await.ok()?;
        let begun = self.clock.now().mono;
        let pin = blocking(|| self.state.get(&cid)).ok()??;
        let (error, valid_min) = match self.check_held(&pin, &Reading::default()).await {
            Ok(Some(verified)) if !verified.is_whole() => return None,
            // A connector that cannot read its blocks is taken at its word.
            Ok(_) => (None, VALID_MIN),
            Err(error) => (Some(format!("cannot check the copy: {error}")), ERROR_VALID_MIN),
        };
        let now = self.clock.now().mono;
        let valid_until = now + now.saturating_sub(begun).saturating_mul(VALID_TIMES).max(valid_min);
        Some(Check::Done { error, valid_until })
    }
}
