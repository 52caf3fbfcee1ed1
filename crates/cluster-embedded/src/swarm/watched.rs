//! Watches what a DHT does. The peers that it asks are in use. And only neighbors are in the table of local networks, so
//! the private addresses that it learns from them can be dialed.

use super::Shared;
use super::dht::{self, Table};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NotifyHandler, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use std::sync::Arc;
use std::task::{Context, Poll};

/// A DHT, and whom it notifies.
pub(super) struct Watched {
    pub(super) dht: dht::Behaviour,
    pub(super) table: Table,
    pub(super) shared: Arc<Shared>,
}

impl NetworkBehaviour for Watched {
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
        if self.table == Table::Lan {
            self.shared.gate.vouch_for(&known);
        }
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
        let event = self.dht.poll(cx);
        if let Poll::Ready(ToSwarm::NotifyHandler { peer_id, handler: NotifyHandler::Any, .. }) = &event {
            // The library sends answers on the connection of their question, and its own questions on any.
            self.shared.uses.note(*peer_id);
        }
        event
    }
}
