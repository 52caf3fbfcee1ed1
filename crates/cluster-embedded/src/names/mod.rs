//! Looks up the names in `/ipns/` paths: domains by their DNSLink records, and IPNS names by their signed records.
//! These come from the DHT, from a client of the proxy, or from this node (`publish`). Only the last are kept on disk.

mod export;
mod keys;
mod publish;
pub(crate) mod record;

pub(crate) use keys::Keystore;
pub(crate) use record::Record;

use crate::node::Node;
use crate::swarm::Search;
use bytes::Bytes;
use cluster_component::content::NameTarget;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::NameSearch;
use cluster_component::ports::{Clock, in_time};
use cluster_transport::{NameError, Names as Dns};
use cluster_types::follow::{Edition, Rank};
use cluster_types::{IpfsPath, PeerId, Timestamp, peer_id};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc::Receiver;

/// What comes before a name in its key in the DHT.
pub(crate) const KEY_PREFIX: &[u8] = b"/ipns/";

/// The maximum number of entries in each cache, and of the records that clients store. A record has up to 10 KiB.
const ENTRIES_MAX: usize = 1_024;

/// After this time a name is looked up again, even if its TTL is longer.
const FRESH_MAX: Duration = Duration::from_secs(60);

/// How long a failed DNS lookup is not repeated. The gateway looks up the host name of every request.
const FAILED_FOR: Duration = Duration::from_secs(30);

/// For this time after DNS has not answered for a domain, it is looked up in the background.
const UNANSWERED_FOR: Duration = Duration::from_secs(600);

/// The timeout of a DNS lookup.
const DNS_MAX: Duration = Duration::from_secs(5);

/// The timeout of a search in the DHT, and the longest one that a client can set.
const SEARCH_DEFAULT: Duration = Duration::from_secs(20);
const SEARCH_MAX: Duration = Duration::from_secs(600);

/// After so many valid records a search ends. As in the specification.
const QUORUM: u64 = 16;

/// What the node knows about names.
pub(crate) struct Names {
    /// The DNS servers. Empty: those of the system.
    servers: Vec<SocketAddr>,
    /// Created at the first lookup.
    dns: OnceLock<Result<Dns, NameError>>,
    domains: Cache<String, Result<NameTarget, ConnectorError>>,
    /// The domains for which DNS did not answer the last time.
    unanswered: Cache<String, ()>,
    /// The best record of each name that was searched for.
    found: Cache<PeerId, Record>,
    /// The records from clients. They are apart from the cache, so that lookups of strangers cannot displace them.
    stored: Mutex<HashMap<PeerId, Record>>,
    /// Held while a record of this node is replaced.
    publishing: Mutex<()>,
}

/// Values, each with the time on the node's clock until which it is used without a new lookup.
struct Cache<K, V>(Mutex<HashMap<K, (Duration, V)>>);

impl<K: Eq + Hash + Clone, V: Clone> Cache<K, V> {
    /// Returns a value, and whether it is still fresh.
    fn get(&self, key: &K, now: Duration) -> Option<(V, bool)> {
        self.0.lock().get(key).map(|(until, value)| (value.clone(), now < *until))
    }

    fn expire(&self, key: &K) {
        self.0.lock().get_mut(key).into_iter().for_each(|(until, _)| *until = Duration::ZERO);
    }

    fn put(&self, key: K, value: V, until: Duration) {
        let mut entries = self.0.lock();
        entries.insert(key, (until, value));
        if entries.len() > ENTRIES_MAX
            && let Some(stalest) = entries.iter().min_by_key(|(_, (until, _))| *until).map(|(key, _)| key.clone())
        {
            entries.remove(&stalest);
        }
    }
}

impl Names {
    pub(crate) fn new(servers: Vec<SocketAddr>) -> Self {
        let (domains, unanswered, found) = (Cache(Mutex::default()), Cache(Mutex::default()), Cache(Mutex::default()));
        Self {
            servers,
            dns: OnceLock::new(),
            domains,
            unanswered,
            found,
            stored: Mutex::default(),
            publishing: Mutex::default(),
        }
    }

