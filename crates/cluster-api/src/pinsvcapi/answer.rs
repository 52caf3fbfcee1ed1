//! The form of responses and errors in the specification.

pub(super) use crate::common::answer::{Answer, bare, json, line, no_content};
use cluster_component::rpc::{RpcError, RpcErrorKind};
use http::StatusCode;
use serde::Serialize;

/// A response with this value as JSON.
pub(super) fn object<T: Serialize>(status: StatusCode, value: &T) -> Answer {
    json(status, line(value))
}

/// An error: its kind for programs, and the details for people.
pub(super) fn error(status: StatusCode, details: impl Into<String>) -> Answer {
    #[derive(Serialize)]
    struct Failure {
        reason: &'static str,
        details: String,
    }
    #[derive(Serialize)]
    struct Body {
        error: Failure,
    }
    let reason = match status {
        StatusCode::BAD_REQUEST => "BAD_REQUEST",
        StatusCode::UNAUTHORIZED => "UNAUTHORIZED",
        StatusCode::NOT_FOUND => "NOT_FOUND",
        StatusCode::FORBIDDEN => "FORBIDDEN",
        StatusCode::TOO_MANY_REQUESTS => "TOO_MANY_REQUESTS",
        // The specification's word for a quota.
        StatusCode::CONFLICT => "INSUFFICIENT_FUNDS",
        _ => "INTERNAL_SERVER_ERROR",
    };
    let details = details.into();
    tracing::debug!(target: "pinsvcapi", "sending error response: {}: {details}", status.as_u16());
    object(status, &Body { error: Failure { reason, details } })
}

pub(super) fn bad_request(details: impl Into<String>) -> Answer {
    error(StatusCode::BAD_REQUEST, details)
}

/// The response for a failed call.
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
