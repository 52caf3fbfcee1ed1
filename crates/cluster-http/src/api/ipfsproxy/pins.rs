//! Kubo's commands about pins, and what they do in a cluster.

use super::options::CidFormat;
use super::service::{Answer, Proxy, ProxyRequest};
use crate::api::common::multipart;
use crate::server::{RequestBody, buffered};
use bytes::Bytes;
use cluster_component::errors::NOT_PINNED;
use cluster_component::rpc::{Cluster, IPFSConnector, Rpc, RpcError, RpcErrorKind, Target};
use cluster_types::json::{to_go_json, write_go_json};
use cluster_types::{Cid, IpfsPath, Pin, PinMode, PinOptions};
use futures::StreamExt;
use http::header::TRAILER;
use http::{HeaderValue, StatusCode};
use serde::Serialize;

/// The maximum size of a list that is sent as one object.
pub(super) const OBJECT_BYTES_MAX: usize = 256 << 20;

#[derive(Serialize)]
struct Pins {
    #[serde(rename = "Pins")]
    pins: Vec<String>,
}

impl Pins {
    fn answer(request: &ProxyRequest, cids: Vec<Cid>) -> Answer {
        request.object(&Self { pins: cids.into_iter().map(|cid| request.cids.text(cid)).collect() })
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
    kind: &'static str,
}

/// The beginning of an object with all pins.
const KEYS: &[u8] = b"{\"Keys\":{";

/// A pin in such an object. It comes after its CID.
#[derive(Serialize)]
struct Key<'a> {
    #[serde(rename = "Type")]
    kind: &'static str,
    #[serde(rename = "Name", skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
}

