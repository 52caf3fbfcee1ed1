//! Tests what peers wait for: a request for metrics that are on their way, and a draining peer for the copies of
//! others.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, name_of, setup};
use super::raft::founded_by;
use cluster_component::component::{Copies as _, Members as _, Pins as _, Reports as _};
use cluster_component::ports::{Clock, PubSub, Topic, sleep};
use cluster_testkit::disk::DiskFault;
use cluster_types::{DrainOrder, DrainState, Pin, PinOptions};
use std::sync::Arc;
use std::time::Duration;

#[test]
fn a_pin_right_after_a_restart_waits_for_the_metrics_of_the_others() {
    let mut cluster = Cluster::of(3, &setup(2, 2));
    cluster.pin(0, 1);
    cluster.run(5);
    cluster.crash(0);

    cluster.change(0, Peer::start);

    assert_eq!(cluster.pin(0, 2).allocations.len(), 2);
}

#[test]
fn a_peer_that_has_caught_up_after_a_restart_has_the_pins_that_it_has_missed() {
    for raft in [Some(founded_by(3)), None] {
        let mut cluster = Cluster::of(3, &Setup { raft, ..setup(-1, -1) });
        cluster.pin(0, 1);
        cluster.run(5);
        cluster.crash(2);
        cluster.run(30);
        cluster.pin(0, 2);

        cluster.change(2, Peer::start);

        let pins = cluster.ask(2, |c| async move {
            c.catch_up().await?;
            c.count(Default::default()).await
        });
        assert_eq!(pins, Ok(2));
    }
}

#[test]
fn a_peer_catches_up_after_a_partition_only_when_it_has_the_changes_of_the_others() {
    for cut_secs in 1..12 {
        let cluster = Cluster::of(3, &setup(-1, -1));
        cluster.pin(0, 1);
        cluster.run(30);
        cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
        cluster.pin(0, 2);
        cluster.run(cut_secs);
        let count = || {
            cluster.ask(2, |c| async move {
                c.catch_up().await?;
                c.count(Default::default()).await
            })
        };
        assert!(count().is_err());

        cluster.net.heal();

        assert_eq!((0..60).find_map(|_| count().inspect_err(|_| cluster.run(1)).ok()), Some(2));
    }
}

#[test]
fn no_request_waits_for_the_metrics_of_a_dead_member_for_as_long_as_other_peers_arrive() {
    let mut cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(3, 3) });
    cluster.crash(2);
    cluster.run(60);
    let (net, clock) = (cluster.net.clone(), Arc::clone(&cluster.peers[0].clock));
    let arrive = async move {
        for _ in 0..60 {
            drop(net.join(name_of(9)).subscribe(&Topic("monitor.metrics".into()), Arc::new(|_| true)));
            sleep(&*clock, Duration::from_secs(1)).await;
        }
    };
    let clock = Arc::clone(&cluster.peers[0].clock);

    let waited = cluster.ask(0, |c| async move {
        let request = async {
            sleep(&*clock, Duration::from_secs(5)).await;
            let begun = clock.now().mono;
            let (pinned, collected) = futures::join!(c.pin(Pin::new(cid(1), PinOptions::default())), c.repo_gc_local());
            assert!(pinned.is_err() && collected.is_ok(), "{pinned:?} {collected:?}");
            clock.now().mono - begun
        };
        futures::join!(arrive, request).1
    });

    assert!((10..40).contains(&waited.as_secs()), "{waited:?}");
}

#[test]
fn a_pin_that_needs_more_peers_than_there_are_is_refused_at_once() {
    let cluster = Cluster::of(3, &setup(2, 2));
    let before = cluster.scheduler.now();
    let options = PinOptions { replication_factor_min: 5, replication_factor_max: 5, ..PinOptions::default() };

    cluster.ask(0, move |c| async move { c.pin(Pin::new(cid(1), options)).await }).expect_err("there are three");

    assert!(cluster.scheduler.now() - before < Duration::from_secs(1));
}

/// The blocks can be at the draining peer alone, as after an upload that stays local.
#[test]
fn a_peer_is_not_drained_while_it_alone_is_pinning_a_pin_for_all_peers() {
    let cluster = Cluster::of(3, &setup(-1, -1));
    cluster.peers.iter().for_each(|peer| peer.daemon.hold(cid(1)));
    cluster.pin(0, 1);
    cluster.run(2);
    let state = |cluster: &Cluster| cluster.ask(0, |c| async move { c.drain(None).await }).expect("known").state;

    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("accepted");
    cluster.run(60);
    assert_eq!(state(&cluster), DrainState::Draining);

    cluster.peers[1..].iter().for_each(|peer| peer.daemon.let_go(&cid(1)));
    cluster.run(60);
    assert_eq!(state(&cluster), DrainState::Drained);
}

