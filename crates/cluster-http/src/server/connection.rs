//! Connections: accepts a limited number of them, serves them with hyper, and closes them when they stall.

use super::admission::{self, Admission};
use super::body::{Arriving, Guarded, RequestBody, ResponseBody, skip_over};
use super::holding::{hold, may_be_proxied, not_held};
use super::listener::{BoundListener, Connection};
use super::patience::Waiting;
use super::remote::{Direction, Remote};
use super::slots::Slots;
use super::socket::{Io, ReadAhead, SharedIo};
use super::target::Target;
use super::tls::Tls;
use super::watch::{LastIsSent, Phase, Watch, Watched};
use cluster_component::burst::Rarely;
use cluster_component::patience;
use cluster_component::ports::Duplex;
use cluster_component::tasks::TaskScope;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{CONNECTION, EXPECT, TE};
use http::{HeaderValue, Method, Request, Response, Version};
use hyper::body::{Body, Incoming};
use hyper::rt::{Read, ReadBuf, Write};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio_util::compat::FuturesAsyncReadCompatExt;
use tokio_util::sync::CancellationToken;

/// The timeouts and limits of a server. A duration of zero means no timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// From the first byte of a request to the end of its headers.
    pub read_header: Duration,
    /// Between requests on a connection.
    pub idle: Duration,
    /// From the end of a request's headers to the end of its body.
    pub read: Duration,
    /// From the end of a request's headers to the end of the response.
    pub write: Duration,
    /// How long the client can stall while sending a body that the server waits for, or while reading a response.
    pub stall: Duration,
    /// The maximum size of a request's headers, in bytes.
    pub header_bytes: usize,
    /// The maximum number of connections. It is lower in a process with little memory.
    pub connections: usize,
}

impl Limits {
    /// The defaults, with the configured header size limit; 0: the default limit.
    pub fn with_header_bytes(max_header_bytes: i64) -> Self {
        let default = Self::default();
        let set = usize::try_from(max_header_bytes).ok().filter(|bytes| *bytes > 0);
        Self { header_bytes: set.unwrap_or(default.header_bytes), ..default }
    }
}

impl Default for Limits {
    /// The defaults of the reference, and a timeout for clients that stall, which the reference does not have.
    fn default() -> Self {
        Self {
            read_header: Duration::from_secs(5),
            idle: Duration::from_secs(120),
            read: Duration::ZERO,
            write: Duration::ZERO,
            stall: STALL,
            header_bytes: 4096,
            connections: 16_384,
        }
    }
}

/// The reference accepts this many bytes of headers more than the limit.
const HEADER_SLACK: usize = 4096;

/// The maximum number of bytes that are read from a client at a time. Buffers begin with 8 KiB, and grow while they are
/// filled.
const BUFFER_BYTES: usize = 128 << 10;

/// The default of [`Limits::stall`].
pub const STALL: Duration = Duration::from_secs(300);

/// The pause after the system refused to accept a connection. The usual reason is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How many idle or slow connections are closed before that pause.
const EVICTED_FOR_FILES: usize = 64;

/// How long a client can continue to send a request that the server does not read any more.
const LINGER: Duration = Duration::from_secs(10);

/// How long the remaining responses can take when the server stops.
const GRACE: Duration = Duration::from_secs(5);

/// Answers requests. `from` is the client: an IP address, `@` for a unix socket, or the ID of a peer over libp2p.
pub trait Handler: Send + Sync + 'static {
    /// Whether a client still gets its response after half-closing the connection, as `nc -N` does after the request. A
    /// disconnect is then noticed only on the next write or keep-alive probe.
    const ANSWERS_HALF_CLOSED: bool = false;

    /// Whether a connection goes on with further requests after a successful `CONNECT`. The tunnel ends at this server:
    /// no other host is contacted.
    const SERVES_TUNNELS: bool = false;

    /// Answers one request.
    fn handle(
        self: Arc<Self>,
        from: Arc<str>,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<ResponseBody>> + Send;
}

