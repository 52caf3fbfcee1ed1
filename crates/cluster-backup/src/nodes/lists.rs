//! The lines about nodes in the lists of a backup.
//!
//! They are also taken from lists for which no manifest vouches, and the next backup then vouches for them. So in an encrypted
//! location, each comes after a tag, which shows that it was written with the secret key, and for this backup.

use super::{Nodes, SavedFiles, SavedKey, SavedNode, json};
use crate::encryption::Key;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::manifest::{self, NODES, Stored};
use cluster_types::{Cid, PeerId, Pin, PinOptions, StateEntry, Timestamp, peer_id};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The beginnings of the keys of records, and of the name of a pin. The peer follows.
const KEYS: &str = "keys/";
const FAILED: &str = "failed/";
const SILENT: &str = "silent/";
const FILES: &str = "files/";

/// The keys of other records.
const MERGED: &str = "merged";
const TAG: &str = "tag";

/// The key in the metadata of a pin. A pin without it has its CID as the ID.
const EXPORT: &str = "export";

/// What the lists of one backup say.
#[derive(Default)]
pub(crate) struct Lists {
    pub(crate) nodes: Nodes,
    /// The paths of the lists of others that the backup has merged.
    pub(super) merged: BTreeSet<String>,
    /// What is wrong, by the paths of the lists.
    pub(crate) damage: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct Keys<K> {
    keys: K,
}

impl Lists {
    /// Uses the valid lines of a damaged list, and reports nothing.
    pub(crate) async fn read(job: &Job, backup: &Stored) -> Result<Self> {
        let mut all = Self::default();
        let mut tag = None;
        for file in backup.files(NODES) {
            let (entries, mut problem) = match backup.read_lines(&job.bucket, file).await {
                Err(Error::Damaged { problem, .. } | Error::Unreadable { problem, .. }) => (Vec::new(), Some(problem)),
                read => read.map(|(entries, problem)| (entries, problem.map(str::to_owned)))?,
            };
            let key = job.bucket.key.as_ref().filter(|_| problem.is_some() || backup.intact_manifest().is_none());
            for entry in entries {
                match entry {
                    StateEntry::Record(name, value) if name == TAG => tag = Some(value),
                    entry if key.is_none_or(|key| tag == Some(tag_of(key, &backup.id, &entry))) => all.add(entry),
                    _ => problem = problem.or(Some("has a line that was not written with the key".into())),
                }
            }
            all.damage.extend(problem.map(|problem| (manifest::path(&backup.id, file), problem)));
        }
        Ok(all)
    }

    pub(crate) async fn report_damage(&self, job: &Job) {
        for (path, problem) in &self.damage {
            job.object_damaged(path.clone(), problem).await;
        }
    }

    /// A line of another form is ignored.
    pub(crate) fn add(&mut self, entry: StateEntry) {
        if let StateEntry::Record(name, value) = &entry
            && name == MERGED
        {
            self.merged = serde_json::from_slice(value).unwrap_or_default();
        } else if let Some((peer, part)) = parse(entry) {
            self.nodes.entry(peer).or_default().add_earlier(part);
        }
    }
}

/// The lines that stand for an entry in the backup `id`.
pub(crate) fn tagged(key: Option<&Key>, id: &str, entry: StateEntry) -> impl Iterator<Item = StateEntry> + use<> {
    key.map(|key| StateEntry::Record(TAG.into(), tag_of(key, id, &entry))).into_iter().chain([entry])
}

pub(super) fn merged_entry(merged: &BTreeSet<String>) -> StateEntry {
    StateEntry::Record(MERGED.into(), json(merged))
}

pub(super) fn keys_entry(peer: PeerId, keys: &[SavedKey]) -> StateEntry {
    StateEntry::Record(format!("{KEYS}{peer}"), json(&Keys { keys }))
}

pub(crate) fn failure_entry(peer: PeerId, text: &str) -> StateEntry {
    StateEntry::Record(format!("{FAILED}{peer}"), text.into())
}

pub(super) fn silence_entry(peer: PeerId, since: Timestamp) -> StateEntry {
    StateEntry::Record(format!("{SILENT}{peer}"), json(&since))
}

pub(crate) fn files_pin(peer: PeerId, SavedFiles { root, export }: &SavedFiles) -> Pin {
    let metadata = Some([(EXPORT.to_owned(), export.clone())].into());
    let options = PinOptions { name: format!("{FILES}{peer}"), metadata, ..PinOptions::default() };
    Pin { allocations: vec![peer], ..Pin::new(*root, options) }
}

fn parse(entry: StateEntry) -> Option<(PeerId, SavedNode)> {
    let peer_in = |name: &str, prefix| peer_id::parse(name.strip_prefix(prefix)?).ok();
    let empty = SavedNode::default();
    match entry {
        StateEntry::Pin(pin) => {
            let files = vec![SavedFiles { root: pin.cid, export: export_of(&pin) }];
            Some((peer_in(&pin.options.name, FILES)?, SavedNode { files, ..empty }))
        }
        StateEntry::Record(name, value) if name.starts_with(FAILED) => {
            Some((peer_in(&name, FAILED)?, SavedNode { failure: String::from_utf8(value).ok(), ..empty }))
        }
        StateEntry::Record(name, value) if name.starts_with(SILENT) => {
            Some((peer_in(&name, SILENT)?, SavedNode { silent_since: serde_json::from_slice(&value).ok(), ..empty }))
        }
        StateEntry::Record(name, value) => {
            let Keys { keys } = serde_json::from_slice(&value).ok()?;
            Some((peer_in(&name, KEYS)?, SavedNode { keys, ..empty }))
        }
        StateEntry::Requests(_) => None,
    }
}

fn export_of(pin: &Pin) -> String {
    let export = pin.options.metadata.as_ref().and_then(|metadata| metadata.get(EXPORT));
    export.cloned().unwrap_or_else(|| Cid::to_string(&pin.cid))
}

/// It covers all that is read of the entry.
fn tag_of(key: &Key, id: &str, entry: &StateEntry) -> Vec<u8> {
    let content = match entry {
        StateEntry::Pin(pin) => json(&(NODES, id, &pin.options.name, pin.cid.to_string(), export_of(pin))),
        StateEntry::Record(name, value) => json(&(NODES, id, name, hex::encode(value))),
        StateEntry::Requests(_) => json(&(NODES, id)),
    };
    key.tag(&content).into()
}
