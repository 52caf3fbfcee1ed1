//! Chooses the finished backups that a prune keeps. It counts the periods that have backups, and never compares a date
//! with the present: so a wrong clock or a long pause removes nothing more.

use crate::manifest::time_of;
use std::collections::BTreeSet;

/// How many backups stay: the latest ones, and the last of each period. Periods are in UTC, and weeks begin on Monday.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Retention {
    pub(crate) last: u32,
    pub(crate) daily: u32,
    pub(crate) weekly: u32,
    pub(crate) monthly: u32,
    pub(crate) yearly: u32,
}

/// A finished backup.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Finished<'a> {
    pub(crate) id: &'a str,
    pub(crate) is_complete: bool,
    /// `None`: the manifest does not say it.
    pub(crate) pins: Option<u64>,
    pub(crate) content_bytes: Option<u64>,
}

impl Retention {
    /// Whether it has no rule, so that nothing must be pruned.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The rules count once for all backups, and once for the complete ones. So the others replace no complete one, and still
    /// do not pile up. `all` begin with the oldest.
    pub(crate) fn kept<'a>(&self, all: &[Finished<'a>]) -> BTreeSet<&'a str> {
        let ids = |only_complete: bool| {
            Vec::from_iter(all.iter().rev().filter(|it| it.is_complete || !only_complete).map(|it| it.id))
        };
        &self.among(&ids(true)) | &self.among(&ids(false))
    }

    /// `ids` begin with the latest.
    fn among<'a>(&self, ids: &[&'a str]) -> BTreeSet<&'a str> {
        let last_of_each = |count: u32, period: fn(&str) -> String| {
            let mut seen = BTreeSet::new();
            ids.iter().copied().filter(move |id| seen.insert(period(id))).take(count as usize)
        };
        // An ID begins with YYYYMMDD. The day 0 was a Thursday.
        let week =
            |id: &str| (time_of(id).unwrap_or_default().unix_secs().div_euclid(86_400) + 3).div_euclid(7).to_string();
        last_of_each(self.last.max(1), str::to_owned)
            .chain(last_of_each(self.daily, |id| id[..8].into()))
            .chain(last_of_each(self.weekly, week))
            .chain(last_of_each(self.monthly, |id| id[..6].into()))
            .chain(last_of_each(self.yearly, |id| id[..4].into()))
            .collect()
    }
}

/// The backups from before a sharp shrinkage, each with the first backup that has less than half of its pins or of its content.
/// Both must stay, so that the next prune finds the same. An incomplete backup does not stand in for a complete one.
pub(crate) fn shrinkages<'a>(all: &[Finished<'a>]) -> Vec<[&'a str; 2]> {
    let is_half =
        |small: Option<u64>, large: Option<u64>| small.zip(large).is_some_and(|(a, b)| a.saturating_mul(2) < b);
    let mut seen = BTreeSet::new();
    let mut pairs = Vec::new();
    for (at, after) in all.iter().enumerate() {
        let larger = || {
            let is_larger =
                |it: &&Finished| is_half(after.pins, it.pins) || is_half(after.content_bytes, it.content_bytes);
            all[..at].iter().rev().filter(is_larger)
        };
        for before in larger().next().into_iter().chain(larger().find(|it| it.is_complete)) {
            pairs.extend(seen.insert(before.id).then_some([before.id, after.id]));
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::new_id;
    use cluster_types::Timestamp;

    fn ids(days: impl IntoIterator<Item = i64>) -> Vec<String> {
        days.into_iter().map(|day| new_id(Timestamp::from_unix(day * 86_400, 0))).collect()
    }

    fn complete(id: &str) -> Finished<'_> {
        Finished { id, is_complete: true, pins: Some(1), content_bytes: None }
    }

    fn dates(kept: BTreeSet<&str>) -> Vec<&str> {
        kept.into_iter().map(|id| &id[..8]).collect()
    }

    #[test]
    fn the_last_backup_of_each_period_stays() {
        let ids = ids(0..800);
        let retention = Retention { last: 1, daily: 2, weekly: 3, monthly: 2, yearly: 10 };

        let kept = retention.kept(&Vec::from_iter(ids.iter().map(|id| complete(id))));

        let [years, month, sundays, days] =
            [&["19701231", "19711231"][..], &["19720229"], &["19720227", "19720305"], &["19720309", "19720310"]];
        let mut expected = [years, month, sundays, days].concat();
        expected.sort_unstable();
        assert_eq!(dates(kept), expected);
    }

    #[test]
    fn a_backup_from_the_future_is_not_the_latest() {
        let ids = ids([0, 365, 1]);
        let all = Vec::from_iter(ids.iter().map(|id| complete(id)));

        assert_eq!(dates(Retention { last: 1, ..Retention::default() }.kept(&all)), ["19700102"]);
    }

    #[test]
    fn incomplete_backups_replace_only_each_other() {
        let ids = ids(0..6);
        let all =
            Vec::from_iter(ids.iter().enumerate().map(|(at, id)| Finished { is_complete: at < 3, ..complete(id) }));

        let kept = Retention { last: 2, ..Retention::default() }.kept(&all);

        assert_eq!(dates(kept), ["19700102", "19700103", "19700105", "19700106"]);
    }

    #[test]
    fn a_shrinkage_is_found_again_after_the_other_backups_are_gone() {
        let ids = ids(0..7);
        let with = |(id, pins): (&'_ String, u64)| (id.clone(), pins);
        let sizes = Vec::from_iter(ids.iter().zip([100, 100, 3, 3, 3, 60, 70]).map(with));
        let mut all = Vec::from_iter(sizes.iter().map(|(id, pins)| Finished { pins: Some(*pins), ..complete(id) }));
        let expected = [[ids[1].as_str(), ids[2].as_str()]];
        assert_eq!(shrinkages(&all), expected);

        all.retain(|it| expected[0].contains(&it.id) || it.id == ids[6]);

        assert_eq!(shrinkages(&all), expected);
    }
}
