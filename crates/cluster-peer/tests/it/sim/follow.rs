//! A followed name in a cluster whose peers fail, or disagree about where it leads.

mod late;
mod overlaps;
mod restores;

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, name_of, setup};
use super::raft::founded_by;
use super::uploads::{SHARD_SIZES, Uploads, root};
use cluster_component::component::{Pins as _, Reports as _};
use cluster_component::errors::ClusterError;
use cluster_component::ports::Clock as _;
use cluster_testkit::disk::DiskFault;
use cluster_types::follow::{Edition, Followed, Rank};
use cluster_types::pin_change::PinChange;
use cluster_types::{Cid, Condition, Edit, Owner, PeerId, Pin, PinMode, PinOptions, Purpose, Timestamp};
use futures::TryStreamExt;
use std::sync::Arc;
use std::time::Duration;

const PATH: &str = "/ipns/example.test";

/// Three peers, of which the first has begun to follow the name when it resolved to CID 1.
fn following() -> Cluster {
    let (cluster, mut options) = (Cluster::of(3, &setup(2, 2)), PinOptions::default());
    point(&cluster, &[0, 1, 2], 1);
    Followed { keep: 1, ..Followed::default() }.set(&mut options, PATH);
    options.user_allocations = Some(vec![cluster.id(1), cluster.id(2)]);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    cluster
}

fn point(cluster: &Cluster, peers: &[usize], item: u8) {
    for number in peers {
        cluster.peers[*number].daemon.world().paths.insert(PATH.into(), cid(item));
    }
}

/// At the first peer, the name leads through two IPNS names, of which the second has this record.
fn publish(cluster: &Cluster, item: u8, sequence: u64) {
    point(cluster, &[0], item);
    let [outer, inner] =
        ["outer", "inner"].map(|name| PeerId::from_bytes(&[b"\0\x05", name.as_bytes()].concat()).expect("an ID"));
    let edition = |key, value: String, sequence| {
        let rank = Some(Rank { sequence, expires: Timestamp::ZERO });
        Edition { key, value: value.parse().expect("a path"), rank }
    };
    let chain =
        vec![edition(outer, format!("/ipns/{inner}"), 0), edition(inner, format!("/ipfs/{}", cid(item)), sequence)];
    cluster.peers[0].daemon.world().editions.insert(PATH.into(), chain);
}

/// The CIDs that are pinned after three minutes.
fn pinned(cluster: &Cluster) -> Vec<u8> {
    cluster.run(180);
    (1..=3).filter(|item| cluster.stored(1, *item).is_some()).collect()
}

#[test]
fn the_old_version_stays_until_the_new_one_has_all_its_copies() {
    let cluster = following();
    cluster.peers[2].daemon.world().unpinnable.insert(cid(2), "no".into());

    point(&cluster, &[0], 2);
    assert_eq!(pinned(&cluster), [1, 2]);

    cluster.peers[2].daemon.world().unpinnable.clear();
    cluster.run(300);
    assert_eq!(pinned(&cluster), [2], "the other peers still get the old answer, and do not act on it");
}

#[test]
fn an_earlier_ipns_record_replaces_no_version_until_the_name_is_followed_anew() {
    let cluster = following();
    let publish = |item, sequence| publish(&cluster, item, sequence);
    let condition = || cluster.ask(0, |c| c.health()).expect("reported").status;
    publish(2, 7);
    assert_eq!(pinned(&cluster), [2]);

    publish(1, 6);
    assert_eq!((pinned(&cluster), condition()), (vec![2], Condition::Degraded));

    let follow = || {
        let mut options = PinOptions::default();
        Followed { keep: 1, ..Followed::default() }.set(&mut options, PATH);
        cluster.ask(0, |c| async move { c.pin_path(PATH, options).await })
    };
    assert!(follow().is_err_and(|error| error.to_string().contains("--sequence 8")), "a renewal accepts nothing");
    cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("stopped");
    follow().expect("pinned");
    assert_eq!((pinned(&cluster), condition()), (vec![1], Condition::Ok));
}

