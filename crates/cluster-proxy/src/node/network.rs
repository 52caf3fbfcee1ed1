//! The node in the IPFS network: `swarm` and `routing`.

use super::about::identity;
use super::{Node, Refused, arguments, as_lines, done, exactly, interfaces, line, number, resolve, texts};
use crate::request::{Answer, ProxyRequest};
use bytes::Bytes;
use cluster_component::ipfs_node::Connection;
use cluster_transport::split;
use cluster_types::{GoDuration, Multiaddr, PeerId, peer_id};
use futures::StreamExt;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::future::ready;

/// Kubo's numbers for the kinds of events in a routing query.
const FINAL_PEER: u8 = 2;
const PROVIDER: u8 = 4;

/// How many providers are listed by default. As in Kubo.
const PROVIDERS: u64 = 20;

pub(super) async fn peers(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let wants = |option| request.flag("verbose", false) || request.flag(option, false);
    let peer = |to: Connection| {
        let mut peer = json!({ "Addr": to.address.to_string(), "Peer": to.peer.to_string(), "Direction": 1 + u8::from(to.is_outbound) });
        if wants("latency") {
            let nanos = to.latency.and_then(|time| i64::try_from(time.as_nanos()).ok());
            peer["Latency"] = nanos.map_or_else(|| "n/a".into(), |nanos| GoDuration(nanos).to_string()).into();
        }
        if wants("identify") {
            peer["Identify"] = identity(to.peer, to.peer.to_string(), &to.listens, to.identity);
        }
        peer
    };
    let peers: Vec<Value> = interfaces(node)?.connections().await?.into_iter().map(peer).collect();
    Ok(request.object(&json!({ "Peers": peers })))
}

pub(super) async fn addresses(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let connections = interfaces(node)?.connections().await?;
    let known: Map<String, Value> =
        connections.iter().map(|to| (to.peer.to_string(), texts(&to.listens).into())).collect();
    Ok(request.object(&json!({ "Addrs": known })))
}

pub(super) async fn connect(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let (network, addresses) = (interfaces(node)?, peer_addresses(request)?);
    let mut results = Vec::new();
    for peer in addresses.iter().map(|(peer, _)| *peer).collect::<BTreeSet<_>>() {
        let attempts =
            addresses.iter().filter(|(other, _)| *other == peer).map(|(_, address)| network.connect(address.clone()));
        let connected = futures::future::select_ok(attempts).await;
        connected.map_err(|error| Refused::failed(format!("connect {peer} failure: {error}")))?;
        results.push(format!("connect {peer} success"));
    }
    Ok(request.object(&json!({ "Strings": results })))
}

pub(super) async fn disconnect(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let mut results = Vec::new();
    for (peer, _) in peer_addresses(request)? {
        let result = if interfaces(node)?.disconnect(peer).await? { "success" } else { "failure: not connected" };
        results.push(format!("disconnect {peer} {result}"));
    }
    Ok(request.object(&json!({ "Strings": results })))
}

pub(super) async fn find_peer(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let [peer] = exactly(request, ["peerID"])?;
    let peer = peer_id::parse(&peer).map_err(|error| Refused::wrong(error.to_string()))?;
    match &interfaces(node)?.find_peer(peer).await?[..] {
        [] => Err(Refused::failed("routing: not found")),
        addresses => as_lines(request, futures::stream::iter([Ok(event(FINAL_PEER, peer, addresses))]).boxed()).await,
    }
}

pub(super) async fn find_providers(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let [cid] = exactly(request, ["key"])?;
    let most = usize::try_from(number(request, "num-providers")?.unwrap_or(PROVIDERS)).unwrap_or(usize::MAX);
    let (found, mut seen) = (interfaces(node)?.find_providers(resolve(node, &cid).await?).await?, BTreeSet::new());
    let events =
        found.filter(move |peer| ready(seen.insert(*peer))).take(most).map(|peer| Ok(event(PROVIDER, peer, &[])));
    as_lines(request, events.boxed()).await
}

pub(super) async fn provide(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    if request.flag("recursive", false) {
        return Err(Refused::unsupported(
            "option recursive is not supported: the embedded IPFS node announces only roots",
        ));
    }
    for text in arguments(request, "key")? {
        let cid = resolve(node, &text).await?;
        if !node.has(&cid).await? {
            return Err(Refused::failed(format!("block {cid} not found locally, cannot provide")));
        }
        interfaces(node)?.provide(cid).await?;
    }
    Ok(done(request))
}

fn peer_addresses(request: &ProxyRequest) -> Result<Vec<(PeerId, Multiaddr)>, Refused> {
    let read = |text: &String| {
        let address = text.parse().ok().and_then(|address| Some((split(&address).1?, address)));
        address.ok_or_else(|| Refused::wrong(format!("invalid address {text:?}: it must end with /p2p/<id>")))
    };
    arguments(request, "address")?.iter().map(read).collect()
}

fn event(kind: u8, peer: PeerId, addresses: &[Multiaddr]) -> Bytes {
    line(&json!({ "Extra": "", "ID": "", "Responses": [{ "Addrs": texts(addresses), "ID": peer.to_string() }], "Type": kind })).into()
}
