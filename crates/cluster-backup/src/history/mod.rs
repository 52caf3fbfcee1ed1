//! What the cluster remembers of its backups, in its records. A location belongs to the cluster that has begun its latest
//! backup. So a copy of a cluster loses it as soon as one of the two makes a backup, and a takeover is just a backup.
//!
//! ```text
//! backup/made/ID/PLACE         a backup that the cluster has begun, finished or found at its first one, until it is pruned
//! backup/at/PLACE/plan         the schedule of a location, so that all members notice if its peer is gone
//! backup/at/PLACE/upkeep       when the last check and prune of the schedule began that have both ended
//! backup/at/PLACE/checked      the result of the last check
//! backup/at/PLACE/vanished     the IDs of finished backups that the location lacks
//! backup/at/PLACE/suspect      the packs that jobs have found damaged since the last backup. The next one retires them
//! backup/at/PLACE/failed/JOB   the error of the last job of a kind. That of a check also stands for damage that awaits one
//! backup/restore               when a restore of everything began that has not ended
//! backup/restore-of            the ID of its backup
//! backup/restorable            the pins without a copy whose content the backups have
//! ```
//!
//! All values are JSON. PLACE is a hash of how a peer's configuration names a location. An endpoint from the variables or the files of
//! AWS is no part of it, because by these each peer can reach one bucket at its own server. Places with a record of the same latest backup stand for
//! the same location, and each backup carries their records over to its own. From then on, those count for the location. The
//! older ones stay at their place, because it can be a copy that still has the backups. So a job changes another place only
//! while a backup of that one is running in its location. A location and its copies are one *series*: only a backup of the same
//! series can outdate a record.
//!
//! Only a folder that turns from a key of one peer into a setting, or back, [takes](History::take_from_former) the results of its jobs along.
//! Otherwise the result of a check is never carried over. What it has found counts at other places too, until these have made a later one.

mod remembered;
mod survey;

