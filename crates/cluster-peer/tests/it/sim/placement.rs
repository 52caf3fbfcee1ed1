//! Where the planner puts copies, when it must leave them alone, and what the health report says meanwhile.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, setup};
use cluster_component::component::{Copies as _, Members as _, Pins as _, Reports as _};
use cluster_component::ports::{Clock, PubSub, Topic};
use cluster_types::health::Presence;
use cluster_types::rebalance::RebalanceOrder;
use cluster_types::{ClusterHealth, Condition, DrainOrder, DrainState, Pin, PinOptions};
use std::time::Duration;

fn repinning(copies: i32) -> Setup {
    Setup { repins: true, ..setup(copies, copies) }
}

impl Cluster {
    fn health_at(&self, number: usize) -> ClusterHealth {
        self.ask(number, |c| c.health()).expect("a report")
    }

    /// Whether the report is not `ok`, and has a problem with this text.
    fn reports(&self, number: usize, text: &str) -> bool {
        let health = self.health_at(number);
        health.status != Condition::Ok && health.problems.iter().any(|problem| problem.contains(text))
    }

    fn pin_with(&self, item: u8, holders: &[usize], options: PinOptions) {
        let options = PinOptions { user_allocations: Some(holders.iter().map(|n| self.id(*n)).collect()), ..options };
        self.ask(0, move |c| async move { c.pin(Pin::new(cid(item), options)).await }).expect("pinned");
    }

    /// The peers that a pin is allocated to, as the first peer sees it.
    fn allocated(&self, item: u8) -> Vec<usize> {
        let allocations = self.stored(0, item).expect("pinned").allocations;
        (0..self.peers.len()).filter(|number| allocations.contains(&self.id(*number))).collect()
    }

    /// An empty report is that of an earlier version.
    fn open_bridge(&self) {
        let earlier = self.net.join(super::peer::name_of(9));
        let topic = Topic("ipfs-cluster.history".into());
        self.ask(0, |_| async move { earlier.publish(&topic, Default::default()).await }).expect("published");
        self.run(5);
    }

    pub(super) fn expiring_in(&self, secs: u64) -> PinOptions {
        let expire_at = self.peers[0].clock.now().wall.saturating_add(Duration::from_secs(secs));
        PinOptions { expire_at, ..PinOptions::default() }
    }
}

#[test]
fn peers_without_a_majority_repair_what_they_hold_and_undo_no_change() {
    for (count, near) in [(5, 3), (4, 2)] {
        let cluster = Cluster::of(count, &repinning(2));
        (0..16).for_each(|item| {
            cluster.pin_with(item, &[0, if item % 2 == 0 { 1 } else { near }], cluster.expiring_in(900))
        });
        cluster.run(5);
        let ids: Vec<_> = (0..count).map(|number| cluster.id(number)).collect();
        cluster.net.partition(&[&ids[..near], &ids[near..]]);

        (0..8).for_each(|item| cluster.pin_with(item, &[], PinOptions::default()));
        (8..16).for_each(|item| drop(cluster.ask(0, move |c| async move { c.unpin(&cid(item)).await })));
        cluster.run(300);
        assert!(cluster.reports(near, "moves no copies except for repairs"));
        let repaired = (0..16).filter(|item| cluster.peers[near + 1].daemon.holds(&cid(*item)).is_some());
        assert_eq!(Vec::from_iter(repaired), Vec::from_iter((1..16).step_by(2)));
        let refused = cluster.ask(near, |c| c.rebalance(RebalanceOrder::Start));
        assert!(refused.is_err_and(|error| error.to_string().contains("members are present")));
        cluster.net.heal();
        cluster.run(900);

        for number in 0..count {
            let left: Vec<u8> = (0..16).filter(|item| cluster.stored(number, *item).is_some()).collect();
            assert_eq!(left, Vec::from_iter(0..8), "at {number} of {count}");
        }
    }
}

#[test]
fn peers_without_a_majority_move_nothing_while_a_peer_of_an_earlier_version_is_known() {
    let mut cluster = Cluster::of(4, &repinning(2));
    cluster.pin_with(1, &[0, 3], PinOptions::default());
    cluster.open_bridge();

    (2..4).for_each(|number| cluster.crash(number));
    cluster.run(900);

    assert_eq!(cluster.allocated(1), [0, 3]);
}

