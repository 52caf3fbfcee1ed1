//! The repositories of all members, shown as a single one.

use super::service::{Answer, Proxy, ProxyRequest};
use crate::server::chunked;
use bytes::Bytes;
use cluster_component::rpc::{Cluster, Consensus, IPFSConnector, Target};
use cluster_types::{Cid, RepoGcKey};
use http::HeaderValue;
use http::StatusCode;
use http::header::TRAILER;
use serde::Serialize;

#[derive(Serialize, Default)]
struct Stat {
    #[serde(rename = "RepoSize")]
    repo_size: u64,
    #[serde(rename = "StorageMax")]
    storage_max: u64,
}

/// As in the reference: the sum over all members that answer.
pub(super) async fn stat(proxy: &Proxy, request: &ProxyRequest) -> Answer {
    let peers = match proxy.rpc.call::<Consensus::Peers>(Target::Local, ()).await {
        Ok(peers) => peers.into_iter().collect::<Vec<_>>(),
        Err(error) => return request.failure(&error),
    };
    let mut sum = Stat::default();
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
struct Link {
    #[serde(rename = "/")]
    cid: Cid,
}

#[derive(Serialize)]
struct Removed {
    #[serde(rename = "Key")]
    key: Option<Link>,
    #[serde(rename = "Error", skip_serializing_if = "String::is_empty")]
    error: String,
}

/// As in the reference: the response has a line for each block that any member removed. With `stream-errors`, errors
/// are in these lines; otherwise they all come at the end.
pub(super) async fn gc(proxy: &Proxy, request: &ProxyRequest) -> Answer {
    let collected = match proxy.rpc.call::<Cluster::RepoGC>(Target::Local, ()).await {
        Ok(collected) => collected,
        Err(error) => return request.failure(&error),
    };
    let within = request.value("stream-errors") == "true";
    let (mut lines, mut errors) = (Vec::new(), String::new());
    for key in collected.peer_map.into_values().flat_map(|peer| peer.keys) {
        let RepoGcKey { key, error } = key;
        if !error.is_empty() && !within {
            errors.push_str(&format!("{error}; "));
        }
        let error = if within { error } else { String::new() };
        let removed = Removed { key: key.map(|cid| Link { cid }), error };
        lines.extend_from_slice(&cluster_types::json::to_go_json(&removed));
        lines.push(b'\n');
    }
    let end = (!errors.is_empty()).then_some(Err(errors));
    let chunks = futures::stream::iter([Ok(Bytes::from(lines))].into_iter().chain(end));
    let mut response = request.answer(StatusCode::OK, chunked(chunks, request.ending()));
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}
