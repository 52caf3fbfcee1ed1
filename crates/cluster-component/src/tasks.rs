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
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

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
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Locks a mutex whose holder may be waiting for the disk. Other tasks go on meanwhile, as with [`blocking`].
pub fn lock_blocking<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock().unwrap_or_else(|| blocking(|| mutex.lock()))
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
