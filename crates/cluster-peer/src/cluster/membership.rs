//! Joining and leaving a cluster, and adding and removing other peers.

use super::MainCluster;
use super::drain::{ANSWERS_AFTER_LEAVING, DrainRefused};
use cluster_component::component::Leadership;
use cluster_component::errors::{ClusterError, NetError};
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{
    Cluster as ClusterRpc, Consensus as ConsensusRpc, PinTracker as TrackerRpc, RpcError, RpcErrorKind, Target,
};
use cluster_component::tasks::blocking;
use cluster_types::{DrainOrder, Edit, Multiaddr, PeerId, PeerInfo};
use futures::StreamExt;
use multiaddr::Protocol;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How often this peer checks whether there are new peers.
const NEW_MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after newcomers were greeted. Those that arrive during it are greeted together.
const GREETED_EVERY: Duration = Duration::from_secs(5);

/// In large clusters, that pause is this for each member: all of them greet, and each receives all greetings.
const GREETED_EVERY_PER_MEMBER: Duration = Duration::from_millis(300);

/// The time that the last message needs to be sent.
const SAID_AFTER: Duration = Duration::from_millis(500);

/// The timeout for a call to a peer that is being added or removed.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// In larger clusters, newcomers are not greeted, so that they are not flooded with messages: they wait for the next
/// pings.
const GREETED_UP_TO: usize = 100;

impl MainCluster {
    /// Asks a member to add this peer to its cluster, and announces this peer to all members.
    pub(super) async fn join_at(&self, address: &Multiaddr) -> Result<(), ClusterError> {
        let me = self.parts.rpc.me();
        if address.iter().last() == Some(Protocol::P2p(me)) {
            return Ok(());
        }
        let failed = |error: NetError| RpcError::new(RpcErrorKind::Unreachable, error.to_string());
        let peer = self.parts.network.connect(address).await.map_err(failed)?;
        if peer == me {
            return Ok(());
        }
        self.parts.rpc.patient().call::<ClusterRpc::PeerAdd>(Target::Peer(peer), me).await?;
        // Either may have been removed before, and this peer's consensus may remember that.
        for member in [me, peer] {
            self.parts.consensus.add_peer(member).await?;
        }
        self.note_member(peer);
        self.announce().await;
        self.parts.consensus.wait_for_sync().await?;
        self.joined.notify_one();
        tracing::info!(%peer, "joined the cluster");
        Ok(())
    }

    /// Counts a peer as a member until its first own ping arrives. Its name and daemon stay known if they were.
    pub(super) fn note_member(&self, peer: PeerId) {
        let known = self.parts.monitor.latest_for("ping", &peer).map(|ping| ping.value);
        self.parts.monitor.log_metric(self.ping_of(peer, known.unwrap_or_default()));
    }

    /// Publishes the ping and all metrics of this peer.
    pub(super) async fn announce(&self) {
        self.ping_now().await;
        for informer in &self.parts.informers {
            self.inform(&**informer).await;
        }
    }

    /// Does the work that can wait until a while after joining: connects the daemon to the daemons of the other
    /// members, and retries failed pins. A follower never joins, but it needs the connections too: the daemons of the
    /// members may be the only ones that have the content.
    pub(super) async fn settle_in(self: Arc<Self>) {
        if self.config.follower_mode {
            // Twice: the ping of a member can arrive just after the first time.
            self.connect_daemons().await;
            self.connect_daemons().await;
        }
        loop {
            self.joined.notified().await;
            futures::join!(self.connect_daemons(), self.warn_of_other_settings());
            let mut pages = self.parts.rpc.stream::<TrackerRpc::RecoverAll>(Target::Local, ());
            while pages.next().await.is_some() {}
        }
    }

