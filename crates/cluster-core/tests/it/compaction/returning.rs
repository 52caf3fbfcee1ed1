//! Peers that return after they have missed a compaction, step by step.

use cluster_core::crdt::delta::cid_of;
use cluster_core::crdt::keys::element_value;
use cluster_core::crdt::replica::{Decision, Lead};
use cluster_core::crdt::{Effect, Event, LocalChange, Replica};
use cluster_datastore::MemoryStore;
use cluster_types::store::{Datastore, DatastoreRead, Table};

struct Peer(MemoryStore, Replica);

impl Peer {
    fn new(seed: u8) -> Self {
        let mut replica = Replica::default();
        replica.sign(&[seed]);
        Self(MemoryStore::new(), replica)
    }

    fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.1.step(event, &self.0, &mut effects).expect("stepped");
        for effect in effects {
            if let Effect::Write(batch) = effect {
                self.0.write(batch).expect("written");
            }
        }
    }

    fn pin(&mut self, content: &str, value: &str) {
        self.step(Event::Local(vec![LocalChange::Put(cid_of(content.as_bytes()), value.into())]));
    }

    fn value(&self, content: &str) -> Option<String> {
        let row = self.0.get(Table::CrdtElements, &cid_of(content.as_bytes()).sort_key()).expect("read")?;
        String::from_utf8(element_value(&row)?.to_vec()).ok()
    }

    /// Merges the history of another peer, and does the work that follows from it.
    fn hear(&mut self, other: &Self) {
        self.step(Event::Heads(other.1.heads().keys().copied().collect()));
        while let Some(wanted) = self.1.wanted().pop() {
            let number = other.0.get(Table::CrdtIndex, &wanted.cid.hash().to_bytes()).expect("read").expect("a node");
            let block = other.0.get(Table::CrdtBlocks, &number[..8]).expect("read").expect("a block");
            self.step(Event::Blocks(vec![(wanted.cid, block)]));
        }
        while self.1.is_compacting() {
            self.step(Event::Compact);
        }
    }

    fn compact_alone(&mut self) {
        let before = self.1.progress().floor;
        while self.1.progress().floor == before || self.1.is_compacting() {
            let progress = self.1.progress();
            let lead = if progress.generation == before { Lead::Opening } else { Lead::Continuing };
            let decision =
                Decision { is_free: true, is_settled: true, lead, agreed: progress.cut, ..Decision::default() };
            self.step(Event::Decided(decision));
            self.step(Event::Compact);
        }
    }
}

#[test]
fn of_two_missed_changes_the_later_wins_whoever_repeats_them() {
    let [mut cluster, mut later, mut earlier] = [1, 2, 3].map(Peer::new);
    cluster.pin("a", "first");
    later.hear(&cluster);
    later.pin("a", "second");
    earlier.hear(&later);
    later.pin("a", "third");
    // Its heads are higher now than those of all others.
    (0..20).for_each(|number| earlier.pin("b", &number.to_string()));
    cluster.compact_alone();

    for returning in [&mut later, &mut earlier] {
        returning.hear(&cluster);
    }
    cluster.hear(&later);
    cluster.hear(&earlier);

    assert_eq!([cluster.value("a"), cluster.value("b")], [Some("third".into()), Some("19".into())]);
}

#[test]
fn a_missed_addition_that_has_lost_outlives_a_missed_removal_of_the_winner() {
    let [mut cluster, mut adding, mut removing] = [1, 2, 3].map(Peer::new);
    cluster.pin("a", "first");
    removing.hear(&cluster);
    removing.step(Event::Local(vec![LocalChange::Remove(cid_of(b"a"))]));
    adding.pin("a", "second");
    cluster.compact_alone();
    adding.hear(&cluster);
    cluster.hear(&adding);
    assert_eq!(cluster.value("a"), Some("first".into()));
    for round in 0..2 {
        (0..9).for_each(|number| cluster.pin("b", &format!("{round} {number}")));
        cluster.compact_alone();
    }

    assert!(cluster.1.progress().entries < 5, "two pins, and the nodes that open and seal: {:?}", cluster.1.progress());

    removing.hear(&cluster);
    cluster.hear(&removing);

    assert_eq!(cluster.value("a"), Some("second".into()));
}
