//! The part of the driver that uses the DHTs.

use super::announce::SERVERS;
use super::dht::{self, Questions, Table};
use super::driver::Driver;
use super::watched::Watched;
use super::{Purpose, Search, lock};
use cluster_types::{Cid, Multiaddr, PeerId};
use libp2p::kad::{self, GetClosestPeersError, GetProvidersOk, GetRecordOk, PeerInfo, QueryId, QueryResult, RecordKey};
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError};
use tokio::sync::{mpsc, oneshot};

/// Returns the key of a block in the DHT. As in Kubo: it does not depend on the codec of the CID.
fn key(cid: &Cid) -> RecordKey {
    RecordKey::new(&cid.hash().to_bytes())
}

impl Driver {
    fn watched(&mut self, table: Table) -> Option<&mut Watched> {
        match table {
            Table::Wan => self.swarm.behaviour_mut().dht.as_mut(),
            Table::Lan => self.swarm.behaviour_mut().lan_dht.as_mut(),
        }
    }

    pub(super) fn table(&mut self, table: Table) -> Option<&mut dht::Behaviour> {
        self.watched(table).map(|watched| &mut watched.dht)
    }

    /// Lets other peers look up the addresses of a connected one.
    pub(super) fn note_connected(&mut self, table: Table, peer: PeerId, addresses: Vec<Multiaddr>) {
        if let Some(watched) = self.watched(table).filter(|_| !addresses.is_empty()) {
            watched.connected.insert(peer, addresses);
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
        self.report_tables();
    }

    /// Reports whether the node is in a DHT, and in which it can announce. Without an address, that would lead nowhere.
    pub(super) fn report_tables(&mut self) {
        let joined = Table::BOTH.map(|table| self.is_in_table(table));
        let (has_joined, has_address) = (joined.contains(&true), !lock(&self.shared.announced).is_empty());
        self.shared.known.send_if_modified(|known| std::mem::replace(known, has_joined) != has_joined);
        let usable = joined.map(|is_joined| is_joined && has_address);
        self.shared.announces_in.send_if_modified(|tables| std::mem::replace(tables, usable) != usable);
    }

    /// Handles a peer that cannot be reached at its known addresses. The library would keep it in its tables, and give it
    /// to others. If it has announced a wanted block, it may have other addresses by now.
    pub(super) fn on_unreachable(&mut self, peer: PeerId, id: ConnectionId) {
        if self.swarm.is_connected(&peer) {
            return;
        }
        Table::BOTH.into_iter().for_each(|table| self.note_in_table(table, peer, &[]));
        if let Some(table) = self.holder_dials.remove(&id) {
            self.look_up_holder(table, peer);
        }
    }

    fn look_up_holder(&mut self, table: Table, holder: PeerId) {
        if self.questions(table).may_route(&holder)
            && let Some(id) = self.table(table).map(|dht| dht.get_closest_peers(holder))
        {
            self.questions(table).routes.insert(id, holder);
        }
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

    /// Looks up the closest servers of a key.
    pub(super) fn closest(
        &mut self,
        table: Table,
        key: Vec<u8>,
        reply: oneshot::Sender<Result<Vec<PeerInfo>, String>>,
    ) {
        if let Some(id) = self.table(table).map(|dht| dht.get_closest_peers(key)) {
            self.questions(table).lookups.insert(id, reply);
        }
    }

    /// A lookup finds few servers if the network is small, but also if most cannot be reached at the moment.
    fn checked(&mut self, table: Table, result: &kad::GetClosestPeersResult) -> Result<Vec<PeerInfo>, String> {
        let found = &result.as_ref().map_err(|_| "a lookup has timed out")?.peers;
        let known: usize = self.table(table).map_or(0, |dht| dht.kbuckets().map(|bucket| bucket.num_entries()).sum());
        if found.len() < SERVERS.min(known.div_ceil(2).max(1)) {
            return Err(format!("only {} servers have answered a lookup", found.len()));
        }
        Ok(found.clone())
    }

    /// Stores a value in each DHT. The reply is about the first, which is the slower one.
    pub(super) fn put(&mut self, record: &kad::Record, reply: oneshot::Sender<Result<(), String>>) {
        let mut reply = Some(reply);
        for table in self.joined() {
            if let Some(id) = self.table(table).and_then(|dht| dht.put_record(record.clone(), kad::Quorum::One).ok())
                && let Some(reply) = reply.take()
            {
                self.questions(table).puts.insert(id, reply);
            }
        }
        if let Some(reply) = reply {
            let _caller_is_gone = reply.send(Err("no DHT peers are known".into()));
        }
    }

    pub(super) fn on_table(&mut self, table: Table, event: kad::Event) {
        let kad::Event::OutboundQueryProgressed { id, result, step, stats } = event else { return };
        self.is_unanswered |=
            table == Table::Wan && step.last && stats.num_successes() == 0 && stats.num_failures() > 0;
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
                if let Some(reply) = self.questions(table).lookups.remove(&id) {
                    let _caller_is_gone = reply.send(self.checked(table, &result));
                }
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
                if let Some(reply) = self.questions(table).puts.remove(&id) {
                    let _caller_is_gone = reply.send(result.map(drop).map_err(|error| error.to_string()));
                }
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
            self.dial_holder(table, holder, Vec::new());
        }
        if enough {
            self.finish(table, id);
        }
    }

    /// Connects to a peer that has a wanted block. If that fails, it is looked up in this DHT.
    pub(super) fn dial_holder(&mut self, table: Table, holder: PeerId, addresses: Vec<Multiaddr>) {
        match self.dial(holder, addresses) {
            Ok(id) => drop(self.holder_dials.insert(id, table)),
            Err(DialError::NoAddresses) => self.look_up_holder(table, holder),
            Err(_) => {}
        }
    }

    fn finish(&mut self, table: Table, id: QueryId) {
        if let Some(mut question) = self.table(table).and_then(|dht| dht.query_mut(&id)) {
            question.finish();
        }
    }

    fn dial(&mut self, peer: PeerId, addresses: Vec<Multiaddr>) -> Result<ConnectionId, DialError> {
        let options = DialOpts::peer_id(peer)
            .addresses(addresses)
            .extend_addresses_through_behaviour()
            .condition(PeerCondition::DisconnectedAndNotDialing)
            .build();
        let id = options.connection_id();
        self.swarm.dial(options).map(|()| id)
    }
}
