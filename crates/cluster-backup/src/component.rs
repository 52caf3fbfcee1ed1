//! The component: it starts one job at a time, passes its reports on, and has the cluster remember how it has ended.

use crate::config::{BackupConfig, Location, SETTING};
use crate::error::{Error, Result};
use crate::history::{History, Kind};
use crate::job::{Job, Reports};
use crate::location::{self, Locations};
use crate::memory::PeerMemory;
use crate::retention::Retention;
use crate::source::{Members, NODE_READ_WITHIN};
use crate::status::{self, INHERITED, Inherited};
use crate::{create, listed, nodes, prune, restore, schedule, verify};
use async_trait::async_trait;
use cluster_component::component::{Adder, Backups, Component, Started};
use cluster_component::config::{Live, Settings};
use cluster_component::errors::{ClusterError, ConnectorError, StartError};
use cluster_component::ipfs_node::IpfsNode;
use cluster_component::metrics::Metrics;
use cluster_component::ports::{Clock, Entropy, in_time};
use cluster_component::rpc::{Caller, Cluster, Rpc, RpcError, Target};
use cluster_component::tasks::{TaskScope, blocking};
use cluster_types::Timestamp;
use cluster_types::backup::{
    BackupHealth, BackupOffer, BackupOptions, BackupOrder, BackupReport, BackupState, BackupTotals, NodeState,
    RestoreOrder,
};
use cluster_types::job::JobKind;
use cluster_types::store::Datastore;
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// A job waits for its reader beyond so many reports.
const REPORTS_AHEAD: usize = 256;

/// Lists can run next to a job. Each takes a thread.
const LISTS_MAX: usize = 8;

const NO_LOCATION: &str = "this peer has no backup location (run `ipfs-cluster-ctl config set backup.location LOCATION`, or use \
                           the peer that has one in its service.json)";

const PRUNE_MET_DAMAGE: &str =
    "the last prune has found damage in the backups (run `ipfs-cluster-ctl backup verify`, and then `backup prune`)";

/// What [`BackupComponent`] needs.
#[allow(missing_debug_implementations)] // A clock has no `Debug`.
pub struct Parts {
    /// Reaches the pinset, the records and the blocks.
    pub rpc: Rpc,
    /// Stores and pins what is restored.
    pub adder: Arc<dyn Adder>,
    /// The embedded node, if the peer has one.
    pub node: Option<Arc<dyn IpfsNode>>,
    /// Opens the location.
    pub locations: Locations,
    /// The datastore of the peer.
    pub store: Arc<dyn Datastore>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// For the names of backups.
    pub entropy: Arc<dyn Entropy>,
    /// The settings of the cluster.
    pub settings: Settings,
    /// Gets the times of the last backup and the last check.
    pub metrics: Arc<Metrics>,
    /// A follower has no records, and makes backups for itself.
    pub is_follower: bool,
    /// The folder for temporary files.
    pub scratch: PathBuf,
}

/// The component that makes and restores backups.
#[allow(missing_debug_implementations)] // As above.
pub struct BackupComponent {
    pub(crate) config: Live<BackupConfig>,
    pub(crate) parts: Parts,
    /// Whether the peer's own configuration has a schedule.
    has_own_schedule: bool,
    memory: PeerMemory,
    inherited: OnceLock<Inherited>,
    tasks: OnceLock<TaskScope>,
    jobs: Arc<Semaphore>,
    lists: Arc<Semaphore>,
    /// Until when the schedule waits after a failure, by the steady clock, and the configuration with which it has failed.
    paused: Mutex<Option<(Duration, Arc<BackupConfig>)>>,
}

/// What a job does.
pub(crate) enum Task {
    Ordered(BackupOrder, BackupOptions),
    ScheduledBackup { is_early: bool },
    ScheduledCheck { share: f64 },
    ScheduledPrune,
}

impl Task {
    /// As what it is listed among the jobs.
    fn job_kind(&self) -> Option<JobKind> {
        match self {
            Self::Ordered(order, _) => listed::kind_of(order),
            Self::ScheduledBackup { .. } => Some(JobKind::Backup),
            Self::ScheduledCheck { .. } => Some(JobKind::BackupVerify),
            Self::ScheduledPrune => Some(JobKind::Prune),
        }
    }
}

