//! Versions of a followed name that come back: from the trash, a backup, an import or a list of pins.

use super::*;

#[test]
fn a_version_that_is_restored_from_the_trash_is_followed_again() {
    let cluster = following();
    point(&cluster, &[0, 1, 2], 2);
    assert_eq!(pinned(&cluster), [2]);
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");

    let removed = cluster.ask(0, |c| c.trash(Default::default()).try_concat()).expect("a list").remove(0);
    cluster.ask(0, |c| async move { c.restore(removed, false).await }).expect("restored");
    point(&cluster, &[0, 1, 2], 3);

    assert_eq!(pinned(&cluster), [3]);
}

/// Restores the version of the name with this content from the trash.
fn restore(cluster: &Cluster, item: u8) {
    let trash: Vec<_> = cluster.ask(0, |c| c.trash(Default::default()).try_concat()).expect("a list");
    let removed = trash.into_iter().find(|removed| removed.pin.cid == cid(item)).expect("in the trash");
    cluster.ask(0, |c| async move { c.restore(removed, false).await }).expect("restored");
}

#[test]
fn a_restored_version_stays_also_if_it_is_outdated() {
    for is_stopped in [false, true] {
        let cluster = following();
        point(&cluster, &[0, 1, 2], 2);
        assert_eq!(pinned(&cluster), [2]);
        if is_stopped {
            cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");
        }

        restore(&cluster, 1);
        point(&cluster, &[0, 1, 2], 3);

        assert_eq!(pinned(&cluster), if is_stopped { vec![1] } else { vec![1, 3] });
    }
}

#[test]
fn a_version_that_is_restored_as_an_ordinary_pin_leaves_the_trash_and_is_replaced_by_a_pin() {
    let cluster = following();
    point(&cluster, &[0, 1, 2], 2);
    assert_eq!(pinned(&cluster), [2]);

    restore(&cluster, 1);

    assert_eq!(cluster.ask(0, |c| c.trash(Default::default()).try_concat()), Ok(Vec::new()));
    cluster.ask(0, |c| async move { c.pin(Pin::new(cid(1), PinOptions::default())).await }).expect("pinned");
    let requests = cluster.ask(0, |c| async move { c.requests(cid(1)).await }).expect("read");
    assert_eq!(Vec::from_iter(requests.by_owner.into_keys()), [Owner::SHARED]);
}

#[test]
fn a_shared_request_that_was_a_pin_and_a_version_is_restored_as_that_pin() {
    let cluster = following();
    let mut both = Pin::new(cid(2), PinOptions::default());
    Followed::default().set(&mut both.options, PATH);
    both.options.metadata.get_or_insert_default().insert(cluster_types::follow::KEY_PINNED_BEFORE.into(), "yes".into());

    cluster.ask(0, |c| async move { c.request(Owner::SHARED, both, Purpose::Missing).await }).expect("restored");

    let requests = cluster.ask(0, |c| async move { c.requests(cid(2)).await }).expect("read");
    assert_eq!(Vec::from_iter(requests.by_owner.into_keys()), [Owner::SHARED]);
}

#[test]
fn a_restored_version_leaves_the_pin_of_a_client_as_it_was_in_either_order() {
    for is_version_first in [true, false] {
        let cluster = following();
        point(&cluster, &[0, 1, 2], 2);
        assert_eq!(pinned(&cluster), [2]);
        let deposit = Pin::new(cid(1), PinOptions { name: "deposit".into(), ..PinOptions::default() });
        cluster.ask(0, |c| async move { c.pin(deposit).await }).expect("pinned");
        cluster.ask(0, |c| async move { c.unpin(&cid(1)).await }).expect("unpinned");
        let mut trash: Vec<_> = cluster.ask(0, |c| c.trash(Default::default()).try_concat()).expect("a list");
        trash.sort_by_key(|removed| removed.owner.is_followed() != is_version_first);
        assert_eq!(trash.len(), 2);

        for removed in trash {
            assert_eq!(cluster.ask(0, |c| async move { c.restore(removed, false).await }).expect("restored").error, "");
        }

        assert_eq!(cluster.stored(0, 1).expect("pinned").options.name, "deposit");
    }
}

