//! What a connector asks its peer before it collects garbage.

use crate::PageStream;
use crate::errors::{ClusterError, ConnectorError};
use async_trait::async_trait;
use cluster_types::{Cid, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// What a garbage collection must keep in addition to the pins of the daemon.
#[async_trait]
pub trait GcRoots: Send + Sync + 'static {
    /// The roots whose stored blocks must stay: pins whose copies are not all confirmed, and the versions that they replace.
    /// It fails while the pinset is incomplete.
    fn roots(self: Arc<Self>) -> PageStream<Cid, ClusterError>;

    /// The same, for a collection that has [given up](Self::give_up) these pins. They can be roots for other reasons.
    fn roots_without(self: Arc<Self>, _given_up: BTreeSet<Cid>) -> PageStream<Cid, ClusterError> {
        self.roots()
    }

    /// Gives up the copies of this peer that cannot finish, and returns their pins. Call this once per collection.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    async fn give_up(&self) -> Result<BTreeSet<Cid>, ClusterError> {
        Ok(BTreeSet::new())
    }

    /// Gets the settings that this peer has missed, and returns whether it has them. They can keep content for longer.
    async fn update_settings(&self) -> bool {
        true
    }

    /// Gets the changes that this peer has missed, and returns whether no member can have removed a pin that it still has.
    async fn update_removals(&self) -> bool {
        true
    }

    /// For how long a removed pin can be restored.
    fn trash_retention(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether the pinset is complete again at a peer that lost its datastore at this time, and none of its own
    /// pins has lost content.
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
    pub fn roots(&self) -> PageStream<Cid, ConnectorError> {
        self.roots_without(BTreeSet::new())
    }

    /// See [`GcRoots::roots_without`].
    pub fn roots_without(&self, given_up: BTreeSet<Cid>) -> PageStream<Cid, ConnectorError> {
        let roots = self.bound().map(|roots| roots.roots_without(given_up));
        stream::iter([roots]).try_flatten().map_err(not_collected).boxed()
    }

    /// See [`GcRoots::give_up`].
    ///
    /// # Errors
    /// When they are not known.
    pub async fn give_up(&self) -> Result<BTreeSet<Cid>, ConnectorError> {
        self.bound().map_err(not_collected)?.give_up().await.map_err(not_collected)
    }

    /// See [`GcRoots::has_pinset_from`].
    ///
    /// # Errors
    /// When that is not known.
    pub async fn has_pinset_from(&self, time: Timestamp) -> Result<bool, ConnectorError> {
        self.bound().map_err(not_collected)?.has_pinset_from(time).await.map_err(not_collected)
    }

    /// See [`GcRoots::update_settings`].
    pub async fn update_settings(&self) -> bool {
        match self.bound() {
            Ok(roots) => roots.update_settings().await,
            Err(_) => false,
        }
    }

    /// See [`GcRoots::update_removals`].
    pub async fn update_removals(&self) -> bool {
        match self.bound() {
            Ok(roots) => roots.update_removals().await,
            Err(_) => false,
        }
    }

    /// See [`GcRoots::trash_retention`]. It has no end while the peer cannot be asked.
    #[must_use]
    pub fn trash_retention(&self) -> Duration {
        self.bound().map_or(Duration::MAX, |roots| roots.trash_retention())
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
