//! The calls about the trash. `parameters` are those of `GET /trash`, such as `("since", "2h")`.

use crate::calls::query;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use crate::features::Feature;
use crate::stream::Values;
use cluster_types::trash::{Removed, Restored};

impl Client {
    /// Returns the removed and expired pins that match, the latest first.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn trash(&self, parameters: &[(String, String)]) -> Result<Values<Removed>, ClientError> {
        self.list(Ask::get(format!("/trash?{}", query(parameters))).needing(Feature::Accounts)).await
    }

    /// Restores the pins that match, or with `("all", "true")` all. With `dry_run`, nothing changes.
    ///
    /// # Errors
    /// See [`ClientError`]. Errors of single pins are in their results.
    pub async fn restore(
        &self,
        parameters: &[(String, String)],
        dry_run: bool,
    ) -> Result<Values<Restored>, ClientError> {
        let target = format!("/trash/restore?{}&dry-run={dry_run}", query(parameters));
        self.list(Ask::post(target).needing(Feature::Accounts)).await
    }
}