#[test]
fn a_restore_says_what_a_version_becomes_and_keeps_the_last_terms() {
    let cluster = following();
    point(&cluster, &[0, 1, 2], 2);
    assert_eq!(pinned(&cluster), [2]);
    let mut options = PinOptions::default();
    Followed { keep: 3, ..Followed::default() }.set(&mut options, PATH);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");
    let trash: Vec<_> = cluster.ask(0, |c| c.trash(Default::default()).try_concat()).expect("a list");
    let first = trash.into_iter().find(|removed| removed.pin.cid == cid(1)).expect("in the trash");
    let owner = || {
        let removed = first.clone();
        cluster.ask(0, |c| async move { c.restore(removed, true).await }).expect("planned").owner
    };
    assert_eq!(owner().as_str(), format!("restored:{PATH}"));
    point(&cluster, &[0, 1, 2], 1);
    assert_eq!(owner(), Owner::followed(PATH));

    restore(&cluster, 1);

    let entry = Followed::of(&cluster.stored(0, 1).expect("restored").options, PATH);
    assert_eq!(entry, Some(Followed { keep: 3, version: 4, by: Some(cluster.id(0)) }));
}

#[test]
fn a_restored_version_does_not_change_how_many_are_kept() {
    let cluster = following();
    point(&cluster, &[0, 1, 2], 3);
    assert_eq!(pinned(&cluster), [3]);
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");
    point(&cluster, &[0, 1, 2], 1);
    let mut options = PinOptions::default();
    Followed { keep: 5, ..Followed::default() }.set(&mut options, PATH);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");

    restore(&cluster, 3);
    point(&cluster, &[0, 1, 2], 2);

    assert_eq!(pinned(&cluster), [1, 2, 3]);
}

#[test]
fn a_new_cluster_gets_all_versions_of_a_backup_in_any_order() {
    for order in [[1, 2], [2, 1]] {
        let cluster = Cluster::of(3, &setup(2, 2));
        for item in order {
            let mut pin = Pin::new(cid(item), PinOptions::default());
            Followed { keep: u32::from(item), version: u64::from(item), by: None }.set(&mut pin.options, PATH);
            let restored =
                cluster.ask(0, |c| async move { c.request(Owner::followed(PATH), pin, Purpose::Verbatim).await });
            restored.expect("restored");
        }

        point(&cluster, &[0, 1, 2], 3);

        assert_eq!(pinned(&cluster), [2, 3]);
    }
}

