//! `POST /add`: reads the content, and answers with a line for each entry while it is read.

use super::answer::{self, Answer, JSON};
use super::query::bad_request;
use super::service::{ApiRequest, RestApi};
use crate::api::common::multipart;
use crate::server::{Ending, RequestBody, WAITING_BYTES_MAX, ahead_of_client, buffered, chunked, is_proxied};
use bytes::Bytes;
use cluster_component::errors::ClusterError;
use cluster_types::{Added, pin_query};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, RETRY_AFTER, TRAILER};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use std::sync::Arc;

/// The maximum number of lines that are sent together.
const LINES_AT_ONCE: usize = 128;

/// The most lines that wait for the outcome of an add, in about 20 MB. After more, an error only cuts the response off.
const LINES_BEFORE_STATUS: usize = 65_536;

pub(super) async fn add(api: &RestApi, request: ApiRequest, body: RequestBody) -> Answer {
    let boundary = match multipart::boundary(&request.headers) {
        Ok(boundary) => boundary,
        Err(wrong) => return bad_request(wrong.0),
    };
    let params = match pin_query::add_params_from_query(&request.query, api.clock.now().wall) {
        Ok(params) => params,
        Err(wrong) => return bad_request(wrong.to_string()),
    };
    let turn = match api.adder.turn().await {
        Ok(turn) => turn,
        Err(busy) => return later(answer::error(StatusCode::SERVICE_UNAVAILABLE, busy.to_string())),
    };
    let streamed = params.stream_channels;
    let body = multipart::begun(body, &request.headers).await;
    let added = Arc::clone(&api.adder).add(turn, params, multipart::parts(body, boundary));
    let failure = |failed: ClusterError| answer::failure(&failed.into());
    let mut response = if streamed {
        let added =
            if !request.takes_trailers && is_proxied(&request.headers) { error_first(added).await } else { added };
        let ending = Ending { takes_trailers: request.takes_trailers, empty_trailer: false, last_line: None };
        as_lines(added, ending, |added| answer::line(&added), failure).await
    } else {
        as_array(added, |added| cluster_types::json::to_go_json(&added), failure).await
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, JSON);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    // As in the reference: if the body was not read to its end, the connection cannot be used again.
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Waits for the end of an add. If it fails, only its error is returned, so that this gets a status: behind a proxy that
/// drops trailers, the client would otherwise not learn the reason. The lines would wait for the end of the upload anyway.
async fn error_first(
    mut added: BoxStream<'static, Result<Added, ClusterError>>,
) -> BoxStream<'static, Result<Added, ClusterError>> {
    let mut lines = Vec::new();
    while lines.len() < LINES_BEFORE_STATUS {
        match added.next().await {
            Some(Ok(line)) => lines.push(Ok(line)),
            Some(Err(error)) => return futures::stream::iter([Err(error)]).boxed(),
            None => return futures::stream::iter(lines).boxed(),
        }
    }
    futures::stream::iter(lines).chain(added).boxed()
}

/// Adds `Retry-After` to the response for a client that was refused because the adder is busy.
pub(crate) fn later(mut refused: Answer) -> Answer {
    refused.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("30"));
    refused
}

/// Responds with a line for each entry, as soon as it is added; `write` makes the line. For a client that does not
/// accept trailers, an error before the first line becomes a response with a status, which `failure` makes. Once the
/// status is sent, such a client can see an error only because the body is cut off.
pub(crate) async fn as_lines<T: Send + 'static>(
    mut added: BoxStream<'static, Result<T, ClusterError>>,
    ending: Ending,
    write: fn(T) -> Vec<u8>,
    failure: impl FnOnce(ClusterError) -> Answer,
) -> Answer {
    if !ending.takes_trailers {
        added = match added.next().await {
            Some(Err(error)) => return failure(error),
            first => futures::stream::iter(first).chain(added).boxed(),
        };
    }
    let chunks = added.ready_chunks(LINES_AT_ONCE).flat_map(move |ready| futures::stream::iter(joined(ready, write)));
    let mut response = Response::new(chunked(ahead_of_client(chunks), ending));
    let headers = response.headers_mut();
    headers.insert(HeaderName::from_static("x-chunked-output"), HeaderValue::from_static("1"));
    headers.insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}

/// Joins the lines that are ready into one chunk. If there is an error, it follows the chunk.
fn joined<T>(ready: Vec<Result<T, ClusterError>>, write: fn(T) -> Vec<u8>) -> Vec<Result<Bytes, String>> {
    let (mut lines, mut out) = (Vec::new(), Vec::new());
    for item in ready {
        match item {
            Ok(added) => lines.extend_from_slice(&write(added)),
            Err(error) => {
                out.push(Err(error.to_string()));
                break;
            }
        }
    }
    if !lines.is_empty() {
        out.insert(0, Ok(Bytes::from(lines)));
    }
    out
}

