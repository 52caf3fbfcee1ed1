//! The calls about the settings and the denylist of the cluster.

use crate::calls::escape;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use cluster_types::Cid;
use cluster_types::denylist::{Denylist, DenylistReport};
use cluster_types::purge::Purged;
use cluster_types::settings::{SettingsChange, SettingsReport};
use http::Method;
use serde_json::{Value, json};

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
        self.object(with_json(Method::PATCH, "/config", &json!(change))).await
    }

    /// Unpins a CID for all owners, and deletes it from the trash and the disk of each member.
    ///
    /// # Errors
    /// See [`ClientError`]. Those of single members are in their results.
    pub async fn purge(&self, cid: &Cid) -> Result<Vec<Purged>, ClientError> {
        self.object(Ask::post(format!("/purge/{cid}"))).await
    }

    /// Returns the denylist of the cluster.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn denylist(&self) -> Result<DenylistReport, ClientError> {
        self.object(Ask::get("/denylist")).await
    }

    /// Adds entries to it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn denylist_add(&self, entries: &Denylist) -> Result<DenylistReport, ClientError> {
        self.object(with_json(Method::POST, "/denylist", &json!(entries))).await
    }

    /// Removes entries from it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn denylist_remove(&self, entries: &Denylist) -> Result<DenylistReport, ClientError> {
        self.object(with_json(Method::DELETE, "/denylist", &json!(entries))).await
    }
}

fn with_json(method: Method, path: &str, body: &Value) -> Ask {
    Ask { content_type: Some("application/json".into()), body: body.to_string().into(), ..Ask::new(method, path) }
}
