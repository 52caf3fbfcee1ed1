//! Applies committed log entries to the pinset. With the pins, the pinset stores a [`Mark`] of how much of the log it
//! has applied.

use crate::disk::{Disk, FromStore};
use crate::identity::ClusterId;
use crate::log::{Backing, LogError, LogStore};
use crate::removals::Removals;
use crate::snapshot::{SnapshotError, SnapshotFile, Snapshots};
use crate::types::{FormError, LogId, Member, Membership, StorageError, TypeConfig, decode, encode_as, has_edits};
use bytes::Bytes;
use cluster_component::component::{PinsetChange, State};
use cluster_component::errors::StateError;
use cluster_component::tasks::blocking;
use cluster_types::store::{Datastore, StoreError};
use cluster_types::{Cid, Edit};
use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, Entry, EntryPayload, OptionalSend, RaftLogId, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageIOError,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::ops::Not;
use std::sync::Arc;
use tokio::sync::{broadcast, watch};

/// How much of the log the pinset has applied.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: Membership,
    /// The number of the last group that was applied, for each peer that was ever a member. A group whose number is not
    /// higher is a duplicate. For nobody: the identity of the cluster.
    pub(crate) groups: BTreeMap<Member, u64>,
    /// Whether the cluster has switched to format 2.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) has_edits: bool,
}

impl Mark {
    pub(crate) fn encode(&self) -> Result<Bytes, FormError> {
        encode_as(self, self.has_edits)
    }

    fn position(&self) -> u64 {
        self.applied.map_or(0, |id| id.index + 1)
    }

    /// Moves the mark past these entries. Returns their changes, without those that took effect before.
    fn pass(&mut self, entries: impl IntoIterator<Item = Entry<TypeConfig>>) -> Vec<Edit> {
        let mut changes = Vec::new();
        for entry in entries {
            self.applied = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(members) => self.membership = Membership::new(Some(entry.log_id), members),
                EntryPayload::Normal(proposal) => {
                    for group in proposal.groups {
                        let last = self.groups.entry(group.from).or_default();
                        // Two leaders in a row may both have written an identity. The first one counts.
                        let is_new = if group.from == Member::default() { *last == 0 } else { group.number > *last };
                        if is_new {
                            *last = group.number;
                            self.has_edits = self.has_edits || has_edits(&group.changes);
                            group.read(&mut changes);
                        }
                    }
                }
            }
        }
        changes
    }
}

/// Why the machine cannot go on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MachineError {
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("the applied log position of the pinset: {0}")]
    Mark(#[from] FormError),
}

impl FromStore for MachineError {
    fn store_error(&self) -> Option<&StoreError> {
        match self {
            Self::State(StateError::Store(error))
            | Self::Snapshot(SnapshotError::Store(error) | SnapshotError::State(StateError::Store(error))) => {
                Some(error)
            }
            _ => None,
        }
    }
}

/// The pinset and its mark. Shared with the component.
pub(crate) struct Machine {
    state: Arc<dyn State>,
    snapshots: Arc<Snapshots>,
    /// Held while a snapshot is built.
    building: Mutex<()>,
    mark: Mutex<Mark>,
    removals: Mutex<Removals>,
    changes: broadcast::Sender<PinsetChange>,
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("mark", &self.mark).finish_non_exhaustive()
    }
}

impl Machine {
    /// Opens the pinset. If it is older than the snapshot, or was only in memory and is lost, it is restored from the
    /// snapshot.
    pub(crate) fn open(
        store: &Arc<dyn Datastore>,
        state: Arc<dyn State>,
        changes: broadcast::Sender<PinsetChange>,
    ) -> Result<Self, MachineError> {
        let snapshots = Arc::new(Snapshots::open(Arc::clone(store)).map_err(MachineError::Snapshot)?);
        let mut mark = stored_mark(&*state)?;
        if let Some((meta, file)) = snapshots.current()
            && mark.applied < meta.last_log_id
        {
            // Check the snapshot before anything of the pinset is removed.
            file.check()?;
            mark = restore(&*state, &meta, &file)?;
        }
        snapshots.cover(mark.applied);
        let removals = Mutex::new(Removals::since(mark.position()));
        Ok(Self { state, snapshots, building: Mutex::default(), mark: Mutex::new(mark), removals, changes })
    }

    pub(crate) fn mark(&self) -> Mark {
        self.mark.lock().clone()
    }

