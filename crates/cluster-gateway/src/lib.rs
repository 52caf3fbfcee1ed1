//! The gateway: read-only access to content over HTTP, with the same responses as Kubo's gateway.
//!
//! Reading order: `site` (what the host name of a request means), `ask` (parses a request), `serve` (makes the
//! response), `redirects` (the `_redirects` file of a website), `answer` (headers and errors), `pages` (HTML for
//! directories and data), `media` (content types), `routing` (`/routing/v1`).

mod answer;
mod ask;
mod media;
mod pages;
mod redirects;
mod routing;
mod serve;
mod site;

#[cfg(any(test, fuzzing))]
pub use redirects::fuzzing;

use answer::{Answer, Refusal, moved, redirect, with_cors};
use ask::Reading;
use async_trait::async_trait;
use cluster_component::component::{Api, Component};
use cluster_component::content::Content;
use cluster_component::errors::StartError;
use cluster_component::metrics::Metrics;
use cluster_component::tasks::TaskScope;
use cluster_component::trace::Tracer;
use cluster_http::access::{Guard, Need, Refused, User, Users};
use cluster_http::server::{self, AccessLog, Handler, Limits, Listeners, LogName, Recorder, RequestBody};
use cluster_types::Multiaddr;
use futures::future::{BoxFuture, Shared};
use http::header::{CACHE_CONTROL, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use routing::Question;
use site::{Route, Site};
use std::fmt;
use std::sync::Arc;

/// The maximum number of connections. Each holds about one block that waits to be sent: 0.8 MiB with blocks of the
/// usual size.
const CONNECTIONS_MAX: usize = 1_024;

/// The largest headers of a request. Browsers send the cookies of all websites that share the host name.
const HEADER_BYTES_MAX: usize = 256 << 10;

/// The name of the gateway's route in the request metrics.
const ROUTE: &str = "gateway/ipfs";

/// Which host names the gateway serves as websites, and to whom.
#[derive(Debug, Clone, Default)]
pub struct GatewayOptions {
    /// The domains whose paths are redirected to subdomains. The subdomains of `localhost` are always served.
    pub domains: Vec<String>,
    /// Whether other host names are served by their DNSLink records.
    pub dnslink: bool,
    /// Admits the requests. `None`: anybody can read.
    pub guard: Option<Guard>,
    /// Requests wait for this: a peer that has just started can lack rules of the denylist.
    pub caught_up: Option<Shared<BoxFuture<'static, ()>>>,
    /// Requests are refused once these know that the peer was removed from its cluster.
    pub users: Option<Arc<Users>>,
}

/// The gateway.
pub struct Gateway {
    listeners: Listeners,
    handler: Arc<GatewayHandler>,
}

struct GatewayHandler {
    options: GatewayOptions,
    content: Arc<dyn Content>,
    recorder: Recorder,
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("addresses", &self.listeners.addresses()).finish_non_exhaustive()
    }
}

impl Gateway {
    /// Binds the listener. Requests are answered after the start; until then, connections wait. Each is counted, and
    /// reported to the tracer.
    ///
    /// # Errors
    /// When it cannot listen on the address.
    pub async fn bind(
        address: &Multiaddr,
        mut options: GatewayOptions,
        content: Arc<dyn Content>,
        metrics: Arc<Metrics>,
        tracer: Tracer,
    ) -> Result<Self, StartError> {
        let failed = |e: server::ListenError| StartError {
            component: "embedded",
            reason: format!("cannot start the gateway (ipfs_connector.embedded.gateway_multiaddress): {e}"),
        };
        options.domains.iter_mut().for_each(|domain| domain.make_ascii_lowercase());
        Ok(Self {
            listeners: Listeners::bind(std::slice::from_ref(address)).await.map_err(failed)?,
            handler: Arc::new(GatewayHandler {
                options,
                content,
                recorder: Recorder::new(AccessLog::to_log(LogName::Gateway), metrics, tracer),
            }),
        })
    }
}

