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
    /// When it was made.
    pub(crate) is_complete: bool,
    pub(crate) is_damaged: bool,
    /// Whether only damage has made it due.
    pub(crate) is_early: bool,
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
    /// do not pile up. The same holds for early ones. `all` begin with the oldest.
    pub(crate) fn kept<'a>(&self, all: &[Finished<'a>]) -> BTreeSet<&'a str> {
        however_damage_ends(all, |all| {
            let ids = |(only_complete, only_regular): (bool, bool)| {
                let counts = |it: &&Finished| (it.is_complete || !only_complete) && !(it.is_early && only_regular);
                Vec::from_iter(all.iter().rev().filter(counts).map(|it| it.id))
            };
            let choices = [(true, true), (true, false), (false, true), (false, false)];
            choices.map(ids).iter().flat_map(|ids| self.among(ids)).collect()
        })
    }

    /// `ids` begin with the latest. Periods go by the dates, and count back from each backup whose date no later one has reached: any of
    /// these can be the last with a true one. One period stays in addition, because that date can be wrong too. They also count
    /// back from the latest backup, without the dates that are ahead of a later one.
    ///
    /// A period keeps each backup after which the dates leave it or step back. So its true last one stays next to any with a wrong
    /// date, and the backup that shows this stays as long.
    fn among<'a>(&self, ids: &[&'a str]) -> BTreeSet<&'a str> {
        // An ID begins with YYYYMMDD. The day 0 was a Thursday.
        let week =
            |id: &str| (time_of(id).unwrap_or_default().unix_secs().div_euclid(86_400) + 3).div_euclid(7).to_string();
        let rules: [(u32, Period); 4] = [
            (self.daily, |id| id[..8].into()),
            (self.weekly, week),
            (self.monthly, |id| id[..6].into()),
            (self.yearly, |id| id[..4].into()),
        ];
        let by_date = BTreeSet::from_iter(ids.iter().copied());
        let mut unreached = Vec::new();
        let mut in_order = Vec::new();
        for id in ids {
            unreached.extend(unreached.last().is_none_or(|later| id > later).then_some(*id));
            in_order.extend(in_order.last().is_none_or(|later| id < later).then_some(*id));
        }
        let mut kept = BTreeSet::from_iter(ids.iter().copied().take(self.last.max(1) as usize));
        for (count, period) in rules.into_iter().filter(|(count, _)| *count > 0) {
            let mut periods = BTreeSet::new();
            let from_each = unreached.iter().map(|until| Vec::from_iter(by_date.range(..=*until).rev().copied()));
            for earlier in from_each.chain([in_order.clone()]) {
                let mut seen = BTreeSet::new();
                periods.extend(
                    earlier.into_iter().map(period).filter(|it| seen.insert(it.clone())).take(count as usize + 1),
                );
            }
            for (next, id) in ids.iter().zip(ids.iter().skip(1)) {
                if periods.contains(&period(id)) && period(next) != period(id) {
                    kept.insert(*id);
                } else if periods.contains(&period(id)) && time_of(next) < time_of(id) {
                    kept.extend([*id, *next]);
                }
            }
        }
        kept
    }
}

/// Names the period of an ID.
type Period = fn(&str) -> String;

/// The backups that stay unless an operator names a number: those around a sharp shrinkage, and those that cannot show one.
pub(crate) fn spared<'a>(all: &[Finished<'a>]) -> BTreeSet<&'a str> {
    however_damage_ends(all, |all| {
        let mut kept = around_shrinkages(all);
        kept.extend(all.iter().filter(|it| it.pins.is_none()).map(|it| it.id));
        let without_size = || all.iter().filter(|it| it.pins.is_some() && it.content_bytes.is_none());
        let last = [without_size().next_back(), without_size().rfind(|it| it.is_complete)];
        kept.extend(last.into_iter().flatten().map(|it| it.id));
        kept
    })
}

