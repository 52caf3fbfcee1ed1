//! Asks each member what only it can know. A question without an answer is a problem too, unless the member is of a
//! kind that cannot answer it.

use super::Health;
use crate::census::stores::{REPORT_TIMEOUT, Report, Stores, Warning};
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Backups, Cluster, Target};
use cluster_component::tasks::SharedBlocking;
use cluster_component::worker::Workers;
use cluster_core::allocate::facts::Facts;
use cluster_types::backup::BackupHealth;
use cluster_types::problem::{Problem, ProblemKind};
use cluster_types::store::{Batch, Table};
use cluster_types::{Condition, PeerId, RepoStat, ScrubProgress};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// From this part of its space on, in percent, a peer is nearly full.
const NEARLY_FULL: u128 = 90;

/// How many problems of one answer are reported, and how much of each. Followers are run by strangers.
const PROBLEMS_MAX: usize = 64;
const PROBLEM_CHARS_MAX: usize = 1_000;

/// How many names that cannot be followed are reported with their errors. Without DNS, that is true of all domains.
const NAMES_SHOWN: usize = 10;

/// For how long a peer can lack changes that it has heard of. Normally they take less than a second.
const BEHIND_MAX: Duration = Duration::from_secs(60);

/// How long the datastore can take for a write. The peer that asks must still get the answer.
const WRITTEN_WITHIN: Duration = Duration::from_secs(4);

/// The row of the table `peer` that is removed to try the datastore. It never exists.
const PROBE: &[u8] = b"probe";

const REPORTED_DAMAGE: &str = "a garbage collection has found a damaged copy, which a Go peer does not repair: run `ipfs pin \
                               verify` at its daemon, add that content again, and repeat `ipfs-cluster-ctl ipfs gc`";

