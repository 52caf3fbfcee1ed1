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

    pub(super) fn are_known(self) -> bool {
        self.theirs.is_some()
    }

    pub(crate) fn differ(self) -> bool {
        self.theirs.is_some_and(|theirs| theirs != self.own)
    }

    /// Infers what the peer could not say from its status, which has the time and the metadata of its pin. If these
    /// show that it is behind, its pin can be a direct one.
    pub(crate) fn or_by(self, status: &PinInfo, pin: &Pin) -> Self {
        let has_metadata = status.metadata.iter().flatten().eq(pin.options.metadata.iter().flatten());
        let is_current = has_metadata && status.created.unix_secs() >= pin.timestamp.unix_secs();
        let inferred = if is_current { self.own } else { PinVersion { digest: 0, is_direct: true } };
        Self { theirs: self.theirs.or(Some(inferred)), ..self }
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

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{PinInfoShort, PinOptions, Timestamp};

    #[test]
    fn a_peer_that_names_no_version_is_behind_if_its_status_shows_another_pin() {
        let at = |secs| Timestamp::from_unix(secs, 0);
        let pin = Pin { timestamp: at(10), ..Pin::new(Cid(Default::default()), PinOptions::default()) };
        let state = |created, metadata: &[(&str, &str)]| {
            let status = PinInfo {
                cid: pin.cid,
                name: String::new(),
                peer: PeerId::random(),
                allocations: None,
                origins: None,
                created: at(created),
                metadata: Some(metadata.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect()),
                status: PinInfoShort::default(),
            };
            let versions = Versions { own: PinVersion { digest: 1, is_direct: false }, theirs: None };
            versions.or_by(&status, &pin).translate(CopyState::Confirmed)
        };

        assert_eq!(state(10, &[]), CopyState::Confirmed);
        assert_eq!([state(9, &[]), state(10, &[("a", "b")])], [CopyState::Fetching; 2]);
    }
}
