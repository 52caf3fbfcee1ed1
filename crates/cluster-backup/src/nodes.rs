//! What the embedded node of each peer has apart from pins: the keys of its names, and its mutable file system.
//!
//! Only one machine has these. So each backup has all nodes of the previous one, until an operator gives them up. A node's own
//! answer replaces its entry, but a node that has lost anything begins a new generation, which is another entry.

use crate::config::BackupConfig;
use crate::encryption::Key;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::location;
use crate::manifest::{NODES, Stored};
use crate::source::Source;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{ExportedKey, IpfsNode, NodeExport};
use cluster_component::rpc::RpcErrorKind;
use cluster_component::tasks::blocking;
use cluster_types::backup::NodeState;
use cluster_types::{Cid, PeerId, Pin, PinOptions, StateEntry, Timestamp};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The beginnings of the key of a record, and of the name of a pin. The peer and the generation follow.
const KEYS: &str = "keys/";
const FILES: &str = "files/";

/// One generation of the node of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeId {
    pub(crate) peer: PeerId,
    pub(crate) generation: Timestamp,
}

pub(crate) type Nodes = BTreeMap<NodeId, SavedNode>;

/// What a backup has of a node.
#[derive(Default)]
pub(crate) struct SavedNode {
    pub(crate) files: Option<Cid>,
    pub(crate) keys: Vec<SavedKey>,
}

/// The key and its last record are in hexadecimal.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedKey {
    pub(crate) name: String,
    key: String,
    record: Option<String>,
}

#[derive(Default)]
pub(crate) struct Gathered {
    pub(crate) nodes: Nodes,
    /// Those that have answered.
    pub(crate) current: BTreeSet<NodeId>,
    /// What the backup should have, and lacks.
    pub(crate) failure: Option<String>,
}

impl NodeId {
    /// The line that stands for its file system.
    pub(crate) fn files_pin(self, root: Cid) -> Pin {
        let options = PinOptions { name: self.name(FILES), ..PinOptions::default() };
        Pin { allocations: vec![self.peer], ..Pin::new(root, options) }
    }

    pub(crate) fn keys_entry(self, keys: &[SavedKey]) -> Option<StateEntry> {
        (!keys.is_empty()).then(|| StateEntry::Record(self.name(KEYS), json(&keys)))
    }

    fn name(self, prefix: &str) -> String {
        format!("{prefix}{}/{}", self.peer, self.generation)
    }

