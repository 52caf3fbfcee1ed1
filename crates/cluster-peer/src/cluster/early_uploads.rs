//! Uploads that the daemon protects before the tracker has recorded their pins. If such a pin is removed first, the tracker
//! never learns of it. So each has a row, until this peer has the pin or knows that no member has.
//!
//! ```text
//! peer   "upload/" sort key  → when it was uploaded last, in Unix nanoseconds
//! ```

use super::MainCluster;
use async_trait::async_trait;
use cluster_component::PAGE_MAX;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::{TaskScope, blocking};
use cluster_component::worker::{Step, Worker};
use cluster_types::Cid;
use cluster_types::store::{Batch, DatastoreReadExt, Table};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

const PREFIX: &[u8] = b"upload/";

/// By then the daemon has ended its work on an upload, and the tracker has recorded a pin that this peer has.
const TRACKED_WITHIN: Duration = Duration::from_secs(600);

fn key(cid: &Cid) -> Vec<u8> {
    [PREFIX, &cid.sort_key()].concat()
}

impl MainCluster {
    /// Remembers an upload durably. Even a pin that this peer has can be removed while it is down.
    pub(super) fn note_early_upload(&self, cid: &Cid) -> Result<(), ClusterError> {
        blocking(|| {
            let mut batch = Batch::new();
            batch.put(Table::Peer, key(cid), self.parts.clock.now().wall.unix_nanos().to_be_bytes().to_vec());
            self.parts.store.write(batch)?;
            Ok(self.parts.store.sync()?)
        })
    }

    fn is_allocated_here(&self, cid: &Cid) -> Result<bool, ClusterError> {
        Ok(self.state.get(cid)?.is_some_and(|pin| !pin.is_remote_to(&self.parts.rpc.me())))
    }

    /// Any member can be the only one that has a pin. With raft, all can lack the end of the log until there is a leader.
    async fn is_pinset_same_at_all(&self) -> Result<bool, ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        Ok(self.health.is_pinset_same_at(self.roster.voters().await?).await)
    }

    /// Hands the uploads to the tracker, which unpins those that this peer need not hold.
    pub(super) async fn settle_early_uploads(&self) -> Result<(), ClusterError> {
        let store = &*self.parts.store;
        let now = self.parts.clock.now().wall.unix_nanos();
        let age = |at: &[u8]| Duration::from_nanos(now.abs_diff(at.try_into().map_or(0, i64::from_be_bytes)));
        let is_old = |at: &[u8]| age(at) > TRACKED_WITHIN;
        let mut after = PREFIX.to_vec();
        loop {
            let page = blocking(|| store.page(Table::Peer, Bound::Excluded(&after), PAGE_MAX))?;
            let rows =
                page.iter().filter_map(|(key, at)| Some((Cid::from_sort_key(key.strip_prefix(PREFIX)?).ok()?, at)));
            let rows = Vec::from_iter(rows);
            let Some((last, _)) = rows.last() else { return Ok(()) };
            after = key(last);
            let has_absent = blocking(|| rows.iter().any(|(cid, _)| self.is_allocated_here(cid) != Ok(true)));
            let is_agreed = has_absent && self.is_pinset_same_at_all().await?;
            let mut settled = Vec::new();
            let mut batch = Batch::new();
            blocking(|| {
                for (cid, at) in rows {
                    let is_repeated = store.get(Table::Peer, &key(&cid))?.as_deref() != Some(&at[..]);
                    let is_settled = if self.is_allocated_here(&cid)? { is_old(at) } else { is_agreed };
                    if is_settled && !is_repeated {
                        settled.push(cid);
                        batch.delete(Table::Peer, key(&cid));
                    }
                }
                Ok::<_, ClusterError>(())
            })?;
            self.parts.tracker.release(settled).await?;
            blocking(|| store.write(batch))?;
        }
    }

    pub(super) fn start_settling_uploads(self: &Arc<Self>, tasks: &TaskScope) {
        let retries = Backoff::fixed(self.config.state_sync_interval.get());
        tasks.spawn_worker("cluster-uploads", &self.parts.clock, retries, Box::new(Settling(Arc::clone(self))));
    }
}

struct Settling(Arc<MainCluster>);

#[async_trait]
impl Worker for Settling {
    async fn wait(&mut self) {
        sleep(&*self.0.parts.clock, self.0.config.state_sync_interval.get()).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.0.settle_early_uploads().await.map(|()| Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot look for the pins of uploads, retrying");
    }
}
