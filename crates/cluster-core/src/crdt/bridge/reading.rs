//! Turns the nodes of the DAG into facts about the set: an element adds what it stands for, and a tombstone removes it.
//!
//! As in go-ds-crdt 0.6.8, `set.go`: tombstones are applied before elements, and if a delta contains a key twice, the
//! later element counts. Keys that are no CIDs are left out.

use super::delta::{Delta, Element, cid_of_key, multihash_of_block_key};
use super::shown::{Living, carried};
use super::stamp::dots_of;
use super::{Step, blocks};
use crate::crdt::draft::number;
use crate::crdt::keys::PREFIX_SEAL;
use crate::crdt::set::{Addition, Changes, Dot, Dots, Row, value_of};
use bytes::Bytes;
use cluster_types::store::{StoreError, Table};
use cluster_types::{Cid, Owner};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

/// What the nodes of one step say.
#[derive(Default)]
pub(in crate::crdt) struct News {
    pub(super) changes: Changes,
    seen: Vec<Dots>,
    /// The keys of the changes that are in no update yet, as far as this peer knows.
    pub(super) unlogged: BTreeSet<Bytes>,
}

/// A stored node.
pub(in crate::crdt) struct Stored<'a> {
    pub(in crate::crdt) cid: Cid,
    pub(in crate::crdt) number: u64,
    pub(in crate::crdt) block: &'a [u8],
    pub(in crate::crdt) delta: &'a Delta,
}

impl Step<'_, '_> {
    /// The number of a node, if it is here.
    pub(super) fn number_of(&mut self, multihash: &[u8]) -> Result<Option<u64>, StoreError> {
        Ok(self.pins.draft.get(Table::CrdtIndex, multihash)?.map(|row| number(&row)))
    }

    /// Stores a new node, and reads it.
    pub(super) fn add_node(
        &mut self,
        cid: Cid,
        block: &[u8],
        delta: &Delta,
        news: &mut News,
    ) -> Result<(), StoreError> {
        let (number, multihash, draft) = (self.bridge.state.next_node, cid.hash().to_bytes(), &mut self.pins.draft);
        self.bridge.state.next_node += 1;
        draft.set(Table::CrdtIndex, &multihash, Some([&number.to_be_bytes()[..], &[1]].concat()));
        draft.set(Table::CrdtNodes, &number.to_be_bytes(), Some(multihash.clone()));
        draft.set(Table::CrdtBlocks, &number.to_be_bytes(), Some(blocks::pack(block)));
        if delta.stamp.as_ref().is_none_or(|stamp| !stamp.is_cleanup) {
            for tombstones in delta.tombstones.chunk_by(|a, b| a.key == b.key) {
                self.read_tombstones(tombstones, is_of_bridge(delta), news)?;
            }
        }
        self.read_elements(&Stored { cid, number, block, delta }, news, |step, key| {
            Ok(step.pins.draft.get(Table::CrdtTombs, &[&multihash, key].concat())?.is_none())
        })
    }

    /// `is_living` says whether the node's element of a sort key has no tombstone.
    pub(in crate::crdt) fn read_elements(
        &mut self,
        node: &Stored<'_>,
        news: &mut News,
        is_living: impl Fn(&mut Self, &[u8]) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let (delta, (first, dots)) = (node.delta, dots_of(node.block, node.delta));
        self.note_node(node);
        // A stamped node counts even without elements, which keeps the range of its author whole.
        let has_dots = !is_of_bridge(delta) && (delta.stamp.is_some() || !delta.elements.is_empty());
        let is_new = has_dots && !self.pins.has_seen_all(&dots)?;
        news.seen.extend(is_new.then_some(dots));
        let mut keys = BTreeSet::new();
        let mut last: Vec<_> = delta.elements.iter().enumerate().rev().filter(|(_, e)| keys.insert(&e.key)).collect();
        while let Some((position, element)) = last.pop() {
            let Some(cid) = cid_of_key(&element.key) else { continue };
            let (row, removed) = carried(cid, element).unwrap_or_else(|| {
                let (dot, value) =
                    (Dot { counter: first.counter + position as u64, ..first }, value_of(cid, &element.value));
                (Row(vec![Addition { dot, height: delta.priority, owner: Some(Owner::SHARED), value }]), Vec::new())
            });
            let key = Bytes::from(cid.sort_key());
            let (change, _) = news.changes.of(&key);
            if is_living(self, &key)? {
                self.note_living(&key, node, element, &row, &removed)?;
                row.0.into_iter().for_each(|addition| change.added.insert(addition));
            } else {
                let spared = of_roots(&row.0);
                change.removed.extend(row.dots().filter(|dot| !spared.contains(dot)));
            }
            change.removed.extend(removed);
            news.unlogged.extend(is_new.then_some(key));
        }
        Ok(())
    }

