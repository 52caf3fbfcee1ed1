//! Responses to invalid parameters.

use super::answer::{self, Answer};
use crate::common::parameter::InvalidQuery;
pub(super) use cluster_http::query::{Pairs, first};
use cluster_types::Cid;
use http::StatusCode;

/// Parses a CID. The error is a response that explains what is wrong.
pub(super) fn cid(text: &str) -> Result<Cid, Answer> {
    text.parse().map_err(|e| bad_request(format!("error decoding Cid: {e}")))
}

pub(super) fn bad_request(message: impl Into<String>) -> Answer {
    answer::error(StatusCode::BAD_REQUEST, message)
}

impl From<InvalidQuery> for Answer {
    fn from(invalid: InvalidQuery) -> Self {
        bad_request(invalid.0)
    }
}
