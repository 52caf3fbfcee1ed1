//! The way to the location: repeats requests that can succeed later, and limits the rate. `object_store` would end its retries
//! within seconds, ignore `Retry-After`, and not sign again.

use cluster_component::backoff::Backoff;
use std::cell::Cell;
use std::error::Error as StdError;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const PAUSES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(15));

/// The patience with a server that has never answered this job. Its address is probably wrong.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A failure that can pass.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct Transient {
    pub(crate) reason: String,
    /// Whether it is an answer of the server.
    pub(crate) is_answer: bool,
    pub(crate) retry_after: Duration,
}

#[derive(Default)]
pub(crate) struct Link {
    /// For how long a request is repeated.
    pub(crate) patience: Duration,
    /// In bytes per second.
    rate: Option<u64>,
    has_answered: Cell<bool>,
    free_at: Cell<Option<Instant>>,
}

impl Transient {
    pub(crate) fn of(error: &object_store::Error) -> Option<&Self> {
        std::iter::successors(error.source(), |error| (*error).source()).find_map(|error| error.downcast_ref())
    }
}

impl Link {
    pub(crate) fn new(patience: Duration, rate: Option<u64>) -> Self {
        Self { patience, rate, ..Self::default() }
    }

    /// Repeats a request for up to this time, or the link's patience. All our requests can be repeated.
    pub(crate) async fn repeat<T>(
        &self,
        limit: Duration,
        request: impl AsyncFn() -> object_store::Result<T>,
    ) -> object_store::Result<T> {
        let mut pauses = PAUSES;
        let mut failing_since = None;
        loop {
            let answer = request().await;
            let transient = answer.as_ref().err().and_then(Transient::of);
            self.has_answered.set(self.has_answered.get() || transient.is_none_or(|it| it.is_answer));
            let Some(transient) = transient else { return answer };
            if failing_since.is_none() {
                tracing::warn!(
                    reason = crate::bucket::reason(&transient.reason),
                    "retrying a request to the backup location"
                );
            }
            let limit = if self.has_answered.get() { limit } else { limit.min(FIRST_ANSWER_WITHIN) };
            let left =
                limit.min(self.patience).saturating_sub(failing_since.get_or_insert_with(Instant::now).elapsed());
            if left.is_zero() {
                return answer;
            }
            sleep(pauses.next_pause().max(transient.retry_after).min(left)).await;
        }
    }

    /// Waits until the earlier transfers are within the rate, and counts this one.
    pub(crate) async fn pace(&self, bytes: usize) {
        let Some(rate) = self.rate else { return };
        let turn = self.free_at.get().map_or(Instant::now(), |at| at.max(Instant::now()));
        self.free_at.set(Some(turn + Duration::from_secs_f64(bytes as f64 / rate as f64)));
        sleep_until(turn).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds until a request ends that fails for 100 s, and whether it has succeeded.
    async fn outcome(patience: u64, is_answer: bool, retry_after: u64) -> (u64, bool) {
        let begun = Instant::now();
        let request = async || {
            let transient =
                Transient { reason: String::new(), is_answer, retry_after: Duration::from_secs(retry_after) };
            let error = object_store::Error::Generic { store: "test", source: Box::new(transient) };
            if begun.elapsed().as_secs() < 100 { Err(error) } else { Ok(()) }
        };
        let answer = Link::new(Duration::from_secs(patience), None).repeat(Duration::MAX, request).await;
        (begun.elapsed().as_secs(), answer.is_ok())
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_outlasts_an_outage_of_a_server_that_has_answered() {
        assert!(matches!(outcome(600, true, 0).await, (100..=115, true)));
        assert_eq!(outcome(600, true, 70).await, (140, true));
        assert_eq!(outcome(50, true, 0).await, (50, false));
        assert_eq!(outcome(600, false, 0).await, (10, false));
    }

    #[tokio::test(start_paused = true)]
    async fn transfers_stay_within_the_rate() {
        let link = Link::new(Duration::ZERO, Some(100));
        let begun = Instant::now();

        futures::future::join_all([500, 200, 1].map(|bytes| link.pace(bytes))).await;

        assert_eq!(begun.elapsed().as_secs(), 7);
    }
}
