//! Works on the pinset of a peer that is not running: completes, imports, removes it, and writes backups.

use crate::identity::ClusterId;
use crate::imports::Import;
use crate::log::{self, LogStore};
use crate::machine::{Machine, Mark, stored_mark};
use crate::types::{LogId, Member, Membership};
use cluster_component::PAGE_MAX;
use cluster_component::component::{State, StateRead, edited};
use cluster_component::errors::StateError;
use cluster_types::account::Records;
use cluster_types::space::SIZE_RECORDS;
use cluster_types::store::{Datastore, StoreError};
use cluster_types::{Edit, PeerId, Pin, StateEntry};
use openraft::CommittedLeaderId;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::broadcast;

/// Advice for users: what to do with a peer whose disk returned other data than was written.
pub const ADVICE: &str = "If a majority of the members is running without this peer: run state cleanup here, \
 then daemon --bootstrap with the address of another member. If not, or if another member is damaged too, do not \
 remove anything: see docs/operations/recovery.md";

/// The [`backup`] of a part of the log. It displaces no other one: an earlier part becomes `raft.partial.N.json`. All go
/// with the next whole backup.
pub const PARTIAL_BACKUP: &str = "raft.partial.json";

/// Why an operation of this module failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OfflineError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The pinset could not be read or written.
    #[error(transparent)]
    State(#[from] StateError),
    /// The log or a snapshot is damaged.
    #[error("{0}. {advice}", advice = ADVICE)]
    Damaged(String),
    /// A backup could not be written.
    #[error("cannot write the backup: {0}")]
    Backup(#[from] io::Error),
}

/// The cluster that a peer is in, according to its own log.
#[derive(Debug, Default)]
pub struct Cluster {
    /// Its members; empty if the peer is in none.
    pub members: BTreeSet<PeerId>,
    /// Its identity, if it has one yet.
    pub id: Option<ClusterId>,
    /// Whether the peer began without data, and has only a part of the log.
    pub is_partial: bool,
}

impl Cluster {
    fn of(mark: &Mark) -> Self {
        let members = mark.membership.voter_ids().filter_map(|member| member.peer()).collect();
        Self { members, id: ClusterId::of(&mark.groups), is_partial: false }
    }
}

/// Applies all log entries that are known to be committed to the pinset, as a start does.
fn catch_up(store: &Arc<dyn Datastore>, state: Arc<dyn State>) -> Result<(Machine, LogStore), OfflineError> {
    let (changes, _) = broadcast::channel(1);
    let machine = Machine::open(store, state, changes).map_err(damaged)?;
    let log = LogStore::new(Arc::clone(store));
    log.check(machine.mark().applied).map_err(damaged)?;
    machine.catch_up(&log).map_err(damaged)?;
    Ok((machine, log))
}

fn damaged(error: impl std::error::Error) -> OfflineError {
    OfflineError::Damaged(error.to_string())
}

/// The pinset of a peer that is not running.
#[allow(missing_debug_implementations)] // The state is a trait that does not implement `Debug`.
pub struct Pinset {
    state: Arc<dyn StateRead>,
    /// What changes after that, by the sort keys of the CIDs. `None`: the pin is removed.
    later: BTreeMap<Vec<u8>, Option<StateEntry>>,
    /// The same for records.
    later_records: BTreeMap<String, Option<Vec<u8>>>,
    cluster: Cluster,
}

impl Pinset {
    /// Returns the pinset as it is stored.
    #[must_use]
    pub fn stored(state: Arc<dyn StateRead>) -> Self {
        Self { state, later: BTreeMap::new(), later_records: BTreeMap::new(), cluster: Cluster::default() }
    }

    /// Returns the pinset with all changes that are in the log. Only the other members know whether the last of them
    /// are committed, so those are not applied to the state; but they may have been acknowledged.
    ///
    /// # Errors
    /// When the pinset, the log or a snapshot cannot be read, or is damaged.
    pub fn with_whole_log(store: &Arc<dyn Datastore>, state: &Arc<dyn State>) -> Result<Self, OfflineError> {
        let (machine, log) = catch_up(store, Arc::clone(state))?;
        let (mark, changes) = machine.rest(&log).map_err(damaged)?;
        let records = changes.iter().filter_map(|edit| match edit {
            Edit::Record(key, value) => Some((key.clone(), value.clone())),
            _ => None,
        });
        let later_records = records.collect();
        let later = edited(&**state, changes)?.into_iter();
        let later =
            later.map(|(cid, requests)| (cid.sort_key(), (!requests.by_owner.is_empty()).then(|| requests.into())));
        let cluster = Cluster { is_partial: log.replays().map_err(damaged)?, ..Cluster::of(&mark) };
        Ok(Self { state: Arc::clone(state) as _, later: later.collect(), later_records, cluster })
    }

    /// The cluster of this peer, according to the whole log.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The pins, in the listing order. After an error, the iteration must end.
    pub fn pins(&self) -> impl Iterator<Item = Result<Pin, StateError>> + '_ {
        self.entries().filter_map(|entry| entry.map(StateEntry::into_pin).transpose())
    }

    /// The records, in the order of their keys. Those of sizes are left out: the peers find them out again.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn records(&self) -> Result<Vec<StateEntry>, StateError> {
        let all = self.with_later(self.state.records_before(SIZE_RECORDS)?, |key| key < SIZE_RECORDS);
        Ok(all.into_iter().map(|(key, value)| StateEntry::Record(key, value)).collect())
    }

    /// The records whose keys have this prefix.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn records_below(&self, prefix: &str) -> Result<Records, StateError> {
        Ok(self.with_later(self.state.records(prefix)?, |key| key.starts_with(prefix)))
    }

    fn with_later(&self, mut records: Records, is_asked: impl Fn(&str) -> bool) -> Records {
        for (key, value) in self.later_records.iter().filter(|(key, _)| is_asked(key)) {
            match value {
                Some(value) => records.insert(key.clone(), value.clone()),
                None => records.remove(key),
            };
        }
        records
    }

    /// As [`pins`](Self::pins), with their requests.
    pub fn entries(&self) -> impl Iterator<Item = Result<StateEntry, StateError>> + '_ {
        let mut after = None;
        let pages = std::iter::from_fn(move || match self.state.requests_page(after.as_ref(), PAGE_MAX) {
            Ok(pins) => {
                after = Some(pins.last()?.pin()?.cid);
                Some(pins.into_iter().map(StateEntry::from).map(Ok).collect())
            }
            Err(error) => Some(vec![Err(error)]),
        });
        let (mut stored, mut later) = (pages.flatten().peekable(), self.later.iter().peekable());
        std::iter::from_fn(move || {
            loop {
                let next = match stored.peek() {
                    Some(Ok(pin)) => pin.cid().map(|cid| cid.sort_key()),
                    Some(Err(_)) => return stored.next(),
                    None => None,
                };
                let is_due = |changed: &Vec<u8>| next.as_ref().is_none_or(|next| changed <= next);
                let Some((changed, new)) = later.next_if(|(changed, _)| is_due(changed)) else { return stored.next() };
                if next.as_ref() == Some(changed) {
                    stored.next();
                }
                if let Some(pin) = new {
                    return Some(Ok(pin.clone()));
                }
            }
        })
    }

    /// Checks that a list with so many [entries](Self::entries) has left out no damaged pin.
    ///
    /// # Errors
    /// That of the first such pin, or when the state cannot be read.
    pub fn check_listed(&self, count: u64) -> Result<(), StateError> {
        if self.later.is_empty() && self.state.len()? == count {
            return Ok(());
        }
        self.state.visit_snapshot(&mut |_| ControlFlow::Continue(())).map(drop)
    }

    /// Whether there are no pins.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn is_empty(&self) -> Result<bool, StateError> {
        Ok(self.pins().next().transpose()?.is_none())
    }
}

