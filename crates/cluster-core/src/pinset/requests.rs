//! How a new request changes those that its CID has, and which edits record that.

use super::{Refusal, refuse, sharded};
use cluster_types::{
    Cid, Edit, Owner, PeerId, Pin, PinMode, PinOptions, PinType, Purpose, Requests, StateEntry, Timestamp, minimum,
};
use std::collections::BTreeSet;

/// The most bytes of the requests for one CID, as a line of an export. Their stored form is smaller. Each change of
/// the CID reads all of them.
pub const REQUESTS_BYTES_MAX: usize = 4 << 20;

/// Makes an upload keep what the earlier request of its owner asked for: the longer life, the name unless it has one,
/// the other metadata, and the copies unless it `can_lower` them.
pub fn extend(upload: &mut Pin, earlier: &Pin, can_lower: bool) {
    if !can_lower {
        raise_copies(upload, earlier);
    }
    outlive(upload, earlier);
    let options = &mut upload.options;
    let earlier = &earlier.options;
    if options.name.is_empty() {
        options.name.clone_from(&earlier.name);
    }
    for (key, value) in earlier.metadata.iter().flatten().filter(|(key, _)| *key != minimum::KEY) {
        options.metadata.get_or_insert_default().entry(key.clone()).or_insert_with(|| value.clone());
    }
}

/// The request that an extension by this owner begins with. The shared one takes over those of uploads, as in a `pin add`.
#[must_use]
pub fn to_extend(requests: &Requests, owner: &Owner, now: Timestamp) -> Option<Pin> {
    let mut living = requests.clone();
    living.by_owner.retain(|other, request| (other == owner || other.is_replaceable()) && !request.is_expired(now));
    living.of(owner).or_else(|| living.merged().filter(|_| *owner == Owner::SHARED))
}

/// What becomes of an owner's request, if a new one for this purpose does not replace it.
#[must_use]
pub fn kept(mut own: Pin, new: &Pin, purpose: Purpose, now: Timestamp) -> Option<Pin> {
    match purpose {
        _ if own.is_expired(now) => return None,
        Purpose::Missing => {}
        Purpose::Extend if own.kind == new.kind => raise(&mut own, new),
        _ => return None,
    }
    Some(own)
}

/// Gives a request at least the life, the copies and the depth of another one.
pub fn raise(request: &mut Pin, other: &Pin) {
    raise_copies(request, other);
    outlive(request, other);
    if request.kind == PinType::Data && other.max_depth == -1 {
        request.max_depth = -1;
        request.options.mode = PinMode::Recursive;
    }
}

/// Raises each factor by itself. Those of `other` can be 0, if its client has left them out.
fn raise_copies(request: &mut Pin, other: &Pin) {
    let (min, max) = match (other.options.replication_factor_min, other.options.replication_factor_max) {
        (given, 0) | (0, given @ -1) => (given, given),
        both => both,
    };
    // Without its sign, -1 is the greatest.
    let greater = |own: i32, asked: i32| own.cast_unsigned().max(asked.cast_unsigned()).cast_signed();
    let options = &mut request.options;
    let needed = options.copies_needed().max(other.options.copies_needed());
    options.replication_factor_min = greater(options.replication_factor_min, min);
    options.replication_factor_max = greater(options.replication_factor_max, max);
    options.keep_minimum(needed);
}

/// The new root, if a client pins the CID of sharded content for this purpose. Without copies, a replacement is refused
/// as in the reference, since the default can be a copy at every peer. So is an upload, whose pin has allocations.
#[must_use]
pub fn repinned_root(existing: &Pin, request: &Pin, purpose: Purpose) -> Option<Pin> {
    let (list, asked) = (sharded::Whole::of(existing)?.list, &request.options);
    if request.kind != PinType::Data {
        return None;
    }
    if purpose == Purpose::Extend {
        let mut root = super::follow::unfollowed(existing.clone());
        raise(&mut root, request);
        return Some(root);
    }
    let is_plain = request.allocations.is_empty() && asked.pin_update.is_none();
    let options = PinOptions { shard_size: existing.options.shard_size, ..asked.clone() };
    (is_plain && names_copies(request)).then(|| sharded::root(existing.cid, list, &options))
}

