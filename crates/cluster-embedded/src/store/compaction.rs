//! Writes the needed blocks of segments again, and removes their files, so that the file system gets the space back.

use super::calls::Calls;
use super::disks::is_loss;
use super::error::BlockError;
use super::lease::short;
use super::log::{Entry, sync_folder};
use super::segment::{Record, Scan};
use super::{Blockstore, lock};
use cid::Cid;
use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

/// How many bytes are copied at a time.
const COPY_BYTES: usize = 4 << 20;

/// The bytes that must stay free on the device while segments are copied.
const ROOM_SPARE: u64 = 1 << 20;

/// The blocks that must stay.
#[derive(Default)]
pub(super) struct Live {
    /// By their short names.
    pub(super) blocks: HashSet<u128>,
    /// Whether a pin needs one that has no row, and so can be in any segment.
    pub(super) lacks_row: bool,
}

impl Blockstore {
    /// Rewrites the segments for whose number and size `to_copy` returns bytes. It begins with those that have the least to copy, because the
    /// space that they free is needed for the next ones.
    pub(super) fn compact(
        &self,
        to_copy: impl Fn(u32, u64) -> Option<u64>,
        live: &Live,
        failures: &mut Vec<String>,
    ) -> Result<(), BlockError> {
        let mut worth: Vec<(u64, u32)> = {
            let mut log = lock(&self.log);
            let worth = Vec::from_iter(
                log.sizes().iter().filter_map(|(number, size)| Some((to_copy(*number, *size)?, *number))),
            );
            let last = log.sizes().last_key_value().map(|(number, _)| *number);
            // The last segment may also have blocks that were stored after the count. New blocks must go to another
            // segment from now on.
            if worth.iter().any(|(_, number)| Some(*number) == last) {
                log.seal();
            }
            worth
        };
        worth.sort_unstable();
        // The removal of rows must be durable before the blocks are removed.
        self.sync()?;
        self.index.sync()?;
        for (kept, number) in worth {
            // An incomplete copy would take space without freeing any.
            let needed = kept + ROOM_SPARE;
            if kept > 0 && self.free_for_copies(needed)? < needed {
                let text =
                    format!("the device is too full to rewrite a segment: {needed} bytes of free space are needed");
                return Err(BlockError::Full(text));
            }
            // An unreadable segment must not prevent reclaiming the space of the others.
            failures.extend(self.rewrite(number, live).unwrap_or_else(|error| Some(error.to_string())));
        }
        Ok(())
    }

    /// The free bytes on the device that copies of this size would go to.
    fn free_for_copies(&self, bytes: u64) -> Result<u64, BlockError> {
        let log = lock(&self.log);
        self.disks.all[self.disks.for_copies(log.held(), log.disk(), bytes)?].room.on_device()
    }

