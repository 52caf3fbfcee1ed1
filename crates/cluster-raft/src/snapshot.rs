//! Snapshots of the whole pinset. A snapshot is split into pieces, so that creating, sending and installing it takes
//! the memory of one piece only.
//!
//! ```text
//! raft_meta  "snapshot"                                  → which snapshot is the current one
//!            "s" │ number, 8 bytes │ piece, 4 bytes      → checksum, 4 bytes │ entries, each after its length
//! ```
//!
//! A large snapshot can lack all its pieces, while the next one is written: see [`Snapshots::make_room`].

use crate::machine::snapshot_has_edits;
use crate::types::{FormError, LogId, Member, TypeConfig, decode, encode_as};
use bytes::{BufMut, Bytes, BytesMut};
use cluster_component::component::State;
use cluster_component::errors::StateError;
use cluster_component::tasks::lock_blocking;
use cluster_types::StateEntry;
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use openraft::SnapshotMeta;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use tokio::sync::watch;

/// The approximate size of a piece, in bytes.
const PIECE_BYTES: usize = 256 << 10;

/// The space of a removed snapshot is freed at once if it has this many pieces: 4 MiB. That takes several syncs.
const RECLAIMED_PIECES: u32 = 16;

const POINTER: &str = "snapshot";

/// Why a snapshot cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    State(#[from] StateError),
    #[error("{what} of raft snapshot {number}: {error}")]
    Damaged { number: u64, what: String, error: FormError },
    #[error("raft snapshot {0} has been replaced by a newer one")]
    Replaced(u64),
    #[error(
        "raft snapshot {0} is missing: if you have just switched to state.mapstate, start the peer once with state.dsstate"
    )]
    Removed(u64),
}

/// One snapshot, whose pieces are in the datastore.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    store: Arc<dyn Datastore>,
    number: u64,
    pub(crate) pieces: u32,
    handled: Arc<AtomicU64>,
    /// The last piece that could not be read, or else the first one. All copies of this value share it, so its count
    /// also shows whether somebody still reads the snapshot.
    suspect: Arc<AtomicU32>,
}

/// Says which snapshot is the current one.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Pointer {
    number: u64,
    pieces: u32,
    meta: SnapshotMeta<Member, ()>,
}

fn piece_key(number: u64, piece: u32) -> Vec<u8> {
    let mut key = vec![b's'];
    key.extend_from_slice(&number.to_be_bytes());
    key.extend_from_slice(&piece.to_be_bytes());
    key
}

fn damaged(number: u64, what: impl Into<String>, error: FormError) -> SnapshotError {
    SnapshotError::Damaged { number, what: what.into(), error }
}

impl SnapshotFile {
    fn new(store: &Arc<dyn Datastore>, number: u64, pieces: u32, handled: &Arc<AtomicU64>) -> Self {
        Self { store: Arc::clone(store), number, pieces, handled: Arc::clone(handled), suspect: Arc::default() }
    }

