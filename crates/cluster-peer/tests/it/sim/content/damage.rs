//! Adds damage to the worlds of content: bits of blocks flip, segments are cut and deleted, disks hang or vanish and return, also in
//! an older state, and daemons are wiped, full or refuse. The oracle reads the stored bytes, not the books of the peers. The
//! cluster must never destroy the last good copy of a block, and a peer whose disk is away must not say `ok`. After a scrub,
//! `ok` must mean that all content is readable at its minimum of copies, and that state must be reached.

use super::super::disk::SimDisk;
use super::super::{Kind, check_seeds};
use super::{HEALING_MAX, Item, World};
use cluster_component::component::Reports as _;
use cluster_component::errors::ConnectorError;
use cluster_types::health::Condition;
use cluster_types::{Cid, GoDuration};
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

const SCRUB_INTERVAL_SECS: u32 = 240;

/// A destroyed block never comes back, so the oracle can look rarely.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A node looks for its disks every ten seconds.
const NOTICED_WITHIN: Duration = Duration::from_secs(11);

impl World {
    /// `trusts_books`: a planted fault, see [`Setup`](super::Setup).
    fn for_damage(seed: u64, kind: Kind, trusts_books: bool) -> Self {
        let world = Self::with(seed, kind, |setup| {
            setup.scrub_interval = GoDuration::from_secs(SCRUB_INTERVAL_SECS.into());
            (setup.embeds, setup.trusts_books) = (seed % 2 == 1, trusts_books);
            setup.has_disk = seed % 4 == 3;
        });
        for mut daemon in world.cluster.peers.iter().map(|peer| peer.daemon.world()) {
            daemon.pins_unhashed = seed % 4 == 2;
            daemon.syncs_blocks = seed % 8 != 2;
        }
        world
    }

    /// The blocks of an item. A fake daemon stores it as one.
    fn blocks_of(&self, item: &Item) -> Vec<Cid> {
        if self.setup.embeds { item.blocks.iter().map(|block| block.cid).collect() } else { vec![item.cid] }
    }

    /// The undamaged blocks on the disk of a peer. The peer does not notice this read.
    fn good_blocks(&self, number: usize) -> BTreeSet<Cid> {
        let peer = &self.cluster.peers[number];
        let Some(node) = &peer.node else {
            return self.items.iter().map(|item| item.cid).filter(|cid| peer.daemon.world().has_whole(cid)).collect();
        };
        let segments: Vec<Vec<u8>> = node.segments().iter().map(|path| fs::read(path).expect("read")).collect();
        let blocks = self.items.iter().flat_map(|item| &item.blocks);
        let is_stored = |data: &[u8]| segments.iter().any(|bytes| position(bytes, data).is_some());
        blocks.filter(|block| is_stored(&block.data)).map(|block| block.cid).collect()
    }

    /// The good blocks that other peers must keep, by their own pinset. Any other copy can be given up for a check that
    /// was made before the damage.
    fn kept_elsewhere(&self, number: usize) -> BTreeSet<Cid> {
        let mut kept = BTreeSet::new();
        for other in self.running().into_iter().filter(|other| *other != number && !self.leaving.contains(other)) {
            let (peer, good) = (&self.cluster.peers[other], self.good_blocks(other));
            for item in &self.items {
                let pin = peer.consensus().state().get(&item.cid).ok().flatten();
                if pin.is_some_and(|pin| pin.is_everywhere() || pin.allocations.contains(&peer.id)) {
                    // Below a damaged root, a peer cannot know which blocks belong to the pin.
                    let blocks = self.blocks_of(item).into_iter().filter(|_| good.contains(&item.cid));
                    kept.extend(blocks.filter(|block| good.contains(block)));
                }
            }
        }
        kept
    }

