//! What follows from the records: when the next backup is due, and what `health` says. It needs evidence: a recent complete backup,
//! and a recent check.

use crate::history::{Kind, Plan, Remembered};
use crate::pack;
use cluster_types::Timestamp;
use cluster_types::store::{StoredValue, Table};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// It is only read.
pub(crate) const INHERITED: StoredValue<Inherited> = StoredValue::new(Table::Peer, b"backup");

/// How often an operator should verify a location that the schedule does not check.
const CHECKED_BY_HAND_EVERY: Duration = Duration::from_secs(30 * 24 * 3600);

const ELSEWHERE: &str = "This is about the backups at another address: run the command there, or `backup create` here";

/// What a peer has remembered of its backups of version 1.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Inherited {
    /// That of another location does not count.
    pub(crate) location: String,
    /// When the last finished backup began.
    pub(crate) last_backup: Option<Timestamp>,
    /// What was wrong with the last job of each kind.
    of_backup: Option<String>,
    of_verify: Option<String>,
}

impl Inherited {
    /// Those about which the records say nothing yet.
    pub(crate) fn problems(&self, remembered: &Remembered, place: &str) -> impl Iterator<Item = String> {
        let of_backup = self.of_backup.clone().filter(|_| remembered.last_finished(place).is_none());
        of_backup.into_iter().chain(self.of_verify.clone().filter(|_| remembered.checked(place).is_none()))
    }
}

/// Why the schedule must make a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Due {
    ByInterval,
    ByDamage,
}

/// A last backup in the future means that a clock is or was wrong.
pub(crate) fn due(remembered: &Remembered, place: &str, now: Timestamp, interval: Duration) -> Option<Due> {
    if remembered.last_regular(place).is_none_or(|last| distance(last, now) >= interval) {
        return Some(Due::ByInterval);
    }
    (!remembered.suspects(place).is_empty()).then_some(Due::ByDamage)
}

/// Whether the schedule must check and prune. Backups on request postpone only its backups.
pub(crate) fn is_upkeep_due(remembered: &Remembered, place: &str, now: Timestamp, interval: Duration) -> bool {
    let is_long_ago = |time| distance(time, now) >= interval;
    remembered.plan(place).is_some_and(|plan| is_long_ago(plan.since))
        && remembered.upkeep(place).is_none_or(is_long_ago)
}

/// The problems of all scheduled locations, and of the peer's `own`.
pub(crate) fn problems(remembered: &Remembered, own: &[String], now: Timestamp) -> Vec<String> {
    let places = BTreeSet::from_iter(remembered.plans().map(|(place, _)| place).chain(own.iter().map(String::as_str)));
    let restore = remembered.restore().map(|begun| {
        format!(
            "the restore from a backup that began at {} has not finished, or has met damage or failures: wait for it, or run `ipfs-cluster-ctl backup restore` \
             again. `backup create` accepts the cluster as it is",
            begun.trunc_secs()
        )
    });
    let problems = |place: &str| {
        // Until its next backup, the peer's place has the backups of another one.
        let recorded = remembered.latest_of(own);
        let damaged = match own.iter().position(|it| it == place) {
            Some(0) => damaged(remembered, place, recorded.map_or(place, String::as_str)),
            Some(_) if remembered.plan(place).is_none() => BTreeSet::new(),
            _ => damaged(remembered, place, place),
        };
        let is_elsewhere = own.iter().skip(1).any(|it| it == place) && own[0] != place;
        let located = move |text| if is_elsewhere { format!("{text}. {ELSEWHERE}") } else { text };
        Vec::from_iter(problems_at(remembered, place, &damaged, now).into_iter().map(located))
    };
    restore.into_iter().chain(places.into_iter().flat_map(problems)).collect()
}

/// The damaged backups at a place, whose records are at `recorded`.
fn damaged(remembered: &Remembered, place: &str, recorded: &str) -> BTreeSet<String> {
    let made = BTreeSet::from_iter(remembered.made(recorded).into_iter().map(|(id, _)| id));
    remembered.damaged_at(place, |id| made.contains(id))
}

