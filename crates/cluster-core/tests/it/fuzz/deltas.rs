//! Checks that hold for a replica, whatever other peers send. The programs in `fuzz/` use this file too.

use cluster_core::crdt::bridge::blocks;
use cluster_core::crdt::bridge::delta::{Node, cid_of, decode_heads, encode_heads};
use cluster_core::crdt::bridge::roster::Report;
use cluster_core::crdt::bridge::stamp::Stamp;
use cluster_core::crdt::migration::Migration;
use cluster_core::crdt::set::message::{Announcement, Message, Reply, Request};
use cluster_core::crdt::set::{Author, Row, Space};
use cluster_core::crdt::{Effect, Event, Replica, ReplicaError, Settings, stored};
use cluster_core::pinset::totals::Totals;
use cluster_datastore::MemoryStore;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, Table};
use cluster_types::{Cid, Edit, Owner, PeerId, Pin, PinOptions, Time};
use serde_json::Value;
use std::ops::Bound;
use std::sync::LazyLock;

/// The blocks of a recorded history, the oldest first.
static HISTORY: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let trace: Value = serde_json::from_str(include_str!("../../data/crdt_trace.json")).expect("JSON");
    let steps = trace["steps"].as_array().expect("a list").iter();
    let nodes = steps.filter_map(|step| step["nodes"].as_array()).flatten();
    nodes.map(|node| hex::decode(node["block_hex"].as_str().expect("a block")).expect("hexadecimal")).collect()
});

/// All messages with which a peer merges another and then fetches an update, and that peer before each reply.
static EXCHANGE: LazyLock<(Vec<Vec<u8>>, Vec<Peer>)> = LazyLock::new(|| {
    let (mut source, mut peer, mut messages, mut waiting) =
        (Peer::new(b"source"), Peer::new(b"peer"), Vec::new(), Vec::new());
    source.step(Event::Report(other(), Report::default()));
    for owner in [Owner::SHARED, Owner::user("ann")] {
        let pin = Pin::new(cid_of(b"pin"), PinOptions::default());
        source.step(Event::Local(vec![Edit::Request(owner, pin.clone()), Edit::Place(pin.cid, vec![other()])]));
        let heads = source.replica.walks().heads().keys();
        messages.extend(
            heads.filter_map(|head| Some(blocks::by_hash(&source.store, &head.hash().to_bytes()).ok()??.to_vec())),
        );
        let announcement = source.replica.announcement().expect("news");
        messages.push(announcement.encode_to_vec());
        peer.step(Event::Announced(other(), announcement));
        while let Some(request) = peer.asked.clone() {
            let reply = source.replica.answer(Space::Pins, request.clone(), &source.store).expect("answered");
            messages.extend([request.encode_to_vec(), reply.encode_to_vec()]);
            waiting.push(peer.copy());
            peer.step(Event::Replied(other(), Space::Pins, request, Some(reply)));
        }
    }
    assert_eq!((waiting.len(), peer.replica.pin_count()), (3, 1), "the context, the rows and the log");
    (messages, waiting)
});

/// Blocks, one with a seal, all kinds of messages, and a row of an earlier layout.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let heads: Vec<_> = HISTORY.iter().map(|block| cid_of(block)).collect();
    let (mut sealing, seal) =
        (Node::decode(&HISTORY[0]).expect("a node"), vec![10, 6, 8, 7, 24, 0, 32, 2, 18, 4, 8, 1, 16, 9]);
    sealing.delta.stamp = Some(Stamp { generation: 1, author: 7, sequence: 3, seal: Some(seal), ..Stamp::default() });
    let others = [
        encode_heads(&heads),
        Report::of(&Settings::default(), &[], |_| true).encode_to_vec(),
        sealing.encode(),
        vec![0, 0, 1, 1, 0, 16, 1],
    ];
    [&HISTORY[..], &others, &EXCHANGE.0].concat()
}

