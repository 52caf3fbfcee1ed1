//! What paths and names lead to: `resolve`, `dag resolve`, `name resolve` and `files stat`.

use super::files::go_mode;
use super::{Node, Refused, arguments, duration, interfaces, locate, mfs, number};
use crate::pins;
use crate::request::{Answer, ProxyRequest};
use cluster_component::content::{ContentKind, RootedPath, rooted};
use cluster_component::ipfs_node::NameSearch;
use cluster_types::{Cid, IpfsPath};
use dag::links::Walk;
use dag::pb;
use serde_json::json;
use std::time::Duration;

pub(super) async fn dag_resolve(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let (cid, keys) = locate(node, &arguments(request, "ref")?[0]).await?;
    Ok(request.object(
        &json!({ "Cid": { "/": cid }, "RemPath": keys.iter().map(|key| format!("/{key}")).collect::<String>() }),
    ))
}

pub(super) async fn resolve_path(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let text = arguments(request, "name")?.swap_remove(0);
    let path = pins::path(&text).map_err(Refused::failed)?;
    if path.root().is_none() && !request.flag("recursive", true) {
        return one_step(node, request, &path).await;
    }
    let path = root_within(node, &path, search(request)?).await?;
    let (cid, keys) = node.locate(&path.root, &path.names).await?;
    let namespace = if text.starts_with("/ipld/") { "ipld" } else { "ipfs" };
    Ok(path_answer(request, &format!("/{namespace}/{}", request.cids.text(cid)), &keys.join("/")))
}

pub(super) async fn resolve_name(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let name = match request.arguments().into_iter().next() {
        Some(name) => name,
        None => interfaces(node)?.keys().await?.first().map(|(_, own)| own.to_string()).unwrap_or_default(),
    };
    let text = if name.starts_with('/') { name } else { format!("/ipns/{name}") };
    let path = pins::path(&text).map_err(Refused::failed)?;
    if request.flag("nocache", false) {
        interfaces(node)?.expire(path.segments().nth(1).unwrap_or_default());
    }
    if path.root().is_none() && !request.flag("recursive", true) {
        return one_step(node, request, &path).await;
    }
    let path = root_within(node, &path, search(request)?).await?;
    Ok(path_answer(request, &format!("/ipfs/{}", request.cids.text(path.root)), &path.names))
}

/// Reads the limits of a search in the DHT. As in Kubo, 0 means that there is none.
fn search(request: &ProxyRequest) -> Result<NameSearch, Refused> {
    let records = number(request, "dht-record-count")?.map(|records| if records == 0 { u64::MAX } else { records });
    let time = duration(request, "dht-timeout")?.map(|time| if time.is_zero() { Duration::MAX } else { time });
    Ok(NameSearch { records, time })
}

/// Resolves the name at the beginning of a path, if it has one, within these limits.
async fn root_within(node: &Node, path: &IpfsPath, search: NameSearch) -> Result<RootedPath, Refused> {
    let keys = interfaces(node)?;
    node.check_allowed(path)?;
    Ok(rooted(path, |name| keys.lookup_within(name, search)).await?)
}

/// Replaces the name at the beginning of a path by its target, which can be another name.
async fn one_step(node: &Node, request: &ProxyRequest, path: &IpfsPath) -> Result<Answer, Refused> {
    let segments: Vec<&str> = path.segments().collect();
    let target = interfaces(node)?.lookup_within(segments[1].to_owned(), search(request)?).await?;
    Ok(path_answer(request, target.path.as_str().trim_end_matches('/'), &segments[2..].join("/")))
}

fn path_answer(request: &ProxyRequest, base: &str, below: &str) -> Answer {
    request.object(&json!({ "Path": if below.is_empty() { base.to_owned() } else { format!("{base}/{below}") } }))
}

pub(super) async fn stat(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let cid = mfs::find(node, &arguments(request, "path")?[0]).await?;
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
    if request.flag("with-local", false) {
        let here = super::sizes::measure(node, Walk::new(*cid), false, |_| ()).await?;
        (answer["WithLocality"], answer["Local"], answer["SizeLocal"]) =
            (true.into(), here.is_complete.into(), if here.is_complete { total } else { here.bytes }.into());
    }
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
pub(super) async fn sizes(node: &Node, cid: Cid) -> Result<(usize, u64), Refused> {
    let block = node.block(&cid).await?;
    let links = match cid.codec() {
        dag::DAG_PB => pb::Node::decode_for_reading(&block).map_err(|error| Refused::failed(error.to_string()))?.links,
        _ => Vec::new(),
    };
    Ok((links.len(), links.iter().fold(block.len() as u64, |total, link| total.saturating_add(link.tsize))))
}
