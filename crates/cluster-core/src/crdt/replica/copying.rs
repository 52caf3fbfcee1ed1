//! Fills a new generation. The coordinator opens it, and from then on the earlier ones do not grow. Each member surveys
//! them. When all have the same cut, the coordinator copies the pins that these generations have added, and seals the
//! new one.

use super::concurrent::Heights;
use super::history::CUTS_MAX;
use super::layers::Layers;
use super::pages::{self, PAGE_BYTES, StoredElement};
use super::{Pending, Step};
use crate::crdt::delta::{Delta, Element, Node};
use crate::crdt::keys::{NodeNumber, Role, first_number, generation_of, has_role, is_copy, split_at_generation};
use crate::crdt::seen::{Seen, fingerprint};
use crate::crdt::stamp::{Cut, Purpose};
use cluster_types::Cid;
use cluster_types::store::StoreError;

/// The height of copies. No change is lower, so a copy never hides one.
pub(super) const WEAK: u64 = 1;

/// The height of a copy or a late addition that must lose against any other one, even a copy.
pub(super) const HIDDEN: u64 = 0;

/// A page ends when this many bytes of blocks were read for it. That is enough for a few nodes of an import.
const READ_BYTES_MAX: usize = 16 * PAGE_BYTES;

/// A pass over the nodes of earlier generations. It begins again when one more arrives.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Survey {
    next: NodeNumber,
    sum: u64,
    seen: Seen,
    /// Empty unless the history is complete from its first node on.
    pub(super) heights: Heights,
    /// Whether nodes below the surveyed ones are missing or forgotten.
    has_hole: bool,
    /// The first and the last node without a stamp.
    unstamped: Option<(NodeNumber, NodeNumber)>,
    cut: Option<Cut>,
}

/// The coordinator's pass over the pins.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Copying {
    /// The last row that was copied; empty before the first.
    key: Vec<u8>,
    /// The head of the copies. These form a chain of their own, since they are lower than all other nodes.
    last: Option<Cid>,
    pub(super) is_done: bool,
}

impl Survey {
    pub(super) fn cut(&self) -> Option<Cut> {
        self.cut
    }

    /// Whether one of these additions may replace one in a missing node without a stamp. That would be merged whenever
    /// it arrives.
    fn may_replace_missing(&self, adders: &[NodeNumber]) -> bool {
        let has_any = |(first, last)| adders.iter().any(|adder| (first..=last).contains(adder));
        self.has_hole && self.unstamped.is_some_and(has_any)
    }
}

impl Copying {
    pub(super) fn has_begun(&self) -> bool {
        self.is_done || !self.key.is_empty()
    }
}

