//! Requests to the daemon, and its responses. Both are passed on as streams, with their trailers.

use super::dial::Dialer;
use super::request::error_line;
use bytes::Bytes;
use cluster_component::errors::root_cause;
use cluster_http::server::{Aborted, BodyError, Ending, RequestBody, ResponseBody, STREAM_ERROR, chunked, empty};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use http::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream, Empty, Limited};
use hyper::body::{Body, Frame, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::json;
use std::error::Error;

/// How many idle connections to the daemon are kept for the next requests.
const IDLE_CONNECTIONS: usize = 32;

/// The maximum size of the response to a command that the proxy sends on its own: one small object.
const CALL_BYTES_MAX: usize = 64 << 10;

/// The body of a request to the daemon.
pub(super) type UpstreamBody = UnsyncBoxBody<Bytes, BodyError>;

/// Hop-by-hop headers (RFC 9110, section 7.6.1), which are not forwarded.
const HOPS: [HeaderName; 6] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-authorization"),
    HeaderName::from_static("proxy-connection"),
    TRANSFER_ENCODING,
    UPGRADE,
];

/// The daemon's API.
#[derive(Clone)]
pub(super) struct Upstream {
    authority: String,
    client: Client<Dialer, UpstreamBody>,
    /// The header `Authorization` of the proxy's own requests. Those of a client get it only after a login.
    pub(super) credentials: Option<HeaderValue>,
}

impl Upstream {
    pub(super) fn new(dialer: Dialer, credentials: Option<HeaderValue>) -> Self {
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_max_idle_per_host(IDLE_CONNECTIONS);
        Self { authority: dialer.authority(), client: builder.build(dialer), credentials }
    }

    /// Sends a request to the daemon.
    ///
    /// # Errors
    /// When it cannot be reached. The text is that of the reference.
    pub(super) async fn send(&self, mut request: Request<UpstreamBody>) -> Result<Response<Incoming>, String> {
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let uri = format!("http://{}{path}", self.authority);
        *request.uri_mut() = uri.parse().map_err(|error: http::uri::InvalidUri| error.to_string())?;
        self.client.request(request).await.map_err(|error| root_cause(&error))
    }

    /// Sends a command without a body, with the proxy's credentials, or else with those in a client's headers. Returns
    /// the response.
    ///
    /// # Errors
    /// When the daemon cannot be reached, or answers with an error.
    pub(super) async fn call(&self, command: &str, client: &HeaderMap) -> Result<Bytes, String> {
        small(self.successful(command, client).await?).await
    }

    /// As [`call`](Self::call), for a response of any length.
    pub(super) async fn stream(
        &self,
        command: &str,
        client: &HeaderMap,
    ) -> Result<BoxStream<'static, Result<Bytes, String>>, String> {
        self.successful(command, client).await.map(pieces)
    }

    async fn successful(&self, command: &str, client: &HeaderMap) -> Result<Incoming, String> {
        let mut request = Request::post(format!("/api/v0/{command}"));
        if let Some(credentials) = self.credentials.as_ref().or(client.get(AUTHORIZATION)) {
            request = request.header(AUTHORIZATION, credentials);
        }
        let request = request.body(Empty::new().map_err(|never| match never {}).boxed_unsync());
        let (head, body) = self.send(request.map_err(|error| error.to_string())?).await?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let body = small(body).await?;
        let error = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
        Err(error["Message"].as_str().map_or_else(|| String::from_utf8_lossy(&body).trim().to_owned(), str::to_owned))
    }

    /// Passes on a request to the daemon. If it cannot be reached, the response is an empty 502, as in the reference.
    pub(super) async fn pass(&self, from: &str, mut request: Request<RequestBody>) -> Response<ResponseBody> {
        let takes_trailers = cluster_http::server::takes_trailers(request.headers());
        let last_line = if LOOKUPS.contains(&request.uri().path()) { error_event } else { error_line };
        without_hops(request.headers_mut());
        forwarded_for(request.headers_mut(), from);
        match self.send(request.map(BodyExt::boxed_unsync)).await {
            Ok(response) => answer(response, takes_trailers, last_line),
            Err(error) => {
                tracing::error!(target: "ipfsproxy", "http: proxy error: {error}");
                let mut response = Response::new(empty());
                *response.status_mut() = StatusCode::BAD_GATEWAY;
                response
            }
        }
    }
}

