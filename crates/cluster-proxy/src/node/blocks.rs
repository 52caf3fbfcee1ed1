//! `block get`, `block stat`, `block put`, `block rm`, `dag get` and `dag put`: single blocks.

use super::{Node, Refused, arguments, as_bytes, as_lines, as_stored, interfaces, line, parts, resolve, root_of};
use crate::put::{DagLink, pin_here, protect_block};
use crate::request::{Answer, ProxyRequest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::{Bytes, BytesMut};
use cluster_component::component::{Part, PartKind};
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::Removal;
use cluster_component::ports::Block;
use cluster_component::rpc::{Cluster, IPFSConnector, Rpc, Target};
use cluster_http::server::RequestBody;
use cluster_types::{Cid, PinMode};
use dag::hash::{HashFunction, Naming};
use dag::{DAG_PB, RAW, links, pb};
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;

/// Codecs, by the names that users know.
const CODECS: [(&str, u64); 7] = [
    ("dag-jose", links::DAG_JOSE),
    ("raw", RAW),
    ("dag-pb", DAG_PB),
    ("dag-cbor", links::DAG_CBOR),
    ("dag-json", 0x0129),
    ("cbor", 0x51),
    ("json", 0x0200),
];

#[derive(Serialize)]
struct Stat {
    #[serde(rename = "Key")]
    key: String,
    #[serde(rename = "Size")]
    size: usize,
}

async fn block(node: &Node, request: &ProxyRequest, name: &str) -> Result<(Cid, Bytes), Refused> {
    let path = arguments(request, name)?.swap_remove(0);
    let cid = resolve(node, &path).await?;
    Ok((cid, node.block(&cid).await?))
}

pub(super) async fn get(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let (_, data) = block(node, request, "cid").await?;
    let length = data.len() as u64;
    as_bytes(request, stream::iter([Ok(data)]).boxed(), length, "application/vnd.ipld.raw").await
}

pub(super) async fn stat(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let (key, data) = block(node, request, "cid").await?;
    Ok(request.object(&Stat { key: request.cids.text(key), size: data.len() }))
}

/// Removes blocks that nothing needs. The response has a line for each, with its error if it stays.
pub(super) async fn remove(rpc: &Rpc, node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let mut cids = Vec::new();
    for text in arguments(request, "cid")? {
        cids.push(resolve(node, &text).await?);
    }
    let removals = interfaces(node)?.remove_blocks(cids.clone()).await?;
    let mut results = Vec::new();
    for (cid, removal) in cids.into_iter().zip(removals) {
        let hash = request.cids.text(cid);
        results.push(match removal {
            Removal::Missing if !request.flag("force", false) => {
                json!({ "Hash": hash, "Error": format!("ipld: could not find {cid}") })
            }
            Removal::Needed => json!({ "Hash": hash, "Error": why_needed(rpc, cid).await }),
            _ if request.flag("quiet", false) => continue,
            _ => json!({ "Hash": hash }),
        });
    }
    as_lines(request, stream::iter(results).map(|result| Ok(line(&result).into())).boxed()).await
}

async fn why_needed(rpc: &Rpc, cid: Cid) -> &'static str {
    match rpc.call::<Cluster::PinGet>(Target::Local, cid).await.map(|pin| pin.options.mode) {
        Ok(PinMode::Recursive) => "pinned: recursive",
        Ok(PinMode::Direct) => "pinned: direct",
        Err(_) => "pinned, or in use: the block is needed by a pin, the mutable file system or an add",
    }
}

/// How the CIDs of new blocks are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Names {
    codec: u64,
    naming: Naming,
}

