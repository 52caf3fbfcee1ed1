//! The versions of a followed name: which pin a new one gets, and when an old one goes.

use super::labels;
use super::terms::Terms;
use cluster_types::copies::{self, CopyState, Counting, PeerCopy};
use cluster_types::follow::{Followed, KEY_PINNED_BEFORE, KEY_PREFIX};
use cluster_types::{Cid, Owner, PeerId, Pin, PinType, Purpose, Requests, Timestamp};
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeSet;
use std::time::Duration;

/// A version that nobody has fetched is given up when it has this many successors.
const UNFETCHED_MAX: usize = 3;

/// How long a resolver can keep an answer. Few names ask for more.
const CACHED_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Begins the key of an entry that the reference has written, and that makes no version. The path follows.
const COPY_PREFIX: &str = "follow-copy:";

/// How much of a version the peers hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copies {
    /// As many copies as it needs.
    Complete,
    /// Fewer, or some peers did not answer.
    Partial,
    /// All of its peers have answered that they lack it, and none is receiving it.
    Unfetched,
}

impl Copies {
    /// Takes the copies of the peers that should hold a version. If all members should, all must have it.
    #[must_use]
    pub fn of(pin: &Pin, copies: &[PeerCopy]) -> Self {
        let is_holder =
            |state: &CopyState| *state != CopyState::Refuses && !(pin.is_everywhere() && state.is_optional());
        let mut holders = copies.iter().map(|copy| copy.state).filter(is_holder);
        let is_unfetched = |state| matches!(state, CopyState::Fetching | CopyState::Retrying(_) | CopyState::Failed(_));
        if copies::count(copies, Counting::Staying) >= pin.options.copies_needed()
            && (!pin.is_everywhere() || holders.clone().all(|state| state.counts(Counting::Staying)))
        {
            return Self::Complete;
        }
        // A peer that refuses to answer can have a copy.
        let is_known = copies.iter().all(|copy| copy.state.is_answer());
        let is_arriving = copies.iter().any(|copy| copy.said.progress.is_some_and(|got| got.blocks + got.bytes > 0));
        let is_arriving = is_arriving || copies::count(copies, Counting::Available) > 0;
        if is_known && !is_arriving && holders.all(is_unfetched) { Self::Unfetched } else { Self::Partial }
    }
}

/// The peer whose later versions alone can replace this one, while it is young. Any other peer can have got what the name
/// was before it, from a cache.
#[must_use]
pub fn replaced_only_by((pin, followed): &(Pin, Followed), now: Timestamp) -> Option<PeerId> {
    followed.by.filter(|_| now.saturating_since(pin.timestamp) < CACHED_MAX)
}

/// Whether the time of a version is more than a day ahead. A wrong clock must not set the time of all later ones.
fn is_far_ahead(made: Timestamp, now: Timestamp) -> bool {
    made.saturating_since(now) > CACHED_MAX
}

/// The time of a version that follows those with these times. It is not before them, even if a clock is behind.
#[must_use]
pub fn time_after(times: impl IntoIterator<Item = Timestamp>, now: Timestamp) -> Timestamp {
    times.into_iter().filter(|made| !is_far_ahead(*made, now)).fold(now, Timestamp::max)
}

/// Whether this content is the latest of these versions, which are in the order of their numbers, and also the youngest.
/// If a name resolves to any other, that needs a new version to count as later than all of them.
#[must_use]
pub fn is_latest(cid: Cid, versions: &[(Pin, Followed)], now: Timestamp) -> bool {
    let Some(((latest, _), others)) = versions.split_first() else { return false };
    let mut times = others.iter().map(|(other, _)| other.timestamp);
    latest.cid == cid && times.all(|made| made <= latest.timestamp || is_far_ahead(made, now))
}

/// What decides whether a version goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// How much of it the peers hold.
    pub copies: Copies,
    /// The peer that has made it.
    pub by: Option<PeerId>,
    /// Its number. Versions that were made at once share one.
    pub number: u64,
    /// When it was made.
    pub made: Timestamp,
    /// See [`replaced_only_by`].
    pub replaced_only_by: Option<PeerId>,
}

