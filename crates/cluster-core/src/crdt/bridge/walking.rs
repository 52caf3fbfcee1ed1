//! Follows announced heads down to the nodes that are known here, and reads the blocks that arrive on the way. A
//! repair walks through the whole DAG, to find blocks that are missing below the heads.
//!
//! As in go-ds-crdt 0.6.8, except that the blocks that a walk still needs are stored, so that it goes on after a crash.

use super::delta::{Delta, Node, links_of};
use super::{News, Step, blocks};
use crate::crdt::Effect;
use crate::crdt::draft::{PAGE_BYTES, all, number};
use crate::crdt::keys::{PREFIX_HEAD, PREFIX_WANTED};
use crate::crdt::set::HEIGHT_MAX;
use bytes::Bytes;
use cluster_types::Cid;
use cluster_types::store::{DatastoreRead, StoreError, Table};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of blocks that walks may wait for at a time.
const WANTED_MAX: usize = 100_000;
/// Once so many blocks are wanted, no further heads are followed until they are announced again. They must leave room
/// for what is below the others.
const HEADS_MAX: usize = 20_000;
/// Maximum number of unknown heads that are taken from one announcement. Any peer can announce thousands that do not
/// exist.
const HEADS_AT_ONCE: usize = 1_000;
/// Maximum number of blocks that are asked for at once. A walk begins with one, since most walks end there, and asks
/// for more as it goes on.
const BELOW_MAX: u32 = 2_000;
/// Blocks that are asked for at once when a walk goes on after a restart.
const BELOW_RESUMED: u32 = 64;
/// How many finished walks are remembered, in addition to two for each block that is wanted.
const WALKS_ENDED_MAX: usize = 1_000;

/// A block that a walk needs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// The CID of the block.
    pub cid: Cid,
    /// How many blocks the answer may have: this one, and those below it.
    pub most: u32,
}

/// The heads of the DAG, and the walks that are under way.
#[derive(Debug, Clone, Default)]
pub struct Walks {
    pub(super) heads: BTreeMap<Cid, u64>,
    wanted: BTreeMap<Cid, Way>,
    /// How many blocks each walk has brought so far, by the head it began at. The more there were, the more are asked
    /// for at once.
    brought: BTreeMap<Cid, u32>,
    repair: Option<Repair>,
}

/// How a wanted block was reached.
#[derive(Debug, Clone, Copy)]
struct Way {
    /// The announced head that it is below.
    root: Cid,
    /// The height of that head: 0 until the head itself is here.
    height: u64,
    /// When the walk began, and when it came to this block.
    begun: Duration,
    since: Duration,
}

/// A walk through the whole DAG, from what were its heads when it began.
#[derive(Debug, Clone)]
struct Repair {
    /// Nodes to look at, each with the head that it is below and that head's height.
    waiting: Vec<(Cid, Cid, u64)>,
    visited: BTreeSet<u64>,
}

impl Walks {
    /// Reads the heads and the wanted blocks.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load(store: &dyn DatastoreRead, now: Duration) -> Result<Self, StoreError> {
        let head = |(cid, height): (Bytes, Bytes)| Some((Cid::from_bytes(&cid).ok()?, number(&height)));
        let wanted = |(cid, way): (Bytes, Bytes)| {
            let root = Cid::from_bytes(way.get(8..)?).ok()?;
            Some((Cid::from_bytes(&cid).ok()?, Way { root, height: number(&way), begun: now, since: now }))
        };
        Ok(Self {
            heads: all(store, PREFIX_HEAD)?.into_iter().filter_map(head).collect(),
            wanted: all(store, PREFIX_WANTED)?.into_iter().filter_map(wanted).collect(),
            ..Self::default()
        })
    }

    /// The heads and their heights.
    #[must_use]
    pub fn heads(&self) -> &BTreeMap<Cid, u64> {
        &self.heads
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

    /// Whether a repair is under way.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        self.repair.is_some()
    }

    /// When the oldest walk began. Blocks that were given up as missing do not count.
    pub(in crate::crdt) fn behind_since(&self) -> Option<Duration> {
        self.wanted.values().map(|way| way.begun).min().filter(|begun| *begun != Duration::MAX)
    }

    pub(super) fn last_wanted_at(&self) -> Option<Duration> {
        self.wanted.values().map(|way| way.since).max()
    }

    /// What walks have brought so far can be higher than the heads.
    pub(super) fn height(&self) -> u64 {
        self.heads.values().copied().chain(self.wanted.values().map(|way| way.height)).max().unwrap_or(0)
    }
}

