//! Tests who holds a pin while its peers are dead, silent, or behind.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, setup};
use super::scenarios::{DEAD_AFTER, count};
use cluster_component::component::{Copies as _, Members as _, Pins as _, Reports as _};
use cluster_core::allocate::closest::is_closest;
use cluster_testkit::disk::DiskFault;
use cluster_testkit::net::Faults;
use cluster_types::copies::CopyState;
use cluster_types::integrity::CheckResult;
use cluster_types::{Alert, Pin, PinMode, PinOptions, TrackerStatus};
use futures::TryStreamExt;
use std::collections::BTreeSet;

#[test]
fn pins_of_a_dead_peer_are_reallocated_if_repinning_is_enabled() {
    for repins in [true, false] {
        let mut cluster = Cluster::of(4, &Setup { repins, ..setup(2, 2) });
        (0..20).for_each(|item| drop(cluster.pin(0, item)));
        cluster.run(5);
        let dead = cluster.id(1);
        let before: Vec<_> = (0..20).map(|item| cluster.stored(0, item)).collect();
        cluster.crash(1);
        cluster.run(200);

        let after: Vec<_> = (0..20).map(|item| cluster.stored(0, item)).collect();
        if repins {
            let live = |pin: &Option<Pin>| {
                pin.as_ref().is_some_and(|p| p.allocations.len() == 2 && !p.allocations.contains(&dead))
            };
            assert!(after.iter().all(live), "{after:?}");
            let untouched = before.iter().zip(&after).filter(|(old, new)| old == new).count();
            let not_its = before.iter().flatten().filter(|pin| !pin.allocations.contains(&dead)).count();
            assert!(not_its < 20, "the dead one held some");
            assert_eq!(untouched, not_its, "pins with enough peers are not rewritten");
            let all = cluster.status_all(0);
            assert!(all.iter().all(|info| count(info, TrackerStatus::PINNED) == 2), "{all:?}");
        } else {
            assert_eq!(before, after);
        }
    }
}

/// When the peer is found to be dead, no other peer can take its pins. One that can comes soon after, and must get them
/// then, not only at the next regular check.
#[test]
fn pins_of_a_dead_peer_go_to_one_that_comes_a_little_later() {
    let mut cluster = Cluster::of(3, &Setup { repins: true, ..setup(2, 2) });
    (0..8).for_each(|item| drop(cluster.pin(0, item)));
    cluster.run(5);
    let (dead, late) = (cluster.id(1), 2);
    cluster.crash(1);
    cluster.crash(late);
    while cluster.ask(0, |c| async move { c.alerts() }).iter().all(|alert| alert.metric.peer != dead) {
        cluster.run(1);
    }
    cluster.change(late, Peer::start);
    cluster.run(40);

    // Only the first peer's part of the pins is checked. The late peer waits with its own part, because after a restart
    // of the whole cluster, slow peers are not dead.
    let here = [0, late].map(|number| cluster.id(number));
    let items = (0..8).filter(|item| is_closest(&here[0], &here, &cid(*item)));
    let pins: Vec<Pin> = items.filter_map(|item| cluster.stored(0, item)).collect();
    assert!(!pins.is_empty());
    assert!(pins.iter().all(|pin| pin.allocations.len() == 2 && !pin.allocations.contains(&dead)), "{pins:?}");
}

/// When a whole cluster restarts, the first peer must not take all pins because the others have not started yet.
#[test]
fn pins_stay_with_peers_that_take_a_minute_longer_to_start() {
    let mut cluster = Cluster::of(3, &Setup { repins: true, ..setup(1, 1) });
    (0..8).for_each(|item| drop(cluster.pin(0, item)));
    cluster.run(5);
    let pins = |cluster: &Cluster| (0..8).map(|item| cluster.stored(0, item)).collect::<Vec<_>>();
    let before = pins(&cluster);
    (0..3).for_each(|number| cluster.crash(number));

    cluster.change(0, Peer::start);
    cluster.run(50);
    (1..3).for_each(|number| cluster.change(number, Peer::start));
    cluster.run(120);

    assert_eq!(pins(&cluster), before);
}

