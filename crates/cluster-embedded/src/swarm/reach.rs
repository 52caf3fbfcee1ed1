//! How other peers reach this node, and which addresses it announces for that.
//!
//! The node asks peers to dial it (AutoNAT: version 1 tests the node, version 2 each address). Until one succeeds, it also listens at relays. A peer that connects
//! through a relay agrees with it on a moment at which both dial each other, which opens most routers (DCUtR).
//!
//! Until a peer has tried, the node assumes that it can be reached if the operator has announced a public address.

use super::dht::{self, Table};
use super::driver::Driver;
use super::{gate, lock};
use cluster_transport::{Kind, is_named, is_relayed, kind, split};
use cluster_types::{Multiaddr, PeerId};
use libp2p::autonat::v1::{Event, NatStatus};
use libp2p::core::transport::ListenerId;
use libp2p::kad::Mode;
use libp2p::multiaddr::Protocol;
use libp2p::relay;
use std::collections::HashMap;
use std::time::Instant;

/// The number of relays at which the node listens. As in Kubo.
const RELAYS: usize = 2;

/// Of how many addresses the result of a test is kept.
const TESTED_MAX: usize = 16;

/// What is known about the ways to this node.
pub(super) struct Reach {
    /// The addresses that the operator has configured.
    announced: Vec<Multiaddr>,
    /// The addresses of the ports that the router forwards.
    forwarded: Vec<Multiaddr>,
    status: NatStatus,
    /// The latest addresses that version 2 has tested, and whether they could be dialed.
    tested: Vec<(Multiaddr, bool)>,
    relays: HashMap<ListenerId, PeerId>,
    /// Whether the operator lets other peers connect at all.
    listens: bool,
}

impl Reach {
    pub(super) fn new(announced: Vec<Multiaddr>, listens: bool) -> Self {
        Self {
            announced,
            forwarded: Vec::new(),
            status: NatStatus::Unknown,
            tested: Vec::new(),
            relays: HashMap::new(),
            listens,
        }
    }

    pub(super) fn is_relay(&self, peer: &PeerId) -> bool {
        self.relays.values().any(|relay| relay == peer)
    }

    /// Forgets a listener that has closed. Returns whether it was at a relay.
    pub(super) fn end_relay(&mut self, listener: ListenerId) -> bool {
        self.relays.remove(&listener).is_some()
    }

    /// The addresses that a peer has dialed.
    fn confirmed(&self) -> impl Iterator<Item = &Multiaddr> {
        let by_version_1 = if let NatStatus::Public(address) = &self.status { Some(address) } else { None };
        by_version_1.into_iter().chain(self.tested.iter().filter(|(_, works)| *works).map(|(address, _)| address))
    }

    /// Whether the node can be dialed from the public network. The operator is believed until a peer has tried it.
    /// Many peers have no IPv6, so that alone is not enough.
    fn is_reachable(&self) -> bool {
        let is_untried = |address: &&Multiaddr| {
            self.status == NatStatus::Unknown && self.tested.iter().all(|(tested, _)| tested != *address)
        };
        let believed = self.announced.iter().filter(is_untried).any(|address| kind(address) == Kind::Public);
        believed || self.confirmed().any(|address| !matches!(address.iter().next(), Some(Protocol::Ip6(_))))
    }
}

impl Driver {
    pub(super) fn on_probe(&mut self, event: &Event) {
        let Event::StatusChanged { new, .. } = event else { return };
        match new {
            NatStatus::Public(address) => tracing::info!(%address, "the embedded IPFS node can be reached directly"),
            NatStatus::Private => tracing::info!("the embedded IPFS node cannot be reached directly: it uses relays"),
            NatStatus::Unknown => {}
        }
        self.reach.status = new.clone();
        self.report_addresses();
    }

    /// Handles the test of one address.
    pub(super) fn on_tested(&mut self, address: Multiaddr, works: bool) {
        let tested = &mut self.reach.tested;
        if works && !tested.contains(&(address.clone(), true)) {
            tracing::info!(%address, "a peer has reached the embedded IPFS node");
        }
        tested.retain(|(other, _)| *other != address);
        tested.insert(0, (address, works));
        tested.sort_by_key(|(_, works)| !works);
        tested.truncate(TESTED_MAX);
        self.report_addresses();
    }

