//! The component [`IpfsProxy`]: it listens, answers the commands that concern pins, and passes all others to its
//! [`Backend`].

use super::config::IpfsProxyConfig;
use super::dial::Dialer;
use super::forward::Upstream;
use super::headers::{Extracted, is_cross_origin};
use super::request::{Answer, LATE, ProxyRequest};
use super::route::{COMMANDS, Command, Ours, ours};
use super::wording::Wording;
use super::{add, node, options, outlast, pins, put, repo, waiting};
use crate::permissions;
use async_trait::async_trait;
use cluster_component::component::{Adder, Api, Component};
use cluster_component::content::Content;
use cluster_component::errors::StartError;
use cluster_component::metrics::Metrics;
use cluster_component::ports::Clock;
use cluster_component::rpc::Rpc;
use cluster_component::tasks::TaskScope;
use cluster_component::trace::Tracer;
use cluster_http::access::{Guard, Refused, User};
use cluster_http::query;
use cluster_http::server::{self, AccessLog, Handler, Limits, Listeners, LogName, Recorder, RequestBody};
use cluster_types::Multiaddr;
use http::Method;
use http::header::AUTHORIZATION;
use http::header::WARNING;
use http::request::Parts as Head;
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// The most different warnings about options that are logged. Clients can invent any number of them.
const LOGGED_MAX: usize = 256;

/// The IPFS proxy.
pub struct IpfsProxy {
    listeners: Listeners,
    limits: Limits,
    tls: Option<Arc<server::Tls>>,
    /// The name of the backend in the log.
    backend: String,
    handler: Arc<Proxy>,
}

impl fmt::Debug for IpfsProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IpfsProxy").field("addresses", &self.listeners.addresses()).finish_non_exhaustive()
    }
}

/// The parts that a proxy needs.
#[allow(missing_debug_implementations)] // Some of its fields have no `Debug`.
pub struct Parts {
    /// Calls the components of the peer.
    pub rpc: Rpc,
    /// Admits the requests.
    pub guard: Guard,
    /// Adds content to the cluster.
    pub adder: Arc<dyn Adder>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The content of the embedded node, if that takes the daemon's place.
    pub content: Option<Arc<dyn Content>>,
    /// Whether the connector sends credentials to the daemon.
    pub connector_has_credentials: bool,
    /// Counts the requests.
    pub metrics: Arc<Metrics>,
    /// Reports each request as a span.
    pub tracer: Tracer,
}

/// The part of the proxy that answers requests.
#[derive(Clone)]
pub(super) struct Proxy {
    guard: Guard,
    /// With a login, this and the adder work for its user.
    pub(super) rpc: Rpc,
    pub(super) adder: Arc<dyn Adder>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) backend: Backend,
    /// Where the proxy listens.
    pub(super) addresses: Vec<Multiaddr>,
    /// The folder of the peer.
    pub(super) folder: PathBuf,
    /// Whether the daemon sets the defaults of `add`.
    pub(super) imports_as_daemon: bool,
    /// Whether commands about pins behave like Kubo's, where that differs from the reference.
    pub(super) is_like_kubo: bool,
    recorder: Arc<Recorder>,
    /// Limits the changes of the pinset that are under way. There are fewer connections.
    changes: server::Slots,
    /// The warnings about options that were logged. Each is logged once.
    logged: Arc<Mutex<BTreeSet<String>>>,
}

/// Answers the commands that do not concern pins.
#[derive(Clone)]
pub(super) enum Backend {
    /// An IPFS daemon, and the headers that answers copy from it.
    Daemon(Arc<(Upstream, Extracted)>),
    /// The node in this process.
    Node(Arc<dyn Content>),
}

