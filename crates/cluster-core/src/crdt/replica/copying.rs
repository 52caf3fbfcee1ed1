//! Fills a new generation. The coordinator opens it, and from then on the earlier ones do not grow. Each member surveys them. When
//! all have the same cut, the coordinator copies the pins that these generations have added, and seals the new one.

use super::history::CUTS_MAX;
use super::pages::{self, PAGE_BYTES, StoredElement};
use super::{Pending, Step};
use crate::crdt::delta::{Delta, Element, Node};
use crate::crdt::keys::{NodeNumber, Role, first_number, has_role, split_at_generation};
use crate::crdt::seen::{Seen, fingerprint};
use crate::crdt::stamp::{Cut, Purpose};
use cluster_types::Cid;
use cluster_types::store::StoreError;

/// The height of copies. No change is lower, so a copy never hides one.
pub(super) const WEAK: u64 = 1;

/// The height of a late addition that must lose against any other one, even a copy.
pub(super) const HIDDEN: u64 = 0;

/// A pass over the nodes of earlier generations. It begins again when one more arrives.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Survey {
    next: NodeNumber,
    sum: u64,
    seen: Seen,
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
        }
        if let Some(last) = page.last() {
            survey.next = last.number + 1;
            return Ok(());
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
        let (mut weak, mut deltas, mut bytes) = (Vec::new(), Vec::new(), 0);
        for element in page {
            copying.key.clone_from(&element.key);
            self.replica.history.pins_done += 1;
            let hidden = self.hidden_in(&element)?;
            let Some((priority, copy)) = self.copy_of(element)? else { continue };
            let hidden = hidden.filter(|value| *value != copy.value);
            deltas.extend(hidden.map(|value| (HIDDEN, vec![Element { value, ..copy.clone() }])));
            // A hidden value can be far larger than the one in the page.
            if priority == WEAK && bytes + copy.encoded_len() <= 2 * PAGE_BYTES {
                bytes += copy.encoded_len();
                weak.push(copy);
            } else {
                deltas.push((priority, vec![copy]));
            }
            if self.merge.decoded_bytes() > 4 * PAGE_BYTES {
                break;
            }
        }
        deltas.extend((!weak.is_empty()).then_some((WEAK, weak)));
        // The head of the chain is above all originals. A newcomer may get nothing else, and its changes must win against them.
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

    /// The value of a late addition that has lost against another one. It gets a copy of its own: a peer that is still absent may
    /// have removed the other one, and the pin must outlive that.
    fn hidden_in(&mut self, StoredElement { text, row, .. }: &StoredElement) -> Result<Option<Vec<u8>>, StoreError> {
        let (old, _) = split_at_generation(&row.adders, self.replica.history.durable.generation);
        for adder in old.iter().filter(|adder| row.adders.len() > 1 && !has_role(**adder, Role::Change)) {
            if let Some((HIDDEN, value)) = self.merge.best_of(&[*adder], text)? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// The copy that stands for the additions of an element in earlier generations, and its height.
    fn copy_of(
        &mut self,
        StoredElement { text, row, .. }: StoredElement,
    ) -> Result<Option<(u64, Element)>, StoreError> {
        let generation = self.replica.history.durable.generation;
        let (old, new) = split_at_generation(&row.adders, generation);
        let copy = if new.is_empty() {
            Some((WEAK, row.value))
        } else {
            // The new additions may be removed by a peer that had not seen the old ones. And if an old one wins, it must go on winning.
            let newer = self.merge.best_of(if old.is_empty() { &[] } else { new }, &text)?;
            let older = self.merge.best_of(old, &text)?;
            older.map(|older| if Some(&older) > newer.as_ref() { older } else { (WEAK, older.1) })
        };
        Ok(copy.map(|(priority, value)| (priority, Element { key: text, id: String::new(), value })))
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
