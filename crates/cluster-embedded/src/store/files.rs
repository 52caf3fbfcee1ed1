//! Keeps a limited number of segment files open. The least recently used one is closed first.

use super::disks::Disks;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::File;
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
    files: HashMap<u32, (Arc<File>, u64)>,
    uses: u64,
}

impl Files {
    pub(super) fn new(disks: Arc<Disks>) -> Self {
        Self { disks, open: Mutex::default() }
    }

    /// Returns the file of a segment for reading.
    pub(super) fn get(&self, segment: u32) -> io::Result<Arc<File>> {
        let mut open = self.open.lock();
        open.uses += 1;
        let now = open.uses;
        if let Some((file, used)) = open.files.get_mut(&segment) {
            *used = now;
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(self.disks.with_file(segment, |path| File::open(path))?);
        if open.files.len() >= OPEN_MAX {
            let oldest = open.files.iter().min_by_key(|(_, (_, used))| *used).map(|(number, _)| *number);
            oldest.and_then(|number| open.files.remove(&number));
        }
        open.files.insert(segment, (Arc::clone(&file), now));
        Ok(file)
    }

    /// Closes the file of a segment that is being removed.
    pub(super) fn close(&self, segment: u32) {
        self.open.lock().files.remove(&segment);
    }
}
