//! The mutable file system, when a caller gives up in the middle of a change, and after losses.

use crate::damage::flip;
use crate::disks::until;
use crate::support::{Made, bytes, file, node, put, reopen};
use cluster_component::component::IpfsConnector;
use cluster_component::ipfs_node::{CidForm, Edit, FileAttributes};
use cluster_component::tasks::Spawn;
use cluster_datastore::MemoryStore;
use cluster_embedded::{Embedded, EmbeddedConfig, Parts};
use cluster_testkit::ManualClock;
use cluster_types::store::{Batch, Datastore, DatastoreRead, Table};
use cluster_types::{Block, Cid};
use dag::pb;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::{Arc, Mutex};

type Work = Box<dyn FnOnce() + Send>;

/// Keeps work for the disk until the test runs it.
#[derive(Default)]
struct Held(Mutex<Vec<Work>>);

impl Spawn for Held {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) {
        drop(tokio::spawn(task));
    }

    fn spawn_blocking(&self, work: Work) {
        self.0.lock().expect("not poisoned").push(work);
    }
}

impl Held {
    /// Runs the latest work, so that earlier work is as late as it can be. Returns whether there was any.
    fn run_latest(&self) -> bool {
        let work = self.0.lock().expect("not poisoned").pop();
        work.map(|work| work()).is_some()
    }

    fn complete<T>(&self, mut future: BoxFuture<'_, T>) -> T {
        loop {
            // The test never yields, so its budget in the runtime would run out.
            if let Some(result) = tokio::task::unconstrained(&mut future).now_or_never() {
                return result;
            }
            assert!(self.run_latest(), "it waits for something other than the disk");
        }
    }
}

#[tokio::test]
async fn an_abandoned_change_does_not_undo_a_later_one() {
    for steps in 0.. {
        let (folder, disk) = (tempfile::tempdir().expect("a folder"), Arc::new(Held::default()));
        let (store, clock) = (Arc::new(MemoryStore::new()), Arc::new(ManualClock::default()));
        let parts = Parts::alone(folder.path().into(), store, clock, Arc::clone(&disk) as _);
        let content = Embedded::open(EmbeddedConfig::default(), parts).expect("opened").content();
        let node = Arc::clone(&content).node().expect("a node");

        let mut abandoned = node.edit(vec!["abandoned".into()], mkdir());
        let has_ended = (0..=steps).any(|step| {
            tokio::task::unconstrained(&mut abandoned).now_or_never().is_some() || step < steps && !disk.run_latest()
        });
        drop(abandoned);
        disk.complete(node.edit(vec!["later".into()], mkdir())).expect("acknowledged");
        while disk.run_latest() {}

        let root = disk.complete(node.root()).expect("a root");
        let found = disk.complete(content.resolve(&root, "later"));
        assert!(found.is_ok(), "abandoned after {steps} steps: {found:?}");
        if has_ended {
            return assert!(steps > 1, "the change has not used the disk");
        }
    }
}

fn mkdir() -> Edit {
    Edit::MakeDirectory { parents: false, form: CidForm::default(), attributes: FileAttributes::default() }
}

async fn make_directory(made: &Made, name: &str) -> Cid {
    let node = made.node.content().node().expect("a node");
    node.edit(vec![name.to_owned()], mkdir()).await.expect("made");
    node.root().await.expect("a root")
}

#[tokio::test]
async fn the_files_outlive_a_lost_or_older_datastore() {
    for is_lost in [true, false] {
        let made = node();
        make_directory(&made, "a").await;
        let mut older = Batch::new();
        for key in [&b"files"[..], b"exported-roots"] {
            older.put(
                Table::BlockMeta,
                key.to_vec(),
                made.store.get(Table::BlockMeta, key).expect("read").expect("a row"),
            );
        }
        let root = make_directory(&made, "b").await;
        made.store.write(older).and_then(|()| made.store.sync()).expect("written");
        drop(made.node);

        let again = reopen(made.folder, if is_lost { MemoryStore::new() } else { made.store.crash() });

        assert_eq!(again.node.content().node().expect("a node").root().await, Ok(root), "{is_lost}");
    }
}

