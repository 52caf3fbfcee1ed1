//! The records of a followed name. A new version is another CID, so removing the known versions cannot affect one that
//! a peer makes at the same time. The records say that it belongs to a name which is not followed any more.
//!
//! ```text
//! follow/HASH/on/PEER            a client of this peer has asked to follow the name: the origin of its version. It can
//!                                also be stored without the peer
//! follow/HASH/off                a client has stopped it: the origins of the versions that its peer had, one per line
//! follow/HASH/ended              a client has unpinned the last version that its peer had. It counts while none is `made`
//! follow/HASH/started/PEER       how often clients of this peer have asked to follow it. It is written with `on`, and stays
//! follow/HASH/cause/PEER/COUNT   versions are made because of that start. It is written again with each `made`
//! follow/HASH/last               the highest number of a version that a client or an expiry has removed
//! follow/HASH/last/made          the latest time of such a version, in seconds since 1970
//! follow/HASH/edition/KEY/PEER   the latest IPNS record of this key that a lookup of this peer has found
//! follow/HASH/plain              the CID that a client has last pinned by the path, without following it. The byte 1: any
//! follow/HASH/terms              the terms with which a client has followed it, and the number of their version
//! follow/HASH/terms/PEER         the same with crdt. Those that peers have written at the same time combine
//! follow/HASH/terms/extended     those of a list that extends pins. They combine with the others, and have their number
//! follow/HASH/adopted            the same for a start without records. It counts only if its number is higher
//! follow/HASH/labels[/PEER]      written with the terms: a stored pin with the labels and the entry of their version
//! follow/HASH/made/VERSION       the peer that has made this version, by itself or in a restore, and the terms that it has got
//! follow/HASH/made/VERSION/start the same for a version that a client has asked for
//! follow/HASH/owed/VERSION       the terms that this version had missed when it was removed. The latest stay, for restores
//! follow/HASH/imported/CID       an import has brought this version
//! ```
//!
//! A peer writes records and versions in one change, which depends on all of them. Each new version has a record, so a
//! change that has missed one is decided again.
//!
//! `on` wins against a concurrent `off`, unless that has seen the client's version or a later one of the same peer:
//! records and pins arrive separately, so a stop can come before the `on` that it ends. Records of different
//! peers, or runs, arrive in any order too. So a peer that has a `cause` without its start does not trust its `off`. A merge
//! copies keys in their order, which therefore has `cause` before `made`, and `started` after `off` and `on`.
//!
//! A name without records is followed while it has versions: those can come from an import, or from an earlier build.
//! No version is removed for the lack of a record.

use super::digest::short_hash;
use super::editions::Editions;
use super::follow::time_after;
use super::labels;
use super::terms::Terms;
use cluster_types::account::Records;
use cluster_types::follow::{Followed, KEY_PREFIX};
use cluster_types::request::RECORD_BYTES_MAX;
use cluster_types::{Cid, Edit, PeerId, Pin, Requests, StateEntry, Timestamp};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A stop names only the latest versions, so that its record stays small.
const ORIGINS_MAX: usize = 16;

/// So many earlier removals keep their missed terms: as many as a name can have versions.
const OWED_MAX: usize = 1_000;

const CAUSE: &str = "cause/";
const IMPORTED: &str = "imported/";
const WORD_NUMBER: &str = "version=";
const EDITION: &str = "edition/";
const LABELS: &str = "labels";
const LAST_NUMBER: &str = "last";
const LAST_TIME: &str = "last/made";

/// What tells a version from all others, also from one with the same number that another peer or attempt has made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// Its content.
    pub cid: Cid,
    number: u64,
    by: Option<PeerId>,
    made_secs: i64,
}

impl Version {
    /// The version that a request with this entry is.
    #[must_use]
    pub fn of(request: &Pin, followed: &Followed) -> Self {
        Self { cid: request.cid, number: followed.version, by: followed.by, made_secs: request.timestamp.unix_secs() }
    }
}

/// The records of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Following {
    prefix: String,
    records: Records,
}

