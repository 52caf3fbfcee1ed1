//! Works on the pinset of a peer that is not running: export, import, cleanup.

use crate::choice::ConnectorChoice;
use crate::config::Configuration;
use crate::datastore::{self, Store};
use crate::folder::Folder;
use crate::generation::{self, Generation};
use crate::import::Checked;
pub use crate::import::overrides::Overrides;
use crate::ports::{SystemClock, SystemEntropy};
use crate::switch::Switch;
use cluster_component::component::State;
use cluster_component::config::Settings;
use cluster_component::errors::StateError;
use cluster_component::ports::Clock;
use cluster_core::crdt::ReplicaError;
use cluster_core::pinset::replaced::Replacements;
use cluster_core::pinset::{complete, derived};
pub use cluster_crdt::graph::Info as CrdtInfo;
use cluster_crdt::graph::{self, GraphError};
use cluster_crdt::offline;
use cluster_embedded::EmbeddedConfig;
use cluster_peer::cluster::names_for_export;
use cluster_peer::state::replicastate::ReplicaState;
use cluster_peer::{first_pinset, former};
use cluster_raft::offline::{PARTIAL_BACKUP, Pinset};
use cluster_types::account::HAS_USERS;
use cluster_types::admission::RecordedTrust;
use cluster_types::store::{Batch, Datastore, DatastoreExt, DatastoreRead, StoreError, Table};
use cluster_types::{PeerId, Pin, StateEntry, Timestamp};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

/// After how many written pins the progress is reported.
const REPORTED_EVERY: u64 = 1_000;

/// Why an operation on the state failed. Nothing was changed unless the text says so.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OfflineError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The log or the state of raft failed.
    #[error(transparent)]
    Raft(#[from] cluster_raft::offline::OfflineError),
    /// The replica failed.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    /// The pinset could not be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The DAG of the crdt could not be read.
    #[error(transparent)]
    Graph(#[from] GraphError),
    /// The file could not be read or written.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The file has no pins, but the pinset has.
    #[error("the import is empty and would remove all pins: to do that, run state cleanup (nothing was changed)")]
    Empty,
    /// An import for several raft members would remove the users of the cluster.
    #[error(
        "this import would remove the users of the cluster: use --alone, which keeps them, or run state cleanup first (nothing was changed)"
    )]
    HasUsers,
    /// The peer has its pins or users with this consensus, and the configuration names the other.
    #[error(
        "the pins or users of this peer belong to {0}, but service.json names the other consensus: put that section `consensus` \
         back. To change it, run `state export`, edit the section, and run `state import`; without pins, or to join others, run \
         `state cleanup` instead. If one of these was interrupted, repeat it (nothing was changed)"
    )]
    OtherConsensus(&'static str),
    /// A pin in the file is invalid.
    #[error("pin {number} of the import is invalid: {reason} (nothing was changed)")]
    Pin {
        /// The number of the pin in the file, starting with one.
        number: u64,
        /// What is wrong.
        reason: String,
    },
}

/// The state of a peer that is not running. The caller must hold the folder's lock while it is open.
pub struct Offline {
    store: Arc<Store>,
    /// The state of raft. `None`: the consensus is crdt.
    raft: Option<RaftState>,
    generation: Option<Generation>,
    switch: Switch,
    folder: PathBuf,
    /// The embedded node and its folder, if it has further disks.
    node_with_disks: Option<(EmbeddedConfig, PathBuf)>,
}

/// The state of a peer whose consensus is raft.
struct RaftState {
    state: Arc<dyn State>,
    /// The folder for backups, and how many are kept.
    backups: (PathBuf, usize),
}

impl RaftState {
    fn back_up(&self, pinset: &Pinset) -> Result<(), OfflineError> {
        let (folder, keep) = &self.backups;
        match cluster_raft::offline::backup(pinset, folder, *keep)? {
            Some(path) => tracing::info!("cleaning and backing up the Raft state: {}", path.display()),
            None => tracing::info!("cleaning an empty Raft state"),
        }
        Ok(())
    }
}

impl std::fmt::Debug for Offline {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Offline").field("raft", &self.raft.is_some()).finish_non_exhaustive()
    }
}