#[test]
fn a_version_that_was_removed_by_its_cid_stays_when_an_import_brings_it_back() {
    let cluster = following();
    point(&cluster, &[0, 1, 2], 2);
    assert_eq!(pinned(&cluster), [2]);
    let exported = cluster.ask(0, |c| async move { c.requests(cid(2)).await }).expect("read");
    cluster.ask(1, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");
    cluster.run(5);

    let consensus = cluster.peers[0].consensus();
    let owner = Owner::followed(PATH);
    let edit = Edit::Request(owner.clone(), exported.of(&owner).expect("a version"));
    cluster.ask(0, |_| async move { consensus.log_edits(vec![edit]).await }).expect("logged");

    assert_eq!(pinned(&cluster), [2]);
}

#[test]
fn an_imported_version_of_an_earlier_following_replaces_no_current_one() {
    let cluster = following();
    point(&cluster, &[0], 2);
    assert_eq!(pinned(&cluster), [2]);
    let exported = cluster.ask(0, |c| async move { c.requests(cid(2)).await }).expect("read");
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");
    point(&cluster, &[0], 3);
    let mut options = PinOptions::default();
    Followed { keep: 1, ..Followed::default() }.set(&mut options, PATH);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    cluster.peers[0].daemon.world().paths.clear();

    let consensus = cluster.peers[0].consensus();
    let owner = Owner::followed(PATH);
    let edit = Edit::Request(owner.clone(), exported.of(&owner).expect("a version"));
    cluster.ask(0, |_| async move { consensus.log_edits(vec![edit]).await }).expect("logged");

    assert_eq!(pinned(&cluster), [2, 3]);
    let entry = Followed::of(&cluster.stored(0, 3).expect("a version").options, PATH);
    assert_eq!(entry.map(|entry| entry.version), Some(3));
}

#[test]
fn an_imported_version_of_another_cluster_replaces_no_younger_one() {
    let cluster = following();
    let own = cluster.stored(0, 1).expect("a version");
    let mut old = Pin { cid: cid(2), timestamp: Timestamp::from_unix(own.timestamp.unix_secs() - 60, 0), ..own };
    Followed { keep: 1, version: 7, by: Some(cluster.id(0)) }.set(&mut old.options, PATH);
    cluster.peers[0].daemon.world().paths.clear();
    let consensus = cluster.peers[0].consensus();
    let edit = Edit::Request(Owner::followed(PATH), old);
    cluster.ask(0, |_| async move { consensus.log_edits(vec![edit]).await }).expect("logged");
    assert_eq!(pinned(&cluster), [1, 2]);

    point(&cluster, &[0], 1);
    assert_eq!(pinned(&cluster), [1]);
}

#[test]
fn an_outdated_version_from_a_list_of_pins_stays() {
    let cluster = following();
    let listed = cluster.stored(0, 1).expect("pinned");
    point(&cluster, &[0, 1, 2], 2);
    assert_eq!(pinned(&cluster), [2]);

    cluster.ask(0, |c| async move { c.pin(Pin::new(listed.cid, listed.options)).await }).expect("pinned");

    assert_eq!(pinned(&cluster), [1, 2]);
}

#[test]
fn a_current_version_from_a_list_of_pins_leaves_the_pin_of_a_client() {
    let cluster = following();
    let listed = cluster.stored(0, 1).expect("pinned");
    cluster.pin(0, 1);

    cluster.ask(0, |c| async move { c.pin(Pin::new(listed.cid, listed.options)).await }).expect("pinned");

    point(&cluster, &[0, 1, 2], 2);
    assert_eq!(pinned(&cluster), [1, 2]);
}

#[test]
fn neither_a_lookup_nor_a_list_shortens_the_life_that_a_client_has_given_a_version() {
    for is_listed in [false, true] {
        let cluster = Cluster::of(3, &setup(2, 2));
        let end = in_a_minute(&cluster).saturating_add(Duration::from_secs(600));
        follow_at(&cluster, 1, 3, end);
        let listed = cluster.stored(0, 1).expect("pinned");
        follow_at(&cluster, 2, 3, end);
        let mut change = PinChange::default();
        change.expire_at = Some(Timestamp::ZERO);
        cluster.ask(0, |c| async move { c.pin_set(cid(1), change).await }).expect("changed");

        match is_listed {
            true => drop(cluster.ask(0, |c| async move { c.pin(listed).await }).expect("pinned")),
            false => point(&cluster, &[0, 1, 2], 1),
        }
        cluster.run(180);

        assert_eq!(cluster.stored(0, 1).expect("pinned").options.expire_at, Timestamp::ZERO);
    }
}

#[test]
fn a_restored_version_stays_also_if_its_name_has_no_records() {
    let cluster = Cluster::of(3, &setup(2, 2));
    point(&cluster, &[0, 1, 2], 1);
    let mut pin = Pin::new(cid(1), PinOptions { expire_at: in_a_minute(&cluster), ..PinOptions::default() });
    Followed { keep: 1, version: 1, by: None }.set(&mut pin.options, PATH);
    cluster
        .ask(0, |c| async move { c.request(Owner::followed(PATH), pin, Purpose::Verbatim).await })
        .expect("restored");
    cluster.run(900);
    point(&cluster, &[0, 1, 2], 2);

    restore(&cluster, 1);

    assert_eq!(pinned(&cluster), [1]);
}

#[test]
fn a_version_that_is_restored_during_a_renewal_gets_the_new_life_of_its_name() {
    let cluster = Cluster::of(3, &setup(1, 1));
    follow_at(&cluster, 1, 1, in_a_minute(&cluster).saturating_add(Duration::from_secs(1_800)));
    point(&cluster, &[0, 1, 2], 2);
    assert_eq!(pinned(&cluster), [2]);
    cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1), cluster.id(2)]]);
    let mut options = PinOptions::default();
    Followed { keep: 3, ..Followed::default() }.set(&mut options, PATH);
    cluster.ask(1, |c| async move { c.pin_path(PATH, options).await }).expect("renewed");
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");
    point(&cluster, &[0], 1);
    restore(&cluster, 1);

    point(&cluster, &[0], 2);
    cluster.net.heal();
    cluster.run(3_600);

    assert_eq!(pinned(&cluster), [1, 2]);
}

