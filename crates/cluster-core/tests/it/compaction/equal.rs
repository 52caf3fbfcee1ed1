//! A pin that is removed and added again within a second has the same value. Its removal must not find the second
//! addition.

use super::peer::Peer;

fn values_after_meeting(mut cluster: Peer, mut absent: Peer) -> [Option<String>; 2] {
    absent.hear(&cluster);
    cluster.hear(&absent);
    [cluster.value("a"), absent.value("a")]
}

#[test]
fn a_missed_removal_spares_a_repeated_equal_addition_after_any_number_of_compactions() {
    for compactions in 1..4 {
        let [mut cluster, mut adding, mut absent] = [1, 2, 3].map(Peer::new);
        adding.pin("a", "same");
        absent.hear(&adding);
        absent.unpin("a");
        adding.unpin("a");
        adding.pin("a", "same");
        cluster.change_and_compact();
        adding.hear(&cluster);
        cluster.hear(&adding);
        (0..compactions).for_each(|_| cluster.change_and_compact());

        assert_eq!(values_after_meeting(cluster, absent), [Some("same".into()), Some("same".into())], "{compactions}");
    }
}

#[test]
fn a_missed_removal_spares_an_addition_with_the_same_value_that_it_did_not_know() {
    let [mut cluster, mut absent] = [1, 2].map(Peer::new);
    cluster.pin("a", "same");
    absent.hear(&cluster);
    absent.unpin("a");
    cluster.unpin("a");
    cluster.pin("a", "same");
    cluster.change_and_compact();

    assert_eq!(values_after_meeting(cluster, absent), [Some("same".into()), Some("same".into())]);
}

#[test]
fn a_missed_removal_of_a_copy_finds_the_later_copies_of_the_same_change_only() {
    for is_added_again in [false, true] {
        let [mut cluster, mut absent] = [1, 2].map(Peer::new);
        cluster.pin("a", "same");
        cluster.change_and_compact();
        absent.hear(&cluster);
        absent.unpin("a");
        if is_added_again {
            cluster.unpin("a");
            cluster.pin("a", "same");
        }
        (0..2).for_each(|_| cluster.change_and_compact());

        let expected = is_added_again.then(|| "same".to_owned());
        assert_eq!(values_after_meeting(cluster, absent), [expected.clone(), expected]);
    }
}

#[test]
fn a_missed_removal_removes_the_copy_although_the_same_value_was_added_again() {
    let [mut cluster, mut absent, mut returning] = [1, 2, 3].map(Peer::new);
    absent.pin("a", "same");
    cluster.hear(&absent);
    cluster.change_and_compact();
    absent.unpin("a");
    absent.pin("a", "same");
    absent.pin("a", "other");
    returning.hear(&absent);
    returning.hear(&cluster);
    cluster.hear(&returning);
    absent.unpin("a");
    cluster.change_and_compact();

    assert_eq!(values_after_meeting(cluster, absent), [None, None]);
}
