//! Makes a backup whenever one is due, and then prunes.

use crate::component::BackupComponent;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::Backups;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::rpc::{Cluster, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_types::backup::{BackupOrder, BackupReport, BackupTotals};
use futures::TryStreamExt;
use std::sync::Arc;
use std::time::Duration;

/// Both are shortened to the interval.
const LOOKED_EVERY: Duration = Duration::from_secs(10);
const RETRIED_AFTER: Duration = Duration::from_secs(15 * 60);

/// How many pins and objects of a job are named in the log.
const LOGGED_MAX: usize = 10;

pub(crate) fn start(backups: Arc<BackupComponent>, tasks: &TaskScope) {
    let retries = Backoff::fixed(RETRIED_AFTER.min(backups.config.interval.get()));
    tasks.spawn_worker("backup-schedule", &Arc::clone(&backups.parts.clock), retries, Box::new(Schedule(backups)));
}

struct Schedule(Arc<BackupComponent>);

#[async_trait]
impl Worker for Schedule {
    async fn wait(&mut self) {
        sleep(&*self.0.parts.clock, LOOKED_EVERY.min(self.0.config.interval.get())).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let backups = &self.0;
        if !backups.status().is_due(backups.now(), backups.config.interval.get()) || !has_work(backups).await {
            return Ok(Step::Skipped);
        }
        let Some(totals) = carry_out(backups, BackupOrder::Create).await? else { return Ok(Step::Skipped) };
        if backups.config.keep > 0 {
            carry_out(backups, BackupOrder::Prune { keep: None, is_dry_run: false }).await?;
        }
        if totals.pins_failed > 0 {
            return Err(ClusterError::NotReady("the backup lacks the content of some pins"));
        }
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::error!("a scheduled backup or prune has failed: {error}");
    }
}

/// A new peer without pins may be waiting for a restore. Its empty backup would become the latest one.
async fn has_work(this: &BackupComponent) -> bool {
    let rpc = &this.parts.rpc;
    let status = this.status();
    if status.last_backup.is_none() {
        if rpc.call::<Cluster::StateInfo>(Target::Local, ()).await.is_ok_and(|state| state.pins == 0) {
            return false;
        }
        if status.expected_since.is_none() {
            let now = this.now();
            this.remember(|status| status.expected_since = Some(now));
        }
    }
    rpc.call::<Cluster::HasPinset>(Target::Local, ()).await.is_ok()
}

/// Returns when the job has finished. `None`: it did not begin, because another one is running.
async fn carry_out(this: &Arc<BackupComponent>, order: BackupOrder) -> Result<Option<BackupTotals>, ClusterError> {
    let Ok((_, mut reports)) = Arc::clone(this).run(order) else { return Ok(None) };
    let mut logged = 0;
    let mut done = None;
    while let Some(page) = reports.try_next().await? {
        for report in page {
            let problem = match report {
                BackupReport::Done(totals) => {
                    done = Some(totals);
                    continue;
                }
                BackupReport::Pin { cid, error, .. } => format!("{cid}: {error}"),
                BackupReport::Object { name, error } => format!("{name} {error}"),
                _ => continue,
            };
            logged += 1;
            if logged <= LOGGED_MAX {
                tracing::warn!("backup: {problem}");
            }
        }
    }
    done.map(Some).ok_or(ClusterError::NotReady("the job has ended without a result"))
}