#[test]
fn a_stop_that_has_not_seen_a_restore_leaves_its_version() {
    let cluster = Cluster::of(3, &setup(1, 1));
    follow_at(&cluster, 1, 3, Timestamp::ZERO);
    cluster.run(5);
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");
    cluster.run(5);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    point(&cluster, &[2], 1);
    let removed = cluster.ask(2, |c| c.trash(Default::default()).try_concat()).expect("a list").remove(0);
    cluster.ask(2, |c| async move { c.restore(removed, false).await }).expect("restored");
    cluster.run(60);
    follow_at(&cluster, 2, 3, Timestamp::ZERO);
    cluster.ask(0, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");

    point(&cluster, &[0, 1, 2], 1);
    cluster.net.heal();

    assert_eq!(pinned(&cluster), [1]);
}

#[test]
fn the_expiry_of_one_version_does_not_become_that_of_its_name_in_a_new_cluster() {
    for owner in [Owner::followed(PATH), Owner::SHARED] {
        let old = Cluster::of(3, &setup(2, 2));
        log_version(&old, owner.clone(), Timestamp::ZERO);
        let mut change = PinChange::default();
        change.expire_at = Some(in_a_minute(&old).saturating_add(Duration::from_secs(600)));
        old.ask(0, |c| async move { c.pin_set(cid(1), change).await }).expect("changed");
        let exported = old.peers[0].export()[0].of(&owner).expect("a version");
        let new = Cluster::of(3, &setup(2, 2));
        new.ask(0, |c| async move { c.pin(exported).await }).expect("restored");

        point(&new, &[0, 1, 2], 2);
        new.run(900);

        assert_eq!(pinned(&new), [2], "{owner:?}");
    }
}

#[test]
fn an_import_from_an_earlier_cluster_of_the_same_peers_unpins_no_younger_version() {
    // The imported versions, the oldest first, and their `keep`.
    for (items, keep) in [(&[3][..], 2), (&[2], 1), (&[1, 3], 2)] {
        let cluster = Cluster::of(4, &setup(2, 2));
        let long_ago = cluster.peers[0].clock.now().wall;
        cluster.net.partition(&[&[0, 1, 2].map(|number| cluster.id(number)), &[cluster.id(3)]]);
        cluster.run(60);
        follow_at(&cluster, 1, 2, Timestamp::ZERO);
        point(&cluster, &[0, 1, 2], 2);
        assert_eq!(pinned(&cluster), [1, 2]);

        for (item, version) in items.iter().copied().zip(8..) {
            let mut pin = Pin { cid: cid(item), timestamp: long_ago, ..cluster.stored(0, 2).expect("a version") };
            Followed { keep, version, by: Some(cluster.id(0)) }.set(&mut pin.options, PATH);
            // A peer that was cut off has the import, so it is concurrent with the versions of the others.
            let consensus = cluster.peers[3].consensus();
            let edit = Edit::Request(Owner::followed(PATH), pin);
            cluster.ask(3, |_| async move { consensus.log_edits(vec![edit]).await }).expect("logged");
        }
        cluster.net.heal();

        assert_eq!(pinned(&cluster)[..2], [1, 2], "{items:?}");
        let latest = Followed::of(&cluster.stored(0, 2).expect("pinned").options, PATH);
        assert_eq!(latest.map(|entry| entry.keep), Some(2), "{items:?}");
    }
}

#[test]
fn an_import_does_not_make_an_inherited_version_older() {
    let cluster = Cluster::of(3, &setup(2, 2));
    let import = |version, made| {
        let mut pin = Pin { timestamp: Timestamp::from_unix(made, 0), ..Pin::new(cid(1), PinOptions::default()) };
        Followed { keep: 2, version, by: None }.set(&mut pin.options, PATH);
        cluster.ask(0, |c| async move { c.request(Owner::followed(PATH), pin, Purpose::Verbatim).await }).expect("set");
    };
    import(1, 2_000);
    import(5, 1_000);

    let pin = cluster.stored(0, 1).expect("pinned");
    assert_eq!((pin.timestamp.unix_secs(), Followed::of(&pin.options, PATH).map(|it| it.version)), (2_000, Some(1)));
}

#[test]
fn a_list_that_extends_a_version_extends_the_request_of_its_name() {
    let cluster = following();
    let listed = cluster.stored(0, 1).expect("pinned");
    let mut change = PinChange::default();
    change.expire_at = Some(in_a_minute(&cluster));
    cluster.ask(0, |c| async move { c.pin_set(cid(1), change).await }).expect("changed");

    let extend = cluster_types::Purpose::Extend;
    cluster.ask(0, |c| async move { c.request(Owner::SHARED, listed, extend).await }).expect("extended");

    let requests = cluster.ask(0, |c| async move { c.requests(cid(1)).await }).expect("read").by_owner;
    let lives = Vec::from_iter(requests.into_iter().map(|(owner, pin)| (owner, pin.options.expire_at)));
    assert_eq!(lives, [(Owner::followed(PATH), Timestamp::ZERO)]);
}

#[test]
fn a_version_is_in_the_trash_although_an_earlier_restore_of_it_is_pinned_for_a_shorter_time() {
    let cluster = following();
    point(&cluster, &[0, 1, 2], 2);
    assert_eq!(pinned(&cluster), [2]);
    restore(&cluster, 1);
    let mut change = PinChange::default();
    change.expire_at = Some(cluster.expiring_in(9_000).expire_at);
    cluster.ask(0, |c| async move { c.pin_set(cid(1), change).await }).expect("changed");
    for item in [1, 3] {
        point(&cluster, &[0, 1, 2], item);
        cluster.run(180);
    }

    restore(&cluster, 1);

    assert_eq!(cluster.stored(0, 1).expect("pinned").options.expire_at, Timestamp::ZERO);
}

#[test]
fn a_version_and_its_earlier_restore_come_back_with_the_longer_life_in_either_order() {
    for purpose in [Purpose::Missing, Purpose::Verbatim, Purpose::Extend] {
        for (is_version_lasting, is_reversed) in [(false, false), (true, false), (false, true), (true, true)] {
            let cluster = following();
            let pin = |lasts| Pin::new(cid(2), if lasts { PinOptions::default() } else { cluster.expiring_in(9_000) });
            let mut version = pin(is_version_lasting);
            version.options.name = "scratch".into();
            Followed::default().set(&mut version.options, PATH);
            let by_owner = [(Owner::followed(PATH), version), (Owner::restored(PATH), pin(!is_version_lasting))];
            let lines = match is_reversed {
                true => Vec::from_iter(by_owner.into_iter().rev().map(|request| [request].into())),
                false => vec![by_owner.into()],
            };

            for by_owner in lines {
                let line = cluster_types::Requests { by_owner, allocations: Vec::new() };
                cluster.ask(0, move |c| async move { c.import(line, purpose).await }).expect("imported");
            }

            let options = cluster.stored(0, 2).expect("pinned").options;
            assert_eq!((options.expire_at, &*options.name), (Timestamp::ZERO, ""), "{purpose:?}");
        }
    }
}

#[test]
fn a_line_that_extends_a_version_gives_its_name_the_renewal_that_the_cluster_has_missed() {
    let follow = |cluster: &Cluster, mut options, keep| {
        point(cluster, &[0], 1);
        Followed { keep, ..Followed::default() }.set(&mut options, PATH);
        cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    };
    let [stale, current] = [(); 2].map(|()| Cluster::of(1, &setup(-1, -1)));
    [&stale, &current].into_iter().for_each(|cluster| follow(cluster, cluster.expiring_in(100), 1));
    follow(&current, PinOptions::default(), 2);
    let line = current.peers[0].export().remove(0);

    stale.ask(0, |c| async move { c.import(line, Purpose::Extend).await }).expect("imported");

    for item in [2, 3] {
        point(&stale, &[0], item);
        stale.run(180);
    }
    let ends = [2, 3].map(|item| stale.stored(0, item).map(|pin| pin.options.expire_at));
    assert_eq!(ends, [Some(Timestamp::ZERO); 2]);
}

#[test]
fn a_removed_version_can_be_restored_after_a_lookup_has_pinned_it_for_a_shorter_time() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    let mut options = cluster.expiring_in(9_000);
    Followed { keep: 3, ..Followed::default() }.set(&mut options, PATH);
    point(&cluster, &[0, 1], 1);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    point(&cluster, &[0, 1], 2);
    assert_eq!(pinned(&cluster), [1, 2]);
    let mut change = PinChange::default();
    change.expire_at = Some(Timestamp::ZERO);
    cluster.ask(0, |c| async move { c.pin_set(cid(2), change).await }).expect("changed");
    cluster.ask(0, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");
    assert_eq!(pinned(&cluster), [1, 2]);

    restore(&cluster, 2);

    assert_eq!(cluster.stored(0, 2).expect("pinned").options.expire_at, Timestamp::ZERO);
}

#[test]
fn a_list_of_pins_does_not_give_a_version_the_name_of_another_owner() {
    let cluster = following();
    let deposit = Pin::new(cid(1), PinOptions { name: "deposit".into(), ..PinOptions::default() });
    let listed = cluster.ask(0, |c| async move { c.pin(deposit).await }).expect("pinned");

    cluster.ask(0, |c| async move { c.pin(listed).await }).expect("pinned");

    let requests = cluster.ask(0, |c| async move { c.requests(cid(1)).await }).expect("read");
    assert_eq!(requests.by_owner[&Owner::followed(PATH)].options.name, PATH);
}

#[test]
fn a_name_that_a_restore_follows_again_has_the_labels_of_its_last_start() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    for (item, name) in [(1, "first"), (2, "last")] {
        let mut options = PinOptions { name: name.into(), ..PinOptions::default() };
        Followed { keep: 3, ..Followed::default() }.set(&mut options, PATH);
        point(&cluster, &[0, 1], item);
        cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    }
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");
    point(&cluster, &[0, 1], 1);

    restore(&cluster, 1);
    point(&cluster, &[0, 1], 3);

    cluster.run(180);
    assert_eq!([1, 3].map(|item| cluster.stored(0, item).expect("pinned").options.name), ["first", "last"]);
}