    fn harm(&mut self) {
        let number = self.chance.place(self.cluster.peers.len());
        let (good, kept) = (self.good_blocks(number), self.kept_elsewhere(number));
        let spare: Vec<Cid> = good.intersection(&kept).copied().collect();
        let Some(&cid) = spare.get(self.chance.place(spare.len().max(1))) else { return };
        let (peer, choice) = (&self.cluster.peers[number], self.chance.below(6));
        let can_lose_all = good.is_subset(&kept);
        let what = match (&peer.node, choice) {
            (None, 0) if can_lose_all => {
                peer.daemon.wipe();
                "its daemon is wiped"
            }
            (None, 1) => {
                peer.daemon.world().blocks.remove(&cid);
                "a block is deleted"
            }
            (None, 2) => {
                let lacking = self.items.iter().map(|item| item.cid).filter(|cid| !good.contains(cid));
                peer.daemon.world().unpinnable.extend(lacking.map(|cid| (cid, "no space left".to_owned())));
                "its daemon is full"
            }
            (None, _) => {
                peer.daemon.corrupt(cid);
                "a bit flips"
            }
            (Some(node), 0) if can_lose_all => {
                node.segments().iter().take(1).for_each(|path| fs::remove_file(path).expect("removed"));
                "a segment is deleted"
            }
            (Some(node), 1) if can_lose_all => {
                let file =
                    fs::File::options().write(true).open(node.segments().pop().expect("a segment")).expect("open");
                file.set_len(self.chance.below(file.metadata().expect("a size").len().max(1))).expect("cut");
                "a segment is cut"
            }
            (Some(node), _) => {
                let block = self.items.iter().flat_map(|item| &item.blocks).find(|block| block.cid == cid);
                let data = &block.expect("a block of an item").data;
                for path in node.segments() {
                    let mut bytes = fs::read(&path).expect("read");
                    let Some(at) = position(&bytes, data) else { continue };
                    bytes[at + data.len() / 2] ^= 1 << self.chance.below(8);
                    fs::write(path, bytes).expect("written");
                }
                "a bit flips"
            }
        };
        self.note(format!("at {number}, {what} ({cid})"));
    }

    /// Takes content out of reach without destroying it, or gives it back.
    fn withhold(&mut self) {
        let number = self.chance.place(self.cluster.peers.len());
        let peer = &mut self.cluster.peers[number];
        let what = match peer.node.as_mut().map(|node| (node.disk.as_mut(), node.running.as_deref())) {
            Some((Some(disk), node)) => disk.befall(node, &self.chance, self.cluster.scheduler.now()),
            None if self.chance.one_in(3) => {
                let refusal = |item: &Item| (item.cid, ConnectorError::Forbidden("403".into()));
                peer.daemon.world().uncheckable = self.items.iter().map(refusal).collect();
                "its daemon refuses checks"
            }
            None => {
                peer.daemon.world().uncheckable.clear();
                "its daemon answers"
            }
            Some((None, _)) => return,
        };
        self.note(format!("at {number}, {what}"));
    }

    fn says(&self, number: usize, condition: Condition) -> bool {
        self.cluster.ask(number, |cluster| cluster.health()).is_ok_and(|health| health.status == condition)
    }

    fn check_absent_disks(&self) -> Result<(), String> {
        let is_away = |number: &usize| {
            let disk = self.cluster.peers[*number].node.as_ref().and_then(|node| node.disk.as_ref());
            disk.and_then(SimDisk::unusable_since)
                .is_some_and(|since| since + NOTICED_WITHIN < self.cluster.scheduler.now())
        };
        // A peer that has left runs a moment longer. Its disk is none of the cluster's.
        let is_member = |number: &usize| self.cluster.members(*number).contains(&self.cluster.id(*number));
        match self
            .running()
            .into_iter()
            .filter(is_away)
            .filter(is_member)
            .find(|number| self.says(*number, Condition::Ok))
        {
            Some(number) => Err(self.with_history(&format!("{number} says ok, but its disk is away"))),
            None => Ok(()),
        }
    }

    /// Runs for a while, and checks that each block of the content that once had its copies is still somewhere.
    fn run_watched(&mut self, span: Duration) -> Result<(), String> {
        let until = self.cluster.scheduler.now() + span;
        while self.cluster.scheduler.now() < until {
            self.cluster.scheduler.run_for(LOOK_EVERY.min(until - self.cluster.scheduler.now()));
            self.handle_exits()?;
            let members = (0..self.cluster.peers.len()).filter(|number| !self.left.contains(number));
            let disks: Vec<_> = members.map(|number| self.good_blocks(number)).collect();
            for at in 0..self.items.len() {
                let (blocks, item) = (self.blocks_of(&self.items[at]), &mut self.items[at]);
                let whole = disks.iter().filter(|disk| blocks.iter().all(|block| disk.contains(block))).count();
                item.is_complete |= whole >= item.needed;
                let lost = blocks.iter().find(|block| !disks.iter().any(|disk| disk.contains(block)));
                if let Some(block) = lost.filter(|_| item.is_complete) {
                    return Err(self.with_history(&format!("the last good copy of {block}, of content {at}, is gone")));
                }
            }
        }
        Ok(())
    }

