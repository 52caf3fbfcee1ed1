//! Answers: objects, errors and streams in the reference's form.

pub(super) use crate::common::answer::{Answer, JSON, bare, json, line, no_content};
use cluster_component::PageStream;
use cluster_component::rpc::{RpcError, RpcErrorKind};
use cluster_http::server::{LINE_BYTES, buffered, lines};
use cluster_types::ErrorBody;
use futures::StreamExt;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, TRAILER};
use http::{HeaderValue, Response, StatusCode};
use serde::Serialize;

/// Responds with the value, or with the error of the call.
pub(super) fn object<T: Serialize>(result: Result<T, RpcError>) -> Answer {
    match result {
        Ok(value) => json(StatusCode::OK, line(&value)),
        Err(error) => failure(&error),
    }
}

/// As [`object`], but `write` writes the value, which is faster than `serde`.
pub(super) fn written<T>(result: Result<T, RpcError>, write: fn(&T, &mut Vec<u8>)) -> Answer {
    let body = result.map(|value| {
        let mut body = Vec::with_capacity(LINE_BYTES);
        write(&value, &mut body);
        body
    });
    body.map_or_else(|error| failure(&error), |body| json(StatusCode::OK, body))
}

/// An SVG picture.
pub(super) fn svg(picture: String) -> Answer {
    let mut response = Response::new(buffered(picture));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("image/svg+xml"));
    response
}

/// An HTML page. The browser lets it send requests to this API only.
pub(super) fn page(html: &'static str) -> Answer {
    let mut response = Response::new(buffered(html));
    let policy = "default-src 'none'; connect-src 'self'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; \
                  base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy));
    response
}

/// An error with a message. It is logged too.
pub(super) fn error(status: StatusCode, message: impl Into<String>) -> Answer {
    let message = message.into();
    if status.is_server_error() {
        tracing::error!(target: "restapi", "sending error response: {}: {message}", status.as_u16());
    } else {
        tracing::debug!(target: "restapi", "sending error response: {}: {message}", status.as_u16());
    }
    refusal(status, message)
}

/// As [`error`], but it is not logged.
pub(super) fn refusal(status: StatusCode, message: String) -> Answer {
    json(status, line(&ErrorBody { code: status.as_u16(), message }))
}

/// The response for a failed call: 404 if the resource does not exist, 400 if the request is invalid, otherwise 500.
pub(super) fn failure(failed: &RpcError) -> Answer {
    let status = match failed.kind {
        RpcErrorKind::NotFound => StatusCode::NOT_FOUND,
        RpcErrorKind::Invalid | RpcErrorKind::Blocked => StatusCode::BAD_REQUEST,
        RpcErrorKind::Forbidden => StatusCode::FORBIDDEN,
        RpcErrorKind::Quota => StatusCode::CONFLICT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    error(status, failed.message.clone())
}

/// Responds with a list: 204 if it is empty, 500 if it fails before its first item, otherwise 200 and one line for each
/// item.
pub(super) async fn stream<T: Send + 'static>(
    mut pages: PageStream<T, RpcError>,
    takes_trailers: bool,
    write: fn(&T, &mut Vec<u8>),
) -> Answer {
    let mut response = match pages.next().await {
        None => no_content(),
        Some(Err(failed)) => error(StatusCode::INTERNAL_SERVER_ERROR, failed.message),
        Some(Ok(first)) => Response::new(lines(first, pages, takes_trailers, write)),
    };
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}