use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::manifest::{self, EARLY, MANIFEST, Stored};
use cluster_types::account::{RecordEdits, Records};
use cluster_types::backup::{Backup, BackupState, Restorable};
use cluster_types::{GoDuration, PeerId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const PREFIX: &str = "backup/";
const MADE: &str = "backup/made/";
const AT: &str = "backup/at/";
const RESTORE: &str = "backup/restore";
const RESTORE_OF: &str = "backup/restore-of";

/// The most backups of a location that are remembered. Each report of health reads them.
const MADE_MAX: usize = 1_000;

/// The most suspect packs of a location that are remembered. A check finds the others.
pub(crate) const SUSPECTS_MAX: usize = 1_000;

/// The most records in one change of the consensus.
const EDITS_MAX: usize = 256;

/// Where the records are.
pub(crate) trait Memory {
    async fn read(&self) -> Result<Records>;

    /// They are durable when this returns.
    async fn write(&self, edits: RecordEdits) -> Result<()>;
}

/// The records, as one peer uses them for one location.
pub(crate) struct History<M> {
    pub(crate) memory: M,
    pub(crate) me: PeerId,
    pub(crate) place: String,
    /// Another one under which this peer can have known the same location.
    pub(crate) former: Option<String>,
    /// When the last backup of version 1 began that this peer has made there.
    pub(crate) inherited: Option<Timestamp>,
}

/// The records at one moment.
#[derive(Default)]
pub(crate) struct Remembered(Records);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Made {
    sequence: u64,
    /// The number of the first backup that the cluster has made in its location, or in the original of that.
    #[serde(default)]
    series: u64,
    /// `None` while it is unfinished.
    pub(crate) pins_incomplete: Option<u64>,
    /// It can also be incomplete because it lacks the keys or the files of a member.
    #[serde(default)]
    is_incomplete: bool,
    /// The cluster has only found it. That gives it no other copy of the location.
    #[serde(default)]
    is_found: bool,
    /// It has yet to look for a [rival](History::rival), so it gives the cluster no claim to its location.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_tentative: bool,
    /// Only damage has made it due.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_early: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) location: String,
    /// The peer that has written this.
    pub(crate) peer: PeerId,
    pub(crate) interval: GoDuration,
    pub(crate) check_interval: GoDuration,
    /// Since when the cluster has had both a schedule and something to back up.
    pub(crate) since: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checked {
    /// The backups that have lost something.
    pub(crate) damaged: Vec<String>,
    /// The first damaged packs. The next check reads them again, also if their marks are lost.
    pub(crate) packs: BTreeSet<String>,
    /// The last pack that was read in this round. Empty: the next round begins. A round goes from the new packs to the old ones, or a
    /// growing location would never let it end.
    pub(crate) before: String,
    /// When the last round ended.
    pub(crate) completed_at: Option<Timestamp>,
    /// It is above those of all checks that had ended when this one began, at any place.
    pub(crate) number: u64,
    /// The backups have come from another place, so this can be a copy that nobody has read. The next check reads all of it.
    pub(crate) is_unread_copy: bool,
    /// The number of the latest backup that a check of everything has seen here.
    pub(crate) covered: u64,
}

/// The kinds of jobs whose failure is remembered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Backup,
    Prune,
    Check,
    /// The part of a backup that saves keys and files.
    Nodes,
}

/// A location, compared with the records.
pub(crate) struct Survey {
    /// The oldest first. One that is known to be finished, and has no manifest, is damaged.
    pub(crate) backups: Vec<Stored>,
    /// The finished backups that have no manifest any more, with their numbers.
    pub(crate) vanished: Vec<(String, u64)>,
    /// The latest backup, if another cluster has made it.
    foreign: Option<String>,
    next_sequence: u64,
    series: u64,
    /// The places under which the records know this location, that of this peer first.
    places: Vec<String>,
    latest: Latest,
}

/// The latest finished backup at a location that the cluster knows.
#[derive(Default)]
struct Latest {
    sequence: u64,
    series: Option<u64>,
    /// Those that have a record of it. If that of this peer has one, it has carried over the others, and is the only one.
    places: Vec<String>,
}

impl Latest {
    /// Whether a record is about the location as it is now.
    fn counts(&self, place: &String, made: &Made) -> bool {
        made.sequence >= self.sequence || self.places.contains(place) || Some(made.series) != self.series
    }
}

impl Made {
    fn finished(backup: &Backup, sequence: u64, series: u64) -> Self {
        let is_incomplete = backup.state == BackupState::Incomplete;
        Self { pins_incomplete: Some(backup.pins_incomplete), is_incomplete, ..Self::running(sequence, series) }
    }

    /// `None` unless the backup has an intact manifest.
    fn found(backup: &Stored, series: u64) -> Option<Self> {
        let made = Self::finished(&backup.summary(), backup.intact_manifest()?.sequence, series);
        Some(Self { is_found: true, is_early: backup.objects.contains_key(EARLY), ..made })
    }

    fn running(sequence: u64, series: u64) -> Self {
        Self {
            sequence,
            series,
            pins_incomplete: None,
            is_incomplete: false,
            is_found: false,
            is_tentative: false,
            is_early: false,
        }
    }
}

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Backup, Self::Prune, Self::Check, Self::Nodes];

    fn name(self) -> &'static str {
        match self {
            Self::Backup => "failed/backup",
            Self::Prune => "failed/prune",
            Self::Check => "failed/check",
            Self::Nodes => "failed/nodes",
        }
    }
}

impl<M: Memory> History<M> {
    pub(crate) async fn read(&self) -> Result<Remembered> {
        self.memory.read().await.map(Remembered)
    }

