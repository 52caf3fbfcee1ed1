//! Routes that read pinned content: downloads, and lists of directories.
//!
//! They read the [`Content`] of the IPFS connector. If that has none, `reader` makes one of the connector's `blocks`.
//! `headers` has the HTTP details of a download.

mod blocks;
mod headers;
mod reader;

use self::reader::BlockReader;
use super::answer::{self, Answer};
use super::pins;
use super::query::{bad_request, first};
use super::service::{ApiRequest, RestApi};
use bytes::Bytes;
use cluster_component::PAGE_MAX;
use cluster_component::content::{Content, ContentEntry, ContentKind, read_exact};
use cluster_component::errors::ConnectorError;
use cluster_component::memory::scaled;
use cluster_component::rpc::{Cluster, IPFSConnector, Rpc, RpcError, RpcErrorKind, Target};
use cluster_http::archive::{self, Limits, PackError};
use cluster_http::server::{Ending, Slots, chunked};
use cluster_types::{Cid, GoDuration, IpfsPath};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, ETAG};
use http::{Response, StatusCode};
use serde::Serialize;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// How long a block can take. It is less than the minute after which reverse proxies usually give up.
const WAIT_MAX: GoDuration = GoDuration::from_secs(50);

/// Users choose the DAG, so its shape must not decide how much memory a download takes. Linux accepts no longer paths, and the
/// block of a directory usually has at most 256 KiB.
const TAR_LIMITS: Limits = Limits { path_bytes: 4_096, open_bytes: 4 << 20 };

/// For how many entries of a directory the root block is read at a time.
const ENTRIES_AT_ONCE: usize = 4;

/// The slots of downloads and lists. Each keeps a few blocks in memory while its client reads.
pub(super) fn slots() -> Slots {
    Slots::new("downloads", scaled(32), Duration::from_secs(10))
}

/// Responds with the bytes of a file, or with a tar file.
pub(super) async fn download(api: &RestApi, path: &str, request: &ApiRequest) -> Result<Answer, Answer> {
    let is_tar = match first(&request.query, "format") {
        "" => false,
        "tar" => true,
        _ => return Err(bad_request("invalid format value: use tar, or leave it out for the bytes of a file")),
    };
    let Opened { reader, copies, name, cid, kind } = open(api, path, request).await?;
    let (mut response, name) = match kind {
        ContentKind::Data => return Err(bad_request(format!("{path} is not a file or a directory"))),
        _ if is_tar => {
            let packed = archive::pack(&reader, name.clone(), cid, TAR_LIMITS).await;
            let packed = packed.inspect_err(|error| copies.note_packing(error)).map_err(|error| tar_refusal(&error))?;
            (cut_on_error(packed.inspect_err(move |error| copies.note_packing(error))), name + ".tar")
        }
        ContentKind::File(size) => (file(reader, copies, cid, size, request).await?, name),
        ContentKind::Directory | ContentKind::Symlink(_) => {
            let kind = type_name(&kind);
            return Err(bad_request(format!("{path} is a {kind}: use format=tar, or `ipfs-cluster-ctl get`")));
        }
    };
    let chosen = first(&request.query, "filename");
    headers::make_attachment(&mut response, if chosen.is_empty() { &name } else { chosen });
    Ok(response)
}

/// Responds with the entries of a directory. Anything else is listed as its only entry.
pub(super) async fn list(api: &RestApi, path: &str, request: &ApiRequest) -> Result<Answer, Answer> {
    let Opened { reader, copies, name, cid, kind } = open(api, path, request).await?;
    let lines = if kind == ContentKind::Directory {
        let entries = Arc::clone(&reader).list(cid).map_ok(|page| stream::iter(page).map(Ok)).try_flatten();
        entries.map_ok(move |entry| describe(Arc::clone(&reader), entry)).try_buffered(ENTRIES_AT_ONCE).boxed()
    } else {
        stream::iter([Ok(Line::new(ContentEntry { name, raw_name: None, cid, size: 0 }, &kind))]).boxed()
    };
    let lines = lines.inspect_err(move |error| copies.note(error));
    let mut pages = lines.ready_chunks(PAGE_MAX).map(Result::<Vec<Line>, ConnectorError>::from_iter).fuse();
    let first = match pages.next().await {
        Some(Err(error)) => return Err(refusal(error)),
        first => first,
    };
    let pages = stream::iter(first).chain(pages).map_err(RpcError::from).boxed();
    Ok(answer::stream(pages, request.takes_trailers, |line: &Line, out| out.extend(answer::line(line))).await)
}