#[test]
fn a_copy_of_a_version_keeps_an_earlier_ipns_record_from_replacing_it() {
    let cluster = following();
    for sequence in [5, 7] {
        publish(&cluster, 2, sequence);
        assert_eq!(pinned(&cluster), [2]);
    }
    let exported = cluster.peers[0].exported_pins().next().expect("a version");
    let single = cluster.ask(0, |c| async move { c.requests(cid(2)).await }).expect("read").pin().expect("a pin");
    let listed = cluster.stored(0, 2).expect("pinned");

    for (mut version, purpose, earlier) in
        [(exported, Purpose::Missing, 6), (single, Purpose::Verbatim, 6), (listed, Purpose::Extend, 4)]
    {
        let restored = Cluster::of(3, &setup(2, 2));
        publish(&restored, 1, earlier);
        version.allocations.clear();
        version.options.user_allocations = None;
        restored.ask(0, |c| async move { c.request(Owner::followed(PATH), version, purpose).await }).expect("restored");

        assert_eq!(pinned(&restored), [2], "{purpose:?}");
    }
}

#[test]
fn an_imported_version_brings_back_no_ipns_record_from_before_the_last_start() {
    let cluster = following();
    publish(&cluster, 2, 50);
    assert_eq!(pinned(&cluster), [2]);
    let old = cluster.peers[0].exported_pins().next().expect("a version");
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("stopped");
    publish(&cluster, 3, 1);
    let mut options = PinOptions::default();
    Followed { keep: 3, ..Followed::default() }.set(&mut options, PATH);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    let consensus = cluster.peers[0].consensus();
    cluster.ask(0, |_| async move { consensus.log_pin(old).await }).expect("imported");

    publish(&cluster, 1, 2);

    assert_eq!(pinned(&cluster), [1, 2, 3]);
}
