//! Clusters with the same secret reach each other, and must not mix.

use crate::cluster::{has_all, pin_all};
use crate::offline::state_of;
use crate::world::{Kind, World, peer};
use cluster_component::component::Consensus;
use cluster_component::errors::ConsensusError;
use cluster_raft::ClusterId;
use cluster_raft::offline::Pinset;
use cluster_testkit::contract::pin;
use cluster_types::store::Datastore;
use std::sync::Arc;
use std::time::Duration;

/// The identities that the peers have stored, which are not running.
pub(crate) fn identities(world: &World, kind: Kind) -> Vec<Option<ClusterId>> {
    let of = |peer: &crate::world::Peer| {
        let store: Arc<dyn Datastore> = peer.store.clone();
        Pinset::with_whole_log(&store, &state_of(&store, kind)).expect("caught up").cluster().id
    };
    world.peers.iter().map(of).collect()
}

/// Its founders know nothing of each other's random numbers, one member joins by a snapshot, and all lose power.
#[tokio::test(start_paused = true)]
async fn all_members_have_the_identity_of_their_cluster_and_no_other_cluster_has_it() {
    let mut seen = Vec::new();
    for (seed, kind) in [(100, Kind::Disk), (101, Kind::Memory), (102, Kind::Disk)] {
        let mut world = World::new(seed, 3, kind);
        world.config.snapshot_threshold = 10;
        world.config.trailing_logs = 0;
        world.start_all().await;
        for number in 0..30 {
            world.at(1).log_pin(pin(number, "p")).await.expect("pinned");
        }
        let new = world.stage(4).await;
        world.at(0).add_peer(peer(4)).await.expect("added");
        world.at(new).ready().await.expect("ready");
        for at in 0..4 {
            world.crash(at).await;
        }
        for at in 0..4 {
            world.start(at).await.expect("restarted");
        }
        for at in 0..4 {
            has_all(&world, at, 0..30).await;
        }
        world.stop_all().await;

        let identities = identities(&world, kind);
        assert!(identities[0].is_some(), "{kind:?}");
        assert!(identities.iter().all(|identity| *identity == identities[0]), "{kind:?}: {identities:?}");
        assert!(!seen.contains(&identities[0]), "{kind:?}: another cluster has it too");
        seen.push(identities[0]);
    }
}

/// Somebody removed the state of a member, and started it without `--bootstrap`. Its former leader still sends it
/// entries, and could take over the new cluster.
#[tokio::test(start_paused = true)]
async fn a_member_that_founded_another_cluster_is_not_taken_back_and_neither_cluster_is_disturbed() {
    let mut world = World::new(101, 3, Kind::Disk);
    world.config.snapshot_threshold = 10;
    world.config.trailing_logs = 0;
    world.start_all().await;
    let leader = world.leader().await;
    // These entries are no longer in the log, so the leader sends a snapshot to a member that lacks them.
    for number in 0..50 {
        world.at(leader).log_pin(pin(number, "p")).await.expect("pinned");
    }
    let (gone, id) = ((leader + 1) % 3, world.peers[(leader + 1) % 3].id);
    world.part(&[gone]);
    world.lose(gone).await;
    world.config.init_peerset.clear();
    world.start(gone).await.expect("started");
    world.at(gone).ready().await.expect("a cluster of its own");
    let new = world.stage(4).await;
    world.at(gone).add_peer(peer(4)).await.expect("added");
    world.at(new).ready().await.expect("ready");
    pin_all(&world, new, 100..110).await;
    let led = world.at(gone).leadership();
    world.heal();

    for round in 0..30 {
        pin_all(&world, leader, 50 + round..51 + round).await;
        pin_all(&world, new, 110 + round..111 + round).await;
        assert_eq!((world.at(gone).leadership(), world.at(new).leadership()), (led, led));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let refused = world.at(leader).add_peer(id).await;
    assert!(matches!(&refused, Err(ConsensusError::Busy(text)) if text.contains("another cluster")), "{refused:?}");
    world.at(leader).remove_peer(&id).await.expect("removed from the old cluster");

    assert_eq!(world.at(gone).peers().await.expect("members"), [id, peer(4)].into(), "still in the new cluster");
    for (at, numbers) in [(leader, 0..80), ((leader + 2) % 3, 0..80), (gone, 100..140), (new, 100..140)] {
        let count = numbers.end - numbers.start;
        has_all(&world, at, numbers).await;
        assert_eq!(world.at(at).state().len(), Ok(count), "peer {at}");
    }
    world.stop_all().await;
}

/// The others still treat it as the leader. It must not commit their changes in its new cluster.
#[tokio::test(start_paused = true)]
async fn a_leader_that_founded_another_cluster_acknowledges_nothing_for_the_others() {
    let mut world = World::started(102, 3, Kind::Disk).await;
    let leader = world.leader().await;
    let other = (leader + 1) % 3;
    world.lose(leader).await;
    world.config.init_peerset.clear();
    world.start(leader).await.expect("started");
    world.at(leader).ready().await.expect("a cluster of its own");

    for number in 0..10 {
        world.at(other).log_pin(pin(number, "p")).await.expect("pinned");
    }

    has_all(&world, (leader + 2) % 3, 0..10).await;
    assert_eq!(world.at(leader).state().is_empty(), Ok(true));
    world.stop_all().await;
}
