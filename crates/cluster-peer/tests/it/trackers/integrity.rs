//! Tests the checks of copies, and the repair of damaged ones.

use super::*;
use cluster_component::ports::in_time;
use cluster_testkit::ipfs::COPY_BYTES;
use cluster_types::copies::PeerCopy;
use cluster_types::integrity::{CheckResult, ConfirmRequest, DAMAGED};
use futures::TryStreamExt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

const BOTH: [fn(Parts) -> TrackerComponent; 2] = [on_disk, in_memory];

/// Lets this many seconds pass.
pub(super) async fn pass(world: &World, seconds: u64) {
    for _ in 0..seconds * 4 {
        world.clock.advance(Duration::from_millis(250));
        until_idle().await;
    }
}

/// A world whose daemon has fetched these pins, and whether another daemon has them from now on.
async fn holding(count: u64) -> (World, Arc<AtomicBool>) {
    let (world, is_elsewhere) = (World::new(), Arc::new(AtomicBool::new(true)));
    let source = Arc::clone(&is_elsewhere);
    world.daemon.set_source(Arc::new(move |_| source.load(Ordering::SeqCst)));
    for number in 0..count {
        world.consensus.log_pin(pin(number, "p")).await.expect("pinned");
        world.daemon.pin(&pin(number, "p"), None).await.expect("pinned");
    }
    (world, is_elsewhere)
}

fn reads(world: &World) -> usize {
    world.daemon.world().calls.iter().filter(|call| call.starts_with("verified ")).count()
}

/// Asks about pin 0 as another peer does, and returns its status and whether it is being checked.
async fn confirm(world: &World, tracker: &Arc<dyn PinTracker>, occasion: u64) -> (TrackerStatus, bool) {
    let asking = tracker.confirm(ConfirmRequest { by: world.me, occasion, cids: vec![cid(0)], versions: vec![0] });
    let (answer, ()) = tokio::join!(asking, pass(world, 2));
    assert_eq!(answer.daemon, Some(world.daemon.world().id));
    (answer.copies[0].status, answer.checking == [cid(0)])
}

#[tokio::test]
async fn a_copy_is_read_once_for_each_question_and_again_after_its_pin_has_changed() {
    let (world, _) = holding(1).await;
    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 1).await;

    for (occasion, expected) in [(1, 1), (1, 1), (2, 2)] {
        assert_eq!(confirm(&world, &tracker, occasion).await, (TrackerStatus::PINNED, false));
        assert_eq!(reads(&world), expected);
    }
    world.consensus.log_pin(pin(0, "changed")).await.expect("pinned");
    pass(&world, 1).await;
    assert_eq!(confirm(&world, &tracker, 2).await, (TrackerStatus::PINNED, false));
    assert_eq!(reads(&world), 3);
}

#[tokio::test]
async fn a_copy_is_read_again_after_a_change_that_only_the_asking_peer_has_received() {
    let (world, _) = holding(1).await;
    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 1).await;
    confirm(&world, &tracker, 1).await;

    let moved = ConfirmRequest { by: world.me, occasion: 1, cids: vec![cid(0)], versions: vec![1] };
    tokio::join!(tracker.confirm(moved), pass(&world, 2));

    assert_eq!(reads(&world), 2);
}

#[tokio::test]
async fn a_long_check_continues_in_the_background_and_confirms_nothing_until_it_ends() {
    let (world, _) = holding(1).await;
    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 1).await;
    world.daemon.hold_checks(cid(0), true);

    for _ in 0..2 {
        assert_eq!(confirm(&world, &tracker, 1).await, (TrackerStatus::PINNING, true));
    }
    world.daemon.hold_checks(cid(0), false);
    until_idle().await;

    assert_eq!(confirm(&world, &tracker, 1).await, (TrackerStatus::PINNED, false));
    assert_eq!(reads(&world), 1);
}

