//! The Raft component. It takes changes of the pinset, acknowledges each one once a majority of the members has it on
//! disk, and publishes the changes that were applied.

mod answering;
mod asking;
mod beginning;
mod editing;
mod starting;

use self::answering::{Foreign, Receiving};
use crate::config::RaftConfig;
use crate::founding::{self, Said};
use crate::identity::{ClusterId, LoggedPeers};
use crate::imports::Import;
use crate::log::LogStore;
use crate::machine::Machine;
use crate::members::{ChangeOfMembers, MemberChange};
use crate::offline;
use crate::proposer::{Order, Patience, QUEUE_MAX, wait_for_leader};
use crate::runtime::{Instant, Runtime, in_time, sleep};
use crate::types::{Change, Engine, LogId, Member, decode, encode};
use crate::wire::Courier;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::{Basis, Decision, Verdict};
use cluster_component::component::{Component, Consensus, Leadership, PinsetChange, State, StateRead};
use cluster_component::errors::{ConsensusError, StartError};
use cluster_component::ports::{Clock, Entropy};
use cluster_component::tasks::TaskScope;
use cluster_types::store::Datastore;
use cluster_types::{Cid, Edit, PeerId, Pin};
use futures::stream::BoxStream;
use openraft::LogIdOptionExt;
use openraft::error::Fatal;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{broadcast, mpsc, oneshot};

/// How many changes a subscriber can be behind. A slower one gets a `Resync` instead of the changes that it missed. The
/// memory for all of them is allocated at once, about 150 bytes each.
const CHANGES_BEHIND_MAX: usize = 4_096;

/// How often the leader looks for a membership change that was interrupted. Also the wait after a failed attempt to
/// found or join a cluster.
const UPKEEP: Duration = Duration::from_secs(1);

/// What the component needs to run.
#[allow(missing_debug_implementations)] // Its parts are traits that do not implement `Debug`.
pub struct Parts {
    /// The ID of this peer.
    pub me: PeerId,
    /// The datastore of the log and the snapshots.
    pub store: Arc<dyn Datastore>,
    /// The pinset.
    pub state: Arc<dyn State>,
    /// Sends messages to other members.
    pub courier: Arc<dyn Courier>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Random numbers, for election timeouts and for the identity of a new cluster.
    pub entropy: Arc<dyn Entropy>,
    /// The members that are asked to add this peer to their cluster. If empty, this peer founds a cluster, unless it is
    /// in one already.
    pub join: Vec<PeerId>,
    /// The folder for the backup that is written before the state is removed. `None`: no backup is written.
    pub backups: Option<PathBuf>,
}

/// Consensus by Raft.
pub struct RaftConsensus {
    config: RaftConfig,
    parts: Parts,
    changes: broadcast::Sender<PinsetChange>,
    running: Mutex<Option<Running>>,
    /// Whether the leader has said that this peer is no longer a member.
    removed: AtomicBool,
    /// See [`Consensus::missed_removal`].
    missed_removal: Mutex<Option<String>>,
    /// Whether this peer has asked for its own removal.
    leaves: AtomicBool,
    /// Whether this peer has no data yet, and waits to get into a cluster. It may have been a member before and have
    /// lost its disk, and with it the votes and entries that it had confirmed. So it refuses Raft messages until a
    /// leader that no longer counts on those sends it a `Welcome`.
    waits: AtomicBool,
    /// See [`LogStore::replays`]. It can have been the only member at that point of the log, so it is no candidate.
    replays: AtomicBool,
    /// If this peer has imported, and its cluster has no identity yet: the only members whose Raft messages it accepts.
    importers: Mutex<Option<BTreeSet<Member>>>,
    /// The cluster that has welcomed this peer. It counts until the pinset has an identity.
    joins: Mutex<Option<ClusterId>>,
    /// Why this peer is not in a cluster yet, if it is to found one with other members.
    not_founded: Mutex<Option<String>>,
    /// Others that take this peer for a member of their cluster.
    foreign: Mutex<Foreign>,
    /// The same, if their cluster has another identity.
    logged: LoggedPeers,
    /// The last of these, and when it did so by the steady clock.
    claim: Mutex<Option<(PeerId, Duration)>>,
    receiving: tokio::sync::Mutex<Option<Receiving>>,
    /// When the members were last asked whether all of them read format 2, and the result.
    formats: tokio::sync::Mutex<Option<(Instant, bool)>>,
    /// Shared with the proposer.
    judging_leader: Arc<Mutex<Option<Member>>>,
}

