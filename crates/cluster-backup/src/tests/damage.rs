//! Objects change, shrink and vanish.

use super::world::{AWAITED, World, block, blocks_of, pin};
use crate::catalog::{Catalog, Purpose};
use crate::manifest::{self, MANIFEST, STARTED};
use crate::retention::Retention;
use crate::{create, index, pack, verify};
use cluster_types::backup::BackupState::{Complete, Damaged, Incomplete};
use cluster_types::{Cid, Pin, PinType};

async fn backed_up() -> World {
    let world = World::with(&[1, 2, 3, 4]);
    world.create(1).await.unwrap();
    world
}

/// Two backups at the same time have stored each block twice.
async fn with_twins() -> World {
    let world = World::with(&[1, 2, 3]);
    let (one, other) = futures::join!(world.create(10), world.create(10));
    one.and(other).unwrap();
    world
}

#[tokio::test(start_paused = true)]
async fn verify_names_a_pack_whichever_byte_has_changed() {
    let whole = backed_up().await;
    let name = whole.names(pack::FOLDER).await.remove(0);
    for at in (0..whole.bucket(0).get(&name).await.unwrap().unwrap().len()).step_by(3) {
        let world = whole.fork();
        world.change(&name, |bytes| bytes[at] ^= 1).await;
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
            "changed" => world.change(&name, |bytes| *bytes.last_mut().unwrap() ^= 1).await,
            "cut" => world.change(&name, |bytes| bytes.truncate(bytes.len() - 1)).await,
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
    world.change(&name, |bytes| bytes[50] ^= 1).await;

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
    for name in objects.iter().filter(|name| {
        name.contains(&id)
            && !name.ends_with(STARTED)
            && !name.ends_with(MANIFEST)
            && !name.contains("records")
            && !name.contains("sequence")
    }) {
        let world = whole.fork();
        world.change(name, |bytes| if name.ends_with(".car") { bytes.truncate(70) } else { bytes[0] ^= 1 }).await;

        assert!(world.prune(1).await.is_err(), "{name}");
        assert_eq!([world.names("backups").await, world.names(pack::FOLDER).await].concat(), objects);
        assert_eq!(world.verify().await, (vec![name.clone()], vec![Complete, Damaged]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_location_with_a_newer_format_is_not_changed() {
    let world = World::with(&[1]);
    let id = world.create(1).await.unwrap().id;
    world.bucket(0).put(&manifest::path(&id, MANIFEST), r#"{"version": 3}"#).await.unwrap();

    for error in [world.prune(1).await.unwrap_err(), world.create(1).await.unwrap_err()] {
        assert!(error.to_string().contains("has format 3"), "{error}");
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

#[tokio::test(start_paused = true)]
async fn a_manifest_is_damaged_whichever_value_has_changed() {
    for whole in [World::with(&[1]), World::with(&[1]).encrypted()] {
        let name = manifest::path(&whole.create(1).await.unwrap().id, MANIFEST);
        let text = whole.bucket(0).get(&name).await.unwrap().unwrap();
        for at in (0..text.len()).filter(|at| text[*at].is_ascii_digit()) {
            let world = whole.fork();
            world.change(&name, |bytes| bytes[at] ^= 1).await;

            assert_eq!(world.verify().await, (vec![name.clone()], vec![Damaged]), "byte {at}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_or_unreadable_copy_is_replaced_by_its_twin() {
    let whole = with_twins().await;
    for name in whole.names(pack::FOLDER).await {
        for is_unreadable in [false, true] {
            let world = whole.fork();
            match is_unreadable {
                true => drop(world.faults.unreadable.lock().insert(name.clone())),
                false => world.change(&name, |bytes| *bytes.last_mut().unwrap() ^= 1).await,
            }
            assert_eq!(world.try_read_back().await, Ok(2), "{name}");

            for _ in 0..2 {
                world.prune(1).await.unwrap();
                assert_eq!(world.try_read_back().await, Ok(1), "{name}");
            }
            assert_eq!(world.verify().await, (vec![], vec![Complete]), "{name}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_prune_removes_nothing_while_a_manifest_is_unreadable() {
    let world = backed_up().await;
    let first = world.finished().await.remove(0);
    world.create(1).await.unwrap();
    world.faults.unreadable.lock().insert(manifest::path(&first, MANIFEST));

    assert!(world.prune(1).await.unwrap_err().to_string().contains("cannot be read"));
    assert_eq!(world.finished().await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_full_location_can_be_pruned() {
    let world = World::with(&Vec::from_iter(1..=20));
    world.create(1).await.unwrap();
    world.set(&[2, 7, 11, 16]);
    world.create(1).await.unwrap();
    let before = world.stored_bytes().await;
    world.faults.fill(&world.bucket(0)).await;
    world.set(&[2, 7, 11, 16, 30]);
    world.create(1).await.unwrap_err();

    world.prune(1).await.unwrap();

    assert!(world.stored_bytes().await < before / 2);
    world.create(1).await.unwrap();
    assert_eq!(world.read_back().await, 2);
}

#[tokio::test(start_paused = true)]
async fn checks_of_parts_reach_the_oldest_pack_while_the_location_grows() {
    let world = World::with(&[1, 2, 3]);
    world.create(1).await.unwrap();
    let names = world.names(pack::FOLDER).await;
    let check = async || verify::run(&world.job(0).0, &world.history(), Some(0.0)).await.unwrap();
    check().await;
    world.change(&names[0], |bytes| *bytes.last_mut().unwrap() ^= 1).await;

    for file in (10..).take(names.len() - 1) {
        world.set(&[1, 2, 3, file]);
        world.create(1).await.unwrap();
        check().await;
    }

    assert!(names.len() > 1 && world.problems().await.len() == 1);
}

#[tokio::test(start_paused = true)]
async fn a_backup_meets_a_damaged_manifest_until_a_check_has_found_it() {
    let world = backed_up().await;
    let name = crate::manifest::path(&world.finished().await[0], crate::manifest::MANIFEST);
    world.change(&name, |bytes| bytes.truncate(10)).await;
    let meets = async || {
        let (job, _reports) = world.job(1);
        create::run(&job, &world.history(), &world, Default::default(), false).await.unwrap();
        job.first_damage().is_some()
    };

    assert!(meets().await);
    world.verify().await;
    assert!(!meets().await);
}

#[tokio::test(start_paused = true)]
async fn checks_of_parts_find_any_damage_within_one_round_and_a_backup_heals_it() {
    let whole = World::with(&Vec::from_iter(1..=9)).encrypted();
    whole.create(1).await.unwrap();
    let names = whole.names(pack::FOLDER).await;
    assert!(names.len() > 3);
    for (at, name) in names.iter().rev().enumerate() {
        let world = whole.fork();
        world.change(name, |bytes| *bytes.last_mut().unwrap() ^= 1).await;
        let check = async || {
            verify::run(&world.job(0).0, &world.history(), Some(0.0)).await.unwrap();
            world.problems().await.len()
        };
        for _ in 0..at {
            assert_eq!(check().await, 0, "{name}");
        }

        assert_eq!([check().await, check().await], [1, 1], "{name}");

        world.create(1).await.unwrap();
        assert_eq!((check().await, world.read_back().await), (0, 2), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_encrypted_location_shows_no_cid_and_needs_its_key() {
    let world = World::with(&[1, 2]).encrypted();
    world.create(1).await.unwrap();
    let plain = backed_up().await;

    for name in
        [world.names("backups").await, world.names(pack::FOLDER).await, world.names(index::FOLDER).await].concat()
    {
        let stored = world.bucket(0).get(&name).await.unwrap().unwrap();
        for secret in [pin(1).cid.to_bytes(), pin(1).cid.to_string().into(), block(1, 0).1.to_vec()] {
            assert!(!stored.windows(secret.len()).any(|window| window == secret), "{name}");
        }
    }
    let mut keyless = world.twin();
    keyless.key = None;
    for (other, advice) in [
        (keyless, "set backup.key_file"),
        (world.twin().encrypted(), "another key"),
        (plain.encrypted(), "not encrypted"),
    ] {
        for error in [other.take_over().await.unwrap_err(), other.prune(1).await.unwrap_err()] {
            assert!(error.to_string().contains(advice), "{error}");
        }
    }
    assert_eq!(world.read_back().await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_backup_with_a_damaged_manifest_keeps_its_content_and_stops_no_prune() {
    let world = backed_up().await;
    let damaged = world.finished().await.remove(0);
    world.set(&[5, 6, 7, 8]);
    world.create(1).await.unwrap();
    let last = world.create(1).await.unwrap().id;
    world.change(&manifest::path(&damaged, MANIFEST), |bytes| bytes[0] ^= 1).await;

    world.prune_by(1, Retention { last: 1, ..Retention::default() }, true).await.unwrap();

    assert_eq!((world.finished().await, world.read_back().await), (vec![damaged, last], 2));
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_has_lost_a_replaced_version_is_damaged() {
    let world = World::with(&[1]);
    let mut new = pin(AWAITED[0]);
    new.options.pin_update = Some(pin(1).cid);
    *world.pins.borrow_mut() = vec![new];
    world.create(1).await.unwrap();

    for name in [world.names(pack::FOLDER).await, world.names(index::FOLDER).await].concat() {
        world.bucket(0).delete(&name).await.unwrap();
    }

    assert_eq!(world.verify().await.1, [Damaged]);
}

#[tokio::test(start_paused = true)]
async fn no_prune_removes_the_rest_of_an_incomplete_pin_of_which_a_pack_is_away() {
    let world = World::with(&[1]);
    world.blocks.borrow_mut().remove(&super::world::block(1, 0).0);
    world.create(1).await.unwrap();
    world.bucket(0).delete(&world.names("packs").await[0]).await.unwrap();
    let before = (world.names("packs").await, world.names("index").await);

    assert!(world.prune(1).await.is_err());

    assert_eq!((world.names("packs").await, world.names("index").await), before);
}

/// Makes two backups, and then the cluster loses all content. Returns the packs of the second. A lost pin makes each incomplete.
async fn with_leaves_saved_first(world: &World, first: Vec<Pin>, last: Pin) -> Vec<String> {
    *world.pins.borrow_mut() = [first, vec![pin(9)]].concat();
    world.create(1).await.unwrap();
    let before = world.names(pack::FOLDER).await;
    *world.pins.borrow_mut() = vec![last, pin(9)];
    assert_eq!(world.create(1).await.unwrap().state, Incomplete);
    world.blocks.borrow_mut().clear();
    world.names(pack::FOLDER).await.into_iter().filter(|name| !before.contains(name)).collect()
}

async fn has_leaves(world: &World) -> bool {
    let catalog = Catalog::load(&world.job(0).0, Purpose::Read).await.unwrap();
    blocks_of(1)[1..].iter().all(|(cid, _)| catalog.get(*cid).unwrap().is_some())
}

#[tokio::test(start_paused = true)]
async fn no_prune_removes_the_blocks_below_one_that_is_cut_off() {
    let world = World::with(&[1]);
    let leaves = Vec::from_iter(blocks_of(1)[1..].iter().map(|(cid, _)| Pin::new(*cid, Default::default())));
    for name in with_leaves_saved_first(&world, leaves, pin(1)).await {
        world.change(&name, Vec::clear).await;
    }
    world.create(1).await.unwrap();

    let refusal = world.prune(1).await.unwrap_err().to_string();

    assert!(refusal.contains("missing or cut") && has_leaves(&world).await, "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_prune_keeps_what_the_root_of_sharded_content_reaches_if_its_shards_are_lost() {
    let world = World::with(&[1]);
    let shard = dag::shard::node(&Vec::from_iter(blocks_of(1).iter().map(|(cid, _)| **cid)));
    let list = dag::shard::node(&[shard.cid]);
    let root = Pin { kind: PinType::Meta, reference: Some(Cid(list.cid)), max_depth: 0, ..pin(1) };
    world.blocks.borrow_mut().extend([shard, list].map(|node| (Cid(node.cid), node.data)));
    for name in with_leaves_saved_first(&world, vec![pin(1)], root).await {
        world.bucket(0).delete(&index::path(pack::name_in(&name).unwrap())).await.unwrap();
        world.bucket(0).delete(&name).await.unwrap();
    }
    world.create(1).await.unwrap();

    world.prune(1).await.unwrap();

    assert!(has_leaves(&world).await);
}

#[tokio::test(start_paused = true)]
async fn an_early_backup_takes_neither_the_turn_nor_the_place_of_a_regular_one() {
    let world = backed_up().await;
    let history = world.history();
    let last_regular = async || history.read().await.unwrap().last_regular(&history.place);
    let regular = last_regular().await;

    for _ in 0..2 {
        create::run(&world.job(1).0, &history, &world, Default::default(), true).await.unwrap();
    }
    let all = world.finished().await;
    world.prune(1).await.unwrap();

    assert!(regular.is_some() && last_regular().await == regular);
    assert_eq!(world.finished().await, [0, 2].map(|at| all[at].clone()));

    // As after an interrupted prune.
    let survey = history.survey(&world.bucket(0)).await.unwrap();
    history.forget(&all[2], &survey).await.unwrap();
    history.adopt(&world.bucket(0), &Vec::from_iter(&survey.backups), &survey).await.unwrap();
    assert_eq!((history.read().await.unwrap().made(&history.place).len(), last_regular().await), (2, regular));
}

#[tokio::test(start_paused = true)]
async fn a_restore_searches_a_suspect_pack_that_has_no_mark() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let names = world.names(pack::FOLDER).await;
    for name in &names {
        world.change(name, |bytes| bytes[1..].rotate_left(1)).await;
    }
    let suspects = names.iter().filter_map(|name| pack::name_in(name)).map(str::to_owned).collect();
    let job = world.job(0).0;

    let catalog = Catalog::load(&job, Purpose::Restore(&suspects)).await.unwrap();

    for (cid, data) in blocks_of(1) {
        assert_eq!(catalog.read_other_copy(&job, cid, u32::MAX).await.unwrap(), Some(data));
    }
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_blocks_is_noticed_also_if_their_pin_was_incomplete() {
    let world = World::with(&[2]);
    world.blocks.borrow_mut().remove(&block(2, 0).0);
    world.create(1).await.unwrap();
    assert_eq!(world.verify().await, (vec![], vec![Incomplete]));

    for folder in [pack::FOLDER, index::FOLDER] {
        world.bucket(0).delete(&world.names(folder).await[0]).await.unwrap();
    }

    assert_eq!(world.verify().await, (vec![], vec![Damaged]));
    assert!(world.prune(1).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn blocks_that_arrive_later_hide_no_loss_of_an_incomplete_pin() {
    let world = World::with(&[2]);
    world.blocks.borrow_mut().retain(|cid, _| [pin(2).cid, block(2, 0).0].contains(cid));
    world.create(1).await.unwrap();
    let (_, data) = block(2, 0);
    for name in world.names(pack::FOLDER).await {
        let rot = |bytes: &mut Vec<u8>| {
            bytes.windows(data.len()).position(|it| it == data).into_iter().for_each(|at| bytes[at] ^= 1);
        };
        world.change(&name, rot).await;
    }
    world.set(&[2]);

    world.create(1).await.unwrap();

    assert_eq!(world.verify().await.1, [Damaged, Damaged]);
}

#[tokio::test(start_paused = true)]
async fn damage_that_was_found_before_a_takeover_is_healed_by_it() {
    let world = backed_up().await.stranger();
    for name in world.names(pack::FOLDER).await {
        world.change(&name, |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    }
    assert_eq!((world.verify().await.1, world.names("retired").await), (vec![Damaged], vec![]));

    world.take_over().await.unwrap();

    assert_eq!((world.read_back().await, world.verify().await.1), (2, vec![Complete, Complete]));
    assert_eq!(world.problems().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn damage_is_remembered_although_the_check_is_cancelled() {
    let world = backed_up().await;
    let name = world.names(pack::FOLDER).await.remove(0);
    world.change(&name, |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    let (job, mut reports) = world.job(100);
    let history = world.history();
    let first_report = async {
        reports.recv().await;
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    };

    futures::future::select(Box::pin(verify::run(&job, &history, None)), Box::pin(first_report)).await;

    world.create(1).await.unwrap();
    assert_eq!(world.read_back().await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_pack_that_is_listed_and_not_found_is_damaged_and_healed() {
    let world = backed_up().await;
    let name = world.names(pack::FOLDER).await.remove(0);
    world.faults.absent.lock().insert(name.clone());

    assert_eq!(world.verify().await, (vec![name], vec![Damaged]));
    world.create(1).await.unwrap();

    assert_eq!(world.try_read_back().await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_pack_whose_blocks_are_unknown_stays_while_a_needed_one_is_damaged() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let rotten = world.names(pack::FOLDER).await;
    world.change(&rotten[0], |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    world.verify().await;
    world.create(1).await.unwrap();
    for name in world.names(pack::FOLDER).await.into_iter().filter(|name| !rotten.contains(name)) {
        let index = index::path(pack::name_in(&name).unwrap());
        world.faults.absent.lock().extend([name, index]);
    }

    world.prune(1).await.unwrap();

    world.faults.absent.lock().clear();
    assert_eq!(world.try_read_back().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn damage_stays_reported_although_the_mark_of_its_pack_is_lost() {
    let world = backed_up().await;
    let name = world.names(pack::FOLDER).await.pop().unwrap();
    world.change(&name, |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    world.verify().await;
    world.set(&[]);
    world.create(1).await.unwrap();
    for mark in world.names("retired").await {
        world.bucket(0).delete(&mark).await.unwrap();
    }

    verify::run(&world.job(0).0, &world.history(), Some(0.0)).await.unwrap();

    assert_eq!(world.problems().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_pack_whose_blocks_are_unknown_stays_next_to_damage_that_nobody_has_noticed() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let good = world.names(pack::FOLDER).await;
    for name in &good {
        world.faults.absent.lock().extend([name.clone(), index::path(pack::name_in(name).unwrap())]);
    }
    world.create(1).await.unwrap();
    let twin = world.names(pack::FOLDER).await.pop().unwrap();
    world.change(&twin, |bytes| *bytes.last_mut().unwrap() ^= 1).await;

    world.prune(1).await.unwrap();

    world.faults.absent.lock().clear();
    assert_eq!(world.try_read_back().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn the_next_backup_replaces_an_encrypted_pack_that_has_lost_one_byte() {
    for is_index_rebuilt in [false, true] {
        let world = World::with(&[1, 2, 3]).encrypted();
        world.create(1).await.unwrap();
        if is_index_rebuilt {
            for name in world.names(index::FOLDER).await {
                world.bucket(0).delete(&name).await.unwrap();
            }
            world.create(1).await.unwrap();
        }
        for name in world.names(pack::FOLDER).await {
            world.change(&name, |bytes| bytes.truncate(bytes.len() - 1)).await;
        }

        let backup = world.create(1).await.unwrap();

        assert_eq!(backup.uploaded_bytes, world.blocks.borrow().values().map(|data| data.len() as u64).sum::<u64>());
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_forgets_no_damage_whenever_the_location_goes_away() {
    for millis in (0..200).step_by(10) {
        check_while_going_away(millis).await;
    }
}

async fn check_while_going_away(millis: u64) {
    let world = backed_up().await;
    let (pack, id) = (world.names(pack::FOLDER).await.remove(0), world.finished().await.remove(0));
    let list = manifest::path(&id, "pins-000001.json");
    world.change(&list, |bytes| bytes[0] ^= 1).await;
    world.verify().await;
    world.change(&pack, |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    let name = pack::name_in(&pack).unwrap().to_owned();
    world.history().change_suspects(|packs| packs.extend([name])).await.unwrap();
    let bucket = world.bucket(0);
    let take_away = async {
        tokio::time::sleep(std::time::Duration::from_millis(millis)).await;
        let mut away = Vec::new();
        for folder in ["backups", pack::FOLDER, index::FOLDER] {
            for name in world.names(folder).await {
                away.push((bucket.get(&name).await.unwrap().unwrap(), name.clone()));
                bucket.delete(&name).await.unwrap();
            }
        }
        away
    };

    let (job, _reports) = world.job(10);
    let history = world.history();
    let (_can_fail, away) = futures::join!(verify::run(&job, &history, None), take_away);
    for (bytes, name) in away {
        bucket.put(&name, bytes).await.unwrap();
    }

    assert!(world.create(1).await.unwrap().uploaded_bytes > 0);
    assert!(world.problems().await.concat().contains(&format!("the backups are damaged, such as {id}")));
}

#[tokio::test(start_paused = true)]
async fn a_check_fails_if_a_backup_returns_that_it_has_missed() {
    let world = backed_up().await;
    let name = manifest::path(&world.finished().await[0], MANIFEST);
    let bucket = world.bucket(0);
    let bytes = bucket.get(&name).await.unwrap().unwrap();
    bucket.delete(&name).await.unwrap();
    let (job, mut reports) = world.job(10);
    let put_back = async {
        while !matches!(reports.recv().await, Some(Ok(cluster_types::backup::BackupReport::Object { .. }))) {}
        bucket.put(&name, bytes).await.unwrap();
    };

    let history = world.history();
    let checked = futures::join!(verify::run(&job, &history, None), put_back).0;

    assert!(checked.unwrap_err().to_string().contains("was away during the check"));
}

#[tokio::test(start_paused = true)]
async fn bytes_after_an_encrypted_pack_are_damage_and_cost_no_block() {
    let world = World::with(&[1, 2, 3]).encrypted();
    world.create(1).await.unwrap();
    let name = world.names(pack::FOLDER).await.remove(0);

    world.change(&name, |bytes| bytes.push(0)).await;

    assert_eq!((world.read_back().await, world.verify().await), (1, (vec![name], vec![Complete])));
}

#[tokio::test(start_paused = true)]
async fn no_block_of_the_last_chunk_of_a_cut_encrypted_pack_is_in_the_catalog() {
    let world = World::with(&[1]).encrypted();
    world.create(1).await.unwrap();
    let name = world.names(pack::FOLDER).await.remove(0);
    world.change(&name, |bytes| bytes.truncate(bytes.len() - 1)).await;
    let (job, _reports) = world.job(0);

    let catalog = Catalog::load(&job, Purpose::Read).await.unwrap();

    let cut = catalog.packs().iter().find(|it| pack::path(&it.name) == name).cloned().unwrap();
    assert_eq!(cut.data_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn a_suspect_pack_that_is_away_during_a_backup_is_not_relied_on_when_it_is_back() {
    let world = backed_up().await;
    let name = world.names(pack::FOLDER).await.remove(0);
    let bytes = world.bucket(0).get(&name).await.unwrap().unwrap();
    let suspect = pack::name_in(&name).unwrap().to_owned();
    world.history().change_suspects(|packs| packs.extend([suspect.clone()])).await.unwrap();
    world.bucket(0).delete(&name).await.unwrap();

    world.create(1).await.unwrap();
    world.bucket(0).put(&name, bytes).await.unwrap();

    assert!(crate::retired::check(&world.bucket(0), &[suspect]).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_has_vanished_is_listed_as_damaged() {
    let world = backed_up().await;
    let gone = world.names("backups").await;
    world.create(1).await.unwrap();
    for name in gone {
        world.bucket(0).delete(&name).await.unwrap();
    }

    let listed = world.history().survey(&world.bucket(0)).await.unwrap().summaries();

    assert_eq!(Vec::from_iter(listed.iter().map(|backup| backup.state)), [Damaged, Complete]);
}

#[tokio::test(start_paused = true)]
async fn a_pack_that_is_encrypted_again_costs_no_block() {
    let whole = World::with(&[1]).encrypted();
    whole.create(1).await.unwrap();
    let name = whole.names(pack::FOLDER).await.remove(0);
    // Each header has a random size.
    for _ in 0..8 {
        let world = whole.fork();
        let bucket = world.bucket(0);
        let content = bucket.read(&name).await.unwrap().unwrap().bytes;
        bucket.put(&name, bucket.seal(content.into())).await.unwrap();

        assert_eq!((world.read_back().await, world.verify().await.1), (1, vec![Complete]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pack_that_is_unreadable_with_its_index_goes_once_the_backups_are_whole_without_it() {
    let world = backed_up().await;
    let name = world.names(pack::FOLDER).await.remove(0);
    world.faults.unreadable.lock().extend([index::path(pack::name_in(&name).unwrap()), name.clone()]);
    assert!(world.prune(1).await.is_err());
    assert!(world.names(pack::FOLDER).await.contains(&name));

    world.create(1).await.unwrap();
    world.prune(1).await.unwrap();

    assert_eq!(world.verify().await, (vec![], vec![Complete]));
}

#[tokio::test(start_paused = true)]
async fn a_prune_keeps_a_pack_whose_copy_has_not_arrived_whole() {
    let world = World::with(&Vec::from_iter(1..=9));
    world.create(1).await.unwrap();
    let mut has_copied = false;
    for file in 1..=9 {
        let world = world.fork();
        world.set(&[file]);
        world.create(1).await.unwrap();
        world.faults.cuts_packs.store(true, std::sync::atomic::Ordering::Relaxed);

        has_copied |= world.prune(1).await.is_err();

        assert_eq!(world.read_back().await, 1, "{file}");
    }
    assert!(has_copied);
}

#[tokio::test(start_paused = true)]
async fn a_pack_that_has_lost_bytes_of_its_header_costs_no_block() {
    let world = backed_up().await;
    let name = world.names(pack::FOLDER).await.remove(0);
    world.change(&name, |bytes| drop(bytes.drain(10..20))).await;

    assert_eq!(world.try_read_back().await, Ok(1));
    assert_eq!(world.verify().await, (vec![name], vec![Complete]));
}

#[tokio::test(start_paused = true)]
async fn a_check_finds_the_blocks_of_a_pack_whose_bytes_have_shifted() {
    let world = backed_up().await;
    let name = world.names(pack::FOLDER).await.remove(0);
    world.change(&name, |bytes| bytes[10..].rotate_left(10)).await;

    assert_eq!(world.verify().await, (vec![name], vec![Complete]));
    assert_eq!(world.try_read_back().await, Ok(1));
}
