//! Merges deltas into an observed-remove set, in which additions win over concurrent removals. Each key has one value:
//! that of the highest node, or the greatest bytes if heights are equal.
//!
//! As in go-ds-crdt 0.6.8, `set.go`: tombstones are applied before elements. Each element of a delta is compared with
//! the state before that delta; if a delta contains a key twice, the later element counts. Elements whose key is too
//! long for the store are left out. The reference stores them but never lists them, because no CID is that long.
//!
//! A copy stands for the additions of its key in earlier generations, its originals. When these are all removed, the
//! merge removes the copy too, and the other way round. Its caller publishes tombstones for that. Likewise, a late
//! addition is removed with its first origin. So the set stays the one that go-ds-crdt computes from the same nodes.

mod additions;
mod conflicts;
mod copies;

pub use self::additions::Addition;

use self::additions::Decoded;
use super::blocks;
use super::delta::{Delta, Element, Identity, Node};
use super::keys::{NodeNumber, ROW_KEY_BYTES_MAX, Role, generation_of, has_role, is_change, node_number};
use super::keys::{Row, cid_of_row_key, is_pin, multihash_of_block_key, row_key, split_at_generation, tomb_key};
use super::seen::fingerprint;
use super::stamp::{Generation, Purpose};
use crate::pinset::derived::Hook;
use crate::pinset::totals::Changed;
use bytes::Bytes;
use cluster_types::Cid;
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table};
use std::collections::{BTreeMap, BTreeSet};

/// How far the history is compacted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Floor {
    /// The generations before this one are forgotten, or being forgotten.
    pub generation: Generation,
    /// Whether a removal may drop their additions that it meets.
    pub drops: bool,
}

/// A change of the pinset that a merge has caused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetChange {
    /// The element has a new value.
    Put {
        /// Its row key.
        key: Vec<u8>,
        /// The new value.
        value: Vec<u8>,
    },
    /// The element was removed.
    Removed {
        /// Its row key.
        key: Vec<u8>,
    },
}

/// A merge in progress. It reads the store together with its own changes, and results in a batch.
pub struct Merge<'a> {
    store: &'a dyn DatastoreRead,
    rows: BTreeMap<Vec<u8>, Option<Row>>,
    tombs: BTreeMap<Vec<u8>, Generation>,
    /// Stored tombstones that do not count, unless they are in `tombs`.
    void_tombs: Vec<Vec<u8>>,
    conflicts: BTreeMap<Vec<u8>, Generation>,
    numbers: BTreeMap<Vec<u8>, (NodeNumber, bool)>,
    blocks: BTreeMap<NodeNumber, Vec<u8>>,
    next_number: NodeNumber,
    hook: Hook,
    /// The rows that the hook has derived so far.
    derived: Batch,
    floor: Floor,
    /// By key, the tombstones for copies whose originals are removed, and for originals whose copy is.
    implied: BTreeMap<String, Vec<Element>>,
    /// The nodes that were read, and the bytes of their blocks.
    decoded: BTreeMap<NodeNumber, Decoded>,
    decoded_bytes: usize,
}

impl std::fmt::Debug for Merge<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Merge").field("rows", &self.rows.len()).finish_non_exhaustive()
    }
}

impl<'a> Merge<'a> {
    /// Begins a merge on top of what the store contains.
    #[must_use]
    pub fn new(store: &'a dyn DatastoreRead, next_number: NodeNumber, hook: Hook, floor: Floor) -> Self {
        Self {
            store,
            rows: BTreeMap::new(),
            tombs: BTreeMap::new(),
            void_tombs: Vec::new(),
            conflicts: BTreeMap::new(),
            numbers: BTreeMap::new(),
            blocks: BTreeMap::new(),
            next_number,
            hook,
            derived: Batch::new(),
            floor,
            implied: BTreeMap::new(),
            decoded: BTreeMap::new(),
            decoded_bytes: 0,
        }
    }

    /// The serial number that the next new node gets.
    #[must_use]
    pub fn next_number(&self) -> NodeNumber {
        self.next_number
    }

