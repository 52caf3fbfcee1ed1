//! Calls to other peers.

use super::client::Rpc;
use super::codec::{HEAD_MAX, ReadError, Response, ServiceId, VALUE_MAX, Values};
use super::error::{RpcError, RpcErrorKind};
use super::method::{Form, Method, MethodInfo, Shape, StreamMethod, UnaryMethod, UploadMethod};
use super::server::within;
use crate::errors::NetError;
use crate::ports::{Clock, Duplex};
use crate::{PAGE_MAX, PageStream};
use bytes::Bytes;
use cluster_types::PeerId;
use cluster_types::msgpack::{Malformed, Pack, Unpack};
use futures::FutureExt;
use futures::future::{self, BoxFuture, Either};
use futures::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for one answer. Callers can set a shorter one, and a dead connection ends earlier.
const ANSWER_MAX: Duration = Duration::from_secs(600);

/// The timeout for one answer of the shapes that may take hours.
const LONG_ANSWER_MAX: Duration = Duration::from_secs(24 * 3600);

/// The timeout for sending a request.
const SEND_MAX: Duration = Duration::from_secs(60);

/// How long a kept stream can be idle before it is closed. The other side waits longer.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// Maximum number of idle streams for one peer and method. More of them can be in use at the same time.
const KEPT_MAX: usize = 4;

/// A call to another peer.
pub(super) struct Call {
    incoming: Incoming,
    outgoing: Outgoing,
}

/// The side of a call on which answers come.
struct Incoming {
    values: Values<ReadHalf<Duplex>>,
    other: Other,
    answer_max: Duration,
}

/// The side of a call on which requests go.
struct Outgoing {
    stream: WriteHalf<Duplex>,
    other: Other,
}

/// The other peer, and the clock that limits how long it can take.
#[derive(Clone)]
struct Other {
    clock: Arc<dyn Clock>,
    peer: PeerId,
}

/// The values of a call, as they are on the wire.
type Encoded = BoxStream<'static, Result<Vec<u8>, RpcError>>;

// The generic methods only encode and decode. The others are compiled once, and not for each row in each caller.
impl Rpc {
    pub(super) async fn ask<M: UnaryMethod>(&self, peer: PeerId, req: M::Req) -> Result<M::Resp, RpcError> {
        let form = form_of::<M>()?;
        let answer = self.ask_encoded(peer, M::INFO, (form.write_request)(&req)).await?;
        (form.read_response)(&answer).map_err(|error| unreadable(&peer, error))
    }

    pub(super) fn ask_stream<M: StreamMethod>(&self, peer: PeerId, req: M::Req) -> PageStream<M::Resp, RpcError> {
        let form = match form_of::<M>() {
            Ok(form) => form,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let pages = self.ask_stream_encoded(peer, M::INFO, (form.write_request)(&req));
        stream::unfold(Some(pages), move |pages| async move {
            let mut pages = pages?;
            let mut page = Vec::new();
            let read = pages.next().await?.and_then(|values| {
                let mut values = values.iter().map(|value| (form.read_response)(value));
                values
                    .try_for_each(|value| value.map(|value| page.push(value)))
                    .map_err(|error| unreadable(&peer, error))
            });
            let rest = read.is_ok().then_some(pages);
            Some((with_error(page, read), rest))
        })
        .flatten()
        .boxed()
    }

    pub(super) async fn send_up<M: UploadMethod>(
        &self,
        peer: PeerId,
        values: BoxStream<'static, Result<M::Req, RpcError>>,
    ) -> Result<(), RpcError> {
        let form = form_of::<M>()?;
        self.send_encoded(peer, M::INFO, values.map_ok(move |value| (form.write_request)(&value)).boxed()).await
    }

    fn ask_encoded(
        &self,
        peer: PeerId,
        method: MethodInfo,
        question: Vec<u8>,
    ) -> BoxFuture<'_, Result<Bytes, RpcError>> {
        Box::pin(self.followed(method.name, peer, self.exchange(peer, method, question)))
    }

