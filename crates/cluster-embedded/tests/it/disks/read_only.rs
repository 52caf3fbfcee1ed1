//! A disk whose file system has become read-only, as after an error, is still read, and can be emptied.

use super::*;
use cluster_types::store::{Batch, Datastore};

const IN_NAMESPACE: &str = "CLUSTER_TEST_IN_NAMESPACE";

fn can_mount() -> bool {
    is_in_namespace(&["--user", "--map-root-user", "--mount"])
}

/// Whether this process has these options of `unshare`. If not, it runs the calling test again in one that has.
fn is_in_namespace(options: &[&str]) -> bool {
    if std::env::var_os(IN_NAMESPACE).is_some() {
        return true;
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(options).env(IN_NAMESPACE, "1");
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        cluster_testkit::skip("user or mount namespaces are unavailable");
        return false;
    }
    let mut again = unshare();
    again.arg(std::env::current_exe().expect("this program"));
    let output = again.args(["--exact", std::thread::current().name().expect("a name")]).output().expect("it runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    false
}

/// Keeps a folder read-only.
struct ReadOnly(PathBuf);

impl ReadOnly {
    fn new(folder: PathBuf) -> Self {
        let status = Command::new("mount").args(["-o", "bind,ro"]).args([&folder, &folder]).status();
        assert!(status.expect("it runs").success());
        Self(folder)
    }
}

impl Drop for ReadOnly {
    fn drop(&mut self) {
        let _ends_with_the_process = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[tokio::test]
async fn blocks_without_rows_and_an_incomplete_end_do_not_cost_the_disk() {
    if !can_mount() {
        return;
    }
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    let (folder, store) = stopped(filled(config.clone(), 3).await).await;
    let mut rows = Batch::new();
    rows.delete(Table::BlockIndex, block(2).cid.hash().to_bytes());
    store.write(rows).expect("written");
    let last = segments(&shelf.disk(0)).into_iter().max().expect("a segment");
    fs::OpenOptions::new().append(true).open(last).and_then(|mut file| file.write_all(&[1; 50])).expect("written");
    let _read_only = ReadOnly::new(shelf.disk(0));

    let made = reopen_with(config, folder, store);

    assert_eq!(missing(&made, 3).await, [0; 0]);
    until(&made, async || warnings(&made).await.contains("gets no new blocks")).await;
}

#[tokio::test]
async fn the_disk_is_still_read_if_a_move_was_interrupted() {
    if !can_mount() {
        return;
    }
    let shelf = Shelf::new();
    let (folder, store) = stopped(filled(shelf.config("0", &["20MB"]), 6).await).await;
    let half_moved = segments(&shelf.disk(0)).into_iter().min().expect("a segment");
    fs::copy(&half_moved, folder.path().join("segments").join(half_moved.file_name().expect("a name")))
        .expect("copied");
    let _read_only = ReadOnly::new(shelf.disk(0));

    let made = reopen_with(shelf.config("20MB", &["0"]), folder, store);

    assert_eq!(missing(&made, 6).await, [0; 0]);
}

#[tokio::test]
async fn the_files_of_an_emptied_disk_count_again_only_if_their_copies_are_lost() {
    if !can_mount() {
        return;
    }
    let shelf = Shelf::new();
    let (folder, store) = stopped(filled(shelf.config("0", &["20MB"]), 4).await).await;
    let _read_only = ReadOnly::new(shelf.disk(0));
    let config = shelf.config("20MB", &["0"]);
    let made = reopen_with(config.clone(), folder, store);
    until(&made, async || warnings(&made).await.contains("is empty")).await;

    let made = restarted(made, config.clone()).await;
    assert!(warnings(&made).await.contains("is empty"));
    let purged = made.node.purge(vec![block(9).cid]).await;
    assert!(purged.as_ref().is_err_and(|error| error.to_string().contains("wipe it")), "{purged:?}");

    let (folder, store) = stopped(made).await;
    segments(folder.path()).into_iter().for_each(|file| fs::remove_file(file).expect("removed"));
    let made = reopen_with(config, folder, store);
    until(&made, async || missing(&made, 4).await.is_empty()).await;
}

#[tokio::test]
async fn two_disks_with_the_same_segment_are_both_read_and_named() {
    if !can_mount() {
        return;
    }
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"; 2]);
    let (folder, store) = stopped(filled(config.clone(), 8).await).await;
    let twin = segments(&shelf.disk(0)).into_iter().min().expect("a segment");
    fs::copy(&twin, shelf.disk(1).join("segments").join(twin.file_name().expect("a name"))).expect("copied");
    let _read_only = [0, 1].map(|disk| ReadOnly::new(shelf.disk(disk)));

    let made = reopen_with(config, folder, store);

    assert_eq!(missing(&made, 8).await, [0; 0]);
    until(&made, async || warnings(&made).await.matches("gets no new blocks").count() == 2).await;
}

#[tokio::test]
async fn a_rebuild_that_cannot_take_over_a_disk_fails() {
    if !can_mount() {
        return;
    }
    let shelf = Shelf::new();
    let config = shelf.config("0", &["20MB"]);
    stopped(filled(config.clone(), 2).await).await;
    let _read_only = ReadOnly::new(shelf.disk(0));
    let folder = tempfile::tempdir().expect("a folder");

    let rebuilt = Repository::rebuild(&config, folder.path(), Arc::new(MemoryStore::new()));

    assert!(rebuilt.is_err_and(|error| error.to_string().contains("lacks the blocks of the disk")));
}

#[tokio::test]
async fn no_block_goes_into_a_segment_that_can_no_longer_be_opened() {
    // There, modes keep out root too.
    if !is_in_namespace(&["--user"]) {
        return;
    }
    let shelf = Shelf::new();
    let made = filled(shelf.config("0", &["20MB"]), 1).await;
    let closed = std::os::unix::fs::PermissionsExt::from_mode(0o200);
    fs::set_permissions(segments(&shelf.disk(0)).remove(0), closed).expect("changed");

    fill(&made, [1]).await;

    assert_eq!(segments(&shelf.disk(0)).len(), 2);
}
