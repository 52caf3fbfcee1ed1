//! Keeps track of running dials, and of the callers that wait for them.

use super::command::Reply;
use crate::dht::Table;
use cluster_types::{Multiaddr, PeerId};
use libp2p::kad::QueryId;
use libp2p::swarm::ConnectionId;
use std::collections::{BTreeMap, BTreeSet};

/// A running search for the addresses of a peer.
pub(super) type Search = (Table, QueryId);

/// The running dials, by peer.
#[derive(Default)]
pub(super) struct Dials(BTreeMap<PeerId, Dial>);

#[derive(Default)]
struct Dial {
    waiting: Vec<Reply<Result<(), String>>>,
    under_way: BTreeSet<ConnectionId>,
    tried: BTreeSet<Multiaddr>,
    /// The running searches for addresses. `None`: no search was started yet.
    searches: Option<Vec<Search>>,
    /// Why the last dial failed.
    reason: String,
}

/// What to do after a dial has failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Nothing: another dial or a search is running, or all callers have got the error.
    Nothing,
    /// Ask other peers for more addresses.
    Search,
}

impl Dials {
    /// Adds a caller that waits for a connection to a peer.
    pub(super) fn wait(&mut self, peer: PeerId, reply: Reply<Result<(), String>>) {
        let dial = self.0.entry(peer).or_default();
        // Remove the callers that no longer wait.
        dial.waiting.retain(|waiting| !waiting.is_closed());
        dial.waiting.push(reply);
    }

    /// Whether a caller still waits for a peer.
    pub(super) fn is_awaited(&self, peer: &PeerId) -> bool {
        self.0.get(peer).is_some_and(|dial| dial.waiting.iter().any(|waiting| !waiting.is_closed()))
    }

    /// Notes that a dial to these addresses has started.
    pub(super) fn begin(&mut self, peer: PeerId, id: ConnectionId, tried: Vec<Multiaddr>) {
        let dial = self.0.entry(peer).or_default();
        dial.under_way.insert(id);
        dial.tried.extend(tried);
    }

    /// Notifies all callers that the peer is connected.
    pub(super) fn connected(&mut self, peer: &PeerId) {
        self.notify(peer, Ok(()));
    }

    /// Notes that a dial has failed. If no other dial or search is running, and other peers were asked already, all
    /// callers get the error.
    pub(super) fn failed(&mut self, peer: &PeerId, id: ConnectionId, reason: &str) -> Next {
        let Some(dial) = self.0.get_mut(peer) else { return Next::Nothing };
        dial.under_way.remove(&id);
        reason.clone_into(&mut dial.reason);
        match &dial.searches {
            _ if !dial.under_way.is_empty() => Next::Nothing,
            None => Next::Search,
            Some(searches) => {
                if searches.is_empty() {
                    self.report_reason(peer);
                }
                Next::Nothing
            }
        }
    }

    /// Notes that other peers are being asked for addresses.
    pub(super) fn searching(&mut self, peer: &PeerId, searches: Vec<Search>) {
        if let Some(dial) = self.0.get_mut(peer) {
            dial.searches = Some(searches);
        }
    }

    /// Returns the peers that are being searched for.
    pub(super) fn searched(&self) -> Vec<PeerId> {
        let searching = |dial: &Dial| dial.searches.as_ref().is_some_and(|searches| !searches.is_empty());
        self.0.iter().filter(|(_, dial)| searching(dial)).map(|(peer, _)| *peer).collect()
    }

    /// Returns those of the known addresses that were not tried yet.
    pub(super) fn untried(&self, peer: &PeerId, known: Vec<Multiaddr>) -> Vec<Multiaddr> {
        let tried = self.0.get(peer).map(|dial| &dial.tried);
        known.into_iter().filter(|address| tried.is_none_or(|tried| !tried.contains(address))).collect()
    }

    /// Notes that a search has ended. If it was the last one for its peer, and no dial is running, returns that peer.
    pub(super) fn search_ended(&mut self, search: Search) -> Option<PeerId> {
        let (peer, dial) = self.0.iter_mut().find(|(_, dial)| dial.searches.iter().flatten().any(|s| *s == search))?;
        let searches = dial.searches.as_mut()?;
        searches.retain(|other| *other != search);
        (searches.is_empty() && dial.under_way.is_empty()).then_some(*peer)
    }

    /// Gives all callers the error of the last dial, because nothing is left to try.
    pub(super) fn report_reason(&mut self, peer: &PeerId) {
        let reason = self.0.get(peer).map(|dial| dial.reason.clone()).unwrap_or_default();
        self.notify(peer, Err(reason));
    }

    fn notify(&mut self, peer: &PeerId, outcome: Result<(), String>) {
        for waiting in self.0.remove(peer).into_iter().flat_map(|dial| dial.waiting) {
            let _caller_is_gone = waiting.send(outcome.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tokio::sync::oneshot;

    #[test]
    fn all_callers_get_the_error_when_the_last_dial_and_search_fail() {
        let (mut dials, peer) = (Dials::default(), PeerId::random());
        let ids = [ConnectionId::new_unchecked(0), ConnectionId::new_unchecked(1)];
        let answers: Vec<_> = ids
            .iter()
            .map(|id| {
                let (reply, answer) = oneshot::channel();
                dials.wait(peer, reply);
                dials.begin(peer, *id, Vec::new());
                answer
            })
            .collect();

        assert_eq!(dials.failed(&peer, ids[0], "one"), Next::Nothing);
        assert_eq!(dials.failed(&peer, ids[1], "two"), Next::Search);
        dials.searching(&peer, Vec::new());
        assert_eq!(dials.failed(&peer, ids[1], "three"), Next::Nothing);

        for answer in answers {
            assert_eq!(answer.now_or_never(), Some(Ok(Err("three".to_owned()))));
        }
    }
}
