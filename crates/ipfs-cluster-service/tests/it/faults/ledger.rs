//! CIDs that are pinned and unpinned by a single client, each only once. This knows which of them must be in the
//! pinset, which must not, and which may be.

use std::collections::{BTreeMap, BTreeSet};

/// What is known about a CID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// A pin was requested, but there was no answer.
    MaybePinned,
    Pinned,
    /// An unpin was requested, but there was no answer.
    MaybeGone,
    Gone,
}

/// The requests and their answers.
#[derive(Debug, Clone, Default)]
pub(super) struct Ledger {
    items: BTreeMap<u64, Fate>,
}

impl Ledger {
    /// Returns the number of a new CID, which is about to be pinned.
    pub(super) fn begin(&mut self) -> u64 {
        let item = self.items.last_key_value().map_or(1, |(last, _)| last + 1);
        self.items.insert(item, Fate::MaybePinned);
        item
    }

    pub(super) fn pinned(&mut self, item: u64) {
        self.items.insert(item, Fate::Pinned);
    }

    pub(super) fn unpinning(&mut self, item: u64) {
        self.items.insert(item, Fate::MaybeGone);
    }

    pub(super) fn gone(&mut self, item: u64) {
        self.items.insert(item, Fate::Gone);
    }

    /// Returns what is wrong with a pinset that contains these of our CIDs.
    pub(super) fn objections(&self, there: &BTreeSet<u64>) -> Vec<String> {
        let wrong = self.items.iter().filter_map(|(item, fate)| match (fate, there.contains(item)) {
            (Fate::Pinned, false) => Some(format!("{item} was pinned and is lost")),
            (Fate::Gone, true) => Some(format!("{item} was unpinned and is back")),
            _ => None,
        });
        let strange = there.iter().filter(|item| !self.items.contains_key(item));
        wrong.chain(strange.map(|item| format!("{item} was never requested"))).collect()
    }

    /// Learns from a pinset that all peers have agreed on. A pin that exists will stay. A CID that was to be unpinned
    /// and is gone will not come back.
    pub(super) fn learn(&mut self, there: &BTreeSet<u64>) {
        for (item, fate) in &mut self.items {
            match (*fate, there.contains(item)) {
                (Fate::MaybePinned, true) => *fate = Fate::Pinned,
                (Fate::MaybeGone, false) => *fate = Fate::Gone,
                _ => {}
            }
        }
    }

    /// A CID that must be in the pinset.
    pub(super) fn any_pinned(&self) -> Option<u64> {
        self.items.iter().find(|(_, fate)| **fate == Fate::Pinned).map(|(item, _)| *item)
    }

    /// All CIDs that must be in the pinset.
    pub(super) fn all_pinned(&self) -> Vec<u64> {
        self.items.iter().filter(|(_, fate)| **fate == Fate::Pinned).map(|(item, _)| *item).collect()
    }
}

#[test]
fn lost_and_resurrected_pins_are_detected_and_uncertain_ones_are_allowed() {
    let mut ledger = Ledger::default();
    let [pinned, maybe, gone, leaving] = [(); 4].map(|()| ledger.begin());
    ledger.pinned(pinned);
    ledger.gone(gone);
    ledger.unpinning(leaving);

    assert_eq!(ledger.objections(&[pinned].into()), Vec::<String>::new());
    assert_eq!(ledger.objections(&[pinned, maybe, leaving].into()), Vec::<String>::new());
    assert_eq!(ledger.objections(&[maybe].into()), [format!("{pinned} was pinned and is lost")]);
    assert_eq!(ledger.objections(&[pinned, gone].into()), [format!("{gone} was unpinned and is back")]);
    assert_eq!(ledger.objections(&[pinned, 77].into()), ["77 was never requested"]);
    ledger.learn(&[pinned, maybe].into());
    assert_eq!(ledger.objections(&[pinned].into()), [format!("{maybe} was pinned and is lost")]);
    assert_eq!(ledger.objections(&[pinned, maybe, leaving].into()), [format!("{leaving} was unpinned and is back")]);
}