#[tokio::test]
async fn a_damaged_copy_is_confirmed_only_after_its_repair() {
    for make in BOTH {
        let (world, is_elsewhere) = holding(1).await;
        let (tracker, _tasks) = world.start(make).await;
        pass(&world, 1).await;
        is_elsewhere.store(false, Ordering::SeqCst);
        world.daemon.corrupt(cid(0));

        assert_ne!(confirm(&world, &tracker, 1).await.0, TrackerStatus::PINNED);
        assert_eq!(confirm(&world, &tracker, 1).await, (TrackerStatus::PIN_ERROR, false));

        is_elsewhere.store(true, Ordering::SeqCst);
        pass(&world, 20).await;
        assert!(world.daemon.world().has_whole(&cid(0)));
        assert_eq!(confirm(&world, &tracker, 1).await, (TrackerStatus::PINNED, false));
    }
}

/// Also if the connector forgets the damage, as that of a Kubo can.
#[tokio::test]
async fn a_damaged_copy_stays_an_error_through_restarts_changes_and_recoveries() {
    for make in BOTH {
        let (world, is_elsewhere) = holding(1).await;
        let (_, tasks) = world.start(make).await;
        pass(&world, 1).await;
        is_elsewhere.store(false, Ordering::SeqCst);
        world.daemon.corrupt(cid(0));
        assert!(!world.daemon.read(cid(0)));
        pass(&world, 1).await;
        tasks.stop().await;
        world.daemon.world().noticed.clear();

        let (tracker, _tasks) = world.start(make).await;
        pass(&world, 3).await;
        world.consensus.log_pin(pin(0, "changed")).await.expect("pinned");
        pass(&world, 1).await;
        let short = tracker.recover(&cid(0)).await.expect("recovered").status;

        assert!(short.status == TrackerStatus::PIN_ERROR && short.error.starts_with(DAMAGED), "{short:?}");
        for filter in [TrackerStatus::UNDEFINED, TrackerStatus::ERROR] {
            assert_eq!(listed(&tracker, filter).await, [(cid(0), TrackerStatus::PIN_ERROR)]);
        }
        assert!(!world.daemon.world().calls.iter().any(|call| call.starts_with("unpin")));
    }
}

#[tokio::test]
async fn a_damaged_copy_that_was_moved_stays_until_the_others_confirm_theirs() {
    let (mut world, is_elsewhere) = holding(1).await;
    world.others = answering(CopyState::Silent);
    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 1).await;
    is_elsewhere.store(false, Ordering::SeqCst);
    world.daemon.corrupt(cid(0));
    world.daemon.read(cid(0));
    pass(&world, 1).await;

    world.consensus.log_pin(elsewhere(0)).await.expect("moved");
    pass(&world, 10).await;

    assert!(world.daemon.holds(&cid(0)).is_some());
    assert_eq!(tracker.surplus().await.map(|surplus| surplus.pins), Ok(1));
}

#[tokio::test]
async fn a_shard_whose_node_is_gone_is_not_handed_over_until_the_others_confirm_theirs() {
    let (mut world, is_elsewhere) = holding(6).await;
    world.others = answering(CopyState::Silent);
    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 1).await;
    is_elsewhere.store(false, Ordering::SeqCst);
    world.daemon.wipe();

    // Unlike the others, it is no raw block.
    let shard = Pin { kind: cluster_types::PinType::Shard, ..elsewhere(5) };
    world.consensus.log_pin(shard).await.expect("moved");
    pass(&world, 10).await;

    assert_eq!(tracker.surplus().await.map(|surplus| surplus.pins), Ok(1));
}

#[tokio::test]
async fn a_replaced_daemon_gets_its_pins_again() {
    for make in BOTH {
        let (world, _) = holding(3).await;
        let (_tracker, _tasks) = world.start(make).await;
        pass(&world, 1).await;

        world.daemon.replace();
        pass(&world, 2).await;

        assert_eq!(world.daemon.world().pins.len(), 3);
    }
}

