//! What a connector asks its own peer before it collects garbage. A connector that is used without a peer gets no
//! answers, and keeps only what its daemon has pinned.

use super::Rpc;
use crate::PageStream;
use crate::errors::{ClusterError, ConnectorError};
use cluster_types::{Cid, Timestamp};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;

impl Rpc {
    /// See [`Cluster::spared`](crate::component::Cluster::spared). `None`: there is no peer.
    #[must_use]
    pub fn spared(&self) -> Option<PageStream<Cid, ConnectorError>> {
        Some(Arc::clone(&self.local().ok()?.cluster).spared().map_err(unknown).boxed())
    }

    /// See [`Cluster::has_pinset_from`](crate::component::Cluster::has_pinset_from). Without a peer, it is false.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    pub async fn has_pinset_from(&self, time: Timestamp) -> Result<bool, ConnectorError> {
        let Ok(local) = self.local() else { return Ok(false) };
        local.cluster.has_pinset_from(time).await.map_err(unknown)
    }
}

fn unknown(error: ClusterError) -> ConnectorError {
    ConnectorError::Unavailable(format!("nothing was collected: {error}"))
}
