//! The Raft log, in rows of the datastore. Entries are written at once, and synced before they are acknowledged.
//!
//! ```text
//! raft_log   index, 8 bytes big-endian → entry
//! raft_meta  "vote", "committed", "purged", "number" → the value of this name      (other rows: see `snapshot`)
//!            "joins" → the identity of the cluster that adds this peer (see `identity`)
//!            "replays" → whether this peer began without data, and has not reached its leader yet
//!            "tracked" → empty: the index of the tracker belongs to this pinset
//!            "anew" → empty; it exists while everything else is being removed, or a pinset imported
//! ```

use crate::disk::{Disk, FromStore};
use crate::identity::ClusterId;
use crate::imports::Import;
use crate::trimming::Sizes;
use crate::types::{
    FormError, LogId, Member, StorageError, TypeConfig, check_form, decode, encode, encode_as, entry_has_edits,
};
use bytes::Bytes;
use cluster_types::store::{Batch, Datastore, DatastoreExt, StoreError, Table};
use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{AnyError, Entry, OptionalSend, RaftLogId, RaftLogReader, StorageIOError, Vote};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::future::ready;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::sync::Arc;
use tokio::sync::watch;

/// About how many bytes of entries one message to another peer can have. The limit begins with the least, is doubled
/// each time a message arrives, and halved when one does not arrive in time. The reason: a slow link carries little
/// within `network_timeout`.
const MESSAGE_BYTES: usize = 1 << 20;
const MESSAGE_BYTES_LEAST: usize = 4 << 10;

/// How many rows are removed in one batch.
const STEP: usize = 10_000;

/// The log of this peer. Cheap to clone: all clones are the same log.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    store: Arc<dyn Datastore>,
    pub(crate) disk: Arc<Disk>,
    /// Those of the entries that were checked or written.
    pub(crate) sizes: Arc<Mutex<Sizes>>,
    /// The first index of the last message that was read with this clone, and its limit in bytes. The engine has a
    /// clone for each member that it sends entries to.
    last_message: Option<(u64, usize)>,
    backing: Option<Backing>,
}

/// Which entries the machine keeps without the log.
#[derive(Clone, Debug)]
pub(crate) struct Backing {
    /// The index of the last one.
    pub(crate) covered: watch::Receiver<Option<u64>>,
    /// Closed when no more will follow.
    pub(crate) alive: watch::Receiver<()>,
}

impl Backing {
    async fn wait_for(&mut self, index: u64) -> Result<(), LogError> {
        // Order: a snapshot that is durable counts, whatever has become of the machine since.
        tokio::select! {
            biased;
            Ok(_) = self.covered.wait_for(|covered| *covered >= Some(index)) => Ok(()),
            _ = self.alive.changed() => Err(LogError::NotInstalled(index)),
        }
    }
}

/// Why the log cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{what} of the raft log: {error}")]
    Damaged { what: String, error: FormError },
    #[error("a cleanup or import of the pinset was interrupted: run `state cleanup` or `state import` again")]
    Interrupted,
    #[error("the snapshot up to entry {0} could not be installed")]
    NotInstalled(u64),
}

impl LogError {
    fn any(&self) -> AnyError {
        AnyError::new(self)
    }
}

impl FromStore for LogError {
    fn store_error(&self) -> Option<&StoreError> {
        if let Self::Store(error) = self { Some(error) } else { None }
    }
}

pub(crate) fn key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

impl LogStore {
    pub(crate) fn new(store: Arc<dyn Datastore>) -> Self {
        Self { store, disk: Arc::default(), sizes: Arc::default(), last_message: None, backing: None }
    }

    /// The same log, for the engine: it purges only what the machine keeps.
    pub(crate) fn backed_by(&self, backing: Backing) -> Self {
        Self { backing: Some(backing), ..self.clone() }
    }

    fn meta<T: for<'de> Deserialize<'de>>(&self, name: &str) -> Result<Option<T>, LogError> {
        let row = self.store.get(Table::RaftMeta, name.as_bytes())?;
        let read = |row: bytes::Bytes| decode(&row).map_err(|error| LogError::Damaged { what: name.into(), error });
        row.map(read).transpose()
    }

