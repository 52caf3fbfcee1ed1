//! Long work of a peer, as all members show it: jobs, which end, and workers, which repeat.

use crate::settings::MemberValue;
use crate::{PeerId, Timestamp};
use serde::{Deserialize, Serialize};
use std::hash::{DefaultHasher, Hash, Hasher};

/// The header of an upload with the size of its files, for a body whose length is not known in advance.
pub const UPLOAD_BYTES_HEADER: &str = "x-upload-bytes";

/// How many problems of a job are kept, and how much of each text.
const PROBLEMS_MAX: usize = 20;
const TEXT_CHARS_MAX: usize = 500;

/// What a job does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobKind {
    /// Receives content from a client.
    Upload,
    /// Moves all content of a peer to others.
    Drain,
    /// Moves copies to peers with more space.
    Rebalance,
    /// Reads and hashes copies.
    Verify,
    /// Makes a backup.
    Backup,
    /// Reads and hashes the backups.
    BackupVerify,
    /// Removes old backups.
    Prune,
    /// Restores pins from a backup.
    Restore,
    /// A kind of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Whether a job has ended, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobState {
    /// It has not ended.
    #[default]
    Running,
    /// It has done all of its work, without a problem.
    Done,
    /// An admin has ended it, or its client has gone.
    Cancelled,
    /// It has ended with problems. States that this version does not know are read as this one.
    #[serde(other)]
    Failed,
}

/// A job and its progress.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Job {
    /// Its name in the whole cluster.
    pub id: String,
    /// What it does.
    pub kind: JobKind,
    /// Whether it has ended.
    pub state: JobState,
    /// The peer that runs it.
    pub peer: Option<PeerId>,
    /// That peer's name.
    pub peername: String,
    /// Who has started it, if that is known.
    pub user: String,
    /// What it works on, such as a CID or the name of an upload. It can be empty.
    pub subject: String,
    /// When it began.
    pub started_at: Timestamp,
    /// When it ended, if that is known.
    pub ended_at: Option<Timestamp>,
    /// The pins that are done. A check and a rebalance count copies.
    pub pins: u64,
    /// How many there are, if that is known.
    pub pins_total: Option<u64>,
    /// The bytes that are done.
    pub bytes: u64,
    /// How many there are, if that is known.
    pub bytes_total: Option<u64>,
    /// The average since it began.
    pub bytes_per_second: u64,
    /// The time that the rest takes at this pace.
    pub seconds_left: Option<u64>,
    /// How many problems it has had. Those of a drain are what it waits for.
    pub problem_count: u64,
    /// The first of them, and the last.
    pub problems: Vec<String>,
}

/// How the last steps of a worker have ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct WorkerReport {
    /// The peer that runs it.
    pub peer: Option<PeerId>,
    /// That peer's name.
    pub peername: String,
    /// Its name.
    pub name: String,
    /// When a step last succeeded.
    pub last_success_at: Option<Timestamp>,
    /// When a step last failed.
    pub last_error_at: Option<Timestamp>,
    /// Why.
    pub last_error: String,
    /// How many steps have failed since the last success.
    pub failures: u64,
}

/// The work of a peer, or of all members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JobsReport {
    /// The running jobs and the last ended ones, the oldest first.
    pub jobs: Vec<Job>,
    /// The workers.
    pub workers: Vec<WorkerReport>,
    /// The members whose work is not known, each with the reason.
    pub unanswered: Vec<MemberValue>,
}

impl Job {
    /// A job that has just begun. `number` separates those of one moment.
    #[must_use]
    pub fn new(peer: PeerId, kind: JobKind, started_at: Timestamp, number: u64) -> Self {
        let mut hasher = DefaultHasher::new();
        (peer, kind, started_at.unix_nanos(), number).hash(&mut hasher);
        Self { id: format!("{:012x}", hasher.finish() >> 16), kind, peer: Some(peer), started_at, ..Self::default() }
    }

    /// Sets the subject, or its beginning.
    pub fn set_subject(&mut self, subject: &str) {
        self.subject = format!("{subject:.TEXT_CHARS_MAX$}");
    }

    /// Counts a problem.
    pub fn add_problem(&mut self, text: &str) {
        self.problem_count += 1;
        self.problems.truncate(PROBLEMS_MAX - 1);
        self.problems.push(format!("{text:.TEXT_CHARS_MAX$}"));
    }

    /// Calculates the rate and the time left. A total that was exceeded is unknown.
    pub fn estimate(&mut self, elapsed: std::time::Duration) {
        let scaled = |amount: u64, by: u128, per: u128| u64::try_from((u128::from(amount) * by).checked_div(per)?).ok();
        self.bytes_total.take_if(|total| *total < self.bytes);
        self.pins_total.take_if(|total| *total < self.pins);
        self.bytes_per_second = scaled(self.bytes, 1_000, elapsed.as_millis()).unwrap_or(0);
        let left = |done: u64, total: Option<u64>| scaled(total? - done, elapsed.as_millis(), u128::from(done) * 1_000);
        let seconds_left = left(self.bytes, self.bytes_total).or_else(|| left(self.pins, self.pins_total));
        self.seconds_left = seconds_left.filter(|_| self.state == JobState::Running);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_bytes_and_otherwise_from_the_pins() {
        let estimates = [(Some(300), 1), (Some(99), 1), (None, 0)].map(|(bytes_total, pins)| {
            let mut job = Job { bytes: 100, bytes_total, pins, pins_total: Some(5), ..Job::default() };
            job.estimate(std::time::Duration::from_secs(10));
            (job.bytes_per_second, job.seconds_left)
        });

        assert_eq!(estimates, [(10, Some(20)), (10, Some(40)), (10, None)]);
    }
}
