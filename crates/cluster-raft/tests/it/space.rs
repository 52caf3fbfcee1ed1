//! The disk that the log and the snapshots take.

use crate::world::{Kind, World};
use cluster_component::component::Consensus;
use cluster_testkit::contract::{cid, pin};
use cluster_types::store::{DatastoreReadExt, Table};
use std::ops::Bound;
use std::time::Duration;

/// Changes one pin with 10 MB of entries, far fewer than `snapshot_threshold`. Returns its last name.
async fn fill_the_log(world: &World, at: usize) -> String {
    let name = |round: u64| round.to_string().repeat(50_000);
    for round in 1_000..1_050 {
        world.at(at).log_pin(pin(1, &name(round))).await.expect("pinned");
    }
    name(1_049)
}

/// Whether the log has less than half of that, a few seconds from now.
async fn is_trimmed(world: &World, at: usize) -> bool {
    tokio::time::sleep(Duration::from_secs(5)).await;
    let rows = world.peers[at].store.page(Table::RaftLog, Bound::Unbounded, 1_000).expect("rows");
    rows.iter().map(|(_, entry)| entry.len()).sum::<usize>() < 5_000_000
}

#[tokio::test(start_paused = true)]
async fn a_log_of_few_large_entries_is_trimmed_and_no_change_is_lost() {
    let mut world = World::started(120, 1, Kind::Memory).await;
    world.at(0).log_pin(pin(0, "first")).await.expect("pinned");
    let last = fill_the_log(&world, 0).await;
    world.crash(0).await;
    world.start(0).await.expect("restarted");

    assert!(is_trimmed(&world, 0).await);

    world.stop(0).await;
    world.start(0).await.expect("restarted");
    world.at(0).ready().await.expect("ready");
    let names = [0, 1].map(|number| world.at(0).state().get(&cid(number)).expect("read").expect("a pin").options.name);
    assert!(names == ["first", &last]);
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_keeps_large_entries_until_an_absent_member_has_them() {
    let mut world = World::started(121, 3, Kind::Disk).await;
    let leader = world.leader().await;
    let (absent, other) = ((leader + 1) % 3, (leader + 2) % 3);
    world.part(&[absent]);
    fill_the_log(&world, leader).await;
    assert_eq!([is_trimmed(&world, leader).await, is_trimmed(&world, other).await], [false, true]);

    world.heal();
    world.at(absent).wait_for_sync().await.expect("in sync");

    assert!(is_trimmed(&world, leader).await);
    assert_eq!(*world.lan.pieces.lock(), [0; 0], "no snapshot was sent");
    world.stop_all().await;
}
