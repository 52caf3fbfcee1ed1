//! A node with several disks: they fill, fail, come back, and are emptied.

use crate::support::{Made, bytes, put, read, recursive, reopen_with, stream_of};
use cluster_component::component::{Component, IpfsConnector};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_component::tasks::TaskScope;
use cluster_datastore::MemoryStore;
use cluster_embedded::{DiskConfig, Embedded, EmbeddedConfig, Parts, Repository};
use cluster_testkit::{ManualClock, TokioSpawn, eventually};
use cluster_types::Cid;
use cluster_types::store::{Batch, Datastore, DatastoreRead, DatastoreReadExt, Table};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

mod read_only;

/// A segment is full with two of these.
const BLOCK_BYTES: usize = 600_000;

/// The folders of the disks `0`, `1`, ….
struct Shelf(TempDir);

impl Shelf {
    fn new() -> Self {
        let shelf = Self(tempfile::tempdir().expect("a folder"));
        (0..3).for_each(|disk| fs::create_dir(shelf.disk(disk)).expect("made"));
        shelf
    }

    fn disk(&self, number: usize) -> PathBuf {
        self.0.path().join(number.to_string())
    }

    fn config(&self, own: &str, capacities: &[&str]) -> EmbeddedConfig {
        let disk = |(at, capacity): (usize, &&str)| DiskConfig {
            path: self.disk(at).display().to_string(),
            capacity: (*capacity).into(),
        };
        EmbeddedConfig {
            storage_max: own.into(),
            disks: capacities.iter().enumerate().map(disk).collect(),
            ..EmbeddedConfig::default()
        }
    }

    /// Leaves an empty mount point, and returns where the disk is now.
    fn unmount(&self, number: usize) -> PathBuf {
        let away = self.disk(number).with_extension("away");
        fs::rename(self.disk(number), &away).and_then(|()| fs::create_dir(self.disk(number))).expect("moved");
        away
    }

    fn mount(&self, number: usize, away: &Path) {
        fs::rename(away, self.disk(number)).expect("the mount point has stayed empty");
    }
}

fn segments(disk: &Path) -> Vec<PathBuf> {
    fs::read_dir(disk.join("segments")).expect("listed").map(|entry| entry.expect("an entry").path()).collect()
}

fn block(number: u64) -> Block {
    let data = bytes(number, BLOCK_BYTES);
    Block::verified(Cid(dag::hash::Naming { version_1: true, ..Default::default() }.cid(dag::RAW, &data)), data.into())
}

async fn filled(config: EmbeddedConfig, count: u64) -> Made {
    let made = reopen_with(config, tempfile::tempdir().expect("a folder"), Arc::new(MemoryStore::new()));
    fill(&made, 0..count).await;
    made
}

async fn fill(made: &Made, numbers: impl IntoIterator<Item = u64>) {
    for block in numbers.into_iter().map(block) {
        put(&made.node, std::slice::from_ref(&block)).await;
        made.node.pin(&recursive(block.cid), None).await.expect("pinned");
    }
}

async fn stopped(made: Made) -> (TempDir, Arc<MemoryStore>) {
    made.node.shutdown().await;
    (made.folder, made.store)
}

async fn restarted(made: Made, config: EmbeddedConfig) -> Made {
    let (folder, store) = stopped(made).await;
    reopen_with(config, folder, store)
}

/// Those of the first blocks that cannot be read.
async fn missing(made: &Made, count: u64) -> Vec<u64> {
    let mut missing = Vec::new();
    for number in 0..count {
        match made.node.block_get(&block(number).cid).await {
            Ok(data) => assert!(data == block(number).data),
            Err(error) => missing.extend(
                [number].into_iter().inspect(|_| assert!(matches!(error, ConnectorError::NotFound(_)), "{error}")),
            ),
        }
    }
    missing
}

async fn warnings(made: &Made) -> String {
    made.node.warnings().await.expect("known").join("\n")
}

#[tokio::test]
async fn an_existing_node_fills_added_disks_up_to_their_capacities() {
    let shelf = Shelf::new();
    let made = restarted(filled(shelf.config("2MB", &[]), 3).await, shelf.config("2MB", &["2MB", "4MB"])).await;

    fill(&made, 3..12).await;

    assert!(matches!(made.node.block_put(stream_of(&[block(12)])).await, Err(ConnectorError::Full(_))));
    assert_eq!(made.node.repo_stat().await.expect("known").storage_max, 8_000_000);
    let blocks_on = |disk: &Path| {
        segments(disk).iter().map(|file| file.metadata().expect("a file").len()).sum::<u64>() / BLOCK_BYTES as u64
    };
    assert_eq!([made.folder.path(), &shelf.disk(0), &shelf.disk(1)].map(blocks_on), [3, 3, 6]);
    for number in [0, 4, 8] {
        made.node.unpin(&block(number).cid).await.expect("unpinned");
    }
    made.node.repo_gc().await.expect("collected");
    fill(&made, 12..14).await;
    assert_eq!(missing(&restarted(made, shelf.config("2MB", &["2MB", "4MB"])).await, 14).await, [0, 4, 8]);
}

