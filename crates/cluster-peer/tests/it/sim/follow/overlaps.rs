//! One client follows a name again while another does so too, or removes it or its only version.

use super::*;
use cluster_component::ports::sleep;
use std::sync::Arc;

fn options() -> PinOptions {
    let mut options = PinOptions::default();
    Followed { keep: 3, ..Followed::default() }.set(&mut options, PATH);
    options
}

/// The CIDs that are pinned after the name has changed once more. The start is `lead` ahead of the removal, in steps of
/// the scheduler, or with raft of 4 ms.
fn after_overlap(is_raft: bool, is_by_name: bool, lead: i64) -> Vec<u8> {
    let cluster = Cluster::of(2, &Setup { raft: is_raft.then(|| founded_by(2)), ..setup(-1, -1) });
    point(&cluster, &[0, 1], 1);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options()).await }).expect("pinned");
    cluster.run(2);
    point(&cluster, &[0, 1], 2);
    let clock = Arc::clone(&cluster.peers[0].clock);
    let overlap = cluster.ask(0, move |c| async move {
        let wait = async |steps: i64| {
            for _ in 0..steps {
                if is_raft {
                    sleep(&*clock, Duration::from_millis(4)).await;
                } else {
                    tokio::task::yield_now().await;
                }
            }
        };
        let start = async {
            wait(-lead).await;
            c.pin_path(PATH, options()).await
        };
        let removal = async {
            wait(lead).await;
            if is_by_name { c.unpin_path(PATH).await } else { c.unpin(&cid(1)).await }
        };
        futures::try_join!(start, removal)
    });
    overlap.expect("both succeed");
    point(&cluster, &[0, 1], 3);
    pinned(&cluster)
}

#[test]
fn sim_a_start_and_a_removal_at_once_have_the_result_of_one_order() {
    for is_raft in [false, true] {
        for lead in -12..=6 {
            assert_eq!(after_overlap(is_raft, false, lead), [2, 3], "raft: {is_raft}, lead: {lead}");
            let by_name = after_overlap(is_raft, true, lead);
            assert!(by_name.is_empty() || by_name == [2, 3], "{by_name:?}, raft: {is_raft}, lead: {lead}");
        }
    }
}

#[test]
fn sim_later_versions_have_the_options_of_the_start_that_has_won() {
    for millis in 0..12 {
        let cluster = Cluster::of(2, &Setup { raft: Some(founded_by(2)), ..setup(-1, -1) });
        let scratch =
            PinOptions { name: "scratch".into(), expire_at: cluster.expiring_in(9_000).expire_at, ..options() };
        let first = scratch.clone();
        point(&cluster, &[0, 1], 3);
        cluster.ask(0, |c| async move { c.pin_path(PATH, first).await }).expect("pinned");
        point(&cluster, &[0, 1], 1);
        let other = cluster.peers[1 - millis % 2].cluster().expect("it runs");
        let clock = Arc::clone(&cluster.peers[0].clock);
        let both = cluster.ask(millis % 2, move |c| async move {
            let later = async {
                sleep(&*clock, Duration::from_millis(millis as u64)).await;
                c.pin_path(PATH, scratch).await
            };
            futures::try_join!(other.pin_path(PATH, PinOptions { name: "paid".into(), ..options() }), later)
        });
        both.expect("both succeed");

        point(&cluster, &[0, 1], 2);
        cluster.run(180);

        assert!(cluster.stored(0, 3).expect("pinned").options.expire_at.is_zero(), "either order renews it");
        let [first, next] = [1, 2].map(|item| cluster.stored(0, item).expect("pinned").options);
        assert_eq!(first.expire_at.is_zero(), first.name == "paid", "{millis}");
        assert_eq!((next.name, next.expire_at), (first.name, first.expire_at), "{millis}");
    }
}

