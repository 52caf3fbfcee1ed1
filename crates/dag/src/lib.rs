//! Makes blocks from files and directories, with the same CIDs as Kubo, and reads them back.
//!
//! The crate does no I/O, has no async code and knows nothing of clusters. Reading order: [`pb`] (encoding of nodes),
//! [`hash`] (CIDs of blocks; `lanes` hashes several blocks at a time), [mod@file] (builds a file from the bytes that
//! are pushed; `chunk` cuts it, `leaf` writes its leaves, and the tree above them is built there or by `trickle`),
//! [`tree`] (directories; `entries` stores their entries in little memory, and `outside` stores them outside of
//! memory; `trie_path` changes a large one), [`read`] (paths, listings, ranges), [`links`] (walks over a DAG; `inlined` reads long CIDs), [`car`],
//! [`shard`], [`cover`] (what a daemon pins to keep a shard), [`data`] (dag-cbor and dag-json), [`transfer`] (sends
//! DAGs to another peer).
//!
//! ```
//! use dag::file::{FileBuilder, Options};
//!
//! let mut blocks = Vec::new();
//! let mut builder = FileBuilder::new(Options::default());
//! builder.push(b"hello\n", &mut |block| blocks.push(block));
//! let root = builder.finish(&mut |block| blocks.push(block));
//! assert_eq!(root.cid.to_string(), "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN");
//! ```

pub mod car;
mod cbor;
pub mod check;
mod chunk;
pub mod cover;
pub mod data;
mod entries;
pub mod file;
mod hamt;
pub mod hash;
mod inlined;
#[cfg(target_arch = "x86_64")]
mod lanes;
mod leaf;
pub mod links;
pub mod options;
mod outside;
pub mod pb;
pub mod read;
pub mod shard;
pub mod transfer;
pub mod tree;
mod trickle;
mod trie_path;

use bytes::Bytes;
use cid::{Cid, CidGeneric};

/// A block and its CID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// Its CID.
    pub cid: Cid,
    /// Its bytes.
    pub data: Bytes,
}

/// The largest block in bytes that peers exchange, as the specification of bitswap says. Kubo imports no larger ones by
/// default.
pub const BLOCK_MAX: usize = 2 << 20;

/// The largest block in bytes that the embedded node stores. It is part of the format of segments.
pub const STORED_BLOCK_MAX: usize = 4 << 20;

/// The code of the identity hash: the "hash" is the data itself.
const IDENTITY: u64 = 0;

/// Whether a CID contains its block, so that the block is neither stored nor fetched.
#[must_use]
pub fn is_inline<const SIZE: usize>(cid: &CidGeneric<SIZE>) -> bool {
    cid.hash().code() == IDENTITY
}

/// The codec of raw blocks: plain bytes without links.
pub const RAW: u64 = 0x55;

/// The codec of dag-pb nodes.
pub const DAG_PB: u64 = 0x70;
