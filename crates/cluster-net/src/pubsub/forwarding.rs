//! Decides whether this peer forwards a message.
//!
//! In plain gossipsub, every peer forwards every message to its mesh, so each receives and verifies about 24 copies.
//! But with `flood_publish`, our peers send their own messages to all their neighbors, and say who these are
//! ([`links`](super::links)). The neighbors of an author are the *providers* of its message. All peers put them in the
//! same order, which differs for each message, and only the first few forward. Where the lists do not show that a
//! neighbor gets the message, this peer forwards it as in plain gossipsub.

use super::links::{Links, Schedule, TOPIC, Tag, tag};
use cluster_types::PeerId;
use libp2p::gossipsub::TopicHash;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// With up to so many neighbors, every message is forwarded: that costs little, and hides each broken connection.
const ALL_FORWARD_UP_TO: usize = 6;

/// So many providers forward a message that nobody seems to lack. A broken connection is noticed only after half a
/// minute.
const SPARE_PROVIDERS: usize = 2;

/// So many providers send a message to a peer that is not connected to its author. Some may hang, or not trust the
/// author.
const PROVIDERS_PER_PEER: usize = 3;

/// For this long, a new neighbor relies on this peer only when its list has arrived. One with few other neighbors sends it at
/// once. Otherwise each new connection would make both of its peers forward everything.
const LIST_AWAITED: Duration = Duration::from_secs(15);

/// What to do with a valid message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Forward {
    /// Nothing: all neighbors get it from others.
    No,
    /// Send it to the mesh, and to these neighbors, which rely on this peer.
    ToMeshAnd(Vec<PeerId>),
}

/// The neighbors of this peer, and theirs.
pub(crate) struct Neighborhood {
    me: Tag,
    own: Links,
    schedule: Schedule,
    subscribers: BTreeMap<TopicHash, Vec<(Tag, PeerId)>>,
    /// The latest list of each neighbor that has sent one.
    lists: BTreeMap<Tag, Links>,
    /// Until when the first list of each new neighbor is awaited.
    awaited: BTreeMap<Tag, Instant>,
}

impl Neighborhood {
    pub(crate) fn new(me: &PeerId) -> Self {
        let (own, schedule, subscribers, lists, awaited) = Default::default();
        Self { me: tag(me), own, schedule, subscribers, lists, awaited }
    }

    /// Replaces the neighbors, and the topics that each has subscribed to.
    pub(crate) fn set_neighbors<'a>(&mut self, neighbors: impl Iterator<Item = (&'a PeerId, Vec<&'a TopicHash>)>) {
        let (mut flooding, mut others) = (Vec::new(), Vec::new());
        self.subscribers.clear();
        for (peer, topics) in neighbors.filter(|(_, topics)| !topics.is_empty()) {
            let floods = topics.iter().any(|topic| topic.as_str() == TOPIC);
            if floods { &mut flooding } else { &mut others }.push(tag(peer));
            for topic in topics {
                self.subscribers.entry(topic.clone()).or_default().push((tag(peer), *peer));
            }
        }
        self.own = Links::new(flooding, others);
        self.lists.retain(|peer, _| self.own.is_flooded_by(*peer));
    }

    /// Notes that a neighbor has subscribed to the lists. If it has restarted, its own list is out of date.
    pub(crate) fn greet(&mut self, peer: &PeerId, now: Instant) {
        self.lists.remove(&tag(peer));
        self.awaited.insert(tag(peer), now + LIST_AWAITED);
        self.schedule.has_new_reader = true;
    }

    /// Takes the list of a neighbor. An invalid one counts as empty.
    pub(crate) fn hear(&mut self, peer: &PeerId, message: &[u8]) {
        self.awaited.remove(&tag(peer));
        self.lists.insert(tag(peer), Links::read(message).unwrap_or_default());
    }

    /// Returns the list of this peer, if it should be sent now. Call this regularly.
    pub(crate) fn due_list(&mut self, message_follows: bool, now: Instant) -> Option<Vec<u8>> {
        self.awaited.retain(|_, until| *until > now);
        self.schedule.take(&self.own, message_follows, now)
    }

    /// Decides about the message of an author with this sequence number.
    pub(crate) fn forward(&self, topic: &TopicHash, author: &PeerId, number: u64) -> Forward {
        let (author, neighbors) = (tag(author), self.subscribers.get(topic).map_or(&[][..], Vec::as_slice));
        if neighbors.len() <= ALL_FORWARD_UP_TO {
            return Forward::ToMeshAnd(Vec::new());
        }
        let (served, lacking): (Vec<_>, Vec<_>) =
            neighbors.iter().filter(|(peer, _)| *peer != author).partition(|(peer, _)| self.floods(author, *peer));
        // Peers of the reference forward only to their meshes, so nobody relies on them.
        let mut providers: Vec<Tag> =
            served.into_iter().map(|&(peer, _)| peer).filter(|peer| self.own.is_flooded_by(*peer)).collect();
        providers.extend(self.own.is_flooded_by(author).then_some(self.me));
        // Of a distant provider, this peer does not know whether it has subscribed to the topic.
        let is_near = |provider: &Tag| *provider == self.me || self.own.has(*provider);
        providers.extend(self.lists.get(&author).into_iter().flat_map(Links::flooding).filter(|peer| !is_near(peer)));
        providers.sort_unstable_by_key(|provider| rank(*provider, author ^ number));

        let mut is_needed = providers.iter().take(SPARE_PROVIDERS).any(|provider| *provider == self.me);
        let (near, mut relying): (Vec<Tag>, _) = (providers.iter().copied().filter(is_near).collect(), Vec::new());
        for &(peer, id) in lacking.into_iter().filter(|(peer, _)| !self.awaited.contains_key(peer)) {
            is_needed |= self.chosen(&near, peer).filter(|provider| *provider != self.me).count() < PROVIDERS_PER_PEER;
            relying.extend(self.chosen(&providers, peer).any(|provider| provider == self.me).then_some(id));
        }
        if is_needed { Forward::ToMeshAnd(relying) } else { Forward::No }
    }

    /// Those of these providers that send the message to a neighbor of this peer.
    fn chosen(&self, providers: &[Tag], neighbor: Tag) -> impl Iterator<Item = Tag> {
        providers.iter().copied().filter(move |provider| self.are_linked(*provider, neighbor)).take(PROVIDERS_PER_PEER)
    }

    /// Whether an author sends its messages to a neighbor of this peer. The author knows that best.
    fn floods(&self, author: Tag, neighbor: Tag) -> bool {
        match self.lists.get(&author) {
            Some(of_author) => of_author.has(neighbor),
            None => self.lists.get(&neighbor).is_some_and(|links| links.is_flooded_by(author)),
        }
    }

    fn are_linked(&self, provider: Tag, neighbor: Tag) -> bool {
        let lists = |one, other| self.lists.get(&one).is_some_and(|links| links.has(other));
        provider == self.me || lists(neighbor, provider) || lists(provider, neighbor)
    }
}

/// The place of a provider in the order for a message. It is part of the protocol: all versions must agree on it.
fn rank(provider: Tag, message: u64) -> u64 {
    /// 2^64 divided by the golden ratio. It spreads consecutive numbers evenly.
    const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
    (provider ^ message.wrapping_mul(SPREAD)).wrapping_mul(SPREAD)
}

#[cfg(test)]
mod tests;
