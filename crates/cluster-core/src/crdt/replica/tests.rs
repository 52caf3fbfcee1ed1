//! Tests single steps of a replica.

use super::walking::{HEADS_AT_ONCE, REPAIR_STEP, WALKS_ENDED_MAX};
use super::*;
use crate::crdt::keys::element_value;
use cluster_datastore::MemoryStore;
use cluster_types::store::{Datastore, DatastoreRead};

fn step(replica: &mut Replica, store: &MemoryStore, event: Event) {
    let mut effects = Vec::new();
    replica.step(event, store, &mut effects).expect("stepped");
    for effect in effects {
        if let Effect::Write(batch) = effect {
            store.write(batch).expect("written");
        }
    }
}

/// A single block that no peer has must not keep all later walks in memory.
#[test]
fn finished_walks_are_dropped_while_another_one_is_stuck() {
    let store = MemoryStore::default();
    let mut replica = Replica::default();
    step(&mut replica, &store, Event::Heads(vec![delta::cid_of(b"nobody has this")]));

    let mut links = Vec::new();
    for number in 1..=3_000_u64 {
        let block = Node { delta: Delta { priority: number, ..Delta::default() }, links }.encode();
        let cid = delta::cid_of(&block);
        links = vec![cid];
        step(&mut replica, &store, Event::Heads(vec![cid]));
        step(&mut replica, &store, Event::Blocks(vec![(cid, block.into())]));
    }

    assert!(replica.is_walking());
    assert!(replica.walks.len() <= WALKS_ENDED_MAX + 2, "{} walks are remembered", replica.walks.len());
}

/// A change that arrives while an earlier one is being fetched must not leave an extra head behind.
#[test]
fn a_node_below_another_head_is_not_a_head() {
    let chain = |bottom: Cid| {
        let mut links = vec![bottom];
        [2, 3, 4].map(|priority| {
            let delta = Delta { priority, ..Delta::default() };
            let block = Node { delta, links: std::mem::take(&mut links) }.encode();
            let cid = delta::cid_of(&block);
            links.push(cid);
            (cid, Bytes::from(block))
        })
    };
    let put = |item: &[u8]| Event::Local(vec![LocalChange::Put(delta::cid_of(item), Vec::new())]);
    for (order, writes) in [([1, 2, 0], false), ([2, 1, 0], false), ([1, 2, 0], true), ([2, 1, 0], true)] {
        let (store, mut replica) = (MemoryStore::new(), Replica::default());
        step(&mut replica, &store, put(b"one"));
        let bottom = *replica.heads().keys().next().expect("a head");
        let nodes = chain(bottom);
        step(&mut replica, &store, Event::Heads(vec![nodes[1].0]));
        step(&mut replica, &store, Event::Heads(vec![nodes[2].0]));

        for (number, at) in order.into_iter().enumerate() {
            if writes && number == 2 {
                step(&mut replica, &store, put(b"two"));
            }
            assert!(replica.roots().contains(&nodes[1].0), "not everything below it is here");
            step(&mut replica, &store, Event::Blocks(vec![nodes[at].clone()]));
        }

        assert!(!replica.is_walking());
        let highest = if writes { 1 } else { 0 };
        assert_eq!(replica.heads().len(), 1, "{order:?}, {writes}: {:?}", replica.heads());
        assert_eq!(usize::from(replica.heads().contains_key(&nodes[2].0)), 1 - highest);
    }
}

/// A single node would be too large for bitswap, so other peers would keep the pin.
#[test]
fn a_pin_that_was_renewed_very_often_is_removed_in_several_nodes() {
    let (store, mut replica) = (MemoryStore::new(), Replica::default());
    let pinned = delta::cid_of(b"an item");
    for number in 0..=TOMBSTONES_MAX {
        let value = number.to_be_bytes().to_vec();
        step(&mut replica, &store, Event::Local(vec![LocalChange::Put(pinned, value)]));
    }
    let before = replica.heads().values().copied().max();

    let mut effects = Vec::new();
    replica.step(Event::Local(vec![LocalChange::Remove(pinned)]), &store, &mut effects).expect("stepped");

    assert_eq!((replica.pin_count(), replica.heads().values().copied().max()), (0, before.map(|height| height + 2)));
}

