//! Connects the daemon to other daemons.
//!
//! Since version 0.36, Kubo asks a connected peer with a public address for blocks only if this peer has sent blocks
//! before, or is in its peering list. So the daemons of the members are added to this list, which Kubo keeps in memory.

use super::{IpfsHttp, escape};
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ConnectorError;
use cluster_types::Multiaddr;
use futures::{StreamExt, stream};
use serde::Deserialize;
use std::collections::BTreeMap;

/// How many addresses the daemon is asked to connect to at a time.
const CONNECTS_AT_ONCE: usize = 10;

/// No daemons are added to a peering list of this length. Kubo keeps a connection to each entry, and a cluster can have
/// thousands of followers.
const PEERING_MAX: usize = 100;

#[derive(Deserialize)]
struct Peering {
    #[serde(rename = "Peers")]
    peers: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "ID")]
    id: String,
}

impl IpfsHttp {
    /// Asks the daemon to connect to these addresses. Failures are logged.
    pub(super) async fn connect(&self, addresses: &[Multiaddr]) {
        let connect = |address: &Multiaddr| {
            let call = format!("swarm/connect?arg={}", escape(&address.to_string()));
            async move {
                if let Err(error) = self.daemon.call(&call, self.timeout()).await {
                    tracing::debug!(%error, "the IPFS daemon could not connect to another daemon");
                }
            }
        };
        stream::iter(addresses.iter().map(connect)).for_each_concurrent(CONNECTS_AT_ONCE, |done| done).await;
    }

    /// Adds the daemons at these addresses to the peering list. Existing entries stay as they are, because they can be
    /// the operator's.
    pub(super) async fn peer_with(&self, addresses: &[Multiaddr]) -> Result<(), ConnectorError> {
        let mut by_daemon = BTreeMap::<String, Vec<String>>::new();
        for address in addresses.iter().map(ToString::to_string) {
            if let Some((_, id)) = address.rsplit_once("/p2p/") {
                by_daemon.entry(id.to_owned()).or_default().push(format!("arg={}", escape(&address)));
            }
        }
        if by_daemon.is_empty() {
            return Ok(());
        }
        let listed = self.daemon.call("swarm/peering/ls", self.timeout()).await?;
        let listed = Self::read::<Peering>("swarm/peering/ls", &listed)?.peers.unwrap_or_default();
        // The members include this peer, and Kubo would dial itself again and again.
        let own = self.id().await?.id.map(|id| id.to_string());
        by_daemon.retain(|id, _| Some(id) != own.as_ref() && listed.iter().all(|entry| entry.id != *id));
        let mut result = Ok(());
        // Kubo refuses a whole call if it does not know the protocols of one address.
        for arguments in by_daemon.values().take(PEERING_MAX.saturating_sub(listed.len())) {
            let added = self.daemon.call(&format!("swarm/peering/add?{}", arguments.join("&")), self.timeout()).await;
            result = result.and(added.map(drop));
        }
        result
    }
}
