//! Counts the bytes of each protocol. It works on the streams of the multiplexer, below the protocols themselves, and
//! also ends these streams when their connection ends (see `cancellation`).
//!
//! The two sides negotiate the protocol in the first bytes of a stream, so these bytes are read along until the
//! listening side has agreed to a protocol. The bytes before that, and streams that never agree on a protocol, count
//! under the empty name.

use crate::cancellation::Cancellation;
use futures::io::{AsyncRead, AsyncWrite, IoSlice, IoSliceMut};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// How many protocols are counted separately. More of them come only from a hostile peer, and count under the empty
/// name.
const PROTOCOLS_MAX: usize = 128;

/// The longest line of a negotiation that is read, in bytes.
const LINE_MAX: usize = 256;

/// How many lines of a negotiation are read. If a peer offers more protocols than this, its stream counts under the
/// empty name.
const LINES_MAX: usize = 64;

/// How long a connection can take to send its queued data when we close it. A peer that is gone accepts nothing, and
/// the system notices that only after a quarter of an hour.
const CLOSING_MAX: Duration = Duration::from_secs(5);

/// How many bytes were transferred since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    /// Bytes received.
    pub received: u64,
    /// Bytes sent.
    pub sent: u64,
}

#[derive(Default)]
struct Counter {
    received: AtomicU64,
    sent: AtomicU64,
}

/// Counts the bytes of each protocol. All clones share the same counters.
#[derive(Clone, Default)]
pub struct Meter(Arc<Mutex<BTreeMap<String, Arc<Counter>>>>);

impl fmt::Debug for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.totals()).finish()
    }
}

impl Meter {
    /// Returns the totals of each protocol.
    #[must_use]
    pub fn totals(&self) -> BTreeMap<String, Totals> {
        let counters = self.0.lock();
        let totals = |counter: &Counter| Totals {
            received: counter.received.load(Ordering::Relaxed),
            sent: counter.sent.load(Ordering::Relaxed),
        };
        counters.iter().map(|(protocol, counter)| (protocol.clone(), totals(counter))).collect()
    }

    fn counter(&self, protocol: &str) -> Arc<Counter> {
        let mut counters = self.0.lock();
        let known = counters.contains_key(protocol) || counters.len() < PROTOCOLS_MAX;
        let protocol = if known { protocol } else { "" };
        Arc::clone(counters.entry(protocol.to_owned()).or_default())
    }
}

/// A multiplexer that counts the bytes of its streams, and ends the streams when it ends itself.
pub(crate) struct Metered<M> {
    inner: Pin<Box<M>>,
    meter: Meter,
    cancellation: Cancellation,
    /// Set when closing begins: the moment when we stop waiting for it.
    closing: Option<Pin<Box<Sleep>>>,
}

impl<M> Metered<M> {
    pub(crate) fn new(inner: Pin<Box<M>>, meter: Meter) -> Self {
        Self { inner, meter, cancellation: Cancellation::new(), closing: None }
    }
}

impl<M> Drop for Metered<M> {
    /// Cancels the streams first, because dropping the multiplexer wakes their readers.
    fn drop(&mut self) {
        self.cancellation.cancel();
    }
}

impl<M: StreamMuxer> StreamMuxer for Metered<M> {
    type Substream = MeteredStream<M::Substream>;
    type Error = M::Error;

    fn poll_inbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<Self::Substream, Self::Error>> {
        let this = &mut *self;
        let stream = ready!(this.cancellation.on_error(|| this.inner.as_mut().poll_inbound(cx)))?;
        Poll::Ready(Ok(MeteredStream::new(stream, &this.meter, Side::Listener, this.cancellation.clone())))
    }

    fn poll_outbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<Self::Substream, Self::Error>> {
        let this = &mut *self;
        let stream = ready!(this.cancellation.on_error(|| this.inner.as_mut().poll_outbound(cx)))?;
        Poll::Ready(Ok(MeteredStream::new(stream, &this.meter, Side::Dialer, this.cancellation.clone())))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.cancellation.cancel();
        if let Poll::Ready(closed) = self.inner.as_mut().poll_close(cx) {
            return Poll::Ready(closed);
        }
        let closing = self.closing.get_or_insert_with(|| Box::pin(sleep(CLOSING_MAX)));
        closing.as_mut().poll(cx).map(Ok)
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<StreamMuxerEvent, Self::Error>> {
        let this = &mut *self;
        this.cancellation.on_error(|| this.inner.as_mut().poll(cx))
    }
}

/// Which side of a stream we are. The listening side confirms the protocol, so this decides whether sent or received
/// bytes are searched for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Dialer,
    Listener,
}

