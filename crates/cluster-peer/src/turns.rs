//! Lets the changes of one CID, or one followed name, at this peer take turns. Otherwise all but one of them would be outdated each time, and
//! a thousand clients would need half a million attempts.

use cluster_component::component::Subject;
use cluster_component::errors::ConsensusError;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// A queue for each subject that has callers.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<Subject, Queue>>);

#[derive(Default)]
struct Queue {
    callers: usize,
    /// It is granted in the order of arrival.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// How many callers have arrived.
    arrivals: u64,
    /// The last failure, and the number of arrivals until then.
    failure: Option<(ConsensusError, u64)>,
}

/// The turn of a caller, until it is dropped.
pub(crate) struct Turn<'a> {
    _granted: tokio::sync::OwnedMutexGuard<()>,
    place: Place<'a>,
}

impl Turn<'_> {
    /// Fails the callers that wait, too. Otherwise each would wait for the timeouts of all before it.
    pub(crate) fn fail(&self, error: &ConsensusError) {
        self.place.with_queue(|queue| queue.failure = Some((error.clone(), queue.arrivals)));
    }
}

/// A caller in a queue, until it is dropped.
struct Place<'a> {
    turns: &'a Turns,
    subject: Subject,
}

impl Turns {
    /// Takes the turn for each of these. All callers do so in the same order, also over several calls, so no two wait for each other.
    pub(crate) async fn take_all(&self, mut subjects: Vec<Subject>) -> Result<Vec<Turn<'_>>, ConsensusError> {
        subjects.sort_unstable();
        subjects.dedup();
        let mut turns = Vec::with_capacity(subjects.len());
        for subject in subjects {
            turns.push(self.take(subject).await?);
        }
        Ok(turns)
    }

    /// Waits for the callers that came earlier. Fails if one of them has [failed](Turn::fail) meanwhile.
    async fn take(&self, subject: Subject) -> Result<Turn<'_>, ConsensusError> {
        self.0.lock().entry(subject.clone()).or_default().callers += 1;
        let place = Place { turns: self, subject };
        let (turn, number) = place.with_queue(|queue| {
            queue.arrivals += 1;
            (Arc::clone(&queue.turn), queue.arrivals)
        });
        let granted = turn.lock_owned().await;
        match place.with_queue(|queue| queue.failure.clone()) {
            Some((error, arrivals)) if number <= arrivals => Err(error),
            _ => Ok(Turn { _granted: granted, place }),
        }
    }
}

impl Place<'_> {
    fn with_queue<T>(&self, work: impl FnOnce(&mut Queue) -> T) -> T {
        work(self.turns.0.lock().get_mut(&self.subject).expect("a queue stays while it has callers"))
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.0.lock();
        let queue = queues.get_mut(&self.subject).expect("a queue stays while it has callers");
        queue.callers -= 1;
        if queue.callers == 0 {
            queues.remove(&self.subject);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn cid(number: u64) -> Subject {
        Subject::Cid(cluster_testkit::contract::cid(number))
    }

    #[tokio::test]
    async fn only_callers_for_the_same_cid_wait_and_none_leaves_a_queue_behind() {
        let turns = Turns::default();
        let first = turns.take(cid(1)).await;

        assert_eq!([1, 2].map(|number| turns.take(cid(number)).now_or_never().is_some()), [false, true]);
        drop(first);
        assert!(turns.0.lock().is_empty());
    }

    #[tokio::test]
    async fn a_failure_ends_the_callers_that_wait_and_no_later_ones() {
        let turns = Turns::default();
        let first = turns.take(cid(1)).await.expect("its turn");
        let mut waiting = std::pin::pin!(turns.take(cid(1)));
        let mut later = std::pin::pin!(turns.take(cid(1)));
        assert!(waiting.as_mut().now_or_never().is_none());

        first.fail(&ConsensusError::NotRunning);
        assert!(later.as_mut().now_or_never().is_none());
        drop(first);

        assert_eq!([waiting.await.err(), later.await.err()], [Some(ConsensusError::NotRunning), None]);
    }
}
