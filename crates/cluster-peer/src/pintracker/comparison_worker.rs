//! Compares the index with the pinset at the start and at regular intervals, and once with the daemon.

use super::compare::log_uncompared;
use super::shell::{MISSED_MAX, Memory, TrackerShell};
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::{TaskScope, blocking};
use cluster_component::worker::{Step, Worker};
use std::sync::Arc;
use std::time::Duration;

/// How often the whole pinset is compared with the index.
const COMPARE_INTERVAL: Duration = Duration::from_secs(12 * 60);

impl TrackerShell {
    pub(super) fn start_comparisons(self: &Arc<Self>, tasks: &TaskScope) {
        let knows_kept = self.memory == Memory::Kept;
        let worker = ComparisonWorker { tracker: Arc::clone(self), has_begun: false, knows_daemon: false, knows_kept };
        tasks.spawn_worker("tracker-compare", &self.parts.clock, Backoff::fixed(MISSED_MAX), Box::new(worker));
    }
}

struct ComparisonWorker {
    tracker: Arc<TrackerShell>,
    has_begun: bool,
    /// Whether the daemon has listed its pins. From then on it does that only when somebody calls `recover_all`, as the
    /// main component does regularly. After a start the daemon may not answer yet.
    knows_daemon: bool,
    /// Whether the index has the copies that this peer keeps for others.
    knows_kept: bool,
}

impl ComparisonWorker {
    /// Prepares the index for the first comparison.
    async fn begin(&mut self) {
        let tracker = &self.tracker;
        let lacks_rows = tracker.memory == Memory::Lost || tracker.starts_over();
        if let Err(error) = blocking(|| tracker.integrity.resume_repairs()) {
            tracing::error!(%error, "cannot read which copies are damaged: the next check finds them again");
        }
        // It adds rows, so it begins only now that it is known whether the index was empty.
        if let Some(tasks) = tracker.tasks() {
            tasks.spawn_until_stopped("tracker-damage", Arc::clone(&tracker.integrity).follow_damage());
        }
        self.knows_daemon = lacks_rows && tracker.take_over_what_is_held().await;
    }
}

#[async_trait]
impl Worker for ComparisonWorker {
    async fn wait(&mut self) {
        if std::mem::replace(&mut self.has_begun, true) {
            sleep(&*self.tracker.parts.clock, COMPARE_INTERVAL).await;
        } else {
            self.begin().await;
        }
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let tracker = &self.tracker;
        tracker.try_compare_with_pinset().await?;
        self.knows_daemon = self.knows_daemon || tracker.compare_with_daemon().await;
        self.knows_kept = self.knows_kept || self.knows_daemon && tracker.release_remote().await.is_ok();
        if tracker.driven().rows.is_queue_empty() != Ok(true) {
            tracker.driven().machine.rescan();
        }
        // Now every pin has its row, and all changes that came in during the comparison were handled.
        tracker.driven().machine.set_lacks_rows(false);
        Ok(if self.knows_daemon { Step::Done } else { Step::Skipped })
    }

    fn log(&self, error: &ClusterError) {
        log_uncompared(error);
    }
}
