//! What a connector asks its peer before it collects garbage.

use crate::PageStream;
use crate::errors::{ClusterError, ConnectorError};
use async_trait::async_trait;
use cluster_types::{Cid, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::{Arc, OnceLock, Weak};

/// What a garbage collection must keep in addition to the pins of the daemon.
#[async_trait]
pub trait GcRoots: Send + Sync + 'static {
    /// The roots whose stored blocks must stay: pins whose copies are not all confirmed, and the versions that they replace.
    /// It fails while the pinset is incomplete.
    fn roots(self: Arc<Self>) -> PageStream<Cid, ClusterError>;

    /// The pins of this peer that keep no blocks unless they are among the [roots](Self::roots): their copies cannot finish.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    async fn given_up(&self) -> Result<Vec<Cid>, ClusterError> {
        Ok(Vec::new())
    }

    /// Whether the pinset is complete again at a peer that lost its datastore at this time.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    async fn has_pinset_from(&self, time: Timestamp) -> Result<bool, ClusterError>;
}

/// A connector's way to the [`GcRoots`] of its peer. The main component implements them and needs the connector, so they
/// are [bound](Self::bind) later. Until then, and after the peer has stopped, every question fails.
#[derive(Debug, Clone, Default)]
pub struct GcRootsPort(Arc<OnceLock<Weak<dyn GcRoots>>>);

impl GcRootsPort {
    /// Lets these roots answer. Only the first call has an effect.
    pub fn bind(&self, roots: &Arc<dyn GcRoots>) {
        self.0.get_or_init(|| Arc::downgrade(roots));
    }

    /// See [`GcRoots::roots`].
    #[must_use]
    pub fn roots(&self) -> PageStream<Cid, ConnectorError> {
        stream::iter([self.bound().map(GcRoots::roots)]).try_flatten().map_err(not_collected).boxed()
    }

    /// See [`GcRoots::given_up`].
    ///
    /// # Errors
    /// When they are not known.
    pub async fn given_up(&self) -> Result<Vec<Cid>, ConnectorError> {
        self.bound().map_err(not_collected)?.given_up().await.map_err(not_collected)
    }

    /// See [`GcRoots::has_pinset_from`].
    ///
    /// # Errors
    /// When that is not known.
    pub async fn has_pinset_from(&self, time: Timestamp) -> Result<bool, ConnectorError> {
        self.bound().map_err(not_collected)?.has_pinset_from(time).await.map_err(not_collected)
    }

    fn bound(&self) -> Result<Arc<dyn GcRoots>, ClusterError> {
        self.0.get().and_then(Weak::upgrade).ok_or(ClusterError::NotReady("the peer is starting or stopping"))
    }
}

fn not_collected(error: ClusterError) -> ConnectorError {
    ConnectorError::Unavailable(format!("nothing was collected: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn without_its_peer_a_port_fails_instead_of_listing_no_roots() {
        let roots = GcRootsPort::default().roots().try_concat().await;

        let text = "nothing was collected: the peer is starting or stopping";
        assert_eq!(roots, Err(ConnectorError::Unavailable(text.into())));
    }
}
