//! Peers that cannot check their copies are taken at their word, unless their last garbage collection has found a pinned block
//! missing or unreadable. They do not remember that, so it is a record of the cluster.

use super::Census;
use cluster_component::tasks::blocking;
use cluster_types::{Edit, PeerId, RepoGc, RepoGcKey};

impl Census {
    pub(crate) fn has_reported_damage(&self, peer: &PeerId) -> bool {
        blocking(|| self.state.record(&key(peer))) != Ok(None)
    }

    /// The change of the record that follows from a collection at such a peer.
    pub(crate) fn damage_record(&self, peer: &PeerId, gc: &RepoGc) -> Option<Edit> {
        let is_damaged = gc.keys.iter().any(RepoGcKey::reports_damage);
        let is_finished = gc.error.is_empty() && gc.keys.iter().all(|row| row.error.is_empty());
        let is_news = if self.has_reported_damage(peer) { is_finished } else { is_damaged };
        is_news.then(|| Edit::Record(key(peer), is_damaged.then(|| b"gc".to_vec())))
    }
}

fn key(peer: &PeerId) -> String {
    format!("damaged/{peer}")
}
