//! A cluster with random faults: partitions, long absences, removed members, late and lost messages, trims, kills,
//! restored backups and clones. Some runs also have peers of the reference, upgrades, or damaged and destroyed disks.

use super::earlier::converted;
use super::oracle::{Additions, Name, Oracle, additions};
use super::peer::{LOADS, Peer, id, pin, settings};
use super::plain::Plain;
use cluster_core::crdt::bridge::roster::{Peers, Report};
use cluster_core::crdt::bridge::stamp::Stamp;
use cluster_core::crdt::set::Space;
use cluster_core::crdt::{Effect, Event, Halt, Settings};
use cluster_datastore::MemoryStore;
use cluster_testkit::chance::{Chance, numbered_cid};
use cluster_types::access::Actor;
use cluster_types::store::{Batch, Change, Datastore, Table};
use cluster_types::{Cid, Edit, Owner, PeerId, Pin};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pin with the number 0 is changed, but never unpinned.
const PINS: u64 = 5;

struct World {
    chance: Chance,
    is_logged: bool,
    now: Duration,
    oracle: Oracle,
    members: Vec<Member>,
    plains: Vec<(PeerId, Plain)>,
    /// The peers on the far side of a partition.
    far: BTreeSet<PeerId>,
    /// Events on their way to a member.
    mail: Vec<(usize, Event)>,
    backups: Vec<MemoryStore>,
    /// The disks that were replaced. They return at the end, unless disks are destroyed.
    replaced: Vec<MemoryStore>,
    destroys: bool,
    writes: u64,
}

struct Member {
    peer: Peer,
    has: Additions,
    /// What it has dropped, and what it had dropped at its last sync.
    gone: BTreeSet<Name>,
    gone_durably: BTreeSet<Name>,
    is_damaged: bool,
}

pub(super) fn run(seed: u64) {
    LOADS.set(seed << 20);
    let chance = Chance::new(seed);
    // Some runs are short or calm, because later changes hide faults.
    let (is_mixed, calm, steps) = (chance.one_in(2), 1 + 3 * chance.below(2), [20, 60, 150, 300, 600][chance.place(5)]);
    let mut world = World {
        destroys: chance.one_in(4),
        chance,
        is_logged: std::env::var_os("CLUSTER_SIM_LOG").is_some(),
        now: Duration::ZERO,
        oracle: Oracle::default(),
        members: Vec::new(),
        plains: Vec::new(),
        far: BTreeSet::new(),
        mail: Vec::new(),
        backups: Vec::new(),
        replaced: Vec::new(),
        writes: 0,
    };
    (0..3).for_each(|_| world.join(MemoryStore::new(), false));
    world.join(MemoryStore::new(), world.chance.one_in(2));
    for _ in 0..steps {
        match world.chance.below(if is_mixed { 130 } else { 100 }) {
            0..15 if world.chance.one_in(calm) => world.edit(),
            0..92 => world.exchange(),
            92..100 => world.fault(),
            _ => world.mix(),
        }
    }
    world.end(is_mixed);
}

impl World {
    fn log(&self, text: impl FnOnce() -> String) {
        if self.is_logged {
            println!("{:?} {}", self.now, text());
        }
    }

    fn any(&self) -> usize {
        self.chance.place(self.members.len())
    }

    fn id(&self, at: usize) -> PeerId {
        self.members[at].peer.settings.me
    }

    fn are_near(&self, one: PeerId, other: PeerId) -> bool {
        one != other && self.far.contains(&one) == self.far.contains(&other)
    }

    fn member(&self, store: MemoryStore, settings: Settings) -> Member {
        let peer = Peer::open(store, settings, self.now);
        Member { has: additions(&peer), peer, gone: BTreeSet::new(), gone_durably: BTreeSet::new(), is_damaged: false }
    }

