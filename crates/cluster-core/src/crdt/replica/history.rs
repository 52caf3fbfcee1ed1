//! The state of compaction: which generation is written, which are forgotten, and what is to be done next.
//!
//! ```text
//! "generation": 1 generation │ 2 floor │ 3 cut … │ 4 forgetting (see `forgetting.rs`) │ 5 next node to revise
//! ```

use super::copying::{Copying, HIDDEN, Survey};
use super::forgetting::{Check, Forgetting};
use super::pages::{self, PAGE_ROWS};
use super::{Replica, Step, for_each};
use crate::crdt::blocks;
use crate::crdt::delta::{Delta, cid_of};
use crate::crdt::keys::{KEY_GENERATION, KEY_SEEN, KEY_SEEN_LATE, KEY_SIZE, PREFIX_SEAL};
use crate::crdt::keys::{NodeNumber, Role, generation_of, has_role, node_number};
use crate::crdt::seen::{Seen, fingerprint};
use crate::crdt::set::{Floor, read_node};
use crate::crdt::stamp::{Cut, GENERATION_MAX, Generation, Purpose, Stamp};
use cluster_types::protobuf::Malformed;
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table};
use cluster_types::{Cid, CompactionStage};
use prost::Message;
use std::collections::BTreeMap;

/// How many of its latest cuts a peer remembers. Copies of an earlier one are checked only when they are sealed.
pub(super) const CUTS_MAX: usize = 8;

/// What the members allow. The default is nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Decision {
    /// Whether all members that matter are present, and can take part.
    pub is_free: bool,
    /// Whether this peer opens, fills and seals generations.
    pub lead: Lead,
    /// The cut that all members have.
    pub agreed: Option<Cut>,
    /// Whether they have had it for so long that every peer that has heard of its heads is known.
    pub is_settled: bool,
    /// Whether no seal can be on its way, so that newcomers may learn of earlier generations.
    pub shows_earlier_heads: bool,
    /// Whether a member may not forget.
    pub has_earlier: bool,
    /// No compaction begins for fewer superfluous entries than this.
    pub entries_min: u64,
}

/// The part of this peer in a compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Lead {
    /// Another member is the coordinator.
    #[default]
    Other,
    /// This peer is, but it waits for others.
    Waiting,
    /// It may go on with the generation that it has opened.
    Continuing,
    /// It may also open one.
    Opening,
}

/// How far compaction is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// The generation that is written.
    pub generation: Generation,
    /// The first generation that is not forgotten.
    pub floor: Generation,
    /// The digest of the nodes before `generation`, if it is open and they are surveyed.
    pub cut: Option<Cut>,
    /// The nodes of the history, and their additions and removals.
    pub entries: u64,
    /// With this many entries, a compaction is due.
    pub due_at: u64,
    /// What this peer does.
    pub stage: CompactionStage,
    /// How many pins it has copied, or freed from earlier generations, if it is doing that.
    pub pins_done: u64,
}

/// The state of compaction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct History {
    pub(super) durable: Durable,
    /// The entries of all nodes, except those of `uncounted`.
    pub(super) entries: u64,
    /// The nodes with lower numbers than this were written by an earlier version, and are not counted yet.
    uncounted: NodeNumber,
    /// Whether this run has counted a page of them.
    has_counted: bool,
    /// The nodes that seals account for, and those that were merged late.
    pub(super) seen: Seen,
    pub(super) seen_late: Seen,
    /// The seals that have arrived, while nodes below them may be missing.
    pub(super) seals: BTreeMap<Cid, Check>,
    /// The author and the sequence number of the next local node.
    author: Option<(u64, u64)>,
    pub(super) decision: Decision,
    pub(super) survey: Survey,
    /// Exists while this peer is responsible for the open generation.
    pub(super) copying: Option<Copying>,
    pub(super) pins_done: u64,
    /// Whether a node links to one that is forgotten. Peers that do not forget cannot walk such a history to its end.
    pub(super) has_hole: bool,
    /// The rows of a page. `None`: [`PAGE_ROWS`].
    page_rows: Option<usize>,
    pub(super) ignores_stamps: bool,
}

