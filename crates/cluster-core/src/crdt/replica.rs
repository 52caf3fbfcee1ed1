//! The replica as a state machine. Local changes become new nodes of the DAG. Heads that other peers announce are
//! followed down to nodes that are known here (a *walk*, see `walking`), and their deltas are merged. Each step returns
//! one batch to be written.
//!
//! As in go-ds-crdt 0.6.8, with one difference on disk: the blocks that a walk still needs are stored with each step,
//! so that it goes on after a crash. go-ds-crdt forgets them.
//!
//! The history is compacted in the same steps: `history` has its state, `copying` fills a new generation (`concurrent`
//! finds the additions that need a copy next to the winner's), `forgetting` removes the earlier ones, and `repeating`
//! saves the changes that have missed it. `revising` applies a second seal of the same generation.

mod builder;
mod concurrent;
mod copying;
mod forgetting;
mod history;
mod layers;
mod pages;
mod pending;
mod repeating;
mod revising;
mod stored;
mod walking;

pub use self::builder::Builder;
pub use self::history::{Decision, Lead, Progress};
pub use self::stored::{pin_count, pin_digest, placements, read_digest};

use self::history::{Durable, History};
use self::pending::Pending;
use self::stored::{counted_placements, number, read_totals, u64_of};
use self::walking::Repair;
use super::delta::{self, Delta, Element, Node};
use super::keys::{
    KEY_COUNT, KEY_DIGEST, KEY_NEXT, KEY_PLACED, KEY_VERSION, NodeNumber, PREFIX_HEAD, PREFIX_PLACEMENT, PREFIX_WANTED,
    Role, VERSION, VERSION_COMPACTED, VERSION_REMOVING, cid_of_row_key, key_of_cid,
};
use super::set::{Merge, SetChange};
use super::stamp::Purpose;
use crate::pinset::PIN_BYTES_MAX;
use crate::pinset::derived::Hook;
use crate::pinset::totals::{self, Totals};
use bytes::Bytes;
use cluster_types::store::{Batch, DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, PinsetDigest, Placement};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// A delta gets no more changes once it has this size, which it can exceed by one change. As in the reference: the
/// blocks of the DAG are sent by bitswap, which takes 2 MiB.
pub const DELTA_BYTES_MAX: usize = 1 << 20;

/// Maximum number of removals of one key in a delta. Each takes about 120 bytes.
const TOMBSTONES_MAX: usize = 4_000;

/// Maximum number of blocks that walks may wait for at a time.
const WANTED_MAX: usize = 100_000;

/// Blocks that are asked for at once when a walk goes on after a restart.
const BELOW_RESUMED: u32 = 64;

/// The highest height that a node may have: one node each microsecond for eight years. A node at the end of the number
/// range would leave no height for the nodes above it.
const PRIORITY_MAX: u64 = 1 << 48;

/// A change that is made here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalChange {
    /// Pin: the CID and its stored form.
    Put(Cid, Vec<u8>),
    /// Unpin.
    Remove(Cid),
}

/// An input of the replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Changes made at this peer, in order. They are put into as few deltas as possible.
    Local(Vec<LocalChange>),
    /// Another peer announced its heads.
    Heads(Vec<Cid>),
    /// Blocks have arrived, each checked against its CID, parents before children. Those that no walk wants are
    /// ignored.
    Blocks(Vec<(Cid, Bytes)>),
    /// No peer has sent this block for a long time.
    Missing(Cid),
    /// Announce the heads again that no other peer has announced since the last time.
    Rebroadcast,
    /// A new peer has connected and has received no announcement yet: announce all heads.
    Greet,
    /// Look for blocks that are missing below the heads. Each event does one part of that work
    /// ([`is_repairing`](Replica::is_repairing)).
    Repair,
    /// This is what the members allow now.
    Decided(Decision),
    /// Do one part of a compaction ([`is_compacting`](Replica::is_compacting)).
    Compact,
}

/// What the caller must do, in this order. An [`Effect::Write`] must be durable before local changes are acknowledged,
/// and before anything is announced or published. Blocks may be fetched earlier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Write this batch, as a whole.
    Write(Batch),
    /// The pinset changed.
    Changed(Vec<Change>),
    /// Announce these heads.
    Announce(Vec<Cid>),
    /// Get a block.
    Fetch(Wanted),
    /// A block was invalid and was dropped, for this reason.
    Refused(Cid, String),
    /// The history before the latest seal is removed.
    Compacted,
}

