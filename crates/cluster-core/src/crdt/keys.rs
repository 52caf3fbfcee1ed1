//! The layout of the replica on disk. It is our own, not that of go-ds-crdt.
//!
//! ```text
//! crdt_meta      "version"             → 1; 3 (or 2) from the first compaction on; 0 while everything is being removed or imported
//!                "next"                → serial number of the next node, 8 bytes big-endian
//!                "count"               → number of pins, 8 bytes big-endian
//!                "digest"              → digest of all pins, 32 bytes; written with the first change
//!                "placed"              → the digest for which the rows "a" are right, 32 bytes
//!                "a" + placement       → how many pins have it, 8 bytes big-endian; see `pinset/totals.rs`
//!                "dirty"               → empty: blocks may be missing below the heads
//!                "tracked"             → empty: the index of the tracker belongs to this pinset
//!                "h" + CID             → height of this head, 8 bytes big-endian
//!                "w" + CID             → this block is wanted: height of the head above it, 8 bytes big-endian (0 if
//!                                        not known), and the CID of that head
//!                "m" + peer ID         → whether this peer was removed or added again, and when
//!                "left"                → when this peer last left by itself, 8 bytes big-endian, as in the note about it
//!                "promised" + number, 8 bytes big-endian, + CID
//!                                      → change of a group that is still open: 1 and the pin, or 0: unpinned
//!                "size"                → entries of the history; the first node that they include, and the next; 8 bytes big-endian each
//!                "generation"          → generations, and the progress of forgetting; see `replica/history.rs`
//!                "seen", "seen-late"   → the nodes that seals account for, and those that were merged late; see `seen.rs`
//!                "z" + CID             → empty: this seal is not checked yet
//!                "u" + number          → how this node is treated when its generation is forgotten; see `replica/forgetting.rs`
//!                "r" + peer ID, "r"    → when that peer was last seen, and when this roster began; see `agreement.rs`
//! crdt_index     multihash of a node   → number, 8 bytes big-endian, and 1 if it has been processed, else 0
//! crdt_nodes     number                → multihash
//! crdt_blocks    number                → block; see `blocks.rs`
//! crdt_elements  sort key of a CID     → row (below). If the element's key is not a CID: 0xff + key
//! crdt_tombs     multihash + key       → this node's addition of the key was removed before the node arrived: the generation of
//!                                        the removal, 4 bytes big-endian, or empty for 0
//!                0, 0 + key            → this element may have concurrent additions: their last generation, in the same form.
//!                                        Without a key: any element may
//!
//! number:  25 bits generation │ 3 bits role │ 36 bits serial number
//! row:  varint priority │ varint number of adders │ varint each adder's node number │ value to the end
//! packed row:  0, 0 │ row, whose value lacks its first field: the CID, which is in the key
//! ```
//!
//! A row contains everything that is known about an element, where go-ds-crdt has five or six keys. Rows refer to nodes
//! by number, because the 34 bytes of a node's hash would be repeated in every row.

use super::delta::cid_of_multihash;
use super::stamp::Generation;
use cluster_types::Cid;
use cluster_types::protobuf::Writer;
use data_encoding::BASE32_NOPAD;
use unsigned_varint::{decode, encode};

/// The version of this layout while all nodes are of generation 0. Earlier versions of the program can use it.
pub const VERSION: u8 = 1;

/// The version once there is a later generation. Version 2 is the same, without packed rows and blocks.
pub const VERSION_COMPACTED: u8 = 3;

/// The version while everything is being removed or imported: if that is interrupted, the remains are not a valid
/// replica.
pub const VERSION_REMOVING: u8 = 0;

/// The key of the version.
pub const KEY_VERSION: &[u8] = b"version";

/// The key of the next node's number.
pub const KEY_NEXT: &[u8] = b"next";

/// The key of the number of pins.
pub const KEY_COUNT: &[u8] = b"count";

/// The key of the digest of all pins.
pub const KEY_DIGEST: &[u8] = b"digest";

/// The key of the digest for which the counted placements are right. Earlier versions do not count them, and only
/// change the digest.
pub const KEY_PLACED: &[u8] = b"placed";

/// The first byte of the key of a placement.
pub const PREFIX_PLACEMENT: &[u8] = b"a";

/// The key of the mark that blocks may be missing.
pub const KEY_DIRTY: &[u8] = b"dirty";