    /// Connects the daemon to the daemons of the other members, when they have had the time to announce them.
    async fn connect_daemons(&self) {
        sleep(&*self.parts.clock, self.config.monitor_ping_interval.get()).await;
        let others = self.parts.consensus.peers().await.unwrap_or_default();
        let addresses: Vec<Multiaddr> = others.iter().flat_map(|peer| self.daemon_of(peer).addresses).collect();
        if let Err(error) = self.parts.connector.connect_swarms(&addresses).await {
            tracing::debug!(%error, "cannot connect the IPFS daemon to the daemons of other peers");
        }
    }

    /// Adds a peer to the cluster. Returns the information that the new peer gives about itself.
    ///
    /// A follower does not change the members. As in the reference: newcomers can still join through it if they are
    /// members without being added, as with CRDT.
    pub(super) async fn add_member(&self, peer: PeerId) -> Result<PeerInfo, ClusterError> {
        if !self.config.follower_mode {
            let _one_at_a_time = self.membership.lock().await;
            self.refuse_if_expelled(&peer)?;
            self.parts.consensus.add_peer(peer).await?;
        }
        // Anybody who has the secret can request this for a peer that does not answer. Therefore the lock is not held
        // during this call.
        let rpc = self.parts.rpc.patient();
        let asked = rpc.call::<ClusterRpc::ID>(Target::Peer(peer), ());
        let answer = in_time(&*self.parts.clock, ANSWER_MAX, asked).await;
        let mut info = answer.unwrap_or_else(|| Err(super::late()))?;
        self.note_member(peer);
        if self.config.follower_mode && !self.parts.consensus.peers().await?.contains(&peer) {
            return Err(ClusterError::Follower);
        }
        let (me, known) = (self.parts.rpc.me(), info.cluster_peers.get_or_insert_with(Vec::new));
        if !known.contains(&me) {
            known.push(me);
        }
        tracing::info!(%peer, "a peer was added");
        Ok(info)
    }

    /// Removes a peer from the cluster. If it answers, it is asked to drain and then to leave. Otherwise its pins are
    /// moved to others, and it is removed at once.
    pub(super) async fn remove_member(&self, peer: PeerId) -> Result<(), ClusterError> {
        self.pin_log.refuse_if_follower()?;
        let _one_at_a_time = self.membership.lock().await;
        let mut members = self.parts.consensus.peers().await?;
        if !members.contains(&peer) {
            // A peer that is not a member is removed at once, so the list must be up to date.
            self.parts.consensus.wait_for_sync().await?;
            members = self.parts.consensus.peers().await?;
        }
        if members.iter().all(|member| *member == peer) {
            // The error text of the reference's Raft.
            return Err(ClusterError::Invalid("cannot remove ourselves from a 1-peer cluster".into()));
        }
        self.check_majority_without(peer).await?;
        self.record_removal(peer).await;
        let is_gone = !members.contains(&peer) && !self.census.answers(&peer).await;
        // With crdt, this peer may not have received a ping of the other one yet.
        let is_member = members.contains(&peer) || !is_gone && !self.roster.has_left(&peer).await?;
        if is_member && self.drain_and_remove(peer).await? {
            return Ok(());
        }
        self.remove_at_once(peer, is_gone).await
    }

    /// Whether a peer was removed, or has left. An import can begin a raft cluster without some members, which removes nobody.
    pub(super) async fn was_removed(&self, peer: PeerId) -> Result<bool, ClusterError> {
        let is_recorded = match self.removal_record(peer) {
            Some((key, value)) => blocking(|| self.state.record(&key))? == Some(value),
            None => true,
        };
        Ok(is_recorded && self.roster.has_left(&peer).await?)
    }

    /// Call this before a peer leaves. It can still fail to: the record counts only for a peer that is no member.
    async fn record_removal(&self, peer: PeerId) {
        let Some((key, value)) = self.removal_record(peer) else { return };
        if let Err(error) = self.pin_log.log_records(vec![Edit::Record(key, Some(value))]).await {
            tracing::warn!(%peer, %error, "cannot record the removal: content from before a cleanup can stay until `peers rm` is repeated");
        }
    }

