//! The order of the `balanced` allocator: peers are grouped by one metric after the other, and chosen from the groups
//! in turn. Groups that have a copy already miss a turn for it.
//!
//! As in the reference: `allocator/balanced/balanced.go`, which ignores existing copies.

use super::request::Metrics;
use cluster_types::{MetricName, PeerId};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Returns the peers in the order in which they should be chosen, if the peers in `holders` have a copy already. Of
/// those that are equally good, the one with the lower `lot` comes first.
#[must_use]
pub fn order(by: &[MetricName], metrics: &Metrics, holders: &[&Metrics], lot: impl Fn(&PeerId) -> u64) -> Vec<PeerId> {
    let Some((first, rest)) = by.split_first() else { return Vec::new() };
    let mut peers: Vec<PeerId> = metrics.get(first).map(|m| m.keys().copied().collect()).unwrap_or_default();
    peers.sort_by_cached_key(lot);
    let mut tree = Node::divide(first, rest, &peers, metrics);
    for holders in holders {
        holders.get(first).into_iter().flatten().for_each(|(holder, _)| tree.skip_over(by, holder, holders));
    }
    let mut order = Vec::with_capacity(peers.len());
    while let Some(peer) = tree.take() {
        order.push(peer);
    }
    order
}

/// Peers grouped by a metric, with a cursor that goes round the groups.
struct Node {
    parts: Vec<Part>,
    cursor: usize,
}

struct Part {
    /// The value of the metric that its peers have in common.
    value: String,
    /// How many turns it misses.
    passes: usize,
    /// The place of its first peer in the order of the lots.
    place: usize,
    weight: i64,
    /// The weight of this group and of all groups within it.
    aggregated: i64,
    /// The groups within this one, by the next metric. `None` at the last metric; `peers` has those not chosen yet
    /// then.
    below: Option<Node>,
    peers: Vec<PeerId>,
}

impl Node {
    fn divide(by: &MetricName, rest: &[MetricName], peers: &[PeerId], metrics: &Metrics) -> Self {
        // Peers with the same value form one group if the metric is partitionable. Otherwise each peer is a group of
        // its own.
        let mut parts: BTreeMap<(String, Option<PeerId>), Part> = BTreeMap::new();
        for (place, peer) in peers.iter().enumerate() {
            let Some(metric) = metrics.get(by).and_then(|m| m.get(peer)) else { continue };
            let own = (!metric.partitionable).then_some(*peer);
            let part = parts.entry((metric.value.clone(), own)).or_insert_with(|| Part {
                value: metric.value.clone(),
                passes: 0,
                place,
                weight: 0,
                aggregated: 0,
                below: None,
                peers: Vec::new(),
            });
            part.weight += metric.weight;
            part.peers.push(*peer);
        }
        let mut parts: Vec<Part> = parts.into_values().collect();
        for part in &mut parts {
            part.below = rest.split_first().map(|(next, rest)| Self::divide(next, rest, &part.peers, metrics));
            part.aggregated = part.weight + part.below.as_ref().map_or(0, Node::aggregated);
        }
        parts.sort_by_key(|part| (Reverse((part.weight, part.aggregated)), part.place));
        Self { parts, cursor: 0 }
    }

    fn aggregated(&self) -> i64 {
        self.parts.iter().map(|part| part.aggregated).sum()
    }

    /// Lets the groups to which a holder belongs miss a turn.
    fn skip_over(&mut self, by: &[MetricName], holder: &PeerId, metrics: &Metrics) {
        let Some((first, rest)) = by.split_first() else { return };
        let metric = metrics.get(first).and_then(|m| m.get(holder)).filter(|metric| metric.partitionable);
        let part = metric.and_then(|metric| self.parts.iter_mut().find(|part| part.value == metric.value));
        if let Some(part) = part {
            part.passes += 1;
            part.below.iter_mut().for_each(|below| below.skip_over(rest, holder, metrics));
        }
    }

