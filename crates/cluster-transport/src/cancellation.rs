//! Ends the streams of a connection with an error when the connection is over.
//!
//! yamux does not do this. When we close a connection, it does not wake the readers of its streams. When a connection
//! is lost, it reports a normal end of all streams, as if the other side had sent everything.

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{FusedFuture, Shared};
use parking_lot::{Mutex, MutexGuard};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The state that a connection and its streams share. All clones refer to the same connection.
#[derive(Clone)]
pub(crate) struct Cancellation {
    /// `None` once the connection is over. It stays locked while the multiplexer works, because the multiplexer wakes
    /// the readers before it reports that the connection was lost.
    connection: Arc<Mutex<Option<oneshot::Sender<Infallible>>>>,
    cancelled: Shared<oneshot::Receiver<Infallible>>,
}

impl Cancellation {
    pub(crate) fn new() -> Self {
        let (connection, cancelled) = oneshot::channel();
        Self { connection: Arc::new(Mutex::new(Some(connection))), cancelled: cancelled.shared() }
    }

    fn connection(&self) -> MutexGuard<'_, Option<oneshot::Sender<Infallible>>> {
        self.connection.lock()
    }

    pub(crate) fn cancel(&self) {
        *self.connection() = None;
    }

    /// Runs `work` on the multiplexer. If that returns an error, the connection is over.
    pub(crate) fn on_error<T, E>(&self, work: impl FnOnce() -> Poll<Result<T, E>>) -> Poll<Result<T, E>> {
        let mut connection = self.connection();
        let done = work();
        if matches!(done, Poll::Ready(Err(_))) {
            *connection = None;
        }
        done
    }

    /// Checks the result of an operation on a stream: returns an error if it would wait although the connection is
    /// over.
    pub(crate) fn checked<T>(&mut self, cx: &mut Context<'_>, done: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if done.is_pending() && (self.cancelled.is_terminated() || self.cancelled.poll_unpin(cx).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        done
    }

    /// As [`checked`](Self::checked), for reading: returns an error too if the stream seems to have ended, but only
    /// because the connection is over.
    pub(crate) fn checked_read(
        &mut self,
        cx: &mut Context<'_>,
        read: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if matches!(read, Poll::Ready(Ok(0))) && self.connection().is_none() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        self.checked(cx, read)
    }
}
