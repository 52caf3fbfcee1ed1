//! Writes and reads the batches of a journal.
//!
//! The format is that of fjall 3 (`journal/entry.rs`). A batch has a start with the number of its items and its
//! sequence number, the items, and an end with the XXH3 checksum of the items' bytes. No checksum covers the start, but
//! sequence numbers only rise. (The engine has one more kind of item, for clearing a table. This store never does
//! that.)
//!
//! After each sync, the store writes a *mark*: a batch with one row, whose value is a sequence number. Everything up to
//! the first batch with at least that number was synced. A mark needs no sync of its own: the next one stores it.

use super::buffer::Log;
use fjall::SeqNo;
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::sync::OnceLock;
use xxhash_rust::xxh3::xxh3_64;

/// The key of a mark. It is not UTF-8, so no name or metadata of a pin contains it.
pub(super) const MARK: &[u8] = b"\xffsynced\xfe";

/// The key of a row in the first batch of a journal, in the table of the marks. It shows that the writer keeps an
/// inventory.
pub(super) const INVENTORIED: &[u8] = b"\xffinventoried\xfe";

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

/// The bytes of an item before its key: tag, kind, compression, table; the lengths of the key, of the value, and of the
/// value as it is stored.
const ITEM_HEAD_BYTES: usize = 21;

/// How much of a journal is read at a time.
pub(super) const BUFFER_BYTES: usize = 256 << 10;

/// By the engine's number of a table: the last batch that is in its files.
pub(super) type Flushed = BTreeMap<u64, SeqNo>;

/// Reads the journals of a store, the oldest first.
pub(super) struct Reader<'a> {
    /// Once this is known, the items that are in files are left out.
    flushed: &'a OnceLock<Flushed>,
    /// Batches from this one on do not count, because their write has failed.
    refused_from: Option<SeqNo>,
    /// The last complete batch.
    pub(super) last: Option<SeqNo>,
    /// By the engine's number of a table.
    tables: BTreeMap<u64, Kept>,
}

/// The items of a table.
#[derive(Default)]
struct Kept {
    log: Log,
    /// The number of each batch, and where its items end. Some are read before it is known which are in files.
    ends: Vec<(SeqNo, usize)>,
}

/// The engine's number of a table, a key, and its value unless the row is deleted.
pub(super) type NewItem<'a> = (u64, (&'a [u8], Option<&'a [u8]>));

/// Returns the bytes of a batch.
pub(super) fn encode<'a>(number: SeqNo, items: impl IntoIterator<Item = NewItem<'a>>) -> Vec<u8> {
    let items: Vec<_> = items.into_iter().collect();
    let bytes = items.iter().map(|(_, (key, value))| ITEM_HEAD_BYTES + key.len() + value.map_or(0, <[u8]>::len));
    let mut out = Vec::with_capacity(START_BYTES + bytes.sum::<usize>() + END_BYTES);
    out.push(START);
    out.extend((items.len() as u32).to_le_bytes());
    out.extend(number.to_le_bytes());
    for (table, (key, value)) in items {
        out.extend([ITEM, if value.is_some() { PUT } else { DELETE }, UNCOMPRESSED]);
        let value = value.unwrap_or_default();
        out.extend(table.to_le_bytes());
        out.extend((key.len() as u16).to_le_bytes());
        out.extend([(value.len() as u32).to_le_bytes(); 2].as_flattened());
        out.extend(key);
        out.extend(value);
    }
    let checksum = xxh3_64(&out[START_BYTES..]);
    out.push(END);
    out.extend(checksum.to_le_bytes());
    out.extend(TRAILER);
    out
}

