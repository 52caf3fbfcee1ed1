//! The component [`IpfsProxy`]: it listens, answers the commands that concern pins, and passes all others to its
//! [`Backend`].

use super::config::IpfsProxyConfig;
use super::dial::Dialer;
use super::forward::{Upstream, with_error_line};
use super::headers::{Extracted, is_cross_origin};
use super::options::{self, CidFormat};
use super::put::{self, Put};
use super::wording::Wording;
use super::{add, node, outlast, pins, repo, waiting};
use crate::api::common::query;
use crate::server::{
    self, AccessLog, Ending, Handler, Journal, Limits, Listeners, LogName, RequestBody, ResponseBody, buffered, chunked,
};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::{Adder, Api, Component};
use cluster_component::content::Content;
use cluster_component::errors::StartError;
use cluster_component::metrics::Metrics;
use cluster_component::ports::Clock;
use cluster_component::rpc::{Rpc, RpcError};
use cluster_component::tasks::TaskScope;
use cluster_component::trace::Tracer;
use cluster_types::{GoDuration, Multiaddr};
use futures::{Stream, StreamExt, stream};
use http::header::WARNING;
use http::request::Parts as Head;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// The path below which Kubo's commands are.
const COMMANDS: &str = "/api/v0/";

/// The error after a client's `timeout`, as in Kubo.
const LATE: &str = "context deadline exceeded";

/// The most different warnings about options that are logged. Clients can invent any number of them.
const LOGGED_MAX: usize = 256;

/// The response to a request.
pub(super) type Answer = Response<ResponseBody>;

/// The IPFS proxy.
pub struct IpfsProxy {
    listeners: Listeners,
    limits: Limits,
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
    /// Adds content to the cluster.
    pub adder: Arc<dyn Adder>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The content of the embedded node, if that takes the daemon's place.
    pub content: Option<Arc<dyn Content>>,
    /// Counts the requests.
    pub metrics: Arc<Metrics>,
    /// Reports each request as a span.
    pub tracer: Tracer,
}

/// The part of the proxy that answers requests.
pub(super) struct Proxy {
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
    journal: Journal,
    /// The warnings about options that were logged. Each is logged once.
    logged: Mutex<BTreeSet<String>>,
}

/// Answers the commands that do not concern pins.
pub(super) enum Backend {
    /// An IPFS daemon, and the headers that answers copy from it.
    Daemon(Box<(Upstream, Extracted)>),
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

    fn new(config: &IpfsProxyConfig, content: Option<Arc<dyn Content>>) -> Result<Self, String> {
        if let Some(content) = content {
            return Ok(Self::Node(content));
        }
        let plain = Dialer::new(&config.node_address().map_err(|e| e.message)?)?;
        let dialer = if config.node_https { plain.with_tls(cluster_transport::web_tls())? } else { plain };
        let extra = config.extra_header_names().map_err(|e| e.message)?;
        let extracted = Extracted::new(extra, &config.extract_headers_path, config.extract_headers_ttl);
        let credentials = config.credentials().map_err(|e| e.message)?;
        Ok(Self::Daemon(Box::new((Upstream::new(dialer, credentials), extracted))))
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
        let backend = Backend::new(config, parts.content).map_err(failed)?;
        let addresses = config.listen_addresses().map_err(|e| failed(e.message))?;
        let listeners = Listeners::bind(&addresses).await.map_err(|e| failed(e.to_string()))?;
        let log = AccessLog::named(LogName::IpfsProxy, folder, &config.log_file).map_err(|e| failed(e.to_string()))?;
        let Parts { rpc, adder, clock, metrics, tracer, .. } = parts;
        let journal = Journal::new(log, metrics, tracer);
        let (folder, imports_as_daemon, is_like_kubo) =
            (folder.to_owned(), config.node_import_defaults, config.like_kubo);
        let addresses = listeners.addresses().to_vec();
        Ok(Self {
            listeners,
            limits: config.timeouts().limits(config.max_header_bytes),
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
                journal,
                logged: Mutex::default(),
            }),
        })
    }
}