    /// The place of this peer first, and those that have a record of its last backup. The former place counts too, unless both have
    /// backups: then those show whether they are the same.
    pub(crate) fn own_places(&self, remembered: &Remembered) -> Vec<String> {
        let made = remembered.made(&self.place);
        let last = made.iter().rfind(|(_, made)| made.pins_incomplete.is_some());
        let former = self.former.clone().filter(|former| last.is_none() || remembered.last_finished(former).is_none());
        let others = last.into_iter().flat_map(|(id, _)| remembered.places_of(id)).chain(former);
        [self.place.clone()].into_iter().chain(others.filter(|place| *place != self.place)).collect()
    }

    /// Those, and the place that has continued the backups. Until the next one here, its records are the newer ones.
    pub(crate) fn reported_places(&self, remembered: &Remembered) -> Vec<String> {
        let mut places = self.own_places(remembered);
        let later = match remembered.last_made(&self.place) {
            // Until its first backup, a location can be the previous one at another address.
            None => remembered.latest_place(),
            Some(own) => {
                let is_later = |made: &Made| {
                    made.pins_incomplete.is_some() && made.series == own.series && made.sequence > own.sequence
                };
                let later = remembered.below::<Made>(MADE).filter(|(_, made)| is_later(made));
                later.max_by_key(|(_, made)| made.sequence).and_then(|(key, _)| Some(key.rsplit_once('/')?.1.into()))
            }
        };
        places.extend(later);
        places
    }

    /// Whether the cluster knows of a finished backup at this location.
    pub(crate) async fn has_finished_any(&self) -> Result<bool> {
        let remembered = self.read().await?;
        let has_any = |place: &String| remembered.last_finished(place).is_some();
        Ok(self.inherited.is_some() || self.own_places(&remembered).iter().any(has_any))
    }

    /// Moves the results of jobs here from the former place, if that is this location. Call this before a job that replaces any.
    pub(crate) async fn take_from_former(&self) -> Result<()> {
        let Some(former) = &self.former else { return Ok(()) };
        let names = ["checked"].into_iter().chain(problem_names());
        let remembered = self.read().await?;
        let found = Vec::from_iter(names.filter_map(|name| Some((name, remembered.0.get(&key_at(former, name))?))));
        let both = remembered.last_made(former).zip(remembered.last_made(&self.place));
        if found.is_empty() || both.is_some_and(|(one, other)| one.series != other.series) {
            return Ok(());
        }
        let own = found.iter().map(|(name, value)| (key_at(&self.place, name), Some((*value).clone())));
        let mut edits = BTreeMap::from_iter(own.filter(|(key, _)| !remembered.0.contains_key(key)));
        let checks = Vec::from_iter([former, &self.place].into_iter().filter_map(|place| remembered.checked(place)));
        let is_unread_copy = checks.iter().any(|it| it.is_unread_copy);
        let last = checks.into_iter().max_by_key(|it| it.number).map(|it| Checked { is_unread_copy, ..it });
        edits.extend([edit(key_at(&self.place, "checked"), last)]);
        edits.extend([self.suspects(&remembered.suspects(former) | &remembered.suspects(&self.place))]);
        self.change(edits.into_iter().chain(found.iter().map(|(name, _)| (key_at(former, name), None))).collect()).await
    }

