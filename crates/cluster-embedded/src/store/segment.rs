//! The format of a segment: a file of records that is only appended to. Each record is a block with its multihash and a
//! checksum.
//!
//! ```text
//! segment = magic record*
//! record  = crc:u32 length:u32 hash_length:u8 flags:u8 multihash data      (numbers little-endian)
//! ```
//! The checksum is the CRC-32 of the rest of the record.

#[cfg(any(test, fuzzing))]
pub mod fuzzing;

use super::calls::Calls;
use super::log::Entry;
use super::reader::{PART, Reader};
use bytes::{Buf, BytesMut};
use cid::multihash::Multihash;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

/// The first bytes of a segment. The last of them is the version of the format.
pub(super) const MAGIC: [u8; 8] = *b"ICSEG\0\0\x01";

/// The length of a record's header before the multihash, in bytes.
const HEAD: usize = 10;

/// Flag: the block is a dag-pb node without links.
pub(super) const LEAF: u8 = 1;

/// Flag, only in the index: the record was damaged or missing when it was last read.
pub(super) const DAMAGED: u8 = 0x80;

/// Blocks are stored by their multihash. So all CIDs of the same bytes refer to one stored block.
pub(super) type Key = Multihash<64>;

/// The position of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) segment: u32,
    /// The offset of its record in the segment.
    pub(super) offset: u32,
    /// The size of the block in bytes.
    pub(super) length: u32,
    pub(super) flags: u8,
}

impl Location {
    pub(super) fn is_damaged(self) -> bool {
        self.flags & DAMAGED != 0
    }

    /// The offset behind the record of the block with this key.
    pub(super) fn end(self, key: &Key) -> u64 {
        u64::from(self.offset) + record_len(key.to_bytes().len(), self.length as usize)
    }

    pub(super) fn to_row(self) -> Vec<u8> {
        let numbers = [self.segment, self.offset, self.length];
        let mut row: Vec<u8> = numbers.iter().flat_map(|number| number.to_be_bytes()).collect();
        row.push(self.flags);
        row
    }

    pub(super) fn from_row(row: &[u8]) -> Option<Self> {
        let number = |at: usize| Some(u32::from_be_bytes(row.get(at..at + 4)?.try_into().ok()?));
        let flags = *row.get(12).filter(|_| row.len() == 13)?;
        Some(Self { segment: number(0)?, offset: number(4)?, length: number(8)?, flags })
    }
}

/// The size of a record in bytes.
pub(super) fn record_len(hash_len: usize, data_len: usize) -> u64 {
    (HEAD + hash_len + data_len) as u64
}

/// Appends a record without its data, which must follow.
pub(super) fn write_record_head(out: &mut Vec<u8>, key: &[u8], flags: u8, data: &[u8]) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&(data.len() as u32).to_le_bytes());
    // A multihash with a digest of 64 bytes has at most 74 bytes, so one byte is enough for its length.
    out.extend_from_slice(&[key.len() as u8, flags]);
    out.extend_from_slice(key);
    let mut crc = crc32fast::Hasher::new();
    crc.update(&out[start + 4..]);
    crc.update(data);
    out[start..start + 4].copy_from_slice(&crc.finalize().to_le_bytes());
}

/// A record that was read.
pub(super) struct Record {
    pub(super) key: Key,
    pub(super) flags: u8,
    /// The offset of the data in `bytes`.
    pub(super) data_at: usize,
    pub(super) bytes: Vec<u8>,
}

impl Record {
    /// Parses one complete record. Returns `None` if it is damaged.
    pub(super) fn parse(bytes: Vec<u8>) -> Option<Self> {
        let (length, hash_len) = lengths(bytes.first_chunk()?)?;
        let crc = u32::from_le_bytes(*bytes.first_chunk()?);
        if record_len(hash_len, length) != bytes.len() as u64 || crc32fast::hash(&bytes[4..]) != crc {
            return None;
        }
        let key = Key::from_bytes(&bytes[HEAD..HEAD + hash_len]).ok()?;
        Some(Self { key, flags: bytes[9], data_at: HEAD + hash_len, bytes })
    }

    /// The block, so that it can be written to another segment.
    pub(super) fn entry(&self) -> Entry<'_> {
        Entry { key: self.key, flags: self.flags, data: &self.bytes[self.data_at..] }
    }

    /// Where it is, if it ends at this offset.
    pub(super) fn location(&self, segment: u32, end: u64) -> Location {
        let offset = (end - self.bytes.len() as u64) as u32;
        Location { segment, offset, length: self.data_len() as u32, flags: self.flags }
    }

    pub(super) fn matches_hash(&self) -> bool {
        dag::hash::verify(&cid::Cid::new_v1(dag::RAW, self.key), &self.bytes[self.data_at..])
    }

    pub(super) fn data_len(&self) -> usize {
        self.bytes.len() - self.data_at
    }
}

/// Reads the lengths of the data and of the multihash. Returns `None` if they are impossible.
fn lengths(head: &[u8; HEAD]) -> Option<(usize, usize)> {
    let length = u32::from_le_bytes([head[4], head[5], head[6], head[7]]) as usize;
    (length <= dag::STORED_BLOCK_MAX && head[8] > 0).then_some((length, usize::from(head[8])))
}

/// The path of a segment's file.
pub(super) fn path(folder: &Path, number: u32) -> PathBuf {
    folder.join(format!("{number:08x}.seg"))
}

/// The number of a segment, from the name of its file.
pub(super) fn number_of(name: &str) -> Option<u32> {
    u32::from_str_radix(name.strip_suffix(".seg").filter(|digits| digits.len() == 8)?, 16).ok()
}

