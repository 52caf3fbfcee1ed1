//! Peers that return after they have missed a compaction, step by step.

use super::peer::Peer;
use cluster_core::crdt::Event;
use cluster_core::crdt::replica::{Decision, Lead};

#[test]
fn of_two_missed_changes_the_later_wins_whoever_repeats_them() {
    let [mut cluster, mut later, mut earlier] = [1, 2, 3].map(Peer::new);
    cluster.pin("a", "first");
    later.hear(&cluster);
    later.pin("a", "second");
    earlier.hear(&later);
    later.pin("a", "third");
    // Its heads are higher now than those of all others.
    (0..20).for_each(|number| earlier.pin("b", &number.to_string()));
    cluster.compact_alone();

    for returning in [&mut later, &mut earlier] {
        returning.hear(&cluster);
    }
    cluster.hear(&later);
    cluster.hear(&earlier);

    assert_eq!([cluster.value("a"), cluster.value("b")], [Some("third".into()), Some("19".into())]);
}

#[test]
fn a_missed_addition_that_has_lost_outlives_a_missed_removal_of_the_winner() {
    let [mut cluster, mut adding, mut removing] = [1, 2, 3].map(Peer::new);
    cluster.pin("a", "first");
    removing.hear(&cluster);
    removing.unpin("a");
    adding.pin("a", "second");
    cluster.compact_alone();
    adding.hear(&cluster);
    cluster.hear(&adding);
    assert_eq!(cluster.value("a"), Some("first".into()));
    for round in 0..2 {
        (0..9).for_each(|number| cluster.pin("b", &format!("{round} {number}")));
        cluster.compact_alone();
    }

    assert!(cluster.1.progress().entries < 5, "two pins, and the nodes that open and seal: {:?}", cluster.1.progress());

    removing.hear(&cluster);
    cluster.hear(&removing);

    assert_eq!(cluster.value("a"), Some("second".into()));
}

#[test]
fn a_pin_that_was_removed_and_added_again_with_the_same_value_outlives_a_late_seal() {
    let [mut cluster, mut slow] = [1, 2].map(Peer::new);
    cluster.pin("b", "other");
    cluster.open();
    slow.fetch(&cluster, usize::MAX);
    slow.pin("a", "same");
    slow.unpin("a");
    slow.pin("a", "same");
    cluster.fetch(&slow, usize::MAX);
    cluster.fill(true);
    cluster.open();
    cluster.fill(false);

    slow.hear(&cluster);
    cluster.hear(&slow);

    assert_eq!([cluster.value("a"), slow.value("a")], [Some("same".into()), Some("same".into())]);
}

#[test]
fn a_removal_below_a_seal_that_the_others_never_got_is_repeated() {
    let [mut first, mut others] = [1, 2].map(Peer::new);
    first.pin("a", "first");
    first.open();
    others.hear(&first);
    first.unpin("a");
    first.fill(true);
    others.step(Event::Decided(Decision { lead: Lead::Opening, ..Decision::default() }));
    others.step(Event::Compact);
    others.fill(true);
    assert_eq!([first.1.progress().floor, others.1.progress().floor], [1, 2]);

    first.hear(&others);
    others.hear(&first);

    assert_eq!([first.value("a"), others.value("a")], [None, None]);
}

#[test]
fn an_upgraded_peer_repeats_a_removal_for_the_copies_that_it_got_before() {
    let ([mut cluster, mut absent], mut upgraded) = ([1, 2].map(Peer::new), Peer::earlier());
    cluster.pin("a", "first");
    absent.hear(&cluster);
    absent.unpin("a");
    cluster.compact_alone();
    upgraded.hear(&cluster);
    upgraded.hear(&absent);

    upgraded.upgrade(3);
    upgraded.hear(&cluster);
    cluster.hear(&upgraded);

    assert_eq!([cluster.value("a"), upgraded.value("a")], [None, None]);
}

#[test]
fn a_removal_of_a_repeated_addition_also_removes_what_another_peer_has_repeated() {
    let [mut cluster, mut one, mut other] = [1, 2, 3].map(Peer::new);
    cluster.pin("b", "other");
    one.pin("a", "first");
    other.hear(&one);
    one.pin("a", "second");
    cluster.compact_alone();
    one.hear(&cluster);
    other.hear(&cluster);

    cluster.hear(&one);
    cluster.unpin("a");
    cluster.hear(&other);
    other.hear(&cluster);

    assert_eq!([cluster.value("a"), other.value("a")], [None, None]);
}

