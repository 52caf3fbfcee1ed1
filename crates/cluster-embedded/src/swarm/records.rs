//! Stores what other peers put into the DHT while this node is a server: provider records, in which they announce what
//! they have, and the records of IPNS names. Their numbers are limited, and the oldest is removed first.
//!
//! The store of the library never removes old records. When it is full, it refuses new ones.

use crate::names::{KEY_PREFIX, Record as NameRecord};
use cluster_types::Timestamp;
use libp2p::PeerId;
use libp2p::kad::store::{RecordStore, Result};
use libp2p::kad::{ProviderRecord, Record, RecordKey};
use std::borrow::Cow;
use std::collections::{HashMap, VecDeque};
use std::time::SystemTime;

/// The most records of other peers: about 20 MB with their addresses.
const RECORDS_MAX: usize = 20_000;

/// The most records of IPNS names: 10 MB with the largest ones.
const NAMES_MAX: usize = 1_024;

/// The most records for one key. As in the specification.
const PER_KEY_MAX: usize = 20;

/// The longest key in bytes. As in Kubo: a hash is shorter.
const KEY_BYTES_MAX: usize = 80;

/// The most addresses of a record, and the longest address in bytes.
const ADDRESSES_MAX: usize = 8;
const ADDRESS_BYTES_MAX: usize = 128;

/// The records.
pub(super) struct Records {
    records_max: usize,
    by_key: HashMap<RecordKey, Vec<ProviderRecord>>,
    /// The keys and providers of all records, the oldest first. Some of these records may be gone or renewed.
    ages: VecDeque<(RecordKey, PeerId)>,
    count: usize,
    /// The records of IPNS names with their ranks, the oldest first.
    names: VecDeque<(Record, (u64, Timestamp))>,
}

impl Records {
    pub(super) fn new() -> Self {
        Self {
            records_max: RECORDS_MAX,
            by_key: HashMap::new(),
            ages: VecDeque::new(),
            count: 0,
            names: VecDeque::new(),
        }
    }

    fn drop_oldest(&mut self) {
        while self.count >= self.records_max {
            let Some((key, provider)) = self.ages.pop_front() else { return };
            self.remove_provider(&key, &provider);
        }
    }

    /// Removes entries of deleted records from `ages` when there are too many.
    fn forget_gone(&mut self) {
        if self.ages.len() > 2 * self.records_max {
            let by_key = &self.by_key;
            self.ages.retain(|(key, peer)| {
                by_key.get(key).is_some_and(|records| records.iter().any(|record| record.provider == *peer))
            });
        }
    }
}

/// The rank of a valid record of an IPNS name.
fn rank(record: &Record) -> Option<(u64, Timestamp)> {
    let name = PeerId::from_bytes(record.key.as_ref().strip_prefix(KEY_PREFIX)?).ok()?;
    let now = Timestamp::from_unix(0, 0).saturating_add(SystemTime::UNIX_EPOCH.elapsed().ok()?);
    Some(NameRecord::verify(name, record.value.clone().into(), now).ok()?.rank())
}

impl RecordStore for Records {
    type RecordsIter<'a> = std::iter::Empty<Cow<'a, Record>>;
    type ProvidedIter<'a> = std::iter::Empty<Cow<'a, ProviderRecord>>;

