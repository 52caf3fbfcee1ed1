//! Decides which partial copies a garbage collection removes, because they cannot finish for lack of room.

use super::MainCluster;
use crate::census::{Question, all_of};
use cluster_component::errors::{ClusterError, ConnectorError};
use cluster_types::copies::Counting;
use cluster_types::{Cid, Pin};
use std::collections::BTreeSet;

impl MainCluster {
    pub(super) async fn give_up_partial_copies(&self) -> Result<BTreeSet<Cid>, ClusterError> {
        let unfit = &self.parts.sizes.unfit;
        let mut given_up = BTreeSet::new();
        for (cid, occasion) in unfit.occasions() {
            match self.stored_pin(cid).await?.filter(|pin| !pin.is_remote_to(&self.parts.rpc.me())) {
                None => unfit.forget(&cid),
                Some(pin) if self.is_partial(&pin).await? && self.is_dispensable(&pin, occasion).await? => {
                    tracing::info!(%cid, "giving up a partial copy that does not fit");
                    unfit.give_up(&cid, self.parts.clock.now().mono);
                    given_up.insert(cid);
                }
                Some(_) => {}
            }
        }
        Ok(given_up)
    }

    /// Whether the daemon has fetched some of the content, and lacks the rest.
    async fn is_partial(&self, pin: &Pin) -> Result<bool, ClusterError> {
        let connector = &self.parts.connector;
        Ok(connector.has_block(&pin.cid).await == Ok(true)
            && matches!(connector.check_stored(pin).await, Err(ConnectorError::NotFound(_))))
    }

    /// Whether another peer has read and hashed all of the content. Without that, these blocks can be the last ones, also
    /// of content that was never complete: their earlier pins can be gone.
    async fn is_dispensable(&self, pin: &Pin, occasion: u64) -> Result<bool, ClusterError> {
        let copies = self.copies_of(pin).await?;
        let holders =
            copies.iter().filter(|copy| copy.state.counts(Counting::Staying) && self.roster.is_voter(&copy.peer));
        for holder in holders {
            // A Go peer would be taken at its word.
            if !self.census.withholds_links(holder.peer).await {
                let tally = self.census.take(Question::Confirm(occasion), all_of([&holder.peer], &[pin.cid])).await;
                return Ok(tally.count(&pin.cid, Counting::Confirmed) > 0);
            }
        }
        Ok(false)
    }
}
