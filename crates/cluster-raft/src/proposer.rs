//! Proposes changes in batches. All changes that wait at a peer become one group, all groups that wait at the leader
//! become one log entry, and each member needs only one sync for that entry. While one group is being committed, the
//! next one collects changes.
//!
//! A follower sends its next group as soon as the leader has confirmed the previous one. It does not wait until the
//! previous one is applied here too, which takes another message from the leader; only the callers of that group wait
//! for this. It never sends two groups at once: they could arrive in the wrong order, and the one with the lower number
//! would then be taken for a duplicate, and ignored.

use crate::machine::Machine;
use crate::runtime::{Instant, in_time, sleep, spawn};
use crate::types::{Change, Engine, Group, LogId, Member, Proposal};
use crate::wire::{Answer, Courier, Message, ask};
use bytes::BytesMut;
use cluster_component::errors::ConsensusError;
use openraft::error::{ClientWriteError, RaftError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// The most orders that are committed together.
const GROUP_MAX: usize = 2_000;

/// About how many bytes of changes one log entry can have: a few hundred pins. An entry is sent as a whole, and must
/// arrive within `network_timeout`, over slow links too.
const GROUP_BYTES: usize = 64 << 10;

/// The most orders that can wait in the queue.
pub(crate) const QUEUE_MAX: usize = 50_000;

/// The most groups that can be confirmed by the leader and not yet applied here. When there are so many, the next one
/// waits.
const UNSEEN_MAX: usize = 8;

type Waiting = Vec<oneshot::Sender<Result<(), ConsensusError>>>;

/// A request to the proposer.
pub(crate) enum Order {
    /// A change that was requested at this peer.
    Own(Change, oneshot::Sender<Result<(), ConsensusError>>),
    /// A group from another peer, which takes this one for the leader.
    Forwarded(Group, oneshot::Sender<Answer>),
}

/// The timeouts and retries from the configuration.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    pub(crate) leader: Duration,
    pub(crate) network: Duration,
    pub(crate) retries: u32,
    pub(crate) retry_delay: Duration,
}

pub(crate) struct Proposer {
    pub(crate) me: Member,
    pub(crate) engine: Engine,
    pub(crate) courier: Arc<dyn Courier>,
    pub(crate) patience: Patience,
    pub(crate) machine: Arc<Machine>,
    /// The number of this peer's last group. It is higher than the number of any group of this peer that a log may
    /// already have.
    pub(crate) number: u64,
}

/// The orders that are committed together.
#[derive(Default)]
struct Gathered {
    changes: BytesMut,
    answers: Waiting,
    forwarded: Vec<(Group, oneshot::Sender<Answer>)>,
    bytes: usize,
}

impl Gathered {
    fn take(&mut self, order: Order) {
        match order {
            Order::Own(change, answer) => {
                let before = self.changes.len();
                Group::write(&mut self.changes, &change);
                self.bytes += self.changes.len() - before;
                self.answers.push(answer);
            }
            Order::Forwarded(group, answer) => {
                self.bytes += group.changes.len();
                self.forwarded.push((group, answer));
            }
        }
    }

    fn is_full(&self) -> bool {
        self.answers.len() + self.forwarded.len() >= GROUP_MAX || self.bytes >= GROUP_BYTES
    }
}

