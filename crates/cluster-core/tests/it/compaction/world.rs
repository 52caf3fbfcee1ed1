//! The peers, their network and their clients, and what must hold for them.

use super::observed::Observed;
use super::plain::Plain;
use bytes::Bytes;
use cluster_core::crdt::agreement::{Agreement, Peers, Report, Settings};
use cluster_core::crdt::delta::{cid_of, cid_of_multihash, links_of};
use cluster_core::crdt::keys::{cid_of_key, cid_of_row_key, element_value, multihash_of_block_key};
use cluster_core::crdt::replica::read_digest;
use cluster_core::crdt::stamp::{Generation, Purpose, Stamp};
use cluster_core::crdt::{Change, Effect, Element, Event, LocalChange, Node, Replica, blocks};
use cluster_datastore::MemoryStore;
use cluster_testkit::Chance;
use cluster_types::store::{Batch, Change as Write, Datastore, DatastoreReadExt, Table};
use cluster_types::{Cid, CompactionStage, PeerId, Time, Timestamp};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

/// The peers that compact. The next number is the one that does not.
const PEERS: usize = 4;
const PLAIN: usize = PEERS;

/// Times are in seconds.
const SETTINGS: Settings =
    Settings { retention: Duration::from_secs(25), patience: Duration::from_secs(8), entries_min: 12 };
const PING_VALID: u64 = 3;
const CALM_MAX: u64 = 1_500;

/// A deliberate fault of the simulation, to check that it is noticed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    None,
    /// Each part of a split cluster takes the other for removed.
    NoMajority,
    /// The pings of the peer that does not compact are lost.
    HidesEarlierVersions,
    /// All peers sign with the same seed.
    RepeatsAuthors,
}

/// What has happened in all worlds.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) compactions: u64,
    pub(super) late_pins: u64,
    pub(super) plain_joins: u64,
    /// Pins whose last change was undone, because another peer had missed a compaction too, and repeated an earlier
    /// one. This and the next two are the documented limits.
    repeated_by_others: u64,
    /// The same, because a minority did not count all members, and compacted on its own.
    splits: u64,
    /// The same, because the peer that does not compact has missed a compaction, and removed the pin.
    plain_removals: u64,
}

struct Peer {
    id: PeerId,
    store: MemoryStore,
    replica: Replica,
    agreement: Agreement,
    /// The blocks that it fetches, and how often it has asked in vain.
    wanted: BTreeMap<Cid, u32>,
    /// Until then it is an earlier version: it knows neither stamps nor reports.
    upgrades_at: u64,
}

enum Message {
    Heads(Vec<Cid>),
    Report(PeerId, Report),
}

pub(super) struct World<'a> {
    chance: Chance,
    fault: Fault,
    tally: &'a mut Tally,
    now: u64,
    is_calm: bool,
    peers: Vec<Peer>,
    plain: Plain,
    /// When each peer starts, and the part of the network that it is in.
    starts_at: [u64; PEERS + 1],
    sides: [u64; PEERS + 1],
    /// When each peer last got a ping of each other one.
    pings: [[Option<u64>; PEERS + 1]; PEERS],
    removed: BTreeSet<PeerId>,
    /// Due time and receiver.
    mail: Vec<(u64, usize, Message)>,
    /// The last acknowledged value of each pin whose changes follow each other.
    model: BTreeMap<Cid, Option<Vec<u8>>>,
    observed: Observed,
    values: u64,
    last_values: BTreeMap<Cid, Vec<u8>>,
    /// Who has made the last change of each pin.
    last_changed_by: BTreeMap<Cid, usize>,
    /// The values that were added again after a compaction, and by whom.
    repeated: BTreeSet<(Vec<u8>, usize)>,
    /// The members that each peer counts, and whether one has led a compaction without a true majority.
    known: [BTreeSet<PeerId>; PEERS],
    is_split: bool,
    leaders: BTreeSet<usize>,
    /// Whether the plain peer may have got history that the others have forgotten.
    is_plain_stale: bool,
    /// When a peer first had forgotten the generations before each one.
    sealed_at: BTreeMap<Generation, u64>,
    wrong: Option<String>,
    /// Whether to print what happens: `CLUSTER_SIM_LOG`.
    logs: bool,
}

