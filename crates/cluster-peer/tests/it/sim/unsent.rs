//! A crdt peer that leaves takes no acknowledged change with it.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, name_of, setup};
use super::raft::founded_by;
use cluster_component::component::{Copies as _, Members as _, Pins as _};
use cluster_testkit::Chance;
use cluster_testkit::net::Faults;
use cluster_types::{DrainOrder, DrainState, Pin, PinOptions};
use std::time::Duration;

fn order(cluster: &Cluster, at: usize, order: DrainOrder) {
    cluster.ask(at, move |c| async move { c.drain(Some(order)).await }).expect("ordered");
}

fn state(cluster: &Cluster, at: usize) -> DrainState {
    cluster.ask(at, |c| async move { c.drain(None).await }).expect("asked").state
}

#[test]
fn a_peer_does_not_leave_before_another_member_has_its_changes() {
    let cluster = Cluster::of(3, &Setup { repins: false, ..setup(1, 1) });
    let pin = cluster.pin_at(0, 1, cluster.id(0));
    cluster.run(10);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    let cid = pin.cid;
    let renamed = Pin { options: PinOptions { name: "renamed".into(), ..pin.options.clone() }, ..pin };
    cluster.ask(2, |c| async move { c.pin(renamed).await }).expect("pinned");

    order(&cluster, 2, DrainOrder::Drain);
    cluster.run(120);

    assert_eq!(state(&cluster, 2), DrainState::Draining);
    cluster.net.heal();
    cluster.run(120);
    assert_eq!(state(&cluster, 2), DrainState::Drained);
    assert_eq!(cluster.ask(0, move |c| async move { c.pin_get(&cid).await }).expect("pinned").options.name, "renamed");

    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    cluster.ask(2, move |c| async move { c.unpin(&cid).await }).expect("unpinned");
    assert_eq!(state(&cluster, 2), DrainState::Draining);
}

/// A client makes new pins at the peer, which wait for no other member. The machine is switched off when the peer says that it
/// is drained.
#[test]
fn sim_a_removed_peer_has_handed_over_its_last_change() {
    for seed in 0..6 {
        let chance = Chance::new(seed);
        let mut cluster = Cluster::from_seed(seed, vec![setup(1, 1); 3]);
        let options = PinOptions { user_allocations: Some(vec![cluster.id(0)]), ..PinOptions::default() };
        cluster.net.set_faults(Faults { delay_min_ms: 50, delay_max_ms: 400, ..Faults::NONE });
        order(&cluster, 2, DrainOrder::Remove);

        let mut acknowledged = Vec::new();
        let has_left = (0..=u8::MAX).any(|item| {
            let pin = Pin::new(cid(item), options.clone());
            acknowledged.extend(cluster.ask(2, |c| async move { c.pin(pin).await }).ok().map(|_| item));
            cluster.scheduler.run_for(Duration::from_millis(50 + chance.below(200)));
            state(&cluster, 2) == DrainState::Drained
        });
        cluster.crash(2);
        cluster.run(60);

        assert!(has_left && !acknowledged.is_empty(), "seed {seed}");
        acknowledged.retain(|item| cluster.stored(0, *item).is_none());
        assert_eq!(acknowledged, [0; 0], "seed {seed}");
    }
}

#[test]
fn a_member_that_does_not_trust_a_peer_cannot_take_its_changes() {
    let distrusting = Setup { trusted: vec![name_of(0).to_string()], ..setup(1, 1) };
    let cluster = Cluster::with(vec![distrusting, setup(1, 1)]);
    cluster.pin_at(1, 1, cluster.id(0));

    order(&cluster, 1, DrainOrder::Drain);
    cluster.run(120);

    let waiting = cluster.ask(1, |c| async move { c.drain(None).await }).expect("asked").waiting;
    assert!(waiting.iter().any(|why| why.reason.contains("has the changes of this peer")), "{waiting:?}");
}

#[test]
fn members_that_drain_must_have_the_changes_if_none_stays() {
    let cluster = Cluster::of(2, &setup(1, 1));
    (0..2).for_each(|at| order(&cluster, at, DrainOrder::Drain));
    cluster.run(60);
    assert_eq!(state(&cluster, 1), DrainState::Drained);

    cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1)]]);

    assert_eq!(state(&cluster, 1), DrainState::Draining);
}

#[test]
fn a_peer_that_stops_while_it_is_cut_off_or_being_removed_remains_a_member() {
    for is_cut_off in [true, false] {
        let mut cluster = Cluster::of(2, &Setup { leaves: true, ..setup(1, 1) });
        let consensus = cluster.peers[1].consensus();
        if is_cut_off {
            cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1)]]);
        } else {
            order(&cluster, 1, DrainOrder::Remove);
        }

        cluster.change(1, Peer::stop);

        assert!(!consensus.has_left(&cluster.id(1)), "cut off: {is_cut_off}");
    }
}

