//! Notices that the configuration names the other consensus. Each has its own pinset in the datastore, and the peer would take
//! an empty or outdated one for the truth. So a peer that has pins or users changes its consensus only by an import or a
//! cleanup, and these remove both pinsets.

use crate::choice::StateChoice;
use crate::config::{Configuration, RaftConfig};
use crate::state::{OfflineError, forget, forget_statuses, is_about_users};
use cluster_peer::state::replicastate::ReplicaState;
use cluster_raft::offline::{OfflineError as RaftError, Pinset};
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use std::path::Path;
use std::sync::Arc;

/// This row, in the table `CrdtMeta` or `RaftMeta`, says whose pinset the index of the tracker belongs to. Earlier builds have
/// left the other one in the store.
const TRACKED: &[u8] = b"tracked";

/// The consensus of a configuration.
pub(crate) struct Switch {
    uses_raft: bool,
    state: StateChoice,
}

impl Switch {
    pub(crate) fn of(configuration: &Configuration) -> Self {
        Self { uses_raft: configuration.raft.is_some(), state: configuration.state }
    }

    /// Whether the other consensus can have pins or users, and the peer has not last run with this one.
    pub(crate) fn is_needed(&self, store: &Arc<dyn Datastore>) -> Result<bool, OfflineError> {
        let [own, other] = self.tables();
        if store.get(own, TRACKED)?.is_some() || store.last(other)?.is_none() {
            return Ok(false);
        }
        // An incomplete one of raft cannot be read.
        let is_incomplete = self.uses_raft && cluster_crdt::offline::is_incomplete(&**store)?;
        let is_unused = |pinset: Pinset| pinset.is_empty() == Ok(true) && !has_users(&pinset);
        Ok(is_incomplete || !self.other_pinset(store).is_ok_and(is_unused))
    }

    /// Fails if a switch [is needed](Self::is_needed).
    pub(crate) fn check(&self, store: &Arc<dyn Datastore>) -> Result<(), OfflineError> {
        let other = if self.uses_raft { "crdt" } else { "raft" };
        if self.is_needed(store)? { Err(OfflineError::OtherConsensus(other)) } else { Ok(()) }
    }

    /// Call this at a start, after the [`check`](Self::check).
    pub(crate) fn note_start(&self, store: &dyn Datastore) -> Result<(), StoreError> {
        let [own, other] = self.tables();
        let mut batch = Batch::new();
        if store.get(other, TRACKED)?.is_some() {
            forget_statuses(store)?;
            batch.delete(other, TRACKED);
        }
        if store.get(own, TRACKED)?.is_none() {
            batch.put(own, TRACKED, Vec::new());
        }
        if batch.is_empty() { Ok(()) } else { store.write(batch).and_then(|()| store.sync()) }
    }

    /// Removes the pinset of the other consensus. If it is the current one, the daemon keeps its content, and `folder` gets a backup.
    pub(crate) fn remove_other(&self, store: &Arc<dyn Datastore>, folder: &Path) -> Result<(), OfflineError> {
        if store.last(self.tables()[1])?.is_none() {
            return Ok(());
        }
        if self.is_needed(store)? {
            match self.other_pinset(store) {
                Ok(pinset) => leave(&pinset, &**store, folder)?,
                Err(error) => tracing::warn!(%error, "the pinset of the other consensus is removed without a backup"),
            }
        }
        match self.uses_raft {
            true => Ok(cluster_crdt::offline::clean(&**store)?),
            false => Ok(cluster_raft::offline::clean(&**store, &*self.state.build(store)?)?),
        }
    }

    /// Those of this consensus, and of the other.
    fn tables(&self) -> [Table; 2] {
        if self.uses_raft { [Table::RaftMeta, Table::CrdtMeta] } else { [Table::CrdtMeta, Table::RaftMeta] }
    }

    fn other_pinset(&self, store: &Arc<dyn Datastore>) -> Result<Pinset, OfflineError> {
        match self.uses_raft {
            true => Ok(Pinset::stored(Arc::new(ReplicaState::new(Arc::clone(store))))),
            false => Ok(Pinset::with_whole_log(store, &self.state.build(store)?)?),
        }
    }
}

fn has_users(pinset: &Pinset) -> bool {
    pinset.records().is_ok_and(|records| records.iter().any(is_about_users))
}

/// Only a pinset that cannot be read goes without a backup.
fn leave(pinset: &Pinset, store: &dyn Datastore, folder: &Path) -> Result<(), OfflineError> {
    let keep = usize::try_from(RaftConfig::default().backups_rotate).unwrap_or(1);
    match cluster_raft::offline::backup(pinset, folder, keep) {
        Ok(path) => {
            path.iter().for_each(|path| tracing::info!("saved the pinset of the other consensus: {}", path.display()))
        }
        Err(error @ RaftError::Backup(_)) => return Err(error.into()),
        Err(error) => tracing::warn!(%error, "the pinset of the other consensus is removed without a backup"),
    }
    if has_users(pinset) {
        tracing::warn!(
            "the users and the settings do not come along, and the APIs stay closed: add an admin to service.json, and run \
             `ipfs-cluster-ctl backup restore --users --settings`, or add them again"
        );
    }
    Ok(forget(store, pinset)?)
}
