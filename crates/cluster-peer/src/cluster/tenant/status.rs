//! The status of a tenant's pins. Holders report the name and the metadata of the combined pin, which can be another
//! owner's, so only the status itself is taken from them.

use super::TenantView;
use crate::cluster::{late, status::ITEM_TIMEOUT};
use cluster_component::PageStream;
use cluster_component::component::Pins;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{PinTracker, RpcErrorKind, Target};
use cluster_component::tasks::blocking;
use cluster_types::{Cid, GlobalPinInfo, PeerId, Pin, PinInfo, PinInfoShort, TrackerStatus};
use futures::future::{join_all, ready};
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The statuses that nearly all pins have.
const SETTLED: TrackerStatus =
    TrackerStatus(TrackerStatus::PINNED.0 | TrackerStatus::REMOTE.0 | TrackerStatus::SHARDED.0);

impl TenantView {
    pub(super) fn unpinned(&self, cid: Cid, peer: PeerId) -> PinInfo {
        let now = self.cluster.parts.clock.now().wall;
        let pin = Pin { timestamp: now, ..Pin::new(cid, Default::default()) };
        self.cluster.entry(&pin, peer, TrackerStatus::UNPINNED, now, "")
    }

    /// For each pin, the statuses that pass the filter, if there are any.
    pub(super) fn statuses(&self, filter: TrackerStatus, is_local: bool) -> PageStream<Vec<PinInfo>, ClusterError> {
        let this = self.clone();
        let pages = if SETTLED.matches(filter) {
            Arc::new(self.clone()).pins().and_then(move |pins| this.clone().page(pins, filter, is_local)).boxed()
        } else {
            self.unsettled(filter, is_local).and_then(move |page| ready(this.own_part(page))).boxed()
        };
        pages.try_filter(|page| ready(!page.is_empty())).boxed()
    }

    /// The pins of all owners with these statuses, which the peers find by their indexes.
    fn unsettled(&self, filter: TrackerStatus, is_local: bool) -> PageStream<GlobalPinInfo, ClusterError> {
        if !is_local {
            return Arc::clone(&self.cluster).status_all(filter);
        }
        let pages = self.cluster.status_all_local(filter);
        pages.map_ok(|page| page.into_iter().map(|info| merged([info])).collect()).boxed()
    }

    fn own_part(&self, page: Vec<GlobalPinInfo>) -> Result<Vec<Vec<PinInfo>>, ClusterError> {
        let own = |status: GlobalPinInfo| {
            let requests = self.cluster.state.requests(&status.cid?);
            let own = requests.map(|requests| requests.of(&self.owner)).transpose()?;
            Some(own.map(|own| status.peer_map.into_iter().map(|(peer, status)| of(&own, peer, status)).collect()))
        };
        Ok(blocking(|| page.into_iter().filter_map(own).collect::<Result<_, _>>())?)
    }

    /// Asks each peer once about these pins.
    async fn page(
        self,
        pins: Vec<Pin>,
        filter: TrackerStatus,
        is_local: bool,
    ) -> Result<Vec<Vec<PinInfo>>, ClusterError> {
        let mut peers = BTreeSet::from([self.cluster.parts.rpc.me()]);
        if !is_local {
            peers.extend(self.cluster.asked().await?);
            peers.extend(pins.iter().flat_map(|pin| &pin.allocations));
        }
        let mut page = vec![Vec::new(); pins.len()];
        for at_peer in join_all(peers.into_iter().map(|peer| self.at(peer, &pins))).await {
            page.iter_mut()
                .zip(at_peer)
                .filter(|(_, info)| info.status.matches(filter))
                .for_each(|(all, info)| all.push(info));
        }
        page.retain(|infos| !infos.is_empty());
        Ok(page)
    }

    async fn at(&self, peer: PeerId, pins: &[Pin]) -> Vec<PinInfo> {
        let (parts, cids) = (&self.cluster.parts, pins.iter().map(|pin| pin.cid).collect());
        let asked =
            in_time(&*parts.clock, ITEM_TIMEOUT, parts.rpc.call::<PinTracker::Statuses>(Target::Peer(peer), cids));
        let error = match asked.await.unwrap_or_else(|| Err(late())) {
            Ok(infos) => return pins.iter().zip(infos).map(|(pin, info)| of(pin, peer, info.status)).collect(),
            Err(error) if error.kind == RpcErrorKind::Unauthorized => return Vec::new(),
            Err(error) => error.message,
        };
        let unknown = |pin: &Pin| match pin.allocations.is_empty() || pin.allocations.contains(&peer) {
            true => self.cluster.entry(pin, peer, TrackerStatus::CLUSTER_ERROR, parts.clock.now().wall, &error),
            false => self.cluster.entry(pin, peer, TrackerStatus::REMOTE, parts.clock.now().wall, ""),
        };
        pins.iter().map(unknown).collect()
    }
}

pub(super) fn of(own: &Pin, peer: PeerId, status: PinInfoShort) -> PinInfo {
    let Pin { cid, options, allocations, timestamp: created, .. } = own.clone();
    PinInfo {
        cid,
        name: options.name,
        peer,
        allocations: Some(allocations),
        origins: options.origins,
        created,
        metadata: options.metadata,
        status,
    }
}

pub(super) fn labelled(status: GlobalPinInfo, own: Pin) -> GlobalPinInfo {
    merged(status.peer_map.into_iter().map(|(peer, status)| of(&own, peer, status)))
}

pub(super) fn merged(infos: impl IntoIterator<Item = PinInfo>) -> GlobalPinInfo {
    let mut global = GlobalPinInfo::default();
    infos.into_iter().for_each(|info| global.add(info));
    global
}
