//! An invalid order fails before the first report, so that the REST API can respond with a status for it.

use super::world::{World, pin};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::manifest::PINS;
use crate::{restore, verify};
use cluster_component::rpc::{Rpc, RpcError, RpcErrorKind};
use cluster_component::tasks::TaskScope;
use cluster_peer::add::BlockAdder;
use cluster_testkit::{FakeConnector, TokioClock, TokioSpawn};
use cluster_types::backup::{BackupReport, RestoreOrder};
use cluster_types::{Cid, PeerId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Each request takes longer than the time between two reports of progress.
const SLOW_MILLIS: u64 = 2_000;

/// Runs a job at a slow location. Returns its result, and its reports.
async fn run(world: &World, work: impl AsyncFnOnce(&Job) -> Result<()>) -> (Result<()>, Vec<BackupReport>) {
    let (job, mut reports) = world.job(SLOW_MILLIS);
    // The work comes first, because only it can end.
    let ended = tokio::select! {
        biased;
        ended = work(&job) => ended,
        never = job.report_progress() => match never {},
    };
    (ended, std::iter::from_fn(|| reports.try_recv().ok()).map(Result::unwrap).collect())
}

/// The peer is not running, so each pin that matches fails.
async fn restore(world: &World, order: RestoreOrder) -> (Result<()>, Vec<BackupReport>) {
    let rpc = Rpc::new(PeerId::random());
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    let adder =
        BlockAdder::new(rpc.clone(), Arc::new(FakeConnector::default()), tasks, Arc::new(TokioClock::default()));
    run(world, async |job| restore::run(job, &world.history(), (&rpc, &adder), &order, Default::default()).await).await
}

fn of_cid(cid: Cid) -> RestoreOrder {
    RestoreOrder { cids: vec![cid], ..RestoreOrder::default() }
}

fn kind(ended: Result<()>) -> RpcErrorKind {
    RpcError::from(ended.unwrap_err()).kind
}

#[tokio::test(start_paused = true)]
async fn a_mistake_of_the_user_is_refused_before_any_report() {
    let world = World::with(&[1, 2, 3]);
    let (ended, reports) = run(&world, async |job| verify::run(job, &world.history(), None).await).await;
    assert_eq!((kind(ended), reports), (RpcErrorKind::Invalid, vec![]));
    world.create(1).await.unwrap();

    let unknown_backup = RestoreOrder { backup: Some("none".into()), ..RestoreOrder::default() };
    let unknown_user = RestoreOrder { user: Some("nobody".into()), ..RestoreOrder::default() };
    for order in [unknown_backup, unknown_user, of_cid(pin(4).cid)] {
        let (ended, reports) = restore(&world, order.clone()).await;
        assert_eq!((kind(ended), reports), (RpcErrorKind::Invalid, vec![]), "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_finds_a_pin_in_any_file_and_then_reports_progress() {
    let files = Vec::from_iter(1..=9);
    let world = World::with(&files);
    world.create(1).await.unwrap();
    assert!(world.names("backups").await.iter().filter(|name| name.contains(PINS)).count() > 1);

    for file in files {
        let (ended, reports) = restore(&world, of_cid(pin(file).cid)).await;

        ended.unwrap();
        assert!(
            matches!(
                reports[..3],
                [BackupReport::Backup(_), BackupReport::Expected { pins: 1 }, BackupReport::Progress(_)]
            ),
            "{reports:?}"
        );
        let tried = reports.iter().filter_map(|report| match report {
            BackupReport::Pin { cid, .. } => Some(*cid),
            _ => None,
        });
        assert_eq!(Vec::from_iter(tried), [pin(file).cid]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_without_a_match_reports_a_damaged_file_of_pins() {
    let world = World::with(&[1]);
    world.create(1).await.unwrap();
    let file = world.names("backups").await.into_iter().find(|name| name.contains(PINS)).unwrap();
    world.bucket(0).put(&file, "damaged").await.unwrap();

    let (ended, reports) = restore(&world, of_cid(pin(1).cid)).await;

    assert!(matches!(ended, Err(Error::Invalid(_))), "{ended:?}");
    assert!(reports.iter().any(|report| matches!(report, BackupReport::Object { name, .. } if *name == file)));
}

#[tokio::test(start_paused = true)]
async fn a_long_check_of_the_order_reports_progress_within_a_minute() {
    let (job, mut reports) = World::with(&[]).job(0);

    timeout(Duration::from_secs(59), job.report_progress()).await.unwrap_err();

    assert!(matches!(reports.try_recv(), Ok(Ok(BackupReport::Progress(_)))));
}

#[tokio::test(start_paused = true)]
async fn a_bad_line_costs_only_its_pin() {
    let world = World::with(&[1, 2]);
    world.create(1).await.unwrap();
    let file = world.names("backups").await.into_iter().find(|name| name.contains(PINS)).unwrap();
    world.change(&file, |bytes| bytes[0] ^= 1).await;

    let (_, reports) = restore(&world, of_cid(pin(2).cid)).await;

    let is_tried =
        |report: &BackupReport| matches!(report, BackupReport::Pin { error, .. } if !error.contains("no such pin"));
    assert!(reports.iter().any(is_tried), "{reports:?}");
    assert!(reports.iter().any(|report| matches!(report, BackupReport::Object { name, .. } if *name == file)));
}
