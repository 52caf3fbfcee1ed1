//! The kinds of connections, and what the system knows about their other ends.

use super::tls::Replayed;
use futures::FutureExt;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, BufReader, Interest, ReadBuf, Ready};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::server::TlsStream;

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
    fn has_ended(&mut self) -> bool {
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

    fn has_ended(&mut self) -> bool {
        is_read_closed(&*self, self.ready(Interest::READABLE))
    }
}

impl Cut for UnixStream {
    fn has_ended(&mut self) -> bool {
        is_read_closed(&*self, self.ready(Interest::READABLE))
    }
}

impl Cut for TlsStream<Replayed<Io>> {
    fn is_broken(&self) -> bool {
        self.get_ref().0.io.is_broken()
    }

    fn has_ended(&mut self) -> bool {
        self.get_mut().0.io.has_ended()
    }
}

/// A libp2p stream, whose end shows only in a read.
pub(super) struct ReadAhead<S> {
    stream: BufReader<S>,
    /// That of the last read. A stream wakes only the latest.
    waker: Waker,
}

impl<S: AsyncRead> ReadAhead<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream: BufReader::with_capacity(1, stream), waker: Waker::noop().clone() }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Cut for ReadAhead<S> {
    fn has_ended(&mut self) -> bool {
        let next = Pin::new(&mut self.stream).poll_fill_buf(&mut Context::from_waker(&self.waker));
        matches!(next, Poll::Ready(Ok([]) | Err(_)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.waker.clone_from(cx.waker());
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn looking_for_the_end_of_a_stream_takes_none_of_its_bytes() {
        let (mut client, server) = tokio::io::duplex(8);
        let mut server = ReadAhead::new(server);
        client.write_u16(0x0102).await.expect("sent");

        assert!(!server.has_ended());
        assert_eq!(server.read_u16().await.ok(), Some(0x0102));
        assert!(!server.has_ended());
        drop(client);
        assert!(server.has_ended());
    }
}