/// A block that a walk needs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// The CID of the block.
    pub cid: Cid,
    /// How many blocks the answer may have: this one, and those below it.
    pub most: u32,
}

/// A change of the pinset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The pin was added or changed; this is its stored form.
    Put(Cid, Vec<u8>),
    /// The pin is gone.
    Removed(Cid),
}

/// Why a replica cannot go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store was written by a version that this one does not know.
    #[error(
        "the pinset uses storage layout version {0}, but this program supports versions up to {VERSION_COMPACTED}: use the program \
         that wrote it, or export the state with that program and import it with this one"
    )]
    UnknownVersion(u8),
    /// A cleanup or an import of the pinset was interrupted.
    #[error(
        "the removal or the import of the pinset was interrupted: run `ipfs-cluster-service state cleanup` or `state import` again"
    )]
    Removing,
}

/// The replica: what it remembers between steps. Everything else is in the store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Replica {
    heads: BTreeMap<Cid, u64>,
    next_number: u64,
    totals: Totals,
    /// Whether the store has the count of each placement. If not, the next change adds them.
    has_placements: bool,
    /// Placements that were counted before an earlier version has changed the pinset.
    stale: Vec<Placement>,
    wanted: BTreeMap<Cid, Way>,
    /// The pins that were removed here while a walk was under way. Earlier additions of them may still come.
    unpinned: BTreeMap<Cid, Unpinned>,
    /// How many blocks each walk has brought so far, by the head it began at. The more there were, the more are asked
    /// for at once.
    walks: BTreeMap<Cid, u32>,
    /// Heads whose walk goes on as a part of the walk from another head, above them: that head.
    taken_over: BTreeMap<Cid, Cid>,
    /// Heads that were announced since the last rebroadcast, by this peer or by others.
    seen: BTreeSet<Cid>,
    /// The repair that is under way, if there is one.
    repair: Option<Repair>,
    history: History,
}

/// A pin that was removed here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Unpinned {
    /// The number of the next node at that time.
    at: NodeNumber,
    /// The height of the addition that was valid here. Higher ones are newer, and whoever removed the pin did not know
    /// them.
    height: u64,
}

/// How a wanted block was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Way {
    /// The announced head that it is below.
    root: Cid,
    /// The height of that head: 0 until the head itself is here.
    height: u64,
    /// The number of the next node when a head above the block was announced. It is not stored: after a restart, all
    /// walks count as new.
    since: NodeNumber,
}

impl Replica {
    /// Loads the replica from the store.
    ///
    /// # Errors
    /// When it cannot be read, is of another version, or was removed or imported in part.
    pub fn load(store: &dyn DatastoreRead) -> Result<Self, ReplicaError> {
        if let Some(version) = store.get(Table::CrdtMeta, KEY_VERSION)? {
            match version.first() {
                Some(VERSION..=VERSION_COMPACTED) => {}
                Some(&VERSION_REMOVING) => return Err(ReplicaError::Removing),
                other => return Err(ReplicaError::UnknownVersion(other.copied().unwrap_or(0))),
            }
        }
        let placements = placements(store)?;
        let has_placements = placements.is_some();
        let totals = match placements {
            Some(placements) => Totals { pins: pin_count(store)?, digest: pin_digest(store)?, placements },
            None => read_totals(store)?,
        };
        let mut replica = Self { next_number: number(store, KEY_NEXT)?, totals, has_placements, ..Self::default() };
        replica.history = History::load(store, replica.next_number)?;
        if !has_placements {
            replica.stale = counted_placements(store)?.into_keys().collect();
        }
        for_each(store, PREFIX_HEAD, |cid, value| {
            replica.heads.extend(u64_of(value).map(|height| (cid, height)));
        })?;
        for_each(store, PREFIX_WANTED, |cid, value| {
            let Some((height, root)) = value.split_first_chunk::<8>() else { return };
            let (height, since) = (u64::from_be_bytes(*height), replica.next_number);
            replica.wanted.extend(Cid::from_bytes(root).map(|root| (cid, Way { root, height, since })).ok());
        })?;
        Ok(replica)
    }

    /// The heads and their heights.
    #[must_use]
    pub fn heads(&self) -> &BTreeMap<Cid, u64> {
        &self.heads
    }

    /// Number of pins.
    #[must_use]
    pub fn pin_count(&self) -> u64 {
        self.totals.pins
    }

    /// The digest of all pins.
    #[must_use]
    pub fn pin_digest(&self) -> PinsetDigest {
        self.totals.digest
    }

