//! Query parameters of the REST API.

use super::answer::{self, Answer};
pub(super) use cluster_http::query::{Pairs, first};
use cluster_types::Cid;
use http::StatusCode;

/// Whether the request is only for this peer. No other value than `true` counts.
pub(super) fn is_local(pairs: &Pairs) -> bool {
    first(pairs, "local") == "true"
}

/// Parses a CID. The error is a response that explains what is wrong.
pub(super) fn cid(text: &str) -> Result<Cid, Answer> {
    text.parse().map_err(|e| bad_request(format!("error decoding Cid: {e}")))
}

pub(super) fn bad_request(message: impl Into<String>) -> Answer {
    answer::error(StatusCode::BAD_REQUEST, message)
}
