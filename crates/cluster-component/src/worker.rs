//! Background work that is done in steps. All workers run in the same loop, which retries a failed step after a pause,
//! and records the last success and the last error.

use crate::backoff::Backoff;
use crate::errors::ClusterError;
use crate::ports::{Clock, sleep};
use crate::tasks::TaskScope;
use async_trait::async_trait;
use cluster_types::{Time, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A worker keeps failing if its steps have failed for this long. Shorter trouble passes by itself.
const FAILING_AFTER: Duration = Duration::from_secs(60);

/// It does not any more if it has not tried for this long: then there is nothing left to do.
const FAILING_UNTIL: Duration = Duration::from_secs(30 * 60);

/// Work that a component repeats for as long as it runs.
#[async_trait]
pub trait Worker: Send + 'static {
    /// Returns when the next step is due. It is not called before a retry.
    async fn wait(&mut self);

    /// Does the work once.
    ///
    /// # Errors
    /// When it must be retried.
    async fn step(&mut self) -> Result<Step, ClusterError>;

    /// Logs the error of a step. The worker does that itself, because the module of a line decides its log level.
    fn log(&self, error: &ClusterError);
}

/// How a step has ended that needs no retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The work is done.
    Done,
    /// The work was not due, or cannot begin yet. This is no success, so an earlier failure stays on record.
    Skipped,
}

/// How the last steps of a worker have ended.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WorkerStatus {
    /// When a step last succeeded.
    pub last_success: Option<Timestamp>,
    /// When a step last failed, and why.
    pub last_error: Option<(Timestamp, String)>,
    /// How many steps have failed since the last success.
    pub failures: u64,
}

#[derive(Debug, Default)]
struct Entry {
    status: WorkerStatus,
    /// When the first and the last of the failed steps in a row have ended, by the steady clock.
    failing: Option<(Duration, Duration)>,
    has_stopped: bool,
}

/// The statuses of a peer's workers, by name. The code and the configuration fix their number.
#[derive(Debug, Clone, Default)]
pub struct Workers(Arc<Mutex<BTreeMap<Arc<str>, Entry>>>);

impl Workers {
    /// Adds a worker, and returns the means to record its steps.
    #[must_use]
    pub fn add(&self, name: &str, clock: &Arc<dyn Clock>) -> WorkerRecord {
        let name = Arc::<str>::from(name);
        self.0.lock().entry(Arc::clone(&name)).or_default();
        WorkerRecord { workers: self.clone(), name, clock: Arc::clone(clock) }
    }

    /// Forgets a worker that has ended for good.
    pub fn remove(&self, name: &str) {
        self.0.lock().remove(name);
    }

    /// The present statuses.
    #[must_use]
    pub fn statuses(&self) -> BTreeMap<Arc<str>, WorkerStatus> {
        self.0.lock().iter().map(|(name, entry)| (Arc::clone(name), entry.status.clone())).collect()
    }

    /// The workers that keep failing or have stopped, with their last errors. `now` is from the steady clock.
    #[must_use]
    pub fn failing(&self, now: Duration) -> Vec<(Arc<str>, String)> {
        let is_lasting =
            |(first, last): (Duration, Duration)| last >= first + FAILING_AFTER && now < last + FAILING_UNTIL;
        let workers = self.0.lock();
        let failing = workers.iter().filter(|(_, entry)| entry.has_stopped || entry.failing.is_some_and(is_lasting));
        failing.filter_map(|(name, entry)| Some((Arc::clone(name), entry.status.last_error.clone()?.1))).collect()
    }
}

/// Records the steps of one worker. A task that follows a stream, and so has no steps of its own, uses this directly.
#[derive(Clone)]
pub struct WorkerRecord {
    workers: Workers,
    name: Arc<str>,
    clock: Arc<dyn Clock>,
}

impl WorkerRecord {
    /// Records a success.
    pub fn succeeded(&self) {
        self.change(|entry, now| {
            entry.status.last_success = Some(now.wall);
            entry.status.failures = 0;
            entry.failing = None;
        });
    }

    /// Records a [skipped](Step::Skipped) step.
    pub fn skipped(&self) {
        self.change(|entry, _| entry.failing = None);
    }

    /// Records an error.
    pub fn failed(&self, error: &dyn fmt::Display) {
        let error = error.to_string();
        self.change(|entry, now| {
            entry.status.last_error = Some((now.wall, error));
            entry.status.failures += 1;
            entry.failing = Some((entry.failing.map_or(now.mono, |(first, _)| first), now.mono));
        });
    }

    /// Records that the worker makes no further step after its last error.
    pub fn stopped(&self) {
        self.change(|entry, _| entry.has_stopped = true);
    }

    fn change(&self, change: impl FnOnce(&mut Entry, Time)) {
        let now = self.clock.now();
        change(self.workers.0.lock().entry(Arc::clone(&self.name)).or_default(), now);
    }
}

impl fmt::Debug for WorkerRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WorkerRecord").field(&self.name).finish()
    }
}

impl TaskScope {
    /// Runs a worker until the scope is stopped. `retries` has the pauses after failed steps.
    pub fn spawn_worker(&self, name: &'static str, clock: &Arc<dyn Clock>, retries: Backoff, worker: Box<dyn Worker>) {
        self.spawn_until_stopped(name, run(worker, retries, self.workers().add(name, clock)));
    }
}

async fn run(mut worker: Box<dyn Worker>, mut retries: Backoff, record: WorkerRecord) {
    loop {
        worker.wait().await;
        loop {
            match worker.step().await {
                Ok(Step::Done) => break record.succeeded(),
                Ok(Step::Skipped) => break record.skipped(),
                Err(error) => {
                    worker.log(&error);
                    record.failed(&error);
                    sleep(&*record.clock, retries.next_pause()).await;
                }
            }
        }
        retries.reset();
    }
}
