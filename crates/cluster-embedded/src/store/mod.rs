//! Stores blocks on disk: in segment files that are only appended to, with an index in the datastore. Leases protect
//! blocks that are in use from garbage collection. All methods block on the disk: call them outside of the async
//! threads.
//!
//! A block is synced before its row is written to the index, so that a row never refers to a missing block. At the
//! start, the last segments are read and missing rows are added. Therefore the index need not be synced.

#[cfg(test)]
mod bad_sectors;
mod calls;
mod collect;
mod compaction;
mod damage;
mod disks;
mod emptying;
mod error;
mod files;
mod generation;
mod group;
mod index;
mod lease;
mod log;
mod open;
mod reader;
mod records;
mod returning;
mod room;
mod segment;
mod unindexed;

pub(crate) use calls::{Calls, DiskFile};
pub use collect::{Collected, Root};
pub(crate) use disks::{Folder, Marker, Unusable};
pub(crate) use emptying::DiskState;
pub use error::BlockError;
pub use lease::Lease;
pub(crate) use lease::NamedBlocks;
pub(crate) use lease::Position;
pub(crate) use open::has_segments;
pub use room::{Limits, Size};
#[cfg(any(test, fuzzing))]
pub use segment::fuzzing;

use bytes::Bytes;
use cid::Cid;
use cluster_component::tasks::lock_blocking as lock;
use cluster_types::PinProgress;
use dag::{STORED_BLOCK_MAX, is_inline};
use disks::Disks;
use files::Files;
use group::Group;
use index::Index;
use lease::Leases;
use log::{Entry, Log, Unsynced, bytes_of};
use parking_lot::{Mutex, RwLock};
use segment::{Key, LEAF, Location};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{Notify, watch};

/// When this many blocks wait for a sync, one is made automatically. They take about 5 MB of memory.
const WAITING_BLOCKS_MAX: usize = 16_384;

/// When this many bytes wait for a sync, one is made automatically.
const WAITING_BYTES_MAX: u64 = 256 << 20;

/// The blocks of the embedded node.
pub struct Blockstore {
    disks: Arc<Disks>,
    index: Index,
    log: Mutex<Log>,
    /// The end of the log after the last write.
    end: Mutex<Position>,
    /// The end of the last blocks that a collection has copied, which it does without hashing them.
    copied_to: Mutex<Position>,
    /// The blocks that have no row in the index yet.
    fresh: RwLock<HashMap<Key, Location>>,
    /// Blocks that were synced, but whose rows the index has refused. They count as missing until they get them.
    unindexed: Mutex<Vec<(Key, Location)>>,
    files: Files,
    leases: Leases,
    group: Group,
    /// Held during a collection, so that there is only one at a time.
    collecting: Mutex<()>,
    /// Held while a segment is rewritten, or moves to another disk.
    moving: Mutex<()>,
    /// The bytes of each disk when it got its generation. Held while it gets the next.
    held_in_generation: Mutex<BTreeMap<usize, u64>>,
    arrived: AtomicU64,
    /// How often damage was noticed since the start. It changes while `log` is locked.
    damages: AtomicU64,
    /// How much of that was traced. The index cannot always note that there is more.
    traced: AtomicU64,
    /// See [`take_recovered`](Self::take_recovered).
    has_recovered: AtomicBool,
    noticed: Notify,
    /// Segments whose blocks from an offset on must be checked. Held while the files are compared with the index, and
    /// while a segment is removed, so that it is not taken for lost.
    suspects: Mutex<BTreeMap<u32, u64>>,
    /// The segments that have appeared since the start, and end within a record. Somebody can still be copying them.
    growing: Mutex<BTreeSet<u32>>,
    /// For each block that somebody waits for: a sender that is dropped when the block is stored.
    awaited: Mutex<HashMap<Key, watch::Sender<()>>>,
}

/// What is known about a stored block without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Present {
    /// Its size in bytes.
    pub length: u64,
    /// Whether it is a dag-pb node without links.
    pub leaf: bool,
}

impl fmt::Debug for Blockstore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Blockstore").field("folder", &self.disks.all[0].segments).finish_non_exhaustive()
    }
}

/// Returns the content of a block if its CID contains it.
fn own(cid: &Cid) -> Option<Bytes> {
    is_inline(cid).then(|| Bytes::copy_from_slice(cid.hash().digest()))
}

