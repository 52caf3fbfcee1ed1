//! Remembers what the daemon held when the pinset was removed or replaced. The tracker must forget that, or it would
//! unpin everything before the pinset is back. A garbage collection that an operator asks for releases it later.
//!
//! ```text
//! peer   "former"            → when the pinset was removed, and after the times of its pins, as JSON
//!        "former-witnesses"  → who can confirm that it is back, as JSON
//!        "former-replaced"   → the new and old CIDs of its replacements, as JSON
//!        "kept"              → since when the peer has its pinset, as JSON. A cleanup removes it
//!        "former/" sort key  → empty: the daemon has held it
//!        "former-pin/" sort key  → empty: a pin, or a version that one replaces. Its stored blocks stay
//! ```

use crate::cluster::{SENT_KEYS, UPLOAD_KEYS};
use crate::placement::stored_members;
use crate::{first_pinset, known_damage};
use cluster_component::PAGE_MAX;
use cluster_core::pinset::replaced::Replacements;
use cluster_core::tracker::ended;
use cluster_core::tracker::machine::may_be_held;
use cluster_core::tracker::row::Row;
use cluster_types::store::{Batch, Datastore, DatastoreExt, DatastoreReadExt, StoreError, StoredValue, Table};
use cluster_types::{Cid, Pin, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

/// The rows from the first key to before the second outlive a cleanup.
const KEYS: [&[u8]; 2] = [b"former", b"formes"];

const SINCE: StoredValue<Timestamp> = StoredValue::new(Table::Peer, KEYS[0]);
const WITNESSES: StoredValue<Witnesses> = StoredValue::new(Table::Peer, b"former-witnesses");
const REPLACED: StoredValue<BTreeSet<(Cid, Cid)>> = StoredValue::new(Table::Peer, b"former-replaced");
const KEPT: StoredValue<Timestamp> = StoredValue::new(Table::Peer, b"kept");

/// The lists of CIDs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum List {
    Held,
    Pinset,
}

impl List {
    fn prefix(self) -> &'static [u8] {
        match self {
            Self::Held => b"former/",
            Self::Pinset => b"former-pin/",
        }
    }
}

/// The peers that can have the pinset which was removed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Witnesses {
    /// The IDs of the other members at that time.
    pub(crate) members: BTreeSet<String>,
    /// When the daemon last got a pin of it. A member that has begun again since then can lack that pin.
    pub(crate) kept_since: Timestamp,
    /// What each removed pinset had in the record [`SINCE`](cluster_core::pinset::complete::SINCE). One that began anew has another
    /// value. No bytes stand for no record, as at a follower or an earlier build. So does an empty set.
    #[serde(default)]
    pub(crate) origins: BTreeSet<Vec<u8>>,
}

impl Witnesses {
    /// Whether a pinset with this value of the record can be the one that was removed.
    pub(crate) fn know(&self, origin: &[u8]) -> bool {
        if self.origins.is_empty() { origin.is_empty() } else { self.origins.iter().all(|earlier| earlier == origin) }
    }
}

