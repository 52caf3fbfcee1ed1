//! Encodes and decodes dag-pb nodes and the UnixFS data in them. Output is always in the canonical form.

use crate::Block;
use crate::hash::INLINE_MAX;
use crate::inlined::Target;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use cid::Cid;
use unsigned_varint::{decode, encode};

/// A link to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The CID that it refers to.
    pub cid: Cid,
    /// Its name, which is empty in files. Names can be any bytes; those that are not UTF-8 are replaced when a node is
    /// decoded.
    pub name: String,
    /// The size of everything below it, in bytes.
    pub tsize: u64,
}

/// A node: links and data.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Node {
    /// The links, in order.
    pub links: Vec<Link>,
    /// The data of the node itself.
    pub data: Bytes,
}

/// The bytes are not a dag-pb node, or not UnixFS data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the block is not a dag-pb node")]
pub struct NotDagPb;

/// The type of a UnixFS node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Plain bytes.
    Raw = 0,
    /// A directory.
    Directory = 1,
    /// A file or a part of one.
    File = 2,
    /// A symbolic link.
    Symlink = 4,
    /// A part of a large directory.
    Shard = 5,
}

/// The mode and the modification time of a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attributes {
    /// The permissions: the low twelve bits of a mode. 0 means that there are none.
    pub mode: u32,
    /// The modification time: seconds since 1970, and nanoseconds.
    pub mtime: Option<(i64, u32)>,
}

impl Attributes {
    /// No attributes.
    pub const NONE: Self = Self { mode: 0, mtime: None };
}

/// The UnixFS data of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnixFs {
    /// The type of the node.
    pub kind: Kind,
    /// The content in the node itself.
    pub data: Bytes,
    /// The size of the file in bytes, if the node is one.
    pub file_size: Option<u64>,
    /// The bytes of the file below each link.
    pub block_sizes: Vec<u64>,
    /// The hash function for the names of a large directory.
    pub hash_type: Option<u64>,
    /// The width of a large directory.
    pub fanout: Option<u64>,
    /// The mode and the modification time.
    pub attributes: Attributes,
}

impl UnixFs {
    /// Returns empty data of this kind.
    #[must_use]
    pub fn new(kind: Kind) -> Self {
        Self {
            kind,
            data: Bytes::new(),
            file_size: None,
            block_sizes: Vec::new(),
            hash_type: None,
            fanout: None,
            attributes: Attributes::NONE,
        }
    }

    /// Encodes the data.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.data.len() + 16 + self.block_sizes.len() * 5);
        number(&mut out, 1, self.kind as u64);
        // As in Kubo: the target of a symbolic link is written even if it is empty.
        if !self.data.is_empty() || self.kind == Kind::Symlink {
            field(&mut out, 2, &self.data);
        }
        if let Some(size) = self.file_size {
            number(&mut out, 3, size);
        }
        for size in &self.block_sizes {
            number(&mut out, 4, *size);
        }
        if let Some(hash_type) = self.hash_type {
            number(&mut out, 5, hash_type);
        }
        if let Some(fanout) = self.fanout {
            number(&mut out, 6, fanout);
        }
        if self.attributes.mode != 0 {
            number(&mut out, 7, self.attributes.mode.into());
        }
        if let Some((seconds, nanos)) = self.attributes.mtime {
            let mut time = BytesMut::new();
            // Protobuf writes a negative number in two's complement.
            number(&mut time, 1, seconds as u64);
            if nanos > 0 {
                varint(&mut time, 2 << 3 | 5);
                time.put_u32_le(nanos);
            }
            field(&mut out, 8, &time);
        }
        out.freeze()
    }

    /// Decodes the data of a node. Unknown fields, and an invalid modification time, are ignored.
    ///
    /// # Errors
    /// When the bytes are not UnixFS data.
    pub fn decode(data: &Bytes) -> Result<Self, NotDagPb> {
        let mut read = Self::new(Kind::Raw);
        let mut kind = None;
        let mut fields = Fields { bytes: data };
        while let Some((number, value)) = fields.next()? {
            match (number, value) {
                (1, Value::Number(number)) => kind = Kind::of(number),
                (2, Value::Bytes(bytes)) => read.data = data.slice_ref(bytes),
                (3, Value::Number(size)) => read.file_size = Some(size),
                (4, Value::Number(size)) => read.block_sizes.push(size),
                (4, Value::Bytes(packed)) => {
                    let mut sizes = Fields { bytes: packed };
                    while !sizes.bytes.is_empty() {
                        read.block_sizes.push(sizes.number()?);
                    }
                }
                (5, Value::Number(hash_type)) => read.hash_type = Some(hash_type),
                (6, Value::Number(fanout)) => read.fanout = Some(fanout),
                (7, Value::Number(mode)) => read.attributes.mode = (mode & 0o7777) as u32,
                (8, Value::Bytes(time)) => read.attributes.mtime = mtime(time),
                _ => {}
            }
        }
        read.kind = kind.ok_or(NotDagPb)?;
        Ok(read)
    }
}