impl<'a> World<'a> {
    pub(super) fn new(seed: u64, fault: Fault, tally: &'a mut Tally) -> Self {
        let chance = Chance::new(seed);
        let upgrades_at = if chance.one_in(4) { 40 } else { 0 };
        let mut peers: Vec<_> = (0..PEERS).map(|at| Peer::new(at, chance.below(upgrades_at + 1))).collect();
        let plain = if chance.one_in(4) { chance.below(220) } else { u64::MAX };
        let starts_at = [0, 0, 0, if chance.one_in(2) { 45 + chance.below(170) } else { 0 }, plain];
        if starts_at[3] > 0 && chance.one_in(2) {
            peers[3].upgrades_at = starts_at[3] + chance.below(25);
        }
        let mut world = Self {
            chance,
            fault,
            tally,
            now: 0,
            is_calm: false,
            peers,
            plain: Plain::default(),
            starts_at,
            sides: [0; PEERS + 1],
            pings: Default::default(),
            removed: BTreeSet::new(),
            mail: Vec::new(),
            model: BTreeMap::new(),
            observed: Observed::default(),
            values: 0,
            last_values: BTreeMap::new(),
            last_changed_by: BTreeMap::new(),
            repeated: BTreeSet::new(),
            is_split: false,
            leaders: BTreeSet::new(),
            known: Default::default(),
            is_plain_stale: false,
            sealed_at: BTreeMap::new(),
            wrong: None,
            logs: std::env::var_os("CLUSTER_SIM_LOG").is_some(),
        };
        (0..PEERS).for_each(|at| world.restart(at));
        world
    }

    pub(super) fn run(mut self) -> Result<(), String> {
        let busy = 1 + self.chance.below(4);
        while self.now < 240 {
            // At first, the members get to know each other.
            if self.now > 10 {
                self.disturb();
            }
            if self.chance.one_in(busy) {
                self.change();
            }
            self.second();
        }
        (self.is_calm, self.sides) = (true, [0; PEERS + 1]);
        let mut quiet = 0;
        while quiet < 40 && self.now < CALM_MAX {
            self.second();
            if self.now.is_multiple_of(10) {
                (0..PEERS).for_each(|at| self.step(at, Event::Repair));
            }
            quiet = if self.is_quiet() { quiet + 1 } else { 0 };
        }
        (0..PEERS).for_each(|at| {
            self.log(at, || {
                format!(
                    "ends with {:?}",
                    self.peers[at].pinset().iter().map(|(cid, value)| (short(cid), value.last())).collect::<Vec<_>>()
                )
            })
        });
        self.wrong.take().filter(|_| !self.has_split()).map_or(Ok(()), Err)?;
        if quiet == 0 {
            let states: Vec<_> = self.peers.iter().map(|peer| (peer.replica.progress(), peer.wanted.len())).collect();
            return Err(format!("compaction does not end: {states:?}"));
        }
        self.check()
    }

    fn disturb(&mut self) {
        let at = self.chance.place(PEERS);
        match self.chance.below(100) {
            0..2 => self.sides[at] = 1 + self.chance.below(2),
            2..4 => self.sides[at] = 0,
            4..7 => self.restart(at),
            // Only the peers on side 0 hear of it.
            7 if self.sides[at] != 0 && self.removed.is_empty() && self.is_upgraded(at) => {
                self.removed.insert(self.peers[at].id);
            }
            8 => self.removed.clear(),
            9..12 if self.is_up(at) => self.step(at, Event::Repair),
            _ => {}
        }
    }

    fn log(&self, at: usize, text: impl Fn() -> String) {
        if self.logs {
            println!("{} s, sides {:?}, peer {at}: {}", self.now, self.sides, text());
        }
    }