    fn parse(name: &str, prefix: &str) -> Option<Self> {
        let (peer, generation) = name.strip_prefix(prefix)?.split_once('/')?;
        Some(Self { peer: peer.parse().ok()?, generation: generation.parse().ok()? })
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

/// Reads the lines of a backup. A later one replaces an earlier one, and those of another form are ignored.
pub(crate) fn parse(entries: impl IntoIterator<Item = StateEntry>) -> Nodes {
    let mut nodes = Nodes::new();
    for entry in entries {
        if let StateEntry::Pin(pin) = &entry
            && let Some(id) = NodeId::parse(&pin.options.name, FILES)
        {
            nodes.entry(id).or_default().files = Some(pin.cid);
        } else if let StateEntry::Record(key, value) = &entry
            && let Some((id, keys)) = NodeId::parse(key, KEYS).zip(serde_json::from_slice(value).ok())
        {
            nodes.entry(id).or_default().keys = keys;
        }
    }
    nodes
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
    let mut state = NodeState::default();
    let Some(NodeExport { generation, files, keys, error }) = node.export().await? else { return Ok(state) };
    state.generation = Some(generation);
    state.files = files;
    state.key_count = keys.len() as u64;
    if key_name.is_empty() {
        return Ok(state);
    }
    state.error = error.map(|error| error.to_string());
    match blocking(|| location::key(config)) {
        _ if keys.is_empty() => state.keys = Some(String::new()),
        Ok(Some(key)) if key.name() == key_name => state.keys = Some(seal(&key, keys)),
        Ok(_) => state.error = Some("it lacks the key of the backups (copy that to its backup.key_file)".into()),
        Err(error) => state.error = Some(error.to_string()),
    }
    Ok(state)
}

pub(crate) fn seal(key: &Key, keys: Vec<ExportedKey>) -> String {
    hex::encode(key.encrypt(&json(&Vec::from_iter(keys.into_iter().map(SavedKey::of)))))
}

/// An empty text stands for no keys.
fn unseal(key: Option<&Key>, sealed: &str) -> Option<Vec<SavedKey>> {
    if sealed.is_empty() {
        return Some(Vec::new());
    }
    serde_json::from_slice(&key?.decrypt(&hex::decode(sealed).ok()?).bytes).ok()
}

/// Asks all members. `backups` are the earlier ones, the oldest first; nothing of the peer `forgotten` is taken from them.
pub(crate) async fn gather(
    job: &Job,
    source: &impl Source,
    backups: &[Stored],
    forgotten: Option<PeerId>,
) -> Result<Gathered> {
    let mut all = Gathered::default();
    all.read_previous(job, backups).await?;
    all.nodes.retain(|id, _| Some(id.peer) != forgotten);
    let key_name = job.bucket.key.as_ref().map(Key::name).unwrap_or_default();
    let ask = async |peer| (peer, source.node_state(peer, &key_name).await);
    for (peer, answer) in join_all(source.members().await?.into_iter().map(ask)).await {
        match answer {
            Ok(state) => all.add(job, peer, state).await,
            // Peers of the reference and of earlier versions do not have the call.
            Err(error) if error.is_unknown_call() => {}
            // `health` reports such a member anyway.
            Err(error) if matches!(error.kind, RpcErrorKind::Unreachable | RpcErrorKind::NotReady) => {
                job.note(format!("cannot ask the peer {peer} for its keys and its mutable file system: {error}")).await;
            }
            Err(error) => all.fail(job, format!("the keys and files of the peer {peer}"), &error.message).await,
        }
    }
    all.nodes.retain(|_, node| node.files.is_some() || !node.keys.is_empty());
    for peer in BTreeSet::from_iter(all.nodes.keys().filter(|id| !all.current.contains(id)).map(|id| id.peer)) {
        job.note(format!(
            "keys or files of the peer {peer} are kept from earlier backups (`backup restore --node {peer}` gives them to a peer, \
             and `backup create --forget-node {peer}` gives them up)"
        ))
        .await;
    }
    Ok(all)
}

impl Gathered {
    /// Takes the nodes of the latest finished backup. If that is damaged, the ones before it fill the gaps. An unreadable list
    /// fails the job, because it can be whole.
    async fn read_previous(&mut self, job: &Job, backups: &[Stored]) -> Result<()> {
        let mut lists = Vec::new();
        for backup in backups.iter().rev().filter(|backup| backup.manifest.is_some()) {
            let mut is_whole = backup.intact_manifest().is_some();
            for file in backup.files(NODES) {
                lists.push(match backup.read(&job.bucket, file).await {
                    Err(Error::Damaged { name, problem }) => {
                        is_whole = false;
                        let advice = "see `backup restore --node PEER --dry-run`";
                        self.failure = Some(format!(
                            "the last backup can lack keys or files of former peers: {name} {problem} ({advice})"
                        ));
                        backup.salvage(job, file).await?
                    }
                    read => read?,
                });
            }
            if is_whole {
                break;
            }
        }
        self.nodes = parse(lists.into_iter().rev().flatten());
        Ok(())
    }

    async fn add(&mut self, job: &Job, peer: PeerId, state: NodeState) {
        let Some(id) = state.generation.map(|generation| NodeId { peer, generation }) else { return };
        self.current.insert(id);
        let node = self.nodes.entry(id).or_default();
        node.files = state.files.or(node.files);
        let mut error = state.error;
        match state.keys.map(|sealed| unseal(job.bucket.key.as_ref(), &sealed)) {
            Some(Some(keys)) => {
                // A key that cannot be read was not removed.
                node.keys.retain(|earlier| error.is_some() && keys.iter().all(|key| key.key != earlier.key));
                node.keys.extend(keys);
            }
            Some(None) => error = Some("its answer is invalid".into()),
            None => {}
        }
        if let Some(error) = error {
            self.fail(job, format!("keys of the peer {peer}"), &error).await;
        } else if job.bucket.key.is_none() && state.key_count > 0 {
            let count = state.key_count;
            job.note(format!("keys of names at the peer {peer} that are left out without backup.key_file: {count}"))
                .await;
        }
    }

    async fn fail(&mut self, job: &Job, what: String, error: &str) {
        self.failure = Some(format!("the last backup could not save {what}: {error}"));
        job.object_damaged(what, format!("cannot be saved: {error}")).await;
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("it has only texts")
}
