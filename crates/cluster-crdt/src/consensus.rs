//! The CRDT component. It takes changes of the pinset, acknowledges them once they are durable, and publishes all
//! changes, also those of other peers.

use crate::blocks::ReplicaBlocks;
use crate::calling::{Call, Caller, read_request};
use crate::config::{CrdtConfig, Trust};
use crate::fetching::{Fetching, Want};
use crate::members::Notes;
use crate::reports::Reports;
use crate::shared::Shared;
use crate::trust::Trusted;
use crate::writer::{Order, Orders, Outbound, Writer, WriterParts};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::PAGE_MAX;
use cluster_component::burst::{Rarely, log_changes};
use cluster_component::component::{
    CatchUp, Component, Consensus, Decision, Leadership, PinsetChange, StateRead, Verdict,
};
use cluster_component::errors::{ConsensusError, StartError, TAKES_NO_MESSAGES};
use cluster_component::metrics::Metrics;
use cluster_component::ports::{Accepts, BlockExchange, Clock, Entropy, PubSub, Topic, in_time, sleep};
use cluster_component::rpc::Rpc;
use cluster_component::tasks::TaskScope;
use cluster_core::crdt::bridge::delta::decode_heads;
use cluster_core::crdt::bridge::holding;
use cluster_core::crdt::bridge::roster::Peers;
use cluster_core::crdt::set::Space;
use cluster_core::crdt::set::message::{Announcement, Message};
use cluster_core::crdt::{Event, Settings};
use cluster_types::admission::RecordedTrust;
use cluster_types::store::Datastore;
use cluster_types::{Cid, Edit, HistoryInfo, Owner, PeerId, Pin};
use futures::StreamExt;
use futures::stream::BoxStream;
use md5::{Digest, Md5};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot, watch};

/// How many changes a subscriber can be behind. A slower one gets a `Resync` instead of the changes that it missed. The
/// memory for all of them is allocated at once, about 150 bytes each.
const CHANGES_BEHIND_MAX: usize = 4_096;

/// The most orders that can wait for the writer, whatever the configuration says.
const QUEUE_MAX: usize = 1_000_000;

/// How long a stopping peer keeps serving its last changes.
const HANDING_OVER: Duration = Duration::from_secs(1);

/// The most requests of other peers in one turn of the writer. An edit waits for at most that many pages.
const SERVED_AT_ONCE: usize = 8;

/// The most untrusted peers that are logged. A public cluster has many followers.
const UNTRUSTED_LOGGED_MAX: usize = 256;

/// Returns the members that are known, without this peer.
pub type Members = Arc<dyn Fn() -> BTreeSet<PeerId> + Send + Sync>;

/// What the component needs to run.
#[allow(missing_debug_implementations)] // Its parts are traits that do not implement `Debug`.
pub struct Parts {
    /// The ID of this peer.
    pub me: PeerId,
    /// The datastore of the replica.
    pub store: Arc<dyn Datastore>,
    /// The pinset for reading.
    pub state: Arc<dyn StateRead>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Makes the names of this peer's changes.
    pub entropy: Arc<dyn Entropy>,
    /// Fetches the changes of other peers.
    pub rpc: Rpc,
    /// Whether this peer only follows the pinset.
    pub is_follower: bool,
    /// Carries the announcements.
    pub pubsub: Arc<dyn PubSub>,
    /// Fetches blocks from other peers.
    pub exchange: Arc<dyn BlockExchange>,
    /// The other members.
    pub members: Members,
    /// How often members publish the metric by which they are known.
    pub ping_interval: Duration,
    /// Measures how many orders wait, and how far behind this peer is.
    pub metrics: Arc<Metrics>,
}

/// Consensus by CRDT.
pub struct CrdtConsensus {
    config: CrdtConfig,
    parts: Parts,
    trust: Arc<RwLock<Trusted>>,
    notes: Arc<Notes>,
    /// Notified when there are new peers, which need the notes and a report.
    greeted: watch::Sender<()>,
    changes: broadcast::Sender<PinsetChange>,
    shared: Arc<Shared>,
    /// For the requests of other peers, which a stopping peer still answers.
    serving: Mutex<Option<Orders>>,
    slots: Semaphore,
    running: Mutex<Option<Running>>,
}

