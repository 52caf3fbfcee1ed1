//! What names and users ask of the host: searches and announcements in the DHT, its connections, its figures.

use super::{Command, Host, lock};
use cluster_component::errors::NetError;
use cluster_component::ipfs_node::{Connection, Traffic};
use cluster_types::explain::Announcement;
use cluster_types::{Cid, PeerId};
use tokio::sync::mpsc;

/// The most results of a search that wait to be read. With the largest messages, they take 32 MiB.
const WAITING_MAX: usize = 32;

/// What the DHT is searched for.
#[derive(Debug)]
pub(crate) enum Search {
    /// The values of a key. They are not verified.
    Values(Vec<u8>),
    /// The peers that have announced a block, each as the bytes of its ID.
    Providers(Cid),
    /// The addresses of a peer, each as bytes.
    Addresses(PeerId),
}

impl Host {
    /// Searches the DHT. The channel closes at the end of the search.
    pub(crate) async fn search(&self, search: Search) -> mpsc::Receiver<Vec<u8>> {
        let (found, results) = mpsc::channel(WAITING_MAX);
        let _stopped = self.orders.0.send(Command::Search { search, found }).await;
        results
    }

    /// Stores a value in the DHT.
    pub(crate) async fn put(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), NetError> {
        self.orders.ask(|reply| Command::Put { key, value, reply }).await?.map_err(NetError::Closed)
    }

    /// Announces a block in the DHT now.
    pub(crate) async fn provide(&self, cid: Cid) -> Result<(), NetError> {
        self.announcer.announce_now(cid).await.map_err(NetError::Closed)
    }

    /// When a pinned root was announced.
    pub(crate) async fn announcement(&self, root: Cid) -> Result<Announcement, String> {
        if self.config.announces() { self.announcer.announcement(root).await } else { Ok(Announcement::default()) }
    }

    /// Whether announcing is late. A node without bootstrap peers need not be in any DHT.
    pub(crate) async fn announces_late(&self) -> Result<bool, String> {
        let is_expected = self.config.announces() && (!self.config.bootstrap.is_empty() || self.has_joined());
        Ok(is_expected && self.announcer.is_late(self.config.reprovide_interval.get()).await?)
    }

    /// Waits until the node knows peers of the DHT.
    pub(crate) async fn joined(&self) {
        let _the_sender_is_ours = self.shared.known.subscribe().wait_for(|known| *known).await.is_ok();
    }

    pub(crate) fn has_joined(&self) -> bool {
        *self.shared.known.borrow()
    }

    pub(crate) async fn connections(&self) -> Result<Vec<Connection>, NetError> {
        self.orders.ask(|reply| Command::Connections { reply }).await
    }

    /// Returns whether the peer was connected.
    pub(crate) async fn disconnect(&self, peer: PeerId) -> Result<bool, NetError> {
        self.orders.ask(|reply| Command::Disconnect { peer, reply }).await
    }

    pub(crate) fn traffic(&self) -> Traffic {
        let totals = self.shared.meter.totals().into_iter();
        Traffic {
            bytes: totals.map(|(protocol, totals)| (protocol, (totals.received, totals.sent))).collect(),
            blocks: *lock(&self.shared.exchanged),
            wanted: self.bitswap.wanted().into_iter().map(Cid).collect(),
            partners: lock(&self.shared.speakers).iter().copied().collect(),
        }
    }
}