impl Backend {
    /// The route under which metrics count the requests that it answers.
    fn route(&self) -> &'static str {
        match self {
            Self::Daemon(_) => "proxy/daemon",
            Self::Node(_) => "proxy/node",
        }
    }

    fn new(config: &IpfsProxyConfig, parts: &Parts) -> Result<Self, String> {
        if let Some(content) = &parts.content {
            return Ok(Self::Node(Arc::clone(content)));
        }
        let plain = Dialer::new(&config.node_address().map_err(|e| e.message)?)?;
        let dialer = if config.node_https { plain.with_tls(cluster_transport::web_tls())? } else { plain };
        let extra = config.extra_header_names().map_err(|e| e.message)?;
        let credentials = config.credentials().map_err(|e| e.message)?;
        let is_protected = credentials.is_some() || parts.connector_has_credentials;
        let extracted = Extracted::new(extra, &config.extract_headers_path, config.extract_headers_ttl, is_protected);
        Ok(Self::Daemon(Arc::new((Upstream::new(dialer, credentials), extracted))))
    }
}

impl IpfsProxy {
    /// Binds the listeners. Requests are answered after the start; until then, connections wait.
    ///
    /// If the path of the access log is relative, it starts from `folder`.
    ///
    /// # Errors
    /// When it cannot listen on an address, when the daemon's address is invalid, or when the access log cannot be
    /// written.
    pub async fn bind(config: &IpfsProxyConfig, folder: &Path, parts: Parts) -> Result<Self, StartError> {
        let failed = |reason: String| StartError { component: "ipfsproxy", reason };
        let named = if parts.content.is_some() { "the embedded IPFS node" } else { &config.node_multiaddress };
        let backend = Backend::new(config, &parts).map_err(failed)?;
        let tls = config.tls(folder).map_err(|e| failed(e.message))?.map(Arc::new);
        let addresses = config.listen_addresses().map_err(|e| failed(e.message))?;
        let listeners = Listeners::bind(&addresses).await.map_err(|e| failed(e.to_string()))?;
        let log = AccessLog::named(LogName::IpfsProxy, folder, &config.log_file).map_err(|e| failed(e.to_string()))?;
        let guard = parts.guard.clone().listening_at(&addresses, &config.allowed_hosts);
        let Parts { rpc, adder, clock, metrics, tracer, .. } = parts;
        let recorder = Arc::new(Recorder::new(log, metrics, tracer));
        let folder = folder.to_owned();
        let imports_as_daemon = config.node_import_defaults;
        let is_like_kubo = config.like_kubo;
        let addresses = listeners.addresses().to_vec();
        Ok(Self {
            listeners,
            tls,
            limits: config.server.limits(),
            backend: named.to_owned(),
            handler: Arc::new(Proxy {
                rpc,
                adder,
                clock,
                backend,
                addresses,
                folder,
                imports_as_daemon,
                is_like_kubo,
                recorder,
                logged: Arc::default(),
                changes: server::Slots::new(
                    "changes of pins",
                    cluster_component::memory::scaled(2_048),
                    server::UPLOAD_WAIT,
                ),
                guard,
            }),
        })
    }
}

#[async_trait]
impl Component for IpfsProxy {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        for listener in self.listeners.take() {
            tracing::info!(target: "ipfsproxy", "IPFS Proxy: {} -> {}", listener.address(), self.backend);
            server::serve_tls(listener, self.tls.clone(), self.limits, Arc::clone(&self.handler) as _, tasks);
        }
        Ok(())
    }

    async fn shutdown(&self) {
        drop(self.listeners.take());
    }
}

impl Api for IpfsProxy {
    fn listen_addrs(&self) -> Vec<Multiaddr> {
        self.listeners.addresses().to_vec()
    }
}

impl Handler for Proxy {
    async fn handle(self: Arc<Self>, from: Arc<str>, mut request: Request<RequestBody>) -> Answer {
        permissions::remove_login(request.uri_mut());
        let pairs = query::parse(request.uri().query().unwrap_or(""));
        let path = percent_encoding::percent_decode_str(request.uri().path()).decode_utf8_lossy().into_owned();
        let ours = ours(request.method(), &path, &pairs);
        let route = ours.as_ref().map_or_else(|| self.backend.route(), Ours::route);
        let client = Arc::clone(&from);
        self.recorder.follow(from, route, request, |request| self.admit(client, request, path, pairs, ours)).await
    }
}

