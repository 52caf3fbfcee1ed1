//! Answers the calls of other peers.

use super::bytes::{Counted, Passed};
use super::client::{Components, Rpc, span_attributes};
use super::codec::{HEAD_MAX, ReadError, Response, ServiceId, VALUE_MAX, Values};
use super::error::{RpcError, RpcErrorKind};
use super::method::{MethodInfo, Policy, Shape, StreamMethod, UnaryMethod, UploadMethod};
use super::table::SERVED;
use crate::PageStream;
use crate::metrics::CallSide;
use crate::ports::{Clock, Duplex, sleep};
use crate::trace::{self, Answered, Tracer, Value};
use bytes::Bytes;
use cluster_types::PeerId;
use cluster_types::msgpack::{Malformed, Pack, Unpack};
use futures::future::{BoxFuture, Either, FutureExt, select};
use futures::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use futures::stream::{self, BoxStream, StreamExt};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of bytes of a request to an open method. At most, it contains a peer ID.
const OPEN_MAX: usize = 4 << 10;

/// The timeout for receiving a request, and for sending one answer.
const TRANSFER_MAX: Duration = Duration::from_secs(60);

/// The longest pause in a stream of many values. The caller may be waiting for a client of an API, which is cut off
/// only after five minutes without progress (`stall_timeout`).
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// How long a kept stream can be idle. This is longer than callers keep one.
const KEPT_FOR: Duration = Duration::from_secs(90);

/// The error for callers that are refused because there are too many calls.
const BUSY: &str = "the other peer is busy: too many concurrent calls (retry later)";

/// A row of the table, as the server uses it.
pub(super) struct Served {
    pub(super) info: MethodInfo,
    pub(super) run: Run,
}

type Unary = fn(Arc<Components>, &[u8]) -> Result<BoxFuture<'static, Result<Vec<u8>, RpcError>>, Malformed>;
type Streaming = fn(Arc<Components>, Option<&[u8]>) -> Result<PageStream<Vec<u8>, RpcError>, Malformed>;
type Upload =
    fn(Arc<Components>, BoxStream<'static, Result<Bytes, RpcError>>) -> BoxFuture<'static, Result<(), RpcError>>;

/// How a row is run: the request is decoded, the method called, and the answer encoded.
pub(super) enum Run {
    Unary(Unary),
    Stream(Streaming),
    Upload(Upload),
}

/// Closed rows have no encoding. The policy refuses calls to them before this.
const NO_FORM: Malformed = Malformed::new("the method does not accept calls from other peers");

pub(super) fn unary<M: UnaryMethod>(
    components: Arc<Components>,
    question: &[u8],
) -> Result<BoxFuture<'static, Result<Vec<u8>, RpcError>>, Malformed> {
    let form = M::FORM.ok_or(NO_FORM)?;
    let answer = M::run(components, (form.read_request)(question)?);
    Ok(Box::pin(async move { Ok((form.write_response)(&answer.await?)) }))
}

pub(super) fn streaming<M: StreamMethod>(
    components: Arc<Components>,
    question: Option<&[u8]>,
) -> Result<PageStream<Vec<u8>, RpcError>, Malformed> {
    let form = M::FORM.ok_or(NO_FORM)?;
    // Callers can leave out an empty request. It is read as the empty value.
    let request = (form.read_request)(question.unwrap_or(&[0xc0]))?;
    let write = move |page: Vec<M::Resp>| page.iter().map(|value| (form.write_response)(value)).collect();
    Ok(M::run(components, request).map(move |page| page.map(write)).boxed())
}

pub(super) fn upload<M: UploadMethod>(
    components: Arc<Components>,
    values: BoxStream<'static, Result<Bytes, RpcError>>,
) -> BoxFuture<'static, Result<(), RpcError>> {
    let Some(form) = M::FORM else {
        return Box::pin(async { Err(RpcError::new(RpcErrorKind::Unauthorized, NO_FORM.to_string())) });
    };
    let read = move |value: Bytes| {
        (form.read_request)(&value).map_err(|error| RpcError::new(RpcErrorKind::Invalid, error.to_string()))
    };
    M::run(components, values.map(move |value| value.and_then(read)).boxed())
}