    fn join(&mut self, store: MemoryStore, is_follower: bool) {
        let (log_entries, page_rows) = ([1, 3, 10, 0][self.chance.place(4)], [1, 1, 2, 9][self.chance.place(4)]);
        let settings = Settings { is_follower, log_entries, page_rows, ..settings(self.members.len() as u64) };
        self.members.push(self.member(store, settings));
    }

    /// Runs a step of a member, and checks it.
    fn step(&mut self, at: usize, event: Event) {
        self.log(|| format!("{at}: {event:?}"));
        let (member, edits) =
            (&mut self.members[at], if let Event::Local(edits) = &event { Some(edits.clone()) } else { None });
        member.peer.now = self.now;
        let (effects, batch) = match member.peer.try_step(event) {
            Err(error) if member.is_damaged && error == Halt::Damaged.into() => {
                return self.replace(at, MemoryStore::new());
            }
            stepped => stepped.expect("stepped"),
        };
        assert!(!effects.iter().any(|effect| matches!(effect, Effect::Forked(_))));
        if edits.is_some() || batch.changes.iter().any(is_of_row) {
            let before = std::mem::replace(&mut member.has, additions(&member.peer));
            edits.into_iter().for_each(|edits| self.oracle.edited(&edits, &before, &member.has));
            self.oracle.check_step(&before, &member.has, &mut member.gone);
        }
        for effect in &effects {
            match effect {
                Effect::AnnounceHeads => self.oracle.bridged(&member.peer, &member.has),
                Effect::Changed(pins) => assert!(!pins.contains(&(numbered_cid(0), None)), "a living pin has vanished"),
                _ => {}
            }
        }
        if member.gone.len() > member.gone_durably.len() && member.peer.store.unsynced() == 0 {
            member.gone_durably.clone_from(&member.gone);
        }
        self.writes += u64::from(!batch.is_empty());
    }

    /// There are few values, so many additions are equal. Users have other names than the reference, whose pins
    /// would count as moves otherwise.
    fn any_pin(&self, number: u64, names: [&str; 2]) -> Pin {
        let mut pin = Pin { allocations: vec![id(self.chance.below(2))], ..pin(number, names[self.chance.place(2)]) };
        pin.options.replication_factor_max = [1, 2][self.chance.place(2)];
        pin
    }

    fn edit(&mut self) {
        let (at, mut edits, mut expected) = (self.any(), Vec::new(), BTreeMap::new());
        if self.members[at].peer.settings.is_follower {
            return;
        }
        for _ in 0..=self.chance.below(3) {
            let (number, user) = (self.chance.below(PINS), Owner::user(["ann", "bob"][self.chance.place(2)]));
            let cid = numbered_cid(number);
            let requests = expected.entry(cid).or_insert_with(|| self.members[at].peer.requests(cid));
            let edit = match self.chance.below(12) {
                0..3 if number > 0 => Edit::Unpin(cid),
                3 if number > 0 => Edit::Withdraw(cid, Owner::SHARED),
                0..5 if number > 0 || requests.by_owner.contains_key(&Owner::SHARED) => Edit::Withdraw(cid, user),
                5 | 6 => Edit::Request(user, self.any_pin(number, ["c", "d"])),
                7 => Edit::Place(cid, vec![id(self.chance.below(4))]),
                8 => Edit::Record((number % 2).to_string(), (!self.chance.one_in(3)).then(|| vec![number as u8])),
                _ => Edit::Request(Owner::SHARED, self.any_pin(number, ["a", "b"])),
            };
            requests.apply(edit.clone());
            // One user for each CID: the oracle sees only whole steps, and a second user begins another update.
            edits.push(edit.by(Actor::from_text(["", "ann:", "bob:1f"][(at + number as usize) % 3])));
        }
        self.step(at, Event::Local(edits));
        expected.into_iter().for_each(|(cid, requests)| assert_eq!(self.members[at].peer.requests(cid), requests));
    }