/// Panics if these bytes, as any message or block, are read wrongly or make a replica inconsistent.
pub(crate) fn check(bytes: &[u8]) {
    if let Ok(heads) = decode_heads(bytes) {
        assert_eq!(decode_heads(&encode_heads(&heads)), Ok(heads));
    }
    let mut peer = Peer::converted(bytes);
    if let Ok(node) = Node::decode(bytes) {
        assert_eq!(Node::decode(&node.encode()), Ok(node));
        // On top of a pin, which the block may replace or remove.
        for block in [&HISTORY[0], bytes] {
            peer.step(Event::Heads(other(), vec![cid_of(block)]));
            peer.step(Event::Blocks(vec![(cid_of(block), block.to_vec().into())]));
        }
    }
    Report::decode(bytes).into_iter().for_each(|report| peer.step(Event::Report(other(), report)));
    Announcement::decode(bytes).into_iter().for_each(|heard| peer.step(Event::Announced(other(), heard)));
    if let Ok(request) = Request::decode(bytes) {
        peer.replica.answer(Space::Pins, request, &peer.store).expect("answered");
    }
    let Ok(reply) = Reply::decode(bytes) else { return };
    for mut peer in EXCHANGE.1.iter().map(Peer::copy) {
        peer.step(Event::Replied(other(), Space::Pins, peer.asked.clone().expect("it waits"), Some(reply.clone())));
    }
}

struct Peer {
    replica: Replica,
    store: MemoryStore,
    now: Time,
    /// The request of the last step.
    asked: Option<Request>,
}

fn other() -> PeerId {
    PeerId::from_bytes(&[0, 1, 7]).expect("a multihash")
}

impl Peer {
    fn new(name: &[u8]) -> Self {
        Self::open(MemoryStore::new(), name)
    }

    fn open(store: MemoryStore, name: &[u8]) -> Self {
        let replica = Replica::load(&store, Settings::default(), Author::of([name]), Time::default()).expect("loaded");
        Self { replica, store, now: Time::default(), asked: None }
    }

    /// A peer whose earlier layout had these bytes as a row and as its forgotten nodes.
    fn converted(bytes: &[u8]) -> Self {
        let (store, mut batch) = (MemoryStore::new(), Batch::new());
        batch.put(Table::CrdtMeta, "version", vec![3]);
        batch.put(Table::CrdtMeta, "seen", bytes.to_vec());
        batch.put(Table::CrdtElements, cid_of(b"pin").sort_key(), bytes.to_vec());
        store.write(batch).expect("written");
        let mut migration = Migration::open(&store, Settings::default()).expect("opened").expect("needed");
        while let Some(batch) = migration.next(&store).expect("converted") {
            store.write(batch).expect("written");
        }
        Self::open(store, b"source")
    }

    fn copy(&self) -> Self {
        Self { replica: self.replica.clone(), store: self.store.copy(), now: self.now, asked: self.asked.clone() }
    }

    /// Handles an event and the work that follows, and checks the totals.
    fn step(&mut self, event: Event) {
        let mut next = Some(event);
        self.asked = None;
        while let Some(event) = next.take() {
            let (batch, effects) = match self.replica.step(event, self.now, &self.store) {
                Err(ReplicaError::Halted(cluster_core::crdt::Halt::Forked)) => return,
                stepped => stepped.expect("stepped"),
            };
            self.store.write(batch).expect("written");
            for effect in effects {
                if let Effect::Ask(.., request) = effect {
                    self.asked = Some(request);
                }
            }
            if let Some(due) = self.replica.due_at() {
                (self.now.mono, next) = (self.now.mono.max(due), Some(Event::Work));
            }
        }
        let mut totals = Totals::default();
        for (key, row) in self.store.page(Table::CrdtPins, Bound::Unbounded, usize::MAX).expect("read") {
            let pin = Row::read(&row).expect("a row").stored_pin(Cid::from_sort_key(&key).expect("a CID"));
            pin.into_iter().for_each(|pin| totals.add(&key, &pin));
        }
        assert_eq!(
            (stored::pin_count(&self.store), stored::pin_digest(&self.store)),
            (Ok(totals.pins), Ok(totals.digest))
        );
    }
}
