//! The component: it starts one job at a time, passes its reports on, and remembers how it has ended.

use crate::config::BackupConfig;
use crate::error::{Error, Result};
use crate::job::{Job, Reports};
use crate::source::Members;
use crate::status::{ROW, Status};
use crate::{create, listed, location, manifest, prune, restore, schedule, verify};
use async_trait::async_trait;
use cluster_component::component::{Adder, Backups, Component, Started};
use cluster_component::errors::{ClusterError, StartError};
use cluster_component::ports::Clock;
use cluster_component::rpc::{Caller, Cluster, Rpc, RpcError, Target};
use cluster_component::tasks::TaskScope;
use cluster_types::Timestamp;
use cluster_types::backup::{BackupHealth, BackupOrder, BackupReport, BackupTotals};
use cluster_types::store::Datastore;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// A job waits for its reader beyond so many reports.
const REPORTS_AHEAD: usize = 256;

/// Lists can run next to a job. Each takes a thread.
const LISTS_MAX: usize = 8;

/// What [`BackupComponent`] needs.
#[allow(missing_debug_implementations)] // A clock has no `Debug`.
pub struct Parts {
    /// Reaches the pinset and the blocks.
    pub rpc: Rpc,
    /// Stores and pins what is restored.
    pub adder: Arc<dyn Adder>,
    /// Keeps the outcome of the last jobs.
    pub store: Arc<dyn Datastore>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The folder for temporary files.
    pub scratch: PathBuf,
}

/// The component that makes and restores backups.
#[allow(missing_debug_implementations)] // As above.
pub struct BackupComponent {
    pub(crate) config: BackupConfig,
    pub(crate) parts: Parts,
    tasks: OnceLock<TaskScope>,
    jobs: Arc<Semaphore>,
    lists: Arc<Semaphore>,
    status: Mutex<Status>,
}

impl BackupComponent {
    /// Creates the component. It does not open the location until there is a job.
    #[must_use]
    pub fn new(config: BackupConfig, parts: Parts) -> Self {
        let jobs = Arc::new(Semaphore::new(1));
        let lists = Arc::new(Semaphore::new(LISTS_MAX));
        let status = Mutex::new(Status { location: config.location.clone(), ..Status::default() });
        Self { config, parts, tasks: OnceLock::new(), jobs, lists, status }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.parts.clock.now().wall
    }

    pub(crate) fn status(&self) -> Status {
        self.status.lock().clone()
    }

    /// This needs no sync: if the write is lost, a backup is made early.
    pub(crate) fn remember(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.status.lock());
        if let Err(error) = ROW.set(&*self.parts.store, Some(&self.status())) {
            tracing::warn!(%error, "cannot store the outcome of a backup: a restart will forget it");
        }
    }

    /// The turn is free again before the reader learns of the end.
    async fn run_job(&self, order: &BackupOrder, reports: &Reports, turn: OwnedSemaphorePermit) {
        let ended = self.carry_out(order, reports).await;
        self.record(order, &ended);
        drop(turn);
        let _cancelled = reports.send(ended.map(BackupReport::Done).map_err(RpcError::from)).await;
    }

    async fn carry_out(&self, order: &BackupOrder, reports: &Reports) -> Result<BackupTotals> {
        let job = Job::new(location::open(&self.config)?, self.parts.scratch.clone(), self.now(), reports.clone());
        // The work comes first, because only it can end.
        tokio::select! {
            biased;
            done = Box::pin(self.work(&job, order)) => done.map(|()| job.totals()),
            never = job.report_progress(&*self.parts.clock) => match never {},
        }
    }

    async fn work(&self, job: &Job, order: &BackupOrder) -> Result<()> {
        let rpc = &self.parts.rpc;
        match order {
            BackupOrder::List => {
                for backup in manifest::list(&job.bucket).await? {
                    job.report(BackupReport::Backup(backup.summary())).await;
                }
                Ok(())
            }
            BackupOrder::Create => {
                // A peer that is still receiving the pinset would save a part of it as the whole.
                rpc.call::<Cluster::HasPinset>(Target::Local, ()).await?;
                if self.status().last_backup.is_some() {
                    location::check_is_mounted(&self.config)?;
                }
                let backup = create::run(job, &Members::new(rpc.clone(), job.started_at)).await?;
                tracing::info!(id = backup.id, state = ?backup.state, pins = backup.pins, bytes = backup.uploaded_bytes, "backup finished");
                self.remember(|status| status.last_backup = Some(backup.started_at));
                Ok(())
            }
            BackupOrder::Verify => verify::run(job).await,
            BackupOrder::Prune { keep, is_dry_run } => prune::run(job, self.keep(*keep)?, *is_dry_run).await,
            BackupOrder::Restore(order) => {
                rpc.call::<Cluster::Ready>(Target::Local, ()).await?;
                restore::run(job, rpc, &*self.parts.adder, order).await
            }
        }
    }

    fn keep(&self, given: Option<u32>) -> Result<NonZeroU32> {
        let missing = "say how many complete backups must stay: give --keep with 1 or more, or set backup.keep";
        NonZeroU32::new(given.unwrap_or(self.config.keep)).ok_or_else(|| Error::Invalid(missing.into()))
    }

    fn record(&self, order: &BackupOrder, ended: &Result<BackupTotals>) {
        let failure = |job: &str| ended.as_ref().err().map(|error| format!("the last {job} has failed: {error}"));
        let BackupTotals { pins_failed, objects_damaged, .. } = ended.as_ref().copied().unwrap_or_default();
        match order {
            BackupOrder::Create => {
                let advice = "`ipfs-cluster-ctl backup create` lists them";
                let lack = (pins_failed > 0).then(|| {
                    format!("the last backup is incomplete: pins that lack content: {pins_failed} ({advice})")
                });
                self.remember(|status| status.of_backup = failure("backup").or(lack));
            }
            BackupOrder::Prune { is_dry_run: false, .. } => {
                self.remember(|status| status.of_prune = failure("prune of backups"))
            }
            BackupOrder::Verify if ended.is_ok() => {
                let damage =
                    "the backups are damaged (run `ipfs-cluster-ctl backup` with create, then prune, then verify)";
                self.remember(|status| status.of_verify = (pins_failed + objects_damaged > 0).then(|| damage.into()));
            }
            _ => {}
        }
    }
}