    fn second(&mut self) {
        self.now += 1;
        for (at, from) in (0..PEERS).flat_map(|at| (0..=PEERS).map(move |from| (at, from))) {
            if at != from && self.reaches(from, at) && (from != PLAIN || self.fault != Fault::HidesEarlierVersions) {
                self.pings[at][from] = Some(self.now);
            }
        }
        self.deliver();
        for at in (0..PEERS).filter(|at| self.is_up(*at)).collect::<Vec<_>>() {
            if self.peers[at].upgrades_at.max(self.starts_at[at]) == self.now {
                self.restart(at);
            }
            self.fetch(at);
            if (self.now + at as u64).is_multiple_of(2) {
                self.decide(at);
                self.step(at, Event::Rebroadcast);
            }
            for _ in 0..self.chance.below(if self.is_calm { 30 } else { 12 }) {
                if self.is_upgraded(at) && self.peers[at].replica.is_compacting() {
                    self.step(at, Event::Compact);
                }
            }
        }
        if self.is_up(PLAIN) {
            self.run_plain();
        }
    }

    fn has_split(&self) -> bool {
        self.is_split && self.leaders.len() > 1
    }

    fn is_up(&self, at: usize) -> bool {
        self.starts_at[at] <= self.now
    }

    fn is_upgraded(&self, at: usize) -> bool {
        self.peers[at].upgrades_at <= self.now
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.is_up(from) && self.is_up(to) && self.sides[from] == self.sides[to]
    }

    fn time(&self) -> Time {
        Time { mono: Duration::from_secs(self.now), wall: Timestamp::from_unix(self.now.cast_signed(), 0) }
    }

    /// Some of what was not synced is lost.
    fn restart(&mut self, at: usize) {
        self.log(at, || "starts".into());
        let (is_upgraded, peer) = (self.is_upgraded(at), &mut self.peers[at]);
        peer.store = peer.store.crash_keeping(self.chance.place(peer.store.unsynced() + 1));
        peer.replica = Replica::load(&peer.store).expect("loaded");
        peer.agreement = Agreement::load(&peer.store, peer.id, SETTINGS).expect("loaded");
        peer.wanted = peer.replica.wanted().into_iter().map(|wanted| (wanted.cid, 0)).collect();
        peer.replica.set_page_rows(2 + self.chance.place(20));
        if is_upgraded {
            let seed = if self.fault == Fault::RepeatsAuthors { 0 } else { self.chance.next() };
            peer.replica.start_stamping(&seed.to_be_bytes());
        } else {
            peer.replica.ignore_stamps();
        }
        self.pings[at] = Default::default();
    }

    fn broadcast(&mut self, from: usize, message: impl Fn() -> Message) {
        for to in (0..=PEERS).filter(|to| *to != from) {
            if self.reaches(from, to) && (self.is_calm || !self.chance.one_in(8)) {
                self.mail.push((self.now + 1 + self.chance.below(2), to, message()));
            }
        }
    }

    fn deliver(&mut self) {
        let (due, later) = std::mem::take(&mut self.mail).into_iter().partition(|(at, ..)| *at <= self.now);
        self.mail = later;
        for (_, to, message) in due {
            match message {
                Message::Heads(heads) if to == PLAIN => self.plain.want(&heads),
                Message::Heads(heads) => self.step(to, Event::Heads(heads)),
                Message::Report(id, report) if to != PLAIN && self.is_upgraded(to) => {
                    let now = self.time();
                    self.peers[to].agreement.hear(id, report, now);
                }
                Message::Report(..) => {}
            }
        }
    }

