//! What every [`PinAllocator`] must do.

use super::cid;
use cluster_component::component::{AllocationRequest, PinAllocator};
use cluster_types::{Cid, Metric, MetricName, PeerId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

type Metrics = BTreeMap<MetricName, BTreeMap<PeerId, Metric>>;

/// Returns a different peer ID for each number. The IDs sort as the numbers do.
///
/// # Panics
/// Never: 32 bytes make a peer.
#[must_use]
pub fn peer(number: u8) -> PeerId {
    let mut bytes = vec![0x12, 32];
    bytes.extend_from_slice(&[number; 32]);
    PeerId::from_bytes(&bytes).expect("a multihash")
}

/// Metrics for every name that the allocator needs. `values` has the number of each peer, and its value, which is also
/// its weight.
#[must_use]
pub fn metrics(needs: &[MetricName], values: &[(u8, u64)]) -> Metrics {
    let of = |name: &MetricName| {
        let metric = |(number, value): &(u8, u64)| {
            let metric = Metric {
                name: name.clone(),
                peer: peer(*number),
                value: value.to_string(),
                expire: Timestamp::ZERO,
                valid: true,
                weight: i64::try_from(*value).unwrap_or(i64::MAX),
                partitionable: false,
                received_at: Timestamp::ZERO,
            };
            (metric.peer, metric)
        };
        (name.clone(), values.iter().map(metric).collect())
    };
    needs.iter().map(of).collect()
}

/// Returns the order in which the allocator puts these peers. Each is given as its number and its metric's value.
///
/// # Panics
/// When it refuses.
#[must_use]
pub fn order(allocator: &dyn PinAllocator, priority: &[(u8, u64)], candidates: &[(u8, u64)]) -> Vec<PeerId> {
    order_for(&cid(1), allocator, priority, candidates)
}

fn order_for(cid: &Cid, allocator: &dyn PinAllocator, priority: &[(u8, u64)], candidates: &[(u8, u64)]) -> Vec<PeerId> {
    let needs = allocator.needs();
    let (priority, candidates) = (metrics(needs, priority), metrics(needs, candidates));
    let request = AllocationRequest { cid, current: &Metrics::new(), priority: &priority, candidates: &candidates };
    allocator.allocate(&request).expect("an order")
}

/// Runs the suite.
///
/// # Panics
/// When the allocator violates the contract.
pub fn run(allocator: &dyn PinAllocator) {
    assert!(!allocator.key().is_empty());
    assert!(!allocator.needs().is_empty(), "an allocator must need at least one metric");
    assert_eq!(order(allocator, &[], &[]), []);

    // Every peer is in the order once. Those that the user asked for come first, whatever their metrics are.
    let (priority, candidates) = ([(1, 5), (2, 900)], [(3, 1), (4, 70), (5, 70), (6, 1_000)]);
    let all = order(allocator, &priority, &candidates);
    assert_eq!(all.len(), 6);
    assert_eq!(all.iter().copied().collect::<BTreeSet<_>>(), (1..=6).map(peer).collect());
    assert_eq!(all[..2].iter().copied().collect::<BTreeSet<_>>(), BTreeSet::from([peer(1), peer(2)]));

    // The same request has the same result.
    assert_eq!(order(allocator, &priority, &candidates), all);

    // Equally good peers take turns, so that pins do not all go to the same one.
    let mut first = BTreeMap::new();
    for number in 0..300 {
        let order = order_for(&cid(number), allocator, &[], &[(1, 5), (2, 5), (3, 5)]);
        *first.entry(order[0]).or_insert(0) += 1;
    }
    assert!(first.len() == 3 && first.values().all(|items| *items > 60), "{first:?}");
}
