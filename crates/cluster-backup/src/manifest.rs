//! The folder of one backup, `backups/ID`: the export of the pinset and the records, in files of a limited size, and the
//! manifest. The manifest is written last and removed first, so a backup exists as long as it does.

use crate::bucket::{Bucket, Listed, SMALL_AT_ONCE};
use crate::encryption::Key;
use crate::error::{Error, Result};
use crate::job::Job;
use bytes::Bytes;
use cluster_types::backup::{Backup, BackupState};
use cluster_types::{PeerId, StateEntry, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const VERSION: u32 = 2;
pub(crate) const MANIFEST: &str = "manifest.json";
/// It has the ID of the peer, and tells a prune that the backup may be running.
pub(crate) const STARTED: &str = "started";
/// The beginning of the name of an empty file. The number after it orders the backups, also those without a manifest.
const SEQUENCE: &str = "sequence-";

/// An empty file in a backup that the schedule has made early, to replace damaged packs.
pub(crate) const EARLY: &str = "early";

/// The beginnings of the names of files: pins with all their content, the other pins, the whole and the other versions that these replace,
/// the blocks that the backup could not get, and records.
pub(crate) const PINS: &str = "pins-";
pub(crate) const INCOMPLETE: &str = "pins-incomplete-";
pub(crate) const VERSIONS: &str = "versions-";
pub(crate) const VERSIONS_INCOMPLETE: &str = "versions-incomplete-";
pub(crate) const ABSENT: &str = "absent-";
pub(crate) const RECORDS: &str = "records-";
/// The same for what [`nodes`](crate::nodes) have: keys and whole file systems, and what the backup lacks of them.
pub(crate) const NODES: &str = "nodes-";
pub(crate) const NODES_INCOMPLETE: &str = "nodes-incomplete-";

const FOLDER: &str = "backups";

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) version: u32,
    /// 0 in version 1, which lacks the fields that have a default.
    #[serde(default)]
    pub(crate) sequence: u64,
    pub(crate) pins: u64,
    pub(crate) pins_incomplete: u64,
    pub(crate) uploaded_bytes: u64,
    /// The size of its distinct blocks. Earlier builds count a shared block for each pin.
    #[serde(default)]
    pub(crate) content_bytes: Option<u64>,
    /// As they are stored.
    pub(crate) files: BTreeMap<String, Checksum>,
    /// The name of the key, if the location is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// Of the ID and all other fields: their SHA-256, or the tag of the key.
    #[serde(default)]
    pub(crate) digest: String,
}

/// Why the manifest of a finished backup cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Flaw {
    Missing,
    Damaged,
    Unreadable(String),
    /// It was written with another key than the peer has. One of the two can have none.
    OtherKey {
        is_encrypted: bool,
    },
    /// This program must not judge or change such a location.
    Newer(u32),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksum {
    bytes: u64,
    sha256: String,
}

/// A backup as it was found.
pub(crate) struct Stored {
    pub(crate) id: String,
    pub(crate) objects: BTreeMap<String, Listed>,
    /// `None`: it is unfinished.
    pub(crate) manifest: Option<Result<Manifest, Flaw>>,
}

impl Checksum {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self { bytes: bytes.len() as u64, sha256: hex::encode(digest(&SHA256, bytes)) }
    }
}

impl Manifest {
    /// With a key, only a manifest that was written with it counts.
    pub(crate) fn parse(bytes: &[u8], id: &str, key: Option<&Key>) -> Result<Self, Flaw> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let parsed = serde_json::from_slice::<Self>(bytes).ok();
        // First, so that a damaged version or name of the key does not stop all work at the location.
        if let Some(found) = &parsed
            && let sealed = found.clone().sealed(id, key)
            && sealed.digest == found.digest
        {
            return if sealed == *found { Ok(sealed) } else { Err(Flaw::Damaged) };
        }
        match (serde_json::from_slice(bytes), parsed) {
            (Ok(Versioned { version }), _) if version > VERSION => Err(Flaw::Newer(version)),
            (_, Some(found)) if found.key != key.map(Key::name) => {
                Err(Flaw::OtherKey { is_encrypted: found.key.is_some() })
            }
            (_, Some(found)) if found.version == 1 && key.is_none() && found.digest.is_empty() => Ok(found),
            _ => Err(Flaw::Damaged),
        }
    }

    /// Sets the version, the name of the key, and the digest.
    pub(crate) fn sealed(self, id: &str, key: Option<&Key>) -> Self {
        let bare = Self { version: VERSION, key: key.map(Key::name), digest: String::new(), ..self };
        let text = [id.as_bytes(), &serde_json::to_vec(&bare).expect("a manifest has only numbers and texts")].concat();
        Self { digest: key.map_or_else(|| Checksum::of(&text).sha256, |key| key.tag(&text)), ..bare }
    }
}