#[async_trait]
impl Component for IpfsProxy {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        for listener in self.listeners.take() {
            tracing::info!(target: "ipfsproxy", "IPFS Proxy: {} -> {}", listener.address(), self.backend);
            server::serve(listener, self.limits, Arc::clone(&self.handler), tasks);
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

/// A request that is not simply passed to the backend.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Ours {
    Cluster(Command),
    /// The daemon stores the data, and the cluster pins it.
    Put(Put),
}

/// Commands that the cluster answers. The text is an argument in the path: `pin/add/<argument>`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Command {
    PinAdd(Option<String>),
    PinRm(Option<String>),
    PinLs(Option<String>),
    PinUpdate(Option<String>),
    Add,
    RepoStat,
    RepoGc,
}

impl Ours {
    /// The route under which metrics count it.
    fn route(&self) -> &'static str {
        match self {
            Self::Cluster(Command::PinAdd(_)) => "proxy/pin/add",
            Self::Cluster(Command::PinRm(_)) => "proxy/pin/rm",
            Self::Cluster(Command::PinLs(_)) => "proxy/pin/ls",
            Self::Cluster(Command::PinUpdate(_)) => "proxy/pin/update",
            Self::Cluster(Command::Add) => "proxy/add",
            Self::Cluster(Command::RepoStat) => "proxy/repo/stat",
            Self::Cluster(Command::RepoGc) => "proxy/repo/gc",
            Self::Put(Put::Block) => "proxy/block/put",
            Self::Put(Put::Dag) => "proxy/dag/put",
            Self::Put(Put::Car) => "proxy/dag/import",
        }
    }

    /// Kubo's name of the command.
    fn name(&self) -> &'static str {
        self.route().trim_start_matches("proxy/")
    }
}

/// A request that is answered here, without its body.
pub(super) struct ProxyRequest {
    pub(super) parts: Head,
    /// Decoded pairs of the query, in order, with long names and with booleans as `true` or `false`.
    pub(super) query: query::Pairs,
    /// How the response writes CIDs.
    pub(super) cids: CidFormat,
    /// The argument in the path, after the command.
    pub(super) in_path: Option<String>,
    /// The headers that every response to this request has.
    pub(super) headers: HeaderMap,
    /// Whose texts its errors have.
    pub(super) wording: Wording,
    /// The client's option `timeout`, and when it ends.
    pub(super) timeout: Option<GoDuration>,
    deadline: Option<Instant>,
}

impl ProxyRequest {
    /// Reads the options of a command. The error is the response to invalid ones.
    fn new(
        command: &str,
        parts: Head,
        pairs: &query::Pairs,
        headers: HeaderMap,
        wording: Wording,
    ) -> Result<Self, Box<Answer>> {
        let mut request = Self {
            parts,
            query: Vec::new(),
            cids: CidFormat::default(),
            in_path: None,
            headers,
            wording,
            timeout: None,
            deadline: None,
        };
        let read = options::normalized(command, pairs).map_err(|invalid| match command {
            // As in the reference.
            "add" => {
                let text = format!("error parsing options:parameter {} invalid", invalid.name);
                request.error(StatusCode::INTERNAL_SERVER_ERROR, text)
            }
            _ => request.error(StatusCode::BAD_REQUEST, invalid.to_string()),
        });
        request.query = read?;
        let cids = CidFormat::of(command, &request.query);
        request.cids = cids.map_err(|text| request.error(StatusCode::BAD_REQUEST, text))?;
        Ok(request)
    }

    /// The values of `arg`. If there is an argument in the path, it comes first.
    pub(super) fn arguments(&self) -> Vec<String> {
        let listed = self.query.iter().filter(|(key, _)| key == "arg").map(|(_, value)| value.clone());
        self.in_path.iter().cloned().chain(listed).collect()
    }

    pub(super) fn value(&self, key: &str) -> &str {
        query::first(&self.query, key)
    }

    /// Reads a boolean that is listed as one in `commands.rs`.
    pub(super) fn flag(&self, key: &str, default: bool) -> bool {
        match self.value(key) {
            "" => default,
            value => value == "true",
        }
    }

    /// Reads a boolean that `commands.rs` lists among the values. An invalid value counts as off, as in the reference.
    pub(super) fn is_on(&self, key: &str) -> bool {
        self.query.iter().find(|(name, _)| name == key).is_some_and(|(_, value)| options::boolean(value) == Some(true))
    }

    /// Whether nothing must be fetched. `local` is Kubo's older name of the option; in `add`, it is another one.
    pub(super) fn is_offline(&self) -> bool {
        ["offline", "local", "L"].into_iter().any(|key| self.is_on(key))
    }

