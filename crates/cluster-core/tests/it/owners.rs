//! What is derived from the requests of single owners: their indexes, their events and the trash.

use crate::derived::{any_pin, any_query};
use crate::replication::peer::author;
use cluster_core::crdt::set::Row;
use cluster_core::crdt::{Event, Replica, Settings};
use cluster_core::feed::{outbox, trash::Trash};
use cluster_core::pinset::derived;
use cluster_core::search::{Build, Pins, Search};
use cluster_datastore::MemoryStore;
use cluster_testkit::chance::Chance;
use cluster_types::access::Actor;
use cluster_types::store::{Datastore, DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::trash::TrashQuery;
use cluster_types::{Cid, Edit, Owner, Pin, PinsetDigest, Requests, Time, Timestamp};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

struct Pinset<'a>(&'a MemoryStore, bool);

impl Pins for Pinset<'_> {
    type Error = StoreError;

    fn get(&self, cid: &Cid) -> Result<Option<Pin>, StoreError> {
        Ok(self.requests(cid)?.pin())
    }

    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StoreError> {
        Ok(self.requests_page(after, limit)?.iter().filter_map(Requests::pin).collect())
    }

    fn requests(&self, cid: &Cid) -> Result<Requests, StoreError> {
        Ok(Row::requests_in(&self.0.get(Table::CrdtPins, &cid.sort_key())?.unwrap_or_default(), *cid).expect("a row"))
    }

    fn requests_page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Requests>, StoreError> {
        let rows = self.0.page(Table::CrdtPins, Bound::Excluded(&after.map_or(vec![0], Cid::sort_key)), limit)?;
        rows.iter().map(|(key, _)| self.requests(&Cid::from_sort_key(key).expect("a CID"))).collect()
    }

    fn indexes(&self) -> Option<&dyn DatastoreRead> {
        self.1.then_some(self.0)
    }
}

fn any_owner(chance: &Chance) -> Owner {
    Owner::user(["ann", "ann.b", "bob"][chance.place(3)])
}

/// Makes random edits, each by another user, ten at a time. Returns who has last removed each request, and its name.
fn churn(chance: &Chance, store: &MemoryStore) -> BTreeMap<(Cid, Owner), (String, String)> {
    store.write(derived::open(store, PinsetDigest::default(), true, None).expect("opened")).expect("written");
    let mut replica = Replica::load(store, Settings::default(), author(), Time::default()).expect("loaded");
    let (mut model, mut removed, mut edits) = (BTreeMap::<Cid, Requests>::new(), BTreeMap::new(), Vec::new());
    for number in 0..400 {
        let (pin, owner) = (any_pin(chance, 90), any_owner(chance));
        let (cid, requests) = (pin.cid, model.entry(pin.cid).or_default());
        let edit = match chance.below(8) {
            0 => Edit::Unpin(cid),
            1 => Edit::Place(cid, pin.allocations),
            2 | 3 => Edit::Withdraw(cid, owner),
            _ => Edit::Request(owner, pin),
        };
        let before = requests.by_owner.clone();
        requests.apply(edit.clone());
        let gone = before.into_iter().filter(|(owner, _)| !requests.by_owner.contains_key(owner));
        removed.extend(gone.map(|(owner, pin)| ((cid, owner), (number.to_string(), pin.options.name))));
        edits.push(edit.by(Actor::from_text(&format!("{number}:"))));
    }
    for edits in edits.chunks(10) {
        store
            .write(replica.step(Event::Local(edits.to_vec()), Time::default(), store).expect("done").0)
            .expect("written");
    }
    removed
}

#[test]
fn the_search_of_an_owner_equals_a_scan_of_their_requests() {
    for seed in 0..crate::seeds(1_000) / 100 {
        let (chance, store) = (Chance::new(seed), MemoryStore::new());
        churn(&chance, &store);
        for _ in 0..60 {
            let (mut query, owner, pins) = (any_query(&chance), any_owner(&chance), Pinset(&store, !chance.one_in(4)));
            let all = pins.requests_page(None, usize::MAX).unwrap();
            let mut expected: Vec<Pin> =
                all.iter().filter_map(|requests| requests.of(&owner)).filter(|pin| query.matches(pin)).collect();
            expected.sort_by_cached_key(|pin| query.order.position(pin));
            query.owner = Some(owner);
            let mut search = Search::new(query.clone(), &pins).unwrap();
            assert!(
                std::iter::from_fn(|| search.step(&pins).unwrap()).flatten().eq(expected),
                "seed {seed}: {query:?}"
            );
        }

        let rows = || store.page(Table::Search, Bound::Unbounded, usize::MAX).unwrap();
        let (maintained, mut build) = (rows(), Build::Clearing(Vec::new()));
        while build != Build::Done {
            build = build.step(&Pinset(&store, false), &store, true, &mut |batch| store.write(batch)).unwrap();
        }
        assert!(rows() == maintained, "seed {seed}");
    }
}

#[test]
fn the_trash_has_the_last_removal_of_each_request_until_a_limit_is_reached() {
    for seed in 0..crate::seeds(1_000) / 100 {
        let (chance, store, day) = (Chance::new(seed), MemoryStore::new(), Duration::from_secs(86_400));
        let (expected, trash, now) =
            (churn(&chance, &store), || Trash::load(&store).unwrap(), Timestamp::from_unix(9, 0));
        while let Some(mut taken) = outbox::take(&store, 0).ok().filter(|taken| !taken.entries.is_empty()) {
            trash().add(&store, &mut taken.entries, now, &mut taken.removal).unwrap();
            store.write(taken.removal).unwrap();
        }
        let list = |cid, owner| {
            let mut query = TrashQuery::default();
            (query.cid, query.owner) = (cid, owner);
            std::iter::from_fn(|| trash().find(&store, &mut query).unwrap()).flatten().collect::<Vec<_>>()
        };
        let all = list(None, None);
        let found =
            all.iter().cloned().map(|entry| ((entry.pin.cid, entry.owner), (entry.by.user, entry.pin.options.name)));
        assert_eq!((all.len(), found.collect()), (expected.len(), expected), "seed {seed}");
        assert!(all.iter().filter(|entry| entry.owner == all[0].owner).eq(&list(None, Some(all[0].owner.clone()))));
        assert!(all.iter().filter(|entry| entry.pin.cid == all[0].pin.cid).eq(&list(Some(all[0].pin.cid), None)));

        assert!(trash().trim(&store, now, day..day, 0).unwrap().is_empty(), "seed {seed}");
        store.write(trash().trim(&store, now, Duration::ZERO..day, 2_000).unwrap()).unwrap();
        let latest = list(None, None);
        assert!((1..all.len()).contains(&latest.len()) && all.starts_with(&latest), "seed {seed}");
        store.write(trash().trim(&store, now.saturating_add(day), Duration::ZERO..day, u64::MAX).unwrap()).unwrap();
        assert_eq!(store.page(Table::Feed, Bound::Included(b"t"), 1).unwrap(), [], "seed {seed}");
    }
}