impl Blockstore {
    /// Protects all blocks that are stored from now on from garbage collection, until the lease is dropped.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.leases.begin(self.end())
    }

    /// Protects the stored part of a DAG from garbage collection, until the lease is dropped. Blocks that are stored
    /// must be linked to this part: fetch the DAG from its root downwards.
    #[must_use]
    pub fn lease_below(&self, root: Cid) -> Lease {
        self.leases.begin_below(root)
    }

    /// Begins a lease that also protects what the present ones do, apart from DAGs below a root.
    pub(crate) fn lease_all(&self) -> Lease {
        self.leases.begin_with_all(self.end())
    }

    /// Exchanges a lease for one that protects only these of its blocks.
    pub(crate) fn narrow(&self, _wide: Lease, blocks: NamedBlocks) -> Lease {
        self.leases.begin_named(blocks)
    }

    /// Returns a number that changes whenever blocks were stored.
    pub fn arrivals(&self) -> u64 {
        self.arrived.load(Ordering::Acquire)
    }

    /// Waits until a block is stored. Call this before you look for the block: only what is stored after the call
    /// counts.
    pub fn coming(&self, cid: &Cid) -> impl Future<Output = ()> + Send + use<> {
        let mut awaited = lock(&self.awaited);
        awaited.retain(|_, told| told.receiver_count() > 0);
        let mut came = awaited.entry(*cid.hash()).or_default().subscribe();
        async move {
            let _sender_was_dropped = came.changed().await;
        }
    }

    /// The size of all segments in bytes.
    pub fn bytes(&self) -> u64 {
        lock(&self.log).bytes()
    }

    /// How often blocks were refused since the start because there was no space.
    pub(crate) fn refusals(&self) -> u64 {
        self.disks.refusals()
    }

    /// The most bytes that the segments may have: their present size and the free space on the devices, up to the limits.
    ///
    /// # Errors
    /// When the free space cannot be read.
    pub fn bytes_max(&self) -> Result<u64, BlockError> {
        let held = lock(&self.log).held().to_vec();
        self.disks.most(&held)
    }

    /// Stores blocks, after checking each against its CID. They can be read when this returns, and are durable after
    /// [`commit`](Self::commit). A block that is stored already is read, and replaced if it is damaged.
    ///
    /// # Errors
    /// When any of them does not match its CID, or there is no space. Nothing is stored then.
    pub fn put(&self, blocks: &[(Cid, Bytes)]) -> Result<(), BlockError> {
        check_names(blocks)?;
        self.put_verified(blocks)
    }

    /// Stores blocks as [`put`](Self::put), but without checking their hashes, because this process has done that
    /// already.
    ///
    /// # Errors
    /// When any of them is too large, or there is no space. Nothing is stored then.
    pub(crate) fn put_verified(&self, blocks: &[(Cid, Bytes)]) -> Result<(), BlockError> {
        self.put_counting(blocks).map(drop)
    }

    /// As [`put_verified`](Self::put_verified), and returns how much of it was not stored before.
    pub(crate) fn put_counting(&self, blocks: &[(Cid, Bytes)]) -> Result<PinProgress, BlockError> {
        let checker = self.checker();
        for (cid, data) in blocks {
            check_size(cid, data)?;
            checker.compare(cid, data)?;
        }
        let mut log = lock(&self.log);
        let (mut new, mut seen) = (Vec::with_capacity(blocks.len()), HashSet::with_capacity(blocks.len()));
        let mut coming = 0;
        for (cid, data) in blocks.iter().filter(|(cid, _)| !is_inline(cid) && seen.insert(*cid.hash())) {
            let key = *cid.hash();
            let row = if self.row(&key)?.is_some() { self.touch(&key)? } else { None };
            if row.is_some_and(|row| !row.is_damaged()) {
                continue;
            }
            let entry = Entry { key, flags: flags(cid, data), data };
            // A full node can repair its blocks too: the space of a damaged record is counted already.
            if row.is_none_or(|row| log.sizes().get(&row.segment).is_none_or(|size| *size < row.end(&key))) {
                coming += bytes_of(std::slice::from_ref(&entry));
            }
            new.push(entry);
        }
        let stored = PinProgress { blocks: new.len() as u64, bytes: new.iter().map(|new| new.data.len() as u64).sum() };
        if new.is_empty() {
            return Ok(stored);
        }
        self.append(&mut log, &new, coming)?;
        let (blocks, bytes) = log.waiting();
        drop(log);
        self.report_arrival(new.iter().map(|entry| &entry.key));
        if blocks >= WAITING_BLOCKS_MAX || bytes >= WAITING_BYTES_MAX {
            self.sync()?;
        }
        Ok(stored)
    }

    /// Notifies the callers that wait for any of these blocks.
    fn report_arrival<'a>(&self, keys: impl IntoIterator<Item = &'a Key>) {
        self.arrived.fetch_add(1, Ordering::Release);
        let mut awaited = lock(&self.awaited);
        if !awaited.is_empty() {
            keys.into_iter().for_each(|key| drop(awaited.remove(key)));
        }
    }

    /// The position of the next block, or an earlier one. It has a lock of its own, so that callers need not wait for
    /// the disk.
    pub(crate) fn end(&self) -> Position {
        *lock(&self.end)
    }

    /// `new_bytes` of the entries need room within the limits; the others replace blocks. If a disk fails, the next is tried.
    fn append(&self, log: &mut Log, entries: &[Entry<'_>], new_bytes: u64) -> Result<(), BlockError> {
        let placed = loop {
            let disk = match new_bytes {
                0 => self.disks.for_copies(log.held(), log.disk(), bytes_of(entries))?,
                _ => self.disks.with_room(log.held(), log.disk(), new_bytes)?,
            };
            match log.append(disk, entries) {
                Err(error) if self.disks.note_failure(disk, &error) => {}
                placed => break placed?,
            }
        };
        *lock(&self.end) = log.end();
        self.fresh.write().extend(placed);
        Ok(())
    }

    /// Makes everything durable that was stored or looked up under the lease. Callers at the same time share one sync.
    ///
    /// # Errors
    /// When any sync has failed since the lease began. Blocks that were stored may be lost then.
    pub fn commit(&self, lease: &Lease) -> Result<(), BlockError> {
        self.sync()?;
        // Blocks that seemed to be stored already may come from another caller whose sync has failed.
        if lease.saw_failure() {
            let text = "a sync to the device failed and blocks may be lost: add them again";
            return Err(BlockError::Io(text.into()));
        }
        Ok(())
    }

    /// Whether a block that was read under the lease can be lost in a crash, or with a sync that has failed.
    pub(crate) fn can_be_unsynced(&self, cid: &Cid, lease: &Lease) -> bool {
        self.fresh.read().contains_key(cid.hash()) || lease.saw_failure()
    }

    /// Syncs everything that was stored before, without a lease.
    pub(crate) fn sync(&self) -> Result<(), BlockError> {
        let ticket = lock(&self.log).ticket();
        self.group.wait(ticket, || {
            let unsynced = lock(&self.log).take_unsynced();
            (unsynced.ticket, self.sync_taken(unsynced))
        })
    }

    fn sync_taken(&self, unsynced: Unsynced) -> Result<(), BlockError> {
        let synced = self.sync_files(&unsynced);
        if synced.is_err() {
            lock(&self.log).give_up(&unsynced.files);
        }
        // If the sync failed, these blocks get no row in the index, and so no longer exist. The callers that stored
        // them get the error, and can store them again.
        let mut fresh = self.fresh.write();
        if synced.is_err() {
            // While `fresh` is locked, no new lease finds these blocks without knowing of the failure.
            self.leases.lock().fail();
        }
        for (key, location) in &unsynced.fresh {
            if fresh.get(key) == Some(location) {
                fresh.remove(key);
            }
        }
        drop(fresh);
        // A search for damage can have taken these blocks for repaired.
        let was_damaged =
            |(key, _): &(Key, Location)| self.index.get(key).is_ok_and(|row| row.is_some_and(|row| row.is_damaged()));
        if synced.is_err() && unsynced.fresh.iter().any(was_damaged) {
            let _the_caller_gets_the_first_error = self.suspect_all();
        }
        synced
    }

    fn sync_files(&self, unsynced: &Unsynced) -> Result<(), BlockError> {
        for (number, file) in &unsynced.files {
            if let Err(error) =
                file.slow(std::fs::File::sync_data).map_err(|e| BlockError::io(&self.disks.path(*number), &e))
            {
                self.disks.note_failure(self.disks.place(*number), &error);
                return Err(error);
            }
        }
        self.index.put_synced(&unsynced.fresh).inspect_err(|_| self.note_unindexed(&unsynced.fresh))?;
        unsynced.checkpoint.map_or(Ok(()), |segment| self.advance_checkpoint(segment))
    }

    /// Returns what is known about a block if it is stored. Under a lease it is then protected. Blocks that are
    /// contained in their CIDs always exist.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub fn present(&self, cid: &Cid) -> Result<Option<Present>, BlockError> {
        if !is_inline(cid) {
            self.leases.lock().touch(cid.hash());
        }
        self.look_up(cid)
    }

    /// As [`present`](Self::present), but does not protect the block.
    pub(crate) fn look_up(&self, cid: &Cid) -> Result<Option<Present>, BlockError> {
        if let Some(data) = own(cid) {
            return Ok(Some(Present { length: data.len() as u64, leaf: false }));
        }
        let found = self.locate(cid.hash())?;
        Ok(found.map(|location| Present { length: location.length.into(), leaf: is_leaf(cid, location) }))
    }

    /// As [`present`](Self::present), but only for a block that was hashed and stored after the log had this
    /// [end](Self::end).
    pub(crate) fn stored_since(&self, cid: &Cid, since: Position) -> Result<Option<Present>, BlockError> {
        let found = self.touch(cid.hash())?.filter(|location| !location.is_damaged());
        let since = since.max(*lock(&self.copied_to));
        let found = found.filter(|location| (location.segment, u64::from(location.offset)) >= since);
        Ok(found.map(|location| Present { length: location.length.into(), leaf: is_leaf(cid, location) }))
    }

    /// Protects a block and returns its row. A collection cannot remove it in between.
    fn touch(&self, key: &Key) -> Result<Option<Location>, BlockError> {
        self.leases.lock().touch(key);
        self.row(key)
    }

    /// Returns the size of a stored block in bytes. Unlike [`present`](Self::present), this does not protect it: it may
    /// be removed at any time.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub fn size(&self, cid: &Cid) -> Result<Option<u64>, BlockError> {
        match own(cid) {
            Some(data) => Ok(Some(data.len() as u64)),
            None => Ok(self.locate(cid.hash())?.map(|location| location.length.into())),
        }
    }

    /// Whether a block is stored. One that is known to be damaged is an error.
    pub(crate) fn has(&self, cid: &Cid) -> Result<bool, BlockError> {
        match self.row(cid.hash())? {
            Some(location) if location.is_damaged() && own(cid).is_none() => Err(BlockError::Damaged(*cid)),
            row => Ok(row.is_some() || own(cid).is_some()),
        }
    }

    /// Whether a block is stored, also if it cannot be read now: its sector or its file can come back.
    pub(crate) fn knows(&self, cid: &Cid) -> Result<bool, BlockError> {
        Ok(own(cid).is_some() || self.row(cid.hash())?.is_some())
    }

    /// Returns the next blocks after this one, in the order of their hashes, as CIDs of raw data. The list is empty at
    /// the end.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub fn list(&self, after: Option<&Cid>) -> Result<Vec<Cid>, BlockError> {
        let rows = self.index.page(after.map(Cid::hash))?;
        Ok(rows.into_iter().map(|(key, _)| Cid::new_v1(dag::RAW, key)).collect())
    }

    /// Returns where a block is. A damaged one counts as missing.
    fn locate(&self, key: &Key) -> Result<Option<Location>, BlockError> {
        Ok(self.row(key)?.filter(|location| !location.is_damaged()))
    }

    /// Returns where a block is, whether it is damaged or not.
    fn row(&self, key: &Key) -> Result<Option<Location>, BlockError> {
        let fresh = self.fresh.read().get(key).copied();
        match fresh {
            Some(location) => Ok(Some(location)),
            None => Ok(self.index.get(key)?),
        }
    }
}