    /// Returns the number of a node, and whether the node has been processed. `None` if the node is not known.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn number_of(&mut self, multihash: &[u8]) -> Result<Option<(NodeNumber, bool)>, StoreError> {
        if let Some(known) = self.numbers.get(multihash) {
            return Ok(Some(*known));
        }
        let row = self.store.get(Table::CrdtIndex, multihash)?;
        Ok(row.and_then(|row| {
            let (number, flag) = row.split_first_chunk::<8>()?;
            Some((NodeNumber::from_be_bytes(*number), flag == [1]))
        }))
    }

    /// Merges a node: its block, its number and its changes. Returns its number, and the changes of the pinset, in
    /// order.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn node(
        &mut self,
        multihash: &[u8],
        block: Vec<u8>,
        delta: &Delta,
        (generation, role): (Generation, Role),
    ) -> Result<(NodeNumber, Vec<SetChange>), StoreError> {
        let number = match self.number_of(multihash)? {
            Some((number, _)) => number,
            None => {
                self.next_number += 1;
                node_number(generation, role, self.next_number - 1)
            }
        };
        self.numbers.insert(multihash.to_vec(), (number, true));
        self.blocks.insert(number, block);
        let mut changes = Vec::new();
        self.tombstones(delta, generation, &mut changes)?;
        self.elements(multihash, number, delta, &mut changes)?;
        Ok((number, changes))
    }

    /// Changes the number of a merged node from `old` to `new`. The caller deletes the rows of the old number.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn renumber(
        &mut self,
        multihash: &[u8],
        block: Vec<u8>,
        delta: &Delta,
        (old, new): (NodeNumber, NodeNumber),
    ) -> Result<(), StoreError> {
        self.numbers.insert(multihash.to_vec(), (new, true));
        self.blocks.insert(new, block);
        for key in delta.elements.iter().map(|element| row_key(&element.key)) {
            if let Some(mut row) = self.row(&key)?
                && let Ok(at) = row.adders.binary_search(&old)
            {
                row.adders[at] = new;
                row.adders.sort_unstable();
                self.rows.insert(key, Some(row));
            }
        }
        let is_cleanup = delta.stamp.as_ref().is_some_and(|stamp| stamp.purpose == Purpose::Cleanup);
        for (multihash, key) in delta.tombstones.iter().filter_map(target) {
            let tomb = tomb_key(&multihash, &key);
            let stored = self.store.get(Table::CrdtTombs, &tomb)?;
            if is_cleanup {
                // It would remove the repetitions of its addition. If a real removal has the same row, that gives it a
                // generation.
                self.void_tombs.extend(stored.filter(Bytes::is_empty).map(|_| tomb));
            } else if stored.is_some() || self.number_of(&multihash)?.is_none() {
                let generation = self.tombs.entry(tomb).or_default();
                *generation = generation_of(new).max(*generation);
            }
        }
        Ok(())
    }

    /// Takes the tombstones that follow from those that were merged, by key. They must be published with this merge.
    pub fn take_implied(&mut self) -> BTreeMap<String, Vec<Element>> {
        std::mem::take(&mut self.implied)
    }

    /// Returns the height of the node whose value an element has. `None` if there is no such element.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn height_of(&self, text: &str) -> Result<Option<u64>, StoreError> {
        Ok(self.row(&row_key(text))?.map(|row| row.priority))
    }

    /// Returns the tombstones that remove an element: one for each node that added it, as far as the store knows.
    ///
    /// The origins of a late addition get one too. One for an addition of an earlier generation than `written` has its
    /// [identity](Element::removed), because this peer may forget the addition before it learns of its copy.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn tombstones_for(&mut self, text: &str, written: Generation) -> Result<Vec<Element>, StoreError> {
        let Some(row) = self.row(&row_key(text))? else { return Ok(Vec::new()) };
        let (old, new) = split_at_generation(&row.adders, written);
        // Of several additions, a later compaction may copy others than this one has.
        let has_copy = old.len() == 1 && new.iter().any(|adder| has_role(*adder, Role::CheckedCopy));
        let mut tombstones = Vec::with_capacity(row.adders.len());
        // Newest first, as in the recorded history of the reference. Readers do not depend on the order.
        for &adder in row.adders.iter().rev() {
            let removed = match generation_of(adder) < written && !has_copy {
                true if row.adders.len() == 1 && is_change(adder) => {
                    Some(Identity { value: fingerprint(&row.value), change_height: row.priority })
                }
                true => self.identity_of(adder, text)?,
                false => None,
            };
            tombstones.extend(self.tombstone_of(adder, text)?.map(|tombstone| tombstone.with_removed(removed)));
            tombstones.extend(self.origins_of(adder, text)?.iter().map(|origin| Element::tombstone(text, origin)));
        }
        Ok(tombstones)
    }

    /// Returns the tombstones that remove these additions of an element.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn tombstones_of(&self, adders: &[NodeNumber], text: &str) -> Result<Vec<Element>, StoreError> {
        adders.iter().rev().filter_map(|adder| self.tombstone_of(*adder, text).transpose()).collect()
    }

    /// Returns the multihash of a node.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn multihash_of(&self, number: NodeNumber) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some((multihash, _)) = self.numbers.iter().find(|(_, (n, _))| *n == number) {
            return Ok(Some(multihash.clone()));
        }
        Ok(self.store.get(Table::CrdtNodes, &number.to_be_bytes())?.map(|bytes| bytes.to_vec()))
    }

    /// Returns the row of an element.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn row(&self, key: &[u8]) -> Result<Option<Row>, StoreError> {
        if !is_storable(key) {
            return Ok(None);
        }
        if let Some(row) = self.rows.get(key) {
            return Ok(row.clone());
        }
        self.store.get(Table::CrdtElements, key)?.map(|bytes| read_row(key, &bytes)).transpose()
    }

    /// Takes the stored row of an element that is about to get an addition, so that it need not be read again.
    pub fn expect_addition(&mut self, key: Vec<u8>, stored: Option<Row>) {
        self.rows.entry(key).or_insert(stored);
    }

    fn tombstone_of(&self, adder: NodeNumber, text: &str) -> Result<Option<Element>, StoreError> {
        Ok(self.multihash_of(adder)?.map(|multihash| Element::tombstone(text, &multihash)))
    }

    /// Adds tombstones for these additions to those that the caller must publish.
    fn imply_removal(&mut self, adders: &[NodeNumber], text: &str) -> Result<(), StoreError> {
        let tombstones = self.tombstones_of(adders, text)?;
        self.implied.entry(text.to_owned()).or_default().extend(tombstones);
        Ok(())
    }

    fn set_row(&mut self, key: Vec<u8>, before: Option<&[u8]>, row: Option<Row>) {
        if is_pin(&key) {
            self.hook.changed(&key, before, row.as_ref().map(|row| row.value.as_slice()), &mut self.derived);
        }
        self.rows.insert(key, row);
    }

    fn tombstones(
        &mut self,
        delta: &Delta,
        generation: Generation,
        changes: &mut Vec<SetChange>,
    ) -> Result<(), StoreError> {
        let mut by_key: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>> = BTreeMap::new();
        let mut order = Vec::new();
        for tomb in &delta.tombstones {
            let Some((multihash, key)) = target(tomb) else { continue };
            if !by_key.contains_key(&key) {
                order.push((key.clone(), tomb.key.clone()));
            }
            by_key.entry(key).or_default().insert(multihash);
        }
        for (key, text) in order {
            let (nodes, mut gone) = (by_key.remove(&key).unwrap_or_default(), BTreeSet::new());
            for multihash in &nodes {
                let merged = self.number_of(multihash)?.filter(|(_, is_processed)| *is_processed);
                gone.extend(merged.map(|(number, _)| number));
                // No node is merged twice, but its additions may be repeated once its generation is forgotten.
                let is_current =
                    |(number, _)| !has_role(number, Role::Stub) && generation_of(number) >= self.floor.generation;
                if !merged.is_some_and(is_current) {
                    self.tombs.insert(tomb_key(multihash, &key), generation);
                }
            }
            changes.extend(self.remove(key, &text, &nodes, gone)?);
        }
        Ok(())
    }

    fn is_origin_removed(&self, late: &Element, key: &[u8]) -> Result<bool, StoreError> {
        late.origins().first().map_or(Ok(false), |origin| self.has_tomb(&tomb_key(origin, key)))
    }

    fn has_tomb(&self, tomb: &[u8]) -> Result<bool, StoreError> {
        Ok(self.tombs.contains_key(tomb) || self.store.get(Table::CrdtTombs, tomb)?.is_some())
    }

    fn remove(
        &mut self,
        key: Vec<u8>,
        text: &str,
        nodes: &BTreeSet<Vec<u8>>,
        mut gone: BTreeSet<NodeNumber>,
    ) -> Result<Option<SetChange>, StoreError> {
        let Some(mut row) = self.row(&key)? else { return Ok(None) };
        for &adder in &row.adders {
            if self.origins_of(adder, text)?.first().is_some_and(|origin| nodes.contains(origin)) && gone.insert(adder)
            {
                self.imply_removal(&[adder], text)?;
            }
        }
        if !row.adders.iter().any(|adder| gone.contains(adder)) {
            return Ok(None);
        }
        let removed: Vec<_> = row.adders.iter().copied().filter(|adder| gone.contains(adder)).collect();
        let Floor { generation: floor, drops } = self.floor;
        row.adders.retain(|adder| !gone.contains(adder) && (!drops || generation_of(*adder) >= floor));
        for adder in removed.into_iter().rev() {
            self.remove_earlier(adder, text, &mut row)?;
        }
        self.set_winner(key, text, row).map(Some)
    }

    /// Drops additions of an element, which has this row in the store. Returns the change if its value differs
    /// afterwards.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn forget(
        &mut self,
        (key, text): (Vec<u8>, &str),
        stored: Row,
        gone: &[NodeNumber],
    ) -> Result<Option<SetChange>, StoreError> {
        let Some(mut row) = self.rows.get(&key).cloned().unwrap_or(Some(stored)) else { return Ok(None) };
        row.adders.retain(|adder| !gone.contains(adder));
        let before = row.value.clone();
        let change = self.set_winner(key, text, row)?;
        Ok(Some(change).filter(|change| !matches!(change, SetChange::Put { value, .. } if *value == before)))
    }

    /// Stores a row that has lost additions, with the value of those that remain.
    fn set_winner(&mut self, key: Vec<u8>, text: &str, mut row: Row) -> Result<SetChange, StoreError> {
        // The oldest first: a copy can be the original of a later one.
        for adder in row.adders.clone() {
            if self.is_dead_copy(adder, &row.adders, text)? {
                row.adders.retain(|other| *other != adder);
                self.imply_removal(&[adder], text)?;
            }
        }
        let Some((priority, value)) = self.best_of(&row.adders, text)? else {
            self.set_row(key.clone(), Some(&row.value), None);
            return Ok(SetChange::Removed { key });
        };
        self.set_row(key.clone(), Some(&row.value), Some(Row { priority, value: value.clone(), adders: row.adders }));
        Ok(SetChange::Put { key, value })
    }

    fn elements(
        &mut self,
        multihash: &[u8],
        number: NodeNumber,
        delta: &Delta,
        changes: &mut Vec<SetChange>,
    ) -> Result<(), StoreError> {
        // The winning values before this delta, for keys that it contains more than once.
        let mut before: BTreeMap<Vec<u8>, Option<(u64, Vec<u8>)>> = BTreeMap::new();
        for element in &delta.elements {
            let key = row_key(&element.key);
            if !is_storable(&key) {
                continue;
            }
            if self.has_tomb(&tomb_key(multihash, &key))? {
                if generation_of(number) >= self.floor.generation.max(1)
                    && let Some(mut row) = self.row(&key)?
                    && self.remove_earlier(number, &element.key, &mut row)?
                {
                    changes.push(self.set_winner(key, &element.key, row)?);
                }
                continue;
            }
            let row = self.row(&key)?;
            if self.is_dead_copy(number, row.as_ref().map_or(&[], |row| &row.adders), &element.key)?
                || has_role(number, Role::Late) && self.is_origin_removed(element, &key)?
            {
                self.imply_removal(&[number], &element.key)?;
                continue;
            }
            let existed = row.as_ref().map(|row| row.value.clone());
            let current =
                before.entry(key.clone()).or_insert_with(|| row.as_ref().map(|r| (r.priority, r.value.clone())));
            let wins =
                current.as_ref().is_none_or(|(priority, value)| (delta.priority, &element.value) > (*priority, value));
            let mut row = row.unwrap_or_default();
            if let Err(at) = row.adders.binary_search(&number) {
                row.adders.insert(at, number);
            }
            self.note_conflict(&key, &row, element, wins);
            if wins {
                row.priority = delta.priority;
                row.value.clone_from(&element.value);
                changes.push(SetChange::Put { key: key.clone(), value: element.value.clone() });
            }
            self.set_row(key, existed.as_deref(), Some(row));
        }
        Ok(())
    }

    /// All changes of this merge, as a batch, and the changes of the totals.
    #[must_use]
    pub fn into_batch(self) -> (Batch, Changed) {
        let mut batch = self.derived;
        let changed = self.hook.finish(&mut batch);
        for (multihash, (number, processed)) in self.numbers {
            put_number(&mut batch, multihash, number, processed);
        }
        for (number, block) in self.blocks {
            blocks::put(&mut batch, number, block);
        }
        for (key, row) in self.rows {
            match row.map(|row| row.encode(&key)) {
                Some(row) => batch.put(Table::CrdtElements, key, row),
                None => batch.delete(Table::CrdtElements, key),
            }
        }
        self.void_tombs.into_iter().for_each(|tomb| batch.delete(Table::CrdtTombs, tomb));
        for (tomb, generation) in self.tombs.into_iter().chain(self.conflicts) {
            let row = if generation == 0 { Vec::new() } else { generation.to_be_bytes().to_vec() };
            batch.put(Table::CrdtTombs, tomb, row);
        }
        (batch, changed)
    }
}

