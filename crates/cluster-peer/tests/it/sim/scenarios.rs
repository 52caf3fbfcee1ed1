//! Tests clusters of several peers: without faults, and with one fault at a time.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, setup};
use cluster_component::component::{Copies as _, Members as _, Pins as _, Reports as _};
use cluster_component::errors::ClusterError;
use cluster_component::ports::Clock;
use cluster_testkit::invariant::WorldView;
use cluster_types::store::StoreError;
use cluster_types::{GlobalPinInfo, GoDuration, PeerId, Pin, PinOptions, TrackerStatus};
use futures::TryStreamExt;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// After this time, a peer that has crashed is no longer a member.
pub(super) const DEAD_AFTER: Duration = Duration::from_secs(50);

/// The number of peers that report this status.
pub(super) fn count(info: &GlobalPinInfo, status: TrackerStatus) -> usize {
    info.peer_map.values().filter(|short| short.status == status).count()
}

#[test]
fn a_pin_reaches_its_replication_factor_and_every_peer_reports_it() {
    let mut cluster = Cluster::of(3, &setup(2, 2));
    assert_eq!(cluster.members(0).len(), 3);
    let pin = cluster.pin(0, 1);
    cluster.run(5);

    for number in 0..3 {
        let one = cluster.status(number, 1);
        assert_eq!((count(&one, TrackerStatus::PINNED), count(&one, TrackerStatus::REMOTE)), (2, 1), "{one:?}");
        let all = cluster.status_all(number);
        assert_eq!(
            (all.len(), count(&all[0], TrackerStatus::PINNED), count(&all[0], TrackerStatus::REMOTE)),
            (1, 2, 1)
        );
    }

    // A peer that holds the pin crashes. The list of all pins shows it with an error, also when it is no longer a
    // member, and so does the status of this pin.
    let dead = (0..3).find(|n| pin.allocations.contains(&cluster.id(*n))).expect("a holder");
    let alive = (dead + 1) % 3;
    cluster.crash(dead);
    let one = cluster.status(alive, 1);
    let entry = &one.peer_map[&cluster.id(dead)];
    assert_eq!((entry.status, entry.peername.is_empty()), (TrackerStatus::CLUSTER_ERROR, false), "{entry:?}");
    assert!(entry.error.starts_with("failed to dial"), "{entry:?}");
    assert_eq!(count(&cluster.status_all(alive)[0], TrackerStatus::CLUSTER_ERROR), 1);

    cluster.scheduler.run_for(DEAD_AFTER);
    assert_eq!(cluster.members(alive).len(), 2);
    assert_eq!(count(&cluster.status_all(alive)[0], TrackerStatus::CLUSTER_ERROR), 1);
    assert_eq!(count(&cluster.status(alive, 1), TrackerStatus::CLUSTER_ERROR), 1);
}

/// The status list must not wait ten minutes, which is the timeout for an answer.
#[test]
fn a_member_that_accepts_calls_but_never_responds_is_shown_as_unreachable() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    cluster.pin(0, 1);
    cluster.run(5);
    cluster.crash(2);
    let open = Mutex::new(Vec::new());
    let keep_open = move |_, stream| open.lock().push(stream);
    cluster.net.join(cluster.id(2)).listen(Arc::new(keep_open));

    let all = cluster.status_all(0);

    assert_eq!((count(&all[0], TrackerStatus::PINNED), count(&all[0], TrackerStatus::CLUSTER_ERROR)), (2, 1));
}

/// The partition is so short that nobody is greeted afterwards. Only the regular announcements help.
#[test]
fn all_have_the_same_pinset_within_two_announcements_after_a_partition() {
    let cluster = Cluster::of(4, &Setup { rebroadcast_interval: GoDuration::from_secs(60), ..setup(-1, -1) });
    let [one, two, three, four] = [0, 1, 2, 3].map(|number| cluster.id(number));
    cluster.net.partition(&[&[one, two], &[three, four]]);
    (0..8).for_each(|item| drop(cluster.pin(usize::from(item % 4), item)));
    cluster.run(10); // New heads are announced again after 5 s.
    let digests = || -> Vec<_> {
        let views = cluster.peers.iter().map(|peer| peer.view(&cluster.directory));
        views.map(|view| view.expect("it runs").digest).collect()
    };
    assert_ne!(digests()[0], digests()[2]);

    cluster.net.heal();
    cluster.run(2 * 60);

    assert!(digests().iter().all(|digest| *digest == digests()[0]), "{:?}", digests());
}