#[tokio::test]
async fn a_copy_is_given_up_for_a_checked_copy_and_never_unpinned_from_a_shared_daemon() {
    let shares = |state| crate::answers::changed(answering(state), |copy| PeerCopy { is_shared: true, ..copy });
    // The answers, whether the daemon still has the pin, and the pins that wait.
    let cases = [
        (answering(CopyState::Confirmed), false, 0),
        (answering(CopyState::Whole), true, 1),
        (answering(CopyState::Checking), true, 1),
        (shares(CopyState::Confirmed), true, 0),
        (shares(CopyState::Fetching), true, 1),
    ];
    for (others, is_held, waiting) in cases {
        let (world, _) = holding(1).await;
        let (tracker, tasks) =
            (Arc::new(on_disk(Parts { others, ..world.parts() })), TaskScope::new(Arc::new(TokioSpawn)));
        Arc::clone(&tracker).start(&tasks).await.expect("started");
        pass(&world, 1).await;

        world.consensus.log_pin(elsewhere(0)).await.expect("moved");
        pass(&world, 5).await;

        let surplus = tracker.surplus().await.expect("counted").pins;
        assert_eq!((world.daemon.holds(&cid(0)).is_some(), surplus), (is_held, waiting));
    }
}

#[tokio::test]
async fn no_peer_reads_its_copy_while_too_few_have_one() {
    let (mut world, _) = holding(1).await;
    world.others = answering(CopyState::Fetching);
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    let others: AskPeer = Arc::new(move |peer, cids| {
        count.fetch_add(1, Ordering::SeqCst);
        answering(CopyState::Confirmed)(peer, cids)
    });
    let (tracker, tasks) = (Arc::new(on_disk(Parts { others, ..world.parts() })), TaskScope::new(Arc::new(TokioSpawn)));
    Arc::clone(&tracker).start(&tasks).await.expect("started");
    pass(&world, 1).await;

    world.consensus.log_pin(elsewhere(0)).await.expect("moved");
    pass(&world, 5).await;

    assert_eq!((asked.load(Ordering::SeqCst), world.daemon.holds(&cid(0)).is_some()), (0, true));
}

const SCRUBBING: [fn(Parts) -> TrackerComponent; 2] = [
    |parts| on_disk(Parts { scrub_interval: Duration::from_secs(60).into(), ..parts }),
    |parts| in_memory(Parts { scrub_interval: Duration::from_secs(60).into(), ..parts }),
];

#[tokio::test]
async fn the_scrub_finds_damage_that_nobody_reads_and_continues_after_a_restart() {
    for make in SCRUBBING {
        let (world, _) = holding(60).await;
        let last = in_listing_order(0..60)[59];
        world.daemon.corrupt(last);
        let (tracker, tasks) = world.start(make).await;
        pass(&world, 68).await;
        let before = reads(&world);
        assert!((20..45).contains(&before), "it reads about 4 MiB per second, but read {before} in 8 s");
        assert_eq!(tracker.scrub().last_pass_at, None);
        tasks.stop().await;

        let (tracker, _tasks) = world.start(make).await;
        pass(&world, 15).await;

        assert!(world.daemon.world().has_whole(&last));
        assert!(reads(&world) < 61 + before * 2 / 3, "it started over: {}", reads(&world));
        let progress = tracker.scrub();
        assert_eq!((progress.pins, progress.bytes, progress.last_pass_at.is_some()), (60, 59 * COPY_BYTES, true));
        assert!(tracker.last_check(&last).await.expect("read").at.is_some());
    }
}

