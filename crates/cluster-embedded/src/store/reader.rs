//! Reads a whole segment, and goes on behind its bad sectors. Their bytes are unknown, not wrong, so a caller must not
//! destroy a file that has any.

use super::calls::DiskFile;
use super::disks::is_loss;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

/// How many bytes are read at a time.
pub(super) const PART: usize = 1 << 20;

/// The system reads at least so many bytes from a device.
const PAGE: u64 = 4 << 10;

/// After so many bad pages of a file, each read that fails is skipped as a whole. A bad page can take the device seconds.
const BAD_PAGES_MAX: u32 = 256;

/// The log line about a file with gaps.
pub(super) const SKIPPED: &str = "skipped the parts of a segment that cannot be read: if its disk reads again and blocks are missing, \
                                  stop the peer, and run `ipfs-cluster-service embedded rebuild`";

pub(super) struct Reader {
    file: DiskFile,
    offset: u64,
    /// Up to here, pages are read one by one, because a read of them all has failed.
    careful_until: u64,
    bad_pages: u32,
}

impl Reader {
    pub(super) fn new(file: DiskFile) -> Self {
        Self { file, offset: 0, careful_until: 0, bad_pages: 0 }
    }

    /// Whether it has met a bad sector.
    pub(super) fn has_gaps(&self) -> bool {
        self.bad_pages > 0
    }

    /// Writes all bytes that can be read to the same places in `to`, durably. Not `io::copy`: with that, a file system can
    /// share the extents instead of writing them.
    pub(super) fn write_to(&mut self, to: &DiskFile) -> io::Result<()> {
        loop {
            let at = self.offset;
            match self.next(PART)? {
                None => {}
                Some(bytes) if bytes.is_empty() => break,
                Some(bytes) => to.quick(move |file| file.write_all_at(&bytes, at))?,
            }
        }
        let length = self.offset;
        to.slow(move |file| {
            if file.metadata()?.len() < length {
                file.set_len(length)?;
            }
            file.sync_data()
        })
    }

    /// The next bytes. There are none at the end of the file. `None`: it has passed bad pages.
    fn next(&mut self, most: usize) -> io::Result<Option<Vec<u8>>> {
        let is_bad = |error: &io::Error| is_loss(error) && error.kind() != io::ErrorKind::TimedOut;
        let is_patient = self.bad_pages < BAD_PAGES_MAX;
        let is_careful = is_patient && self.offset < self.careful_until;
        let length = if is_careful { (PAGE - self.offset % PAGE).min(most as u64) } else { most as u64 };
        match self.file.read_some(self.offset, length as usize) {
            Ok(bytes) => {
                self.offset += bytes.len() as u64;
                Ok(Some(bytes))
            }
            Err(error) if !is_bad(&error) => Err(error),
            Err(_) if is_patient && !is_careful => {
                self.careful_until = self.offset + most as u64;
                self.next(most)
            }
            Err(_) => {
                let rest = self.file.quick(File::metadata)?.len().saturating_sub(self.offset);
                self.bad_pages += 1;
                self.offset += length.min(rest);
                Ok((rest == 0).then(Vec::new))
            }
        }
    }
}

/// A bad page reads as zeros.
impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let at = self.offset;
        let bytes = self.next(buffer.len())?;
        let read = &mut buffer[..(self.offset - at) as usize];
        match bytes {
            Some(bytes) => read.copy_from_slice(&bytes),
            None => read.fill(0),
        }
        Ok(read.len())
    }
}