#[test]
fn the_labels_of_the_last_start_outlast_its_version() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    for (item, name) in [(1, "trial"), (2, "paid")] {
        point(&cluster, &[0], item);
        let options = PinOptions { name: name.into(), ..options() };
        cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    }

    cluster.ask(0, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");
    cluster.run(180);

    assert_eq!(cluster.stored(0, 2).expect("pinned again").options.name, "paid");
}

#[test]
fn sim_an_import_does_not_undo_a_start_at_the_same_time() {
    for millis in 0..30 {
        let cluster = Cluster::of(2, &Setup { raft: Some(founded_by(2)), ..setup(-1, -1) });
        point(&cluster, &[0, 1], 1);
        cluster.ask(0, |c| async move { c.pin_path(PATH, options()).await }).expect("pinned");
        let exported = cluster.stored(0, 1).expect("pinned");
        let clock = Arc::clone(&cluster.peers[0].clock);

        let both = cluster.ask(0, move |c| async move {
            let import = async {
                sleep(&*clock, Duration::from_millis(3 * millis)).await;
                c.request(Owner::followed(PATH), exported, Purpose::Verbatim).await
            };
            futures::try_join!(c.pin_path(PATH, PinOptions { name: "paid".into(), ..options() }), import)
        });

        both.expect("both succeed");
        cluster.run(1);
        let requests = cluster.ask(0, |c| async move { c.requests(cid(1)).await }).expect("read");
        assert_eq!(requests.by_owner[&Owner::followed(PATH)].options.name, "paid", "{millis}");
    }
}

#[test]
fn versions_that_a_peer_makes_before_it_learns_of_a_start_get_its_labels() {
    for secs in (60..120).step_by(2) {
        let cluster = Cluster::of(2, &setup(-1, -1));
        point(&cluster, &[0, 1], 1);
        cluster.ask(0, |c| async move { c.pin_path(PATH, options()).await }).expect("pinned");
        cluster.run(5);
        cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1)]]);
        point(&cluster, &[0, 1], 2);
        let paid = PinOptions { name: "paid".into(), ..options() };
        cluster.ask(1, |c| async move { c.pin_path(PATH, paid).await }).expect("pinned");
        cluster.run(70);
        point(&cluster, &[0], 3);
        cluster.run(secs);

        cluster.net.heal();
        cluster.run(400);

        assert_eq!(
            [1, 2, 3].map(|item| cluster.stored(0, item).expect("pinned").options.name),
            [PATH, "paid", "paid"],
            "{secs}"
        );
    }
}

#[test]
fn a_start_at_an_earlier_build_outlasts_its_version() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    let trial = PinOptions { expire_at: cluster.expiring_in(9_000).expire_at, ..options() };
    point(&cluster, &[0], 1);
    let mut renewed = cluster.ask(0, |c| async move { c.pin_path(PATH, trial).await }).expect("pinned");
    renewed.cid = cid(2);
    renewed.options.expire_at = Timestamp::ZERO;
    Followed { keep: 3, version: 2, by: Some(cluster.id(0)) }.set(&mut renewed.options, PATH);
    let consensus = cluster.peers[0].consensus();
    let edits = vec![Edit::Request(Owner::followed(PATH), renewed)];
    cluster.ask(0, |_| async move { consensus.log_edits(edits).await }).expect("logged");

    cluster.ask(0, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");
    point(&cluster, &[0], 3);
    cluster.run(180);

    assert_eq!([1, 3].map(|item| cluster.stored(0, item).expect("pinned").options.expire_at), [Timestamp::ZERO; 2]);
}

#[test]
fn a_start_renews_earlier_versions_that_do_not_fit_into_one_change() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    for item in 1..=6 {
        let options = large(9, if item < 6 { cluster.expiring_in(9_000) } else { PinOptions::default() });
        point(&cluster, &[0], item);
        cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    }

    let expiries = Vec::from_iter((1..=6).map(|item| cluster.stored(0, item).expect("pinned").options.expire_at));
    assert_eq!(expiries, [Timestamp::ZERO; 6]);
}

