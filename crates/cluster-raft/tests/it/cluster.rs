//! A cluster as its users see it: every peer takes changes, acknowledged changes stay, leaders die, peers come and go.

use crate::world::{Kind, World, peer};
use cluster_component::component::{Consensus, Leadership, PinsetChange};
use cluster_component::errors::ConsensusError;
use cluster_testkit::contract::{self, cid, pin};
use futures::{FutureExt, StreamExt};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) async fn pin_all(world: &World, at: usize, numbers: std::ops::Range<u64>) {
    let consensus = world.at(at);
    let orders = numbers.map(|number| {
        let consensus = consensus.clone();
        async move { consensus.log_pin(pin(number, "p")).await }
    });
    for done in futures::future::join_all(orders).await {
        done.expect("pinned");
    }
}

pub(crate) async fn has_all(world: &World, at: usize, numbers: std::ops::Range<u64>) {
    world.at(at).wait_for_sync().await.expect("in sync");
    let state = world.at(at).state();
    for number in numbers {
        assert_eq!(state.contains(&cid(number)), Ok(true), "peer {at} lost {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_peer_keeps_the_contract_with_either_state() {
    for kind in [Kind::Disk, Kind::Memory] {
        let world = World::started(1, 1, kind).await;
        contract::consensus::run(&contract::consensus::Subject { consensus: world.at(0), me: peer(1) }).await;
    }
}

#[tokio::test(start_paused = true)]
async fn any_peer_accepts_changes_and_reads_its_own_writes() {
    let mut world = World::started(2, 3, Kind::Disk).await;
    for at in 0..3u64 {
        let consensus = world.at(at as usize);
        let mut changes = consensus.changes();
        consensus.log_pin(pin(at, "p")).await.expect("pinned");
        assert_eq!(consensus.state().contains(&cid(at)), Ok(true), "a peer reads its own writes");
        assert!(matches!(changes.next().now_or_never(), Some(Some(PinsetChange::Pinned(_)))));
    }
    for at in 0..3 {
        has_all(&world, at, 0..3).await;
        assert_eq!(world.at(at).peers().await.expect("members"), (1..=3).map(peer).collect());
    }
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_share_entries_and_syncs() {
    let mut world = World::started(3, 3, Kind::Disk).await;
    let leader = world.leader().await;
    let before = world.peers[leader].store.syncs();
    pin_all(&world, (leader + 1) % 3, 0..1_000).await;
    let syncs = world.peers[leader].store.syncs() - before;
    assert!(syncs < 100, "{syncs} syncs for 1000 pins that waited together");
    has_all(&world, leader, 0..1_000).await;
    world.stop_all().await;
}

async fn until_it_has(world: &World, at: usize, number: u64) {
    let asked = Instant::now();
    while world.at(at).state().contains(&cid(number)) != Ok(true) {
        assert!(asked.elapsed() < Duration::from_millis(400), "{number} is not at peer {at}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// A follower learns at once that its change is committed, but it applies the change only after the next message from
/// the leader. The caller has to wait for that. Later changes must be sent without waiting for it.
#[tokio::test(start_paused = true)]
async fn a_follower_forwards_the_next_change_before_the_previous_one_is_applied() {
    let mut world = World::started(4, 3, Kind::Disk).await;
    let leader = world.leader().await;
    let follower = (leader + 1) % 3;
    let order = |number| {
        let consensus = world.at(follower);
        tokio::spawn(async move { consensus.log_pin(pin(number, "p")).await })
    };
    *world.lan.deaf.lock() = Some(world.peers[follower].id);

    let first = order(1);
    until_it_has(&world, leader, 1).await;
    let second = order(2);
    until_it_has(&world, leader, 2).await;
    assert!(!first.is_finished() && !second.is_finished(), "neither is applied at the follower");

    *world.lan.deaf.lock() = None;
    for (number, order) in [(1, first), (2, second)] {
        order.await.expect("no panic").expect("pinned");
        assert_eq!(world.at(follower).state().contains(&cid(number)), Ok(true), "a peer reads its own writes");
    }
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_dies_is_replaced_within_three_seconds_and_nothing_is_lost() {
    for (seed, kind) in [(10, Kind::Disk), (11, Kind::Memory), (12, Kind::Disk), (13, Kind::Memory)] {
        let mut world = World::started(seed, 3, kind).await;
        pin_all(&world, 0, 0..50).await;
        let leader = world.leader().await;
        let other = (leader + 1) % 3;

        world.crash(leader).await;
        let died = Instant::now();
        pin_all(&world, other, 50..60).await;
        assert!(died.elapsed() < Duration::from_secs(3), "writes again after {:?}", died.elapsed());

        world.start(leader).await.expect("restarted");
        for at in 0..3 {
            has_all(&world, at, 0..60).await;
        }
        world.stop_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_majority_acknowledges_nothing_and_gives_way() {
    let mut world = World::started(20, 3, Kind::Disk).await;
    let old = world.leader().await;
    let others: Vec<usize> = (0..3).filter(|at| *at != old).collect();
    world.part(&[old]);

    let refused = world.at(old).log_pin(pin(1, "alone")).await;
    assert!(matches!(&refused, Err(ConsensusError::Busy(_) | ConsensusError::NoLeader(_))), "{refused:?}");
    assert!(world.at(old).wait_for_sync().await.is_err(), "it must not serve stale reads");
    assert_eq!(world.at(old).leadership(), Leadership::Electing);
    let new = world.leader_of(&others).await;
    assert_ne!(new, old);
    pin_all(&world, others[0], 10..20).await;

    world.heal();
    assert_ne!(world.leader().await, old);
    for at in 0..3 {
        has_all(&world, at, 10..20).await;
    }
    world.stop_all().await;
}

/// Each attempt takes `network_timeout`, which is 10 s, and all of them at least `wait_for_leader_timeout`, which is 15
/// s.
#[tokio::test(start_paused = true)]
async fn a_change_is_retried_at_least_as_often_as_configured() {
    for (retries, least, most) in [(0, 15, 60), (5, 60, 120)] {
        let mut world = World::new(23, 3, Kind::Memory);
        world.config.commit_retries = retries;
        world.start_all().await;
        let leader = world.leader().await;
        world.part(&[leader]);

        let began = Instant::now();
        assert!(world.at(leader).log_pin(pin(1, "alone")).await.is_err());

        let took = began.elapsed().as_secs();
        assert!((least..most).contains(&took), "{retries} retries: {took} s");
        world.stop_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_peer_does_not_block_the_others_and_catches_up() {
    let mut world = World::started(21, 3, Kind::Memory).await;
    let leader = world.leader().await;
    let alone = (leader + 1) % 3;
    world.part(&[alone]);

    pin_all(&world, leader, 0..30).await;
    let refused = world.at(alone).log_pin(pin(99, "alone")).await;
    assert!(refused.is_err(), "nobody can have confirmed it");
    world.heal();

    for at in 0..3 {
        has_all(&world, at, 0..30).await;
    }
    assert_eq!(world.leader().await, leader, "a peer that rejoins does not depose the leader");
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn acknowledged_changes_survive_power_loss_on_all_peers() {
    for kind in [Kind::Disk, Kind::Memory] {
        let mut world = World::new(30, 3, kind);
        world.config.snapshot_threshold = 5;
        world.config.trailing_logs = 2;
        world.start_all().await;
        for round in 0..5u64 {
            for number in round * 10..round * 10 + 10 {
                world.at((number % 3) as usize).log_pin(pin(number, "p")).await.expect("pinned");
            }
            world.at(0).log_unpin(&cid(round * 10)).await.expect("unpinned");
            for at in 0..3 {
                world.crash(at).await;
            }
            world.start_all().await;
            for at in 0..3 {
                world.at(at).ready().await.expect("ready");
                let state = world.at(at).state();
                assert_eq!(state.len(), Ok((round + 1) * 9), "{kind:?}, peer {at}, round {round}");
                assert_eq!(state.contains(&cid(round * 10)), Ok(false));
            }
        }
        world.stop_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_is_far_behind_catches_up_by_snapshot() {
    for kind in [Kind::Disk, Kind::Memory] {
        let mut world = World::new(40, 3, kind);
        world.config.snapshot_threshold = 10;
        world.config.trailing_logs = 0;
        world.start_all().await;
        let leader = world.leader().await;
        let behind = (leader + 1) % 3;
        let mut changes = world.at(behind).changes();
        world.part(&[behind]);
        for number in 0..3_000 {
            world.at(leader).log_pin(pin(number, &"n".repeat(200))).await.expect("pinned");
        }
        let began = Instant::now();
        world.heal();

        has_all(&world, behind, 0..3_000).await;
        assert!(began.elapsed() < Duration::from_secs(10), "it took {:?}", began.elapsed());
        let mut told = false;
        while let Some(Some(change)) = changes.next().now_or_never() {
            told |= change == PinsetChange::Resync;
        }
        assert!(told, "{kind:?}: subscribers get a resync after a snapshot is installed");
        world.crash(behind).await;
        world.start(behind).await.expect("restarted");
        has_all(&world, behind, 0..3_000).await;
        world.stop_all().await;
    }
}

/// If one answer is lost, only that piece of the snapshot is sent again, and not the pieces that the peer has already.
#[tokio::test(start_paused = true)]
async fn only_the_unanswered_snapshot_piece_is_resent() {
    let mut world = World::new(41, 3, Kind::Disk);
    world.config.snapshot_threshold = 700;
    world.config.trailing_logs = 0;
    world.start_all().await;
    let leader = world.leader().await;
    let behind = (leader + 1) % 3;
    world.part(&[behind]);
    for number in 0..750 {
        world.at(leader).log_pin(pin(number, &"n".repeat(2_000))).await.expect("pinned");
    }
    *world.lan.lost_piece.lock() = Some(3);
    world.heal();

    has_all(&world, behind, 0..750).await;
    let sent = world.lan.pieces.lock().clone();
    let after = sent.iter().skip_while(|piece| **piece != 3).nth(1);
    assert_eq!(after, Some(&3), "the transfer did not restart: {sent:?}");
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn peers_are_added_and_removed() {
    let mut world = World::new(50, 1, Kind::Disk);
    world.config.snapshot_threshold = 10;
    world.config.trailing_logs = 0;
    world.start(0).await.expect("started");
    world.at(0).ready().await.expect("ready");
    pin_all(&world, 0, 0..500).await;
    for number in 500..520 {
        world.at(0).log_pin(pin(number, "p")).await.expect("pinned");
    }

    for number in 2..=4 {
        let new = world.stage(number).await;
        // Any member forwards the request to the leader.
        let through = usize::from(number) - 2;
        world.at(through).add_peer(peer(number)).await.expect("added");
        world.at(new).ready().await.expect("ready");
        has_all(&world, new, 0..520).await;
    }
    assert_eq!(world.at(0).peers().await.expect("members"), (1..=4).map(peer).collect());
    world.at(3).add_peer(peer(2)).await.expect("adding a member again changes nothing");

    let leader = world.leader().await;
    let id = world.peers[leader].id;
    let other = (leader + 1) % 4;
    world.at(other).remove_peer(&id).await.expect("the leader can be removed");
    let left: Vec<usize> = (0..4).filter(|at| *at != leader).collect();
    world.leader_of(&left).await;
    pin_all(&world, other, 600..610).await;
    for at in &left {
        has_all(&world, *at, 0..520).await;
        assert!(!world.at(*at).peers().await.expect("members").contains(&id));
    }
    assert!(
        !world.at(leader).peers().await.expect("members").contains(&id),
        "it knows that it is not a member any more"
    );

    // Another one has not stopped yet when it is added again.
    let leader = world.leader_of(&left).await;
    let gone = left.into_iter().find(|at| *at != leader).expect("a follower");
    let id = world.peers[gone].id;
    world.at(leader).remove_peer(&id).await.expect("removed");
    assert!(!world.at(gone).peers().await.expect("members").contains(&id));
    world.at(leader).add_peer(id).await.expect("added");
    assert!(world.at(gone).peers().await.expect("members").contains(&id), "it knows that it is a member again");
    world.stop_all().await;
}

/// While both sets of members are in force, changes need a majority of each, also of the old one.
#[tokio::test(start_paused = true)]
async fn the_next_leader_completes_an_interrupted_membership_change() {
    let mut world = World::started(51, 4, Kind::Disk).await;
    let leader = world.leader().await;
    let others: Vec<usize> = (0..4).filter(|at| *at != leader).collect();
    let (gone, left) = (world.peers[others[0]].id, &others[1..]);
    world.lan.half_change.force(world.peers[leader].id);

    let consensus = world.at(leader);
    let removal = tokio::spawn(async move { consensus.remove_peer(&gone).await });
    world.lan.half_change.is_made().await;
    removal.abort();
    world.crash(leader).await;

    let died = Instant::now();
    for at in left {
        while world.at(*at).peers().await.expect("members").contains(&gone) {
            assert!(died.elapsed() < Duration::from_secs(60), "both sets are still in force at peer {at}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    pin_all(&world, left[0], 0..10).await;
    world.stop_all().await;
}

/// A large pinset takes longer to arrive than the timeout for a leader. So a new peer waits as long as something
/// arrives, and gives up only if nothing does.
#[tokio::test(start_paused = true)]
async fn a_new_peer_waits_only_while_the_pinset_is_arriving() {
    let mut world = World::new(59, 1, Kind::Disk);
    world.config.snapshot_threshold = 700;
    world.config.trailing_logs = 0;
    world.config.wait_for_leader_timeout = cluster_types::GoDuration::from_secs(2);
    world.start(0).await.expect("started");
    world.at(0).ready().await.expect("ready");
    for number in 0..750 {
        world.at(0).log_pin(pin(number, &"n".repeat(2_000))).await.expect("pinned");
    }
    *world.lan.piece_travels.lock() = Duration::from_millis(1_500);

    let began = Instant::now();
    let new = world.stage(2).await;
    let (old, joining) = (world.at(0), world.at(new));
    let (admitted, ready) = tokio::join!(old.add_peer(peer(2)), joining.ready());
    admitted.expect("added");
    ready.expect("ready");
    assert!(began.elapsed() > Duration::from_secs(4), "it took only {:?}", began.elapsed());
    has_all(&world, new, 0..750).await;

    let alone = world.stage(3).await;
    let refused = world.at(alone).ready().await;
    assert!(matches!(refused, Err(ConsensusError::NoLeader(_))), "{refused:?}");
    world.stop_all().await;
}

/// A restarted peer remembers the leader from before. That one may be dead by now.
#[tokio::test(start_paused = true)]
async fn a_peer_that_starts_while_the_leader_it_knew_is_dead_waits_for_another() {
    let mut world = World::started(58, 3, Kind::Disk).await;
    pin_all(&world, 0, 0..10).await;
    let leader = world.leader().await;
    let other = (leader + 1) % 3;
    world.crash(other).await;
    world.crash(leader).await;

    world.start(other).await.expect("restarted");
    world.at(other).ready().await.expect("ready, with another leader");
    has_all(&world, other, 0..10).await;
    let left = (leader + 2) % 3;
    world.at(other).remove_peer(&world.peers[leader].id).await.expect("the dead one is removed");
    assert_eq!(world.at(left).peers().await.expect("members").len(), 2);
    world.stop_all().await;
}

/// A peer that knows no leader asks its bootstrap peers. These need not be the leader.
#[tokio::test(start_paused = true)]
async fn a_peer_asks_to_be_added_by_itself() {
    let mut world = World::started(57, 3, Kind::Memory).await;
    pin_all(&world, 0, 0..20).await;
    let new = world.stage(4).await;
    world.at(new).add_peer(peer(4)).await.expect("added");
    world.at(new).ready().await.expect("ready");
    has_all(&world, new, 0..20).await;
    assert_eq!(world.at(0).peers().await.expect("members"), (1..=4).map(peer).collect());
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn adding_an_unreachable_peer_does_no_harm() {
    let mut world = World::started(51, 1, Kind::Disk).await;
    let refused = world.at(0).add_peer(peer(9)).await;
    assert!(matches!(&refused, Err(ConsensusError::Busy(text)) if text.contains("cannot be reached")), "{refused:?}");

    assert_eq!(world.at(0).peers().await.expect("members"), [peer(1)].into());
    pin_all(&world, 0, 0..10).await;
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_falls_silent_while_it_is_added_gets_no_vote() {
    let mut world = World::new(52, 1, Kind::Disk);
    world.config.snapshot_threshold = 10;
    world.config.trailing_logs = 0;
    world.start(0).await.expect("started");
    world.at(0).ready().await.expect("ready");
    for number in 0..300 {
        world.at(0).log_pin(pin(number, "p")).await.expect("pinned");
    }
    let new = world.stage(2).await;
    let leader = world.at(0);
    let adding = tokio::spawn(async move { leader.add_peer(peer(2)).await });
    tokio::time::sleep(Duration::from_millis(3)).await;
    world.part(&[new]);

    let refused = adding.await.expect("no panic");
    assert!(refused.is_err(), "{refused:?}");
    pin_all(&world, 0, 400..410).await;
    assert_eq!(world.at(0).peers().await.expect("members"), [peer(1)].into());
    world.stop_all().await;
}

/// A new peer is restarted at any moment while it is added, and asks again.
#[tokio::test(start_paused = true)]
async fn an_interrupted_join_resumes_with_the_existing_state() {
    for millis in [0, 1, 2, 3, 4, 6, 10, 20, 50, 100, 200] {
        let mut world = World::new(53, 1, Kind::Disk);
        world.config.snapshot_threshold = 10;
        world.config.trailing_logs = 0;
        world.start(0).await.expect("started");
        world.at(0).ready().await.expect("ready");
        for number in 0..50 {
            world.at(0).log_pin(pin(number, "p")).await.expect("pinned");
        }
        let new = world.stage(2).await;
        let leader = world.at(0);
        let adding = tokio::spawn(async move { leader.add_peer(peer(2)).await });
        tokio::time::sleep(Duration::from_millis(millis)).await;
        world.crash(new).await;
        let _either = adding.await;

        world.start_as(new, vec![peer(1)]).await.expect("restarted");
        world.at(new).add_peer(peer(2)).await.expect("added");
        world.at(new).ready().await.expect("ready");

        has_all(&world, new, 0..50).await;
        assert_eq!(world.at(0).peers().await.expect("members"), [peer(1), peer(2)].into(), "after {millis} ms");
        world.stop_all().await;
    }
}

/// The other member needs this peer's vote to become the leader, and only a leader adds peers. They must not deadlock.
#[tokio::test(start_paused = true)]
async fn the_leader_of_two_peers_rejoins_after_losing_its_state() {
    let mut world = World::started(55, 2, Kind::Disk).await;
    pin_all(&world, 0, 0..20).await;
    let lost = world.leader().await;
    let (id, other) = (world.peers[lost].id, world.peers[1 - lost].id);
    world.lose(lost).await;
    tokio::time::sleep(Duration::from_secs(30)).await;

    world.start_as(lost, vec![other]).await.expect("restarted");
    world.at(lost).add_peer(id).await.expect("added");
    world.at(lost).ready().await.expect("ready");

    has_all(&world, lost, 0..20).await;
    world.stop_all().await;
}

/// It left, and was killed before it had removed its state.
#[tokio::test(start_paused = true)]
async fn a_former_member_rejoins_with_its_existing_state() {
    let mut world = World::started(54, 3, Kind::Disk).await;
    pin_all(&world, 0, 0..50).await;
    let leader = world.leader().await;
    let (gone, id) = ((leader + 1) % 3, world.peers[(leader + 1) % 3].id);
    world.at(leader).remove_peer(&id).await.expect("removed");
    world.crash(gone).await;
    pin_all(&world, leader, 50..60).await;

    world.start_as(gone, vec![world.peers[leader].id]).await.expect("restarted");
    world.at(gone).add_peer(id).await.expect("added");
    world.at(gone).ready().await.expect("ready");

    has_all(&world, gone, 0..60).await;
    world.stop_all().await;
}

/// The peer was once started alone, before its configuration listed the others. So it has a cluster of its own.
#[tokio::test(start_paused = true)]
async fn a_peer_ignores_another_cluster_that_lists_it_as_a_member() {
    let mut world = World::new(59, 3, Kind::Disk);
    let members = std::mem::take(&mut world.config.init_peerset);
    world.start(0).await.expect("started");
    world.at(0).ready().await.expect("a cluster of its own");
    pin_all(&world, 0, 0..20).await;
    world.stop(0).await;
    world.config.init_peerset = members;
    for at in [1, 2, 0] {
        world.start(at).await.expect("started");
    }
    world.leader_of(&[1, 2]).await;
    for number in 100..120 {
        let began = Instant::now();
        while world.at(1).log_pin(pin(number, "p")).await.is_err() {
            assert!(began.elapsed() < Duration::from_secs(60), "two of three are a majority");
        }
    }

    world.at(0).ready().await.expect("its cluster is unaffected");
    has_all(&world, 0, 0..20).await;
    assert_eq!(world.at(0).state().len(), Ok(20));
    pin_all(&world, 0, 20..25).await;
    world.stop(0).await;
    world.start(0).await.expect("restarted");
    world.at(0).ready().await.expect("ready");
    has_all(&world, 0, 0..25).await;
    assert_eq!(world.at(0).state().len(), Ok(25));
    world.stop_all().await;
}

/// The two remaining peers become candidates at the same moment, again and again. One of them must soon become the
/// leader.
#[tokio::test(start_paused = true)]
async fn sim_a_vote_that_is_split_is_decided_soon_and_nothing_is_lost() {
    let (mut split, mut rounds) = (0, 0);
    for seed in 0..10 {
        let mut world = World::started(70 + seed, 3, Kind::Disk).await;
        pin_all(&world, 0, 0..10).await;
        for round in 1..=3 {
            let leader = world.leader().await;
            let left: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
            world.lan.split.force();
            world.crash(leader).await;
            rounds += 1;
            split += u32::from(world.lan.split.happens_within(Duration::from_secs(10)).await);

            let began = Instant::now();
            pin_all(&world, left[0], round * 10..round * 10 + 10).await;
            assert!(began.elapsed() < Duration::from_secs(5), "seed {seed}: decided after {:?}", began.elapsed());
            world.start(leader).await.expect("restarted");
            for at in 0..3 {
                has_all(&world, at, 0..round * 10 + 10).await;
            }
        }
        world.stop_all().await;
    }
    assert!(split * 2 > rounds, "only {split} of {rounds} votes were split");
}

#[tokio::test(start_paused = true)]
async fn a_peer_of_another_cluster_is_not_added() {
    let mut world = World::started(53, 1, Kind::Disk).await;
    world.config.init_peerset.clear();
    world.peers.push(crate::world::Peer::new(9));
    world.start(1).await.expect("started");
    world.at(1).ready().await.expect("a cluster of its own");
    world.at(1).log_pin(pin(5, "theirs")).await.expect("pinned");

    let refused = world.at(0).add_peer(peer(9)).await;
    assert!(matches!(&refused, Err(ConsensusError::Busy(text)) if text.contains("another cluster")), "{refused:?}");
    assert_eq!(world.at(1).state().contains(&cid(5)), Ok(true), "nothing of it was lost");
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn the_last_member_cannot_be_removed() {
    let mut world = World::started(54, 1, Kind::Disk).await;
    assert!(matches!(world.at(0).remove_peer(&peer(1)).await, Err(ConsensusError::Busy(_))));
    pin_all(&world, 0, 0..3).await;
    world.stop_all().await;
}

/// Without a majority, no call can hang: the error says which members must run.
#[tokio::test(start_paused = true)]
async fn a_start_without_a_majority_ends_in_a_clear_error() {
    let mut world = World::started(55, 3, Kind::Disk).await;
    world.stop_all().await;
    world.start(0).await.expect("started");

    let began = Instant::now();
    let error = world.at(0).ready().await.expect_err("nobody else runs");
    assert!(began.elapsed() < Duration::from_secs(20));
    let text = error.to_string();
    assert!(text.contains("2 of the members") && text.contains(&peer(2).to_string()), "{text}");
    assert!(world.at(0).log_pin(pin(1, "p")).await.is_err());
    world.stop_all().await;
}

/// The log of a peer that was removed while it was down still lists it as a member. The advice in the error must not
/// lead to a second cluster.
#[tokio::test(start_paused = true)]
async fn a_peer_that_was_removed_while_down_reports_it() {
    for count in [2, 3] {
        let mut world = World::started(61, count, Kind::Disk).await;
        pin_all(&world, 0, 0..10).await;
        let leader = world.leader().await;
        let out = (leader + 1) % world.peers.len();
        let gone = world.peers[out].id;
        if count == 2 {
            // In a cluster of two, the remaining member cannot change anything alone, so both must run.
            world.at(leader).remove_peer(&gone).await.expect("removed");
            world.stop(out).await;
        } else {
            world.stop(out).await;
            world.at(leader).remove_peer(&gone).await.expect("removed");
        }

        world.start(out).await.expect("restarted");
        let began = Instant::now();
        let error = world.at(out).ready().await.expect_err("it is not a member").to_string();
        assert!(error.contains("no longer a member of its cluster") && error.contains("--bootstrap"), "{error}");
        assert!(!error.contains("--alone"), "{error}");
        assert!(began.elapsed() < Duration::from_secs(20), "after {:?}", began.elapsed());
        pin_all(&world, leader, 10..20).await;
        world.stop_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_was_removed_while_cut_off_reports_it() {
    let mut world = World::started(62, 3, Kind::Disk).await;
    let leader = world.leader().await;
    let out = (leader + 1) % 3;
    world.part(&[out]);
    world.at(leader).remove_peer(&world.peers[out].id).await.expect("removed");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(world.at(out).missed_removal(), None);

    world.heal();
    tokio::time::sleep(Duration::from_secs(60)).await;

    assert!(world.at(out).missed_removal().is_some_and(|advice| advice.contains("--bootstrap")));
    assert_eq!(world.at(leader).missed_removal(), None);
    world.stop_all().await;
}

/// The peers cannot know yet whether the missing one is in a cluster that they were members of.
#[tokio::test(start_paused = true)]
async fn a_new_cluster_waits_for_initial_members_and_reports_the_missing_ones() {
    let mut world = World::new(60, 3, Kind::Disk);
    for at in [0, 1] {
        world.start(at).await.expect("started");
    }
    let error = world.at(0).ready().await.expect_err("the third does not run").to_string();
    assert!(error.contains("not in a cluster") && error.contains(&peer(3).to_string()), "{error}");
    assert!(!error.contains(&peer(2).to_string()), "{error}");

    world.start(2).await.expect("started");
    for at in 0..3 {
        world.at(at).ready().await.expect("ready");
    }
    pin_all(&world, 1, 0..10).await;
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_answer_to_a_snapshot_is_lost_has_a_leader_within_a_minute() {
    let mut world = World::new(1, 3, Kind::Disk);
    (world.config.snapshot_threshold, world.config.trailing_logs) = (4, 1);
    world.start_all().await;
    world.at(2).ready().await.expect("ready");
    world.stop(2).await;
    for number in 0..30 {
        world.at(0).log_pin(pin(number, "p")).await.expect("pinned");
    }
    tokio::time::sleep(Duration::from_secs(10)).await;

    *world.lan.lost_install.lock() = Some(peer(3));
    world.start(2).await.expect("started");
    tokio::time::sleep(Duration::from_secs(10)).await;

    assert_eq!(*world.lan.lost_install.lock(), None, "the answer was lost");
    world.leader().await;
}
