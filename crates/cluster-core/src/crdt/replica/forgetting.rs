//! Removes the generations before a seal, once all nodes below the seal are here.
//!
//! A peer that took part in the compaction only drops rows. One that missed it may have nodes that the seal does not
//! account for. It makes their changes again, in the new generation (`repeating`). Each step stores how far it got, so
//! a restart loses no work.
//!
//! ```text
//! forgetting: 1 stage │ 2 next number │ 3 last key │ 4 real copies │ 5 has nodes │ 6 has kept nodes │ 7 repeated nodes
//!             │ 8 has unseen nodes, of which none counts as repeated
//! ```

use super::copying::{HIDDEN, Survey};
use super::history::entries;
use super::layers::Layers;
use super::pages::{self, PAGE_BYTES, StoredElement, StoredNode};
use super::repeating::Removals;
use super::{Pending, Step, Way, pinset_change};
use crate::crdt::delta::{Delta, links_of};
use crate::crdt::keys::{KEY_SEEN, KEY_SEEN_LATE, PREFIX_MARK, PREFIX_SEAL};
use crate::crdt::keys::{NodeNumber, Role, first_number, generation_of, has_role, is_unchecked_copy};
use crate::crdt::seen::Seen;
use crate::crdt::set::{read_block, read_node};
use crate::crdt::stamp::{Generation, Purpose, Stamp};
use cluster_types::Cid;
use cluster_types::protobuf::Malformed;
use cluster_types::store::{StoreError, Table};
use prost::Message;
use std::collections::BTreeSet;

/// A walk through the nodes below a seal, to find those that are missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Check {
    waiting: Vec<Cid>,
    visited: BTreeSet<NodeNumber>,
    /// The height and the stamp of the seal, once it is read.
    seal: Option<(u64, Stamp)>,
    /// Whether the last of `waiting` is not here. Only its arrival or a higher floor ends that: all peers may have
    /// forgotten it, and any other retry would be work without end.
    is_stuck: bool,
    /// Whether no peer has it.
    is_hopeless: bool,
}

/// How far the generations before the floor are forgotten.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Forgetting {
    stage: Stage,
    /// The next node, or the last row, of this stage.
    next: NodeNumber,
    key: Vec<u8>,
    /// Unseen copies up to this generation count as additions: they come from a cluster with another history. The
    /// originals of later ones are here, or the seal accounts for them, or the peers that have them repeat them.
    real_copies: Generation,
    has_nodes: bool,
    has_kept: bool,
    /// Whether there are stamped nodes that the seal does not account for.
    has_unseen: bool,
    /// Those of them that no other peer needs to repeat. Where this one lacks an addition that a node removes or
    /// replaces, another one may know better.
    repeated: Seen,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Stage {
    /// Finds the nodes that the seal does not account for, and repeats their removals.
    #[default]
    Review,
    /// Repeats the removals that this peer made in the new generation before their copies arrived.
    OwnRemovals,
    /// Repeats the additions that were not accounted for, and drops all old ones from the elements.
    Elements,
    /// Deletes the nodes.
    Nodes,
    /// Deletes their tombstones.
    Tombstones,
}

const STAGES: [Stage; 5] = [Stage::Review, Stage::OwnRemovals, Stage::Elements, Stage::Nodes, Stage::Tombstones];

/// What is special about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mark {
    /// This peer wrote it while a generation was open, and it has removals.
    OwnRemovals = 1,
    /// The seal does not account for it. Other peers ignore it, so its changes are made again.
    Unseen = 2,
    /// The same, but it has no stamp; or it is of a later generation, with a number of the first. It stays, as at all
    /// peers.
    Kept = 3,
}

/// The nodes that have added an element.
#[derive(Default)]
struct Adders {
    /// Those that are dropped.
    gone: Vec<NodeNumber>,
    /// Those of them that the seal does not account for.
    unseen: Vec<NodeNumber>,
    staying: Vec<NodeNumber>,
}