    /// Makes the next lookup of a name ask again.
    pub(crate) fn expire(&self, name: &str) {
        match peer_id::parse(name) {
            Ok(name) => self.found.expire(&name),
            Err(_) => {
                let domain = as_domain(name);
                self.domains.expire(&domain);
                self.unanswered.expire(&domain);
            }
        }
    }

    /// Whether what is known of a domain is an earlier answer.
    fn is_silent(&self, domain: &String, now: Duration) -> bool {
        self.unanswered.get(domain, now).is_some_and(|((), is_recent)| is_recent)
    }

    /// Asks DNS about a domain, and caches the result.
    async fn refresh(&self, domain: String, clock: &dyn Clock) -> Result<NameTarget, ConnectorError> {
        let answer = in_time(clock, DNS_MAX, self.dnslink(&domain)).await.unwrap_or_else(|| Err(unanswered(&domain)));
        let now = clock.now().mono;
        self.unanswered.expire(&domain);
        let (result, fresh) = match answer {
            Ok(target) => (Ok(target.clone()), target.ttl.min(FRESH_MAX)),
            // A website stays reachable while DNS is not.
            Err(error @ ConnectorError::Unavailable(_)) => {
                self.unanswered.put(domain.clone(), (), now + UNANSWERED_FOR);
                (self.domains.get(&domain, now).and_then(|(known, _)| known.ok()).ok_or(error), FAILED_FOR)
            }
            Err(error) => (Err(error), FAILED_FOR),
        };
        self.domains.put(domain, result.clone(), now + fresh);
        result
    }

    async fn dnslink(&self, domain: &str) -> Result<NameTarget, ConnectorError> {
        let failed = |error: &NameError| ConnectorError::Unavailable(error.to_string());
        let dns = self
            .dns
            .get_or_init(|| if self.servers.is_empty() { Ok(Dns::system()) } else { Dns::with_servers(&self.servers) });
        let name = format!("_dnslink.{domain}");
        let (mut texts, ttl) = dns.as_ref().map_err(failed)?.texts(&name).await.map_err(|error| failed(&error))?;
        // DNS servers return records in any order.
        texts.sort();
        let path = texts.iter().find_map(|text| IpfsPath::parse_lenient(text.strip_prefix("dnslink=")?.trim()).ok());
        let missing = || ConnectorError::NotFound(format!("{name} has no TXT record with dnslink=/ipfs/<CID>"));
        Ok(NameTarget { path: path.ok_or_else(missing)?, ttl, record: None })
    }
}

fn unanswered(domain: &str) -> ConnectorError {
    ConnectorError::Unavailable(format!("no DNS server answered for _dnslink.{domain}"))
}

fn as_domain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// The key of a name in the DHT.
fn dht_key(name: PeerId) -> Vec<u8> {
    [KEY_PREFIX, &name.to_bytes()].concat()
}

/// Reads the results of a search until one of its limits is reached. Returns the valid ones.
async fn records_of(mut values: Receiver<Vec<u8>>, name: PeerId, search: NameSearch, clock: &dyn Clock) -> Vec<Record> {
    let (until, mut records) = (clock.now().mono + search.time.unwrap_or(SEARCH_DEFAULT).min(SEARCH_MAX), Vec::new());
    while (records.len() as u64) < search.records.unwrap_or(QUORUM)
        && let Some(Some(value)) = in_time(clock, until.saturating_sub(clock.now().mono), values.recv()).await
    {
        records.extend(Record::verify(name, value.into(), clock.now().wall));
    }
    records
}

/// Whether a text is the name of a host, and not an IP address.
pub(crate) fn is_host_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_allowed);
    text.len() <= 253 && text.split('.').all(is_label) && text.parse::<std::net::IpAddr>().is_err()
}

impl Node {
    /// Returns the target of one name.
    pub(crate) async fn lookup(&self, name: String) -> Result<NameTarget, ConnectorError> {
        self.lookup_within(name, NameSearch::default()).await
    }

    /// The same for a pin or a command, which must not get an earlier answer while DNS is away.
    pub(crate) async fn lookup_current(&self, name: String, search: NameSearch) -> Result<NameTarget, ConnectorError> {
        let domain = as_domain(&name);
        let is_silent = || self.names.is_silent(&domain, self.clock.now().mono);
        let was_silent = is_silent();
        let mut target = self.lookup_within(name, search).await;
        if was_silent && !target.as_ref().is_err_and(ConnectorError::is_blocked) {
            target = self.names.refresh(domain.clone(), &*self.clock).await;
        }
        target.and_then(|target| if is_silent() { Err(unanswered(&domain)) } else { Ok(target) })
    }