    /// The blocks that walks need. They must be fetched again after a start.
    #[must_use]
    pub fn wanted(&self) -> Vec<Wanted> {
        self.wanted.keys().map(|cid| Wanted { cid: *cid, most: BELOW_RESUMED }).collect()
    }

    /// Whether any walk needs blocks.
    #[must_use]
    pub fn is_walking(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Whether a repair has begun that needs another [`Event::Repair`].
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        self.repair.is_some()
    }

    /// Whether a walk needs this block.
    #[must_use]
    pub fn wants(&self, cid: &Cid) -> bool {
        self.wanted.contains_key(cid)
    }

    /// The announced heads below which blocks are missing.
    #[must_use]
    pub fn roots(&self) -> BTreeSet<Cid> {
        let under_way: BTreeSet<Cid> = self.wanted.values().map(|way| way.root).collect();
        let below = self.taken_over.iter().filter(|(_, above)| under_way.contains(above)).map(|(head, _)| *head);
        under_way.iter().copied().chain(below).collect()
    }

    fn put_version(&self, batch: &mut Batch) {
        let version = if self.history.durable.generation == 0 { VERSION } else { VERSION_COMPACTED };
        batch.put(Table::CrdtMeta, KEY_VERSION, vec![version]);
    }

    /// Writes the totals, but only these placements.
    fn put_totals<'a>(&'a self, batch: &mut Batch, placements: impl Iterator<Item = &'a Placement>) {
        self.put_version(batch);
        self.history.put_size(self.next_number, batch);
        batch.put(Table::CrdtMeta, KEY_NEXT, self.next_number.to_be_bytes().to_vec());
        batch.put(Table::CrdtMeta, KEY_COUNT, self.totals.pins.to_be_bytes().to_vec());
        batch.put(Table::CrdtMeta, KEY_DIGEST, self.totals.digest.to_bytes().to_vec());
        batch.put(Table::CrdtMeta, KEY_PLACED, self.totals.digest.to_bytes().to_vec());
        for placement in placements {
            let key = [PREFIX_PLACEMENT, &totals::encode(placement)].concat();
            match self.totals.placements.get(placement) {
                Some(pins) => batch.put(Table::CrdtMeta, key, pins.to_be_bytes().to_vec()),
                None => batch.delete(Table::CrdtMeta, key),
            }
        }
    }

    /// Writes the totals with all placements. `stale`: placements that may be left from an earlier count.
    fn put_all_totals(&self, batch: &mut Batch, stale: &[Placement]) {
        self.put_totals(batch, stale.iter().chain(self.totals.placements.keys()));
    }

    /// Handles an event. After an error, or if the batch could not be written, the replica
    /// must be [loaded](Self::load) again.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn step(
        &mut self,
        event: Event,
        store: &dyn DatastoreRead,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ReplicaError> {
        let mut step = Step::begin(self, store, Hook::begin(store)?);
        match event {
            Event::Local(changes) => step.local(changes)?,
            Event::Heads(heads) => step.announced(&heads)?,
            Event::Blocks(blocks) => step.blocks(blocks)?,
            Event::Missing(cid) => step.missing(cid),
            Event::Rebroadcast => step.rebroadcast()?,
            Event::Greet => step.announce = step.heads_to_announce()?,
            Event::Repair => step.repair()?,
            Event::Decided(decision) => step.decided(decision),
            Event::Compact => step.compact()?,
        }
        let implied = step.merge.take_implied();
        step.remove_all(implied, Purpose::Change)?;
        step.end(effects);
        Ok(())
    }
}

/// One step: the replica, and what the step has changed.
struct Step<'a> {
    replica: &'a mut Replica,
    store: &'a dyn DatastoreRead,
    merge: Merge<'a>,
    before: (BTreeMap<Cid, u64>, BTreeMap<Cid, Way>, Durable),
    /// Whether the totals or the size of the history have changed.
    merged: bool,
    /// The rows that are not written by `merge`, or derived from the replica.
    rows: Batch,
    /// The forgotten nodes that arrived ones link to.
    holes: BTreeSet<NodeNumber>,
    is_compacted: bool,
    changes: Vec<Change>,
    announce: Vec<Cid>,
    fetch: Vec<Wanted>,
    refused: Vec<(Cid, String)>,
}

