//! The rows that the hook derives: a search always equals a scan, and the feed has every change, in order.

use crate::replication::peer::author;
use cluster_core::crdt::{Event, Replica, Settings, stored};
use cluster_core::feed::{Log, outbox};
use cluster_core::pinset::derived;
use cluster_core::search::{Build, Count, Pins, PinsOfPeer, Search, index};
use cluster_datastore::MemoryStore;
use cluster_testkit::chance::Chance;
use cluster_types::event::EventKind;
use cluster_types::pin::PinTypeFilter;
use cluster_types::search::{PinOrder, PinQuery};
use cluster_types::store::{Batch, Datastore, DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::{
    Cid, Edit, NameFilter, Owner, PeerId, Pin, PinOptions, PinType, Placement, Time, Timestamp, pin_query,
};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// A replica with the hook, and a plain copy of its pins.
#[derive(Default)]
struct World {
    store: MemoryStore,
    pins: RefCell<BTreeMap<Vec<u8>, Pin>>,
    ignores_indexes: Cell<bool>,
    pins_read: Cell<usize>,
}

impl Pins for World {
    type Error = StoreError;

    fn get(&self, cid: &Cid) -> Result<Option<Pin>, StoreError> {
        self.pins_read.update(|read| read + 1);
        Ok(self.pins.borrow().get(&cid.sort_key()).cloned())
    }

    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StoreError> {
        self.pins_read.update(|read| read + limit);
        let from = Bound::Excluded(after.map(Cid::sort_key).unwrap_or_default());
        Ok(self.pins.borrow().range((from, Bound::Unbounded)).take(limit).map(|(_, pin)| pin.clone()).collect())
    }

    fn indexes(&self) -> Option<&dyn DatastoreRead> {
        (!self.ignores_indexes.get()).then_some(&self.store)
    }
}

impl World {
    fn open(&self, has_indexes: bool) {
        let digest = stored::pin_digest(&self.store).expect("read");
        self.store.write(derived::open(&self.store, digest, has_indexes, None).expect("opened")).expect("written");
    }

    fn apply(&self, changes: impl IntoIterator<Item = (Cid, Option<Pin>)>) {
        let mut pins = self.pins.borrow_mut();
        let local = changes.into_iter().map(|(cid, pin)| {
            pins.remove(&cid.sort_key());
            let Some(pin) = pin else { return Edit::Unpin(cid) };
            pins.insert(cid.sort_key(), Pin::from_proto(&pin.to_proto(), None).expect("a pin"));
            Edit::Request(Owner::SHARED, pin)
        });
        let mut replica = Replica::load(&self.store, Settings::default(), author(), Time::default()).expect("loaded");
        let (batch, _) = replica.step(Event::Local(local.collect()), Time::default(), &self.store).expect("done");
        self.store.write(batch).expect("written");
    }

    fn churn(&self, chance: &Chance, changes: u64, cids: u64) {
        self.apply(
            (0..changes).map(|_| any_pin(chance, cids)).map(|pin| (pin.cid, (!chance.one_in(5)).then_some(pin))),
        );
    }

    fn find(&self, query: &PinQuery, limit: usize) -> Vec<Pin> {
        let mut search = Search::new(query.clone(), self).expect("planned");
        std::iter::from_fn(|| search.step(self).expect("read")).flatten().take(limit).collect()
    }

    fn index_keys(&self) -> BTreeSet<Vec<u8>> {
        self.store
            .page(Table::Search, Bound::Unbounded, usize::MAX)
            .expect("read")
            .into_iter()
            .map(|(key, _)| key.to_vec())
            .collect()
    }
}

fn cid(number: u64) -> Cid {
    Cid::from_bytes(&[&[1, 0x55, 0, 8][..], &number.to_le_bytes()].concat()).expect("a CID")
}

fn peer(number: u64) -> PeerId {
    PeerId::from_bytes(&[0, 1, number as u8]).expect("an ID")
}

fn any_name(chance: &Chance) -> String {
    let parts = ["a", "a", "A", "b", "Σ", "ς", "İ", "\0", "\u{1}", &"x".repeat(254)];
    (0..chance.below(4)).map(|_| parts[chance.place(parts.len())]).collect()
}

pub(crate) fn any_pin(chance: &Chance, cids: u64) -> Pin {
    let time = || {
        if chance.one_in(4) { Timestamp::ZERO } else { Timestamp::from_unix(250 + chance.below(12).cast_signed(), 0) }
    };
    let factor = if chance.one_in(4) { -1 } else { 2 };
    let metadata = Some((0..chance.below(3)).map(|key| (key.to_string(), chance.below(2).to_string())).collect());
    let options = PinOptions {
        name: any_name(chance),
        metadata,
        expire_at: time(),
        replication_factor_min: factor,
        replication_factor_max: factor,
        ..PinOptions::default()
    };
    let kind = if chance.one_in(8) { PinType::Meta } else { PinType::Data };
    Pin {
        kind,
        timestamp: time(),
        allocations: vec![peer(chance.below(3)), peer(chance.below(3))],
        ..Pin::new(cid(chance.below(cids)), options)
    }
}

pub(crate) fn any_query(chance: &Chance) -> PinQuery {
    let (mut query, span) = (PinQuery::default(), || 248 + chance.below(9)..254 + chance.below(12));
    let how = ["exact", "iexact", "prefix", "iprefix", "partial", "ipartial"][chance.place(6)];
    query.name = chance.one_in(2).then(|| NameFilter::new(&any_name(chance), how).expect("known"));
    query
        .metadata
        .extend((0..2).filter(|_| chance.one_in(5)).map(|key| (key.to_string(), chance.below(2).to_string())));
    query.peer = chance.one_in(4).then(|| peer(chance.below(4)));
    query.expires = chance.one_in(4).then(span);
    query.created = if chance.one_in(4) { span() } else { query.created };
    query.types = if chance.one_in(4) { PinTypeFilter::DATA } else { PinTypeFilter::ALL };
    query.order = [PinOrder::Cid, PinOrder::Newest, PinOrder::Name][chance.place(3)];
    query
}

#[test]
fn a_search_equals_a_scan_with_and_without_indexes() {
    for seed in 0..crate::seeds(1_000) / 50 {
        // Only large pinsets need several passes, and make a walk give up.
        let (chance, world, changes) = (Chance::new(seed), World::default(), if seed % 20 == 0 { 2_000 } else { 60 });
        world.open(true);
        (0..3).for_each(|_| world.churn(&chance, changes, changes * 4));
        for _ in 0..80 {
            let mut query = any_query(&chance);
            world.ignores_indexes.set(chance.one_in(5));
            let mut expected: Vec<Pin> =
                world.pins.borrow().values().filter(|pin| query.matches(pin)).cloned().collect();
            expected.sort_by_cached_key(|pin| query.order.position(pin));

            let mut count = Count::new(query.clone(), &world).unwrap();
            let counted = std::iter::repeat_with(|| count.step(&world).unwrap()).flatten().next();
            let mut found = world.find(&query, chance.place(100));
            query.after = found.last().map(|pin| query.order.position(pin)).unwrap_or_default();
            found.extend(world.find(&query, usize::MAX));

            assert!(found == expected, "seed {seed}: {} pins instead of {}: {query:?}", found.len(), expected.len());
            assert_eq!(counted, Some(expected.len() as u64), "seed {seed}: {query:?}");
        }
    }
}

/// The peer has more pins than a step reads.
#[test]
fn the_pins_of_a_draining_peer_are_found_without_reading_the_others() {
    let (world, mut placements) = (World::default(), BTreeMap::new());
    world.open(true);
    let options = PinOptions { replication_factor_min: 2, replication_factor_max: 2, ..PinOptions::default() };
    world.apply((0..6_000).map(|number| {
        let allocations = vec![peer(u64::from(number % 10 != 0)), peer(2 + number % 3)];
        let pin = Pin { allocations, ..Pin::new(cid(number), options.clone()) };
        *placements.entry(Placement::of(&pin).unwrap()).or_default() += 1;
        (pin.cid, Some(pin))
    }));
    let plan = |peers: &[u64]| {
        PinsOfPeer::covering(&placements, |at| peers.iter().any(|number| at.peers.contains(&peer(*number))))
    };

    let mut walk = plan(&[0]).expect("the peer has few pins");
    let found: BTreeSet<Cid> = std::iter::from_fn(|| walk.step(&world).unwrap()).flatten().map(|pin| pin.cid).collect();

    assert_eq!((found, world.pins_read.get()), ((0..6_000).step_by(10).map(cid).collect(), 600));
    assert!(plan(&[1]).is_none(), "a scan is faster for most pins");
    assert!(plan(&[0, 2]).is_none(), "no index has all of these");
}

#[test]
fn a_step_of_a_search_returns_few_large_pins_and_skips_none() {
    let world = World::default();
    world.open(true);
    let options = PinOptions {
        name: "n".repeat(300_000),
        metadata: Some([("k".into(), "v".into())].into()),
        ..PinOptions::default()
    };
    world.apply((0..10).map(|number| (cid(number), Some(Pin::new(cid(number), options.clone())))));
    for text in ["", "sort=newest", "meta-k=v"] {
        let mut search = Search::new(PinQuery::from_pairs(&pin_query::parse_query(text)).unwrap(), &world).unwrap();
        let steps: Vec<_> = std::iter::from_fn(|| search.step(&world).unwrap()).collect();
        assert!(
            steps.iter().all(|step| step.len() <= 4) && steps.iter().flatten().eq(world.pins.borrow().values()),
            "{text}"
        );
    }
}

#[test]
fn an_indexed_search_reads_few_pins() {
    let world = World::default();
    world.open(true);
    world.apply((0..5_000).map(|number| {
        let options = PinOptions {
            name: format!("n{number:04}"),
            metadata: Some([("k".into(), (number % 500).to_string())].into()),
            ..PinOptions::default()
        };
        (
            cid(number),
            Some(Pin { timestamp: Timestamp::from_unix(number.cast_signed(), 0), ..Pin::new(cid(number), options) }),
        )
    }));
    for (text, first, read_max) in [
        ("name=n0007", 7, 1),
        ("meta-k=7&sort=name", 7, 20),
        ("sort=newest", 4_999, 64),
        ("name=n0&match=prefix&sort=newest", 999, 512),
    ] {
        world.pins_read.set(0);
        let found = world.find(&PinQuery::from_pairs(&pin_query::parse_query(text)).unwrap(), 10);
        assert_eq!(found[0].cid, cid(first), "{text}");
        assert!(world.pins_read.get() <= read_max, "{text}: {:?}", world.pins_read);
    }
}

#[test]
fn a_build_ends_with_the_right_rows_although_pins_change_and_writes_fail() {
    for seed in 0..crate::seeds(1_000) / 50 {
        let (chance, world, cids) = (Chance::new(seed), World::default(), if seed % 10 == 0 { 2_000 } else { 20 });
        world.open(true);
        world.churn(&chance, cids, cids);
        world.store.write(derived::close()).unwrap();
        world.churn(&chance, cids, cids);
        for wanted in [true, false] {
            world.open(wanted);
            let mut write = |batch| {
                world.churn(&chance, 10, cids);
                if chance.one_in(40) { Err(StoreError::Io("crash".into())) } else { world.store.write(batch) }
            };
            let mut build = Build::load(&world.store).unwrap();
            while build != Build::Done {
                build = build
                    .step(&world, &world.store, wanted, &mut write)
                    .or_else(|_| Build::load(&world.store))
                    .unwrap();
            }
            assert!(
                world.index_keys() == world.pins.borrow().values().filter(|_| wanted).flat_map(index::keys).collect(),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_reader_that_resumes_at_random_sees_every_change_in_order_or_learns_that_it_is_too_late() {
    const KEPT: u64 = 20;
    for seed in 0..crate::seeds(1_000) / 50 {
        let (chance, world, mut expected, mut cursor) = (Chance::new(seed), World::default(), Vec::new(), 0);
        world.open(false);
        for _ in 0..100 {
            for _ in 0..chance.below(4) {
                let cid = cid(chance.below(5));
                let pin = (!chance.one_in(3))
                    .then(|| Pin::new(cid, PinOptions { name: chance.next().to_string(), ..PinOptions::default() }));
                expected.extend(match (world.get(&cid).unwrap(), &pin) {
                    (None, None) => None,
                    (None, Some(pin)) => Some((EventKind::PinAdded, pin.options.name.clone())),
                    (Some(_), Some(pin)) => Some((EventKind::PinChanged, pin.options.name.clone())),
                    (Some(pin), None) => Some((EventKind::PinRemoved, pin.options.name)),
                });
                world.apply([(cid, pin)]);
            }
            let (log, taken) =
                (Log::load(&world.store).unwrap().unwrap_or_default(), outbox::take(&world.store, 0).unwrap());
            let mut batch: Batch = taken.removal;
            let log = log.append(&world.store, &taken.entries, Timestamp::from_unix(1, 0), KEPT, &mut batch).unwrap();
            world.store.write(batch).unwrap();
            assert!(log.next - log.first < KEPT + 3, "seed {seed}: the log is bounded");

            let Some(events) = log.read(&world.store, cursor).unwrap() else {
                assert!(log.next - cursor > KEPT, "seed {seed}");
                cursor = log.first;
                continue;
            };
            assert!(
                events.iter().map(|event| (event.kind, event.name.clone())).eq(expected[cursor as usize..].to_vec()),
                "seed {seed}"
            );
            cursor = events.iter().take(chance.place(4)).next_back().map_or(cursor, |event| event.cursor.events);
        }
    }
}
