//! The repositories of all members, shown as a single one.

use super::put::DagLink;
use super::request::{Answer, ProxyRequest};
use super::service::{Backend, Proxy};
use super::wording::Wording;
use bytes::Bytes;
use cluster_component::rpc::{Cluster, Consensus, IPFSConnector, Target};
use cluster_types::RepoGcKey;
use futures::TryStreamExt;
use http::HeaderValue;
use http::StatusCode;
use http::header::TRAILER;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct Stat {
    #[serde(rename = "RepoSize")]
    repo_size: u64,
    #[serde(rename = "StorageMax")]
    storage_max: u64,
    #[serde(rename = "NumObjects")]
    blocks: u64,
    #[serde(rename = "RepoPath")]
    path: String,
    #[serde(rename = "Version")]
    version: String,
}

/// The number of blocks, the path and the version of this peer's repository. Other peers do not report them.
async fn details(proxy: &Proxy, request: &ProxyRequest) -> Result<Stat, String> {
    match &proxy.backend {
        _ if request.flag("size-only", false) => Ok(Stat::default()),
        Backend::Daemon(daemon) => {
            let stat = daemon.0.call("repo/stat", &request.parts.headers).await?;
            serde_json::from_slice(&stat).map_err(|error| error.to_string())
        }
        Backend::Node(node) => {
            let count = Arc::clone(node).stored().try_fold(0, async |count, page| Ok(count + page.len() as u64));
            let (blocks, path) = (count.await.map_err(|error| error.to_string())?, proxy.folder.display().to_string());
            Ok(Stat { blocks, path, version: "embedded".into(), ..Stat::default() })
        }
    }
}

/// As in the reference: the sizes are the sums over all members that answer.
pub(super) async fn stat(proxy: &Proxy, request: &ProxyRequest) -> Answer {
    let peers = match proxy.rpc.call::<Consensus::Peers>(Target::Local, ()).await {
        Ok(peers) => peers.into_iter().collect::<Vec<_>>(),
        Err(error) => return request.failure(&error),
    };
    let details = details(proxy, request).await.unwrap_or_else(|error| {
        tracing::error!(target: "ipfsproxy", %error, "repo/stat omits the number of blocks");
        Stat::default()
    });
    let mut sum = Stat { repo_size: 0, storage_max: 0, ..details };
    for (peer, stat) in proxy.rpc.broadcast::<IPFSConnector::RepoStat>(&peers, ()).await {
        match stat {
            Ok(stat) => {
                sum.repo_size = sum.repo_size.saturating_add(stat.repo_size);
                sum.storage_max = sum.storage_max.saturating_add(stat.storage_max);
            }
            Err(error) => tracing::error!(target: "ipfsproxy", %peer, %error, "repo/stat total omits a failed peer"),
        }
    }
    request.object(&sum)
}

#[derive(Serialize)]
struct Removed {
    #[serde(rename = "Key")]
    key: Option<DagLink>,
    #[serde(rename = "Error", skip_serializing_if = "String::is_empty")]
    error: String,
}

/// As in the reference: the response has a line for each block that any member removed. With `stream-errors`, errors
/// are in these lines; otherwise they all come at the end, and `silent` leaves out the lines, as in Kubo.
pub(super) async fn gc(proxy: &Proxy, request: &ProxyRequest) -> Answer {
    let collected = match proxy.rpc.call::<Cluster::RepoGC>(Target::Local, ()).await {
        Ok(collected) => collected,
        Err(error) => return request.failure(&error),
    };
    let within = request.flag("stream-errors", false);
    let is_silent = !within && request.is_on("silent");
    let (mut lines, mut errors) = (Vec::new(), String::new());
    // The reference does not report a peer that has failed as a whole.
    let reports_peers = matches!(request.wording, Wording::Kubo);
    let rows = collected.peer_map.into_values().flat_map(|peer| {
        let failure = RepoGcKey { key: None, error: format!("{}: {}", peer.peer, peer.error) };
        peer.keys.into_iter().chain((reports_peers && !peer.error.is_empty()).then_some(failure))
    });
    for key in rows {
        let RepoGcKey { key, error } = key;
        if !error.is_empty() && !within {
            errors.push_str(&format!("{error}; "));
        }
        if is_silent {
            continue;
        }
        let error = if within { error } else { String::new() };
        let removed = Removed { key: key.map(|cid| DagLink { cid }), error };
        lines.extend_from_slice(&cluster_types::json::to_go_json(&removed));
        lines.push(b'\n');
    }
    let end = (!errors.is_empty()).then_some(Err(errors));
    let chunks = futures::stream::iter([Ok(Bytes::from(lines))].into_iter().chain(end));
    let mut response = request.answer(StatusCode::OK, request.lines(chunks));
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}
