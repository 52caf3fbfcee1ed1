//! Keeps track of what one peer wants from us, and of what we still have to send to it. All lists are bounded.

use crate::message::{Entry, Message, Presence, Want};
use cid::Cid;
use std::collections::BTreeMap;

/// The most wants of one peer that are kept until we have the block. As in the reference. Further wants are answered
/// once, and then forgotten.
const UNMET_MAX: usize = 1_024;

/// The most blocks that wait to be sent to one peer. Further ones are dropped, and the peer asks for them again.
const OWED_MAX: usize = 4_096;

/// If a peer asks only whether we have a block, and the block has at most this many bytes, we send the block itself.
/// This saves a round trip. As in the reference.
const SMALL: usize = 1_024;

/// What one peer wants, and what we still have to send to it.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The blocks that it wants and we do not have.
    unmet: BTreeMap<Cid, Want>,
    /// The blocks that we will send, in the order in which it asked for them.
    owed: BTreeMap<i64, Cid>,
    /// The keys of these blocks in `owed`. A message can want very many blocks, so searching `owed` for each would take
    /// too long.
    turns: BTreeMap<Cid, i64>,
    /// The answers that we will send about blocks.
    told: BTreeMap<Cid, Presence>,
}

impl Ledger {
    /// Whether there is anything to send.
    pub(crate) fn is_owed(&self) -> bool {
        !self.owed.is_empty() || !self.told.is_empty()
    }

    /// Whether nothing is remembered about this peer.
    pub(crate) fn is_empty(&self) -> bool {
        self.unmet.is_empty() && !self.is_owed()
    }

    /// The blocks that it wants and we did not have.
    pub(crate) fn unmet(&self) -> Vec<(Cid, Want)> {
        self.unmet.iter().map(|(cid, want)| (*cid, *want)).collect()
    }

    /// Handles its wantlist. `size` returns the size of a block, or `None` if we do not have it.
    pub(crate) fn take(&mut self, message: &Message, size: impl Fn(&Cid) -> Option<usize>) {
        if message.full {
            self.unmet.clear();
            self.owed.clear();
            self.turns.clear();
            self.told.clear();
        }
        for entry in &message.wants {
            if entry.cancel {
                self.forget(&entry.cid);
            } else {
                self.wants(entry, size(&entry.cid));
            }
        }
    }

    fn forget(&mut self, cid: &Cid) {
        self.unmet.remove(cid);
        self.told.remove(cid);
        if let Some(turn) = self.turns.remove(cid) {
            self.owed.remove(&turn);
        }
    }

    fn owe(&mut self, cid: Cid, turn: i64) {
        if let Some(before) = self.turns.insert(cid, turn) {
            self.owed.remove(&before);
        }
        self.owed.insert(turn, cid);
    }

    fn wants(&mut self, entry: &Entry, size: Option<usize>) {
        if let Some(size) = size {
            self.meet(entry.cid, entry.want, size);
            return;
        }
        if entry.send_dont_have && self.told.len() < OWED_MAX {
            self.told.insert(entry.cid, Presence::DontHave);
        }
        if self.unmet.len() < UNMET_MAX || self.unmet.contains_key(&entry.cid) {
            self.unmet.insert(entry.cid, entry.want);
        }
    }

    /// Must be called when we have a block that the peer wants.
    pub(crate) fn meet(&mut self, cid: Cid, want: Want, size: usize) {
        self.unmet.remove(&cid);
        self.told.remove(&cid);
        if want == Want::Block || size <= SMALL {
            if self.owed.len() < OWED_MAX && !self.turns.contains_key(&cid) {
                let turn = self.owed.last_key_value().map_or(0, |(last, _)| last + 1);
                self.owe(cid, turn);
            }
        } else if self.told.len() < OWED_MAX {
            self.told.insert(cid, Presence::Have);
        }
    }

    /// Takes out what to send next: all answers, and the first `count` blocks.
    pub(crate) fn next(&mut self, count: usize) -> (Vec<(Cid, Presence)>, Vec<Cid>) {
        let blocks: Vec<Cid> = (0..count).map_while(|_| self.owed.pop_first()).map(|(_, cid)| cid).collect();
        for cid in &blocks {
            self.turns.remove(cid);
        }
        (std::mem::take(&mut self.told).into_iter().collect(), blocks)
    }

