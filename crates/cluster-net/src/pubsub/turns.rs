//! Decides which of several connections to a peer is used for sending.

use libp2p::PeerId;
use libp2p::swarm::ConnectionId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

/// A connection, and the waker of its task if it waits for its turn.
type Waiting = (ConnectionId, Option<Waker>);

/// The connections to each peer, the oldest first. It is always the turn of the oldest.
#[derive(Debug, Clone, Default)]
pub(super) struct Turns(Arc<Mutex<BTreeMap<PeerId, Vec<Waiting>>>>);

impl Turns {
    fn peers(&self) -> MutexGuard<'_, BTreeMap<PeerId, Vec<Waiting>>> {
        self.0.lock()
    }

    /// How many peers are connected.
    pub(super) fn peer_count(&self) -> u32 {
        u32::try_from(self.peers().len()).unwrap_or(u32::MAX)
    }

    /// Adds a new connection.
    pub(super) fn enter(&self, peer: PeerId, id: ConnectionId) {
        self.peers().entry(peer).or_default().push((id, None));
    }

    /// Removes a closed connection. If it was its turn, the next one is woken.
    pub(super) fn leave(&self, peer: PeerId, id: ConnectionId) {
        let mut peers = self.peers();
        let Some(connections) = peers.get_mut(&peer) else { return };
        connections.retain(|(other, _)| *other != id);
        match connections.first_mut() {
            Some((_, waker)) => waker.take().into_iter().for_each(Waker::wake),
            None => drop(peers.remove(&peer)),
        }
    }

    /// Whether it is the turn of this connection. If not, its task is woken later, when it is.
    pub(super) fn is_turn_of(&self, peer: &PeerId, id: ConnectionId, waker: &Waker) -> bool {
        let mut peers = self.peers();
        let Some(connections) = peers.get_mut(peer) else { return false };
        let Some(at) = connections.iter().position(|(other, _)| *other == id) else { return false };
        if at > 0 {
            connections[at].1 = Some(waker.clone());
        }
        at == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::task::noop_waker;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Wake;

    #[derive(Default)]
    struct Rung(AtomicBool);

    impl Wake for Rung {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    #[test]
    fn the_oldest_connection_sends_and_the_next_one_is_woken_when_it_closes() {
        let (turns, peer, rung) = (Turns::default(), PeerId::random(), Arc::new(Rung::default()));
        let [one, two] = [1, 2].map(ConnectionId::new_unchecked);
        turns.enter(peer, one);
        turns.enter(peer, two);
        assert!(turns.is_turn_of(&peer, one, &noop_waker()));
        assert!(!turns.is_turn_of(&peer, two, &Waker::from(Arc::clone(&rung))));

        turns.leave(peer, one);
        assert!(rung.0.load(Ordering::SeqCst));
        assert!(turns.is_turn_of(&peer, two, &noop_waker()));
        turns.leave(peer, two);
        assert!(turns.peers().is_empty());
    }
}
