//! `POST /pins` and `DELETE /pins`: pins or unpins every line of a list.
//!
//! The list is spooled, and then read twice: once to refuse it or warn about it before anything changes, and once to
//! carry it out.

mod job;
mod options;
mod order;
mod sharded;

use super::answer::{self, Answer};
use super::parameters::pin::EXTEND;
use super::pin_list::{self, Content, Line, Notes};
use super::query::{bad_request, first};
use super::service::{ApiRequest, RestApi};
use cluster_component::PAGE_MAX;
use cluster_component::PageStream;
use cluster_component::memory::scaled;
use cluster_component::rpc::{RpcError, RpcErrorKind};
use cluster_http::server::{BodyError, Busy, LARGE_BYTES, RequestBody, Slots, UPLOAD_WAIT};
use cluster_http::spool::Spool;
use cluster_types::bulk::LineResult;
use cluster_types::{Pin, Purpose, pin_query};
use futures::{FutureExt, StreamExt, stream};
use http::header::WARNING;
use http::{HeaderValue, Method, StatusCode};
use http_body::Body;
use http_body_util::BodyExt;
use job::{Action, Job};
use options::Defaults;
use order::LineOrder;
use sharded::Sharded;
use std::io::{self, Read};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

/// The largest list: about four million CIDs.
const LIST_BYTES_MAX: usize = 256 << 20;

/// How many lines wait for the consensus at a time. It writes them together, with one sync.
const LINES_AT_ONCE: usize = 4_096;

/// The memory of a line that is being carried out, without its options, and how often those are copied meanwhile.
const LINE_BYTES: usize = 2 << 10;
const COPIES: usize = 4;

/// The memory for such lines, in a small and in a large list, for each 512 MiB of the process.
const WINDOW_BYTES: [usize; 2] = [2 << 20, 8 << 20];

/// With more memory than this, [`LINES_AT_ONCE`] is the limit for ordinary lines.
const WINDOW_BYTES_MAX: usize = 32 << 20;

/// How many paths of a list are resolved at a time.
const PATHS_AT_ONCE: usize = 32;

/// The memory for the lines about sharded content, which are needed together, for each 512 MiB of the process.
const SHARDED_BYTES: usize = 16 << 20;

/// The slots for lists. Small ones have their own, so that they never wait for a long import.
#[derive(Clone)]
pub(super) struct Lists {
    /// Taken when the list has arrived.
    small: Slots,
    /// Taken before the list is written to the disk, so that all have at most 2 GiB there.
    large: Slots,
}

impl Default for Lists {
    fn default() -> Self {
        Self {
            small: Slots::new("small lists", 16, UPLOAD_WAIT),
            large: Slots::new("large lists", scaled(4).min(8), UPLOAD_WAIT),
        }
    }
}

pub(super) async fn change(api: &RestApi, request: ApiRequest, body: RequestBody) -> Answer {
    try_change(api, request, body).await.unwrap_or_else(|refusal| refusal)
}

async fn try_change(api: &RestApi, request: ApiRequest, body: RequestBody) -> Result<Answer, Answer> {
    let action = action(&request);
    let now = api.clock.now().wall;
    pin_query::options_from_query(&request.query, now).map_err(|error| bad_request(error.to_string()))?;
    let extends = EXTEND.read(&request.query).map_err(|error| bad_request(error.0))?;
    let purpose = if extends { Purpose::Extend } else { Purpose::Verbatim };
    let mut list = receive(&api.lists, body).await?;
    let defaults = Defaults::new(&request.query, now);
    let surveyed = on_thread(move |wanted| {
        let found = survey(Cancellable(list.reader()?, wanted), action, &defaults)?;
        Ok((found, list, defaults))
    });
    let ((notes, sharded), list, defaults) = surveyed.await.map_err(|error| bad_request(error.to_string()))?;
    let sharded = Sharded::restore(&api.rpc, sharded, purpose).await;
    let job = Job { rpc: api.rpc.clone(), action, purpose, defaults, sharded };
    let mut response = answer::stream(carry_out(list, Arc::new(job)), request.takes_trailers, |result, out| {
        out.extend(answer::line(result))
    })
    .await;
    for warning in notes.warnings().iter().flat_map(|warning| HeaderValue::try_from(format!("299 - \"{warning}\""))) {
        response.headers_mut().append(WARNING, warning);
    }
    if extends {
        response.headers_mut().insert("x-extend", HeaderValue::from_static("true"));
    }
    Ok(response)
}

fn action(request: &ApiRequest) -> Action {
    match request.method {
        Method::DELETE if request.is_dry_run() => Action::DryRun,
        Method::DELETE => Action::Unpin,
        _ => Action::Pin,
    }
}

