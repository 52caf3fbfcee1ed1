//! A set of nodes that is far smaller than their hashes. A peer that has missed a compaction learns from it which of
//! its nodes the cluster had, and which changes it must make again.
//!
//! Stamped nodes are ranges of sequence numbers, by author. Nodes of the reference, of earlier versions and of imports
//! have no stamp: the lowest are listed by their hashes, and the others are a range of heights.
//!
//! ```text
//! seen:      1 author … │ 2 unstamped … │ 3 first assumed height │ 4 last assumed height
//! author:    1 author │ 2 generation │ 3 first, 4 last sequence number …
//! unstamped: 1 height │ 2 fingerprint
//! ```

use super::delta::Delta;
use super::stamp::{Generation, Stamp};
use cluster_types::protobuf::{Malformed, Reader, Value, Writer};
use ring::digest::{SHA256, digest};
use std::collections::{BTreeMap, BTreeSet};

/// The most ranges: usually one for each start of a peer. With both limits reached, the set takes about 700 kB, and
/// fits into a node. Beyond this one, the authors of the oldest generations are left out.
const RANGES_MAX: usize = 20_000;

/// The most unstamped nodes that are listed.
const UNSTAMPED_MAX: usize = 8_192;

/// A set of nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seen {
    authors: BTreeMap<u64, Author>,
    /// Heights and fingerprints.
    unstamped: BTreeSet<(u64, u64)>,
    /// All unstamped nodes from the first to the second height count as seen.
    assumed: Option<(u64, u64)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Author {
    /// The last generation in which it wrote.
    generation: Generation,
    /// The first and the last sequence number of each range. Ranges do not touch.
    ranges: BTreeMap<u64, u64>,
}

/// The first bytes of the hash of some data, such as a block.
#[must_use]
pub fn fingerprint(data: &[u8]) -> u64 {
    u64::from_be_bytes(*digest(&SHA256, data).as_ref().first_chunk().expect("a hash has 32 bytes"))
}

impl Seen {
    /// Adds the node with this block and delta.
    pub fn insert(&mut self, block: &[u8], delta: &Delta) {
        match &delta.stamp {
            Some(stamp) => self.author(stamp.author, stamp.generation).insert(stamp.sequence, stamp.sequence),
            None => self.insert_unstamped(delta.priority, fingerprint(block)),
        }
    }

    /// Takes out the node with this stamp.
    pub fn remove(&mut self, stamp: &Stamp) {
        let Some(author) = self.authors.get_mut(&stamp.author) else { return };
        let (sequence, ranges) = (stamp.sequence, &mut author.ranges);
        let Some((&first, &last)) = ranges.range(..=sequence).next_back().filter(|(_, last)| **last >= sequence) else {
            return;
        };
        ranges.remove(&first);
        ranges.extend((first < sequence).then(|| (first, sequence - 1)));
        ranges.extend((sequence < last).then(|| (sequence + 1, last)));
        if ranges.is_empty() {
            self.authors.remove(&stamp.author);
        }
    }

    /// Takes out all nodes without a stamp.
    pub fn remove_unstamped(&mut self) {
        (self.unstamped, self.assumed) = (BTreeSet::new(), None);
    }

    /// Whether the node with this block and delta is in the set.
    #[must_use]
    pub fn contains(&self, block: &[u8], delta: &Delta) -> bool {
        match &delta.stamp {
            Some(stamp) => self.has_stamp(stamp),
            None => self.has_unstamped(delta.priority, fingerprint(block)),
        }
    }

    /// Whether the node with this block and delta has no stamp, and is listed by its hash.
    #[must_use]
    pub fn lists_unstamped(&self, block: &[u8], delta: &Delta) -> bool {
        delta.stamp.is_none() && self.unstamped.contains(&(delta.priority, fingerprint(block)))
    }

    /// Whether the node with this stamp is in the set.
    #[must_use]
    pub fn has_stamp(&self, stamp: &Stamp) -> bool {
        self.has_range(stamp.author, stamp.sequence, stamp.sequence)
    }

