//! `GET /trash` and `POST /trash/restore`.

use super::answer::{self, Answer};
use super::query::bad_request;
use super::service::{ApiRequest, RestApi};

use cluster_component::rpc::{Accounts, RpcError, Target};
use cluster_types::trash::{Removed, TrashQuery};
use cluster_types::{GoDuration, Timestamp};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use http::StatusCode;

/// The parameters of a restore. A list has all but the first two.
pub(super) const PARAMETERS: &[&str] = &["all", "dry-run", "cid", "user", "since", "until", "before", "limit"];

/// How many pins are restored at a time. Each asks its holders, and they share a sync.
const RESTORED_AT_ONCE: usize = 32;

#[derive(Default)]
struct Choice {
    query: TrashQuery,
    limit: Option<usize>,
    is_all: bool,
    is_dry_run: bool,
}

pub(super) async fn list(api: &RestApi, request: &ApiRequest) -> Answer {
    match Choice::read(api, request) {
        Ok(choice) => lines(choice.entries(api), request).await,
        Err(text) => bad_request(text),
    }
}

pub(super) async fn restore(api: &RestApi, request: &ApiRequest) -> Answer {
    let choice = match Choice::read(api, request) {
        Ok(choice) if choice.is_all || choice.query != TrashQuery::default() => choice,
        Ok(_) => return bad_request("choose what to restore, with cid, user or since, or give all=true"),
        Err(text) => return bad_request(text),
    };
    let (rpc, cid, is_dry_run) = (api.rpc.clone(), choice.query.cid, choice.is_dry_run);
    let restored = choice.entries(api).map_ok(move |removed| {
        let rpc = rpc.clone();
        async move { rpc.call::<Accounts::Restore>(Target::Local, (removed, is_dry_run)).await }
    });
    match (lines(restored.try_buffered(RESTORED_AT_ONCE).boxed(), request).await, cid) {
        (answer, Some(cid)) if answer.status() == StatusCode::NO_CONTENT => answer::error(
            StatusCode::NOT_FOUND,
            format!("{cid} is not in the trash of this peer: it is still pinned, or was not removed lately"),
        ),
        (answer, _) => answer,
    }
}

async fn lines<T: serde::Serialize + Send + 'static>(
    items: BoxStream<'static, Result<T, RpcError>>,
    request: &ApiRequest,
) -> Answer {
    let pages = items.ready_chunks(RESTORED_AT_ONCE).map(Result::from_iter).boxed();
    answer::stream(pages, request.takes_trailers, |item, out| out.extend(answer::line(item))).await
}

impl Choice {
    /// An empty or unknown parameter is refused, because without it more would be restored than was meant.
    fn read(api: &RestApi, request: &ApiRequest) -> Result<Self, String> {
        let (mut this, now) = (Self::default(), api.clock.now().wall);
        for (name, value) in &request.query {
            let invalid = |expected: &str| format!("invalid {name} value: use {expected}");
            let time = || {
                time(value, now)
                    .ok_or_else(|| invalid("an age such as 2h, a date, or a time such as 2030-12-31T18:00:00Z"))
            };
            match name.as_str() {
                "cid" => this.query.cid = Some(value.parse().map_err(|_| invalid("a CID"))?),
                "user" if value.is_empty() => return Err(invalid("the name of the user who removed the pins")),
                "user" => this.query.user = Some(value.clone()),
                "since" => this.query.since = Some(time()?),
                "until" => this.query.until = Some(time()?),
                "before" => this.query.before = Some(value.parse().map_err(|_| invalid("the number of an entry"))?),
                "limit" => this.limit = Some(value.parse().map_err(|_| invalid("a number"))?),
                "all" => this.is_all = value.parse().map_err(|_| invalid("true or false"))?,
                "dry-run" => this.is_dry_run = value.parse().map_err(|_| invalid("true or false"))?,
                _ => return Err(format!("unknown parameter {name:?}: use {}", PARAMETERS.join(", "))),
            }
        }
        Ok(this)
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
