//! Simulated peers with their disks, and the network between them.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::{Component, Consensus, Leadership, State};
use cluster_component::errors::{NetError, StartError};
use cluster_component::ports::Clock;
use cluster_component::tasks::TaskScope;
use cluster_datastore::MemoryStore;
use cluster_peer::state::dsstate::DsState;
use cluster_raft::{Courier, Parts, RaftConfig, RaftConsensus};
use cluster_testkit::{Chance, TokioClock, TokioSpawn};
use cluster_types::PeerId;
use cluster_types::store::Datastore;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) use cluster_testkit::contract::allocator::peer;

/// The network.
pub(crate) struct Lan {
    chance: Chance,
    there: Mutex<BTreeMap<PeerId, Arc<RaftConsensus>>>,
    /// Pairs of peers that cannot reach each other.
    cut: Mutex<BTreeSet<(PeerId, PeerId)>>,
    /// How many of a thousand messages are lost. The same goes for answers.
    pub(crate) loss: AtomicU64,
    /// The numbers of the snapshot pieces that were sent, in order.
    pub(crate) pieces: Mutex<Vec<u32>>,
    /// The piece whose answer is lost once.
    pub(crate) lost_piece: Mutex<Option<u32>>,
    /// The peer whose next answer to `Install` is lost without an error.
    pub(crate) lost_install: Mutex<Option<PeerId>>,
    /// How much longer a piece of a snapshot takes than other messages.
    pub(crate) piece_travels: Mutex<Duration>,
    /// The peer that gets no log entries and heartbeats from the leader.
    pub(crate) deaf: Mutex<Option<PeerId>>,
    /// The peer that behaves like a version that reads only format 1.
    pub(crate) outdated: Mutex<Option<PeerId>>,
    /// Requests for votes that are held back until two peers want to lead in the same term.
    pub(crate) split: SplitVote,
    /// Holds back the second step of a membership change.
    pub(crate) half_change: HalfChange,
}

/// Holds back the entries with which a leader ends a membership change.
#[derive(Default)]
pub(crate) struct HalfChange {
    leader: Mutex<Option<PeerId>>,
    begun: tokio::sync::Notify,
}

impl HalfChange {
    /// Makes this leader's next change stop after its first step.
    pub(crate) fn force(&self, leader: PeerId) {
        *self.leader.lock() = Some(leader);
    }

    /// Waits until the first step is made: both sets of members are in force.
    pub(crate) async fn is_made(&self) {
        self.begun.notified().await;
    }

    async fn hold(&self, from: PeerId, message: &[u8]) {
        if *self.leader.lock() == Some(from) && ends_a_change(message) {
            self.begun.notify_one();
            std::future::pending::<()>().await;
        }
    }
}

/// Holds requests for votes back.
#[derive(Default)]
pub(crate) struct SplitVote {
    /// The candidates, and their terms; `None`: nothing is held back.
    held: Mutex<Option<BTreeMap<PeerId, u64>>>,
    released: tokio::sync::Notify,
}

impl SplitVote {
    /// Makes the next vote a split one.
    pub(crate) fn force(&self) {
        *self.held.lock() = Some(BTreeMap::new());
    }

