//! Decides which copies move to other peers so that free space becomes more equal.

use cluster_types::PeerId;
use std::collections::BTreeMap;

/// Differences of free space below this part of the largest one are not worth a move.
const TOLERANCE: u64 = 20;

/// A peer that can take part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Site {
    /// Free space in bytes.
    pub free: u64,
    /// Copies move only between peers of the same group, such as a region.
    pub group: Vec<String>,
}

/// The free space of all peers, as it will be after the moves so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Balance {
    sites: BTreeMap<PeerId, Site>,
    tolerance: u64,
}

/// A copy that moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Move {
    /// The peer that gives it up.
    pub from: PeerId,
    /// The peer that gets it.
    pub to: PeerId,
}

impl Balance {
    /// Begins with the present state.
    #[must_use]
    pub fn new(sites: BTreeMap<PeerId, Site>) -> Self {
        let tolerance = sites.values().map(|site| site.free).max().unwrap_or(0) / TOLERANCE;
        Self { sites, tolerance }
    }

    /// The free space of each peer after the moves so far.
    #[must_use]
    pub fn free(&self) -> BTreeMap<PeerId, u64> {
        self.sites.iter().map(|(peer, site)| (*peer, site.free)).collect()
    }

    /// Whether another peer should have one of the copies of a pin: from the holder with the least free space to the
    /// peer with the most. The difference between the two must become smaller by it, and not only change its direction.
    pub fn consider(&mut self, holders: &[PeerId], bytes: u64) -> Option<Move> {
        let holding = self.sites.iter().filter(|(peer, _)| holders.contains(peer));
        let (from, fullest) = holding.min_by_key(|(_, site)| site.free)?;
        let others = self.sites.iter().filter(|(peer, site)| !holders.contains(peer) && site.group == fullest.group);
        let (to, emptiest) = others.max_by_key(|(_, site)| site.free)?;
        let difference = emptiest.free.saturating_sub(fullest.free);
        if bytes == 0 || difference <= self.tolerance || difference < bytes.saturating_mul(2) {
            return None;
        }
        let chosen = Move { from: *from, to: *to };
        self.sites.entry(chosen.from).and_modify(|site| site.free += bytes);
        self.sites.entry(chosen.to).and_modify(|site| site.free -= bytes);
        Some(chosen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sites<const N: usize>(free: [u64; N], groups: [&str; N]) -> ([PeerId; N], Balance) {
        let peers: [PeerId; N] = std::array::from_fn(|_| PeerId::random());
        let site = |at: usize| (peers[at], Site { free: free[at], group: vec![groups[at].into()] });
        (peers, Balance::new((0..N).map(site).collect()))
    }

    #[test]
    fn copies_go_from_the_fullest_to_the_emptiest_of_a_group_while_that_helps() {
        let ([full, middle, empty, other], mut balance) = sites([10, 50, 100, 900], ["a", "a", "a", "b"]);
        assert_eq!(balance.consider(&[full, middle], 30), Some(Move { from: full, to: empty }));
        assert_eq!(balance.consider(&[full], 30), None, "40 and 70: it would only change the direction");
        assert_eq!(balance.consider(&[full, middle, empty], 1), None, "the only other peer is in another group");
        assert_eq!(balance.consider(&[other], 1), None);
        assert_eq!(balance.free()[&full], 40);
    }

    proptest! {
        #[test]
        fn the_spread_never_grows_and_no_space_is_lost(
            free in prop::array::uniform4(0_u64..1_000),
            items in prop::collection::vec((0_usize..4, 1_u64..400), 0..50),
        ) {
            let (peers, mut balance) = sites(free, ["a"; 4]);
            let spread = |balance: &Balance| {
                let free = balance.free();
                free.values().max().copied().unwrap_or(0) - free.values().min().copied().unwrap_or(0)
            };
            for (holder, bytes) in items {
                let before = spread(&balance);
                balance.consider(&[peers[holder]], bytes);
                prop_assert!(spread(&balance) <= before);
            }
            prop_assert_eq!(balance.free().values().sum::<u64>(), free.iter().sum::<u64>());
        }
    }
}
