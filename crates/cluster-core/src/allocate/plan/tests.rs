//! Tests the plans for single pins, and the rules that every plan must keep.

use super::*;
use crate::allocate::facts::Member;
use proptest::prelude::*;

fn peer(number: u8) -> PeerId {
    PeerId::from_bytes(&[0, 1, number]).expect("an ID")
}

fn number(peer: &PeerId) -> u8 {
    peer.to_bytes()[2]
}

/// Peers from 0 on, which are up and have 1,000 bytes free. The allocator prefers low numbers.
#[derive(Debug, Clone)]
struct World {
    facts: Facts,
    room: Room,
    copies: BTreeMap<PeerId, Held>,
    bytes: u64,
}

impl World {
    /// Each letter is the site of a peer.
    fn new(sites: &str) -> Self {
        let mut world = Self { facts: Facts::default(), room: Room::default(), copies: BTreeMap::new(), bytes: 0 };
        for (number, site) in (0..).zip(sites.chars()) {
            let member = Member { reach: Reach::Up, site: Some(vec![site.into()]), ..Member::default() };
            world.facts.members.insert(peer(number), member);
            world.room.report(peer(number), 1_000);
        }
        world
    }

    fn member(&mut self, number: u8) -> &mut Member {
        self.facts.members.get_mut(&peer(number)).expect("a member")
    }

    /// The new allocations, and whether they are too few.
    fn plan(&self, allocations: &[u8], wanted: (usize, usize), goal: Goal) -> (Vec<u8>, bool) {
        let allocations: Vec<PeerId> = allocations.iter().copied().map(peer).collect();
        let order: Vec<PeerId> = self.facts.members.keys().copied().collect();
        let case = Case { allocations: &allocations, wanted, bytes: self.bytes, copies: &self.copies, order: &order };
        let plan = plan(&self.facts, &self.room, &case, goal);
        (plan.allocations.iter().map(number).collect(), plan.shortage.is_some())
    }

    fn repair(&self, allocations: &[u8], wanted: (usize, usize)) -> (Vec<u8>, bool) {
        self.plan(allocations, wanted, Goal::Copies)
    }
}

#[test]
fn a_draining_holder_is_replaced_or_dropped_unless_the_minimum_needs_it() {
    let (mut four, mut two) = (World::new("aaaa"), World::new("aa"));
    four.member(0).fate = Fate::Drains;
    two.member(0).fate = Fate::Drains;

    assert_eq!(four.repair(&[0, 1], (2, 3)), (vec![1, 2], false));
    assert_eq!(two.repair(&[0, 1], (1, 2)), (vec![1], false));
    assert_eq!(two.repair(&[0, 1], (2, 3)), (vec![0, 1], true));
    two.member(0).fate = Fate::Removed;
    assert_eq!(two.repair(&[0, 1], (2, 3)), (vec![1], true));
}

#[test]
fn a_holder_that_is_away_counts_unless_another_one_leaves() {
    let mut world = World::new("aaaa");
    world.member(2).reach = Reach::Down;
    assert_eq!(world.repair(&[1, 2], (2, 2)), (vec![1, 2], false));

    world.member(0).fate = Fate::Drains;
    assert_eq!(world.repair(&[0, 1, 2], (1, 3)), (vec![1, 3, 2], false));
    assert_eq!(world.repair(&[0, 2], (2, 2)), (vec![1, 3], false));
}

#[test]
fn lost_holders_are_replaced_below_the_minimum_as_far_as_there_are_peers() {
    let mut world = World::new("aaaa");
    world.member(0).reach = Reach::Lost;
    assert_eq!(world.repair(&[0, 1], (1, 2)), (vec![0, 1], false));
    assert_eq!(world.repair(&[0, 1], (2, 2)), (vec![1, 2], false));

    world.member(1).reach = Reach::Lost;
    assert_eq!(world.repair(&[0, 1, 2], (3, 3)), (vec![2, 3, 1], true));
}

#[test]
fn a_failing_holder_is_left_only_if_another_peer_has_the_content() {
    let mut world = World::new("aaa");
    world.copies.insert(peer(1), Held::Failing);
    assert_eq!(world.repair(&[0, 1], (2, 2)), (vec![0, 1], false));

    world.copies.insert(peer(0), Held::Complete);
    assert_eq!(world.repair(&[0, 1], (1, 2)), (vec![0, 2], false));
    assert_eq!(world.repair(&[0, 1, 2], (1, 3)), (vec![0, 1, 2], false), "no other peer can take it");
}

#[test]
fn a_new_copy_goes_to_an_empty_site_then_to_the_blocks_and_only_where_it_fits() {
    let mut world = World::new("aaabbb");
    world.member(1).reach = Reach::Lost;
    world.copies.insert(peer(2), Held::Complete);
    assert_eq!(world.repair(&[0, 1], (2, 2)).0, [0, 3]);

    world.bytes = 500;
    world.room.assign(&[], &[peer(3)], 600);
    assert_eq!(world.repair(&[0, 1], (2, 2)).0, [0, 4]);

    world.copies.insert(peer(5), Held::Complete);
    world.room.report(peer(5), 1);
    assert_eq!(world.repair(&[0, 1], (2, 2)).0, [0, 5]);
}