impl<'a> Step<'a> {
    fn begin(replica: &'a mut Replica, store: &'a dyn DatastoreRead, hook: Hook) -> Self {
        let before = (replica.heads.clone(), replica.wanted.clone(), replica.history.durable.clone());
        let merge = Merge::new(store, replica.next_number, hook, replica.history.floor());
        Self {
            replica,
            store,
            merge,
            before,
            merged: false,
            rows: Batch::new(),
            holes: BTreeSet::new(),
            is_compacted: false,
            changes: Vec::new(),
            announce: Vec::new(),
            fetch: Vec::new(),
            refused: Vec::new(),
        }
    }

    fn local(&mut self, changes: Vec<LocalChange>) -> Result<(), StoreError> {
        self.count_before_change()?;
        let mut pending = Pending::default();
        for change in changes {
            match change {
                LocalChange::Put(cid, value) => {
                    self.replica.unpinned.remove(&cid);
                    self.put(&cid, value, &mut pending)?;
                }
                LocalChange::Remove(cid) => {
                    let key = key_of_cid(&cid);
                    if self.replica.is_walking()
                        && self.replica.unpinned.len() < WANTED_MAX
                        && let Some(height) = self.merge.height_of(&key)?
                    {
                        self.replica.unpinned.insert(cid, Unpinned { at: self.merge.next_number(), height });
                    }
                    let tombstones = self.merge.tombstones_for(&key, self.replica.history.durable.generation)?;
                    self.remove(key, tombstones, &mut pending)?;
                }
            }
            self.publish_if_full(&mut pending)?;
        }
        self.publish(pending)
    }

    fn put(&mut self, cid: &Cid, value: Vec<u8>, pending: &mut Pending) -> Result<(), StoreError> {
        // Pins of other versions can be above the limit, and get new allocations here.
        if value.len() > PIN_BYTES_MAX {
            self.publish(pending.take())?;
        }
        let replaced =
            if self.replica.history.is_signed() { self.merge.value_to_replace(cid.sort_key())? } else { None };
        pending.put(Element::replacing(key_of_cid(cid), value, replaced));
        Ok(())
    }

    fn publish_if_full(&mut self, pending: &mut Pending) -> Result<(), StoreError> {
        if pending.is_full() { self.publish(pending.take()) } else { Ok(()) }
    }

    /// Publishes these tombstones, which are grouped by their keys.
    fn remove_all(&mut self, tombstones: BTreeMap<String, Vec<Element>>, purpose: Purpose) -> Result<(), StoreError> {
        let mut pending = Pending::new(purpose);
        for (key, tombstones) in tombstones {
            self.remove(key, tombstones, &mut pending)?;
            self.publish_if_full(&mut pending)?;
        }
        self.publish(pending)
    }

    /// Adds the removal of a key. A pin that was renewed thousands of times has as many tombstones, and no block may be
    /// too large to be sent.
    fn remove(&mut self, key: String, mut tombstones: Vec<Element>, pending: &mut Pending) -> Result<(), StoreError> {
        while tombstones.len() > TOMBSTONES_MAX {
            let rest = tombstones.split_off(TOMBSTONES_MAX);
            pending.remove(key.clone(), tombstones);
            self.publish(pending.take())?;
            tombstones = rest;
        }
        pending.remove(key, tombstones);
        Ok(())
    }

    /// Makes a node of what is pending, on top of the heads.
    fn publish(&mut self, pending: Pending) -> Result<(), StoreError> {
        let Some((mut delta, purpose)) = pending.into_delta() else { return Ok(()) };
        delta.priority = self.next_height();
        let links = self.heads_to_link()?;
        self.publish_node(Node { delta, links }, purpose).map(drop)
    }

    /// What walks have brought so far is higher than the heads. A change is newer than both.
    fn next_height(&self) -> u64 {
        let walked = self.replica.wanted.values().map(|way| way.height);
        let highest = self.replica.heads.values().copied().chain(walked).max().unwrap_or(0);
        highest.saturating_add(1).min(PRIORITY_MAX)
    }

    /// Stamps a node, merges it, and makes it a head in place of those that it links to.
    fn publish_node(&mut self, mut node: Node, purpose: Purpose) -> Result<Cid, StoreError> {
        node.delta.stamp = self.replica.history.stamp(purpose);
        let block = node.encode();
        let cid = delta::cid_of(&block);
        let number = self.merge_node(&cid, block, &node.delta)?;
        self.mark_own_removals(number, &node.delta);
        // Another peer can have made the same node, and announced it.
        self.replica.wanted.remove(&cid);
        for link in node.links {
            self.replica.heads.remove(&link);
            self.take_over(link, cid, node.delta.priority);
        }
        self.replica.heads.insert(cid, node.delta.priority);
        self.replica.seen.insert(cid);
        self.announce.retain(|head| self.replica.heads.contains_key(head));
        self.announce.push(cid);
        Ok(cid)
    }

