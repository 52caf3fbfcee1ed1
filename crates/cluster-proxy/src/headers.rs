//! The headers that the proxy's responses copy from the daemon. Those of CORS are requested for each request, others
//! are cached. The request for the CORS headers also shows whether the daemon accepts the client's credentials.

use super::forward::{Upstream, UpstreamBody, small};
use super::request::Answer;
use cluster_http::server::{ResponseBody, buffered, empty};
use cluster_types::GoDuration;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, CONTENT_TYPE, ORIGIN, SERVER, USER_AGENT, VARY, WWW_AUTHENTICATE,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

const SERVED_BY: HeaderValue = HeaderValue::from_static(concat!("ipfs-cluster/ipfsproxy/", "1.1.6"));

/// Headers that the daemon adds for browsers.
const CORS: [HeaderName; 3] = [ACCESS_CONTROL_ALLOW_ORIGIN, VARY, ACCESS_CONTROL_ALLOW_CREDENTIALS];

/// How Kubo's answer begins if its `API.Authorizations` do not allow a request.
const DENIED: &[u8] = b"Kubo RPC Access Denied";

/// The headers of every response that the proxy makes itself.
pub(super) fn own() -> HeaderMap {
    HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json")), (SERVER, SERVED_BY)])
}

/// The cached headers of the daemon.
pub(super) struct Extracted {
    names: Vec<HeaderName>,
    /// Whether the peer has credentials for the daemon, in either section of its configuration.
    is_protected: bool,
    path: String,
    ttl: Option<Duration>,
    known: Mutex<Option<(Instant, HeaderMap)>>,
}

impl Extracted {
    pub(super) fn new(extra: Vec<HeaderName>, path: &str, ttl: GoDuration, is_protected: bool) -> Self {
        Self {
            is_protected,
            names: [ACCESS_CONTROL_EXPOSE_HEADERS].into_iter().chain(extra).collect(),
            path: path.to_owned(),
            ttl: (ttl.0 > 0).then(|| ttl.get()),
            known: Mutex::default(),
        }
    }

    /// Returns the headers for the response to this request. If the daemon does not answer, this is logged.
    ///
    /// # Errors
    /// When the client is not authorized for this command. The error is the response.
    pub(super) async fn of(&self, request: &Parts, upstream: &Upstream) -> Result<HeaderMap, Box<Answer>> {
        let mut headers = cors(request, upstream, self.is_protected).await?;
        headers.extend(self.remembered(upstream).await);
        headers.extend(own());
        Ok(headers)
    }

    async fn remembered(&self, upstream: &Upstream) -> HeaderMap {
        let known = self.known.lock().clone();
        if let Some((since, headers)) = &known
            && self.ttl.is_none_or(|ttl| since.elapsed() < ttl)
        {
            return headers.clone();
        }
        let mut request = Request::builder().method(Method::POST).uri(&self.path);
        if let Some(credentials) = &upstream.credentials {
            request = request.header(AUTHORIZATION, credentials);
        }
        let answer = match request.body(nothing()) {
            Ok(request) => upstream.send(request).await,
            Err(error) => Err(error.to_string()),
        };
        match answer {
            Ok(answer) => {
                let fresh = picked(answer.headers(), &self.names);
                let mut known = self.known.lock();
                *known = Some((Instant::now(), fresh.clone()));
                fresh
            }
            Err(error) => {
                tracing::error!(target: "ipfsproxy", "error extracting headers from IPFS: {error}");
                known.map(|(_, headers)| headers).unwrap_or_default()
            }
        }
    }
}

