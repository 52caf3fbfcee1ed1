//! Reads and writes the blocks of nodes. They are stored *packed*: with the keys of pins and of
//! nodes in binary instead of base32. The store's compression then finds the CID of each pin again in its value, which
//! halves the space. Earlier versions have also stored plain blocks.
//!
//! ```text
//! packed block: 7, which begins no protocol buffer │ protobuf fields, in the order of the block: 1 its bytes │ 2 a key, in binary
//! ```

use bytes::Bytes;
use cluster_types::protobuf::{Malformed, Reader, Value, Writer};
use cluster_types::store::{DatastoreRead, StoreError, Table};
use data_encoding::BASE32_NOPAD;
use std::ops::Range;

const PACKED: u8 = 7;

/// The lengths of the keys that are packed. Shorter ones would save little, and the length of a longer one takes two
/// bytes.
const KEY_BYTES: Range<usize> = 32..128;

/// Returns the block of the node with this multihash.
///
/// # Errors
/// When the store cannot be read.
pub fn by_hash(store: &dyn DatastoreRead, multihash: &[u8]) -> Result<Option<Bytes>, StoreError> {
    let number = store.get(Table::CrdtIndex, multihash)?.and_then(|row| row.first_chunk().copied());
    number.map_or(Ok(None), |number| by_number(store, u64::from_be_bytes(number)))
}

pub(in crate::crdt) fn by_number(store: &dyn DatastoreRead, number: u64) -> Result<Option<Bytes>, StoreError> {
    store.get(Table::CrdtBlocks, &number.to_be_bytes())?.map(unpack).transpose()
}

/// Packs any bytes without loss, so it does not matter how their author has ordered or encoded the fields.
#[must_use]
pub fn pack(block: &[u8]) -> Vec<u8> {
    let (mut out, mut binary) = (Writer(Vec::with_capacity(block.len() + 4)), [0; KEY_BYTES.end]);
    out.0.push(PACKED);
    let (mut written, mut at) = (0, 0);
    // A key is a text that begins with a slash, after its length.
    while let Some(skipped) = block[at..].windows(2).position(|pair| pair[1] == b'/') {
        let length = usize::from(block[at + skipped]);
        at += skipped + 1;
        if KEY_BYTES.contains(&length)
            && let Some(key) = block.get(at + 1..at + length).and_then(|text| decode(text, &mut binary))
        {
            out.bytes(1, &block[written..=at]);
            out.bytes(2, key);
            at += length;
            written = at;
        }
    }
    out.bytes(1, &block[written..]);
    out.0
}

/// Returns the block in a row, which may be packed.
///
/// # Errors
/// When the row is damaged.
pub fn unpack(row: Bytes) -> Result<Bytes, StoreError> {
    let Some(mut fields) = row.strip_prefix(&[PACKED]).map(Reader) else { return Ok(row) };
    let damaged = |Malformed| StoreError::Corrupt("a packed block of the CRDT".into());
    let mut block = Vec::with_capacity(row.len() * 3 / 2);
    while let Some(field) = fields.field().map_err(damaged)? {
        match field {
            (1, Value::Bytes(bytes)) => block.extend_from_slice(bytes),
            (2, Value::Bytes(key)) => {
                let start = block.len();
                block.resize(start + BASE32_NOPAD.encode_len(key.len()), 0);
                BASE32_NOPAD.encode_mut(key, &mut block[start..]);
            }
            _ => return Err(damaged(Malformed)),
        }
    }
    Ok(block.into())
}

/// This encoding is canonical (data-encoding, `Encoding::is_canonical`): it accepts only the text that it writes.
fn decode<'a>(text: &[u8], binary: &'a mut [u8]) -> Option<&'a [u8]> {
    let binary = &mut binary[..BASE32_NOPAD.decode_len(text.len()).ok()?];
    BASE32_NOPAD.decode_mut(text, binary).ok().map(|_| &*binary)
}
