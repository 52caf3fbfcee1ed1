//! Simulates what happens to content, and not only to pins: daemons fetch CIDs from each other, and lose them as soon
//! as they are unpinned. Peers drain, are removed, crash, restart and join, in random order, while links are slow and
//! disks fail or are damaged. In some worlds the peers have embedded nodes, which lose content to garbage collection
//! and to torn writes. No step can leave a CID with fewer complete copies than its minimum, if it had that many before.

mod damage;

use super::cluster::Cluster;
use super::peer::{Peer, Setup, random_disk_fault, setup};
use super::{Kind, check_seeds, embedded, raft};
use bytes::Bytes;
use cluster_component::component::{Copies as _, IpfsConnector, Members as _, Pins as _};
use cluster_component::ports::Block;
use cluster_testkit::net::Faults;
use cluster_testkit::{Chance, FakeConnector};
use cluster_types::{Cid, DrainOrder, PeerId, Pin, PinOptions};
use futures::StreamExt;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a cluster can take until everything is as it should be.
const HEALING_MAX: Duration = Duration::from_secs(40 * 60);

/// The maximum number of peers that ever join a cluster.
const PEERS_MAX: usize = 6;

/// One in this many worlds has embedded nodes.
const EMBEDDED_EVERY: u64 = 4;

/// A daemon, and whether it can be reached.
type Shelf = (Arc<FakeConnector>, bool);

/// The daemons that have content. Those of removed peers are wiped.
#[derive(Clone, Default)]
struct Shelves(Arc<Mutex<BTreeMap<PeerId, Shelf>>>);

impl Shelves {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PeerId, Shelf>> {
        self.0.lock()
    }

    fn add(&self, peer: PeerId, daemon: &Arc<FakeConnector>) {
        let shelves = self.clone();
        daemon.set_source(Arc::new(move |cid| {
            let others: Vec<_> = shelves
                .lock()
                .iter()
                .filter(|(id, (_, up))| **id != peer && *up)
                .map(|(_, (d, _))| Arc::clone(d))
                .collect();
            others.iter().any(|daemon| daemon.world().has_whole(cid))
        }));
        self.lock().insert(peer, (Arc::clone(daemon), true));
    }

    fn set_up(&self, peer: &PeerId, up: bool) {
        self.lock().get_mut(peer).into_iter().for_each(|shelf| shelf.1 = up);
    }

    /// How many complete copies there are, also at peers that do not run at the moment.
    fn copies(&self, cid: &Cid) -> usize {
        let daemons: Vec<_> = self.lock().values().map(|(daemon, _)| Arc::clone(daemon)).collect();
        daemons.iter().filter(|daemon| daemon.world().blocks.contains_key(cid)).count()
    }
}

struct Item {
    cid: Cid,
    needed: usize,
    /// Whether it has had enough copies.
    is_complete: bool,
    blocks: Vec<Block>,
    /// The embedded nodes that have pinned it, and have not lost a block of it since.
    nodes: BTreeSet<usize>,
}

struct World {
    seed: u64,
    chance: Chance,
    cluster: Cluster,
    shelves: Shelves,
    items: Vec<Item>,
    setup: Setup,
    /// Peers that were removed, and whose disks were wiped after that.
    left: Vec<usize>,
    /// Peers that were asked to leave.
    leaving: Vec<usize>,
    history: Vec<String>,
}

impl World {
    /// `heedless`: a planted fault, see [`Setup`].
    fn new(seed: u64, kind: Kind, heedless: bool) -> Self {
        Self::with(seed, kind, |setup| setup.heedless = heedless)
    }

