//! Decides which peers are asked for the blocks that we want. This is a state machine: it gets the time and the answers
//! of peers, and returns what to ask.
//!
//! The peer that sent the latest block is asked for the next block itself. Other peers that sent blocks recently are
//! only asked whether they have it. If the first peer refuses or is slow, one of those that have the block is asked for
//! it. If none of them has it, or no peer has sent any blocks yet, all peers are asked. The reason is that the blocks
//! of a long file usually come from the same few peers.

use crate::message::{Entry, Want};
use cid::Cid;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most peers that are asked for one block at a time. A host is usually connected to fewer.
const ASKED_MAX: usize = 256;

/// How many of the peers that sent the latest blocks are asked for the next ones, before all others.
const GIVERS_ASKED: usize = 8;

/// If a peer was asked for a block and has not sent it after this time, another one is asked too.
const PATIENCE: Duration = Duration::from_millis(500);

/// After this time all peers are asked again, whatever they have answered before.
const AGAIN: Duration = Duration::from_secs(10);

/// An entry that must be sent to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ask<P> {
    pub(crate) peer: P,
    pub(crate) entry: Entry,
}

/// The blocks that we want.
#[derive(Debug)]
pub(crate) struct Wants<P> {
    wants: BTreeMap<Cid, Wanted<P>>,
    /// The peers that are connected.
    peers: BTreeSet<P>,
    /// The peers that sent blocks, in the order of their latest block.
    givers: Vec<P>,
    /// When each connected peer sent its latest block.
    gave: BTreeMap<P, Duration>,
    /// The priority of the latest want. It gets lower with each want, so that the first one is the most urgent.
    priority: i32,
}

impl<P> Default for Wants<P> {
    fn default() -> Self {
        Self {
            wants: BTreeMap::new(),
            peers: BTreeSet::new(),
            givers: Vec::new(),
            gave: BTreeMap::new(),
            priority: i32::MAX,
        }
    }
}

#[derive(Debug)]
struct Wanted<P> {
    priority: i32,
    /// The peers that were asked, and for what.
    asked: BTreeMap<P, Want>,
    /// The peers that have the block and were not asked for it yet.
    have: Vec<P>,
    /// The peers that were asked, and answered that they do not have the block.
    lacking: BTreeSet<P>,
    /// The peer that was asked for the block itself, and since when we wait for it.
    waiting: Option<(P, Duration)>,
    /// When the search for this block was started, or started again.
    since: Duration,
    /// Whether all peers were asked.
    broad: bool,
}

impl<P: Copy + Ord> Wants<P> {
    /// Whether no block is wanted.
    pub(crate) fn is_empty(&self) -> bool {
        self.wants.is_empty()
    }

    /// The peers that sent the latest blocks.
    pub(crate) fn givers(&self) -> &[P] {
        &self.givers
    }

    /// Whether this block is wanted, and all connected peers have answered that they do not have it.
    pub(crate) fn nobody_has(&self, cid: &Cid) -> bool {
        self.wants.get(cid).is_some_and(|wanted| self.peers.is_subset(&wanted.lacking))
    }

    /// The number of wanted blocks.
    pub(crate) fn len(&self) -> usize {
        self.wants.len()
    }

    /// Sets which peers are connected. New peers are asked for everything that is wanted. We no longer wait for peers
    /// that are gone.
    pub(crate) fn connected(&mut self, peers: BTreeSet<P>, now: Duration, asks: &mut Vec<Ask<P>>) {
        for gone in self.peers.difference(&peers).copied().collect::<Vec<_>>() {
            self.lost(gone, now, asks);
        }
        let new: Vec<P> = peers.difference(&self.peers).copied().collect();
        self.peers = peers;
        if new.is_empty() {
            return;
        }
        for (cid, wanted) in &mut self.wants {
            for peer in &new {
                wanted.make_room(*cid, asks);
                wanted.ask(*cid, *peer, Want::Have, asks);
            }
        }
    }