impl Step<'_, '_> {
    pub(super) fn follow_heads(&mut self, heads: &[Cid]) -> Result<(), StoreError> {
        let now = self.pins.now.mono;
        for head in heads {
            let wanted = &self.bridge.walks.wanted;
            let has_room = self.fetch.len() < HEADS_AT_ONCE && wanted.len() < HEADS_MAX;
            if has_room && !wanted.contains_key(head) && !self.has_node(head)? {
                self.want(*head, Way { root: *head, height: 0, begun: now, since: now });
            }
        }
        Ok(())
    }

    pub(in crate::crdt) fn blocks(&mut self, blocks: Vec<(Cid, Bytes)>) -> Result<(), StoreError> {
        let (mut news, behind_since) = (News::default(), self.bridge.walks.behind_since());
        for (cid, block) in blocks {
            self.arrived(cid, &block, &mut news)?;
        }
        if let Some(since) = behind_since.filter(|_| self.bridge.walks.behind_since() != behind_since) {
            self.pins.effects.push(Effect::CaughtUp(self.pins.now.mono.saturating_sub(since)));
        }
        let Walks { wanted, brought, .. } = &mut self.bridge.walks;
        // Blocks that were requested on the way down may have arrived in the same event.
        self.fetch.retain(|fetch| wanted.contains_key(&fetch.cid));
        if wanted.is_empty() || brought.len() > WALKS_ENDED_MAX + 2 * wanted.len() {
            let under_way: BTreeSet<Cid> = wanted.values().map(|way| way.root).collect();
            brought.retain(|root, _| under_way.contains(root));
        }
        self.apply(news, !self.pins.set.settings.is_follower)
    }

    /// If an announced head does not arrive at all, it is forgotten: a peer may have announced it and lost it in a
    /// crash. Any peer that has it will announce it again. Blocks below a node that is here are still wanted. But the
    /// nodes above them have already changed the pinset, so they are announced now: the peer that has the rest may
    /// never return.
    pub(in crate::crdt) fn missing(&mut self, cid: Cid) {
        let Some(way) = self.bridge.walks.wanted.get_mut(&cid) else { return };
        way.begun = Duration::MAX;
        let Way { root, height, .. } = *way;
        if root == cid {
            self.set_wanted(cid, None);
            self.pins.effects.push(Effect::Refused(cid, "it was announced, but no peer provides it".into()));
            return;
        }
        self.fetch.push(Wanted { cid, most: BELOW_RESUMED });
        self.has_new_head |= !self.bridge.walks.heads.contains_key(&root);
        self.set_head(root, Some(height));
    }

    /// Continues the walk through the whole DAG, or begins one. Requests every node that is not here.
    pub(in crate::crdt) fn repair(&mut self) -> Result<(), StoreError> {
        let heads = self.bridge.walks.heads.iter().rev().map(|(head, height)| (*head, *head, *height));
        let begin = || Repair { waiting: heads.collect(), visited: BTreeSet::new() };
        let mut repair = self.bridge.walks.repair.take().unwrap_or_else(begin);
        let (mut nodes, mut bytes, now) = (0, 0, self.pins.now.mono);
        while nodes < self.pins.set.settings.page_rows
            && bytes < PAGE_BYTES
            && let Some((cid, root, height)) = repair.waiting.pop()
        {
            nodes += 1;
            match self.number_of(&cid.hash().to_bytes())? {
                Some(number) if repair.visited.insert(number) => {
                    let block = blocks::by_number(self.pins.draft.store, number)?.unwrap_or_default();
                    bytes += block.len();
                    for link in links_of(&block) {
                        self.set_head(link, None); // A node below another node is not a head.
                        repair.waiting.push((link, root, height));
                    }
                }
                None if !self.bridge.walks.wanted.contains_key(&cid) => {
                    self.want(cid, Way { root, height, begun: now, since: now });
                }
                _ => {}
            }
        }
        self.bridge.walks.repair = Some(repair).filter(|repair| !repair.waiting.is_empty());
        Ok(())
    }

    /// If a walk from this node is under way, it goes on as a part of the walk from `root`, which is above the node.
    /// Otherwise it would end with another head, which stays until something is written here. Peers that only read
    /// would collect thousands of heads, which slows down each change.
    pub(super) fn take_over(&mut self, node: Cid, root: Cid, height: u64) {
        let Walks { wanted, brought, .. } = &mut self.bridge.walks;
        // Searching is worth the effort only if there was such a walk.
        if node == root || !(brought.contains_key(&node) || wanted.get(&node).is_some_and(|way| way.root == node)) {
            return;
        }
        let moved: Vec<_> = wanted.iter().filter(|(_, way)| way.root == node).map(|(cid, way)| (*cid, *way)).collect();
        if !moved.is_empty() {
            let below = brought.remove(&node).unwrap_or(0);
            brought.entry(root).and_modify(|total| *total = total.saturating_add(below)).or_insert(below);
        }
        moved.into_iter().for_each(|(cid, way)| self.set_wanted(cid, Some(Way { root, height, ..way })));
    }