struct Running {
    orders: Orders,
    /// Receives a message when the writer has stopped cleanly.
    end: oneshot::Receiver<()>,
    outbound: Outbound,
}

impl fmt::Debug for CrdtConsensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CrdtConsensus").field("cluster", &self.config.cluster_name).finish_non_exhaustive()
    }
}

impl CrdtConsensus {
    /// Creates the component. It does nothing before it is started.
    ///
    /// # Errors
    /// When `trusted_peers` lists something that is not a peer ID.
    pub fn new(config: CrdtConfig, parts: Parts) -> Result<Self, StartError> {
        let trust = config.trust().map_err(|e| StartError { component: "crdt", reason: e.message })?;
        let (changes, _) = broadcast::channel(CHANGES_BEHIND_MAX);
        let notes = Arc::new(Notes::new(Arc::clone(&parts.store)));
        let (trust, greeted) = (
            Arc::new(RwLock::new(Trusted {
                own: trust,
                recorded: RecordedTrust::default(),
                has_records: parts.is_follower,
            })),
            watch::Sender::default(),
        );
        Ok(Self {
            config,
            parts,
            trust,
            notes,
            greeted,
            changes,
            shared: Arc::default(),
            serving: Mutex::new(None),
            slots: Semaphore::new(SERVED_AT_ONCE),
            running: Mutex::new(None),
        })
    }

    fn orders(&self) -> Result<Orders, ConsensusError> {
        let running = self.running.lock();
        running.as_ref().map(|r| r.orders.clone()).ok_or(ConsensusError::NotRunning)
    }

    /// Sends decisions to the writer, and waits until they are written.
    async fn order(&self, decisions: Vec<Decision>) -> Result<Vec<Verdict>, ConsensusError> {
        let (answer, answered) = oneshot::channel();
        self.orders()?.try_send(Order::Decide(decisions, answer)).map_err(|error| match error {
            TrySendError::Full(_) => ConsensusError::Busy(
                "error batching item: batching max_queue_size reached. Too many operations are waiting to be batched. \
                 Try increasing the max_queue_size or adjusting the batching options"
                    .into(),
            ),
            TrySendError::Closed(_) => ConsensusError::NotRunning,
        })?;
        answered.await.unwrap_or(Err(ConsensusError::NotRunning))
    }

    async fn serve(&self, space: Space, message: &[u8]) -> Result<Bytes, ConsensusError> {
        let foreign = || format!("the consensus here is crdt, which {TAKES_NO_MESSAGES} of this kind");
        let request = read_request(message).ok_or_else(|| ConsensusError::OtherConsensus(foreign()))?;
        let orders = self.serving.lock().clone().ok_or(ConsensusError::NotRunning)?;
        let (_slot, (reply, replied)) = (self.slots.acquire().await, oneshot::channel());
        orders.send(Order::Serve(space, Box::new(request), reply)).await;
        let mut reply = replied.await.map_err(|_| ConsensusError::NotRunning)??;
        reply.cluster_name = Some(self.config.cluster_name.clone());
        let report = self.shared.report(&self.settings(), |peer| self.trust.read().includes(peer));
        reply.report = (report.awaits_peer() || report.is_follower).then(|| Box::new(report));
        Ok(reply.encode_to_vec().into())
    }

    fn settings(&self) -> Settings {
        self.config.settings(self.parts.me, self.parts.is_follower, self.parts.ping_interval)
    }

    fn caller(&self) -> Caller {
        Caller {
            rpc: self.parts.rpc.clone(),
            clock: Arc::clone(&self.parts.clock),
            cluster_name: self.config.cluster_name.clone(),
            shared: Arc::clone(&self.shared),
            trust: Arc::clone(&self.trust),
        }
    }

    fn notes_topic(&self) -> Topic {
        Topic(format!("{}.members", self.config.cluster_name))
    }