    fn decide(&mut self, at: usize) {
        if !self.is_upgraded(at) {
            return;
        }
        let is_present = |from: &usize| self.pings[at][*from].is_some_and(|ping| ping + PING_VALID >= self.now);
        let mut peers = Peers { present: (0..=PEERS).filter(is_present).map(id).collect(), ..Peers::default() };
        peers.removed.extend(self.removed.iter().filter(|_| self.sides[at] == 0));
        self.known[at].extend(&peers.present);
        self.known[at].retain(|peer| !peers.removed.contains(peer));
        if self.fault == Fault::NoMajority {
            peers.removed.extend((0..PEERS).filter(|other| !self.reaches(at, *other)).map(id));
        }
        let (now, mut rows, peer) = (self.time(), Batch::new(), &mut self.peers[at]);
        let outcome = peer.agreement.decide(&peers, &peer.replica.progress(), now, &mut rows);
        peer.store.write(rows).and_then(|()| peer.store.sync()).expect("written");
        self.log(at, || {
            format!(
                "decides {:?}, waits for {:?}",
                outcome.decision,
                outcome.waits_for.iter().map(|wait| (wait.peer.to_bytes()[2], wait.reason)).collect::<Vec<_>>()
            )
        });
        self.step(at, Event::Decided(outcome.decision));
        self.broadcast(at, || Message::Report(id(at), outcome.report));
    }

    fn step(&mut self, at: usize, event: Event) {
        let (is_local, is_compact) = (matches!(event, Event::Local(_)), event == Event::Compact);
        let (mut effects, peer) = (Vec::new(), &mut self.peers[at]);
        peer.replica.step(event, &peer.store, &mut effects).expect("stepped");
        for effect in effects {
            match effect {
                Effect::Write(batch) => {
                    for write in &batch.changes {
                        if let Write::Put { table: Table::CrdtBlocks, key, value } = write {
                            let block = blocks::unpack(value.clone()).expect("a block");
                            self.log(at, || format!("stores {key:x} {}", describe(&block)));
                            self.observed.store(at, &block);
                            if is_compact {
                                self.note_node(at, &block);
                            }
                        }
                    }
                    self.peers[at].store.write(batch).expect("written");
                }
                Effect::Announce(heads) => {
                    self.peers[at].store.sync().expect("synced");
                    // It has missed a compaction.
                    let sealed = self.peers.iter().map(|peer| peer.replica.progress().floor).max().unwrap_or(0);
                    let progress = self.peers[at].replica.progress();
                    let is_long_ago = |(_, at): (_, &u64)| at + SETTINGS.patience.as_secs() <= self.now;
                    let is_late = progress.cut.is_none() || self.sealed_at.range(progress.floor + 1..).any(is_long_ago);
                    self.is_plain_stale |= self.reaches(at, PLAIN) && progress.floor < sealed && is_late;
                    self.broadcast(at, || Message::Heads(heads.clone()));
                }
                Effect::Changed(changes) if !is_local && self.is_upgraded(at) => self.check_changes(at, &changes),
                Effect::Changed(_) => {}
                Effect::Fetch(wanted) => drop(self.peers[at].wanted.insert(wanted.cid, 0)),
                Effect::Refused(cid, reason) => panic!("{cid} was refused: {reason}"),
                Effect::Compacted => {
                    self.log(at, || format!("has compacted: {:?}", self.peers[at].replica.progress()));
                    self.tally.compactions += 1;
                    self.sealed_at.entry(self.peers[at].replica.progress().floor).or_insert(self.now);
                }
            }
        }
    }

    fn note_node(&mut self, at: usize, block: &[u8]) {
        let delta = Node::decode(block).expect("a node").delta;
        match delta.stamp {
            Some(Stamp { purpose: Purpose::Late, .. }) => {
                self.tally.late_pins += delta.elements.len() as u64;
                self.repeated.extend(delta.elements.into_iter().map(|element| (element.value, at)));
            }
            Some(Stamp { purpose: Purpose::Copy(_) | Purpose::Seal(_), .. }) => {
                self.leaders.insert(at);
                self.is_plain_stale |= self.is_up(PLAIN) && (!self.reaches(at, PLAIN) || self.sides != [0; PEERS + 1]);
                let up = || (0..PEERS).filter(|other| self.is_up(*other));
                let miscounts = up().any(|other| other != at && !self.known[at].contains(&id(other)));
                self.is_split |= miscounts && 2 * up().filter(|other| self.reaches(at, *other)).count() <= up().count();
            }
            _ => {}
        }
    }

