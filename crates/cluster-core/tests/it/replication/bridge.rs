//! Chosen cases of the bridge: what peers of the reference see, the limits of nodes, and walks.

use super::peer::{Peer, id, pin, put, unpin};
use super::plain::Plain;
use bytes::Bytes;
use cluster_core::crdt::bridge::delta::{Delta, Element, Node, cid_of, key_of_cid};
use cluster_core::crdt::bridge::roster::{Peers, Report};
use cluster_core::crdt::keys::BRIDGE_TABLES;
use cluster_core::crdt::{Effect, Event};
use cluster_core::pinset::PIN_BYTES_MAX;
use cluster_testkit::chance::numbered_cid;
use cluster_types::store::{Batch, Datastore, DatastoreRead, Table};
use cluster_types::{Cid, Edit, Owner, PeerId, Pin};
use std::time::Duration;

fn node(priority: u64, links: Vec<Cid>) -> (Cid, Bytes) {
    let block = Node { delta: Delta { priority, ..Delta::default() }, links }.encode();
    (cid_of(&block), block.into())
}

#[test]
fn a_later_change_at_the_reference_wins_and_its_unpin_removes_all_requests() {
    let (mut peer, mut plain) = (Peer::new(1), Plain::default());
    (0..20).for_each(|_| peer.edit([put(0, "ours"), Edit::Request(Owner::user("ann"), pin(0, "hers"))]));
    plain.meet(&mut peer);
    plain.change(numbered_cid(0), Some(pin(0, "later").to_proto()));
    plain.meet(&mut peer);
    assert_eq!((peer.names(), peer.requests(numbered_cid(0)).by_owner.len()), (vec!["later".into()], 2));
    plain.change(numbered_cid(0), None);
    peer.edit([Edit::Place(numbered_cid(0), vec![id(1)])]);
    plain.meet(&mut peer);
    assert!(peer.pinset().is_empty() && plain.pinset().is_empty());
}

#[test]
fn bridges_agree_although_only_the_dag_connects_them() {
    let (mut peers, mut plain) = ([1, 2].map(Peer::bridging), Plain::default());
    let hers = Edit::Request(Owner::user("ann"), pin(0, "hers"));
    for edit in [put(0, "shared"), hers, Edit::Withdraw(numbered_cid(0), Owner::SHARED)] {
        peers[0].edit([edit]);
        peers.iter_mut().for_each(|peer| plain.meet(peer));
    }
    assert_eq!((peers[1].names(), plain.nodes.len(), plain.unpinned.len()), (vec!["hers".into()], 3, 0));
}

#[test]
fn the_dag_is_dropped_when_its_last_peer_is_removed_and_built_again_for_the_next() {
    let mut peer = Peer::bridging(1);
    peer.edit((0..50).map(|number| put(number, "")));
    peer.now += Duration::from_secs(1);
    peer.step(Event::Round(Peers::default()));
    assert_eq!(peer.heads().len(), 1, "it is only absent");
    peer.step(Event::Round(Peers { removed: [id(99)].into(), ..Peers::default() }));
    assert_eq!((peer.heads().len(), peer.replica.heads_to_announce().len()), (1, 0), "a newcomer can have heard of it");
    peer.now += Duration::from_secs(120);
    peer.step(Event::Round(Peers::default()));
    peer.rest();
    assert!(peer.heads().is_empty() && BRIDGE_TABLES.into_iter().all(|table| peer.store.last(table) == Ok(None)));
    let mut plain = Plain::default();
    plain.meet(&mut peer);
    assert_eq!((plain.pinset(), plain.pinset().len()), (peer.pinset(), 50));
}

/// The first pin with so many copies at these peers.
fn placed(copies: i32, peers: &[u64]) -> Pin {
    let mut pin = Pin { allocations: peers.iter().copied().map(id).collect(), ..pin(0, "") };
    pin.options.replication_factor_min = copies;
    pin.options.replication_factor_max = copies;
    pin
}

/// The holders of the first pin, as the reference sees them. `None`: all peers.
fn holders(plain: &mut Plain, peer: &mut Peer) -> Option<Vec<PeerId>> {
    plain.meet(peer);
    let pin = Pin::from_proto(&plain.pinset()[&numbered_cid(0)], None).expect("a pin");
    (!pin.is_everywhere()).then_some(pin.allocations)
}