    fn with(seed: u64, kind: Kind, change: impl FnOnce(&mut Setup)) -> Self {
        let chance = Chance::new(seed.wrapping_mul(0x9e37_79b9).wrapping_add(7));
        let (min, max) = [(1, 1), (1, 2), (2, 2), (2, 3), (-1, -1)][chance.place(5)];
        let count = 4 + chance.place(2);
        let raft = (kind == Kind::Raft).then(|| raft::random_config(count, &chance));
        let rebroadcast_interval = cluster_crdt::CrdtConfig::default().rebroadcast_interval;
        let (repins, embeds) = (chance.below(2) == 0, seed % EMBEDDED_EVERY == 1);
        let mut setup =
            Setup { raft, rebroadcast_interval, trims: seed.is_multiple_of(3), repins, embeds, ..setup(min, max) };
        change(&mut setup);
        let cluster = Cluster::from_seed(seed, vec![setup.clone(); count]);
        let shelves = Shelves::default();
        cluster.peers.iter().for_each(|peer| shelves.add(peer.id, &peer.daemon));
        let (items, left, leaving, history) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        Self { seed, chance, cluster, shelves, items, setup, left, leaving, history }
    }

    fn note(&mut self, text: String) {
        let now = self.cluster.scheduler.now();
        self.history.push(format!("{now:?} {text}"));
    }

    fn running(&self) -> Vec<usize> {
        (0..self.cluster.peers.len()).filter(|n| self.cluster.peers[*n].is_up() && !self.left.contains(n)).collect()
    }

    /// Adds a CID as an upload does: its blocks are at the peers that it is allocated to before it is pinned.
    fn add(&mut self) {
        let running = self.running();
        let by = running[self.chance.place(running.len())];
        let number = u8::try_from(self.items.len()).expect("there are few");
        let blocks = embedded::file(number);
        let cid = blocks.last().expect("a root").cid;
        let asked = Pin::new(cid, PinOptions::default());
        let added = self.cluster.ask(by, move |c| async move { c.block_allocate(asked).await });
        let Ok(peers) = added else { return };
        let stored: Vec<PeerId> = {
            let shelves = self.shelves.lock();
            peers.iter().filter(|peer| shelves.get(peer).is_some_and(|(_, up)| *up)).copied().collect()
        };
        if stored.len() < peers.len() {
            return; // An upload to a peer that does not answer fails.
        }
        if !stored.iter().all(|peer| self.upload(peer, cid, blocks.clone())) {
            return;
        }
        let allocations = if self.setup.factor_min < 0 { Vec::new() } else { peers };
        let pin = Pin { allocations, ..Pin::new(cid, PinOptions::default()) };
        let pinned = self.cluster.ask(by, move |c| async move { c.pin(pin).await });
        self.note(format!("{by} adds content {number}: {:?}", pinned.as_ref().map(|pin| &pin.allocations)));
        if pinned.is_ok_and(|pin| stored.iter().any(|peer| self.protect(peer, pin.clone()))) {
            let needed = usize::try_from(self.setup.factor_min).unwrap_or(1);
            self.items.push(Item { cid, needed, is_complete: false, blocks, nodes: BTreeSet::new() });
        }
    }

    /// Returns whether the blocks are stored.
    fn upload(&self, to: &PeerId, root: Cid, blocks: Vec<Block>) -> bool {
        let peer = self.cluster.peers.iter().find(|peer| peer.id == *to).expect("a peer of this world");
        let Some(node) = peer.node.as_ref().and_then(|node| node.running.clone()) else {
            peer.daemon.world().blocks.insert(root, Bytes::new());
            return true;
        };
        let put = async move { node.block_put(futures::stream::iter(blocks).map(Ok).boxed()).await };
        self.cluster.scheduler.complete(HEALING_MAX, put).expect("it ends").is_ok()
    }

    /// The last step of an upload, which must succeed at one peer. Fake daemons collect no garbage.
    fn protect(&self, at: &PeerId, pin: Pin) -> bool {
        let peer = self.cluster.peers.iter().find(|peer| peer.id == *at).expect("a peer of this world");
        let Some(node) = peer.node.as_ref().and_then(|node| node.running.clone()) else { return true };
        self.cluster
            .scheduler
            .complete(HEALING_MAX, async move { node.pin_stored(&pin).await })
            .expect("it ends")
            .is_ok()
    }

    fn copies(&self, item: &Item) -> usize {
        if self.setup.embeds { item.nodes.len() } else { self.shelves.copies(&item.cid) }
    }