async fn receive(lists: &Lists, mut body: RequestBody) -> Result<Spool, Answer> {
    let busy = |busy: Busy| answer::refusal(StatusCode::SERVICE_UNAVAILABLE, busy.to_string());
    let admission = body.admission();
    let mut list = Spool::default();
    while body.size_hint().lower().saturating_add(list.used_bytes() as u64) <= LIST_BYTES_MAX as u64 {
        let is_small = list.used_bytes() <= LARGE_BYTES;
        let piece = match body.frame().await {
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            Some(Err(BodyError::Busy(error))) => return Err(busy(error)),
            Some(Err(error)) => {
                return Err(bad_request(format!("cannot read the list: {error} (nothing was changed)")));
            }
            None if is_small => return admission.hold(&lists.small).await.map(|()| list).map_err(busy),
            None => return Ok(list),
        };
        if is_small && list.used_bytes() + piece.len() > LARGE_BYTES {
            admission.hold(&lists.large).await.map_err(busy)?;
        }
        list.push(&piece).map_err(|error| answer::error(StatusCode::INTERNAL_SERVER_ERROR, error))?;
    }
    Err(answer::error(
        StatusCode::PAYLOAD_TOO_LARGE,
        format!("the list is larger than {} MiB: split it", LIST_BYTES_MAX >> 20),
    ))
}

/// Returns the warnings about a list, and its pins of sharded content with the numbers of their lines.
fn survey(list: impl Read, action: Action, defaults: &Defaults) -> io::Result<(Notes, Vec<(u64, Pin)>)> {
    let mut sharded = Vec::new();
    let mut sharded_bytes = 0;
    let mut overriding = 0;
    let mut notes = pin_list::read(list, action == Action::Pin, &mut |line| {
        let Ok((content, pairs)) = line.fields else { return Ok(()) };
        overriding += usize::from(defaults.is_overridden(&pairs));
        if let Content::Cid(cid) = content
            && !first(&pairs, "type").is_empty()
        {
            sharded_bytes += size_of::<Pin>() + defaults.memory_bytes(&pairs);
            sharded.extend(defaults.pin(cid, pairs).map(|pin| (line.number, pin)));
        }
        if sharded_bytes > scaled(SHARDED_BYTES) {
            return Err(io::Error::other(
                "the list has too many shards for this peer's memory: split it, and keep each root with its parts",
            ));
        }
        Ok(())
    })?;
    notes.count("lines keep their own options instead of those of the request", overriding);
    Ok((notes, sharded))
}

/// The results of all lines, in order. Dropping them ends the work.
fn carry_out(mut list: Spool, job: Arc<Job>) -> PageStream<LineResult, RpcError> {
    let window_bytes = scaled(WINDOW_BYTES[usize::from(list.used_bytes() > LARGE_BYTES)]).min(WINDOW_BYTES_MAX);
    // The semaphore limits the channel.
    let ((sender, mut lines), window) = (mpsc::unbounded_channel(), Arc::new(Semaphore::new(window_bytes)));
    let shared = Arc::clone(&job);
    let reading = on_thread(move |wanted| {
        pin_list::read(Cancellable(list.reader()?, wanted), shared.action == Action::Pin, &mut |line| {
            let room = Arc::clone(&window).acquire_many_owned(weight(&line, &shared.defaults, window_bytes));
            let room =
                futures::executor::block_on(wanted.run_until_cancelled(room)).ok_or(io::ErrorKind::BrokenPipe)?;
            sender.send((line, room)).map_err(|_| io::ErrorKind::BrokenPipe.into())
        })
    });
    let resolver = Arc::clone(&job);
    let resolved = stream::poll_fn(move |cx| lines.poll_recv(cx))
        .map(move |(line, room)| Arc::clone(&resolver).resolve_line(line).map(move |line| (line, room)));
    let mut order = LineOrder::default();
    let changes = resolved.buffered(PATHS_AT_ONCE).map(move |(line, room)| {
        let turn = line.cid().map(|cid| order.next(cid));
        Arc::clone(&job).apply(line, turn).inspect(move |_| drop(room))
    });
    let failure = reading
        .map(|read| stream::iter(read.err().map(|error| Err(RpcError::new(RpcErrorKind::Failed, error.to_string())))));
    changes.buffered(LINES_AT_ONCE).ready_chunks(PAGE_MAX).map(Ok).chain(failure.flatten_stream()).boxed()
}

/// How much of the window a line takes.
fn weight(line: &Line, defaults: &Defaults, window_bytes: usize) -> u32 {
    let own = line.fields.as_ref().map_or(0, |(content, pairs)| {
        COPIES * defaults.memory_bytes(pairs)
            + if matches!(content, Content::Path(_)) { window_bytes / PATHS_AT_ONCE } else { 0 }
    });
    u32::try_from(window_bytes.min(LINE_BYTES + own)).expect("the window is smaller than 4 GiB")
}

/// Starts work on another thread. Its token is cancelled when the future is dropped.
fn on_thread<T: Send + 'static>(
    work: impl FnOnce(&CancellationToken) -> io::Result<T> + Send + 'static,
) -> impl Future<Output = io::Result<T>> {
    let wanted = CancellationToken::new();
    let guard = wanted.clone().drop_guard();
    tokio::task::spawn_blocking(move || work(&wanted)).map(move |ended| {
        drop(guard);
        ended?
    })
}

/// A reader that fails when its token is cancelled.
struct Cancellable<'a, R>(R, &'a CancellationToken);

impl<R: Read> Read for Cancellable<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.is_cancelled() { Err(io::ErrorKind::BrokenPipe.into()) } else { self.0.read(buffer) }
    }
}