#[test]
fn alerts_are_kept_after_the_first_too() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    let dead = |cluster: &Cluster| -> BTreeSet<PeerId> {
        let alerts = cluster.ask(0, |c| async move { c.alerts() });
        alerts.iter().filter(|alert| alert.metric.name == "ping").map(|alert| alert.metric.peer).collect()
    };
    cluster.crash(1);
    cluster.scheduler.run_for(DEAD_AFTER);
    assert_eq!(dead(&cluster), BTreeSet::from([cluster.id(1)]));

    cluster.crash(2);
    cluster.scheduler.run_for(DEAD_AFTER);
    assert_eq!(dead(&cluster), BTreeSet::from([cluster.id(1), cluster.id(2)]));
}

#[test]
fn a_pin_that_failed_at_one_peer_can_be_recovered_from_another() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    cluster.peers[1].daemon.world().unpinnable.insert(cid(1), "no such block".into());
    cluster.pin(0, 1);
    cluster.run(3);
    let failed = cluster.status(0, 1);
    assert_eq!((count(&failed, TrackerStatus::PINNED), count(&failed, TrackerStatus::PIN_ERROR)), (1, 1), "{failed:?}");

    cluster.peers[1].daemon.world().unpinnable.clear();
    let told = cluster.ask(0, |c| async move { c.recover(&cid(1)).await }).expect("recovered");
    assert_eq!(told.peer_map.len(), 2);
    cluster.run(1);
    assert_eq!(count(&cluster.status(0, 1), TrackerStatus::PINNED), 2);
}

/// Pings that are sent every two seconds are valid for four, so they must not wait five for the daemon.
#[test]
fn a_peer_whose_daemon_hangs_stays_a_member_however_often_it_pings() {
    let cluster = Cluster::of(2, &Setup { ping_interval: GoDuration::from_secs(2), ..setup(1, 1) });
    cluster.peers[1].daemon.set_halted(true);

    for _ in 0..30 {
        cluster.run(1);
        assert_eq!(cluster.members(0).len(), 2);
    }
}

/// Lists must not show everything as pinned, and the peer must not report that it is ready.
#[test]
fn lists_and_probes_report_a_daemon_that_goes_down() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    cluster.pin(0, 1);
    cluster.run(3);
    let ready = |number| cluster.ask(number, |c| async move { c.check_ready() });
    assert_eq!(ready(1), Ok(()));

    cluster.peers[1].daemon.set_down(true);
    cluster.run(20);
    for number in 0..2 {
        let all = cluster.status_all(number);
        let entry = &all[0].peer_map[&cluster.id(1)];
        assert_eq!((count(&all[0], TrackerStatus::PINNED), entry.status), (1, TrackerStatus::CLUSTER_ERROR), "{all:?}");
        assert!(entry.error.starts_with("could not get pinset from IPFS: "), "{entry:?}");
    }
    assert!(matches!(ready(1), Err(ClusterError::NotReady(text)) if text.contains("does not answer")));

    // If no peer knows any status, the list must not be empty.
    cluster.peers[0].daemon.set_down(true);
    cluster.run(2);
    let all = cluster.status_all(0);
    assert_eq!((all.len(), count(&all[0], TrackerStatus::CLUSTER_ERROR)), (1, 2), "{all:?}");

    cluster.peers.iter().for_each(|peer| peer.daemon.set_down(false));
    cluster.run(20);
    assert_eq!(count(&cluster.status_all(0)[0], TrackerStatus::PINNED), 2);
    assert_eq!(ready(1), Ok(()));
}

#[test]
fn a_single_peer_whose_daemon_is_down_lists_the_pinset() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    (0..3).for_each(|item| drop(cluster.pin(0, item)));
    cluster.run(3);
    let states =
        || -> Vec<_> { cluster.status_all(0).iter().map(|info| info.peer_map[&cluster.id(0)].status).collect() };
    assert_eq!(states(), [TrackerStatus::PINNED; 3]);

    cluster.peers[0].daemon.set_down(true);
    cluster.run(2);
    assert_eq!(states(), [TrackerStatus::CLUSTER_ERROR; 3]);
}

/// The adder asks in this way where to put the blocks of a local add.
#[test]
fn with_a_preferred_peer_the_other_copy_is_in_another_region_too() {
    let of = |region| Setup { region, ..setup(2, 2) };
    let cluster = Cluster::with(["us", "us", "us", "eu"].map(of).to_vec());
    let (here, elsewhere) = (cluster.id(0), cluster.id(3));

    for _ in 0..10 {
        let options = PinOptions { user_allocations: Some(vec![here]), ..PinOptions::default() };
        let allocated = cluster.ask(0, |c| async move { c.block_allocate(Pin::new(cid(1), options)).await });
        assert_eq!(allocated, Ok(vec![here, elsewhere]));
        cluster.run(1);
    }
}