/// Call this before the index of the tracker and the members are removed. `origin` is the value by which a pinset that
/// has pins is recognized. `now` is called if there is anything to remember. The time of an earlier call stays.
///
/// # Errors
/// When the store fails.
pub fn remember(
    store: &dyn Datastore,
    pins: &mut dyn Iterator<Item = Pin>,
    replacements: &Replacements,
    origin: Option<Vec<u8>>,
    now: impl FnOnce() -> Timestamp,
) -> Result<(), StoreError> {
    let mut last_pin = None;
    loop {
        let mut batch = Batch::new();
        for pin in pins.take(PAGE_MAX) {
            last_pin = last_pin.max(Some(pin.timestamp));
            for cid in replacements.before(&pin).into_iter().chain([pin.cid]) {
                batch.put(Table::Peer, [List::Pinset.prefix(), &cid.sort_key()].concat(), Vec::new());
            }
        }
        if batch.is_empty() {
            break;
        }
        store.write(batch)?;
    }
    let mut latest = None;
    let mut rows = store.page(Table::Status, Bound::Unbounded, PAGE_MAX)?;
    while let Some((last, _)) = rows.last() {
        let mut batch = Batch::new();
        for (key, row) in rows.iter().filter_map(|(key, row)| Some((key, Row::decode(row).filter(may_be_held)?))) {
            latest = latest.max(Some(row.since));
            Cid::from_sort_key(key).iter().for_each(|cid| ended::mark(&mut batch, cid, &row, row.since));
            batch.put(Table::Peer, [List::Held.prefix(), key].concat(), Vec::new());
        }
        store.write(batch)?;
        rows = store.page(Table::Status, Bound::Excluded(last), PAGE_MAX)?;
    }
    let Some(latest) = latest.or(last_pin) else { return Ok(()) };
    // What an earlier cleanup has left is released together with this.
    REPLACED.set(store, Some(&self::replacements(store)?.into_iter().chain(replacements.pairs()).collect()))?;
    let mut witnesses = witnesses(store)?;
    witnesses.members.extend(stored_members(store)?.iter().map(ToString::to_string));
    witnesses.kept_since = witnesses.kept_since.max(latest);
    witnesses.origins.extend(origin);
    WITNESSES.set(store, Some(&witnesses))?;
    if since(store)?.is_some() {
        return Ok(());
    }
    // The pins have the times of other clocks, which can be ahead.
    let after_pins = last_pin.map(|last| last.saturating_add(Duration::from_secs(1)));
    SINCE.set(store, Some(&now().max(after_pins.unwrap_or_default())))
}

/// Removes the rows of the table `peer`, except those about what the daemon has held or received.
///
/// # Errors
/// When the store fails.
pub fn remove_other_rows(store: &dyn Datastore) -> Result<(), StoreError> {
    let mut kept = [KEYS, SENT_KEYS, UPLOAD_KEYS, ended::KEYS, known_damage::MARK_KEYS, known_damage::UNTRACED_KEYS];
    kept.sort_unstable();
    let mut from = Bound::Unbounded;
    for [first, end] in kept {
        store.remove_range(Table::Peer, from, Bound::Excluded(first))?;
        from = Bound::Included(end);
    }
    store.remove_range(Table::Peer, from, Bound::Unbounded)
}

pub(crate) fn is_held(store: &dyn Datastore, cid: &Cid) -> Result<bool, StoreError> {
    Ok(store.get(Table::Peer, &[List::Held.prefix(), &cid.sort_key()].concat())?.is_some())
}

/// Whether one of the lists has a CID.
pub(crate) fn has(store: &dyn Datastore, cid: &Cid) -> Result<bool, StoreError> {
    Ok(is_held(store, cid)? || store.get(Table::Peer, &[List::Pinset.prefix(), &cid.sort_key()].concat())?.is_some())
}

pub(crate) fn replacements(store: &dyn Datastore) -> Result<BTreeSet<(Cid, Cid)>, StoreError> {
    Ok(REPLACED.get(store)?.unwrap_or_default())
}

pub(crate) fn witnesses(store: &dyn Datastore) -> Result<Witnesses, StoreError> {
    Ok(WITNESSES.get(store)?.unwrap_or_default())
}

/// When the pinset was removed, if the daemon can still hold content of it.
///
/// # Errors
/// When the store fails.
pub fn since(store: &dyn Datastore) -> Result<Option<Timestamp>, StoreError> {
    SINCE.get(store)
}

/// Call this for an import. Its pinset takes the place of all earlier ones.
///
/// # Errors
/// When the store fails.
pub fn note_import(store: &dyn Datastore) -> Result<(), StoreError> {
    first_pinset::LOST_UPDATES.set(store, None)?;
    KEPT.set(store, Some(&Timestamp::ZERO))
}

/// Whether the pinset has begun with an import, and no cleanup has followed.
pub(crate) fn is_imported(store: &dyn Datastore) -> Result<bool, StoreError> {
    has_kept(store, Timestamp::ZERO)
}

