//! Jobs are interrupted at each request, and run at the same time. Every finished backup must stay readable.

use super::world::World;
use crate::error::Error;
use crate::pack;
use crate::retention::Retention;
use cluster_types::backup::BackupState;
use futures::future::join;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Two backups. A prune removes some packs of the first, and rewrites others.
async fn prunable() -> World {
    let world = World::with(&[1, 2, 3, 4, 5, 6]);
    world.create(1).await.unwrap();
    world.set(&[2, 5]);
    world.create(1).await.unwrap();
    world
}

async fn after<T>(millis: u64, job: impl Future<Output = T>) -> T {
    sleep(Duration::from_millis(millis)).await;
    job.await
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_backup_harms_none_and_is_continued() {
    let before = World::with(&[1]);
    before.create(1).await.unwrap();
    before.set(&[1, 2, 3, 4, 5, 6]);
    let whole = before.fork().create(1).await.unwrap().uploaded_bytes;
    let mut least = u64::MAX;
    for millis in (5..).step_by(10) {
        let world = before.fork();
        if timeout(Duration::from_millis(millis), world.create(10)).await.is_ok() || world.finished().await.len() == 2 {
            break;
        }
        assert_eq!(world.read_back().await, 1, "after {millis} ms");
        world.prune(1).await.unwrap();

        let rest = world.create(1).await.unwrap().uploaded_bytes;
        assert!(rest <= least.min(whole), "after {millis} ms");
        assert_eq!(world.read_back().await, 2, "after {millis} ms");
        least = rest;
    }
    assert_eq!(least, 0);
}

#[tokio::test(start_paused = true)]
async fn the_packs_of_a_failed_backup_go_after_a_day_also_if_no_later_one_can_begin() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let needed = world.names(pack::FOLDER).await;
    world.set(&[2, 3]);
    let failed = world.create(1).await.unwrap();
    world.history().forget(&failed.id, &world.history().survey(&world.bucket(0)).await.unwrap()).await.unwrap();
    for name in world.names(&format!("backups/{}", failed.id)).await.iter().filter(|name| name.ends_with(".json")) {
        world.bucket(0).delete(name).await.unwrap();
    }
    world.history().begin(&failed.id, &world.history().survey(&world.bucket(0)).await.unwrap(), false).await.unwrap();
    world.prune(1).await.unwrap();
    assert_ne!(world.names(pack::FOLDER).await, needed);

    world.now.update(|now| now + 2 * 24 * 3600);
    world.prune(1).await.unwrap();

    assert_eq!((world.names(pack::FOLDER).await, world.read_back().await), (needed, 1));
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_prune_harms_no_backup_and_the_next_one_completes_it() {
    let before = prunable().await;
    let pruned = before.fork();
    pruned.prune(1).await.unwrap();
    let old_packs = before.names(pack::FOLDER).await;
    let mut interrupted_after = BTreeSet::new();
    for millis in (5..).step_by(10) {
        let world = before.fork();
        if let Ok(ended) = timeout(Duration::from_millis(millis), world.prune(10)).await {
            ended.unwrap();
            break;
        }
        interrupted_after.insert(last_step(&world, &old_packs).await);
        assert!(world.read_back().await >= 1, "after {millis} ms");
        assert_eq!(world.verify().await.0, Vec::<String>::new(), "after {millis} ms");

        world.prune(1).await.unwrap();
        assert_eq!(world.read_back().await, 1, "after {millis} ms");
        assert!(world.stored_bytes().await < before.stored_bytes().await, "after {millis} ms");
        assert_eq!(world.names("backups").await, pruned.names("backups").await, "after {millis} ms");
    }
    let steps = [Step::None, Step::RemovedBackup, Step::RetiredPacks, Step::RemovedPacks, Step::CopiedBlocks];
    assert_eq!(interrupted_after, steps.into());
}

/// The steps of a prune, in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    None,
    RemovedBackup,
    RetiredPacks,
    RemovedPacks,
    CopiedBlocks,
}

/// The last step of a prune that has changed a [`prunable`] location.
async fn last_step(world: &World, old_packs: &[String]) -> Step {
    let packs = world.names(pack::FOLDER).await;
    if packs.iter().any(|name| !old_packs.contains(name)) {
        Step::CopiedBlocks
    } else if packs != old_packs {
        Step::RemovedPacks
    } else if !world.names("retired").await.is_empty() {
        Step::RetiredPacks
    } else if world.read_back().await == 1 {
        Step::RemovedBackup
    } else {
        Step::None
    }
}

