//! Writes records to a segment. The data of large blocks is written without copying it. Small blocks are first copied
//! into one buffer, together with the headers of all records.

use super::calls::DiskFile;
use super::log::Entry;
use super::segment::write_record_head;
use rustix::io::{Errno, pwritev};
use std::fs::File;
use std::io::{self, IoSlice};
use std::ops::Range;

/// Blocks of at least this many bytes are not copied. For smaller ones, a separate part of a write costs more than the
/// copy.
const WHOLE_MIN: usize = 4 << 10;

/// The most parts of one write that operating systems accept (`IOV_MAX`).
const PIECES_MAX: usize = 1_024;

/// Writes of at least this many bytes do not stay in the page cache.
const UNCACHED_MIN: u64 = 256 << 10;

/// A write that the system removes from its page cache once it is on the device (`RWF_DONTCACHE`, since Linux 6.14).
#[cfg(target_os = "linux")]
fn pwritev_uncached(file: &File, pieces: &[IoSlice<'_>], offset: u64) -> rustix::io::Result<usize> {
    rustix::io::pwritev2(file, pieces, offset, rustix::io::ReadWriteFlags::from_bits_retain(0x80))
}

#[cfg(not(target_os = "linux"))]
fn pwritev_uncached(_: &File, _: &[IoSlice<'_>], _: u64) -> rustix::io::Result<usize> {
    Err(Errno::OPNOTSUPP)
}

/// Records that are written together.
pub(super) struct Records<'a> {
    buffer: &'a mut Vec<u8>,
    pieces: Vec<Piece<'a>>,
    /// The start of the part of the buffer that belongs to no piece yet.
    from: usize,
    /// The size of all records in bytes.
    pub(super) bytes: u64,
}

enum Piece<'a> {
    Buffered(Range<usize>),
    Whole(&'a [u8]),
}

impl<'a> Records<'a> {
    /// Starts without records. The buffer is passed in so that it can be used again.
    pub(super) fn new(buffer: &'a mut Vec<u8>) -> Self {
        buffer.clear();
        Self { buffer, pieces: Vec::new(), from: 0, bytes: 0 }
    }

    pub(super) fn push(&mut self, entry: &Entry<'a>) {
        let before = self.buffer.len();
        write_record_head(self.buffer, &entry.key.to_bytes(), entry.flags, entry.data);
        self.bytes += (self.buffer.len() - before + entry.data.len()) as u64;
        if entry.data.len() < WHOLE_MIN {
            self.buffer.extend_from_slice(entry.data);
            return;
        }
        self.pieces.push(Piece::Buffered(self.from..self.buffer.len()));
        self.pieces.push(Piece::Whole(entry.data));
        self.from = self.buffer.len();
    }

    /// Writes all records, and returns their size in bytes. Large writes bypass the page cache if the system supports
    /// that: finding space in the cache takes longer than hashing the blocks, and content is rarely read directly after
    /// a large add.
    pub(super) fn write(mut self, file: &DiskFile, offset: u64, uncached: &mut bool) -> io::Result<u64> {
        self.pieces.push(Piece::Buffered(self.from..self.buffer.len()));
        let bytes = |piece: &Piece<'a>| match piece {
            Piece::Buffered(range) => &self.buffer[range.clone()],
            Piece::Whole(data) => data,
        };
        let pieces: Vec<&[u8]> = self.pieces.iter().map(bytes).collect();
        let drops = *uncached && self.bytes >= UNCACHED_MIN;
        let has_dropped = match file.direct() {
            Some(file) => write_all(file, &pieces, offset, drops)?,
            // A call that is left behind must own its data.
            None => {
                let all = pieces.concat();
                file.quick(move |file| write_all(file, &[&all], offset, drops))?
            }
        };
        *uncached &= has_dropped == drops;
        Ok(self.bytes)
    }
}

/// Returns whether it has bypassed the page cache. It tries that if `drops` is set.
fn write_all(file: &File, pieces: &[&[u8]], mut offset: u64, mut drops: bool) -> io::Result<bool> {
    let mut slices: Vec<IoSlice<'_>> = pieces.iter().copied().map(IoSlice::new).collect();
    let mut left = &mut slices[..];
    // Skips empty parts at the front. Otherwise a write of 0 bytes would look like a full device.
    IoSlice::advance_slices(&mut left, 0);
    while !left.is_empty() {
        let pieces = &left[..left.len().min(PIECES_MAX)];
        match if drops { pwritev_uncached(file, pieces, offset) } else { pwritev(file, pieces, offset) } {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                offset += written as u64;
                IoSlice::advance_slices(&mut left, written);
            }
            Err(Errno::INTR) => {}
            Err(Errno::OPNOTSUPP | Errno::INVAL | Errno::NOSYS) if drops => drops = false,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(drops)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::calls::Calls;
    use crate::store::segment::{LEAF, MAGIC, Scan};

    /// More parts than one write accepts, with small and large blocks mixed.
    #[test]
    fn records_are_read_back_whatever_their_sizes() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("00000000.seg");
        let file = File::create(&path).expect("a file");
        pwritev(&file, &[IoSlice::new(&MAGIC)], 0).expect("written");
        let sizes = [0, WHOLE_MIN, WHOLE_MIN - 1, 1, 3 * WHOLE_MIN, WHOLE_MIN];
        let data: Vec<Vec<u8>> = (0..PIECES_MAX).map(|at| vec![at as u8; sizes[at % sizes.len()]]).collect();
        let key = |data: &[u8]| *dag::hash::Naming::default().cid(dag::RAW, data).hash();

        let mut buffer = vec![9; 9];
        let mut records = Records::new(&mut buffer);
        data.iter().for_each(|data| records.push(&Entry { key: key(data), flags: LEAF, data }));
        let bytes =
            records.write(&DiskFile::new(file, Calls::default()), MAGIC.len() as u64, &mut true).expect("written");

        let mut scan = Scan::open(&Calls::default(), &path).expect("a segment");
        for data in &data {
            let record = scan.next_good().expect("read").expect("a record");
            assert!(record.key == key(data) && record.bytes[record.data_at..] == data[..]);
        }
        assert!(scan.next_good().expect("read").is_none());
        assert_eq!(scan.offset(), bytes + MAGIC.len() as u64);
    }
}