#[test]
fn a_version_to_which_the_name_returns_keeps_its_copies_and_its_name() {
    let cluster = Cluster::of(3, &setup(1, 1));
    let mut options = PinOptions::default();
    Followed { keep: 3, ..Followed::default() }.set(&mut options, PATH);
    for item in [1, 2] {
        let options = options.clone();
        point(&cluster, &[0], item);
        cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    }
    assert_eq!(pinned(&cluster), [1, 2]);
    let mut change = PinChange::default();
    change.name = Some("release".into());
    change.replication_min = Some(3);
    change.replication_max = Some(3);
    cluster.ask(0, |c| async move { c.pin_set(cid(1), change).await }).expect("changed");

    point(&cluster, &[0], 1);
    cluster.run(180);

    let pin = cluster.stored(0, 1).expect("pinned");
    let number = Followed::of(&pin.options, PATH).expect("a version").version;
    assert_eq!((number, pin.options.name.as_str(), pin.allocations.len()), (3, "release", 3));
    point(&cluster, &[0], 3);
    cluster.run(180);
    assert_eq!(cluster.stored(0, 3).expect("pinned").options.name, PATH);
}

fn move_version(cluster: &Cluster, item: u8, peers: &[usize]) {
    let edit = Edit::Place(cid(item), peers.iter().map(|number| cluster.id(*number)).collect());
    let consensus = cluster.peers[0].consensus();
    cluster.ask(0, |_| async move { consensus.log_edits(vec![edit]).await }).expect("logged");
}

#[test]
fn a_version_that_is_moving_stays_and_one_that_has_never_arrived_goes() {
    let cluster = Cluster::of(3, &Setup { repins: false, ..setup(1, 1) });
    let mut options = PinOptions { user_allocations: Some(vec![cluster.id(2)]), ..PinOptions::default() };
    Followed { keep: 2, ..Followed::default() }.set(&mut options, PATH);
    point(&cluster, &[0], 1);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    cluster.run(10);
    cluster.peers[1].daemon.world().unpinnable.extend([1, 2].map(|item| (cid(item), "not found".into())));
    move_version(&cluster, 1, &[1]);

    point(&cluster, &[0], 2);
    assert_eq!(pinned(&cluster), [1, 2]);
    point(&cluster, &[0], 3);
    assert_eq!(pinned(&cluster), [1, 3]);
}

#[test]
fn a_version_with_another_holder_stays_until_the_later_one_is_confirmed() {
    let cluster = following();
    let refusal = cluster_component::errors::ConnectorError::Forbidden("403".into());
    cluster.peers[0].daemon.world().uncheckable.insert(cid(2), refusal);
    cluster.peers[2].daemon.hold(cid(2));
    point(&cluster, &[0], 2);
    assert_eq!(pinned(&cluster), [1, 2]);

    move_version(&cluster, 2, &[0, 1]);
    assert_eq!(pinned(&cluster), [1, 2]);

    cluster.peers[0].daemon.world().uncheckable.clear();
    assert_eq!(pinned(&cluster), [2]);
}

#[test]
fn other_peers_follow_the_name_while_the_first_is_absent() {
    let mut cluster = following();
    cluster.run(5);
    cluster.crash(0);

    point(&cluster, &[1, 2], 3);
    cluster.run(60);

    assert_eq!(pinned(&cluster), [1, 3]);
    point(&cluster, &[1, 2], 2);
    assert_eq!(pinned(&cluster), [1, 2], "only the versions of the same peer are replaced at once");
    cluster.peers.iter().for_each(|peer| peer.clock.set_ahead(24 * 60 * 60));
    assert_eq!(pinned(&cluster), [2]);
}

#[test]
fn a_name_that_cannot_be_resolved_keeps_its_pin_and_is_reported() {
    let cluster = following();
    cluster.peers[0].daemon.world().paths.clear();

    assert_eq!(pinned(&cluster), [1]);

    let health = cluster.ask(0, |c| c.health()).expect("a report");
    assert!(health.status == Condition::Degraded && health.problems[0].contains(PATH), "{health:?}");
}

