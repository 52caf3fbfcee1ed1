//! `files`: the mutable file system (MFS). Every change is durable at once, so the option `flush` has no effect.

use super::{
    Node, Refused, arguments, as_bytes, as_lines, done, exactly, first_part, interfaces, line, number, resolve,
};
use crate::request::{Answer, ProxyRequest};
use cluster_component::allowance::Allowance;
use cluster_component::component::PartKind;
use cluster_component::content::{ContentKind, is_missing_link};
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{CidForm, Edit, FileAttributes, FileWrite, no_such_file};
use cluster_http::server::RequestBody;
use cluster_types::{Cid, Timestamp};
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use std::future::ready;
use std::sync::Arc;
use std::time::SystemTime;

/// The bytes of an entry of `ls` in memory, in addition to its name.
const ENTRY_BYTES: usize = 500;

/// Returns the CID at a path of the file system, or at one that begins with `/ipfs/`, `ipfs:` or `ipns:`.
pub(super) async fn find(node: &Node, text: &str) -> Result<Cid, Refused> {
    if ["/ipfs/", "ipfs:", "ipns:"].iter().any(|start| text.starts_with(start)) {
        return resolve(node, text).await;
    }
    let (path, root) = (names(text)?.join("/"), interfaces(node)?.root().await?);
    match node.resolve(&root, &path).await {
        Err(error) if is_missing_link(&error) => Err(no_such_file().into()),
        found => Ok(found?.cid),
    }
}

pub(super) async fn list(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let path = request.arguments().into_iter().next().unwrap_or_else(|| "/".into());
    let (cid, mut entries, mut memory) = (find(node, &path).await?, Vec::new(), Allowance::default());
    if node.kind(&cid).await? == ContentKind::Directory {
        let mut pages = Arc::clone(node).list(cid);
        while let Some(page) = pages.try_next().await? {
            if !memory.try_take(page.iter().map(|entry| 2 * (entry.name.len() + ENTRY_BYTES)).sum()) {
                return Err(Refused::failed(format!("the list is too long to buffer: use `ls --stream {cid}`")));
            }
            entries.extend(page.into_iter().map(|entry| (entry.name, entry.cid)));
        }
    } else {
        entries.push((names(&path)?.pop().unwrap_or_default(), cid));
    }
    let mut listed: Vec<Value> = Vec::new();
    for (name, cid) in entries {
        let (is_directory, size, hash) = match request.flag("long", false) {
            false => (false, 0, String::new()),
            true => match node.kind(&cid).await? {
                ContentKind::File(size) => (false, size, request.cids.text(cid)),
                kind => (kind == ContentKind::Directory, 0, request.cids.text(cid)),
            },
        };
        listed.push(json!({ "Name": name, "Type": u8::from(is_directory), "Size": size, "Hash": hash }));
    }
    Ok(request.large_object(&json!({ "Entries": Some(listed).filter(|listed| !listed.is_empty()) })))
}

pub(super) async fn read(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let [path] = exactly(request, ["path"])?;
    let (offset, count) = (number(request, "offset")?.unwrap_or(0), number(request, "count")?.unwrap_or(u64::MAX));
    let cid = find(node, &path).await.map_err(|Refused(status, text)| Refused(status, format!("{path}: {text}")))?;
    let ContentKind::File(size) = node.kind(&cid).await? else {
        return Err(Refused::failed(format!("{path} was not a file")));
    };
    if offset > size {
        return Err(Refused::failed(format!("offset was past end of file ({offset} > {size})")));
    }
    let end = offset.saturating_add(count).min(size);
    as_bytes(
        request,
        Arc::clone(node).read(cid, offset..end).map_err(|error| error.to_string()).boxed(),
        end - offset,
        "text/plain",
    )
    .await
}

pub(super) async fn write(node: &Node, request: &ProxyRequest, body: RequestBody) -> Result<Answer, Refused> {
    let ([path], left) = (exactly(request, ["path"])?, number(request, "count")?.unwrap_or(u64::MAX));
    let write = FileWrite {
        offset: number(request, "offset")?.unwrap_or(0),
        create: request.flag("create", false),
        parents: request.flag("parents", false),
        truncate: request.flag("truncate", false),
        raw_leaves: (!request.value("raw-leaves").is_empty()).then(|| request.flag("raw-leaves", false)),
        form: form(request)?,
        attributes: attributes(request)?,
    };
    let PartKind::File(data) = first_part(request, body, "data").await?.kind else {
        return Err(Refused::wrong("the data is not a file"));
    };
    let data = data.map_err(|error| ConnectorError::Invalid(error.to_string())).scan(left, |left, mut piece| {
        if let Ok(piece) = &mut piece {
            piece.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= piece.len() as u64;
        }
        ready(Some(piece))
    });
    interfaces(node)?.write(names(&path)?, write, data.boxed()).await?;
    Ok(done(request))
}

