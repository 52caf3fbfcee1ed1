//! Reads the records of the backups.

use super::{AT, Checked, Kind, Latest, MADE, Made, Plan, RESTORE, RESTORE_OF, Remembered, key_at};
use crate::manifest::time_of;
use cluster_types::Timestamp;
use cluster_types::backup::Restorable;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;

impl Remembered {
    /// The backups at a location, the oldest first.
    pub(crate) fn made<'a>(&'a self, place: &str) -> Vec<(&'a str, Made)> {
        let of_place = |(key, made): (&'a str, Made)| Some((key.strip_suffix(place)?.strip_suffix('/')?, made));
        let mut all = Vec::from_iter(self.below(MADE).filter_map(of_place));
        all.sort_by_key(|(_, made)| made.sequence);
        all
    }

    /// When the last finished backup began, and how many of its pins lack content.
    pub(crate) fn last_finished(&self, place: &str) -> Option<(Timestamp, u64)> {
        self.made(place).into_iter().rev().find_map(|(id, made)| time_of(id).zip(made.pins_incomplete))
    }

    /// When the last finished backup began that was not early.
    pub(crate) fn last_regular(&self, place: &str) -> Option<Timestamp> {
        let is_regular = |made: &Made| made.pins_incomplete.is_some() && !made.is_early;
        self.made(place).into_iter().rfind(|(_, made)| is_regular(made)).and_then(|(id, _)| time_of(id))
    }

    pub(crate) fn upkeep(&self, place: &str) -> Option<Timestamp> {
        self.get(&key_at(place, "upkeep"))
    }

    /// When the last complete backup began.
    pub(crate) fn last_complete(&self, place: &str) -> Option<Timestamp> {
        let is_complete = |made: &Made| made.pins_incomplete == Some(0) && !made.is_incomplete;
        self.made(place).into_iter().rfind(|(_, made)| is_complete(made)).and_then(|(id, _)| time_of(id))
    }

    /// All plans, by their places.
    pub(crate) fn plans(&self) -> impl Iterator<Item = (&str, Plan)> {
        self.below(AT).filter_map(|(key, plan)| Some((key.strip_suffix("/plan")?, plan)))
    }

    pub(crate) fn plan(&self, place: &str) -> Option<Plan> {
        self.get(&key_at(place, "plan"))
    }

    pub(crate) fn checked(&self, place: &str) -> Option<Checked> {
        self.get(&key_at(place, "checked"))
    }

    pub(crate) fn vanished(&self, place: &str) -> Vec<String> {
        self.get(&key_at(place, "vanished")).unwrap_or_default()
    }

    /// The last check of each place.
    pub(crate) fn checks(&self) -> impl Iterator<Item = Checked> {
        self.below(AT).filter(|(key, _)| key.ends_with("/checked")).map(|(_, checked)| checked)
    }

    /// The backups that the last check at a place has found damaged, and those of its location that a later one has, at any place.
    pub(crate) fn damaged_at(&self, place: &str, is_there: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let own = self.checked(place).unwrap_or_default();
        let later = self.checks().filter(|other| other.number >= own.number).flat_map(|other| other.damaged);
        later.filter(|id| is_there(id)).chain(own.damaged).collect()
    }

    pub(crate) fn suspects(&self, place: &str) -> BTreeSet<String> {
        self.get(&key_at(place, "suspect")).unwrap_or_default()
    }

    /// Those of all places. No two locations have packs with the same name, unless one is a copy.
    pub(crate) fn all_suspects(&self) -> BTreeSet<String> {
        self.below::<Vec<String>>(AT)
            .filter(|(key, _)| key.ends_with("/suspect"))
            .flat_map(|(_, packs)| packs)
            .collect()
    }

    pub(crate) fn failure(&self, place: &str, kind: Kind) -> Option<String> {
        self.get(&key_at(place, kind.name()))
    }

    /// Whether the backups have the content of a pin without a copy.
    pub(crate) fn has_restorable(&self) -> bool {
        self.0.contains_key(Restorable::KEY)
    }

    pub(crate) fn restore(&self) -> Option<Timestamp> {
        self.get(RESTORE)
    }

    /// The backup of a restore that has not ended. Later ones can lack its pins.
    pub(crate) fn restore_of(&self) -> Option<String> {
        self.get(RESTORE_OF)
    }

    /// Where the cluster has finished its latest backup, by the dates.
    pub(super) fn latest_place(&self) -> Option<String> {
        let finished = self.below::<Made>(MADE).filter(|(_, made)| made.pins_incomplete.is_some());
        Some(finished.last()?.0.rsplit_once('/')?.1.to_owned())
    }

    /// The last finished backup at a place.
    pub(super) fn last_made(&self, place: &str) -> Option<Made> {
        self.made(place).into_iter().map(|(_, made)| made).rfind(|made| made.pins_incomplete.is_some())
    }

    /// Of these places, the first that has the latest finished backup.
    pub(crate) fn latest_of<'a>(&self, places: &'a [String]) -> Option<&'a String> {
        let numbered = places.iter().rev().filter_map(|place| Some((self.last_made(place)?.sequence, place)));
        numbered.max_by_key(|(sequence, _)| *sequence).map(|(_, place)| place)
    }

    pub(super) fn has_made(&self, id: &str) -> bool {
        self.records_of(id).any(|made| !made.is_found)
    }

    /// The latest finished one of these backups.
    pub(super) fn latest_among<'a>(&self, ids: impl Iterator<Item = &'a str>) -> Option<Latest> {
        let finished = |id| Some((self.records_of(id).find(|made| made.pins_incomplete.is_some())?.sequence, id));
        ids.filter_map(finished).max().map(|(sequence, id)| self.as_latest(id, sequence))
    }

    pub(super) fn as_latest(&self, id: &str, sequence: u64) -> Latest {
        Latest { sequence, series: self.records_of(id).map(|made| made.series).next(), places: self.places_of(id) }
    }

    pub(super) fn records_of(&self, id: &str) -> impl Iterator<Item = Made> {
        self.keys_of(id).filter_map(|key| self.get(key))
    }

    pub(super) fn places_of(&self, id: &str) -> Vec<String> {
        self.keys_of(id).filter_map(|key| Some(key.rsplit_once('/')?.1.to_owned())).collect()
    }

    /// The records of a backup. Peers can reach one location as several places.
    pub(super) fn keys_of(&self, id: &str) -> impl Iterator<Item = &String> {
        let prefix = format!("{MADE}{id}/");
        self.0.range(prefix.clone()..).map(|(key, _)| key).take_while(move |key| key.starts_with(&prefix))
    }

    pub(super) fn get<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_slice(self.0.get(key)?).ok()
    }

    pub(super) fn below<T: DeserializeOwned>(&self, prefix: &'static str) -> impl Iterator<Item = (&str, T)> {
        self.0
            .iter()
            .filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, serde_json::from_slice(value).ok()?)))
    }
}