/// Answers when everything is done: with an array, or with an error and its status. If there are no entries, the
/// response is `null`, as in the reference.
pub(crate) async fn as_array<T>(
    mut added: BoxStream<'static, Result<T, ClusterError>>,
    write: fn(T) -> Vec<u8>,
    failure: impl FnOnce(ClusterError) -> Answer,
) -> Answer {
    let mut body = Vec::new();
    while let Some(item) = added.next().await {
        let text = match item {
            Ok(added) => write(added),
            Err(error) => return failure(error),
        };
        body.push(if body.is_empty() { b'[' } else { b',' });
        body.extend_from_slice(&text);
        if body.len() > WAITING_BYTES_MAX as usize {
            let text = "the response is too long to buffer: use stream-channels=true";
            return answer::error(StatusCode::INTERNAL_SERVER_ERROR, text);
        }
    }
    if body.is_empty() {
        body.extend_from_slice(b"null\n");
    } else {
        body.extend_from_slice(b"]\n");
    }
    Response::new(buffered(body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::common::Parts;
    use crate::api::restapi::{RestApiConfig, bind};
    use async_trait::async_trait;
    use cluster_component::component::{AddTurn, Adder, Api, Component, Part};
    use cluster_component::config::Strings;
    use cluster_component::rpc::Rpc;
    use cluster_component::tasks::TaskScope;
    use cluster_component::trace::Tracer;
    use cluster_testkit::tasks::TokioSpawn;
    use cluster_testkit::{ManualClock, eventually};
    use cluster_types::{AddParams, PeerId};
    use http_body_util::BodyExt;
    use multiaddr::Protocol;
    use std::path::Path;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    #[tokio::test]
    async fn the_whole_upload_is_read_although_the_client_reads_no_line_yet() {
        let line = |number: usize| Ok(Added { name: format!("{number}"), ..Added::default() });
        let read = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&read);
        let lines = futures::stream::iter((0..10_000).map(line)).inspect(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
        });
        let ending = Ending { takes_trailers: true, empty_trailer: false, last_line: None };

        let answer = as_lines(lines.boxed(), ending, |added| answer::line(&added), |_| unreachable!()).await;

        eventually("all is read", || read.load(Ordering::Relaxed) == 10_000).await;
        let body = answer.into_body().collect().await.expect("complete").to_bytes();
        assert_eq!(body.iter().filter(|byte| **byte == b'\n').count(), 10_000);
    }

    /// An adder that is always busy.
    struct Full;

    #[async_trait]
    impl Adder for Full {
        async fn turn(&self) -> Result<AddTurn, ClusterError> {
            Err(ClusterError::NotReady("retry later"))
        }

        fn add(
            self: Arc<Self>,
            _: AddTurn,
            _: AddParams,
            _: BoxStream<'static, Result<Part, ClusterError>>,
        ) -> BoxStream<'static, Result<Added, ClusterError>> {
            unreachable!("the adder is always busy")
        }
    }

    #[tokio::test]
    async fn a_busy_adder_responds_with_retry_after_without_requesting_the_body() {
        let any_port = Strings(vec!["/ip4/127.0.0.1/tcp/0".into()]);
        let config = RestApiConfig { http_listen_multiaddress: any_port, ..RestApiConfig::default() };
        let parts = Parts {
            rpc: Rpc::new(PeerId::random()),
            clock: Arc::new(ManualClock::default()),
            metrics: Arc::default(),
            tracer: Tracer::default(),
            streams: None,
        };
        let api = bind(&config, Path::new("."), Arc::new(Full), None, parts).await.expect("bound");
        let port =
            api.listen_addrs()[0].iter().find_map(|p| if let Protocol::Tcp(port) = p { Some(port) } else { None });
        Arc::new(api).start(&TaskScope::new(Arc::new(TokioSpawn))).await.expect("started");
        let mut client = TcpStream::connect(("127.0.0.1", port.expect("a port"))).await.expect("it listens");

        let form = "Content-Type: multipart/form-data; boundary=x\r\nContent-Length: 1000\r\nExpect: 100-continue";
        client.write_all(format!("POST /add HTTP/1.1\r\nHost: x\r\n{form}\r\n\r\n").as_bytes()).await.expect("sent");
        let mut answer = Vec::new();
        while !answer.contains(&b'}') {
            assert_ne!(client.read_buf(&mut answer).await.expect("read"), 0, "the connection was closed");
        }

        let answer = String::from_utf8_lossy(&answer).to_lowercase();
        assert!(answer.starts_with("http/1.1 503 ") && answer.contains("\r\nretry-after: 30\r\n"), "{answer}");
        assert!(answer.contains("retry later"), "{answer}");
    }
}
