//! The keys and the mutable file systems of single peers.

use super::world::{World, block, blocks_of, pin};
use crate::manifest::{self, NODES};
use crate::nodes::{self, SavedNode};
use cluster_component::ipfs_node::ExportedKey;
use cluster_types::backup::{BackupState, NodeState};
use cluster_types::{Cid, PeerId};
use std::time::Duration;

const EMPTY: NodeState = NodeState { files: Ok(None), keys: Ok(None), key_count: 0 };

/// Gives a peer this file as its file system, and one key.
fn fill(world: &World, peer: PeerId, file: u8) {
    world.blocks.borrow_mut().extend(blocks_of(file));
    let keys = vec![ExportedKey { name: "site".into(), key: "secret".into(), record: None }];
    let keys = Ok(world.key.as_ref().map(|key| nodes::seal(key, keys)));
    world.nodes.borrow_mut().insert(peer, Some(NodeState { files: Ok(Some(pin(file).cid)), keys, key_count: 1 }));
}

async fn latest(world: &World, peer: PeerId) -> SavedNode {
    let bucket = world.bucket(0);
    let backup = manifest::list(&bucket).await.unwrap().pop().unwrap();
    let mut entries = Vec::new();
    for file in backup.files(NODES) {
        entries.extend(backup.read(&bucket, file).await.unwrap());
    }
    nodes::parse(entries).remove(&peer).unwrap_or_default()
}

/// Makes a backup that replaces all others. Returns the root and the number of keys that it has of a peer.
async fn rotate(world: &World, peer: PeerId) -> (Option<Cid>, usize) {
    assert_eq!(world.create(1).await.unwrap().state, BackupState::Complete);
    world.prune(1).await.unwrap();
    assert_eq!(world.read_back().await, 1);
    let node = latest(world, peer).await;
    (node.files, node.keys.len())
}

#[tokio::test(start_paused = true)]
async fn what_a_peer_does_not_give_stays_in_the_backups_until_another_has_restored_it() {
    let world = World::with(&[1]).encrypted();
    let peer = PeerId::random();
    fill(&world, peer, 2);
    let saved = (Some(pin(2).cid), 1);
    assert_eq!(rotate(&world, peer).await, saved);

    for state in [None, Some(EMPTY)] {
        world.nodes.borrow_mut().insert(peer, state);
        assert_eq!(rotate(&world, peer).await, saved);
    }
    world.nodes.borrow_mut().clear();
    world.take_over().await.unwrap();
    assert_eq!(rotate(&world, peer).await, saved);

    world.history().set_restored_node(peer, latest(&world, peer).await.digest()).await.unwrap();
    assert_eq!(rotate(&world, peer).await, (None, 0));
}

#[tokio::test(start_paused = true)]
async fn keys_that_were_removed_are_not_carried_over() {
    let world = World::with(&[1]).encrypted();
    let peer = PeerId::random();
    fill(&world, peer, 2);
    rotate(&world, peer).await;

    world.nodes.borrow_mut().insert(peer, Some(NodeState { keys: Ok(Some(String::new())), ..EMPTY }));

    assert_eq!(rotate(&world, peer).await, (Some(pin(2).cid), 0));
}

#[tokio::test(start_paused = true)]
async fn health_reports_keys_that_a_member_cannot_give() {
    let world = World::with(&[1]).encrypted();
    let peer = PeerId::random();
    world.nodes.borrow_mut().insert(peer, Some(NodeState { keys: Err("no key file".into()), ..EMPTY }));
    world.create(1).await.unwrap();
    assert_eq!(
        world.problems().await,
        [format!("the last backup lacks the current keys of the peer {peer}: no key file")]
    );

    fill(&world, peer, 2);
    world.create(1).await.unwrap();

    assert_eq!(world.problems().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_file_system_that_lacks_a_block_makes_a_backup_incomplete() {
    let world = World::with(&[1]);
    fill(&world, PeerId::random(), 2);
    world.blocks.borrow_mut().remove(&block(2, 0).0);

    world.create(1).await.unwrap();
    world.prune(1).await.unwrap();

    assert_eq!(world.verify().await, (vec![], vec![BackupState::Incomplete]));
}

#[tokio::test(start_paused = true)]
async fn a_prune_keeps_the_blocks_that_only_the_file_system_of_a_running_backup_needs() {
    for millis in (0..400).step_by(7) {
        let world = World::with(&[2]);
        world.create(1).await.unwrap();
        world.set(&[]);
        world.create(1).await.unwrap();
        fill(&world, PeerId::random(), 2);
        let prune = async {
            tokio::time::sleep(Duration::from_millis(millis)).await;
            world.prune(3).await
        };

        let _one_can_fail = futures::join!(world.create(20), prune);

        assert!(world.try_read_back().await.is_ok(), "after {millis} ms");
    }
}