    fn exchange(&mut self) {
        let at = self.any();
        match self.chance.below(20) {
            0..3 => self.announce(at),
            3..8 if !self.mail.is_empty() => {
                let (to, event) = self.mail.swap_remove(self.chance.place(self.mail.len()));
                self.step(to, event);
            }
            8 => self.now += Duration::from_millis([300, 1_500, 3_000, 12_000][self.chance.place(4)]),
            9 => self.round(at, false),
            10 | 11 => self.send(at),
            _ => {
                for _ in 0..=self.chance.below(4) {
                    self.go_on(at);
                }
            }
        }
    }

    /// Does the next thing that a member is waiting for. Returns whether there was any.
    fn go_on(&mut self, at: usize) -> bool {
        self.send(at);
        let mail = self.mail.iter().rposition(|(to, _)| *to == at).map(|position| self.mail.remove(position).1);
        let is_due = self.members[at].peer.replica.due_at().is_some_and(|due| due <= self.now);
        mail.or(is_due.then_some(Event::Work)).map(|event| self.step(at, event)).is_some()
    }

    /// Nobody trusts a follower.
    fn announce(&mut self, at: usize) {
        let (peer, from) = (&self.members[at].peer, self.id(at));
        let Some(announcement) = peer.replica.announcement().filter(|_| !peer.settings.is_follower) else { return };
        for to in 0..self.members.len() {
            if self.are_near(from, self.id(to)) {
                self.mail.push((to, Event::Announced(from, announcement.clone())));
            }
        }
    }

    fn send(&mut self, at: usize) {
        let Some((to, space, request)) = self.members[at].peer.asks.pop_front() else { return };
        let source = (0..self.members.len()).find(|source| self.id(*source) == to && self.are_near(to, self.id(at)));
        let reply = source.and_then(|source| match self.members[source].peer.answer(space, &request) {
            Err(error) if self.members[source].is_damaged && error == Halt::Damaged.into() => {
                self.replace(source, MemoryStore::new());
                None
            }
            answer => Some(answer.expect("answered")),
        });
        self.mail.push((at, Event::Replied(to, space, request, reply)));
    }

    /// `removes`: whether all absent peers count as removed.
    fn round(&mut self, at: usize, removes: bool) {
        let report =
            |peer: &Peer| Report::of(&peer.settings, &peer.replica.history(Default::default()).waits_for, |_| true);
        let ours = self.members.iter().map(|member| (member.peer.settings.me, report(&member.peer)));
        let reports: Vec<_> = ours.chain(self.plains.iter().map(|(id, _)| (*id, Report::default()))).collect();
        let mut peers = Peers::default();
        for (peer, report) in reports {
            if self.are_near(peer, self.id(at)) {
                peers.present.insert(peer);
                self.step(at, Event::Report(peer, report));
            } else if removes {
                peers.removed.insert(peer);
            }
        }
        self.step(at, Event::Round(peers));
    }

    fn fault(&mut self) {
        let (at, kind) = (self.any(), self.chance.below(13));
        self.log(|| format!("{at}: fault {kind}"));
        let Member { peer, is_damaged, .. } = &self.members[at];
        match kind {
            0..4 => self.cross(self.id(at)),
            4 => self.now += peer.settings.retention,
            5 => {
                self.round(at, true);
                self.now += Duration::from_secs(120);
                self.round(at, true);
            }
            6 | 7 if !is_damaged => self.backups.push(peer.store.copy()),
            8 if self.replaced.len() < 2 => {
                self.replaced.push(peer.store.copy());
                let backup = self.backups.get(self.chance.place(self.backups.len() + 1));
                let backup = backup.filter(|_| !peer.settings.is_follower);
                self.replace(at, backup.map_or_else(MemoryStore::new, MemoryStore::copy));
            }
            9 if self.destroys => {
                let mut batch = Batch::new();
                batch.delete(Table::CrdtPins, numbered_cid(1 + self.chance.below(PINS - 1)).sort_key());
                peer.store.write(batch).and_then(|()| peer.store.sync()).expect("written");
                self.members[at].is_damaged = true;
                self.kill(at);
            }
            _ => self.kill(at),
        }
    }