    /// Collects garbage at all embedded nodes, unless an upload is not pinned yet.
    fn collect_garbage(&mut self) {
        for number in self.running().into_iter().filter(|_| self.items.iter().all(|item| item.is_complete)) {
            if let Some(node) = self.cluster.peers[number].node.as_ref().and_then(|node| node.running.clone()) {
                let _the_disk_can_fail =
                    self.cluster.scheduler.complete(HEALING_MAX, async move { node.repo_gc().await });
            }
        }
    }

    /// Reads the blocks at the embedded nodes: of the roots that they have newly pinned, or of `all`.
    fn examine_nodes(&mut self, all: bool) -> Result<(), String> {
        for (number, at) in
            self.running().into_iter().flat_map(|n| (0..self.items.len()).map(move |at| (n, at))).collect::<Vec<_>>()
        {
            let (peer, item) = (&self.cluster.peers[number], &mut self.items[at]);
            let Some(node) = &peer.node else { return Ok(()) };
            let (is_pinned, is_known) = (peer.node_has_pinned(&item.cid), item.nodes.contains(&number));
            if !(is_pinned && !is_known || is_known && all) {
                continue;
            }
            match node.has(&item.blocks) {
                Some(true) => item.nodes.insert(number),
                _ if is_pinned => {
                    return Err(
                        self.with_history(&format!("{number} has pinned content {at}, and lacks a block of it"))
                    );
                }
                _ => item.nodes.remove(&number),
            };
        }
        Ok(())
    }

    /// A bit flips in synced data, so the datastore is refused. As docs/operations/recovery.md says, the peer joins again
    /// without it.
    fn damage_datastore(&mut self, number: usize) {
        let is_calm = |peer: &Peer| {
            let cluster = peer.cluster().filter(|_| peer.setup.join.is_empty() && !peer.is_disk_broken());
            cluster.is_some_and(|cluster| *cluster.readiness().borrow())
        };
        let members = (0..self.cluster.peers.len()).filter(|n| !self.left.contains(n)).map(|n| &self.cluster.peers[n]);
        let mut digests: Vec<_> =
            members.clone().map(|peer| is_calm(peer).then(|| peer.consensus().state().digest().ok())).collect();
        digests.dedup();
        // Changes and orders that only this peer has would be lost with it.
        if self.setup.embeds || digests.len() > 1 || digests.contains(&None) || !self.leaving.is_empty() {
            return;
        }
        let join = members.filter(|peer| peer.setup.raft.is_some()).map(|peer| peer.id).collect();
        self.note(format!("the datastore of {number} is damaged, and replaced by an empty one"));
        self.cluster.change(number, |peer, ground| {
            peer.crash(ground, true);
            peer.setup.join = join;
            peer.start(ground);
        });
    }

    fn order(&mut self, order: DrainOrder) {
        let running = self.running();
        let [by, which] = [(); 2].map(|()| running[self.chance.place(running.len())]);
        let peer = self.cluster.id(which);
        if order == DrainOrder::Remove {
            let is_joining = !self.cluster.peers[which].setup.join.is_empty();
            if is_joining || running.len() <= 3 || !self.leaving.is_empty() && self.chance.below(3) > 0 {
                return;
            }
            let told = self.cluster.ask(by, move |c| async move { c.peer_remove(peer).await });
            self.note(format!("{by} removes {which}: {told:?}"));
            if told.is_ok() {
                self.leaving.push(which);
            }
            return;
        }
        let told = self.cluster.ask(by, move |c| async move { c.peer_drain(peer, Some(order)).await });
        self.note(format!("{by} asks {which} to {order:?}: {:?}", told.as_ref().map(|p| p.state)));
        // An order whose sync has failed can count after a restart.
        if told.is_ok() || self.cluster.peers[which].is_disk_broken() {
            self.leaving.retain(|leaving| *leaving != which);
        }
    }