/// A call that is being answered.
struct Call {
    service: ServiceId,
    out: WriteHalf<Duplex>,
    clock: Arc<dyn Clock>,
    /// The error that was sent instead of an answer, or after a part of it.
    failed: Option<RpcError>,
}

/// The caller has gone, or accepts no more data, so that no error can be sent to it.
pub(super) struct Gone;

impl Rpc {
    /// Answers a call on a stream that a peer has opened, if the policy allows it. Returns when the call has ended.
    ///
    /// *Cancel safety:* if it is dropped, the call is aborted, as if the caller had gone.
    pub async fn serve(&self, peer: PeerId, stream: Duplex) {
        let Some((_, clock)) = self.wire() else { return };
        let passed = Passed::default();
        let stream: Duplex = Box::new(Counted { inner: stream, passed: passed.clone() });
        let (read, out) = stream.split();
        let mut values = Values::new(read);
        let head = within(&*clock, TRANSFER_MAX, values.next(HEAD_MAX)).await;
        let Some(Ok(Some(head))) = head else { return };
        let service = match ServiceId::from_msgpack(&head) {
            Ok(service) => service,
            Err(error) => return tracing::debug!(%peer, %error, "cannot read the header of a call"),
        };
        let mut call = Call { service, out, clock, failed: None };
        let done = match self.admit(&peer, &call.service) {
            Ok((_, row)) if row.info.shape == Shape::Kept => {
                self.keep_answering(&mut call, peer, &mut values, &passed).await
            }
            Ok((components, row)) => {
                let done = self.run(&mut call, peer, components, row, values).await;
                if let (Ok(()), Some(metrics)) = (&done, self.metrics()) {
                    metrics.call_bytes(row.info.name, passed.received(), passed.sent());
                }
                done
            }
            Err(error) => call.refuse(&error, &mut values).await,
        };
        if done.is_err() {
            tracing::trace!(%peer, method = call.service.method, "the caller disconnected");
        }
    }

    /// Answers one request after the other, until the caller ends the stream or it has been idle for too long.
    async fn keep_answering(
        &self,
        call: &mut Call,
        peer: PeerId,
        values: &mut Values<ReadHalf<Duplex>>,
        passed: &Passed,
    ) -> Result<(), Gone> {
        let mut counted = (0, 0);
        while let Some(Ok(Some(question))) = within(&*call.clock, KEPT_FOR, values.next(VALUE_MAX)).await {
            // This is checked for each request, because the method may have been closed since. Also, the components
            // must not be held while the stream is idle.
            let (components, row) = match self.admit(&peer, &call.service) {
                Ok(admitted) => admitted,
                Err(error) => return call.refuse(&error, values).await,
            };
            let Run::Unary(run) = row.run else { return Err(Gone) };
            let answered = async {
                let answer = run(components, &question).map_err(invalid);
                match answer {
                    Ok(answer) => call.answer(answer, values).await,
                    Err(error) => Ok(Err(error)),
                }
            };
            let answered = self.timed(row.info.name, CallSide::Answered, answered).await?;
            if let Err(error) = answered {
                return call.refuse(&error, values).await;
            }
            let now = (passed.received(), passed.sent());
            if let Some(metrics) = self.metrics() {
                metrics.call_bytes(row.info.name, now.0 - counted.0, now.1 - counted.1);
            }
            counted = now;
        }
        call.close().await
    }

    /// Answers a call that the policy allows, and traces it. Its calls to other peers become part of the same trace.
    async fn run(
        &self,
        call: &mut Call,
        peer: PeerId,
        components: Arc<Components>,
        row: &'static Served,
        values: Values<ReadHalf<Duplex>>,
    ) -> Result<(), Gone> {
        let method = row.info.name;
        let tracer = self.tracer(method);
        let traced = tracer.and_then(Tracer::request);
        let work = self.timed(method, CallSide::Answered, call.run(components, row, values));
        let done = trace::within(traced.clone(), work).await;
        if let (Some(tracer), Some(traced)) = (tracer, traced) {
            tracer.answered(&traced, span_of(method, &peer, &done, call.failed.as_ref()));
        }
        done
    }

