//! Keeps a garbage collection from taking good blocks for garbage because the block that links to them is missing. A daemon
//! sees to that for its own pins. This is for content that it holds without one.

use super::MainCluster;
use crate::usage::known;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{IPFSConnector, Target};
use cluster_component::tasks::blocking;
use cluster_core::feed::trash::Trash;
use cluster_core::pinset::replaced::Replacements;
use cluster_types::trash::TrashQuery;
use cluster_types::{Cid, Pin};
use futures::TryStreamExt;
use std::sync::Arc;
use std::time::Duration;

/// How long another peer can take to look at its blocks of a version.
const CHECKED_WITHIN: Duration = Duration::from_secs(60);

impl MainCluster {
    /// Fails if this peer has held a version whose replacement has not arrived, and no peer has all of it any more.
    pub(super) async fn check_replaced_versions(&self, replacements: &Replacements) -> Result<(), ClusterError> {
        for new in replacements.successors() {
            for old in blocking(|| self.held_versions_before(new, replacements))? {
                if !self.without_copy(vec![new]).await?.is_empty() && !self.is_stored_somewhere(&old).await? {
                    return Err(ClusterError::Invalid(format!(
                        "{new} has no copy yet, and {}, which it replaces, lacks a block, so its others can look like \
                         garbage: add one of the two again, or unpin {new}",
                        old.cid
                    )));
                }
            }
        }
        Ok(())
    }

    /// Whether each pin of this peer is complete here or at another peer, unless its content has never arrived. A node that
    /// has lost its datastore does not know which blocks it has had.
    pub(super) async fn has_content_of_own_pins(&self) -> Result<bool, ClusterError> {
        let mut pages = Arc::clone(&self.planner).lacking_at(self.parts.rpc.me());
        while let Some(mut pins) = pages.try_next().await? {
            blocking(|| pins.retain(|pin| known::was_complete(&*self.state, pin) != Ok(false)));
            let without_copy = self.without_copy(pins.iter().map(|pin| pin.cid).collect()).await?;
            for pin in pins.iter().filter(|pin| without_copy.contains(&pin.cid)) {
                if self.parts.connector.check_stored(pin).await.is_err() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The unpinned versions before this pin that were complete, and allocated to this peer. None once the pin has been
    /// complete itself, because they can have been collected then.
    fn held_versions_before(&self, new: Cid, replacements: &Replacements) -> Result<Vec<Pin>, ClusterError> {
        let store = &*self.parts.store;
        let mut held = Vec::new();
        let Some(new) = self.state.get(&new)? else { return Ok(held) };
        if known::record(&*self.state, &new)?.is_some() {
            return Ok(held);
        }
        for cid in replacements.before(&new) {
            let mut query = TrashQuery::default();
            query.cid = Some(cid);
            if let Some(removed) = Trash::load(store)?.find(store, &mut query)?.into_iter().flatten().next()
                && !removed.pin.is_remote_to(&self.parts.rpc.me())
                && !self.state.contains(&cid)?
                && known::record(&*self.state, &removed.pin)?.is_some()
            {
                held.push(removed.pin);
            }
        }
        Ok(held)
    }

    /// Whether a member has all blocks of content that is not pinned.
    async fn is_stored_somewhere(&self, pin: &Pin) -> Result<bool, ClusterError> {
        if self.parts.connector.check_stored(pin).await.is_ok() {
            return Ok(true);
        }
        for peer in self.roster.quorum().await?.present.into_iter().filter(|peer| *peer != self.parts.rpc.me()) {
            let asking = self.parts.rpc.call::<IPFSConnector::CheckStored>(Target::Peer(peer), pin.clone());
            if in_time(&*self.parts.clock, CHECKED_WITHIN, asking).await == Some(Ok(())) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