#[tokio::test]
async fn folders_on_one_file_system_share_its_space() {
    let shelf = Shelf::new();
    let most = async |config| filled(config, 0).await.node.repo_stat().await.expect("known").storage_max;

    let (one, three) = (most(shelf.config("100%", &[])).await, most(shelf.config("100%", &["100%"; 2])).await);

    assert!(three < one + one / 2, "{three} of {one}");
}

#[tokio::test]
async fn a_disk_that_is_away_costs_only_its_blocks_and_they_count_again_when_it_is_back() {
    let (shelf, capacities) = (Shelf::new(), ["20MB"; 3]);
    let made = filled(shelf.config("0", &capacities), 12).await;
    let away = shelf.unmount(1);

    let made = restarted(made, shelf.config("0", &capacities)).await;

    assert_eq!(missing(&made, 12).await, [2, 3, 8, 9]);
    assert!(warnings(&made).await.contains(&format!("the disk {} cannot be used", shelf.disk(1).display())));
    fill(&made, [2, 12, 13]).await;
    shelf.mount(1, &away);
    let made = restarted(made, shelf.config("0", &capacities)).await;
    assert_eq!(missing(&made, 14).await, [0; 0]);
    until_all_are_back(&made).await;
}

#[tokio::test]
async fn nothing_is_collected_or_rebuilt_until_a_disk_is_back_or_is_not_listed() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"; 2]);
    let made = filled(config.clone(), 4).await;
    shelf.unmount(1);
    let name = shelf.disk(1).display().to_string();

    let refused = made.node.repo_gc().await.expect_err("a disk is away");
    assert!(refused.to_string().contains(&name), "{refused}");
    let (folder, store) = stopped(made).await;
    let refused = Repository::rebuild(&config, folder.path(), Arc::clone(&store) as _).map(drop).expect_err("away");
    assert!(refused.reason.contains(&name), "{refused}");

    let made = reopen_with(shelf.config("0", &["20MB"]), folder, store);
    made.node.repo_gc().await.expect("collected");
    assert_eq!(missing(&made, 4).await, [2, 3]);
}

#[tokio::test]
async fn an_older_state_of_a_disk_is_not_used_unless_a_rebuild_accepts_it() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    let (folder, store) = stopped(filled(config.clone(), 2).await).await;
    let (older, newer) = (shelf.disk(0).with_extension("older"), shelf.disk(0).with_extension("newer"));
    assert!(Command::new("cp").arg("-a").args([&shelf.disk(0), &older]).status().expect("cp runs").success());
    let made = reopen_with(config.clone(), folder, store);
    fill(&made, 2..4).await;
    let swap = |to: &Path, from: &Path| fs::rename(shelf.disk(0), to).and_then(|()| fs::rename(from, shelf.disk(0)));
    let (folder, store) = stopped(made).await;

    swap(&newer, &older).expect("swapped");
    let made = reopen_with(config.clone(), folder, store);
    assert!(warnings(&made).await.contains("older state"));
    assert!(made.node.repo_gc().await.is_err() && made.node.has_block(&block(9).cid).await.is_err());
    let (folder, store) = stopped(made).await;

    swap(&older, &newer).expect("swapped");
    let made = reopen_with(config.clone(), folder, store);
    assert_eq!(missing(&made, 4).await, [0; 0]);
    until_all_are_back(&made).await;
    let (folder, store) = stopped(made).await;

    swap(&newer, &older).expect("swapped");
    drop(Repository::rebuild(&config, folder.path(), Arc::clone(&store) as _).expect("rebuilt"));
    let made = reopen_with(config, folder, store);
    assert_eq!((missing(&made, 4).await, warnings(&made).await), (vec![2, 3], String::new()));
}

#[tokio::test]
async fn the_loss_of_the_datastore_is_noted_also_while_the_disk_with_the_blocks_is_away() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    let (folder, _lost) = stopped(filled(config.clone(), 2).await).await;
    shelf.unmount(0);

    let made = reopen_with(config, folder, Arc::new(cluster_datastore::MemoryStore::new()));

    assert!(made.folder.path().join("pins-lost").exists());
}