    /// Adds a piece.
    pub(crate) fn append(&mut self, data: &[u8]) -> Result<(), StoreError> {
        let mut row = Vec::with_capacity(data.len() + 4);
        row.extend_from_slice(&crc32fast::hash(data).to_be_bytes());
        row.extend_from_slice(data);
        let mut batch = Batch::new();
        batch.put(Table::RaftMeta, piece_key(self.number, self.pieces), row);
        self.store.write(batch)?;
        self.pieces += 1;
        self.handled.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Adds all entries of a state, and returns its mark.
    fn fill(&mut self, state: &dyn State) -> Result<Option<Bytes>, SnapshotError> {
        let mut piece = BytesMut::with_capacity(PIECE_BYTES + 4_096);
        let mark = state.freeze_entries(&mut |stored| {
            piece.put_u32(u32::try_from(stored.len()).unwrap_or(u32::MAX));
            piece.put_slice(stored);
            if piece.len() >= PIECE_BYTES {
                self.append(&piece)?;
                piece.clear();
            }
            Ok(())
        })?;
        if !piece.is_empty() {
            self.append(&piece)?;
        }
        Ok(mark)
    }

    /// Reads a piece.
    pub(crate) fn piece(&self, piece: u32) -> Result<Bytes, SnapshotError> {
        self.read(piece).inspect_err(|_| self.suspect.store(piece, Ordering::Relaxed))
    }

    fn read(&self, piece: u32) -> Result<Bytes, SnapshotError> {
        let of = |error| damaged(self.number, format!("piece {piece}"), error);
        let row = match self.store.get(Table::RaftMeta, &piece_key(self.number, piece)) {
            // A store on disk has checksums of its own, and finds the damage first.
            Err(StoreError::Corrupt(reason)) => return Err(of(FormError::Unreadable(reason))),
            row => row?.ok_or(SnapshotError::Replaced(self.number))?,
        };
        let (sum, data) = row.split_first_chunk::<4>().ok_or_else(|| of(FormError::Cut))?;
        if crc32fast::hash(data) != u32::from_be_bytes(*sum) {
            return Err(of(FormError::Checksum));
        }
        self.handled.fetch_add(1, Ordering::Relaxed);
        Ok(row.slice(4..))
    }

    /// Checks all pieces, by reading them.
    ///
    /// # Errors
    /// When a piece is missing or damaged.
    pub(crate) fn check(&self) -> Result<(), SnapshotError> {
        (0..self.pieces).try_for_each(|piece| self.check_piece(piece))
    }

    /// Reads one piece, which shows whether the snapshot was removed, or a reader has met damage in it.
    pub(crate) fn check_quickly(&self) -> Result<(), SnapshotError> {
        if self.pieces == 0 { Ok(()) } else { self.check_piece(self.suspect.load(Ordering::Relaxed)) }
    }

    fn check_piece(&self, piece: u32) -> Result<(), SnapshotError> {
        match self.piece(piece) {
            Err(SnapshotError::Replaced(number)) if piece == 0 => Err(SnapshotError::Removed(number)),
            Err(SnapshotError::Replaced(_)) => Err(damaged(self.number, format!("piece {piece}"), FormError::Missing)),
            other => other.map(drop),
        }
    }

    /// The records and the pins. Only one piece is read at a time.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Result<StateEntry, StateError>> + '_ {
        let mut ahead: VecDeque<Result<StateEntry, StateError>> = VecDeque::new();
        let mut piece = 0;
        std::iter::from_fn(move || {
            while ahead.is_empty() && piece < self.pieces {
                match self.piece(piece) {
                    Ok(data) => ahead.extend(entries_of(&data, self.number, piece)),
                    Err(error) => ahead.push_back(Err(unreadable(self.number, piece, &error.to_string()))),
                }
                piece += 1;
            }
            ahead.pop_front()
        })
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Removes all its pieces at once.
    pub(crate) fn remove(&self) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        (0..self.pieces).for_each(|piece| batch.delete(Table::RaftMeta, piece_key(self.number, piece)));
        self.store.write(batch)
    }

    fn is_used(&self) -> bool {
        Arc::strong_count(&self.suspect) > 1
    }

    fn is_large(&self) -> bool {
        self.pieces >= RECLAIMED_PIECES
    }
}

fn unreadable(number: u64, piece: u32, reason: &str) -> StateError {
    StateError::Damaged { cid: format!("(raft snapshot {number}, piece {piece})"), reason: reason.to_owned() }
}

pub(crate) fn entries_of(data: &[u8], number: u64, piece: u32) -> Vec<Result<StateEntry, StateError>> {
    let (mut rest, mut entries) = (data, Vec::new());
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let Some((bytes, after)) = after.split_at_checked(u32::from_be_bytes(*length) as usize) else {
            entries.push(Err(unreadable(number, piece, "it is truncated")));
            break;
        };
        entries.push(StateEntry::from_proto(bytes).map_err(|e| unreadable(number, piece, &e.to_string())));
        rest = after;
    }
    entries
}