    fn merge_node(&mut self, cid: &Cid, block: Vec<u8>, delta: &Delta) -> Result<NodeNumber, StoreError> {
        let unstamped = self.replica.history.ignores_stamps.then(|| Delta { stamp: None, ..delta.clone() });
        let delta = unstamped.as_ref().unwrap_or(delta);
        let place @ (_, role) = self.replica.history.place(&block, delta);
        let purpose = delta.stamp.as_ref().map(|stamp| &stamp.purpose);
        let counts = role != Role::Stub && purpose != Some(&Purpose::Cleanup);
        let nothing = Delta::default();
        let (number, changed) =
            self.merge.node(&cid.hash().to_bytes(), block, if counts { delta } else { &nothing }, place)?;
        if self.replica.history.ignores_stamps {
            self.merge.ignore_conflicts();
        }
        self.replica.history.note(*cid, number, delta, &mut self.rows);
        self.merged = true;
        self.changes.extend(changed.into_iter().filter_map(pinset_change));
        Ok(number)
    }

    fn rebroadcast(&mut self) -> Result<(), StoreError> {
        let seen = std::mem::take(&mut self.replica.seen);
        self.announce = self.heads_to_announce()?.into_iter().filter(|head| !seen.contains(head)).collect();
        Ok(())
    }

    fn end(self, effects: &mut Vec<Effect>) {
        self.replica.next_number = self.merge.next_number();
        let (mut batch, changed) = self.merge.into_batch();
        self.replica.totals.apply(&changed);
        if self.merged && !std::mem::replace(&mut self.replica.has_placements, true) {
            let stale = std::mem::take(&mut self.replica.stale);
            self.replica.put_all_totals(&mut batch, &stale);
        } else if self.merged {
            self.replica.put_totals(&mut batch, changed.placements());
        } else if !batch.is_empty() {
            self.replica.put_version(&mut batch); // These may be the first packed rows.
        }
        let (heads, wanted, durable) = &self.before;
        batch.changes.extend(self.rows.changes);
        self.replica.history.put_if_changed(durable, &mut batch);
        write_difference(&mut batch, PREFIX_HEAD, heads, &self.replica.heads, |height| height.to_be_bytes().to_vec());
        write_difference(&mut batch, PREFIX_WANTED, wanted, &self.replica.wanted, |way| {
            [way.height.to_be_bytes().as_slice(), &way.root.to_bytes()].concat()
        });
        if !batch.is_empty() {
            effects.push(Effect::Write(batch));
        }
        if !self.changes.is_empty() {
            effects.push(Effect::Changed(self.changes));
        }
        if !self.announce.is_empty() {
            effects.push(Effect::Announce(self.announce));
        }
        effects.extend(self.fetch.into_iter().map(Effect::Fetch));
        effects.extend(self.refused.into_iter().map(|(cid, reason)| Effect::Refused(cid, reason)));
        effects.extend(self.is_compacted.then_some(Effect::Compacted));
    }
}

fn pinset_change(change: SetChange) -> Option<Change> {
    match change {
        SetChange::Put { key, value } => Some(Change::Put(cid_of_row_key(&key)?, value)),
        SetChange::Removed { key } => Some(Change::Removed(cid_of_row_key(&key)?)),
    }
}

fn for_each(store: &dyn DatastoreRead, prefix: &[u8], mut each: impl FnMut(Cid, &[u8])) -> Result<(), StoreError> {
    store.scan_prefix(Table::CrdtMeta, prefix, &mut |key, value| {
        if let Ok(cid) = Cid::from_bytes(&key[prefix.len()..]) {
            each(cid, value);
        }
        ControlFlow::Continue(())
    })
}

fn write_difference<V: PartialEq>(
    batch: &mut Batch,
    prefix: &[u8],
    before: &BTreeMap<Cid, V>,
    after: &BTreeMap<Cid, V>,
    encode: impl Fn(&V) -> Vec<u8>,
) {
    if before == after {
        return;
    }
    let key = |cid: &Cid| [prefix, &cid.to_bytes()].concat();
    for cid in before.keys().filter(|cid| !after.contains_key(cid)) {
        batch.delete(Table::CrdtMeta, key(cid));
    }
    for (cid, value) in after {
        if before.get(cid) != Some(value) {
            batch.put(Table::CrdtMeta, key(cid), encode(value));
        }
    }
}

#[cfg(test)]
mod tests;
