//! Makes a backup whenever one is due, checks a part of the location, and prunes. Every peer runs this, and they agree on one: that
//! with the lowest ID among those that can. If two do, the location is still safe. That peer also looks for lost content there.

use crate::component::{BackupComponent, Task};
use crate::config::{BackupConfig, SETTING};
use crate::history::{History, Plan, Remembered};
use crate::memory::PeerMemory;
use crate::status::{self, Due};
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Backups, Cluster, Consensus, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_types::PeerId;
use cluster_types::backup::{BackupOffer, BackupOptions, BackupOrder, BackupReport, BackupTotals, RestoreOrder};
use cluster_types::problem::ProblemKind;
use futures::TryStreamExt;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;

/// Both are shortened to the interval.
const LOOKED_EVERY: Duration = Duration::from_secs(10);
const RETRIED_AFTER: Duration = Duration::from_secs(15 * 60);

/// How often the pins without a copy are counted, at most; that takes a report of health. While their number is the same, the
/// backups are searched less often, because that downloads all indexes. A search or a repair that has failed is retried.
const COUNTED_EVERY: Duration = Duration::from_secs(5 * 60);
const SEARCHED_EVERY: Duration = Duration::from_secs(6 * 3600);

/// A member that does not answer in this time makes no backup.
const OFFERED_WITHIN: Duration = Duration::from_secs(5);

/// How many pins and objects of a job are named in the log.
const LOGGED_MAX: usize = 10;

pub(crate) fn start(backups: Arc<BackupComponent>, tasks: &TaskScope) {
    let retries = Backoff::new(Duration::from_secs(1), LOOKED_EVERY);
    let schedule = Schedule { backups: Arc::clone(&backups), counted_at: None, searched: None };
    tasks.spawn_worker("backup-schedule", &backups.parts.clock, retries, Box::new(schedule));
}

/// Times are from the steady clock.
struct Schedule {
    backups: Arc<BackupComponent>,
    /// When the pins without a copy were counted.
    counted_at: Option<Duration>,
    /// Until when the last search of the backups for them counts, how many there were, and whether that was a repair.
    searched: Option<(Duration, u64, bool)>,
}

impl Schedule {
    /// Finds out which lost content the backups have, and brings it if the operator allows that.
    async fn look_for_lost(
        &mut self,
        config: &BackupConfig,
        history: &History<PeerMemory>,
    ) -> Result<(), ClusterError> {
        let this = &self.backups;
        let now = this.parts.clock.now().mono;
        let is_recent = self.counted_at.is_some_and(|at| now < at + COUNTED_EVERY.min(config.interval.get()));
        if is_recent || history.read().await?.last_finished(&history.place).is_none() {
            return Ok(());
        }
        self.counted_at = Some(now);
        if this.offer_for(&history.place).await != BackupOffer::Ready || !is_my_turn(this, &history.place).await? {
            return Ok(());
        }
        let lost = this.parts.rpc.call::<Cluster::Diagnosis>(Target::Local, ()).await?.problems;
        let lost: u64 = lost
            .iter()
            .filter(|it| matches!(it.kind, ProblemKind::NoCopy | ProblemKind::NoCopyYet))
            .map(|it| it.count)
            .sum();
        if lost == 0 {
            self.searched = None;
            return Ok(history.set_restorable(Default::default()).await?);
        }
        if self.searched.is_some_and(|(until, pins, repair)| (pins, repair) == (lost, config.repair) && now < until) {
            return Ok(());
        }
        self.searched = Some((now + RETRIED_AFTER.min(config.interval.get()), lost, config.repair));
        let mut options = BackupOptions::default();
        options.only_lost = true;
        let order = RestoreOrder { is_dry_run: !config.repair, ..RestoreOrder::default() };
        let search = Task::Ordered(BackupOrder::Restore(order.into()), options);
        let has_run = carry_out(this, config, search).await?.is_some();
        if has_run && !(config.repair && history.read().await?.has_restorable()) {
            self.searched = Some((now + SEARCHED_EVERY, lost, config.repair));
        }
        Ok(())
    }
}

#[async_trait]
impl Worker for Schedule {
    async fn wait(&mut self) {
        let config = self.backups.config.get();
        let pause =
            Some(config.interval.get()).filter(|it| !it.is_zero()).map_or(LOOKED_EVERY, |it| it.min(LOOKED_EVERY));
        in_time(&*self.backups.parts.clock, pause, self.backups.config.differs_from(&config)).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let this = &Arc::clone(&self.backups);
        if this.parts.rpc.call::<Cluster::HasPinset>(Target::Local, ()).await.is_err() {
            return Ok(Step::Skipped);
        }
        let config = this.config.get();
        let history = this.history(&config);
        // The jobs can all run at other peers from now on.
        if this.parts.settings.is_set(SETTING)
            && let Err(error) = history.take_from_former().await
        {
            tracing::warn!(%error, "cannot move the results of earlier backup jobs to the location of the cluster, retrying");
        }
        let remembered = history.read().await?;
        update_metrics(this, &remembered, &history.place);
        if !update_plans(this, &config, &history, &remembered).await? {
            return Ok(Step::Skipped);
        }
        if let Err(error) = self.look_for_lost(&config, &history).await {
            tracing::warn!(%error, "cannot look for lost content in the backups");
        }
        if due_round(this, &config, &history).await?.is_none() || !is_my_turn(this, &history.place).await? {
            return Ok(Step::Skipped);
        }
        // Another member can just have finished. A peer that is cut off records no failure, which would outlast the partition.
        this.parts.rpc.call::<Cluster::CatchUp>(Target::Local, ()).await?;
        match due_round(this, &config, &history).await? {
            Some(Round::Backup(due)) => run_round(this, &config, &history, due).await,
            Some(Round::Upkeep) => check_and_prune(this, &config, &history, true).await,
            None => Ok(Step::Skipped),
        }
    }

