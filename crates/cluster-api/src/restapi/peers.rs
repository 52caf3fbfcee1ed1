//! Routes about peers: identity, membership, connections, health, metrics, and garbage collection.

use super::answer::{self, Answer};
use super::parameters::LOCAL;
use super::parameters::peer::{FORMAT, STOP};
use super::query;
use super::service::{ApiRequest, RestApi};
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster, Consensus, PeerMonitor, Target};
use cluster_http::server::RequestBody;
use cluster_types::rebalance::RebalanceOrder;
use cluster_types::{DrainOrder, GlobalRepoGc, PeerId, graph_svg, peer_id};
use futures::future::join_all;
use http::StatusCode;
use http::header::ACCEPT;
use http_body_util::{BodyExt, Limited};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum size of the body of `POST /peers`.
const BODY_MAX: usize = 64 * 1024;

/// A member that takes longer has no latency in the answer.
pub(super) const LATENCY_MAX: Duration = Duration::from_secs(3);

pub(super) async fn id(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Cluster::ID>(Target::Local, ()).await)
}

/// `version` is that of the reference, which clients compare; `release` is that of this program.
pub(super) async fn version(api: &RestApi) -> Answer {
    let known = api.rpc.call::<Cluster::Version>(Target::Local, ()).await;
    answer::object(
        known.map(|known| serde_json::json!({ "version": known.version, "release": env!("CARGO_PKG_VERSION") })),
    )
}

pub(super) async fn list(api: &RestApi, request: &ApiRequest) -> Answer {
    let peers = api.rpc.stream::<Cluster::Peers>(Target::Local, ());
    answer::stream(peers, request.takes_trailers, |peer, out| out.extend_from_slice(&answer::line(peer))).await
}

/// The body of `POST /peers`.
#[derive(Deserialize)]
struct PeerToAdd {
    #[serde(default)]
    peer_id: String,
}

pub(super) async fn add(api: &RestApi, body: RequestBody) -> Answer {
    let Ok(body) = Limited::new(body, BODY_MAX).collect().await else {
        return query::bad_request("error decoding request body");
    };
    // As Go decodes it: `null` is an empty peer ID, and a list is an error.
    let body = body.to_bytes();
    let is_list = body.trim_ascii_start().starts_with(b"[");
    let Some(named) = serde_json::from_slice::<Option<PeerToAdd>>(&body).ok().filter(|_| !is_list) else {
        return query::bad_request("error decoding request body");
    };
    let Ok(peer) = peer_id::parse(&named.map(|named| named.peer_id).unwrap_or_default()) else {
        return query::bad_request("error decoding peer_id");
    };
    answer::object(api.rpc.call::<Cluster::PeerAdd>(Target::Local, peer).await)
}

fn peer(name: &str) -> Result<PeerId, Answer> {
    peer_id::parse(name).map_err(|error| query::bad_request(format!("error decoding Peer ID: {error}")))
}

/// Changes whether a peer is draining, or with `None` only answers with its progress.
pub(super) async fn drain(api: &RestApi, name: &str, order: Option<DrainOrder>) -> Answer {
    let peer = match peer(name) {
        Ok(peer) => peer,
        Err(refused) => return refused,
    };
    answer::object(api.rpc.call::<Cluster::PeerDrain>(Target::Local, (peer, order)).await)
}

pub(super) async fn remove(api: &RestApi, name: &str) -> Answer {
    let peer = match peer(name) {
        Ok(peer) => peer,
        Err(refused) => return refused,
    };
    match api.rpc.call::<Cluster::PeerRemove>(Target::Local, peer).await {
        Ok(()) => answer::no_content(),
        Err(error) => answer::failure(&error),
    }
}

/// The graph of connections as JSON, or as an SVG picture if the request asks for one.
pub(super) async fn graph(api: &RestApi, request: &ApiRequest) -> Answer {
    let graph = api.rpc.call::<Cluster::ConnectGraph>(Target::Local, ()).await;
    let accept = request.headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let picture = FORMAT.given(&request.query) == Some("svg") || accept.starts_with("image/svg+xml");
    match graph {
        Ok(graph) if picture => answer::svg(graph_svg::svg(&graph)),
        graph => answer::object(graph),
    }
}