/// The records of all names at one moment.
#[derive(Debug, Default)]
pub struct AllNames(BTreeMap<String, Following>);

impl AllNames {
    /// What their keys begin with.
    pub const PREFIX: &str = "follow/";

    /// Takes the records with that prefix.
    #[must_use]
    pub fn new(records: Records) -> Self {
        let mut names = BTreeMap::new();
        for (key, value) in records {
            let prefix = String::from_iter(key.split_inclusive('/').take(2));
            names
                .entry(prefix.clone())
                .or_insert(Following { prefix, records: Records::new() })
                .records
                .insert(key, value);
        }
        Self(names)
    }

    /// An export has no records, so a late version gets the terms of its name there, and every version the latest IPNS records.
    /// The entry must be read after the records: those of a later moment can call a version renewed that the entry has as it
    /// was before.
    #[must_use]
    pub fn as_exported(&self, mut entry: StateEntry) -> StateEntry {
        if let StateEntry::Requests(requests) = &mut entry {
            self.complete(requests);
        }
        entry
    }

    /// The same for the requests of an entry.
    pub fn complete(&self, requests: &mut Requests) {
        for (owner, request) in &mut requests.by_owner {
            if let Some(path) = owner.as_str().strip_prefix(KEY_PREFIX)
                && let Some(name) = self.0.get(&Following::prefix(path))
            {
                name.raise_if_late(path, request);
                name.editions(path, Some(request)).list(request, path);
            }
        }
    }
}

impl Following {
    /// What the keys of a name begin with.
    #[must_use]
    pub fn prefix(path: &str) -> String {
        format!("{}{}/", AllNames::PREFIX, data_encoding::HEXLOWER.encode(&short_hash(&[path.as_bytes()])))
    }

    /// Takes the records with the [prefix](Self::prefix) of a name.
    #[must_use]
    pub fn new(path: &str, records: Records) -> Self {
        Self { prefix: Self::prefix(path), records }
    }

    /// Applies edits of these records.
    pub fn apply(&mut self, edits: &[Edit]) {
        for edit in edits {
            match edit {
                Edit::Record(key, Some(value)) => drop(self.records.insert(key.clone(), value.clone())),
                Edit::Record(key, None) => drop(self.records.remove(key)),
                _ => {}
            }
        }
    }

    /// The CIDs of the versions that have records.
    pub fn cids(&self) -> impl Iterator<Item = Cid> {
        self.records.keys().filter_map(|key| {
            let key = key.strip_prefix(&self.prefix)?;
            key.strip_prefix(IMPORTED).or_else(|| key.strip_prefix("made/")?.split('/').nth(1))?.parse().ok()
        })
    }