/// The pins are read before the lost peer is called, so they can be outdated after that call.
#[test]
fn a_pin_removed_while_a_lost_peer_is_called_stays_removed() {
    let mut cluster = Cluster::of(4, &Setup { repins: true, ..setup(2, 2) });
    let (dead, left) = (cluster.id(1), [0, 2, 3].map(|number| cluster.id(number)));
    // The pins that the first peer moves when the second is lost.
    let items: Vec<u8> = (0..16).filter(|item| is_closest(&left[0], &left, &cid(*item))).collect();
    assert!(!items.is_empty());
    items.iter().for_each(|item| assert!(cluster.pin_at(0, *item, dead).allocations.contains(&dead)));
    cluster.run(5);
    cluster.crash(1);
    cluster.net.set_faults(Faults { delay_min_ms: 4_000, delay_max_ms: 4_000, ..Faults::NONE });
    let is_lost = |alerts: Vec<Alert>| alerts.iter().any(|a| a.metric.peer == dead && a.metric.name == "ping");
    while !is_lost(cluster.ask(0, |c| async move { c.alerts() })) {
        cluster.run(1);
    }

    for item in items.clone() {
        cluster.ask(0, move |c| async move { c.unpin(&cid(item)).await }).expect("unpinned");
    }
    cluster.net.set_faults(Faults::NONE);
    cluster.run(30);

    let back: Vec<u8> = items.into_iter().filter(|item| cluster.stored(0, *item).is_some()).collect();
    assert!(back.is_empty(), "{back:?}");
}

/// The messages of a peer are lost, but it answers calls: so it is not dead.
#[test]
fn a_silent_peer_that_answers_keeps_its_pins() {
    let cluster = Cluster::of(4, &Setup { repins: true, ..setup(2, 2) });
    (0..20).for_each(|item| drop(cluster.pin(0, item)));
    cluster.run(5);
    let before: Vec<_> = (0..20).map(|item| cluster.stored(0, item)).collect();
    assert!(before.iter().flatten().any(|pin| pin.allocations.contains(&cluster.id(1))), "it holds some");
    cluster.net.mute(&cluster.id(1));
    cluster.run(200);

    assert!(!cluster.members(0).contains(&cluster.id(1)));
    let after: Vec<_> = (0..20).map(|item| cluster.stored(0, item)).collect();
    assert_eq!(before, after);
}

/// The other peer sends no pings but answers calls, like a peer of the reference that was removed from the cluster and
/// still runs.
#[test]
fn a_dead_peer_is_replaced_although_a_silent_one_holds_the_pin_too() {
    let mut cluster = Cluster::of(5, &Setup { repins: true, ..setup(2, 2) });
    let (silent, dead) = (cluster.id(1), cluster.id(2));
    for item in 0..8 {
        let options = PinOptions { user_allocations: Some(vec![silent, dead]), ..PinOptions::default() };
        let pin = cluster.ask(0, move |c| async move { c.pin(Pin::new(cid(item), options)).await }).expect("pinned");
        assert_eq!(BTreeSet::from_iter(pin.allocations), BTreeSet::from([silent, dead]));
    }
    cluster.run(5);
    cluster.net.mute(&silent);
    cluster.crash(2);
    cluster.run(200);

    for item in 0..8 {
        let allocations = cluster.stored(0, item).expect("pinned").allocations;
        assert!(allocations.len() == 2 && allocations.contains(&silent), "{allocations:?}");
        assert!(!allocations.contains(&dead), "{allocations:?}");
    }
}

/// A follower can be the closest peer to some pins of a lost peer. These must not stay with the lost peer.
#[test]
fn another_peer_moves_the_pins_that_a_follower_cannot() {
    let moving = Setup { repins: true, ..setup(1, 1) };
    let follower = Setup { follows: true, ..setup(1, 1) };
    let mut cluster = Cluster::with(vec![moving.clone(), moving.clone(), moving, follower]);
    let lost = cluster.id(2);
    for item in 0..16 {
        cluster.pin_at(0, item, lost);
    }
    cluster.run(5);

    cluster.crash(2);
    cluster.run(DEAD_AFTER.as_secs() + 120);

    let is_left = |item: &u8| cluster.stored(0, *item).expect("pinned").allocations.contains(&lost);
    assert_eq!((0..16).filter(is_left).collect::<Vec<u8>>(), [0_u8; 0]);
}