pub(super) async fn small(body: Incoming) -> Result<Bytes, String> {
    Ok(Limited::new(body, CALL_BYTES_MAX).collect().await.map_err(|error| error.to_string())?.to_bytes())
}

/// Kubo sets this header when it sends raw bytes, such as the content of a file.
const STREAM_OUTPUT: &str = "x-stream-output";

/// Kubo sets this header when it sends several objects.
const CHUNKED_OUTPUT: &str = "x-chunked-output";

/// The commands whose lines are the events of a query. Their clients fail at any other line.
const LOOKUPS: [&str; 2] = ["/api/v0/routing/findpeer", "/api/v0/routing/findprovs"];

/// Kubo's number for the event of a failed query.
const QUERY_ERROR: u8 = 3;

/// Writes an error as a line of a response.
type ErrorLine = fn(&str) -> Vec<u8>;

fn error_event(message: &str) -> Vec<u8> {
    let event = json!({ "Extra": message, "ID": "", "Message": message, "Responses": null, "Type": QUERY_ERROR });
    format!("{event}\n").into()
}

/// Passes on the daemon's response. Its body is sent while it arrives. Trailers go to clients that accept them.
pub(super) fn answer(
    response: Response<Incoming>,
    takes_trailers: bool,
    last_line: ErrorLine,
) -> Response<ResponseBody> {
    let (mut parts, body) = response.into_parts();
    without_hops(&mut parts.headers);
    let has = |name: &str| parts.headers.contains_key(name);
    let body = if takes_trailers || !(has(STREAM_OUTPUT) || has(CHUNKED_OUTPUT)) {
        body.map_err(|error| Aborted(root_cause(&error))).boxed_unsync()
    } else {
        let is_json = parts.headers.get(CONTENT_TYPE).is_some_and(|media| media == "application/json");
        if is_json && !has(STREAM_OUTPUT) {
            with_error_line(pieces(body), last_line)
        } else {
            cut_by_error(pieces(body))
        }
    };
    Response::from_parts(parts, body)
}

/// The ending for clients that do not read trailers.
const CUT: Ending = Ending { takes_trailers: false, empty_trailer: false, last_line: None };

/// Raw bytes for a client that does not read trailers. An error cuts them off: otherwise half a file would look
/// complete.
fn cut_by_error(pieces: impl Stream<Item = Result<Bytes, String>> + Send + 'static) -> ResponseBody {
    chunked(pieces, CUT)
}

/// JSON lines for a client that does not read trailers. An error becomes the last line.
pub(super) fn with_error_line(
    pieces: impl Stream<Item = Result<Bytes, String>> + Send + 'static,
    last_line: ErrorLine,
) -> ResponseBody {
    let lines = futures::stream::unfold(Some(pieces.boxed()), move |pieces| async move {
        let mut pieces = pieces?;
        Some(match pieces.next().await? {
            Ok(piece) => (Ok(piece), Some(pieces)),
            Err(error) => (Ok(last_line(&error).into()), None),
        })
    });
    chunked(lines, CUT)
}

/// The bytes of the daemon's response. An error in a trailer becomes the last item.
pub(super) fn pieces<B>(body: B) -> BoxStream<'static, Result<Bytes, String>>
where
    B: Body<Data = Bytes, Error: Error + Send + 'static> + Send + 'static,
{
    let pieces = BodyStream::new(body).filter_map(|frame| {
        let piece = match frame.map(Frame::into_data) {
            Ok(Ok(bytes)) => Some(Ok(bytes)),
            Ok(Err(frame)) => frame.trailers_ref().and_then(trailer_error).map(Err),
            Err(error) => Some(Err(root_cause(&error))),
        };
        std::future::ready(piece)
    });
    pieces.boxed()
}

fn trailer_error(trailers: &HeaderMap) -> Option<String> {
    let error = trailers.get(STREAM_ERROR).filter(|error| !error.is_empty())?;
    Some(String::from_utf8_lossy(error.as_bytes()).into_owned())
}

fn without_hops(headers: &mut HeaderMap) {
    let takes_trailers = cluster_http::server::takes_trailers(headers);
    // The headers that are named in `Connection` concern only the connection, too.
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in named.iter().chain(&HOPS) {
        headers.remove(name);
    }
    headers.remove(TE);
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
}

