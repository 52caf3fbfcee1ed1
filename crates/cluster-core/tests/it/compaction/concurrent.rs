//! Pins that several peers have added without knowing of each other, step by step.

use super::peer::Peer;
use cluster_core::crdt::Event;
use cluster_core::crdt::replica::{Decision, Lead};

#[test]
fn a_concurrent_addition_outlives_a_missed_removal_of_the_winner() {
    for compactions in 1..=3 {
        let [mut cluster, mut adding, mut removing] = [1, 2, 3].map(Peer::new);
        removing.pin("a", "winner");
        cluster.hear(&removing);
        removing.unpin("a");
        adding.pin("a", "concurrent");
        cluster.hear(&adding);
        (0..compactions).for_each(|_| cluster.change_and_compact());
        assert_eq!(cluster.value("a"), Some("winner".into()));

        removing.hear(&cluster);
        cluster.hear(&removing);

        assert_eq!([cluster.value("a"), removing.value("a")], [Some("concurrent".into()), Some("concurrent".into())]);
    }
}

#[test]
fn each_of_three_concurrent_additions_outlives_a_missed_removal_of_the_other_two() {
    let values = ["1", "2", "3"];
    for (kept, expected) in values.into_iter().enumerate() {
        let ([mut cluster, mut removing], mut adding) = ([1, 2].map(Peer::new), [3, 4, 5].map(Peer::new));
        for (at, peer) in adding.iter_mut().enumerate() {
            peer.pin("a", values[at]);
            cluster.hear(peer);
            if at != kept {
                removing.hear(peer);
            }
        }
        removing.unpin("a");
        (0..2).for_each(|_| cluster.change_and_compact());

        removing.hear(&cluster);
        cluster.hear(&removing);

        assert_eq!(cluster.value("a"), Some(expected.into()));
    }
}

#[test]
fn an_upgraded_peer_keeps_the_concurrent_additions_that_it_merged_before() {
    let [mut cluster, mut removing] = [Peer::earlier(), Peer::earlier()];
    removing.pin("a", "winner");
    cluster.pin("a", "concurrent");
    cluster.hear(&removing);
    removing.unpin("a");
    cluster.upgrade(1);
    cluster.change_and_compact();

    removing.upgrade(2);
    removing.hear(&cluster);
    cluster.hear(&removing);

    assert_eq!(cluster.value("a"), Some("concurrent".into()));
}

#[test]
fn an_addition_that_a_later_one_has_replaced_gets_no_copy() {
    for [mut one, mut other] in [[1, 2].map(Peer::new), [Peer::earlier(), Peer::earlier()]] {
        for value in ["first", "second", "third"] {
            one.pin("a", value);
            other.hear(&one);
            std::mem::swap(&mut one, &mut other);
        }
        // It gets the last change first.
        let mut cluster = Peer::new(3);
        cluster.hear(&one);
        cluster.compact_alone();
        assert_eq!(cluster.additions("a"), 1);

        one.upgrade(4);
        one.hear(&cluster);
        one.pin("a", "fourth");
        one.pin("a", "fifth");
        cluster.hear(&one);
        cluster.compact_alone();

        assert_eq!((cluster.value("a"), cluster.additions("a")), (Some("fifth".into()), 1));
    }
}

#[test]
fn a_pin_keeps_a_limited_number_of_concurrent_additions() {
    let mut cluster = Peer::new(0);
    for seed in 1..30 {
        let mut adding = Peer::new(seed);
        adding.pin("a", &format!("{seed:02}"));
        cluster.hear(&adding);
    }

    cluster.compact_alone();

    assert_eq!((cluster.value("a"), cluster.additions("a")), (Some("29".into()), 1 + 16));
}

#[test]
fn two_repeated_additions_that_have_lost_outlive_each_other() {
    let [mut cluster, mut repeating, mut removing] = [1, 2, 3].map(Peer::new);
    removing.pin("a", "removed");
    repeating.pin("a", "concurrent");
    repeating.hear(&removing);
    removing.unpin("a");
    cluster.pin("a", "of the cluster");
    cluster.compact_alone();
    repeating.hear(&cluster);
    cluster.unpin("a");
    cluster.hear(&repeating);

    removing.hear(&cluster);
    cluster.hear(&removing);

    assert_eq!(cluster.value("a"), Some("concurrent".into()));
}

