//! `block put`, `dag put` and `dag import` with a daemon: it stores the blocks, and then the cluster pins them.

use super::forward::{Upstream, answer, pieces};
use super::outlast;
use super::request::{Answer, ProxyRequest, error_line};
use bytes::{Bytes, BytesMut};
use cluster_component::rpc::{Cluster, Consensus, IPFSConnector, Rpc, RpcError, Target};
use cluster_http::query;
use cluster_http::server::{RequestBody, ahead_of_client, chunked};
use cluster_types::{Cid, Owner, Pin, PinMode, PinOptions, Purpose};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use http::header::{CONNECTION, TE, TRAILER};
use http::{HeaderValue, Request, StatusCode, Uri};
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};

/// The maximum size of one object in the daemon's response.
const OBJECT_MAX: usize = 64 << 10;

/// The commands that store blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Put {
    Block,
    Dag,
    Car,
}

#[derive(Deserialize)]
struct BlockAnswer {
    #[serde(rename = "Key")]
    key: Cid,
}

#[derive(Deserialize)]
struct DagAnswer {
    #[serde(rename = "Cid")]
    cid: DagLink,
}

/// A CID as DAG-JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct DagLink {
    #[serde(rename = "/")]
    pub(super) cid: Cid,
}

/// A line in the response to `dag import` about a root.
#[derive(Serialize, Deserialize)]
struct Imported {
    #[serde(rename = "Root")]
    root: Option<ImportedRoot>,
}

#[derive(Serialize, Deserialize)]
struct ImportedRoot {
    #[serde(rename = "Cid")]
    cid: DagLink,
    #[serde(rename = "PinErrorMsg", default)]
    error: String,
}

/// Pins the root of an imported DAG in the cluster, unless the DAG is incomplete. Returns the line for the client.
pub(super) async fn pin_imported(rpc: &Rpc, cid: Cid, complete: Result<(), String>) -> Bytes {
    let pin = async {
        complete?;
        pin_stored(rpc, keep_pinned(rpc, cid).await.map_err(|error| error.message)?).await
    };
    let root = ImportedRoot { cid: DagLink { cid }, error: pin.await.err().unwrap_or_default() };
    [cluster_types::json::to_go_json(&Imported { root: Some(root) }), vec![b'\n']].concat().into()
}

/// An existing pin keeps its name and its other options, except for its expiry. The request of another owner is not enough: they can remove it.
async fn keep_pinned(rpc: &Rpc, cid: Cid) -> Result<Pin, RpcError> {
    rpc.call::<Consensus::WaitForSync>(Target::Local, ()).await?;
    let requests = rpc.call::<Cluster::Requests>(Target::Local, cid).await?;
    let (pin, purpose) =
        match requests.by_owner.get(&Owner::SHARED).filter(|shared| shared.options.mode == PinMode::Recursive) {
            // A client can be removing it at this moment.
            Some(shared) => {
                let mut pin = Pin { timestamp: shared.timestamp, ..held_here(rpc, cid, String::new()) };
                pin.options.replication_factor_min = shared.options.replication_factor_min;
                pin.options.replication_factor_max = shared.options.replication_factor_max;
                (pin, Purpose::Extend)
            }
            None => {
                (held_here(rpc, cid, requests.pin().map(|pin| pin.options.name).unwrap_or_default()), Purpose::Upload)
            }
        };
    rpc.call::<Cluster::Request>(Target::Local, (Owner::SHARED, pin, purpose)).await
}

/// Pins new content in the cluster.
pub(super) async fn pin_here(rpc: &Rpc, cid: Cid) -> Result<Pin, String> {
    let request = (Owner::SHARED, held_here(rpc, cid, String::new()), Purpose::Upload);
    rpc.call::<Cluster::Request>(Target::Local, request).await.map_err(|error| error.message)
}

/// This peer is preferred for the allocation, because no other peer has the blocks.
fn held_here(rpc: &Rpc, cid: Cid, name: String) -> Pin {
    let options = PinOptions { name, user_allocations: Some(vec![rpc.me()]), ..PinOptions::default() };
    Pin::new(cid, options)
}

/// Fails unless the daemon can read what it has just stored: it keeps a damaged block in place of a new one, and can
/// collect garbage at any time.
pub(super) async fn check_stored(rpc: &Rpc, cid: Cid, mode: PinMode) -> Result<(), String> {
    let pin = Pin { max_depth: if mode == PinMode::Direct { 0 } else { -1 }, ..Pin::new(cid, PinOptions::default()) };
    rpc.call::<IPFSConnector::CheckStored>(Target::Local, pin).await.map_err(|error| error.message)
}

