//! The component [`HttpApi`]: it listens, and passes each request through the access log, authentication and CORS to
//! the [`Routes`] of one API.

use super::answer::Answer;
use super::config::{ApiConfig, Kind};
use super::cors::Cors;
use super::parameter::{InvalidQuery, Parameters};

use async_trait::async_trait;
use cluster_component::component::{Api, Component};
use cluster_component::config::{Live, Settings};
use cluster_component::errors::StartError;
use cluster_component::metrics::Metrics;
use cluster_component::ports::Clock;
use cluster_component::rpc::Rpc;
use cluster_component::tasks::TaskScope;
use cluster_component::trace::Tracer;
use cluster_http::access::{Guard, Need, Refused, User};
use cluster_http::path::without_dots;
use cluster_http::query::{self, DryRun};
use cluster_http::server::{self, AccessLog, Handler, Limits, Listeners, Recorder, RequestBody, Streams, Tls};
use cluster_types::Multiaddr;
use http::header::{CONNECTION, CONTENT_TYPE, HOST, LOCATION};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use percent_encoding::percent_decode_str;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

/// The routes of one API, and how that API words its errors. Each API implements this once.
#[async_trait]
pub(crate) trait Routes: Send + Sync + 'static {
    /// The name of the request's route, for metrics and traces, and what it requires of a user. `None`: there is no such
    /// route.
    fn route(&self, method: &Method, path: &str) -> Option<(&'static str, Option<Need>)>;

    /// An error response in the format of this API.
    fn refusal(&self, status: StatusCode, text: &str) -> Answer;

    /// Answers a request that has passed authentication. `path` is decoded.
    async fn answer(&self, access: &Access, path: &str, request: ApiRequest, body: RequestBody) -> Answer;

    /// Logs that requests are answered at this address from now on.
    fn log_listening(&self, how: &str, address: &dyn fmt::Display);
}

/// A request without its path and its body.
#[derive(Debug)]
pub(crate) struct ApiRequest {
    pub(crate) method: Method,
    /// Decoded pairs of the query, in order.
    pub(crate) query: query::Pairs,
    dry_run: DryRun,
    /// Whether the client accepts trailers.
    pub(crate) takes_trailers: bool,
    /// The slots that the request holds.
    pub(crate) admission: server::Admission,
    pub(crate) headers: HeaderMap,
    /// The user who sent it; `None` if the API needs no credentials.
    pub(crate) user: Option<User>,
}

impl ApiRequest {
    /// Checks the query against the parameters of the route. Every API does this before it calls a handler.
    pub(crate) fn check(&self, parameters: Parameters) -> Result<(), InvalidQuery> {
        parameters.check(self.method.is_safe(), &self.query, self.dry_run)
    }

    /// Whether the handler must change nothing.
    pub(crate) fn is_dry_run(&self) -> bool {
        self.dry_run != DryRun::Off
    }
}

/// Returns what an operator should know about the setup of this peer.
pub type Warnings = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// The parts of a peer that an API needs.
#[allow(missing_debug_implementations)] // Some of its fields have no `Debug`.
pub struct Parts {
    /// Calls the components of the peer.
    pub rpc: Rpc,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Admits the requests.
    pub guard: Guard,
    /// Returns the warnings about the configuration, for the dashboard.
    pub warnings: Warnings,
    /// Counts the requests.
    pub metrics: Arc<Metrics>,
    /// Reports each request as a span.
    pub tracer: Tracer,
    /// Streams from libp2p that are served like connections; `None`: TCP and unix sockets only. They need no TLS:
    /// libp2p has encrypted them already.
    pub streams: Option<Streams>,
    /// The settings of the cluster.
    pub settings: Settings,
}

/// An HTTP API: the REST API or the Pinning Service API, depending on its routes.
pub struct HttpApi {
    listeners: Listeners,
    streams: Option<Streams>,
    limits: Limits,
    tls: Option<Arc<Tls>>,
    handler: Arc<ApiHandler>,
}