    fn log(&self, error: &ClusterError) {
        tracing::error!("a scheduled backup, check or prune has failed: {error}");
    }
}

/// What the schedule must do.
enum Round {
    Backup(Due),
    /// Only a check and a prune.
    Upkeep,
}

async fn due_round(
    this: &BackupComponent,
    config: &BackupConfig,
    history: &History<PeerMemory>,
) -> Result<Option<Round>, ClusterError> {
    let remembered = history.read().await?;
    let interval = config.interval.get();
    if let Some(due) = status::due(&remembered, &history.place, this.now(), interval) {
        return Ok(Some(Round::Backup(due)));
    }
    // While the peer that can open the location is down, the failures of the others would say nothing new.
    let is_due = status::is_upkeep_due(&remembered, &history.place, this.now(), interval)
        && this.offer_for(&history.place).await == BackupOffer::Ready;
    Ok(is_due.then_some(Round::Upkeep))
}

fn update_metrics(this: &BackupComponent, remembered: &Remembered, place: &str) {
    let checked = remembered.checked(place).and_then(|checked| checked.completed_at);
    this.parts.metrics.last_backup.set(remembered.last_complete(place).map_or(0, |at| at.unix_secs()));
    this.parts.metrics.last_backup_check.set(checked.map_or(0, |at| at.unix_secs()));
}

/// Makes the plans follow the configuration. Returns whether the schedule has work. A new cluster without pins, keys and files has none: it may be
/// waiting for a restore.
async fn update_plans(
    this: &BackupComponent,
    config: &BackupConfig,
    history: &History<PeerMemory>,
    remembered: &Remembered,
) -> Result<bool, ClusterError> {
    let is_scheduled = config.interval.0 > 0;
    let is_setting = this.parts.settings.is_set(SETTING);
    for (place, plan) in remembered.plans() {
        if (is_setting || plan.peer == history.me) && !(is_scheduled && place == history.place) {
            history.set_plan(place, None).await?;
        }
    }
    if !is_scheduled {
        return Ok(false);
    }
    let has_backups = |place: &String| remembered.last_finished(place).is_some();
    let has_begun = history.own_places(remembered).iter().any(has_backups) || history.inherited.is_some();
    if !has_begun && is_empty(this).await? {
        return Ok(false);
    }
    if remembered.plan(&history.place).is_none_or(|plan| plan.peer == history.me) {
        write_plan(this, config, history).await?;
    }
    Ok(true)
}

async fn is_empty(this: &BackupComponent) -> Result<bool, ClusterError> {
    let rpc = &this.parts.rpc;
    if rpc.call::<Cluster::StateInfo>(Target::Local, ()).await?.pins > 0 {
        return Ok(false);
    }
    let ask = |peer| {
        in_time(&*this.parts.clock, OFFERED_WITHIN, rpc.call::<Backups::Node>(Target::Peer(peer), String::new()))
    };
    let states = join_all(rpc.call::<Consensus::TrustedPeers>(Target::Local, ()).await?.into_iter().map(ask)).await;
    Ok(states.into_iter().flatten().flatten().all(|state| state.files.is_none() && state.key_count == 0))
}

async fn write_plan(
    this: &BackupComponent,
    config: &BackupConfig,
    history: &History<PeerMemory>,
) -> Result<(), ClusterError> {
    let now = this.now();
    let earlier = history.read().await?.plan(&history.place).filter(|plan| plan.interval == config.interval);
    let plan = Plan {
        location: config.location.clone(),
        peer: history.me,
        interval: config.interval,
        check_interval: config.check_interval,
        since: earlier.map_or(now, |plan| plan.since.min(now)),
    };
    Ok(history.set_plan(&history.place, Some(plan)).await?)
}

async fn is_my_turn(this: &BackupComponent, place: &str) -> Result<bool, ClusterError> {
    let rpc = &this.parts.rpc;
    let own = this.offer_for(place).await;
    if matches!(own, BackupOffer::Busy | BackupOffer::Failed) || this.is_pausing() {
        return Ok(false);
    }
    let ask = async |peer: PeerId| {
        let asking = rpc.call::<Backups::Offer>(Target::Peer(peer), place.to_owned());
        (
            peer < rpc.me(),
            in_time(&*this.parts.clock, OFFERED_WITHIN, asking).await.and_then(Result::ok).unwrap_or_default(),
        )
    };
    let members = rpc.call::<Consensus::TrustedPeers>(Target::Local, ()).await?;
    let others = members.into_iter().filter(|peer| *peer != rpc.me() && !this.parts.is_follower);
    Ok(goes_first(own, &join_all(others.map(ask)).await))
}

