//! Remembers every request and record that a client has added or removed. It reads a peer's rows only to know what that
//! client saw, and how the new additions are named.

use super::peer::Peer;
use super::plain::Plain;
use cluster_core::crdt::bridge::delta::{Node, cid_of_key};
use cluster_core::crdt::set::{Addition, Dot, Space};
use cluster_types::{Cid, Edit, Owner, Pin};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub(super) type Name = (Space, Dot);
/// Requests and records, each with its key. Placements and combinations are left out.
pub(super) type Additions = BTreeMap<Name, (Vec<u8>, Addition)>;

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) added: Additions,
    pub(super) removed: BTreeSet<Name>,
    /// What the element of a node stands for, by node and pin.
    elements: BTreeMap<Cid, BTreeMap<Cid, Vec<Name>>>,
    /// The additions that peers of the reference have made.
    of_reference: BTreeSet<Name>,
}

pub(super) fn additions(peer: &Peer) -> Additions {
    let mut found = Additions::new();
    for space in [Space::Pins, Space::Records] {
        for (key, row) in peer.rows(space) {
            let requests = row.0.into_iter().filter(|addition| addition.owner.is_some() && !addition.is_combination());
            found.extend(requests.map(|addition| ((space, addition.dot), (key.clone(), addition))));
        }
    }
    found
}

impl Oracle {
    /// Takes note of edits at a peer that had these additions before and after them.
    pub(super) fn edited(&mut self, edits: &[Edit], before: &Additions, after: &Additions) {
        let mut wanted = BTreeSet::new();
        for edit in edits {
            let (key, owner, adds) = match &edit.clone().split().1 {
                Edit::Request(owner, pin) => (pin.cid.sort_key(), Some(owner.clone()), true),
                Edit::Withdraw(cid, owner) => (cid.sort_key(), Some(owner.clone()), false),
                Edit::Unpin(cid) => (cid.sort_key(), None, false),
                Edit::Record(key, value) => (format!("{key}\0").into_bytes(), Some(Owner::SHARED), value.is_some()),
                Edit::Place(..) | Edit::By(..) => continue,
            };
            let ends = |of: &Vec<u8>, whose: &Option<Owner>| *of == key && (owner.is_none() || *whose == owner);
            for (name, _) in before.iter().filter(|(_, (of, addition))| ends(of, &addition.owner)) {
                assert!(!after.contains_key(name), "{edit:?} has left an addition");
                self.removed.insert(*name);
            }
            wanted.retain(|(of, whose)| !ends(of, whose));
            wanted.extend(adds.then_some((key, owner)));
        }
        for (name, new @ (key, addition)) in after.iter().filter(|(name, _)| !before.contains_key(name)) {
            assert!(wanted.remove(&(key.clone(), addition.owner.clone())), "nobody has asked for {addition:?}");
            assert!(self.added.insert(*name, new.clone()).is_none(), "a dot is used twice");
        }
        assert_eq!(wanted, BTreeSet::new(), "these were not added");
    }

    /// Takes note of the nodes that a bridge has just written. Each element stands for the requests in its row.
    pub(super) fn bridged(&mut self, peer: &Peer, has: &Additions) {
        let mut waiting = peer.heads();
        while let Some(cid) = waiting.pop() {
            if let Some(block) = peer.block(&cid).filter(|_| !self.elements.contains_key(&cid)) {
                let node = Node::decode(&block).expect("a node");
                let names =
                    |pin: Cid| has.iter().filter(move |(_, (key, _))| *key == pin.sort_key()).map(|(name, _)| *name);
                let pins = node.delta.elements.iter().map(|element| cid_of_key(&element.key).expect("a CID"));
                self.elements.insert(cid, pins.map(|pin| (pin, names(pin).collect())).collect());
                waiting.extend(node.links);
            }
        }
    }

    /// Makes a change at a peer of the reference.
    pub(super) fn change_at(&mut self, plain: &mut Plain, cid: Cid, pin: Option<Pin>) {
        if pin.is_none() {
            self.removed.extend(plain.living(cid).flat_map(|(.., node)| &self.elements[node][&cid]));
        }
        let (node, mut reader) = (plain.change(cid, pin.as_ref().map(Pin::to_proto)), Peer::new(0));
        reader.walk(vec![node], |wanted| plain.block(wanted).filter(|_| *wanted == node));
        assert_eq!(reader.requests(cid).pin(), pin);
        let new = additions(&reader);
        // Two peers can write the same node.
        if self.elements.insert(node, [(cid, new.keys().copied().collect())].into()).is_none() {
            assert!(new.keys().all(|name| !self.added.contains_key(name)), "a dot is used twice");
        }
        self.of_reference.extend(new.keys());
        self.added.extend(new);
    }

    /// What a plain peer knows to be removed: all that stands behind its elements with tombstones.
    pub(super) fn dropped_at(&self, plain: &Plain) -> BTreeSet<Name> {
        let elements =
            plain.nodes.keys().flat_map(|node| self.elements[node].iter().map(move |element| (node, element)));
        let dead = elements.filter(|(node, (pin, _))| plain.living(**pin).all(|(.., living)| living != *node));
        dead.flat_map(|(_, (_, names))| names.clone()).collect()
    }

    /// Checks a step of a peer. `gone` has what that peer has ever dropped.
    pub(super) fn check_step(&self, before: &Additions, after: &Additions, gone: &mut BTreeSet<Name>) {
        for (name, addition) in before.iter().filter(|(name, _)| !after.contains_key(name)) {
            assert!(self.removed.contains(name), "nobody has removed {addition:?}");
            gone.insert(*name);
        }
        for (name, addition) in after {
            assert_eq!(self.added.get(name), Some(addition), "nobody has added this");
            assert!(!gone.contains(name), "{addition:?} has come back");
        }
    }

    /// The requests for a CID that follow from these additions: the highest version of each, with the most copies of
    /// any. A version of the reference replaces the lower ones.
    pub(super) fn requests(&self, living: &Additions, cid: Cid) -> BTreeMap<Owner, Pin> {
        let mut versions: Vec<_> = living.iter().filter(|(_, (key, _))| *key == cid.sort_key()).collect();
        versions.sort_by_key(|(name, (_, addition))| (addition.height, addition.value.clone(), Reverse(*name)));
        let mut requests = BTreeMap::<Owner, Pin>::new();
        for (name, (_, addition)) in versions {
            let owner = addition.owner.clone().expect("a request");
            let mut pin =
                Pin { allocations: Vec::new(), ..Pin::from_proto(&addition.value, Some(cid)).expect("a pin") };
            if let Some(lower) = requests.get(&owner).filter(|_| !self.of_reference.contains(name)) {
                let copies = &mut pin.options.replication_factor_max;
                *copies = lower.options.replication_factor_max.max(*copies);
            }
            requests.insert(owner, pin);
        }
        requests
    }
}
