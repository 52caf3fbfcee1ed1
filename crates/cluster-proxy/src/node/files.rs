//! `cat` and `ls`: files and directories.

use super::{Node, Refused, arguments, as_bytes, as_lines, line, number, resolve};
use crate::options::CidFormat;
use crate::request::{Answer, ProxyRequest};
use bytes::Bytes;
use cluster_component::allowance::Allowance;
use cluster_component::content::{ContentBytes, ContentEntry, ContentKind, ContentStat};
use cluster_component::errors::ConnectorError;
use cluster_types::{Cid, Timestamp};
use dag::pb;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use serde::Serialize;
use std::sync::Arc;

/// For how many entries the kind is looked up at a time.
const LOOKUPS: usize = 16;

/// The kinds of entries, as numbers of UnixFS.
const UNKNOWN: i32 = 0;
const DIRECTORY: i32 = 1;
const FILE: i32 = 2;
const SYMLINK: i32 = 4;

/// Responds with the content of files, one after the other.
pub(super) async fn cat(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let mut skip = number(request, "offset")?.unwrap_or(0);
    let mut left = number(request, "length")?.unwrap_or(u64::MAX);
    let (mut pieces, mut length): (Vec<ContentBytes>, u64) = (Vec::new(), 0);
    for text in arguments(request, "ipfs-path")? {
        let cid = resolve(node, &text).await?;
        let (size, target) = match node.kind(&cid).await? {
            ContentKind::File(size) => (size, None),
            // As in Kubo: the content of a symbolic link is its target.
            ContentKind::Symlink(target) => (target.len() as u64, Some(target)),
            ContentKind::Directory => return Err(Refused::failed("this dag node is a directory")),
            ContentKind::Data => return Err(Refused::failed(format!("{cid} is not a file"))),
        };
        let start = skip.min(size);
        let end = start.saturating_add(left).min(size);
        skip -= start;
        left -= end - start;
        length += end - start;
        match target {
            Some(target) => pieces.push(stream::iter([Ok(target.slice(start as usize..end as usize))]).boxed()),
            None if start < end => pieces.push(Arc::clone(node).read(cid, start..end)),
            None => {}
        }
    }
    let bytes = stream::iter(pieces).flatten().map_err(|error| error.to_string());
    as_bytes(request, bytes.boxed(), length, "text/plain").await
}

/// An entry of `ls`.
#[derive(Debug, Serialize, PartialEq, Eq)]
struct Link {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Hash")]
    cid: String,
    #[serde(rename = "Size")]
    size: u64,
    #[serde(rename = "Type")]
    kind: i32,
    #[serde(rename = "Target")]
    target: String,
    #[serde(rename = "Mode", skip_serializing_if = "Option::is_none")]
    mode: Option<u32>,
    #[serde(rename = "ModTime", skip_serializing_if = "Option::is_none")]
    mtime: Option<Timestamp>,
}

/// What `ls` reports about each entry.
#[derive(Clone, Copy)]
struct Look {
    /// Whether the root block of each entry is read, for its kind and its size.
    resolves: bool,
    cids: CidFormat,
}

#[derive(Serialize)]
struct Listed<'a> {
    #[serde(rename = "Hash")]
    path: &'a str,
    #[serde(rename = "Links")]
    links: &'a [Link],
}

#[derive(Serialize)]
struct Listing<'a> {
    #[serde(rename = "Objects")]
    objects: Vec<Listed<'a>>,
}

type Links = BoxStream<'static, Result<Vec<Link>, String>>;