#[tokio::test]
async fn a_scrub_is_overdue_while_the_daemon_is_down_and_finds_no_damage_then() {
    let (world, _) = holding(2).await;
    let (tracker, _tasks) = world.start(SCRUBBING[0]).await;
    pass(&world, 1).await;
    world.daemon.set_down(true);

    pass(&world, 125).await;
    assert!(tracker.scrub().is_overdue);
    assert_eq!(listed(&tracker, TrackerStatus::ERROR).await, []);

    world.daemon.set_down(false);
    pass(&world, 10).await;
    assert!(!tracker.scrub().is_overdue);
}

#[tokio::test]
async fn the_scrub_reports_a_copy_that_cannot_be_read_but_not_one_that_is_denied() {
    use cluster_component::errors::ConnectorError::{Blocked, Refused};
    for (error, is_reported) in [(Blocked("denied".into()), false), (Refused("unreadable".into()), true)] {
        let (world, _) = holding(1).await;
        world.daemon.world().uncheckable.insert(cid(0), error);
        let (tracker, _tasks) = world.start(SCRUBBING[0]).await;

        pass(&world, 90).await;

        assert!(tracker.scrub().last_pass_at.is_some());
        assert_eq!(tracker.status(&cid(0)).await.status.error.is_empty(), !is_reported);
    }
}

#[tokio::test]
async fn the_scrub_waits_while_the_daemon_refuses_reads_and_calls_no_copy_damaged() {
    use cluster_component::errors::ConnectorError::{Daemon, Forbidden};
    use cluster_component::refusal::DaemonRefusal;
    for refusal in [Forbidden("403".into()), Daemon(DaemonRefusal::of_response("block/get", 401, b""))] {
        let (world, _) = holding(1).await;
        world.daemon.world().uncheckable.insert(cid(0), refusal);
        let (tracker, _tasks) = world.start(SCRUBBING[0]).await;

        pass(&world, 90).await;
        assert_eq!(tracker.scrub().last_pass_at, None);
        assert_eq!(tracker.status(&cid(0)).await.status.status, TrackerStatus::PINNED);

        world.daemon.world().uncheckable.clear();
        pass(&world, 90).await;
        assert!(tracker.scrub().last_pass_at.is_some());
    }
}

#[tokio::test]
async fn verify_reports_each_copy_and_the_end_of_its_repair() {
    for (is_repairable, end) in [(true, CheckResult::Repaired), (false, CheckResult::Damaged)] {
        let (world, is_elsewhere) = holding(2).await;
        world.consensus.log_pin(elsewhere(2)).await.expect("pinned");
        let (tracker, _tasks) = world.start(on_disk).await;
        pass(&world, 1).await;
        is_elsewhere.store(is_repairable, Ordering::SeqCst);
        world.daemon.corrupt(cid(1));

        let (pages, ()) =
            tokio::join!(tracker.verify(Vec::new()).expect("supported").collect::<Vec<_>>(), pass(&world, 5));

        let reports: Vec<_> = pages.into_iter().flat_map(|page| page.expect("a page")).collect();
        let of =
            |number| reports.iter().filter(|it| it.cid == Some(cid(number))).map(|it| it.result).collect::<Vec<_>>();
        assert_eq!([0, 1, 2].map(of), [vec![CheckResult::Whole], vec![CheckResult::Repairing, end], vec![]]);
    }
}

#[tokio::test]
async fn a_copy_that_verify_cannot_read_counts_no_longer() {
    let (world, _) = holding(1).await;
    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 1).await;
    world.daemon.world().uncheckable.insert(cid(0), ConnectorError::Unavailable("no response".into()));

    tokio::join!(tracker.verify(Vec::new()).expect("supported").collect::<Vec<_>>(), pass(&world, 20));

    assert!(tracker.status(&cid(0)).await.status.error.starts_with(DAMAGED));
}

#[tokio::test]
async fn a_verify_that_is_cut_off_by_a_stop_ends_with_an_error() {
    let (world, _) = holding(1).await;
    let (tracker, tasks) = world.start(on_disk).await;
    pass(&world, 1).await;
    world.daemon.hold_checks(cid(0), true);
    let reports = tracker.verify(Vec::new()).expect("supported");
    until_idle().await;

    tasks.stop().await;

    assert!(matches!(reports.collect::<Vec<_>>().await[..], [Err(_)]));
}

