//! Reads the batches of a journal.
//!
//! The format is that of fjall 3 (`journal/entry.rs`). A batch has a start with the number of its items and its sequence
//! number, the items, and an end with the XXH3 checksum of the items' bytes. No checksum covers the start, but sequence
//! numbers only rise. (The engine has one more kind of item, for clearing a table. This store never does that.)
//!
//! After each sync, the store writes a *mark*: a batch with one row, whose value is a sequence number. Everything up to the
//! first batch with at least that number was synced. A mark needs no sync of its own: the next one stores it.

use fjall::SeqNo;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Read};
use xxhash_rust::xxh3::xxh3_64;

/// The key of a mark. It is not UTF-8, so no name or metadata of a pin contains it.
pub(super) const MARK: &[u8] = b"\xffsynced\xfe";

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const TRAILER: [u8; 4] = [b'F', b'J', b'L', 3];

/// The kinds of items that this store writes, and how their values can be stored.
const PUT: u8 = 0;
const DELETE: u8 = 1;
const UNCOMPRESSED: u8 = 0;
const LZ4: u8 = 1;

/// No data shrinks more than this with LZ4.
const LZ4_RATIO_MAX: usize = 255;

/// The bytes of the start of a batch, and of its end.
const START_BYTES: usize = 13;
const END_BYTES: usize = 13;

/// The bytes of an item before its key: tag, kind, compression, table; the lengths of the key, of the value, and of the value
/// as it is stored.
const ITEM_HEAD_BYTES: usize = 21;

/// Reads the journals of a store, the oldest first.
#[derive(Default)]
pub(super) struct Reader {
    /// By the engine's number of a table: the last batch that is in its files.
    pub(super) flushed: BTreeMap<u64, SeqNo>,
    /// Batches from this one on do not count, because their write has failed.
    pub(super) refused_from: Option<SeqNo>,
    /// The last complete batch.
    pub(super) last: Option<SeqNo>,
}

/// What a journal contains.
#[derive(Default)]
pub(super) struct Contents {
    /// The length of the part that consists of complete batches.
    pub(super) whole: u64,
    /// That part, without the rows that are in files.
    pub(super) needed: Vec<u8>,
    /// Whether a complete batch follows whose sequence number is impossible.
    pub(super) is_out_of_order: bool,
    /// Whether a batch follows whose write has failed.
    pub(super) is_refused: bool,
}

impl Reader {
    pub(super) fn read(&mut self, journal: &mut impl Read) -> io::Result<Contents> {
        let (mut contents, mut batch) = (Contents::default(), Batch::default());
        while batch.read(journal)? {
            // The engine reserves the highest bit.
            contents.is_out_of_order = Some(batch.number) <= self.last || batch.number >> 63 == 1;
            contents.is_refused = self.refused_from.is_some_and(|refused| batch.number >= refused);
            if contents.is_out_of_order || contents.is_refused {
                break;
            }
            self.last = Some(batch.number);
            contents.whole += (START_BYTES + batch.body.len() + END_BYTES) as u64;
            // The engine skips the same rows (`db.rs`, `recover`), but needs a system call and a lookup for each.
            batch.write(&mut contents.needed, |table| self.flushed.get(&table) < Some(&batch.number));
        }
        Ok(contents)
    }

    /// Whether a mark in `rest`, which follows the last complete batch, says that more than this batch was synced.
    pub(super) fn was_synced(&self, rest: &[u8]) -> bool {
        let mut batch = Batch::default();
        let synced_at = |key: usize| {
            let mut bytes = &rest[key.checked_sub(START_BYTES + ITEM_HEAD_BYTES)?..];
            batch.read(&mut bytes).ok().filter(|is_complete| *is_complete)?;
            Some(SeqNo::from_be_bytes(batch.body.get(ITEM_HEAD_BYTES + MARK.len()..)?.try_into().ok()?))
        };
        memchr::memmem::find_iter(rest, MARK).map(synced_at).any(|synced| synced > self.last)
    }
}

