//! The keys and the mutable file systems of single peers.

use super::world::{World, block, blocks_of, pin};
use crate::manifest::{self, NODES};
use crate::nodes;
use crate::retention::Retention;
use cluster_component::ipfs_node::ExportedKey;
use cluster_types::backup::{BackupOptions, BackupState, NodeState};
use cluster_types::{Cid, PeerId};
use std::time::Duration;

/// The roots and the names of the keys that a backup has of a peer.
type Saved = (Vec<Cid>, Vec<String>);

/// The answer of a node that has this file as its file system, and has exported the `earlier` ones.
fn state(world: &World, earlier: &[u8], file: u8, keys: &[&'static str]) -> NodeState {
    world.blocks.borrow_mut().extend(blocks_of(file));
    let key =
        |name: &&'static str| ExportedKey { name: (*name).into(), key: (*name).into(), id: id(name), record: None };
    let mut state = NodeState::default();
    state.exports = [file].iter().chain(earlier).map(u8::to_string).collect();
    state.files = Some(pin(file).cid);
    state.keys = world.key.as_ref().map(|sealing| nodes::seal(sealing, keys.iter().map(key).collect()));
    state
}

fn id(name: &str) -> PeerId {
    PeerId::from_bytes(&[0, 1, name.as_bytes()[0]]).unwrap()
}

fn answer(world: &World, peer: PeerId, state: Option<NodeState>) {
    world.nodes.borrow_mut().insert(peer, state);
}

fn fill(world: &World, peer: PeerId, file: u8) {
    answer(world, peer, Some(state(world, &[], file, &["site"])));
}

fn saved(files: &[u8], keys: &[&str]) -> Saved {
    (files.iter().map(|file| pin(*file).cid).collect(), keys.iter().map(|name| (*name).to_owned()).collect())
}

/// Makes a backup that replaces all others.
async fn rotate(world: &World, peer: PeerId) -> Saved {
    assert_eq!(world.create(1).await.unwrap().state, BackupState::Complete);
    world.prune(1).await.unwrap();
    assert_eq!(world.read_back().await, 1);
    latest(world, peer).await
}

async fn latest(world: &World, peer: PeerId) -> Saved {
    let job = world.job(0).0;
    let backups = manifest::list(&job.bucket).await.unwrap();
    let node = nodes::read_all(&job, &backups).await.unwrap().nodes.remove(&peer).unwrap_or_default();
    (node.files.iter().map(|files| files.root).collect(), node.keys.into_iter().map(|key| key.name).collect())
}

#[tokio::test(start_paused = true)]
async fn what_a_peer_has_lost_stays_in_the_backups_until_it_is_given_up() {
    let world = World::with(&[1]).encrypted();
    let peer = PeerId::random();
    fill(&world, peer, 2);
    assert_eq!(rotate(&world, peer).await, saved(&[2], &["site"]));

    for state in [None, Some(NodeState::default())] {
        answer(&world, peer, state);
        assert_eq!(rotate(&world, peer).await, saved(&[2], &["site"]));
    }
    world.nodes.borrow_mut().clear();
    world.take_over().await.unwrap();
    answer(&world, peer, Some(state(&world, &[], 3, &["new"])));
    assert_eq!(rotate(&world, peer).await, saved(&[3, 2], &["new", "site"]));

    let state = world.nodes.borrow_mut().insert(peer, None).flatten();
    world.create_with(|options| options.forgets_node = Some(peer)).await.unwrap();
    assert_eq!(rotate(&world, peer).await, saved(&[3, 2], &["new", "site"]));
    answer(&world, peer, state);
    world.create_with(|options| options.forgets_node = Some(peer)).await.unwrap();
    assert_eq!(rotate(&world, peer).await, saved(&[3], &["new"]));
}

#[tokio::test(start_paused = true)]
async fn a_key_that_cannot_be_read_stays_and_is_reported() {
    let world = World::with(&[1]).encrypted();
    let peer = PeerId::random();
    answer(&world, peer, Some(state(&world, &[], 2, &["a", "b"])));
    rotate(&world, peer).await;
    let mut failing = state(&world, &[2], 3, &["b"]);
    failing.error = Some("a is damaged".into());

    answer(&world, peer, Some(failing));
    let last_complete = async || world.history().read().await.unwrap().last_complete("place");
    let before = last_complete().await;
    assert_eq!(world.create(1).await.unwrap().state, BackupState::Incomplete);
    assert_eq!((latest(&world, peer).await, last_complete().await), (saved(&[3], &["b", "a"]), before));
    assert_eq!(
        world.problems().await,
        [format!("the last backup could not save keys of the peer {peer}: a is damaged")]
    );

    answer(&world, peer, Some(state(&world, &[2], 3, &["a", "b"])));
    assert_eq!(rotate(&world, peer).await, saved(&[3], &["a", "b"]));
    assert_eq!(world.problems().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_line_is_taken_from_an_earlier_backup() {
    let world = World::with(&[1]);
    let peers = [PeerId::random(), PeerId::random()];
    fill(&world, peers[0], 2);
    fill(&world, peers[1], 3);
    world.create(1).await.unwrap();
    world.nodes.borrow_mut().clear();
    let id = world.create(1).await.unwrap().id;
    world.change(&manifest::path(&id, &format!("{NODES}000001.json")), |bytes| bytes[0] ^= 1).await;

    assert_eq!(rotate(&world, peers[0]).await, saved(&[2], &[]));
    assert_eq!(rotate(&world, peers[1]).await, saved(&[3], &[]));
}

#[tokio::test(start_paused = true)]
async fn no_prune_removes_the_rest_of_a_file_system_of_which_a_pack_is_away() {
    let world = World::with(&[]);
    fill(&world, PeerId::random(), 2);
    world.create(1).await.unwrap();
    world.nodes.borrow_mut().clear();
    world.blocks.borrow_mut().clear();
    world.bucket(0).delete(&world.names("packs").await[0]).await.unwrap();

    assert_eq!(world.create(1).await.unwrap().state, BackupState::Incomplete);
    assert!(world.prune(1).await.is_err());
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

#[tokio::test(start_paused = true)]
async fn a_list_that_is_away_for_a_while_is_merged_when_it_is_back() {
    for file in [manifest::MANIFEST, "nodes-000001.json"] {
        let old = World::with(&[1]).encrypted();
        let peer = PeerId::random();
        fill(&old, peer, 2);
        let path = manifest::path(&old.create(1).await.unwrap().id, file);
        let world = old.stranger();
        world.nodes.borrow_mut().clear();
        let bytes = world.bucket(0).get(&path).await.unwrap().unwrap();
        world.bucket(0).delete(&path).await.unwrap();
        world.take_over().await.unwrap();
        world.bucket(0).put(&path, bytes).await.unwrap();
        assert_eq!(latest(&world, peer).await, saved(&[2], &["site"]), "{file}");

        world.prune_by(1, Retention { last: 1, ..Retention::default() }, true).await.unwrap();

        assert_eq!(rotate(&world, peer).await, saved(&[2], &["site"]), "{file}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_system_that_lacks_content_replaces_no_other() {
    let world = World::with(&[]);
    let peer = PeerId::random();
    fill(&world, peer, 1);
    world.create(1).await.unwrap();
    answer(&world, peer, Some(state(&world, &[1], 2, &[])));
    world.blocks.borrow_mut().remove(&block(2, 0).0);
    world.create(1).await.unwrap();
    answer(&world, peer, Some(state(&world, &[1, 2], 3, &[])));
    world.blocks.borrow_mut().clear();

    world.create(1).await.unwrap();

    assert_eq!(latest(&world, peer).await, saved(&[1, 3, 2], &[]));
}

#[tokio::test(start_paused = true)]
async fn a_root_that_recurs_is_not_replaced_by_a_copy_of_the_folder_from_in_between() {
    let world = World::with(&[]);
    let peer = PeerId::random();
    let give = |file, exports: &[&str]| {
        let mut state = state(&world, &[], file, &[]);
        state.exports = exports.iter().map(|id| (*id).to_owned()).collect();
        answer(&world, peer, Some(state));
    };
    give(1, &["a-1"]);
    rotate(&world, peer).await;
    give(1, &["b-1", "a-2"]);
    rotate(&world, peer).await;

    give(2, &["a-2"]);
    assert_eq!(rotate(&world, peer).await, saved(&[2, 1], &[]));

    give(3, &["c-1", "a-5"]);
    assert_eq!(rotate(&world, peer).await, saved(&[3, 1], &[]));
}

#[tokio::test(start_paused = true)]
async fn a_list_that_was_copied_from_another_backup_is_reported_and_not_merged() {
    let world = World::with(&[]).encrypted();
    let peer = PeerId::random();
    fill(&world, peer, 2);
    let file = format!("{NODES}000001.json");
    let list = world.bucket(0).get(&manifest::path(&world.create(1).await.unwrap().id, &file)).await.unwrap().unwrap();
    world.nodes.borrow_mut().clear();
    world.create_with(|options| options.forgets_node = Some(peer)).await.unwrap();
    let copy = manifest::path(&manifest::new_id(Default::default(), 1), &file);

    world.bucket(0).put(&copy, list).await.unwrap();
    world.create(1).await.unwrap();

    assert_eq!(latest(&world, peer).await, saved(&[], &[]));
    assert!(world.problems().await[0].contains(&format!("{copy} has a line that was not written with the key")));
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_the_backups_do_not_have_cannot_be_forgotten() {
    let world = World::with(&[1]);
    let job = world.job(0).0;
    let mut options = BackupOptions::default();
    options.forgets_node = Some(PeerId::random());

    crate::create::run(&job, &world.history(), &world, options, false).await.unwrap();

    assert_eq!(job.totals().objects_damaged, 1);
}

#[tokio::test(start_paused = true)]
async fn health_reports_a_member_that_two_backups_in_a_row_could_not_ask() {
    let world = World::with(&[1]).encrypted();
    let peer = PeerId::random();
    let mut problems = Vec::new();

    for state in [None, None, None, Some(NodeState::default()), None] {
        answer(&world, peer, state);
        world.create(1).await.unwrap();
        problems.push(world.problems().await.len());
    }

    assert_eq!(problems, [0, 1, 1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_incomplete_while_a_node_publishes_below_the_saved_sequence_number() {
    let world = World::with(&[1]).encrypted();
    let peer = PeerId::random();
    let mut states = Vec::new();

    for sequence in [2, 0, 1, 3] {
        let record = Some((sequence, "record".into()));
        let key = ExportedKey { name: "site".into(), key: "site".into(), id: id("site"), record };
        let mut state = NodeState::default();
        state.keys = world.key.as_ref().map(|sealing| nodes::seal(sealing, vec![key]));
        answer(&world, peer, Some(state));
        states.push(world.create(1).await.unwrap().state);
    }

    assert_eq!(
        states,
        [BackupState::Complete, BackupState::Incomplete, BackupState::Incomplete, BackupState::Complete]
    );
}