#[tokio::test]
async fn a_new_copy_counts_only_after_its_check_also_if_that_fails_or_is_cut_by_a_restart() {
    for make in BOTH {
        let (world, is_elsewhere) = holding(0).await;
        world.daemon.world().pins_unhashed = true;
        world.daemon.world().uncheckable.insert(cid(0), ConnectorError::Refused("bad gateway".into()));
        let (tracker, tasks) = world.start(make).await;
        pass(&world, 1).await;
        world.consensus.log_pin(pin(0, "p")).await.expect("pinned");
        pass(&world, 1).await;
        assert!(world.daemon.holds(&cid(0)).is_some() && listed(&tracker, TrackerStatus::PINNED).await.is_empty());
        tasks.stop().await;
        is_elsewhere.store(false, Ordering::SeqCst);
        world.daemon.corrupt(cid(0));
        world.daemon.world().uncheckable.clear();

        let (tracker, _tasks) = world.start(make).await;
        pass(&world, 30).await;

        assert!(tracker.status(&cid(0)).await.status.error.starts_with(DAMAGED));
    }
}

#[tokio::test]
async fn nothing_is_unpinned_for_a_removal_that_is_not_synced() {
    for make in BOTH {
        let (world, _) = holding(1).await;
        let (_tracker, _tasks) = world.start(make).await;
        pass(&world, 1).await;
        world.consensus.change_silently(PinsetChange::Unpinned(cid(0))).expect("written");

        for error in [Some(StoreError::Closed("the disk hangs".into())), None] {
            world.store.break_syncs(error.clone());
            world.consensus.request_resync();
            pass(&world, 70).await;
            assert_eq!(world.daemon.holds(&cid(0)).is_some(), error.is_some());
        }
    }
}

/// A world whose daemon has just stored pin 0 without a sync. No other daemon has it.
async fn with_unsynced_copy(make: fn(Parts) -> TrackerComponent) -> (World, Arc<dyn PinTracker>, TaskScope) {
    let (world, is_elsewhere) = holding(0).await;
    world.daemon.world().pins_unhashed = true;
    world.daemon.world().syncs_blocks = false;
    let (tracker, tasks) = world.start(make).await;
    pass(&world, 1).await;
    world.consensus.log_pin(pin(0, "p")).await.expect("pinned");
    pass(&world, 1).await;
    is_elsewhere.store(false, Ordering::SeqCst);
    (world, tracker, tasks)
}

#[tokio::test]
async fn a_copy_that_the_daemon_has_not_synced_is_confirmed_only_after_a_flush_or_a_wait() {
    for can_flush in [false, true] {
        let (world, tracker, _tasks) = with_unsynced_copy(on_disk).await;
        world.daemon.world().can_flush = can_flush;

        let (_, is_waiting) = confirm(&world, &tracker, 1).await;
        pass(&world, 30).await;
        assert_eq!((is_waiting, reads(&world)), (!can_flush, 1 + usize::from(can_flush)));
        pass(&world, 10).await;

        assert_eq!((confirm(&world, &tracker, 1).await, reads(&world)), ((TrackerStatus::PINNED, false), 2));
    }
}

#[tokio::test]
async fn a_restart_has_the_copies_checked_again_that_the_daemon_has_just_stored_without_a_sync() {
    for (make, age) in BOTH.into_iter().flat_map(|make| [(make, 30), (make, 120)]) {
        let (world, _, tasks) = with_unsynced_copy(make).await;
        pass(&world, age).await;
        tasks.stop().await;
        world.daemon.corrupt(cid(0));

        let (tracker, _tasks) = world.start(make).await;
        pass(&world, 5).await;

        assert_eq!(tracker.status(&cid(0)).await.status.error.starts_with(DAMAGED), age == 30, "{age}");
    }
}

