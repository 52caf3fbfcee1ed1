//! Makes the replica of a whole pinset at once, for an import.

use super::history::entries;
use super::{DELTA_BYTES_MAX, Replica, write_difference};
use crate::crdt::blocks;
use crate::crdt::delta::{Delta, Element, Node, cid_of};
use crate::crdt::keys::{PREFIX_HEAD, Row, key_of_cid};
use crate::crdt::set::put_number;
use crate::pinset::PIN_BYTES_MAX;
use crate::pinset::derived::Hook;
use cluster_types::Cid;
use cluster_types::store::{Batch, Table};
use std::collections::BTreeMap;

/// Maximum number of pins of a node.
const PINS_MAX: usize = 5_000;

/// Makes a new replica from pins that are all different. The rows are those that [`Event::Local`](super::Event::Local)
/// makes in an empty store. But this takes less work, because there are no existing rows to compare them with.
#[derive(Debug, Default)]
pub struct Builder {
    replica: Replica,
    /// The pins of the next node.
    cids: Vec<Cid>,
    elements: Vec<Element>,
    bytes: usize,
}

impl Builder {
    /// Adds a pin in its stored form. Returns the rows of a node when its pins are complete.
    pub fn put(&mut self, cid: Cid, pin: Vec<u8>) -> Option<Batch> {
        let element = Element::addition(key_of_cid(&cid), pin);
        // An import can have pins above the limit. They begin a new node, so that it is not too large to be sent.
        let before = (element.value.len() > PIN_BYTES_MAX && !self.cids.is_empty()).then(|| self.node());
        self.bytes += element.encoded_len();
        self.elements.push(element);
        self.cids.push(cid);
        before.or_else(|| (self.bytes >= DELTA_BYTES_MAX || self.cids.len() == PINS_MAX).then(|| self.node()))
    }

    /// Returns the last rows, and the number of pins. These rows say that the replica is complete, so they must be
    /// written after the others.
    #[must_use]
    pub fn finish(mut self) -> (Batch, u64) {
        let mut batch = if self.cids.is_empty() { Batch::new() } else { self.node() };
        self.replica.put_all_totals(&mut batch, &[]);
        let none = BTreeMap::new();
        write_difference(&mut batch, PREFIX_HEAD, &none, &self.replica.heads, |height| height.to_be_bytes().to_vec());
        (batch, self.replica.totals.pins)
    }

    fn node(&mut self) -> Batch {
        let (cids, elements) = (std::mem::take(&mut self.cids), std::mem::take(&mut self.elements));
        let Replica { heads, next_number, totals, history, .. } = &mut self.replica;
        let (number, priority) = (*next_number, *next_number + 1);
        // Without a stamp, so that peers that import the same pins have the same nodes.
        let delta = Delta { elements, priority, ..Delta::default() };
        history.entries += entries(&delta);
        let node = Node { delta, links: heads.keys().copied().collect() };
        let block = node.encode();
        let head = cid_of(&block);
        *heads = BTreeMap::from([(head, priority)]);
        *next_number += 1;
        self.bytes = 0;

        let mut batch = Batch::new();
        put_number(&mut batch, head.hash().to_bytes(), number, true);
        blocks::put(&mut batch, number, block);
        // The indexes of an import are built at the next start.
        let mut hook = Hook::default();
        for (cid, element) in cids.iter().zip(node.delta.elements) {
            let key = cid.sort_key();
            hook.changed(&key, None, Some(&element.value), &mut batch);
            let row = Row { priority, adders: vec![number], value: element.value }.encode(&key);
            batch.put(Table::CrdtElements, key, row);
        }
        totals.apply(&hook.finish(&mut batch));
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdt::{Effect, Event, LocalChange};
    use cluster_datastore::MemoryStore;
    use cluster_types::store::{Datastore, DatastoreReadExt};
    use std::ops::Bound;

    /// One node is cut off by its size, one by its number of pins.
    #[test]
    fn the_builder_writes_the_same_rows_as_sequential_additions() {
        let pin = |number: usize, size| (cid_of(&number.to_be_bytes()), vec![number as u8; size]);
        let element = Element::addition(key_of_cid(&pin(0, 0).0), vec![0; 400]);
        let large = DELTA_BYTES_MAX.div_ceil(element.encoded_len());
        let groups = [
            (0..large).map(|number| pin(number, 400)).collect::<Vec<_>>(),
            (large..large + PINS_MAX).map(|number| pin(number, 9)).collect(),
            vec![pin(9_999, 0)],
        ];
        let (built, stepped) = (MemoryStore::new(), MemoryStore::new());

        let mut builder = Builder::default();
        for (cid, pin) in groups.iter().flatten() {
            builder.put(*cid, pin.clone()).into_iter().for_each(|batch| built.write(batch).expect("written"));
        }
        let (end, count) = builder.finish();
        built.write(end).expect("written");

        let mut replica = Replica::default();
        for group in groups {
            let changes = group.into_iter().map(|(cid, pin)| LocalChange::Put(cid, pin)).collect();
            let mut effects = Vec::new();
            replica.step(Event::Local(changes), &stepped, &mut effects).expect("stepped");
            for effect in effects {
                if let Effect::Write(batch) = effect {
                    stepped.write(batch).expect("written");
                }
            }
        }
        assert_eq!(count, replica.pin_count());
        for &table in Table::ALL {
            let rows = |store: &MemoryStore| store.page(table, Bound::Unbounded, usize::MAX).expect("read");
            assert!(rows(&built) == rows(&stepped), "{table:?} differs");
        }
    }
}
