//! Tests trackers whose daemon searches for content that nobody has.

use super::integrity::pass;
use super::*;

/// The pins below this number exist.
const EXISTING: u64 = 10;

/// A world in which a search for other pins fails after a minute.
fn searching() -> World {
    let world = World::new();
    world.daemon.set_pace(Arc::clone(&world.clock) as Arc<dyn Clock>, Duration::ZERO);
    world.daemon.set_source(Arc::new(|wanted| (0..EXISTING).any(|number| cid(number) == *wanted)));
    world
}

/// A pin that the cluster has just accepted.
fn fresh(world: &World, number: u64) -> Pin {
    Pin { timestamp: world.clock.now().wall, ..pin(number, "p") }
}

async fn pin_missing(world: &World, numbers: std::ops::Range<u64>) {
    for number in numbers {
        world.consensus.log_pin(fresh(world, number)).await.expect("pinned");
        if number.is_multiple_of(100) {
            until_idle().await;
        }
    }
}

#[tokio::test]
async fn repairs_moved_pins_and_uploads_do_not_wait_behind_searches() {
    for make in [on_disk as fn(Parts) -> TrackerComponent, in_memory] {
        let world = searching();
        let (tracker, _tasks) = world.start(make).await;
        world.consensus.log_pin(pin(1, "to be damaged")).await.expect("pinned");
        world.consensus.log_pin(elsewhere(2)).await.expect("pinned");
        pass(&world, 1).await;
        pin_missing(&world, 100..2_100).await;
        pass(&world, 5).await;

        world.daemon.corrupt(cid(1));
        world.daemon.read(cid(1));
        world.consensus.log_pin(pin(2, "moved here")).await.expect("pinned");
        world.consensus.log_pin(fresh(&world, 3)).await.expect("pinned");
        pass(&world, 5).await;

        for number in 1..=3 {
            assert_eq!(status(&tracker, number).await, TrackerStatus::PINNED, "{number}");
        }
        assert_eq!(listed(&tracker, TrackerStatus::ERROR).await, [], "a short attempt is no failure");
        assert_eq!(listed(&tracker, TrackerStatus::PINNING).await.len(), 10);
    }
}

#[tokio::test]
async fn a_pin_between_searches_gets_its_short_attempt_after_a_restart() {
    let world = searching();
    let (_, tasks) = world.start(on_disk).await;
    pin_missing(&world, 100..200).await;
    world.consensus.log_pin(fresh(&world, 1)).await.expect("pinned");
    pin_missing(&world, 200..300).await;
    pass(&world, 1).await;
    tasks.stop().await;
    assert_eq!(world.daemon.holds(&cid(1)), None);

    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 25).await;

    assert_eq!(status(&tracker, 1).await, TrackerStatus::PINNED);
}

#[tokio::test]
async fn a_failed_pin_stays_an_error_until_a_retry_makes_progress() {
    let world = searching();
    let (tracker, _tasks) = world.start(on_disk).await;
    world.consensus.log_pin(pin(100, "p")).await.expect("pinned");
    pass(&world, 30).await;
    assert_eq!(status(&tracker, 100).await, TrackerStatus::PINNING);
    pass(&world, 35).await;

    for _ in 0..8 {
        Arc::clone(&tracker).recover_all().count().await;
        pass(&world, 10).await;
        assert_eq!(listed(&tracker, TrackerStatus::UNDEFINED).await, [(cid(100), TrackerStatus::PIN_ERROR)]);
    }

    world.daemon.hold(cid(100));
    world.daemon.set_source(Arc::new(|_| true));
    world.daemon.world().unpinnable.insert(cid(100), "the running attempt fails".into());
    pass(&world, 70).await;
    assert_eq!(status(&tracker, 100).await, TrackerStatus::PINNING);
}