    /// A pin that is never removed must not disappear even for a moment: the peer would unpin its content.
    fn check_changes(&mut self, at: usize, changes: &[Change]) {
        if let Some(cid) = (0..=PEERS).map(|owner| pin(owner, 0)).find(|cid| changes.contains(&Change::Removed(*cid))) {
            self.wrong.get_or_insert(format!(
                "{} was never removed, and peer {at} dropped it at {} s",
                short(&cid),
                self.now
            ));
        }
    }

    fn block(&self, to: usize, cid: &Cid) -> Option<Bytes> {
        let plain = || self.plain.nodes.get(cid).filter(|_| self.reaches(PLAIN, to)).map(|(block, _)| block.clone());
        (0..PEERS).filter(|from| self.reaches(*from, to)).find_map(|from| self.peers[from].block(cid)).or_else(plain)
    }

    fn fetch(&mut self, at: usize) {
        for (cid, tries) in self.peers[at].wanted.clone() {
            if !self.is_calm && self.chance.one_in(4) {
                continue;
            }
            let (mut blocks, mut waiting, most) = (Vec::new(), VecDeque::from([cid]), 1 + self.chance.place(30));
            while let Some(next) = waiting.pop_front().filter(|_| blocks.len() < most) {
                let block = self.block(at, &next);
                waiting.extend(block.iter().flat_map(|block| links_of(block)));
                blocks.extend(block.map(|block| (next, block)));
            }
            self.peers[at].wanted.remove(&cid);
            match tries {
                _ if !blocks.is_empty() => self.step(at, Event::Blocks(blocks)),
                10.. => {
                    self.log(at, || format!("misses {}", short(&cid)));
                    self.step(at, Event::Missing(cid));
                }
                _ => drop(self.peers[at].wanted.insert(cid, tries + 1)),
            }
        }
    }

    fn run_plain(&mut self) {
        for _ in 0..8 {
            for cid in self.plain.wanted.clone() {
                let Some(block) = self.block(PLAIN, &cid) else { continue };
                self.log(PLAIN, || format!("stores 0 {}", describe(&block)));
                self.observed.store(PLAIN, &block);
                self.plain.merge(cid, block);
            }
        }
        if self.now.is_multiple_of(4) {
            let heads = self.plain.heads();
            self.broadcast(PLAIN, || Message::Heads(heads.clone()));
        }
    }

    /// Each peer has pins that only it changes. Others are changed by any peer that has seen their last change, and
    /// some at will.
    fn change(&mut self) {
        let at = self.chance.place(PEERS + 1);
        let (kind, number) = (self.chance.below(4), self.chance.below(4));
        let cid = pin([at, at, PEERS + 1, PEERS + 2][kind as usize], number);
        let is_own = kind < 2;
        if !self.is_up(at) || kind == 2 && !self.is_up_to_date(at, &cid) {
            return;
        }
        self.values += 1;
        let is_removal = (number > 0 || !is_own) && self.chance.one_in(2);
        let mut value = (!is_removal)
            .then(|| [&[at as u8], &self.chance.next().to_be_bytes()[..], &self.values.to_be_bytes()].concat());
        // A pin has its time in seconds, so one that is removed and added again at once has the same value. Here that
        // can happen at any time, so that many faults and compactions fall between the two.
        if let (Some(value), Some(None)) = (&mut value, self.model.get(&cid))
            && let Some(removed) = self.last_values.get(&cid).filter(|_| is_own && self.values.is_multiple_of(2))
        {
            value.clone_from(removed);
        }
        self.last_values.extend(value.clone().map(|value| (cid, value)));
        self.log(at, || format!("changes {} to {:?}", short(&cid), value.as_ref().and_then(|value| value.last())));
        if kind < 3 {
            self.model.insert(cid, value.clone());
            self.last_changed_by.insert(cid, at);
        }
        if is_own && number > 0 && value.is_some() && self.values.is_multiple_of(4) {
            self.apply(at, cid, value.clone());
            self.apply(at, cid, None);
        }
        self.apply(at, cid, value);
    }

