//! The folder of one backup, `backups/ID`: the export of the pinset and the records, in files of a limited size, and the
//! manifest. The manifest is written last and removed first, so a backup exists as long as it does.

use crate::bucket::{Bucket, Listed, SMALL_AT_ONCE};
use crate::error::{Error, Result};
use cluster_types::backup::{Backup, BackupState};
use cluster_types::{StateEntry, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const VERSION: u32 = 1;
pub(crate) const MANIFEST: &str = "manifest.json";
/// An empty file, which tells a prune that the backup may be running.
pub(crate) const STARTED: &str = "started";

/// The beginnings of the names of files: pins with all their content, the other pins, and records.
pub(crate) const PINS: &str = "pins-";
pub(crate) const INCOMPLETE: &str = "pins-incomplete-";
pub(crate) const RECORDS: &str = "records-";

const FOLDER: &str = "backups";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) version: u32,
    pub(crate) pins: u64,
    pub(crate) pins_incomplete: u64,
    pub(crate) uploaded_bytes: u64,
    pub(crate) files: BTreeMap<String, Checksum>,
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
    /// `None`: it is unfinished. The error says what is wrong with the manifest.
    pub(crate) manifest: Option<serde_json::Result<Manifest>>,
}

impl Checksum {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self { bytes: bytes.len() as u64, sha256: hex::encode(digest(&SHA256, bytes)) }
    }
}

impl Manifest {
    /// The outer error is for another version: this program must not judge or change such a location.
    pub(crate) fn parse(bytes: &[u8]) -> Result<serde_json::Result<Self>, u32> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        match serde_json::from_slice(bytes) {
            Ok(Versioned { version }) if version > VERSION => Err(version),
            _ => Ok(serde_json::from_slice(bytes)),
        }
    }
}

impl Stored {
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
        let state = match self.files(PINS).into_iter().chain(self.files(RECORDS)).all(has_size) {
            true if manifest.pins_incomplete == 0 => BackupState::Complete,
            true => BackupState::Incomplete,
            false => BackupState::Damaged,
        };
        let Manifest { pins, pins_incomplete, uploaded_bytes, .. } = *manifest;
        Backup { state, pins, pins_incomplete, uploaded_bytes, ..known }
    }

    /// Whether the content of all pins in this file had never arrived. No other pins of a complete backup lack any.
    pub(crate) fn has_only_awaited(&self, file: &str) -> bool {
        file.starts_with(INCOMPLETE) && matches!(&self.manifest, Some(Ok(manifest)) if manifest.pins_incomplete == 0)
    }

    /// The files of a kind that it has, or should have.
    pub(crate) fn files(&self, kind: &str) -> BTreeSet<&str> {
        let named = self.manifest.iter().flatten().flat_map(|manifest| manifest.files.keys());
        self.objects.keys().chain(named).map(String::as_str).filter(|file| file.starts_with(kind)).collect()
    }

    /// Reads a file, and checks it if there is a manifest.
    pub(crate) async fn read(&self, bucket: &Bucket, file: &str) -> Result<Vec<StateEntry>> {
        let name = path(&self.id, file);
        let bytes = bucket.get(&name).await?.ok_or_else(|| Error::damaged(&name, "is missing"))?;
        if let Some(Ok(manifest)) = &self.manifest
            && manifest.files.get(file) != Some(&Checksum::of(&bytes))
        {
            return Err(Error::damaged(name, "does not match its manifest"));
        }
        let lines = bytes.split_inclusive(|byte| *byte == b'\n').map(parse_line);
        lines.collect::<Option<_>>().ok_or_else(|| Error::damaged(name, "has an invalid line"))
    }

    /// The error if its manifest is damaged.
    pub(crate) fn check_manifest(&self) -> Result<()> {
        match &self.manifest {
            Some(Err(error)) => Err(Error::damaged(path(&self.id, MANIFEST), format!("is damaged: {error}"))),
            _ => Ok(()),
        }
    }
}

pub(crate) fn parse_line(line: &[u8]) -> Option<StateEntry> {
    StateEntry::record_from_json(line).or_else(|| serde_json::from_slice(line).ok())
}

pub(crate) fn path(id: &str, file: &str) -> String {
    format!("{FOLDER}/{id}/{file}")
}

/// An ID such as `20301231T180000.000Z-1a2b3c4d`.
pub(crate) fn new_id(now: Timestamp) -> String {
    let seconds = now.trunc_secs().to_string().replace(['-', ':', 'Z'], "");
    format!("{seconds}.{:03}Z-{:08x}", now.subsec_nanos() / 1_000_000, rand::random::<u32>())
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
        [MANIFEST, STARTED].contains(&file)
            || [PINS, INCOMPLETE, RECORDS].into_iter().any(|kind| is_numbered(file, kind))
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
        let bytes = if objects.contains_key(MANIFEST) { bucket.get(&path(&id, MANIFEST)).await? } else { None };
        let newer = |version| {
            Error::Invalid(format!(
                "the backup {id} has format {version}, and this program knows only {VERSION} (upgrade the peer)"
            ))
        };
        let manifest = bytes.map(|bytes| Manifest::parse(&bytes)).transpose().map_err(newer)?;
        Ok(Stored { id, objects, manifest })
    };
    stream::iter(list_objects(bucket).await?).map(read).buffered(SMALL_AT_ONCE).try_collect().await
}

/// Removes the manifest of a backup, and then these files.
pub(crate) async fn remove(bucket: &Bucket, id: &str, files: impl IntoIterator<Item = &String>) -> Result<()> {
    bucket.delete(&path(id, MANIFEST)).await?;
    for file in files {
        bucket.delete(&path(id, file)).await?;
    }
    Ok(())
}