/// Has the daemon pin a new pin of the cluster at once. If that is allocated to other peers, this one gives it up later.
pub(super) async fn pin_stored(rpc: &Rpc, pin: Pin) -> Result<(), String> {
    rpc.call::<IPFSConnector::PinStoredLocal>(Target::Local, pin).await.map_err(|error| error.message)
}

/// The same for a single block. It can link to content that the trackers must fetch first.
pub(super) async fn protect_block(rpc: &Rpc, pin: Pin) -> Result<(), RpcError> {
    match check_stored(rpc, pin.cid, PinMode::Recursive).await {
        Ok(()) => rpc.call::<IPFSConnector::PinStoredLocal>(Target::Local, pin).await,
        Err(_) => rpc.call::<IPFSConnector::KeepStored>(Target::Local, Pin { max_depth: 0, ..pin }).await,
    }
}

/// Pins the root in a line of the daemon's response to `dag import`. Other lines are passed on.
async fn imported(rpc: Rpc, line: Bytes) -> Result<Bytes, String> {
    let read = serde_json::from_slice::<Imported>(&line);
    match read.map_err(|error| format!("invalid response from the IPFS daemon: {error}"))?.root {
        Some(root) if root.error.is_empty() => {
            let complete = check_stored(&rpc, root.cid.cid, PinMode::Recursive).await;
            Ok(pin_imported(&rpc, root.cid.cid, complete).await)
        }
        _ => Ok(line),
    }
}

impl Put {
    /// Returns the CID in an object of the daemon's response.
    fn made(self, object: &[u8]) -> Result<Cid, String> {
        let made = match self {
            Self::Block => serde_json::from_slice::<BlockAnswer>(object).map(|answer| answer.key),
            Self::Dag | Self::Car => serde_json::from_slice::<DagAnswer>(object).map(|answer| answer.cid.cid),
        };
        made.map_err(|error| format!("invalid response from the IPFS daemon: {error}"))
    }
}

/// Sends the content to the daemon, and lets the cluster pin the result. If the daemon answers with an error, it is
/// passed on.
pub(super) async fn put(rpc: &Rpc, upstream: &Upstream, request: ProxyRequest, body: RequestBody, what: Put) -> Answer {
    let uri = match what {
        // The daemon reports the roots of CAR files only if it pins them.
        Put::Car => request.parts.uri.to_string(),
        // The cluster pins it. Kubo would call a block pinned without having what it links to.
        Put::Block | Put::Dag => without_pin(&request, &[]),
    };
    let (objects, rpc) = match send(upstream, &request, uri, body).await {
        Ok(objects) => (objects, rpc.clone()),
        Err(refusal) => return *refusal,
    };
    let chunks = match what {
        Put::Car => outlast::stream(objects.and_then(move |line| imported(rpc.clone(), line))),
        Put::Block => pinned(objects, rpc, what),
        // Kubo names each node at once, and stores the last ones only at the end.
        Put::Dag => pinned(stream::once(objects.collect::<Vec<_>>()).flat_map(stream::iter).boxed(), rpc, what),
    };
    streamed(&request, chunks)
}

/// Passes on a request to this URI of the daemon, and returns the lines of its answer. The error is the response.
pub(super) async fn send(
    upstream: &Upstream,
    request: &ProxyRequest,
    uri: String,
    body: RequestBody,
) -> Result<Objects, Box<Answer>> {
    if !matches!(request.value("encoding"), "" | "json") {
        let text = "only the encoding json is supported when the cluster pins";
        return Err(request.error(StatusCode::BAD_REQUEST, text).into());
    }
    let failed = |error: String| request.error(StatusCode::INTERNAL_SERVER_ERROR, error);
    let mut passed_on = Request::new(body.boxed_unsync());
    *passed_on.method_mut() = request.parts.method.clone();
    *passed_on.uri_mut() = uri.parse::<Uri>().map_err(|error| failed(error.to_string()))?;
    *passed_on.headers_mut() = request.parts.headers.clone();
    passed_on.headers_mut().remove(CONNECTION);
    passed_on.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    let from = upstream.send(passed_on).await.map_err(failed)?;
    if from.status() != StatusCode::OK {
        let status = from.status();
        let (_, body) = answer(from, request.takes_trailers(), error_line).into_parts();
        return Err(request.answer(status, body).into());
    }
    Ok(objects(pieces(from.into_body())))
}

/// A response with these lines.
pub(super) fn streamed(request: &ProxyRequest, lines: Objects) -> Answer {
    let mut response = request.answer(StatusCode::OK, chunked(ahead_of_client(lines), request.ending()));
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}

