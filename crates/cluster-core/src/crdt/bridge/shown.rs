//! What the DAG shows of a CID: its living elements, and the additions that each stands for.
//!
//! An element of the reference or of an earlier version is a shared request, named after its node. An element of a
//! bridge has the combined pin as its value, and carries the whole row with its dots. So it is no new addition.

use super::Step;
use super::delta::{Element, key_of_cid};
use crate::crdt::draft::{PAGE_BYTES, decode};
use crate::crdt::set::{Dot, Row, value_of};
use bytes::Bytes;
use cluster_types::Cid;
use cluster_types::store::{StoreError, Table};
use prost::Message;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

/// The most removals that an element carries: about 250 kB. The next one has the rest.
const REMOVED_MAX: usize = 10_000;

/// The living elements of a CID.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Shown {
    #[prost(message, repeated, tag = "1")]
    pub(super) elements: Vec<Living>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Living {
    #[prost(uint64, tag = "1")]
    pub(super) node: u64,
    #[prost(uint64, tag = "2")]
    pub(super) height: u64,
    /// `None` without a stamp.
    #[prost(uint32, optional, tag = "3")]
    pub(super) generation: Option<u32>,
    #[prost(fixed64, tag = "4")]
    pub(super) value_hash: u64,
    /// Without those whose removal another element carries.
    #[prost(message, repeated, tag = "5")]
    pub(super) dots: Vec<Dot>,
}

/// What an element of a bridge carries.
#[derive(Message)]
struct Carried {
    #[prost(bytes = "bytes", tag = "1")]
    row: Bytes,
    /// The position of an addition whose value is left out, because it is that of the element.
    #[prost(uint64, optional, tag = "2")]
    same: Option<u64>,
    /// Additions of earlier elements. With these, bridges agree even if only the DAG connects them.
    #[prost(message, repeated, tag = "3")]
    removed: Vec<Dot>,
}

impl Shown {
    /// Whether a reader of the DAG has this pin, and would remove all additions of the row by unpinning it. Earlier
    /// versions ignore the generations below `floor`.
    pub(super) fn shows(&self, row: &Row, pin: Option<&[u8]>, floor: u32) -> bool {
        let Some(hash) = pin.map(xxh3_64) else { return self.elements.is_empty() };
        let current = self.elements.iter().filter(|living| living.generation.is_none_or(|of| of >= floor));
        let top = current.clone().map(|living| living.height).max();
        let dots: BTreeSet<&Dot> = current.flat_map(|living| &living.dots).collect();
        self.elements.iter().all(|living| Some(living.height) < top || living.value_hash == hash)
            && row.dots().all(|dot| dots.contains(&dot))
    }

    /// The highest elements, and those with an addition of the row that all higher ones lack. A peer of the reference can
    /// have followed any of them until now.
    /// Its own elements do not say what it has seen, and count as replacing all below them.
    pub(super) fn current(&self, row: &Row) -> Vec<&Living> {
        let mut all = Vec::from_iter(&self.elements);
        all.sort_by_key(|living| Reverse(living.height));
        let mut current = Vec::<&Living>::new();
        let mut known = BTreeSet::<&Dot>::new();
        for level in all.chunk_by(|a, b| a.height == b.height) {
            let is_top = current.is_empty();
            let is_missed = |dot: &Dot| row.contains(*dot) && !known.contains(dot);
            current.extend(level.iter().filter(|living| is_top || living.dots.iter().any(is_missed)));
            if current.iter().any(|living| living.generation.is_none()) {
                break;
            }
            known.extend(level.iter().flat_map(|living| &living.dots));
        }
        current
    }

    /// The elements that show a row: one, unless the row is too large for a block.
    pub(super) fn elements_for(&self, cid: Cid, row: &Row, pin: &[u8]) -> Vec<Element> {
        let gone = self.elements.iter().flat_map(|living| &living.dots).filter(|dot| !row.contains(**dot));
        let removed: BTreeSet<Dot> = gone.copied().take(REMOVED_MAX).collect();
        let (mut parts, mut bytes) = (Vec::<Row>::new(), 0);
        for addition in &row.0 {
            let size = addition.value.len() + addition.owner.as_ref().map_or(0, |owner| owner.as_str().len()) + 32;
            bytes += size;
            match parts.last_mut() {
                Some(part) if bytes <= PAGE_BYTES => part.0.push(addition.clone()),
                _ => {
                    parts.push(Row(vec![addition.clone()]));
                    bytes = size;
                }
            }
        }
        let value = value_of(cid, pin);
        let element = |mut part: Row| {
            let same = part.0.iter().position(|addition| addition.value == value);
            same.into_iter().for_each(|at| part.0[at].value = Bytes::new());
            let removed = removed.iter().copied().filter(|_| part.has_request()).collect();
            let carried = Carried { row: part.encode().into(), same: same.map(|at| at as u64), removed };
            Element { carried: carried.encode_to_vec(), ..Element::addition(key_of_cid(&cid), pin.to_vec()) }
        };
        parts.into_iter().map(element).collect()
    }
}

/// The additions and the removals that an element carries, if it has valid ones.
pub(super) fn carried(cid: Cid, element: &Element) -> Option<(Row, Vec<Dot>)> {
    let Carried { row, same, removed } = Carried::decode(&element.carried[..]).ok()?;
    let mut row = Row::decode(&row).filter(|row| !row.0.is_empty())?;
    if let Some(at) = same {
        row.0.get_mut(usize::try_from(at).ok()?)?.value = value_of(cid, &element.value);
    }
    Some((row, removed))
}

impl Step<'_, '_> {
    pub(super) fn shown(&mut self, key: &[u8]) -> Result<Shown, StoreError> {
        match self.changed.get(key) {
            Some(changed) => Ok(changed.clone()),
            None => decode(self.pins.draft.get(Table::CrdtShown, key)?.unwrap_or_default()),
        }
    }

    /// The number of living elements of a sort key.
    pub(in crate::crdt) fn shown_elements(&mut self, key: &[u8]) -> Result<usize, StoreError> {
        Ok(self.shown(key)?.elements.len())
    }

    pub(super) fn shown_mut(&mut self, key: &Bytes) -> Result<&mut Shown, StoreError> {
        let stored = if self.changed.contains_key(key) { Shown::default() } else { self.shown(key)? };
        Ok(self.changed.entry(key.clone()).or_insert(stored))
    }
}
