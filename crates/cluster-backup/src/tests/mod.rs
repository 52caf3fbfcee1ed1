//! Runs the jobs against a store in memory whose requests take simulated time, so that jobs can be interrupted at each
//! request, and can overlap in many ways.

mod damage;
mod faulty;
mod history;
mod model;
mod nodes;
mod orders;
mod overlaps;
mod world;

use self::world::{World, block, pin};
use crate::{index, pack};
use cluster_types::backup::BackupState;
use cluster_types::{Cid, Pin};

#[tokio::test(start_paused = true)]
async fn each_block_is_stored_once_and_an_unchanged_cluster_is_not_read_again() {
    let world = World::with(&[1, 2, 3]);
    let first = world.create(1).await.unwrap();
    let packs = world.names(pack::FOLDER).await;
    let reads = world.reads.get();

    let second = world.create(1).await.unwrap();

    assert_eq!(first.uploaded_bytes, world.blocks.borrow().values().map(|data| data.len() as u64).sum::<u64>());
    assert_eq!((second.state, second.pins, second.uploaded_bytes), (BackupState::Complete, 3, 0));
    assert_eq!((world.names(pack::FOLDER).await, world.reads.get()), (packs, reads));
    assert_eq!(world.read_back().await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_lacks_a_block_is_incomplete_and_replaces_no_complete_one() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    world.set(&[2, 3]);
    world.blocks.borrow_mut().remove(&block(2, 0).0);

    let backup = world.create(1).await.unwrap();
    world.prune(1).await.unwrap();

    assert_eq!((backup.state, backup.pins, backup.pins_incomplete), (BackupState::Incomplete, 2, 1));
    assert_eq!(world.verify().await, (vec![], vec![BackupState::Complete, BackupState::Incomplete]));
}

#[tokio::test(start_paused = true)]
async fn a_direct_pin_does_not_stand_for_the_blocks_below_it() {
    let world = World::with(&[1]);
    *world.pins.borrow_mut() = vec![Pin { max_depth: 0, ..pin(1) }];
    let direct = world.create(1).await.unwrap();
    world.set(&[1]);

    let recursive = world.create(1).await.unwrap();

    assert_eq!(direct.uploaded_bytes, world.blocks.borrow()[&pin(1).cid].len() as u64);
    assert!(recursive.uploaded_bytes > 0);
    assert_eq!(world.read_back().await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_root_without_a_list_makes_a_backup_incomplete() {
    let world = World::with(&[1]);
    *world.pins.borrow_mut() = vec![Pin { kind: cluster_types::PinType::Meta, max_depth: 0, ..pin(1) }];

    assert_eq!(world.create(1).await.unwrap().state, BackupState::Incomplete);
}

#[tokio::test(start_paused = true)]
async fn a_dag_that_repeats_its_nodes_is_walked_once() {
    let world = World::with(&[]);
    let mut top = *Cid::from_bytes(&[1, 0x55, 0, 1, 7]).unwrap();
    for _ in 0..100 {
        let node = dag::shard::node(&[top, top]);
        world.blocks.borrow_mut().insert(Cid(node.cid), node.data);
        top = node.cid;
    }
    world.pins.borrow_mut().push(Pin::new(Cid(top), Default::default()));

    assert_eq!(world.create(1).await.unwrap().state, BackupState::Complete);
    assert_eq!(world.reads.get(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_prune_frees_the_space_of_old_content_and_leaves_foreign_objects() {
    let world = World::with(&[1, 2, 3, 4, 5, 6]);
    let fresh = World::with(&[6]);
    world.create(1).await.unwrap();
    world.set(&[6]);
    world.create(1).await.unwrap();
    let foreign = ["packs/mine.car", "index/mine.idx", "backups/mine/pins-1.json", "retired/mine"];
    for name in foreign {
        world.bucket(0).put(name, "mine").await.unwrap();
    }

    world.prune(1).await.unwrap();

    for name in foreign {
        assert!(world.bucket(0).get(name).await.unwrap().is_some());
        world.bucket(0).delete(name).await.unwrap();
    }
    fresh.create(1).await.unwrap();
    assert!(world.stored_bytes().await <= 2 * fresh.stored_bytes().await);
    assert_eq!(world.names(index::FOLDER).await.len(), world.names(pack::FOLDER).await.len());
    assert_eq!((world.read_back().await, world.names("retired").await), (1, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_backup_has_one_version_of_a_pin_whenever_that_is_replaced_and_collected() {
    for millis in (1..120).step_by(10) {
        let world = World::with(&[1]);
        let replace = async {
            tokio::time::sleep(std::time::Duration::from_millis(millis)).await;
            world.blocks.borrow_mut().clear();
            world.set(&[2]);
        };

        let backup = futures::join!(world.create(10), replace).0.unwrap();

        assert_eq!((backup.state, backup.pins), (BackupState::Complete, 1), "after {millis} ms");
        assert_eq!(world.verify().await, (vec![], vec![BackupState::Complete]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_has_the_last_version_with_content_however_many_have_replaced_it() {
    let world = World::with(&[1]);
    let [first, second] = world::AWAITED.map(pin);
    let now = Default::default();
    for (new, old) in [(&first, pin(1)), (&second, first.clone())] {
        world.records.borrow_mut().extend(crate::versions::record(&Pin { reference: Some(new.cid), ..old }, now));
    }
    *world.pins.borrow_mut() = vec![second];

    let backup = world.create(1).await.unwrap();

    assert_eq!(backup.state, BackupState::Complete);
    assert_eq!(backup.uploaded_bytes, world.blocks.borrow().values().map(|data| data.len() as u64).sum::<u64>());
}
