//! The permanent names of additions, and sets of them.

use prost::Message;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::Xxh3;

/// 128 bits that only one run of one peer uses, or that follow from the content that they name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct Author {
    #[prost(fixed64, tag = "1")]
    pub(in crate::crdt) high: u64,
    #[prost(fixed64, tag = "2")]
    pub(in crate::crdt) low: u64,
}

impl Author {
    /// The author that follows from these bytes.
    #[must_use]
    pub fn of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut hash = Xxh3::new();
        for part in parts {
            hash.update(&(part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        Self::from_bytes(hash.digest128().to_be_bytes())
    }

    pub(in crate::crdt) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.high) << 64 | u128::from(self.low)).to_be_bytes()
    }

    pub(super) fn from_bytes(bytes: [u8; 16]) -> Self {
        let number = u128::from_be_bytes(bytes);
        Self { high: (number >> 64) as u64, low: number as u64 }
    }
}

/// The name of an addition. It never changes, and is never used again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct Dot {
    #[prost(message, required, tag = "1")]
    pub(in crate::crdt) author: Author,
    #[prost(uint64, tag = "2")]
    pub(in crate::crdt) counter: u64,
}

/// Dots of one author.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Dots {
    #[prost(message, required, tag = "1")]
    pub(in crate::crdt) author: Author,
    /// The first and the last counter of each range. Ranges do not touch.
    #[prost(btree_map = "uint64, uint64", tag = "2")]
    ranges: BTreeMap<u64, u64>,
}

impl Dots {
    pub(in crate::crdt) fn none(author: Author) -> Self {
        Self { author, ranges: BTreeMap::new() }
    }

    pub(in crate::crdt) fn range(author: Author, first: u64, last: u64) -> Self {
        Self { author, ranges: BTreeMap::from([(first, last)]) }
    }

    pub(in crate::crdt) fn contains(&self, counter: u64) -> bool {
        self.covers_range(counter, counter)
    }

    pub(in crate::crdt) fn covers(&self, other: &Self) -> bool {
        other.ranges.iter().all(|(first, last)| self.covers_range(*first, *last))
    }

    pub(in crate::crdt) fn extend(&mut self, other: &Self) {
        other.ranges.iter().for_each(|(first, last)| self.insert(*first, *last));
    }

    pub(in crate::crdt) fn insert(&mut self, mut first: u64, mut last: u64) {
        if first > last {
            return;
        }
        while let Some((&start, &end)) = self.ranges.range(..=last.saturating_add(1)).next_back()
            && end.saturating_add(1) >= first
        {
            self.ranges.remove(&start);
            (first, last) = (first.min(start), last.max(end));
        }
        self.ranges.insert(first, last);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    fn covers_range(&self, first: u64, last: u64) -> bool {
        self.ranges.range(..=first).next_back().is_some_and(|(_, end)| *end >= last)
    }
}