#[test]
fn the_reference_sees_a_pin_at_its_former_holders_until_it_is_released() {
    for (first, held) in [(placed(-1, &[]), None), (placed(2, &[1, 99]), Some(vec![id(99), id(1)]))] {
        let mut peer = Peer::bridging(1);
        let mut plain = Plain::default();
        plain.change(first.cid, Some(first.to_proto()));
        plain.meet(&mut peer);

        peer.edit([Edit::Request(Owner::SHARED, placed(1, &[1]))]);
        assert_eq!(holders(&mut plain, &mut peer), held);
        let mut other = Peer::new(2);
        plain.meet(&mut other);
        assert_eq!([peer.restarted().held(), other.held()], [[placed(1, &[1])], [placed(1, &[1])]]);

        peer.step(Event::Release(vec![placed(1, &[2])]));
        assert_eq!(holders(&mut plain, &mut peer), held, "that was decided for other holders");
        peer.step(Event::Release(peer.held()));
        assert_eq!(holders(&mut plain, &mut peer), Some(vec![id(1)]));
        plain.meet(&mut other);
        assert_eq!([peer.held(), other.held()], [[], []]);
    }
}

#[test]
fn a_pin_that_loses_a_holder_only_in_a_conflict_is_held_and_keeps_the_dag() {
    let [mut one, mut other] = [1, 2].map(Peer::bridging);
    let mut plain = Plain::default();
    let users = ["ann", "bob"].map(Owner::user);
    one.edit([Edit::Request(Owner::SHARED, placed(1, &[1]))]);
    one.edit(users.clone().map(|user| Edit::Request(user, placed(2, &[1, 99]))));
    other.pull(&mut one);

    one.edit([Edit::Withdraw(numbered_cid(0), users[0].clone())]);
    other.edit([Edit::Withdraw(numbered_cid(0), users[1].clone())]);
    one.pull(&mut other);

    assert_eq!(holders(&mut plain, &mut one), Some(vec![id(99), id(1)]));
    for _ in 0..3 {
        one.now += one.settings.retention;
        one.step(Event::Round(Peers::default()));
        one.rest();
    }
    assert_eq!(one.held(), [placed(1, &[1])]);
}

#[test]
fn a_holder_that_only_a_lower_branch_of_the_dag_knows_is_a_former_holder() {
    let [mut near, mut far] = [1, 2].map(Peer::bridging);
    let mut plain = Plain::default();
    near.edit([Edit::Request(Owner::SHARED, placed(1, &[98]))]);
    plain.meet(&mut near);
    plain.meet(&mut far);

    near.edit([Edit::Place(numbered_cid(0), vec![id(99)])]);
    near.step(Event::Release(near.held()));
    assert_eq!(holders(&mut plain, &mut near), Some(vec![id(99)]));
    (1..9).for_each(|number| far.edit([put(number, "")]));
    far.edit([Edit::Request(Owner::SHARED, placed(1, &[98]))]);

    assert_eq!(holders(&mut plain, &mut far), Some(vec![id(99), id(98)]));
    far.step(Event::Release(far.held()));
    assert_eq!(holders(&mut plain, &mut far), Some(vec![id(98)]));
}

#[test]
fn a_peer_that_joins_while_the_reference_is_away_opens_its_bridge() {
    let old = Peer::bridging(1);
    let waits = |peer: &Peer| peer.replica.history(Default::default()).waits_for;
    let mut new = Peer::new(2);

    new.step(Event::Report(id(1), Report::of(&old.settings, &waits(&old), |_| true)));

    assert_eq!(waits(&new), waits(&old));
}

#[test]
fn a_peer_that_was_away_itself_does_not_give_up_the_reference() {
    let [mut stayed, mut returned] = [1, 2].map(Peer::bridging);
    let waits = |peer: &Peer| peer.replica.history(Default::default()).waits_for;
    stayed.now += 2 * stayed.settings.retention;
    returned.now = stayed.now;
    stayed.step(Event::Report(id(99), Report::default()));

    returned.step(Event::Report(id(1), Report::of(&stayed.settings, &waits(&stayed), |_| true)));
    returned.step(Event::Round(Peers::default()));

    assert_eq!(waits(&returned), waits(&stayed));
}

