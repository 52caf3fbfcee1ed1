//! The layout of the table `search`. Every key ends with the pin's *tail*: its time of creation and the sort key of its
//! CID. Later times sort first. The value is the bit of the pin's type.
//!
//! ```text
//! "t" + tail                              every pin
//! "n" + name in lower case + 0 + tail     every pin
//! "m" + hash of key and value + tail      each pair of its metadata
//! "p" + hash of a peer ID + tail          each peer that it is allocated to
//! "a" + tail                              if every member should hold it
//! "x" + time of expiry + tail             if it expires
//! ```
//!
//! The requests of a user have the same rows, and `"c"` + sort key, each after `"u"` + hash of the user.

use crate::pinset::digest::short_hash;
use bytes::Bytes;
use cluster_types::search::{PinOrder, name_key, seconds, time_key};
use cluster_types::store::{Batch, Table};
use cluster_types::{Owner, PeerId, Pin, Placement, Requests};
use std::collections::BTreeSet;

/// Indexes of another version are built again. Version 1 has no rows of users.
pub(crate) const VERSION: u8 = 2;

pub(super) const CID: &[u8] = b"c";
pub(super) const TIME: &[u8] = b"t";
pub(super) const NAME: &[u8] = b"n";
pub(super) const EVERYWHERE: &[u8] = b"a";
pub(super) const EXPIRY: &[u8] = b"x";

/// The keys of a pin's rows.
#[must_use]
pub fn keys(pin: &Pin) -> BTreeSet<Vec<u8>> {
    let (tail, options) = (PinOrder::Newest.position(pin), &pin.options);
    let mut keys = BTreeSet::new();
    let mut add = |prefix: &[u8]| keys.extend([[prefix, &tail].concat()]);
    add(TIME);
    add(&of_name(&options.name));
    options.metadata.iter().flatten().for_each(|(key, value)| add(&of_pair(key, value)));
    match Placement::of(pin) {
        Some(placement) if placement.is_everywhere() => add(EVERYWHERE),
        Some(placement) => placement.peers.iter().for_each(|peer| add(&of_peer(peer))),
        None => {}
    }
    if !options.expire_at.is_zero() {
        add(&[EXPIRY, &time_key(seconds(options.expire_at))].concat());
    }
    keys
}

/// Replaces the rows of a pin.
pub(crate) fn update(before: Option<&Pin>, after: Option<&Pin>, batch: &mut Batch) {
    replace(before, after, keys, batch);
}

/// Replaces the rows of the users of a CID.
pub(crate) fn update_users(before: &Requests, after: &Requests, batch: &mut Batch) {
    let users: BTreeSet<_> =
        before.by_owner.keys().chain(after.by_owner.keys()).filter(|owner| owner.is_user()).collect();
    let has_moved = before.allocations != after.allocations;
    for user in users.into_iter().filter(|user| has_moved || before.by_owner.get(user) != after.by_owner.get(user)) {
        let prefix = of_user(user);
        let keys = |pin: &Pin| {
            keys(pin)
                .into_iter()
                .chain([[CID, &pin.cid.sort_key()].concat()])
                .map(|key| [&prefix[..], &key].concat())
                .collect()
        };
        replace(before.of(user).as_ref(), after.of(user).as_ref(), keys, batch);
    }
}

fn replace(before: Option<&Pin>, after: Option<&Pin>, keys: impl Fn(&Pin) -> BTreeSet<Vec<u8>>, batch: &mut Batch) {
    let [old, new] = [before, after].map(|pin| pin.map(&keys).unwrap_or_default());
    old.into_iter().filter(|key| !new.contains(key)).for_each(|key| batch.delete(Table::Search, key));
    if let Some(pin) = after {
        let value = Bytes::copy_from_slice(&[pin.kind as u8]);
        new.into_iter().for_each(|key| batch.put(Table::Search, key, value.clone()));
    }
}

pub(super) fn of_user(user: &Owner) -> Vec<u8> {
    [&b"u"[..], &short_hash(&[user.as_str().as_bytes()])].concat()
}

pub(super) fn of_name(name: &str) -> Vec<u8> {
    [NAME, &name_key(name), &[0]].concat()
}

pub(super) fn of_pair(key: &str, value: &str) -> Vec<u8> {
    [&b"m"[..], &short_hash(&[key.as_bytes(), value.as_bytes()])].concat()
}

pub(super) fn of_peer(peer: &PeerId) -> Vec<u8> {
    [&b"p"[..], &short_hash(&[&peer.to_bytes()])].concat()
}