#[test]
fn two_starts_at_once_end_although_the_versions_do_not_fit_into_one_change() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    for item in 1..=6 {
        point(&cluster, &[0], item);
        cluster.ask(0, |c| async move { c.pin_path(PATH, large(9, PinOptions::default())).await }).expect("pinned");
    }

    let both = cluster.ask(0, |c| async move {
        let start = |keep| c.pin_path(PATH, large(keep, PinOptions::default()));
        futures::try_join!(start(20), start(30))
    });

    assert_eq!(both.map(drop), Ok(()));
}

/// Three versions with these options fill a change.
fn large(keep: u32, mut options: PinOptions) -> PinOptions {
    options.metadata = Some([("notes".into(), "x".repeat(400_000))].into());
    Followed { keep, ..Followed::default() }.set(&mut options, PATH);
    options
}

#[test]
fn a_start_at_an_earlier_build_that_does_the_lookups_renews_the_earlier_versions() {
    let mut cluster = Cluster::of(2, &setup(-1, -1));
    cluster.change(1, super::super::peer::Peer::stop);
    cluster.peers[1].setup.follow_interval = cluster_types::GoDuration::from_secs(90_000);
    cluster.change(1, super::super::peer::Peer::start);
    let trial = PinOptions { expire_at: cluster.expiring_in(9_000).expire_at, ..options() };
    point(&cluster, &[0, 1], 1);
    let mut renewed = cluster.ask(0, |c| async move { c.pin_path(PATH, trial).await }).expect("pinned");
    cluster.run(120);
    renewed.cid = cid(2);
    renewed.options.expire_at = Timestamp::ZERO;
    Followed { keep: 3, version: 2, by: Some(cluster.id(1)) }.set(&mut renewed.options, PATH);
    let consensus = cluster.peers[1].consensus();
    let edits = vec![Edit::Request(Owner::followed(PATH), renewed)];
    cluster.ask(1, |_| async move { consensus.log_edits(edits).await }).expect("logged");

    cluster.run(180);

    assert_eq!(cluster.stored(0, 1).expect("pinned").options.expire_at, Timestamp::ZERO);
}

#[test]
fn a_pin_with_the_metadata_of_its_version_outlasts_that() {
    let cluster = following();
    let copy = Pin::new(cid(1), cluster.stored(0, 1).expect("pinned").options);

    cluster.ask(0, |c| async move { c.pin(copy).await }).expect("pinned");
    point(&cluster, &[0, 1, 2], 2);

    assert_eq!(pinned(&cluster), [1, 2]);
    assert_eq!(Followed::of(&cluster.stored(0, 1).expect("pinned").options, PATH), None);
}

#[test]
fn a_name_of_which_only_copied_entries_are_left_is_reported_until_it_is_followed() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    let is_reported = || {
        cluster.run(180);
        cluster.ask(0, |c| c.health()).expect("a report").problems.iter().any(|problem| problem.contains(PATH))
    };
    point(&cluster, &[0], 2);
    let copy = cluster_core::pinset::follow::as_copy(Pin::new(cid(1), options()));
    cluster.ask(0, |c| async move { c.pin(copy).await }).expect("pinned");
    assert!(is_reported());

    cluster.ask(0, |c| async move { c.pin_path(PATH, options()).await }).expect("pinned");
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");

    assert!(!is_reported() && cluster.stored(0, 1).is_some());
}

#[test]
fn a_list_without_times_makes_a_new_cluster_follow_its_name() {
    let listed = following().stored(0, 1).expect("pinned").options;
    let cluster = Cluster::of(3, &setup(2, 2));

    for item in [1, 3] {
        let pin = Pin::new(cid(item), listed.clone());
        cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    }
    point(&cluster, &[0, 1, 2], 2);

    assert_eq!(pinned(&cluster), [1, 2, 3], "any of the lines can have copied its entry");
}
