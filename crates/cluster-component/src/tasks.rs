//! Starts the tasks of components, and waits for their end.

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use pin_project_lite::pin_project;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

/// If a mutex is locked for longer than this, its holder may be waiting for the disk. Shorter waits are common, and
/// cheaper than handing the other tasks to another thread.
const LOCKED_MAX: Duration = Duration::from_micros(200);

/// Runs tasks: the runtime of the process, or a simulation.
pub trait Spawn: Send + Sync + 'static {
    /// Runs the future to its end, concurrently with the caller.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>);

    /// Runs work that waits for the disk, on a thread that runs no async tasks.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        drop(tokio::task::spawn_blocking(work));
    }

    /// Runs a task that waits for the disk between its `.await`s, on a thread of its own.
    ///
    /// # Errors
    /// When the operating system refuses to create the thread.
    fn spawn_thread(&self, name: &'static str, task: BoxFuture<'static, ()>) -> std::io::Result<()> {
        let runtime = Handle::current();
        let run = move || {
            let _for_timers = runtime.enter();
            futures::executor::block_on(task);
        };
        std::thread::Builder::new().name(name.into()).spawn(run).map(drop)
    }
}

/// Does work that waits for the disk. Other tasks of the runtime go on meanwhile, if it has several threads.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    if has_threads() { tokio::task::block_in_place(work) } else { work() }
}

fn has_threads() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Locks a mutex whose holder may be waiting for the disk. Other tasks go on meanwhile, as with [`blocking`].
pub fn lock_blocking<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock_for(LOCKED_MAX).unwrap_or_else(|| blocking(|| mutex.lock()))
}

/// Does short work that can wait for the disk on another thread. Getting a thread takes several times as long as a read
/// from the page cache, so work that comes meanwhile shares it.
#[derive(Default)]
pub struct SharedBlocking(Arc<Mutex<Vec<Work>>>);

type Work = Box<dyn FnOnce() + Send>;

impl SharedBlocking {
    /// Returns the result of the work; `None` if it panicked, or other work before it. As with [`blocking`], a runtime
    /// with a single thread does it in place. *Cancel safety:* the work is still done.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        if !has_threads() {
            return Some(work());
        }
        let (result, done) = oneshot::channel();
        self.add(Box::new(move || drop(result.send(work()))));
        done.await.ok()
    }

    fn add(&self, work: Work) {
        let mut waiting = self.0.lock();
        waiting.push(work);
        if waiting.len() == 1 {
            drop(waiting);
            let shared = Arc::clone(&self.0);
            drop(tokio::task::spawn_blocking(move || {
                let waiting = std::mem::take(&mut *shared.lock());
                waiting.into_iter().for_each(|work| work());
            }));
        }
    }
}

impl fmt::Debug for SharedBlocking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedBlocking").finish_non_exhaustive()
    }
}

/// A group of tasks that are stopped together. The caller can wait for their end.
#[derive(Clone)]
pub struct TaskScope {
    spawn: Arc<dyn Spawn>,
    token: CancellationToken,
    running: Arc<Running>,
}

#[derive(Default)]
struct Running {
    tasks: AtomicUsize,
    ended: Notify,
}

/// Reduces the number of running tasks when a task's future is dropped, for whatever reason.
struct CountOut(Arc<Running>);

impl Drop for CountOut {
    fn drop(&mut self) {
        self.0.tasks.fetch_sub(1, Ordering::SeqCst);
        self.0.ended.notify_waiters();
    }
}

pin_project! {
    /// A task that is included in the number of running tasks.
    struct Counted<F> {
        #[pin]
        task: F,
        _out: CountOut,
    }
}

impl<F: Future<Output = ()>> Future for Counted<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.project().task.poll(cx)
    }
}

impl TaskScope {
    /// An empty scope whose tasks run on `spawn`.
    #[must_use]
    pub fn new(spawn: Arc<dyn Spawn>) -> Self {
        Self { spawn, token: CancellationToken::new(), running: Arc::default() }
    }

    /// Starts a task. It should end soon after [`stopping`](Self::stopping) is cancelled. Tasks that only wait for
    /// something outside can use [`spawn_until_stopped`](Self::spawn_until_stopped) instead.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn.spawn(name, Box::pin(Counted { task, _out: self.count_in() }));
    }

    /// As [`spawn`](Self::spawn), for a task that waits for the disk: it gets a thread of its own.
    ///
    /// # Errors
    /// When the operating system refuses to create the thread.
    pub fn spawn_thread(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> std::io::Result<()> {
        self.spawn.spawn_thread(name, Box::pin(Counted { task, _out: self.count_in() }))
    }

    /// Runs work that waits for the disk on another thread, and returns its result; `None` if it panicked. *Cancel
    /// safety:* work that has begun runs to its end.
    pub async fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (result, done) = oneshot::channel();
        self.spawn.spawn_blocking(Box::new(move || drop(result.send(work()))));
        done.await.ok()
    }

    fn count_in(&self) -> CountOut {
        self.running.tasks.fetch_add(1, Ordering::SeqCst);
        CountOut(Arc::clone(&self.running))
    }

    /// Starts a task that is dropped at its next `.await` when the scope is stopped.
    pub fn spawn_until_stopped(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        // An async block takes twice the memory for a future that is moved into it, so the task is boxed.
        let (token, task) = (self.token.clone(), Box::pin(task));
        self.spawn(name, async move {
            let _cut = token.run_until_cancelled(task).await;
        });
    }

    /// The signal to stop, for tasks that must finish something first.
    #[must_use]
    pub fn stopping(&self) -> CancellationToken {
        self.token.clone()
    }

    /// Stops all tasks, and waits until the last one has ended.
    pub async fn stop(&self) {
        self.token.cancel();
        loop {
            let ended = self.running.ended.notified();
            if self.running.tasks.load(Ordering::SeqCst) == 0 {
                return;
            }
            ended.await;
        }
    }
}

impl fmt::Debug for TaskScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskScope").field("tasks", &self.running.tasks.load(Ordering::SeqCst)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn work_that_hangs_delays_neither_the_runtime_nor_later_work() {
        let (shared, (begun, has_begun)) = (Arc::new(SharedBlocking::default()), oneshot::channel());
        let (release, released) = mpsc::channel();
        let (first, later) = (Arc::clone(&shared), Arc::clone(&shared));
        let hanging = tokio::spawn(async move { first.run(move || (begun.send(()), released.recv()).1).await });
        has_begun.await.unwrap();

        let all = async move { futures::future::join_all((0..100).map(|number| later.run(move || number))).await };
        let results = tokio::spawn(all).await.unwrap();

        assert_eq!(results, Vec::from_iter((0..100).map(Some)));
        release.send(7).unwrap();
        assert_eq!(hanging.await.unwrap(), Some(Ok(7)));
    }
}
