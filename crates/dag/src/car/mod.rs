//! CAR files of version 1 (<https://ipld.io/specs/transport/car/carv1/>): a header with the roots, then the blocks.
//! This module writes them, and [`read`] reads them.

pub mod read;
mod salvage;

pub use salvage::salvage;

use bytes::{BufMut, Bytes, BytesMut};
use cid::Cid;
use unsigned_varint::encode;

/// Encodes the header of a file with one root.
#[must_use]
pub fn header(root: &Cid) -> Bytes {
    // {"roots": [42(0x00 || cid)], "version": 1} in canonical dag-cbor.
    let cid = root.to_bytes();
    let mut body = BytesMut::with_capacity(cid.len() + 32);
    body.put_u8(0xa2);
    body.put_slice(b"\x65roots\x81\xd8\x2a");
    let length = cid.len() + 1;
    match u8::try_from(length) {
        Ok(short) if short < 24 => body.put_u8(0x40 | short),
        Ok(byte) => body.put_slice(&[0x58, byte]),
        Err(_) => {
            body.put_u8(0x59);
            body.put_u16(length as u16);
        }
    }
    body.put_u8(0);
    body.put_slice(&cid);
    body.put_slice(b"\x67version\x01");
    prefixed(&[&body])
}

/// Encodes one block of a file.
#[must_use]
pub fn section(cid: &Cid, data: &[u8]) -> Bytes {
    prefixed(&[&cid.to_bytes(), data])
}

/// What comes before the data in the section of a block with this hash and length, if it is declared as raw. This is
/// for writers that do not copy the data.
#[must_use]
pub fn raw_section_start(hash: &cid::multihash::Multihash<64>, data_bytes: usize) -> Bytes {
    section_start(&Cid::new_v1(crate::RAW, *hash), data_bytes)
}

/// What comes before the data in the section of a block.
#[must_use]
pub fn section_start(cid: &Cid, data_bytes: usize) -> Bytes {
    let cid = cid.to_bytes();
    [encode::u64((cid.len() + data_bytes) as u64, &mut encode::u64_buffer()), &cid].concat().into()
}

fn prefixed(parts: &[&[u8]]) -> Bytes {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut out = BytesMut::with_capacity(length + 10);
    out.put_slice(encode::u64(length as u64, &mut encode::u64_buffer()));
    for part in parts {
        out.put_slice(part);
    }
    out.freeze()
}
