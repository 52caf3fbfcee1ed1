//! The routes below `/backups`. The location is that of the peer's configuration: a client cannot choose it.

use super::answer::{self, Answer};
use super::parameters::backup::{AT, CID, ID, KEEP, REPLICATION, USER, USERS};
use super::route::Route;
use super::service::{ApiRequest, RestApi};
use super::trash;
use crate::common::parameter::InvalidQuery;
use cluster_component::component::BackupReports;
use cluster_component::rpc::{Backups, RpcError, Target};
use cluster_types::Timestamp;
use cluster_types::backup::{BackupOrder, RestoreOrder};
use cluster_types::search::PinQuery;
use futures::{StreamExt, TryStreamExt, stream};

pub(super) async fn run(api: &RestApi, route: Route, request: &ApiRequest) -> Answer {
    let order = match route {
        Route::BackupCreate => Ok(BackupOrder::Create),
        Route::BackupVerify => Ok(BackupOrder::Verify),
        Route::BackupPrune => prune(request),
        Route::BackupRestore => restore(request, api.clock.now().wall),
        _ => Ok(BackupOrder::List),
    };
    let reports = match order {
        Ok(order) => begin(api, order).await,
        Err(invalid) => return invalid.into(),
    };
    match reports {
        Ok(reports) => {
            answer::stream(reports, request.takes_trailers, |report, out| out.extend(answer::line(report))).await
        }
        Err(error) => answer::failure(&error),
    }
}

/// Waits for the first report, so that an invalid order gets its status.
async fn begin(api: &RestApi, order: BackupOrder) -> Result<BackupReports, RpcError> {
    let mut reports = api.rpc.call::<Backups::Run>(Target::Local, order).await?;
    let first = reports.try_next().await?;
    Ok(stream::iter(first.map(Ok)).chain(reports).boxed())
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