    /// Takes the next peer, from the group at the cursor. The cursor moves on even if that group has no peer left.
    fn take(&mut self) -> Option<PeerId> {
        let mut empty = 0;
        while empty < self.parts.len() {
            let at = self.cursor;
            self.cursor = (self.cursor + 1) % self.parts.len();
            let part = &mut self.parts[at];
            if part.passes > 0 {
                part.passes -= 1;
                empty = 0;
                continue;
            }
            let taken = match &mut part.below {
                Some(below) => below.take(),
                None if part.peers.is_empty() => None,
                None => Some(part.peers.remove(0)),
            };
            if taken.is_some() {
                return taken;
            }
            empty += 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Metric, Timestamp};

    fn peer(number: u8) -> PeerId {
        let hash = multihash::Multihash::<64>::wrap(0x12, &[number; 32]).expect("32 bytes");
        PeerId::from_bytes(&hash.to_bytes()).expect("a multihash")
    }

    fn add(metrics: &mut Metrics, name: &str, number: u8, value: &str, weight: i64, partitionable: bool) {
        let metric = Metric {
            name: name.into(),
            peer: peer(number),
            value: value.into(),
            expire: Timestamp::ZERO,
            valid: true,
            weight,
            partitionable,
            received_at: Timestamp::ZERO,
        };
        metrics.entry(name.into()).or_default().insert(peer(number), metric);
    }

    /// Peers 1 and 2 are in one region, 3 and 4 in another one with less space.
    #[test]
    fn the_next_copy_goes_to_a_region_that_has_none() {
        let regions = |numbers: &[u8]| {
            let mut metrics = Metrics::new();
            for number in numbers {
                add(&mut metrics, "region", *number, if *number < 3 { "us" } else { "eu" }, 0, true);
                add(&mut metrics, "freespace", *number, "", 100 - i64::from(*number), false);
            }
            metrics
        };
        let by = ["region", "freespace"].map(String::from);
        let order = |free: &[u8], holders: &[u8]| order(&by, &regions(free), &[&regions(holders)], |_| 0);

        assert_eq!(order(&[1, 2, 3, 4], &[]), [1, 3, 2, 4].map(peer));
        assert_eq!(order(&[2, 3, 4], &[1]), [3, 4, 2].map(peer));
        assert_eq!(order(&[2, 4], &[1, 3]), [2, 4].map(peer));
        assert_eq!(order(&[3, 4], &[1, 2]), [3, 4].map(peer), "nobody is left out");
        assert_eq!(order(&[2], &[1]), [peer(2)]);
    }

    /// The reference's own worked example.
    #[test]
    fn the_worked_example_gives_the_same_order() {
        let mut metrics = Metrics::new();
        let mut add = |name: &str, number: u8, value: &str, weight: i64, partitionable: bool| {
            add(&mut metrics, name, number, value, weight, partitionable);
        };
        let regions = ["a-us", "a-us", "b-eu", "b-eu", "b-eu", "c-au", "c-au"];
        let zones = ["us1", "us2", "eu1", "eu1", "eu2", "au1", "au1"];
        let queues = [0, 0, 0, 0, 0, 0, -1];
        let space = [100, 500, 200, 400, 10, 50, 600];
        for (i, number) in (1..=7).enumerate() {
            add("region", number, regions[i], 0, true);
            add("az", number, zones[i], 0, true);
            add("pinqueue", number, &queues[i].to_string(), queues[i], true);
            add("freespace", number, &space[i].to_string(), space[i], false);
        }
        add("region", 8, "a-us", 0, true);

        let by = ["region", "az", "pinqueue", "freespace"].map(String::from);
        let expected = [6, 4, 2, 7, 5, 1, 3].map(peer);
        let lot = |peer: &PeerId| u64::from(peer.to_bytes()[2]);
        assert_eq!(order(&by, &metrics, &[], lot), expected);
    }
}
