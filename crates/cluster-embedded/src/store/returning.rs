//! Uses a disk again that has returned, or was replaced, while the node runs. The rows of its blocks are still in the index,
//! and a read of each clears its flag for damage.

use super::calls::Calls;
use super::disks::{Disk, Marker, Unusable};
use super::error::BlockError;
use super::log::sync_folder;
use super::open::{renew, sizes};
use super::segment::{Scan, path};
use super::{Blockstore, generation, lock};
use cid::Cid;
use std::io;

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

    /// See [`Embedded::hang_disks`](crate::Embedded::hang_disks).
    pub(crate) fn hang_disks(&self) -> impl Send + use<> {
        Vec::from_iter(self.disks.all.iter().filter_map(|disk| disk.calls.hang()))
    }

    /// Uses a lost disk again if it has its marker, and is not in an older state. Returns whether it does.
    pub(crate) fn take_back(&self, at: usize, marker: Result<Marker, Unusable>) -> Result<bool, BlockError> {
        let disk = &self.disks.all[at];
        // Until the index knows all its blocks, it is not known what they link to.
        let _no_collection = lock(&self.collecting);
        let _nothing_moves = lock(&self.moving);
        let marker = match marker {
            Ok(_) if generation::is_older(&self.disks, disk, &self.index)? => Err(Unusable(generation::OLDER.into())),
            marker => marker,
        };
        let Ok(marker) = marker.map_err(|reason| disk.stays_lost(reason)) else { return Ok(false) };
        let unknown = {
            let _not_checked = lock(&self.suspects);
            let unknown = self.find_returned_segments(at)?;
            disk.use_with(marker);
            unknown
        };
        for number in unknown {
            self.index_segment(disk, number).inspect_err(|error| disk.lose(error.to_string()))?;
        }
        lock(&self.held_in_generation).remove(&at);
        tracing::info!(disk = %disk.name(), "a disk is used again");
        Ok(true)
    }

    /// Lists the segments of a disk again. Those that the index does not know get new numbers, as at a start, which are returned.
    fn find_returned_segments(&self, at: usize) -> Result<Vec<u32>, BlockError> {
        let disk = &self.disks.all[at];
        let failed = |error| BlockError::io(&disk.segments, &error);
        let found = sizes(&disk.calls, &disk.segments).map_err(failed)?;
        let last = found.last_key_value().map_or(0, |(number, _)| *number);
        // After this, no block waits for a row in a segment that gets another number.
        let _reported_to_its_writers = self.sync();
        let lengths = self.index.lengths()?;
        lock(&self.log).forget_lost();
        let mut unknown = Vec::new();
        for (number, size) in found {
            let is_free = !lock(&self.log).sizes().contains_key(&number);
            self.files.close(number);
            if let Some(synced) = lengths.get(&number).filter(|_| is_free) {
                lock(&self.log).add_segment(number, at, size);
                self.index.set_lengths((*synced == 0).then_some((number, size)))?;
                continue;
            }
            let new = lock(&self.log).take_number_above(last);
            disk.calls.rename(&path(&disk.segments, number), &path(&disk.segments, new)).map_err(failed)?;
            lock(&self.log).add_segment(new, at, size);
            unknown.push(new);
        }
        if !unknown.is_empty() {
            sync_folder(disk)?;
        }
        Ok(unknown)
    }

    /// Gives rows to the good blocks of a segment that are missing. Its length is recorded last, and makes it known.
    fn index_segment(&self, disk: &Disk, number: u32) -> Result<(), BlockError> {
        let path = path(&disk.segments, number);
        let failed = |error| BlockError::io(&path, &error);
        renew(disk, &path)?;
        let mut scan = match Scan::open(&disk.calls, &path) {
            // Nothing was written to it.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return self.remove_segment(number, &path),
            scan => scan.map_err(failed)?,
        };
        let mut checker = self.checker();
        while let Some(record) = scan.next_good().map_err(failed)? {
            if checker.get(&Cid::new_v1(dag::RAW, record.key))?.is_none() && record.matches_hash() {
                self.put_back((record.key, record.location(number, scan.offset())))?;
            }
        }
        let size = disk.calls.metadata(&path).map_err(failed)?.len();
        Ok(self.index.set_lengths([(number, size)])?)
    }
}
