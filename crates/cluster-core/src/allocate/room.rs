//! The free space of the peers, less what was assigned to them since they reported it. Without this, a burst of pins
//! would go to the one peer that had the most.

use cluster_types::PeerId;
use std::collections::BTreeMap;

/// After this many pins, a peer is chosen as if it had half of its space. The size of most pins is not known when they
/// are assigned, and several peers assign at the same time. So single pins go to the emptiest peer, and a burst is
/// divided in proportion to the free space.
const HALF_AFTER: u128 = 32;

/// The room of the peers that report their free space.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Room(BTreeMap<PeerId, Space>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Space {
    free_bytes: u64,
    pins: u64,
}

impl Room {
    /// Records a new report of a peer, which replaces what was counted for it.
    pub fn report(&mut self, peer: PeerId, free_bytes: u64) {
        self.0.insert(peer, Space { free_bytes, pins: 0 });
    }

    /// Forgets a peer.
    pub fn forget(&mut self, peer: &PeerId) {
        self.0.remove(peer);
    }

    /// The bytes that a peer has left. `None`: it does not report them.
    #[must_use]
    pub fn free(&self, peer: &PeerId) -> Option<u64> {
        self.0.get(peer).map(|space| space.free_bytes)
    }

    /// The most bytes that any peer has left.
    #[must_use]
    pub fn most(&self) -> u64 {
        self.0.values().map(|space| space.free_bytes).max().unwrap_or(0)
    }

    /// The free space by which the allocator should rank a peer.
    #[must_use]
    pub fn weight(&self, peer: &PeerId) -> Option<u64> {
        let Space { free_bytes, pins } = *self.0.get(peer)?;
        u64::try_from(u128::from(free_bytes) * HALF_AFTER / (HALF_AFTER + u128::from(pins))).ok()
    }

    /// Counts the new copies of a pin whose allocations change. `bytes` is 0 if its size is not known.
    pub fn assign(&mut self, before: &[PeerId], after: &[PeerId], bytes: u64) {
        for (_, space) in self.0.iter_mut().filter(|(peer, _)| after.contains(peer) && !before.contains(peer)) {
            *space = Space { free_bytes: space.free_bytes.saturating_sub(bytes), pins: space.pins + 1 };
        }
    }

    /// Counts the space that the former holders of a pin get back, once they have collected garbage.
    pub fn release(&mut self, before: &[PeerId], after: &[PeerId], bytes: u64) {
        for (_, space) in self.0.iter_mut().filter(|(peer, _)| before.contains(peer) && !after.contains(peer)) {
            space.free_bytes = space.free_bytes.saturating_add(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many pins of unknown size each peer gets.
    fn shares(free: [u64; 3], pins: usize) -> [usize; 3] {
        let (peers, mut room, mut shares) = ([(); 3].map(|()| PeerId::random()), Room::default(), [0; 3]);
        peers.iter().zip(free).for_each(|(peer, free)| room.report(*peer, free));
        for _ in 0..pins {
            let best = (0..3).max_by_key(|at| room.weight(&peers[*at])).expect("three peers");
            room.assign(&[], &peers[best..=best], 0);
            shares[best] += 1;
        }
        shares
    }

    #[test]
    fn a_burst_is_divided_by_free_space_and_a_few_pins_go_to_the_emptiest() {
        assert_eq!(shares([1_001_000, 1_002_000, 1_003_000], 300), [100; 3]);
        assert_eq!(shares([1_000_000, 2_000_000, 7_000_000], 9_904), [968, 1_968, 6_968]);
        assert_eq!(shares([1_000_000, 2_000_000, 7_000_000], 20), [0, 0, 20]);
    }
}
