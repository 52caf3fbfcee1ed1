//! The node's side of the commands that do not concern pins or content: keys, names, files, blocks and the network.

use crate::content::EmbeddedContent;
use crate::node::Node;
use crate::roots::Scope;
use crate::store::BlockError;
use crate::swarm::{Dht, Host, Search};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::content::{ContentBytes, NameTarget};
use cluster_component::errors::{ConnectorError, NetError};
use cluster_component::ipfs_node::{
    Connection, Edit, ExportedKey, FileWrite, Files, IpfsNetwork, IpfsNode, Keys, NameSearch, NewKey, NodeExport,
    Publication, Removal, Surveyed, Traffic,
};
use cluster_types::{Cid, Multiaddr, PeerId};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use serde_json::json;
use std::future::ready;

#[async_trait]
impl IpfsNode for EmbeddedContent {
    async fn remove_blocks(&self, cids: Vec<Cid>) -> Result<Vec<Removal>, ConnectorError> {
        let remove = self.node.removing(Scope::Blocks, move |node, roots| {
            let cids: Vec<cid::Cid> = cids.iter().map(|cid| cid.0).collect();
            let removed = node.store.remove(&cids, roots)?;
            let result = |cid: &cid::Cid| match removed.iter().any(|gone| gone.hash() == cid.hash()) {
                true => Ok(Removal::Removed),
                false => Ok(node.store.size(cid)?.map_or(Removal::Missing, |_| Removal::Needed)),
            };
            cids.iter().map(result).collect::<Result<_, BlockError>>()
        });
        remove.await
    }

    fn survey(&self, root: Cid) -> BoxStream<'static, Result<Surveyed, ConnectorError>> {
        crate::listing::survey(std::sync::Arc::clone(&self.node), root)
    }

    async fn export(&self) -> Result<NodeExport, ConnectorError> {
        self.node.blocking(Node::export).await
    }

    fn settings(&self) -> serde_json::Value {
        let (config, swarm) = (&self.node.config, &self.node.config.swarm);
        let routing = match swarm.dht {
            _ if !swarm.enabled => "none",
            Dht::Off => "none",
            Dht::Auto => "dht",
            Dht::Client => "dhtclient",
            Dht::Server => "dhtserver",
        };
        let peer =
            |text: &String| text.rsplit_once("/p2p/").map(|(address, id)| json!({ "ID": id, "Addrs": [address] }));
        json!({
            "Identity": { "PeerID": self.node.own.keys.own.public().to_peer_id().to_string() },
            "Addresses": {
                "Swarm": swarm.listen_multiaddresses,
                "AppendAnnounce": swarm.announce_multiaddresses,
                "Gateway": config.gateway_multiaddress,
            },
            "Bootstrap": swarm.bootstrap,
            "Datastore": { "StorageMax": config.storage_max, "StorageGCWatermark": config.gc_watermark },
            "Gateway": { "NoDNSLink": !config.gateway_dnslink },
            "Peering": { "Peers": swarm.peers.iter().filter_map(peer).collect::<Vec<_>>() },
            "Provide": { "Strategy": "roots", "DHT": { "Interval": swarm.reprovide_interval } },
            "Routing": { "Type": routing },
            "Swarm": {
                "ConnMgr": { "HighWater": swarm.connections_max },
                "DisableNatPortMap": !swarm.upnp,
                "RelayService": { "Enabled": swarm.relay_service },
            },
        })
    }
}

#[async_trait]
impl Keys for EmbeddedContent {
    async fn keys(&self) -> Result<Vec<(String, PeerId)>, ConnectorError> {
        let keys = self.node.blocking(|node| node.own.keys.all()).await?;
        Ok(keys.into_iter().map(|(name, key)| (name, key.public().to_peer_id())).collect())
    }

    async fn add_key(&self, name: String, key: NewKey) -> Result<PeerId, ConnectorError> {
        self.node.blocking(move |node| node.own.keys.add(&name, key)).await
    }

    async fn remove_key(&self, name: String) -> Result<PeerId, ConnectorError> {
        self.node.blocking(move |node| node.own.keys.remove(&name)).await
    }

    async fn rename_key(&self, from: String, to: String, force: bool) -> Result<(PeerId, bool), ConnectorError> {
        self.node.blocking(move |node| node.own.keys.rename(&from, &to, force)).await
    }

