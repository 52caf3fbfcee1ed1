//! Finds out which versions of some pins a peer has, before it is asked for their copies. A peer that is behind answers
//! for an earlier pin, which can be a direct one, or one that it is about to remove.

use super::Census;
use super::asking::questions;
use cluster_component::component::versions_of;
use cluster_component::rpc::{Cluster as ClusterRpc, Rpc, RpcError, RpcErrorKind, Target};
use cluster_types::copies::{CopyState, PinVersion};
use cluster_types::{Cid, PeerId, Pin, PinInfo};
use futures::future::try_join_all;

/// How a peer's version of a pin relates to that of this peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Versions {
    pub(super) own: PinVersion,
    /// `None` for the reference and earlier versions, which cannot say.
    theirs: Option<PinVersion>,
}

impl Versions {
    /// What the peer's state means for this peer's version.
    pub(super) fn translate(self, state: CopyState) -> CopyState {
        self.theirs.map_or(state, |theirs| theirs.translate(state, self.own))
    }

    /// Whether a status is about another version than `pin`.
    pub(crate) fn differ(self, status: &PinInfo, pin: &Pin) -> bool {
        self.theirs.map_or_else(|| is_earlier(status, pin), |theirs| theirs != self.own)
    }
}

impl Census {
    /// Returns one for each CID, in the same order. The question about the copies must begin after this has ended.
    pub(crate) async fn versions(&self, rpc: &Rpc, peer: PeerId, cids: &[Cid]) -> Result<Vec<Versions>, RpcError> {
        let own = versions_of(&*self.state, cids);
        if peer == rpc.me() {
            return Ok(own.into_iter().map(|own| Versions { own, theirs: Some(own) }).collect());
        }
        let ask = |cids| rpc.call::<ClusterRpc::PinVersions>(Target::Peer(peer), cids);
        let theirs: Vec<Option<PinVersion>> = match try_join_all(questions(cids.to_vec()).into_iter().map(ask)).await {
            Ok(theirs) => theirs.into_iter().flatten().map(Some).collect(),
            Err(error) if error.is_unknown_call() => vec![None; cids.len()],
            Err(error) => return Err(error),
        };
        if theirs.len() != own.len() {
            return Err(RpcError::new(RpcErrorKind::Failed, "the peer has not named a version for each pin"));
        }
        Ok(own.into_iter().zip(theirs).map(|(own, theirs)| Versions { own, theirs }).collect())
    }
}

/// Whether a status is about a pin from an earlier second. Nothing else shows the version of a peer that cannot name it.
pub(super) fn is_earlier(status: &PinInfo, pin: &Pin) -> bool {
    status.created.unix_secs() < pin.timestamp.unix_secs()
}