#[test]
fn a_missed_removal_wins_against_its_addition_that_another_peer_repeats_at_the_same_time() {
    for is_removal_first in [true, false] {
        let [mut cluster, mut adding, mut removing] = [1, 2, 3].map(Peer::new);
        cluster.pin("b", "other");
        adding.pin("a", "first");
        removing.hear(&adding);
        removing.unpin("a");
        cluster.compact_alone();
        adding.hear(&cluster);
        removing.hear(&cluster);

        for peer in if is_removal_first { [&removing, &adding] } else { [&adding, &removing] } {
            cluster.hear(peer);
        }

        assert_eq!(cluster.value("a"), None);
    }
}

#[test]
fn an_addition_that_the_coordinator_never_got_stays_removed() {
    let ([mut cluster, mut coordinator], mut earlier) = ([1, 2].map(Peer::new), Peer::earlier());
    earlier.pin("a", "first");
    cluster.hear(&earlier);
    cluster.unpin("a");
    coordinator.fetch(&cluster, 1);
    coordinator.compact_alone();
    coordinator.hear(&earlier);

    cluster.hear(&coordinator);
    coordinator.hear(&cluster);

    assert_eq!([cluster.value("a"), coordinator.value("a")], [None, None]);
}

#[test]
fn a_peer_repeats_nothing_that_another_one_is_known_to_have_repeated() {
    // The hashes of the nodes decide which of them is checked first.
    for value in ["1", "2", "3", "4", "5", "6"] {
        let [mut cluster, mut one, mut other] = [1, 2, 3].map(Peer::new);
        cluster.pin("b", value);
        one.pin("a", value);
        other.hear(&one);
        cluster.compact_alone();
        one.hear(&cluster);

        other.hear(&one);

        assert_eq!(other.1.heads(), one.1.heads());
    }
}

#[test]
fn only_the_first_change_of_an_upgraded_peer_waits_for_a_page_of_the_count() {
    let mut upgraded = Peer::earlier();
    (0..5).for_each(|number| upgraded.pin("a", &number.to_string()));
    upgraded.upgrade(1);
    upgraded.1.set_page_rows(1);

    (0..3).for_each(|number| upgraded.pin("b", &number.to_string()));

    assert_eq!(
        upgraded.1.progress().entries,
        2 * (1 + 3),
        "a node and an addition for one old change, and three new ones"
    );
}

#[test]
fn a_change_of_a_newcomer_that_has_only_the_copies_wins_against_the_originals() {
    for mut newcomer in [Peer::earlier(), Peer::new(2)] {
        let mut cluster = Peer::new(1);
        (0..5).for_each(|number| cluster.pin("a", &number.to_string()));
        cluster.open();
        newcomer.walk(cluster.copy(), &cluster, usize::MAX);
        assert_eq!(newcomer.value("a"), Some("4".into()));

        newcomer.pin("a", "changed");
        cluster.hear(&newcomer);

        assert_eq!(cluster.value("a"), Some("changed".into()));
    }
}

#[test]
fn a_peer_that_has_the_original_of_a_removed_copy_repeats_the_removal() {
    let [mut cluster, mut removing, mut slow] = [1, 2, 3].map(Peer::new);
    cluster.pin("a", "first");
    slow.hear(&cluster);
    cluster.compact_alone();
    removing.hear(&cluster);
    removing.unpin("a");
    cluster.change_and_compact();

    slow.fetch(&removing, usize::MAX);
    slow.hear(&cluster);
    removing.hear(&slow);
    cluster.hear(&removing);

    assert_eq!(cluster.value("a"), None);
}

#[test]
fn a_repeated_addition_that_has_lost_stays_above_the_one_that_it_replaces() {
    let (mut cluster, mut upgraded) = (Peer::new(1), Peer::earlier());
    upgraded.pin("a", "first");
    upgraded.upgrade(2);
    upgraded.pin("a", "second");
    cluster.change_and_compact();
    cluster.pin("a", "of the cluster");
    upgraded.hear(&cluster);
    cluster.unpin("a");

    cluster.hear(&upgraded);

    assert_eq!(cluster.value("a"), Some("second".into()));
}

#[test]
fn parts_that_have_compacted_on_their_own_agree_about_nodes_without_a_stamp() {
    let ([mut cluster, mut alone], mut earlier) = ([1, 2].map(Peer::new), Peer::earlier());
    (0..5).for_each(|number| earlier.pin("a", &number.to_string()));
    alone.hear(&earlier);
    alone.pin("a", "changed");
    alone.compact_alone();
    (0..2).for_each(|_| cluster.change_and_compact());
    cluster.hear(&earlier);

    for _ in 0..2 {
        alone.hear(&cluster);
        cluster.hear(&alone);
    }

    assert_eq!(alone.1.pin_digest(), cluster.1.pin_digest());
}