/// A peer restarts after its pin was moved to another peer, which cannot get the content. Returns how many daemons
/// have the content during that time, and for each peer whether its daemon has what it should after the other peer
/// could get the content.
fn restart_after_move(heedless: bool) -> (usize, Vec<bool>) {
    let mut cluster = Cluster::of(3, &Setup { repins: true, heedless, ..setup(1, 1) });
    let holder = cluster.pin(0, 1).allocations[0];
    cluster.run(20);
    let first = (0..3).find(|n| cluster.id(*n) == holder).expect("a peer");
    let others: Vec<usize> = (0..3).filter(|n| *n != first).collect();
    for other in &others {
        cluster.peers[*other].daemon.world().unpinnable.insert(cid(1), "nobody has it".into());
    }
    cluster.crash(first);
    cluster.run(DEAD_AFTER.as_secs() + 120);
    let moved = cluster.stored(others[0], 1).expect("it is pinned").allocations;
    assert!(!moved.contains(&holder), "it was given to another: {moved:?}");

    cluster.change(first, Peer::start);
    cluster.run(300);
    let holds = |cluster: &Cluster, n: usize| cluster.peers[n].daemon.holds(&cid(1)).is_some();
    let meanwhile = (0..3).filter(|n| holds(&cluster, *n)).count();
    for other in &others {
        cluster.peers[*other].daemon.world().unpinnable.clear();
    }
    cluster.run(40 * 60);
    let expected = |n: usize| cluster.stored(n, 1).expect("pinned").allocations.contains(&cluster.id(n));
    (meanwhile, (0..3).map(|n| holds(&cluster, n) == expected(n)).collect())
}

/// The peer can have the only copy, although the pin is allocated to another peer by then.
#[test]
fn a_restarted_peer_keeps_content_that_others_do_not_have_yet() {
    assert_eq!(restart_after_move(false), (1, vec![true; 3]));
    // The planted fault: the peer does not ask the others.
    assert_eq!(restart_after_move(true).0, 0);
}

#[test]
fn a_holder_that_is_behind_has_not_pinned_the_new_version() {
    let mut cluster = Cluster::of(2, &setup(1, 1));
    let options = PinOptions { user_allocations: Some(vec![cluster.id(1)]), ..PinOptions::default() };
    let direct = Pin::new(cid(1), PinOptions { mode: PinMode::Direct, ..options });
    cluster.ask(0, |c| async move { c.pin(direct).await }).expect("pinned");
    cluster.run(5);
    let at_holder = |cluster: &Cluster| cluster.status(0, 1).peer_map[&cluster.id(1)].status;
    assert_eq!(at_holder(&cluster), TrackerStatus::PINNED);

    cluster.change(1, |peer, ground| peer.set_disk(Some(DiskFault::Full), ground));
    cluster.pin_at(0, 1, cluster.id(1));
    assert_eq!(at_holder(&cluster), TrackerStatus::PIN_QUEUED);

    cluster.change(1, |peer, ground| peer.set_disk(None, ground));
    cluster.run(120);
    assert_eq!(at_holder(&cluster), TrackerStatus::PINNED);
}

#[test]
fn the_direct_pin_of_a_holder_that_is_behind_confirms_no_whole_copy() {
    let mut cluster = Cluster::of(2, &setup(1, 1));
    let pin = |mode, holder: usize| Pin {
        allocations: vec![cluster.id(holder)],
        ..Pin::new(cid(1), PinOptions { mode, ..PinOptions::default() })
    };
    let [direct, whole, moved] = [pin(PinMode::Direct, 1), pin(PinMode::Recursive, 0), pin(PinMode::Recursive, 1)];
    let log = |cluster: &Cluster, pin: Pin| {
        let consensus = cluster.peers[0].consensus();
        cluster.ask(0, |_| async move { consensus.log_pin(pin).await }).expect("logged");
        cluster.run(20);
    };
    log(&cluster, direct);
    cluster.change(1, |peer, ground| peer.set_disk(Some(DiskFault::Full), ground));
    log(&cluster, whole);
    log(&cluster, moved);

    let own = cluster.ask(0, |c| async move { c.status_local(&cid(1)).await }).expect("a status").status;
    assert_eq!(CopyState::of(own.status, &own.error), CopyState::Kept);
}