    fn send_encoded(&self, peer: PeerId, method: MethodInfo, values: Encoded) -> BoxFuture<'_, Result<(), RpcError>> {
        Box::pin(self.followed(method.name, peer, self.send_all(peer, method, values)))
    }

    fn ask_stream_encoded(&self, peer: PeerId, method: MethodInfo, question: Vec<u8>) -> PageStream<Bytes, RpcError> {
        let this = self.clone();
        let opened = async move {
            let mut call = this.open(peer, method).await?;
            call.send(&[ServiceId::of(method.name).to_msgpack(), question].concat()).await?;
            call.outgoing.end().await?;
            Ok::<_, RpcError>(call.pages())
        };
        self.followed_pages(method.name, &peer, stream::once(opened).try_flatten().boxed())
    }

    async fn exchange(&self, peer: PeerId, method: MethodInfo, question: Vec<u8>) -> Result<Bytes, RpcError> {
        let keep = method.shape == Shape::Kept;
        if keep && let Some((_, clock)) = self.wire() {
            let now = clock.now().mono;
            // This is a separate statement, so that the lock is not held while waiting for the answer.
            let kept = self.kept().take(peer, method.name, now);
            if let Some(mut call) = kept {
                match call.ask(&question).await {
                    // The other side has closed the stream, for example because it was restarted.
                    Err(error) if error.kind == RpcErrorKind::Unreachable => {}
                    answer => return answer.inspect(|_| self.keep(call, method.name)),
                }
            }
        }
        let mut call = self.open(peer, method).await?;
        let answer = call.ask(&[&ServiceId::of(method.name).to_msgpack()[..], &question].concat()).await?;
        if keep {
            self.keep(call, method.name);
        } else {
            // The answer is here, so it does not matter whether the stream ends cleanly.
            let _already_gone = call.outgoing.stream.close().await;
        }
        Ok(answer)
    }

    /// Keeps the stream for the next request.
    fn keep(&self, call: Call, method: &'static str) {
        let now = call.incoming.other.clock.now().mono;
        self.kept().put(call, method, now);
    }

    async fn send_all(&self, peer: PeerId, method: MethodInfo, mut values: Encoded) -> Result<(), RpcError> {
        let Call { mut incoming, mut outgoing } = self.open(peer, method).await?;
        let sending = async {
            outgoing.write(&ServiceId::of(method.name).to_msgpack()).await?;
            while let Some(value) = values.next().await {
                // After an error, the stream is dropped without its end. The other side then knows that the rest will
                // not come.
                outgoing.write(&value?).await?;
            }
            outgoing.end().await
        };
        let other = incoming.other.clone();
        let answer = async {
            while incoming.head().await?.is_some() {
                incoming.value(VALUE_MAX).await?;
            }
            Ok(())
        };
        // The other side may refuse values in the middle, and take no more of them.
        match future::select(pin!(answer), pin!(sending)).await {
            Either::Left((Ok(()), sending)) => sending.await,
            Either::Left((refused, _)) => refused,
            Either::Right((Ok(()), answer)) => {
                within(&*other.clock, ANSWER_MAX, answer).await.unwrap_or_else(|| Err(other.late()))
            }
            Either::Right((Err(error), answer)) => Err(answer.now_or_never().and_then(Result::err).unwrap_or(error)),
        }
    }

    async fn open(&self, peer: PeerId, method: MethodInfo) -> Result<Call, RpcError> {
        let unconnected = NetError::Unreachable { peer, reason: "this peer is not connected to a network".into() };
        let (wire, clock) = self.wire().ok_or_else(|| unreachable(&unconnected))?;
        if self.skips(&peer, &method) {
            let text = format!("{peer} does not answer: requests skip it until it does");
            return Err(RpcError::new(RpcErrorKind::Unreachable, text));
        }
        let duplex = wire.open(&peer).await.map_err(|error| unreachable(&error))?;
        let (read, stream) = duplex.split();
        let answer_max = match method.shape {
            // The answer to an upload comes after all of it was sent.
            Shape::Long | Shape::Kept | Shape::Upload => LONG_ANSWER_MAX,
            Shape::Unary | Shape::Stream => ANSWER_MAX,
        };
        let other = Other { clock, peer };
        let outgoing = Outgoing { stream, other: other.clone() };
        Ok(Call { incoming: Incoming { values: Values::new(read), other, answer_max }, outgoing })
    }
}