/// Otherwise a head that was lost in a crash would keep every peer that heard of it behind forever.
#[test]
fn unavailable_heads_are_dropped_but_missing_blocks_below_heads_stay_wanted() {
    let (store, mut replica) = (MemoryStore::new(), Replica::default());
    let (lost, below) = (delta::cid_of(b"lost"), delta::cid_of(b"below"));
    let block = Node { delta: Delta { priority: 2, ..Delta::default() }, links: vec![below] }.encode();
    let head = delta::cid_of(&block);
    step(&mut replica, &store, Event::Heads(vec![lost, head]));
    step(&mut replica, &store, Event::Blocks(vec![(head, block.into())]));

    step(&mut replica, &store, Event::Missing(lost));
    let mut effects = Vec::new();
    replica.step(Event::Missing(below), &store, &mut effects).expect("stepped");

    assert_eq!(effects, [Effect::Fetch(Wanted { cid: below, most: BELOW_RESUMED })]);
    assert_eq!(Replica::load(&store).expect("loaded").wanted().iter().map(|w| w.cid).collect::<Vec<_>>(), [below]);
    step(&mut replica, &store, Event::Heads(vec![lost]));
    assert!(replica.wants(&lost), "whoever has it announces it again");
}

/// The repair of a large pinset must not block pinning.
#[test]
fn a_repair_runs_in_steps_and_finds_a_missing_block_at_the_bottom() {
    let (store, mut replica) = (MemoryStore::new(), Replica::default());
    let mut bottom = None;
    for number in 0..=REPAIR_STEP {
        let item = delta::cid_of(&number.to_be_bytes());
        step(&mut replica, &store, Event::Local(vec![LocalChange::Put(item, Vec::new())]));
        bottom = bottom.or_else(|| replica.heads().keys().next().copied());
    }
    let bottom = bottom.expect("a head");
    let mut batch = Batch::new();
    batch.delete(Table::CrdtIndex, bottom.hash().to_bytes());
    store.write(batch).expect("lost");

    step(&mut replica, &store, Event::Repair);
    assert!(replica.is_repairing() && !replica.wants(&bottom));
    step(&mut replica, &store, Event::Repair);
    assert!(!replica.is_repairing() && replica.wants(&bottom));
}

/// Otherwise the next node would get height 0, below all others, and later changes of a pin would have no effect.
#[test]
fn a_node_of_excessive_height_is_rejected_and_the_next_builds_on_valid_nodes() {
    let (store, mut replica) = (MemoryStore::new(), Replica::default());
    let put = |item: &[u8]| Event::Local(vec![LocalChange::Put(delta::cid_of(item), Vec::new())]);
    step(&mut replica, &store, put(b"one"));
    let block = Node { delta: Delta { priority: u64::MAX, ..Delta::default() }, links: Vec::new() }.encode();
    let absurd = delta::cid_of(&block);
    step(&mut replica, &store, Event::Heads(vec![absurd]));

    let mut effects = Vec::new();
    replica.step(Event::Blocks(vec![(absurd, block.into())]), &store, &mut effects).expect("stepped");
    step(&mut replica, &store, put(b"two"));

    assert!(effects.iter().any(|effect| matches!(effect, Effect::Refused(cid, _) if *cid == absurd)));
    assert_eq!(replica.heads().values().collect::<Vec<_>>(), [&2_u64]);
}

/// Otherwise the store would reject the whole batch every time, and nothing below that node would arrive.
#[test]
fn elements_with_oversized_keys_are_skipped_and_the_others_merged() {
    let (store, mut replica) = (MemoryStore::new(), Replica::default());
    let pinned = delta::cid_of(b"an item");
    let element = |key: String| Element::addition(key, b"a pin".to_vec());
    let long = "k".repeat(usize::from(u16::MAX));
    let tombstone = Element::tombstone(&long, &pinned.hash().to_bytes());
    let elements = vec![element(long), element(key_of_cid(&pinned))];
    let delta = Delta { elements, tombstones: vec![tombstone], priority: 1, stamp: None };
    let block = Node { delta, links: Vec::new() }.encode();
    let cid = delta::cid_of(&block);

    step(&mut replica, &store, Event::Heads(vec![cid]));
    step(&mut replica, &store, Event::Blocks(vec![(cid, block.into())]));

    assert_eq!((replica.pin_count(), replica.is_walking()), (1, false));
    assert_eq!(replica.heads().keys().collect::<Vec<_>>(), [&cid]);
}