#[test]
fn a_report_names_each_member_of_the_reference_however_many_followers_it_has() {
    let (mut old, mut new) = (Peer::new(1), Peer::new(2));
    let waits = |peer: &Peer| peer.replica.history(Default::default()).waits_for;
    for number in 100..200 {
        old.now += Duration::from_secs(1);
        old.step(Event::Report(id(number), Report::default()));
    }
    let members = [id(100), id(101)];

    new.now = old.now;
    new.step(Event::Report(id(1), Report::of(&old.settings, &waits(&old), |peer| members.contains(peer))));

    assert_eq!(waits(&new)[..2], waits(&old)[..2]);
}

#[test]
fn a_peer_gives_up_the_reference_only_after_it_has_listened() {
    let mut peer = Peer::bridging(1);
    peer.now += 2 * peer.settings.retention;
    let mut peer = peer.restarted();

    for awaited in [1, 0] {
        peer.step(Event::Round(Peers::default()));
        assert_eq!(peer.replica.history(Default::default()).waits_for.len(), awaited);
        peer.now += peer.settings.patience;
    }
}

/// `Plain` checks the size of each block.
#[test]
fn large_pins_and_rows_fit_into_blocks() {
    let (mut peer, mut plain, mut other) = (Peer::bridging(1), Plain::default(), Peer::new(2));
    let large =
        |user: u8| Edit::Request(Owner::user(&user.to_string()), pin(0, &user.to_string().repeat(PIN_BYTES_MAX)));
    peer.edit((0..6).map(large).chain([1, 2].map(|number| put(number, &"x".repeat(3 * PIN_BYTES_MAX)))));
    plain.meet(&mut peer);
    plain.meet(&mut other);
    assert!(plain.pinset() == peer.pinset() && other.requests(numbered_cid(0)) == peer.requests(numbered_cid(0)));
    peer.edit([unpin(0)]);
    plain.meet(&mut peer);
    assert_eq!(plain.pinset().len(), 2);
}

#[test]
fn a_pin_that_the_reference_has_renewed_thousands_of_times_is_read_and_removed() {
    let (mut peer, mut plain, mut blocks) = (Peer::bridging(1), Plain::default(), Vec::<(Cid, Bytes)>::new());
    for priority in 1..=6_000 {
        let elements = vec![Element::addition(key_of_cid(&numbered_cid(0)), pin(0, &priority.to_string()).to_proto())];
        let links = blocks.last().map(|(cid, _)| *cid).into_iter().collect();
        let block = Node { delta: Delta { elements, priority, ..Delta::default() }, links }.encode();
        blocks.push((cid_of(&block), block.into()));
    }
    blocks.reverse();
    peer.step(Event::Heads(id(99), vec![blocks[0].0]));
    peer.step(Event::Blocks(blocks));
    assert_eq!(peer.names(), ["6000"]);
    peer.edit([unpin(0)]);
    plain.meet(&mut peer);
    assert_eq!((plain.pinset().len(), plain.nodes.len()), (0, 6_002));
}

/// A change that arrives while an earlier one is being fetched must not leave an extra head behind.
#[test]
fn a_node_below_another_head_is_not_a_head() {
    for (order, writes) in [([1, 2, 0], false), ([2, 1, 0], false), ([1, 2, 0], true), ([2, 1, 0], true)] {
        let mut peer = Peer::bridging(1);
        peer.edit([put(0, "")]);
        let mut nodes = vec![node(3, peer.heads())];
        (0..2).for_each(|below| nodes.push(node(4 + below as u64, vec![nodes[below].0])));
        peer.step(Event::Heads(id(99), vec![nodes[1].0, nodes[2].0]));
        for at in order {
            peer.edit((writes && at == 0).then(|| put(1, "")));
            assert!(peer.replica.behind_since().is_some());
            peer.step(Event::Blocks(vec![nodes[at].clone()]));
        }
        assert_eq!((peer.wanted().len(), peer.heads().len(), peer.heads().contains(&nodes[2].0)), (0, 1, !writes));
        assert_eq!(peer.restarted().heads(), peer.heads());
    }
}

