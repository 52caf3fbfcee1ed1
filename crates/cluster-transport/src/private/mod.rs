//! The private network of libp2p: each side sends a random nonce, and then encrypts all that it sends with XSalsa20 and
//! the shared secret. This only keeps strangers out. Noise or TLS, inside of it, protect the data.

mod keystream;

use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use keystream::{Keystream, NONCE_BYTES};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// The most bytes that one write takes: the longest message of noise, with its length.
const WRITE_MAX: usize = (64 << 10) + 2;

/// A socket in a private network.
pub(crate) struct Private<S> {
    socket: S,
    incoming: Box<Keystream>,
    outgoing: Box<Keystream>,
    /// The bytes of the last write. They have used up their part of the key stream, so they must all be sent.
    encrypted: Vec<u8>,
    sent: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Private<S> {
    /// Exchanges the nonces. This succeeds whatever secret the other side has.
    pub(crate) async fn begin(mut socket: S, secret: [u8; 32]) -> io::Result<Self> {
        let (ours, mut theirs) = (rand::random::<[u8; NONCE_BYTES]>(), [0; NONCE_BYTES]);
        socket.write_all(&ours).await?;
        socket.flush().await?;
        socket.read_exact(&mut theirs).await?;
        let [incoming, outgoing] = [theirs, ours].map(|nonce| Box::new(Keystream::new(&secret, &nonce)));
        Ok(Self { socket, incoming, outgoing, encrypted: Vec::new(), sent: 0 })
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.encrypted.len() {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, &self.encrypted[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent += count,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Private<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.socket).poll_read(cx, buf))?;
        self.incoming.apply(&mut buf[..count]);
        Poll::Ready(Ok(count))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Private<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let (this, count) = (self.get_mut(), buf.len().min(WRITE_MAX));
        ready!(this.poll_send(cx))?;
        buf[..count].clone_into(&mut this.encrypted);
        this.outgoing.apply(&mut this.encrypted);
        this.sent = 0;
        let _the_next_write_or_flush_sends_the_rest = this.poll_send(cx)?;
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.socket).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio_util::compat::TokioAsyncReadCompatExt;

    #[tokio::test]
    async fn all_bytes_pass_through_a_socket_that_takes_few_at_a_time() {
        let (one, other) = tokio::io::duplex(1_000);
        let begun = futures::try_join!(Private::begin(one.compat(), [7; 32]), Private::begin(other.compat(), [7; 32]));
        let (mut writer, mut reader) = begun.expect("nonces were exchanged");
        let (sent, mut received) = (Vec::from_iter((0..3 * WRITE_MAX).map(|at| (at % 251) as u8)), Vec::new());

        let sending = async {
            writer.write_all(&sent).await?;
            writer.close().await
        };
        futures::try_join!(sending, reader.read_to_end(&mut received)).expect("sent");

        assert!(received == sent);
    }
}
