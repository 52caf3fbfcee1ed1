//! `GET /changes`: the change feed, as JSON lines or server-sent events.

use super::answer::{self, Answer, JSON};
use super::parameters::feed::{CID, CURSOR, EVENTS, LAST};
use super::query::{self, bad_request};
use super::service::{ApiRequest, RestApi};
use crate::common::http_api::Access;
use cluster_component::memory::scaled;
use cluster_component::rpc::{Cluster, RpcErrorKind, Target};
use cluster_http::server::{Slots, lines};
use cluster_types::event::{EventKind, FeedRequest, UserEvent};
use futures::{StreamExt, TryStreamExt};
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, TRAILER};
use http::{HeaderValue, Response, StatusCode};
use std::future::ready;
use std::time::Duration;

const EVENT_STREAM: &str = "text/event-stream";

/// The slots for streams. They leave most connections to other requests. A stream has no end, so a client waits only
/// as long as it takes to claim a slot from another address.
pub(super) fn slots() -> Slots {
    Slots::new("streams of changes", scaled(128).min(4_096), Duration::from_secs(3))
}

pub(super) async fn follow(api: &RestApi, access: &Access, request: ApiRequest) -> Answer {
    if let Err(busy) = request.admission.hold(&api.feeds).await {
        return answer::refusal(StatusCode::SERVICE_UNAVAILABLE, busy.to_string());
    }
    let mut pages = match read(&request) {
        Ok(wanted) => api.rpc.stream::<Cluster::Changes>(Target::Local, wanted),
        Err(refusal) => return refusal,
    };
    let heartbeat = match pages.try_next().await {
        Ok(page) => page.unwrap_or_default(),
        Err(error) if error.kind == RpcErrorKind::NotFound => return answer::error(StatusCode::GONE, error.message),
        Err(error) => return answer::failure(&error),
    };
    let (stopping, is_allowed) = access.limits_of(request.user);
    let pages = pages.take_until(stopping.cancelled_owned()).take_while(move |_| ready(is_allowed())).boxed();
    let is_sse = request
        .headers
        .get(ACCEPT)
        .is_some_and(|accept| accept.to_str().is_ok_and(|accept| accept.contains(EVENT_STREAM)));
    let mut response =
        Response::new(lines(heartbeat, pages, request.takes_trailers, if is_sse { write_sse } else { write_line }));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, if is_sse { HeaderValue::from_static(EVENT_STREAM) } else { JSON });
    headers.insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // nginx buffers answers without this.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

fn read(request: &ApiRequest) -> Result<FeedRequest, Answer> {
    let pairs = &request.query;
    // An `EventSource` reconnects to its first URL, so the header is newer than the parameter.
    let cursor = request.headers.get("last-event-id").and_then(|id| id.to_str().ok()).or_else(|| CURSOR.given(pairs));
    let kinds: Result<Vec<_>, _> =
        EVENTS.given(pairs).iter().flat_map(|names| names.split(',')).map(EventKind::select).collect();
    Ok(FeedRequest {
        cursor: cursor.map(str::parse).transpose().map_err(bad_request)?,
        last: LAST.read(pairs)?.unwrap_or(0),
        kinds: kinds.map_err(bad_request)?.concat(),
        cid: CID.given(pairs).map(query::cid).transpose()?,
    })
}

fn write_line(event: &UserEvent, out: &mut Vec<u8>) {
    out.extend(answer::line(event));
}

fn write_sse(event: &UserEvent, out: &mut Vec<u8>) {
    out.extend(format!("id: {}\ndata: ", event.cursor).as_bytes());
    write_line(event, out);
    out.push(b'\n');
}