    /// Waits until two peers are candidates in the same term, and returns whether that happened. Their random election
    /// timeouts can always differ: after `patience` it gives up, and releases the requests.
    pub(crate) async fn happens_within(&self, patience: Duration) -> bool {
        let began = Instant::now();
        while self.held.lock().is_some() {
            if began.elapsed() > patience {
                *self.held.lock() = None;
                self.released.notify_waiters();
                return false;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        true
    }

    async fn hold(&self, from: PeerId, message: &[u8]) {
        let Some(term) = term_wanted(message) else { return };
        let released = self.released.notified();
        tokio::pin!(released);
        released.as_mut().enable();
        {
            let mut held = self.held.lock();
            let Some(wanted) = held.as_mut() else { return };
            wanted.insert(from, term);
            if wanted.values().filter(|other| **other == term).count() > 1 {
                *held = None;
                self.released.notify_waiters();
                return;
            }
        }
        released.await;
    }
}

/// The length of the version and the checksum, with which each message begins.
const HEAD: usize = 5;

/// Whether a message is of this kind.
fn is(message: &[u8], kind: &str) -> bool {
    let name = [&[0xa1, 0x60 + u8::try_from(kind.len()).expect("short")], kind.as_bytes()].concat();
    message.get(HEAD..).is_some_and(|body| body.starts_with(&name))
}

/// The term of the candidate, if this is a request for a vote.
fn term_wanted(message: &[u8]) -> Option<u64> {
    if !is(message, "Vote") {
        return None;
    }
    let body: serde_json::Value = serde_ipld_dagcbor::from_slice(&message[HEAD..]).expect("a vote");
    Some(body["Vote"]["vote"]["leader_id"]["term"].as_u64().expect("a term"))
}

/// Whether this message has an entry with a single set of members.
fn ends_a_change(message: &[u8]) -> bool {
    const ONE_SET: &[u8] = b"\x67configs\x81";
    is(message, "Append") && message.windows(ONE_SET.len()).any(|part| part == ONE_SET)
}

/// The number of the piece, if this is a piece of a snapshot.
fn piece_number(message: &[u8]) -> Option<u32> {
    #[derive(serde::Deserialize)]
    struct Piece {
        piece: u32,
    }
    let of_piece =
        is(message, "Piece").then(|| serde_ipld_dagcbor::from_slice::<BTreeMap<String, Piece>>(&message[HEAD..]));
    of_piece.map(|piece| piece.expect("a piece")["Piece"].piece)
}

fn outdated_hello(answer: &[u8]) -> Bytes {
    let mut body: serde_json::Value = serde_ipld_dagcbor::from_slice(&answer[HEAD..]).expect("a hello");
    body["Hello"].as_object_mut().expect("fields").remove("reads_edits");
    let body = serde_ipld_dagcbor::to_vec(&body).expect("written");
    [&[1][..], &crc32fast::hash(&body).to_be_bytes(), &body].concat().into()
}

struct Post {
    from: PeerId,
    lan: Arc<Lan>,
}

impl Lan {
    fn passes(&self, from: PeerId, to: PeerId) -> bool {
        let cut = self.cut.lock().contains(&(from.min(to), from.max(to)));
        !cut && !self.chance.per_mille(self.loss.load(Ordering::Relaxed))
    }

    async fn travel(&self, from: PeerId, to: PeerId) {
        tokio::time::sleep(Duration::from_micros(200 + self.chance.below(4_000))).await;
        if !self.passes(from, to) {
            // There is no error for a lost message: the sender runs into its own timeout.
            std::future::pending::<()>().await;
        }
    }
}

#[async_trait]
impl Courier for Post {
    async fn ask(&self, peer: &PeerId, message: Bytes) -> Result<Bytes, NetError> {
        self.lan.split.hold(self.from, &message).await;
        self.lan.half_change.hold(self.from, &message).await;
        if is(&message, "Append") && *self.lan.deaf.lock() == Some(*peer) {
            std::future::pending::<()>().await;
        }
        let piece = piece_number(&message);
        self.lan.pieces.lock().extend(piece);
        self.lan.travel(self.from, *peer).await;
        if piece.is_some() {
            let more = *self.lan.piece_travels.lock();
            tokio::time::sleep(more).await;
        }
        let to = self.lan.there.lock().get(peer).cloned();
        let refused = |reason: String| NetError::Unreachable { peer: *peer, reason };
        let to = to.ok_or_else(|| refused("connection refused".into()))?;
        let is_outdated = *self.lan.outdated.lock() == Some(*peer);
        if is_outdated && message[0] != 1 {
            return Err(refused("unknown format".into()));
        }
        // A message that has arrived is handled to its end, even if the sender stops waiting.
        let answer = tokio::spawn(async move { to.message(message).await });
        let answer = answer.await.map_err(|e| refused(e.to_string()))?.map_err(|e| refused(e.to_string()))?;
        if piece.is_some() && self.lan.lost_piece.lock().take_if(|lost| Some(*lost) == piece).is_some() {
            return Err(refused("the connection broke".into()));
        }
        if is(&answer, "Installed") && self.lan.lost_install.lock().take_if(|lost| lost == peer).is_some() {
            std::future::pending::<()>().await;
        }
        self.lan.travel(*peer, self.from).await;
        Ok(if is_outdated && is(&answer, "Hello") { outdated_hello(&answer) } else { answer })
    }
}

/// Where the peers keep their pinset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Disk,
    Memory,
}

pub(crate) struct Peer {
    pub(crate) id: PeerId,
    pub(crate) store: Arc<MemoryStore>,
    running: Option<(Arc<RaftConsensus>, TaskScope)>,
}

impl Peer {
    /// A peer with an empty disk.
    pub(crate) fn new(number: u8) -> Self {
        Self { id: peer(number), store: Arc::new(MemoryStore::new()), running: None }
    }
}

pub(crate) struct World {
    pub(crate) lan: Arc<Lan>,
    pub(crate) peers: Vec<Peer>,
    kind: Kind,
    pub(crate) config: RaftConfig,
}

impl World {
    /// Creates this many peers, which are not started. They will found a cluster together.
    pub(crate) fn new(seed: u64, count: u8, kind: Kind) -> Self {
        let lan = Lan {
            chance: Chance::new(seed),
            there: Mutex::default(),
            cut: Mutex::default(),
            loss: AtomicU64::default(),
            pieces: Mutex::default(),
            lost_install: Mutex::default(),
            lost_piece: Mutex::default(),
            piece_travels: Mutex::default(),
            outdated: Mutex::default(),
            deaf: Mutex::default(),
            split: SplitVote::default(),
            half_change: HalfChange::default(),
        };
        let config = RaftConfig {
            init_peerset: (1..=count).map(|number| peer(number).to_string()).collect(),
            ..RaftConfig::default()
        };
        Self { lan: Arc::new(lan), peers: (1..=count).map(Peer::new).collect(), kind, config }
    }