#[test]
fn peers_with_one_daemon_are_one_copy() {
    let mut world = World::new("aaa");
    [0, 1].into_iter().for_each(|number| world.member(number).daemon = Some(peer(100)));
    assert_eq!(world.repair(&[0, 1], (2, 2)), (vec![0, 2], false));

    world.member(1).fate = Fate::Drains;
    assert_eq!(world.repair(&[1], (1, 1)), (vec![2], false));
}

#[test]
fn crowded_copies_are_spread_only_on_request_and_while_all_holders_are_up() {
    let mut world = World::new("aaabc");
    assert_eq!(world.repair(&[0, 1, 2], (3, 3)).0, [0, 1, 2]);
    assert_eq!(world.plan(&[0, 1, 2], (3, 3), Goal::Spread).0, [0, 4, 3]);
    assert_eq!(world.plan(&[0, 1, 3, 4], (4, 4), Goal::Spread).0, [0, 1, 3, 4]);

    world.member(1).reach = Reach::Down;
    assert_eq!(world.plan(&[0, 1, 2], (3, 3), Goal::Spread).0, [0, 1, 2]);
}

#[test]
fn copies_go_from_the_fullest_to_the_emptiest_of_a_site_while_that_helps() {
    let mut world = World::new("aaab");
    (0..).zip([10, 50, 100, 900]).for_each(|(number, free)| world.room.report(peer(number), free));
    let mut balanced = |holder, bytes| {
        world.bytes = bytes;
        world.plan(&[holder], (1, 1), Goal::Balance).0
    };

    assert_eq!(balanced(0, 30), [2]);
    assert_eq!(balanced(0, 46), [0], "it would only change the direction");
    assert_eq!(balanced(3, 1), [3], "no other peer is at its site");
}

fn any_world() -> impl Strategy<Value = World> {
    let reach = prop::sample::select(vec![Reach::Up, Reach::Up, Reach::Up, Reach::Down, Reach::Lost]);
    let fate = prop::sample::select(vec![Fate::Stays, Fate::Stays, Fate::Stays, Fate::Drains, Fate::Removed]);
    let held = prop::sample::select(vec![None, Some(Held::Complete), Some(Held::Failing)]);
    let member = (reach, fate, held, 100_u8..112, "[abc]", 0_u64..1_000);
    (prop::collection::vec(member, 6), 0_u64..400).prop_map(|(members, bytes)| {
        let mut world = World { bytes, ..World::new("") };
        for (number, (reach, fate, held, daemon, site, free)) in (0..).zip(members) {
            let member = Member { reach, fate, daemon: Some(peer(daemon)), site: Some(vec![site]), is_follower: false };
            world.facts.members.insert(peer(number), member);
            world.room.report(peer(number), free);
            world.copies.extend(held.map(|held| (peer(number), held)));
        }
        world
    })
}

proptest! {
    #[test]
    fn a_plan_adds_only_usable_peers_and_never_lowers_the_copies_below_the_minimum(
        world in any_world(),
        before in prop::sample::subsequence(vec![0_u8, 1, 2, 3, 4, 5], 1..=3),
        min in 1_usize..=3,
        goal in prop::sample::select(vec![Goal::Copies, Goal::Spread, Goal::Balance]),
    ) {
        let (after, is_short) = world.plan(&before, (min, 3), goal);

        let facts = &world.facts;
        let is_usable = |peer: &PeerId| facts.of(peer).reach == Reach::Up && facts.of(peer).fate == Fate::Stays;
        let works = |peer: &PeerId| is_usable(peer) && world.copies.get(peer) != Some(&Held::Failing);
        let [before, after] = [before, after].map(|numbers| numbers.into_iter().map(peer).collect::<Vec<_>>());
        let added: Vec<PeerId> = after.iter().filter(|peer| !before.contains(peer)).copied().collect();
        prop_assert!(after.len() <= 3 && added.iter().all(is_usable));
        prop_assert_eq!(facts.stores(added.iter().chain(&before)), added.len() + facts.stores(&before));
        prop_assert!(after.iter().all(|peer| facts.of(peer).fate != Fate::Removed));
        let usable = facts.stores(after.iter().filter(|peer| is_usable(peer)));
        prop_assert!(usable >= facts.stores(before.iter().filter(|peer| works(peer))).min(min));
        prop_assert!(is_short || after.len() >= min);
    }

    #[test]
    fn balancing_never_widens_the_differences_and_loses_no_space(
        free in prop::array::uniform4(0_u64..1_000),
        pins in prop::collection::vec((0_u8..4, 1_u64..400), 0..50),
    ) {
        let mut world = World::new("aaaa");
        (0..).zip(free).for_each(|(number, free)| world.room.report(peer(number), free));
        let frees = |room: &Room| (0..4).filter_map(|number| room.free(&peer(number))).collect::<Vec<_>>();
        let width = |room: &Room| room.most() - frees(room).into_iter().min().unwrap_or(0);
        for (holder, bytes) in pins {
            world.bytes = bytes;
            let (before, to) = (width(&world.room), peer(world.plan(&[holder], (1, 1), Goal::Balance).0[0]));
            world.room.assign(&[peer(holder)], &[to], bytes);
            world.room.release(&[peer(holder)], &[to], bytes);
            prop_assert!(width(&world.room) <= before);
        }
        prop_assert_eq!(frees(&world.room).iter().sum::<u64>(), free.iter().sum::<u64>());
    }
}
