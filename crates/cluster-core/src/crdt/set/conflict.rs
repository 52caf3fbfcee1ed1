//! Settles rows in which concurrent changes have met. The result is written as further changes, and not computed on
//! reading, so that every version of this program and the reference show the same pin.
//!
//! None of these changes can bring a request back: they remove additions, or add ones that go with the last request.
//! A combined version is computed from the other additions of its row, and is removed when those give another result. So
//! peers agree even if nobody fetches the combined version that one of them has written.

use super::step::Changes;
use super::{Addition, Row, Space, Step, value_of};
use crate::crdt::bridge::stamp::{is_element, is_unstamped_element};
use crate::crdt::draft::page;
use crate::pinset::follow;
use bytes::Bytes;
use cluster_types::follow::{Followed, KEY_PREFIX};
use cluster_types::pin_proto::count_allocations;
use cluster_types::store::StoreError;
use cluster_types::{Cid, Edit, Owner, PeerId, Pin, PinOptions, PinType, Requests};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Begins the value of a combination: field 1001, which readers of pins ignore. No pin begins with a greater byte, so a
/// combination wins against the versions of its own height. The field has its [`Kind`].
const COMBINATION: [u8; 2] = [0xc8, 0x3e];

/// Who has written a combination. A peer maintains those of its own kind and above, and takes the others as they are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Shared = 1,
    /// A follower has it until the shared one arrives.
    Provisional = 2,
}

/// The height and the value of the combination for each owner, and for the placement.
type Combinations = BTreeMap<Option<Owner>, (u64, Bytes)>;

impl Addition {
    /// Whether it only stands for concurrent additions of its row. It is removed when they are.
    #[must_use]
    pub fn is_combination(&self) -> bool {
        self.is_maintained_as(Kind::Shared)
    }

    fn is_maintained_as(&self, kind: Kind) -> bool {
        let mark = self.value.strip_prefix(&COMBINATION).and_then(|rest| rest.first());
        mark.is_some_and(|mark| (kind as u8..=Kind::Provisional as u8).contains(mark)) && !is_element(self)
    }

    /// Whether it is from the reference, and can have copied the entry of a version. This does not decode it. The first node
    /// of a DAG has nothing to copy from: it has its entries from an import.
    fn can_have_copied_entry(&self) -> bool {
        let has_entry = || self.value.windows(KEY_PREFIX.len()).any(|bytes| bytes == KEY_PREFIX.as_bytes());
        is_unstamped_element(self) && self.height > 1 && has_entry()
    }

    /// The request that it stands for. The reference makes no versions of names, but it and its clients copy metadata from
    /// other pins. With that, the pin of a client would end with the versions.
    fn meant_request(&self, cid: Cid, all: &[&Self]) -> Option<Pin> {
        let read = |addition: &Self| Pin::from_proto(&addition.value, Some(cid)).ok();
        let pin = read(self)?;
        // It also writes a version again to move it.
        let mut originals = all.iter().filter(|other| !other.can_have_copied_entry()).filter_map(|other| read(other));
        let is_copy = self.can_have_copied_entry()
            && !follow::is_start(&pin)
            && !originals.any(|other| Followed::all(&other.options).eq(Followed::all(&pin.options)));
        Some(if is_copy { follow::as_copy(pin) } else { pin })
    }

    /// Its value, without the mark of a combination.
    pub(super) fn unmarked(&self) -> &[u8] {
        &self.value[if self.is_combination() { COMBINATION.len() + 1 } else { 0 }..]
    }
}

impl Row {
    /// Whether it has anything but one version of one request, which counts as it is.
    fn can_conflict(&self) -> bool {
        self.0.len() > 1 || self.0.iter().any(|only| only.owner.is_none() || only.is_combination())
    }

    /// Whether a row that has just changed can need to be settled.
    pub(super) fn is_unsettled(&self, cid: Cid) -> bool {
        self.can_conflict() || self.0.iter().any(Addition::can_have_copied_entry) || self.cut_allocations(cid).is_some()
    }

    /// The allocations that stay, if there are too many: the request that wanted them was removed. The reference keeps
    /// such allocations on purpose.
    fn cut_allocations(&self, cid: Cid) -> Option<Vec<PeerId>> {
        let winners = self.winners();
        let mut pin = match winners[..] {
            [only] if is_element(only) || count_allocations(&only.value) < 2 => return None,
            [only] => Pin::from_proto(&only.value, Some(cid)).ok()?,
            _ => self.requests(cid).ok()?.pin()?,
        };
        let most = usize::try_from(pin.options.replication_factor_max).ok().filter(|most| *most > 0)?;
        let is_allowed = |placement: &&Addition| {
            let allowed = Pin::from_proto(&placement.value, Some(cid)).map(|it| it.options.replication_factor_max);
            allowed.is_ok_and(|allowed| usize::try_from(allowed) == Ok(pin.allocations.len()))
        };
        if pin.allocations.len() <= most || winners.iter().filter(|winner| winner.owner.is_none()).any(is_allowed) {
            return None;
        }
        Some(pin.allocations.drain(..most).collect())
    }

