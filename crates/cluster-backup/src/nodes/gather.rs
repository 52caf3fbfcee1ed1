//! Decides which keys and file systems a new backup has: those of the members, and those of the earlier backups.
//!
//! Each backup names the lists of others that it has *merged*. A list that was unreadable or absent is merged when it is back, and
//! no automatic prune removes it before that.

use super::lists::{Lists, keys_entry, merged_entry, silence_entry};
use super::{Nodes, SavedFiles, SavedNode, unseal};
use crate::encryption::Key;
use crate::error::Result;
use crate::job::Job;
use crate::manifest::{self, NODES, Stored};
use crate::source::Source;
use cluster_component::rpc::{RpcError, RpcErrorKind};
use cluster_types::backup::NodeState;
use cluster_types::{PeerId, StateEntry};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct Gathered {
    pub(crate) nodes: Nodes,
    /// The history of each member whose first file system is its current one. If that is whole, it replaces those from which it has come.
    pub(crate) exports: BTreeMap<PeerId, Vec<String>>,
    /// The members that have answered, and could not give everything.
    pub(crate) failed: BTreeSet<PeerId>,
    /// What the backup should have, and lacks.
    pub(crate) failure: Option<String>,
    merged: BTreeSet<String>,
}

/// Asks all members. `backups` are the earlier ones, the oldest first; nothing of the peer `forgotten` is taken from them,
/// unless it is a member that does not give all that it has.
pub(crate) async fn gather(
    job: &Job,
    source: &impl Source,
    backups: &[Stored],
    mut forgotten: Option<PeerId>,
) -> Result<Gathered> {
    let mut all = Gathered::default();
    let mut earlier = all.merge(job, backups).await?;
    if let Some(peer) = forgotten.take_if(|peer| !earlier.contains_key(peer)) {
        let problem = "is not forgotten: the last backup has neither keys nor files of it (check the ID)";
        job.object_damaged(format!("the peer {peer}"), problem).await;
    }
    let key_name = job.bucket.key.as_ref().map(Key::name).unwrap_or_default();
    let silent_before = BTreeSet::from_iter(earlier.iter().filter_map(|(peer, node)| node.silent_since.map(|_| *peer)));
    earlier.retain(|_, node| !node.is_empty());
    for node in earlier.values_mut() {
        node.silent_since.get_or_insert(job.started_at);
    }
    let ask = async |peer| (peer, source.node_state(peer, &key_name).await);
    for (peer, answer) in join_all(source.members().await?.into_iter().map(ask)).await {
        let is_whole = answer.as_ref().map_or_else(RpcError::is_unknown_call, |state| state.error.is_none());
        if forgotten.take_if(|forgotten| *forgotten == peer && !is_whole).is_some() {
            job.object_damaged(
                format!("the peer {peer}"),
                "is not forgotten: it is a member, and does not give all that it has",
            )
            .await;
        }
        match answer {
            Ok(state) => {
                let saved = earlier.entry(peer).or_default();
                saved.failure = None;
                saved.silent_since = None;
                all.add(job, peer, state).await;
                if let Some(key) = all.nodes[&peer].key_behind(saved).filter(|_| forgotten != Some(peer)) {
                    let error = format!(
                        "its record of the key {key:?} has a lower sequence number than the saved one, which stays (run `backup restore \
                         --node {peer}` there, and publish again)"
                    );
                    all.fail(job, peer, "a name", error).await;
                }
            }
            Err(error) if error.is_unknown_call() => {
                job.note(format!(
                    "the peer {peer} gives no keys and no mutable file system: it is a Go peer or an earlier build, or does not trust this one"
                ))
                .await;
            }
            Err(error) if matches!(error.kind, RpcErrorKind::Unreachable | RpcErrorKind::NotReady) => {
                earlier.entry(peer).or_default().silent_since.get_or_insert(job.started_at);
                // As a backup is late only one interval after it was due.
                if silent_before.contains(&peer) {
                    all.failure.get_or_insert(format!(
                        "the last two backups could not ask the peer {peer} for its keys and files: {error}"
                    ));
                }
                job.note(format!("cannot ask the peer {peer} for its keys and its mutable file system: {error}")).await;
            }
            Err(error) => all.fail(job, peer, "the keys and files", error.message).await,
        }
    }
    earlier.retain(|peer, _| Some(*peer) != forgotten);
    for (peer, saved) in earlier {
        let node = all.nodes.entry(peer).or_default();
        let exports = all.exports.get(&peer).map_or(&[][..], Vec::as_slice);
        let staying =
            |node: &SavedNode| node.keys.len() + node.files.iter().filter(|files| !files.is_in(exports)).count();
        let given = staying(node);
        node.add_earlier(saved);
        if staying(node) > given {
            job.note(format!(
                "keys or files of the peer {peer} are kept from earlier backups (`backup restore --node {peer}` gives them to a \
                 peer, and `backup create --forget-node {peer}` gives them up)"
            ))
            .await;
        }
    }
    Ok(all)
}