    /// How many peers can read an item.
    fn copies_of(&self, item: &Item) -> usize {
        let reads = |number: &usize| match &self.cluster.peers[*number].node {
            Some(node) => node.has(&item.blocks) == Some(true),
            None => self.cluster.peers[*number].daemon.world().has_whole(&item.cid),
        };
        self.running().into_iter().filter(reads).count()
    }

    /// The first item that fewer peers can read than its minimum.
    fn unreadable(&self) -> Option<String> {
        let at = self.items.iter().position(|item| self.copies_of(item) < item.needed)?;
        Some(format!("content {at} is readable at {} peers", self.copies_of(&self.items[at])))
    }

    fn live_with_damage(&mut self) -> Result<(), String> {
        (0..4).for_each(|_| self.add());
        // A mistyped CID must not make the cluster critical. Such a world is never ok, so only some have one.
        if self.seed % 5 == 4 {
            self.cluster.pin(0, u8::MAX);
        }
        let pause_max_ms = [2_000, 6_000, 12_000, 25_000][self.chance.place(4)];
        for _ in 0..12 + self.chance.below(12) {
            self.run_watched(Duration::from_millis(500 + self.chance.below(pause_max_ms)))?;
            self.check_absent_disks()?;
            self.harm();
            self.withhold();
            self.befall();
            self.collect_garbage();
        }
        self.end_faults();
        for peer in &mut self.cluster.peers {
            peer.daemon.world().unpinnable.clear();
            peer.daemon.world().uncheckable.clear();
            peer.node.iter_mut().flat_map(|node| &mut node.disk).for_each(SimDisk::mount);
        }
        // A whole pass has begun and ended in this time.
        self.run_watched(Duration::from_secs(SCRUB_INTERVAL_SECS.into()) * 2)?;
        let until = self.cluster.scheduler.now() + HEALING_MAX;
        loop {
            // Health comes first: a read makes a peer notice damage.
            let [says_ok, says_critical] = [Condition::Ok, Condition::Critical]
                .map(|condition| self.running().into_iter().find(|number| self.says(*number, condition)));
            if let Some(number) = says_critical.filter(|_| self.items.iter().all(|item| self.copies_of(item) > 0)) {
                let problems = self.cluster.ask(number, |c| c.health()).map(|health| health.problems);
                return Err(
                    self.with_history(&format!("{number} says critical, but all content is readable: {problems:?}"))
                );
            }
            match (self.unreadable(), says_ok) {
                (None, _) => return Ok(()),
                (Some(what), Some(number)) => return Err(self.with_history(&format!("{number} says ok, but {what}"))),
                (Some(what), None) if self.cluster.scheduler.now() >= until => return Err(self.with_history(&what)),
                (Some(_), None) => self.run_watched(Duration::from_secs(20))?,
            }
            self.collect_garbage();
        }
    }
}

fn position(bytes: &[u8], data: &[u8]) -> Option<usize> {
    // Comparing the first byte saves most calls of `memcmp`, which would take a quarter of the time.
    bytes.windows(data.len()).position(|window| window[0] == data[0] && window == data)
}

#[test]
fn sim_damage_with_crdt_is_repaired_and_costs_no_block() {
    check_seeds("CLUSTER_SIM_DAMAGES", |seed| World::for_damage(seed, Kind::Crdt, false).live_with_damage());
}

#[test]
fn sim_damage_with_raft_is_repaired_and_costs_no_block() {
    check_seeds("CLUSTER_SIM_DAMAGES", |seed| World::for_damage(seed, Kind::Raft, false).live_with_damage());
}

#[test]
fn sim_a_copy_that_is_given_up_for_an_unchecked_one_is_detected() {
    let noticed = |seed| {
        World::for_damage(seed, Kind::Crdt, true).live_with_damage().is_err_and(|why| why.contains("last good copy"))
    };
    assert!((0..200).step_by(2).any(noticed));
}