#[test]
fn no_peer_gets_the_changes_of_a_member_without_knowing_of_its_bridge() {
    let mut cluster = Cluster::of(2, &setup(1, 1));
    let first = cluster.id(0);
    cluster.crash(1);
    cluster.pin_at(0, 1, first);
    cluster.open_bridge();
    cluster.net.leave(&super::peer::name_of(9));
    cluster.net.mute(&first);
    cluster.change(1, Peer::start);
    let consensus = cluster.peers[1].consensus();

    let history =
        cluster.ask(1, move |_| async move { consensus.catch_up_with(first).await.map(|_| consensus.history()) });

    assert!(cluster.stored(1, 1).is_some());
    let awaited = history.expect("caught up").expect("a history").waits_for;
    assert!(awaited.iter().any(|wait| wait.peer == super::peer::name_of(9)), "{awaited:?}");
}

#[test]
fn a_member_is_missing_after_restarts_until_it_is_removed() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    (0..3).for_each(|number| cluster.crash(number));
    cluster.change(0, Peer::start);
    cluster.run(100);

    let health = cluster.health_at(0);
    let missing = health.peers.iter().filter(|member| member.state == Presence::Missing);
    let names: Vec<&str> = missing.map(|member| &*member.peername).collect();
    assert_eq!(names, [1, 2].map(|number| format!("peer {}", cluster.id(number))));
    assert_eq!(health.status, Condition::Degraded);

    cluster.change(1, Peer::start);
    cluster.run(20);
    let gone = cluster.id(2);
    cluster.ask(0, move |c| async move { c.peer_remove(gone).await }).expect("removed");
    cluster.run(20);
    cluster.crash(1);
    cluster.change(1, Peer::start);
    cluster.run(40);
    assert_eq!([0, 1].map(|number| cluster.health_at(number).problems), [[""; 0]; 2]);
}

#[test]
fn a_peer_that_stops_right_after_it_has_met_a_member_misses_it_at_its_next_start() {
    let mut cluster = Cluster::of(1, &setup(-1, -1));
    cluster.add_peer(setup(-1, -1));
    let has_met = |_| {
        cluster.scheduler.run_for(Duration::from_millis(10));
        cluster.members(1).len() == 2
    };
    assert!((0..10_000).any(has_met));

    cluster.crash(0);
    cluster.change(1, Peer::stop);
    cluster.change(1, Peer::start);
    cluster.run(100);

    assert_eq!(cluster.health_at(1).peers.iter().filter(|member| member.state == Presence::Missing).count(), 1);
}

#[test]
fn a_peer_that_starts_first_learns_of_a_member_that_has_joined_and_gone_down_without_it() {
    let mut cluster = Cluster::of(2, &setup(-1, -1));
    cluster.crash(0);
    cluster.add_peer(setup(-1, -1));
    cluster.run(60);
    (1..3).for_each(|number| cluster.crash(number));

    for number in 0..2 {
        cluster.change(number, Peer::start);
        cluster.run(100);
    }

    let missing = cluster.health_at(0).peers.into_iter().filter(|member| member.state == Presence::Missing);
    assert_eq!(Vec::from_iter(missing.map(|member| member.peer)), [Some(cluster.id(2))]);
}

#[test]
fn health_misses_a_member_that_a_connected_one_has_only_heard_of() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    (0..2).for_each(|number| cluster.crash(number));
    cluster.add_peer(setup(-1, -1));
    cluster.run(60);
    (2..4).for_each(|number| cluster.crash(number));
    cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(2)]]);

    for number in 0..3 {
        cluster.change(number, Peer::start);
        cluster.run(100);
    }

    let members = cluster.health_at(0).peers;
    assert!(members.iter().any(|member| (member.peer, member.state) == (Some(cluster.id(3)), Presence::Missing)));
}

#[test]
fn followers_that_have_gone_are_neither_missed_nor_needed_for_a_majority() {
    let follower = Setup { follows: true, ..setup(-1, -1) };
    let mut cluster = Cluster::with(vec![setup(-1, -1), follower.clone(), follower]);
    (1..3).for_each(|number| cluster.crash(number));
    cluster.run(100);

    assert_eq!(cluster.health_at(0).problems, [""; 0]);
}

#[test]
fn a_peer_that_is_alone_ends_no_pin_by_its_own_clock() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    (0..8).for_each(|item| cluster.pin_with(item, &[], cluster.expiring_in(3_600)));
    cluster.run(5);
    (0..3).for_each(|number| cluster.crash(number));
    cluster.peers[2].clock.set_ahead(7_200);
    cluster.change(2, Peer::start);
    cluster.run(600);

    (0..2).for_each(|number| cluster.change(number, Peer::start));
    cluster.run(600);
    assert!((0..8).all(|item| cluster.stored(0, item).is_some()));

    cluster.run(2_600);
    assert!((0..8).all(|item| cluster.stored(0, item).is_none()));
}