impl Offline {
    /// Opens the store.
    ///
    /// # Errors
    /// When it cannot be opened.
    pub fn open(configuration: &Configuration, folder: &Folder) -> Result<Self, OfflineError> {
        folder.create()?;
        let store = datastore::open(configuration, folder)?;
        let raft = configuration.raft.as_ref().map(|raft| -> Result<RaftState, OfflineError> {
            let state = configuration.state.build(&(Arc::clone(&store) as Arc<dyn Datastore>))?;
            let keep = usize::try_from(raft.backups_rotate).unwrap_or(1);
            Ok(RaftState { state, backups: (folder.path().to_owned(), keep) })
        });
        let generation = Generation::of(configuration, folder, Arc::clone(&store) as _);
        Ok(Self {
            raft: raft.transpose()?,
            generation,
            store,
            switch: Switch::of(configuration),
            folder: folder.path().to_owned(),
            node_with_disks: match &configuration.connector {
                ConnectorChoice::Embedded(config) if !config.disks.is_empty() => {
                    Some((EmbeddedConfig::clone(config), folder.embedded()))
                }
                _ => None,
            },
        })
    }

    fn store(&self) -> Arc<dyn Datastore> {
        Arc::clone(&self.store) as Arc<dyn Datastore>
    }

    /// Returns the members of the raft cluster that `me`, this peer, is in, if something would be lost by leaving it:
    /// it has other members, or pins. Only the user can decide that. `None`: this peer is free to join another cluster.
    ///
    /// # Errors
    /// When the store cannot be read, or is damaged.
    pub fn raft_home(&self, me: &PeerId) -> Result<Option<BTreeSet<PeerId>>, OfflineError> {
        let pinset = self.pinset()?;
        let members = &pinset.cluster().members;
        let stays =
            !pinset.cluster().is_partial && members.contains(me) && (members.len() > 1 || !pinset.is_empty()?);
        Ok(stays.then(|| members.clone()))
    }

    /// Whether `me`, this raft peer, is in no cluster because it left its last one when it was stopped. False after
    /// `state cleanup`.
    ///
    /// # Errors
    /// When the store cannot be read, or is damaged.
    pub fn has_left(&self, me: &PeerId) -> Result<bool, OfflineError> {
        Ok(self.store.get(Table::RaftMeta, LEFT)?.is_some() && !self.pinset()?.cluster().members.contains(me))
    }

