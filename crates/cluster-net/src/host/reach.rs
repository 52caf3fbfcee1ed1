//! Handles our reachability. If we can be reached from everywhere, we answer searches and relay connections
//! for others. If not, we ask others to relay for us.

use super::driver::Driver;
use crate::addresses::{is_relayed, split};
use crate::options::Reachability;
use cluster_types::{Multiaddr, PeerId};
use libp2p::autonat::v1::{Event, NatStatus};
use libp2p::kad::Mode;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::{FromSwarm, NetworkBehaviour, NewExternalAddrCandidate};
use libp2p::{dcutr, relay};

/// How many peers relay for us at the same time, as in the reference.
const RELAYS_MAX: usize = 2;

/// Returns the circuit address of a relay, given its own address.
pub(super) fn through(address: &Multiaddr, relay: PeerId) -> Multiaddr {
    split(address).0.with(Protocol::P2p(relay)).with(Protocol::P2pCircuit)
}

impl Driver {
    pub(super) fn on_autonat(&mut self, event: Event) {
        let Event::StatusChanged { new, .. } = event else { return };
        let reachability = match new {
            NatStatus::Public(_) => Reachability::Public,
            NatStatus::Private => Reachability::Private,
            NatStatus::Unknown => return,
        };
        tracing::info!(?reachability, "other peers have probed the reachability of this peer");
        // If the options say from where we can be reached, that is not changed.
        if !self.reachability_is_forced {
            self.set_reachability(reachability);
        }
    }

    pub(super) fn set_reachability(&mut self, reachability: Reachability) {
        self.reachability = Some(reachability);
        let public = reachability == Reachability::Public;
        let behaviour = self.swarm.behaviour_mut();
        behaviour.wan.set_mode(Some(if public { Mode::Server } else { Mode::Client }));
        if let Some(relay) = behaviour.relay.as_mut() {
            relay.set_status(Some(if public { relay::Status::Enable } else { relay::Status::Disable }));
        }
        if public {
            for listener in std::mem::take(&mut self.relays).into_keys() {
                self.swarm.remove_listener(listener);
            }
        }
        let peers: Vec<PeerId> = self.standing.keys().copied().collect();
        for peer in peers {
            self.reserve_at(peer);
        }
    }

    /// Asks a peer to relay for us, if it does that for others and we need it.
    pub(super) fn reserve_at(&mut self, peer: PeerId) {
        let Some(standing) = self.standing.get(&peer).filter(|standing| standing.relays) else { return };
        let needed = self.reachability == Some(Reachability::Private) && self.relays.len() < RELAYS_MAX;
        if !needed || is_relayed(&standing.address) || self.relays.values().any(|relay| *relay == peer) {
            return;
        }
        match self.swarm.listen_on(through(&standing.address, peer)) {
            Ok(listener) => drop(self.relays.insert(listener, peer)),
            Err(error) => tracing::debug!(%peer, %error, "cannot use a peer as a relay"),
        }
    }

    pub(super) fn on_relay(&self, event: &relay::client::Event) {
        match event {
            relay::client::Event::ReservationReqAccepted { relay_peer_id, renewal: false, .. } => {
                tracing::info!(peer = %relay_peer_id, "a relay now serves this peer");
            }
            event => tracing::debug!(?event, "relayed"),
        }
    }

    /// Notes an address for hole punching: one at which a peer really sees us. Others learn only of addresses with our
    /// own ports, and only if we do not announce them already. But routers can change the port, and behind a firewall
    /// the address is known from the start.
    pub(super) fn note_for_hole_punching(&mut self, seen: &Multiaddr) {
        if matches!(seen.iter().next(), Some(Protocol::Ip4(_) | Protocol::Ip6(_))) {
            let candidate = FromSwarm::NewExternalAddrCandidate(NewExternalAddrCandidate { addr: seen });
            self.swarm.behaviour_mut().dcutr.on_swarm_event(candidate);
        }
    }

    pub(super) fn on_hole_punch(&self, dcutr::Event { remote_peer_id, result }: &dcutr::Event) {
        match result {
            Ok(_) => tracing::info!(peer = %remote_peer_id, "now connected without a relay"),
            Err(error) => tracing::debug!(peer = %remote_peer_id, %error, "still connected through a relay"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::{Host, lock};

    /// Returns the mode in the DHT of the internet after each verdict.
    async fn modes_after(
        verdicts: [NatStatus; 3],
        reachability: Option<Reachability>,
    ) -> [(Option<Reachability>, Mode); 3] {
        let host = Host::on_loopback(reachability).await;
        let mut driver = lock(&host.driver).take().expect("it is not started");
        verdicts.map(|new| {
            driver.on_autonat(Event::StatusChanged { old: NatStatus::Unknown, new });
            (driver.reachability, driver.swarm.behaviour().wan.mode())
        })
    }

    #[tokio::test]
    async fn others_decide_whether_this_peer_serves_them_unless_the_options_do() {
        let public = NatStatus::Public("/ip4/1.2.3.4/tcp/9096".parse().expect("an address"));
        let verdicts = [public, NatStatus::Unknown, NatStatus::Private];
        let (server, client) =
            ((Some(Reachability::Public), Mode::Server), (Some(Reachability::Private), Mode::Client));

        assert_eq!(modes_after(verdicts.clone(), None).await, [server, server, client]);
        assert_eq!(modes_after(verdicts, Some(Reachability::Private)).await, [client; 3]);
    }
}
