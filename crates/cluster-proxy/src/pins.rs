//! Kubo's commands about pins, and what they do in a cluster.

use super::access::Access;
use super::options::CidFormat;
use super::request::{Answer, ProxyRequest};
use super::service::{Backend, Proxy};
use super::wording::{NOT_RECURSIVE, Wording};
use super::{indirect, offline};
use bytes::Bytes;
use cluster_component::component::{Replacement, Successor};
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Cluster, IPFSConnector, Rpc, RpcError, RpcErrorKind, Target};
use cluster_http::server::{RequestBody, buffered};
use cluster_http::spool::Spool;
use cluster_http::upload::multipart;
use cluster_types::json::{to_go_json, write_go_json};
use cluster_types::{Cid, IpfsPath, Owner, Pin, PinMode, PinOptions, Purpose, Requests};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::header::TRAILER;
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use std::borrow::Cow;
use std::sync::Arc;

/// The maximum size of a list that is sent as one object.
const OBJECT_BYTES_MAX: usize = 256 << 20;

#[derive(Serialize)]
pub(super) struct Pins {
    #[serde(rename = "Pins")]
    pins: Vec<String>,
}

impl Pins {
    pub(super) fn new(request: &ProxyRequest, cids: &[Cid]) -> Self {
        Self { pins: cids.iter().map(|cid| request.cids.text(*cid)).collect() }
    }
}

/// A pin in a list with one pin per line.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(rename = "Name", skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(rename = "Type")]
    kind: &'a str,
}

/// The beginning of an object with all pins.
const KEYS: &[u8] = b"{\"Keys\":{";

/// A pin in such an object. It comes after its CID.
#[derive(Serialize)]
struct Key<'a> {
    #[serde(rename = "Type")]
    kind: &'a str,
    #[serde(rename = "Name", skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
}

/// Parses an argument as a path, with or without `/ipfs/`. An error quotes the argument as the user wrote it.
pub(super) fn path(text: &str) -> Result<IpfsPath, String> {
    IpfsPath::parse_argument(text).map_err(|error| error.to_string())
}

/// Returns the paths of all arguments. Those in the body come last. If there are no arguments, the error is about an
/// empty path, as in the reference.
async fn paths(request: &ProxyRequest, body: RequestBody) -> Result<Vec<IpfsPath>, String> {
    let text = match multipart::boundary(&request.parts.headers) {
        Ok(boundary) => {
            let body = multipart::begun(body, &request.parts.headers).await;
            multipart::arguments(body, &boundary).await.map_err(|error| error.to_string())?
        }
        Err(_) => String::new(),
    };
    let arguments = request.arguments();
    let lines = text.lines().filter(|line| !line.is_empty());
    let paths: Vec<_> =
        arguments.iter().map(|argument| path(argument)).chain(lines.map(path)).collect::<Result<_, _>>()?;
    if paths.is_empty() { path("").map(|path| vec![path]) } else { Ok(paths) }
}

/// Applies a change to the path of each argument, one after the other, and returns the CIDs. As in Kubo: if one fails,
/// the changes before it remain.
async fn each<F>(
    request: &ProxyRequest,
    body: RequestBody,
    change: impl Fn(IpfsPath) -> F,
) -> Result<Vec<Cid>, Box<Answer>>
where
    F: Future<Output = Result<Pin, String>>,
{
    let failed = |text: String| Box::new(request.error(StatusCode::INTERNAL_SERVER_ERROR, text));
    let paths = paths(request, body).await.map_err(|error| failed(request.wording.invalid_path(error)))?;
    let mut cids = Vec::with_capacity(paths.len());
    for path in paths {
        cids.push(change(path).await.map_err(failed)?.cid);
    }
    Ok(cids)
}

/// Adds the pins to the pinset, and returns their CIDs. The error is the response.
pub(super) async fn add(proxy: &Proxy, request: &ProxyRequest, body: RequestBody) -> Result<Vec<Cid>, Box<Answer>> {
    // Kubo calls this option `recursive`, the reference calls it `type`.
    let is_direct = !request.flag("recursive", true) || request.value("type") == "direct";
    let mode = if is_direct { PinMode::Direct } else { PinMode::Recursive };
    let pin = |path: IpfsPath| async move {
        let (path, is_here) = offline::path_to_pin(proxy, request, &path, mode).await?;
        // This peer is preferred for the allocation if it is known to have the blocks.
        let user_allocations = is_here.then(|| vec![proxy.rpc.me()]);
        let options =
            PinOptions { mode, name: request.value("name").to_owned(), user_allocations, ..PinOptions::default() };
        let pinned = proxy.rpc.call::<Cluster::PinPath>(Target::Local, (path.clone(), options)).await;
        let pin = pinned.map_err(|error| request.wording.of_pin(&error, &path))?;
        if is_here {
            let found = Pin::new(pin.cid, PinOptions { mode, ..PinOptions::default() });
            offline::keep_found(proxy, found).await.map_err(|error| error.message)?;
        }
        Ok(pin)
    };
    each(request, body, pin).await
}

