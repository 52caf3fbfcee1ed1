//! One question and its answer at the port of a private network, for a guest that does not have the secret yet. Such a
//! connection never reaches the swarm.
//!
//! ```text
//! guest: GREETING    both: the noise handshake of libp2p    guest: a line    host: a line
//! ```

use crate::{Endpoint, Socket};
use futures::future::BoxFuture;
use futures::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::{Multiaddr, PeerId, noise};
use libp2p_identity::Keypair;
use std::io;
use std::sync::Arc;
use tokio_util::compat::TokioAsyncReadCompatExt;

/// Other connections begin with 24 random bytes, or with the greeting of libp2p.
const GREETING: &[u8; 16] = b"/cluster/guest/1";

/// The longest line. An answer can list a thousand peers.
const LINE_BYTES_MAX: u64 = 128 << 10;

/// Answers guests.
pub trait Reception: Send + Sync + 'static {
    /// Whether one is expected. Otherwise the port says nothing to anybody without the secret.
    fn is_open(&self) -> BoxFuture<'_, bool>;

    /// The answer for the guest who has the key with this ID. That can be anybody.
    fn answer(&self, guest: PeerId, question: String) -> BoxFuture<'_, String>;
}

/// Why a guest has got no answer.
#[derive(Debug, thiserror::Error)]
pub enum VisitError {
    /// There is no connection.
    #[error("{0}")]
    Unreachable(String),
    /// The peer there expects no guest, or has another ID than the address says.
    #[error("the peer does not expect this invitation")]
    Unexpected,
}

/// Asks the peer with this address and ID.
///
/// # Errors
/// As [`VisitError`] says.
pub async fn visit(address: &Multiaddr, key: &Keypair, question: &str) -> Result<String, VisitError> {
    let (place, host) = crate::split(address);
    let endpoint = Endpoint::try_from(&place).map_err(|error| VisitError::Unreachable(error.to_string()))?;
    let late = |_| VisitError::Unreachable(endpoint.timed_out().to_string());
    let connected = tokio::time::timeout(crate::SETUP_MAX, endpoint.connect()).await.map_err(late)?;
    let mut socket = connected.map_err(|error| VisitError::Unreachable(error.to_string()))?.compat();
    let exchange = async {
        socket.write_all(GREETING).await.ok()?;
        let secured = noise::Config::new(key).ok()?.upgrade_outbound(socket, "/noise").await.ok();
        let (_, mut stream) = secured.filter(|(peer, _)| Some(*peer) == host)?;
        write_line(&mut stream, question).await.ok()?;
        read_line(&mut stream).await.ok()
    };
    tokio::time::timeout(crate::SETUP_MAX, exchange).await.map_err(late)?.ok_or(VisitError::Unexpected)
}

/// Returns an incoming connection, unless it is that of a guest. Whoever dials sends first.
pub(crate) async fn pass(
    socket: Box<dyn Socket>,
    reception: Option<Arc<dyn Reception>>,
    key: Keypair,
) -> io::Result<Box<dyn Socket>> {
    let Some(reception) = reception else { return Ok(socket) };
    if !reception.is_open().await {
        return Ok(socket);
    }
    let mut socket = BufReader::with_capacity(GREETING.len(), socket);
    if socket.fill_buf().await? != GREETING {
        return Ok(Box::new(socket));
    }
    socket.consume_unpin(GREETING.len());
    let handshake = noise::Config::new(&key).map_err(io::Error::other)?.upgrade_inbound(socket, "/noise");
    let (guest, mut stream) = handshake.await.map_err(io::Error::other)?;
    let answer = reception.answer(guest, read_line(&mut stream).await?).await;
    write_line(&mut stream, &answer).await?;
    Err(io::Error::other("it was that of a guest"))
}

async fn write_line(stream: &mut (impl AsyncWrite + Unpin), line: &str) -> io::Result<()> {
    stream.write_all(format!("{line}\n").as_bytes()).await?;
    stream.flush().await
}

async fn read_line(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line).await?;
    if line.pop() == Some('\n') { Ok(line) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