impl Stored {
    pub(crate) fn intact_manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()?.as_ref().ok()
    }

    /// 0 for a backup of version 1.
    pub(crate) fn sequence(&self) -> u64 {
        let named = || self.objects.keys().find_map(|file| file.strip_prefix(SEQUENCE)?.parse().ok());
        self.intact_manifest().map(|manifest| manifest.sequence).or_else(named).unwrap_or(0)
    }

    pub(crate) fn summary(&self) -> Backup {
        let started_at = time_of(&self.id).unwrap_or_default();
        let known = Backup { id: self.id.clone(), started_at, ..Backup::default() };
        let manifest = match &self.manifest {
            None => return known,
            Some(Err(_)) => return Backup { state: BackupState::Damaged, ..known },
            Some(Ok(manifest)) => manifest,
        };
        let has_size =
            |file: &str| self.objects.get(file).map(|it| it.size) == manifest.files.get(file).map(|it| it.bytes);
        let state = match self.lists().all(has_size) {
            true if self.was_complete() => BackupState::Complete,
            true => BackupState::Incomplete,
            false => BackupState::Damaged,
        };
        let Manifest { pins, pins_incomplete, uploaded_bytes, .. } = *manifest;
        Backup { state, pins, pins_incomplete, uploaded_bytes, ..known }
    }

    /// Whether its manifest says that it had everything.
    pub(crate) fn was_complete(&self) -> bool {
        self.intact_manifest().is_some_and(|it| it.pins_incomplete == 0) && self.files(NODES_INCOMPLETE).is_empty()
    }

    /// Whether the content of all pins in this file had never arrived. No other pins of a complete backup lack any.
    pub(crate) fn has_only_awaited(&self, file: &str) -> bool {
        file.starts_with(INCOMPLETE) && self.intact_manifest().is_some_and(|manifest| manifest.pins_incomplete == 0)
    }

    /// The files of all kinds.
    pub(crate) fn lists(&self) -> impl Iterator<Item = &str> {
        [PINS, VERSIONS, NODES, ABSENT, RECORDS].into_iter().flat_map(|kind| self.files(kind))
    }

    /// The files of a kind that it has, or should have.
    pub(crate) fn files(&self, kind: &str) -> BTreeSet<&str> {
        let named = self.manifest.iter().flatten().flat_map(|manifest| manifest.files.keys());
        self.objects.keys().chain(named).map(String::as_str).filter(|file| file.starts_with(kind)).collect()
    }

    /// Reads a file, and checks it if there is a manifest.
    pub(crate) async fn read(&self, bucket: &Bucket, file: &str) -> Result<Vec<StateEntry>> {
        match self.read_lines(bucket, file).await? {
            (entries, None) => Ok(entries),
            (_, Some(problem)) => Err(Error::damaged(path(&self.id, file), problem)),
        }
    }

    /// The valid lines of a file. Damage is reported.
    pub(crate) async fn salvage(&self, job: &Job, file: &str) -> Result<Vec<StateEntry>> {
        let (entries, problem) =
            job.unless_damaged(self.read_lines(&job.bucket, file).await).await?.unwrap_or_default();
        if let Some(problem) = problem {
            job.object_damaged(path(&self.id, file), format!("{problem}: only its valid lines are used")).await;
        }
        Ok(entries)
    }

    /// The valid lines of a file, and what is wrong with it.
    pub(crate) async fn read_lines(
        &self,
        bucket: &Bucket,
        file: &str,
    ) -> Result<(Vec<StateEntry>, Option<&'static str>)> {
        let name = path(&self.id, file);
        let stored = bucket.get(&name).await?.ok_or_else(|| Error::damaged(&name, "is missing"))?;
        let differs = self.intact_manifest().is_some_and(|it| it.files.get(file) != Some(&Checksum::of(&stored)));
        let plain = bucket.unseal(stored);
        let lines = Vec::from_iter(plain.bytes.split_inclusive(|byte| *byte == b'\n').map(parse_line));
        let is_invalid = plain.is_damaged || lines.iter().any(Option::is_none);
        let problem = differs.then_some("does not match its manifest").or(is_invalid.then_some("has an invalid line"));
        Ok((lines.into_iter().flatten().collect(), problem))
    }

    /// The error if it is finished, and its manifest cannot be used.
    pub(crate) fn check_manifest(&self) -> Result<()> {
        let name = path(&self.id, MANIFEST);
        match &self.manifest {
            None | Some(Ok(_)) => Ok(()),
            Some(Err(Flaw::Missing)) => Err(Error::damaged(name, "is missing")),
            Some(Err(Flaw::Unreadable(problem))) => Err(Error::Unreadable { name, problem: problem.clone() }),
            Some(Err(_)) => Err(Error::damaged(name, "is damaged, or was changed")),
        }
    }

    /// The same, also if it is unfinished.
    pub(crate) fn check_is_finished(&self) -> Result<()> {
        match self.manifest {
            None => Err(Error::damaged(path(&self.id, MANIFEST), "is missing, so the backup can lack pins")),
            Some(_) => self.check_manifest(),
        }
    }
}