/// A head that was lost in a crash must not keep every peer behind forever, and what was fetched of a lost peer's
/// changes must reach the others.
#[test]
fn unavailable_heads_are_dropped_but_missing_blocks_below_heads_stay_wanted() {
    let (mut peer, lost, below) = (Peer::bridging(1), cid_of(b"lost"), cid_of(b"below"));
    peer.edit([put(0, "")]);
    let (head, block) = node(9, vec![below]);
    peer.walk(vec![lost, head], |cid| (*cid == head).then(|| block.clone()));
    peer.step(Event::Missing(lost));
    assert!(peer.step(Event::Missing(below)).contains(&Effect::AnnounceHeads) && peer.heads().contains(&head));
    assert_eq!((peer.restarted().wanted(), peer.replica.behind_since()), (vec![below], None));
}

#[test]
fn a_repair_runs_in_steps_and_finds_a_missing_block_at_the_bottom() {
    let (mut peer, mut batch) = (Peer::bridging(1), Batch::new());
    peer.edit([put(0, "")]);
    let bottom = peer.heads();
    (1..15).for_each(|number| peer.edit([put(number, "")]));
    batch.delete(Table::CrdtIndex, bottom[0].hash().to_bytes());
    peer.store.write(batch).expect("lost");
    peer.step(Event::Repair);
    assert!(peer.replica.walks().is_repairing() && peer.wanted().is_empty());
    peer.rest();
    assert_eq!(peer.wanted(), bottom);
}

/// Otherwise no later change of a pin could be higher.
#[test]
fn a_node_of_excessive_height_is_refused() {
    let (mut peer, (absurd, block)) = (Peer::bridging(1), node(u64::MAX, Vec::new()));
    peer.step(Event::Heads(id(99), vec![absurd]));
    assert!(matches!(peer.step(Event::Blocks(vec![(absurd, block)]))[0], Effect::Refused(..)));
    peer.edit([put(0, "")]);
    assert_eq!(Vec::from_iter(peer.replica.walks().heads().values()), [&2]);
}

#[test]
fn foreign_keys_are_skipped_and_of_two_elements_of_a_pin_the_later_counts() {
    let (mut peer, long) = (Peer::new(1), "k".repeat(usize::from(u16::MAX)));
    let element = |name| Element::addition(key_of_cid(&numbered_cid(0)), pin(0, name).to_proto());
    let elements = vec![Element::addition(long.clone(), Vec::new()), element("z"), element("a")];
    let tombstones = vec![Element::tombstone(&long, &numbered_cid(0).hash().to_bytes())];
    let block = Node { delta: Delta { elements, tombstones, priority: 1, stamp: None }, links: Vec::new() }.encode();
    peer.walk(vec![cid_of(&block)], |_| Some(block.clone().into()));
    assert_eq!(peer.names(), ["a"]);
}

/// Otherwise one message would keep all others from being heard.
#[test]
fn the_number_of_unknown_heads_that_are_followed_is_limited() {
    let (mut peer, heads) = (Peer::new(1), Vec::from_iter((0..20_000).map(numbered_cid)));
    for followed in [1_000, 2_000] {
        peer.step(Event::Heads(id(99), heads.clone()));
        assert_eq!(peer.wanted().len(), followed);
    }
}

#[test]
fn an_unpin_at_the_reference_spares_the_request_of_a_root_also_at_a_peer_that_reads_it_later() {
    let [mut peer, mut late] = [1, 2].map(Peer::bridging);
    let mut plain = Plain::default();
    let root = Owner::sharded(numbered_cid(1), numbered_cid(2));
    peer.edit([Edit::Request(root.clone(), pin(0, "shard")), Edit::Place(numbered_cid(0), vec![id(1)])]);
    plain.meet(&mut peer);
    let before = peer.pinset();

    plain.change(numbered_cid(0), None);
    plain.meet(&mut peer);
    plain.meet(&mut late);

    assert!(peer.pinset() == before && late.pinset() == before && plain.pinset().len() == 1);
    peer.edit([Edit::Withdraw(numbered_cid(0), root)]);
    plain.meet(&mut peer);
    plain.meet(&mut late);
    assert!(late.pinset().is_empty() && plain.pinset().is_empty());
}
