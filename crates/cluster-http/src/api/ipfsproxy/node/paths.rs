//! What paths and names lead to: `resolve`, `dag resolve`, `name resolve`, `files stat`, and `routing put` for the
//! records of IPNS names.

use super::blocks::data_of;
use super::files::go_mode;
use super::{Node, Refused, arguments, locate, parts, resolve, root_of};
use crate::api::ipfsproxy::pins;
use crate::api::ipfsproxy::service::{Answer, ProxyRequest};
use crate::server::RequestBody;
use cluster_component::content::ContentKind;
use cluster_types::{Cid, IpfsPath, peer_id};
use dag::pb;
use futures::TryStreamExt;
use serde_json::json;

/// Kubo's number for an event of the kind "value" in a routing query.
const VALUE_EVENT: u8 = 5;

pub(super) async fn dag_resolve(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let (cid, keys) = locate(node, &arguments(request, "ref")?[0]).await?;
    Ok(request.object(&json!({ "Cid": { "/": cid }, "RemPath": keys.join("/") })))
}

pub(super) async fn resolve_path(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let text = arguments(request, "name")?.swap_remove(0);
    let path = pins::path(&text).map_err(Refused::failed)?;
    if path.root().is_none() && !request.flag("recursive", true) {
        return one_step(node, request, &path).await;
    }
    let (cid, keys) = locate(node, &text).await?;
    let namespace = if text.starts_with("/ipld/") { "ipld" } else { "ipfs" };
    Ok(path_answer(request, &format!("/{namespace}/{}", request.cids.text(cid)), &keys.join("/")))
}

pub(super) async fn resolve_name(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    if request.flag("nocache", false) {
        return Err(Refused::unsupported(
            "option nocache is not supported: the embedded IPFS node always uses its cache",
        ));
    }
    let name = arguments(request, "name")?.swap_remove(0);
    let text = if name.starts_with('/') { name } else { format!("/ipns/{name}") };
    let path = pins::path(&text).map_err(Refused::failed)?;
    if path.root().is_none() && !request.flag("recursive", true) {
        return one_step(node, request, &path).await;
    }
    let path = root_of(node, &text).await?;
    Ok(path_answer(request, &format!("/ipfs/{}", request.cids.text(path.root)), &path.names))
}

/// Replaces the name at the beginning of a path by its target, which can be another name.
async fn one_step(node: &Node, request: &ProxyRequest, path: &IpfsPath) -> Result<Answer, Refused> {
    let segments: Vec<&str> = path.segments().collect();
    let target = node.lookup(segments[1].to_owned()).await?;
    Ok(path_answer(request, target.path.as_str().trim_end_matches('/'), &segments[2..].join("/")))
}

fn path_answer(request: &ProxyRequest, base: &str, below: &str) -> Answer {
    request.object(&json!({ "Path": if below.is_empty() { base.to_owned() } else { format!("{base}/{below}") } }))
}

/// Stores the record of an IPNS name at this node.
pub(super) async fn put_record(node: &Node, request: &ProxyRequest, body: RequestBody) -> Result<Answer, Refused> {
    if !request.flag("allow-offline", false) {
        let text =
            "the embedded IPFS node does not publish records: use allow-offline to store the record at this peer";
        return Err(Refused::unsupported(text));
    }
    let key = arguments(request, "key")?.swap_remove(0);
    let name = key.strip_prefix("/ipns/").and_then(|name| peer_id::parse(name).ok());
    let name = name.ok_or_else(|| Refused::wrong(format!("invalid key {key:?}: use /ipns/<name>")))?;
    let part = parts(request, body).await?.try_next().await.map_err(Refused::failed)?;
    let part = part.ok_or_else(|| Refused::wrong("file argument \"value-file\" is required"))?;
    node.put_record(name, data_of(part).await.map_err(Refused::failed)?).await?;
    Ok(request.object(&json!({ "Extra": "", "ID": name.to_string(), "Responses": null, "Type": VALUE_EVENT })))
}

/// `files stat` for immutable paths.
pub(super) async fn stat(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let path = arguments(request, "path")?.swap_remove(0);
    if !path.starts_with("/ipfs/") {
        let text = "files/stat: the embedded IPFS node has no mutable file system: use a path that begins with /ipfs/";
        return Err(Refused::unsupported(text));
    }
    if request.flag("with-local", false) {
        return Err(Refused::unsupported("option with-local is not supported by the embedded IPFS node"));
    }
    let cid = resolve(node, &path).await?;
    let stat = node.stat(&cid).await?;
    let (kind, size) = match &stat.kind {
        ContentKind::File(size) => ("file", *size),
        ContentKind::Directory => ("directory", 0),
        // As in Kubo.
        ContentKind::Symlink(target) => ("file", target.len() as u64),
        ContentKind::Data => return Err(Refused::failed("not unixfs node (proto or raw)")),
    };
    let (links, total) = sizes(node, cid).await?;
    let hash = request.cids.text(cid);
    let mut answer = json!({ "Hash": hash, "Size": size, "CumulativeSize": total, "Blocks": links, "Type": kind });
    if let Some(mode) = go_mode(&stat) {
        answer["Mode"] = format!("{mode:04o}").into();
    }
    if let Some(mtime) = stat.mtime {
        answer["Mtime"] = mtime.unix_secs().into();
        if mtime.subsec_nanos() > 0 {
            answer["MtimeNsecs"] = mtime.subsec_nanos().into();
        }
    }
    Ok(request.object(&answer))
}

/// The number of links in a block, and the size of its whole DAG in bytes.
async fn sizes(node: &Node, cid: Cid) -> Result<(usize, u64), Refused> {
    let block = node.block(&cid).await?;
    let links = match cid.codec() {
        dag::DAG_PB => pb::Node::decode(&block).map_err(|error| Refused::failed(error.to_string()))?.links,
        _ => Vec::new(),
    };
    Ok((links.len(), links.iter().fold(block.len() as u64, |total, link| total.saturating_add(link.tsize))))
}
