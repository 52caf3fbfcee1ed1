//! A simulated world: peers, their network, and the faults that happen to them. Everything follows from one seed.

use super::backups::Backups;
use super::clients::{Clients, TENANT, copies_of, in_model};
use super::names::Name;
use super::oracle::{Life, Rules};
use super::peer::{Directory, Ground, Peer, Setup, name_of, random_disk_fault, setup};
use super::uploads::Uploads;
use super::{Kind, raft};
use cluster_component::component::{Accounts as _, Copies as _, Pins as _};
use cluster_component::rpc::{Cluster as ClusterRpc, Target};
use cluster_testkit::disk::DiskFault;
use cluster_testkit::invariant::{WorldView, allocations, pinset};
use cluster_testkit::net::Faults;
use cluster_testkit::scheduler::{INJECTED_PANIC, Mark};
use cluster_testkit::{Chance, Net, Scheduler};
use cluster_types::account::Account;
use cluster_types::rebalance::RebalanceOrder;
use cluster_types::trash::TrashQuery;
use cluster_types::{Cid, GoDuration, PeerId, Pin, PinType, Requests};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a cluster can take to become healthy. Trackers compare every twelve minutes, and failed pins wait up to
/// ten.
const HEALING_MAX: Duration = Duration::from_secs(40 * 60);

/// How often it is checked whether the cluster is healthy.
const HEALING_STEP: Duration = Duration::from_secs(20);

/// One in this many worlds has embedded nodes. They have real content, and collect garbage.
const EMBEDDED_ONE_IN: u64 = 4;

/// Faults that are planted on purpose, to see whether they are noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Planted {
    Nothing,
    /// A disk that loses what it has reported as durable.
    LyingDisk,
    /// The network stays divided.
    Apart,
    /// A dry run that restores pins.
    WetRun,
    /// A client that unpins a shard of a root, as the reference can.
    LostShard,
}

pub(super) struct World {
    seed: u64,
    scheduler: Scheduler,
    net: Net,
    chance: Chance,
    directory: Directory,
    peers: Vec<Peer>,
    clients: Clients,
    name: Name,
    settings: super::settings::Changes,
    guests: super::invitations::Guests,
    checks: super::jobs::Checks,
    folders: super::folders::Folders,
    backups: Backups,
    /// An export from some moment, which is imported at the end.
    export: Option<Vec<Requests>>,
    /// What the daemon of the first peer held when that imported. It stays until a garbage collection at which all earlier
    /// members have the same pinset.
    held_at_import: Option<Vec<Cid>>,
    embeds: bool,
    /// In some worlds, much happens to the name.
    uses_per_step: usize,
    kind: Kind,
    repins: bool,
    planted: Planted,
    /// A peer that never restarts.
    lost: Option<usize>,
    /// A follower that the others do not trust.
    stranger: Option<usize>,
}