#[test]
fn the_copies_of_a_dead_daemon_count_nowhere_and_are_replaced() {
    for repins in [false, true] {
        let cluster = Cluster::of(3, &Setup { repins, ..setup(2, 2) });
        cluster.pin_with(1, &[1, 2], PinOptions::default());
        cluster.run(5);

        cluster.peers[1].daemon.set_down(true);
        cluster.run(60);

        assert!(cluster.reports(0, "IPFS daemon of"));
        let expected = if repins { (vec![0, 2], 0) } else { (vec![1, 2], 1) };
        assert_eq!((cluster.allocated(1), cluster.health_at(0).below_minimum.pins), expected);
    }
}

#[test]
fn a_pin_leaves_a_peer_at_which_it_keeps_failing_unless_it_fails_everywhere() {
    let cluster = Cluster::of(3, &repinning(2));
    for (item, number) in [(1, 1), (2, 0), (2, 1)] {
        cluster.peers[number].daemon.world().unpinnable.insert(cid(item), "no room is left".into());
    }
    [1, 2].into_iter().for_each(|item| cluster.pin_with(item, &[0, 1], PinOptions::default()));

    cluster.run(400);

    assert_eq!([1, 2].map(|item| cluster.allocated(item)), [[0, 2], [0, 1]]);
    assert!(cluster.peers[2].daemon.holds(&cid(1)).is_some());
}

#[test]
fn a_drain_does_not_wait_for_a_new_holder_that_keeps_failing() {
    for repins in [false, true] {
        let cluster = Cluster::of(3, &Setup { repins, ..setup(1, 1) });
        // Whichever peer gets the pins first, one of them fails there.
        for (item, number) in [(1, 0), (2, 1), (3, 0), (4, 1)] {
            cluster.peers[number].daemon.world().unpinnable.insert(cid(item), "no room is left".into());
            cluster.pin_with(item, &[2], PinOptions::default());
        }
        cluster.run(5);

        let leaving = cluster.id(2);
        cluster.ask(0, move |c| async move { c.peer_remove(leaving).await }).expect("draining");
        cluster.run(90);

        assert!(cluster.is_removed(2), "repinning: {repins}");
        assert_eq!([1, 2, 3, 4].map(|item| cluster.allocated(item)), [[1], [0], [1], [0]]);
    }
}

#[test]
fn a_removal_waits_for_a_failed_pin_only_if_the_peer_has_blocks_of_it() {
    for has_blocks in [false, true] {
        let cluster = Cluster::of(3, &setup(-1, -1));
        cluster.peers.iter().for_each(|peer| drop(peer.daemon.world().unpinnable.insert(cid(1), "no room".into())));
        cluster.peers[2].daemon.world().blocks.extend(has_blocks.then(|| (cid(1), Default::default())));
        cluster.pin(0, 1);
        cluster.run(5);

        let leaving = cluster.id(2);
        cluster.ask(0, move |c| async move { c.peer_remove(leaving).await }).expect("draining");
        cluster.run(60);
        assert_eq!(cluster.is_removed(2), !has_blocks);

        cluster.peers[..2].iter().for_each(|peer| peer.daemon.world().unpinnable.clear());
        cluster.run(900);
        assert!(cluster.is_removed(2));
    }
}

#[test]
fn a_removal_waits_for_a_pin_that_the_others_have_lost_since_they_confirmed_it() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    let refuse = |number| cluster.peers[0].daemon.world().unpinnable.insert(cid(number), "no room".into());
    refuse(2);
    cluster.pin(0, 1);
    cluster.pin(0, 2);
    cluster.run(5);
    let leaving = cluster.id(1);
    cluster.ask(0, move |c| async move { c.peer_remove(leaving).await }).expect("draining");
    cluster.run(60);

    refuse(1);
    cluster.peers[0].daemon.world().pins.remove(&cid(1));
    cluster.ask(0, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");
    cluster.run(60);
    assert!(!cluster.is_removed(1));

    cluster.peers[0].daemon.world().unpinnable.clear();
    cluster.run(900);
    assert!(cluster.is_removed(1));
}

#[test]
fn a_removal_waits_for_a_member_that_searches_for_damage_since_it_confirmed_its_copies() {
    for (copies, is_member_draining) in [(-1, false), (1, false), (1, true)] {
        removal_during_a_search_for_damage(copies, is_member_draining);
    }
}

