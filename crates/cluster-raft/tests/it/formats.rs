//! Requests and records in the log, in snapshots and in backups, and members that cannot read them.

use crate::offline::state_of;
use crate::world::{Kind, World, peer};
use cluster_component::component::Consensus;
use cluster_raft::offline::{self, Pinset};
use cluster_testkit::contract::{cid, pin};
use cluster_types::store::Datastore;
use cluster_types::{Edit, Owner, StateEntry};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

fn request(number: u64) -> Edit {
    Edit::Request(Owner::user("ann"), pin(number, "hers"))
}

fn record() -> Edit {
    Edit::Record("key".into(), Some(vec![1]))
}

async fn owners(world: &World, at: usize, number: u64) -> Vec<Owner> {
    world.at(at).wait_for_sync().await.expect("in sync");
    world.at(at).state().requests(&cid(number)).expect("read").by_owner.into_keys().collect()
}

#[tokio::test(start_paused = true)]
async fn a_cluster_logs_whole_pins_until_its_last_member_is_upgraded() {
    let mut world = World::new(1, 3, Kind::Disk);
    *world.lan.outdated.lock() = Some(peer(3));
    // It starts late, because as the leader it would not see itself as outdated.
    for at in 0..3 {
        let store: Arc<dyn Datastore> = world.peers[at].store.clone();
        let (members, mut pins) = ((1..=3).map(peer).collect(), [Ok(pin(9, "old"))].into_iter());
        offline::import(&store, &state_of(&store, Kind::Disk), &members, &mut pins).expect("imported");
        world.start(at).await.expect("started");
        sleep(Duration::from_secs(10)).await;
    }

    world.at(0).log_edits(vec![request(1)]).await.expect("logged");
    assert_eq!(owners(&world, 2, 1).await, [Owner::SHARED]);
    assert!(world.at(0).log_edits(vec![record()]).await.is_err_and(|error| error.to_string().contains("upgrade")));

    *world.lan.outdated.lock() = None;
    sleep(Duration::from_secs(5)).await;
    world.stop(2).await;
    world.at(0).log_edits(vec![request(2), record()]).await.expect("logged");
    assert_eq!(owners(&world, 1, 2).await, [Owner::user("ann")]);

    *world.lan.outdated.lock() = Some(peer(4));
    world.stage(4).await;
    assert!(world.at(0).add_peer(peer(4)).await.is_err_and(|error| error.to_string().contains("upgrade it")));
}

#[tokio::test(start_paused = true)]
async fn requests_and_records_reach_only_members_that_read_them_and_are_in_backups() {
    for (kind, by_snapshot) in [(Kind::Disk, false), (Kind::Disk, true), (Kind::Memory, true)] {
        let mut world = World::new(2, 3, kind);
        if by_snapshot {
            (world.config.snapshot_threshold, world.config.trailing_logs) = (4, 1);
        }
        world.start_all().await;
        sleep(Duration::from_secs(10)).await;
        world.stop(2).await;
        for number in 0..30 {
            world.at(0).log_edits(vec![request(number), record()]).await.expect("logged");
        }
        sleep(Duration::from_secs(10)).await;

        *world.lan.outdated.lock() = Some(peer(3));
        world.start(2).await.expect("started");
        sleep(Duration::from_secs(10)).await;
        assert_eq!(world.at(2).state().len(), Ok(0));
        *world.lan.outdated.lock() = None;
        assert_eq!(owners(&world, 2, 0).await, [Owner::user("ann")]);
        assert_eq!(!world.lan.pieces.lock().is_empty(), by_snapshot);

        world.crash(2).await;
        let (store, folder): (Arc<dyn Datastore>, _) = (world.peers[2].store.clone(), tempfile::tempdir().unwrap());
        let pinset = Pinset::with_whole_log(&store, &state_of(&store, kind)).expect("read");
        let backup = std::fs::read_to_string(offline::backup(&pinset, folder.path(), 1).unwrap().unwrap()).unwrap();
        let (first, pins) = backup.split_once('\n').expect("lines");
        assert_eq!(StateEntry::record_from_json(first.as_bytes()), Some(StateEntry::Record("key".into(), vec![1])));
        assert_eq!(pins.matches("user:ann").count(), 30);
        world.stop_all().await;
    }
}