/// Lists directories. With `stream`, there is one object for each entry. Otherwise there is a single object with all
/// entries, sorted by name.
pub(super) async fn list(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let look = Look { resolves: request.flag("resolve-type", true) || request.flag("size", true), cids: request.cids };
    let in_pieces = request.flag("stream", false);
    let mut listings = Vec::new();
    for path in arguments(request, "ipfs-path")? {
        let cid = resolve(node, &path).await?;
        listings.push((path, links(node, cid, look).await?));
    }
    if in_pieces {
        let all = stream::iter(listings).flat_map(|(path, links)| links.map_ok(move |page| one_by_one(&path, &page)));
        return as_lines(request, all.boxed()).await;
    }
    let (mut whole, mut memory) = (Vec::new(), Allowance::default());
    for (path, mut pages) in listings {
        let mut links: Vec<Link> = Vec::new();
        while let Some(page) = pages.next().await.transpose().map_err(Refused::failed)? {
            // An entry takes 160 bytes plus its name and target: its CID, its numbers, and the names of its fields.
            // It is in memory as a value and as text.
            if !memory.try_take(page.iter().map(|link| 2 * (link.name.len() + link.target.len() + 160)).sum()) {
                return Err(Refused::failed("the list is too long to buffer: use stream=true"));
            }
            links.extend(page);
        }
        links.sort_by(|a, b| a.name.cmp(&b.name));
        whole.push((path, links));
    }
    let objects = whole.iter().map(|(path, links)| Listed { path, links }).collect();
    Ok(request.large_object(&Listing { objects }))
}

fn one_by_one(path: &str, links: &[Link]) -> Bytes {
    let object = |link| line(&Listing { objects: vec![Listed { path, links: std::slice::from_ref(link) }] });
    links.iter().flat_map(object).collect()
}

/// Returns the entries of a directory. For a file, it returns its parts, as Kubo does.
async fn links(node: &Node, cid: Cid, look: Look) -> Result<Links, Refused> {
    if node.kind(&cid).await? != ContentKind::Directory {
        let parts = match cid.codec() {
            dag::DAG_PB => {
                pb::Node::decode_for_reading(&node.block(&cid).await?).map_err(|e| Refused::failed(e.to_string()))?
            }
            _ => pb::Node::default(),
        };
        let entry =
            |link: pb::Link| ContentEntry { name: link.name, raw_name: None, cid: Cid(link.cid), size: link.tsize };
        let parts = looked_up(Arc::clone(node), parts.links.into_iter().map(entry).collect(), look).await;
        return Ok(stream::iter([Ok(parts.map_err(Refused::failed)?)]).boxed());
    }
    let (pages, node) = (Arc::clone(node).list(cid), Arc::clone(node));
    Ok(pages.map_err(|e| e.to_string()).and_then(move |page| looked_up(Arc::clone(&node), page, look)).boxed())
}

async fn looked_up(node: Node, entries: Vec<ContentEntry>, look: Look) -> Result<Vec<Link>, String> {
    let links = stream::iter(entries).map(|entry| link(&node, entry, look));
    links.buffered(LOOKUPS).try_collect().await
}

async fn link(node: &Node, entry: ContentEntry, look: Look) -> Result<Link, String> {
    let ContentEntry { name, cid, size, .. } = entry;
    let stat = match (look.resolves, cid.codec()) {
        (false, _) => None,
        (true, dag::RAW) => Some(ContentStat { kind: ContentKind::File(size), mode: None, mtime: None }),
        (true, _) => match node.stat(&cid).await {
            Err(ConnectorError::Blocked(_)) => None,
            stat => Some(stat.map_err(|error| format!("{name}: {error}"))?),
        },
    };
    let (mode, mtime) = stat.as_ref().map_or((None, None), |stat| (stat.mode.and(go_mode(stat)), stat.mtime));
    let (kind, size, target) = match stat.map(|stat| stat.kind) {
        None => (UNKNOWN, 0, String::new()),
        Some(ContentKind::File(size)) => (FILE, size, String::new()),
        Some(ContentKind::Directory) => (DIRECTORY, 0, String::new()),
        Some(ContentKind::Symlink(target)) => {
            (SYMLINK, target.len() as u64, String::from_utf8_lossy(&target).into_owned())
        }
        Some(ContentKind::Data) => (UNKNOWN, size, String::new()),
    };
    Ok(Link { name, cid: look.cids.text(cid), size, kind, target, mode, mtime })
}

/// The mode as Go writes it: with the kind, and with the setuid, setgid and sticky bits in other places.
pub(super) fn go_mode(stat: &ContentStat) -> Option<u32> {
    let (kind, mode) = match stat.kind {
        ContentKind::Directory => (1 << 31, stat.mode?),
        ContentKind::Symlink(_) => (1 << 27, stat.mode.unwrap_or(0o777)),
        _ => (0, stat.mode?),
    };
    Some(kind | (mode & 0o777) | ((mode & 0o6000) << 12) | ((mode & 0o1000) << 11))
}
