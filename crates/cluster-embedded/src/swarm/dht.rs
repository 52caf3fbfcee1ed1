//! The DHT: a table, distributed over many peers, of who has which content. The node searches it for peers that have a
//! block when no connected peer sends it, and announces its own pinned roots there.
//!
//! As in Kubo, there are two tables with different protocols: that of the public network, and that of local networks.
//! Every node sends queries. By default, only nodes that can be reached from everywhere answer those of the first.

use super::Purpose;
use super::config::Dht;
use super::gate::is_supported;
use super::records::{RECORD_FOR, Records};
use cluster_transport::{is_named, is_relayed, kind, split};
use libp2p::kad::{self, BucketInserts, Caching, Config, Mode, PeerInfo, QueryId};
use libp2p::swarm::StreamProtocol;
use libp2p::{Multiaddr, PeerId};
use std::collections::{BTreeSet, HashMap};
use std::num::NonZeroUsize;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// One of the two DHTs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Table {
    /// The public network. Private networks can use its protocol too.
    Wan,
    /// A local network. A Kubo without a public address answers only here.
    Lan,
}

impl Table {
    pub(super) const BOTH: [Self; 2] = [Self::Wan, Self::Lan];

    pub(super) fn protocol(self) -> StreamProtocol {
        StreamProtocol::new(match self {
            Self::Wan => "/ipfs/kad/1.0.0",
            Self::Lan => "/ipfs/lan/kad/1.0.0",
        })
    }
}

/// How many peers a query asks at a time. As in Kubo.
const ASKED_AT_A_TIME: NonZeroUsize = NonZeroUsize::new(10).expect("ten is not zero");

/// The largest message in bytes. The library's default of 16 KiB is too small for Kubo's answers.
pub(super) const MESSAGE_MAX: usize = 1 << 20;

/// The timeout of a query.
const QUERY_MAX: Duration = Duration::from_secs(60);

/// How many blocks are searched for at a time, and how many of them for readers, who may ask for many that nobody has.
/// Further searches are not started; callers that still wait ask again.
const FINDS_AT_ONCE: usize = 16;
const FINDS_OF_READERS: usize = 8;

/// How many searches for values, providers or addresses run at a time. Further ones find nothing.
pub(super) const SEARCHES_AT_ONCE: usize = 32;

/// The most peers that are dialed for one block.
const HOLDERS_MAX: usize = 10;

/// The most addresses that are stored for one peer.
const ADDRESSES_MAX: usize = 16;

pub(super) type Behaviour = kad::Behaviour<Records>;

/// Creates the DHT part of the swarm.
pub(super) fn behaviour(me: PeerId, table: Table) -> Behaviour {
    let mut config = Config::new(table.protocol());
    config
        .set_query_timeout(QUERY_MAX)
        .set_max_packet_size(MESSAGE_MAX)
        .set_parallelism(ASKED_AT_A_TIME)
        .set_provider_record_ttl(Some(RECORD_FOR))
        .set_kbucket_inserts(BucketInserts::Manual)
        .set_caching(Caching::Disabled)
        // `announce` sends the records of this node.
        .set_publication_interval(None)
        .set_replication_interval(None)
        .set_provider_publication_interval(None);
    let mut dht = kad::Behaviour::with_config(me, Records::new(), config);
    // Otherwise the library chooses the mode.
    dht.set_mode(Some(Mode::Client));
    dht
}

/// Returns whether the node answers queries (server), or only sends them (client).
pub(super) fn mode(wanted: Dht, is_reachable: bool) -> Mode {
    match wanted {
        Dht::Server => Mode::Server,
        Dht::Auto if is_reachable => Mode::Server,
        Dht::Auto | Dht::Client | Dht::Off => Mode::Client,
    }
}

/// Returns the mode in the DHT of local networks. A node in the public network does not answer there: it would give
/// private addresses to strangers.
pub(super) fn lan_mode(wanted: Dht, is_public: bool) -> Mode {
    if matches!(wanted, Dht::Auto | Dht::Server) && !is_public { Mode::Server } else { Mode::Client }
}

/// Returns the addresses where a peer can be reached: the one that was dialed, and those that the peer announces.
/// Addresses that are more local than the connection are left out, such as a private address of a peer in the public
/// network: they would lead other peers into their own network.
pub(super) fn to_note(told: &[Multiaddr], connected_at: &Multiaddr, dialed: bool) -> Vec<Multiaddr> {
    let near = kind(connected_at);
    let at = split(connected_at).0;
    let fits = |address: &&Multiaddr| !is_relayed(address) && is_supported(address) && kind(address) >= near;
    // A DNS name is left out, because it may refer to a more local address. A peer that has dialed this node has
    // usually done so from the port at which it listens, so that address counts if the peer announces it.
    let others = told.iter().filter(|address| !(is_named(address) || dialed && **address == at));
    dialed.then_some(&at).into_iter().chain(others).filter(fits).take(ADDRESSES_MAX).cloned().collect()
}

