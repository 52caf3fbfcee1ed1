//! What a peer says about itself in its pings.

use cluster_component::component::{Consensus, PeerMonitor};
use cluster_types::{PeerId, PingNotes, PingValue};
use serde::{Deserialize, Serialize};
use std::ops::Not;

/// The fields of a ping that peers of the reference neither send nor read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Notes {
    #[serde(flatten)]
    pub(crate) drain: PingNotes,
    /// Whether the peer is a follower. Followers come and go, and nobody misses them.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) follower: bool,
    /// Whether its IPFS daemon does not answer.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) ipfs_down: bool,
    /// Whether the peer uses raft. With crdt, every other peer that sends pings is a member.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) raft: bool,
    /// Whether it uses crdt, and passes each change on when it acknowledges it. Earlier builds can keep it in an open batch.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) unbatched: bool,
    /// The identity of its cluster. Clusters with the same secret hear the pings of each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<u64>,
}

#[derive(Serialize, Deserialize, Default)]
struct Both {
    #[serde(flatten)]
    value: PingValue,
    #[serde(flatten)]
    notes: Notes,
}

impl Notes {
    /// Reads the value of a ping.
    pub(crate) fn of(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }

    /// The value of a ping: both parts as one JSON object.
    pub(crate) fn with(self, value: &PingValue) -> String {
        serde_json::to_string(&Both { value: value.clone(), notes: self }).unwrap_or_default()
    }
}

/// Whether a peer is trusted, and no follower.
pub(crate) fn is_voter(consensus: &dyn Consensus, monitor: &dyn PeerMonitor, peer: &PeerId) -> bool {
    consensus.trusts(peer) && !is_follower(monitor, peer)
}

/// Whether the last ping of a peer says that it is a follower.
pub(super) fn is_follower(monitor: &dyn PeerMonitor, peer: &PeerId) -> bool {
    // The first test spares most pings the parsing.
    monitor
        .latest_for("ping", peer)
        .is_some_and(|ping| ping.value.contains("follower") && Notes::of(&ping.value).follower)
}

/// A ping that was read.
#[derive(Debug, Clone, Default)]
pub(super) struct Heard {
    /// The value as it arrived. Empty for a peer that has joined, until its first own ping.
    pub(super) text: String,
    pub(super) name: String,
    pub(super) daemon: Option<PeerId>,
    pub(super) notes: Notes,
}

impl Heard {
    pub(super) fn of(text: String) -> Self {
        let Both { value, notes } = serde_json::from_str(&text).unwrap_or_default();
        Self { text, name: value.peer_name, daemon: value.ipfs_id, notes }
    }

    pub(super) fn is_of_other_than(&self, cluster: u64) -> bool {
        self.notes.cluster.is_some_and(|named| named != cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_versions_read_a_ping_with_all_notes() {
        let value = PingValue { peer_name: "one".into(), ipfs_id: Some(PeerId::random()), ..PingValue::default() };
        let notes = Notes {
            drain: PingNotes { draining: true, left: false },
            follower: true,
            ipfs_down: true,
            raft: true,
            unbatched: true,
            cluster: Some(u64::MAX),
        };

        let heard = Heard::of(notes.with(&value));

        assert_eq!((heard.notes, heard.daemon, &*heard.name), (notes, value.ipfs_id, "one"));
        assert_eq!(PingNotes::of(&heard.text), notes.drain);
        assert_eq!(Notes::default().with(&value), PingNotes::default().with(&value));
    }
}