    /// Puts back blocks that did not fit into a message. They are the first ones in the next message.
    pub(crate) fn put_back(&mut self, cids: Vec<Cid>) {
        for cid in cids.into_iter().rev() {
            let turn = self.owed.first_key_value().map_or(0, |(first, _)| first - 1);
            self.owe(cid, turn);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use multihash_codetable::{Code, MultihashDigest};

    fn entry(name: &str, want: Want, send_dont_have: bool) -> Entry {
        let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(name.as_bytes()));
        Entry { cid, priority: 1, cancel: false, want, send_dont_have }
    }

    fn message(wants: Vec<Entry>) -> Message {
        Message { wants, ..Message::default() }
    }

    #[test]
    fn small_blocks_are_sent_at_once_and_large_ones_get_a_have() {
        let mut ledger = Ledger::default();
        let (small, large) = (entry("small", Want::Have, false), entry("large", Want::Have, false));

        ledger.take(&message(vec![small, large]), |cid| Some(if *cid == small.cid { SMALL } else { SMALL + 1 }));
        assert_eq!(ledger.next(9), (vec![(large.cid, Presence::Have)], vec![small.cid]));
        ledger.take(&message(vec![Entry { want: Want::Block, ..large }]), |_| Some(SMALL + 1));
        assert_eq!(ledger.next(9), (vec![], vec![large.cid]));
        assert!(ledger.is_empty());
    }

    #[test]
    fn a_missing_block_gets_a_dont_have_on_request_and_is_sent_later() {
        let mut ledger = Ledger::default();
        let (loud, quiet) = (entry("loud", Want::Block, true), entry("quiet", Want::Have, false));

        ledger.take(&message(vec![loud, quiet]), |_| None);
        assert_eq!(ledger.next(9), (vec![(loud.cid, Presence::DontHave)], vec![]));
        assert_eq!(ledger.unmet().len(), 2);
        ledger.meet(loud.cid, Want::Block, 5_000);
        ledger.meet(quiet.cid, Want::Have, 5_000);
        assert_eq!(ledger.next(9), (vec![(quiet.cid, Presence::Have)], vec![loud.cid]));
    }

    #[test]
    fn cancellations_and_full_wantlists_remove_wants() {
        let mut ledger = Ledger::default();
        let (one, two) = (entry("one", Want::Block, true), entry("two", Want::Block, true));
        ledger.take(&message(vec![one, two]), |cid| (*cid == one.cid).then_some(10));

        ledger.take(&message(vec![Entry { cancel: true, ..one }]), |_| Some(10));
        assert_eq!(ledger.next(9), (vec![(two.cid, Presence::DontHave)], vec![]));
        ledger.take(&Message { full: true, ..Message::default() }, |_| None);
        assert!(ledger.is_empty());
    }

    #[test]
    fn blocks_are_sent_once_in_request_order() {
        let mut ledger = Ledger::default();
        let wants = ["c", "a", "d", "b", "a"].map(|name| entry(name, Want::Block, true));
        let [c, a, d, b, _] = wants.map(|entry| entry.cid);
        ledger.take(&message(wants.to_vec()), |_| Some(10));

        assert_eq!(ledger.next(3).1, [c, a, d]);
        ledger.put_back(vec![a, d]);
        ledger.take(&message(vec![Entry { cancel: true, ..wants[2] }, wants[0]]), |_| Some(10));
        assert_eq!(ledger.next(9).1, [a, b, c]);
        assert!(ledger.is_empty() && ledger.turns.is_empty());
    }

    #[test]
    fn a_peer_that_wants_everything_is_bounded() {
        let mut ledger = Ledger::default();
        let wants = |range: std::ops::Range<usize>| range.map(|n| entry(&n.to_string(), Want::Block, true)).collect();

        ledger.take(&message(wants(0..20_000)), |_| None);
        ledger.take(&message(wants(20_000..40_000)), |_| Some(1));

        assert_eq!((ledger.unmet.len(), ledger.told.len(), ledger.owed.len()), (UNMET_MAX, OWED_MAX, OWED_MAX));
    }
}
