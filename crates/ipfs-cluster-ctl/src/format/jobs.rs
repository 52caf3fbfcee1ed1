//! The text of `jobs`.

use super::text::{date, one_line};
use super::{Text, human};
use cluster_types::Timestamp;
use cluster_types::job::{Job, JobKind, JobState, JobsReport, WorkerReport};
use serde_json::json;

impl Text for Job {
    fn text(&self) -> String {
        let [kind, state] =
            [json!(self.kind), json!(self.state)].map(|word| word.as_str().unwrap_or_default().to_owned());
        let by = if self.user.is_empty() { String::new() } else { format!(", by {}", self.user) };
        let place = format!("at {}{by}", self.peername);
        let cells =
            [self.id.clone(), kind, state, place, date(self.started_at, "-"), progress(self), self.subject.clone()];
        let line = Vec::from_iter(cells.into_iter().filter(|cell| !cell.is_empty())).join(" | ");
        let omitted = self.problem_count.saturating_sub(self.problems.len() as u64);
        let problems = self.problems.iter().cloned().chain((omitted > 0).then(|| format!("and {omitted} more")));
        one_line(&line) + &String::from_iter(problems.map(|problem| one_line(&format!("    > {problem}"))))
    }
}

impl Text for JobsReport {
    fn text(&self) -> String {
        self.jobs.iter().map(Text::text).chain(self.workers.iter().map(worker)).collect()
    }

    fn fitted(&self, _columns: usize) -> String {
        let is_idle = self.jobs.iter().all(|job| job.state != JobState::Running);
        self.text() + if is_idle { "No job is running.\n" } else { "" }
    }
}

/// Such as `3 of 8 pins, 20 MB, 4.0 MB/s, 9 seconds left`.
pub(crate) fn progress(job: &Job) -> String {
    let things = if matches!(job.kind, JobKind::Verify | JobKind::Rebalance) { "copies" } else { "pins" };
    let of = |total: Option<String>| total.map(|total| format!(" of {total}")).unwrap_or_default();
    let parts = [
        (job.kind != JobKind::Upload)
            .then(|| format!("{}{} {things}", job.pins, of(job.pins_total.map(|total| total.to_string())))),
        Some(format!("{}{}", human::bytes(job.bytes), of(job.bytes_total.map(human::bytes)))),
        Some(format!("{}/s", human::bytes(job.bytes_per_second))),
        job.seconds_left.map(|seconds| format!("{} left", human::span(seconds))),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

fn worker(worker: &WorkerReport) -> String {
    let time = |at: Option<Timestamp>| date(at.unwrap_or_default(), "none");
    let WorkerReport { name, peername, last_error, .. } = worker;
    let [success, error] = [worker.last_success_at, worker.last_error_at].map(time);
    one_line(
        format!("worker {name} | at {peername} | last success: {success} | last error: {error} {last_error}")
            .trim_end(),
    )
}