    fn set_meta<T: Serialize>(&self, batch: &mut Batch, name: &'static str, value: &T) -> Result<(), LogError> {
        let row = encode(value).map_err(|error| LogError::Damaged { what: name.into(), error })?;
        batch.put(Table::RaftMeta, name, row);
        Ok(())
    }

    fn write_meta<T: Serialize>(&self, name: &'static str, value: &T) -> Result<(), LogError> {
        let mut batch = Batch::new();
        self.set_meta(&mut batch, name, value)?;
        Ok(self.store.write(batch)?)
    }

    pub(crate) fn committed(&self) -> Result<Option<LogId>, LogError> {
        Ok(self.meta::<Option<LogId>>("committed")?.flatten())
    }

    /// Returns the number from which this peer numbers its groups after this start. It is higher than all numbers of
    /// earlier starts, even if the clock was set back. If the state was removed and the earlier numbers with it, the
    /// clock makes it higher: `now` is in microseconds since 1970. Durable when this returns.
    pub(crate) fn first_number(&self, now: u64) -> Result<u64, LogError> {
        /// The most groups between two starts.
        const STEP: u64 = 1 << 32;
        let last: u64 = self.meta("number")?.unwrap_or(0);
        let first = last.saturating_add(STEP).max(now);
        self.write_meta("number", &first)?;
        self.store.sync()?;
        Ok(first)
    }

    /// The cluster that has welcomed this peer.
    pub(crate) fn joins(&self) -> Result<Option<ClusterId>, LogError> {
        Ok(self.meta::<Option<ClusterId>>("joins")?.flatten())
    }

    /// Stores the cluster that has welcomed this peer. That is durable before any entry of its log is.
    pub(crate) fn set_joins(&self, cluster: Option<ClusterId>) -> Result<(), LogError> {
        self.write_meta("joins", &cluster)
    }

    /// The import with which the log begins. Earlier versions have not recorded theirs.
    pub(crate) fn import(&self) -> Result<Option<Import>, LogError> {
        self.meta("import")
    }

    pub(crate) fn set_import(&self, import: Import) -> Result<(), LogError> {
        self.write_meta("import", &import)
    }

    /// The cluster that this peer was in before its last cleanup or import.
    pub(crate) fn former(&self) -> Result<Option<ClusterId>, LogError> {
        self.meta(FORMER)
    }

    /// Whether this peer began without data, and has not had all committed entries since.
    pub(crate) fn replays(&self) -> Result<bool, LogError> {
        Ok(self.meta("replays")?.unwrap_or(false))
    }

    pub(crate) fn set_replays(&self, replays: bool) -> Result<(), LogError> {
        self.write_meta("replays", &replays)
    }

    /// The highest term of any entry or vote here.
    pub(crate) fn last_term(&self) -> Result<u64, LogError> {
        let voted = self.meta::<Vote<Member>>("vote")?.map_or(0, |vote| vote.leader_id().term);
        Ok(self.state()?.last_log_id.map_or(0, |id| id.leader_id.term).max(voted))
    }

    /// Makes the log begin after this entry, as if all entries up to it had been purged. The next leader gets a later
    /// term.
    pub(crate) fn begin_behind(&self, id: LogId) -> Result<(), LogError> {
        self.write_meta("vote", &Vote::new(id.leader_id.term, Member::default()))?;
        self.write_meta("purged", &Some(id))?;
        self.write_meta("committed", &Some(id))
    }

