//! Reads blocks, and records which of them are damaged.
//!
//! A damaged block keeps its row in the index, with a flag. It counts as missing, so that it is fetched or added again.
//! The row still says whether the block has links, and where it was: if its file comes back, a read clears the flag.

use super::calls::Calls;
use super::disks::{Disk, is_loss};
use super::error::BlockError;
use super::files::Files;
use super::open::sizes;
use super::segment::{DAMAGED, Key, Location, Record};
use super::{Blockstore, lock, own};
use bytes::Bytes;
use cid::Cid;
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A check drops the page cache in pieces of this many bytes. Smaller ones would undo what the system reads ahead.
const UNCACHED_PIECE: u64 = 4 << 20;

/// Reads and hashes blocks from the files that have the names of the segments now. It keeps these files open, so it
/// should be used for a moment only.
pub(crate) struct Checker<'a> {
    store: &'a Blockstore,
    files: Files,
    /// The pieces of segments that were dropped from the page cache. `None`: the cache may answer.
    uncached: Option<HashSet<(u32, u64)>>,
}

impl Checker<'_> {
    /// Makes it read from the device what the system has in its page cache.
    pub(crate) fn bypassing_cache(self) -> Self {
        Self { uncached: Some(HashSet::new()), ..self }
    }

    /// As [`Blockstore::get`], but the block is also compared with its hash.
    pub(crate) fn get(&mut self, cid: &Cid) -> Result<Option<Bytes>, BlockError> {
        let store = self.store;
        store.get_by(cid, |location| self.read(cid.hash(), location))
    }

    /// Notices it if the stored block differs from these bytes, which match the CID.
    pub(super) fn compare(&self, cid: &Cid, data: &Bytes) -> Result<(), BlockError> {
        let read = |at| Ok(read(&self.files, cid.hash(), at)?.filter(|record| record.entry().data == &data[..]));
        self.store.get_by(cid, read).map(drop)
    }

    pub(super) fn read(&mut self, key: &Key, location: Location) -> io::Result<Option<Record>> {
        if let Some(uncached) = &mut self.uncached {
            let file = self.files.get(location.segment)?;
            let pieces = u64::from(location.offset) / UNCACHED_PIECE..=location.end(key) / UNCACHED_PIECE;
            for piece in pieces.filter(|piece| uncached.insert((location.segment, *piece))) {
                file.quick(move |file| {
                    drop_cached(file, piece * UNCACHED_PIECE, UNCACHED_PIECE);
                    Ok(())
                })?;
            }
        }
        Ok(read(&self.files, key, location)?.filter(Record::matches_hash))
    }
}

