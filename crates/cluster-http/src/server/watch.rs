//! The timeouts of a connection: closes it when it stalls.

use super::connection::Limits;
use super::remote::{Direction, Remote};
use super::target::Target;
use hyper::rt::{Read, ReadBufCursor, Write};
use parking_lot::Mutex;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;

/// What a connection is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The first byte of a request.
    Idle,
    /// The rest of a request's headers.
    Headers,
    /// The request's body, and the end of the response.
    Answering,
    /// The client, which has not read the whole response yet. The rest of the response is in a buffer.
    Sending,
}

/// Knows what a connection is waiting for, and until when.
///
/// hyper has a single timeout for the wait between requests and for the headers; the configuration has two.
pub(super) struct Watch {
    limits: Limits,
    pub(super) remote: Remote,
    /// Whether the current request is cancelled when its connection breaks.
    pub(super) ends_with_client: AtomicBool,
    /// Whether it is time to check for that.
    is_check_due: AtomicBool,
    state: Mutex<(Phase, Option<Instant>)>,
    /// The deadline for the client to read more of a response, or to send more of its request. It is set while the
    /// client is not reading.
    blocked: Mutex<Option<Instant>>,
}

impl Watch {
    pub(super) fn new(limits: Limits, remote: Remote) -> Self {
        let watch = Self {
            limits,
            remote,
            ends_with_client: false.into(),
            is_check_due: false.into(),
            state: Mutex::new((Phase::Idle, None)),
            blocked: Mutex::new(None),
        };
        watch.enter(Phase::Idle);
        watch
    }

    /// Begins a phase and its timeout. Only `Sending` has no timeout of its own: that of `Answering` continues.
    pub(super) fn enter(&self, phase: Phase) {
        let mut state = self.state.lock();
        let span = match phase {
            Phase::Sending => return state.0 = phase,
            Phase::Idle => self.limits.idle,
            Phase::Headers => self.limits.read_header,
            // The body of the request has its own timeout, because in an add the client sends it while the response is
            // being sent.
            Phase::Answering => self.limits.write,
        };
        self.remote.set_idle(phase == Phase::Idle);
        if phase == Phase::Headers {
            self.remote.on_wait(Direction::Request);
        }
        *state = (phase, (!span.is_zero()).then(|| Instant::now() + span));
    }

    fn state(&self) -> (Phase, Option<Instant>) {
        *self.state.lock()
    }

    fn on_read(&self) {
        if self.state().0 == Phase::Idle {
            self.enter(Phase::Headers);
        }
        // Many clients read nothing of the response before they have sent the whole request.
        let mut blocked = self.blocked.lock();
        *blocked = blocked.map(|_| Instant::now() + self.limits.stall);
    }

    /// All bytes of a response that were ready have been sent.
    fn on_flushed(&self) {
        if self.state().0 == Phase::Sending {
            self.enter(Phase::Idle);
        }
    }

    /// A write has made progress, or it waits for the client.
    fn on_write<T>(&self, written: &Poll<io::Result<T>>, bytes: fn(&T) -> usize) {
        match written {
            Poll::Ready(written) => self.remote.on_moved(Direction::Response, written.as_ref().map_or(0, bytes)),
            Poll::Pending => self.remote.on_wait(Direction::Response),
        }
        let mut blocked = self.blocked.lock();
        *blocked = match written {
            Poll::Ready(_) => None,
            Poll::Pending if self.limits.stall.is_zero() => None,
            Poll::Pending => blocked.or_else(|| Some(Instant::now() + self.limits.stall)),
        };
    }

    /// The deadline of the current wait, if there is one.
    fn until(&self) -> Option<Instant> {
        let blocked = *self.blocked.lock();
        [self.state().1, blocked].into_iter().flatten().min()
    }

    /// Returns when the connection has waited for too long.
    pub(super) async fn late(&self) {
        /// How often the deadline is read again, because it changes with the phase.
        const LOOK: Duration = Duration::from_secs(1);
        loop {
            let now = Instant::now();
            match self.until() {
                Some(until) if until <= now => return,
                Some(until) => tokio::time::sleep_until(until.min(now + LOOK)).await,
                None => tokio::time::sleep(LOOK).await,
            }
            let is_due = self.state().0 == Phase::Answering && self.ends_with_client.load(Ordering::Relaxed);
            self.is_check_due.store(is_due, Ordering::Relaxed);
        }
    }
}

/// Is dropped with the body of a response. As soon as the end of the response was sent, the connection waits for the
/// next request.
pub(super) struct LastIsSent(pub(super) Arc<Watch>);

impl Drop for LastIsSent {
    fn drop(&mut self) {
        self.0.enter(Phase::Sending);
    }
}

/// Reports to the watch when bytes are read or written.
pub(super) struct Watched<I> {
    pub(super) io: I,
    pub(super) watch: Arc<Watch>,
    pub(super) target: Target,
    pub(super) is_broken: fn(&I) -> bool,
}

impl<I: Read + Unpin> Read for Watched<I> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        let Self { io, watch, target, .. } = &mut *self;
        if watch.state().0 == Phase::Idle {
            target.begin();
        }
        let read = target.poll_read(io, cx, buf);
        if read.is_ready() {
            self.watch.on_read();
        }
        read
    }
}

impl<I: Write + Unpin> Write for Watched<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, buf);
        self.watch.on_write(&written, |bytes| *bytes);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper does not read while it answers a client that can half-close. But it flushes whenever its task wakes,
        // which `late` causes every second.
        if self.watch.is_check_due.swap(false, Ordering::Relaxed) && (self.is_broken)(&self.io) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.watch.on_write(&flushed, |()| 0);
        if flushed.is_ready() {
            // hyper flushes when its own buffer is empty.
            self.watch.on_flushed();
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.watch.on_write(&written, |bytes| *bytes);
        written
    }
}