impl BackupComponent {
    /// Creates the component. It does not open the location until there is a job.
    #[must_use]
    pub fn new(config: BackupConfig, parts: Parts) -> Self {
        let memory = match parts.is_follower {
            true => PeerMemory::Follower(Arc::new(Arc::clone(&parts.store).into())),
            false => PeerMemory::Cluster(parts.rpc.clone()),
        };
        Self {
            config: parts.settings.follow(&config),
            parts,
            has_own_schedule: config.interval.0 > 0,
            memory,
            inherited: OnceLock::new(),
            tasks: OnceLock::new(),
            jobs: Arc::new(Semaphore::new(1)),
            lists: Arc::new(Semaphore::new(LISTS_MAX)),
            paused: Mutex::default(),
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.parts.clock.now().wall
    }

    /// A folder in the file of one peer is another location than the same path at another peer.
    pub(crate) fn history(&self, config: &BackupConfig) -> History<PeerMemory> {
        let me = self.parts.rpc.me();
        let place_at = |host: &str| {
            let name = format!("{host} {}", config.location.trim_end_matches('/'));
            hex::encode(&digest(&SHA256, name.as_bytes()).as_ref()[..8])
        };
        let (place, former) = match config.parsed_location() {
            Some(Location::Folder(_)) if self.parts.settings.is_set(SETTING) => {
                (place_at(""), Some(place_at(&me.to_string())))
            }
            Some(Location::Folder(_)) => (place_at(&me.to_string()), Some(place_at(""))),
            _ => (place_at(config.endpoint.trim_end_matches('/')), None),
        };
        let inherited = self.inherited_for(config).and_then(|it| it.last_backup);
        History { memory: self.memory.clone(), me, place, former, inherited }
    }

    fn inherited_for(&self, config: &BackupConfig) -> Option<&Inherited> {
        self.inherited.get().filter(|it| it.location == config.location)
    }

    /// Leaves the scheduled backups to other members for this time, or until the settings change.
    pub(crate) fn pause(&self, time: Duration) {
        *self.paused.lock() = Some((self.parts.clock.now().mono + time, self.config.get()));
    }

    pub(crate) fn is_pausing(&self) -> bool {
        let paused = self.paused.lock().clone();
        paused.is_some_and(|(until, config)| self.parts.clock.now().mono < until && config == self.config.get())
    }

    pub(crate) async fn offer_for(&self, place: &str) -> BackupOffer {
        let config = self.config.get();
        if self.history(&config).place != place {
            BackupOffer::Unable
        } else if self.jobs.available_permits() == 0 {
            BackupOffer::Busy
        } else if config.interval.0 == 0
            || blocking(|| self.parts.locations.open(&config).is_err())
            || self.parts.rpc.call::<Cluster::HasPinset>(Target::Local, ()).await.is_err()
        {
            BackupOffer::Unable
        } else if self.is_pausing() {
            BackupOffer::Failed
        } else {
            BackupOffer::Ready
        }
    }

    /// Waits until no job is running, and begins the task. `None`: the settings have changed since it was planned.
    pub(crate) async fn begin_in_turn(
        self: Arc<Self>,
        task: Task,
        decided_by: &BackupConfig,
    ) -> Result<Option<Started<BackupReport>>, ClusterError> {
        let turn = Arc::clone(&self.jobs).acquire_owned().await.ok();
        let config = self.config.get();
        (*config == *decided_by).then(|| self.begin(task, config, turn)).transpose()
    }

    /// Without a `turn`, this is refused while another job runs.
    fn begin(
        self: Arc<Self>,
        task: Task,
        config: Arc<BackupConfig>,
        turn: Option<OwnedSemaphorePermit>,
    ) -> Result<Started<BackupReport>, ClusterError> {
        if config.location.is_empty() {
            return Err(ClusterError::Invalid(NO_LOCATION.into()));
        }
        if let Task::Ordered(BackupOrder::Prune { keep, .. }, _) = task {
            retention(&config, keep).map_err(|error| ClusterError::Invalid(error.to_string()))?;
        }
        let tasks = self.tasks.get().cloned().ok_or(ClusterError::NotReady("the peer is starting"))?;
        let turns = if matches!(task, Task::Ordered(BackupOrder::List, _)) { &self.lists } else { &self.jobs };
        let busy = "this peer is already making, verifying, pruning or restoring a backup (retry when that has ended)";
        let turn = turn.or_else(|| Arc::clone(turns).try_acquire_owned().ok());
        let turn = turn.ok_or_else(|| ClusterError::Invalid(busy.into()))?;
        let (tx, mut rx) = mpsc::channel(REPORTS_AHEAD);
        let listed = task.job_kind().map(|kind| tasks.jobs().begin(self.parts.rpc.me(), kind, &self.parts.clock));
        let stopping = tasks.stopping();
        let job = move || async move {
            // A job can be dropped at any point, so both reasons to end come before it.
            tokio::select! {
                biased;
                () = stopping.cancelled() => drop(tx.try_send(Err(ClusterError::Shutdown.into()))),
                () = tx.closed() => {}
                () = self.run_job(&config, &task, &tx, turn) => {}
            }
        };
        tasks.spawn_local("backup", move || job().boxed_local());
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

    /// The turn is free again before the reader learns of the end.
    async fn run_job(&self, config: &BackupConfig, task: &Task, reports: &Reports, turn: OwnedSemaphorePermit) {
        let history = self.history(config);
        let ended = self.carry_out(config, &history, task, reports).await;
        let is_refused = matches!((task, &ended), (Task::Ordered(BackupOrder::Verify, _), Err(Error::Invalid(_))));
        let is_mistake = is_refused && history.has_finished_any().await.is_ok_and(|has| !has);
        // A check has not seen the damage of what has vanished.
        let is_inconclusive = task.job_kind() == Some(JobKind::BackupVerify)
            && ended.is_ok()
            && history.read().await.is_ok_and(|remembered| !remembered.vanished(&history.place).is_empty());
        if let Some((kind, name)) = task.job_kind().and_then(remembered_as).filter(|_| !is_mistake && !is_inconclusive)
        {
            let failure = match (&ended, task) {
                (Err(error), _) => Some(format!("the last {name} has failed: {error} (at {})", history.me)),
                (Ok(totals), Task::ScheduledPrune) if totals.objects_damaged > 0 => Some(PRUNE_MET_DAMAGE.into()),
                (Ok(_), _) => None,
            };
            if let Err(error) = history.set_failure(kind, failure).await {
                tracing::warn!(%error, "the cluster cannot remember how the {name} has ended");
            }
        }
        drop(turn);
        let _cancelled = reports.send(ended.map(BackupReport::Done).map_err(RpcError::from)).await;
    }

    async fn carry_out(
        &self,
        config: &BackupConfig,
        history: &History<PeerMemory>,
        task: &Task,
        reports: &Reports,
    ) -> Result<BackupTotals> {
        let Parts { locations, scratch, clock, entropy, .. } = &self.parts;
        let ports = (Arc::clone(clock), Arc::clone(entropy));
        let job = Job::new(locations.open(config)?, scratch.clone(), self.now(), ports, reports.clone());
        let work = Box::pin(self.work(&job, config, history, task));
        // A check notes only the packs that are not retired yet, or each would call for another backup. It precedes a scheduled prune.
        let notes_all = matches!(task, Task::Ordered(BackupOrder::Restore(_) | BackupOrder::Prune { .. }, _));
        let note_damage = async || {
            let damaged = job.damaged_packs();
            let mut noted = Ok(());
            if notes_all && !damaged.is_empty() {
                noted = history.change_suspects(|packs| packs.extend(damaged)).await;
            }
            // A check that ends replaces this by its verdict. One precedes a scheduled prune, which has a record of its own.
            if let Some(damage) = job.first_damage().filter(|_| !matches!(task, Task::ScheduledPrune)) {
                noted = noted.and(history.await_check(damage).await);
            }
            if let Err(error) = noted {
                job.note(format!("the cluster cannot remember the damage: {error} (run `backup verify`)")).await;
            }
        };
        // At once, because the operator can cancel the job at the first sight of it.
        let watch_damage = async {
            loop {
                job.found_damage.notified().await;
                note_damage().await;
            }
        };
        // The work comes first, because only it can end.
        let done = tokio::select! {
            biased;
            done = work => done,
            never = job.report_progress() => match never {},
            never = watch_damage => never,
        };
        note_damage().await;
        done.map(|()| job.totals())
    }

    async fn work(&self, job: &Job, config: &BackupConfig, history: &History<PeerMemory>, task: &Task) -> Result<()> {
        let rpc = &self.parts.rpc;
        if task.job_kind().and_then(remembered_as).is_some() {
            history.take_from_former().await?;
        }
        match task {
            Task::Ordered(BackupOrder::List, _) => {
                let survey = history.survey(&job.bucket).await?;
                let damaged = survey.damaged(&history.read().await?);
                for mut summary in survey.summaries() {
                    if damaged.contains(&summary.id) {
                        summary.state = BackupState::Damaged;
                    }
                    job.report(BackupReport::Backup(summary)).await;
                }
                Ok(())
            }
            Task::Ordered(BackupOrder::Create, options) => {
                // It does not accept a restore that begins later.
                let restore = history.read().await?.restore();
                self.create(job, config, history, *options, false).await?;
                if history.read().await?.restore() == restore { history.set_restore(None).await } else { Ok(()) }
            }
            Task::ScheduledBackup { is_early } => {
                self.create(job, config, history, BackupOptions::default(), *is_early).await
            }
            Task::Ordered(BackupOrder::Verify, _) => verify::run(job, history, None).await,
            Task::ScheduledCheck { share } => verify::run(job, history, Some(*share)).await,
            Task::Ordered(BackupOrder::Prune { keep, is_dry_run }, _) => {
                let order = prune::Order {
                    retention: retention(config, *keep)?,
                    is_cautious: keep.is_none(),
                    is_dry_run: *is_dry_run,
                };
                self.prune(job, config, history, order).await
            }
            Task::ScheduledPrune => {
                let order = prune::Order { retention: retention(config, None)?, is_cautious: true, is_dry_run: false };
                self.prune(job, config, history, order).await
            }
            Task::Ordered(BackupOrder::Restore(order), options @ BackupOptions { only_node: Some(peer), .. }) => {
                let RestoreOrder { backup, at, is_dry_run, .. } = (**order).clone();
                let is_plain = **order == RestoreOrder { backup, at, is_dry_run, ..RestoreOrder::default() };
                if !is_plain || options.adds_settings || options.only_lost {
                    return Err(Error::Invalid(
                        "--node restores no pins, users or settings: remove those options".into(),
                    ));
                }
                let no_node = "this peer has no embedded node (send the command to one that has)";
                let node = self.parts.node.as_deref().ok_or_else(|| Error::Invalid(no_node.into()))?;
                restore::node::run(job, history, (rpc, node, &*self.parts.adder), order, *peer).await
            }
            Task::Ordered(BackupOrder::Restore(order), options) if options.only_lost => {
                let is_dry_run = order.is_dry_run;
                if **order != (RestoreOrder { is_dry_run, ..RestoreOrder::default() }) || options.adds_settings {
                    return Err(Error::Invalid(
                        "--lost is for all pins without a copy: remove the other options".into(),
                    ));
                }
                rpc.call::<Cluster::HasPinset>(Target::Local, ()).await?;
                restore::lost::run(job, history, (rpc, &*self.parts.adder), is_dry_run).await
            }
            Task::Ordered(BackupOrder::Restore(order), options) => {
                rpc.call::<Cluster::Ready>(Target::Local, ()).await?;
                restore::run(job, history, (rpc, &*self.parts.adder), order, *options).await
            }
        }
    }

    /// A peer that is cut off can have an outdated retention, and miss the damage and the restores of others.
    async fn prune(
        &self,
        job: &Job,
        config: &BackupConfig,
        history: &History<PeerMemory>,
        order: prune::Order,
    ) -> Result<()> {
        self.parts.rpc.call::<Cluster::CatchUpWithAll>(Target::Local, ()).await?;
        if *self.config.get() != *config {
            return Err(Error::Conflict("the settings of the backups have just changed".into()));
        }
        prune::run(job, history, order).await
    }

    async fn create(
        &self,
        job: &Job,
        config: &BackupConfig,
        history: &History<PeerMemory>,
        options: BackupOptions,
        is_early: bool,
    ) -> Result<()> {
        let rpc = &self.parts.rpc;
        // A peer that is still receiving the pinset, or is cut off, would save a part of it as the whole.
        rpc.call::<Cluster::HasPinset>(Target::Local, ()).await?;
        rpc.call::<Cluster::CatchUp>(Target::Local, ()).await?;
        if history.has_finished_any().await? {
            location::check_is_mounted(config)?;
        }
        let members = Members::new(rpc.clone(), job).with_settings(self.parts.settings.clone());
        let members = if self.parts.is_follower { members.of_follower() } else { members };
        let backup = create::run(job, history, &members, options, is_early).await?;
        tracing::info!(id = backup.id, state = ?backup.state, pins = backup.pins, bytes = backup.uploaded_bytes, "backup finished");
        Ok(())
    }
}

fn retention(config: &BackupConfig, keep: Option<u32>) -> Result<Retention> {
    let retention = Retention { last: keep.unwrap_or(config.keep), ..config.retention() };
    if retention.is_empty() || keep == Some(0) {
        return Err(Error::Invalid(
            "say how many backups must stay: give --keep with 1 or more, or set backup.keep".into(),
        ));
    }
    Ok(retention)
}

fn remembered_as(kind: JobKind) -> Option<(Kind, &'static str)> {
    match kind {
        JobKind::Backup => Some((Kind::Backup, "backup")),
        JobKind::Prune => Some((Kind::Prune, "prune of backups")),
        JobKind::BackupVerify => Some((Kind::Check, "check of backups")),
        _ => None,
    }
}

#[async_trait]
impl Component for BackupComponent {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        let stored = INHERITED.get(&*self.parts.store);
        let stored = stored.map_err(|error| StartError { component: "backup", reason: error.to_string() })?;
        self.inherited.get_or_init(|| stored.unwrap_or_default());
        self.tasks.get_or_init(|| tasks.clone());
        schedule::start(self, tasks);
        Ok(())
    }

    async fn shutdown(&self) {}
}

#[async_trait]
impl Backups for BackupComponent {
    fn run(self: Arc<Self>, order: BackupOrder, options: BackupOptions) -> Result<Started<BackupReport>, ClusterError> {
        let config = self.config.get();
        self.begin(Task::Ordered(order, options), config, None)
    }

