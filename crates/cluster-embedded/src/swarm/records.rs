//! Stores what other peers put into the DHT while this node is a server: provider records, in which they announce what
//! they have, and values, which are the records of IPNS names and public keys.
//!
//! Each stays in memory until it expires, as the specification requires. When there is no room for more, the node stops
//! being a server, so that peers choose another one.

use crate::names::{KEY_PREFIX, Record as NameRecord};
use cluster_component::memory::scaled;
use cluster_types::Timestamp;
use libp2p::kad::store::{Error, RecordStore, Result};
use libp2p::kad::{ProviderRecord, Record, RecordKey};
use libp2p::{Multiaddr, PeerId};
use libp2p_identity::PublicKey;
use sha2::{Digest, Sha256};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant, SystemTime};

/// How long provider records are stored.
pub(super) const RECORD_FOR: Duration = Duration::from_secs(48 * 3_600);

/// The memory for all records, in bytes: 4 million provider records.
const BYTES_MAX: usize = 256 << 20;

/// The memory of a provider record, and that of a provider or a value without its addresses or bytes.
const RECORD_BYTES: usize = 64;
const ENTRY_BYTES: usize = 256;

/// How often expired records are removed. That reads all of them.
const SWEPT_EVERY: Duration = Duration::from_secs(600);

/// The most providers of one key. No answer has more, so a new one replaces the oldest.
const PER_KEY_MAX: usize = 20;

/// The longest key in bytes. As in the specification.
const KEY_BYTES_MAX: usize = 80;

/// The most addresses of a provider, and the longest address in bytes.
const ADDRESSES_MAX: usize = 8;
const ADDRESS_BYTES_MAX: usize = 128;

/// What comes before a peer ID in the key of its public key.
const PUBLIC_KEY_PREFIX: &[u8] = b"/pk/";

/// A part of the hash of a key or of a peer ID.
type Short = [u8; 16];

/// A later record of a name is greater.
type Rank = (u64, Timestamp);

/// The records.
pub(super) struct Records {
    bytes_max: usize,
    bytes: usize,
    /// Whether a record was refused, and little has expired since.
    is_full: bool,
    begun: Instant,
    swept: Instant,
    /// When the record of a key and a provider expires, in seconds after `begun`.
    provided: BTreeMap<(Short, Short), u32>,
    providers: HashMap<Short, Provider>,
    values: HashMap<RecordKey, (Record, Rank)>,
}

struct Provider {
    id: PeerId,
    addresses: Vec<Multiaddr>,
    /// When its latest record expires.
    expires: u32,
}

impl Provider {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.addresses.iter().map(|address| RECORD_BYTES + address.len()).sum::<usize>()
    }
}

fn short(bytes: &[u8]) -> Short {
    *Sha256::digest(bytes).first_chunk().expect("a hash has 32 bytes")
}

fn bytes_of(value: &Record) -> usize {
    ENTRY_BYTES + value.value.len()
}

impl Records {
    pub(super) fn new() -> Self {
        let (now, (provided, providers, values)) = (Instant::now(), Default::default());
        Self {
            bytes_max: scaled(BYTES_MAX),
            bytes: 0,
            is_full: false,
            begun: now,
            swept: now,
            provided,
            providers,
            values,
        }
    }

    /// Whether new records can be kept. Removes expired ones from time to time.
    pub(super) fn has_room(&mut self, now: Instant) -> bool {
        if now >= self.swept + SWEPT_EVERY {
            let seconds = self.seconds(now);
            self.provided.retain(|_, expires| *expires > seconds);
            self.providers.retain(|_, provider| provider.expires > seconds);
            self.values.retain(|_, (value, _)| !value.is_expired(now));
            self.bytes = self.provided.len() * RECORD_BYTES
                + self.providers.values().map(Provider::bytes).sum::<usize>()
                + self.values.values().map(|(value, _)| bytes_of(value)).sum::<usize>();
            (self.swept, self.is_full) = (now, self.is_full && self.bytes > self.bytes_max / 4 * 3);
        }
        !self.is_full
    }

    fn seconds(&self, time: Instant) -> u32 {
        u32::try_from(time.saturating_duration_since(self.begun).as_secs()).unwrap_or(u32::MAX)
    }