    /// Copies the blocks of a segment that are still needed, and removes the segment. If some of these blocks are
    /// damaged, they count as missing from now on, and a text that says so is returned. The segment stays if one can
    /// be at a bad sector.
    fn rewrite(&self, number: u32, live: &Live) -> Result<Option<String>, BlockError> {
        let _does_not_move = lock(&self.moving);
        let path = self.disks.path(number);
        let refused = |e| self.failed_at(number, &e);
        // Another caller's sync may include the copies, and fail. Then the index refers to this segment again, and the
        // lease reports the failure.
        let lease = self.lease();
        let mut scan = match self.disks.with_file(number, Scan::open) {
            // It is shorter than its header, as after a failed write, so it has no blocks.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return self.check_segment(number).map(|()| None);
            }
            scan => scan.map_err(refused)?,
        };
        let mut copy = Copy::default();
        while let Some(record) = scan.next_good().map_err(refused)? {
            let offset = scan.offset() - record.bytes.len() as u64;
            if self.is_needed(&record, number, offset, live)? {
                copy.take(self, record)?;
            }
        }
        copy.write(self)?;
        // Only the index knows which blocks were in a damaged part.
        let length =
            self.disks.with_file(number, Calls::metadata).map_err(refused)?.len().max(self.index.length(number)?);
        let damage_at = scan.skipped.unwrap_or(scan.offset());
        let Lost { damaged, unreadable } =
            if length > damage_at { self.rescue(number, damage_at, &mut copy)? } else { Lost::default() };
        if copy.copied {
            self.commit(&lease)?;
            self.index.sync()?;
        }
        if unreadable > 0 || scan.has_gaps() && live.lacks_row {
            let text =
                "stays until the damaged pins are repaired or unpinned, because it has bad sectors: check the disk";
            return Ok(Some(format!("{} {text}", path.display())));
        }
        self.remove_segment(number, &path)?;
        let text = "blocks that are still needed are damaged and now count as missing: check the disk";
        Ok((damaged > 0).then(|| format!("{}: {damaged} {text}", path.display())))
    }

    /// Whether a record is the one that the index names, or can replace that one because it is damaged. A failed write
    /// of the index leaves such a second record. One of a missing block that must stay is needed too: somebody can have
    /// replaced the file by another one of its length.
    fn is_needed(&self, record: &Record, number: u32, offset: u64, live: &Live) -> Result<bool, BlockError> {
        let Some(row) = self.row(&record.key)? else {
            return Ok(live.blocks.contains(&short(&record.key)) && record.matches_hash());
        };
        if (row.segment, u64::from(row.offset)) == (number, offset) {
            return Ok(!row.is_damaged() || record.matches_hash());
        }
        let replaces = self.checker().get(&Cid::new_v1(dag::RAW, record.key))?.is_none() && record.matches_hash();
        self.has_recovered.fetch_or(replaces, Ordering::Relaxed);
        Ok(replaces)
    }

    /// Whether a rewrite has found a good record of a damaged block since the last call.
    pub(crate) fn take_recovered(&self) -> bool {
        self.has_recovered.swap(false, Ordering::Relaxed)
    }

    /// Copies the blocks from this offset on that the index knows. Returns how many of them it could not.
    fn rescue(&self, number: u32, offset: u64, copy: &mut Copy) -> Result<Lost, BlockError> {
        // After this, the rows of blocks that were copied before refer to the copies.
        self.sync()?;
        let path = self.disks.path(number);
        let mut checker = self.checker();
        let mut lost = Lost::default();
        for (key, location) in self.index.behind(number, offset)? {
            match checker.read(&key, location) {
                Ok(Some(record)) => {
                    copy.take(self, record)?;
                    continue;
                }
                Err(error) if !is_loss(&error) => return Err(BlockError::io(&path, &error)),
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => lost.unreadable += 1,
                Ok(None) | Err(_) => lost.damaged += 1,
            }
            self.set_damaged(&key, location, true)?;
        }
        copy.write(self)?;
        tracing::error!(segment = %path.display(), offset, lost.damaged, lost.unreadable, "a segment of blocks is damaged: check the disk");
        Ok(lost)
    }

    pub(super) fn remove_segment(&self, number: u32, path: &Path) -> Result<(), BlockError> {
        let _not_lost = lock(&self.suspects);
        let disk = self.disks.of(number);
        self.index.forget_length(number)?;
        self.disks.with_file(number, Calls::remove).map_err(|e| BlockError::io(path, &e))?;
        self.files.close(number);
        lock(&self.log).forget(number);
        sync_folder(disk)
    }
}

/// How many blocks of a segment could not be copied.
#[derive(Default)]
struct Lost {
    /// Their bytes are wrong, or missing.
    damaged: u64,
    unreadable: u64,
}

/// Blocks that are being copied from a segment, some at a time.
#[derive(Default)]
struct Copy {
    batch: Vec<Record>,
    bytes: usize,
    /// Whether any block was copied.
    copied: bool,
}

impl Copy {
    fn take(&mut self, store: &Blockstore, record: Record) -> Result<(), BlockError> {
        self.bytes += record.data_len();
        self.batch.push(record);
        if self.bytes >= COPY_BYTES { self.write(store) } else { Ok(()) }
    }

    fn write(&mut self, store: &Blockstore) -> Result<(), BlockError> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let entries: Vec<Entry<'_>> = self.batch.iter().map(Record::entry).collect();
        // The copies cannot be taken for new blocks before their end is recorded.
        let (mut log, mut copied_to) = (lock(&store.log), lock(&store.copied_to));
        store.append(&mut log, &entries, 0)?;
        *copied_to = log.end();
        drop((entries, copied_to, log));
        self.batch.clear();
        self.bytes = 0;
        self.copied = true;
        Ok(())
    }
}