    fn cross(&mut self, peer: PeerId) {
        if !self.far.remove(&peer) && self.chance.one_in(2) {
            self.far.insert(peer);
        }
    }

    fn kill(&mut self, at: usize) {
        let Member { peer, gone_durably, is_damaged, .. } = &self.members[at];
        let store = peer.store.crash_keeping(self.chance.place(peer.store.unsynced() + 1));
        let (gone, gone_durably, is_damaged) = (gone_durably.clone(), gone_durably.clone(), *is_damaged);
        self.members[at] = Member { gone, gone_durably, is_damaged, ..self.member(store, peer.settings) };
    }

    fn replace(&mut self, at: usize, store: MemoryStore) {
        self.members[at] = self.member(store, self.members[at].peer.settings);
    }

    /// Something happens to the DAG.
    fn mix(&mut self) {
        let kind = self.chance.below(40);
        if self.plains.is_empty() || kind == 0 && self.plains.len() < 2 {
            return self.add_plain();
        }
        let (which, all) = (self.chance.place(self.plains.len()), self.members.len() + self.plains.len());
        match kind {
            1 => self.cross(self.plains[which].0),
            2 if self.members.len() < 6 => {
                self.log(|| format!("plain {which} is upgraded"));
                let (me, plain) = self.plains.remove(which);
                let store = converted(plain.folder(), |_| self.chance.one_in(4));
                let mut member = self.member(store, Settings { me, page_rows: 2, ..settings(0) });
                member.gone = self.oracle.dropped_at(&plain);
                self.oracle.check_step(&Additions::new(), &member.has, &mut member.gone);
                self.members.push(member);
            }
            3..11 => {
                let number = self.chance.below(PINS);
                let pin = (number == 0 || self.chance.one_in(2)).then(|| self.any_pin(number, ["a", "b"]));
                self.log(|| format!("plain {which} changes {}: {pin:?}", numbered_cid(number)));
                self.oracle.change_at(&mut self.plains[which].1, numbered_cid(number), pin);
            }
            _ => self.walk(self.chance.place(all), self.chance.place(all), [1, 3, 999][self.chance.place(3)]),
        }
    }

    fn add_plain(&mut self) {
        let mut plain = Plain::default();
        plain.stamp = self.chance.one_in(2).then(|| Stamp { author: self.chance.next(), ..Stamp::default() });
        self.plains.push((id(self.chance.next()), plain));
    }

    /// One peer hears the heads of another, and gets some blocks from it. Plain peers come after the members.
    fn walk(&mut self, to: usize, from: usize, most: usize) {
        let ours = self.members.len();
        let [reader, source] = [to, from].map(|at| if at < ours { self.id(at) } else { self.plains[at - ours].0 });
        if !self.are_near(reader, source) {
            return;
        }
        self.log(|| format!("{to} walks from {from}"));
        let heads = self
            .members
            .get(from)
            .map_or_else(|| self.plains[from - ours].1.heads(), |m| m.peer.replica.heads_to_announce());
        match () {
            () if heads.is_empty() => {}
            () if to < ours => self.step(to, Event::Heads(source, heads)),
            () => self.plains[to - ours].1.want(&heads),
        }
        for _ in 0..most {
            let block = |cid: &Cid| {
                self.members.get(from).map_or_else(|| self.plains[from - ours].1.block(cid), |m| m.peer.block(cid))
            };
            let wanted = self
                .members
                .get(to)
                .map_or_else(|| Vec::from_iter(self.plains[to - ours].1.wanted.clone()), |m| m.peer.wanted());
            let Some((cid, block)) = wanted.into_iter().find_map(|cid| Some((cid, block(&cid)?))) else { break };
            if to < ours {
                self.step(to, Event::Blocks(vec![(cid, block)]));
                continue;
            }
            self.plains[to - ours].1.merge(cid, block);
            self.writes += 1;
            assert!(!self.plains[to - ours].1.unpinned.contains(&numbered_cid(0)), "a daemon unpins a living pin");
        }
    }

