//! A peer of the reference unpins at once what is allocated to others, and can have the only copy. So the DAG goes on
//! showing a pin at its former holders, whatever has moved it, until the caller [releases](crate::crdt::Event::Release)
//! it. Such a pin is *held*. Its element still carries the true row, so other bridges are not misled.

use super::delta::{Node, key_of_cid};
use super::shown::Living;
use super::{Mode, Step, blocks};
use crate::crdt::draft::page;
use bytes::Bytes;
use cluster_types::store::{DatastoreRead, StoreError, Table};
use cluster_types::{Cid, Pin, PinType, Placement};
use std::collections::{BTreeMap, BTreeSet};

/// Begins the key of a held pin in `crdt_shown`. No sort key does, and no number of the queue gets so high.
const PREFIX: &[u8] = &[0, 0xff];

/// The most nodes that a step keeps decoded. Each has up to 2 MiB.
const NODES_MAX: usize = 32;

/// The values of the elements in some nodes, by the number of the node and by key.
pub(super) type Values = BTreeMap<u64, BTreeMap<String, Vec<u8>>>;

/// The next CIDs that are held.
///
/// # Errors
/// When the store cannot be read.
pub fn held(store: &dyn DatastoreRead, after: Option<&Cid>, most: usize) -> Result<Vec<Cid>, StoreError> {
    let rows = page(store, (Table::CrdtShown, PREFIX), &after.map(Cid::sort_key).unwrap_or_default(), most)?.rows;
    Ok(rows.iter().filter_map(|(key, _)| Cid::from_sort_key(key).ok()).collect())
}

impl Step<'_, '_> {
    /// Shows these pins as they are, unless they have moved again.
    pub(in crate::crdt) fn release(&mut self, pins: Vec<Pin>) -> Result<(), StoreError> {
        if self.bridge.state.mode() != Mode::Open || !self.pins.set.is_audited() {
            return Ok(());
        }
        for pin in pins {
            let key = Bytes::from(pin.cid.sort_key());
            let stored = self.pins.row(&key)?.stored_pin(pin.cid);
            if stored.is_some_and(|stored| Placement::of_stored(&stored) == Placement::of(&pin)) {
                self.released.insert(key);
            }
        }
        self.show(self.released.clone(), true)
    }

    /// The stored form of a pin with its former holders. `None` if it has none. Any of them can be running the reference
    /// by now.
    pub(super) fn with_former_holders(
        &mut self,
        cid: Cid,
        stored: &[u8],
        current: &[&Living],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let has_holders = |pin: &Pin| pin.kind != PinType::Meta;
        let pin = Pin::from_proto(stored, Some(cid)).ok().filter(|pin| has_holders(pin) && !pin.is_everywhere());
        let Some(mut pin) = pin else { return Ok(None) };
        let mut former = BTreeSet::new();
        for living in current {
            let Some(before) = self.pin_in(living.node, cid)?.filter(has_holders) else { continue };
            if before.is_everywhere() {
                pin.options.replication_factor_min = -1;
                pin.options.replication_factor_max = -1;
                pin.allocations.clear();
                return Ok(Some(pin.to_proto()));
            }
            former.extend(before.allocations);
        }
        former.retain(|peer| !pin.allocations.contains(peer));
        if former.is_empty() {
            return Ok(None);
        }
        pin.allocations.splice(..0, former);
        Ok(Some(pin.to_proto()))
    }

    pub(super) fn set_held(&mut self, key: &[u8], is_held: bool) -> Result<(), StoreError> {
        let key = [PREFIX, key].concat();
        if self.pins.draft.get(Table::CrdtShown, &key)?.is_some() != is_held {
            self.pins.draft.set(Table::CrdtShown, &key, is_held.then(Vec::new));
        }
        Ok(())
    }

    /// The pin that the element of a node shows. `None` if it cannot be read.
    fn pin_in(&mut self, node: u64, cid: Cid) -> Result<Option<Pin>, StoreError> {
        if !self.values.contains_key(&node) {
            if self.values.len() == NODES_MAX {
                self.values.clear();
            }
            let block = self.pins.draft.get(Table::CrdtBlocks, &node.to_be_bytes())?.map(blocks::unpack).transpose()?;
            let elements = block.and_then(|block| Node::decode(&block).ok()).unwrap_or_default().delta.elements;
            self.values.insert(node, elements.into_iter().map(|element| (element.key, element.value)).collect());
        }
        let value = self.values[&node].get(&key_of_cid(&cid));
        Ok(value.and_then(|value| Pin::from_proto(value, Some(cid)).ok()))
    }
}