/// The first byte of the key of a head.
pub const PREFIX_HEAD: &[u8] = b"h";

/// The first byte of the key of a wanted block.
pub const PREFIX_WANTED: &[u8] = b"w";

/// The first byte of the key of a note about a member.
pub const PREFIX_MEMBER: &[u8] = b"m";

/// The key of the time at which this peer last left the cluster by itself.
pub const KEY_LEFT: &[u8] = b"left";

/// How the key of a change begins whose group is still open.
pub const PREFIX_PROMISED: &[u8] = b"promised";

/// The key of the size of the history.
pub const KEY_SIZE: &[u8] = b"size";

/// The key of the generations.
pub const KEY_GENERATION: &[u8] = b"generation";

/// The key of the nodes that seals account for.
pub const KEY_SEEN: &[u8] = b"seen";

/// The key of the nodes that were merged after their compaction.
pub const KEY_SEEN_LATE: &[u8] = b"seen-late";

/// The first byte of the key of a seal that is not checked yet.
pub const PREFIX_SEAL: &[u8] = b"z";

/// The first byte of the key of a node's mark.
pub const PREFIX_MARK: &[u8] = b"u";

/// The first byte of the key of a peer in the roster.
pub const PREFIX_ROSTER: &[u8] = b"r";

/// Longest row key that is stored. The store accepts 65,535 bytes, and tombstones have a multihash before the row key.
pub const ROW_KEY_BYTES_MAX: usize = 65_000;

/// The first byte of a row key whose element key is not a CID. No sort key of a CID begins with it.
const FOREIGN: u8 = 0xff;

/// How a packed row begins. No other row does, because each has an adder.
const PACKED: &[u8] = &[0, 0];

/// The number of a node at this peer. Nodes sort by their generation.
pub type NodeNumber = u64;

const SERIAL_BITS: u32 = 36;
const ROLE_BITS: u32 = 3;

/// What the additions of a node mean here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// They are changes.
    Change = 0,
    /// They are copies, of nodes that this peer may lack.
    Copy = 1,
    /// They are copies of nodes that are all here. Each counts only as long as an original does.
    CheckedCopy = 2,
    /// They repeat additions that missed a compaction.
    Late = 3,
    /// Nothing: the node arrived after its generation was forgotten, and only ends walks.
    Stub = 4,
    /// They are changes of an earlier generation, which arrived after this peer had a cut. So copies may not stand for
    /// them.
    AfterCut = 5,
    /// The same for copies of nodes that this peer may lack.
    CopyAfterCut = 6,
}

/// The number of a node.
#[must_use]
pub fn node_number(generation: Generation, role: Role, serial: u64) -> NodeNumber {
    first_number(generation) | (role as u64) << SERIAL_BITS | serial
}

/// No node of this generation has a lower number.
#[must_use]
pub fn first_number(generation: Generation) -> NodeNumber {
    u64::from(generation) << (SERIAL_BITS + ROLE_BITS)
}

/// The generation of a node.
#[must_use]
pub fn generation_of(number: NodeNumber) -> Generation {
    (number >> (SERIAL_BITS + ROLE_BITS)) as Generation
}

/// Whether the block of this node, and the rows that it adds, are packed. Those of generation 0 keep the form of
/// [`VERSION`].
pub(super) fn is_packed(number: NodeNumber) -> bool {
    generation_of(number) > 0
}

/// Splits ascending numbers into those of earlier generations than this one, and the others.
#[must_use]
pub fn split_at_generation(numbers: &[NodeNumber], generation: Generation) -> (&[NodeNumber], &[NodeNumber]) {
    numbers.split_at(numbers.partition_point(|number| generation_of(*number) < generation))
}

/// Whether a node has this role.
#[must_use]
pub fn has_role(number: NodeNumber, role: Role) -> bool {
    (number >> SERIAL_BITS) % (1 << ROLE_BITS) == role as u64
}

/// Whether the additions of a node are changes, and neither copies nor repetitions.
#[must_use]
pub fn is_change(number: NodeNumber) -> bool {
    has_role(number, Role::Change) || has_role(number, Role::AfterCut)
}

/// Whether the additions of a node are copies, checked or not.
#[must_use]
pub fn is_copy(number: NodeNumber) -> bool {
    is_unchecked_copy(number) || has_role(number, Role::CheckedCopy)
}

