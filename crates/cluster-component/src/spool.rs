//! Writes the lines of a log on a thread that can wait, so that a slow disk or a full pipe does not stop the async
//! threads.

use crate::tasks::blocking;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// How long lines are collected for one write. A process that is killed loses the lines of this time.
const COLLECTED_FOR: Duration = Duration::from_millis(2);

/// When this many bytes wait, about 30,000 lines, the task that adds another one waits too. No line is dropped.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// The lines that are on their way to one destination. They arrive in order. Cheap to clone.
#[derive(Clone)]
pub struct Spool(Arc<Shared>);

type Destination = Box<dyn FnMut(&[u8]) + Send>;

struct Shared {
    /// It is locked before `waiting`.
    destination: Mutex<Destination>,
    waiting: Mutex<Vec<u8>>,
}

/// Writes the waiting lines when it is dropped. A runtime that shuts down drops the work that has not begun.
struct Due(Spool);

impl Spool {
    /// `destination` gets one or more whole lines at a time.
    pub fn new(destination: impl FnMut(&[u8]) + Send + 'static) -> Self {
        Self(Arc::new(Shared { destination: Mutex::new(Box::new(destination)), waiting: Mutex::default() }))
    }

    /// Adds a line. In a task, it is written a moment later. Anywhere else, it is written when this returns, and so are
    /// all earlier ones: a process can end right after its main thread has logged.
    pub fn add(&self, line: &[u8]) {
        let bytes = {
            let mut waiting = self.0.waiting.lock();
            waiting.extend_from_slice(line);
            waiting.len()
        };
        if tokio::task::try_id().is_none() || bytes > WAITING_BYTES_MAX {
            blocking(|| self.write());
        } else if bytes == line.len() {
            let due = Due(self.clone());
            drop(tokio::task::spawn_blocking(move || {
                std::thread::sleep(COLLECTED_FOR);
                drop(due);
            }));
        }
    }

    fn write(&self) {
        let mut destination = self.0.destination.lock();
        let lines = std::mem::take(&mut *self.0.waiting.lock());
        if !lines.is_empty() {
            destination(&lines);
        }
    }
}

impl Drop for Due {
    fn drop(&mut self) {
        self.0.write();
    }
}

impl fmt::Debug for Spool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spool").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use tokio::runtime::{Builder, Runtime};

    const DEADLINE: Duration = Duration::from_secs(30);

    /// A spool that writes to the returned buffer, and hangs while that is locked.
    fn spool() -> (Spool, Arc<Mutex<Vec<u8>>>, Runtime) {
        let written = Arc::new(Mutex::new(Vec::new()));
        let destination = Arc::clone(&written);
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        (Spool::new(move |lines| destination.lock().extend_from_slice(lines)), written, runtime)
    }

    #[test]
    fn tasks_go_on_while_the_destination_hangs_and_the_end_of_the_runtime_loses_no_line() {
        let ((spool, written, runtime), (done, is_done)) = (spool(), mpsc::channel());
        let hanging = written.lock();

        runtime.spawn(async move {
            (0..=255).for_each(|byte| spool.add(&[byte]));
            done.send(())
        });

        assert_eq!(is_done.recv_timeout(DEADLINE), Ok(()));
        drop(hanging);
        drop(runtime);
        assert_eq!(*written.lock(), Vec::from_iter(0..=255));
    }

    #[test]
    fn a_full_spool_stops_only_the_task_that_logs() {
        let ((spool, written, runtime), (done, is_done)) = (spool(), mpsc::channel());
        let hanging = written.lock();

        let logging = runtime.spawn(async move {
            tokio::spawn(async move { done.send(()) });
            spool.add(&vec![0; WAITING_BYTES_MAX + 1]);
        });

        assert_eq!(is_done.recv_timeout(DEADLINE), Ok(()));
        assert!(!logging.is_finished());
        drop(hanging);
        runtime.block_on(logging).unwrap();
        assert_eq!(written.lock().len(), WAITING_BYTES_MAX + 1);
    }

    /// The runtime must not hold the lock of its threads while it drops new work (tokio, `blocking/pool.rs`).
    #[test]
    fn a_destination_can_log_while_the_runtime_shuts_down() {
        let ((log, written, runtime), (done, is_done)) = (spool(), mpsc::channel());
        let (failing, (turn, has_turn)) = (Spool::new(move |_| log.add(b"cannot write\n")), mpsc::sync_channel(0));
        runtime.spawn(async move {
            (0..2).for_each(|_| has_turn.recv().unwrap());
            failing.add(b"a request\n");
            done.send(())
        });
        turn.send(()).unwrap();

        runtime.shutdown_background();
        turn.send(()).unwrap();

        assert_eq!(is_done.recv_timeout(DEADLINE), Ok(()));
        assert_eq!(*written.lock(), b"cannot write\n");
    }

    #[test]
    fn a_line_from_outside_of_a_task_is_written_at_once_after_the_earlier_ones() {
        let (spool, written, runtime) = spool();
        let in_task = spool.clone();
        runtime.block_on(runtime.spawn(async move { in_task.add(b"first\n") })).unwrap();

        spool.add(b"second\n");

        assert_eq!(*written.lock(), b"first\nsecond\n");
    }
}
