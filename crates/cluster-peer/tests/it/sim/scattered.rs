//! What collections and drains keep for a pin whose blocks are scattered over the members.

use super::cluster::{Cluster, cid};
use super::folders::folder_of;
use super::peer::{Peer, Setup, setup};
use super::raft::founded_by;
use cluster_component::component::{GcRoots as _, Members as _, Pins as _, SharedSettings as _};
use cluster_component::errors::ClusterError;
use cluster_component::ports::Block;
use cluster_testkit::disk::DiskFault;
use cluster_types::{Cid, DrainOrder, DrainState, Pin, PinOptions};
use futures::TryStreamExt;

/// Peer 0 has the removed files 1 and 2. Peer 1 cannot finish the returned folder, whose subfolder links to file 1.
/// No peer has these two blocks yet.
fn with_unfinished_folder() -> (Cluster, [Block; 2]) {
    let cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), repins: false, ..setup(1, 1) });
    cluster.run(30);
    let subfolder = folder_of(cid(1));
    let folder = folder_of(subfolder.cid);
    cluster.peers[1].daemon.world().unpinnable.insert(folder.cid, "no provider".into());
    let pin = Pin { allocations: vec![cluster.id(1)], ..Pin::new(folder.cid, PinOptions::default()) };
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    for file in [1, 2].map(|item| cluster.pin_at(0, item, cluster.id(0)).cid) {
        cluster.ask(0, move |c| async move { c.unpin(&file).await }).expect("unpinned");
        cluster.run(60);
        cluster.peers[0].daemon.world().blocks.insert(file, Default::default());
    }
    (cluster, [folder, subfolder])
}

fn store(cluster: &Cluster, at: usize, block: &Block) {
    cluster.peers[at].daemon.world().blocks.insert(block.cid, block.data.clone());
}

/// The stored blocks that a collection at peer 0 keeps.
fn kept(cluster: &Cluster) -> Result<Vec<Cid>, ClusterError> {
    let mut roots = cluster.ask(0, |c| c.roots().try_concat())?;
    roots.retain(|root| cluster.peers[0].daemon.world().blocks.contains_key(root));
    roots.sort();
    roots.dedup();
    Ok(roots)
}

fn keep_trash_for(cluster: &Cluster, retention: &str) {
    let change = [("trash_retention".to_owned(), retention.into())].into();
    cluster.ask(0, |c| async move { c.change_settings(change).await }).expect("changed");
}

fn drain(cluster: &Cluster) -> DrainState {
    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("begun");
    cluster.run(180);
    cluster.ask(0, |c| async move { c.drain(None).await }).expect("an answer").state
}

#[test]
fn a_collection_keeps_just_what_a_pin_without_a_copy_reaches_through_other_members() {
    let (cluster, [folder, subfolder]) = with_unfinished_folder();
    assert_eq!(kept(&cluster), Ok(vec![]), "the CID can be mistyped");

    store(&cluster, 1, &folder);
    store(&cluster, 2, &subfolder);
    assert_eq!(kept(&cluster), Ok(vec![cid(1)]));

    keep_trash_for(&cluster, "0s");
    cluster.peers.iter().for_each(|peer| peer.clock.set_ahead(3 * 24 * 60 * 60));
    cluster.run(120);
    assert_eq!(kept(&cluster), Ok(vec![cid(1)]), "at any age, and without a trash");

    cluster.peers[1].daemon.world().unpinnable.clear();
    cluster.run(900);
    assert_eq!(kept(&cluster), Ok(vec![]));
}

#[test]
fn a_collection_keeps_the_trash_or_refuses_while_a_member_cannot_say_what_a_pin_needs() {
    let (mut cluster, _) = with_unfinished_folder();
    let is_refused = |cluster: &Cluster| kept(cluster).is_err_and(|error| error.to_string().contains("has no copy"));
    cluster.peers[2].daemon.set_down(true);
    assert!(is_refused(&cluster));

    cluster.peers[2].daemon.set_down(false);
    cluster.peers[1].daemon.world().unpinnable.clear();
    cluster.run(900);
    cluster.crash(1);
    cluster.run(120);
    assert_eq!(kept(&cluster), Ok(vec![cid(1), cid(2)]), "it was complete");

    for retention in ["0s", "168h"] {
        keep_trash_for(&cluster, retention);
        assert!(is_refused(&cluster), "{retention}");
    }

    cluster.change(1, Peer::start);
    cluster.run(120);
    assert_eq!(kept(&cluster), Ok(vec![]));
}

#[test]
fn a_drain_waits_until_another_member_has_the_blocks_that_a_pin_without_a_copy_reaches() {
    let (cluster, blocks) = with_unfinished_folder();
    blocks.iter().for_each(|block| store(&cluster, 1, block));
    assert_ne!(drain(&cluster), DrainState::Drained);

    cluster.peers[1].daemon.set_down(true);
    assert_ne!(drain(&cluster), DrainState::Drained);

    cluster.peers[1].daemon.set_down(false);
    cluster.peers[1].daemon.world().blocks.insert(cid(1), Default::default());
    assert_eq!(drain(&cluster), DrainState::Drained);
}

#[test]
fn a_stopped_peer_can_have_the_only_copy_of_a_block_that_a_pin_of_another_one_needs() {
    let (mut cluster, blocks) = with_unfinished_folder();
    blocks.iter().for_each(|block| store(&cluster, 1, block));
    let stopped = cluster.id(0);
    cluster.crash(0);
    cluster.run(120);

    for is_root_unreadable in [false, true] {
        cluster.peers[1].daemon.set_down(is_root_unreadable);

        let progress = cluster.ask(1, move |c| async move { c.peer_drain(stopped, None).await }).expect("an answer");

        assert!(progress.waiting.iter().any(|it| it.reason.contains(&blocks[0].cid.to_string())), "{progress:?}");
    }
}

#[test]
fn a_holder_that_cannot_make_a_pin_durable_has_no_copy_of_it() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    let folder = folder_of(cid(1));
    store(&cluster, 2, &folder);
    cluster.peers[0].daemon.world().blocks.insert(cid(1), Default::default());
    cluster.change(1, |peer, ground| peer.set_disk(Some(DiskFault::FailingSyncs), ground));
    let pin = Pin { allocations: vec![cluster.id(1)], ..Pin::new(folder.cid, PinOptions::default()) };
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    cluster.run(5);

    assert_eq!(kept(&cluster), Ok(vec![cid(1)]));
}
