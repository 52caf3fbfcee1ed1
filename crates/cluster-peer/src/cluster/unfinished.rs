//! Finds the few pins that are not pinned at all their peers. The trackers have these in an index, so a filter or a count
//! by status need not ask about the others.

use super::MainCluster;
use cluster_component::component::Pins;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::{Cid, TrackerStatus};
use futures::TryStreamExt;
use std::sync::Arc;

/// The caller asks about each of them. For more, it is cheaper to list the statuses of all pins.
const UNFINISHED_MAX: usize = 2_000;

impl MainCluster {
    /// [`Pins::unfinished`] for the pins of a view.
    pub(super) async fn unfinished_among(&self, view: Arc<dyn Pins>) -> Result<Option<Vec<Cid>>, ClusterError> {
        if !self.is_each_pin_tracked().await? {
            return Ok(None);
        }
        let statuses = TrackerStatus::ERROR
            | TrackerStatus::UNEXPECTEDLY_UNPINNED
            | TrackerStatus::PIN_QUEUED
            | TrackerStatus::PINNING;
        let mut pages = view.status_all(statuses);
        let mut cids = Vec::new();
        while let Some(page) = pages.try_next().await? {
            cids.extend(page.iter().filter_map(|status| status.cid));
            if cids.len() > UNFINISHED_MAX {
                return Ok(None);
            }
        }
        Ok(Some(cids))
    }

    /// Whether each pin has peers, and these would list it unless they have pinned it.
    async fn is_each_pin_tracked(&self) -> Result<bool, ClusterError> {
        let placements = blocking(|| self.state.placements())?;
        let has_peers = placements.keys().all(|at| at.is_everywhere() || !at.peers.is_empty());
        if self.config.follower_mode || !has_peers || !self.do_all_answer().await? {
            return Ok(false);
        }
        Ok(self.have_same_pinset(self.asked().await?).await)
    }
}