    /// It names the raft cluster, so it does not count in one that an import begins later.
    fn removal_record(&self, peer: PeerId) -> Option<(String, Vec<u8>)> {
        let consensus = &self.parts.consensus;
        let cluster = consensus.cluster_id().unwrap_or_default().to_string();
        (consensus.leadership() != Leadership::EveryPeer).then(|| (format!("removed/{peer}"), cluster.into_bytes()))
    }

    /// With a leader, a removal needs a majority of the members that stay. Without that it would neither end nor be undone,
    /// and block all changes.
    pub(super) async fn check_majority_without(&self, peer: PeerId) -> Result<(), ClusterError> {
        let mut staying = self.parts.consensus.peers().await?;
        if self.parts.consensus.leadership() == Leadership::EveryPeer || !staying.remove(&peer) || staying.is_empty() {
            return Ok(());
        }
        let silent = &staying - &self.census.answering(staying.clone()).await;
        match silent.first().filter(|_| silent.len() * 2 >= staying.len()) {
            None => Ok(()),
            Some(silent) => Err(ClusterError::Invalid(format!(
                "without this peer, too few raft members would answer for a majority: first start or remove {silent}"
            ))),
        }
    }

    /// Moves the pins of a peer to others, removes it, and asks it to leave. Does not wait until others have the
    /// content.
    pub(super) async fn remove_at_once(&self, peer: PeerId, is_gone: bool) -> Result<(), ClusterError> {
        if !is_gone {
            self.planner.check_removal(peer).await?;
        }
        let mut moved = self.planner.remove(peer).await?;
        self.expel(peer).await?;
        if peer != self.parts.rpc.me() {
            // Until it was removed, the peer could get new pins: move those too. (If this peer has removed itself, it
            // cannot change the pinset any more.)
            moved += self.planner.remove(peer).await?;
        }
        tracing::info!(%peer, pins = moved, "a peer was removed");
        // A leader notifies the peer itself. Also, the peer may be in another cluster by now, and this call would
        // remove it from that one.
        let is_notified = self.parts.consensus.leadership() != Leadership::EveryPeer;
        if peer != self.parts.rpc.me() && !is_gone && !is_notified {
            self.ask_to_leave(peer).await;
        }
        self.parts.network.protect(&peer, false);
        Ok(())
    }

    /// Asks a member to drain, and then to leave. If it runs a version that cannot do this, this peer does
    /// the work. Returns false if it has moved to another cluster, or does not answer.
    async fn drain_and_remove(&self, peer: PeerId) -> Result<bool, ClusterError> {
        if !self.census.answers(&peer).await {
            return Ok(false);
        }
        self.planner.check_removal(peer).await?;
        match self.drain_member(peer, Some(DrainOrder::Remove)).await {
            Ok(_) => {}
            Err(DrainRefused::Cannot) => {
                self.begin_to_replace(peer);
                return Ok(true);
            }
            Err(DrainRefused::IsElsewhere) => return Ok(false),
            Err(DrainRefused::Failed(error)) => return Err(error),
        }
        if peer != self.parts.rpc.me() {
            let now = self.parts.clock.now().mono;
            self.removals.lock().insert(peer, now);
        }
        tracing::info!(%peer, "draining a peer before removing it");
        Ok(true)
    }

    /// Notifies a removed peer that it was removed. It also learns that from the other peers; a peer of the reference
    /// ignores this call.
    async fn ask_to_leave(&self, peer: PeerId) {
        let notifying = self.parts.rpc.call::<ConsensusRpc::RmPeer>(Target::Peer(peer), peer);
        match in_time(&*self.parts.clock, ANSWER_MAX, notifying).await {
            Some(Ok(())) => {}
            Some(Err(error)) => tracing::warn!(%peer, %error, "cannot notify the peer of its removal"),
            None => tracing::warn!(%peer, "timed out notifying the peer of its removal"),
        }
    }

