//! The members of the cluster: who is present, who is missing and since when. With crdt, the consensus knows only the
//! peers that send pings, so each peer stores the members that it has seen until they are removed.

use super::ping::{Heard, is_follower, is_voter};
use crate::cluster::{ClusterConfig, Parts};
use cluster_component::component::{Consensus, Leadership, PeerMonitor, StateRead};
use cluster_component::config::Live;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, Network};
use cluster_component::tasks::blocking;
use cluster_core::allocate::facts::{Facts, Fate, Member, Reach};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{MetricName, PeerId, PingNotes, WaitReason};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

/// The key of a member's row is this, and its ID.
const PREFIX: &[u8] = b"member/";

/// The most members that are stored. A cluster that trusts everybody can be joined by anybody who has its secret.
const MEMBERS_MAX: usize = 10_000;

/// How long a change that a peer with an open batch has acknowledged can take to arrive: seconds, or as long as its batch.
pub(crate) const BATCHED_WITHIN: Duration = Duration::from_secs(5 * 60);

/// Whether this peer is draining.
pub(crate) type IsDraining = Box<dyn Fn() -> bool + Send + Sync>;

/// The members, as this peer knows them.
pub(crate) struct Roster {
    me: PeerId,
    my_name: String,
    consensus: Arc<dyn Consensus>,
    state: Arc<dyn StateRead>,
    monitor: Arc<dyn PeerMonitor>,
    network: Arc<dyn Network>,
    store: Arc<dyn Datastore>,
    clock: Arc<dyn Clock>,
    is_draining: IsDraining,
    /// The metrics that name the site of a peer.
    tags: Vec<MetricName>,
    /// How long a peer is down before it is lost. `None`: never.
    delay: Live<Option<Duration>>,
    /// The same at least, for a peer that has not been up since this one started: after a restart of the whole cluster,
    /// some peers come minutes later.
    delay_after_start: Duration,
    /// The latest pings. They rarely change, and each allocation needs them.
    pings: Mutex<BTreeMap<PeerId, Arc<Heard>>>,
    rows: Mutex<Rows>,
    /// Whether each peer is up, and since when by the steady clock.
    since: Mutex<BTreeMap<PeerId, Since>>,
}

/// The other members that a peer knew when it ran last.
pub(crate) fn stored_members(store: &dyn Datastore) -> Result<Vec<PeerId>, StoreError> {
    Ok(read_rows(store)?.into_keys().collect())
}