fn names(request: &ProxyRequest) -> Result<Names, Refused> {
    // Until Kubo 0.13, this option was called `format`, and had other names for the codecs.
    let codec = match (request.value("format"), request.value("cid-codec")) {
        ("v0" | "protobuf", _) => DAG_PB,
        ("cbor", _) => links::DAG_CBOR,
        ("", "") => RAW,
        ("", name) | (name, _) => {
            let known = CODECS.iter().find(|(known, _)| *known == name);
            known.ok_or_else(|| Refused::wrong(format!("unknown codec {name:?}")))?.1
        }
    };
    let name = request.value("mhtype");
    let hash = HashFunction::by_name(name);
    let hash = hash.ok_or_else(|| Refused::wrong(format!("unrecognized multihash function: {name:?}")))?;
    let whole = Naming { version_1: true, hash, inline: None }.cid(RAW, &[]).hash().size().to_string();
    if !["", "-1", &whole].contains(&request.value("mhlen")) {
        return Err(Refused::wrong(format!("option mhlen: only whole hashes are supported: use {whole} or -1")));
    }
    // As in Kubo: only with the old `format=v0` the CID has version 0.
    let version_1 = request.value("format") != "v0";
    Ok(Names { codec, naming: Naming { version_1, hash, inline: None } })
}

/// Stores the blocks of a form. If the request asks for it, the cluster pins them.
pub(super) async fn put(rpc: &Rpc, node: &Node, request: &ProxyRequest, body: RequestBody) -> Result<Answer, Refused> {
    let (names, pin, bytes_max) = (names(request)?, request.flag("pin", false), bytes_max(request));
    let parts = parts(request, body).await?;
    let (rpc, node, cids) = (rpc.clone(), Arc::clone(node), request.cids);
    let rows = parts.and_then(move |part| {
        let (rpc, node) = (rpc.clone(), Arc::clone(&node));
        async move {
            let data = data_of(part, bytes_max).await?;
            let (cid, size) = (Cid(names.naming.cid(names.codec, &data)), data.len());
            let block = Block::verified(cid, data);
            store(&rpc, &block).await?;
            if pin {
                hold(&rpc, &node, &block).await?;
            }
            Ok(Bytes::from(line(&Stat { key: cids.text(cid), size })))
        }
    });
    as_stored(request, rows.boxed()).await
}

fn bytes_max(request: &ProxyRequest) -> usize {
    if request.flag("allow-big-block", false) { dag::STORED_BLOCK_MAX } else { dag::BLOCK_MAX }
}

pub(super) async fn data_of(part: Part, bytes_max: usize) -> Result<Bytes, String> {
    let PartKind::File(mut pieces) = part.kind else { return Err(format!("{:?} is not a file", part.path)) };
    let mut data = BytesMut::new();
    while let Some(piece) = pieces.next().await {
        data.extend_from_slice(&piece.map_err(|error| error.to_string())?);
        if data.len() > bytes_max {
            return Err(format!("the block has more than {bytes_max} bytes: add it as a file instead"));
        }
    }
    Ok(data.freeze())
}

async fn store(rpc: &Rpc, block: &Block) -> Result<(), String> {
    let blocks = stream::iter([Ok(block.clone())]).boxed();
    rpc.upload::<IPFSConnector::BlockStream>(Target::Local, blocks).await.map_err(|error| error.message)
}

/// Lets the cluster pin a new block.
async fn hold(rpc: &Rpc, node: &Node, block: &Block) -> Result<(), String> {
    let pin = pin_here(rpc, block.cid).await?;
    // From now on, the garbage collection does not remove the block. But it may have done so before.
    if !node.has(&block.cid).await.map_err(|error| error.to_string())? {
        store(rpc, block).await?;
    }
    protect_block(rpc, pin).await.map_err(|error| error.message)
}

