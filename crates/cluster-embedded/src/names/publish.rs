//! Publishes the IPNS names of this node's keys, and renews their records.
//!
//! The latest record of each name is a row of [`Table::BlockMeta`]. It stays when its key is removed, so that the
//! sequence numbers go on if the key is imported again.

use super::{Record, dht_key};
use crate::node::Node;
use crate::store::BlockError;
use crate::swarm::Host;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{ExportedKey, NameSearch, Publication};
use cluster_component::ports::sleep;
use cluster_types::store::Table;
use cluster_types::{PeerId, Timestamp};
use libp2p_identity::Keypair;
use std::sync::Arc;
use std::time::Duration;

/// How often records are stored in the DHT again, whose peers come and go, and for how long they are valid then. As in
/// Kubo.
const RENEW_EVERY: Duration = Duration::from_secs(4 * 3_600);
const RENEWED_FOR: Duration = Duration::from_secs(48 * 3_600);

/// The wait after a record could not be stored.
const RETRY_AFTER: Duration = Duration::from_secs(300);

fn row_key(name: PeerId) -> Vec<u8> {
    [b"name/", &name.to_bytes()[..]].concat()
}

impl Node {
    pub(crate) async fn publish(self: &Arc<Self>, publication: Publication) -> Result<PeerId, ConnectorError> {
        let Publication { key, path, lifetime, ttl, sequence, with_version_1 } = publication;
        let key = self.blocking(move |node| node.own.keys.find(&key)).await?;
        let name = key.public().to_peer_id();
        // The key may have published from another node before.
        let elsewhere =
            if self.published(name)?.is_none() { self.search(name, NameSearch::default()).await } else { Vec::new() };
        let elsewhere = elsewhere.into_iter().max_by_key(Record::rank);
        let sign = move |node: &Node| {
            node.replace_record(&key, |last| {
                let last = last.or(elsewhere);
                let sequence = match (sequence, &last) {
                    (Some(wanted), Some(last)) if wanted <= last.sequence => {
                        return Err(format!(
                            "the sequence number must be greater than the current one, {}",
                            last.sequence
                        ));
                    }
                    (Some(wanted), _) => wanted,
                    (None, last) => last.as_ref().map_or(0, |last| last.sequence.saturating_add(1)),
                };
                let expires = node.clock.now().wall.saturating_add(lifetime);
                Record::sign(&key, &path, sequence, expires, ttl, with_version_1).map(Some)
            })
        };
        for record in self.blocking(sign).await?.iter() {
            self.spread(name, &record.bytes).await?;
        }
        Ok(name)
    }

    pub(crate) async fn restore_key(self: &Arc<Self>, saved: ExportedKey) -> Result<String, ConnectorError> {
        let ExportedKey { name: wanted, key, record, .. } = saved;
        let (label, key) = self.blocking(move |node| node.own.keys.restore(&wanted, key)).await?;
        let Some((_, record)) = record else { return Ok(label) };
        let name = key.public().to_peer_id();
        let invalid = |why| ConnectorError::Invalid(format!("the record of {name} is invalid: {why}"));
        let saved = Record::verify(name, record, Timestamp::ZERO).map_err(invalid)?;
        // The name can have changed after the export.
        let elsewhere = self.search(name, NameSearch::default()).await;
        self.renew(key, [vec![saved], elsewhere].concat()).await?;
        Ok(label)
    }

    /// Stores a record in the DHT, if the node knows any of its peers.
    pub(crate) async fn spread(&self, name: PeerId, record: &[u8]) -> Result<(), ConnectorError> {
        let Some(host) = self.sources.outside.as_ref().filter(|host| host.has_joined()) else { return Ok(()) };
        let failed = |error| {
            ConnectorError::Unavailable(format!("the record of {name} is stored here, but not in the DHT: {error}"))
        };
        host.put(dht_key(name), record.to_vec()).await.map_err(failed)
    }

    /// The latest record that this node has signed for a name. It can have expired.
    pub(super) fn published(&self, name: PeerId) -> Result<Option<Record>, BlockError> {
        let row = self.own.datastore.get(Table::BlockMeta, &row_key(name))?;
        Ok(row.and_then(|bytes| Record::verify(name, bytes, Timestamp::ZERO).ok()))
    }

    /// Stores the record that `next` makes from the latest one, if it makes one. It is durable when this returns.
    fn replace_record(
        &self,
        key: &Keypair,
        next: impl FnOnce(Option<Record>) -> Result<Option<Record>, String>,
    ) -> Result<Option<Record>, ConnectorError> {
        let (_one_at_a_time, name) = (self.names.publishing.lock(), key.public().to_peer_id());
        let refused = |why| ConnectorError::Invalid(format!("cannot publish {name}: {why}"));
        let Some(record) = next(self.published(name)?).map_err(refused)? else { return Ok(None) };
        self.own.set_row(row_key(name), record.bytes.clone())?;
        Ok(Some(record))
    }

    /// Renews the records of all keys: as soon as the node has joined the DHT, and then regularly.
    pub(crate) async fn keep_publishing(self: Arc<Self>, host: Arc<Host>) {
        loop {
            host.joined().await;
            let renewed =
                self.renew_all().await.inspect_err(|error| tracing::warn!(%error, "cannot renew an IPNS name"));
            sleep(&*self.clock, if renewed.is_ok() { RENEW_EVERY } else { RETRY_AFTER }).await;
        }
    }

    async fn renew_all(self: &Arc<Self>) -> Result<(), ConnectorError> {
        let mut result = Ok(());
        for (_, key) in self.blocking(|node| node.own.keys.all()).await? {
            result = result.and(self.renew(key, Vec::new()).await);
        }
        result
    }

    /// Signs the best of the node's record and these again, and spreads it.
    async fn renew(self: &Arc<Self>, key: Keypair, others: Vec<Record>) -> Result<(), ConnectorError> {
        let name = key.public().to_peer_id();
        let renew = move |node: &Node| {
            let soonest = node.clock.now().wall.saturating_add(RENEWED_FOR);
            let renewed = |Record { path, sequence, expires, ttl, has_version_1, .. }| {
                Record::sign(&key, &path, sequence, expires.max(soonest), ttl, has_version_1)
            };
            node.replace_record(&key, |last| {
                others.into_iter().chain(last).max_by_key(Record::rank).map(renewed).transpose()
            })
        };
        let Some(record) = self.blocking(renew).await? else { return Ok(()) };
        self.spread(name, &record.bytes).await
    }
}
