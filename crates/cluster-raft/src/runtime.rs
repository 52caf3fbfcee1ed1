//! The clock, tasks and random numbers of the peer, for openraft and for this crate. With them, a simulation controls
//! all of raft, and a seed replays it.
//!
//! openraft's `AsyncRuntime` has only functions without `self`, so they find their peer in a task-local value. Every
//! call from outside runs in [`Runtime::enter`], and the tasks that it starts inherit the value.

use cluster_component::ports::{Clock, Entropy};
use cluster_component::tasks::TaskScope;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::AsyncRuntime;
use openraft::async_runtime::TokioOneShotSender;
use parking_lot::Mutex;
use pin_project_lite::pin_project;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::futures::TaskLocalFuture;

tokio::task_local! {
    static RUNTIME: Arc<Runtime>;
}

/// What the raft of one peer runs on.
pub(crate) struct Runtime {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) tasks: TaskScope,
    /// The deadline of a message to another member.
    pub(crate) network_timeout: Duration,
}

impl Runtime {
    /// Lets `work` use the functions of this module.
    pub(crate) fn enter<F: Future>(self: &Arc<Self>, work: F) -> TaskLocalFuture<Arc<Self>, F> {
        RUNTIME.scope(Arc::clone(self), work)
    }

    /// As [`enter`](Self::enter), for a test that runs its futures on this thread.
    #[cfg(test)]
    pub(crate) fn for_test<T>(test: impl FnOnce() -> T) -> T {
        use cluster_testkit::{Chance, TokioClock, TokioSpawn};
        let (clock, entropy) = (Arc::new(TokioClock::default()), Arc::new(Chance::new(1)));
        let (tasks, network_timeout) = (TaskScope::new(Arc::new(TokioSpawn)), Duration::from_secs(10));
        RUNTIME.sync_scope(Arc::new(Self { clock, entropy, tasks, network_timeout }), test)
    }
}

/// Starts a task that runs until it ends or the peer stops.
pub(crate) fn spawn(name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    let runtime = RUNTIME.get();
    runtime.tasks.spawn_until_stopped(name, runtime.enter(task));
}

/// As [`spawn`]. The receiver gets the output of the task; dropping it does not end the task.
pub(crate) fn spawn_for<T: Send + 'static>(
    name: &'static str,
    task: impl Future<Output = T> + Send + 'static,
) -> oneshot::Receiver<T> {
    let (output, ended) = oneshot::channel();
    spawn(name, task.map(|value| drop(output.send(value))));
    ended
}

/// Runs work that waits for the disk on another thread. Returns `None` if it panicked.
pub(crate) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    RUNTIME.get().tasks.run_blocking(work).await
}

pub(crate) fn sleep(span: Duration) -> Sleep {
    EngineRuntime::sleep_until(Instant::now() + span)
}

/// Returns `None` if the time is over before the work is done.
pub(crate) async fn in_time<F: Future>(span: Duration, work: F) -> Option<F::Output> {
    cluster_component::ports::in_time(&*RUNTIME.get().clock, span, work).await
}

pub(crate) fn random() -> u64 {
    RUNTIME.with(|runtime| runtime.entropy.next_u64())
}

/// The future of [`sleep`]. The mutex is never locked: it only makes the future `Sync`, as openraft requires.
pub(crate) struct Sleep(Mutex<BoxFuture<'static, ()>>);

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.get_mut().poll_unpin(cx)
    }
}

pin_project! {
    /// Work with a deadline.
    pub(crate) struct Timeout<F> {
        #[pin]
        work: F,
        over: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, &'static str>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        match this.work.poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => this.over.poll_unpin(cx).map(|()| Err("deadline exceeded")),
        }
    }
}

/// A moment of the peer's monotonic time, plus [`ORIGIN`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(Duration);

/// A clock begins at zero, and openraft computes moments before its own start. This is more than any timeout.
const ORIGIN: Duration = Duration::from_secs(1 << 40);

impl Instant {
    pub(crate) fn now() -> Self {
        Self(ORIGIN + RUNTIME.with(|runtime| runtime.clock.now().mono))
    }
}

impl openraft::Instant for Instant {
    fn now() -> Self {
        Self::now()
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(span))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(span))
    }
}

/// Zero if the other moment is later.
impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, span: Duration) {
        *self = *self + span;
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, span: Duration) {
        *self = *self - span;
    }
}

/// The functions of this module, as openraft calls them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct EngineRuntime;

impl AsyncRuntime for EngineRuntime {
    type JoinError = oneshot::error::RecvError;
    type JoinHandle<T: openraft::OptionalSend + 'static> = oneshot::Receiver<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = &'static str;
    type Timeout<R, F: Future<Output = R> + openraft::OptionalSend> = Timeout<F>;
    type ThreadLocalRng = Self;
    type OneshotSender<T: openraft::OptionalSend> = TokioOneShotSender<T>;
    type OneshotReceiverError = oneshot::error::RecvError;
    type OneshotReceiver<T: openraft::OptionalSend> = oneshot::Receiver<T>;

    fn spawn<F: Future<Output: Send + 'static> + Send + 'static>(task: F) -> Self::JoinHandle<F::Output> {
        spawn_for("raft-engine", task)
    }

    fn sleep(span: Duration) -> Sleep {
        sleep(span)
    }

    fn sleep_until(at: Instant) -> Sleep {
        let runtime = RUNTIME.get();
        Sleep(Mutex::new(Box::pin(async move { runtime.clock.sleep_until(at.0.saturating_sub(ORIGIN)).await })))
    }

    fn timeout<R, F: Future<Output = R> + Send>(span: Duration, work: F) -> Timeout<F> {
        Self::timeout_at(Instant::now() + span, work)
    }

    /// Extends the deadline by `network_timeout`. openraft 0.9 has no setting for the deadline of a message: it uses
    /// the heartbeat interval or the election timeout, which a long link exceeds. Its only other use of this function
    /// is to wait for its own end after a fatal error.
    fn timeout_at<R, F: Future<Output = R> + Send>(at: Instant, work: F) -> Timeout<F> {
        Timeout { work, over: Self::sleep_until(at + RUNTIME.with(|runtime| runtime.network_timeout)) }
    }

    /// Until the peer stops, only a panic ends a task without its output.
    fn is_panic(_: &Self::JoinError) -> bool {
        true
    }

    fn thread_rng() -> Self {
        Self
    }

    fn oneshot<T: Send>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (TokioOneShotSender(sender), receiver)
    }
}

impl rand_core::RngCore for EngineRuntime {
    fn next_u32(&mut self) -> u32 {
        random() as u32
    }

    fn next_u64(&mut self) -> u64 {
        random()
    }

    fn fill_bytes(&mut self, bytes: &mut [u8]) {
        rand_core::impls::fill_bytes_via_next(self, bytes);
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), rand_core::Error> {
        self.fill_bytes(bytes);
        Ok(())
    }
}
