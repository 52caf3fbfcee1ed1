//! Checks, for a draining peer, that the other members also hold its pins that every member should hold.

use super::MainCluster;
use crate::holders::AskPeer;
use cluster_component::PageStream;
use cluster_component::component::{IpfsConnector, PinsetChange, StateRead};
use cluster_component::errors::{ClusterError, StateError};
use cluster_core::pinset::leaving::Report;
use cluster_types::drain::count_waiting;
use cluster_types::integrity::DAMAGED;
use cluster_types::{Cid, Holding, PeerId, Pin, Placement, TrackerStatus, Waiting};
use futures::future::join_all;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How many CIDs are asked about at once. While so many are not confirmed, no further pins are read.
const UNCONFIRMED_MAX: usize = 1_000;

/// How many of these groups are checked in one step, so that progress is reported while a large pinset is checked.
const GROUPS_AT_ONCE: usize = 20;

/// Reads the pins that every member should hold, and remembers those that are not confirmed yet.
pub(super) struct CommonPins {
    state: Arc<dyn StateRead>,
    changes: BoxStream<'static, PinsetChange>,
    /// The pins that were not read yet. `None` after the last one.
    pages: Option<PageStream<Pin, StateError>>,
    unconfirmed: BTreeSet<Cid>,
    ask: AskPeer,
}

/// What is left.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// Pins that are not confirmed, as far as they were read.
    pub(super) pins: u64,
    pub(super) waiting: Vec<Waiting>,
    /// Whether there are pins that were not checked yet.
    pub(super) is_unfinished: bool,
}

fn everywhere(state: &Arc<dyn StateRead>) -> PageStream<Pin, StateError> {
    Arc::clone(state).placed(Arc::new(Placement::is_everywhere))
}

impl CommonPins {
    pub(super) fn new(cluster: &MainCluster) -> Self {
        let state = Arc::clone(&cluster.state);
        let (changes, pages) = (cluster.parts.consensus.changes(), Some(everywhere(&state)));
        // These pins do not change when a peer drains, so the checks for an earlier drain must be excluded by its time.
        let occasion = cluster.parts.clock.now().wall.unix_nanos().cast_unsigned();
        let ask = cluster.holders().confirm_for(occasion);
        Self { state, changes, pages, unconfirmed: BTreeSet::new(), ask }
    }

    /// Asks the others about the next pins, and again about those that were not confirmed.
    pub(super) async fn check(&mut self, cluster: &MainCluster) -> Result<Shared, ClusterError> {
        self.follow_changes();
        let mut shared = Shared::default();
        for _ in 0..GROUPS_AT_ONCE {
            self.read_on().await?;
            shared.waiting = self.ask(cluster).await?;
            if self.pages.is_none() || self.unconfirmed.len() >= UNCONFIRMED_MAX {
                break;
            }
        }
        shared.is_unfinished = self.pages.is_some();
        shared.pins = self.unconfirmed.len() as u64 + u64::from(shared.is_unfinished);
        Ok(shared)
    }

    /// Pins that were added since are checked, too.
    fn follow_changes(&mut self) {
        while let Some(Some(change)) = self.changes.next().now_or_never() {
            match change {
                PinsetChange::Pinned(pin) if Placement::of(&pin).is_some_and(|placement| placement.is_everywhere()) => {
                    self.unconfirmed.insert(pin.cid);
                }
                PinsetChange::Pinned(_) => {}
                PinsetChange::Unpinned(cid) => drop(self.unconfirmed.remove(&cid)),
                PinsetChange::Resync => self.pages = Some(everywhere(&self.state)),
            }
        }
    }

    async fn read_on(&mut self) -> Result<(), StateError> {
        while self.unconfirmed.len() < UNCONFIRMED_MAX
            && let Some(pages) = &mut self.pages
        {
            match pages.next().await {
                Some(page) => self.unconfirmed.extend(page?.into_iter().map(|pin| pin.cid)),
                None => self.pages = None,
            }
        }
        Ok(())
    }

    /// Removes the pins that this peer does not hold itself, or that all others hold. Returns what the rest waits for.
    async fn ask(&mut self, cluster: &MainCluster) -> Result<Vec<Waiting>, ClusterError> {
        let mut waiting = Vec::new();
        if self.unconfirmed.is_empty() {
            return Ok(waiting);
        }
        let cids: Vec<Cid> = self.unconfirmed.iter().copied().collect();
        let own = cluster.parts.tracker.holds(cids).await;
        let draining = cluster.roster.draining();
        let mut others: Vec<PeerId> = cluster.roster.present().await?.into_iter().collect();
        others.retain(|peer| !draining.contains(peer));
        let mut held = Vec::new();
        for own in &own {
            match may_hold(&*cluster.parts.connector, own).await {
                Ok(true) => held.push(own.cid),
                Ok(false) => drop(self.unconfirmed.remove(&own.cid)),
                Err(error) => {
                    let reason = format!("cannot get their status from this peer's IPFS daemon: {error}");
                    count_waiting(&mut waiting, &reason, own.cid);
                }
            }
        }
        if others.is_empty() {
            for cid in &held {
                count_waiting(&mut waiting, "there is no other peer that could take them: add one", *cid);
            }
            return Ok(waiting);
        }
        let reports = join_all(others.iter().map(|peer| (self.ask)(*peer, held.clone()))).await;
        for (at, cid) in held.into_iter().enumerate() {
            let missing = others.iter().zip(&reports).find_map(|(peer, reports)| {
                let name = cluster.roster.name_of(peer);
                match reports.get(at).unwrap_or(&Report::Silent) {
                    Report::Holds | Report::SharesDaemon { is_pinned: true } => None,
                    Report::Checking => Some(format!("{name} ({peer}) is checking its copies of them")),
                    Report::SharesDaemon { .. } => {
                        Some(format!("{name} ({peer}) uses the same IPFS daemon, and has not pinned them yet"))
                    }
                    Report::Lacks { error, .. } if error.is_empty() => {
                        Some(format!("{name} ({peer}) is fetching them"))
                    }
                    Report::Lacks { error, .. } => Some(format!("{name} ({peer}) could not pin them: {error}")),
                    Report::Silent => Some(format!("{name} ({peer}) does not answer")),
                    Report::Refuses => {
                        Some(format!("{name} ({peer}) refuses to report its pins: configure it to trust this peer"))
                    }
                }
            });
            match missing {
                Some(reason) => count_waiting(&mut waiting, &reason, cid),
                None => drop(self.unconfirmed.remove(&cid)),
            }
        }
        Ok(waiting)
    }
}

/// Whether this peer can have blocks of a pin that the others need. An error of its daemon says nothing.
async fn may_hold(connector: &dyn IpfsConnector, own: &Holding) -> Result<bool, String> {
    match own.status {
        // A client may have stored the blocks only here.
        TrackerStatus::PINNED | TrackerStatus::PINNING | TrackerStatus::PIN_QUEUED => Ok(true),
        TrackerStatus::CLUSTER_ERROR => Err(own.error.clone()),
        _ if own.error.starts_with(DAMAGED) => Ok(true),
        // Content that nobody has must not block the drain, but a pin also fails if the daemon is down or full.
        TrackerStatus::PIN_ERROR | TrackerStatus::UNEXPECTEDLY_UNPINNED => {
            connector.has_block(&own.cid).await.map_err(|error| {
                let advice =
                    if error.is_blocked() { " (unpin it, or remove it from the daemon's denylist)" } else { "" };
                format!("{error}{advice}")
            })
        }
        _ => Ok(false),
    }
}