/// Two peers that give a pin the same allocations at the same time create the same node. A peer that creates it while
/// fetching the other's must stop waiting for it.
#[test]
fn a_wanted_node_that_is_created_locally_is_no_longer_wanted() {
    let put = || Event::Local(vec![LocalChange::Put(delta::cid_of(b"an item"), b"a pin".to_vec())]);
    let (store, mut first) = (MemoryStore::new(), Replica::default());
    step(&mut first, &store, put());
    let same = *first.heads().keys().next().expect("a head");
    let (store, mut second) = (MemoryStore::new(), Replica::default());
    step(&mut second, &store, Event::Heads(vec![same]));
    assert!(second.wants(&same));

    step(&mut second, &store, put());

    assert!(!second.is_walking() && !Replica::load(&store).expect("loaded").is_walking());
    assert_eq!(second.heads().keys().collect::<Vec<_>>(), [&same]);
}

/// A peer that others can fetch from.
#[derive(Default)]
struct Peer(Replica, MemoryStore);

impl Peer {
    fn put(&mut self, item: &[u8], value: &[u8]) {
        step(&mut self.0, &self.1, Event::Local(vec![LocalChange::Put(delta::cid_of(item), value.to_vec())]));
    }

    fn unpin(&mut self, item: &[u8]) {
        step(&mut self.0, &self.1, Event::Local(vec![LocalChange::Remove(delta::cid_of(item))]));
    }

    /// Announces the other peer's heads to this peer.
    fn hear(&mut self, other: &Peer) {
        step(&mut self.0, &self.1, Event::Heads(other.0.heads().keys().copied().collect()));
    }

    /// Fetches this many blocks from the other, one after the other, as long as any is wanted that it has.
    fn fetch(&mut self, other: &Peer, most: usize) {
        for _ in 0..most {
            let block = |wanted: Wanted| {
                let row = other.1.get(Table::CrdtIndex, &wanted.cid.hash().to_bytes()).expect("read")?;
                let block = other.1.get(Table::CrdtBlocks, &row[..8]).expect("read")?;
                Some((wanted.cid, block))
            };
            let Some(block) = self.0.wanted().into_iter().find_map(block) else { return };
            step(&mut self.0, &self.1, Event::Blocks(vec![block]));
        }
    }

    fn value(&self, item: &[u8]) -> Option<Vec<u8>> {
        let row = self.1.get(Table::CrdtElements, &delta::cid_of(item).sort_key()).expect("read")?;
        element_value(&row).map(<[u8]>::to_vec)
    }
}

/// Syncs both peers with each other.
fn meet(one: &mut Peer, other: &mut Peer) {
    for _ in 0..3 {
        one.hear(other);
        one.fetch(other, usize::MAX);
        other.hear(one);
        other.fetch(one, usize::MAX);
    }
    assert!(!one.0.is_walking() && !other.0.is_walking());
    assert_eq!(one.0.pin_digest(), other.0.pin_digest());
}

/// While a peer catches up, older values must not override its users' changes, and removed pins must not return.
#[test]
fn changes_made_during_a_walk_are_kept() {
    let (mut ahead, mut behind) = (Peer::default(), Peer::default());
    ahead.put(b"known", b"0");
    meet(&mut ahead, &mut behind);
    for number in b'1'..b'9' {
        ahead.put(b"renewed", &[number]);
        ahead.put(b"unpinned", &[number]);
        ahead.put(b"unpinned and pinned", &[number]);
    }
    behind.hear(&ahead);
    behind.fetch(&ahead, 4);
    assert!(behind.0.is_walking() && behind.value(b"renewed").is_some());

    behind.put(b"renewed", b"mine");
    behind.unpin(b"unpinned");
    behind.unpin(b"unpinned and pinned");
    behind.put(b"unpinned and pinned", b"mine");
    // This is newer than the unpinning, as far as anybody can know.
    ahead.put(b"unpinned", b"again");
    meet(&mut behind, &mut ahead);

    for peer in [&ahead, &behind] {
        assert_eq!(peer.value(b"renewed").as_deref(), Some(&b"mine"[..]));
        assert_eq!(peer.value(b"unpinned").as_deref(), Some(&b"again"[..]));
        assert_eq!(peer.value(b"unpinned and pinned").as_deref(), Some(&b"mine"[..]));
    }
    behind.unpin(b"unpinned");
    meet(&mut behind, &mut ahead);
    assert_eq!((ahead.value(b"unpinned"), ahead.0.pin_count()), (None, 3));
}

