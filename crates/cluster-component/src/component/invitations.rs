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

    /// Ends the invitations that were made with this token. No record shows the revocation of one that only this peer has.
    async fn end_invitations(&self, token: String);

    /// Whether any guest is expected.
    async fn expects_guests(&self) -> bool;

    /// Ends the invitation of a guest, and makes all members trust its peer. Returns false if it is not expected. It fails
    /// if that peer has `removed` a member.
    async fn admit(&self, guest: PeerId, peer: PeerId, removed: Vec<PeerId>) -> Result<bool, ClusterError>;
}
