//! Content from clients. Added files go to the cluster. Blocks go to the daemon, and then the cluster pins them.

use super::forward::{Upstream, answer};
use super::outlast;
use super::service::{Answer, Proxy, ProxyRequest};
use crate::api::common::multipart;
use crate::api::restapi::add as rest_add;
use crate::server::{RequestBody, ahead_of_client, chunked};
use bytes::{Bytes, BytesMut};
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_types::{Added, Cid, Pin, PinOptions, pin_query};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http::header::{CACHE_CONTROL, CONNECTION, TRAILER};
use http::{HeaderValue, Request, StatusCode, Uri};
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum size of one object in the daemon's response.
const OBJECT_MAX: usize = 64 << 10;

/// A line in the response to Kubo's `add`.
#[derive(Serialize)]
struct Line {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Hash", skip_serializing_if = "Option::is_none")]
    hash: Option<Cid>,
    #[serde(rename = "Bytes", skip_serializing_if = "is_zero")]
    bytes: u64,
    #[serde(rename = "Size", skip_serializing_if = "Option::is_none")]
    size: Option<String>,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // Serde requires a reference.
fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn line(added: Added) -> Vec<u8> {
    let size = (added.size > 0).then(|| added.size.to_string());
    let line = Line { name: added.name, hash: added.cid, bytes: added.bytes, size };
    cluster_types::json::to_go_json(&line)
}

/// Adds content to the cluster, with those options of Kubo's `add` that make sense in a cluster.
pub(super) async fn add(proxy: &Proxy, request: ProxyRequest, body: RequestBody) -> Answer {
    let boundary = match multipart::boundary(&request.parts.headers) {
        Ok(boundary) => boundary,
        Err(wrong) => {
            return request.error(StatusCode::INTERNAL_SERVER_ERROR, format!("error reading request: {}", wrong.0));
        }
    };
    if request.value("only-hash") == "true" {
        let text = "only-hash is not supported when adding to cluster";
        return request.error(StatusCode::INTERNAL_SERVER_ERROR, text);
    }
    let params = match pin_query::kubo_add_params_from_query(&request.query, proxy.clock.now().wall) {
        Ok(params) => params,
        Err(wrong) => {
            return request.error(StatusCode::INTERNAL_SERVER_ERROR, format!("error parsing options:{wrong}"));
        }
    };
    let turn = match proxy.adder.turn().await {
        Ok(turn) => turn,
        Err(busy) => return rest_add::later(request.error(StatusCode::SERVICE_UNAVAILABLE, busy.to_string())),
    };
    let streamed = params.stream_channels;
    let body = multipart::begun(body, &request.parts.headers).await;
    let added = outlast::stream(Arc::clone(&proxy.adder).add(turn, params, multipart::parts(body, boundary)));
    let failure = |failed: ClusterError| request.error(StatusCode::INTERNAL_SERVER_ERROR, failed.to_string());
    let mut response = if streamed {
        let with_end = |added| [line(added).as_slice(), b"\n"].concat();
        rest_add::as_lines(added, request.ending(), with_end, failure).await
    } else {
        rest_add::as_array(added, line, failure).await
    };
    let headers = response.headers_mut();
    headers.extend(request.headers);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The commands that store blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Put {
    Block,
    Dag,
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

#[derive(Deserialize)]
struct DagLink {
    #[serde(rename = "/")]
    cid: Cid,
}

impl Put {
    /// Returns the CID in an object of the daemon's response.
    fn made(self, object: &[u8]) -> Result<Cid, String> {
        let made = match self {
            Self::Block => serde_json::from_slice::<BlockAnswer>(object).map(|answer| answer.key),
            Self::Dag => serde_json::from_slice::<DagAnswer>(object).map(|answer| answer.cid.cid),
        };
        made.map_err(|error| format!("invalid response from the IPFS daemon: {error}"))
    }
}

/// Sends the content to the daemon, and lets the cluster pin the result. If the daemon answers with an error, it is
/// passed on.
pub(super) async fn put(rpc: &Rpc, upstream: &Upstream, request: ProxyRequest, body: RequestBody, what: Put) -> Answer {
    let mut passed_on = Request::new(body.boxed_unsync());
    *passed_on.method_mut() = request.parts.method.clone();
    *passed_on.uri_mut() = match what {
        Put::Block => request.parts.uri.clone(),
        // The cluster pins it, so the daemon need not.
        Put::Dag => match without_pin(&request) {
            Ok(uri) => uri,
            Err(error) => return request.error(StatusCode::INTERNAL_SERVER_ERROR, error),
        },
    };
    *passed_on.headers_mut() = request.parts.headers.clone();
    passed_on.headers_mut().remove(CONNECTION);
    let from = match upstream.send(passed_on).await {
        Ok(from) => from,
        Err(error) => return request.error(StatusCode::INTERNAL_SERVER_ERROR, error),
    };
    if from.status() != StatusCode::OK {
        let status = from.status();
        let (_, body) = answer(from, request.takes_trailers()).into_parts();
        return request.answer(status, body);
    }
    let objects = objects(from.into_body().into_data_stream().map(|piece| piece.map_err(|e| e.to_string())).boxed());
    let chunks = pinned(objects, rpc.clone(), what);
    let mut response = request.answer(StatusCode::OK, chunked(ahead_of_client(chunks), request.ending()));
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}

/// The path and the query of the request, with `pin=false`.
fn without_pin(request: &ProxyRequest) -> Result<Uri, String> {
    let uri = &request.parts.uri;
    let pair = |pair: &str| if pair.starts_with("pin=") { "pin=false".to_owned() } else { pair.to_owned() };
    let query: Vec<String> = uri.query().unwrap_or("").split('&').map(pair).collect();
    format!("{}?{}", uri.path(), query.join("&")).parse().map_err(|error: http::uri::InvalidUri| error.to_string())
}

type Objects = BoxStream<'static, Result<Bytes, String>>;

/// Splits the daemon's response into lines.
fn objects(bytes: Objects) -> Objects {
    let lines = futures::stream::try_unfold((bytes, BytesMut::new()), |(mut bytes, mut held)| async move {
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
    futures::stream::unfold(state, next).boxed()
}

async fn pin(rpc: &Rpc, object: &[u8], what: Put) -> Result<(), String> {
    let pin = Pin::new(what.made(object)?, PinOptions::default());
    rpc.call::<Cluster::Pin>(Target::Local, pin).await.map(drop).map_err(|error| error.message)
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