impl Health {
    /// The problems of this peer that others cannot see.
    pub(crate) async fn own_problems(&self, readiness: Result<(), ClusterError>, workers: &Workers) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut add = |kind, text: String| problems.push(Problem::new(kind, text));
        if let Err(error) = self.check_stores_changes(Duration::ZERO).await {
            add(ProblemKind::NotReady, error.to_string());
        } else if let Err(error) = readiness {
            add(ProblemKind::NotReady, format!("this peer is not ready: {error}"));
        }
        let behind = self.consensus.behind();
        if behind > BEHIND_MAX {
            let advice = "check that the peers that made them are up, and connected to it";
            let text = format!("this peer has lacked changes of the pinset for {} s: {advice}", behind.as_secs());
            add(ProblemKind::PinsetBehind, text);
        }
        let failing = self.followed.failing();
        for (path, error) in failing.iter().take(NAMES_SHOWN) {
            add(ProblemKind::NameFails, format!("cannot follow {path}, so its pins can be out of date: {error}"));
        }
        if let further @ 1.. = failing.len().saturating_sub(NAMES_SHOWN) {
            add(ProblemKind::NameFails, format!("cannot follow {further} more names: the log of this peer lists them"));
        }
        self.settings.refusal().into_iter().for_each(|text| add(ProblemKind::SettingIgnored, text));
        for (worker, error) in workers.failing(self.clock.now().mono) {
            add(ProblemKind::WorkerFails, format!("the worker {worker} does not get its work done: {error}"));
        }
        problems
    }

    /// Fails unless a durable write succeeds now, or one has that began less than `age` ago.
    pub(crate) async fn check_stores_changes(&self, age: Duration) -> Result<(), ClusterError> {
        self.try_datastore(age).await.map_err(|error| {
            ClusterError::Invalid(format!("this peer cannot store changes: {error} (check the disk of its folder)"))
        })
    }

    /// A disk that hangs holds one thread, however often this is called.
    async fn try_datastore(&self, age: Duration) -> Result<(), ClusterError> {
        let store = Arc::clone(&self.store);
        let called_at = self.clock.now().mono;
        let probe = async {
            let mut written_at = Arc::clone(&self.written_at).lock_owned().await;
            if written_at.is_some_and(|at| at + age > called_at) {
                return Some(Ok(()));
            }
            let begun = self.clock.now().mono;
            let write = move || {
                let mut batch = Batch::new();
                batch.delete(Table::Peer, PROBE);
                let written = store.write(batch).and_then(|()| store.sync());
                *written_at = written.is_ok().then_some(begun);
                written
            };
            SharedBlocking::default().run(write).await
        };
        let written = in_time(&*self.clock, WRITTEN_WITHIN, probe).await.flatten();
        Ok(written.ok_or(ClusterError::NotReady("its datastore does not finish a write in time"))??)
    }

    /// What this peer, and the others that are up, say about themselves. One that is known to be silent is not asked.
    pub(super) async fn evidence(&self, facts: &Facts) -> Vec<Problem> {
        let me = self.rpc.me();
        let up =
            Vec::from_iter(facts.up().copied().filter(|peer| !self.rpc.is_silent(peer) && self.roster.relies_on(peer)));
        let others = up.iter().copied().filter(|peer| *peer != me);
        let (of_peers, of_stores, of_backups) = futures::join!(
            join_all([me].into_iter().chain(others).map(|peer| self.of_peer(peer))),
            join_all(up.iter().map(|peer| self.of_stores(*peer))),
            join_all(up.iter().map(|peer| self.of_backups(*peer)))
        );
        let mut seen = BTreeSet::new();
        let of_backups = of_backups.into_iter().flatten().filter(|problem| seen.insert(problem.text.clone()));
        of_peers.into_iter().chain(of_stores).flatten().chain(of_backups).collect()
    }

    /// Backups belong to the cluster, so several members can report the same.
    async fn of_backups(&self, peer: PeerId) -> Vec<Problem> {
        let problem = |text: String| Problem::new(ProblemKind::Backups, format!("{text:.PROBLEM_CHARS_MAX$}"));
        let judge = |backups: BackupHealth| backups.problems.into_iter().take(PROBLEMS_MAX).map(problem).collect();
        let report = self.census.report(self.rpc.call::<Backups::Health>(Target::Peer(peer), ())).await;
        self.judge(peer, "backups", report, judge)
    }

    async fn of_peer(&self, peer: PeerId) -> Vec<Problem> {
        let of_other = |problem: Problem| {
            // This peer still takes changes.
            let kind = if problem.kind.condition() == Condition::Critical {
                ProblemKind::MemberNotReady
            } else {
                problem.kind
            };
            Problem::new(kind, format!("{} reports: {:.PROBLEM_CHARS_MAX$}", self.roster.title(&peer), problem.text))
        };
        let judge = |problems: Vec<Problem>| match peer == self.rpc.me() {
            true => problems,
            false => problems.into_iter().take(PROBLEMS_MAX).map(of_other).collect(),
        };
        let report = self.census.report(self.rpc.call::<Cluster::OwnProblems>(Target::Peer(peer), ())).await;
        self.judge(peer, "own state", report, judge)
    }

    async fn of_stores(&self, peer: PeerId) -> Vec<Problem> {
        let Stores { space, scrub, warnings, has_reported_damage } = self.census.stores(peer).await;
        let name = self.roster.title(&peer);
        let reported = |all: Vec<Warning>| all.iter().take(PROBLEMS_MAX).map(|it| warning(&name, it)).collect();
        let damage = has_reported_damage.then(|| REPORTED_DAMAGE.to_owned().into());
        [
            self.judge(peer, "free space", space, |it| fullness(&name, it)),
            self.judge(peer, "scrub", scrub, |it| scrub_problems(&name, &it)),
            self.judge(peer, "disks", warnings, reported),
            reported(Vec::from_iter(damage)),
        ]
        .concat()
    }

    /// The problems in the report of a peer about a `subject`.
    fn judge<T>(
        &self,
        peer: PeerId,
        subject: &str,
        report: Report<T>,
        problems: impl FnOnce(T) -> Vec<Problem>,
    ) -> Vec<Problem> {
        let reason = match report {
            Report::Given(said) => return problems(said),
            Report::Unsupported => return Vec::new(),
            Report::Failed(error) => error.to_string(),
            Report::Late => format!("no answer within {REPORT_TIMEOUT:?}; a disk can hang"),
        };
        let text = format!("{} does not report its {subject}: {reason:.PROBLEM_CHARS_MAX$}", self.roster.title(&peer));
        vec![Problem::new(ProblemKind::NoEvidence, text)]
    }
}

fn warning(name: &str, Warning { text, is_doubt }: &Warning) -> Problem {
    let kind = if *is_doubt { ProblemKind::NoEvidence } else { ProblemKind::DaemonWarning };
    Problem::new(kind, format!("at {name}, {text:.PROBLEM_CHARS_MAX$}"))
}

fn fullness(name: &str, stat: RepoStat) -> Vec<Problem> {
    let percent = (u128::from(stat.repo_size) * 100).checked_div(u128::from(stat.storage_max));
    let advice = "give it more space on disks that work, or add a peer and run `ipfs-cluster-ctl peers rebalance`";
    let problem = |percent| Problem::new(ProblemKind::NearlyFull, format!("{name} is {percent}% full: {advice}"));
    Vec::from_iter(percent.filter(|percent| *percent >= NEARLY_FULL).map(problem))
}

fn scrub_problems(name: &str, scrub: &ScrubProgress) -> Vec<Problem> {
    let advice = "see its log, or raise cluster.scrub_interval if its disk is too slow";
    let problem = || Problem::new(ProblemKind::ScrubOverdue, format!("the scrub of {name} is overdue: {advice}"));
    let untraced = || {
        let text = format!(
            "{name} is checking all its copies, because it has found damaged blocks or has lost what it knew of them, or its \
             latest ones after a restart: `ipfs-cluster-ctl verify --all` shows their pins sooner"
        );
        Problem::new(ProblemKind::NoEvidence, text)
    };
    scrub.is_overdue.then(problem).into_iter().chain(scrub.has_untraced_damage.then(untraced)).collect()
}
