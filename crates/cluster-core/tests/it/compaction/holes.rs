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

/// The peer has missed a compaction, and has published which nodes it has repeated. Below that is a node without a
/// stamp, which it has kept, and which links to a forgotten one.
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

#[test]
fn a_missing_node_without_a_stamp_does_not_win_against_the_copy_of_a_later_one() {
    let (mut cluster, mut earlier, mut slow) = (Peer::new(1), Peer::earlier(), Peer::earlier());
    ["c", "a"].into_iter().for_each(|content| earlier.pin(content, "first"));
    slow.hear(&earlier);
    earlier.pin("a", "second");
    cluster.fetch(&earlier, 1);
    cluster.change_and_compact();

    cluster.hear(&slow);

    assert_eq!([cluster.value("a"), cluster.value("c")], [Some("second".into()), Some("first".into())]);
}

#[test]
fn a_removal_is_repeated_if_the_cluster_had_it_without_the_copy_that_it_names() {
    let [mut cluster, mut absent] = [1, 2].map(Peer::new);
    absent.pin("a", "first");
    cluster.hear(&absent);
    absent.compact_alone();
    absent.unpin("a");
    cluster.fetch(&absent, 1);
    cluster.open_another();
    cluster.fill(true);
    assert_eq!(cluster.value("a"), Some("first".into()));

    absent.hear(&cluster);
    cluster.hear(&absent);

    assert_eq!([cluster.value("a"), absent.value("a")], [None, None]);
}
