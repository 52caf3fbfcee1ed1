//! `add`: files go to the cluster, and the response has Kubo's form.

use super::access::Access;
use super::options::CidFormat;
use super::request::{Answer, ProxyRequest};
use super::service::{Backend, Proxy};
use super::wording::Wording;
use super::{delegate, import, node, outlast};
use cluster_component::component::{Adder, Part, PartKind};
use cluster_component::errors::ClusterError;
use cluster_http::server::RequestBody;
use cluster_http::upload::answer as upload;
use cluster_http::upload::multipart;
use cluster_types::{AddParams, Added, Cid, Timestamp, pin_query};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::header::{CACHE_CONTROL, CONNECTION};
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;

type Parts = BoxStream<'static, Result<Part, ClusterError>>;
type Lines = BoxStream<'static, Result<Added, ClusterError>>;

/// Adds content to the cluster, with those options of Kubo's `add` that make sense in a cluster.
pub(super) async fn add(proxy: &Proxy, mut request: ProxyRequest, body: RequestBody) -> Answer {
    let params = match (&proxy.backend, params(proxy, &request)) {
        (Backend::Daemon(daemon), Ok(params)) if delegate::is_needed(&params) && proxy.rpc.tenant().is_none() => {
            return delegate::add(&proxy.rpc, &daemon.0, &request, params, body).await;
        }
        (_, params) => params,
    };
    let adder = adder(proxy, &mut request, params).await;
    let (adder, (boundary, params, copy)) =
        match adder.and_then(|(adder, params)| Ok((adder, read(proxy, &request, params)?))) {
            Ok(read) => read,
            Err(text) => return request.error(StatusCode::INTERNAL_SERVER_ERROR, text),
        };
    if let Err(busy) = body.admission().begin_body().await {
        return request.error(StatusCode::SERVICE_UNAVAILABLE, busy.to_string());
    }
    let turn = match adder.turn().await {
        Ok(turn) => turn,
        Err(busy) => return upload::later(request.error(StatusCode::SERVICE_UNAVAILABLE, busy.to_string())),
    };
    let (streamed, entries) = (params.stream_channels, Entries::new(&request, &params));
    let parts = entries.watch(multipart::parts(multipart::begun(body, &request.parts.headers).await, boundary));
    let adder = cluster_http::upload::sized(adder, &request.parts.headers);
    let added = match copy {
        Some(copy) => copy.after(adder.add(turn, params, parts)),
        None if request.flag("only-hash", false) => adder.hash(turn, params, parts),
        None => adder.add(turn, params, parts),
    };
    let added = outlast::stream(added.map_ok(move |added| stream::iter(entries.lines(added)).map(Ok)).try_flatten());
    let added = request.until_timeout(added, ClusterError::NotReady);
    let failure = |failed: ClusterError| request.error(StatusCode::INTERNAL_SERVER_ERROR, failed.to_string());
    let mut response = if streamed {
        upload::as_lines(added, request.ending(), |line| [line, b"\n".to_vec()].concat(), failure).await
    } else {
        upload::as_array(added, |line| line, failure).await
    };
    let headers = response.headers_mut();
    headers.extend(request.headers);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The parameters of an add, or why they are invalid.
type Params = Result<AddParams, String>;

fn params(proxy: &Proxy, request: &ProxyRequest) -> Params {
    let params = pin_query::kubo_add_params_from_query(&request.query, proxy.clock.now().wall);
    params.map_err(|wrong| format!("error parsing options:{wrong}"))
}

/// Returns the adder for a request, and its parameters: the `given` ones, with the daemon's defaults if that sets them.
async fn adder(proxy: &Proxy, request: &mut ProxyRequest, given: Params) -> Result<(Arc<dyn Adder>, Params), String> {
    let (Backend::Daemon(daemon), true) = (&proxy.backend, proxy.imports_as_daemon) else {
        return Ok((Arc::clone(&proxy.adder), given));
    };
    let section = import::section(&daemon.0, &request.parts.headers).await;
    let sharding = section.and_then(|section| import::apply(&section, &mut request.query));
    let sharding =
        sharding.map_err(|error| format!("cannot read Import in the IPFS daemon's configuration: {error}"))?;
    Ok((proxy.adder.with_sharding(sharding).unwrap_or_else(|| Arc::clone(&proxy.adder)), params(proxy, request)))
}

/// Reads the boundary of the form and the options. Options that contradict each other are refused, as by Kubo.
fn read(proxy: &Proxy, request: &ProxyRequest, params: Params) -> Result<(String, AddParams, Option<ToFiles>), String> {
    let boundary = multipart::boundary(&request.parts.headers);
    let boundary = boundary.map_err(|wrong| format!("error reading request: {}", wrong.0))?;
    let params = params?;
    request.wording.check_hash(&params)?;
    let only_hash = request.flag("only-hash", false);
    if (params.no_pin || only_hash) && !request.value("pin-name").is_empty() {
        return Err("pin-name option requires pin to be set".into());
    }
    if request.query.iter().all(|(name, _)| name != "to-files") {
        return Ok((boundary, params, None));
    }
    let others = [("only-hash", only_hash), ("wrap-with-directory", params.wrap), ("shard", params.shard)];
    if let Some((other, _)) = others.into_iter().find(|(_, is_set)| *is_set) {
        return Err(format!("{other} and to-files options are not compatible"));
    }
    let path = Some(request.value("to-files")).filter(|path| !path.is_empty()).unwrap_or("/").to_owned();
    if !path.starts_with('/') {
        return Err("to-files: paths must start with a leading slash".into());
    }
    Ok((boundary, params, Some(ToFiles { owner: Access::new(&proxy.backend, request), path })))
}

/// A line in the response to Kubo's `add`.
#[derive(Serialize, Default)]
struct Line {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Hash", skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
    #[serde(rename = "Bytes", skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    #[serde(rename = "Size", skip_serializing_if = "Option::is_none")]
    size: Option<String>,
    #[serde(rename = "Mode", skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    #[serde(rename = "Mtime", skip_serializing_if = "Option::is_none")]
    mtime: Option<i64>,
    #[serde(rename = "MtimeNsecs", skip_serializing_if = "Option::is_none")]
    mtime_nanos: Option<u32>,
}

/// Translates the lines of the adder into those of Kubo, which also depend on what was uploaded.
#[derive(Clone)]
struct Entries {
    open: Arc<Mutex<Open>>,
    cids: CidFormat,
    wraps: bool,
    shows_progress: bool,
    /// Whether files get no line with their CID.
    is_silent: bool,
    /// Whether a file that is a root gets its line anyway, as from the reference.
    shows_roots: bool,
}

/// The entries that the adder has taken, and whose last line has not come yet. Its queue of lines limits their number.
#[derive(Default)]
struct Open {
    /// The paths of files and symbolic links, each with whether a line of progress is due for it.
    files: VecDeque<(String, bool)>,
    /// The entries at the top level.
    roots: VecDeque<Root>,
}

/// As in Kubo, each line has the mode and the modification time that came with its root, whether they are stored or
/// not.
struct Root {
    name: String,
    mode: Option<u32>,
    mtime: Option<Timestamp>,
}

impl Entries {
    fn new(request: &ProxyRequest, params: &AddParams) -> Self {
        let is_silent = request.flag("silent", false);
        Self {
            open: Arc::default(),
            cids: request.cids,
            wraps: params.wrap,
            shows_progress: params.progress,
            is_silent,
            shows_roots: request.wording == Wording::Reference,
        }
    }

    fn watch(&self, parts: Parts) -> Parts {
        let (mut this, mut last) = (self.clone(), None::<String>);
        let note = move |part: &Part| {
            let (mut open, is_directory) = (this.open.lock(), matches!(part.kind, PartKind::Directory));
            if !is_directory {
                let has_progress = this.shows_progress && matches!(part.kind, PartKind::File(_));
                open.files.push_back((part.path.clone(), has_progress));
            }
            let name = part.path.split('/').next().unwrap_or("");
            let is_top = name == part.path;
            if !this.wraps && (last.as_deref() != Some(name) || (is_top && !is_directory)) {
                let (mode, mtime) = if is_top { (part.mode, part.mtime) } else { (None, None) };
                open.roots.push_back(Root { name: name.to_owned(), mode, mtime });
                last = Some(name.to_owned());
            }
            // A directory without a name contains all other entries.
            this.wraps |= is_directory && part.path.is_empty();
        };
        parts.inspect_ok(note).boxed()
    }

    /// As in Kubo: progress has the whole path of its file, an empty file has progress too, and a file without a name
    /// has its CID.
    fn lines(&self, added: Added) -> Vec<Vec<u8>> {
        let mut open = self.open.lock();
        let line =
            |name: &str| Line { name: name.to_owned(), ..open.roots.front().map(Root::line).unwrap_or_default() };
        let hash = added.cid.map(|cid| self.cids.text(cid));
        let (bytes, size) =
            ((added.bytes > 0).then_some(added.bytes), (added.size > 0).then(|| added.size.to_string()));
        let (mut own, before) = (Line { hash: hash.clone(), bytes, size, ..line(&added.name) }, line(&added.name));
        let (mut has_own, mut has_before) = (true, false);
        let is_root = hash.is_some() && open.roots.front().is_some_and(|root| root.name == added.name);
        if is_root {
            open.roots.pop_front();
        }
        match (hash, open.files.front_mut()) {
            (None, Some((path, is_due))) => (own.name, *is_due) = (path.clone(), false),
            (Some(hash), Some((path, is_due))) if *path == added.name => {
                (has_own, has_before) = (!self.is_silent || is_root && self.shows_roots, *is_due);
                open.files.pop_front();
                if own.name.is_empty() {
                    own.name = hash;
                }
            }
            _ => {}
        }
        let lines = [has_before.then_some(before), has_own.then_some(own)];
        lines.iter().flatten().map(cluster_types::json::to_go_json).collect()
    }
}

impl Root {
    fn line(&self) -> Line {
        let mtime = self.mtime.filter(|time| !time.is_zero());
        Line {
            mode: self.mode.filter(|mode| *mode != 0).map(|mode| format!("0{mode:o}")),
            mtime: mtime.map(|time| time.unix_secs()).filter(|seconds| *seconds != 0),
            mtime_nanos: mtime.map(|time| time.subsec_nanos()).filter(|nanos| *nanos != 0),
            ..Line::default()
        }
    }
}

/// The option `to-files`: links what was added into the mutable file system of this peer.
struct ToFiles {
    owner: Access,
    /// A new entry, or an existing directory if it ends with a slash.
    path: String,
}

impl ToFiles {
    /// Passes on the lines of an add. If it succeeds, its roots are linked.
    fn after(self, lines: Lines) -> Lines {
        let all = stream::try_unfold((self, lines, Vec::new()), |(this, mut lines, mut roots)| async move {
            let Some(added) = lines.try_next().await? else {
                let linked = this.link(&roots).await;
                return linked.map(|()| None).map_err(|error| ClusterError::Invalid(format!("to-files: {error}")));
            };
            roots.extend(added.cid.filter(|_| !added.name.contains('/')).map(|cid| (added.name.clone(), cid)));
            Ok(Some((added, (this, lines, roots))))
        });
        all.boxed()
    }

    async fn link(&self, roots: &[(String, Cid)]) -> Result<(), String> {
        let is_directory = self.path.ends_with('/');
        if roots.iter().any(|(name, _)| name.is_empty()) {
            return Err("cannot add unnamed files to MFS".into());
        }
        if roots.len() > 1 && !is_directory {
            return Err(format!("MFS destination is a file: only one entry can be copied to {:?}", self.path));
        }
        for (name, cid) in roots {
            let to = if is_directory { format!("{}{name}", self.path) } else { self.path.clone() };
            let command = format!("files/cp?arg=/ipfs/{cid}&arg={}", utf8_percent_encode(&to, NON_ALPHANUMERIC));
            match &self.owner {
                Access::Daemon(daemon) => drop(daemon.0.call(&command, &daemon.1).await?),
                Access::Node(node) => node::link(node, *cid, &to).await?,
            }
        }
        Ok(())
    }
}