fn forwarded_for(headers: &mut HeaderMap, from: &str) {
    const NAME: HeaderName = HeaderName::from_static("x-forwarded-for");
    let before = headers.get_all(NAME).iter().filter_map(|value| value.to_str().ok()).map(str::to_owned);
    let all: Vec<String> = before.chain([from.to_owned()]).collect();
    if let Ok(value) = HeaderValue::try_from(all.join(", ")) {
        headers.insert(NAME, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::StreamBody;
    use std::convert::Infallible;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn several_requests_use_one_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            drop(listener); // Another connection is refused.
            let mut request = [0; 1 << 10];
            while stream.read(&mut request).await.expect("read") > 0 {
                let head = "HTTP/1.1 200 OK\r\nX-Stream-Output: 1\r\nTransfer-Encoding: chunked\r\n\r\n";
                stream.write_all(format!("{head}2\r\nhi\r\n0\r\n\r\n").as_bytes()).await.expect("sent");
            }
        });
        let address = format!("/ip4/127.0.0.1/tcp/{port}").parse().expect("a multiaddr");
        let upstream = Upstream::new(Dialer::new(&address).expect("TCP"), None);

        for _ in 0..3 {
            let nothing = Empty::new().map_err(|never| match never {}).boxed_unsync();
            let request = Request::post("/api/v0/cat").body(nothing);
            let response = upstream.send(request.expect("a request")).await.expect("answered");
            let body = answer(response, false, error_line).into_body().collect().await.expect("whole").to_bytes();
            assert_eq!(body, "hi");
        }
    }

    /// A response of the daemon with this error in its trailer.
    fn failing(error: &'static str) -> BoxStream<'static, Result<Bytes, String>> {
        let trailers = HeaderMap::from_iter([(STREAM_ERROR, HeaderValue::from_static(error))]);
        let frames = [Ok::<_, Infallible>(Frame::data(Bytes::from("half"))), Ok(Frame::trailers(trailers))];
        pieces(StreamBody::new(futures::stream::iter(frames)))
    }

    /// Otherwise a failed `ipfs ping`, or `ipfs dag stat` on a DAG with missing blocks, would report success.
    #[tokio::test]
    async fn a_failed_daemon_listing_ends_with_an_error_line() {
        let body = with_error_line(failing("it is not here"), error_line).collect().await.expect("a proper end");

        assert_eq!(body.to_bytes(), "half{\"Message\":\"it is not here\",\"Code\":0,\"Type\":\"error\"}\n");
    }

    #[tokio::test]
    async fn a_failed_lookup_ends_with_an_event_of_the_query() {
        let body = with_error_line(failing("not found"), error_event).collect().await.expect("a proper end").to_bytes();

        let event: serde_json::Value = serde_json::from_slice(&body["half".len()..]).expect("JSON");
        assert_eq!((&event["Type"], &event["Extra"]), (&json!(3), &json!("not found")));
    }

    /// Otherwise `ipfs cat` would write half a file and report success.
    #[tokio::test]
    async fn a_truncated_daemon_response_does_not_look_complete() {
        let cut = cut_by_error(failing("context deadline exceeded")).collect().await.expect_err("cut");
        let whole = cut_by_error(failing("")).collect().await.expect("whole");

        assert_eq!(cut.to_string(), "context deadline exceeded");
        assert_eq!(whole.to_bytes(), "half");
    }

    #[test]
    fn hop_by_hop_headers_are_not_forwarded() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("connection", "close, x-mine"),
            ("x-mine", "1"),
            ("te", "trailers, gzip"),
            ("host", "kubo"),
            ("upgrade", "x"),
        ] {
            headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }

        without_hops(&mut headers);
        forwarded_for(&mut headers, "10.0.0.1");
        forwarded_for(&mut headers, "10.0.0.2");

        assert_eq!(headers.len(), 3);
        assert_eq!(
            (&headers["te"], &headers["host"]),
            (&"trailers".parse().expect("value"), &"kubo".parse().expect("value"))
        );
        assert_eq!(headers["x-forwarded-for"], "10.0.0.1, 10.0.0.2");
    }
}