    /// Must be called when a peer is gone, or our wants could not be sent to it.
    pub(crate) fn lost(&mut self, peer: P, now: Duration, asks: &mut Vec<Ask<P>>) {
        self.givers.retain(|giver| *giver != peer);
        self.gave.remove(&peer);
        self.peers.remove(&peer);
        for (cid, wanted) in &mut self.wants {
            wanted.asked.remove(&peer);
            wanted.lacking.remove(&peer);
            wanted.have.retain(|other| *other != peer);
            if wanted.waiting.is_some_and(|(other, _)| other == peer) {
                wanted.waiting = None;
                wanted.next(*cid, &self.peers, now, asks);
            }
        }
    }

    /// Starts to want a block, and asks peers for it.
    pub(crate) fn want(&mut self, cid: Cid, now: Duration, asks: &mut Vec<Ask<P>>) {
        if self.wants.contains_key(&cid) {
            return;
        }
        self.priority = if self.priority == i32::MIN + 1 { i32::MAX } else { self.priority - 1 };
        let mut wanted = Wanted {
            priority: self.priority,
            asked: BTreeMap::new(),
            have: Vec::new(),
            lacking: BTreeSet::new(),
            waiting: None,
            since: now,
            broad: false,
        };
        wanted.ask_givers(cid, &self.peers, &self.givers, now, asks);
        self.wants.insert(cid, wanted);
    }

    /// Stops wanting a block. The peers that were asked get a cancellation.
    pub(crate) fn cancel(&mut self, cid: &Cid, asks: &mut Vec<Ask<P>>) {
        let Some(wanted) = self.wants.remove(cid) else { return };
        let told = wanted.asked.into_keys().map(|peer| Ask { peer, entry: cancellation(*cid) });
        asks.extend(told);
    }

    /// Handles a block that a peer sent. Returns whether it was wanted.
    pub(crate) fn block(&mut self, peer: P, cid: &Cid, now: Duration, asks: &mut Vec<Ask<P>>) -> bool {
        let Some(wanted) = self.wants.remove(cid) else { return false };
        if self.peers.contains(&peer) {
            self.gave.insert(peer, now);
        }
        self.givers.retain(|giver| *giver != peer);
        self.givers.push(peer);
        if self.givers.len() > ASKED_MAX {
            self.givers.remove(0);
        }
        // The sender knows that we have the block now. The others get a cancellation.
        let others = wanted.asked.into_keys().filter(|other| *other != peer);
        asks.extend(others.map(|peer| Ask { peer, entry: cancellation(*cid) }));
        true
    }

    /// Handles the answer that a peer has a block.
    pub(crate) fn have(&mut self, peer: P, cid: &Cid, now: Duration, asks: &mut Vec<Ask<P>>) {
        let Some(wanted) = self.wants.get_mut(cid) else { return };
        wanted.lacking.remove(&peer);
        // Only peers that were asked count. Otherwise the list could grow without limit.
        if wanted.asked.get(&peer) == Some(&Want::Have) && !wanted.have.contains(&peer) {
            wanted.have.push(peer);
            if wanted.waiting.is_none() {
                wanted.next(*cid, &self.peers, now, asks);
            }
        }
    }

    /// Handles the answer that a peer does not have a block.
    pub(crate) fn dont_have(&mut self, peer: P, cid: &Cid, now: Duration, asks: &mut Vec<Ask<P>>) {
        let Some(wanted) = self.wants.get_mut(cid) else { return };
        if wanted.asked.contains_key(&peer) {
            wanted.lacking.insert(peer);
        }
        wanted.have.retain(|other| *other != peer);
        if wanted.waiting.is_some_and(|(other, _)| other == peer) {
            wanted.waiting = None;
            wanted.next(*cid, &self.peers, now, asks);
        }
    }

