//! What a peer remembers of its jobs, and what follows from that: when the next backup is due, and what `health` says.

use cluster_types::Timestamp;
use cluster_types::store::{StoredValue, Table};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(crate) const ROW: StoredValue<Status> = StoredValue::new(Table::Peer, b"backup");

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    /// The status of another location does not count.
    pub(crate) location: String,
    /// Since when the peer has had both something to back up and a schedule, while there is no backup yet.
    pub(crate) expected_since: Option<Timestamp>,
    /// When the last finished backup began.
    pub(crate) last_backup: Option<Timestamp>,
    /// What was wrong with the last job of each kind.
    pub(crate) of_backup: Option<String>,
    pub(crate) of_prune: Option<String>,
    pub(crate) of_verify: Option<String>,
}

impl Status {
    /// A last backup in the future means that the clock was wrong.
    pub(crate) fn is_due(&self, now: Timestamp, interval: Duration) -> bool {
        self.last_backup.is_none_or(|last| last > now || now.saturating_since(last) >= interval)
    }

    /// A backup is late if it has not finished one interval after it was due.
    pub(crate) fn problems(&self, now: Timestamp, interval: Duration) -> Vec<String> {
        let due = self.last_backup.map(|last| last.saturating_add(interval)).or(self.expected_since);
        let late = due.filter(|due| !interval.is_zero() && now.saturating_since(*due) > interval).map(|due| {
            format!("the backup is late: it was due at {} (see the log, or raise backup.interval)", due.trunc_secs())
        });
        [&self.of_backup, &late, &self.of_prune, &self.of_verify].into_iter().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_due_after_one_interval_and_late_after_two() {
        let at = |seconds| Timestamp::from_unix(seconds, 0);
        let interval = Duration::from_secs(10);
        let state = |status: &Status, now| (status.is_due(at(now), interval), status.problems(at(now), interval).len());
        let made = Status { last_backup: Some(at(100)), ..Status::default() };
        let first = Status { expected_since: Some(at(100)), ..Status::default() };

        assert_eq!([99, 109, 110, 121].map(|now| state(&made, now)), [(true, 0), (false, 0), (true, 0), (true, 1)]);
        assert_eq!([110, 111].map(|now| state(&first, now)), [(true, 0), (true, 1)]);
        assert_eq!(made.problems(at(1_000), Duration::ZERO), Vec::<String>::new());
    }
}