#[test]
fn a_stopped_peer_can_have_changes_of_its_own_only_with_crdt() {
    for (raft, expected) in [(None, true), (Some(founded_by(3)), false)] {
        let mut cluster = Cluster::of(3, &Setup { raft, ..setup(-1, -1) });
        let stopped = cluster.id(2);
        cluster.crash(2);
        cluster.run(120);

        let progress = cluster.ask(0, move |c| async move { c.peer_drain(stopped, None).await }).expect("asked");

        assert_eq!(progress.waiting.iter().any(|doubt| doubt.reason.contains("acknowledged changes")), expected);
    }
}

#[test]
fn a_peer_that_trusts_nobody_still_hands_its_changes_over() {
    let distrusting = Setup { trusted: vec![name_of(0).to_string()], ..setup(1, 1) };
    let cluster = Cluster::with(vec![distrusting, setup(1, 1)]);
    cluster.pin_at(0, 1, cluster.id(1));
    order(&cluster, 0, DrainOrder::Drain);
    cluster.run(60);
    assert_eq!(state(&cluster, 0), DrainState::Drained);

    cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1)]]);
    cluster.run(120);

    assert_eq!(state(&cluster, 0), DrainState::Draining);
}

/// The member that hangs delays the peer between its last measurement and its leaving.
#[test]
fn sim_a_peer_does_not_leave_right_after_an_upload_to_it() {
    let mut have_left = 0;
    for secs in (0..60).step_by(3) {
        let cluster = Cluster::of(4, &Setup { raft: Some(founded_by(4)), ..setup(1, 1) });
        let consensus = cluster.peers[2].consensus();
        order(&cluster, 2, DrainOrder::Remove);
        cluster.net.partition(&[&[0, 1, 2].map(|at| cluster.id(at)), &[cluster.id(3)]]);
        cluster.run(secs);

        let is_accepted = cluster.ask(2, |c| async move { c.note_upload(&cid(1), false) }).is_ok();
        cluster.run(9);

        assert!(!is_accepted || !consensus.has_left(&cluster.id(2)) && !cluster.is_removed(2), "after {secs} s");
        cluster.run(120);
        have_left += usize::from(cluster.is_removed(2));
    }
    assert_eq!(have_left, 20);
}

#[test]
fn a_peer_that_leaves_because_it_stops_refuses_to_be_removed() {
    let cluster = Cluster::of(2, &Setup { leaves: true, ..setup(1, 1) });

    let ordered = cluster.ask(1, |c| async move {
        let order = async {
            tokio::task::yield_now().await;
            c.drain(Some(DrainOrder::Remove)).await
        };
        futures::join!(cluster_component::component::Component::shutdown(&*c), order).1
    });

    assert!(ordered.is_err_and(|error| error.to_string().contains("is stopping")));
}

#[test]
fn the_only_copy_at_a_peer_that_has_left_undrained_is_counted() {
    let mut cluster = Cluster::of(2, &Setup { leaves: true, ..setup(1, 1) });
    let (gone, consensus) = (cluster.id(1), cluster.peers[0].consensus());
    cluster.pin_at(0, 1, gone);
    cluster.run(30);
    cluster.peers[0].daemon.world().unpinnable.insert(cid(1), "not found".into());

    cluster.change(1, Peer::stop);
    cluster.run(5);

    let progress = cluster.ask(0, move |c| async move { c.peer_drain(gone, None).await }).expect("asked");
    assert_eq!((consensus.has_left(&gone), progress.only_copies), (true, 1));
}

#[test]
fn a_peer_that_has_left_undrained_can_be_needed_while_its_successor_is_down() {
    let mut cluster = Cluster::of(3, &Setup { leaves: true, repins: false, ..setup(1, 1) });
    let gone = cluster.id(2);
    cluster.pin_at(0, 1, gone);
    cluster.run(30);
    for peer in &cluster.peers[..2] {
        peer.daemon.world().unpinnable.insert(cid(1), "not found".into());
    }
    cluster.change(2, Peer::stop);
    cluster.run(5);
    let successor = usize::from(cluster.stored(0, 1).expect("pinned").allocations == [cluster.id(1)]);

    cluster.crash(successor);

    let progress = cluster.ask(1 - successor, move |c| async move { c.peer_drain(gone, None).await }).expect("asked");
    assert!(progress.only_copies > 0 || !progress.waiting.is_empty(), "{progress:?}");
}

#[test]
fn a_peer_that_is_removed_during_its_drain_is_not_reported_as_drained() {
    for (raft, silent_secs) in [(None, 0), (None, 120), (Some(founded_by(3)), 0), (Some(founded_by(3)), 120)] {
        let mut cluster = Cluster::of(3, &Setup { raft, ..setup(1, 1) });
        let gone = cluster.id(2);
        cluster.pin_at(0, 1, gone);
        cluster.run(30);
        cluster.peers[..2].iter().for_each(|peer| peer.daemon.hold(cid(1)));
        order(&cluster, 2, DrainOrder::Remove);
        cluster.run(30);
        cluster.crash(2);
        cluster.run(silent_secs);

        cluster.ask(1, move |c| async move { c.peer_remove(gone).await }).expect("removed");

        cluster.run(5);
        let progress = cluster.ask(0, move |c| async move { c.peer_drain(gone, None).await }).expect("asked");
        assert_eq!((progress.removes, progress.pins_left), (true, 1), "{progress:?}");
    }
}