#[test]
fn the_pins_of_a_member_that_has_just_crashed_are_listed_as_errors() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    let [held, _] = [2, 1].map(|number| cluster.pin_at(0, number as u8, cluster.id(number)).cid);
    cluster.run(5);
    cluster.crash(2);

    let failed = cluster.ask(0, |c| c.status_all(TrackerStatus::ERROR).try_concat());

    assert_eq!(Vec::from_iter(failed.expect("a list").iter().map(|status| status.cid)), [Some(held)]);
}

#[test]
fn a_check_of_a_pin_for_every_peer_fails_at_a_missing_member() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    cluster.pin(0, 1);
    cluster.run(60);
    cluster.crash(2);
    cluster.run(100);

    for cid in [Some(cid(1)), None] {
        let reports = cluster.ask(0, |c| c.verify(cid).try_concat()).expect("reports");
        let failed = reports.iter().filter(|report| report.result == CheckResult::Failed);
        assert_eq!(Vec::from_iter(failed.map(|report| report.peer)), [cluster.id(2)]);
    }
}

#[test]
fn a_stopped_peer_has_not_the_only_copy_of_a_pin_that_its_former_holder_keeps() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    for peer in &cluster.peers[1..] {
        peer.daemon.world().unpinnable.insert(cid(1), "no".into());
    }
    let former = cluster.id(0);
    cluster.pin_at(0, 1, former);
    cluster.run(10);
    cluster.ask(0, move |c| async move { c.peer_remove(former).await }).expect("draining");
    cluster.run(20);
    let stopped = cluster.stored(0, 1).expect("a pin").allocations[0];

    cluster.crash((1..3).find(|number| cluster.id(*number) == stopped).expect("it has moved"));

    let progress = cluster.ask(0, move |c| async move { c.peer_drain(stopped, None).await }).expect("progress");
    assert_eq!(progress.only_copies, 0);
}

#[test]
fn the_only_copies_of_a_stopped_peer_include_one_that_was_moving_but_none_that_has_never_arrived() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    cluster.peers[..2]
        .iter()
        .for_each(|peer| peer.daemon.world().unpinnable.extend([1, 2].map(|item| (cid(item), "no".into()))));
    let stopped = cluster.id(2);
    cluster.pin_at(0, 1, stopped);
    cluster.pin_at(0, 2, cluster.id(1));
    cluster.run(10);
    cluster.ask(0, move |c| async move { c.peer_remove(stopped).await }).expect("draining");
    cluster.run(20);
    assert!(cluster.stored(0, 1).is_some_and(|pin| pin.is_remote_to(&stopped)));

    cluster.crash(2);

    assert_eq!(
        cluster.ask(0, move |c| async move { c.peer_drain(stopped, None).await }).expect("progress").only_copies,
        1
    );
}

#[test]
fn a_stopped_peer_can_be_needed_while_another_holder_checks_all_its_copies() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    cluster.pin(0, 1);
    cluster.run(10);
    let stopped = cluster.id(2);
    cluster.crash(2);
    cluster.run(120);
    let doubts = |cluster: &Cluster| {
        let progress = cluster.ask(0, move |c| async move { c.peer_drain(stopped, None).await }).expect("progress");
        progress.waiting.iter().filter(|doubt| doubt.reason.contains("copies")).count()
    };
    assert_eq!(doubts(&cluster), 0);

    cluster.peers[1].daemon.report(cluster_component::component::Damage::Untraced);
    cluster.run(1);

    assert_eq!(doubts(&cluster), 1);
}
