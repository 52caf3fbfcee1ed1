//! Parts of a cluster that have compacted on their own, and meet again, step by step.

use super::peer::Peer;
use cluster_core::crdt::Event;

#[test]
fn a_newcomer_that_gets_the_seals_of_two_parts_keeps_the_pins_of_both() {
    // The hashes of the seals decide which of them is checked first.
    for value in ["1", "2", "3", "4", "5", "6"] {
        let [mut cluster, mut alone, mut newcomer] = [1, 2, 3].map(Peer::new);
        alone.pin("a", value);
        alone.compact_alone();
        cluster.pin("c", value);
        (0..2).for_each(|_| cluster.change_and_compact());

        newcomer.fetch(&alone, usize::MAX);
        newcomer.hear(&cluster);
        cluster.hear(&newcomer);

        assert_eq!([cluster.value("a"), newcomer.value("a")], [Some(value.into()), Some(value.into())]);
    }
}

#[test]
fn a_part_repeats_its_copies_although_a_newcomer_has_dropped_them() {
    let [mut cluster, mut alone, mut newcomer] = [1, 2, 3].map(Peer::new);
    alone.pin("a", "first");
    alone.open();
    newcomer.walk(alone.copy(), &alone, usize::MAX);
    alone.fill(true);
    (0..2).for_each(|_| cluster.change_and_compact());
    newcomer.hear(&cluster);
    cluster.hear(&newcomer);

    alone.hear(&cluster);
    cluster.hear(&alone);

    assert_eq!([cluster.value("a"), alone.value("a")], [Some("first".into()), Some("first".into())]);
}

#[test]
fn a_node_without_a_stamp_stops_counting_when_a_second_seal_of_the_generation_lists_it() {
    for has_node_before_seal in [true, false] {
        let ([mut cluster, mut alone, mut member], mut earlier) = ([1, 2, 3].map(Peer::new), Peer::earlier());
        ["a", "c"].into_iter().for_each(|content| earlier.pin(content, "first"));
        cluster.hear(&earlier);
        cluster.change_and_compact();
        alone.change_and_compact();
        for peer in if has_node_before_seal { [&earlier, &alone] } else { [&alone, &earlier] } {
            member.hear(peer);
        }
        member.fetch(&cluster, usize::MAX);
        // A restart after each page loses no work.
        for seed in 4.. {
            member.step(Event::Compact);
            member.upgrade(seed);
            if !member.1.is_compacting() {
                break;
            }
        }

        cluster.unpin("a");
        member.hear(&cluster);
        cluster.hear(&member);
        earlier.hear(&member);

        for peer in [&cluster, &member, &earlier] {
            assert_eq!([peer.value("a"), peer.value("c")], [None, Some("first".into())]);
        }
    }
}

#[test]
fn the_removal_of_a_copy_spares_a_copy_of_another_part_that_arrived_after_the_cut() {
    let [mut cluster, mut alone, mut newcomer] = [1, 2, 3].map(Peer::new);
    alone.pin("a", "of the other part");
    alone.compact_alone();
    cluster.change_and_compact();
    cluster.pin("a", "of the cluster");
    cluster.open_next();
    newcomer.walk(cluster.copy(), &cluster, usize::MAX);
    newcomer.unpin("a");

    cluster.fetch(&alone, usize::MAX);
    cluster.fetch(&newcomer, usize::MAX);

    assert_eq!(cluster.value("a"), Some("of the other part".into()));
}
