//! Moves copies on request: to other sites, and to peers with more free space. The plan is made from the present state
//! each time, so that the work can be interrupted and begun again at any time.

use super::Planner;
use super::pass::Pass;
use crate::census::{Question, all_of};
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::jobs::RunningJob;
use cluster_component::ports::sleep;
use cluster_component::rpc::Caller;
use cluster_component::tasks::TaskScope;
use cluster_core::allocate::plan::{Goal, Plan};
use cluster_types::copies::{CopyState, Counting};
use cluster_types::job::{Job, JobKind, JobState};
use cluster_types::rebalance::{Rebalance, RebalanceOrder, Rebalanced};
use cluster_types::{Cid, GlobalPinInfo, PeerId};
use futures::StreamExt;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The maximum number of pins that one run moves. They are kept in memory, about 500 bytes each. The next run
/// continues.
const MOVES_MAX: usize = 100_000;

/// How many pins are copied at the same time, so that the other work of the peers goes on.
const MOVES_AT_ONCE: usize = 4;

/// How often the new holders are asked whether they have their copies.
const ASKED_EVERY: Duration = Duration::from_secs(2);

/// How long a copy can take before the next one begins.
const COPY_MAX: Duration = Duration::from_secs(3600);

pub(crate) const REBALANCE_RUNS: &str = "a rebalance is already running: wait for it to finish, or stop it first";

/// The statuses of the pins that some peer has pinned.
pub(crate) type Pinned = PageStream<GlobalPinInfo, ClusterError>;

/// The report of one rebalance. The last moves of one that was stopped can outlast the start of the next.
pub(super) type Run = Arc<Mutex<Rebalance>>;

/// A pin that is to be moved.
struct Planned {
    cid: Cid,
    before: Vec<PeerId>,
    after: Vec<PeerId>,
    bytes: u64,
}

impl Planned {
    fn new_holders(&self) -> BTreeSet<PeerId> {
        self.after.iter().filter(|peer| !self.before.contains(peer)).copied().collect()
    }

    /// The copies that move, and their bytes.
    fn amount(&self) -> (u64, u64) {
        let copies = self.new_holders().len() as u64;
        (copies, copies * self.bytes)
    }
}

impl Planner {
    /// Plans and moves copies, or only reports. `pinned` is read only for a plan.
    pub(crate) async fn rebalance(
        self: Arc<Self>,
        order: RebalanceOrder,
        pinned: Pinned,
        tasks: &TaskScope,
    ) -> Result<Rebalance, ClusterError> {
        match order {
            RebalanceOrder::Report => {}
            RebalanceOrder::Stop => self.rebalance.lock().lock().running = false,
            RebalanceOrder::DryRun => return Ok(self.plan_rebalance(pinned).await?.1),
            RebalanceOrder::Start => {
                if self.rebalance.lock().lock().running {
                    return Err(ClusterError::Invalid(REBALANCE_RUNS.into()));
                }
                if let Some(problem) = self.roster.quorum().await?.problem() {
                    return Err(ClusterError::Invalid(problem));
                }
                let (planned, mut report) = self.plan_rebalance(pinned).await?;
                report.started_at = Some(self.clock.now().wall);
                report.running = !planned.is_empty();
                let job = tasks.jobs().begin(self.rpc.me(), JobKind::Rebalance, &self.clock);
                job.progress().update(|job| {
                    job.user = Caller::current().unwrap_or_default().actor.user.clone();
                    job.pins_total = Some(report.pins);
                    job.bytes_total = Some(report.bytes);
                });
                let run = Arc::new(Mutex::new(report));
                *self.rebalance.lock() = Arc::clone(&run);
                tasks.spawn_until_stopped("cluster-rebalance", Arc::clone(&self).move_copies(run, planned, job));
            }
        }
        Ok(self.rebalance.lock().lock().clone())
    }

