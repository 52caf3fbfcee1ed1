//! Chosen cases of the set: placements, traffic, the log and imports.

use super::peer::{Peer, author, id, pin, put, settings, unpin};
use cluster_core::crdt::import::Import;
use cluster_core::crdt::{Event, stored};
use cluster_datastore::MemoryStore;
use cluster_testkit::chance::numbered_cid;
use cluster_types::store::Datastore;
use cluster_types::{Edit, Owner, Pin, Requests, Timestamp};
use std::time::Duration;

/// Two peers with the same pins.
pub(super) fn pair(pins: u64) -> (Peer, Peer) {
    let (mut one, mut other) = (Peer::new(1), Peer::new(2));
    one.edit((0..pins).map(|number| put(number, &number.to_string())));
    other.pull(&mut one);
    (one, other)
}

/// Empties the log.
pub(super) fn trim(peer: &mut Peer) {
    peer.now += peer.settings.retention;
    peer.step(Event::Round(Default::default()));
    peer.rest();
    assert_eq!(peer.replica.history(Timestamp::ZERO).entries, 0);
}

#[test]
fn a_placement_neither_revives_nor_changes_a_request() {
    let (mut one, mut cut_off) = pair(3);
    let changed = Pin { allocations: vec![id(1)], ..pin(1, "changed") };
    one.edit([unpin(0), Edit::Request(Owner::SHARED, changed.clone())]);
    (0..9).for_each(|number| cut_off.edit([Edit::Place(numbered_cid(number % 3), vec![id(2)])]));
    one.pull(&mut cut_off);
    cut_off.pull(&mut one);
    for peer in [one, cut_off] {
        let pins = [0, 1, 2].map(|number| peer.requests(numbered_cid(number)).pin());
        assert_eq!(pins, [None, Some(changed.clone()), Some(Pin { allocations: vec![id(2)], ..pin(2, "2") })]);
    }
}

#[test]
fn traffic_follows_the_changes_and_not_the_pinset() {
    let [few, many] = [200, 2_000].map(|pins| {
        let (mut one, mut other) = pair(pins);
        let change = |round: u64| {
            one.edit((0..50).map(|number| put(number, &round.to_string())));
            one.rest();
            other.pull(&mut one)
        };
        let bytes: usize = (0..60).map(change).sum();
        assert!(one.replica.history(Timestamp::ZERO).generation > 1 && one.pinset() == other.pinset());
        bytes
    });
    assert!(many < few + few / 50, "{few} and {many} bytes");
}

#[test]
fn a_merge_goes_on_after_a_restart_and_skips_equal_pages() {
    let (mut one, mut other) = pair(500);
    let (whole, mut joining) = (Peer::new(3).pull(&mut one), Peer::new(4));
    let first = joining.try_pull(&mut one, 30).expect("fetched");
    joining = joining.restarted();
    assert!(first + joining.pull(&mut one) < whole + 200 && joining.pinset() == one.pinset());

    one.edit([unpin(7)]);
    trim(&mut one);
    assert!(other.pull(&mut one) < whole / 4 && other.pinset() == one.pinset());
}

#[test]
fn an_update_during_a_merge_does_not_bring_back_what_the_source_has_removed() {
    let ((mut source, mut stale), mut joining) = (pair(200), Peer::new(3));
    let first = (0..200).map(numbered_cid).min_by_key(|cid| cid.sort_key()).expect("a pin");
    source.edit([Edit::Unpin(first)]);
    stale.edit([Edit::Place(first, vec![id(2)]), put(200, "stale")]);
    joining.try_pull(&mut source, 5).expect("fetched");
    joining.edit([put(201, "own")]);
    joining.try_pull(&mut stale, 2).expect("fetched");
    assert!(joining.names().contains(&"stale".into()) && joining.replica.pin_count() < 100);
    joining.pull(&mut source);
    assert_eq!((joining.requests(first).pin(), joining.replica.pin_count()), (None, 201));
}

#[test]
fn the_updates_of_hundreds_of_starts_are_fetched() {
    let (mut one, mut other) = pair(1);
    for number in 1..300 {
        one = one.restarted();
        one.edit([put(number, "")]);
    }
    other.pull(&mut one);
    assert_eq!(other.pinset(), one.pinset());
}

#[test]
fn records_are_listed_by_prefix() {
    let mut peer = Peer::new(1);
    peer.edit(["", "user", "user/ann", "v"].map(|key| Edit::Record(key.into(), Some(key.into()))));
    let keys = |prefix| Vec::from_iter(stored::records(&peer.store, prefix).expect("read").into_keys());
    assert_eq!((keys("").len(), keys("user")), (4, vec!["user".to_owned(), "user/ann".to_owned()]));
}

#[test]
fn a_second_import_brings_back_the_pins_that_were_removed_after_the_first() {
    let mut requests = Requests::shared(pin(1, "shared"));
    requests.apply(Edit::Request(Owner::user("ann"), Pin { allocations: vec![id(1)], ..pin(1, "hers") }));
    let imported = |number| {
        let (store, stored) = (MemoryStore::new(), requests.to_proto().expect("requests"));
        let mut import = Import::begin(&store, author()).expect("begun");
        for pins in [(numbered_cid(0), pin(0, "plain").to_proto()), (numbered_cid(1), stored)].chunks(1) {
            store.write(import.add(&store, pins).expect("made")).expect("written");
        }
        store.write(import.finish(&store).0).expect("written");
        Peer::open(store, settings(number), Duration::ZERO)
    };
    let mut one = imported(1);
    one.edit([unpin(1)]);

    let mut other = imported(2);
    one.pull(&mut other);
    other.pull(&mut one);

    assert_eq!([&one, &other].map(|peer| peer.requests(numbered_cid(1))), [requests.clone(), requests]);
    one.edit([unpin(0), unpin(1)]);
    other.pull(&mut one);
    assert!(other.pinset().is_empty());
}
