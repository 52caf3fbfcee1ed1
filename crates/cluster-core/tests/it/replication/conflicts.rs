//! Chosen cases in which concurrent changes meet.

use super::peer::{Peer, id, pin, unpin};
use super::plain::Plain;
use super::set::{pair, trim};
use cluster_core::crdt::Settings;
use cluster_core::crdt::set::Space;
use cluster_core::pinset::sharded::{self, Whole};
use cluster_testkit::chance::numbered_cid;
use cluster_types::follow::Followed;
use cluster_types::{Edit, Owner, Pin, PinMode, PinType, Timestamp};

/// A version of pin 0. It expires at this second, unless that is 0.
fn version(name: &str, end: i64, copies: u64) -> Pin {
    let mut pin = Pin { allocations: (0..copies).map(id).collect(), ..pin(0, name) };
    pin.options.replication_factor_max = copies as i32;
    pin.options.expire_at = if end == 0 { Timestamp::ZERO } else { Timestamp::from_unix(end, 0) };
    pin
}

fn request(pin: Pin) -> Edit {
    Edit::Request(Owner::SHARED, pin)
}

fn exchange(one: &mut Peer, other: &mut Peer) {
    for _ in 0..3 {
        one.pull(other);
        other.pull(one);
    }
}

fn shown(peer: &Peer) -> Option<Pin> {
    peer.requests(numbered_cid(0)).pin()
}

/// The first peer has the higher version, which expires, and has more copies.
fn in_conflict() -> (Peer, Peer) {
    let (mut one, mut other) = pair(1);
    (0..3).for_each(|_| one.edit([request(version("busy", 9, 2))]));
    other.edit([request(version("calm", 0, 1))]);
    (one, other)
}

#[test]
fn concurrent_versions_have_the_longest_life_and_the_most_copies_also_at_the_reference() {
    let (mut one, mut other) = in_conflict();
    let mut plain = Plain::default();

    exchange(&mut one, &mut other);
    plain.meet(&mut one);

    assert_eq!(one.pinset()[&numbered_cid(0)], version("busy", 0, 2).to_proto());
    assert!(one.pinset() == other.pinset() && one.pinset() == plain.pinset());
}

/// What two peers show after the first has made the higher version.
fn combined(higher: &Pin, lower: &Pin) -> Pin {
    let (mut one, mut other) = pair(1);
    (0..3).for_each(|_| one.edit([request(higher.clone())]));
    other.edit([request(lower.clone())]);
    exchange(&mut one, &mut other);
    assert_eq!(shown(&one), shown(&other));
    shown(&one).expect("pinned")
}

#[test]
fn a_sharded_root_wins_against_a_direct_pin() {
    let root = sharded::root(numbered_cid(0), numbered_cid(1), &version("root", 0, 1).options);
    let mut direct = Pin { max_depth: 0, ..version("direct", 0, 2) };
    direct.options.mode = PinMode::Direct;

    for pin in [combined(&direct, &root), combined(&root, &direct)] {
        assert_eq!((Whole::of(&pin), pin.options.replication_factor_max), (Whole::of(&root), 2));
    }
}

#[test]
fn a_shard_and_a_pin_of_its_cid_at_the_same_time_both_keep_their_blocks() {
    let whole = Whole { root: numbered_cid(1), list: numbered_cid(2) };
    let shard = sharded::shard(numbered_cid(0), 0, None, 9, &version("root", 0, 1).options);
    let cases = [
        (whole.owner(), 0, (PinType::Shard, 1)),
        (whole.owner(), -1, (PinType::Shard, -1)),
        (Owner::SHARED, 0, (PinType::Data, -1)),
        (Owner::SHARED, -1, (PinType::Data, -1)),
    ];
    for (owner, max_depth, combined) in cases {
        for (of_shard, of_pin) in [(1, 3), (3, 1)] {
            let (mut one, mut other) = pair(1);
            (0..of_shard).for_each(|_| one.edit([Edit::Request(owner.clone(), shard.clone())]));
            (0..of_pin).for_each(|_| other.edit([request(Pin { max_depth, ..version("plain", 0, 1) })]));

            exchange(&mut one, &mut other);

            let form = |peer| shown(peer).map(|pin| (pin.kind, pin.max_depth));
            assert_eq!([&one, &other].map(form), [Some(combined); 2]);
        }
    }
}

