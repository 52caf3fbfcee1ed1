//! Tests copies for which the index has no rows, while their pins are allocated to other peers.

use super::*;
use cluster_peer::former;
use cluster_types::store::DatastoreExt;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

/// A peer that has held the first pin until it stopped. The other peers confirm their copies once the flag is set.
async fn stopped_holder(make: fn(Parts) -> TrackerComponent) -> (World, Arc<AtomicBool>) {
    let (mut world, confirms) = (World::new(), Arc::new(AtomicBool::new(false)));
    let flag = Arc::clone(&confirms);
    world.others = Arc::new(move |peer, cids| {
        answering(if flag.load(Ordering::SeqCst) { CopyState::Confirmed } else { CopyState::Silent })(peer, cids)
    });
    world.consensus.log_pin(pin(1, "p")).await.expect("pinned");
    let (tracker, tasks) = world.start(make).await;
    eventually("it is held", || is_pinned(&tracker, 1)).await;
    tracker.shutdown().await;
    tasks.stop().await;
    (world, confirms)
}

async fn expect_hand_over(world: &World, tracker: &Arc<dyn PinTracker>, confirms: &AtomicBool) {
    let is_kept = || {
        world.clock.advance(Duration::from_millis(100));
        let short = tracker.status(&cid(1)).now_or_never().map(|info| info.status);
        short.is_some_and(|short| CopyState::of(short.status, &short.error) == CopyState::Kept)
    };
    eventually("the copy counts", is_kept).await;
    assert!(world.daemon.holds(&cid(1)).is_some());
    confirms.store(true, Ordering::SeqCst);
    let is_gone = || {
        world.clock.advance(Duration::from_secs(1));
        world.daemon.holds(&cid(1)).is_none()
    };
    eventually("it is given up", is_gone).await;
}

#[tokio::test]
async fn the_index_in_memory_finds_the_copy_of_a_pin_that_has_moved_meanwhile() {
    let (world, confirms) = stopped_holder(in_memory).await;
    world.consensus.log_pin(elsewhere(1)).await.expect("moved");

    let (tracker, tasks) = world.start(in_memory).await;

    expect_hand_over(&world, &tracker, &confirms).await;
    tasks.stop().await;
}

#[tokio::test]
async fn a_copy_from_before_a_cleanup_counts_when_its_pin_returns_for_other_peers() {
    for returns_later in [false, true] {
        let (world, confirms) = stopped_holder(on_disk).await;
        let (store, now) = (&*world.store, || world.clock.now().wall);
        former::remember(store, &mut [pin(1, "p")].into_iter(), &Default::default(), None, now).expect("written");
        store.remove_range(Table::Status, Bound::Unbounded, Bound::Unbounded).expect("removed");
        world.consensus.log_unpin(&cid(1)).await.expect("removed");
        // Somebody else has pinned this one at the daemon.
        world.daemon.world().pins.insert(cid(2), IpfsPinStatus::Recursive);
        let bring_back = async || {
            for number in [2, 1] {
                world.consensus.log_pin(elsewhere(number)).await.expect("pinned");
            }
        };

        if !returns_later {
            bring_back().await;
        }
        let (tracker, tasks) = world.start(on_disk).await;
        if returns_later {
            tracker.wait_for_changes().await;
            bring_back().await;
        }

        expect_hand_over(&world, &tracker, &confirms).await;
        assert!(world.daemon.holds(&cid(2)).is_some());
        tasks.stop().await;
    }
}
