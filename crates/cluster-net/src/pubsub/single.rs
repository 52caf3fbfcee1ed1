//! Makes gossipsub send to each peer over only one connection at a time. It still receives on all of them.
//!
//! When two peers dial each other at the same moment, there are two connections. The library then sends the queued
//! messages over both, each with its own stream. But the reference reads only the newest stream and resets the other.
//! The messages on the reset stream are lost. If our subscriptions are among them, the peer does not know them for as
//! long as it stays connected.

use super::turns::Turns;
use futures::FutureExt;
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::behaviour::ConnectionEstablished;
use libp2p::swarm::handler::ConnectionEvent;
use libp2p::swarm::{
    ConnectionClosed, ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm,
    NetworkBehaviour, SubstreamProtocol, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Sleep;

/// How often a connection that can send checks for new messages while it has no stream: the library does not wake it.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The same while it has a stream. The stream may have broken, which only the library knows. The library drops
/// forwarded messages that have waited for a second.
const LOOK_EVERY_WHILE_OPEN: Duration = Duration::from_millis(750);

/// With many peers, that interval is this for each of them. Waking all their connections would cost more than the
/// messages do, and others forward what a broken stream loses.
const LOOK_EVERY_PER_PEER: Duration = Duration::from_millis(200);

/// Wraps a behaviour so that its handlers open streams on only one connection of each peer.
pub(crate) struct Single<B> {
    inner: B,
    turns: Turns,
}

impl<B> Single<B> {
    pub(super) fn new(inner: B) -> Self {
        Self { inner, turns: Turns::default() }
    }
}

impl<B> Deref for Single<B> {
    type Target = B;

    fn deref(&self) -> &B {
        &self.inner
    }
}

impl<B> DerefMut for Single<B> {
    fn deref_mut(&mut self) -> &mut B {
        &mut self.inner
    }
}

impl<B: NetworkBehaviour> Single<B> {
    fn handler(&self, peer: PeerId, id: ConnectionId, inner: THandler<B>) -> Handler<THandler<B>> {
        self.turns.enter(peer, id);
        Handler { inner, peer, id, turns: self.turns.clone(), held: None, is_open: false, look: None }
    }
}

impl<B: NetworkBehaviour> NetworkBehaviour for Single<B> {
    type ConnectionHandler = Handler<THandler<B>>;
    type ToSwarm = B::ToSwarm;

    fn handle_pending_inbound_connection(
        &mut self,
        id: ConnectionId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        self.inner.handle_pending_inbound_connection(id, local, remote)
    }

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let inner = self.inner.handle_established_inbound_connection(id, peer, local, remote)?;
        Ok(self.handler(peer, id, inner))
    }

    fn handle_pending_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: Option<PeerId>,
        addresses: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        self.inner.handle_pending_outbound_connection(id, peer, addresses, role)
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port_use: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let inner = self.inner.handle_established_outbound_connection(id, peer, address, role, port_use)?;
        Ok(self.handler(peer, id, inner))
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        let mut greeting = None;
        match &event {
            FromSwarm::ConnectionClosed(closed) => {
                self.turns.leave(closed.peer_id, closed.connection_id);
                greeting = (closed.remaining_established > 0).then(|| greeting_after(closed));
            }
            // Another part of the swarm may refuse a connection after this one made its handler.
            FromSwarm::DialFailure(failure) => {
                failure.peer_id.iter().for_each(|peer| self.turns.leave(*peer, failure.connection_id));
            }
            FromSwarm::ListenFailure(failure) => {
                failure.peer_id.iter().for_each(|peer| self.turns.leave(*peer, failure.connection_id));
            }
            _ => {}
        }
        self.inner.on_swarm_event(event);
        if let Some(greeting) = greeting {
            self.inner.on_swarm_event(greeting);
        }
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, id: ConnectionId, event: THandlerOutEvent<Self>) {
        self.inner.on_connection_handler_event(peer, id, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        self.inner.poll(cx)
    }
}

/// Makes the library send our subscriptions again, which it otherwise does only on the first connection to a peer.
///
/// This is needed when a peer has restarted and reconnected before we noticed that its old connection was dead: it has
/// lost our subscriptions. While scoring is off, the library does nothing else on a first connection.
fn greeting_after<'a>(closed: &ConnectionClosed<'a>) -> FromSwarm<'a> {
    FromSwarm::ConnectionEstablished(ConnectionEstablished {
        peer_id: closed.peer_id,
        connection_id: closed.connection_id,
        endpoint: closed.endpoint,
        failed_addresses: &[],
        other_established: 0,
    })
}

/// Wraps a handler so that it can open a stream only when it is the turn of its connection. Without a stream it sends
/// no messages.
pub(crate) struct Handler<H: ConnectionHandler> {
    inner: H,
    peer: PeerId,
    id: ConnectionId,
    turns: Turns,
    /// The request to open a stream, until it is the turn of this connection.
    held: Option<SubstreamProtocol<H::OutboundProtocol, H::OutboundOpenInfo>>,
    /// Whether a stream is being opened, or was opened. It may have broken since.
    is_open: bool,
    look: Option<Pin<Box<Sleep>>>,
}

type HandlerEvent<H> = ConnectionHandlerEvent<
    <H as ConnectionHandler>::OutboundProtocol,
    <H as ConnectionHandler>::OutboundOpenInfo,
    <H as ConnectionHandler>::ToBehaviour,
>;