    /// Returns the entries in this range, but at most about `bytes_max` bytes of them. The first entry is always
    /// included.
    pub(crate) fn entries(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> Result<Vec<Entry<TypeConfig>>, LogError> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        let (mut entries, mut bytes, mut damaged) = (Vec::new(), 0, None);
        if from >= end {
            return Ok(entries);
        }
        self.store.scan(Table::RaftLog, Bound::Included(&key(from)), Bound::Excluded(&key(end)), &mut |key, row| {
            match decode(row) {
                Ok(entry) => entries.push(entry),
                Err(error) => {
                    let index = key.try_into().map_or(0, u64::from_be_bytes);
                    damaged = Some(LogError::Damaged { what: format!("entry {index}"), error });
                    return ControlFlow::Break(());
                }
            }
            bytes += row.len();
            if bytes < bytes_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        damaged.map_or(Ok(entries), Err)
    }

    /// Checks that no entry is missing or damaged. `applied` is the last entry that the pinset has applied: the log may
    /// end before a committed entry only if the pinset has that already.
    ///
    /// # Errors
    /// When an entry is missing or damaged: names the first one. Also when a removal or an import was interrupted, so
    /// that the pinset is incomplete.
    pub(crate) fn check(&self, applied: Option<LogId>) -> Result<(), LogError> {
        if self.store.get(Table::RaftMeta, STARTING_OVER)?.is_some() {
            return Err(LogError::Interrupted);
        }
        let purged = self.meta::<Option<LogId>>("purged")?.flatten();
        let first = purged.map_or(0, |id| id.index + 1);
        let (mut next, mut wrong) = (first, None);
        self.store.scan(Table::RaftLog, Bound::Included(&key(first)), Bound::Unbounded, &mut |key, row| {
            let index = key.try_into().map_or(0, u64::from_be_bytes);
            let checked = if index == next { check_form(row) } else { Err(FormError::Missing) };
            if let Err(error) = checked {
                wrong = Some(LogError::Damaged { what: format!("entry {next}"), error });
                return ControlFlow::Break(());
            }
            self.sizes.lock().insert(index, row.len() as u64);
            next += 1;
            ControlFlow::Continue(())
        })?;
        let committed = self.committed()?.filter(|id| Some(*id) > applied && id.index >= next);
        if committed.is_some() && wrong.is_none() {
            wrong = Some(LogError::Damaged { what: format!("entry {next}"), error: FormError::Missing });
        }
        wrong.map_or(Ok(()), Err)
    }

    /// The ID of the entry at this index, if there is one.
    pub(crate) fn id_at(&self, index: u64) -> Result<Option<LogId>, LogError> {
        Ok(self.entries(index..=index, usize::MAX)?.first().map(|entry| *entry.get_log_id()))
    }

    pub(crate) fn state(&self) -> Result<LogState<TypeConfig>, LogError> {
        let purged = self.meta::<Option<LogId>>("purged")?.flatten();
        let last = match self.store.last(Table::RaftLog)? {
            Some((key, _)) => self.id_at(key.as_ref().try_into().map_or(0, u64::from_be_bytes))?,
            None => None,
        };
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.max(purged) })
    }

    fn write_entries(&self, entries: &[Entry<TypeConfig>]) -> Result<(), LogError> {
        let mut batch = Batch::new();
        for entry in entries {
            let index = entry.get_log_id().index;
            let what = || format!("entry {index}");
            let row =
                encode_as(entry, entry_has_edits(entry)).map_err(|error| LogError::Damaged { what: what(), error })?;
            self.sizes.lock().insert(index, row.len() as u64);
            batch.put(Table::RaftLog, key(index).to_vec(), row);
        }
        Ok(self.store.write(batch)?)
    }

    /// Removes the entries up to and including this index, the first one first, so that a crash leaves no gap.
    fn remove_up_to(&self, index: u64) -> Result<(), LogError> {
        self.sizes.lock().retain(|kept, _| *kept > index);
        let keys = self.keys((Bound::Unbounded, Bound::Included(&key(index))))?;
        self.remove(&keys)
    }

    /// Removes the entries from this index on, the last one first, so that a crash leaves no gap.
    fn remove_from(&self, index: u64) -> Result<(), LogError> {
        self.sizes.lock().retain(|kept, _| *kept < index);
        let mut keys = self.keys((Bound::Included(&key(index)), Bound::Unbounded))?;
        keys.reverse();
        self.remove(&keys)
    }

