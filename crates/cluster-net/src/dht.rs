//! Two DHTs (tables of peers and their addresses), as in the reference: one for the local network, one for the
//! internet.
//!
//! Peers use them to find peers whose addresses they do not know. Nothing else is stored in them. The reference also
//! announces its blocks there, but nobody ever searches for them.

use crate::addresses::{Kind, is_relayed, kind};
use libp2p::kad::store::{MemoryStore, MemoryStoreConfig};
use libp2p::kad::{self, BucketInserts, Caching, Config, Mode, StoreInserts};
use libp2p::swarm::StreamProtocol;
use libp2p::{Multiaddr, PeerId};
use std::num::NonZeroUsize;
use std::time::Duration;

/// The largest message in bytes, as in the reference. The library's default of 16 KiB is too small for the answers of
/// the reference.
const MESSAGE_MAX: usize = 4 << 20;

/// How many peers are asked at the same time, as in the reference.
const ASKED_AT_A_TIME: NonZeroUsize = NonZeroUsize::new(10).expect("ten is not zero");

/// How long a search can take. The callers that need its result give up earlier.
const SEARCH_MAX: Duration = Duration::from_secs(30);

/// The behaviour for one DHT.
pub(crate) type Behaviour = kad::Behaviour<MemoryStore>;

/// One of the two DHTs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Table {
    /// The local network.
    Lan,
    /// The internet.
    Wan,
}

impl Table {
    /// Returns its protocol. It is the same as in the public IPFS network; the secret keeps the networks apart.
    pub(crate) fn protocol(self) -> StreamProtocol {
        match self {
            Self::Lan => StreamProtocol::new("/ipfs/lan/kad/1.0.0"),
            Self::Wan => StreamProtocol::new("/ipfs/kad/1.0.0"),
        }
    }

    /// Returns those addresses of a peer that belong in this table.
    pub(crate) fn addresses(self, all: &[Multiaddr]) -> Vec<Multiaddr> {
        let direct = || all.iter().filter(|address| !is_relayed(address)).cloned();
        match self {
            Self::Wan => direct().filter(|address| kind(address) == Kind::Public).collect(),
            Self::Lan => {
                let (near, here): (Vec<_>, Vec<_>) = direct().partition(|address| kind(address) != Kind::Loopback);
                // A loopback address leads every other machine to itself. But if a peer has no other address, it runs
                // on this machine.
                if near.is_empty() { here } else { near }
            }
        }
    }
}

/// Returns the behaviour for a table. We answer searches on the local network at once, and on the internet as soon as
/// we know that we can be reached.
pub(crate) fn behaviour(me: PeerId, table: Table) -> Behaviour {
    let mut config = Config::new(table.protocol());
    config
        .set_query_timeout(SEARCH_MAX)
        .set_parallelism(ASKED_AT_A_TIME)
        .set_max_packet_size(MESSAGE_MAX)
        .set_kbucket_inserts(BucketInserts::Manual)
        .set_record_filtering(StoreInserts::FilterBoth)
        .set_caching(Caching::Disabled)
        .set_publication_interval(None)
        .set_replication_interval(None)
        .set_provider_publication_interval(None);
    let nothing = MemoryStoreConfig { max_records: 0, max_provided_keys: 0, ..MemoryStoreConfig::default() };
    let mut behaviour = kad::Behaviour::with_config(me, MemoryStore::with_config(me, nothing), config);
    behaviour.set_mode(Some(match table {
        Table::Lan => Mode::Server,
        Table::Wan => Mode::Client,
    }));
    behaviour
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> Vec<Multiaddr> {
        texts.iter().map(|text| text.parse().expect(text)).collect()
    }

    #[test]
    fn each_table_holds_what_its_peers_can_reach() {
        let relay = format!("/ip4/1.2.3.4/tcp/1/p2p/{}/p2p-circuit", PeerId::random());
        let all = addresses(&["/ip4/127.0.0.1/tcp/1", "/ip4/10.0.0.1/tcp/1", "/ip4/1.2.3.4/tcp/1", &relay]);

        assert_eq!(Table::Lan.addresses(&all), all[1..3]);
        assert_eq!(Table::Wan.addresses(&all), all[2..3]);
        assert_eq!(Table::Lan.addresses(&all[..1]), all[..1]);
        assert_eq!(Table::Wan.addresses(&all[..2]), []);
    }
}
