//! Exchanges addresses with other peers: announces ours, and notes theirs.

use super::driver::Driver;
use super::lock;
use crate::addresses::{Kind, Lasting, is_relayed, is_supported, kind, split};
use cluster_transport::is_of_this_machine;
use cluster_types::{Multiaddr, PeerId};
use libp2p::identify;
use std::time::Instant;

impl Driver {
    /// Announces our present addresses, if they have changed: to connected peers and on the local network.
    pub(super) fn report_addresses(&mut self) {
        // Relayed addresses come with our peer ID.
        let own = self.swarm.listeners().chain(self.observed.all()).map(|address| split(address).0).collect();
        let wanted = self.announce.choose(without_useless_relays(own));
        let told: Vec<Multiaddr> = self.swarm.external_addresses().cloned().collect();
        for address in told.iter().filter(|address| !wanted.contains(address)) {
            self.swarm.remove_external_address(address);
        }
        let new: Vec<&Multiaddr> = wanted.iter().filter(|address| !told.contains(address)).collect();
        for address in &new {
            self.swarm.add_external_address((*address).clone());
        }
        if !new.is_empty() {
            let peers: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
            self.swarm.behaviour_mut().identify.push(peers);
        }
        lock(&self.shared.announced).clone_from(&wanted);
        self.mdns.announce(&wanted);
    }

    /// Notes an address at which a peer sees us. The report of a single peer is enough, as in the configuration of the
    /// reference. Over a relay, it only sees the relay's address, or our peer ID.
    pub(super) fn on_observed(&mut self, address: Multiaddr) {
        let is_direct = is_supported(&address) && !is_relayed(&address);
        // If we listen at one IP address only, the system may connect from another one of this machine. Other peers may
        // listen there.
        let is_listened_on = || self.swarm.listeners().any(|own| own.iter().next() == address.iter().next());
        if is_direct
            && (is_listened_on() || !is_of_this_machine(&address))
            && self.observed.add(address, Instant::now())
        {
            self.report_addresses();
        }
    }

    pub(super) fn on_identify(&mut self, event: identify::Event) {
        // `Pushed` contains the information that we sent to the peer.
        let identify::Event::Received { peer_id, info, .. } = event else { return };
        tracing::debug!(peer = %peer_id, agent = info.agent_version, "identified");
        self.observed.host_seen(&info.observed_addr, Instant::now());
        self.note_for_hole_punching(&info.observed_addr);
        {
            let (mut book, now) = (lock(&self.shared.book), Instant::now());
            for address in &info.listen_addrs {
                book.add(peer_id, address.clone(), Lasting::Seen, now);
            }
        }
        self.note_in_tables(peer_id, &info.protocols, &info.listen_addrs);
        self.note_standing(peer_id, &info.protocols);
        self.reserve_at(peer_id);
    }
}

/// Leaves out the loopback addresses of relays, which lead every other machine to itself. If there are no others, all
/// of this runs on one machine.
fn without_useless_relays(mut own: Vec<Multiaddr>) -> Vec<Multiaddr> {
    let is_here = |address: &Multiaddr| kind(address) == Kind::Loopback;
    if own.iter().any(|address| is_relayed(address) && !is_here(address)) {
        own.retain(|address| !is_relayed(address) || !is_here(address));
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Host;
    use libp2p::swarm::ConnectionId;
    use libp2p_identity::Keypair;

    async fn bound() -> (Host, Driver) {
        let host = Host::on_loopback(None).await;
        let driver = lock(&host.driver).take().expect("it is not started");
        (host, driver)
    }

    #[tokio::test]
    async fn an_address_at_which_we_are_not_reached_is_not_announced() {
        let (host, mut driver) = bound().await;
        let before = lock(&host.shared.announced).clone();
        let name = Multiaddr::empty().with(libp2p::multiaddr::Protocol::P2p(host.me()));

        driver.on_observed(name);
        assert_eq!(*lock(&host.shared.announced), before);
        driver.on_observed("/ip4/127.0.0.2/tcp/1".parse().expect("valid"));
        assert_eq!(*lock(&host.shared.announced), before, "this machine has it, but nobody listens there");
        driver.on_observed("/ip4/1.2.3.4/tcp/1".parse().expect("valid"));
        assert_eq!(lock(&host.shared.announced).len(), before.len() + 1);
    }

    /// Otherwise a peer would record its own addresses as its neighbors', and return them in searches.
    #[tokio::test]
    async fn our_identify_push_is_not_mistaken_for_the_peers_answer() {
        let (host, mut driver) = bound().await;
        let (peer_id, address): (PeerId, Multiaddr) = (PeerId::random(), "/ip4/1.2.3.4/tcp/1".parse().expect("valid"));
        let (connection_id, info) = (
            ConnectionId::new_unchecked(1),
            identify::Info {
                public_key: Keypair::generate_ed25519().public(),
                protocol_version: String::new(),
                agent_version: String::new(),
                listen_addrs: vec![address.clone()],
                protocols: Vec::new(),
                observed_addr: address.clone(),
                signed_peer_record: None,
            },
        );
        let known = || lock(&host.shared.book).addresses(&peer_id, Instant::now());

        driver.on_identify(identify::Event::Pushed { connection_id, peer_id, info: info.clone() });
        assert_eq!(known(), []);
        driver.on_identify(identify::Event::Received { connection_id, peer_id, info });
        assert_eq!(known(), [address]);
    }

    #[test]
    fn a_relay_is_not_announced_at_an_address_that_only_it_can_use() {
        let relayed =
            |ip: &str| format!("/ip4/{ip}/tcp/1/p2p/{}/p2p-circuit", PeerId::random()).parse().expect("valid");
        let direct: Multiaddr = "/ip4/127.0.0.1/tcp/1".parse().expect("valid");
        let (here, there): (Multiaddr, Multiaddr) = (relayed("127.0.0.1"), relayed("1.2.3.4"));

        let all = vec![direct.clone(), here.clone(), there.clone()];
        assert_eq!(without_useless_relays(all), [direct.clone(), there]);
        assert_eq!(without_useless_relays(vec![direct.clone(), here.clone()]), [direct, here]);
    }
}
