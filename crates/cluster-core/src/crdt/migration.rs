//! Converts the layouts 1 to 3, in which the DAG was the pinset. The DAG becomes that of the bridge, and its nodes are
//! read once more, so all peers give an addition the same dot. Each batch stores the position.
//!
//! ```text
//! crdt_elements  sort key → [0, 0 if packed] │ height │ number of adders │ each adder's node number │ value  (varints)
//! node number    25 bits generation │ 3 bits role │ 36 bits serial number
//! crdt_meta      "next" → the next serial number   "generation" → 1 generation │ 2 floor
//!                "seen", "seen-late" → the forgotten nodes, in the form of a seal
//! ```

use super::bridge::delta::{Node, cid_of};
use super::bridge::roster::Roster;
use super::bridge::stamp::sealed_dots;
use super::bridge::{self, Bridge, Mode, News, Stored, blocks};
use super::draft::{PAGE_BYTES, all, number, page, read};
use super::keys::{KEY_MIGRATION, KEY_VERSION, PREFIX_PLACEMENT, PREFIX_ROSTER, VERSION, VERSION_REMOVING};
use super::set::message::Change;
use super::set::{Addition, Author, Dot, HEIGHT_MAX, Row, Set, Space, Step, value_of};
use super::{ReplicaError, Settings, stored};
use bytes::Bytes;
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table};
use cluster_types::{Cid, Owner};
use prost::Message;
use std::ops::{Bound, ControlFlow};
use std::time::Duration;
use unsigned_varint::decode;

/// The role of a node that arrived after its generation was forgotten, and was not applied.
const STUB: u64 = 4;
/// What the two new rows of an addition take, next to their keys and its value.
const ADDITION_BYTES: usize = 80;

/// A conversion that is under way.
#[derive(Debug)]
pub struct Migration {
    set: Set,
    bridge: Bridge,
    /// `None` before the first batch.
    at: Option<Position>,
    is_done: bool,
}

#[derive(Clone, Message)]
struct Position {
    /// First the nodes are read; then the old rows are deleted.
    #[prost(bool, tag = "1")]
    has_read_nodes: bool,
    #[prost(bytes = "bytes", tag = "2")]
    after: Bytes,
    /// The number of pins, and of deleted rows.
    #[prost(uint64, tag = "3")]
    pins: u64,
    #[prost(uint64, tag = "4")]
    deleted: u64,
}

#[derive(Message)]
struct Generations {
    #[prost(uint32, tag = "1")]
    generation: u32,
    #[prost(uint32, tag = "2")]
    floor: u32,
}

/// Whether the store has an earlier layout, or is converted only in part.
///
/// # Errors
/// When it cannot be read, has an unknown layout, or was removed or imported in part.
pub fn is_needed(store: &dyn DatastoreRead) -> Result<bool, ReplicaError> {
    match store.get(Table::CrdtMeta, KEY_VERSION)?.map(|row| row.first().copied().unwrap_or(u8::MAX)) {
        None => Ok(false),
        Some(VERSION_REMOVING) => Err(ReplicaError::Removing),
        Some(1..VERSION) => Ok(true),
        Some(VERSION) => Ok(store.get(Table::CrdtMeta, KEY_MIGRATION)?.is_some()),
        Some(other) => Err(ReplicaError::UnknownVersion(other)),
    }
}

impl Migration {
    /// Begins the conversion, or continues it. `None` if the store needs none.
    ///
    /// # Errors
    /// As [`is_needed`].
    pub fn open(store: &dyn DatastoreRead, settings: Settings) -> Result<Option<Self>, ReplicaError> {
        if !is_needed(store)? {
            return Ok(None);
        }
        Ok(Some(Self {
            set: Set::load(store, Space::Pins, settings, Author::default())?,
            bridge: Bridge::load(store, settings, Author::default(), Duration::ZERO)?,
            at: read(store, KEY_MIGRATION)?,
            is_done: false,
        }))
    }

    /// Checks the old rows, and returns the free space that the conversion needs; 0 if it has begun already.
    ///
    /// # Errors
    /// When the store cannot be read, or rows have vanished: they would count as removed.
    pub fn check(&self, store: &dyn DatastoreRead) -> Result<u64, StoreError> {
        if self.at.is_some() {
            return Ok(0);
        }
        let (mut bytes, mut pins, expected) = (0, 0, stored::pin_count(store)?);
        store.scan(Table::CrdtElements, Bound::Unbounded, Bound::Excluded(&[0xff]), &mut |key, row| {
            if let Some((_, adders, value)) = read_row(row) {
                bytes += (2 * key.len() + adders.len() * (value.len() + ADDITION_BYTES)) as u64;
                pins += 1;
            }
            ControlFlow::Continue(())
        })?;
        if pins < expected {
            return Err(StoreError::Corrupt(format!(
                "the pinset has only {pins} of its {expected} pins, and was not converted. Export it with the earlier \
                 version, and run `state cleanup` or `state import` with this one"
            )));
        }
        Ok(bytes)
    }

    /// How much of the work is done, from 0 to 100.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let without_position = if self.is_done { 100 } else { 0 };
        self.at
            .as_ref()
            .map_or(without_position, |at| ((75 * self.set.totals.pins + 25 * at.deleted) / at.pins.max(1)).min(100))
    }

    /// Returns the next batch, which must be written before the next call. `None`: the conversion is complete.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn next(&mut self, store: &dyn DatastoreRead) -> Result<Option<Batch>, StoreError> {
        if self.is_done {
            return Ok(None);
        }
        let mut pins = Step::offline(&mut self.set, store);
        let mut step = bridge::Step::begin(&mut self.bridge, &mut pins);
        self.at = match self.at.take() {
            None => Some(begin(&mut step)?),
            Some(at) if at.has_read_nodes => delete_rows(&mut step, at)?,
            Some(at) => Some(read_nodes(&mut step, at)?),
        };
        self.is_done = self.at.is_none();
        step.pins.draft.set(Table::CrdtMeta, KEY_MIGRATION, self.at.as_ref().map(Position::encode_to_vec));
        step.end(false)?;
        Ok(Some(pins.end().0))
    }
}

