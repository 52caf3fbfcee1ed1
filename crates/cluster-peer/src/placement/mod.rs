//! Carries out the decisions about where copies go (`cluster_core::allocate::plan`).
//!
//! [`Roster`] knows the members, and gives the facts that the planner and the health report share. [`Planner`] is the
//! worker: `choice` finds the peers that can take a pin, `lacking` lists what one does not have yet, `pass` plans and logs the
//! moves of many pins, `repair` decides when to do that, and `rebalance` and `removal` do it on request. `majority`
//! asks whether this peer can act by itself, and `held` when peers of the reference can give up their copies.

mod choice;
mod held;
mod lacking;
mod majority;
mod minimums;
mod pass;
mod ping;
mod rebalance;
mod removal;
mod repair;
mod roster;

pub(crate) use choice::Choice;
pub(crate) use ping::{Notes, is_voter};
pub(crate) use rebalance::REBALANCE_RUNS;
pub(crate) use removal::Obstacles;
pub(crate) use roster::{BATCHED_WITHIN, Roster, stored_members};

use crate::census::Census;
use crate::cluster::{ClusterConfig, Parts};
use cluster_component::PageStream;
use cluster_component::component::{Consensus, PeerMonitor, PinAllocator, StateRead, WantedPlacement};
use cluster_component::config::Live;
use cluster_component::errors::StateError;
use cluster_component::ports::Clock;
use cluster_component::rpc::Rpc;
use cluster_types::{PeerId, Pin, PinType, Placement};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Chooses the peers for new pins, and moves the copies of existing ones.
pub(crate) struct Planner {
    config: Live<ClusterConfig>,
    roster: Arc<Roster>,
    rpc: Rpc,
    census: Census,
    consensus: Arc<dyn Consensus>,
    state: Arc<dyn StateRead>,
    monitor: Arc<dyn PeerMonitor>,
    allocator: Arc<dyn PinAllocator>,
    clock: Arc<dyn Clock>,
    /// Whether the search indexes are complete.
    is_indexed: AtomicBool,
    /// Whether a pin with too few allocations has arrived since the last pass.
    has_unplaced: AtomicBool,
    /// What new pins have taken since each peer reported its free space.
    assigned: Mutex<choice::Assigned>,
    /// The last plan to move copies to peers with more free space.
    rebalance: Mutex<rebalance::Run>,
}

impl Planner {
    pub(crate) fn new(config: &ClusterConfig, parts: &Parts, roster: Arc<Roster>) -> Self {
        Self {
            config: parts.settings.follow(config),
            roster,
            // Peers that do not answer lose their pins, so each gets the whole timeout.
            rpc: parts.rpc.patient(),
            census: parts.census(),
            consensus: Arc::clone(&parts.consensus),
            state: parts.consensus.state(),
            monitor: Arc::clone(&parts.monitor),
            allocator: Arc::clone(&parts.allocator),
            clock: Arc::clone(&parts.clock),
            is_indexed: AtomicBool::new(false),
            has_unplaced: AtomicBool::new(false),
            assigned: Mutex::default(),
            rebalance: Mutex::default(),
        }
    }

    /// Call this when the search indexes are complete. They find the pins of a peer without reading the pinset.
    pub(crate) fn use_indexes(&self) {
        self.is_indexed.store(true, Ordering::Release);
    }

    /// Call this for a changed pin. Concurrent edits can leave it with fewer allocations than its minimum.
    pub(crate) fn note(&self, pin: &Pin) {
        if pin.kind != PinType::Meta && is_unplaced(pin.options.replication_factor_min, &pin.allocations) {
            self.has_unplaced.store(true, Ordering::Relaxed);
        }
    }

    /// The pins with these placements, in any order.
    pub(crate) fn placed(&self, wanted: WantedPlacement) -> PageStream<Pin, StateError> {
        crate::state::placed::placed(&self.state, self.is_indexed.load(Ordering::Acquire), wanted)
    }

    /// The pins that are allocated to a peer.
    pub(crate) fn pins_of(&self, peer: PeerId) -> PageStream<Pin, StateError> {
        self.placed(Arc::new(move |placement: &Placement| placement.peers.contains(&peer)))
    }

    /// How many pins are allocated to any of these peers by name.
    pub(crate) fn allocated_to(&self, peers: &BTreeSet<PeerId>) -> Result<u64, StateError> {
        if peers.is_empty() {
            return Ok(0);
        }
        let placements = self.state.placements()?.into_iter();
        Ok(placements.filter(|(at, _)| at.peers.iter().any(|peer| peers.contains(peer))).map(|(_, pins)| pins).sum())
    }
}

/// Whether a pin has fewer allocations than its minimum.
pub(crate) fn is_unplaced(minimum: i32, allocations: &[PeerId]) -> bool {
    minimum != -1 && allocations.len() < cluster_types::copies::needed(minimum)
}