    /// Returns the components and the row, if this peer can call the method.
    fn admit(&self, peer: &PeerId, service: &ServiceId) -> Result<(Arc<Components>, &'static Served), RpcError> {
        let missing = |what: &str, name: &str| {
            RpcError::new(RpcErrorKind::NoSuchMethod, format!("rpc: can't find {what} {name}"))
        };
        let of_service = |row: &&Served| row.info.name.split_once('.').is_some_and(|(name, _)| name == service.name);
        if !SERVED.iter().any(|row| of_service(&row)) {
            return Err(missing("service", &service.name));
        }
        let is_meant = |row: &&Served| row.info.name.split_once('.').is_some_and(|(_, name)| name == service.method);
        let row = SERVED.iter().filter(of_service).find(is_meant).ok_or_else(|| missing("method", &service.method))?;
        let components = self.local()?;
        let allowed = match row.info.policy {
            _ if self.is_closed(&row.info) => false,
            Policy::Open => true,
            Policy::Trusted => components.consensus.trusts(peer),
            Policy::Closed => false,
        };
        if allowed {
            return Ok((components, row));
        }
        let text = format!("client does not have permissions to call {}", row.info.name);
        Err(RpcError::new(RpcErrorKind::Unauthorized, text))
    }
}

impl Call {
    async fn run(
        &mut self,
        components: Arc<Components>,
        row: &'static Served,
        mut values: Values<ReadHalf<Duplex>>,
    ) -> Result<(), Gone> {
        match row.run {
            Run::Unary(run) => {
                let question = question(&*self.clock, &mut values, row.info.policy).await?.ok_or(Gone)?;
                match run(components, &question) {
                    Ok(answer) => match self.answer(answer, &mut values).await? {
                        Ok(()) => self.end(&mut values).await,
                        Err(error) => self.refuse(&error, &mut values).await,
                    },
                    Err(error) => self.refuse(&invalid(error), &mut values).await,
                }
            }
            Run::Stream(run) => {
                let question = question(&*self.clock, &mut values, row.info.policy).await?;
                match run(components, question.as_deref()) {
                    Ok(pages) => self.pages(pages, &mut values).await,
                    Err(error) => self.refuse(&invalid(error), &mut values).await,
                }
            }
            Run::Upload(run) => {
                let clock = Arc::clone(&self.clock);
                match run(components, uploaded(values, clock)).await {
                    Ok(()) => self.close().await,
                    // This does not wait for the rest of the caller's data: the stream is reset after the error.
                    Err(error) => self.fail(&error).await,
                }
            }
        }
    }

    /// Sends the value, or returns the error. If the caller ends its half of the stream earlier, it no longer wants the
    /// value.
    async fn answer(
        &mut self,
        answer: BoxFuture<'static, Result<Vec<u8>, RpcError>>,
        values: &mut Values<ReadHalf<Duplex>>,
    ) -> Result<Result<(), RpcError>, Gone> {
        let answer = match select(answer, Box::pin(values.ended())).await {
            Either::Left((answer, _)) => answer,
            Either::Right(_) => return Err(Gone),
        };
        match answer {
            Ok(value) => self.send(&[&self.success(), &value], TRANSFER_MAX).await.map(Ok),
            Err(error) => Ok(Err(error)),
        }
    }

    async fn pages(
        &mut self,
        mut pages: PageStream<Vec<u8>, RpcError>,
        values: &mut Values<ReadHalf<Duplex>>,
    ) -> Result<(), Gone> {
        let head = self.success();
        while let Some(page) = pages.next().await {
            match page {
                Ok(page) => {
                    let parts: Vec<&[u8]> = page.iter().flat_map(|value| [head.as_slice(), value]).collect();
                    self.send(&parts, PAUSE_MAX).await?;
                }
                Err(error) => return self.refuse(&error, values).await,
            }
        }
        self.end(values).await
    }

    fn success(&self) -> Vec<u8> {
        Response::success(self.service.clone()).to_msgpack()
    }

    /// Sends an error, and waits until the caller has received it.
    async fn refuse(&mut self, error: &RpcError, values: &mut Values<ReadHalf<Duplex>>) -> Result<(), Gone> {
        self.fail(error).await?;
        self.end(values).await
    }

    async fn fail(&mut self, error: &RpcError) -> Result<(), Gone> {
        self.failed = Some(error.clone());
        let head = Response::failure(self.service.clone(), error).to_msgpack();
        self.send(&[&head, &[0xc0]], TRANSFER_MAX).await
    }

