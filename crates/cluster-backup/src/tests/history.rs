//! A location has an owner and an order, and the cluster notices what it loses.

use super::world::World;
use crate::create;
use crate::history::History;
use crate::manifest::{self, MANIFEST, Manifest};
use crate::retention::Retention;
use cluster_types::backup::BackupState::{Complete, Damaged};

const YEAR_SECS: i64 = 365 * 24 * 3600;

async fn objects(world: &World) -> Vec<String> {
    [world.names("backups").await, world.names("packs").await, world.names("retired").await].concat()
}

#[tokio::test(start_paused = true)]
async fn another_cluster_only_reads_a_location_until_it_takes_over() {
    let archive = World::with(&[1, 2]);
    archive.create(1).await.unwrap();
    let other = archive.stranger();
    other.set(&[3]);
    archive.change(&archive.names("packs").await[0], |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    let before = objects(&archive).await;

    for error in [other.create(1).await.unwrap_err(), other.prune(1).await.unwrap_err()] {
        assert!(error.to_string().contains("belongs to another cluster"), "{error}");
    }
    assert_eq!((other.verify().await.1, objects(&archive).await), (vec![Damaged], before));

    other.take_over().await.unwrap();
    other.create(1).await.unwrap();
    archive.prune(1).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_cluster_loses_the_location_with_the_next_backup() {
    let archive = World::with(&[1]);
    archive.create(1).await.unwrap();
    let copy = archive.twin();

    archive.create(1).await.unwrap();

    copy.create(1).await.unwrap_err();
    copy.prune(1).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn the_backup_that_was_made_last_stays_whatever_the_clock_says() {
    let world = World::with(&[1]);
    world.now.update(|now| now + YEAR_SECS);
    world.create(1).await.unwrap();
    world.now.update(|now| now - YEAR_SECS);
    world.set(&[2]);
    let last = world.create(1).await.unwrap().id;

    world.prune(1).await.unwrap();

    assert_eq!((world.finished().await, world.read_back().await), (vec![last], 1));
}

#[tokio::test(start_paused = true)]
async fn the_schedule_keeps_the_last_backup_from_before_a_mass_unpin() {
    let world = World::with(&[1, 2, 3]);
    world.create(1).await.unwrap();
    let full = world.create(1).await.unwrap().id;
    for files in [&[][..], &[], &[], &[4, 5], &[4, 5, 6], &[4, 5, 6]] {
        world.set(files);
        world.create(1).await.unwrap();

        world.prune_by(1, Retention { last: 1, ..Retention::default() }, true).await.unwrap();

        assert_eq!(world.finished().await[0], full);
    }
    assert_eq!(world.read_back().await, 3);
    world.prune(1).await.unwrap();
    assert_eq!(world.read_back().await, 1, "an operator can remove it");
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_has_lost_its_manifest_is_damaged_until_its_loss_is_accepted() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    world.set(&[1, 2]);
    let name = manifest::path(&world.create(1).await.unwrap().id, MANIFEST);
    world.bucket(0).delete(&name).await.unwrap();

    assert_eq!(world.verify().await, (vec![name], vec![Complete, Damaged]));

    world.prune(1).await.unwrap_err();
    world.create(1).await.unwrap();
    assert!(matches!(&world.problems().await[..], [only] if only.contains("have vanished")));
    world.take_over().await.unwrap();
    // A copy that was taken while that backup ran looks the same.
    assert!(matches!(&world.problems().await[..], [only] if only.contains("not read there yet")));
    world.verify().await;
    assert_eq!(world.problems().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_location_of_version_1_is_continued_by_its_peer_without_another_upload() {
    let old = World::with(&[1, 2]);
    let first = old.create(1).await.unwrap();
    let bucket = old.bucket(0);
    bucket.delete(&manifest::path(&first.id, "sequence-000001")).await.unwrap();
    old.change(&manifest::path(&first.id, MANIFEST), |bytes| {
        let Manifest { pins, pins_incomplete, uploaded_bytes, files, .. } = serde_json::from_slice(bytes).unwrap();
        let fields = serde_json::json!({
            "version": 1, "pins": pins, "pins_incomplete": pins_incomplete, "uploaded_bytes": uploaded_bytes, "files": files,
        });
        *bytes = fields.to_string().into();
    })
    .await;
    let upgraded = old.stranger();
    upgraded.create(1).await.unwrap_err();
    let history = History { inherited: Some(first.started_at), ..upgraded.history() };

    let second = create::run(&upgraded.job(0).0, &history, &upgraded, Default::default(), false).await.unwrap();

    assert_eq!((second.uploaded_bytes, upgraded.finished().await), (0, vec![first.id, second.id]));
    assert_eq!(upgraded.read_back().await, 2);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_pruned_while_a_backup_has_vanished_also_one_of_a_former_owner() {
    let former = World::with(&[1]);
    let id = former.create(1).await.unwrap().id;
    let world = former.stranger();
    world.set(&[2]);
    world.take_over().await.unwrap();
    for name in world.names("backups").await.iter().filter(|name| name.contains(&id)) {
        world.bucket(0).delete(name).await.unwrap();
    }
    let before = objects(&world).await;

    assert!(world.prune(1).await.unwrap_err().to_string().contains("has vanished"));

    assert_eq!(objects(&world).await, before);
}

#[tokio::test(start_paused = true)]
async fn what_is_known_of_a_location_outlives_a_change_of_its_address() {
    let world = World::with(&[1]);
    let vanished = world.create(1).await.unwrap().id;
    world.create(1).await.unwrap();
    world.bucket(0).delete(&crate::manifest::path(&vanished, crate::manifest::MANIFEST)).await.unwrap();
    let packs = world.names(crate::pack::FOLDER).await;
    let suspects = packs.iter().filter_map(|path| crate::pack::name_in(path)).map(str::to_owned);
    world.history().change_suspects(|packs| packs.extend(suspects)).await.unwrap();
    let moved = crate::history::History { place: "other".into(), ..world.history() };

    let backup = crate::create::run(&world.job(0).0, &moved, &world, Default::default(), false).await.unwrap();

    assert!(backup.uploaded_bytes > 0);
    assert_eq!(moved.survey(&world.bucket(0)).await.unwrap().vanished, [(vanished, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_was_made_at_another_address_is_missed_at_the_first() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let moved = crate::history::History { place: "other".into(), ..world.history() };
    let id = crate::create::run(&world.job(0).0, &moved, &world, Default::default(), false).await.unwrap().id;

    for name in world.names(&format!("backups/{id}")).await {
        world.bucket(0).delete(&name).await.unwrap();
    }

    let survey = world.history().survey(&world.bucket(0)).await.unwrap();
    let chosen_until = |until| survey.vanished_after(&survey.backups[0], until).count();
    assert_eq!([None, crate::manifest::time_of(&id), Some(Default::default())].map(chosen_until), [1, 1, 0]);
    assert!(world.prune(1).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_takeover_leaves_the_records_of_a_copy_of_the_location() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let copy = world.fork();
    let other = crate::history::History { place: "other".into(), ..world.history() };
    crate::create::run(&copy.job(0).0, &other, &world, Default::default(), false).await.unwrap();

    world.take_over().await.unwrap();

    for (history, location) in [(&world.history(), &world), (&other, &copy)] {
        let survey = history.survey(&location.bucket(0)).await.unwrap();
        assert_eq!((survey.is_ours(), survey.vanished), (true, vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_schedule_keeps_a_backup_of_a_former_owner_that_has_lost_its_manifest() {
    let old = World::with(&[1]);
    let id = old.create(1).await.unwrap().id;
    old.bucket(0).delete(&crate::manifest::path(&id, crate::manifest::MANIFEST)).await.unwrap();
    let world = old.stranger();
    world.take_over().await.unwrap();

    world.prune_by(0, Retention { last: 1, ..Retention::default() }, true).await.unwrap();

    assert!(!world.names(&format!("backups/{id}")).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_prune_of_a_copy_leaves_the_records_of_the_original() {
    let world = World::with(&[1]);
    let id = world.create(1).await.unwrap().id;
    let copy = world.fork();
    let other = crate::history::History { place: "other".into(), ..world.history() };
    crate::create::run(&copy.job(0).0, &other, &world, Default::default(), false).await.unwrap();
    world.take_over().await.unwrap();

    crate::prune::run(&copy.job(0).0, &other, keeping_one()).await.unwrap();

    world.bucket(0).delete(&crate::manifest::path(&id, crate::manifest::MANIFEST)).await.unwrap();
    assert_eq!(world.history().survey(&world.bucket(0)).await.unwrap().vanished, [(id, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_pruned_only_once_a_backup_has_begun_there_and_the_original_stays_known() {
    let world = World::with(&[1]);
    let id = world.create(1).await.unwrap().id;
    world.create(1).await.unwrap();
    let copy = world.fork();
    let other = History { place: "other".into(), ..world.history() };
    let refused = crate::prune::run(&copy.job(0).0, &other, keeping_one()).await.unwrap_err();
    assert!(refused.to_string().contains("this can be a copy"), "{refused}");
    // As in a location that is full.
    other.begin("failed", &other.survey(&copy.bucket(0)).await.unwrap(), false).await.unwrap();

    crate::prune::run(&copy.job(0).0, &other, keeping_one()).await.unwrap();

    assert_eq!((copy.finished().await.len(), other.survey(&copy.bucket(0)).await.unwrap().vanished), (1, vec![]));
    world.bucket(0).delete(&manifest::path(&id, MANIFEST)).await.unwrap();
    assert_eq!(world.history().survey(&world.bucket(0)).await.unwrap().vanished, [(id, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_was_pruned_at_another_address_is_not_missed() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let moved = crate::history::History { place: "other".into(), ..world.history() };
    crate::create::run(&world.job(0).0, &moved, &world, Default::default(), false).await.unwrap();

    crate::prune::run(&world.job(0).0, &moved, keeping_one()).await.unwrap();

    for _ in 0..2 {
        assert_eq!(world.history().survey(&world.bucket(0)).await.unwrap().vanished, []);
        world.create(1).await.unwrap();
    }
    assert_eq!(moved.survey(&world.bucket(0)).await.unwrap().vanished, []);
}

#[tokio::test(start_paused = true)]
async fn a_backup_at_another_address_is_remembered_although_jobs_have_overlapped_with_it() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    world.create(1).await.unwrap();
    let other = History { place: "other".into(), ..world.history() };
    let (slow, _reports) = world.job(100);
    let meanwhile = async {
        while world.names("backups").await.iter().all(|name| !name.ends_with("sequence-000003")) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        world.prune(1).await.unwrap();
        world.create(1).await.unwrap();
    };
    let id = futures::join!(create::run(&slow, &other, &world, Default::default(), false), meanwhile).0.unwrap().id;
    create::run(&world.job(0).0, &other, &world, Default::default(), false).await.unwrap();

    world.bucket(0).delete(&manifest::path(&id, MANIFEST)).await.unwrap();

    assert_eq!(world.history().survey(&world.bucket(0)).await.unwrap().vanished, [(id, 3)]);
}

#[tokio::test(start_paused = true)]
async fn backups_that_those_of_another_location_have_replaced_are_missed() {
    let world = World::with(&[1]);
    let unrelated = world.fork();
    let id = world.create(1).await.unwrap().id;
    let other = History { place: "other".into(), ..world.history() };
    create::run(&unrelated.job(0).0, &other, &world, Default::default(), false).await.unwrap();

    let survey = world.history().survey(&unrelated.bucket(0)).await.unwrap();

    assert_eq!(survey.vanished, [(id, 1)]);
}

#[tokio::test(start_paused = true)]
async fn damage_that_was_found_at_another_address_counts_until_a_later_check() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    world.verify().await;
    let copy = world.fork();
    copy.change(&copy.names("packs").await[0], |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    let other = History { place: "other".into(), ..world.history() };

    crate::verify::run(&copy.job(0).0, &other, None).await.unwrap();

    assert!(matches!(&world.problems().await[..], [only] if only.contains("the backups are damaged")));
    world.verify().await;
    assert_eq!(world.problems().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_a_problem_until_a_check_has_read_all_of_it() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    world.verify().await;
    let other = History { place: "other".into(), ..world.history() };

    let problems =
        async || crate::status::problems(&other.read().await.unwrap(), &["other".into()], Default::default());
    world.set(&[1, 2]);
    let copy = world.fork();

    create::run(&copy.job(0).0, &other, &world, Default::default(), false).await.unwrap();

    assert!(matches!(&problems().await[..], [only] if only.contains("were not read there")));
    crate::verify::run(&copy.job(0).0, &other, Some(0.0)).await.unwrap();
    assert_eq!(problems().await, [""; 0]);
    assert!(other.read().await.unwrap().checked("other").is_some_and(|checked| checked.completed_at.is_some()));
    create::run(&copy.job(0).0, &world.history(), &world, Default::default(), false).await.unwrap();
    assert!(matches!(&world.problems().await[..], [only] if only.contains("were not read there")), "copied back");
}

#[tokio::test(start_paused = true)]
async fn a_folder_keeps_its_problems_when_it_becomes_a_setting_and_when_that_ends() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let of_file = History { former: Some("setting".into()), ..world.history() };
    let of_setting = History { place: "setting".into(), former: Some(of_file.place.clone()), ..world.history() };
    of_file.await_check("a list is missing").await.unwrap();
    let problems = async |history: &History<_>| {
        let remembered = history.read().await.unwrap();
        crate::status::problems(&remembered, &history.reported_places(&remembered), Default::default())
    };

    for history in [&of_setting, &of_file] {
        assert_eq!(problems(history).await.len(), 1);
        history.take_from_former().await.unwrap();
        create::run(&world.job(1).0, history, &world, Default::default(), false).await.unwrap();

        assert!(matches!(&problems(history).await[..], [only] if only.contains("a list is missing")));
    }
}

#[tokio::test(start_paused = true)]
async fn damage_that_is_met_at_an_address_without_backups_counts_at_the_one_that_has_them() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();

    History { place: "other".into(), ..world.history() }.await_check("a list is missing").await.unwrap();

    assert!(matches!(&world.problems().await[..], [only] if only.contains("a list is missing")));
}

#[tokio::test(start_paused = true)]
async fn a_takeover_that_has_written_nothing_makes_no_second_owner() {
    let archive = World::with(&[1]);
    archive.create(1).await.unwrap();
    let other = archive.stranger();
    let survey = other.history().survey(&other.bucket(0)).await.unwrap();

    other.history().begin("failed", &survey, true).await.unwrap();

    assert!(other.prune(1).await.unwrap_err().to_string().contains("belongs to another cluster"));
}

fn keeping_one() -> crate::prune::Order {
    let retention = Retention { last: 1, ..Retention::default() };
    crate::prune::Order { retention, is_cautious: false, is_dry_run: false }
}

#[tokio::test(start_paused = true)]
async fn the_size_of_a_backup_counts_a_shared_block_once() {
    let world = World::with(&[1, 2]);

    world.create(1).await.unwrap();

    let blocks = std::collections::BTreeMap::from_iter([1, 2].into_iter().flat_map(super::world::blocks_of));
    let stored = manifest::list(&world.bucket(0)).await.unwrap().remove(0);
    let size = stored.intact_manifest().and_then(|manifest| manifest.content_bytes);
    assert_eq!(size, Some(blocks.values().map(|data| data.len() as u64).sum()));
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_a_check_has_found_damaged_replaces_no_whole_one() {
    let world = World::with(&[1]);
    let whole = world.create(1).await.unwrap().id;
    world.set(&[2]);
    world.create(1).await.unwrap();
    world.change(&world.names("packs").await[1], |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    assert_eq!(world.verify().await.1, [Complete, Damaged]);

    world.prune(1).await.unwrap();

    assert_eq!(world.finished().await[0], whole);
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_needs_a_suspect_pack_replaces_no_whole_one() {
    let world = World::with(&[1]);
    let whole = world.create(1).await.unwrap().id;
    world.set(&[2]);
    world.create(1).await.unwrap();
    let last = world.names("packs").await.pop().unwrap();
    let name = crate::pack::name_in(&last).unwrap().to_owned();
    let elsewhere = History { place: "other".into(), ..world.history() };
    elsewhere.change_suspects(|packs| packs.extend([name])).await.unwrap();

    world.prune(1).await.unwrap();

    assert_eq!(world.finished().await[0], whole);
}

#[tokio::test(start_paused = true)]
async fn a_pack_stays_suspect_for_a_prune_after_a_backup_has_retired_it() {
    let world = World::with(&[1]);
    let whole = world.create(1).await.unwrap().id;
    world.set(&[2]);
    world.create(1).await.unwrap();
    let last = world.names("packs").await.pop().unwrap();
    let name = crate::pack::name_in(&last).unwrap().to_owned();
    world.history().change_suspects(|packs| packs.extend([name])).await.unwrap();
    world.blocks.borrow_mut().remove(&super::world::block(2, 0).0);
    world.create(1).await.unwrap();

    world.prune(1).await.unwrap();

    assert_eq!(world.finished().await[0], whole);
}

#[tokio::test(start_paused = true)]
async fn damage_that_a_former_owner_has_found_counts_in_a_prune() {
    let world = World::with(&[1]);
    let whole = world.create(1).await.unwrap().id;
    world.set(&[2]);
    world.create(1).await.unwrap();
    world.change(&world.names("packs").await[1], |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    world.verify().await;
    world.records.take();
    world.blocks.borrow_mut().remove(&super::world::block(2, 0).0);
    let mut options = cluster_types::backup::BackupOptions::default();
    options.takes_over = true;
    create::run(&world.job(0).0, &world.history(), &world, options, false).await.unwrap();

    world.prune(1).await.unwrap();

    assert_eq!(world.finished().await[0], whole);
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_needs_a_pack_of_the_wrong_size_replaces_no_whole_one() {
    let world = World::with(&[1]);
    let whole = world.create(1).await.unwrap().id;
    world.set(&[2]);
    world.create(1).await.unwrap();
    world.change(&world.names("packs").await[1], |bytes| bytes.insert(bytes.len() - 10, 0)).await;

    world.prune(1).await.unwrap();

    assert_eq!(world.finished().await[0], whole);
}

#[tokio::test(start_paused = true)]
async fn backups_whose_packs_have_moved_without_them_are_missed_at_the_new_address() {
    let world = World::with(&[1]);
    let id = world.create(1).await.unwrap().id;
    world.set(&[2]);
    for name in world.names("backups").await {
        world.bucket(0).delete(&name).await.unwrap();
    }
    let moved = History { place: "other".into(), ..world.history() };
    create::run(&world.job(0).0, &moved, &world, Default::default(), false).await.unwrap();

    let refused = crate::prune::run(&world.job(0).0, &moved, keeping_one()).await.unwrap_err();

    assert!(refused.to_string().contains(&format!("{id} has vanished")), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn the_numbers_of_backups_go_on_at_an_empty_location() {
    let world = World::with(&[1]);
    let empty = world.fork();
    world.create(1).await.unwrap();
    let other = History { place: "other".into(), ..world.history() };

    create::run(&empty.job(0).0, &other, &world, Default::default(), false).await.unwrap();

    assert_eq!(manifest::list(&empty.bucket(0)).await.unwrap()[0].sequence(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_takeover_of_a_copy_does_not_give_a_cluster_the_original() {
    let archive = World::with(&[1]);
    archive.create(1).await.unwrap();
    let copy = archive.fork();
    let trial = archive.stranger();
    let at_copy = History { place: "other".into(), ..trial.history() };
    let mut options = cluster_types::backup::BackupOptions::default();
    options.takes_over = true;
    create::run(&copy.job(0).0, &at_copy, &trial, options, false).await.unwrap();

    let refused = trial.create(1).await.unwrap_err();

    assert!(refused.to_string().contains("belongs to another cluster"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_pruned_while_the_users_of_a_backup_that_stays_are_damaged() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let lists = world.names(&format!("backups/{}", world.create(1).await.unwrap().id)).await;
    world.change(lists.iter().find(|name| name.contains(manifest::RECORDS)).unwrap(), |bytes| bytes[2] ^= 1).await;

    world.prune(1).await.unwrap_err();

    assert_eq!(world.finished().await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_backup_of_an_unfinished_restore_stays() {
    let world = World::with(&[1, 2]);
    let restored = world.create(1).await.unwrap();
    world.history().set_restore(Some((restored.started_at, &restored.id))).await.unwrap();
    world.set(&[1]);
    let latest = world.create(1).await.unwrap();

    world.prune(1).await.unwrap();

    assert_eq!(world.finished().await, [restored.id, latest.id]);
}

#[tokio::test(start_paused = true)]
async fn a_check_does_not_count_for_an_older_copy_that_is_taken_over() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let later = world.create(1).await.unwrap().id;
    world.verify().await;
    for name in world.names("backups").await.iter().filter(|name| name.contains(&later)) {
        world.bucket(0).delete(name).await.unwrap();
    }

    world.create(1).await.unwrap();
    world.take_over().await.unwrap();

    assert!(world.problems().await.concat().contains("not read there yet"));
    world.verify().await;
    assert_eq!(world.problems().await, [""; 0]);
}
