//! What the embedded node of each peer has apart from pins: the keys of its names, and its mutable file system.
//!
//! Only one machine has these. So whatever a peer does not give, because it is down, gone or has lost it, is carried over from the
//! previous backup, until another peer has restored it.

use crate::config::BackupConfig;
use crate::encryption::Key;
use crate::error::{Error, Result};
use crate::history::{History, Memory};
use crate::job::Job;
use crate::location;
use crate::manifest::{NODES, Stored};
use crate::source::Source;
use cluster_component::ipfs_node::{ExportedKey, IpfsNode};
use cluster_component::tasks::blocking;
use cluster_types::backup::NodeState;
use cluster_types::{Cid, PeerId, Pin, PinOptions, StateEntry};
use futures::future::join_all;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The beginning of the record with the keys of a peer. It exists only in backups.
const KEYS: &str = "keys/";

pub(crate) type Nodes = BTreeMap<PeerId, SavedNode>;

/// What a backup has of a node.
#[derive(Clone, Default, Serialize)]
pub(crate) struct SavedNode {
    pub(crate) files: Option<Cid>,
    pub(crate) keys: Vec<SavedKey>,
}

/// The key and its last record are in hexadecimal.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedKey {
    pub(crate) name: String,
    key: String,
    record: Option<String>,
}

#[derive(Default)]
pub(crate) struct Gathered {
    pub(crate) nodes: Nodes,
    /// The peers whose file systems are those of the previous backup.
    pub(crate) carried_files: BTreeSet<PeerId>,
    /// What a member has, and cannot give.
    pub(crate) failure: Option<String>,
}

impl SavedNode {
    pub(crate) fn keys_entry(&self, peer: PeerId) -> Option<StateEntry> {
        (!self.keys.is_empty()).then(|| StateEntry::Record(format!("{KEYS}{peer}"), json(&self.keys)))
    }

    pub(crate) fn digest(&self) -> String {
        hex::encode(digest(&SHA256, &json(self)))
    }

    /// `None` if it has nothing.
    pub(crate) fn describe(&self) -> Option<&'static str> {
        match (self.files, self.keys.is_empty()) {
            (Some(_), false) => Some("the keys and the mutable file system"),
            (Some(_), true) => Some("the mutable file system"),
            (None, false) => Some("the keys"),
            (None, true) => None,
        }
    }
}

impl SavedKey {
    fn of(ExportedKey { name, key, record }: ExportedKey) -> Self {
        Self { name, key: hex::encode(key), record: record.map(hex::encode) }
    }

    pub(crate) fn exported(&self) -> Result<ExportedKey, hex::FromHexError> {
        let record = self.record.as_ref().map(hex::decode).transpose()?.map(Into::into);
        Ok(ExportedKey { name: self.name.clone(), key: hex::decode(&self.key)?.into(), record })
    }
}

/// The line that stands for a file system.
pub(crate) fn files_pin(peer: PeerId, root: Cid) -> Pin {
    let options = PinOptions { name: format!("files of the peer {peer}"), ..PinOptions::default() };
    Pin { allocations: vec![peer], ..Pin::new(root, options) }
}

/// Reads the lines of a backup. Those of another form are ignored.
pub(crate) fn parse(entries: impl IntoIterator<Item = StateEntry>) -> Nodes {
    let mut nodes = Nodes::new();
    for entry in entries {
        match entry {
            StateEntry::Pin(Pin { cid, allocations, .. }) if allocations.len() == 1 => {
                nodes.entry(allocations[0]).or_default().files = Some(cid);
            }
            StateEntry::Record(key, value) => {
                let peer = key.strip_prefix(KEYS).and_then(|peer| peer.parse().ok());
                if let Some((peer, keys)) = peer.zip(serde_json::from_slice(&value).ok()) {
                    nodes.entry(peer).or_default().keys = keys;
                }
            }
            _ => {}
        }
    }
    nodes
}

