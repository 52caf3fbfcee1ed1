//! Finds the peers that can take a pin: members that are up and have all the metrics that the allocator needs, in the
//! order that the allocator gives them.

use super::Planner;
use crate::usage::known;
use cluster_component::component::AllocationRequest;
use cluster_component::errors::{AllocationError, ClusterError, StateError};
use cluster_component::tasks::blocking;
use cluster_core::allocate::facts::Facts;
use cluster_core::allocate::request::Metrics;
use cluster_core::allocate::room::Room;
use cluster_core::allocate::{Peers, Shortage, Wanted, classify, conclude, wanted};
use cluster_types::{Cid, Metric, PeerId, Pin, PinType, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The metric by which free space is known.
const FREE_SPACE: &str = "freespace";

/// The members and their metrics at one moment. It can be used for many pins.
pub(crate) struct Choice {
    pub(crate) facts: Facts,
    metrics: Metrics,
}

/// The room that is left after new pins, and the reports from which it is counted.
#[derive(Default)]
pub(super) struct Assigned {
    room: Room,
    reports: BTreeMap<PeerId, Timestamp>,
}

impl Choice {
    /// The metrics of a peer that the allocator needs, but that are not known.
    pub(crate) fn lacking(&self, peer: &PeerId) -> Vec<&String> {
        self.metrics.iter().filter(|(_, known)| !known.contains_key(peer)).map(|(name, _)| name).collect()
    }

    /// The same choice for content that these peers can have already. A full peer reports no free space, and so gets no other pin.
    pub(crate) fn with_full(&self, peers: &[PeerId]) -> Self {
        let mut metrics = self.metrics.clone();
        let Some(spaces) = metrics.get_mut(FREE_SPACE) else { return Self { facts: self.facts.clone(), metrics } };
        for &peer in peers {
            spaces.entry(peer).or_insert_with(|| Metric {
                name: FREE_SPACE.into(),
                peer,
                value: "0".into(),
                expire: Timestamp::ZERO,
                valid: true,
                weight: 0,
                partitionable: false,
                received_at: Timestamp::ZERO,
            });
        }
        Self { facts: self.facts.clone(), metrics }
    }
}

impl Planner {
    pub(crate) fn choice(&self, facts: Facts) -> Choice {
        let metrics = self.allocator.needs().iter().map(|name| (name.clone(), self.monitor.latest(name))).collect();
        Choice { facts, metrics }
    }

    /// The free space that the peers report.
    pub(super) fn room(&self) -> Room {
        let mut room = Room::default();
        for (peer, metric) in self.monitor.latest(FREE_SPACE) {
            metric.value.parse().into_iter().for_each(|free| room.report(peer, free));
        }
        room
    }

    /// Chooses the peers for a pin that a client has asked for. `stored` are the allocations that its CID has now.
    pub(crate) fn allocate(&self, choice: &Choice, pin: &Pin, stored: &[PeerId]) -> Result<Vec<PeerId>, ClusterError> {
        // Former holders of a CID that is not pinned can still have its blocks, and need no room.
        let bytes = if stored.is_empty() { 0 } else { self.size_of(pin)? };
        self.allocate_bytes(choice, pin, stored, bytes)
    }

    /// The same, if each new holder needs room for this many bytes.
    pub(crate) fn allocate_bytes(
        &self,
        choice: &Choice,
        pin: &Pin,
        stored: &[PeerId],
        bytes: u64,
    ) -> Result<Vec<PeerId>, ClusterError> {
        let mut assigned = self.assigned.lock();
        assigned.follow(choice);
        self.allocate_in(&mut assigned.room, choice, pin, stored, bytes)
    }

    /// Fails unless all of these pins together can get their copies. Each has the allocations that its CID has now.
    pub(crate) fn check_room(&self, choice: &Choice, pins: &[Pin]) -> Result<(), ClusterError> {
        let mut room = self.room_to_try(choice);
        pins.iter().try_for_each(|pin| {
            self.allocate_in(&mut room, choice, pin, &pin.allocations, self.size_of(pin)?).map(drop)
        })
    }

    /// Whether a new pin of this size lacks no room. It assigns nothing.
    pub(crate) fn has_room(&self, choice: &Choice, pin: &Pin, bytes: u64) -> bool {
        let allocated = self.allocate_in(&mut self.room_to_try(choice), choice, pin, &[], bytes);
        !matches!(allocated, Err(ClusterError::Allocation(AllocationError::NoRoom { .. })))
    }

    fn room_to_try(&self, choice: &Choice) -> Room {
        let mut assigned = self.assigned.lock();
        assigned.follow(choice);
        assigned.room.clone()
    }

    fn allocate_in(
        &self,
        room: &mut Room,
        choice: &Choice,
        pin: &Pin,
        stored: &[PeerId],
        bytes: u64,
    ) -> Result<Vec<PeerId>, ClusterError> {
        let min = pin.options.replication_factor_min;
        let max = pin.options.replication_factor_max;
        let peers = self.sorted(choice, room, pin, stored);
        let wanted = wanted(&peers, stored.len(), min, max).map_err(too_few)?;
        let mut order = Vec::new();
        if let Wanted::More { needed, wanted } = wanted {
            order = self.order_with_silent_last(&pin.cid, &peers)?;
            let mut stores: BTreeSet<PeerId> = ids(&peers.current).map(|peer| choice.facts.store_of(peer)).collect();
            order.retain(|peer| stores.insert(choice.facts.store_of(peer)));
            if order.len() < needed {
                let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
                let short = Shortage { needed: number(needed), wanted: number(wanted), available: order.len() };
                return Err(too_few(short).into());
            }
            // Peers that are named can have the blocks, as after an upload.
            let named = pin.options.user_allocations.as_deref().unwrap_or_default();
            order.retain(|peer| named.contains(peer) || room.free(peer).is_none_or(|free| free >= bytes));
            if order.len() < needed {
                return Err(AllocationError::NoRoom { needed, bytes, available: order.len() }.into());
            }
        }
        let allocations = conclude(&peers, stored, wanted, &order);
        room.assign(stored, &allocations, bytes);
        Ok(allocations)
    }

    /// The size that the cluster has recorded, or else the one with which a shard was uploaded, or 0.
    pub(crate) fn size_of(&self, pin: &Pin) -> Result<u64, StateError> {
        let uploaded = if pin.kind == PinType::Shard { pin.options.shard_size } else { 0 };
        Ok(blocking(|| known::size(&*self.state, pin))?.unwrap_or(uploaded))
    }

    /// The peers that do not hold a pin and could take it, the best first.
    pub(super) fn free_peers(&self, choice: &Choice, room: &Room, pin: &Pin) -> Result<Vec<PeerId>, ClusterError> {
        self.order(&pin.cid, &self.sorted(choice, room, pin, &pin.allocations))
    }

    /// The peers that can take pins.
    pub(crate) fn takers(&self, choice: &Choice) -> Vec<PeerId> {
        let takes = |peer: &&PeerId| self.may_hold(choice, peer) && choice.lacking(peer).is_empty();
        choice.facts.members.keys().filter(takes).copied().collect()
    }

    /// The allocator sees the room that is left, instead of the free space that was reported.
    fn sorted(&self, choice: &Choice, room: &Room, pin: &Pin, stored: &[PeerId]) -> Peers {
        let user = pin.options.user_allocations.as_deref().unwrap_or_default();
        let mut peers = classify(self.allocator.needs(), &choice.metrics, stored, user, &|p| self.may_hold(choice, p));
        let spaces = [&mut peers.priority, &mut peers.candidates].into_iter().filter_map(|of| of.get_mut(FREE_SPACE));
        for (peer, metric) in spaces.flatten() {
            if let Some(weight) = room.weight(peer) {
                (metric.value, metric.weight) = (weight.to_string(), i64::try_from(weight).unwrap_or(i64::MAX));
            }
        }
        peers
    }

    /// Peers that have just failed to answer get a pin only if there are too few others, or if the user names them. The
    /// others are ordered without them, so that their copies are still spread over the sites.
    fn order_with_silent_last(&self, cid: &Cid, peers: &Peers) -> Result<Vec<PeerId>, ClusterError> {
        let all = self.order(cid, peers)?;
        let silent: BTreeSet<PeerId> =
            ids(&peers.candidates).copied().filter(|peer| self.rpc.is_silent(peer)).collect();
        if silent.is_empty() {
            return Ok(all);
        }
        let mut answering = peers.clone();
        answering.candidates.values_mut().for_each(|metrics| metrics.retain(|peer, _| !silent.contains(peer)));
        let mut order = self.order(cid, &answering)?;
        order.extend(all.into_iter().filter(|peer| silent.contains(peer)));
        Ok(order)
    }

    fn order(&self, cid: &Cid, peers: &Peers) -> Result<Vec<PeerId>, ClusterError> {
        let Peers { current, priority, candidates } = peers;
        Ok(self.allocator.allocate(&AllocationRequest { cid, current, priority, candidates })?)
    }

    fn may_hold(&self, choice: &Choice, peer: &PeerId) -> bool {
        choice.facts.of(peer).is_usable() && self.is_allowed(peer)
    }

    /// Whether the configuration allows pins at this peer.
    pub(crate) fn is_allowed(&self, peer: &PeerId) -> bool {
        let trusted = self.consensus.trusts(peer);
        !(self.config.get().pin_only_on_trusted_peers && !trusted
            || self.config.get().pin_only_on_untrusted_peers && trusted)
    }
}

impl Assigned {
    /// Counts from the latest reports.
    fn follow(&mut self, choice: &Choice) {
        let Some(spaces) = choice.metrics.get(FREE_SPACE) else { return };
        self.reports.extract_if(.., |peer, _| !spaces.contains_key(peer)).for_each(|(peer, _)| self.room.forget(&peer));
        for (peer, metric) in spaces {
            if self.reports.insert(*peer, metric.expire) != Some(metric.expire) {
                metric.value.parse().into_iter().for_each(|free| self.room.report(*peer, free));
            }
        }
    }
}

fn ids(metrics: &Metrics) -> impl Iterator<Item = &PeerId> {
    metrics.values().take(1).flat_map(BTreeMap::keys)
}

fn too_few(short: Shortage) -> AllocationError {
    AllocationError::TooFewPeers { needed: short.needed, wanted: short.wanted, available: short.available }
}
