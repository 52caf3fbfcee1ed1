//! Moves copies to peers with more free space. The plan is made from the present state each time, so that the work can be
//! interrupted and begun again at any time. The old holder of a copy unpins it only when the new one has it (`pintracker`).

use super::MainCluster;
use crate::holders::ask_by_rpc;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_core::allocate::rebalance::{Balance, Move, Site};
use cluster_core::pinset::leaving::Report;
use cluster_types::rebalance::{Rebalance, RebalanceOrder, Rebalanced};
use cluster_types::{Cid, PeerId, Pin, TrackerStatus};
use futures::StreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The metric by which free space is known.
const FREE_SPACE: &str = "freespace";

/// The maximum number of copies that one run moves. They are kept in memory, about 100 bytes each. The next run
/// continues.
const MOVES_MAX: usize = 100_000;

/// How many copies are made at the same time, so that the other work of the peers goes on.
const MOVES_AT_ONCE: usize = 4;

/// How often the new holders are asked whether they have their copies.
const ASKED_EVERY: Duration = Duration::from_secs(2);

/// How long a copy can take before the next one begins.
const COPY_MAX: Duration = Duration::from_secs(3600);

/// A copy that is to be moved.
struct Planned {
    cid: Cid,
    bytes: u64,
    copy: Move,
}

impl MainCluster {
    /// Plans and moves copies, or only reports.
    pub(super) async fn rebalance_copies(self: Arc<Self>, order: RebalanceOrder) -> Result<Rebalance, ClusterError> {
        self.refuse_if_follower()?;
        match order {
            RebalanceOrder::Report => {}
            RebalanceOrder::Stop => self.rebalance().running = false,
            RebalanceOrder::DryRun => return Ok(Arc::clone(&self).plan().await?.1),
            RebalanceOrder::Start => {
                if self.rebalance().running {
                    return Err(ClusterError::Invalid(
                        "a rebalance is already running: wait for it to finish, or stop it first".into(),
                    ));
                }
                let (planned, mut report) = Arc::clone(&self).plan().await?;
                report.started_at = Some(self.parts.clock.now().wall);
                report.running = !planned.is_empty();
                *self.rebalance() = report;
                let tasks = self.tasks.get().cloned().ok_or(ClusterError::Shutdown)?;
                tasks.spawn_until_stopped("cluster-rebalance", Arc::clone(&self).move_copies(planned));
            }
        }
        Ok(self.rebalance().clone())
    }

    fn rebalance(&self) -> parking_lot::MutexGuard<'_, Rebalance> {
        self.rebalance.lock()
    }

    /// The peers that can take part: present members that can get pins, and report their free space. Copies stay within a
    /// group of peers, such as a region.
    async fn sites(&self) -> Result<BTreeMap<PeerId, Site>, ClusterError> {
        let draining = self.draining();
        let present: BTreeSet<PeerId> = self.members_present().await?.difference(&draining).copied().collect();
        let needs = self.parts.allocator.needs();
        let metrics: Vec<_> = needs.iter().map(|name| self.parts.monitor.latest(name)).collect();
        let space = self.parts.monitor.latest(FREE_SPACE);
        let site = |peer: PeerId| {
            let free = space.get(&peer)?.value.parse().ok()?;
            let group = |metric: &BTreeMap<PeerId, cluster_types::Metric>| {
                Some(metric.get(&peer)?).filter(|metric| metric.partitionable).map(|metric| metric.value.clone())
            };
            Some((peer, Site { free, group: metrics.iter().filter_map(group).collect() }))
        };
        Ok(present.into_iter().filter(|peer| self.is_allowed(peer)).filter_map(site).collect())
    }

    async fn plan(self: Arc<Self>) -> Result<(Vec<Planned>, Rebalance), ClusterError> {
        let sites = self.sites().await?;
        let before: BTreeMap<PeerId, u64> = sites.iter().map(|(peer, site)| (*peer, site.free)).collect();
        let (mut balance, mut planned, mut bytes) = (Balance::new(sites), Vec::new(), 0);
        let mut pages = Arc::clone(&self).list_status(TrackerStatus::PINNED);
        'pins: while let Some(page) = pages.next().await {
            for item in page? {
                let size = item.peer_map.values().filter_map(|peer| peer.progress).map(|size| size.bytes).max();
                let Some((cid, size)) = item.cid.zip(size) else { continue };
                let Some(pin) = self.state.get(&cid)?.filter(|pin| !pin.is_everywhere()) else { continue };
                if let Some(copy) = balance.consider(&pin.allocations, size) {
                    planned.push(Planned { cid, bytes: size, copy });
                    bytes += size;
                }
                if planned.len() == MOVES_MAX {
                    break 'pins;
                }
            }
        }
        let free = balance.free();
        let peers = before.into_iter().map(|(peer, free_before)| Rebalanced {
            peer: Some(peer),
            peername: self.name_of(&peer),
            free_before,
            free_after: free.get(&peer).copied().unwrap_or(free_before),
        });
        let report = Rebalance { pins: planned.len() as u64, bytes, peers: peers.collect(), ..Rebalance::default() };
        Ok((planned, report))
    }

    async fn move_copies(self: Arc<Self>, planned: Vec<Planned>) {
        futures::stream::iter(planned)
            .for_each_concurrent(MOVES_AT_ONCE, |planned| {
                let this = Arc::clone(&self);
                async move {
                    if !this.rebalance().running {
                        return;
                    }
                    let moved = this.move_copy(&planned).await.unwrap_or_else(|error| {
                        tracing::warn!(cid = %planned.cid, %error, "a copy could not be moved");
                        false
                    });
                    let mut report = this.rebalance();
                    match moved {
                        true => {
                            (report.pins_done, report.bytes_done) =
                                (report.pins_done + 1, report.bytes_done + planned.bytes)
                        }
                        false => report.pins_late += 1,
                    }
                }
            })
            .await;
        let mut report = self.rebalance();
        report.running = false;
        tracing::info!(
            pins = report.pins_done,
            bytes = report.bytes_done,
            late = report.pins_late,
            "copies were moved"
        );
    }

    /// Allocates a pin to the new holder instead of the old one, and waits until the new one has it.
    async fn move_copy(&self, Planned { cid, copy, .. }: &Planned) -> Result<bool, ClusterError> {
        // The pin may have changed since it was planned.
        let is_same = |pin: &Pin| pin.allocations.contains(&copy.from) && !pin.allocations.contains(&copy.to);
        let Some(pin) = self.state.get(cid)?.filter(is_same) else { return Ok(true) };
        let allocations = pin.allocations.iter().map(|peer| if *peer == copy.from { copy.to } else { *peer }).collect();
        self.parts.consensus.log_pin(Pin { allocations, ..pin }).await?;
        let ask = ask_by_rpc(self.parts.rpc.clone(), Arc::clone(&self.parts.clock));
        let begun = self.parts.clock.now().mono;
        while self.parts.clock.now().mono < begun + COPY_MAX {
            sleep(&*self.parts.clock, ASKED_EVERY).await;
            if ask(copy.to, vec![*cid]).await == [Report::Holds] {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
