//! No copy, snapshot or predecessor of a disk is taken for that disk, and no older datastore for the latest.

use super::*;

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
