//! Finds the additions of a pin that have lost against a concurrent one. Each gets a hidden copy: a peer that is absent
//! may have removed the winner without knowing of them, and the pin must outlive that.

use super::Step;
use super::copying::HIDDEN;
use super::pages::StoredElement;
use crate::crdt::delta::Element;
use crate::crdt::keys::{NodeNumber, Role, generation_of, has_role, split_at_generation};
use crate::crdt::seen::fingerprint;
use cluster_types::store::StoreError;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The most hidden copies of a pin. They stay until it is removed, and thousands of changes by the reference can look
/// concurrent.
const HIDDEN_MAX: usize = 16;

/// The most groups of 64 heights that are recorded: 16 million heights, in about 12 MB.
const GROUPS_MAX: usize = 1 << 18;

/// The heights of all nodes of a history that was never compacted.
///
/// A node has an ancestor at each lower height. So if a node is alone at its height, the authors of all higher ones
/// knew of it. This orders the additions that do not say which value they replace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Heights {
    /// For each group of 64 heights, the bits of those with a node, and of those with several.
    groups: BTreeMap<u64, (u64, u64)>,
}

impl Heights {
    pub(super) fn insert(&mut self, height: u64) {
        if self.groups.len() < GROUPS_MAX || self.groups.contains_key(&(height / 64)) {
            let ((used, shared), bit) = (self.groups.entry(height / 64).or_default(), 1 << (height % 64));
            *shared |= *used & bit;
            *used |= bit;
        }
    }

    fn has_one_node(&self, height: u64) -> bool {
        self.groups.get(&(height / 64)).is_some_and(|(used, shared)| (used & !shared) & 1 << (height % 64) != 0)
    }
}

/// An addition without its value, which can be large.
pub(super) struct Summary {
    pub(super) adder: NodeNumber,
    height: u64,
    pub(super) value: u64,
    pub(super) replaced: Option<u64>,
}

impl Step<'_> {
    /// Returns copies of an element's additions in earlier generations that no later one has replaced, except for this
    /// value.
    pub(super) fn hidden_copies(
        &mut self,
        StoredElement { key, text, row }: &StoredElement,
        winner: &[u8],
    ) -> Result<Vec<Element>, StoreError> {
        let (old, _) = split_at_generation(&row.adders, self.replica.history.durable.generation);
        if old.len() < 2 || !self.merge.has_conflict(key)? && !self.has_hidden(old, text)? {
            return Ok(Vec::new());
        }
        let additions = self.summaries(old, text)?;
        let (mut copied, mut copies) = (BTreeSet::from([fingerprint(winner)]), Vec::new());
        for addition in unreplaced(&additions, &self.replica.history.survey.heights) {
            if copies.len() < HIDDEN_MAX
                && copied.insert(addition.value)
                && let Some(added) = self.merge.best_of(&[addition.adder], text)?
            {
                copies.push(self.merge.copy_of(&[addition.adder], text, added)?);
            }
        }
        Ok(copies)
    }

    /// Earlier versions wrote hidden additions, but marked no conflicts.
    fn has_hidden(&mut self, adders: &[NodeNumber], text: &str) -> Result<bool, StoreError> {
        for adder in adders.iter().filter(|adder| !has_role(**adder, Role::Change)) {
            if let Some((HIDDEN, _)) = self.merge.best_of(&[*adder], text)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns these additions of an element, the highest first.
    pub(super) fn summaries(&mut self, adders: &[NodeNumber], text: &str) -> Result<Vec<Summary>, StoreError> {
        let mut additions = Vec::with_capacity(adders.len());
        for &adder in adders {
            if let Some((height, value)) = self.merge.best_of(&[adder], text)? {
                let replaced = self.merge.replaced_by(adder, text)?;
                additions.push(Summary { adder, height, value: fingerprint(&value), replaced });
            }
        }
        additions.sort_by_key(|addition| Reverse(addition.height));
        Ok(additions)
    }
}

/// Those of these additions, which are sorted from the highest down, that the author of no higher one is known to have
/// had.
fn unreplaced<'a>(additions: &'a [Summary], heights: &Heights) -> Vec<&'a Summary> {
    // Later generations do not link to the first, so the heights say nothing about what their authors had.
    let is_first = |addition: &Summary| generation_of(addition.adder) == 0;
    let top = additions.iter().find(|addition| is_first(addition)).map_or(0, |addition| addition.height);
    let is_ancestor =
        |addition: &Summary| is_first(addition) && addition.height < top && heights.has_one_node(addition.height);
    let (mut replaced, mut found) = (BTreeSet::new(), Vec::new());
    for level in additions.chunk_by(|one, other| one.height == other.height) {
        found.extend(level.iter().filter(|addition| !replaced.contains(&addition.value) && !is_ancestor(addition)));
        replaced.extend(level.iter().filter_map(|addition| addition.replaced));
    }
    found
}
