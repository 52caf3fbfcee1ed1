//! The calls about the settings of the cluster.

use crate::calls::escape;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use cluster_types::settings::{SettingsChange, SettingsReport};
use http::Method;

impl Client {
    /// Returns all settings, or the one with this key, and the members that differ.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn settings(&self, key: Option<&str>) -> Result<SettingsReport, ClientError> {
        self.object(Ask::get(key.map_or("/config".into(), |key| format!("/config/{}", escape(key))))).await
    }

    /// Makes all of a change, or nothing. The report has the keys that it concerns.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn change_settings(&self, change: &SettingsChange) -> Result<SettingsReport, ClientError> {
        let content_type = Some("application/json".into());
        let body = serde_json::json!(change).to_string().into();
        self.object(Ask { content_type, body, ..Ask::new(Method::PATCH, "/config") }).await
    }
}