impl Step<'_> {
    pub(super) fn mark_own_removals(&mut self, number: NodeNumber, delta: &Delta) {
        if self.replica.history.is_open() && !delta.tombstones.is_empty() {
            self.set_mark(number, Mark::OwnRemovals);
        }
    }

    /// Takes note of the forgotten nodes that walks have reached. A peer that does not forget reaches them too, so it
    /// gets tombstones for their additions.
    pub(super) fn clean_up_holes(&mut self) -> Result<(), StoreError> {
        let (holes, mut cleanup) = (std::mem::take(&mut self.holes), Removals::new());
        self.replica.history.has_hole |= !holes.is_empty();
        // Without a stamp, the tombstones would be taken for changes.
        for hole in holes.into_iter().filter(|_| self.replica.history.is_signed()) {
            // If no seal accounts for it, its additions are still to be repeated, perhaps by such a peer after its
            // upgrade.
            if self.merge.stamp_of(hole)?.is_some_and(|stamp| !self.replica.history.seen.has_stamp(stamp)) {
                continue;
            }
            for text in self.merge.keys_of(hole)? {
                let tombstones = self.merge.tombstones_of(&[hole], &text)?;
                cleanup.entry(text).or_default().extend(tombstones);
            }
        }
        self.remove_all(cleanup, Purpose::Cleanup)
    }

    /// Continues the check of a seal, and carries the seal out if nothing is missing.
    pub(super) fn check(&mut self, seal: Cid) -> Result<(), StoreError> {
        let Some(mut check) = self.replica.history.seals.remove(&seal) else { return Ok(()) };
        let (floor, mut bytes) = (self.replica.history.durable.floor, 0);
        for _ in 0..self.replica.history.page_rows() {
            let is_needed = check.seal.as_ref().is_none_or(|(_, stamp)| stamp.generation >= floor);
            let Some(cid) = check.waiting.last().copied().filter(|_| is_needed && bytes < PAGE_BYTES) else { break };
            let Some((number, true)) = self.merge.number_of(&cid.hash().to_bytes())? else {
                check.is_stuck = true;
                break;
            };
            check.waiting.pop();
            if !has_role(number, Role::Stub) && check.visited.insert(number) {
                let block = read_block(self.store, number)?;
                bytes += block.len();
                check.waiting.extend(links_of(&block));
                if check.seal.is_none() {
                    let delta = read_node(&block)?.delta;
                    check.seal = delta.stamp.map(|stamp| (delta.priority, stamp));
                }
            }
        }
        match check.seal.as_ref().map(|(_, stamp)| stamp) {
            Some(stamp) if stamp.generation < floor => self.skip_seal(stamp),
            Some(stamp) if check.waiting.is_empty() => self.carry_out(stamp),
            Some(_) => {
                self.replica.history.seals.insert(seal, check);
                self.want_for_checks();
                return Ok(());
            }
            None => {} // It has arrived after its generation was forgotten.
        }
        self.rows.delete(Table::CrdtMeta, [PREFIX_SEAL, &seal.to_bytes()].concat());
        Ok(())
    }

    /// Requests the nodes that checks wait for, unless they are wanted already. A walk may have given one up, or had no
    /// room for it.
    pub(super) fn want_for_checks(&mut self) {
        let missing: Vec<_> =
            self.replica.history.seals.iter().filter_map(|(seal, check)| check.missing(*seal)).collect();
        for (cid, way) in missing {
            if !self.replica.wants(&cid) {
                self.want(cid, way);
            }
        }
    }

    /// A later seal has overtaken this one. If that is of another history, only the copies are left of what this one
    /// accounts for.
    fn skip_seal(&mut self, stamp: &Stamp) {
        let history = &mut self.replica.history;
        if let (Purpose::Seal(seen), Some(at)) = (&stamp.purpose, &mut history.durable.forgetting)
            && !history.seen.covers(seen)
        {
            at.real_copies = at.real_copies.max(stamp.generation);
        }
    }

    fn carry_out(&mut self, stamp: &Stamp) {
        let history = &mut self.replica.history;
        match &stamp.purpose {
            Purpose::Seal(seen) => {
                history.durable.revising = (stamp.generation == history.durable.floor).then_some(0);
                if stamp.generation > history.durable.floor {
                    let skipped = history.durable.forgetting.as_ref().map_or(0, |earlier| earlier.real_copies);
                    let real_copies = if seen.covers(&history.seen) { skipped } else { history.durable.floor };
                    history.durable.forgetting = Some(Forgetting { real_copies, ..Forgetting::default() });
                    // The other peers merge the unstamped nodes that this seal does not list, even if one of another
                    // history did.
                    history.seen.remove_unstamped();
                    (history.durable.floor, history.has_hole) = (stamp.generation, false);
                    (history.survey, history.copying, history.pins_done) = (Survey::default(), None, 0);
                    self.replica.repair = None;
                    if !history.is_open() {
                        history.durable.cuts.clear();
                    }
                    // Those that wait for a node may be forgotten now.
                    history.seals.values_mut().for_each(Check::retry);
                }
                history.seen.extend(seen);
                self.rows.put(Table::CrdtMeta, KEY_SEEN, history.seen.encode());
                if history.seen.covers(&history.seen_late) {
                    history.seen_late = Seen::default();
                }
            }
            Purpose::Merged(seen) => history.seen_late.extend(seen),
            _ => {}
        }
        self.rows.put(Table::CrdtMeta, KEY_SEEN_LATE, history.seen_late.encode());
    }

    /// Does the next page of the current stage.
    pub(super) fn forget(&mut self) -> Result<(), StoreError> {
        let Some(mut at) = self.replica.history.durable.forgetting.clone() else { return Ok(()) };
        let goes_on = match at.stage {
            Stage::Review => self.review(&mut at)?,
            Stage::OwnRemovals => self.review_own_removals(&mut at)?,
            Stage::Elements => at.has_nodes && self.sweep(&mut at)?,
            Stage::Nodes => self.delete_nodes(&mut at)?,
            // A kept node may have removed additions that are still to come.
            Stage::Tombstones => !at.has_kept && self.delete_tombstones(&mut at)?,
        };
        if !goes_on && at.stage == Stage::Elements && !at.repeated.is_empty() {
            // Other peers that were away may have the same nodes.
            self.publish(Pending::empty(Purpose::Merged(at.repeated.clone())))?;
        }
        let next = STAGES.get(at.stage as usize + 1);
        self.replica.history.durable.forgetting = match next {
            _ if goes_on => Some(at),
            Some(stage) => Some(Forgetting { stage: *stage, next: 0, key: Vec::new(), ..at }),
            None => None,
        };
        self.is_compacted = !goes_on && next.is_none();
        Ok(())
    }

    fn old_numbers(&self, from: NodeNumber) -> std::ops::Range<NodeNumber> {
        from..first_number(self.replica.history.durable.floor)
    }

    /// Like the other stages, this returns whether there was a page.
    fn review(&mut self, at: &mut Forgetting) -> Result<bool, StoreError> {
        let page = pages::nodes(self.store, self.old_numbers(at.next), self.replica.history.page_rows())?;
        let (mut removals, mut links) = (Removals::new(), BTreeSet::<&Cid>::new());
        for stored @ StoredNode { number, node, .. } in &page {
            (at.next, at.has_nodes, self.merged) = (number + 1, true, true);
            let mark = self.classify(stored, at);
            if mark.is_some() || !node.delta.tombstones.is_empty() && self.mark(*number)?.is_some() {
                let is_whole = self.repeat_removals(&node.delta, mark == Some(Mark::Unseen), &mut removals)?;
                node.delta.stamp.iter().filter(|_| !is_whole).for_each(|stamp| at.repeated.remove(stamp));
            }
            // The cluster may have had the removal of such a copy, without knowing what it stands for.
            if has_role(*number, Role::CheckedCopy) && !self.replica.history.has_seen(&stored.block, &node.delta) {
                let tombstones = self.removals_of(stored)?;
                self.repeat_removals(&Delta { tombstones, ..Delta::default() }, false, &mut removals)?;
            }
            mark.into_iter().for_each(|mark| self.set_mark(*number, mark));
            if mark == Some(Mark::Kept) {
                // The nodes that have removed its additions may be dropped.
                for tombstone in self.removals_of(stored)? {
                    removals.entry(tombstone.key.clone()).or_default().push(tombstone);
                }
                at.has_kept = true;
                self.replica.history.has_hole = true; // Most likely.
                continue;
            }
            let history = &mut self.replica.history;
            history.entries = history.entries.saturating_sub(entries(&node.delta));
            links.extend(&node.links);
        }
        for link in links {
            self.cut_link(link, at)?;
        }
        self.remove_all(removals, Purpose::Change)?;
        Ok(!page.is_empty())
    }

    /// `None`: the node can simply be dropped.
    fn classify(&self, StoredNode { number, block, node }: &StoredNode, at: &mut Forgetting) -> Option<Mark> {
        if self.stays(*number, block, &node.delta) {
            return Some(Mark::Kept);
        }
        let is_seen = has_role(*number, Role::Stub) || self.replica.history.has_seen(block, &node.delta);
        let stamp = node.delta.stamp.as_ref().filter(|_| !is_seen)?;
        at.has_unseen = true;
        let is_spare = match stamp.purpose {
            Purpose::Copy(_) => stamp.generation > at.real_copies,
            ref purpose => *purpose == Purpose::Cleanup,
        };
        // Another peer may have forgotten the originals of a copy that this one cannot check. It must then repeat the
        // copy.
        if !(is_spare && is_unchecked_copy(*number)) {
            at.repeated.insert(block, &node.delta);
        }
        (!is_spare).then_some(Mark::Unseen)
    }

    /// Whether a node belongs to the history that remains, whatever its number is.
    fn stays(&self, number: NodeNumber, block: &[u8], delta: &Delta) -> bool {
        let history = &self.replica.history;
        let by_stamp = delta.stamp.as_ref().map(|stamp| stamp.generation >= history.durable.floor);
        !has_role(number, Role::Stub) && by_stamp.unwrap_or_else(|| !history.has_seen(block, delta))
    }

    /// Gives up the link of a node that is dropped. A node below it that stays becomes a head.
    fn cut_link(&mut self, link: &Cid, at: &Forgetting) -> Result<(), StoreError> {
        if let Some(way) = self.replica.wanted.remove(link) {
            self.end_walk(link, way);
        }
        // Most links lead to nodes that the review has passed, so their blocks are rarely read again.
        if let Some((number, true)) = self.merge.number_of(&link.hash().to_bytes())?
            && (at.has_kept || number >= at.next)
        {
            let block = read_block(self.store, number)?;
            let delta = read_node(&block)?.delta;
            if self.stays(number, &block, &delta) {
                self.replica.heads.insert(*link, delta.priority);
            }
        }
        Ok(())
    }

    fn review_own_removals(&mut self, at: &mut Forgetting) -> Result<bool, StoreError> {
        let (floor, most) = (self.replica.history.durable.floor, self.replica.history.page_rows());
        let numbers = at.next.max(first_number(floor))..NodeNumber::MAX;
        let page = pages::numbered(self.store, (Table::CrdtMeta, PREFIX_MARK), numbers, most)?;
        let (mut removals, mut bytes) = (Removals::new(), 0);
        for (number, _) in &page {
            at.next = number + 1;
            let block = read_block(self.store, *number)?;
            self.repeat_removals(&read_node(&block)?.delta, false, &mut removals)?;
            if generation_of(*number) == floor {
                self.rows.delete(Table::CrdtMeta, mark_key(*number));
            }
            bytes += block.len();
            if bytes > PAGE_BYTES {
                break;
            }
        }
        self.remove_all(removals, Purpose::Change)?;
        Ok(!page.is_empty())
    }

    fn sweep(&mut self, at: &mut Forgetting) -> Result<bool, StoreError> {
        let page = pages::elements(self.store, &at.key, self.replica.history.page_rows())?;
        let goes_on = !page.is_empty();
        let (mut swept, mut repeated, mut cleanup) = (Vec::new(), Layers::default(), Removals::new());
        for element in page {
            at.key.clone_from(&element.key);
            self.replica.history.pins_done += 1;
            let Adders { gone, unseen, staying } = self.sort_out(&element.row.adders, at)?;
            if gone.is_empty() {
                continue;
            }
            let text = &element.text;
            let late = self.additions_to_repeat(&element, &unseen, &staying)?;
            if late.first().is_some_and(|(height, _)| *height == HIDDEN) {
                for adder in unseen {
                    self.merge.stamp_of(adder)?.iter().for_each(|stamp| at.repeated.remove(stamp));
                }
            }
            late.into_iter().for_each(|(height, addition)| repeated.push(height, addition));
            if self.replica.history.decision.has_earlier {
                cleanup.insert(text.clone(), self.merge.tombstones_of(&gone, text)?);
            }
            swept.push((element, gone));
            if self.merge.decoded_bytes() > 4 * PAGE_BYTES {
                break;
            }
        }
        // In this order, no peer sees a pin disappear for a moment: others merge the later node first.
        self.remove_all(cleanup, Purpose::Cleanup)?;
        let repeated = repeated.into_nodes();
        if !repeated.is_empty() {
            let links = self.heads_that_stay()?;
            self.repeat_additions(repeated, links)?;
        }
        for (StoredElement { key, text, row }, gone) in swept {
            let change = self.merge.forget((key, &text), row, &gone)?;
            self.merged |= change.is_some();
            self.changes.extend(change.and_then(pinset_change));
        }
        Ok(goes_on)
    }

    fn sort_out(&self, adders: &[NodeNumber], at: &Forgetting) -> Result<Adders, StoreError> {
        let (mut sorted, floor) = (Adders::default(), self.replica.history.durable.floor);
        for &adder in adders {
            let is_old = generation_of(adder) < floor;
            let mark = if is_old && !at.keeps_nothing() { self.mark(adder)? } else { None };
            sorted.unseen.extend((mark == Some(Mark::Unseen)).then_some(adder));
            (if is_old && mark != Some(Mark::Kept) { &mut sorted.gone } else { &mut sorted.staying }).push(adder);
        }
        Ok(sorted)
    }

    /// The heads that repeated additions link to. A peer that removes one of these must get the kept additions that it
    /// replaces.
    fn heads_that_stay(&mut self) -> Result<Vec<Cid>, StoreError> {
        let mut links = self.heads_to_link()?;
        for head in self.replica.heads.keys().filter(|_| !self.replica.history.is_open()) {
            if let Some((number, _)) = self.merge.number_of(&head.hash().to_bytes())?
                && self.mark(number)? == Some(Mark::Kept)
            {
                links.push(*head);
            }
        }
        Ok(links)
    }

    fn delete_nodes(&mut self, at: &mut Forgetting) -> Result<bool, StoreError> {
        let most = self.replica.history.page_rows();
        let page = pages::numbered(self.store, (Table::CrdtNodes, &[]), self.old_numbers(at.next), most)?;
        let mut deleted = BTreeSet::new();
        for (number, multihash) in &page {
            at.next = number + 1;
            let mark = self.mark(*number)?;
            mark.into_iter().for_each(|_| self.rows.delete(Table::CrdtMeta, mark_key(*number)));
            if mark != Some(Mark::Kept) {
                self.rows.delete(Table::CrdtIndex, multihash.clone());
                self.rows.delete(Table::CrdtNodes, number.to_be_bytes().to_vec());
                self.rows.delete(Table::CrdtBlocks, number.to_be_bytes().to_vec());
                deleted.insert(&multihash[..]);
            }
        }
        let is_deleted = |cid: &Cid| deleted.contains(&cid.hash().to_bytes()[..]);
        self.replica.heads.retain(|head, _| !is_deleted(head));
        for (cid, way) in self.replica.wanted.iter_mut().filter(|(_, way)| is_deleted(&way.root)) {
            (way.root, way.height) = (*cid, 0);
        }
        Ok(!page.is_empty())
    }

    fn delete_tombstones(&mut self, at: &mut Forgetting) -> Result<bool, StoreError> {
        let page = pages::rows(self.store, Table::CrdtTombs, pages::after(&at.key), self.replica.history.page_rows())?;
        for (key, generation) in &page {
            at.key = key.to_vec();
            let generation = generation.first_chunk().copied().map_or(0, Generation::from_be_bytes);
            if generation < self.replica.history.durable.floor {
                self.rows.delete(Table::CrdtTombs, key.clone());
            }
        }
        Ok(!page.is_empty())
    }

    fn mark(&self, number: NodeNumber) -> Result<Option<Mark>, StoreError> {
        let row = self.store.get(Table::CrdtMeta, &mark_key(number))?;
        Ok(row.and_then(|row| {
            [Mark::OwnRemovals, Mark::Unseen, Mark::Kept].into_iter().find(|mark| row == [*mark as u8][..])
        }))
    }

    fn set_mark(&mut self, number: NodeNumber, mark: Mark) {
        self.rows.put(Table::CrdtMeta, mark_key(number), vec![mark as u8]);
    }
}

