//! Compares the set with `Orswot` of the crate `crdts`, whose members are the requests.

use super::peer::{Peer, pin, settings};
use cluster_core::crdt::Settings;
use cluster_datastore::MemoryStore;
use cluster_testkit::chance::{Chance, numbered_cid};
use cluster_types::{Edit, Owner};
use crdts::{CmRDT, CvRDT, Orswot};
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn the_set_has_the_members_of_an_independent_implementation() {
    for seed in 0..crate::seeds(100) {
        let (chance, owners) = (Chance::new(seed), [Owner::SHARED, Owner::user("ann")]);
        let mut peers = [0, 1, 2].map(|number| {
            let settings = Settings { log_entries: chance.below(8), page_rows: 2, ..settings(number) };
            (Peer::open(MemoryStore::new(), settings, Duration::ZERO), Orswot::<(u64, Owner), usize>::new())
        });
        for _ in 0..60 {
            let (at, number, owner) = (chance.place(3), chance.below(4), owners[chance.place(2)].clone());
            let [(peer, set), other] = peers.get_disjoint_mut([at, (at + 1 + chance.place(2)) % 3]).expect("two peers");
            let mut remove = |member| set.apply(set.rm(Clone::clone(&member), set.contains(&member).derive_rm_ctx()));
            match chance.below(8) {
                0..3 => {
                    peer.edit([Edit::Request(owner.clone(), pin(number, "equal"))]);
                    remove((number, owner.clone()));
                    set.apply(set.add((number, owner), set.read_ctx().derive_add_ctx(at)));
                }
                3 => {
                    peer.edit([Edit::Withdraw(numbered_cid(number), owner.clone())]);
                    remove((number, owner));
                }
                4 => {
                    peer.edit([Edit::Unpin(numbered_cid(number))]);
                    owners.iter().for_each(|owner| remove((number, owner.clone())));
                }
                _ => {
                    peer.pull(&mut other.0);
                    set.merge(other.1.clone());
                }
            }
            let of =
                |number| peer.requests(numbered_cid(number)).by_owner.into_keys().map(move |owner| (number, owner));
            assert_eq!(BTreeSet::from_iter((0..4).flat_map(of)), BTreeSet::from_iter(set.read().val), "seed {seed}");
        }
    }
}
