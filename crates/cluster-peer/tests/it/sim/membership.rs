//! Tests how peers join a cluster, leave it, and are removed.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, setup};
use super::scenarios::DEAD_AFTER;
use cluster_component::component::{Members as _, Pins as _};
use cluster_component::errors::ClusterError;
use cluster_testkit::net::Faults;
use cluster_types::{GoDuration, Multiaddr, PeerId, Pin, PinOptions};
use std::time::Duration;

/// More than enough for a peer to give its content to others and leave, in seconds.
const REMOVED_AFTER: u64 = 40;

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

#[test]
fn the_pins_of_a_running_follower_move_before_it_is_removed() {
    let cluster = Cluster::with(vec![setup(1, 1), Setup { follows: true, ..setup(1, 1) }]);
    let follower = cluster.id(1);
    cluster.pin_at(0, 1, follower);
    cluster.run(10);
    assert_eq!(cluster.stored(0, 1).expect("a pin").allocations, [follower]);

    cluster.ask(0, move |c| async move { c.peer_remove(follower).await }).expect("it is being removed");
    cluster.run(120);

    assert_eq!(cluster.stored(0, 1).expect("a pin").allocations, [cluster.id(0)]);
    assert!(!cluster.members(0).contains(&follower));
}

#[test]
fn a_raft_peer_is_not_removed_while_the_others_would_have_no_majority() {
    let mut cluster = Cluster::of(3, &Setup { raft: Some(super::raft::founded_by(3)), ..setup(1, 1) });
    let [running, stopped] = [1, 2].map(|number| cluster.id(number));
    let remove = |cluster: &Cluster, peer| cluster.ask(0, move |c| async move { c.peer_remove(peer).await });
    remove(&cluster, running).expect("it drains");
    cluster.crash(2);
    cluster.run(120);

    assert!(remove(&cluster, running).is_err_and(|error| error.to_string().contains("first start or remove")));

    cluster.pin_at(0, 1, cluster.id(0));
    remove(&cluster, stopped).expect("the peer is removed");
    cluster.run(120);
    assert_eq!(cluster.members(0), [cluster.id(0)].into());
}
