//! How libp2p connections are made: TCP or WebSocket, the private network, noise or TLS, and yamux; or QUIC. Also the
//! client of web servers ([`WebClient`]), and plain connections to an IPFS daemon ([`Endpoint`]).
//!
//! The host of a peer, the embedded IPFS node and HTTP over libp2p all use this crate. It contains what every swarm
//! needs: listening, streams for protocols that live outside of the swarm ([`streams`]), and questions about addresses
//! (`address`, `kind`). It has only one swarm of its own, a minimal one that opens or accepts streams of a single
//! protocol (`plain`).

mod address;
mod bandwidth;
mod cancellation;
mod dial;
mod endpoint;
mod expanded;
mod filtered;
mod guard;
mod kind;
mod listen;
mod multiplexer;
mod names;
mod plain;
mod private;
mod reached;
mod reception;
mod restricted;
mod security;
mod shares;
mod silences;
pub mod streams;
mod tcp;
mod web;
mod web_checked;
mod web_proxy;
mod web_redirects;

pub use address::{is_dnsaddr, is_named, is_of_this_machine, is_quic, is_relayed, is_supported, split};
pub use bandwidth::{Meter, Totals};
pub use dial::{dial_reason, is_stranger};
pub use endpoint::{ByteStream, Endpoint, EndpointError, Family, PlainSocket};
pub use guard::{HungUp, WrongSecret, is_hung_up, is_wrong_secret, root_cause};
pub use kind::{Kind, kind};
pub use listen::{bind, listen, listen_where};
pub use names::{NameError, Names};
pub use plain::{CallError, Callee, CalleeOptions, Caller, CallerOptions};
pub use reception::{Reception, VisitError, visit};
pub use restricted::{Rule, restricted};
pub use security::{Security, SecurityError};
pub use shares::{Share, Shares};
pub use silences::Silences;
pub use web::{web_tls, web_tls_trusting};
pub use web_proxy::WebClient;
pub use web_redirects::{GetError, Redirects};

use expanded::Expanded;
use filtered::filtered;
use futures::future::Either;
use futures::io::{AsyncRead, AsyncWrite, BufReader};
use guard::Guard;
use libp2p::core::Transport;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerBox};
use libp2p::core::transport::{Boxed, OrTransport};
use libp2p::core::upgrade::Version;
use libp2p::{PeerId, dns, quic, relay, websocket};
use libp2p_identity::Keypair;
use private::Private;
use reached::Reached;
use std::io;
use std::num::NonZeroU8;
use std::time::Duration;
use tcp::Tcp;

/// How long a connection can take from its first byte until it is secured and multiplexed.
const SETUP_MAX: Duration = Duration::from_secs(10);

/// How many bytes are read from a socket at a time. Without a buffer, noise makes a system call for each 8 KiB, and TLS
/// for each 4 KiB. Every connection has one.
const READ_BYTES: usize = 32 << 10;

/// How many addresses of a peer are dialed at the same time: all that an address book keeps of it. With the 8 of the
/// library, the time limit of the others runs out while they wait, so that 8 dead addresses hide a good one.
const DIALED_ADDRESSES_MAX: NonZeroU8 = NonZeroU8::new(64).expect("not zero");

/// The settings that all swarms share. The library does not close idle connections: whoever drives the swarm closes
/// connections when there are too many.
#[must_use]
pub fn swarm_config() -> libp2p::swarm::Config {
    libp2p::swarm::Config::with_tokio_executor()
        .with_idle_connection_timeout(Duration::from_secs(u64::MAX))
        .with_dial_concurrency_factor(DIALED_ADDRESSES_MAX)
}

/// The options for making connections.
#[derive(Clone, Default)]
pub struct Options {
    /// The secret that the peers of a private network share. `None`: anybody can connect.
    pub secret: Option<[u8; 32]>,
    /// How connections are secured.
    pub security: Security,
    /// Counts the bytes of each protocol.
    pub meter: Meter,
    /// Answers guests, who lack the secret.
    pub reception: Option<std::sync::Arc<dyn Reception>>,
}

impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let private = self.secret.is_some();
        f.debug_struct("Options").field("private", &private).field("security", &self.security).finish_non_exhaustive()
    }
}

/// Why the transport could not be built.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The key cannot be used.
    #[error(transparent)]
    Security(#[from] SecurityError),
}

/// A transport whose connections are secured and multiplexed.
pub type Connections = Boxed<(PeerId, StreamMuxerBox)>;

/// Builds the transport: TCP and WebSocket, and also connections through relays when `relayed` is given.
///
/// # Errors
/// When the key cannot be used.
pub fn build(
    key: &Keypair,
    options: &Options,
    relayed: Option<relay::client::Transport>,
) -> Result<Connections, TransportError> {
    let reception = options.reception.clone();
    let own = key.clone();
    let sockets =
        sockets().and_then(move |socket, side| reception::pass(socket, reception.filter(|_| side.is_listener()), own));
    let direct = Reached(secured(sockets, key, options)?).boxed();
    match relayed {
        None => Ok(direct),
        Some(relayed) => {
            let relayed = secured(relayed, key, options)?;
            Ok(OrTransport::new(relayed, direct).map(|either, _| either.into_inner()).boxed())
        }
    }
}

