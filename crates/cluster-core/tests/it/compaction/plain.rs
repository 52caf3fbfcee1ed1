//! A peer that does not compact, like the reference. It keeps every node, and computes the pinset from them in the most
//! direct way.

use bytes::Bytes;
use cluster_core::crdt::delta::cid_of;
use cluster_core::crdt::keys::{block_key, cid_of_key, key_of_cid};
use cluster_core::crdt::{Delta, Element, Node};
use cluster_types::Cid;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Plain {
    pub(super) nodes: BTreeMap<Cid, (Bytes, Node)>,
    pub(super) wanted: BTreeSet<Cid>,
}

impl Plain {
    pub(super) fn want(&mut self, cids: &[Cid]) {
        self.wanted.extend(cids.iter().filter(|cid| !self.nodes.contains_key(cid)));
    }

    pub(super) fn merge(&mut self, cid: Cid, block: Bytes) {
        let node = Node::decode(&block).expect("a node");
        self.wanted.remove(&cid);
        self.want(&node.links);
        self.nodes.insert(cid, (block, node));
    }

    pub(super) fn heads(&self) -> Vec<Cid> {
        let linked: BTreeSet<&Cid> = self.nodes.values().flat_map(|(_, node)| &node.links).collect();
        self.nodes.keys().filter(|cid| !linked.contains(cid)).copied().collect()
    }

    /// Pins, or unpins if there is no value.
    pub(super) fn change(&mut self, pin: Cid, value: Option<Vec<u8>>) {
        let key = key_of_cid(&pin);
        let highest = self.nodes.values().map(|(_, node)| node.delta.priority).max().unwrap_or(0);
        let mut delta = Delta { priority: highest + 1, ..Delta::default() };
        match value {
            Some(value) => delta.elements.push(Element::addition(key, value)),
            None => {
                let additions = self.additions().into_iter().filter(|(_, _, element)| element.key == key);
                delta.tombstones =
                    additions.map(|(id, ..)| Element { key: key.clone(), id, ..Element::default() }).collect();
            }
        }
        let block = Node { delta, links: self.heads() }.encode();
        self.merge(cid_of(&block), block.into());
    }

    pub(super) fn pinset(&self) -> BTreeMap<Cid, Vec<u8>> {
        let mut additions: Vec<_> =
            self.additions().into_iter().map(|(_, height, added)| (height, &added.value, &added.key)).collect();
        additions.sort();
        additions.into_iter().map(|(_, value, key)| (cid_of_key(key).expect("a CID"), value.clone())).collect()
    }

    /// The additions that no tombstone names: the block key and the height of their node, and the element.
    fn additions(&self) -> Vec<(String, u64, &Element)> {
        let tombstones = self.nodes.values().flat_map(|(_, node)| &node.delta.tombstones);
        let removed: BTreeSet<(&str, &str)> = tombstones.map(|tombstone| (&*tombstone.id, &*tombstone.key)).collect();
        let mut additions = Vec::new();
        for (cid, (_, node)) in &self.nodes {
            let id = block_key(&cid.hash().to_bytes());
            let living = node.delta.elements.iter().filter(|element| !removed.contains(&(&*id, &*element.key)));
            additions.extend(living.map(|element| (id.clone(), node.delta.priority, element)));
        }
        additions
    }
}