fn read_rows(store: &dyn Datastore) -> Result<BTreeMap<PeerId, Row>, StoreError> {
    let mut rows = BTreeMap::new();
    store.scan_prefix(Table::Peer, PREFIX, &mut |key, row| {
        let row = serde_json::from_slice(row).unwrap_or_default();
        rows.extend(PeerId::from_bytes(&key[PREFIX.len()..]).ok().map(|peer| (peer, row)));
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

#[derive(Default)]
struct Rows {
    known: BTreeMap<PeerId, Row>,
    stored: BTreeMap<PeerId, Row>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
struct Row {
    name: String,
    /// Whether it was lost, and its site has not got its copies back since.
    was_lost: bool,
}

#[derive(Debug, Clone, Copy)]
enum Since {
    Up(Duration),
    Down { since: Duration, awaited_until: Duration },
}

/// The members that can change the pinset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Quorum {
    pub(crate) present: BTreeSet<PeerId>,
    pub(crate) members: usize,
    /// Whether lost copies can be replaced without a majority. That needs crdt without its bridge: the peers behind it
    /// get a move as a whole pin, and can unpin before the new copy exists.
    pub(crate) repairs_alone: bool,
}

impl Quorum {
    /// Whether so many members are more than half of all. At most one side of a partition has that many.
    pub(crate) fn is_reached_by(&self, count: usize) -> bool {
        count * 2 > self.members
    }

    /// Why no copies move, if too few members are present.
    pub(crate) fn problem(&self) -> Option<String> {
        (!self.is_reached_by(self.present.len())).then(|| {
            format!(
                "only {} of {} members are present, so this peer moves no copies{}: start the others, or remove them \
                 with `ipfs-cluster-ctl peers rm`",
                self.present.len(),
                self.members,
                if self.repairs_alone { " except for repairs" } else { "" }
            )
        })
    }
}

impl Roster {
    pub(crate) fn new(config: &ClusterConfig, parts: &Parts, is_draining: IsDraining) -> Self {
        Self {
            me: parts.rpc.me(),
            my_name: config.peername.clone(),
            consensus: Arc::clone(&parts.consensus),
            state: parts.consensus.state(),
            monitor: Arc::clone(&parts.monitor),
            network: Arc::clone(&parts.network),
            store: Arc::clone(&parts.store),
            clock: Arc::clone(&parts.clock),
            is_draining,
            tags: parts.allocator.needs().iter().filter(|name| name.starts_with("tag:")).cloned().collect(),
            delay: parts.settings.follow(config).map(|it| (!it.disable_repinning).then(|| it.repinning_delay.get())),
            delay_after_start: config.state_sync_interval.get(),
            pings: Mutex::default(),
            rows: Mutex::default(),
            since: Mutex::default(),
        }
    }

    /// Reads the stored members.
    pub(crate) fn load(&self) -> Result<(), StoreError> {
        let stored = read_rows(&*self.store)?;
        *self.rows.lock() = Rows { known: stored.clone(), stored };
        Ok(())
    }

    /// Stores the members that are new, and forgets those that were removed.
    pub(crate) async fn remember(&self) -> Result<(), ClusterError> {
        let (members, pings) = (self.consensus.peers().await?, self.pings());
        let known = {
            let mut rows = self.rows.lock();
            for (peer, ping) in pings.iter().filter(|(peer, ping)| **peer != self.me && !ping.text.is_empty()) {
                if ping.notes.follower || !self.consensus.trusts(peer) {
                    rows.known.remove(peer);
                } else if members.contains(peer) && (rows.known.len() < MEMBERS_MAX || rows.known.contains_key(peer)) {
                    rows.known.entry(*peer).or_default().name.clone_from(&ping.name);
                }
            }
            rows.known.retain(|peer, _| members.contains(peer) || !self.is_out(peer, &members));
            if rows.known == rows.stored {
                return Ok(());
            }
            rows.known.clone()
        };
        blocking(|| self.write(&known))?;
        self.rows.lock().stored = known;
        Ok(())
    }

    /// The stored members that have not left, with their names.
    pub(crate) fn met(&self) -> Vec<(PeerId, String)> {
        let known = self.rows.lock().known.clone().into_iter();
        // With a leader, the peer that asks knows who is a member, and needs only the names.
        let members = self.rows.lock().known.keys().copied().collect();
        known.filter(|(peer, _)| !self.is_out(peer, &members)).map(|(peer, row)| (peer, row.name)).collect()
    }

    /// Adds those that another member has [met](Self::met). They can have been down for as long as this peer has run.
    pub(crate) fn adopt(&self, mut members: Vec<(PeerId, String)>) {
        members.retain(|(peer, _)| *peer != self.me && self.is_voter(peer));
        let mut rows = self.rows.lock();
        let room = MEMBERS_MAX.saturating_sub(rows.known.len());
        for (peer, name) in members.into_iter().take(room) {
            rows.known.entry(peer).or_insert(Row { name, was_lost: false });
        }
    }

    fn write(&self, known: &BTreeMap<PeerId, Row>) -> Result<(), StoreError> {
        let (mut batch, key) = (Batch::new(), |peer: &PeerId| [PREFIX, &peer.to_bytes()].concat());
        for peer in self.rows.lock().stored.keys().filter(|peer| !known.contains_key(peer)) {
            batch.delete(Table::Peer, key(peer));
        }
        for (peer, row) in known {
            batch.put(Table::Peer, key(peer), serde_json::to_vec(row).unwrap_or_default());
        }
        self.store.write(batch)?;
        self.store.sync()
    }

    /// The valid pings of this cluster.
    fn pings(&self) -> BTreeMap<PeerId, Arc<Heard>> {
        let mut pings = self.all_pings();
        if let Some(own) = self.consensus.cluster_id() {
            pings.retain(|_, ping| !ping.is_of_other_than(own));
        }
        pings
    }

    /// The peers whose pings come from another cluster. A member can have begun one by an import or a cleanup.
    pub(crate) fn foreign(&self) -> BTreeSet<PeerId> {
        let Some(own) = self.consensus.cluster_id() else { return BTreeSet::new() };
        self.all_pings().into_iter().filter(|(_, ping)| ping.is_of_other_than(own)).map(|(peer, _)| peer).collect()
    }

    fn all_pings(&self) -> BTreeMap<PeerId, Arc<Heard>> {
        let (latest, mut pings) = (self.monitor.latest("ping"), self.pings.lock());
        pings.retain(|peer, ping| latest.get(peer).is_some_and(|latest| latest.value == ping.text));
        for (peer, ping) in latest {
            pings.entry(peer).or_insert_with(|| Arc::new(Heard::of(ping.value)));
        }
        pings.clone()
    }

    /// The members that send pings, and this peer. (With raft, a peer stays a member while it does not run.)
    pub(crate) async fn present(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let there = &self.monitor.senders("ping") - &self.foreign();
        let mut members = self.consensus.peers().await?;
        members.retain(|peer| *peer == self.me || there.contains(peer));
        Ok(members)
    }

    /// The members that are draining, as they say in their pings.
    pub(crate) fn draining(&self) -> BTreeSet<PeerId> {
        let others = self.pings().into_iter().filter(|(peer, ping)| ping.notes.drain.draining && *peer != self.me);
        others.map(|(peer, _)| peer).chain((self.is_draining)().then_some(self.me)).collect()
    }

    /// The peers that any pin is allocated to.
    pub(crate) fn allocated(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        Ok(blocking(|| self.state.placements())?.into_keys().flat_map(|placement| placement.peers).collect())
    }

    /// Peers that are not present, although they are members or have pins.
    pub(crate) async fn missing(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let (present, mut missing) = (self.present().await?, self.voters().await?);
        missing.extend(self.allocated()?);
        missing.retain(|peer| !present.contains(peer) && !self.consensus.has_left(peer));
        Ok(missing)
    }

    /// The members that can change the pinset, present or not.
    pub(crate) async fn voters(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let mut members = self.consensus.peers().await?;
        if self.consensus.leadership() == Leadership::EveryPeer {
            members.extend(self.rows.lock().known.keys().filter(|peer| !self.is_out(peer, &BTreeSet::new())));
            members.retain(|peer| self.is_voter(peer));
        }
        Ok(members)
    }

    /// Whether a member is trusted, and no follower.
    pub(crate) fn is_voter(&self, peer: &PeerId) -> bool {
        is_voter(&*self.consensus, &*self.monitor, peer)
    }

    /// Whether the last ping of a peer says that it is a follower.
    pub(crate) fn is_follower(&self, peer: &PeerId) -> bool {
        is_follower(&*self.monitor, peer)
    }

    /// Whether a member can have acknowledged changes in an open batch, where no other sees them: one of the reference, present or
    /// not, or of an earlier build. One that is connected counts until its ping says otherwise.
    pub(crate) fn can_have_open_batches(&self) -> bool {
        if self.consensus.key() != "crdt" {
            return false;
        }
        // A program that only connects has no address.
        let mut connected = self.network.connected();
        connected.retain(|peer| !self.network.addresses_of(peer).is_empty());
        let pings = self.all_pings();
        let can_batch = |peer: &PeerId| {
            let ended = || self.monitor.latest_for("ping", peer).map(|ping| Arc::new(Heard::of(ping.value)));
            match pings.get(peer).cloned().or_else(ended).filter(|ping| !ping.text.is_empty()) {
                Some(ping) => !ping.notes.unbatched && !ping.notes.raft,
                None => connected.contains(peer),
            }
        };
        let known = Vec::from_iter(self.rows.lock().known.keys().copied());
        let others = known.iter().chain(pings.keys()).chain(&connected).copied().filter(|peer| *peer != self.me);
        others.filter(can_batch).chain(self.bridged()).any(|peer| self.is_voter(&peer))
    }

    /// The known peers of the reference, also its followers.
    pub(crate) fn bridged(&self) -> BTreeSet<PeerId> {
        let waits = self.consensus.history().map(|history| history.waits_for).unwrap_or_default();
        waits.iter().filter(|wait| wait.reason == WaitReason::EarlierVersion).map(|wait| wait.peer).collect()
    }

    pub(crate) async fn quorum(&self) -> Result<Quorum, ClusterError> {
        let (voters, present) = (self.voters().await?, self.present().await?);
        let repairs_alone = self.consensus.key() == "crdt"
            && self.consensus.history().is_some_and(|history| history.waits_for.is_empty());
        Ok(Quorum { present: &voters & &present, members: voters.len(), repairs_alone })
    }

    /// Whether a peer was removed, or has left. Where every peer can change the pinset, one that is silent for a while
    /// is not among the peers of the consensus either, but it may return with the only copies.
    pub(crate) async fn has_left(&self, peer: &PeerId) -> Result<bool, ClusterError> {
        Ok(self.is_out(peer, &self.consensus.peers().await?))
    }

    fn is_out(&self, peer: &PeerId, members: &BTreeSet<PeerId>) -> bool {
        if self.consensus.leadership() != Leadership::EveryPeer {
            return !members.contains(peer);
        }
        self.consensus.has_left(peer) || self.has_said_drained(peer)
    }

    /// Whether the last ping of a peer says that it has left after a drain.
    pub(crate) fn has_said_drained(&self, peer: &PeerId) -> bool {
        self.monitor.latest_for("ping", peer).is_some_and(|ping| PingNotes::of(&ping.value).left)
    }

    /// Whether its last ping, however old, is from a drain that had not ended.
    pub(crate) fn was_last_draining(&self, peer: &PeerId) -> bool {
        let notes = self.monitor.latest_for("ping", peer).map(|ping| PingNotes::of(&ping.value));
        notes.is_some_and(|notes| notes.draining && !notes.left)
    }

    /// The name of a peer, from its latest ping or its row. Empty if it is not known.
    pub(crate) fn name_of(&self, peer: &PeerId) -> String {
        if *peer == self.me {
            return self.my_name.clone();
        }
        let name = self.monitor.latest_ping(peer).peer_name;
        let stored = || self.rows.lock().known.get(peer).map(|row| row.name.clone()).unwrap_or_default();
        if name.is_empty() { stored() } else { name }
    }

    /// The name and the ID of a peer.
    pub(crate) fn title(&self, peer: &PeerId) -> String {
        match self.name_of(peer) {
            name if name.is_empty() => peer.to_string(),
            name => format!("{name} ({peer})"),
        }
    }

    /// Whether the cluster can rely on a peer. It does not on followers without pins, which other people run.
    pub(crate) fn relies_on(&self, peer: &PeerId) -> bool {
        let can_have_pins = || self.state.placements().map_or(true, |all| all.keys().any(|at| at.peers.contains(peer)));
        *peer == self.me || self.is_voter(peer) || can_have_pins()
    }

    /// Those of them that are present, except for one. A daemon can be back before a ping says so, and its statuses count at once.
    pub(crate) async fn relied_on_except(&self, except: PeerId) -> Result<BTreeSet<PeerId>, ClusterError> {
        Ok(self.present().await?.into_iter().filter(|peer| *peer != except && self.relies_on(peer)).collect())
    }

    /// The facts about the members that are present. This does not read the datastore.
    pub(crate) async fn facts_of_present(&self) -> Result<Facts, ClusterError> {
        let (mut members, pings) = (self.consensus.peers().await?, self.pings());
        members.retain(|peer| *peer == self.me || pings.contains_key(peer));
        let member = |peer: PeerId| {
            let (notes, daemon) = pings.get(&peer).map(|ping| (ping.notes, ping.daemon)).unwrap_or_default();
            let drains = if peer == self.me { (self.is_draining)() } else { notes.drain.draining };
            let member = Member {
                reach: if notes.ipfs_down { Reach::Down } else { Reach::Up },
                fate: if drains { Fate::Drains } else { Fate::Stays },
                daemon,
                site: self.tags.iter().map(|tag| Some(self.monitor.latest_for(tag, &peer)?.value)).collect(),
                is_follower: notes.follower || !self.consensus.trusts(&peer),
            };
            (peer, member)
        };
        Ok(Facts { members: members.into_iter().map(member).collect() })
    }

    /// The facts about all members, and about the other peers that have pins.
    pub(crate) async fn facts(&self) -> Result<Facts, ClusterError> {
        let (mut facts, missing) = (self.facts_of_present().await?, self.missing().await?);
        for peer in missing.into_iter().chain(self.allocated()?) {
            facts.members.entry(peer).or_default();
        }
        self.note_times(&facts);
        let (now, mut since) = (self.clock.now().mono, self.since.lock());
        since.retain(|peer, _| facts.members.contains_key(peer));
        for (peer, member) in facts.members.iter_mut().filter(|_| self.delay.get().is_some()) {
            if since.get(peer).is_some_and(|since| self.is_overdue(*since, now)) {
                member.reach = Reach::Lost;
                self.rows.lock().known.entry(*peer).and_modify(|row| row.was_lost = true);
            }
        }
        Ok(facts)
    }

    /// Notes which peers have come up or gone down. Call it every few seconds.
    pub(super) fn note_times(&self, facts: &Facts) {
        let now = self.clock.now().mono;
        let mut since = self.since.lock();
        for peer in facts.members.keys() {
            since.entry(*peer).or_insert(Since::Down { since: now, awaited_until: now + self.delay_after_start });
        }
        for (peer, since) in since.iter_mut() {
            *since = match (*since, facts.of(peer).reach == Reach::Up) {
                (Since::Up(_), false) => Since::Down { since: now, awaited_until: now },
                (Since::Down { .. }, true) => Since::Up(now),
                (same, _) => same,
            };
        }
    }

    /// Gives the peers that are down the whole delay again. They may have been out of reach only for this peer.
    pub(super) fn wait_again(&self) {
        for since in self.since.lock().values_mut() {
            if let Since::Down { since, .. } = since {
                *since = self.clock.now().mono;
            }
        }
    }

    /// How many peers have been down for the delay.
    pub(super) fn lost(&self) -> usize {
        let now = self.clock.now().mono;
        self.since.lock().values().filter(|since| self.is_overdue(**since, now)).count()
    }

    /// By the present delay, so that an operator can raise it while a peer is down.
    fn is_overdue(&self, state: Since, now: Duration) -> bool {
        let delay = self.delay.get().unwrap_or_default();
        matches!(state, Since::Down { since, awaited_until } if now >= awaited_until.max(since + delay))
    }

    /// Whether a peer has been up for the delay, so that its errors are not those of a restart.
    pub(super) fn is_steady(&self, peer: &PeerId) -> bool {
        self.delay.get().is_some_and(|delay| self.is_up_for(peer, delay))
    }

    pub(crate) fn is_up_for(&self, peer: &PeerId, span: Duration) -> bool {
        let now = self.clock.now().mono;
        matches!(self.since.lock().get(peer), Some(Since::Up(since)) if now >= *since + span)
    }

    /// The members that were lost and are up again, until [`settle`](Self::settle) is called for them.
    pub(super) fn returned(&self, facts: &Facts) -> Vec<PeerId> {
        let rows = self.rows.lock();
        facts.up().filter(|peer| rows.known.get(peer).is_some_and(|row| row.was_lost)).copied().collect()
    }

    pub(super) fn settle(&self, peer: PeerId) {
        self.rows.lock().known.entry(peer).and_modify(|row| row.was_lost = false);
    }
}
