//! Waits for a disk that is full or fails. openraft stops at the first error of its storage, so writes are retried
//! until they succeed. Meanwhile the member serves reads, refuses changes and messages, and sends no heartbeats, so
//! that another one takes the lead.
//!
//! This relies on the contract of the datastore: a sync that succeeds also covers what an earlier, failed one did not.

use crate::runtime::{run_blocking, sleep};
use cluster_types::store::StoreError;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The wait before a failed write is retried.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// An error that the datastore may have caused.
pub(crate) trait FromStore {
    fn store_error(&self) -> Option<&StoreError>;
}

/// Whether the disk of this peer works.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    failure: watch::Sender<Option<StoreError>>,
    is_stopping: AtomicBool,
}

impl Disk {
    /// Repeats a write until the disk accepts it.
    ///
    /// # Errors
    /// When data is damaged, or the peer stops.
    pub(crate) async fn retry<T, E: FromStore, F: Future<Output = Result<T, E>>>(
        &self,
        write: impl Fn() -> F,
    ) -> Result<T, E> {
        let mut has_failed = false;
        loop {
            let written = write().await;
            let error = written.as_ref().err().and_then(E::store_error);
            let can_pass = |error: &&StoreError| !matches!(error, StoreError::Corrupt(_));
            let Some(error) = error.filter(can_pass).filter(|_| !self.is_stopping.load(Ordering::Relaxed)) else {
                if has_failed && written.is_ok() && self.failure.send_replace(None).is_some() {
                    tracing::info!("the disk works again: raft continues");
                }
                return written;
            };
            has_failed = true;
            if self.failure.send_replace(Some(error.clone())).is_none() {
                tracing::error!(%error, "raft cannot write: this peer refuses changes until its disk works again");
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// As [`retry`](Self::retry), on a thread for blocking work. If the write panics, so does the task of the engine.
    pub(crate) async fn retry_blocking<T: Send + 'static, E: FromStore + Send + 'static>(
        &self,
        write: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<T, E> {
        let write = Arc::new(write);
        self.retry(|| {
            let write = Arc::clone(&write);
            async { run_blocking(move || write()).await.expect("writes return errors, and do not panic") }
        })
        .await
    }

    /// Returns the error of the disk while a write is being retried.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.failure.borrow().clone().map_or(Ok(()), Err)
    }

    /// Does work, unless the disk fails before or during it.
    pub(crate) async fn unless_failing<T>(&self, work: impl Future<Output = T>) -> Result<T, StoreError> {
        let mut failure = self.failure.subscribe();
        let failed = async { failure.wait_for(Option::is_some).await.ok()?.clone() };
        // Order: work must not begin while the disk fails.
        tokio::select! {
            biased;
            Some(error) = failed => Err(error),
            done = work => Ok(done),
        }
    }

    /// Ends all retries, so that the engine can stop.
    pub(crate) fn stop_retrying(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}
