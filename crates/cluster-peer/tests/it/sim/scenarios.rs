//! Tests clusters of several peers: without faults, and with one fault at a time.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, setup};
use cluster_component::component::{Copies as _, Members as _, Pins as _, Reports as _};
use cluster_component::errors::ClusterError;
use cluster_component::ports::Clock;
use cluster_core::allocate::closest::is_closest;
use cluster_testkit::disk::DiskFault;
use cluster_testkit::invariant::WorldView;
use cluster_testkit::net::Faults;
use cluster_types::copies::CopyState;
use cluster_types::store::StoreError;
use cluster_types::{Alert, GlobalPinInfo, GoDuration, Multiaddr, PeerId, Pin, PinMode, PinOptions, TrackerStatus};
use futures::TryStreamExt;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// After this time, a peer that has crashed is no longer a member.
const DEAD_AFTER: Duration = Duration::from_secs(50);

/// More than enough for a peer to give its content to others and leave, in seconds.
const REMOVED_AFTER: u64 = 40;

/// The number of peers that report this status.
fn count(info: &GlobalPinInfo, status: TrackerStatus) -> usize {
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

#[test]
fn a_removed_peer_loses_its_pins_and_stays_removed_although_it_pings() {
    let mut cluster = Cluster::of(4, &setup(2, 2));
    (0..20).for_each(|item| drop(cluster.pin(0, item)));
    cluster.run(5);
    let (out, asleep) = (1, 2);
    let holds = |item| cluster.stored(0, item).is_some_and(|pin| pin.allocations.contains(&cluster.id(out)));
    assert!((0..20).any(holds), "it holds some");
    cluster.crash(asleep);
    cluster.scheduler.run_for(DEAD_AFTER); // Otherwise it would get some of the pins, and the other would wait for it.
    let gone = cluster.id(out);

    cluster.ask(0, move |c| async move { c.peer_remove(gone).await }).expect("the peer is removed");
    cluster.run(REMOVED_AFTER);

    for item in 0..20 {
        let pin = cluster.stored(0, item).expect("it is there");
        assert!(!pin.allocations.contains(&gone) && pin.allocations.len() == 2, "{pin:?}");
    }
    assert!(cluster.is_removed(out), "it has left: {:?}", cluster.ask(out, |c| async move { c.drain(None).await }));

    // The removed peer goes on sending pings, other peers restart, and a peer that was not running during the removal
    // starts.
    cluster.change(asleep, Peer::start);
    cluster.crash(0);
    cluster.change(0, Peer::start);
    cluster.run(60);
    for number in [0, 3, asleep] {
        assert!(!cluster.members(number).contains(&gone), "at {number}");
    }
    assert!((0..20).all(|item| cluster.peers[out].daemon.holds(&cid(item)).is_none()), "it unpinned everything");
    let unpin = || cluster.ask(out, |c| async move { c.unpin(&cid(0)).await });
    assert!(unpin().expect_err("refused").to_string().contains("was removed from its cluster"));

    // The peer can be added again.
    cluster.ask(3, move |c| async move { c.peer_add(gone).await }).expect("the peer is added");
    cluster.run(30);
    for number in [0, 3, asleep] {
        assert!(cluster.members(number).contains(&gone), "at {number}");
    }
    unpin().expect("a member can change the pinset");
}

/// The pins of the peer are moved while it is still a member, so it can get new ones in the meantime.
#[test]
fn a_pin_made_during_a_removal_does_not_stay_with_the_removed_peer() {
    let cluster = Cluster::of(4, &setup(2, 2));
    let gone = cluster.id(1);
    (0..4).for_each(|item| drop(cluster.pin_at(0, item, gone)));
    cluster.run(5);
    let options = PinOptions { user_allocations: Some(vec![gone]), ..PinOptions::default() };

    let (removed, pinned) = cluster.ask(0, move |c| async move {
        futures::join!(c.peer_remove(gone), c.pin(Pin::new(cid(4), options))) // In this order.
    });

    removed.expect("the peer is removed");
    pinned.expect("pinned");
    cluster.run(REMOVED_AFTER);
    let pins: Vec<Pin> = (0..5).filter_map(|item| cluster.stored(0, item)).collect();
    assert!(pins.len() == 5 && pins.iter().all(|pin| !pin.allocations.contains(&gone)), "{pins:?}");
}

/// Anybody who knows the secret can ask to add a peer that does not answer. That must not block adding or removing
/// other peers.
#[test]
fn an_unresponsive_new_peer_does_not_block_membership_changes() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    let slow = Faults { delay_min_ms: 60_000, delay_max_ms: 60_000, ..Faults::NONE };
    cluster.net.set_faults(slow);
    let (begun, strangers) = (cluster.scheduler.now(), [PeerId::random(), PeerId::random()]);

    let [first, second] = strangers;
    let added = cluster.ask(0, move |c| async move { futures::join!(c.peer_add(first), c.peer_add(second)) });

    assert!(added.0.is_err() && added.1.is_err(), "{added:?}");
    let waited = cluster.scheduler.now() - begun;
    assert!(waited <= Duration::from_secs(11), "{waited:?}");
}

