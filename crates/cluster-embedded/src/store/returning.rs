//! Uses a disk or a segment again that has returned, or was replaced. Usually the rows of its blocks are still in the index, and a
//! read of each clears its flag for damage. But a number does not prove that: a segment is read unless it has the length that the
//! index knows, on a disk whose state the index has seen.

use super::calls::Calls;
use super::disks::{Disk, Marker, Unusable, is_loss};
use super::error::BlockError;
use super::open::{NUMBER_IN_USE, overwrite, renumber, sizes};
use super::segment::{Key, Location, MAGIC, Scan, path};
use super::{Blockstore, emptying, generation, lock};
use cid::Cid;

impl Blockstore {
    /// The numbers of the disks that cannot be used, except for those at which a call still hangs.
    pub(crate) fn lost_disks(&self) -> Vec<(usize, Calls)> {
        self.disks.check();
        let lost = self.disks.all.iter().enumerate().filter(|(_, disk)| disk.is_lost() && disk.calls.resume());
        lost.map(|(at, disk)| (at, disk.calls.clone())).collect()
    }

    /// The name of a disk that is known to be unusable.
    pub(crate) fn lost_disk(&self) -> Option<String> {
        self.disks.all.iter().find(|disk| disk.is_lost()).map(|disk| disk.name().to_string())
    }

    /// Whether a call to the node's own folder hangs.
    pub(crate) fn is_stuck(&self) -> bool {
        self.disks.all[0].calls.is_overdue()
    }

    /// A disk at which a call takes long, but can still return in time.
    pub(crate) fn slow_disk(&self) -> Option<String> {
        self.disks.all.iter().find(|disk| disk.calls.is_slow()).map(|disk| disk.name().to_string())
    }

    /// See [`Embedded::hang_disks`](crate::Embedded::hang_disks).
    pub(crate) fn hang_disks(&self) -> impl Send + use<> {
        Vec::from_iter(self.disks.all.iter().filter_map(|disk| disk.calls.hang()))
    }

    /// Uses a lost disk again if it has its marker, and is neither in an older state nor a copy of another. Returns whether it does.
    pub(crate) fn take_back(&self, at: usize, marker: Result<Marker, Unusable>) -> Result<bool, BlockError> {
        let disk = &self.disks.all[at];
        // Until the index knows all its blocks, it is not known what they link to.
        let _no_collection = lock(&self.collecting);
        let marker = match marker {
            Ok(_) if let Some(reason) = generation::refusal(&self.disks, disk, &self.index)? => Err(Unusable(reason)),
            marker => marker,
        };
        let Ok(marker) = marker.map_err(|reason| disk.stays_lost(reason)) else { return Ok(false) };
        {
            let _nothing_moves = lock(&self.moving);
            let _not_checked = lock(&self.suspects);
            self.list_returned_segments(at)?;
            disk.use_with(marker);
        }
        self.index_returned_at(at).inspect_err(|error| disk.lose(error.to_string()))?;
        lock(&self.held_in_generation).remove(&at);
        tracing::info!(disk = %disk.name(), "a disk is used again");
        Ok(true)
    }

    /// Lists the segments of a disk again. Those whose numbers are unknown or in use get new ones, as at a start.
    fn list_returned_segments(&self, at: usize) -> Result<(), BlockError> {
        let disk = &self.disks.all[at];
        let failed = |error| BlockError::io(&disk.segments, &error);
        let found = emptying::without_left(disk, &self.index, sizes(&disk.calls, &disk.segments).map_err(failed)?)?;
        let last = found.last_key_value().map_or(0, |(number, _)| *number);
        // After this, no block waits for a row in a segment that gets another number.
        let _reported_to_its_writers = self.sync();
        let lengths = self.index.lengths()?;
        lock(&self.log).forget_lost();
        let mut listed = Vec::new();
        for (mut number, size) in found {
            let is_free = !lock(&self.log).sizes().contains_key(&number);
            self.files.close(number);
            if !is_free || !lengths.contains_key(&number) {
                let new = lock(&self.log).take_number_above(last);
                if renumber(disk, number, new)? {
                    number = new;
                } else if lock(&self.log).sizes().get(&number) == Some(&size) {
                    continue;
                } else if !is_free {
                    return Err(BlockError::Io(format!(
                        "the disk is read-only, and {NUMBER_IN_USE}: restart the peer"
                    )));
                }
            }
            // The rows of a shorter one are checked as after any truncation.
            if lengths.get(&number).is_none_or(|synced| (1..size).contains(synced)) {
                self.index.set_lengths([(number, 0)])?;
            }
            lock(&self.log).add_segment(number, at, size);
            listed.push(number);
        }
        generation::doubt_if_unseen(disk, &self.index, listed.into_iter())
    }