    /// Starts to receive and publish notes about peers that were removed or added again. All notes are published again
    /// at `rebroadcast_interval`, and when there are new peers.
    fn start_notes(&self, tasks: &TaskScope) {
        let (pubsub, topic) = (Arc::clone(&self.parts.pubsub), self.notes_topic());
        let (trust, me) = (Arc::clone(&self.trust), self.parts.me);
        let accepts: Accepts = Arc::new(move |peer| *peer == me || trust.read().includes(peer));
        let mut messages = pubsub.subscribe(&topic, Arc::clone(&accepts));
        let notes = Arc::clone(&self.notes);
        let shared = Arc::clone(&self.shared);
        tasks.spawn_until_stopped("crdt-members", async move {
            let mut complaint = Rarely::default();
            shared.wait_to_take_changes().await;
            while let Some(message) = messages.next().await {
                // The trust of its sender can have ended while it waited.
                if accepts(&message.from)
                    && let Err(error) = notes.hear(&message.data)
                    && complaint.may_log()
                {
                    tracing::warn!(peer = %message.from, %error, "cannot apply a membership update from a peer");
                }
            }
        });
        let (notes, clock) = (Arc::clone(&self.notes), Arc::clone(&self.parts.clock));
        let (interval, mut greeted) = (self.config.rebroadcast_interval.get(), self.greeted.subscribe());
        tasks.spawn_until_stopped("crdt-members-again", async move {
            loop {
                // `None`: the interval is over.
                let _either_way = in_time(&*clock, interval, greeted.changed()).await;
                notes.publish(&*pubsub, &topic).await;
            }
        });
    }

    async fn publish_notes(&self) {
        self.notes.publish(&*self.parts.pubsub, &self.notes_topic()).await;
    }

    /// Starts the tasks that repeat the announcements and look for missing blocks, each at its own interval.
    fn start_upkeep(&self, orders: &Orders, tasks: &TaskScope) {
        let upkeep: [(_, fn() -> Order); 2] = [
            (self.config.rebroadcast_interval.get(), || Order::Announce { is_greeting: false }),
            (self.config.repair_interval.get(), || Order::event(Event::Repair)),
        ];
        for (interval, order) in upkeep {
            let (clock, orders) = (Arc::clone(&self.parts.clock), orders.clone());
            if interval.is_zero() {
                continue;
            }
            tasks.spawn_until_stopped("crdt-upkeep", async move {
                loop {
                    sleep(&*clock, interval).await;
                    // If the queue is full, the writer is busy, and the next round is early enough.
                    let _later = orders.try_send(order());
                }
            });
        }
    }

    fn start_reports(&self, orders: &Orders, tasks: &TaskScope) {
        let (members, trust, notes) =
            (Arc::clone(&self.parts.members), Arc::clone(&self.trust), Arc::clone(&self.notes));
        let peers = move || {
            let removed = &notes.removed() | &trust.read().recorded.ended;
            Peers { present: members(), trusted: trust.read().listed(), removed }
        };
        let reports = Reports {
            settings: self.settings(),
            caller: self.caller(),
            pubsub: Arc::clone(&self.parts.pubsub),
            topic: Topic(format!("{}.history", self.config.cluster_name)),
            orders: orders.clone(),
            shared: Arc::clone(&self.shared),
            greeted: self.greeted.subscribe(),
        };
        reports.start(peers, tasks);
    }

    fn start_announcements(&self, orders: &Orders, outbound: &Outbound, tasks: &TaskScope) {
        let (trust, me, name, told) =
            (Arc::clone(&self.trust), self.parts.me, &self.config.cluster_name, Mutex::default());
        let accepts: Accepts = Arc::new(move |peer| {
            let accepted = *peer == me || trust.read().includes(peer);
            if !accepted {
                log_untrusted(&mut told.lock(), peer);
            }
            accepted
        });
        let progress: Read = |from, data| Some(Event::Announced(from, Announcement::decode(data).ok()?));
        let heads: Read = |from, data| Some(Event::Heads(from, decode_heads(data).ok()?));
        let topics = [
            (Topic(format!("{name}.progress")), &outbound.progress, progress),
            (topic_of(name), &outbound.heads, heads),
        ];
        for (topic, own, read) in topics {
            let (pubsub, clock) = (Arc::clone(&self.parts.pubsub), Arc::clone(&self.parts.clock));
            let (mut messages, inbound) = (pubsub.subscribe(&topic, Arc::clone(&accepts)), orders.clone());
            tasks.spawn_until_stopped("crdt-announce", Arc::clone(own).keep_publishing(pubsub, topic, clock));
            let trust = Arc::clone(&self.trust);
            let shared = Arc::clone(&self.shared);
            tasks.spawn_until_stopped("crdt-inbound", async move {
                let mut complaint = Rarely::default();
                shared.wait_to_take_changes().await;
                while let Some(message) = messages.next().await {
                    match read(message.from, &message.data) {
                        _ if message.from == me || !trust.read().includes(&message.from) => {}
                        Some(Event::Announced(_, it)) if it.is_follower && !trust.read().takes_from_followers() => {}
                        // If the queue is full, this is dropped: it is announced again later.
                        Some(event) => drop(inbound.try_send(Order::event(event))),
                        None if complaint.may_log() => {
                            tracing::warn!(peer = %message.from, "ignoring an invalid announcement")
                        }
                        None => {}
                    }
                }
            });
        }
    }

