//! Finds the pins with certain placements through the index of one peer, for drains and repairs.

use super::source::pin_at;
use super::{Pins, index};
use cluster_types::search::{PinOrder, PinQuery};
use cluster_types::store::{DatastoreReadExt, Table};
use cluster_types::{PeerId, Pin, Placement};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Looking up one pin costs about as much as reading this many in a scan.
const LOOKUP_COST: u64 = 8;

/// The pins of a step: a few milliseconds of work.
const STEP: usize = 500;

/// A walk over the pins that are allocated to one peer.
#[derive(Debug)]
pub struct PinsOfPeer {
    prefix: Vec<u8>,
    /// The key of the last row that was read.
    after: Vec<u8>,
}

impl PinsOfPeer {
    /// Plans the walk that includes all pins with wanted placements. `None`: no peer holds all of them, or that peer
    /// has so many pins that a scan of the pinset is faster.
    pub fn covering(placements: &BTreeMap<Placement, u64>, wanted: impl Fn(&Placement) -> bool) -> Option<Self> {
        let chosen: Vec<&Placement> = placements.keys().filter(|placement| wanted(placement)).collect();
        let count = |peer: &PeerId| {
            placements.iter().filter(|(at, _)| at.peers.contains(peer)).map(|(_, pins)| pins).sum::<u64>()
        };
        let common = chosen
            .first()?
            .peers
            .iter()
            .filter(|peer| chosen.iter().all(|at| !at.is_everywhere() && at.peers.contains(peer)));
        let (pins, peer) = common.map(|peer| (count(peer), peer)).min()?;
        let prefix = index::of_peer(peer);
        (pins * LOOKUP_COST <= placements.values().sum()).then(|| Self { after: prefix.clone(), prefix })
    }

    /// Returns the next pins, the newest first. `None`: there are no more, or the pinset has no indexes.
    ///
    /// # Errors
    /// When the pinset or the indexes cannot be read.
    pub fn step<P: Pins>(&mut self, pins: &P) -> Result<Option<Vec<Pin>>, P::Error> {
        let Some(store) = pins.indexes() else { return Ok(None) };
        let mut rows = store.page(Table::Search, Bound::Excluded(&self.after), STEP)?;
        rows.retain(|(key, _)| key.starts_with(&self.prefix));
        let Some((last, _)) = rows.last() else { return Ok(None) };
        self.after = last.to_vec();
        let (all, order) = (PinQuery::default(), Some(PinOrder::Newest));
        let found = rows.iter().filter_map(|(key, _)| pin_at(pins, &all, order, &key[self.prefix.len()..]).transpose());
        found.collect::<Result<_, _>>().map(Some)
    }
}
