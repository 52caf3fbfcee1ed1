//! What a restore must know of Go peers. They can neither check a copy, nor say which changes they have.

use cluster_component::rpc::{Cluster, Consensus, PinTracker, Rpc, Target};
use cluster_types::{Cid, PeerId, TrackerStatus, WaitReason};

pub(super) const UNCHECKED: &str = "it is pinned, but only Go peers or earlier builds have taken it, which cannot check a copy (read it back, or allocate it to another peer too)";

/// The statuses of a CID that a peer has removed from its pinset.
const REMOVED: [TrackerStatus; 4] =
    [TrackerStatus::UNPINNED, TrackerStatus::UNPIN_QUEUED, TrackerStatus::UNPINNING, TrackerStatus::UNPIN_ERROR];

pub(super) struct GoPeers {
    /// Those that are present, and whose changes count. One that is away makes the whole restore fail at its end.
    trusted: Vec<PeerId>,
}

impl GoPeers {
    pub(super) async fn of(rpc: &Rpc) -> Self {
        let history = rpc.call::<Cluster::StateInfo>(Target::Local, ()).await.ok().and_then(|state| state.history);
        let waits = history.into_iter().flat_map(|history| history.waits_for);
        let all = Vec::from_iter(waits.filter(|wait| wait.reason == WaitReason::EarlierVersion).map(|wait| wait.peer));
        let mut trusted = rpc.call::<Consensus::TrustedPeers>(Target::Local, ()).await.unwrap_or_default();
        trusted.retain(|peer| all.contains(peer));
        Self { trusted }
    }

    /// One that does not show that it has this pin.
    pub(super) async fn without_pin(&self, rpc: &Rpc, cid: Cid) -> Option<PeerId> {
        for peer in &self.trusted {
            let there = rpc.call::<PinTracker::Status>(Target::Peer(*peer), cid).await;
            if !there.is_ok_and(|info| !REMOVED.contains(&info.status.status)) {
                return Some(*peer);
            }
        }
        None
    }
}