pub(super) async fn remove(proxy: &Proxy, request: &ProxyRequest, body: RequestBody) -> Answer {
    let unpin = |path: IpfsPath| async move {
        let path = offline::path(proxy, request, &path).await?;
        let unpinned = match request.flag("recursive", true) {
            true => unpin_any(proxy, path).await,
            false => unpin_direct(&proxy.rpc, path).await,
        };
        unpinned.map_err(|error| request.wording.of_unpin(&error))
    };
    each(request, body, unpin).await.map_or_else(|refusal| *refusal, |cids| request.object(&Pins::new(request, &cids)))
}

/// An embedded node has no other API by which its imported roots could be unpinned.
async fn unpin_any(proxy: &Proxy, path: String) -> Result<Pin, RpcError> {
    let has_own_roots = matches!(proxy.backend, Backend::Node(_)) && proxy.rpc.tenant().is_none();
    let root = IpfsPath::parse_argument(&path).ok().and_then(|path| path.bare_cid()).filter(|_| has_own_roots);
    match (proxy.rpc.call::<Cluster::UnpinPath>(Target::Local, path).await, root) {
        (Err(error), Some(root)) if error.is_not_pinned() => {
            proxy.rpc.call::<Cluster::UnpinLocal>(Target::Local, root).await
        }
        (unpinned, _) => unpinned,
    }
}

async fn unpin_direct(rpc: &Rpc, path: String) -> Result<Pin, RpcError> {
    let cid = rpc.call::<IPFSConnector::Resolve>(Target::Local, path).await?;
    rpc.call::<Cluster::UnpinDirect>(Target::Local, cid).await
}

/// Changes the pinset, and returns the old and the new CID. The error is the response.
pub(super) async fn update(proxy: &Proxy, request: &ProxyRequest) -> Result<Vec<Cid>, Box<Answer>> {
    let mut arguments = request.arguments().into_iter();
    let mut next = |name: &str| match arguments.next() {
        None => Err(request.error(StatusCode::BAD_REQUEST, format!("argument {name:?} is required"))),
        Some(text) => path(&text).map_err(|error| {
            let text = format!("error parsing {name:?} argument: {error}");
            request.error(StatusCode::INTERNAL_SERVER_ERROR, text)
        }),
    };
    let (from, to) = (next("from-path")?, next("to-path")?);
    let failed = |error: String| request.error(StatusCode::INTERNAL_SERVER_ERROR, error);
    let from = offline::path(proxy, request, &from).await.map_err(failed)?;
    let (to, is_here) = offline::path_to_pin(proxy, request, &to, PinMode::Recursive).await.map_err(failed)?;
    let Exchange { old, new, ended } =
        exchange(proxy, request, from, to).await.map_err(|error| failed(request.wording.of_update(&error)))?;
    if is_here && let Err(lost) = offline::keep_found(proxy, Pin::new(new, PinOptions::default())).await {
        // The record of the replacement has kept the old blocks.
        for (owner, pin) in ended {
            let pinned = proxy.rpc.call::<Cluster::Request>(Target::Local, (owner, pin, Purpose::Missing)).await;
            pinned.map_err(|error| failed(format!("{lost}. Pin {old} again first, which has failed: {error}")))?;
        }
        return Err(failed(format!("{lost}. {old} stays pinned")).into());
    }
    Ok(vec![old, new])
}

/// What an update has done.
struct Exchange {
    old: Cid,
    new: Cid,
    /// The requests for `old` that it has removed.
    ended: Vec<(Owner, Pin)>,
}

async fn exchange(proxy: &Proxy, request: &ProxyRequest, from: String, to: String) -> Result<Exchange, RpcError> {
    let old = proxy.rpc.call::<IPFSConnector::Resolve>(Target::Local, from).await?;
    let new = proxy.rpc.call::<IPFSConnector::Resolve>(Target::Local, to.clone()).await?;
    // If a pin is updated to itself, it must not be removed.
    let unpins = request.flag("unpin", true) && new != old;
    let is_like_kubo = proxy.is_like_kubo;
    let tenant = proxy.rpc.tenant().cloned();
    let ended = Arc::new(Mutex::new(Vec::new()));
    let last_chosen = Arc::clone(&ended);
    let choose = move |of_old: &Requests, of_new: &Requests| {
        if is_like_kubo {
            check_update(of_old, of_new)?;
        }
        let ends = |owner: &&Owner| unpins && (owner.is_replaceable() || tenant.as_ref() == Some(*owner));
        let pin = Pin::new(new, PinOptions { pin_update: Some(old), ..PinOptions::default() });
        let ends = Vec::from_iter(of_old.by_owner.keys().filter(ends).cloned());
        *last_chosen.lock() = ends.iter().map(|owner| (owner.clone(), of_old.by_owner[owner].clone())).collect();
        Ok(Successor { owner: Owner::SHARED, pin, ends: ends.into_iter().collect() })
    };
    proxy.rpc.call::<Cluster::Replace>(Target::Local, Replacement { old, new, choose: Arc::new(choose) }).await?;
    proxy.rpc.call::<Cluster::NotePinnedPath>(Target::Local, (to, new)).await?;
    let ended = std::mem::take(&mut *ended.lock());
    Ok(Exchange { old, new, ended })
}