fn check_size(cid: &Cid, data: &Bytes) -> Result<(), BlockError> {
    if data.len() > STORED_BLOCK_MAX {
        return Err(BlockError::Invalid(format!("the block {cid} has more than {STORED_BLOCK_MAX} bytes")));
    }
    Ok(())
}

/// Compares blocks with their CIDs.
pub(crate) fn check_names(blocks: &[(Cid, Bytes)]) -> Result<(), BlockError> {
    let all: Vec<_> = blocks.iter().map(|(cid, data)| dag::Block { cid: *cid, data: data.clone() }).collect();
    let Some((cid, _)) = blocks.get(dag::hash::count_valid(&all)) else { return Ok(()) };
    Err(BlockError::Invalid(format!("the block {cid} does not match its CID, or its hash function is unsupported")))
}

/// The flag is only valid for dag-pb, but the same bytes may be requested with another codec.
fn is_leaf(cid: &Cid, location: Location) -> bool {
    cid.codec() == dag::DAG_PB && location.flags & LEAF != 0
}

fn flags(cid: &Cid, data: &Bytes) -> u8 {
    // Saves reading the node again when its links are needed. Most nodes have none.
    let leaf = cid.codec() == dag::DAG_PB && dag::links::links_of(cid, data).is_ok_and(|links| links.is_empty());
    if leaf { LEAF } else { 0 }
}