fn is_storable(key: &[u8]) -> bool {
    key.len() <= ROW_KEY_BYTES_MAX
}

/// The multihash of the node and the row key that a tombstone names. As in go-ds-crdt, one without a block key removes
/// nothing.
fn target(tombstone: &Element) -> Option<(Vec<u8>, Vec<u8>)> {
    multihash_of_block_key(&tombstone.id).zip(Some(row_key(&tombstone.key)).filter(|key| is_storable(key)))
}

pub(super) fn read_row(key: &[u8], bytes: &[u8]) -> Result<Row, StoreError> {
    Row::decode(key, bytes).ok_or_else(|| StoreError::Corrupt(format!("the row of {:?}", cid_of_row_key(key))))
}

pub(super) fn read_block(store: &dyn DatastoreRead, number: NodeNumber) -> Result<Bytes, StoreError> {
    blocks::by_number(store, number)?.ok_or_else(|| StoreError::Corrupt(format!("the block of node {number}")))
}

/// Decodes a block of the store, which was valid when it arrived.
pub(super) fn read_node(block: &[u8]) -> Result<Node, StoreError> {
    Node::decode(block).map_err(|error| StoreError::Corrupt(error.to_string()))
}

/// Adds the rows that translate between a node's multihash and its number.
pub(super) fn put_number(batch: &mut Batch, multihash: Vec<u8>, number: NodeNumber, processed: bool) {
    let index = [number.to_be_bytes().as_slice(), &[u8::from(processed)]].concat();
    batch.put(Table::CrdtNodes, number.to_be_bytes().to_vec(), multihash.clone());
    batch.put(Table::CrdtIndex, multihash, index);
}

/// The CID that a change is about. `None` if the element's key is not a CID.
#[must_use]
pub fn cid_of(change: &SetChange) -> Option<Cid> {
    match change {
        SetChange::Put { key, .. } | SetChange::Removed { key } => cid_of_row_key(key),
    }
}