fn problems_at(remembered: &Remembered, place: &str, damaged: &BTreeSet<String>, now: Timestamp) -> Vec<String> {
    let mut all = Vec::from_iter(Kind::ALL.into_iter().filter_map(|kind| remembered.failure(place, kind)));
    let last = remembered.last_finished(place);
    if let Some((_, pins @ 1..)) = last {
        let advice = "`ipfs-cluster-ctl backup create` lists them";
        all.push(format!("the last backup is incomplete: pins that lack content: {pins} ({advice})"));
    }
    let vanished = remembered.vanished(place);
    if let Some(id) = vanished.last() {
        all.push(format!(
            "backups have vanished from their location: {}, such as {id} (find out why; then put them back and run \
             `ipfs-cluster-ctl backup verify`, or accept the loss with `backup create --take-over`)",
            vanished.len()
        ));
    }
    let checked = remembered.checked(place).unwrap_or_default();
    if let Some(id) = damaged.iter().rfind(|id| !vanished.contains(id)) {
        all.push(format!(
            "the backups are damaged, such as {id} (run `ipfs-cluster-ctl backup create`, and then `backup verify`. If that one stays \
             damaged, restore what you need from it, delete its folder, and run `backup create --take-over`)"
        ));
    } else if let Some(name) = remembered.suspects(place).first() {
        let advice = "run `ipfs-cluster-ctl backup create`, which uploads their blocks again, and then `backup verify`";
        all.push(format!("CAR files of the backups are damaged, such as {} ({advice})", pack::path(name)));
    }
    if checked.is_unread_copy && vanished.is_empty() {
        let advice = "run `ipfs-cluster-ctl backup verify`";
        all.push(format!(
            "the backups have another address now, or can be a copy, and were not read there yet ({advice})"
        ));
    }
    if let Some(plan) = remembered.plan(place) {
        all.extend(lateness(&plan, last.map(|(started_at, _)| started_at), now));
        all.extend(last.and_then(|_| unchecked(&plan, checked.completed_at, now)));
    }
    all
}

/// A backup is late if it has not finished one interval after it was due. A date in the future is no evidence either.
fn lateness(plan: &Plan, last: Option<Timestamp>, now: Timestamp) -> Option<String> {
    let interval = plan.interval.get();
    let last = last.filter(|last| last.saturating_since(now) <= interval);
    let due = last.map_or(plan.since, |last| last.saturating_add(interval).max(plan.since.min(now)));
    (distance(due, now) > interval && (now > due || last.is_none())).then(|| {
        format!(
            "the backup is late: it was due at {} (see the log, or raise backup.interval). If the peer {} is gone, give another \
             one access to {}, or end the schedule with `ipfs-cluster-ctl config set backup.interval 0`",
            due.trunc_secs(),
            plan.peer,
            plan.location
        )
    })
}

fn unchecked(plan: &Plan, completed_at: Option<Timestamp>, now: Timestamp) -> Option<String> {
    let period = Some(plan.check_interval.get()).filter(|it| !it.is_zero()).unwrap_or(CHECKED_BY_HAND_EVERY);
    let since = completed_at.unwrap_or(plan.since);
    (distance(since, now) > period.max(plan.interval.get()).saturating_mul(3)).then(|| {
        let advice = "run `ipfs-cluster-ctl backup verify`, and set backup.check_interval";
        format!("the backups at {} have not all been read since {} ({advice})", plan.location, since.trunc_secs())
    })
}

fn distance(one: Timestamp, other: Timestamp) -> Duration {
    one.saturating_since(other).max(other.saturating_since(one))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{GoDuration, PeerId};

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_unix(seconds, 0)
    }

    fn plan() -> Plan {
        let [interval, check_interval] = [10, 100].map(GoDuration::from_secs);
        Plan { location: String::new(), peer: PeerId::random(), interval, check_interval, since: at(100) }
    }

    #[test]
    fn a_backup_is_late_one_interval_after_it_was_due() {
        let is_late = |last: Option<i64>, now| lateness(&plan(), last.map(at), at(now)).is_some();

        assert_eq!([195, 200, 220, 221].map(|now| is_late(Some(200), now)), [false, false, false, true]);
        assert_eq!([110, 111].map(|now| is_late(None, now)), [false, true]);
        assert_eq!([110, 111].map(|now| is_late(Some(5), now)), [false, true], "the schedule is newer than the backup");
        assert!(is_late(Some(9_000), 200), "the backup is from the future");
    }

    #[test]
    fn a_check_is_overdue_after_three_intervals() {
        let is_overdue = |last: Option<i64>, now| unchecked(&plan(), last.map(at), at(now)).is_some();

        assert_eq!([400, 401].map(|now| is_overdue(None, now)), [false, true]);
        assert_eq!([800, 801].map(|now| is_overdue(Some(500), now)), [false, true]);
    }
}
