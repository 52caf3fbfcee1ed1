//! Checks that additions win: a pin stays as long as it has an addition that no peer knew of when it removed the pin.

use cluster_core::crdt::Node;
use cluster_core::crdt::keys::cid_of_key;
use cluster_types::Cid;
use std::collections::{BTreeMap, BTreeSet};

/// Values of one pin. A value identifies its addition, also in a copy or a repetition.
type Values = BTreeSet<Vec<u8>>;

#[derive(Default)]
pub(super) struct Observed {
    pins: BTreeMap<Cid, Pin>,
}

#[derive(Default)]
struct Pin {
    /// Each addition, with those that its author knew of.
    added: BTreeMap<Vec<u8>, Values>,
    /// By peer, the additions that it has stored, and those that their authors knew of.
    known: BTreeMap<usize, Values>,
    unremoved: Values,
}

impl Observed {
    /// A peer has stored a block.
    pub(super) fn store(&mut self, at: usize, block: &[u8]) {
        for element in Node::decode(block).expect("a node").delta.elements {
            let pin = self.pins.entry(cid_of_key(&element.key).expect("a CID")).or_default();
            let earlier = pin.added.get(&element.value).cloned().unwrap_or_default();
            pin.known.entry(at).or_default().extend(earlier.into_iter().chain([element.value]));
        }
    }

    /// A peer pins, or unpins if there is no value. During a walk, its change also applies to the additions that are on
    /// their way.
    pub(super) fn change(&mut self, at: usize, is_walking: bool, cid: Cid, value: Option<&Vec<u8>>) {
        let Pin { added, known, unremoved } = self.pins.entry(cid).or_default();
        let known = known.entry(at).or_default();
        known.extend(added.keys().filter(|_| is_walking).cloned());
        match value {
            Some(value) => {
                added.insert(value.clone(), known.clone());
                known.insert(value.clone());
                unremoved.insert(value.clone());
            }
            None => unremoved.retain(|value| !known.contains(value)),
        }
    }

    /// Returns the pins whose additions were all removed.
    pub(super) fn removed(&self) -> impl Iterator<Item = Cid> {
        self.pins.iter().filter(|(_, pin)| pin.unremoved.is_empty()).map(|(cid, _)| *cid)
    }

    /// Returns a pin that the pinset lacks, and an addition of it that no peer has removed.
    pub(super) fn lost(&self, pinset: &BTreeMap<Cid, Vec<u8>>) -> Option<(&Cid, &Vec<u8>)> {
        let mut missing = self.pins.iter().filter(|(cid, _)| !pinset.contains_key(cid));
        missing.find_map(|(cid, pin)| Some((cid, pin.unremoved.first()?)))
    }
}
