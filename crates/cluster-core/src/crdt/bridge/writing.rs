//! Writes the nodes that make the DAG show the set.
//!
//! A pin that the DAG shows wrongly gets a higher element. Only one that is gone gets tombstones: go-ds-crdt 0.6.8
//! calls its delete hook for each (`set.go`, `putTombs`), and the reference then unpins the content.

use super::delta::{Delta, Element, Node, cid_of, key_of_cid};
use super::shown::Shown;
use super::stamp::Stamp;
use super::{News, Step};
use crate::crdt::draft::PAGE_BYTES;
use crate::crdt::set::{HEIGHT_MAX, Row};
use bytes::Bytes;
use cluster_types::Cid;
use cluster_types::store::{StoreError, Table};
use std::collections::BTreeSet;

/// A CID that the DAG does not show as it is.
pub(super) struct Stale {
    cid: Cid,
    row: Row,
    pin: Option<Vec<u8>>,
    shown: Shown,
}

/// The next node.
struct Pending {
    delta: Delta,
    bytes: usize,
    catches_up: bool,
}

impl Step<'_, '_> {
    pub(super) fn stale(&mut self, key: &[u8]) -> Result<Option<Stale>, StoreError> {
        let Ok(cid) = Cid::from_sort_key(key) else { return Ok(None) };
        let (row, shown) = (self.pins.row(key)?, self.shown(key)?);
        let floor = self.bridge.state.floor;
        let pin = row.stored_pin(cid);
        let is_shown = shown.shows(&row, pin.as_deref(), floor);
        let current = shown.current(&row);
        // Mostly, the only current element is the pin itself.
        let can_be_held = current.len() > usize::from(is_shown) && !self.released.contains(key);
        let held = match pin.as_deref().filter(|_| can_be_held) {
            Some(pin) => self.with_former_holders(cid, pin, &current)?,
            None => None,
        };
        self.set_held(key, held.is_some())?;
        let is_shown = held.as_deref().map_or(is_shown, |held| shown.shows(&row, Some(held), floor));
        Ok((!is_shown).then_some(Stale { cid, row, pin: held.or(pin), shown }))
    }

    /// Brings the elements of these sort keys up to date.
    pub(super) fn show(&mut self, keys: BTreeSet<Bytes>, catches_up: bool) -> Result<(), StoreError> {
        let mut pending = Pending { delta: Delta::default(), bytes: 0, catches_up };
        for key in keys {
            let Some(Stale { cid, row, pin, shown }) = self.stale(&key)? else { continue };
            // A later change at a peer of the reference is higher still, and so wins against the additions.
            let height = shown.elements.iter().map(|living| living.height).fold(row.height(), u64::max);
            for element in pin.iter().flat_map(|pin| shown.elements_for(cid, &row, pin)) {
                self.make_room(&element, &mut pending)?;
                pending.delta.priority = pending.delta.priority.max(height);
                pending.delta.elements.push(element);
            }
            for living in shown.elements.iter().filter(|_| pin.is_none()) {
                let multihash = self.pins.draft.get(Table::CrdtNodes, &living.node.to_be_bytes())?;
                let multihash = multihash.ok_or_else(|| StoreError::Corrupt(format!("node {}", living.node)))?;
                let tombstone = Element::tombstone(&key_of_cid(&cid), &multihash);
                self.make_room(&tombstone, &mut pending)?;
                pending.delta.tombstones.push(tombstone);
            }
        }
        self.publish(&mut pending)
    }

    /// Bitswap takes blocks of 2 MiB, and a delta has each key only once.
    fn make_room(&mut self, element: &Element, pending: &mut Pending) -> Result<(), StoreError> {
        let has_key = pending.delta.elements.last().is_some_and(|last| last.key == element.key);
        if has_key || pending.bytes + element.encoded_len() > PAGE_BYTES {
            self.publish(pending)?;
        }
        pending.bytes += element.encoded_len();
        Ok(())
    }

    /// Makes a node of what is pending, and makes it the only head.
    fn publish(&mut self, pending: &mut Pending) -> Result<(), StoreError> {
        if std::mem::take(&mut pending.bytes) == 0 {
            return Ok(());
        }
        let (mut delta, bridge) = (std::mem::take(&mut pending.delta), &mut *self.bridge);
        delta.priority = (bridge.walks.height().max(delta.priority) + 1).min(HEIGHT_MAX);
        let (generation, catches_up) = (bridge.state.generation, Some(pending.catches_up));
        delta.stamp = Some(Stamp { generation, catches_up, ..bridge.stamp.clone() });
        bridge.stamp.sequence += 1;
        let node = Node { delta, links: bridge.walks.heads.keys().copied().collect() };
        let block = node.encode();
        let cid = cid_of(&block);
        self.add_node(cid, &block, &node.delta, &mut News::default())?;
        for link in node.links {
            self.set_head(link, None);
            self.take_over(link, cid, node.delta.priority);
        }
        self.set_head(cid, Some(node.delta.priority));
        self.has_new_head = true;
        Ok(())
    }
}