#[tokio::test]
async fn a_datastore_that_has_replaced_a_lost_one_is_recognized_as_older_by_a_later_disk() {
    let shelf = Shelf::new();
    let (first, both) = (shelf.config("0", &["20MB"]), shelf.config("0", &["20MB", "40MB"]));
    let (folder, _lost) = stopped(filled(first.clone(), 2).await).await;
    let away = shelf.unmount(0);
    fs::remove_dir(shelf.disk(0)).expect("removed");
    let made = reopen_with(first.clone(), folder, Arc::new(MemoryStore::new()));
    shelf.mount(0, &away);
    let (folder, store) = stopped(restarted(restarted(made, first.clone()).await, first).await).await;
    assert!(!folder.path().join("pins-older").exists());
    let mut rows = Batch::new();
    for (key, row) in store.page(Table::BlockMeta, std::ops::Bound::Unbounded, 1_000).expect("read") {
        rows.put(Table::BlockMeta, key, row);
    }
    let older = Arc::new(MemoryStore::new());
    older.write(rows).expect("copied");
    let made = reopen_with(both, folder, store);
    let (folder, _newer) = stopped(made).await;
    // Only the later disk shows it.
    fs::remove_file(shelf.disk(0).join("generation")).expect("removed");

    let made = reopen_with(shelf.config("0", &["20MB", "40MB"]), folder, older);

    assert!(made.folder.path().join("pins-older").exists());
}

#[tokio::test]
async fn a_copy_of_one_disk_is_not_taken_for_another_that_is_away() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"; 2]);
    let made = filled(config.clone(), 8).await;
    // This records the state of the disks, so that the copy is not an older one.
    made.node.repo_gc().await.expect("collected");
    let away = shelf.unmount(1);
    let copying = Command::new("cp").arg("-aT").args([shelf.disk(0), shelf.disk(1)]).status();
    assert!(copying.expect("cp runs").success());

    until(&made, async || warnings(&made).await.contains("a copy of the disk")).await;

    fs::remove_dir_all(shelf.disk(1)).expect("removed");
    shelf.mount(1, &away);
    until_all_are_back(&made).await;
    assert_eq!(missing(&restarted(made, config).await, 8).await, [0; 0]);
}

#[tokio::test]
async fn a_start_takes_no_copy_of_one_disk_for_another_that_is_away() {
    for (original, hidden) in [(0, 1), (1, 0)] {
        let shelf = Shelf::new();
        let config = shelf.config("0", &["20MB"; 2]);
        let (folder, store) = stopped(filled(config.clone(), 8).await).await;
        let away = shelf.unmount(hidden);
        let copying = Command::new("cp").arg("-aT").args([shelf.disk(original), shelf.disk(hidden)]).status();
        assert!(copying.expect("cp runs").success());

        let made = reopen_with(config.clone(), folder, store);

        let refusal = format!("{} cannot be used (a copy of the disk", shelf.disk(hidden).display());
        assert!(warnings(&made).await.contains(&refusal) && made.node.repo_gc().await.is_err());
        let (folder, store) = stopped(made).await;
        fs::remove_dir_all(shelf.disk(hidden)).expect("removed");
        shelf.mount(hidden, &away);
        assert_eq!(missing(&reopen_with(config, folder, store), 8).await, [0; 0]);
    }
}

#[tokio::test]
async fn a_disk_that_was_replaced_is_not_taken_for_its_successor() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    let (folder, store) = stopped(filled(config.clone(), 2).await).await;
    let old = shelf.unmount(0);
    fs::write(shelf.disk(0).join("marker"), "").expect("written");
    let made = reopen_with(config.clone(), folder, store);
    fill(&made, 2..4).await;
    let (folder, store) = stopped(made).await;
    fs::remove_dir_all(shelf.disk(0)).expect("removed");
    shelf.mount(0, &old);

    let made = reopen_with(config.clone(), folder, store);

    assert!(warnings(&made).await.contains("not the disk that was at this path") && made.node.repo_gc().await.is_err());
    let (folder, store) = stopped(made).await;
    drop(Repository::rebuild(&config, folder.path(), Arc::clone(&store) as _).expect("rebuilt"));
    assert_eq!(missing(&reopen_with(config, folder, store), 4).await, [2, 3]);
}

#[tokio::test]
async fn a_new_datastore_collects_nothing_next_to_two_disks_with_one_id() {
    let shelf = Shelf::new();
    let (folder, _lost) = stopped(filled(shelf.config("0", &["20MB"]), 2).await).await;
    let copying = Command::new("cp").arg("-aT").args([shelf.disk(0), shelf.disk(1)]).status();
    assert!(copying.expect("cp runs").success());

    let made = reopen_with(shelf.config("0", &["20MB"; 2]), folder, Arc::new(MemoryStore::new()));

    assert!(warnings(&made).await.contains("a copy of the disk") && made.node.repo_gc().await.is_err());
}

