//! The call that invites a machine.

use crate::calls::escape;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use cluster_types::admission::Invitation;
use http::Method;

impl Client {
    /// Returns an invitation that is valid once, and for a time such as `1h`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn invite(&self, lifetime: &str) -> Result<Invitation, ClientError> {
        self.object(Ask::new(Method::POST, format!("/invitations?lifetime={}", escape(lifetime)))).await
    }
}
