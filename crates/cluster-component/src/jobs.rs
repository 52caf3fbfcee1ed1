//! The list of a peer's jobs. The work of a job is a stream, and ends when that is dropped. The list watches it, and can end it.

use crate::errors::ClusterError;
use crate::ports::Clock;
use cluster_types::PeerId;
use cluster_types::job::{Job, JobKind, JobState};
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How many ended jobs of each kind are kept. The components limit the running ones.
const ENDED_MAX: usize = 20;

/// The running jobs of a peer, and the last ended ones.
#[derive(Debug, Clone, Default)]
pub struct JobList(Arc<Mutex<Lists>>);

#[derive(Debug, Default)]
struct Lists {
    begun: u64,
    running: BTreeMap<u64, JobProgress>,
    ended: VecDeque<Job>,
}

/// Changes what the list shows of a job.
#[derive(Clone)]
pub struct JobProgress {
    job: Arc<Mutex<Job>>,
    clock: Arc<dyn Clock>,
    /// By the steady clock.
    began_at: Duration,
    cancelled: CancellationToken,
}

/// A job on the list. If it is dropped before the end of its work, it counts as cancelled.
#[derive(Debug)]
pub struct RunningJob {
    list: JobList,
    number: u64,
    progress: JobProgress,
    end: JobState,
}

impl JobList {
    /// Adds a job of this peer.
    #[must_use]
    pub fn begin(&self, me: PeerId, kind: JobKind, clock: &Arc<dyn Clock>) -> RunningJob {
        let now = clock.now();
        let mut lists = self.0.lock();
        lists.begun += 1;
        let number = lists.begun;
        let job = Arc::new(Mutex::new(Job::new(me, kind, now.wall, number)));
        let progress =
            JobProgress { job, clock: Arc::clone(clock), began_at: now.mono, cancelled: CancellationToken::new() };
        lists.running.insert(number, progress.clone());
        RunningJob { list: self.clone(), number, progress, end: JobState::Cancelled }
    }

    /// All jobs.
    #[must_use]
    pub fn all(&self) -> Vec<Job> {
        let lists = self.0.lock();
        lists.ended.iter().cloned().chain(lists.running.values().map(JobProgress::get)).collect()
    }

    /// Ends a job, if it is running, at its next step.
    pub fn cancel(&self, id: &str) {
        self.0.lock().running.values().filter(|it| it.job.lock().id == id).for_each(|it| it.cancelled.cancel());
    }
}

impl JobProgress {
    /// The job as it is now.
    #[must_use]
    pub fn get(&self) -> Job {
        let mut job = self.job.lock().clone();
        job.estimate(self.clock.now().mono.saturating_sub(self.began_at));
        job
    }

    /// Changes it.
    pub fn update(&self, change: impl FnOnce(&mut Job)) {
        change(&mut self.job.lock());
    }
}

impl fmt::Debug for JobProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.job.fmt(f)
    }
}

impl RunningJob {
    /// Its progress.
    #[must_use]
    pub fn progress(&self) -> &JobProgress {
        &self.progress
    }

    /// Passes the items of the work on, and `count`s them. They end with the first error, which can say that it was cancelled.
    pub fn watch<T: Send + 'static, E: From<ClusterError> + fmt::Display + Send + 'static>(
        self,
        work: BoxStream<'static, Result<T, E>>,
        count: impl FnMut(&mut Job, &T) + Send + 'static,
    ) -> BoxStream<'static, Result<T, E>> {
        let items = stream::unfold(Some((work, self, count)), |running| async move {
            let (mut work, mut job, mut count) = running?;
            let Some(item) = job.progress.cancelled.run_until_cancelled(work.next()).await else {
                return Some((Err(ClusterError::Invalid("an admin has cancelled this job".into()).into()), None));
            };
            match &item {
                Some(Ok(item)) => job.progress.update(|job| count(job, item)),
                Some(Err(error)) => job.progress.update(|job| job.add_problem(&error.to_string())),
                None => {}
            }
            let continues = matches!(item, Some(Ok(_)));
            if !continues {
                job.end = match job.progress.get() {
                    Job { state: JobState::Running, problem_count: 0, .. } => JobState::Done,
                    Job { state: JobState::Running, .. } => JobState::Failed,
                    ended => ended.state,
                };
            }
            Some((item?, continues.then_some((work, job, count))))
        });
        items.fuse().boxed()
    }
}

impl Drop for RunningJob {
    fn drop(&mut self) {
        let mut job = self.progress.get();
        job.state = self.end;
        job.ended_at = Some(self.progress.clock.now().wall);
        job.seconds_left = None;
        let mut lists = self.list.0.lock();
        lists.running.remove(&self.number);
        let alike = Vec::from_iter((0..lists.ended.len()).filter(|at| lists.ended[*at].kind == job.kind));
        if alike.len() >= ENDED_MAX {
            lists.ended.remove(alike[0]);
        }
        lists.ended.push_back(job);
    }
}
