//! Collects the changes of the next local node.

use super::DELTA_BYTES_MAX;
use crate::crdt::delta::{Delta, Element};
use crate::crdt::stamp::Purpose;
use std::collections::{BTreeMap, BTreeSet};

/// Local changes that go into the next delta.
#[derive(Default)]
pub(super) struct Pending {
    purpose: Purpose,
    delta: Delta,
    /// The position of each key among the additions.
    keys: BTreeMap<String, usize>,
    removed: BTreeSet<String>,
    bytes: usize,
    /// Whether there has been any change. If so, even an empty delta is published, as in go-ds-crdt.
    touched: bool,
}

impl Pending {
    pub(super) fn new(purpose: Purpose) -> Self {
        Self { purpose, ..Self::default() }
    }

    /// A delta that is published even without changes.
    pub(super) fn empty(purpose: Purpose) -> Self {
        Self { touched: true, ..Self::new(purpose) }
    }

    /// Takes the changes. Further ones have the same purpose.
    pub(super) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(self.purpose.clone()))
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= DELTA_BYTES_MAX
    }

    /// A delta contains each key only once. go-ds-crdt keeps every addition of a batch, so that two replicas can end up
    /// with different values: the last one in the list after merging, but the greatest one after a recomputation.
    pub(super) fn put(&mut self, element: Element) {
        self.touched = true;
        if let Some(at) = self.keys.get(&element.key) {
            self.delta.elements[*at] = element;
            return;
        }
        self.bytes += element.encoded_len();
        self.keys.insert(element.key.clone(), self.delta.elements.len());
        self.delta.elements.push(element);
    }

    /// As in go-ds-crdt: a removal drops the pending addition of the same key, and refers to the additions in the
    /// store.
    pub(super) fn remove(&mut self, key: String, tombstones: Vec<Element>) {
        if let Some(at) = self.keys.remove(&key) {
            self.delta.elements.remove(at);
            self.keys.values_mut().filter(|other| **other > at).for_each(|other| *other -= 1);
        }
        self.touched |= !tombstones.is_empty();
        if self.removed.insert(key) {
            self.bytes += tombstones.iter().map(Element::encoded_len).sum::<usize>();
            self.delta.tombstones.extend(tombstones);
        }
    }

    pub(super) fn into_delta(self) -> Option<(Delta, Purpose)> {
        self.touched.then_some((self.delta, self.purpose))
    }
}
