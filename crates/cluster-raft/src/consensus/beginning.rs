//! How a peer without a log gets into a cluster: `founding` and `imports` decide what to do; this module asks the other
//! members and carries the decision out.

use super::{RaftConsensus, Running, UPKEEP};
use crate::founding::{self, Plan, Said, plan};
use crate::identity::{ClusterId, naming_group};
use crate::imports::{self, Import, Next};
use crate::judge::Proposed;
use crate::log::LogError;
use crate::members::MemberChange;
use crate::proposer::Order;
use crate::runtime::sleep;
use crate::types::{Engine, Member};
use crate::wire::{Answer, AskError, Hello, Message, ask};
use cluster_component::component::Consensus;
use cluster_component::tasks::{blocking, lock_blocking};
use cluster_types::PeerId;
use openraft::Vote;
use openraft::raft::VoteRequest;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

/// How often others are asked whether a cluster can be founded with them.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// A peer that takes longer to answer `Hello` counts as silent.
pub(super) const HELLO_MAX: Duration = Duration::from_secs(2);

impl RaftConsensus {
    /// Founds a cluster with the other members in the configuration, or gets this peer into the one that they are in
    /// already.
    pub(super) async fn found_with(self: Arc<Self>, others: Vec<Member>) {
        let Ok(running) = self.running() else { return };
        while self.waits.load(Ordering::SeqCst) {
            let next = plan(&self.ask_all(&others).await);
            let again = match next {
                Plan::Found => match found(&running.engine, others.iter().copied().chain([self.me()])).await {
                    Ok(()) => {
                        self.waits.store(false, Ordering::SeqCst);
                        break;
                    }
                    Err(reason) => {
                        self.note_not_founded(founding::waiting(&reason));
                        UPKEEP
                    }
                },
                Plan::Listen(cluster) => {
                    self.listen(&running, cluster);
                    UPKEEP
                }
                Plan::WaitToBeAdded(knowing) => {
                    tracing::warn!("this peer is a cluster member but has no raft state: asking to be added again");
                    self.note_not_founded(founding::lost("no leader was found"));
                    let knowing: Vec<PeerId> = knowing.iter().filter_map(Member::peer).collect();
                    if let Err(error) = self.at_leader(MemberChange::Add(self.me()), &knowing).await {
                        self.note_not_founded(founding::lost(&error.to_string()));
                    }
                    UPKEEP
                }
                Plan::Wait(reason) => {
                    self.note_not_founded(founding::waiting(&reason));
                    ASK_AGAIN
                }
            };
            if self.waits.load(Ordering::SeqCst) {
                sleep(again).await;
            }
        }
        self.not_founded.lock().take();
    }

    /// Lets this peer, which has no data and is joining these members, vote for one of them if the two form a cluster.
    /// Without that vote, the other member cannot become the leader and add this peer.
    pub(super) async fn listen_to_partner(self: Arc<Self>, others: Vec<Member>) {
        let Ok(running) = self.running() else { return };
        while self.waits.load(Ordering::SeqCst) {
            if let Plan::Listen(cluster) = plan(&self.ask_all(&others).await) {
                self.listen(&running, cluster);
            }
            sleep(UPKEEP).await;
        }
    }

    /// Lets this peer take part in the cluster of those that have made the same import, until that has its identity.
    pub(super) async fn compare_import(
        self: Arc<Self>,
        import: Import,
        former: Option<ClusterId>,
        others: Vec<Member>,
    ) {
        let Ok(running) = self.running() else { return };
        while self.cluster(&running).is_none() {
            let answers = self.hellos(&others).await.into_iter().map(|(member, hello)| (member, hello.ok().flatten()));
            match import.next(former, &Vec::from_iter(answers)) {
                Next::Begin(members) => {
                    *self.importers.lock() = Some(members);
                    self.not_founded.lock().take();
                    running.engine.runtime_config().elect(true);
                }
                Next::Join(cluster, vote) => match self.join_importers(&running, cluster, vote, others.len()).await {
                    Ok(()) => break,
                    Err(error) => self.note_not_founded(error.to_string()),
                },
                Next::Late => self.note_not_founded(imports::LATE.into()),
                // An earlier reason outlasts the members that exit because of it.
                Next::Wait(different) if different.is_empty() => {}
                Next::Wait(different) => self.note_not_founded(imports::conflict(&different)),
            }
            sleep(ASK_AGAIN).await;
        }
        self.not_founded.lock().take();
        self.importers.lock().take();
        running.engine.runtime_config().elect(!self.replays.load(Ordering::SeqCst));
    }

    /// A peer that has only its import can have lost a log with entries that it had confirmed. So it takes the last vote of the
    /// others, and gives none until it has caught up. In a cluster of two, the other member has all those entries.
    async fn join_importers(
        &self,
        running: &Running,
        cluster: ClusterId,
        (term, leader): (u64, Member),
        others: usize,
    ) -> Result<(), LogError> {
        let last_log_id = running.log.state()?.last_log_id;
        if others > 1 && last_log_id.is_some_and(|id| id.leader_id.node_id == Member::default()) {
            self.set_replays(running, true)?;
            // This fails only if the peer has a later vote, or its engine has ended.
            drop(running.engine.vote(VoteRequest { vote: Vote::new(term, leader), last_log_id }).await);
        }
        self.open_to(running, Some(cluster))
    }

