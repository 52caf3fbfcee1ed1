//! The kinds of connections, and what the system knows about their other ends.

use super::tls::Replayed;
use cluster_component::ports::Duplex;
use futures::FutureExt;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf, Ready};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::server::TlsStream;
use tokio_util::compat::Compat;

/// Any connection. With one type for all, the server is compiled once.
pub(super) type Io = Box<dyn Cut>;

/// A connection that can be aborted so that the client does not mistake it for a clean close.
pub(super) trait Cut: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Makes the end of the connection look like a failure. The default does nothing, because TLS and libp2p signal a
    /// clean close explicitly.
    fn cut(&self) {}

    /// Whether the system knows that the client is gone.
    fn is_broken(&self) -> bool {
        false
    }

    /// Whether it knows that the client sends no more.
    fn has_ended(&self) -> bool {
        false
    }
}

impl Cut for TcpStream {
    fn cut(&self) {
        let _already_gone = self.set_zero_linger();
    }

    fn is_broken(&self) -> bool {
        self.peer_addr().is_err()
    }

    fn has_ended(&self) -> bool {
        is_read_closed(self, self.ready(Interest::READABLE))
    }
}

impl Cut for UnixStream {
    fn has_ended(&self) -> bool {
        is_read_closed(self, self.ready(Interest::READABLE))
    }
}

impl Cut for TlsStream<Replayed<Io>> {
    fn is_broken(&self) -> bool {
        self.get_ref().0.io.is_broken()
    }

    fn has_ended(&self) -> bool {
        self.get_ref().0.io.has_ended()
    }
}

impl Cut for Compat<Duplex> {}

/// Tokio notes the end of a stream also behind bytes that nobody has read, but only in its next turn. It reads a new connection
/// before that.
fn is_read_closed(socket: impl AsFd, ready: impl Future<Output = io::Result<Ready>>) -> bool {
    matches!(recv(socket, &mut [0_u8], RecvFlags::PEEK | RecvFlags::DONTWAIT), Ok((0, _)) | Err(Errno::CONNRESET))
        || tokio::task::unconstrained(ready).now_or_never().is_some_and(|ready| ready.is_ok_and(Ready::is_read_closed))
}

/// A connection that its requests can look at while hyper owns it.
pub(super) struct SharedIo(pub(super) Arc<Mutex<Io>>);

impl SharedIo {
    pub(super) fn new(io: Io) -> Self {
        Self(Arc::new(Mutex::new(io)))
    }
}

impl AsyncRead for SharedIo {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buf)
    }
}

impl AsyncWrite for SharedIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}