impl Check {
    pub(super) fn new(seal: Cid) -> Self {
        Self { waiting: vec![seal], visited: BTreeSet::new(), seal: None, is_stuck: false, is_hopeless: false }
    }

    pub(super) fn can_go_on(&self) -> bool {
        !self.is_stuck
    }

    /// Whether this may still turn out to seal a generation.
    pub(super) fn may_raise_floor(&self) -> bool {
        !self.is_hopeless && self.seal.as_ref().is_none_or(|(_, stamp)| matches!(stamp.purpose, Purpose::Seal(_)))
    }

    /// The node that this check of a seal waits for, and the way to it.
    fn missing(&self, seal: Cid) -> Option<(Cid, Way)> {
        let (cid, (height, _)) = self.waiting.last().zip(self.seal.as_ref()).filter(|_| self.is_stuck)?;
        Some((*cid, Way { root: seal, height: *height, since: 0 }))
    }

    fn retry(&mut self) {
        self.is_stuck = false;
    }

    pub(super) fn note_arrival(&mut self, cid: &Cid) {
        if self.waiting.last() == Some(cid) {
            (self.is_stuck, self.is_hopeless) = (false, false);
        }
    }

    pub(super) fn note_missing(&mut self, cid: &Cid) {
        self.is_hopeless |= self.waiting.last() == Some(cid);
    }
}

