//! Connects the address book with the swarm, so that every other part of the swarm can dial peers by their peer ID.

use super::{Lasting, SharedBook};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::behaviour::AddressChange;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NewExternalAddrOfPeer, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm, dummy,
};
use libp2p::{Multiaddr, PeerId};
use parking_lot::MutexGuard;
use std::collections::VecDeque;
use std::task::{Context, Poll};
use std::time::Instant;

/// The connection to a peer turned out to lead to another address than the one that was dialed.
#[derive(Debug)]
pub(crate) struct Reached {
    pub(crate) peer: PeerId,
    pub(crate) address: Multiaddr,
}

/// Adds the addresses that the swarm learns to the book, and provides the known addresses for dials.
pub(crate) struct Behaviour {
    book: SharedBook,
    reached: VecDeque<Reached>,
}

impl Behaviour {
    pub(crate) fn new(book: SharedBook) -> Self {
        Self { book, reached: VecDeque::new() }
    }

    fn book(&self) -> MutexGuard<'_, super::Book> {
        self.book.lock()
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Reached;

    fn handle_pending_outbound_connection(
        &mut self,
        _id: ConnectionId,
        peer: Option<PeerId>,
        _addresses: &[Multiaddr],
        _role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        Ok(peer.map(|peer| self.book().addresses(&peer, Instant::now())).unwrap_or_default())
    }

    fn handle_established_inbound_connection(
        &mut self,
        _id: ConnectionId,
        _peer: PeerId,
        _local: &Multiaddr,
        _remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        _id: ConnectionId,
        _peer: PeerId,
        _address: &Multiaddr,
        _role: Endpoint,
        _port_use: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        let now = Instant::now();
        match event {
            FromSwarm::ConnectionEstablished(established) => {
                let mut book = self.book();
                let is_back = established.other_established == 0 && book.is_seen(&established.peer_id);
                if is_back && established.endpoint.is_dialer() {
                    tracing::info!("reconnected to {}", established.peer_id);
                }
                book.set_connected(established.peer_id, true, now);
                if established.endpoint.is_dialer() {
                    let address = established.endpoint.get_remote_address().clone();
                    book.add(established.peer_id, address, Lasting::Seen, now);
                }
            }
            FromSwarm::ConnectionClosed(closed) if closed.remaining_established == 0 => {
                self.book().set_connected(closed.peer_id, false, now);
            }
            FromSwarm::NewExternalAddrOfPeer(NewExternalAddrOfPeer { peer_id, addr }) => {
                self.book().add(peer_id, addr.clone(), Lasting::Rumour, now);
            }
            // The transport reports this for connections to DNS names, before anything else happens on them.
            FromSwarm::AddressChange(AddressChange { peer_id, new, .. }) => {
                self.reached.push_back(Reached { peer: peer_id, address: new.get_remote_address().clone() });
            }
            _ => {}
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Reached, THandlerInEvent<Self>>> {
        self.reached.pop_front().map_or(Poll::Pending, |reached| Poll::Ready(ToSwarm::GenerateEvent(reached)))
    }
}