/// What a rule keeps if all damage is healed, and if none is. So damage only adds to what stays.
fn however_damage_ends<'a>(
    all: &[Finished<'a>],
    rule: impl Fn(&[Finished<'a>]) -> BTreeSet<&'a str>,
) -> BTreeSet<&'a str> {
    &rule(all) | &rule(&Vec::from_iter(all.iter().map(Finished::at_worst)))
}

/// The backups around each sharp shrinkage: the first that has less than half of the pins or of the content of an earlier one, that
/// one, and the largest since the previous shrinkage, from which the decline began. With these, the next prune finds the same. An incomplete backup does not stand in for
/// a complete one.
fn around_shrinkages<'a>(all: &[Finished<'a>]) -> BTreeSet<&'a str> {
    let mut befores = BTreeSet::new();
    let mut afters = BTreeSet::new();
    let mut kept = BTreeSet::new();
    for (at, after) in all.iter().enumerate() {
        let larger = || (0..at).rev().filter(|it| all[*it].exceeds(after));
        for before in larger().next().into_iter().chain(larger().find(|it| all[*it].is_complete)) {
            if !befores.insert(before) {
                continue;
            }
            kept.extend([all[before].id, after.id]);
            let since = afters.range(..=before).next_back().copied().unwrap_or(0);
            afters.insert(at);
            for only_complete in [false, true] {
                let earlier = || all[since..=before].iter().filter(|it| it.is_complete || !only_complete);
                let peaks = [earlier().max_by_key(|it| it.pins), earlier().max_by_key(|it| it.content_bytes)];
                kept.extend(peaks.into_iter().flatten().map(|it| it.id));
            }
        }
    }
    kept
}

