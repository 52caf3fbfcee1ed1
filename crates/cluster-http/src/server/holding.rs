//! Holds back a response until its request has arrived, if a reverse proxy may be in between.
//!
//! When a response begins, Caddy and Traefik discard up to 256 KiB of the request and forward the rest, and nginx stops
//! forwarding it. So only direct clients get their progress during an upload.

use super::body::{Aborted, ResponseBody, WAITING_BYTES_MAX};
use super::target::FORWARDED;
use crate::spool::Spool;
use futures::StreamExt;
use http::header::{EXPECT, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use tokio_util::sync::CancellationToken;

/// The header with which our client announces a digest after its form.
pub(crate) const UPLOAD_DIGEST_HEADER: &str = "x-upload-digest";

/// Whether a request with a body may have come through a reverse proxy.
///
/// By default nginx adds no header. But it then stores the body, and sends it with a length and without `Expect`.
/// Direct clients that show progress either send chunks or, like curl, ask first.
pub(super) fn may_be_proxied(headers: &HeaderMap) -> bool {
    let is_streamed = headers.contains_key(TRANSFER_ENCODING) || headers.contains_key(EXPECT);
    is_proxied(headers) || !is_streamed
}

/// Whether a request shows that it has come through a reverse proxy.
pub fn is_proxied(headers: &HeaderMap) -> bool {
    let is_forwarding = |name: &HeaderName| {
        let line = [name.as_str().as_bytes(), b":"].concat();
        FORWARDED.iter().any(|start| line.starts_with(start))
    };
    // Our client always sends `TE`, and nginx always removes it.
    let has_lost_te = headers.contains_key(UPLOAD_DIGEST_HEADER) && !super::takes_trailers(headers);
    headers.keys().any(is_forwarding) || has_lost_te
}

/// Spools a response until the request `is_read`, or the response has ended. Returns the same response, or
/// an error if more than [`WAITING_BYTES_MAX`] came before that.
pub(super) async fn hold(mut body: ResponseBody, is_read: &CancellationToken) -> Result<ResponseBody, String> {
    if is_read.is_cancelled() {
        return Ok(body);
    }
    let mut held = Spool::default();
    let rest = loop {
        let last: Option<Result<_, Aborted>> = match is_read.run_until_cancelled(body.frame()).await {
            None => break BodyStream::new(body).left_stream(),
            Some(Some(Ok(frame))) if frame.is_data() => {
                held.push(frame.data_ref().map_or(&[], |data| data))?;
                if held.used_bytes() > WAITING_BYTES_MAX as usize {
                    return Err(too_long());
                }
                continue;
            }
            Some(last) => last,
        };
        break futures::stream::iter(last).right_stream();
    };
    // An error cuts the connection, so the bytes before it must be sent first.
    let rest = rest.then(|frame| async {
        if frame.is_err() {
            tokio::task::yield_now().await;
        }
        frame
    });
    let held = held.into_stream().map(|piece| piece.map(Frame::data).map_err(Aborted));
    Ok(StreamBody::new(held.chain(rest)).boxed_unsync())
}

fn too_long() -> String {
    format!(
        "behind a reverse proxy, the response waits for the end of the upload, and it has exceeded {} MiB: \
         upload fewer files at a time, turn progress off, or connect to the peer directly",
        WAITING_BYTES_MAX >> 20
    )
}

/// The response in place of one that could not be held.
pub(super) fn not_held(reason: String) -> http::Response<ResponseBody> {
    let mut response = http::Response::new(super::buffered(reason + "\n"));
    *response.status_mut() = http::StatusCode::INTERNAL_SERVER_ERROR;
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn only_requests_that_no_proxy_sends_count_as_direct() {
        let of = |headers: &[(&'static str, &'static str)]| {
            let pair = |&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
            may_be_proxied(&headers.iter().map(pair).collect())
        };
        let (chunked, length) = (("transfer-encoding", "chunked"), ("content-length", "9"));
        let digest = (UPLOAD_DIGEST_HEADER, "blake3");

        assert!(!of(&[chunked]) && !of(&[length, ("expect", "100-continue")]));
        assert!(!of(&[chunked, digest, ("te", "trailers")]) && !of(&[chunked, ("viaduct", "1")]));
        assert!(of(&[length]) && of(&[chunked, digest]));
        for name in ["x-forwarded-for", "x-forwarded-proto", "x-real-ip", "forwarded", "via"] {
            assert!(of(&[chunked, (name, "x")]), "{name}");
        }
    }
}