#[derive(Clone)]
struct Running {
    runtime: Arc<Runtime>,
    engine: Engine,
    log: LogStore,
    machine: Arc<Machine>,
    orders: mpsc::Sender<Order>,
    changes_of_members: mpsc::Sender<ChangeOfMembers>,
    /// The last entry that the log had when this peer was started.
    restored: Option<LogId>,
    import: Option<Import>,
}

impl Running {
    /// Grows with each entry that is applied, and with each piece of a snapshot that is received, checked or installed.
    fn progress(&self) -> u64 {
        let applied = self.engine.metrics().borrow().last_applied.map_or(0, |id| id.index);
        applied + self.machine.snapshots().handled()
    }

    /// Waits for `awaited` as long as this peer makes progress, since a large pinset takes its time. Returns `None` if
    /// there was no progress for `silence_max`.
    async fn while_it_moves<T>(&self, silence_max: Duration, awaited: impl Future<Output = T>) -> Option<T> {
        tokio::pin!(awaited);
        loop {
            let before = self.progress();
            if let Some(done) = in_time(silence_max, &mut awaited).await {
                return Some(done);
            }
            if self.progress() == before {
                return None;
            }
        }
    }
}

impl fmt::Debug for RaftConsensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftConsensus").field("me", &self.parts.me).finish_non_exhaustive()
    }
}

impl RaftConsensus {
    /// Creates the component. It does nothing before it is started.
    #[must_use]
    pub fn new(config: RaftConfig, parts: Parts) -> Self {
        let (changes, _) = broadcast::channel(CHANGES_BEHIND_MAX);
        Self {
            config,
            parts,
            changes,
            running: Mutex::new(None),
            removed: AtomicBool::new(false),
            missed_removal: Mutex::default(),
            leaves: AtomicBool::new(false),
            waits: AtomicBool::new(false),
            replays: AtomicBool::new(false),
            importers: Mutex::default(),
            joins: Mutex::default(),
            not_founded: Mutex::default(),
            foreign: Mutex::default(),
            logged: LoggedPeers::default(),
            claim: Mutex::default(),
            receiving: tokio::sync::Mutex::new(None),
            formats: tokio::sync::Mutex::new(None),
            judging_leader: Arc::default(),
        }
    }

    fn running(&self) -> Result<Running, ConsensusError> {
        let running = self.running.lock();
        running.clone().ok_or(ConsensusError::NotRunning)
    }

    fn patience(&self) -> Patience {
        Patience {
            leader: self.config.wait_for_leader_timeout.get(),
            network: self.config.network_timeout.get(),
            retries: u32::try_from(self.config.commit_retries).unwrap_or(u32::MAX),
            retry_delay: self.config.commit_retry_delay.get(),
        }
    }

    fn me(&self) -> Member {
        Member::new(self.parts.me)
    }

    async fn change(&self, change: Change) -> Result<(), ConsensusError> {
        self.propose(change, Vec::new(), 0).await.map(drop)
    }