    /// How many entries were applied.
    pub(crate) fn position(&self) -> u64 {
        self.mark.lock().position()
    }

    pub(crate) fn can_have_removed(&self, cid: &Cid, after: u64) -> bool {
        self.removals.lock().can_have(cid, after)
    }

    /// The number of the last group of a peer that was applied.
    pub(crate) fn last_group(&self, of: Member) -> u64 {
        self.mark.lock().groups.get(&of).copied().unwrap_or(0)
    }

    /// The identity of the cluster, if it has one yet.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        ClusterId::of(&self.mark.lock().groups)
    }

    /// Whether the cluster has switched to format 2.
    pub(crate) fn has_edits(&self) -> bool {
        self.mark.lock().has_edits
    }

    /// Whether the state of this peer can apply format 2.
    pub(crate) fn reads_edits(&self) -> bool {
        self.state.has_requests()
    }

    pub(crate) fn state(&self) -> &dyn State {
        &*self.state
    }

    pub(crate) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// Applies the log entries that are known to be committed. This is for a peer that is not running; otherwise the
    /// engine does it.
    pub(crate) fn catch_up(&self, log: &LogStore) -> Result<(), MachineError> {
        const AT_ONCE: u64 = 64;
        let Some(committed) = log.committed()? else { return Ok(()) };
        let mut next = self.position();
        while next <= committed.index {
            let entries = log.entries(next..(committed.index + 1).min(next + AT_ONCE), usize::MAX)?;
            let Some(last) = entries.last().map(|entry| entry.get_log_id().index) else { break };
            self.apply(entries)?;
            next = last + 1;
        }
        Ok(())
    }

    /// Returns the changes of the entries that are not applied, and the mark after them.
    pub(crate) fn rest(&self, log: &LogStore) -> Result<(Mark, Vec<Edit>), MachineError> {
        let mut mark = self.mark();
        let next = mark.position();
        let changes = mark.pass(log.entries(next.., usize::MAX)?);
        Ok((mark, changes))
    }

    fn apply(&self, entries: impl IntoIterator<Item = Entry<TypeConfig>>) -> Result<usize, MachineError> {
        let (mut mark, mut count) = (self.mark(), 0);
        let changes = mark.pass(entries.into_iter().inspect(|_| count += 1));
        self.removals.lock().note(&changes, mark.position());
        let changes = self.state.edit(changes, mark.encode()?)?;
        *self.mark.lock() = mark;
        for change in changes {
            let _nobody_listens = self.changes.send(change); // Changes are hints; the state is the truth.
        }
        Ok(count)
    }

    fn install(&self, meta: &SnapshotMeta<Member, ()>, file: SnapshotFile) -> Result<(), MachineError> {
        let file = self.snapshots.adopt(file)?;
        file.check()?;
        // The snapshot comes first: after a crash, the pinset is restored from it.
        self.snapshots.take_up(meta.clone(), &file)?;
        let mark = restore(&*self.state, meta, &file)?;
        *self.removals.lock() = Removals::since(mark.position());
        *self.mark.lock() = mark;
        let _nobody_listens = self.changes.send(PinsetChange::Resync);
        Ok(())
    }

    /// Returns the current snapshot. If sending it has met damage, or it has made room for one that was interrupted, it
    /// is rebuilt from the pinset, which has everything that was in it. The engine applies nothing meanwhile (openraft,
    /// `core/sm/worker.rs`), so this does not read all of it.
    fn current_snapshot(&self) -> Result<Option<Snapshot<TypeConfig>>, MachineError> {
        if let Ok(whole) = self.checked_snapshot() {
            return Ok(whole);
        }
        // The next one may be under way.
        let _alone = self.building.lock();
        match self.checked_snapshot() {
            Err(SnapshotError::Removed(_)) => tracing::info!("rebuilding an interrupted snapshot from the pinset"),
            Err(error @ SnapshotError::Damaged { .. }) => {
                tracing::error!(%error, "rebuilding a damaged snapshot from the pinset: check the disk");
            }
            other => return Ok(other?),
        }
        Ok(Some(self.snapshots.build(&*self.state, describe)?))
    }

    fn checked_snapshot(&self) -> Result<Option<Snapshot<TypeConfig>>, SnapshotError> {
        let Some((meta, file)) = self.snapshots.current() else { return Ok(None) };
        file.check_quickly().map(|()| Some(Snapshot { meta, snapshot: Box::new(file) }))
    }

    /// Creates a snapshot of the current pinset.
    pub(crate) fn snapshot(&self) -> Result<Snapshot<TypeConfig>, MachineError> {
        let _alone = self.building.lock();
        self.snapshots.make_room(&*self.state, stored_mark(&*self.state)?.applied)?;
        Ok(self.snapshots.build(&*self.state, describe)?)
    }
}