    fn apply(&mut self, at: usize, cid: Cid, value: Option<Vec<u8>>) {
        let is_walking = self.peers.get(at).map_or(!self.plain.wanted.is_empty(), |peer| peer.replica.is_walking());
        self.observed.change(at, is_walking, cid, value.as_ref());
        if at == PLAIN {
            self.plain.change(cid, value);
        } else {
            self.step(
                at,
                Event::Local(vec![value.map_or(LocalChange::Remove(cid), |value| LocalChange::Put(cid, value))]),
            );
        }
    }

    /// Whether the peer has the last change of a pin, and all before it.
    fn is_up_to_date(&self, at: usize, cid: &Cid) -> bool {
        let Some(peer) = self.peers.get(at).filter(|peer| !peer.replica.is_walking()) else { return false };
        let (progress, pinned) = (peer.replica.progress(), self.model.get(cid).and_then(Option::as_ref));
        let is_whole = matches!(progress.stage, CompactionStage::Idle | CompactionStage::Copying);
        // Without a pin, it may just not have heard of it.
        let has_it = |peer: &Peer| peer.pinset().get(cid) == pinned;
        is_whole && has_it(peer) && (pinned.is_some() || self.peers.iter().filter(|other| has_it(other)).count() > 2)
    }

    fn is_quiet(&self) -> bool {
        let first = &self.peers[0].replica;
        self.peers.iter().all(|Peer { replica, .. }| {
            let progress = replica.progress();
            let is_compact = progress.stage == CompactionStage::Idle && !replica.is_walking();
            // A member that does not compact holds it back wherever it is. Otherwise the coordinator says when it is
            // due.
            let is_done = self.is_up(PLAIN) || is_compact && progress.entries < 2 * progress.due_at;
            is_done && !replica.is_compacting() && replica.pin_digest() == first.pin_digest()
        })
    }

    fn check(&mut self) -> Result<(), String> {
        let pinset = self.peers[0].pinset();
        for peer in &self.peers {
            if peer.pinset() != pinset || read_digest(&peer.store) != Ok(peer.replica.pin_digest()) {
                return Err("the peers hold different pins, or a wrong digest".into());
            }
        }
        if let Some((cid, value)) = self.observed.lost(&pinset) {
            return Err(format!(
                "{} is lost, although no peer has removed its addition {:?}",
                short(cid),
                value.last()
            ));
        }
        for (cid, expected) in &self.model {
            match pinset.get(cid) {
                found if found == expected.as_ref() => {}
                Some(_) if self.has_split() => self.tally.splits += 1,
                Some(_) if self.is_plain_stale && self.last_changed_by[cid] == PLAIN && expected.is_none() => {
                    self.tally.plain_removals += 1;
                }
                Some(found)
                    if self.repeated.iter().any(|(value, by)| value == found && *by != self.last_changed_by[cid]) =>
                {
                    self.tally.repeated_by_others += 1
                }
                found => {
                    let [expected, found] =
                        [expected.as_ref(), found].map(|value| value.and_then(|value| value.last()));
                    return Err(format!("{} was acknowledged as {expected:?}, and is {found:?}", short(cid)));
                }
            }
        }
        let revived = self.observed.removed().filter(|_| self.has_split()).collect();
        if self.is_up(PLAIN) && !self.is_plain_stale {
            self.tally.plain_joins += 1;
            if let Some(pin) = difference(&self.plain.pinset(), &pinset, &revived) {
                return Err(format!("{pin} differs at the peer that does not compact"));
            }
        }
        if self.is_plain_stale { Ok(()) } else { self.check_newcomer(&pinset, &revived) }
    }

