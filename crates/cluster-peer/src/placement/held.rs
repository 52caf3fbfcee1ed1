//! Decides for peers of the reference when they can give up a copy, by the rule that other peers apply to their own.
//! Until then, the consensus [holds](cluster_component::component::Consensus::held) the pin at them.

use super::Planner;
use crate::backoff::backoff_after;
use crate::census::{Question, holders_of};
use async_trait::async_trait;
use cluster_component::PageStream;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::{TaskScope, blocking};
use cluster_component::worker::{Step, Worker};
use cluster_core::pinset::leaving::may_leave;
use cluster_types::Pin;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// The wait between two rounds.
const ASKED_EVERY: Duration = Duration::from_secs(2);

/// The longest wait, also after rounds that failed.
const RETRIED_WITHIN: Duration = Duration::from_secs(30);

/// The rest after a round, as a multiple of its duration. A pin whose content is lost stays held for good.
const REST: u32 = 20;

struct Releases {
    planner: Arc<Planner>,
    /// The duration of the last round.
    took: Duration,
}

impl Planner {
    pub(crate) fn start_releases(self: &Arc<Self>, tasks: &TaskScope) {
        let worker = Box::new(Releases { planner: Arc::clone(self), took: Duration::ZERO });
        tasks.spawn_worker("cluster-release", &self.clock, Backoff::new(ASKED_EVERY, RETRIED_WITHIN), worker);
    }

    /// The pins that are held.
    pub(crate) fn held(self: Arc<Self>) -> PageStream<Pin, ClusterError> {
        let pages = stream::try_unfold((self, None), |(this, after)| async move {
            let cids = blocking(|| this.consensus.held(after.as_ref()))?;
            let pins = cids.iter().filter_map(|cid| this.state.get(cid).transpose());
            let pins = blocking(|| pins.collect::<Result<Vec<Pin>, _>>())?;
            Ok(cids.last().map(|last| (pins, (this, Some(*last)))))
        });
        pages.boxed()
    }
}

#[async_trait]
impl Worker for Releases {
    async fn wait(&mut self) {
        sleep(&*self.planner.clock, ASKED_EVERY.max(backoff_after(self.took, REST).min(RETRIED_WITHIN))).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let Planner { census, clock, consensus, .. } = &*self.planner;
        let begun = clock.now().mono;
        let mut pages = Arc::clone(&self.planner).held();
        while let Some(mut pins) = pages.try_next().await? {
            let tally = census.take(Question::Confirm(0), holders_of(&pins)).await;
            pins.retain(|pin| may_leave(pin, tally.of(&pin.cid)).is_ok());
            if !pins.is_empty() {
                consensus.release(pins).await;
            }
        }
        self.took = clock.now().mono.saturating_sub(begun);
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot check which copies Go peers can give up, retrying");
    }
}