    /// Which record of an IPNS name a target is from.
    pub(crate) fn edition(&self, name: &str, target: &NameTarget) -> Option<Edition> {
        let key = peer_id::parse(name).ok()?;
        let record = Record::verify(key, target.record.clone()?, Timestamp::ZERO).ok()?;
        let rank = Rank { sequence: record.sequence, expires: record.expires };
        Some(Edition { key, value: record.path, rank: Some(rank) })
    }

    async fn lookup_within(&self, name: String, search: NameSearch) -> Result<NameTarget, ConnectorError> {
        self.own.denied.check_name(&name)?;
        if let Ok(key) = peer_id::parse(&name) {
            return self.lookup_key(key, &name, search).await;
        }
        let domain = as_domain(&name);
        if !domain.contains('.') || !is_host_name(&domain) {
            return Err(ConnectorError::Invalid(format!("{name:?} is neither an IPNS name nor a domain")));
        }
        self.lookup_domain(domain).await
    }

    async fn lookup_domain(&self, domain: String) -> Result<NameTarget, ConnectorError> {
        let now = self.clock.now().mono;
        match self.names.domains.get(&domain, now) {
            Some((known, true)) => known,
            // Another lookup would probably time out too, so no request waits for it.
            Some((known, false)) if self.names.is_silent(&domain, now) => {
                self.names.domains.put(domain.clone(), known.clone(), now + FAILED_FOR);
                let (names, clock) = (Arc::clone(&self.names), Arc::clone(&self.clock));
                self.spawn.spawn("dnslink", Box::pin(async move { drop(names.refresh(domain, &*clock).await) }));
                known
            }
            _ => self.names.refresh(domain, &*self.clock).await,
        }
    }

    async fn lookup_key(&self, name: PeerId, typed: &str, search: NameSearch) -> Result<NameTarget, ConnectorError> {
        let (known, is_fresh) = self.known_record(name);
        let best = if is_fresh || self.sources.outside.is_none() {
            known
        } else {
            // Another lookup may have found a newer record in the meantime.
            let found = self.search(name, search).await;
            let worst = found.iter().map(Record::rank).min();
            let best = found.into_iter().chain(self.known_record(name).0).max_by_key(Record::rank);
            if let Some(best) = &best {
                self.names.found.put(name, best.clone(), self.clock.now().mono + best.ttl.min(FRESH_MAX));
                if worst.is_some_and(|worst| worst < best.rank()) {
                    self.correct_servers(name, best);
                }
            }
            best
        };
        let why = if self.sources.outside.is_some() {
            "none was found in the DHT"
        } else {
            "this peer is not in the IPFS network (`up --public` connects it)"
        };
        let missing = || ConnectorError::Unavailable(format!("there is no valid record for the name {typed}: {why}"));
        Ok(best.ok_or_else(missing)?.target(self.clock.now().wall))
    }

    /// Returns the best unexpired record that is here, and whether it can be used without a search.
    fn known_record(&self, name: PeerId) -> (Option<Record>, bool) {
        let now = self.clock.now();
        let (found, is_fresh) = self.names.found.get(&name, now.mono).unzip();
        let stored = self.names.stored.lock().get(&name).cloned();
        let all = found.into_iter().chain(stored).chain(self.published(name).ok().flatten());
        let best = all.filter(|record| record.expires > now.wall).max_by_key(Record::rank);
        let is_fresh = best.is_some() && is_fresh == Some(true);
        (best, is_fresh)
    }

    /// Returns the valid records that peers of the DHT send in time.
    async fn search(&self, name: PeerId, search: NameSearch) -> Vec<Record> {
        let Some(host) = &self.sources.outside else { return Vec::new() };
        records_of(host.search(Search::Values(dht_key(name))).await, name, search, &*self.clock).await
    }

    /// Sends the best record to the servers of a name, some of which have an older one. No request waits for that.
    fn correct_servers(&self, name: PeerId, best: &Record) {
        let (Some(host), value) = (self.sources.outside.clone(), best.bytes.to_vec()) else { return };
        self.spawn.spawn("ipns correction", Box::pin(async move { drop(host.put(dht_key(name), value).await) }));
    }