    /// Applies the news. What the reference and earlier versions have changed becomes an update, if `may_log`.
    pub(in crate::crdt) fn apply(&mut self, news: News, may_log: bool) -> Result<(), StoreError> {
        let News { changes, seen, unlogged } = news;
        self.pins.touched.extend(changes.list.iter().map(|change| change.key.clone()));
        if !may_log {
            return self.pins.learn(&changes.list, &seen);
        }
        let (mut logged, known): (Vec<_>, Vec<_>) = changes.list.into_iter().partition(|c| unlogged.contains(&c.key));
        self.pins.learn(&known, &[])?;
        // As in an edit, a removal comes with what is left.
        for change in logged.iter_mut().filter(|change| !change.removed.is_empty()) {
            self.pins.apply(change)?;
            self.pins.row(&change.key)?.0.into_iter().for_each(|addition| change.added.insert(addition));
        }
        self.pins.write(logged, seen)
    }

    fn note_node(&mut self, Stored { cid, delta, .. }: &Stored<'_>) {
        let state = &mut self.bridge.state;
        state.entries += (1 + delta.elements.len() + delta.tombstones.len()) as u64;
        let Some(stamp) = &delta.stamp else { return };
        state.generation = state.generation.max(stamp.generation);
        if stamp.seal.is_some() {
            self.bridge.seals.insert(*cid, false);
            self.pins.draft.batch.put(Table::CrdtMeta, [PREFIX_SEAL, &cid.to_bytes()].concat(), Vec::new());
        }
    }

    fn note_living(
        &mut self,
        key: &Bytes,
        node: &Stored<'_>,
        element: &Element,
        row: &Row,
        removed: &[Dot],
    ) -> Result<(), StoreError> {
        let (shown, removed) = (self.shown_mut(key)?, BTreeSet::from_iter(removed));
        if !removed.is_empty() {
            shown.elements.iter_mut().for_each(|living| living.dots.retain(|dot| !removed.contains(dot)));
        }
        shown.elements.push(Living {
            node: node.number,
            height: node.delta.priority,
            generation: node.delta.stamp.as_ref().map(|stamp| stamp.generation),
            value_hash: xxh3_64(&element.value),
            dots: row.dots().collect(),
        });
        Ok(())
    }

    /// Reads tombstones of the same key.
    fn read_tombstones(&mut self, tombstones: &[Element], is_logged: bool, news: &mut News) -> Result<(), StoreError> {
        let Some(cid) = tombstones.first().and_then(|first| cid_of_key(&first.key)) else { return Ok(()) };
        let (key, mut nodes) = (Bytes::from(cid.sort_key()), BTreeSet::new());
        for multihash in tombstones.iter().filter_map(|tombstone| multihash_of_block_key(&tombstone.id)) {
            match self.number_of(&multihash)? {
                Some(node) => drop(nodes.insert(node)),
                None => self.pins.draft.set(Table::CrdtTombs, &[&multihash, &key[..]].concat(), Some(Vec::new())),
            }
        }
        let row = self.pins.row(&key)?;
        let ended: Vec<_> =
            self.shown_mut(&key)?.elements.extract_if(.., |living| nodes.contains(&living.node)).collect();
        for Living { mut dots, .. } in ended {
            if !is_logged {
                let spared = &of_roots(&row.0) | &of_roots(&news.changes.of(&key).0.added.0);
                dots.retain(|dot| !spared.contains(dot));
            }
            for &dot in dots.iter().filter(|_| !is_logged) {
                if row.contains(dot) || !self.pins.has_seen(&key, dot)? {
                    news.unlogged.insert(key.clone());
                }
            }
            news.changes.of(&key).0.removed.extend(dots);
        }
        Ok(())
    }
}

/// The requests of sharded content for a part, and their placement. The reference unpins the shards of a root also if another
/// root lists them, so these end with their own root instead.
fn of_roots(additions: &[Addition]) -> BTreeSet<Dot> {
    let is_of_root = |addition: &Addition| addition.owner.as_ref().is_some_and(|owner| owner.as_sharded().is_some());
    let is_part = additions.iter().any(is_of_root);
    additions.iter().filter(|it| is_part && (is_of_root(it) || it.owner.is_none())).map(|it| it.dot).collect()
}

/// What the node of a bridge says is in updates already.
fn is_of_bridge(delta: &Delta) -> bool {
    delta.stamp.as_ref().is_some_and(|stamp| stamp.catches_up.is_some())
}