/// Returns for each version, the latest first, whether it goes. A version with any copy goes only when `keep` later
/// ones are complete. The first is the current one. Any other is later only by its time, and if its number is not lower:
/// other clusters, and the sides of a partition, count by themselves, and clocks can be wrong.
#[must_use]
pub fn superseded(versions: &[Standing], keep: usize) -> Vec<bool> {
    let decide = |(at, version): (usize, &Standing)| {
        let counts = |later: &&Standing| version.replaced_only_by.is_none_or(|only| later.by == Some(only));
        let is_later = |(place, other): &(usize, &Standing)| match other.made.cmp(&version.made) {
            _ if at == 0 || *place == 0 => *place < at,
            Ordering::Greater => other.number >= version.number,
            Ordering::Equal => *place < at && other.by == version.by,
            Ordering::Less => false,
        };
        let later = versions.iter().enumerate().filter(is_later).map(|(_, other)| other).filter(counts);
        let complete = later.clone().filter(|later| later.copies == Copies::Complete).count();
        let is_given_up = version.copies == Copies::Unfetched && (complete > 0 || later.count() >= UNFETCHED_MAX);
        complete >= keep.max(1) || is_given_up
    };
    versions.iter().enumerate().map(decide).collect()
}

/// Whether a peer should hold the `old` version, and not the other one.
#[must_use]
pub fn has_other_holder(old: &Pin, other: &Pin) -> bool {
    // The request of a name has no allocations if another owner wants the content at every peer.
    let lacks = |peer| !other.allocations.contains(peer);
    !other.allocations.is_empty() && (old.allocations.is_empty() || old.allocations.iter().any(lacks))
}

/// The request for the next version. It has the options and the peers of `template`, so that these fetch only what has
/// changed.
#[must_use]
pub fn next_version(template: &Pin, cid: Cid, path: &str, followed: Followed, now: Timestamp) -> Pin {
    let mut pin = Pin { cid, timestamp: now, ..unfollowed(template.clone()) };
    if cid != template.cid {
        pin.options.pin_update = Some(template.cid);
    }
    followed.set(&mut pin.options, path);
    labels::copy(&mut pin, &labels::given_to(template, path));
    // The record of the terms can be older, because earlier builds do not write it.
    let mut given = Terms::given_to(template, path, &followed);
    given.keep = followed.keep;
    given.raise(&mut pin, path);
    pin
}

/// What the `next` version becomes if its content is an `earlier` one. That keeps its labels and its peers, and loses neither
/// life nor copies.
#[must_use]
pub fn rolled_back(earlier: &Pin, next: &Pin) -> Pin {
    let mut pin = Pin { allocations: earlier.allocations.clone(), ..next.clone() };
    labels::copy(&mut pin, earlier);
    labels::remember(&mut pin, next);
    super::requests::raise(&mut pin, earlier);
    pin
}

/// The request that makes a CID a version of this name, with its allocations. Any owner can have it.
#[must_use]
pub fn version(requests: &Requests, path: &str) -> Option<(Pin, Followed)> {
    let whole = requests.by_owner.iter().filter(|(_, pin)| can_be_version(pin));
    let all = whole.filter_map(|(owner, pin)| Some((owner, Followed::of(&pin.options, path)?)));
    let (owner, followed) = all.max_by_key(|(owner, followed)| (followed.version, owner.is_followed()))?;
    Some((requests.of(owner)?, followed))
}

/// The versions of a name among these CIDs, the latest first.
#[must_use]
pub fn versions<'a>(all: impl IntoIterator<Item = &'a Requests>, path: &str) -> Vec<(Pin, Followed)> {
    let mut versions = Vec::from_iter(all.into_iter().filter_map(|requests| version(requests, path)));
    // Of two versions that were made at once, a client's is the later one: it has the new options. A lookup's is an update.
    versions
        .sort_by_key(|(pin, followed)| Reverse((followed.version, pin.options.pin_update.is_none(), pin.timestamp)));
    versions
}

