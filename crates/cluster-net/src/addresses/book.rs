//! The address book: plain data of limited size.

use libp2p::{Multiaddr, PeerId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How many peers are kept; the reference keeps all. When the book is full, the peer whose addresses expire first is
/// removed.
const PEERS_MAX: usize = 4_096;

/// How many addresses of one peer are kept.
const ADDRESSES_MAX: usize = 32;

/// How long an address is kept after we learned it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lasting {
    /// For ever: it is in the configuration.
    Always,
    /// 30 days: we were connected to the peer. The reference keeps such an address for 15 minutes; longer is better,
    /// because the members of a cluster then find each other again after an interruption.
    Seen,
    /// 15 minutes: we only heard of it.
    Rumour,
}

impl Lasting {
    fn until(self, now: Instant) -> Option<Instant> {
        match self {
            Self::Always => None,
            Self::Seen => Some(now + Duration::from_secs(30 * 24 * 3600)),
            Self::Rumour => Some(now + Duration::from_secs(15 * 60)),
        }
    }
}

#[derive(Debug, Default)]
struct Entry {
    /// Each address, and when it expires. `None`: never.
    addresses: Vec<(Multiaddr, Option<Instant>)>,
    /// Peers with a lower number are dialed first. 0: the peer is in the configuration.
    priority: Option<u32>,
    /// Whether the peer is known first-hand: it was connected, or is in the configuration or in the file of known
    /// peers.
    seen: bool,
}

/// The known addresses of peers, without `/p2p/<id>` at the end.
#[derive(Debug, Default)]
pub(crate) struct Book {
    peers: BTreeMap<PeerId, Entry>,
    connected: BTreeSet<PeerId>,
}

impl Book {
    /// Adds an address, or keeps a known one for longer.
    pub(crate) fn add(&mut self, peer: PeerId, address: Multiaddr, lasting: Lasting, now: Instant) {
        let (address, _) = super::split(&address);
        if address.is_empty() || !super::is_supported(&address) {
            return;
        }
        if !self.has_room_for(&peer, now) {
            return;
        }
        let entry = self.peers.entry(peer).or_default();
        entry.seen |= lasting != Lasting::Rumour;
        let until = lasting.until(now);
        if let Some((_, known)) = entry.addresses.iter_mut().find(|(known, _)| *known == address) {
            *known = known.and_then(|known| until.map(|until| known.max(until)));
            return;
        }
        if entry.addresses.len() >= ADDRESSES_MAX {
            let first = entry.addresses.iter().enumerate().filter(|(_, (_, until))| until.is_some());
            match first.min_by_key(|(_, (_, until))| *until).map(|(at, _)| at) {
                Some(at) => drop(entry.addresses.remove(at)),
                None => return,
            }
        }
        entry.addresses.push((address, until));
    }

    /// Whether there is room for a peer. If the book is full, another peer is removed for it, if possible.
    fn has_room_for(&mut self, peer: &PeerId, now: Instant) -> bool {
        if self.peers.contains_key(peer) || self.peers.len() < PEERS_MAX {
            return true;
        }
        self.forget_old(now);
        if self.peers.len() < PEERS_MAX {
            return true;
        }
        let last = |entry: &Entry| entry.addresses.iter().map(|(_, until)| *until).collect::<Option<Vec<_>>>();
        let leaves = |(peer, entry): (&PeerId, &Entry)| Some((last(entry)?.into_iter().max(), *peer));
        let candidates = self.peers.iter().filter(|(peer, _)| !self.connected.contains(peer));
        let first = candidates.filter_map(leaves).min();
        first.is_some_and(|(_, peer)| self.peers.remove(&peer).is_some())
    }

    fn forget_old(&mut self, now: Instant) {
        let connected = &self.connected;
        self.peers.retain(|peer, entry| {
            if !connected.contains(peer) {
                entry.addresses.retain(|(_, until)| until.is_none_or(|until| until > now));
            }
            connected.contains(peer) || !entry.addresses.is_empty()
        });
    }

    /// Notes that a peer is connected, or no longer is. The addresses of connected peers do not expire.
    pub(crate) fn set_connected(&mut self, peer: PeerId, connected: bool, now: Instant) {
        if connected {
            // Connected peers are always added, even if the book is full: their number is limited elsewhere.
            let _room = self.has_room_for(&peer, now);
            self.connected.insert(peer);
            self.peers.entry(peer).or_default().seen = true;
        } else if self.connected.remove(&peer) {
            let until = Lasting::Seen.until(now);
            for (_, known) in self.peers.get_mut(&peer).into_iter().flat_map(|entry| &mut entry.addresses) {
                *known = known.and(until);
            }
        }
    }

    /// Returns the connected peers.
    pub(crate) fn connected(&self) -> &BTreeSet<PeerId> {
        &self.connected
    }

    /// Returns the known addresses of a peer.
    pub(crate) fn addresses(&self, peer: &PeerId, now: Instant) -> Vec<Multiaddr> {
        let connected = self.connected.contains(peer);
        let holds = |until: &Option<Instant>| connected || until.is_none_or(|until| until > now);
        let entry = self.peers.get(peer).into_iter().flat_map(|entry| &entry.addresses);
        entry.filter(|(_, until)| holds(until)).map(|(address, _)| address.clone()).collect()
    }

    /// Removes the addresses of a peer, except those from the configuration.
    pub(crate) fn forget(&mut self, peer: &PeerId) {
        if let Some(entry) = self.peers.get_mut(peer) {
            entry.addresses.retain(|(_, until)| until.is_none());
            if entry.addresses.is_empty() {
                self.peers.remove(peer);
            }
        }
    }

