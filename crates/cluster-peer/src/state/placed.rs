//! Finds the pins with certain placements, for drains and repairs.

use cluster_component::PageStream;
use cluster_component::component::{StateRead, WantedPlacement};
use cluster_component::errors::StateError;
use cluster_core::search::{Pins, PinsOfPeer};
use cluster_types::Requests;
use cluster_types::store::{Datastore, DatastoreRead};
use cluster_types::{Cid, Pin, Placement};
use futures::{StreamExt, stream};
use std::sync::Arc;

/// A pinset, with its search indexes if they are complete.
#[derive(Clone)]
pub(crate) struct Pinset {
    state: Arc<dyn StateRead>,
    indexes: Option<Arc<dyn Datastore>>,
}

impl Pinset {
    pub(crate) fn new(state: &Arc<dyn StateRead>, is_indexed: bool) -> Self {
        Self { state: Arc::clone(state), indexes: state.store().filter(|_| is_indexed) }
    }
}

impl Pins for Pinset {
    type Error = StateError;

    fn get(&self, cid: &Cid) -> Result<Option<Pin>, StateError> {
        self.state.get(cid)
    }

    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError> {
        self.state.short_page(after, limit)
    }

    fn requests(&self, cid: &Cid) -> Result<Requests, StateError> {
        self.state.requests(cid)
    }

    fn requests_page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Requests>, StateError> {
        self.state.requests_page(after, limit)
    }

    fn indexes(&self) -> Option<&dyn DatastoreRead> {
        self.indexes.as_deref().map(|store| store as &dyn DatastoreRead)
    }
}

/// The pins with these placements, in any order. If they are few and have a peer in common, as when it drains or is
/// lost, this reads that peer's index instead of the pinset.
pub(crate) fn placed(
    state: &Arc<dyn StateRead>,
    is_indexed: bool,
    wanted: WantedPlacement,
) -> PageStream<Pin, StateError> {
    let pins = Some(Pinset::new(state, is_indexed)).filter(|pins| pins.indexes.is_some());
    let begun = pins.and_then(|pins| Some((pins, PinsOfPeer::covering(&state.placements().ok()?, &*wanted)?)));
    let Some(begun) = begun else { return Arc::clone(state).placed(wanted) };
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
