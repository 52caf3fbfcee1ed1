//! Remembers which peers this node has just used, so that their connections stay open.

use cluster_types::PeerId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A connection counts as in use for this long: a lookup can take 20 s after its first answer, and records follow it.
pub(super) const USED_FOR: Duration = Duration::from_secs(30);

/// When each peer was last used.
#[derive(Default)]
pub(super) struct Uses(Mutex<HashMap<PeerId, Instant>>);

impl Uses {
    pub(super) fn note(&self, peer: PeerId) {
        self.0.lock().insert(peer, Instant::now());
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.0.lock().contains_key(peer)
    }

    /// Call this regularly.
    pub(super) fn forget_old(&self) {
        self.0.lock().retain(|_, used| used.elapsed() < USED_FOR);
    }
}