    /// Whether no client has followed or stopped the name in this cluster: it comes from a backup, an import or an
    /// earlier build.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.starts().next().is_none() && ["off", "ended"].iter().all(|name| self.below(name).next().is_none())
    }

    /// Whether the name has no records, apart from what lookups have found.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.records.len() == self.below(EDITION).count()
    }

    /// Whether a client has stopped the name.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        if self.records.contains_key(&self.key("ended")) && self.below("made/").next().is_none() {
            return true;
        }
        let Some(off) = self.records.get(&self.key("off")) else { return false };
        let seen = origins(off);
        let has_ended = |on: Origin| seen.iter().any(|seen| seen.is_same_or_after(&on));
        self.starts().flat_map(|(_, on)| origins(on)).all(has_ended) && !self.lacks_start()
    }

    /// The number of the version after these. None is used twice, because an old export can bring a version back.
    #[must_use]
    pub fn next_number(&self, versions: &[Version]) -> u64 {
        versions.iter().map(|version| version.number).fold(self.highest(LAST_NUMBER), u64::max).saturating_add(1)
    }

    /// The time of the version after these. It also follows the removed ones, which can come back.
    #[must_use]
    pub fn next_time(&self, versions: &[Version], now: Timestamp) -> Timestamp {
        let times = versions.iter().map(|version| version.made_secs).chain(self.highest(LAST_TIME).try_into());
        time_after(times.map(|secs| Timestamp::from_unix(secs, 0)), now)
    }

    /// Whether the path stands for its versions alone. Without any, its unpin must not remove the pin of somebody else.
    #[must_use]
    pub fn is_only_followed(&self) -> bool {
        !self.is_inherited() && !self.records.contains_key(&self.key("plain"))
    }

    /// Whether the unpin of the path can mean this CID, if the path has no versions.
    #[must_use]
    pub fn stands_for(&self, cid: Cid) -> bool {
        let is_pinned = |value: &Vec<u8>| *value == [1] || *value == cid.to_bytes();
        self.is_inherited() || self.records.get(&self.key("plain")).is_some_and(is_pinned)
    }

    /// The edits by which a client pins the path without following it.
    #[must_use]
    pub fn pin_plainly(&self, cid: Cid) -> Vec<Edit> {
        Vec::from_iter((!self.stands_for(cid)).then(|| Edit::Record(self.key("plain"), Some(cid.to_bytes()))))
    }

    /// The latest IPNS records that its lookups have found, and those in the entry of its `latest` version. Earlier versions can
    /// be from before a client has accepted an older record.
    #[must_use]
    pub fn editions(&self, path: &str, latest: Option<&Pin>) -> Editions {
        let mut editions = Editions::default();
        self.edition_records().for_each(|(_, key, text)| editions.add_text(key, &String::from_utf8_lossy(text)));
        latest.into_iter().for_each(|version| editions.add_listed(version, path));
        editions
    }

    /// The edits that store them. Each peer has its own records, so that no merge replaces a later one.
    #[must_use]
    pub fn set_editions(&self, editions: &Editions, writer: PeerId) -> Vec<Edit> {
        let texts = BTreeMap::from_iter(editions.texts().map(|(key, text)| (key.to_string(), text.into_bytes())));
        let is_new =
            |(key, text): &(&String, &Vec<u8>)| !self.edition_records().any(|it| (it.1, it.2) == (*key, *text));
        let own = |(key, text): (_, &Vec<u8>)| {
            Edit::Record(self.key(&format!("{EDITION}{key}/{writer}")), Some(text.clone()))
        };
        let unused = self.edition_records().filter(|(_, key, _)| !texts.contains_key(*key));
        texts
            .iter()
            .filter(is_new)
            .map(own)
            .chain(unused.map(|(record, ..)| Edit::Record(record.clone(), None)))
            .collect()
    }

    /// The key of each record, its IPNS key, and its value.
    fn edition_records(&self) -> impl Iterator<Item = (&String, &str, &Vec<u8>)> {
        let begin = self.key(EDITION).len();
        self.below(EDITION).filter_map(move |(record, text)| Some((record, record[begin..].split('/').next()?, text)))
    }

    /// The edits by which any record is accepted again.
    #[must_use]
    pub fn forget_editions(&self) -> Vec<Edit> {
        self.below(EDITION).map(|(key, _)| Edit::Record(key.clone(), None)).collect()
    }

    /// Whether a peer has made this version by itself, and no client has removed it since.
    #[must_use]
    pub fn was_made(&self, version: Version) -> bool {
        self.records.contains_key(&self.key_of(version))
    }

    /// Whether the entry of this version is known to come from this cluster.
    #[must_use]
    pub fn is_own(&self, version: Version) -> bool {
        self.keys_of(version.cid, version.number, version.by).next().is_some()
    }

    /// The terms of the name, if it has any yet.
    #[must_use]
    pub fn terms(&self) -> Option<Terms> {
        self.numbered_terms().map(|(terms, _)| terms)
    }

    /// Also returns the number of the last start that they are from.
    fn numbered_terms(&self) -> Option<(Terms, u64)> {
        let parse = |record: &[u8], unnumbered| {
            let number =
                str::from_utf8(record).ok()?.split(' ').find_map(|word| word.strip_prefix(WORD_NUMBER)?.parse().ok());
            Some((Terms::parse(record)?, number.unwrap_or(unnumbered)))
        };
        let both = |one: (Terms, u64), other: (Terms, u64)| (one.0.and(other.0), one.1.max(other.1));
        let asked = self.below("terms").filter_map(|(_, record)| parse(record, u64::MAX)).reduce(both);
        let adopted = self.records.get(&self.key("adopted")).and_then(|record| parse(record, 0));
        asked.into_iter().chain(adopted.filter(|adopted| asked.is_none_or(|asked| adopted.1 > asked.1))).reduce(both)
    }

    /// The edits by which a client sets the terms, with this version. `writer` is its peer, unless the consensus orders the
    /// changes of all peers.
    #[must_use]
    pub fn set_terms(&self, version: Version, terms: Terms, writer: Option<PeerId>) -> Vec<Edit> {
        let own = self.key(&writer.map_or("terms".into(), |peer| format!("terms/{peer}")));
        let seen = self.below("terms").map(|(key, _)| key.clone()).filter(|key| *key != own);
        let removed = Vec::from_iter(seen.chain([self.key("adopted")]).map(|key| Edit::Record(key, None)));
        [vec![numbered(own, terms, version.number), given(self.start_of(version), version, terms)], removed].concat()
    }

    /// The edits by which the name gets at least these terms, until a client sets others.
    #[must_use]
    pub fn extend_terms(&self, asked: Terms) -> Vec<Edit> {
        let extended = |(terms, number): (Terms, u64)| numbered(self.key("terms/extended"), terms.and(asked), number);
        Vec::from_iter(self.numbered_terms().map(extended))
    }

    /// The edits by which a client sets the labels of this [start](labels::of_start), as it [sets the terms](Self::set_terms).
    /// Those that fit no record are only in the versions.
    #[must_use]
    pub fn set_labels(&self, start: &Pin, writer: Option<PeerId>) -> Vec<Edit> {
        let own = self.key(&writer.map_or(LABELS.into(), |peer| format!("{LABELS}/{peer}")));
        let seen = self.below(LABELS).filter(|(key, _)| **key != own).map(|(key, _)| Edit::Record(key.clone(), None));
        let stored = Some(start.to_proto()).filter(|stored| stored.len() <= RECORD_BYTES_MAX);
        [Edit::Record(own.clone(), stored)].into_iter().chain(seen).collect()
    }

    /// The edits after which the labels of the versions count alone.
    #[must_use]
    pub fn forget_labels(&self) -> Vec<Edit> {
        self.below(LABELS).map(|(key, _)| Edit::Record(key.clone(), None)).collect()
    }

    /// The labels of the last start, which the `latest` version can have missed. `None` if none are recorded, or if a later
    /// start can have made that version: one whose records have not arrived, or one at an earlier build.
    #[must_use]
    pub fn labels(&self, path: &str, (latest, entry): &(Pin, Followed)) -> Option<Pin> {
        let number = |start: &Pin| Followed::of(&start.options, path).map_or(0, |entry| entry.version);
        let given = labels::given_to(latest, path);
        let starts = self.below(LABELS).filter_map(|(_, stored)| Pin::from_proto(stored, None).ok());
        // Of two starts at once, the one counts whose request has won.
        let last = starts.max_by_key(|start| (number(start), labels::are_same(start, &given)))?;
        (number(&last) >= entry.version || self.was_made(Version::of(latest, entry))).then_some(last)
    }

    /// The edits that record the terms of a start which has left only its version: in another cluster, or at an earlier build.
    /// A name without terms gets those of its latest version. After that they only rise, and only by a later start.
    #[must_use]
    pub fn adopt(&self, path: &str, versions: &[(Pin, Followed)]) -> Vec<Edit> {
        let given = |(pin, entry): &(Pin, Followed)| Terms::given_to(pin, path, entry);
        // The version of a lookup is an update.
        let start = versions.iter().find(|(pin, _)| pin.options.pin_update.is_none());
        let number = start.map_or(0, |(_, entry)| entry.version);
        // Another cluster counts by itself.
        let is_new = |(pin, entry): &&(Pin, Followed)| {
            !self.is_own(Version::of(pin, entry))
                && versions.iter().all(|(other, its)| its.version >= number || other.timestamp <= pin.timestamp)
        };
        let adopted = match self.numbered_terms() {
            _ if self.is_stopped() => None,
            None => versions.first().map(given),
            Some((_, known)) if number <= known => None,
            Some((terms, _)) => start.filter(is_new).map(|start| terms.and(given(start))).filter(|new| *new != terms),
        };
        Vec::from_iter(adopted.map(|terms| numbered(self.key("adopted"), terms, number)))
    }

    /// The edits with which an import brings a version as it is.
    #[must_use]
    pub fn import(&self, cid: Cid) -> Vec<Edit> {
        vec![Edit::Record(self.import_of(cid), Some(vec![1]))]
    }

    /// Whether this version was made while its peer knew other terms of the name.
    #[must_use]
    pub fn has_other_terms(&self, version: Version, terms: Terms) -> bool {
        self.outdated(version, terms).next().is_some()
    }

    /// Gives the request of a version the terms of the name, and returns both, if it has missed them.
    pub fn raise_if_late(&self, path: &str, request: &mut Pin) -> Option<(Version, Terms)> {
        let version = Version::of(request, &Followed::of(&request.options, path)?);
        let terms = self.owed_to(version)?;
        terms.raise(request, path);
        Some((version, terms))
    }

    /// Gives a removed version the terms that it had missed then. One that `is_own` also gets those of a start that it does not
    /// precede, unless a client has changed it: its peer can have removed it before it knew of that.
    pub fn raise_restored(&self, path: &str, request: &mut Pin, is_own: bool) {
        let Some(entry) = Followed::of(&request.options, path) else { return };
        let owed =
            self.records.get(&self.owed_key(Version::of(request, &entry))).and_then(|record| Terms::parse(record));
        let follows =
            |(_, start): &(Terms, u64)| is_own && entry.version >= *start && Terms::remembered(request, path).is_none();
        let present = self.numbered_terms().filter(follows).map(|(terms, _)| terms);
        owed.into_iter().chain(present).for_each(|terms| terms.raise(request, path));
    }

    /// The edits with which these versions get the terms. What a client changes in them later stays.
    #[must_use]
    pub fn raised(&self, versions: &[Version], terms: Terms) -> Vec<Edit> {
        let edits = |&version: &Version| self.outdated(version, terms).map(move |key| given(key, version, terms));
        self.with_causes(versions.iter().flat_map(edits).collect())
    }

    /// The edits by which a client follows the name, with this version.
    #[must_use]
    pub fn start(&self, version: Version) -> Vec<Edit> {
        // A start in the same second as the last one must not be taken for it.
        let earlier = self.starts().flat_map(|(_, on)| origins(on));
        let secs = earlier.map(|on| on.secs.saturating_add(1)).fold(version.made_secs, i64::max);
        let origin = Origin { secs, ..Origin::of(version) };
        let own = self.key(&format!("on/{}", origin.peer));
        let started = format!("started/{}", origin.peer);
        let count = self.highest(&started).saturating_add(1);
        let cause = self.key(&format!("{CAUSE}{}/{count}", origin.peer));
        let others = self.starts().chain(self.below(CAUSE)).map(|(key, _)| key.clone());
        let others = others.filter(|key| *key != own && *key != cause);
        let removed =
            Vec::from_iter(others.chain([self.key("off"), self.key("ended")]).map(|key| Edit::Record(key, None)));
        let written = vec![
            Edit::Record(own, Some(origin.line().into())),
            Edit::Record(self.key(&started), Some(count.to_string().into())),
            Edit::Record(cause, Some(vec![1])),
            Edit::Record(self.start_of(version), version.by.map(PeerId::to_bytes)),
        ];
        [written, removed].concat()
    }

    /// The edits by which a client stops it, at a peer that has these versions. The terms stay, for a restore.
    #[must_use]
    pub fn stop(&self, seen: &[Version]) -> Vec<Edit> {
        let origins: String = seen.iter().take(ORIGINS_MAX).map(|version| Origin::of(*version).line()).collect();
        let keys = self.starts().chain(self.below(CAUSE)).map(|(key, _)| key.clone()).chain([self.key("plain")]);
        let removed = keys.map(|key| Edit::Record(key, None));
        let last = self.note_removed(seen);
        [Edit::Record(self.key("off"), Some(origins.into()))].into_iter().chain(removed).chain(last).collect()
    }

    /// The edits with which a client unpins the last version. If another peer has made one meanwhile, it was not the last.
    #[must_use]
    pub fn end(&self) -> Vec<Edit> {
        vec![Edit::Record(self.key("ended"), Some(vec![1])), Edit::Record(self.key("plain"), None)]
    }

    /// The edits with which a peer makes a version. They also remove its records for CIDs that no `current` version has.
    #[must_use]
    pub fn make(&self, new: Version, terms: Terms, current: &[Version]) -> Vec<Edit> {
        let is_own = |made: &[u8]| new.by.is_some_and(|maker| made.starts_with(&maker.to_bytes()));
        let is_kept = |key: &str| current.iter().any(|version| key.contains(&format!("/{}/", version.cid)));
        let gone = self.records.iter().filter(|(key, made)| is_own(made) && !is_kept(key));
        let gone = gone.map(|(key, _)| Edit::Record(key.clone(), None));
        self.with_causes(gone.chain([self.made(new, terms)]).collect())
    }

    /// The edits with which these versions are removed. One that an import brings back must not count as late.
    #[must_use]
    pub fn forget(&self, removed: &[Version]) -> Vec<Edit> {
        let imported =
            removed.iter().map(|version| self.import_of(version.cid)).filter(|key| self.records.contains_key(key));
        let made = removed.iter().flat_map(|version| {
            let own = [self.key_of(*version), self.start_of(*version)];
            own.into_iter().filter(|key| self.records.contains_key(key))
        });
        let owed =
            |&version: &Version| Some(Edit::Record(self.owed_key(version), Some(self.owed_to(version)?.text().into())));
        let mut earlier = Vec::from_iter(self.below("owed/").map(|(key, _)| key));
        earlier.sort_by_key(|key| Reverse(key.rsplit('/').next().and_then(|made| made.parse::<i64>().ok())));
        let ended = earlier.into_iter().skip(OWED_MAX).cloned();
        made.chain(imported)
            .chain(ended)
            .map(|key| Edit::Record(key, None))
            .chain(removed.iter().filter_map(owed))
            .collect()
    }

    /// The same, if a client or an expiry removes a version. Its CID can also have been earlier ones.
    #[must_use]
    pub fn forget_entry(&self, version: Version) -> Vec<Edit> {
        let made = self.key("made/");
        let is_earlier = |key: &&String| {
            let (number, rest) = key[made.len()..].split_once('/').unwrap_or_default();
            number.parse().is_ok_and(|number: u64| number < version.number)
                && rest.starts_with(&version.cid.to_string())
        };
        let earlier = self.below("made/").map(|(key, _)| key).filter(is_earlier);
        let earlier = earlier.map(|key| Edit::Record(key.clone(), None)).collect();
        [earlier, self.forget(&[version]), self.note_removed(&[version])].concat()
    }

    fn highest(&self, name: &str) -> u64 {
        let record = self.records.get(&self.key(name));
        record.and_then(|number| str::from_utf8(number).ok()?.parse().ok()).unwrap_or(0)
    }

    fn note_removed(&self, versions: &[Version]) -> Vec<Edit> {
        let number = versions.iter().map(|version| version.number).max();
        let secs = versions.iter().filter_map(|version| version.made_secs.try_into().ok()).max();
        let raise = |(name, value): (&str, Option<u64>)| {
            let higher = value.filter(|value| *value > self.highest(name))?;
            Some(Edit::Record(self.key(name), Some(higher.to_string().into())))
        };
        [(LAST_NUMBER, number), (LAST_TIME, secs)].into_iter().filter_map(raise).collect()
    }

    /// The edit by which a version gets later changes of these terms, also if it is made at the same time.
    #[must_use]
    pub fn made(&self, version: Version, terms: Terms) -> Edit {
        given(self.key_of(version), version, terms)
    }

    /// Whoever gets these edits then knows which starts their peer had.
    fn with_causes(&self, edits: Vec<Edit>) -> Vec<Edit> {
        let causes = self.below(CAUSE).map(|(key, value)| Edit::Record(key.clone(), Some(value.clone())));
        if edits.is_empty() { edits } else { causes.chain(edits).collect() }
    }

    /// Whether a version was made because of a start that has not arrived here.
    fn lacks_start(&self) -> bool {
        let prefix = self.key(CAUSE);
        let mut causes = self.records.keys().filter_map(|key| key.strip_prefix(&prefix)?.split_once('/'));
        causes
            .any(|(peer, count)| count.parse().is_ok_and(|count: u64| count > self.highest(&format!("started/{peer}"))))
    }

    /// Peers that start at the same time have a record each: a stop can have seen only one of them.
    fn starts(&self) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        self.below("on")
    }

    fn below(&self, name: &'static str) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        let prefix = self.key(name);
        self.records.iter().filter(move |(key, _)| key.starts_with(&prefix))
    }

    /// The keys of those records of a version that have other terms.
    fn outdated(&self, version: Version, terms: Terms) -> impl Iterator<Item = String> {
        let maker = version.by.map(PeerId::to_bytes).unwrap_or_default();
        [self.key_of(version), self.start_of(version)].into_iter().filter(move |key| {
            let given = self.records.get(key).and_then(|record| record.strip_prefix(&maker[..]));
            given.and_then(Terms::parse).is_some_and(|given| given != terms)
        })
    }

    fn owed_to(&self, version: Version) -> Option<Terms> {
        self.terms().filter(|terms| self.has_other_terms(version, *terms))
    }

    fn owed_key(&self, version: Version) -> String {
        self.key_of(version).replacen("/made/", "/owed/", 1)
    }

    fn import_of(&self, cid: Cid) -> String {
        self.key(&format!("{IMPORTED}{cid}"))
    }

    fn start_of(&self, Version { cid, number, by, .. }: Version) -> String {
        format!("{}start", self.prefix_of(cid, number, by))
    }

    fn keys_of(&self, cid: Cid, number: u64, by: Option<PeerId>) -> impl Iterator<Item = &String> {
        let prefix = self.prefix_of(cid, number, by);
        self.records.range(prefix.clone()..).map(|(key, _)| key).take_while(move |key| key.starts_with(&prefix))
    }

    fn key_of(&self, Version { cid, number, by, made_secs }: Version) -> String {
        format!("{}{made_secs}", self.prefix_of(cid, number, by))
    }

    fn prefix_of(&self, cid: Cid, number: u64, by: Option<PeerId>) -> String {
        let by = by.map(|peer| peer.to_string()).unwrap_or_default();
        self.key(&format!("made/{number}/{cid}/{by}/"))
    }

    fn key(&self, rest: &str) -> String {
        format!("{}{rest}", self.prefix)
    }
}

