//! Histories in which a node links to one that all peers have forgotten, step by step.

use super::peer::Peer;
use cluster_core::crdt::Event;
use cluster_core::crdt::replica::Decision;

#[test]
fn a_check_that_waits_for_a_forgotten_node_leaves_no_work_after_a_decision() {
    let mut peer = peer_with_a_check_above_a_hole();

    peer.step(Event::Decided(Decision::default()));

    assert!(!peer.1.is_compacting());
}

#[test]
fn a_check_asks_for_its_node_again_when_no_walk_does() {
    let mut peer = peer_with_a_check_above_a_hole();
    let wanted = peer.1.wanted();
    peer.step(Event::Blocks(vec![(wanted[0].cid, "no node".into())]));
    assert_eq!(peer.1.wanted(), []);

    peer.step(Event::Decided(Decision::default()));

    assert_eq!((peer.1.wanted(), peer.1.is_compacting()), (wanted, false));
}

#[test]
fn the_next_compaction_ends_a_check_that_waits_for_a_forgotten_node() {
    let mut peer = peer_with_a_check_above_a_hole();

    peer.compact_alone();

    assert_eq!((peer.1.progress().floor, peer.1.wanted()), (2, Vec::new()));
}

/// The peer has missed a compaction, and has published which nodes it has repeated. Below that is a node without a stamp, which it
/// has kept, and which links to a forgotten one.
fn peer_with_a_check_above_a_hole() -> Peer {
    let (mut cluster, mut upgraded) = (Peer::new(1), Peer::earlier());
    upgraded.pin("a", "forgotten");
    cluster.hear(&upgraded);
    upgraded.pin("c", "kept");
    upgraded.upgrade(2);
    upgraded.pin("d", "repeated");
    cluster.change_and_compact();
    upgraded.hear(&cluster);
    assert_eq!(upgraded.1.wanted().len(), 1, "the check waits for the forgotten node");
    upgraded
}