fn begin(step: &mut bridge::Step<'_, '_>) -> Result<Position, StoreError> {
    let (store, batch, state) = (step.pins.draft.store, &mut step.pins.draft.batch, &mut step.bridge.state);
    let Generations { generation, floor } = read(store, b"generation")?.unwrap_or_default();
    state.set_mode(Mode::Open);
    (state.generation, state.floor, state.sweep) = (generation, floor, Some(Bytes::new()));
    state.next_node = number(&store.get(Table::CrdtMeta, b"next")?.unwrap_or_default());
    if store.get(Table::CrdtMeta, PREFIX_ROSTER)?.is_none() {
        Roster::put_incomplete(0, batch);
    }
    // The pins are counted again. "u" began the marks of nodes.
    for prefix in [PREFIX_PLACEMENT, b"u"] {
        all(store, prefix)?.into_iter().for_each(|(key, _)| batch.delete(Table::CrdtMeta, [prefix, &key].concat()));
    }
    ["generation", "next", "size", "placed"].into_iter().for_each(|key| batch.delete(Table::CrdtMeta, key));
    step.pins.count_trims(floor);
    Ok(Position { pins: std::mem::take(&mut step.pins.set.totals).pins, ..Position::default() })
}

fn read_nodes(step: &mut bridge::Step<'_, '_>, mut at: Position) -> Result<Position, StoreError> {
    let (store, mut news, mut bytes) = (step.pins.draft.store, News::default(), 0);
    let page = page(store, (Table::CrdtNodes, &[]), &at.after, step.pins.set.settings.page_rows)?;
    if page.rows.is_empty() {
        // Only now: the additions of these nodes that are still in the old rows stay, until the bridge applies the seal.
        for key in [&b"seen"[..], b"seen-late"] {
            let dots = sealed_dots(&store.get(Table::CrdtMeta, key)?.unwrap_or_default());
            step.pins.learn(&[], &dots)?;
            step.pins.draft.batch.delete(Table::CrdtMeta, key);
        }
        return Ok(Position { has_read_nodes: true, after: Bytes::new(), ..at });
    }
    for (key, _) in page.rows {
        if bytes >= PAGE_BYTES {
            break;
        }
        bytes += read_node(step, number(&key), &mut news)?;
        at.after = key;
    }
    step.apply(news, false)?;
    Ok(at)
}

/// Returns the size of its block. The pins of a node that cannot be read are taken from their rows later.
fn read_node(step: &mut bridge::Step<'_, '_>, number: u64, news: &mut News) -> Result<usize, StoreError> {
    let store = step.pins.draft.store;
    let block = match blocks::by_number(store, number) {
        Err(StoreError::Corrupt(_)) => Bytes::new(),
        read => read?.unwrap_or_default(),
    };
    let is_applied = |node: &Node| (number >> 36) % 8 != STUB && node.delta.priority <= HEIGHT_MAX;
    let Some(Node { delta, .. }) = Node::decode(&block).ok().filter(is_applied) else { return Ok(block.len()) };
    let cid = cid_of(&block);
    if delta.stamp.as_ref().is_some_and(|stamp| stamp.generation < step.bridge.state.floor) {
        step.set_head(cid, None); // Nodes below it may be deleted already.
    }
    step.read_elements(&Stored { cid, number, block: &block, delta: &delta }, news, |_, key| {
        let row = store.get(Table::CrdtElements, key)?.unwrap_or_default();
        Ok(read_row(&row).is_some_and(|(_, adders, _)| adders.contains(&number)))
    })?;
    Ok(block.len())
}

/// Returns `None` when no old row is left.
fn delete_rows(step: &mut bridge::Step<'_, '_>, mut at: Position) -> Result<Option<Position>, StoreError> {
    let store = step.pins.draft.store;
    let page = page(store, (Table::CrdtElements, &[]), &at.after, step.pins.set.settings.page_rows)?;
    if page.rows.is_empty() {
        step.pins.write_state();
        return Ok(None);
    }
    for (key, row) in page.rows {
        if let (Ok(cid), Some((height, adders, value))) = (Cid::from_sort_key(&key), read_row(&row))
            && step.shown_elements(&key)? < adders.len()
        {
            let (value, height) = (value_of(cid, value), height.min(HEIGHT_MAX));
            let dot = Dot { author: Author::of([&key[..], &value, &height.to_be_bytes()]), counter: 0 };
            let added = Row(vec![Addition { dot, height, owner: Some(Owner::SHARED), value }]);
            step.pins.apply(&Change { key: key.clone(), added, ..Change::default() })?;
        }
        step.pins.draft.batch.delete(Table::CrdtElements, key.clone());
        (at.after, at.deleted) = (key, at.deleted + 1);
    }
    Ok(Some(at))
}

/// The height, the adders and the value of an old row.
fn read_row(row: &[u8]) -> Option<(u64, Vec<u64>, &[u8])> {
    let (height, rest) = decode::u64(row.strip_prefix(&[0, 0]).unwrap_or(row)).ok()?;
    let (count, mut rest) = decode::u64(rest).ok()?;
    let mut adders = Vec::new();
    for _ in 0..count {
        let adder;
        (adder, rest) = decode::u64(rest).ok()?;
        adders.push(adder);
    }
    Some((height, adders, rest))
}
