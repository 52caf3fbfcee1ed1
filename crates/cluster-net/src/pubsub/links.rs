//! The list of its neighbors that each peer sends to them, so that they know who receives its messages directly.

#[cfg(any(test, fuzzing))]
pub mod fuzzing;

use cluster_types::PeerId;
use prost::Message;
use std::time::{Duration, Instant};

/// The topic of the lists, which are never forwarded. A peer that subscribes to it *floods*: it sends its own messages
/// to all its neighbors.
pub(crate) const TOPIC: &str = "/ipfs-cluster/links/1.0.0";

/// The most neighbors of each kind that are kept of a list. Messages are forwarded to the others without need.
const LINKS_MAX: usize = 1_024;

/// The pause after a list, for each neighbor that receives it. So lists take ten frames a second in any cluster.
const PAUSE_PER_NEIGHBOR: Duration = Duration::from_millis(100);

/// How often an unchanged list is repeated. The library drops messages for a neighbor that does not read them.
const REPEATED_EVERY: Duration = Duration::from_secs(120);

/// Stands for a peer: the last 8 bytes of its ID, which are part of a key or of a hash.
pub(super) type Tag = u64;

pub(super) fn tag(peer: &PeerId) -> Tag {
    peer.as_ref().digest().last_chunk().map_or(0, |bytes| Tag::from_be_bytes(*bytes))
}

/// The neighbors of a peer. Both lists are sorted.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Links {
    /// Those that flood.
    #[prost(fixed64, repeated, tag = "1")]
    flooding: Vec<Tag>,
    /// Peers without `flood_publish`, and those of the reference and of earlier versions.
    #[prost(fixed64, repeated, tag = "2")]
    others: Vec<Tag>,
}

impl Links {
    pub(super) fn new(flooding: Vec<Tag>, others: Vec<Tag>) -> Self {
        let [flooding, others] = [flooding, others].map(|mut tags| {
            tags.sort_unstable();
            tags.truncate(LINKS_MAX);
            tags.shrink_to_fit();
            tags
        });
        Self { flooding, others }
    }

    /// Reads the list of a neighbor. `None` if it is invalid.
    pub(super) fn read(message: &[u8]) -> Option<Self> {
        Self::decode(message).ok().map(|links| Self::new(links.flooding, links.others))
    }

    pub(super) fn has(&self, peer: Tag) -> bool {
        self.is_flooded_by(peer) || self.others.binary_search(&peer).is_ok()
    }

    pub(super) fn is_flooded_by(&self, peer: Tag) -> bool {
        self.flooding.binary_search(&peer).is_ok()
    }

    pub(super) fn flooding(&self) -> impl Iterator<Item = Tag> {
        self.flooding.iter().copied()
    }

    fn all(&self) -> impl Iterator<Item = Tag> {
        self.flooding.iter().chain(&self.others).copied()
    }
}

/// Decides when the list of this peer is sent.
#[derive(Default)]
pub(super) struct Schedule {
    sent: Option<(Links, Instant)>,
    /// Whether a neighbor has subscribed since. One that has restarted needs the same list again.
    pub(super) has_new_reader: bool,
}

impl Schedule {
    /// Returns the encoded list if it is due. A lost neighbor is reported without a pause if a message follows, because
    /// it can get that message only from the others.
    pub(super) fn take(&mut self, own: &Links, message_follows: bool, now: Instant) -> Option<Vec<u8>> {
        let is_due = self.sent.as_ref().is_none_or(|(sent, at)| {
            let pause = if sent == own && !self.has_new_reader {
                REPEATED_EVERY
            } else if message_follows && !sent.all().all(|peer| own.has(peer)) {
                Duration::ZERO
            } else {
                PAUSE_PER_NEIGHBOR * u32::try_from(sent.flooding.len()).unwrap_or(u32::MAX)
            };
            now >= *at + pause
        });
        is_due.then(|| {
            *self = Self { sent: Some((own.clone(), now)), has_new_reader: false };
            own.encode_to_vec()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_neighbors_are_reported_after_a_pause_and_lost_ones_before_the_next_message() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        let mut sends = |neighbors: Tag, message_follows, secs| {
            let own = Links::new((0..neighbors).collect(), Vec::new());
            schedule.take(&own, message_follows, start + Duration::from_secs(secs)).is_some()
        };

        assert!(sends(50, false, 0));
        assert_eq!([sends(51, true, 4), sends(51, false, 5)], [false, true]);
        assert_eq!([sends(50, false, 6), sends(50, true, 6)], [false, true]);
        assert_eq!([sends(50, true, 125), sends(50, false, 126)], [false, true]);
    }
}
