//! The calls about the users of the cluster.

use crate::calls::escape;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use crate::features::Feature;
use cluster_types::user::{Usage, UserChange, UserInfo, check_name};
use http::Method;

impl Client {
    /// Returns the users of the cluster, without those in `service.json`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn users(&self) -> Result<Vec<UserInfo>, ClientError> {
        self.object(Ask::get("/users").needing(Feature::Accounts)).await
    }

    /// Adds a user. The result has the password if the peer has chosen it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn user_add(&self, name: &str, fields: &UserChange) -> Result<UserInfo, ClientError> {
        self.send_change(Ask::post(route(name)?), fields).await
    }

    /// Changes a user. A new password revokes their tokens.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn user_set(&self, name: &str, change: &UserChange) -> Result<UserInfo, ClientError> {
        self.send_change(Ask::new(Method::PATCH, route(name)?), change).await
    }

    /// Removes a user and their tokens. Their pins stay.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn user_rm(&self, name: &str) -> Result<(), ClientError> {
        self.call::<serde::de::IgnoredAny>(Ask::new(Method::DELETE, route(name)?).needing(Feature::Accounts))
            .await
            .map(drop)
    }

    /// Changes the password of the login, and revokes its tokens. If it is empty, the peer chooses one.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn change_password(&self, password: &str) -> Result<UserInfo, ClientError> {
        let mut change = UserChange::default();
        change.password = Some(password.into());
        self.send_change(Ask::post("/password"), &change).await
    }

    /// Returns what each user has pinned. A tenant gets only their own usage.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn usage(&self) -> Result<Vec<Usage>, ClientError> {
        self.object(Ask::get("/usage").needing(Feature::Accounts)).await
    }

    async fn send_change(&self, ask: Ask, change: &UserChange) -> Result<UserInfo, ClientError> {
        let (content_type, body) = (Some("application/json".into()), serde_json::json!(change).to_string().into());
        self.object(Ask { content_type, body, ..ask.needing(Feature::Accounts) }).await
    }
}

fn route(name: &str) -> Result<String, ClientError> {
    check_name(name).map(|()| format!("/users/{}", escape(name))).map_err(ClientError::Local)
}
