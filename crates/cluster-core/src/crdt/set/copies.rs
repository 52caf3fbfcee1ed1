//! Keeps a copy and its originals together, until these are forgotten. A copy stands for the additions of its key in earlier
//! generations, except for those whose value has another copy in its generation.

use super::Merge;
use crate::crdt::keys::{NodeNumber, Role, Row, generation_of, has_role, split_at_generation};
use cluster_types::store::StoreError;
use std::collections::BTreeSet;

impl Merge<'_> {
    /// Whether this is a copy whose originals are here, unless they were removed.
    pub(super) fn is_open_copy(&self, adder: NodeNumber) -> bool {
        has_role(adder, Role::CheckedCopy) && generation_of(adder) > self.floor.generation
    }

    /// Removes the originals of a removed copy from a row: a peer that has just joined knows only the copy. If they have another
    /// value, one of them came too late for the copy, and they stay. Returns whether they were removed.
    pub(super) fn remove_originals(&mut self, copy: NodeNumber, text: &str, row: &mut Row) -> Result<bool, StoreError> {
        let mut covered = BTreeSet::new();
        for other in other_copies(copy, &row.adders) {
            covered.insert(self.fingerprint_of(other, text)?);
        }
        let mut originals = Vec::new();
        for &adder in earlier(copy, &row.adders) {
            let is_copied = !has_role(adder, Role::AfterCut) && !has_role(adder, Role::Late);
            if is_copied && (covered.is_empty() || !covered.contains(&self.fingerprint_of(adder, text)?)) {
                originals.push(adder);
            }
        }
        let Some((_, best)) = self.best_of(&originals, text)? else { return Ok(false) };
        let is_same = self.best_of(&[copy], text)?.is_some_and(|(_, value)| value == best);
        if is_same {
            self.imply_removal(&originals, text)?;
            row.adders.retain(|adder| !originals.contains(adder));
        }
        Ok(is_same)
    }

    /// Whether this is a copy, and none of these additions is an original of it, or repeats one. If another copy keeps the pin,
    /// only an original with the same value counts.
    pub(super) fn is_dead_copy(
        &mut self,
        adder: NodeNumber,
        adders: &[NodeNumber],
        text: &str,
    ) -> Result<bool, StoreError> {
        let originals = earlier(adder, adders);
        if !self.is_open_copy(adder) || !originals.is_empty() && other_copies(adder, adders).next().is_none() {
            return Ok(false);
        }
        for &other in originals.iter().chain(adders.iter().filter(|other| has_role(**other, Role::Late))) {
            if self.fingerprint_of(other, text)? == self.fingerprint_of(adder, text)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Those of these additions, in ascending order, that are of earlier generations than this copy.
fn earlier(copy: NodeNumber, adders: &[NodeNumber]) -> &[NodeNumber] {
    split_at_generation(adders, generation_of(copy)).0
}

/// The other copies of the same generation among these additions.
fn other_copies(copy: NodeNumber, adders: &[NodeNumber]) -> impl Iterator<Item = NodeNumber> {
    let is_other = move |other: &NodeNumber| {
        *other != copy && has_role(*other, Role::CheckedCopy) && generation_of(*other) == generation_of(copy)
    };
    adders.iter().copied().filter(is_other)
}