#[async_trait]
impl Component for BackupComponent {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        let stored = ROW.get(&*self.parts.store);
        let stored = stored.map_err(|error| StartError { component: "backup", reason: error.to_string() })?;
        if let Some(stored) = stored.filter(|stored| stored.location == self.config.location) {
            *self.status.lock() = stored;
        }
        self.tasks.get_or_init(|| tasks.clone());
        if self.config.interval.0 > 0 {
            schedule::start(self, tasks);
        }
        Ok(())
    }

    async fn shutdown(&self) {}
}

impl Backups for BackupComponent {
    fn run(self: Arc<Self>, order: BackupOrder) -> Result<Started<BackupReport>, ClusterError> {
        if let BackupOrder::Prune { keep, .. } = order {
            self.keep(keep).map_err(|error| ClusterError::Invalid(error.to_string()))?;
        }
        let tasks = self.tasks.get().cloned().ok_or(ClusterError::NotReady("the peer is starting"))?;
        let turns = if order == BackupOrder::List { &self.lists } else { &self.jobs };
        let busy = "this peer is already making, verifying, pruning or restoring a backup (retry when that has ended)";
        let turn = Arc::clone(turns).try_acquire_owned().map_err(|_| ClusterError::Invalid(busy.into()))?;
        let (tx, mut rx) = mpsc::channel(REPORTS_AHEAD);
        let listed =
            listed::kind_of(&order).map(|kind| tasks.jobs().begin(self.parts.rpc.me(), kind, &self.parts.clock));
        let stopping = tasks.stopping();
        let job = move || {
            // A job can be dropped at any point, so both reasons to end come before it.
            Handle::current().block_on(async {
                tokio::select! {
                    biased;
                    () = stopping.cancelled() => drop(tx.try_send(Err(ClusterError::Shutdown.into()))),
                    () = tx.closed() => {}
                    () = self.run_job(&order, &tx, turn) => {}
                }
            });
        };
        tasks.clone().spawn("backup", async move { tasks.run_blocking(job).await.unwrap_or_default() });
        let reports = stream::poll_fn(move |cx| rx.poll_recv(cx)).boxed();
        let (shown, reports) = match listed {
            Some(job) => {
                job.progress().update(|job| job.user = Caller::current().unwrap_or_default().actor.user.clone());
                (job.progress().get(), job.watch(reports, listed::counter()))
            }
            None => (Default::default(), reports),
        };
        Ok((shown, reports.map(|report| report.map(|report| vec![report])).boxed()))
    }

    fn health(&self) -> BackupHealth {
        BackupHealth { problems: self.status().problems(self.now(), self.config.interval.get()) }
    }
}
