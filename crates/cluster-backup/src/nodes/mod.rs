//! What the embedded node of each peer has apart from pins: the keys of its names, and its mutable file system.
//!
//! Only one machine has these. So a backup has all that earlier ones had, unless an operator gives it up, or the node
//! shows that its current file system has come from that one. This file has their form between peers, and `lists` that in a backup;
//! `gather` decides what a new backup has.

mod gather;
mod lists;

pub(crate) use self::gather::{Gathered, gather, read_all, unmerged};
pub(crate) use self::lists::{Lists, failure_entry, files_pin, tagged};

use crate::config::BackupConfig;
use crate::encryption::Key;
use crate::location;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{ExportedKey, IpfsNode, NodeExport};
use cluster_component::tasks::blocking;
use cluster_types::backup::NodeState;
use cluster_types::{Cid, PeerId, Timestamp, peer_id};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) type Nodes = BTreeMap<PeerId, SavedNode>;

/// What a backup has of a node, the latest first.
#[derive(Default)]
pub(crate) struct SavedNode {
    pub(crate) files: Vec<SavedFiles>,
    pub(crate) keys: Vec<SavedKey>,
    /// Why the node could not give everything when it last answered.
    pub(crate) failure: Option<String>,
    /// When the first backup began that has had no answer of it since.
    pub(crate) silent_since: Option<Timestamp>,
}

/// A state of a mutable file system.
#[derive(Clone)]
pub(crate) struct SavedFiles {
    pub(crate) root: Cid,
    /// The name that its node has given to it.
    pub(crate) export: String,
}

/// The key and its last record are in hexadecimal.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedKey {
    pub(crate) name: String,
    id: String,
    key: String,
    record: Option<(u64, String)>,
}

impl SavedNode {
    /// Whether a restore has nothing to give back or to report.
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.keys.is_empty() && self.failure.is_none()
    }

    /// The name of a key whose record is behind that of an earlier backup. Nothing shows which of the two is meant.
    fn key_behind(&self, earlier: &Self) -> Option<&str> {
        let is_ahead = |key: &SavedKey, own: &SavedKey| key.id == own.id && key.sequence() > own.sequence();
        let is_behind = |own: &&SavedKey| own.record.is_some() && earlier.keys.iter().any(|key| is_ahead(key, own));
        self.keys.iter().find(is_behind).map(|key| key.name.as_str())
    }

    /// Adds what it lacks. A key gets the record with the higher sequence number.
    fn add_earlier(&mut self, earlier: Self) {
        self.failure = self.failure.take().or(earlier.failure);
        self.silent_since = self.silent_since.or(earlier.silent_since);
        for files in earlier.files {
            if self.files.iter().all(|known| known.root != files.root) {
                self.files.push(files);
            }
        }
        for key in earlier.keys {
            match self.keys.iter_mut().find(|known| known.id == key.id) {
                Some(known) if known.sequence() < key.sequence() => known.record = key.record,
                Some(_) => {}
                None => self.keys.push(key),
            }
        }
    }
}

impl SavedFiles {
    /// Whether a state with this history has come from this one. A name `RUN-COUNT` also stands for the lower counts of its run.
    pub(crate) fn is_in(&self, exports: &[String]) -> bool {
        fn parts(name: &str) -> (&str, Option<u64>) {
            name.split_once('-').map_or((name, None), |(run, count)| (run, count.parse().ok()))
        }
        let (run, count) = parts(&self.export);
        exports.iter().map(|name| parts(name)).any(|last| last.0 == run && last.1 >= count)
    }

    pub(crate) fn of(state: &NodeState) -> Option<Self> {
        Some(Self { root: state.files?, export: state.exports.first().cloned().unwrap_or_default() })
    }
}

impl SavedKey {
    fn of(ExportedKey { name, key, id, record }: ExportedKey) -> Self {
        let record = record.map(|(sequence, bytes)| (sequence, hex::encode(bytes)));
        Self { name, id: id.to_string(), key: hex::encode(key), record }
    }

    /// `None` if it is invalid.
    pub(crate) fn exported(&self) -> Option<ExportedKey> {
        let record = match &self.record {
            Some((sequence, text)) => Some((*sequence, hex::decode(text).ok()?.into())),
            None => None,
        };
        let id = peer_id::parse(&self.id).ok()?;
        Some(ExportedKey { name: self.name.clone(), key: hex::decode(&self.key).ok()?.into(), id, record })
    }

    fn sequence(&self) -> Option<u64> {
        self.record.as_ref().map(|(sequence, _)| *sequence)
    }
}

/// The answer of this peer to the one that makes a backup.
pub(crate) async fn own_state(
    node: &dyn IpfsNode,
    config: &BackupConfig,
    key_name: &str,
) -> Result<NodeState, ConnectorError> {
    let NodeExport { files, exports, keys, error } = node.export().await?;
    let mut state = NodeState::default();
    state.files = files;
    state.exports = exports;
    state.key_count = keys.len() as u64;
    if key_name.is_empty() {
        return Ok(state);
    }
    state.error = error.map(|error| error.to_string());
    match blocking(|| location::key(config)) {
        _ if keys.is_empty() => {}
        Ok(Some(key)) if key.name() == key_name => state.keys = Some(seal(&key, keys)),
        Ok(_) => state.error = Some("it lacks the key of the backups (copy that to its backup.key_file)".into()),
        Err(error) => state.error = Some(error.to_string()),
    }
    Ok(state)
}

pub(crate) fn seal(key: &Key, keys: Vec<ExportedKey>) -> String {
    hex::encode(key.encrypt(&json(&Vec::from_iter(keys.into_iter().map(SavedKey::of)))))
}

fn unseal(key: Option<&Key>, sealed: &str) -> Option<Vec<SavedKey>> {
    serde_json::from_slice(&key?.decrypt(&hex::decode(sealed).ok()?).bytes).ok()
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("it has only texts and numbers")
}
