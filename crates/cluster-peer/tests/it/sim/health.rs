//! What the report on the cluster says while copies are missing, lost or moving.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, name_of, setup};
use cluster_component::component::{Copies as _, Members as _, Pins as _, PinsetChange, Reports as _, State};
use cluster_component::ports::sleep;
use cluster_peer::state::dsstate::DsState;
use cluster_testkit::disk::DiskFault;
use cluster_types::integrity::{CheckResult, CopyCheck};
use cluster_types::problem::ProblemKind;
use cluster_types::store::Datastore;
use cluster_types::{Condition, DrainOrder, Edit, Pin, PinOptions, TrackerStatus};
use futures::TryStreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The condition, the pins below their minimum, and those without a copy.
fn health(cluster: &Cluster) -> (Condition, u64, u64) {
    let health = cluster.ask(0, |c| c.health()).expect("a report");
    (health.status, health.below_minimum.pins, health.below_minimum.without_copy)
}

/// The only copy of a pin is at peer 1, and no other peer can fetch it.
fn with_one_copy() -> Cluster {
    let cluster = Cluster::of(3, &setup(1, 1));
    [0, 2].into_iter().for_each(|number| cluster.peers[number].daemon.hold(cid(1)));
    cluster.pin_at(0, 1, cluster.id(1));
    cluster.run(5);
    cluster
}

#[test]
fn an_old_pin_that_a_draining_peer_still_holds_lacks_no_copy() {
    let cluster = with_one_copy();
    cluster.run(4_000);

    let first = cluster.ask(1, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
    cluster.run(60);

    assert_ne!(cluster.stored(0, 1).expect("a pin").allocations, [cluster.id(1)]);
    assert_eq!((first.pins_left, health(&cluster)), (1, (Condition::Ok, 0, 0)));
}

#[test]
fn a_pin_is_not_critical_if_the_peer_stops_to_which_it_is_moving() {
    let mut cluster = Cluster::of(3, &Setup { repins: false, ..setup(1, 1) });
    cluster.peers[2].daemon.hold(cid(1));
    cluster.pin_at(0, 1, cluster.id(1));
    cluster.run(5);
    let (consensus, moved) = (cluster.peers[0].consensus(), Edit::Place(cid(1), vec![cluster.id(2)]));
    cluster.ask(0, |_| async move { consensus.log_edits(vec![moved]).await }).expect("logged");
    cluster.run(5);

    cluster.crash(2);
    cluster.run(120);
    assert_eq!(health(&cluster), (Condition::Degraded, 1, 0));

    cluster.crash(1);
    cluster.run(120);
    assert_eq!(health(&cluster), (Condition::Critical, 1, 1));
}

#[test]
fn a_new_pin_whose_only_holder_was_removed_is_critical_while_it_is_retried() {
    let mut cluster = with_one_copy();
    let holder = cluster.id(1);
    assert_eq!(health(&cluster), (Condition::Ok, 0, 0));

    cluster.crash(1);
    cluster.run(120);
    assert_eq!(health(&cluster), (Condition::Critical, 1, 1));

    // The first attempts of the new holder fail, and a later one is under way.
    let others = [&cluster.peers[0].daemon, &cluster.peers[2].daemon];
    for daemon in others {
        daemon.world().unpinnable.insert(cid(1), "not found".into());
        daemon.let_go(&cid(1));
    }
    cluster.ask(0, move |c| async move { c.peer_remove(holder).await }).expect("removed");
    cluster.run(5);
    others.into_iter().for_each(|daemon| daemon.hold(cid(1)));
    cluster.run(60);
    assert_eq!(health(&cluster), (Condition::Critical, 1, 1));
}

/// Each of three peers has failed to pin the same CID, and is in its next attempt.
fn with_a_retried_pin() -> Cluster {
    let cluster = Cluster::of(3, &setup(-1, -1));
    for peer in &cluster.peers {
        peer.daemon.world().unpinnable.insert(cid(1), "not found".into());
    }
    cluster.pin(0, 1);
    cluster.run(5);
    cluster.peers.iter().for_each(|peer| peer.daemon.hold(cid(1)));
    cluster.run(60);
    cluster
}

#[test]
fn a_pin_that_fails_at_several_peers_counts_once() {
    let health = with_a_retried_pin().ask(0, |c| c.health()).expect("a report");

    assert!(health.problems.iter().any(|problem| problem.starts_with("1 pin has an error")), "{health:?}");
}

#[test]
fn the_filter_error_lists_a_failed_pin_during_its_retry() {
    let cluster = with_a_retried_pin();
    let listed = |filter| {
        let pins = cluster.ask(0, move |c| c.status_all(filter).try_concat()).expect("a list");
        pins.iter().flat_map(|pin| pin.peer_map.values().map(|at| at.status)).collect::<Vec<_>>()
    };

    assert_eq!(listed(TrackerStatus::ERROR), [TrackerStatus::PIN_ERROR; 3]);
    assert_eq!(listed(TrackerStatus::PIN_ERROR), [TrackerStatus::PIN_ERROR; 3]);
}

#[test]
fn a_stopped_peer_without_pins_is_missed_only_if_it_is_trusted() {
    let trusted = vec![name_of(0).to_string(), name_of(1).to_string()];
    let mut cluster = Cluster::of(3, &Setup { trusted, ..setup(1, 1) });
    cluster.run(30);

    cluster.crash(2);
    cluster.run(120);
    assert_eq!(health(&cluster), (Condition::Ok, 0, 0));

    cluster.crash(1);
    cluster.run(120);
    assert_eq!(health(&cluster), (Condition::Degraded, 0, 0));
}

#[test]
fn a_peer_that_has_just_started_does_not_report_the_others_as_lost() {
    let mut cluster = with_one_copy();
    cluster.crash(0);

    cluster.change(0, super::peer::Peer::start);

    assert_eq!(health(&cluster), (Condition::Ok, 0, 0));
}

#[test]
fn a_peer_that_runs_after_its_removal_says_so() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    let removed = cluster.id(2);
    cluster.ask(0, move |c| async move { c.peer_remove(removed).await }).expect("removed");
    cluster.run(60);

    cluster.change(2, Peer::stop);
    cluster.change(2, Peer::start);
    cluster.run(20);

    let health = cluster.ask(2, |c| c.health()).expect("a report");
    assert!(health.problems.iter().any(|problem| problem.contains("was removed")), "{health:?}");
}

