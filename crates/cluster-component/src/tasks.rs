//! Starts the tasks of components, and waits for their end. A panic in one of them is reported, so that the peer stops
//! instead of running on without that work.

use crate::jobs::JobList;
use crate::worker::Workers;
use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture};
use parking_lot::{Mutex, MutexGuard};
use std::any::Any;
use std::fmt;
use std::future::Future;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Notify, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// If a mutex is locked for longer than this, its holder may be waiting for the disk. Shorter waits are common, and
/// cheaper than handing the other tasks to another thread.
const LOCKED_MAX: Duration = Duration::from_micros(200);

/// Creates a task that must stay on one thread.
pub type LocalTask = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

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

    /// Creates and runs such a task on a thread for blocking work, so it need not be `Send`.
    fn spawn_local(&self, _name: &'static str, task: LocalTask) {
        self.spawn_blocking(Box::new(move || Handle::current().block_on(task())));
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
    /// The first panic in a task of the peer.
    panic: watch::Sender<Option<String>>,
    workers: Workers,
    jobs: JobList,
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

/// A task that is included in the number of running tasks. It is dropped before it is counted out.
struct Counted {
    task: BoxFuture<'static, ()>,
    _out: CountOut,
}

impl Future for Counted {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.task.poll_unpin(cx)
    }
}

/// The message of a panic.
#[must_use]
pub fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

impl TaskScope {
    /// An empty scope whose tasks run on `spawn`.
    #[must_use]
    pub fn new(spawn: Arc<dyn Spawn>) -> Self {
        Self {
            spawn,
            token: CancellationToken::new(),
            running: Arc::default(),
            panic: watch::Sender::default(),
            workers: Workers::default(),
            jobs: JobList::default(),
        }
    }

    /// An empty scope of the same peer, which is stopped separately. It shares the panics, the workers and the jobs.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self { token: CancellationToken::new(), running: Arc::default(), ..self.clone() }
    }

    /// Starts a task. It should end soon after [`stopping`](Self::stopping) is cancelled. Tasks that only wait for
    /// something outside can use [`spawn_until_stopped`](Self::spawn_until_stopped) instead.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn.spawn(name, self.supervised(name, Box::pin(task)));
    }

    /// As [`spawn`](Self::spawn), for a task that serves one connection, stream or request. Its panic ends only the
    /// task, so that no client can stop the peer.
    pub fn spawn_isolated(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn.spawn(name, self.counted(Box::pin(task)));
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
        self.spawn.spawn_thread(name, self.supervised(name, Box::pin(task)))
    }

    /// Runs work that waits for the disk on another thread, and returns its result; `None` if it panicked. *Cancel
    /// safety:* work that has begun runs to its end.
    pub async fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (result, done) = oneshot::channel();
        self.spawn.spawn_blocking(Box::new(move || drop(result.send(work()))));
        done.await.ok()
    }

    /// Starts a task that waits for the disk, and is not `Send`. It should end soon after [`stopping`](Self::stopping) is
    /// cancelled. Its panic ends only the task.
    pub fn spawn_local(&self, name: &'static str, task: impl FnOnce() -> LocalBoxFuture<'static, ()> + Send + 'static) {
        let (ended, has_ended) = oneshot::channel();
        self.spawn
            .spawn_local(name, Box::new(move || task().map(|()| ended.send(()).unwrap_or_default()).boxed_local()));
        self.spawn_isolated(name, has_ended.map(drop));
    }

    /// Starts a task that is dropped at its next `.await` when the scope is stopped.
    pub fn spawn_until_stopped(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn.spawn(name, self.supervised(name, self.until_stopped(Box::pin(task))));
    }

    /// Returns a future that ends with the task, or when the scope is stopped.
    pub fn until_stopped(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        Box::pin(self.token.clone().run_until_cancelled_owned(task).map(drop))
    }

    /// Returns when a task of the peer has panicked, with its name and its message.
    pub async fn panicked(&self) -> String {
        let mut panic = self.panic.subscribe();
        let reported = panic.wait_for(Option::is_some).await.expect("this scope is a sender");
        reported.clone().unwrap_or_default()
    }

    /// The workers of the peer.
    #[must_use]
    pub fn workers(&self) -> &Workers {
        &self.workers
    }

    /// The jobs of the peer.
    #[must_use]
    pub fn jobs(&self) -> &JobList {
        &self.jobs
    }

    fn counted(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        self.running.tasks.fetch_add(1, Ordering::SeqCst);
        Box::pin(Counted { task, _out: CountOut(Arc::clone(&self.running)) })
    }

    /// Counts a task, and reports its panic. The panic then goes on, so that it also fails a simulation.
    fn supervised(&self, name: &'static str, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let panic = self.panic.clone();
        self.counted(Box::pin(AssertUnwindSafe(task).catch_unwind().map(move |ended| {
            let Err(payload) = ended else { return };
            let report = format!("the task {name} has panicked: {}", panic_message(&*payload));
            panic.send_modify(|first| *first = first.take().or(Some(report)));
            resume_unwind(payload);
        })))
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

    struct OnTokio;

    impl Spawn for OnTokio {
        fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
            drop(tokio::spawn(task));
        }
    }

    #[tokio::test]
    async fn a_panic_is_reported_to_the_whole_peer_unless_its_task_is_isolated() {
        let tasks = TaskScope::new(Arc::new(OnTokio));
        let api_tasks = tasks.sibling();
        api_tasks.spawn_isolated("connection", async { panic!("a bad request") });
        api_tasks.stop().await;
        assert_eq!(tasks.panicked().now_or_never(), None);

        tasks.sibling().spawn_until_stopped("planner", async { panic!("no plan for {}", std::hint::black_box(7)) });

        assert_eq!(tasks.panicked().await, "the task planner has panicked: no plan for 7");
    }

    #[tokio::test]
    async fn a_panic_on_a_thread_of_its_own_is_reported_and_the_scope_can_stop() {
        let tasks = TaskScope::new(Arc::new(OnTokio));

        tasks.spawn_thread("writer", async { panic!("broken") }).unwrap();

        assert_eq!(tasks.panicked().await, "the task writer has panicked: broken");
        tasks.stop().await;
    }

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
