//! Runs searches and the build of their indexes. Each step runs off the async threads, and the work can end after any
//! step.

use super::MainCluster;
use crate::state::placed::Pinset;
use async_trait::async_trait;
use cluster_component::PageStream;
use cluster_component::backoff::Backoff;
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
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

    pub(super) fn start_index_build(self: &Arc<Self>, tasks: &TaskScope) {
        let Some(store) = self.state.store().filter(|_| self.feed.is_open()) else { return };
        let worker = Box::new(IndexBuild { cluster: Arc::clone(self), store, is_done: false });
        tasks.spawn_worker("cluster-index", &self.parts.clock, Backoff::fixed(REPORTED_EVERY), worker);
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

/// Indexes the pins that were written without the hook, or removes indexes that were switched off. That is needed once.
struct IndexBuild {
    cluster: Arc<MainCluster>,
    store: Arc<dyn Datastore>,
    is_done: bool,
}

#[async_trait]
impl Worker for IndexBuild {
    async fn wait(&mut self) {
        if self.is_done {
            std::future::pending().await
        }
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.cluster.continue_build(&self.store).await?;
        self.is_done = true;
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot build the search indexes, retrying");
    }
}