#[test]
fn concurrent_versions_of_a_name_combine_to_the_youngest() {
    let made = |by, number| {
        let mut pin = Pin { timestamp: Timestamp::from_unix(by as i64, 0), ..version("site", 0, 1) };
        Followed { keep: 1, version: number, by: Some(id(by)) }.set(&mut pin.options, "/ipns/a");
        pin
    };
    for (higher, lower) in [(made(1, 2), made(2, 2)), (made(1, 2), made(2, 3)), (made(1, 3), made(2, 2))] {
        let pin = combined(&higher, &lower);
        assert_eq!(pin.to_proto(), lower.to_proto(), "the one that was made last");
        assert_eq!(combined(&lower, &higher).to_proto(), lower.to_proto());
    }
}

#[test]
fn a_combination_does_not_outlive_its_versions() {
    let (mut one, mut other) = in_conflict();
    let mut third = Peer::new(3);
    third.pull(&mut one);
    third.pull(&mut other);

    // Each removes the version that it has seen.
    one.edit([unpin(0)]);
    third.pull(&mut one);
    assert_eq!(shown(&third), Some(version("calm", 0, 1)));
    other.edit([unpin(0)]);
    exchange(&mut other, &mut third);
    exchange(&mut one, &mut third);

    assert_eq!([&one, &other, &third].map(shown), [None, None, None]);
}

/// One peer has removed a pin, and the second of the result has made it again, with a shorter life. The first still has the
/// old version, and has asked the second this many times. The removal is not in the log there, so it arrives last.
fn lagging(requests: usize) -> (Peer, Peer) {
    let (mut behind, mut remover) = pair(1);
    behind.edit([request(version("old", 0, 2))]);
    remover.pull(&mut behind);
    let mut ahead = Peer::new(3);
    ahead.pull(&mut behind);
    remover.edit([unpin(0)]);
    ahead.pull(&mut remover);
    trim(&mut ahead);
    ahead.edit([request(version("new", 9, 1))]);
    behind.try_pull(&mut ahead, requests).expect("fetched");
    (behind, ahead)
}

#[test]
fn a_version_that_overtakes_the_removal_of_an_earlier_one_stands_alone_in_the_end() {
    let (mut behind, mut ahead) = lagging(1);
    assert_eq!(shown(&behind).map(|pin| pin.options), Some(version("new", 0, 2).options));

    ahead.pull(&mut behind);
    assert_eq!(shown(&ahead), Some(version("new", 9, 1)));
    exchange(&mut behind, &mut ahead);

    assert_eq!([&behind, &ahead].map(shown), [0, 1].map(|_| Some(version("new", 9, 1))));
}

#[test]
fn a_change_before_a_removal_arrives_has_the_same_life_and_copies_whatever_has_overtaken_it() {
    let after_renaming = |requests| {
        let (mut behind, mut ahead) = lagging(requests);
        let mut renamed = shown(&behind).expect("pinned");
        renamed.options.name = "renamed".into();
        behind.edit([request(renamed)]);
        exchange(&mut behind, &mut ahead);
        assert_eq!(shown(&behind), shown(&ahead));
        shown(&ahead).map(|pin| (pin.options.expire_at, pin.options.replication_factor_max))
    };

    assert_eq!([0, 1].map(after_renaming), [Some((Timestamp::ZERO, 2)); 2]);
}

/// A peer can get a combination before the placement that goes with it.
#[test]
fn a_combination_is_shown_without_its_mark_also_if_it_is_alone() {
    let (mut one, mut other) = in_conflict();
    exchange(&mut one, &mut other);
    let cid = numbered_cid(0);
    let mut row = one.rows(Space::Pins).into_values().next().expect("a row");
    let with_placement = row.stored_pin(cid);

    row.0.retain(|addition| addition.owner.is_some());

    assert!(row.0.iter().any(|addition| addition.is_combination()));
    assert_eq!(row.stored_pin(cid), with_placement);
}

fn as_follower(peer: &Peer) -> Peer {
    Peer::open(peer.store.copy(), Settings { is_follower: true, ..peer.settings }, peer.now)
}

#[test]
fn a_follower_has_its_own_combination_until_that_of_a_trusted_peer_arrives() {
    let (mut one, mut other) = in_conflict();
    let mut follower = as_follower(&Peer::new(3));

    follower.pull(&mut one);
    follower.pull(&mut other);
    assert_eq!(shown(&follower), Some(version("busy", 0, 2)));

    exchange(&mut one, &mut other);
    follower.pull(&mut one);
    assert_eq!(follower.rows(Space::Pins), one.rows(Space::Pins));
}

