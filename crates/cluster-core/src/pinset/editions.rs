//! Remembers the latest IPNS records of a followed name. A server, or a restored publisher, can have an earlier one that is
//! still valid, whose content must not replace the latest version.
//!
//! What is known of a key is stored as `VALUE:SEQUENCE:SECONDS:NANOSECONDS`: a hash of the path, and the rank if the daemon has
//! shown one. The entry of a version has those with which it was made, or exported, as words `record=KEY:…`.

use super::digest::short_hash;
use cluster_types::follow::{Edition, KEY_PREFIX, Rank, WORD_RECORD};
use cluster_types::{PeerId, Pin, Timestamp, peer_id};
use data_encoding::HEXLOWER;
use std::collections::BTreeMap;

/// The latest records, by their keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Editions(BTreeMap<PeerId, Known>);

/// Why a record is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outdated {
    /// Its name.
    pub key: PeerId,
    /// A record with this sequence number is accepted.
    pub next_sequence: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Known {
    value: String,
    rank: Option<Rank>,
}

impl Editions {
    /// The records of one lookup.
    #[must_use]
    pub fn of(found: &[Edition]) -> Self {
        Self(found.iter().map(|edition| (edition.key, Known::of(edition))).collect())
    }

    /// Remembers the records of a lookup, and forgets the keys that the lookup has not passed. After an error, it has taken none of the records.
    ///
    /// # Errors
    /// If one has another value than the latest one, and is not known to be later.
    pub fn note(&mut self, found: &[Edition]) -> Result<(), Outdated> {
        for edition in found {
            let Some(known) = self.0.get_mut(&edition.key) else { continue };
            if known.value == Known::of(edition).value {
                continue;
            }
            // It can be from before the one that the daemon has not shown. The next one cannot.
            if let (None, Some(rank)) = (known.rank, edition.rank) {
                known.rank = Some(Rank { sequence: rank.sequence.saturating_add(1), expires: Timestamp::ZERO });
            }
            if let Some(rank) = known.rank.filter(|rank| Some(*rank) > edition.rank) {
                return Err(Outdated { key: edition.key, next_sequence: rank.sequence.saturating_add(1) });
            }
        }
        found.iter().for_each(|edition| self.add(edition.key, Known::of(edition)));
        self.0.retain(|key, _| found.iter().any(|edition| edition.key == *key));
        Ok(())
    }

    /// Adds those in the entry of a version.
    pub(super) fn add_listed(&mut self, version: &Pin, path: &str) {
        let entry = version.options.metadata.as_ref().and_then(|metadata| metadata.get(&format!("{KEY_PREFIX}{path}")));
        let words = entry.into_iter().flat_map(|entry| entry.split(' '));
        for (key, text) in words.filter_map(|word| word.strip_prefix(WORD_RECORD)?.split_once(':')) {
            self.add_text(key, text);
        }
    }

    /// Adds what [`texts`](Self::texts) has returned.
    pub(super) fn add_text(&mut self, key: &str, text: &str) {
        if let Some((key, known)) = peer_id::parse(key).ok().zip(Known::parse(text)) {
            self.add(key, known);
        }
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = (PeerId, String)> {
        self.0.iter().map(|(key, known)| (*key, known.text()))
    }

    /// Writes them into the entry of a version.
    pub fn list(&self, version: &mut Pin, path: &str) {
        let metadata = version.options.metadata.as_mut().filter(|_| !self.0.is_empty());
        let Some(entry) = metadata.and_then(|metadata| metadata.get_mut(&format!("{KEY_PREFIX}{path}"))) else {
            return;
        };
        let others = entry.split(' ').filter(|word| !word.starts_with(WORD_RECORD)).map(str::to_owned);
        let records = self.texts().map(|(key, text)| format!("{WORD_RECORD}{key}:{text}"));
        *entry = Vec::from_iter(others.chain(records)).join(" ");
    }

    fn add(&mut self, key: PeerId, found: Known) {
        if self.0.get(&key).is_none_or(|known| known.rank <= found.rank) {
            self.0.insert(key, found);
        }
    }
}

impl Known {
    fn of(edition: &Edition) -> Self {
        let value = Vec::from_iter(edition.value.segments()).join("/");
        Self { value: HEXLOWER.encode(&short_hash(&[value.as_bytes()])), rank: edition.rank }
    }