/// The content at the end of a path.
struct Opened {
    reader: Arc<dyn Content>,
    copies: Copies,
    /// The last segment of the path.
    name: String,
    cid: Cid,
    kind: ContentKind,
}

/// The copies of the pin that is read. A Kubo does not notice that it lacks a block of a pin, or sends a damaged one to
/// another daemon.
struct Copies {
    rpc: Rpc,
    root: Cid,
}

impl Copies {
    /// Has the holders check them if this error is that of a block.
    fn note(&self, error: &ConnectorError) {
        use ConnectorError::{Blocked, Forbidden, Invalid, MissingLink};
        if !matches!(error, MissingLink { .. } | Blocked(_) | Invalid(_) | Forbidden(_)) {
            let rpc = self.rpc.clone();
            let root = self.root;
            tokio::spawn(async move { rpc.call::<Cluster::DoubtCopies>(Target::Local, root).await });
        }
    }

    fn note_packing(&self, error: &PackError) {
        if let PackError::Unreadable(_, cause) = error {
            self.note(cause);
        }
    }
}

/// Resolves a path whose root is in the pinset.
async fn open(api: &RestApi, path: &str, request: &ApiRequest) -> Result<Opened, Answer> {
    let path: IpfsPath = path.parse().map_err(|error| bad_request(format!("error parsing path: {error}")))?;
    let root = path.root().ok_or_else(|| bad_request("the path must begin with /ipfs/ and the CID of a pin"))?;
    let pin = api.rpc.call::<Cluster::PinGet>(Target::Local, root).await;
    pins::naming_pinned_form(api, root, pin).await.map_err(|error| answer::failure(&error))?;
    let allowed = api.rpc.call::<IPFSConnector::CheckPath>(Target::Local, path.to_string()).await;
    allowed.map_err(|error| match error.kind {
        RpcErrorKind::Blocked => refusal(ConnectorError::Blocked(error.message)),
        _ => answer::failure(&error),
    })?;
    request
        .admission
        .hold(&api.downloads)
        .await
        .map_err(|busy| answer::refusal(StatusCode::SERVICE_UNAVAILABLE, busy.to_string()))?;
    let reader = content_of(api).await.map_err(|error| answer::failure(&error))?;
    let names: Vec<&str> = path.segments().skip(2).collect();
    let copies = Copies { rpc: api.rpc.clone(), root };
    let failed = |error| {
        copies.note(&error);
        refusal(error)
    };
    let cid = reader.resolve(&root, &names.join("/")).await.map_err(failed)?.cid;
    let kind = kind_of(&*reader, &cid).await.map_err(failed)?;
    Ok(Opened { reader, copies, name: path.segments().last().unwrap_or_default().to_owned(), cid, kind })
}

/// The content of the IPFS connector, for one request.
async fn content_of(api: &RestApi) -> Result<Arc<dyn Content>, RpcError> {
    Ok(match api.rpc.call::<IPFSConnector::Content>(Target::Local, ()).await? {
        Some(own) => own.within(WAIT_MAX),
        None => Arc::new(BlockReader::new(api.rpc.clone(), WAIT_MAX)),
    })
}

/// A block that is not a valid file or directory counts as data.
async fn kind_of(reader: &dyn Content, cid: &Cid) -> Result<ContentKind, ConnectorError> {
    match reader.kind(cid).await {
        Ok(ContentKind::File(size)) if i64::try_from(size).is_err() => Ok(ContentKind::Data),
        Err(ConnectorError::Invalid(_)) => Ok(ContentKind::Data),
        kind => kind,
    }
}

