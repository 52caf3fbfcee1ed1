//! Sends requests to the daemon: always `POST /api/v0/…`, over connections that are kept open. If an answer is not a
//! success, the error has the daemon's message.

use super::address::NodeAddress;
use super::answer::{Lines, Pieces, read_whole};
use super::figures::{Asked, Followed};
use bytes::Bytes;
use cluster_component::errors::{ConnectorError, root_cause};
use cluster_component::metrics::Metrics;
use cluster_component::ports::{Clock, in_time, sleep};
use cluster_component::refusal::DaemonRefusal;
use cluster_transport::PlainSocket;
use futures::FutureExt;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, TE};
use http::{HeaderValue, Method, Request, Response, Uri, Version};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tower_service::Service;

/// The body of a request.
pub(crate) type RequestBody = UnsyncBoxBody<Bytes, io::Error>;

/// The number of idle connections that are kept open.
const IDLE_MAX: usize = 64;

/// After more failures in a row than this, each request is delayed by a second.
const FAILURES_MAX: u32 = 10;

/// A daemon, and the connections to its API.
#[derive(Clone)]
pub(crate) struct Daemon {
    address: Arc<NodeAddress>,
    client: Client<Dialer, RequestBody>,
    clock: Arc<dyn Clock>,
    failures: Arc<AtomicU32>,
    connections: Arc<AtomicU32>,
    metrics: Arc<Metrics>,
    credentials: Option<HeaderValue>,
}

impl Daemon {
    pub(crate) fn endpoint(&self) -> &cluster_transport::Endpoint {
        &self.address.endpoint
    }

    pub(crate) fn new(address: NodeAddress, clock: Arc<dyn Clock>) -> Self {
        Self::at(Arc::new(address), clock)
    }

    /// The same daemon, with connections of its own. Its requests are not counted in the metrics.
    pub(crate) fn separate(&self) -> Self {
        Self::at(Arc::clone(&self.address), Arc::clone(&self.clock)).authorized(self.credentials.clone())
    }

    /// The number of connections that were begun so far.
    pub(crate) fn connections(&self) -> u32 {
        self.connections.load(Ordering::Relaxed)
    }

    fn at(address: Arc<NodeAddress>, clock: Arc<dyn Clock>) -> Self {
        let connections = Arc::<AtomicU32>::default();
        let dialer =
            Dialer { address: Arc::clone(&address), clock: Arc::clone(&clock), count: Arc::clone(&connections) };
        let client =
            Client::builder(TokioExecutor::new()).pool_max_idle_per_host(IDLE_MAX).set_host(false).build(dialer);
        Self {
            address,
            client,
            clock,
            failures: Arc::default(),
            connections,
            metrics: Arc::default(),
            credentials: None,
        }
    }

    /// Sends this value of the header `Authorization` with each request.
    pub(crate) fn authorized(self, credentials: Option<HeaderValue>) -> Self {
        Self { credentials, ..self }
    }

    /// Counts the requests in these metrics.
    pub(crate) fn counted(self, metrics: Arc<Metrics>) -> Self {
        Self { metrics, ..self }
    }

    /// Sends a request, and returns the whole answer.
    pub(crate) async fn call(&self, path: &str, timeout: Duration) -> Result<Bytes, ConnectorError> {
        let answer = async {
            let response = self.send(path, None, no_body()).await?;
            read_whole(response, &self.shown(path)).await
        };
        self.within(timeout, path, answer).await
    }

    /// Sends a request, and returns the answer to be read line by line.
    pub(crate) async fn lines(&self, path: &str, timeout: Duration) -> Result<Lines, ConnectorError> {
        let response = self.within(timeout, path, self.send(path, None, no_body())).await?;
        Ok(Lines::new(response, self.shown(path)))
    }

    /// Sends a request, and returns the answer to be read piece by piece.
    pub(crate) async fn pieces(&self, path: &str, timeout: Duration) -> Result<Pieces, ConnectorError> {
        let response = self.within(timeout, path, self.send(path, None, no_body())).await?;
        Ok(Pieces::new(response, self.shown(path)))
    }

