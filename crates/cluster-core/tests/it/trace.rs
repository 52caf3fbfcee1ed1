//! Reads a history of two replicas that was recorded from go-ds-crdt 0.6.8. Blocks, CIDs, heads, values and
//! announcements must be the same.

use crate::replication::peer::Peer;
use bytes::Bytes;
use cluster_core::crdt::bridge::delta::{Node, cid_of, cid_of_key, decode_heads, encode_heads};
use cluster_types::Cid;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn bytes(value: &Value) -> Vec<u8> {
    hex::decode(value.as_str().expect("a text")).expect("hexadecimal")
}

fn cid(value: &Value) -> Cid {
    value.as_str().expect("a text").parse().expect("a CID")
}

#[test]
fn the_recorded_history_gives_the_same_result() {
    let trace: Value = serde_json::from_str(include_str!("../data/crdt_trace.json")).expect("trace");
    let (mut replicas, mut blocks) = ([1, 2].map(|number| (Peer::new(number), BTreeMap::new())), BTreeMap::new());
    for step in list(&trace["steps"]) {
        let name = step["step"].as_str().expect("a text");
        let (peer, expected) = &mut replicas[usize::from(name.starts_with("replica2"))];
        for node in list(&step["nodes"]) {
            let block = bytes(&node["block_hex"]);
            assert_eq!((&Node::decode(&block).expect("a node").encode(), cid_of(&block)), (&block, cid(&node["cid"])));
            blocks.insert(cid_of(&block), Bytes::from(block));
        }
        for broadcast in list(&step["broadcasts"]).map(|broadcast| bytes(&broadcast["hex"])) {
            assert_eq!(encode_heads(&decode_heads(&broadcast).expect("heads")), broadcast, "{name}");
        }
        // The calls of the reference's hooks: `put KEY VALUE`, or `delete KEY`.
        for hook in list(&step["hooks"]).map(|hook| Vec::from_iter(hook.as_str().expect("a text").split(' '))) {
            let pin = cid_of_key(hook[1]).expect("a key");
            expected.remove(&pin);
            expected.extend(hook.get(2).map(|value| (pin, hex::decode(value).expect("hexadecimal"))));
        }
        let heads = Vec::from_iter(BTreeSet::from_iter(list(&step["heads_after"]).map(cid)));
        peer.walk(heads.clone(), |cid| blocks.get(cid).cloned());
        assert_eq!((peer.restarted().heads(), &peer.pinset()), (heads, &*expected), "{name}");
    }
    assert_eq!(blocks.len(), 9, "nodes of the trace");
}
