//! Invitations of new machines. A *guest* is the ID of the key in an invitation; only the new machine has that key.

use crate::errors::ClusterError;
use async_trait::async_trait;
use cluster_types::PeerId;
use std::time::Duration;

/// The open invitations of one peer. They end when it stops.
#[async_trait]
pub trait Invitations: Send + Sync + 'static {
    /// Expects a guest for this time.
    async fn invite(&self, guest: PeerId, lifetime: Duration) -> Result<(), ClusterError>;

    /// Whether any guest is expected.
    async fn expects_guests(&self) -> bool;

    /// Ends the invitation of a guest, and makes all members trust its peer. Returns false if it is not expected.
    async fn admit(&self, guest: PeerId, peer: PeerId) -> Result<bool, ClusterError>;
}