impl Finished<'_> {
    /// One whose manifest is damaged can have been empty.
    fn at_worst(&self) -> Self {
        let content_bytes = if self.pins.is_none() { Some(0) } else { self.content_bytes };
        Self { is_complete: self.is_complete && !self.is_damaged, pins: self.pins.or(Some(0)), content_bytes, ..*self }
    }

    /// Whether it has more than twice the pins or the content of another one.
    fn exceeds(&self, other: &Self) -> bool {
        let is_more =
            |own: Option<u64>, other: Option<u64>| own.zip(other).is_some_and(|(a, b)| a > b.saturating_mul(2));
        is_more(self.pins, other.pins) || is_more(self.content_bytes, other.content_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::new_id;
    use cluster_types::Timestamp;

    fn ids(days: impl IntoIterator<Item = i64>) -> Vec<String> {
        days.into_iter().map(|day| new_id(Timestamp::from_unix(day * 86_400, 0), rand::random())).collect()
    }

    fn complete(id: &str) -> Finished<'_> {
        Finished { id, is_complete: true, is_damaged: false, is_early: false, pins: Some(1), content_bytes: None }
    }

    fn dates(kept: BTreeSet<&str>) -> Vec<&str> {
        kept.into_iter().map(|id| &id[..8]).collect()
    }

    #[test]
    fn the_last_backup_of_each_period_stays() {
        let ids = ids(0..800);
        let retention = Retention { last: 1, daily: 1, weekly: 2, monthly: 1, yearly: 10 };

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
    fn a_backup_with_a_wrong_date_takes_no_period_from_another() {
        let retention = Retention { last: 1, yearly: 2, ..Retention::default() };
        for days in [
            &[360, 700, 5][..],
            &[360, 700, 5, 701],
            &[360, 9_000, 700],
            &[360, 700, 9_000, 9_001],
            &[360, 700, 362],
            &[360, 700, 362, 701],
        ] {
            let ids = ids(days.iter().copied());

            let kept = retention.kept(&Vec::from_iter(ids.iter().map(|id| complete(id))));

            assert!(kept.contains(ids[0].as_str()), "{days:?}");
        }
    }

    #[test]
    fn one_wrong_date_costs_no_backup_although_a_prune_follows_each() {
        let retention = Retention { last: 1, daily: 2, weekly: 2, monthly: 3, yearly: 5 };
        let left_of = |ids: &[String]| {
            let mut left = Vec::new();
            for id in ids {
                left.push(id.clone());
                let kept = retention.kept(&Vec::from_iter(left.iter().map(|id| complete(id))));
                left = Vec::from_iter(left.iter().filter(|id| kept.contains(id.as_str())).cloned());
            }
            left
        };
        let true_ids = ids((0..30).map(|month| month * 30));
        let ends_of_years = [&true_ids[12], &true_ids[24]];

        for at in 0..=true_ids.len() {
            for wrong in ids([5, 200, 362, 370, 700, 725, 9_000]) {
                let is_in_order = at > 0 && true_ids[at - 1] < wrong && true_ids.get(at).is_none_or(|it| wrong < *it);
                let left = left_of(&[&true_ids[..at], std::slice::from_ref(&wrong), &true_ids[at..]].concat());

                assert!(is_in_order || ends_of_years.iter().all(|id| left.contains(id)), "{wrong} at {at}: {left:?}");
                assert!(left.len() <= left_of(&true_ids).len() + 2, "{wrong} at {at}: {left:?}");
            }
        }
    }

    #[test]
    fn the_true_days_stay_between_dates_in_the_future_and_in_the_past() {
        let ids = ids([900, 901, 902, 903, 500, 501, 502, 100]);
        let all = Vec::from_iter(ids.iter().map(|id| complete(id)));

        let kept = Retention { last: 1, daily: 3, ..Retention::default() }.kept(&all);

        assert!(ids[4..].iter().all(|id| kept.contains(id.as_str())), "{kept:?}");
    }

    #[test]
    fn the_true_days_stay_if_the_clock_is_ahead_again() {
        let ids = ids([900, 901, 902, 903, 500, 501, 502, 904]);
        let all = Vec::from_iter(ids.iter().map(|id| complete(id)));

        let kept = Retention { last: 1, daily: 3, ..Retention::default() }.kept(&all);

        assert!(ids[4..].iter().all(|id| kept.contains(id.as_str())), "{kept:?}");
    }

    #[test]
    fn a_step_back_within_a_period_is_found_again_after_a_prune() {
        let retention = Retention { last: 1, monthly: 12, ..Retention::default() };
        let ids = ids([48, 43, 50, 88]);
        let mut left = Vec::new();

        for id in &ids {
            left.push(complete(id));
            let kept = retention.kept(&left);
            left.retain(|it| kept.contains(it.id));
        }

        assert_eq!(left[0].id, ids[0]);
    }

    #[test]
    fn damage_only_adds_to_what_stays() {
        let ids = ids(0..7);
        let retention = Retention { last: 1, ..Retention::default() };
        let kept = |all: &[Finished<'_>]| {
            BTreeSet::from_iter(retention.kept(all).union(&spared(all)).map(|id| id.to_string()))
        };
        let sizes = [None, None, Some(90), Some(100), Some(3), Some(80), Some(80)];
        for incomplete in 0..1 << ids.len() {
            let whole = Vec::from_iter(ids.iter().zip(sizes).enumerate().map(|(at, (id, content_bytes))| Finished {
                is_complete: incomplete >> at & 1 == 0,
                content_bytes,
                ..complete(id)
            }));
            let all_damaged = Vec::from_iter(whole.iter().map(|it| Finished { is_damaged: true, ..*it }));
            assert!(kept(&all_damaged).is_superset(&kept(&whole)), "{incomplete:b}");
            for at in 0..ids.len() {
                let mut all = whole.clone();
                all[at] = Finished { is_complete: false, is_damaged: true, pins: None, content_bytes: None, ..all[at] };
                assert!(kept(&all).is_superset(&kept(&whole)), "{incomplete:b}, without the manifest {at}");
            }
        }
    }

    #[test]
    fn early_backups_replace_only_each_other() {
        let ids = ids(0..6);
        let all = Vec::from_iter(ids.iter().enumerate().map(|(at, id)| Finished { is_early: at > 2, ..complete(id) }));

        let kept = Retention { last: 2, ..Retention::default() }.kept(&all);

        assert_eq!(dates(kept), ["19700102", "19700103", "19700105", "19700106"]);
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
    fn the_peak_before_a_decline_stays_although_pins_are_added_during_it() {
        let ids = ids(0..7);
        let sizes = ids.iter().zip([500, 2, 20, 11, 12, 5, 5]);
        let all = Vec::from_iter(sizes.map(|(id, pins)| Finished { pins: Some(pins), ..complete(id) }));

        assert_eq!(around_shrinkages(&all), BTreeSet::from([0, 1, 2, 4, 5].map(|at| ids[at].as_str())));
    }

    #[test]
    fn a_shrinkage_is_found_again_after_the_other_backups_are_gone() {
        let ids = ids(0..9);
        let sizes = ids.iter().zip([90, 100, 100, 60, 3, 3, 3, 60, 70]);
        let mut all = Vec::from_iter(sizes.map(|(id, pins)| Finished { pins: Some(pins), ..complete(id) }));
        let expected = BTreeSet::from_iter(ids[2..5].iter().map(String::as_str));
        assert_eq!(around_shrinkages(&all), expected);

        all.retain(|it| expected.contains(it.id) || it.id == ids[8]);

        assert_eq!(around_shrinkages(&all), expected);
    }
}
