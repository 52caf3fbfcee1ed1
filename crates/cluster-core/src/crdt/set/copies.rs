//! Keeps a copy and its originals together, until these are forgotten. A copy stands for the additions of its key in
//! earlier generations, except for those whose value has another copy in its generation. Likewise, a change of an open
//! generation stands for the additions of earlier ones that it replaces.

use super::Merge;
use crate::crdt::keys::{NodeNumber, Role, Row, generation_of, has_role, is_change, is_copy, split_at_generation};
use crate::crdt::seen::fingerprint;
use cluster_types::store::StoreError;
use std::collections::BTreeSet;

impl Merge<'_> {
    /// Removes from a row what a removed addition of an open generation stands for: a peer that has just joined knows
    /// no earlier generation. Returns whether it has removed anything.
    pub(super) fn remove_earlier(
        &mut self,
        removed: NodeNumber,
        text: &str,
        row: &mut Row,
    ) -> Result<bool, StoreError> {
        if generation_of(removed) == self.floor.generation && is_change(removed) {
            return self.remove_replaced_copies(removed, text, row);
        }
        if generation_of(removed) <= self.floor.generation || earlier(removed, &row.adders).is_empty() {
            return Ok(false);
        }
        let found = match self.is_open_copy(removed) {
            true => self.originals(removed, text, &row.adders)?,
            false => self.replaced(removed, text, &row.adders)?,
        };
        // After an upgrade, nodes of any generation have numbers of generation 0 until they are counted.
        let mut gone = Vec::with_capacity(found.len());
        for adder in found {
            let generation = self.stamp_of(adder)?.map_or(0, |stamp| stamp.generation);
            gone.extend((generation < generation_of(removed)).then_some(adder));
        }
        self.remove_implied(&gone, text, row)
    }

    /// The removal may arrive only after the seal. Then a copy is all that is left of what the change has replaced.
    fn remove_replaced_copies(&mut self, change: NodeNumber, text: &str, row: &mut Row) -> Result<bool, StoreError> {
        let mut gone = Vec::new();
        for &copy in
            row.adders.iter().filter(|adder| is_copy(**adder) && generation_of(**adder) == generation_of(change))
        {
            if let Some(replaced) = self.replaced_by(change, text)?
                && let Some((copied, changed)) = self.identity_of(copy, text)?.zip(self.identity_of(change, text)?)
                && copied.value == replaced
                && copied.change_height < changed.change_height
            {
                gone.push(copy);
            }
        }
        self.remove_implied(&gone, text, row)
    }

    fn remove_implied(&mut self, gone: &[NodeNumber], text: &str, row: &mut Row) -> Result<bool, StoreError> {
        if gone.is_empty() {
            return Ok(false);
        }
        self.imply_removal(gone, text)?;
        row.adders.retain(|adder| !gone.contains(adder));
        Ok(true)
    }

    /// Whether this is a copy whose originals are here, unless they were removed.
    fn is_open_copy(&self, adder: NodeNumber) -> bool {
        has_role(adder, Role::CheckedCopy) && generation_of(adder) > self.floor.generation
    }

    /// The originals of a copy among these additions. None if they have another value: then one of them came too late
    /// for the copy.
    fn originals(
        &mut self,
        copy: NodeNumber,
        text: &str,
        adders: &[NodeNumber],
    ) -> Result<Vec<NodeNumber>, StoreError> {
        let mut covered = BTreeSet::new();
        for other in other_copies(copy, adders) {
            covered.insert(self.fingerprint_of(other, text)?);
        }
        let mut originals = Vec::new();
        for &adder in earlier(copy, adders) {
            if is_copied(adder) && (covered.is_empty() || !covered.contains(&self.fingerprint_of(adder, text)?)) {
                originals.push(adder);
            }
        }
        let best = self.best_of(&originals, text)?.map(|(_, value)| value);
        let is_same = best == self.best_of(&[copy], text)?.map(|(_, value)| value);
        Ok(if is_same { originals } else { Vec::new() })
    }

    /// Those of these additions that are of earlier generations than a change, and that it replaces, directly or
    /// through others.
    fn replaced(
        &mut self,
        change: NodeNumber,
        text: &str,
        adders: &[NodeNumber],
    ) -> Result<Vec<NodeNumber>, StoreError> {
        let mut by_height = Vec::new();
        for &adder in earlier(change, adders).iter().chain([&change]) {
            by_height.extend(self.best_of(&[adder], text)?.map(|(height, value)| (height, adder, fingerprint(&value))));
        }
        by_height.sort_unstable();
        let (mut values, mut found) = (BTreeSet::new(), Vec::new());
        for (_, adder, value) in by_height.into_iter().rev() {
            if adder == change || values.contains(&value) {
                values.extend(self.replaced_by(adder, text)?);
                found.extend((adder != change).then_some(adder));
            }
        }
        Ok(found)
    }

    /// Whether this is a copy, and none of these additions is an original of it, or repeats one. If another copy keeps
    /// the pin, or the additions may have come too late for the copy, only one with the same value counts.
    pub(super) fn is_dead_copy(
        &mut self,
        adder: NodeNumber,
        adders: &[NodeNumber],
        text: &str,
    ) -> Result<bool, StoreError> {
        let originals = earlier(adder, adders);
        if !self.is_open_copy(adder)
            || originals.iter().any(|other| is_copied(*other)) && other_copies(adder, adders).next().is_none()
        {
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

/// Whether the copies of later generations stand for the additions of this node. Otherwise, it may have arrived after
/// their cut.
fn is_copied(adder: NodeNumber) -> bool {
    ![Role::AfterCut, Role::CopyAfterCut, Role::Late].into_iter().any(|role| has_role(adder, role))
}

/// The other copies of the same generation among these additions.
fn other_copies(copy: NodeNumber, adders: &[NodeNumber]) -> impl Iterator<Item = NodeNumber> {
    let is_other = move |other: &NodeNumber| {
        *other != copy && has_role(*other, Role::CheckedCopy) && generation_of(*other) == generation_of(copy)
    };
    adders.iter().copied().filter(is_other)
}