#[tokio::test]
async fn a_datastore_that_has_missed_a_disk_at_an_import_counts_as_older_than_that() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    let (folder, _lost) = stopped(filled(config.clone(), 2).await).await;
    let away = shelf.unmount(0);
    fs::remove_dir(shelf.disk(0)).expect("removed");
    let store = Arc::new(MemoryStore::new());

    Repository::note_disks(&config, folder.path(), Arc::clone(&store) as _).expect("noted");

    shelf.mount(0, &away);
    assert!(reopen_with(config, folder, store).folder.path().join("pins-older").exists());
}

#[tokio::test]
async fn a_disk_whose_generation_cannot_be_written_is_reported_and_gets_no_blocks() {
    let shelf = Shelf::new();
    let made = filled(shelf.config("0", &["20MB"]), 1).await;
    // These stand for a folder that takes no files, also from a user whom no mode keeps out.
    let in_the_way = ["generation", "probe"].map(|name| shelf.disk(0).join(name));
    let _not_written_yet = fs::remove_file(&in_the_way[0]);
    in_the_way.iter().for_each(|path| fs::create_dir_all(path.join("file")).expect("made"));

    until(&made, async || warnings(&made).await.contains("gets no new blocks")).await;

    assert!(made.node.block_put(stream_of(&[block(1)])).await.is_err());
    in_the_way.iter().for_each(|path| fs::remove_dir_all(path).expect("removed"));
    until(&made, async || made.node.block_put(stream_of(&[block(1)])).await.is_ok()).await;
    assert_eq!(warnings(&made).await, "");
}

#[tokio::test]
async fn a_segment_that_can_no_longer_be_opened_is_reported_before_it_is_read() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    let made = restarted(filled(config.clone(), 2).await, config).await;
    let segment = segments(&shelf.disk(0)).remove(0);
    let looks = std::cell::Cell::new(0);

    until(&made, async || {
        looks.update(|looks| looks + 1);
        if looks.get() == 20 {
            // A link to itself fails to open also for a user whom no mode keeps out.
            fs::remove_file(&segment).and_then(|()| std::os::unix::fs::symlink(&segment, &segment)).expect("linked");
        }
        warnings(&made).await.contains("check its owner")
    })
    .await;
}

#[tokio::test]
async fn writes_go_to_the_other_disks_when_the_active_one_vanishes() {
    let shelf = Shelf::new();
    let made = filled(shelf.config("0", &["20MB", "10MB"]), 1).await;
    shelf.unmount(0);

    fill(&made, 1..4).await;

    assert_eq!(read(&made.node, block(3).cid).await, block(3).data);
    assert!(
        warnings(&made).await.contains("cannot be used")
            && fs::read_dir(shelf.disk(0)).expect("listed").next().is_none()
    );
}

#[tokio::test]
async fn a_disk_with_the_capacity_0_is_emptied_also_after_an_interrupted_move() {
    let shelf = Shelf::new();
    let (folder, store) = stopped(filled(shelf.config("4MB", &["5MB"]), 10).await).await;
    let half_moved = segments(&shelf.disk(0)).remove(0);
    fs::copy(&half_moved, folder.path().join("segments").join(half_moved.file_name().expect("a name")))
        .expect("copied");
    let made = reopen_with(shelf.config("0", &["0", "20MB"]), folder, store);
    assert_eq!(warnings(&made).await.matches("is being emptied: ").count(), 2);

    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&made.node), &tasks).await.expect("started");
    let done = format!("the disk {} is empty: remove it from ipfs_connector.embedded.disks", shelf.disk(0).display());
    let emptied = async {
        while warnings(&made).await != done {
            assert_eq!(missing(&made, 10).await, [0; 0]);
        }
    };
    tokio::time::timeout(Duration::from_secs(60), emptied).await.expect("in time");
    tasks.stop().await;

    assert!(segments(&shelf.disk(0)).is_empty() && segments(made.folder.path()).is_empty());
    let mut config = shelf.config("0", &["0", "20MB"]);
    config.disks.remove(0);
    let made = restarted(made, config).await;
    made.node.repo_gc().await.expect("collected");
    assert_eq!((missing(&made, 10).await, warnings(&made).await), (vec![], String::new()));
}

#[tokio::test]
async fn an_emptied_disk_can_leave_the_list_also_if_its_files_could_not_be_removed() {
    let shelf = Shelf::new();
    let (folder, store) = stopped(filled(shelf.config("0", &["5MB"]), 2).await).await;
    let files = segments(&shelf.disk(0)).into_iter().map(|path| (fs::read(&path).expect("read"), path));
    let files: Vec<_> = files.collect();
    let made = reopen_with(shelf.config("20MB", &["0"]), folder, Arc::clone(&store));
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&made.node), &tasks).await.expect("started");
    let key = format!("disk/{}", shelf.disk(0).display());
    let is_noted = || store.get(Table::BlockMeta, key.as_bytes()).expect("read").is_some_and(|row| !row.is_empty());
    eventually("the disk is emptied", is_noted).await;
    tasks.stop().await;

    files.into_iter().for_each(|(bytes, path)| fs::write(path, bytes).expect("written"));

    assert_eq!(missing(&restarted(made, shelf.config("20MB", &[])).await, 2).await, [0; 0]);
}

