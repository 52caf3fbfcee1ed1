//! What the main component does for users: it keeps their records, shows each tenant a pinset of their own, and holds
//! pins to their quotas.

use super::{Pins, ProgressSink};
use crate::errors::{ClusterError, ConnectorError};
use async_trait::async_trait;
use cluster_types::account::{Fact, RecordEdits, Records, Size};
use cluster_types::admission::Standing;
use cluster_types::trash::Removed;
use cluster_types::{Cid, Multiaddr, Owner, PeerId, Pin};
use std::sync::Arc;

/// The records of users. Errors are as [`ClusterError`] says.
#[async_trait]
pub trait Accounts: Send + Sync + 'static {
    /// The records whose keys begin with `prefix`. Without one, those of sizes are left out.
    async fn records(&self, prefix: String) -> Result<Records, ClusterError>;

    /// Changes records durably, and waits a moment until the members that answer have the change too. Returns the others.
    async fn edit_records(&self, edits: RecordEdits) -> Result<Vec<PeerId>, ClusterError>;

    /// Waits for the records that a member has now, and returns whether they are here.
    async fn take_records(&self, _member: PeerId) -> Result<bool, ClusterError> {
        Ok(false)
    }

    /// Whether this peer has something.
    async fn has(&self, fact: Fact) -> Result<bool, ClusterError>;

    /// Whether a trusted peer has it: one that this peer knows, or one at these addresses.
    async fn others_have(&self, fact: Fact, addresses: Vec<Multiaddr>) -> Result<bool, ClusterError>;

    /// Fails if this peer can have lost its records, and does not reach the peers that it knows. Their silence does not show that
    /// the cluster has no users.
    async fn check_can_know_users(&self) -> Result<(), ClusterError> {
        Ok(())
    }

    /// Notes that the cluster has users, in a place that outlives the datastore.
    async fn note_users(&self) {}

    /// Whether this peer knows that the cluster has users, and has lost their records or gets none.
    ///
    /// # Errors
    /// When the records cannot be read.
    fn lacks_users(&self) -> Result<bool, ClusterError> {
        Ok(false)
    }

    /// The peers whose trust has ended for good. By default there are none.
    ///
    /// # Errors
    /// When the records cannot be read.
    fn removed_peers(&self) -> Result<Vec<PeerId>, ClusterError> {
        Ok(Vec::new())
    }

    /// Waits a moment for the changes that the connected members have acknowledged.
    async fn await_changes(&self);

    /// Gets the records that this peer has missed before its start, from the members that it can reach. It joins those at these
    /// addresses.
    async fn await_records(&self, addresses: Vec<Multiaddr>) -> Standing;

    /// Where another peer stands with this one.
    async fn standing_of(&self, peer: PeerId) -> Result<Standing, ClusterError>;

    /// What this peer knows of the sizes of CIDs that count for users.
    async fn sizes(&self, cids: Vec<Cid>) -> Result<Vec<Size>, ClusterError>;

    /// The last removal of each of these requests. Of its options, it has only the life and the copies.
    async fn removed_terms(&self, requests: Vec<(Cid, Owner)>) -> Result<Vec<Option<Removed>>, ClusterError>;

    /// The pinset as this owner sees it.
    fn tenant(self: Arc<Self>, owner: Owner) -> Arc<dyn Pins>;
}

/// The quotas of tenants, as a tracker needs them.
#[async_trait]
pub trait Quota: Send + Sync + 'static {
    /// Has the daemon pin, and stops at the quotas of the pin's tenants.
    ///
    /// # Errors
    /// When the CID is not pinned afterwards.
    async fn fetch(&self, pin: &Pin, progress: ProgressSink) -> Result<(), ConnectorError>;
}
