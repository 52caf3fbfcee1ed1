//! The clock, tasks and random numbers of a real process.

use async_trait::async_trait;
use cluster_component::ports::{Clock, Entropy};
use cluster_component::tasks::Spawn;
use cluster_types::{Time, Timestamp};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The clock of the operating system. It waits with the timers of the tokio runtime.
#[derive(Debug)]
pub struct SystemClock {
    origin: Instant,
}

impl SystemClock {
    /// Returns a clock whose monotonic time starts now.
    #[must_use]
    pub fn new() -> Self {
        Self { origin: Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

#[async_trait]
impl Clock for SystemClock {
    fn now(&self) -> Time {
        let wall = match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(since) => Timestamp::from_unix(i64::try_from(since.as_secs()).unwrap_or(i64::MAX), since.subsec_nanos()),
            Err(before) => Timestamp::from_unix(-i64::try_from(before.duration().as_secs()).unwrap_or(i64::MAX), 0),
        };
        Time { mono: self.origin.elapsed(), wall }
    }

    async fn sleep_until(&self, at: Duration) {
        // If the moment is too far away to be represented, wait for one year.
        let deadline =
            self.origin.checked_add(at).unwrap_or_else(|| Instant::now() + Duration::from_secs(86_400 * 365));
        tokio::time::sleep_until(deadline.into()).await;
    }
}

/// The most threads that can wait for the disk. Each request that needs a hanging disk holds one, and without a free
/// one no other request is answered.
const WAITING_THREADS_MAX: usize = 8_192;

/// Creates the runtime of a peer.
///
/// # Errors
/// When the operating system refuses threads.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    // Below 2 GiB, the memory matters more than the time.
    #[cfg(all(target_os = "linux", target_env = "gnu", not(feature = "jemalloc")))]
    if cluster_component::memory::scaled(1) < 4 {
        crate::glibc::return_large_buffers();
    }
    tokio::runtime::Builder::new_multi_thread().max_blocking_threads(WAITING_THREADS_MAX).enable_all().build()
}

/// Runs tasks on a tokio runtime.
#[derive(Debug)]
pub struct TokioSpawn(tokio::runtime::Handle);

impl TokioSpawn {
    /// Uses the runtime of the caller.
    ///
    /// # Panics
    /// If this is called outside of a tokio runtime.
    #[must_use]
    pub fn current() -> Self {
        Self(tokio::runtime::Handle::current())
    }
}

impl Spawn for TokioSpawn {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        tracing::trace!(task = name, "starting");
        drop(self.0.spawn(task));
    }
}

/// Random numbers, with a seed from the operating system.
#[derive(Debug)]
pub struct SystemEntropy(Mutex<SmallRng>);

impl SystemEntropy {
    /// Returns a generator with a new random seed.
    #[must_use]
    pub fn new() -> Self {
        Self(Mutex::new(SmallRng::from_rng(&mut rand::rng())))
    }
}

impl Default for SystemEntropy {
    fn default() -> Self {
        Self::new()
    }
}

impl Entropy for SystemEntropy {
    fn next_u64(&self) -> u64 {
        self.0.lock().next_u64()
    }
}
