//! The messages of the DAG: a delta (protocol buffers) is the data of a dag-pb node, whose links are the heads on
//! which it was made.
//!
//! Apart from their stamp, and from the additions that elements carry, nodes are written byte for byte as go-ds-crdt
//! writes them. Reading is as lenient as there: links may lack their name and size, and data may come before links.

use super::stamp::Stamp;
use cluster_types::Cid;
use cluster_types::protobuf::{Malformed, Reader, Value};
use data_encoding::BASE32_NOPAD;
use prost::Message;
use ring::digest::{SHA256, digest};
use unsigned_varint::encode;

/// The codec of dag-pb, and the multihash code of SHA2-256.
const DAG_PB: u64 = 0x70;
const SHA2_256: u64 = 0x12;

/// Maximum number of links of a node that is accepted.
const LINKS_MAX: usize = 100_000;

/// The field of a delta that has its stamp. It is far from those that go-ds-crdt uses.
const STAMP: u64 = 1_000;

/// The field of an element that has the additions behind it. go-ds-crdt uses the first three, and earlier versions 15.
const CARRIED: u64 = 14;

/// An addition to the set, or a removal if `id` is set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Element {
    /// `/` and the pinned CID in base32.
    pub key: String,
    /// In removals: the block key of the node that added the element.
    pub id: String,
    /// In additions: the stored pin.
    pub value: Vec<u8>,
    /// In the elements that a bridge writes: the additions that they stand for (`shown.rs`).
    pub carried: Vec<u8>,
}

/// The changes of one node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Delta {
    /// Additions.
    pub elements: Vec<Element>,
    /// Removals.
    pub tombstones: Vec<Element>,
    /// The height of the node.
    pub priority: u64,
    /// `None` in nodes of the reference, of the first version and of its imports.
    pub stamp: Option<Stamp>,
}

/// A node of the DAG: a delta on top of heads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Node {
    /// The changes.
    pub delta: Delta,
    /// The heads on which it was made.
    pub links: Vec<Cid>,
}

/// Why bytes are not a node with a delta.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DeltaError {
    /// The bytes are not protocol buffers, or end too early.
    #[error("the block is malformed")]
    Malformed,
    /// The node has no delta.
    #[error("the block contains no delta")]
    NoDelta,
    /// A link is not a CID.
    #[error("the block has a link that is not a valid CID")]
    BadLink,
    /// The node has more links than allowed.
    #[error("the block has more than {LINKS_MAX} links")]
    TooManyLinks,
}

/// The CID of a block that contains a node.
#[must_use]
pub fn cid_of(block: &[u8]) -> Cid {
    let hash =
        multihash::Multihash::wrap(SHA2_256, digest(&SHA256, block).as_ref()).expect("32 bytes fit into a multihash");
    Cid::from(cid_v1(hash))
}

fn cid_v1(hash: multihash::Multihash<64>) -> cid::Cid {
    cid::Cid::new_v1(DAG_PB, hash)
}

/// The CID of a node with this multihash. `None` if the bytes are not a multihash.
#[must_use]
pub fn cid_of_multihash(bytes: &[u8]) -> Option<Cid> {
    multihash::Multihash::from_bytes(bytes).ok().map(|hash| Cid::from(cid_v1(hash)))
}

/// The key of the element for a pinned CID.
#[must_use]
pub fn key_of_cid(cid: &Cid) -> String {
    format!("/{}", cid.to_key_text())
}

/// The pinned CID, for the key of an element.
#[must_use]
pub fn cid_of_key(text: &str) -> Option<Cid> {
    let bytes = BASE32_NOPAD.decode(text.strip_prefix('/')?.as_bytes()).ok()?;
    Cid::from_bytes(&bytes).ok()
}

/// The block key of a node, which removals contain.
#[must_use]
pub fn block_key(multihash: &[u8]) -> String {
    format!("/{}", BASE32_NOPAD.encode(multihash))
}

/// The multihash of the node with this block key.
#[must_use]
pub fn multihash_of_block_key(text: &str) -> Option<Vec<u8>> {
    let bytes = BASE32_NOPAD.decode(text.strip_prefix('/').unwrap_or(text).as_bytes()).ok()?;
    cid_of_multihash(&bytes).map(|_| bytes)
}

impl Delta {
    /// Size of the delta in bytes without its priority and its stamp. This is what the limit for deltas counts.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        let field = |len: usize| 1 + varint_len(len as u64) + len;
        let sum = |list: &[Element]| list.iter().map(|e| field(e.encoded_len())).sum::<usize>();
        sum(&self.elements) + sum(&self.tombstones)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        for (field, list) in [(1, &self.elements), (2, &self.tombstones)] {
            for element in list {
                key(out, field, 2);
                varint(out, element.encoded_len() as u64);
                element.encode(out);
            }
        }
        if self.priority > 0 {
            key(out, 3, 0);
            varint(out, self.priority);
        }
        if let Some(stamp) = self.stamp.as_ref().map(Stamp::encode_to_vec) {
            key(out, STAMP, 2);
            varint(out, stamp.len() as u64);
            out.extend_from_slice(&stamp);
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DeltaError> {
        let mut delta = Self::default();
        let mut fields = Reader(bytes);
        while let Some((number, value)) = fields.field()? {
            match (number, value) {
                (1, Value::Bytes(bytes)) => delta.elements.push(Element::decode(bytes)?),
                (2, Value::Bytes(bytes)) => delta.tombstones.push(Element::decode(bytes)?),
                (3, Value::Number(priority)) => delta.priority = priority,
                // As for the reference, an invalid stamp is no reason to refuse the changes.
                (STAMP, Value::Bytes(bytes)) => delta.stamp = Stamp::decode(bytes).ok(),
                _ => {}
            }
        }
        Ok(delta)
    }
}

impl Element {
    /// An addition, as the reference writes it.
    #[must_use]
    pub fn addition(key: String, value: Vec<u8>) -> Self {
        Self { key, value, ..Self::default() }
    }

