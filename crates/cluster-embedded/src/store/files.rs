//! Keeps a limited number of segment files open. The least recently used one is closed first.

use super::calls::{Calls, DiskFile};
use super::disks::{Disks, is_loss};
use cluster_types::integrity::NOT_KNOWN;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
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
    /// The segments that the last attempt could not open, although they are not lost.
    refused: BTreeSet<u32>,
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
        let file = Arc::new(self.open(segment)?);
        let mut open = self.open.lock();
        let oldest = open.files.iter().min_by_key(|(_, (_, used))| *used).map(|(number, _)| *number);
        let evicted = oldest.filter(|_| open.files.len() >= OPEN_MAX).and_then(|number| open.files.remove(&number));
        let replaced = (open.closes == closes).then(|| open.files.insert(segment, (Arc::clone(&file), now)));
        drop((open, evicted, replaced));
        Ok(file)
    }

    /// Opens the file anew, and notes whether that is refused. One that is open already can be closed at any time.
    pub(super) fn open(&self, segment: u32) -> io::Result<DiskFile> {
        let opened = self.disks.with_file(segment, Calls::open);
        let mut open = self.open.lock();
        open.refused.remove(&segment);
        open.refused.extend(opened.as_ref().is_err_and(|error| !is_loss(error)).then_some(segment));
        opened
    }

    /// Reads a part of a segment. Once the file is open, any error is one of its disk, whatever number the file system gives it.
    pub(super) fn read(&self, segment: u32, part: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (part.end - part.start) as usize];
        let as_loss = |error| if is_loss(&error) { error } else { Errno::IO.into() };
        self.get(segment)?.quick(move |file| {
            #[cfg(test)]
            super::bad_sectors::check(file, part.clone())?;
            file.read_exact_at(&mut bytes, part.start).map(|()| bytes).map_err(as_loss)
        })
    }

    /// A warning about a segment that still cannot be opened. Its blocks are not damaged, so no status shows that.
    pub(super) fn refusal(&self) -> Option<String> {
        let refused = self.open.lock().refused.clone();
        refused.into_iter().find_map(|segment| {
            let error = self.open(segment).err().filter(|error| !is_loss(error))?;
            Some(format!(
                "{NOT_KNOWN} which copies are whole, because the blocks in {} cannot be read: {error} (check its owner \
                 and its mode)",
                self.disks.path(segment).display()
            ))
        })
    }

    /// Closes the file of a segment that is being removed.
    pub(super) fn close(&self, segment: u32) {
        let mut open = self.open.lock();
        open.closes += 1;
        let closed = open.files.remove(&segment);
        drop((open, closed));
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Folder, Limits};
    use super::*;

    fn files_in(folder: &std::path::Path) -> Files {
        let own = Folder { segments: folder.into(), limits: Limits::NONE, calls: Calls::default(), marker: None };
        Files::new(Arc::new(Disks::new(vec![own], None)))
    }

    #[test]
    fn a_segment_that_cannot_be_opened_is_reported_until_it_can() {
        let folder = tempfile::tempdir().expect("a folder");
        let files = files_in(folder.path());
        let path = files.disks.path(1);
        // A link to itself fails also for a user whom no mode keeps out.
        std::os::unix::fs::symlink(&path, &path).expect("linked");

        assert!(files.get(2).is_err() && files.refusal().is_none(), "a missing one counts as damage");
        assert!(files.get(1).is_err() && files.refusal().is_some());

        std::fs::remove_file(&path).and_then(|()| std::fs::write(&path, "")).expect("replaced");
        assert_eq!(files.refusal(), None);
    }

    #[test]
    fn any_failed_read_of_an_open_segment_is_a_loss() {
        let folder = tempfile::tempdir().expect("a folder");
        let files = files_in(folder.path());
        // A folder can be opened, but not read.
        std::fs::create_dir(files.disks.path(1)).expect("made");

        assert!(files.read(1, 2..4).is_err_and(|error| is_loss(&error)));
    }
}
