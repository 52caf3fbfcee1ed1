//! Checks that hold for the reader of lists of neighbors, whatever bytes it reads.

use super::{LINKS_MAX, Links};
use prost::Message as _;

/// A short list that is not sorted, and one that is too long.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let lists = [vec![7, u64::MAX, 1], (0..3 * LINKS_MAX as u64).collect()];
    lists.map(|flooding| Links { flooding, others: vec![9, 2] }.encode_to_vec()).into()
}

/// # Panics
/// When a list exceeds its limit, or does not find one of its own entries.
pub fn check(bytes: &[u8]) {
    if let Some(links) = Links::read(bytes) {
        assert!(links.all().count() <= 2 * LINKS_MAX && links.all().all(|peer| links.has(peer)));
    }
}

#[test]
fn fuzz_links() {
    cluster_testkit::mutate::fuzz("the reader of lists of neighbors", &samples(), check);
}
