//! A request that replaces another one names that version in `pin_update`, and garbage collections keep its blocks until
//! the new content is complete. So no change may drop that name before.

use super::MainCluster;
use cluster_component::component::Pins;
use cluster_component::errors::ClusterError;
use cluster_types::{Cid, Owner, Pin, TrackerStatus};

impl MainCluster {
    /// The version whose blocks must stay for this request, if its holders do not all have the new content yet.
    pub(super) async fn still_replaced(&self, request: Option<&Pin>) -> Result<Option<Cid>, ClusterError> {
        let Some((cid, old)) = request.and_then(|pin| Some((pin.cid, pin.options.pin_update?))) else {
            return Ok(None);
        };
        let statuses = Box::pin(self.statuses_of_holders(cid)).await?;
        Ok(statuses.iter().any(|status| *status != TrackerStatus::PINNED).then_some(old))
    }

    /// The version that a request must name when it replaces the owner's request for `old`. `existing` is the owner's
    /// request for the new CID.
    pub(super) async fn version_to_keep(
        &self,
        owner: &Owner,
        old: Cid,
        existing: Option<&Pin>,
    ) -> Result<Cid, ClusterError> {
        let version = self.stored_version(owner, old).await?;
        match self.still_replaced(existing).await? {
            Some(other) if other != version => Err(ClusterError::Invalid(format!(
                "the new CID is not pinned completely yet, and already replaces {other}: retry when it is pinned"
            ))),
            _ => Ok(version),
        }
    }

    /// This CID, or if no peer has all of its content yet, the version that it was to replace.
    async fn stored_version(&self, owner: &Owner, cid: Cid) -> Result<Cid, ClusterError> {
        let requests = self.stored_requests(cid).await?;
        let request = requests.of(owner).or_else(|| requests.pin());
        let Some(earlier) = request.and_then(|pin| pin.options.pin_update) else { return Ok(cid) };
        let statuses = self.statuses_of_holders(cid).await?;
        if statuses.contains(&TrackerStatus::PINNED) {
            return Ok(cid);
        }
        // The earlier version is kept as long as one holder lacks this one. If none answers, it can be gone.
        match statuses.iter().all(|status| *status == TrackerStatus::CLUSTER_ERROR) {
            true => Err(ClusterError::NotReady(
                "no holder of the old pin answers, so it is not known which version must be kept: retry when one is back",
            )),
            false => Ok(earlier),
        }
    }

    async fn statuses_of_holders(&self, cid: Cid) -> Result<Vec<TrackerStatus>, ClusterError> {
        let statuses = self.status(&cid).await?.peer_map.into_values().map(|at| at.status);
        Ok(statuses.filter(|status| *status != TrackerStatus::REMOTE).collect())
    }
}