impl World {
    pub(super) fn new(seed: u64, kind: Kind, planted: Planted) -> Self {
        let scheduler = Scheduler::new(seed);
        scheduler.keep_lines();
        let chance = Chance::new(seed.wrapping_mul(0x9e37_79b9).wrapping_add(1));
        let net = Net::new(chance.next(), scheduler.clock(0), scheduler.spawner(0));
        let count = 3 + chance.place(2);
        let (factor_min, factor_max) = [(-1, -1), (1, 2), (2, 2), (2, 3)][chance.place(4)];
        let repins = factor_min > 0 && chance.below(2) == 0;
        let raft = (kind == Kind::Raft).then(|| raft::random_config(count, &chance));
        let embeds = chance.one_in(EMBEDDED_ONE_IN);
        let backups = Backups::new(seed);
        let mut setups = vec![
            Setup {
                raft,
                repins,
                embeds,
                backups: embeds.then(|| backups.scheduled()),
                follow_interval: GoDuration::from_secs(4),
                batches: chance.one_in(5),
                trims: seed.is_multiple_of(2),
                ..setup(factor_min, factor_max)
            };
            count
        ];
        // Not by chance, so that the histories without a stranger do not depend on this.
        let stranger = (kind == Kind::Crdt && seed % 4 == 3).then_some(count);
        if stranger.is_some() {
            let trusted: Vec<String> = (0..count).map(|number| name_of(number).to_string()).collect();
            setups.iter_mut().for_each(|setup| setup.trusted.clone_from(&trusted));
            setups.push(Setup { follows: true, backups: None, ..setups[0].clone() });
        }
        let directory = Directory::new(&net);
        let ground = Ground { scheduler: &scheduler, net: &net, chance: &chance, directory: &directory };
        let peers: Vec<Peer> =
            setups.into_iter().enumerate().map(|(number, setup)| Peer::new(number, setup, &ground)).collect();
        let uploads = Uploads::with(peers.iter().map(|peer| Arc::clone(&peer.daemon)).collect());
        let clients = Clients::new(&scheduler, uploads, chance.one_in(3));
        let mut name = Name::new(clients.uploads.clone());
        name.point(&peers, &chance);
        let mut world = Self {
            seed,
            scheduler,
            net,
            chance,
            directory,
            peers,
            clients,
            name,
            settings: Default::default(),
            guests: Default::default(),
            checks: Default::default(),
            folders: Default::default(),
            backups,
            export: None,
            held_at_import: None,
            embeds,
            uses_per_step: if !embeds && seed % 3 == 1 { 4 } else { 1 },
            kind,
            repins,
            planted,
            lost: None,
            stranger,
        };
        for number in 0..world.peers.len() {
            world.peers[number].daemon.world().repo.storage_max += world.chance.below(1_000);
            world.start(number);
        }
        world
    }

    pub(super) fn mark(&self) -> Mark {
        self.scheduler.mark()
    }