pub(super) async fn bandwidth(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Cluster::BandwidthByProtocol>(Target::Local, ()).await)
}

pub(super) async fn alerts(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Cluster::Alerts>(Target::Local, ()).await)
}

/// For probes: returns 204 if this peer is ready, otherwise 503 with the reason.
pub(super) async fn ready(api: &RestApi, guard: &cluster_http::access::Guard) -> Answer {
    let lacks_records = guard.can_lack_records().await;
    match api.rpc.call::<Cluster::Serves>(Target::Local, ()).await {
        Ok(()) if lacks_records => answer::refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "the users and the settings are still being received, or the members refuse this peer (see its log)"
                .to_owned(),
        ),
        Ok(()) => answer::no_content(),
        // This is not logged as an error, because probes ask every few seconds.
        Err(waits) => answer::refusal(StatusCode::SERVICE_UNAVAILABLE, waits.message),
    }
}

/// The health of the whole cluster. The status code is 200 even if it is unhealthy: the body has the result.
pub(super) async fn cluster_health(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Cluster::Health>(Target::Local, ()).await)
}

/// Moves copies to peers with more free space. `dry-run=true` only reports the plan; `stop=true` stops rebalancing.
pub(super) async fn rebalance(api: &RestApi, request: &ApiRequest) -> Answer {
    let order = match STOP.read(&request.query) {
        Err(invalid) => return invalid.into(),
        Ok(_) if request.is_dry_run() => RebalanceOrder::DryRun,
        Ok(true) => RebalanceOrder::Stop,
        Ok(false) => RebalanceOrder::Start,
    };
    answer::object(api.rpc.call::<Cluster::Rebalance>(Target::Local, order).await)
}

pub(super) async fn rebalance_progress(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Cluster::Rebalance>(Target::Local, RebalanceOrder::Report).await)
}

/// The duration of a call to each member, in seconds.
pub(super) async fn latency(api: &RestApi) -> Answer {
    let measure = async |peer: PeerId| {
        let begun = api.clock.now().mono;
        let answered =
            in_time(&*api.clock, LATENCY_MAX, api.rpc.call::<Cluster::Version>(Target::Peer(peer), ())).await;
        (peer.to_string(), answered.and_then(Result::ok).map(|_| (api.clock.now().mono - begun).as_secs_f64()))
    };
    match api.rpc.call::<Consensus::Peers>(Target::Local, ()).await {
        Ok(members) => answer::object(Ok(BTreeMap::from_iter(join_all(members.into_iter().map(measure)).await))),
        Err(error) => answer::failure(&error),
    }
}

pub(super) async fn indexes(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Cluster::Indexes>(Target::Local, ()).await)
}

pub(super) async fn state(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Cluster::StateInfo>(Target::Local, ()).await)
}

pub(super) async fn state_digest(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Cluster::StateDigest>(Target::Local, ()).await)
}

pub(super) async fn metrics(api: &RestApi, name: &str) -> Answer {
    let mut metrics = api.rpc.call::<PeerMonitor::LatestMetrics>(Target::Local, name.to_owned()).await;
    // That note is only for other peers. Without it, an ordinary ping is that of the reference.
    for ping in metrics.iter_mut().flatten().filter(|metric| metric.name == "ping") {
        ping.value = ping.value.replace(r#","unbatched":true"#, "");
    }
    answer::object(metrics)
}

pub(super) async fn metric_names(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<PeerMonitor::MetricNames>(Target::Local, ()).await)
}

pub(super) async fn repo_gc(api: &RestApi, request: &ApiRequest) -> Answer {
    if !LOCAL.read(&request.query) {
        return answer::object(api.rpc.call::<Cluster::RepoGC>(Target::Local, ()).await);
    }
    let local = api.rpc.call::<Cluster::RepoGCLocal>(Target::Local, ()).await;
    answer::object(local.map(|gc| GlobalRepoGc { peer_map: BTreeMap::from([(gc.peer, gc)]) }))
}