    async fn propose(&self, change: Change, bases: Vec<Basis>, seen: u64) -> Result<Verdict, ConsensusError> {
        let (answer, answered) = oneshot::channel();
        let Running { orders, log, .. } = self.running()?;
        log.disk.check()?;
        orders.try_send(Order::Own(change, bases, seen, answer)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => {
                ConsensusError::Busy(format!("{QUEUE_MAX} changes are already waiting to be committed: retry later"))
            }
            mpsc::error::TrySendError::Closed(_) => ConsensusError::NotRunning,
        })?;
        log.disk.unless_failing(answered).await?.unwrap_or(Err(ConsensusError::NotRunning))
    }

    /// Asks the other members whether they are in a cluster without this peer. If so, returns a text that explains
    /// what to do.
    async fn why_removed(&self, running: &Running) -> Option<String> {
        founding::why_removed(&self.ask_members(running).await)
    }

    /// Asks the other members who they are.
    async fn ask_members(&self, running: &Running) -> Vec<(Member, Said)> {
        self.ask_all(&self.others(members(running))).await
    }

    fn others(&self, members: impl IntoIterator<Item = Member>) -> Vec<Member> {
        members.into_iter().filter(|member| *member != self.me()).collect()
    }

    /// Returns as soon as a peer that was a member at its start learns that it was removed. Without this check
    /// it would wait for entries that nobody sends.
    async fn until_removed(&self, running: &Running) -> String {
        // A peer that its own log does not list is being added, unless it was stopped between its removal and its
        // shutdown.
        if !members(running).contains(&self.me()) && (!self.parts.join.is_empty() || running.restored.is_none()) {
            return std::future::pending().await;
        }
        loop {
            sleep(ASK_MEMBERS_EVERY).await;
            if let Some(why) = self.why_removed(running).await {
                return why;
            }
        }
    }

    /// Notes when this peer has no leader because it was removed. It may have missed the notification, for example while
    /// it was suspended.
    async fn notify_if_removed(self: Arc<Self>) {
        let Ok(running) = self.running() else { return };
        let is_led = || running.engine.metrics().borrow().current_leader.is_some();
        loop {
            sleep(ASK_MEMBERS_EVERY).await;
            let is_in_doubt = !is_led() && members(&running).contains(&self.me());
            let why = if is_in_doubt { self.why_removed(&running).await } else { None }.filter(|_| !is_led());
            // A removal can take effect after its request has timed out, and then nobody notifies the peer.
            if why.is_some() && self.leaves.load(Ordering::SeqCst) {
                self.removed.store(true, Ordering::SeqCst);
                return;
            }
            let before = std::mem::replace(&mut *self.missed_removal.lock(), why.clone());
            if let (None, Some(why)) = (before, why) {
                tracing::error!("{why}");
            }
        }
    }

    /// Waits until this peer is a voter, and has everything that was acknowledged before.
    async fn until_in_step(&self, running: &Running) -> Result<(), ConsensusError> {
        let within = self.config.wait_for_leader_timeout.get();
        if wait_for_leader(&running.engine, within).await?.is_none() {
            return Err(ConsensusError::NoLeader(self.no_leader(running).await));
        }
        self.until_voter(running).await?;
        // The leader that is known may date from before the start. By now it may be gone, with no new one elected.
        match self.catch_up(running).await {
            Err(ConsensusError::NoLeader(said)) => {
                Err(ConsensusError::NoLeader(format!("{}. {said}", self.no_leader(running).await)))
            }
            Err(error) => Err(error),
            // A peer that is added again after it has lost its data has first replayed its earlier membership.
            Ok(()) => self.until_voter(running).await,
        }?;
        // The first ping of this peer names its cluster. A new one gets its identity in a moment, unless an early build leads it.
        let mut metrics = running.engine.metrics();
        drop(in_time(UPKEEP, metrics.wait_for(|_| running.machine.cluster().is_some())).await);
        Ok(())
    }

    /// Waits until this peer has applied a membership in which it votes. While a change is not complete, the earlier
    /// members still need their own majority.
    async fn until_voter(&self, running: &Running) -> Result<(), ConsensusError> {
        let (me, within) = (self.me(), self.config.wait_for_leader_timeout.get());
        let mut metrics = running.engine.metrics();
        let voter = metrics.wait_for(|now| {
            let config = &now.membership_config;
            now.last_applied >= *config.log_id()
                && matches!(config.membership().get_joint_config().as_slice(), [voters] if voters.contains(&me))
        });
        if running.while_it_moves(within, voter).await.is_none() {
            let text = "error waiting to become a Voter: this peer was not added, and the members sent nothing";
            return Err(ConsensusError::NoLeader(format!("{text} for {within:?}")));
        }
        Ok(())
    }

    /// Waits until this peer has applied everything that was acknowledged before.
    async fn catch_up(&self, running: &Running) -> Result<(), ConsensusError> {
        let index = self.read_index(running).await?.index();
        let wait = running.engine.wait(Some(SYNC_MAX));
        let applied = wait.applied_index_at_least(index, "everything acknowledged");
        let within = self.config.wait_for_leader_timeout.get().max(SNAPSHOT_SILENCE);
        let Some(applied) = running.while_it_moves(within, applied).await else {
            let text = format!("error waiting for consensus updates: the leader sent nothing for {within:?}");
            return Err(ConsensusError::NoLeader(text));
        };
        applied.map(drop).map_err(|error| ConsensusError::Busy(format!("error waiting for consensus updates: {error}")))
    }

    /// Explains why there is no leader, and what to do.
    async fn no_leader(&self, running: &Running) -> String {
        let said = self.ask_members(running).await;
        if let Some(why) = founding::why_removed(&said) {
            return why;
        }
        let members = members(running);
        let voters: Vec<String> = members.iter().map(ToString::to_string).collect();
        let needed = voters.len() / 2 + 1;
        let within = self.config.wait_for_leader_timeout;
        let not_founded = self.not_founded.lock().clone();
        if let Some(why) = not_founded {
            format!("not in a cluster within {within}: {why}")
        } else if voters.is_empty() {
            format!("this peer was not added to a cluster within {within}: start it with --bootstrap")
        } else if self.replays.load(Ordering::SeqCst) {
            format!(
                "no leader was reached within {within}, and this peer has received only a part of the pinset: start the \
                 other members. If they are permanently lost, restore an export or a backup of theirs"
            )
        } else {
            format!(
                "no leader was elected within {within}: {needed} of the members {} must be running, have the \
                 same cluster.secret and reach each other. {}If they are permanently lost: run state export, \
                 then state import --alone, on one of the remaining peers",
                voters.join(", "),
                founding::elsewhere(&said)
            )
        }
    }
}

