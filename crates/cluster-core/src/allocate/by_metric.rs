//! The order of the allocators `descendalloc` and `ascendalloc`: peers are sorted by the number in one metric.
//!
//! As the reference's older versions: `allocator/util/metricsorter.go`.

use super::request::Metrics;
use cluster_types::PeerId;

/// Which peers are chosen first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Those with the smallest number.
    Ascending,
    /// Those with the largest number.
    Descending,
}

/// Returns the peers in the order in which they should be chosen: by the number in the metric `by`, and by their `lot`
/// if that is equal. Peers whose metric is not a number are left out.
#[must_use]
pub fn order(by: &str, metrics: &Metrics, direction: Direction, lot: impl Fn(&PeerId) -> u64) -> Vec<PeerId> {
    let of_name = metrics.get(by).into_iter().flatten();
    let numbers = of_name.filter_map(|(peer, metric)| metric.value.parse::<u64>().ok().map(|number| (number, *peer)));
    let mut numbers: Vec<(u64, PeerId)> = numbers.collect();
    numbers.sort_by_cached_key(|(number, peer)| match direction {
        Direction::Ascending => (*number, lot(peer)),
        Direction::Descending => (u64::MAX - number, lot(peer)),
    });
    numbers.into_iter().map(|(_, peer)| peer).collect()
}