#[tokio::test]
async fn such_a_copy_does_not_count_for_as_long_as_its_flush_hangs() {
    let (world, tracker, _tasks) = with_unsynced_copy(on_disk).await;
    world.daemon.world().can_flush = true;
    world.daemon.hold_flushes(true);
    pass(&world, 300).await;

    let (_, is_waiting) = confirm(&world, &tracker, 1).await;
    assert!(is_waiting);
    world.daemon.hold_flushes(false);
    pass(&world, 1).await;

    assert_eq!(confirm(&world, &tracker, 1).await, (TrackerStatus::PINNED, false));
}

#[tokio::test]
async fn such_copies_are_not_called_written_if_their_daemon_fails_during_the_wait() {
    for returns in [false, true] {
        let (world, tracker, _tasks) = with_unsynced_copy(on_disk).await;
        let fail = async {
            pass(&world, 5).await;
            world.daemon.set_down(true);
            world.daemon.corrupt(cid(0));
            pass(&world, 15).await;
            world.daemon.set_down(!returns);
            pass(&world, 30).await;
        };

        let (written, ()) = tokio::join!(tracker.await_written(Duration::ZERO), fail);

        assert_eq!(written.ok(), returns.then_some(false));
    }
}

#[tokio::test]
async fn such_copies_are_in_doubt_while_they_are_checked_again() {
    let (world, _, tasks) = with_unsynced_copy(on_disk).await;
    tasks.stop().await;
    world.daemon.hold_checks(cid(0), true);
    let (tracker, _tasks) = world.start(on_disk).await;
    assert!(tracker.scrub().has_untraced_damage);
    let mut written = tracker.await_written(Duration::ZERO);

    for is_held in [true, false] {
        world.daemon.hold_checks(cid(0), is_held);
        let ((), answer) =
            tokio::join!(pass(&world, 50), in_time(&*world.clock, Duration::from_secs(45), &mut written));
        assert_eq!((tracker.scrub().has_untraced_damage, answer), (is_held, (!is_held).then_some(Ok(true))));
    }
}

#[tokio::test]
async fn such_a_copy_is_also_checked_again_after_a_long_absence_of_the_daemon() {
    let (world, tracker, _tasks) = with_unsynced_copy(on_disk).await;
    world.daemon.set_down(true);
    pass(&world, 300).await;
    world.daemon.corrupt(cid(0));

    world.daemon.set_down(false);
    pass(&world, 15).await;

    assert!(tracker.status(&cid(0)).await.status.error.starts_with(DAMAGED));
}

#[tokio::test]
async fn a_change_of_options_reads_a_copy_again_only_if_the_daemon_has_lost_its_pin() {
    for make in BOTH {
        let (world, _) = holding(0).await;
        world.daemon.world().pins_unhashed = true;
        let (_tracker, _tasks) = world.start(make).await;
        pass(&world, 1).await;

        for (name, expected) in [("new", 1), ("renamed", 1), ("lost", 2)] {
            world.daemon.world().pins.retain(|_, _| name != "lost");
            world.consensus.log_pin(pin(0, name)).await.expect("pinned");
            pass(&world, 1).await;
            assert_eq!(reads(&world), expected, "{name}");
        }
    }
}

#[tokio::test]
async fn the_search_for_damage_reads_a_copy_whose_change_of_options_has_failed() {
    let (world, _) = holding(0).await;
    let (_, tasks) = world.start(on_disk).await;
    for name in ["new", "renamed"] {
        world.consensus.log_pin(pin(0, name)).await.expect("pinned");
        pass(&world, 1).await;
        world.daemon.world().unpinnable.insert(cid(0), "busy".into());
    }
    tasks.stop().await;
    world.daemon.corrupt(cid(0));
    cluster_peer::known_damage::note_forgotten(&*world.store).expect("noted");

    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 60).await;

    assert!(tracker.status(&cid(0)).await.status.error.starts_with(DAMAGED));
}

