//! Has all copies checked when another daemon has taken the place of the one at which they were checked. It can list the same pins,
//! and lack blocks.

use super::Integrity;
use crate::known_damage::DAEMON;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::blocking;
use std::sync::Arc;
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Stands for the ID of a node that hashes what it pins. It knows by itself whether its blocks are the same as before.
const OWN_NODE: &str = "embedded";

impl Integrity {
    /// Compares the ID at the start, and after each restart of the daemon.
    pub(super) async fn watch_daemon_id(self: Arc<Self>) {
        while self.connector.ready().await.is_ok() {
            match self.compare_daemon_id().await {
                Ok(()) => self.daemon_restarted.notified().await,
                // `health` reports a daemon or a datastore that fails.
                Err(_) => sleep(&*self.clock, RETRY_AFTER).await,
            }
        }
    }

    async fn compare_daemon_id(&self) -> Result<(), ClusterError> {
        let id = match self.connector.pins_unhashed() {
            true => self.connector.id().await?.id.map(|id| id.to_string()),
            false => Some(OWN_NODE.to_owned()),
        };
        let Some(id) = id else { return Ok(()) };
        match blocking(|| DAEMON.get(&*self.durable))? {
            Some(known) if known == id => return Ok(()),
            Some(_) => self.note_untraced(),
            None => {}
        }
        Ok(blocking(|| DAEMON.set(&*self.durable, Some(&id)))?)
    }
}
