//! The DHT of local networks, for a node whose gate refuses private addresses. Only neighbours are in this table, so
//! the addresses that it learns from them can be dialed.

use super::dht;
use super::gate::Gate;
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use std::sync::Arc;
use std::task::{Context, Poll};

/// A DHT that vouches for its addresses.
pub(super) struct Lan {
    pub(super) dht: dht::Behaviour,
    pub(super) gate: Arc<Gate>,
}

impl NetworkBehaviour for Lan {
    type ConnectionHandler = THandler<dht::Behaviour>;
    type ToSwarm = libp2p::kad::Event;

    /// `Swarm::dial` calls this for every dial, and passes the addresses to the transport before it returns.
    fn handle_pending_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: Option<PeerId>,
        given: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        let known = self.dht.handle_pending_outbound_connection(id, peer, given, role)?;
        self.gate.vouch_for(&known);
        Ok(known)
    }

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.dht.handle_established_inbound_connection(id, peer, local, remote)
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.dht.handle_established_outbound_connection(id, peer, address, role, port)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        self.dht.on_swarm_event(event);
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, id: ConnectionId, event: THandlerOutEvent<Self>) {
        self.dht.on_connection_handler_event(peer, id, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        self.dht.poll(cx)
    }
}