    /// Counts `new` bytes instead of `old` ones, if they fit.
    fn take_room(&mut self, old: usize, new: usize) -> Result<()> {
        if self.bytes - old + new > self.bytes_max {
            if !std::mem::replace(&mut self.is_full, true) {
                tracing::warn!("no room for more records of the DHT: this node is a client until some have expired");
            }
            return Err(Error::MaxRecords);
        }
        self.bytes = self.bytes - old + new;
        Ok(())
    }

    fn of_key(&self, key: Short) -> impl Iterator<Item = (Short, u32)> {
        self.provided.range((key, [0; 16])..=(key, [u8::MAX; 16])).map(|((_, provider), expires)| (*provider, *expires))
    }
}

/// The rank of a valid value.
fn rank(record: &Record) -> Option<Rank> {
    if let Some(id) = record.key.as_ref().strip_prefix(PUBLIC_KEY_PREFIX) {
        let key = PublicKey::try_decode_protobuf(&record.value).ok()?;
        return (key.to_peer_id().to_bytes() == id && key.encode_protobuf() == record.value)
            .then_some((0, Timestamp::ZERO));
    }
    let name = PeerId::from_bytes(record.key.as_ref().strip_prefix(KEY_PREFIX)?).ok()?;
    let now = Timestamp::from_unix(0, 0).saturating_add(SystemTime::UNIX_EPOCH.elapsed().ok()?);
    Some(NameRecord::verify(name, record.value.clone().into(), now).ok()?.rank())
}

impl RecordStore for Records {
    type RecordsIter<'a> = std::iter::Empty<Cow<'a, Record>>;
    type ProvidedIter<'a> = std::iter::Empty<Cow<'a, ProviderRecord>>;