/// A change of a row, as it stands in a journal.
pub(super) struct Item<'a> {
    /// The engine's number of its table.
    pub(super) table: u64,
    pub(super) key: &'a [u8],
    head: &'a [u8; ITEM_HEAD_BYTES],
    stored: &'a [u8],
}

impl Item<'_> {
    /// The new value. `None`: the row is deleted.
    pub(super) fn value(&self) -> io::Result<Option<Cow<'_, [u8]>>> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "unsupported item in the journal");
        let length = Head::of(self.head).value_bytes;
        match (self.head[1], self.head[2]) {
            (DELETE, _) => Ok(None),
            (PUT, UNCOMPRESSED) => Ok(Some(self.stored.into())),
            (PUT, LZ4) if length / LZ4_RATIO_MAX <= self.stored.len() => {
                let value = lz4_flex::decompress(self.stored, length).ok().filter(|value| value.len() == length);
                Ok(Some(value.ok_or_else(invalid)?.into()))
            }
            _ => Err(invalid()),
        }
    }
}

/// The items of [`Contents::needed`], in order.
pub(super) fn items(mut journal: &[u8]) -> impl Iterator<Item = Item<'_>> {
    std::iter::from_fn(move || {
        loop {
            match *journal.first()? {
                START => journal = journal.get(START_BYTES..)?,
                END => journal = journal.get(END_BYTES..)?,
                _ => break,
            }
        }
        let (head, rest) = journal.split_first_chunk()?;
        let Head { table, key_bytes, stored_bytes, .. } = Head::of(head);
        let (key, rest) = rest.split_at_checked(key_bytes)?;
        let (stored, rest) = rest.split_at_checked(stored_bytes)?;
        journal = rest;
        Some(Item { table, key, head, stored })
    })
}

/// The numbers before the key of an item.
struct Head {
    table: u64,
    key_bytes: usize,
    value_bytes: usize,
    stored_bytes: usize,
}

impl Head {
    fn of(head: &[u8; ITEM_HEAD_BYTES]) -> Self {
        let number = |bytes: &[u8]| bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte));
        Self {
            table: number(&head[3..11]),
            key_bytes: number(&head[11..13]) as usize,
            value_bytes: number(&head[13..17]) as usize,
            stored_bytes: number(&head[17..]) as usize,
        }
    }
}

#[derive(Default)]
struct Batch {
    number: SeqNo,
    /// The bytes of all items.
    body: Vec<u8>,
    /// For each item, its table and where it ends in `body`.
    items: Vec<(u64, usize)>,
}

impl Batch {
    /// Reads the next batch. Returns whether it is complete.
    fn read(&mut self, journal: &mut impl Read) -> io::Result<bool> {
        match self.read_to_end(journal) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            read => read,
        }
    }

    fn read_to_end(&mut self, journal: &mut impl Read) -> io::Result<bool> {
        let [START] = bytes(journal)? else { return Ok(false) };
        let items = u32::from_le_bytes(bytes(journal)?);
        self.number = SeqNo::from_le_bytes(bytes(journal)?);
        self.body.clear();
        self.items.clear();
        for _ in 0..items {
            let head @ [ITEM, ..]: [u8; ITEM_HEAD_BYTES] = bytes(journal)? else { return Ok(false) };
            let Head { table, key_bytes, stored_bytes, .. } = Head::of(&head);
            self.body.extend_from_slice(&head);
            // A damaged length can have any value, so no memory is reserved for it.
            journal.by_ref().take(key_bytes as u64 + stored_bytes as u64).read_to_end(&mut self.body)?;
            self.items.push((table, self.body.len()));
        }
        let [END] = bytes(journal)? else { return Ok(false) };
        Ok(u64::from_le_bytes(bytes(journal)?) == xxh3_64(&self.body) && bytes(journal)? == TRAILER)
    }

    /// Appends this batch with the items of the wanted tables, if it has any.
    fn write(&self, out: &mut Vec<u8>, is_wanted: impl Fn(u64) -> bool) {
        let count = self.items.iter().filter(|(table, _)| is_wanted(*table)).count();
        if count == 0 {
            return;
        }
        out.push(START);
        out.extend((count as u32).to_le_bytes());
        out.extend(self.number.to_le_bytes());
        let (body, mut start) = (out.len(), 0);
        for &(table, end) in &self.items {
            if is_wanted(table) {
                out.extend_from_slice(&self.body[start..end]);
            }
            start = end;
        }
        let checksum = xxh3_64(&out[body..]);
        out.push(END);
        out.extend(checksum.to_le_bytes());
        out.extend(TRAILER);
    }
}

