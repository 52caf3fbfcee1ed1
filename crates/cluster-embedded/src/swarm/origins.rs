//! Decides which origins of pins the node can connect to. Clients choose the origins, but the operator decides which
//! networks they can reach through this node.

use cluster_transport::{Names, Rule, is_named, is_relayed};
use cluster_types::{Multiaddr, Networks};
use std::sync::Arc;

/// The most addresses that the name of one origin can refer to.
const ADDRESSES_MAX: usize = 16;

/// The networks that clients can use: the public network, and these.
#[derive(Debug, Clone, Default)]
pub(super) struct Origins {
    networks: Networks,
}

impl Origins {
    /// Parses the networks in the configuration, which were validated before.
    pub(super) fn new(networks: &[String]) -> Self {
        Self { networks: Networks::parse(networks).unwrap_or_default() }
    }

    /// The rule for the dial of an origin.
    pub(super) fn rule(&self) -> Rule {
        let networks = self.networks.clone();
        Arc::new(move |address| networks.allow(address))
    }

    /// Returns the allowed addresses of an origin. A DNS name is resolved here, and only once: its owner could change
    /// what it refers to after the check. A WebSocket over TLS needs its name, and is checked by [`rule`](Self::rule).
    ///
    /// # Errors
    /// When no address is allowed, or the name cannot be resolved.
    pub(super) async fn reachable(&self, origin: &Multiaddr) -> Result<Vec<Multiaddr>, String> {
        let addresses = if is_named(origin) {
            Names::system().resolved(origin).await.map_err(|error| error.to_string())?
        } else {
            vec![origin.clone()]
        };
        let is_allowed =
            |address: &Multiaddr| self.networks.allow(address) || is_named(address) && !is_relayed(address);
        let allowed: Vec<Multiaddr> = addresses.into_iter().filter(is_allowed).take(ADDRESSES_MAX).collect();
        if allowed.is_empty() {
            return Err(format!(
                "the origin {origin} is not in a network that ipfs_connector.embedded.swarm.origin_networks allows"
            ));
        }
        Ok(allowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reachable(networks: &[&str], origin: &str) -> Result<Vec<Multiaddr>, String> {
        let networks: Vec<String> = networks.iter().map(|text| (*text).to_owned()).collect();
        futures::executor::block_on(Origins::new(&networks).reachable(&origin.parse().expect(origin)))
    }

    #[test]
    fn only_configured_private_networks_are_allowed() {
        for origin in ["/ip4/10.1.2.3/tcp/1", "/ip4/127.0.0.1/tcp/1", "/ip6/::1/tcp/1", "/ip6/::ffff:10.1.2.3/tcp/1"] {
            let refused = reachable(&[], origin).expect_err(origin);
            assert!(refused.contains(origin) && refused.contains("swarm.origin_networks"), "{refused}");
        }
        assert!(reachable(&[], "/ip4/1.2.3.4/tcp/1").is_ok());
        assert!(reachable(&["10.0.0.0/8"], "/ip4/10.1.2.3/tcp/1").is_ok());
    }
}