    /// A combination for exactly those requests whose highest version lacks something that another one has.
    fn combined_requests(&self, cid: Cid, kind: Kind) -> Combinations {
        let mut versions = BTreeMap::<&Option<Owner>, Vec<&Addition>>::new();
        for addition in self.0.iter().filter(|addition| addition.owner.is_some() && !addition.is_maintained_as(kind)) {
            versions.entry(&addition.owner).or_default().push(addition);
        }
        versions
            .into_iter()
            .filter(|(_, versions)| !is_settled(cid, versions))
            .filter_map(|(owner, versions)| Some((owner.clone(), combination(cid, versions, kind)?)))
            .collect()
    }

    /// The placement that goes with the combined requests, if the row lacks it.
    fn combined_placement(&self, cid: Cid, kind: Kind) -> Combinations {
        let mut row = self.clone();
        row.0.retain(|addition| addition.owner.is_some() || !addition.is_maintained_as(kind));
        // Earlier builds show a request that is alone in its row byte for byte, and that would include the mark.
        let is_alone = matches!(row.winners()[..], [only] if only.is_combination());
        let peers = row.cut_allocations(cid).or_else(|| Some(row.requests(cid).ok().filter(|_| is_alone)?.allocations));
        let pin = peers.map(|allocations| Pin { allocations, ..Pin::new(cid, PinOptions::default()) });
        pin.into_iter().map(|pin| (None, (row.height(), marked(&pin, kind)))).collect()
    }
}

impl Step<'_> {
    /// Settles the rows that this step has changed.
    pub(in crate::crdt) fn settle(&mut self) -> Result<(), StoreError> {
        let keys = std::mem::take(&mut self.unsettled);
        let mut changes = Changes::default();
        let first = self.set.next;
        for key in keys {
            let Ok(cid) = Cid::from_sort_key(&key) else { continue };
            let (change, _) = changes.of(&key);
            change.added = self.row(&key)?;
            change.removed = change.added.dots().collect();
            self.settle_row(cid, &mut change.added);
        }
        self.write_edited(changes, first)
    }

    /// Notes the next page of the rows that were stored before this start: an earlier version can have written them.
    pub(in crate::crdt) fn find_conflicts(&mut self) {
        let Some(after) = self.set.unsettled_after.take() else { return };
        // The audit, and all that read the pins, report damage.
        let Ok(page) = page(self.draft.store, Space::Pins.rows(), &after, self.set.settings.page_rows) else { return };
        let found = page.rows.into_iter().filter(|(_, row)| Row::decode(row).is_some_and(|row| row.can_conflict()));
        self.unsettled.extend(found.map(|(key, _)| key));
        self.set.unsettled_after = page.end;
    }

    fn kind(&self) -> Kind {
        if self.set.settings.is_follower { Kind::Provisional } else { Kind::Shared }
    }

    fn settle_row(&mut self, cid: Cid, row: &mut Row) {
        // Nobody would learn that a follower has removed the additions of others.
        let kind = self.kind();
        let can_remove = kind == Kind::Shared;
        if can_remove && is_moved_by_reference(cid, row) {
            self.edit_row(row, Edit::Withdraw(cid, Owner::SHARED));
        }
        let requests = row.combined_requests(cid, kind);
        self.set_combinations(row, Option::is_some, requests);
        let placement = row.combined_placement(cid, kind);
        self.set_combinations(row, Option::is_none, placement);
        if can_remove && !row.has_request() {
            row.0.clear();
        }
    }

    /// Leaves exactly these combinations for the owners that are `chosen`.
    fn set_combinations(&mut self, row: &mut Row, chosen: fn(&Option<Owner>) -> bool, wanted: Combinations) {
        let kind = self.kind();
        let is_wanted = |addition: &Addition| {
            wanted
                .get(&addition.owner)
                .is_some_and(|(height, value)| (*height, value) == (addition.height, &addition.value))
        };
        row.0.retain(|addition| !chosen(&addition.owner) || !addition.is_maintained_as(kind) || is_wanted(addition));
        for (owner, (height, value)) in wanted {
            if !row.0.iter().any(|addition| addition.owner == owner && addition.is_maintained_as(kind)) {
                self.add(row, owner, height, value);
            }
        }
    }
}