/// The API's access control, and the headers that every response carries.
pub(crate) struct Access {
    pub(crate) guard: Guard,
    pub(crate) warnings: Warnings,
    pub(super) token_lifetime: Live<std::time::Duration>,
    stopping: OnceLock<CancellationToken>,
    cors: Live<Cors>,
    headers: HeaderMap,
}

/// Answers requests: checks access first, then hands them to the routes.
struct ApiHandler {
    access: Access,
    routes: Box<dyn Routes>,
    recorder: Recorder,
}

impl fmt::Debug for HttpApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpApi").field("addresses", &self.listeners.addresses()).finish_non_exhaustive()
    }
}

impl HttpApi {
    /// Binds the listeners. Requests are answered after the start; until then, connections wait.
    ///
    /// Relative paths in the configuration start from `folder`.
    ///
    /// # Errors
    /// When it cannot listen on an address, when a header in the configuration is invalid, or when the access log
    /// cannot be written.
    pub(crate) async fn bind<K: Kind>(
        config: &ApiConfig<K>,
        folder: &Path,
        routes: impl Routes,
        parts: Parts,
    ) -> Result<Self, StartError> {
        let failed = |reason: String| StartError { component: K::KEY, reason };
        let tls = config.tls(folder).map_err(|e| failed(e.message))?.map(Arc::new);
        let addresses = config.listen_addresses().map_err(|e| failed(e.message))?;
        let listeners = Listeners::bind(&addresses).await.map_err(|e| failed(e.to_string()))?;
        let log = AccessLog::named(K::LOG, folder, &config.http_log_file).map_err(|e| failed(e.to_string()))?;
        let Parts { guard, warnings, metrics, tracer, streams, settings, .. } = parts;
        let policy = settings.follow(config);
        let section = cluster_component::config::section_path::<ApiConfig<K>>();
        let access = Access {
            guard: guard.listening_at(&addresses, &config.allowed_hosts),
            warnings,
            token_lifetime: policy.map(|config| config.token_lifetime.get()),
            stopping: OnceLock::new(),
            cors: policy.map(move |config| Cors::new(config, |key| settings.is_set(&format!("{section}.{key}")))),
            headers: config.extra_headers().map_err(|e| failed(e.message))?,
        };
        Ok(Self {
            listeners,
            limits: config.server.limits(),
            streams,
            tls,
            handler: Arc::new(ApiHandler {
                access,
                routes: Box::new(routes),
                recorder: Recorder::new(log, metrics, tracer),
            }),
        })
    }
}

#[async_trait]
impl Component for HttpApi {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        self.handler.access.stopping.get_or_init(|| tasks.stopping());
        let how = if self.handler.access.guard.is_closed() { "HTTP - authenticated" } else { "HTTP" };
        for listener in self.listeners.take() {
            self.handler.routes.log_listening(how, listener.address());
            server::serve_tls(listener, self.tls.clone(), self.limits, Arc::clone(&self.handler) as _, tasks);
        }
        if let Some(streams) = &self.streams {
            let addresses = streams.addresses().iter().map(|address| format!("        {address}\n"));
            let listing = format!("ENABLED. Listening on:\n{}", addresses.collect::<String>());
            self.handler.routes.log_listening("libp2p-http", &listing.trim_end());
            streams.open(self.limits, Arc::clone(&self.handler) as _, tasks);
        }
        Ok(())
    }

    async fn shutdown(&self) {
        drop(self.listeners.take());
    }
}

impl Api for HttpApi {
    fn listen_addrs(&self) -> Vec<Multiaddr> {
        self.listeners.addresses().to_vec()
    }
}

impl Handler for ApiHandler {
    const ANSWERS_HALF_CLOSED: bool = true;

