//! Checks that hold for a replica, whatever other peers send. The programs in `fuzz/` use this file too.

use cluster_core::crdt::agreement::Report;
use cluster_core::crdt::delta::{Identity, cid_of, decode_heads, encode_heads};
use cluster_core::crdt::keys::is_pin;
use cluster_core::crdt::replica::{pin_count, pin_digest, read_digest};
use cluster_core::crdt::seen::{Seen, fingerprint};
use cluster_core::crdt::stamp::{Purpose, Stamp};
use cluster_core::crdt::{Delta, Effect, Element, Event, Node, Replica};
use cluster_datastore::MemoryStore;
use cluster_types::store::{Datastore, DatastoreRead, Table};
use serde_json::Value;
use std::ops::{Bound, ControlFlow};
use std::sync::LazyLock;

/// The blocks of a recorded history, the oldest first.
static HISTORY: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let trace: Value = serde_json::from_str(include_str!("../../data/crdt_trace.json")).expect("JSON");
    let steps = trace["steps"].as_array().expect("a list").iter();
    let nodes = steps.filter_map(|step| step["nodes"].as_array()).flatten();
    nodes.map(|node| hex::decode(node["block_hex"].as_str().expect("a block")).expect("hexadecimal")).collect()
});

/// Blocks, an announcement of heads and a report.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let heads: Vec<_> = HISTORY.iter().map(|block| cid_of(block)).collect();
    [&HISTORY[..], &[encode_heads(&heads), Report::default().encode()], &stamped()].concat()
}

/// The first block of the history, with each kind of stamp.
fn stamped() -> Vec<Vec<u8>> {
    let (node, mut seen) = (Node::decode(&HISTORY[0]).expect("a node"), Seen::default());
    let with = |purpose| {
        let stamp = Some(Stamp { generation: 1, author: 7, sequence: 3, purpose });
        Node { delta: Delta { stamp, ..node.delta.clone() }, links: Vec::new() }
    };
    seen.insert(&HISTORY[0], &node.delta);
    seen.insert(&[], &with(Purpose::Change).delta);
    let purposes = [
        Purpose::Open,
        Purpose::Copy(9),
        Purpose::Late,
        Purpose::Cleanup,
        Purpose::Merged(seen.clone()),
        Purpose::Seal(seen),
    ];
    // A late addition with its origin, and a removal with the fingerprint of its value.
    let (mut noted, origin) = (with(Purpose::Late), cid_of(&HISTORY[0]).hash().to_bytes());
    let Element { key, value, .. } = noted.delta.elements.remove(0);
    let removal = Element::tombstone(&key, &origin);
    noted
        .delta
        .tombstones
        .push(removal.with_removed(Some(Identity { value: fingerprint(&value), change_height: 300 })));
    noted.delta.elements.push(Element { change_height: 300, ..Element::addition(key, value) }.with_origins(&[origin]));
    purposes.into_iter().map(with).chain([noted]).map(|node| node.encode()).collect()
}

/// Panics if these bytes, as an announcement, a report or a block, are read wrongly or make a replica inconsistent.
pub(crate) fn check(bytes: &[u8]) {
    if let Ok(heads) = decode_heads(bytes) {
        assert_eq!(decode_heads(&encode_heads(&heads)), Ok(heads));
    }
    if let Ok(report) = Report::decode(bytes) {
        assert_eq!(Report::decode(&report.encode()), Ok(report));
    }
    let Ok(node) = Node::decode(bytes) else { return };
    assert_eq!(Node::decode(&node.encode()), Ok(node));
    let store = MemoryStore::new();
    let mut replica = Replica::load(&store).expect("an empty store");
    // On top of a pin, which the block may replace or remove.
    for block in [&HISTORY[0], bytes] {
        let cid = cid_of(block);
        step(&mut replica, &store, Event::Heads(vec![cid]));
        step(&mut replica, &store, Event::Blocks(vec![(cid, block.to_vec().into())]));
    }
    // The block may be a seal.
    replica.start_stamping(b"fuzzing");
    while replica.is_compacting() {
        step(&mut replica, &store, Event::Compact);
    }
    assert_eq!(Replica::load(&store).expect("loaded").heads(), replica.heads(), "the stored heads differ");
    assert_eq!(pin_digest(&store), read_digest(&store), "the digest does not match the pins");
    assert_eq!(pin_count(&store), Ok(listed(&store)), "the count does not match the pins");
}

fn step(replica: &mut Replica, store: &MemoryStore, event: Event) {
    let mut effects = Vec::new();
    replica.step(event, store, &mut effects).expect("stepped");
    for effect in effects {
        if let Effect::Write(batch) = effect {
            store.write(batch).expect("written");
        }
    }
}

/// The number of pins in the store.
fn listed(store: &MemoryStore) -> u64 {
    let mut count = 0;
    let counting = &mut |key: &[u8], _: &[u8]| {
        count += u64::from(is_pin(key));
        ControlFlow::Continue(())
    };
    store.scan(Table::CrdtElements, Bound::Unbounded, Bound::Unbounded, counting).expect("read");
    count
}