impl Step<'_> {
    /// Opens the next generation, with a node that has no changes and no links.
    pub(super) fn open(&mut self) -> Result<(), StoreError> {
        let history = &mut self.replica.history;
        history.enter(history.durable.generation + 1);
        self.publish(Pending::empty(Purpose::Open))?;
        self.replica.history.copying = Some(Copying::default());
        Ok(())
    }

    pub(super) fn survey(&mut self) -> Result<(), StoreError> {
        let history = &mut self.replica.history;
        let (generation, most) = (history.durable.generation, history.page_rows());
        let survey = &mut history.survey;
        let page = pages::nodes(self.store, survey.next..first_number(generation), most)?;
        // An earlier version gives old numbers to all nodes.
        let is_old = |delta: &Delta| delta.stamp.as_ref().is_none_or(|stamp| stamp.generation < generation);
        for stored in page.iter().filter(|stored| !has_role(stored.number, Role::Stub) && is_old(&stored.node.delta)) {
            survey.sum = survey.sum.wrapping_add(fingerprint(&stored.block));
            survey.seen.insert(&stored.block, &stored.node.delta);
            if stored.node.delta.stamp.is_none() {
                survey.unstamped.get_or_insert((stored.number, stored.number)).1 = stored.number;
            }
            // The copies of a generation that was given up are at the height of the first node, but not concurrent with
            // it.
            if history.durable.floor == 0 && !(is_copy(stored.number) && stored.node.delta.priority == WEAK) {
                survey.heights.insert(stored.node.delta.priority);
            }
        }
        survey.has_hole |= page.iter().any(|stored| has_role(stored.number, Role::Stub));
        if let Some(last) = page.last() {
            survey.next = last.number + 1;
            return Ok(());
        }
        for way in self.replica.wanted.values() {
            // A node that is missing may share its height with one that is here.
            if self
                .merge
                .number_of(&way.root.hash().to_bytes())?
                .is_some_and(|(root, _)| generation_of(root) < generation)
            {
                (survey.heights, survey.has_hole) = (Heights::default(), true);
            }
        }
        let cut = *survey.cut.insert(survey.sum ^ fingerprint(&generation.to_be_bytes()));
        let cuts = &mut history.durable.cuts;
        if !cuts.contains(&cut) {
            cuts.push(cut);
            cuts.drain(..cuts.len().saturating_sub(CUTS_MAX));
        }
        Ok(())
    }

    /// Copies the next page of pins.
    pub(super) fn copy(&mut self) -> Result<(), StoreError> {
        let history = &self.replica.history;
        let (Some(mut copying), Some(cut)) = (history.copying.clone(), history.cut()) else { return Ok(()) };
        let page = pages::elements(self.store, &copying.key, history.page_rows())?;
        copying.is_done = page.is_empty();
        let mut copies = Layers::default();
        for element in page {
            copying.key.clone_from(&element.key);
            self.replica.history.pins_done += 1;
            let Some((height, winner)) = self.copy_of(&element)? else { continue };
            self.hidden_copies(&element, &winner.value)?.into_iter().for_each(|copy| copies.push(HIDDEN, copy));
            copies.push(height, winner);
            self.merge.expect_addition(element.key, Some(element.row));
            if self.merge.decoded_bytes() > READ_BYTES_MAX {
                break;
            }
        }
        // A walk gets the hidden copies first, so it knows which originals the others do not stand for.
        let mut deltas: Vec<_> = copies.into_nodes().into_iter().rev().collect();
        // The head of the chain is above all originals. A newcomer may get nothing else, and its changes must win
        // against them.
        deltas.extend((!deltas.is_empty()).then(|| (self.next_height(), Vec::new())));
        for (priority, elements) in deltas {
            let node = Node {
                delta: Delta { elements, priority, ..Delta::default() },
                links: copying.last.into_iter().collect(),
            };
            copying.last = Some(self.publish_node(node, Purpose::Copy(cut))?);
        }
        self.replica.history.copying = Some(copying);
        Ok(())
    }

    /// The copy that stands for the winner of an element's additions in earlier generations, with its height.
    fn copy_of(
        &mut self,
        StoredElement { text, row, .. }: &StoredElement,
    ) -> Result<Option<(u64, Element)>, StoreError> {
        let (old, new) = split_at_generation(&row.adders, self.replica.history.durable.generation);
        if new.is_empty() {
            let height =
                if self.replica.history.survey.may_replace_missing(old) { row.priority.max(WEAK) } else { WEAK };
            return Ok(Some((height, self.merge.copy_of(old, text, (row.priority, row.value.clone()))?)));
        }
        let Some(older) = self.merge.best_of(old, text)? else { return Ok(None) };
        // The new additions may be removed by a peer that had not seen the old ones. And if an old one wins, it must go
        // on winning.
        let height = if Some(&older) > self.merge.best_of(new, text)?.as_ref() { older.0 } else { WEAK };
        Ok(Some((height, self.merge.copy_of(old, text, older)?)))
    }

    pub(super) fn seal(&mut self) -> Result<(), StoreError> {
        let history = &mut self.replica.history;
        history.copying = None;
        let mut seen = history.seen.clone();
        seen.extend(&history.seen_late);
        seen.extend(&history.survey.seen);
        self.publish(Pending::empty(Purpose::Seal(seen)))
    }
}