    /// Must be called from time to time. If a peer is slow, another one is asked, and after [`AGAIN`] all peers are
    /// asked again.
    pub(crate) fn tick(&mut self, now: Duration, asks: &mut Vec<Ask<P>>) {
        let is_recent = |since: Duration| now.saturating_sub(since) < PATIENCE;
        let mut behind = BTreeMap::<P, Vec<(i32, Cid)>>::new();
        for (cid, wanted) in &mut self.wants {
            if now.saturating_sub(wanted.since) >= AGAIN {
                wanted.asked.clear();
                wanted.have.clear();
                wanted.lacking.clear();
                wanted.waiting = None;
                wanted.since = now;
                wanted.ask_givers(*cid, &self.peers, &self.givers, now, asks);
                wanted.ask_everybody(*cid, &self.peers, asks);
            } else if let Some((peer, since)) = &mut wanted.waiting
                && !is_recent(*since)
            {
                if self.gave.get(peer).copied().is_some_and(is_recent) {
                    *since = now;
                    behind.entry(*peer).or_default().push((wanted.priority, *cid));
                } else {
                    wanted.next(*cid, &self.peers, now, asks);
                }
            }
        }
        // A peer that was late with these blocks, but still sends others, has more to send than its connection can
        // carry. So another peer is asked for the half that it would send last. If another peer were asked for all of
        // them in the same order, both would send the same blocks at the same time.
        for mut late in behind.into_values() {
            late.sort_unstable();
            for (_, cid) in &late[..late.len().div_ceil(2)] {
                if let Some(wanted) = self.wants.get_mut(cid) {
                    wanted.next(*cid, &self.peers, now, asks);
                }
            }
        }
    }
}

impl<P: Copy + Ord> Wanted<P> {
    /// Asks the peers that sent blocks recently, and the latest of them for the block itself. If none of them is
    /// connected, all peers are asked.
    fn ask_givers(&mut self, cid: Cid, peers: &BTreeSet<P>, givers: &[P], now: Duration, asks: &mut Vec<Ask<P>>) {
        let mut givers = givers.iter().rev().filter(|giver| peers.contains(giver)).copied().take(GIVERS_ASKED);
        let Some(latest) = givers.next() else { return self.ask_everybody(cid, peers, asks) };
        self.ask(cid, latest, Want::Block, asks);
        self.waiting = Some((latest, now));
        givers.for_each(|giver| self.ask(cid, giver, Want::Have, asks));
    }

    /// Asks all peers that were not asked yet.
    fn ask_everybody(&mut self, cid: Cid, peers: &BTreeSet<P>, asks: &mut Vec<Ask<P>>) {
        self.broad = true;
        let others: Vec<P> = peers.iter().filter(|peer| !self.asked.contains_key(peer)).copied().collect();
        others.into_iter().for_each(|peer| self.ask(cid, peer, Want::Have, asks));
    }

    /// If no more peers can be asked, cancels the want at one that did not say that it has the block. This makes room
    /// for a new peer, which may have been connected because of this block.
    fn make_room(&mut self, cid: Cid, asks: &mut Vec<Ask<P>>) {
        if self.asked.len() < ASKED_MAX {
            return;
        }
        let useless = |(peer, want): &(&P, &Want)| **want == Want::Have && !self.have.contains(peer);
        if let Some(peer) = self.asked.iter().find(useless).map(|(peer, _)| *peer) {
            self.asked.remove(&peer);
            asks.push(Ask { peer, entry: cancellation(cid) });
        }
    }

    fn ask(&mut self, cid: Cid, peer: P, want: Want, asks: &mut Vec<Ask<P>>) {
        if self.asked.len() < ASKED_MAX || self.asked.contains_key(&peer) {
            self.asked.insert(peer, want);
            let entry = Entry { cid, priority: self.priority, cancel: false, want, send_dont_have: true };
            asks.push(Ask { peer, entry });
        }
    }

    /// Asks the next peer that has the block. If there is none, all peers are asked.
    fn next(&mut self, cid: Cid, peers: &BTreeSet<P>, now: Duration, asks: &mut Vec<Ask<P>>) {
        if !self.have.is_empty() {
            let peer = self.have.remove(0);
            self.ask(cid, peer, Want::Block, asks);
            self.waiting = Some((peer, now));
        } else if !self.broad {
            // The first peer that has the block will be asked for it at once. The peer that we waited for may still
            // send it earlier.
            self.waiting = None;
            self.ask_everybody(cid, peers, asks);
        }
    }
}

pub(crate) fn cancellation(cid: Cid) -> Entry {
    Entry { cid, priority: 0, cancel: true, want: Want::Block, send_dont_have: false }
}

#[cfg(test)]
mod tests {
    use super::*;
    use multihash_codetable::{Code, MultihashDigest};

    const NOW: Duration = Duration::ZERO;