    /// Checks regularly whether this peer was removed from its cluster. If so, it signals that the peer should stop.
    pub(super) async fn watch_membership(self: Arc<Self>) {
        let me = self.parts.rpc.me();
        // While a new member of a cluster with a history catches up, it sees the members of earlier days, without
        // itself. If it was removed while it was down, this fails, and the loop below finds out.
        let _is_logged_elsewhere = self.parts.consensus.ready().await;
        loop {
            sleep(&*self.parts.clock, self.config.peer_watch_interval.get()).await;
            if matches!(self.parts.consensus.peers().await, Ok(peers) if !peers.contains(&me)) {
                tracing::error!(
                    "this peer was removed from its cluster and stops. To join again, start it with --join and \
                     the address of a member; after an invitation, it needs a new identity and a new invitation (see docs/operations/joining.md)"
                );
                self.drainer().forget();
                // Its own removal can still be waiting for a member that hangs.
                if self.own_drain.note_left_if_drained() {
                    self.ping_now().await;
                }
                if self.own_drain.is_on() {
                    sleep(&*self.parts.clock, ANSWERS_AFTER_LEAVING).await;
                }
                self.removed.send_replace(true);
                return;
            }
        }
    }

    /// Publishes this peer's ping and metrics, and announces its pinset, as soon as there are newcomers, instead of at
    /// the next regular time. Newcomers are also noticed when they subscribe, since their first ping may have been sent
    /// before anybody listened.
    pub(super) async fn greet_newcomers(self: Arc<Self>) {
        let (mut known, mut arrivals) = (BTreeSet::new(), 0);
        loop {
            sleep(&*self.parts.clock, NEW_MEMBERS_INTERVAL).await;
            let heard_by = self.parts.network.arrivals();
            let Ok(members) = self.parts.consensus.peers().await else { continue };
            let is_new = |peer: &PeerId| !known.contains(peer) && *peer != self.parts.rpc.me();
            let newcomer = heard_by != arrivals || members.iter().any(is_new);
            (known, arrivals) = (members, heard_by);
            if newcomer {
                self.expect_metrics();
            }
            if newcomer && known.len() <= GREETED_UP_TO {
                self.announce().await;
                self.parts.consensus.greet();
                // Without this pause, peers that come and go could make this one publish all the time.
                let members = u32::try_from(known.len()).unwrap_or(u32::MAX);
                sleep(&*self.parts.clock, GREETED_EVERY.max(GREETED_EVERY_PER_MEMBER * members)).await;
            }
        }
    }

    /// Makes this peer a member again if it left the cluster when it was stopped. (With Raft it must join again.)
    pub(super) async fn come_back(&self) {
        if !self.config.leave_on_shutdown {
            return;
        }
        if let Err(error) = self.parts.consensus.come_back(&self.parts.rpc.me()).await {
            tracing::error!(%error, "cannot rejoin the cluster");
        }
    }

    /// Leaves the cluster, if the configuration says that a peer leaves when it stops.
    pub(super) async fn leave(&self) {
        let is_member = !*self.removed.borrow() && *self.ready.borrow();
        if !self.config.leave_on_shutdown || !is_member || !self.own_drain.begin_to_leave().await {
            return;
        }
        self.hand_over_before_leaving().await;
        let leaving = async {
            self.record_removal(self.parts.rpc.me()).await;
            let _closed = self.close_for_leaving().await?;
            Ok::<_, ClusterError>(self.parts.consensus.leave(&self.parts.rpc.me()).await?)
        };
        match leaving.await {
            Ok(()) => {
                tracing::info!("left the cluster");
                self.removed.send_replace(true);
                // The network stops next: give the message about leaving time to be sent.
                sleep(&*self.parts.clock, SAID_AFTER).await;
            }
            Err(error) => tracing::error!(%error, "cannot leave the cluster: this peer stops, and remains a member"),
        }
    }
}