/// A [`Handler`] of any type. The server takes this, so that it is not compiled again for each API, and the API not for
/// each kind of connection.
#[allow(missing_docs)] // See there.
pub trait AnyHandler: Send + Sync + 'static {
    fn answers_half_closed(&self) -> bool;
    fn serves_tunnels(&self) -> bool;
    fn answer(
        self: Arc<Self>,
        from: Arc<str>,
        request: Request<RequestBody>,
    ) -> BoxFuture<'static, Response<ResponseBody>>;
}

impl<H: Handler> AnyHandler for H {
    fn answers_half_closed(&self) -> bool {
        H::ANSWERS_HALF_CLOSED
    }

    fn serves_tunnels(&self) -> bool {
        H::SERVES_TUNNELS
    }

    fn answer(
        self: Arc<Self>,
        from: Arc<str>,
        request: Request<RequestBody>,
    ) -> BoxFuture<'static, Response<ResponseBody>> {
        Box::pin(self.handle(from, request))
    }
}

/// Starts to accept connections, in `tasks`. This ends when `tasks` is stopped.
pub fn serve(listener: BoundListener, limits: Limits, handler: Arc<dyn AnyHandler>, tasks: &TaskScope) {
    serve_tls(listener, None, limits, handler, tasks);
}

/// As [`serve`], over TLS if there is a certificate.
pub fn serve_tls(
    listener: BoundListener,
    tls: Option<Arc<Tls>>,
    limits: Limits,
    handler: Arc<dyn AnyHandler>,
    tasks: &TaskScope,
) {
    let inner = tasks.clone();
    let manner = Manner { tls, limits, slots: admission::connections(limits.connections) };
    tasks.spawn("http-accept", async move { accept_loop(listener, manner, handler, inner).await });
}

/// Serves one libp2p stream to its end, like a connection. `from` is the peer that opened it.
pub(super) async fn serve_stream(
    stream: Duplex,
    from: Arc<str>,
    limits: Limits,
    handler: Arc<dyn AnyHandler>,
    stopping: CancellationToken,
) {
    converse(Box::new(ReadAhead::new(stream.compat())), Remote::from(&*from), limits, handler, stopping).await;
}

/// How the connections of a listener are served.
#[derive(Clone)]
struct Manner {
    tls: Option<Arc<Tls>>,
    limits: Limits,
    slots: Slots,
}