    /// Whether it has users, settings or trust, which crdt would merge into a cluster that it joins.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn has_policy(&self) -> Result<bool, OfflineError> {
        let is_policy =
            |key: &str| [HAS_USERS, Settings::PREFIX, RecordedTrust::PREFIX].iter().any(|it| key.starts_with(it));
        Ok(self
            .pinset()?
            .records()?
            .iter()
            .any(|record| matches!(record, StateEntry::Record(key, _) if is_policy(key))))
    }

    /// Returns the peers whose trust the records have ended.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn removed_peers(&self) -> Result<BTreeSet<PeerId>, OfflineError> {
        let records = self.pinset()?.records()?.into_iter().filter_map(|entry| match entry {
            StateEntry::Record(key, value) => Some((key, value)),
            _ => None,
        });
        Ok(RecordedTrust::of(&records.collect()).ended)
    }

    /// Returns the pinset with all acknowledged changes.
    fn pinset(&self) -> Result<Pinset, OfflineError> {
        match &self.raft {
            None => {
                // Fails if an interrupted import has left something.
                offline::convert(&*self.store, |bytes| self.store.check_room(bytes))?;
                offline::catch_up(&*self.store, &SystemEntropy::new(), &SystemClock::new())?;
                Ok(Pinset::stored(Arc::new(ReplicaState::new(self.store()))))
            }
            Some(raft) => Ok(Pinset::with_whole_log(&self.store(), &raft.state)?),
        }
    }

    /// Writes every pin as a line of JSON, in the listing order. Returns how many there are.
    ///
    /// # Errors
    /// When the store cannot be read, or the output cannot be written. A damaged pin fails after all others.
    pub fn export(&self, out: &mut impl Write) -> Result<u64, OfflineError> {
        self.switch.check(&self.store())?;
        let (mut count, mut line) = (0, Vec::new());
        let pinset = self.pinset()?;
        let names = names_for_export(|prefix| pinset.records_below(prefix));
        for entry in pinset.entries() {
            line.clear();
            names.as_exported(entry?).write_line(&mut line);
            out.write_all(&line)?;
            count += 1;
        }
        pinset.check_listed(count)?;
        Ok(count)
    }

    /// Calls `show` for every pin, in the listing order.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn each(&self, show: &mut dyn FnMut(&Pin)) -> Result<(), OfflineError> {
        self.switch.check(&self.store())?;
        for pin in self.pinset()?.pins() {
            show(&pin?);
        }
        Ok(())
    }

    /// Replaces the pinset. The whole input is first read, checked, and written to a temporary file. Only then is the
    /// old pinset removed. With raft, the cluster starts again with these members, and the old pinset is kept as a
    /// backup. While the pins are written, `written` is called regularly with the number of written pins and of all
    /// pins. Returns how many pins there are.
    ///
    /// # Errors
    /// When a pin is invalid (nothing was changed then), or the store fails.
    pub fn import(
        &mut self,
        input: &mut dyn Read, // Not generic: the parser would be compiled with the program's crate, which is not optimized.
        overrides: &Overrides,
        members: &BTreeSet<PeerId>,
        written: &mut dyn FnMut(u64, u64),
    ) -> Result<u64, OfflineError> {
        let mut checked = Checked::read(input, overrides)?;
        let mut records = std::mem::take(&mut checked.records);
        if self.raft.is_none() && !records.is_empty() {
            tracing::warn!(records = records.len(), "skipping the records of a raft backup: only raft imports them");
        }
        // Then what this consensus has is from an earlier time. Its users can have been removed since.
        let is_switch = self.switch.is_needed(&self.store())?;
        if self.raft.is_some() && !is_switch {
            // The peer's users are newer than those of a backup. But all members must import the same, and they can
            // have been stopped at different times.
            match self.pinset().ok().and_then(|pinset| pinset.records().ok()).unwrap_or_default() {
                own if own.is_empty() => {}
                own if members.len() == 1 => records = own,
                own if records.is_empty() && own.iter().any(is_about_users) => return Err(OfflineError::HasUsers),
                _ => {}
            }
        }
        let was_empty = self.pinset().is_ok_and(|pinset| pinset.is_empty() == Ok(true));
        // An export that failed leaves an empty file. It may have failed because this pinset cannot be read.
        if checked.count == 0 && (!was_empty || is_switch) {
            return Err(OfflineError::Empty);
        }
        self.forget_pinset()?;
        if self.raft.is_none() && is_switch {
            offline::clean(&*self.store)?;
        }
        if self.raft.is_none() && (was_empty || is_switch) {
            first_pinset::begin(&*self.store)?;
        }
        former::note_import(&*self.store)?;
        let (mut done, all, sorted) = (0, checked.count, checked.is_sorted());
        let pins = checked.into_rows()?.inspect(|_| {
            done += 1;
            if done % REPORTED_EVERY == 0 {
                written(done, all);
            }
        });
        let imported = match &self.raft {
            None => {
                let author = offline::new_author(&SystemEntropy::new(), &SystemClock::new());
                offline::import(&*self.store, pins, sorted, author)?
            }
            Some(raft) => {
                let left_out = self.pinset().map(|pinset| &pinset.cluster().members - members).unwrap_or_default();
                if !left_out.is_empty() {
                    tracing::warn!(
                        left_out = Vec::from_iter(left_out.iter().map(PeerId::to_string)).join(", "),
                        "the import begins a new cluster without some of the members: let them join it after `state cleanup`"
                    );
                }
                self.back_up_best_effort(raft);
                // The import can be an export of that part.
                if raft.backups.0.join(PARTIAL_BACKUP).try_exists()? {
                    self.generation.iter().try_for_each(Generation::note_older)?;
                }
                let damaged = |reason: String| StateError::Damaged { cid: "(import)".into(), reason };
                let pins = pins.map(|row| {
                    let (_, pin) = row.map_err(|e| damaged(e.to_string()))?;
                    StateEntry::from_proto(&pin).map_err(|e| damaged(e.to_string()))
                });
                cluster_raft::offline::import(
                    &self.store(),
                    &raft.state,
                    members,
                    &mut records.into_iter().map(Ok).chain(pins),
                )?
            }
        };
        // Otherwise a copy of the datastore that is restored later would count as new, and not as older than their blocks.
        if let Some((config, folder)) = &self.node_with_disks
            && let Err(error) = cluster_embedded::Repository::note_disks(config, folder, self.store())
        {
            tracing::warn!(%error, "cannot read the disks of the embedded IPFS node: start the peer before you copy its folder");
        }
        self.store.close()?;
        Ok(imported)
    }

    /// Returns a summary of the DAG of the crdt.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn crdt_info(&self) -> Result<CrdtInfo, OfflineError> {
        Ok(graph::info(&*self.store)?)
    }

    /// Writes the DAG of the crdt as a graph for Graphviz.
    ///
    /// # Errors
    /// When the store cannot be read, or `out` cannot be written.
    pub fn crdt_draw(&self, out: &mut impl Write) -> Result<(), OfflineError> {
        Ok(graph::draw(&*self.store, out)?)
    }

    /// Marks the DAG of the crdt as dirty (blocks may be missing) or as complete. The mark is durable.
    ///
    /// # Errors
    /// When the store fails.
    pub fn crdt_mark(&self, dirty: bool) -> Result<(), OfflineError> {
        Ok(graph::mark(&*self.store, dirty)?)
    }

    /// Removes the pinset. With raft, a backup of it is kept.
    ///
    /// # Errors
    /// When the store fails.
    pub fn clean(&self) -> Result<(), OfflineError> {
        if let Some(raft) = &self.raft {
            self.back_up_best_effort(raft);
        }
        self.remove()
    }

    /// Prepares a raft peer that [is free](Self::raft_home) for another cluster: removes its single-member cluster,
    /// which has no pins. State from an unfinished join is kept, and is completed when the peer joins. If it ends at a
    /// time when the peer was a member, it goes into a backup instead.
    ///
    /// # Errors
    /// When the store fails.
    pub fn make_room(&self, me: &PeerId) -> Result<(), OfflineError> {
        self.switch.check(&self.store())?;
        let pinset = self.pinset()?;
        if !pinset.cluster().members.contains(me) {
            return Ok(());
        }
        if pinset.cluster().is_partial { self.clean() } else { self.remove() }
    }

    fn remove(&self) -> Result<(), OfflineError> {
        self.forget_pinset()?;
        // A request to drain or to leave applies only to the cluster of this pinset.
        generation::keeping_number(&*self.store, former::remove_other_rows)?;
        match &self.raft {
            None => offline::clean(&*self.store)?,
            Some(raft) => cluster_raft::offline::clean(&*self.store, &*raft.state)?,
        }
        Ok(self.store.close()?)
    }

    /// Removes what follows from the pinset, before that is removed or replaced.
    fn forget_pinset(&self) -> Result<(), OfflineError> {
        self.switch.remove_other(&self.store(), &self.folder)?;
        let pinset = match &self.raft {
            None => Pinset::stored(Arc::new(ReplicaState::new(self.store()))),
            Some(raft) => self.readable_pinset(raft),
        };
        Ok(forget(&*self.store, &pinset)?)
    }

    /// Whether the peer has not run with this datastore, or has had no garbage collection since its pinset was removed.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_new_or_cleaned(&self) -> Result<bool, OfflineError> {
        Ok(!former::has_begun(&*self.store)? || former::since(&*self.store)?.is_some())
    }

    /// Whether the peer began without pins, and has not got the pinset of the members that it knows.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn awaits_pinset(&self) -> Result<bool, OfflineError> {
        let is_partial = self.pinset()?.cluster().is_partial;
        Ok(is_partial || first_pinset::awaited(&*self.store)?.is_some_and(|members| !members.is_empty()))
    }

    /// A damaged pinset can still be removed, because the user asked for it.
    fn back_up_best_effort(&self, raft: &RaftState) {
        if let Err(error) = raft.back_up(&self.readable_pinset(raft)) {
            tracing::warn!(%error, "the Raft state is removed without a backup");
        }
    }

    /// The pinset, or if the raft log cannot be read, the pins that are known without it.
    fn readable_pinset(&self, raft: &RaftState) -> Pinset {
        self.pinset().unwrap_or_else(|error| {
            tracing::warn!(%error, "changes that are only in the raft log cannot be read, and are left out");
            Pinset::stored(Arc::clone(&raft.state) as _)
        })
    }
}