/// Whether a follower has got the shared combination of these versions. To combine that again can give another result,
/// which no other peer would show.
fn is_settled(cid: Cid, versions: &[&Addition]) -> bool {
    let (shared, others): (Vec<&Addition>, Vec<&Addition>) = versions.iter().partition(|it| it.is_combination());
    let is_shared = |(height, value): (u64, Bytes)| shared.iter().all(|it| it.height == height && it.value == value);
    !shared.is_empty() && combination(cid, others, Kind::Shared).is_some_and(is_shared)
}

/// The height and the value of the addition that combines these versions, as the requests of several owners combine.
/// `None` if the highest one says the same.
fn combination(cid: Cid, mut versions: Vec<&Addition>, kind: Kind) -> Option<(u64, Bytes)> {
    let all = versions.clone();
    versions.sort_by_key(|version| Reverse((version.height, &version.value)));
    // The reference does not remove the versions that it replaces: all below one of its elements count as replaced.
    versions.truncate(versions.iter().position(|version| is_element(version)).map_or(usize::MAX, |at| at + 1));
    // An author has seen its own versions. The change of a third peer can bring the new one before the removal of the old.
    let mut heights = BTreeMap::new();
    let mut is_last =
        |version: &Addition| *heights.entry(version.dot.author).or_insert(version.height) == version.height;
    versions.retain(|version| version.is_combination() || is_last(version));
    let [highest, others @ ..] = &versions[..] else { return None };
    if others.iter().all(|other| other.value == highest.value) && !highest.can_have_copied_entry() {
        return None;
    }
    let pin = Pin::from_proto(&highest.value, Some(cid)).ok()?;
    let mut pins = Vec::from_iter(versions.iter().filter_map(|version| version.meant_request(cid, &all)));
    // A direct pin would keep one block in place of all shards.
    if let Some(at) = pins.iter().position(|root| root.kind == PinType::Meta)
        && pins[..at].iter().all(|higher| higher.max_depth != -1)
    {
        pins[..=at].rotate_right(1);
    }
    // A client's pin wins against a part, and keeps its blocks too. Only the part gets another request, from its root.
    if let Some(at) = pins.iter().position(|pin| pin.kind == PinType::Data)
        && pins.iter().any(|pin| pin.kind.is_part())
    {
        pins[..=at].rotate_right(1);
        for part in pins.iter_mut().filter(|pin| pin.kind.is_part()) {
            part.max_depth = if part.max_depth == 0 { 0 } else { -1 };
            part.kind = PinType::Data;
        }
    }
    let owners = [Owner::SHARED].into_iter().chain((0..).map(|number: usize| Owner::from_text(number.to_string())));
    let mut requests = Requests::shared(pins[0].clone());
    requests.by_owner.extend(owners.zip(&pins).skip(1).map(|(owner, other)| (owner, other.clone())));
    let mut combined = requests.pin()?;
    // The version of a followed name is known by its entry and its time, so both come from one request.
    let has_names = |other: &&Pin| Followed::all(&other.options).eq(Followed::all(&combined.options));
    combined.timestamp = pins.iter().find(has_names).unwrap_or(&combined).timestamp;
    pins.iter().for_each(|other| follow::keep_younger(&mut combined, other));
    (combined != pin).then(|| (highest.height, marked(&combined, kind)))
}

fn marked(pin: &Pin, kind: Kind) -> Bytes {
    [&COMBINATION[..], &[kind as u8], &value_of(pin.cid, &pin.to_proto())].concat().into()
}

/// Whether the shared request is only what the reference has written to move the copies of other owners' requests. It
/// writes their combined pin again, with other allocations and a new time. A pin that has nothing but defaults can
/// also be that of a client.
fn is_moved_by_reference(cid: Cid, row: &Row) -> bool {
    let is_shared = |addition: &&Addition| addition.owner.as_ref() == Some(&Owner::SHARED);
    if !row.0.iter().any(|addition| is_shared(&addition) && is_element(addition)) {
        return false;
    }
    let (shared, others): (Vec<&Addition>, Vec<&Addition>) = row.0.iter().partition(is_shared);
    let others = Row(others.into_iter().cloned().collect());
    let Some(before) = others.requests(cid).ok().and_then(|requests| requests.pin()) else { return false };
    let is_distinct = before.label_bytes() > 0 || before.options.shard_size > 0 || !before.options.expire_at.is_zero();
    let is_move = |addition: &&Addition| {
        let Ok(pin) = Pin::from_proto(&addition.value, Some(cid)) else { return false };
        let has_moved = pin.allocations != before.allocations;
        let rest = Pin { allocations: before.allocations.clone(), timestamp: before.timestamp, ..pin };
        is_element(addition) && addition.height > others.height() && has_moved && rest == before
    };
    is_distinct && shared.iter().all(is_move)
}