/// The nodes in the lists that none of these backups has merged. Usually these are only the lists of the last one.
pub(crate) async fn read_all(job: &Job, backups: &[Stored]) -> Result<Lists> {
    let mut all = Lists::default();
    for backup in unmerged(job, backups).await?.into_iter().rev() {
        let lists = Lists::read(job, backup).await?;
        all.damage.extend(lists.damage);
        for (peer, node) in lists.nodes {
            all.nodes.entry(peer).or_default().add_earlier(node);
        }
    }
    Ok(all)
}

/// The backups that can have keys or files that no later one has.
pub(crate) async fn unmerged<'a>(job: &Job, backups: &'a [Stored]) -> Result<Vec<&'a Stored>> {
    let merged = merged_in_latest(job, backups).await?;
    Ok(backups.iter().filter(|backup| paths(backup).any(|path| !merged.contains(&path))).collect())
}

fn paths(backup: &Stored) -> impl Iterator<Item = String> {
    backup.files(NODES).into_iter().map(|file| manifest::path(&backup.id, file))
}

/// The lists that the latest backup with whole ones has merged.
async fn merged_in_latest(job: &Job, backups: &[Stored]) -> Result<BTreeSet<String>> {
    for backup in backups.iter().rev().filter(|backup| backup.intact_manifest().is_some()) {
        let lists = Lists::read(job, backup).await?;
        if lists.damage.is_empty() {
            return Ok(lists.merged);
        }
    }
    Ok(BTreeSet::new())
}

impl Gathered {
    /// The lines about the merged lists, the keys and the silent peers.
    pub(crate) fn records(&self) -> impl Iterator<Item = StateEntry> {
        let keys = self.nodes.iter().filter(|(_, node)| !node.keys.is_empty());
        let merged = (!self.merged.is_empty()).then(|| merged_entry(&self.merged));
        let silent = self.nodes.iter().filter_map(|(peer, node)| Some(silence_entry(*peer, node.silent_since?)));
        merged.into_iter().chain(keys.map(|(peer, node)| keys_entry(*peer, &node.keys))).chain(silent)
    }

    async fn merge(&mut self, job: &Job, backups: &[Stored]) -> Result<Nodes> {
        let lists = read_all(job, backups).await?;
        lists.report_damage(job).await;
        self.merged = backups.iter().flat_map(paths).filter(|path| !lists.damage.contains_key(path)).collect();
        if let Some((name, problem)) = lists.damage.last_key_value() {
            let advice = "put it back, or delete the folder of its backup and run `backup create --take-over`";
            self.failure = Some(format!("the last backup can lack keys or files: {name} {problem} ({advice})"));
        }
        Ok(lists.nodes)
    }

    async fn add(&mut self, job: &Job, peer: PeerId, state: NodeState) {
        let files = SavedFiles::of(&state);
        self.exports.extend(files.is_some().then_some((peer, state.exports)));
        let keys = state.keys.map_or(Some(Vec::new()), |sealed| unseal(job.bucket.key.as_ref(), &sealed));
        let error = state.error.or_else(|| keys.is_none().then(|| "its answer is invalid".into()));
        self.nodes.insert(
            peer,
            SavedNode { files: Vec::from_iter(files), keys: keys.unwrap_or_default(), ..SavedNode::default() },
        );
        if let Some(error) = error {
            self.fail(job, peer, "keys", error).await;
        } else if job.bucket.key.is_none() && state.key_count > 0 {
            let count = state.key_count;
            job.note(format!("keys of names at the peer {peer} that are left out without backup.key_file: {count}"))
                .await;
        }
    }

    async fn fail(&mut self, job: &Job, peer: PeerId, what: &str, error: String) {
        let what = format!("{what} of the peer {peer}");
        self.failed.insert(peer);
        self.nodes.entry(peer).or_default().failure = Some(error.clone());
        self.failure = Some(format!("the last backup could not save {what}: {error}"));
        job.object_damaged(what, format!("cannot be saved: {error}")).await;
    }
}