/// The snapshots of a peer: the current one, and those that are being created or received.
#[derive(Debug)]
pub(crate) struct Snapshots {
    store: Arc<dyn Datastore>,
    current: Mutex<Option<(Pointer, SnapshotFile)>>,
    /// Earlier snapshots that were still being sent when a newer one replaced them, and those that failed; by number.
    lent: Mutex<BTreeMap<u64, SnapshotFile>>,
    next: AtomicU64,
    /// Pieces written and read so far.
    handled: Arc<AtomicU64>,
    /// Whether a member has needed a snapshot since the last one was begun.
    was_sent: AtomicBool,
    /// The index of the last entry that a start would find applied, or in a snapshot.
    covered: watch::Sender<Option<u64>>,
}

impl Snapshots {
    /// Finds the current snapshot, and removes what is left of others.
    pub(crate) fn open(store: Arc<dyn Datastore>) -> Result<Self, SnapshotError> {
        let row = store.get(Table::RaftMeta, POINTER.as_bytes())?;
        let read = |row: Bytes| decode::<Pointer>(&row).map_err(|error| damaged(0, "the pointer", error));
        let current = row.map(read).transpose()?;
        let counts = current.as_ref().map(|pointer| pointer.number);
        let mut stray = Batch::new();
        let mut last = counts.unwrap_or(0);
        store.scan_keys(Table::RaftMeta, Bound::Included(b"s"), Bound::Excluded(b"t"), &mut |key| {
            let number = key.get(1..9).and_then(|n| n.try_into().ok()).map(u64::from_be_bytes);
            if let Some(number) = number.filter(|_| key.len() == 13) {
                last = last.max(number);
                if Some(number) != counts {
                    stray.delete(Table::RaftMeta, key.to_vec());
                }
            }
            ControlFlow::Continue(())
        })?;
        if !stray.is_empty() {
            store.write(stray)?;
        }
        let handled = Arc::default();
        let current = current.map(|pointer| {
            let file = SnapshotFile::new(&store, pointer.number, pointer.pieces, &handled);
            (pointer, file)
        });
        let next = AtomicU64::new(last + 1);
        Ok(Self {
            store,
            current: Mutex::new(current),
            lent: Mutex::default(),
            next,
            handled,
            was_sent: AtomicBool::new(false),
            covered: watch::Sender::default(),
        })
    }

    /// Call this when the log is no longer needed up to this entry.
    pub(crate) fn cover(&self, last: Option<LogId>) {
        self.covered.send_modify(|covered| *covered = (*covered).max(last.map(|id| id.index)));
    }

    /// Follows the index of the last entry that the log need not keep.
    pub(crate) fn covered(&self) -> watch::Receiver<Option<u64>> {
        self.covered.subscribe()
    }

    /// Grows with each piece that is received, checked or installed. By this number others see that there is progress.
    pub(crate) fn handled(&self) -> u64 {
        self.handled.load(Ordering::Relaxed)
    }

    /// Begins a new snapshot, which has no pieces yet.
    pub(crate) fn begin(&self) -> SnapshotFile {
        SnapshotFile::new(&self.store, self.next.fetch_add(1, Ordering::SeqCst), 0, &self.handled)
    }

    /// The current snapshot.
    pub(crate) fn current(&self) -> Option<(SnapshotMeta<Member, ()>, SnapshotFile)> {
        let current = lock_blocking(&self.current);
        current.as_ref().map(|(pointer, file)| (pointer.meta.clone(), file.clone()))
    }