#[test]
fn concurrent_additions_that_a_peer_repeats_twice_outlive_each_other() {
    let [mut cluster, mut repeating, mut removing] = [1, 2, 3].map(Peer::new);
    removing.pin("a", "winner");
    repeating.pin("a", "concurrent");
    repeating.hear(&removing);
    removing.unpin("a");
    for _ in 0..2 {
        cluster.change_and_compact();
        repeating.hear(&cluster);
    }
    cluster.hear(&repeating);

    removing.hear(&cluster);
    cluster.hear(&removing);

    assert_eq!(cluster.value("a"), Some("concurrent".into()));
}

#[test]
fn the_removal_of_the_winners_copy_leaves_a_concurrent_addition() {
    for gets_copies_first in [true, false] {
        let [mut cluster, mut member, mut removing] = [1, 2, 3].map(Peer::new);
        removing.pin("a", "winner");
        cluster.pin("a", "concurrent");
        cluster.hear(&removing);
        removing.unpin("a");
        cluster.compact_alone();
        cluster.open_next();
        member.hear(&cluster);
        member.survey();
        cluster.fill(true);
        removing.hear(&cluster);

        // The member has not carried out the seal, so it has the originals too.
        if gets_copies_first {
            member.fetch(&cluster, usize::MAX);
        }
        member.hear(&removing);

        assert_eq!(member.value("a"), Some("concurrent".into()));
    }
}

#[test]
fn the_copy_of_a_winner_goes_with_its_original_although_a_concurrent_addition_stays() {
    let [mut cluster, mut adding, mut removing] = [1, 2, 3].map(Peer::new);
    removing.pin("a", "winner");
    adding.pin("a", "concurrent");
    cluster.hear(&removing);
    cluster.open();
    removing.hear(&cluster);
    removing.unpin("a");
    cluster.hear(&adding);
    cluster.fill(false);

    cluster.hear(&removing);
    cluster.fill(true);

    assert_eq!((cluster.1.progress().floor, cluster.value("a")), (1, Some("concurrent".into())));
}

#[test]
fn the_removal_of_all_copies_removes_all_originals() {
    let [mut cluster, mut member, mut newcomer] = [1, 2, 3].map(Peer::new);
    cluster.pin("a", "winner");
    member.pin("a", "concurrent");
    cluster.hear(&member);
    cluster.open();
    member.hear(&cluster);
    member.survey();
    let copies = cluster.copy();
    member.hear(&cluster);
    newcomer.walk(copies, &cluster, usize::MAX);

    newcomer.unpin("a");
    cluster.hear(&newcomer);
    member.hear(&newcomer);

    assert_eq!([cluster.value("a"), member.value("a")], [None, None]);
}

#[test]
fn a_removal_below_a_seal_that_the_others_never_got_finds_the_hidden_copies() {
    let ([mut first, mut others], mut earlier) = ([1, 2].map(Peer::new), Peer::earlier());
    earlier.pin("a", "first");
    earlier.pin("a", "second");
    first.hear(&earlier);
    first.open();
    // The copy has the height of the first addition, so the next coordinator cannot order the additions.
    first.fill(false);
    others.hear(&first);
    first.unpin("a");
    first.fill(true);
    others.step(Event::Decided(Decision { lead: Lead::Opening, ..Decision::default() }));
    others.step(Event::Compact);
    others.fill(true);

    first.hear(&others);
    others.hear(&first);

    assert_eq!([first.value("a"), others.value("a")], [None, None]);
}

#[test]
fn the_copies_of_a_generation_that_was_given_up_make_no_addition_concurrent() {
    let mut peer = Peer::earlier();
    ["first", "second"].into_iter().for_each(|value| peer.pin("a", value));
    peer.upgrade(1);
    peer.survey();
    peer.open();
    peer.copy();
    peer.upgrade(2);

    peer.open_another();
    peer.fill(true);

    assert_eq!((peer.1.progress().floor, peer.additions("a")), (2, 1));
}
