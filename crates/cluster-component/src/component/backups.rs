//! The component that makes and restores backups of the whole cluster.

use super::Component;
use crate::PageStream;
use crate::errors::ClusterError;
use crate::rpc::RpcError;
use cluster_types::backup::{BackupHealth, BackupOrder, BackupReport};
use std::sync::Arc;

/// The reports about an order. Dropping them cancels the work.
pub type BackupReports = PageStream<BackupReport, RpcError>;

/// Works on the backup location of this peer.
pub trait Backups: Component {
    /// Begins to carry out an order.
    ///
    /// # Errors
    /// When the order is invalid, or other work is running.
    fn run(self: Arc<Self>, order: BackupOrder) -> Result<BackupReports, ClusterError>;

    /// Whether a backup is late, has failed, or is damaged.
    fn health(&self) -> BackupHealth;
}
