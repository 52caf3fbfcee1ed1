//! The calls about revocable tokens.

use crate::calls::escape;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use crate::features::Feature;
use cluster_types::GoDuration;
use cluster_types::access::{Role, TokenInfo};
use cluster_types::user::check_name;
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
        self.object(Ask::post(creation(name, role, lifetime))).await
    }

    /// As [`token_create`](Self::token_create), for a user of the cluster. Only an admin can name another user.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn token_create_for(
        &self,
        user: &str,
        name: &str,
        role: Option<Role>,
        lifetime: Option<GoDuration>,
    ) -> Result<TokenInfo, ClientError> {
        check_name(user).map_err(ClientError::Local)?;
        let target = format!("{}&user={}", creation(name, role, lifetime), escape(user));
        self.object(Ask::post(target).needing(Feature::Accounts)).await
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

fn creation(name: &str, role: Option<Role>, lifetime: Option<GoDuration>) -> String {
    let role = role.map(|role| role.to_string()).unwrap_or_default();
    let lifetime = lifetime.map(|lifetime| escape(&lifetime.to_string())).unwrap_or_default();
    format!("/tokens?name={}&role={role}&lifetime={lifetime}", escape(name))
}