/// The record of the terms of a start.
fn numbered(key: String, terms: Terms, number: u64) -> Edit {
    Edit::Record(key, Some(format!("{} {WORD_NUMBER}{number}", terms.text()).into()))
}

/// The record that names the maker of a version, and the terms that it has got.
fn given(key: String, version: Version, terms: Terms) -> Edit {
    let maker = version.by.map(PeerId::to_bytes).unwrap_or_default();
    Edit::Record(key, Some([maker, terms.text().into()].concat()))
}

fn origins(record: &[u8]) -> Vec<Origin> {
    String::from_utf8_lossy(record).lines().filter_map(Origin::parse).collect()
}

/// When a peer has made a version, or has started to follow a name. It is stored as `NUMBER SECONDS PEER`.
struct Origin {
    number: u64,
    secs: i64,
    peer: String,
}

impl Origin {
    fn of(version: Version) -> Self {
        let peer = version.by.map(|peer| peer.to_string()).unwrap_or_default();
        Self { number: version.number, secs: version.made_secs, peer }
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        Some(Self {
            number: words.next()?.parse().ok()?,
            secs: words.next()?.parse().ok()?,
            peer: words.next()?.into(),
        })
    }

    fn line(&self) -> String {
        format!("{} {} {}\n", self.number, self.secs, self.peer)
    }