/// What a journal contains.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// The length of the part that consists of complete batches.
    pub(super) whole: u64,
    /// The length of the part of that which is known to be synced.
    pub(super) synced: u64,
    /// Whether that part has anything but marks.
    pub(super) has_rows: bool,
    /// Whether a complete batch follows whose sequence number is impossible.
    pub(super) is_out_of_order: bool,
    /// Whether a batch follows whose write has failed.
    pub(super) is_refused: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(flushed: &'a OnceLock<Flushed>, refused_from: Option<SeqNo>) -> Self {
        Self { flushed, refused_from, last: None, tables: BTreeMap::new() }
    }

    pub(super) fn read(&mut self, journal: &mut impl Read) -> io::Result<Contents> {
        let (mut contents, mut unsynced) = (Contents::default(), VecDeque::new());
        let (mut buffer, mut at) = (Vec::new(), 0);
        loop {
            let batch = match Batch::parse(&buffer[at..]) {
                Ok(batch) => batch,
                Err(Unusable::Invalid) => break,
                Err(Unusable::Incomplete) => {
                    buffer.drain(..std::mem::take(&mut at));
                    // A damaged length can have any value, so the buffer grows only with what there is.
                    let more = buffer.len().max(BUFFER_BYTES);
                    buffer.reserve(more);
                    match journal.take(more as u64).read_to_end(&mut buffer)? {
                        0 => break,
                        _ => continue,
                    }
                }
            };
            // The engine reserves the highest bit.
            contents.is_out_of_order = Some(batch.number) <= self.last || batch.number >> 63 == 1;
            contents.is_refused = self.refused_from.is_some_and(|refused| batch.number >= refused);
            if contents.is_out_of_order || contents.is_refused {
                break;
            }
            self.keep(&batch)?;
            at += batch.len();
            contents.has_rows |= batch.mark().is_none();
            contents.whole += batch.len() as u64;
            unsynced.push_back((batch.number, contents.whole));
            let synced = batch.mark().map_or(0, |mark| unsynced.partition_point(|(number, _)| *number < mark));
            contents.synced = unsynced.drain(..synced).next_back().map_or(contents.synced, |(_, end)| end);
        }
        Ok(contents)
    }

    fn keep(&mut self, batch: &Batch<'_>) -> io::Result<()> {
        self.last = Some(batch.number);
        let flushed = self.flushed.get();
        for item in batch.items() {
            if flushed.is_none_or(|flushed| flushed.get(&item.table) < Some(&batch.number)) {
                let Kept { log, ends } = self.tables.entry(item.table).or_default();
                log.push(item.key, item.value()?.as_deref());
                ends.pop_if(|(number, _)| *number == batch.number);
                ends.push((batch.number, log.end()));
            }
        }
        Ok(())
    }

    /// Returns the items that are not in files, by the engine's number of their table.
    pub(super) fn into_unflushed(self) -> BTreeMap<u64, Log> {
        let unflushed = |(table, Kept { mut log, ends })| {
            let flushed = self.flushed.get().and_then(|flushed| flushed.get(&table));
            let in_files = ends.iter().take_while(|(number, _)| Some(number) <= flushed).last();
            log.remove_before(in_files.map_or(0, |(_, end)| *end));
            (table, log)
        };
        self.tables.into_iter().map(unflushed).collect()
    }

    /// Whether a mark in `rest`, which follows the last complete batch, says that more than this batch was synced.
    pub(super) fn was_synced(&self, rest: &[u8]) -> bool {
        let mark_at = |key: usize| Batch::parse(&rest[key.checked_sub(START_BYTES + ITEM_HEAD_BYTES)?..]).ok()?.mark();
        memchr::memmem::find_iter(rest, MARK).map(mark_at).any(|synced| synced > self.last)
    }
}

/// A change of a row, as it stands in a journal.
struct Item<'a> {
    /// The engine's number of its table.
    table: u64,
    key: &'a [u8],
    /// The value as it is stored, and its length when it is decompressed.
    stored: &'a [u8],
    value_bytes: usize,
    /// All of the item.
    bytes: &'a [u8],
}

/// Why bytes are not a batch, or an item.
#[derive(Debug)]
enum Unusable {
    /// They can be the beginning of one.
    Incomplete,
    Invalid,
}