#[tokio::test]
async fn the_check_of_a_direct_pin_does_not_count_for_a_recursive_one_that_the_daemon_has_already() {
    for make in BOTH {
        let (world, is_elsewhere) = holding(0).await;
        world.daemon.world().pins_unhashed = true;
        let (tracker, _tasks) = world.start(make).await;
        let mut direct = pin(0, "p");
        direct.max_depth = 0;
        direct.options.mode = cluster_types::PinMode::Direct;
        world.consensus.log_pin(direct).await.expect("pinned");
        pass(&world, 1).await;
        assert!(tracker.last_check(&cid(0)).await.is_ok_and(|check| check.at.is_some()));
        cluster_component::component::IpfsConnector::pin(&*world.daemon, &pin(0, "p"), None).await.expect("pinned");
        is_elsewhere.store(false, Ordering::SeqCst);
        world.daemon.corrupt(cid(0));

        world.consensus.log_pin(pin(0, "p")).await.expect("pinned");
        pass(&world, 1).await;

        assert!(tracker.status(&cid(0)).await.status.error.starts_with(DAMAGED));
    }
}

#[tokio::test]
async fn a_kept_copy_is_read_by_a_search_for_damage_by_verify_and_when_its_pin_returns() {
    for occasion in ["search", "verify", "return"] {
        let (mut world, is_elsewhere) = holding(0).await;
        world.others = answering(CopyState::Silent);
        world.daemon.world().pins_unhashed = true;
        let (_, tasks) = world.start(on_disk).await;
        for version in [pin(0, "p"), elsewhere(0)] {
            world.consensus.log_pin(version).await.expect("pinned");
            pass(&world, 2).await;
        }
        tasks.stop().await;
        is_elsewhere.store(false, Ordering::SeqCst);
        world.daemon.corrupt(cid(0));
        if occasion == "search" {
            cluster_peer::known_damage::note_forgotten(&*world.store).expect("noted");
        }
        let (tracker, _tasks) = world.start(on_disk).await;

        let _reports = (occasion == "verify").then(|| Arc::clone(&tracker).verify(Vec::new()));
        if occasion == "return" {
            world.consensus.log_pin(pin(0, "p")).await.expect("pinned");
        }
        pass(&world, 60).await;

        assert!(tracker.status(&cid(0)).await.status.error.contains("is damaged"), "{occasion}");
        if occasion != "return" {
            let reports =
                Arc::clone(&tracker).verify(Vec::new()).expect("it checks").try_concat().await.expect("checked");
            assert_eq!(Vec::from_iter(reports.iter().map(|report| report.result)), [CheckResult::Damaged]);
        }
    }
}

#[tokio::test]
async fn a_kept_copy_counts_only_while_the_daemon_has_pinned_all_of_it() {
    for left in [None, Some(cluster_types::IpfsPinStatus::Direct)] {
        let (mut world, _) = holding(0).await;
        world.others = answering(CopyState::Silent);
        let (tracker, _tasks) = world.start(on_disk).await;
        for version in [pin(0, "p"), elsewhere(0)] {
            world.consensus.log_pin(version).await.expect("pinned");
            pass(&world, 2).await;
        }
        let state = async || tracker.holds(vec![cid(0)]).await.pop().map(|it| CopyState::of(it.status, &it.error));
        assert_eq!(state().await, Some(CopyState::Kept));

        world.daemon.world().pins = left.map(|held| (cid(0), held)).into_iter().collect();

        assert_eq!(state().await, Some(CopyState::Elsewhere));
    }
}