/// Parses an argument as a path, with or without `/ipfs/`. An error quotes the argument as the user wrote it.
pub(super) fn path(text: &str) -> Result<IpfsPath, String> {
    text.parse::<IpfsPath>().or_else(|error| format!("/ipfs/{text}").parse().map_err(|_| error.to_string()))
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

/// Applies a change to the path of each argument, one after the other. As in Kubo: if one fails, the changes before it
/// remain.
async fn each<F>(request: &ProxyRequest, body: RequestBody, change: impl Fn(String) -> F) -> Answer
where
    F: Future<Output = Result<Pin, RpcError>>,
{
    let paths = match paths(request, body).await {
        Ok(paths) => paths,
        Err(error) => {
            return request.error(StatusCode::INTERNAL_SERVER_ERROR, format!("Error parsing IPFS Path: {error}"));
        }
    };
    let mut pins = Vec::with_capacity(paths.len());
    for path in paths {
        match change(path.as_str().to_owned()).await {
            Ok(pin) => pins.push(pin.cid),
            Err(error) => return request.failure(&error),
        }
    }
    Pins::answer(request, pins)
}

pub(super) async fn add(proxy: &Proxy, request: &ProxyRequest, body: RequestBody) -> Answer {
    // Kubo calls this option `recursive`, the reference calls it `type`.
    let is_direct = !request.flag("recursive", true) || request.value("type") == "direct";
    let mode = if is_direct { PinMode::Direct } else { PinMode::Recursive };
    let options = PinOptions { mode, name: request.value("name").to_owned(), ..PinOptions::default() };
    each(request, body, |path| proxy.rpc.call::<Cluster::PinPath>(Target::Local, (path, options.clone()))).await
}

pub(super) async fn remove(proxy: &Proxy, request: &ProxyRequest, body: RequestBody) -> Answer {
    if !request.flag("recursive", true) {
        return each(request, body, |path| unpin_direct(&proxy.rpc, path)).await;
    }
    each(request, body, |path| unpin(&proxy.rpc, path)).await
}

/// Puts Kubo's words before the reference's error for a CID that is not in the pinset. Programs look for either text.
fn if_not_pinned(error: RpcError) -> RpcError {
    if error.message != NOT_PINNED {
        return error;
    }
    RpcError::new(error.kind, format!("not pinned or pinned indirectly: {NOT_PINNED}"))
}

async fn unpin(rpc: &Rpc, path: String) -> Result<Pin, RpcError> {
    rpc.call::<Cluster::UnpinPath>(Target::Local, path).await.map_err(if_not_pinned)
}

async fn unpin_direct(rpc: &Rpc, path: String) -> Result<Pin, RpcError> {
    let cid = rpc.call::<IPFSConnector::Resolve>(Target::Local, path).await?;
    let pin = rpc.call::<Cluster::PinGet>(Target::Local, cid).await.map_err(if_not_pinned)?;
    if pin.options.mode == PinMode::Recursive {
        return Err(RpcError::new(RpcErrorKind::Invalid, format!("{cid} is pinned recursively")));
    }
    rpc.call::<Cluster::Unpin>(Target::Local, cid).await
}

pub(super) async fn update(proxy: &Proxy, request: &ProxyRequest) -> Answer {
    let mut arguments = request.arguments().into_iter();
    let mut next = |name: &str| match arguments.next() {
        None => Err(request.error(StatusCode::BAD_REQUEST, format!("argument {name:?} is required"))),
        Some(text) => path(&text).map_err(|error| {
            let text = format!("error parsing {name:?} argument: {error}");
            request.error(StatusCode::INTERNAL_SERVER_ERROR, text)
        }),
    };
    let (from, to) = match next("from-path").and_then(|from| Ok((from, next("to-path")?))) {
        Ok(both) => both,
        Err(refusal) => return refusal,
    };
    match exchange(proxy, request, &from, &to).await {
        Ok(pins) => Pins::answer(request, pins),
        Err(error) => request.failure(&error),
    }
}

async fn exchange(proxy: &Proxy, request: &ProxyRequest, from: &IpfsPath, to: &IpfsPath) -> Result<Vec<Cid>, RpcError> {
    let from = proxy.rpc.call::<IPFSConnector::Resolve>(Target::Local, from.as_str().to_owned()).await?;
    let options = PinOptions { pin_update: Some(from), ..PinOptions::default() };
    let pinned = proxy.rpc.call::<Cluster::PinPath>(Target::Local, (to.as_str().to_owned(), options)).await?;
    // If a pin is updated to itself, it must not be removed.
    if request.flag("unpin", true) && pinned.cid != from {
        proxy.rpc.call::<Cluster::Unpin>(Target::Local, from).await?;
    }
    Ok(vec![from, pinned.cid])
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

/// Which pins are listed, and whether with their names.
struct Wanted {
    /// Kubo's option `type`. A cluster has no indirect pins.
    kind: String,
    /// A text that must be part of the pin's name.
    name: String,
    with_names: bool,
    cids: CidFormat,
}

impl Wanted {
    fn of(request: &ProxyRequest) -> Result<Self, String> {
        let (kind, name) = (request.value("type").to_owned(), request.value("name").to_owned());
        if !["", "all", "direct", "indirect", "recursive"].contains(&kind.as_str()) {
            return Err(format!("invalid type '{kind}', must be one of {{direct, indirect, recursive, all}}"));
        }
        let with_names = request.flag("names", false) || !name.is_empty();
        Ok(Self { kind, name, with_names, cids: request.cids })
    }

    fn has(&self, pin: &Pin) -> bool {
        (matches!(self.kind.as_str(), "" | "all") || self.kind == kind(pin)) && pin.options.name.contains(&self.name)
    }

    fn line(&self, pin: &Pin) -> Vec<u8> {
        let name = if self.with_names { pin.options.name.as_str() } else { "" };
        to_go_json(&Line { cid: self.cids.text(pin.cid), name, kind: kind(pin) })
    }

    /// Appends pins to an object of keys that is not closed yet.
    fn put<'a>(&self, pins: impl IntoIterator<Item = &'a Pin>, body: &mut Vec<u8>) {
        for pin in pins {
            if !body.ends_with(b"{") {
                body.push(b',');
            }
            let key = Key { kind: kind(pin), name: self.with_names.then_some(pin.options.name.as_str()) };
            body.extend_from_slice(format!("\"{}\":", self.cids.text(pin.cid)).as_bytes());
            write_go_json(body, &key);
        }
    }
}

pub(super) async fn list(proxy: &Proxy, request: &ProxyRequest) -> Answer {
    let wanted = match Wanted::of(request) {
        Ok(wanted) => wanted,
        Err(wrong) => return request.error(StatusCode::INTERNAL_SERVER_ERROR, wrong),
    };
    match &request.arguments()[..] {
        [] if streams(request) => as_lines(proxy, request, wanted),
        [] => as_object(proxy, request, &wanted).await,
        arguments => some(proxy, request, &wanted, arguments).await,
    }
}

async fn some(proxy: &Proxy, request: &ProxyRequest, wanted: &Wanted, arguments: &[String]) -> Answer {
    let mut pins = Vec::with_capacity(arguments.len());
    for argument in arguments {
        let cid = match cid_of(proxy, argument).await {
            Ok(cid) => cid,
            Err(error) => return request.error(StatusCode::INTERNAL_SERVER_ERROR, error),
        };
        match proxy.rpc.call::<Cluster::PinGet>(Target::Local, cid).await {
            Ok(pin) if wanted.has(&pin) => pins.push(pin),
            Err(error) if error.kind != RpcErrorKind::NotFound => return request.failure(&error),
            _ => {
                let text = format!("path '{argument}' is not pinned");
                return request.error(StatusCode::INTERNAL_SERVER_ERROR, text);
            }
        }
    }
    let body = if streams(request) {
        pins.iter().map(|pin| wanted.line(pin)).collect::<Vec<_>>().join(&b'\n')
    } else {
        let mut body = KEYS.to_vec();
        wanted.put(&pins, &mut body);
        body.extend_from_slice(b"}}");
        body
    };
    request.answer(StatusCode::OK, buffered(body))
}

/// Returns the CID for an argument, which is a CID or a path.
async fn cid_of(proxy: &Proxy, argument: &str) -> Result<Cid, String> {
    match argument.parse::<Cid>() {
        Ok(cid) => Ok(cid),
        Err(error) if !argument.contains('/') => Err(error.to_string()),
        Err(_) => {
            let path = path(argument)?.as_str().to_owned();
            let found = proxy.rpc.call::<IPFSConnector::Resolve>(Target::Local, path).await;
            found.map_err(|error| error.message)
        }
    }
}

async fn as_object(proxy: &Proxy, request: &ProxyRequest, wanted: &Wanted) -> Answer {
    let mut pages = proxy.rpc.stream::<Cluster::Pins>(Target::Local, ());
    let mut body = KEYS.to_vec();
    while let Some(page) = pages.next().await {
        match page {
            Ok(page) => wanted.put(page.iter().filter(|pin| wanted.has(pin)), &mut body),
            Err(error) => return request.failure(&error),
        }
        if body.len() > OBJECT_BYTES_MAX {
            let text = "the list is too long to buffer: use stream=true";
            return request.error(StatusCode::INTERNAL_SERVER_ERROR, text);
        }
    }
    body.extend_from_slice(b"}}");
    request.answer(StatusCode::OK, buffered(body))
}

fn as_lines(proxy: &Proxy, request: &ProxyRequest, wanted: Wanted) -> Answer {
    let pages = proxy.rpc.stream::<Cluster::Pins>(Target::Local, ());
    let chunks = pages.map(move |page| {
        let page = page.map_err(|error| error.message)?;
        let mut chunk = Vec::with_capacity(page.len() * 96);
        for pin in page.iter().filter(|pin| wanted.has(pin)) {
            chunk.extend_from_slice(&wanted.line(pin));
            chunk.push(b'\n');
        }
        Ok(Bytes::from(chunk))
    });
    let mut response = request.answer(StatusCode::OK, request.lines(chunks));
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}
