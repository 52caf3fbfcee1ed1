//! Notices that the configuration names the other consensus. Each has its own pinset in the datastore, so the change is like a
//! cleanup: the daemon keeps what it has until the pinset is imported.

use crate::choice::StateChoice;
use crate::config::Configuration;
use crate::state::forget;
use cluster_peer::former;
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

    /// Call this before the pinset is used or replaced. That of the other consensus stays in the store.
    pub(crate) fn follow(&self, store: &Arc<dyn Datastore>) -> Result<(), StoreError> {
        let [own, other] =
            if self.uses_raft { [Table::RaftMeta, Table::CrdtMeta] } else { [Table::CrdtMeta, Table::RaftMeta] };
        let mut batch = Batch::new();
        if store.get(other, TRACKED)?.is_some() {
            forget(&**store, self.other_pinset(store).as_ref())?;
            former::note_other_pinset(&**store)?;
            if former::since(&**store)?.is_some() {
                tracing::warn!(
                    "the consensus was changed, and each has its own pinset: to move the pins, run `state export` with the \
                 earlier section `consensus`, and `state import` with the new one"
                );
            }
            batch.delete(other, TRACKED);
        }
        if store.get(own, TRACKED)?.is_none() {
            batch.put(own, TRACKED, Vec::new());
        }
        if batch.is_empty() { Ok(()) } else { store.write(batch).and_then(|()| store.sync()) }
    }

    /// `None` if it cannot be read. What the daemon holds is known without it.
    fn other_pinset(&self, store: &Arc<dyn Datastore>) -> Option<Pinset> {
        if self.uses_raft {
            return Some(Pinset::stored(Arc::new(ReplicaState::new(Arc::clone(store)))));
        }
        Pinset::with_whole_log(store, &self.state.build(store).ok()?).ok()
    }
}