#[test]
fn a_peer_that_does_not_forget_gets_no_pin_from_a_forgotten_node_that_a_kept_one_links_to() {
    let (mut cluster, mut earlier, mut newcomer) = (Peer::new(1), Peer::earlier(), Peer::earlier());
    cluster.pin("a", "first");
    earlier.hear(&cluster);
    earlier.pin("b", "other");
    cluster.compact_alone();
    cluster.unpin("a");
    cluster.hear(&earlier);

    newcomer.hear(&cluster);

    assert_eq!([newcomer.value("a"), newcomer.value("b")], [None, Some("other".into())]);
}

#[test]
fn an_upgraded_peer_repeats_a_missed_addition_that_its_own_node_links_to() {
    let ([mut cluster, mut absent], mut upgraded) = ([1, 2].map(Peer::new), Peer::earlier());
    absent.pin("a", "first");
    upgraded.hear(&absent);
    upgraded.pin("c", "other");
    cluster.change_and_compact();
    cluster.hear(&upgraded);
    upgraded.hear(&cluster);

    upgraded.upgrade(3);
    upgraded.hear(&cluster);
    cluster.hear(&upgraded);

    assert_eq!(cluster.value("a"), Some("first".into()));
}

#[test]
fn the_removal_of_a_change_that_arrives_after_the_seal_also_removes_the_copy_of_what_it_replaces() {
    let [mut cluster, mut newcomer] = [1, 2].map(Peer::new);
    cluster.pin("a", "first");
    cluster.open();
    let before = cluster.1.heads().clone();
    cluster.pin("a", "second");
    let change = cluster.1.heads().keys().filter(|head| !before.contains_key(head));
    newcomer.walk(change.copied().collect(), &cluster, usize::MAX);
    newcomer.unpin("a");
    cluster.fill(true);

    cluster.hear(&newcomer);
    newcomer.hear(&cluster);

    assert_eq!([cluster.value("a"), newcomer.value("a")], [None, None]);
}

#[test]
fn an_upgraded_peer_repeats_a_pin_although_it_has_merged_the_cleanup_of_its_origin() {
    let ([mut cluster, mut absent], mut earlier) = ([1, 2].map(Peer::new), Peer::earlier());
    absent.pin("a", "missed");
    cluster.change_and_compact();
    absent.step(Event::Decided(Decision { has_earlier: true, ..Decision::default() }));
    absent.hear(&cluster);
    earlier.hear(&absent);
    cluster.change_and_compact();

    earlier.upgrade(3);
    earlier.hear(&cluster);
    cluster.hear(&earlier);

    assert_eq!([cluster.value("a"), earlier.value("a")], [Some("missed".into()), Some("missed".into())]);
}

#[test]
fn a_newcomer_that_removes_a_change_also_removes_what_it_replaces_in_earlier_generations() {
    for member_has_change in [true, false] {
        let [mut cluster, mut member, mut newcomer] = [1, 2, 3].map(Peer::new);
        cluster.pin("a", "first");
        cluster.pin("a", "second");
        cluster.open();
        member.hear(&cluster);
        let before = cluster.1.heads().clone();
        cluster.pin("a", "third");
        let change = cluster.1.heads().keys().filter(|head| !before.contains_key(head));
        newcomer.walk(change.copied().collect(), &cluster, usize::MAX);
        if member_has_change {
            member.hear(&cluster);
        }

        newcomer.unpin("a");
        member.hear(&newcomer);

        assert_eq!(member.value("a"), None);
    }
}

#[test]
fn a_kept_node_reaches_the_others_although_the_seal_accounts_for_the_node_above_it() {
    for page_rows in [1, 100] {
        let (mut cluster, mut upgraded) = (Peer::new(1), Peer::earlier());
        upgraded.pin("a", "first");
        upgraded.upgrade(2);
        upgraded.1.set_page_rows(page_rows);
        upgraded.pin("c", "other");
        cluster.fetch(&upgraded, 1);
        cluster.change_and_compact();

        upgraded.hear(&cluster);
        cluster.hear(&upgraded);

        assert_eq!([cluster.value("a"), upgraded.value("a")], [Some("first".into()), Some("first".into())]);
    }
}

#[test]
fn a_kept_node_reaches_the_others_although_only_a_cleanup_links_to_it() {
    let ([mut cluster, mut absent], mut earlier) = ([1, 2].map(Peer::new), Peer::earlier());
    cluster.pin("c", "other");
    earlier.hear(&cluster);
    cluster.compact_alone();
    absent.hear(&cluster);
    earlier.pin("a", "first");
    // The new node links to a forgotten one, whose addition gets a tombstone.
    absent.hear(&earlier);
    cluster.change_and_compact();

    absent.hear(&cluster);
    cluster.hear(&absent);

    assert_eq!([cluster.value("a"), absent.value("a")], [Some("first".into()), Some("first".into())]);
}

