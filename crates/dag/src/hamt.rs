//! Builds large directories as a trie over the hashes of their names (HAMT, hashed with `murmur3-x64-64`), in the form
//! of the UnixFS specification and of Kubo. All widths that Kubo supports can be written and read.

use crate::entries::{Entries, Place};
use crate::pb::{Attributes, Kind, Link, Node, UnixFs};
use crate::tree::{Entry, Form, TreeError};
use crate::{Block, DAG_PB};
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::VecDeque;

/// The multicodec of the hash function for names.
const MURMUR3: u64 = 0x22;

/// The number of bits in the hash of a name.
const HASH_BITS: u32 = 64;

/// The maximum number of links that one node of a large directory has. Default: 256.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Width(u64);

impl Default for Width {
    fn default() -> Self {
        Self(256)
    }
}

impl Width {
    /// Returns the width for this number of links: a power of two from 8 to 1024, otherwise `None`.
    #[must_use]
    pub fn new(fanout: u64) -> Option<Self> {
        (fanout.is_power_of_two() && (8..=1024).contains(&fanout)).then_some(Self(fanout))
    }

    /// The width that this node declares, or `None` if it is not valid. As in Kubo: a power of two from 8 to 1024.
    pub(crate) fn of(unixfs: &UnixFs) -> Option<Self> {
        if unixfs.hash_type == Some(MURMUR3) { Self::new(unixfs.fanout?) } else { None }
    }

    /// The length of the prefix that a link has before the name: the position in the node, in hexadecimal.
    pub(crate) fn prefix_len(self) -> usize {
        ((self.0 - 1).ilog2() / 4 + 1) as usize
    }

    /// The prefix for this position.
    pub(crate) fn prefix(self, place: u64) -> String {
        format!("{place:0width$X}", width = self.prefix_len())
    }

    /// The position that the prefix of a link names. `None` if it has no valid prefix.
    pub(crate) fn place_of(self, link: &Link) -> Option<u64> {
        u64::from_str_radix(link.name.get(..self.prefix_len())?, 16).ok().filter(|place| *place < self.0)
    }

    /// The position of a name in a node that is `level` levels below the root. `None` if the hash has no more bits.
    pub(crate) fn place(self, hash: u64, level: u32) -> Option<u64> {
        let bits = self.0.ilog2();
        let used = (level + 1).checked_mul(bits).filter(|used| *used <= HASH_BITS)?;
        Some((hash >> (HASH_BITS - used)) & (self.0 - 1))
    }

    /// Whether two hashes lead to the same positions in the first `levels` levels.
    fn are_alike(self, one: u64, other: u64, levels: u32) -> bool {
        (one ^ other).leading_zeros() >= (levels * self.0.ilog2()).min(HASH_BITS)
    }
}

/// The hash of a name: the first 64 bits of its murmur3 hash.
pub(crate) fn hash(name: &str) -> u64 {
    murmur3::murmur3_x64_128(&mut name.as_bytes(), 0).expect("reading from memory does not fail") as u64
}

/// Returns the positions of all entries, sorted by the hashes of their names, which is the order of the trie. If a name
/// occurs several times, only its last entry is returned.
pub(crate) fn by_hash(entries: &Entries) -> Vec<(u64, Place)> {
    let mut by_hash: Vec<(u64, Place)> = entries.iter().map(|(place, packed)| (hash(packed.name), place)).collect();
    // The last entry of a name comes first, because `dedup_by` keeps the first.
    by_hash.sort_unstable_by_key(|(hash, place)| (*hash, Reverse(*place)));
    by_hash.dedup_by(|later, kept| later.0 == kept.0 && entries.get(later.1).name == entries.get(kept.1).name);
    by_hash
}

/// An entry that is to be added to a trie.
#[derive(Debug)]
pub(crate) struct Named {
    pub(crate) hash: u64,
    pub(crate) name: String,
    pub(crate) entry: Entry,
}

/// Entries in the order of their hashes. The next two can be looked at before they are taken.
struct Ahead<I> {
    rest: I,
    seen: VecDeque<Named>,
}

impl<I: Iterator<Item = Result<Named, TreeError>>> Ahead<I> {
    /// The hash of the next entry (`at` is 0), or of the one after it (1).
    fn hash(&mut self, at: usize) -> Result<Option<u64>, TreeError> {
        while self.seen.len() <= at {
            match self.rest.next() {
                Some(next) => self.seen.push_back(next?),
                None => return Ok(None),
            }
        }
        Ok(Some(self.seen[at].hash))
    }
}

