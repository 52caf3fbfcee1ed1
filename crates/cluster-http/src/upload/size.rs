//! The size that a client announces. It is only shown, so it need not be true.

use cluster_component::component::Adder;
use cluster_types::job::UPLOAD_BYTES_HEADER;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use std::sync::Arc;

/// The adder for an upload with these headers.
#[must_use]
pub fn sized(adder: Arc<dyn Adder>, headers: &HeaderMap) -> Arc<dyn Adder> {
    let bytes = headers.get(UPLOAD_BYTES_HEADER).or(headers.get(CONTENT_LENGTH));
    bytes.and_then(|bytes| adder.with_size(bytes.to_str().ok()?.parse().ok()?)).unwrap_or(adder)
}
