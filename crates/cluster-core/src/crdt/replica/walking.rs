//! Follows announced heads down to the nodes that are known here, and merges the blocks that arrive on the way. A
//! repair walks through the whole DAG, to find blocks that are missing below the heads.

use super::{BELOW_RESUMED, PRIORITY_MAX, Replica, Step, Unpinned, WANTED_MAX, Wanted, Way};
use crate::crdt::blocks;
use crate::crdt::delta::{Delta, Element, Node, links_of};
use crate::crdt::keys::{NodeNumber, Role, cid_of_key, has_role};
use crate::crdt::stamp::Purpose;
use bytes::Bytes;
use cluster_types::Cid;
use cluster_types::store::StoreError;
use std::collections::{BTreeMap, BTreeSet};

/// Once so many blocks are wanted, no further heads are followed until they are announced again. They must leave room
/// for what is below the others.
const HEADS_MAX: usize = 20_000;

/// Maximum number of unknown heads that are taken from one announcement. Any peer can announce thousands that do not
/// exist.
pub(super) const HEADS_AT_ONCE: usize = 1_000;

/// Maximum number of blocks that are asked for at once. A walk begins with one, since most walks end there, and asks
/// for more as it goes on.
const BELOW_MAX: u32 = 2_000;

/// How many nodes one step of a repair looks at, and about how many bytes of them: some milliseconds of work, so that
/// other events need not wait. After an import nodes have a megabyte each.
pub(super) const REPAIR_STEP: usize = 500;
const REPAIR_BYTES: usize = 1 << 20;

/// How many finished walks are remembered, in addition to two for each block that is wanted.
pub(super) const WALKS_ENDED_MAX: usize = 1_000;

/// A walk through the whole DAG, from what were its heads when it began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Repair {
    /// Nodes to look at, each with the head that it is below and that head's height.
    waiting: Vec<(Cid, Cid, u64)>,
    visited: BTreeSet<NodeNumber>,
}