/// Builds the blocks of a large directory.
pub(crate) struct Trie<'a> {
    pub(crate) form: &'a Form,
    /// The path of the directory, for error messages.
    pub(crate) path: &'a str,
    pub(crate) attributes: Attributes,
    pub(crate) out: &'a mut dyn FnMut(Block),
}

impl Trie<'_> {
    /// Builds the directory from one or more entries, which come in the order of their hashes. Two names with the same
    /// hash are an error.
    pub(crate) fn build(mut self, entries: impl Iterator<Item = Result<Named, TreeError>>) -> Result<Entry, TreeError> {
        self.build_below(entries, 0)
    }

    /// As [`build`](Self::build), for the node at this level that all the entries belong to.
    pub(crate) fn build_below(
        &mut self,
        entries: impl Iterator<Item = Result<Named, TreeError>>,
        level: u32,
    ) -> Result<Entry, TreeError> {
        self.shard(&mut Ahead { rest: entries, seen: VecDeque::new() }, level)
    }

    /// Builds the node for all entries whose hashes begin like that of the next entry, up to this level.
    fn shard<I>(&mut self, entries: &mut Ahead<I>, level: u32) -> Result<Entry, TreeError>
    where
        I: Iterator<Item = Result<Named, TreeError>>,
    {
        let (width, mut links) = (self.form.width, Vec::new());
        let first = entries.hash(0)?;
        while let Some(hash) =
            entries.hash(0)?.filter(|hash| first.is_some_and(|first| width.are_alike(first, *hash, level)))
        {
            // If the hashes have no more bits, the names have the same hash and cannot be distinguished.
            let place = width.place(hash, level).ok_or_else(|| TreeError::SameHash(self.path.to_owned()))?;
            let prefix = width.prefix(place);
            let is_several = entries.hash(1)?.is_some_and(|next| width.are_alike(hash, next, level + 1));
            let only = if is_several { None } else { entries.seen.pop_front() };
            let (name, entry) = match only {
                Some(only) => (prefix + &only.name, only.entry),
                None => (prefix, self.shard(entries, level + 1)?),
            };
            links.push(Link { cid: entry.cid, name, tsize: entry.tsize });
        }
        Ok(self.node(links, level))
    }

    /// Makes a node from its links, which are in the order of their positions.
    pub(crate) fn node(&mut self, links: Vec<Link>, level: u32) -> Entry {
        let width = self.form.width;
        let mut bits = vec![0_u8; width.0 as usize / 8];
        for place in links.iter().filter_map(|link| width.place_of(link)) {
            bits[(width.0 - 1 - place) as usize / 8] |= 1 << (place % 8);
        }
        // The bitmap is written as a number, without leading zero bytes.
        let first = bits.iter().position(|byte| *byte != 0).unwrap_or(bits.len());
        let unixfs = UnixFs {
            data: Bytes::copy_from_slice(&bits[first..]),
            hash_type: Some(MURMUR3),
            fanout: Some(width.0),
            attributes: if level == 0 { self.attributes } else { Attributes::NONE },
            ..UnixFs::new(Kind::Shard)
        };
        let below = links.iter().fold(0, |sum: u64, link| sum.saturating_add(link.tsize));
        let data = Node { links, data: unixfs.encode() }.encode();
        let (cid, tsize) = (self.form.naming.cid(DAG_PB, &data), below.saturating_add(data.len() as u64));
        (self.out)(Block { cid, data });
        Entry { cid, tsize }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_come_from_the_leading_bits_of_the_hash() {
        let hash = 0xab_cd_ef_01_23_45_67_89;
        assert_eq!(
            (Width(256).place(hash, 0), Width(256).place(hash, 7), Width(256).place(hash, 8)),
            (Some(0xab), Some(0x89), None)
        );
        assert_eq!((Width(16).place(hash, 1), Width(16).prefix(0xb)), (Some(0xb), "B".into()));
        // Three bits at a time: 0xabc is 101 010 111 100.
        assert_eq!((Width(8).place(hash, 1), Width(8).place(hash, 2)), (Some(0b010), Some(0b111)));
        assert_eq!((Width(1024).prefix(5), Width(256).prefix(5)), ("005".into(), "05".into()));
    }
}