    /// Returns the number of the backup. One that takes over accepts the loss of the vanished ones. It adopts the others, as does the
    /// first one at a place, so that their loss is noticed too.
    pub(crate) async fn begin(&self, id: &str, survey: &Survey, takes_over: bool) -> Result<u64> {
        let Survey { next_sequence: sequence, series, .. } = *survey;
        let made = Made { is_tentative: true, ..Made::running(sequence, series) };
        if takes_over {
            // Only here: another place can be a copy of this one, which has them.
            let lost = survey.vanished.iter().map(|(id, _)| (self.key_of(id), None));
            self.change(lost.collect()).await?;
        }
        let remembered = self.read().await?;
        // In the order of the keys, so that an interruption leaves no outdated record next to that of the latest backup.
        let mut edits = BTreeMap::from([edit(self.key_of(id), Some(made))]);
        // One that has overlapped with a backup at another place was not carried over.
        let is_listed = |id: &str| survey.backups.iter().any(|backup| backup.id == id);
        let mut outdated = remembered.made(&self.place);
        outdated.retain(|(id, made)| !survey.latest.counts(&self.place, made) && !is_listed(id));
        edits.extend(outdated.into_iter().map(|(id, _)| (self.key_of(id), None)));
        for place in survey.places[1..].iter().filter(|_| !takes_over) {
            for (id, made) in remembered.made(place).into_iter().filter(|(_, made)| survey.latest.counts(place, made)) {
                edits.extend(made.pins_incomplete.is_some().then(|| edit(self.key_of(id), Some(made))));
            }
        }
        if takes_over || remembered.last_finished(&self.place).is_none() {
            for backup in survey.backups.iter().rev().take(MADE_MAX) {
                let found = Made::found(backup, series);
                let is_found = !remembered.has_made(&backup.id);
                edits.extend(found.map(|made| edit(self.key_of(&backup.id), Some(Made { is_found, ..made }))));
            }
        }
        edits.extend([self.vanished(if takes_over { &[] } else { &survey.vanished })]);
        let mut checked = remembered.checked(&self.place);
        // Another disk, or an older copy, can have taken the place of the one that was checked.
        let is_replaced = checked.is_some()
            && survey.backups.iter().any(|backup| backup.intact_manifest().is_some())
            && (!survey.is_ours() || survey.vanished.iter().any(|(_, lost)| *lost > survey.latest.sequence));
        if is_replaced
            || self.can_be_copy(survey) && checked.as_ref().is_none_or(|it| it.covered < survey.latest.sequence)
        {
            checked.get_or_insert_default().is_unread_copy = true;
        }
        let is_lost = |id: &String| takes_over && survey.vanished.iter().any(|(lost, _)| lost == id);
        let checked =
            checked.map(|it| Checked { damaged: it.damaged.into_iter().filter(|id| !is_lost(id)).collect(), ..it });
        edits.extend([edit(key_at(&self.place, "checked"), checked)]);
        // Nothing else would ever end the problems of a place without backups.
        for place in survey.places[1..].iter().filter(|place| remembered.last_finished(place).is_none()) {
            edits.extend(problem_names().map(|name| (key_at(place, name), None)));
        }
        let suspects = survey.places.iter().flat_map(|place| remembered.suspects(place));
        edits.extend([self.suspects(suspects.collect())]);
        self.change(Vec::from_iter(edits)).await.map(|()| sequence)
    }

    /// A backup that another cluster has begun since the survey. Each looks after it has announced its own, so one sees the other.
    pub(crate) async fn rival(&self, bucket: &Bucket, survey: &Survey) -> Result<Option<String>> {
        let last = survey.backups.last().map_or(0, Stored::sequence);
        let listed = manifest::list_objects(bucket).await?;
        let remembered = self.read().await?;
        let mut all = listed.into_iter().map(|(id, objects)| Stored { id, objects, manifest: None });
        Ok(all.find(|backup| backup.sequence() > last && !remembered.has_made(&backup.id)).map(|backup| backup.id))
    }

    /// Call this when the backup has no rival.
    pub(crate) async fn claim(&self, id: &str, survey: &Survey) -> Result<()> {
        self.change(vec![edit(self.key_of(id), Some(Made::running(survey.next_sequence, survey.series)))]).await
    }

    /// Also forgets the earlier attempts, and the oldest backups beyond the limit.
    pub(crate) async fn finish(&self, backup: &Backup, survey: &Survey, is_early: bool) -> Result<()> {
        let sequence = survey.next_sequence;
        let made = Made { is_early, ..Made::finished(backup, sequence, survey.series) };
        let remembered = self.read().await?;
        let all = remembered.made(&self.place);
        let is_over = |(at, (_, made)): &(usize, &(&str, Made))| {
            made.sequence < sequence && (made.pins_incomplete.is_none() || at + MADE_MAX < all.len())
        };
        let over = all.iter().enumerate().filter(is_over).map(|(_, (id, _))| (self.key_of(id), None));
        self.change([edit(self.key_of(&backup.id), Some(made))].into_iter().chain(over).collect()).await
    }