#[tokio::test]
async fn all_copies_are_checked_at_a_daemon_with_another_id() {
    // Whether the first and the second daemon are Kubos, and whether the ID changes.
    for case in
        [(true, true, false), (true, true, true), (false, true, false), (true, false, false), (false, false, false)]
    {
        let (was_kubo, is_kubo, is_replaced) = case;
        let (world, is_elsewhere) = holding(0).await;
        world.daemon.world().pins_unhashed = was_kubo;
        let (_, tasks) = world.start(on_disk).await;
        world.consensus.log_pin(pin(0, "p")).await.expect("pinned");
        pass(&world, 2).await;
        tasks.stop().await;
        is_elsewhere.store(false, Ordering::SeqCst);
        world.daemon.corrupt(cid(0));
        world.daemon.world().pins_unhashed = is_kubo;
        if is_replaced {
            world.daemon.world().id = cluster_types::PeerId::random();
        }

        let (tracker, _tasks) = world.start(on_disk).await;
        pass(&world, 60).await;

        let is_found = tracker.status(&cid(0)).await.status.error.contains("is damaged");
        assert_eq!(is_found, is_replaced || was_kubo != is_kubo, "{case:?}");
    }
}

#[tokio::test]
async fn a_copy_whose_check_was_denied_is_checked_after_the_next_start() {
    let (world, is_elsewhere) = holding(1).await;
    let (tracker, tasks) = world.start(on_disk).await;
    pass(&world, 2).await;
    world.daemon.world().uncheckable.insert(cid(0), ConnectorError::Blocked("denied".into()));
    let _reports = tracker.verify(Vec::new());
    pass(&world, 2).await;
    tasks.stop().await;
    world.daemon.world().uncheckable.clear();
    is_elsewhere.store(false, Ordering::SeqCst);
    world.daemon.corrupt(cid(0));

    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 60).await;

    assert!(tracker.status(&cid(0)).await.status.error.contains("is damaged"));
}

#[tokio::test]
async fn damage_that_a_full_disk_cannot_record_shows_at_once_and_is_recorded_later() {
    let (world, is_elsewhere) = holding(1).await;
    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 1).await;
    is_elsewhere.store(false, Ordering::SeqCst);
    world.daemon.corrupt(cid(0));
    world.store.break_writes(Some(StoreError::Full("no space".into())));

    let checks = tracker.verify(Vec::new()).expect("supported").try_concat();
    let (checks, ()) = tokio::join!(checks, pass(&world, 30));
    let mut results = Vec::from_iter(checks.expect("checked").into_iter().map(|check| check.result));
    results.retain(|result| *result != CheckResult::Progress);
    assert_eq!(results, [CheckResult::Damaged]);
    let status = tracker.status(&cid(0)).await.status;
    assert!(status.status == TrackerStatus::PIN_ERROR && status.error.starts_with(DAMAGED), "{status:?}");
    assert!(tracker.scrub().has_untraced_damage);
    world.store.break_writes(None);
    pass(&world, 30).await;

    assert!(tracker.status(&cid(0)).await.status.error.starts_with(DAMAGED));
    assert!(!tracker.scrub().has_untraced_damage);
}

#[tokio::test]
async fn damage_that_a_full_disk_has_refused_is_recorded_when_the_peer_stops() {
    let (world, is_elsewhere) = holding(1).await;
    let (tracker, tasks) = world.start(on_disk).await;
    pass(&world, 1).await;
    is_elsewhere.store(false, Ordering::SeqCst);
    world.daemon.corrupt(cid(0));
    world.store.break_writes(Some(StoreError::Full("no space".into())));
    tokio::join!(tracker.verify(Vec::new()).expect("supported").collect::<Vec<_>>(), pass(&world, 30));

    world.store.break_writes(None);
    tracker.shutdown().await;
    tasks.stop().await;

    let (tracker, _tasks) = world.start(on_disk).await;
    pass(&world, 1).await;
    assert!(tracker.status(&cid(0)).await.status.error.starts_with(DAMAGED));
}
