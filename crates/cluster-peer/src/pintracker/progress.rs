//! The progress of the pins in flight. It is only in memory, because it changes with every block, which would be too
//! many writes. Only the last value of each pin is written to the index, when the work ends.

use super::recent::Recent;
use cluster_component::component::ProgressSink;
use cluster_component::ports::Clock;
use cluster_core::tracker::machine::Idle;
use cluster_types::{Cid, PinProgress};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The size of one generation of the attempts that are remembered, of about 100 bytes each.
const REACHED_MAX: usize = 4_096;

/// The progress of each pin in flight.
pub(super) struct Progresses {
    clock: Arc<dyn Clock>,
    attempts: Mutex<BTreeMap<Cid, Attempt>>,
    /// How many blocks the last attempt had when it failed. A retry counts those blocks again.
    reached: Mutex<Recent<Cid, u64>>,
}

#[derive(Debug, Clone, Copy)]
struct Attempt {
    progress: Option<PinProgress>,
    /// When the progress last changed, or the attempt began.
    changed_at: Duration,
    /// The blocks of the attempt before it.
    reached: u64,
}

impl Attempt {
    fn has_advanced(&self) -> bool {
        // Some versions of Kubo count the root block while they search for it.
        self.progress.is_some_and(|now| now.blocks > self.reached && (now.blocks > 1 || now.bytes > 0))
    }
}

/// A pin in flight. Dropping this removes its progress.
pub(super) struct Followed(Arc<Progresses>, Cid);

impl Progresses {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, attempts: Mutex::default(), reached: Mutex::new(Recent::new(REACHED_MAX)) }
    }

    /// The progress of a pin. `None` if it is not in flight, or if the daemon has not reported any.
    pub(super) fn of(&self, cid: &Cid) -> Option<PinProgress> {
        self.attempts.lock().get(cid)?.progress
    }

    /// For how long a pin has received no blocks. `None` if the daemon is not pinning it.
    pub(super) fn idle(&self, cid: &Cid) -> Option<Idle> {
        let attempt = *self.attempts.lock().get(cid)?;
        let span = self.clock.now().mono.saturating_sub(attempt.changed_at);
        Some(Idle { span, has_advanced: attempt.has_advanced() })
    }

    /// Records the progress that the sink receives, until the [`Followed`] is dropped.
    pub(super) fn follow(this: &Arc<Self>, cid: Cid) -> (Followed, ProgressSink) {
        let reached = this.reached.lock().remove(&cid).unwrap_or(0);
        this.attempts.lock().insert(cid, Attempt { progress: None, changed_at: this.clock.now().mono, reached });
        let told = Arc::downgrade(this);
        let sink = move |progress| {
            if let Some(this) = told.upgrade()
                && let Some(attempt) = this.attempts.lock().get_mut(&cid)
                && attempt.progress != Some(progress)
            {
                (attempt.progress, attempt.changed_at) = (Some(progress), this.clock.now().mono);
            }
        };
        (Followed(Arc::clone(this), cid), Arc::new(sink))
    }
}

impl Followed {
    /// Ends an attempt that has succeeded, and returns its last progress.
    pub(super) fn complete(self) -> Option<PinProgress> {
        self.0.attempts.lock().remove(&self.1)?.progress
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        let Some(attempt) = self.0.attempts.lock().remove(&self.1) else { return };
        let reached = attempt.progress.map_or(0, |progress| progress.blocks).max(attempt.reached);
        if reached > 0 {
            self.0.reached.lock().insert(self.1, reached);
        }
    }
}