    fn befall(&mut self) {
        let running = self.running();
        let Some(&number) = running.get(self.chance.place(running.len().max(1))) else { return self.restart_one() };
        match self.chance.below(114) {
            0..30 => self.add(),
            30..42 => self.order(DrainOrder::Drain),
            42..50 => self.order(DrainOrder::Cancel),
            50..62 => self.order(DrainOrder::Remove),
            62..72 if running.len() > 2 => {
                self.note(format!("{number} crashes"));
                self.shelves.set_up(&self.cluster.id(number), false);
                self.cluster.crash(number);
            }
            72..84 => self.restart_one(),
            84..90 => {
                let slow = Duration::from_millis(20 + self.chance.below(30_000));
                self.note(format!("{number} fetches within {slow:?}"));
                let clock = Arc::clone(&self.cluster.peers[number].clock);
                self.cluster.peers[number].daemon.set_pace(clock, slow);
            }
            90..94 => {
                let down = self.chance.below(2) == 0;
                self.note(format!("the daemon of {number} is down: {down}"));
                self.cluster.peers[number].daemon.set_down(down);
            }
            94..100 if self.cluster.peers.len() < PEERS_MAX => self.join(),
            100..106 => {
                let fault = random_disk_fault(&self.chance);
                self.note(format!("the disk of {number}: {fault:?}"));
                self.cluster.change(number, |peer, ground| peer.set_disk(fault, ground));
            }
            110.. => self.damage_datastore(number),
            106..110 => {
                let delay_max_ms = 1 + self.chance.below(400);
                self.note(format!("messages take up to {delay_max_ms} ms"));
                self.cluster.net.set_faults(Faults { delay_max_ms, ..Faults::NONE });
            }
            _ => {}
        }
    }

    fn join(&mut self) {
        let number = self.cluster.peers.len();
        self.note(format!("{number} joins"));
        let members = self.cluster.peers.iter().filter(|peer| peer.setup.raft.is_some()).map(|peer| peer.id);
        self.cluster.add_peer(Setup { join: members.collect(), ..self.setup.clone() });
        self.shelves.add(self.cluster.id(number), &self.cluster.peers[number].daemon);
    }

    fn restart_one(&mut self) {
        let down = (0..self.cluster.peers.len()).find(|n| !self.cluster.peers[*n].is_up() && !self.left.contains(n));
        if let Some(number) = down {
            self.note(format!("{number} starts"));
            self.cluster.change(number, Peer::start);
            self.shelves.set_up(&self.cluster.id(number), true);
        }
    }