/// The row "generation".
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Durable {
    pub(super) generation: Generation,
    pub(super) floor: Generation,
    /// The cuts that this peer has had since all generations were sealed, the latest last.
    pub(super) cuts: Vec<Cut>,
    pub(super) forgetting: Option<Forgetting>,
    /// The next node to look at, after a second seal of the floor's generation.
    pub(super) revising: Option<NodeNumber>,
}

/// The next part of a compaction.
enum Work {
    Count,
    Forget,
    Check(Cid),
    Revise(NodeNumber),
    Open,
    Survey,
    Copy,
    Seal,
}

/// The entries of a node: itself, its additions and its removals. Each takes about the same space. A node with copies
/// does not count itself, and hidden copies do not count at all, so that a compaction never makes the next one due.
pub(super) fn entries(delta: &Delta) -> u64 {
    let is_copy = matches!(delta.stamp, Some(Stamp { purpose: Purpose::Copy(_), .. }));
    if is_copy && delta.priority == HIDDEN {
        return 0;
    }
    (usize::from(!is_copy) + delta.elements.len() + delta.tombstones.len()) as u64
}

impl Replica {
    /// Stamps local nodes from now on. No two replicas, and no two runs of one, may get the same seed.
    pub fn start_stamping(&mut self, seed: &[u8]) {
        let heads = self.heads.keys().flat_map(Cid::to_bytes);
        let all: Vec<u8> = heads.chain(self.next_number.to_be_bytes()).chain(seed.iter().copied()).collect();
        self.history.author = Some((fingerprint(&all), 0));
    }

    /// Limits the rows that one [`Event::Compact`](super::Event::Compact) reads.
    pub fn set_page_rows(&mut self, rows: usize) {
        self.history.page_rows = Some(rows.max(1));
    }

    /// Merges nodes as the versions without compaction do, for simulations of mixed clusters.
    pub fn ignore_stamps(&mut self) {
        self.history.ignores_stamps = true;
    }

    /// Whether there is something to do for an [`Event::Compact`](super::Event::Compact).
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        self.work().is_some()
    }

    /// How far compaction is.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let History { durable, entries, pins_done, copying, .. } = &self.history;
        let stage = match durable.forgetting {
            Some(_) => CompactionStage::Removing,
            _ if !self.history.is_open() => CompactionStage::Idle,
            _ if self.history.cut().is_none() || self.history.decision.agreed.is_none() => CompactionStage::Comparing,
            _ => CompactionStage::Copying,
        };
        let (generation, floor, cut) = (durable.generation, durable.floor, self.history.cut());
        let is_counting = durable.forgetting.is_some() || copying.as_ref().is_some_and(|copying| !copying.is_done);
        let pins_done = if is_counting { (*pins_done).min(self.totals.pins) } else { 0 };
        Progress { generation, floor, cut, entries: *entries, due_at: self.due_at(), stage, pins_done }
    }

    /// A compaction writes each pin once more, so it waits until that removes a quarter as much. With more, the disk
    /// would grow by more than half: until the end, it has the old history, the copies, and the changes that have come
    /// meanwhile.
    fn due_at(&self) -> u64 {
        let pins = self.totals.pins;
        pins.saturating_add((pins / 4).max(self.history.decision.entries_min))
    }

    fn work(&self) -> Option<Work> {
        let history @ History { durable, decision, seals, .. } = &self.history;
        // Without a stamp, its nodes would be taken for changes.
        history.author?;
        if history.uncounted > 0 {
            return Some(Work::Count);
        }
        // Further seals may account for more nodes, so they are checked before the forgetting begins.
        let check = seals.iter().find(|(_, check)| check.can_go_on());
        if durable.forgetting.as_ref().is_some_and(|forgetting| forgetting.has_begun() || check.is_none()) {
            return Some(Work::Forget);
        }
        if let Some((seal, _)) = check {
            return Some(Work::Check(*seal));
        }
        if let Some(from) = durable.revising {
            return Some(Work::Revise(from));
        }
        let is_due = match history.is_open() {
            // Its coordinator has given it up, or was another peer.
            true => history.copying.is_none() && !seals.values().any(Check::may_raise_floor),
            false => history.has_hole || history.entries >= self.due_at(),
        };
        if is_due && decision.lead == Lead::Opening && durable.generation < GENERATION_MAX {
            return Some(Work::Open);
        }
        let Some(cut) = history.cut() else {
            return (history.is_open() && decision.is_free).then_some(Work::Survey);
        };
        let (copying, is_agreed) = (history.copying.as_ref()?, decision.agreed == Some(cut));
        let may_go_on = is_agreed && decision.lead >= Lead::Continuing;
        match copying.is_done {
            false => (may_go_on || copying.has_begun()).then_some(Work::Copy),
            true => (may_go_on && decision.is_settled).then_some(Work::Seal),
        }
    }
}

