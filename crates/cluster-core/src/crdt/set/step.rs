//! One step of a set. All changes of rows and of the context go through here, and result in one batch.

use super::message::{Change, Message};
use super::{Author, Dot, Dots, Head, Row, Set, Space, checksum};
use crate::crdt::draft::{Draft, read};
use crate::crdt::keys::{KEY_VERSION, VERSION, part};
use crate::crdt::{Effect, stored};
use crate::pinset::derived::Hook;
use bytes::Bytes;
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table};
use cluster_types::{Cid, Time};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// A set, and what this step has changed.
pub(in crate::crdt) struct Step<'a> {
    pub(in crate::crdt) set: &'a mut Set,
    pub(in crate::crdt) draft: Draft<'a>,
    pub(in crate::crdt) now: Time,
    pub(in crate::crdt) effects: Vec<Effect>,
    /// The keys whose rows have changed.
    pub(in crate::crdt) touched: Vec<Bytes>,
    /// Whether this peer has written an update.
    pub(in crate::crdt) has_written: bool,
    /// Those of `touched` in which concurrent changes can have met.
    pub(super) unsettled: BTreeSet<Bytes>,
    /// The rows that were read of the own context and of that of a merge's source, each with its stored checksum.
    contexts: BTreeMap<(u8, Author), (Dots, u64)>,
    /// Begun with the first change of a pin.
    hook: Option<Hook>,
    pins: Vec<(Cid, Option<Vec<u8>>)>,
    head_before: Head,
}

impl<'a> Step<'a> {
    pub(in crate::crdt) fn begin(set: &'a mut Set, store: &'a dyn DatastoreRead, now: Time) -> Self {
        Self {
            head_before: set.head,
            set,
            draft: Draft::new(store),
            now,
            effects: Vec::new(),
            touched: Vec::new(),
            has_written: false,
            unsettled: BTreeSet::new(),
            contexts: BTreeMap::new(),
            hook: None,
            pins: Vec::new(),
        }
    }

    /// A step of a peer that is not running. It derives only the totals, and no indexes or events.
    pub(in crate::crdt) fn offline(set: &'a mut Set, store: &'a dyn DatastoreRead) -> Self {
        Self { hook: Some(Hook::default()), ..Self::begin(set, store, Time::default()) }
    }

    pub(in crate::crdt) fn row(&mut self, key: &[u8]) -> Result<Row, StoreError> {
        Row::read(&self.stored_row(key)?)
    }

    /// Inserts the additions that were never seen, and deletes the removed ones. Order and repetition do not matter.
    pub(in crate::crdt) fn apply(&mut self, change: &Change) -> Result<(), StoreError> {
        let stored = self.stored_row(&change.key)?;
        let before = Row::read(&stored)?;
        let mut row = before.clone();
        for &dot in &change.removed {
            self.context(part::CONTEXT, dot.author)?.insert(dot.counter, dot.counter);
            row.remove(dot);
        }
        for addition in &change.added.0 {
            self.set.head.height = self.set.head.height.max(addition.height);
            if !row.contains(addition.dot) && !self.has_seen(&change.key, addition.dot)? {
                row.insert(addition.clone());
            }
        }
        if row != before {
            self.write_row(&change.key, &stored, row.encode());
            self.derive(change, &before, &row)?;
        }
        Ok(())
    }

    /// Adds dots to the context. Those of their additions that are in no row count as removed from now on.
    pub(in crate::crdt) fn see(&mut self, dots: &Dots) -> Result<(), StoreError> {
        self.context(part::CONTEXT, dots.author).map(|seen| seen.extend(dots))
    }

    pub(in crate::crdt) fn has_seen_all(&mut self, dots: &Dots) -> Result<bool, StoreError> {
        Ok(self.context(part::CONTEXT, dots.author)?.covers(dots))
    }

    /// In the rows that a merge has passed, the context of its source counts too.
    pub(in crate::crdt) fn has_seen(&mut self, key: &[u8], dot: Dot) -> Result<bool, StoreError> {
        let is_merged = self.set.merge.as_ref().is_some_and(|merge| merge.has_passed(key));
        Ok(self.context(part::CONTEXT, dot.author)?.contains(dot.counter) || is_merged && self.source_has_seen(dot)?)
    }

    pub(super) fn source_has_seen(&mut self, dot: Dot) -> Result<bool, StoreError> {
        Ok(self.context(part::SOURCE_CONTEXT, dot.author)?.contains(dot.counter))
    }

