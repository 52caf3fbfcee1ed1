//! `GET /trash` and `POST /trash/restore`.

use super::answer::{self, Answer};
use super::parameters::trash::{ALL, BEFORE, CID, LIMIT, SINCE, UNTIL, USER};
use super::query::bad_request;
use super::service::{ApiRequest, RestApi};
use crate::common::parameter::{InvalidQuery, Parameter, Text};
use cluster_component::rpc::{Accounts, Cluster, Rpc, RpcError, Target};
use cluster_types::trash::{Removed, Restored, TrashQuery};
use cluster_types::{GoDuration, Timestamp};
use futures::stream::{self, BoxStream, StreamExt, TryReadyChunksError, TryStreamExt};
use http::StatusCode;

/// How many pins are restored at a time. Each asks its holders, and they share a sync.
const RESTORED_AT_ONCE: usize = 32;

#[derive(Default)]
struct Choice {
    query: TrashQuery,
    limit: Option<usize>,
    is_all: bool,
}

pub(super) async fn list(api: &RestApi, request: &ApiRequest) -> Answer {
    match Choice::read(api, request) {
        Ok(choice) => lines(choice.entries(api), request).await,
        Err(invalid) => invalid.into(),
    }
}

pub(super) async fn restore(api: &RestApi, request: &ApiRequest) -> Answer {
    let choice = match Choice::read(api, request) {
        Ok(choice) if choice.is_all || choice.query != TrashQuery::default() => choice,
        Ok(_) => return bad_request("choose what to restore, with cid, user or since, or give all=true"),
        Err(invalid) => return invalid.into(),
    };
    let rpc = api.rpc.clone();
    let cid = choice.query.cid;
    // A peer that can have missed removals restores those that it knows, and then fails.
    let behind = rpc.call::<Cluster::CatchUp>(Target::Local, ()).await.err().filter(|_| cid.is_none());
    let unseen = unseen(rpc.clone(), choice.query.clone());
    let limit = choice.limit.unwrap_or(usize::MAX);
    let is_dry_run = request.is_dry_run();
    let chosen = choice.query.clone();
    let restored = choice.entries(api).map_ok(move |removed| {
        let rpc = rpc.clone();
        let chosen = chosen.clone();
        async move { rpc.call::<Accounts::RestoreAmong>(Target::Local, (chosen, removed, is_dry_run)).await }
    });
    let restored = restored.try_buffered(RESTORED_AT_ONCE).chain(unseen).take(limit);
    let restored = restored.chain(stream::iter(behind.map(Err)));
    match (lines(restored.boxed(), request).await, cid) {
        (answer, Some(cid)) if answer.status() == StatusCode::NO_CONTENT => answer::error(
            StatusCode::NOT_FOUND,
            format!("{cid} is not in the trash of this peer: it is still pinned, or was not removed lately"),
        ),
        (answer, _) => answer,
    }
}

/// The members are asked only when this is read, so that a silent one does not delay the restore.
fn unseen(rpc: Rpc, query: TrashQuery) -> BoxStream<'static, Result<Restored, RpcError>> {
    let checked = async move { rpc.call::<Accounts::CheckTrash>(Target::Local, query).await.transpose() };
    stream::once(checked).flat_map(stream::iter).boxed()
}

async fn lines<T: serde::Serialize + Send + 'static>(
    items: BoxStream<'static, Result<T, RpcError>>,
    request: &ApiRequest,
) -> Answer {
    let pages = items
        .try_ready_chunks(RESTORED_AT_ONCE)
        .flat_map(|chunk| match chunk {
            Ok(page) => stream::iter(vec![Ok(page)]),
            Err(TryReadyChunksError(page, error)) if page.is_empty() => stream::iter(vec![Err(error)]),
            Err(TryReadyChunksError(page, error)) => stream::iter(vec![Ok(page), Err(error)]),
        })
        .boxed();
    answer::stream(pages, request.takes_trailers, |item, out| out.extend(answer::line(item))).await
}

impl Choice {
    /// The last value of a name counts.
    fn read(api: &RestApi, request: &ApiRequest) -> Result<Self, InvalidQuery> {
        let mut choice = Self::default();
        let now = api.clock.now().wall;
        for (name, value) in &request.query {
            let time = |parameter: &Parameter<Text>| {
                let expected = "an age such as 2h, a date, or a time such as 2030-12-31T18:00:00Z";
                time(value, now).ok_or_else(|| parameter.invalid(expected))
            };
            match name {
                _ if name == CID.name => choice.query.cid = Some(value.parse().map_err(|_| CID.invalid("a CID"))?),
                _ if name == USER.name => choice.query.user = Some(value.clone()),
                _ if name == SINCE.name => choice.query.since = Some(time(&SINCE)?),
                _ if name == UNTIL.name => choice.query.until = Some(time(&UNTIL)?),
                _ if name == BEFORE.name => choice.query.before = Some(BEFORE.parse(value)?),
                _ if name == LIMIT.name => choice.limit = Some(LIMIT.parse(value)?),
                _ if name == ALL.name => choice.is_all = ALL.parse(value)?,
                // `dry-run`. The row of the route has refused all other names.
                _ => {}
            }
        }
        Ok(choice)
    }

    fn entries(self, api: &RestApi) -> BoxStream<'static, Result<Removed, RpcError>> {
        let pages = api.rpc.stream::<Accounts::Trash>(Target::Local, self.query);
        pages.map_ok(|page| stream::iter(page).map(Ok)).try_flatten().take(self.limit.unwrap_or(usize::MAX)).boxed()
    }
}

/// Reads an age, a date or a time.
pub(super) fn time(text: &str, now: Timestamp) -> Option<Timestamp> {
    let age = text.parse::<GoDuration>().ok().filter(|age| age.0 >= 0);
    let ago = age.map(|age| Timestamp::from_unix_nanos(now.unix_nanos().saturating_sub(age.0)));
    ago.or_else(|| text.parse().or_else(|_| format!("{text}T00:00:00Z").parse()).ok())
}
