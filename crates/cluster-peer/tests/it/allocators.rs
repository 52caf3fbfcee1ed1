//! Runs the contract suite on every allocator, and tests the order in which they choose peers.

use cluster_component::component::PinAllocator;
use cluster_peer::allocator::balanced::{BalancedAllocator, BalancedConfig};
use cluster_peer::allocator::by_metric::{AscendConfig, DescendConfig, MetricAllocator};
use cluster_testkit::contract::allocator::{metrics, order, peer, run};

#[test]
fn every_allocator_keeps_the_contract() {
    run(&BalancedAllocator::new(BalancedConfig::default()));
    run(&MetricAllocator::from(AscendConfig::default()));
    run(&MetricAllocator::from(DescendConfig::default()));
}

#[test]
fn metrics_are_ordered_numerically() {
    let peers = [(1, 9), (2, 10), (3, 100), (4, 8)];
    let descending = order(&MetricAllocator::from(DescendConfig::default()), &[], &peers);
    assert_eq!(descending, [3, 2, 1, 4].map(peer));
    let ascending = order(&MetricAllocator::from(AscendConfig::default()), &[], &peers);
    assert_eq!(ascending, [4, 1, 2, 3].map(peer));
}

#[test]
fn a_non_numeric_value_is_skipped() {
    use cluster_component::component::AllocationRequest;
    let allocator = MetricAllocator::from(DescendConfig::default());
    let mut candidates = metrics(allocator.needs(), &[(1, 1), (2, 2)]);
    candidates.values_mut().for_each(|by_peer| by_peer.values_mut().take(1).for_each(|m| m.value = "much".into()));
    let none = metrics(&[], &[]);
    let request = AllocationRequest {
        cid: &cluster_testkit::contract::cid(1),
        current: &none,
        priority: &none,
        candidates: &candidates,
    };
    assert_eq!(allocator.allocate(&request), Ok(vec![peer(2)]));
}