/// The voters, as the log of this peer has them.
fn members(running: &Running) -> Vec<Member> {
    running.engine.metrics().borrow().membership_config.voter_ids().collect()
}

/// Why the engine ended; `None` if it is running, or was stopped on purpose.
fn why_ended(state: &Result<(), Fatal<Member>>) -> Option<String> {
    match state {
        Ok(()) | Err(Fatal::Stopped) => None,
        Err(Fatal::StorageError(error)) => Some(format!("{error}. {}", offline::ADVICE)),
        Err(Fatal::Panicked) => Some("raft stopped because of an internal error: restart the peer".into()),
    }
}

#[async_trait]
impl Component for RaftConsensus {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        let (clock, entropy) = (Arc::clone(&self.parts.clock), Arc::clone(&self.parts.entropy));
        let network_timeout = self.config.network_timeout.get();
        let runtime = Arc::new(Runtime { clock, entropy, tasks: tasks.clone(), network_timeout });
        runtime.enter(self.start_engine(Arc::clone(&runtime))).await
    }

    async fn shutdown(&self) {
        let running = self.running.lock().take();
        let Some(running) = running else { return };
        running.log.disk.stop_retrying();
        if let Err(error) = running.runtime.enter(running.engine.shutdown()).await {
            tracing::error!(%error, "raft did not stop cleanly");
        }
    }
}