impl Kind {
    fn of(number: u64) -> Option<Self> {
        let kinds = [Self::Raw, Self::Directory, Self::File, Self::Symlink, Self::Shard];
        kinds.into_iter().find(|kind| *kind as u64 == number)
    }
}

impl Node {
    /// Encodes the node: first the links, each with its name and size even if these are empty, then the data.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.data.len() + 16 + self.links.len() * 64);
        for link in &self.links {
            let mut inner = BytesMut::with_capacity(64 + link.name.len());
            field(&mut inner, 1, &link.cid.to_bytes());
            field(&mut inner, 2, link.name.as_bytes());
            number(&mut inner, 3, link.tsize);
            field(&mut out, 2, &inner);
        }
        field(&mut out, 1, &self.data);
        out.freeze()
    }

    /// Decodes a block.
    ///
    /// # Errors
    /// When the block is not a dag-pb node, or a link has a CID that contains more than [`INLINE_MAX`] bytes.
    pub fn decode(block: &Bytes) -> Result<Self, NotDagPb> {
        Self::decode_by(block, &mut |cid| Cid::try_from(cid).ok())
    }

    /// As [`decode`](Self::decode), but a link whose CID contains up to 128 bytes gets a substitute, which refers to
    /// one of the [`inlined_blocks`]. Encoding the result then makes another block.
    ///
    /// # Errors
    /// When the block is not a dag-pb node.
    pub fn decode_for_reading(block: &Bytes) -> Result<Self, NotDagPb> {
        Self::decode_by(block, &mut |cid| Target::read(cid).map(|target| target.cid()))
    }

    fn decode_by(block: &Bytes, read_cid: ReadCid<'_>) -> Result<Self, NotDagPb> {
        let mut node = Self::default();
        let mut fields = Fields { bytes: block };
        while let Some((number, value)) = fields.next()? {
            match (number, value) {
                (1, Value::Bytes(bytes)) => node.data = block.slice_ref(bytes),
                (2, Value::Bytes(bytes)) => node.links.push(link(bytes, read_cid)?),
                _ => return Err(NotDagPb),
            }
        }
        Ok(node)
    }
}

/// Converts the binary CID of a link.
type ReadCid<'a> = &'a mut dyn FnMut(&[u8]) -> Option<Cid>;

/// Returns the blocks that the substitutes of [`Node::decode_for_reading`] refer to. A reader must be able to get them.
/// This is much faster than decoding, and finds nothing in almost all nodes.
#[must_use]
pub fn inlined_blocks(block: &Bytes) -> Vec<Block> {
    let is_long = |bytes: &&[u8]| bytes.len() > INLINE_MAX;
    let long = |cid| if let Target::Long(block) = Target::read(cid)? { Some(block) } else { None };
    values(block, 2).filter(is_long).flat_map(|link| values(link, 1)).filter(is_long).filter_map(long).collect()
}

/// Returns the data of a node, without decoding its links.
pub(crate) fn data_of(block: &Bytes) -> Result<Bytes, NotDagPb> {
    let (mut fields, mut data) = (Fields { bytes: block }, &[][..]);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(bytes)) => data = bytes,
            (2, Value::Bytes(_)) => {}
            _ => return Err(NotDagPb),
        }
    }
    Ok(block.slice_ref(data))
}

/// Returns the CID that [`Node::decode_for_reading`] gives the first link with this name, without decoding the others.
pub(crate) fn link_named(block: &[u8], wanted: &str) -> Option<Cid> {
    let found = values(block, 2).find(|link| values(link, 2).last() == Some(wanted.as_bytes()))?;
    Some(link(found, &mut |cid| Target::read(cid).map(|target| target.cid())).ok()?.cid)
}

