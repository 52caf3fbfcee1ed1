//! A minimal swarm: streams of one protocol, and the limits and checks that every connection needs. It has no
//! discovery, no pubsub and no relays.
//!
//! [`Caller`] opens streams, for programs that are not peers. [`Callee`] accepts them, for servers that are reached
//! over libp2p but are not peers of a cluster.

#![expect(unreachable_code, reason = "the derived behaviour passes on events of parts that have none")]

mod callee;
mod caller;

pub use callee::{Callee, CalleeOptions};
pub use caller::{CallError, Caller, CallerOptions};

use crate::{Connections, Options, TransportError, streams};
use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::swarm::{NetworkBehaviour, StreamProtocol};
use libp2p::{Swarm, identify, ping};
use libp2p_identity::Keypair;
use std::time::Duration;

/// How many connections one peer can have. One is enough, but there are two when both sides dial.
const PER_PEER_MAX: u32 = 8;

/// How many connections can be in setup at the same time, in each direction.
const PENDING_MAX: u32 = 256;

/// How many incoming connections can be open at the same time.
const INCOMING_MAX: u32 = 1_024;

/// How many new streams of one connection can negotiate their protocol at the same time. More of them wait in the
/// multiplexer.
const NEGOTIATING_MAX: usize = 64;

/// How long a connection without streams is kept, so that a caller that comes back soon need not dial again.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The agent version that other peers see.
const AGENT: &str = concat!("ipfs-cluster-rust/", env!("CARGO_PKG_VERSION"));

/// The parts of the swarm.
#[derive(NetworkBehaviour)]
struct Behaviour {
    limits: connection_limits::Behaviour,
    identify: identify::Behaviour,
    ping: ping::Behaviour,
    streams: streams::Behaviour,
}

/// Returns a swarm that accepts streams of these protocols.
fn swarm(key: &Keypair, with: &Options, protocols: Vec<StreamProtocol>) -> Result<Swarm<Behaviour>, TransportError> {
    let connections: Connections = crate::build(key, with, None)?;
    let limits = ConnectionLimits::default()
        .with_max_established_per_peer(Some(PER_PEER_MAX))
        .with_max_established_incoming(Some(INCOMING_MAX))
        .with_max_pending_incoming(Some(PENDING_MAX))
        .with_max_pending_outgoing(Some(PENDING_MAX));
    let identify = identify::Config::new_with_signed_peer_record(String::new(), key)
        .with_agent_version(AGENT.to_owned())
        .with_cache_size(0);
    let behaviour = Behaviour {
        limits: connection_limits::Behaviour::new(limits),
        identify: identify::Behaviour::new(identify),
        ping: ping::Behaviour::default(),
        streams: streams::Behaviour::new(protocols),
    };
    let config = crate::swarm_config()
        .with_idle_connection_timeout(IDLE_MAX)
        .with_max_negotiating_inbound_streams(NEGOTIATING_MAX);
    Ok(Swarm::new(connections, behaviour, key.public().to_peer_id(), config))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{AsyncReadExt, AsyncWriteExt};
    use libp2p::{Multiaddr, PeerId};

    const PROTOCOL: &str = "/test/1";
    const SECRET: [u8; 32] = [7; 32];

    /// Starts a server that sends back five bytes of each stream, and returns its peer ID and addresses.
    async fn echo(secret: Option<[u8; 32]>) -> (PeerId, Vec<Multiaddr>) {
        let listen = vec!["/ip4/127.0.0.1/tcp/0".parse().expect("an address")];
        let key = Keypair::generate_ed25519();
        let options = CalleeOptions { key, secret, listen, protocol: PROTOCOL, setting: "test".into() };
        let mut callee = Callee::bind(options).await.expect("listens");
        let at = (callee.id(), callee.addresses());
        drop(tokio::spawn(async move {
            loop {
                let (_, mut stream, _share) = callee.next().await;
                let mut bytes = [0; 5];
                stream.read_exact(&mut bytes).await.expect("read");
                stream.write_all(&bytes).await.expect("written");
                stream.close().await.expect("closed");
            }
        }));
        at
    }

    fn caller(secret: Option<[u8; 32]>) -> Caller {
        Caller::start(&CallerOptions { secret }).expect("a caller")
    }

    async fn ask(caller: &Caller, (peer, addresses): (PeerId, Vec<Multiaddr>)) -> Result<String, CallError> {
        let mut stream = caller.open(peer, addresses, PROTOCOL).await?;
        stream.write_all(b"hello").await.expect("written");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("read");
        Ok(answer)
    }

    #[tokio::test]
    async fn streams_go_to_a_server_with_and_without_a_secret() {
        for secret in [None, Some(SECRET)] {
            let (at, caller) = (echo(secret).await, caller(secret));
            for _ in 0..3 {
                assert_eq!(ask(&caller, at.clone()).await.as_deref(), Ok("hello"));
            }
        }
    }

    #[tokio::test]
    async fn a_wrong_secret_is_reported_to_the_caller() {
        for (theirs, ours) in [(Some(SECRET), None), (Some(SECRET), Some([8; 32])), (None, Some(SECRET))] {
            let error = ask(&caller(ours), echo(theirs).await).await.expect_err("refused");
            assert!(error.to_string().contains("secret"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_different_peer_at_the_address_is_rejected() {
        let (there, addresses) = echo(None).await;
        let error = ask(&caller(None), (PeerId::random(), addresses)).await.expect_err("somebody else");
        assert!(
            matches!(&error, CallError::OtherPeer(peer, reason) if **peer == there && reason.contains("another peer")),
            "{error}"
        );
    }

    #[tokio::test]
    async fn an_unsupported_protocol_is_reported() {
        let (peer, addresses) = echo(None).await;
        let error = caller(None).open(peer, addresses, "/other/1").await.expect_err("unsupported");
        assert_eq!(error, CallError::Unsupported("/other/1".into()));
    }
}