#[tokio::test]
async fn only_a_tree_of_an_earlier_build_can_be_partial_without_the_file_of_its_root() {
    for is_earlier in [false, true] {
        let made = node();
        link(&made, "a", 1, false).await;
        drop(made.node);
        for name in ["files-root", "files-absent"] {
            std::fs::remove_file(made.folder.path().join(name)).expect("removed");
        }
        if is_earlier {
            let mut batch = Batch::new();
            batch.delete(Table::BlockMeta, b"files-noted".to_vec());
            made.store.write(batch).and_then(|()| made.store.sync()).expect("written");
        }

        let again = reopen(made.folder, made.store.crash());

        assert_eq!(problems(&again).await.is_empty(), is_earlier);
        assert!(!again.folder.path().join("files-partial").exists());
    }
}

#[tokio::test]
async fn a_corrupt_row_of_the_root_is_replaced_by_the_file() {
    let made = node();
    let root = make_directory(&made, "a").await;
    let mut corrupt = Batch::new();
    corrupt.put(Table::BlockMeta, b"files".to_vec(), b"?".to_vec());
    made.store.write(corrupt).and_then(|()| made.store.sync()).expect("written");
    drop(made.node);

    let again = reopen(made.folder, made.store.crash());

    assert_eq!(again.node.content().node().expect("a node").root().await, Ok(root));
}

#[tokio::test]
async fn a_scrub_finds_a_rotten_block_of_the_files() {
    let made = node();
    let (cid, blocks) = file(&bytes(1, 600_000));
    put(&made.node, &blocks).await;
    let files = made.node.content().node().expect("a node");
    files.edit(vec!["a".into()], Edit::Link { cid, parents: false, force: false }).await.expect("linked");
    flip(&made, &blocks[0]);

    let problems = Arc::clone(&made.node).check_pass().expect("a pass").verify_unpinned(None).await;

    assert!(problems.concat().contains("file system is damaged"), "{problems:?}");
    assert!(made.node.warnings().await.expect("listed").contains(&problems[0]));
}

#[tokio::test]
async fn damage_in_the_files_is_a_warning() {
    let made = node();
    make_directory(&made, "a").await;
    let segments = std::fs::read_dir(made.folder.path().join("segments")).expect("listed");
    segments.for_each(|entry| std::fs::remove_file(entry.expect("a file").path()).expect("removed"));

    until(&made, async || made.node.warnings().await.expect("listed").concat().contains("file system is damaged"))
        .await;
}

#[tokio::test]
async fn lost_files_stop_collections_also_with_a_new_index_until_they_are_removed() {
    let made = node();
    make_directory(&made, "a").await;
    drop(made.node);
    let segments = std::fs::read_dir(made.folder.path().join("segments")).expect("listed");
    segments.for_each(|entry| std::fs::remove_file(entry.expect("a file").path()).expect("removed"));
    let again = reopen(made.folder, MemoryStore::new());
    let _if_any = std::fs::remove_file(again.folder.path().join("pins-lost"));

    let refused = again.node.repo_gc().await.expect_err("refused");
    assert!(refused.to_string().contains("blocks below it are unknown"), "{refused}");

    let files = again.node.content().node().expect("a node");
    files.edit(Vec::new(), Edit::Remove { recursive: false }).await.expect_err("not without the flag");
    files.edit(Vec::new(), Edit::Remove { recursive: true }).await.expect("given up");
    again.node.repo_gc().await.expect("collected");
}

/// Links to a file, of which all blocks are stored, or only the root. Returns the root.
async fn link(made: &Made, name: &str, seed: u64, is_whole: bool) -> Block {
    let (cid, blocks) = file(&bytes(seed, 600_000));
    put(&made.node, &Vec::from_iter(blocks.iter().filter(|block| is_whole || block.cid == cid).cloned())).await;
    let files = made.node.content().node().expect("a node");
    files.edit(vec![name.into()], Edit::Link { cid, parents: false, force: false }).await.expect("linked");
    blocks.into_iter().find(|block| block.cid == cid).expect("its root")
}

