//! The component that makes and restores backups of the whole cluster.

use super::{Component, Started};
use crate::errors::ClusterError;
use cluster_types::backup::{BackupHealth, BackupOrder, BackupReport};
use std::sync::Arc;

/// Works on the backup location of this peer.
pub trait Backups: Component {
    /// Begins to carry out an order. A list is not shown among the jobs.
    ///
    /// # Errors
    /// When the order is invalid, or other work is running.
    fn run(self: Arc<Self>, order: BackupOrder) -> Result<Started<BackupReport>, ClusterError>;

    /// Whether a backup is late, has failed, or is damaged.
    fn health(&self) -> BackupHealth;
}