/// The running queries of one table.
#[derive(Default)]
pub(super) struct Questions {
    finds: HashMap<QueryId, Find>,
    /// Peers that have a block and whose addresses are searched for.
    pub(super) routes: HashMap<QueryId, PeerId>,
    /// Values that are being stored, with their callers.
    pub(super) puts: HashMap<QueryId, oneshot::Sender<Result<(), String>>>,
    /// Lookups for announcements, with their callers.
    pub(super) lookups: HashMap<QueryId, oneshot::Sender<Result<Vec<PeerInfo>, String>>>,
    /// Searches for others in this node, with the receivers of their results.
    pub(super) searches: HashMap<QueryId, mpsc::Sender<Vec<u8>>>,
}

struct Find {
    key: kad::RecordKey,
    purpose: Purpose,
    holders: BTreeSet<PeerId>,
}

impl Questions {
    /// Whether a search for this block can be started. A block is not searched for twice at the same time, and the
    /// number of searches is limited.
    pub(super) fn may_find(&self, key: &kad::RecordKey, purpose: Purpose) -> bool {
        let of_readers = self.finds.values().filter(|find| find.purpose == Purpose::Read).count();
        self.finds.len() < FINDS_AT_ONCE
            && (purpose == Purpose::Pin || of_readers < FINDS_OF_READERS)
            && self.finds.values().all(|find| find.key != *key)
    }

    pub(super) fn find(&mut self, id: QueryId, key: kad::RecordKey, purpose: Purpose) {
        self.finds.insert(id, Find { key, purpose, holders: BTreeSet::new() });
    }

    /// Handles peers that a search has found. Returns those that are new, up to the limit, and whether there are
    /// enough.
    pub(super) fn found(&mut self, id: QueryId, holders: impl IntoIterator<Item = PeerId>) -> (Vec<PeerId>, bool) {
        let Some(find) = self.finds.get_mut(&id) else { return (Vec::new(), false) };
        let mut new = Vec::new();
        for holder in holders {
            if find.holders.len() < HOLDERS_MAX && find.holders.insert(holder) {
                new.push(holder);
            }
        }
        (new, find.holders.len() >= HOLDERS_MAX)
    }

    pub(super) fn find_ended(&mut self, id: QueryId) {
        self.finds.remove(&id);
    }

    /// Whether a search for the addresses of this peer can be started.
    pub(super) fn may_route(&self, peer: &PeerId) -> bool {
        self.routes.len() < FINDS_AT_ONCE && self.routes.values().all(|other| other != peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> Vec<Multiaddr> {
        texts.iter().map(|text| text.parse().expect(text)).collect()
    }

    #[test]
    fn by_default_only_a_publicly_reachable_node_is_a_server() {
        assert_eq!((mode(Dht::Auto, false), mode(Dht::Auto, true)), (Mode::Client, Mode::Server));
        assert_eq!((mode(Dht::Server, false), mode(Dht::Client, true)), (Mode::Server, Mode::Client));
        assert_eq!((lan_mode(Dht::Auto, false), lan_mode(Dht::Server, true)), (Mode::Server, Mode::Client));
    }

    #[test]
    fn addresses_more_local_than_the_connection_are_ignored() {
        let told = addresses(&[
            "/ip4/127.0.0.1/tcp/1",
            "/ip4/10.0.0.1/tcp/1",
            "/ip4/1.2.3.4/tcp/1",
            "/ip4/1.2.3.4/udp/1/quic-v1/webtransport",
        ]);
        let noted = |at: &str| to_note(&told, &at.parse().expect(at), false);
        assert_eq!(noted("/ip4/5.6.7.8/tcp/9"), told[2..3]);
        assert_eq!(noted("/ip4/10.0.0.9/tcp/9"), told[1..3]);
        assert_eq!(noted("/ip4/127.0.0.1/tcp/9"), told[..3]);

        // Behind a router, the peer may not know the address where it was dialed.
        let dialed = addresses(&["/ip4/5.6.7.8/tcp/9"]);
        let named = dialed[0].clone().with_p2p(PeerId::random()).expect("unnamed");
        assert_eq!(to_note(&told, &named, true), [&dialed[..], &told[2..3]].concat());
        assert_eq!(to_note(&told, &told[2], true), told[2..3]);
    }

    #[test]
    fn a_peer_that_dials_from_its_listening_port_is_noted_at_that_address() {
        let told = addresses(&["/ip4/10.0.0.1/udp/4001/quic-v1"]);
        assert_eq!(to_note(&told, &told[0], false), told);
    }
}
