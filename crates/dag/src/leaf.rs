//! Makes the leaves of files. For a leaf that is a dag-pb node, the header is written into room that was left before
//! the bytes, so that the bytes need not be copied.

use crate::file::{FileRoot, Options};
use crate::options::Layout;
use crate::pb::Kind;
use crate::{Block, DAG_PB, RAW};
use bytes::{BufMut, Bytes, BytesMut};
use cid::Cid;
use unsigned_varint::encode;

/// The maximum number of bytes that a node needs before the content: two keys with lengths, and the kind.
pub(crate) const ROOM: usize = 2 * (1 + LENGTH) + 2;

/// The maximum number of bytes that a node needs after the content: a key and a length.
pub(crate) const TAIL: usize = 1 + LENGTH;

/// The maximum number of bytes of an encoded length below 2³⁵. No leaf is nearly that long.
const LENGTH: usize = 5;

/// A piece of a file that is not a leaf yet. Making leaves takes most of the time of an add.
#[derive(Debug)]
pub struct Chunk {
    /// The content, after `room` free bytes.
    bytes: BytesMut,
    room: usize,
    options: Options,
}

/// A leaf of a file.
#[derive(Debug)]
pub struct Leaf {
    pub(crate) block: Block,
    pub(crate) root: FileRoot,
}

impl Chunk {
    /// `room` is the number of free bytes before the content: [`ROOM`] or 0.
    pub(crate) fn new(bytes: BytesMut, room: usize, options: &Options) -> Self {
        Self { bytes, room, options: *options }
    }

    /// The length of its content, in bytes.
    #[allow(clippy::len_without_is_empty)] // Only an empty file has an empty piece.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len() - self.room
    }

    /// Encodes the leaf and computes its CID.
    #[must_use]
    pub fn into_leaf(self) -> Leaf {
        let (naming, codec, file_size) = (self.options.naming, self.codec(), self.len());
        let data = self.into_node();
        Leaf::new(naming.cid(codec, &data), data, file_size)
    }

    /// Makes leaves from several pieces of one file. Pieces of the same length are hashed faster together, best eight
    /// at a time.
    #[must_use]
    pub fn into_leaves(chunks: Vec<Self>) -> Vec<Leaf> {
        let Some(first) = chunks.first() else { return Vec::new() };
        let (naming, codec) = (first.options.naming, first.codec());
        let (sizes, nodes): (Vec<_>, Vec<_>) = chunks.into_iter().map(|chunk| (chunk.len(), chunk.into_node())).unzip();
        let cids = naming.cids(codec, &nodes);
        cids.into_iter().zip(nodes).zip(sizes).map(|((cid, data), file_size)| Leaf::new(cid, data, file_size)).collect()
    }

    fn codec(&self) -> u64 {
        if self.options.raw_leaves { RAW } else { DAG_PB }
    }

    fn into_node(self) -> Bytes {
        if self.options.raw_leaves {
            return self.bytes.freeze();
        }
        // As in Kubo: in the balanced layout leaves have the kind `File`, because a leaf can be a file by itself.
        let kind = if self.options.layout == Layout::Balanced { Kind::File } else { Kind::Raw };
        if self.room > 0 { wrapped(kind, self.bytes) } else { around(kind, &self.bytes) }
    }
}

impl Leaf {
    fn new(cid: Cid, data: Bytes, file_size: usize) -> Self {
        let root = FileRoot { cid, tsize: data.len() as u64, file_size: file_size as u64 };
        Self { block: Block { cid, data }, root }
    }
}

/// Makes a node from bytes that have [`ROOM`] free bytes before them.
pub(crate) fn wrapped(kind: Kind, mut buffer: BytesMut) -> Bytes {
    let length = buffer.len() - ROOM;
    let mut numbers = [encode::usize_buffer(), encode::usize_buffer()];
    let [first, second] = &mut numbers;
    let size = encode::usize(length, first);
    // As `UnixFs::encode`: the kind, the data (if there is any), the size.
    let data_head = if length == 0 { 0 } else { 1 + size.len() };
    let inner = encode::usize(2 + data_head + length + 1 + size.len(), second);
    let start = ROOM - (1 + inner.len() + 2 + data_head);
    let mut head = &mut buffer[start..ROOM];
    head.put_u8(1 << 3 | 2);
    head.put_slice(inner);
    head.put_slice(&[1 << 3, kind as u8]);
    if length > 0 {
        head.put_u8(2 << 3 | 2);
        head.put_slice(size);
    }
    buffer.put_u8(3 << 3);
    buffer.put_slice(size);
    buffer.freeze().slice(start..)
}

/// Makes a node from a copy of these bytes.
pub(crate) fn around(kind: Kind, bytes: &[u8]) -> Bytes {
    let mut buffer = BytesMut::with_capacity(ROOM + bytes.len() + TAIL);
    buffer.resize(ROOM, 0);
    buffer.extend_from_slice(bytes);
    wrapped(kind, buffer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::{Node, UnixFs};

    #[test]
    fn a_leaf_matches_the_generic_node_encoding() {
        for length in [0, 1, 111, 120, 127, 128, 16_383, 16_384, 262_144, 2 << 20] {
            for kind in [Kind::File, Kind::Raw] {
                let data = Bytes::from(vec![7; length]);
                let unixfs = UnixFs { data: data.clone(), file_size: Some(length as u64), ..UnixFs::new(kind) };
                let node = Node { links: Vec::new(), data: unixfs.encode() }.encode();
                assert!(around(kind, &data) == node, "{length} bytes");
            }
        }
    }
}
