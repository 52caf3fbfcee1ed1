//! Reports a root that lacks a part: with the status `pin_error`, and to a client who extends it. A tracker sees single pins,
//! and calls every root `sharded`.

use crate::cluster::MainCluster;
use crate::cluster::status::with_status;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_core::pinset::sharded::Whole;
use cluster_types::{Cid, GlobalPinInfo, Pin, PinInfo, PinInfoShort, TrackerStatus};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// The shards of an upload that has just ended get their first copies within this time.
const ARRIVE_WITHIN: Duration = Duration::from_secs(10);

const ASKED_EVERY: Duration = Duration::from_secs(1);

/// The status of a pin at one peer, or at all.
pub(in crate::cluster) trait Status: Send + Sized + 'static {
    fn from_own(info: PinInfo) -> Self;

    fn cid(&self) -> Option<Cid>;

    fn entries(&mut self) -> impl Iterator<Item = &mut PinInfoShort>;

    fn mark(&mut self, error: &str) {
        for entry in self.entries().filter(|entry| entry.status == TrackerStatus::SHARDED) {
            entry.status = TrackerStatus::PIN_ERROR;
            error.clone_into(&mut entry.error);
        }
    }
}

impl Status for PinInfo {
    fn from_own(info: PinInfo) -> Self {
        info
    }

    fn cid(&self) -> Option<Cid> {
        Some(self.cid)
    }

    fn entries(&mut self) -> impl Iterator<Item = &mut PinInfoShort> {
        [&mut self.status].into_iter()
    }
}

impl Status for GlobalPinInfo {
    fn from_own(info: PinInfo) -> Self {
        let mut global = Self::default();
        global.add(info);
        global
    }

    fn cid(&self) -> Option<Cid> {
        self.cid
    }

    fn entries(&mut self) -> impl Iterator<Item = &mut PinInfoShort> {
        self.peer_map.values_mut()
    }
}

impl MainCluster {
    /// Fails if an extension has kept shards that it did not ask for, and one has no copy. The content can have been added
    /// again in the form of the extension, after these were collected.
    pub(in crate::cluster) async fn check_kept_form(&self, extended: &Pin) -> Result<(), ClusterError> {
        let Some(Whole { root, list }) = Whole::of(extended) else { return Ok(()) };
        let due = self.parts.clock.now().mono + ARRIVE_WITHIN;
        let mut lacking = self.sharding.shards_in(&list).await?;
        loop {
            lacking = self.without_copy(lacking).await?;
            let Some(shard) = lacking.first() else { return Ok(()) };
            if self.parts.clock.now().mono >= due {
                return Err(ClusterError::Invalid(format!(
                    "{root} is extended, but it is sharded in this cluster, and no present peer has its shard {shard}: start \
                     the holders, or if the shard is lost, unpin {root} and repeat this command before any other for it"
                )));
            }
            sleep(&*self.parts.clock, ASKED_EVERY).await;
        }
    }

    pub(in crate::cluster) async fn with_damage<S: Status>(&self, mut status: S) -> S {
        let is_root = status.entries().any(|entry| entry.status == TrackerStatus::SHARDED);
        if let Some(cid) = status.cid().filter(|_| is_root)
            && let Some((_, error)) = Box::pin(self.sharding.damaged()).await.remove(&cid)
        {
            status.mark(&error);
        }
        status
    }

    /// The same for a list. If that has errors and no roots, the damaged ones follow at its end.
    pub(in crate::cluster) fn list_with_damage<S: Status>(
        &self,
        pages: PageStream<S, ClusterError>,
        filter: TrackerStatus,
    ) -> PageStream<S, ClusterError> {
        let sharding = Arc::clone(&self.sharding);
        if TrackerStatus::SHARDED.matches(filter) {
            let marked = async move {
                let damaged = sharding.damaged().await;
                let mark = move |mut status: S| {
                    if let Some((_, error)) = status.cid().and_then(|cid| damaged.get(&cid)) {
                        status.mark(error);
                    }
                    status
                };
                pages.map_ok(move |page| page.into_iter().map(&mark).collect())
            };
            return stream::once(marked).flatten().boxed();
        }
        if !TrackerStatus::PIN_ERROR.matches(filter) {
            return pages;
        }
        let me = self.parts.rpc.me();
        let failed = self.status_at(me, TrackerStatus::PIN_ERROR, self.parts.clock.now().wall);
        let last = async move {
            let own = |(root, error)| S::from_own(with_status(&root, me, PinInfoShort { error, ..failed.clone() }));
            let page = Vec::from_iter(sharding.damaged().await.into_values().map(own));
            stream::iter((!page.is_empty()).then_some(Ok(page)))
        };
        pages.chain(stream::once(last).flatten()).boxed()
    }
}
