//! Implements [`Jobs`]. Most jobs are on the list of the task scope. A drain outlives a restart and keeps its own state, which is shown
//! in the same form.

use super::MainCluster;
use crate::placement::REBALANCE_RUNS;
use async_trait::async_trait;
use cluster_component::component::{Copies as _, JobReader, Jobs, Started};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Caller, Cluster as ClusterRpc, Jobs as JobsRpc, RpcError, RpcErrorKind, Target};
use cluster_component::tasks::{TaskScope, blocking};
use cluster_types::integrity::{CheckResult, CopyCheck};
use cluster_types::job::{Job, JobKind, JobState, JobsReport, WorkerReport};
use cluster_types::rebalance::{Rebalance, RebalanceOrder};
use cluster_types::settings::MemberValue;
use cluster_types::{Cid, DrainOrder, DrainProgress, DrainState, PeerId, Placement};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a member can take for its list.
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);

/// How long a cancellation waits for the end of its job, and how often it looks.
const ENDED_WITHIN: Duration = Duration::from_secs(2);
const LOOKED_EVERY: Duration = Duration::from_millis(20);

/// No connection limits the jobs without a client.
const DETACHED_MAX: usize = 100;

const SILENT: &str = "it does not answer, so its jobs are not known";
const UNABLE: &str = "it shows no jobs: it is a Go peer or an earlier build, or does not trust this peer";

#[async_trait]
impl Jobs for MainCluster {
    async fn jobs(&self) -> Result<JobsReport, ClusterError> {
        let mut members = self.roster.voters().await?;
        members.insert(self.parts.rpc.me());
        let answers = join_all(members.iter().map(|peer| self.jobs_at(*peer))).await;
        let mut all = JobsReport::default();
        for (peer, answer) in members.into_iter().zip(answers) {
            match answer {
                Ok(own) => {
                    all.jobs.extend(own.jobs);
                    all.workers.extend(own.workers);
                }
                Err(reason) => all.unanswered.push(MemberValue::new(peer, self.roster.name_of(&peer), reason.into())),
            }
        }
        all.jobs.sort_by_key(|job| job.started_at);
        Ok(all)
    }

    async fn own_jobs(&self) -> Result<JobsReport, ClusterError> {
        let mut report = JobsReport::default();
        report.jobs = self.scope()?.jobs().all();
        let replaced = self.replaced_here().into_iter().filter_map(|peer| self.replacing(&peer));
        let own = self.drain_here(None).await?;
        report.jobs.extend([own].into_iter().chain(replaced).filter_map(|drain| of_drain(&drain)));
        for job in &mut report.jobs {
            job.peer = Some(self.parts.rpc.me());
            job.peername.clone_from(&self.config.peername);
        }
        for (name, status) in self.scope()?.workers().statuses() {
            let mut worker = WorkerReport::default();
            worker.peer = Some(self.parts.rpc.me());
            worker.peername.clone_from(&self.config.peername);
            worker.name = name.to_string();
            worker.last_success_at = status.last_success;
            worker.last_error_at = status.last_error.as_ref().map(|(at, _)| *at);
            worker.last_error = status.last_error.map(|(_, error)| error).unwrap_or_default();
            worker.failures = status.failures;
            report.workers.push(worker);
        }
        Ok(report)
    }

    async fn cancel_job(&self, id: String) -> Result<Option<Job>, ClusterError> {
        let find = |report: JobsReport| report.jobs.into_iter().find(|job| job.id == id);
        let Some((peer, mut job)) = find(self.jobs().await?).and_then(|job| Some((job.peer?, job))) else {
            return Ok(None);
        };
        if job.state != JobState::Running {
            return Ok(Some(job));
        }
        let cancelling = self.parts.rpc.call::<JobsRpc::CancelOwn>(Target::Peer(peer), id.clone());
        in_time(&*self.parts.clock, ANSWERED_WITHIN, cancelling).await.ok_or_else(super::late)??;
        // A cancelled drain leaves nothing to list.
        job.state = JobState::Cancelled;
        job.seconds_left = None;
        let listed = find(self.jobs_at(peer).await.map_err(ClusterError::NotReady)?);
        Ok(listed.or((job.kind == JobKind::Drain).then_some(job)))
    }

    async fn cancel_own_job(&self, id: String) -> Result<(), ClusterError> {
        let is_meant = |job: &Job| job.id == id && job.state == JobState::Running;
        if of_drain(&self.drain_here(None).await?).as_ref().is_some_and(is_meant) {
            return self.drain_here(Some(DrainOrder::Cancel)).await.map(drop);
        }
        if self.replaced_here().iter().filter_map(|peer| of_drain(&self.replacing(peer)?)).any(|job| is_meant(&job)) {
            return Err(ClusterError::Invalid(
                "the removal of a Go peer or an earlier build cannot be cancelled".into(),
            ));
        }
        let list = self.scope()?.jobs();
        list.cancel(&id);
        let ended = async {
            while list.all().iter().any(is_meant) {
                sleep(&*self.parts.clock, LOOKED_EVERY).await;
            }
        };
        in_time(&*self.parts.clock, ENDED_WITHIN, ended).await;
        Ok(())
    }

    async fn begin_check(self: Arc<Self>, cid: Option<Cid>) -> Result<Started<CopyCheck>, ClusterError> {
        let copies = if cid.is_none() { self.count_all_copies().await } else { None };
        let job = self.scope()?.jobs().begin(self.parts.rpc.me(), JobKind::Verify, &self.parts.clock);
        job.progress().update(|job| {
            job.user = Caller::current().unwrap_or_default().actor.user.clone();
            job.subject = cid.map(|cid| cid.to_string()).unwrap_or_default();
            job.pins_total = copies;
        });
        let mut read = ReadBytes::default();
        let count = move |job: &mut Job, page: &Vec<CopyCheck>| page.iter().for_each(|check| read.count(job, check));
        Ok((job.progress().get(), job.watch(self.verify(cid).err_into().boxed(), count)))
    }