    /// Removes an address at which another peer was found, unless it is from the configuration.
    pub(crate) fn disprove(&mut self, peer: &PeerId, address: &Multiaddr) {
        let (address, _) = super::split(address);
        if let Some(entry) = self.peers.get_mut(peer) {
            entry.addresses.retain(|(known, until)| until.is_none() || *known != address);
        }
    }

    /// Sets how early a peer is dialed. If it has a priority already, the lower number counts.
    pub(crate) fn set_priority(&mut self, peer: PeerId, priority: u32) {
        if let Some(entry) = self.peers.get_mut(&peer) {
            entry.priority = Some(entry.priority.map_or(priority, |known| known.min(priority)));
        }
    }

    /// Whether a peer is known first-hand, and not only from other peers.
    pub(crate) fn is_seen(&self, peer: &PeerId) -> bool {
        self.peers.get(peer).is_some_and(|entry| entry.seen)
    }

    /// Returns the peers from the configuration.
    pub(crate) fn written_down(&self) -> Vec<PeerId> {
        self.peers.iter().filter(|(_, entry)| entry.priority == Some(0)).map(|(peer, _)| *peer).collect()
    }

    /// Returns the peers to write to the file, with their addresses, in the order of
    /// [`by_priority`](Self::by_priority). Peers that are known only from others are left out.
    pub(crate) fn worth_remembering(&self, now: Instant) -> Vec<(PeerId, Vec<Multiaddr>)> {
        self.by_priority(now).into_iter().filter(|(peer, _)| self.is_seen(peer)).collect()
    }

    /// Returns all peers with their addresses, in the order in which to dial them: by priority, and those without one
    /// last.
    pub(crate) fn by_priority(&self, now: Instant) -> Vec<(PeerId, Vec<Multiaddr>)> {
        let mut peers: Vec<_> =
            self.peers.iter().map(|(peer, entry)| (entry.priority.unwrap_or(u32::MAX), *peer)).collect();
        peers.sort();
        let with_addresses = peers.into_iter().map(|(_, peer)| (peer, self.addresses(&peer, now)));
        with_addresses.filter(|(_, addresses)| !addresses.is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn address(n: usize) -> Multiaddr {
        format!("/ip4/10.0.0.1/tcp/{n}").parse().expect("address")
    }

    #[test]
    fn learned_addresses_expire_and_configured_ones_do_not() {
        let (mut book, now, peer) = (Book::default(), Instant::now(), PeerId::random());
        book.add(peer, address(1), Lasting::Always, now);
        book.add(peer, address(2), Lasting::Rumour, now);

        assert_eq!(book.addresses(&peer, now), [address(1), address(2)]);
        let later = now + Duration::from_secs(3600);
        assert_eq!(book.addresses(&peer, later), [address(1)]);
        book.forget(&peer);
        assert_eq!(book.addresses(&peer, now), [address(1)]);
    }

    /// Otherwise such an address would stay for a month, and could keep the right one out of the file.
    #[test]
    fn an_address_of_another_peer_is_forgotten() {
        let (mut book, now, peer) = (Book::default(), Instant::now(), PeerId::random());
        book.add(peer, address(1), Lasting::Always, now);
        book.add(peer, address(2), Lasting::Seen, now);
        for n in [1, 2] {
            book.disprove(&peer, &address(n).with_p2p(peer).expect("no other name"));
        }
        assert_eq!(book.addresses(&peer, now), [address(1)]);
    }

    #[test]
    fn addresses_of_a_peer_are_kept_for_a_month_after_it_disconnects() {
        let (mut book, now, peer) = (Book::default(), Instant::now(), PeerId::random());
        book.add(peer, address(1), Lasting::Rumour, now);
        assert_eq!(book.worth_remembering(now), []);
        book.set_connected(peer, true, now);

        assert_eq!(book.worth_remembering(now), [(peer, vec![address(1)])]);
        let later = now + 60 * DAY;
        assert_eq!(book.addresses(&peer, later), [address(1)]);
        book.set_connected(peer, false, later);
        assert_eq!(book.addresses(&peer, later + 29 * DAY), [address(1)]);
        assert!(book.addresses(&peer, later + 31 * DAY).is_empty());
    }

    #[test]
    fn a_flood_of_peer_ids_evicts_only_unconfirmed_peers() {
        let (mut book, now, known) = (Book::default(), Instant::now(), PeerId::random());
        book.add(known, address(1), Lasting::Always, now);
        for n in 0..PEERS_MAX + 10 {
            book.add(PeerId::random(), address(n), Lasting::Rumour, now);
        }
        for n in 0..ADDRESSES_MAX + 10 {
            book.add(known, address(n + 1), Lasting::Rumour, now);
        }

        assert_eq!(book.peers.len(), PEERS_MAX);
        let addresses = book.addresses(&known, now);
        assert_eq!((addresses.len(), &addresses[0]), (ADDRESSES_MAX, &address(1)));
    }

    #[test]
    fn transient_strangers_evict_each_other() {
        let (mut book, now) = (Book::default(), Instant::now());
        for _ in 0..PEERS_MAX + 10 {
            let peer = PeerId::random();
            book.set_connected(peer, true, now);
            book.add(peer, address(1), Lasting::Seen, now);
            book.set_connected(peer, false, now);
        }

        assert_eq!(book.peers.len(), PEERS_MAX);
    }

    #[test]
    fn peers_are_dialed_by_priority() {
        let (mut book, now) = (Book::default(), Instant::now());
        let [one, two, three] = [PeerId::random(), PeerId::random(), PeerId::random()];
        for peer in [one, two, three] {
            book.add(peer, address(1), Lasting::Always, now);
        }
        book.set_priority(two, 0);
        book.set_priority(one, 1);

        let order: Vec<PeerId> = book.by_priority(now).into_iter().map(|(peer, _)| peer).collect();
        assert_eq!(order, [two, one, three]);
    }
}