impl<'a> Item<'a> {
    #[inline]
    fn parse(bytes: &'a [u8]) -> Result<Self, Unusable> {
        let mut rest = bytes;
        let [ITEM, _kind, _compression] = array(&mut rest)? else { return Err(Unusable::Invalid) };
        let table = u64::from_le_bytes(array(&mut rest)?);
        let key_bytes = u16::from_le_bytes(array(&mut rest)?);
        let value_bytes = u32::from_le_bytes(array(&mut rest)?) as usize;
        let stored_bytes = u32::from_le_bytes(array(&mut rest)?);
        let key = rest.split_off(..usize::from(key_bytes)).ok_or(Unusable::Incomplete)?;
        let stored = rest.split_off(..stored_bytes as usize).ok_or(Unusable::Incomplete)?;
        Ok(Self { table, key, stored, value_bytes, bytes: &bytes[..bytes.len() - rest.len()] })
    }

    /// The new value. `None`: the row is deleted.
    fn value(&self) -> io::Result<Option<Cow<'a, [u8]>>> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "unsupported item in the journal");
        match (self.bytes[1], self.bytes[2]) {
            _ if self.key.is_empty() => Err(invalid()),
            (DELETE, _) => Ok(None),
            (PUT, UNCOMPRESSED) => Ok(Some(self.stored.into())),
            (PUT, LZ4) if self.value_bytes / LZ4_RATIO_MAX <= self.stored.len() => {
                let value = lz4_flex::block::decompress(self.stored, self.value_bytes).ok();
                Ok(Some(value.filter(|value| value.len() == self.value_bytes).ok_or_else(invalid)?.into()))
            }
            _ => Err(invalid()),
        }
    }
}

struct Batch<'a> {
    number: SeqNo,
    /// The bytes of all items.
    body: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Reads the batch at the beginning of these bytes.
    fn parse(mut rest: &'a [u8]) -> Result<Self, Unusable> {
        let [START] = array(&mut rest)? else { return Err(Unusable::Invalid) };
        let items = u32::from_le_bytes(array(&mut rest)?);
        let (number, from_body) = (SeqNo::from_le_bytes(array(&mut rest)?), rest);
        for _ in 0..items {
            rest = &rest[Item::parse(rest)?.bytes.len()..];
        }
        let body = &from_body[..from_body.len() - rest.len()];
        let [END] = array(&mut rest)? else { return Err(Unusable::Invalid) };
        let is_intact = u64::from_le_bytes(array(&mut rest)?) == xxh3_64(body) && array(&mut rest)? == TRAILER;
        if is_intact { Ok(Self { number, body }) } else { Err(Unusable::Invalid) }
    }

    fn len(&self) -> usize {
        START_BYTES + self.body.len() + END_BYTES
    }

    fn items(&self) -> impl Iterator<Item = Item<'a>> {
        let mut rest = self.body;
        std::iter::from_fn(move || Item::parse(rest).inspect(|item| rest = &rest[item.bytes.len()..]).ok())
    }

    /// If this is a mark, its value.
    fn mark(&self) -> Option<SeqNo> {
        let item = self.items().next().filter(|item| item.key == MARK)?;
        item.stored.try_into().ok().map(SeqNo::from_be_bytes)
    }
}

fn array<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Unusable> {
    let (array, after) = rest.split_first_chunk().ok_or(Unusable::Incomplete)?;
    *rest = after;
    Ok(*array)
}

/// For fuzzing: reads any bytes as a journal.
///
/// # Panics
/// When the part that is kept of it is not a complete journal.
#[doc(hidden)]
pub fn read_any_journal(bytes: &[u8]) {
    let flushed = OnceLock::from(Flushed::from([(2, 100)]));
    let new_reader = || Reader::new(&flushed, None);
    let mut reader = new_reader();
    let Ok(contents) = reader.read(&mut &*bytes) else { return };
    let (mut whole, rest) = bytes.split_at(contents.whole as usize);
    reader.was_synced(rest);
    let again = new_reader().read(&mut whole).expect("memory can be read");
    assert!(again.whole == contents.whole && contents.synced <= contents.whole);
    drop(reader.into_unflushed());
}

#[cfg(test)]
mod tests {
    use super::super::buffer::Rows;
    use super::*;

