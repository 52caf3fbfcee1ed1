//! Opens streams to peers, for programs that are not peers themselves.

use super::{Behaviour, swarm};
use crate::streams::{OpenError, Opened};
use crate::{Options, TransportError, dial_reason, is_stranger};
use futures::StreamExt;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{DialError, Stream, StreamProtocol, SwarmEvent};
use libp2p::{Multiaddr, PeerId, Swarm};
use libp2p_identity::Keypair;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How many orders can be queued. Each caller waits for the answer to its order, so this limits the number of callers;
/// further ones wait for room.
const ORDERS_MAX: usize = 64;

/// How long it can take to open a stream, including the connection if there is none yet.
const OPEN_MAX: Duration = Duration::from_secs(30);

/// The options of a [`Caller`]. Each caller gets a new random key, and so a new peer ID.
#[derive(Debug, Clone, Copy, Default)]
pub struct CallerOptions {
    /// The secret of the peers that it connects to. `None`: they have none.
    pub secret: Option<[u8; 32]>,
}

/// Why a stream was not opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer cannot be reached, for this reason.
    #[error("{0}")]
    Unreachable(String),
    /// The peer with this ID answers at the address instead, as the text says.
    #[error("{1}")]
    OtherPeer(Box<PeerId>, String),
    /// The peer answers, but it has a different secret, or none.
    #[error(
        "failed to negotiate security protocol: the peer has a different secret, or none: use its \
         cluster.secret, or no secret if its API has its own libp2p host ({0})"
    )]
    OtherSecret(String),
    /// The peer does not support this protocol.
    #[error("failed to negotiate protocol: protocols not supported: [{0}]")]
    Unsupported(String),
}

struct Order {
    peer: PeerId,
    addresses: Vec<Multiaddr>,
    protocol: StreamProtocol,
    opened: oneshot::Sender<Result<Stream, CallError>>,
}

/// Opens streams. Clones share their connections, which are closed when the last clone is dropped.
#[derive(Clone)]
pub struct Caller {
    orders: mpsc::Sender<Order>,
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller").finish_non_exhaustive()
    }
}

impl Caller {
    /// Starts the task that holds the connections, on the current runtime. The task ends when the last clone is
    /// dropped.
    ///
    /// # Errors
    /// When the DNS settings of the system cannot be read.
    pub fn start(options: &CallerOptions) -> Result<Self, TransportError> {
        let with = Options { secret: options.secret, ..Options::default() };
        let swarm = swarm(&Keypair::generate_ed25519(), &with, Vec::new())?;
        let (orders, received) = mpsc::channel(ORDERS_MAX);
        // Ends when the last sender is dropped.
        drop(tokio::spawn(Driver { swarm, waiting: BTreeMap::new() }.run(received)));
        Ok(Self { orders })
    }

    /// Opens a stream. If there is no connection to the peer yet, it dials these addresses first. *Cancel safety:* if
    /// this is dropped, no stream stays open.
    ///
    /// # Errors
    /// When the peer cannot be reached, or does not support the protocol.
    pub async fn open(
        &self,
        peer: PeerId,
        addresses: Vec<Multiaddr>,
        protocol: &'static str,
    ) -> Result<Stream, CallError> {
        let (opened, answer) = oneshot::channel();
        let order = Order { peer, addresses, protocol: StreamProtocol::new(protocol), opened };
        let gone = || CallError::Unreachable("the connection ended".into());
        let opening = async {
            self.orders.send(order).await.map_err(|_| gone())?;
            answer.await.map_err(|_| gone())?
        };
        let late = || CallError::Unreachable(format!("{peer} did not answer within {OPEN_MAX:?}"));
        tokio::time::timeout(OPEN_MAX, opening).await.map_err(|_| late())?
    }
}

struct Driver {
    swarm: Swarm<Behaviour>,
    /// The orders that wait for a connection, by peer.
    waiting: BTreeMap<PeerId, Vec<Order>>,
}

impl Driver {
    async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        loop {
            // Orders come first. There are few of them, so they do not hold up the network.
            tokio::select! {
                biased;
                order = orders.recv() => match order {
                    Some(order) => self.obey(order),
                    None => return,
                },
                event = self.swarm.select_next_some() => self.on_event(event),
            }
        }
    }

    fn obey(&mut self, order: Order) {
        let peer = order.peer;
        if self.swarm.is_connected(&peer) {
            return self.open(order);
        }
        let dial = DialOpts::peer_id(peer)
            .addresses(order.addresses.clone())
            .condition(PeerCondition::DisconnectedAndNotDialing)
            .build();
        self.waiting.entry(peer).or_default().push(order);
        match self.swarm.dial(dial) {
            // Another order has started a dial to this peer already.
            Ok(()) | Err(DialError::DialPeerConditionFalse(_)) => {}
            Err(error) => self.fail(peer, &error),
        }
    }

    fn open(&mut self, Order { peer, protocol, opened, .. }: Order) {
        let (reply, answer): (Opened, _) = oneshot::channel();
        self.swarm.behaviour_mut().streams.open(peer, vec![protocol], reply);
        drop(tokio::spawn(async move {
            let outcome = match answer.await {
                Ok(Ok((stream, _))) => Ok(stream),
                Ok(Err(OpenError::Unsupported(names))) => Err(CallError::Unsupported(names)),
                Ok(Err(error)) => Err(CallError::Unreachable(error.to_string())),
                Err(_) => Err(CallError::Unreachable("the connection ended".into())),
            };
            let _caller_is_gone = opened.send(outcome);
        }));
    }

    fn fail(&mut self, peer: PeerId, error: &DialError) {
        let reason = dial_reason(error);
        let error = match error {
            DialError::WrongPeerId { obtained, .. } => CallError::OtherPeer(Box::new(*obtained), reason),
            _ if is_stranger(error) => CallError::OtherSecret(reason),
            _ => CallError::Unreachable(reason),
        };
        for order in self.waiting.remove(&peer).into_iter().flatten() {
            let _caller_is_gone = order.opened.send(Err(error.clone()));
        }
    }

    fn on_event<E>(&mut self, event: SwarmEvent<E>) {
        match event {
            SwarmEvent::ConnectionEstablished { peer_id, .. } => {
                for order in self.waiting.remove(&peer_id).into_iter().flatten() {
                    self.open(order);
                }
            }
            SwarmEvent::OutgoingConnectionError { peer_id: Some(peer), error, .. } => self.fail(peer, &error),
            _ => {}
        }
    }
}
