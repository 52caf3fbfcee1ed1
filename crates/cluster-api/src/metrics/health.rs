//! The verdict of `health` and its problems, as metrics. A report can take longer than a scrape may, so a worker makes
//! one at intervals, and pages show the last.

use super::exposition::Page;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, sleep};
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_types::problem::ProblemKind;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The pause after a report is this many times its duration, within these bounds. Each report calls all members.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(15);
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// After this time, a report is no evidence any more.
const VALID_FOR: Duration = Duration::from_secs(240);

/// The problems of the last report, with their counts.
#[derive(Debug, Default)]
pub(super) struct LastReport(Mutex<Option<Report>>);

#[derive(Debug)]
struct Report {
    at: Duration,
    problems: Vec<(ProblemKind, u64)>,
}

impl LastReport {
    pub(super) fn start(self: &Arc<Self>, rpc: Rpc, clock: &Arc<dyn Clock>, tasks: &TaskScope) {
        let worker = Reporter { last: Arc::clone(self), rpc, clock: Arc::clone(clock), pause: Duration::ZERO };
        tasks.spawn_worker("metrics-health", clock, Backoff::fixed(PAUSE_MIN), Box::new(worker));
    }

    /// `now` is from the steady clock.
    pub(super) fn write(&self, page: &mut Page, now: Duration) {
        let last = self.0.lock();
        let mut problems = last.as_ref().map(|report| report.problems.clone()).unwrap_or_default();
        if last.as_ref().is_none_or(|report| now > report.at + VALID_FOR) {
            problems.push((ProblemKind::NoEvidence, 1));
        }
        let verdict = problems.iter().map(|(kind, _)| kind.condition()).max().unwrap_or_default();
        let help = "The verdict of health at this peer: 0 ok, 1 degraded, 2 critical";
        page.gauge("ipfscluster_health_status", help, f64::from(verdict as u8));
        let values = ProblemKind::ALL.iter().map(|kind| {
            let count = problems.iter().filter(|(found, _)| found == kind).map(|(_, count)| count).sum();
            ([kind.as_str().to_owned(), kind.condition().to_string()], count)
        });
        let help = "The problems that health reports at this peer; for those of pins, the number of pins";
        page.with_labels(["kind", "condition"], "ipfscluster_health_problems", help, values);
    }
}

struct Reporter {
    last: Arc<LastReport>,
    rpc: Rpc,
    clock: Arc<dyn Clock>,
    pause: Duration,
}

#[async_trait]
impl Worker for Reporter {
    async fn wait(&mut self) {
        sleep(&*self.clock, self.pause).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let begun = self.clock.now().mono;
        let diagnosis = self.rpc.call::<Cluster::Diagnosis>(Target::Local, ()).await;
        let at = self.clock.now().mono;
        self.pause = ((at - begun) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        let problems = match &diagnosis {
            Ok(diagnosis) => diagnosis.problems.iter().map(|problem| (problem.kind, problem.count)).collect(),
            // A report fails only if this peer cannot read its own state.
            Err(_) => vec![(ProblemKind::NotReady, 1)],
        };
        *self.last.0.lock() = Some(Report { at, problems });
        Ok(diagnosis.map(|_| Step::Done)?)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot examine the health of the cluster for the metrics, retrying");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The samples that are not 0.
    fn samples(last: &LastReport, now: Duration) -> Vec<String> {
        let mut page = Page::default();
        last.write(&mut page, now);
        let text = page.text();
        let lines = text.lines().filter(|line| !line.ends_with(" 0"));
        lines.filter_map(|line| Some(line.strip_prefix("ipfscluster_health_")?.to_owned())).collect()
    }

    #[test]
    fn the_verdict_is_ok_only_while_a_recent_report_says_so() {
        let last = LastReport::default();
        let unknown = ["status 1", r#"problems{condition="degraded",kind="no_evidence"} 1"#];
        assert_eq!(samples(&last, Duration::ZERO), unknown);

        *last.0.lock() = Some(Report { at: Duration::ZERO, problems: Vec::new() });
        assert_eq!(samples(&last, VALID_FOR), [""; 0]);
        assert_eq!(samples(&last, VALID_FOR * 2), unknown);
    }

    #[test]
    fn the_worst_problem_decides_and_those_of_one_kind_add_up() {
        let problems = vec![(ProblemKind::NearlyFull, 1), (ProblemKind::NoCopy, 7), (ProblemKind::NearlyFull, 1)];
        let last = LastReport(Mutex::new(Some(Report { at: Duration::ZERO, problems })));

        let mut found = samples(&last, Duration::ZERO);

        found.sort();
        let full = r#"problems{condition="degraded",kind="nearly_full"} 2"#;
        assert_eq!(found, [r#"problems{condition="critical",kind="no_copy"} 7"#, full, "status 2"]);
    }
}