#[tokio::test]
async fn a_list_that_forgets_a_used_disk_or_has_one_twice_is_refused() {
    let shelf = Shelf::new();
    let (folder, store) = stopped(filled(shelf.config("1MB", &["20MB"]), 2).await).await;
    let refusal = |config| {
        let parts = Parts::alone(
            folder.path().into(),
            Arc::clone(&store) as _,
            Arc::new(ManualClock::default()),
            Arc::new(TokioSpawn),
        );
        Embedded::open(config, parts).expect_err("refused").to_string()
    };
    fs::remove_dir(shelf.disk(1))
        .and_then(|()| std::os::unix::fs::symlink(shelf.disk(0), shelf.disk(1)))
        .expect("linked");

    assert!(refusal(shelf.config("1MB", &[])).contains("still has blocks of this peer"));
    assert!(refusal(shelf.config("1MB", &["20MB", "20MB"])).contains("is the same folder as another disk"));
}

#[tokio::test]
async fn the_disks_of_another_peer_are_left_alone_until_a_rebuild_takes_them_even_one_by_one() {
    let (shelf, capacities) = (Shelf::new(), ["20MB"; 2]);
    let first = filled(shelf.config("0", &capacities), 6).await;
    let made = filled(shelf.config("5MB", &capacities), 0).await;
    assert_eq!(warnings(&made).await.matches("is that of another peer").count(), 2);
    let marker = fs::read(made.folder.path().join("marker")).expect("read");
    let ((folder, store), _) = (stopped(made).await, stopped(first).await);

    // The numbers of its segments are used again while one disk is away.
    let away = shelf.unmount(0);
    let mut without = shelf.config("5MB", &capacities);
    without.disks.remove(0);
    drop(Repository::rebuild(&without, folder.path(), Arc::clone(&store) as _).expect("rebuilt"));
    let made = reopen_with(without, folder, store);
    fill(&made, 6..12).await;
    shelf.mount(0, &away);
    fs::write(shelf.disk(0).join("marker"), marker).expect("written");

    let made = restarted(made, shelf.config("5MB", &capacities)).await;
    until(&made, async || missing(&made, 12).await.is_empty()).await;
}

/// Runs the node until no disk is lost, and all damage is traced.
async fn until_all_are_back(made: &Made) {
    until(made, async || warnings(made).await.is_empty()).await;
}

/// Runs the node until a condition holds.
async fn until(made: &Made, holds: impl AsyncFn() -> bool) {
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Component::start(Arc::clone(&made.node), &tasks).await.expect("started");
    let are_back = async {
        while !holds().await {
            made.clock.advance(Duration::from_secs(10));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), are_back).await.expect("in time");
    tasks.stop().await;
}

#[tokio::test]
async fn a_disk_that_returns_is_used_without_a_restart() {
    for is_away_at_the_start in [false, true] {
        let shelf = Shelf::new();
        let config = shelf.config("0", &["20MB"; 3]);
        let mut made = filled(config.clone(), 12).await;
        let away = shelf.unmount(1);
        if is_away_at_the_start {
            made = restarted(made, config.clone()).await;
        }
        assert!(made.node.repo_gc().await.is_err());
        assert_eq!(missing(&made, 12).await, [2, 3, 8, 9]);
        fill(&made, [2, 12, 13]).await;

        shelf.mount(1, &away);
        until_all_are_back(&made).await;

        made.node.repo_gc().await.expect("collected");
        let before = segments(&shelf.disk(1));
        fill(&made, 14..24).await;
        assert!(segments(&shelf.disk(1)).iter().any(|segment| !before.contains(segment)));
        assert_eq!(missing(&made, 24).await, [0; 0]);
        assert_eq!(missing(&restarted(made, config).await, 24).await, [0; 0]);
    }
}

#[tokio::test]
async fn segments_that_the_index_does_not_know_are_read_when_their_disk_returns() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"; 2]);
    let (folder, store) = stopped(filled(config.clone(), 8).await).await;
    let away = shelf.unmount(1);
    drop(Repository::rebuild(&shelf.config("0", &["20MB"]), folder.path(), Arc::clone(&store) as _).expect("rebuilt"));
    fs::remove_dir(shelf.disk(1)).expect("removed");
    let made = reopen_with(config.clone(), folder, store);
    // These use the number of one of its segments again.
    fill(&made, 8..12).await;
    assert_eq!(missing(&made, 12).await, [2, 3, 6, 7]);

    shelf.mount(1, &away);
    until_all_are_back(&made).await;

    made.node.repo_gc().await.expect("collected");
    assert_eq!(missing(&made, 12).await, [0; 0]);
    assert_eq!(missing(&restarted(made, config).await, 12).await, [0; 0]);
}