impl History {
    /// `next_number` is the serial number of the next node.
    pub(super) fn load(store: &dyn DatastoreRead, next_number: u64) -> Result<Self, StoreError> {
        let size = store.get(Table::CrdtMeta, KEY_SIZE)?.unwrap_or_default();
        let (entries, uncounted) =
            match size.as_chunks().0.iter().map(|bytes| u64::from_be_bytes(*bytes)).collect::<Vec<_>>()[..] {
                [entries, uncounted, next] if next == next_number => (entries, uncounted),
                // An earlier version has added nodes.
                _ => (0, next_number),
            };
        let mut seals = BTreeMap::new();
        for_each(store, PREFIX_SEAL, |seal, _| drop(seals.insert(seal, Check::new(seal))))?;
        Ok(Self {
            durable: read(store, KEY_GENERATION, Durable::decode)?,
            seen: read(store, KEY_SEEN, Seen::decode)?,
            seen_late: read(store, KEY_SEEN_LATE, Seen::decode)?,
            entries,
            uncounted,
            seals,
            ..Self::default()
        })
    }

    pub(super) fn put_size(&self, next_number: u64, batch: &mut Batch) {
        if !self.ignores_stamps {
            batch.put(
                Table::CrdtMeta,
                KEY_SIZE,
                [self.entries, self.uncounted, next_number].map(u64::to_be_bytes).concat(),
            );
        }
    }

    pub(super) fn put_if_changed(&self, before: &Durable, batch: &mut Batch) {
        if self.durable != *before {
            batch.put(Table::CrdtMeta, KEY_GENERATION, self.durable.encode());
        }
    }

    /// Whether the generation that is written is not sealed yet.
    pub(super) fn is_open(&self) -> bool {
        self.durable.generation > self.durable.floor
    }

    pub(super) fn floor(&self) -> Floor {
        let drops = self.durable.forgetting.as_ref().is_some_and(Forgetting::keeps_nothing);
        Floor { generation: self.durable.floor, drops }
    }

    pub(super) fn cut(&self) -> Option<Cut> {
        self.survey.cut()
    }

    pub(super) fn page_rows(&self) -> usize {
        self.page_rows.unwrap_or(PAGE_ROWS)
    }

    pub(super) fn is_signed(&self) -> bool {
        self.author.is_some()
    }

    /// The stamp of the next local node.
    pub(super) fn stamp(&mut self, purpose: Purpose) -> Option<Stamp> {
        let (author, next) = self.author.as_mut()?;
        *next += 1;
        Some(Stamp { generation: self.durable.generation, author: *author, sequence: *next - 1, purpose })
    }

    /// Whether the cluster has accounted for this node.
    pub(super) fn has_seen(&self, block: &[u8], delta: &Delta) -> bool {
        self.seen.contains(block, delta) || self.seen_late.contains(block, delta)
    }

    /// Where a new node belongs.
    pub(super) fn place(&self, block: &[u8], delta: &Delta) -> (Generation, Role) {
        let Durable { generation, floor, ref cuts, .. } = self.durable;
        let is_after_cut = |of| of < generation && !cuts.is_empty();
        let change = |of| (of, if is_after_cut(of) { Role::AfterCut } else { Role::Change });
        match &delta.stamp {
            // If the cluster has not seen it, its author makes its changes again.
            Some(stamp) if stamp.generation < floor => (floor, Role::Stub),
            Some(stamp) => match stamp.purpose {
                _ if stamp.generation == 0 => change(0),
                Purpose::Copy(cut) if cuts.contains(&cut) => (stamp.generation, Role::CheckedCopy),
                Purpose::Copy(_) if is_after_cut(stamp.generation) => (stamp.generation, Role::CopyAfterCut),
                Purpose::Copy(_) => (stamp.generation, Role::Copy),
                Purpose::Late => (stamp.generation, Role::Late),
                _ => change(stamp.generation),
            },
            None if floor > 0 && self.has_seen(block, delta) => (floor, Role::Stub),
            // It may link to any node, and the next seal may account for it.
            None => change(floor),
        }
    }