#[test]
fn a_pinset_that_cannot_be_read_is_an_error_and_not_an_empty_list() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    cluster.pin(0, 1);
    cluster.run(3);
    let failures = || {
        cluster.ask(0, |c| async move {
            let pins = Arc::clone(&c).pins().try_collect::<Vec<_>>().await.err();
            let all = Arc::clone(&c).status_all(TrackerStatus::UNDEFINED).try_collect::<Vec<_>>().await.err();
            let failed = Arc::clone(&c).status_all(TrackerStatus::PIN_ERROR).try_collect::<Vec<_>>().await.err();
            let recovered = Arc::clone(&c).recover_all().try_collect::<Vec<_>>().await.err();
            [pins, all, failed, recovered, c.check_ready().err()].map(|error| error.map(|error| error.to_string()))
        })
    };
    assert_eq!(failures(), [const { None }; 5]);

    cluster.peers[0].break_reads(Some(StoreError::Full("no space left".into())));

    let failed = failures();
    assert!(failed.iter().all(|error| error.as_ref().is_some_and(|text| text.contains("no space left"))), "{failed:?}");
}

/// With a filter, other members do not list the pins that only this member has.
#[test]
fn a_list_is_complete_or_reports_which_member_failed() {
    let mut cluster = Cluster::of(2, &setup(1, 1));
    let holder = cluster.id(1);
    cluster.pin_at(0, 1, holder);
    cluster.run(5);
    let pinned = |cluster: &Cluster| {
        let listed = cluster.ask(0, |c| c.status_all(TrackerStatus::PINNED).try_collect::<Vec<_>>());
        listed.map(|pages| pages.concat().len()).map_err(|error| error.to_string())
    };
    assert_eq!(pinned(&cluster), Ok(1));

    cluster.peers[1].break_reads(Some(StoreError::Full("no space left".into())));
    let failed = pinned(&cluster).expect_err("the list of the other member is missing");
    assert!(failed.contains(&holder.to_string()) && failed.contains("no space left"), "{failed}");
    assert_eq!(count(&cluster.status_all(0)[0], TrackerStatus::CLUSTER_ERROR), 1);

    // A member that is not running is no reason for an error.
    cluster.crash(1);
    assert_eq!(pinned(&cluster), Ok(0));
}

#[test]
fn the_graph_and_garbage_collection_report_each_peer() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    cluster.peers[1].daemon.set_down(true);
    cluster.crash(2);

    let graph = cluster.ask(0, |c| async move { c.connect_graph().await }).expect("a graph");
    let (me, second, dead) = (cluster.id(0), cluster.id(1), cluster.id(2));
    assert_eq!(graph.cluster_links[&me], [second], "{graph:?}");
    assert_eq!(graph.cluster_links[&second], [me]);
    assert!(graph.cluster_links[&dead].is_empty() && !graph.id_to_peername.contains_key(&dead));
    assert!(graph.cluster_to_ipfs.contains_key(&me) && !graph.cluster_to_ipfs.contains_key(&second));

    let collected = cluster.ask(0, |c| async move { c.repo_gc().await }).expect("collected");
    assert_eq!(collected.peer_map[&me].error, "");
    assert!(collected.peer_map[&second].error.contains("connection refused"));
    assert!(collected.peer_map[&dead].error.starts_with("failed to dial"));
}

/// The first two peers trust only each other.
#[test]
fn an_untrusted_peer_can_neither_change_pins_nor_query_others() {
    let names: Vec<String> = (0..2).map(|number| super::peer::name_of(number).to_string()).collect();
    let closed = Setup { trusted: names, ..setup(-1, -1) };
    let cluster = Cluster::with(vec![closed.clone(), closed, setup(-1, -1)]);
    cluster.pin(0, 1);
    cluster.ask(2, |c| async move { c.pin(Pin::new(cid(2), PinOptions::default())).await }).expect("at its own peer");
    cluster.run(60);

    assert!(cluster.stored(2, 1).is_some(), "a stranger may follow");
    assert!(cluster.stored(0, 2).is_none() && cluster.stored(1, 2).is_none());
    let seen = cluster.status(2, 1);
    assert_eq!(seen.peer_map.keys().copied().collect::<Vec<_>>(), [cluster.id(2)], "peers that refuse are left out");
    let known = cluster.status(0, 1);
    assert_eq!(known.peer_map.len(), 3);
    let victim = cluster.id(1);
    let refused = cluster.ask(2, move |c| async move { c.peer_remove(victim).await });
    cluster.run(30);
    assert!(cluster.members(0).contains(&victim), "{refused:?}");
    let views = cluster.peers.iter().filter_map(|peer| Some((peer.id, peer.view(&cluster.directory)?)));
    let world = WorldView { peers: views.collect(), ..WorldView::default() };
    assert_eq!(world.check_safety(), Ok(()));
}