    fn start_fetching(
        &self,
        orders: &Orders,
        calls: mpsc::UnboundedReceiver<Call>,
        wants: mpsc::UnboundedReceiver<Want>,
        tasks: &TaskScope,
    ) {
        tasks.spawn_until_stopped("crdt-call", self.caller().run(calls, orders.clone()));
        let (clock, blocks) = (Arc::clone(&self.parts.clock), ReplicaBlocks(Arc::clone(&self.parts.store)));
        let fetching = Fetching { exchange: Arc::clone(&self.parts.exchange), clock, orders: orders.clone(), blocks };
        tasks.spawn_until_stopped("crdt-fetch", fetching.run(wants));
    }
}

/// Reads the announcement of a peer.
type Read = fn(PeerId, &[u8]) -> Option<Event>;

/// The topic on which the peers of a cluster announce their heads.
///
/// As go: consensus/crdt/consensus.go, `Setup`: the base58 text of the multihash of the name's MD5 sum.
fn topic_of(cluster_name: &str) -> Topic {
    const MD5: u64 = 0xd5;
    let digest = Md5::digest(cluster_name.as_bytes());
    let hash = cid::multihash::Multihash::<64>::wrap(MD5, &digest).expect("16 bytes fit");
    Topic(bs58::encode(hash.to_bytes()).into_string())
}

/// Logs, once for each peer, that its changes are ignored here. That peer itself sees no error.
fn log_untrusted(told: &mut BTreeSet<PeerId>, peer: &PeerId) {
    if told.len() < UNTRUSTED_LOGGED_MAX && told.insert(*peer) {
        tracing::info!(%peer, "ignoring pinset changes from a peer that is not in trusted_peers");
    }
}

#[async_trait]
impl Component for CrdtConsensus {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        let failed = |reason: String| StartError { component: "crdt", reason };
        let queue = usize::try_from(self.config.batching.max_queue_size).ok().filter(|n| *n > 0).unwrap_or(50_000);
        let queue = queue.min(QUEUE_MAX);
        self.notes.load().map_err(|e| failed(e.to_string()))?;
        let (queue, receiver) = mpsc::channel(queue);
        let ((fetch, wants), (calls, called)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let outbound = Outbound { progress: Arc::default(), heads: Arc::default(), calls, fetch };
        let writer = Writer::open(WriterParts {
            settings: self.settings(),
            entropy: Arc::clone(&self.parts.entropy),
            shared: Arc::clone(&self.shared),
            store: Arc::clone(&self.parts.store),
            clock: Arc::clone(&self.parts.clock),
            orders: receiver,
            changes: self.changes.clone(),
            outbound: outbound.clone(),
            state: Arc::clone(&self.parts.state),
            metrics: Arc::clone(&self.parts.metrics),
        });
        let writer = writer.map_err(|e| failed(e.to_string()))?;
        if self.trust.read().own == Trust::All {
            tracing::info!("'trust all' mode enabled. Any peer in the cluster can modify the pinset.");
        }
        let words = ["new pin added", "pin removed"];
        let write = |line: fmt::Arguments<'_>| tracing::info!("{line}");
        let logged = log_changes(Arc::clone(&self.parts.clock), self.changes.subscribe(), words, write);
        tasks.spawn_until_stopped("crdt-log", logged);
        let (ended, end) = oneshot::channel();
        let writing = async move {
            writer.run().await;
            let _nobody_waits = ended.send(());
        };
        tasks
            .spawn_thread("crdt-writer", writing)
            .map_err(|e| failed(format!("cannot start the writer thread: {e}")))?;
        let orders = Orders { queue, metrics: Arc::clone(&self.parts.metrics) };
        self.start_upkeep(&orders, tasks);
        self.start_announcements(&orders, &outbound, tasks);
        self.start_fetching(&orders, called, wants, tasks);
        self.start_notes(tasks);
        self.start_reports(&orders, tasks);
        let (store, clock) = (Arc::clone(&self.parts.store), Arc::clone(&self.parts.clock));
        tasks
            .spawn_until_stopped("crdt-reclaim", Arc::clone(&self.shared).keep_reclaiming(store, clock, tasks.clone()));
        *self.serving.lock() = Some(orders.clone());
        *self.running.lock() = Some(Running { orders, end, outbound });
        Ok(())
    }

