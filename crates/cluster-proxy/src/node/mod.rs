//! Kubo's commands that do not concern pins. If there is no daemon to pass them on to, the embedded node answers them.
//! For a command that it does not have, the error contains the name.
//!
//! Reading order: `files` (`cat`, `ls`), `get`, `refs`, `blocks` (`block`, `dag get`, `dag put`), `cars` (`dag import`,
//! `dag export`), `paths` (`resolve`, `files stat`), `mfs` (the other `files` commands), `names` (`key`,
//! `name publish`, records), `network` (`swarm`, `routing`), `traffic` (`stats`, `bitswap`), `sizes` (`dag stat`),
//! `about` (`id`, `version`, `config`), `bases` (`multibase`).

mod about;
mod bases;
mod blocks;
mod cars;
mod files;
mod get;
mod mfs;
mod names;
mod network;
mod paths;
mod refs;
mod sizes;
mod traffic;

pub(super) use mfs::link;

use super::pins;
use super::request::{Answer, ProxyRequest};
use super::service::Proxy;
use bytes::Bytes;
use cluster_component::component::Part;
use cluster_component::content::{Content, RootedPath, rooted};
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::IpfsNode;
use cluster_component::rpc::RpcError;
use cluster_http::server::{Ending, RequestBody, ResponseBody, ahead_of_client, buffered, chunked};
use cluster_http::upload::multipart;
use cluster_types::{Cid, GoDuration};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::header::{ALLOW, CONTENT_TYPE, ORIGIN, TRAILER};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

const CHUNKED_OUTPUT: HeaderName = HeaderName::from_static("x-chunked-output");
const STREAM_OUTPUT: HeaderName = HeaderName::from_static("x-stream-output");
const LENGTH: HeaderName = HeaderName::from_static("x-content-length");

/// The content of the node.
pub(super) type Node = Arc<dyn Content>;

/// The bytes of a response. If there is an error, its text is the last item.
type Chunks = BoxStream<'static, Result<Bytes, String>>;

/// Why a command is refused: the status and the message.
#[derive(Debug, PartialEq, Eq)]
struct Refused(StatusCode, String);

impl Refused {
    /// The request is invalid.
    fn wrong(text: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, text.into())
    }

    /// Kubo could do it, but this node cannot.
    fn unsupported(text: impl Into<String>) -> Self {
        Self(StatusCode::NOT_IMPLEMENTED, text.into())
    }

    /// The request is valid, but it failed.
    fn failed(text: impl Into<String>) -> Self {
        Self(StatusCode::INTERNAL_SERVER_ERROR, text.into())
    }
}

impl From<ConnectorError> for Refused {
    fn from(error: ConnectorError) -> Self {
        Self::failed(error.to_string())
    }
}

impl From<RpcError> for Refused {
    fn from(error: RpcError) -> Self {
        Self::failed(error.message)
    }
}

/// Refuses requests that a web page may have caused. As in Kubo: commands must use `POST`, so that a link cannot make a
/// browser change anything. This node has no list of allowed pages, so it refuses all requests that browsers send for a
/// page.
pub(super) fn refusal(request: &ProxyRequest) -> Option<Answer> {
    if request.parts.method != Method::POST {
        let text = format!("{} is not allowed: use POST", request.parts.method);
        let mut answer = request.error(StatusCode::METHOD_NOT_ALLOWED, text);
        answer.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
        return Some(answer);
    }
    let text = "requests from web pages are not allowed: the embedded IPFS node has no list of allowed origins";
    request.parts.headers.contains_key(ORIGIN).then(|| request.error(StatusCode::FORBIDDEN, text))
}

