//! Parts of a cluster that have compacted on their own, and meet again, step by step.

use super::peer::Peer;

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