/// Whether the request comes from a web page that the daemon does not allow. `allowed` are the headers that
/// [`Extracted::of`] returned for the request. This check is necessary because browsers send such requests anyway, and
/// only hide the response from the page. Requests for links and images have no `Origin`, and without TLS they carry no
/// other sign of their source. In that case browsers are rejected, as in Kubo.
pub(super) fn is_cross_origin(asked: &HeaderMap, allowed: &HeaderMap) -> bool {
    let is_elsewhere = |value: &HeaderValue| value == "cross-site" || value == "same-site";
    let is_browser = |agent: &HeaderValue| agent.as_bytes().starts_with(b"Mozilla/");
    let is_of_page = asked.contains_key(ORIGIN)
        || match asked.get("sec-fetch-site") {
            Some(site) => is_elsewhere(site),
            None => asked.get(USER_AGENT).is_some_and(is_browser),
        };
    is_of_page && !allowed.contains_key(ACCESS_CONTROL_ALLOW_ORIGIN)
}

/// Asks the daemon which CORS headers it would send in the response to this request. Kubo checks the credentials and
/// the path before the method, so it refuses this question if it would refuse the request.
///
/// If the daemon is protected, a client needs the daemon's consent. Otherwise only Kubo's explicit denial stops it, so
/// that pinning works while the daemon is down, as in the reference.
async fn cors(asked: &Parts, upstream: &Upstream, needs_consent: bool) -> Result<HeaderMap, Box<Answer>> {
    let mut request = Request::new(nothing());
    *request.method_mut() = Method::OPTIONS;
    *request.uri_mut() = asked.uri.clone();
    *request.headers_mut() = picked(&asked.headers, &[ORIGIN, AUTHORIZATION]);
    if let Ok(method) = HeaderValue::from_str(asked.method.as_str()) {
        request.headers_mut().insert(ACCESS_CONTROL_REQUEST_METHOD, method);
    }
    let (head, body) = match upstream.send(request).await {
        Ok(answer) => answer.into_parts(),
        Err(error) => {
            tracing::error!(target: "ipfsproxy", "error setting CORS headers: {error}");
            return if needs_consent { Err(refusal(StatusCode::BAD_GATEWAY, empty())) } else { Ok(HeaderMap::new()) };
        }
    };
    if !head.status.is_success() {
        let text = small(body).await.unwrap_or_default();
        if needs_consent || text.starts_with(DENIED) {
            let mut refusal = refusal(head.status, buffered(text.to_vec()));
            *refusal.headers_mut() = picked(&head.headers, &[CONTENT_TYPE, WWW_AUTHENTICATE]);
            return Err(refusal);
        }
    }
    Ok(picked(&head.headers, &CORS))
}

fn refusal(status: StatusCode, body: ResponseBody) -> Box<Answer> {
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    Box::new(answer)
}

fn picked(headers: &HeaderMap, names: &[HeaderName]) -> HeaderMap {
    let values = names.iter().flat_map(|name| headers.get_all(name).iter().map(move |value| (name, value)));
    let mut picked = HeaderMap::new();
    for (name, value) in values {
        picked.append(name, value.clone());
    }
    picked
}

fn nothing() -> UpstreamBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_that_the_daemon_allows_and_non_browser_clients_are_accepted() {
        let headers = |pairs: &[(&'static str, &'static str)]| -> HeaderMap {
            pairs.iter().map(|(n, v)| (HeaderName::from_static(n), HeaderValue::from_static(v))).collect()
        };
        let (nothing, allowed) = (headers(&[]), headers(&[("access-control-allow-origin", "http://127.0.0.1:5001")]));
        let page = headers(&[("origin", "http://page.example")]);
        let picture = headers(&[("sec-fetch-site", "cross-site")]);
        let agent = ("user-agent", "Mozilla/5.0 (X11; Linux x86_64)");
        let (typed, silent) = (headers(&[("sec-fetch-site", "none"), agent]), headers(&[agent]));

        assert!(is_cross_origin(&page, &nothing) && is_cross_origin(&picture, &nothing));
        assert!(is_cross_origin(&silent, &nothing), "an image from a server without TLS");
        assert!(!is_cross_origin(&page, &allowed));
        assert!(!is_cross_origin(&typed, &nothing) && !is_cross_origin(&nothing, &nothing));
    }
}