pub(super) async fn answer(
    proxy: &Proxy,
    node: &Node,
    command: &str,
    request: &ProxyRequest,
    body: RequestBody,
) -> Answer {
    let rpc = &proxy.rpc;
    let node = match patience(request) {
        None => node,
        Some(wait) => &Arc::clone(node).within(wait),
    };
    let answered = match command {
        "cat" => files::cat(node, request).await,
        "ls" => files::list(node, request).await,
        "get" => get::get(node, request).await,
        "refs" => refs::refs(node, request).await,
        "block/get" => blocks::get(node, request).await,
        "block/stat" => blocks::stat(node, request).await,
        "block/put" => blocks::put(rpc, node, request, body).await,
        "dag/get" => blocks::dag_get(node, request).await,
        "dag/put" => blocks::dag_put(rpc, node, request, body).await,
        "dag/import" => cars::import(rpc, node, request, body).await,
        "dag/export" => cars::export(node, request).await,
        "dag/resolve" => paths::dag_resolve(node, request).await,
        "resolve" => paths::resolve_path(node, request).await,
        "name/resolve" => paths::resolve_name(node, request).await,
        "files/stat" => paths::stat(node, request).await,
        "files/ls" => mfs::list(node, request).await,
        "files/read" => mfs::read(node, request).await,
        "files/write" => mfs::write(node, request, body).await,
        "files/cp" => mfs::copy(node, request).await,
        "files/rm" => mfs::remove(node, request).await,
        "files/flush" => mfs::flush(node, request).await,
        "files/mkdir" | "files/mv" | "files/chmod" | "files/touch" | "files/chcid" => {
            mfs::edit(node, command, request).await
        }
        "refs/local" => refs::local(node, request).await,
        "pin/verify" => refs::verify(rpc, node, request).await,
        "dag/stat" => sizes::stat(node, request).await,
        "block/rm" => blocks::remove(rpc, node, request).await,
        "key/list" | "key/ls" | "key/rm" | "key/rename" | "key/gen" | "key/import" | "key/sign" | "key/verify" => {
            names::key(node, command, request, body).await
        }
        "multibase/encode" | "multibase/decode" | "multibase/transcode" => bases::convert(command, request, body).await,
        "name/publish" => names::publish(node, request).await,
        "routing/put" => names::put_record(node, request, body).await,
        "routing/get" => names::get_record(node, request).await,
        "routing/findpeer" => network::find_peer(node, request).await,
        "routing/findprovs" => network::find_providers(node, request).await,
        "routing/provide" => network::provide(node, request).await,
        "swarm/peers" => network::peers(node, request).await,
        "swarm/addrs" => network::addresses(node, request).await,
        "swarm/connect" => network::connect(node, request).await,
        "swarm/disconnect" => network::disconnect(node, request).await,
        "stats/bw" => traffic::bandwidth(node, request).await,
        "stats/bitswap" | "bitswap/stat" | "bitswap/wantlist" => traffic::bitswap(node, command, request),
        "swarm/addrs/local" | "swarm/addrs/listen" => about::addresses(rpc, request).await,
        "id" => about::id(rpc, node, request).await,
        "version" => about::version(rpc, request).await,
        "repo/version" => Ok(request.object(&serde_json::json!({ "Version": "embedded" }))),
        "config" | "config/show" => about::config(proxy, node, command, request).await,
        "bootstrap" | "bootstrap/list" => about::bootstrap(node, request),
        "" => Err(Refused(StatusCode::NOT_FOUND, "404 page not found".into())),
        other => Err(Refused::unsupported(format!("{other}: the embedded IPFS node does not support this command"))),
    };
    answered.unwrap_or_else(|Refused(status, text)| request.error(status, text))
}

/// How long the client wants to wait for a missing block, by Kubo's options `offline` and `timeout`. `None`: as long as
/// the configuration says.
fn patience(request: &ProxyRequest) -> Option<GoDuration> {
    if request.is_offline() { Some(GoDuration::default()) } else { request.timeout }
}

/// The interfaces of the node other than its content.
fn interfaces(node: &Node) -> Result<Arc<dyn IpfsNode>, Refused> {
    Arc::clone(node).node().ok_or_else(|| Refused::unsupported("this IPFS node only has content"))
}

/// The response of a command that reports nothing.
fn done(request: &ProxyRequest) -> Answer {
    request.answer(StatusCode::OK, buffered(Vec::new()))
}

/// Returns exactly `N` arguments, which have these names.
fn exactly<const N: usize>(request: &ProxyRequest, names: [&str; N]) -> Result<[String; N], Refused> {
    request.arguments().try_into().map_err(|given: Vec<String>| match names.get(given.len()) {
        Some(name) => Refused::wrong(format!("argument {name:?} is required")),
        None => Refused::wrong(format!("expected {N} argument(s), got {}", given.len())),
    })
}

/// The first part of the form in a request, which is the argument with this name.
async fn first_part(request: &ProxyRequest, body: RequestBody, name: &str) -> Result<Part, Refused> {
    let part = parts(request, body).await?.try_next().await.map_err(Refused::failed)?;
    part.ok_or_else(|| Refused::wrong(format!("file argument {name:?} is required")))
}

/// Returns the arguments. There must be at least one.
fn arguments(request: &ProxyRequest, name: &str) -> Result<Vec<String>, Refused> {
    let arguments = request.arguments();
    if arguments.is_empty() { Err(Refused::wrong(format!("argument {name:?} is required"))) } else { Ok(arguments) }
}

/// Parses a path, and resolves the name at its beginning if it has one.
async fn root_of(node: &Node, text: &str) -> Result<RootedPath, Refused> {
    let path = pins::path(text).map_err(Refused::failed)?;
    node.check_allowed(&path)?;
    Ok(rooted(&path, |name| node.lookup(name)).await?)
}

