//! The calls about backups. The last report of each is [`BackupReport::Done`], unless the work has failed. Dropping the
//! reports cancels the work.

use crate::calls::query;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use crate::stream::Values;
use cluster_types::backup::BackupReport;

impl Client {
    /// Lists the backups at the peer's location, the oldest first.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn backups(&self) -> Result<Values<BackupReport>, ClientError> {
        self.list(Ask::get("/backups")).await
    }

    /// Makes a backup.
    ///
    /// # Errors
    /// See [`ClientError`]. Pins that lack content are among the reports.
    pub async fn create_backup(&self) -> Result<Values<BackupReport>, ClientError> {
        self.list(Ask::post("/backups")).await
    }

    /// Makes a backup. `parameters` are those of `POST /backups`, such as `("take-over", "true")`.
    ///
    /// # Errors
    /// As [`create_backup`](Self::create_backup).
    pub async fn create_backup_with(
        &self,
        parameters: &[(String, String)],
    ) -> Result<Values<BackupReport>, ClientError> {
        self.list(Ask::post(format!("/backups?{}", query(parameters)))).await
    }

    /// Reads and checks all backups.
    ///
    /// # Errors
    /// See [`ClientError`]. Damaged objects are among the reports.
    pub async fn verify_backups(&self) -> Result<Values<BackupReport>, ClientError> {
        self.list(Ask::post("/backups/verify")).await
    }

    /// Removes the backups before the `keep` latest ones, unless they stay by their age. `None`: as the peer is configured.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn prune_backups(&self, keep: Option<u32>, dry_run: bool) -> Result<Values<BackupReport>, ClientError> {
        let keep = keep.map(|keep| format!("&keep={keep}")).unwrap_or_default();
        self.list(Ask::post(format!("/backups/prune?dry-run={dry_run}{keep}"))).await
    }

    /// Restores pins with their content. `parameters` are those of `POST /backups/restore`, such as `("at", "48h")`.
    ///
    /// # Errors
    /// See [`ClientError`]. Errors of single pins are among the reports.
    pub async fn restore_backup(&self, parameters: &[(String, String)]) -> Result<Values<BackupReport>, ClientError> {
        self.list(Ask::post(format!("/backups/restore?{}", query(parameters)))).await
    }
}