/// Whether all names in a node are UTF-8. Otherwise decoding and encoding it would rename entries.
#[must_use]
pub fn has_utf8_names(block: &[u8]) -> bool {
    raw_names(block).all(|name| str::from_utf8(name).is_ok())
}

/// The names of the links of a valid node, as they are stored.
pub(crate) fn raw_names(block: &[u8]) -> impl Iterator<Item = &[u8]> {
    values(block, 2).map(|link| values(link, 2).last().unwrap_or_default())
}

/// The bytes of the fields with this number, up to the first invalid field.
fn values(bytes: &[u8], wanted: u64) -> impl Iterator<Item = &[u8]> {
    let mut fields = Fields { bytes };
    std::iter::from_fn(move || fields.next().ok()?).filter_map(move |field| match field {
        (number, Value::Bytes(bytes)) if number == wanted => Some(bytes),
        _ => None,
    })
}

/// Returns what the links of a node refer to.
pub(crate) fn targets(block: &Bytes) -> Option<Vec<Target>> {
    let mut targets = Vec::new();
    let mut note = |cid: &[u8]| {
        targets.push(Target::read(cid)?);
        targets.last().map(Target::cid)
    };
    Node::decode_by(block, &mut note).ok()?;
    Some(targets)
}

fn mtime(bytes: &[u8]) -> Option<(i64, u32)> {
    let (mut seconds, mut nanos) = (None, 0);
    let mut fields = Fields { bytes };
    while let Some(field) = fields.next().ok()? {
        match field {
            (1, Value::Number(number)) => seconds = Some(number as i64),
            (2, Value::Fixed32(number)) => nanos = number,
            _ => {}
        }
    }
    (nanos < 1_000_000_000).then_some((seconds?, nanos))
}

fn link(bytes: &[u8], read_cid: ReadCid<'_>) -> Result<Link, NotDagPb> {
    let (mut cid, mut name, mut tsize) = (None, String::new(), 0);
    let mut fields = Fields { bytes };
    while let Some((number, value)) = fields.next()? {
        match (number, value) {
            (1, Value::Bytes(bytes)) => cid = Some(read_cid(bytes).ok_or(NotDagPb)?),
            (2, Value::Bytes(bytes)) => name = String::from_utf8_lossy(bytes).into_owned(),
            (3, Value::Number(size)) => tsize = size,
            _ => return Err(NotDagPb),
        }
    }
    Ok(Link { cid: cid.ok_or(NotDagPb)?, name, tsize })
}

fn varint(out: &mut BytesMut, number: u64) {
    out.put_slice(encode::u64(number, &mut encode::u64_buffer()));
}

fn number(out: &mut BytesMut, key: u64, value: u64) {
    varint(out, key << 3);
    varint(out, value);
}

fn field(out: &mut BytesMut, key: u64, bytes: &[u8]) {
    varint(out, key << 3 | 2);
    varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    Fixed32(u32),
}

struct Fields<'a> {
    bytes: &'a [u8],
}

/// Each step of a path reads thousands of fields, whose numbers mostly have one byte.
impl<'a> Fields<'a> {
    #[inline(always)]
    fn number(&mut self) -> Result<u64, NotDagPb> {
        let (number, rest) = match self.bytes {
            [number @ ..0x80, rest @ ..] => (u64::from(*number), rest),
            bytes => decode::u64(bytes).map_err(|_| NotDagPb)?,
        };
        self.bytes = rest;
        Ok(number)
    }

    #[inline(always)]
    fn next(&mut self) -> Result<Option<(u64, Value<'a>)>, NotDagPb> {
        if self.bytes.is_empty() {
            return Ok(None);
        }
        let key = self.number()?;
        let value = match key & 7 {
            0 => Value::Number(self.number()?),
            2 => {
                let length = usize::try_from(self.number()?).map_err(|_| NotDagPb)?;
                Value::Bytes(self.bytes.split_off(..length).ok_or(NotDagPb)?)
            }
            5 => Value::Fixed32(self.bytes.try_get_u32_le().map_err(|_| NotDagPb)?),
            _ => return Err(NotDagPb),
        };
        Ok(Some((key >> 3, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_and_modification_times_are_read_back() {
        for (mode, mtime) in [(0, None), (0o4755, Some((1_700_000_000, 5))), (0o600, Some((-1, 0)))] {
            let file = UnixFs { attributes: Attributes { mode, mtime }, ..UnixFs::new(Kind::File) };
            assert_eq!(UnixFs::decode(&file.encode()), Ok(file));
        }
    }
}