/// Otherwise a client that waits for the new copy would stop waiting at once.
#[test]
fn a_new_holder_that_has_not_heard_of_the_change_is_not_remote() {
    let mut cluster = with_one_copy();
    let everywhere = PinOptions { replication_factor_min: -1, replication_factor_max: -1, ..PinOptions::default() };
    cluster.change(2, |peer, ground| peer.set_disk(Some(DiskFault::Full), ground));

    cluster.ask(0, |c| async move { c.pin(Pin::new(cid(1), everywhere)).await }).expect("pinned");

    assert_eq!(cluster.status(0, 1).peer_map[&cluster.id(2)].status, TrackerStatus::PIN_QUEUED);
}

/// The kinds of the problems that the first peer reports.
fn kinds(cluster: &Cluster) -> Vec<ProblemKind> {
    let problems = cluster.ask(0, |c| c.diagnosis()).expect("a report").problems;
    BTreeSet::from_iter(problems.iter().map(|problem| problem.kind)).into_iter().collect()
}

#[test]
fn a_peer_that_cannot_store_changes_is_a_problem_before_anybody_makes_one() {
    for fault in [DiskFault::Full, DiskFault::FailingSyncs] {
        for (number, kind) in [(0, ProblemKind::NotReady), (1, ProblemKind::MemberNotReady)] {
            let mut cluster = with_one_copy();

            let found = [Some(fault), None].map(|fault| {
                cluster.change(number, |peer, ground| peer.set_disk(fault, ground));
                cluster.run(10);
                kinds(&cluster)
            });

            assert_eq!(found, [vec![kind], vec![]], "{fault:?}");
        }
    }
}