/// Waits for the next second to begin, and returns it. Pins have whole seconds, so all earlier ones are older, and no
/// later one is.
fn next_second() -> Timestamp {
    let now = SystemClock::new().now().wall;
    let next = Timestamp::from_unix(now.unix_secs() + 1, 0);
    std::thread::sleep(next.saturating_since(now));
    next
}

pub(crate) fn is_about_users(record: &StateEntry) -> bool {
    matches!(record, StateEntry::Record(key, _) if key == HAS_USERS)
}

/// This row, in the table `RaftMeta`, records that this peer left its cluster when it was stopped. It is removed with
/// the rest of the table.
const LEFT: &[u8] = b"left";

/// This row, in the same table, records that this peer has left or was removed, until a cluster has accepted it.
const OUTSIDE: &[u8] = b"outside";

/// Notes that this raft peer is not a member any more.
pub(crate) fn note_left(store: &dyn Datastore, was_removed: bool) -> Result<(), StoreError> {
    let mut batch = Batch::new();
    batch.put(Table::RaftMeta, OUTSIDE, Vec::new());
    if !was_removed {
        batch.put(Table::RaftMeta, LEFT, Vec::new());
    }
    store.write(batch).and_then(|()| store.sync())
}

/// Whether a raft peer can start. A former member that joins nobody would found an empty cluster, and acknowledge pins
/// that no other peer gets.
pub(crate) fn admit_raft_start(store: &dyn Datastore, joins: bool) -> Result<bool, StoreError> {
    Ok(joins || store.get(Table::RaftMeta, OUTSIDE)?.is_none())
}

