//! The bodies of requests and answers. A response is a whole body or a stream of lines. If a stream fails, it ends in a
//! trailer with the error, or without a proper end if the client does not accept trailers.

use super::admission::Admission;
use super::connection::Limits;
use super::remote::Direction;
use super::slots::Busy;
use crate::spool::Spool;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::metrics::Metrics;
use cluster_component::patience;
use cluster_component::rpc::RpcError;
use cluster_component::tasks::lock_blocking;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::Incoming;
use parking_lot::{Mutex, MutexGuard};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// The body of a request. It ends in an error if the client sends nothing for too long while the server waits for it,
/// or if the whole body takes too long.
#[allow(missing_debug_implementations)] // The body that it shares has no `Debug`.
pub struct RequestBody {
    /// Shared with the connection, which discards the bytes that the handler leaves unread.
    body: Arc<Arriving>,
    /// The timeouts for each piece (`stall`) and for the whole body (`read`). Zero means no timeout.
    stall: Duration,
    read: Duration,
    begun: Instant,
    /// The timer that runs while the server waits for the next piece.
    late: Option<Pin<Box<Sleep>>>,
    /// The number of bytes so far, and the metrics in which they are counted.
    came: u64,
    counted: Option<Arc<Metrics>>,
    admission: Admission,
    /// The wait for a slot. The mutex only makes the body `Sync`.
    queued: Mutex<Option<BoxFuture<'static, Result<(), Busy>>>>,
}

/// The bytes of a request's body that are still to come.
pub(super) struct Arriving {
    /// `None` after the connection has taken them from the handler.
    incoming: Mutex<Option<Incoming>>,
    /// Is cancelled when the handler has read all of them, or has stopped reading.
    pub(super) is_read: CancellationToken,
}

impl Arriving {
    pub(super) fn new(incoming: Incoming) -> Self {
        Self { incoming: Mutex::new(Some(incoming)), is_read: CancellationToken::new() }
    }

    /// Takes the rest. If the handler reads on, it gets an error.
    pub(super) fn take(&self) -> Option<Incoming> {
        self.incoming.lock().take()
    }
}

/// Why a request's body ended early.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The connection broke, or the body is malformed.
    #[error(transparent)]
    Broken(#[from] hyper::Error),
    /// The client sent nothing for this time.
    #[error("the client sent nothing for {} s: send the rest without pauses, or raise stall_timeout", .0.as_secs_f64())]
    Stalled(Duration),
    /// The client did not send the whole body within this time.
    #[error("the client did not send all of the body within {} s: send it faster, or raise read_timeout", .0.as_secs_f64())]
    Late(Duration),
    /// The body does not match the digest that the client has sent.
    #[error(
        "the upload does not match its digest, so nothing was pinned: something between the client and the peer has changed it (check the reverse proxy)"
    )]
    Altered,
    /// The response has ended first.
    #[error("the response has ended before the request")]
    Answered,
    /// The peer is reading too many other bodies.
    #[error(transparent)]
    Busy(#[from] Busy),
}

impl RequestBody {
    /// The timeout for the whole body begins now.
    pub(super) fn new(body: Arc<Arriving>, limits: &Limits, admission: Admission) -> Self {
        let (stall, read) = (limits.stall, limits.read);
        Self {
            body,
            stall,
            read,
            begun: Instant::now(),
            late: None,
            came: 0,
            counted: None,
            admission,
            queued: Mutex::default(),
        }
    }

    /// The slots of this request.
    #[must_use]
    pub fn admission(&self) -> Admission {
        self.admission.clone()
    }