pub(super) async fn copy(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let [from, to] = exactly(request, ["source", "dest"])?;
    let (mut path, _lease) = (names(&to)?, node.lease());
    let failed = |doing: String| move |Refused(status, text)| Refused(status, format!("cp: cannot {doing}: {text}"));
    let cid = find(node, &from).await.map_err(failed(format!("get node from path {from}")))?;
    if to.ends_with('/') {
        path.extend(names(&format!("/{}", from.split_once("://").map_or(&from[..], |(_, rest)| rest)))?.pop());
    }
    let link = Edit::Link { cid, parents: request.flag("parents", false), force: request.flag("force", false) };
    interfaces(node)?
        .edit(path, link)
        .await
        .map_err(Refused::from)
        .map_err(failed(format!("put node in path {to}")))?;
    Ok(done(request))
}

/// Links content at a path that does not exist yet.
pub(crate) async fn link(node: &Node, cid: Cid, path: &str) -> Result<(), String> {
    let link =
        async { Ok(interfaces(node)?.edit(names(path)?, Edit::Link { cid, parents: false, force: false }).await?) };
    link.await.map_err(|Refused(_, text)| text)
}

/// As in Kubo: every path is tried, and the response has a line for each failure. Clients that would miss the error in
/// the trailer get the failures with a status.
pub(super) async fn remove(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let (force, mut failures) = (request.flag("force", false), Vec::new());
    let recursive = force || request.flag("recursive", false);
    for path in arguments(request, "path")? {
        match interfaces(node)?.edit(names(&path)?, Edit::Remove { recursive }).await {
            Err(error) if !(force && error == no_such_file()) => failures.push(format!("{path}: {error}")),
            _ => {}
        }
    }
    match (failures.is_empty(), request.takes_trailers()) {
        (true, _) => Ok(done(request)),
        (false, false) => Err(Refused::failed(failures.join("; "))),
        (false, true) => {
            let lines = failures.into_iter().map(|failure| Ok(line(&failure).into()));
            as_lines(request, futures::stream::iter(lines.chain([Err("can't remove some files".into())])).boxed()).await
        }
    }
}

pub(super) async fn flush(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let cid = find(node, request.arguments().first().map_or("/", String::as_str)).await?;
    Ok(request.object(&json!({ "Cid": request.cids.text(cid) })))
}

/// The commands that are one change of one path.
pub(super) async fn edit(node: &Node, command: &str, request: &ProxyRequest) -> Result<Answer, Refused> {
    let (path, edit) = match command {
        "files/mkdir" => {
            let ([path], parents) = (exactly(request, ["path"])?, request.flag("parents", false));
            (path, Edit::MakeDirectory { parents, form: form(request)?, attributes: attributes(request)? })
        }
        "files/mv" => {
            let [from, to] = exactly(request, ["source", "dest"])?;
            let name = names(&from)?.pop().filter(|_| to.ends_with('/'));
            (from, Edit::Move { to: names(&to)?.into_iter().chain(name).collect() })
        }
        "files/chmod" => {
            let [mode, path] = exactly(request, ["mode", "path"])?;
            (path, Edit::SetAttributes(FileAttributes { mode: Some(octal(&mode)?), mtime: None }))
        }
        "files/touch" => {
            let ([path], now) = (exactly(request, ["path"])?, SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
            let mtime = attributes(request)?.mtime.unwrap_or(Timestamp::from_unix(0, 0).saturating_add(now));
            (path, Edit::SetAttributes(FileAttributes { mode: None, mtime: Some(mtime) }))
        }
        _ => (request.arguments().into_iter().next().unwrap_or_else(|| "/".into()), Edit::SetForm(form(request)?)),
    };
    interfaces(node)?.edit(names(&path)?, edit).await?;
    Ok(done(request))
}

/// The names of a path, without `.` and `..`.
fn names(path: &str) -> Result<Vec<String>, Refused> {
    let below = path.strip_prefix('/').ok_or_else(|| Refused::failed("paths must start with a leading slash"))?;
    let mut names = Vec::new();
    for name in below.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name.to_owned()),
        }
    }
    Ok(names)
}

fn form(request: &ProxyRequest) -> Result<CidForm, Refused> {
    let version_1 = match number(request, "cid-version")? {
        Some(version @ 2..) => return Err(Refused::wrong(format!("unknown CID version: {version}"))),
        version => version.map(|version| version == 1),
    };
    Ok(CidForm { version_1, hash: Some(request.value("hash").to_owned()).filter(|hash| !hash.is_empty()) })
}

fn attributes(request: &ProxyRequest) -> Result<FileAttributes, Refused> {
    let nanos = number(request, "mtime-nsecs")?.and_then(|nanos| u32::try_from(nanos).ok()).unwrap_or(0);
    let seconds =
        number(request, "mtime")?.and_then(|seconds| i64::try_from(seconds).ok()).filter(|seconds| *seconds != 0);
    let mode = Some(request.value("mode")).filter(|mode| !mode.is_empty()).map(octal).transpose()?;
    Ok(FileAttributes { mode, mtime: seconds.map(|seconds| Timestamp::from_unix(seconds, nanos.min(999_999_999))) })
}

fn octal(mode: &str) -> Result<u32, Refused> {
    u32::from_str_radix(mode, 8)
        .map_err(|_| Refused::wrong(format!("invalid mode {mode:?}: use a number such as 0644")))
}