async fn accept_loop(listener: BoundListener, manner: Manner, handler: Arc<dyn AnyHandler>, tasks: TaskScope) {
    let stopping = tasks.stopping();
    let mut warned = Rarely::default();
    loop {
        // Connections wait for their slots after this, because the system's queue is not fair between addresses.
        let Some(accepted) = stopping.run_until_cancelled(listener.accept()).await else { return };
        match accepted {
            Ok((connection, from)) => {
                let (handler, stopping, manner) = (Arc::clone(&handler), stopping.clone(), manner.clone());
                tasks.spawn_isolated("http-connection", async move {
                    let io: Io = match connection {
                        Connection::Tcp(io) => Box::new(io),
                        Connection::Unix(io) => Box::new(io),
                    };
                    admit(io, Remote::from(&*from), manner, handler, stopping).await;
                });
            }
            Err(error) => {
                if warned.may_log() {
                    tracing::warn!(%error, address = %listener.address(), "cannot accept connections");
                }
                manner.slots.evict_lagging(EVICTED_FOR_FILES);
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves a connection as long as it has a slot.
async fn admit(mut io: Io, from: Remote, manner: Manner, handler: Arc<dyn AnyHandler>, stopping: CancellationToken) {
    match stopping.run_until_cancelled(manner.slots.take(&from)).await {
        Some(Ok(_slot)) => {
            from.on_wait(Direction::Request);
            // The connection comes first, so that it can mark a response as incomplete. It is in a box, so that those
            // in the queue are small.
            tokio::select! {
                biased;
                () = Box::pin(greet(io, from.clone(), manner, handler, stopping)) => {}
                () = from.evicted.cancelled() => {}
            }
        }
        Some(Err(busy)) if manner.tls.is_none() => {
            let (head, text) =
                ("HTTP/1.1 503 Service Unavailable\r\nRetry-After: 30\r\nConnection: close", format!("{busy}\n"));
            let response =
                format!("{head}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\r\n{text}", text.len());
            // Without a slot, nothing must wait for the client.
            let _gone = io.write_all(response.as_bytes()).now_or_never();
            let _still_open = linger(TokioIo::new(SharedIo::new(io))).now_or_never();
        }
        _ => {}
    }
}

/// Does the TLS handshake first, if there is a certificate.
async fn greet(io: Io, from: Remote, manner: Manner, handler: Arc<dyn AnyHandler>, stopping: CancellationToken) {
    let Some(tls) = manner.tls else {
        return converse(io, from, manner.limits, handler, stopping).await;
    };
    match stopping.run_until_cancelled(tls.accept(io)).await {
        Some(Ok(io)) => converse(Box::new(io), from, manner.limits, handler, stopping).await,
        Some(Err(error)) => tracing::debug!(%error, "a TLS handshake failed"),
        None => {}
    }
}

/// Serves one connection to its end.
async fn converse(io: Io, from: Remote, limits: Limits, handler: Arc<dyn AnyHandler>, stopping: CancellationToken) {
    let mut next = Some((TokioIo::new(SharedIo::new(io)), Target::default()));
    while let Some((io, target)) = next {
        next = patience::carry(exchange(io, target, from.clone(), limits, Arc::clone(&handler), &stopping)).await;
    }
}

/// Answers the requests of a connection. Returns the connection if it has become a tunnel.
async fn exchange(
    io: TokioIo<SharedIo>,
    target: Target,
    from: Remote,
    limits: Limits,
    handler: Arc<dyn AnyHandler>,
    stopping: &CancellationToken,
) -> Option<(TokioIo<SharedIo>, Target)> {
    let watch = Arc::new(Watch::new(limits, from.clone()));
    let answers_half_closed = handler.answers_half_closed();
    let answering = Arc::clone(&watch);
    let is_tunnel = Arc::new(AtomicBool::new(false));
    let tunnels = Arc::clone(&is_tunnel);
    // Whether a response of unknown length ends with the connection, as in HTTP/1.0.
    let ends_with_it = Arc::new(AtomicBool::new(false));
    let is_old = Arc::clone(&ends_with_it);
    let socket = Arc::downgrade(&io.inner().0);
    let service = service_fn(move |request: Request<Incoming>| {
        let waiting = Waiting::begin(&socket, request.headers());
        let (handler, from, watch) = (Arc::clone(&handler), Arc::clone(&from.address), Arc::clone(&answering));
        let (is_old, tunnels) = (Arc::clone(&is_old), Arc::clone(&tunnels));
        async move {
            watch.enter(Phase::Answering);
            let asks_first = request.headers().contains_key(EXPECT);
            let connects = handler.serves_tunnels() && request.method() == Method::CONNECT;
            let (mut parts, body) = request.into_parts();
            if parts.version < Version::HTTP_11 {
                is_old.store(true, Ordering::Relaxed);
                parts.headers.remove(TE); // Trailers need chunks.
            }
            let (admission, has_body) = (Admission::new(watch.remote.clone()), !body.is_end_stream());
            // A single change, such as the removal of a peer, is not left half done.
            watch.ends_with_client.store(has_body || parts.method.is_safe(), Ordering::Relaxed);
            let is_held = has_body && may_be_proxied(&parts.headers);
            let body = Arc::new(Arriving::new(body));
            let request = Request::from_parts(parts, RequestBody::new(Arc::clone(&body), &limits, admission.clone()));
            let mut response = handler.answer(from, request).await;
            tunnels.store(connects && response.status().is_success(), Ordering::Relaxed);
            if is_held {
                let (head, answer) = response.into_parts();
                response =
                    hold(answer, &body.is_read).await.map_or_else(not_held, |held| Response::from_parts(head, held));
            }
            // Kubo's clients send an empty form with commands that ignore it.
            let mut response = admission.respond(response, has_body && Arc::strong_count(&body) > 1).await;
            // If the handler has dropped the body, nobody reads the rest. What a proxy sends after the response has
            // begun can have gaps, so nobody must read that either.
            let is_left = Arc::strong_count(&body) == 1 || (is_held && !body.is_read.is_cancelled());
            if let Some(left) = is_left.then(|| body.take()).flatten()
                && !skip_over(left, asks_first).await
            {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| Guarded { body, _guard: (LastIsSent(watch), admission, waiting) }))
        }
    });
    let mut connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(None)
        .half_close(answers_half_closed)
        // As the reference writes them: some scripts search for `Location:`.
        .title_case_headers(true)
        .max_header_size(limits.header_bytes + HEADER_SLACK)
        .max_buf_size(BUFFER_BYTES.max(limits.header_bytes + HEADER_SLACK))
        .serve_connection(
            Watched { io, watch: Arc::clone(&watch), target, is_broken: |io| io.inner().0.lock().is_broken() },
            service,
        );
    // The end of the connection is checked first, so that a connection that has ended is not reported as late.
    // Only a connection that has ended by itself can linger.
    let (is_whole, may_linger) = tokio::select! {
        biased;
        ended = &mut connection => {
            let is_whole = ended.is_ok();
            log_end(ended);
            (is_whole, true)
        }
        () = watch.late() => {
            tracing::debug!("closed a connection that timed out");
            (false, false)
        }
        () = watch.remote.evicted.cancelled() => (false, false),
        () = stopping.cancelled() => {
            Pin::new(&mut connection).graceful_shutdown();
            // Late responses are cut with the connection.
            (matches!(tokio::time::timeout(GRACE, &mut connection).await, Ok(Ok(()))), false)
        }
    };
    // After a successful `CONNECT`, hyper ends without closing the connection.
    let parts = connection.into_parts();
    let Watched { io, target, .. } = parts.io;
    if is_whole && may_linger && is_tunnel.load(Ordering::Relaxed) {
        return Some((io, target.resume(&parts.read_buf)));
    }
    if !is_whole && ends_with_it.load(Ordering::Relaxed) {
        io.inner().0.lock().cut();
    } else if may_linger {
        watch.remote.set_idle(true);
        let lingering = tokio::time::timeout(LINGER, linger(io));
        let _long_enough = stopping.run_until_cancelled(lingering).await;
    }
    None
}

/// Reads what the client still sends, and ignores it, until the client closes the connection too. If a connection is
/// closed while there are unread bytes, the system resets it. The client may then lose a response that it has not read
/// yet, because most clients send their whole request first.
async fn linger(mut io: TokioIo<SharedIo>) {
    let _already = poll_fn(|cx| Pin::new(&mut io).poll_shutdown(cx)).await;
    let mut skipped = vec![0; 16 << 10];
    loop {
        let more = poll_fn(|cx| {
            let mut buf = ReadBuf::new(&mut skipped);
            let read = ready!(Pin::new(&mut io).poll_read(cx, buf.unfilled()));
            Poll::Ready(read.is_ok() && !buf.filled().is_empty())
        });
        if !more.await {
            return;
        }
    }
}

fn log_end(ended: hyper::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended early");
    }
}

#[cfg(test)]
mod tests {
    use super::super::body::{ahead_of_client, buffered, chunked};
    use super::super::socket::Cut;
    use super::super::{BoundListener, Ending};
    use super::*;
    use bytes::Bytes;
    use cluster_testkit::tasks::TokioSpawn;
    use futures::StreamExt;
    use http_body_util::BodyExt;
    use std::cell::Cell;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpStream;
    use tokio::sync::mpsc;
    use tokio::time::Instant;

    thread_local! {
        /// Whether a connection of this test was cut.
        static IS_CUT: Cell<bool> = const { Cell::new(false) };
    }

    impl Cut for tokio::io::DuplexStream {
        fn cut(&self) {
            IS_CUT.set(true);
        }
    }

    /// Sends an endless response, and reports when it is dropped.
    struct Endless(mpsc::Sender<()>);

    struct DropSignal(mpsc::Sender<()>);

    impl Drop for DropSignal {
        fn drop(&mut self) {
            let _nobody_waits = self.0.try_send(());
        }
    }

    impl Handler for Endless {
        async fn handle(self: Arc<Self>, _: Arc<str>, _: Request<RequestBody>) -> Response<ResponseBody> {
            let told = DropSignal(self.0.clone());
            let pieces = futures::stream::repeat(Bytes::from_static(&[b'x'; 64 << 10]));
            let pieces = pieces.map(move |piece| {
                let _until_dropped = &told;
                Ok(piece)
            });
            Response::new(chunked(pieces, Ending { takes_trailers: false, empty_trailer: false, last_line: None }))
        }
    }

    /// Answers at once, with a body that is in memory as a whole.
    struct Large;

    impl Handler for Large {
        async fn handle(self: Arc<Self>, _: Arc<str>, _: Request<RequestBody>) -> Response<ResponseBody> {
            Response::new(buffered(vec![b'x'; 64 << 10]))
        }
    }

    /// Reads the body of a request, and answers after a minute. If the body cannot be read, it answers at once, with
    /// the error.
    struct Slow;

    impl Handler for Slow {
        const ANSWERS_HALF_CLOSED: bool = true;

        async fn handle(self: Arc<Self>, _: Arc<str>, request: Request<RequestBody>) -> Response<ResponseBody> {
            if let Err(error) = request.into_body().collect().await {
                return Response::new(buffered(error.to_string()));
            }
            tokio::time::sleep(Duration::from_secs(60)).await;
            Response::new(buffered("done"))
        }
    }

    /// Responds without reading the body.
    struct Heedless;

    impl Handler for Heedless {
        async fn handle(self: Arc<Self>, _: Arc<str>, _: Request<RequestBody>) -> Response<ResponseBody> {
            Response::new(buffered("done"))
        }
    }

    /// Closing the connection without notice would make the next request on it fail.
    #[tokio::test(start_paused = true)]
    async fn after_an_unread_body_a_connection_stays_usable_or_announces_its_close() {
        let asked = async |head: &str, body: &[u8]| {
            let (mut client, server) = tokio::io::duplex(1 << 10);
            let (limits, stopping) = (Limits::default(), CancellationToken::new());
            let served = tokio::spawn(converse(Box::new(server), "".into(), limits, Arc::new(Heedless), stopping));
            client.write_all(format!("POST / HTTP/1.1\r\nHost: x\r\n{head}\r\n\r\n").as_bytes()).await.expect("sent");
            tokio::time::sleep(Duration::from_millis(100)).await;
            let (mut answers, mut sender) = tokio::io::split(client);
            let sending = async {
                let last = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
                let _closed = sender.write_all(&[body, last].concat()).await;
            };
            let mut answer = String::new();
            let (_, read) = tokio::join!(sending, answers.read_to_string(&mut answer));
            read.expect("read");
            drop((answers, sender));
            served.await.expect("ended");
            (answer.matches("done").count(), answer.matches("Connection: close").count())
        };

        assert_eq!(asked("Content-Length: 2", b"{}").await, (2, 1));
        assert_eq!(asked("Content-Length: 100000", &[b'x'; 100_000]).await, (2, 1));
        assert_eq!(asked("Transfer-Encoding: chunked", b"2\r\n{}\r\n0\r\n\r\n").await, (2, 1));
        assert_eq!(asked("Content-Length: 1000000", &[b'x'; 1_000_000]).await, (1, 1), "too much is not read");
        assert_eq!(asked("Content-Length: 1000\r\nExpect: 100-continue", b"").await, (1, 1), "it need not be sent");
    }

    /// Fails in the middle of its response.
    struct Failing;

    impl Handler for Failing {
        async fn handle(self: Arc<Self>, _: Arc<str>, request: Request<RequestBody>) -> Response<ResponseBody> {
            assert!(!request.headers().contains_key(TE), "nobody can see a trailer");
            let chunks = futures::stream::iter([Ok(Bytes::from_static(b"half")), Err("no more".to_owned())]);
            Response::new(chunked(chunks, Ending { takes_trailers: false, empty_trailer: false, last_line: None }))
        }
    }

    /// HTTP/1.0 clients, such as some proxies, must not mistake half a list for a complete one.
    #[tokio::test]
    async fn a_failed_response_does_not_look_complete_without_chunked_encoding() {
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        let listener = BoundListener::bind(&"/ip4/127.0.0.1/tcp/0".parse().expect("address")).await.expect("bound");
        let address = listener.address().to_string().replace("/ip4/", "").replace("/tcp/", ":");
        serve(listener, Limits::default(), Arc::new(Failing), &tasks);

        let mut stream = TcpStream::connect(&address).await.expect("connected");
        stream.write_all(b"GET / HTTP/1.0\r\nTE: trailers\r\n\r\n").await.expect("sent");
        let read = stream.read_to_end(&mut Vec::new()).await;

        assert_eq!(read.expect_err("cut").kind(), std::io::ErrorKind::ConnectionReset);
        tasks.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_truncated_by_shutdown_does_not_look_complete() {
        let is_cut_after = async |head: &str| {
            IS_CUT.set(false);
            let (mut client, server) = tokio::io::duplex(1 << 10);
            let (limits, stopping) = (Limits::default(), CancellationToken::new());
            let (told, _ended) = mpsc::channel(1);
            let served =
                tokio::spawn(converse(Box::new(server), "".into(), limits, Arc::new(Endless(told)), stopping.clone()));
            client.write_all(head.as_bytes()).await.expect("sent");
            client.read_exact(&mut [0; 1_000]).await.expect("it begins");
            stopping.cancel();
            served.await.expect("ended");
            IS_CUT.get()
        };

        assert!(is_cut_after("GET / HTTP/1.0\r\n\r\n").await);
        assert!(!is_cut_after("GET / HTTP/1.1\r\nHost: x\r\n\r\n").await, "the last chunk is missing");
    }

    /// `nc -N` and `socat` half-close the connection after the request.
    #[tokio::test(start_paused = true)]
    async fn a_half_closed_client_still_gets_the_response() {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let (limits, stopping) = (Limits::default(), CancellationToken::new());
        let served = tokio::spawn(converse(Box::new(server), "".into(), limits, Arc::new(Slow), stopping));
        client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("sent");
        client.shutdown().await.expect("half closed");

        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("read");

        assert!(answer.ends_with("\r\n\r\ndone"), "{answer}");
        served.await.expect("ended");
    }

    /// Never answers, and reports when it begins and when it is cancelled.
    struct Stuck(mpsc::Sender<()>);

    impl Handler for Stuck {
        const ANSWERS_HALF_CLOSED: bool = true;

        async fn handle(self: Arc<Self>, _: Arc<str>, _: Request<RequestBody>) -> Response<ResponseBody> {
            let _until_dropped = DropSignal(self.0.clone());
            self.0.send(()).await.expect("the test waits");
            std::future::pending().await
        }
    }

    #[tokio::test]
    async fn a_request_that_writes_nothing_ends_when_its_connection_breaks() {
        let ((sender, mut events), tasks) = (mpsc::channel(2), TaskScope::new(Arc::new(TokioSpawn)));
        let listener = BoundListener::bind(&"/ip4/127.0.0.1/tcp/0".parse().expect("address")).await.expect("bound");
        let address = listener.address().to_string().replace("/ip4/", "").replace("/tcp/", ":");
        serve(listener, Limits::default(), Arc::new(Stuck(sender)), &tasks);
        let mut stream = TcpStream::connect(&address).await.expect("connected");
        stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("sent");
        events.recv().await;

        stream.cut();
        drop(stream);

        tokio::time::timeout(Duration::from_secs(30), events.recv()).await.expect("cancelled");
        tasks.stop().await;
    }

    /// A write timeout of zero means no timeout, even if a read timeout is set.
    #[tokio::test(start_paused = true)]
    async fn the_read_timeout_does_not_apply_to_the_response() {
        let limits = Limits { read: Duration::from_secs(10), write: Duration::ZERO, ..Limits::default() };
        let asked = async |body: &str| {
            let (mut client, server) = tokio::io::duplex(1 << 10);
            let stopping = CancellationToken::new();
            let served = tokio::spawn(converse(Box::new(server), "".into(), limits, Arc::new(Slow), stopping));
            let head = "POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 4\r\n\r\n";
            client.write_all(format!("{head}{body}").as_bytes()).await.expect("sent");
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.expect("read");
            drop(client);
            served.await.expect("ended");
            answer
        };

        let whole = asked("body").await;
        assert!(whole.ends_with("\r\n\r\ndone"), "{whole}");
        let half = asked("bo").await;
        assert!(half.contains("did not send all of the body within 10 s"), "{half}");
    }

    /// A response ends when it has been sent, not when its whole body has been buffered.
    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_is_not_idle_until_it_has_the_whole_response() {
        let limits = Limits { idle: Duration::from_secs(10), ..Limits::default() };
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let stopping = CancellationToken::new();
        let served = tokio::spawn(converse(Box::new(server), "".into(), limits, Arc::new(Large), stopping));
        client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("sent");

        let (mut taken, mut piece) = (0, [0; 1 << 10]);
        while taken < 64 << 10 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let read = client.read(&mut piece).await.expect("read");
            assert!(read > 0, "cut after {taken} bytes");
            taken += piece[..read].iter().filter(|byte| **byte == b'x').count();
        }
        let all = Instant::now();
        assert_eq!(client.read(&mut piece).await.expect("closed"), 0);

        let waited = all.elapsed();
        assert!((Duration::from_secs(8)..Duration::from_secs(12)).contains(&waited), "{waited:?}");
        served.await.expect("ended");
    }

    /// Responds with a large chunk for each piece of the body.
    struct Wordy;

    impl Handler for Wordy {
        async fn handle(self: Arc<Self>, _: Arc<str>, request: Request<RequestBody>) -> Response<ResponseBody> {
            let chunk = |_| Ok(Bytes::from_static(&[b'x'; 64 << 10]));
            let chunks = ahead_of_client(request.into_body().into_data_stream().map(chunk));
            Response::new(chunked(chunks, Ending { takes_trailers: false, empty_trailer: false, last_line: None }))
        }
    }

    /// Python's `http.client` and many others work in this way.
    #[tokio::test(start_paused = true)]
    async fn a_client_may_send_a_long_request_before_it_reads_any_of_the_answer() {
        let limits = Limits { stall: Duration::from_secs(10), ..Limits::default() };
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let served =
            tokio::spawn(converse(Box::new(server), "".into(), limits, Arc::new(Wordy), CancellationToken::new()));
        let head = "POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 30\r\n\r\n";
        client.write_all(head.as_bytes()).await.expect("sent");

        for _ in 0..30 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            client.write_all(b"x").await.expect("the connection is open");
        }
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.expect("read");

        assert_eq!(answer.iter().filter(|byte| **byte == b'x').count(), 30 * (64 << 10));
        drop(client);
        served.await.expect("ended");
    }

    #[tokio::test]
    async fn a_stalled_client_is_disconnected_and_a_reading_client_is_not() {
        let limits = Limits { stall: Duration::from_millis(1_500), ..Limits::default() };
        let (sender, mut dropped) = mpsc::channel(2);
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        let listener = BoundListener::bind(&"/ip4/127.0.0.1/tcp/0".parse().expect("address")).await.expect("bound");
        let address = listener.address().to_string().replace("/ip4/", "").replace("/tcp/", ":");
        serve(listener, limits, Arc::new(Endless(sender)), &tasks);
        let ask = async || {
            let mut stream = TcpStream::connect(&address).await.expect("connected");
            stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("sent");
            stream
        };

        let (idle, mut reader) = (ask().await, ask().await);
        let mut buffer = vec![0; 64 << 10];
        let deadline = tokio::time::sleep(Duration::from_secs(60));
        tokio::pin!(deadline);
        loop {
            // The end of the idle client is checked first, because the test waits for it.
            tokio::select! {
                biased;
                told = dropped.recv() => break told.expect("a sender is left"),
                () = &mut deadline => panic!("the idle client is still served"),
                read = reader.read(&mut buffer) => assert!(read.expect("still open") > 0),
            }
        }
        assert!(reader.read(&mut buffer).await.expect("still open") > 0);
        drop((idle, reader));
        tasks.stop().await;
    }
}
