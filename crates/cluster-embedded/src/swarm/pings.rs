//! Pings peers on direct connections only.
//!
//! Kubo answers pings on two connections of a peer. Hole punching can make two next to the relayed one, so the last would count as
//! silent and be closed, and with it the stream on which Kubo sends its wants. A relay ends its connections by itself.

use cluster_transport::is_relayed;
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId, ping};
use std::task::{Context, Poll};

pub(super) struct Pings {
    direct: Toggle<ping::Behaviour>,
    /// It is off, and only makes handlers that do nothing.
    relayed: Toggle<ping::Behaviour>,
}

impl Pings {
    pub(super) fn new(config: ping::Config) -> Self {
        Self { direct: Some(ping::Behaviour::new(config)).into(), relayed: None.into() }
    }

    fn at(&mut self, address: &Multiaddr) -> &mut Toggle<ping::Behaviour> {
        if is_relayed(address) { &mut self.relayed } else { &mut self.direct }
    }
}

impl NetworkBehaviour for Pings {
    type ConnectionHandler = THandler<Toggle<ping::Behaviour>>;
    type ToSwarm = ping::Event;

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        // The remote address does not name the relay.
        self.at(local).handle_established_inbound_connection(id, peer, local, remote)
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.at(address).handle_established_outbound_connection(id, peer, address, role, port)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        self.direct.on_swarm_event(event);
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, id: ConnectionId, event: THandlerOutEvent<Self>) {
        self.direct.on_connection_handler_event(peer, id, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<ping::Event, THandlerInEvent<Self>>> {
        self.direct.poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::core::UpgradeInfo;
    use libp2p::swarm::ConnectionHandler;

    #[test]
    fn only_direct_connections_have_pings() {
        let mut pings = Pings::new(ping::Config::new());
        let id = ConnectionId::new_unchecked(0);
        let peer = PeerId::random();
        let mut has_pings = |address: &str| {
            let at = address.parse().expect("an address");
            let handlers = [
                pings.handle_established_inbound_connection(id, peer, &at, &Multiaddr::empty()),
                pings.handle_established_outbound_connection(id, peer, &at, Endpoint::Dialer, PortUse::Reuse),
            ];
            handlers.map(|handler| handler.expect("allowed").listen_protocol().upgrade().protocol_info().count() == 1)
        };

        assert_eq!(has_pings("/ip4/5.5.5.1/tcp/1"), [true; 2]);
        assert_eq!(has_pings(&format!("/ip4/5.5.5.1/tcp/1/p2p/{peer}/p2p-circuit")), [false; 2]);
    }
}
