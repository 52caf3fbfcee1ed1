//! Which versions a pin replaces. Their blocks are kept until it is complete. `pin_update` names only one, and is lost
//! with the next change of its request, so each replacement also has a record.
//!
//! ```text
//! replaced/NEW/OLD    when it was asked for, in Unix seconds, as text. It is written before the request
//! ```

use cluster_types::account::Records;
use cluster_types::{Cid, Edit, Pin, PinType, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The beginning of the keys.
pub const PREFIX: &str = "replaced/";

/// No record ends earlier, because it can reach a peer before its pin.
const AGE_MIN_SECS: i64 = 60 * 60;

/// The beginning of the keys for the versions that this CID replaces.
#[must_use]
pub fn prefix_of(new: Cid) -> String {
    format!("{PREFIX}{new}/")
}

/// The edit that sets the record of one replacement.
#[must_use]
pub fn record(new: Cid, old: Cid, now: Timestamp) -> Edit {
    Edit::Record(key(new, old), Some(now.unix_secs().to_string().into()))
}

fn key(new: Cid, old: Cid) -> String {
    format!("{}{old}", prefix_of(new))
}

/// For each new CID, the old ones with the times of their records.
#[derive(Debug, Default)]
pub struct Replacements(BTreeMap<Cid, BTreeMap<Cid, i64>>);

impl Replacements {
    /// Reads the records. Other ones are ignored.
    #[must_use]
    pub fn read(records: &Records) -> Self {
        let parse = |(key, value): (&String, &Vec<u8>)| {
            let (new, old) = key.strip_prefix(PREFIX)?.split_once('/')?;
            Some((new.parse().ok()?, old.parse().ok()?, str::from_utf8(value).ok()?.parse().ok()?))
        };
        let mut all = Self::default();
        for (new, old, secs) in records.iter().filter_map(parse) {
            all.0.entry(new).or_default().insert(old, secs);
        }
        all
    }

    /// Each new CID, with one that it replaces.
    pub fn pairs(&self) -> impl Iterator<Item = (Cid, Cid)> {
        self.successors().flat_map(|new| self.replaced_by(new).map(move |old| (new, old)))
    }

    /// The CIDs that replace others.
    pub fn successors(&self) -> impl Iterator<Item = Cid> {
        self.0.keys().copied()
    }

    /// The versions that a pin replaces, also through earlier replacements. Sharded content comes only from whole uploads, so a record
    /// for its root is that of a refused update, or of an earlier pin.
    #[must_use]
    pub fn before(&self, pin: &Pin) -> BTreeSet<Cid> {
        if pin.kind == PinType::Meta {
            return BTreeSet::new();
        }
        self.reached_from(self.replaced_by(pin.cid).chain(pin.options.pin_update).collect())
    }

    /// The edits before `new` is pinned in place of `old`. If that `is_stored` completely at a peer, the versions before it
    /// are not needed. Otherwise they are, also if its pin has come without a record, as from an import.
    #[must_use]
    pub fn replace(&self, old: &Pin, is_stored: bool, new: Cid, now: Timestamp) -> Vec<Edit> {
        let mut edits: Vec<Edit> = match is_stored {
            true => self.replaced_by(old.cid).map(|earlier| Edit::Record(key(old.cid, earlier), None)).collect(),
            false => old.options.pin_update.iter().map(|earlier| record(old.cid, *earlier, now)).collect(),
        };
        edits.push(record(new, old.cid, now));
        edits
    }

    /// The edits that remove the records which neither one of these incomplete pins needs, nor a recent replacement.
    #[must_use]
    pub fn ended(&self, incomplete: &[Pin], now: Timestamp) -> Vec<Edit> {
        let is_recent = |secs: &i64| now.unix_secs().saturating_sub(*secs) < AGE_MIN_SECS;
        let recent = self.0.iter().filter(|(_, old)| old.values().any(is_recent));
        let mut needed: BTreeSet<Cid> = recent.flat_map(|(new, old)| old.keys().chain([new])).copied().collect();
        let incomplete = incomplete.iter().filter(|pin| pin.kind != PinType::Meta);
        let incomplete = incomplete.flat_map(|pin| pin.options.pin_update.into_iter().chain([pin.cid]));
        needed.extend(self.reached_from(incomplete.collect()));
        let ended = self.pairs().filter(|(new, _)| !needed.contains(new));
        ended.map(|(new, old)| Edit::Record(key(new, old), None)).collect()
    }

    fn replaced_by(&self, new: Cid) -> impl Iterator<Item = Cid> {
        self.0.get(&new).into_iter().flat_map(|old| old.keys().copied())
    }

    /// These CIDs, and all that they replace.
    fn reached_from(&self, mut open: Vec<Cid>) -> BTreeSet<Cid> {
        let mut found = BTreeSet::new();
        while let Some(cid) = open.pop() {
            if found.insert(cid) {
                open.extend(self.replaced_by(cid));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::PinOptions;

    #[test]
    fn the_root_of_sharded_content_replaces_nothing() {
        let [new, old] = ["bafkqaaa", "bafkqabtnn53gs3th"].map(|text| text.parse::<Cid>().expect("a CID"));
        let all = Replacements::read(&Records::from([(key(new, old), b"0".to_vec())]));
        let now = Timestamp::from_unix(AGE_MIN_SECS, 0);
        let outcome = |kind| {
            let pin = Pin { kind, ..Pin::new(new, PinOptions::default()) };
            (all.before(&pin), all.ended(&[pin], now))
        };

        assert_eq!(outcome(PinType::Data), ([old].into(), vec![]));
        assert_eq!(outcome(PinType::Meta), ([].into(), vec![Edit::Record(key(new, old), None)]));
    }
}