/// The names of which a CID is a version.
#[must_use]
pub fn names(requests: &Requests) -> BTreeSet<&str> {
    let whole = requests.by_owner.values().filter(|request| can_be_version(request));
    whole.flat_map(|request| Followed::all(&request.options)).map(|(path, _)| path).collect()
}

/// Gives each name in the shared request a request of its own. Peers that know no requests keep names there.
pub fn separate(requests: &mut Requests) {
    let Some(shared) = requests.by_owner.remove(&Owner::SHARED) else { return };
    let mut rest = Some(shared.clone());
    for (path, followed) in Followed::all(&shared.options).filter(|_| can_be_version(&shared)) {
        let own = requests.by_owner.entry(Owner::followed(path)).or_insert_with(|| unfollowed(shared.clone()));
        if Followed::of(&own.options, path).is_none_or(|known| known.version < followed.version) {
            // With all its words: they can be the terms of the name.
            let key = format!("{KEY_PREFIX}{path}");
            let entry = shared.options.metadata.iter().flat_map(|all| all.get(&key)).cloned();
            own.options.metadata.get_or_insert_default().extend(entry.map(|entry| (key.clone(), entry)));
        }
        rest = rest.and_then(|rest| released(rest, path));
    }
    requests.by_owner.extend(rest.map(|rest| (Owner::SHARED, rest)));
}

/// Keeps the requests of names and of clients apart. `own` is the request that the owner has.
///
/// A lookup or an import never shortens the life of a version, which a client can have chosen, or makes it older. And
/// a client's request stands for no name, even if it has copied the metadata of a version, because a lookup would remove
/// it.
#[must_use]
pub fn as_request(owner: &Owner, mut pin: Pin, purpose: Purpose, own: Option<&Pin>, now: Timestamp) -> Pin {
    match (owner.is_followed(), purpose.is_verbatim()) {
        (true, true) => {
            own.into_iter().for_each(|own| super::requests::outlive(&mut pin, own));
            own.filter(|own| !is_far_ahead(own.timestamp, now)).into_iter().for_each(|own| keep_younger(&mut pin, own));
        }
        (false, false) => pin = unfollowed(pin),
        _ => {}
    }
    pin
}

/// Gives a version the entries and the time of another request for its names and its CID, if that was made later. The
/// higher number can be that of an import, and would make it pass for older than it is.
pub(crate) fn keep_younger(version: &mut Pin, other: &Pin) {
    let paths = |pin: &Pin| Vec::from_iter(Followed::all(&pin.options).map(|(path, _)| format!("{KEY_PREFIX}{path}")));
    let keys = paths(version);
    if keys.is_empty() || other.timestamp <= version.timestamp || keys != paths(other) {
        return;
    }
    let entries = other.options.metadata.iter().flatten().filter(|(key, _)| keys.contains(key));
    version.options.metadata.get_or_insert_default().extend(entries.map(|(key, entry)| (key.clone(), entry.clone())));
    version.timestamp = other.timestamp;
}

/// Whether a client has written the entries of this pin, to follow names. Those of a version name the peer that has made it.
#[must_use]
pub fn is_start(pin: &Pin) -> bool {
    pin.options.pin_update.is_none() && Followed::all(&pin.options).all(|(_, entry)| entry.by.is_none())
}

/// An ordinary pin that still shows the entries which it has copied. They can also be all that an import has left of a name.
#[must_use]
pub fn as_copy(mut pin: Pin) -> Pin {
    let metadata = pin.options.metadata.get_or_insert_default();
    let renamed = |(key, entry): (&String, &String)| {
        Some((format!("{COPY_PREFIX}{}", key.strip_prefix(KEY_PREFIX)?), entry.clone()))
    };
    metadata.extend(Vec::from_iter(metadata.iter().filter_map(renamed)));
    unfollowed(pin)
}