    pub(in crate::crdt) fn set_head(&mut self, cid: Cid, height: Option<u64>) {
        let heads = &mut self.bridge.walks.heads;
        let before = if let Some(height) = height { heads.insert(cid, height) } else { heads.remove(&cid) };
        if before != height {
            let row = height.map(|height| height.to_be_bytes().to_vec());
            self.pins.draft.set(Table::CrdtMeta, &[PREFIX_HEAD, &cid.to_bytes()].concat(), row);
        }
    }

    /// Forgets all heads and walks.
    pub(super) fn end_walks(&mut self) {
        let Walks { heads, wanted, .. } = self.bridge.walks.clone();
        heads.into_keys().for_each(|cid| self.set_head(cid, None));
        wanted.into_keys().for_each(|cid| self.set_wanted(cid, None));
        self.bridge.walks = Walks::default();
    }

    fn set_wanted(&mut self, cid: Cid, way: Option<Way>) {
        let wanted = &mut self.bridge.walks.wanted;
        wanted.remove(&cid);
        wanted.extend(way.map(|way| (cid, way)));
        let row = way.map(|way| [&way.height.to_be_bytes()[..], &way.root.to_bytes()].concat());
        self.pins.draft.set(Table::CrdtMeta, &[PREFIX_WANTED, &cid.to_bytes()].concat(), row);
    }

    fn has_node(&mut self, cid: &Cid) -> Result<bool, StoreError> {
        Ok(self.number_of(&cid.hash().to_bytes())?.is_some())
    }

    fn want(&mut self, cid: Cid, way: Way) {
        if self.bridge.walks.wanted.len() < WANTED_MAX {
            self.set_wanted(cid, Some(Way { since: self.pins.now.mono, ..way }));
            let brought = self.bridge.walks.brought.get(&way.root).copied().unwrap_or(0);
            self.fetch.push(Wanted { cid, most: brought.saturating_mul(4).saturating_add(1).min(BELOW_MAX) });
        }
    }

    fn arrived(&mut self, cid: Cid, block: &Bytes, news: &mut News) -> Result<(), StoreError> {
        // Blocks that were not requested are ignored.
        let Some(mut way) = self.bridge.walks.wanted.get(&cid).copied() else { return Ok(()) };
        self.set_wanted(cid, None);
        if self.has_node(&cid)? {
            return Ok(());
        }
        let mut refuse = |reason: String| self.pins.effects.push(Effect::Refused(cid, reason));
        let Ok(mut node) = Node::decode(block).map_err(|error| refuse(error.to_string())) else { return Ok(()) };
        if node.delta.priority > HEIGHT_MAX {
            refuse(format!("invalid node height {}: too large", node.delta.priority));
            // The nodes below it are valid, because other peers have built on them.
            node.delta = Delta::default();
        }
        self.add_node(cid, block, &node.delta, news)?;
        if node.delta.stamp.as_ref().is_some_and(|stamp| stamp.catches_up == Some(true)) {
            self.bridge.give_way(self.pins.now.mono, 0);
        }
        let brought = self.bridge.walks.brought.entry(way.root).or_insert(0);
        *brought = brought.saturating_add(1);
        if cid == way.root {
            way.height = node.delta.priority;
        }
        // As in go-ds-crdt: if the store is empty, an announced node becomes a head at once.
        if node.links.is_empty() || (cid == way.root && self.bridge.walks.heads.is_empty()) {
            self.set_head(way.root, Some(way.height));
        }
        node.links.into_iter().try_for_each(|child| self.descend(child, way))
    }

    /// Continues below a node. Where the walk reaches a known node, its root becomes a head.
    fn descend(&mut self, child: Cid, way: Way) -> Result<(), StoreError> {
        self.take_over(child, way.root, way.height);
        let is_known = self.has_node(&child)? || self.bridge.walks.wanted.contains_key(&child);
        if is_known || self.bridge.walks.heads.contains_key(&child) {
            self.set_head(child, None);
            self.set_head(way.root, Some(way.height));
        }
        if !is_known {
            self.want(child, way);
        }
        Ok(())
    }
}
