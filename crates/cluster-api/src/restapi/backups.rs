//! The routes below `/backups`. The location is that of the peer's configuration: a client cannot choose it.

use super::answer::{self, Answer};
use super::query::{Pairs, bad_request};
use super::route::Route;
use super::service::{ApiRequest, RestApi};
use super::trash;
use cluster_component::component::BackupReports;
use cluster_component::rpc::{Backups, RpcError, Target};
use cluster_types::Timestamp;
use cluster_types::backup::{BackupOrder, RestoreOrder};
use cluster_types::search::PinQuery;
use futures::{StreamExt, TryStreamExt, stream};

pub(super) const PRUNE: &[&str] = &["keep", "dry-run"];

/// The parameters of a restore. `metadata` stands for `meta-KEY`.
pub(super) const RESTORE: &[&str] = &[
    "backup",
    "at",
    "cid",
    "user",
    "name",
    "match",
    "metadata",
    "created-after",
    "created-before",
    "replication",
    "users",
    "dry-run",
];

pub(super) async fn run(api: &RestApi, route: Route, request: &ApiRequest) -> Answer {
    let order = match route {
        Route::BackupCreate => Ok(BackupOrder::Create),
        Route::BackupVerify => Ok(BackupOrder::Verify),
        Route::BackupPrune => prune(&request.query),
        Route::BackupRestore => restore(&request.query, api.clock.now().wall),
        _ => Ok(BackupOrder::List),
    };
    let reports = match order {
        Ok(order) => begin(api, order).await,
        Err(text) => return bad_request(text),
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

fn prune(pairs: &Pairs) -> Result<BackupOrder, String> {
    check_names(pairs, PRUNE)?;
    Ok(BackupOrder::Prune { keep: parsed(pairs, "keep", "a number")?, is_dry_run: flag(pairs, "dry-run")? })
}

fn restore(pairs: &Pairs, now: Timestamp) -> Result<BackupOrder, String> {
    check_names(pairs, RESTORE)?;
    let text = |name: &str| pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone());
    // A date alone means the end of that day.
    let time = |text: String| {
        let time = format!("{text}T23:59:59.999Z").parse().ok().or_else(|| trash::time(&text, now));
        time.ok_or("invalid at value: use an age such as 48h, a date, or a time such as 2030-12-31T18:00:00Z")
    };
    let cids = pairs.iter().filter(|(name, _)| name == "cid").map(|(_, cid)| cid.parse());
    let copies = "a number above 0, or -1 for every peer";
    let replication = parsed(pairs, "replication", copies)?;
    if replication.is_some_and(|copies: i32| copies == 0 || copies < -1) {
        return Err(format!("invalid replication value: use {copies}"));
    }
    Ok(BackupOrder::Restore(Box::new(RestoreOrder {
        backup: text("backup"),
        at: text("at").map(time).transpose()?,
        query: PinQuery::from_pairs(pairs).map_err(|error| error.to_string())?,
        cids: cids.collect::<Result<_, _>>().map_err(|_| "invalid cid value: use a CID")?,
        user: text("user"),
        replication,
        adds_users: flag(pairs, "users")?,
        is_dry_run: flag(pairs, "dry-run")?,
    })))
}

/// An empty or unknown parameter is refused, because without it more would be done than was meant.
fn check_names(pairs: &Pairs, known: &[&str]) -> Result<(), String> {
    for (name, value) in pairs {
        let is_metadata = name.starts_with("meta-") && known.contains(&"metadata");
        if !is_metadata && (name == "metadata" || !known.contains(&name.as_str())) {
            return Err(format!(
                "unknown parameter {name:?}: use {}",
                known.join(", ").replace("metadata", "meta-KEY")
            ));
        }
        if !is_metadata && value.is_empty() {
            return Err(format!("invalid {name} value: it is empty (give a value, or leave the parameter out)"));
        }
    }
    Ok(())
}

fn parsed<T: std::str::FromStr>(pairs: &Pairs, name: &str, expected: &str) -> Result<Option<T>, String> {
    let value = pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.parse());
    value.transpose().map_err(|_| format!("invalid {name} value: use {expected}"))
}

fn flag(pairs: &Pairs, name: &str) -> Result<bool, String> {
    Ok(parsed(pairs, name, "true or false")?.unwrap_or(false))
}
