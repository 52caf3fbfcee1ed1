//! A wrapper around the connector that measures how it is used, for the metrics.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::component::{
    BlockLease, Blocks, CheckPass, Component, Damage, IpfsConnector, Pace, ProgressSink, Verified,
};
use cluster_component::content::Content;
use cluster_component::errors::{ConnectorError, StartError};
use cluster_component::metrics::Metrics;
use cluster_component::tasks::TaskScope;
use cluster_types::explain::Announcement;
use cluster_types::follow::Edition;
use cluster_types::integrity::StoredLinks;
use cluster_types::purge::Purged;
use cluster_types::{Cid, IpfsId, IpfsPin, IpfsPinStatus, Multiaddr, PeerId, Pin, RepoGcKey, RepoStat};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Wraps a connector, and counts its requests and blocks. The connectors themselves count what is pinned, because only
/// they know which requests change it.
pub(crate) struct Metered {
    pub(crate) inner: Arc<dyn IpfsConnector>,
    pub(crate) metrics: Arc<Metrics>,
}

#[async_trait]
impl Component for Metered {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        Arc::clone(&self.inner).start(tasks).await
    }

    async fn shutdown(&self) {
        self.inner.shutdown().await;
    }
}

// A method that keeps its default would switch off a check of the connector.
#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl IpfsConnector for Metered {
    async fn ready(&self) -> Result<(), ConnectorError> {
        self.inner.ready().await
    }

    async fn id(&self) -> Result<IpfsId, ConnectorError> {
        self.inner.id().await
    }

    async fn pin(&self, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError> {
        self.metrics.pin_adds.inc();
        let pinned = self.inner.pin(pin, progress).await;
        if pinned.is_err() {
            self.metrics.pin_add_errors.inc();
        }
        pinned
    }

    async fn unpin(&self, cid: &Cid) -> Result<(), ConnectorError> {
        self.inner.unpin(cid).await
    }

    async fn pin_ls_cid(&self, pin: &Pin) -> Result<IpfsPinStatus, ConnectorError> {
        self.inner.pin_ls_cid(pin).await
    }

    /// When a list of all direct and recursive pins was read to its end, their number is known and set.
    fn pin_ls(self: Arc<Self>, kinds: &[IpfsPinStatus]) -> PageStream<IpfsPin, ConnectorError> {
        let pages = Arc::clone(&self.inner).pin_ls(kinds);
        let all = BTreeSet::from([IpfsPinStatus::Direct, IpfsPinStatus::Recursive]);
        if kinds.iter().copied().collect::<BTreeSet<_>>() != all {
            return pages;
        }
        let counted = futures::stream::unfold((pages, self, 0_i64), |(mut pages, metered, count)| async move {
            match pages.next().await {
                Some(Ok(page)) => {
                    let count = count + i64::try_from(page.len()).unwrap_or(0);
                    Some((Ok(page), (pages, metered, count)))
                }
                Some(Err(error)) => Some((Err(error), (pages, metered, count))),
                None => {
                    metered.metrics.ipfs_pins.set(count);
                    None
                }
            }
        });
        counted.boxed()
    }

    async fn resolve(&self, path: &str) -> Result<Cid, ConnectorError> {
        self.inner.resolve(path).await
    }

    async fn resolve_name(&self, path: &str) -> Result<(Cid, Vec<Edition>), ConnectorError> {
        self.inner.resolve_name(path).await
    }

    async fn repo_stat(&self) -> Result<RepoStat, ConnectorError> {
        self.inner.repo_stat().await
    }

    async fn repo_gc(&self) -> Result<Vec<RepoGcKey>, ConnectorError> {
        self.inner.repo_gc().await
    }

    async fn connect_swarms(&self, addresses: &[Multiaddr]) -> Result<(), ConnectorError> {
        self.inner.connect_swarms(addresses).await
    }

    async fn swarm_peers(&self) -> Result<Vec<PeerId>, ConnectorError> {
        self.inner.swarm_peers().await
    }

    async fn block_put(&self, blocks: Blocks) -> Result<(), ConnectorError> {
        self.metrics.block_puts.inc();
        let metrics = Arc::clone(&self.metrics);
        let counted = blocks.inspect(move |block| {
            if let Ok(block) = block {
                metrics.blocks_added.inc();
                metrics.blocks_added_bytes.inc_by(block.data.len() as u64);
            }
        });
        let put = self.inner.block_put(counted.boxed()).await;
        if put.is_err() {
            self.metrics.block_put_errors.inc();
        }
        put
    }

    async fn outlives_collection(&self, pin: &Pin) -> Result<bool, ConnectorError> {
        self.inner.outlives_collection(pin).await
    }

    async fn check_stored(&self, pin: &Pin) -> Result<(), ConnectorError> {
        self.inner.check_stored(pin).await
    }

    async fn pin_stored(&self, pin: &Pin) -> Result<(), ConnectorError> {
        self.inner.pin_stored(pin).await
    }

    async fn block_get_stored(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.inner.block_get_stored(cid).await
    }

    async fn stored_links(&self, cid: &Cid, reads_leaves: bool) -> StoredLinks {
        self.inner.stored_links(cid, reads_leaves).await
    }

    async fn has_block(&self, cid: &Cid) -> Result<bool, ConnectorError> {
        self.inner.has_block(cid).await
    }

    async fn block_get(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.inner.block_get(cid).await
    }

    fn pinned_content(&self) -> Option<Arc<dyn Content>> {
        self.inner.pinned_content()
    }

    fn lease(&self) -> BlockLease {
        self.inner.lease()
    }

    async fn verify(&self, pin: &Pin, pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError> {
        self.inner.verify(pin, pace).await
    }

    fn pins_unhashed(&self) -> bool {
        self.inner.pins_unhashed()
    }

    async fn syncs_blocks(&self) -> bool {
        self.inner.syncs_blocks().await
    }

    async fn flush_blocks(&self) -> bool {
        self.inner.flush_blocks().await
    }

    async fn hides_blocks(&self) -> bool {
        self.inner.hides_blocks().await
    }

    fn check_pass(self: Arc<Self>) -> Option<Arc<dyn CheckPass>> {
        Arc::clone(&self.inner).check_pass()
    }

    fn damage(&self) -> BoxStream<'static, Damage> {
        self.inner.damage()
    }

    fn check_denylist(&self, entries: &cluster_types::denylist::Denylist) -> Result<(), ConnectorError> {
        self.inner.check_denylist(entries)
    }

    async fn block_to_hand_over(&self, cid: &Cid) -> Result<Option<Bytes>, ConnectorError> {
        self.inner.block_to_hand_over(cid).await
    }

    fn lacks_denylist(&self) -> bool {
        self.inner.lacks_denylist()
    }

    fn withheld(&self) -> Option<ConnectorError> {
        self.inner.withheld()
    }

    async fn make_room(&self) -> Result<(), ConnectorError> {
        self.inner.make_room().await
    }

    async fn purge(&self, blocks: Vec<Cid>) -> Result<Purged, ConnectorError> {
        self.inner.purge(blocks).await
    }

    fn check_allowed(&self, cid: &Cid) -> Result<(), ConnectorError> {
        self.inner.check_allowed(cid)
    }

    async fn check_path(&self, path: &str) -> Result<(), ConnectorError> {
        self.inner.check_path(path).await
    }

    async fn announcement(&self, root: &Cid) -> Result<Announcement, ConnectorError> {
        self.inner.announcement(root).await
    }

    async fn check_has_pins(&self) -> Result<(), ConnectorError> {
        self.inner.check_has_pins().await
    }

    fn is_imported(&self, cid: &Cid) -> bool {
        self.inner.is_imported(cid)
    }

    fn imported(&self) -> Vec<IpfsPin> {
        self.inner.imported()
    }

    async fn end_import(&self, cid: &Cid) -> Result<(), ConnectorError> {
        self.inner.end_import(cid).await
    }

    async fn warnings(&self) -> Result<Vec<String>, ConnectorError> {
        self.inner.warnings().await
    }
}