    /// The approximate size of the current snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        lock_blocking(&self.current).as_ref().map_or(0, |(_, file)| u64::from(file.pieces) * PIECE_BYTES as u64)
    }

    pub(crate) fn note_sending(&self) {
        self.was_sent.store(true, Ordering::Relaxed);
    }

    /// Removes the pieces of a large current snapshot before the next one is built, so that the disk need not have room
    /// for both. They stay unless `state` is in the same store, readable, and has `applied` all of them. Then no crash
    /// keeps this removal without these pins, and every version rebuilds a snapshot whose pieces are missing.
    pub(crate) fn make_room(&self, state: &dyn State, applied: Option<LogId>) -> Result<(), SnapshotError> {
        let is_spare = |(pointer, file): &&(Pointer, SnapshotFile)| {
            file.is_large() && !file.is_used() && pointer.meta.last_log_id <= applied
        };
        // The engine keeps asking for the snapshot of an absent member, and applies nothing while it waits for one.
        if self.was_sent.swap(false, Ordering::Relaxed)
            || !state.store().is_some_and(|store| Arc::ptr_eq(&store, &self.store))
            || lock_blocking(&self.current).as_ref().filter(is_spare).is_none()
        {
            return Ok(());
        }
        state.freeze(&mut |_, _| Ok(()))?;
        lock_blocking(&self.current).iter().filter(is_spare).try_for_each(|(_, file)| file.remove())?;
        self.reclaim();
        Ok(())
    }

    /// Creates a snapshot of the state, and makes it the current one. `describe` returns its metadata, given its number
    /// and the state's mark.
    pub(crate) fn build(
        &self,
        state: &dyn State,
        describe: impl FnOnce(u64, Option<Bytes>) -> Result<SnapshotMeta<Member, ()>, SnapshotError>,
    ) -> Result<openraft::Snapshot<TypeConfig>, SnapshotError> {
        // On a full disk, the pieces of earlier attempts must not take the space of this one.
        self.remove_unused()?;
        let mut file = self.begin();
        let meta = file.fill(state).and_then(|mark| describe(file.number, mark));
        match meta.and_then(|meta| self.take_up(meta.clone(), &file).map(|()| meta)) {
            Ok(meta) => Ok(openraft::Snapshot { meta, snapshot: Box::new(file) }),
            Err(error) => {
                self.retire(file);
                Err(error)
            }
        }
    }

    /// Makes this the current snapshot, durably. If there is a later one already, this one is removed instead.
    pub(crate) fn take_up(&self, meta: SnapshotMeta<Member, ()>, file: &SnapshotFile) -> Result<(), SnapshotError> {
        // The pieces must be durable before the row that refers to them.
        self.store.sync()?;
        let mut current = lock_blocking(&self.current);
        if current.as_ref().is_some_and(|(pointer, _)| pointer.meta.last_log_id > meta.last_log_id) {
            return Ok(file.remove()?);
        }
        let last = meta.last_log_id;
        let pointer = Pointer { number: file.number, pieces: file.pieces, meta };
        let row = encode_as(&pointer, snapshot_has_edits(&pointer.meta))
            .map_err(|error| damaged(file.number, "the pointer", error))?;
        let mut batch = Batch::new();
        batch.put(Table::RaftMeta, POINTER, row);
        self.store.write(batch)?;
        if let Some((_, old)) = current.replace((pointer, file.clone())) {
            self.retire(old);
        }
        self.store.sync()?;
        drop(current);
        self.cover(last);
        Ok(self.remove_unused()?)
    }

    /// Marks a snapshot to be removed once nobody uses it.
    fn retire(&self, file: SnapshotFile) {
        lock_blocking(&self.lent).insert(file.number, file);
    }

    fn remove_unused(&self) -> Result<(), StoreError> {
        let (mut removed, mut frees_any, mut frees_much) = (Ok(()), false, false);
        // A member on a slow link would never get a snapshot if each new one removed the one that is being sent.
        lock_blocking(&self.lent).retain(|_, file| {
            let stays = file.is_used() || file.remove().map_err(|error| removed = Err(error)).is_err();
            frees_any |= !stays;
            frees_much |= !stays && file.is_large();
            stays
        });
        // That also drops a damaged file of which nothing else is needed.
        if frees_much || frees_any && self.store.check_intact().is_err() {
            self.reclaim();
        }
        removed
    }

    fn reclaim(&self) {
        if let Err(error) = self.store.reclaim(Table::RaftMeta) {
            tracing::warn!(%error, "cannot free the space of the last raft snapshot; the next one will retry");
        }
    }

    /// Returns a received snapshot as one of this datastore. If it is in another datastore, it is copied.
    pub(crate) fn adopt(&self, file: SnapshotFile) -> Result<SnapshotFile, SnapshotError> {
        if Arc::ptr_eq(&file.store, &self.store) {
            return Ok(file);
        }
        let mut own = self.begin();
        for piece in 0..file.pieces {
            own.append(&file.piece(piece)?)?;
        }
        Ok(own)
    }
}