    fn get(&self, key: &RecordKey) -> Option<Cow<'_, Record>> {
        self.names.iter().find(|(record, _)| record.key == *key).map(|(record, _)| Cow::Borrowed(record))
    }

    /// Other values and invalid records are ignored, not refused: the library does not answer a refused value, so that
    /// `ipfs name publish` at the sender would wait for 30 s.
    fn put(&mut self, record: Record) -> Result<()> {
        let Some(rank) = rank(&record) else { return Ok(()) };
        if self.names.iter().all(|(known, known_rank)| known.key != record.key || *known_rank <= rank) {
            self.remove(&record.key);
            self.names.push_back((record, rank));
            self.names.drain(..self.names.len().saturating_sub(NAMES_MAX));
        }
        Ok(())
    }

    fn remove(&mut self, key: &RecordKey) {
        self.names.retain(|(record, _)| record.key != *key);
    }

    fn records(&self) -> Self::RecordsIter<'_> {
        std::iter::empty()
    }

    fn add_provider(&mut self, mut record: ProviderRecord) -> Result<()> {
        if record.key.as_ref().len() > KEY_BYTES_MAX {
            return Ok(());
        }
        // A new list, because the old one has room for all addresses that were sent.
        let short = record.addresses.iter().filter(|address| address.len() <= ADDRESS_BYTES_MAX);
        record.addresses = short.take(ADDRESSES_MAX).cloned().collect();
        let records = self.by_key.get_mut(&record.key);
        if let Some(records) = records {
            if let Some(known) = records.iter_mut().find(|known| **known == record) {
                *known = record;
                return Ok(());
            }
            if records.len() >= PER_KEY_MAX {
                return Ok(());
            }
        }
        self.drop_oldest();
        self.ages.push_back((record.key.clone(), record.provider));
        self.by_key.entry(record.key.clone()).or_default().push(record);
        self.count += 1;
        self.forget_gone();
        Ok(())
    }

    fn providers(&self, key: &RecordKey) -> Vec<ProviderRecord> {
        self.by_key.get(key).cloned().unwrap_or_default()
    }

    fn provided(&self) -> Self::ProvidedIter<'_> {
        std::iter::empty()
    }

    fn remove_provider(&mut self, key: &RecordKey, provider: &PeerId) {
        let Some(records) = self.by_key.get_mut(key) else { return };
        let before = records.len();
        records.retain(|record| record.provider != *provider);
        self.count -= before - records.len();
        if records.is_empty() {
            self.by_key.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: u32, provider: PeerId) -> ProviderRecord {
        ProviderRecord::new(key.to_be_bytes().to_vec(), provider, vec!["/ip4/1.2.3.4/tcp/1".parse().expect("one"); 50])
    }

    fn key(key: u32) -> RecordKey {
        RecordKey::new(&key.to_be_bytes())
    }

    #[test]
    fn the_oldest_record_is_evicted() {
        let other = PeerId::random();
        let mut records = Records { records_max: 3, ..Records::new() };

        for number in 0..5 {
            records.add_provider(record(number, other)).expect("taken");
        }

        let held = |records: &Records, number| records.providers(&key(number)).len();
        assert_eq!((0..5).map(|number| held(&records, number)).collect::<Vec<_>>(), [0, 0, 1, 1, 1]);
        assert_eq!(records.providers(&key(4))[0].addresses.len(), ADDRESSES_MAX);
        assert!(records.providers(&key(4))[0].addresses.capacity() <= ADDRESSES_MAX);
        let long = ProviderRecord::new(vec![0; KEY_BYTES_MAX + 1], other, Vec::new());
        records.add_provider(long).expect("ignored");
        assert_eq!(records.count, 3);
        records.remove_provider(&key(4), &other);
        assert_eq!((records.count, records.by_key.len()), (2, 2));
    }

    #[test]
    fn removed_records_take_no_space_and_records_per_key_are_bounded() {
        let mut records = Records { records_max: 30, ..Records::new() };

        for _ in 0..1_000 {
            let other = PeerId::random();
            records.add_provider(record(1, other)).expect("taken");
            records.remove_provider(&key(1), &other);
        }
        assert!(records.ages.len() <= 61 && records.by_key.is_empty(), "{}", records.ages.len());
        for _ in 0..100 {
            records.add_provider(record(1, PeerId::random())).expect("taken");
        }
        assert_eq!((records.providers(&key(1)).len(), records.count), (PER_KEY_MAX, PER_KEY_MAX));
    }

    #[test]
    fn only_the_newest_valid_record_of_a_name_is_stored() {
        use crate::names::record::tests::{PATH, signed};
        let [key, stranger] = [(); 2].map(|()| libp2p_identity::Keypair::generate_ed25519());
        let name = RecordKey::new(&[KEY_PREFIX, &key.public().to_peer_id().to_bytes()].concat());
        let mut records = Records::new();

        for (signer, sequence) in [(&key, 1), (&key, 3), (&key, 2), (&stranger, 4)] {
            records.put(Record::new(name.clone(), signed(signer, PATH, sequence).to_vec())).expect("never refused");
        }

        assert_eq!(records.get(&name).map(|record| record.value.clone()), Some(signed(&key, PATH, 3).to_vec()));
    }
}