    /// Ends the items of a response with an error when the client's `timeout` is over.
    pub(super) fn until_timeout<T: Send + 'static, E: Send + 'static>(
        &self,
        items: impl Stream<Item = Result<T, E>> + Send + 'static,
        error: fn(&'static str) -> E,
    ) -> stream::BoxStream<'static, Result<T, E>> {
        let Some(deadline) = self.deadline else { return items.boxed() };
        let next = move |mut items: stream::BoxStream<'static, Result<T, E>>| async move {
            let item = timeout_at(deadline, items.next()).await.map_err(|_| error(LATE))?;
            Ok(item.transpose()?.map(|item| (item, items)))
        };
        stream::try_unfold(items.boxed(), next).boxed()
    }

    /// Whether `dag import` pins the roots.
    pub(super) fn pins_roots(&self) -> bool {
        self.flag("pin-roots", !self.flag("local-only", false))
    }

    pub(super) fn takes_trailers(&self) -> bool {
        server::takes_trailers(&self.parts.headers)
    }

    /// The body of a list of JSON lines. An error is in a trailer, or else in the last line.
    pub(super) fn lines(&self, chunks: impl Stream<Item = Result<Bytes, String>> + Send + 'static) -> ResponseBody {
        let chunks = self.until_timeout(chunks, String::from);
        if self.takes_trailers() { chunked(chunks, self.ending()) } else { with_error_line(chunks, error_line) }
    }

    /// How the response to a command that stores content ends. Without trailers, the connection is cut after the line
    /// with an error: JavaScript clients skip that line, and would report content as pinned that is not.
    pub(super) fn ending(&self) -> Ending {
        Ending { takes_trailers: self.takes_trailers(), empty_trailer: false, last_line: Some(error_line) }
    }

    /// A response with this status and this body.
    pub(super) fn answer(&self, status: StatusCode, body: ResponseBody) -> Answer {
        let mut response = Response::new(body);
        *response.status_mut() = status;
        response.headers_mut().extend(self.headers.clone());
        response
    }

    /// A response with this value as JSON.
    pub(super) fn object<T: Serialize>(&self, value: &T) -> Answer {
        self.answer(StatusCode::OK, buffered(cluster_types::json::to_go_json(value)))
    }

    /// An error in Kubo's form.
    pub(super) fn error(&self, status: StatusCode, message: impl Into<String>) -> Answer {
        self.answer(status, buffered(error_object(message.into())))
    }

    /// The response for a failed call: 500 with the error's message, as in the reference.
    pub(super) fn failure(&self, failed: &RpcError) -> Answer {
        self.error(StatusCode::INTERNAL_SERVER_ERROR, failed.message.clone())
    }
}

/// Writes an error in Kubo's form.
fn error_object(message: String) -> Vec<u8> {
    #[derive(Serialize)]
    struct Failure {
        #[serde(rename = "Message")]
        message: String,
        #[serde(rename = "Code")]
        code: u32,
        #[serde(rename = "Type")]
        kind: &'static str,
    }
    cluster_types::json::to_go_json(&Failure { message, code: 0, kind: "error" })
}

/// Writes an error as the last of several JSON lines. It is for clients that do not accept trailers.
pub(super) fn error_line(message: &str) -> Vec<u8> {
    let mut line = error_object(message.to_owned());
    line.push(b'\n');
    line
}

/// Whether this request concerns pins, and so is not simply passed to the backend. To add a command, start here.
fn ours(method: &Method, path: &str, query: &query::Pairs) -> Option<Ours> {
    if ![Method::GET, Method::POST, Method::PUT].contains(method) {
        return None;
    }
    // An invalid value counts as set, so that it is refused here.
    let flag =
        |name: &str| query.iter().find(|(key, _)| key == name).map(|(_, on)| options::boolean(on) != Some(false));
    let pinned = || flag("pin") == Some(true);
    let pins_roots = || flag("pin-roots").unwrap_or(flag("local-only") != Some(true));
    let argument = |rest: &str| (!rest.is_empty() && !rest.contains('/')).then(|| Some(rest.to_owned()));
    Some(Ours::Cluster(match path.strip_prefix(COMMANDS)? {
        "pin/add" => Command::PinAdd(None),
        "pin/rm" => Command::PinRm(None),
        "pin/ls" => Command::PinLs(None),
        "pin/update" => Command::PinUpdate(None),
        "add" => Command::Add,
        "repo/stat" | "stats/repo" => Command::RepoStat,
        "repo/gc" => Command::RepoGc,
        "block/put" if pinned() => return Some(Ours::Put(Put::Block)),
        "dag/put" if pinned() => return Some(Ours::Put(Put::Dag)),
        "dag/import" if pins_roots() => return Some(Ours::Put(Put::Car)),
        command => {
            let (verb, rest) = command.split_once('/').and_then(|(group, rest)| {
                let (verb, rest) = rest.split_once('/')?;
                (group == "pin").then_some((verb, rest))
            })?;
            match verb {
                "add" => Command::PinAdd(argument(rest)?),
                "rm" => Command::PinRm(argument(rest)?),
                "ls" => Command::PinLs(argument(rest)?),
                "update" => Command::PinUpdate(argument(rest)?),
                _ => return None,
            }
        }
    }))
}