    async fn plan_rebalance(&self, mut pinned: Pinned) -> Result<(Vec<Planned>, Rebalance), ClusterError> {
        // Nobody is lost here: a rebalance leaves the pins of missing peers alone.
        let mut pass = Pass::new(self, self.roster.facts_of_present().await?);
        let (before, mut planned, mut report) = (pass.room.clone(), Vec::new(), Rebalance::default());
        'pins: while let Some(page) = pinned.next().await {
            for item in page? {
                let pin = item.cid.map(|cid| self.state.get(&cid)).transpose()?.flatten();
                let Some(pin) = pin.filter(|pin| !pin.is_everywhere()) else { continue };
                let reported = item.peer_map.values().filter_map(|peer| Some(peer.progress?.bytes));
                let bytes = reported.fold(self.size_of(&pin)?, u64::max);
                let Plan { allocations, .. } = pass.sketch(&pin, Goal::Balance, bytes)?;
                if allocations == pin.allocations {
                    continue;
                }
                pass.room.assign(&pin.allocations, &allocations, bytes);
                pass.room.release(&pin.allocations, &allocations, bytes);
                let one = Planned { cid: pin.cid, before: pin.allocations, after: allocations, bytes };
                (report.pins, report.bytes) = (report.pins + one.amount().0, report.bytes + one.amount().1);
                planned.push(one);
                if planned.len() == MOVES_MAX {
                    break 'pins;
                }
            }
        }
        let peer = |peer: PeerId| {
            let (free_before, free_after) = before.free(&peer).zip(pass.room.free(&peer))?;
            Some(Rebalanced { peer: Some(peer), peername: self.roster.name_of(&peer), free_before, free_after })
        };
        report.peers = self.takers(&pass.choice).into_iter().filter_map(peer).collect();
        Ok((planned, report))
    }

    async fn move_copies(self: Arc<Self>, run: Run, planned: Vec<Planned>, job: RunningJob) {
        let this = Arc::clone(&self);
        let begun = Arc::new(AtomicU64::new(0));
        let counted = (Arc::clone(&run), Arc::clone(&begun));
        let work = move |planned: Planned| Arc::clone(&this).move_and_report(planned, counted.clone());
        let moves = futures::stream::iter(planned).map(work).buffer_unordered(MOVES_AT_ONCE);
        let count = |job: &mut Job, (planned, is_moved): &(Planned, Option<bool>)| match is_moved {
            Some(true) => {
                job.pins += planned.amount().0;
                job.bytes += planned.amount().1;
            }
            Some(false) => job.add_problem(&format!("{} was not moved: see `ipfs-cluster-ctl explain`", planned.cid)),
            None => job.state = JobState::Cancelled,
        };
        job.watch(moves.map(Ok::<_, ClusterError>).boxed(), count).count().await;
        let mut report = run.lock();
        report.running = false;
        // The moves that a cancellation has interrupted go on: their pins have the new holders.
        report.pins_late = begun.load(Ordering::Relaxed).saturating_sub(report.pins_done);
        let Rebalance { pins_done, bytes_done, pins_late, .. } = *report;
        tracing::info!(pins = pins_done, bytes = bytes_done, late = pins_late, "copies were moved");
    }

    /// Also returns whether the copy has moved. `None`: the rebalance was stopped before.
    async fn move_and_report(
        self: Arc<Self>,
        planned: Planned,
        (run, begun): (Run, Arc<AtomicU64>),
    ) -> (Planned, Option<bool>) {
        if !run.lock().running {
            return (planned, None);
        }
        let (copies, bytes) = planned.amount();
        begun.fetch_add(copies, Ordering::Relaxed);
        let is_moved = self.move_copy(&planned).await.unwrap_or_else(|error| {
            tracing::warn!(cid = %planned.cid, %error, "a copy could not be moved");
            false
        });
        let mut report = run.lock();
        if is_moved {
            report.pins_done += copies;
            report.bytes_done += bytes;
        } else {
            report.pins_late += copies;
        }
        (planned, Some(is_moved))
    }

    /// Allocates a pin to its new holders, and waits until they have it, one has failed, or it has changed again. Returns whether
    /// nothing is left to move: a pin that fails at its new holders returns to the former ones.
    async fn move_copy(&self, planned: &Planned) -> Result<bool, ClusterError> {
        let pin_at =
            |at: &[PeerId]| Ok::<_, ClusterError>(self.state.get(&planned.cid)?.filter(|p| p.allocations == at));
        let is_unpinned = || Ok(!self.state.contains(&planned.cid)?);
        let Some(pin) = pin_at(&planned.before)? else { return is_unpinned() };
        self.log_with_majority(vec![(pin, planned.after.clone())]).await?;
        self.consensus.wait_for_sync().await?;
        let (begun, new) = (self.clock.now().mono, planned.new_holders());
        while self.clock.now().mono < begun + COPY_MAX {
            sleep(&*self.clock, ASKED_EVERY).await;
            let survey = self.census.take(Question::Details, all_of(&new, &[planned.cid])).await;
            let has_arrived = survey.of(&planned.cid).iter().all(|copy| copy.state.counts(Counting::Readable));
            if has_arrived {
                return Ok(true);
            }
            let has_failed = survey.of(&planned.cid).iter().any(|copy| matches!(copy.state, CopyState::Failed(_)));
            if has_failed || pin_at(&planned.after)?.is_none() {
                return is_unpinned();
            }
        }
        Ok(false)
    }
}