/// The names whose entries a pin has [copied](as_copy).
pub fn copied_names(pin: &Pin) -> impl Iterator<Item = &str> {
    pin.options.metadata.iter().flatten().filter_map(|(key, _)| key.strip_prefix(COPY_PREFIX))
}

/// A pin without its metadata about followed names.
#[must_use]
pub fn unfollowed(mut pin: Pin) -> Pin {
    pin.options.metadata.iter_mut().for_each(|metadata| metadata.retain(|key, _| !is_about_following(key)));
    pin
}

/// Who gets a version that is restored as an ordinary pin. As the shared request, it would rename a client's pin, or keep
/// that from being restored. But peers that know no requests keep that very pin and the version in one.
#[must_use]
pub fn ordinary_owner(version: &Pin, path: &str) -> Owner {
    let is_also_pinned = version.options.metadata.iter().any(|metadata| metadata.contains_key(KEY_PINNED_BEFORE));
    if is_also_pinned { Owner::SHARED } else { Owner::restored(path) }
}

/// That owner, and that pin.
#[must_use]
pub fn as_ordinary(version: Pin, path: &str, now: Timestamp) -> (Owner, Pin) {
    let owner = ordinary_owner(&version, path);
    let mut pin = Pin { timestamp: now, ..unfollowed(version) };
    pin.options.pin_update = None;
    (owner, pin)
}

/// What remains of a request when it is not a version of this name any more. `None`: nothing.
#[must_use]
pub fn released(mut pin: Pin, path: &str) -> Option<Pin> {
    pin.options.metadata.as_mut()?.remove(&format!("{KEY_PREFIX}{path}"));
    if Followed::all(&pin.options).next().is_none() {
        pin.options.metadata.as_mut()?.remove(KEY_PINNED_BEFORE)?;
    }
    Some(pin)
}

/// Removes a version of a name from the requests for its CID. A request that also stands for something else only loses its
/// entry for this name.
pub fn release(requests: &mut Requests, path: &str) {
    let rest = |(owner, pin): (Owner, Pin)| match Followed::of(&pin.options, path) {
        Some(_) if can_be_version(&pin) => Some((owner, released(pin, path)?)),
        _ => Some((owner, pin)),
    };
    requests.by_owner = std::mem::take(&mut requests.by_owner).into_iter().filter_map(rest).collect();
}

/// Whether a pin exists only for one name, so that its options are those of that name.
#[must_use]
pub fn is_exclusive(pin: &Pin) -> bool {
    pin.options.metadata.iter().flatten().filter(|(key, _)| is_about_following(key)).count() == 1
}

/// The pins of sharded content can have copied the metadata of a version, at the reference or an earlier build.
fn can_be_version(request: &Pin) -> bool {
    request.kind == PinType::Data
}

pub(super) fn is_about_following(key: &str) -> bool {
    key.starts_with(KEY_PREFIX) || key == KEY_PINNED_BEFORE
}

#[cfg(test)]
mod tests {
    use super::Copies::{Complete, Partial, Unfetched};
    use super::*;
    use cluster_testkit::contract::{cid, pin};

    fn of_one_peer(versions: &[Copies], keep: usize) -> Vec<bool> {
        let by = Some(PeerId::random());
        superseded(
            &Vec::from_iter(versions.iter().map(|copies| Standing {
                copies: *copies,
                by,
                number: 1,
                made: Timestamp::ZERO,
                replaced_only_by: by,
            })),
            keep,
        )
    }

    fn made(number: u64, secs: i64) -> Standing {
        Standing { copies: Complete, by: None, number, made: Timestamp::from_unix(secs, 0), replaced_only_by: None }
    }