    /// Verifies a record from a client, and stores it.
    pub(crate) fn put_record(&self, name: PeerId, bytes: Bytes) -> Result<(), ConnectorError> {
        let now = self.clock.now().wall;
        let refused = |why: String| ConnectorError::Invalid(format!("cannot store the record of {name}: {why}"));
        let record = Record::verify(name, bytes, now).map_err(refused)?;
        let mut stored = self.names.stored.lock();
        stored.retain(|_, record| record.expires > now);
        match stored.get(&name) {
            Some(known) if known.rank() > record.rank() => Err(refused("a newer one is stored".into())),
            None if stored.len() >= ENTRIES_MAX => Err(refused(format!("{ENTRIES_MAX} records are stored already"))),
            _ => {
                stored.insert(name, record);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::record::tests::{PATH, signed};
    use super::*;
    use crate::{Embedded, EmbeddedConfig, Parts};
    use cluster_component::content::rooted;
    use cluster_datastore::MemoryStore;
    use cluster_testkit::ManualClock;
    use futures::FutureExt;
    use libp2p_identity::Keypair;
    use std::sync::Arc;

    #[tokio::test]
    async fn the_newest_record_counts_and_loops_of_names_end() {
        let folder = tempfile::tempdir().expect("a folder");
        let (store, clock) = (Arc::new(MemoryStore::new()), Arc::new(ManualClock::default()));
        let parts = Parts::alone(folder.path().into(), store, clock, Arc::new(cluster_testkit::TokioSpawn));
        let node = Embedded::open(EmbeddedConfig::default(), parts).expect("opened").content();
        let key = Keypair::generate_ed25519();
        let name = key.public().to_peer_id();
        let path: IpfsPath = format!("/ipns/{name}/b").parse().expect("a path");
        let resolve = async || rooted(&path, |name| node.lookup(name)).await.map(|path| path.names);

        assert!(matches!(resolve().await, Err(ConnectorError::Unavailable(_))));
        node.put_record(name, signed(&key, PATH, 2)).await.expect("stored");
        node.put_record(name, signed(&key, "/ipfs/bafkqaaa/old", 1)).await.expect_err("older");
        assert_eq!(resolve().await, Ok("a/b".into()));

        let looping = |_| async { Ok(NameTarget { path: path.clone(), ttl: Duration::ZERO, record: None }) };
        assert!(rooted(&path, looping).await.is_err_and(|error| error.to_string().contains("more than 32 names")));
    }

    #[test]
    fn a_search_ends_after_the_requested_number_of_valid_records_or_time() {
        let (key, clock) = (Keypair::generate_ed25519(), ManualClock::default());
        let search = |records, time| {
            let (found, values) = tokio::sync::mpsc::channel(4);
            let records_found = [1, 2, 3].map(|sequence| signed(&key, PATH, sequence).to_vec());
            [vec![0]].into_iter().chain(records_found).for_each(|value| found.try_send(value).expect("room"));
            let best = records_of(values, key.public().to_peer_id(), NameSearch { records, time }, &clock);
            let (mut best, mut seconds) = (std::pin::pin!(best), 0);
            loop {
                if let Some(best) = best.as_mut().now_or_never() {
                    return (best.iter().map(|record| record.sequence).max(), seconds);
                }
                clock.advance(Duration::from_secs(1));
                seconds += 1;
            }
        };

        assert_eq!(search(None, None), (Some(3), SEARCH_DEFAULT.as_secs()));
        assert_eq!(search(Some(2), Some(Duration::MAX)), (Some(2), 0));
        assert_eq!(search(None, Some(Duration::from_secs(1))), (Some(3), 1));
    }

    #[test]
    fn a_full_cache_drops_its_stalest_entry() {
        let cache = Cache(Mutex::default());
        (0..=ENTRIES_MAX as u64).for_each(|key| cache.put(key, (), Duration::from_secs(key)));
        let get = |key| cache.get(&key, Duration::from_secs(1));
        assert_eq!((get(0), get(1), get(2)), (None, Some(((), false)), Some(((), true))));
    }
}