#[tokio::test]
async fn a_segment_is_read_if_it_returns_to_an_older_index() {
    for has_generation in [true, false] {
        let shelf = Shelf::new();
        let config = shelf.config("0", &["200MB"]);
        let (folder, store) = stopped(filled(config.clone(), 1).await).await;
        let older = Arc::new(store.copy());
        let made = reopen_with(config.clone(), folder, store);
        fill(&made, 1..3).await;
        let (folder, _) = stopped(made).await;
        assert_eq!(segments(&shelf.disk(0)).len(), 1);
        if !has_generation {
            fs::remove_file(shelf.disk(0).join("generation")).expect("removed");
        }
        let away = shelf.unmount(0);
        let made = reopen_with(config, folder, older);
        assert!(made.node.repo_gc().await.is_err());

        shelf.mount(0, &away);
        until(&made, async || !warnings(&made).await.contains("cannot be used") && missing(&made, 3).await.is_empty())
            .await;
    }
}

#[tokio::test]
async fn a_segment_is_not_taken_for_another_one_with_its_number_and_its_length() {
    for returns_at_a_start in [false, true] {
        let shelf = Shelf::new();
        let (folder, store) = stopped(filled(shelf.config("0", &["20MB"]), 4).await).await;
        let first = shelf.unmount(0);
        fs::remove_dir(shelf.disk(0)).expect("removed");
        let config = shelf.config("0", &["20MB"]);
        let mut other = shelf.config("0", &["20MB"; 2]);
        other.disks.remove(0);
        drop(Repository::rebuild(&other, folder.path(), Arc::clone(&store) as _).expect("rebuilt"));
        let made = reopen_with(other.clone(), folder, store);
        fill(&made, 4..10).await;
        let (folder, store) = stopped(made).await;
        fs::remove_dir_all(shelf.disk(1)).expect("it is broken");
        if returns_at_a_start {
            shelf.mount(0, &first);
        }
        let made = reopen_with(config, folder, store);
        if !returns_at_a_start {
            shelf.mount(0, &first);
            until(&made, async || !warnings(&made).await.contains("cannot be used")).await;
        }

        made.node.repo_gc().await.expect("collected");

        assert_eq!(missing(&made, 4).await, [0; 0], "{returns_at_a_start}");
    }
}

#[tokio::test]
async fn a_segment_that_is_missing_at_a_start_is_found_when_it_is_back_on_any_disk() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"; 2]);
    let (folder, store) = stopped(filled(config.clone(), 1).await).await;
    let segment = segments(&shelf.disk(0)).remove(0);
    let aside = shelf.0.path().join("aside");
    fs::rename(&segment, &aside).expect("moved");
    let made = reopen_with(config, folder, store);
    assert!(warnings(&made).await.contains("looking for the pins"));
    until_all_are_back(&made).await;
    assert_eq!(missing(&made, 1).await, [0]);

    fs::rename(&aside, shelf.disk(1).join("segments").join(segment.file_name().expect("a name"))).expect("moved");
    made.node.repo_gc().await.expect("collected");

    assert_eq!(missing(&made, 1).await, [0; 0]);
}

#[tokio::test]
async fn a_purge_finds_the_blocks_of_a_segment_that_has_just_returned() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    let made = filled(config.clone(), 1).await;
    made.node.unpin(&block(0).cid).await.expect("unpinned");
    let (folder, store) = stopped(made).await;
    let (segment, aside) = (segments(&shelf.disk(0)).remove(0), shelf.0.path().join("aside"));
    fs::rename(&segment, &aside).expect("moved");
    let made = reopen_with(config, folder, store);
    until_all_are_back(&made).await;
    fs::rename(&aside, &segment).expect("moved");

    let purged = made.node.purge(vec![block(0).cid]).await.expect("purged");

    assert_eq!((purged.removed_blocks, missing(&made, 1).await), (1, vec![0]));
}

#[tokio::test]
async fn a_purge_deletes_a_damaged_block_too() {
    let shelf = Shelf::new();
    let made = filled(shelf.config("0", &["20MB"]), 1).await;
    made.node.unpin(&block(0).cid).await.expect("unpinned");
    let segment = segments(&shelf.disk(0)).remove(0);
    let mut bytes = fs::read(&segment).expect("read");
    bytes[BLOCK_BYTES / 2] ^= 1;
    fs::write(&segment, bytes).expect("written");
    made.node.block_get(&block(0).cid).await.expect_err("it is damaged");

    let purged = made.node.purge(vec![block(0).cid]).await.expect("purged");

    assert_eq!((purged.removed_blocks, purged.error.as_str()), (1, ""));
    assert!(segments(&shelf.disk(0)).iter().all(|file| fs::read(file).expect("read").len() < BLOCK_BYTES));
}