    async fn handle(self: Arc<Self>, from: Arc<str>, request: Request<RequestBody>) -> Answer {
        let path = percent_decode_str(request.uri().path()).decode_utf8_lossy().into_owned();
        let (route, need) = self.routes.route(request.method(), &path).unwrap_or(("none", Some(Need::READ_OWN)));
        self.recorder.follow(Arc::clone(&from), route, request, |request| self.admit(&from, &path, need, request)).await
    }
}

impl ApiHandler {
    /// Authentication and CORS come before routing, so that an unauthorized client learns nothing about the routes.
    async fn admit(&self, from: &str, path: &str, need: Option<Need>, request: Request<RequestBody>) -> Answer {
        if let Some(refusal) = without_host(&request) {
            return refusal;
        }
        let (head, body) = request.into_parts();
        let user = match need.filter(|_| head.method != Method::OPTIONS) {
            Some(need) => self.access.guard.admit(from, &head, need).await,
            None => Ok(None),
        };
        let (user, request) = match user {
            Ok(user) => (user, Request::from_parts(head, body)),
            Err(refused) => return self.refuse(&refused, &head.headers),
        };
        let cors = self.access.cors.get();
        if let Some(preflight) = cors.preflight(request.method(), request.headers()) {
            return preflight;
        }
        let lets_in = cors.lets_in(request.method(), request.headers());
        let method = request.method().clone();
        let origin = request.headers().get(http::header::ORIGIN).cloned();
        let mut response = if lets_in {
            let answer = self.access.guard.until_revoked(user.clone(), self.route(path, request, user)).await;
            answer.unwrap_or_else(|refused| self.with_headers(self.routes.refusal(refused.status, &refused.message)))
        } else {
            let what = if method.is_safe() { "read" } else { "write" };
            let text =
                &format!("cross-origin {what} is not allowed: see cors_allowed_origins and cors_allowed_methods");
            self.with_headers(self.routes.refusal(StatusCode::FORBIDDEN, text))
        };
        cors.decorate(&method, origin.as_ref(), response.headers_mut());
        response
    }

    fn refuse(&self, refused: &Refused, asked: &HeaderMap) -> Answer {
        let mut response = self.routes.refusal(refused.status, &refused.message);
        // A page with a login form of its own asks for this, because a challenge opens the browser's dialog.
        if !asked.contains_key("x-login-form") {
            refused.add_headers(response.headers_mut());
        }
        self.with_headers(response)
    }

    async fn route(&self, path: &str, request: Request<RequestBody>, user: Option<User>) -> Answer {
        if percent_decode_str(request.uri().path()).decode_utf8().is_err() {
            let text = "the path is not UTF-8: use the CID that the list of its directory shows";
            return self.with_headers(self.routes.refusal(StatusCode::BAD_REQUEST, text));
        }
        if let Some(elsewhere) = redirect(request.method(), request.uri(), path) {
            return elsewhere;
        }
        let (parts, body) = request.into_parts();
        let query = parts.uri.query().unwrap_or("");
        let request = ApiRequest {
            method: parts.method,
            query: query::parse(query),
            dry_run: DryRun::of(query),
            admission: body.admission(),
            takes_trailers: server::takes_trailers(&parts.headers),
            headers: parts.headers,
            user,
        };
        self.with_headers(self.routes.answer(&self.access, path, request, body).await)
    }

    /// Adds the configured headers to the responses of handlers. The response to a wrong method (405) does not come
    /// from a handler.
    fn with_headers(&self, mut response: Answer) -> Answer {
        if response.status() != StatusCode::METHOD_NOT_ALLOWED {
            for (name, value) in &self.access.headers {
                response.headers_mut().append(name, value.clone());
            }
        }
        response
    }
}

impl Access {
    /// For answers without an end: the signal that the API stops, and a check whether the user's token is still valid.
    pub(crate) fn limits_of(&self, user: Option<User>) -> (CancellationToken, impl Fn() -> bool + use<>) {
        let guard = self.guard.clone();
        let is_valid = move || user.as_ref().map_or_else(|| !guard.is_closed(), |user| guard.is_current(user));
        (self.stopping.get().cloned().unwrap_or_default(), is_valid)
    }
}

