//! What the embedded node of each peer has apart from pins: the keys of its names, and its mutable file system.
//!
//! Only one machine has these. So a backup has all that earlier ones had, unless an operator gives it up, or the node
//! shows that its current file system has come from that one. This file has their form in a backup and between peers; `gather` decides what a new backup has.

mod gather;

pub(crate) use self::gather::{Gathered, gather, unmerged};

use crate::config::BackupConfig;
use crate::encryption::Key;
use crate::error::Result;
use crate::job::Job;
use crate::location;
use crate::manifest::{NODES, Stored};
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{ExportedKey, IpfsNode, NodeExport};
use cluster_component::tasks::blocking;
use cluster_types::backup::NodeState;
use cluster_types::{Cid, PeerId, Pin, PinOptions, StateEntry, peer_id};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The beginnings of the keys of records, and of the name of a pin. The peer follows.
const KEYS: &str = "keys/";
const FAILED: &str = "failed/";
const FILES: &str = "files/";

pub(crate) type Nodes = BTreeMap<PeerId, SavedNode>;

/// What a backup has of a node, the latest first.
#[derive(Default)]
pub(crate) struct SavedNode {
    pub(crate) files: Vec<Cid>,
    pub(crate) keys: Vec<SavedKey>,
    /// Why the node could not give everything when it last answered.
    pub(crate) failure: Option<String>,
}

/// The key and its last record are in hexadecimal.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedKey {
    pub(crate) name: String,
    id: String,
    key: String,
    record: Option<(u64, String)>,
}

#[derive(Serialize, Deserialize)]
struct TaggedKeys<K> {
    keys: K,
    tag: String,
}

impl SavedNode {
    /// The keys have a tag, because they are also read from lists that no manifest vouches for.
    pub(crate) fn records(&self, peer: PeerId, key: Option<&Key>) -> impl Iterator<Item = StateEntry> {
        let keys = key.filter(|_| !self.keys.is_empty()).map(|key| {
            let tagged = TaggedKeys { tag: tag_of(key, peer, &self.keys), keys: &self.keys };
            StateEntry::Record(format!("{KEYS}{peer}"), json(&tagged))
        });
        keys.into_iter()
            .chain(self.failure.clone().map(|text| StateEntry::Record(format!("{FAILED}{peer}"), text.into())))
    }

    /// Adds what it lacks. A key gets the record with the higher sequence number.
    fn add_earlier(&mut self, earlier: Self) {
        self.failure = self.failure.take().or(earlier.failure);
        for root in earlier.files {
            if !self.files.contains(&root) {
                self.files.push(root);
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

/// The line that stands for a file system.
pub(crate) fn files_pin(peer: PeerId, root: Cid) -> Pin {
    let options = PinOptions { name: format!("{FILES}{peer}"), ..PinOptions::default() };
    Pin { allocations: vec![peer], ..Pin::new(root, options) }
}

/// Reads the lines of backups, the latest first. Those of another form are ignored.
pub(crate) fn parse(entries: impl IntoIterator<Item = StateEntry>, key: Option<&Key>) -> Nodes {
    let mut nodes = Nodes::new();
    for (peer, part) in entries.into_iter().filter_map(|entry| parse_entry(entry, key)) {
        nodes.entry(peer).or_default().add_earlier(part);
    }
    nodes
}

fn parse_entry(entry: StateEntry, key: Option<&Key>) -> Option<(PeerId, SavedNode)> {
    let peer_in = |name: &str, prefix| peer_id::parse(name.strip_prefix(prefix)?).ok();
    let empty = SavedNode::default();
    match entry {
        StateEntry::Pin(pin) => Some((peer_in(&pin.options.name, FILES)?, SavedNode { files: vec![pin.cid], ..empty })),
        StateEntry::Record(name, value) if name.starts_with(FAILED) => {
            Some((peer_in(&name, FAILED)?, SavedNode { failure: String::from_utf8(value).ok(), ..empty }))
        }
        StateEntry::Record(name, value) => {
            let peer = peer_in(&name, KEYS)?;
            let TaggedKeys::<Vec<SavedKey>> { keys, tag } = serde_json::from_slice(&value).ok()?;
            (tag == tag_of(key?, peer, &keys)).then_some((peer, SavedNode { keys, ..empty }))
        }
        StateEntry::Requests(_) => None,
    }
}

fn tag_of(key: &Key, peer: PeerId, keys: &[SavedKey]) -> String {
    key.tag(&json(&(KEYS, peer.to_string(), keys)))
}

/// The valid lines about the nodes in a backup. Damage is reported.
pub(crate) async fn salvage(job: &Job, backup: &Stored) -> Result<Vec<StateEntry>> {
    let mut entries = Vec::new();
    for file in backup.files(NODES) {
        entries.extend(backup.salvage(job, file).await?);
    }
    Ok(entries)
}

/// The answer of this peer to the one that makes a backup.
pub(crate) async fn own_state(
    node: &dyn IpfsNode,
    config: &BackupConfig,
    key_name: &str,
) -> Result<NodeState, ConnectorError> {
    let NodeExport { files, earlier_files, keys, error } = node.export().await?;
    let mut state = NodeState::default();
    state.files = files;
    state.earlier_files = earlier_files;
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
