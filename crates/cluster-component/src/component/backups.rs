//! The component that makes and restores backups of the whole cluster.

use super::{Component, Started};
use crate::errors::ClusterError;
use async_trait::async_trait;
use cluster_types::backup::{BackupHealth, BackupOffer, BackupOptions, BackupOrder, BackupReport, NodeState};
use std::sync::Arc;

/// Works on the backup location.
#[async_trait]
pub trait Backups: Component {
    /// Begins to carry out an order. A list is not shown among the jobs.
    ///
    /// # Errors
    /// When the order is invalid, or other work is running.
    fn run(self: Arc<Self>, order: BackupOrder, options: BackupOptions) -> Result<Started<BackupReport>, ClusterError>;

    /// Whether a backup is late, has failed, or is damaged. Members that know of the same problem use the same words.
    ///
    /// # Errors
    /// When the records of the cluster cannot be read.
    async fn health(&self) -> Result<BackupHealth, ClusterError>;

    /// Whether this peer can make the next scheduled backup at the location that has this key in the records.
    async fn offer(&self, place: &str) -> BackupOffer;

    /// What this peer's node has apart from pins. Its keys are sent only if the peer has the key for backups with this name, and
    /// encrypted with that, so a caller that lacks it learns nothing.
    ///
    /// # Errors
    /// When the node cannot be read.
    async fn node_state(&self, key_name: &str) -> Result<NodeState, ClusterError>;
}