#[async_trait]
impl Consensus for RaftConsensus {
    fn key(&self) -> &'static str {
        "raft"
    }

    fn is_catching_up(&self) -> bool {
        self.waits.load(Ordering::SeqCst) || self.replays.load(Ordering::SeqCst)
    }

    fn cluster_id(&self) -> Option<u64> {
        self.cluster(&self.running().ok()?).map(u64::from)
    }

    fn claimed_by(&self) -> Option<PeerId> {
        // A leader sends heartbeats, and a member without one asks for votes, several times within this.
        let lasts = 5 * self.config.heartbeat_timeout.get().max(self.config.election_timeout.get());
        self.claim.lock().filter(|(_, at)| self.parts.clock.now().mono < *at + lasts).map(|(peer, _)| peer)
    }

    fn missed_removal(&self) -> Option<String> {
        self.missed_removal.lock().clone()
    }

    async fn ready(&self) -> Result<(), ConsensusError> {
        let running = self.running()?;
        // Order: a peer that has caught up is a member.
        tokio::select! {
            biased;
            in_step = running.runtime.enter(self.until_in_step(&running)) => in_step,
            why = running.runtime.enter(self.until_removed(&running)) => Err(ConsensusError::NoLeader(why)),
        }
    }

    async fn log_pin(&self, pin: Pin) -> Result<(), ConsensusError> {
        self.change(Change::Put(pin.to_proto())).await
    }

    async fn log_unpin(&self, cid: &Cid) -> Result<(), ConsensusError> {
        self.change(Change::Remove(*cid)).await
    }

    async fn log_edits(&self, edits: Vec<Edit>) -> Result<(), ConsensusError> {
        let running = self.running()?;
        running.runtime.enter(self.propose_edits(&running, edits)).await
    }

    async fn log_decisions(&self, decisions: Vec<Decision>) -> Result<Vec<Verdict>, ConsensusError> {
        let running = self.running()?;
        running.runtime.enter(self.propose_decisions(&running, decisions)).await
    }

    fn position(&self) -> Option<u64> {
        Some(self.running().ok()?.machine.position())
    }

    fn state(&self) -> Arc<dyn StateRead> {
        Arc::clone(&self.parts.state) as Arc<dyn StateRead>
    }

    fn changes(&self) -> BoxStream<'static, PinsetChange> {
        PinsetChange::follow(&self.changes)
    }

    async fn peers(&self) -> Result<BTreeSet<PeerId>, ConsensusError> {
        let running = self.running()?;
        let membership = Arc::clone(&running.engine.metrics().borrow().membership_config);
        let mut peers: BTreeSet<PeerId> = membership.nodes().filter_map(|(m, ())| m.peer()).collect();
        if peers.is_empty() {
            peers.insert(self.parts.me); // Not in a cluster yet.
        } else if self.removed.load(Ordering::SeqCst) {
            peers.remove(&self.parts.me);
        }
        Ok(peers)
    }

    async fn add_peer(&self, peer: PeerId) -> Result<(), ConsensusError> {
        self.running()?.runtime.enter(self.at_leader(MemberChange::Add(Member::new(peer)), &self.parts.join)).await
    }

    async fn remove_peer(&self, peer: &PeerId) -> Result<(), ConsensusError> {
        self.leaves.fetch_or(*peer == self.parts.me, Ordering::SeqCst);
        self.running()?.runtime.enter(self.at_leader(MemberChange::Remove(Member::new(*peer)), &self.parts.join)).await
    }

    fn leadership(&self) -> Leadership {
        let Ok(running) = self.running() else { return Leadership::Electing };
        let metrics = running.engine.metrics().borrow().clone();
        // A leader that no majority has answered for this long no longer leads.
        let silent = u128::from(metrics.millis_since_quorum_ack.unwrap_or(0));
        let alone = silent > 2 * self.config.election_timeout.get().as_millis();
        match metrics.current_leader.and_then(|leader| leader.peer()) {
            Some(leader) if leader == self.parts.me && (alone || running.log.disk.check().is_err()) => {
                Leadership::Electing
            }
            Some(leader) => Leadership::Peer(leader),
            None => Leadership::Electing,
        }
    }

    /// As in the reference: all peers that the network lets in are trusted.
    fn trusts(&self, _: &PeerId) -> bool {
        true
    }

    async fn wait_for_sync(&self) -> Result<(), ConsensusError> {
        let running = self.running()?;
        running.log.disk.unless_failing(running.runtime.enter(self.catch_up(&running))).await?
    }

    fn disk_bytes(&self) -> u64 {
        self.parts.store.disk_bytes()
    }

    async fn clean(&self) -> Result<(), ConsensusError> {
        if self.running().is_ok() {
            return Err(ConsensusError::Unsupported("consensus component is not shutdown".into()));
        }
        let failed = |error: offline::OfflineError| ConsensusError::Busy(error.to_string());
        if let Some(folder) = &self.parts.backups {
            let keep = usize::try_from(self.config.backups_rotate).unwrap_or(1);
            let pinset = offline::Pinset::stored(Arc::clone(&self.parts.state) as _);
            offline::backup(&pinset, folder, keep).map_err(failed)?;
        }
        offline::clean(&*self.parts.store, &*self.parts.state).map_err(failed)
    }

    /// Returns when the engine has ended permanently: the disk returned other data than was written, or this
    /// program has a fault.
    async fn broken(&self) -> String {
        let Ok(running) = self.running() else { return std::future::pending().await };
        let mut metrics = running.engine.metrics();
        let ended = metrics.wait_for(|now| now.running_state.is_err()).await;
        match ended.map_or_else(|_| why_ended(&Err(Fatal::Panicked)), |now| why_ended(&now.running_state)) {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    async fn message(&self, message: Bytes) -> Result<Bytes, ConsensusError> {
        let unreadable =
            |error: crate::types::FormError| ConsensusError::Unsupported(format!("a raft message: {error}"));
        let message = decode(&message).map_err(unreadable)?;
        let Running { runtime, log, .. } = self.running()?;
        // While the engine waits for the disk, messages would pile up in its queue, which has no limit.
        let answer = log.disk.unless_failing(runtime.enter(self.answer(message))).await??;
        encode(&answer).map_err(unreadable)
    }
}

/// The longest time that this peer can take to catch up, even with a snapshot of millions of pins.
const SYNC_MAX: Duration = Duration::from_secs(600);

/// How often a peer that is catching up asks the members whether it is still one of them.
const ASK_MEMBERS_EVERY: Duration = Duration::from_secs(5);

/// The longest time without visible progress, while a snapshot is checked at the sender or at the receiver.
const SNAPSHOT_SILENCE: Duration = Duration::from_secs(30);