pub(crate) fn stored_mark(state: &dyn State) -> Result<Mark, MachineError> {
    Ok(state.mark()?.map(|bytes| decode(&bytes)).transpose()?.unwrap_or_default())
}

/// The ID of a snapshot. It also carries the numbers of the last groups, for which openraft's `SnapshotMeta` has no
/// field.
#[derive(Serialize, Deserialize)]
struct SnapshotName {
    number: u64,
    groups: BTreeMap<Member, u64>,
    #[serde(default, skip_serializing_if = "Not::not")]
    has_edits: bool,
}

/// Whether a snapshot needs format 2.
pub(crate) fn snapshot_has_edits(meta: &SnapshotMeta<Member, ()>) -> bool {
    serde_json::from_str(&meta.snapshot_id).is_ok_and(|name: SnapshotName| name.has_edits)
}

fn describe(number: u64, mark: Option<Bytes>) -> Result<SnapshotMeta<Member, ()>, SnapshotError> {
    let damaged = |error| SnapshotError::Damaged { number, what: "the mark".into(), error };
    let mark: Mark = mark.map(|bytes| decode(&bytes)).transpose().map_err(damaged)?.unwrap_or_default();
    let name = serde_json::to_string(&SnapshotName { number, groups: mark.groups, has_edits: mark.has_edits });
    let snapshot_id = name.map_err(|error| damaged(FormError::Unwritable(error.to_string())))?;
    Ok(SnapshotMeta { last_log_id: mark.applied, last_membership: mark.membership, snapshot_id })
}

/// Replaces the pinset by the snapshot.
fn restore(state: &dyn State, meta: &SnapshotMeta<Member, ()>, file: &SnapshotFile) -> Result<Mark, MachineError> {
    let name: SnapshotName =
        serde_json::from_str(&meta.snapshot_id).map_err(|error| FormError::Unreadable(error.to_string()))?;
    let mark = Mark {
        applied: meta.last_log_id,
        membership: meta.last_membership.clone(),
        groups: name.groups,
        has_edits: name.has_edits,
    };
    state.replace_entries(&mut file.entries(), Some(mark.encode()?))?;
    Ok(mark)
}

/// The machine, as it is given to the engine.
#[derive(Clone, Debug)]
pub(crate) struct SharedMachine {
    machine: Arc<Machine>,
    disk: Arc<Disk>,
    /// Closed when the engine's task for the machine has ended.
    alive: watch::Sender<()>,
}

impl SharedMachine {
    pub(crate) fn new(machine: Arc<Machine>, disk: Arc<Disk>) -> Self {
        Self { machine, disk, alive: watch::Sender::default() }
    }

    /// What the log must ask before it purges entries.
    pub(crate) fn backing(&self) -> Backing {
        Backing { covered: self.machine.snapshots.covered(), alive: self.alive.subscribe() }
    }
}

fn failed(error: MachineError) -> StorageError {
    StorageIOError::write_state_machine(AnyError::new(&error)).into()
}

impl RaftStateMachine<TypeConfig> for SharedMachine {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        let mark = self.machine.mark();
        Ok((mark.applied, mark.membership))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<()>, StorageError>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let count = self
            .disk
            .retry(|| ready(blocking(|| self.machine.apply(entries.iter().cloned()))))
            .await
            .map_err(failed)?;
        Ok(vec![(); count])
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotFile>, StorageError> {
        Ok(Box::new(self.machine.snapshots.begin()))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<Member, ()>,
        snapshot: Box<SnapshotFile>,
    ) -> Result<(), StorageError> {
        let (machine, meta) = (Arc::clone(&self.machine), meta.clone());
        self.disk.retry_blocking(move || machine.install(&meta, (*snapshot).clone())).await.map_err(failed)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError> {
        let machine = Arc::clone(&self.machine);
        self.disk.retry_blocking(move || machine.current_snapshot()).await.map_err(failed)
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SharedMachine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError> {
        let machine = Arc::clone(&self.machine);
        self.disk.retry_blocking(move || machine.snapshot()).await.map_err(failed)
    }
}

#[cfg(test)]
mod tests;
