//! The response to an add: a line for each entry while the content is read, or an array at the end.

use crate::server::{Aborted, Ending, ResponseBody, WAITING_BYTES_MAX, ahead_of_client, chunked};
use crate::spool::Spool;
use bytes::Bytes;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{RpcError, RpcErrorKind};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::header::{CONTENT_LENGTH, RETRY_AFTER, TRAILER};
use http::{HeaderName, HeaderValue, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};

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
    streamed(chunked(ahead_of_client(chunks), ending))
}

/// As [`as_lines`], but waits for the end of the add, so that any error gets a status. Behind a proxy that drops
/// trailers, the client would otherwise not learn the reason. The lines would wait for the end of the upload anyway.
pub async fn as_lines_at_end<T>(
    added: BoxStream<'static, Result<T, ClusterError>>,
    ending: Ending,
    write: fn(T) -> Vec<u8>,
    failure: impl FnOnce(ClusterError) -> Answer,
) -> Answer {
    let lines = spooled(added, |_, added| write(added), "upload fewer files at a time, or turn progress off").await;
    lines.map_or_else(failure, |lines| streamed(chunked(lines.into_stream(), ending)))
}

/// Writes all entries to a spool. `write` also gets whether its entry is the first.
async fn spooled<T>(
    mut added: BoxStream<'static, Result<T, ClusterError>>,
    write: impl Fn(bool, T) -> Vec<u8>,
    advice: &str,
) -> Result<Spool, ClusterError> {
    let mut spool = Spool::default();
    while let Some(item) = added.next().await {
        spool.push(&write(spool.used_bytes() == 0, item?)).map_err(failed)?;
        if spool.used_bytes() > WAITING_BYTES_MAX as usize {
            return Err(failed(format!("the response is too long to buffer: {advice}")));
        }
    }
    Ok(spool)
}

fn failed(text: String) -> ClusterError {
    ClusterError::Rpc(RpcError::new(RpcErrorKind::Failed, text))
}

fn streamed(body: ResponseBody) -> Answer {
    let mut response = Response::new(body);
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
    added: BoxStream<'static, Result<T, ClusterError>>,
    write: fn(T) -> Vec<u8>,
    failure: impl FnOnce(ClusterError) -> Answer,
) -> Answer {
    let element = |is_first, added| [vec![if is_first { b'[' } else { b',' }], write(added)].concat();
    let elements = spooled(added, element, "use stream-channels=true").await;
    elements.and_then(|elements| closed_array(elements).map_err(failed)).unwrap_or_else(failure)
}

fn closed_array(mut array: Spool) -> Result<Answer, String> {
    array.push(if array.used_bytes() == 0 { b"null\n" } else { b"]\n" })?;
    let length = array.used_bytes();
    let frames = array.into_stream().map(|piece| piece.map(Frame::data).map_err(Aborted));
    let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
    response.headers_mut().insert(CONTENT_LENGTH, length.into());
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::eventually;
    use cluster_types::Added;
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
