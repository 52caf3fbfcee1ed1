//! Appends blocks to the last segment, and keeps track of what was appended since the last sync.

use super::calls::DiskFile;
use super::disks::{Disk, Disks};
use super::error::BlockError;
use super::lease::Position;
use super::records::Records;
use super::segment::{Key, Location, MAGIC, path, record_len};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// A block that is to be written to a segment.
pub(super) struct Entry<'a> {
    pub(super) key: Key,
    pub(super) flags: u8,
    pub(super) data: &'a [u8],
}

pub(super) struct Log {
    disks: Arc<Disks>,
    /// When a segment has this many bytes, a new one is started.
    segment_max: u64,
    /// The size of each segment in bytes.
    sizes: BTreeMap<u32, u64>,
    /// Their sum on each disk.
    held: Vec<u64>,
    active: Option<Active>,
    /// The segments that were written to since the last sync. The active one is the last.
    unsynced: Vec<(u32, Arc<DiskFile>)>,
    /// The blocks that have no row in the index yet.
    fresh: Vec<(Key, Location)>,
    unsynced_bytes: u64,
    /// The number of appends and failed syncs so far. A sync covers all appends before it.
    ticket: u64,
    /// Whether a new segment was started since the last checkpoint.
    rolled: bool,
    /// The number of the next segment. Numbers of removed segments are not used again, so that positions only grow.
    next: u32,
    buffer: Vec<u8>,
    /// Whether the system seems to support writes that bypass the page cache.
    uncached: bool,
}

struct Active {
    number: u32,
    file: Arc<DiskFile>,
    len: u64,
}

impl Active {
    /// Whether the file was neither deleted, replaced, truncated nor made unreadable. What is appended otherwise is lost,
    /// or hides the loss.
    fn is_intact(&self, disks: &Disks) -> bool {
        disks.with_file(self.number, |_, path| self.file.is_at(path)).unwrap_or(false)
            && self.file.quick(File::metadata).is_ok_and(|open| open.len() >= self.len)
    }
}

/// What a sync must write.
pub(super) struct Unsynced {
    pub(super) files: Vec<(u32, Arc<DiskFile>)>,
    pub(super) fresh: Vec<(Key, Location)>,
    pub(super) ticket: u64,
    /// The segment that becomes the checkpoint after the sync, if any.
    pub(super) checkpoint: Option<u32>,
}

impl Log {
    /// Starts with these segments, which are not written to any more. The next segment has at least the number
    /// `next_min`, even if the segments before that are gone.
    pub(super) fn new(disks: Arc<Disks>, sizes: BTreeMap<u32, u64>, next_min: u32, segment_max: u64) -> Self {
        let next = sizes.last_key_value().map_or(0, |(number, _)| number + 1).max(next_min);
        let mut held = vec![0; disks.all.len()];
        sizes.iter().for_each(|(number, size)| held[disks.place(*number)] += size);
        Self {
            disks,
            held,
            segment_max,
            sizes,
            next,
            active: None,
            unsynced: Vec::new(),
            fresh: Vec::new(),
            unsynced_bytes: 0,
            ticket: 0,
            rolled: false,
            buffer: Vec::new(),
            uncached: true,
        }
    }

    /// Continues the last segment if it has enough space, and is not before the checkpoint, so that it is checked after
    /// a crash.
    pub(super) fn resume(&mut self, checkpoint: u32) -> Result<(), BlockError> {
        let Some((&number, &len)) = self.sizes.last_key_value() else { return Ok(()) };
        let (disk, path) = (self.disks.place(number), self.disks.path(number));
        if len < self.segment_max / 2
            && number >= checkpoint
            && number + 1 == self.next
            && !self.disks.all[disk].is_emptied
        {
            let opened = self.disks.all[disk].calls.open_with(OpenOptions::new().write(true), &path);
            let file = match opened.map_err(|e| BlockError::io(&path, &e)) {
                Err(error) if self.disks.note_failure(disk, &error) => return Ok(()),
                file => file?,
            };
            self.active = Some(Active { number, file: Arc::new(file), len });
        }
        Ok(())
    }