#[test]
fn health_names_ten_names_that_cannot_be_resolved_and_counts_the_others() {
    let cluster = following();
    for path in (0..12).map(|number| format!("/ipns/{number}.test")) {
        let mut options = PinOptions::default();
        Followed { keep: 1, ..Followed::default() }.set(&mut options, &path);
        cluster.peers[0].daemon.world().paths.insert(path.clone(), cid(2));
        cluster.ask(0, |c| async move { c.pin_path(&path, options).await }).expect("pinned");
    }
    cluster.peers[0].daemon.world().paths.clear();
    cluster.run(180);

    let problems = cluster.ask(0, |c| c.health()).expect("a report").problems;
    let count = |text: &str| problems.iter().filter(|problem| problem.contains(text)).count();
    assert_eq!((count("cannot follow /ipns/"), count("cannot follow 3 more names")), (10, 1), "{problems:?}");
}

#[test]
fn a_peer_that_has_missed_the_start_of_a_name_does_not_unpin_its_content() {
    let cluster = Cluster::of(3, &setup(2, 2));
    cluster.pin(0, 1);
    cluster.run(30);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    point(&cluster, &[0, 1, 2], 1);
    follow_at(&cluster, 1, 1, Timestamp::ZERO);

    let refused = cluster.ask(2, |c| async move { c.unpin_path(PATH).await });

    assert!(matches!(refused, Err(ClusterError::NotReady(_))) && cluster.stored(2, 1).is_some(), "{refused:?}");
}

#[test]
fn a_version_of_a_peer_that_was_cut_off_ends_with_its_name_and_not_with_another_version() {
    for is_by_cid in [false, true] {
        let cluster = following();
        cluster.run(5);
        cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
        let unpinned = cluster
            .ask(1, |c| async move { if is_by_cid { c.unpin(&cid(1)).await } else { c.unpin_path(PATH).await } });
        unpinned.expect("unpinned");

        point(&cluster, &[0, 1, 2], 2);
        cluster.run(180);
        assert!(cluster.stored(2, 1).is_some() && cluster.stored(2, 2).is_some(), "it removes nothing by itself");
        cluster.net.heal();
        point(&cluster, &[0, 1, 2], 3);

        assert_eq!(pinned(&cluster), if is_by_cid { vec![3] } else { Vec::new() });
    }
}

#[test]
fn a_version_that_a_client_has_renewed_outlives_a_stop_that_has_not_seen_it() {
    let cluster = following();
    cluster.run(5);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    cluster.ask(2, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");
    point(&cluster, &[0, 1], 2);
    cluster.run(180);
    let mut change = PinChange::default();
    change.expire_at = Some(Timestamp::ZERO);
    cluster.ask(0, |c| async move { c.pin_set(cid(2), change).await }).expect("changed");

    cluster.net.heal();

    assert_eq!(pinned(&cluster), [2]);
}

#[test]
fn removing_a_name_again_leaves_the_pins_of_others() {
    let cluster = following();
    let unpin = || cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).is_ok();
    cluster.pin(0, 1);

    assert!(unpin() && !unpin());
    assert_eq!(pinned(&cluster), [1]);

    cluster.ask(0, |c| async move { c.pin_path(PATH, PinOptions::default()).await }).expect("pinned");
    assert!(unpin() && pinned(&cluster).is_empty());
}

