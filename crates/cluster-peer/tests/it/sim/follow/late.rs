//! Versions have missed the terms of their name, and a client changes them at a member that is cut off.

use super::*;

fn cut_off_third(cluster: &Cluster) {
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
}

/// Versions 2 and 3 have an expiry, which their name has lost at the third peer. That is still cut off.
fn divided() -> Cluster {
    let cluster = Cluster::of(3, &Setup { follow_interval: cluster_types::GoDuration::from_secs(600), ..setup(1, 1) });
    follow_at(&cluster, 1, 9, in_a_minute(&cluster).saturating_add(Duration::from_secs(2_400)));
    cluster.run(5);
    cut_off_third(&cluster);
    let mut lasting = PinOptions::default();
    Followed { keep: 9, ..Followed::default() }.set(&mut lasting, PATH);
    cluster.ask(2, |c| async move { c.pin_path(PATH, lasting).await }).expect("pinned");
    for item in [2, 3] {
        point(&cluster, &[0, 1], item);
        cluster.run(620);
    }
    point(&cluster, &[2], 3);
    cluster
}

/// All peers know both. The next lookup is minutes away.
fn with_late_versions() -> Cluster {
    let cluster = divided();
    cluster.net.heal();
    cluster.run(200);
    assert!(!cluster.stored(2, 2).expect("pinned").options.expire_at.is_zero());
    cluster
}

fn set_at_third(cluster: &Cluster, edit: impl FnOnce(&mut PinChange)) {
    let mut change = PinChange::default();
    edit(&mut change);
    cluster.ask(2, |c| async move { c.pin_set(cid(2), change).await }).expect("changed");
    cluster.run(5);
}

fn wait_and_heal(cluster: &Cluster) {
    cluster.run(2_400);
    let exported = cluster.ask(0, |c| c.export().try_concat()).expect("exported");
    let expiries = exported.into_iter().filter_map(|entry| Some(entry.into_pin()?.options.expire_at));
    assert_eq!(Vec::from_iter(expiries), [Timestamp::ZERO; 3]);
    cluster.net.heal();
    cluster.run(1_200);
}

#[test]
fn versions_that_a_cut_off_member_lacks_outlive_an_expiry_that_it_has_removed_from_their_name() {
    let cluster = divided();
    cluster.run(2_400);

    cluster.net.heal();
    cluster.run(1_200);

    assert_eq!(pinned(&cluster), [1, 2, 3]);
    assert_eq!(cluster.stored(2, 2).expect("pinned").options.expire_at, Timestamp::ZERO);
}

#[test]
fn only_versions_wait_for_all_members_before_they_expire() {
    let cluster = Cluster::of(3, &setup(1, 1));
    let options = cluster.expiring_in(60);
    follow_at(&cluster, 1, 1, options.expire_at);
    let later = cluster.expiring_in(90);
    for pin in [1, 2].map(|item| Pin::new(cid(item), later.clone())) {
        cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    }
    cluster.run(5);

    cut_off_third(&cluster);
    cluster.run(70);
    point(&cluster, &[0, 1, 2], 3);

    assert_eq!(pinned(&cluster), [1]);
    assert_eq!(cluster.stored(0, 1).expect("pinned").options.expire_at, options.expire_at.trunc_secs());
    let problems = cluster.ask(0, |c| c.health()).expect("a report").problems;
    assert!(!problems.iter().any(|problem| problem.contains("cannot follow")), "{problems:?}");
    cluster.net.heal();
    assert_eq!(pinned(&cluster), [0; 0]);
}

#[test]
fn late_versions_neither_expire_nor_come_back_while_a_member_can_have_removed_one() {
    let cluster = with_late_versions();
    cut_off_third(&cluster);

    let removed = cluster.ask(2, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");
    assert!(!removed.options.expire_at.is_zero(), "it is still late");
    let mut too_many = PinChange::default();
    (too_many.replication_min, too_many.replication_max) = (Some(7), Some(7));
    cluster.ask(0, |c| async move { c.pin_set(cid(2), too_many).await }).expect_err("refused");
    wait_and_heal(&cluster);

    assert_eq!(pinned(&cluster), [1, 3]);
    assert_eq!(cluster.stored(0, 3).expect("pinned").options.expire_at, Timestamp::ZERO);
}

#[test]
fn clients_change_and_copy_a_late_version_as_if_it_had_the_terms_of_its_name() {
    let cluster = with_late_versions();
    cut_off_third(&cluster);
    let end = cluster.expiring_in(9_000).expire_at;
    let mut change = PinChange::default();
    change.expire_at = Some(end);
    let update = Pin::new(cid(5), PinOptions { pin_update: Some(cid(2)), ..PinOptions::default() });

    cluster.ask(0, |c| async move { c.pin(update).await }).expect("updated");
    cluster.ask(0, |c| async move { c.pin_set(cid(3), change).await }).expect("changed");
    follow_at(&cluster, 4, 9, end);
    cluster.net.heal();
    cluster.run(1_200);

    let is_lasting = |item| cluster.stored(2, item).expect("pinned").options.expire_at.is_zero();
    assert_eq!([1, 2, 3, 4, 5].map(is_lasting), [true, true, false, false, true]);
}

#[test]
fn the_renewal_of_a_late_version_keeps_the_name_that_a_client_gives_it_meanwhile() {
    let cluster = with_late_versions();
    cut_off_third(&cluster);

    set_at_third(&cluster, |change| change.name = Some("a".into()));
    wait_and_heal(&cluster);

    let options = cluster.stored(0, 2).expect("pinned").options;
    assert_eq!((&*options.name, options.expire_at), ("a", Timestamp::ZERO));
}

#[test]
fn a_version_that_was_removed_while_it_was_late_is_restored_with_the_terms_that_it_had_missed() {
    let cluster = with_late_versions();
    cut_off_third(&cluster);
    cluster.ask(0, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");
    follow_at(&cluster, 4, 9, cluster.expiring_in(9_000).expire_at);

    assert_eq!(expiry_after_restore(&cluster), Timestamp::ZERO);
}

#[test]
fn a_version_that_was_removed_before_its_peer_knew_of_a_start_is_restored_with_its_terms() {
    let cluster = divided();
    cluster.ask(0, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");

    assert_eq!(expiry_after_restore(&cluster), Timestamp::ZERO);
}

fn expiry_after_restore(cluster: &Cluster) -> Timestamp {
    cluster.net.heal();
    cluster.run(200);
    let mut trash = cluster.ask(0, |c| c.trash(Default::default()).try_concat()).expect("listed");
    cluster.ask(0, |c| async move { c.restore(trash.remove(0), false).await }).expect("restored");
    cluster.stored(0, 2).expect("pinned").options.expire_at
}
