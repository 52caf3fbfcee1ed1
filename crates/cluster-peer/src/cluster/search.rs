//! Runs searches and the build of their indexes. Each step runs off the async threads, and the work can end after any
//! step.

use super::MainCluster;
use crate::state::placed::Pinset;
use cluster_component::PageStream;
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::ports::sleep;
use cluster_core::search::{Build, Count, Search};
use cluster_types::Pin;
use cluster_types::search::{IndexProgress, PinQuery};
use cluster_types::store::Datastore;
use futures::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// How often a build logs its progress, and retries after an error.
const REPORTED_EVERY: Duration = Duration::from_secs(10);

impl MainCluster {
    pub(super) fn index_progress(&self) -> Result<IndexProgress, StateError> {
        let Some(store) = self.state.store().filter(|_| self.feed.is_open()) else { return Ok(IndexProgress::Off) };
        if self.config.disable_search_indexes {
            return Ok(IndexProgress::Off);
        }
        if Build::load(&*store)? == Build::Done {
            return Ok(IndexProgress::Ready);
        }
        let pins = self.state.len()?;
        Ok(IndexProgress::Building { pins_done: pins.min(*self.pins_indexed.lock()), pins })
    }

    pub(super) fn find_pins(self: Arc<Self>, query: PinQuery) -> PageStream<Pin, ClusterError> {
        let pages = stream::try_unfold((self, query, None), |(this, query, begun)| async move {
            let (pins, mut search) = match begun {
                Some(begun) => begun,
                None => {
                    let (pins, query) = (this.pinset()?, query.clone());
                    (pins.clone(), this.off_thread(&pins, |pins| Search::new(query, pins)).await?)
                }
            };
            loop {
                let found;
                (found, search) = this.off_thread(&pins, |pins| Ok((search.step(pins)?, search))).await?;
                if found.as_ref().is_none_or(|found| !found.is_empty()) {
                    return Ok(found.map(|found| (found, (this, query, Some((pins, search))))));
                }
            }
        });
        pages.boxed()
    }

    pub(super) async fn count_pins(&self, query: PinQuery) -> Result<u64, ClusterError> {
        match (query.types.is_all() && query.owner.is_none(), query.conditions(), query.peer) {
            (true, 0, _) => return Ok(self.state.len()?),
            (true, 1, Some(peer)) => {
                let placements = self.state.placements()?.into_iter();
                return Ok(placements
                    .filter(|(at, _)| at.is_everywhere() || at.peers.contains(&peer))
                    .map(|(_, pins)| pins)
                    .sum());
            }
            _ => {}
        }
        let pins = self.pinset()?;
        let mut count = self.off_thread(&pins, |pins| Count::new(query, pins)).await?;
        loop {
            match self.off_thread(&pins, |pins| Ok((count.step(pins)?, count))).await? {
                (Some(found), _) => return Ok(found),
                (None, unfinished) => count = unfinished,
            }
        }
    }

    /// Indexes the pins that were written without the hook, or removes indexes that were switched off.
    pub(super) async fn build_indexes(self: Arc<Self>) {
        let Some(store) = self.state.store().filter(|_| self.feed.is_open()) else { return };
        while let Err(error) = self.continue_build(&store).await {
            tracing::warn!(%error, "cannot build the search indexes, retrying");
            sleep(&*self.parts.clock, REPORTED_EVERY).await;
        }
    }

    async fn continue_build(&self, store: &Arc<dyn Datastore>) -> Result<(), ClusterError> {
        let (pins, wanted, begun) = (self.pinset()?, !self.config.disable_search_indexes, self.parts.clock.now().mono);
        let (mut build, mut reported) = (Build::load(&**store)?, begun);
        while build != Build::Done {
            let store = Arc::clone(store);
            build = self
                .off_thread(&pins, move |pins| build.step(pins, &*store, wanted, &mut |batch| store.write(batch)))
                .await?;
            let (Build::Filling(pins_done, _), now) = (&build, self.parts.clock.now().mono) else { continue };
            *self.pins_indexed.lock() = *pins_done;
            if now >= reported + REPORTED_EVERY {
                tracing::info!(pins_done, pins = self.state.len()?, "building the search indexes");
                reported = now;
            }
        }
        if reported > begun {
            tracing::info!("the search indexes are complete");
        }
        if wanted {
            self.planner.use_indexes();
        }
        Ok(())
    }

    fn pinset(&self) -> Result<Pinset, StateError> {
        Ok(Pinset::new(&self.state, self.index_progress()? == IndexProgress::Ready))
    }

    async fn off_thread<T: Send + 'static>(
        &self,
        pins: &Pinset,
        work: impl FnOnce(&Pinset) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, ClusterError> {
        let (tasks, pins) = (self.tasks.get().ok_or(ClusterError::NotReady("this peer is starting"))?, pins.clone());
        Ok(tasks.run_blocking(move || work(&pins)).await.ok_or(ClusterError::Shutdown)??)
    }
}