#[test]
fn a_peer_that_leaves_when_it_stops_is_gone_at_once_and_back_when_it_starts() {
    for leaves in [true, false] {
        let mut cluster = Cluster::of(3, &Setup { leaves, ..setup(-1, -1) });
        cluster.pin(0, 1);
        cluster.run(5);
        let (left, members) = (cluster.id(2), |cluster: &Cluster| cluster.members(0).len());
        cluster.change(2, Peer::stop);
        cluster.run(3);
        assert_eq!(members(&cluster), if leaves { 2 } else { 3 }, "leaves: {leaves}");

        cluster.change(2, Peer::start);
        cluster.run(20);
        assert!(cluster.members(0).contains(&left) && !cluster.is_removed(2));
        assert!(cluster.stored(2, 1).is_some(), "it still has its pins");
    }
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

/// The peer's announcement at its start reaches nobody. It must not have to wait a minute for the next one.
#[test]
fn a_peer_that_left_rejoins_as_soon_as_it_is_connected() {
    let rebroadcast_interval = GoDuration::from_secs(60);
    let mut cluster = Cluster::of(3, &Setup { leaves: true, rebroadcast_interval, ..setup(-1, -1) });
    cluster.change(2, Peer::stop);
    cluster.run(30);
    let [one, two, back] = [0, 1, 2].map(|number| cluster.id(number));
    cluster.net.partition(&[&[one, two], &[back]]);

    cluster.change(2, Peer::start);
    cluster.run(2);
    cluster.net.heal();
    cluster.run(25); // The next pings come within 15 s.

    assert!(cluster.members(0).contains(&back) && cluster.members(1).contains(&back));
}

/// Such a peer rejoins at its next start only if it left by itself.
#[test]
fn a_peer_that_leaves_on_shutdown_does_not_rejoin_after_a_removal() {
    let mut cluster = Cluster::of(3, &Setup { leaves: true, ..setup(-1, -1) });
    let gone = cluster.id(2);
    cluster.ask(0, move |c| async move { c.peer_remove(gone).await }).expect("the peer is removed");
    cluster.run(10);

    cluster.change(2, Peer::stop);
    cluster.change(2, Peer::start);
    cluster.run(60);

    assert!(cluster.is_removed(2) && !cluster.members(0).contains(&gone));
}

/// A peer that has just stopped still has valid metrics.
#[test]
fn the_pins_of_a_removed_peer_go_to_peers_that_answer() {
    for has_stopped in [false, true] {
        let mut cluster = Cluster::of(3, &setup(1, 1));
        let (staying, gone) = (cluster.id(0), cluster.id(1));
        (0..20).for_each(|item| drop(cluster.pin_at(0, item, gone)));
        cluster.run(5);
        cluster.crash(2);
        if has_stopped {
            cluster.crash(1);
        }

        cluster.ask(0, move |c| async move { c.peer_remove(gone).await }).expect("the peer is removed");
        cluster.run(2 * REMOVED_AFTER);

        let allocations: Vec<_> =
            (0..20).filter_map(|item| cluster.stored(0, item)).map(|pin| pin.allocations).collect();
        assert_eq!(allocations, vec![vec![staying]; 20], "has stopped: {has_stopped}");
    }
}

#[test]
fn a_peer_that_is_needed_is_not_removed() {
    let cluster = Cluster::of(2, &setup(2, 2));
    cluster.pin(0, 1);
    cluster.run(5);
    let other = cluster.id(1);

    let refused = cluster.ask(0, move |c| async move { c.peer_remove(other).await });

    assert!(
        matches!(&refused, Err(ClusterError::Invalid(text)) if text.contains("Nothing was changed")),
        "{refused:?}"
    );
    assert_eq!(cluster.members(0).len(), 2);
    assert_eq!(cluster.stored(0, 1).map(|pin| pin.allocations.len()), Some(2));

    let alone = Cluster::of(1, &setup(-1, -1));
    let me = alone.id(0);
    let refused = alone.ask(0, move |c| async move { c.peer_remove(me).await });
    assert!(refused.is_err_and(|e| e.to_string().contains("1-peer cluster")));
}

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
fn a_joining_peer_is_a_member_at_once_and_gets_the_pinset() {
    let mut cluster = Cluster::of(2, &setup(-1, -1));
    (0..5).for_each(|item| drop(cluster.pin(0, item)));
    let newcomer = Peer::new(2, setup(-1, -1), &cluster.ground());
    cluster.peers.push(newcomer);
    cluster.change(2, Peer::start);
    let address: Multiaddr = format!("/memory/1/p2p/{}", cluster.id(0)).parse().expect("an address");

    cluster.ask(2, move |c| async move { c.join(&address).await }).expect("joined");

    assert!(cluster.members(2).contains(&cluster.id(0)) && cluster.members(0).contains(&cluster.id(2)));
    cluster.run(40);
    assert!((0..5).all(|item| cluster.peers[2].daemon.holds(&cid(item)).is_some()));

    let nowhere: Multiaddr = format!("/memory/9/p2p/{}", PeerId::random()).parse().expect("an address");
    let failed = cluster.ask(2, move |c| async move { c.join(&nowhere).await });
    assert!(failed.is_err_and(|e| e.to_string().contains("failed to dial")));
}

/// The first ping of the new peer is sent before anybody listens. It must get the pinset before its next ping.
#[test]
fn a_new_peer_gets_the_pinset_even_if_its_ping_is_lost() {
    let mut cluster = Cluster::of(2, &setup(-1, -1));
    cluster.pin(0, 1);
    cluster.run(10);
    let newcomer = Peer::new(2, setup(-1, -1), &cluster.ground());
    cluster.peers.push(newcomer);
    cluster.change(2, Peer::start);
    cluster.net.mute(&cluster.id(2));
    cluster.run(4);
    assert!(cluster.stored(2, 1).is_some());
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

/// A follower must not add a removed peer again and announce that to the cluster.
#[test]
fn a_follower_adds_no_peers_but_lets_new_peers_join_through_it() {
    let follower = Setup { follows: true, ..setup(1, 1) };
    let cluster = Cluster::with(vec![setup(1, 1), setup(1, 1), follower]);
    let (newcomer, gone) = (cluster.id(0), cluster.id(1));
    let info = cluster.ask(2, move |c| async move { c.peer_add(newcomer).await }).expect("nothing need be changed");
    assert_eq!(info.id, Some(newcomer));
    cluster.ask(0, move |c| async move { c.peer_remove(gone).await }).expect("the peer is removed");
    cluster.run(10);

    let refused = cluster.ask(2, move |c| async move { c.peer_add(gone).await });

    assert_eq!(refused.map(drop), Err(ClusterError::Follower));
    cluster.run(30);
    assert!((0..3).all(|number| number == 1 || !cluster.members(number).contains(&gone)));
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
