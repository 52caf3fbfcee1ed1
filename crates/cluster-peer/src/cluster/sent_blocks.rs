//! Keeps the blocks that a peer of the reference has sent, until their pin can be expected to be here. It makes no call that protects them,
//! and with `batching` it acknowledges an add before any peer has the pin. Nothing shows which pin is that of the upload, so only time ends this.
//!
//! ```text
//! peer   "sent/" time in Unix nanoseconds │ sort key  → empty
//! ```

use super::MainCluster;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::store::{Batch, DatastoreReadExt, Table};
use cluster_types::{Cid, Timestamp};
use std::ops::ControlFlow;
use std::time::Duration;

const PREFIX: &[u8] = b"sent/";

/// A pin takes seconds, or as long as a batch. This also limits the number of rows.
const KEPT: Duration = Duration::from_secs(5 * 60);

impl MainCluster {
    /// The sender of a stream is not known, so all count while any peer needs the bridge.
    pub(super) fn keep_sent(&self, roots: &[Cid]) -> Result<(), ClusterError> {
        if self.parts.consensus.history().is_none_or(|history| history.waits_for.is_empty()) {
            return Ok(());
        }
        let now = self.parts.clock.now().wall.unix_nanos().to_be_bytes();
        let mut batch = Batch::new();
        roots.iter().for_each(|root| batch.put(Table::Peer, [PREFIX, &now, &root.sort_key()].concat(), Vec::new()));
        Ok(blocking(|| self.parts.store.write(batch).and_then(|()| self.parts.store.sync()))?)
    }

    /// The roots that garbage collection must keep. The rows of the others are removed.
    pub(super) fn sent_roots(&self) -> Result<Vec<Cid>, ClusterError> {
        let now = self.parts.clock.now().wall;
        let mut roots = Vec::new();
        let mut ended = Batch::new();
        blocking(|| {
            self.parts.store.scan_prefix(Table::Peer, PREFIX, &mut |key, _| {
                match read(key).filter(|(at, _)| now.saturating_since(*at) < KEPT) {
                    Some((_, root)) => roots.push(root),
                    None => ended.delete(Table::Peer, key.to_vec()),
                }
                ControlFlow::Continue(())
            })?;
            if ended.is_empty() { Ok(()) } else { self.parts.store.write(ended) }
        })?;
        Ok(roots)
    }
}

fn read(key: &[u8]) -> Option<(Timestamp, Cid)> {
    let (at, root) = key.strip_prefix(PREFIX)?.split_first_chunk()?;
    Some((Timestamp::from_unix_nanos(i64::from_be_bytes(*at)), Cid::from_sort_key(root).ok()?))
}