fn removal_during_a_search_for_damage(copies: i32, is_member_draining: bool) {
    let cluster = Cluster::of(2, &setup(copies, copies));
    let leaving = cluster.id(1);
    let staying = &cluster.peers[0].daemon;
    staying.world().unpinnable.insert(cid(2), "no room".into());
    cluster.pin_at(0, 1, leaving);
    cluster.pin_at(0, 2, leaving);
    cluster.run(5);
    cluster.ask(0, move |c| async move { c.peer_remove(leaving).await }).expect("draining");
    cluster.run(60);

    staying.hold_checks(cid(1), true);
    staying.report(cluster_component::component::Damage::Untraced);
    if is_member_draining {
        let member = cluster.id(0);
        cluster.ask(0, move |c| async move { c.peer_drain(member, Some(DrainOrder::Drain)).await }).expect("draining");
    }
    cluster.ask(0, |c| async move { c.unpin(&cid(2)).await }).expect("unpinned");
    cluster.run(60);
    assert!(!cluster.is_removed(1));

    staying.hold_checks(cid(1), false);
    cluster.run(900);
    assert!(cluster.is_removed(1));
}

#[test]
fn a_removal_waits_for_a_member_whose_daemon_can_be_back_before_its_next_ping() {
    let cluster = Cluster::of(3, &setup(1, 1));
    let leaving = cluster.id(1);
    cluster.peers[2].daemon.set_down(true);
    cluster.run(60);

    cluster.ask(0, move |c| async move { c.peer_remove(leaving).await }).expect("draining");
    cluster.run(60);
    assert!(!cluster.is_removed(1));

    cluster.peers[2].daemon.set_down(false);
    cluster.run(60);
    assert!(cluster.is_removed(1));
}

#[test]
fn a_drained_peer_drains_again_while_a_member_searches_for_damage() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    let drained = cluster.id(1);
    let state =
        |order| cluster.ask(1, move |c| async move { c.peer_drain(drained, order).await }).expect("progress").state;
    cluster.pin(0, 1);
    cluster.run(5);
    state(Some(DrainOrder::Drain));
    cluster.run(60);
    assert_eq!(state(None), DrainState::Drained);

    let staying = &cluster.peers[0].daemon;
    staying.hold_checks(cid(1), true);
    staying.report(cluster_component::component::Damage::Untraced);
    cluster.run(20);
    assert_eq!(state(None), DrainState::Draining);

    staying.hold_checks(cid(1), false);
    cluster.run(900);
    assert_eq!(state(None), DrainState::Drained);
}

#[test]
fn the_only_copies_of_a_stopped_peer_include_pins_that_the_others_should_have_but_lack() {
    for copies in [-1, 3] {
        let mut cluster = Cluster::of(3, &setup(copies, copies));
        for (item, number) in [(1, 0), (1, 1), (2, 0), (3, 1)] {
            cluster.peers[number].daemon.world().unpinnable.insert(cid(item), "no room is left".into());
        }
        (1..5).for_each(|item| drop(cluster.pin(0, item)));
        cluster.run(5);
        let stopped = cluster.id(2);
        let only_copies = |cluster: &Cluster| {
            cluster.ask(0, move |c| async move { c.peer_drain(stopped, None).await }).expect("progress").only_copies
        };

        cluster.crash(2);
        assert_eq!(only_copies(&cluster), 1);
        cluster.run(100);
        assert_eq!(only_copies(&cluster), 1);
        cluster.crash(1);
        assert_eq!(only_copies(&cluster), 2);
    }
}

#[test]
fn a_pin_whose_last_present_peer_never_had_it_is_critical() {
    let mut cluster = Cluster::of(3, &setup(2, 2));
    cluster.peers[1].daemon.world().unpinnable.insert(cid(1), "no room is left".into());
    cluster.pin_with(1, &[1, 2], PinOptions::default());
    cluster.run(5);

    cluster.crash(2);
    cluster.run(100);

    let health = cluster.health_at(0);
    assert_eq!(
        (health.status, health.below_minimum.pins, health.below_minimum.without_copy),
        (Condition::Critical, 1, 1)
    );
}

#[test]
fn a_burst_of_pins_and_of_repairs_is_spread_over_peers_with_nearly_equal_room() {
    let mut cluster = Cluster::of(4, &repinning(1));
    (0..4).for_each(|number| cluster.peers[number].daemon.world().repo.storage_max += number as u64 * 10);
    cluster.run(40);
    let most = |cluster: &Cluster, items: std::ops::Range<u8>| {
        (0..4).map(|number| items.clone().filter(|item| cluster.allocated(*item) == [number]).count()).max()
    };

    (0..100).for_each(|item| drop(cluster.pin(0, item)));
    assert!(most(&cluster, 0..100) < Some(35));

    (100..190).for_each(|item| cluster.pin_with(item, &[3], PinOptions::default()));
    cluster.run(5);
    cluster.crash(3);
    cluster.run(100);
    assert!(most(&cluster, 100..190) < Some(45));
}