/// How many terms a peer skips when it continues alone.
const TERMS_AHEAD: u64 = 1 << 20;

/// Replaces all data of this peer by these pins. They become the pinset of a cluster with these members and an empty
/// log. The cluster begins once a majority of them has imported the same pins, with the same members. Returns the number of
/// pins. If this is interrupted, the peer refuses what is left until this or [`clean`] is done again.
///
/// If there is only one member, former ones may restart that were believed lost. They would be elected by the members
/// that join from now on, because their logs are longer, and pins would get lost. So the new log begins at a term that
/// theirs have not reached.
///
/// # Errors
/// When the store fails, or the first error of the pins.
pub fn import(
    store: &Arc<dyn Datastore>,
    state: &Arc<dyn State>,
    members: &BTreeSet<PeerId>,
    pins: &mut impl Iterator<Item = Result<impl Into<StateEntry>, StateError>>,
) -> Result<u64, OfflineError> {
    let log = LogStore::new(Arc::clone(store));
    // Unreadable data is being replaced anyway.
    let term = if members.len() == 1 { log.last_term().unwrap_or(0) + TERMS_AHEAD } else { 1 };
    let mut import = Import::new(members);
    log::start_over(&**store, cluster_of(&**state))?;
    // The leader of this entry is nobody, so that it is the same at every member that imports the pins.
    let id = LogId::new(CommittedLeaderId::new(term, Member::default()), 1);
    let voters: BTreeSet<Member> = members.iter().copied().map(Member::new).collect();
    let membership = Membership::new(Some(id), openraft::Membership::new(vec![voters], None));
    let mut mark = Mark { applied: Some(id), membership, ..Mark::default() };
    let entries = pins.map(|entry| entry.map(Into::into));
    let mut entries = entries.inspect(|entry| {
        mark.has_edits |= !matches!(entry, Ok(StateEntry::Pin(_)));
        entry.iter().for_each(|entry| import.add(entry));
    });
    state.replace_entries(&mut entries, None)?;
    state.apply(&[], mark.encode().map_err(damaged)?)?;
    let (changes, _) = broadcast::channel(1);
    let machine = Machine::open(store, Arc::clone(state), changes).map_err(damaged)?;
    machine.snapshot().map_err(damaged)?;
    log.begin_behind(id).map_err(damaged)?;
    log.set_import(import).map_err(damaged)?;
    log::started_over(&**store)?;
    Ok(state.len()?)
}

