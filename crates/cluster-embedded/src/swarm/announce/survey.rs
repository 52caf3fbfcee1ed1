//! Works out the closest servers of many roots from few lookups.
//!
//! A lookup returns the 20 servers that are closest to its key. So it proves that no other server is in the zone around
//! the key that excludes the furthest of them. When such zones cover a root's neighborhood, the root needs no lookup.

use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// How many servers keep a record. As in the specification.
pub(in crate::swarm) const SERVERS: usize = 20;

/// A key for a zone is found by trying, which takes twice as long for each bit. This is enough for 500,000 servers.
const GUESSED_BITS_MAX: u32 = 16;

/// The first 64 bits of the hash of a key or a peer ID. The distance of two places is their XOR.
pub(super) type Place = u64;

pub(super) fn place(key: &[u8]) -> Place {
    Place::from_be_bytes(*Sha256::digest(key).first_chunk().expect("a hash is longer"))
}

/// All places that begin with the same bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Zone {
    first: Place,
    bits: u32,
}

impl Zone {
    pub(super) fn around(place: Place, bits: u32) -> Self {
        Self { first: place & !Place::MAX.unbounded_shr(bits), bits }
    }

    pub(super) fn last(self) -> Place {
        self.first | Place::MAX.unbounded_shr(self.bits)
    }

    pub(super) fn contains(self, place: Place) -> bool {
        Self::around(place, self.bits) == self
    }

    fn covers(self, other: Self) -> bool {
        self.bits <= other.bits && self.contains(other.first)
    }

    /// Returns a key in this zone, in the form of a peer ID, which some servers require. `None` if that takes too long.
    pub(super) fn key(self) -> Option<Vec<u8>> {
        let keys = (0_u64..).map(|number| [&[0x12, 32], &[0; 24][..], &number.to_be_bytes()].concat());
        (self.bits <= GUESSED_BITS_MAX).then_some(keys)?.find(|key| self.contains(place(key)))
    }
}

/// What some lookups have found.
pub(super) struct Survey<S> {
    pub(super) servers: BTreeMap<Place, S>,
    /// The zones whose servers are all known.
    complete: Vec<Zone>,
}

impl<S> Survey<S> {
    pub(super) fn new() -> Self {
        Self { servers: BTreeMap::new(), complete: Vec::new() }
    }

    /// Takes the result of a lookup. Returns the number of bits of the smallest zone that contains all of it.
    pub(super) fn note(&mut self, target: Place, found: Vec<(Place, S)>) -> u32 {
        let furthest = found.iter().map(|(place, _)| place ^ target).max().filter(|_| found.len() >= SERVERS);
        let bits = furthest.map(Place::leading_zeros);
        // A lookup that finds fewer servers has found all.
        self.complete.push(Zone::around(target, bits.map_or(0, |bits| Place::BITS.min(bits + 1))));
        self.servers.extend(found);
        bits.unwrap_or(0)
    }

    /// The closest of the known servers.
    pub(super) fn closest(&self, root: Place) -> Vec<Place> {
        let mut all: Vec<Place> = self.servers.keys().copied().collect();
        all.sort_unstable_by_key(|server| server ^ root);
        all.truncate(SERVERS);
        all
    }

    /// The nearest zone in which unknown servers could be among the closest of this root.
    pub(super) fn gap(&self, root: Place) -> Option<Zone> {
        let (mut zones, mut found) = (vec![Zone::around(0, 0)], 0);
        while let Some(zone) = zones.pop().filter(|_| found < SERVERS) {
            if self.complete.iter().any(|complete| complete.covers(zone)) {
                found += self.servers.range(zone.first..=zone.last()).count();
            } else if self.complete.iter().any(|complete| zone.covers(*complete)) {
                let bit = 1 << (Place::BITS - 1 - zone.bits);
                zones.extend([!root, root].map(|side| Zone { first: zone.first | side & bit, bits: zone.bits + 1 }));
            } else {
                return Some(zone);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn closest(servers: &BTreeSet<Place>, target: Place) -> Vec<Place> {
        let mut all = Vec::from_iter(servers.iter().copied());
        all.sort_by_key(|server| server ^ target);
        all.into_iter().take(SERVERS).collect()
    }

    proptest! {
        #[test]
        fn a_root_without_a_gap_gets_exactly_its_closest_servers(
            servers in prop::collection::btree_set(prop_oneof![any::<Place>(), 0..1_u64 << 40], 0..200),
            roots in prop::collection::vec(prop_oneof![any::<Place>(), 0..1_u64 << 41], 1..10),
        ) {
            let mut survey = Survey::new();
            for root in roots {
                while let Some(gap) = survey.gap(root) {
                    survey.note(gap.last(), closest(&servers, gap.last()).into_iter().map(|at| (at, ())).collect());
                }
                prop_assert_eq!(survey.closest(root), closest(&servers, root));
            }
        }
    }

    #[test]
    fn keys_are_found_only_for_zones_that_are_not_tiny() {
        let zone = Zone::around(0xabc << 52, 12);
        assert_eq!(zone.key().map(|key| place(&key) >> 52), Some(0xabc));
        assert_eq!(Zone::around(0, GUESSED_BITS_MAX + 1).key(), None);
    }
}