/// Peers 0 to 2 are at one site, 3 and 4 at another.
fn two_sites() -> Cluster {
    Cluster::with(["a", "a", "a", "b", "b"].map(|region| Setup { region, ..repinning(2) }).into())
}

fn spread(cluster: &Cluster) -> usize {
    (0..8).filter(|item| matches!(cluster.allocated(*item)[..], [0..3, 3..5])).count()
}

#[test]
fn a_site_gets_its_copies_back_after_an_outage_also_if_the_others_restarted() {
    let mut cluster = two_sites();
    (0..8).for_each(|item| drop(cluster.pin(0, item)));
    cluster.run(5);
    (3..5).for_each(|number| cluster.crash(number));
    cluster.run(200);
    assert_eq!(spread(&cluster), 0);
    for number in 0..3 {
        cluster.crash(number);
        cluster.change(number, Peer::start);
    }

    (3..5).for_each(|number| cluster.change(number, Peer::start));
    cluster.run(200);

    assert_eq!((spread(&cluster), cluster.health_at(0).problems), (8, Vec::new()));
}

#[test]
fn copies_that_a_client_put_at_one_site_are_reported_and_moved_only_by_a_rebalance() {
    let cluster = two_sites();
    (0..8).for_each(|item| cluster.pin_with(item, &[0, 1], PinOptions::default()));
    cluster.run(200);
    assert!(spread(&cluster) == 0 && cluster.reports(0, "8 pins have several copies at one site"));

    let plan = cluster.ask(0, |c| c.rebalance(RebalanceOrder::Start)).expect("started");
    cluster.run(60);

    assert_eq!((plan.pins, spread(&cluster), cluster.health_at(0).problems), (8, 8, Vec::new()));
}

#[test]
fn a_rebalance_is_stopped_at_any_member_and_counts_the_moves_that_it_has_begun() {
    let mut cluster = two_sites();
    (0..8).for_each(|item| cluster.pin_with(item, &[0, 1], PinOptions::default()));
    cluster.run(200);
    cluster.ask(0, |c| c.rebalance(RebalanceOrder::Start)).expect("started");
    cluster.run(1);

    cluster.ask(1, |c| c.rebalance(RebalanceOrder::Stop)).expect("stopped");
    cluster.run(60);

    let report = cluster.ask(2, |c| c.rebalance(RebalanceOrder::Report)).expect("a report");
    assert_eq!((report.running, report.pins_done + report.pins_late, spread(&cluster)), (false, 4, 4));
    cluster.crash(0);
    assert!(cluster.ask(1, |c| c.rebalance(RebalanceOrder::Stop)).is_err(), "nothing shows that none runs");
}

#[test]
fn two_peers_with_one_daemon_are_reported_and_get_one_copy() {
    let cluster = Cluster::of(3, &repinning(2));
    cluster.pin_with(1, &[0, 1], PinOptions::default());
    let id = cluster.peers[0].daemon.world().id;
    cluster.peers[1].daemon.world().id = id;
    cluster.run(100);

    cluster.pin_with(2, &[0, 1], PinOptions::default());

    assert!(cluster.reports(0, "use one IPFS daemon"));
    assert!([1, 2].iter().all(|item| matches!(cluster.allocated(*item)[..], [_, 2])));
}

#[test]
fn a_nearly_full_peer_is_reported() {
    let cluster = Cluster::of(2, &setup(1, 1));
    cluster.peers[1].daemon.world().repo.repo_size = 9_300;

    assert!(cluster.reports(0, "is 93% full"));
}

#[test]
fn the_bridge_holds_a_pin_with_fewer_copies_until_its_holder_has_confirmed_one() {
    let cluster = Cluster::of(3, &setup(-1, -1));
    cluster.open_bridge();
    let held = || Vec::from_iter(cluster.peers.iter().flat_map(|peer| peer.consensus().held(None).expect("read")));
    cluster.peers[1].daemon.world().unpinnable.insert(cid(1), "no".into());
    cluster.pin_with(1, &[], PinOptions::default());
    cluster.run(20);

    cluster.pin_with(
        1,
        &[1],
        PinOptions { replication_factor_min: 1, replication_factor_max: 1, ..Default::default() },
    );
    cluster.run(60);
    assert_eq!((cluster.allocated(1), held()), (vec![1], vec![cid(1); 3]));

    cluster.peers[1].daemon.world().unpinnable.clear();
    cluster.run(900);
    assert_eq!(held(), []);
}