/// A stream whose bytes are counted.
pub(crate) struct MeteredStream<S> {
    inner: Pin<Box<S>>,
    side: Side,
    counter: Arc<Counter>,
    /// `None` once the protocol is known, or the search for it was given up.
    search: Option<(Search, Meter)>,
    cancellation: Cancellation,
}

impl<S> MeteredStream<S> {
    fn new(stream: S, meter: &Meter, side: Side, cancellation: Cancellation) -> Self {
        let search = Some((Search::default(), meter.clone()));
        Self { inner: Box::pin(stream), side, counter: meter.counter(""), search, cancellation }
    }

    fn received(&mut self, parts: &[&[u8]], count: usize) {
        self.counter.received.fetch_add(count as u64, Ordering::Relaxed);
        if self.side == Side::Dialer {
            self.look(parts, count);
        }
    }

    fn sent(&mut self, parts: &[&[u8]], count: usize) {
        self.counter.sent.fetch_add(count as u64, Ordering::Relaxed);
        if self.side == Side::Listener {
            self.look(parts, count);
        }
    }

    /// Searches the bytes of the listening side for the protocol.
    fn look(&mut self, parts: &[&[u8]], mut count: usize) {
        let Some((search, meter)) = &mut self.search else { return };
        for part in parts {
            let here = part.len().min(count);
            count -= here;
            match search.feed(&part[..here]) {
                Found::NotYet => {}
                Found::Never => return self.search = None,
                Found::Protocol(protocol) => {
                    self.counter = meter.counter(&protocol);
                    return self.search = None;
                }
            }
        }
    }
}

/// Finds the agreed protocol in the lines that the listening side sends.
#[derive(Default)]
struct Search {
    /// The bytes of the current line so far; before `length` is known, the bytes of the length.
    line: Vec<u8>,
    length: Option<usize>,
    lines: usize,
}

enum Found {
    NotYet,
    Never,
    Protocol(String),
}

impl Search {
    fn feed(&mut self, bytes: &[u8]) -> Found {
        for byte in bytes {
            let Some(length) = self.length else {
                // A length takes one byte for lines shorter than 128 bytes, and two for others.
                self.line.push(*byte);
                if byte & 0x80 == 0 {
                    let length = self.line.iter().rev().fold(0, |sum, b| sum << 7 | usize::from(b & 0x7f));
                    self.length = Some(length);
                    self.line.clear();
                }
                if self.line.len() > 2 || self.length.is_some_and(|length| length == 0 || length > LINE_MAX) {
                    return Found::Never;
                }
                continue;
            };
            self.line.push(*byte);
            if self.line.len() == length {
                match self.end_of_line() {
                    Found::NotYet => {}
                    found => return found,
                }
            }
        }
        Found::NotYet
    }

    fn end_of_line(&mut self) -> Found {
        let line = std::mem::take(&mut self.line);
        self.length = None;
        self.lines += 1;
        match std::str::from_utf8(&line).ok().and_then(|line| line.strip_suffix('\n')) {
            Some("/multistream/1.0.0" | "na") if self.lines < LINES_MAX => Found::NotYet,
            Some(protocol) if protocol.starts_with('/') => Found::Protocol(protocol.to_owned()),
            _ => Found::Never,
        }
    }
}

impl<S: AsyncRead> AsyncRead for MeteredStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let read = self.inner.as_mut().poll_read(cx, buf);
        let count = ready!(self.cancellation.checked_read(cx, read))?;
        self.received(&[&buf[..count]], count);
        Poll::Ready(Ok(count))
    }

    fn poll_read_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
    ) -> Poll<io::Result<usize>> {
        let read = self.inner.as_mut().poll_read_vectored(cx, bufs);
        let count = ready!(self.cancellation.checked_read(cx, read))?;
        let parts: Vec<&[u8]> = bufs.iter().map(|buf| &**buf).collect();
        self.received(&parts, count);
        Poll::Ready(Ok(count))
    }
}

