//! Tests the loop in which all workers run.

use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, sleep};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker, WorkerStatus};
use cluster_testkit::{TokioClock, TokioSpawn};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Waits 100 s before each step, and notes the seconds at which its steps run.
struct Scripted {
    clock: Arc<dyn Clock>,
    /// `None` is a failure.
    results: VecDeque<Option<Step>>,
    steps: Arc<Mutex<Vec<u64>>>,
}

#[async_trait]
impl Worker for Scripted {
    async fn wait(&mut self) {
        sleep(&*self.clock, Duration::from_secs(100)).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.steps.lock().push(self.clock.now().mono.as_secs());
        self.results.pop_front().flatten().ok_or(ClusterError::NotReady("no leader"))
    }

    fn log(&self, _: &ClusterError) {}
}

#[tokio::test(start_paused = true)]
async fn a_failed_step_is_retried_after_growing_pauses_and_recorded() {
    let clock: Arc<dyn Clock> = Arc::new(TokioClock::default());
    let start = clock.now().wall;
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    let steps = Arc::<Mutex<Vec<u64>>>::default();
    let results = [None, None, None, Some(Step::Done), None, Some(Step::Done), None, Some(Step::Skipped)].into();
    let worker = Scripted { clock: Arc::clone(&clock), results, steps: Arc::clone(&steps) };
    let at = |seconds| start.saturating_add(Duration::from_secs(seconds));
    let status = || tasks.workers().statuses()["scripted"].clone();

    tasks.spawn_worker(
        "scripted",
        &clock,
        Backoff::new(Duration::from_secs(1), Duration::from_secs(3)),
        Box::new(worker),
    );

    assert_eq!(status(), WorkerStatus::default());
    clock.sleep_until(Duration::from_secs(105)).await;
    assert_eq!(
        status(),
        WorkerStatus { last_success: None, last_error: Some((at(103), "no leader".into())), failures: 3 }
    );
    clock.sleep_until(Duration::from_secs(250)).await;
    let last_error = Some((at(206), "no leader".into()));
    assert_eq!(status(), WorkerStatus { last_success: Some(at(207)), last_error, failures: 0 });
    assert_eq!(*steps.lock(), [100, 101, 103, 106, 206, 207]);
    clock.sleep_until(Duration::from_secs(350)).await;
    let last_error = Some((at(307), "no leader".into()));
    assert_eq!(status(), WorkerStatus { last_success: Some(at(207)), last_error, failures: 1 }, "a skip is no success");
    assert_eq!(steps.lock()[6..], [307, 308]);
    tasks.stop().await;
}