/// Adds QUIC to a transport. QUIC has its own encryption and knows no private networks, so only hosts without a secret
/// can use it. The records of a `/dnsaddr` can then be addresses of any transport.
#[must_use]
pub fn with_quic(others: Connections, key: &Keypair, meter: Meter) -> Connections {
    let mut config = quic::Config::new(key);
    // With the default of 10 s, a short outage would end connections that TCP keeps.
    (config.handshake_timeout, config.max_idle_timeout) = (SETUP_MAX, 30_000);
    let quic = quic::tokio::Transport::new(config).map(move |(peer, muxer), _| (peer, metered(muxer, meter))).boxed();
    let quic = resolving(filtered(quic, restricted::allows)).boxed();
    // The layer for DNS names accepts every address, and fails later.
    let quic = filtered(quic, |address| is_quic(address) && !is_relayed(address));
    Expanded::new(OrTransport::new(quic, others).map(|either, _| either.into_inner()).boxed(), Names::system()).boxed()
}

fn resolving<T>(transport: T) -> dns::tokio::Transport<T> {
    let (config, options) = names::system_settings();
    dns::tokio::Transport::custom(transport, config, options)
}

/// The raw transport: TCP or WebSocket, to addresses with IP addresses or with DNS names.
///
/// The names in `/ws` and `/wss` addresses are resolved below the WebSocket layer, because it needs them to check
/// certificates. All other names are resolved above it, because a `/dnsaddr` may stand for either kind of address.
fn sockets() -> Boxed<Box<dyn Socket>> {
    let named = websocket::Config::new(resolving(Tcp::new())).map(|socket, _| boxed(socket));
    let inner = websocket::Config::new(Tcp::new()).map(|socket, _| boxed(socket));
    let inner = OrTransport::new(inner, Tcp::new().map(|socket, _| boxed(socket)));
    let other = resolving(inner.map(|either, _| either.into_inner()));
    OrTransport::new(named, other).map(|either, _| either.into_inner()).boxed()
}

/// A stream of bytes in both directions.
trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

fn boxed(socket: impl Socket + 'static) -> Box<dyn Socket> {
    Box::new(BufReader::with_capacity(READ_BYTES, socket))
}

/// Adds the private network, security and multiplexing to a raw transport. Relayed connections get all three a second
/// time, as in the reference.
fn secured<T>(raw: T, key: &Keypair, options: &Options) -> Result<Connections, TransportError>
where
    T: Transport + Send + Unpin + 'static,
    T::Output: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    T::Error: Send + Sync + 'static,
    T::Dial: Send + 'static,
    T::ListenerUpgrade: Send + 'static,
{
    let security = options.security.upgrade(key)?;
    let secret = options.secret;
    let meter = options.meter.clone();
    let connections = raw
        .and_then(move |socket, _| private(socket, secret))
        .upgrade(Version::V1Lazy)
        .authenticate(security)
        .multiplex(multiplexer::Upgrade::new())
        .timeout(SETUP_MAX)
        .boxed();
    Ok(connections.map(move |(peer, muxer), _| (peer, metered(muxer, meter))).boxed())
}

fn metered(
    muxer: impl StreamMuxer<Substream: Send, Error: Send + Sync> + Send + 'static,
    meter: Meter,
) -> StreamMuxerBox {
    StreamMuxerBox::new(bandwidth::Metered::new(Box::pin(muxer), meter))
}

async fn private<S>(socket: S, secret: Option<[u8; 32]>) -> io::Result<Guard<Either<Private<S>, S>>>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let socket = match secret {
        None => Either::Right(socket),
        Some(secret) => Either::Left(Private::begin(socket, secret).await.map_err(|_| guard::hung_up())?),
    };
    Ok(Guard::new(socket))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;
    use futures::io::{AsyncReadExt, Cursor};
    use std::pin::Pin;
    use std::task::{Context, Poll};

    fn bytes(hex: &str) -> Vec<u8> {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
    }

    /// A socket that returns prepared bytes when it is read, and ignores what is written.
    struct Replay(Cursor<Vec<u8>>);

    impl AsyncRead for Replay {
        fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.0).poll_read(cx, buf)
        }
    }

    impl AsyncWrite for Replay {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Ready(Ok(buf.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn read(socket: Vec<u8>, secret: Option<[u8; 32]>) -> io::Result<Vec<u8>> {
        block_on(async {
            let mut stream = private(Replay(Cursor::new(socket)), secret).await?;
            let mut plaintext = Vec::new();
            stream.read_to_end(&mut plaintext).await?;
            Ok(plaintext)
        })
    }

    /// The test data are the bytes that peers of the reference sent each other, with noise and with TLS, and their
    /// plaintext.
    #[test]
    fn the_private_network_of_the_reference_is_understood() {
        let vectors: serde_json::Value =
            serde_json::from_str(include_str!("../tests/data/private_network.json")).expect("vectors");
        let secret: [u8; 32] = bytes(vectors["secret_hex"].as_str().expect("text")).try_into().expect("32 bytes");
        let directions = vectors["directions"].as_array().expect("a list");
        for direction in directions {
            let field = |name: &str| bytes(direction[name].as_str().expect(name));
            assert_eq!(read(field("socket_hex"), Some(secret)).expect("understood"), field("plaintext_hex"));

            for other in [Some([1; 32]), None] {
                let error = read(field("socket_hex"), other).expect_err("noise");
                assert!(is_wrong_secret(&error), "{error}");
            }
        }
        assert_eq!(directions.len(), 6);
    }
}
