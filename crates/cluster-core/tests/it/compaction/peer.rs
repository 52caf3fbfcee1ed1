//! A peer that a test moves step by step.

use bytes::Bytes;
use cluster_core::crdt::delta::cid_of;
use cluster_core::crdt::keys::{Row, element_value};
use cluster_core::crdt::replica::{Decision, Lead, Wanted};
use cluster_core::crdt::{Effect, Event, LocalChange, Replica, blocks};
use cluster_datastore::MemoryStore;
use cluster_types::Cid;
use cluster_types::store::{Datastore, DatastoreRead, Table};

pub(super) struct Peer(pub(super) MemoryStore, pub(super) Replica);

impl Peer {
    pub(super) fn new(seed: u8) -> Self {
        let mut replica = Replica::default();
        replica.start_stamping(&[seed]);
        Self(MemoryStore::new(), replica)
    }

    /// A version without compaction.
    pub(super) fn earlier() -> Self {
        let mut replica = Replica::default();
        replica.ignore_stamps();
        Self(MemoryStore::new(), replica)
    }

    pub(super) fn upgrade(&mut self, seed: u8) {
        self.1 = Replica::load(&self.0).expect("loaded");
        self.1.start_stamping(&[seed]);
    }

    pub(super) fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.1.step(event, &self.0, &mut effects).expect("stepped");
        for effect in effects {
            if let Effect::Write(batch) = effect {
                self.0.write(batch).expect("written");
            }
        }
    }

    pub(super) fn pin(&mut self, content: &str, value: &str) {
        self.step(Event::Local(vec![LocalChange::Put(cid_of(content.as_bytes()), value.into())]));
    }

    pub(super) fn unpin(&mut self, content: &str) {
        self.step(Event::Local(vec![LocalChange::Remove(cid_of(content.as_bytes()))]));
    }

    pub(super) fn value(&self, content: &str) -> Option<String> {
        let row = self.0.get(Table::CrdtElements, &cid_of(content.as_bytes()).sort_key()).expect("read")?;
        String::from_utf8(element_value(&row)?.to_vec()).ok()
    }

    /// How many living additions a pin has.
    pub(super) fn additions(&self, content: &str) -> usize {
        let key = cid_of(content.as_bytes()).sort_key();
        let row = self.0.get(Table::CrdtElements, &key).expect("read");
        row.and_then(|row| Row::decode(&key, &row)).map_or(0, |row| row.adders.len())
    }

    /// Merges the history of another peer, and does the work that follows from it.
    pub(super) fn hear(&mut self, other: &Self) {
        self.fetch(other, usize::MAX);
        while self.1.is_compacting() {
            self.step(Event::Compact);
        }
    }

    /// Merges at most so many nodes of another peer.
    pub(super) fn fetch(&mut self, other: &Self, most: usize) {
        self.walk(other.1.heads().keys().copied().collect(), other, most);
    }

    /// Merges at most so many nodes below these heads.
    pub(super) fn walk(&mut self, heads: Vec<Cid>, other: &Self, most: usize) {
        self.step(Event::Heads(heads));
        for _ in 0..most {
            let has = |wanted: Wanted| other.block(&wanted.cid).map(|block| (wanted.cid, block));
            let Some(block) = self.1.wanted().into_iter().find_map(has) else { break };
            self.step(Event::Blocks(vec![block]));
        }
    }

    fn block(&self, cid: &Cid) -> Option<Bytes> {
        blocks::by_hash(&self.0, &cid.hash().to_bytes()).expect("read")
    }

    /// Opens a generation, if none is open, and does nothing else.
    pub(super) fn open(&mut self) {
        while self.1.progress().generation == self.1.progress().floor {
            self.step(Event::Decided(Decision { lead: Lead::Opening, ..Decision::default() }));
            assert!(self.1.is_compacting(), "no compaction is due: {:?}", self.1.progress());
            self.step(Event::Compact);
        }
    }

    /// Gives up the generation that another peer or an earlier run has opened.
    pub(super) fn open_another(&mut self) {
        self.step(Event::Decided(Decision { lead: Lead::Opening, ..Decision::default() }));
        self.step(Event::Compact);
    }

    /// Changes another pin until a compaction is due, and opens a generation.
    pub(super) fn open_next(&mut self) {
        (0..9).for_each(|number| self.pin("b", &number.to_string()));
        self.open();
    }

    /// Computes its cut, as a member that is not the coordinator.
    pub(super) fn survey(&mut self) {
        self.step(Event::Decided(Decision { is_free: true, ..Decision::default() }));
        while self.1.is_compacting() {
            self.step(Event::Compact);
        }
    }

    /// Copies the pins to the open generation, and returns the heads of the copies.
    pub(super) fn copy(&mut self) -> Vec<Cid> {
        let before = self.1.heads().clone();
        self.fill(false);
        self.1.heads().keys().filter(|head| !before.contains_key(head)).copied().collect()
    }

    /// Copies the pins to the open generation. If `is_settled`, seals it too.
    pub(super) fn fill(&mut self, is_settled: bool) {
        loop {
            let (lead, agreed) = (Lead::Continuing, self.1.progress().cut);
            self.step(Event::Decided(Decision { is_free: true, is_settled, lead, agreed, ..Decision::default() }));
            if !self.1.is_compacting() {
                break;
            }
            self.step(Event::Compact);
        }
    }

    pub(super) fn compact_alone(&mut self) {
        self.open();
        self.fill(true);
    }

    pub(super) fn change_and_compact(&mut self) {
        self.open_next();
        self.fill(true);
    }
}
