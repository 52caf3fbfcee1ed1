//! Lets short work run on async threads, but never on all of them at once. If the disk suddenly hangs, one thread goes on
//! serving everything that does not need it.

use cluster_component::tasks::blocking;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;
use tokio::runtime::Handle;

/// How long the free thread can stay asleep while another one hangs.
const WAKE_EVERY: Duration = Duration::from_millis(20);

/// Decides where short work runs.
pub(super) struct Inline {
    shared: Arc<Shared>,
    /// How many async threads can do such work at once.
    most: usize,
    watcher: Thread,
}

#[derive(Default)]
struct Shared {
    running: AtomicUsize,
    /// Whether work has begun since the watcher last looked.
    has_begun: AtomicBool,
    is_closed: AtomicBool,
}

/// Counts work as running until it is dropped.
struct Running<'a>(&'a AtomicUsize);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Inline {
    /// For the threads of this runtime.
    pub(super) fn new(runtime: Handle) -> std::io::Result<Self> {
        let (shared, most) = (Arc::<Shared>::default(), runtime.metrics().num_workers() - 1);
        let watched = Arc::clone(&shared);
        let watcher = thread::Builder::new().name("store-watcher".into()).spawn(move || watched.watch(&runtime))?;
        Ok(Self { shared, most, watcher: watcher.thread().clone() })
    }

    pub(super) fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        if tokio::task::try_id().is_none() {
            return work(); // This is no async thread.
        }
        let running = Running(&self.shared.running);
        if running.0.fetch_add(1, Ordering::SeqCst) >= self.most {
            drop(running);
            return blocking(work);
        }
        if !self.shared.has_begun.load(Ordering::SeqCst) && !self.shared.has_begun.swap(true, Ordering::SeqCst) {
            self.watcher.unpark();
        }
        work()
    }
}

impl Drop for Inline {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        self.watcher.unpark();
    }
}

impl Shared {
    /// Only one thread of tokio waits for sockets and timers, and it wakes no other before it runs a task. If that task hangs,
    /// the free threads sleep until somebody spawns a task.
    fn watch(&self, runtime: &Handle) {
        while !self.is_closed.load(Ordering::SeqCst) {
            let has_begun = self.has_begun.swap(false, Ordering::SeqCst);
            if self.running.load(Ordering::SeqCst) > 0 {
                drop(runtime.spawn(async {}));
            } else if !has_begun {
                thread::park();
            }
            thread::sleep(WAKE_EVERY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::RwLock;
    use std::sync::mpsc;

    #[test]
    fn timers_go_on_however_many_tasks_hang_in_short_work() {
        for tasks in [1, 2, 8] {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(3).enable_all().build().unwrap();
            let (inline, disk) = (Arc::new(Inline::new(runtime.handle().clone()).unwrap()), Arc::new(RwLock::new(())));
            let (hanging, (served, answers)) = (disk.write(), mpsc::channel());
            for _ in 0..tasks {
                let (inline, disk) = (Arc::clone(&inline), Arc::clone(&disk));
                runtime.spawn(async move {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    inline.run(|| drop(disk.read()));
                });
            }
            runtime.spawn(async move {
                tokio::time::sleep(Duration::from_millis(100)).await;
                served.send(())
            });

            let answer = answers.recv_timeout(Duration::from_secs(20));

            drop(hanging);
            assert_eq!(answer, Ok(()), "{tasks} tasks");
        }
    }
}
