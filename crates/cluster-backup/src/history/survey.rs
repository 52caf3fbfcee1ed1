//! Compares a location with the records: whose it is, and what has vanished from it.

use super::{History, MADE, Made, Memory, Remembered, Survey};
use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::manifest::{self, Flaw, STARTED, Stored, time_of};
use crate::pack;
use cluster_types::backup::{Backup, BackupState};
use cluster_types::{PeerId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

impl<M: Memory> History<M> {
    /// Lists the backups. A job writes its record before its first object and after its manifest, and removes it before them. So
    /// one that runs meanwhile looks neither foreign nor vanished.
    pub(crate) async fn survey(&self, bucket: &Bucket) -> Result<Survey> {
        let before = self.read().await?;
        let mut backups = manifest::list(bucket).await?;
        let after = self.read().await?;
        let is_known = |id: &str| after.keys_of(id).next().is_some();
        let is_listed = |id: &str| backups.iter().any(|backup| backup.id == id && backup.manifest.is_some());
        let latest = backups.iter().rfind(|backup| backup.manifest.is_some() && is_known(&backup.id));
        let latest = latest.map(|it| after.as_latest(&it.id, it.sequence()));
        let mut latest = match latest {
            // A move can bring the packs first, and the folder of the backups can be lost before it.
            None if after.last_finished(&self.place).is_none() => {
                let packs = pack::list(bucket, pack::FOLDER, pack::SUFFIX).await?;
                after.latest_among(packs.keys().filter_map(|name| pack::job_of(name))).unwrap_or_default()
            }
            latest => latest.unwrap_or_default(),
        };
        let mut places = self.own_places(&after);
        places.extend(latest.places.iter().filter(|place| **place != self.place).cloned());
        if latest.places.contains(&self.place) {
            latest.places = vec![self.place.clone()];
        }
        let vanished = places.iter().flat_map(|place| {
            let mut made = before.made(place);
            made.retain(|(id, made)| latest.counts(place, made) && after.places_of(id).contains(place));
            made.into_iter().filter(|(id, made)| made.pins_incomplete.is_some() && !is_listed(id))
        });
        let vanished = BTreeSet::from_iter(vanished.map(|(id, made)| (made.sequence, id)));
        let vanished = Vec::from_iter(vanished.into_iter().map(|(sequence, id)| (id.to_owned(), sequence)));
        for backup in backups.iter_mut().filter(|backup| vanished.iter().any(|(id, _)| *id == backup.id)) {
            backup.manifest = Some(Err(Flaw::Missing));
        }
        let is_inherited = |backup: &Stored| {
            self.inherited.is_some_and(|at| at.trunc_secs() == backup.summary().started_at.trunc_secs())
        };
        let is_owned = |id: &str| after.has_made(id) || after.places_of(id).iter().any(|place| self.is_own(place));
        let mut claims = Vec::from_iter(&backups);
        claims.retain(|backup| !after.records_of(&backup.id).any(|made| made.is_tentative));
        let is_ours = match claims.last() {
            // A takeover that has written nothing has only found it.
            Some(latest) if latest.sequence() > 0 => after.has_made(&latest.id),
            _ => {
                claims.iter().all(|backup| backup.manifest.is_none())
                    || claims.iter().any(|backup| is_inherited(backup) || is_owned(&backup.id))
            }
        };
        let foreign = claims.last().filter(|_| !is_ours).map(|backup| backup.id.clone());
        // Of all places, because the backups of another one can be copied here later.
        let remembered = after.below::<Made>(MADE).map(|(_, made)| made.sequence).max();
        let next_sequence = backups.last().map(Stored::sequence).max(remembered).unwrap_or(0) + 1;
        let series = latest.series.or_else(|| after.made(&self.place).pop().map(|(_, made)| made.series));
        let series = series.unwrap_or(next_sequence);
        Ok(Survey { backups, vanished, foreign, next_sequence, series, places, latest })
    }
}

impl Survey {
    /// Those of its backups that checks have found damaged.
    pub(crate) fn damaged(&self, remembered: &Remembered) -> Vec<String> {
        let is_listed = |id: &str| self.backups.iter().any(|backup| backup.id == id);
        Vec::from_iter(remembered.damaged_at(&self.places[0], is_listed))
    }

    /// Tells the job of a damaged backup that no check has found yet.
    pub(crate) fn note_damage(&self, job: &Job, remembered: &Remembered) {
        let mut known = self.damaged(remembered);
        known.extend(self.vanished.iter().map(|(id, _)| id.clone()));
        let is_new = |it: &&Stored| it.summary().state == BackupState::Damaged && !known.contains(&it.id);
        if let Some(backup) = self.backups.iter().find(is_new) {
            job.met_damage(format!("the backup {} is damaged", backup.id));
        }
    }

    /// All backups in their order. Those that have vanished are damaged.
    pub(crate) fn summaries(&self) -> Vec<Backup> {
        let is_listed = |id: &String| self.backups.iter().any(|backup| backup.id == *id);
        let gone = self.vanished.iter().filter(|(id, _)| !is_listed(id)).map(|(id, sequence)| {
            let backup = Stored { id: id.clone(), objects: BTreeMap::new(), manifest: Some(Err(Flaw::Missing)) };
            (*sequence, backup.summary())
        });
        let mut all = Vec::from_iter(self.backups.iter().map(|it| (it.sequence(), it.summary())).chain(gone));
        all.sort_by_key(|(sequence, _)| *sequence);
        all.into_iter().map(|(_, backup)| backup).collect()
    }

    pub(crate) fn is_ours(&self) -> bool {
        self.foreign.is_none()
    }

    pub(crate) async fn check_is_ours(&self, bucket: &Bucket) -> Result<()> {
        let Some(latest) = &self.foreign else { return Ok(()) };
        let started = bucket.get(&manifest::path(latest, STARTED)).await.ok().flatten().unwrap_or_default();
        let peer = str::from_utf8(&started).ok().and_then(|text| text.parse::<PeerId>().ok());
        Err(Error::Invalid(format!(
            "{} belongs to another cluster: this one has not made its latest backup, {}{}. Choose another location. If that \
             cluster is gone, or this one has lost its datastore, restore what you need, and run `ipfs-cluster-ctl backup create \
             --take-over`",
            bucket.location,
            latest,
            peer.map(|peer| format!(", which is from the peer {peer}")).unwrap_or_default()
        )))
    }

    /// The vanished backups that a restore would have chosen instead of this one: by the order, or by the dates until a time.
    pub(crate) fn vanished_after(&self, backup: &Stored, until: Option<Timestamp>) -> impl Iterator<Item = &String> {
        let is_later = move |(id, sequence): &&(String, u64)| match until {
            Some(until) => *id > backup.id && time_of(id).is_some_and(|time| time <= until),
            None => *sequence > backup.sequence(),
        };
        self.vanished.iter().filter(is_later).map(|(id, _)| id)
    }
}