#[tokio::test]
async fn a_segment_that_a_rebuild_has_missed_is_read_when_it_is_back() {
    for (is_own, restarts, is_copied_slowly) in (0..8).map(|bits| (bits & 1 > 0, bits & 2 > 0, bits & 4 > 0)) {
        let shelf = Shelf::new();
        let config = if is_own { shelf.config("20MB", &["0"]) } else { shelf.config("0", &["20MB"]) };
        let (folder, store) = stopped(filled(config.clone(), 6).await).await;
        let mut all = segments(&if is_own { folder.path().to_owned() } else { shelf.disk(0) });
        all.sort();
        let bytes = fs::read(&all[1]).expect("read");
        fs::remove_file(&all[1]).expect("removed");
        drop(Repository::rebuild(&config, folder.path(), Arc::clone(&store) as _).expect("rebuilt"));
        let mut made = reopen_with(config.clone(), folder, store);
        assert_eq!(missing(&made, 6).await, [2, 3]);

        let mut file = fs::File::create(&all[1]).expect("created");
        let part_bytes = if restarts { BLOCK_BYTES + 1_000 } else { BLOCK_BYTES * 3 / 4 };
        for part in bytes.chunks(if is_copied_slowly { part_bytes } else { bytes.len() }) {
            file.write_all(part).expect("written");
            if restarts {
                made = restarted(made, config.clone()).await;
            }
            made.node.repo_gc().await.expect("collected");
        }

        assert_eq!(missing(&made, 6).await, [0; 0], "{is_own} {restarts} {is_copied_slowly}");
    }
}

#[tokio::test]
async fn a_collection_finds_pinned_blocks_in_a_file_that_has_replaced_a_damaged_one() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    let (folder, store) = stopped(filled(config.clone(), 6).await).await;
    let first = segments(&shelf.disk(0)).into_iter().min().expect("a segment");
    let good = fs::read(&first).expect("read");
    let mut damaged = good.clone();
    damaged[100..1_000].fill(0);
    fs::write(&first, damaged).expect("written");
    drop(Repository::rebuild(&config, folder.path(), Arc::clone(&store) as _).expect("rebuilt"));
    let (folder, store) = stopped(reopen_with(config.clone(), folder, store)).await;
    fs::write(&first, good).expect("written");
    let made = reopen_with(config, folder, store);
    assert_eq!(missing(&made, 6).await, [0]);

    made.node.repo_gc().await.expect("collected");

    assert_eq!(missing(&made, 6).await, [0; 0]);
}

#[tokio::test]
async fn a_disk_is_not_used_if_a_rebuild_has_accepted_another_state_of_it() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    let (folder, store) = stopped(filled(config.clone(), 2).await).await;
    let older = shelf.disk(0).with_extension("older");
    assert!(Command::new("cp").arg("-a").args([&shelf.disk(0), &older]).status().expect("cp runs").success());
    let made = reopen_with(config.clone(), folder, store);
    fill(&made, 2..6).await;
    let (folder, store) = stopped(made).await;
    let right = shelf.unmount(0);
    shelf.mount(0, &older);
    drop(Repository::rebuild(&config, folder.path(), Arc::clone(&store) as _).expect("rebuilt"));
    let made = reopen_with(config.clone(), folder, store);
    let (folder, store) = stopped(made).await;
    fs::remove_dir_all(shelf.disk(0)).expect("removed");
    shelf.mount(0, &right);

    let made = reopen_with(config, folder, store);

    assert!(warnings(&made).await.contains("older state") && made.node.repo_gc().await.is_err());
}

#[tokio::test]
async fn the_rows_of_the_last_segment_are_checked_if_the_own_folder_is_in_another_state() {
    let config = EmbeddedConfig::default();
    let (folder, store) = stopped(filled(config.clone(), 1).await).await;
    let (other, _) = stopped({
        let made = filled(config.clone(), 0).await;
        fill(&made, [1]).await;
        made
    })
    .await;
    fs::copy(segments(other.path()).remove(0), segments(folder.path()).remove(0)).expect("copied");
    let generation = fs::read_to_string(folder.path().join("generation")).expect("read");
    let id = generation.split(' ').next().expect("an ID");
    fs::write(folder.path().join("generation"), format!("{id} 0")).expect("written");

    let made = reopen_with(config, folder, store);
    until_all_are_back(&made).await;

    let has_block = made.node.has_block(&block(0).cid).await;
    assert!(has_block.is_err_and(|error| error.to_string().contains("counts as missing")));
}

