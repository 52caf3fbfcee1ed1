//! yamux, with the frames that are ready at the same time sent together.
//!
//! The receive window of a stream begins at 256 KiB. The library doubles it whenever the reader takes half of it within
//! two round trips, so only fast readers on long links get large windows. Those of a connection total at most 1 GiB.

use futures::future::Ready;
use futures::io::{AsyncRead, AsyncWrite};
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade, UpgradeInfo};
use libp2p::yamux;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

/// How many streams a connection can carry. A peer that opens more loses the connection, so this is higher than what
/// the protocols allow for each peer.
const STREAMS_MAX: usize = 1_024;

/// Adds yamux to a secured connection.
#[derive(Clone)]
pub(crate) struct Upgrade(yamux::Config);

impl Upgrade {
    pub(crate) fn new() -> Self {
        let mut config = yamux::Config::default();
        config.set_max_num_streams(STREAMS_MAX);
        Self(config)
    }
}

impl UpgradeInfo for Upgrade {
    type Info = &'static str;
    type InfoIter = <yamux::Config as UpgradeInfo>::InfoIter;

    fn protocol_info(&self) -> Self::InfoIter {
        self.0.protocol_info()
    }
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> InboundConnectionUpgrade<S> for Upgrade {
    type Output = yamux::Muxer<Batched<S>>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Output>>;

    fn upgrade_inbound(self, socket: S, protocol: Self::Info) -> Self::Future {
        self.0.upgrade_inbound(Batched { socket, needs_flush: false }, protocol)
    }
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> OutboundConnectionUpgrade<S> for Upgrade {
    type Output = yamux::Muxer<Batched<S>>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Output>>;

    fn upgrade_outbound(self, socket: S, protocol: Self::Info) -> Self::Future {
        self.0.upgrade_outbound(Batched { socket, needs_flush: false }, protocol)
    }
}

/// A buffered socket that is flushed when yamux reads from it.
///
/// yamux flushes after each frame, which has at most 16 KiB and often only a header. Each flush would cost an encrypted
/// message, a system call and a packet. In each poll, yamux writes all frames that are ready, and then reads. It skips
/// the read only while a write is pending, which wakes it again. So no frame waits for a timer or for later frames.
pub(crate) struct Batched<S> {
    socket: S,
    needs_flush: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Batched<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.needs_flush {
            // A full socket must not stop reading: the other side may be waiting for room too.
            self.needs_flush = Pin::new(&mut self.socket).poll_flush(cx)?.is_pending();
        }
        Pin::new(&mut self.socket).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Batched<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.needs_flush = true;
        Pin::new(&mut self.socket).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Closing flushes the socket.
    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use futures::io::{AsyncWriteExt, BufWriter};
    use libp2p::core::muxing::StreamMuxerExt;
    use parking_lot::Mutex;
    use std::sync::Arc;
    use std::task::Waker;

    type Multiplexer = yamux::Muxer<Batched<BufWriter<Wire>>>;

    /// A socket that receives nothing, and keeps each write.
    #[derive(Clone, Default)]
    struct Wire {
        writes: Arc<Mutex<Vec<Vec<u8>>>>,
        /// `WouldBlock` stands for a full socket.
        fault: Arc<Mutex<Option<io::ErrorKind>>>,
    }

    impl Wire {
        /// How many of the messages each write contains.
        fn messages(&self) -> Vec<usize> {
            self.writes.lock().iter().map(|bytes| String::from_utf8_lossy(bytes).matches("message").count()).collect()
        }
    }

    impl AsyncRead for Wire {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut [u8]) -> Poll<io::Result<usize>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Wire {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            match *self.fault.lock() {
                Some(io::ErrorKind::WouldBlock) => return Poll::Pending,
                Some(kind) => return Poll::Ready(Err(kind.into())),
                None => self.writes.lock().push(buf.to_vec()),
            }
            Poll::Ready(Ok(buf.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn cx() -> Context<'static> {
        Context::from_waker(Waker::noop())
    }

    /// A multiplexer that was not polled since a message was written to each of three streams.
    fn with_three_messages() -> (Multiplexer, Wire) {
        let wire = Wire::default();
        let upgrade = Upgrade::new().upgrade_outbound(BufWriter::new(wire.clone()), "");
        let mut multiplexer = upgrade.now_or_never().unwrap().unwrap();
        for _ in 0..3 {
            let Poll::Ready(Ok(mut stream)) = multiplexer.poll_outbound_unpin(&mut cx()) else { panic!("no stream") };
            stream.write_all(b"message").now_or_never().unwrap().unwrap();
        }
        (multiplexer, wire)
    }

    #[test]
    fn frames_that_are_ready_are_sent_at_once_in_one_write() {
        let polls: [fn(&mut Multiplexer) -> bool; 3] = [
            |multiplexer| multiplexer.poll_unpin(&mut cx()).is_pending(),
            |multiplexer| multiplexer.poll_inbound_unpin(&mut cx()).is_pending(),
            |multiplexer| multiplexer.poll_close_unpin(&mut cx()).is_ready(),
        ];
        for poll in polls {
            let (mut multiplexer, wire) = with_three_messages();
            assert!(poll(&mut multiplexer));
            assert_eq!(wire.messages(), [3]);
        }
    }

    #[test]
    fn frames_are_sent_when_a_full_socket_has_room_again() {
        let (mut multiplexer, wire) = with_three_messages();
        for (fault, sent) in [(Some(io::ErrorKind::WouldBlock), vec![]), (None, vec![3])] {
            *wire.fault.lock() = fault;
            assert!(multiplexer.poll_unpin(&mut cx()).is_pending());
            assert_eq!(wire.messages(), sent);
        }
    }

    #[test]
    fn a_failed_flush_ends_the_connection() {
        let (mut multiplexer, wire) = with_three_messages();
        *wire.fault.lock() = Some(io::ErrorKind::BrokenPipe);
        let polled = multiplexer.poll_unpin(&mut cx()).map_ok(drop).map_err(|error| crate::root_cause(&error));
        assert_eq!(polled, Poll::Ready(Err("broken pipe".to_owned())));
    }
}