    /// The history is a complete DAG, from which anybody computes the same pinset.
    fn check_newcomer(&self, pinset: &BTreeMap<Cid, Vec<u8>>, revived: &BTreeSet<Cid>) -> Result<(), String> {
        let mut newcomer = Plain::default();
        self.peers.iter().for_each(|peer| newcomer.want(&peer.replica.heads().keys().copied().collect::<Vec<_>>()));
        while let Some(cid) = newcomer.wanted.first().copied() {
            // An earlier version has missed a compaction. Only the next one closes that hole, and the plain peer holds
            // it back.
            let is_unstamped = |(_, node): &(Bytes, Node)| node.delta.stamp.is_none();
            if self.is_up(PLAIN) && self.block(0, &cid).is_none() && newcomer.nodes.values().any(is_unstamped) {
                return Ok(());
            }
            newcomer.merge(cid, self.block(0, &cid).ok_or(format!("node {} below the heads is missing", short(&cid)))?);
        }
        difference(&newcomer.pinset(), pinset, revived)
            .map_or(Ok(()), |pin| Err(format!("{pin} differs at a newcomer")))
    }
}

impl Peer {
    fn new(at: usize, upgrades_at: u64) -> Self {
        let (id, store) = (id(at), MemoryStore::new());
        let agreement = Agreement::load(&store, id, SETTINGS).expect("loaded");
        Self { id, store, replica: Replica::default(), agreement, wanted: BTreeMap::new(), upgrades_at }
    }

    fn block(&self, cid: &Cid) -> Option<Bytes> {
        blocks::by_hash(&self.store, &cid.hash().to_bytes()).expect("read")
    }

    fn pinset(&self) -> BTreeMap<Cid, Vec<u8>> {
        let rows = self.store.page(Table::CrdtElements, Bound::Unbounded, usize::MAX).expect("read");
        rows.iter()
            .map(|(key, row)| (cid_of_row_key(key).expect("a CID"), element_value(row).expect("a row").to_vec()))
            .collect()
    }
}

/// The order of the IDs is not that of the peers: the one that joins later has the second lowest.
fn id(at: usize) -> PeerId {
    PeerId::from_bytes(&[0, 1, [1, 3, 4, 2, 5][at]]).expect("an ID")
}

fn pin(owner: usize, number: u64) -> Cid {
    cid_of(&[owner as u8, number as u8])
}

/// The first pin in which the pinset of a peer that does not compact differs. It can lack removed pins that a split has
/// `revived`.
fn difference(
    plain: &BTreeMap<Cid, Vec<u8>>,
    other: &BTreeMap<Cid, Vec<u8>>,
    revived: &BTreeSet<Cid>,
) -> Option<String> {
    let expected = other.keys().filter(|cid| !revived.contains(cid));
    plain.keys().chain(expected).find(|cid| plain.get(cid) != other.get(cid)).map(short)
}

fn short(cid: &Cid) -> String {
    format!("{:x}", Bytes::copy_from_slice(&cid.hash().digest()[..3]))
}

/// A node, for the log. Values are shown by their last byte.
fn describe(block: &[u8]) -> String {
    let Node { delta, links } = Node::decode(block).expect("a node");
    let pin = |element: &Element| short(&cid_of_key(&element.key).expect("a CID"));
    let added = delta.elements.iter().map(|element| format!(" +{}={:?}", pin(element), element.value.last()));
    let adder = |element: &Element| {
        multihash_of_block_key(&element.id).and_then(|hash| cid_of_multihash(&hash)).expect("a node")
    };
    let removed = delta.tombstones.iter().map(|element| format!(" -{}@{}", pin(element), short(&adder(element))));
    let purpose = delta.stamp.as_ref().map(|stamp| format!("{:?}", stamp.purpose).chars().take(4).collect::<String>());
    let (links, changes): (Vec<_>, String) = (links.iter().map(short).collect(), added.chain(removed).collect());
    format!("{} {purpose:?} at {} on {links:?}{changes}", short(&cid_of(block)), delta.priority)
}
