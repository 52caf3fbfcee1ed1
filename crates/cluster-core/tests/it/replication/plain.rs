//! A peer of the reference or of an earlier version. It keeps every node, and computes the pinset from them in the most
//! direct way.

use super::peer::Peer;
use bytes::Bytes;
use cluster_core::crdt::bridge::delta::{Delta, Element, Node, cid_of, cid_of_key, key_of_cid, multihash_of_block_key};
use cluster_core::crdt::bridge::stamp::Stamp;
use cluster_datastore::MemoryStore;
use cluster_types::Cid;
use cluster_types::store::{Batch, Datastore, Table};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Clone)]
pub(super) struct Plain {
    pub(super) nodes: BTreeMap<Cid, (Bytes, Node)>,
    pub(super) wanted: BTreeSet<Cid>,
    /// That of its next node; `None` for the reference.
    pub(super) stamp: Option<Stamp>,
    /// The pins for which the reference would have told its daemon to unpin.
    pub(super) unpinned: BTreeSet<Cid>,
    /// Each with the multihash of the node that it names.
    tombstones: BTreeSet<(Cid, Vec<u8>)>,
    /// The height, the value and the node of each element.
    elements: BTreeMap<Cid, BTreeSet<(u64, Vec<u8>, Cid)>>,
}

impl Plain {
    pub(super) fn want(&mut self, cids: &[Cid]) {
        self.wanted.extend(cids.iter().filter(|cid| !self.nodes.contains_key(cid)));
    }

    pub(super) fn block(&self, cid: &Cid) -> Option<Bytes> {
        self.nodes.get(cid).map(|(block, _)| block.clone())
    }

    pub(super) fn merge(&mut self, cid: Cid, block: Bytes) {
        let (node, pin) = (Node::decode(&block).expect("a node"), |key| cid_of_key(key).expect("a CID"));
        assert!(block.len() < 2 << 20, "bitswap cannot send this block");
        self.wanted.remove(&cid);
        self.want(&node.links);
        for Element { key, id, .. } in &node.delta.tombstones {
            self.unpinned.insert(pin(key));
            self.tombstones.insert((pin(key), multihash_of_block_key(id).expect("a block key")));
        }
        for Element { key, value, .. } in &node.delta.elements {
            self.elements.entry(pin(key)).or_default().insert((node.delta.priority, value.clone(), cid));
        }
        self.nodes.insert(cid, (block, node.clone()));
    }

    pub(super) fn heads(&self) -> Vec<Cid> {
        let linked: BTreeSet<&Cid> = self.nodes.values().flat_map(|(_, node)| &node.links).collect();
        self.nodes.keys().filter(|cid| !linked.contains(cid)).copied().collect()
    }

    /// Pins, or unpins if there is no value. Returns the node.
    pub(super) fn change(&mut self, pin: Cid, value: Option<Vec<u8>>) -> Cid {
        let (key, mut delta) = (key_of_cid(&pin), Delta::default());
        match value {
            Some(value) => delta.elements.push(Element::addition(key, value)),
            None => delta
                .tombstones
                .extend(self.living(pin).map(|(.., node)| Element::tombstone(&key, &node.hash().to_bytes()))),
        }
        self.write(delta)
    }

    pub(super) fn write(&mut self, delta: Delta) -> Cid {
        let priority = self.nodes.values().map(|(_, node)| node.delta.priority).max().unwrap_or(0) + 1;
        let block =
            Node { delta: Delta { priority, stamp: self.stamp.clone(), ..delta }, links: self.heads() }.encode();
        self.stamp.iter_mut().for_each(|stamp| (stamp.sequence, stamp.seal) = (stamp.sequence + 1, None));
        let cid = cid_of(&block);
        self.merge(cid, block.into());
        cid
    }

    /// Exchanges all nodes with a bridge.
    pub(super) fn meet(&mut self, peer: &mut Peer) {
        peer.walk(self.heads(), |cid| self.block(cid));
        peer.rest();
        self.want(&peer.heads());
        while let Some((cid, block)) = self.wanted.iter().find_map(|cid| Some((*cid, peer.block(cid)?))) {
            self.merge(cid, block);
        }
    }

    pub(super) fn pinset(&self) -> BTreeMap<Cid, Vec<u8>> {
        self.elements.keys().filter_map(|pin| Some((*pin, self.living(*pin).last()?.1.clone()))).collect()
    }

    /// The elements of a pin that no tombstone names, the winner last.
    pub(super) fn living(&self, pin: Cid) -> impl Iterator<Item = &(u64, Vec<u8>, Cid)> {
        let all = self.elements.get(&pin).into_iter().flatten();
        all.filter(move |(.., node)| !self.tombstones.contains(&(pin, node.hash().to_bytes())))
    }

    /// Its datastore, in layout 1.
    pub(super) fn folder(&self) -> MemoryStore {
        let (mut batch, bytes) = (Batch::new(), |number: usize| (number as u64).to_be_bytes().to_vec());
        let number = |cid: &Cid| self.nodes.range(..*cid).count();
        for (cid, (block, node)) in &self.nodes {
            batch.put(Table::CrdtIndex, cid.hash().to_bytes(), [bytes(number(cid)), vec![1]].concat());
            batch.put(Table::CrdtNodes, bytes(number(cid)), cid.hash().to_bytes());
            batch.put(Table::CrdtBlocks, bytes(number(cid)), block.clone());
            for link in node.links.iter().filter(|link| self.wanted.contains(link)) {
                let way = [&node.delta.priority.to_be_bytes()[..], &cid.to_bytes()].concat();
                batch.put(Table::CrdtMeta, [b"w", &link.to_bytes()[..]].concat(), way);
            }
        }
        for head in self.heads() {
            let height = self.nodes[&head].1.delta.priority.to_be_bytes().to_vec();
            batch.put(Table::CrdtMeta, [b"h", &head.to_bytes()[..]].concat(), height);
        }
        for (pin, node) in &self.tombstones {
            batch.put(Table::CrdtTombs, [node.clone(), pin.sort_key()].concat(), Vec::new());
        }
        for (pin, value) in self.pinset() {
            let (living, mut row) = (self.living(pin).collect::<Vec<_>>(), Vec::new());
            let adders = living.iter().map(|(.., node)| number(node) as u64);
            for number in [living[living.len() - 1].0, living.len() as u64].into_iter().chain(adders) {
                row.extend(unsigned_varint::encode::u64(number, &mut [0; 10]));
            }
            batch.put(Table::CrdtElements, pin.sort_key(), [row, value].concat());
        }
        for (key, value) in
            [("version", vec![1]), ("next", bytes(self.nodes.len())), ("count", bytes(self.pinset().len()))]
        {
            batch.put(Table::CrdtMeta, key, value);
        }
        let store = MemoryStore::new();
        store.write(batch).and_then(|()| store.sync()).expect("written");
        store
    }
}