#[cfg(test)]
mod tests {
    use super::super::{Author, Dot};
    use super::*;
    use crate::pinset::terms::Terms;
    use cluster_testkit::contract::{cid, pin};
    use cluster_types::Timestamp;

    const PATH: &str = "/ipns/name";

    #[test]
    fn a_pin_of_the_reference_with_a_copied_entry_is_no_version_of_a_name() {
        let with_entry = |by, pin_update| {
            let mut pin = pin(1, "release");
            pin.options.pin_update = pin_update;
            Followed { by, ..Followed::default() }.set(&mut pin.options, PATH);
            pin
        };
        let settled = |pin: &Pin, high, height| {
            let dot = Dot { author: Author { high, low: 1 }, counter: 0 };
            let value = value_of(cid(1), &pin.to_proto());
            let row = Row(vec![Addition { dot, height, owner: Some(Owner::SHARED), value }]);
            row.combined_requests(cid(1), Kind::Shared).into_values().find(|_| row.is_unsettled(cid(1)))
        };

        for copy in [with_entry(Some(PeerId::random()), None), with_entry(None, Some(cid(2)))] {
            assert_eq!(settled(&copy, 7, 7), Some((7, marked(&follow::as_copy(copy.clone()), Kind::Shared))));
            assert_eq!(settled(&copy, u64::MAX, 7), None, "early builds have made their versions in this form");
            assert_eq!(settled(&copy, 1, 1), None, "it was imported");
        }
        assert_eq!(settled(&with_entry(None, None), 7, 7), None, "a client asks to follow the name");
    }

    #[test]
    fn an_imported_version_stays_one_when_the_reference_moves_it() {
        let mut version = pin(1, "release");
        Followed { by: Some(PeerId::random()), ..Followed::default() }.set(&mut version.options, PATH);
        let [imported, moved] = [1, 7].map(|height| {
            let dot = Dot { author: Author { high: height, low: 1 }, counter: 0 };
            let placed = Pin { allocations: vec![PeerId::random()], ..version.clone() };
            Addition { dot, height, owner: Some(Owner::SHARED), value: value_of(cid(1), &placed.to_proto()) }
        });

        assert_eq!(combination(cid(1), vec![&imported, &moved], Kind::Shared), None);
    }

    #[test]
    fn a_follower_has_no_combination_next_to_the_shared_one() {
        let addition = |author: &str, (height, value)| {
            let dot = Dot { author: Author::of([author.as_bytes()]), counter: 0 };
            Addition { dot, height, owner: Some(Owner::followed(PATH)), value }
        };
        // The younger one has the lower number, and a client has changed both.
        let versions = [("one", 5, 10), ("other", 1, 20)].map(|(author, version, secs)| {
            let mut pin = Pin { timestamp: Timestamp::from_unix(secs, 0), ..pin(1, "site") };
            Followed { keep: 1, version, by: None }.set(&mut pin.options, PATH);
            Terms::remember(&mut pin);
            addition(author, (version, value_of(pin.cid, &pin.to_proto())))
        });
        let mut row = Row(versions.into());
        assert_eq!(row.combined_requests(cid(1), Kind::Provisional).len(), 1);

        let shared = row.combined_requests(cid(1), Kind::Shared);
        row.0.extend(shared.into_values().map(|shared| addition("trusted", shared)));

        assert_eq!(row.combined_requests(cid(1), Kind::Provisional), Combinations::new());
    }

    #[test]
    fn a_version_is_not_combined_with_an_earlier_one_of_its_author() {
        let version = |author: &str, height, expire_at| {
            let mut pin = pin(1, "photo");
            pin.options.expire_at = expire_at;
            let dot = Dot { author: Author::of([author.as_bytes()]), counter: height };
            Addition { dot, height, owner: Some(Owner::SHARED), value: value_of(pin.cid, &pin.to_proto()) }
        };
        let shortened = version("one", 2, Timestamp::from_unix(9, 0));
        let with = |author| combination(cid(1), vec![&version(author, 1, Timestamp::ZERO), &shortened], Kind::Shared);

        assert!(with("one").is_none());
        assert!(with("other").is_some());
    }
}