impl<H: ConnectionHandler> Handler<H> {
    fn open(&mut self, protocol: SubstreamProtocol<H::OutboundProtocol, H::OutboundOpenInfo>) -> Poll<HandlerEvent<H>> {
        self.is_open = true;
        Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol })
    }

    /// Wakes this task regularly to check for new messages, because without a stream nothing else does.
    fn look_again(&mut self, cx: &mut Context<'_>) {
        let while_open = || LOOK_EVERY_WHILE_OPEN.max(LOOK_EVERY_PER_PEER * self.turns.peer_count());
        let every = || if self.is_open { while_open() } else { LOOK_EVERY };
        let look = self.look.get_or_insert_with(|| Box::pin(tokio::time::sleep(every())));
        while look.poll_unpin(cx).is_ready() {
            look.set(tokio::time::sleep(every()));
        }
    }
}

impl<H: ConnectionHandler> ConnectionHandler for Handler<H> {
    type FromBehaviour = H::FromBehaviour;
    type ToBehaviour = H::ToBehaviour;
    type InboundProtocol = H::InboundProtocol;
    type OutboundProtocol = H::OutboundProtocol;
    type InboundOpenInfo = H::InboundOpenInfo;
    type OutboundOpenInfo = H::OutboundOpenInfo;

    fn listen_protocol(&self) -> SubstreamProtocol<Self::InboundProtocol, Self::InboundOpenInfo> {
        self.inner.listen_protocol()
    }

    fn connection_keep_alive(&self) -> bool {
        self.inner.connection_keep_alive()
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<HandlerEvent<H>> {
        let is_turn = self.turns.is_turn_of(&self.peer, self.id, cx.waker());
        if is_turn && let Some(protocol) = self.held.take() {
            return self.open(protocol);
        }
        let mut event = self.inner.poll(cx);
        if !is_turn && let Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol }) = event {
            self.held = Some(protocol);
            event = self.inner.poll(cx);
        }
        match event {
            Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol }) => self.open(protocol),
            Poll::Pending if is_turn => {
                self.look_again(cx);
                Poll::Pending
            }
            event => event,
        }
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<Option<Self::ToBehaviour>> {
        self.inner.poll_close(cx)
    }

    fn on_behaviour_event(&mut self, event: Self::FromBehaviour) {
        self.inner.on_behaviour_event(event);
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<
            '_,
            Self::InboundProtocol,
            Self::OutboundProtocol,
            Self::InboundOpenInfo,
            Self::OutboundOpenInfo,
        >,
    ) {
        if matches!(event, ConnectionEvent::DialUpgradeError(_)) {
            (self.is_open, self.look) = (false, None);
        }
        self.inner.on_connection_event(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::core::ConnectedPoint;
    use libp2p::swarm::dummy;
    use std::convert::Infallible;

    /// Counts how often it is notified of the first connection of a peer. The library would send our subscriptions
    /// then.
    #[derive(Default)]
    struct Greeter {
        greeted: usize,
    }

    impl NetworkBehaviour for Greeter {
        type ConnectionHandler = dummy::ConnectionHandler;
        type ToSwarm = Infallible;

        fn handle_established_inbound_connection(
            &mut self,
            _: ConnectionId,
            _: PeerId,
            _: &Multiaddr,
            _: &Multiaddr,
        ) -> Result<THandler<Self>, ConnectionDenied> {
            Ok(dummy::ConnectionHandler)
        }

        fn handle_established_outbound_connection(
            &mut self,
            _: ConnectionId,
            _: PeerId,
            _: &Multiaddr,
            _: Endpoint,
            _: PortUse,
        ) -> Result<THandler<Self>, ConnectionDenied> {
            Ok(dummy::ConnectionHandler)
        }

        fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
            if let FromSwarm::ConnectionEstablished(ConnectionEstablished { other_established: 0, .. }) = event {
                self.greeted += 1;
            }
        }

        fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
            match event {}
        }

        fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Infallible, THandlerInEvent<Self>>> {
            Poll::Pending
        }
    }

    /// After a stream breaks, new messages must not wait for the next ping: the library drops them before that.
    #[tokio::test(start_paused = true)]
    async fn a_connection_looks_for_messages_even_if_its_stream_may_have_broken() {
        let (turns, peer, id) = (Turns::default(), PeerId::random(), ConnectionId::new_unchecked(1));
        turns.enter(peer, id);
        let inner = dummy::ConnectionHandler;
        let mut handler = Handler { inner, peer, id, turns, held: None, is_open: true, look: None };
        let mut looks = 0;

        let looking = std::future::poll_fn(|cx| {
            looks += 1;
            handler.poll(cx).map(drop)
        });
        let _endless = tokio::time::timeout(Duration::from_secs(21), looking).await;

        assert!(looks > 10, "{looks}");
    }

    #[test]
    fn subscriptions_are_resent_to_a_peer_that_reconnects_before_its_old_connection_closes() {
        let (mut single, peer) = (Single::new(Greeter::default()), PeerId::random());
        let endpoint = ConnectedPoint::Listener { local_addr: Multiaddr::empty(), send_back_addr: Multiaddr::empty() };
        let mut close = |id, remaining_established| {
            single.on_swarm_event(FromSwarm::ConnectionClosed(ConnectionClosed {
                peer_id: peer,
                connection_id: ConnectionId::new_unchecked(id),
                endpoint: &endpoint,
                cause: None,
                remaining_established,
            }));
            single.greeted
        };

        assert_eq!(close(1, 1), 1);
        assert_eq!(close(2, 0), 1);
    }
}
