//! Where a pin is kept: the peers that it is allocated to, and how many of them must hold it.

use crate::{PeerId, Pin, PinType};

/// The part of a pin that decides whether enough peers hold it. Many pins have the same one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Placement {
    /// The minimum number of peers that must hold the pin. -1: every member.
    pub minimum: i32,
    /// The peers that the pin is allocated to, sorted. Empty if every member should hold it.
    pub peers: Vec<PeerId>,
}

impl Placement {
    /// The placement of a pin. `None` for the meta pin of sharded content, which no peer holds itself: its shards are
    /// pins of their own.
    #[must_use]
    pub fn of(pin: &Pin) -> Option<Self> {
        let factors = (pin.options.replication_factor_min, pin.options.replication_factor_max);
        Self::new(pin.kind, factors, pin.allocations.clone())
    }

    /// `factors`: the minimum and maximum replication factors.
    pub(crate) fn new(kind: PinType, factors: (i32, i32), mut peers: Vec<PeerId>) -> Option<Self> {
        if kind == PinType::Meta {
            return None;
        }
        if factors == (-1, -1) {
            return Some(Self { minimum: -1, peers: Vec::new() });
        }
        peers.sort_unstable();
        peers.dedup();
        Some(Self { minimum: factors.0, peers })
    }

    /// Whether every member should hold the pin.
    #[must_use]
    pub fn is_everywhere(&self) -> bool {
        self.minimum == -1
    }
}