/// As above, but nothing is pinned again.
#[test]
fn a_pin_removed_during_a_walk_stays_removed() {
    let (mut ahead, mut behind) = (Peer::default(), Peer::default());
    ahead.put(b"known", b"0");
    meet(&mut ahead, &mut behind);
    (b'1'..b'9').for_each(|number| ahead.put(b"unpinned", &[number]));
    behind.hear(&ahead);
    behind.fetch(&ahead, 4);

    behind.unpin(b"unpinned");
    meet(&mut behind, &mut ahead);

    assert_eq!((behind.value(b"unpinned"), ahead.value(b"unpinned")), (None, None));
    assert!(behind.0.unpinned.is_empty(), "nothing is remembered longer than it is needed");
}

/// Otherwise one message would keep all others from being heard.
#[test]
fn the_number_of_unknown_heads_that_are_followed_is_limited() {
    let Peer(mut replica, store) = Peer::default();
    let heads: Vec<Cid> = (0..20_000_u32).map(|number| delta::cid_of(&number.to_be_bytes())).collect();

    step(&mut replica, &store, Event::Heads(heads.clone()));
    assert_eq!(replica.wanted().len(), HEADS_AT_ONCE);
    step(&mut replica, &store, Event::Heads(heads));
    assert_eq!(replica.wanted().len(), 2 * HEADS_AT_ONCE, "the next ones are followed when they are announced again");
}

/// A peer that was offline unpins pins that have expired according to its stale pinset. That must not remove pins that
/// were renewed in the meantime.
#[test]
fn a_renewed_pin_survives_an_unpin_by_a_stale_peer() {
    let (mut ahead, mut behind) = (Peer::default(), Peer::default());
    ahead.put(b"expires", b"soon");
    meet(&mut ahead, &mut behind);
    ahead.put(b"expires", b"late");
    behind.hear(&ahead);
    assert!(behind.0.is_walking());

    behind.unpin(b"expires");
    behind.unpin(b"expires");
    meet(&mut behind, &mut ahead);

    assert_eq!(behind.value(b"expires").as_deref(), Some(&b"late"[..]));
}

/// A writer is lost while another peer fetches its changes. The changes merged so far must reach the other peers, or
/// their pinsets stay different.
#[test]
fn partly_fetched_changes_of_a_lost_peer_reach_other_peers() {
    let (mut lost, mut first, mut second) = (Peer::default(), Peer::default(), Peer::default());
    lost.put(b"known", b"0");
    meet(&mut lost, &mut first);
    meet(&mut first, &mut second);
    (b'1'..b'9').for_each(|number| lost.put(&[number], &[number]));
    first.hear(&lost);
    first.fetch(&lost, 4);
    let missing = first.0.wanted()[0].cid;

    let mut effects = Vec::new();
    first.0.step(Event::Missing(missing), &first.1, &mut effects).expect("stepped");

    let heads: Vec<Cid> = lost.0.heads().keys().copied().collect();
    assert!(effects.contains(&Effect::Announce(heads)) && first.0.wants(&missing), "{effects:?}");
    second.hear(&first);
    second.fetch(&first, usize::MAX);
    assert_eq!(second.0.pin_digest(), first.0.pin_digest());
    assert_eq!(second.0.pin_count(), 5);
}

