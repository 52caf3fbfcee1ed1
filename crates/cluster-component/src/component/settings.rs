//! The settings of the cluster, as clients and other peers reach them.

use crate::errors::ClusterError;
use async_trait::async_trait;
use cluster_types::PeerId;
use cluster_types::denylist::{Denylist, DenylistReport};
use cluster_types::settings::{SettingsChange, SettingsReport, UsedValues};

/// Lists and changes the [settings](crate::config::Settings).
#[async_trait]
pub trait SharedSettings: Send + Sync + 'static {
    /// All settings, or the one with this key, compared with those of the members.
    async fn settings(&self, key: Option<String>) -> Result<SettingsReport, ClusterError>;

    /// Makes all of a change, or nothing. It reports the keys that it concerns, once the members that answer use them.
    async fn change_settings(&self, change: SettingsChange) -> Result<SettingsReport, ClusterError>;

    /// Adds entries to the denylist, or removes them. Returns the list, once the members that answer obey it.
    async fn change_denylist(&self, entries: Denylist, adds: bool) -> Result<DenylistReport, ClusterError>;

    /// The values that this peer uses, after it has got the changes of that one.
    async fn used_settings(&self, asker: PeerId) -> Result<UsedValues, ClusterError>;
}
