//! Asks peers to dial each public address of this node (AutoNAT v2).
//!
//! The library tests an address only once, and remembers every address that a peer claims to have seen. So its client is
//! replaced from time to time, and gets a limited number of addresses.
//!
//! It also sends all requests at once. Kubo answers those of one peer over one connection, which it closes after the first,
//! so it would report on the wrong address. A peer therefore gets one request at a time.

use cluster_transport::{Kind, is_relayed, kind, split};
use libp2p::autonat::v2::client::{Behaviour as Client, Event};
use libp2p::core::transport::PortUse;
use libp2p::core::{ConnectedPoint, Endpoint};
use libp2p::swarm::behaviour::ConnectionEstablished;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NewExternalAddrCandidate, NotifyHandler, THandler,
    THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use std::collections::{HashMap, HashSet};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// How often the addresses are tested again.
const RENEWED_EVERY: Duration = Duration::from_secs(1_800);

/// No more observed addresses are tested in that time. Behind some routers, each peer sees another port.
const OBSERVED_MAX: usize = 32;

/// The client, and what the next one must know.
pub(super) struct Probes {
    client: Client,
    since: Instant,
    addresses: HashSet<Multiaddr>,
    connections: HashMap<ConnectionId, (PeerId, ConnectedPoint)>,
    /// At most one request for each of `addresses`.
    waiting: Vec<Request>,
    /// The peers that have not answered a request yet. The library ends each request within 10 s.
    asked: HashMap<PeerId, ConnectionId>,
}

struct Request {
    peer: PeerId,
    connection: ConnectionId,
    event: THandlerInEvent<Client>,
}

impl Probes {
    pub(super) fn new() -> Self {
        Self {
            client: Client::default(),
            since: Instant::now(),
            addresses: HashSet::new(),
            connections: HashMap::new(),
            waiting: Vec::new(),
            asked: HashMap::new(),
        }
    }

    /// Has an address tested, unless that was done lately.
    pub(super) fn test(&mut self, address: &Multiaddr) {
        let addr = &split(address).0;
        if kind(addr) == Kind::Public && !is_relayed(addr) && self.addresses.insert(addr.clone()) {
            self.client.on_swarm_event(FromSwarm::NewExternalAddrCandidate(NewExternalAddrCandidate { addr }));
        }
    }

    /// Forgets the tests if they are old. The new client asks only peers that connect from now on, which the DHT does
    /// every few minutes.
    pub(super) fn renew(&mut self) {
        if self.since.elapsed() < RENEWED_EVERY {
            return;
        }
        *self = Self { connections: std::mem::take(&mut self.connections), ..Self::new() };
        // It panics at an event of a connection that it does not know.
        for (&connection_id, (peer_id, endpoint)) in &self.connections {
            self.client.on_swarm_event(FromSwarm::ConnectionEstablished(ConnectionEstablished {
                peer_id: *peer_id,
                connection_id,
                endpoint,
                failed_addresses: &[],
                other_established: 0,
            }));
        }
    }
}

impl NetworkBehaviour for Probes {
    type ConnectionHandler = THandler<Client>;
    type ToSwarm = Event;

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.client.handle_established_inbound_connection(id, peer, local, remote)
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.client.handle_established_outbound_connection(id, peer, address, role, port)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::NewExternalAddrCandidate(observed) if self.addresses.len() < OBSERVED_MAX => {
                return self.test(observed.addr);
            }
            FromSwarm::ConnectionEstablished(new) => {
                self.connections.insert(new.connection_id, (new.peer_id, new.endpoint.clone()));
            }
            FromSwarm::ConnectionClosed(closed) => {
                self.connections.remove(&closed.connection_id);
                self.waiting.retain(|request| request.connection != closed.connection_id);
                self.asked.retain(|_, connection| *connection != closed.connection_id);
            }
            _ => return,
        }
        self.client.on_swarm_event(event);
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, id: ConnectionId, event: THandlerOutEvent<Self>) {
        if self.asked.get(&peer) == Some(&id) {
            self.asked.remove(&peer);
        }
        self.client.on_connection_handler_event(peer, id, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Event, THandlerInEvent<Self>>> {
        while let Poll::Ready(action) = self.client.poll(cx) {
            let ToSwarm::NotifyHandler { peer_id, handler: NotifyHandler::One(connection), event } = action else {
                return Poll::Ready(action);
            };
            self.waiting.push(Request { peer: peer_id, connection, event });
        }
        let Some(next) = self.waiting.iter().position(|it| !self.asked.contains_key(&it.peer)) else {
            return Poll::Pending;
        };
        let Request { peer, connection, event } = self.waiting.remove(next);
        self.asked.insert(peer, connection);
        Poll::Ready(ToSwarm::NotifyHandler { peer_id: peer, handler: NotifyHandler::One(connection), event })
    }
}
