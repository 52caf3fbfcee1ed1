//! The client: the hosts in the order in which they are tried, the credentials, and a timeout.

use crate::error::ClientError;
use crate::features::{Confirmed, Feature};
use crate::host::Host;
use crate::transport::{RequestBody, Transport};
use crate::upload::DIGEST_HEADER;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cluster_types::ErrorBody;
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, LOCATION, TE, WARNING};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum size of a response that is read as a whole.
const ANSWER_BYTES_MAX: usize = 256 << 20;

type OnWarning = Arc<dyn Fn(&str) + Send + Sync>;

/// A client of one or several peers. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    /// Each with the prefix of its routes.
    hosts: Vec<(Host, String)>,
    on_warning: Option<OnWarning>,
    transport: Transport,
    authorization: Option<HeaderValue>,
    timeout: Option<Duration>,
    pub(crate) owner: Option<String>,
    pub(crate) confirmed: Confirmed,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

/// Builds a [`Client`].
#[derive(Clone, Default)]
pub struct ClientBuilder {
    hosts: Vec<(Host, String)>,
    on_warning: Option<OnWarning>,
    /// The value of the `Authorization` header.
    credentials: Option<String>,
    timeout: Option<Duration>,
    any_certificate: bool,
    is_direct: bool,
    secret: Option<[u8; 32]>,
}

impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

impl ClientBuilder {
    /// Adds a host. Hosts are tried in the order in which they were added, from the first that is ready. Only one
    /// gets all of a change.
    #[must_use]
    pub fn host(mut self, host: Host) -> Self {
        self.hosts.push((host, String::new()));
        self
    }

    /// Adds a host by its URL. A path, as in `https://example.org/cluster`, is put before every route.
    ///
    /// # Errors
    /// When it is not an HTTP or HTTPS URL, or has a login or a query.
    pub fn url(mut self, url: &str) -> Result<Self, ClientError> {
        self.hosts.push(Host::of_url(url).map_err(|why| ClientError::Local(format!("invalid URL: {why}")))?);
        Ok(self)
    }

    /// Calls `report` with the text of each `Warning` header in a response.
    #[must_use]
    pub fn on_warning(mut self, report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.on_warning = Some(Arc::new(report));
        self
    }

    /// Sets the user name and the password.
    #[must_use]
    pub fn basic_auth(mut self, user: &str, password: &str) -> Self {
        self.credentials = Some(basic_auth(user, password));
        self
    }

    /// Sets a token, instead of a user name and a password.
    #[must_use]
    pub fn token(mut self, token: &str) -> Self {
        self.credentials = Some(format!("Bearer {token}"));
        self
    }

    /// Sets the timeout of an exchange: from the request to the end of the response's body. Default: no timeout.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Accepts the certificate of any TLS server, without verifying it.
    #[must_use]
    pub fn accept_any_certificate(mut self) -> Self {
        self.any_certificate = true;
        self
    }

    /// Ignores `HTTP_PROXY` and `HTTPS_PROXY`, which otherwise apply to hosts over TCP that are not on the loopback
    /// interface. This is for a peer on the same machine.
    #[must_use]
    pub fn without_proxy(mut self) -> Self {
        self.is_direct = true;
        self
    }

    /// Sets the secret of the private network, for hosts over libp2p. It is the `cluster.secret` of the peers.
    #[must_use]
    pub fn secret(mut self, secret: [u8; 32]) -> Self {
        self.secret = Some(secret);
        self
    }

    /// Builds the client.
    ///
    /// # Errors
    /// When there is no host, or when the credentials cannot be written in a header.
    pub fn build(self) -> Result<Client, ClientError> {
        if self.hosts.is_empty() {
            return Err(ClientError::Local("no API host is configured".into()));
        }
        let header = |value: String| {
            HeaderValue::try_from(value).map_err(|e| ClientError::Local(format!("parsing credentials: {e}")))
        };
        Ok(Client {
            hosts: self.hosts,
            on_warning: self.on_warning,
            transport: Transport::new(!self.any_certificate, self.is_direct, self.secret),
            authorization: self.credentials.map(header).transpose()?,
            timeout: self.timeout,
            owner: None,
            confirmed: Confirmed::default(),
        })
    }
}