/// Refuses the updates that Kubo refuses. The update itself reports a missing pin.
fn check_update(from: &Requests, to: &Requests) -> Result<(), ClusterError> {
    let mode = |requests: &Requests| requests.pin().map(|pin| pin.options.mode);
    let refusal = match (mode(from), mode(to)) {
        (Some(PinMode::Direct), _) => NOT_RECURSIVE,
        (Some(_), Some(PinMode::Recursive)) if to.cid() != from.cid() => "'to' cid was already recursively pinned",
        _ => return Ok(()),
    };
    Err(ClusterError::Invalid(refusal.into()))
}

fn streams(request: &ProxyRequest) -> bool {
    request.flag("stream", false)
}

fn kind(pin: &Pin) -> &'static str {
    match pin.options.mode {
        PinMode::Direct => "direct",
        PinMode::Recursive => "recursive",
    }
}

/// An entry of a list.
struct Listed {
    cid: Cid,
    kind: Cow<'static, str>,
    name: String,
}

impl Listed {
    fn of(pin: Pin) -> Self {
        Self { cid: pin.cid, kind: kind(&pin).into(), name: pin.options.name }
    }

    fn indirect(cid: Cid, kind: Cow<'static, str>) -> Self {
        Self { cid, kind, name: String::new() }
    }
}

type Pages = BoxStream<'static, Result<Vec<Listed>, String>>;

/// Which pins are listed, and whether with their names.
#[derive(Clone)]
struct Wanted {
    /// Kubo's option `type`.
    kind: String,
    /// A text that must be part of the pin's name.
    name: String,
    with_names: bool,
    cids: CidFormat,
}

impl Wanted {
    fn of(proxy: &Proxy, request: &ProxyRequest) -> Result<Self, String> {
        let kind = if request.value("type").is_empty() && proxy.is_like_kubo { "all" } else { request.value("type") };
        let (kind, name) = (kind.to_owned(), request.value("name").to_owned());
        if !["", "all", "direct", "indirect", "recursive"].contains(&kind.as_str()) {
            return Err(format!("invalid type '{kind}', must be one of {{direct, indirect, recursive, all}}"));
        }
        let with_names = request.flag("names", false) || !name.is_empty();
        Ok(Self { kind, name, with_names, cids: request.cids })
    }

    fn has(&self, pin: &Pin) -> bool {
        (matches!(self.kind.as_str(), "" | "all") || self.kind == kind(pin)) && pin.options.name.contains(&self.name)
    }

    /// Without a type, only the pinset is read, as in the reference: walking over its content can take hours.
    fn has_indirect(&self) -> bool {
        matches!(self.kind.as_str(), "all" | "indirect") && self.name.is_empty()
    }

    fn line(&self, pin: &Listed) -> Vec<u8> {
        let name = if self.with_names { pin.name.as_str() } else { "" };
        to_go_json(&Line { cid: self.cids.text(pin.cid), name, kind: &pin.kind })
    }

    /// Appends pins to an object of keys that is not closed yet.
    fn put(&self, pins: &[Listed], body: &mut Vec<u8>) {
        for pin in pins {
            if !body.ends_with(b"{") {
                body.push(b',');
            }
            let key = Key { kind: &pin.kind, name: self.with_names.then_some(pin.name.as_str()) };
            body.extend_from_slice(format!("\"{}\":", self.cids.text(pin.cid)).as_bytes());
            write_go_json(body, &key);
        }
    }

    /// The wanted pins of the pinset, and then the indirect ones.
    fn pages(&self, proxy: &Proxy, request: &ProxyRequest) -> Pages {
        let (wanted, pinset) = (self.clone(), proxy.rpc.stream::<Cluster::Pins>(Target::Local, ()));
        let pins = pinset.map_ok(move |page| page.into_iter().filter(|pin| wanted.has(pin)).map(Listed::of).collect());
        let below =
            self.has_indirect().then(|| indirect::list(proxy.rpc.clone(), Access::new(&proxy.backend, request)));
        let listed = |page: Vec<Cid>| page.into_iter().map(|cid| Listed::indirect(cid, "indirect".into())).collect();
        pins.map_err(|error| error.message).chain(stream::iter(below).flatten().map_ok(listed)).boxed()
    }
}