    fn cid(text: &str) -> Cid {
        Cid::new_v1(0x55, Code::Sha2_256.digest(text.as_bytes()))
    }

    fn asked(asks: &mut Vec<Ask<u8>>) -> Vec<(u8, char)> {
        let letter = |entry: Entry| match (entry.cancel, entry.want) {
            (true, _) => 'c',
            (false, Want::Block) => 'b',
            (false, Want::Have) => 'h',
        };
        asks.drain(..).map(|ask| (ask.peer, letter(ask.entry))).collect()
    }

    fn wants_of(peers: &[u8]) -> (Wants<u8>, Vec<Ask<u8>>) {
        let (mut wants, mut asks) = (Wants::default(), Vec::new());
        wants.connected(peers.iter().copied().collect(), NOW, &mut asks);
        (wants, asks)
    }

    #[test]
    fn all_peers_are_queried_and_the_block_is_requested_from_one_that_has_it() {
        let (mut wants, mut asks) = wants_of(&[1, 2, 3]);
        let (first, second) = (cid("first"), cid("second"));

        wants.want(first, NOW, &mut asks);
        assert_eq!(asked(&mut asks), [(1, 'h'), (2, 'h'), (3, 'h')]);
        wants.dont_have(1, &first, NOW, &mut asks);
        wants.have(3, &first, NOW, &mut asks);
        wants.have(2, &first, NOW, &mut asks);
        assert_eq!(asked(&mut asks), [(3, 'b')]);
        assert!(wants.block(3, &first, NOW, &mut asks));
        assert_eq!(asked(&mut asks), [(1, 'c'), (2, 'c')]);
        assert!(!wants.block(3, &first, NOW, &mut asks) && wants.is_empty());

        // The peer that sent a block is asked for the next one at once, and no other peer is.
        wants.want(second, NOW, &mut asks);
        assert_eq!(asked(&mut asks), [(3, 'b')]);
    }

    #[test]
    fn other_peers_are_asked_when_recent_senders_lack_the_next_block() {
        let (mut wants, mut asks) = wants_of(&[1, 2, 3, 4]);
        for (giver, text) in [(1, "one"), (2, "two")] {
            wants.want(cid(text), NOW, &mut asks);
            assert!(wants.block(giver, &cid(text), NOW, &mut asks));
        }
        asks.clear();

        // If the peer does not have the block, others are asked at once. If it is silent, they are asked after a while.
        let (refused, awaited) = (cid("refused"), cid("awaited"));
        wants.want(refused, NOW, &mut asks);
        assert_eq!(asked(&mut asks), [(2, 'b'), (1, 'h')]);
        wants.dont_have(2, &refused, NOW, &mut asks);
        assert_eq!(asked(&mut asks), [(3, 'h'), (4, 'h')]);
        wants.have(4, &refused, NOW, &mut asks);
        assert_eq!(asked(&mut asks), [(4, 'b')]);
        wants.cancel(&refused, &mut asks);
        asks.clear();

        wants.want(awaited, NOW, &mut asks);
        assert_eq!(asked(&mut asks), [(2, 'b'), (1, 'h')]);
        wants.tick(PATIENCE, &mut asks);
        assert_eq!(asked(&mut asks), [(3, 'h'), (4, 'h')]);
        wants.have(3, &awaited, PATIENCE, &mut asks);
        assert_eq!(asked(&mut asks), [(3, 'b')]);
        assert!(wants.block(2, &awaited, NOW, &mut asks));

        // A peer that sent blocks before disconnects.
        asks.clear();
        let gone = cid("gone");
        wants.want(gone, PATIENCE, &mut asks);
        assert_eq!(asked(&mut asks), [(2, 'b'), (1, 'h')]);
        wants.connected([3, 4].into(), PATIENCE, &mut asks);
        assert_eq!(asked(&mut asks), [(3, 'h'), (4, 'h')]);
    }