impl Handler for Proxy {
    async fn handle(self: Arc<Self>, from: Arc<str>, request: Request<RequestBody>) -> Answer {
        let pairs = query::parse(request.uri().query().unwrap_or(""));
        let path = percent_encoding::percent_decode_str(request.uri().path()).decode_utf8_lossy().into_owned();
        let ours = ours(request.method(), &path, &pairs);
        let route = ours.as_ref().map_or_else(|| self.backend.route(), Ours::route);
        let client = Arc::clone(&from);
        self.journal.follow(from, route, request, |request| self.choose(client, request, path, pairs, ours)).await
    }
}

impl Proxy {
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
                let (name, headers) = (ours.name(), extracted.of(&parts, upstream).await);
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

    /// Checks the options of a command, and answers it within the client's timeout. A change of the pinset that has begun is
    /// still completed.
    async fn carry_out<F: Future<Output = Answer>>(
        &self,
        command: &str,
        mut request: ProxyRequest,
        answer: impl FnOnce(ProxyRequest) -> F,
    ) -> Answer {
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
        let this = Arc::clone(self);
        match command {
            Command::PinAdd(argument) => {
                request.in_path = argument;
                let work = async move { (pins::add(&this, &request, body).await, request) };
                match outlast::work(work).await {
                    (Ok(cids), request) => {
                        waiting::answer(self, &request, &cids, &cids, request.is_on("progress")).await
                    }
                    (Err(refusal), _) => *refusal,
                }
            }
            Command::PinRm(argument) => {
                request.in_path = argument;
                outlast::work(async move { pins::remove(&this, &request, body).await }).await
            }
            Command::PinLs(argument) => {
                request.in_path = argument;
                pins::list(self, &request).await
            }
            Command::PinUpdate(argument) => {
                request.in_path = argument;
                match outlast::work(async move { (pins::update(&this, &request).await, request) }).await {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pin_related_commands_are_intercepted() {
        let of = |method: Method, path: &str, query: &str| ours(&method, path, &query::parse(query));
        assert_eq!(of(Method::POST, "/api/v0/pin/add", ""), Some(Ours::Cluster(Command::PinAdd(None))));
        assert_eq!(of(Method::GET, "/api/v0/pin/ls/Qm", ""), Some(Ours::Cluster(Command::PinLs(Some("Qm".into())))));
        assert_eq!(of(Method::POST, "/api/v0/block/put", "pin=true"), Some(Ours::Put(Put::Block)));
        assert_eq!(of(Method::POST, "/api/v0/dag/put", "pin=True"), Some(Ours::Put(Put::Dag)));
        assert_eq!(of(Method::POST, "/api/v0/dag/import", ""), Some(Ours::Put(Put::Car)));
        for (method, path, query) in [
            (Method::POST, "/api/v0/block/put", "pin=false"),
            (Method::POST, "/api/v0/dag/import", "pin-roots=False"),
            (Method::POST, "/api/v0/dag/import", "local-only"),
            (Method::POST, "/api/v0/pin/add/", ""),
            (Method::POST, "/api/v0/pin/add/a/b", ""),
            (Method::POST, "/api/v0/pin/verify", ""),
            (Method::POST, "/api/v0/pin/remote/ls", ""),
            (Method::OPTIONS, "/api/v0/pin/add", ""),
            (Method::DELETE, "/api/v0/pin/add", ""),
            (Method::POST, "/api/v1/pin/ls", ""),
            (Method::GET, "/webui", ""),
        ] {
            assert_eq!(of(method, path, query), None, "{path}");
        }
    }
}
