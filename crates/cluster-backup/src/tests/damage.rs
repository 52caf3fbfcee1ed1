//! Objects change, shrink and vanish.

use super::world::{AWAITED, World, block, pin};
use crate::manifest::{self, MANIFEST, STARTED};
use crate::{index, pack};
use cluster_types::backup::BackupState::{Complete, Damaged, Incomplete};

async fn backed_up() -> World {
    let world = World::with(&[1, 2, 3, 4]);
    world.create(1).await.unwrap();
    world
}

async fn change(world: &World, name: &str, how: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = world.bucket(0).get(name).await.unwrap().unwrap().to_vec();
    how(&mut bytes);
    world.bucket(0).put(name, bytes).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn verify_names_a_pack_whichever_byte_has_changed() {
    let whole = backed_up().await;
    let name = whole.names(pack::FOLDER).await.remove(0);
    for at in (0..whole.bucket(0).get(&name).await.unwrap().unwrap().len()).step_by(3) {
        let world = whole.fork();
        change(&world, &name, |bytes| bytes[at] ^= 1).await;
        assert_eq!(world.verify().await.0, [name.as_str()], "byte {at}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_backup_replaces_the_blocks_of_a_damaged_or_missing_pack() {
    let whole = backed_up().await;
    let name = whole.names(pack::FOLDER).await.remove(0);
    for fault in ["changed", "cut", "removed"] {
        let world = whole.fork();
        match fault {
            "changed" => change(&world, &name, |bytes| *bytes.last_mut().unwrap() ^= 1).await,
            "cut" => change(&world, &name, |bytes| bytes.truncate(bytes.len() - 1)).await,
            _ => world.bucket(0).delete(&name).await.unwrap(),
        }
        assert!(world.try_read_back().await.is_err(), "{fault}");
        assert_eq!(world.verify().await, (vec![name.clone()], vec![Damaged]), "{fault}");

        world.create(1).await.unwrap();
        assert_eq!(world.read_back().await, 2, "{fault}");
        world.prune(1).await.unwrap();
        assert_eq!(world.verify().await, (vec![], vec![Complete]), "{fault}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_index_loses_nothing_and_is_rebuilt() {
    let world = backed_up().await;
    let name = world.names(index::FOLDER).await.remove(0);
    change(&world, &name, |bytes| bytes[50] ^= 1).await;

    assert_eq!((world.read_back().await, world.verify().await), (1, (vec![name], vec![Complete])));
    assert_eq!(world.create(1).await.unwrap().uploaded_bytes, 0);
    assert_eq!(world.verify().await, (vec![], vec![Complete; 2]));
}

#[tokio::test(start_paused = true)]
async fn a_prune_removes_nothing_if_a_backup_that_stays_is_damaged() {
    let whole = backed_up().await;
    whole.set(&[5, 6]);
    let id = whole.create(1).await.unwrap().id;
    let objects = [whole.names("backups").await, whole.names(pack::FOLDER).await].concat();
    for name in
        objects.iter().filter(|name| name.contains(&id) && !name.ends_with(STARTED) && !name.contains("records"))
    {
        let world = whole.fork();
        change(&world, name, |bytes| if name.ends_with(".car") { bytes.truncate(70) } else { bytes[0] ^= 1 }).await;

        assert!(world.prune(1).await.is_err(), "{name}");
        assert_eq!([world.names("backups").await, world.names(pack::FOLDER).await].concat(), objects);
        assert_eq!(world.verify().await, (vec![name.clone()], vec![Complete, Damaged]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_location_with_a_newer_format_is_not_changed() {
    let world = World::with(&[1]);
    let id = world.create(1).await.unwrap().id;
    world.bucket(0).put(&manifest::path(&id, MANIFEST), r#"{"version": 2}"#).await.unwrap();

    for error in [world.prune(1).await.unwrap_err(), world.create(1).await.unwrap_err()] {
        assert!(error.to_string().contains("has format 2"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_incomplete_if_a_pin_without_content_replaces_a_version_that_is_lost() {
    for (old, state) in [(1, Complete), (2, Incomplete), (AWAITED[1], Complete)] {
        let world = World::with(&[1, 2]);
        world.blocks.borrow_mut().remove(&block(2, 1).0);
        let mut new = pin(AWAITED[0]);
        new.options.pin_update = Some(pin(old).cid);
        *world.pins.borrow_mut() = vec![new];

        assert_eq!(world.create(1).await.unwrap().state, state, "{old}");
    }
}
