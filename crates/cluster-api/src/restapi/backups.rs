//! The routes below `/backups`. The location is that of the settings: a request cannot choose it.

use super::answer::{self, Answer};
use super::parameters::backup::{
    AT, CID, FORGET_NODE, ID, KEEP, LOST, NODE, REPLICATION, SETTINGS, TAKE_OVER, USER, USERS,
};
use super::route::Route;
use super::service::{ApiRequest, RestApi};
use super::trash;
use crate::common::parameter::InvalidQuery;
use cluster_component::component::Started;
use cluster_component::rpc::{Backups, RpcError, Target};
use cluster_types::backup::{BackupOptions, BackupOrder, BackupReport, RestoreOrder};
use cluster_types::search::PinQuery;
use cluster_types::{Timestamp, peer_id};
use futures::{StreamExt, TryStreamExt, stream};

/// Waits for the first report, so that an invalid order gets its status.
pub(super) async fn begin(api: &RestApi, route: Route, request: &ApiRequest) -> Result<Started<BackupReport>, Answer> {
    let order = match route {
        Route::BackupCreate | Route::BackupJob => BackupOrder::Create,
        Route::BackupVerify | Route::BackupVerifyJob => BackupOrder::Verify,
        Route::BackupPrune | Route::PruneJob => prune(request)?,
        Route::BackupRestore | Route::RestoreJob => restore(request, api.clock.now().wall)?,
        _ => BackupOrder::List,
    };
    let mut options = BackupOptions::default();
    options.takes_over = order == BackupOrder::Create && TAKE_OVER.read(&request.query)?;
    options.adds_settings = matches!(order, BackupOrder::Restore(_)) && SETTINGS.read(&request.query)?;
    options.only_lost = matches!(order, BackupOrder::Restore(_)) && LOST.read(&request.query)?;
    let node = NODE.given(&request.query).filter(|_| matches!(order, BackupOrder::Restore(_)));
    options.only_node = node.map(peer_id::parse).transpose().map_err(|_| NODE.invalid("the ID of a peer"))?;
    let node = FORGET_NODE.given(&request.query).filter(|_| order == BackupOrder::Create);
    options.forgets_node = node.map(peer_id::parse).transpose().map_err(|_| FORGET_NODE.invalid("the ID of a peer"))?;
    let failure = |error: RpcError| answer::failure(&error);
    let (job, mut reports) = api.rpc.call::<Backups::Run>(Target::Local, (order, options)).await.map_err(failure)?;
    let first = reports.try_next().await.map_err(failure)?;
    Ok((job, stream::iter(first.map(Ok)).chain(reports).boxed()))
}

fn prune(request: &ApiRequest) -> Result<BackupOrder, InvalidQuery> {
    Ok(BackupOrder::Prune { keep: KEEP.read(&request.query)?, is_dry_run: request.is_dry_run() })
}

fn restore(request: &ApiRequest, now: Timestamp) -> Result<BackupOrder, InvalidQuery> {
    let pairs = &request.query;
    // A date alone means the end of that day.
    let time = |text: &str| {
        let time = format!("{text}T23:59:59.999Z").parse().ok().or_else(|| trash::time(text, now));
        time.ok_or_else(|| AT.invalid("an age such as 48h, a date, or a time such as 2030-12-31T18:00:00Z"))
    };
    let cids = pairs.iter().filter(|(name, _)| name == CID.name).map(|(_, cid)| cid.parse());
    let replication = REPLICATION.read(pairs).ok().filter(|copies| *copies != Some(0));
    let replication = replication.ok_or_else(|| REPLICATION.invalid("a number above 0, or -1 for every peer"))?;
    Ok(BackupOrder::Restore(Box::new(RestoreOrder {
        backup: ID.given(pairs).map(str::to_owned),
        at: AT.given(pairs).map(time).transpose()?,
        query: PinQuery::from_pairs(pairs).map_err(|error| InvalidQuery(error.to_string()))?,
        cids: cids.collect::<Result<_, _>>().map_err(|_| CID.invalid("a CID"))?,
        user: USER.given(pairs).map(str::to_owned),
        replication,
        adds_users: USERS.read(pairs)?,
        is_dry_run: request.is_dry_run(),
    })))
}