    /// Ends all faults, lets the peers come to rest, and compares them with the oracle.
    fn end(mut self, is_mixed: bool) {
        self.log(|| "the faults end".into());
        self.far.clear();
        for at in 0..self.members.len() {
            // Nobody fetches from a follower what only it has got from a destroyed disk.
            if self.members[at].is_damaged || self.destroys && self.members[at].peer.settings.is_follower {
                self.replace(at, MemoryStore::new());
            }
        }
        let returning = if self.destroys { Vec::new() } else { std::mem::take(&mut self.replaced) };
        returning.into_iter().chain([MemoryStore::new()]).for_each(|store| self.join(store, false));
        if is_mixed && self.chance.one_in(2) {
            self.add_plain();
        }
        assert!((0..30).any(|_| self.is_at_rest()), "the peers never come to rest");

        // What only a destroyed disk knew is gone under any design. All else is covered by the checks of each step.
        let (first, mut living) = (&self.members[0], self.oracle.added.clone());
        living.retain(
            |name, _| if self.destroys { first.has.contains_key(name) } else { !self.oracle.removed.contains(name) },
        );
        let wrong: Vec<_> = self
            .oracle
            .added
            .iter()
            .filter(|(name, _)| first.has.contains_key(name) != living.contains_key(name))
            .collect();
        assert!(wrong.is_empty(), "lost, or not removed: {wrong:?}");
        for cid in (0..PINS).map(numbered_cid) {
            assert_eq!(first.peer.requests(cid).by_owner, self.oracle.requests(&living, cid));
        }
        let (pinset, [pins, records]) =
            (first.peer.pinset(), [Space::Pins, Space::Records].map(|space| first.peer.rows(space)));
        for (at, Member { peer, .. }) in self.members.iter().enumerate() {
            assert_eq!((&peer.rows(Space::Pins), &peer.pinset()), (&pins, &pinset), "member {at} differs");
            assert_eq!(
                peer.rows(Space::Records),
                if peer.settings.is_follower { BTreeMap::new() } else { records.clone() }
            );
            assert_eq!(peer.replica.behind_since(), None);
        }
        assert_eq!(pins.len(), pinset.len(), "a placement has outlived its requests");
        self.plains.iter().for_each(|(_, plain)| assert_eq!(plain.pinset(), pinset, "a plain peer differs"));
    }

    /// Lets everybody hear everybody. Returns whether that has changed nothing.
    fn is_at_rest(&mut self) -> bool {
        let (ours, all) = (self.members.len(), self.members.len() + self.plains.len());
        (0..ours).for_each(|at| self.round(at, false));
        self.writes = 0;
        (0..all * all).for_each(|pair| self.walk(pair / all, pair % all, usize::MAX));
        for at in 0..ours {
            self.members[at].peer.wanted().into_iter().for_each(|cid| self.step(at, Event::Missing(cid)));
            self.step(at, Event::Release(self.members[at].peer.held()));
            self.announce(at);
        }
        for _ in 0..100_000 {
            if (0..ours).filter(|at| self.go_on(*at)).count() == 0 {
                match self.members.iter().filter_map(|member| member.peer.replica.due_at()).min() {
                    Some(due) => self.now = self.now.max(due),
                    None => return self.writes == 0,
                }
            }
        }
        panic!("the peers never stop working");
    }
}

fn is_of_row((Change::Put { table, key, .. } | Change::Delete { table, key }): &Change) -> bool {
    [Space::Pins, Space::Records].map(Space::rows).iter().any(|rows| *table == rows.0 && key.starts_with(rows.1))
}