impl Step<'_> {
    pub(super) fn announced(&mut self, heads: &[Cid]) -> Result<(), StoreError> {
        for head in heads {
            self.replica.seen.insert(*head);
            let has_room = self.fetch.len() < HEADS_AT_ONCE && self.replica.wanted.len() < HEADS_MAX;
            if has_room && !self.replica.wanted.contains_key(head) && !self.is_processed(head)? {
                let since = self.merge.next_number();
                self.want(*head, Way { root: *head, height: 0, since });
            }
        }
        Ok(())
    }

    fn is_processed(&mut self, cid: &Cid) -> Result<bool, StoreError> {
        let known = self.merge.number_of(&cid.hash().to_bytes())?;
        Ok(known.is_some_and(|(_, processed)| processed))
    }

    pub(super) fn want(&mut self, cid: Cid, way: Way) {
        if self.replica.wanted.len() < WANTED_MAX {
            self.replica.wanted.insert(cid, way);
            let brought = self.replica.walks.get(&way.root).copied().unwrap_or(0);
            self.fetch.push(Wanted { cid, most: brought.saturating_mul(4).saturating_add(1).min(BELOW_MAX) });
        }
    }

    pub(super) fn blocks(&mut self, blocks: Vec<(Cid, Bytes)>) -> Result<(), StoreError> {
        let mut late = BTreeMap::new();
        for (cid, block) in blocks {
            self.arrived(cid, &block, &mut late)?;
        }
        self.remove_all(late, Purpose::Change)?;
        self.clean_up_holes()?;
        // Blocks that were requested on the way down may have arrived in the same event.
        let wanted = &self.replica.wanted;
        self.fetch.retain(|fetch| wanted.contains_key(&fetch.cid));
        self.forget_ended_walks();
        Ok(())
    }

    /// If an announced head does not arrive at all, it is forgotten: a peer may have announced it and lost it in a
    /// crash. Any peer that has it will announce it again. Blocks below a node that is here are still wanted. But the
    /// nodes above them have already changed the pinset, so they are announced now: the peer that has the rest may
    /// never return.
    pub(super) fn missing(&mut self, cid: Cid) {
        let Some(Way { root, height, .. }) = self.replica.wanted.get(&cid).copied() else { return };
        if root == cid {
            self.replica.wanted.remove(&cid);
            return;
        }
        self.replica.history.note_missing(&cid);
        self.fetch.push(Wanted { cid, most: BELOW_RESUMED });
        if self.replica.heads.insert(root, height).is_none() {
            self.announce.push(root);
        }
    }

    /// Searches the finished walks only when at least half of the remembered ones have ended, so that it is worth the
    /// effort.
    fn forget_ended_walks(&mut self) {
        let Replica { wanted, walks, taken_over, unpinned, .. } = &mut *self.replica;
        if wanted.is_empty() {
            walks.clear();
            taken_over.clear();
            unpinned.clear();
        } else if walks.len().max(taken_over.len()) > WALKS_ENDED_MAX + 2 * wanted.len() {
            let under_way: BTreeSet<Cid> = wanted.values().map(|way| way.root).collect();
            walks.retain(|root, _| under_way.contains(root));
            taken_over.retain(|_, above| under_way.contains(above));
        }
    }

    /// Merges a block. What it adds may have been unpinned here meanwhile: the tombstones for that are added to `late`,
    /// by their keys.
    fn arrived(
        &mut self,
        cid: Cid,
        block: &Bytes,
        late: &mut BTreeMap<String, Vec<Element>>,
    ) -> Result<(), StoreError> {
        // Blocks that were not requested are ignored.
        let Some(mut way) = self.replica.wanted.remove(&cid) else { return Ok(()) };
        if self.is_processed(&cid)? {
            return Ok(());
        }
        let node = match Node::decode(block) {
            // The nodes below it are valid, because other peers have built on them.
            Ok(node) if node.delta.priority > PRIORITY_MAX => {
                self.refused.push((cid, format!("invalid node height {}: too large", node.delta.priority)));
                Node { delta: Delta::default(), ..node }
            }
            Ok(node) => node,
            Err(error) => {
                self.refused.push((cid, error.to_string()));
                return Ok(());
            }
        };
        let number = self.merge_node(&cid, block.to_vec(), &node.delta)?;
        if has_role(number, Role::Stub) {
            self.holes.extend((cid != way.root).then_some(number));
            self.end_walk(&cid, way);
            return Ok(());
        }
        if !self.replica.unpinned.is_empty() {
            for element in &node.delta.elements {
                let unpinned = cid_of_key(&element.key).and_then(|pin| self.replica.unpinned.get(&pin));
                let is_earlier = |u: &Unpinned| u.at >= way.since && u.height >= node.delta.priority;
                if unpinned.is_some_and(is_earlier) {
                    let tombstone = Element::tombstone(&element.key, &cid.hash().to_bytes());
                    late.entry(element.key.clone()).or_default().push(tombstone);
                }
            }
        }
        let brought = self.replica.walks.entry(way.root).or_insert(0);
        *brought = brought.saturating_add(1);
        if cid == way.root {
            way.height = node.delta.priority;
        }
        // As in go-ds-crdt: if the store is empty, an announced node becomes a head at once.
        if node.links.is_empty() || (cid == way.root && self.replica.heads.is_empty()) {
            self.replica.heads.insert(way.root, way.height);
        }
        for child in node.links {
            self.descend(child, way)?;
        }
        Ok(())
    }

    /// Ends the walk that has led to this node, because the node is forgotten.
    pub(super) fn end_walk(&mut self, cid: &Cid, way: Way) {
        if *cid != way.root {
            self.replica.heads.insert(way.root, way.height);
        }
    }

    /// Continues below a node. Where the walk reaches a known node, its root becomes a head.
    fn descend(&mut self, child: Cid, way: Way) -> Result<(), StoreError> {
        let known = self.merge.number_of(&child.hash().to_bytes())?;
        let processed = known.is_some_and(|(_, processed)| processed);
        self.holes.extend(known.map(|(number, _)| number).filter(|number| has_role(*number, Role::Stub)));
        let Way { root, height: root_height, .. } = way;
        self.take_over(child, root, root_height);
        if self.replica.heads.contains_key(&child) && child != root {
            self.replica.heads.remove(&child);
            self.replica.heads.insert(root, root_height);
        } else if processed || self.replica.wanted.contains_key(&child) {
            self.replica.heads.insert(root, root_height);
            return Ok(());
        }
        if !processed {
            self.want(child, way);
        }
        Ok(())
    }

    /// If a walk from this node is under way, it goes on as a part of the walk from `root`, which is above the node.
    /// Otherwise it would end with another head, which stays until something is written here. Peers that only read
    /// would collect thousands of heads, which slows down each change.
    pub(super) fn take_over(&mut self, node: Cid, root: Cid, root_height: u64) {
        let Replica { wanted, walks, taken_over, .. } = &mut *self.replica;
        // Searching is worth the effort only if there was such a walk.
        if node == root || !(walks.contains_key(&node) || wanted.get(&node).is_some_and(|way| way.root == node)) {
            return;
        }
        let moved: Vec<_> = wanted.values_mut().filter(|way| way.root == node).collect();
        if moved.is_empty() {
            return;
        }
        moved.into_iter().for_each(|way| (way.root, way.height) = (root, root_height));
        taken_over.values_mut().filter(|above| **above == node).for_each(|above| *above = root);
        taken_over.insert(node, root);
        let brought = walks.remove(&node).unwrap_or(0);
        let total = walks.entry(root).or_insert(0);
        *total = total.saturating_add(brought);
    }

    /// Continues the walk through the whole DAG, or begins one. Requests every node that has not been processed.
    pub(super) fn repair(&mut self) -> Result<(), StoreError> {
        // The nodes that are about to be dropped would take the place of heads that stay.
        if self.replica.history.durable.forgetting.is_some() {
            self.replica.repair = None;
            return Ok(());
        }
        let heads = self.replica.heads.iter().rev().map(|(head, height)| (*head, *head, *height));
        let begin = || Repair { waiting: heads.collect(), visited: BTreeSet::new() };
        let mut repair = self.replica.repair.take().unwrap_or_else(begin);
        let (mut nodes, mut bytes) = (0, 0);
        while nodes < REPAIR_STEP
            && bytes < REPAIR_BYTES
            && let Some((cid, head, height)) = repair.waiting.pop()
        {
            nodes += 1;
            match self.merge.number_of(&cid.hash().to_bytes())? {
                Some((number, _)) if has_role(number, Role::Stub) => self.replica.history.has_hole = true,
                Some((number, true)) => {
                    if !repair.visited.insert(number) {
                        continue;
                    }
                    let block = blocks::by_number(self.store, number)?.unwrap_or_default();
                    bytes += block.len();
                    for link in links_of(&block) {
                        self.replica.heads.remove(&link); // A node below another node is not a head.
                        repair.waiting.push((link, head, height));
                    }
                }
                _ if self.replica.wanted.contains_key(&cid) => {}
                _ => self.want(cid, Way { root: head, height, since: 0 }),
            }
        }
        self.replica.repair = Some(repair).filter(|repair| !repair.waiting.is_empty());
        Ok(())
    }
}