    fn sample(number: u64, value: &[u8]) -> Vec<u8> {
        batch(number, b"k", value)
    }

    /// A batch with one item of table 7.
    fn batch(number: u64, key: &[u8], value: &[u8]) -> Vec<u8> {
        encode(number, [(7, (key, Some(value)))])
    }

    fn whole_bytes(journal: &mut &[u8]) -> io::Result<u64> {
        Reader::new(&OnceLock::new(), None).read(journal).map(|read| read.whole)
    }

    #[test]
    fn rows_that_are_in_files_are_left_out_whenever_that_becomes_known() {
        let large = vec![3; 3 * BUFFER_BYTES];
        let batches = [batch(1, b"a", b"one"), batch(2, b"b", b"two"), batch(3, b"c", &large), batch(4, b"d", b"four")];
        for known_after in 0..=batches.len() {
            let flushed = OnceLock::new();
            let mut reader = Reader::new(&flushed, None);

            reader.read(&mut &batches[..known_after].concat()[..]).expect("read");
            flushed.set(Flushed::from([(7, 2)])).expect("unknown");
            reader.read(&mut &batches[known_after..].concat()[..]).expect("read");

            let rows = Rows::from(reader.into_unflushed().remove(&7).expect("rows"));
            let kept = [b"a", b"b", b"c", b"d"].map(|key| rows.get(key, |value| value.expect("a put").to_vec()));
            assert!(kept == [None, None, Some(large.clone()), Some(b"four".to_vec())], "{known_after}");
        }
    }

    /// The journal that fjall writes for one batch with these rows, and the numbers of that batch and its table.
    fn written_by_fjall(rows: &[(&[u8], Option<&[u8]>)]) -> (Vec<u8>, SeqNo, u64) {
        let folder = tempfile::tempdir().expect("folder");
        let db = fjall::Database::builder(folder.path()).open().expect("open");
        let (table, mut batch) = (db.keyspace("table", Default::default).expect("created"), db.batch());
        for (key, value) in rows {
            match value {
                Some(value) => batch.insert(&table, *key, *value),
                None => batch.remove(&table, *key),
            }
        }
        let number = db.seqno();
        batch.durability(Some(fjall::PersistMode::Buffer)).commit().expect("written");
        let mut journal = std::fs::read(folder.path().join("0.jnl")).expect("read");
        journal.truncate(whole_bytes(&mut &journal[..]).expect("read") as usize);
        (journal, number, table.id())
    }

    #[test]
    fn a_batch_is_written_as_fjall_writes_it() {
        let rows: [(&[u8], Option<&[u8]>); 3] = [(b"put", Some(b"value")), (b"empty", Some(b"")), (b"deleted", None)];
        let (journal, number, table) = written_by_fjall(&rows);

        assert_eq!(encode(number, rows.map(|row| (table, row))), journal);
    }

    #[test]
    fn the_compressed_values_of_earlier_versions_are_read() {
        let (value, unknown) = (b"value".repeat(5_000), OnceLock::new());
        let ((journal, _, table), mut reader) =
            (written_by_fjall(&[(b"key", Some(&value))]), Reader::new(&unknown, None));

        reader.read(&mut &journal[..]).expect("read");

        let rows = Rows::from(reader.into_unflushed().remove(&table).expect("rows"));
        assert!(journal.len() < 1_000 && rows.get(b"key", |found| found == Some(&value)) == Some(true));
    }

    #[test]
    fn only_batches_below_a_mark_count_as_synced() {
        let synced = [sample(1, b"one"), sample(2, b"two")].concat();
        let others = [sample(3, b"three"), batch(4, MARK, &3_u64.to_be_bytes()), batch(5, MARK, &[0; 8])].concat();

        let unknown = OnceLock::new();
        let mut reader = Reader::new(&unknown, None);

        let contents = reader.read(&mut synced.chain(&others[..])).expect("read");

        assert_eq!((contents.synced, contents.whole), (synced.len() as u64, (synced.len() + others.len()) as u64));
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