/// The answer of this peer to the one that makes a backup.
pub(crate) async fn own_state(node: Option<&dyn IpfsNode>, config: &BackupConfig, key_name: &str) -> NodeState {
    let Some(node) = node else { return NodeState { files: Ok(None), keys: Ok(None), key_count: 0 } };
    let files = node.stored_root().await.map_err(|error| error.to_string());
    let exported = node.export_keys().await;
    let key_count = exported.iter().flatten().flatten().count() as u64;
    let keys = match exported {
        _ if key_name.is_empty() => Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(None) => Ok(None),
        Ok(Some(keys)) if keys.is_empty() => Ok(Some(String::new())),
        Ok(Some(keys)) => match blocking(|| location::key(config)) {
            Ok(Some(key)) if key.name() == key_name => Ok(Some(seal(&key, keys))),
            Ok(_) => Err("it lacks the key of the backups (copy that to its backup.key_file)".into()),
            Err(error) => Err(error.to_string()),
        },
    };
    NodeState { files, keys, key_count }
}

pub(crate) fn seal(key: &Key, keys: Vec<ExportedKey>) -> String {
    hex::encode(key.encrypt(&json(&Vec::from_iter(keys.into_iter().map(SavedKey::of)))))
}

/// An empty text stands for no keys.
fn unseal(key: Option<&Key>, sealed: &str) -> Result<Vec<SavedKey>, String> {
    if sealed.is_empty() {
        return Ok(Vec::new());
    }
    let plain = key.zip(hex::decode(sealed).ok()).map(|(key, bytes)| key.decrypt(&bytes));
    plain.and_then(|plain| serde_json::from_slice(&plain.bytes).ok()).ok_or_else(|| "its answer is invalid".into())
}

/// Asks all members. `backups` are the earlier ones, the oldest first.
pub(crate) async fn gather(
    job: &Job,
    history: &History<impl Memory>,
    source: &impl Source,
    backups: &[Stored],
) -> Result<Gathered> {
    let remembered = history.read().await?;
    let mut carried = previous(job, backups).await?;
    carried.retain(|peer, node| remembered.restored_node(*peer) != Some(node.digest()));
    let key = job.bucket.key.as_ref();
    let key_name = key.map(Key::name).unwrap_or_default();
    let ask = async |peer| (peer, source.node_state(peer, &key_name).await);
    let mut all = Gathered::default();
    for (peer, answer) in join_all(source.members().await?.into_iter().map(ask)).await {
        let state = match answer {
            Ok(state) => state,
            // Peers of the reference and of earlier versions do not have the call.
            Err(error) if error.is_unknown_call() => continue,
            Err(error) => {
                job.note(format!("cannot ask the peer {peer} for keys of names and a mutable file system: {error}"))
                    .await;
                continue;
            }
        };
        let earlier = carried.entry(peer).or_default();
        let node = all.nodes.entry(peer).or_default();
        let keys = state.keys.and_then(|keys| keys.map(|sealed| unseal(key, &sealed)).transpose());
        for (what, error) in [("mutable file system", state.files.as_ref().err()), ("keys", keys.as_ref().err())] {
            let Some(error) = error else { continue };
            job.object_damaged(format!("the {what} of the peer {peer}"), format!("cannot be saved: {error}")).await;
            all.failure = Some(format!("the last backup lacks the current {what} of the peer {peer}: {error}"));
        }
        if let Ok(Some(root)) = state.files {
            node.files = Some(root);
            earlier.files = None;
        }
        if let Ok(Some(keys)) = keys {
            node.keys = keys;
            earlier.keys.clear();
        }
        if key.is_none() && state.key_count > 0 {
            let count = state.key_count;
            job.note(format!("keys of names at the peer {peer} that are left out without backup.key_file: {count}"))
                .await;
        }
    }
    for (peer, earlier) in carried {
        let Some(what) = earlier.describe() else { continue };
        let advice = format!("`backup restore --node {peer}` gives that to a peer");
        job.note(format!("kept from an earlier backup: {what} of the peer {peer} ({advice})")).await;
        all.carried_files.extend(earlier.files.map(|_| peer));
        let node = all.nodes.entry(peer).or_default();
        node.files = node.files.or(earlier.files);
        node.keys.extend(earlier.keys);
    }
    Ok(all)
}

/// Those of the latest finished backup whose lists are whole. An unreadable one fails the job, because it can be whole.
async fn previous(job: &Job, backups: &[Stored]) -> Result<Nodes> {
    'backups: for backup in backups.iter().rev().filter(|backup| backup.intact_manifest().is_some()) {
        let mut entries = Vec::new();
        for file in backup.files(NODES) {
            match backup.read(&job.bucket, file).await {
                Err(Error::Damaged { .. }) => continue 'backups,
                read => entries.extend(read?),
            }
        }
        return Ok(parse(entries));
    }
    Ok(Nodes::new())
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("it has only texts")
}