    /// Finds the files that the index does not know as they are, and gives rows to their blocks. The caller must hold `collecting`.
    pub(super) fn index_returned(&self) -> Result<(), BlockError> {
        let usable = (0..self.disks.all.len()).filter(|at| !self.disks.all[*at].is_lost());
        // An unreadable file must not hold up the other disks.
        usable.map(|at| self.index_returned_at(at)).fold(Ok(()), Result::and)
    }

    fn index_returned_at(&self, at: usize) -> Result<(), BlockError> {
        let disk = &self.disks.all[at];
        // In this order, because segments before the checkpoint no longer grow.
        let checkpoint = self.index.checkpoint()?;
        let files = match sizes(&disk.calls, &disk.segments) {
            Err(error) if is_loss(&error) => return Ok(()),
            files => files.map_err(|error| BlockError::io(&disk.segments, &error))?,
        };
        let files = emptying::without_left(disk, &self.index, files)?;
        let lengths = self.index.lengths()?;
        // The start has read these, and the log has written the rest.
        let is_recent = |number: &u32, size| {
            *number >= checkpoint
                && lengths.get(number) != Some(&0)
                && lock(&self.log).sizes().get(number) >= Some(size)
        };
        let unknown =
            files.iter().filter(|(number, size)| lengths.get(number) != Some(size) && !is_recent(number, *size));
        unknown.map(|(number, _)| self.index_segment(at, *number)).fold(Ok(()), Result::and)
    }

    /// Lists a segment, and gives rows to its good blocks that are missing. Its length is recorded last, and makes it known.
    fn index_segment(&self, at: usize, number: u32) -> Result<(), BlockError> {
        let _does_not_move = lock(&self.moving);
        let disk = &self.disks.all[at];
        let path = path(&disk.segments, number);
        let failed = |error| BlockError::io(&path, &error);
        let is_listed = lock(&self.log).sizes().contains_key(&number) && !self.disks.of(number).is_lost();
        // It has moved, or is a second file with this number, which can be about to replace the first. The next start gives that another one.
        if is_listed && self.disks.place(number) != at {
            return Ok(());
        }
        let size = disk.calls.metadata(&path).map_err(failed)?.len();
        // It can be the beginning of a copy, and stays.
        if size < MAGIC.len() as u64 {
            lock(&self.log).shorten(number, None);
            return Ok(());
        }
        let indexed = self.index.indexed_length(number)?;
        if indexed != size {
            self.index.set_lengths([(number, 0)])?;
        }
        lock(&self.log).add_segment(number, at, size);
        self.files.close(number);
        let is_new = self.growing.lock().remove(&number) || !is_listed;
        if indexed != size {
            let scanned = self.missing_rows(disk, number);
            if is_new && !scanned.as_ref().is_ok_and(|(_, end)| *end == size) {
                self.growing.lock().insert(number);
            }
            let (missing, _) = scanned?;
            if !missing.is_empty() {
                // In place, because somebody can still be copying the file.
                overwrite(disk, &path)?;
            }
            missing.into_iter().try_for_each(|row| self.put_back(row))?;
            // Other rows can name blocks that this file lacks.
            lock(&self.suspects).insert(number, 0);
        }
        Ok(self.index.set_lengths([(number, size)])?)
    }

    /// The good records of a segment whose blocks cannot be read by their rows, and the end of the last record.
    fn missing_rows(&self, disk: &Disk, number: u32) -> Result<(Vec<(Key, Location)>, u64), BlockError> {
        let path = path(&disk.segments, number);
        let failed = |error| BlockError::io(&path, &error);
        let mut scan = Scan::open(&disk.calls, &path).map_err(failed)?;
        let mut checker = self.checker();
        let mut missing = Vec::new();
        while let Some(record) = scan.next_good().map_err(failed)? {
            let location = record.location(number, scan.offset());
            if self.row(&record.key)? != Some(location)
                && checker.get(&Cid::new_v1(dag::RAW, record.key))?.is_none()
                && record.matches_hash()
            {
                missing.push((record.key, location));
            }
        }
        Ok((missing, scan.offset()))
    }
}
