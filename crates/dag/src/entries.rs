//! The finished entries of a directory, encoded to save memory: a directory may have a million entries, and each takes
//! about 50 bytes.

use crate::tree::Entry;
use cid::Cid;
use unsigned_varint::{decode, encode};

/// The bytes that are allocated at a time once a directory has many entries. Full chunks are never moved or copied.
const CHUNK: usize = 256 << 10;

/// Names and the entries that they refer to, in the order in which they were added.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    /// Records: the length of the name, the length of the CID, the total size (`tsize`), the name, the CID.
    chunks: Vec<Vec<u8>>,
    count: usize,
}

/// The position of an entry. An entry that was added later has a greater position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place(u64);

/// An entry in its encoded form.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Packed<'a> {
    pub(crate) name: &'a str,
    pub(crate) cid: &'a [u8],
    pub(crate) tsize: u64,
}

impl<'a> Packed<'a> {
    /// Reads the first record in these bytes. Returns it with its length, or `None` if it is not complete.
    pub(crate) fn first(bytes: &'a [u8]) -> Option<(Self, usize)> {
        let mut rest = bytes;
        let mut number = || {
            let (number, after) = decode::u64(rest).ok()?;
            rest = after;
            Some(number)
        };
        let (name, cid, tsize) = (number()? as usize, number()? as usize, number()?);
        let (name, after) = rest.split_at_checked(name)?;
        let (cid, after) = after.split_at_checked(cid)?;
        let name = std::str::from_utf8(name).expect("a name is text");
        Some((Self { name, cid, tsize }, bytes.len() - after.len()))
    }

    /// The entry that the name refers to.
    pub(crate) fn entry(&self) -> Entry {
        let cid = Cid::try_from(self.cid).expect("the bytes of a CID");
        Entry { cid, tsize: self.tsize }
    }
}

impl Entries {
    pub(crate) fn push(&mut self, name: &str, entry: Entry) {
        let cid = entry.cid.to_bytes();
        let mut numbers = [encode::u64_buffer(), encode::u64_buffer(), encode::u64_buffer()];
        let [first, second, third] = &mut numbers;
        let parts = [
            encode::u64(name.len() as u64, first),
            encode::u64(cid.len() as u64, second),
            encode::u64(entry.tsize, third),
            name.as_bytes(),
            &cid,
        ];
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let chunk = self.room(bytes);
        parts.iter().for_each(|part| chunk.extend_from_slice(part));
        self.count += 1;
    }

    fn room(&mut self, bytes: usize) -> &mut Vec<u8> {
        let full = self.chunks.last().is_none_or(|chunk| !chunk.is_empty() && chunk.len() + bytes > CHUNK);
        if full {
            // A small directory does not allocate a whole chunk.
            let chunk = if self.chunks.is_empty() { Vec::new() } else { Vec::with_capacity(CHUNK.max(bytes)) };
            self.chunks.push(chunk);
        }
        let last = self.chunks.len() - 1;
        &mut self.chunks[last]
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// All entries with their positions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Place, Packed<'_>)> {
        self.chunks.iter().enumerate().flat_map(|(number, chunk)| {
            let mut offset = 0;
            std::iter::from_fn(move || {
                let (packed, length) = Packed::first(&chunk[offset..])?;
                let place = Place((number as u64) << 32 | offset as u64);
                offset += length;
                Some((place, packed))
            })
        })
    }

    /// Appends the record at this position to `to`.
    pub(crate) fn copy(&self, place: Place, to: &mut Vec<u8>) {
        let rest = self.at(place);
        let (_, length) = Packed::first(rest).expect("a record was packed");
        to.extend_from_slice(&rest[..length]);
    }

    fn at(&self, place: Place) -> &[u8] {
        &self.chunks[(place.0 >> 32) as usize][place.0 as u32 as usize..]
    }

    /// The entry at this position.
    pub(crate) fn get(&self, place: Place) -> Packed<'_> {
        Packed::first(self.at(place)).expect("a record was packed").0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::Naming;

    #[test]
    fn entries_round_trip() {
        let mut entries = Entries::default();
        let entry = |at: usize| {
            let naming = Naming { version_1: at.is_multiple_of(2), ..Naming::default() };
            Entry { cid: naming.cid(crate::DAG_PB, &at.to_le_bytes()), tsize: at as u64 * 1_000_003 }
        };
        let name = |at: usize| if at == 7 { "n".repeat(2 * CHUNK) } else { format!("name {at}") };
        (0..20_000).for_each(|at| entries.push(&name(at), entry(at)));

        assert_eq!(entries.len(), 20_000);
        let mut before = None;
        for (at, (place, packed)) in entries.iter().enumerate() {
            assert!(packed.name == name(at) && packed.entry() == entry(at), "{at}");
            assert!(before < Some(place) && entries.get(place).name == packed.name);
            before = Some(place);
        }
    }
}