    fn is_same_or_after(&self, other: &Self) -> bool {
        self.peer == other.peer && self.number >= other.number && self.secs >= other.secs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(number: u64, made_secs: i64) -> Version {
        Version { cid: Cid(Default::default()), number, by: None, made_secs }
    }

    fn written(edit: Edit) -> Option<(String, Vec<u8>)> {
        match edit {
            Edit::Record(key, Some(value)) => Some((key, value)),
            _ => None,
        }
    }

    /// Whether the name is stopped after these starts, and a stop that has not seen their records.
    fn is_stopped(started: &[Version], seen: &[Version]) -> bool {
        let mut following = Following::new("/ipns/name", Records::new());
        for version in started {
            let edits = following.start(*version);
            following.records.extend(edits.into_iter().filter_map(written));
        }
        let edits = following.stop(seen);
        following.records.extend(edits.into_iter().filter_map(written));
        following.is_stopped()
    }

    #[test]
    fn a_new_version_follows_a_removed_one_by_its_number_and_its_time() {
        let mut following = Following::new("/ipns/name", Records::new());
        for removed in [version(4, 700), version(2, 300)] {
            following.records.extend(following.forget_entry(removed).into_iter().filter_map(written));
        }

        let time = following.next_time(&[version(1, 200)], Timestamp::from_unix(100, 0));
        assert_eq!((following.next_number(&[version(1, 200)]), time.unix_secs()), (5, 700));
    }

    #[test]
    fn a_stop_ends_late_versions_but_not_those_of_a_start_that_is_on_its_way() {
        let terms = Terms::of(&Pin::new(version(1, 0).cid, Default::default()), &Followed::default());
        let mut maker = Following::new("/ipns/name", Records::new());
        let first_start = maker.start(version(1, 100));
        maker.apply(&first_start);
        let late = maker.make(version(2, 110), terms, &[]);
        let stop = maker.stop(&[version(1, 100)]);
        maker.apply(&stop);
        let mut behind = maker.clone();
        let second_start = maker.start(version(3, 120));
        maker.apply(&second_start);

        behind.apply(&late);
        assert!(behind.is_stopped());
        behind.apply(&maker.make(version(4, 130), terms, &[]));
        assert!(!behind.is_stopped());
        let stop = behind.stop(&[version(4, 130)]);
        behind.apply(&stop);
        assert!(behind.is_stopped(), "a client can stop it, even if that start never arrives");
    }

    #[test]
    fn only_the_latest_removed_versions_keep_the_terms_that_they_had_missed() {
        let mut following = Following::new("/ipns/name", Records::new());
        let keys = Vec::from_iter((5..).take(OWED_MAX + 1).map(|secs| following.owed_key(version(1, secs))));
        following.records.extend(keys.iter().map(|key| (key.clone(), Vec::new())));

        assert_eq!(following.forget(&[]), [Edit::Record(keys[0].clone(), None)]);
    }

    #[test]
    fn a_stop_ends_a_start_whose_version_it_has_seen() {
        assert!(is_stopped(&[version(1, 100)], &[version(1, 100)]));
        assert!(is_stopped(&[version(1, 100)], &[version(2, 160)]), "a later version has replaced it");
    }

    #[test]
    fn a_start_that_a_stop_has_not_seen_wins() {
        let [seen, unseen] = [(); 2].map(|()| Version { by: Some(PeerId::random()), ..version(1, 100) });
        assert!(
            !is_stopped(&[unseen, seen], &[Version { made_secs: 160, ..seen }]),
            "two peers have started it at once"
        );
        assert!(!is_stopped(&[version(2, 100)], &[version(1, 100)]));
        assert!(!is_stopped(&[version(1, 160)], &[version(3, 100)]), "the name is followed again");
        assert!(!is_stopped(&[version(1, 100)], &[]));
        assert!(!is_stopped(&[version(1, 100); 2], &[version(1, 100)]), "it is followed again in the same second");
    }
}