    #[test]
    fn a_peer_that_refuses_is_slow_or_disconnects_is_replaced() {
        let (mut wants, mut asks) = wants_of(&[1, 2, 3, 4]);
        let wanted = cid("wanted");
        wants.want(wanted, NOW, &mut asks);
        for peer in [1, 2, 3, 4] {
            wants.have(peer, &wanted, NOW, &mut asks);
        }
        asks.retain(|ask| ask.entry.want == Want::Block);
        assert_eq!(asked(&mut asks), [(1, 'b')]);

        wants.dont_have(1, &wanted, NOW, &mut asks);
        assert_eq!(asked(&mut asks), [(2, 'b')]);
        wants.tick(PATIENCE, &mut asks);
        assert_eq!(asked(&mut asks), [(3, 'b')]);
        wants.connected([1, 2, 4].into(), PATIENCE, &mut asks);
        assert_eq!(asked(&mut asks), [(4, 'b')]);
        wants.tick(AGAIN, &mut asks);
        assert_eq!(asked(&mut asks), [(1, 'h'), (2, 'h'), (4, 'h')]);
    }

    /// When a connection is saturated, the peers that have the blocks must not all send the same ones at the same time.
    #[test]
    fn the_last_blocks_of_a_busy_peer_are_requested_from_another() {
        let (mut wants, mut asks) = wants_of(&[1, 2]);
        let wanted = ["a", "b", "c", "d", "e"].map(cid);
        for cid in &wanted {
            wants.want(*cid, NOW, &mut asks);
            wants.have(1, cid, NOW, &mut asks);
            wants.have(2, cid, NOW, &mut asks);
        }
        assert!(wants.block(1, &wanted[0], PATIENCE, &mut asks));
        let mut asked = |now| {
            asks.clear();
            wants.tick(now, &mut asks);
            let mut asked: Vec<_> = asks.iter().map(|ask| (ask.entry.cid, ask.peer)).collect();
            asked.sort_by_key(|(cid, _)| wanted.iter().position(|wanted| wanted == cid));
            asked
        };

        assert_eq!(asked(PATIENCE), [(wanted[3], 2), (wanted[4], 2)]);
        // The peer has been silent since then.
        assert_eq!(asked(2 * PATIENCE), [(wanted[1], 2), (wanted[2], 2)]);
    }

    #[test]
    fn new_peers_are_asked_too_and_unsolicited_answers_are_ignored() {
        let (mut wants, mut asks) = wants_of(&[]);
        let wanted = cid("wanted");
        wants.want(wanted, NOW, &mut asks);
        assert_eq!(asked(&mut asks), []);

        wants.have(9, &wanted, NOW, &mut asks);
        assert_eq!(asked(&mut asks), []);
        wants.connected([7].into(), NOW, &mut asks);
        assert_eq!(asked(&mut asks), [(7, 'h')]);
        wants.cancel(&wanted, &mut asks);
        assert_eq!(asked(&mut asks), [(7, 'c')]);
    }

    #[test]
    fn the_number_of_asked_peers_is_bounded_but_new_peers_are_still_asked() {
        let (mut wants, mut asks) = (Wants::<usize>::default(), Vec::new());
        wants.connected((0..ASKED_MAX + 50).collect(), NOW, &mut asks);

        wants.want(cid("wanted"), NOW, &mut asks);
        assert_eq!(asks.len(), ASKED_MAX);

        // A new peer is asked in place of one that did not say that it has the block.
        asks.clear();
        wants.have(0, &cid("wanted"), NOW, &mut asks);
        wants.connected((0..ASKED_MAX + 51).collect(), NOW, &mut asks);
        let told: Vec<_> = asks.iter().map(|ask| (ask.peer, ask.entry.cancel, ask.entry.want)).collect();
        assert_eq!(told, [(0, false, Want::Block), (1, true, Want::Block), (ASKED_MAX + 50, false, Want::Have)]);
    }

    #[test]
    fn nobody_has_a_block_only_when_every_connected_peer_has_said_so() {
        let (mut wants, mut asks, cid, now) = (Wants::<u8>::default(), Vec::new(), Cid::default(), Duration::ZERO);
        wants.connected(BTreeSet::from([1, 2]), now, &mut asks);
        wants.want(cid, now, &mut asks);

        wants.dont_have(1, &cid, now, &mut asks);
        assert!(!wants.nobody_has(&cid));
        wants.dont_have(2, &cid, now, &mut asks);
        assert!(wants.nobody_has(&cid));
        wants.have(1, &cid, now, &mut asks);
        assert!(!wants.nobody_has(&cid));
    }
}
