//! Runs searches and the build of their indexes. Each step runs off the async threads, and the work can end after any step.

use super::MainCluster;
use cluster_component::PageStream;
use cluster_component::component::{StateRead, WantedPlacement};
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::ports::sleep;
use cluster_core::search::{Build, Count, Pins, PinsOfPeer, Search};
use cluster_types::search::{IndexProgress, PinQuery};
use cluster_types::store::{Datastore, DatastoreRead};
use cluster_types::{Cid, Pin, Placement};
use futures::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// How often a build logs its progress, and retries after an error.
const REPORTED_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct Pinset {
    state: Arc<dyn StateRead>,
    indexes: Option<Arc<dyn Datastore>>,
}

impl Pins for Pinset {
    type Error = StateError;

    fn get(&self, cid: &Cid) -> Result<Option<Pin>, StateError> {
        self.state.get(cid)
    }

    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError> {
        self.state.page(after, limit)
    }

    fn indexes(&self) -> Option<&dyn DatastoreRead> {
        self.indexes.as_deref().map(|store| store as &dyn DatastoreRead)
    }
}

impl MainCluster {
    pub(super) fn index_progress(&self) -> Result<IndexProgress, StateError> {
        let Some(store) = self.state.store().filter(|_| self.is_feed_open()) else { return Ok(IndexProgress::Off) };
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

    /// The pins with these placements, in any order. If they are few and have a peer in common, as when it drains or is lost,
    /// this reads that peer's index instead of the pinset.
    pub(super) fn placed(&self, wanted: WantedPlacement) -> PageStream<Pin, StateError> {
        let pins = self.pinset().ok().filter(|pins| pins.indexes.is_some());
        let begun = pins.and_then(|pins| Some((pins, PinsOfPeer::covering(&self.state.placements().ok()?, &*wanted)?)));
        let Some(begun) = begun else { return Arc::clone(&self.state).placed(wanted) };
        let pages = stream::try_unfold((begun, wanted), |((pins, mut walk), wanted)| async move {
            while let Some(mut page) = walk.step(&pins)? {
                page.retain(|pin| Placement::of(pin).is_some_and(|placement| wanted(&placement)));
                if !page.is_empty() {
                    return Ok(Some((page, ((pins, walk), wanted))));
                }
            }
            Ok(None)
        });
        pages.boxed()
    }

    pub(super) async fn count_pins(&self, query: PinQuery) -> Result<u64, ClusterError> {
        match (query.types.is_all(), query.conditions(), query.peer) {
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
        let Some(store) = self.state.store().filter(|_| self.is_feed_open()) else { return };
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
        Ok(())
    }

    fn pinset(&self) -> Result<Pinset, StateError> {
        let is_ready = self.index_progress()? == IndexProgress::Ready;
        Ok(Pinset { state: Arc::clone(&self.state), indexes: self.state.store().filter(|_| is_ready) })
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