    /// Takes note of a node that was merged.
    pub(super) fn note(&mut self, cid: Cid, number: NodeNumber, delta: &Delta, rows: &mut Batch) {
        self.entries += entries(delta);
        self.seals.values_mut().for_each(|check| check.note_arrival(&cid));
        if has_role(number, Role::Stub) {
            return;
        }
        if generation_of(number) < self.durable.generation {
            self.survey = Survey::default();
            // A node without a stamp may remove additions of the open generation, which would come back without it.
            self.copying.take_if(|copying| copying.has_begun() || delta.stamp.is_none());
        }
        // Two coordinators that did not hear of each other have opened the same generation.
        let opens = |stamp: &Stamp| stamp.purpose == Purpose::Open && stamp.generation == self.durable.generation;
        if delta.stamp.as_ref().is_some_and(opens) {
            self.copying = None;
        }
        self.note_stamp(cid, delta, rows);
    }

    fn note_stamp(&mut self, cid: Cid, delta: &Delta, rows: &mut Batch) {
        if let Some(stamp) = delta.stamp.as_ref().filter(|stamp| stamp.generation > self.durable.generation) {
            self.enter(stamp.generation);
        }
        if let Some(Stamp { purpose: Purpose::Seal(_) | Purpose::Merged(_), .. }) = delta.stamp {
            self.seals.insert(cid, Check::new(cid));
            rows.put(Table::CrdtMeta, [PREFIX_SEAL, &cid.to_bytes()].concat(), Vec::new());
        }
    }

    /// No peer has this node, although another one links to it.
    pub(super) fn note_missing(&mut self, cid: &Cid) {
        self.has_hole |= self.durable.floor > 0;
        self.seals.values_mut().for_each(|check| check.note_missing(cid));
    }

    /// Writes to this generation from now on.
    pub(super) fn enter(&mut self, generation: Generation) {
        self.durable.generation = generation;
        self.durable.forgetting.iter_mut().for_each(Forgetting::note_new_generation);
        (self.survey, self.copying, self.pins_done) = (Survey::default(), None, 0);
    }
}

