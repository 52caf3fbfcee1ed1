//! Lists the pins that a peer should hold, and does not have yet.

use super::Planner;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{PinTracker as TrackerRpc, Target};
use cluster_component::tasks::blocking;
use cluster_types::{PeerId, Pin, TrackerStatus};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;

/// The statuses of a peer that should have a copy, and may have none.
const LACKING: TrackerStatus = TrackerStatus(
    TrackerStatus::PIN_QUEUED.0
        | TrackerStatus::PINNING.0
        | TrackerStatus::PIN_ERROR.0
        | TrackerStatus::UNEXPECTEDLY_UNPINNED.0
        | TrackerStatus::CLUSTER_ERROR.0,
);

impl Planner {
    /// All pins that a member should hold.
    pub(crate) fn wanted_at(&self, peer: PeerId) -> PageStream<Pin, ClusterError> {
        self.placed(Arc::new(move |at| at.is_everywhere() || at.peers.contains(&peer))).err_into().boxed()
    }

    /// The pins of which this peer has no copy yet, as far as its tracker knows them.
    pub(crate) fn lacking_here(&self) -> PageStream<Pin, ClusterError> {
        let state = Arc::clone(&self.state);
        let statuses = self.rpc.stream::<TrackerRpc::StatusAll>(Target::Local, LACKING);
        let pins = statuses.map(move |page| {
            let page = page?;
            Ok(blocking(|| page.iter().filter_map(|info| state.get(&info.cid).transpose()).collect::<Result<_, _>>())?)
        });
        pins.boxed()
    }
}