    /// Writes the rows of the context that have changed, and brings its checksum up to date.
    pub(super) fn write_context(&mut self) {
        for ((part, author), (dots, sum)) in &mut self.contexts {
            let before = std::mem::replace(sum, sum_of_dots(dots));
            if *sum != before {
                self.set.head.context_sum = self.set.head.context_sum.wrapping_sub(before).wrapping_add(*sum);
                self.draft.batch.put(
                    Table::CrdtMeta,
                    self.set.space.key(*part, &author.to_bytes()),
                    dots.encode_to_vec(),
                );
            }
        }
    }

    /// Returns the batch, and the other effects.
    pub(in crate::crdt) fn end(mut self) -> (Batch, Vec<Effect>) {
        self.write_context();
        let (set, mut batch) = (self.set, self.draft.batch);
        if let Some(hook) = self.hook {
            let changed = hook.finish(&mut batch);
            set.totals.apply(&changed);
            stored::put_totals(&set.totals, changed.placements(), &mut batch);
        }
        if set.head != self.head_before {
            batch.put(Table::CrdtMeta, set.space.key(part::HEAD, &[]), set.head.encode_to_vec());
        }
        if self.head_before == Head::default() && !batch.is_empty() {
            batch.put(Table::CrdtMeta, KEY_VERSION, vec![VERSION]);
        }
        if !self.pins.is_empty() {
            self.effects.push(Effect::Changed(self.pins));
        }
        (batch, self.effects)
    }

    fn stored_row(&mut self, key: &[u8]) -> Result<Bytes, StoreError> {
        let (table, prefix) = self.set.space.rows();
        Ok(self.draft.get(table, &[prefix, key].concat())?.unwrap_or_default())
    }

    fn write_row(&mut self, key: &Bytes, before: &[u8], after: Vec<u8>) {
        let difference = checksum(key, &after).wrapping_sub(checksum(key, before));
        self.set.head.rows_sum = self.set.head.rows_sum.wrapping_add(difference);
        self.set.audit.note_change(key, difference);
        let (table, prefix) = self.set.space.rows();
        self.draft.set(table, &[prefix, key].concat(), Some(after).filter(|row| !row.is_empty()));
    }

    fn derive(&mut self, Change { key, by, .. }: &Change, before: &Row, after: &Row) -> Result<(), StoreError> {
        let (Space::Pins, Ok(cid)) = (self.set.space, Cid::from_sort_key(key)) else { return Ok(()) };
        self.touched.push(key.clone());
        if after.is_unsettled(cid) {
            self.unsettled.insert(key.clone());
        }
        if before.winners() != after.winners() && (before.has_request() || after.has_request()) {
            let hook = match &mut self.hook {
                Some(hook) => hook,
                none => none.insert(Hook::begin(self.draft.store)?),
            };
            let pin = after.stored_pin(cid);
            let [old, new] = [(before, before.stored_pin(cid)), (after, pin.clone())]
                .map(|(row, pin)| Some(row.with_requests(cid, pin?)));
            hook.changed(key, old.as_deref(), new.as_deref(), by, &mut self.draft.batch);
            self.pins.push((cid, pin));
        }
        Ok(())
    }

    fn context(&mut self, part: u8, author: Author) -> Result<&mut Dots, StoreError> {
        Ok(match self.contexts.entry((part, author)) {
            Entry::Occupied(known) => &mut known.into_mut().0,
            Entry::Vacant(unknown) => {
                let key = self.set.space.key(part, &author.to_bytes());
                let dots = read(self.draft.store, &key)?.unwrap_or_else(|| Dots::none(author));
                let sum = sum_of_dots(&dots);
                &mut unknown.insert((dots, sum)).0
            }
        })
    }
}

/// Collects one change for each key, so that nobody sees the states in between. Keys keep their order.
#[derive(Default)]
pub(in crate::crdt) struct Changes {
    pub(in crate::crdt) list: Vec<Change>,
    positions: BTreeMap<Bytes, usize>,
}

impl Changes {
    pub(super) fn get(&self, key: &Bytes) -> Option<&Change> {
        self.positions.get(key).map(|at| &self.list[*at])
    }

    /// The change of a key, and whether it is new.
    pub(in crate::crdt) fn of(&mut self, key: &Bytes) -> (&mut Change, bool) {
        let at = *self.positions.entry(key.clone()).or_insert(self.list.len());
        let is_new = at == self.list.len();
        self.list.extend(is_new.then(|| Change { key: key.clone(), ..Change::default() }));
        (&mut self.list[at], is_new)
    }
}

fn sum_of_dots(dots: &Dots) -> u64 {
    if dots.is_empty() { 0 } else { checksum(&[], &dots.encode_to_vec()) }
}