    async fn detach(&self, reader: JobReader) -> Result<(), ClusterError> {
        let tasks = self.scope()?;
        let running = tasks.jobs().all().into_iter().filter(|job| job.state == JobState::Running);
        if running.filter(|job| job.kind != JobKind::Upload).count() > DETACHED_MAX {
            return Err(ClusterError::Invalid(format!(
                "{DETACHED_MAX} jobs are running: wait for them, or cancel some"
            )));
        }
        tasks.spawn_until_stopped("job", reader);
        Ok(())
    }
}

impl MainCluster {
    /// Behind a balancer, a client cannot choose the peer that does the work. So all members are asked, and the answer is the
    /// rebalance that runs, or else the latest.
    pub(super) async fn rebalance_anywhere(self: Arc<Self>, order: RebalanceOrder) -> Result<Rebalance, ClusterError> {
        if order == RebalanceOrder::DryRun {
            return self.own_rebalance(order).await;
        }
        let rpc = &self.parts.rpc;
        let mut members = self.roster.voters().await?;
        members.insert(rpc.me());
        let ask = async |peer: PeerId, order| {
            let asking = rpc.call::<ClusterRpc::OwnRebalance>(Target::Peer(peer), order);
            (peer, in_time(&*self.parts.clock, ANSWERED_WITHIN, asking).await.unwrap_or_else(|| Err(super::late())))
        };
        let answers = join_all(members.into_iter().map(|peer| ask(peer, RebalanceOrder::Report))).await;
        let reports = Vec::from_iter(answers.iter().filter_map(|(peer, report)| Some((*peer, report.as_ref().ok()?))));
        let latest = reports.iter().max_by_key(|(_, report)| (report.running, report.started_at));
        let mut latest = latest.map(|(_, report)| (*report).clone()).unwrap_or_default();
        let is_silent = |error: &RpcError| error.kind == RpcErrorKind::Unreachable;
        let silent = answers.iter().find(|(_, report)| report.as_ref().is_err_and(is_silent));
        match (order, silent) {
            (RebalanceOrder::Start, _) if latest.running => return Err(ClusterError::Invalid(REBALANCE_RUNS.into())),
            (RebalanceOrder::Start, _) => return Arc::clone(&self).own_rebalance(order).await,
            (RebalanceOrder::Stop, Some((peer, _))) if !latest.running => {
                return Err(ClusterError::Invalid(format!(
                    "the member {} does not answer, and can be moving copies (retry when it does); no other member has a rebalance running",
                    self.roster.name_of(peer)
                )));
            }
            (RebalanceOrder::Stop, _) => {
                for (peer, _) in reports.iter().filter(|(_, report)| report.running) {
                    latest = ask(*peer, order).await.1?;
                }
            }
            _ => {}
        }
        Ok(latest)
    }

    fn scope(&self) -> Result<&TaskScope, ClusterError> {
        self.tasks.get().ok_or(ClusterError::NotReady("the peer is starting"))
    }

    async fn jobs_at(&self, peer: PeerId) -> Result<JobsReport, &'static str> {
        let asking = self.parts.rpc.call::<JobsRpc::Own>(Target::Peer(peer), ());
        let answer = in_time(&*self.parts.clock, ANSWERED_WITHIN, asking).await.ok_or(SILENT)?;
        answer.map_err(|error| if error.is_unknown_call() { UNABLE } else { SILENT })
    }

    async fn count_all_copies(&self) -> Option<u64> {
        let members = self.parts.consensus.peers().await.ok()?.len();
        let holders = |at: &Placement| if at.is_everywhere() { members } else { at.peers.len() } as u64;
        Some(blocking(|| self.state.placements()).ok()?.iter().map(|(at, pins)| holders(at) * pins).sum())
    }
}

fn of_drain(drain: &DrainProgress) -> Option<Job> {
    let mut job = Job::new(drain.peer?, JobKind::Drain, drain.started_at, 0);
    job.state = match drain.state {
        DrainState::None => return None,
        DrainState::Draining => JobState::Running,
        DrainState::Drained => JobState::Done,
    };
    job.set_subject(&drain.peername);
    job.pins = drain.pins_done;
    job.pins_total = Some(drain.pins_done + drain.pins_left);
    job.bytes = drain.bytes_done;
    job.bytes_total = Some(drain.bytes_done + drain.bytes_left);
    job.bytes_per_second = drain.bytes_per_second;
    job.seconds_left = drain.seconds_left.filter(|_| job.state == JobState::Running);
    drain.waiting.iter().for_each(|waiting| job.add_problem(&waiting.reason));
    Some(job)
}

/// Each peer reports what it has read so far, but not after its last copy.
#[derive(Default)]
struct ReadBytes {
    so_far: BTreeMap<PeerId, u64>,
    of_copies: u64,
}

impl ReadBytes {
    fn count(&mut self, job: &mut Job, check: &CopyCheck) {
        match check.result {
            CheckResult::Progress => drop(self.so_far.insert(check.peer, check.bytes)),
            _ => self.of_copies += check.bytes,
        }
        job.bytes = self.of_copies.max(self.so_far.values().sum());
        match check.result {
            CheckResult::Progress | CheckResult::Repairing => return,
            CheckResult::Whole | CheckResult::Repaired | CheckResult::Pending => {}
            _ => {
                let cid = check.cid.map(|cid| format!("{cid} ")).unwrap_or_default();
                job.add_problem(&format!("{cid}at {}: {}", check.peername, check.error));
            }
        }
        job.pins += u64::from(check.cid.is_some());
    }
}