    /// Sends a multipart form, and returns the answer to be read line by line.
    pub(crate) async fn send_form(
        &self,
        path: &str,
        boundary: &str,
        body: RequestBody,
    ) -> Result<Lines, ConnectorError> {
        let response = self.send(path, Some(format!("multipart/form-data; boundary={boundary}")), body).await?;
        Ok(Lines::new(response, self.shown(path)))
    }

    /// The request as errors show it.
    fn shown(&self, path: &str) -> String {
        format!("Post \"{}/api/v0/{path}\"", self.address.base_url)
    }

    /// Fails if the work takes longer than `timeout`; zero means no limit. *Cancel safety:* if it is dropped, the
    /// connection is closed, which cancels the request at the daemon.
    fn within<'a, T>(
        &'a self,
        timeout: Duration,
        path: &'a str,
        work: impl Future<Output = Result<T, ConnectorError>> + 'a,
    ) -> impl Future<Output = Result<T, ConnectorError>> + 'a {
        let late = || Err(ConnectorError::Unavailable(format!("{}: context deadline exceeded", self.shown(path))));
        let limit = (!timeout.is_zero()).then_some(timeout);
        in_time(&*self.clock, limit, work).map(move |done| done.unwrap_or_else(late))
    }

    async fn send(
        &self,
        path: &str,
        content_type: Option<String>,
        body: RequestBody,
    ) -> Result<Response<Followed>, ConnectorError> {
        if self.failures.load(Ordering::Relaxed) > FAILURES_MAX {
            sleep(&*self.clock, Duration::from_secs(1)).await;
        }
        let invalid = |e: http::Error| ConnectorError::Invalid(format!("{}: {e}", self.shown(path)));
        let uri = Uri::builder().scheme("http").authority("daemon").path_and_query(format!("/api/v0/{path}"));
        let mut request = Request::builder()
            .method(Method::POST)
            .version(Version::HTTP_11)
            .uri(uri.build().map_err(invalid)?)
            .header(HOST, &self.address.host)
            // The daemon reports late errors in trailers after the body, but only to clients that accept trailers.
            .header(TE, HeaderValue::from_static("trailers"));
        let has_body = content_type.is_some();
        if let Some(content_type) = content_type {
            request = request.header(CONTENT_TYPE, content_type);
        }
        if let Some(credentials) = &self.credentials {
            request = request.header(AUTHORIZATION, credentials);
        }
        let asked = Asked::new(Arc::clone(&self.metrics), Arc::clone(&self.clock));
        let mut request = request.body(asked.sending(body)).map_err(invalid)?;
        let connection = has_body.then(|| capture_connection(&mut request));
        let response = self.client.request(request).await.map_err(|error| {
            self.failures.fetch_add(1, Ordering::Relaxed);
            ConnectorError::Unavailable(format!("{}: {}", self.shown(path), root_cause(&error)))
        })?;
        self.failures.store(0, Ordering::Relaxed);
        let response = asked.answered(response);
        if response.status().is_success() {
            return Ok(response);
        }
        // A server that refuses a request without reading its body may close the connection unannounced. The pool must
        // not reuse it.
        if let Some(connection) = connection {
            connection.connection_metadata().iter().for_each(Connected::poison);
        }
        Err(refusal(path, response).await)
    }
}

pub(crate) fn no_body() -> RequestBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// The error for a request that the daemon refused. It has the daemon's message, in the format of the reference.
async fn refusal(path: &str, response: Response<Followed>) -> ConnectorError {
    let status = response.status().as_u16();
    match read_whole(response, path).await {
        Ok(body) => ConnectorError::Daemon(DaemonRefusal::of_response(path, status, &body)),
        Err(error) => error,
    }
}

/// The timeout for opening a connection, as in Go's default transport.
const DIAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Opens connections for the pool.
#[derive(Clone)]
struct Dialer {
    address: Arc<NodeAddress>,
    clock: Arc<dyn Clock>,
    count: Arc<AtomicU32>,
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<PlainSocket>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = Result<TokioIo<PlainSocket>, io::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), io::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let this = self.clone();
        this.count.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let endpoint = &this.address.endpoint;
            let socket = in_time(&*this.clock, DIAL_TIMEOUT, endpoint.connect()).await;
            socket.unwrap_or_else(|| Err(endpoint.timed_out())).map(TokioIo::new)
        })
    }
}