    /// The same, but all of them run, and there is a leader.
    pub(crate) async fn started(seed: u64, count: u8, kind: Kind) -> Self {
        let mut world = Self::new(seed, count, kind);
        world.start_all().await;
        for at in 0..world.peers.len() {
            world.at(at).ready().await.expect("ready");
        }
        world
    }

    fn state(&self, store: &Arc<MemoryStore>) -> Arc<dyn State> {
        match self.kind {
            Kind::Disk => Arc::new(DsState::open(Arc::clone(store) as Arc<dyn Datastore>).expect("opened")),
            Kind::Memory => Arc::new(DsState::empty(MemoryStore::volatile())),
        }
    }

    pub(crate) async fn start(&mut self, at: usize) -> Result<(), StartError> {
        self.start_as(at, Vec::new()).await
    }

    pub(crate) async fn start_as(&mut self, at: usize, join: Vec<PeerId>) -> Result<(), StartError> {
        let peer = &self.peers[at];
        let parts = Parts {
            me: peer.id,
            store: Arc::clone(&peer.store) as Arc<dyn Datastore>,
            state: self.state(&peer.store),
            courier: Arc::new(Post { from: peer.id, lan: Arc::clone(&self.lan) }),
            clock: Arc::new(TokioClock::default()) as Arc<dyn Clock>,
            entropy: Arc::new(Chance::new(self.lan.chance.next())),
            join,
            backups: None,
        };
        let consensus = Arc::new(RaftConsensus::new(self.config.clone(), parts));
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        Arc::clone(&consensus).start(&tasks).await?;
        self.lan.there.lock().insert(peer.id, Arc::clone(&consensus));
        self.peers[at].running = Some((consensus, tasks));
        Ok(())
    }

    /// Starts a further peer, which waits to be added to the cluster.
    pub(crate) async fn stage(&mut self, number: u8) -> usize {
        self.peers.push(Peer::new(number));
        self.start_as(self.peers.len() - 1, vec![peer(1)]).await.expect("started");
        self.peers.len() - 1
    }

    pub(crate) fn at(&self, at: usize) -> Arc<RaftConsensus> {
        Arc::clone(&self.peers[at].running.as_ref().expect("it runs").0)
    }

    pub(crate) fn is_running(&self, at: usize) -> bool {
        self.peers[at].running.is_some()
    }

    /// A peer loses power: what was not synced is lost, and the others get no message.
    pub(crate) async fn crash(&mut self, at: usize) {
        self.peers[at].store = Arc::new(self.peers[at].store.crash());
        self.stop(at).await;
    }

    /// Stops a peer, and removes everything on its disk.
    pub(crate) async fn lose(&mut self, at: usize) {
        self.stop(at).await;
        self.peers[at].store = Arc::new(MemoryStore::new());
    }

    /// Stops a peer in the regular way.
    pub(crate) async fn stop(&mut self, at: usize) {
        let Some((consensus, tasks)) = self.peers[at].running.take() else { return };
        self.lan.there.lock().remove(&self.peers[at].id);
        consensus.shutdown().await;
        tasks.stop().await;
    }

    pub(crate) async fn start_all(&mut self) {
        for at in 0..self.peers.len() {
            self.start(at).await.expect("started");
        }
    }

    pub(crate) async fn stop_all(&mut self) {
        for at in 0..self.peers.len() {
            self.stop(at).await;
        }
    }

    /// Cuts the connections between these peers and the others.
    pub(crate) fn part(&self, these: &[usize]) {
        let mut cut = self.lan.cut.lock();
        for (a, one) in self.peers.iter().enumerate() {
            for (b, other) in self.peers.iter().enumerate() {
                if these.contains(&a) && !these.contains(&b) {
                    cut.insert((one.id.min(other.id), one.id.max(other.id)));
                }
            }
        }
    }

    /// Restores all connections. No more messages are lost.
    pub(crate) fn heal(&self) {
        self.lan.cut.lock().clear();
        self.lan.loss.store(0, Ordering::Relaxed);
    }

    /// Waits until all running peers see the same leader, and returns it.
    pub(crate) async fn leader(&self) -> usize {
        self.leader_of(&(0..self.peers.len()).filter(|at| self.is_running(*at)).collect::<Vec<_>>()).await
    }

    /// The same, but for these peers only.
    pub(crate) async fn leader_of(&self, these: &[usize]) -> usize {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        loop {
            let seen: BTreeSet<_> = these.iter().map(|at| format!("{:?}", self.at(*at).leadership())).collect();
            let leader = self.at(these[0]).leadership();
            if let (1, Leadership::Peer(leader)) = (seen.len(), leader)
                && let Some(at) = these.iter().copied().find(|at| self.peers[*at].id == leader)
            {
                return at;
            }
            assert!(tokio::time::Instant::now() < deadline, "no leader that all see: {seen:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
