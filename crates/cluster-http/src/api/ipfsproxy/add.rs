//! `add`: files go to the cluster, and the response has Kubo's form.

use super::forward::Upstream;
use super::options::CidFormat;
use super::service::{Answer, Backend, Proxy, ProxyRequest};
use super::{node, outlast};
use crate::api::common::multipart;
use crate::api::restapi::add as rest_add;
use crate::server::RequestBody;
use cluster_component::component::{Part, PartKind};
use cluster_component::errors::ClusterError;
use cluster_types::{AddParams, Added, Cid, pin_query};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::header::{CACHE_CONTROL, CONNECTION};
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;

type Parts = BoxStream<'static, Result<Part, ClusterError>>;
type Lines = BoxStream<'static, Result<Added, ClusterError>>;

/// Adds content to the cluster, with those options of Kubo's `add` that make sense in a cluster.
pub(super) async fn add(proxy: &Proxy, request: ProxyRequest, body: RequestBody) -> Answer {
    let (boundary, params, copy) = match read(proxy, &request) {
        Ok(read) => read,
        Err(text) => return request.error(StatusCode::INTERNAL_SERVER_ERROR, text),
    };
    let turn = match proxy.adder.turn().await {
        Ok(turn) => turn,
        Err(busy) => return rest_add::later(request.error(StatusCode::SERVICE_UNAVAILABLE, busy.to_string())),
    };
    let (streamed, adder, files) = (params.stream_channels, Arc::clone(&proxy.adder), Files::default());
    let parts = files.watch(multipart::parts(multipart::begun(body, &request.parts.headers).await, boundary));
    let added = match copy {
        Some(copy) => copy.after(adder.add(turn, params, parts)),
        None if request.flag("only-hash", false) => adder.hash(turn, params, parts),
        None => adder.add(turn, params, parts),
    };
    let cids = request.cids;
    let added = outlast::stream(added.map_ok(move |added| written(files.named(added, cids), cids)));
    let failure = |failed: ClusterError| request.error(StatusCode::INTERNAL_SERVER_ERROR, failed.to_string());
    let mut response = if streamed {
        rest_add::as_lines(added, request.ending(), |line| [line, b"\n".to_vec()].concat(), failure).await
    } else {
        rest_add::as_array(added, |line| line, failure).await
    };
    let headers = response.headers_mut();
    headers.extend(request.headers);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Reads the boundary of the form and the options. Options that contradict each other are refused, as by Kubo.
fn read(proxy: &Proxy, request: &ProxyRequest) -> Result<(String, AddParams, Option<ToFiles>), String> {
    let boundary = multipart::boundary(&request.parts.headers);
    let boundary = boundary.map_err(|wrong| format!("error reading request: {}", wrong.0))?;
    let params = pin_query::kubo_add_params_from_query(&request.query, proxy.clock.now().wall);
    let params = params.map_err(|wrong| format!("error parsing options:{wrong}"))?;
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
    let owner = match &proxy.backend {
        Backend::Daemon(daemon) => Owner::Daemon(Box::new((daemon.0.clone(), request.parts.headers.clone()))),
        Backend::Node(node) => Owner::Node(Arc::clone(node)),
    };
    Ok((boundary, params, Some(ToFiles { owner, path })))
}

/// A line in the response to Kubo's `add`.
#[derive(Serialize)]
struct Line {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Hash", skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
    #[serde(rename = "Bytes", skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    #[serde(rename = "Size", skip_serializing_if = "Option::is_none")]
    size: Option<String>,
}

/// Writes a line as JSON.
fn written(added: Added, cids: CidFormat) -> Vec<u8> {
    let (bytes, size) = ((added.bytes > 0).then_some(added.bytes), (added.size > 0).then(|| added.size.to_string()));
    let line = Line { name: added.name, hash: added.cid.map(|cid| cids.text(cid)), bytes, size };
    cluster_types::json::to_go_json(&line)
}

/// The paths of the files that the adder has taken, and whose last line has not come yet. The adder's queue of lines
/// limits their number.
#[derive(Clone, Default)]
struct Files(Arc<Mutex<VecDeque<String>>>);

impl Files {
    fn watch(&self, parts: Parts) -> Parts {
        let files = self.clone();
        let note = move |part: &Part| {
            if !matches!(part.kind, PartKind::Directory) {
                files.0.lock().push_back(part.path.clone());
            }
        };
        parts.inspect_ok(note).boxed()
    }

    /// Names a line as Kubo does: progress has the whole path of its file, and a file without a name has its CID.
    fn named(&self, mut added: Added, cids: CidFormat) -> Added {
        let mut files = self.0.lock();
        match (added.cid, files.front()) {
            (None, Some(path)) => added.name.clone_from(path),
            (Some(cid), Some(path)) if *path == added.name => {
                files.pop_front();
                if added.name.is_empty() {
                    added.name = cids.text(cid);
                }
            }
            _ => {}
        }
        added
    }
}

/// The option `to-files`: links what was added into the mutable file system of this peer.
struct ToFiles {
    owner: Owner,
    /// A new entry, or an existing directory if it ends with a slash.
    path: String,
}

/// Who has the file system.
enum Owner {
    /// A daemon, with the headers of the client.
    Daemon(Box<(Upstream, HeaderMap)>),
    Node(node::Node),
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
                Owner::Daemon(daemon) => drop(daemon.0.call(&command, &daemon.1).await?),
                Owner::Node(node) => node::link(node, *cid, &to).await?,
            }
        }
        Ok(())
    }
}