/// The value of an `Authorization` header for this user.
pub(crate) fn basic_auth(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// Makes the body of a request. It is called once for each host that is tried.
pub(crate) type MakeBody<'a> = &'a (dyn Fn() -> BoxFuture<'a, Result<RequestBody, ClientError>> + Send + Sync);

/// A request, without the body of an upload.
#[derive(Debug, Clone)]
pub(crate) struct Ask {
    pub(crate) method: Method,
    /// Path and query, already escaped.
    pub(crate) target: String,
    pub(crate) content_type: Option<String>,
    /// For an upload, whose body ends with its digest: the size of its files, as far as it is known.
    pub(crate) upload_bytes: Option<u64>,
    /// The body, if it is in memory. An upload passes its body as [`MakeBody`] instead.
    pub(crate) body: Bytes,
    /// What a host must support to get this request.
    pub(crate) needs: Vec<Feature>,
}

impl Ask {
    pub(crate) fn new(method: Method, target: impl Into<String>) -> Self {
        Self {
            method,
            target: target.into(),
            content_type: None,
            upload_bytes: None,
            body: Bytes::new(),
            needs: Vec::new(),
        }
    }

    pub(crate) fn needing(mut self, feature: Feature) -> Self {
        self.needs.push(feature);
        self
    }

    pub(crate) fn get(target: impl Into<String>) -> Self {
        Self::new(Method::GET, target)
    }

    pub(crate) fn post(target: impl Into<String>) -> Self {
        Self::new(Method::POST, target)
    }
}

impl Client {
    /// Returns a builder for a client.
    #[must_use]
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Sends a request to the hosts in their order, from the first that is ready, until one answers. The next host is tried when
    /// there was no response: the host could not be reached, the connection broke, or the timeout passed. A response with an
    /// error ends the search. Only one host gets all of a change: without a response it can still take effect, and undo what the
    /// caller does after its repetition.
    pub(crate) async fn send(&self, ask: &Ask, body: MakeBody<'_>) -> Result<Response<Incoming>, ClientError> {
        let ask = self.with_owner(ask.clone())?;
        let mut last = ClientError::Local("no API host is configured".into());
        // An upload sends its end only once.
        let attempts = if ask.method.is_safe() || ask.upload_bytes.is_some() { self.hosts.len() } else { 1 };
        for (host, prefix) in self.hosts[self.first_ready().await..].iter().take(attempts) {
            let ask = &Ask { target: format!("{prefix}{}", ask.target), ..ask.clone() };
            let body = body().await.map_err(|error| match (&last, error) {
                (ClientError::Transport(why), ClientError::Local(text)) => {
                    ClientError::Local(format!("{text} ({why})"))
                }
                (_, error) => error,
            })?;
            let answer = async {
                self.check_features(host, prefix, &ask.needs).await?;
                self.exchange(host, ask, body).await
            };
            match answer.await {
                Err(error @ ClientError::Transport(_)) => {
                    tracing::debug!(%error, "cannot reach the host");
                    last = error;
                }
                answer => return answer,
            }
        }
        Err(last)
    }

    /// The first host that is ready, or else the first that answers, or else the last. The reference lacks the route, and counts
    /// as ready. Reads begin there too, so that they show the caller's changes.
    async fn first_ready(&self) -> usize {
        let mut unready = None;
        let last = self.hosts.len() - 1;
        for (at, (host, prefix)) in self.hosts.iter().enumerate() {
            if at == last && unready.is_none() {
                break;
            }
            match self.exchange(host, &Ask::get(format!("{prefix}/health/ready")), body_of(Bytes::new())).await {
                Ok(response) if response.status().is_server_error() => unready = unready.or(Some(at)),
                Err(error @ ClientError::Transport(_)) => tracing::debug!(%error, "cannot reach the host"),
                _ => return at,
            }
        }
        unready.unwrap_or(last)
    }

    /// Sends a request to one host. Its target includes the host's prefix.
    pub(crate) async fn exchange(
        &self,
        host: &Host,
        ask: &Ask,
        body: RequestBody,
    ) -> Result<Response<Incoming>, ClientError> {
        let request = self.request(ask, body)?;
        tracing::debug!("{} {host}{}", ask.method, ask.target);
        let exchange = self.transport.exchange(host, request);
        let deadline = self.timeout.map(|limit| Instant::now() + limit);
        let mut response = match deadline {
            None => exchange.await,
            Some(deadline) => tokio::time::timeout_at(deadline, exchange).await.unwrap_or_else(|_| {
                let text = format!("{} \"{host}{}\": context deadline exceeded", ask.method, ask.target);
                Err(ClientError::Transport(text))
            }),
        }?;
        tracing::debug!(status = %response.status(), headers = ?response.headers(), "answered");
        if let Some(report) = &self.on_warning {
            response.headers().get_all(WARNING).iter().for_each(|value| report(&warning_text(value)));
        }
        response.extensions_mut().insert(Deadline(deadline));
        not_elsewhere(host, response)
    }

    /// As [`send`](Self::send), for a request whose body is in memory.
    pub(crate) async fn send_whole(&self, ask: &Ask) -> Result<Response<Incoming>, ClientError> {
        let body = || body_of(ask.body.clone());
        self.send(ask, &|| Box::pin(std::future::ready(Ok(body())))).await
    }

    fn request(&self, ask: &Ask, body: RequestBody) -> Result<Request<RequestBody>, ClientError> {
        let mut request = Request::builder().method(ask.method.clone()).uri(&ask.target);
        // A peer sends late errors in a trailer, but only to clients that accept trailers.
        request = request.header(TE, HeaderValue::from_static("trailers"));
        // The peer then changes no pin after this client has given up, and can have made later changes elsewhere.
        request = request.header("x-timeout-ms", self.timeout.unwrap_or_default().as_millis().to_string());
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(content_type) = &ask.content_type {
            request = request.header(http::header::CONTENT_TYPE, content_type);
        }
        if let Some(bytes) = ask.upload_bytes {
            request =
                request.header(DIGEST_HEADER.0, DIGEST_HEADER.1).header(cluster_types::job::UPLOAD_BYTES_HEADER, bytes);
        }
        request.body(body).map_err(|e| ClientError::Local(format!("cannot build the request: {e}")))
    }

    /// Sends a request without an upload, and reads the response as a whole. Returns `None` if the peer answers that
    /// there is no content.
    pub(crate) async fn call<T: DeserializeOwned>(&self, ask: Ask) -> Result<Option<T>, ClientError> {
        let response = self.send_whole(&ask).await?;
        let status = response.status();
        if status == StatusCode::NO_CONTENT || status == StatusCode::ACCEPTED {
            return Ok(None);
        }
        let body = whole(response).await?;
        if status.is_client_error() || status.is_server_error() {
            return Err(api_error(status, &body));
        }
        serde_json::from_slice(&body).map(Some).map_err(|e| ClientError::Answer(e.to_string()))
    }

    /// As [`call`](Self::call), but a response without content is an error.
    pub(crate) async fn object<T: DeserializeOwned>(&self, ask: Ask) -> Result<T, ClientError> {
        let answer = self.call(ask).await?;
        answer.ok_or_else(|| ClientError::Answer("the body is empty".into()))
    }
}

/// Returns the response, unless it is a redirect, for example from a proxy that wants TLS. A redirect is not followed,
/// because requests that change something do not survive it: the error names the new address.
fn not_elsewhere(host: &Host, response: Response<Incoming>) -> Result<Response<Incoming>, ClientError> {
    let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
    match location {
        None => Ok(response),
        Some(location) => {
            let to = String::from_utf8_lossy(location.as_bytes());
            Err(ClientError::Local(format!("{host} redirects to {to}: use that host, with --https if it requires TLS")))
        }
    }
}

/// The text in a header such as `299 - "text"`.
fn warning_text(value: &HeaderValue) -> String {
    let value = String::from_utf8_lossy(value.as_bytes());
    let quoted = value.split_once('"').and_then(|(_, rest)| rest.strip_suffix('"'));
    quoted.unwrap_or(&value).replace("\\\"", "\"")
}

pub(crate) fn body_of(bytes: Bytes) -> RequestBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// The end of the timeout of an exchange. Each host that is tried gets all of it.
#[derive(Clone, Copy)]
struct Deadline(Option<Instant>);

pub(crate) fn deadline_of(response: &Response<Incoming>) -> Option<Instant> {
    response.extensions().get::<Deadline>()?.0
}

/// Reads a response as a whole.
pub(crate) async fn whole(response: Response<Incoming>) -> Result<Bytes, ClientError> {
    let deadline = deadline_of(&response);
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect();
    let body = until(deadline, body).await?.map_err(|e| ClientError::Transport(e.to_string()))?.to_bytes();
    tracing::debug!(body = %String::from_utf8_lossy(&body), "read");
    Ok(body)
}

/// Waits for `work`, but not longer than until the deadline.
pub(crate) async fn until<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Result<T, ClientError> {
    match deadline {
        None => Ok(work.await),
        Some(deadline) => tokio::time::timeout_at(deadline, work)
            .await
            .map_err(|_| ClientError::Transport("context deadline exceeded (while reading body)".into())),
    }
}

/// The error that a peer returned. If the body is not an error in the form of the API, the body is the message.
pub(crate) fn api_error(status: StatusCode, body: &[u8]) -> ClientError {
    match serde_json::from_slice::<ErrorBody>(body) {
        Ok(error) => ClientError::Api { code: error.code, message: error.message },
        Err(_) if status == StatusCode::PAYLOAD_TOO_LARGE => {
            let message = "a reverse proxy refused the request as too large (with nginx, set client_max_body_size)";
            ClientError::Api { code: status.as_u16(), message: message.into() }
        }
        Err(_) if status == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
            let message = "the proxy requires a login (set HTTP_PROXY to http://USER:PASSWORD@HOST:PORT)";
            ClientError::Api { code: status.as_u16(), message: message.into() }
        }
        Err(_) if body.trim_ascii_start().starts_with(b"<") => {
            let message = format!(
                "the server answered with a web page ({status}): this address is not the REST API of a running peer"
            );
            ClientError::Api { code: status.as_u16(), message }
        }
        Err(_) => ClientError::Api { code: status.as_u16(), message: String::from_utf8_lossy(body).into_owned() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upload::{Entry, EntryKind, Upload};
    use std::io::{BufRead, BufReader, Read, Write};
    use std::sync::mpsc::Receiver;

    /// The error must name the new address, not complain that the redirect page cannot be parsed.
    #[tokio::test]
    async fn a_redirect_is_an_error_that_names_the_new_address() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let host = Host::Tcp {
            name: "127.0.0.1".into(),
            port: Some(listener.local_addr().expect("bound").port()),
            tls: false,
        };
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            let _request = stream.read(&mut [0; 4096]).expect("read");
            let answer =
                "HTTP/1.1 301 Moved Permanently\r\nLocation: https://peer.example/id\r\nContent-Length: 0\r\n\r\n";
            stream.write_all(answer.as_bytes()).expect("answered");
        });

        let client = Client::builder().host(host).build().expect("a client");
        let error = client.id().await.expect_err("redirected").to_string();

        assert!(error.contains("redirects to https://peer.example/id"), "{error}");
    }

    #[tokio::test]
    async fn the_next_host_gets_the_whole_timeout_and_learns_it() {
        let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").expect("a port"));
        let timeout = Duration::from_secs(2);
        let mut client = Client::builder().timeout(timeout);
        for listener in &listeners {
            client = client.url(&format!("http://{}", listener.local_addr().expect("bound"))).expect("a URL");
        }
        let [_silent, answering] = listeners;
        let heard = std::thread::spawn(move || {
            let (mut stream, _) = answering.accept().expect("a client");
            let mut request = [0; 4096];
            let length = stream.read(&mut request).expect("read");
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").expect("answered");
            String::from_utf8_lossy(&request[..length]).to_lowercase()
        });
        let begun = Instant::now();

        let response = client.build().expect("built").send_whole(&Ask::get("/id")).await.expect("an answer");

        assert!(deadline_of(&response) >= Some(begun + timeout * 2));
        assert!(heard.join().expect("heard").contains("x-timeout-ms: 2000\r\n"));
    }

    /// Hosts that say with these statuses whether they are ready, and answer nothing else. Each sends its number for another
    /// request.
    fn silent_hosts(statuses: [&'static str; 2], read_uploads: bool) -> (Client, Receiver<usize>) {
        let (sender, asked) = std::sync::mpsc::channel();
        let mut client = Client::builder();
        for (number, status) in statuses.into_iter().enumerate() {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
            client = client.url(&format!("http://{}", listener.local_addr().expect("bound"))).expect("a URL");
            let sender = sender.clone();
            std::thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                    let first = lines.next().unwrap_or_default();
                    let end = if read_uploads && first.starts_with("POST") { "0" } else { "" };
                    let _read = lines.find(|line| line == end);
                    if !first.contains("/health/ready") {
                        sender.send(number).expect("the test waits");
                    } else if !status.is_empty() {
                        write!(&stream, "HTTP/1.1 {status} -\r\nConnection: close\r\n\r\n").expect("answered");
                    }
                }
            });
        }
        (client.build().expect("built"), asked)
    }

    #[tokio::test]
    async fn requests_begin_at_the_first_host_that_is_ready_or_else_answers_and_only_reads_go_on() {
        for (statuses, first) in [(["204", "204"], 0), (["", "204"], 1), (["503", "404"], 1), (["503", ""], 0)] {
            let (client, asked) = silent_hosts(statuses, true);
            for (method, last) in [(Method::DELETE, first), (Method::GET, 1)] {
                let sent = client.send_whole(&Ask::new(method, "/pins/x")).await;

                assert!(matches!(sent, Err(ClientError::Transport(_))));
                assert_eq!(Vec::from_iter(asked.try_iter()), Vec::from_iter(first..=last), "{statuses:?}");
            }
        }
    }

    #[tokio::test]
    async fn an_upload_goes_to_the_next_host_only_if_it_was_cut_off() {
        let part = Entry { name: "a".into(), kind: EntryKind::Bytes(vec![b'a'; 1 << 20].into()) };
        let upload = Upload::new(vec![part; 64]);
        for (is_read, hosts) in [(true, &[0][..]), (false, &[0, 1])] {
            let (client, asked) = silent_hosts(["204"; 2], is_read);

            assert!(client.add(upload.clone(), &cluster_types::AddParams::default()).await.is_err());

            assert_eq!(Vec::from_iter(asked.try_iter()), hosts);
        }
    }
}
