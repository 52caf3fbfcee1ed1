//! Segments that return, on any disk, count again.

use super::*;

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