    #[test]
    fn a_version_is_later_by_its_time_unless_its_number_is_lower() {
        let of_other = Standing { by: Some(PeerId::random()), ..made(2, 1) };

        assert_eq!(superseded(&[made(3, 0), made(2, 1), made(1, 2)], 2), [false; 3]);
        assert_eq!(superseded(&[made(3, 1), of_other, made(1, 1)], 2), [false; 3]);
        assert_eq!(superseded(&[made(3, 1), made(2, 1), made(1, 1)], 2), [false, false, true]);
        assert_eq!(superseded(&[made(2, 3), made(1, 1), made(1, 2)], 2), [false, true, false]);
        assert_eq!(superseded(&[made(1, 1), made(1, 2)], 1), [false, true], "the current one stays");
    }

    #[test]
    fn the_versions_of_other_peers_replace_only_an_old_one() {
        let [one, other] = [(); 2].map(|()| Some(PeerId::random()));
        let young = |by| Standing { by, replaced_only_by: by, ..made(1, 0) };
        let old = Standing { replaced_only_by: None, ..young(one) };

        assert_eq!(superseded(&[young(other), young(other), young(one), old], 1), [false, true, false, true]);
        assert_eq!(superseded(&[young(other), Standing { copies: Unfetched, ..young(one) }], 1), [false, false]);
    }

    #[test]
    fn a_new_version_is_not_older_than_the_others_unless_their_clock_was_far_ahead() {
        let at = |secs| Timestamp::from_unix(secs, 0);
        let after = |secs| time_after([at(secs)], at(1_000));

        assert_eq!([after(900), after(1_500), after(1_000_000)], [at(1_000), at(1_500), at(1_000)]);
    }

    #[test]
    fn a_version_is_unfetched_only_if_no_peer_can_have_a_copy() {
        use CopyState::{Damaged, Failed, Fetching, Refuses, Silent, Whole};
        let of = |min: i32, states: [CopyState; 2]| {
            let mut pin = Pin::new(Cid(Default::default()), Default::default());
            (pin.options.replication_factor_min, pin.options.replication_factor_max) = (min, min);
            Copies::of(&pin, &states.map(|state| PeerCopy::new(PeerId::random(), state)))
        };
        let reason = copies::Reason::Other;
        assert_eq!([of(1, [Whole, Silent]), of(-1, [Whole, Refuses])], [Complete; 2]);
        assert_eq!([of(2, [Whole, Fetching]), of(-1, [Whole, Silent])], [Partial; 2]);
        assert_eq!([of(1, [Damaged(reason), Fetching]), of(1, [Refuses, Fetching])], [Partial; 2]);
        assert_eq!(of(1, [Failed(reason), Fetching]), Unfetched);
    }

    #[test]
    fn a_version_with_a_copy_goes_only_when_enough_later_ones_are_complete() {
        assert_eq!(of_one_peer(&[Complete, Complete, Partial], 1), [false, true, true]);
        assert_eq!(of_one_peer(&[Complete, Partial, Complete, Complete], 2), [false, false, false, true]);
        assert_eq!(
            of_one_peer(&[Unfetched, Partial, Unfetched, Unfetched, Partial], 1),
            [false, false, false, true, false]
        );
        assert_eq!(of_one_peer(&[Complete, Unfetched, Complete], 2), [false, true, false]);
    }

    #[test]
    fn a_combined_pin_stays_while_a_user_or_another_name_needs_it() {
        let (followed, users) = (Followed { keep: 1, version: 2, by: None }, pin(2, "mine"));
        let of = |path| (Owner::followed(path), next_version(&pin(1, "site"), cid(2), path, followed, users.timestamp));
        let mut requests = Requests { by_owner: [of("/ipns/a"), of("/ipns/b")].into(), ..Requests::default() };
        let without_both =
            |requests: &Requests| released(released(requests.pin().unwrap(), "/ipns/a").unwrap(), "/ipns/b");

        let mut rewritten = Requests::shared(requests.pin().unwrap());
        separate(&mut rewritten);
        assert_eq!(rewritten, requests);
        assert_eq!(without_both(&requests), None);

        requests.by_owner.insert(Owner::user("ann"), users);
        let left = without_both(&requests).unwrap();
        assert_eq!((left.options.name.as_str(), left.options.metadata.unwrap().len()), ("mine", 0));
    }
}
