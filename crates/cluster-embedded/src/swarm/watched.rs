//! Watches what a DHT does. The peers that it asks are in use. And only neighbors are in the table of local networks, so
//! the private addresses that it learns from them can be dialed. A server also names the clients that are
//! connected to it, which the library does not.

use super::Shared;
use super::dht::{self, Table};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::kad::{ConnectionType, KadPeer};
use libp2p::swarm::{
    ConnectionClosed, ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NotifyHandler, THandler,
    THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll};

/// A DHT, and whom it notifies.
pub(super) struct Watched {
    pub(super) dht: dht::Behaviour,
    table: Table,
    shared: Arc<Shared>,
    /// The addresses of the connected peers.
    pub(super) connected: HashMap<PeerId, Vec<Multiaddr>>,
    /// For each unanswered `FIND_NODE`, the connected peer that it is about. The library answers them in order.
    sought: VecDeque<Option<KadPeer>>,
}

type Received = THandlerOutEvent<dht::Behaviour>;
type Sent = THandlerInEvent<dht::Behaviour>;

impl Watched {
    pub(super) fn new(dht: dht::Behaviour, table: Table, shared: Arc<Shared>) -> Self {
        Self { dht, table, shared, connected: HashMap::new(), sought: VecDeque::new() }
    }

    fn connected_peer(&self, key: &[u8]) -> Option<KadPeer> {
        let (&node_id, addresses) = self.connected.get_key_value(&PeerId::from_bytes(key).ok()?)?;
        Some(KadPeer { node_id, multiaddrs: addresses.clone(), connection_ty: ConnectionType::Connected })
    }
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
        if let FromSwarm::ConnectionClosed(ConnectionClosed { peer_id, remaining_established: 0, .. }) = event {
            self.connected.remove(&peer_id);
        }
        self.dht.on_swarm_event(event);
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, id: ConnectionId, event: THandlerOutEvent<Self>) {
        if let Received::FindNodeReq { key, .. } = &event {
            self.sought.push_back(self.connected_peer(key).filter(|sought| sought.node_id != peer));
        }
        self.dht.on_connection_handler_event(peer, id, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        let mut event = self.dht.poll(cx);
        if let Poll::Ready(ToSwarm::NotifyHandler { event: Sent::FindNodeRes { closer_peers, .. }, .. }) = &mut event
            && let Some(Some(sought)) = self.sought.pop_front()
            && closer_peers.iter().all(|closer| closer.node_id != sought.node_id)
        {
            closer_peers.insert(0, sought);
        }
        if let Poll::Ready(ToSwarm::NotifyHandler { peer_id, handler: NotifyHandler::Any, .. }) = &event {
            // The library sends answers on the connection of their question, and its own questions on any.
            self.shared.uses.note(*peer_id);
        }
        event
    }
}