/// Notes that a raft cluster has accepted this peer.
pub(crate) fn note_joined(store: &dyn Datastore) -> Result<(), StoreError> {
    let mut batch = Batch::new();
    batch.delete(Table::RaftMeta, OUTSIDE);
    store.write(batch).and_then(|()| store.sync())
}

/// Removes what follows from a pinset, and notes what the daemon must keep of it.
pub(crate) fn forget(store: &dyn Datastore, pinset: &Pinset) -> Result<(), StoreError> {
    let records = pinset.records().unwrap_or_default().into_iter().filter_map(|entry| match entry {
        StateEntry::Record(key, value) => Some((key, value)),
        _ => None,
    });
    let replacements = Replacements::read(&records.collect());
    let mut pins = pinset.pins().map_while(Result::ok).fuse();
    let origin = pinset.records_below(complete::SINCE).unwrap_or_default().remove(complete::SINCE);
    let origin = (pinset.is_empty() != Ok(true)).then(|| origin.unwrap_or_default());
    if let Err(error) = former::remember(store, &mut pins, &replacements, origin, next_second) {
        tracing::warn!(%error, "cannot note what the IPFS daemon holds: it keeps that also if the next pinset lacks it");
    }
    forget_statuses(store)?;
    store.write(derived::close())
}