/// Responds with a node of a DAG, or a value in it: in the codec in which it is stored, or as DAG-JSON or DAG-CBOR if
/// this program can convert it.
pub(super) async fn dag_get(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let path = root_of(node, &arguments(request, "ref")?[0]).await?;
    let (cid, keys) = node.locate(&path.root, &path.names).await.map_err(if_missing_key)?;
    let mut data = node.block(&cid).await?;
    let mut stored = CODECS.iter().find(|(_, codec)| *codec == cid.codec()).map_or("unknown", |(name, _)| name);
    if !keys.is_empty() {
        let value = dag::data::value_at(&dag_cbor(stored, &data).map_err(Refused::failed)?, &keys);
        (stored, data) = ("dag-cbor", value.map_err(|error| Refused::failed(error.to_string()))?.into());
    }
    let bytes = match request.value("output-codec") {
        wanted if wanted == stored => data,
        "" if stored == "dag-json" => data,
        wanted => {
            converted(data, stored, if wanted.is_empty() { "dag-json" } else { wanted }).map_err(Refused::failed)?
        }
    };
    let length = bytes.len() as u64;
    as_bytes(request, stream::iter([Ok(bytes)]).boxed(), length, "text/plain").await
}

/// As in Kubo: `dag get` reports a missing key, not a missing link, unless the block is one of dag-pb.
fn if_missing_key(error: ConnectorError) -> Refused {
    match error {
        ConnectorError::MissingLink { name, parent } if parent.codec() != DAG_PB => {
            Refused::failed(format!("key not found: {name:?}"))
        }
        other => other.into(),
    }
}

#[derive(Serialize)]
struct Root {
    #[serde(rename = "Cid")]
    cid: DagLink,
}

/// Stores the nodes of a form, converted from `input-codec` to `store-codec`.
pub(super) async fn dag_put(
    rpc: &Rpc,
    node: &Node,
    request: &ProxyRequest,
    body: RequestBody,
) -> Result<Answer, Refused> {
    let or = |name: &str, default: &'static str| match request.value(name) {
        "" => default.to_owned(),
        value => value.to_owned(),
    };
    let (from, to) = (or("input-codec", "dag-json"), or("store-codec", "dag-cbor"));
    let known = CODECS.iter().find(|(name, _)| *name == to).map(|(_, codec)| *codec);
    let codec = known.ok_or_else(|| Refused::wrong(format!("unknown codec {to:?}")))?;
    let name = request.value("hash");
    let hash = HashFunction::by_name(name);
    let hash = hash.ok_or_else(|| Refused::wrong(format!("unrecognized multihash function: {name:?}")))?;
    let (naming, pin) = (Naming { version_1: true, hash, inline: None }, request.flag("pin", false));
    let parts = parts(request, body).await?;
    let (rpc, node, bytes_max) = (rpc.clone(), Arc::clone(node), bytes_max(request));
    let rows = parts.and_then(move |part| {
        let (rpc, node, from, to) = (rpc.clone(), Arc::clone(&node), from.clone(), to.clone());
        async move {
            let data = converted(data_of(part, bytes_max).await?, &from, &to)?;
            let cid = Cid(naming.cid(codec, &data));
            // A block that is not a valid node could be neither pinned nor read.
            if matches!(codec, DAG_PB | links::DAG_CBOR) {
                links::links_of(&cid, &data).map_err(|error| error.to_string())?;
            }
            let block = Block::verified(cid, data);
            store(&rpc, &block).await?;
            if pin {
                hold(&rpc, &node, &block).await?;
            }
            Ok(Bytes::from(line(&Root { cid: DagLink { cid } })))
        }
    });
    as_stored(request, rows.boxed()).await
}

/// Converts a block between codecs. JSON is written without spaces and with sorted keys, so that the same data always
/// has the same CID, as with Kubo.
fn converted(data: Bytes, from: &str, to: &str) -> Result<Bytes, String> {
    if from == to && from != "dag-json" {
        return Ok(data);
    }
    let cbor = dag_cbor(from, &data)?;
    let converted = match to {
        "dag-cbor" | "cbor" => Ok(cbor),
        "dag-json" | "json" => dag::data::json_of_cbor(&cbor),
        "dag-pb" => dag::data::pb_of_cbor(&cbor),
        "raw" => dag::data::raw_of_cbor(&cbor),
        _ => return Err(format!("cannot convert from {from} to {to}: use the codec {from}")),
    };
    converted.map(Bytes::from).map_err(|error| error.to_string())
}