    /// Has the addresses of this host tested, if that is due. Those that peers observe are tested as they come.
    pub(super) fn test_addresses(&mut self) {
        let probes = &mut self.swarm.behaviour_mut().probes;
        probes.renew();
        lock(&self.shared.addresses).iter().for_each(|address| probes.test(address));
    }

    /// Sets the addresses of the ports that the router forwards.
    pub(super) fn forwarded(&mut self, addresses: Vec<Multiaddr>) {
        addresses.iter().for_each(|address| self.swarm.behaviour_mut().autonat.probe_address(address.clone()));
        self.reach.forwarded = addresses;
        self.report_addresses();
    }

    /// Listens at connected relays while the node is in the public network and cannot be dialed.
    pub(super) fn use_relays(&mut self) {
        if self.reach.is_reachable() || !self.gate.is_strict() || !self.reach.listens {
            for listener in self.reach.relays.keys() {
                self.swarm.remove_listener(*listener);
            }
            return;
        }
        let is_usable = |at: &Multiaddr| kind(at) == Kind::Public && !is_relayed(at);
        let offers = self.standing.iter_mut().filter(|(_, standing)| standing.relays && is_usable(&standing.address));
        for (peer, standing) in offers {
            if self.reach.relays.len() >= RELAYS || self.reach.is_relay(peer) {
                continue;
            }
            // A relay that refuses is asked again only after it has announced its protocols again.
            standing.relays = false;
            let circuit = split(&standing.address).0.with(Protocol::P2p(*peer)).with(Protocol::P2pCircuit);
            match self.swarm.listen_on(circuit) {
                Ok(listener) => drop(self.reach.relays.insert(listener, *peer)),
                Err(error) => tracing::debug!(%peer, %error, "cannot listen at a relay"),
            }
        }
    }

    /// Updates the addresses of this host, and its roles in the DHT and as a relay, which depend on them.
    pub(super) fn report_addresses(&mut self) {
        let Reach { announced, forwarded, .. } = &self.reach;
        let confirmed = self.reach.confirmed();
        // A relay also reports its private addresses.
        let is_useful =
            |at: &&Multiaddr| !is_relayed(at) || kind(at) == Kind::Public && !is_named(at) && gate::is_supported(at);
        let mut all: Vec<Multiaddr> = Vec::new();
        for address in
            announced.iter().chain(confirmed).chain(forwarded).chain(self.swarm.listeners().filter(is_useful))
        {
            all.extend(Some(split(address).0).filter(|address| !all.contains(address)));
        }
        // Only public addresses are announced to the DHT. If there are none, this is a private network, and all
        // addresses are announced.
        let public = |address: &&Multiaddr| kind(address) == Kind::Public || announced.contains(address);
        let external: Vec<Multiaddr> = all.iter().filter(public).cloned().collect();
        let external = if external.is_empty() { all.clone() } else { external };
        for gone in self.swarm.external_addresses().filter(|a| !external.contains(a)).cloned().collect::<Vec<_>>() {
            self.swarm.remove_external_address(&gone);
        }
        external.iter().for_each(|address| self.swarm.add_external_address(address.clone()));
        self.gate.set_strict(gate::is_public(&external, self.bootstrap.values().flatten()));
        self.set_dht_modes();
        let status = if self.reach.is_reachable() { relay::Status::Enable } else { relay::Status::Disable };
        self.swarm.behaviour_mut().relay.as_mut().into_iter().for_each(|relay| relay.set_status(Some(status)));
        *lock(&self.shared.addresses) = all;
        let has_public = external.iter().any(|address| kind(address) == Kind::Public);
        *lock(&self.shared.announced) = if has_public || !self.gate.is_strict() { external } else { Vec::new() };
        self.report_tables();
    }

    /// A server of the DHT must be able to keep what it is given.
    pub(super) fn set_dht_modes(&mut self) {
        let wan = dht::mode(self.wanted_dht, self.reach.is_reachable());
        for (table, mode) in Table::BOTH.into_iter().zip([wan, dht::lan_mode(self.wanted_dht, self.gate.is_strict())]) {
            let Some(table) = self.table(table) else { continue };
            let mode = if table.store_mut().has_room(Instant::now()) { mode } else { Mode::Client };
            if table.mode() != mode {
                table.set_mode(Some(mode));
            }
        }
    }
}