impl Proxy {
    async fn admit(
        self: &Arc<Self>,
        from: Arc<str>,
        request: Request<RequestBody>,
        path: String,
        pairs: query::Pairs,
        ours: Option<Ours>,
    ) -> Answer {
        let (mut head, body) = request.into_parts();
        // Browsers send no login with a preflight, and neither backend runs a command for one.
        let user = match head.method == Method::OPTIONS
            && path.starts_with(COMMANDS)
            && head.headers.contains_key(http::header::ACCESS_CONTROL_REQUEST_METHOD)
        {
            true => Ok(None),
            false => permissions::admit(&self.guard, &from, &mut head, (&path, &pairs), ours.as_ref()).await,
        };
        match user.and_then(|user| Ok((self.acting_for(user.as_ref(), &mut head.headers)?, user))) {
            Ok((this, user)) => {
                let answer = this.choose(from, Request::from_parts(head, body), path, pairs, ours);
                self.guard.until_revoked(user, answer).await.unwrap_or_else(refusal)
            }
            Err(refused) => refusal(refused),
        }
    }

    /// The proxy for one user. The daemon gets the proxy's credentials in place of the user's.
    fn acting_for(self: &Arc<Self>, user: Option<&User>, headers: &mut HeaderMap) -> Result<Arc<Self>, Refused> {
        if user.is_none() {
            return Ok(Arc::clone(self));
        }
        headers.remove(AUTHORIZATION);
        if let Backend::Daemon(daemon) = &self.backend {
            headers.extend(daemon.0.credentials.clone().map(|credentials| (AUTHORIZATION, credentials)));
        }
        let rpc = self.guard.rpc_for(user);
        let adder = Arc::clone(&self.adder).for_caller(&rpc)?;
        Ok(Arc::new(Self { rpc, adder, ..Self::clone(self) }))
    }

    /// Reads a request. The reference has no embedded node, so no client of one expects the reference's errors.
    fn request(
        &self,
        command: &str,
        parts: Head,
        pairs: &query::Pairs,
        headers: HeaderMap,
    ) -> Result<ProxyRequest, Box<Answer>> {
        let is_kubos = self.is_like_kubo || matches!(self.backend, Backend::Node(_));
        ProxyRequest::new(command, parts, pairs, headers, if is_kubos { Wording::Kubo } else { Wording::Reference })
    }

    /// Answers requests that concern pins, and passes on the others.
    async fn choose(
        self: &Arc<Self>,
        from: Arc<str>,
        request: Request<RequestBody>,
        path: String,
        pairs: query::Pairs,
        ours: Option<Ours>,
    ) -> Answer {
        match (&self.backend, ours) {
            (Backend::Daemon(daemon), None) => daemon.0.pass(&from, request).await,
            (Backend::Daemon(daemon), Some(ours)) => {
                let (upstream, extracted) = &**daemon;
                let (parts, body) = request.into_parts();
                let name = ours.name();
                let headers = extracted.of(&parts, upstream).await;
                let request = match headers.and_then(|headers| self.request(name, parts, &pairs, headers)) {
                    Ok(request) => request,
                    Err(refusal) => return *refusal,
                };
                match ours {
                    _ if is_cross_origin(&request.parts.headers, &request.headers) => {
                        // The daemon refuses such pages too, when requests are passed on to it.
                        let text = "this origin is not allowed: see API.HTTPHeaders in the IPFS daemon's configuration";
                        request.error(StatusCode::FORBIDDEN, text)
                    }
                    Ours::Cluster(command) => {
                        self.carry_out(name, request, |request| self.run(command, request, body)).await
                    }
                    Ours::Put(what) => put::put(&self.rpc, upstream, request, body, what).await,
                }
            }
            (Backend::Node(node), ours) => {
                let (parts, body) = request.into_parts();
                let name = ours.as_ref().map_or_else(|| path.strip_prefix(COMMANDS).unwrap_or(""), |ours| ours.name());
                let request = match self.request(name, parts, &pairs, super::headers::own()) {
                    Ok(request) => request,
                    Err(refusal) => return *refusal,
                };
                if let Some(refusal) = node::refusal(&request) {
                    return refusal;
                }
                let answer = |request| async move {
                    match ours {
                        Some(Ours::Cluster(command)) => self.run(command, request, body).await,
                        _ => node::answer(self, node, name, &request, body).await,
                    }
                };
                self.carry_out(name, request, answer).await
            }
        }
    }