/// The first peer trusts only itself and the second.
#[test]
fn pins_can_be_restricted_to_trusted_or_untrusted_peers() {
    let names: Vec<String> = (0..2).map(|number| super::peer::name_of(number).to_string()).collect();
    for (pins_at_trusted, holders) in [(None, 0..3), (Some(true), 0..2), (Some(false), 2..3)] {
        let choosing = Setup { trusted: names.clone(), pins_at_trusted, ..setup(1, 3) };
        let cluster = Cluster::with(vec![choosing, setup(1, 3), setup(1, 3)]);

        let allocated: BTreeSet<PeerId> = cluster.pin(0, 1).allocations.into_iter().collect();

        assert_eq!(allocated, holders.map(|number| cluster.id(number)).collect(), "{pins_at_trusted:?}");
    }
}

#[test]
fn one_peer_removes_a_pin_when_it_expires() {
    let cluster = Cluster::of(3, &setup(-1, -1));
    let at = cluster.peers[0].clock.now().wall.saturating_add(Duration::from_secs(10));
    let options = PinOptions { expire_at: at, ..PinOptions::default() };
    cluster.ask(0, move |c| async move { c.pin(Pin::new(cid(1), options)).await }).expect("pinned");
    cluster.run(9);
    assert!(cluster.stored(2, 1).is_some());
    cluster.run(4);
    assert!((0..3).all(|number| cluster.stored(number, 1).is_none()));
}

/// A peer whose clock is two hours ahead must not remove pins that have an hour left.
#[test]
fn a_clock_that_is_ahead_lets_no_pins_expire_early() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    let at = cluster.peers[0].clock.now().wall.saturating_add(Duration::from_secs(3_600));
    for item in 0..16 {
        let options = PinOptions { expire_at: at, ..PinOptions::default() };
        cluster.ask(0, move |c| async move { c.pin(Pin::new(cid(item), options)).await }).expect("pinned");
    }
    cluster.run(5);

    cluster.crash(2);
    cluster.peers[2].clock.set_ahead(7_200);
    cluster.change(2, Peer::start);
    cluster.run(300);

    let gone: Vec<u8> = (0..16).filter(|item| cluster.stored(0, *item).is_none()).collect();
    assert!(gone.is_empty(), "{gone:?}");

    // The clock of a running peer is set, before the others' pings show that it is wrong.
    cluster.peers[2].clock.set_ahead(0);
    cluster.run(60);
    // By this clock, they have expired a moment ago.
    cluster.peers[1].clock.set_ahead(3_260);
    cluster.run(300);
    let gone: Vec<u8> = (0..16).filter(|item| cluster.stored(0, *item).is_none()).collect();
    assert!(gone.is_empty(), "{gone:?}");
}

/// As in the reference. A follower may not be able to reach the peers that hold the pin.
#[test]
fn a_follower_asks_only_itself_for_the_status_of_a_pin() {
    let follower = Setup { follows: true, ..setup(1, 1) };
    let mut cluster = Cluster::with(vec![setup(1, 1), setup(1, 1), follower]);
    let holder = cluster.id(1);
    assert_eq!(cluster.pin_at(0, 1, holder).allocations, [holder]);
    cluster.run(5);
    cluster.crash(1);

    let seen = cluster.status(2, 1);

    assert_eq!(seen.peer_map.keys().copied().collect::<Vec<_>>(), [cluster.id(2)]);
    assert_eq!(count(&seen, TrackerStatus::REMOTE), 1, "{seen:?}");
}

/// The same checks as in the reference's tests for pinning a CID again.
#[test]
fn pinning_again_follows_the_factors() {
    let cluster = Cluster::of(4, &setup(1, 4));
    let with =
        |min, max| PinOptions { replication_factor_min: min, replication_factor_max: max, ..PinOptions::default() };
    let pin = |options: PinOptions| cluster.ask(0, move |c| async move { c.pin(Pin::new(cid(1), options)).await });

    let first = pin(with(1, 3)).expect("pinned").allocations;
    assert_eq!(first.len(), 3);
    assert_eq!(pin(with(1, 3)).expect("pinned").allocations, first, "nothing moves without need");
    assert_eq!(pin(with(1, 2)).expect("pinned").allocations, first[..2], "a lower maximum cuts");
    let short = pin(with(5, 5)).expect_err("there are four");
    let text = "not enough peers to allocate CID. Needed at least: 3. Wanted at most: 3. Available candidates: 2.";
    assert!(short.to_string().starts_with(text), "{short}");
}
