//! Decides which peers get a pin: the candidates, how many are needed, in which order they are chosen, where its copies
//! move later (`plan`), and which peer takes care of that.

pub mod balanced;
pub mod by_metric;
pub mod closest;
pub mod facts;
pub mod plan;
pub mod request;
pub mod room;

use cluster_types::{Cid, PeerId};
use std::hash::{DefaultHasher, Hash, Hasher};

pub use request::{Outcome, Peers, Shortage, Wanted, classify, conclude, wanted};

/// Decides between peers that are equally good for a pin: the one with the lower number takes it. The numbers differ
/// for each pin, so that all such peers get their share.
#[must_use]
pub fn lot(cid: &Cid, peer: &PeerId) -> u64 {
    let mut hasher = DefaultHasher::new();
    (cid, peer).hash(&mut hasher);
    hasher.finish()
}
