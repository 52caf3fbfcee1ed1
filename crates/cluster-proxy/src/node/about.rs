//! What the node says about itself: `id`, `version`, `config`, `bootstrap list`, and its addresses.

use super::names::writer;
use super::{Node, Refused, arguments, interfaces};
use crate::request::{Answer, ProxyRequest};
use crate::service::Proxy;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_component::ipfs_node::PeerIdentity;
use cluster_component::rpc::{Cluster, IPFSConnector, Rpc, Target};
use cluster_transport::split;
use cluster_types::{Multiaddr, PeerId, peer_id};
use serde_json::{Value, json};

pub(super) async fn id(rpc: &Rpc, node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let me = rpc.call::<Cluster::ID>(Target::Local, ()).await?;
    let id = me.ipfs.id.ok_or_else(|| Refused::failed(me.ipfs.error))?;
    for text in request.arguments() {
        match peer_id::parse(&text).map_err(|_| Refused::failed("invalid peer id"))? {
            own if own == id => {}
            other => return id_of_other(node, request, other).await,
        }
    }
    let mut addresses: Vec<String> = me.ipfs.addresses.unwrap_or_default().iter().map(ToString::to_string).collect();
    if addresses.is_empty() {
        // Clients take a node without addresses for one that is not running. This address names no transport.
        addresses.push(format!("/p2p/{id}"));
    }
    let key = interfaces(node).map(|node| STANDARD.encode(node.public_key())).unwrap_or_default();
    let id = writer(request, "peerid-base", "b58mh")?(id);
    let agent = format!("ipfs-cluster/{}/embedded", me.version);
    Ok(request
        .object(&json!({ "ID": id, "PublicKey": key, "Addresses": addresses, "AgentVersion": agent, "Protocols": [] })))
}

async fn id_of_other(node: &Node, request: &ProxyRequest, peer: PeerId) -> Result<Answer, Refused> {
    let network = interfaces(node)?;
    let found = network.find_peer(peer).await?;
    if found.is_empty() {
        return Err(Refused::failed("routing: not found"));
    }
    let connected = network.connections().await?.into_iter().find(|known| known.peer == peer);
    let id = writer(request, "peerid-base", "b58mh")?(peer);
    Ok(request.object(&identity(peer, id, &found, connected.and_then(|connected| connected.identity))))
}

/// Describes another peer. If it has not introduced itself, it has only the public key that its ID contains, if any.
pub(super) fn identity(peer: PeerId, id: String, addresses: &[Multiaddr], known: Option<PeerIdentity>) -> Value {
    let addresses: Vec<String> = addresses.iter().map(|address| format!("{}/p2p/{peer}", split(address).0)).collect();
    let PeerIdentity { public_key, agent, protocols } = known.unwrap_or_else(|| {
        let public_key = if peer.as_ref().code() == 0 { peer.as_ref().digest().to_vec() } else { Vec::new() };
        PeerIdentity { public_key, ..PeerIdentity::default() }
    });
    json!({ "ID": id, "PublicKey": STANDARD.encode(public_key), "Addresses": addresses, "AgentVersion": agent, "Protocols": protocols })
}

pub(super) async fn addresses(rpc: &Rpc, request: &ProxyRequest) -> Result<Answer, Refused> {
    let me = rpc.call::<Cluster::ID>(Target::Local, ()).await?.ipfs;
    let end = me.id.filter(|_| request.flag("id", false)).map(|id| format!("/p2p/{id}")).unwrap_or_default();
    let text = |address: &Multiaddr| format!("{}{end}", split(address).0);
    Ok(request.object(&json!({ "Strings": me.addresses.iter().flatten().map(text).collect::<Vec<_>>() })))
}

/// The version is that of this peer, because there is no Kubo.
pub(super) async fn version(rpc: &Rpc, request: &ProxyRequest) -> Result<Answer, Refused> {
    let version = rpc.call::<Cluster::Version>(Target::Local, ()).await?.version;
    let system = format!("{}/{}", std::env::consts::ARCH, std::env::consts::OS);
    Ok(request.object(&json!({ "Version": version, "Commit": "", "Repo": "", "System": system, "Golang": "" })))
}

pub(super) fn bootstrap(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    Ok(request.object(&json!({ "Peers": interfaces(node)?.settings()["Bootstrap"] })))
}

/// Reads the settings, under the keys of Kubo's configuration.
pub(super) async fn config(
    proxy: &Proxy,
    node: &Node,
    command: &str,
    request: &ProxyRequest,
) -> Result<Answer, Refused> {
    let settings = settings(proxy, node).await?;
    if command == "config/show" {
        return Ok(request.object(&settings));
    }
    let [key] = &arguments(request, "key")?[..] else {
        return Err(Refused::unsupported(
            "the configuration is read-only here: change ipfs_connector.embedded in service.json",
        ));
    };
    let (mut value, mut length) = (&settings, 0);
    for name in key.split('.') {
        // As in Kubo, the error has the key up to its first unknown part.
        let missing = || format!("failed to get config value: \"{} not found\"", &key[..length + name.len()]);
        value = value.get(name).ok_or_else(|| Refused::failed(missing()))?;
        length += name.len() + 1;
    }
    Ok(request.object(&json!({ "Key": key, "Value": value })))
}

/// The settings of the node, with the address of the proxy as that of its API.
async fn settings(proxy: &Proxy, node: &Node) -> Result<Value, Refused> {
    let mut settings = interfaces(node)?.settings();
    settings["Addresses"]["API"] = match &proxy.addresses[..] {
        [address] => json!(address.to_string()),
        all => all.iter().map(ToString::to_string).collect(),
    };
    // Programs for Kubo cannot read a percentage.
    if settings["Datastore"]["StorageMax"].as_str().is_some_and(|most| most.trim_end().ends_with('%')) {
        let bytes = proxy.rpc.call::<IPFSConnector::RepoStat>(Target::Local, ()).await?.storage_max;
        settings["Datastore"]["StorageMax"] = format!("{bytes}B").into();
    }
    Ok(settings)
}