    /// Fails if only other places have the records of the location. They would miss what is removed, or be a copy that still has it.
    pub(crate) fn check_has_records(&self, survey: &Survey) -> Result<()> {
        if !self.can_be_copy(survey) {
            return Ok(());
        }
        Err(Error::Invalid(
            "nothing was pruned, because the latest backup was made at another path or endpoint, and this can be a copy (run \
             `ipfs-cluster-ctl backup create` first, or prune at the peer that has made it)"
                .into(),
        ))
    }

    /// Call this before a backup is removed, and again after it. Returns the records as they were.
    pub(crate) async fn forget(&self, id: &str, survey: &Survey) -> Result<RecordEdits> {
        let remembered = self.read().await?;
        let without_it = |mut all: Vec<String>| {
            all.retain(|other| other != id);
            all
        };
        let checked = remembered.checked(&self.place).map(|it| Checked { damaged: without_it(it.damaged), ..it });
        let vanished = Some(without_it(remembered.vanished(&self.place))).filter(|all| !all.is_empty());
        let mut places = Vec::from_iter(survey.places.iter().filter(|place| self.is_own(place)).cloned());
        // A place whose backup is running here is this location, and has carried the records over.
        let running =
            survey.backups.iter().filter(|it| it.manifest.is_none() && it.sequence() > survey.latest.sequence);
        places.extend(running.flat_map(|backup| remembered.places_of(&backup.id)));
        let mut edits = Vec::from_iter(places.iter().map(|place| (made_key(id, place), None)));
        edits.extend([edit(key_at(&self.place, "checked"), checked), edit(key_at(&self.place, "vanished"), vanished)]);
        let before = Vec::from_iter(edits.iter().map(|(key, _)| (key.clone(), remembered.0.get(key).cloned())));
        self.change(edits).await.map(|()| before)
    }

    /// Records those of the backups that stay which an interrupted prune has forgotten, so that their loss is noticed again.
    pub(crate) async fn adopt(&self, bucket: &Bucket, kept: &[&Stored], survey: &Survey) -> Result<()> {
        let remembered = self.read().await?;
        let is_forgotten = |backup: &&&Stored| !remembered.places_of(&backup.id).iter().any(|place| self.is_own(place));
        let forgotten = kept.iter().rev().take(MADE_MAX).filter(is_forgotten);
        let found =
            Vec::from_iter(forgotten.filter_map(|backup| Some((&backup.id, Made::found(backup, survey.series)?))));
        if found.is_empty() {
            return Ok(());
        }
        self.change(found.iter().map(|(id, made)| edit(self.key_of(id), Some(made))).collect()).await?;
        // The other prune can still be running. If it removes the backup after this list, it forgets it again.
        let listed = manifest::list_objects(bucket).await?;
        for (id, _) in found {
            if !listed.get(id).is_some_and(|objects| objects.contains_key(MANIFEST)) {
                self.forget(id, survey).await?;
            }
        }
        Ok(())
    }

    /// Undoes [`forget`](Self::forget), for a backup that could not be removed.
    pub(crate) async fn remember_again(&self, records: RecordEdits) -> Result<()> {
        self.change(records).await
    }

    pub(crate) async fn set_checked(&self, checked: &Checked, survey: &Survey) -> Result<()> {
        let mut checked = checked.clone();
        checked.damaged.drain(..checked.damaged.len().saturating_sub(MADE_MAX));
        self.change(vec![edit(key_at(&self.place, "checked"), Some(checked)), self.vanished(&survey.vanished)]).await
    }

