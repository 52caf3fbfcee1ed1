//! What the report on the cluster says while copies are missing, lost or moving.

use super::cluster::{Cluster, cid};
use super::peer::setup;
use cluster_component::component::Cluster as _;
use cluster_types::{Condition, DrainOrder};

/// The condition, the pins below their minimum, and those without a copy.
fn health(cluster: &Cluster) -> (Condition, u64, u64) {
    let health = cluster.ask(0, |c| c.health()).expect("a report");
    (health.status, health.below_minimum.pins, health.below_minimum.without_copy)
}

/// The only copy of a pin is at peer 1, and no other peer can fetch it.
fn with_one_copy() -> Cluster {
    let cluster = Cluster::of(3, &setup(1, 1));
    [0, 2].into_iter().for_each(|number| cluster.peers[number].daemon.hold(cid(1)));
    cluster.pin_at(0, 1, cluster.id(1));
    cluster.run(5);
    cluster
}

#[test]
fn an_old_pin_that_a_draining_peer_still_holds_lacks_no_copy() {
    let cluster = with_one_copy();
    cluster.run(4_000);

    let first = cluster.ask(1, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
    cluster.run(60);

    assert_ne!(cluster.stored(0, 1).expect("a pin").allocations, [cluster.id(1)]);
    assert_eq!((first.pins_left, health(&cluster)), (1, (Condition::Ok, 0, 0)));
}

#[test]
fn a_new_pin_whose_only_holder_was_removed_is_critical_while_it_is_retried() {
    let mut cluster = with_one_copy();
    let holder = cluster.id(1);
    assert_eq!(health(&cluster), (Condition::Ok, 0, 0));

    cluster.crash(1);
    cluster.run(120);
    assert_eq!(health(&cluster), (Condition::Critical, 1, 1));

    // The first attempts of the new holder fail, and a later one is under way.
    let others = [&cluster.peers[0].daemon, &cluster.peers[2].daemon];
    for daemon in others {
        daemon.world().unpinnable.insert(cid(1), "not found".into());
        daemon.let_go(&cid(1));
    }
    cluster.ask(0, move |c| async move { c.peer_remove(holder).await }).expect("removed");
    cluster.run(5);
    others.into_iter().for_each(|daemon| daemon.hold(cid(1)));
    cluster.run(60);
    assert_eq!(health(&cluster), (Condition::Critical, 1, 1));
}

#[test]
fn a_peer_that_has_just_started_does_not_report_the_others_as_lost() {
    let mut cluster = with_one_copy();
    cluster.crash(0);

    cluster.change(0, super::peer::Peer::start);

    assert_eq!(health(&cluster), (Condition::Ok, 0, 0));
}
