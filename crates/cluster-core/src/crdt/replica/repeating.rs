//! Makes the changes again that have missed a compaction: `forgetting` finds their nodes.
//!
//! A repeated addition is *late*. It names its origins, the nodes that it stands for, because several peers can repeat
//! the same one. A copy does not, so a repeated removal finds it by its [`Identity`].

use super::concurrent::Summary;
use super::copying::{HIDDEN, WEAK};
use super::pages::{StoredElement, StoredNode};
use super::{PRIORITY_MAX, Step};
use crate::crdt::delta::{Delta, Element, Identity, Node};
use crate::crdt::keys::{NodeNumber, Role, generation_of, has_role, is_change, is_copy, is_unchecked_copy};
use crate::crdt::keys::{multihash_of_block_key, row_key, split_at_generation};
use crate::crdt::stamp::Purpose;
use cluster_types::Cid;
use cluster_types::store::StoreError;
use std::collections::BTreeMap;

/// The most origins of a late addition. Each takes 56 bytes, and a tombstone when the pin is removed.
const ORIGINS_MAX: usize = 16;

/// Tombstones, by their keys.
pub(super) type Removals = BTreeMap<String, Vec<Element>>;

impl Step<'_> {
    /// Adds tombstones for the copies of what this delta has removed. If other peers ignore the delta (`is_unseen`),
    /// adds its own tombstones too: they may name additions that these peers keep or repeat. Returns whether all copies
    /// could be looked for.
    pub(super) fn repeat_removals(
        &mut self,
        delta: &Delta,
        is_unseen: bool,
        removals: &mut Removals,
    ) -> Result<bool, StoreError> {
        let is_cleanup = delta.stamp.as_ref().is_some_and(|stamp| stamp.purpose == Purpose::Cleanup);
        let (floor, mut is_whole) = (self.replica.history.durable.floor, true);
        for tombstone @ Element { key: text, .. } in delta.tombstones.iter().filter(|_| !is_cleanup) {
            let adders = self.merge.row(&row_key(text))?.map(|row| row.adders).unwrap_or_default();
            let (old, new) = split_at_generation(&adders, floor);
            let copies = self.possible_copies(old, new, text)?;
            if copies.is_empty() && !is_unseen {
                continue;
            }
            let (tombstones, mut gone) = (removals.entry(text.clone()).or_default(), None);
            match self.removed_by(tombstone)? {
                Some((number, removed)) if generation_of(number) < floor => {
                    // A copy may also stand for an equal addition that nobody has removed.
                    let living = self.other_additions(&adders, tombstone, number)?;
                    let is_dead =
                        |copy: &Identity| copy.matches(removed) && !living.iter().any(|other| copy.covers(*other));
                    for copy in copies {
                        if self.merge.identity_of(copy, text)?.as_ref().is_some_and(is_dead) {
                            tombstones.extend(self.merge.tombstones_of(&[copy], text)?);
                        }
                    }
                    gone = Some(removed).filter(is_dead);
                }
                Some(_) => {} // Its copies belong to a later compaction.
                None => is_whole &= copies.is_empty(),
            }
            tombstones.extend(is_unseen.then(|| tombstone.clone().with_removed(gone)));
        }
        Ok(is_whole)
    }

    /// Returns tombstones for the additions of a node that are removed here.
    pub(super) fn removals_of(&self, stored: &StoredNode) -> Result<Vec<Element>, StoreError> {
        let mut tombstones = Vec::new();
        for Element { key: text, .. } in &stored.node.delta.elements {
            if self.merge.row(&row_key(text))?.is_none_or(|row| !row.adders.contains(&stored.number)) {
                tombstones.extend(self.merge.tombstones_of(&[stored.number], text)?);
            }
        }
        Ok(tombstones)
    }

    /// Returns the additions of an element that must be made again, with their heights: the winner of the `unseen` ones
    /// first, and then hidden ones. The winner keeps its height if it can, so it does not replace a later change that
    /// is still on its way here.
    pub(super) fn additions_to_repeat(
        &mut self,
        StoredElement { text, row, .. }: &StoredElement,
        unseen: &[NodeNumber],
        staying: &[NodeNumber],
    ) -> Result<Vec<(u64, Element)>, StoreError> {
        let mut late = self.last_additions(unseen, text)?;
        let Some(((height, winner), others)) = late.split_first_mut() else { return Ok(late) };
        others.iter_mut().for_each(|(height, _)| *height = HIDDEN);
        *height = match self.merge.best_of(staying, text)?.filter(|(height, _)| *height > HIDDEN) {
            Some((above, current)) if current != winner.value => {
                // If the cluster has a version that this peer did not know, that one wins.
                let (old, _) = split_at_generation(&row.adders, self.replica.history.durable.floor);
                let known = self.heights_of(old, text, &current)?;
                let replaces = known.into_iter().any(|earlier| (earlier, &current) < (*height, &winner.value));
                // Hidden, it would also lose against the old additions that stay, which it may have replaced.
                let keeps_height = above > *height && old.iter().any(|adder| staying.contains(adder));
                match replaces {
                    true => (above + 1).min(PRIORITY_MAX).max(*height),
                    false if keeps_height => *height,
                    false => HIDDEN,
                }
            }
            _ => (WEAK + 1).max(*height),
        };
        Ok(late)
    }

    /// Publishes nodes with these heights and additions, the lowest first, on top of these heads.
    pub(super) fn repeat_additions(
        &mut self,
        nodes: Vec<(u64, Vec<Element>)>,
        mut links: Vec<Cid>,
    ) -> Result<(), StoreError> {
        let highest = nodes.last().map_or(0, |(height, _)| *height);
        let top = self.next_height().max(highest + 1).min(PRIORITY_MAX);
        for (priority, elements) in nodes {
            let delta = Delta { elements, priority, ..Delta::default() };
            links = vec![self.publish_node(Node { delta, links }, Purpose::Late)?];
        }
        // The next change must be higher than all of them, and than the heads below them.
        self.publish_node(Node { delta: Delta { priority: top, ..Delta::default() }, links }, Purpose::Late).map(drop)
    }

    /// Those of the `new` additions that a removal of an `old` one must find by their identities.
    fn possible_copies(
        &mut self,
        old: &[NodeNumber],
        new: &[NodeNumber],
        text: &str,
    ) -> Result<Vec<NodeNumber>, StoreError> {
        let mut copies = Vec::new();
        for &adder in new {
            // A checked copy stands for every change that the seal accounts for, also for those whose values it hides.
            let is_spare = has_role(adder, Role::CheckedCopy) && !self.has_sealed_change(old)?;
            let lacks_origins = has_role(adder, Role::Late) && self.merge.origins_of(adder, text)?.is_empty();
            copies.extend((is_unchecked_copy(adder) || is_spare || lacks_origins).then_some(adder));
        }
        Ok(copies)
    }

    /// The identities of those of these additions that are no originals, copies or repetitions of the one that a
    /// tombstone names, which has this number.
    fn other_additions(
        &mut self,
        adders: &[NodeNumber],
        tombstone: &Element,
        number: NodeNumber,
    ) -> Result<Vec<Identity>, StoreError> {
        let (mut others, removed) = (Vec::new(), multihash_of_block_key(&tombstone.id));
        let generation = generation_of(number);
        for &adder in if is_copy(number) { split_at_generation(adders, generation).1 } else { adders } {
            let origin = self.merge.origins_of(adder, &tombstone.key)?.into_iter().next();
            let is_other =
                is_change(adder) || generation_of(adder) <= generation || origin.is_some() && origin != removed;
            if is_other {
                others.extend(self.merge.identity_of(adder, &tombstone.key)?);
            }
        }
        Ok(others)
    }

    fn has_sealed_change(&mut self, old: &[NodeNumber]) -> Result<bool, StoreError> {
        for &adder in old.iter().filter(|adder| is_change(**adder)) {
            let seen = &self.replica.history.seen;
            if has_role(adder, Role::Change) || self.merge.stamp_of(adder)?.is_none_or(|stamp| seen.has_stamp(stamp)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The number and the identity of the addition that a tombstone removes. If the addition is not here, it counts as
    /// a change of the first generation.
    fn removed_by(&mut self, tombstone: &Element) -> Result<Option<(NodeNumber, Identity)>, StoreError> {
        if let Some(multihash) = multihash_of_block_key(&tombstone.id)
            && let Some((number, true)) = self.merge.number_of(&multihash)?
        {
            return Ok(self.merge.identity_of(number, &tombstone.key)?.map(|identity| (number, identity)));
        }
        Ok(tombstone.removed().map(|identity| (0, identity)))
    }

    /// The heights of those of these nodes that have added this value.
    fn heights_of(&mut self, adders: &[NodeNumber], text: &str, value: &[u8]) -> Result<Vec<u64>, StoreError> {
        let mut heights = Vec::new();
        for adder in adders {
            let equal = self.merge.best_of(&[*adder], text)?.filter(|(_, added)| added == value);
            heights.extend(equal.map(|(height, _)| height));
        }
        Ok(heights)
    }

    /// Returns the additions that no later one has replaced, with their heights, the winner first. Each stands for
    /// those that it replaces, and for the earlier changes of their authors. The others may be concurrent, so they must
    /// outlive its removal.
    fn last_additions(&mut self, adders: &[NodeNumber], text: &str) -> Result<Vec<(u64, Element)>, StoreError> {
        let (mut groups, mut by_author, mut by_value) = (Vec::<Vec<_>>::new(), BTreeMap::new(), BTreeMap::new());
        for Summary { adder, value, replaced, .. } in self.summaries(adders, text)? {
            // What an author has only copied or repeated comes from several others.
            let author = self.merge.stamp_of(adder)?.map(|stamp| stamp.author).filter(|_| is_change(adder));
            let known = author.and_then(|author| by_author.get(&author)).or(by_value.get(&value));
            let group = known.copied().unwrap_or(groups.len());
            match groups.get_mut(group) {
                Some(members) => members.push(adder),
                None => groups.push(vec![adder]),
            }
            by_author.extend(author.map(|author| (author, group)));
            by_value.extend(replaced.map(|value| (value, group)));
        }
        let mut last = Vec::new();
        for group in groups {
            let mut origins = Vec::new();
            for adder in group.iter().take(ORIGINS_MAX) {
                let named = self.merge.origins_of(*adder, text)?;
                origins.extend(if named.is_empty() { Vec::from_iter(self.merge.multihash_of(*adder)?) } else { named });
            }
            origins.truncate(ORIGINS_MAX);
            if let Some(added @ (height, _)) = self.merge.best_of(&group[..1], text)? {
                last.push((height, self.merge.copy_of(&group[..1], text, added)?.with_origins(&origins)));
            }
        }
        last.sort_by(|(height, one), (other_height, other)| (other_height, &other.value).cmp(&(height, &one.value)));
        Ok(last)
    }
}
