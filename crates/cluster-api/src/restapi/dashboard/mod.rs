//! The dashboard: static files in this folder, which use only the public API, with the visitor's own login.

use super::answer::{self, Answer};
use super::config::RestApiConfig;
use super::service::{ApiRequest, RestApi};
use crate::common::config::url_of;
use crate::common::http_api::Access;
use cluster_http::server::buffered;
use cluster_types::Multiaddr;
use cluster_types::access::Role;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response, StatusCode};

/// Only these files can run, they can reach only this API, and the browser refuses to parse any string as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

const FILES: &[(&str, &str)] = &[
    ("index.html", include_str!("index.html")),
    ("style.css", include_str!("style.css")),
    ("icon.svg", include_str!("icon.svg")),
    ("account.js", include_str!("account.js")),
    ("activity.js", include_str!("activity.js")),
    ("add.js", include_str!("add.js")),
    ("api.js", include_str!("api.js")),
    ("browse.js", include_str!("browse.js")),
    ("details.js", include_str!("details.js")),
    ("dialogs.js", include_str!("dialogs.js")),
    ("dom.js", include_str!("dom.js")),
    ("edit.js", include_str!("edit.js")),
    ("filters.js", include_str!("filters.js")),
    ("graph.js", include_str!("graph.js")),
    ("jobs.js", include_str!("jobs.js")),
    ("main.js", include_str!("main.js")),
    ("overview.js", include_str!("overview.js")),
    ("peers.js", include_str!("peers.js")),
    ("pins.js", include_str!("pins.js")),
    ("restore.js", include_str!("restore.js")),
    ("routes.js", include_str!("routes.js")),
    ("selection.js", include_str!("selection.js")),
    ("settings.js", include_str!("settings.js")),
    ("status.js", include_str!("status.js")),
    ("trash.js", include_str!("trash.js")),
    ("usage.js", include_str!("usage.js")),
    ("users.js", include_str!("users.js")),
];

pub(super) fn file(name: &str) -> Answer {
    let Some((_, text)) = FILES.iter().find(|(known, _)| *known == name) else {
        return answer::error(StatusCode::NOT_FOUND, "not found");
    };
    let media_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let mut response = Response::new(buffered(*text));
    let headers = [
        (CONTENT_TYPE, media_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-cache"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

/// Who the caller is, and where content can be opened.
pub(super) fn session(api: &RestApi, access: &Access, request: &ApiRequest) -> Answer {
    let (user, role) = request.user.as_ref().map_or((None, Role::Admin), |user| (Some(&user.name), user.role));
    let (tenant, of_cluster) =
        request.user.as_ref().map_or((false, false), |user| (user.is_tenant, user.is_of_cluster()));
    let warnings = if role == Role::Admin { (access.warnings)() } else { Vec::new() };
    answer::object(Ok(serde_json::json!({
        "user": user, "role": role, "tenant": tenant, "cluster_user": of_cluster, "gateway_url": api.gateway_url,
        "pinning_url": *api.pinning_url, "warnings": warnings,
    })))
}

/// The configured gateway, or that of the embedded node, or Kubo's default.
pub(super) fn gateway_url(config: &RestApiConfig, embedded: Option<&Multiaddr>) -> String {
    match config.gateway_url.trim_end_matches('/') {
        "" => embedded.and_then(|address| url_of("http", address)).unwrap_or_else(|| "http://127.0.0.1:8080".into()),
        configured => configured.to_owned(),
    }
}
