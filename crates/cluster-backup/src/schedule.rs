//! Makes a backup whenever one is due, and then prunes.

use crate::component::BackupComponent;
use cluster_component::component::Backups;
use cluster_component::ports::sleep;
use cluster_component::rpc::{Cluster, Target};
use cluster_types::backup::{BackupOrder, BackupReport};
use futures::TryStreamExt;
use std::sync::Arc;
use std::time::Duration;

/// Both are shortened to the interval.
const LOOKED_EVERY: Duration = Duration::from_secs(10);
const RETRIED_AFTER: Duration = Duration::from_secs(15 * 60);

/// How many pins and objects of a job are named in the log.
const LOGGED_MAX: usize = 10;

pub(crate) async fn run(this: Arc<BackupComponent>) {
    let interval = this.config.interval.get();
    let clock = &*this.parts.clock;
    loop {
        sleep(clock, LOOKED_EVERY.min(interval)).await;
        if !this.status().is_due(this.now(), interval) || !has_work(&this).await {
            continue;
        }
        match carry_out(&this, BackupOrder::Create).await {
            Some(true) if this.config.keep > 0 => {
                carry_out(&this, BackupOrder::Prune { keep: None, is_dry_run: false }).await;
            }
            Some(false) => sleep(clock, RETRIED_AFTER.min(interval)).await,
            _ => {}
        }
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
    rpc.call::<Cluster::Ready>(Target::Local, ()).await.is_ok()
}

/// Whether the job has finished. `None`: another one is running.
async fn carry_out(this: &Arc<BackupComponent>, order: BackupOrder) -> Option<bool> {
    let mut reports = Arc::clone(this).run(order).ok()?;
    let mut logged = 0;
    loop {
        let page = match reports.try_next().await {
            Ok(Some(page)) => page,
            Ok(None) => return Some(false),
            Err(error) => {
                tracing::error!("a scheduled backup or prune has failed: {error}");
                return Some(false);
            }
        };
        for report in page {
            let problem = match report {
                BackupReport::Done(_) => return Some(true),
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
}