    async fn health(&self) -> Result<BackupHealth, ClusterError> {
        let config = self.config.get();
        let history = self.history(&config);
        let remembered = history.read().await?;
        let own = if config.location.is_empty() { Vec::new() } else { history.reported_places(&remembered) };
        let mut problems = status::problems(&remembered, &own, self.now());
        problems
            .extend(self.inherited_for(&config).into_iter().flat_map(|it| it.problems(&remembered, &history.place)));
        // Setting any key at a peer without a location sets that for all.
        if self.has_own_schedule && own.is_empty() {
            problems.push(format!(
                "the settings of the cluster have no backup location, and so end the backups in the configuration of {}: run \
                 `ipfs-cluster-ctl config set backup.location LOCATION backup.interval 24h`, or `config unset backup.location`",
                history.me
            ));
        }
        Ok(BackupHealth { problems })
    }

    async fn offer(&self, place: &str) -> BackupOffer {
        self.offer_for(place).await
    }

    async fn node_state(&self, key_name: &str) -> Result<NodeState, ClusterError> {
        let Some(node) = &self.parts.node else { return Ok(NodeState::default()) };
        let config = self.config.get();
        let state = in_time(&*self.parts.clock, NODE_READ_WITHIN, nodes::own_state(&**node, &config, key_name)).await;
        let hangs = || Err(ConnectorError::Unavailable("its node has not read them in time (check its disk)".into()));
        Ok(state.unwrap_or_else(hangs)?)
    }
}