/// Whether a request for this purpose is set also if too few peers can hold it. It keeps or brings back content, and that
/// matters most when peers are lost.
#[must_use]
pub fn takes_any_peers(purpose: Purpose) -> bool {
    matches!(purpose, Purpose::Missing | Purpose::Extend)
}

/// Whether a client has chosen the copies, and not left them to the defaults.
#[must_use]
pub fn names_copies(pin: &Pin) -> bool {
    (pin.options.replication_factor_min, pin.options.replication_factor_max) != (0, 0)
}

/// Makes a request live at least as long as another one.
pub fn outlive(request: &mut Pin, other: &Pin) {
    let end = &mut request.options.expire_at;
    if other.options.expire_at.is_zero() || !end.is_zero() && *end < other.options.expire_at {
        *end = other.options.expire_at;
    }
}

/// Whether a shared request [replaces](replace) others. The options of an update are not the client's choice, so they do not.
#[must_use]
pub fn replaces(pin: &Pin, purpose: Purpose) -> bool {
    purpose == Purpose::Pin && pin.options.pin_update.is_none()
}

/// Removes the requests that pinning a CID again replaces. Its copies also apply to the owners that are `following`.
pub fn replace(requests: &mut Requests, pin: &Pin, following: &[Owner]) {
    requests.by_owner.retain(|owner, _| !owner.is_replaceable());
    for (_, request) in requests.by_owner.iter_mut().filter(|(owner, _)| following.contains(owner)) {
        copy_factors(request, pin);
    }
}

/// The time of a new request: in the first second from `now` that no other owner has. Times are stored in seconds, and
/// they decide which request is the oldest, and tell the IDs of equal requests apart.
#[must_use]
pub fn free_time(requests: &Requests, owner: &Owner, now: Timestamp) -> Timestamp {
    let others = requests.by_owner.iter().filter(|(other, _)| *other != owner);
    let taken: BTreeSet<i64> = others.map(|(_, pin)| pin.timestamp.unix_secs()).collect();
    (now.unix_secs()..)
        .find(|secs| !taken.contains(secs))
        .map_or(now, |secs| Timestamp::from_unix(secs, now.subsec_nanos()))
}

/// The time of an owner's request, if another one would name the pin as soon as that time moves. An extension keeps it.
#[must_use]
pub fn time_of_rank(requests: &Requests, owner: &Owner) -> Option<Timestamp> {
    let is_ranked = |owner: &Owner| *owner != Owner::SHARED && !owner.is_followed();
    let has_rival = requests.by_owner.keys().any(|other| other != owner && is_ranked(other));
    let is_oldest = is_ranked(owner) && requests.first_owner() == Some(owner);
    requests.by_owner.get(owner).filter(|_| is_oldest && has_rival).map(|request| request.timestamp)
}

/// What an update by this owner copies: its own request, or else the combined pin. Unless there is a shared request, that
/// has the name and the metadata which the calling `user` has given it.
#[must_use]
pub fn to_update(requests: &Requests, owner: &Owner, user: &str) -> Option<Pin> {
    if let Some(own) = requests.of(owner).filter(|_| !owner.is_replaceable()) {
        return Some(own);
    }
    let mut pin = requests.pin()?;
    let mut named = requests.clone();
    named.by_owner.retain(|other, _| *other == Owner::SHARED || other.user_name() == Some(user));
    if let Some(named) = named.pin() {
        pin.options.name = named.options.name;
        pin.options.metadata = named.options.metadata;
    }
    pin.options.keep_minimum(requests.copies_needed());
    Some(pin)
}

