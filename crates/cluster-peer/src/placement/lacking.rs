//! Lists the pins that a peer should hold, and does not have yet.

use super::Planner;
use crate::census::CALL_TIMEOUT;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{PinTracker as TrackerRpc, Target};
use cluster_component::tasks::blocking;
use cluster_types::{PeerId, Pin, TrackerStatus};
use futures::{StreamExt, TryStreamExt, stream};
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

    /// The pins of which a peer has no copy yet. If another peer does not list them in time, all its pins count.
    pub(crate) fn lacking_at(self: Arc<Self>, peer: PeerId) -> PageStream<Pin, ClusterError> {
        if self.rpc.is_silent(&peer) {
            return self.wanted_at(peer);
        }
        let statuses = self.rpc.stream::<TrackerRpc::StatusAll>(Target::Peer(peer), LACKING);
        let pages = stream::unfold(Some((self, statuses)), move |list| async move {
            let (this, mut statuses) = list?;
            let is_own = peer == this.rpc.me();
            let page = match in_time(&*this.clock, (!is_own).then_some(CALL_TIMEOUT), statuses.next()).await {
                Some(None) => return None,
                Some(Some(Ok(page))) => page,
                Some(Some(Err(error))) if is_own => return Some((stream::iter([Err(error.into())]).boxed(), None)),
                _ => return Some((this.wanted_at(peer), None)),
            };
            let pins: Result<Vec<Pin>, _> =
                blocking(|| page.iter().filter_map(|info| this.state.get(&info.cid).transpose()).collect());
            Some((stream::iter([pins]).err_into::<ClusterError>().boxed(), Some((this, statuses))))
        });
        pages.flatten().boxed()
    }
}