    /// Changes that were requested before this are written and acknowledged, and the other members get some time to
    /// fetch them: this peer may never start again. Later ones are refused.
    async fn shutdown(&self) {
        let running = self.running.lock().take();
        let Some(running) = running else { return };
        let (closer, closed) = oneshot::channel();
        running.orders.send(Order::Decide(Vec::new(), closer)).await;
        let _the_writer_logs_a_failure = closed.await;
        let Outbound { progress, heads, .. } = &running.outbound;
        if (progress.are_fresh() || heads.are_fresh()) && !(self.parts.members)().is_empty() {
            sleep(&*self.parts.clock, HANDING_OVER).await;
        }
        running.orders.send(Order::Stop).await;
        if running.end.await.is_err() {
            tracing::error!("the pinset writer did not stop cleanly");
        }
    }
}

#[async_trait]
impl Consensus for CrdtConsensus {
    fn key(&self) -> &'static str {
        "crdt"
    }

    async fn ready(&self) -> Result<(), ConsensusError> {
        self.orders().map(drop)
    }

    async fn log_pin(&self, pin: Pin) -> Result<(), ConsensusError> {
        self.log_edits(vec![Edit::Request(Owner::SHARED, pin)]).await
    }

    async fn log_unpin(&self, cid: &Cid) -> Result<(), ConsensusError> {
        self.log_edits(vec![Edit::Unpin(*cid)]).await
    }

    async fn log_edits(&self, edits: Vec<Edit>) -> Result<(), ConsensusError> {
        self.log_decisions(vec![Decision::unconditional(edits)]).await.map(drop)
    }

    async fn log_decisions(&self, decisions: Vec<Decision>) -> Result<Vec<Verdict>, ConsensusError> {
        let mut edits = decisions.iter().flat_map(|decision| &decision.edits);
        edits.try_for_each(Edit::check).map_err(ConsensusError::Unsupported)?;
        self.order(decisions).await
    }

    fn state(&self) -> Arc<dyn StateRead> {
        Arc::clone(&self.parts.state)
    }

    fn changes(&self) -> BoxStream<'static, PinsetChange> {
        PinsetChange::follow(&self.changes)
    }

    /// As in the reference: every peer that publishes the metric `peerset_metric` is a member. One difference:
    /// a peer that was removed is not a member until it is added again.
    async fn peers(&self) -> Result<BTreeSet<PeerId>, ConsensusError> {
        let mut peers = (self.parts.members)();
        peers.insert(self.parts.me);
        peers.retain(|peer| !self.has_left(peer));
        Ok(peers)
    }

    fn has_left(&self, peer: &PeerId) -> bool {
        self.notes.is_removed(peer) || self.trust.read().recorded.ended.contains(peer)
    }

    fn greet(&self) {
        self.greeted.send_replace(());
        if let Ok(orders) = self.orders() {
            // If the queue is full, this is dropped: it is announced again later.
            let _later = orders.try_send(Order::Announce { is_greeting: true });
        }
    }

    async fn add_peer(&self, peer: PeerId) -> Result<(), ConsensusError> {
        if self.notes.is_removed(&peer) {
            self.notes.set(peer, false, self.parts.clock.now().wall)?;
            self.publish_notes().await;
        }
        Ok(())
    }

    async fn remove_peer(&self, peer: &PeerId) -> Result<(), ConsensusError> {
        self.notes.set(*peer, true, self.parts.clock.now().wall)?;
        self.publish_notes().await;
        Ok(())
    }

    async fn leave(&self, me: &PeerId) -> Result<(), ConsensusError> {
        self.notes.leave(*me, self.parts.clock.now().wall)?;
        self.publish_notes().await;
        Ok(())
    }

    async fn come_back(&self, me: &PeerId) -> Result<(), ConsensusError> {
        self.notes.come_back(*me)?;
        self.publish_notes().await;
        Ok(())
    }

    fn leadership(&self) -> Leadership {
        Leadership::EveryPeer
    }

    fn trusts(&self, peer: &PeerId) -> bool {
        *peer == self.parts.me || self.trust.read().includes(peer)
    }

    fn trust(&self, peer: PeerId) {
        if let Trust::These(peers) = &mut self.trust.write().own {
            peers.insert(peer);
        }
    }

    fn set_recorded_trust(&self, trust: RecordedTrust) {
        self.trust.write().recorded = trust;
    }

    fn hold_changes(&self, holds: bool) {
        self.shared.holds_changes.send_replace(holds);
    }

    fn set_has_records(&self, has_records: bool) {
        self.trust.write().has_records = has_records || self.parts.is_follower;
    }

    fn distrust(&self, peer: &PeerId) {
        if let Trust::These(peers) = &mut self.trust.write().own {
            peers.remove(peer);
        }
    }

    async fn wait_for_sync(&self) -> Result<(), ConsensusError> {
        Ok(()) // Everything that was acknowledged here is in the pinset already.
    }

    fn behind(&self) -> Duration {
        self.parts.metrics.lag(self.parts.clock.now().mono)
    }

    async fn catch_up_with(&self, peer: PeerId) -> Result<CatchUp, ConsensusError> {
        if !self.trusts(&peer) {
            return Ok(CatchUp::Unanswered);
        }
        let caller = self.caller();
        let orders = self.orders()?;
        match caller.catch_up_with(peer, Space::Pins, &orders).await? {
            CatchUp::Done if !self.parts.is_follower => caller.catch_up_with(peer, Space::Records, &orders).await,
            of_pins => Ok(of_pins),
        }
    }

    async fn catch_up_with_records(&self, peer: PeerId) -> Result<CatchUp, ConsensusError> {
        if !self.trusts(&peer) {
            return Ok(CatchUp::Unanswered);
        }
        self.caller().catch_up_with(peer, Space::Records, &self.orders()?).await
    }

    fn has_heard_from(&self, peer: &PeerId) -> bool {
        self.shared.heard.lock().contains(peer)
    }

    fn is_catching_up(&self) -> bool {
        self.parts.metrics.is_catching_up(self.parts.clock.now().mono)
    }

    fn disk_bytes(&self) -> u64 {
        self.parts.store.disk_bytes()
    }

    fn history(&self) -> Option<HistoryInfo> {
        Some(self.shared.history.lock().clone())
    }

    fn held(&self, after: Option<&Cid>) -> Result<Vec<Cid>, ConsensusError> {
        Ok(holding::held(&*self.parts.store, after, PAGE_MAX)?)
    }

    async fn release(&self, pins: Vec<Pin>) {
        if let Ok(orders) = self.orders() {
            orders.send(Order::event(Event::Release(pins))).await;
        }
    }

    async fn message(&self, message: Bytes) -> Result<Bytes, ConsensusError> {
        self.serve(Space::Records, &message).await
    }

    async fn public_message(&self, message: Bytes) -> Result<Bytes, ConsensusError> {
        self.serve(Space::Pins, &message).await
    }

    async fn broken(&self) -> String {
        let mut halted = self.shared.halted.subscribe();
        halted.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()).unwrap_or_default()
    }

    async fn clean(&self) -> Result<(), ConsensusError> {
        if self.orders().is_ok() {
            return Err(ConsensusError::Unsupported("consensus component is not shutdown".into()));
        }
        Ok(crate::offline::clean(&*self.parts.store)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cluster names, and the topics that the reference makes of them.
    #[test]
    fn the_topic_matches_the_reference() {
        for (name, topic) in [
            ("ipfs-cluster", "fzhnp2UwTBkgNabrJi1VanzwgN"),
            ("test", "fzhnJ2vw7NBkaLbPXVHuw1r59o"),
            ("my-cluster", "fzhnksgSU2eXwHBS2XoLWNxDjU"),
        ] {
            assert_eq!(topic_of(name), Topic(topic.to_owned()));
        }
    }
}
