//! The messages that peers exchange, and how they are encoded.

use crate::Version;
use bytes::Bytes;
use cid::Cid;
use cid::multihash::Multihash;
use multihash_codetable::{Code, MultihashDigest};
use prost::Message as _;

/// The largest block in bytes, as the specification says. Larger ones are neither sent nor accepted.
pub const BLOCK_MAX: usize = 2 << 20;

/// The most wants and presences in one message. With CIDs of the usual length, even the largest message has fewer. The
/// limit exists because all other peers wait while a message is processed.
const LINES_MAX: usize = 1 << 17;

/// The most blocks in one message. An empty block takes only two bytes of it, but as much work as others. Kubo sends at
/// most some hundreds.
const BLOCKS_MAX: usize = 1 << 13;

/// The codes of the hash function and the codec of CIDs of version 0.
const SHA2_256: u64 = 0x12;
const DAG_PB: u64 = 0x70;

/// What a peer wants to get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Want {
    /// The block itself.
    Block,
    /// Only the answer whether the other peer has the block.
    Have,
}

/// One entry of a wantlist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// The CID of the block.
    pub cid: Cid,
    /// Higher is more urgent.
    pub priority: i32,
    /// Whether this cancels an earlier want.
    pub cancel: bool,
    /// What is wanted.
    pub want: Want,
    /// Whether the other peer should answer if it does not have the block.
    pub send_dont_have: bool,
}

/// Whether a peer has a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The peer has the block.
    Have,
    /// The peer does not have the block.
    DontHave,
}

/// A message.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Message {
    /// Whether `wants` is the complete wantlist. If so, everything that was wanted before and is not in it is
    /// cancelled.
    pub full: bool,
    /// Wants, and cancellations.
    pub wants: Vec<Entry>,
    /// Blocks. In a decoded message, their CIDs were computed from their bytes.
    pub blocks: Vec<(Cid, Bytes)>,
    /// Answers whether the sender has blocks.
    pub presences: Vec<(Cid, Presence)>,
    /// How many bytes the sender still has to send.
    pub pending_bytes: i32,
}

/// The bytes are not a valid message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid bitswap message: {0}")]
pub struct Malformed(String);