    /// The removal of the addition of this key by the node with this multihash.
    #[must_use]
    pub fn tombstone(key: &str, multihash: &[u8]) -> Self {
        Self { key: key.to_owned(), id: block_key(multihash), ..Self::default() }
    }

    /// Size of the element in bytes.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        let field = |len: usize| if len == 0 { 0 } else { 1 + varint_len(len as u64) + len };
        field(self.key.len()) + field(self.id.len()) + field(self.value.len()) + field(self.carried.len())
    }

    fn encode(&self, out: &mut Vec<u8>) {
        for (field, bytes) in
            [(1, self.key.as_bytes()), (2, self.id.as_bytes()), (3, &self.value), (CARRIED, &self.carried)]
        {
            if !bytes.is_empty() {
                key(out, field, 2);
                varint(out, bytes.len() as u64);
                out.extend_from_slice(bytes);
            }
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DeltaError> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_err(|_| DeltaError::Malformed);
        let mut element = Self::default();
        let mut fields = Reader(bytes);
        while let Some((number, value)) = fields.field()? {
            match (number, value) {
                (1, Value::Bytes(bytes)) => element.key = text(bytes)?,
                (2, Value::Bytes(bytes)) => element.id = text(bytes)?,
                (3, Value::Bytes(bytes)) => element.value = bytes.to_vec(),
                (CARRIED, Value::Bytes(bytes)) => element.carried = bytes.to_vec(),
                _ => {}
            }
        }
        Ok(element)
    }
}

impl Node {
    /// The block: links first, then the data. As in go-ds-crdt, each link has an explicit empty name and an explicit
    /// size of 0.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut delta = Vec::with_capacity(self.delta.encoded_len() + 16);
        self.delta.encode(&mut delta);
        let mut out = Vec::with_capacity(delta.len() + self.links.len() * 48 + 16);
        for link in &self.links {
            let hash = link.to_bytes();
            key(&mut out, 2, 2);
            varint(&mut out, (1 + varint_len(hash.len() as u64) + hash.len() + 4) as u64);
            key(&mut out, 1, 2);
            varint(&mut out, hash.len() as u64);
            out.extend_from_slice(&hash);
            out.extend_from_slice(&[0x12, 0, 0x18, 0]);
        }
        key(&mut out, 1, 2);
        varint(&mut out, delta.len() as u64);
        out.extend_from_slice(&delta);
        out
    }

    /// Reads a block.
    ///
    /// # Errors
    /// When it is not a node with a delta.
    pub fn decode(block: &[u8]) -> Result<Self, DeltaError> {
        let (mut links, mut delta) = (Vec::new(), None);
        let mut fields = Reader(block);
        while let Some((number, value)) = fields.field()? {
            match (number, value) {
                (1, Value::Bytes(bytes)) => delta = Some(Delta::decode(bytes)?),
                (2, Value::Bytes(_)) if links.len() == LINKS_MAX => return Err(DeltaError::TooManyLinks),
                (2, Value::Bytes(bytes)) => links.push(link(bytes)?),
                _ => {}
            }
        }
        Ok(Self { delta: delta.ok_or(DeltaError::NoDelta)?, links })
    }
}

/// The links of a block that is known to be valid. This does not read its delta.
pub fn links_of(block: &[u8]) -> impl Iterator<Item = Cid> {
    let mut fields = Reader(block);
    std::iter::from_fn(move || fields.field().ok()?).filter_map(|field| match field {
        (2, Value::Bytes(bytes)) => link(bytes).ok(),
        _ => None,
    })
}

fn link(bytes: &[u8]) -> Result<Cid, DeltaError> {
    let mut fields = Reader(bytes);
    while let Some((number, value)) = fields.field()? {
        if let (1, Value::Bytes(bytes)) = (number, value) {
            return Cid::from_bytes(bytes).map_err(|_| DeltaError::BadLink);
        }
    }
    Err(DeltaError::BadLink)
}

/// Writes an announcement of heads (`CRDTBroadcast`).
#[must_use]
pub fn encode_heads(heads: &[Cid]) -> Vec<u8> {
    let mut out = Vec::new();
    for head in heads {
        let bytes = head.to_bytes();
        key(&mut out, 1, 2);
        varint(&mut out, (1 + varint_len(bytes.len() as u64) + bytes.len()) as u64);
        key(&mut out, 1, 2);
        varint(&mut out, bytes.len() as u64);
        out.extend_from_slice(&bytes);
    }
    out
}

/// Reads an announcement of heads.
///
/// # Errors
/// When the bytes are not an announcement.
pub fn decode_heads(bytes: &[u8]) -> Result<Vec<Cid>, DeltaError> {
    let mut heads = Vec::new();
    let mut fields = Reader(bytes);
    while let Some((number, value)) = fields.field()? {
        if let (1, Value::Bytes(bytes)) = (number, value) {
            heads.push(link(bytes)?);
        }
        if heads.len() > LINKS_MAX {
            return Err(DeltaError::TooManyLinks);
        }
    }
    Ok(heads)
}

fn key(out: &mut Vec<u8>, field: u64, kind: u64) {
    varint(out, field << 3 | kind);
}

fn varint(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(encode::u64(number, &mut encode::u64_buffer()));
}

fn varint_len(number: u64) -> usize {
    (64 - (number | 1).leading_zeros() as usize).div_ceil(7)
}

impl From<Malformed> for DeltaError {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}