#[test]
fn a_daemon_that_hangs_is_a_problem_while_its_peer_still_counts_as_up() {
    let cluster = Cluster::of(2, &setup(1, 1));

    cluster.peers[1].daemon.set_halted(true);

    assert!(kinds(&cluster).contains(&ProblemKind::NoEvidence));
}

#[test]
fn a_worker_that_keeps_failing_at_another_member_is_a_problem_until_it_succeeds() {
    let cluster = Cluster::of(2, &setup(1, 1));
    let record = cluster.peers[1].workers().add("tried", &(Arc::clone(&cluster.peers[1].clock) as _));

    record.failed(&"no");
    cluster.run(100);
    assert_eq!(kinds(&cluster), []);
    record.failed(&"no");
    assert_eq!(kinds(&cluster), [ProblemKind::WorkerFails]);
    record.succeeded();
    assert_eq!(kinds(&cluster), []);
}

#[test]
fn a_member_that_ignores_this_peer_differs_also_while_it_takes_changes_of_its_own() {
    let loner = Setup { trusted: vec![name_of(1).to_string()], ..setup(-1, -1) };
    let cluster = Cluster::with(vec![setup(-1, -1), loner]);
    cluster.pin(0, 0);
    let clock = Arc::clone(&cluster.peers[1].clock);
    let other = cluster.peers[1].cluster().expect("it runs");
    cluster.peers[1].serve(&cluster.scheduler, async move {
        for item in 1..200 {
            other.pin(Pin::new(cid(item), PinOptions::default())).await.expect("pinned");
            sleep(&*clock, Duration::from_millis(200)).await;
        }
    });
    cluster.run(2);

    assert!(kinds(&cluster).contains(&ProblemKind::PinsetDiffers));
}

#[test]
fn a_check_of_all_pins_fails_while_a_member_has_another_pinset() {
    let mut cluster = Cluster::of(2, &Setup { raft: Some(super::raft::founded_by(2)), ..setup(1, 1) });
    let failures = |cluster: &Cluster| {
        let reports = cluster.ask(0, |c| c.verify(None).try_concat()).expect("reports");
        Vec::from_iter(reports.into_iter().filter(|it| it.result == CheckResult::Failed).map(|it| it.error))
    };
    cluster.pin_at(0, 1, cluster.id(1));
    cluster.run(5);
    assert_eq!(failures(&cluster), [""; 0]);

    cluster.change(1, Peer::stop);
    let state = DsState::open(Arc::clone(&cluster.peers[1].store) as _).expect("a pinset");
    state.apply(&[PinsetChange::Unpinned(cid(1))], state.mark().expect("read").expect("a mark")).expect("written");
    cluster.change(1, Peer::start);
    cluster.run(40);

    let failures = failures(&cluster);
    assert!(matches!(&failures[..], [error] if error.contains("can have imported different files")), "{failures:?}");
    let reports = cluster.ask(0, |c| c.verify(Some(cid(1))).try_concat()).expect("reports");
    assert_eq!(Vec::from_iter(reports.iter().map(|it| it.result)), [CheckResult::Missing]);
}

#[test]
fn a_member_that_can_lack_changes_fails_a_check_of_all_its_pins() {
    let mut cluster = Cluster::of(2, &Setup { raft: Some(super::raft::founded_by(2)), ..setup(1, 1) });
    cluster.crash(1);
    cluster.run(30);

    let reports = cluster.ask(0, |c| c.verify(None).try_concat()).expect("reports");

    let is_behind = |it: &CopyCheck| it.peer == cluster.id(0) && it.error.contains("not received all its changes");
    assert!(reports.iter().any(is_behind), "{reports:?}");
}

