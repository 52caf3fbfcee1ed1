//! What the members can store, and what uses that space.

use super::answer::{self, Answer};
use super::peers::LATENCY_MAX;
use super::service::RestApi;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster, Consensus, IPFSConnector, PeerMonitor, RpcError, Target};
use cluster_types::metric::PingValue;
use cluster_types::search::PinOrder;
use cluster_types::space::{PeerSpace, Pinned, SizedPin, SpaceReport};
use cluster_types::{PeerId, PinType};
use futures::TryStreamExt;
use futures::future::join_all;
use std::collections::BTreeMap;

/// How many of the largest pins a report has.
const LARGEST: usize = 10;

/// The used and the total space of each member, and its release; `null` for one that does not answer.
pub(super) async fn of_members(api: &RestApi) -> Answer {
    let ask = async |peer: PeerId| {
        let answers = async {
            let stat = api.rpc.call::<IPFSConnector::RepoStat>(Target::Peer(peer), ()).await.ok()?;
            let release = api
                .rpc
                .call::<Cluster::Release>(Target::Peer(peer), ())
                .await
                .map(|release| release.version)
                .unwrap_or_default();
            Some(serde_json::json!({"used_bytes": stat.repo_size, "total_bytes": stat.storage_max, "release": release}))
        };
        (peer.to_string(), in_time(&*api.clock, LATENCY_MAX, answers).await.flatten())
    };
    match api.rpc.call::<Consensus::Peers>(Target::Local, ()).await {
        Ok(members) => answer::object(Ok(BTreeMap::from_iter(join_all(members.into_iter().map(ask)).await))),
        Err(error) => answer::failure(&error),
    }
}

pub(super) async fn report(api: &RestApi) -> Answer {
    answer::object(read_report(api).await)
}

async fn read_report(api: &RestApi) -> Result<SpaceReport, RpcError> {
    let members = api.rpc.call::<Consensus::Peers>(Target::Local, ()).await?;
    let mut at: BTreeMap<PeerId, Pinned> = members.into_iter().map(|peer| (peer, Pinned::default())).collect();
    let mut report = add_pins(api, &mut at).await?;
    let pings = api.rpc.call::<PeerMonitor::LatestMetrics>(Target::Local, "ping".into()).await?;
    let met = BTreeMap::from_iter(api.rpc.call::<Cluster::MetMembers>(Target::Local, ()).await?);
    let ask = async |(peer, pinned)| {
        let ping = pings.iter().find(|ping| ping.peer == peer).and_then(|ping| serde_json::from_str(&ping.value).ok());
        let stat = in_time(&*api.clock, LATENCY_MAX, api.rpc.call::<IPFSConnector::RepoStat>(Target::Peer(peer), ()));
        let stat = stat.await.and_then(Result::ok);
        let name = ping.map(|ping: PingValue| ping.peer_name).or_else(|| met.get(&peer).cloned());
        PeerSpace::new(peer, name.unwrap_or_default(), stat, pinned)
    };
    report.peers = join_all(at.into_iter().map(ask)).await;
    Ok(report)
}

/// Reads the pinset, and counts each pin for its peers. These need not be present.
async fn add_pins(api: &RestApi, at: &mut BTreeMap<PeerId, Pinned>) -> Result<SpaceReport, RpcError> {
    let mut report = SpaceReport::default();
    let mut everywhere = Pinned::default();
    let mut largest = BTreeMap::new();
    let mut pages = api.rpc.stream::<Cluster::Pins>(Target::Local, ());
    while let Some(pins) = pages.try_next().await? {
        let sizes = api.rpc.call::<Cluster::PinSizes>(Target::Local, (pins.clone(), false)).await?;
        for (pin, size) in pins.into_iter().zip(sizes) {
            // The shards have the content of a root.
            if pin.kind != PinType::Meta {
                report.pinned.add(size);
                match pin.is_everywhere() {
                    true => everywhere.add(size),
                    false => pin.allocations.iter().for_each(|peer| at.entry(*peer).or_default().add(size)),
                }
            }
            if size.is_some() && !pin.kind.is_part() {
                largest.insert(PinOrder::Size.position_with(&pin, size), SizedPin::new(pin, size));
                if largest.len() > LARGEST {
                    largest.pop_last();
                }
            }
        }
    }
    at.values_mut().for_each(|pinned| pinned.add_all(everywhere));
    report.largest = largest.into_values().collect();
    Ok(report)
}