/// Removes the log, the snapshots and the pinset, durably. If this is interrupted, the peer refuses what is left until
/// this or [`import`] is done again.
///
/// # Errors
/// When the store fails.
pub fn clean(store: &dyn Datastore, state: &dyn State) -> Result<(), OfflineError> {
    log::start_over(store, cluster_of(state))?;
    state.replace(&mut std::iter::empty(), None)?;
    Ok(log::started_over(store)?)
}

/// The identity that a pinset has, unless it is damaged. One in memory must have been read before.
fn cluster_of(state: &dyn State) -> Option<ClusterId> {
    ClusterId::of(&stored_mark(state).ok()?.groups)
}

fn backup_path(folder: &Path, number: usize) -> PathBuf {
    folder.join(format!("raft.old.{number}.json"))
}

/// Writes the records and the pinset to `raft.old.0.json`, for `state import`, and returns the path of this file. The
/// numbers of older backups rise by one, and only the latest `keep` backups stay. An empty pinset needs no backup: then
/// it returns `None`.
///
/// # Errors
/// When the backup cannot be written; then the older ones are unchanged. Or when an older one cannot be renamed or
/// removed.
pub fn backup(pinset: &Pinset, folder: &Path, keep: usize) -> Result<Option<PathBuf>, OfflineError> {
    let partial = folder.join(PARTIAL_BACKUP);
    let mut earlier_parts = (1..).map(|number: u64| folder.join(format!("raft.partial.{number}.json")));
    let new = folder.join("raft.old.new");
    if pinset.cluster.is_partial {
        write_pins(pinset, &new)?;
        if partial.try_exists()? {
            fs::rename(&partial, earlier_parts.find(|path| !path.exists()).expect("the numbers do not end"))?;
        }
        fs::rename(new, &partial)?;
        fs::File::open(folder)?.sync_all()?;
        return Ok(Some(partial));
    }
    if pinset.is_empty()? && pinset.records()?.is_empty() {
        return Ok(None);
    }
    write_pins(pinset, &new)?;
    for number in (0..keep.saturating_sub(1)).rev() {
        match fs::rename(backup_path(folder, number), backup_path(folder, number + 1)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
    }
    let path = backup_path(folder, 0);
    fs::rename(new, &path)?;
    fs::File::open(folder)?.sync_all()?;
    let _ends_at_the_first_missing_one = [partial].into_iter().chain(earlier_parts).try_for_each(fs::remove_file);
    // There are more if `keep` was larger before.
    for number in keep.max(1).. {
        match fs::remove_file(backup_path(folder, number)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            removed => removed?,
        }
    }
    Ok(Some(path))
}

fn write_pins(pinset: &Pinset, path: &Path) -> Result<(), OfflineError> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    let (mut out, mut line) = (BufWriter::with_capacity(1 << 20, file), Vec::new());
    for entry in pinset.records()?.into_iter().map(Ok).chain(pinset.entries()) {
        line.clear();
        entry?.write_line(&mut line);
        out.write_all(&line)?;
    }
    Ok(out.into_inner().map_err(|e| e.into_error())?.sync_all()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_datastore::MemoryStore;
    use cluster_peer::state::dsstate::DsState;
    use cluster_testkit::contract::{cid, pin};

    #[test]
    fn the_backup_of_a_partial_log_replaces_no_earlier_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let back_up = |pins, is_partial| {
            let mut pinset = Pinset::stored(Arc::new(DsState::empty(MemoryStore::volatile())));
            pinset.cluster.is_partial = is_partial;
            pinset.later.extend((0..pins).map(|number| (cid(number).sort_key(), Some(pin(number, "").into()))));
            backup(&pinset, folder.path(), 1).expect("written");
            let lines = |name| fs::read_to_string(folder.path().join(name)).ok().map(|text| text.lines().count());
            [PARTIAL_BACKUP, "raft.partial.1.json", "raft.old.0.json"].map(lines)
        };

        assert_eq!(back_up(3, true), [Some(3), None, None]);
        assert_eq!(back_up(1, true), [Some(1), Some(3), None]);
        assert_eq!(back_up(4, false), [None, None, Some(4)]);
    }

    #[test]
    fn unapplied_log_entries_are_merged_into_the_pinset_in_order() {
        let state = Arc::new(DsState::empty(MemoryStore::volatile()));
        state.replace(&mut [1, 3, 5, 7].map(|number| Ok(pin(number, "old"))).into_iter(), None).expect("written");
        let mut pinset = Pinset::stored(state);
        for number in [0, 2, 3, 8] {
            pinset.later.insert(cid(number).sort_key(), Some(pin(number, "new").into()));
        }
        for number in [4, 5, 9] {
            pinset.later.insert(cid(number).sort_key(), None);
        }

        let pins = pinset.pins().map(|pin| pin.expect("a pin"));

        let mut expected = [(0, "new"), (1, "old"), (2, "new"), (3, "new"), (7, "old"), (8, "new")];
        expected.sort_by_key(|(number, _)| cid(*number).sort_key());
        let expected = expected.map(|(number, name)| (cid(number), name.to_owned()));
        assert_eq!(pins.map(|pin| (pin.cid, pin.options.name)).collect::<Vec<_>>(), expected);
    }

    /// A member that was believed lost must not be elected by the members of the new cluster.
    #[test]
    fn a_peer_that_continues_alone_starts_above_the_terms_of_former_members() {
        let store: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
        let (state, log): (Arc<dyn State>, _) =
            (Arc::new(DsState::empty(MemoryStore::volatile())), LogStore::new(Arc::clone(&store)));
        log.begin_behind(LogId::new(CommittedLeaderId::new(70, Member::default()), 9)).expect("written");
        let term_after = |members: &[PeerId]| {
            let members = members.iter().copied().collect();
            import(&store, &state, &members, &mut std::iter::empty::<Result<Pin, _>>()).expect("imported");
            log.last_term().expect("read")
        };
        let (me, other) = (PeerId::random(), PeerId::random());

        assert!(term_after(&[me]) >= 70 + TERMS_AHEAD);
        assert!(term_after(&[me]) >= 70 + 2 * TERMS_AHEAD);
        assert_eq!(term_after(&[me, other]), 1, "all that import the same must agree");
    }
}