impl<S: AsyncWrite> AsyncWrite for MeteredStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = self.inner.as_mut().poll_write(cx, buf);
        let count = ready!(self.cancellation.checked(cx, written))?;
        self.sent(&[&buf[..count]], count);
        Poll::Ready(Ok(count))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.inner.as_mut().poll_write_vectored(cx, bufs);
        let count = ready!(self.cancellation.checked(cx, written))?;
        let parts: Vec<&[u8]> = bufs.iter().map(|buf| &**buf).collect();
        self.sent(&parts, count);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.inner.as_mut().poll_flush(cx);
        self.cancellation.checked(cx, flushed)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = self.inner.as_mut().poll_close(cx);
        self.cancellation.checked(cx, closed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::io::AsyncReadExt;
    use libp2p::core::muxing::StreamMuxerExt;
    use std::future::poll_fn;

    /// A fake multiplexer, which is its own stream: either the peer is silent, or the connection was lost.
    #[derive(Clone, Copy, PartialEq, Eq)]
    enum Gone {
        Silent,
        Lost,
    }

    impl StreamMuxer for Gone {
        type Substream = Self;
        type Error = io::Error;

        fn poll_inbound(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<Self>> {
            Poll::Pending
        }

        fn poll_outbound(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<Self>> {
            Poll::Ready(Ok(*self))
        }

        fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }

        fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
            match *self {
                Self::Silent => Poll::Pending,
                Self::Lost => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            }
        }
    }

    impl AsyncRead for Gone {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut [u8]) -> Poll<io::Result<usize>> {
            if *self == Self::Silent { Poll::Pending } else { Poll::Ready(Ok(0)) }
        }
    }

    impl AsyncWrite for Gone {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Pending
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }

        fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    #[tokio::test(start_paused = true)]
    async fn closing_a_connection_to_a_silent_peer_times_out_and_wakes_its_readers() {
        let mut muxer = Metered::new(Box::pin(Gone::Silent), Meter::default());
        let mut stream = poll_fn(|cx| muxer.poll_outbound_unpin(cx)).await.expect("a stream");
        let mut byte = [0];

        let both = futures::future::join(stream.read(&mut byte), muxer.close());
        let (read, closed) = tokio::time::timeout(CLOSING_MAX * 2, both).await.expect("both end");
        assert_eq!(read.expect_err("no end").kind(), io::ErrorKind::ConnectionReset);
        closed.expect("closed");
    }

    #[tokio::test]
    async fn a_lost_connection_is_an_error_and_not_the_end_of_the_stream() {
        let mut muxer = Metered::new(Box::pin(Gone::Lost), Meter::default());
        let mut stream = poll_fn(|cx| muxer.poll_outbound_unpin(cx)).await.expect("a stream");
        let mut byte = [0];
        assert_eq!(stream.read(&mut byte).await.expect("an end"), 0);

        poll_fn(|cx| muxer.poll_unpin(cx)).await.expect_err("lost");
        let error = stream.read(&mut byte).await.expect_err("no end");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }

    fn line(text: &str) -> Vec<u8> {
        let mut bytes = vec![u8::try_from(text.len() + 1).expect("short")];
        bytes.extend(text.as_bytes());
        bytes.push(b'\n');
        bytes
    }

    fn search(bytes: &[u8], step: usize) -> Option<String> {
        let mut search = Search::default();
        for part in bytes.chunks(step) {
            match search.feed(part) {
                Found::NotYet => {}
                Found::Never => return None,
                Found::Protocol(protocol) => return Some(protocol),
            }
        }
        None
    }

    #[test]
    fn the_protocol_is_what_the_listener_agrees_to() {
        let bytes = [line("/multistream/1.0.0"), line("na"), line("/ipfs/ping/1.0.0"), vec![0xff; 40]].concat();
        for step in [1, 3, 1000] {
            assert_eq!(search(&bytes, step).as_deref(), Some("/ipfs/ping/1.0.0"), "in steps of {step}");
        }
    }

    #[test]
    fn the_search_stops_at_an_invalid_negotiation() {
        assert_eq!(search(&[0xff; 400], 7), None);
        assert_eq!(search(&[0; 400], 7), None);
        assert_eq!(search(&line("na").repeat(LINES_MAX + 1), 9), None);
    }

    #[test]
    fn the_number_of_counted_protocols_is_bounded() {
        let meter = Meter::default();
        for n in 0..PROTOCOLS_MAX * 2 {
            meter.counter(&format!("/p/{n}"));
        }
        assert!(meter.totals().len() <= PROTOCOLS_MAX + 1);
    }
}