async fn problems(made: &Made) -> Vec<String> {
    Arc::clone(&made.node).check_pass().expect("a pass").verify_unpinned(None).await
}

#[tokio::test]
async fn a_link_to_absent_content_excuses_no_other_block_that_a_new_index_lacks() {
    let made = node();
    link(&made, "absent", 1, false).await;
    let lost = link(&made, "lost", 2, true).await;
    flip(&made, &lost);
    drop(made.node);

    let again = reopen(made.folder, MemoryStore::new());

    assert!(problems(&again).await.concat().contains(&lost.cid.to_string()));
}

#[tokio::test]
async fn an_absent_block_leaves_the_list_when_it_arrives() {
    let made = node();
    link(&made, "a", 1, false).await;
    assert_eq!(problems(&made).await, [""; 0]);
    let list = made.folder.path().join("files-absent");
    assert!(list.exists());

    put(&made.node, &file(&bytes(1, 600_000)).1).await;

    until(&made, async || !list.exists()).await;
}

#[tokio::test]
async fn what_a_restore_of_the_files_lacks_is_lost() {
    let made = node();
    link(&made, "a", 1, false).await;
    let files = made.node.content().node().expect("a node");
    let saved = files.root().await.expect("a root");
    files.edit(vec!["a".into()], Edit::Remove { recursive: true }).await.expect("removed");
    assert_eq!(problems(&made).await, [""; 0]);

    files.restore_root(saved).await.expect("restored");

    assert!(made.node.warnings().await.expect("listed").concat().contains("file system is damaged"));
}

#[tokio::test]
async fn the_blocks_below_an_absent_one_that_arrives_are_not_lost_also_when_it_is_replaced() {
    let made = node();
    let (cid, blocks) = file(&bytes(1, 600_000));
    let root = blocks.into_iter().find(|block| block.cid == cid).expect("its root");
    let directory = |name: &str, block: &Block| {
        let links = vec![pb::Link { cid: *block.cid, name: name.into(), tsize: 0 }];
        let data = pb::Node { links, data: pb::UnixFs::new(pb::Kind::Directory).encode() }.encode();
        Block::verified(Cid(dag::hash::Naming::default().cid(dag::DAG_PB, &data)), data)
    };
    let inner = directory("file", &root);
    let outer = directory("inner", &inner);
    put(&made.node, std::slice::from_ref(&outer)).await;
    let files = made.node.content().node().expect("a node");
    files.edit(vec!["a".into()], Edit::Link { cid: outer.cid, parents: false, force: false }).await.expect("linked");

    put(&made.node, &[inner]).await;
    files.edit(["a", "inner", "new"].map(String::from).to_vec(), mkdir()).await.expect("made");
    made.node.repo_gc().await.expect("collected");

    assert_eq!(problems(&made).await, [""; 0]);
}

#[tokio::test]
async fn no_link_and_no_new_index_hides_a_loss_in_the_files() {
    for (is_whole_before, is_whole_after) in [(true, true), (true, false), (false, true)] {
        let made = node();
        let lost = link(&made, "lost", 1, true).await;
        link(&made, "before", 2, is_whole_before).await;
        assert_eq!(problems(&made).await, [""; 0]);
        flip(&made, &lost);
        problems(&made).await;
        drop(made.node);
        let again = reopen(made.folder, MemoryStore::new());
        let _if_any = std::fs::remove_file(again.folder.path().join("pins-lost"));

        link(&again, "after", 3, is_whole_after).await;

        let case = (is_whole_before, is_whole_after);
        assert!(problems(&again).await.concat().contains(&lost.cid.to_string()), "{case:?}");
        again.node.repo_gc().await.expect_err("refused");
        let files = again.node.content().node().expect("a node");
        files.edit(vec!["lost".into()], Edit::Remove { recursive: true }).await.expect("given up");
        again.node.repo_gc().await.expect("collected");
        assert_eq!(problems(&again).await, [""; 0], "{case:?}");
    }
}
