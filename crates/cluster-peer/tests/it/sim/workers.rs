//! Background work that panics or fails.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, setup};
use super::raft::founded_by;
use cluster_component::component::{Copies as _, Members as _, Pins as _, Reports as _};
use cluster_testkit::disk::DiskFault;
use cluster_testkit::scheduler::INJECTED_PANIC;
use cluster_types::copies::CopyState;
use cluster_types::{DrainOrder, Pin};
use futures::TryStreamExt;

#[test]
fn a_panic_in_a_long_lived_task_ends_its_peer() {
    let cluster = Cluster::of(2, &setup(-1, -1));

    cluster.peers[0].daemon.world().panics_at = Some("repo_stat");
    cluster.run(60);

    let failure = format!("the task cluster-inform has panicked: {INJECTED_PANIC}");
    assert_eq!([0, 1].map(|number| cluster.peers[number].failure()), [Some(failure), None]);
}

#[test]
fn a_panic_while_pinning_fails_only_that_attempt() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    let peer = &cluster.peers[0];
    peer.daemon.world().panics_at = Some("pin ");

    cluster.pin(0, 1);
    cluster.run(300);

    assert_eq!(peer.daemon.world().panics_at, None);
    assert_eq!(peer.failure(), None);
    assert!(peer.daemon.holds(&cid(1)).is_some());
}

#[test]
fn recovery_counts_as_failed_while_the_daemon_is_down() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    cluster.pin(0, 1);

    let has_failed = [false, true, false].map(|is_down| {
        cluster.peers[0].daemon.set_down(is_down);
        cluster.run(300);
        cluster.ask(0, |c| c.recover_all().try_concat()).expect("clients get no error, as in the reference");
        cluster.peers[0].failures_of("cluster-recover") > 0
    });

    assert_eq!(has_failed, [false, true, false]);
}

#[test]
fn expiry_counts_as_failed_while_it_cannot_remove_a_pin() {
    let mut cluster = Cluster::of(1, &setup(-1, -1));
    let pin = Pin::new(cid(1), cluster.expiring_in(10));
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");

    let states = [Some(DiskFault::Full), None].map(|fault| {
        cluster.change(0, |peer, ground| peer.set_disk(fault, ground));
        cluster.run(300);
        (cluster.peers[0].failures_of("cluster-expire") > 0, cluster.stored(0, 1).is_some())
    });

    assert_eq!(states, [(true, true), (false, false)]);
}

#[test]
fn pins_do_not_wait_for_an_absent_raft_member_to_expire() {
    let mut cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(-1, -1) });
    let options = cluster.expiring_in(300);
    for pin in (1..=12).map(|item| Pin::new(cid(item), options.clone())) {
        cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    }

    cluster.crash(2);
    cluster.run(320);

    assert_eq!(Vec::from_iter((1..=12).filter(|item| cluster.stored(0, *item).is_some())), [0; 0]);
}

#[test]
fn expiry_counts_as_failed_while_no_other_member_is_present() {
    let mut cluster = Cluster::of(2, &setup(-1, -1));
    let pin = Pin::new(cid(1), cluster.expiring_in(200));
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");

    cluster.crash(1);
    cluster.run(300);

    assert!(cluster.peers[0].failures_of("cluster-expire") > 0 && cluster.stored(0, 1).is_some());
}

#[test]
fn a_cancelled_drain_leaves_no_problem() {
    let mut cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(3, 3) });
    cluster.pin(0, 1);
    let order = |cluster: &Cluster, order| cluster.ask(0, move |c| async move { c.drain(Some(order)).await });
    order(&cluster, DrainOrder::Drain).expect("ordered");
    (1..3).for_each(|number| cluster.crash(number));
    cluster.run(900);
    assert!(cluster.peers[0].failures_of("cluster-drain") > 0);

    order(&cluster, DrainOrder::Cancel).expect("cancelled");
    (1..3).for_each(|number| cluster.change(number, Peer::start));
    cluster.run(120);

    assert_eq!(cluster.ask(0, |c| c.health()).expect("a report").problems, [""; 0]);
}

#[test]
fn a_pin_that_has_moved_before_its_content_came_is_neither_kept_nor_lost() {
    let mut cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), embeds: true, ..setup(1, 1) });
    cluster.run(20);
    cluster.pin_at(0, u8::MAX, cluster.id(0));
    cluster.run(10);
    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
    cluster.run(20);
    (1..3).for_each(|number| cluster.crash(number));
    cluster.run(600);

    let own = cluster.ask(0, |c| async move { c.status_local(&cid(u8::MAX)).await }).expect("a status").status;

    assert_eq!(CopyState::of(own.status, &own.error), CopyState::Elsewhere, "{own:?}");
    assert!(own.error.contains("has missed"), "{own:?}");
}
