//! Notices that the configuration names the other consensus. Each has its own pinset in the datastore, and the peer would take
//! an empty or outdated one for the truth. So a peer that has pins changes its consensus only by an import or a cleanup.

use crate::choice::StateChoice;
use crate::config::Configuration;
use crate::state::{OfflineError, forget, is_about_users};
use cluster_peer::state::replicastate::ReplicaState;
use cluster_raft::offline::Pinset;
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use std::sync::Arc;

/// This row, in the table `CrdtMeta` or `RaftMeta`, says whose pinset the index of the tracker belongs to.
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

    /// Fails if the peer has last run with the other consensus, and can have pins there.
    pub(crate) fn check(&self, store: &Arc<dyn Datastore>) -> Result<(), OfflineError> {
        let [_, other] = self.tables();
        if store.get(other, TRACKED)?.is_none() || self.other_pinset(store).is_some_and(|it| it.is_empty() == Ok(true))
        {
            return Ok(());
        }
        Err(OfflineError::OtherConsensus(if self.uses_raft { "crdt" } else { "raft" }))
    }

    /// Call this before the pinset is used or replaced. That of the other consensus stays in the store.
    pub(crate) fn follow(&self, store: &Arc<dyn Datastore>) -> Result<(), StoreError> {
        let [own, other] = self.tables();
        let mut batch = Batch::new();
        if store.get(other, TRACKED)?.is_some() {
            let pinset = self.other_pinset(store);
            if pinset.iter().flat_map(Pinset::records).flatten().any(|record| is_about_users(&record)) {
                tracing::warn!(
                    "the users and the settings stay with the earlier consensus, and the APIs stay closed: add an admin to \
                     service.json, and run `ipfs-cluster-ctl backup restore --users --settings`, or add them again"
                );
            }
            forget(&**store, pinset.as_ref())?;
            batch.delete(other, TRACKED);
        }
        if store.get(own, TRACKED)?.is_none() {
            batch.put(own, TRACKED, Vec::new());
        }
        if batch.is_empty() { Ok(()) } else { store.write(batch).and_then(|()| store.sync()) }
    }

    /// Those of this consensus, and of the other.
    fn tables(&self) -> [Table; 2] {
        if self.uses_raft { [Table::RaftMeta, Table::CrdtMeta] } else { [Table::CrdtMeta, Table::RaftMeta] }
    }

    /// `None` if it cannot be read. What the daemon holds is known without it.
    fn other_pinset(&self, store: &Arc<dyn Datastore>) -> Option<Pinset> {
        if self.uses_raft {
            return Some(Pinset::stored(Arc::new(ReplicaState::new(Arc::clone(store)))));
        }
        Pinset::with_whole_log(store, &self.state.build(store).ok()?).ok()
    }
}