    fn keys(&self, range: (Bound<&[u8]>, Bound<&[u8]>)) -> Result<Vec<Vec<u8>>, LogError> {
        let mut keys = Vec::new();
        self.store.scan_keys(Table::RaftLog, range.0, range.1, &mut |key| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
        Ok(keys)
    }

    /// Removes the entries with these keys, in this order.
    fn remove(&self, keys: &[Vec<u8>]) -> Result<(), LogError> {
        for keys in keys.chunks(STEP) {
            let mut batch = Batch::new();
            keys.iter().for_each(|key| batch.delete(Table::RaftLog, key.clone()));
            self.store.write(batch)?;
        }
        Ok(())
    }

    /// Writes, and waits for a disk that fails.
    async fn write(&self, write: impl Fn() -> Result<(), LogError>) -> Result<(), LogError> {
        self.disk.retry(|| ready(write())).await
    }

    /// Writes and syncs on a thread for blocking work, and waits for a disk that fails.
    async fn write_durably(
        &self,
        write: impl Fn(&Self) -> Result<(), LogError> + Send + Sync + 'static,
    ) -> Result<(), LogError> {
        let log = self.clone();
        self.disk.retry_blocking(move || write(&log).and_then(|()| Ok(log.store.sync()?))).await
    }
}

/// This key exists while all data of a peer is being removed or replaced. If that is interrupted, what is left is not a
/// whole pinset. The key sorts before all others in its table.
const STARTING_OVER: &[u8] = b"anew";

const FORMER: &str = "former";

/// Removes the log, the votes, the snapshots and the pinset on disk. That pinset can be there even if the state is in
/// memory: if the configuration was changed, it would come back with the next change. The peer does not start until
/// [`started_over`] is called. It remembers the `cluster` that it was in, or else the one before.
pub(crate) fn start_over(store: &dyn Datastore, cluster: Option<ClusterId>) -> Result<(), StoreError> {
    // The rows can be damaged, and are removed all the same.
    let earlier = || store.get(Table::RaftMeta, FORMER.as_bytes()).ok().flatten().and_then(|row| decode(&row).ok());
    let former = cluster.or_else(earlier).and_then(|cluster| encode(&cluster).ok());
    let mut batch = Batch::new();
    batch.put(Table::RaftMeta, STARTING_OVER, Bytes::new());
    store.write(batch)?;
    store.remove_range(Table::RaftLog, Bound::Unbounded, Bound::Unbounded)?;
    store.remove_range(Table::RaftMeta, Bound::Excluded(STARTING_OVER), Bound::Unbounded)?;
    store.remove_range(Table::Pins, Bound::Unbounded, Bound::Unbounded)?;
    if let Some(row) = former {
        let mut batch = Batch::new();
        batch.put(Table::RaftMeta, FORMER, row);
        store.write(batch)?;
    }
    store.sync()
}

/// Ends what [`start_over`] began. Durable when this returns.
pub(crate) fn started_over(store: &dyn Datastore) -> Result<(), StoreError> {
    let mut batch = Batch::new();
    batch.delete(Table::RaftMeta, STARTING_OVER);
    store.write(batch)?;
    store.sync()
}

fn reading(error: LogError) -> StorageError {
    StorageIOError::read_logs(error.any()).into()
}

fn writing(error: LogError) -> StorageError {
    StorageIOError::write_logs(error.any()).into()
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry<TypeConfig>>, StorageError> {
        self.entries(range, usize::MAX).map_err(reading)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry<TypeConfig>>, StorageError> {
        let bytes = match self.last_message {
            None => MESSAGE_BYTES_LEAST,
            // The engine asks for the same entries again: the message did not arrive in time.
            Some((last, bytes)) if last == start => (bytes / 2).max(MESSAGE_BYTES_LEAST),
            Some((_, bytes)) => (bytes * 2).min(MESSAGE_BYTES),
        };
        self.last_message = Some((start, bytes));
        let mut entries = self.entries(start..end, bytes).map_err(reading)?;
        // A leader that was deposed may purge its log while it is still sending. The engine would send what is left as
        // if it began at `start`, and the receiver would store a log with a hole. It treats no entries as a heartbeat.
        let whole = entries.iter().zip(start..).take_while(|(entry, index)| entry.log_id.index == *index).count();
        entries.truncate(whole);
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        self.state().map_err(reading)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<Member>) -> Result<(), StorageError> {
        let vote = *vote;
        let saved = self.write_durably(move |log| log.write_meta("vote", &vote)).await;
        Ok(saved.map_err(|error| StorageIOError::write_vote(error.any()))?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<Member>>, StorageError> {
        Ok(self.meta("vote").map_err(|error| StorageIOError::read_vote(error.any()))?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.write(|| self.write_meta("committed", &committed)).await.map_err(writing)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        self.committed().map_err(reading)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let synced = self.write_durably(move |log| log.write_entries(&entries)).await;
        callback
            .log_io_completed(synced.as_ref().map(|_| ()).map_err(|error| std::io::Error::other(error.to_string())));
        synced.map_err(writing)
    }

    async fn truncate(&mut self, since: LogId) -> Result<(), StorageError> {
        self.write_durably(move |log| log.remove_from(since.index)).await.map_err(writing)
    }

    /// Not synced: if a crash brings the entries back, they are purged again, and all their changes are durable in a
    /// snapshot.
    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        // The engine does not wait for the installation of a snapshot (openraft, `install_full_snapshot`). After a
        // crash in between, the log would claim entries that this member has nowhere.
        if let Some(backing) = &mut self.backing {
            backing.wait_for(upto.index).await.map_err(writing)?;
        }
        self.write(|| self.write_meta("purged", &Some(upto))).await.map_err(writing)?;
        self.write(|| self.remove_up_to(upto.index)).await.map_err(writing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Group, Proposal};
    use cluster_datastore::MemoryStore;
    use openraft::{CommittedLeaderId, EntryPayload};

    /// Otherwise the same megabyte would time out on a slow link forever.
    #[tokio::test]
    async fn a_message_that_times_out_is_retried_with_fewer_entries() {
        let mut log = LogStore::new(Arc::new(MemoryStore::new()));
        let me = Member::from(1);
        let entry = |index| {
            let changes = vec![0; MESSAGE_BYTES / 16].into();
            let proposal = Proposal { groups: vec![Group { from: me, number: index, changes }] };
            let log_id = LogId::new(CommittedLeaderId::new(1, me), index);
            Entry { log_id, payload: EntryPayload::Normal(proposal) }
        };
        log.write_entries(&(0..64).map(entry).collect::<Vec<_>>()).expect("written");

        let mut counts = Vec::new();
        for start in [0, 1, 2, 3, 4, 5, 6, 7, 8, 8, 8, 9] {
            counts.push(log.limited_get_log_entries(start, 64).await.expect("read").len());
        }

        assert_eq!(counts, [1, 1, 1, 1, 1, 2, 4, 8, 16, 8, 4, 8]);
    }

    #[tokio::test]
    async fn entries_behind_purged_ones_are_not_sent_in_their_place() {
        let mut log = LogStore::new(Arc::new(MemoryStore::new()));
        let id = |index| LogId::new(CommittedLeaderId::new(1, Member::from(1)), index);
        let entries: Vec<_> = (0..17).map(|index| Entry { log_id: id(index), payload: EntryPayload::Blank }).collect();
        log.write_entries(&entries).expect("written");

        log.purge(id(15)).await.expect("purged");

        assert_eq!(log.limited_get_log_entries(10, 17).await.expect("read").len(), 0);
        assert_eq!(log.limited_get_log_entries(16, 17).await.expect("read").len(), 1);
    }

    /// Many entries are removed in several batches, and the power may fail between two of them.
    #[test]
    fn a_crash_while_entries_are_removed_leaves_no_hole() {
        let end = 2 * STEP as u64 + 100;
        let id = |index| LogId::new(CommittedLeaderId::new(1, Member::from(1)), index);
        let memory = Arc::new(MemoryStore::new());
        let log = LogStore::new(Arc::clone(&memory) as Arc<dyn Datastore>);
        let entries = (0..end).map(|index| Entry { log_id: id(index), payload: EntryPayload::Blank });
        log.write_entries(&entries.collect::<Vec<_>>()).expect("written");
        memory.sync().expect("synced");
        log.remove_from(50).expect("removed");

        for batches in 0..=3 {
            let log = LogStore::new(Arc::new(memory.crash_keeping(batches)));

            assert!(log.check(None).is_ok(), "{:?} after {batches} batches", log.check(None));
            let last = log.state().expect("read").last_log_id.map(|id| id.index);
            assert_eq!(last == Some(49), batches == 3, "{last:?} after {batches} batches");
        }
    }
}