    async fn restore_key(&self, key: ExportedKey) -> Result<String, ConnectorError> {
        self.node.restore_key(key).await
    }

    async fn sign(&self, key: String, message: Bytes) -> Result<(PeerId, Vec<u8>), ConnectorError> {
        self.node.blocking(move |node| node.own.keys.sign(&key, &message)).await
    }

    async fn verify(&self, key: String, message: Bytes, signature: Vec<u8>) -> Result<(PeerId, bool), ConnectorError> {
        self.node.blocking(move |node| node.own.keys.verify(&key, &message, &signature)).await
    }

    async fn publish(&self, publication: Publication) -> Result<PeerId, ConnectorError> {
        self.node.publish(publication).await
    }

    fn expire(&self, name: &str) {
        self.node.names.expire(name);
    }

    async fn lookup_within(&self, name: String, search: NameSearch) -> Result<NameTarget, ConnectorError> {
        self.node.lookup_current(name, search).await
    }
}

#[async_trait]
impl Files for EmbeddedContent {
    async fn root(&self) -> Result<Cid, ConnectorError> {
        self.node.files_root().await
    }

    async fn restore_root(&self, root: Cid) -> Result<String, ConnectorError> {
        self.node.restore_files(root).await
    }

    async fn edit(&self, path: Vec<String>, edit: Edit) -> Result<(), ConnectorError> {
        self.node.edit_files(&path, edit).await
    }

    async fn write(&self, path: Vec<String>, write: FileWrite, data: ContentBytes) -> Result<(), ConnectorError> {
        self.node.write_file(&path, write, data).await
    }
}

fn unavailable(error: NetError) -> ConnectorError {
    ConnectorError::Unavailable(error.to_string())
}

impl EmbeddedContent {
    fn host(&self) -> Result<&Host, ConnectorError> {
        let text = "this action must be run in online mode: `ipfs-cluster-service up --public` connects the embedded node to \
                    the IPFS network";
        self.node.sources.outside.as_deref().ok_or_else(|| ConnectorError::Forbidden(text.into()))
    }

    async fn search(&self, search: Search) -> Result<BoxStream<'static, Vec<u8>>, ConnectorError> {
        let mut results = self.host()?.search(search).await;
        Ok(stream::poll_fn(move |context| results.poll_recv(context)).boxed())
    }
}

#[async_trait]
impl IpfsNetwork for EmbeddedContent {
    fn is_online(&self) -> bool {
        self.host().is_ok()
    }

    fn public_key(&self) -> Vec<u8> {
        self.node.own.keys.own.public().encode_protobuf()
    }

    async fn connections(&self) -> Result<Vec<Connection>, ConnectorError> {
        let Ok(host) = self.host() else { return Ok(Vec::new()) };
        host.connections().await.map_err(unavailable)
    }

    async fn connect(&self, address: Multiaddr) -> Result<(), ConnectorError> {
        self.host()?.connect(&address).await.map_err(unavailable)
    }

    async fn disconnect(&self, peer: PeerId) -> Result<bool, ConnectorError> {
        self.host()?.disconnect(peer).await.map_err(unavailable)
    }

    async fn find_peer(&self, peer: PeerId) -> Result<Vec<Multiaddr>, ConnectorError> {
        let connected =
            self.connections().await?.into_iter().find(|known| known.peer == peer && !known.listens.is_empty());
        if let Some(connected) = connected {
            return Ok(connected.listens);
        }
        let found = self.search(Search::Addresses(peer)).await?;
        Ok(found.filter_map(|bytes| ready(Multiaddr::try_from(bytes).ok())).collect().await)
    }

    async fn find_providers(&self, cid: Cid) -> Result<BoxStream<'static, PeerId>, ConnectorError> {
        // It serves every block that it has, also one whose pin is still on its way.
        let is_stored = self.node.blocking(move |node| node.store.size(&cid)).await?.is_some();
        let me = is_stored.then(|| self.node.own.keys.own.public().to_peer_id());
        let found = self.search(Search::Providers(cid)).await?;
        Ok(stream::iter(me).chain(found.filter_map(|bytes| ready(PeerId::from_bytes(&bytes).ok()))).boxed())
    }

    async fn provide(&self, cid: Cid) -> Result<(), ConnectorError> {
        self.host()?.provide(cid).await.map_err(unavailable)
    }

    fn traffic(&self) -> Traffic {
        self.host().map(Host::traffic).unwrap_or_default()
    }
}
