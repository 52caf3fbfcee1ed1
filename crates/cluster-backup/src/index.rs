//! The index of a pack: where its blocks are, and what they link to. So a DAG can be walked without reading content.
//! An index can be rebuilt from its pack.
//!
//! ```text
//! "ipfs-cluster backup index 2\n" │ size of the stored pack │ entry … │ SHA-256 of all bytes before
//! entry: offset │ length │ size of the links │ CID │ the CIDs of the links
//! ```
//!
//! Numbers have four bytes, big-endian. A size of 2³² - 1 means that the links are unknown. Version 1 lacks the size of the pack.
//! That follows from the entries unless the pack is encrypted, so only such packs have version 2.

use crate::bucket::Bucket;
use crate::error::Result;
use bytes::{Buf, BufMut, Bytes};
use cluster_types::Cid;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use std::collections::HashMap;
use std::ops::Range;

pub(crate) const FOLDER: &str = "index";
pub(crate) const SUFFIX: &str = ".idx";
const MAGIC_1: &[u8] = b"ipfs-cluster backup index 1\n";
const MAGIC_2: &[u8] = b"ipfs-cluster backup index 2\n";
pub(crate) const UNKNOWN_LINKS: u32 = u32::MAX;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Index {
    pub(crate) entries: Vec<Entry>,
    /// The size of the pack, if it is encrypted: its header has no fixed size.
    pub(crate) stored_bytes: Option<u32>,
}

/// A block in a pack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) cid: Cid,
    /// Where its data begins in the pack.
    pub(crate) offset: u32,
    pub(crate) length: u32,
    /// Binary CIDs. `None`: its codec is unknown, or the block is not valid in it.
    pub(crate) links: Option<Bytes>,
}

impl Index {
    /// The size of its pack, without encryption.
    pub(crate) fn content_bytes(&self) -> u64 {
        self.entries.last().map_or(0, |last| last.range().end)
    }

    /// Takes the places at which blocks were found in a pack that has lost or gained bytes.
    pub(crate) fn relocate(&mut self, found: &[Entry]) {
        let offsets: HashMap<Cid, u32> = found.iter().map(|entry| (entry.cid, entry.offset)).collect();
        for entry in &mut self.entries {
            entry.offset = offsets.get(&entry.cid).copied().unwrap_or(entry.offset);
        }
    }
}

impl Entry {
    pub(crate) fn new(cid: Cid, data: &Bytes, offset: usize) -> Self {
        let links = dag::links::links_of(&cid, data).ok();
        let links = links.map(|links| links.iter().flat_map(cid::Cid::to_bytes).collect());
        Self { cid, offset: offset as u32, length: data.len() as u32, links }
    }

    pub(crate) fn range(&self) -> Range<u64> {
        u64::from(self.offset)..u64::from(self.offset) + u64::from(self.length)
    }

    /// A request must not be empty, and a block can be. Its CID is before it.
    pub(crate) fn range_to_request(&self) -> Range<u64> {
        self.range().start.saturating_sub(1)..self.range().end
    }

    /// Its data, if that matches its CID. `bytes` are those of the pack from `start` on.
    pub(crate) fn checked_data(&self, bytes: &Bytes, start: u64) -> Option<Bytes> {
        let from = usize::try_from(u64::from(self.offset).checked_sub(start)?).ok()?;
        let data = bytes.get(from..)?.get(..self.length as usize)?;
        dag::hash::verify(&self.cid, data).then(|| bytes.slice_ref(data))
    }

    /// The node of a shard, or the list of shards, has nothing but its links.
    pub(crate) fn rebuilt(&self) -> Option<Bytes> {
        let links = self.linked().filter(|_| self.cid.codec() == dag::links::DAG_CBOR)?;
        let node = dag::shard::node(&Vec::from_iter(links.iter().map(|link| **link)));
        (node.cid == *self.cid).then_some(node.data)
    }

    pub(crate) fn linked(&self) -> Option<Vec<Cid>> {
        let mut rest = self.links.as_deref()?;
        let mut cids = Vec::new();
        while !rest.is_empty() {
            cids.push(Cid(cid::Cid::read_bytes(&mut rest).ok()?));
        }
        Some(cids)
    }

    pub(crate) fn links_size(&self) -> u32 {
        self.links.as_ref().map_or(UNKNOWN_LINKS, |links| links.len() as u32)
    }
}

pub(crate) fn path(pack: &str) -> String {
    format!("{FOLDER}/{pack}{SUFFIX}")
}

/// Call this after the upload of the pack, which has this size at the location.
pub(crate) async fn write(bucket: &Bucket, pack: &str, entries: Vec<Entry>, stored_bytes: u64) -> Result<()> {
    let stored_bytes = u32::try_from(stored_bytes).ok().filter(|_| bucket.key.is_some());
    bucket.put(&path(pack), bucket.seal(encode(&Index { entries, stored_bytes }))).await
}

pub(crate) fn encode(index: &Index) -> Vec<u8> {
    let mut out = index.stored_bytes.map_or(MAGIC_1.to_vec(), |size| [MAGIC_2, &size.to_be_bytes()].concat());
    for entry in &index.entries {
        [entry.offset, entry.length, entry.links_size()].into_iter().for_each(|number| out.put_u32(number));
        out.extend(entry.cid.to_bytes());
        out.extend_from_slice(entry.links.as_deref().unwrap_or_default());
    }
    with_checksum(out)
}

pub(crate) fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let checksum = digest(&SHA256, &bytes);
    bytes.extend_from_slice(checksum.as_ref());
    bytes
}

/// `None`: it is damaged, or has another version.
pub(crate) fn decode(bytes: &Bytes) -> Option<Index> {
    let (body, checksum) = bytes.split_last_chunk::<SHA256_OUTPUT_LEN>()?;
    let (magic, mut rest) =
        body.split_at_checked(MAGIC_1.len()).filter(|_| digest(&SHA256, body).as_ref() == checksum)?;
    let stored_bytes = match magic {
        MAGIC_1 => None,
        MAGIC_2 => Some(rest.try_get_u32().ok()?),
        _ => return None,
    };
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let offset = rest.try_get_u32().ok()?;
        let length = rest.try_get_u32().ok()?;
        let size = rest.try_get_u32().ok()?;
        let cid = Cid(cid::Cid::read_bytes(&mut rest).ok()?);
        let links = match size {
            UNKNOWN_LINKS => None,
            size => Some(bytes.slice_ref(rest.split_off(..size as usize)?)),
        };
        entries.push(Entry { cid, offset, length, links });
    }
    Some(Index { entries, stored_bytes })
}