/// The path and the query of the request, with `pin=false`, and without these other options.
pub(super) fn without_pin(request: &ProxyRequest, others: &[&str]) -> String {
    let has = |pair: &str, option: &str| query::parse(pair).iter().any(|(name, _)| name == option);
    let given =
        request.parts.uri.query().unwrap_or("").split('&').filter(|pair| !others.iter().any(|other| has(pair, other)));
    let mut pairs: Vec<&str> = given.map(|pair| if has(pair, "pin") { "pin=false" } else { pair }).collect();
    if !pairs.contains(&"pin=false") {
        pairs.push("pin=false");
    }
    format!("{}?{}", request.parts.uri.path(), pairs.join("&"))
}

type Objects = BoxStream<'static, Result<Bytes, String>>;

/// Splits the daemon's response into lines.
pub(super) fn objects(bytes: Objects) -> Objects {
    let lines = stream::try_unfold((bytes, BytesMut::new()), |(mut bytes, mut held)| async move {
        loop {
            if let Some(end) = held.iter().position(|byte| *byte == b'\n') {
                let line = held.split_to(end + 1).freeze();
                return Ok(Some((line, (bytes, held))));
            }
            if held.len() > OBJECT_MAX {
                return Err(format!("the IPFS daemon returned an object of more than {OBJECT_MAX} bytes"));
            }
            match bytes.next().await {
                Some(piece) => held.extend_from_slice(&piece?),
                None if held.is_empty() => return Ok(None),
                None => held.extend_from_slice(b"\n"),
            }
        }
    });
    lines.try_filter(|line| std::future::ready(!line.trim_ascii().is_empty())).boxed()
}

/// Passes on the objects. Before each, the cluster is asked to pin its CID. If it refuses, the error comes at the end,
/// as in the reference.
fn pinned(objects: Objects, rpc: Rpc, what: Put) -> Objects {
    let state = Some((objects, rpc, String::new()));
    let next = move |state: Option<(Objects, Rpc, String)>| async move {
        let (mut objects, rpc, mut errors) = state?;
        match objects.next().await {
            Some(Ok(object)) => {
                if let Err(error) = pin(&rpc, &object, what).await {
                    errors.push_str(&format!("{error}; "));
                }
                Some((Ok(object), Some((objects, rpc, errors))))
            }
            Some(Err(error)) => Some((Err(format!("{errors}{error}")), None)),
            None if errors.is_empty() => None,
            None => Some((Err(errors), None)),
        }
    };
    stream::unfold(state, next).boxed()
}

async fn pin(rpc: &Rpc, object: &[u8], what: Put) -> Result<(), String> {
    let cid = what.made(object)?;
    check_stored(rpc, cid, PinMode::Direct).await?;
    let pin = rpc
        .call::<Cluster::Request>(Target::Local, (Owner::SHARED, Pin::new(cid, PinOptions::default()), Purpose::Upload))
        .await;
    protect_block(rpc, pin.map_err(|error| error.message)?).await.map_err(|error| error.message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;

    fn split(pieces: &[&'static [u8]]) -> Result<Vec<Bytes>, String> {
        let pieces: Vec<Result<Bytes, String>> = pieces.iter().map(|piece| Ok(Bytes::from_static(piece))).collect();
        block_on(objects(futures::stream::iter(pieces).boxed()).try_collect())
    }

    #[test]
    fn objects_are_separated_however_the_input_is_split() {
        assert_eq!(split(&[b"{\"a\":", b"1}\n{", b"}"]), Ok(vec!["{\"a\":1}\n".into(), "{}\n".into()]));
        assert_eq!(split(&[b"\n", b""]), Ok(vec![]));
        static LONG: [u8; OBJECT_MAX + 1] = [b'x'; OBJECT_MAX + 1];
        assert!(split(&[&LONG]).expect_err("too long").contains("more than 65536 bytes"));
    }

    #[test]
    fn the_cid_is_read_from_both_response_formats() {
        let cid = "bafkreid7gpqhtjk7g47gdy4mnj3z6zquug5xnoefz33qndkfaqcppe55nm";
        let block = format!("{{\"Key\":\"{cid}\",\"Size\":3}}");
        let dag = format!("{{\"Cid\":{{\"/\":\"{cid}\"}}}}");
        assert_eq!(Put::Block.made(block.as_bytes()).map(|cid| cid.to_string()), Ok(cid.to_owned()));
        assert_eq!(Put::Dag.made(dag.as_bytes()).map(|cid| cid.to_string()), Ok(cid.to_owned()));
        assert!(Put::Dag.made(b"{}").is_err());
    }
}
