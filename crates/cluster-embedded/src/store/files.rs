//! Keeps a limited number of segment files open. The least recently used one is closed first.

use super::calls::{Calls, DiskFile};
use super::disks::Disks;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;

/// The most files that are kept open: a quarter of what systems commonly allow for a process.
const OPEN_MAX: usize = 256;

pub(super) struct Files {
    disks: Arc<Disks>,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    files: HashMap<u32, (Arc<DiskFile>, u64)>,
    uses: u64,
    /// How often a file was closed because it has changed.
    closes: u64,
}

impl Files {
    pub(super) fn new(disks: Arc<Disks>) -> Self {
        Self { disks, open: Mutex::default() }
    }

    /// Returns the file of a segment for reading.
    pub(super) fn get(&self, segment: u32) -> io::Result<Arc<DiskFile>> {
        let mut open = self.open.lock();
        open.uses += 1;
        let now = open.uses;
        if let Some((file, used)) = open.files.get_mut(&segment) {
            *used = now;
            return Ok(Arc::clone(file));
        }
        let closes = open.closes;
        // No file is opened or closed under the lock: a disk that hangs must not hold up reads of the others.
        drop(open);
        let file = Arc::new(self.disks.with_file(segment, Calls::open)?);
        let mut open = self.open.lock();
        let oldest = open.files.iter().min_by_key(|(_, (_, used))| *used).map(|(number, _)| *number);
        let evicted = oldest.filter(|_| open.files.len() >= OPEN_MAX).and_then(|number| open.files.remove(&number));
        let replaced = (open.closes == closes).then(|| open.files.insert(segment, (Arc::clone(&file), now)));
        drop((open, evicted, replaced));
        Ok(file)
    }

    /// Closes the file of a segment that is being removed.
    pub(super) fn close(&self, segment: u32) {
        let mut open = self.open.lock();
        open.closes += 1;
        let closed = open.files.remove(&segment);
        drop((open, closed));
    }
}