/// Peers that are silent for a while are not members. One that crashes while draining must not be mistaken for one that
/// has left: it would stop permanently after its restart.
#[test]
fn a_peer_that_crashes_while_it_is_being_removed_has_not_left() {
    let mut cluster = Cluster::of(4, &setup(1, 1));
    let leaving = cluster.id(1);
    cluster.pin_at(0, 1, leaving);
    cluster.run(5);
    (0..4).filter(|number| *number != 1).for_each(|number| cluster.peers[number].daemon.hold(cid(1)));
    cluster.ask(0, move |c| async move { c.peer_remove(leaving).await }).expect("accepted");
    cluster.run(5);

    cluster.crash(1);
    cluster.run(120);
    let progress = cluster.ask(0, move |c| async move { c.peer_drain(leaving, None).await }).expect("known");
    assert_eq!(progress.state, DrainState::None);
    cluster.change(1, Peer::start);
    cluster.run(30);
    assert!(!cluster.is_removed(1), "nobody else has the content");

    cluster.peers.iter().for_each(|peer| peer.daemon.let_go(&cid(1)));
    cluster.run(60);
    assert!(cluster.is_removed(1));
    let progress = cluster.ask(0, move |c| async move { c.peer_drain(leaving, None).await }).expect("known");
    assert_eq!(progress.state, DrainState::Drained);
}

#[test]
fn a_peer_that_has_heard_no_ping_yet_removes_nobody_with_the_only_copy() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    let holder = cluster.id(1);
    cluster.pin_at(0, 1, holder);
    cluster.run(5);
    [0, 2].iter().for_each(|number| cluster.peers[*number].daemon.hold(cid(1)));
    cluster.net.mute(&holder);
    cluster.crash(0);
    cluster.change(0, Peer::start);
    cluster.run(10);

    cluster.ask(0, move |c| async move { c.peer_remove(holder).await }).expect("accepted");

    cluster.run(60);
    assert!(!cluster.is_removed(1), "nobody else has the content");
}

/// Changes of other peers show in the pinset at once, but the tracker is notified only after a sync.
#[test]
fn a_peer_is_not_drained_while_its_tracker_does_not_know_that_a_pin_has_moved() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    cluster.pin_at(0, 1, cluster.id(0));
    cluster.run(5);
    cluster.peers[1..].iter().for_each(|peer| peer.daemon.hold(cid(1)));
    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("accepted");

    cluster.change(0, |peer, ground| peer.set_disk(Some(DiskFault::FailingSyncs), ground));
    cluster.run(60);

    assert_ne!(cluster.stored(0, 1).expect("pinned").allocations, [cluster.id(0)]);
    assert_eq!(cluster.ask(0, |c| async move { c.drain(None).await }).expect("known").state, DrainState::Draining);
}

#[test]
fn an_order_to_drain_is_not_acknowledged_while_the_disk_can_have_another_one() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    let order = |cluster: &Cluster, order| cluster.ask(0, move |c| async move { c.drain(Some(order)).await });
    cluster.change(0, |peer, ground| peer.set_disk(Some(DiskFault::FailingSyncs), ground));
    order(&cluster, DrainOrder::Remove).expect_err("the sync fails");

    order(&cluster, DrainOrder::Cancel).expect_err("the removal could go on after a restart");
}

/// The other member looks at the pings every two seconds, and can miss such a pause.
#[test]
fn a_pin_from_a_short_pause_of_a_drain_is_moved() {
    let cluster = Cluster::of(2, &setup(1, 1));
    let order = |order| cluster.ask(1, move |c| async move { c.drain(order).await }).expect("known").state;
    order(Some(DrainOrder::Drain));
    cluster.run(21);

    order(Some(DrainOrder::Cancel));
    assert_eq!(cluster.pin_at(1, 1, cluster.id(1)).allocations, [cluster.id(1)]);
    order(Some(DrainOrder::Drain));
    cluster.run(30);

    assert_eq!(order(None), DrainState::Drained);
}