    /// Whether all nodes of the other set are in this one.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let has_all = |(id, author): (&u64, &Author)| {
            author.ranges.iter().all(|(first, last)| self.has_range(*id, *first, *last))
        };
        other.authors.iter().all(has_all)
            && other.unstamped.iter().all(|(height, fingerprint)| self.has_unstamped(*height, *fingerprint))
    }

    /// Adds all nodes of the other set, and applies the limits.
    pub fn extend(&mut self, other: &Self) {
        for (id, theirs) in &other.authors {
            let ours = self.author(*id, theirs.generation);
            theirs.ranges.iter().for_each(|(first, last)| ours.insert(*first, *last));
        }
        other.unstamped.iter().for_each(|(height, fingerprint)| self.insert_unstamped(*height, *fingerprint));
        other.assumed.into_iter().for_each(|(first, last)| self.assume(first, last));
        let mut by_age: Vec<_> = self.authors.iter().map(|(id, author)| (author.generation, *id)).collect();
        by_age.sort_unstable();
        let mut ranges: usize = self.authors.values().map(|author| author.ranges.len()).sum();
        for (_, id) in by_age {
            if ranges > RANGES_MAX {
                ranges -= self.authors.remove(&id).map_or(0, |author| author.ranges.len());
            }
        }
    }

    /// Whether the set has no node.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Written by hand, because readers need the fields 3 and 4 of the ranges in turns. `prost` would group them.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        for (id, author) in &self.authors {
            let mut fields = Writer::default();
            fields.number(1, *id);
            fields.number(2, author.generation.into());
            for (first, last) in &author.ranges {
                fields.required_number(3, *first);
                fields.required_number(4, *last);
            }
            out.bytes(1, &fields.0);
        }
        for (height, fingerprint) in &self.unstamped {
            let mut fields = Writer::default();
            fields.number(1, *height);
            fields.number(2, *fingerprint);
            out.bytes(2, &fields.0);
        }
        if let Some((first, last)) = self.assumed {
            out.required_number(3, first);
            out.required_number(4, last);
        }
        out.0
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (mut seen, mut fields, mut first) = (Self::default(), Reader(bytes), 0);
        while let Some(field) = fields.field()? {
            match field {
                (1, Value::Bytes(bytes)) => {
                    let (id, generation, ranges) = numbers(bytes)?;
                    let author = seen.author(id, generation.try_into().map_err(|_| Malformed)?);
                    ranges.into_iter().for_each(|(first, last)| author.insert(first, last));
                }
                (2, Value::Bytes(bytes)) => {
                    let (height, fingerprint, _) = numbers(bytes)?;
                    seen.insert_unstamped(height, fingerprint);
                }
                (3, Value::Number(height)) => first = height,
                (4, Value::Number(last)) => seen.assume(first, last),
                _ => {}
            }
        }
        Ok(seen)
    }

    fn author(&mut self, id: u64, generation: Generation) -> &mut Author {
        let author = self.authors.entry(id).or_default();
        author.generation = author.generation.max(generation);
        author
    }

    fn has_range(&self, author: u64, first: u64, last: u64) -> bool {
        let before = self.authors.get(&author).and_then(|author| author.ranges.range(..=first).next_back());
        before.is_some_and(|(_, end)| *end >= last)
    }

    fn has_unstamped(&self, height: u64, fingerprint: u64) -> bool {
        self.unstamped.contains(&(height, fingerprint))
            || self.assumed.is_some_and(|(first, last)| (first..=last).contains(&height))
    }

    fn insert_unstamped(&mut self, height: u64, fingerprint: u64) {
        self.unstamped.insert((height, fingerprint));
        if self.unstamped.len() > UNSTAMPED_MAX
            && let Some((highest, _)) = self.unstamped.pop_last()
        {
            self.assume(highest, highest);
        }
    }

    fn assume(&mut self, first: u64, last: u64) {
        self.assumed = Some(self.assumed.map_or((first, last), |(from, to)| (from.min(first), to.max(last))));
    }
}