#[derive(Clone, PartialEq, prost::Message)]
struct WireMessage {
    #[prost(message, optional, tag = "1")]
    wantlist: Option<WireWantlist>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    blocks: Vec<Bytes>,
    #[prost(message, repeated, tag = "3")]
    payload: Vec<WireBlock>,
    #[prost(message, repeated, tag = "4")]
    presences: Vec<WirePresence>,
    #[prost(int32, tag = "5")]
    pending_bytes: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireWantlist {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<WireEntry>,
    #[prost(bool, tag = "2")]
    full: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireEntry {
    #[prost(bytes = "bytes", tag = "1")]
    cid: Bytes,
    #[prost(int32, tag = "2")]
    priority: i32,
    #[prost(bool, tag = "3")]
    cancel: bool,
    #[prost(int32, tag = "4")]
    want: i32,
    #[prost(bool, tag = "5")]
    send_dont_have: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireBlock {
    #[prost(bytes = "bytes", tag = "1")]
    prefix: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WirePresence {
    #[prost(bytes = "bytes", tag = "1")]
    cid: Bytes,
    #[prost(int32, tag = "2")]
    presence: i32,
}

impl Message {
    /// Whether the message is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.full && self.wants.is_empty() && self.blocks.is_empty() && self.presences.is_empty()
    }

    /// Encodes the message for a peer with this version. An older peer cannot be asked whether it has a block, so it is
    /// asked for the block itself.
    #[must_use]
    pub fn encode(&self, version: Version) -> Vec<u8> {
        let entries = self.wants.iter().map(|entry| WireEntry {
            cid: Bytes::from(entry.cid.to_bytes()),
            priority: entry.priority,
            cancel: entry.cancel,
            want: i32::from(entry.want == Want::Have && version >= Version::V1_2_0),
            send_dont_have: entry.send_dont_have && version >= Version::V1_2_0,
        });
        let mut wire = WireMessage {
            wantlist: Some(WireWantlist { entries: entries.collect(), full: self.full }),
            pending_bytes: self.pending_bytes,
            ..WireMessage::default()
        };
        if version == Version::V1_0_0 {
            wire.blocks = self.blocks.iter().map(|(_, data)| data.clone()).collect();
        } else {
            let block = |(cid, data): &(Cid, Bytes)| WireBlock { prefix: prefix(cid).into(), data: data.clone() };
            wire.payload = self.blocks.iter().map(block).collect();
        }
        if version >= Version::V1_2_0 {
            let presence = |(cid, presence): &(Cid, Presence)| WirePresence {
                cid: Bytes::from(cid.to_bytes()),
                presence: i32::from(*presence == Presence::DontHave),
            };
            wire.presences = self.presences.iter().map(presence).collect();
        }
        wire.encode_to_vec()
    }

    /// Decodes a message. The CIDs of blocks are computed from their bytes.
    ///
    /// # Errors
    /// When the bytes are not a message, a CID is invalid, a block is too large, its hash function is unknown, or there
    /// are too many wants and presences.
    pub fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let wire = WireMessage::decode(bytes).map_err(|error| Malformed(error.to_string()))?;
        let wantlist = wire.wantlist.unwrap_or_default();
        let lines = wantlist.entries.len() + wire.presences.len();
        if lines > LINES_MAX {
            return Err(Malformed(format!("{lines} wants and presences, more than {LINES_MAX}")));
        }
        let blocks = wire.blocks.len() + wire.payload.len();
        if blocks > BLOCKS_MAX {
            return Err(Malformed(format!("{blocks} blocks, more than {BLOCKS_MAX}")));
        }
        let wants = wantlist.entries.iter().map(WireEntry::read).collect::<Result<_, _>>()?;
        let old = wire.blocks.into_iter().map(|data| block(Kind::V0, data));
        let new = wire.payload.into_iter().map(|WireBlock { prefix, data }| block(Kind::of(&prefix)?, data));
        let blocks = old.chain(new).collect::<Result<_, _>>()?;
        let presence = |presence: WirePresence| Ok((cid(&presence.cid)?, Presence::of(presence.presence)?));
        Ok(Self {
            full: wantlist.full,
            wants,
            blocks,
            presences: wire.presences.into_iter().map(presence).collect::<Result<_, Malformed>>()?,
            pending_bytes: wire.pending_bytes,
        })
    }
}

impl WireEntry {
    fn read(&self) -> Result<Entry, Malformed> {
        let want = match self.want {
            0 => Want::Block,
            1 => Want::Have,
            other => return Err(Malformed(format!("unknown want type {other}"))),
        };
        let (cancel, send_dont_have) = (self.cancel, self.send_dont_have);
        Ok(Entry { cid: cid(&self.cid)?, priority: self.priority, cancel, want, send_dont_have })
    }
}

impl Presence {
    fn of(number: i32) -> Result<Self, Malformed> {
        match number {
            0 => Ok(Self::Have),
            1 => Ok(Self::DontHave),
            other => Err(Malformed(format!("unknown presence type {other}"))),
        }
    }
}

/// Whether these bytes match the CID. Returns `false` if its hash function is unknown.
#[must_use]
pub fn is_named(cid: &Cid, data: &[u8]) -> bool {
    Code::try_from(cid.hash().code()).is_ok_and(|function| hash(function, data) == *cid.hash())
}

/// Computes a hash. Nearly all blocks use `sha2-256`, for which `ring` is the fastest on each processor.
fn hash(function: Code, data: &[u8]) -> Multihash<64> {
    if function != Code::Sha2_256 {
        return function.digest(data);
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, data);
    Multihash::wrap(SHA2_256, digest.as_ref()).expect("32 bytes fit into a multihash")
}

fn cid(bytes: &[u8]) -> Result<Cid, Malformed> {
    Cid::try_from(bytes).map_err(|error| Malformed(format!("invalid CID: {error}")))
}

/// The CID without its digest: version, codec, hash function and length of the digest.
fn prefix(cid: &Cid) -> Vec<u8> {
    let mut out = Vec::new();
    let length = u64::from(cid.hash().size());
    for number in [u64::from(cid.version()), cid.codec(), cid.hash().code(), length] {
        out.extend_from_slice(unsigned_varint::encode::u64(number, &mut unsigned_varint::encode::u64_buffer()));
    }
    out
}

/// How the CID of a received block is made.
enum Kind {
    V0,
    V1 { codec: u64, hash: u64 },
}

impl Kind {
    fn of(prefix: &[u8]) -> Result<Self, Malformed> {
        let mut numbers = [0_u64; 4];
        let mut rest = prefix;
        for number in &mut numbers {
            (*number, rest) = unsigned_varint::decode::u64(rest)
                .map_err(|error| Malformed(format!("invalid block prefix: {error}")))?;
        }
        match numbers {
            [0, DAG_PB, SHA2_256, 32] => Ok(Self::V0),
            [1, codec, hash, _] => Ok(Self::V1 { codec, hash }),
            [version, ..] => Err(Malformed(format!("unknown CID version {version} in a block prefix"))),
        }
    }
}

fn block(kind: Kind, data: Bytes) -> Result<(Cid, Bytes), Malformed> {
    if data.len() > BLOCK_MAX {
        return Err(Malformed(format!("a block of {} bytes, more than {BLOCK_MAX}", data.len())));
    }
    let cid = match kind {
        Kind::V0 => Cid::new_v0(hash(Code::Sha2_256, &data)).map_err(|error| Malformed(error.to_string()))?,
        Kind::V1 { codec, hash: code } => {
            let function = Code::try_from(code).map_err(|_| Malformed(format!("unknown hash function {code:#x}")))?;
            Cid::new_v1(codec, hash(function, &data))
        }
    };
    Ok((cid, data))
}

#[cfg(test)]
mod tests;