/// Idle streams for methods that are called repeatedly.
#[derive(Default)]
pub(super) struct Kept(BTreeMap<(PeerId, &'static str), Vec<(Duration, Call)>>);

impl Kept {
    /// Returns the stream that was used last. `None` if it has been idle for too long, because the other side may have
    /// closed it.
    fn take(&mut self, peer: PeerId, method: &'static str, now: Duration) -> Option<Call> {
        let (since, call) = self.0.get_mut(&(peer, method))?.pop()?;
        (now.saturating_sub(since) < KEPT_FOR).then_some(call)
    }

    /// Adds a stream. Also closes those that have been idle for too long, such as those to peers that are gone.
    fn put(&mut self, call: Call, method: &'static str, now: Duration) {
        self.0.retain(|_, calls| {
            calls.retain(|(since, _)| now.saturating_sub(*since) < KEPT_FOR);
            !calls.is_empty()
        });
        let calls = self.0.entry((call.incoming.other.peer, method)).or_default();
        if calls.len() < KEPT_MAX {
            calls.push((now, call));
        }
    }
}

fn unreachable(error: &NetError) -> RpcError {
    RpcError::new(RpcErrorKind::Unreachable, error.to_string())
}

fn unreadable(peer: &PeerId, error: Malformed) -> RpcError {
    RpcError::new(RpcErrorKind::Failed, format!("invalid response from {peer}: {error}"))
}

/// A page, unless it is empty, and then the error that has ended it.
fn with_error<T>(page: Vec<T>, ended: Result<(), RpcError>) -> impl Stream<Item = Result<Vec<T>, RpcError>> {
    stream::iter((!page.is_empty()).then_some(Ok(page)).into_iter().chain(ended.err().map(Err)))
}

fn form_of<M: Method>() -> Result<Form<M::Req, M::Resp>, RpcError> {
    let text = || format!("{} cannot be called on other peers", M::INFO.name);
    M::FORM.ok_or_else(|| RpcError::new(RpcErrorKind::Unauthorized, text()))
}

impl Other {
    fn late(&self) -> RpcError {
        RpcError::new(RpcErrorKind::Unreachable, format!("{} does not answer", self.peer))
    }

    fn broken(&self, error: ReadError) -> RpcError {
        RpcError::new(RpcErrorKind::Unreachable, format!("the call to {} broke off: {error}", self.peer))
    }
}

impl Outgoing {
    async fn write(&mut self, bytes: &[u8]) -> Result<(), RpcError> {
        let stream = &mut self.stream;
        let sent = async move {
            stream.write_all(bytes).await?;
            stream.flush().await
        };
        let sent = within(&*self.other.clock, SEND_MAX, sent).await;
        sent.ok_or_else(|| self.other.late())?.map_err(|error| self.other.broken(error.into()))
    }

    async fn end(&mut self) -> Result<(), RpcError> {
        let ended = within(&*self.other.clock, SEND_MAX, self.stream.close()).await;
        ended.ok_or_else(|| self.other.late())?.map_err(|error| self.other.broken(error.into()))
    }
}

impl Incoming {
    /// Reads the head of an answer. `None` after the last answer.
    async fn head(&mut self) -> Result<Option<()>, RpcError> {
        let Some(head) = self.value(HEAD_MAX).await? else { return Ok(None) };
        let head = Response::from_msgpack(&head).map_err(|error| unreadable(&self.other.peer, error))?;
        head.into_result().map(Some)
    }

    async fn value(&mut self, max: usize) -> Result<Option<Bytes>, RpcError> {
        let value = within(&*self.other.clock, self.answer_max, self.values.next(max)).await;
        value.ok_or_else(|| self.other.late())?.map_err(|error| self.other.broken(error))
    }
}

impl Call {
    /// Sends a request, and reads the answer.
    async fn ask(&mut self, question: &[u8]) -> Result<Bytes, RpcError> {
        self.send(question).await?;
        let cut = |incoming: &Incoming| incoming.other.broken(ReadError::Cut);
        self.incoming.head().await?.ok_or_else(|| cut(&self.incoming))?;
        self.incoming.value(VALUE_MAX).await?.ok_or_else(|| cut(&self.incoming))
    }

    /// Sends a part of the request. If the other side accepts no more data and has sent an error, that error is
    /// returned.
    async fn send(&mut self, bytes: &[u8]) -> Result<(), RpcError> {
        let Err(error) = self.outgoing.write(bytes).await else { return Ok(()) };
        let said = self.incoming.head().now_or_never(); // An error would have arrived already.
        Err(said.and_then(Result::err).unwrap_or(error))
    }

    /// The answers, in pages. Each page waits only for its first value, and adds those that have arrived with it.
    fn pages(self) -> PageStream<Bytes, RpcError> {
        let pages = stream::unfold(Some(self), |call| async move {
            let mut call = call?;
            let mut page = Vec::new();
            let filled = call.fill(&mut page).await;
            let rest = (filled.is_ok() && !page.is_empty()).then_some(call);
            Some((with_error(page, filled), rest))
        });
        pages.flatten().boxed()
    }

    /// Adds values to a page, until it is full or the next value has not arrived yet. If the page stays empty, there
    /// are no more values.
    async fn fill(&mut self, page: &mut Vec<Bytes>) -> Result<(), RpcError> {
        while page.len() < PAGE_MAX {
            if self.incoming.head().await?.is_none() {
                break;
            }
            let value = self.incoming.value(VALUE_MAX).await?;
            page.push(value.ok_or_else(|| self.incoming.other.broken(ReadError::Cut))?);
            if !self.incoming.values.has_more() {
                break;
            }
        }
        Ok(())
    }
}
