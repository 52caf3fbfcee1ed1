//! The response to an add: a line for each entry while the content is read, or an array at the end.

use crate::server::{Ending, ResponseBody, WAITING_BYTES_MAX, ahead_of_client, buffered, chunked};
use bytes::Bytes;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{RpcError, RpcErrorKind};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::header::{RETRY_AFTER, TRAILER};
use http::{HeaderName, HeaderValue, Response};

/// The maximum number of lines that are sent together.
const LINES_AT_ONCE: usize = 128;

type Answer = Response<ResponseBody>;

/// Adds `Retry-After` to the response for a client that was refused because the adder is busy.
pub fn later(mut refused: Answer) -> Answer {
    refused.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("30"));
    refused
}

/// Responds with a line for each entry, as soon as it is added; `write` makes the line. For a client that does not
/// accept trailers, an error before the first line becomes a response with a status, which `failure` makes. Once the
/// status is sent, such a client can see an error only because the body is cut off.
pub async fn as_lines<T: Send + 'static>(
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
pub async fn as_array<T>(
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
            return failure(ClusterError::Rpc(RpcError::new(RpcErrorKind::Failed, text)));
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
    use cluster_testkit::eventually;
    use cluster_types::Added;
    use http_body_util::BodyExt;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn the_whole_upload_is_read_although_the_client_reads_no_line_yet() {
        let line = |number: usize| Ok(Added { name: format!("{number}"), ..Added::default() });
        let read = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&read);
        let lines = futures::stream::iter((0..10_000).map(line)).inspect(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
        });
        let ending = Ending { takes_trailers: true, empty_trailer: false, last_line: None };

        let answer =
            as_lines(lines.boxed(), ending, |added| format!("{}\n", added.name).into_bytes(), |_| unreachable!()).await;

        eventually("all is read", || read.load(Ordering::Relaxed) == 10_000).await;
        let body = answer.into_body().collect().await.expect("complete").to_bytes();
        assert_eq!(body.iter().filter(|byte| **byte == b'\n').count(), 10_000);
    }
}
