//! What the node says about itself: `id`, `version`, `config`, `bootstrap list`, and its addresses.

use super::names::writer;
use super::{Node, Refused, arguments, interfaces};
use crate::api::ipfsproxy::service::{Answer, Proxy, ProxyRequest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_component::rpc::{Cluster, IPFSConnector, Rpc, Target};
use serde_json::{Value, json};

pub(super) async fn id(rpc: &Rpc, node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let me = rpc.call::<Cluster::ID>(Target::Local, ()).await?;
    let id = me.ipfs.id.ok_or_else(|| Refused::failed(me.ipfs.error))?;
    if let Some(other) = request.arguments().into_iter().find(|argument| *argument != id.to_string()) {
        return id_of_other(node, request, &other).await;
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

/// Another peer has the addresses that are found for it, and the public key that its ID contains, if any.
async fn id_of_other(node: &Node, request: &ProxyRequest, text: &str) -> Result<Answer, Refused> {
    let peer = cluster_types::peer_id::parse(text).map_err(|_| Refused::failed("invalid peer id"))?;
    let found = interfaces(node)?.find_peer(peer).await?;
    if found.is_empty() {
        return Err(Refused::failed("routing: not found"));
    }
    let addresses: Vec<String> =
        found.iter().map(|address| format!("{}/p2p/{peer}", cluster_transport::split(address).0)).collect();
    let hash = peer.as_ref();
    let key = if hash.code() == 0 { STANDARD.encode(hash.digest()) } else { String::new() };
    let id = writer(request, "peerid-base", "b58mh")?(peer);
    Ok(request
        .object(&json!({ "ID": id, "PublicKey": key, "Addresses": addresses, "AgentVersion": "", "Protocols": [] })))
}

pub(super) async fn addresses(rpc: &Rpc, request: &ProxyRequest) -> Result<Answer, Refused> {
    let addresses = rpc.call::<Cluster::ID>(Target::Local, ()).await?.ipfs.addresses.unwrap_or_default();
    let texts: Vec<String> = addresses.iter().map(|address| cluster_transport::split(address).0.to_string()).collect();
    Ok(request.object(&json!({ "Strings": texts })))
}

/// The version is that of this peer, because there is no Kubo.
pub(super) async fn version(rpc: &Rpc, request: &ProxyRequest) -> Result<Answer, Refused> {
    let version = rpc.call::<Cluster::Version>(Target::Local, ()).await?.version;
    let system = format!("{}/{}", std::env::consts::ARCH, std::env::consts::OS);
    Ok(request.object(&json!({ "Version": version, "Commit": "", "Repo": "", "System": system, "Golang": "" })))
}

/// Reads the settings, under the keys of Kubo's configuration.
pub(super) async fn config(
    proxy: &Proxy,
    node: &Node,
    command: &str,
    request: &ProxyRequest,
) -> Result<Answer, Refused> {
    let settings = settings(proxy, node).await?;
    match command {
        "config/show" => return Ok(request.object(&settings)),
        "config" => {}
        _ => return Ok(request.object(&json!({ "Peers": settings["Bootstrap"] }))),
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
