//! Spreads messages over simulated networks, and counts their copies.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

/// The default size of a mesh.
const MESH: usize = 24;

struct Network {
    ids: Vec<PeerId>,
    /// The first [`MESH`] of each peer are its mesh.
    neighbors: Vec<Vec<usize>>,
    /// `None`: a peer of the reference.
    views: Vec<Option<Neighborhood>>,
}

fn topic() -> TopicHash {
    TopicHash::from_raw("metrics")
}

/// A number that looks random, and is the same in each run.
fn noise(one: usize, other: usize) -> u64 {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    BuildHasherDefault::<DefaultHasher>::default().hash_one((one, other))
}

impl Network {
    /// The first `plain` peers are those of the reference. `linked` gets the lower number first.
    fn new(peers: usize, plain: usize, linked: impl Fn(usize, usize) -> bool) -> Self {
        let id = |at| PeerId::from_bytes(&[&[0, 8], &noise(at, at).to_be_bytes()[..]].concat()).expect("an ID");
        let ids: Vec<PeerId> = (0..peers).map(id).collect();
        let of = |at: usize| {
            let mut all: Vec<usize> = (0..peers).filter(|to| *to != at && linked(at.min(*to), at.max(*to))).collect();
            all.sort_by_cached_key(|to| noise(at + peers, *to));
            all
        };
        let neighbors: Vec<Vec<usize>> = (0..peers).map(of).collect();
        let topics = [topic(), TopicHash::from_raw(TOPIC)];
        let subscriptions = |at: &usize| (&ids[*at], topics.iter().take(if *at < plain { 1 } else { 2 }).collect());
        let mut views: Vec<_> = (0..peers).map(|at| (at >= plain).then(|| Neighborhood::new(&ids[at]))).collect();
        for at in plain..peers {
            let view = views[at].as_mut().expect("one of ours");
            view.set_neighbors(neighbors[at].iter().map(subscriptions));
            let list = view.due_list(false, Instant::now()).expect("the first one");
            for to in &neighbors[at] {
                views[*to].iter_mut().for_each(|view| view.hear(&ids[at], &list));
            }
        }
        Self { ids, neighbors, views }
    }

    /// Returns the peers that have a message in the end, and how many copies were sent. The peers in `hung` forward
    /// nothing.
    fn spread(&self, author: usize, number: u64, hung: &[usize]) -> (BTreeSet<usize>, usize) {
        let (mut reached, mut copies, mut sent) = (BTreeSet::from([author]), 0, self.neighbors[author].clone());
        while let Some(at) = sent.pop() {
            copies += 1;
            if !reached.insert(at) || hung.contains(&at) {
                continue;
            }
            let decision = self.views[at].as_ref().map(|view| view.forward(&topic(), &self.ids[author], number));
            if let Forward::ToMeshAnd(relying) = decision.unwrap_or(Forward::ToMeshAnd(Vec::new())) {
                let neighbors = self.neighbors[at].iter().enumerate();
                let chosen = neighbors.filter(|(place, to)| *place < MESH || relying.contains(&self.ids[**to]));
                sent.extend(chosen.map(|(_, to)| *to));
            }
        }
        (reached, copies)
    }
}

#[test]
fn fully_connected_peers_get_one_copy_each_and_two_meshes_a_spare_one() {
    for peers in [30, 100] {
        let spread = Network::new(peers, 0, |_, _| true).spread(0, 1, &[]);
        assert_eq!(spread, ((0..peers).collect(), peers - 1 + 2 * MESH));
    }
}

#[test]
fn a_peer_that_the_author_cannot_reach_gets_each_message_although_two_others_hang() {
    let network = Network::new(60, 0, |one, other| (one, other) != (0, 1));
    for number in 0..50 {
        let (reached, copies) = network.spread(0, number, &[2, 3]);
        assert!(reached.len() == 60 && copies <= 58 + 3 * (MESH + 1), "{number}: {copies} copies");
    }
}

#[test]
fn a_new_neighbor_relies_on_this_peer_when_its_list_says_so_or_is_overdue() {
    let mut network = Network::new(30, 0, |one, other| other != 29 || one == 1);
    let (author, newcomer, now) = (network.ids[0], network.ids[29], Instant::now());
    let view = network.views[1].as_mut().expect("one of ours");
    let relies = |view: &Neighborhood| view.forward(&topic(), &author, 1) == Forward::ToMeshAnd(vec![newcomer]);

    view.greet(&newcomer, now);
    assert!(!relies(view));
    view.hear(&newcomer, &[]);
    assert!(relies(view));
    view.greet(&newcomer, now);
    view.due_list(false, now + LIST_AWAITED);
    assert!(relies(view));
}

#[test]
fn messages_of_the_reference_are_forwarded_by_all() {
    assert_eq!(Network::new(30, 1, |_, _| true).spread(0, 1, &[]).1, 29 + 29 * MESH);
}

#[test]
fn followers_that_reach_only_three_members_hear_each_other() {
    assert_eq!(Network::new(200, 0, |one, _| one < 3).spread(100, 1, &[]).0.len(), 200);
}

/// The figure is in "Sizing" of docs/operations/production.md.
#[test]
fn a_thousand_peers_with_a_hundred_connections_get_at_most_27_copies_each() {
    let network = Network::new(1_000, 0, |one, other| noise(one, other).is_multiple_of(10));
    let (reached, copies) = network.spread(0, 1, &[]);
    assert!(reached.len() == 1_000 && copies <= 27_000, "{copies} copies");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_message_reaches_the_same_peers_as_with_plain_gossipsub(
        weights in prop::collection::vec(0..100_u8, MESH * MESH),
        (within_sites, between_sites) in (0..=100_u8, 0..30_u8),
        (plain, author, number) in (0..6_usize, 0..MESH, any::<u64>()),
    ) {
        let linked = |one: usize, other: usize| {
            weights[one * MESH + other] < if one % 2 == other % 2 { within_sites } else { between_sites }
        };
        let reached = |plain| Network::new(MESH, plain, linked).spread(author, number, &[]).0;
        prop_assert_eq!(reached(plain), reached(MESH));
    }
}