#[async_trait]
impl Component for Gateway {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        for listener in self.listeners.take() {
            tracing::info!("gateway: {}", listener.address());
            let limits = Limits { connections: CONNECTIONS_MAX, header_bytes: HEADER_BYTES_MAX, ..Limits::default() };
            server::serve(listener, limits, Arc::clone(&self.handler) as _, tasks);
        }
        Ok(())
    }

    async fn shutdown(&self) {
        drop(self.listeners.take());
    }
}

impl Api for Gateway {
    fn listen_addrs(&self) -> Vec<Multiaddr> {
        self.listeners.addresses().to_vec()
    }
}

impl Handler for GatewayHandler {
    const SERVES_TUNNELS: bool = true;

    async fn handle(self: Arc<Self>, from: Arc<str>, request: Request<RequestBody>) -> Answer {
        let answer = async |request| with_cors(self.admit(&from, request).await.unwrap_or_else(refusal));
        self.recorder.follow(Arc::clone(&from), ROUTE, request, answer).await
    }
}

impl GatewayHandler {
    async fn admit(&self, from: &str, request: Request<RequestBody>) -> Result<Answer, Refused> {
        let (head, _body) = request.into_parts();
        if let Some(caught_up) = self.options.caught_up.as_ref().filter(|it| it.peek().is_none()) {
            caught_up.clone().await;
        }
        if self.options.users.as_ref().is_some_and(|users| users.is_peer_cut_off()) {
            let reason = "this peer was removed from its cluster, or does not get its settings (see its log)";
            return Err(Refused::new(StatusCode::SERVICE_UNAVAILABLE, reason));
        }
        let guard = self.options.guard.as_ref();
        let Some(guard) = guard else { return Ok(self.answer(&head, None).await.unwrap_or_else(Refusal::answer)) };
        if head.method == Method::OPTIONS {
            return Ok(Response::new(server::empty()));
        }
        let user = guard.admit(from, &head, Need::READ_OWN).await?;
        let answer = async { self.answer(&head, user.as_ref()).await.unwrap_or_else(Refusal::answer) };
        let mut answer = guard.until_revoked(user.clone(), answer).await?;
        // A shared cache must not give it to others.
        answer.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
        Ok(answer)
    }

    async fn answer(&self, request: &http::request::Parts, user: Option<&User>) -> Result<Answer, Refusal> {
        let method = &request.method;
        let uri = &request.uri;
        let headers = &request.headers;
        if method == Method::CONNECT {
            // A client uses the gateway as its HTTP proxy. The requests in the tunnel are answered here, too.
            return Ok(Response::new(server::empty()));
        }
        let site = match site::route(&self.options, &*self.content, method, uri, headers).await? {
            Route::Serve(site) => site,
            Route::Redirect(to) => return Ok(moved(&to)),
        };
        if let Some(path) = uri.path().strip_prefix(routing::PREFIX).filter(|_| site == Site::Paths) {
            let question = Question::read(method, path)?;
            if let Some(path) = question.path() {
                self.check_path(user, &path).await?;
            }
            return question.answer(&*self.content, request).await;
        }
        match ask::read(method, site, uri.path(), uri.query().unwrap_or(""), headers)? {
            Reading::Ask(ask) => {
                self.check_path(user, &ask.path).await?;
                serve::answer(&self.content, &ask).await
            }
            Reading::Elsewhere(to) => Ok(moved(&to)),
            Reading::Respelled(to) => Ok(redirect(StatusCode::FOUND, &to)),
            Reading::Preflight => Ok(Response::new(server::empty())),
            Reading::Welcome { as_page } => Ok(pages::welcome(as_page)),
        }
    }

    /// A tenant can read only their own content.
    async fn check_path(&self, user: Option<&User>, path: &str) -> Result<(), Refusal> {
        let Some(guard) = &self.options.guard else { return Ok(()) };
        guard.check_path(user, path).await.map_err(|refused| Refusal::new(refused.status, refused.message))
    }
}

fn refusal(refused: Refused) -> Answer {
    let mut answer = Refusal::new(refused.status, &refused.message).answer();
    refused.add_headers(answer.headers_mut());
    answer
}
