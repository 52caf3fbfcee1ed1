//! A replica with its store and its clock.

use bytes::Bytes;
use cluster_core::crdt::bridge::roster::Report;
use cluster_core::crdt::bridge::{blocks, holding};
use cluster_core::crdt::set::message::{Message, Reply, Request};
use cluster_core::crdt::set::{Author, Row, Space};
use cluster_core::crdt::{Effect, Event, Replica, ReplicaError, Settings, stored};
use cluster_core::pinset::totals::Totals;
use cluster_datastore::MemoryStore;
use cluster_testkit::chance::numbered_cid;
use cluster_types::store::{Batch, Datastore, DatastoreRead, DatastoreReadExt, Table};
use cluster_types::{Cid, Edit, Owner, PeerId, Pin, PinOptions, Requests, Time, Timestamp};
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::time::Duration;

thread_local! {
    /// How many replicas this test has loaded.
    pub(super) static LOADS: Cell<u64> = const { Cell::new(0) };
}

pub(crate) struct Peer {
    pub(crate) replica: Replica,
    pub(crate) store: MemoryStore,
    pub(crate) settings: Settings,
    pub(crate) now: Duration,
    /// The requests that are not sent yet.
    pub(crate) asks: VecDeque<(PeerId, Space, Request)>,
}

pub(crate) fn id(number: u64) -> PeerId {
    PeerId::from_bytes(&[&[0, 8], &number.to_be_bytes()[..]].concat()).expect("a multihash")
}

pub(crate) fn author() -> Author {
    Author::of([&LOADS.replace(LOADS.get() + 1).to_be_bytes()[..]])
}

pub(crate) fn settings(number: u64) -> Settings {
    let (retention, patience) = (Duration::from_secs(3_600), Duration::from_secs(60));
    Settings { me: id(number), log_entries: 1_000, retention, patience, page_rows: 10, is_follower: false }
}

pub(crate) fn pin(number: u64, name: &str) -> Pin {
    let options =
        PinOptions { name: name.into(), replication_factor_min: 1, replication_factor_max: 1, ..PinOptions::default() };
    Pin::from_proto(&Pin::new(numbered_cid(number), options).to_proto(), None).expect("a pin")
}

pub(crate) fn put(number: u64, name: &str) -> Edit {
    Edit::Request(Owner::SHARED, pin(number, name))
}

pub(crate) fn unpin(number: u64) -> Edit {
    Edit::Unpin(numbered_cid(number))
}

impl Peer {
    pub(crate) fn new(number: u64) -> Self {
        Self::open(MemoryStore::new(), settings(number), Duration::ZERO)
    }

    pub(crate) fn open(store: MemoryStore, settings: Settings, now: Duration) -> Self {
        let replica = Replica::load(&store, settings, author(), time(now)).expect("loaded");
        Self { replica, store, settings, now, asks: VecDeque::new() }
    }

    /// A peer whose bridge is open.
    pub(crate) fn bridging(number: u64) -> Self {
        let mut peer = Self::new(number);
        peer.step(Event::Report(id(99), Report::default()));
        peer.rest();
        peer
    }

    pub(crate) fn restarted(&self) -> Self {
        Self::open(self.store.copy(), self.settings, self.now)
    }

    /// Syncs when a real peer must. Returns the effects, and the batch.
    pub(crate) fn try_step(&mut self, event: Event) -> Result<(Vec<Effect>, Batch), ReplicaError> {
        let (batch, effects) = self.replica.step(event, time(self.now), &self.store)?;
        if !batch.is_empty() {
            self.store.write(batch.clone())?;
        }
        for effect in &effects {
            match effect {
                Effect::Ask(peer, space, request) => self.asks.push_back((*peer, *space, request.clone())),
                Effect::Announce | Effect::AnnounceHeads => self.store.sync()?,
                _ => {}
            }
        }
        Ok((effects, batch))
    }

    pub(crate) fn step(&mut self, event: Event) -> Vec<Effect> {
        self.try_step(event).expect("stepped").0
    }

    pub(crate) fn edit(&mut self, edits: impl IntoIterator<Item = Edit>) {
        self.step(Event::Local(edits.into_iter().collect()));
    }

    /// Both messages go through their forms on the wire.
    pub(crate) fn answer(&mut self, space: Space, request: &Request) -> Result<Reply, ReplicaError> {
        let request = Request::decode(&request.encode_to_vec()[..]).expect("a request");
        Ok(Reply::decode(&self.replica.answer(space, request, &self.store)?.encode_to_vec()[..]).expect("a reply"))
    }