    /// Waits for the slot that the next bytes need.
    fn poll_slot(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Busy>> {
        if self.queued.get_mut().is_none() && !self.is_end_stream() {
            *self.queued.get_mut() = self.admission.before_read(self.came);
        }
        let Some(queued) = self.queued.get_mut() else { return Poll::Ready(Ok(())) };
        let taken = ready!(queued.as_mut().poll(cx));
        *self.queued.get_mut() = None;
        Poll::Ready(taken)
    }

    /// The deadline for the whole body, if there is one.
    fn end(&self) -> Option<Instant> {
        (!self.read.is_zero()).then(|| self.begun + self.read)
    }

    fn incoming(&self) -> MutexGuard<'_, Option<Incoming>> {
        self.body.incoming.lock()
    }

    /// Counts the size of the body, when the body is dropped.
    pub(super) fn count(&mut self, metrics: &Arc<Metrics>) {
        self.counted = Some(Arc::clone(metrics));
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.body.is_read.cancel();
        self.admission.end_body();
        self.admission.remote().on_moved(Direction::Request, 0);
        if let Some(metrics) = &self.counted {
            metrics.request_bytes.observe(self.came as f64);
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        ready!(self.poll_slot(cx))?;
        let polled = self.incoming().as_mut().map(|incoming| Pin::new(incoming).poll_frame(cx));
        let Some(polled) = polled else { return Poll::Ready(Some(Err(BodyError::Answered))) };
        if let Poll::Ready(frame) = polled {
            self.late = None;
            if !matches!(frame, Some(Ok(_))) || self.is_end_stream() {
                self.body.is_read.cancel();
            }
            let bytes = frame.iter().flatten().find_map(Frame::data_ref).map_or(0, Bytes::len);
            self.came += bytes as u64;
            self.admission.remote().on_moved(Direction::Request, bytes);
            return Poll::Ready(frame.map(|frame| frame.map_err(BodyError::Broken)));
        }
        self.admission.remote().on_wait(Direction::Request);
        let (stall, read, end) = (self.stall, self.read, self.end());
        let next = (!stall.is_zero()).then(|| Instant::now() + stall);
        let Some(until) = [next, end].into_iter().flatten().min() else { return Poll::Pending };
        let late = self.late.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(until)));
        ready!(late.as_mut().poll(cx));
        let is_over = end.is_some_and(|end| end <= Instant::now());
        Poll::Ready(Some(Err(if is_over { BodyError::Late(read) } else { BodyError::Stalled(stall) })))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming().as_ref().is_some_and(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming().as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

/// The maximum number of unread body bytes that are discarded so that the connection can be reused.
// As the reference's HTTP server.
const LEFT_MAX: usize = 256 << 10;

/// How long the client can take to send them.
const LEFT_WITHIN: Duration = Duration::from_secs(1);

/// Discards the unread rest of a body. Returns whether the connection can be reused. A client that waits for `100
/// Continue` (`asks_first`) must not be asked for a body that is not needed.
pub(super) async fn skip_over(mut left: Incoming, asks_first: bool) -> bool {
    if left.is_end_stream() || asks_first {
        return left.is_end_stream();
    }
    let to_its_end = async {
        let mut passed = 0;
        while let Some(frame) = left.frame().await {
            passed += frame.map_or(LEFT_MAX + 1, |frame| frame.data_ref().map_or(0, Bytes::len));
            if passed > LEFT_MAX {
                return false;
            }
        }
        true
    };
    tokio::time::timeout(LEFT_WITHIN, to_its_end).await.unwrap_or(false)
}

/// The body of a response.
pub type ResponseBody = UnsyncBoxBody<Bytes, Aborted>;

/// Cuts the connection before the end of the body, so that the client does not take half a list for a whole one.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Aborted(pub String);

/// The trailer with the error of a stream that failed after its first line.
pub const STREAM_ERROR: HeaderName = HeaderName::from_static("x-stream-error");

/// A body that is in memory as a whole.
pub fn buffered(bytes: impl Into<Bytes>) -> ResponseBody {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// No body.
#[must_use]
pub fn empty() -> ResponseBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// How a stream of lines ends.
#[derive(Debug, Clone, Copy)]
pub struct Ending {
    /// Whether the client sent `TE: trailers`. Other clients never see a trailer.
    pub takes_trailers: bool,
    /// Whether a successful stream ends in an empty trailer, as lists do, or without one, as adds do.
    pub empty_trailer: bool,
    /// For clients that do not accept trailers: writes an error as the last line, before the body is cut. `None`: the
    /// body is only cut.
    pub last_line: Option<fn(&str) -> Vec<u8>>,
}

/// The usual size of a line, in bytes.
pub const LINE_BYTES: usize = 512;

/// A body of lines. Each page becomes one chunk, beginning with `first`.
pub fn lines<T: Send + 'static>(
    first: Vec<T>,
    pages: PageStream<T, RpcError>,
    takes_trailers: bool,
    write: fn(&T, &mut Vec<u8>),
) -> ResponseBody {
    let pages = futures::stream::iter([Ok(first)]).chain(pages);
    // The lines of a list have similar lengths. A chunk that is allocated with enough room need not be moved while it
    // grows.
    let mut longest = LINE_BYTES;
    let chunks = pages.map(move |page| {
        let page = page.map_err(|error| error.message)?;
        let mut chunk = Vec::with_capacity(page.len() * longest);
        page.iter().for_each(|item| write(item, &mut chunk));
        longest = chunk.len().div_ceil(page.len().max(1)).max(LINE_BYTES) + LINE_BYTES / 16;
        Ok(Bytes::from(chunk))
    });
    chunked(chunks, Ending { takes_trailers, empty_trailer: true, last_line: None })
}

/// The maximum response bytes spooled for a client that is not reading: about a million lines of an add.
pub const WAITING_BYTES_MAX: u32 = 256 << 20;

/// Reads chunks in a task of its own, whether or not the client reads them, up to [`WAITING_BYTES_MAX`]. For answers
/// that are made while the request's body is read: many clients read nothing before they have sent the whole body.
///
/// The task ends with the stream. If it panics, an error follows, so that the stream does not look complete.
pub fn ahead_of_client(
    chunks: impl Stream<Item = Result<Bytes, String>> + Send + 'static,
) -> BoxStream<'static, Result<Bytes, String>> {
    let shared = Arc::new((Mutex::new(Spool::default()), Notify::new()));
    let (own, (on_push, pushed)) = (Arc::clone(&shared), mpsc::channel(1));
    let reading = AbortOnDropHandle::new(tokio::spawn(patience::carry(async move {
        let ((spool, popped), mut chunks) = (&*own, std::pin::pin!(chunks));
        while let Some(chunk) = chunks.next().await {
            lock_blocking(spool).push(&chunk?)?;
            let _already_notified = on_push.try_send(());
            while lock_blocking(spool).used_bytes() > WAITING_BYTES_MAX as usize {
                popped.notified().await;
            }
            tokio::task::consume_budget().await;
        }
        Ok::<_, String>(())
    })));
    let items = futures::stream::unfold((shared, pushed, Some(reading)), |(shared, mut pushed, mut reading)| async {
        let item = loop {
            if let Some(item) = lock_blocking(&shared.0).pop() {
                shared.1.notify_one();
                break item;
            }
            if pushed.recv().await.is_none() {
                break Err(reading.take()?.await.unwrap_or_else(|panic| Err(panic.to_string())).err()?);
            }
        };
        Some((item, (shared, pushed, reading)))
    });
    items.boxed()
}

/// A body of chunks that may end in an error.
pub fn chunked(chunks: impl Stream<Item = Result<Bytes, String>> + Send + 'static, ending: Ending) -> ResponseBody {
    enum State<S> {
        Open(S),
        Failed(String),
        Closed,
    }
    let frames = futures::stream::unfold(State::Open(Box::pin(chunks)), move |state| async move {
        let mut chunks = match state {
            State::Open(chunks) => chunks,
            State::Failed(error) => {
                // Earlier chunks must be sent first: when the connection is cut, everything that was not sent yet is
                // lost.
                tokio::task::yield_now().await;
                return Some((Err(Aborted(error)), State::Closed));
            }
            State::Closed => return None,
        };
        match chunks.next().await {
            Some(Ok(chunk)) => Some((Ok(Frame::data(chunk)), State::Open(chunks))),
            Some(Err(error)) => {
                tracing::warn!(%error, "a streamed response ended early");
                if ending.takes_trailers {
                    return Some((Ok(trailer(&error)), State::Closed));
                }
                let last = ending.last_line.map(|write| write(&error)).unwrap_or_default();
                Some((Ok(Frame::data(last.into())), State::Failed(error)))
            }
            None if ending.takes_trailers && ending.empty_trailer => Some((Ok(trailer("")), State::Closed)),
            None => None,
        }
    });
    StreamBody::new(frames).boxed_unsync()
}

fn trailer(error: &str) -> Frame<Bytes> {
    let one_line = error.replace(['\r', '\n'], " ");
    let value = HeaderValue::from_bytes(one_line.as_bytes()).unwrap_or_else(|_| HeaderValue::from_static("error"));
    Frame::trailers(HeaderMap::from_iter([(STREAM_ERROR, value)]))
}

/// A body with a guard, which is dropped when the body was sent or has failed.
pub(crate) struct Guarded<G> {
    pub(crate) body: ResponseBody,
    pub(crate) _guard: G,
}

impl<G: Unpin> Body for Guarded<G> {
    type Data = Bytes;
    type Error = Aborted;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Whether the client accepts trailers.
pub fn takes_trailers(headers: &HeaderMap) -> bool {
    let values = headers.get_all(http::header::TE).iter().filter_map(|v| v.to_str().ok());
    values.flat_map(|v| v.split(',')).any(|v| v.trim().eq_ignore_ascii_case("trailers"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_component::rpc::RpcErrorKind;

    fn pages(end: Option<&str>) -> PageStream<u8, RpcError> {
        let error = end.map(|text| Err(RpcError::new(RpcErrorKind::Failed, text)));
        futures::stream::iter([Ok(vec![2, 3])].into_iter().chain(error)).boxed()
    }

    fn digit(item: &u8, out: &mut Vec<u8>) {
        out.extend_from_slice(format!("{item}\n").as_bytes());
    }

    #[tokio::test]
    async fn a_whole_stream_ends_in_an_empty_trailer() {
        let body = lines(vec![1], pages(None), true, digit).collect().await.expect("whole");
        assert_eq!(body.trailers().and_then(|t| t.get(STREAM_ERROR)), Some(&HeaderValue::from_static("")));
        assert_eq!(body.to_bytes(), "1\n2\n3\n");
    }

    #[tokio::test]
    async fn an_error_is_reported_in_the_trailer_or_truncates_the_body() {
        let told = lines(vec![1], pages(Some("peer\ngone")), true, digit).collect().await.expect("with trailer");
        assert_eq!(told.trailers().and_then(|t| t.get(STREAM_ERROR)), Some(&HeaderValue::from_static("peer gone")));

        let cut = lines(vec![1], pages(Some("peer gone")), false, digit).collect().await;
        assert_eq!(cut.expect_err("cut").0, "peer gone");
    }

    #[tokio::test]
    async fn chunks_whose_reader_panics_do_not_look_complete() {
        let mut chunks = ahead_of_client(futures::stream::poll_fn(|_| panic!("a fault of this program")));
        assert!(chunks.next().await.expect("an item").expect_err("cut").contains("panicked"));
    }

    #[test]
    fn the_te_header_is_parsed_as_a_list() {
        let headers = |value: &'static str| HeaderMap::from_iter([(http::header::TE, HeaderValue::from_static(value))]);
        assert!(takes_trailers(&headers("gzip, Trailers")));
        assert!(!takes_trailers(&headers("gzip")));
        assert!(!takes_trailers(&HeaderMap::new()));
    }
}