pub(super) async fn list(proxy: &Proxy, request: &ProxyRequest) -> Answer {
    let answer = async {
        let wanted = Wanted::of(proxy, request)?;
        match &request.arguments()[..] {
            [] if streams(request) => Ok(as_lines(request, wanted.pages(proxy, request), wanted)),
            [] => as_object(request, wanted.pages(proxy, request), &wanted).await,
            arguments => {
                let pins = some(proxy, request, &wanted, arguments).await?;
                if !streams(request) {
                    return as_object(request, stream::iter([Ok(pins)]).boxed(), &wanted).await;
                }
                let lines = pins.iter().map(|pin| wanted.line(pin)).collect::<Vec<_>>().join(&b'\n');
                Ok(request.answer(StatusCode::OK, buffered(lines)))
            }
        }
    };
    answer.await.unwrap_or_else(|error| request.error(StatusCode::INTERNAL_SERVER_ERROR, error))
}

/// Returns the pin of each argument. It is an error if one has none.
async fn some(
    proxy: &Proxy,
    request: &ProxyRequest,
    wanted: &Wanted,
    arguments: &[String],
) -> Result<Vec<Listed>, String> {
    let not_pinned = |argument: &str| format!("path '{argument}' is not pinned");
    let mut pins = Vec::with_capacity(arguments.len());
    for argument in arguments {
        let cid = cid_of(proxy, request, argument).await?;
        pins.push(match proxy.rpc.call::<Cluster::PinGet>(Target::Local, cid).await {
            Ok(pin) if wanted.has(&pin) => (cid, Some(pin)),
            // As in Kubo: a direct pin can also be an indirect one, but a recursive one cannot.
            Ok(pin) if pin.options.mode == PinMode::Recursive => return Err(not_pinned(argument)),
            Err(error) if error.kind != RpcErrorKind::NotFound => return Err(error.message),
            _ if wanted.has_indirect() => (cid, None),
            _ => return Err(not_pinned(argument)),
        });
    }
    let others: Vec<Cid> = pins.iter().filter(|(_, pin)| pin.is_none()).map(|(cid, _)| *cid).collect();
    let roots = match others.is_empty() {
        true => Default::default(),
        false => indirect::roots_above(&proxy.rpc, &Access::new(&proxy.backend, request), &others).await?,
    };
    let listed = |((cid, pin), argument): ((Cid, Option<Pin>), &String)| match (pin, roots.get(&cid)) {
        (Some(pin), _) => Ok(Listed::of(pin)),
        (None, Some(root)) => Ok(Listed::indirect(cid, format!("indirect through {}", wanted.cids.text(*root)).into())),
        (None, None) => Err(not_pinned(argument)),
    };
    pins.into_iter().zip(arguments).map(listed).collect()
}

/// Returns the CID for an argument, which is a CID or a path.
async fn cid_of(proxy: &Proxy, request: &ProxyRequest, argument: &str) -> Result<Cid, String> {
    match argument.parse::<Cid>() {
        Ok(cid) => Ok(cid),
        Err(error) if !argument.contains('/') => Err(error.to_string()),
        Err(_) => {
            let path = offline::path(proxy, request, &path(argument)?).await?;
            let found = proxy.rpc.call::<IPFSConnector::Resolve>(Target::Local, path).await;
            found.map_err(|error| Wording::Kubo.of_daemon(&error.message))
        }
    }
}

async fn as_object(request: &ProxyRequest, mut pages: Pages, wanted: &Wanted) -> Result<Answer, String> {
    let (mut body, mut spool) = (KEYS.to_vec(), Spool::default());
    while let Some(page) = pages.try_next().await? {
        wanted.put(&page, &mut body);
        // Enough stays for `put` to see that an entry comes before the next.
        spool.push(body.drain(..body.len().saturating_sub(KEYS.len() + 1)).as_slice())?;
        if spool.used_bytes() > OBJECT_BYTES_MAX {
            return Err("the list is too long to buffer: use stream=true".into());
        }
    }
    body.extend_from_slice(b"}}");
    spool.push(&body)?;
    Ok(request.answer(StatusCode::OK, spool.into_body()))
}

fn as_lines(request: &ProxyRequest, pages: Pages, wanted: Wanted) -> Answer {
    let chunks = pages.map_ok(move |page| {
        let mut chunk = Vec::with_capacity(page.len() * 96);
        for pin in &page {
            chunk.extend_from_slice(&wanted.line(pin));
            chunk.push(b'\n');
        }
        Bytes::from(chunk)
    });
    let mut response = request.answer(StatusCode::OK, request.lines(chunks));
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}