impl Blockstore {
    /// Begins to check blocks.
    pub(crate) fn checker(&self) -> Checker<'_> {
        Checker { store: self, files: Files::new(Arc::clone(&self.disks)), uncached: None }
    }

    /// Reads a block, and compares it with its checksum. A damaged one counts as missing from then on, so that it can
    /// be fetched or added again.
    ///
    /// # Errors
    /// When it cannot be read for a reason that says nothing about the block, such as too many open files.
    pub fn get(&self, cid: &Cid) -> Result<Option<Bytes>, BlockError> {
        self.get_by(cid, |location| match location.is_damaged() {
            true => self.checker().read(cid.hash(), location),
            false => read(&self.files, cid.hash(), location),
        })
    }

    fn get_by(
        &self,
        cid: &Cid,
        mut read: impl FnMut(Location) -> io::Result<Option<Record>>,
    ) -> Result<Option<Bytes>, BlockError> {
        if let Some(data) = own(cid) {
            return Ok(Some(data));
        }
        let mut row = self.row(cid.hash())?;
        while let Some(location) = row {
            if let Some(record) = self.unless_damaged(location, read(location))? {
                self.set_damaged(cid.hash(), location, false)?;
                return Ok(Some(Bytes::from(record.bytes).slice(record.data_at..)));
            }
            // The index can be on a full disk. Then each look for losses fails until it has recorded the damage.
            let is_news =
                self.set_damaged(cid.hash(), location, true).inspect_err(|_| self.suspect(location.segment))?;
            // The loss of a whole disk is logged once.
            if is_news && !self.disks.of(location.segment).is_lost() {
                let segment = self.disks.path(location.segment);
                tracing::error!(%cid, segment = %segment.display(), "a stored block is damaged: check the disk");
            }
            // Only a block that was moved or stored again in the meantime is read once more.
            row = self.locate(cid.hash())?.filter(|now| *now != location);
        }
        Ok(None)
    }

    /// Turns the errors that mean a lost block into `None`.
    fn unless_damaged(&self, at: Location, read: io::Result<Option<Record>>) -> Result<Option<Record>, BlockError> {
        read.or_else(|error| {
            self.disks.of(at.segment).check_marker();
            if is_loss(&error) { Ok(None) } else { Err(BlockError::io(&self.disks.path(at.segment), &error)) }
        })
    }

    /// Sets or clears the flag of a block, if this still is its row. Returns whether that has changed the row.
    pub(super) fn set_damaged(&self, key: &Key, location: Location, is_damaged: bool) -> Result<bool, BlockError> {
        if location.is_damaged() == is_damaged {
            return Ok(false);
        }
        if self.fresh.read().contains_key(key)
            && let Err(error) = self.sync()
            && self.row(key)?.is_some()
        {
            return Err(error);
        }
        {
            // While these locks are held, the block is neither stored again nor swept.
            let (_log, _leases) = (lock(&self.log), self.leases.lock());
            if self.fresh.read().contains_key(key) || self.index.get(key)? != Some(location) {
                return Ok(false);
            }
            self.index.put_flagged(key, Location { flags: location.flags ^ DAMAGED, ..location })?;
            self.damages.fetch_add(u64::from(is_damaged), Ordering::Release);
        }
        // The open file may be one that was deleted or replaced.
        self.files.close(location.segment);
        if is_damaged {
            self.noticed.notify_one()
        } else {
            self.report_arrival([key])
        }
        Ok(true)
    }

    /// Returns a number that changes whenever damage is noticed.
    pub(crate) fn damages(&self) -> u64 {
        self.damages.load(Ordering::Acquire)
    }

    /// Returns when damage was noticed since this last returned. Only one caller can wait.
    pub(crate) async fn damage_noticed(&self) {
        self.noticed.notified().await;
    }

    /// Records that blocks of any pin may be missing.
    pub(crate) fn suspect_all(&self) -> Result<(), BlockError> {
        let _log = lock(&self.log);
        self.damages.fetch_add(1, Ordering::Release);
        self.noticed.notify_one();
        Ok(self.index.set_untraced(true)?)
    }

    /// Whether there is damage that was not traced to its pins yet, also from before the start.
    pub(crate) fn has_untraced_damage(&self) -> Result<bool, BlockError> {
        Ok(self.damages() != self.traced.load(Ordering::Acquire) || self.index.is_untraced()?)
    }

    /// Records that the damage up to this value of [`damages`](Self::damages) was traced.
    pub(crate) fn traced(&self, damages: u64) -> Result<(), BlockError> {
        let _log = lock(&self.log);
        if self.damages() == damages {
            self.index.set_untraced(false)?;
            self.traced.store(damages, Ordering::Release);
        }
        Ok(())
    }

    /// Records the damage that is only in memory, because the index has refused it.
    pub(super) fn record_refused(&self) -> Result<(), BlockError> {
        if self.has_untraced_damage()? {
            self.index.set_untraced(true)?;
        }
        if lock(&self.suspects).is_empty() { Ok(()) } else { self.note_short_segments() }
    }

    /// Tries to open each segment, so that one with a wrong owner or mode is [reported](Self::unreadable_segment) before it
    /// is needed.
    pub(crate) fn try_segments(&self) -> Result<(), BlockError> {
        self.index.lengths()?.into_keys().for_each(|number| drop(self.files.open(number)));
        Ok(())
    }

    /// A warning about a segment that exists, and that a read could not open.
    pub(crate) fn unreadable_segment(&self) -> Option<String> {
        self.files.refusal()
    }

    /// Compares the files with the lengths that they had at their last syncs. Blocks that were in a missing part, or in
    /// a part in which the start has found damage, count as missing from then on. Only if there is such a part, this
    /// reads the whole index. Files that are back count again.
    ///
    /// # Errors
    /// When the folder or the index cannot be read.
    pub fn check_segments(&self) -> Result<(), BlockError> {
        self.note_losses()?;
        // A collection that is running has looked already.
        let Some(_no_collection) = self.collecting.try_lock() else { return Ok(()) };
        self.index_returned()?;
        if lock(&self.suspects).is_empty() { Ok(()) } else { self.note_losses() }
    }

    /// The part of that which finds what is missing.
    pub(super) fn note_losses(&self) -> Result<(), BlockError> {
        self.disks.check();
        self.advance_generations();
        self.note_short_segments()
    }

    /// Reads all blocks of a segment, and records which are damaged.
    pub(super) fn check_segment(&self, number: u32) -> Result<(), BlockError> {
        self.suspect(number);
        self.note_short_segments()
    }

    /// Has the next look for losses read the blocks of a segment.
    fn suspect(&self, number: u32) {
        lock(&self.suspects).insert(number, 0);
    }

    /// Returns the error of a failed pass over a segment. If that shows a loss, the next look for losses reads its blocks.
    pub(super) fn failed_at(&self, number: u32, error: &io::Error) -> BlockError {
        if is_loss(error) {
            self.suspect(number);
        }
        BlockError::io(&self.disks.path(number), error)
    }

    /// The same as [`note_losses`](Self::note_losses) for a report. Unless something is missing, it writes nothing.
    pub(crate) fn look_for_losses(&self) -> Result<(), BlockError> {
        self.disks.check();
        self.note_short_segments()
    }

    fn note_short_segments(&self) -> Result<(), BlockError> {
        let mut suspects = lock(&self.suspects);
        let short = self.short_segments()?;
        for (&number, &length) in &short {
            lock(&self.log).shorten(number, length);
            self.files.close(number);
            let from = suspects.entry(number).or_insert(u64::MAX);
            *from = length.unwrap_or(0).min(*from);
        }
        if suspects.is_empty() {
            return Ok(());
        }
        self.sync()?;
        self.check_parts(&suspects)?;
        let synced = self.index.lengths()?;
        self.index.set_lost(synced.into_iter().filter(|(number, _)| short.contains_key(number)))?;
        suspects.clear();
        Ok(())
    }

    /// Returns the segments that are shorter than they were, with their lengths. `None`: the file is missing.
    fn short_segments(&self) -> Result<BTreeMap<u32, Option<u64>>, BlockError> {
        let mut short = BTreeMap::new();
        let lengths = self.index.lengths()?;
        // A list of each disk spares a call for each file. Those that it lacks can have moved meanwhile.
        let list = |disk: &Disk| if disk.is_lost() { None } else { sizes(&disk.calls, &disk.segments).ok() };
        let lists = Vec::from_iter(self.disks.all.iter().map(list));
        let listed = |number: &u32| lists[self.disks.place(*number)].as_ref()?.get(number).copied();
        for (number, synced) in lengths.into_iter().filter(|(number, synced)| *synced > listed(number).unwrap_or(0)) {
            let path = self.disks.path(number);
            let length = match self.disks.with_file(number, Calls::metadata) {
                Ok(metadata) => Some(metadata.len()),
                Err(error) if is_loss(&error) => None,
                Err(error) => return Err(BlockError::io(&path, &error)),
            };
            if length.unwrap_or(0) < synced {
                let what = if length.is_some() { "truncated" } else { "missing" };
                if !self.disks.all.iter().any(Disk::is_lost) {
                    tracing::error!(segment = %path.display(), "a segment of blocks is {what}: check the disk");
                }
                short.insert(number, length);
            }
        }
        Ok(short)
    }

    /// Checks the blocks of these segments that end behind these offsets.
    fn check_parts(&self, parts: &BTreeMap<u32, u64>) -> Result<(), BlockError> {
        let mut after = None;
        loop {
            let rows = self.index.page(after.as_ref())?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            after = Some(*last);
            let mut checker = self.checker();
            for (key, at) in rows {
                if parts.get(&at.segment).is_some_and(|from| at.end(&key) > *from) {
                    let record = self.unless_damaged(at, checker.read(&key, at))?;
                    self.set_damaged(&key, at, record.is_none())?;
                }
            }
        }
    }
}

/// Reads the record of a block. `None`: it does not match its checksum, or is that of another block.
fn read(files: &Files, key: &Key, location: Location) -> io::Result<Option<Record>> {
    let bytes = files.read(location.segment, location.offset.into()..location.end(key))?;
    Ok(Record::parse(bytes).filter(|record| record.key == *key))
}

/// Makes the next read of these bytes come from the device. The length 0 stands for all that follow.
#[cfg(target_os = "linux")]
pub(super) fn drop_cached(file: &File, offset: u64, length: u64) {
    let length = std::num::NonZeroU64::new(length);
    let _only_advice = rustix::fs::fadvise(file, offset, length, rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn drop_cached(_: &File, _: u64, _: u64) {}
