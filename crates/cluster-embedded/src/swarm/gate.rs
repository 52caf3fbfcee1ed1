//! Decides which addresses are dialed. In the public network, strangers also announce private addresses, real or
//! invented. A node that dials them connects to machines in its own neighbourhood, and may be reported for abuse.

use cluster_transport::{Connections, Kind, Rule, is_quic, kind, split};
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Who has named the addresses of a dial.
#[derive(Clone, Default)]
pub(super) enum NamedBy {
    /// The configuration, or the cluster.
    Operator,
    /// A client, who can use only some networks.
    Client(Rule),
    /// Any peer of the IPFS network.
    #[default]
    Stranger,
}

/// The filter. It allows every address of a stranger until it is strict.
#[derive(Default)]
pub(super) struct Gate {
    /// Whether the addresses of strangers must be public.
    strict: AtomicBool,
    /// Where the addresses come from that are dialed now.
    named_by: Mutex<NamedBy>,
    /// The addresses of the peer that is dialed now, as far as neighbours have reported them.
    vouched: Mutex<Vec<Multiaddr>>,
}

impl Gate {
    /// Sets whether the addresses of strangers must be public.
    pub(super) fn set_strict(&self, strict: bool) {
        self.strict.store(strict, Ordering::Relaxed);
    }

    /// Whether the addresses of strangers must be public, because the node is in the public network.
    pub(super) fn is_strict(&self) -> bool {
        self.strict.load(Ordering::Relaxed)
    }

    /// Says where the addresses come from that are dialed during this call.
    pub(super) fn through<T>(&self, named_by: NamedBy, dial: impl FnOnce() -> T) -> T {
        *self.named_by.lock() = named_by;
        let dialed = dial();
        *self.named_by.lock() = NamedBy::Stranger;
        dialed
    }

    /// Allows these addresses, unless they are names, until the next call.
    pub(super) fn vouch_for(&self, addresses: &[Multiaddr]) {
        *self.vouched.lock() = addresses.iter().map(|address| split(address).0).collect();
    }

    /// Returns connections that are dialed only if this gate allows the address.
    pub(super) fn guard(self: &Arc<Self>, connections: Connections) -> Connections {
        let gate = Arc::clone(self);
        cluster_transport::restricted(connections, move || gate.rule())
    }

    fn rule(&self) -> Option<Rule> {
        match &*self.named_by.lock() {
            NamedBy::Client(rule) => Some(Arc::clone(rule)),
            NamedBy::Stranger if self.is_strict() => {
                let vouched = self.vouched.lock().clone();
                Some(Arc::new(move |address| kind(address) == Kind::Public || vouched.contains(&split(address).0)))
            }
            NamedBy::Operator | NamedBy::Stranger => None,
        }
    }
}

/// Whether the node has a transport for this address.
pub(super) fn is_supported(address: &Multiaddr) -> bool {
    cluster_transport::is_supported(address) || is_quic(address)
}

/// Returns whether a node is in the public network, judging by its own addresses and by those through which it joins
/// the DHT. DNS names of single hosts do not count, because private networks have them too.
pub(super) fn is_public<'a>(external: &[Multiaddr], mut bootstrap: impl Iterator<Item = &'a Multiaddr>) -> bool {
    let is_host = |address: &Multiaddr| {
        matches!(address.iter().next(), Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_)))
    };
    external.iter().any(|address| kind(address) == Kind::Public)
        || bootstrap.any(|address| kind(address) == Kind::Public && !is_host(address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::Transport;
    use libp2p::core::Endpoint;
    use libp2p::core::transport::{DialOpts, PortUse};
    use libp2p_identity::Keypair;

    #[test]
    fn a_public_address_or_bootstrap_peer_makes_a_node_public() {
        let is_public = |external: &str, bootstrap: &str| {
            super::is_public(&[external.parse().expect(external)], [bootstrap.parse().expect(bootstrap)].iter())
        };
        let (near, far) = ("/ip4/10.0.0.1/tcp/1", "/ip4/192.0.2.1/tcp/1");
        assert!(is_public(far, near) && is_public(near, far) && is_public(near, "/dnsaddr/example.org"));
        assert!(!is_public(near, near) && !is_public(near, "/dns4/kubo.internal/tcp/4001"));
    }

    #[tokio::test]
    async fn private_addresses_announced_by_strangers_are_not_dialed() {
        let key = Keypair::generate_ed25519();
        let connections = cluster_transport::build(&key, &cluster_transport::Options::default(), None);
        let gate = Arc::<Gate>::default();
        let mut gated = gate.guard(connections.expect("a transport"));
        let mut dials = |text: &str| {
            let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
            gated.dial(text.parse().expect(text), options).is_ok()
        };
        let (near, far) = ("/ip4/10.0.0.1/tcp/1", "/ip4/192.0.2.1/tcp/1");

        assert!(dials(near) && dials(far));
        gate.set_strict(true);
        assert!(!dials(near) && !dials("/ip4/127.0.0.1/tcp/1") && dials(far));
        assert!(gate.through(NamedBy::Operator, || dials(near)));
        assert!(!dials(near));
        gate.vouch_for(&[near.parse().expect(near)]);
        assert!(dials(near) && !dials("/ip4/10.0.0.1/tcp/2"));
        gate.vouch_for(&[]);
        assert!(!dials(near));

        let named = "/dns4/localhost/tcp/1".parse().expect("an address");
        let dial = gated.dial(named, DialOpts { role: Endpoint::Dialer, port_use: PortUse::New }).expect("begun");
        let error = dial.await.map(drop).expect_err("refused").to_string();
        assert!(error.contains("127.0.0.1 is in a private network"), "{error}");
    }
}