/// Reads the records of a segment in order.
pub(super) struct Scan<R = BufReader<Reader>> {
    file: R,
    /// What was read from the file, and not passed yet.
    ahead: BytesMut,
    offset: u64,
    /// Whether the file begins as a segment must.
    pub(super) has_magic: bool,
    /// The offset of the first damaged record that [`next_good`](Self::next_good) has skipped.
    pub(super) skipped: Option<u64>,
}

impl Scan {
    /// Starts at the first record. Returns an error if the file is a segment of another version.
    pub(super) fn open(calls: &Calls, path: &Path) -> io::Result<Self> {
        Self::new(BufReader::with_capacity(PART, Reader::new(calls.open(path)?)))
    }

    /// Whether it has met a bad sector, which it takes for damage.
    pub(super) fn has_gaps(&self) -> bool {
        self.file.get_ref().has_gaps()
    }
}

impl<R: BufRead> Scan<R> {
    fn new(mut file: R) -> io::Result<Self> {
        let mut magic = [0; MAGIC.len()];
        file.read_exact(&mut magic)?;
        let has_magic = magic == MAGIC;
        if !has_magic && magic.split_last().map(|(_, name)| name) == MAGIC.split_last().map(|(_, name)| name) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it was written by another version"));
        }
        Ok(Self { file, ahead: BytesMut::new(), offset: MAGIC.len() as u64, has_magic, skipped: None })
    }

    /// The offset of the next record. At the end, this is the end of the last complete record.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// Reads the next whole record. Behind damage, one can begin at any byte. Returns `None` if there is no further one.
    pub(super) fn next_good(&mut self) -> io::Result<Option<Record>> {
        let mut at = self.offset;
        while self.peek(HEAD)?.is_some() {
            let skipped = self.skipped.or((at > self.offset).then_some(self.offset));
            // The search leads through the data of a block, which can look like records.
            if let Some(record) = self.record_here()?.filter(|record| skipped.is_none() || record.matches_hash()) {
                self.ahead.advance(record.bytes.len());
                self.offset = at + record.bytes.len() as u64;
                self.skipped = skipped;
                return Ok(Some(record));
            }
            self.ahead.advance(1);
            at += 1;
        }
        Ok(None)
    }

    fn record_here(&mut self) -> io::Result<Option<Record>> {
        let Some((length, hash_len)) = self.peek(HEAD)?.and_then(|head| lengths(head.first_chunk()?)) else {
            return Ok(None);
        };
        // This spares most bytes of a search the checksum.
        let is_key = |bytes: &[u8]| Key::from_bytes(bytes).is_ok_and(|key| key.size() > 0);
        if !self.peek(HEAD + hash_len)?.is_some_and(|head| is_key(&head[HEAD..])) {
            return Ok(None);
        }
        Ok(self.peek(record_len(hash_len, length) as usize)?.and_then(|bytes| Record::parse(bytes.to_vec())))
    }

    /// The next bytes, unless the file ends before.
    fn peek(&mut self, count: usize) -> io::Result<Option<&[u8]>> {
        while self.ahead.len() < count {
            let more = self.file.fill_buf()?;
            let length = more.len();
            if length == 0 {
                break;
            }
            self.ahead.extend_from_slice(more);
            self.file.consume(length);
        }
        Ok(self.ahead.get(..count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_record_with_any_bit_flipped_is_damaged() {
        let key = dag::hash::Naming::default().cid(dag::DAG_PB, b"data").hash().to_bytes();
        let mut bytes = Vec::new();
        write_record_head(&mut bytes, &key, LEAF, b"data");
        bytes.extend_from_slice(b"data");

        let record = Record::parse(bytes.clone()).expect("whole");
        assert_eq!((&record.bytes[record.data_at..], record.flags, record.data_len()), (&b"data"[..], LEAF, 4));
        for at in 0..bytes.len() * 8 {
            let mut turned = bytes.clone();
            turned[at / 8] ^= 1 << (at % 8);
            assert!(Record::parse(turned).is_none(), "bit {at}");
        }
    }

    #[test]
    fn locations_are_read_back() {
        let location = Location { segment: 1, offset: 2_000_000_000, length: 3, flags: LEAF };
        assert_eq!(Location::from_row(&location.to_row()), Some(location));
        assert_eq!(Location::from_row(b"short"), None);
    }

    proptest! {
        #[test]
        fn records_and_locations_round_trip(
            data in proptest::collection::vec(any::<u8>(), 0..200), flags in any::<u8>(), place in any::<(u32, u32, u32)>(),
            bit in any::<usize>(), end in any::<usize>(),
        ) {
            let key = dag::hash::Naming::default().cid(dag::DAG_PB, &data).hash().to_bytes();
            let mut bytes = Vec::new();
            write_record_head(&mut bytes, &key, flags, &data);
            bytes.extend_from_slice(&data);
            let record = Record::parse(bytes.clone()).expect("whole");
            prop_assert_eq!((record.entry().data, record.flags, record.key.to_bytes()), (&data[..], flags, key));

            let mut turned = bytes.clone();
            let bit = bit % (turned.len() * 8);
            turned[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(Record::parse(turned).is_none());
            bytes.truncate(end % bytes.len());
            prop_assert!(Record::parse(bytes).is_none());

            let location = Location { segment: place.0, offset: place.1, length: place.2, flags };
            prop_assert_eq!(Location::from_row(&location.to_row()), Some(location));
        }
    }
}
