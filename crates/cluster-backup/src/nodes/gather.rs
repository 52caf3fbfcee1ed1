//! Decides which keys and file systems a new backup has: those of the members, and those of the earlier backups.
//!
//! Each backup names the lists of others that it has *merged*. A list that was unreadable or absent is merged when it is back, and
//! no automatic prune removes it before that.

use super::{Nodes, SavedNode, json, parse, unseal};
use crate::encryption::Key;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::manifest::{self, NODES, Stored};
use crate::source::Source;
use cluster_component::rpc::{RpcError, RpcErrorKind};
use cluster_types::backup::NodeState;
use cluster_types::{Cid, PeerId, StateEntry};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

/// The key of the record with the paths of the merged lists.
const MERGED: &str = "merged";

#[derive(Default)]
pub(crate) struct Gathered {
    pub(crate) nodes: Nodes,
    /// The roots that the members have now.
    pub(crate) current: BTreeMap<PeerId, Cid>,
    /// The roots from which these have come. They are needed only if the current one lacks content.
    pub(crate) replaced: BTreeMap<PeerId, Vec<Cid>>,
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
    let key_name = job.bucket.key.as_ref().map(Key::name).unwrap_or_default();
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
                let replaced = saved.files.extract_if(.., |root| state.earlier_files.contains(root));
                all.replaced.insert(peer, replaced.collect());
                all.add(job, peer, state).await;
            }
            // Peers of the reference and of earlier versions do not have the call.
            Err(error) if error.is_unknown_call() => {}
            // `health` reports such a member anyway.
            Err(error) if matches!(error.kind, RpcErrorKind::Unreachable | RpcErrorKind::NotReady) => {
                job.note(format!("cannot ask the peer {peer} for its keys and its mutable file system: {error}")).await;
            }
            Err(error) => all.fail(job, peer, "the keys and files", error.message).await,
        }
    }
    earlier.retain(|peer, _| Some(*peer) != forgotten);
    for (peer, saved) in earlier {
        let node = all.nodes.entry(peer).or_default();
        let given = node.files.len() + node.keys.len();
        node.add_earlier(saved);
        if node.files.len() + node.keys.len() > given {
            job.note(format!(
                "keys or files of the peer {peer} are kept from earlier backups (`backup restore --node {peer}` gives them to a \
                 peer, and `backup create --forget-node {peer}` gives them up)"
            ))
            .await;
        }
    }
    Ok(all)
}

/// The backups that can have keys or files that no later one has.
pub(crate) async fn unmerged<'a>(job: &Job, backups: &'a [Stored]) -> Result<Vec<&'a Stored>> {
    let merged = merged_in_latest(job, backups).await?;
    let is_unmerged =
        |backup: &&Stored| backup.files(NODES).iter().any(|file| !merged.contains(&manifest::path(&backup.id, file)));
    Ok(backups.iter().filter(is_unmerged).collect())
}

/// The lists that the latest backup with whole ones has merged.
async fn merged_in_latest(job: &Job, backups: &[Stored]) -> Result<BTreeSet<String>> {
    'backups: for backup in backups.iter().rev().filter(|backup| backup.intact_manifest().is_some()) {
        let mut merged = BTreeSet::new();
        for file in backup.files(NODES) {
            let entries = match backup.read(&job.bucket, file).await {
                Err(Error::Damaged { .. } | Error::Unreadable { .. }) => continue 'backups,
                read => read?,
            };
            for entry in entries {
                if let StateEntry::Record(key, value) = entry
                    && key == MERGED
                {
                    merged = serde_json::from_slice(&value).unwrap_or_default();
                }
            }
        }
        return Ok(merged);
    }
    Ok(BTreeSet::new())
}

impl Gathered {
    pub(crate) fn merged_entry(&self) -> Option<StateEntry> {
        (!self.merged.is_empty()).then(|| StateEntry::Record(MERGED.into(), json(&self.merged)))
    }

    /// Returns the nodes in the lists that were not merged before. Usually these are only the lists of the latest backup.
    async fn merge(&mut self, job: &Job, backups: &[Stored]) -> Result<Nodes> {
        let before = merged_in_latest(job, backups).await?;
        let mut entries = Vec::new();
        for backup in backups.iter().rev() {
            for file in backup.files(NODES) {
                let path = manifest::path(&backup.id, file);
                let read = if before.contains(&path) { Ok(Vec::new()) } else { backup.read(&job.bucket, file).await };
                if let Err(Error::Damaged { name, problem } | Error::Unreadable { name, problem }) = read {
                    let advice = "put it back, or delete the folder of its backup and run `backup create --take-over`";
                    self.failure = Some(format!("the last backup can lack keys or files: {name} {problem} ({advice})"));
                    entries.extend(backup.salvage(job, file).await?);
                } else {
                    entries.extend(read?);
                    self.merged.insert(path);
                }
            }
        }
        Ok(parse(entries, job.bucket.key.as_ref()))
    }

    async fn add(&mut self, job: &Job, peer: PeerId, state: NodeState) {
        self.current.extend(state.files.map(|root| (peer, root)));
        let keys = state.keys.map_or(Some(Vec::new()), |sealed| unseal(job.bucket.key.as_ref(), &sealed));
        let error = state.error.or_else(|| keys.is_none().then(|| "its answer is invalid".into()));
        self.nodes.insert(
            peer,
            SavedNode { files: Vec::from_iter(state.files), keys: keys.unwrap_or_default(), failure: None },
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
        self.nodes.entry(peer).or_default().failure = Some(error.clone());
        self.failure = Some(format!("the last backup could not save {what}: {error}"));
        job.object_damaged(what, format!("cannot be saved: {error}")).await;
    }
}
