//! Limits the bandwidth of streams that share one limit in bytes per second.

use futures::io::{AsyncRead, AsyncWrite};
use parking_lot::Mutex;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// The most bytes that are transferred at a time, so that all streams get their turns.
const PIECE: usize = 64 << 10;

/// A limit. After a stream has transferred something, it waits until everything that was transferred so far has taken
/// its time. So the streams that share the limit take turns.
#[derive(Debug)]
pub(super) struct Pace {
    bytes_per_second: u64,
    free_at: Mutex<Instant>,
}

impl Pace {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1), free_at: Mutex::new(Instant::now()) }
    }

    /// Counts transferred bytes. Returns when the same stream can continue.
    pub(super) fn passed(&self, bytes: usize) -> Instant {
        let takes = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let mut free_at = self.free_at.lock();
        *free_at = Instant::now().max(*free_at) + takes;
        *free_at
    }
}

/// One direction of a stream.
#[derive(Debug, Default)]
struct Lane {
    /// `None`: no limit.
    pace: Option<Arc<Pace>>,
    waiting: Option<Pin<Box<Sleep>>>,
}

impl Lane {
    /// Ready when the stream can transfer something.
    fn poll_free(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(waiting) = &mut self.waiting {
            ready!(waiting.as_mut().poll(cx));
            self.waiting = None;
        }
        Poll::Ready(())
    }

    /// Returns how many of these bytes can be transferred at once.
    fn most(&self, bytes: usize) -> usize {
        if self.pace.is_some() { bytes.min(PIECE) } else { bytes }
    }

    fn passed(&mut self, bytes: usize) {
        self.waiting = self.pace.as_ref().map(|pace| Box::pin(sleep_until(pace.passed(bytes))));
    }
}

/// A stream with a limit in each direction.
#[derive(Debug)]
pub(super) struct Paced<S> {
    stream: S,
    coming: Lane,
    going: Lane,
}

/// The bandwidth limits of a node.
#[derive(Debug, Clone, Default)]
pub(super) struct Paces {
    /// The limit for received data.
    pub(super) coming: Option<Arc<Pace>>,
    /// The limit for sent data.
    pub(super) going: Option<Arc<Pace>>,
}

impl Paces {
    pub(super) fn keep<S>(&self, stream: S) -> Paced<S> {
        let lane = |pace: &Option<Arc<Pace>>| Lane { pace: pace.clone(), waiting: None };
        Paced { stream, coming: lane(&self.coming), going: lane(&self.going) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        ready!(self.coming.poll_free(cx));
        let most = self.coming.most(buf.len());
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buf[..most]))?;
        self.coming.passed(read);
        Poll::Ready(Ok(read))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Paced<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.going.poll_free(cx));
        let most = self.going.most(buf.len());
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &buf[..most]))?;
        self.going.passed(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::io::{AsyncReadExt, AsyncWriteExt, Cursor};

    const RATE: u64 = 100_000;

    #[tokio::test(start_paused = true)]
    async fn streams_share_the_limit_fairly() {
        let paces = Paces { coming: Some(Arc::new(Pace::new(RATE))), going: None };
        let begun = Instant::now();
        let read = async || {
            let (mut stream, mut all) = (paces.keep(Cursor::new(vec![1; 1_000_000])), Vec::new());
            stream.read_to_end(&mut all).await.expect("read");
            (all.len(), begun.elapsed())
        };

        let ((one, first), (two, second)) = futures::join!(read(), read());

        assert_eq!((one, two), (1_000_000, 1_000_000));
        let seconds = |span: Duration| span.as_secs_f64();
        assert!((18.0..21.0).contains(&seconds(first.max(second))), "{first:?} {second:?}");
        assert!(seconds(first.min(second)) > 17.0, "{first:?} {second:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_upload_limit_does_not_apply_to_downloads() {
        let paces = Paces { coming: None, going: Some(Arc::new(Pace::new(RATE))) };
        let begun = Instant::now();
        let mut stream = paces.keep(Cursor::new(vec![1; 1_000_000]));
        stream.read_to_end(&mut Vec::new()).await.expect("read");
        assert_eq!(begun.elapsed(), Duration::ZERO);

        stream.write_all(&[2; 1_000_000]).await.expect("written");

        assert!((9.0..11.0).contains(&begun.elapsed().as_secs_f64()), "{:?}", begun.elapsed());
    }
}