impl Proposer {
    /// Runs until all senders of orders are dropped.
    pub(crate) async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        let unseen = Arc::new(Semaphore::new(UNSEEN_MAX));
        while let Some(first) = orders.recv().await {
            let mut gathered = Gathered::default();
            gathered.take(first);
            while !gathered.is_full()
                && let Ok(order) = orders.try_recv()
            {
                gathered.take(order);
            }
            self.commit(gathered, &unseen).await;
        }
    }

    async fn commit(&mut self, gathered: Gathered, unseen: &Arc<Semaphore>) {
        let own = (!gathered.answers.is_empty()).then(|| {
            self.number = self.number.max(self.machine.last_group(self.me)) + 1;
            Group { from: self.me, number: self.number, changes: gathered.changes.freeze() }
        });
        let mut done = None;
        if leader(&self.engine) == Some(self.me) {
            let others = gathered.forwarded.iter().map(|(group, _)| group.clone());
            let written = self.write(own.iter().cloned().chain(others).collect()).await;
            let failed = |error: &Failed| match error {
                Failed::NotLeader => Answer::NotLeader(leader(&self.engine).filter(|leader| *leader != self.me)),
                other => Answer::Refused(other.to_string()),
            };
            for (_, answer) in gathered.forwarded {
                let said = written.as_ref().map_or_else(failed, |index| Answer::Index(Some(*index)));
                let _gave_up = answer.send(said); // The caller may be gone.
            }
            done = written.ok();
        } else {
            let leader = leader(&self.engine);
            gathered.forwarded.into_iter().for_each(|(_, answer)| drop(answer.send(Answer::NotLeader(leader))));
        }
        let Some(own) = own else { return };
        let result = match done {
            Some(_) => Ok(Confirmed::Here),
            None => self.keep_trying(own).await,
        };
        match result {
            Ok(Confirmed::Elsewhere(index)) => self.answer_once_seen(index, gathered.answers, unseen).await,
            Ok(Confirmed::Here) => answer(gathered.answers, &Ok(())),
            Err(error) => answer(gathered.answers, &Err(error)),
        }
    }

    /// Answers the callers once their changes are applied here too. That happens in a task of its own, so that the next
    /// group can be sent meanwhile.
    async fn answer_once_seen(&self, index: Option<LogId>, answers: Waiting, unseen: &Arc<Semaphore>) {
        let place = Arc::clone(unseen).acquire_owned().await;
        let (engine, within) = (self.engine.clone(), self.patience.network);
        spawn("raft-unseen", async move {
            see(&engine, index, within).await;
            answer(answers, &Ok(()));
            drop(place);
        });
    }

    /// Proposes a group of this peer to the leader, whichever peer that is, until it is confirmed. Gives up when both
    /// the time to wait for a leader is over and the configured number of retries is used up.
    async fn keep_trying(&self, group: Group) -> Result<Confirmed, ConsensusError> {
        let until = Instant::now() + self.patience.leader;
        let mut tries = 0;
        loop {
            let Some(leader) = wait_for_leader(&self.engine, self.patience.leader).await? else {
                return Err(ConsensusError::NoLeader("context deadline exceeded".into()));
            };
            let failed = if leader == self.me {
                match self.write(vec![group.clone()]).await {
                    Ok(_) => return Ok(Confirmed::Here),
                    Err(Failed::Stopped) => return Err(ConsensusError::NotRunning),
                    Err(other) => other,
                }
            } else {
                match self.forward(leader, &group).await {
                    Ok(index) => return Ok(Confirmed::Elsewhere(index)),
                    Err(failed) => failed,
                }
            };
            tries += 1;
            if tries > self.patience.retries && Instant::now() >= until {
                return Err(ConsensusError::Busy(failed.to_string()));
            }
            tracing::debug!(error = %failed, %leader, "a change was not confirmed; trying again");
            sleep(self.patience.retry_delay).await;
        }
    }

    /// Writes groups to the log, at the leader, and waits until they are committed.
    async fn write(&self, groups: Vec<Group>) -> Result<LogId, Failed> {
        // Order: first an answer, then the loss of leadership, then the timeout.
        tokio::select! {
            biased;
            written = self.engine.client_write(Proposal { groups }) => match written {
                Ok(response) => Ok(response.log_id),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(Failed::NotLeader),
                Err(RaftError::Fatal(openraft::error::Fatal::Stopped)) => Err(Failed::Stopped),
                Err(other) => Err(Failed::Other(other.to_string())),
            },
            () = until_led_by_other(&self.engine, self.me) => Err(Failed::NotLeader),
            () = sleep(self.patience.network) => Err(Failed::NoMajority),
        }
    }

    async fn forward(&self, leader: Member, group: &Group) -> Result<Option<LogId>, Failed> {
        let Group { from, number, changes } = group.clone();
        let message = Message::Propose { from, number, changes, cluster: self.machine.cluster() };
        // Order: an answer goes before a change of leader.
        let answer = tokio::select! {
            biased;
            answer = ask(&*self.courier, leader, &message, self.patience.network) => answer,
            () = until_led_by_other(&self.engine, leader) => return Err(Failed::NotLeader),
        };
        match answer {
            Ok(Answer::Index(index)) => Ok(index),
            Ok(Answer::NotLeader(_)) => Err(Failed::NotLeader),
            Ok(Answer::Refused(reason)) => Err(Failed::Other(reason)),
            Ok(_) => Err(Failed::Other(format!("{leader} sent an unexpected response"))),
            Err(error) => Err(Failed::Other(error.to_string())),
        }
    }
}

/// Which peer was the leader that committed a group.
enum Confirmed {
    /// This peer: the changes are applied here already.
    Here,
    /// Another peer: the changes are applied here once this log entry is.
    Elsewhere(Option<LogId>),
}

fn answer(waiting: Waiting, result: &Result<(), ConsensusError>) {
    waiting.into_iter().for_each(|answer| drop(answer.send(result.clone())));
}

/// Waits until a committed entry is applied here too. A timeout is only logged, since the change is committed in any
/// case.
async fn see(engine: &Engine, index: Option<LogId>, within: Duration) {
    let index = index.map(|id| id.index);
    if let Err(error) = engine.wait(Some(within)).applied_index_at_least(index, "its own change").await {
        tracing::warn!(%error, "a change is committed but not yet applied on this peer");
    }
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
enum Failed {
    #[error("the leader changed")]
    NotLeader,
    #[error("no majority of the members confirmed the change in time; it may still take effect")]
    NoMajority,
    #[error("raft is stopped")]
    Stopped,
    #[error("{0}")]
    Other(String),
}

/// The leader that this peer knows.
pub(crate) fn leader(engine: &Engine) -> Option<Member> {
    engine.metrics().borrow().current_leader
}

/// Returns once this peer knows a leader other than `than`.
pub(crate) async fn until_led_by_other(engine: &Engine, than: Member) {
    let mut metrics = engine.metrics();
    // An error means that the engine has ended. Then the other branch of the `select!` returns that.
    let ended = metrics.wait_for(|now| now.current_leader.is_some_and(|leader| leader != than)).await.is_err();
    if ended {
        std::future::pending::<()>().await;
    }
}

/// Waits for a leader. Returns `None` if there is none in time.
pub(crate) async fn wait_for_leader(engine: &Engine, within: Duration) -> Result<Option<Member>, ConsensusError> {
    let mut metrics = engine.metrics();
    match in_time(within, metrics.wait_for(|now| now.current_leader.is_some())).await {
        Some(Ok(metrics)) => Ok(metrics.current_leader),
        Some(Err(_)) => Err(ConsensusError::NotRunning),
        None => Ok(None),
    }
}