    /// Lets time pass until no work is left, or a request waits.
    pub(crate) fn rest(&mut self) {
        while let Some(at) = self.replica.due_at().filter(|_| self.asks.is_empty()) {
            self.now = self.now.max(at);
            self.step(Event::Work);
        }
    }

    pub(crate) fn held(&self) -> Vec<Pin> {
        let cids = holding::held(&self.store, None, usize::MAX).expect("read");
        cids.into_iter().map(|cid| self.requests(cid).pin().expect("a held pin exists")).collect()
    }

    /// Hears another peer, and sends it at most this many requests. Returns the bytes of the replies.
    pub(crate) fn try_pull(&mut self, other: &mut Self, most: usize) -> Result<usize, ReplicaError> {
        if let Some(announcement) = other.replica.announcement() {
            self.try_step(Event::Announced(other.settings.me, announcement))?;
        }
        let mut bytes = 0;
        for _ in 0..most {
            self.rest();
            let Some((to, space, request)) = self.asks.pop_front() else { break };
            let reply = (to == other.settings.me).then(|| other.answer(space, &request)).transpose()?;
            bytes += reply.as_ref().map_or(0, Reply::encoded_len);
            self.try_step(Event::Replied(to, space, request, reply))?;
        }
        Ok(bytes)
    }

    pub(crate) fn pull(&mut self, other: &mut Self) -> usize {
        self.try_pull(other, usize::MAX).expect("fetched")
    }

    pub(crate) fn heads(&self) -> Vec<Cid> {
        self.replica.walks().heads().keys().copied().collect()
    }

    pub(crate) fn wanted(&self) -> Vec<Cid> {
        self.replica.walks().wanted().into_iter().map(|wanted| wanted.cid).collect()
    }

    pub(crate) fn block(&self, cid: &Cid) -> Option<Bytes> {
        blocks::by_hash(&self.store, &cid.hash().to_bytes()).expect("read")
    }

    /// Walks a DAG as far as its blocks exist.
    pub(crate) fn walk(&mut self, heads: Vec<Cid>, block: impl Fn(&Cid) -> Option<Bytes>) {
        self.step(Event::Heads(id(99), heads));
        while let Some(next) = self.wanted().into_iter().find_map(|cid| Some((cid, block(&cid)?))) {
            self.step(Event::Blocks(vec![next]));
        }
    }

    pub(crate) fn rows(&self, space: Space) -> BTreeMap<Vec<u8>, Row> {
        let ((table, prefix), mut rows) = (space.rows(), BTreeMap::new());
        let visit = &mut |key: &[u8], row: &[u8]| {
            rows.insert(key[prefix.len()..].to_vec(), Row::read(&Bytes::copy_from_slice(row)).expect("a row"));
            ControlFlow::Continue(())
        };
        self.store.scan_prefix(table, prefix, visit).expect("read");
        rows
    }

    pub(crate) fn requests(&self, cid: Cid) -> Requests {
        let row = self.store.get(Table::CrdtPins, &cid.sort_key()).expect("read").unwrap_or_default();
        let requests = Row::requests_in(&row, cid).expect("valid");
        assert_eq!(Row::pin_in(&row, cid), Ok(requests.pin()));
        requests
    }

    /// The stored pins. It checks that the totals match them.
    pub(crate) fn pinset(&self) -> BTreeMap<Cid, Vec<u8>> {
        let (mut pins, mut totals) = (BTreeMap::new(), Totals::default());
        for (key, row) in self.rows(Space::Pins) {
            let cid = Cid::from_sort_key(&key).expect("a CID");
            pins.extend(row.stored_pin(cid).inspect(|pin| totals.add(&key, pin)).map(|pin| (cid, pin)));
        }
        let stored = (stored::pin_count(&self.store), stored::pin_digest(&self.store), stored::placements(&self.store));
        assert_eq!(stored, (Ok(totals.pins), Ok(totals.digest), Ok(totals.placements)));
        pins
    }

    /// The names of the pins, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        let name = |stored: Vec<u8>| Pin::from_proto(&stored, None).expect("a pin").options.name;
        let mut names: Vec<String> = self.pinset().into_values().map(name).collect();
        names.sort();
        names
    }
}

fn time(mono: Duration) -> Time {
    Time { mono, wall: Timestamp::from_unix(1_800_000_000, 0).saturating_add(mono) }
}