#[tokio::test]
async fn an_empty_marker_makes_an_empty_folder_the_replacement_of_a_disk() {
    let shelf = Shelf::new();
    let made = filled(shelf.config("0", &["20MB"]), 2).await;
    shelf.unmount(0);
    assert!(made.node.repo_gc().await.is_err());
    assert!(warnings(&made).await.contains(&format!("touch {}/marker", shelf.disk(0).display())));

    fs::write(shelf.disk(0).join("marker"), "").expect("written");
    until_all_are_back(&made).await;

    fill(&made, 0..4).await;
    made.node.repo_gc().await.expect("collected");
    assert_eq!(missing(&restarted(made, shelf.config("0", &["20MB"])).await, 4).await, [0; 0]);
}

/// Opening a pipe waits for its other end, as a call to a dead server does.
#[tokio::test]
async fn a_disk_that_hangs_is_given_up_until_it_answers_and_the_others_go_on() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"; 2]);
    let made = restarted(filled(config.clone(), 4).await, config).await;
    let segment = segments(&shelf.disk(0)).remove(0);
    let aside = shelf.0.path().join("aside");
    fs::rename(&segment, &aside).expect("moved");
    assert!(Command::new("mkfifo").arg(&segment).status().expect("mkfifo runs").success());

    assert_eq!(missing(&made, 4).await, [0, 1]);
    assert!(warnings(&made).await.contains("does not answer"));
    fill(&made, 4..8).await;
    assert!(made.node.repo_gc().await.is_err());

    drop(fs::File::create(&segment).expect("the reader waits"));
    fs::rename(&aside, &segment).expect("moved");
    until_all_are_back(&made).await;
    assert_eq!(missing(&made, 8).await, [0; 0]);
}

#[tokio::test]
async fn an_older_state_that_takes_the_place_of_a_disk_in_use_gets_no_blocks() {
    for is_in_place in [false, true] {
        let shelf = Shelf::new();
        let config = shelf.config("0", &["20MB"]);
        let made = restarted(filled(config.clone(), 2).await, config.clone()).await;
        let older = shelf.disk(0).with_extension("older");
        assert!(Command::new("cp").arg("-a").args([&shelf.disk(0), &older]).status().expect("cp runs").success());
        fill(&made, 2..4).await;
        let made = restarted(made, config).await;

        if is_in_place {
            fs::copy(older.join("generation"), shelf.disk(0).join("generation")).expect("copied");
        } else {
            shelf.unmount(0);
            shelf.mount(0, &older);
        }

        assert!(made.node.block_put(stream_of(&[block(4)])).await.is_err());
        assert!(warnings(&made).await.contains("cannot be used"));
    }
}

#[tokio::test]
async fn disks_that_change_places_while_in_use_stop_collections_until_their_segments_are_found() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"; 2]);
    let made = filled(config.clone(), 8).await;
    let files = [0, 1].map(|disk| segments(&shelf.disk(disk)).len());
    let away = [0, 1].map(|disk| shelf.unmount(disk));
    shelf.mount(0, &away[1]);
    shelf.mount(1, &away[0]);

    let refused = made.node.repo_gc().await.expect_err("the disks have changed");
    assert!(refused.to_string().contains("cannot be used"), "{refused}");
    until_all_are_back(&made).await;

    assert_eq!(made.node.repo_gc().await, Ok(Vec::new()));
    assert_eq!([1, 0].map(|disk| segments(&shelf.disk(disk)).len()), files);
    assert_eq!(missing(&made, 8).await, [0; 0]);
    assert_eq!(missing(&restarted(made, config).await, 8).await, [0; 0]);
}

#[tokio::test]
async fn disks_can_change_places_one_after_the_other() {
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"; 3]);
    let mut made = restarted(filled(config.clone(), 8).await, config.clone()).await;
    let away = [0, 1, 2].map(|disk| shelf.unmount(disk));

    for disk in 0..3 {
        shelf.mount(disk, &away[(disk + 1) % 3]);
        made = restarted(made, config.clone()).await;
    }

    assert_eq!(missing(&made, 8).await, [0; 0]);
    until_all_are_back(&made).await;
}

#[tokio::test]
async fn a_disk_is_not_empty_once_a_missing_segment_is_back() {
    let shelf = Shelf::new();
    let made = restarted(filled(shelf.config("0", &["20MB"]), 1).await, shelf.config("20MB", &["0"])).await;
    let segment = segments(&shelf.disk(0)).remove(0);
    let aside = shelf.0.path().join("aside");

    for (from, to) in [(&segment, &aside), (&aside, &segment)] {
        fs::rename(from, to).expect("moved");
        made.node.repo_gc().await.expect("collected");
    }

    assert!(warnings(&made).await.contains("is being emptied: 1 MB"));
}