/// Resolves a path to its CID.
async fn resolve(node: &Node, text: &str) -> Result<Cid, Refused> {
    let path = root_of(node, text).await?;
    Ok(node.resolve(&path.root, &path.names).await?.cid)
}

/// Resolves a path to its CID, and fetches no block for that.
pub(super) async fn resolve_offline(node: &Node, text: &str) -> Result<Cid, String> {
    resolve(&Arc::clone(node).within(GoDuration::default()), text).await.map_err(|Refused(_, text)| text)
}

/// Resolves a path to the last block on it, and the keys that lead to a value in this block.
async fn locate(node: &Node, text: &str) -> Result<(Cid, Vec<String>), Refused> {
    let path = root_of(node, text).await?;
    Ok(node.locate(&path.root, &path.names).await?)
}

/// Reads an option that is a number. `None` if it is not set.
fn number(request: &ProxyRequest, name: &str) -> Result<Option<u64>, Refused> {
    match request.value(name) {
        "" => Ok(None),
        value => {
            let wrong = |_| Refused::wrong(format!("option {name}: {value:?} is not a non-negative integer"));
            value.parse().map(Some).map_err(wrong)
        }
    }
}

/// Reads an option that is a duration. `None` if it is not set.
fn duration(request: &ProxyRequest, name: &str) -> Result<Option<Duration>, Refused> {
    match (request.value(name), request.value(name).parse::<GoDuration>()) {
        ("", _) => Ok(None),
        (_, Ok(duration)) if duration.0 >= 0 => Ok(Some(duration.get())),
        (text, _) => Err(Refused::wrong(format!("option {name}: {text:?} is not a duration such as 30s or 24h"))),
    }
}

/// The parts of the form in a request.
async fn parts(request: &ProxyRequest, body: RequestBody) -> Result<BoxStream<'static, Result<Part, String>>, Refused> {
    let boundary = multipart::boundary(&request.parts.headers);
    let boundary = boundary.map_err(|wrong| Refused::wrong(format!("error reading request: {}", wrong.0)))?;
    let parts = multipart::parts(multipart::begun(body, &request.parts.headers).await, boundary);
    Ok(parts.map_err(|error| error.to_string()).boxed())
}

/// Waits for the first chunk before the response begins. If it cannot be made, the client still gets an error with a
/// status.
async fn begun(chunks: Chunks) -> Result<Chunks, Refused> {
    // If the stream is empty, it is polled again after its end. `fuse` makes this safe.
    let mut chunks = chunks.fuse();
    let first = chunks.next().await.transpose().map_err(Refused::failed)?;
    Ok(stream::iter(first.map(Ok)).chain(chunks).boxed())
}

fn streamed(request: &ProxyRequest, body: ResponseBody, kind: HeaderName) -> Answer {
    let mut answer = request.answer(StatusCode::OK, body);
    answer.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    answer.headers_mut().insert(kind, HeaderValue::from_static("1"));
    answer
}

/// A response with one object per line.
async fn as_lines(request: &ProxyRequest, lines: Chunks) -> Result<Answer, Refused> {
    Ok(streamed(request, request.lines(begun(lines).await?), CHUNKED_OUTPUT))
}

/// A response with a line for each piece of content that is stored.
async fn as_stored(request: &ProxyRequest, lines: Chunks) -> Result<Answer, Refused> {
    let lines = request.until_timeout(begun(ahead_of_client(lines)).await?, String::from);
    Ok(streamed(request, chunked(lines, request.ending()), CHUNKED_OUTPUT))
}

/// A response with bytes of this type.
async fn as_raw(request: &ProxyRequest, bytes: Chunks, media: &'static str) -> Result<Answer, Refused> {
    let bytes = request.until_timeout(begun(bytes).await?, String::from);
    let body = chunked(bytes, Ending { last_line: None, ..request.ending() });
    let mut answer = streamed(request, body, STREAM_OUTPUT);
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media));
    Ok(answer)
}

/// A response for `length` bytes of content.
async fn as_bytes(request: &ProxyRequest, bytes: Chunks, length: u64, media: &'static str) -> Result<Answer, Refused> {
    let mut answer = as_raw(request, bytes, media).await?;
    answer.headers_mut().insert(LENGTH, HeaderValue::from(length));
    Ok(answer)
}

fn texts(values: &[impl ToString]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}

fn line<T: Serialize>(value: &T) -> Vec<u8> {
    let mut line = cluster_types::json::to_go_json(value);
    line.push(b'\n');
    line
}
