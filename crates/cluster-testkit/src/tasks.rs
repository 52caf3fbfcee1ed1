//! Runs tasks in tests, and waits for their effects.

use cluster_component::tasks::Spawn;
use futures::future::BoxFuture;
use std::time::Duration;

/// Runs tasks on the tokio runtime of the test.
#[derive(Debug, Clone, Copy, Default)]
pub struct TokioSpawn;

impl Spawn for TokioSpawn {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) {
        drop(tokio::spawn(task));
    }
}

/// Real time after which [`eventually`] gives up.
const DEADLINE: Duration = Duration::from_secs(20);

/// Lets the other tasks run until the condition holds.
///
/// # Panics
/// When it does not hold before a deadline of real time.
#[track_caller]
pub fn eventually<'a>(what: &'a str, mut condition: impl FnMut() -> bool + 'a) -> impl Future<Output = ()> + 'a {
    let caller = std::panic::Location::caller();
    async move {
        let until = tokio::time::Instant::now() + DEADLINE;
        while !condition() {
            assert!(tokio::time::Instant::now() < until, "{caller}: timed out waiting until {what}");
            tokio::task::yield_now().await;
        }
    }
}

/// Returns when all other tasks wait, to check that something does *not* happen.
///
/// # Panics
/// Unless the runtime has one thread, and its time is running.
pub async fn until_idle() {
    // Paused time moves on only when no task can run.
    tokio::time::pause();
    tokio::time::sleep(Duration::from_millis(1)).await;
    tokio::time::resume();
}
