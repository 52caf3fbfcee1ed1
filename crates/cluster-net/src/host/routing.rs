//! Dials peers, and searches for the addresses of those that cannot be reached at the known ones.

use super::command::Reply;
use super::dials::Next;
use super::driver::Driver;
use super::lock;
use super::reach::through;
use crate::addresses::{Kind, Lasting, is_relayed};
use crate::dht::{self, Table};
use cluster_types::{Multiaddr, PeerId};
use libp2p::kad::{self, GetClosestPeersError, K_VALUE, QueryResult};
use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError, StreamProtocol};
use std::time::Instant;
use tokio::sync::oneshot;

/// How many relays are asked for a peer that is found nowhere else.
const RELAYS_TRIED_MAX: usize = 8;

impl Driver {
    /// Connects to a peer, at these addresses or at those that are known, and sends the result to `reply`.
    pub(super) fn connect(&mut self, peer: PeerId, addresses: Vec<Multiaddr>, reply: Reply<Result<(), String>>) {
        if self.swarm.is_connected(&peer) {
            let _caller_is_gone = reply.send(Ok(()));
            return;
        }
        self.dials.wait(peer, reply);
        self.dial(peer, addresses);
    }

    /// Connects to a peer in the background: no caller waits for the result.
    pub(super) fn connect_unasked(&mut self, peer: PeerId) {
        let (reply, _nobody_waits) = oneshot::channel();
        self.connect(peer, Vec::new(), reply);
    }

    fn dial(&mut self, peer: PeerId, addresses: Vec<Multiaddr>) {
        // A dial with its own addresses starts even if other dials to the peer are running, because those may have
        // worse addresses.
        let condition =
            if addresses.is_empty() { PeerCondition::DisconnectedAndNotDialing } else { PeerCondition::Disconnected };
        let mut tried = lock(&self.shared.book).addresses(&peer, Instant::now());
        tried.extend(addresses.iter().cloned());
        tracing::debug!(%peer, ?tried, ?addresses, "dialing");
        let options =
            DialOpts::peer_id(peer).addresses(addresses).extend_addresses_through_behaviour().condition(condition);
        let options = options.build();
        let id = options.connection_id();
        match self.swarm.dial(options) {
            Ok(()) => self.dials.begin(peer, id, tried),
            Err(DialError::DialPeerConditionFalse(_)) => {}
            Err(error) => self.dial_failed(peer, id, &error),
        }
    }

    pub(super) fn dial_failed(&mut self, peer: PeerId, id: ConnectionId, error: &DialError) {
        let reason = cluster_transport::dial_reason(error);
        tracing::debug!(%peer, reason, "cannot reach a peer");
        if let DialError::WrongPeerId { address, .. } | DialError::LocalPeerId { address } = error {
            lock(&self.shared.book).disprove(&peer, address);
        }
        if let DialError::LocalPeerId { address } = error {
            self.shared.duplicates.note_place(address);
        }
        if cluster_transport::is_stranger(error) {
            let is_ours = lock(&self.shared.book).is_seen(&peer) || self.dials.is_awaited(&peer);
            self.log_unknown_peer(&peer.to_string(), &reason, is_ours);
        }
        if self.dials.failed(&peer, id, &reason) == Next::Search {
            self.search(peer);
        }
    }

    /// Asks other peers for the addresses of a peer, and tries to reach it through those that relay. A peer that cannot
    /// be reached directly does not take part in the DHT of the internet, so nobody finds it there.
    fn search(&mut self, peer: PeerId) {
        let behaviour = self.swarm.behaviour_mut();
        let mut searches = Vec::new();
        for table in [Table::Lan, Table::Wan] {
            let dht = table_of(behaviour, table);
            if dht.kbuckets().next().is_some() {
                searches.push((table, dht.get_closest_peers(peer)));
            }
        }
        let nobody_to_ask = searches.is_empty();
        self.dials.searching(&peer, searches);
        let relayed = self.relayed_addresses().collect();
        let untried = self.dials.untried(&peer, relayed);
        if !untried.is_empty() {
            self.dial(peer, untried);
        } else if nobody_to_ask {
            self.dials.report_reason(&peer);
        }
    }

    /// Returns the addresses at which a peer can be reached if one of our neighbors relays for it.
    fn relayed_addresses(&self) -> impl Iterator<Item = Multiaddr> {
        let relays = self.standing.iter().filter(|(_, standing)| standing.relays && !is_relayed(&standing.address));
        relays.take(RELAYS_TRIED_MAX).map(|(relay, standing)| through(&standing.address, *relay))
    }

    pub(super) fn on_table(&mut self, table: Table, event: kad::Event) {
        let kad::Event::OutboundQueryProgressed { id, result: QueryResult::GetClosestPeers(result), step, .. } = event
        else {
            return self.dial_found();
        };
        let found = match result {
            Ok(found) => found.peers,
            Err(GetClosestPeersError::Timeout { peers, .. }) => peers,
        };
        {
            let (mut book, now) = (lock(&self.shared.book), Instant::now());
            for peer in found {
                for address in table.addresses(&peer.addrs) {
                    book.add(peer.peer_id, address, Lasting::Rumour, now);
                }
            }
        }
        self.dial_found();
        if step.last
            && let Some(peer) = self.dials.search_ended((table, id))
        {
            self.dials.report_reason(&peer);
        }
    }

    /// Dials the peers that are being searched for, as soon as new addresses of them are known.
    fn dial_found(&mut self) {
        for peer in self.dials.searched() {
            let known = lock(&self.shared.book).addresses(&peer, Instant::now());
            let untried = self.dials.untried(&peer, known);
            if !untried.is_empty() {
                self.dial(peer, untried);
            }
        }
    }

    /// Adds a peer to the DHTs that it takes part in, and removes it from the others.
    pub(super) fn note_in_tables(&mut self, peer: PeerId, protocols: &[StreamProtocol], addresses: &[Multiaddr]) {
        // As go: the local table contains peers that are connected through an address of the local network.
        let near = self.standing.get(&peer).is_some_and(|standing| standing.kind != Kind::Public);
        let (me, few) = (self.shared.me, self.standing.len() <= K_VALUE.get());
        for (table, fits) in [(Table::Lan, near), (Table::Wan, true)] {
            let dht = table_of(self.swarm.behaviour_mut(), table);
            if !protocols.contains(&table.protocol()) {
                dht.remove_peer(&peer);
                // The reference finds a peer behind a router by asking whoever relays for it, but our table only
                // returns peers that are in it. A few of them do no harm there. With many, each search would try to ask
                // all.
                if table == Table::Wan && few {
                    for address in addresses.iter().filter(|address| is_relayed_by(address, me)) {
                        dht.add_address(&peer, address.clone());
                    }
                }
                continue;
            }
            for address in table.addresses(addresses).into_iter().filter(|_| fits) {
                dht.add_address(&peer, address);
            }
        }
    }
}

fn is_relayed_by(address: &Multiaddr, relay: PeerId) -> bool {
    is_relayed(address) && address.iter().any(|part| part == Protocol::P2p(relay))
}

fn table_of(behaviour: &mut crate::behaviour::Behaviour, table: Table) -> &mut dht::Behaviour {
    match table {
        Table::Lan => &mut behaviour.lan,
        Table::Wan => &mut behaviour.wan,
    }
}