    /// Wipes the disks of the peers that have left. Restarts those that found no leader, as a service manager does.
    fn handle_exits(&mut self) -> Result<(), String> {
        for number in self.running() {
            let peer = &mut self.cluster.peers[number];
            if !peer.setup.join.is_empty() && peer.cluster().is_some_and(|cluster| *cluster.readiness().borrow()) {
                peer.setup.join.clear(); // Later starts need no `--bootstrap`.
            }
            let failure = self.cluster.peers[number].failure();
            let is_no_member =
                failure.as_ref().is_some_and(|reason| reason.contains("is no longer a member of its cluster"));
            if self.cluster.is_removed(number) || is_no_member {
                self.note(format!("{number} has left: its disk is wiped"));
                self.cluster.change(number, Peer::stop);
                let peer = self.cluster.id(number);
                self.shelves.lock().remove(&peer);
                self.items.iter_mut().for_each(|item| item.nodes.retain(|node| *node != number));
                self.left.push(number);
            } else if let Some(reason) = failure {
                self.note(format!("{number} ends: {reason}"));
                if !reason.starts_with(raft::NO_LEADER) {
                    return Err(self.with_history(&format!("{number} has ended")));
                }
                self.cluster.change(number, Peer::stop);
                self.cluster.change(number, Peer::start);
            }
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), String> {
        self.examine_nodes(false)?;
        self.handle_exits()?;
        for at in 0..self.items.len() {
            let copies = self.copies(&self.items[at]);
            let item = &mut self.items[at];
            if item.is_complete && copies < item.needed {
                return Err(self.with_history(&format!("content {at} has {copies} copies")));
            }
            item.is_complete |= copies >= item.needed;
        }
        Ok(())
    }

    fn with_history(&self, what: &str) -> String {
        format!("seed {}, after {:?}: {what}\n  {}", self.seed, self.cluster.scheduler.now(), self.history.join("\n  "))
    }

    fn run_checked(&mut self, span: Duration) -> Result<(), String> {
        let until = self.cluster.scheduler.now() + span;
        while self.cluster.scheduler.now() < until {
            self.cluster.scheduler.run_for(Duration::from_millis(500));
            self.check()?;
        }
        Ok(())
    }

    fn live(&mut self) -> Result<(), String> {
        for _ in 0..4 {
            self.add();
        }
        let pause_max_ms = [2_000, 6_000, 12_000, 25_000][self.chance.place(4)];
        for _ in 0..12 + self.chance.below(12) {
            let span = Duration::from_millis(500 + self.chance.below(pause_max_ms));
            self.run_checked(span)?;
            self.befall();
            self.collect_garbage();
            self.examine_nodes(true)?;
        }
        self.heal()
    }

    fn end_faults(&mut self) {
        self.note("healing begins".into());
        self.cluster.net.set_faults(Faults::NONE);
        for number in 0..self.cluster.peers.len() {
            let clock = Arc::clone(&self.cluster.peers[number].clock);
            self.cluster.peers[number].daemon.set_pace(clock, Duration::from_millis(100));
            self.cluster.peers[number].daemon.set_down(false);
            self.cluster.change(number, |peer, ground| peer.set_disk(None, ground));
            self.restart_one();
        }
        for number in self.running().into_iter().filter(|number| !self.leaving.contains(number)).collect::<Vec<_>>() {
            let _not_draining = self.cluster.ask(number, |c| async move { c.drain(Some(DrainOrder::Cancel)).await });
        }
    }

    /// Ends all faults. Then the peers that were asked to leave must leave, and every pin must have its copies.
    fn heal(&mut self) -> Result<(), String> {
        self.end_faults();
        let until = self.cluster.scheduler.now() + HEALING_MAX;
        loop {
            self.run_checked(Duration::from_secs(20))?;
            self.collect_garbage();
            self.examine_nodes(true)?;
            let unfinished = self.unfinished();
            match unfinished {
                None => return Ok(()),
                Some(what) if self.cluster.scheduler.now() >= until => return Err(self.with_history(&what)),
                Some(_) => {}
            }
        }
    }

    fn unfinished(&self) -> Option<String> {
        if let Some(number) = self.running().into_iter().find(|number| self.leaving.contains(number)) {
            let progress = self.cluster.ask(number, |c| async move { c.drain(None).await });
            return Some(format!("{number} was asked to leave, but is still a member: {progress:?}"));
        }
        let copies = |item: &Item| self.copies(item);
        let short = self.items.iter().position(|item| copies(item) < item.needed);
        short.map(|at| format!("content {at} has {} copies", copies(&self.items[at])))
    }
}

/// The daemons refer to each other.
impl Drop for World {
    fn drop(&mut self) {
        self.shelves.lock().clear();
    }
}

#[test]
fn sim_content_with_crdt_outlives_every_change_of_the_cluster() {
    check_seeds("CLUSTER_SIM_CONTENTS", |seed| World::new(seed, Kind::Crdt, false).live());
}

#[test]
fn sim_content_with_raft_outlives_every_change_of_the_cluster() {
    check_seeds("CLUSTER_SIM_CONTENTS", |seed| World::new(seed, Kind::Raft, false).live());
}

#[test]
fn sim_content_that_is_unpinned_without_confirmation_is_detected() {
    for (kind, remainder) in [(Kind::Crdt, 0), (Kind::Raft, 0), (Kind::Crdt, 1)] {
        let noticed =
            |n| World::new(n * EMBEDDED_EVERY + remainder, kind, true).live().is_err_and(|why| why.contains("copies"));
        assert!((0..40).any(noticed), "no world with {kind:?} and seeds of remainder {remainder} has noticed it");
    }
}

#[test]
fn sim_one_seed_has_one_history_with_embedded_nodes() {
    let history = |seed| {
        let mut world = World::new(seed * EMBEDDED_EVERY + 1, Kind::Crdt, false);
        (world.live(), world.cluster.scheduler.mark())
    };
    (0..3).for_each(|seed| assert!(history(seed) == history(seed), "{seed}"));
}
