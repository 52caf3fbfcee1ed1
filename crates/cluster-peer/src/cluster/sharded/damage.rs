//! Gives a root that lacks a part the status `pin_error`. A tracker sees single pins, and calls every root `sharded`.

use crate::cluster::MainCluster;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_types::{Cid, GlobalPinInfo, PinInfo, PinInfoShort, TrackerStatus};
use futures::{StreamExt, TryStreamExt, stream};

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
    pub(in crate::cluster) fn with_damage<S: Status>(&self, mut status: S) -> S {
        let is_root = status.entries().any(|entry| entry.status == TrackerStatus::SHARDED);
        if let Some((_, error)) = status.cid().filter(|_| is_root).and_then(|cid| self.sharding.damaged().remove(&cid))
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
        let damaged = self.sharding.damaged();
        if damaged.is_empty() {
            return pages;
        }
        if TrackerStatus::SHARDED.matches(filter) {
            let mark = move |mut status: S| {
                if let Some((_, error)) = status.cid().and_then(|cid| damaged.get(&cid)) {
                    status.mark(error);
                }
                status
            };
            return pages.map_ok(move |page| page.into_iter().map(&mark).collect()).boxed();
        }
        let me = self.parts.rpc.me();
        let now = self.parts.clock.now().wall;
        let own = damaged.values().map(|(root, error)| self.entry(root, me, TrackerStatus::PIN_ERROR, now, error));
        let last = TrackerStatus::PIN_ERROR.matches(filter).then(|| Ok(own.map(S::from_own).collect()));
        pages.chain(stream::iter(last)).boxed()
    }
}