    fn change(&mut self, number: usize, change: impl FnOnce(&mut Peer, &Ground<'_>)) {
        let Self { scheduler, net, chance, directory, peers, .. } = self;
        change(&mut peers[number], &Ground { scheduler, net, chance, directory });
    }

    fn set_disk(&mut self, number: usize, fault: Option<DiskFault>) {
        self.change(number, |peer, ground| peer.set_disk(fault, ground));
    }

    /// Lets time pass, and restarts peers that found no leader at their start or got a panic, as a service manager
    /// does. No fault can end a peer in another way.
    fn run_for(&mut self, span: Duration) -> Result<(), String> {
        self.scheduler.run_for(span);
        for number in 0..self.peers.len() {
            let Some(reason) = self.peers[number].failure() else { continue };
            if !reason.starts_with(raft::NO_LEADER) && !reason.ends_with(INJECTED_PANIC) {
                return Err(self.with_history(&format!("peer {number} ended: {reason}")));
            }
            self.scheduler.note(|| format!("peer {number} ends: {reason}"));
            self.stop(number);
            self.start(number);
        }
        Ok(())
    }

    fn start(&mut self, number: usize) {
        let skews = [0, 0, 0, 3, -3, 40, -40, 600, -600];
        self.peers[number].clock.set_ahead(skews[self.chance.place(skews.len())]);
        self.change(number, Peer::start);
        self.scheduler.note(|| format!("peer {number} starts"));
    }

    /// Runs a history of faults, then ends the faults and waits until the cluster is healthy.
    ///
    /// # Errors
    /// The invariant that was broken, and when.
    pub(super) fn live(&mut self) -> Result<(), String> {
        let steps = 10 + self.chance.below(16);
        self.scheduler.run_for(Duration::from_secs(2));
        self.add_tenant();
        for _ in 0..steps {
            self.befall();
            (0..self.uses_per_step).for_each(|_| self.use_content());
            let span = Duration::from_millis(50 + self.chance.below(6_000));
            self.run_for(span)?;
            self.check_safety(&self.view()).map_err(|what| self.with_history(&what))?;
        }
        self.heal()?;
        self.import()
    }

    fn add_tenant(&self) {
        let cluster = self.peers[0].cluster().expect("it runs");
        let rights = serde_json::from_str(r#"{"role": "pin", "tenant": true}"#).expect("rights");
        let edits = Account::add(TENANT, rights, "hash", "id");
        self.peers[0].serve(&self.scheduler, async move { drop(cluster.edit_records(edits).await) });
    }

    /// The members that take calls.
    fn trusted(&self) -> usize {
        self.stranger.unwrap_or(self.peers.len())
    }

    /// Embedded nodes collect garbage. In the other worlds, the name changes, and clients follow it.
    fn use_content(&mut self) {
        let number = self.chance.place(self.trusted());
        if self.embeds && self.chance.one_in(3) {
            let trusted = self.trusted();
            self.folders.call(&self.scheduler, &self.peers[..trusted], number);
        }
        if self.embeds && self.chance.one_in(3) {
            self.backups.call(&self.scheduler, &self.peers[number], number, &self.chance);
        }
        match self.chance.below(8) {
            0..4 if self.embeds => (0..self.peers.len()).for_each(|number| self.collect_garbage(number)),
            0 => {
                let trusted = self.trusted();
                self.name.call_at_once(&self.scheduler, &self.peers, trusted, &self.chance);
            }
            1 | 2 => self.name.point(&self.peers, &self.chance),
            4 if self.peers[number].is_up() && self.kind == Kind::Crdt && self.chance.one_in(4) => {
                self.export = Some(self.peers[number].export());
            }
            6 => self.settings.call(&self.scheduler, &self.peers, number),
            7 => self.guests.call(&self.scheduler, &self.peers, number),
            5 if self.planted == Planted::LostShard && self.peers[number].is_up() => {
                let consensus = self.peers[number].consensus();
                let mut pins = self.peers[number].export().into_iter().filter_map(|requests| requests.pin());
                let Some(shard) = pins.find(|pin| pin.kind == PinType::Shard) else { return };
                self.peers[number].serve(&self.scheduler, async move { drop(consensus.log_unpin(&shard.cid).await) });
            }
            5 if self.embeds => super::jobs::purge_shared_block(&self.scheduler, &self.peers, number),
            3 => self.checks.call(&self.scheduler, &self.peers, number),
            _ => {}
        }
    }

    fn collect_garbage(&self, number: usize) {
        let Some(cluster) = self.peers[number].cluster() else { return };
        self.scheduler.note(|| format!("peer {number} collects garbage"));
        self.peers[number].serve(&self.scheduler, async move { drop(cluster.repo_gc_local().await) });
    }

    /// With crdt, a peer can receive a root before the parts that its own client has released meanwhile.
    fn check_safety(&self, view: &WorldView) -> Result<(), String> {
        view.check_safety()?;
        let mut peers = view.peers.values().filter(|_| self.kind == Kind::Raft && !self.clients.has_restored());
        peers.try_for_each(|peer| self.clients.uploads.check_roots(&peer.pins))
    }

    /// An embedded node cannot pin content that nobody has uploaded, and the uploads of a lost peer end only when it is
    /// removed.
    fn check_healed(&self, view: &WorldView) -> Result<(), String> {
        match self.embeds {
            true => pinset::same_everywhere(view).and_then(|()| allocations::at_least(view))?,
            false => view.check_healed()?,
        }
        self.peers.iter().try_for_each(Peer::check_derived)?;
        self.settings.check(self.rules(), &self.peers)?;
        self.guests.check(self.rules(), &self.peers)?;
        self.checks.check(&self.peers)?;
        let exports: Vec<_> = self.peers.iter().filter(|peer| peer.is_up()).map(Peer::export).collect();
        if exports.iter().any(|export| *export != exports[0]) {
            return Err("the peers have the same pins, but different requests".into());
        }
        let pins = &view.peers.values().next().expect("at most one is lost").pins;
        self.clients.uploads.check_roots(pins)?;
        let holders = |cid: &Cid| view.peers.values().filter(|peer| peer.held.contains_key(cid)).count();
        if self.lost.is_none() { self.clients.uploads.check_parts(pins, holders) } else { Ok(()) }
    }

    /// Runs until the cluster is healthy, and this holds too.
    fn wait_until(&mut self, holds: impl Fn(&Self, &BTreeMap<Cid, Pin>) -> Result<(), String>) -> Result<(), String> {
        let until = self.scheduler.now() + HEALING_MAX;
        loop {
            self.run_for(HEALING_STEP)?;
            if self.held_at_import.is_some() {
                self.collect_garbage(0);
            }
            let view = self.view();
            self.check_safety(&view).map_err(|what| self.with_history(&what))?;
            let pins = &view.peers.values().next().expect("at most one is lost").pins;
            match self.check_healed(&view).and_then(|()| holds(self, pins)) {
                Err(what) if self.scheduler.now() < until => drop(what),
                result => return result.map_err(|what| self.with_history(&what)),
            }
        }
    }

    /// While a crdt member is lost, a version that has missed a start has its options only in exports.
    fn check_name(&self, pins: &BTreeMap<Cid, Pin>) -> Result<(), String> {
        let rules = self.rules();
        match self.peers.iter().find(|peer| peer.is_up()).filter(|_| rules.kind == Kind::Crdt && rules.lost.is_some()) {
            Some(peer) => self.name.check(rules, &peer.exported_pins().map(|pin| (pin.cid, pin)).collect()),
            None => self.name.check(rules, pins),
        }
    }

    /// Imports an earlier export at one peer. The cluster then has its requests in addition to those that it had.
    fn import(&mut self) -> Result<(), String> {
        let Some(export) = self.export.take().filter(|_| self.lost != Some(0)) else { return Ok(()) };
        let before = self.peers[0].export();
        self.scheduler.note(|| format!("peer 0 imports {} pins", export.len()));
        self.stop(0);
        self.held_at_import = Some(self.peers[0].daemon.world().pins.keys().copied().collect());
        self.change(0, |peer, ground| peer.import(&export, &before, ground));
        self.start(0);
        self.wait_until(|world, _| {
            let state = world.peers[0].consensus().state();
            let is_of_client = |requests: &&Requests| requests.cid().is_some_and(|cid| world.clients.uses(&cid));
            for wanted in export.iter().chain(&before).filter(is_of_client) {
                let found = state.requests(&wanted.cid().expect("a pin")).expect("the disk works");
                for (wanted, found) in in_model(wanted).into_iter().zip(in_model(&found)) {
                    let Some(wanted) = wanted.filter(|wanted| !matches!(wanted.life, Life::Short(_))) else { continue };
                    if !found.is_some_and(|found| {
                        found.life >= wanted.life && found.copies.and(wanted.copies) == found.copies
                    }) {
                        return Err(format!("after the import, {wanted:?} has become {found:?}"));
                    }
                }
            }
            Ok(())
        })
    }

    fn with_history(&self, what: &str) -> String {
        format!("seed {}, after {:?}: {what}\n{}", self.seed, self.scheduler.now(), self.mark().lines().join("\n"))
    }

    fn heal(&mut self) -> Result<(), String> {
        self.scheduler.note(|| "healing begins".into());
        self.net.set_faults(Faults::NONE);
        if self.planted != Planted::Apart {
            self.net.heal();
        }
        for number in 0..self.peers.len() {
            self.peers[number].daemon.set_down(false);
            self.peers[number].daemon.world().unpinnable.clear();
            if self.peers[number].is_disk_broken() && self.chance.one_in(2) {
                self.crash(number);
            }
            self.set_disk(number, None);
            if !self.peers[number].is_up() && self.lost != Some(number) {
                self.start(number);
            }
        }
        self.wait_until(Self::check_name)?;
        self.check_calls().map_err(|what| self.with_history(&what))?;
        if self.name.was_called() {
            // Until the log was in sync, a lookup can have waited there with an outdated answer.
            self.wait_until(Self::check_name)?;
            let pins = self.view().peers.into_values().next().expect("at most one is lost").pins;
            self.name.point_to_last(self.rules(), &self.peers, &pins);
            self.wait_until(Self::check_name)?;
        }
        if self.embeds && self.lost.is_none() {
            (0..self.peers.len()).for_each(|number| self.collect_garbage(number));
            self.run_for(HEALING_STEP)?;
            self.clients.check_content(&self.peers).map_err(|what| self.with_history(&what))?;
            self.folders.check_content(&self.peers).map_err(|what| self.with_history(&what))?;
            let members = &self.peers[..self.trusted()];
            self.backups.check(&self.scheduler, members, &self.clients).map_err(|what| self.with_history(&what))?;
        }
        Ok(())
    }

    fn rules(&self) -> Rules {
        let setup = &self.peers[0].setup;
        Rules { kind: self.kind, default_copies: copies_of(setup.factor_min, setup.factor_max), lost: self.lost }
    }

    /// The pinsets are the same by now. With raft, they can all lack the end of the log until there is a leader.
    fn check_calls(&self) -> Result<(), String> {
        let peer = self.peers.iter().find(|peer| peer.is_up()).expect("at most one is lost");
        // The peer can lack a change that another has answered while it was catching up.
        loop {
            let before = self.clients.moments();
            let consensus = peer.consensus();
            let synced = self.scheduler.complete(HEALING_MAX, async move { consensus.wait_for_sync().await });
            synced.ok_or("the pinset never gets in sync")?.map_err(|error| error.to_string())?;
            if self.clients.moments() == before {
                return self.clients.check(self.rules(), peer);
            }
        }
    }

    /// One random thing happens.
    fn befall(&mut self) {
        let number = self.chance.place(self.peers.len());
        match self.chance.below(120) {
            0..58 if self.stranger == Some(number) => self.intrude(number),
            0..6 => self.clients.restore(&self.peers[number], number, &self.chance),
            6..58 => self.clients.call_at_once(&self.peers[..self.stranger.unwrap_or(self.peers.len())], &self.chance),
            58..66 => self.crash(number),
            66..69 => self.stop(number),
            69..79 => self.restart(),
            79..83 => self.part(),
            83..86 => {
                self.net.heal();
                self.scheduler.note(|| "the partition ends".into());
            }
            86..91 => self.disturb(),
            91..94 => {
                let down = self.chance.below(2) == 0;
                self.peers[number].daemon.set_down(down);
                self.scheduler.note(|| format!("daemon {number} is down: {down}"));
            }
            94..105 => {
                let fault = random_disk_fault(&self.chance);
                self.set_disk(number, fault);
                self.scheduler.note(|| format!("the disk of {number}: {fault:?}"));
            }
            108..112 => {
                let call = ["id", "repo_stat", "pin ", "unpin ", "pin_ls"][self.chance.place(5)];
                self.peers[number].daemon.world().panics_at = Some(call);
                self.scheduler.note(|| format!("the next call `{call}` of {number} panics"));
            }
            112.. => self.dry_runs(number),
            _ => {
                let ahead = self.chance.below(2_000) as i64 - 1_000;
                self.peers[number].clock.set_ahead(ahead);
                self.scheduler.note(|| format!("the clock of {number} is set to {ahead} s"));
            }
        }
    }

    /// Tries a restore of the whole trash, and a rebalance. The oracle expects no change.
    fn dry_runs(&self, number: usize) {
        let Some(cluster) = self.peers[number].cluster() else { return };
        self.scheduler.note(|| format!("peer {number} makes dry runs"));
        let is_dry_run = self.planted != Planted::WetRun;
        let order = async move {
            for removed in cluster.trash(TrashQuery::default()).try_concat().await.unwrap_or_default() {
                drop(cluster.restore(removed, is_dry_run).await);
            }
            drop(Arc::clone(&cluster).rebalance(RebalanceOrder::DryRun).await);
        };
        self.scheduler.spawner(0).spawn("order", Box::pin(order));
    }

    /// A peer asks another one to remove a member.
    fn intrude(&self, number: usize) {
        let Some(rpc) = self.peers[number].rpc() else { return };
        let [asked, member] = [(); 2].map(|()| self.peers[self.chance.place(self.peers.len() - 1)].id);
        self.scheduler.note(|| format!("peer {number} asks {asked} to remove {member}"));
        let order = async move { drop(rpc.call::<ClusterRpc::PeerRemove>(Target::Peer(asked), member).await) };
        self.scheduler.spawner(0).spawn("order", Box::pin(order));
    }

    fn crash(&mut self, number: usize) {
        let forgets = self.planted == Planted::LyingDisk;
        self.change(number, |peer, ground| peer.crash(ground, forgets));
        self.scheduler.note(|| format!("peer {number} crashes"));
        // If peers move the pins of lost peers, one peer may be lost permanently, provided that enough are left to hold
        // everything. Not next to a follower: it could be the only one with the last changes, and nobody trusts it.
        let may_be_lost = self.repins
            && self.lost.is_none()
            && self.peers.len() > 3
            && self.stranger.is_none_or(|stranger| stranger == number);
        if may_be_lost && self.chance.below(2) == 0 {
            self.lost = Some(number);
        }
    }

    fn stop(&mut self, number: usize) {
        self.change(number, Peer::stop);
        self.scheduler.note(|| format!("peer {number} stops"));
    }

    fn restart(&mut self) {
        let down = (0..self.peers.len()).filter(|n| !self.peers[*n].is_up() && self.lost != Some(*n));
        let down: Vec<usize> = down.collect();
        if !down.is_empty() {
            self.start(down[self.chance.place(down.len())]);
        }
    }

    fn part(&mut self) {
        let (mut one, mut other): (Vec<PeerId>, Vec<PeerId>) = (Vec::new(), Vec::new());
        for peer in &self.peers {
            if self.chance.below(2) == 0 { one.push(peer.id) } else { other.push(peer.id) }
        }
        self.net.partition(&[&one, &other]);
        self.scheduler.note(|| format!("the network splits: {} and {}", one.len(), other.len()));
    }

    fn disturb(&mut self) {
        let faults = Faults {
            lost: self.chance.below(400),
            twice: self.chance.below(300),
            delay_min_ms: 1,
            delay_max_ms: 1 + self.chance.below(3_000),
        };
        self.net.set_faults(faults);
        self.scheduler.note(|| format!("{faults:?}"));
    }

    fn view(&self) -> WorldView {
        let mut peers: BTreeMap<_, _> =
            self.peers.iter().filter_map(|peer| Some((peer.id, peer.view(&self.directory)?))).collect();
        let first = self.peers[0].id;
        // A lost member never confirms the pinset.
        if let Some((kept, view)) =
            self.held_at_import.as_ref().filter(|_| self.lost.is_some()).zip(peers.get_mut(&first))
        {
            let is_own = |pin: &Pin| pin.kind != PinType::Meta && !pin.is_remote_to(&first);
            let is_allocated = |cid: &Cid| view.pins.get(cid).is_some_and(is_own);
            view.held.retain(|cid, _| is_allocated(cid) || !kept.contains(cid));
        }
        // So an upload stays too, if its pin has not arrived.
        for peer in self.peers.iter().filter(|_| self.lost.is_some()) {
            let Some(view) = peers.get_mut(&peer.id) else { continue };
            let world = peer.daemon.world();
            let is_allocated = |cid: &Cid| view.pins.get(cid).is_some_and(|pin| !pin.is_remote_to(&peer.id));
            view.held.retain(|cid, _| is_allocated(cid) || !world.calls.contains(&format!("pin_stored {cid}")));
        }
        WorldView { peers, repins: self.repins, one_is_lost: self.lost.is_some() }
    }
}

/// Peers and their tasks refer to each other, so they must be ended explicitly.
impl Drop for World {
    fn drop(&mut self) {
        (0..self.peers.len()).for_each(|number| self.change(number, |peer, ground| peer.crash(ground, false)));
        self.scheduler.end();
    }
}
