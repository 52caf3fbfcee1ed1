//! Accepts streams of one protocol from all peers that open them.

use super::{Behaviour, BehaviourEvent, swarm};
use crate::shares::{Share, Shares};
use crate::streams::Inbound;
use crate::{Options, listen};
use futures::StreamExt;
use futures::future::BoxFuture;
use libp2p::swarm::{Stream, StreamProtocol, SwarmEvent};
use libp2p::{Multiaddr, PeerId, Swarm};
use libp2p_identity::Keypair;
use std::fmt;

/// How many streams of one peer can be open at the same time. Further ones are reset.
const PER_PEER_MAX: usize = 128;

/// How many streams of all peers together can be open at the same time.
const ALL_MAX: usize = 1_024;

/// The options of a [`Callee`].
pub struct CalleeOptions {
    /// Its private key, which also determines its peer ID.
    pub key: Keypair,
    /// The secret that a peer must have to connect. `None`: anybody can connect.
    pub secret: Option<[u8; 32]>,
    /// The addresses to listen on.
    pub listen: Vec<Multiaddr>,
    /// The protocol of the streams that it accepts.
    pub protocol: &'static str,
    /// The name of the configuration key that contains the addresses, for error messages.
    pub setting: String,
}

impl fmt::Debug for CalleeOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CalleeOptions").field("listen", &self.listen).finish_non_exhaustive()
    }
}

/// A host that accepts streams. It only works while [`next`](Self::next) is awaited.
pub struct Callee {
    swarm: Swarm<Behaviour>,
    shares: Shares,
}

impl fmt::Debug for Callee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callee").field("id", self.swarm.local_peer_id()).finish_non_exhaustive()
    }
}

impl Callee {
    /// Starts to listen.
    ///
    /// # Errors
    /// When it cannot listen on any address, or the key cannot be used.
    pub fn bind(options: CalleeOptions) -> BoxFuture<'static, Result<Self, String>> {
        Box::pin(async move {
            let with = Options { secret: options.secret, ..Options::default() };
            let protocols = vec![StreamProtocol::new(options.protocol)];
            let mut swarm = swarm(&options.key, &with, protocols).map_err(|error| error.to_string())?;
            listen(&mut swarm, &options.listen, &options.setting).await?;
            Ok(Self { swarm, shares: Shares::new(PER_PEER_MAX, ALL_MAX) })
        })
    }

    /// Returns its peer ID.
    #[must_use]
    pub fn id(&self) -> PeerId {
        *self.swarm.local_peer_id()
    }

    /// Returns the addresses that it listens on, with the real ports, without its peer ID.
    #[must_use]
    pub fn addresses(&self) -> Vec<Multiaddr> {
        self.swarm.listeners().cloned().collect()
    }

    /// Returns the next stream, and the peer that opened it. Keep the share for as long as the stream is in use.
    /// *Cancel safety:* no stream is lost.
    pub async fn next(&mut self) -> (PeerId, Stream, Share) {
        loop {
            match self.swarm.select_next_some().await {
                SwarmEvent::Behaviour(BehaviourEvent::Streams(Inbound { peer, stream, .. })) => {
                    match self.shares.enter(peer) {
                        Some(share) => return (peer, stream, share),
                        None => tracing::debug!(%peer, "resetting a stream: too many are open"),
                    }
                }
                SwarmEvent::IncomingConnectionError { send_back_addr, error, .. } => {
                    let error = crate::root_cause(&error);
                    tracing::debug!(address = %send_back_addr, error, "an incoming connection failed");
                }
                SwarmEvent::ListenerClosed { addresses, reason: Err(error), .. } => {
                    tracing::error!(?addresses, %error, "a listener has closed");
                }
                _ => {}
            }
        }
    }
}
