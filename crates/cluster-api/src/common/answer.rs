//! Responses that have the same form in every API.

use cluster_http::server::{ResponseBody, buffered, empty};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use serde::Serialize;

/// The response to a request.
pub(crate) type Answer = Response<ResponseBody>;

pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A response with this status and without a body.
pub(crate) fn bare(status: StatusCode) -> Answer {
    let mut response = Response::new(empty());
    *response.status_mut() = status;
    response
}

/// A response with this status and a JSON body.
pub(crate) fn json(status: StatusCode, body: Vec<u8>) -> Answer {
    let mut response = Response::new(buffered(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// The value as JSON, followed by a newline.
pub(crate) fn line<T: Serialize>(value: &T) -> Vec<u8> {
    let mut body = cluster_types::json::to_go_json(value);
    body.push(b'\n');
    body
}

/// An empty response for a success. It has the content type of JSON, as in the reference.
pub(crate) fn no_content() -> Answer {
    let mut response = bare(StatusCode::NO_CONTENT);
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}
