//! The calls about revocable tokens.

use crate::calls::escape;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use cluster_types::GoDuration;
use cluster_types::access::{Role, TokenInfo};
use http::Method;

impl Client {
    /// Creates a token. By default it has the role of the user, and the API's `token_lifetime`. A lifetime of 0 has no
    /// limit.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn token_create(
        &self,
        name: &str,
        role: Option<Role>,
        lifetime: Option<GoDuration>,
    ) -> Result<TokenInfo, ClientError> {
        let role = role.map(|role| role.to_string()).unwrap_or_default();
        let lifetime = lifetime.map(|lifetime| escape(&lifetime.to_string())).unwrap_or_default();
        self.object(Ask::post(format!("/tokens?name={}&role={role}&lifetime={lifetime}", escape(name)))).await
    }

    /// Returns the tokens of the user, or for an admin all.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn tokens(&self) -> Result<Vec<TokenInfo>, ClientError> {
        self.object(Ask::get("/tokens")).await
    }

    /// Revokes the token with this ID.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn token_revoke(&self, id: &str) -> Result<(), ClientError> {
        self.call::<serde::de::IgnoredAny>(Ask::new(Method::DELETE, format!("/tokens/{}", escape(id)))).await.map(drop)
    }
}