#[test]
fn a_follower_agrees_with_a_combination_by_the_author_of_the_lower_version() {
    let made = |by| {
        let mut pin = version("site", 0, 1);
        Followed { keep: 1, version: 2, by: Some(id(by)) }.set(&mut pin.options, "/ipns/a");
        request(pin)
    };
    let (mut one, mut other) = pair(1);
    let mut follower = as_follower(&Peer::new(3));
    (0..3).for_each(|_| one.edit([made(1)]));
    other.edit([made(2)]);

    other.pull(&mut one);
    follower.pull(&mut other);

    assert_eq!(shown(&follower), shown(&other));
}

#[test]
fn rows_that_were_stored_before_the_start_are_settled() {
    let (one, mut other) = in_conflict();
    let mut follower = as_follower(&one);
    follower.pull(&mut other);

    let mut one = Peer::open(follower.store.copy(), one.settings, one.now);
    one.rest();

    assert_ne!(one.rows(Space::Pins), follower.rows(Space::Pins), "the combination is a shared one now");
    assert_eq!(shown(&one), Some(version("busy", 0, 2)));
}

#[test]
fn a_cut_that_nobody_has_fetched_ends_with_the_next_placement() {
    let (mut one, mut other) = pair(1);
    let mut untrusted = Peer::new(3);
    one.edit([request(version("ours", 0, 1))]);
    one.edit([Edit::Request(Owner::user("ann"), version("hers", 0, 2))]);
    one.edit([Edit::Place(numbered_cid(0), vec![id(8), id(9)]), Edit::Withdraw(numbered_cid(0), Owner::user("ann"))]);
    untrusted.pull(&mut one);

    other.pull(&mut one);
    other.edit([Edit::Place(numbered_cid(0), vec![id(0)])]);
    untrusted.pull(&mut other);

    assert_eq!(shown(&untrusted), shown(&other));
}

#[test]
fn a_placement_with_more_peers_than_the_maximum_is_not_cut() {
    let (mut one, mut other) = pair(1);
    one.edit([request(version("ours", 0, 1))]);

    one.edit([Edit::Place(numbered_cid(0), vec![id(0), id(9)])]);
    exchange(&mut one, &mut other);

    let wanted = Pin { allocations: vec![id(0), id(9)], ..version("ours", 0, 1) };
    assert_eq!([&one, &other].map(shown), [Some(wanted.clone()), Some(wanted)]);
}

#[test]
fn allocations_are_cut_to_the_requests_that_are_left() {
    let (mut one, mut other) = pair(1);
    one.edit([Edit::Request(Owner::user("ann"), version("hers", 0, 3))]);
    other.pull(&mut one);
    one.edit([Edit::Withdraw(numbered_cid(0), Owner::user("ann")), Edit::Place(numbered_cid(0), vec![id(0)])]);
    other.edit([Edit::Place(numbered_cid(0), vec![id(3), id(4), id(5)])]);

    exchange(&mut one, &mut other);

    assert_eq!([&one, &other].map(|peer| shown(peer).expect("pinned").allocations), [[id(3)], [id(3)]]);
}

#[test]
fn a_later_pin_at_the_reference_can_shorten_a_life() {
    let mut peer = Peer::bridging(1);
    let mut plain = Plain::default();
    peer.edit([request(version("ours", 0, 2))]);

    for end in [9, 5] {
        plain.meet(&mut peer);
        plain.change(numbered_cid(0), Some(version("theirs", end, 1).to_proto()));
        plain.meet(&mut peer);
        assert_eq!(shown(&peer), Some(version("theirs", end, 1)));
    }
}

#[test]
fn a_move_at_the_reference_is_no_request_unless_a_client_can_have_made_it() {
    for (name, is_left) in [("hers", false), ("", true)] {
        let mut peer = Peer::bridging(1);
        let mut plain = Plain::default();
        peer.edit([Edit::Request(Owner::user("ann"), version(name, 0, 1))]);
        plain.meet(&mut peer);

        let moved = Pin { allocations: vec![id(7)], timestamp: Timestamp::from_unix(99, 0), ..version(name, 0, 1) };
        plain.change(numbered_cid(0), Some(moved.to_proto()));
        plain.meet(&mut peer);
        assert_eq!(shown(&peer).expect("pinned").allocations, [id(7)]);
        assert!(plain.unpinned.is_empty());
        peer.edit([Edit::Withdraw(numbered_cid(0), Owner::user("ann"))]);
        plain.meet(&mut peer);

        assert_eq!([shown(&peer).is_some(), !plain.pinset().is_empty()], [is_left; 2]);
    }
}
