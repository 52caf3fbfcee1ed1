//! The part of the driver that uses the DHTs.

use super::dht::{self, Questions, Table};
use super::driver::Driver;
use super::{Purpose, Search};
use cluster_types::{Cid, Multiaddr, PeerId};
use libp2p::kad::{self, GetClosestPeersError, GetProvidersOk, GetRecordOk, QueryId, QueryResult, RecordKey};
use libp2p::swarm::DialError;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use tokio::sync::{mpsc, oneshot};

/// Returns the key of a block in the DHT. As in Kubo: it does not depend on the codec of the CID.
fn key(cid: &Cid) -> RecordKey {
    RecordKey::new(&cid.hash().to_bytes())
}

impl Driver {
    pub(super) fn table(&mut self, table: Table) -> Option<&mut dht::Behaviour> {
        match table {
            Table::Wan => self.swarm.behaviour_mut().dht.as_mut(),
            Table::Lan => self.swarm.behaviour_mut().lan_dht.as_mut().map(|lan| &mut lan.dht),
        }
    }

    fn questions(&mut self, table: Table) -> &mut Questions {
        &mut self.questions[table as usize]
    }

    /// Whether the node knows any peers of this DHT.
    pub(super) fn is_in_table(&mut self, table: Table) -> bool {
        self.table(table).is_some_and(|table| table.kbuckets().next().is_some())
    }

    /// The DHTs of which the node knows peers.
    fn joined(&mut self) -> Vec<Table> {
        Table::BOTH.into_iter().filter(|table| self.is_in_table(*table)).collect()
    }

    /// Adds a peer that answers queries at these addresses. Without addresses, the peer is removed.
    pub(super) fn note_in_table(&mut self, table: Table, peer: PeerId, addresses: &[Multiaddr]) {
        let was_in_table = self.is_in_table(table);
        let Some(dht) = self.table(table) else { return };
        if addresses.is_empty() {
            dht.remove_peer(&peer);
        }
        for address in addresses {
            dht.add_address(&peer, address.clone());
        }
        if self.is_in_table(table) && !was_in_table {
            let _somebody_is_known = self.table(table).map(kad::Behaviour::bootstrap);
        }
        let has_joined = !self.joined().is_empty();
        self.shared.known.send_if_modified(|known| std::mem::replace(known, has_joined) != has_joined);
    }

    /// Searches for peers that have a block, and connects to them as they are found.
    pub(super) fn find(&mut self, cid: Cid, purpose: Purpose) {
        let key = key(&cid);
        for table in self.joined() {
            if self.questions(table).may_find(&key, purpose)
                && let Some(id) = self.table(table).map(|dht| dht.get_providers(key.clone()))
            {
                self.questions(table).find(id, key.clone(), purpose);
            }
        }
    }

    /// Starts a search, and sends its results as they are found.
    pub(super) fn search(&mut self, search: &Search, found: &mpsc::Sender<Vec<u8>>) {
        let start = |dht: &mut dht::Behaviour| match search {
            Search::Values(key) => dht.get_record(RecordKey::new(key)),
            Search::Providers(cid) => dht.get_providers(key(cid)),
            Search::Addresses(peer) => dht.get_closest_peers(*peer),
        };
        for table in self.joined() {
            if self.questions(table).searches.len() < dht::SEARCHES_AT_ONCE
                && let Some(id) = self.table(table).map(start)
            {
                self.questions(table).searches.insert(id, found.clone());
            }
        }
    }

    /// Announces in each DHT that this node has a block.
    pub(super) fn provide(&mut self, cid: Cid, reply: oneshot::Sender<Result<(), String>>) {
        self.announce(|dht| dht.start_providing(key(&cid)).ok(), reply);
    }

    /// Stores a value in each DHT.
    pub(super) fn put(&mut self, record: &kad::Record, reply: oneshot::Sender<Result<(), String>>) {
        self.announce(|dht| dht.put_record(record.clone(), kad::Quorum::One).ok(), reply);
    }