fn dag_cbor(stored: &str, data: &Bytes) -> Result<Vec<u8>, String> {
    if matches!(stored, "dag-cbor" | "cbor" | "dag-jose") {
        return Ok(data.to_vec());
    }
    dag::data::cbor_of_json(&dag_json(stored, data)?).map_err(|error| error.to_string())
}

/// Converts a block in one of these codecs to DAG-JSON (`ipld.io/specs/codecs/dag-json`).
fn dag_json(stored: &str, data: &Bytes) -> Result<Vec<u8>, String> {
    let bytes = |bytes: &[u8]| format!("{{\"/\":{{\"bytes\":\"{}\"}}}}", STANDARD_NO_PAD.encode(bytes));
    match stored {
        "raw" => Ok(bytes(data).into_bytes()),
        "dag-json" | "json" => Ok(data.to_vec()),
        "dag-cbor" => dag::data::json_of_cbor(data).map_err(|error| error.to_string()),
        "dag-pb" => {
            let node = pb::Node::decode(data).map_err(|error| error.to_string())?;
            let link = |link: &pb::Link| {
                let name = String::from_utf8_lossy(&cluster_types::json::to_go_json(&link.name)).into_owned();
                format!("{{\"Hash\":{{\"/\":\"{}\"}},\"Name\":{name},\"Tsize\":{}}}", link.cid, link.tsize)
            };
            let links = node.links.iter().map(link).collect::<Vec<_>>().join(",");
            let own = if node.data.is_empty() { String::new() } else { format!("\"Data\":{},", bytes(&node.data)) };
            Ok(format!("{{{own}\"Links\":[{links}]}}").into_bytes())
        }
        other => Err(format!("cannot convert from {other}: use output-codec={other}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whitespace in the client's input must not change the CID.
    #[test]
    fn dag_json_is_stored_in_canonical_form() {
        let written = |json: &'static str| converted(json.into(), "dag-json", "dag-json").expect("DAG-JSON");
        assert_eq!(written("{\"b\": 1, \"a\":[ ]}\n"), "{\"a\":[],\"b\":1}");
    }

    #[test]
    fn nodes_are_written_as_dag_json() {
        let cid: Cid = "bafkreid7gpqhtjk7g47gdy4mnj3z6zquug5xnoefz33qndkfaqcppe55nm".parse().expect("a CID");
        let link = pb::Link { cid: *cid, name: "a \"b\"".into(), tsize: 7 };
        let node = pb::Node { links: vec![link], data: Bytes::from_static(&[8, 1]) };
        let written = dag_json("dag-pb", &node.encode()).map(|json| String::from_utf8(json).expect("UTF-8"));
        let wanted = format!(
            "{{\"Data\":{{\"/\":{{\"bytes\":\"CAE\"}}}},\
             \"Links\":[{{\"Hash\":{{\"/\":\"{cid}\"}},\"Name\":\"a \\\"b\\\"\",\"Tsize\":7}}]}}"
        );
        assert_eq!(converted(wanted.clone().into(), "dag-json", "dag-pb"), Ok(node.encode()));
        assert_eq!(written, Ok(wanted));
        assert_eq!(dag_json("raw", &Bytes::from_static(b"x")), Ok(b"{\"/\":{\"bytes\":\"eA\"}}".to_vec()));
        assert_eq!(dag_json("dag-cbor", &Bytes::from_static(b"\xa1aa\x01")), Ok(b"{\"a\":1}".to_vec()));
        assert!(dag_json("git-raw", &Bytes::new()).expect_err("not known").contains("output-codec=git-raw"));
    }
}
