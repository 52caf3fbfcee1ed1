//! Totals derived from all pins of a pinset: their number, their digest, and how many have each placement.
//!
//! Everybody who writes pins passes each change to the [hook](super::derived), and stores the result together with the
//! pins. So nobody has to read the whole pinset to know these.

use super::digest;
use cluster_types::{PeerId, PinsetDigest, Placement};
use std::collections::BTreeMap;

/// The totals of a whole pinset.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Totals {
    /// Number of pins.
    pub pins: u64,
    /// The digest of all pins.
    pub digest: PinsetDigest,
    /// How many pins have each placement.
    pub placements: BTreeMap<Placement, u64>,
}

/// The effect of some pin changes on the totals.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Changed {
    pins: i64,
    digest: PinsetDigest,
    placements: BTreeMap<Placement, i64>,
}

impl Changed {
    /// Records that a pin, given by its sort key and its stored forms, was added (`before` is `None`), changed, or
    /// removed (`after` is `None`).
    pub(super) fn pin(&mut self, sort_key: &[u8], before: Option<&[u8]>, after: Option<&[u8]>) {
        if before == after {
            return;
        }
        self.pins += i64::from(after.is_some()) - i64::from(before.is_some());
        self.digest = self.digest.and(digest::change(sort_key, before, after));
        let [before, after] = [before, after].map(|stored| stored.and_then(Placement::of_stored));
        if before != after {
            before.into_iter().for_each(|placement| *self.placements.entry(placement).or_default() -= 1);
            after.into_iter().for_each(|placement| *self.placements.entry(placement).or_default() += 1);
        }
    }

    pub(super) fn digest(&self) -> PinsetDigest {
        self.digest
    }

    /// The placements whose number of pins has changed.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.placements.iter().filter(|(_, by)| **by != 0).map(|(placement, _)| placement)
    }
}

impl Totals {
    /// Adds the changes.
    pub fn apply(&mut self, changed: &Changed) {
        self.pins = self.pins.saturating_add_signed(changed.pins);
        self.digest = self.digest.and(changed.digest);
        for (placement, by) in &changed.placements {
            let pins = self.placements.get(placement).copied().unwrap_or(0).saturating_add_signed(*by);
            match pins {
                0 => drop(self.placements.remove(placement)),
                pins => drop(self.placements.insert(placement.clone(), pins)),
            }
        }
    }

    /// Adds a new pin, given by its sort key and its stored form.
    pub fn add(&mut self, sort_key: &[u8], stored: &[u8]) {
        self.pins += 1;
        self.digest.add(&digest::of_pin(sort_key, stored));
        if let Some(placement) = Placement::of_stored(stored) {
            // Most pins have the placement of another one, which is found without copying it.
            match self.placements.get_mut(&placement) {
                Some(pins) => *pins += 1,
                None => drop(self.placements.insert(placement, 1)),
            }
        }
    }
}

/// A placement as a part of a key: the minimum (4 bytes, big-endian), and each peer's ID after its length (1 byte).
#[must_use]
pub fn encode(placement: &Placement) -> Vec<u8> {
    let mut out = placement.minimum.to_be_bytes().to_vec();
    for peer in &placement.peers {
        let id = peer.to_bytes();
        out.push(u8::try_from(id.len()).unwrap_or(u8::MAX)); // IDs are hashes of 34 to 44 bytes.
        out.extend_from_slice(&id);
    }
    out
}

/// Reads such a part of a key. `None` if it is damaged.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Placement> {
    let (minimum, mut rest) = bytes.split_first_chunk::<4>()?;
    let mut peers = Vec::new();
    while let Some((length, after)) = rest.split_first() {
        let (id, after) = after.split_at_checked(usize::from(*length))?;
        peers.push(PeerId::from_bytes(id).ok()?);
        rest = after;
    }
    Some(Placement { minimum: i32::from_be_bytes(*minimum), peers })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Cid, Pin, PinOptions, PinType};
    use proptest::prelude::*;

    fn pin(kind: PinType, min: i32, peers: &[PeerId]) -> Vec<u8> {
        let options = PinOptions { replication_factor_min: min, replication_factor_max: min, ..PinOptions::default() };
        Pin { kind, allocations: peers.to_vec(), ..Pin::new(Cid(Default::default()), options) }.to_proto()
    }

    proptest! {
        /// Each step adds, changes or removes one of a few pins.
        #[test]
        fn totals_that_follow_each_change_equal_a_new_count(steps in prop::collection::vec((0_u8..6, 0_usize..9), 0..60)) {
            let peers: [PeerId; 3] = std::array::from_fn(|_| PeerId::random());
            let forms = [
                None,
                Some(pin(PinType::Data, -1, &[])),
                Some(pin(PinType::Meta, -1, &[])),
                Some(pin(PinType::Data, 1, &peers[..1])),
                Some(pin(PinType::Data, 2, &[peers[0], peers[1]])),
                Some(pin(PinType::Data, 2, &[peers[1], peers[0]])),
                Some(pin(PinType::Shard, 1, &peers)),
                Some(pin(PinType::Data, 1, &[])),
                Some(b"damaged".to_vec()),
            ];
            let (mut pins, mut totals, mut changed) = (BTreeMap::new(), Totals::default(), Changed::default());
            for (number, (key, form)) in steps.into_iter().enumerate() {
                let before = match &forms[form] {
                    Some(after) => pins.insert(key, after.clone()),
                    None => pins.remove(&key),
                };
                changed.pin(&[key], before.as_deref(), forms[form].as_deref());
                if number % 7 == 0 {
                    totals.apply(&std::mem::take(&mut changed));
                }
            }
            totals.apply(&changed);

            let mut counted = Totals::default();
            pins.iter().for_each(|(key, stored)| counted.add(&[*key], stored));
            prop_assert_eq!(totals, counted);
        }
    }

    #[test]
    fn a_placement_is_read_as_it_was_written() {
        let placement = Placement { minimum: 2, peers: vec![PeerId::random(), PeerId::random()] };
        assert_eq!(decode(&encode(&placement)), Some(placement.clone()));
        assert_eq!(decode(&encode(&placement)[..40]), None);
    }
}