#[test]
fn a_lookup_does_not_undo_the_options_with_which_a_client_follows_the_name_again() {
    // The client's peer can still resolve the name to the old version.
    for (raft, at, resolved) in [(false, 0, 2), (true, 1, 2), (true, 1, 1)] {
        for millis in [0, 2, 8] {
            let cluster = Cluster::of(3, &Setup { raft: raft.then(|| founded_by(3)), ..setup(2, 2) });
            let follow = |at: usize, name: &str| {
                let mut options = PinOptions { name: name.into(), ..PinOptions::default() };
                Followed { keep: 1, ..Followed::default() }.set(&mut options, PATH);
                let version = cluster.ask(at, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
                Followed::of(&version.options, PATH).expect("a version").version
            };
            point(&cluster, &[0, 1, 2], 1);
            follow(0, "old");
            cluster.run(5);
            point(&cluster, &[0], 2);
            point(&cluster, &[at], resolved);
            let lookups =
                || cluster.peers[0].daemon.world().calls.iter().filter(|call| call.starts_with("resolve")).count();
            let before = lookups();
            while lookups() == before {
                cluster.scheduler.run_for(Duration::from_millis(1));
            }
            cluster.scheduler.run_for(Duration::from_millis(millis));

            let is_after_lookup = follow(at, "new") == 3;

            point(&cluster, &[0, 1, 2], 2);
            // The first version stays for a day if another peer has made the second.
            assert!(pinned(&cluster).ends_with(&[2]) && (resolved == 2 && at != 0 || cluster.stored(1, 1).is_none()));
            let name_of = |item| cluster.stored(1, item).expect("pinned").options.name;
            // A version that the lookup has made first keeps its name.
            assert_eq!(name_of(2), if is_after_lookup && resolved == 1 { "old" } else { "new" }, "{raft} {millis}");
            point(&cluster, &[0, 1, 2], 3);
            cluster.run(180);
            assert_eq!(name_of(3), "new", "{raft} {resolved} {millis}");
        }
    }
}

#[test]
fn removing_a_name_without_versions_leaves_the_content_of_others() {
    const OTHER: &str = "/ipns/Example.test";
    let cluster = following();
    cluster.peers[0].daemon.world().paths.insert(OTHER.into(), cid(1));
    let unpin = || cluster.ask(0, |c| async move { c.unpin_path(OTHER).await }).map(drop);
    assert!(matches!(unpin(), Err(ClusterError::Invalid(text)) if text.contains(PATH)));

    cluster.peers[0].daemon.world().paths.insert(OTHER.into(), cid(2));
    cluster.pin(0, 2);
    let mut options = PinOptions { expire_at: in_a_minute(&cluster), ..PinOptions::default() };
    Followed { keep: 1, ..Followed::default() }.set(&mut options, OTHER);
    cluster.ask(0, |c| async move { c.pin_path(OTHER, options).await }).expect("pinned");
    cluster.run(900);

    assert_eq!((unpin(), pinned(&cluster)), (Err(ClusterError::NotPinned), vec![1, 2]));
}

fn in_a_minute(cluster: &Cluster) -> Timestamp {
    cluster.peers[0].clock.now().wall.saturating_add(Duration::from_secs(60))
}

#[test]
fn following_a_name_for_longer_also_keeps_its_earlier_versions() {
    // Peers that know no requests keep versions in the shared one.
    for owner in [Owner::followed(PATH), Owner::SHARED] {
        let cluster = Cluster::of(3, &setup(-1, -1));
        let mut options =
            PinOptions { replication_factor_min: -1, replication_factor_max: -1, ..PinOptions::default() };
        Followed { keep: 3, version: 1, by: None }.set(&mut options, PATH);
        let earlier = Pin::new(cid(1), PinOptions { expire_at: in_a_minute(&cluster), ..options.clone() });
        let consensus = cluster.peers[0].consensus();
        cluster
            .ask(0, |_| async move { consensus.log_edits(vec![Edit::Request(owner, earlier)]).await })
            .expect("logged");
        cluster.run(5);

        point(&cluster, &[0, 1, 2], 2);
        cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
        cluster.run(900);

        assert_eq!(pinned(&cluster), [1, 2]);
    }
}

/// Follows the name when it resolves to this content.
fn follow_at(cluster: &Cluster, item: u8, keep: u32, expire_at: Timestamp) {
    point(cluster, &[0, 1, 2], item);
    let mut options = PinOptions { expire_at, ..PinOptions::default() };
    Followed { keep, ..Followed::default() }.set(&mut options, PATH);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
}

#[test]
fn a_request_with_the_metadata_of_a_version_outlives_that_version() {
    for owner in [Owner::SHARED, Owner::user("ann")] {
        let cluster = following();
        let copy = Pin::new(cid(1), cluster.stored(0, 1).expect("pinned").options);
        cluster.ask(0, |c| async move { c.request(owner, copy, Purpose::Pin).await }).expect("pinned");

        point(&cluster, &[0, 1, 2], 2);

        assert_eq!(pinned(&cluster), [1, 2]);
    }
}

#[test]
fn the_number_of_kept_versions_outlives_the_version_with_which_it_was_set() {
    let cluster = following();
    follow_at(&cluster, 2, 5, Timestamp::ZERO);

    point(&cluster, &[0, 1, 2], 3);
    cluster.ask(0, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");

    assert_eq!(pinned(&cluster), [1, 3]);
}

#[test]
fn the_expiry_of_one_version_does_not_pass_to_later_ones() {
    // The name is followed by a client, or comes from a backup. The version with the expiry is the latest, or becomes it.
    for (is_restored, shortened) in [(false, 1), (false, 2), (true, 1)] {
        let cluster = Cluster::of(3, &setup(2, 2));
        if is_restored {
            point(&cluster, &[0, 1, 2], 1);
            let mut pin = Pin::new(cid(1), PinOptions::default());
            Followed { keep: 3, version: 1, by: None }.set(&mut pin.options, PATH);
            let restored =
                cluster.ask(0, |c| async move { c.request(Owner::followed(PATH), pin, Purpose::Verbatim).await });
            restored.expect("restored");
        } else {
            follow_at(&cluster, 1, 3, Timestamp::ZERO);
        }
        point(&cluster, &[0, 1, 2], 2);
        assert_eq!(pinned(&cluster), [1, 2]);
        let mut change = PinChange::default();
        change.expire_at = Some(in_a_minute(&cluster).saturating_add(Duration::from_secs(600)));
        cluster.ask(1, |c| async move { c.pin_set(cid(shortened), change).await }).expect("changed");

        point(&cluster, &[0, 1, 2], 3);
        if shortened == 1 {
            cluster.ask(1, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");
        }
        cluster.run(900);

        assert_eq!(pinned(&cluster), if shortened == 1 { vec![3] } else { vec![1, 3] });
    }
}

#[test]
fn versions_that_a_peer_has_made_while_it_was_cut_off_get_the_new_options_of_the_name() {
    let cluster = Cluster::of(3, &setup(1, 1));
    follow_at(&cluster, 1, 1, in_a_minute(&cluster).saturating_add(Duration::from_secs(1_800)));
    cluster.run(5);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    follow_at(&cluster, 1, 3, Timestamp::ZERO);
    for item in [2, 3] {
        point(&cluster, &[2], item);
        cluster.run(180);
    }

    point(&cluster, &[0, 1], 3);
    cluster.net.heal();
    cluster.run(3_600);

    assert_eq!(pinned(&cluster), [1, 2, 3]);
}

#[test]
fn following_a_name_again_can_lower_its_options() {
    let cluster = Cluster::of(3, &setup(2, 2));
    follow_at(&cluster, 1, 3, Timestamp::ZERO);
    let end = in_a_minute(&cluster).saturating_add(Duration::from_secs(600));
    follow_at(&cluster, 2, 1, end);

    point(&cluster, &[0, 1, 2], 3);

    assert_eq!(pinned(&cluster), [3]);
    assert_eq!(cluster.stored(1, 3).expect("pinned").options.expire_at.unix_secs(), end.unix_secs());
}

/// The first version of a name with three kept versions, as another program has written it for this owner.
fn log_version(cluster: &Cluster, owner: Owner, expire_at: Timestamp) {
    let mut options = PinOptions { replication_factor_min: -1, replication_factor_max: -1, ..PinOptions::default() };
    options.expire_at = expire_at;
    Followed { keep: 3, version: 1, by: None }.set(&mut options, PATH);
    let edit = Edit::Request(owner, Pin::new(cid(1), options));
    let consensus = cluster.peers[0].consensus();
    cluster.ask(0, |_| async move { consensus.log_edits(vec![edit]).await }).expect("logged");
    cluster.run(5);
}

#[test]
fn the_higher_numbers_of_one_side_of_a_partition_replace_no_younger_version() {
    let cluster = Cluster::of(3, &setup(-1, -1));
    follow_at(&cluster, 1, 3, Timestamp::ZERO);
    cluster.run(5);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    for (peers, items) in [(&[2][..], &[2, 3, 4][..]), (&[0, 1], &[5, 6])] {
        for item in items {
            point(&cluster, peers, *item);
            cluster.run(180);
        }
    }
    // More than a day passes, so the versions of any peer count.
    cluster.peers.iter().for_each(|peer| peer.clock.set_ahead(2 * 86_400));
    point(&cluster, &[2], 6);
    cluster.run(1);
    cluster.net.heal();
    cluster.run(600);

    assert_eq!([1, 2, 4, 5, 6].map(|item| cluster.stored(0, item).is_some()), [false, false, true, true, true]);
}

#[test]
fn the_current_version_becomes_later_than_one_with_a_lower_number_and_a_later_time() {
    let cluster = Cluster::of(3, &setup(2, 2));
    follow_at(&cluster, 1, 2, Timestamp::ZERO);
    let first = cluster.stored(0, 1).expect("a version");
    follow_at(&cluster, 2, 2, Timestamp::ZERO);
    let edit = Edit::Request(Owner::followed(PATH), Pin { timestamp: in_a_minute(&cluster), ..first });
    let consensus = cluster.peers[0].consensus();
    cluster.ask(0, |_| async move { consensus.log_edits(vec![edit]).await }).expect("logged");

    assert_eq!(pinned(&cluster), [1, 2]);
    let current = cluster.stored(0, 2);
    assert_eq!(pinned(&cluster), [1, 2]);
    assert_eq!(cluster.stored(0, 2), current, "one new version is enough");

    point(&cluster, &[0, 1, 2], 3);
    assert_eq!(pinned(&cluster), [2, 3]);
}

#[test]
fn following_a_name_again_right_after_a_start_finds_its_earlier_versions() {
    let mut cluster = Cluster::of(1, &setup(-1, -1));
    log_version(&cluster, Owner::followed(PATH), in_a_minute(&cluster).saturating_add(Duration::from_secs(600)));
    // The peer reads these first.
    let other = |number: u16| Cid::from_bytes(&[&[1, 0x55, 0, 2], &number.to_be_bytes()[..]].concat()).expect("a CID");
    let options = PinOptions { replication_factor_min: 1, replication_factor_max: 1, ..PinOptions::default() };
    let remote = |cid| Pin { allocations: vec![name_of(9)], ..Pin::new(cid, options.clone()) };
    let edits = Vec::from_iter((0..20_000).map(|number| Edit::Request(Owner::SHARED, remote(other(number)))));
    for edits in edits.chunks(500).map(<[Edit]>::to_vec) {
        let consensus = cluster.peers[0].consensus();
        cluster.ask(0, |_| async move { consensus.log_edits(edits).await }).expect("logged");
    }
    cluster.change(0, Peer::stop);
    cluster.change(0, Peer::start);

    point(&cluster, &[0], 2);
    let mut options = PinOptions::default();
    Followed { keep: 3, ..Followed::default() }.set(&mut options, PATH);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");

    assert_eq!(cluster.stored(0, 1).expect("pinned").options.expire_at, Timestamp::ZERO);
}

#[test]
fn other_peers_follow_the_name_when_the_first_becomes_a_follower() {
    let mut cluster = following();
    cluster.run(5);
    cluster.change(0, Peer::stop);
    cluster.peers[0].setup.follows = true;
    cluster.change(0, Peer::start);

    point(&cluster, &[0, 1, 2], 3);
    cluster.run(60);

    assert_eq!(pinned(&cluster), [1, 3]);
}

#[test]
fn a_version_that_arrives_after_its_expiry_gets_the_new_life_of_its_name() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    follow_at(&cluster, 1, 5, in_a_minute(&cluster).saturating_add(Duration::from_secs(240)));
    cluster.run(5);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    point(&cluster, &[2], 2);
    cluster.run(180);
    assert!(cluster.stored(2, 2).is_some());
    cluster.crash(2);
    for item in [1, 3] {
        follow_at(&cluster, item, 5, Timestamp::ZERO);
    }
    cluster.run(600);

    cluster.net.heal();
    cluster.change(2, Peer::start);

    assert_eq!(pinned(&cluster), [1, 2, 3]);
}

#[test]
fn other_peers_follow_the_name_while_the_daemon_of_the_first_is_down() {
    let cluster = following();
    cluster.run(5);
    cluster.peers[0].daemon.set_down(true);

    point(&cluster, &[1, 2], 3);
    cluster.run(120);

    assert_eq!(pinned(&cluster), [1, 3]);
}

#[test]
fn the_outdated_answer_of_a_peer_that_takes_over_removes_no_version() {
    let mut cluster = following();
    point(&cluster, &[0], 2);
    assert_eq!(pinned(&cluster), [2]);

    cluster.crash(0);
    cluster.run(600);
    assert_eq!(pinned(&cluster), [1, 2]);

    point(&cluster, &[1, 2], 2);
    assert_eq!(pinned(&cluster), [2]);
}

#[test]
fn the_direct_pin_of_a_holder_that_is_behind_is_no_copy_of_a_version() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    let mut options = PinOptions { user_allocations: Some(vec![cluster.id(2)]), ..PinOptions::default() };
    let direct = Pin::new(cid(2), PinOptions { mode: PinMode::Direct, ..options.clone() });
    cluster.ask(0, |c| async move { c.pin(direct).await }).expect("pinned");
    point(&cluster, &[0], 1);
    Followed { keep: 1, ..Followed::default() }.set(&mut options, PATH);
    cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    cluster.run(5);
    cluster.change(2, |peer, ground| peer.set_disk(Some(DiskFault::Full), ground));

    point(&cluster, &[0], 2);

    assert_eq!(pinned(&cluster), [1, 2]);
}

#[test]
fn options_with_which_two_sides_of_a_partition_follow_a_name_combine_until_it_is_followed_again() {
    let cluster = Cluster::of(3, &setup(1, 1));
    let follow = |at: usize, keep, mut options: PinOptions| {
        Followed { keep, ..Followed::default() }.set(&mut options, PATH);
        cluster.ask(at, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    };
    let terms = |item| {
        let options = cluster.stored(1, item).expect("a version").options;
        (
            options.expire_at.is_zero(),
            options.replication_factor_min,
            Followed::of(&options, PATH).expect("an entry").keep,
        )
    };
    let expire_at = cluster.peers[0].clock.now().wall.saturating_add(Duration::from_secs(3_600));
    let expiring = PinOptions { expire_at, ..PinOptions::default() };
    point(&cluster, &[0, 1, 2], 1);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    follow(0, 1, super::cluster::copies(2));
    point(&cluster, &[2], 2);
    follow(2, 3, expiring.clone());

    point(&cluster, &[0, 1, 2], 3);
    cluster.net.heal();
    assert_eq!(pinned(&cluster), [1, 2, 3]);
    assert_eq!([1, 2, 3].map(terms), [(true, 2, 3); 3]);

    follow(1, 1, expiring);
    cluster.run(180);
    assert_eq!(terms(3), (false, 1, 1));
}

#[test]
fn a_version_whose_content_was_added_in_shards_at_the_same_time_keeps_no_earlier_one() {
    let cluster = Cluster::of(3, &setup(1, 1));
    let follow = |version: Cid, holder: usize| {
        cluster.peers[0].daemon.world().paths.insert(PATH.into(), version);
        let mut options = PinOptions { user_allocations: Some(vec![cluster.id(holder)]), ..PinOptions::default() };
        Followed { keep: 2, ..Followed::default() }.set(&mut options, PATH);
        cluster.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
        cluster.run(60);
    };
    follow(cid(1), 1);
    follow(cid(2), 0);
    cluster.net.partition(&[&[name_of(0)], &[name_of(1), name_of(2)]]);
    cluster.run(60);
    follow(root(1), 0);
    let uploads = Uploads::with(cluster.peers.iter().map(|peer| Arc::clone(&peer.daemon)).collect());
    let adder = cluster.peers[2].adder();
    let in_shards = PinOptions { shard_size: SHARD_SIZES[0], ..PinOptions::default() };
    cluster.ask(2, |_| async move { uploads.add(adder, 1, in_shards, true).await }).expect("added");
    cluster.net.heal();
    assert_eq!(pinned(&cluster), [1, 2]);

    follow(cid(3), 0);

    assert_eq!(pinned(&cluster), [2, 3]);
}