    /// Ends our half of the stream, and waits for the end of the caller's half. Dropping the stream earlier could
    /// discard data that was sent.
    async fn end(&mut self, values: &mut Values<ReadHalf<Duplex>>) -> Result<(), Gone> {
        self.close().await?;
        within(&*self.clock, TRANSFER_MAX, values.ended()).await.ok_or(Gone)
    }

    async fn close(&mut self) -> Result<(), Gone> {
        within(&*self.clock, TRANSFER_MAX, self.out.close()).await.ok_or(Gone)?.map_err(|_| Gone)
    }

    /// Sends data to the caller, with a timeout.
    async fn send(&mut self, parts: &[&[u8]], span: Duration) -> Result<(), Gone> {
        let bytes = parts.concat();
        let out = &mut self.out;
        let sent = async move {
            out.write_all(&bytes).await?;
            out.flush().await
        };
        within(&*self.clock, span, sent).await.ok_or(Gone)?.map_err(|_| Gone)
    }
}

/// Refuses a stream that was just opened, because there are too many, and sends an error. Without an error, the stream
/// would end normally if the caller had ended its half. The caller would then take that for a complete list, or for an
/// acknowledgement of its blocks.
pub fn turn_away(mut stream: Duplex) {
    let error = RpcError::new(RpcErrorKind::NotReady, BUSY);
    let head = Response::failure(ServiceId::default(), &error).to_msgpack();
    // This need not wait: nothing else was sent on this stream, so there is room in its buffer.
    let _taken_at_once = stream.write_all(&[&head[..], &[0xc0]].concat()).now_or_never();
}

/// Reads the request. `None` if the caller sent none. Its size is limited, so that strangers cannot fill the memory.
pub(super) async fn question(
    clock: &dyn Clock,
    values: &mut Values<impl AsyncRead + Unpin>,
    policy: Policy,
) -> Result<Option<Bytes>, Gone> {
    let max = if policy == Policy::Open { OPEN_MAX } else { VALUE_MAX };
    within(clock, TRANSFER_MAX, values.next(max)).await.ok_or(Gone)?.map_err(|_| Gone)
}

/// The span of an answered call.
fn span_of(method: &str, peer: &PeerId, done: &Result<(), Gone>, failed: Option<&RpcError>) -> Answered {
    let mut attributes = span_attributes(method, peer);
    if let Some(failed) = failed {
        attributes.push(("error.type", Value::Text(failed.kind.word().to_owned())));
    }
    let gone = || done.is_err().then(|| "the caller disconnected".to_owned());
    let error = failed.map(ToString::to_string).or_else(gone);
    Answered { name: format!("rpc/{method}"), attributes, link: None, error }
}

fn invalid(error: Malformed) -> RpcError {
    // As in the reference, whose clients recognise this error by its kind. It is the same as for an unknown method.
    RpcError::new(RpcErrorKind::NoSuchMethod, error.to_string())
}

/// The values that the caller sends, until it ends its half of the stream. If the stream breaks or stalls, the last
/// item is an error.
fn uploaded(values: Values<ReadHalf<Duplex>>, clock: Arc<dyn Clock>) -> BoxStream<'static, Result<Bytes, RpcError>> {
    let broken = |error: ReadError| RpcError::new(RpcErrorKind::Failed, error.to_string());
    stream::unfold(Some((values, clock)), move |state| async move {
        let (mut values, clock) = state?;
        match within(&*clock, PAUSE_MAX, values.next(VALUE_MAX)).await {
            Some(Ok(Some(value))) => Some((Ok(value), Some((values, clock)))),
            Some(Ok(None)) => None,
            Some(Err(error)) => Some((Err(broken(error)), None)),
            None => {
                Some((Err(RpcError::new(RpcErrorKind::Failed, "timed out waiting for data from the caller")), None))
            }
        }
    })
    .boxed()
}

/// Waits with a timeout. `None` if the time was over first.
pub(super) async fn within<T>(clock: &dyn Clock, span: Duration, wait: impl Future<Output = T>) -> Option<T> {
    let late = sleep(clock, span);
    futures::pin_mut!(wait, late);
    match select(wait, late).await {
        Either::Left((value, _)) => Some(value),
        Either::Right(_) => None,
    }
}