/// Removes the index of the tracker. This must be done before the pinset is removed or replaced: the tracker unpins
/// every CID that is in its index but not in the pinset, so at the next start the IPFS daemon would lose all of them.
pub(crate) fn forget_statuses(store: &dyn Datastore) -> Result<(), StoreError> {
    store.remove_range(Table::Status, Bound::Unbounded, Bound::Unbounded)?;
    store.remove_range(Table::Failed, Bound::Unbounded, Bound::Unbounded)?;
    store.remove_range(Table::Attention, Bound::Unbounded, Bound::Unbounded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_statuses(state: &Offline) -> bool {
        [Table::Status, Table::Attention].iter().any(|table| state.store.last(*table).expect("read").is_some())
    }

    fn add_statuses(state: &Offline) {
        let mut batch = Batch::new();
        batch.put(Table::Status, b"an item".as_slice(), b"pinned".as_slice());
        batch.put(Table::Attention, b"another".as_slice(), b"waits".as_slice());
        state.store.write(batch).expect("written");
    }

    /// The IPFS daemon must keep its pins when the consensus is changed.
    #[test]
    fn the_pinset_of_another_consensus_leaves_nothing_to_unpin() {
        let temp = tempfile::tempdir().expect("temp folder");
        let state = Offline::open(&Configuration::new(), &Folder::new(temp.path())).expect("opened");
        let [crdt, raft] = [None, Some(Default::default())].map(|raft| Configuration { raft, ..Configuration::new() });
        let start = |configuration| Switch::of(configuration).note_start(&*state.store).expect("kept");

        start(&crdt);
        add_statuses(&state);
        start(&crdt);
        assert!(has_statuses(&state), "nothing has changed");
        start(&raft);
        assert!(!has_statuses(&state));
        add_statuses(&state);
        start(&crdt);
        assert!(!has_statuses(&state));
    }

    #[test]
    fn raft_does_not_take_an_interrupted_import_of_crdt_for_an_empty_pinset() {
        use cluster_core::crdt::keys::{KEY_VERSION, VERSION_REMOVING};
        let temp = tempfile::tempdir().expect("temp folder");
        let raft = Configuration { raft: Some(Default::default()), ..Configuration::new() };
        let state = Offline::open(&raft, &Folder::new(temp.path())).expect("opened");
        let mut batch = Batch::new();
        batch.put(Table::CrdtMeta, KEY_VERSION, vec![VERSION_REMOVING]);
        state.store.write(batch).expect("written");

        assert!(matches!(state.export(&mut Vec::new()), Err(OfflineError::OtherConsensus("crdt"))));
    }

    /// A folder of crdt with these pins, whose configuration names raft.
    fn switched_to_raft(folder: &Folder, pins: &str) -> Offline {
        let mut state = Offline::open(&Configuration::new(), folder).expect("opened");
        state.import(&mut pins.as_bytes(), &Overrides::default(), &BTreeSet::new(), &mut |_, _| {}).expect("imported");
        drop(state);
        Offline::open(&Configuration { raft: Some(Default::default()), ..Configuration::new() }, folder)
            .expect("opened")
    }

    #[test]
    fn the_pinset_of_the_other_consensus_stays_if_its_backup_cannot_be_written() {
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path());
        let state = switched_to_raft(&folder, "{\"cid\": \"QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN\"}");
        std::fs::create_dir(temp.path().join("raft.old.new")).expect("in the way");

        let error = state.clean().expect_err("no backup");

        assert!(error.to_string().starts_with("cannot write the backup"), "{error}");
        drop(state);
        let state = Offline::open(&Configuration::new(), &folder).expect("opened");
        assert_eq!(state.export(&mut Vec::new()).expect("exported"), 1);
    }

    #[test]
    fn users_without_pins_also_keep_a_peer_with_its_consensus() {
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path());
        let raft = Configuration { raft: Some(Default::default()), ..Configuration::new() };
        let state = Offline::open(&raft, &folder).expect("opened");
        let mut users = [Ok(StateEntry::Record(HAS_USERS.into(), vec![1]))].into_iter();
        let raft_state = &state.raft.as_ref().expect("raft").state;
        cluster_raft::offline::import(&state.store(), raft_state, &[PeerId::random()].into(), &mut users).expect("set");

        let checked = Switch::of(&Configuration::new()).check(&state.store());

        assert!(matches!(checked, Err(OfflineError::OtherConsensus("raft"))), "{checked:?}");
    }

    /// Pins missing from the file must not be unpinned at the next start. After a failed export, that would be all
    /// pins.
    #[test]
    fn an_import_leaves_nothing_to_unpin_and_is_not_empty() {
        let temp = tempfile::tempdir().expect("temp folder");
        let mut state = Offline::open(&Configuration::new(), &Folder::new(temp.path())).expect("opened");
        let mut import = |text: &str| {
            let none = BTreeSet::new();
            let imported = state.import(&mut text.as_bytes(), &Overrides::default(), &none, &mut |_, _| {});
            if imported.is_ok() {
                state = Offline::open(&Configuration::new(), &Folder::new(temp.path())).expect("opened again");
                add_statuses(&state);
            }
            imported
        };
        let pin = "{\"cid\": \"QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN\", \"name\": null, \"expire_at\": null}";

        assert_eq!(import("").expect("nothing was here"), 0);
        assert_eq!(import(pin).expect("imported"), 1);
        let refused = import("").expect_err("nothing is left");
        assert!(matches!(refused, OfflineError::Empty), "{refused}");
        assert!(has_statuses(&state), "nothing was changed");
    }

    #[test]
    fn an_export_has_all_readable_pins_and_fails_with_a_damaged_one() {
        let temp = tempfile::tempdir().expect("temp folder");
        let open = || Offline::open(&Configuration::new(), &Folder::new(temp.path())).expect("opened");
        let mut pins = &br#"{"cid":"bafkqaaa"} {"cid":"bafkqaalb"}"#[..];
        open().import(&mut pins, &Overrides::default(), &BTreeSet::new(), &mut |_, _| {}).expect("imported");
        let state = open();
        let mut batch = Batch::new();
        batch.put(Table::CrdtPins, "bafkqaaa".parse::<cluster_types::Cid>().expect("a CID").sort_key(), vec![0xff]);
        state.store.write(batch).expect("written");

        let mut out = Vec::new();
        let error = state.export(&mut out).expect_err("a pin is missing");

        assert!(error.to_string().contains("bafkqaaa is damaged"), "{error}");
        assert!(String::from_utf8_lossy(&out).contains("bafkqaalb"));
    }

    #[test]
    fn an_import_restores_the_records_of_a_raft_backup() {
        let temp = tempfile::tempdir().expect("temp folder");
        let raft = Configuration { raft: Some(cluster_raft::RaftConfig::default()), ..Configuration::new() };
        let open = || Offline::open(&raft, &Folder::new(temp.path())).expect("opened");
        let mut backup = &br#"{"record":"key","value":"AQ=="} {"cid":"bafkqaaa"}"#[..];

        let pins = open().import(&mut backup, &Overrides::default(), &[PeerId::random()].into(), &mut |_, _| {});

        assert_eq!(pins.expect("imported"), 1);
        assert_eq!(open().pinset().expect("read").records(), Ok(vec![StateEntry::Record("key".into(), vec![1])]));
    }

    /// A peer that is asked to join another cluster must not discard the last copy of its pinset.
    #[test]
    fn a_raft_peer_leaves_no_pins_and_no_other_members_behind() {
        let (me, other) = (PeerId::random(), PeerId::random());
        let pin = "{\"cid\": \"QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN\", \"name\": null, \"expire_at\": null}";
        let home_with = |text: &str, members: &[PeerId]| {
            let temp = tempfile::tempdir().expect("temp folder");
            let raft = Configuration { raft: Some(cluster_raft::RaftConfig::default()), ..Configuration::new() };
            let open = || Offline::open(&raft, &Folder::new(temp.path())).expect("opened");
            let members = members.iter().copied().collect();
            open().import(&mut text.as_bytes(), &Overrides::default(), &members, &mut |_, _| {}).expect("imported");
            open().raft_home(&me).expect("read")
        };

        assert_eq!(home_with("", &[me]), None);
        assert_eq!(home_with(pin, &[other]), None, "it is not a member");
        assert_eq!(home_with(pin, &[me]), Some([me].into()));
        assert_eq!(home_with("", &[me, other]), Some([me, other].into()));
    }

    #[test]
    fn a_part_of_a_raft_log_is_no_home_and_its_export_is_no_proof_for_a_collection() {
        let temp = tempfile::tempdir().expect("temp folder");
        let raft = Configuration { raft: Some(cluster_raft::RaftConfig::default()), ..Configuration::new() };
        let open = || Offline::open(&raft, &Folder::new(temp.path())).expect("opened");
        let me = PeerId::random();
        let import = || {
            open()
                .import(&mut &br#"{"cid":"bafkqaaa"}"#[..], &Overrides::default(), &[me].into(), &mut |_, _| {})
                .expect("imported");
            temp.path().join("pins-older").exists()
        };
        assert!(!import());
        let state = open();
        let mut batch = Batch::new();
        // The format, the checksum, and `true`.
        batch.put(Table::RaftMeta, "replays", vec![1, 0x1f, 0xd5, 0xe9, 0x1e, 0xf5]);
        state.store.write(batch).and_then(|()| state.store.sync()).expect("written");

        assert_eq!((state.raft_home(&me).ok(), state.awaits_pinset().ok()), (Some(None), Some(true)));
        state.clean().expect("removed");
        drop(state);
        assert!(import() && !temp.path().join("raft.old.0.json").exists());
    }

    /// The next start must not unpin everything at the IPFS daemon before the peer has received a pinset from others.
    #[test]
    fn a_removed_pinset_leaves_nothing_to_unpin() {
        let temp = tempfile::tempdir().expect("temp folder");
        let (configuration, folder) = (Configuration::new(), Folder::new(temp.path()));
        let state = Offline::open(&configuration, &folder).expect("opened");
        add_statuses(&state);

        state.clean().expect("removed");

        drop(state);
        let state = Offline::open(&configuration, &folder).expect("opened again");
        assert!(!has_statuses(&state));
    }
}