/// `others` are the offers of the members, and whether each has a lower ID. If nobody can, each peer tries, so that the reason is
/// reported.
fn goes_first(own: BackupOffer, others: &[(bool, BackupOffer)]) -> bool {
    others.iter().all(|(is_lower, offer)| match offer {
        BackupOffer::Unable => true,
        BackupOffer::Failed => own == BackupOffer::Ready,
        BackupOffer::Ready => own == BackupOffer::Ready && !is_lower,
        _ => false,
    })
}

/// A prune also follows a backup that has failed, because the location can be full.
async fn run_round(
    this: &Arc<BackupComponent>,
    config: &BackupConfig,
    history: &History<PeerMemory>,
    due: Due,
) -> Result<Step, ClusterError> {
    let backup = Task::ScheduledBackup { is_early: due == Due::ByDamage };
    let Some(made) = carry_out(this, config, backup).await.transpose() else { return Ok(Step::Skipped) };
    if made.is_err() {
        this.pause(RETRIED_AFTER.min(config.interval.get()));
    } else {
        write_plan(this, config, history).await?;
        end_orphaned_plans(this, history).await?;
    }
    let outcome = check_and_prune(this, config, history, made.is_ok()).await;
    if made?.pins_failed > 0 {
        return Err(ClusterError::NotReady("the backup lacks the content of some pins"));
    }
    outcome
}

async fn check_and_prune(
    this: &Arc<BackupComponent>,
    config: &BackupConfig,
    history: &History<PeerMemory>,
    checks: bool,
) -> Result<Step, ClusterError> {
    let begun = this.now();
    let mut outcome = Ok(None);
    if checks && config.check_interval.0 > 0 {
        let share = config.interval.get().div_duration_f64(config.check_interval.get());
        outcome = carry_out(this, config, Task::ScheduledCheck { share }).await;
    }
    let has_backups = history.read().await?.last_finished(&history.place).is_some() || history.inherited.is_some();
    if has_backups && !config.retention().is_empty() {
        outcome = outcome.and(carry_out(this, config, Task::ScheduledPrune).await);
    }
    // Also after a failure, which `health` reports. After an interruption or a change of the settings, the next round repeats both.
    if checks && *this.config.get() == *config {
        history.set_upkeep(begun).await?;
    }
    outcome.map(|_| Step::Done)
}

/// A new location replaces those of peers that are gone. One that returns writes its plan again.
async fn end_orphaned_plans(this: &BackupComponent, history: &History<PeerMemory>) -> Result<(), ClusterError> {
    let members = this.parts.rpc.call::<Consensus::TrustedPeers>(Target::Local, ()).await?;
    let remembered = history.read().await?;
    let orphaned = remembered.plans().filter(|(_, plan)| plan.peer != history.me && !members.contains(&plan.peer));
    for place in Vec::from_iter(orphaned.map(|(place, _)| place)) {
        history.set_plan(place, None).await?;
    }
    Ok(())
}

/// Returns when the job has finished. `None`: it did not begin, because the settings have changed during the round.
async fn carry_out(
    this: &Arc<BackupComponent>,
    config: &BackupConfig,
    task: Task,
) -> Result<Option<BackupTotals>, ClusterError> {
    let Some((_, mut reports)) = Arc::clone(this).begin_in_turn(task, config).await? else { return Ok(None) };
    let mut logged = 0;
    let mut done = None;
    while let Some(page) = reports.try_next().await? {
        for report in page {
            let problem = match report {
                BackupReport::Done(totals) => {
                    done = Some(totals);
                    continue;
                }
                BackupReport::Pin { cid, error, .. } if !error.is_empty() => format!("{cid}: {error}"),
                BackupReport::Object { name, error } => format!("{name} {error}"),
                BackupReport::Note { text } => {
                    tracing::info!("backup: {text}");
                    continue;
                }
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

#[cfg(test)]
mod tests {
    use super::BackupOffer::{Busy, Failed, Ready, Unable};
    use super::*;

    #[test]
    fn the_lowest_peer_that_can_makes_the_backup() {
        let makers = |offers: [BackupOffer; 3]| {
            let others = |me: usize| Vec::from_iter((0..3).filter(|it| *it != me).map(|it| (it < me, offers[it])));
            Vec::from_iter(
                (0..3).filter(|me| matches!(offers[*me], Ready | Unable) && goes_first(offers[*me], &others(*me))),
            )
        };

        assert_eq!(makers([Ready, Ready, Ready]), [0]);
        assert_eq!(makers([Unable, Failed, Ready]), [2]);
        assert_eq!(makers([Ready, Unable, Busy]), [0; 0]);
        assert_eq!(makers([Unable, Failed, Unable]), [0; 0]);
        assert_eq!(makers([Unable; 3]), [0, 1, 2]);
    }
}