/// The backup needs content that only the old backup has, and that the prune wants to remove.
#[tokio::test(start_paused = true)]
async fn a_prune_never_harms_a_backup_that_runs_at_the_same_time() {
    let before = prunable().await;
    let mut outcomes = BTreeSet::new();
    before.set(&[1, 3, 4, 7]);
    for (backup_pace, prune_pace) in [(10, 10), (1, 10), (10, 1)] {
        for lead in (-300..200_i64).step_by(7) {
            let world = before.fork();
            let wait = |lead: i64| lead.max(0).unsigned_abs();
            let (backup, prune) =
                join(after(wait(-lead), world.create(backup_pace)), after(wait(lead), world.prune(prune_pace))).await;
            let case = format!("paces {backup_pace} and {prune_pace}, lead {lead}: {backup:?}, {prune:?}");

            assert_eq!(world.try_read_back().await.map(|count| count > 0), Ok(true), "{case}");
            world.prune(1).await.expect(&case);
            assert_eq!(world.try_read_back().await, Ok(1), "{case}");
            outcomes.insert((backup.is_ok(), prune.is_ok()));
        }
    }
    assert!(outcomes.is_superset(&[(true, true), (true, false), (false, true)].into()), "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_verification_during_a_prune_finds_no_damage() {
    let before = prunable().await;
    for (verify_pace, prune_pace) in [(10, 10), (1, 10), (10, 1)] {
        for lead in (-300..300_i64).step_by(7) {
            let world = before.fork();
            let wait = |lead: i64| lead.max(0).unsigned_abs();
            let ((objects, states), pruned) =
                join(after(wait(-lead), world.verify_at(verify_pace)), after(wait(lead), world.prune(prune_pace)))
                    .await;
            let case =
                format!("paces {verify_pace} and {prune_pace}, lead {lead}: {objects:?}, {states:?}, {pruned:?}");

            assert!(pruned.is_ok() && objects.is_empty(), "{case}");
            assert_eq!(states.last(), Some(&BackupState::Complete), "{case}");
            assert!(!states.contains(&BackupState::Damaged), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_clusters_that_begin_at_the_same_time_at_most_one_gets_the_location() {
    let mut outcomes = BTreeSet::new();
    for lead in (0..80).step_by(5) {
        let world = World::with(&[1]);
        let other = world.stranger();

        let ended = join(world.create(10), after(lead, other.create(10))).await;

        assert!(ended.0.is_err() || ended.1.is_err(), "lead {lead}");
        // If both have failed, the location is still free.
        world.create(1).await.unwrap();
        other.create(1).await.unwrap_err();
        outcomes.insert(matches!(ended.1, Err(Error::Conflict(_))));
    }
    assert_eq!(outcomes, [false, true].into(), "it is refused before its announcement, or after it");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_loses_the_race_for_a_location_and_is_killed_does_not_get_it() {
    let mut finished = 0;
    for (lead, life) in (0..80).step_by(5).flat_map(|lead| (5..120).step_by(10).map(move |life| (lead, life))) {
        let world = World::with(&[1]);
        let other = world.stranger();
        // Its backup gets the later ID.
        other.now.update(|now| now + 60);

        let killed = after(lead, async { timeout(Duration::from_millis(life), other.create(10)).await });
        if join(world.create(10), killed).await.0.is_ok() {
            finished += 1;
            other.create(1).await.expect_err(&format!("lead {lead}, killed after {life} ms"));
        }
    }
    assert!(finished > 0);
}

#[tokio::test(start_paused = true)]
async fn a_takeover_holds_against_a_backup_that_begins_at_the_same_time() {
    for lead in (0..80).step_by(5) {
        let world = World::with(&[1]);
        world.create(1).await.unwrap();
        let other = world.stranger();
        // Its backups get the later IDs.
        world.now.update(|now| now + 60);

        join(world.create(10), after(lead, other.take_over())).await.1.unwrap();

        world.prune(1).await.expect_err(&format!("lead {lead}"));
        other.create(1).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_one_prune_keeps_and_another_removes_has_not_vanished() {
    let before = prunable().await;
    for (lead, millis) in (0..400).step_by(10).flat_map(|lead| [(lead, 1), (lead, 30)]) {
        let world = before.fork();
        let keeping = world.prune_by(10, Retention { last: 2, ..Retention::default() }, false);

        let _either_can_fail = join(after(lead, keeping), after(150, world.prune(millis))).await;

        assert_eq!(world.history().survey(&world.bucket(0)).await.unwrap().vanished, [], "lead {lead}, {millis} ms");
    }
}

/// Two backups at the same time have stored each block twice. A verification retires one copy while a prune removes the
/// other, and then a second prune wants to remove the retired one.
#[tokio::test(start_paused = true)]
async fn two_prunes_never_remove_both_copies_of_a_block() {
    let before = World::with(&[1, 2, 3]);
    let (one, other) = join(before.create(10), before.create(10)).await;
    let first = one.unwrap().id;
    other.unwrap();
    let both_copies = before.stored_bytes().await;
    let mut outcomes = BTreeSet::new();
    for lead in (0..250).step_by(5) {
        let world = before.fork();
        let second = async {
            for name in pack::list(&world.bucket(0), pack::FOLDER, pack::SUFFIX).await.unwrap().keys() {
                if name.starts_with(&first) {
                    crate::retired::retire(&world.bucket(0), name).await.unwrap();
                }
            }
            world.prune(1).await
        };
        let ended = join(world.prune(10), after(lead, second)).await;
        let case = format!("lead {lead}: {ended:?}");

        assert_eq!(world.try_read_back().await, Ok(1), "{case}");
        // A prune can also miss the files of the old backup, while the other one removes them.
        let is_noticed = |error: &Error| match error {
            Error::Damaged { name, .. } => name.starts_with(&format!("backups/{first}/")),
            error => matches!(error, Error::Conflict(_)),
        };
        assert!([&ended.0, &ended.1].into_iter().filter_map(|end| end.as_ref().err()).all(is_noticed), "{case}");
        world.prune(1).await.expect(&case);
        assert_eq!(world.try_read_back().await, Ok(1), "{case}");
        assert!(world.stored_bytes().await < both_copies, "{case}");
        outcomes.insert((ended.0.is_ok(), ended.1.is_ok()));
    }
    assert!(outcomes.is_superset(&[(true, true), (false, true)].into()), "{outcomes:?}");
}