/// Whether the additions of a node are copies of nodes that this peer may lack.
#[must_use]
pub fn is_unchecked_copy(number: NodeNumber) -> bool {
    has_role(number, Role::Copy) || has_role(number, Role::CopyAfterCut)
}

/// The row key for the key of an element.
#[must_use]
pub fn row_key(text: &str) -> Vec<u8> {
    match cid_of_key(text) {
        Some(cid) => cid.sort_key(),
        None => [&[FOREIGN], text.as_bytes()].concat(),
    }
}

/// The key of an element, for its row key.
#[must_use]
pub fn key_text(row_key: &[u8]) -> Option<String> {
    match row_key.split_first()? {
        (&FOREIGN, text) => String::from_utf8(text.to_vec()).ok(),
        _ => Cid::from_sort_key(row_key).ok().map(|cid| key_of_cid(&cid)),
    }
}

/// Whether a row key made by [`row_key`] belongs to a CID.
#[must_use]
pub fn is_pin(row_key: &[u8]) -> bool {
    row_key.first() != Some(&FOREIGN)
}

/// The CID of a row. `None` if the element's key is not a CID, as in data that is not from a cluster.
#[must_use]
pub fn cid_of_row_key(row_key: &[u8]) -> Option<Cid> {
    if is_pin(row_key) { Cid::from_sort_key(row_key).ok() } else { None }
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

/// The key of a tombstone.
#[must_use]
pub fn tomb_key(multihash: &[u8], row_key: &[u8]) -> Vec<u8> {
    [multihash, row_key].concat()
}

/// The key of the mark that an element may have concurrent additions. It begins with the empty multihash, which no node
/// has.
#[must_use]
pub fn conflict_key(row_key: &[u8]) -> Vec<u8> {
    tomb_key(&[0, 0], row_key)
}

/// An element of the set, with all nodes that added it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Row {
    /// Height of the node whose value wins.
    pub priority: u64,
    /// The nodes whose additions have not been removed, in ascending order. A stored row has at least one.
    pub adders: Vec<NodeNumber>,
    /// The value that wins.
    pub value: Vec<u8>,
}

impl Row {
    /// The bytes that are stored with this row key.
    #[must_use]
    pub fn encode(&self, key: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.value.len() + 8 + self.adders.len() * 4);
        let may_pack = self.adders.last().copied().is_some_and(is_packed);
        let packed = may_pack.then(|| self.value.strip_prefix(&cid_field(key)?[..])).flatten();
        out.extend_from_slice(if packed.is_some() { PACKED } else { &[] });
        let mut buffer = encode::u64_buffer();
        out.extend_from_slice(encode::u64(self.priority, &mut buffer));
        out.extend_from_slice(encode::u64(self.adders.len() as u64, &mut buffer));
        for adder in &self.adders {
            out.extend_from_slice(encode::u64(*adder, &mut buffer));
        }
        out.extend_from_slice(packed.unwrap_or(&self.value));
        out
    }

    /// Reads a row. `None` if it is damaged.
    #[must_use]
    pub fn decode(key: &[u8], bytes: &[u8]) -> Option<Self> {
        let (mut value, bytes) = match bytes.strip_prefix(PACKED) {
            Some(rest) => (cid_field(key)?, rest),
            None => (Vec::new(), bytes),
        };
        let (priority, rest) = decode::u64(bytes).ok()?;
        let (count, mut rest) = decode::u64(rest).ok()?;
        let mut adders = Vec::new();
        for _ in 0..count {
            let (adder, after) = decode::u64(rest).ok()?;
            adders.push(adder);
            rest = after;
        }
        value.extend_from_slice(rest);
        Some(Self { priority, adders, value })
    }
}

/// The value in the row of an element, which may lack the CID. `None` if the row is damaged. The state reads pins with
/// this.
#[must_use]
pub fn element_value(row: &[u8]) -> Option<&[u8]> {
    let (_, rest) = decode::u64(row.strip_prefix(PACKED).unwrap_or(row)).ok()?;
    let (count, mut rest) = decode::u64(rest).ok()?;
    for _ in 0..count {
        rest = decode::u64(rest).ok()?.1;
    }
    Some(rest)
}

/// The first field of the stored pin with this row key.
fn cid_field(key: &[u8]) -> Option<Vec<u8>> {
    let mut field = Writer(Vec::with_capacity(128));
    field.bytes(1, &cid_of_row_key(key)?.to_bytes());
    Some(field.0)
}