    /// Starts a query in each DHT. The reply is about the first, which is the slower one.
    fn announce(
        &mut self,
        start: impl Fn(&mut dht::Behaviour) -> Option<QueryId>,
        reply: oneshot::Sender<Result<(), String>>,
    ) {
        let mut reply = Some(reply);
        for table in self.joined() {
            if let Some(id) = self.table(table).and_then(&start)
                && let Some(reply) = reply.take()
            {
                self.questions(table).provides.insert(id, reply);
            }
        }
        if let Some(reply) = reply {
            let _caller_is_gone = reply.send(Err("no DHT peers are known".into()));
        }
    }

    fn announced(&mut self, table: Table, id: QueryId, outcome: Result<(), String>) {
        if let Some(reply) = self.questions(table).provides.remove(&id) {
            let _caller_is_gone = reply.send(outcome);
        }
    }

    pub(super) fn on_table(&mut self, table: Table, event: kad::Event) {
        let kad::Event::OutboundQueryProgressed { id, result, step, .. } = event else { return };
        match result {
            QueryResult::GetProviders(result) => {
                if let Ok(GetProvidersOk::FoundProviders { providers, .. }) = result {
                    providers.iter().for_each(|peer| self.pass_on(table, id, peer.to_bytes()));
                    self.found(table, id, providers);
                }
                if step.last {
                    self.questions(table).find_ended(id);
                }
            }
            QueryResult::GetRecord(Ok(GetRecordOk::FoundRecord(found))) => self.pass_on(table, id, found.record.value),
            QueryResult::GetClosestPeers(result) => {
                let kad::GetClosestPeersOk { key, peers } = match result {
                    Ok(found) => found,
                    Err(GetClosestPeersError::Timeout { key, peers }) => kad::GetClosestPeersOk { key, peers },
                };
                let is_holder = self.questions(table).routes.remove(&id).is_some();
                for found in peers.into_iter().filter(|found| found.peer_id.to_bytes() == key) {
                    found.addrs.iter().for_each(|address| self.pass_on(table, id, address.to_vec()));
                    if is_holder {
                        let _unreachable = self.dial(found.peer_id, found.addrs);
                    }
                }
            }
            QueryResult::PutRecord(result) => {
                self.announced(table, id, result.map(drop).map_err(|error| error.to_string()))
            }
            QueryResult::StartProviding(result) => {
                let (key, outcome) = match result {
                    Ok(told) => (told.key, Ok(())),
                    Err(error) => (error.key().clone(), Err(error.to_string())),
                };
                // The record is not kept: `provide.rs` announces the roots of this node again in its own rounds.
                if let Some(dht) = self.table(table) {
                    dht.stop_providing(&key);
                }
                self.announced(table, id, outcome);
            }
            _ => {}
        }
        if step.last {
            self.questions(table).searches.remove(&id);
        }
    }

    /// Passes on a result of a search. The search ends if its caller is gone, or has enough results that wait.
    fn pass_on(&mut self, table: Table, id: QueryId, result: Vec<u8>) {
        if self.questions(table).searches.get(&id).is_some_and(|found| found.try_send(result).is_err()) {
            self.finish(table, id);
        }
    }

    /// Handles peers that announce that they have a block: connects to them, after which they are asked for it.
    fn found(&mut self, table: Table, id: QueryId, holders: impl IntoIterator<Item = PeerId>) {
        let me = *self.swarm.local_peer_id();
        let (new, enough) = self.questions(table).found(id, holders.into_iter().filter(|holder| *holder != me));
        for holder in new {
            // The running query still knows their addresses.
            if let Err(DialError::NoAddresses) = self.dial(holder, Vec::new())
                && self.questions(table).may_route(&holder)
                && let Some(id) = self.table(table).map(|dht| dht.get_closest_peers(holder))
            {
                self.questions(table).routes.insert(id, holder);
            }
        }
        if enough {
            self.finish(table, id);
        }
    }

    fn finish(&mut self, table: Table, id: QueryId) {
        if let Some(mut question) = self.table(table).and_then(|dht| dht.query_mut(&id)) {
            question.finish();
        }
    }

    fn dial(&mut self, peer: PeerId, addresses: Vec<Multiaddr>) -> Result<(), DialError> {
        let options = DialOpts::peer_id(peer)
            .addresses(addresses)
            .extend_addresses_through_behaviour()
            .condition(PeerCondition::DisconnectedAndNotDialing);
        self.swarm.dial(options.build())
    }
}