    /// The size of all segments in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.held.iter().sum()
    }

    /// The size of the segments on each disk.
    pub(super) fn held(&self) -> &[u64] {
        &self.held
    }

    /// The disk of the segment that the next block goes to, unless it needs a new one.
    pub(super) fn disk(&self) -> Option<usize> {
        self.active
            .as_ref()
            .filter(|active| active.len < self.segment_max)
            .map(|active| self.disks.place(active.number))
    }

    /// Sets the size of a segment, or removes it from the list.
    fn set_size(&mut self, segment: u32, size: Option<u64>) {
        let former = match size {
            Some(size) => self.sizes.insert(segment, size),
            None => self.sizes.remove(&segment),
        };
        let held = &mut self.held[self.disks.place(segment)];
        *held = *held - former.unwrap_or(0) + size.unwrap_or(0);
    }

    /// Records that a segment is on another disk.
    pub(super) fn set_place(&mut self, segment: u32, disk: usize) {
        let size = self.sizes.get(&segment).copied();
        self.set_size(segment, None);
        self.disks.set_place(segment, disk);
        self.set_size(segment, size);
    }

    /// Records a segment that has returned. Nothing more is written to it.
    pub(super) fn add_segment(&mut self, segment: u32, disk: usize, size: u64) {
        if segment >= self.next {
            self.seal();
            self.next = segment + 1;
        }
        self.set_place(segment, disk);
        self.shorten(segment, Some(size));
    }

    /// Removes the segments of lost disks from the list. They can return on any disk.
    pub(super) fn forget_lost(&mut self) {
        let lost = Vec::from_iter(self.sizes.keys().copied().filter(|number| self.disks.of(*number).is_lost()));
        lost.into_iter().for_each(|number| self.shorten(number, None));
    }

    /// Returns a number for a segment that is not written here. The next block starts a later one.
    pub(super) fn take_number_above(&mut self, used: u32) -> u32 {
        self.seal();
        let number = self.next.max(used + 1);
        self.next = number + 1;
        number
    }

    pub(super) fn sizes(&self) -> &BTreeMap<u32, u64> {
        &self.sizes
    }

    pub(super) fn ticket(&self) -> u64 {
        self.ticket
    }

    /// The position of the next block.
    pub(super) fn end(&self) -> Position {
        self.active.as_ref().map_or((self.next, 0), |active| (active.number, active.len))
    }

    /// The number of blocks, and of bytes, that were not synced yet.
    pub(super) fn waiting(&self) -> (usize, u64) {
        (self.fresh.len(), self.unsynced_bytes)
    }

    /// Appends blocks to a segment on this disk, with as few writes as possible. After an error none of them is stored.
    pub(super) fn append(&mut self, disk: usize, entries: &[Entry<'_>]) -> Result<Vec<(Key, Location)>, BlockError> {
        if self.disk() != Some(disk) || self.active.as_ref().is_none_or(|active| !active.is_intact(&self.disks)) {
            self.begin_segment(disk)?;
        }
        let Some(active) = &mut self.active else { return Ok(Vec::new()) };
        let mut placed = Vec::with_capacity(entries.len());
        let mut records = Records::new(&mut self.buffer);
        for entry in entries {
            let (segment, offset, length) =
                (active.number, (active.len + records.bytes) as u32, entry.data.len() as u32);
            placed.push((entry.key, Location { segment, offset, length, flags: entry.flags }));
            records.push(entry);
        }
        // The next write overwrites what a failed one has left behind.
        let path = || self.disks.path(active.number);
        let written = records.write(&active.file, active.len, &mut self.uncached);
        let bytes = written.map_err(|e| BlockError::io(&path(), &e))?;
        if self.unsynced.last().is_none_or(|(number, _)| *number != active.number) {
            self.unsynced.push((active.number, Arc::clone(&active.file)));
        }
        active.len += bytes;
        self.unsynced_bytes += bytes;
        let (number, len) = (active.number, active.len);
        self.set_size(number, Some(len));
        self.fresh.extend_from_slice(&placed);
        self.ticket += 1;
        Ok(placed)
    }

    fn begin_segment(&mut self, at: usize) -> Result<(), BlockError> {
        let (number, disks) = (self.next, Arc::clone(&self.disks));
        self.next += 1;
        let (disk, path) = (&disks.all[at], path(&disks.all[at].segments, number));
        disk.check_marker();
        if disk.is_lost() {
            return Err(BlockError::Io(format!("the disk {} has failed", disk.name())));
        }
        let refused = |e| BlockError::io(&path, &e);
        let file = disk.calls.open_with(OpenOptions::new().write(true).create_new(true), &path).map_err(refused)?;
        // The segment is recorded before anything can fail, so that its number is not used again.
        disks.set_place(number, at);
        self.set_size(number, Some(MAGIC.len() as u64));
        file.quick(|file| file.write_all_at(&MAGIC, 0)).map_err(refused)?;
        sync_folder(disk)?;
        self.active = Some(Active { number, file: Arc::new(file), len: MAGIC.len() as u64 });
        self.rolled = true;
        Ok(())
    }

    /// Makes the next block start a new segment.
    pub(super) fn seal(&mut self) {
        self.active = None;
    }

    /// Takes out everything that must be synced.
    pub(super) fn take_unsynced(&mut self) -> Unsynced {
        self.unsynced_bytes = 0;
        let rolled = std::mem::take(&mut self.rolled);
        Unsynced {
            files: std::mem::take(&mut self.unsynced),
            fresh: std::mem::take(&mut self.fresh),
            ticket: self.ticket,
            checkpoint: self.active.as_ref().filter(|_| rolled).map(|active| active.number),
        }
    }

    /// Must be called when a sync of these segments has failed. Nobody knows which of their data is on the device, so
    /// nothing more is written to them.
    pub(super) fn give_up(&mut self, segments: &[(u32, Arc<DiskFile>)]) {
        // Otherwise callers would get this failure again until the next append.
        self.ticket += 1;
        let among = |active: &Active| segments.iter().any(|(number, _)| *number == active.number);
        if self.active.as_ref().is_some_and(among) {
            self.seal();
        }
    }

    /// Records that a segment has lost its end, or is missing (`None`). Nothing more is written to it.
    pub(super) fn shorten(&mut self, segment: u32, length: Option<u64>) {
        self.active.take_if(|active| active.number == segment);
        self.set_size(segment, length);
    }

    /// Removes a deleted segment from the list.
    pub(super) fn forget(&mut self, segment: u32) {
        self.set_size(segment, None);
        self.disks.set_place(segment, 0);
    }
}

/// How many bytes these blocks take in a segment.
pub(super) fn bytes_of(entries: &[Entry<'_>]) -> u64 {
    entries.iter().map(|entry| record_len(usize::from(entry.key.size()) + 4, entry.data.len())).sum()
}

/// Makes the creation and removal of segments on a disk durable.
pub(super) fn sync_folder(disk: &Disk) -> Result<(), BlockError> {
    let folder = disk.calls.open(&disk.segments);
    folder.and_then(|folder| folder.slow(File::sync_all)).map_err(|e| BlockError::io(&disk.segments, &e))
}