/// Redirects a path to its clean form, if it ends in a slash, or contains `//`, `.` or `..`.
fn redirect(method: &Method, uri: &Uri, path: &str) -> Option<Answer> {
    let raw = uri.path();
    let query = uri.query().map(|q| format!("?{q}")).unwrap_or_default();
    let (status, clean) = if path.ends_with('/') && path != "/" {
        (StatusCode::TEMPORARY_REDIRECT, cleaned(without_last_slash(raw)))
    } else {
        let clean = cleaned(raw);
        if clean == raw {
            return None;
        }
        (StatusCode::MOVED_PERMANENTLY, clean)
    };
    // Browsers treat a backslash as a slash, and two slashes at the beginning as the start of another host's name.
    let to = format!("{}{query}", clean.replace('\\', "%5C"));
    // As in the reference: the response to a `GET` also has a page with a link.
    let page = status == StatusCode::TEMPORARY_REDIRECT && *method == Method::GET;
    let html = format!("<a href=\"{}\">Temporary Redirect</a>.\n\n", escaped(&to));
    let mut response: Answer = Response::new(if page { server::buffered(html) } else { server::empty() });
    *response.status_mut() = status;
    if page {
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    }
    response.headers_mut().insert(LOCATION, HeaderValue::try_from(to).ok()?);
    Some(response)
}

/// The path without the slash at its end. That slash may be percent-encoded.
fn without_last_slash(raw: &str) -> &str {
    ["/", "%2F", "%2f"].iter().find_map(|slash| raw.strip_suffix(slash)).unwrap_or(raw)
}

/// Escapes a text for HTML.
fn escaped(text: &str) -> String {
    let pairs = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&#34;"), ('\'', "&#39;")];
    pairs.into_iter().fold(text.to_owned(), |text, (plain, entity)| text.replace(plain, entity))
}

/// HTTP/1.1 does not allow requests without a `Host` header. This is how Go's server answers them.
fn without_host(request: &Request<RequestBody>) -> Option<Answer> {
    let missing = request.version() == Version::HTTP_11 && !request.headers().contains_key(HOST);
    missing.then(|| {
        let mut response = Response::new(server::buffered("400 Bad Request: missing required Host header"));
        *response.status_mut() = StatusCode::BAD_REQUEST;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        response
    })
}

/// The path without empty, `.` and `..` segments.
fn cleaned(path: &str) -> String {
    format!("/{}", without_dots(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_stays_on_this_server_and_does_not_loop() {
        let to = |raw: &'static str| {
            let uri = Uri::from_static(raw);
            let path = percent_decode_str(uri.path()).decode_utf8_lossy().into_owned();
            let answer = redirect(&Method::GET, &uri, &path)?;
            Some((answer.status().as_u16(), answer.headers()[LOCATION].to_str().expect("text").to_owned()))
        };
        let redirect_to = |status: u16, text: &str| Some((status, text.to_owned()));
        assert_eq!(to("/id/?x=1"), redirect_to(307, "/id?x=1"));
        assert_eq!(to("/id%2F"), redirect_to(307, "/id"));
        assert_eq!(to("//other.example/"), redirect_to(307, "/other.example"));
        assert_eq!(to("//other.example"), redirect_to(301, "/other.example"));
        assert_eq!(to("/\\other.example/"), redirect_to(307, "/%5Cother.example"));
        assert_eq!((to("/"), to("/id")), (None, None));
    }

    #[test]
    fn paths_are_cleaned_as_the_reference_cleans_them() {
        assert_eq!(cleaned("/pins/ipfs/x//sub"), "/pins/ipfs/x/sub");
        assert_eq!(cleaned("/a/./b/../c"), "/a/c");
        assert_eq!(cleaned("/"), "/");
        assert_eq!(cleaned("/id"), "/id");
    }
}