    fn parse(text: &str) -> Option<Self> {
        let (value, rank) = match Vec::from_iter(text.split(':'))[..] {
            [value] => (value, None),
            [value, sequence, secs, nanos] => {
                let expires = Timestamp::from_unix(secs.parse().ok()?, nanos.parse().ok()?);
                (value, Some(Rank { sequence: sequence.parse().ok()?, expires }))
            }
            _ => return None,
        };
        HEXLOWER.decode(value.as_bytes()).is_ok().then(|| Self { value: value.to_owned(), rank })
    }

    fn text(&self) -> String {
        let Some(Rank { sequence, expires }) = self.rank else { return self.value.clone() };
        format!("{}:{sequence}:{}:{}", self.value, expires.unix_secs(), expires.subsec_nanos())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Which of these records of one key are accepted, in turn. Each has a value, and a sequence number with an expiry.
    fn accepted<const N: usize>(records: [(&str, Option<(u64, i64)>); N]) -> [bool; N] {
        let key = PeerId::random();
        let mut stored = Vec::new();
        records.map(|(value, rank)| {
            let rank = rank.map(|(sequence, nanos)| Rank { sequence, expires: Timestamp::from_unix_nanos(nanos) });
            let edition = Edition { key, value: format!("/ipns/{value}.test").parse().expect("a path"), rank };
            let mut editions = Editions::default();
            stored.iter().for_each(|(key, text): &(PeerId, String)| editions.add_text(&key.to_string(), text));
            let is_accepted = editions.note(&[edition]).is_ok();
            stored = editions.texts().collect();
            is_accepted
        })
    }

    #[test]
    fn records_are_ordered_by_their_sequence_numbers_and_then_by_their_expiries() {
        let records = [("a", Some((1, 5))), ("b", Some((1, 6))), ("a", Some((1, 5))), ("c", Some((0, 9)))];
        assert_eq!(accepted(records), [true, true, false, false]);
    }

    #[test]
    fn an_earlier_record_with_the_same_value_is_accepted_and_lowers_nothing() {
        let records = [("a", Some((3, 5))), ("a", Some((1, 4))), ("a", None), ("b", Some((2, 9))), ("b", None)];
        assert_eq!(accepted(records), [true, true, true, false, false]);
    }

    #[test]
    fn after_records_that_were_not_shown_another_value_needs_a_second_record() {
        let records = [("a", None), ("b", None), ("c", Some((4, 1))), ("c", Some((4, 2))), ("d", Some((5, 1)))];
        assert_eq!(accepted(records), [true, true, false, false, true]);
        assert_eq!(accepted([("a", None), ("a", Some((4, 1))), ("b", Some((5, 1)))]), [true; 3]);
    }

    #[test]
    fn an_imported_version_keeps_its_records_when_its_terms_change() {
        const PATH: &str = "/ipns/name";
        let mut editions = Editions::default();
        editions.add_text(&PeerId::random().to_string(), "ab:3:5:0");
        let mut version = cluster_testkit::contract::pin(1, "site");
        cluster_types::follow::Followed::default().set(&mut version.options, PATH);
        editions.list(&mut version, PATH);

        super::super::terms::Terms::set_keep(&mut version, PATH, 2);

        let mut listed = Editions::default();
        listed.add_listed(&version, PATH);
        assert_eq!((listed.0.len(), listed), (1, editions));
    }

    #[test]
    fn the_later_record_counts_whichever_peer_has_written_last() {
        const PATH: &str = "/ipns/name";
        let key = PeerId::random();
        let [earlier, later] =
            ["aa:1:9:0", "bb:2:5:0"].map(|text| Editions([(key, Known::parse(text).expect("read"))].into()));
        let unwritten = super::super::following::Following::new(PATH, Default::default());
        let mut merged = unwritten.clone();

        for editions in [&later, &earlier] {
            merged.apply(&unwritten.set_editions(editions, PeerId::random()));
        }

        assert_eq!(merged.editions(PATH, None), later);
        assert_eq!(merged.set_editions(&later, PeerId::random()), []);
        assert_eq!(merged.set_editions(&Editions::default(), key), merged.forget_editions());
    }

    proptest! {
        #[test]
        fn what_can_be_read_is_read_back(text in "[0-9a-g]{0,4}(:-?[0-9]{1,20}){0,4}") {
            if let Some(known) = Known::parse(&text) {
                prop_assert_eq!(Known::parse(&known.text()), Some(known));
            }
        }
    }
}
