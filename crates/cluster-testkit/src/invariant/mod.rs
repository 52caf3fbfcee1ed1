//! Invariants of every cluster, one file each. They are checks of a [`WorldView`]. Some must hold at any time, the
//! others once everything is healed.

pub mod allocations;
pub mod daemon;
pub mod pinset;
pub mod queue;
pub mod trust;

use cluster_types::{Cid, IpfsPinStatus, PeerId, Pin, PinsetDigest};
use std::collections::{BTreeMap, BTreeSet};

/// The present state of one peer.
#[derive(Debug, Clone, Default)]
pub struct PeerView {
    /// Whether it lacks changes that it has heard of.
    pub is_behind: bool,
    /// Its pinset.
    pub pins: BTreeMap<Cid, Pin>,
    /// The digest of its pinset, as its state returns it.
    pub digest: PinsetDigest,
    /// The pins of its daemon.
    pub held: BTreeMap<Cid, IpfsPinStatus>,
    /// Pins whose row in the tracker says that there is work to do.
    pub waiting_rows: BTreeSet<Cid>,
    /// Pins in the tracker's attention index. One that is there twice is listed twice.
    pub waiting_index: Vec<Cid>,
    /// How many pins wait, as the tracker reports it.
    pub queue_len: u64,
    /// How many pins of the attention index are to be pinned.
    pub pins_in_index: u64,
    /// The calls that it answered: the caller, and the method.
    pub answered: Vec<(PeerId, String)>,
    /// The peers that it trusts; `None`: all.
    pub trusts: Option<BTreeSet<PeerId>>,
}

/// The present state of the whole simulated cluster.
#[derive(Debug, Clone, Default)]
pub struct WorldView {
    /// The peers that run.
    pub peers: BTreeMap<PeerId, PeerView>,
    /// Whether pins of peers that are lost for good are allocated to others.
    pub repins: bool,
    /// Whether a peer is lost for good. Then nobody can get the blocks that only this peer had.
    pub one_is_lost: bool,
}

impl WorldView {
    /// Checks what must hold at any time.
    ///
    /// # Errors
    /// A description of what does not hold.
    pub fn check_safety(&self) -> Result<(), String> {
        let checks = [pinset::digests_distinguish_pinsets, allocations::at_most, queue::counters];
        checks.iter().chain([&(trust::nothing_for_strangers as fn(&Self) -> _)]).try_for_each(|check| check(self))
    }

    /// Checks what must hold in addition, once everything is healed.
    ///
    /// # Errors
    /// A description of what does not hold.
    pub fn check_healed(&self) -> Result<(), String> {
        let checks = [pinset::same_everywhere, allocations::at_least, daemon::holds_its_own];
        checks.iter().try_for_each(|check| check(self))
    }
}

/// What the tests of several checks share.
#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::PinOptions;

    pub(super) fn cid(number: u8) -> Cid {
        let mut bytes = vec![0x01, 0x55, 0x12, 0x20];
        bytes.extend([number; 32]);
        Cid::from_bytes(&bytes).expect("a CID")
    }

    pub(super) fn pin(number: u8, min: i32, max: i32, allocations: &[PeerId]) -> Pin {
        let options = PinOptions { replication_factor_min: min, replication_factor_max: max, ..PinOptions::default() };
        Pin { allocations: allocations.to_vec(), ..Pin::new(cid(number), options) }
    }

    /// Two peers that both have one pin.
    pub(super) fn healthy() -> (WorldView, PeerId, PeerId) {
        let (one, other) = (PeerId::random(), PeerId::random());
        let pin = pin(1, 2, 2, &[one, other]);
        let view = PeerView {
            pins: [(pin.cid, pin.clone())].into(),
            held: [(pin.cid, IpfsPinStatus::Recursive)].into(),
            ..PeerView::default()
        };
        let world = WorldView { peers: [(one, view.clone()), (other, view)].into(), repins: true, one_is_lost: false };
        (world, one, other)
    }

    #[test]
    fn a_healthy_world_passes_every_check() {
        let (world, ..) = healthy();
        assert_eq!(world.check_safety(), Ok(()));
        assert_eq!(world.check_healed(), Ok(()));
    }
}