impl Author {
    fn insert(&mut self, mut first: u64, mut last: u64) {
        while let Some((&start, &end)) = self.ranges.range(..=last.saturating_add(1)).next_back()
            && end.saturating_add(1) >= first
        {
            self.ranges.remove(&start);
            (first, last) = (first.min(start), last.max(end));
        }
        self.ranges.insert(first, last);
    }
}

type Ranges = Vec<(u64, u64)>;

/// Reads the fields 1 and 2 of a message, and the ranges in its fields 3 and 4.
fn numbers(bytes: &[u8]) -> Result<(u64, u64, Ranges), Malformed> {
    let (mut read, mut fields, mut first) = ((0, 0, Vec::new()), Reader(bytes), 0);
    while let Some(field) = fields.field()? {
        match field {
            (1, Value::Number(number)) => read.0 = number,
            (2, Value::Number(number)) => read.1 = number,
            (3, Value::Number(number)) => first = number,
            (4, Value::Number(last)) if first <= last => read.2.push((first, last)),
            (4, _) => return Err(Malformed),
            _ => {}
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn stamped(author: u64, sequence: u64) -> Delta {
        let generation = author.try_into().unwrap_or(0);
        Delta { stamp: Some(Stamp { generation, author, sequence, ..Stamp::default() }), ..Delta::default() }
    }

    fn of(nodes: &[(u64, u64)]) -> Seen {
        let mut seen = Seen::default();
        nodes.iter().for_each(|(author, sequence)| seen.insert(&[], &stamped(*author, *sequence)));
        seen
    }

    proptest! {
        #[test]
        fn stamped_nodes_form_an_exact_set(
            one in prop::collection::vec((0..3u64, 0..20u64), 0..40),
            other in prop::collection::vec((0..3u64, 0..20u64), 0..8),
        ) {
            let mut both = of(&one);
            prop_assert_eq!(both.covers(&of(&other)), other.iter().all(|node| one.contains(node)));
            both.extend(&of(&other));

            prop_assert_eq!(&both, &of(&[&other[..], &one[..]].concat()));
            prop_assert_eq!(Seen::decode(&both.encode()), Ok(both.clone()));
            for node in (0..3).flat_map(|author| (0..20).map(move |sequence| (author, sequence))) {
                let expected = one.contains(&node) || other.contains(&node);
                prop_assert_eq!(both.contains(&[], &stamped(node.0, node.1)), expected);
            }
        }
    }

    proptest! {
        #[test]
        fn a_node_is_taken_out_alone(nodes in prop::collection::vec((0..2u64, 0..9u64), 0..20), out in (0..2u64, 0..9u64)) {
            let mut seen = of(&nodes);
            seen.remove(&stamped(out.0, out.1).stamp.expect("a stamp"));

            prop_assert_eq!(seen, of(&nodes.into_iter().filter(|node| *node != out).collect::<Vec<_>>()));
        }
    }

    #[test]
    fn low_unstamped_nodes_are_exact_and_the_others_go_by_their_height() {
        let (mut seen, top) = (Seen::default(), 2 * UNSTAMPED_MAX as u64);
        let at = |priority| Delta { priority, ..Delta::default() };
        (1..=top).rev().for_each(|height| seen.insert(&height.to_be_bytes(), &at(height)));

        assert!((1..=top).all(|height| seen.contains(&height.to_be_bytes(), &at(height))));
        let others = [1, top / 2, top / 2 + 1, top, top + 1].map(|height| seen.contains(b"another", &at(height)));
        assert_eq!(others, [false, false, true, true, false]);
    }

    #[test]
    fn the_largest_set_fits_into_a_node_and_keeps_the_newest_authors() {
        let (mut all, mut seen) = (Seen::default(), Seen::default());
        for number in 0..=RANGES_MAX as u64 {
            all.author(u64::MAX - number, number as Generation).insert(0, 1 << 34);
            all.insert_unstamped(number << 20, u64::MAX - number);
        }
        seen.extend(&all);

        assert!(seen.encode().len() < crate::crdt::replica::DELTA_BYTES_MAX);
        assert_eq!([u64::MAX, u64::MAX - 1].map(|author| seen.has_range(author, 0, 0)), [false, true]);
    }
}