async fn file(
    reader: Arc<dyn Content>,
    copies: Copies,
    cid: Cid,
    size: u64,
    request: &ApiRequest,
) -> Result<Answer, Answer> {
    let tag = format!("\"{cid}\"");
    let part = headers::range(&request.headers, &tag, size);
    if part.as_ref().is_some_and(|part| part.is_empty()) {
        let text = format!("the range is outside the file, which has {size} bytes");
        let mut refusal = answer::error(StatusCode::RANGE_NOT_SATISFIABLE, text);
        headers::set(&mut refusal, CONTENT_RANGE, &format!("bytes */{size}"));
        return Err(refusal);
    }
    let range = part.clone().unwrap_or(0..size);
    let mut bytes = read_exact(reader, cid, range.clone()).inspect_err(move |error| copies.note(error)).fuse();
    // An error before the first byte gets a status and a message.
    let head = bytes.try_next().await.map_err(refusal)?;
    let mut response = cut_on_error(stream::iter(head.map(Ok)).chain(bytes));
    headers::set(&mut response, CONTENT_LENGTH, &(range.end - range.start).to_string());
    headers::set(&mut response, ACCEPT_RANGES, "bytes");
    headers::set(&mut response, ETAG, &tag);
    if part.is_some() {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        headers::set(&mut response, CONTENT_RANGE, &format!("bytes {}-{}/{size}", range.start, range.end - 1));
    }
    Ok(response)
}

/// An error cuts the connection, and is never a trailer: browsers accept trailers, but ignore them.
fn cut_on_error<E: Display>(bytes: impl Stream<Item = Result<Bytes, E>> + Send + 'static) -> Answer {
    let bytes = bytes.map_err(|error| error.to_string());
    Response::new(chunked(bytes, Ending { takes_trailers: false, empty_trailer: false, last_line: None }))
}

fn refusal(error: ConnectorError) -> Answer {
    match error {
        ConnectorError::MissingLink { .. } => answer::error(StatusCode::NOT_FOUND, error.to_string()),
        ConnectorError::Blocked(text) => answer::error(StatusCode::GONE, text),
        ConnectorError::Invalid(text) | ConnectorError::Forbidden(text) => bad_request(text),
        _ => unreadable(&error, &error),
    }
}

fn tar_refusal(error: &PackError) -> Answer {
    match error {
        _ if error.is_blocked() => answer::error(StatusCode::GONE, error.to_string()),
        PackError::Unreadable(_, cause) => unreadable(error, cause),
        _ => answer::refusal(StatusCode::BAD_GATEWAY, error.to_string()),
    }
}

fn unreadable(error: &dyn Display, cause: &ConnectorError) -> Answer {
    let is_late = matches!(cause, ConnectorError::Stalled(_));
    let status = if is_late { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::BAD_GATEWAY };
    answer::refusal(status, with_advice(error, cause))
}

/// Adds what to do, if the cause is a block that could not be fetched.
fn with_advice(error: &dyn Display, cause: &ConnectorError) -> String {
    match cause {
        ConnectorError::Stalled(_) | ConnectorError::Unavailable(_) | ConnectorError::NotFound(_) => {
            format!("{error} (check the pin with `ipfs-cluster-ctl explain`)")
        }
        _ => error.to_string(),
    }
}

/// A line of a list.
#[derive(Serialize)]
struct Line {
    name: String,
    cid: Cid,
    r#type: &'static str,
    /// The bytes of a file. For other types, the bytes of all blocks, as the directory declares them.
    size: u64,
}

impl Line {
    fn new(ContentEntry { name, cid, size, .. }: ContentEntry, kind: &ContentKind) -> Self {
        Self { name, cid, r#type: type_name(kind), size: if let ContentKind::File(size) = kind { *size } else { size } }
    }
}

async fn describe(reader: Arc<dyn Content>, entry: ContentEntry) -> Result<Line, ConnectorError> {
    // The link to a raw block has its size, so the block is not fetched.
    let is_known = entry.cid.codec() == dag::RAW && entry.size > 0;
    let kind = if is_known { ContentKind::File(entry.size) } else { kind_of(&*reader, &entry.cid).await? };
    Ok(Line::new(entry, &kind))
}

fn type_name(kind: &ContentKind) -> &'static str {
    match kind {
        ContentKind::File(_) => "file",
        ContentKind::Directory => "directory",
        ContentKind::Symlink(_) => "symlink",
        ContentKind::Data => "data",
    }
}