    fn listen(&self, running: &Running, cluster: Option<ClusterId>) {
        match self.open_to(running, cluster) {
            Ok(()) => tracing::warn!(
                "this peer is one of two members and has no raft state: copying it from the other member"
            ),
            Err(error) => self.note_not_founded(error.to_string()),
        }
    }

    /// Lets this peer, which has no log, accept raft messages: those of this cluster, if its identity is known.
    pub(super) fn open_to(&self, running: &Running, cluster: Option<ClusterId>) -> Result<(), LogError> {
        let mut joins = lock_blocking(&self.joins);
        running.log.set_joins(cluster)?;
        *joins = cluster;
        if running.log.state()?.last_log_id.is_none() {
            self.set_replays(running, true)?;
        }
        self.waits.store(false, Ordering::SeqCst);
        Ok(())
    }

    pub(super) fn set_replays(&self, running: &Running, replays: bool) -> Result<(), LogError> {
        if self.replays.load(Ordering::SeqCst) != replays {
            running.log.set_replays(replays)?;
            blocking(|| self.parts.store.sync())?;
            self.replays.store(replays, Ordering::SeqCst);
            running.engine.runtime_config().elect(!replays);
        }
        Ok(())
    }

    /// The identity of the cluster that this peer belongs to, or is joining.
    pub(super) fn cluster(&self, running: &Running) -> Option<ClusterId> {
        running.machine.cluster().or_else(|| *lock_blocking(&self.joins))
    }

    fn note_not_founded(&self, why: String) {
        tracing::debug!(why, "not in a cluster yet");
        *self.not_founded.lock() = Some(why);
    }

    /// Asks these members who they are, all at the same time.
    pub(super) async fn ask_all(&self, others: &[Member]) -> Vec<(Member, Said)> {
        let cluster = self.running().ok().and_then(|running| running.machine.cluster());
        let said = |answer: Result<Option<Hello>, AskError>| match answer {
            Ok(Some(hello)) => Said::of(self.me(), cluster, &hello),
            Ok(None) => Said::Nothing("it sent an unexpected response".into()),
            Err(error) => Said::Nothing(error.to_string()),
        };
        self.hellos(others).await.into_iter().map(|(member, answer)| (member, said(answer))).collect()
    }

    /// The answer of each member. It is `None` if the member has sent another one.
    async fn hellos(&self, others: &[Member]) -> Vec<(Member, Result<Option<Hello>, AskError>)> {
        let within = self.config.network_timeout.get().min(HELLO_MAX);
        let asked = others.iter().map(|other| async move {
            let answer = ask(&*self.parts.courier, *other, &Message::Hello, within).await;
            (*other, answer.map(|answer| if let Answer::Hello(hello) = answer { Some(hello) } else { None }))
        });
        futures::future::join_all(asked).await
    }

    /// Gives the cluster its identity if it has none, as soon as this peer leads it.
    pub(super) async fn give_identity(self: Arc<Self>) {
        let Ok(running) = self.running() else { return };
        let (me, mut metrics) = (self.me(), running.engine.metrics());
        // If it is not confirmed in time, it may still be committed later. So the same one is proposed again.
        let group = Proposed { group: naming_group(), bases: Vec::new(), seen: Vec::new() };
        while running.machine.cluster().is_none() {
            if metrics.wait_for(|now| now.current_leader == Some(me)).await.is_err() {
                return;
            }
            // An earlier leader may have written an identity that is not applied here yet.
            if self.wait_for_sync().await.is_ok() && running.machine.cluster().is_none() {
                let (answer, answered) = oneshot::channel();
                if running.orders.try_send(Order::Forwarded(group.clone(), answer)).is_ok() {
                    let _retried = answered.await; // If it failed, the cluster still has no identity.
                }
            }
            if running.machine.cluster().is_none() {
                sleep(UPKEEP).await;
            }
        }
    }
}

/// Founds a cluster with these members.
pub(super) async fn found(engine: &Engine, members: impl Iterator<Item = Member>) -> Result<(), String> {
    let members: BTreeMap<Member, ()> = members.map(|member| (member, ())).collect();
    tracing::info!(members = ?members.keys().collect::<Vec<_>>(), "creating a new cluster");
    engine.initialize(members).await.map_err(|e| e.to_string())?;
    // The engine publishes its metrics later. Until they have the members, a leader of another cluster would not be
    // refused.
    let mut metrics = engine.metrics();
    let published = metrics.wait_for(|now| now.membership_config.voter_ids().next().is_some()).await;
    published.map(drop).map_err(|e| e.to_string())
}