    /// Checks the options of a command, and answers it within the client's timeout. A change of the pinset that has
    /// begun is still completed.
    async fn carry_out<F: Future<Output = Answer>>(
        &self,
        command: &str,
        mut request: ProxyRequest,
        answer: impl FnOnce(ProxyRequest) -> F,
    ) -> Answer {
        if !["arg", "to-files"].iter().all(|name| query::is_utf8(request.parts.uri.query().unwrap_or(""), name)) {
            let text = "an argument is not UTF-8: choose another name, or use the CID that `ls` shows";
            return request.error(StatusCode::BAD_REQUEST, text);
        }
        let read = options::review(command, &request.query)
            .and_then(|warnings| Ok((warnings, options::timeout(&request.query)?)));
        let (warnings, timeout) = match read {
            Ok(read) => read,
            Err(text) => return request.error(StatusCode::BAD_REQUEST, text),
        };
        warnings.into_iter().for_each(|warning| self.warn(&mut request, warning));
        request.timeout = timeout;
        request.deadline = timeout.filter(|timeout| timeout.0 > 0).map(|timeout| Instant::now() + timeout.get());
        let Some(deadline) = request.deadline else { return answer(request).await };
        let late = request.error(StatusCode::INTERNAL_SERVER_ERROR, LATE);
        timeout_at(deadline, answer(request)).await.unwrap_or(late)
    }

    /// Adds a warning to the response, and logs it if it is new.
    fn warn(&self, request: &mut ProxyRequest, warning: String) {
        if let Ok(value) = HeaderValue::try_from(format!("299 - \"{warning}\"")) {
            request.headers.append(WARNING, value);
        }
        let mut logged = self.logged.lock();
        if logged.len() < LOGGED_MAX && !logged.contains(&warning) {
            tracing::warn!(target: "ipfsproxy", "{warning}");
            logged.insert(warning);
        }
    }

    async fn run(self: &Arc<Self>, command: Command, mut request: ProxyRequest, body: RequestBody) -> Answer {
        // The slot goes with the work, which outlasts a client that leaves.
        let slot = body.admission();
        if matches!(command, Command::PinAdd(_) | Command::PinRm(_) | Command::PinUpdate(_))
            && let Err(busy) = slot.hold(&self.changes).await
        {
            return request.error(StatusCode::SERVICE_UNAVAILABLE, busy.to_string());
        }
        let this = Arc::clone(self);
        match command {
            Command::PinAdd(argument) => {
                request.in_path = argument;
                let work = async move { (pins::add(&this, &request, body).await, request) };
                match outlast::work(slot, work).await {
                    (Ok(cids), request) => {
                        waiting::answer(self, &request, &cids, &cids, request.is_on("progress")).await
                    }
                    (Err(refusal), _) => *refusal,
                }
            }
            Command::PinRm(argument) => {
                request.in_path = argument;
                outlast::work(slot, async move { pins::remove(&this, &request, body).await }).await
            }
            Command::PinLs(argument) => {
                request.in_path = argument;
                pins::list(self, &request).await
            }
            Command::PinUpdate(argument) => {
                request.in_path = argument;
                match outlast::work(slot, async move { (pins::update(&this, &request).await, request) }).await {
                    (Ok(cids), request) => waiting::answer(self, &request, &cids, &cids[1..], false).await,
                    (Err(refusal), _) => *refusal,
                }
            }
            Command::Add => add::add(self, request, body).await,
            Command::RepoStat => repo::stat(self, &request).await,
            Command::RepoGc => repo::gc(self, &request).await,
        }
    }
}

fn refusal(refused: Refused) -> Answer {
    let mut answer = Answer::new(server::buffered(crate::request::error_line(&refused.message)));
    (*answer.status_mut(), *answer.headers_mut()) = (refused.status, super::headers::own());
    refused.add_headers(answer.headers_mut());
    answer
}
