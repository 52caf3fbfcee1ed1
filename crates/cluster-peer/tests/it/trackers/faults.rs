//! Tests trackers with failed pins, and with an index that cannot be written.

use super::*;
use cluster_core::tracker::row::{Class, Row, replace};
use cluster_types::Timestamp;
use cluster_types::store::DatastoreExt;
use std::ops::Bound;

async fn listed(tracker: &Arc<dyn PinTracker>, filter: TrackerStatus) -> Vec<Cid> {
    let pages: Vec<_> = Arc::clone(tracker).status_all(filter).collect().await;
    pages.into_iter().flat_map(|page| page.expect("a page")).map(|info| info.cid).collect()
}

/// Pins this many CIDs, of which every second one fails. Returns those, in the listing order.
async fn half_fail(world: &World, count: u64) -> Vec<Cid> {
    let mut failing: Vec<Cid> = (0..count).step_by(2).map(cid).collect();
    world.daemon.world().unpinnable.extend(failing.iter().map(|cid| (*cid, "no such block".to_owned())));
    for number in 0..count {
        world.consensus.log_pin(pin(number, "p")).await.expect("pinned");
    }
    let (_tracker, tasks) = world.start(on_disk).await;
    until_idle().await;
    world.clock.advance(Duration::from_millis(500));
    world.consensus.log_pin(pin(1, "again")).await.expect("pinned");
    until_idle().await;
    tasks.stop().await;
    failing.sort_by_key(Cid::sort_key);
    failing
}

#[tokio::test]
async fn failed_pins_are_listed_without_reading_the_others_even_before_the_first_comparison() {
    let world = World::new();
    let failing = half_fail(&world, 3 * cluster_component::PAGE_MAX as u64).await;
    let (tracker, before) = (Arc::new(on_disk(world.parts())) as Arc<dyn PinTracker>, world.store.scans());

    assert!(listed(&tracker, TrackerStatus::ERROR).await == failing);

    assert_eq!(world.store.scans() - before, 2, "one for each page of the answer");
}

#[tokio::test]
async fn failed_pins_of_an_earlier_version_are_listed() {
    let world = World::new();
    let failing = half_fail(&world, 6).await;
    world.store.remove_range(Table::Failed, Bound::Unbounded, Bound::Unbounded).expect("removed");

    let (tracker, _tasks) = world.start(on_disk).await;

    assert_eq!(listed(&tracker, TrackerStatus::ERROR).await, failing);
    until_idle().await;
    assert_eq!(listed(&tracker, TrackerStatus::ERROR).await, failing);
}

#[tokio::test]
async fn work_whose_result_cannot_be_recorded_is_repeated_only_once_a_second() {
    let world = World::new();
    let (_tracker, _tasks) = world.start(on_disk).await;
    world.daemon.hold(cid(1));
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    until_idle().await;

    world.store.break_writes(Some(StoreError::Full("no space left".into())));
    world.daemon.let_go(&cid(1));

    for attempts in 1..4 {
        until_idle().await;
        assert_eq!(world.daemon.world().calls.iter().filter(|call| call.starts_with("pinned ")).count(), attempts);
        world.clock.advance(Duration::from_secs(1));
    }
}

#[tokio::test]
async fn a_copy_that_was_moved_while_the_disk_is_full_is_surplus_and_is_not_confirmed() {
    let world = World::new();
    let (tracker, _tasks) = world.start(on_disk).await;
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    until_idle().await;

    world.store.break_writes(Some(StoreError::Full("no space left".into())));
    world.consensus.log_pin(elsewhere(1)).await.expect("moved");
    until_idle().await;

    assert_eq!(tracker.surplus().await.map(|surplus| surplus.pins), Ok(1));
    assert_eq!(tracker.holds(vec![cid(1)]).await[0].status, TrackerStatus::REMOTE);
}

/// A pinset whose pins have rows, of which every `nth` is queued. Returns these, in the listing order.
async fn queue_every(world: &World, nth: u64, count: u64) -> Vec<Cid> {
    let (_, tasks) = world.start(on_disk).await;
    until_idle().await;
    tasks.stop().await;
    let (mut batch, mut queued) = (Batch::new(), Vec::new());
    for number in 0..count {
        let waiting = number.is_multiple_of(nth).then_some((Class::Normal, number));
        let status = if waiting.is_some() { TrackerStatus::PIN_QUEUED } else { TrackerStatus::PINNED };
        let row = Row {
            status,
            since: Timestamp::ZERO,
            attempts: 0,
            waiting,
            size: None,
            checked: None,
            error: String::new(),
        };
        replace(&mut batch, &cid(number), None, Some(&row));
        queued.extend(waiting.map(|_| cid(number)));
        world.consensus.change(PinsetChange::Pinned(Arc::new(pin(number, "")))).expect("pinned");
    }
    world.store.write(batch).expect("written");
    queued.sort_by_cached_key(Cid::sort_key);
    queued
}

#[tokio::test]
async fn queued_pins_are_listed_without_reading_the_others_even_before_the_first_comparison() {
    let world = World::new();
    let queued = queue_every(&world, 100, 12_000).await;
    let (tracker, before) = (Arc::new(on_disk(world.parts())) as Arc<dyn PinTracker>, world.store.scans());

    assert!(listed(&tracker, TrackerStatus::PIN_QUEUED).await == queued);
    assert_eq!(listed(&tracker, TrackerStatus::UNPIN_QUEUED).await, []);

    assert_eq!(world.store.scans() - before, 4, "two for each list");
}

#[tokio::test]
async fn a_result_is_recorded_soon_although_other_work_hangs() {
    let world = World::new();
    let (tracker, _tasks) = world.start(on_disk).await;
    world.daemon.hold(cid(1));
    for number in [1, 2] {
        world.consensus.log_pin(pin(number, "p")).await.expect("pinned");
    }
    until_idle().await;

    world.clock.advance(Duration::from_millis(5));

    eventually("it is pinned", || is_pinned(&tracker, 2)).await;
}
