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

mod generations;
mod read_only;
mod returning;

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
pub(crate) async fn until(made: &Made, holds: impl AsyncFn() -> bool) {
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
