//! The form of responses: headers and errors.

use super::ask::Ask;
use cluster_component::errors::ConnectorError;
use cluster_http::server::{ResponseBody, buffered, empty};
use cluster_types::Cid;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::Duration;

/// A response.
pub(super) type Answer = Response<ResponseBody>;

/// `Cache-Control` for content that is requested by its CID, and so can never change.
pub(super) const IMMUTABLE: &str = "public, max-age=29030400, immutable";

/// `Cache-Control` for a page that this program makes: a later version may make it differently.
pub(super) const PAGE: &str = "public, max-age=604800, stale-while-revalidate=2678400";

const PATH: HeaderName = HeaderName::from_static("x-ipfs-path");
const ROOTS: HeaderName = HeaderName::from_static("x-ipfs-roots");

/// As in boxo: pages of any origin can read content.
const CORS: [(HeaderName, &str); 4] = [
    (header::ACCESS_CONTROL_ALLOW_HEADERS, "Content-Type, Range, User-Agent, X-Requested-With"),
    (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, OPTIONS"),
    (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
    (
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        "Content-Length, Content-Range, X-Chunked-Output, X-Ipfs-Path, X-Ipfs-Roots, X-Stream-Output",
    ),
];

/// The characters that are not escaped in paths.
const IN_PATH: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/').remove(b'!').remove(b'$');

/// Escapes a text for a path.
pub(super) fn path_escaped(text: &str) -> String {
    utf8_percent_encode(text, IN_PATH).to_string()
}

/// Escapes a text for one name in a path, or for a query.
pub(super) fn component_escaped(text: &str) -> String {
    const ESCAPED: &AsciiSet = &IN_PATH.add(b'/');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Escapes a text for HTML.
pub(super) fn html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&#34;").replace('\'', "&#39;")
}

/// Sets a header. If the value is not allowed in a header, nothing is set.
pub(super) fn set(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        headers.insert(name, value);
    }
}

/// A response without content, and with a text that says why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    status: StatusCode,
    text: String,
    path: Option<String>,
    location: Option<String>,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into(), path: None, location: None }
    }

    /// Adds the path that was requested.
    pub(super) fn of(mut self, path: &str) -> Self {
        self.location = self.location.map(|query| format!("{path}?{query}"));
        self.path = Some(path.to_owned());
        self
    }

    /// Adds the query for `Content-Location`: with this query, the client gets the same response.
    pub(super) fn located(mut self, query: &str) -> Self {
        self.location = Some(query.to_owned());
        self
    }

    /// The response when the path of a request cannot be resolved.
    pub(super) fn unresolved(ask: &Ask, error: &ConnectorError) -> Self {
        let status = match error {
            ConnectorError::NotFound(_) | ConnectorError::MissingLink { .. } => StatusCode::NOT_FOUND,
            ConnectorError::Blocked(_) => StatusCode::GONE,
            ConnectorError::Stalled(_) => StatusCode::GATEWAY_TIMEOUT,
            ConnectorError::Unavailable(_) | ConnectorError::Full(_) => StatusCode::SERVICE_UNAVAILABLE,
            ConnectorError::Invalid(_) => StatusCode::BAD_REQUEST,
            ConnectorError::Forbidden(_) => StatusCode::NOT_IMPLEMENTED,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, format!("failed to resolve {}: {error}", ask.path)).of(&ask.path)
    }

    pub(super) fn answer(self) -> Answer {
        let mut response = Response::new(buffered(format!("{}\n", self.text)));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        refused(headers);
        if self.status == StatusCode::METHOD_NOT_ALLOWED {
            set(headers, header::ALLOW, "GET, HEAD, OPTIONS");
        }
        if let Some(path) = &self.path {
            set(headers, PATH, path);
        }
        if let Some(location) = &self.location {
            set(headers, header::CONTENT_LOCATION, location);
        }
        response
    }
}

/// Sets the content type of a text that explains an error.
pub(super) fn refused(headers: &mut HeaderMap) {
    set(headers, header::CONTENT_TYPE, "text/plain; charset=utf-8");
    set(headers, header::X_CONTENT_TYPE_OPTIONS, "nosniff");
}

/// Redirects the client to another address for good.
pub(super) fn moved(to: &str) -> Answer {
    redirect(StatusCode::MOVED_PERMANENTLY, to)
}

/// Redirects the client to another address.
pub(super) fn redirect(status: StatusCode, to: &str) -> Answer {
    let reason = status.canonical_reason().unwrap_or_default();
    let mut response = Response::new(buffered(format!("<a href=\"{}\">{reason}</a>.\n\n", html(to))));
    *response.status_mut() = status;
    set(response.headers_mut(), header::CONTENT_TYPE, "text/html; charset=utf-8");
    set(response.headers_mut(), header::LOCATION, to);
    response
}

/// A 304 response: the client already has this content.
pub(super) fn not_modified(etag: &str, cache: &str) -> Answer {
    let mut response = Response::new(empty());
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    set(response.headers_mut(), header::CACHE_CONTROL, cache);
    set(response.headers_mut(), header::ETAG, etag);
    response
}

/// Adds the headers that describe where the content comes from. If it was requested by a name, it can be cached only
/// for the `ttl` of this name.
pub(super) fn with_origin(mut response: Answer, ask: &Ask, passed: &[Cid], ttl: Option<Duration>) -> Answer {
    let headers = response.headers_mut();
    if let Some(ttl) = ttl {
        set(headers, header::CACHE_CONTROL, &format!("public, max-age={}", ttl.as_secs()));
    }
    set(headers, PATH, &ask.path);
    if !passed.is_empty() {
        let roots: Vec<String> = passed.iter().map(Cid::to_string).collect();
        set(headers, ROOTS, &roots.join(","));
    }
    if let Some(location) = &ask.location {
        set(headers, header::CONTENT_LOCATION, location);
    }
    response
}

/// Adds the CORS headers, which every response has.
pub(super) fn with_cors(mut response: Answer) -> Answer {
    for (name, value) in CORS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// The value of `Content-Disposition`: `inline` or `attachment`, and the name, once in ASCII and once in UTF-8.
pub(super) fn disposition(kind: &str, name: &str) -> String {
    let ascii: String =
        name.chars().map(|c| if c.is_ascii() && c != '"' && c != '\\' && !c.is_control() { c } else { '_' }).collect();
    let full = utf8_percent_encode(name, IN_PATH);
    format!("{kind}; filename=\"{ascii}\"; filename*=UTF-8''{full}")
}

/// Whether one of the tags in the header is the tag of the content. Tags are compared weakly.
pub(super) fn has_tag(header: &str, etag: &str) -> bool {
    let weak = |tag: &str| tag.trim().trim_start_matches("W/").to_owned();
    header.trim() == "*" || header.split(',').any(|tag| weak(tag) == weak(etag))
}