pub(crate) fn note_start(store: &dyn Datastore, now: Timestamp) -> Result<(), StoreError> {
    if KEPT.get(store)?.is_none() { KEPT.set(store, Some(&now)) } else { Ok(()) }
}

/// Whether the peer has run, or has imported its pinset, since it was set up or cleaned.
///
/// # Errors
/// When the store fails.
pub fn has_begun(store: &dyn Datastore) -> Result<bool, StoreError> {
    Ok(KEPT.get(store)?.is_some())
}

/// Whether the peer has had its pinset since before this time, or has imported it.
pub(crate) fn has_kept(store: &dyn Datastore, before: Timestamp) -> Result<bool, StoreError> {
    Ok(KEPT.get(store)?.is_some_and(|since| since.is_zero() || since < before))
}

/// The next CIDs of a list after this one. There are none at the end.
pub(crate) fn page(store: &dyn Datastore, list: List, after: Option<&Cid>) -> Result<Vec<Cid>, StoreError> {
    let after = [list.prefix(), &after.map(Cid::sort_key).unwrap_or_default()].concat();
    let rows = store.page(Table::Peer, Bound::Excluded(&after), PAGE_MAX)?;
    Ok(rows.iter().filter_map(|(key, _)| Cid::from_sort_key(key.strip_prefix(list.prefix())?).ok()).collect())
}

pub(crate) fn forget(store: &dyn Datastore) -> Result<(), StoreError> {
    store.remove_range(Table::Peer, Bound::Included(KEYS[0]), Bound::Excluded(KEYS[1]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_datastore::MemoryStore;
    use cluster_types::{PeerId, PinOptions};

    #[test]
    fn the_pins_count_as_earlier_also_if_the_clock_is_behind() {
        let store = MemoryStore::new();
        let at = |secs| Timestamp::from_unix(secs, 0);
        let pin = Pin { timestamp: at(600), ..Pin::new(Cid(Default::default()), PinOptions::default()) };

        remember(&store, &mut [pin].into_iter(), &Replacements::default(), None, || at(10)).expect("written");

        assert_eq!(since(&store), Ok(Some(at(601))));
    }

    #[test]
    fn a_pinset_without_an_origin_is_not_taken_for_one_that_has_one() {
        let knows = |origins: &[&[u8]]| {
            let witnesses =
                Witnesses { origins: origins.iter().map(|it| it.to_vec()).collect(), ..Witnesses::default() };
            [b"".as_slice(), b"1", b"2"].map(|origin| witnesses.know(origin))
        };

        assert_eq!([knows(&[]), knows(&[b""])], [[true, false, false]; 2]);
        assert_eq!([knows(&[b"1"]), knows(&[b"1", b"2"])], [[false, true, false], [false; 3]]);
    }

    #[test]
    fn a_second_cleanup_adds_its_members_and_its_time_to_those_of_the_first() {
        let store = MemoryStore::new();
        let members = [PeerId::random(), PeerId::random()];
        for (secs, member) in [(10, members[0]), (20, members[1])] {
            let mut batch = Batch::new();
            batch.put(Table::Peer, [b"member/", &member.to_bytes()[..]].concat(), b"{}".to_vec());
            store.remove_range(Table::Peer, Bound::Included(KEYS[1]), Bound::Unbounded).expect("removed");
            store.write(batch).expect("written");
            let timestamp = Timestamp::from_unix(secs, 0);
            let pin = Pin { timestamp, ..Pin::new(Cid(Default::default()), PinOptions::default()) };
            remember(&store, &mut [pin].into_iter(), &Replacements::default(), None, || timestamp).expect("written");
        }

        let witnesses = witnesses(&store).expect("read");
        assert_eq!(witnesses.members, members.map(|peer| peer.to_string()).into());
        assert_eq!(witnesses.kept_since, Timestamp::from_unix(20, 0));
    }
}