impl Forgetting {
    pub(super) fn has_begun(&self) -> bool {
        self.stage > Stage::Review || self.next > 0
    }

    /// Its nodes do not link to the additions that were repeated so far. A peer that relied on this one could drop its
    /// own before it gets them.
    pub(super) fn note_new_generation(&mut self) {
        if self.stage == Stage::Elements && !self.key.is_empty() {
            self.repeated = Seen::default();
        }
    }

    /// Whether it is known that all additions of the earlier generations are simply dropped.
    pub(super) fn keeps_nothing(&self) -> bool {
        self.stage >= Stage::Elements && !self.has_kept && !self.has_unseen
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let proto = ForgettingProto {
            stage: self.stage as u64,
            next: self.next,
            key: self.key.clone(),
            real_copies: self.real_copies.into(),
            has_nodes: self.has_nodes,
            has_kept: self.has_kept,
            repeated: self.repeated.encode(),
            has_only_unseen: self.has_unseen && self.repeated.is_empty(),
        };
        proto.encode_to_vec()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let proto = ForgettingProto::decode(bytes).map_err(|_| Malformed)?;
        let repeated = if proto.has_only_unseen { Seen::default() } else { Seen::decode(&proto.repeated)? };
        Ok(Self {
            stage: STAGES.into_iter().find(|known| *known as u64 == proto.stage).ok_or(Malformed)?,
            next: proto.next,
            key: proto.key,
            real_copies: proto.real_copies.try_into().map_err(|_| Malformed)?,
            has_nodes: proto.has_nodes,
            has_kept: proto.has_kept,
            has_unseen: proto.has_only_unseen || !repeated.is_empty(),
            repeated,
        })
    }
}

fn mark_key(number: NodeNumber) -> Vec<u8> {
    [PREFIX_MARK, &number.to_be_bytes()].concat()
}

/// The stored form of [`Forgetting`].
#[derive(Message)]
struct ForgettingProto {
    #[prost(uint64, tag = "1")]
    stage: u64,
    #[prost(uint64, tag = "2")]
    next: u64,
    #[prost(bytes, tag = "3")]
    key: Vec<u8>,
    #[prost(uint64, tag = "4")]
    real_copies: u64,
    #[prost(bool, tag = "5")]
    has_nodes: bool,
    #[prost(bool, tag = "6")]
    has_kept: bool,
    #[prost(bytes, tag = "7")]
    repeated: Vec<u8>,
    #[prost(bool, tag = "8")]
    has_only_unseen: bool,
}