#[test]
fn a_member_that_has_begun_another_cluster_is_missing_gets_no_pins_and_stops_collections() {
    let mut cluster = Cluster::of(3, &Setup { raft: Some(super::raft::founded_by(3)), ..setup(1, 1) });
    let foreign = cluster.id(2);
    cluster.change(2, Peer::stop);
    let store: Arc<dyn Datastore> = cluster.peers[2].store.clone();
    let state: Arc<dyn State> = Arc::new(DsState::open(Arc::clone(&store)).expect("a pinset"));
    let mut no_pins = std::iter::empty::<Result<Pin, _>>();
    cluster_raft::offline::import(&store, &state, &[foreign].into(), &mut no_pins).expect("imported");
    cluster.change(2, Peer::start);
    cluster.run(8);

    let is_named = |text: &String| text.contains("is in another cluster now");
    assert!(cluster.ask(0, |c| c.health()).expect("a report").problems.iter().any(is_named));
    assert_ne!(cluster.pin_at(0, 1, foreign).allocations, [foreign]);
    let reports = cluster.ask(0, |c| c.verify(None).try_concat()).expect("reports");
    assert!(reports.iter().any(|report| is_named(&report.error)));
    let collected = cluster.ask(0, |c| async move { c.repo_gc().await }).expect("an answer");
    assert_eq!(collected.peer_map.values().filter(|gc| is_named(&gc.error)).count(), 3);
    assert!(cluster.ask(2, |c| c.health()).expect("a report").problems.iter().any(is_named));
    assert!(is_named(&cluster.ask(2, |c| async move { c.repo_gc_local().await }).expect_err("refused").to_string()));

    cluster.crash(0);
    cluster.crash(1);
    cluster.run(60);
    cluster.ask(2, |c| async move { c.repo_gc_local().await }).expect("collected");
}

#[test]
fn a_pin_without_replication_factors_fails_its_check_until_it_gets_a_holder() {
    let cluster = Cluster::of(2, &setup(1, 1));
    let results = || {
        let reports = cluster.ask(0, |c| c.verify(Some(cid(1))).try_concat()).expect("reports");
        Vec::from_iter(reports.iter().map(|it| it.result).filter(|result| *result != CheckResult::Progress))
    };
    let consensus = cluster.peers[0].consensus();
    cluster
        .ask(0, |_| async move { consensus.log_pin(Pin::new(cid(1), PinOptions::default())).await })
        .expect("logged");

    assert_eq!(results(), [CheckResult::Missing]);
    cluster.run(120);
    assert_eq!(results(), [CheckResult::Whole]);
}

#[test]
fn every_peer_holds_a_pin_whose_minimum_alone_asks_for_that() {
    let cluster = Cluster::of(2, &setup(1, 1));
    let options = PinOptions { replication_factor_min: -1, replication_factor_max: 1, ..PinOptions::default() };
    let consensus = cluster.peers[0].consensus();

    cluster.ask(0, |_| async move { consensus.log_pin(Pin::new(cid(1), options)).await }).expect("logged");
    cluster.run(10);

    let status = cluster.ask(0, |c| async move { c.status(&cid(1)).await }).expect("a status");
    assert_eq!(Vec::from_iter(status.peer_map.values().map(|at| at.status)), [TrackerStatus::PINNED; 2]);
}

#[test]
fn an_imported_pinset_whose_pins_were_all_removed_is_no_problem() {
    let mut cluster = Cluster::of(1, &setup(-1, -1));
    cluster.pin(0, 1);
    cluster.run(5);
    let export = cluster.peers[0].export();
    cluster.change(0, Peer::stop);
    cluster.change(0, |peer, ground| peer.import(&export, &export, ground));
    cluster.change(0, Peer::start);
    cluster.run(20);

    cluster.ask(0, |c| async move { c.unpin(&cid(1)).await }).expect("unpinned");
    cluster.run(5);

    assert_eq!(kinds(&cluster), []);
}

#[test]
fn a_new_cluster_does_not_wait_for_the_pinset_of_a_program_that_has_only_connected() {
    let mut cluster = Cluster::of(1, &setup(-1, -1));
    let visitor = cluster_testkit::contract::allocator::peer(99);
    cluster.net.visit(visitor);
    cluster.run(10);
    cluster.add_peer(setup(-1, -1));
    cluster.run(10);

    cluster.net.leave(&visitor);
    cluster.run(20);

    assert_eq!([0, 1].map(|at| cluster.ask(at, |c| c.health()).expect("a report").problems.len()), [0, 0]);
}