    pub(crate) async fn change_suspects(&self, change: impl FnOnce(&mut BTreeSet<String>)) -> Result<()> {
        let mut packs = self.read().await?.suspects(&self.place);
        change(&mut packs);
        self.change(vec![self.suspects(packs)]).await
    }

    pub(crate) async fn set_failure(&self, kind: Kind, error: Option<String>) -> Result<()> {
        self.change(vec![edit(key_at(&self.place, kind.name()), error)]).await
    }

    /// The next check replaces this by its verdict. A place without backups can be the latest one at another address, and is
    /// forgotten when the location returns there.
    pub(crate) async fn await_check(&self, damage: &str) -> Result<()> {
        let problem = format!("the backups have damage: {damage} (run `ipfs-cluster-ctl backup verify`)");
        let remembered = self.read().await?;
        let original = remembered.latest_place().filter(|_| remembered.last_made(&self.place).is_none());
        let places = [self.place.clone()].into_iter().chain(original.filter(|place| !self.is_own(place)));
        self.change(places.map(|place| edit(key_at(&place, Kind::Check.name()), Some(&problem))).collect()).await
    }

    pub(crate) async fn set_plan(&self, place: &str, plan: Option<Plan>) -> Result<()> {
        self.change(vec![edit(key_at(place, "plan"), plan)]).await
    }

    pub(crate) async fn set_upkeep(&self, begun: Timestamp) -> Result<()> {
        self.change(vec![edit(key_at(&self.place, "upkeep"), Some(begun))]).await
    }

    pub(crate) async fn set_restore(&self, begun: Option<(Timestamp, &str)>) -> Result<()> {
        let (at, id) = begun.unzip();
        self.change(vec![edit(RESTORE.into(), at), edit(RESTORE_OF.into(), id)]).await
    }

    pub(crate) async fn set_restorable(&self, found: Restorable) -> Result<()> {
        self.change(vec![edit(Restorable::KEY.into(), Some(found).filter(|found| found.pins > 0))]).await
    }

    /// Whether only other places have a record of the latest backup.
    fn can_be_copy(&self, survey: &Survey) -> bool {
        let places = &survey.latest.places;
        !places.is_empty() && !places.iter().any(|place| self.is_own(place))
    }

    fn is_own(&self, place: &str) -> bool {
        self.place == place || self.former.as_deref() == Some(place)
    }

    fn key_of(&self, id: &str) -> String {
        made_key(id, &self.place)
    }

    fn suspects(&self, packs: BTreeSet<String>) -> (String, Option<Vec<u8>>) {
        let packs = Vec::from_iter(packs.into_iter().take(SUSPECTS_MAX));
        edit(key_at(&self.place, "suspect"), Some(packs).filter(|packs| !packs.is_empty()))
    }

    fn vanished(&self, all: &[(String, u64)]) -> (String, Option<Vec<u8>>) {
        let ids = Vec::from_iter(all.iter().map(|(id, _)| id));
        edit(key_at(&self.place, "vanished"), Some(ids).filter(|ids| !ids.is_empty()))
    }

    /// Writes only what differs.
    async fn change(&self, mut edits: RecordEdits) -> Result<()> {
        let records = self.memory.read().await?;
        edits.retain(|(key, value)| records.get(key) != value.as_ref());
        for edits in edits.chunks(EDITS_MAX) {
            self.memory.write(edits.to_vec()).await?;
        }
        Ok(())
    }
}

/// The records of a place that stand for problems, next to the result of its check.
fn problem_names() -> impl Iterator<Item = &'static str> {
    ["suspect", "vanished"].into_iter().chain(Kind::ALL.map(Kind::name))
}

fn made_key(id: &str, place: &str) -> String {
    format!("{MADE}{id}/{place}")
}

fn key_at(place: &str, name: &str) -> String {
    format!("{AT}{place}/{name}")
}

fn edit(key: String, value: Option<impl Serialize>) -> (String, Option<Vec<u8>>) {
    (key, value.map(|value| serde_json::to_vec(&value).expect("a record has only numbers and texts")))
}