/// These peers, and then the holders that a CID has, as far as the maximum allows.
#[must_use]
pub fn with_holders(first: &[PeerId], before: &Requests, max: usize) -> Vec<PeerId> {
    let others = before.allocations.iter().filter(|peer| !first.contains(peer));
    first.iter().chain(others).take(max).copied().collect()
}

/// The requests of two lines of an import for one CID. Each owner has the last of theirs. The later form counts, because the
/// shards of the earlier one can be gone.
#[must_use]
pub fn joined(mut earlier: Requests, mut later: Requests) -> Requests {
    earlier.by_owner.retain(|owner, _| !later.by_owner.contains_key(owner));
    if earlier.by_owner.is_empty() {
        return later;
    }
    let is_whole = later.by_owner.values().all(|request| request.kind == PinType::Data);
    for root in earlier.by_owner.values_mut().filter(|request| is_whole && request.kind == PinType::Meta) {
        *root = sharded::as_whole(root);
    }
    later.by_owner.append(&mut earlier.by_owner);
    let max = later.pin().and_then(|pin| usize::try_from(pin.options.replication_factor_max).ok());
    later.allocations = with_holders(&later.allocations, &earlier, max.unwrap_or(0));
    later
}

/// Checks the size of all requests for a CID, and of the pin that they combine to.
///
/// # Errors
/// When one of the two is too large.
pub fn check_size(requests: &Requests) -> Result<(), Refusal> {
    requests.pin().map_or(Ok(()), |pin| super::check_size(&pin.options))?;
    let mut line = Vec::new();
    StateEntry::from(requests.clone()).write_line(&mut line);
    if line.len() <= REQUESTS_BYTES_MAX {
        return Ok(());
    }
    refuse(format!(
        "the {} requests for this CID would have {} bytes, and the limit is {REQUESTS_BYTES_MAX}: use less metadata, \
         or remove other requests",
        requests.by_owner.len(),
        line.len()
    ))
}

/// The edits that lead from one state of a CID to another. The requests of the `renewed` owners are written even if they
/// are the same, so that they count against a concurrent change or removal.
#[must_use]
pub fn edits(cid: Cid, before: &Requests, after: &Requests, renewed: &[Owner]) -> Vec<Edit> {
    let new =
        after.by_owner.iter().filter(|(owner, pin)| renewed.contains(owner) || before.by_owner.get(owner) != Some(pin));
    let mut edits: Vec<Edit> =
        new.filter_map(|(owner, _)| Some(Edit::Request(owner.clone(), after.of(owner)?))).collect();
    let moves = edits.is_empty() && !after.by_owner.is_empty() && after.allocations != before.allocations;
    let gone = before.by_owner.keys().filter(|owner| !after.by_owner.contains_key(owner));
    edits.extend(gone.map(|owner| Edit::Withdraw(cid, owner.clone())));
    edits.extend(moves.then(|| Edit::Place(cid, after.allocations.clone())));
    edits
}

/// The requests that expire, each with its time. The root of sharded content stays as long as any request for it, and
/// its parts as long as the root.
pub fn expiries(requests: &Requests) -> impl Iterator<Item = (&Owner, Timestamp)> {
    let end = |request: &Pin| match request.kind {
        PinType::Data => Some(request.options.expire_at),
        PinType::Meta => requests.pin().map(|combined| combined.options.expire_at),
        _ => None,
    };
    requests.by_owner.iter().filter_map(move |(owner, request)| Some((owner, end(request).filter(|at| !at.is_zero())?)))
}

/// When the next request expires; zero if none does.
#[must_use]
pub fn next_expiry(requests: &Requests) -> Timestamp {
    expiries(requests).map(|(_, at)| at).min().unwrap_or(Timestamp::ZERO)
}

/// Gives a pin the replication factors of another, and its minimum.
pub fn copy_factors(pin: &mut Pin, from: &Pin) {
    pin.options.replication_factor_min = from.options.replication_factor_min;
    pin.options.replication_factor_max = from.options.replication_factor_max;
    pin.options.keep_minimum(from.options.copies_needed());
}