#[test]
fn a_missed_change_is_repeated_without_the_one_of_an_earlier_run_that_it_replaces() {
    let [mut cluster, mut absent, mut removing] = [1, 2, 3].map(Peer::new);
    // Of two hidden additions, the greater value would win.
    absent.pin("a", "2: earlier");
    absent.upgrade(4);
    absent.pin("a", "1: later");
    cluster.pin("a", "of the cluster");
    cluster.change_and_compact();
    removing.hear(&cluster);
    absent.hear(&cluster);
    removing.unpin("a");

    cluster.hear(&absent);
    cluster.hear(&removing);

    assert_eq!(cluster.value("a"), Some("1: later".into()));
}

#[test]
fn a_copy_is_removed_with_its_original_although_another_addition_has_come_after_the_cut() {
    let [mut cluster, mut absent] = [1, 2].map(Peer::new);
    cluster.pin("a", "first");
    absent.hear(&cluster);
    absent.unpin("a");
    absent.pin("a", "second");
    cluster.open();
    cluster.copy();
    // The walk brings the addition before the removal.
    cluster.fetch(&absent, usize::MAX);
    cluster.step(Event::Decided(Decision { lead: Lead::Opening, ..Decision::default() }));
    cluster.step(Event::Compact);
    cluster.fill(true);
    absent.unpin("a");

    absent.hear(&cluster);
    cluster.hear(&absent);

    assert_eq!([cluster.value("a"), absent.value("a")], [None, None]);
}

#[test]
fn an_upgraded_peer_does_not_take_a_later_copy_for_what_a_removed_change_replaces() {
    let ([mut cluster, mut absent], mut upgraded) = ([1, 2].map(Peer::new), Peer::earlier());
    cluster.pin("a", "first");
    cluster.change_and_compact();
    absent.hear(&cluster);
    absent.pin("a", "second");
    absent.unpin("a");
    cluster.change_and_compact();
    upgraded.hear(&cluster);
    upgraded.upgrade(3);

    // It has not counted its nodes yet, so they all have numbers of generation 0.
    upgraded.fetch(&absent, usize::MAX);

    assert_eq!(upgraded.value("a"), Some("first".into()));
}

#[test]
fn a_missed_removal_spares_the_copy_of_an_equal_addition_that_is_still_on_its_way() {
    let [mut cluster, mut adding, mut absent] = [1, 2, 3].map(Peer::new);
    adding.pin("a", "same");
    adding.unpin("a");
    absent.hear(&adding);
    adding.pin("a", "same");
    cluster.change_and_compact();
    absent.fetch(&cluster, usize::MAX);
    adding.hear(&cluster);
    cluster.hear(&adding);
    cluster.open_next();
    absent.walk(cluster.copy(), &cluster, usize::MAX);
    absent.survey();

    // The seal waits for this member to get the same old nodes.
    absent.hear(&cluster);
    cluster.hear(&absent);
    cluster.fill(true);
    absent.hear(&cluster);
    cluster.hear(&absent);

    assert_eq!(absent.1.progress().floor, 2);
    assert_eq!([cluster.value("a"), absent.value("a")], [Some("same".into()), Some("same".into())]);
}

#[test]
fn a_missed_removal_also_removes_the_copy_of_an_open_generation() {
    for is_sealed_first in [true, false] {
        let [mut cluster, mut absent] = [1, 2].map(Peer::new);
        cluster.pin("a", "first");
        absent.hear(&cluster);
        absent.unpin("a");
        cluster.change_and_compact();
        cluster.open_next();
        cluster.copy();
        absent.hear(&cluster);
        if !is_sealed_first {
            cluster.hear(&absent);
        }

        cluster.fill(true);
        absent.hear(&cluster);
        cluster.hear(&absent);

        assert_eq!([cluster.value("a"), absent.value("a")], [None, None]);
    }
}

#[test]
fn a_peer_keeps_a_missed_pin_until_it_has_the_repetition_of_another() {
    for pages in 0..12 {
        let [mut cluster, mut first, mut second] = [1, 2, 3].map(Peer::new);
        first.pin("a", "missed");
        second.hear(&first);
        cluster.change_and_compact();
        first.fetch(&cluster, usize::MAX);
        (0..pages).for_each(|_| first.step(Event::Compact));
        let repetitions = first.1.heads().clone();
        cluster.open_next();
        first.hear(&cluster);

        let later = first.1.heads().keys().filter(|head| !repetitions.contains_key(head));
        second.walk(later.copied().collect(), &first, usize::MAX);
        second.hear(&cluster);

        assert_eq!(second.value("a"), Some("missed".into()), "a generation was opened after {pages} pages");
    }
}