/// Heads that were announced a moment ago are left out in the next round, but a new peer has not heard that
/// announcement.
#[test]
fn recently_announced_heads_are_announced_again_to_new_peers() {
    let (store, mut replica) = (MemoryStore::default(), Replica::default());
    let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("a CID");
    step(&mut replica, &store, Event::Local(vec![LocalChange::Put(cid, Vec::new())]));
    let heads: Vec<Cid> = replica.heads().keys().copied().collect();
    step(&mut replica, &store, Event::Heads(heads.clone()));
    let mut announced = |event| {
        let mut effects = Vec::new();
        replica.step(event, &store, &mut effects).expect("stepped");
        effects
    };

    assert_eq!(announced(Event::Greet), [Effect::Announce(heads.clone())]);
    assert_eq!(announced(Event::Rebroadcast), []);
    assert_eq!(announced(Event::Greet), [Effect::Announce(heads)]);
}

/// An earlier version counts no placements, and leaves those that a later one has counted before as they are.
#[test]
fn placements_are_counted_again_after_an_earlier_version_has_written() {
    let (store, mut replica) = (MemoryStore::new(), Replica::default());
    let holders = [(); 2].map(|()| cluster_types::PeerId::random());
    let put = |replica: &mut Replica, item: &[u8], holder| {
        let cid = delta::cid_of(item);
        let pin = cluster_types::Pin { allocations: vec![holder], ..cluster_types::Pin::new(cid, Default::default()) };
        step(replica, &store, Event::Local(vec![LocalChange::Put(cid, pin.to_proto())]));
    };
    let counts = || placements(&store).expect("read").map(|found| found.into_values().sum::<u64>());
    let rows = || {
        let mut rows = vec![(KEY_PLACED.to_vec(), store.get(Table::CrdtMeta, KEY_PLACED).expect("read"))];
        let mut note = |key: &[u8], value: &[u8]| {
            rows.push((key.to_vec(), Some(Bytes::copy_from_slice(value))));
            ControlFlow::Continue(())
        };
        store.scan_prefix(Table::CrdtMeta, PREFIX_PLACEMENT, &mut note).expect("read");
        rows
    };
    let replace = |by: Vec<(Vec<u8>, Option<Bytes>)>| {
        let mut batch = Batch::new();
        rows().into_iter().for_each(|(key, _)| batch.delete(Table::CrdtMeta, key));
        by.into_iter().for_each(|(key, value)| match value {
            Some(value) => batch.put(Table::CrdtMeta, key, value.to_vec()),
            None => batch.delete(Table::CrdtMeta, key),
        });
        store.write(batch).expect("written");
    };
    put(&mut replica, b"one", holders[0]);
    let earlier = rows();
    put(&mut replica, b"two", holders[1]);
    assert_eq!(counts(), Some(2));

    for left in [Vec::new(), earlier] {
        replace(left);
        assert_eq!(counts(), None, "stale counts are not used");
        let mut replica = Replica::load(&store).expect("loaded");
        put(&mut replica, b"three", holders[1]);
        assert_eq!(counts(), Some(3));
        step(&mut replica, &store, Event::Local(vec![LocalChange::Remove(delta::cid_of(b"three"))]));
    }
}

#[test]
fn no_node_is_larger_than_a_peer_of_the_reference_accepts() {
    use cluster_types::store::DatastoreReadExt;
    let sizes = [DELTA_BYTES_MAX - 200, DELTA_BYTES_MAX + 1_000, DELTA_BYTES_MAX - 200, PIN_BYTES_MAX];
    let mut cids = [0, 1, 2, 3].map(|number| delta::cid_of(&[number]));
    cids.sort_by_key(Cid::sort_key);
    let pins = || cids.into_iter().zip(sizes.map(|size| vec![0; size]));
    let (written, imported, mut builder) = (MemoryStore::new(), MemoryStore::new(), Builder::default());

    step(
        &mut Replica::default(),
        &written,
        Event::Local(pins().map(|(cid, pin)| LocalChange::Put(cid, pin)).collect()),
    );
    pins().filter_map(|(cid, pin)| builder.put(cid, pin)).for_each(|node| imported.write(node).expect("written"));
    imported.write(builder.finish().0).expect("written");

    for store in [written, imported] {
        let nodes = store.page(Table::CrdtBlocks, std::ops::Bound::Unbounded, 9).expect("read");
        assert_eq!(nodes.iter().map(|(_, node)| node.len() < 2 << 20).collect::<Vec<_>>(), [true; 3]);
    }
}