    fn get(&self, key: &RecordKey) -> Option<Cow<'_, Record>> {
        self.values.get(key).map(|(record, _)| Cow::Borrowed(record))
    }

    /// Other values and invalid records are ignored, not refused: the library does not answer a refused value, so that
    /// `ipfs name publish` at the sender would wait for 30 s.
    fn put(&mut self, record: Record) -> Result<()> {
        let known = self.values.get(&record.key);
        let Some(rank) = rank(&record).filter(|rank| known.is_none_or(|(_, known)| known <= rank)) else {
            return Ok(());
        };
        if self.take_room(known.map_or(0, |(value, _)| bytes_of(value)), bytes_of(&record)).is_ok() {
            // The library shortens the life of a value by the number of closer servers that it knows.
            let record = Record { expires: Some(Instant::now() + RECORD_FOR), ..record };
            self.values.insert(record.key.clone(), (record, rank));
        }
        Ok(())
    }

    fn remove(&mut self, key: &RecordKey) {
        self.bytes -= self.values.remove(key).map_or(0, |(value, _)| bytes_of(&value));
    }

    fn records(&self) -> Self::RecordsIter<'_> {
        std::iter::empty()
    }

    fn add_provider(&mut self, record: ProviderRecord) -> Result<()> {
        if record.key.as_ref().len() > KEY_BYTES_MAX {
            return Ok(());
        }
        let (key, id) = (short(record.key.as_ref()), short(&record.provider.to_bytes()));
        let expires = self.seconds(record.expires.unwrap_or_else(|| Instant::now() + RECORD_FOR));
        let short = record.addresses.iter().filter(|address| address.len() <= ADDRESS_BYTES_MAX);
        let provider =
            Provider { id: record.provider, addresses: short.take(ADDRESSES_MAX).cloned().collect(), expires };
        let replaced = match self.provided.contains_key(&(key, id)) {
            true => Some(id),
            false if self.of_key(key).count() < PER_KEY_MAX => None,
            false => self.of_key(key).min_by_key(|(_, expires)| *expires).map(|(oldest, _)| oldest),
        };
        let old = self.providers.get(&id).map_or(0, Provider::bytes) + replaced.map_or(0, |_| RECORD_BYTES);
        self.take_room(old, provider.bytes() + RECORD_BYTES)?;
        replaced.and_then(|replaced| self.provided.remove(&(key, replaced)));
        self.provided.insert((key, id), expires);
        self.providers.insert(id, provider);
        Ok(())
    }

    fn providers(&self, key: &RecordKey) -> Vec<ProviderRecord> {
        let record = |(id, expires): (Short, u32)| {
            let Provider { id, addresses, .. } = self.providers.get(&id)?;
            let expires = Some(self.begun + Duration::from_secs(expires.into()));
            Some(ProviderRecord { key: key.clone(), provider: *id, expires, addresses: addresses.clone() })
        };
        self.of_key(short(key.as_ref())).filter_map(record).collect()
    }

    fn provided(&self) -> Self::ProvidedIter<'_> {
        std::iter::empty()
    }

    fn remove_provider(&mut self, key: &RecordKey, provider: &PeerId) {
        let removed = self.provided.remove(&(short(key.as_ref()), short(&provider.to_bytes())));
        self.bytes -= removed.map_or(0, |_| RECORD_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p_identity::Keypair;

    fn record(key: u32, provider: PeerId) -> ProviderRecord {
        ProviderRecord::new(key.to_be_bytes().to_vec(), provider, vec!["/ip4/1.2.3.4/tcp/1".parse().expect("one"); 50])
    }

    fn key(key: u32) -> RecordKey {
        RecordKey::new(&key.to_be_bytes())
    }

    #[test]
    fn records_stay_for_two_days_and_a_full_store_refuses_new_ones() {
        let (other, mut records) = (PeerId::random(), Records { bytes_max: 10_000, ..Records::new() });
        let after = |hours: u64| Instant::now() + Duration::from_secs(hours * 3_600);

        let taken = (0..1_000).take_while(|number| records.add_provider(record(*number, other)).is_ok()).count() as u32;

        assert!((100..1_000).contains(&taken) && !records.has_room(after(47)));
        assert!((0..taken).all(|number| records.providers(&key(number)).len() == 1));
        assert_eq!(records.providers(&key(0))[0].addresses.len(), ADDRESSES_MAX);
        records.add_provider(record(0, other)).expect("a renewal needs no room");
        assert!(records.has_room(after(49)));
        assert_eq!((records.bytes, records.providers(&key(0)).len()), (0, 0));
    }

    #[test]
    fn the_latest_providers_of_a_key_are_kept() {
        let (mut records, ids) = (Records::new(), [(); 30].map(|()| PeerId::random()));

        for (seconds, id) in (100..).zip(ids) {
            let expires = Some(records.begun + Duration::from_secs(seconds));
            records.add_provider(ProviderRecord { expires, ..record(1, id) }).expect("taken");
        }

        let mut kept = records.providers(&key(1));
        kept.sort_by_key(|record| record.expires);
        assert_eq!(Vec::from_iter(kept.iter().map(|record| record.provider)), ids[10..]);
    }

    #[test]
    fn only_the_newest_valid_record_of_a_name_is_stored() {
        use crate::names::record::tests::{PATH, signed};
        let [key, stranger] = [(); 2].map(|()| Keypair::generate_ed25519());
        let name = RecordKey::new(&[KEY_PREFIX, &key.public().to_peer_id().to_bytes()].concat());
        let mut records = Records::new();

        for (signer, sequence) in [(&key, 1), (&key, 3), (&key, 2), (&stranger, 4)] {
            records.put(Record::new(name.clone(), signed(signer, PATH, sequence).to_vec())).expect("never refused");
        }

        assert_eq!(records.get(&name).map(|record| record.value.clone()), Some(signed(&key, PATH, 3).to_vec()));
    }

    #[test]
    fn a_public_key_is_stored_only_under_its_own_id() {
        let [own, other] = [(); 2].map(|()| Keypair::generate_ed25519().public());
        let (name, mut records) =
            (RecordKey::new(&[b"/pk/", &own.to_peer_id().to_bytes()[..]].concat()), Records::new());

        for key in [&own, &other] {
            records.put(Record::new(name.clone(), key.encode_protobuf())).expect("never refused");
        }

        assert_eq!(records.get(&name).map(|record| record.value.clone()), Some(own.encode_protobuf()));
    }
}