impl Step<'_> {
    pub(super) fn decided(&mut self, decision: Decision) {
        let history = &mut self.replica.history;
        history.decision = decision;
        // The other coordinator may fill this generation. No two may do that: the copies of one would outlive their
        // originals.
        if decision.lead == Lead::Other {
            history.copying = None;
        }
        self.want_for_checks();
    }

    pub(super) fn compact(&mut self) -> Result<(), StoreError> {
        match self.replica.work() {
            Some(Work::Count) => self.count(),
            Some(Work::Forget) => self.forget(),
            Some(Work::Check(seal)) => self.check(seal),
            Some(Work::Revise(from)) => self.revise(from),
            Some(Work::Open) => self.open(),
            Some(Work::Survey) => self.survey(),
            Some(Work::Copy) => self.copy(),
            Some(Work::Seal) => self.seal(),
            None => Ok(()),
        }
    }

    /// The heads that a local node links to.
    pub(super) fn heads_to_link(&mut self) -> Result<Vec<Cid>, StoreError> {
        let history = &self.replica.history;
        let is_single = !history.is_open() && history.durable.forgetting.is_none();
        self.heads_from(if is_single { 0 } else { history.durable.generation })
    }

    /// Once the members have agreed, no newcomer should learn of the earlier generations. It might never forget them.
    pub(super) fn heads_to_announce(&mut self) -> Result<Vec<Cid>, StoreError> {
        let history @ History { durable, decision, seals, .. } = &self.replica.history;
        let may_be_sealed = !decision.shows_earlier_heads || seals.values().any(Check::may_raise_floor);
        self.heads_from(match durable.forgetting {
            _ if history.is_open() && may_be_sealed => durable.generation,
            Some(_) => durable.floor,
            None => 0,
        })
    }

    /// The heads of this generation and of later ones.
    fn heads_from(&mut self, generation: Generation) -> Result<Vec<Cid>, StoreError> {
        let mut heads = Vec::new();
        for head in self.replica.heads.keys() {
            let is_in = |(number, _)| generation_of(number) >= generation;
            if generation == 0 || self.merge.number_of(&head.hash().to_bytes())?.is_some_and(is_in) {
                heads.push(*head);
            }
        }
        Ok(heads)
    }

    /// A change must not be written to generation 0 on top of later ones. The last nodes show whether there are any.
    pub(super) fn count_before_change(&mut self) -> Result<(), StoreError> {
        let history = &self.replica.history;
        let is_unknown = history.durable.generation == 0 && !history.has_counted;
        if is_unknown && matches!(self.replica.work(), Some(Work::Count)) { self.count() } else { Ok(()) }
    }

    /// Counts some of the nodes that an earlier version has written, from the last one down. It has taken them all for
    /// generation 0, also if it joined after a compaction, so they get the numbers that their stamps call for.
    fn count(&mut self) -> Result<(), StoreError> {
        let history = &mut self.replica.history;
        history.has_counted = true;
        let (mut nodes, mut bytes) = (0, 0);
        while history.uncounted > 0 && nodes < history.page_rows() && bytes < pages::PAGE_BYTES {
            history.uncounted -= 1;
            nodes += 1;
            let Some(block) = blocks::by_number(self.store, history.uncounted)? else { continue };
            let delta = read_node(&block)?.delta;
            history.entries += entries(&delta);
            if delta.stamp.as_ref().is_some_and(|stamp| stamp.generation > 0) {
                let (cid, old, (generation, role)) = (cid_of(&block), history.uncounted, history.place(&block, &delta));
                let numbers = (old, node_number(generation, role, old));
                self.merge.renumber(&cid.hash().to_bytes(), block.to_vec(), &delta, numbers)?;
                self.rows.delete(Table::CrdtNodes, old.to_be_bytes().to_vec());
                self.rows.delete(Table::CrdtBlocks, old.to_be_bytes().to_vec());
                history.note_stamp(cid, &delta, &mut self.rows);
            }
            bytes += block.len();
        }
        // The earlier version has marked none.
        self.merge.assume_conflicts(history.durable.generation);
        self.merged = true;
        Ok(())
    }
}

impl Durable {
    fn encode(&self) -> Vec<u8> {
        let proto = DurableProto {
            generation: self.generation.into(),
            floor: self.floor.into(),
            cuts: self.cuts.clone(),
            forgetting: self.forgetting.as_ref().map(Forgetting::encode),
            revising: self.revising,
        };
        proto.encode_to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let proto = DurableProto::decode(bytes).map_err(|_| Malformed)?;
        if proto.floor > proto.generation || proto.generation > GENERATION_MAX.into() {
            return Err(Malformed);
        }
        Ok(Self {
            generation: proto.generation.try_into().map_err(|_| Malformed)?,
            floor: proto.floor.try_into().map_err(|_| Malformed)?,
            cuts: proto.cuts,
            forgetting: proto.forgetting.as_deref().map(Forgetting::decode).transpose()?,
            revising: proto.revising,
        })
    }
}

/// Reads a row that is empty if it does not exist.
fn read<T>(store: &dyn DatastoreRead, key: &[u8], decode: fn(&[u8]) -> Result<T, Malformed>) -> Result<T, StoreError> {
    let damaged = |_| StoreError::Corrupt(format!("the row {} of the CRDT", String::from_utf8_lossy(key)));
    decode(&store.get(Table::CrdtMeta, key)?.unwrap_or_default()).map_err(damaged)
}

/// The stored form of [`Durable`].
#[derive(Message)]
struct DurableProto {
    #[prost(uint64, tag = "1")]
    generation: u64,
    #[prost(uint64, tag = "2")]
    floor: u64,
    #[prost(uint64, repeated, packed = "false", tag = "3")]
    cuts: Vec<u64>,
    #[prost(bytes, optional, tag = "4")]
    forgetting: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "5")]
    revising: Option<u64>,
}