fn bytes<const N: usize>(journal: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    journal.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// For fuzzing: reads any bytes as a journal.
///
/// # Panics
/// When what is kept of it is not a complete journal.
#[doc(hidden)]
pub fn read_any_journal(bytes: &[u8]) {
    let mut reader = Reader { flushed: [(2, 100)].into(), ..Reader::default() };
    let contents = reader.read(&mut &*bytes).expect("memory can be read");
    reader.was_synced(&bytes[contents.whole as usize..]);
    let again = Reader::default().read(&mut &contents.needed[..]).expect("memory can be read");
    assert_eq!(again.needed, contents.needed);
    items(&contents.needed).for_each(|item| drop(item.value()));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A batch with one item, as the engine writes it.
    fn sample(number: u64, value: &[u8]) -> Vec<u8> {
        let mut body = vec![ITEM, 0, 0];
        body.extend(7u64.to_le_bytes());
        body.extend(1u16.to_le_bytes());
        body.extend((value.len() as u32).to_le_bytes());
        body.extend((value.len() as u32).to_le_bytes());
        body.push(b'k');
        body.extend(value);
        let mut out = vec![START];
        out.extend(1u32.to_le_bytes());
        out.extend(number.to_le_bytes());
        out.extend(&body);
        out.push(END);
        out.extend(xxh3_64(&body).to_le_bytes());
        out.extend(TRAILER);
        out
    }

    fn whole_bytes(journal: &mut &[u8]) -> io::Result<u64> {
        let mut reader = Reader::default();
        reader.read(journal).map(|read| read.whole)
    }

    #[test]
    fn rows_that_are_in_files_are_left_out() {
        let journal = [sample(1, b"one"), sample(2, b"two"), sample(3, b"three")].concat();
        let mut reader = Reader { flushed: [(7, 2)].into(), ..Reader::default() };

        assert_eq!(reader.read(&mut &journal[..]).expect("read").needed, sample(3, b"three"));
    }

    #[test]
    fn whole_batches_are_counted_and_reserved_room_is_not() {
        let mut journal = sample(1, b"one");
        journal.extend(sample(2, b"two, longer"));
        let length = journal.len() as u64;
        assert_eq!(whole_bytes(&mut &journal[..]).expect("read"), length);

        journal.extend([0; 5000]);
        assert_eq!(whole_bytes(&mut &journal[..]).expect("read"), length);
    }

    #[test]
    fn any_damage_ends_the_whole_part_before_its_batch() {
        let first = sample(1, b"one").len();
        let mut journal = sample(1, b"one");
        journal.extend(sample(2, b"two"));
        journal.extend(sample(3, b"three"));
        let second = first + sample(2, b"two").len();
        for at in first..second {
            // No checksum covers the sequence number.
            if (first + 5..first + 13).contains(&at) {
                continue;
            }
            let mut damaged = journal.clone();
            damaged[at] ^= 0x55;
            assert_eq!(whole_bytes(&mut &damaged[..]).expect("read"), first as u64, "damage at {at}");
            assert_eq!(whole_bytes(&mut &journal[..at]).expect("read"), first as u64, "cut at {at}");
        }
    }

    #[test]
    fn damaged_length_reserves_no_memory() {
        let mut journal = sample(1, b"one");
        let at = 13 + 3 + 8 + 2 + 4;
        journal[at..at + 4].fill(0xff);
        assert_eq!(whole_bytes(&mut &journal[..]).expect("read"), 0);
    }
}
