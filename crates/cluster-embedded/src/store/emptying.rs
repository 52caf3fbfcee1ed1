//! Empties the disks whose capacity is 0, by moving the files of their segments to other disks, and says what the operator
//! must know about the disks. The rows of blocks do not name disks, so they do not change.

use super::disks::{Disk, Fault};
use super::error::BlockError;
use super::index::Index;
use super::log::sync_folder;
use super::open::{COPY, write_again};
use super::reader::SKIPPED;
use super::{Blockstore, lock, segment};
use std::collections::BTreeMap;
use std::io;

/// A disk that needs attention, by the folder that the configuration names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DiskState {
    /// Why it cannot be used.
    Lost(String),
    /// Why it cannot be written.
    Unwritable(String),
    /// Its capacity is 0, and it still has so many bytes.
    Emptying(u64),
}

impl Blockstore {
    /// The disks that have a fault, or are emptied.
    pub(crate) fn disk_states(&self) -> Vec<(String, DiskState)> {
        let held = lock(&self.log).held().to_vec();
        let states = self.disks.all.iter().zip(held).enumerate().filter_map(|(at, (disk, held))| {
            let state = match disk.fault() {
                Some(Fault::Lost(reason)) => DiskState::Lost(reason),
                Some(Fault::Unwritable(reason)) => DiskState::Unwritable(reason),
                // The node's own folder cannot be removed from the configuration.
                None if disk.is_emptied && (at > 0 || held > 0) => DiskState::Emptying(held),
                None => return None,
            };
            Some((disk.name().to_string(), state))
        });
        states.collect()
    }

    /// The names of the disks on which moved segments have left their files.
    pub(crate) fn disks_with_left_files(&self) -> Result<Vec<String>, BlockError> {
        let mut names = Vec::new();
        for disk in &self.disks.all {
            if let Some(id) = disk.id()
                && !self.index.left_lengths(&id)?.is_empty()
            {
                names.push(disk.name().to_string());
            }
        }
        Ok(names)
    }

    /// The segments that must move.
    pub(crate) fn segments_to_move(&self) -> Vec<u32> {
        let must_move = |number: &u32| self.disks.of(*number).is_emptied && !self.disks.of(*number).is_lost();
        lock(&self.log).sizes().keys().copied().filter(must_move).collect()
    }

    /// Moves a segment to the disk with the most room. After a crash it can be on both, which the next start resolves.
    pub(crate) fn move_segment(&self, number: u32) -> Result<(), BlockError> {
        let _not_rewritten = lock(&self.moving);
        let target = {
            let log = lock(&self.log);
            let Some(size) = log.sizes().get(&number) else { return Ok(()) };
            self.disks.with_room(log.held(), None, *size)?
        };
        let (source, disk) = (self.disks.of(number), &self.disks.all[target]);
        let (from, copy) = (self.disks.path(number), disk.segments.join(COPY));
        disk.check_marker();
        if disk.is_lost() {
            return Err(BlockError::Busy(format!("the disk {} has just failed", disk.name())));
        }
        let to = segment::path(&disk.segments, number);
        if disk.calls.metadata(&to).is_ok() {
            return Err(BlockError::Busy(format!("{} is a second file of a segment: restart the peer", to.display())));
        }
        let file = source.calls.open(&from).map_err(|error| self.failed_at(number, &error))?;
        let is_whole = disk.calls.create(&copy).and_then(|copy| write_again(file, &copy)).and_then(|is_whole| {
            // The gaps of a disk that has gone are no bad sectors.
            source.check_marker();
            if !is_whole && source.is_lost() {
                return Err(io::Error::other("its disk has just failed"));
            }
            disk.calls.rename(&copy, &to).map(|()| is_whole)
        });
        let is_whole = is_whole.map_err(|error| {
            let _missing = disk.calls.remove(&copy);
            BlockError::Io(format!("cannot copy {} to {}: {error}", from.display(), disk.name()))
        })?;
        sync_folder(disk)?;
        if !is_whole {
            tracing::error!(segment = %from.display(), "{SKIPPED}");
            self.suspect_all()?;
        }
        lock(&self.log).set_place(number, target);
        self.files.close(number);
        let removed = if is_whole {
            // A disk that is emptied because it fails may be read-only by now.
            source.calls.remove(&from).map_err(|e| BlockError::io(&from, &e)).and_then(|()| sync_folder(source))
        } else {
            Err(BlockError::Io(format!("{} has bad sectors", from.display())))
        };
        if let Err(error) = removed {
            tracing::warn!(%error, "a segment was copied to another disk, but its file stays on this one");
            if let Some((id, file)) = source.id().zip(source.calls.metadata(&from).ok()) {
                self.index.set_left(&id, number, Some(file.len()))?;
            }
        }
        if is_whole { Ok(()) } else { self.check_segment(number) }
    }
}

/// Leaves out the files that segments have left behind on a disk that is emptied. One counts again if its segment is lost
/// at the new place.
pub(super) fn without_left(
    disk: &Disk,
    index: &Index,
    mut files: BTreeMap<u32, u64>,
) -> Result<BTreeMap<u32, u64>, BlockError> {
    let Some(id) = disk.id() else { return Ok(files) };
    for (number, length) in index.left_lengths(&id)? {
        if disk.is_emptied && files.get(&number) == Some(&length) && !index.is_in_doubt(number)? {
            files.remove(&number);
        } else {
            index.set_left(&id, number, None)?;
        }
    }
    Ok(files)
}