/// Whether a file names content that a prune must keep.
pub(crate) fn has_roots(file: &str) -> bool {
    [PINS, VERSIONS, NODES].into_iter().any(|kind| file.starts_with(kind))
}

/// Whether the backup has never had all of that content.
pub(crate) fn lacks_content(file: &str) -> bool {
    [INCOMPLETE, VERSIONS_INCOMPLETE, NODES_INCOMPLETE].into_iter().any(|kind| file.starts_with(kind))
}

pub(crate) fn parse_line(line: &[u8]) -> Option<StateEntry> {
    StateEntry::record_from_json(line).or_else(|| serde_json::from_slice(line).ok())
}

pub(crate) fn path(id: &str, file: &str) -> String {
    format!("{FOLDER}/{id}/{file}")
}

/// An ID such as `20301231T180000.000Z-1a2b3c4d`.
pub(crate) fn new_id(now: Timestamp, random: u32) -> String {
    let seconds = now.trunc_secs().to_string().replace(['-', ':', 'Z'], "");
    format!("{seconds}.{:03}Z-{random:08x}", now.subsec_nanos() / 1_000_000)
}

/// The time in an ID. `None` if this is no ID.
pub(crate) fn time_of(id: &str) -> Option<Timestamp> {
    let (t, random) = id.split_once('-').filter(|(time, _)| time.len() == 20 && time.is_ascii())?;
    let time = format!("{}-{}-{}:{}:{}", &t[..4], &t[4..6], &t[6..11], &t[11..13], &t[13..]);
    time.parse().ok().filter(|_| random.len() == 8 && random.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// The objects of each backup. Foreign objects are left out.
pub(crate) async fn list_objects(bucket: &Bucket) -> Result<BTreeMap<String, BTreeMap<String, Listed>>> {
    let is_numbered = |file: &str, kind| {
        file.strip_prefix(kind)
            .and_then(|rest| rest.strip_suffix(".json"))
            .is_some_and(|number| number.parse::<u64>().is_ok())
    };
    let is_ours = |file: &str| {
        [MANIFEST, STARTED, EARLY].contains(&file)
            || file.strip_prefix(SEQUENCE).is_some_and(|number| number.parse::<u32>().is_ok())
            || [PINS, INCOMPLETE, VERSIONS, VERSIONS_INCOMPLETE, NODES, NODES_INCOMPLETE, ABSENT, RECORDS]
                .into_iter()
                .any(|kind| is_numbered(file, kind))
    };
    let mut all = BTreeMap::<String, BTreeMap<_, _>>::new();
    for (name, listed) in bucket.list(FOLDER).await? {
        if let Some((id, file)) = name.split_once('/').filter(|(id, file)| time_of(id).is_some() && is_ours(file)) {
            all.entry(id.to_owned()).or_default().insert(file.to_owned(), listed);
        }
    }
    Ok(all)
}

/// All backups, the oldest first.
pub(crate) async fn list(bucket: &Bucket) -> Result<Vec<Stored>> {
    let read = async |(id, objects): (String, BTreeMap<String, Listed>)| {
        let bytes = if objects.contains_key(MANIFEST) { bucket.get(&path(&id, MANIFEST)).await } else { Ok(None) };
        let manifest = match bytes {
            Err(Error::Unreadable { problem, .. }) => Some(Err(Flaw::Unreadable(problem))),
            bytes => bytes?.map(|bytes| Manifest::parse(&bytes, &id, bucket.key.as_ref())),
        };
        Ok::<_, Error>(Stored { id, objects, manifest })
    };
    let mut all: Vec<_> =
        stream::iter(list_objects(bucket).await?).map(read).buffered(SMALL_AT_ONCE).try_collect().await?;
    all.sort_by_key(Stored::sequence);
    check_is_usable(bucket, &all)?;
    Ok(all)
}

/// Fails for a newer format, and if no manifest counts because the peer has the wrong key or cannot read.
fn check_is_usable(bucket: &Bucket, all: &[Stored]) -> Result<()> {
    let is_any_intact = all.iter().any(|backup| backup.intact_manifest().is_some());
    for backup in all {
        let problem = match &backup.manifest {
            Some(Err(Flaw::Newer(version))) => {
                format!("has format {version}, and this program knows only {VERSION} (upgrade the peer)")
            }
            _ if is_any_intact => continue,
            Some(Err(Flaw::Unreadable(_))) => return backup.check_manifest(),
            Some(Err(Flaw::OtherKey { is_encrypted: false })) => {
                "is not encrypted, and backup.key_file is set (unset it, or choose a new location for encrypted backups)".into()
            }
            Some(Err(Flaw::OtherKey { .. })) if bucket.key.is_some() => {
                "is encrypted with another key (correct backup.key_file)".into()
            }
            Some(Err(Flaw::OtherKey { .. })) => "is encrypted (set backup.key_file)".into(),
            _ => continue,
        };
        return Err(Error::Invalid(format!("the backup {} {problem}", backup.id)));
    }
    Ok(())
}

/// Shows that a backup is running.
pub(crate) async fn begin(bucket: &Bucket, id: &str, sequence: u64, peer: PeerId) -> Result<()> {
    bucket.put(&path(id, STARTED), peer.to_string()).await?;
    bucket.put(&path_of_sequence(id, sequence), Bytes::new()).await
}

/// Keeps a backup from taking the place of another one in the retention.
pub(crate) async fn mark_as_early(bucket: &Bucket, id: &str) -> Result<()> {
    bucket.put(&path(id, EARLY), Bytes::new()).await
}

/// Undoes [`begin`], so that the backup gives its cluster no claim to the location.
pub(crate) async fn withdraw(bucket: &Bucket, id: &str, sequence: u64) -> Result<()> {
    bucket.delete(&path_of_sequence(id, sequence)).await?;
    bucket.delete(&path(id, STARTED)).await
}

fn path_of_sequence(id: &str, sequence: u64) -> String {
    path(id, &format!("{SEQUENCE}{sequence:06}"))
}

/// Writes the manifest, and returns the backup as the location then shows it.
pub(crate) async fn finish(bucket: &Bucket, id: &str, manifest: Manifest) -> Result<Backup> {
    let manifest = manifest.sealed(id, bucket.key.as_ref());
    let text = serde_json::to_vec_pretty(&manifest).expect("a manifest has only numbers and texts");
    bucket.put(&path(id, MANIFEST), text).await?;
    let objects = bucket.list(&format!("{FOLDER}/{id}")).await?;
    let is_there = objects.contains_key(STARTED) && objects.contains_key(MANIFEST);
    let backup = Stored { id: id.to_owned(), objects, manifest: Some(Ok(manifest)) }.summary();
    if is_there && backup.state != BackupState::Damaged {
        return Ok(backup);
    }
    bucket.delete(&path(id, MANIFEST)).await?;
    Err(Error::Conflict(format!(
        "the location does not list the files of the backup {id}, or a prune has removed them"
    )))
}

/// What an interruption leaves of a backup counts as neither running nor finished.
pub(crate) async fn remove(bucket: &Bucket, backup: &Stored) -> Result<()> {
    let first = [STARTED, MANIFEST];
    let others = backup.objects.keys().map(String::as_str).filter(|file| !first.contains(file));
    for file in first.into_iter().chain(others) {
        bucket.delete(&path(&backup.id, file)).await?;
    }
    Ok(())
}
